//! Warns about columns whose values would not reach consumers as they are in the table.

use std::collections::HashMap;

use connect_api::Result;
use connect_capture::first_names;
use tokio_postgres::types::Type;

use super::Checks;
use super::tables::Tables;
use crate::connector::lossy_columns;
use crate::connector::reselect::{self, POST_PROCESSORS};
use crate::connector::session::get;
use crate::connector::watch::SelectedTable;
use crate::records::{INCLUDE_UNKNOWN_DATATYPES, INTERVAL_HANDLING_MODE, Loss, RecordFactory, TYPES_WITH_DEFAULTS};

/// Selects the nullable columns of the tables `$1` that have a default, and an enum type or one of the types `$2`.
const NULLABLE_WITH_DEFAULT: &str = "\
    SELECT a.attrelid, a.attname::text FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid \
    WHERE a.attrelid = ANY($1) AND a.atthasdef AND NOT a.attnotnull AND NOT a.attisdropped \
    AND coalesce(pg_catalog.to_jsonb(a) ->> 'attgenerated', '') = '' \
    AND (t.typtype = 'e' OR t.typname::text = ANY($2)) ORDER BY 1, a.attnum";

/// Selects the columns that can be large, of those tables `$1` that have stored a value outside of its row.
const LARGE_COLUMNS: &str = "\
    SELECT a.attrelid, a.attname::text FROM pg_catalog.pg_attribute a WHERE a.attrelid = ANY(ARRAY(\
    SELECT t FROM pg_catalog.unnest($1) t WHERE (SELECT sum(pg_catalog.pg_relation_size(c.reltoastrelid)) \
    FROM pg_catalog.pg_class c WHERE c.relreplident <> 'f' AND c.reltoastrelid <> 0 \
    AND c.oid = ANY(t || ARRAY(SELECT i.inhrelid FROM pg_catalog.pg_inherits i WHERE i.inhparent = t))) > 0)) \
    AND a.attnum > 0 AND NOT a.attisdropped AND a.attstorage IN ('x', 'e') ORDER BY 1, a.attnum";

const NULLS: &str = "null values";
const FORMATS: &str = "formats";
const LARGE_VALUES: &str = "large values";

impl Checks<'_> {
    pub(super) async fn check_formats(&self, records: &RecordFactory) -> Result<()> {
        let columns = lossy_columns::find(self.session, self.settings, records).await?;
        let names = |loss| first_names(columns.iter().filter(|it| it.loss == loss).map(|it| it.name.clone()));

        let intervals = names(Loss::Months);
        if !intervals.is_empty() {
            let message = format!("the task fails at an interval with months in {intervals}");
            let remedy =
                format!("Set {INTERVAL_HANDLING_MODE}=string to keep months, or numeric to accept an average.");
            self.test.warning(FORMATS, INTERVAL_HANDLING_MODE, message, remedy);
        }

        let unknown = names(Loss::Omitted);
        if !unknown.is_empty() {
            let exception = if self.starts_anew() { "" } else { ", unless it has always omitted that type" };
            let message = format!("the task fails at a value of an unknown type in {unknown}{exception}");
            let remedy = format!("Set {INCLUDE_UNKNOWN_DATATYPES}=true to send them as bytes, or false to omit them.");
            self.test.warning(FORMATS, INCLUDE_UNKNOWN_DATATYPES, message, remedy);
        }
        Ok(())
    }

    /// This must be the last check, because a locked table aborts the test's transaction.
    pub(super) async fn check_values(&self, tables: &Tables, records: &RecordFactory, streams: bool) -> Result<()> {
        let tables: HashMap<u32, &SelectedTable> = tables.intended().map(|table| (table.oid, table)).collect();
        let oids: Vec<u32> = tables.keys().copied().collect();

        let captured = |row: &tokio_postgres::Row| {
            let (table, column) = (*tables.get(&get::<u32>(row, 0).ok()?)?, get::<String>(row, 1).ok()?);
            records.includes_column(table.oid, &table.qualified_name(), &column).then_some((table, column))
        };
        let name = |(table, column): (&SelectedTable, String)| format!("{}.{column}", table.qualified_name());

        if let Some(remedy) = &self.settings.null_remedy {
            let types = TYPES_WITH_DEFAULTS;
            let rows = self
                .session
                .query(NULLABLE_WITH_DEFAULT, &[(&oids, Type::OID_ARRAY), (&types, Type::TEXT_ARRAY)])
                .await?;

            let columns = first_names(rows.iter().filter_map(captured).map(name));
            if !columns.is_empty() {
                let message = format!("the converter replaces NULL with the column's default in {columns}");
                self.test.warning(NULLS, "value.converter", message, format!("Set {remedy}, here and in each sink."));
            }
        }

        if !streams || self.settings.events.skipped.has("u") {
            return Ok(());
        }
        let rows = match self.session.query(LARGE_COLUMNS, &[(&oids, Type::OID_ARRAY)]).await {
            Ok(rows) => rows,
            Err(error) => {
                self.test.skipped(LARGE_VALUES, error.to_string());
                return Ok(());
            }
        };

        let is_omitted = |(table, column): &(&SelectedTable, String)| {
            let gets_full = self.settings.publication.sets_identities && table.identity.allows_full();

            !gets_full
                && !self.settings.identities.sets_full_identity(&table.name.0, &table.name.1)
                && !self.settings.reselection.includes(&table.qualified_name(), column)
        };
        let columns = first_names(rows.iter().filter_map(captured).filter(is_omitted).map(name));
        if !columns.is_empty() {
            let message = format!(
                "updates have a placeholder for unchanged large values of {columns}. The JDBC sink keeps the value \
                 that it has, but other sinks store the placeholder"
            );
            self.test.warning(LARGE_VALUES, POST_PROCESSORS, message, format!("{}.", reselect::REMEDY));
        }
        Ok(())
    }
}
