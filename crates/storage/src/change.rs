//! Defines the `change` header of `connector-NAME` records, which numbers the versions of a connector's configuration
//! and says who wrote each one. Java workers and earlier releases ignore the header, and write records without it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::config_records::ConfigRecord;
use super::delegated_writes::header;
use super::records::FORMAT_VERSION;
use connect_backend::ConsumerRecord;

const HEADER: &str = "change";

/// The change that wrote a connector record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The number of the configuration, starting at 1. A deletion repeats the number of the deleted configuration.
    pub version: u64,
    /// Milliseconds since the Unix epoch.
    pub time: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The set of the last `connect-node apply` that wrote the connector. Later changes repeat it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apply_set: Option<String>,
    /// The version that this `apply` wrote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_version: Option<u64>,
    /// The version that the change restores, if it is a rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_version: Option<u64>,
    /// Whether the record had no readable header. `time` is then the record's timestamp, and `version` follows the last
    /// version that this worker has read, which depends on what compaction had left of the topic.
    #[serde(rename = "outside", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_outside: bool,
}

impl Change {
    /// Reads the header of a connector record, if it has a valid one.
    pub(super) fn from_record(record: &ConsumerRecord) -> Option<Change> {
        serde_json::from_slice(header(record, HEADER)?).ok()
    }

    /// Describes a record without a header that follows version `last_version`.
    pub(super) fn outside(record: &ConsumerRecord, last_version: u64) -> Change {
        let version = last_version.saturating_add(1);
        Change { version, time: record.timestamp.max(0), is_outside: true, ..Change::default() }
    }

    /// Adds this change as a header to the connector record or tombstone among `records`.
    pub fn attach_to(&self, records: Vec<ConfigRecord>) -> Vec<ConfigRecord> {
        let attach = |record: ConfigRecord| match record {
            ConfigRecord::Connector(..) => record.with_header(HEADER, self.encode()),
            other => other,
        };
        records.into_iter().map(attach).collect()
    }

    fn encode(&self) -> Bytes {
        #[derive(Serialize)]
        struct Versioned<'a> {
            v: i64,
            #[serde(flatten)]
            change: &'a Change,
        }
        let versioned = Versioned { v: FORMAT_VERSION, change: self };
        serde_json::to_vec(&versioned).expect("strings and numbers can always be serialized").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fold::fold_pending;
    use crate::records::RawConfig;
    use crate::{ClusterState, config_writes};

    fn change(version: u64) -> Change {
        Change { version, time: 5, user: Some("ops".into()), ..Change::default() }
    }

    fn connector(value: &str) -> ConfigRecord {
        ConfigRecord::Connector("a".into(), Some(RawConfig::from([("x".into(), Some(value.into()))])))
    }

    fn folded(state: ClusterState, records: Vec<ConfigRecord>) -> ClusterState {
        records.iter().fold(state, |state, record| fold_pending(state, &record.encode("configs")))
    }

    fn current(state: &ClusterState) -> &Change {
        &state.connector("a").unwrap().change
    }

    /// Workers of other versions read this format, so it must not change.
    #[test]
    fn header_format_is_stable() {
        let (note, apply_set) = (Some("n".into()), Some("s".into()));
        let change = Change { note, apply_set, applied_version: Some(2), restored_version: Some(1), ..change(3) };
        let expected = concat!(
            r#"{"v":1,"version":3,"time":5,"user":"ops","note":"n","#,
            r#""apply_set":"s","applied_version":2,"restored_version":1}"#
        );
        let record = change.attach_to(vec![connector("1")])[0].encode("configs");
        assert_eq!(record.headers, [("change".into(), Some(Bytes::from(expected)))]);
        assert_eq!(record.value, connector("1").value());
        assert_eq!(current(&fold_pending(ClusterState::default(), &record)), &change);
    }

    #[test]
    fn header_of_a_newer_format_is_read() {
        let header = Bytes::from(r#"{"v":2,"version":3,"time":5,"user":"ops","ticket":7}"#);
        let state = folded(ClusterState::default(), vec![connector("1").with_header(HEADER, header)]);
        assert_eq!(current(&state), &change(3));
    }

    #[test]
    fn record_without_a_valid_header_is_an_outside_change() {
        let state = folded(ClusterState::default(), change(3).attach_to(vec![connector("1")]));
        let state = folded(state, vec![connector("2")]);
        assert_eq!(current(&state), &Change { version: 4, is_outside: true, ..Change::default() });
        let state = folded(state, vec![connector("2")]);
        assert_eq!(current(&state).version, 4, "a repair repeats the record");
        let state = folded(state, vec![connector("3").with_header(HEADER, "{".into())]);
        assert_eq!((current(&state).version, current(&state).is_outside), (5, true));
    }

    #[test]
    fn numbering_survives_a_deletion() {
        let created = folded(ClusterState::default(), change(3).attach_to(vec![connector("1")]));
        let deleted_outside = folded(created, config_writes::delete_connector("a"));
        let compacted = folded(ClusterState::default(), change(3).attach_to(config_writes::delete_connector("a")));
        let repeated = folded(compacted.clone(), config_writes::delete_connector("a"));
        for (state, is_outside) in [(deleted_outside, true), (compacted, false), (repeated, false)] {
            assert_eq!(state.deletion("a").unwrap().value.is_outside, is_outside);
            assert_eq!((state.last_version("a"), state.restricted_to("a").last_version("a")), (3, 3));
            assert_eq!(state.last_version("b"), 0);
        }
    }
}
