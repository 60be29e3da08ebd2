//! Serves the age of a copy from the stored progress of its tasks.

use std::time::Duration;

use connect_rest_model::{CopyAge, CopyState};
use connect_storage::config_records::TargetState;
use connect_storage::status_records::UnitState;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::store::{self, StoredProgress};
use super::task_progress::assess;
use super::{CopyRole, STEP_INTERVAL};
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;
use crate::service::errors::connector_not_found;
use crate::service::{CATCH_UP_TIMEOUT, HerderResult};

/// A probe only makes the next measurement come sooner, so a request does not depend on it.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

impl CopyContext {
    pub(in crate::service) async fn copy_age(&self, name: &str) -> HerderResult<CopyAge> {
        self.state.connector(name).ok_or_else(|| connector_not_found(name))?;
        if self.copy_role(name).is_some() {
            _ = timeout(CATCH_UP_TIMEOUT, store::catch_up(self)).await;
        }

        let progress = self.copy_progress();
        let own_tasks = progress.0.iter().filter(|((connector, _), _)| connector == name);
        let mut sinks: Vec<&str> = own_tasks.flat_map(|(_, task)| &task.sinks).map(String::as_str).collect();
        if sinks.is_empty() {
            sinks.push(name);
        }

        let sources = sinks.iter().flat_map(|sink| progress.sources_of(sink));
        let probes: Vec<_> = sources.map(|(task, progress)| store::probe(self, task, progress)).collect();
        _ = timeout(PROBE_TIMEOUT, join_all(probes)).await;

        let ages = sinks.iter().map(|sink| self.age_of_sink(&progress, sink));
        let worst = ages.max_by_key(|age| (age.state, age.age_ms)).unwrap_or_default();

        Ok(CopyAge {
            has_positions: worst.has_positions || self.states_positions(name),
            commit_interval_ms: worst.commit_interval_ms.or_else(|| self.commit_interval_ms(name)),
            ..worst
        })
    }

    /// Returns `None` unless the connector is the sink of a copy, and keeps records unpublished.
    pub(in crate::service::copies) fn commit_interval_ms(&self, sink: &str) -> Option<u64> {
        let interval = self.copy_target(sink)?.commit_interval(&self.stored_settings(sink)?)?;

        interval.as_millis().try_into().ok()
    }

    /// Waits until the sink's running sources have confirmed that they have sent everything from before this call.
    pub(in crate::service::copies) async fn await_confirmation(&self, sink: &str) {
        let start_ms = Some(wall_clock_ms());

        loop {
            let progress = self.copy_progress();
            let mut late = progress.sources_of(sink);
            late.retain(|(task, source)| source.through_ms < start_ms && self.runs_all_tasks(&task.0));
            let Some((task, source)) = late.pop() else { return };

            _ = store::probe(self, task, source).await;
            sleep(STEP_INTERVAL).await;
        }
    }

    pub(in crate::service) fn age_of_sink(&self, progress: &StoredProgress, sink: &str) -> CopyAge {
        let (source_tasks, sources): (Vec<_>, Vec<_>) = progress.sources_of(sink).into_iter().unzip();
        let unknown = CopyAge { has_positions: !sources.is_empty(), time_ms: wall_clock_ms(), ..CopyAge::default() };
        if sources.is_empty() {
            return unknown;
        }

        let sinks = (0..self.followed_task_count(sink)).map(|task| progress.0.get(&(sink.to_owned(), task)));
        let Some(sinks) = sinks.collect::<Option<Vec<_>>>() else { return unknown };

        let mut source_names = source_tasks.iter().map(|(name, _)| name.as_str());
        let obstacle = if !source_names.clone().chain([sink]).all(|name| self.runs_all_tasks(name)) {
            Some(CopyState::NotRunning)
        } else {
            source_names.any(|name| self.has_copy_requests(name)).then_some(CopyState::Copying)
        };

        assess(&sources, &sinks, obstacle, self.commit_interval_ms(sink), unknown.time_ms)
    }

    pub(in crate::service::copies) fn states_positions(&self, connector: &str) -> bool {
        matches!(self.copy_role(connector), Some(CopyRole::Source { states_positions: true, .. }))
    }

    pub(super) fn has_copy_requests(&self, source: &str) -> bool {
        !self.cached_copy_requests(source).is_empty()
    }

    pub(super) fn runs_all_tasks(&self, connector: &str) -> bool {
        let running = self.statuses.tasks(connector).filter(|(_, status)| status.reported.state == UnitState::Running);

        self.state.target_state(connector) == TargetState::Started
            && running.count() >= self.followed_task_count(connector) as usize
    }
}
