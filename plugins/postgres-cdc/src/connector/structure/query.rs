//! Reads a [`Structure`] in one statement. It locks the table only to print an expression, and only that long.

use connect_sql::{ErrorReason, Result, SqlError};
use tokio_postgres::types::Type;

use super::{FIRST_USER_OID, Structure};
use crate::connector::catalog::{key_query, never_null};
use crate::connector::session::{SqlSession, get};
use crate::records::{RecordFactory, TableRecordBuilder};

const SQL_TYPES: &str = "\
    SELECT json_agg(nullif(format_type(u.id, u.modifier), '???') ORDER BY u.n) \
    FROM unnest($2, $3) WITH ORDINALITY u(id, modifier, n)";

const PARTITION_TREE: &str = "\
    tree(id, parent, depth) AS (SELECT $1, NULL::oid, 0 UNION ALL SELECT c.oid, t.id, t.depth + 1 FROM tree t \
    JOIN pg_inherits i ON i.inhparent = t.id \
    JOIN pg_class c ON c.oid = i.inhrelid AND c.relispartition AND c.relkind IN ('r', 'p'))";

const PARTITIONS: &str = "\
    SELECT json_agg(json_build_object('id', t.id::int8, 'parent', nullif(t.parent, $1)::int8, \
    'name', json_build_object('schema', n.nspname, 'name', c.relname), 'bounds', pg_get_expr(c.relpartbound, 0)) \
    ORDER BY t.depth, t.id) \
    FROM tree t JOIN pg_class c ON c.oid = t.id JOIN pg_namespace n ON n.oid = c.relnamespace WHERE t.depth > 0";

/// Prints the key of the partitioned table `p`, if it has only plain columns.
const PLAIN_PARTITION_KEY: &str = "\
    SELECT format('%s (%s)', CASE p.partstrat WHEN 'r' THEN 'RANGE' WHEN 'l' THEN 'LIST' ELSE 'HASH' END, \
    string_agg(quote_ident(a.attname), ', ' ORDER BY k)) FROM generate_series(0, p.partnatts - 1) k \
    JOIN pg_attribute a ON a.attrelid = p.partrelid AND a.attnum = p.partattrs[k] \
    AND a.attcollation = p.partcollation[k] JOIN pg_opclass o ON o.oid = p.partclass[k] AND o.opcdefault \
    HAVING count(*) = p.partnatts";

/// The ID hashes the definition without its types, because a type change or `REINDEX CONCURRENTLY` replaces the OID.
/// Of an expression's node tree, it has the operators' names, columns, constants and calls other than casts.
const CONSTRAINTS: &str = "\
    SELECT json_agg(json_build_object('name', k.label, 'id', hashtext(concat(k.definition, \
    ARRAY(SELECT coalesce((SELECT oprname::text FROM pg_operator WHERE oid = m[1]::oid), m[2]) \
    FROM regexp_matches(k.nodes, ':opno ([0-9]+)|:(constvalue [^}]*|funcid [^{]*funcformat [03]|\
    (?:varattno|boolop|nulltesttype|booltesttype|useOr|op) [^ ]+)', 'g') m)))::oid::int8) ORDER BY k.label) \
    FROM (SELECT conname, concat(contype, conkey, confrelid, confkey, conexclop), conbin::text FROM pg_constraint \
    WHERE conrelid = $1 AND contype IN ('c', 'f', 'x') \
    UNION ALL SELECT x.relname, concat(i.indkey), concat(i.indexprs, i.indpred) FROM pg_index i \
    JOIN pg_class x ON x.oid = i.indexrelid WHERE i.indrelid = $1 AND i.indisunique AND NOT i.indisprimary) \
    k(label, definition, nodes)";

