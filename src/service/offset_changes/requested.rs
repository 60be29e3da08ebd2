//! Parses the offsets in a client's request. This module does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use connect_api::{FieldMap, TopicPartition, Value};
use serde_json::value::RawValue;

use crate::service::{HerderError, HerderResult};
use connect_rest_model::OffsetChange;
use connect_storage::offset_records::{canonical_bytes, in_java_order, read_fields};
use connect_storage::offset_store::OffsetEntry;
use connect_storage::sink_positions::NewOffsets;

/// Source offsets, keyed by the canonical encoding of the partition, because the same partition can appear with its
/// fields in different orders.
pub(super) type SourceOffsetChanges = BTreeMap<Bytes, OffsetEntry>;

/// The requested offset changes for a source or a sink.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum RequestedOffsets {
    Source(SourceOffsetChanges),
    Sink(NewOffsets),
}

/// Parses source offsets. As in Java, the last entry for a repeated partition wins. The fields of each partition are
/// put in Java's order, so that a Java worker finds the same key in the offset topic.
pub(super) fn parse_source_offsets(requested: &[OffsetChange]) -> HerderResult<SourceOffsetChanges> {
    parse_entries(requested, |requested| {
        let partition = fields("partition", requested.partition.as_deref())?.ok_or("the partition is missing")?;
        let offset = fields("offset", requested.offset.as_deref())?;
        Ok((canonical_bytes(&partition)?, (Arc::new(in_java_order(&partition)), offset.map(Arc::new))))
    })
}

/// Parses sink offsets. Numbers may be given as strings, and a topic name as a number (Java:
/// `SinkUtils.parseSinkConnectorOffsets`).
pub(super) fn parse_sink_offsets(requested: &[OffsetChange]) -> HerderResult<NewOffsets> {
    parse_entries(requested, |requested| {
        let partition = fields("partition", requested.partition.as_deref())?.ok_or("the partition is missing")?;
        let topic = partition.get("kafka_topic").filter(|topic| !matches!(topic, Value::Null));
        let topic = topic.ok_or("kafka_topic is missing")?.to_string();
        let index = integer_field(&partition, "kafka_partition")?;
        let index = i32::try_from(index).map_err(|_| format!("kafka_partition is {index}, which is out of range"))?;
        let offset = fields("offset", requested.offset.as_deref())?;
        let offset = offset.map(|offset| integer_field(&offset, "kafka_offset")).transpose()?;
        Ok((TopicPartition::new(topic, index), offset))
    })
}

/// Parses every entry. An error identifies the first invalid entry by its 1-based position.
fn parse_entries<K: Ord, V>(
    requested: &[OffsetChange],
    read: impl Fn(&OffsetChange) -> Result<(K, V), String>,
) -> HerderResult<BTreeMap<K, V>> {
    let numbered = (1_usize..).zip(requested);
    let read = |(number, requested): (usize, &OffsetChange)| {
        read(requested).map_err(|reason| HerderError::BadRequest(format!("entry {number} of the offsets: {reason}")))
    };
    numbered.map(read).collect()
}

fn fields(field_name: &str, json: Option<&RawValue>) -> Result<Option<FieldMap>, String> {
    let fields = json.map(|json| read_fields(json.get())).transpose();
    fields.map_err(|reason| format!("the {field_name} is invalid: {reason}"))
}

