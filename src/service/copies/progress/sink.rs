//! Stores through which time of its sources a sink task has written all changes.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use connect_api::TableState;
use connect_rest_model::CopyState;
use tokio::time::Instant;

use super::checkpoints::Checkpoints;
use super::open_requests::{self, DeletedTopics};
use super::repairs::Repairs;
use super::store::{self, TaskKey};
use super::task_progress::{DELAY_MAX_MS, TaskProgress};
use super::{LocalTask, Tracker, restored_store};
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;

/// A sink checks its target in `pre_commit` unless it has done so within this time. A checkpoint waits as long, so
/// that the check follows the time for which the checkpoint vouches.
const TARGET_CHECK_REUSE: Duration = Duration::from_secs(1);

/// The time between two flushes grows with the wait for a checkpoint, up to this.
const FLUSH_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// An idle tracker reviews the sink requests and the topics after this many steps.
const STEPS_PER_REVIEW: u32 = 4;

pub(super) struct SinkTracker {
    task: LocalTask,
    /// Opened again after an error.
    checkpoints: Option<Checkpoints>,
    deleted_topics: DeletedTopics,
    repairs: Repairs,
    /// The latest record.
    stored: Option<TaskProgress>,
    /// The sources' progress that is yet to get a checkpoint, and when it was first seen.
    announced: Option<(i64, Instant)>,
    /// The sink publishes early until it is complete through this time.
    awaited_ms: Option<i64>,
    has_commit_interval: bool,
    next_flush_at: Instant,
    steps_until_review: u32,
    topic_count: usize,
}

impl SinkTracker {
    pub(super) fn new(task: LocalTask) -> Self {
        SinkTracker {
            task,
            checkpoints: None,
            deleted_topics: DeletedTopics::default(),
            repairs: Repairs::default(),
            stored: None,
            announced: None,
            awaited_ms: None,
            has_commit_interval: false,
            next_flush_at: Instant::now(),
            steps_until_review: 0,
            topic_count: 0,
        }
    }

    async fn advance(&mut self, context: &CopyContext, checkpoints: &mut Checkpoints) -> Result<()> {
        let all = context.copy_progress();
        let (sources, sent): (Vec<_>, Vec<_>) = all.sources_of(&self.task.key.0).into_iter().unzip();

        // What an earlier run has stored says nothing about the time since.
        let earlier =
            || all.0.get(&self.task.key).map(|it| TaskProgress { obstacle: Some(CopyState::Behind), ..it.clone() });
        let mut progress = self.stored.clone().or_else(earlier).unwrap_or_default();

        let passed = self.handle_flush(checkpoints).await?;

        self.steps_until_review = self.steps_until_review.saturating_sub(1);
        if passed.is_some() || self.steps_until_review == 0 {
            self.review(context, checkpoints, &sources, passed, &mut progress).await?;
            self.steps_until_review = STEPS_PER_REVIEW;

            // One task acts for the whole sink.
            if let (sink, 0) = &self.task.key {
                for (source, progress) in sources.iter().zip(&sent) {
                    restored_store::repair(context, checkpoints, sink, source, &progress.sinks).await?;
                }
            }
        }

        // The repaired rows may follow the ends that a pending checkpoint has noted.
        if let Some(since_ms) = self.repairs.read(context, &self.task, checkpoints) {
            checkpoints.limit_to(since_ms);
        }
        self.repairs.advance(context, &self.task, &sources).await?;

        let sent_ms = sent.iter().map(|source| source.through_ms).min().flatten();
        if matches!(progress.obstacle, None | Some(CopyState::Behind)) {
            self.add_checkpoint(context, checkpoints, sent_ms, progress.through_ms).await?;
            self.expedite(context, checkpoints, &sent, &progress);
            self.request_flush(context, checkpoints);
        } else {
            checkpoints.pending.clear();
        }

        let oldest_ms = checkpoints.pending.first().map(|oldest| oldest.noted_ms);
        let oldest_ms = oldest_ms.into_iter().chain(self.unpublished_since_ms()).chain(self.repairs.oldest_ms()).min();
        progress.late_since_ms = oldest_ms.filter(|noted_ms| wall_clock_ms() - noted_ms > DELAY_MAX_MS);

        if self.stored.as_ref() != Some(&progress) {
            progress.time_ms = wall_clock_ms();
            store::put_progress(context, &self.task.key, &progress).await?;
            self.stored = Some(progress);
        }
        Ok(())
    }