/// The `Collation` of the column `a`. The columns of `pg_collation` differ between versions, so they are read as JSON.
const COLLATION: &str = "\
    SELECT json_build_object('name', json_build_object('schema', n.nspname, 'name', l.collname), \
    'options', CASE WHEN n.nspname <> 'pg_catalog' THEN json_build_object(\
    'provider', CASE l.collprovider WHEN 'i' THEN 'icu' WHEN 'b' THEN 'builtin' ELSE 'libc' END, \
    'locale', own.locale, 'lc_collate', CASE WHEN own.locale IS NULL THEN l.collcollate END, \
    'lc_ctype', CASE WHEN own.locale IS NULL THEN l.collctype END, \
    'deterministic', nullif(j ->> 'collisdeterministic', 'true'), 'rules', j ->> 'collicurules') END) \
    FROM pg_collation l JOIN pg_namespace n ON n.oid = l.collnamespace JOIN pg_type t ON t.oid = a.atttypid, \
    to_jsonb(l) j, coalesce(j ->> 'colllocale', j ->> 'colliculocale', \
    CASE WHEN l.collcollate = l.collctype THEN l.collcollate::text END) own(locale) \
    WHERE l.oid = a.attcollation AND a.attcollation <> t.typcollation";

/// The `TypeDefinition` of the type `t`.
const TYPE_DEFINITION: &str = "\
    coalesce((SELECT json_build_object('extension', json_build_object('extension', e.extname)) FROM pg_depend d \
    JOIN pg_extension e ON e.oid = d.refobjid WHERE d.classid = 'pg_type'::regclass AND d.objid = t.oid \
    AND d.deptype = 'e'), CASE t.typtype \
    WHEN 'e' THEN json_build_object('enum', json_build_object('labels', \
    ARRAY(SELECT e.enumlabel FROM pg_enum e WHERE e.enumtypid = t.oid ORDER BY e.enumsortorder))) \
    WHEN 'd' THEN json_build_object('domain', json_build_object('base_type', format_type(t.typbasetype, t.typtypmod))) \
    WHEN 'r' THEN (SELECT json_build_object('range', json_build_object('subtype', format_type(r.rngsubtype, -1))) \
    FROM pg_range r WHERE r.rngtypid = t.oid) \
    WHEN 'c' THEN (SELECT json_build_object('composite', json_build_object('fields', \
    ARRAY(SELECT json_build_array(a.attname, format_type(a.atttypid, a.atttypmod)) FROM pg_attribute a \
    WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum))) \
    FROM pg_class c WHERE c.oid = t.typrelid AND c.relkind = 'c') END)";

impl Structure {
    pub async fn load(
        session: &SqlSession,
        factory: &RecordFactory,
        records: &TableRecordBuilder,
    ) -> Result<Structure> {
        let relation = records.relation();
        let types: Vec<u32> = relation.columns.iter().map(|column| column.type_oid).collect();
        let modifiers: Vec<i32> = relation.columns.iter().map(|column| column.modifier).collect();

        let query = query(session.version(), factory.skips_nullable_indexes());
        let rows = session
            .query(&query, &[(&relation.id, Type::OID), (&types, Type::OID_ARRAY), (&modifiers, Type::INT4_ARRAY)])
            .await?;

        let json = rows.first().map_or(Ok(""), |row| get(row, 0))?;
        let mut structure: Structure = serde_json::from_str(json).map_err(|error| {
            SqlError::new(ErrorReason::Rejected, format!("cannot read the structure of {}: {error}", records.name()))
        })?;

        for attribute in &mut structure.attributes {
            // A sink must not compute a column that is meant to be masked.
            attribute.is_excluded = !factory.includes_column(relation.id, records.name(), &attribute.name)
                || (attribute.generation.is_some() && factory.is_private(relation.id, &attribute.name));
        }
        Ok(structure)
    }
}

