//! Follows task 0 on behalf of its replay host.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use connect_pipeline::Directive;

/// The task beside which a replay runs.
pub(super) struct ParentTask {
    directives: watch::Receiver<Directive>,
    /// Closed when the task's runner has returned, which it also does after a failure.
    alive: watch::Receiver<()>,
    graceful_timeout: Duration,
    /// The deadline for stopping, once the runner is known to have returned.
    deadline: Option<Instant>,
}

impl ParentTask {
    /// Also returns the guard to drop when the task's runner has returned.
    pub(super) fn new(directives: watch::Receiver<Directive>, graceful_timeout: Duration) -> (watch::Sender<()>, Self) {
        let (guard, alive) = watch::channel(());
        (guard, ParentTask { directives, alive, graceful_timeout, deadline: None })
    }

    /// Returns the directive that the replay must follow.
    pub(super) fn directive(&mut self) -> Directive {
        if self.directives.has_changed().is_err() {
            return Directive::Stop { deadline: Instant::now(), commit: false };
        }
        if self.alive.has_changed().is_err() {
            self.deadline.get_or_insert_with(|| Instant::now() + self.graceful_timeout);
        }
        match (*self.directives.borrow_and_update(), self.deadline) {
            (directive @ Directive::Stop { .. }, _) | (directive, None) => directive,
            (_, Some(deadline)) => Directive::Stop { deadline, commit: true },
        }
    }

    pub(super) fn is_stopping(&mut self) -> bool {
        matches!(self.directive(), Directive::Stop { .. })
    }

    /// Waits until the directive may differ from the one that was last returned. Cancel safe.
    pub(super) async fn changed(&mut self) {
        tokio::select! {
            _ = self.directives.changed() => {}
            _ = self.alive.changed(), if self.deadline.is_none() => {}
        }
    }

    /// Waits until the replay may no longer write: at a hard stop, or `grace` after the deadline of a graceful one.
    pub(super) async fn out_of_time(&mut self, grace: Duration) {
        loop {
            match self.directive() {
                Directive::Stop { commit: false, .. } => return,
                Directive::Stop { deadline, .. } => tokio::select! {
                    () = sleep_until(deadline + grace) => return,
                    () = self.changed() => {}
                },
                _ => self.changed().await,
            }
        }
    }
}
