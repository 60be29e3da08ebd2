//! Reads tables and columns from the PostgreSQL catalog.

use std::collections::HashSet;

use futures_util::future::join_all;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Row, Statement};

use super::Connection;
use super::errors::to_sql_error;
use super::session::in_transaction;
use crate::error::Result;
use crate::joins::OuterJoinedTables;
use crate::table::{Column, Table, TableDetails, TableFacts, TableFilter, TableKind, TableName};

/// Lists tables. `$1` holds the relation kinds, and `$2` is the schema pattern or null. Excludes system tables, which
/// Java's driver reports as a separate table type.
const TABLES: &str = "\
    SELECT n.nspname, c.relname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    WHERE c.relkind::text = ANY($1) AND n.nspname <> 'information_schema' AND n.nspname NOT LIKE 'pg\\_%' \
    AND ($2 IS NULL OR n.nspname LIKE $2) ORDER BY 1, 2";

/// Lists the columns of a table. `$1` is the quoted table name, which is resolved through the search path. A column's
/// type may be a domain, which can be based on another domain and can specify a length. The query follows such a chain
/// down to the base type, and reports that type without a length. Servers before version 12 lack `attgenerated`.
const COLUMNS: &str = "\
    WITH RECURSIVE below(id, base, next) AS (\
    SELECT t.oid, t.oid, t.typbasetype FROM pg_catalog.pg_attribute a \
    JOIN pg_catalog.pg_type t ON t.oid = a.atttypid WHERE a.attrelid = pg_catalog.to_regclass($1)::oid \
    UNION SELECT b.id, t.oid, t.typbasetype FROM below b JOIN pg_catalog.pg_type t ON t.oid = b.next) \
    SELECT n.nspname::text, c.relname::text, a.attname::text, \
    pg_catalog.format_type(a.atttypid, a.atttypmod), \
    pg_catalog.format_type(b.base, -1), \
    a.attnotnull OR t.typnotnull, \
    a.attidentity <> '' OR coalesce(pg_catalog.pg_get_expr(d.adbin, d.adrelid) LIKE 'nextval(%', false), \
    a.atthasdef OR a.attidentity <> '', \
    pg_catalog.array_position(i.indkey::int2[], a.attnum), \
    a.attidentity = 'a', a.atthasdef AND coalesce(pg_catalog.to_jsonb(a) ->> 'attgenerated', '') <> '' \
    FROM pg_catalog.pg_attribute a \
    JOIN pg_catalog.pg_class c ON c.oid = a.attrelid \
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    JOIN pg_catalog.pg_type t ON t.oid = a.atttypid \
    JOIN below b ON b.id = a.atttypid AND b.next = 0 \
    LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum \
    LEFT JOIN pg_catalog.pg_index i ON i.indrelid = a.attrelid AND i.indisprimary \
    WHERE a.attrelid = pg_catalog.to_regclass($1)::oid AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum";

/// Lists facts about the table `$1`, each as its kind, a name and a list. See [`TableDetails`]. A key
/// `WITHOUT OVERLAPS` is unique too, but `ON CONFLICT DO UPDATE` cannot use it.
const DETAILS: &str = "\
    WITH RECURSIVE own(id) AS (SELECT pg_catalog.to_regclass($1)::oid), \
    enforced(id) AS (SELECT id FROM own WHERE current_setting('session_replication_role') <> 'replica' \
    UNION SELECT inhrelid FROM pg_catalog.pg_inherits JOIN enforced ON inhparent = id) \
    SELECT 'unique'::text, ''::text, ARRAY(SELECT attname::text FROM pg_catalog.pg_attribute WHERE attrelid = id \
    AND attnum = ANY ((indkey::int2[])[0:pg_catalog.cardinality(indoption::int2[]) - 1])) \
    FROM pg_catalog.pg_index JOIN own ON indrelid = id \
    WHERE indisunique AND NOT indisexclusion AND indimmediate AND indisvalid AND indpred IS NULL AND indexprs IS NULL \
    UNION ALL SELECT 'primary', conname::text, '{}' FROM pg_catalog.pg_constraint JOIN own ON conrelid = id \
    WHERE contype = 'p' \
    UNION ALL SELECT 'foreign', '', '{}' FROM pg_catalog.pg_constraint JOIN enforced ON conrelid = id \
    WHERE contype = 'f' \
    UNION ALL SELECT 'trigger', '', '{}' FROM pg_catalog.pg_trigger JOIN enforced ON tgrelid = id \
    WHERE tgenabled = 'O' \
    UNION ALL SELECT 'heirs', '', '{}' FROM pg_catalog.pg_class c JOIN own ON c.oid = id \
    WHERE relkind = 'r' AND relhassubclass \
    UNION ALL SELECT 'enum', attname::text, array_agg(enumlabel::text) FROM pg_catalog.pg_attribute \
    JOIN own ON attrelid = id JOIN pg_catalog.pg_type t ON t.oid = atttypid \
    JOIN pg_catalog.pg_enum ON enumtypid IN (t.oid, t.typelem, t.typbasetype) GROUP BY attname";

