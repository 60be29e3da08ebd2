//! Decides how a table's schema and its existing rows follow the source's columns.
//!
//! A built-in source marks a table itself if a change may have altered values, as for a renamed enum label, a reused
//! column name or most new types. It leaves these to the sink:
//!
//! * The default in a new field's schema, which it has compared with the existing rows.
//! * A new type that keeps all values.
//! * With shapes, a renamed or dropped column, and the rows of a removed partition.

use std::sync::Arc;

use arrow_array::{RecordBatch, new_null_array};
use connect_api::Value;
use connect_change_events::{TableShape, new_column_loss};
use connect_positions::AppliedShape;
use iceberg::arrow::{schema_to_arrow_schema, type_to_arrow_type};
use iceberg::spec::{NestedField, NestedFieldRef, Schema, SchemaRef};

use super::cast::{can_cast, cast};
use super::types::ColumnType;
use super::{Column, SourceColumns, column_name, position_of};
use crate::error::{Error, Result};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Fit<'a> {
    /// Adds and widens columns, and keeps the rest.
    Widen,
    /// The same for a table without rows, which the source never copies again. It need not resort to text.
    WidenEmpty,
    /// Renames columns by their numbers, drops those that only `previous` has, and takes the source's types.
    Shape { shape: &'a TableShape, previous: Option<&'a AppliedShape> },
    /// Takes exactly the source's columns, for a table that keeps none of its rows.
    Replace,
}

#[derive(Debug, Clone)]
pub(crate) struct Evolution {
    /// Has the current columns if there is only a cause for a backfill.
    pub schema: SchemaRef,
    /// Whether the existing files must pass through [`Evolution::convert`].
    pub needs_rewrite: bool,
    /// Why existing rows may differ from the source, which will not notice that.
    pub backfill_cause: Option<String>,
    arrow_schema: arrow_schema::SchemaRef,
    source: SourceColumns,
    fills: Vec<Fill>,
}

/// What the existing rows have in a column.
#[derive(Debug, Clone, Copy)]
enum Fill {
    /// The values of the old column at this index.
    Stored(usize),
    /// The default of the field at this position.
    Default(usize),
    Null,
}

impl Evolution {
    /// Converts rows that have all columns of the old schema.
    pub fn convert(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let arrays = self.fills.iter().zip(self.arrow_schema.fields()).map(|(fill, field)| match *fill {
            Fill::Stored(index) => cast(batch.column(index), field.data_type()),
            Fill::Default(position) => {
                let column = &self.source.columns[position];
                column.encode(&vec![column.default_value(); batch.num_rows()], field.data_type())
            }
            Fill::Null => Ok(new_null_array(field.data_type(), batch.num_rows())),
        });

        Ok(RecordBatch::try_new(self.arrow_schema.clone(), arrays.collect::<Result<_>>()?)?)
    }
}

/// Returns `None` if nothing changes.
pub(crate) fn evolve(
    current: &Schema,
    last_column_id: i32,
    source: &SourceColumns,
    fit: Fit<'_>,
) -> Result<Option<Evolution>> {
    let mut plan = Plan {
        current,
        source,
        last_id: last_column_id.max(current.highest_field_id()),
        fields: Vec::new(),
        fills: Vec::new(),
        needs_rewrite: false,
        backfill_cause: None,
    };

    match fit {
        Fit::Widen | Fit::WidenEmpty => plan.widen(fit)?,
        Fit::Shape { shape, previous } => plan.follow(shape, previous)?,
        Fit::Replace => plan.replace(),
    }

    let Plan { fields, fills, needs_rewrite, backfill_cause, .. } = plan;
    if backfill_cause.is_none() && fields == current.as_struct().fields() {
        return Ok(None);
    }

    let schema = Arc::new(Schema::builder().with_schema_id(current.schema_id()).with_fields(fields).build()?);
    let arrow_schema = Arc::new(schema_to_arrow_schema(&schema)?);

    Ok(Some(Evolution { schema, needs_rewrite, backfill_cause, arrow_schema, source: source.clone(), fills }))
}

