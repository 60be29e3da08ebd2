//! Queries PostgreSQL's system catalogs for replication slots, tables and types.

use std::collections::{HashMap, HashSet};

use connect_capture::GuardedTable;
use connect_sql::{ErrorReason, Result, SqlError};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::membership::with_published;
use super::plan::ReplicationSlot;
use super::session::{SqlSession, get};
use super::write_safety::GENERATED_MIN_VERSION;
use crate::records::{GeneratedColumn, RecordFactory, TypeCatalog};
use crate::stream::Lsn;
use crate::{Column, ColumnDetails, Relation, TypeKind};

/// Selects the state of the replication slot `$1`. `wal_status` and `invalidation_reason` are read through JSON because
/// older servers lack them. Version 16 has `conflicting` instead of `invalidation_reason`.
const SLOT: &str = "\
    SELECT coalesce(s.plugin::text, ''), coalesce(s.database::text, ''), s.restart_lsn::text, \
    s.confirmed_flush_lsn::text, coalesce(pg_catalog.to_jsonb(s) ->> 'wal_status' = 'lost', false), \
    pg_catalog.pg_is_in_recovery(), \
    CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn() \
    ELSE pg_catalog.pg_current_wal_lsn() END::text, s.active_pid, \
    coalesce(pg_catalog.to_jsonb(s) ->> 'invalidation_reason', \
    CASE pg_catalog.to_jsonb(s) ->> 'conflicting' WHEN 'true' THEN 'rows_removed' END) \
    FROM pg_catalog.pg_replication_slots s WHERE s.slot_name = $1";

const WAL_END: &str = "\
    SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn() \
    ELSE pg_catalog.pg_current_wal_lsn() END::text";

/// Selects the planner's row estimates for the tables `$1`. A table that was never analyzed has none.
const ESTIMATED_ROWS: &str =
    "SELECT c.oid, c.reltuples::int8 FROM pg_catalog.pg_class c WHERE c.oid = ANY($1) AND c.reltuples > 0";

/// Lists the table `$1` and the tables of which it is a partition, each with its name and its columns.
const LINEAGE: &str = "\
    WITH RECURSIVE lineage(id) AS (SELECT $1::oid UNION SELECT i.inhparent FROM lineage \
    JOIN pg_catalog.pg_inherits i ON i.inhrelid = id JOIN pg_catalog.pg_class p ON p.oid = id AND p.relispartition) \
    SELECT c.oid, n.nspname::text, c.relname::text, coalesce(l.numbers, '{}'), coalesce(l.labels, '{}') \
    FROM lineage JOIN pg_catalog.pg_class c ON c.oid = id JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace, \
    LATERAL (SELECT array_agg(a.attnum::int4 ORDER BY a.attnum) AS numbers, \
    array_agg(a.attname::text ORDER BY a.attnum) AS labels FROM pg_catalog.pg_attribute a \
    WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped) l";

/// Lists the stored generated columns of the table `$1`, or else of all tables, with the fields of [`GeneratedColumn`].
const GENERATED: &str = "\
    SELECT g.attrelid, g.attnum::int4, g.attname::text, \
    g.atttypid IN ('pg_catalog.text'::regtype, 'pg_catalog.varchar'::regtype, 'pg_catalog.bpchar'::regtype), \
    ARRAY(SELECT a.attname::text FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_attribute a \
    ON a.attrelid = e.adrelid AND a.attnum = d.refobjsubid AND a.attnum <> e.adnum \
    WHERE d.classid = 'pg_catalog.pg_attrdef'::regclass AND d.objid = e.oid \
    AND d.refclassid = 'pg_catalog.pg_class'::regclass AND d.refobjid = e.adrelid) \
    FROM pg_catalog.pg_attrdef e \
    JOIN pg_catalog.pg_attribute g ON g.attrelid = e.adrelid AND g.attnum = e.adnum AND g.attgenerated = 's' \
    WHERE $1 IS NULL OR e.adrelid = $1";

