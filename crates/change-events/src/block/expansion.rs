//! Turns the rows of a block into change events, for people and for dead letters.

use std::sync::LazyLock;

use connect_api::{Record, Result, SchemaAndValue, SchemaBuilder, SchemaRef, Struct, Value, schema};

use super::{Block, BlockRow};
use crate::{Operation, Stamp};

static SOURCE_SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    let fields = ["connector", "db", "schema", "table", "snapshot"].into_iter();

    fields.fold(SchemaBuilder::new_struct(), |source, name| source.field(name, schema::OPTIONAL_STRING.clone())).build()
});

impl Block {
    /// Returns the row at this index as a change event. `record` is the one that has the block.
    pub fn to_event(&self, record: &Record, index: usize) -> Result<Record> {
        let row = self.row(index);

        let key = match self.layout().key_schema() {
            Some(schema) => SchemaAndValue::new(schema.clone(), Struct::from_values(schema.clone(), row.key.to_vec())?),
            None => SchemaAndValue::NULL,
        };
        let stamp = Stamp::of(record).map(|stamp| stamp.of_row(index, row.header.position));

        Ok(Record {
            topic: record.topic.clone(),
            key,
            value: self.envelope(&record.topic, row)?,
            headers: stamp.iter().map(Stamp::header).collect(),
            ..*record
        })
    }

    fn envelope(&self, topic: &str, row: BlockRow<'_>) -> Result<SchemaAndValue> {
        let row_schema = SchemaBuilder::like(self.layout().row_schema()).optional().try_build()?;
        let image = |values: Option<&[Value]>| {
            values.map(|values| Struct::from_values(row_schema.clone(), values.to_vec())).transpose()
        };

        let table = self.layout().table();
        let snapshot = row.header.snapshot.label();
        let source = [Some(table.connector), Some(table.database), table.schema, Some(table.name), Some(snapshot)];
        let source = Struct::from_values(SOURCE_SCHEMA.clone(), source.map(Value::from).into())?;

        let operation = match row.header.operation {
            Operation::Read => "r",
            Operation::Create => "c",
            Operation::Update => "u",
            _ => "d",
        };

        let envelope = SchemaBuilder::new_struct()
            .name(format!("{topic}.Envelope"))
            .field("before", row_schema.clone())
            .field("after", row_schema.clone())
            .field("source", SOURCE_SCHEMA.clone())
            .field("op", schema::STRING.clone())
            .try_build()?;
        let values = vec![image(row.before)?.into(), image(row.after)?.into(), source.into(), operation.into()];

        Ok(SchemaAndValue::new(envelope.clone(), Struct::from_values(envelope, values)?))
    }
}
