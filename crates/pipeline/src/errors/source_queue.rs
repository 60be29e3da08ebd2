//! Implements a source's dead letter queue: a topic that receives a copy (a dead letter) of each record that the source
//! skips.
//!
//! The dead letter takes the record's place in the outbox. The record's source offset therefore becomes committable
//! once the dead letter and all earlier records are stored.
//!
//! If a transformation or converter failed, the dead letter holds the record as the task returned it. That record is
//! not serialized yet, so its key, value and headers are written as JSON with schemas. If the record exists only in a
//! JVM, the JVM sends it back together with the error.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::{Converter, Header, SchemaAndValue, SourceRecord};

use super::ErrorHandling;
use super::dead_letter::finish_source_dead_letter;
use super::failed_step::FailedStep;
use super::oversized::OversizedRecordHandler;
use super::topic::{self, DeadLetterSettings};
use crate::failure::Failure;
use crate::outgoing::OutgoingRecord;
use crate::record_error::RecordError;
use connect_backend::{BackendError, ProducerRecord, TopicAdmin};

/// The dead letter queue of one source task.
pub struct SourceDeadLetterQueue {
    settings: DeadLetterSettings,
    admin: Arc<dyn TopicAdmin>,
    converter: Box<dyn Converter>,
}

impl SourceDeadLetterQueue {
    /// Creates the queue. `converter` must write JSON with schemas.
    pub fn new(settings: DeadLetterSettings, admin: Arc<dyn TopicAdmin>, converter: Box<dyn Converter>) -> Self {
        SourceDeadLetterQueue { settings, admin, converter }
    }

    pub(crate) fn topic(&self) -> &ByteString {
        &self.settings.topic
    }

    /// Creates the topic if it does not exist.
    pub(crate) fn ensure_topic(&self) -> impl Future<Output = Result<(), BackendError>> + Send + use<> {
        let (settings, admin) = (self.settings.clone(), self.admin.clone());
        async move { topic::create_if_missing(&settings, &*admin).await }
    }

    /// Returns the task failure for a topic that cannot be created, including the remedy.
    pub(crate) fn creation_failure(&self, error: &BackendError) -> Failure {
        topic::creation_failure(&self.settings, error)
    }

    pub(super) fn dead_letter_for(&mut self, failed: &FailedStep<'_>, polled: &SourceRecord) -> OutgoingRecord {
        let SourceRecord { source_partition, source_offset, record } = polled;
        let headers =
            record.headers.iter().map(|Header { key, value }| (key.clone(), self.encode_json(value))).collect();
        let copy = ProducerRecord {
            topic: self.settings.topic.clone(),
            partition: None,
            key: self.encode_json(&record.key),
            value: self.encode_json(&record.value),
            headers,
            timestamp: record.timestamp.filter(|timestamp| *timestamp >= 0),
        };
        let record =
            finish_source_dead_letter(copy, &self.settings, failed, &record.topic, (source_partition, source_offset));
        let (source_partition, source_offset) = (source_partition.clone(), source_offset.clone());
        OutgoingRecord { record, source_partition, source_offset, is_dead_letter: true }
    }

    /// Serializes data as JSON. Data that does not match its schema, which may be why it failed, is written without the
    /// schema. Data with no JSON representation is written in its debug format.
    fn encode_json(&mut self, SchemaAndValue { schema, value }: &SchemaAndValue) -> Option<Bytes> {
        let SourceDeadLetterQueue { settings, converter, .. } = self;
        let mut write = |schema| converter.from_connect_data(&settings.topic, &[], schema, value);
        let written = write(schema.as_deref()).or_else(|_| write(None));
        written.unwrap_or_else(|_| Some(format!("{value:?}").into()))
    }
}

impl ErrorHandling {
    /// Builds and counts the dead letter for a skipped source record.
    pub(crate) fn source_dead_letter(
        &self,
        record_error: &RecordError,
        record: &SourceRecord,
        queue: &mut SourceDeadLetterQueue,
    ) -> OutgoingRecord {
        self.metrics.count_dead_letter();
        queue.dead_letter_for(&self.failed_step(record_error), record)
    }

