//! Reads both sides of a table as rows in normal form. A row of the source ends with its version.

use connect_api::{ConnectError, Result, Value};
use twox_hash::XxHash3_64;

use crate::column_rule::ColumnRule;
use crate::interfaces::{EventKind, Key, RowStream, TargetTable};
use crate::normal_form::Form;
use crate::plan::{Destination, TablePlan, parts};
use crate::rows::{Row, RowBatch, decode};
use crate::run::Verifier;
use crate::sieve::Side;

pub(crate) struct TableReader {
    pub plan: TablePlan,
    target: Box<dyn TargetTable>,
    forms: Vec<Form>,
    /// The source column with whose text each column can be compared.
    text_origins: Vec<Option<usize>>,
    /// See [`TablePlan::key_order`]. Empty if the source cannot find a row by its key in the target.
    key_order: Vec<usize>,
}

impl TableReader {
    pub fn new(plan: TablePlan, target: Box<dyn TargetTable>) -> Result<TableReader> {
        let mut forms = Vec::new();
        let mut text_origins = Vec::new();
        for (index, column) in plan.columns.iter().enumerate() {
            let rule = target.rule(index);
            forms.push(rule.form.clone());
            text_origins.push(column.origin.filter(|_| column.keeps_type && rule.uses_source_value));
        }

        for (index, origin) in plan.generated.iter().enumerate() {
            forms.push(target.rule(plan.columns.len() + index).form.clone());
            text_origins.push(Some(*origin));
        }

        let mut key_order = plan.key_order()?;
        let is_reversible = forms[..plan.layout.key_count].iter().all(Form::is_reversible);
        if !is_reversible || key_order.iter().any(|column| text_origins[*column].is_none()) {
            key_order.clear();
        }

        Ok(TableReader { plan, target, forms, text_origins, key_order })
    }

    pub fn width(&self) -> usize {
        self.forms.len()
    }

    /// Returns whether the target computes a column, so that the sink never writes it.
    pub fn is_generated(&self, column: usize) -> bool {
        self.target.is_generated(column)
    }

