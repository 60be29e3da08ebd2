//! Lets a verification read the published rows of the sink's tables.

mod scan;
mod text;

use std::sync::Arc;

use arrow_schema::DataType;
use connect_api::{ConnectError, Props, Result, SinkRecord, Value, async_trait};
use connect_change_events::{ChangeEvent, FieldType, Fields, SourceTable};
use connect_copy::sink_settings::DELETE_STALE_ROWS;
use connect_copy::{
    ColumnRule, ColumnType, ComparedField, Form, Key, RowStream, SourceColumn, Target, TargetLayout, TargetTable,
};
use connect_positions::TargetName;
use iceberg::arrow::type_to_arrow_type;
use iceberg::spec::Schema;

use self::scan::Scan;
use crate::catalog::{self, Catalog};
use crate::columns::{Encoder, SourceColumns, column_name, has_finite_times};
use crate::settings::Settings;
use crate::spelling::Spelling;

/// Returns the catalog of a sink with these resolved settings. It connects on demand.
pub(crate) fn open(props: &Props) -> Result<Box<dyn Target>> {
    let settings = Settings::parse(props)?;
    if !settings.replica.deletes_stale_rows {
        let message = format!("with {DELETE_STALE_ROWS}=false, the tables also have rows from elsewhere");
        return Err(ConnectError::config(message).with_setting(DELETE_STALE_ROWS));
    }

    Ok(Box::new(SinkCatalog { catalog: catalog::open(&settings)?, settings }))
}

struct SinkCatalog {
    catalog: Arc<dyn Catalog>,
    settings: Settings,
}

/// The row of a change event.
struct EventRow<'a> {
    table: SourceTable<'a>,
    row: Fields<'a>,
    /// The positions of its fields, starting with the key fields.
    order: Vec<usize>,
    key_count: usize,
}

impl<'a> EventRow<'a> {
    fn read(record: &'a SinkRecord) -> Result<EventRow<'a>> {
        let Some(ChangeEvent { table, after: Some(row), .. }) = ChangeEvent::read(record)? else {
            return Err(ConnectError::data("the sink ignores its records"));
        };

        let mut key = Vec::new();
        if let Value::Struct(fields) = &record.key.value {
            for field in fields.schema().fields() {
                let missing = || ConnectError::config(format!("its rows lack the key column {}", field.name));
                key.push(row.schema().field(&field.name).ok_or_else(missing)?.0);
            }
        }

        let others = (0..row.values().len()).filter(|position| !key.contains(position));
        let order = key.iter().copied().chain(others).collect();

        Ok(EventRow { table, row, order, key_count: key.len() })
    }
}

#[async_trait]
impl Target for SinkCatalog {
    fn applies_copy_markers(&self) -> bool {
        true
    }

    fn layout(&mut self, record: &SinkRecord) -> Result<TargetLayout> {
        let EventRow { table, row, order, key_count } = EventRow::read(record)?;
        let table = self.settings.names.table(&record.topic, table)?.to_string();

        let fields = order.into_iter().map(|position| &row.schema().fields()[position]);
        let fields = fields.map(|field| (field.name.to_string(), field.schema.clone())).collect();

        Ok(TargetLayout { table, fields, key_count })
    }

    fn values(&mut self, record: &SinkRecord) -> Result<Vec<Value>> {
        let EventRow { row, order, .. } = EventRow::read(record)?;

        Ok(order.into_iter().map(|position| row.values()[position].clone()).collect())
    }