/// Returns a row of [`TableFacts`] for each quoted name in `$1`, with nulls if there is no such table. `to_regclass`
/// alone would fail for a schema that the user may not use, or skip it in the search path. The subquery around `$1`
/// hides its length from the planner, which would otherwise spend time on JIT compilation.
///
/// Row security is harmless if the policies for reading, updating and deleting amount to `USING (true)`. `pg_get_expr`
/// gets no table, because it would wait for that table's lock.
const FACTS: &str = "\
    WITH path AS (SELECT n.oid, p.rank \
    FROM unnest(string_to_array(current_setting('search_path'), ',')) WITH ORDINALITY p(name, rank) \
    JOIN pg_catalog.pg_namespace n ON n.nspname = replace(btrim(p.name, ' \"'), '$user', current_user::text)::name) \
    SELECT n.nspname::text, c.relname::text, c.oid::text, CASE WHEN pg_catalog.row_security_active(c.oid) \
    THEN EXISTS (SELECT FROM unnest(ARRAY['r', 'w', 'd']) commands(code) WHERE (\
    SELECT bool_or(polpermissive AND allows_all) AND bool_and(polpermissive OR allows_all) \
    FROM (SELECT polpermissive, CASE WHEN polqual::text LIKE '{CONST %' \
    THEN pg_catalog.pg_get_expr(polqual, 0::oid) = 'true' ELSE false END AS allows_all \
    FROM pg_catalog.pg_policy WHERE polrelid = c.oid AND polcmd::text IN ('*', code) AND polqual IS NOT NULL \
    AND EXISTS (SELECT FROM unnest(polroles) roles(id) \
    WHERE CASE WHEN id = 0::oid THEN true ELSE pg_catalog.pg_has_role(id, 'USAGE') END)) policies\
    ) IS NOT TRUE) ELSE false END, c.relispartition \
    FROM unnest((SELECT $1)) WITH ORDINALITY t(name, rank) CROSS JOIN pg_catalog.parse_ident(t.name) parts \
    LEFT JOIN pg_catalog.pg_class c ON c.oid = CASE WHEN parts[2] IS NULL \
    THEN coalesce(pg_catalog.to_regclass(t.name)::oid, (SELECT r.oid FROM pg_catalog.pg_class r \
    JOIN path ON path.oid = r.relnamespace WHERE r.relname = parts[1]::name ORDER BY path.rank LIMIT 1)) \
    ELSE (SELECT r.oid FROM pg_catalog.pg_class r WHERE r.relname = parts[2]::name \
    AND r.relnamespace = (SELECT s.oid FROM pg_catalog.pg_namespace s WHERE s.nspname = parts[1]::name)) END \
    LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace ORDER BY t.rank";

/// Lists the `NOT NULL` columns of a table, together with the table name. A domain can also forbid nulls. Under a
/// constraint that is `NOT VALID`, old rows may still have them.
const NOT_NULL_COLUMNS: &str = "\
    SELECT a.attnum, c.relname::text FROM pg_catalog.pg_attribute a \
    JOIN pg_catalog.pg_class c ON c.oid = a.attrelid JOIN pg_catalog.pg_type t ON t.oid = a.atttypid \
    WHERE a.attrelid = $1 AND a.attnum > 0 AND (t.typnotnull OR a.attnotnull AND NOT EXISTS (\
    SELECT FROM pg_catalog.pg_constraint v WHERE v.conrelid = a.attrelid AND v.contype = 'n' \
    AND v.conkey = ARRAY[a.attnum] AND NOT v.convalidated))";

impl Connection {
    pub async fn tables(&mut self, filter: &TableFilter) -> Result<Vec<TableName>> {
        let kinds: Vec<&str> = filter.kinds.iter().map(|kind| relkind(*kind)).collect();
        let params: &[(&(dyn ToSql + Sync), Type)] = &[(&kinds, Type::TEXT_ARRAY), (&filter.schema, Type::TEXT)];
        let rows = self.client.query_typed(TABLES, params).await.map_err(|error| to_sql_error(&error))?;
        rows.iter().map(|row| Ok(TableName { schema: Some(get(row, 0)?), name: get(row, 1)? })).collect()
    }

    pub async fn table(&self, name: &TableName) -> Result<Option<Table>> {
        let quoted = self.settings.dialect().quote_table(name);
        let params: &[(&(dyn ToSql + Sync), Type)] = &[(&quoted, Type::TEXT)];
        let request = async { self.client.query_typed(COLUMNS, params).await.map_err(|error| to_sql_error(&error)) };
        let rows = in_transaction(&self.client, &self.settings, request).await?;
        let Some(first) = rows.first() else { return Ok(None) };
        let name = TableName { schema: Some(get(first, 0)?), name: get(first, 1)? };
        let columns = rows.iter().map(column).collect::<Result<Vec<_>>>()?;
        let mut keys = vec![];
        for (row, column) in rows.iter().zip(&columns) {
            let position_in_primary_key = get::<Option<i32>>(row, 8)?;
            keys.extend(position_in_primary_key.map(|position| (position, column.name.clone())));
        }
        keys.sort_unstable();
        Ok(Some(Table { name, columns, primary_key: keys.into_iter().map(|(_, name)| name).collect() }))
    }

