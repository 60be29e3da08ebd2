//! Tracks the topics that a connector uses (KIP-558) in the status topic. A topic is recorded on first use and removed
//! when the connector is deleted or a user resets the set (`service/topics.rs`).
//!
//! If a connector is recreated while the tasks of the deleted one are still stopping, this module never observes the
//! deletion. Each record therefore names the task set that its task ran with, and records from the deleted connector's
//! task sets are ignored.

use std::time::Duration;

use actix::prelude::*;

use super::{Herder, wanted};
use crate::actors::messages::TopicsUsed;
use crate::actors::supervision::backoff;
use crate::runtime::wall_clock::wall_clock_ms;
use connect_storage::status_records::{TopicUse, UnitId};
use connect_storage::warn_or_debug;

/// Timeout for recording or removing topics.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of attempts to record topics. If all attempts fail, the topics are only recorded once the task is
/// restarted and uses them again.
const WRITE_ATTEMPTS_MAX: u32 = 10;

impl Herder {
    /// Removes the active topics of a connector if it has been deleted.
    ///
    /// This is called whenever the status of a connector or task is removed. A connector's last status is removed after
    /// its tasks have stopped, so no topics are recorded after that. Topics that are recorded while a removal is in
    /// flight are removed in a follow-up pass.
    pub(super) fn remove_topics_of_deleted_connector(&mut self, connector: &str, context: &mut Context<Self>) {
        let Some(status) = self.stores.as_ref().map(|stores| stores.status.clone()) else { return };
        let is_deleted = self.topic_state.state.connector(connector).is_none();
        if !is_deleted
            || status.snapshot().topics(connector).next().is_none()
            || !self.background.cleanups.topics.insert(connector.to_owned())
        {
            return;
        }
        let connector = connector.to_owned();
        let remove = async move {
            let result = status.forget_topics(&connector, WRITE_TIMEOUT).await;
            (connector, result)
        };
        context.spawn(remove.into_actor(self).map(|(connector, result), herder, context| {
            herder.background.cleanups.topics.remove(&connector);
            match result {
                Ok(()) => herder.remove_topics_of_deleted_connector(&connector, context),
                Err(error) => {
                    tracing::warn!(connector, %error, "failed to remove the active topics of a deleted connector");
                }
            }
        }));
    }
}

impl Handler<TopicsUsed> for Herder {
    type Result = ();
    fn handle(&mut self, used: TopicsUsed, context: &mut Context<Self>) {
        if !self.units.is_current_run(&used.run) {
            return;
        }
        let (Some(stores), UnitId::Task(connector, task)) = (&self.stores, &used.run.unit) else { return };
        let (state, statuses) = (&self.topic_state.state, stores.status.snapshot());
        let task_set = self.plane.ownership_fields(&wanted::unit_name(&used.run.unit)).map(|fields| fields.task_set);
        if !state.belongs_to_current_connector(connector, task_set) {
            return;
        }
        // Another task of the connector may have recorded the topics already.
        let is_recorded = |topic: &String| {
            statuses
                .topic_use(connector, topic)
                .is_some_and(|recorded| state.belongs_to_current_connector(connector, recorded.task_set))
        };
        let is_new = |topic: &String| !is_recorded(topic);
        let topics: Vec<String> = used.topics.into_iter().filter(is_new).collect();
        if topics.is_empty() {
            return;
        }
        let topic_use = TopicUse { task: *task, discovered_at: wall_clock_ms(), task_set };
        let (status, connector) = (stores.status.clone(), connector.clone());
        let (run, attempt) = (used.run.clone(), used.attempt + 1);
        let write = async move {
            let recorded = status.put_topic_uses(&connector, &topics, Some(topic_use), WRITE_TIMEOUT).await;
            (topics, recorded)
        };
        context.spawn(write.into_actor(self).map(move |(topics, recorded), herder, context| {
            let Err(error) = recorded else { return };
            let should_warn = herder.warnings.write.allows(error.is_retriable());
            warn_or_debug!(
                should_warn,
                unit = %run.unit,
                topics = topics.len(),
                %error,
                attempt,
                "failed to record active topics"
            );
            if attempt < WRITE_ATTEMPTS_MAX {
                context.notify_later(TopicsUsed { run, topics, attempt }, backoff(attempt));
            }
        }));
    }
}
