//! Wraps rows in Debezium's envelope. The functions that run for each event can be inlined into the connectors.

use std::sync::Arc;

use connect_api::{
    ByteString, Header, Headers, Record, Result, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Struct, Value,
    schema,
};
use connect_change_events::key_columns_header;

/// The Debezium release whose record format is reproduced.
pub const VERSION: &str = "3.7.1.Final";

/// Values of the `op` field.
pub const READ: &str = "r";
pub const CREATE: &str = "c";
pub const UPDATE: &str = "u";
pub const DELETE: &str = "d";
pub const TRUNCATE: &str = "t";
const DEFINITION: &str = "s";

/// The parts of a change event before it is wrapped in an envelope.
pub struct EventParts {
    pub operation: &'static str,
    pub key: SchemaAndValue,
    pub before: Value,
    pub after: Value,
    pub headers: Headers,
}

impl EventParts {
    #[inline]
    pub fn new(operation: &'static str, key: SchemaAndValue, before: Value, after: Value) -> EventParts {
        EventParts { operation, key, before, after, headers: Headers::new() }
    }

    /// Returns the delete and the create that replace an update of a row's key.
    pub fn key_change(
        old_key: SchemaAndValue,
        new_key: SchemaAndValue,
        before: Value,
        after: Value,
    ) -> [EventParts; 2] {
        let header = |name, key: &SchemaAndValue| Header { key: ByteString::from_static(name), value: key.clone() };
        let mut deletion = EventParts::new(DELETE, old_key, before, Value::Null);
        let mut creation = EventParts::new(CREATE, new_key, Value::Null, after);

        deletion.headers.push(header("__debezium.newkey", &creation.key));
        creation.headers.push(header("__debezium.oldkey", &deletion.key));
        [deletion, creation]
    }

    /// Returns an event that has no row, and only tells consumers the table's schema and key.
    pub fn definition(key: Option<&SchemaRef>) -> EventParts {
        let fields: Vec<&str> = key.iter().flat_map(|key| key.fields()).map(|field| &*field.name).collect();

        let mut event = EventParts::new(DEFINITION, SchemaAndValue::NULL, Value::Null, Value::Null);
        event.headers.push(key_columns_header(&fields));
        event
    }
}

/// What the envelopes of all tables of a connector share.
pub struct EnvelopeFormat {
    pub source: SchemaRef,
    pub transaction: SchemaRef,
    headers: Headers,
    is_compact: bool,
}

impl EnvelopeFormat {
    pub fn new(source: SchemaRef, headers: Headers, is_compact: bool) -> Arc<EnvelopeFormat> {
        Arc::new(EnvelopeFormat { source, transaction: transaction_schema(), headers, is_compact })
    }
}

/// Wraps the events of one version of a table.
pub struct Envelope {
    format: Arc<EnvelopeFormat>,
    topic: ByteString,
    schema: SchemaRef,
    has_tombstones: bool,
}

impl Envelope {
    /// `named` is an empty struct schema with the envelope's name.
    pub fn new(
        format: &Arc<EnvelopeFormat>,
        topic: &str,
        named: SchemaBuilder,
        row: &SchemaRef,
        has_tombstones: bool,
    ) -> Envelope {
        let mut builder = named
            .version(2)
            .field("before", row.clone())
            .field("after", row.clone())
            .field("source", format.source.clone())
            .field("transaction", format.transaction.clone())
            .field("op", schema::STRING.clone());

        if !format.is_compact {
            for name in ["ts_ms", "ts_us", "ts_ns"] {
                builder = builder.field(name, schema::OPTIONAL_INT64.clone());
            }
        }

        Envelope { format: format.clone(), topic: topic.into(), schema: builder.build(), has_tombstones }
    }

    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// `now` returns nanoseconds since the Unix epoch. A compact envelope does not call it.
    #[inline]
    pub fn wrap(
        &self,
        event: EventParts,
        source: Value,
        transaction: Value,
        now: impl FnOnce() -> i64,
    ) -> Result<Record> {
        let EventParts { operation, key, before, after, mut headers } = event;

        let mut values = Vec::with_capacity(self.schema.fields().len());
        values.extend([before, after, source, transaction, Value::String(ByteString::from_static(operation))]);
        if !self.format.is_compact {
            values.extend(times(now()));
        }

        let value = Struct::from_values(self.schema.clone(), values)?;
        headers.extend_from_slice(&self.format.headers);

        let mut record = Record::new(self.topic.clone(), SchemaAndValue::new(self.schema.clone(), value));
        (record.key, record.headers) = (key, headers);
        Ok(record)
    }

