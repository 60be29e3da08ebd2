//! Maps the fields of change events to the columns of a table. Nothing here does I/O.

mod cast;
mod encoder;
mod evolution;
mod infinity;
#[cfg(test)]
mod tests;
mod types;
mod values;

use std::collections::HashMap;
use std::sync::Arc;

use connect_change_events::{FieldType, SourceColumn, encoding_loss};
use iceberg::metadata_columns::is_metadata_column_name;
use iceberg::spec::{NestedField, Schema};

pub(crate) use self::cast::to_values;
pub(crate) use self::encoder::Encoder;
pub(crate) use self::evolution::{Evolution, Fit, evolve};
pub(crate) use self::infinity::{FINITE_TIMES_PROPERTY, has_finite_times, is_infinity, replace_infinities_in_batch};
use self::types::ColumnType;
pub(crate) use self::values::hex;
use crate::error::{Error, Result};
use crate::settings::LOWERCASE_NAMES;
use crate::spelling::Spelling;

/// The columns that the rows of change events have, in the order of their fields.
#[derive(Debug, Clone)]
pub(crate) struct SourceColumns {
    columns: Arc<[Column]>,
    spelling: Spelling,
    /// The table may still have columns in this spelling.
    former_spelling: Spelling,
    /// Whether the source itself marks a table whose values have changed without events.
    is_built_in: bool,
}

#[derive(Debug)]
struct Column {
    /// The name in the Iceberg table.
    name: String,
    source_name: String,
    schema: connect_api::SchemaRef,
    field_type: FieldType,
    column_type: ColumnType,
}

impl SourceColumns {
    pub fn new(row_schema: &connect_api::SchemaRef, spelling: Spelling) -> Result<SourceColumns> {
        if row_schema.fields().is_empty() {
            return Err(Error::other("Iceberg cannot store rows without columns. Remove the table from the copy"));
        }

        let columns: Arc<[Column]> = row_schema.fields().iter().map(|field| Column::new(field, spelling)).collect();
        check_collisions(columns.iter().map(|column| &*column.source_name), spelling)?;

        Ok(SourceColumns { columns, spelling, former_spelling: Spelling::Source, is_built_in: true })
    }

    pub fn with_former_spelling(self, former_spelling: Spelling) -> SourceColumns {
        SourceColumns { former_spelling, ..self }
    }

    /// Sets whether the events have stamps. Without them, [`evolve`] does not rely on the source to notice anything.
    pub fn with_stamps(self, has_stamps: bool) -> SourceColumns {
        SourceColumns { is_built_in: has_stamps, ..self }
    }

    /// Returns the schema of a new table. It numbers list elements last, as catalogs do.
    pub fn initial_schema(&self) -> Result<Schema> {
        let mut last_id = self.columns.len() as i32;
        let fields = (1..).zip(self.columns.iter()).map(|(id, column)| {
            Arc::new(NestedField::optional(id, &column.name, column.column_type.to_iceberg(&mut last_id)))
        });

        Ok(Schema::builder().with_fields(fields).build()?)
    }

    /// Describes what a column has lost before it reached the sink.
    pub fn encoding_loss(&self) -> Option<String> {
        self.columns.iter().find_map(|column| encoding_loss(&column.source_name, &column.schema, &column.field_type))
    }
}

impl Column {
    fn new(field: &connect_api::schema::Field, spelling: Spelling) -> Column {
        let source_name = SourceColumn::of(&field.schema).name.unwrap_or(&field.name);
        let field_type = FieldType::of(&field.schema);

        Column {
            name: column_name(source_name, spelling),
            source_name: source_name.to_owned(),
            schema: field.schema.clone(),
            column_type: ColumnType::for_field(&field_type, &field.schema),
            field_type,
        }
    }
}

/// Returns a column's name in the table. Iceberg reserves names such as `_pos`, so that becomes `_pos_`, and `_pos_`
/// becomes `_pos__`.
pub(crate) fn column_name(source_name: &str, spelling: Spelling) -> String {
    let name = spelling.column(source_name);
    let suffix = if is_metadata_column_name(name.trim_end_matches('_')) { "_" } else { "" };

    name + suffix
}

/// Fails if the spelling gives two columns of a table the same name.
pub(crate) fn check_collisions<'a>(source_names: impl Iterator<Item = &'a str>, spelling: Spelling) -> Result<()> {
    let mut seen = HashMap::new();

    for source_name in source_names {
        let name = column_name(source_name, spelling);
        let Some(first) = seen.insert(name.clone(), source_name).filter(|first| *first != source_name) else {
            continue;
        };

        let message = format!(
            "the columns {first} and {source_name} would both be named {name}; exclude or rename one of them, or set \
             {LOWERCASE_NAMES}=false"
        );
        return Err(Error::other(message).with_setting(LOWERCASE_NAMES));
    }
    Ok(())
}

fn position_of(schema: &Schema, name: &str) -> Option<usize> {
    schema.as_struct().fields().iter().position(|field| field.name == name)
}
