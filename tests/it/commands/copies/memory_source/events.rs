//! Builds the source's change events.

use std::sync::LazyLock;

use connect_api::schema::{INT64, OPTIONAL_STRING, STRING};
use connect_api::{Props, Record, SchemaAndValue, SchemaBuilder, SchemaRef, Struct, Value};
use connect_change_events::key_columns_header;

use super::{Change, QUALIFIED_TABLE};

static KEY: LazyLock<SchemaRef> = LazyLock::new(|| schema("Key", &[("id", &INT64)]).build());

static ROW: LazyLock<SchemaRef> =
    LazyLock::new(|| schema("Value", &[("id", &INT64), ("note", &OPTIONAL_STRING)]).optional().build());

static SOURCE: LazyLock<SchemaRef> =
    LazyLock::new(|| schema("Source", &[("connector", &STRING), ("db", &STRING), ("table", &STRING)]).build());

static ENVELOPE: LazyLock<SchemaRef> = LazyLock::new(|| {
    schema("Envelope", &[("before", &ROW), ("after", &ROW), ("source", &SOURCE), ("op", &STRING)]).build()
});

pub(super) fn topic(props: &Props) -> String {
    format!("{}.{QUALIFIED_TABLE}", props["topic.prefix"])
}

pub(super) fn definition(props: &Props) -> Record {
    let mut record = Record::new(topic(props), envelope("s", Value::Null, Value::Null));

    record.headers.push(key_columns_header(&["id"]));
    record
}

pub(super) fn change(props: &Props, change: &Change) -> Record {
    let note = change.note.clone().map_or(Value::Null, Value::text);
    let row = fill(&ROW, vec![change.id.into(), note]).value;

    let value = match change.operation {
        "d" => envelope("d", row, Value::Null),
        operation => envelope(operation, Value::Null, row),
    };

    Record { key: fill(&KEY, vec![change.id.into()]), ..Record::new(topic(props), value) }
}

fn envelope(operation: &str, before: Value, after: Value) -> SchemaAndValue {
    let (database, table) = QUALIFIED_TABLE.split_once('.').unwrap();
    let source = fill(&SOURCE, vec!["memory".into(), database.into(), table.into()]).value;

    fill(&ENVELOPE, vec![before, after, source, operation.into()])
}

fn schema(name: &str, fields: &[(&str, &SchemaRef)]) -> SchemaBuilder {
    let empty = SchemaBuilder::new_struct().name(format!("{QUALIFIED_TABLE}.{name}"));

    fields.iter().fold(empty, |builder, &(name, schema)| builder.field(name, schema.clone()))
}

fn fill(schema: &SchemaRef, values: Vec<Value>) -> SchemaAndValue {
    SchemaAndValue::new(schema.clone(), Struct::from_values(schema.clone(), values).unwrap())
}
