//! Numbers the versions of a configuration, and compares them.

use std::collections::BTreeSet;

use connect_rest_model::SettingChange;
use connect_storage::ClusterState;
use connect_storage::change::Change;

use crate::Config;

/// How far the time of the previous change may be ahead of this worker's clock and still count as clock skew.
const CLOCK_SKEW_MAX_MS: i64 = 60_000;

/// Returns the change that wrote a connector's current configuration. `recorded_version` is the last version in the
/// history, or 0. It corrects the number of an outside change whose predecessors have been compacted away.
pub(crate) fn renumbered(current: &Change, recorded_version: u64) -> Change {
    let lowest = if current.is_outside { recorded_version.saturating_add(1) } else { 0 };
    Change { version: current.version.max(lowest), ..current.clone() }
}

/// Returns the change that a write replaces, if the connector exists, and the header for the write.
///
/// `request` holds the time, user, note and apply set of the request. `recorded_version` is the last version in the
/// history, or 0 if that is not known.
pub fn next_change(
    state: &ClusterState,
    connector: &str,
    request: &Change,
    recorded_version: u64,
) -> (Option<Change>, Change) {
    let replaced = state.connector(connector).map(|entry| renumbered(&entry.change, recorded_version));
    let last_version = match &replaced {
        Some(replaced) => replaced.version,
        None => state.last_version(connector).max(recorded_version),
    };
    let mut change = Change { version: last_version.saturating_add(1), ..request.clone() };
    // The history is ordered by time, so a change must be later than its predecessor.
    let previous = replaced.as_ref().or_else(|| state.deletion(connector).map(|deletion| &*deletion.value));
    if let Some(previous) = previous
        && (change.time..change.time.saturating_add(CLOCK_SKEW_MAX_MS)).contains(&previous.time)
    {
        change.time = previous.time + 1;
    }
    if let Some(replaced) = &replaced {
        change.applied_version = replaced.applied_version;
        change.apply_set = change.apply_set.or_else(|| replaced.apply_set.clone());
    }
    if request.apply_set.is_some() {
        change.applied_version = Some(change.version);
    }
    (replaced, change)
}

/// Returns the settings that differ between two configurations, although they do not differ once they are masked.
pub fn changed_secrets([before, after]: [&Config; 2], [masked_before, masked_after]: [&Config; 2]) -> Vec<String> {
    let is_hidden_change =
        |name: &&String| before.get(*name) != after.get(*name) && masked_before.get(*name) == masked_after.get(*name);
    after.keys().filter(is_hidden_change).cloned().collect()
}

/// Returns the differences between two masked configurations, including the settings in `changed_secrets`.
pub fn setting_changes(before: &Config, after: &Config, changed_secrets: &[String]) -> Vec<SettingChange> {
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let secrets: BTreeSet<&String> = changed_secrets.iter().collect();
    let changed = names.into_iter().filter(|name| before.get(*name) != after.get(*name) || secrets.contains(name));
    changed
        .map(|name| SettingChange {
            name: name.clone(),
            before: before.get(name).cloned(),
            after: after.get(name).cloned(),
        })
        .collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use connect_api::TimestampType;
    use connect_backend::{ConsumerRecord, ProducerRecord};
    use connect_storage::config_records::ConfigRecord;
    use connect_storage::fold::fold;

    use super::*;

    pub fn config(settings: &[(&str, &str)]) -> Config {
        settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    /// Returns the state after a connector record with the setting `x`. An outside change gets no header.
    pub fn written(state: ClusterState, connector: &str, x: &str, change: &Change) -> ClusterState {
        folded(state, ConfigRecord::Connector(connector.into(), Some([("x".into(), Some(x.into()))].into())), change)
    }

    pub fn deleted(state: ClusterState, connector: &str, change: &Change) -> ClusterState {
        folded(state, ConfigRecord::Connector(connector.into(), None), change)
    }

    fn folded(state: ClusterState, record: ConfigRecord, change: &Change) -> ClusterState {
        let records = if change.is_outside { vec![record] } else { change.attach_to(vec![record]) };
        let ProducerRecord { key, value, headers, .. } = records[0].encode("configs");
        let (offset, timestamp, timestamp_type) = (state.next_offset(), change.time, TimestampType::CreateTime);
        fold(state, &ConsumerRecord { partition_index: 0, offset, timestamp, timestamp_type, key, value, headers }).0
    }

    fn request(time: i64, apply_set: Option<&str>) -> Change {
        Change { time, apply_set: apply_set.map(str::to_owned), ..Change::default() }
    }

    #[test]
    fn apply_set_survives_other_changes() {
        let mut state = ClusterState::default();
        for (apply_set, expected) in [
            (None, (1, None, None)),
            (Some("s"), (2, Some("s"), Some(2))),
            (None, (3, Some("s"), Some(2))),
            (Some("t"), (4, Some("t"), Some(4))),
        ] {
            let (_, change) = next_change(&state, "a", &request(5, apply_set), 0);
            assert_eq!((change.version, change.apply_set.as_deref(), change.applied_version), expected);
            state = written(state, "a", "1", &change);
        }
    }

    #[test]
    fn numbering_continues_after_the_recorded_history() {
        let versions = |state: &ClusterState| {
            let (replaced, change) = next_change(state, "a", &request(5, None), 7);
            (replaced.map(|replaced| replaced.version), change.version)
        };
        assert_eq!(versions(&ClusterState::default()), (None, 8));
        let outside = Change { is_outside: true, ..Change::default() };
        assert_eq!(versions(&written(ClusterState::default(), "a", "1", &outside)), (Some(8), 9));
        let seventh = Change { version: 7, ..Change::default() };
        assert_eq!(versions(&written(ClusterState::default(), "a", "1", &seventh)), (Some(7), 8));
    }

    #[test]
    fn change_is_later_than_its_predecessor_unless_that_clock_was_wrong() {
        for (previous, expected) in [(999, 1000), (1000, 1001), (5000, 5001), (i64::MAX, 1000)] {
            let state = written(ClusterState::default(), "a", "1", &request(previous, None));
            assert_eq!(next_change(&state, "a", &request(1000, None), 0).1.time, expected);
            let state = deleted(state, "a", &request(previous, None));
            assert_eq!(next_change(&state, "a", &request(1000, None), 0).1.time, expected);
        }
    }

    #[test]
    fn changed_secret_is_listed_without_its_values() {
        let before = config(&[("gone", "1"), ("key", "k"), ("password", "old"), ("x", "1")]);
        let after = config(&[("key", "k"), ("new", "1"), ("password", "new"), ("x", "2")]);
        let masked = [&before, &after].map(|plain| {
            plain.clone().into_iter().chain(config(&[("key", "[hidden]"), ("password", "[hidden]")])).collect()
        });
        let secrets = changed_secrets([&before, &after], masked.each_ref());
        assert_eq!(secrets, ["password"]);
        let changes = setting_changes(&masked[0], &masked[1], &secrets);
        let changes: Vec<_> =
            changes.iter().map(|change| (&*change.name, change.before.as_deref(), change.after.as_deref())).collect();
        let hidden = Some("[hidden]");
        let expected = [
            ("gone", Some("1"), None),
            ("new", None, Some("1")),
            ("password", hidden, hidden),
            ("x", Some("1"), Some("2")),
        ];
        assert_eq!(changes, expected);
    }
}
