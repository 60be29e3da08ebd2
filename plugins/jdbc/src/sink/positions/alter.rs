//! Reads the target's catalog for an [`Alteration`], and runs the statements that [`shapes`] derives from it.

use std::collections::HashSet;
use std::slice;

use connect_api::Condition;
use connect_api::tables::Difference;
use connect_change_events::shape::{CustomType, QualifiedName};
use connect_change_events::{SourceTable, is_own_table};
use connect_positions::{Alteration, Failure, FailureKind, Reshape, Work};
use connect_sql::database::{DDL_LOGGER, SINK_LOCK_TIMEOUT};
use connect_sql::dialect::{self, mysql_size};
use connect_sql::table::{TableDetails, TableFacts};
use connect_sql::write::Prelude;
use connect_sql::{ErrorReason, Product, Result, Select, SqlError, Table, TableName};

use super::{SqlStore, table_name};
use crate::sink::evolution::Evolution;
use crate::sink::memos::{forget_notes, note_retyped, store_error};
use crate::sink::shapes::postgres::catalog::Catalog;
use crate::sink::shapes::postgres::{self, Planner, collations};
use crate::sink::shapes::{self, Conversion, RetypedColumn, Script, ShapeChange, fragments};
use crate::sink::table_cache::check_triggers;
use crate::sink::tables::comparable_name;
use crate::sink::targets::read_event;
use crate::sink::work_table::read_table;

/// PostgreSQL's errors for a missing cast, an index that does not suit a type, and overlapping partitions.
const CONVERSION_STATES: [&str; 5] = ["42846", "42804", "42883", "42704", "42P17"];
/// Its errors for a change that a view, a foreign key or the like prevents.
const OBSTACLE_STATES: [&str; 3] = ["2BP01", "0A000", "23503"];
/// MySQL's errors for a value or a default that does not suit a type, besides the errors of rows.
const CONVERSION_NUMBERS: [u16; 3] = [1067, 1416, 3144];

impl SqlStore {
    pub(super) async fn alter(&mut self, work: &Work<'_>, alteration: &Alteration) -> std::result::Result<(), Failure> {
        let result = match alteration {
            Alteration::Reshape(reshape) => Box::pin(self.reshape(work, reshape)).await,
            Alteration::Rename { from, to } => {
                Box::pin(self.remove(work, table_name(from), Some(table_name(to)))).await
            }
            Alteration::Drop(table) => Box::pin(self.remove(work, table_name(table), None)).await,
            Alteration::AddKey { table, key } => {
                Box::pin(self.add_key(work, &table_name(table), key)).await.map(|()| Outcome::Committed)
            }
        };

        match result.map_err(SqlError::into_non_row_error)? {
            Outcome::Committed => Ok(()),
            Outcome::NeedsCopy(cause) => Err(Failure::new(FailureKind::NeedsCopy, SqlError::data(cause).into())),
        }
    }

    /// Looks tables up. A partition of a copied table does not count, because the source has detached it if another
    /// table needs its name.
    pub(super) async fn find_tables(&mut self, names: &[TableName]) -> Result<Vec<Option<TableFacts>>> {
        let mut found = self.writer.database.inspect(names).await?;

        let partitions = found.iter().flatten().filter(|facts| facts.is_partition && self.follows_shapes);
        let partitions: Vec<QualifiedName> = partitions.map(|facts| qualified(&facts.name, "")).collect();

        if !partitions.is_empty() {
            let catalog = Box::pin(self.catalog(None, &partitions, &[])).await?;

            for facts in &mut found {
                facts.take_if(|facts| catalog.is_copied_partition(&qualified(&facts.name, "")));
            }
        }
        Ok(found)
    }

