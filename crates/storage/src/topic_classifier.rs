//! Infers the purpose of an internal topic, and the connectors in it, from its records. This is needed when the worker
//! settings are not available. This module does no I/O.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;

use super::config_records::{ConfigRecord, is_write_lock_key};
use super::offset_records::{OffsetKey, decode_offset};
use super::records::NO_RECORD_OFFSET;
use super::status_records::{StatusTopicRecord, UnitId};
use super::topics::TopicPurpose;

/// The number of non-tombstone records that is enough to classify a topic.
const SAMPLE_SIZE: usize = 100;

/// Classifies a topic from the records read so far.
#[derive(Debug, Default)]
pub struct TopicClassifier {
    /// The purpose of each sampled record, or `None` for a record that does not belong in an internal topic.
    purposes: Vec<Option<TopicPurpose>>,
    /// The existing connectors, by the key of the record that refers to them.
    connectors: HashMap<Bytes, String>,
}

impl TopicClassifier {
    /// Processes the next keyed record.
    pub fn add(&mut self, key: &Bytes, value: Option<&Bytes>) {
        // Skip the records of the write lock queue, because they do not identify a config topic. Unrelated topics may
        // have similar keys, and any JSON object is a valid value.
        if is_write_lock_key(key) {
            return;
        }
        let Some(value) = value else {
            self.connectors.remove(key);
            return;
        };
        let (purpose, connector) = classify_record(key, value).unzip();
        if self.purposes.len() < SAMPLE_SIZE {
            self.purposes.push(purpose);
        }
        if let Some(connector) = connector.flatten() {
            // Copy the key, because a slice would keep the batch's whole buffer alive.
            self.connectors.insert(Bytes::copy_from_slice(key), connector);
        }
    }

    /// Returns the purpose that more than half of the sampled records indicate. A connector's dedicated offset topic is
    /// indistinguishable from the worker's offset topic.
    pub fn purpose(&self) -> Option<TopicPurpose> {
        let is_majority = |purpose: &TopicPurpose| {
            let matching = self.purposes.iter().filter(|sampled| **sampled == Some(*purpose));
            matching.count() * 2 > self.purposes.len()
        };
        [TopicPurpose::Config, TopicPurpose::Offset, TopicPurpose::Status].into_iter().find(is_majority)
    }

    /// Returns whether enough records have been read to conclude that this is not an internal topic.
    pub fn is_foreign(&self) -> bool {
        self.purposes.len() == SAMPLE_SIZE && self.purpose().is_none()
    }

    /// Returns the names of the existing connectors.
    pub fn connectors(&self) -> BTreeSet<&str> {
        self.connectors.values().map(String::as_str).collect()
    }
}

/// Returns the purpose of the topic that this record belongs in, and the connector whose existence it implies, if any.
fn classify_record(key: &Bytes, value: &Bytes) -> Option<(TopicPurpose, Option<String>)> {
    if let Ok(record) = ConfigRecord::decode(NO_RECORD_OFFSET, Some(key), Some(value)) {
        let connector = if let ConfigRecord::Connector(name, Some(_)) = record { Some(name) } else { None };
        return Some((TopicPurpose::Config, connector));
    }
    if let Ok(record) = StatusTopicRecord::decode(NO_RECORD_OFFSET, Some(key), Some(value)) {
        let unit = if let StatusTopicRecord::Status(unit, Some(_)) = record { Some(unit) } else { None };
        let connector = unit.and_then(|unit| if let UnitId::Connector(name) = unit { Some(name) } else { None });
        return Some((TopicPurpose::Status, connector));
    }
    let OffsetKey { connector, .. } = OffsetKey::decode(NO_RECORD_OFFSET, key).ok()?;
    let _valid_offset = decode_offset(NO_RECORD_OFFSET, key, Some(value)).ok()??;
    // Strip any internal suffix after a newline, such as the one for savepoints.
    Some((TopicPurpose::Offset, connector.lines().next().map(str::to_owned)))
}

#[cfg(test)]
mod tests {
    use connect_api::FieldMap;

    use super::*;
    use crate::config_records::TargetState;
    use crate::offset_records::encode_offset;
    use crate::records::RawConfig;

    fn classify(records: &[(Bytes, Option<Bytes>)]) -> TopicClassifier {
        let mut classifier = TopicClassifier::default();
        records.iter().for_each(|(key, value)| classifier.add(key, value.as_ref()));
        classifier
    }

    fn written(record: &ConfigRecord) -> (Bytes, Option<Bytes>) {
        (record.key(), record.value())
    }

    fn connector(name: &str, config: Option<RawConfig>) -> (Bytes, Option<Bytes>) {
        written(&ConfigRecord::Connector(name.into(), config))
    }

    #[test]
    fn config_topic_lists_existing_connectors() {
        let unknown_record_type = (Bytes::from("a later kind"), Some(Bytes::from("{}")));
        let classifier = classify(&[
            connector("orders", Some(RawConfig::new())),
            connector("gone", Some(RawConfig::new())),
            written(&ConfigRecord::TargetState("orders".into(), Some(TargetState::Paused))),
            written(&ConfigRecord::WriteLock("a:8083".into(), true)),
            unknown_record_type,
            connector("gone", None),
        ]);
        assert_eq!(classifier.purpose(), Some(TopicPurpose::Config));
        assert_eq!(classifier.connectors(), BTreeSet::from(["orders"]));
    }

    #[test]
    fn offset_and_status_topics_are_recognized() {
        let offset = |connector: &str, partition: &str| {
            let key = OffsetKey::encode(connector, Some(&FieldMap::new().with("file", partition))).unwrap();
            (key, Some(encode_offset(&FieldMap::new().with("position", 7_i64)).unwrap()))
        };
        let offsets = classify(&[offset("lines", "a"), offset("lines", "b"), offset("copy\nsavepoints", "c")]);
        assert_eq!((offsets.purpose(), offsets.connectors().len()), (Some(TopicPurpose::Offset), 2));
        let state = r#"{"state":"RUNNING","trace":null,"worker_id":"a:8083","generation":3}"#;
        let status = |key: &'static str| (Bytes::from(key), Some(Bytes::from(state)));
        let statuses = classify(&[status("status-connector-lines"), status("status-task-lines-0")]);
        assert_eq!(statuses.purpose(), Some(TopicPurpose::Status));
        assert_eq!(statuses.connectors(), BTreeSet::from(["lines"]));
    }

    #[test]
    fn unrelated_topics_with_similar_keys_are_foreign() {
        let unrelated = |number: usize| {
            let key = ["connector-1", "task-1", r#"["a",7]"#, "17", "status-task-x"][number % 5];
            (Bytes::from(key), Some(Bytes::from(r#"{"id":1,"name":"x"}"#)))
        };
        let few = classify(&(0..5).map(unrelated).collect::<Vec<_>>());
        assert_eq!((few.purpose(), few.is_foreign()), (None, false));
        assert!(classify(&(0..SAMPLE_SIZE).map(unrelated).collect::<Vec<_>>()).is_foreign());
        let write_lock_record = (Bytes::from("turn-1"), Some(Bytes::from("{}")));
        assert_eq!(
            classify(&[(Bytes::from("connector-gone"), None), write_lock_record]).purpose(),
            None,
            "tombstones and write lock records are not sampled"
        );
    }
}