const TYPES: &str = "\
    SELECT t.oid, t.typname::text, t.typtype::text, t.typbasetype, t.typtypmod, t.typelem, \
    t.typinput = 'pg_catalog.array_in'::pg_catalog.regproc, \
    ARRAY(SELECT e.enumlabel::text FROM pg_catalog.pg_enum e WHERE e.enumtypid = t.oid ORDER BY e.enumsortorder) \
    FROM pg_catalog.pg_type t WHERE t.oid = ANY($1)";

/// Returns a row if a publication has a column list for the table. Requires PostgreSQL 15.
const HAS_COLUMN_LIST: &str =
    "SELECT FROM pg_catalog.pg_publication_rel r WHERE r.prrelid = $1 AND r.prattrs IS NOT NULL";

/// A column as currently defined in the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CatalogColumn {
    pub number: i32,
    pub name: String,
    pub type_oid: u32,
    pub modifier: i32,
    pub is_nullable: bool,
    pub default: Option<String>,
    pub is_generated: bool,
    /// Position in the primary key, or in the unique index that substitutes for it.
    pub key_position: Option<usize>,
}

/// A table that a snapshot may read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CatalogTable {
    pub oid: u32,
    pub schema: String,
    pub name: String,
    /// Whether this is a partitioned table, whose rows are stored in its partitions.
    pub has_partitions: bool,
    /// The columns to read. `None` means all that are not generated.
    pub columns: Option<Vec<String>>,
    /// The publication's row filter, as a SQL condition.
    pub row_filter: Option<String>,
}

/// Type names and kinds by OID.
type TypeKinds = HashMap<u32, (String, TypeKind)>;

