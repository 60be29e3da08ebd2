//! Reads the target for a verification. A table's key must be its first columns.

use connect_api::{Result, SinkRecord, Value, async_trait};
use connect_change_events::{ChangeEvent, FieldType, Fields};
use connect_copy::{ColumnRule, ColumnType, ComparedField, Key, RowStream, Target, TargetLayout, TargetTable};
use connect_positions::memory::MemoryStore;

use super::memory;

pub(super) struct Reader(pub MemoryStore);

#[async_trait]
impl Target for Reader {
    fn applies_copy_markers(&self) -> bool {
        true
    }

    fn layout(&mut self, record: &SinkRecord) -> Result<TargetLayout> {
        let (table, row) = table_and_row(record);
        let fields = row.schema().fields().iter().map(|field| (field.name.to_string(), field.schema.clone()));
        let key_count = record.key.schema.as_ref().map_or(0, |key| key.fields().len());

        Ok(TargetLayout { table: table.to_owned(), fields: fields.collect(), key_count })
    }

    fn values(&mut self, record: &SinkRecord) -> Result<Vec<Value>> {
        Ok(table_and_row(record).1.values().to_vec())
    }

    async fn open(&mut self, record: &SinkRecord, fields: &[ComparedField]) -> Result<Box<dyn TargetTable>> {
        let layout = self.layout(record)?;

        let columns = fields.iter().map(|field| {
            let (name, schema) = &layout.fields[field.position];

            (name.clone(), ColumnRule::new(&FieldType::of(schema), field.source_type.as_ref(), &ColumnType::default()))
        });

        Ok(Box::new(Table { store: self.0.clone(), columns: columns.collect(), name: layout.table }))
    }
}

fn table_and_row(record: &SinkRecord) -> (&str, Fields<'_>) {
    let event = ChangeEvent::read(record).unwrap().unwrap();

    (event.table.name, event.after.unwrap())
}

struct Table {
    store: MemoryStore,
    name: String,
    columns: Vec<(String, ColumnRule)>,
}

#[async_trait]
impl TargetTable for Table {
    fn is_complete(&self) -> bool {
        self.store.lock().tables.contains_key(&self.name)
    }

    fn rule(&self, column: usize) -> &ColumnRule {
        &self.columns[column].1
    }

    fn can_look_up(&self) -> bool {
        false
    }

    fn format(&self, _column: usize, value: &Value) -> Result<String> {
        Ok(value.to_string())
    }

    async fn read(&self, _keys: Option<&[Key]>) -> Result<Box<dyn RowStream>> {
        let rows = self.store.lock().tables.get(&self.name).cloned().unwrap_or_default().rows;

        let values = rows.iter().flat_map(|(_, row)| self.columns.iter().map(|(name, _)| row.get(name)));
        let cells = values.map(|value| value.filter(|value| !value.is_null()).map(Value::to_string));

        Ok(memory::row_stream(self.columns.len(), cells))
    }
}
