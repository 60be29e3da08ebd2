//! Lets a verification read the sink's tables. It maps records to columns as a task does, but writes nothing.
//!
//! `column` describes a column and normalizes its values, and `scan` reads them.

mod column;
mod scan;

use std::sync::Arc;

use connect_api::tables::Difference;
use connect_api::{ConnectError, Props, Result, SinkRecord, Value, async_trait, schema};
use connect_change_events::FieldType;
use connect_copy::{
    ColumnRule, ColumnType, ComparedField, Key, RowStream, SourceColumn, Target, TargetLayout, TargetTable,
};
use connect_sql::dialect::postgres_names::{hashed, preferred};
use connect_sql::target_settings::INSERT_MODE;
use connect_sql::text::write_value;
use connect_sql::{Column, Dialect, Product, Table, WriteAction, Zone};

use super::cells::Binding;
use super::layout::ColumnField;
use super::settings::{DELETE_STALE_ROWS, SinkSettings};
use super::tables::find_column;
use super::targets::{SinkTarget, TargetCache, read_event};
pub(super) use column::ComparedColumn;
use scan::{Query, Scanner};

/// The field with which `ExtractNewRecordState` marks a deleted row, instead of deleting it.
const DELETED_FIELD: &str = "__deleted";

/// Returns the database of a sink with these resolved settings. It connects on demand.
pub fn verification_target(props: &Props) -> Result<Box<dyn Target>> {
    let settings = SinkSettings::parse(props)?;
    if settings.action != WriteAction::Upsert {
        let message = format!("only a sink with {INSERT_MODE}=replicate or upsert keeps a copy that can be compared");
        return Err(ConnectError::config(message).with_setting(INSERT_MODE));
    }
    if settings.mapping.delete_enabled && !settings.deletes_stale_rows {
        let message = format!("with {DELETE_STALE_ROWS}=false, the tables also have rows from elsewhere");
        return Err(ConnectError::config(message).with_setting(DELETE_STALE_ROWS));
    }

    Ok(Box::new(SinkDatabase {
        targets: TargetCache::new(&settings),
        scanner: Arc::new(Scanner::new(&settings.database)),
        replicates: settings.replicates(),
        deletes_stale_rows: settings.deletes_stale_rows,
        ignores_deletes: !settings.mapping.delete_enabled,
        accepts_rounding: settings.accepts_rounding,
        follows_shapes: settings.follows_shapes,
    }))
}

struct SinkDatabase {
    targets: TargetCache,
    scanner: Arc<Scanner>,
    replicates: bool,
    deletes_stale_rows: bool,
    ignores_deletes: bool,
    accepts_rounding: bool,
    follows_shapes: bool,
}

impl SinkDatabase {
    fn target_of(&mut self, record: &SinkRecord) -> Result<Arc<SinkTarget>> {
        if !self.replicates {
            return Ok(self.targets.target_for(record)?);
        }

        let ignored = || ConnectError::data("the sink ignores its records");
        let event = read_event(record)?.ok_or_else(ignored)?;
        let [_, written] = self.targets.targets_for_event(record, &event)?;
        written.ok_or_else(ignored)
    }

    async fn table_expression(&self, table: &Table) -> Result<String> {
        let database = &self.scanner.database;
        let product = database.dialect().product;
        let name = Dialect::new(product).quote_table(&table.name);

        let has_heirs = product == Product::Postgres && database.table_details(table).await?.has_heirs;
        Ok(if has_heirs { format!("ONLY {name}") } else { name })
    }
}

#[async_trait]
impl Target for SinkDatabase {
    fn set_background(&mut self) {
        self.scanner.set_background();
    }

    fn set_memo_keys(&mut self, keys: Vec<String>) {
        self.targets.set_claimed_tables(keys);
    }

    fn applies_copy_markers(&self) -> bool {
        self.replicates && self.deletes_stale_rows
    }

