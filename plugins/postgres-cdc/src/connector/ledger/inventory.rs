//! Adds to a catalog check what shapes need: which tables exist, and whose structure has changed.

use std::collections::{HashMap, HashSet};
use std::iter::successors;

use connect_sql::Result;

use super::TableLedger;
use super::departures::table_name;
use super::layout::{Layout, StreamPosition};
use super::shape::Shape;
use crate::connector::catalog::{self, CatalogTable};
use crate::connector::filter::TableFilter;
use crate::connector::incremental::MvccSnapshot;
use crate::connector::session::{SqlSession, get};
use crate::connector::settings::ConnectorSettings;
use crate::connector::structure::FIRST_USER_OID;

/// Lists all tables with their parents, and a hash of the catalog rows that their shapes depend on. It locks none.
const TABLES: &str = "\
    SELECT c.oid, n.nspname::text, c.relname::text, i.inhparent, \
    hashtext(concat(n.nspname, c.relname, i.xmin)) + coalesce(h.hash, 0) \
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    LEFT JOIN pg_catalog.pg_inherits i ON i.inhrelid = c.oid AND c.relispartition \
    LEFT JOIN (SELECT v.id, sum(hashtext(v.state)) AS hash \
    FROM (SELECT conrelid, concat(oid, xmin) FROM pg_catalog.pg_constraint \
    UNION ALL SELECT adrelid, concat(oid, xmin) FROM pg_catalog.pg_attrdef \
    UNION ALL SELECT k.indrelid, concat(k.xmin, x.relname) FROM pg_catalog.pg_index k \
    JOIN pg_catalog.pg_class x ON x.oid = k.indexrelid WHERE k.indisunique) v(id, state) GROUP BY 1) h ON h.id = c.oid \
    WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'";

/// Hashes the definitions of all enums, domains, ranges and composite types.
const TYPES_HASH: &str = "\
    SELECT coalesce(sum(hashtext(v.state)), 0) FROM (SELECT concat(oid, xmin) FROM pg_catalog.pg_enum \
    UNION ALL SELECT concat(typnamespace::regnamespace, typname) FROM pg_catalog.pg_type \
    WHERE typtype IN ('e', 'd', 'r') \
    UNION ALL SELECT concat(c.oid::regclass, a.attnum, a.xmin) FROM pg_catalog.pg_class c \
    JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid WHERE c.relkind = 'c') v(state)";

#[derive(Default)]
pub(super) struct Inventory {
    /// Whether a captured table was renamed or altered between the queries of the catalog check.
    is_inconsistent: bool,
    /// The `SCHEMA.TABLE` of each table that is not a partition.
    names: HashMap<u32, String>,
    /// Each table's hash includes its partitions and types.
    hashes: HashMap<u32, i64>,
    /// The stated partitions that each table no longer has.
    pub removed_partitions: HashMap<u32, HashSet<u64>>,
}

impl TableLedger {
    /// Remembers the structure that a snapshot sees, so that the first catalog check need not state every table again.
    pub async fn load_hashes(
        &self,
        session: &SqlSession,
        settings: &ConnectorSettings,
        shapes: &[Shape],
    ) -> Result<()> {
        let hashes = Inventory::take(session, settings, self, &[], shapes).await?.hashes;

        for shape in shapes {
            self.with_table(&shape.table_name(), |table| table.structure_hash = hashes.get(&shape.oid).copied());
        }
        Ok(())
    }
}

impl Inventory {
    /// `shapes` were read for the tables `captured`.
    pub async fn take(
        session: &SqlSession,
        settings: &ConnectorSettings,
        ledger: &TableLedger,
        captured: &[&CatalogTable],
        shapes: &[Shape],
    ) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        let mut parents: HashMap<u32, u32> = HashMap::new();
        let mut hashes: Vec<(u32, i64)> = vec![];