    async fn reshape(&mut self, work: &Work<'_>, reshape: &Reshape) -> Result<Outcome> {
        let record = &work.records[0];
        let undefined = || SqlError::new(ErrorReason::Rejected, "the event with its shape has no columns");

        let event = read_event(record)?.ok_or_else(undefined)?;
        let [_, Some(target)] = self.targets.targets_for_event(record, &event)? else { return Err(undefined()) };

        self.claims.claim(&target.table, &work.row.topic, event.table)?;
        self.writer.tables.reset(&target.table);

        let facts = self.find_tables(slice::from_ref(&target.table)).await?.pop().flatten();
        if facts.is_none() && work.existing.contains(&reshape.table) {
            return Err(SqlError::fenced());
        }

        let dialect = self.writer.database.dialect();
        let key_collation = self.writer.database.unicode_key_collation(&target.table).await?;
        let evolution = Evolution { dialect, target: &target, key_collation: &key_collation, has_shapes: true };
        let change = ShapeChange { shape: &reshape.shape, previous: reshape.previous.as_deref(), evolution };

        let outcome = match dialect.product {
            Product::Postgres => Box::pin(self.reshape_postgres(work, reshape, &change, event.table, facts)).await?,
            Product::MySql | Product::Sqlite => Box::pin(self.reshape_derived(work, reshape, &change)).await?,
        };

        self.writer.reports.types.forget(&target.table);
        self.writer.reports.written(&target, record);
        Ok(outcome)
    }

    async fn reshape_postgres(
        &mut self,
        work: &Work<'_>,
        reshape: &Reshape,
        change: &ShapeChange<'_>,
        source: SourceTable<'_>,
        facts: Option<TableFacts>,
    ) -> Result<Outcome> {
        let table = &change.evolution.target.table;
        let mut names = vec![self.qualify(facts.as_ref().map_or(table, |facts| &facts.name)).await?];

        for QualifiedName { schema, name } in change.shape.partitions.iter().map(|partition| &partition.name) {
            let partition = SourceTable { schema: Some(schema), name, ..source };
            let mut mapped = self.targets.names().table_for_source(&work.records[0].topic, partition)?;

            // The table is named after its topic.
            if mapped == *table {
                mapped.name.clone_from(name);
            }
            names.push(qualified(&mapped, &names[0].schema));
        }

        let mut types = &[][..];
        if source.is_postgres() {
            fragments::validate(change.shape)?;
            types = &change.shape.types;
        }

        // A new label cannot be used in the transaction that adds it, and probes need the schema.
        let mut catalog = self.catalog(facts.as_ref(), &names, types).await?;
        self.run_ahead(work, &postgres::provide_schema(&catalog, &names[0])).await?;

        for stated in types {
            if self.run_ahead(work, &postgres::types::plan(&catalog, stated, change.previous)).await? {
                catalog = self.catalog(facts.as_ref(), &names, types).await?;
            }
        }

        let described = match &facts {
            Some(facts) if !source.is_postgres() => self.describe(&facts.name).await?,
            _ => None,
        };

        let mut planner = Planner {
            change,
            catalog: &catalog,
            name: &names[0],
            partition_names: &names[1..],
            described: described.as_ref(),
            unusable: HashSet::new(),
            missing_collations: Vec::new(),
            changes_collations: false,
            defers_key: reshape.defers_key,
        };
        Box::pin(self.provide_collations(work, &mut planner)).await?;

        for (fragment, probe) in planner.probes(&work.row.id) {
            let prelude = self.hold_position(work).await?;

            match self.execute(prelude, &[probe]).await {
                Err(error) if !error.is_retriable() && !error.is_denied() => {
                    tracing::warn!(%table, fragment, %error, "the target cannot use a part of the table's shape");
                    planner.unusable.insert(fragment);
                }
                Err(error) => return Err(self.writer.explain_wait(table, error).await),
                Ok(()) => {}
            }
        }

        if Box::pin(self.reshape_with_collations(work, reshape, &mut planner)).await? {
            return Ok(Outcome::Committed);
        }
        self.convert(work, reshape, facts.is_some(), &|conversion| planner.plan(conversion)).await
    }

    /// Creates the stated collations that the target lacks, and tells the planner of those that it cannot have.
    async fn provide_collations(&mut self, work: &Work<'_>, planner: &mut Planner<'_>) -> Result<()> {
        for collation in planner.unproven_collations() {
            let mut rejection = self.try_statements(work, &[collations::probe(collation)]).await?;

            if let Some(creation) = collations::creation(planner.catalog, collation).filter(|_| rejection.is_some()) {
                rejection = self.try_statements(work, &creation.statements).await?;
            }

            let health = &self.writer.database.settings().health;
            let QualifiedName { schema, name } = &collation.name;
            let subject = format!("collation {schema}.{name}");

            let Some(error) = rejection else {
                health.clear(&subject);
                continue;
            };

            let message = format!(
                "the target lacks the {subject}, so its columns can sort, compare and compute differently: {}. Create \
                 it, and copy their tables again",
                error.summary()
            );
            health.set(&subject, Condition::info(message));
            planner.missing_collations.push(&collation.name);
        }
        Ok(())
    }

