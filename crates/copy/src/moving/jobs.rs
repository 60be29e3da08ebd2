//! Holds the steps of promotions that a worker runs in the background, because they can outlast a request.

use std::sync::Arc;
use std::time::Duration;

use connect_rest_model::{Promotion, PromotionRequest};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::timeout;

const RUNNING_MAX: usize = 4;
const KEPT_MAX: usize = 16;

/// The latest job of each copy.
#[derive(Default)]
pub struct PromotionJobs(Mutex<Vec<Arc<PromotionJob>>>);

pub struct PromotionJob {
    copy: String,
    request: PromotionRequest,
    status: Mutex<JobStatus>,
    polled: Notify,
}

/// Workers exchange this, so a new field needs a default.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct JobStatus {
    pub id: String,
    pub started_ms: i64,
    pub activity: String,
    /// `None` while it runs.
    pub result: Option<Result<Promotion, String>>,
}

impl PromotionJobs {
    pub fn get(&self, copy: &str) -> Option<Arc<PromotionJob>> {
        self.0.lock().iter().find(|job| job.copy == copy).cloned()
    }

    /// Returns the running job for this request, or else the one with `status`, which the caller must then
    /// [run](PromotionJob::run). The error says why it has to wait.
    pub fn join_or_add(
        &self,
        copy: &str,
        request: &PromotionRequest,
        status: JobStatus,
    ) -> Result<Arc<PromotionJob>, String> {
        let mut jobs = self.0.lock();

        match jobs.iter().find(|job| job.copy == copy && job.is_running()) {
            Some(job) if job.request == *request => return Ok(job.clone()),
            Some(job) => return Err(format!("an earlier promotion is still at work: {}", job.status().activity)),
            None => {}
        }
        if jobs.iter().filter(|job| job.is_running()).count() >= RUNNING_MAX {
            return Err(format!("this worker already runs {RUNNING_MAX} promotions; try again later"));
        }

        jobs.retain(|job| job.copy != copy);
        if jobs.len() >= KEPT_MAX
            && let Some(oldest) = jobs.iter().position(|job| !job.is_running())
        {
            jobs.remove(oldest);
        }

        let status = Mutex::new(status);
        let job =
            Arc::new(PromotionJob { copy: copy.to_owned(), request: request.clone(), status, polled: Notify::new() });
        jobs.push(job.clone());
        Ok(job)
    }
}

/// Ends a job whose task has panicked or was dropped.
struct EndOnDrop<'a>(&'a PromotionJob);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.status.lock().result.get_or_insert_with(|| Err("it was interrupted; see the worker's log".to_owned()));
    }
}

impl PromotionJob {
    pub async fn run(&self, work: impl Future<Output = Result<Promotion, String>>) {
        let _guard = EndOnDrop(self);

        let result = work.await;
        self.status.lock().result = Some(result);
    }

    pub fn set_activity(&self, activity: String) {
        self.status.lock().activity = activity;
    }

    pub fn status(&self) -> JobStatus {
        self.status.lock().clone()
    }

    /// Returns the status to a client that follows the job.
    pub fn poll(&self) -> JobStatus {
        self.polled.notify_waiters();
        self.status()
    }

    /// Returns whether a client still follows the job.
    pub async fn is_polled_within(&self, limit: Duration) -> bool {
        timeout(limit, self.polled.notified()).await.is_ok()
    }

    fn is_running(&self) -> bool {
        self.status.lock().result.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(jobs: &PromotionJobs, copy: &str, id: &str, checkpoint: Option<&str>) -> Result<Arc<PromotionJob>, String> {
        let request = PromotionRequest { checkpoint: checkpoint.map(str::to_owned), complete_schema: true };

        jobs.join_or_add(copy, &request, JobStatus { id: id.to_owned(), ..JobStatus::default() })
    }

    #[tokio::test]
    async fn repeated_request_joins_the_running_job_and_another_waits() {
        let jobs = PromotionJobs::default();
        let first = add(&jobs, "shop", "1", None).unwrap();

        assert_eq!(add(&jobs, "shop", "2", None).unwrap().status().id, "1");
        assert!(add(&jobs, "shop", "3", Some("7-ff")).is_err());

        first.run(async { Ok(Promotion::default()) }).await;
        assert_eq!(add(&jobs, "shop", "4", None).unwrap().status().id, "4");

        let added = ["a", "b", "c", "d"].map(|copy| add(&jobs, copy, "5", None).is_ok());
        assert_eq!(added, [true, true, true, false]);
    }

    #[tokio::test]
    async fn only_a_new_poll_shows_that_a_client_is_waiting() {
        let job = add(&PromotionJobs::default(), "shop", "1", None).unwrap();

        job.poll();
        assert!(!job.is_polled_within(Duration::ZERO).await);

        let (is_polled, _) = tokio::join!(biased; job.is_polled_within(Duration::from_secs(600)), async { job.poll() });
        assert!(is_polled);
    }
}