    fn intended_differences(&self) -> Vec<Difference> {
        let kept_rows = self.ignores_deletes.then_some(Difference::ExtraRows);
        let rounded_values = self.accepts_rounding.then_some(Difference::WrongValues);

        kept_rows.into_iter().chain(rounded_values).collect()
    }

    fn layout(&mut self, record: &SinkRecord) -> Result<TargetLayout> {
        let target = self.target_of(record)?;
        let fields =
            target.layout.fields.iter().map(|field| (field.source_name().to_owned(), field.schema.clone())).collect();

        Ok(TargetLayout { table: target.table.to_string(), fields, key_count: target.layout.key_count() })
    }

    fn values(&mut self, record: &SinkRecord) -> Result<Vec<Value>> {
        let target = self.target_of(record)?;
        let coordinates = target.layout.kafka_coordinates(record);

        Ok(target.layout.row(record, coordinates.as_ref()).cloned().collect())
    }

    async fn open(&mut self, record: &SinkRecord, fields: &[ComparedField]) -> Result<Box<dyn TargetTable>> {
        let target = self.target_of(record)?;
        let settings = self.scanner.database.settings();

        let table = self.scanner.database.table(&target.table).await?;
        let from = match &table {
            Some(table) => Some(self.table_expression(table).await?),
            None => None,
        };

        let mut columns = Vec::new();
        for compared in fields {
            let field = &target.layout.fields[compared.position];
            let column = table.as_ref().and_then(|table| find_column(table, field, &target.layout.fields));
            columns.push(ComparedColumn::new(settings, self.replicates, compared, field, column));
        }

        let dialect = Dialect::new(settings.dialect().product);
        let has_stated_types = self.follows_shapes && dialect.product == Product::Postgres;
        let scanner = self.scanner.clone();
        Ok(Box::new(SinkTable { scanner, dialect, target, table, has_stated_types, from, columns }))
    }
}

struct SinkTable {
    scanner: Arc<Scanner>,
    dialect: Dialect,
    target: Arc<SinkTarget>,
    table: Option<Table>,
    has_stated_types: bool,
    /// The table in a query, if it exists.
    from: Option<String>,
    columns: Vec<ComparedColumn>,
}

impl SinkTable {
    fn key(&self) -> &[ComparedColumn] {
        &self.columns[..self.target.layout.key_count()]
    }

    fn query(&self, keys: Option<&[Key]>) -> Option<Query> {
        let aliased =
            |(index, column): (usize, &ComparedColumn)| format!("{} AS c{index}", column.expression(self.dialect));

        self.from.clone().map(|from| Query {
            columns: self.columns.iter().enumerate().map(aliased).collect(),
            from,
            condition: self.condition(keys),
            is_scan: keys.is_none(),
        })
    }

    fn condition(&self, keys: Option<&[Key]>) -> String {
        let names: Vec<String> = self.key().iter().map(|column| column.definition.name.clone()).collect();
        let literal = |column: usize, text: &str| self.columns[column].literal(self.dialect, text);
        let selection = keys.map_or("1 = 1".to_owned(), |keys| self.dialect.key_condition(&names, keys, literal));

        match self
            .columns
            .iter()
            .find(|column| column.definition.name == DELETED_FIELD && !column.rule.uses_source_value)
        {
            Some(flag) => format!("{selection} AND {} NOT IN ('true', '1')", flag.text_or_empty(self.dialect)),
            None => selection,
        }
    }
}

#[async_trait]
impl TargetTable for SinkTable {
    fn is_complete(&self) -> bool {
        self.columns.iter().all(|column| column.exists)
    }

    fn mismatched_columns(&self, fields: &[ComparedField], generated: &[SourceColumn]) -> Vec<String> {
        let mut names = Vec::new();
        if !self.has_stated_types {
            return names;
        }

        for (field, column) in fields.iter().zip(&self.columns) {
            if field.source_type.as_ref().is_some_and(|source| !has_stated_type(&column.definition, source)) {
                names.push(self.target.layout.fields[field.position].name.clone());
            }
        }

        for SourceColumn { name, column_type } in generated {
            let column = self.table.as_ref().and_then(|table| table.column(name));
            if !column.is_some_and(|column| column.is_generated && has_stated_type(column, column_type)) {
                names.push(name.clone());
            }
        }
        names
    }

