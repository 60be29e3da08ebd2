-- Describes the user's objects in PostgreSQL 10 and later. `SchemaObject` explains the columns.
-- `to_jsonb` reads the catalog columns that some versions lack.
WITH implied AS (
    SELECT classid, objid FROM pg_depend WHERE deptype = 'e' OR deptype = 'i' AND classid <> 'pg_class'::regclass
), schemas AS (
    SELECT oid AS id, quote_ident(nspname) AS name FROM pg_namespace
    WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', '__connect')
), relations AS (
    SELECT c.oid AS id, c.oid::regclass::text AS name, relkind, relpersistence, relispartition, relispopulated,
        relrowsecurity, relforcerowsecurity, reloptions, pg_get_expr(relpartbound, c.oid) AS bound,
        format('CREATE TEMP TABLE probe (LIKE %s)', c.oid::regclass) AS scratch
    FROM pg_class c JOIN schemas s ON s.id = relnamespace
    WHERE relkind IN ('r', 'p', 'f', 'v', 'm', 'S') AND relname !~ '^__connect_'
        AND (c.tableoid, c.oid) NOT IN (TABLE implied)
), columns AS (
    SELECT r.id, r.name AS relation, format('%s.%I', r.name, attname) AS name, attname, attnum, attnotnull, attidentity,
        format('ALTER TABLE %s ALTER %I', r.name, attname) AS alteration,
        format_type(atttypid, atttypmod) || coalesce((
            SELECT format(' COLLATE %s.%I', collnamespace::regnamespace, collname) FROM pg_collation l, pg_type t
            WHERE l.oid = attcollation AND t.oid = atttypid AND attcollation <> typcollation
        ), '') AS type,
        pg_get_expr(adbin, adrelid) AS expression,
        atthasdef AND coalesce(to_jsonb(a) ->> 'attgenerated', '') <> '' AS is_generated
    FROM relations r JOIN pg_attribute a ON attrelid = r.id
        LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
    WHERE relkind IN ('r', 'p', 'f') AND attnum > 0 AND NOT attisdropped
), types AS (
    SELECT t.oid AS id, t.oid::regtype::text AS name, typtype, typrelid, typnotnull,
        format_type(typbasetype, typtypmod) AS base, pg_get_expr(typdefaultbin, 0) AS expression
    FROM pg_type t JOIN schemas s ON s.id = typnamespace WHERE (t.tableoid, t.oid) NOT IN (TABLE implied)
)

SELECT 'schema'::text, name, NULL::text, ''::text, '{}'::text[], 'CREATE SCHEMA ' || name
FROM schemas WHERE ('pg_namespace'::regclass::oid, id) NOT IN (TABLE implied)

UNION ALL
SELECT 'extension', quote_ident(extname), NULL, 'the schema ' || extnamespace::regnamespace, '{}',
    format('CREATE EXTENSION %I SCHEMA %s', extname, extnamespace::regnamespace)
FROM pg_extension

UNION ALL
SELECT 'type', name, NULL,
    CASE typtype
        WHEN 'e' THEN (
            SELECT format('ENUM (%s)', string_agg(quote_literal(enumlabel), ', ' ORDER BY enumsortorder))
            FROM pg_enum WHERE enumtypid = id)
        WHEN 'c' THEN (
            SELECT format('(%s)', string_agg(attname || ' ' || format_type(atttypid, atttypmod), ', ' ORDER BY attnum))
            FROM pg_attribute WHERE attrelid = typrelid AND NOT attisdropped)
        WHEN 'r' THEN (SELECT 'a range of ' || rngsubtype::regtype FROM pg_range WHERE rngtypid = id)
        WHEN 'd' THEN concat('a domain over ', base, CASE WHEN typnotnull THEN ' NOT NULL' END)
        ELSE 'a base type'
    END,
    ARRAY['CREATE TEMP VIEW probe AS SELECT ' || coalesce(expression, 'NULL')], NULL
FROM types

UNION ALL
SELECT 'function', p.oid::regprocedure::text, NULL, '', ARRAY[concat(
        overlay(statement PLACING 'pg_temp' FROM strpos(statement, s.name) FOR length(s.name)),
        aggtransfn, aggfinalfn, agginitval
    )], statement
FROM pg_proc p JOIN schemas s ON s.id = pronamespace LEFT JOIN pg_aggregate ON aggfnoid = p.oid,
    rtrim(CASE WHEN aggfnoid IS NULL THEN pg_get_functiondef(p.oid) END, E'\n') statement
