//! Handles the requests of a sink: adds those for deleted topics, and applies the replies of its sources.

use std::collections::BTreeSet;

use anyhow::Result;
use connect_api::TopicPartition;
use connect_api::tables::Difference;
use connect_copy::memo_keys::POSITION_PREFIX;
use connect_rest_model::CopyState;
use connect_storage::table_notes::{self, Notes};

use super::LocalTask;
use super::checkpoints::Checkpoints;
use super::sink_requests::{Outcome, Reply, SinkRequest};
use super::store::{self, TaskKey};
use crate::service::copies::CopyContext;
use crate::service::copies::verification::is_from_verification;

const CLOCK_SKEW_MS: i64 = 2000;

/// What a sink's sink requests mean for its age.
#[derive(Default)]
pub(super) struct OpenRequests {
    /// Set while a sink request has not led to a request.
    pub obstacle: Option<CopyState>,
    /// The time of the latest request. The source's progress from before it does not include that copy.
    pub requested_ms: Option<i64>,
}

/// Compares the sink requests with their replies, and removes the marks of tables that no source has any more.
pub(super) async fn review(context: &CopyContext, task: &LocalTask, sources: &[&TaskKey]) -> Result<OpenRequests> {
    let sink = &task.key.0;
    let stored = store::replies(context, sink);
    let marks = table_notes::cached_marks(&*context.stores.offsets, sink);
    let oldest_mark_ms = marks.values().map(|mark| mark.time_ms).min();

    let mut open = OpenRequests::default();
    let mut obsolete = Notes::new();

    for sink_request in store::requests(context, sink) {
        let reply_of = |source: &&TaskKey| {
            stored.get(&((*source).clone(), sink_request.key.clone())).filter(|it| it.id == sink_request.id)
        };
        let Some(replies) = sources.iter().map(reply_of).collect::<Option<Vec<&Reply>>>() else {
            open.obstacle = open.obstacle.max(Some(CopyState::Copying));
            continue;
        };

        open.requested_ms = open.requested_ms.max(latest_ms(&replies, Outcome::Requested));

        match resolve(&replies, oldest_mark_ms) {
            Resolution::Settled => {}
            Resolution::Gone { time_ms } => obsolete.extend(marks_of(task, &sink_request, &marks, time_ms)),
            Resolution::NeedsCopy => open.obstacle = Some(CopyState::NeedsCopy),
        }
    }

    // A topic with earlier rows gets no sink request, so only a user can have it copied.
    if context.topics_with_earlier_rows(sink).iter().any(|topic| may_miss_rows(task, &marks, topic)) {
        open.obstacle = Some(CopyState::NeedsCopy);
    }

    table_notes::remove_marks(&*context.stores.offsets, sink, &obsolete).await?;
    Ok(open)
}

/// What remains to be done for a sink request that all source tasks have handled.
#[derive(Debug, PartialEq, Eq)]
enum Resolution {
    Settled,
    /// No source has the table any more, so its marks from before this time are obsolete.
    Gone {
        time_ms: i64,
    },
    NeedsCopy,
}

fn resolve(replies: &[&Reply], oldest_mark_ms: Option<i64>) -> Resolution {
    let time_of = |outcome| latest_ms(replies, outcome);
    let precedes_a_reply = |mark_ms| replies.iter().any(|it| is_before(mark_ms, it.time_ms));

    match (time_of(Outcome::Deferred), time_of(Outcome::Requested), time_of(Outcome::Gone)) {
        (None, Some(_), _) => Resolution::Settled,
        (None, None, Some(time_ms)) => Resolution::Gone { time_ms },
        _ if oldest_mark_ms.is_some_and(precedes_a_reply) => Resolution::NeedsCopy,
        // Without a mark from before the reply, a user has had the table copied or accepts the difference.
        _ => Resolution::Settled,
    }
}

fn latest_ms(replies: &[&Reply], outcome: Outcome) -> Option<i64> {
    replies.iter().filter(|it| it.outcome == outcome).map(|it| it.time_ms).max()
}

/// Returns whether the sink has marked a topic, or one of its tables, for missing rows.
fn may_miss_rows(task: &LocalTask, marks: &Notes, topic: &str) -> bool {
    let tables = task.metrics.health().tables();
    let has_topic = |name: &str| tables.status(name).is_some_and(|status| status.topic.as_deref() == Some(topic));

    marks
        .iter()
        .filter(|(_, mark)| !is_from_verification(mark))
        .filter(|(key, _)| key.difference.as_deref() == Some(Difference::MissingRows.name()))
        .any(|(key, _)| key.table == topic || has_topic(&key.table))
}

/// Allows for the difference between the clocks of two workers.
fn is_before(mark_ms: i64, reply_ms: i64) -> bool {
    mark_ms <= reply_ms.saturating_add(CLOCK_SKEW_MS)
}

