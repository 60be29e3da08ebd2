//! Warns if a new copy would take a unique index as a key that does not identify each row.

use std::time::{Duration, Instant};

use connect_api::Result;
use connect_capture::definition::MESSAGE_KEY_COLUMNS;
use tokio_postgres::types::Type;

use super::Checks;
use super::tables::Tables;
use crate::connector::catalog::{key_query, never_null};
use crate::connector::session::get;
use crate::copy::SKIP_NULLABLE_KEYS;
use crate::records::RecordFactory;

/// Large tables must not make the test time out. A NULL that it does not find makes its table wait in the sink,
/// or marks it once that row changes.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);
const BEGIN_SEARCH: &str = "SAVEPOINT before_search; SET LOCAL statement_timeout = '1s'";
const END_SEARCH: &str = "ROLLBACK TO SAVEPOINT before_search; RELEASE SAVEPOINT before_search";

impl Checks<'_> {
    pub(super) async fn check_keys(&self, tables: &Tables, records: &RecordFactory) -> Result<()> {
        let is_new_copy = self.settings.publication.is_for_copy && self.slot.is_none();
        if !is_new_copy || records.skips_nullable_indexes() {
            return Ok(());
        }

        let oids: Vec<u32> = tables.intended().map(|table| table.oid).collect();
        let rows =
            self.session.query(&doubtful_keys_query(self.session.version()), &[(&oids, Type::OID_ARRAY)]).await?;
        let started = Instant::now();

        let mut unfit = None;
        let mut has_fit_key = false;

        for row in &rows {
            if records.has_named_key(get(row, 2)?, &get::<Vec<&str>>(row, 3)?) {
                continue;
            }

            let table: String = get(row, 0)?;
            let Some(condition) = get::<Option<String>>(row, 1)? else {
                unfit.get_or_insert(table);
                continue;
            };

            if started.elapsed() < SEARCH_TIME_MAX && self.has_row(&table, &condition).await? {
                self.warn_about_key(
                    SKIP_NULLABLE_KEYS,
                    &table,
                    "has a NULL",
                    format!("Set {SKIP_NULLABLE_KEYS}=true."),
                );
                return Ok(());
            }
            has_fit_key = true;
        }

        // The setting applies to all tables, so a copy must not get it at the cost of a key that works.
        let (setting, remedy) = match has_fit_key {
            true => (
                MESSAGE_KEY_COLUMNS,
                format!("Name its key in {MESSAGE_KEY_COLUMNS}, or set {SKIP_NULLABLE_KEYS}=true."),
            ),
            false => (SKIP_NULLABLE_KEYS, format!("Set {SKIP_NULLABLE_KEYS}=true.")),
        };

        if let Some(table) = unfit {
            self.warn_about_key(setting, &table, "is deferrable, or is not its replica identity", remedy);
        }
        Ok(())
    }

    fn warn_about_key(&self, setting: &str, table: &str, problem: &str, remedy: String) {
        self.test.warning("keys", setting, format!("the first unique index of {table} {problem}"), remedy);
    }

    /// Returns false if the table cannot be searched. Another check names a missing privilege.
    async fn has_row(&self, table: &str, condition: &str) -> Result<bool> {
        self.session.execute(BEGIN_SEARCH).await?;
        let found = self.session.query(&format!("SELECT FROM {table} WHERE {condition} LIMIT 1"), &[]).await;
        self.session.execute(END_SEARCH).await?;

        Ok(found.is_ok_and(|rows| !rows.is_empty()))
    }
}

/// Builds the query for the quoted names of those tables `$1` whose key depends on the setting, smallest first.
///
/// Each has the condition for a NULL in its key. That is NULL if the key is unfit whatever the rows are, because its
/// index is deferrable or another one is the replica identity. The unquoted names of the table and its columns follow.
fn doubtful_keys_query(version: u32) -> String {
    let [first, strict] = [false, true].map(|skips_nullable| key_query(version, "c.oid", skips_nullable));
    let width = if version >= 11 { "d.indnkeyatts" } else { "d.indnatts" };
    let never_null = never_null("a");

    format!(
        "SELECT pg_catalog.format('%I.%I', n.nspname, c.relname), \
         (SELECT pg_catalog.string_agg(pg_catalog.quote_ident(a.attname) || ' IS NULL', ' OR ') \
         FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attnum = ANY(({first})::int2[]) \
         AND NOT {never_null} AND c.relreplident <> 'i' AND NOT EXISTS (SELECT FROM pg_catalog.pg_index d \
         WHERE d.indrelid = c.oid AND d.indisunique AND NOT d.indimmediate \
         AND (d.indkey::int2[])[0:{width} - 1] = ({first})::int2[])), \
         n.nspname || '.' || c.relname, ARRAY(SELECT a.attname::text FROM pg_catalog.pg_attribute a \
         WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped) \
         FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         WHERE c.oid = ANY($1) AND ({first})::int2[] IS DISTINCT FROM ({strict})::int2[] ORDER BY c.relpages"
    )
}
