//! Copies the committed consumer group offsets of this worker's sink connectors to the offset topic as a backup,
//! whether or not the sinks are running. Each periodic pass over the sinks is called a round.
//!
//! Tasks also write backups, but only when they commit. A sink never commits if it was already paused, stopped or
//! FAILED when it was taken over from a Java worker. Without this module, its offsets would be lost when the brokers
//! expire them after a week. Backups that belong to a sink's previous group are removed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix::prelude::*;
use connect_api::Props;

use super::Herder;
use crate::runtime::connector_logins::{GroupUser, group_clients, selects_group_clients};
use crate::runtime::deps::Deps;
use crate::runtime::limits::{self, ResolveError};
use crate::runtime::sink_groups::{consumer_group, may_be_sink};
use connect_config::providers::SecretScope;
use connect_storage::config_store::ConfigStore;
use connect_storage::records::non_null_settings;
use connect_storage::sink_positions::{GroupClients, PositionError, SinkOffsets};
use connect_storage::status_records::UnitId;

/// How often each sink is checked. A round skips the sinks that were checked more recently. Brokers keep offsets for
/// `offsets.retention.minutes`, which defaults to a week.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// Minimum time between rounds. Rounds otherwise run at the offset commit interval.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Timeout for writing the backups of one sink.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Decides which of this worker's connectors are due for a check.
#[derive(Default)]
pub(super) struct OffsetBackupSchedule {
    /// The time and configuration version of each connector's last check. A new configuration may use a different
    /// group.
    checked_at: HashMap<String, (Instant, i64)>,
    /// Whether a round is in progress. Only one round runs at a time, regardless of the number of sinks.
    is_in_progress: bool,
}

impl OffsetBackupSchedule {
    /// Starts a round and returns the connectors that are due. `held` yields the connectors that this worker holds,
    /// with their configuration versions. Returns nothing while another round is in progress.
    fn begin<'a>(&mut self, held: impl Iterator<Item = (&'a str, i64)>, now: Instant) -> Vec<String> {
        if self.is_in_progress {
            return Vec::new();
        }
        let mut previous_checks = std::mem::take(&mut self.checked_at);
        let mut due = Vec::new();
        for (connector, version) in held {
            // A connector that moves back from another worker is checked again.
            let last_check = previous_checks.remove(connector);
            let last_check = last_check.filter(|(checked_at, checked_version)| {
                now.duration_since(*checked_at) < CHECK_INTERVAL && *checked_version == version
            });
            if last_check.is_none() {
                due.push(connector.to_owned());
            }
            self.checked_at.insert(connector.to_owned(), last_check.unwrap_or((now, version)));
        }
        self.is_in_progress = !due.is_empty();
        due
    }

    /// Ends the round. The listed connectors are checked again in the next round.
    fn end(&mut self, to_retry: &[String]) {
        self.is_in_progress = false;
        self.checked_at.retain(|connector, _| !to_retry.contains(connector));
    }
}

/// The outcome of a round.
#[derive(Default)]
struct RoundOutcome {
    /// The connectors with new backups.
    backed_up: Vec<String>,
    /// The connectors whose check failed with a retriable error.
    failed: Vec<String>,
}

impl Herder {
    /// Starts a timer that checks the sinks that are due, at the offset commit interval.
    pub(super) fn schedule_offset_backups(&self, context: &mut Context<Self>) {
        let interval = self.deps.config.offset_flush_interval.max(ROUND_INTERVAL_MIN);
        // Skip this during a dead letter queue replay, which uses its own consumer group and whose task copies the
        // offsets itself.
        if self.deps.replay.is_none() && self.deps.backend.committed_offsets().can_change_externally() {
            context.run_interval(interval, Herder::back_up_sink_offsets);
        }
    }