    fn substitute_names(&self, column: &str) -> Vec<String> {
        vec![preferred(self.dialect, column), hashed(column)]
    }

    fn other_columns(&self) -> Option<Vec<String>> {
        let Some(table) = &self.table else { return Some(Vec::new()) };

        let fields = &self.target.layout.fields;
        let written: Vec<&Column> = fields.iter().filter_map(|field| find_column(table, field, fields)).collect();
        let others = table.columns.iter().filter(|column| written.iter().all(|it| it.name != column.name));

        Some(others.map(|column| column.name.clone()).collect())
    }

    async fn has_values(&self, column: &str) -> Result<bool> {
        // For a composite value, `IS NOT NULL` would require all of its fields.
        let condition = format!("NOT ({} IS NULL) LIMIT 1", self.dialect.quote(column));
        let query = |from| Query { columns: vec!["'1' AS c0".to_owned()], from, condition, is_scan: false };

        let mut rows = self.scanner.read(self.from.clone().map(query)).await?;
        let mut count = 0;

        while let Some(batch) = rows.next().await? {
            count += batch.rows().len();
        }
        Ok(count > 0)
    }

    fn rule(&self, column: usize) -> &ColumnRule {
        &self.columns[column].rule
    }

    fn add_generated_column(&mut self, source: &SourceColumn, field_type: &FieldType) -> bool {
        let mut field = ColumnField::described(&source.name, &schema::OPTIONAL_STRING);
        field.field_type = field_type.clone();

        let column = self.table.as_ref().and_then(|table| find_column(table, &field, &self.target.layout.fields));
        let is_unused = |column: &&Column| self.columns.iter().all(|other| other.definition.name != column.name);
        let Some(column) = column.filter(is_unused) else { return false };

        // The position only matters for the values of records.
        let compared = ComparedField { position: 0, source_type: Some(source.column_type.clone()) };
        let replicates = true;
        let column = ComparedColumn::new(self.scanner.database.settings(), replicates, &compared, &field, Some(column));

        let needs_postgres = matches!(field_type.element(), FieldType::ServerText(_));
        if !column.rule.uses_source_value || (needs_postgres && self.dialect.product != Product::Postgres) {
            return false;
        }

        self.columns.push(column);
        true
    }

    fn is_generated(&self, column: usize) -> bool {
        self.columns[column].definition.is_generated
    }

    fn can_look_up(&self) -> bool {
        self.key().iter().all(|column| column.can_look_up(self.dialect.product))
    }

    fn format(&self, column: usize, value: &Value) -> Result<String> {
        let column = &self.columns[column];
        let field = &self.target.layout.fields[column.field];
        let convert = || Binding::new(self.dialect.product, field, &column.definition).convert(value);
        let converted = column.needs_conversion.then(convert).transpose()?;

        let mut text = String::new();
        write_value(&mut text, converted.as_ref().unwrap_or(value), &Zone::UTC)?;
        Ok(text)
    }

    fn normalize(&self, column: usize, text: &[u8], out: &mut Vec<u8>) {
        self.columns[column].write_stored(text, out);
    }

    async fn read(&self, keys: Option<&[Key]>) -> Result<Box<dyn RowStream>> {
        Ok(self.scanner.read(self.query(keys)).await?)
    }

    async fn scan(&self) -> Result<Box<dyn RowStream>> {
        self.scanner.scan(self.table.as_ref().map(|table| &table.name), self.query(None)).await
    }
}

/// Ignores the type's schema, which a server prints or omits according to its search path.
fn has_stated_type(column: &Column, source: &ColumnType) -> bool {
    source.stated.as_ref().is_none_or(|stated| stated.rsplit('.').next() == column.type_name.rsplit('.').next())
}
