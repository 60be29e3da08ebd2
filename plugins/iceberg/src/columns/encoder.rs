//! Converts the rows of change events to record batches.

use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch, new_null_array};
use arrow_schema::DataType;
use connect_api::Value;
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::spec::Schema;

use super::infinity::replace_infinities;
use super::types::ColumnType;
use super::values::to_array;
use super::{Column, SourceColumns, position_of};
use crate::error::{Error, Result};

#[derive(Debug, Clone)]
pub(crate) struct Encoder {
    schema: arrow_schema::SchemaRef,
    source: SourceColumns,
    /// The index of each field's column.
    indexes: Vec<usize>,
    has_finite_times: bool,
}

impl Encoder {
    /// Fails unless the schema has a wide enough column for each field, as it does after [`super::evolve`].
    pub fn new(schema: &Schema, source: &SourceColumns) -> Result<Encoder> {
        let find = |column: &Column| {
            let fits = |index: &usize| {
                let actual = ColumnType::from_iceberg(&schema.as_struct().fields()[*index].field_type);
                actual.is_some_and(|actual| actual.widened_for(&column.column_type) == actual)
            };

            position_of(schema, &column.name).filter(fits).ok_or_else(|| {
                Error::other(format!("the table has no column {} that can store the source's type", column.name))
            })
        };

        let indexes = source.columns.iter().map(find).collect::<Result<_>>()?;
        let schema = Arc::new(schema_to_arrow_schema(schema)?);

        Ok(Encoder { schema, source: source.clone(), indexes, has_finite_times: false })
    }

    /// Sets whether the infinities become the ends of the years 1 to 9999.
    pub fn with_finite_times(self, has_finite_times: bool) -> Encoder {
        Encoder { has_finite_times, ..self }
    }

    pub fn has_finite_times(&self) -> bool {
        self.has_finite_times
    }

    /// `omitted` has the row and the field position of each cell that becomes null. So do columns without a field.
    pub fn encode(&self, rows: &[&[Value]], omitted: &[(usize, usize)]) -> Result<RecordBatch> {
        if rows.iter().any(|row| row.len() != self.indexes.len()) {
            return Err(Error::other("a row has other fields than the schema of its event"));
        }

        let mut arrays = vec![None; self.schema.fields().len()];
        let mut values = Vec::with_capacity(rows.len());

        for (position, index) in self.indexes.iter().enumerate() {
            values.clear();
            values.extend(rows.iter().map(|row| &row[position]));

            for (row, _) in omitted.iter().filter(|cell| cell.1 == position) {
                values[*row] = &Value::Null;
            }

            arrays[*index] = Some(self.encode_field(position, &values)?);
        }

        let arrays = arrays.into_iter().zip(self.schema.fields());
        let arrays =
            arrays.map(|(array, field)| array.unwrap_or_else(|| new_null_array(field.data_type(), rows.len())));

        Ok(RecordBatch::try_new(self.schema.clone(), arrays.collect())?)
    }

    /// Returns the index of a field's column in the batches.
    pub fn column_of(&self, position: usize) -> usize {
        self.indexes[position]
    }

    pub fn encode_field(&self, position: usize, values: &[&Value]) -> Result<ArrayRef> {
        let data_type = self.schema.field(self.column_of(position)).data_type();
        let array = self.source.columns[position].encode(values, data_type)?;

        if self.has_finite_times { replace_infinities(array) } else { Ok(array) }
    }
}

impl Column {
    pub(super) fn encode(&self, values: &[&Value], data_type: &DataType) -> Result<ArrayRef> {
        to_array(&self.field_type, values, data_type).ok_or_else(|| {
            Error::other(format!(
                "the column {} has a value that its type {data_type} cannot store. Change the value in the source, and \
                 copy the table again",
                self.name
            ))
        })
    }
}