    /// Returns the last checkpoint that the latest flush has passed.
    async fn handle_flush(&mut self, checkpoints: &mut Checkpoints) -> Result<Option<(i64, Duration)>> {
        let Some(durable) = self.task.metrics.copy.take_durable() else { return Ok(None) };
        let passed = checkpoints.pass(&durable).await?;

        if checkpoints.should_publish(&durable).await? {
            self.task.metrics.copy.request_publish(None);
            self.next_flush_at = Instant::now();
        }
        Ok(passed)
    }

    /// Cuts the commit interval short if a client waits, or if the copy has yet to catch up after an obstacle.
    fn expedite(
        &mut self,
        context: &CopyContext,
        checkpoints: &mut Checkpoints,
        sources: &[&TaskProgress],
        progress: &TaskProgress,
    ) {
        if !self.has_commit_interval {
            return;
        }

        let requested_ms = store::awaited_ms(context, &self.task.key.0);
        self.awaited_ms = next_awaited_ms(self.awaited_ms, requested_ms, sources, progress);

        if self.awaited_ms.is_some_and(|time_ms| checkpoints.expedite(time_ms)) {
            self.next_flush_at = Instant::now();
        }
    }

    /// Checkpoints are too sparse to show how long records have been buffered. Rounding saves progress records.
    fn unpublished_since_ms(&self) -> Option<i64> {
        let report = self.has_commit_interval.then(|| self.task.metrics.health().report())?;
        let seconds = report.backlog?.oldest?.duration_since(UNIX_EPOCH).ok()?.as_secs();

        i64::try_from(seconds).ok()?.checked_mul(1000)
    }

    /// Looks for obstacles, and accepts a passed checkpoint if there is none.
    async fn review(
        &mut self,
        context: &CopyContext,
        checkpoints: &Checkpoints,
        sources: &[&TaskKey],
        passed: Option<(i64, Duration)>,
        progress: &mut TaskProgress,
    ) -> Result<()> {
        let tables = self.task.metrics.health().tables();

        let consumed = self.task.metrics.consumed_partitions().unwrap_or_default();
        let consumed: BTreeSet<String> = consumed.iter().map(|partition| partition.topic.to_string()).collect();
        self.topic_count = consumed.len();
        self.deleted_topics.check(context, &self.task, checkpoints, &consumed).await?;

        // The flush may have found a reason for a mark.
        if passed.is_some() {
            tables.flush().await?;
            store::catch_up(context).await?;
        }

        let requests = open_requests::review(context, &self.task, sources).await?;
        let all = context.copy_progress();
        let sent_ms = sources.iter().map(|source| all.0.get(*source)?.through_ms).min().flatten();

        let is_copying = requests.requested_ms.is_some() && sent_ms <= requests.requested_ms;
        let waiting = tables.has_state(|state| state == TableState::Waiting).then_some(CopyState::Waiting);
        let obstacle = waiting.or(requests.obstacle).or(is_copying.then_some(CopyState::Copying));

        let complete_ms = self.repairs.read(context, &self.task, checkpoints).unwrap_or(i64::MAX);
        let passed = passed.map(|(through_ms, delay)| (through_ms.min(complete_ms), delay));

        let passed = passed.filter(|(through_ms, _)| Some(*through_ms) > requests.requested_ms);
        update_progress(progress, passed, obstacle);
        Ok(())
    }

    async fn add_checkpoint(
        &mut self,
        context: &CopyContext,
        checkpoints: &mut Checkpoints,
        sent_ms: Option<i64>,
        written_ms: Option<i64>,
    ) -> Result<()> {
        if let Some((through_ms, _)) = self.announced.take_if(|(_, seen_at)| seen_at.elapsed() >= TARGET_CHECK_REUSE) {
            if checkpoints.pending.is_empty() {
                self.next_flush_at = Instant::now();
            }

            let existing = checkpoints.note(through_ms).await?;
            self.deleted_topics.forget(&existing);
            self.deleted_topics.check(context, &self.task, checkpoints, &existing).await?;
        }

        let known_ms = checkpoints.pending.last().map(|newest| newest.through_ms).or(written_ms);
        if self.announced.is_none() && sent_ms != known_ms {
            self.announced = sent_ms.map(|sent_ms| (sent_ms, Instant::now()));
        }
        Ok(())
    }

    fn request_flush(&mut self, context: &CopyContext, checkpoints: &Checkpoints) {
        let Some(oldest) = checkpoints.pending.first().filter(|_| Instant::now() >= self.next_flush_at) else { return };
        self.next_flush_at = Instant::now() + (oldest.noted_at.elapsed() / 4).min(FLUSH_INTERVAL_MAX);

        self.task.metrics.copy.request_flush();

        // This only fails while the worker stops.
        _ = context.deps.commit_requests.send(self.task.key.0.clone());
    }
}

