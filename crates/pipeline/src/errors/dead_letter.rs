//! Builds dead letters, the copies of failed records that go to a dead letter queue. They always get the error
//! context headers of the Java worker (KIP-298), because a replay needs them. This module also parses those headers.

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::{ErrorKind, FieldMap, JavaException, TopicPartition};

use super::failed_step::{FailedStep, KAFKA_PRODUCE};
use super::topic::{DEAD_LETTER_MAX_BYTES, DeadLetterSettings, headers_size};
use crate::failure::join_causes;
use connect_backend::{ConsumerRecord, Header, ProducerRecord};
use connect_storage::offset_records::encode_offset;

/// The prefix of the context header names.
const PREFIX: &str = "__connect.errors.";
/// Their prefix if the user has disabled Kafka's headers.
const OWN_PREFIX: &str = "__connect_node.errors.";

/// The maximum number of trailing headers that are parsed as error context. Both the Java worker and connect-node write
/// ten such headers.
const CONTEXT_HEADERS_MAX: usize = 32;

/// The maximum size of an error message or trace in a header, in bytes.
const TRACE_MAX_BYTES: usize = 16 << 10;
/// The same for a record that leaves little space for headers.
const BRIEF_TRACE_MAX_BYTES: usize = 200;

/// The size up to which a producer with default settings accepts a record, and the allowance for its framing.
const REQUEST_MAX_BYTES: usize = 1 << 20;
const FRAMING_BYTES: usize = 200;

/// Where a sink's record came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    pub partition: TopicPartition,
    pub offset: i64,
    /// Whether only the topic is known. The partition and the offset are then those of the first copy in the queue.
    pub is_queue_position: bool,
}

/// Copies a consumed record for the queue, with the same key, value, headers and timestamp.
pub(super) fn to_dead_letter(record: &ConsumerRecord, queue_topic: &ByteString) -> ProducerRecord {
    ProducerRecord {
        topic: queue_topic.clone(),
        partition: None,
        key: record.key.clone(),
        value: record.value.clone(),
        headers: record.headers.clone(),
        timestamp: (record.timestamp >= 0).then_some(record.timestamp),
    }
}

/// Adds the context headers to a sink's dead letter, and shortens the error if the result is too large. Omits them only
/// if even that would make the producer reject the record.
pub(super) fn add_sink_context(dead_letter: &mut ProducerRecord, mut context: Vec<Header>) {
    let size = dead_letter.size();

    if size + headers_size(&context) > DEAD_LETTER_MAX_BYTES {
        let is_long = |name: &str| name.ends_with(".exception.message") || name.ends_with(".exception.stacktrace");
        for value in context.iter_mut().filter(|(name, _)| is_long(name)).filter_map(|(_, value)| value.as_mut()) {
            let length = str::from_utf8(value).map_or(0, |text| text.floor_char_boundary(BRIEF_TRACE_MAX_BYTES));
            value.truncate(length);
        }
    }

    if size <= REQUEST_MAX_BYTES && size + headers_size(&context) + FRAMING_BYTES > REQUEST_MAX_BYTES {
        return tracing::warn!(bytes = size, "dead letter is too large; sending it without error context headers");
    }
    dead_letter.headers.extend(context);
}

/// Adds the context headers to a source's dead letter. If the result is too large, drops the value. If that is not
/// enough, also drops the key and the record's own headers.
pub(super) fn finish_source_dead_letter(
    mut dead_letter: ProducerRecord,
    settings: &DeadLetterSettings,
    failed_step: &FailedStep<'_>,
    target_topic: &str,
    source_position: (&FieldMap, &FieldMap),
) -> ProducerRecord {
    let context = source_context_headers(settings, failed_step, target_topic, source_position);
    let max_bytes = DEAD_LETTER_MAX_BYTES.saturating_sub(headers_size(&context));
    if dead_letter.size() > max_bytes {
        tracing::warn!(
            bytes = dead_letter.size(),
            topic = target_topic,
            "dead letter is too large; sending it without its value"
        );
        dead_letter.value = None;
    }
    if dead_letter.size() > max_bytes {
        (dead_letter.key, dead_letter.headers) = (None, Vec::new());
    }
    dead_letter.headers.extend(context);
    dead_letter
}

/// Returns the context headers that describe a sink record's origin and error, in the same order as the Java worker.
/// The caller appends them to the record's own headers.
pub(super) fn sink_context_headers(
    settings: &DeadLetterSettings,
    failed_step: &FailedStep<'_>,
    Origin { partition, offset, is_queue_position }: &Origin,
) -> Vec<Header> {
    let [partition_name, offset_name] = position_names(*is_queue_position);
    let origin_fields = [
        ("topic", partition.topic.to_string()),
        (partition_name, partition.partition.to_string()),
        (offset_name, offset.to_string()),
    ];
    build_context_headers(settings, failed_step, origin_fields)
}