    /// Appends the [wrapped](Envelope::wrap) event and its tombstone, if any.
    #[inline]
    pub fn push(
        &self,
        out: &mut Vec<Record>,
        event: EventParts,
        source: Value,
        transaction: Value,
        now: impl FnOnce() -> i64,
    ) -> Result<()> {
        let has_tombstone = event.operation == DELETE && self.has_tombstones;
        let record = self.wrap(event, source, transaction, now)?;
        let tombstone = has_tombstone.then(|| Record { value: SchemaAndValue::NULL, ..record.clone() });

        out.push(record);
        out.extend(tombstone);
        Ok(())
    }
}

/// Returns a time in milliseconds, microseconds and nanoseconds.
#[inline]
pub fn times(nanos: i64) -> [Value; 3] {
    [1_000_000, 1000, 1].map(|unit| Value::Int64(nanos.div_euclid(unit)))
}

/// Builds an enum schema from comma-separated labels.
pub fn enumeration(labels: &str) -> SchemaBuilder {
    SchemaBuilder::new(SchemaType::String).name("io.debezium.data.Enum").version(1).parameter("allowed", labels)
}

/// Returns the schema of a `source` block, in which a connector's own fields follow the common ones.
pub fn source_schema(
    connector: &str,
    own_fields: impl IntoIterator<Item = (&'static str, SchemaRef)>,
    is_kept: impl Fn(&str) -> bool,
) -> SchemaRef {
    let snapshot = enumeration("true,first,first_in_data_collection,last_in_data_collection,last,false,incremental");
    let fields = [
        ("version", schema::STRING.clone()),
        ("connector", schema::STRING.clone()),
        ("name", schema::STRING.clone()),
        ("ts_ms", schema::INT64.clone()),
        ("snapshot", snapshot.default_value("false").optional().build()),
        ("db", schema::STRING.clone()),
        ("sequence", schema::OPTIONAL_STRING.clone()),
        ("ts_us", schema::OPTIONAL_INT64.clone()),
        ("ts_ns", schema::OPTIONAL_INT64.clone()),
    ];

    let builder = SchemaBuilder::new_struct().name(format!("io.debezium.connector.{connector}.Source")).version(1);
    let kept = fields.into_iter().chain(own_fields).filter(|(name, _)| is_kept(name));
    kept.fold(builder, |builder, (name, schema)| builder.field(name, schema)).build()
}

/// Returns the schema of the `transaction` block.
fn transaction_schema() -> SchemaRef {
    SchemaBuilder::new_struct()
        .optional()
        .name("event.block")
        .version(1)
        .field("id", schema::STRING.clone())
        .field("total_order", schema::INT64.clone())
        .field("data_collection_order", schema::INT64.clone())
        .build()
}

/// Builds the headers that identify the connector and its run. The task ID is always 0.
pub fn run_headers(connector: &str, prefix: &str, run_id: &str) -> Headers {
    let header = |name, value: &str| Header {
        key: ByteString::from_static(name),
        value: SchemaAndValue::new(schema::STRING.clone(), value),
    };
    vec![
        header("__debezium.context.connectorLogicalName", prefix),
        header("__debezium.context.taskId", "0"),
        header("__debezium.context.connectorName", connector),
        header("__debezium.context.runId", run_id),
    ]
}
