//! Builds the records that belong to no table: heartbeats, `pg_logical_emit_message` messages and transaction
//! boundaries.

use connect_api::{ByteString, Bytes, Record, SchemaAndValue, SchemaBuilder, SchemaRef, Struct, Value, schema};
use connect_capture::envelope::times;

use super::context::RecordContext;
use super::parse::encode_binary;
use super::{RecordSettings, SharedRecordState};

/// The schemas of the records that belong to no table. Each pair holds a key schema and a value schema.
pub(super) struct MessageSchemas {
    heartbeat: (SchemaRef, SchemaRef),
    message: (SchemaRef, SchemaRef),
    /// The prefix and content of a message.
    content: SchemaRef,
    transaction: (SchemaRef, SchemaRef),
    /// A table's event count in a transaction.
    count: SchemaRef,
}

impl MessageSchemas {
    pub fn new(settings: &RecordSettings, source: &SchemaRef, transaction: &SchemaRef) -> MessageSchemas {
        let named = |name: &str| SchemaBuilder::new_struct().name(settings.schema_names.schema(name)).version(1);
        let binary = settings.modes.binary.schema().optional().build();
        let content = named("io.debezium.connector.postgresql.Message")
            .field("prefix", schema::OPTIONAL_STRING.clone())
            .field("content", binary)
            .build();
        let count = SchemaBuilder::new_struct()
            .optional()
            .name("event.collection")
            .version(1)
            .field("data_collection", schema::STRING.clone())
            .field("event_count", schema::INT64.clone())
            .build();
        MessageSchemas {
            heartbeat: (
                named("io.debezium.connector.common.ServerNameKey").field("serverName", schema::STRING.clone()).build(),
                named("io.debezium.connector.common.Heartbeat").field("ts_ms", schema::INT64.clone()).build(),
            ),
            message: (
                named("io.debezium.connector.postgresql.MessageKey")
                    .field("prefix", schema::OPTIONAL_STRING.clone())
                    .build(),
                named("io.debezium.connector.postgresql.MessageValue")
                    .field("op", schema::STRING.clone())
                    .field("ts_ms", schema::OPTIONAL_INT64.clone())
                    .field("source", source.clone())
                    .field("transaction", transaction.clone())
                    .field("message", content.clone())
                    .build(),
            ),
            transaction: (
                named("io.debezium.connector.common.TransactionMetadataKey")
                    .field("id", schema::STRING.clone())
                    .build(),
                named("io.debezium.connector.common.TransactionMetadataValue")
                    .field("status", schema::STRING.clone())
                    .field("id", schema::STRING.clone())
                    .field("event_count", schema::OPTIONAL_INT64.clone())
                    .field("data_collections", SchemaBuilder::array(count.clone()).optional().build())
                    .field("ts_ms", schema::INT64.clone())
                    .build(),
            ),
            content,
            count,
        }
    }
}

impl SharedRecordState {
    pub(super) fn heartbeat(&self, now_ms: i64) -> connect_api::Result<Record> {
        let topics = &self.settings.topics;
        let values = (vec![Value::text(&*topics.prefix)], vec![Value::Int64(now_ms)]);
        let mut record = record(topics.heartbeats.clone(), &self.messages.heartbeat, values)?;
        record.kafka_partition = Some(0);
        Ok(record)
    }

    pub(super) fn message(
        &self,
        prefix: &str,
        content: Bytes,
        context: &RecordContext<'_>,
    ) -> connect_api::Result<Record> {
        let content = vec![Value::text(prefix), encode_binary(self.settings.modes.binary, content)];
        let [now_ms, ..] = times(context.now);
        let no_table = ByteString::new();
        let earlier_events = 0;
        let values = vec![
            Value::text("m"),
            now_ms,
            self.source.block(context.position, &no_table, &no_table)?,
            context.transaction_block(&self.format.transaction, earlier_events)?,
            Struct::from_values(self.messages.content.clone(), content)?.into(),
        ];
        let topic = self.settings.topics.for_messages();
        record(topic, &self.messages.message, (vec![Value::text(prefix)], values))
    }

    /// Builds a BEGIN record, or an END record if `counts` is given.
    pub(super) fn transaction(
        &self,
        id: &str,
        counts: Option<&[(String, i64)]>,
        time_ms: i64,
    ) -> connect_api::Result<Record> {
        let count = |(table, count): &(String, i64)| {
            let values = vec![Value::text(&**table), Value::Int64(*count)];
            Struct::from_values(self.messages.count.clone(), values).map(Value::from)
        };
        let tables = counts.map(|counts| counts.iter().map(count).collect::<Result<Vec<_>, _>>()).transpose()?;
        let values = vec![
            Value::text(if counts.is_some() { "END" } else { "BEGIN" }),
            Value::text(id),
            Value::from(counts.map(|counts| counts.iter().map(|(_, count)| count).sum::<i64>())),
            Value::from(tables),
            Value::Int64(time_ms),
        ];
        let topic = self.settings.topics.for_transactions();
        record(topic, &self.messages.transaction, (vec![Value::text(id)], values))
    }
}

/// Builds a record with a struct key and a struct value.
fn record(
    topic: String,
    (key_schema, schema): &(SchemaRef, SchemaRef),
    (key, values): (Vec<Value>, Vec<Value>),
) -> connect_api::Result<Record> {
    let value = Struct::from_values(schema.clone(), values)?;
    let mut record = Record::new(topic, SchemaAndValue::new(schema.clone(), value));
    record.key = SchemaAndValue::new(key_schema.clone(), Struct::from_values(key_schema.clone(), key)?);
    Ok(record)
}