    pub async fn inspect(&mut self, tables: &[TableName]) -> Result<Vec<Option<TableFacts>>> {
        // An empty name would fail the query for all tables.
        let is_valid = |table: &TableName| !table.name.is_empty() && table.schema.as_deref() != Some("");
        let quote = |table: &TableName| is_valid(table).then(|| self.settings.dialect().quote_table(table));
        let quoted: Vec<Option<String>> = tables.iter().map(quote).collect();

        let params: &[(&(dyn ToSql + Sync), Type)] = &[(&quoted, Type::TEXT_ARRAY)];
        let request = async { self.client.query_typed(FACTS, params).await.map_err(|error| to_sql_error(&error)) };
        in_transaction(&self.client, &self.settings, request).await?.iter().map(facts).collect()
    }

    pub async fn table_details(&self, table: &Table) -> Result<TableDetails> {
        let quoted = self.settings.dialect().quote_table(&table.name);
        let params: &[(&(dyn ToSql + Sync), Type)] = &[(&quoted, Type::TEXT)];
        let request = async { self.client.query_typed(DETAILS, params).await.map_err(|error| to_sql_error(&error)) };

        let mut details = TableDetails::default();
        for row in in_transaction(&self.client, &self.settings, request).await? {
            match get::<&str>(&row, 0)? {
                "unique" => details.unique_keys.push(get(&row, 2)?),
                "primary" => details.primary_key_name = get(&row, 1)?,
                "foreign" => details.checks_foreign_keys = true,
                "trigger" => details.fires_triggers = true,
                "heirs" => details.has_heirs = true,
                _ => {
                    details.enum_labels.insert(get(&row, 1)?, get(&row, 2)?);
                }
            }
        }
        Ok(details)
    }

    /// Each query sends its whole transaction when it is first polled, so this takes two round trips.
    pub async fn definitions(&self, names: &[TableName]) -> Vec<Option<(Table, TableDetails)>> {
        join_all(names.iter().map(|name| self.definition(name))).await
    }

    async fn definition(&self, name: &TableName) -> Option<(Table, TableDetails)> {
        let table = self.table(name).await.ok().flatten()?;
        let details = self.table_details(&table).await.ok()?;

        Some((table, details))
    }

    /// Returns whether each result column is nullable. All columns count as nullable if they come from several tables,
    /// or from a single table on the nullable side of an outer join.
    pub(super) async fn nullable_columns(&self, sql: &str, statement: &Statement) -> Result<Vec<bool>> {
        let columns = statement.columns();
        let table_oids: HashSet<u32> = columns.iter().filter_map(|column| column.table_oid()).collect();
        let mut not_null_column_ids = HashSet::new();
        if table_oids.len() == 1
            && let Some(table_oid) = table_oids.iter().next()
        {
            let params: &[(&(dyn ToSql + Sync), Type)] = &[(table_oid, Type::OID)];
            let rows = self.client.query_typed(NOT_NULL_COLUMNS, params).await.map_err(|error| to_sql_error(&error))?;
            let table_name: Option<&str> = rows.first().map(|row| get(row, 1)).transpose()?;
            if table_name.is_some_and(|name| !OuterJoinedTables::from_query(sql, &[]).contains(name)) {
                not_null_column_ids = rows.iter().map(|row| get::<i16>(row, 0)).collect::<Result<_>>()?;
            }
        }
        let is_nullable = |id: Option<i16>| id.is_none_or(|id| !not_null_column_ids.contains(&id));
        Ok(columns.iter().map(|column| is_nullable(column.column_id())).collect())
    }
}

/// Converts a row of the [`FACTS`] query.
fn facts(row: &Row) -> Result<Option<TableFacts>> {
    let Some(identity) = get(row, 2)? else { return Ok(None) };
    let name = TableName { schema: get(row, 0)?, name: get(row, 1)? };

    Ok(Some(TableFacts { name, identity, has_row_security: get(row, 3)?, is_partition: get(row, 4)? }))
}

/// Converts a row of the [`COLUMNS`] query.
fn column(row: &Row) -> Result<Column> {
    Ok(Column {
        name: get(row, 2)?,
        type_name: get(row, 3)?,
        base_type: get(row, 4)?,
        is_nullable: !get::<bool>(row, 5)?,
        is_auto_increment: get(row, 6)?,
        has_default: get(row, 7)?,
        is_always_identity: get(row, 9)?,
        is_generated: get(row, 10)?,
        ..Column::default()
    })
}

fn get<'a, T: tokio_postgres::types::FromSql<'a>>(row: &'a Row, index: usize) -> Result<T> {
    row.try_get(index).map_err(|error| to_sql_error(&error))
}

fn relkind(kind: TableKind) -> &'static str {
    match kind {
        TableKind::Table => "r",
        TableKind::PartitionedTable => "p",
        TableKind::View => "v",
        TableKind::MaterializedView => "m",
        TableKind::ForeignTable => "f",
    }
}