/// Looks up a replication slot. Returns `None` if it does not exist.
pub(super) async fn slot(session: &SqlSession, name: &str) -> Result<Option<ReplicationSlot>> {
    let rows = session.query(SLOT, &[(&name, Type::TEXT)]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    let lsn_at =
        |column| -> Result<Option<Lsn>> { Ok(get::<Option<String>>(row, column)?.and_then(|text| text.parse().ok())) };
    let invalidation: Option<String> = get(row, 8)?;
    Ok(Some(ReplicationSlot {
        plugin: get(row, 0)?,
        database: get(row, 1)?,
        restart_lsn: lsn_at(2)?,
        confirmed: lsn_at(3)?,
        is_lost: get::<bool>(row, 4)? || invalidation.is_some(),
        invalidation,
        active_pid: get(row, 7)?,
        is_on_standby: get(row, 5)?,
        wal_end: lsn_at(6)?.unwrap_or_default(),
        ..ReplicationSlot::default()
    }))
}

/// Returns the server time in microseconds since the Unix epoch, and whether the server is a standby.
pub(super) async fn server_state(session: &SqlSession) -> Result<(i64, bool)> {
    let query = "SELECT (extract(epoch FROM pg_catalog.now()) * 1000000)::int8, pg_catalog.pg_is_in_recovery()";
    let rows = session.query(query, &[]).await?;
    rows.first().map_or(Ok((0, false)), |row| Ok((get(row, 0)?, get(row, 1)?)))
}

/// Returns the current end of the WAL, or `None` if the server does not report it.
pub(super) async fn wal_end(session: &SqlSession) -> Result<Option<Lsn>> {
    let rows = session.query(WAL_END, &[]).await?;
    let end = rows.first().map(|row| get::<Option<String>>(row, 0)).transpose()?.flatten();
    Ok(end.and_then(|end| end.parse().ok()))
}

/// A database that was created again has none of its former OIDs.
pub(super) async fn has_any_table(session: &SqlSession, oids: &[u32]) -> Result<bool> {
    const QUERY: &str = "SELECT FROM pg_catalog.pg_class WHERE oid = ANY($1) LIMIT 1";

    Ok(!session.query(QUERY, &[(&oids, Type::OID_ARRAY)]).await?.is_empty())
}

/// Returns the server's estimate of the number of rows in these tables.
pub(super) async fn estimated_rows(session: &SqlSession, tables: &[u32]) -> Result<HashMap<u32, u64>> {
    let rows = session.query(ESTIMATED_ROWS, &[(&tables, Type::OID_ARRAY)]).await?;
    rows.iter().map(|row| Ok((get(row, 0)?, get::<i64>(row, 1)?.unsigned_abs()))).collect()
}

/// Returns the tables of a publication, under the names used in the change stream.
pub(super) async fn tables(session: &SqlSession, publication: &str) -> Result<Vec<CatalogTable>> {
    let reads_filters = true;

    published_tables(session, publication, None, reads_filters).await
}

/// Like [`tables`], but omits the row filters, because reading one locks its table.
pub(super) async fn tables_without_filters(session: &SqlSession, publication: &str) -> Result<Vec<CatalogTable>> {
    let reads_filters = false;

    published_tables(session, publication, None, reads_filters).await
}

/// Returns the table with this OID, if it is published.
pub(super) async fn table(session: &SqlSession, publication: &str, oid: u32) -> Result<Option<CatalogTable>> {
    let reads_filters = true;

    Ok(published_tables(session, publication, Some(oid), reads_filters).await?.pop())
}

async fn published_tables(
    session: &SqlSession,
    publication: &str,
    oid: Option<u32>,
    reads_filters: bool,
) -> Result<Vec<CatalogTable>> {
    let query = published_tables_query(session.version(), reads_filters);
    let rows = session.query(&query, &[(&publication, Type::TEXT), (&oid, Type::OID)]).await?;

    let table = |row: &Row| {
        Ok(CatalogTable {
            oid: get(row, 0)?,
            schema: get(row, 1)?,
            name: get(row, 2)?,
            has_partitions: get(row, 3)?,
            columns: get(row, 4)?,
            row_filter: get(row, 5)?,
        })
    };
    rows.iter().map(table).collect()
}

/// Builds the query for published tables. Since PostgreSQL 15, a publication can have column lists and row filters.
fn published_tables_query(version: u32, reads_filters: bool) -> String {
    let is_sent = match version {
        18.. => {
            "coalesce(a.attnum = ANY(r.prattrs), \
             a.attgenerated = '' OR a.attgenerated = 's' AND (SELECT has_generated FROM pub))"
        }
        _ => "a.attgenerated = '' AND coalesce(a.attnum = ANY(r.prattrs), true)",
    };
    // The server ignores the row filter of a table whose whole schema is published.
    let columns_and_row_filter = match version {
        15.. => format!(
            "ARRAY(SELECT a.attname::text FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 \
             AND NOT a.attisdropped AND {is_sent} ORDER BY a.attnum), \
             CASE WHEN {reads_filters} AND r.prqual IS NOT NULL AND c.oid NOT IN (SELECT id FROM implied) \
             THEN pg_catalog.pg_get_expr(r.prqual, c.oid) END"
        ),
        _ => "NULL::text[], NULL::text".to_owned(),
    };

    // `OFFSET 0` keeps the planner, which expects few tables, from comparing each one with every member.
    format!(
        "{} SELECT c.oid, n.nspname::text, c.relname::text, c.relkind = 'p', {columns_and_row_filter} \
         FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         LEFT JOIN LATERAL (SELECT * FROM pg_catalog.pg_publication_rel m \
         WHERE m.prrelid = c.oid AND m.prpubid = (SELECT id FROM pub) OFFSET 0) r ON true \
         WHERE c.oid = ANY(ARRAY(SELECT id FROM published WHERE $2 IS NULL OR id = $2)) ORDER BY 2, 3",
        with_published(version)
    )
}

/// Returns the columns of a table in definition order. Their key may be any unique index.
pub(super) async fn columns(session: &SqlSession, table: u32) -> Result<Vec<CatalogColumn>> {
    let skips_nullable_indexes = false;

    keyed_columns(session, table, skips_nullable_indexes).await
}

/// Returns the columns of a table in definition order, with the key that [`key_query`] chooses.
pub(super) async fn keyed_columns(
    session: &SqlSession,
    table: u32,
    skips_nullable_indexes: bool,
) -> Result<Vec<CatalogColumn>> {
    let rows = session.query(&columns_query(session.version(), skips_nullable_indexes), &[(&table, Type::OID)]).await?;
    let column = |row: &Row| {
        Ok(CatalogColumn {
            number: get(row, 7)?,
            name: get(row, 0)?,
            type_oid: get(row, 1)?,
            modifier: get(row, 2)?,
            is_nullable: !get::<bool>(row, 3)?,
            default: get(row, 4)?,
            is_generated: get(row, 5)?,
            key_position: get::<Option<i32>>(row, 6)?.and_then(|position| usize::try_from(position).ok()),
        })
    };
    rows.iter().map(column).collect()
}

/// Builds the query for the column numbers of a table's key. `table` is an expression for its OID.
pub(super) fn key_query(version: u32, table: &str, skips_nullable_indexes: bool) -> String {
    format!("SELECT {} {}", key_numbers(version), from_key_index(version, table, skips_nullable_indexes))
}

/// Returns the column numbers of the index `i`, without its `INCLUDE` columns.
fn key_numbers(version: u32) -> String {
    let width = if version >= 11 { "i.indnkeyatts" } else { "i.indnatts" };

    format!("(i.indkey::int2[])[0:{width} - 1]")
}

/// Builds the condition that a column holds no NULL. `column` is the alias of its `pg_attribute` row. From PostgreSQL
/// 18 on, a `NOT VALID` constraint sets `attnotnull` too, although old rows may have NULL.
pub(super) fn never_null(column: &str) -> String {
    format!(
        "({column}.attnotnull AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint v WHERE v.contype = 'n' \
         AND v.conrelid = {column}.attrelid AND v.conkey = ARRAY[{column}.attnum] AND NOT v.convalidated))"
    )
}

/// Builds the rest of a query whose only row is the index `i` of a table's key.
///
/// As in Debezium, the first unique index substitutes for a missing primary key. However, several rows can have NULL in
/// such an index. If those indexes are skipped, the replica identity comes first, because deletes have only its columns.
pub(super) fn from_key_index(version: u32, table: &str, skips_nullable_indexes: bool) -> String {
    let (numbers, never_null) = (key_numbers(version), never_null("k"));

    format!(
        "FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid \
         WHERE i.indrelid = {table} AND i.indisunique AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL \
         AND NOT ({skips_nullable_indexes} AND EXISTS (SELECT FROM pg_catalog.pg_attribute k \
         WHERE k.attrelid = i.indrelid AND k.attnum = ANY({numbers}) AND NOT {never_null})) \
         AND (i.indimmediate OR i.indisprimary OR NOT {skips_nullable_indexes}) \
         ORDER BY i.indisprimary DESC, ({skips_nullable_indexes} AND i.indisreplident) DESC, x.relname LIMIT 1"
    )
}

/// Builds the query for the columns of table `$1`.
fn columns_query(version: u32, skips_nullable_indexes: bool) -> String {
    let is_generated = if version >= 12 { "a.attgenerated <> ''" } else { "false" };
    let (key, never_null) = (key_query(version, "$1", skips_nullable_indexes), never_null("a"));

    // `pg_get_expr` locks the table that it is given, which only a generated column needs.
    format!(
        "SELECT a.attname::text, a.atttypid, a.atttypmod, {never_null} OR t.typnotnull, \
         pg_catalog.pg_get_expr(d.adbin, CASE WHEN {is_generated} THEN d.adrelid ELSE 0 END), {is_generated}, \
         pg_catalog.array_position(({key}), a.attnum) - 1, a.attnum::int4 \
         FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid \
         LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum \
         WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum"
    )
}

/// Adds catalog details to a relation from the change stream, and resolves all types that its column types depend on.
pub(super) async fn describe(
    session: &SqlSession,
    relation: &Relation,
    records: &RecordFactory,
) -> Result<(Relation, TypeCatalog)> {
    let catalog_columns = keyed_columns(session, relation.id, records.skips_nullable_indexes()).await?;

    if records.has_column_rules() || records.guard().has_entries() {
        observe_lineage(session, relation, records).await?;
    }
    if catalog_columns.iter().any(|column| column.is_generated) {
        observe_generated(session, Some(relation.id), records).await?;
    }

    // The table is newer than the last check of the rules. After the next one, it is no longer selected.
    if records.guard().holds(&relation.schema, &relation.name) {
        let message = format!("{}.{} is held back until its rules match", relation.schema, relation.name);
        return Err(SqlError::new(ErrorReason::Contention, message));
    }

    let type_oids: Vec<u32> = relation.columns.iter().map(|column| column.type_oid).collect();
    let relation = with_catalog_details(relation, &catalog_columns, &type_kinds(session, &type_oids).await?);
    check_key(session, &relation, &catalog_columns, records).await?;
    let mut types = TypeCatalog::default();
    loop {
        let missing = types.unresolved_oids(&relation);
        if missing.is_empty() {
            return Ok((relation, types));
        }
        let mut missing_kinds = type_kinds(session, &missing).await?;
        for oid in missing {
            let (name, kind) = missing_kinds.remove(&oid).unwrap_or_else(dropped_type);
            types.insert(oid, name, kind);
        }
    }
}

/// Updates the history of names before a table's changes are sent. The name in the stream may be out of date, and a new
/// partition needs the rules of the tables above it.
pub(super) async fn observe_lineage(session: &SqlSession, relation: &Relation, records: &RecordFactory) -> Result<()> {
    let rows = session.query(LINEAGE, &[(&relation.id, Type::OID)]).await?;
    let mut ancestors: Vec<u32> = Vec::new();
    let mut guarded = GuardedTable {
        names: vec![(&relation.schema, &relation.name)],
        columns: relation.columns.iter().map(|column| column.name.as_str()).collect(),
        is_selected: true,
    };

    for row in &rows {
        let (table, schema, name): (u32, &str, &str) = (get(row, 0)?, get(row, 1)?, get(row, 2)?);
        let (numbers, columns): (Vec<i32>, Vec<&str>) = (get(row, 3)?, get(row, 4)?);

        guarded.names.push((schema, name));
        guarded.columns.extend(&columns);
        records.observe_names(table, &format!("{schema}.{name}"), numbers.into_iter().zip(columns));
        ancestors.extend((table != relation.id).then_some(table));
    }

    if !ancestors.is_empty() {
        records.history().set_ancestors(relation.id, &ancestors);
    }
    records.guard().observe(&[guarded]);
    Ok(())
}

/// Tells the history of names about the generated columns of one table or of all. Only PostgreSQL 18 can publish them.
pub(super) async fn observe_generated(session: &SqlSession, table: Option<u32>, records: &RecordFactory) -> Result<()> {
    if session.version() < GENERATED_MIN_VERSION || !records.hides_columns() {
        return Ok(());
    }

    for row in &session.query(GENERATED, &[(&table, Type::OID)]).await? {
        let column =
            GeneratedColumn { number: get(row, 1)?, name: get(row, 2)?, is_string: get(row, 3)?, inputs: get(row, 4)? };

        records.observe_generated(get(row, 0)?, &column);
    }
    Ok(())
}

/// Looks up these types and all that they depend on.
pub(super) async fn types(session: &SqlSession, mut oids: HashSet<u32>) -> Result<TypeCatalog> {
    let mut types = TypeCatalog::default();
    let mut missing: Vec<u32> = oids.iter().copied().collect();

    while !missing.is_empty() {
        let found = type_kinds(session, &missing).await?;
        missing.clear();

        for (oid, (name, kind)) in found {
            if let TypeKind::Domain { base_oid: inner, .. } | TypeKind::Array { element_oid: inner } = kind
                && oids.insert(inner)
            {
                missing.push(inner);
            }
            types.insert(oid, name, kind);
        }
    }
    Ok(types)
}

/// Rejects a table whose changes contain only a part of its key, because different rows would share a record key.
async fn check_key(
    session: &SqlSession,
    relation: &Relation,
    catalog_columns: &[CatalogColumn],
    records: &RecordFactory,
) -> Result<()> {
    let missing = missing_key_columns(relation, catalog_columns, records);
    if missing.is_empty() {
        return Ok(());
    }
    let is_withheld = missing.iter().any(|column| column.is_generated)
        || (session.version() >= 15 && !session.query(HAS_COLUMN_LIST, &[(&relation.id, Type::OID)]).await?.is_empty());
    // If the publication does not withhold the columns, they were added after this change was made. The key was
    // complete without them at that time.
    if !is_withheld {
        return Ok(());
    }
    let names: Vec<&str> = missing.iter().map(|column| column.name.as_str()).collect();
    let message = format!(
        "the key of {}.{} includes {}, which the publication does not send, so different rows would share a record \
         key. Set message.key.columns to published columns that identify a row, or exclude the table. To publish a \
         generated column, use PostgreSQL 18 with publish_generated_columns = stored",
        relation.schema,
        relation.name,
        names.join(", ")
    );
    Err(SqlError::new(ErrorReason::Settings, message))
}

/// Returns the key columns that the relation lacks. The result is empty if the relation's records have no key at all.
fn missing_key_columns<'a>(
    relation: &Relation,
    catalog_columns: &'a [CatalogColumn],
    records: &RecordFactory,
) -> Vec<&'a CatalogColumn> {
    let is_absent =
        |catalog_column: &&CatalogColumn| relation.columns.iter().all(|column| column.name != catalog_column.name);
    let absent_columns = catalog_columns.iter().filter(is_absent);
    let names: Vec<&str> = absent_columns.clone().map(|column| column.name.as_str()).collect();
    if let Some(configured_key_columns) = records.absent_key_columns(relation, &names) {
        return absent_columns.filter(|column| configured_key_columns.contains(&column.name.as_str())).collect();
    }
    let present_key_positions: Vec<usize> =
        relation.columns.iter().filter_map(|column| column.details.as_ref()?.primary_key_position).collect();
    let is_missing = |column: &&CatalogColumn| {
        column.key_position.is_some_and(|position| !present_key_positions.contains(&position))
    };
    if present_key_positions.is_empty() { vec![] } else { absent_columns.filter(is_missing).collect() }
}