        for row in session.query(TABLES, &[]).await? {
            let oid = get(&row, 0)?;
            let name = format!("{}.{}", get::<&str>(&row, 1)?, get::<&str>(&row, 2)?);

            hashes.push((oid, get(&row, 4)?));
            match get(&row, 3)? {
                Some(parent) => _ = parents.insert(oid, parent),
                None => _ = inventory.names.insert(oid, name),
            }
        }

        let types_hash: i64 = session.query(TYPES_HASH, &[]).await?.first().map_or(Ok(0), |row| get(row, 0))?;
        let has_custom_type = |shape: &&Shape| shape.columns.iter().any(|it| it.type_oid >= FIRST_USER_OID);
        hashes.extend(shapes.iter().filter(has_custom_type).map(|shape| (shape.oid, types_hash)));

        let mut published = catalog::tables_without_filters(session, &settings.publication.name).await?;
        published.retain(|table| settings.tables.should_snapshot(&table.schema, &table.name));
        inventory.is_inconsistent =
            captured.iter().map(|table| CatalogTable { row_filter: None, ..(*table).clone() }).ne(published);

        let with_ancestors = |oid: u32| successors(Some(oid), |oid| parents.get(oid).copied());
        for (oid, hash) in hashes {
            with_ancestors(oid).for_each(|oid| *inventory.hashes.entry(oid).or_default() += hash);
        }

        let state = ledger.state.lock();
        for shape in shapes {
            let is_attached =
                |oid: u32| shape.parts.contains_key(&oid) || with_ancestors(oid).any(|it| it == shape.oid);

            for partition in state.partitions.of(shape.oid) {
                if !u32::try_from(partition.id).is_ok_and(is_attached) {
                    inventory.removed_partitions.entry(shape.oid).or_default().insert(partition.id);
                }
            }
        }
        Ok(inventory)
    }

    /// Returns whether applying the catalog check could undo a change of a table. It has seen the transactions in
    /// `streamed`.
    pub fn is_outdated(&self, ledger: &TableLedger, streamed: &MvccSnapshot) -> bool {
        let transactions = &mut ledger.state.lock().journal.altering_transactions;
        transactions.retain(|transaction| !streamed.is_visible(*transaction));

        self.is_inconsistent || !transactions.is_empty()
    }

    /// Drops and renames the ledger's tables and columns.
    pub fn apply(
        &self,
        ledger: &TableLedger,
        filter: &TableFilter,
        shapes: &HashMap<String, Shape>,
        at: StreamPosition,
    ) {
        let state = &mut *ledger.state.lock();
        state.limit_positions(at);

        let captured: HashMap<u32, &String> = shapes.iter().map(|(name, shape)| (shape.oid, name)).collect();
        let is_gone = |key: &String, layout: &Layout| match captured.get(&layout.oid) {
            // A second snapshot, or a crash between two memos, leaves a table under two names.
            Some(name) => *name != key && state.tables.get(*name).is_some_and(|it| it.oid() == Some(layout.oid)),
            None => {
                self.names.get(&layout.oid) != Some(key) || !filter.includes(&layout.name.schema, &layout.name.name)
            }
        };

        let layouts = state.tables.iter().filter_map(|(key, table)| Some((key, table.memo.layout.as_ref()?)));
        let gone: Vec<String> = layouts.filter(|(key, layout)| is_gone(key, layout)).map(|it| it.0.clone()).collect();
        for key in gone {
            ledger.drop_table(state, &key, at);
        }

        for Layout { oid, name, columns, last_column, .. } in shapes.values().map(Layout::of) {
            ledger.claim_name(state, oid, &name, at);

            let table = ledger.entry(state, &table_name(&name));
            let hash = self.hashes.get(&oid).copied();
            let has_same_hash = std::mem::replace(&mut table.structure_hash, hash) == hash;
            table.is_defined &= has_same_hash && table.layout().is_stated;
            *table.has_changed.get_mut() |= !has_same_hash;

            if table.layout().columns != columns || table.layout().last_column < last_column {
                table.follow_columns(columns, at);
                table.layout().last_column = last_column;
                table.save();
                state.journal.on_change(at);
            }
        }
    }
}
