//! Holds the verifications of a worker in memory: those that run, and the latest result of each sink.

use std::sync::Arc;

use connect_rest_model::{Verification, VerifiedTable};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::findings::Repair;

const RUNNING_MAX: usize = 2;
const KEPT_MAX: usize = 16;

/// The memory for the keys of one job's repairs. Further tables are repaired by a new copy.
const REPAIR_BYTES_MAX: usize = 2 << 20;

/// Removes secrets from a message.
type Redact = dyn Fn(&str) -> String + Send + Sync;

#[derive(Default)]
pub struct Jobs(Mutex<Vec<Arc<Job>>>);

/// One verification.
pub struct Job {
    state: Mutex<State>,
    cancelled: Notify,
    redact: Box<Redact>,
}

#[derive(Default)]
struct State {
    status: Verification,
    repairs: Vec<Repair>,
    repair_bytes: usize,
}

impl Jobs {
    /// Cancels and forgets the job of a sink.
    pub fn remove(&self, sink: &str) {
        self.0.lock().extract_if(.., |job| job.is_for(sink)).for_each(|job| job.cancel());
    }

    pub fn get(&self, sink: &str) -> Option<Arc<Job>> {
        self.0.lock().iter().find(|job| job.is_for(sink)).cloned()
    }

    /// Adds a job in place of the sink's last one, or returns why it has to wait. The caller must [run](Job::run) it.
    pub fn add(&self, status: Verification, redact: Box<Redact>) -> Result<Arc<Job>, String> {
        let mut jobs = self.0.lock();

        if jobs.iter().any(|job| job.is_running() && job.is_for(&status.sink)) {
            return Err(format!("{} is already being verified; wait for the result, or cancel it", status.sink));
        }
        if jobs.iter().filter(|job| job.is_running()).count() >= RUNNING_MAX {
            return Err(format!("the sink's worker already runs {RUNNING_MAX} verifications; try again later"));
        }

        jobs.retain(|job| !job.is_for(&status.sink));
        if jobs.len() >= KEPT_MAX
            && let Some(oldest) = jobs.iter().position(|job| !job.is_running())
        {
            jobs.remove(oldest);
        }

        let job = Job::new(status, redact);
        jobs.push(job.clone());
        Ok(job)
    }
}

/// Ends a job whose task has panicked or was dropped.
struct EndOnDrop<'a>(&'a Job);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.end(Verification::FAILED, Some("it was interrupted; see the worker's log".to_owned()));
    }
}

impl Job {
    pub fn new(status: Verification, redact: Box<Redact>) -> Arc<Job> {
        let status = Verification { state: Verification::RUNNING.to_owned(), ..status };

        Arc::new(Job { state: Mutex::new(State { status, ..State::default() }), cancelled: Notify::new(), redact })
    }

    /// Runs `work` until it ends or the job is cancelled.
    pub async fn run(&self, work: impl Future<Output = connect_api::Result<()>>) {
        let _guard = EndOnDrop(self);

        tokio::select! {
            () = self.cancelled.notified() => {}
            result = work => match result {
                Ok(()) => self.end(Verification::FINISHED, None),
                Err(error) => self.end(Verification::FAILED, Some((self.redact)(error.message()))),
            },
        }
    }

    pub fn cancel(&self) {
        self.end(Verification::CANCELLED, None);
        self.cancelled.notify_one();
    }

    pub fn status(&self) -> Verification {
        self.state.lock().status.clone()
    }

    pub fn repairs(&self) -> Vec<Repair> {
        self.state.lock().repairs.clone()
    }

    pub(crate) fn set_activity(&self, activity: String) {
        let status = &mut self.state.lock().status;

        status.activity = status.is_running().then_some(activity);
    }

    pub(crate) fn set_tables(&self, tables: Vec<VerifiedTable>) {
        self.state.lock().status.tables = tables.into_iter().map(|table| self.redacted(table)).collect();
    }

    pub(crate) fn set_result(&self, index: usize, table: VerifiedTable, repair: Option<Repair>) {
        let mut state = self.state.lock();
        state.status.tables[index] = self.redacted(table);

        let Some(mut repair) = repair else { return };
        let bytes: usize = repair.keys.iter().flatten().map(|text| size_of::<String>() + text.len()).sum();
        if state.repair_bytes + bytes <= REPAIR_BYTES_MAX {
            state.repair_bytes += bytes;
        } else {
            repair = Repair { keys: vec![], needs_copy: true, ..repair };
        }

        state.repairs.push(repair);
    }

    fn redacted(&self, table: VerifiedTable) -> VerifiedTable {
        VerifiedTable { reason: table.reason.as_deref().map(&self.redact), ..table }
    }

    fn is_for(&self, sink: &str) -> bool {
        self.state.lock().status.sink == sink
    }

    pub fn is_running(&self) -> bool {
        self.state.lock().status.is_running()
    }

    fn end(&self, state: &str, error: Option<String>) {
        let status = &mut self.state.lock().status;
        if !status.is_running() {
            return;
        }

        let are_equal = status.tables.iter().all(|table| table.outcome == VerifiedTable::EQUAL);
        status.equal = state == Verification::FINISHED && are_equal;
        status.state = state.to_owned();
        status.activity = None;
        status.error = error;

        tracing::info!(connector = status.sink, state, equal = status.equal, "the verification has ended");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use connect_api::ConnectError;

    #[tokio::test]
    async fn jobs_are_bounded_and_free_their_place_when_they_end() {
        let jobs = Jobs::default();
        let add = |sink: &str| {
            let status = Verification { sink: sink.to_owned(), ..Verification::default() };
            jobs.add(status, Box::new(|text| text.replace("secret", "[hidden]")))
        };

        let cancelled = add("a").unwrap();
        assert!(add("a").is_err());
        let failed = add("b").unwrap();
        assert!(add("c").is_err());

        cancelled.cancel();
        cancelled.run(std::future::pending()).await;
        assert_eq!((&*cancelled.status().state, cancelled.status().equal), ("cancelled", false));

        failed.run(async { Err(ConnectError::fatal("a secret")) }).await;
        assert_eq!(failed.status().error.unwrap(), "a [hidden]");

        (0..KEPT_MAX).for_each(|number| add(&number.to_string()).unwrap().cancel());
        assert!(jobs.get("b").is_none() && jobs.get("0").is_some());
    }
}