impl Tracker for SinkTracker {
    async fn step(&mut self, context: &CopyContext) -> Result<()> {
        let mut checkpoints = match self.checkpoints.take() {
            Some(checkpoints) => checkpoints,
            None => {
                self.has_commit_interval = context.commit_interval_ms(&self.task.key.0).is_some();
                Checkpoints::open(context, &self.task.key).await?
            }
        };

        self.advance(context, &mut checkpoints).await?;
        self.checkpoints = Some(checkpoints);
        Ok(())
    }

    fn table_count(&self) -> usize {
        self.topic_count
    }
}

/// Returns the time through which the sink has to publish early. `requested_ms` is the latest request of a client.
fn next_awaited_ms(
    awaited_ms: Option<i64>,
    requested_ms: Option<i64>,
    sources: &[&TaskProgress],
    progress: &TaskProgress,
) -> Option<i64> {
    let next_ms = progress.through_ms.map_or(0, |through_ms| through_ms.saturating_add(1));
    let was_held_up = progress.obstacle.is_some() || progress.through_ms.is_none();

    let punctual = sources.iter().filter(|source| source.late_since_ms.is_none());
    let recovered_ms = punctual.filter_map(|source| source.recovered_ms).max();
    let wanted_ms = requested_ms.max(recovered_ms).max(was_held_up.then_some(next_ms));

    // A later request must not postpone an earlier one.
    awaited_ms.into_iter().chain(wanted_ms).find(|time_ms| *time_ms >= next_ms)
}

/// `passed` has the time of a checkpoint that the task has passed, and how long that took.
fn update_progress(progress: &mut TaskProgress, passed: Option<(i64, Duration)>, obstacle: Option<CopyState>) {
    match passed {
        Some((through_ms, delay)) if obstacle.is_none() => {
            progress.through_ms = Some(through_ms);
            progress.delay_ms = delay.as_millis() as i64;
            progress.obstacle = None;
        }
        // After an obstacle, only the next checkpoint shows that the task has caught up.
        _ => progress.obstacle = obstacle.or(progress.obstacle.map(|_| CopyState::Behind)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete_through(through_ms: i64) -> TaskProgress {
        TaskProgress { through_ms: Some(through_ms), ..TaskProgress::default() }
    }

    #[test]
    fn checkpoint_counts_only_without_an_obstacle() {
        let passed = Some((200, Duration::from_millis(30)));
        let mut progress = complete_through(100);

        update_progress(&mut progress, None, None);
        assert_eq!(progress, complete_through(100));

        update_progress(&mut progress, passed, Some(CopyState::Waiting));
        assert_eq!(progress, TaskProgress { obstacle: Some(CopyState::Waiting), ..complete_through(100) });

        update_progress(&mut progress, None, None);
        assert_eq!(progress, TaskProgress { obstacle: Some(CopyState::Behind), ..complete_through(100) });

        update_progress(&mut progress, passed, None);
        assert_eq!(progress, TaskProgress { delay_ms: 30, ..complete_through(200) });
    }

    #[test]
    fn requests_to_publish_are_served_in_order() {
        for (awaited_ms, requested_ms, expected) in [
            (None, None, None),
            (None, Some(100), None),
            (None, Some(101), Some(101)),
            (Some(150), Some(200), Some(150)),
            (Some(100), Some(200), Some(200)),
        ] {
            let next = next_awaited_ms(awaited_ms, requested_ms, &[], &complete_through(100));

            assert_eq!(next, expected, "{awaited_ms:?}, {requested_ms:?}");
        }
    }

    #[test]
    fn sink_publishes_early_at_first_and_after_an_obstacle() {
        let behind = TaskProgress { obstacle: Some(CopyState::Behind), ..complete_through(100) };

        assert_eq!(next_awaited_ms(None, None, &[], &TaskProgress::default()), Some(0));
        assert_eq!(next_awaited_ms(None, None, &[], &behind), Some(101));
    }

    #[test]
    fn sink_publishes_early_for_a_source_that_has_recovered() {
        let recovered = TaskProgress { recovered_ms: Some(150), ..complete_through(200) };
        let late_again = TaskProgress { late_since_ms: Some(200), ..recovered.clone() };

        assert_eq!(next_awaited_ms(None, None, &[&recovered], &complete_through(100)), Some(150));
        assert_eq!(next_awaited_ms(None, None, &[&recovered], &complete_through(150)), None);
        assert_eq!(next_awaited_ms(None, None, &[&late_again], &complete_through(100)), None);
    }
}