fn position_names(is_queue_position: bool) -> [&'static str; 2] {
    if is_queue_position { ["queue.partition", "queue.offset"] } else { ["partition", "offset"] }
}

/// Returns the context headers for a source record, with its source partition, source offset and target topic.
fn source_context_headers(
    settings: &DeadLetterSettings,
    failed_step: &FailedStep<'_>,
    target_topic: &str,
    (partition, offset): (&FieldMap, &FieldMap),
) -> Vec<Header> {
    // Use the same encoding as the offsets topic.
    let to_json = |fields: &FieldMap| match encode_offset(fields) {
        Ok(json) => String::from_utf8_lossy(&json).into_owned(),
        Err(_) => format!("{fields:?}"),
    };
    let origin_fields = [
        ("topic", target_topic.to_owned()),
        ("source.partition", to_json(partition)),
        ("source.offset", to_json(offset)),
    ];
    build_context_headers(settings, failed_step, origin_fields)
}

fn build_context_headers(
    DeadLetterSettings { connector, task, redact, context_headers_enabled, .. }: &DeadLetterSettings,
    FailedStep { stage, class, error }: &FailedStep<'_>,
    origin_fields: [(&str, String); 3],
) -> Vec<Header> {
    let java_exception = std::error::Error::source(*error).and_then(|cause| cause.downcast_ref::<JavaException>());
    let (exception, message, trace) = match java_exception {
        Some(JavaException { class, message, trace, .. }) => (class.as_str(), message.as_str(), trace.clone()),
        None => {
            let exception =
                if *stage == KAFKA_PRODUCE { RECORD_TOO_LARGE_CLASS } else { java_exception_class(error.kind()) };
            (exception, error.message(), format!("{exception}: {}", join_causes(*error, "\nCaused by: ")))
        }
    };
    // Redact before truncating, because a truncated secret would not be recognized.
    let [message, trace] = [message, &trace].map(|text| {
        let mut text = redact(connector, text);
        text.truncate(text.floor_char_boundary(TRACE_MAX_BYTES));
        text
    });
    let prefix = if *context_headers_enabled { PREFIX } else { OWN_PREFIX };
    let to_header =
        |(name, value): (&str, String)| (ByteString::from(format!("{prefix}{name}")), Some(Bytes::from(value)));
    let error_fields = [
        ("connector.name", connector.clone()),
        ("task.id", task.to_string()),
        ("stage", (*stage).to_owned()),
        ("class.name", (*class).to_owned()),
        ("exception.class.name", exception.to_owned()),
        ("exception.message", message),
        ("exception.stacktrace", trace),
    ];
    origin_fields.into_iter().chain(error_fields).map(to_header).collect()
}

/// The exception that the Java producer throws for an oversized record.
const RECORD_TOO_LARGE_CLASS: &str = "org.apache.kafka.common.errors.RecordTooLargeException";

/// Returns the exception that a Java plugin would throw for this kind of error. Tools that read the queue match on
/// these names.
fn java_exception_class(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::Retriable => "org.apache.kafka.connect.errors.RetriableException",
        ErrorKind::Config => "org.apache.kafka.common.config.ConfigException",
        ErrorKind::Data => "org.apache.kafka.connect.errors.DataException",
        ErrorKind::Fatal => "org.apache.kafka.connect.errors.ConnectException",
    }
}

/// The headers of a dead letter, split into the record's original headers and the error context.
#[derive(Debug, Clone, Copy)]
pub struct DeadLetterHeaders<'a> {
    original_headers: &'a [Header],
    context: &'a [Header],
    prefix: &'static str,
}

impl<'a> DeadLetterHeaders<'a> {
    /// Splits off the trailing context headers. A record that was consumed from another dead letter queue has two sets
    /// of them. Only the last set is split off, and the earlier one counts as original headers.
    pub fn parse(headers: &'a [Header]) -> Self {
        let has_own_prefix = headers.last().is_some_and(|(name, _)| name.starts_with(OWN_PREFIX));
        let prefix = if has_own_prefix { OWN_PREFIX } else { PREFIX };
        let is_context = |index: usize| {
            let (name, _) = &headers[index];
            name.starts_with(prefix) && !headers[index + 1..].iter().any(|(later, _)| later == name)
        };
        let search_start = headers.len().saturating_sub(CONTEXT_HEADERS_MAX);
        let last_original = (search_start..headers.len()).rev().find(|index| !is_context(*index));
        let context_start = last_original.map_or(search_start, |last| last + 1);
        let (original_headers, context) = headers.split_at(context_start);
        DeadLetterHeaders { original_headers, context, prefix }
    }

