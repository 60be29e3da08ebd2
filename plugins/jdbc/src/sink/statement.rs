//! Holds the rows of one statement, with the columns and values that the table gets.

use std::borrow::Cow;
use std::sync::Arc;

use connect_api::Value;
use connect_sql::table::TableDetails;
use connect_sql::write::{Prelude, TransactionEnd};
use connect_sql::{Database, Product, Result, Table, TableName, Write, WriteAction};

use super::cells::Binding;
use super::layout::ColumnField;
use super::nul;
use super::tables::ResolvedTarget;
use super::targets::SinkTarget;

/// The rows of one statement.
pub(super) struct StatementRows<'a> {
    pub table: Arc<Table>,
    pub action: WriteAction,
    /// The names of the columns, keys first.
    pub columns: Vec<String>,
    pub key_count: usize,
    /// The position of a column in which NUL characters were replaced.
    pub replaced_nul: Option<usize>,
    /// The field of each column that is filled from the records.
    fields: Vec<&'a ColumnField>,
    /// The records' values, in row-major order.
    values: Vec<&'a Value>,
    /// Values that take the place of those at these indexes.
    converted: Vec<(usize, Value)>,
    /// Whether an upsert is written as a delete and an insert.
    replaces: bool,
    /// Whether an upsert is tried as a plain insert.
    inserts: bool,
    /// Whether [`gather_deletes`] may move the statement.
    may_move: bool,
}

impl<'a> StatementRows<'a> {
    /// Converts the values of a target's rows, and skips omitted values and generated columns.
    pub fn new(
        product: Product,
        action: WriteAction,
        target: &'a SinkTarget,
        resolved: ResolvedTarget,
        values: &[&'a Value],
    ) -> Result<Self> {
        let ResolvedTarget { table, keys, non_keys } = resolved;
        let change = &target.change;
        let names: Vec<String> = keys.into_iter().chain(non_keys).collect();
        let fields = &target.layout.fields;

        let is_written = |index: &usize| {
            let is_generated = || table.column(&names[*index]).is_some_and(|column| column.is_generated);
            let is_omitted = action != WriteAction::Insert && target.omits(&fields[*index]);

            fields[*index].is_key || !(is_omitted || change.is_captured && is_generated())
        };
        let written: Vec<usize> = (0..fields.len()).filter(is_written).collect();
        let values = match written.len() == fields.len() {
            true => values.to_vec(),
            false => values.chunks(fields.len()).flat_map(|row| written.iter().map(|index| row[*index])).collect(),
        };

        let mut rows = StatementRows {
            columns: written.iter().map(|index| names[*index].clone()).collect(),
            key_count: if action == WriteAction::DeleteOne { written.len() } else { target.layout.key_count() },
            fields: written.iter().map(|index| &fields[*index]).collect(),
            table,
            action,
            values,
            converted: vec![],
            replaced_nul: None,
            replaces: false,
            inserts: false,
            may_move: false,
        };
        rows.converted = rows.convert(product, change.origin.is_some())?;

        if target.is_from_binlog() && !change.is_definition {
            rows.fit_mysql_values(product)?;
        }
        Ok(rows)
    }

    /// Replaces NUL characters, except in a key, where that could merge two rows.
    fn fit_mysql_values(&mut self, product: Product) -> Result<()> {
        let mut replaced = Vec::new();

        for (position, binding) in self.bindings(product) {
            let mut cells = self.values.iter().enumerate().skip(position).step_by(self.columns.len());
            if binding.field.is_key {
                cells.try_for_each(|(_, value)| binding.check_key(value))?;
                continue;
            }

            let replace = match product {
                Product::Postgres if binding.capacity.is_string() => nul::replace_in_text,
                Product::Postgres if binding.column.type_word() == "jsonb" => nul::replace_in_json,
                _ => continue,
            };
            replaced.extend(cells.filter_map(|(index, value)| Some((index, Value::from(replace(value.as_str()?)?)))));
        }

        self.replaced_nul = replaced.first().map(|(index, _)| index % self.columns.len());
        self.converted.append(&mut replaced);
        Ok(())
    }

    fn convert(&self, product: Product, replicates: bool) -> Result<Vec<(usize, Value)>> {
        let mut converted = vec![];

        for (position, binding) in self.bindings(product).filter(|(_, binding)| binding.needs_conversion(replicates)) {
            for index in (position..self.values.len()).step_by(self.columns.len()) {
                converted.push((index, binding.convert(self.values[index])?));
            }
        }
        Ok(converted)
    }

    /// Returns each field with its column, and their position in a row.
    pub fn bindings(&self, product: Product) -> impl Iterator<Item = (usize, Binding<'_>)> {
        let pairs = self.fields.iter().zip(&self.columns).enumerate();

        pairs.filter_map(move |(position, (field, name))| {
            Some((position, Binding::new(product, field, self.table.column(name)?)))
        })
    }

    pub fn keys(&self) -> &[String] {
        &self.columns[..self.key_count]
    }

    /// Returns the values to write, in row-major order.
    pub fn values(&self) -> Cow<'_, [&Value]> {
        let mut values = Cow::Borrowed(&self.values[..]);

        for (index, value) in &self.converted {
            values.to_mut()[*index] = value;
        }
        values
    }