    async fn open(&mut self, record: &SinkRecord, fields: &[ComparedField]) -> Result<Box<dyn TargetTable>> {
        let EventRow { table, row, order, .. } = EventRow::read(record)?;
        let name = self.settings.names.table(&record.topic, table)?;

        let spelling = self.settings.names.spelling;
        let source = SourceColumns::new(row.schema(), spelling)?;
        let expected = source.initial_schema()?;
        let metadata = self.catalog.load(&name).await?.map(|table| table.metadata);
        let stored = metadata.as_ref().map(|metadata| metadata.current_schema().clone());
        let is_finite = metadata.is_some_and(|metadata| has_finite_times(&metadata));

        let mut columns = Vec::new();
        for field in fields {
            let position = order[field.position];
            let name = expected.as_struct().fields()[position].name.clone();

            let stored_type = stored.as_ref().and_then(|schema| data_type(schema, &name));
            let own_type = data_type(&expected, &name);
            let has_own_type = stored_type.as_ref().zip(own_type.as_ref()).is_some_and(|(a, b)| a.equals_datatype(b));
            let is_stated = field.source_type.as_ref().is_some_and(|source| source.stated.is_some());
            let is_mismatched = self.settings.replica.follows_shapes && is_stated && !has_own_type;

            let field_type = FieldType::of(&row.schema().fields()[position].schema);
            let mut rule = ColumnRule::new(&field_type, field.source_type.as_ref(), &ColumnType::default());

            // A column that was widened to text has another notation for bytes.
            rule.uses_source_value &= has_own_type || *field_type.element() != FieldType::Bytes;

            // MySQL has no infinities, so it can look up a key with the first or the last date.
            if let Some(data_type) = stored_type.or(own_type).filter(|_| is_finite && !table.is_mysql()) {
                rule.form = with_finite_times(rule.form, &data_type);
            }

            columns.push(ComparedColumn { name, position, rule, is_mismatched });
        }

        let stored_fields = stored.iter().flat_map(|schema| schema.as_struct().fields());
        let other_fields = stored_fields.filter(|field| expected.as_struct().field_by_name(&field.name).is_none());
        let other_columns = other_fields.map(|field| field.name.clone()).collect();

        let encoder = stored.and_then(|schema| Encoder::new(&schema, &source).ok());
        let is_complete = encoder.is_some();
        let encoder = encoder.map_or_else(|| Encoder::new(&expected, &source), Ok)?.with_finite_times(is_finite);

        let catalog = self.catalog.clone();
        Ok(Box::new(SinkTable { catalog, name, spelling, columns, other_columns, encoder, is_complete }))
    }
}

fn data_type(schema: &Schema, column: &str) -> Option<DataType> {
    type_to_arrow_type(&schema.as_struct().field_by_name(column)?.field_type).ok()
}

/// Makes an infinity equal the value that a column of this type has for it.
fn with_finite_times(form: Form, data_type: &DataType) -> Form {
    match (form, data_type) {
        (Form::Array(form), DataType::List(element)) => {
            Form::Array(Box::new(with_finite_times(*form, element.data_type())))
        }
        (Form::Time(field_type), DataType::Date32) => Form::FiniteTime { field_type, is_date: true },
        (Form::Time(field_type), DataType::Timestamp(..)) => Form::FiniteTime { field_type, is_date: false },
        (form, _) => form,
    }
}

struct SinkTable {
    catalog: Arc<dyn Catalog>,
    name: TargetName,
    spelling: Spelling,
    columns: Vec<ComparedColumn>,
    other_columns: Vec<String>,
    encoder: Encoder,
    is_complete: bool,
}

struct ComparedColumn {
    name: String,
    /// The position of its field in the rows of events.
    position: usize,
    rule: ColumnRule,
    is_mismatched: bool,
}

#[async_trait]
impl TargetTable for SinkTable {
    fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Iceberg has no generated columns, so no repair could add them. The table list names them instead.
    fn mismatched_columns(&self, _fields: &[ComparedField], _generated: &[SourceColumn]) -> Vec<String> {
        self.columns.iter().filter(|column| column.is_mismatched).map(|column| column.name.clone()).collect()
    }

    fn substitute_names(&self, column: &str) -> Vec<String> {
        vec![column_name(column, self.spelling)]
    }

    fn other_columns(&self) -> Option<Vec<String>> {
        Some(self.other_columns.clone())
    }

    async fn has_values(&self, column: &str) -> Result<bool> {
        let table = self.catalog.load(&self.name).await?;
        let mut scan = Scan::start(table, vec![column.to_owned()]).await?;

        while let Some(batch) = scan.next().await? {
            if batch.rows().any(|row| row.cell(0).is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn rule(&self, column: usize) -> &ColumnRule {
        &self.columns[column].rule
    }

    fn can_look_up(&self) -> bool {
        false
    }

    fn format(&self, column: usize, value: &Value) -> Result<String> {
        let ComparedColumn { name, position, .. } = &self.columns[column];
        let stored = self.encoder.encode_field(*position, &[value])?;

        Ok(text::cells(name, &stored)?.pop().flatten().unwrap_or_default())
    }

    async fn read(&self, _keys: Option<&[Key]>) -> Result<Box<dyn RowStream>> {
        let names = self.columns.iter().map(|column| column.name.clone()).collect();
        let table = self.catalog.load(&self.name).await?;

        Ok(Box::new(Scan::start(table, names).await?))
    }
}