    /// Returns the headers that the record had in its original topic.
    pub fn original_headers(&self) -> &'a [Header] {
        self.original_headers
    }

    /// Returns the context header with this name, such as `stage` or `exception.message`.
    pub fn context_value(&self, name: &str) -> Option<String> {
        let (_, value) =
            self.context.iter().find(|(header_name, _)| header_name.strip_prefix(self.prefix) == Some(name))?;
        Some(String::from_utf8_lossy(value.as_ref()?).into_owned())
    }

    /// Returns the record's original partition and offset.
    pub fn origin(&self) -> Option<(TopicPartition, i64)> {
        let origin = self.replay_origin().filter(|origin| !origin.is_queue_position)?;

        Some((origin.partition, origin.offset))
    }

    /// Returns the position with which a replay passes the record to its sink, if the headers have one.
    pub fn replay_origin(&self) -> Option<Origin> {
        [false, true].into_iter().find_map(|is_queue_position| {
            let [partition, offset] = position_names(is_queue_position).map(|name| self.context_value(name));
            let partition = TopicPartition::new(self.context_value("topic")?, partition?.parse().ok()?);

            Some(Origin { partition, offset: offset?.parse().ok()?, is_queue_position })
        })
    }

    /// Returns whether this connector may have written the record. Several connectors can share a queue, and a record
    /// without a connector name header could belong to any of them.
    pub fn may_belong_to(&self, connector: &str) -> bool {
        self.context_value("connector.name").is_none_or(|name| name == connector)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{ConnectError, TimestampType};

    use super::*;

    fn origin_in(topic: &str) -> Origin {
        Origin { partition: TopicPartition::new(topic, 0), offset: 1, is_queue_position: false }
    }

    fn context(context_headers_enabled: bool, origin: &Origin, message: &str) -> Vec<Header> {
        let settings = DeadLetterSettings {
            topic: "queue".into(),
            replication_factor: 1,
            context_headers_enabled,
            connector: "c".into(),
            task: 0,
            redact: |_, text| text.to_owned(),
        };
        let failed_step = FailedStep { stage: "TASK_PUT", class: "a.Task", error: &ConnectError::data(message) };

        sink_context_headers(&settings, &failed_step, origin)
    }

    #[test]
    fn context_has_other_names_if_kafkas_headers_are_disabled() {
        let earlier = context(true, &origin_in("orders"), "old");
        let own = context(false, &origin_in("other-queue"), "new");
        assert!(own.iter().all(|(name, _)| !name.starts_with(PREFIX)));

        let headers = [&earlier[..], &own].concat();
        let parsed = DeadLetterHeaders::parse(&headers);
        assert_eq!((parsed.original_headers(), parsed.replay_origin()), (&earlier[..], Some(origin_in("other-queue"))));
        assert_eq!(parsed.context_value("exception.message").unwrap(), "new");
    }

    #[test]
    fn position_in_the_queue_is_not_taken_for_the_origin() {
        let origin = Origin { is_queue_position: true, ..origin_in("orders") };
        let headers = context(true, &origin, "bad");
        let parsed = DeadLetterHeaders::parse(&headers);

        assert_eq!((parsed.origin(), parsed.replay_origin()), (None, Some(origin)));
    }

    #[test]
    fn large_record_keeps_its_origin_with_a_shorter_error() {
        for (bytes, expected) in [(1000, Some(9000)), (1_040_000, Some(200)), (1_048_400, None), (3 << 20, Some(200))] {
            let mut dead_letter = ProducerRecord::keyed("queue", "", Some(vec![0; bytes].into()));
            add_sink_context(&mut dead_letter, context(true, &origin_in("orders"), &"é".repeat(4500)));

            let parsed = DeadLetterHeaders::parse(&dead_letter.headers);
            assert_eq!(parsed.context_value("exception.message").map(|text| text.len()), expected, "{bytes}");
            assert_eq!(parsed.origin().is_some(), expected.is_some());
        }
    }

    /// The names and their order were recorded from a Java worker: tests/golden/errors.jsonl, topic `dlq`.
    #[test]
    fn context_headers_match_java() {
        let error = ConnectError::data("invalid JSON").caused_by(std::io::Error::other("a brace is missing"));
        let settings = DeadLetterSettings {
            topic: "recq-dlq".into(),
            replication_factor: 1,
            context_headers_enabled: true,
            connector: "tol".into(),
            task: 0,
            redact: |_, text| text.replace("4711", "${pin}"),
        };
        let class = "org.apache.kafka.connect.json.JsonConverter";
        let failed_step = FailedStep { stage: "VALUE_CONVERTER", class, error: &error };
        let headers = sink_context_headers(&settings, &failed_step, &origin_in("recq-bad"));
        let parsed = DeadLetterHeaders::parse(&headers);
        assert_eq!(
            (parsed.original_headers().len(), parsed.origin()),
            (0, Some((TopicPartition::new("recq-bad", 0), 1)))
        );
        let text = |value: Option<Bytes>| String::from_utf8(value.unwrap().to_vec()).unwrap();
        let headers: Vec<(String, String)> =
            headers.into_iter().map(|(name, value)| (name.to_string(), text(value))).collect();
        let exception = "org.apache.kafka.connect.errors.DataException";
        let trace = format!("{exception}: invalid JSON\nCaused by: a brace is missing");
        let expected = [
            ("topic", "recq-bad"),
            ("partition", "0"),
            ("offset", "1"),
            ("connector.name", "tol"),
            ("task.id", "0"),
            ("stage", "VALUE_CONVERTER"),
            ("class.name", class),
            ("exception.class.name", exception),
            ("exception.message", "invalid JSON"),
            ("exception.stacktrace", &trace),
        ];
        let expected = expected.map(|(name, value)| (format!("__connect.errors.{name}"), value.to_owned()));
        assert_eq!(headers, expected);
    }

    #[test]
    fn java_exception_is_preserved_with_secrets_redacted() {
        let java_exception = JavaException::new("a.Oops", "no 4711", "a.Oops: no 4711\n\tat a.B.c(B.java:7)");
        let error = ConnectError::data("a.Oops: no 4711").caused_by(java_exception);
        let settings = DeadLetterSettings {
            topic: "queue".into(),
            replication_factor: 1,
            context_headers_enabled: true,
            connector: "tol".into(),
            task: 0,
            redact: |_, text| text.replace("4711", "${pin}"),
        };
        let failed_step = FailedStep { stage: "TASK_PUT", class: "a.Task", error: &error };
        let headers = sink_context_headers(&settings, &failed_step, &origin_in("orders"));
        let values: Vec<_> = headers[7..].iter().map(|(_, value)| value.as_deref().unwrap()).collect();
        assert_eq!(values, [&b"a.Oops"[..], b"no ${pin}", b"a.Oops: no ${pin}\n\tat a.B.c(B.java:7)"]);
    }

    #[test]
    fn context_headers_are_separated_from_original_headers() {
        let header = |name: &str, value: &str| (ByteString::from(name), Some(Bytes::copy_from_slice(value.as_bytes())));
        let context_headers = |topic: &str, connector: &str| {
            [("topic", topic), ("partition", "3"), ("offset", "41"), ("connector.name", connector)]
                .map(|(name, value)| header(&format!("{PREFIX}{name}"), value))
        };
        let origin = |topic: &str| Some((TopicPartition::new(topic, 3), 41));
        let original_headers = vec![header("h", "1"), header("h", "2")];
        let parsed = DeadLetterHeaders::parse(&original_headers);
        assert_eq!(
            (parsed.original_headers(), parsed.origin(), parsed.may_belong_to("any")),
            (&original_headers[..], None, true)
        );
        let once = [&original_headers[..], &context_headers("orders", "a")].concat();
        let parsed = DeadLetterHeaders::parse(&once);
        assert_eq!((parsed.original_headers(), parsed.origin()), (&original_headers[..], origin("orders")));
        assert_eq!((parsed.may_belong_to("a"), parsed.may_belong_to("b")), (true, false));
        // A connector that consumes another connector's queue and has its own queue.
        let twice = [&once[..], &context_headers("orders-dlq", "b")].concat();
        let parsed = DeadLetterHeaders::parse(&twice);
        assert_eq!((parsed.original_headers(), parsed.origin()), (&once[..], origin("orders-dlq")));
        let unknown = [header("__connect.errors.offset", "soon"), header("__connect.errors.topic", "t")];
        assert_eq!(
            (DeadLetterHeaders::parse(&unknown).original_headers().len(), DeadLetterHeaders::parse(&unknown).origin()),
            (0, None)
        );
    }

    #[test]
    fn dead_letter_preserves_the_original_record() {
        let mut record = ConsumerRecord {
            partition_index: 3,
            offset: 41,
            timestamp: 99,
            timestamp_type: TimestampType::LogAppendTime,
            key: None,
            value: Some(Bytes::from_static(b"{broken")),
            headers: vec![("h".into(), None)],
        };
        let dead_letter = to_dead_letter(&record, &"queue".into());
        assert_eq!((&*dead_letter.topic, dead_letter.partition, dead_letter.timestamp), ("queue", None, Some(99)));
        assert_eq!(
            (dead_letter.key, dead_letter.value, dead_letter.headers),
            (None, record.value.clone(), record.headers.clone())
        );
        record.timestamp = -1;
        assert_eq!(to_dead_letter(&record, &"queue".into()).timestamp, None);
    }
}