/// Collects the new columns in order.
struct Plan<'a> {
    current: &'a Schema,
    source: &'a SourceColumns,
    last_id: i32,
    fields: Vec<NestedFieldRef>,
    fills: Vec<Fill>,
    needs_rewrite: bool,
    backfill_cause: Option<String>,
}

impl<'a> Plan<'a> {
    fn widen(&mut self, fit: Fit<'_>) -> Result<()> {
        for (index, field) in self.old_fields().iter().enumerate() {
            let Some(column) = self.source_column(&field.name) else {
                self.keep(index);
                continue;
            };

            let old = writable_type(field)?;
            let new = match (old.widened_for(&column.column_type), fit) {
                (ColumnType::Text | ColumnType::List(_), Fit::WidenEmpty) => column.column_type.clone(),
                (wider, _) => wider,
            };

            let keeps_values = old == new || old.digits().is_some() && new.digits().is_some();
            if !self.source.is_built_in && !keeps_values {
                self.mark_for_backfill(format!("the column {} has another type", column.name));
            }

            self.carry_over(index, column, &new);
        }

        let mut next_index = 0;
        for (position, column) in self.source.columns.iter().enumerate() {
            match position_of(self.current, &column.name) {
                Some(index) => next_index = index + 1,
                None => self.add(position, self.may_be_renamed(next_index, column))?,
            }
        }
        Ok(())
    }

    /// Returns whether a new column takes the position and the type of one that the source no longer has.
    fn may_be_renamed(&self, index: usize, column: &Column) -> bool {
        let mut missing = self.old_fields()[index..].iter().take_while(|it| self.source_column(&it.name).is_none());

        missing.any(|field| ColumnType::from_iceberg(&field.field_type).as_ref() == Some(&column.column_type))
    }

    fn follow(&mut self, shape: &TableShape, previous: Option<&AppliedShape>) -> Result<()> {
        let no_shape = AppliedShape::default();
        let known = previous.unwrap_or(&no_shape);

        if known.partitions.iter().any(|id| shape.partitions.iter().all(|partition| partition.id != *id)) {
            self.mark_for_backfill("the source has removed a partition, and its rows got no delete events".to_owned());
        }
        if !shape.truncated_partitions.is_empty() {
            self.mark_for_backfill(
                "the source has truncated a partition, and its rows got no delete events".to_owned(),
            );
        }

        let spelling = self.source.spelling;

        // The index in the table of each column of the previous shape.
        let owned: Vec<_> =
            known.columns.iter().map(|(_, name)| position_of(self.current, &column_name(name, spelling))).collect();
        let predecessors = known.find_columns(shape, self.source.columns.iter().map(|it| &*it.source_name));

        for (position, (column, predecessor)) in self.source.columns.iter().zip(predecessors).enumerate() {
            let stated = shape.columns.iter().find(|stated| stated.name == column.source_name);
            let adopted = position_of(self.current, &column.name).filter(|index| !owned.contains(&Some(*index)));

            if adopted.is_some() && previous.is_some() && stated.is_some() {
                self.mark_for_backfill(format!("the target already had a column {}", column.name));
            }

            if let Some(index) = adopted.or_else(|| owned[predecessor?]) {
                let has_new_type = predecessor.zip(stated).is_some_and(|(old, new)| !known.has_type(old, new));
                self.take_type(index, column, has_new_type)?;
                continue;
            }

            if predecessor.is_some() {
                self.mark_for_backfill(format!("its rows lack the values of the column {}", column.name));
            }

            let may_be_renamed = false;
            self.add(position, may_be_renamed)?;
        }

        for (index, field) in self.old_fields().iter().enumerate() {
            if !owned.contains(&Some(index)) && self.source_column(&field.name).is_none() {
                self.keep(index);
            }
        }
        Ok(())
    }

    /// If the column `has_new_type` in the source, then the source checks whether a cast keeps its values.
    fn take_type(&mut self, index: usize, column: &Column, has_new_type: bool) -> Result<()> {
        let old = writable_type(&self.old_fields()[index])?;
        let new = &column.column_type;

        let is_exact = old == *new || old.promotes_to(new);
        if !(is_exact || has_new_type && can_cast(&arrow_type(&old)?, &arrow_type(new)?)) {
            self.mark_for_backfill(format!("the column {} has another type", column.name));
        }

        self.carry_over(index, column, new);
        Ok(())
    }

