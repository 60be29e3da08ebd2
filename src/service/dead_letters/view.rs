//! Converts records to their REST form.

use connect_backend::{ConsumerRecord, Header, TopicPartition};
use connect_pipeline::DeadLetterHeaders;
use connect_rest_model::{DeadLetter, RecordView, SourcePosition, TopicPosition};

/// Describes a dead letter. The key, value and headers are included only if `with_content` is set.
pub fn dead_letter(partition: &TopicPartition, record: &ConsumerRecord, with_content: bool) -> DeadLetter {
    let context = DeadLetterHeaders::parse(&record.headers);
    let position = |(partition, offset): (TopicPartition, i64)| TopicPosition {
        topic: partition.topic.to_string(),
        partition: partition.partition,
        offset,
    };
    let source = || {
        let (partition, offset) = (context.context_value("source.partition")?, context.context_value("source.offset")?);
        Some(SourcePosition { partition, offset, topic: context.context_value("topic")? })
    };
    let described = DeadLetter {
        topic: partition.topic.to_string(),
        partition: partition.partition,
        offset: record.offset,
        timestamp: Some(record.timestamp).filter(|time| *time >= 0),
        original: context.origin().map(position),
        source: source(),
        connector: context.context_value("connector.name"),
        task: context.context_value("task.id"),
        stage: context.context_value("stage"),
        class: context.context_value("class.name"),
        exception: context.context_value("exception.class.name"),
        message: context.context_value("exception.message"),
        trace: context.context_value("exception.stacktrace"),
        ..DeadLetter::default()
    };
    if !with_content {
        return described;
    }
    let RecordView { key, value, headers, .. } = content_of(partition, record, context.original_headers());
    DeadLetter { key: Some(key), value: Some(value), headers: Some(headers), raw: true, ..described }
}

/// Returns the raw form of a record, with these headers.
pub fn content_of(partition: &TopicPartition, record: &ConsumerRecord, headers: &[Header]) -> RecordView {
    let headers = headers.iter().map(|(name, value)| (&**name, value.as_deref()));
    RecordView {
        partition: Some(partition.partition),
        offset: Some(record.offset),
        timestamp: Some(record.timestamp).filter(|time| *time >= 0),
        ..RecordView::from_bytes(&partition.topic, record.key.as_deref(), record.value.as_deref(), headers)
    }
}
