//! Asks the workers how far a connector's tasks have got, which their committed offsets show only later.

use std::collections::BTreeSet;
use std::sync::Arc;

use connect_api::TopicPartition;
use connect_api::sink::Offsets;
use connect_metrics::TaskMetrics;
use connect_storage::status_records::UnitState;
use serde::{Deserialize, Serialize};

use super::observe::Observation;
use super::{HerderResult, RequestContext};
use crate::runtime::wall_clock::wall_clock_ms;

#[derive(Serialize, Deserialize)]
pub(super) struct ReadTaskProgress {
    connector: String,
    with_positions: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct TaskProgress {
    task: u32,
    idle_since_ms: Option<i64>,
    /// The topic, the partition and the next offset of each partition that a sink reads.
    positions: Vec<(String, i32, i64)>,
}

impl Observation for ReadTaskProgress {
    const KIND: &'static str = "task-progress";
    const CACHED: bool = false;
    type Answer = Vec<TaskProgress>;

    async fn answer(self, context: RequestContext) -> HerderResult<Vec<TaskProgress>> {
        let progress = |(task, metrics): (u32, Arc<TaskMetrics>)| {
            let positions = if self.with_positions { metrics.positions() } else { Vec::new() };
            let positions = positions.into_iter().map(|(id, offset)| (id.topic.to_string(), id.partition, offset));

            TaskProgress { task, idle_since_ms: idle_since_ms(&metrics), positions: positions.collect() }
        };

        Ok(context.deps.metrics.tasks_of(&self.connector).into_iter().map(progress).collect())
    }
}

/// Returns when this run of a task started, if it has delivered no record since.
pub(super) fn idle_since_ms(metrics: &TaskMetrics) -> Option<i64> {
    (metrics.records_accepted() == 0).then(|| wall_clock_ms() - metrics.started_at().elapsed().as_millis() as i64)
}

impl RequestContext {
    /// Returns the offsets that a sink's tasks would commit if they stopped now, or `None` if that is unknown.
    pub(super) async fn task_positions(&self, connector: &str) -> Option<Offsets> {
        let with_positions = true;
        let positions = self.task_progress(connector, with_positions).await?.into_iter().flat_map(|it| it.positions);

        Some(positions.map(|(topic, partition, offset)| (TopicPartition::new(topic, partition), offset)).collect())
    }

    /// Returns whether the connector is known to have delivered no record with its present configuration.
    pub(super) async fn is_version_unproven(&self, connector: &str) -> bool {
        let Some(entry) = self.state.connector(connector) else { return false };
        let with_positions = false;
        let tasks = self.task_progress(connector, with_positions).await.unwrap_or_default();

        connect_health::is_idle_since_change(tasks.iter().map(|task| task.idle_since_ms), entry.change.time)
    }

    /// Returns the progress of the running and paused tasks, or `None` if the worker of one does not respond.
    async fn task_progress(&self, connector: &str, with_positions: bool) -> Option<Vec<TaskProgress>> {
        let statuses = self.stores.status.snapshot();
        let is_active = |state| matches!(state, UnitState::Running | UnitState::Paused);
        let active = statuses.tasks(connector).filter(|(_, status)| is_active(status.reported.state));
        let holders: BTreeSet<(String, u32)> =
            active.map(|(task, it)| (it.reported.worker_id.to_string(), task)).collect();

        let query = |worker: &str| {
            let is_holder = holders.iter().any(|(holder, _)| holder == worker);
            is_holder.then(|| ReadTaskProgress { connector: connector.to_owned(), with_positions })
        };
        let gathered = self.gather_from(query).await;

        let mut progress = Vec::new();
        for (worker, tasks) in &gathered.answers {
            progress.extend(tasks.iter().filter(|it| holders.contains(&(worker.clone(), it.task))).cloned());
        }
        gathered.missing.is_empty().then_some(progress)
    }
}