/// Returns the marks from before `time_ms` of the table that a sink request is for. They have the target's name for it.
fn marks_of(task: &LocalTask, sink_request: &SinkRequest, marks: &Notes, time_ms: i64) -> Notes {
    let tables = task.metrics.health().tables();
    let is_requested = |name: &str| {
        // A sink marks the topic itself if it does not know its table.
        if name == sink_request.topic() {
            return true;
        }

        let has_topic = tables.status(name).is_some_and(|status| status.topic.as_deref() == Some(sink_request.topic()));

        // Other tables may share a topic that is not named after this one.
        has_topic
            && sink_request
                .table()
                .is_none_or(|table| sink_request.topic().ends_with(table) || unqualified(table) == unqualified(name))
    };

    let matching = marks.iter().filter(|(key, mark)| is_before(mark.time_ms, time_ms) && is_requested(&key.table));
    matching.map(|(key, mark)| (key.clone(), mark.clone())).collect()
}

fn unqualified(table: &str) -> &str {
    table.rsplit('.').next().unwrap_or(table)
}

/// The topics whose deletion the task has already marked. The sink cannot see that it has missed their records.
#[derive(Default)]
pub(super) struct DeletedTopics(BTreeSet<String>);

impl DeletedTopics {
    pub(super) fn forget(&mut self, recreated: &BTreeSet<String>) {
        self.0.retain(|topic| !recreated.contains(topic));
    }

    /// Marks each newly deleted topic, and adds its sink request. Only those that are not known to exist are looked up.
    pub(super) async fn check(
        &mut self,
        context: &CopyContext,
        task: &LocalTask,
        checkpoints: &Checkpoints,
        existing: &BTreeSet<String>,
    ) -> Result<()> {
        let positioned = context.positioned_partitions(&task.key.0).into_iter();
        let absent = positioned.filter(|it| !existing.contains(&*it.topic) && !self.0.contains(&*it.topic));
        let suspects: Vec<String> = absent.filter(|it| checkpoints.owns(it)).map(|it| it.topic.to_string()).collect();

        for topic in checkpoints.missing_topics(suspects).await? {
            tracing::warn!(topic, "a topic of the copy was deleted; its tables must be copied again");

            let tables = task.metrics.health().tables();
            tables.mark(&topic, Difference::MissingRows, "this topic was deleted, so its table has to be copied again");

            // A copy would delete the earlier rows, which only a user may decide.
            if !context.topics_with_earlier_rows(&task.key.0).contains(&topic) {
                tables.want_copy(&topic, None, fastrand::u64(..));
            }

            self.0.insert(topic);
        }
        Ok(())
    }
}

impl CopyContext {
    /// Returns the partitions for which a sink's target stores a position.
    pub(in crate::service::copies) fn positioned_partitions(&self, sink: &str) -> Vec<TopicPartition> {
        let memos = table_notes::cached_memos_with_prefix(&*self.stores.offsets, sink, POSITION_PREFIX);

        memos.iter().filter_map(|(key, memo)| connect_positions::stored_partition(&key.table, &memo.text)).collect()
    }

    pub(super) fn topics_with_earlier_rows(&self, sink: &str) -> BTreeSet<String> {
        let memos = table_notes::cached_memos_with_prefix(&*self.stores.offsets, sink, POSITION_PREFIX);

        memos.keys().filter_map(|key| connect_positions::topic_with_earlier_rows(&key.table)).map(Into::into).collect()
    }
}

#[cfg(test)]
mod tests {
    use Outcome::{Deferred, Gone, Requested, Unrelated};

    use super::*;

    /// Resolves a sink request that each source task has handled at 1000 ms.
    fn resolution(outcomes: &[Outcome], oldest_mark_ms: Option<i64>) -> Resolution {
        let reply = |&outcome: &Outcome| Reply { outcome, time_ms: 1000, ..Reply::default() };
        let replies: Vec<Reply> = outcomes.iter().map(reply).collect();

        resolve(&Vec::from_iter(&replies), oldest_mark_ms)
    }

    #[test]
    fn marks_are_obsolete_only_if_no_source_has_the_table() {
        assert_eq!(resolution(&[Gone, Unrelated], Some(0)), Resolution::Gone { time_ms: 1000 });
        assert_eq!(resolution(&[Gone, Requested], Some(0)), Resolution::Settled);
        assert_eq!(resolution(&[Gone, Deferred], Some(0)), Resolution::NeedsCopy);
    }

    #[test]
    fn table_needs_a_backfill_if_any_source_defers_it_or_none_knows_it() {
        assert_eq!(resolution(&[Requested, Unrelated], Some(0)), Resolution::Settled);
        assert_eq!(resolution(&[Requested, Deferred], Some(0)), Resolution::NeedsCopy);
        assert_eq!(resolution(&[Unrelated], Some(0)), Resolution::NeedsCopy);
    }

    #[test]
    fn deferred_request_is_settled_once_the_earlier_marks_are_removed() {
        assert_eq!(resolution(&[Deferred], None), Resolution::Settled);
        assert_eq!(resolution(&[Deferred], Some(1000 + CLOCK_SKEW_MS)), Resolution::NeedsCopy);
        assert_eq!(resolution(&[Deferred], Some(1001 + CLOCK_SKEW_MS)), Resolution::Settled);
    }
}