/// Returns a placeholder for a type that has been dropped.
fn dropped_type() -> (String, TypeKind) {
    ("unknown".to_owned(), TypeKind::Other)
}

async fn type_kinds(session: &SqlSession, oids: &[u32]) -> Result<TypeKinds> {
    let rows = session.query(TYPES, &[(&oids, Type::OID_ARRAY)]).await?;
    rows.iter().map(|row| Ok((get(row, 0)?, (get(row, 1)?, parse_type_kind(row)?)))).collect()
}

fn parse_type_kind(row: &Row) -> Result<TypeKind> {
    let letter: String = get(row, 2)?;
    Ok(match letter.as_str() {
        "b" if get(row, 6)? => TypeKind::Array { element_oid: get(row, 5)? },
        "b" => TypeKind::Base,
        "e" => TypeKind::Enum(get(row, 7)?),
        "d" => TypeKind::Domain { base_oid: get(row, 3)?, modifier: get(row, 4)? },
        "r" | "m" => TypeKind::Range,
        "c" => TypeKind::Composite,
        _ => TypeKind::Other,
    })
}

/// Merges catalog details into a relation. A change may be older than the catalog, so a column that has since been
/// renamed or changed type gets no details except its key position.
fn with_catalog_details(relation: &Relation, catalog_columns: &[CatalogColumn], type_kinds: &TypeKinds) -> Relation {
    let column = |(column, primary_key_position): (&Column, Option<usize>)| {
        let is_same_column = |catalog_column: &&CatalogColumn| {
            catalog_column.name == column.name && catalog_column.type_oid == column.type_oid
        };
        let matching_column = catalog_columns.iter().find(is_same_column);
        let (type_name, kind) = type_kinds.get(&column.type_oid).cloned().unwrap_or_else(dropped_type);
        let details = ColumnDetails {
            type_name,
            kind,
            is_nullable: matching_column.is_none_or(|catalog_column| catalog_column.is_nullable),
            default: matching_column.and_then(|catalog_column| catalog_column.default.clone()),
            is_generated: matching_column.is_some_and(|catalog_column| catalog_column.is_generated),
            primary_key_position,
        };
        Column { details: Some(details), ..column.clone() }
    };
    let columns = relation.columns.iter().zip(key_positions(&relation.columns, catalog_columns));
    Relation { columns: columns.map(column).collect(), ..relation.clone() }
}

