//! Rejects a sink that would get the same records as another, and shows in the health where that cannot be proven
//! beforehand, as for two patterns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use connect_api::{Condition, Props};
use connect_config::WorkerConfig;
use connect_storage::ClusterState;
use connect_storage::config_records::TargetState;
use connect_storage::records::{RawConfig, non_null_settings};
use connect_storage::status_store::StatusState;

use crate::runtime::deps::Deps;
use crate::runtime::sink_groups::GROUP_OVERRIDE;
use crate::runtime::sink_overlaps::{Overlap, OverlapCheck, REMEDY, SharedGroups};
use crate::service::{HerderError, HerderResult, RequestContext};

/// How long a result is reused while no configuration changes. A pattern may have matched a new topic by then.
const RESULT_LIFETIME: Duration = Duration::from_secs(10);

/// Returns whether [`reject_overlap`] needs to see all connectors for a write of these settings. A write that may be
/// delegated sees only its own connector.
pub(in crate::service) fn needs_all_connectors(
    worker: &WorkerConfig,
    state: &ClusterState,
    settings: &RawConfig,
) -> bool {
    settings.contains_key(GROUP_OVERRIDE) || may_share_groups(worker, state)
}

/// Each sink has its own group by default.
fn may_share_groups(worker: &WorkerConfig, state: &ClusterState) -> bool {
    worker.consumer.contains_key("group.id")
        || state.connectors().any(|(_, entry)| entry.config.get(GROUP_OVERRIDE).is_some())
}

/// Fails if a sink with these settings would get the same records as another.
pub(in crate::service) fn reject_overlap(
    deps: &Deps,
    (state, statuses): (&ClusterState, &StatusState),
    name: &str,
    settings: Props,
) -> HerderResult<()> {
    let shows_names = !deps.access.has_roles();
    let check = OverlapCheck { worker: &deps.config, registry: &deps.registry(), state, shows_names };
    let topics = |sink: &str| statuses.topics(sink).map(|(topic, _)| topic).collect();

    check.for_request(name, settings, topics).map_err(HerderError::BadRequest)
}

impl RequestContext {
    /// Returns a notice, and since when it applies, for each overlapping sink that this worker reports.
    pub(in crate::service) fn overlap_notices(&self) -> Vec<(String, (Condition, Instant))> {
        let mut known = self.deps.health.overlapping_sinks.lock();
        let offset = self.state.next_offset();
        let now = Instant::now();

        if known.checked.is_none_or(|(checked_offset, at)| checked_offset != offset || now - at >= RESULT_LIFETIME) {
            // The viewers of one sink may have no role on the others.
            let shows_names = !self.deps.access.has_roles();
            let mut messages = BTreeMap::new();

            for overlap in self.overlaps() {
                let message = format!("{}; {REMEDY}", overlap.describe(shows_names));

                for sink in overlap.sinks {
                    let since = known.messages.get(&sink).map_or(now, |(_, since)| *since);
                    messages.entry(sink).or_insert_with(|| (message.clone(), since));
                }
            }

            known.checked = Some((offset, now));
            known.messages = messages;
        }

        let reported = known.messages.iter().filter(|(sink, _)| self.is_reporter_of(sink));
        let notices = reported.map(|(sink, (message, since))| {
            (sink.clone(), (Condition::info(message.as_str()).with_setting(GROUP_OVERRIDE), *since))
        });
        notices.collect()
    }

    fn overlaps(&self) -> Vec<Overlap> {
        let config = &self.deps.config;

        if !may_share_groups(config, &self.state) {
            return Vec::new();
        }

        let active = self.state.connectors().filter(|(name, _)| self.state.target_state(name) != TargetState::Stopped);
        let settings = active.map(|(name, entry)| (name, non_null_settings(&entry.config)));
        let groups = SharedGroups::new(config, &self.deps.registry(), settings);

        let mut topics = BTreeSet::new();
        if groups.has_patterns() {
            let used = self.state.connectors().flat_map(|(name, _)| self.statuses.topics(name));
            topics.extend(used.map(|(topic, _)| topic));
        }

        groups.overlaps(&topics)
    }
}
