//! Decides how the rows of a write may be combined into statements.
//!
//! The result must be the same as with one statement per record, in record order. For a plain table, only the last row
//! of each key matters. Triggers, rules, cascading foreign keys and sequences also observe the other rows and their
//! order.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use super::errors::to_sql_error;
use crate::error::Result;
use crate::settings::Settings;
use crate::table::TableName;
use crate::write::{Write, WriteAction};

/// A table's side effects are cached for the duration of their lookup times this factor. This bounds the share of time
/// that the sink spends on lookups.
const CACHE_DURATION_FACTOR: u32 = 20;
const MIN_CACHE_DURATION: Duration = Duration::from_millis(50);
const MAX_CACHE_DURATION: Duration = Duration::from_secs(1);
/// How long side effects are cached if the sink [owns its tables](Settings::owns_tables).
const OWNED_CACHE_DURATION: Duration = Duration::from_secs(10);

/// Bits of `pg_trigger.tgtype`.
const BEFORE_EACH_ROW: i32 = 1 | 2;
const ON_INSERT: i32 = 4;
const ON_DELETE: i32 = 8;
const ON_UPDATE: i32 = 16;

/// Selects the fields of [`SideEffects`] for each table in `$1` and its partitions. The internal trigger of a cascading
/// foreign key is reported with the bits of [`BEFORE_EACH_ROW`] (3), because it restricts batching in the same way.
/// Other constraint checks are ignored. `$2` says that the session is a replica, which skips ordinary triggers.
const SIDE_EFFECTS_QUERY: &str = "\
    SELECT e.* FROM unnest((SELECT $1)) WITH ORDINALITY w(name, rank), LATERAL (\
    WITH RECURSIVE tables(id) AS (SELECT pg_catalog.to_regclass(w.name)::oid \
    UNION SELECT i.inhrelid FROM pg_catalog.pg_inherits i JOIN tables t ON i.inhparent = t.id) \
    SELECT EXISTS (SELECT 1 FROM pg_catalog.pg_class WHERE oid = ANY (ARRAY(SELECT id FROM tables)) \
    AND (relhasrules OR relkind NOT IN ('r', 'p'))), \
    ARRAY(SELECT tgtype::int4 | CASE WHEN tgisinternal AND tgconstraint <> 0 THEN 3 ELSE 0 END \
    FROM pg_catalog.pg_trigger WHERE tgrelid = ANY (ARRAY(SELECT id FROM tables)) AND tgenabled <> 'D' \
    AND NOT ($2 AND tgenabled = 'O') \
    AND (NOT tgisinternal OR tgconstraint = 0 OR tgfoid::regproc::text ~ 'RI_FKey_(cascade|set)')), \
    ARRAY(SELECT a.attname::text FROM pg_catalog.pg_attribute a \
    LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum \
    WHERE a.attrelid = pg_catalog.to_regclass(w.name)::oid AND NOT a.attisdropped AND (a.attidentity <> '' \
    OR pg_catalog.pg_get_expr(d.adbin, d.adrelid) ~ 'nextval|clock_timestamp|uuidv7'))\
    ) e(is_opaque, trigger_types, sequential_columns) ORDER BY w.rank";

/// How rows are combined into statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Batching {
    /// All rows go into one statement. For upserts, updates and deletes, only the last row of each key is kept, and the
    /// rows are sorted by key.
    Merged,
    /// All rows in record order, with a new statement whenever a key repeats.
    Ordered,
    /// All deletes from a table without a key go into one statement. If that misses a row, the transaction is repeated
    /// with [`Batching::PerRow`].
    Joined,
    /// One statement per row.
    PerRow,
}

/// The effects of a write to a table other than storing the row.
#[derive(Debug, Default)]
struct SideEffects {
    /// The table has rules, or it is a view or a foreign table whose underlying table we cannot inspect.
    is_opaque: bool,
    trigger_types: Vec<i32>,
    /// Columns whose default value depends on the order of the rows.
    sequential_columns: Vec<String>,
}