/// Builds the query for the table `$1`, whose records have the types `$2` with the modifiers `$3`.
///
/// The server qualifies the names that are not on the search path. The innermost query therefore empties that path, and
/// the outermost restores it for the rest of the transaction.
fn query(version: u32, skips_nullable_indexes: bool) -> String {
    let key_numbers = key_query(version, "$1", skips_nullable_indexes);
    let generated = if version >= 12 { "a.attgenerated" } else { "''" };
    let never_null = never_null("a");
    let multirange = if version >= 14 { "r.rngmultitypid" } else { "0" };

    let generation = expression("pg_get_expr(d.adbin, d.adrelid)", "d.adrelid", "d.adbin", "'{}'");
    let attributes = format!(
        "SELECT json_agg(json_build_object('number', a.attnum, 'name', a.attname, 'type_oid', a.atttypid::int8, \
         'sql_type', format_type(a.atttypid, a.atttypmod), 'is_nullable', NOT {never_null}, \
         'dropped_by', CASE WHEN a.attisdropped THEN a.xmin::text::int8 END, 'is_stored', {generated} = 's', \
         'collation', ({COLLATION}), 'generation', (SELECT {generation} FROM pg_attrdef d \
         WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum AND {generated} <> '')) ORDER BY a.attnum) \
         FROM pg_attribute a WHERE a.attrelid = $1 AND a.attnum > 0"
    );

    let dependencies = format!(
        "ARRAY(SELECT t.typelem UNION SELECT t.typbasetype \
         UNION SELECT a.atttypid FROM pg_attribute a WHERE a.attrelid = t.typrelid \
         UNION SELECT r.rngsubtype FROM pg_range r WHERE r.rngtypid = t.oid \
         UNION SELECT r.rngtypid FROM pg_range r WHERE {multirange} = t.oid ORDER BY 1)"
    );
    let types = format!(
        "WITH RECURSIVE used(id) AS (SELECT unnest($2 || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = $1)) \
         UNION SELECT unnest({dependencies}) FROM used u JOIN pg_type t ON t.oid = u.id AND u.id >= {FIRST_USER_OID}) \
         SELECT json_object_agg(t.oid, json_build_object('name', json_build_object('schema', n.nspname, \
         'name', t.typname), 'is_implicit', t.typtype = 'm' OR t.typinput = 'array_in'::regproc, \
         'definition', {TYPE_DEFINITION}, 'depends_on', {dependencies}::int8[])) \
         FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace \
         WHERE t.oid = ANY(ARRAY(SELECT id FROM used WHERE id >= {FIRST_USER_OID}))"
    );

    let key = format!("coalesce(({PLAIN_PARTITION_KEY}), pg_get_partkeydef(p.partrelid))");
    let key = expression(&key, "p.partrelid", "p.partexprs", "p.partattrs");

    format!(
        "WITH RECURSIVE {PARTITION_TREE} SELECT r.structure, set_config('search_path', r.path, true) \
         FROM (SELECT s.path, json_strip_nulls(json_build_object('attributes', ({attributes}), 'key', ({key_numbers}), \
         'sql_types', ({SQL_TYPES}), 'types', ({types}), 'constraints', ({CONSTRAINTS}), 'partitions', ({PARTITIONS}), \
         'partition_keys', (SELECT json_object_agg(p.partrelid, {key}) FROM pg_partitioned_table p \
         WHERE p.partrelid = ANY(ARRAY(SELECT id FROM tree)))))::text AS structure \
         FROM (SELECT current_setting('search_path') AS path, set_config('search_path', '', true), \
         set_config('standard_conforming_strings', 'on', true) OFFSET 0) s OFFSET 0) r"
    )
}

/// Builds an `Expression`. Its inputs are the columns of `table` that are in the node tree, or among `numbers`.
fn expression(sql: &str, table: &str, tree: &str, numbers: &str) -> String {
    format!(
        "json_build_object('sql', {sql}, 'inputs', ARRAY(SELECT v.attname FROM pg_attribute v \
         WHERE v.attrelid = {table} AND (v.attnum = ANY({numbers}) \
         OR strpos({tree}::text, ':varattno ' || v.attnum || ' ') > 0)))"
    )
}