    /// Returns the handler for oversized records, or `None` if such a record fails the task.
    pub(crate) fn oversized_record_handler(
        &self,
        queue: Option<&SourceDeadLetterQueue>,
    ) -> Option<OversizedRecordHandler> {
        let queue = queue.map(|queue| queue.settings.clone());
        let (should_log, metrics, skipped) = (self.settings.log, self.metrics.clone(), self.skipped.clone());
        self.settings.tolerates.then_some(OversizedRecordHandler { should_log, metrics, skipped, queue })
    }
}

#[cfg(test)]
mod tests {
    use connect_api::converter::RawHeader;
    use connect_api::{ConfigDef, ConnectError, FieldMap, Props, Record, Schema, Value};
    use connect_backend::memory;

    use super::*;

    /// A converter that accepts only schemaless strings and nulls.
    struct StringOnlyConverter;

    impl Converter for StringOnlyConverter {
        fn config(&self) -> ConfigDef {
            ConfigDef::new()
        }
        fn configure(&mut self, _: &Props, _: bool) -> connect_api::Result<()> {
            Ok(())
        }
        fn from_connect_data(
            &mut self,
            _: &str,
            _: &[Header],
            schema: Option<&Schema>,
            value: &Value,
        ) -> connect_api::Result<Option<Bytes>> {
            match (schema, value) {
                (None, Value::Null) => Ok(None),
                (None, Value::String(text)) => Ok(Some(text.to_string().into())),
                _ => Err(ConnectError::data("not a string")),
            }
        }
        fn to_connect_data(
            &mut self,
            _: &str,
            _: &[RawHeader],
            _: Option<&Bytes>,
        ) -> connect_api::Result<SchemaAndValue> {
            Ok(SchemaAndValue::NULL)
        }
    }

    fn dead_letter_for(value: Value) -> ProducerRecord {
        let settings = DeadLetterSettings {
            topic: "letters".into(),
            replication_factor: 1,
            context_headers_enabled: true,
            connector: "files".into(),
            task: 3,
            redact: |_, text| text.to_owned(),
        };
        let mut queue =
            SourceDeadLetterQueue::new(settings, memory::open("source-queue").admin(), Box::new(StringOnlyConverter));
        let polled = SourceRecord {
            source_partition: Arc::new(FieldMap::new().with("file", "f")),
            source_offset: Arc::new(FieldMap::new().with("position", 7_i64)),
            record: Record::new("t", SchemaAndValue::new(None, value)),
        };
        let error = ConnectError::data("it is bad");
        let failed = FailedStep { stage: "VALUE_CONVERTER", class: "a.Converter", error: &error };
        let outgoing = queue.dead_letter_for(&failed, &polled);
        assert!(
            Arc::ptr_eq(&outgoing.source_offset, &polled.source_offset),
            "the dead letter carries the offset of the original record"
        );
        outgoing.record
    }

    #[test]
    fn dead_letter_has_source_position_and_target_topic() {
        let copy = dead_letter_for(Value::text("a line"));
        assert_eq!((&*copy.topic, copy.key, copy.value.as_deref()), ("letters", None, Some(&b"a line"[..])));
        let headers: Vec<_> = copy
            .headers
            .iter()
            .map(|(name, value)| (&**name, std::str::from_utf8(value.as_ref().unwrap()).unwrap()))
            .collect();
        let expected = [
            ("__connect.errors.topic", "t"),
            ("__connect.errors.source.partition", r#"{"file":"f"}"#),
            ("__connect.errors.source.offset", r#"{"position":7}"#),
            ("__connect.errors.connector.name", "files"),
            ("__connect.errors.task.id", "3"),
            ("__connect.errors.stage", "VALUE_CONVERTER"),
        ];
        assert_eq!(headers[..6], expected);
    }

    #[test]
    fn unserializable_or_oversized_record_still_gets_a_dead_letter() {
        assert!(
            dead_letter_for(Value::Int32(41)).value.is_some_and(|value| value.windows(2).any(|digits| digits == b"41"))
        );
        let large = dead_letter_for(Value::text("x".repeat(2_000_000)));
        assert!(large.value.is_none() && large.headers.len() > 6);
    }
}
