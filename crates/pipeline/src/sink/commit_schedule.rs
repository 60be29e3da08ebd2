//! Keeps a sink's commit timer armed only while commits have something to do. An idle task wakes just to check its
//! group's offsets.

use tokio::time::Instant;

use super::SinkLoop;
use crate::stall::StallCause;

impl SinkLoop {
    /// Returns whether the task needs a commit at every tick.
    pub(super) fn needs_commit_ticks(&self) -> bool {
        let progress = &self.partitions.progress;

        progress.has_offsets_to_commit()
            || self.batch.retry_at().is_some()
            || self.commits.needs_tick(progress)
            || self.dead_letters.has_unstored_records()
            // Only a later commit ends the stall of a failed one.
            || self.control.phase.stall_reasons.is_active(StallCause::Offsets)
            // A task may resume its partitions from another thread, which the runner notices only when it wakes.
            || !progress.paused().is_empty()
    }

    /// Arms the timer if there is work for it, or requests a commit if an idle task is due to check its group.
    pub(super) fn schedule_commits(&self) {
        let timer = &self.commit_signal.timer;
        if timer.is_armed() {
            return;
        }

        if self.needs_commit_ticks() {
            timer.arm();
        } else if self.next_idle_check().is_some_and(|due| due <= Instant::now()) {
            self.commit_signal.raise();
        }
    }

    /// Returns when an idle task checks its group's offsets. While the timer is armed, its commits do that.
    pub(super) fn next_idle_check(&self) -> Option<Instant> {
        let interval = self.commit_signal.timer.idle_interval()?;

        self.commits.next_idle_check(&self.partitions.progress, interval)
    }
}