    /// Adds a column to a statement that has one row.
    pub fn push_column(&mut self, name: String, value: Value) {
        self.columns.push(name);
        self.converted.push((self.values.len(), value));
        self.values.push(&Value::Null);
    }

    /// Replaces all but the first `count` values with null.
    pub fn keep_values(&mut self, count: usize) {
        self.converted.extend((count..self.values.len()).map(|index| (index, Value::Null)));
    }

    /// Chooses how to write upserts that the database's own statement would get wrong. `is_partial` says that the rows
    /// lack omitted values.
    pub fn choose_upsert(&mut self, product: Product, details: &TableDetails, replicates: bool, is_partial: bool) {
        if self.action != WriteAction::Upsert {
            return;
        }

        let non_keys = &self.columns[self.key_count..];
        let columns = || self.table.columns.iter();
        // MySQL updates the row that conflicts in any unique index, and PostgreSQL cannot update an identity.
        let needs_replace = replicates
            && (!details.has_unique_key(self.keys())
                || product == Product::MySql && details.unique_keys.len() > 1
                || columns().any(|column| column.is_always_identity && non_keys.contains(&column.name)));

        // Constraints are checked for the row to insert, even if it becomes an update.
        let lacks_required = || columns().any(|column| column.is_required() && !self.columns.contains(&column.name));
        if is_partial && (replicates || lacks_required()) {
            self.action = WriteAction::Update;
        } else {
            self.replaces = needs_replace;
        }
    }

    /// Reduces a delete and an insert to the insert, for rows that the table is known to lack.
    pub fn skip_delete(&mut self) {
        if std::mem::take(&mut self.replaces) {
            self.action = WriteAction::Insert;
        }
    }

    /// Tries an upsert as an insert, which is faster and can use `COPY`. The key rejects it if a row exists.
    pub fn expect_new_rows(&mut self) {
        self.inserts = self.action == WriteAction::Upsert && !self.replaces;
    }

    /// Undoes [`Self::expect_new_rows`]. Returns whether that changes the statement.
    pub fn expect_existing_rows(&mut self) -> bool {
        std::mem::take(&mut self.inserts)
    }

    /// Lets a statement for a table without a key change places with its neighbours, unless the table would notice.
    pub fn allow_moving(&mut self, details: &TableDetails) {
        self.may_move = details.unique_keys.is_empty() && !details.fires_triggers;
    }

    /// Undoes [`Self::allow_moving`]. Returns whether that can change the order of the statements.
    pub fn keep_order(&mut self) -> bool {
        std::mem::take(&mut self.may_move) && self.action == WriteAction::DeleteOne
    }

    /// Writes an upsert of several rows as a delete and an insert, so that they can exchange unique values.
    pub fn allow_swaps(&mut self) {
        self.replaces |= self.action == WriteAction::Upsert && self.values.len() > self.columns.len();
    }