WHERE (p.tableoid, p.oid) NOT IN (TABLE implied)

UNION ALL
SELECT 'sequence', name, NULL, options, '{}',
    CASE WHEN NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = id AND deptype = 'i')
        THEN format('CREATE SEQUENCE %s %s', name, options) END
FROM relations JOIN pg_sequence ON seqrelid = id,
    format('AS %s INCREMENT %s MINVALUE %s MAXVALUE %s%s', seqtypid::regtype, seqincrement, seqmin, seqmax,
        CASE WHEN seqcycle THEN ' CYCLE' END) options

UNION ALL
SELECT 'table', name, NULL,
    concat_ws(' ',
        CASE WHEN relkind = 'f' THEN 'FOREIGN' WHEN relkind = 'r' AND relpersistence = 'u' THEN 'UNLOGGED' END, 'TABLE',
        (SELECT 'OF ' || string_agg(inhparent::regclass::text, ', ' ORDER BY inhseqno)
            FROM pg_inherits WHERE inhrelid = id),
        bound),
    CASE WHEN relkind = 'p' THEN ARRAY[scratch || ' PARTITION BY ' || pg_get_partkeydef(id)] ELSE '{}' END, NULL
FROM relations WHERE relkind IN ('r', 'p', 'f')

UNION ALL
SELECT 'column', name, relation, type, '{}', NULL FROM columns

UNION ALL
SELECT 'column order', relation, relation, string_agg(attname, ', ' ORDER BY attnum), '{}', NULL
FROM columns GROUP BY relation

UNION ALL
SELECT 'not null', name, name, '', '{}', alteration || ' SET NOT NULL' FROM columns WHERE attnotnull

UNION ALL
SELECT CASE WHEN is_generated THEN 'generation expression' ELSE 'default' END, name, name, '',
    ARRAY[format('CREATE TEMP VIEW probe AS SELECT %s AS value FROM %s', expression, relation)],
    alteration || format(CASE WHEN is_generated THEN ' SET EXPRESSION AS (%s)' ELSE ' SET DEFAULT %s' END, expression)
FROM columns WHERE expression IS NOT NULL

-- Since version 17, a partition shares its parent's identity. Only the parent has the sequence.
UNION ALL
SELECT CASE deptype WHEN 'i' THEN 'identity' ELSE 'sequence owner' END, s.name, c.name, concat(mode, c.name), '{}',
    CASE deptype
        WHEN 'i' THEN format('%s ADD GENERATED %sAS IDENTITY (SEQUENCE NAME %s)', alteration, mode, s.name)
        ELSE format('ALTER SEQUENCE %s OWNED BY %s', s.name, c.name)
    END
FROM columns c JOIN pg_depend ON refclassid = 'pg_class'::regclass AND refobjid = c.id AND refobjsubid = attnum
    JOIN relations s ON classid = refclassid AND objid = s.id AND relkind = 'S',
    concat(CASE attidentity WHEN 'a' THEN 'ALWAYS ' WHEN 'd' THEN 'BY DEFAULT ' END) mode

UNION ALL
SELECT kind, name, NULL, options, ARRAY['CREATE TEMP VIEW probe AS' || query],
    format('CREATE %s %s%s AS%s', upper(kind), name, ' WITH (' || nullif(options, '') || ')', query)
FROM relations, rtrim(pg_get_viewdef(id), ';') query,
    concat(CASE relkind WHEN 'm' THEN 'materialized ' END, 'view') kind,
    array_to_string(ARRAY(SELECT unnest(reloptions) WHERE relkind = 'v' ORDER BY 1), ', ') options
WHERE relkind IN ('v', 'm')

UNION ALL
SELECT 'view rows', name, name, '', '{}', 'REFRESH MATERIALIZED VIEW ' || name
FROM relations WHERE relkind = 'm' AND relispopulated

UNION ALL
SELECT CASE WHEN indisunique THEN 'unique index' ELSE 'index' END, indexrelid::regclass::text, r.name, 'ON ' || r.name,
    ARRAY[scratch, replace(statement, ' ON ' || r.name, ' ON pg_temp.probe')], statement
FROM relations r JOIN pg_index ON indrelid = r.id JOIN pg_class i ON i.oid = indexrelid,
    replace(pg_get_indexdef(indexrelid), ' ON ONLY ' || r.name, ' ON ' || r.name) statement
