-- Lists the tables that store rows, and the sequences. `Relation` explains the columns.
-- Of an extension's relations, it has the parts that the extension declares as the user's data.
SELECT c.oid::regclass::text, relkind = 'S',
    ARRAY(
        WITH RECURSIVE up (id) AS (
            SELECT c.oid UNION SELECT inhparent FROM pg_inherits JOIN up ON inhrelid = id WHERE c.relispartition
        ) TABLE up
    ),
    format('SELECT ROW(%s)::text FROM ONLY %s %s', (
        SELECT string_agg(quote_ident(attname), ', ' ORDER BY attname) FROM pg_attribute
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
    ), c.oid::regclass, extcondition[array_position(extconfig, c.oid)]),
    is_readable, has_table_privilege(c.oid, 'UPDATE'),
    (SELECT min(nspname || '.' || t.relname) FROM pg_depend o JOIN pg_class t ON t.oid = o.refobjid
        WHERE o.classid = c.tableoid AND o.objid = c.oid AND o.refclassid = c.tableoid)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    LEFT JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e'
    LEFT JOIN pg_extension e ON e.oid = d.refobjid,
    LATERAL (SELECT has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')) p (is_readable)
WHERE relkind IN ('r', 'S') AND relname !~ '^__connect_'
    AND nspname !~ '^pg_' AND nspname NOT IN ('information_schema', '__connect')
    AND (e.oid IS NULL OR c.oid = ANY (extconfig) AND is_readable)