    pub fn as_write<'w>(&'w self, action: WriteAction, values: &'w [&'w Value]) -> Write<'w> {
        let (keys, non_keys) = self.columns.split_at(self.key_count);
        let non_keys = if action == WriteAction::Delete { &[] } else { non_keys };

        Write { table: &self.table, action, keys, non_keys, values }
    }
}

/// How a transaction begins and ends.
#[derive(Clone, Copy)]
pub(super) enum Frame<'a> {
    Plain(TransactionEnd),
    /// It begins with the prelude, and is committed after these further writes.
    Guarded(&'a Prelude, &'a [Write<'a>]),
}

/// A write, and the statement that has its table and columns.
struct Part<'a> {
    statement: &'a StatementRows<'a>,
    action: WriteAction,
    values: Cow<'a, [&'a Value]>,
}

impl Part<'_> {
    fn can_merge(&self, other: &Part<'_>) -> bool {
        self.action == other.action && self.statement.columns == other.statement.columns
    }
}

/// Moves the deletes from a table without a key after its inserts, so that the target scans it once for all of them.
/// Each update of such a table is a delete and an insert. The result is the same if every delete finds its row, which
/// holds for the `checked_tables`.
fn gather_deletes<'a>(parts: Vec<Part<'a>>, checked_tables: &[TableName]) -> Vec<Part<'a>> {
    let can_move = |part: &Part<'_>| part.statement.may_move && checked_tables.contains(&part.statement.table.name);

    let mut gathered: Vec<Part<'a>> = Vec::with_capacity(parts.len());
    let mut parts = parts.into_iter().peekable();

    while let Some(first) = parts.next() {
        if first.action != WriteAction::DeleteOne || !can_move(&first) {
            gathered.push(first);
            continue;
        }

        let table = &first.statement.table.name;
        let is_neighbour = |part: &Part<'_>| part.statement.table.name == *table && can_move(part);

        let (mut inserts, mut deletes) = (Vec::new(), vec![first]);
        while let Some(part) = parts.next_if(is_neighbour) {
            let group = if part.action == WriteAction::DeleteOne { &mut deletes } else { &mut inserts };

            match group.last_mut().filter(|last| last.can_merge(&part)) {
                Some(last) => last.values.to_mut().extend_from_slice(&part.values),
                None => group.push(part),
            }
        }

        gathered.append(&mut inserts);
        gathered.append(&mut deletes);
    }
    gathered
}

/// Runs statements in one transaction.
pub(super) async fn run_all(database: &Database, statements: &[StatementRows<'_>], frame: Frame<'_>) -> Result<()> {
    let values: Vec<Cow<'_, [&Value]>> = statements.iter().map(StatementRows::values).collect();

    let mut parts = vec![];
    for (statement, values) in statements.iter().zip(&values) {
        if statement.replaces {
            let rows = statement.as_write(WriteAction::Upsert, values).last_row_per_key();
            let keys = rows.iter().flat_map(|row| &row[..statement.key_count]).copied().collect();

            parts.push(Part { statement, action: WriteAction::Delete, values: Cow::Owned(keys) });
            parts.push(Part { statement, action: WriteAction::Insert, values: Cow::Owned(rows.concat()) });
        } else {
            let action = if statement.inserts { WriteAction::Insert } else { statement.action };
            parts.push(Part { statement, action, values: Cow::Borrowed(&values[..]) });
        }
    }

    if let Frame::Guarded(Prelude { guard: Some(guard), .. }, _) = frame {
        parts = gather_deletes(parts, &guard.checked_tables);
    }

    let writes: Vec<Write<'_>> = parts.iter().map(|part| part.statement.as_write(part.action, &part.values)).collect();
    match frame {
        Frame::Plain(end) => database.write_transaction(&writes, end).await,
        Frame::Guarded(prelude, further) => database.write_after(prelude, &[&writes, further].concat()).await,
    }
}