impl SideEffects {
    fn batching(&self, action: WriteAction, is_written: impl Fn(&String) -> bool) -> Batching {
        let events = match action {
            WriteAction::Insert => ON_INSERT,
            WriteAction::Delete | WriteAction::DeleteOne => ON_DELETE,
            // An update that moves a row to another partition fires insert triggers.
            WriteAction::Upsert | WriteAction::Update => ON_INSERT | ON_UPDATE,
        };
        let mut triggers = self.trigger_types.iter().filter(|trigger| *trigger & events != 0);
        let has_triggers = triggers.clone().next().is_some();
        // `AFTER` triggers run at the end of the statement, where they would see later rows.
        if self.is_opaque || triggers.any(|trigger| trigger & BEFORE_EACH_ROW != BEFORE_EACH_ROW) {
            return Batching::PerRow;
        }
        match action {
            WriteAction::Upsert if has_triggers || !self.sequential_columns.iter().all(is_written) => Batching::Ordered,
            // Multi-row updates and deletes are joins, so the query planner would decide the order in which the
            // triggers fire.
            WriteAction::Update | WriteAction::Delete | WriteAction::DeleteOne if has_triggers => Batching::PerRow,
            WriteAction::DeleteOne => Batching::Joined,
            _ => Batching::Merged,
        }
    }
}

/// Chooses the [`Batching`] for each write. It caches the side effects of each table only briefly, so that a running
/// sink notices new triggers.
#[derive(Default)]
pub(super) struct BatchPlanner {
    /// The effects are `None` if the server lacks PostgreSQL's catalogs.
    tables: HashMap<TableName, Option<SideEffects>>,
    /// When all entries expire.
    expiry: Option<Instant>,
    /// The owned tables that have been written since the entries last expired. They are looked up again together,
    /// because a lookup for each would delay as many transactions.
    written: HashSet<TableName>,
}

impl BatchPlanner {
    /// Returns the batching of each write, after at most one lookup.
    pub async fn plan(&mut self, client: &Client, settings: &Settings, writes: &[Write<'_>]) -> Result<Vec<Batching>> {
        let unknown = self.tables_to_look_up(writes, settings.owns_tables, Instant::now());
        if !unknown.is_empty() {
            self.look_up(client, settings, unknown).await?;
        }

        Ok(writes.iter().map(|write| self.batching(write)).collect())
    }

    pub fn clear(&mut self) {
        *self = BatchPlanner::default();
    }

    fn tables_to_look_up(&mut self, writes: &[Write<'_>], are_owned: bool, now: Instant) -> BTreeSet<TableName> {
        let mut unknown = BTreeSet::new();

        if self.expiry.is_some_and(|expiry| expiry <= now) {
            unknown.extend(std::mem::take(self).written);
        }

        for write in writes {
            let table = &write.table.name;

            if write.rows().len() > 1 && !self.tables.contains_key(table) {
                unknown.insert(table.clone());
            }
            if are_owned && self.expiry.is_some() && !self.written.contains(table) {
                self.written.insert(table.clone());
            }
        }
        unknown
    }

    async fn look_up(&mut self, client: &Client, settings: &Settings, tables: BTreeSet<TableName>) -> Result<()> {
        let start = Instant::now();
        let quoted: Vec<String> = tables.iter().map(|table| settings.dialect().quote_table(table)).collect();

        let effects = match fetch_side_effects(client, settings, &quoted).await {
            Ok(effects) => effects,
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) => {
                tracing::debug!(%error, "cannot look up triggers; rows are not merged");
                vec![]
            }
        };

        let duration = match settings.owns_tables {
            true => OWNED_CACHE_DURATION,
            false => (start.elapsed() * CACHE_DURATION_FACTOR).clamp(MIN_CACHE_DURATION, MAX_CACHE_DURATION),
        };
        self.store(tables, effects, Instant::now() + duration);
        Ok(())
    }

    fn store(&mut self, tables: BTreeSet<TableName>, effects: Vec<SideEffects>, expiry: Instant) {
        let mut effects = effects.into_iter();

        self.tables.extend(tables.into_iter().map(|table| (table, effects.next())));
        self.expiry.get_or_insert(expiry);
    }

    fn batching(&self, write: &Write<'_>) -> Batching {
        let is_written = |column: &String| write.keys.contains(column) || write.non_keys.contains(column);

        match self.tables.get(&write.table.name) {
            _ if write.rows().len() < 2 => Batching::Merged,
            Some(Some(effects)) => effects.batching(write.action, is_written),
            _ if write.action == WriteAction::DeleteOne => Batching::PerRow,
            _ => Batching::Ordered,
        }
    }
}

async fn fetch_side_effects(client: &Client, settings: &Settings, tables: &[String]) -> Result<Vec<SideEffects>> {
    let parse = |row: &Row| {
        Ok(SideEffects {
            is_opaque: row.try_get(0)?,
            trigger_types: row.try_get(1)?,
            sequential_columns: row.try_get(2)?,
        })
    };

    let params: &[(&(dyn ToSql + Sync), Type)] = &[(&tables, Type::TEXT_ARRAY), (&settings.is_replica, Type::BOOL)];
    let rows = client.query_typed(SIDE_EFFECTS_QUERY, params).await;
    rows.and_then(|rows| rows.iter().map(parse).collect()).map_err(|error| to_sql_error(&error))
}

#[cfg(test)]
mod tests {
    use connect_api::Value;