    fn replace(&mut self) {
        for column in self.source.columns.iter() {
            let field = match position_of(self.current, &column.name) {
                Some(index) => self.successor(index, column, &column.column_type),
                None => self.new_field(column, &column.column_type),
            };

            self.push(field, Fill::Null);
        }
    }

    fn keep(&mut self, index: usize) {
        self.push(NestedField::clone(&self.old_fields()[index]), Fill::Stored(index));
    }

    fn carry_over(&mut self, index: usize, column: &Column, new: &ColumnType) {
        let field = self.successor(index, column, new);

        self.needs_rewrite |= field.id != self.old_fields()[index].id;
        self.push(field, Fill::Stored(index));
    }

    fn add(&mut self, position: usize, may_be_renamed: bool) -> Result<()> {
        let column = &self.source.columns[position];
        let default = column.default_value();

        let lacks_default = default.is_null() && !column.schema.is_optional();
        let mut loss = new_column_loss(&column.name, &column.schema, may_be_renamed, lacks_default);
        loss.take_if(|_| self.source.is_built_in);

        if column.encode(&[default], &arrow_type(&column.column_type)?).is_err() {
            loss = Some(format!("the new column {} cannot store its default", column.name));
        }

        if self.has_former_name(column) {
            loss = Some(format!("its rows have the column {} under another name", column.name));
        }

        let is_filled = loss.is_none() && !default.is_null();
        self.needs_rewrite |= is_filled;
        self.backfill_cause = self.backfill_cause.take().or(loss);

        let field = self.new_field(column, &column.column_type);
        self.push(field, if is_filled { Fill::Default(position) } else { Fill::Null });
        Ok(())
    }

    /// Returns whether the table may have got a column before the user changed the spelling. No source notices that.
    fn has_former_name(&self, column: &Column) -> bool {
        let former_name = column_name(&column.source_name, self.source.former_spelling);
        let is_left_over =
            position_of(self.current, &former_name).is_some() && self.source_column(&former_name).is_none();

        former_name != column.name && is_left_over
    }

    /// The field keeps its ID only if readers can still use the existing files.
    fn successor(&mut self, index: usize, column: &Column, new: &ColumnType) -> NestedField {
        let field = NestedField { name: column.name.clone(), ..NestedField::clone(&self.old_fields()[index]) };

        match ColumnType::from_iceberg(&field.field_type) {
            Some(old) if old == *new => field,
            Some(old) if old.promotes_to(new) => {
                NestedField { field_type: Box::new(new.to_iceberg(&mut self.last_id)), ..field }
            }
            _ => NestedField { doc: field.doc, ..self.new_field(column, new) },
        }
    }

    fn new_field(&mut self, column: &Column, column_type: &ColumnType) -> NestedField {
        self.last_id += 1;

        NestedField::optional(self.last_id, &column.name, column_type.to_iceberg(&mut self.last_id))
    }

    /// Every column becomes optional, because an event may lack its value.
    fn push(&mut self, field: NestedField, fill: Fill) {
        self.fields.push(Arc::new(NestedField { required: false, ..field }));
        self.fills.push(fill);
    }

    fn mark_for_backfill(&mut self, cause: String) {
        self.backfill_cause.get_or_insert(cause);
    }

    fn old_fields(&self) -> &'a [NestedFieldRef] {
        self.current.as_struct().fields()
    }

    fn source_column(&self, name: &str) -> Option<&'a Column> {
        self.source.columns.iter().find(|column| column.name == name)
    }
}

impl Column {
    fn default_value(&self) -> &Value {
        self.schema.default_value().unwrap_or(&Value::Null)
    }
}

fn writable_type(field: &NestedField) -> Result<ColumnType> {
    ColumnType::from_iceberg(&field.field_type).ok_or_else(|| {
        Error::other(format!(
            "the sink cannot write the type {} of the column {}. Drop the Iceberg table, so that the sink creates it",
            field.field_type, field.name
        ))
    })
}

fn arrow_type(column_type: &ColumnType) -> Result<arrow_schema::DataType> {
    Ok(type_to_arrow_type(&column_type.to_iceberg(&mut 0))?)
}