fn integer_field(fields: &FieldMap, name: &str) -> Result<i64, String> {
    let value = fields.get(name).ok_or_else(|| format!("{name} is missing"))?;
    let number = value.to_string().parse::<i64>().ok().filter(|number| *number >= 0);
    number.ok_or_else(|| format!("{name} is {value}, but must be a non-negative integer"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requested(json: &str) -> Vec<OffsetChange> {
        serde_json::from_str(json).unwrap()
    }

    #[track_caller]
    fn assert_rejected<T: std::fmt::Debug>(result: HerderResult<T>, expected_message: &str) {
        match result {
            Err(HerderError::BadRequest(reason)) => assert!(reason.contains(expected_message), "{reason}"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn last_entry_for_source_partition_wins_regardless_of_field_order() {
        let read = parse_source_offsets(&requested(
            r#"[{"partition": {"a": 1, "b": "x"}, "offset": {"n": 1}}, {"partition": {"c": 1}},
                {"partition": {"b": "x", "a": 1}, "offset": {"n": 2, "snapshot": true}}]"#,
        ));
        let offsets: Vec<OffsetEntry> = read.unwrap().into_values().collect();
        let both = Arc::new(FieldMap::new().with("a", 1_i64).with("b", "x"));
        let last = Arc::new(FieldMap::new().with("n", 2_i64).with("snapshot", true));
        let other = Arc::new(FieldMap::new().with("c", 1_i64));
        assert_eq!(offsets, [(both, Some(last)), (other, None)]);
    }

    /// Java looks up offsets by the exact key bytes. The examples are keys from MirrorMaker and the JDBC source.
    #[test]
    fn partition_fields_use_java_order() {
        for (written, expected) in [
            (r#"{"topic": "t", "partition": 0, "cluster": "a"}"#, "cluster partition topic"),
            (r#"{"table": "public.orders", "protocol": "1"}"#, "protocol table"),
        ] {
            let read =
                parse_source_offsets(&requested(&format!(r#"[{{"partition": {written}, "offset": {{"n": 1}}}}]"#)))
                    .unwrap();
            let (partition, _) = read.into_values().next().unwrap();
            assert_eq!(partition.iter().map(|(name, _)| name).collect::<Vec<_>>().join(" "), expected);
        }
    }

    #[test]
    fn sink_offsets_accept_numeric_strings_and_numeric_topic() {
        let read = parse_sink_offsets(&requested(
            r#"[{"partition": {"kafka_topic": "t", "kafka_partition": "1", "more": 0}, "offset": {"kafka_offset": "7"}},
                {"partition": {"kafka_topic": 2026, "kafka_partition": 0}, "offset": null}]"#,
        ));
        let expected = [(TopicPartition::new("2026", 0), None), (TopicPartition::new("t", 1), Some(7))];
        assert_eq!(read, Ok(NewOffsets::from(expected)));
    }

    #[test]
    fn error_identifies_invalid_entry() {
        assert_rejected(
            parse_source_offsets(&requested(r#"[{"partition": {}}, {"partition": null}]"#)),
            "entry 2 of the offsets: the part",
        );
        assert_rejected(
            parse_source_offsets(&requested(r#"[{"partition": {}, "offset": 1}]"#)),
            "the offset is invalid",
        );
        let too_large = r#"[{"partition": {}, "offset": {"n": 9223372036854775808}}]"#;
        assert_rejected(parse_source_offsets(&requested(too_large)), "the number in n does not fit");
        for (entry, expected_message) in [
            (r#"{"offset": {"kafka_offset": 1}}"#, "the partition is missing"),
            (r#"{"partition": {"kafka_partition": 0}}"#, "kafka_topic"),
            (r#"{"partition": {"kafka_topic": "t"}}"#, "kafka_partition is missing"),
            (r#"{"partition": {"kafka_topic": "t", "kafka_partition": 4294967296}}"#, "which is out of range"),
            (r#"{"partition": {"kafka_topic": "t", "kafka_partition": 0}, "offset": {}}"#, "kafka_offset is missing"),
        ] {
            assert_rejected(parse_sink_offsets(&requested(&format!("[{entry}]"))), expected_message);
        }
        for offset in ["-1", "1.5", "1.0", "\"x\"", "null", "true"] {
            let partition = r#"{"kafka_topic": "t", "kafka_partition": 0}"#;
            let entry = format!(r#"[{{"partition": {partition}, "offset": {{"kafka_offset": {offset}}}}}]"#);
            assert_rejected(parse_sink_offsets(&requested(&entry)), "must be a non-negative integer");
        }
    }
}