WHERE indisvalid AND NOT i.relispartition
    AND indexrelid NOT IN (SELECT conindid FROM pg_constraint WHERE contype IN ('p', 'u', 'x'))

-- The names of a partition's derived constraints depend on the version, and only version 18 lists NOT NULL here.
UNION ALL
SELECT 'constraint', format('%I on %s', conname, name), name, '',
    ARRAY[scratch, 'ALTER TABLE pg_temp.probe ADD ' || clause],
    format('ALTER TABLE %s ADD CONSTRAINT %I %s', name, conname, clause)
FROM relations JOIN pg_constraint c ON conrelid = id, pg_get_constraintdef(c.oid) clause
WHERE contype NOT IN ('n', 't') AND coninhcount = 0 AND coalesce(to_jsonb(c) ->> 'conparentid', '0') = '0'

UNION ALL
SELECT 'constraint', format('%I on %s', conname, name), name, '',
    ARRAY[format('CREATE TEMP VIEW probe AS SELECT %s FROM (SELECT NULL::%s AS value) v', pg_get_expr(conbin, 0), base)],
    format('ALTER DOMAIN %s ADD CONSTRAINT %I %s', name, conname, pg_get_constraintdef(c.oid))
FROM types JOIN pg_constraint c ON contypid = id WHERE contype = 'c'

UNION ALL
SELECT 'trigger', format('%I on %s', tgname, name), name,
    CASE tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE' END,
    ARRAY[scratch, replace(replace(statement, ' ON ' || name, ' ON pg_temp.probe'), 'EXECUTE FUNCTION', 'EXECUTE PROCEDURE')],
    statement
FROM relations JOIN pg_trigger t ON tgrelid = id, pg_get_triggerdef(t.oid) statement
WHERE NOT tgisinternal AND coalesce(to_jsonb(t) ->> 'tgparentid', '0') = '0'

UNION ALL
SELECT 'rule', format('%I on %s', rulename, name), name, CASE ev_enabled WHEN 'D' THEN 'DISABLE' ELSE 'ENABLE' END,
    ARRAY[scratch, replace(statement, ' TO ' || name, ' TO pg_temp.probe')], statement
FROM relations JOIN pg_rewrite w ON ev_class = id, rtrim(pg_get_ruledef(w.oid), ';') statement
WHERE rulename <> '_RETURN'

UNION ALL
SELECT 'row security', name, name, CASE WHEN relforcerowsecurity THEN 'FORCE' ELSE 'NO FORCE' END, '{}',
    format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY%s', name,
        CASE WHEN relforcerowsecurity THEN ', FORCE ROW LEVEL SECURITY' END)
FROM relations WHERE relrowsecurity

UNION ALL
SELECT 'policy', format('%I on %s', policyname, name), name, scope,
    ARRAY[format('CREATE TEMP VIEW probe AS SELECT %s AS a, %s AS b FROM %s',
        coalesce(qual, 'NULL'), coalesce(with_check, 'NULL'), name)],
    format('CREATE POLICY %I ON %s %s%s%s', policyname, name, scope,
        ' USING (' || qual || ')', ' WITH CHECK (' || with_check || ')')
FROM relations JOIN pg_policies ON name = format('%I.%I', schemaname, tablename),
    format('AS %s FOR %s TO %s', permissive, cmd, (SELECT string_agg(quote_ident(r), ', ') FROM unnest(roles) r)) scope

-- These are compared by name. Lower OIDs belong to the system.
UNION ALL
SELECT o.type, o.identity, NULL, '', '{}', NULL
FROM (
    SELECT tableoid, oid FROM pg_cast UNION ALL SELECT tableoid, oid FROM pg_collation
    UNION ALL SELECT tableoid, oid FROM pg_operator UNION ALL SELECT tableoid, oid FROM pg_opclass
    UNION ALL SELECT tableoid, oid FROM pg_ts_config UNION ALL SELECT tableoid, oid FROM pg_ts_dict
    UNION ALL SELECT tableoid, oid FROM pg_event_trigger UNION ALL SELECT tableoid, oid FROM pg_foreign_server
) other (catalog, id), pg_identify_object(catalog, id, 0) o
WHERE id >= 16384 AND (catalog, id) NOT IN (TABLE implied) AND coalesce(o.schema, '') !~ '^"?pg_'

UNION ALL
SELECT 'database setting', 'locale', NULL, pg_encoding_to_char(encoding) || ' ' || datcollate, '{}', NULL
FROM pg_database WHERE datname = current_database()