    /// Returns a row's ID, its encoded key, and the hash of all its values.
    pub fn identify<'a>(&self, row: Row<'a>) -> (u64, &'a [u8], u64) {
        let key = row.encoded(0..self.plan.layout.key_count);
        let hash = XxHash3_64::oneshot(row.encoded(0..self.width()));

        (if key.is_empty() { hash } else { XxHash3_64::oneshot(key) }, key, hash)
    }

    /// Returns the key by which a side finds a row, if there is one.
    pub fn key_for(&self, side: Side, encoded: &[u8]) -> Option<Key> {
        let key: Key = decode(encoded).map(|cell| String::from_utf8(cell?.to_vec()).ok()).collect::<Option<_>>()?;

        let key = match side {
            Side::Source if key.iter().zip(&self.forms).any(|(cell, form)| form.is_ambiguous(cell)) => return None,
            Side::Source => self.key_order.iter().map(|column| key[*column].clone()).collect(),
            Side::Target if self.target.can_look_up() => key,
            Side::Target => return None,
        };
        (!key.is_empty()).then_some(key)
    }

    /// Stops using keys in the source, also for a repair.
    pub fn distrust_keys(&mut self) {
        self.key_order.clear();
    }

    pub async fn open(&self, side: Side, keys: Option<&[Key]>) -> Result<Box<dyn RowStream>> {
        match side {
            Side::Source => self.plan.source.read(keys).await,
            Side::Target => self.target.read(keys).await,
        }
    }

    pub async fn scan(&self, side: Side) -> Result<Box<dyn RowStream>> {
        match side {
            Side::Source => self.plan.source.scan().await,
            Side::Target => self.target.scan().await,
        }
    }

    pub fn normalize(&mut self, verifier: &mut Verifier, side: Side, batch: &RowBatch) -> Result<RowBatch> {
        let mut out = batch.with_same_capacity(self.width() + usize::from(side == Side::Source));
        let needs_events = verifier.depends_on_rows() || self.text_origins.contains(&None);

        for row in batch.rows() {
            if side == Side::Source && self.has_reformatted_key(row) {
                self.distrust_keys();
            }

            match side {
                Side::Target => self.push_stored(row, &mut out),
                Side::Source if needs_events => self.push_transformed(verifier, row, &mut out)?,
                Side::Source => self.push_original(row, &mut out),
            }
        }

        Ok(out)
    }

    /// Returns whether the source has a UUID of the key in another notation, and would not find it by its normal form.
    fn has_reformatted_key(&self, row: Row<'_>) -> bool {
        self.key_order.iter().filter(|column| self.forms[**column] == Form::Uuid).any(|column| {
            let Some(origin) = self.text_origins[*column] else { return false };
            let cell = row.cell(origin).unwrap_or_default();

            let [exact, normal] = [Form::Exact, Form::Uuid].map(|form| {
                let mut text = Vec::new();
                self.plan.source.normalize(origin, &form, cell, &mut text);
                text
            });
            exact != normal
        })
    }

    fn push_stored(&self, row: Row<'_>, out: &mut RowBatch) {
        for column in 0..self.width() {
            match row.cell(column) {
                Some(text) => out.push_with(|out| self.target.normalize(column, text, out)),
                None => out.push(None),
            }
        }
    }

    fn push_original(&self, row: Row<'_>, out: &mut RowBatch) {
        for (column, origin) in self.text_origins.iter().enumerate() {
            match origin {
                Some(origin) => self.push_source_value(column, row, *origin, out),
                None => out.push(None),
            }
        }

        out.push(row.cell(self.plan.source.shape().columns.len()));
    }

    /// Uses the result of the transformations only for the values that they change.
    fn push_transformed(&mut self, verifier: &mut Verifier, row: Row<'_>, out: &mut RowBatch) -> Result<()> {
        let shape = self.plan.source.shape();
        let event = self.plan.source.event(row, EventKind::Read)?;
        let Destination::Sink(record) = verifier.send(event.clone(), EventKind::Read)? else { return Ok(()) };

        let values = verifier.target.values(&record)?;
        if record.topic != self.plan.sample.topic || values.len() != self.plan.layout.fields.len() {
            return Err(ConnectError::config("the transformations give its rows different topics or fields"));
        }

        let mut originals = vec![&Value::Null; shape.columns.len()];
        for (value, origin) in parts(shape, &event).flat_map(|(part, columns)| part.values().iter().zip(columns)) {
            originals[*origin] = value;
        }

        for (index, column) in self.plan.columns.iter().enumerate() {
            let value = &values[column.field];
            let is_default = self.plan.layout.fields[column.field].1.default_value() == Some(value);

            let text_origin = column.origin.filter(|origin| match originals[*origin] {
                // A default in place of a null is a loss, and so is a null in place of an unconvertible value.
                Value::Null => value.is_null() || is_default,
                original => self.text_origins[index].is_some() && original == value,
            });
            match text_origin {
                Some(origin) => self.push_source_value(index, row, origin, out),
                None if value.is_null() => out.push(None),
                None => {
                    let text = self.target.format(index, value)?;
                    out.push_with(|out| self.forms[index].write(text.as_bytes(), out));
                }
            }

            if text_origin.is_none() && self.key_order.contains(&index) {
                self.key_order.clear();
            }
        }

        for (index, origin) in self.plan.generated.iter().enumerate() {
            self.push_source_value(self.plan.columns.len() + index, row, *origin, out);
        }

        out.push(row.cell(shape.columns.len()));
        Ok(())
    }

    fn push_source_value(&self, column: usize, row: Row<'_>, origin: usize, out: &mut RowBatch) {
        let counts_as_null =
            |cell: &[u8]| cell == ColumnRule::ZERO_DATE_CELL && !self.target.rule(column).keeps_zero_dates;

        match row.cell(origin).filter(|cell| !counts_as_null(cell)) {
            Some(text) => out.push_with(|out| self.plan.source.normalize(origin, &self.forms[column], text, out)),
            None => out.push(None),
        }
    }
}