    fn back_up_sink_offsets(&mut self, context: &mut Context<Self>) {
        let Some(stores) = &self.stores else { return };
        let (store, config) = (stores.offsets.clone(), stores.config.clone());
        let held = self.units.running.iter().filter_map(|(unit, running)| match unit {
            UnitId::Connector(connector) if running.lease.is_valid() => {
                Some((connector.as_str(), self.topic_state.state.connector(connector)?.offset))
            }
            UnitId::Connector(_) | UnitId::Task(..) => None,
        });
        let due = self.background.offset_backups.begin(held, Instant::now());
        if due.is_empty() {
            return;
        }
        let sink_with_group = |connector: String| {
            let config = non_null_settings(&self.topic_state.state.connector(&connector)?.config);
            let is_sink = may_be_sink(&self.deps.registry(), &config);
            is_sink.then(|| (consumer_group(&self.deps.config, &connector, &config), connector, config))
        };
        let sinks: Vec<_> = due.into_iter().filter_map(sink_with_group).collect();
        let deps = self.deps.clone();
        let check = async move {
            let mut round = RoundOutcome::default();
            let mut unreachable = Vec::new();
            for (group, connector, settings) in sinks {
                let reads_other_brokers = deps.config.consumes_from_other_brokers(&settings);
                let clients = match sink_clients(&deps, &connector, settings).await {
                    Ok(clients) => clients,
                    Err(error) => {
                        // The connector's status has the same error.
                        tracing::debug!(connector, group, %error, "cannot access the consumer group");
                        round.failed.extend(error.is_retriable().then_some(connector));
                        continue;
                    }
                };

                // Brokers that are down would hold up the round for each of their sinks.
                let backend = &clients.backend;
                if reads_other_brokers
                    && (unreachable.iter().any(|known| Arc::ptr_eq(known, backend))
                        || deps.health.other_brokers.check(backend).await.is_err())
                {
                    unreachable.push(backend.clone());
                    round.failed.push(connector);
                    continue;
                }

                let sink = SinkOffsets { clients, store: &*store, connector: &connector, group: &group };
                match back_up(&sink, &config).await {
                    Ok(0) => {}
                    Ok(partitions) => {
                        tracing::debug!(connector, group, partitions, "copied the consumer group offsets");
                        round.backed_up.push(connector);
                    }
                    Err(error) if error.is_retriable() => {
                        tracing::debug!(connector, group, %error, "failed to copy the consumer group offsets; \
                             retrying in the next round");
                        round.failed.push(connector);
                    }
                    Err(error) => tracing::warn!(connector, group, %error, "failed to copy the consumer group offsets"),
                }
            }
            round
        };
        context.spawn(check.into_actor(self).map(|RoundOutcome { backed_up, failed }, herder, context| {
            herder.background.offset_backups.end(&failed);
            for connector in backed_up {
                // Does nothing unless the connector was deleted in the meantime.
                herder.remove_offsets_of_deleted_sink(&connector, context);
            }
        }));
    }
}

async fn sink_clients(deps: &Deps, name: &str, settings: Props) -> Result<GroupClients, ResolveError> {
    // A task uses the consumer's login.
    let is_needed = |setting: &str| selects_group_clients(setting) && !setting.starts_with("admin.");
    let resolving = limits::resolve_allowed_part(deps, name, settings, is_needed);
    let settings = SecretScope::for_connector(name).wrap(resolving).await?;

    Ok(group_clients(&deps.backend, &deps.config, &settings, GroupUser::Task)?)
}

/// Writes the missing offset backups of a sink and returns their number.
///
/// A user may concurrently delete the group's offsets and their backups. Such a deletion rewrites the sink's target
/// state record. If that record changes during the backup, the backups written here are removed again.
async fn back_up(sink: &SinkOffsets<'_>, config: &ConfigStore) -> Result<usize, PositionError> {
    let target_state_offset = || config.snapshot().target_state_offset(sink.connector);
    let before = target_state_offset();
    // This must run before the backup step, because it may remove a backup that a task has just written.
    sink.delete_backups_of_previous_groups(WRITE_TIMEOUT).await?;
    let backed_up = sink.sync_backups(WRITE_TIMEOUT).await?;
    if !backed_up.is_empty()
        && (config.log().read_to_end(WRITE_TIMEOUT).await.is_err() || target_state_offset() != before)
    {
        sink.delete_orphaned_backups(&backed_up, WRITE_TIMEOUT).await?;
    }
    Ok(backed_up.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connectors_are_checked_on_arrival_and_hourly() {
        let (mut schedule, started_at) = (OffsetBackupSchedule::default(), Instant::now());
        let mut round = |held: &[&str], after: Duration, failed: &str| {
            let due = schedule.begin(held.iter().map(|connector| (*connector, 1)), started_at + after);
            schedule.end(&[failed.to_owned()]);
            due
        };
        let minute = Duration::from_secs(60);
        assert_eq!(round(&["a", "b"], Duration::ZERO, "b"), ["a", "b"]);
        assert_eq!(round(&["a", "b", "c"], minute, ""), ["b", "c"], "a failed check is retried");
        assert_eq!(round(&["b", "c"], CHECK_INTERVAL, ""), [""; 0]);
        assert_eq!(
            round(&["a", "b", "c"], CHECK_INTERVAL + minute, ""),
            ["a", "b", "c"],
            "connector a moved back to this worker"
        );
    }

    #[test]
    fn only_one_round_runs_at_a_time() {
        let (mut schedule, now) = (OffsetBackupSchedule::default(), Instant::now());
        assert_eq!(schedule.begin([("a", 1)].into_iter(), now), ["a"]);
        assert_eq!(schedule.begin([("a", 1), ("b", 1)].into_iter(), now), [""; 0]);
        schedule.end(&[]);
        assert_eq!(schedule.begin([("a", 1), ("b", 1)].into_iter(), now), ["b"]);
        schedule.end(&[]);
        assert_eq!(schedule.begin([("a", 1), ("b", 2)].into_iter(), now), ["b"], "the configuration changed");
    }
}