    use super::Batching::{Merged, Ordered, PerRow};
    use super::*;
    use crate::table::Table;

    /// Returns the tables that are looked up for a write at each of these seconds.
    fn lookups(are_owned: bool, writes: &[(u64, &str)]) -> Vec<String> {
        let (mut planner, start) = (BatchPlanner::default(), Instant::now());

        let look_up = |(seconds, name): &(u64, &str)| {
            let table = Table { name: TableName::new(None, *name), columns: vec![], primary_key: vec![] };
            let values = [&Value::Null; 2];
            let write = Write { table: &table, action: WriteAction::Insert, keys: &[], non_keys: &[], values: &values };

            let now = start + Duration::from_secs(*seconds);
            let tables = planner.tables_to_look_up(&[write], are_owned, now);
            let names = tables.iter().map(|table| &*table.name).collect();
            planner.store(tables, vec![], now + OWNED_CACHE_DURATION);
            names
        };
        writes.iter().map(look_up).collect()
    }

    #[test]
    fn owned_tables_are_looked_up_again_together_while_they_are_written() {
        let writes = [(0, "a"), (1, "b"), (2, "a"), (10, "a"), (11, "b"), (20, "c")];

        assert_eq!(lookups(true, &writes), ["a", "b", "", "ab", "", "bc"]);
        assert_eq!(lookups(false, &writes), ["a", "b", "", "a", "b", "c"]);
    }

    #[test]
    fn deletes_without_a_key_are_joined_unless_something_observes_them() {
        let batching = |effects: SideEffects| effects.batching(WriteAction::DeleteOne, |_| true);
        let trigger = |trigger_type| SideEffects { trigger_types: vec![trigger_type], ..SideEffects::default() };

        assert_eq!(batching(trigger(ON_INSERT)), Batching::Joined);
        assert_eq!(batching(trigger(BEFORE_EACH_ROW | ON_DELETE)), PerRow);
        assert_eq!(batching(SideEffects { is_opaque: true, ..SideEffects::default() }), PerRow);
    }

    #[test]
    fn rows_are_merged_unless_something_observes_them() {
        let trigger = |trigger_type| SideEffects { trigger_types: vec![trigger_type], ..SideEffects::default() };
        let serial = |column: &str| SideEffects { sequential_columns: vec![column.into()], ..SideEffects::default() };
        for (effects, expected) in [
            (SideEffects::default(), [Merged; 4]),
            (serial("id"), [Merged; 4]),
            (serial("omitted"), [Merged, Ordered, Merged, Merged]),
            (trigger(BEFORE_EACH_ROW | ON_UPDATE), [Merged, Ordered, PerRow, Merged]),
            (trigger(BEFORE_EACH_ROW | ON_DELETE), [Merged, Merged, Merged, PerRow]),
            (trigger(ON_INSERT), [PerRow, PerRow, PerRow, Merged]),
            (SideEffects { is_opaque: true, ..SideEffects::default() }, [PerRow; 4]),
        ] {
            let actions = [WriteAction::Insert, WriteAction::Upsert, WriteAction::Update, WriteAction::Delete];
            assert_eq!(
                actions.map(|action| effects.batching(action, |column| column == "id")),
                expected,
                "{effects:?}"
            );
        }
    }
}