/// Returns each column's position in the primary key. Columns are matched to the catalog by name, or by order if key
/// columns have been renamed since the change was made. If both fail, no column gets a position, because different rows
/// would share a partial key.
fn key_positions(columns: &[Column], catalog_columns: &[CatalogColumn]) -> Vec<Option<usize>> {
    let find_by_name =
        |column: &Column| catalog_columns.iter().find(|catalog_column| catalog_column.name == column.name);
    let positions: Vec<Option<usize>> = columns.iter().map(|column| find_by_name(column)?.key_position).collect();
    let has_outdated_column = columns.iter().any(|column| find_by_name(column).is_none());
    let key_column_count =
        catalog_columns.iter().filter(|catalog_column| catalog_column.key_position.is_some()).count();
    if !has_outdated_column || positions.iter().flatten().count() == key_column_count {
        return positions;
    }
    let is_published = |known: &&CatalogColumn| !known.is_generated || columns.iter().any(|it| it.name == known.name);
    let published: Vec<&CatalogColumn> = catalog_columns.iter().filter(is_published).collect();
    let has_same_type =
        |(column, catalog_column): (&Column, &&CatalogColumn)| column.type_oid == catalog_column.type_oid;
    if columns.len() == published.len() && columns.iter().zip(&published).all(has_same_type) {
        published.iter().map(|catalog_column| catalog_column.key_position).collect()
    } else {
        vec![None; columns.len()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReplicaIdentity;

    const INT4: u32 = 23;

    fn known(name: &str) -> CatalogColumn {
        CatalogColumn {
            number: 1,
            name: name.to_owned(),
            type_oid: INT4,
            modifier: -1,
            is_nullable: false,
            default: Some("7".to_owned()),
            is_generated: false,
            key_position: Some(0),
        }
    }

    fn column(name: &str, type_oid: u32) -> Column {
        Column { name: name.to_owned(), type_oid, modifier: -1, is_key: true, details: None }
    }

    #[test]
    fn old_changes_may_have_columns_missing_from_catalog() {
        let relation = Relation {
            id: 1,
            schema: "public".to_owned(),
            name: "orders".to_owned(),
            identity: ReplicaIdentity::Default,
            columns: vec![column("id", INT4), column("renamed", INT4), column("other", 99)],
        };
        let kinds = TypeKinds::from([(INT4, ("int4".to_owned(), TypeKind::Base))]);
        let other = CatalogColumn { key_position: None, ..known("other") };
        let found = with_catalog_details(&relation, &[known("id"), other], &kinds);
        let details: Vec<&ColumnDetails> = found.columns.iter().filter_map(|column| column.details.as_ref()).collect();
        assert_eq!((details[0].primary_key_position, details[0].is_nullable), (Some(0), false));
        assert_eq!(details[0].default.as_deref(), Some("7"));
        for (position, type_name) in [(1, "int4"), (2, "unknown")] {
            assert_eq!((details[position].type_name.as_str(), details[position].is_nullable), (type_name, true));
            assert_eq!((&details[position].default, details[position].primary_key_position), (&None, None));
        }
    }

    /// With a partial key, consumers would treat different rows as the same row.
    #[test]
    fn key_is_complete_or_absent_after_column_renames() {
        let known = |name: &str, key_position| CatalogColumn { key_position, ..known(name) };
        let catalog_columns = [known("shop", Some(1)), known("number", Some(0)), known("note", None)];
        for (columns, positions) in [
            (vec![column("shop", INT4), column("number", INT4), column("note", INT4)], vec![Some(1), Some(0), None]),
            (vec![column("shop", INT4), column("id", INT4), column("note", INT4)], vec![Some(1), Some(0), None]),
            (vec![column("shop", 99), column("number", INT4), column("gone", INT4)], vec![Some(1), Some(0), None]),
            (vec![column("shop", INT4), column("id", INT4)], vec![None, None]),
            // A publication may include only some columns.
            (vec![column("shop", INT4)], vec![Some(1)]),
        ] {
            assert_eq!(key_positions(&columns, &catalog_columns), positions, "{columns:?}");
        }
        assert_eq!(key_positions(&[column("id", INT4)], &[]), [None::<usize>], "the table has been dropped");
    }

    #[test]
    fn queries_omit_catalog_columns_missing_on_old_servers() {
        assert!(columns_query(12, true).contains("attgenerated") && !columns_query(11, true).contains("attgenerated"));
        assert!(columns_query(11, true).contains("indnkeyatts") && !columns_query(10, true).contains("indnkeyatts"));
        assert!(
            published_tables_query(15, true).contains("prqual") && !published_tables_query(14, true).contains("prqual")
        );
    }
}
