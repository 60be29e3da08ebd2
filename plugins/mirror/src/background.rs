//! Runs the periodic work of connectors and tasks.

use std::time::Duration;

use connect_api::{ConnectorContext, Result, async_trait};
use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tracing::Instrument;

use crate::settings::INTERVAL_SECONDS;

/// The first and the longest delay before failed work is repeated.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// The maximum number of admin requests that one job has in flight.
pub const CONCURRENT_REQUESTS: usize = 16;

/// A background job, which ends when this handle is dropped.
pub struct Job(AbortHandle);

impl Job {
    pub fn spawn(work: impl Future<Output = ()> + Send + 'static) -> Job {
        Job(tokio::spawn(connect_cpu::inherit(work.in_current_span()).boxed()).abort_handle())
    }

    /// Runs `work` now and then at an interval. Errors are logged after `failure`.
    pub fn repeat<F: Future<Output = Result<()>> + Send>(
        interval: Duration,
        failure: &'static str,
        work: impl Fn() -> F + Send + 'static,
    ) -> Job {
        Job::spawn(async move {
            loop {
                let error = work().await.err();
                if let Some(error) = &error {
                    tracing::warn!(%error, "{failure}");
                }

                let is_transient = error.is_some_and(|error| error.is_retriable());
                tokio::time::sleep(if is_transient { interval.min(RETRY_DELAY.1) } else { interval }).await;
            }
        })
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The work that a connector divides among its tasks.
#[derive(Debug, Default)]
pub struct Work {
    /// Partitions or groups, in the form of the task configuration and in a stable order.
    pub items: Vec<String>,
    /// What could not be prepared, and is tried again soon.
    pub problems: Vec<String>,
    /// Why there are no items, if the user should know.
    pub missing_input: Option<String>,
    /// Whether there are no items and that is fine. The connector then has no task that could confirm it.
    pub is_idle: bool,
}

/// Finds a connector's work, and creates the topics that it needs.
#[async_trait]
pub trait Discovery: Send + 'static {
    async fn discover(&mut self) -> Result<Work>;
}

/// Runs a discovery now and then at an interval, and has the tasks reconfigured when the work changes. The receiver
/// holds `None` until the first attempt has ended.
pub fn watch_work(
    mut discovery: impl Discovery,
    interval: Option<Duration>,
    context: ConnectorContext,
) -> (Job, watch::Receiver<Option<Vec<String>>>) {
    let (sender, receiver) = watch::channel(None);
    let job = Job::spawn(async move {
        let mut failures = 0;
        loop {
            // Running tasks are left alone while a cluster is unreachable.
            let work = discovery.discover().await.unwrap_or_else(|error| Work {
                items: sender.borrow().clone().unwrap_or_default(),
                problems: vec![error.to_string()],
                ..Work::default()
            });
            let problem = summarize(&work.problems);
            if let Some(problem) = &problem {
                tracing::warn!("{problem}; retrying");
            }
            context.set_missing_input(problem.as_deref().or(work.missing_input.as_deref()));

            if work.is_idle {
                context.health().confirm_caught_up(interval.unwrap_or(Duration::from_secs(INTERVAL_SECONDS.1)));
            }

            if sender.borrow().as_ref() != Some(&work.items) {
                sender.send_replace(Some(work.items));
                context.request_task_reconfiguration();
            }
            let delay = match (problem, interval) {
                (Some(_), _) => {
                    let delay = connect_backoff::exponential(RETRY_DELAY.0, failures, RETRY_DELAY.1);
                    failures = failures.saturating_add(1);

                    interval.map_or(delay, |interval| interval.min(delay))
                }
                (None, Some(interval)) => {
                    failures = 0;
                    interval
                }
                (None, None) => return,
            };
            tokio::time::sleep(delay).await;
        }
    });
    (job, receiver)
}

/// Returns the first problem and the number of others.
pub fn summarize(problems: &[String]) -> Option<String> {
    match problems {
        [] => None,
        [only] => Some(only.clone()),
        [first, rest @ ..] => Some(format!("{first} (and {} more)", rest.len())),
    }
}