    /// Commits a shape that gives existing columns other collations. Returns false if there are none, or if the table
    /// has to do without them. A view must not stop a table for the sake of its sort order.
    async fn reshape_with_collations(
        &mut self,
        work: &Work<'_>,
        reshape: &Reshape,
        planner: &mut Planner<'_>,
    ) -> Result<bool> {
        let table = &planner.change.evolution.target.table;
        let merging_column = planner.merging_column();
        if planner.change.shape.collations.is_empty() && merging_column.is_none() {
            return Ok(false);
        }

        planner.changes_collations = true;
        let script = planner.plan(Conversion::Cast)?;
        planner.changes_collations = false;

        // The shape before the next copy is another chance.
        if script.backfill_cause.is_some() {
            return Ok(false);
        }

        let health = self.writer.database.settings().health.clone();
        let subject = format!("collations of {table}");
        health.clear(&subject);

        if script.statements == planner.plan(Conversion::Cast)?.statements {
            return Ok(false);
        }

        if reshape.defers_collations && merging_column.is_none() {
            let message = format!(
                "the columns of {table} get the source's collations at its next backfill or schema change, which locks it"
            );
            health.set(&subject, Condition::info(message));
            return Ok(false);
        }

        self.writer.reports.generated.set_missing(table, script.uncomputed.clone());
        match self.run(work, &script).await {
            Err(error) if !error.is_retriable() => {
                let message = format!(
                    "the columns of {table} have other collations than in the source: {}. Then copy it again",
                    error.message_with_statement().trim_end_matches(';')
                );

                match merging_column {
                    Some(column) => {
                        let message = format!("rows that differ only in {column} may be merged, because {message}");
                        self.writer.reports.mark(table, Difference::MissingRows, message);
                    }
                    None => health.set(&subject, Condition::info(message)),
                }
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    /// Runs statements without advancing the position. Returns the error if the target rejects them.
    async fn try_statements(&mut self, work: &Work<'_>, statements: &[String]) -> Result<Option<SqlError>> {
        let prelude = self.hold_position(work).await?;

        match self.execute(prelude, statements).await {
            Err(error) if error.is_retriable() => Err(error),
            result => Ok(result.err()),
        }
    }

    async fn reshape_derived(
        &mut self,
        work: &Work<'_>,
        reshape: &Reshape,
        change: &ShapeChange<'_>,
    ) -> Result<Outcome> {
        loop {
            let existing = self.describe(&change.evolution.target.table).await?;
            let plan = |conversion| shapes::plan_with_derived_types(change, existing.as_ref(), conversion);
            let result = self.convert(work, reshape, existing.is_some(), &plan).await;

            let is_too_wide = result.as_ref().is_err_and(SqlError::is_row_too_large);
            let Some((table, details)) = existing.filter(|_| is_too_wide) else { return result };

            let columns = mysql_size::movable_varchars(&table, &details);
            if columns.is_empty() {
                return result;
            }

            let statement =
                change.evolution.dialect.alter(&table, &details, &dialect::Alteration::ShortenRows(columns));
            self.run_ahead(work, &Script::of(vec![statement])).await?;
        }
    }

    /// Commits the first conversion that the database accepts.
    async fn convert(
        &mut self,
        work: &Work<'_>,
        reshape: &Reshape,
        exists: bool,
        plan: &(dyn Fn(Conversion) -> Result<Script> + Sync),
    ) -> Result<Outcome> {
        let table = table_name(&reshape.table);
        let mut rejected: Option<(Script, SqlError)> = None;

        for conversion in Conversion::ALL {
            let script = plan(conversion)?;
            if rejected.as_ref().is_some_and(|(last, _)| last.statements == script.statements) {
                continue;
            }

            let loss = rejected.filter(|_| conversion.loses_values()).map(|(_, error)| error.summary().to_owned());
            if let Some(cause) = loss.or(script.backfill_cause.clone()).filter(|_| exists && !reshape.may_lose_rows)
                && self.writer.database.has_rows(&table).await?
            {
                return Ok(Outcome::NeedsCopy(cause));
            }

            if (conversion == Conversion::DeleteRows || !reshape.shape.truncated_partitions.is_empty())
                && let Some((_, details)) = self.describe(&table).await?
            {
                check_triggers(&self.writer.database, &details)?;
            }

            for RetypedColumn { name, old_type, new_type } in &script.retyped {
                note_retyped(&self.writer.database.settings().health, &table, name, old_type, new_type);
            }

            self.writer.reports.generated.set_missing(&table, script.uncomputed.clone());
            match self.run(work, &script).await {
                Err(error) if rejects_conversion(&error) => rejected = Some((script, error)),
                result => return result.map(|()| Outcome::Committed),
            }
        }
        Err(rejected.expect("the first conversion is never skipped").1)
    }

    /// Renames a table, or drops it.
    async fn remove(&mut self, work: &Work<'_>, from: TableName, to: Option<TableName>) -> Result<Outcome> {
        let dialect = self.writer.database.dialect();
        let facts = self.find_tables(slice::from_ref(&from)).await?.pop().flatten();
        let mut script = Script::default();

        match (dialect.product, &facts, &to) {
            (_, None, None) => {}
            (_, None, Some(_)) => return Err(SqlError::fenced()),
            (Product::Postgres, Some(facts), _) => {
                let from = qualified(&facts.name, "");
                let mut names = vec![postgres::stand_in(&from)];
                if let Some(to) = &to {
                    names.push(self.qualify(to).await?);
                }

                let catalog = self.catalog(Some(facts), &names, &[]).await?;
                match names.get(1) {
                    Some(to) => postgres::rename_table(&catalog, &from, to, &mut script),
                    None => postgres::drop_table(&catalog, &from, &mut script),
                }
                postgres::pass_on_name(&catalog, &from, &mut script);
            }
            (_, _, None) => script.statements.push(format!("DROP TABLE IF EXISTS {}", dialect.quote_table(&from))),
            (product, _, Some(to)) => {
                // Otherwise a view of any dropped table would fail the statement.
                script.statements.extend((product == Product::Sqlite).then(|| "PRAGMA legacy_alter_table = ON".into()));

                let [from, to] = [&from, to].map(|name| dialect.quote_table(name));
                script.statements.push(format!("ALTER TABLE {from} RENAME TO {to}"));
            }
        }

        to.iter().chain([&from]).for_each(|name| self.writer.tables.reset(name));
        self.run(work, &script).await?;

        if to.is_none() {
            forget_notes(&self.writer.database.settings().health, &from).await;
        }

        self.claims.release(&from);
        self.writer.reports.removed(&from, to.as_ref().filter(|to| !is_own_table(&to.name)));
        self.with_row_security.remove(&from.to_string());
        self.report_row_security();
        Ok(Outcome::Committed)
    }

    /// Runs a script and stores the position.
    async fn run(&mut self, work: &Work<'_>, script: &Script) -> Result<()> {
        let dialect = self.writer.database.dialect();
        let guard = self.position_table().await?.guard(dialect, &[(work.expected_token, work.row.clone())]);
        let prelude = Prelude { guard: Some(guard), statements: Vec::new() };

        self.writer.database.settings().health.tables().flush().await.map_err(store_error)?;

        // MySQL commits before any DDL, which would store the position of a change that may still fail.
        if dialect.product == Product::MySql {
            self.run_ahead(work, script).await?;
            return self.execute(prelude, &[]).await;
        }

        self.execute_script(prelude, script).await
    }

    /// Runs a script without advancing the position. Returns false if it is empty.
    async fn run_ahead(&mut self, work: &Work<'_>, script: &Script) -> Result<bool> {
        if script.statements.is_empty() {
            return Ok(false);
        }

        let prelude = self.hold_position(work).await?;
        self.execute_script(prelude, script).await.map(|()| true)
    }

    async fn hold_position(&mut self, work: &Work<'_>) -> Result<Prelude> {
        Ok(self.position_table().await?.hold(self.writer.database.dialect(), &work.row.id, work.expected_token))
    }

    async fn execute_script(&self, prelude: Prelude, script: &Script) -> Result<()> {
        self.execute(prelude, &script.statements).await.map_err(|error| explain(error, script))?;

        for statement in &script.statements {
            tracing::info!(target: DDL_LOGGER, statement, "changed the schema");
        }
        Ok(())
    }

    async fn execute(&self, mut prelude: Prelude, statements: &[String]) -> Result<()> {
        if self.writer.database.dialect().product == Product::Postgres {
            let ms = SINK_LOCK_TIMEOUT.as_millis();
            prelude
                .statements
                .push(format!("SET LOCAL lock_timeout = {ms}; SET LOCAL standard_conforming_strings = on"));
        }

        prelude.statements.extend_from_slice(statements);
        Box::pin(self.writer.database.write_after(&prelude, &[])).await
    }

    async fn describe(&self, name: &TableName) -> Result<Option<(Table, TableDetails)>> {
        let Some(table) = read_table(&self.writer.database, name).await? else { return Ok(None) };
        let details = Box::pin(self.writer.database.table_details(&table)).await?;

        Ok(Some((table, details)))
    }

    async fn catalog(
        &mut self,
        table: Option<&TableFacts>,
        names: &[QualifiedName],
        types: &[CustomType],
    ) -> Result<Catalog> {
        let json = self.query_text(Catalog::query(table.map(|table| &*table.identity), names, types)).await?;
        let unreadable = |error| SqlError::new(ErrorReason::Rejected, format!("cannot read the catalog: {error}"));

        let mut catalog: Catalog = serde_json::from_str(&json).map_err(unreadable)?;
        if table.is_some() && catalog.table.is_none() {
            return Err(SqlError::fenced());
        }

        // Another task may have claimed them.
        if !catalog.related_tables().all(|name| self.is_copied(name)) {
            self.claims.load().await.map_err(store_error)?;
        }

        catalog.copied = catalog.related_tables().filter(|name| self.is_copied(name)).cloned().collect();
        Ok(catalog)
    }

    fn is_copied(&self, QualifiedName { schema, name }: &QualifiedName) -> bool {
        is_own_table(name) || self.claims.contains(&format!("{schema}.{name}")) || self.claims.contains(name)
    }

    async fn qualify(&self, name: &TableName) -> Result<QualifiedName> {
        if name.schema.is_some() {
            return Ok(qualified(name, ""));
        }

        let select = Select { sql: "SELECT current_schema()::text".to_owned(), ..Select::default() };
        Ok(qualified(name, &self.query_text(select).await?))
    }

    async fn query_text(&self, select: Select) -> Result<String> {
        let rows = Box::pin(self.writer.database.fetch_all(&select)).await?;

        Ok(rows.first().and_then(|row| row.values[0].as_str()).unwrap_or_default().to_owned())
    }
}

enum Outcome {
    Committed,
    /// Has the cause.
    NeedsCopy(String),
}

fn qualified(table: &TableName, default_schema: &str) -> QualifiedName {
    let schema = table.schema.as_deref().unwrap_or(default_schema).to_owned();

    QualifiedName { schema, name: comparable_name(Product::Postgres, &table.name) }
}

fn rejects_conversion(error: &SqlError) -> bool {
    // SQLite's errors have no state, and an event trigger's are not about the rows.
    let is_about_rows = error.reason() == ErrorReason::Data && !error.sqlstate().starts_with("P0");

    is_about_rows
        || CONVERSION_STATES.contains(&error.sqlstate())
        || error.number().is_some_and(|number| CONVERSION_NUMBERS.contains(&number))
}

/// Adds the cause and the statement that lets the table continue.
fn explain(error: SqlError, script: &Script) -> SqlError {
    if error.reason() == ErrorReason::Contention && !error.is_fenced() {
        return error.with_context("waiting for another session to release its lock");
    }
    if error.is_retriable() || script.statements.is_empty() {
        return error;
    }

    if error.sqlstate() == "42P16" && error.summary().contains("inherited") {
        return error
            .with_context("it waits for its parent to change, or for ALTER TABLE ... NO INHERIT in the target");
    }

    let is_key_mismatch = error.sqlstate() == "42804" && error.summary().starts_with("foreign key");
    if script.obstacles.is_empty() || !(is_key_mismatch || OBSTACLE_STATES.contains(&error.sqlstate())) {
        return error
            .with_context("it cannot follow the source's schema")
            .with_failed_ddl(script.statements.join("; "));
    }

    let (names, drops): (Vec<&str>, Vec<&str>) = script.obstacles.iter().map(|(name, sql)| (&**name, &**sql)).unzip();
    let message = format!("it cannot follow the source's schema because of {}: {}", names.join(", "), error.summary());

    SqlError::new(ErrorReason::Rejected, message).with_statement(drops.join("; "))
}
