-- Describes the user's objects in PostgreSQL 10 and later. `SchemaObject` explains the columns.
-- `to_jsonb` reads the catalog columns that some versions lack.
-- `$1` is true if details.sql follows. Keys and domains then have kinds of their own, and a statement is one that
-- `promote` runs itself.
WITH implied AS (
    SELECT classid, objid FROM pg_depend WHERE deptype = 'e' OR deptype = 'i' AND classid <> 'pg_class'::regclass
), schemas AS (
    SELECT oid AS id, quote_ident(nspname) AS name, concat(tableoid, '/', oid) AS address, nspowner FROM pg_namespace
    WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', '__connect')
), relations AS (
    SELECT c.oid AS id, c.oid::regclass::text AS name, relname, relkind, relpersistence, relispartition, relispopulated,
        relrowsecurity, relforcerowsecurity, reloptions, reltoastrelid, reloftype, relreplident,
        pg_get_expr(relpartbound, c.oid) AS bound,
        format('CREATE TEMP TABLE probe (LIKE %s)', c.oid::regclass) AS scratch,
        concat(c.tableoid, '/', c.oid) || ARRAY(
            SELECT concat(t.tableoid, '/', unnest(ARRAY[t.oid, typarray])) FROM pg_type t WHERE t.oid = reltype
        ) AS addresses
    FROM pg_class c JOIN schemas s ON s.id = relnamespace
    WHERE relkind IN ('r', 'p', 'f', 'v', 'm', 'S') AND relname !~ '^__connect_'
        AND (c.tableoid, c.oid) NOT IN (TABLE implied)
), columns AS (
    SELECT r.id, r.name AS relation, format('%s.%I', r.name, attname) AS name, attname, attnum, attnotnull, attidentity,
        relname, relispartition, attislocal,
        format('ALTER TABLE %s ALTER %I', r.name, attname) AS alteration,
        format('ALTER TABLE ONLY %s ALTER %I', r.name, attname) AS own_alteration,
        format_type(atttypid, atttypmod) || coalesce((
            SELECT format(' COLLATE %s.%I', collnamespace::regnamespace, collname) FROM pg_collation l, pg_type t
            WHERE l.oid = attcollation AND t.oid = atttypid AND attcollation <> typcollation
        ), '') AS type,
        pg_get_expr(adbin, adrelid) AS expression, concat(d.tableoid, '/', d.oid) AS expression_address,
        CASE WHEN atthasdef THEN
            CASE to_jsonb(a) ->> 'attgenerated' WHEN 's' THEN 'STORED' WHEN 'v' THEN 'VIRTUAL' END
        END AS generation,
        attnotnull AND relispartition AND EXISTS (
            SELECT FROM pg_inherits JOIN pg_attribute p ON p.attrelid = inhparent
            WHERE inhrelid = r.id AND p.attname = a.attname AND p.attnotnull
        ) AS inherits_not_null,
        -- From version 18 on, old rows may have NULL.
        (
            SELECT conname FROM pg_constraint
            WHERE conrelid = r.id AND contype = 'n' AND conkey = ARRAY[attnum] AND NOT convalidated
        ) AS unvalidated_not_null
    FROM relations r JOIN pg_attribute a ON attrelid = r.id
        LEFT JOIN pg_attrdef d ON adrelid = attrelid AND adnum = attnum
    WHERE relkind IN ('r', 'p', 'f') AND attnum > 0 AND NOT attisdropped
), types AS (
    SELECT t.oid AS id, t.oid::regtype::text AS name, typtype, typrelid, typnotnull, typowner, typcollation,
        typbasetype, format_type(typbasetype, typtypmod) AS base, pg_get_expr(typdefaultbin, 0) AS expression,
        ARRAY[concat(t.tableoid, '/', t.oid), concat(t.tableoid, '/', typarray),
            concat('pg_class'::regclass::oid, '/', typrelid)] AS addresses
    FROM pg_type t JOIN schemas s ON s.id = typnamespace WHERE (t.tableoid, t.oid) NOT IN (TABLE implied)
), sequences AS (
    SELECT id, name, addresses,
        format('AS %s INCREMENT %s MINVALUE %s MAXVALUE %s%s', seqtypid::regtype, seqincrement, seqmin, seqmax,
            CASE WHEN seqcycle THEN ' CYCLE' END) AS options,
        format('%s START %s CACHE %s', CASE WHEN NOT seqcycle THEN ' NO CYCLE' END, seqstart, seqcache) AS details,
        d.deptype, d.refobjid, d.refobjsubid
    FROM relations JOIN pg_sequence ON seqrelid = id
        LEFT JOIN pg_depend d ON classid = 'pg_class'::regclass AND objid = id AND refclassid = classid
)

SELECT 'schema'::text, name, NULL::text, ''::text, '{}'::text[], 'CREATE SCHEMA ' || name,
    NULL::text, ARRAY[address],
    CASE WHEN pg_get_userbyid(nspowner) = current_user AND name <> '"public"' THEN 'DROP SCHEMA ' || name END
FROM schemas WHERE ('pg_namespace'::regclass::oid, id) NOT IN (TABLE implied)

UNION ALL
SELECT 'extension', quote_ident(extname), NULL, 'the schema ' || extnamespace::regnamespace, '{}',
    format('CREATE EXTENSION %I SCHEMA %s', extname, extnamespace::regnamespace),
    NULL, ARRAY[concat(tableoid, '/', oid)], format('DROP EXTENSION %I', extname)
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
    ARRAY['CREATE TEMP VIEW probe AS SELECT ' || coalesce(expression, 'NULL')],
    (SELECT string_agg(format('ALTER TYPE %s ADD VALUE IF NOT EXISTS %L%s', name, enumlabel,
            ' BEFORE ' || quote_literal(next)), '; ' ORDER BY enumsortorder DESC)
        FROM (SELECT *, lead(enumlabel) OVER (ORDER BY enumsortorder) AS next FROM pg_enum WHERE enumtypid = id) labels
        WHERE $1),
    NULL, addresses, CASE WHEN pg_get_userbyid(typowner) = current_user THEN 'DROP TYPE ' || name END
FROM types WHERE NOT ($1 AND typtype = 'd')

UNION ALL
SELECT 'function', p.oid::regprocedure::text, NULL, '', ARRAY[concat(
        overlay(statement PLACING 'pg_temp' FROM strpos(statement, s.name) FOR length(s.name)),
        aggtransfn, aggfinalfn, agginitval
    )], statement,
    NULL, ARRAY[concat(p.tableoid, '/', p.oid)],
    (SELECT format('DROP %s %s', upper(type), identity) FROM pg_identify_object(p.tableoid, p.oid, 0))
FROM pg_proc p JOIN schemas s ON s.id = pronamespace LEFT JOIN pg_aggregate ON aggfnoid = p.oid,
    rtrim(CASE WHEN aggfnoid IS NULL THEN pg_get_functiondef(p.oid) END, E'\n') statement
WHERE (p.tableoid, p.oid) NOT IN (TABLE implied)

UNION ALL
SELECT 'sequence', name, NULL, options || CASE WHEN $1 THEN details ELSE '' END, '{}',
    CASE WHEN $1 THEN format('ALTER SEQUENCE %s %s%s', name, options, details)
        WHEN deptype IS DISTINCT FROM 'i' THEN format('CREATE SEQUENCE %s %s', name, options) END,
    NULL, addresses, 'DROP SEQUENCE ' || name
FROM sequences WHERE NOT $1 OR deptype IS DISTINCT FROM 'i'

UNION ALL
SELECT 'table', name, NULL,
    concat_ws(' ',
        CASE WHEN relkind = 'f' THEN 'FOREIGN' WHEN relkind = 'r' AND relpersistence = 'u' AND NOT $1 THEN 'UNLOGGED' END,
        'TABLE',
        (SELECT 'OF ' || string_agg(inhparent::regclass::text, ', ' ORDER BY inhseqno)
            FROM pg_inherits WHERE inhrelid = id AND (relispartition OR NOT $1)),
        bound),
    CASE WHEN relkind = 'p' THEN ARRAY[scratch || ' PARTITION BY ' || pg_get_partkeydef(id)] ELSE '{}' END, NULL,
    name, addresses,
    CASE WHEN relkind = 'f' THEN 'DROP FOREIGN TABLE ' || name ELSE format('LOCK %s; DO %L; DROP TABLE %1$s', name,
        format('BEGIN IF EXISTS (SELECT FROM %s) THEN RAISE ''the table has rows''; END IF; END', name)) END
FROM relations WHERE relkind IN ('r', 'p', 'f')

UNION ALL
SELECT 'column', name, relation, type, '{}',
    CASE WHEN $1 AND attislocal THEN
        format('ALTER TABLE %s ADD %I %s GENERATED ALWAYS AS (%s) ', relation, attname, type, expression) || generation
    END,
    relation, '{}', NULL
FROM (SELECT * FROM columns ORDER BY id, attnum) ordered

UNION ALL
SELECT 'column order', relation, relation, string_agg(attname, ', ' ORDER BY attnum), '{}', NULL, relation, '{}', NULL
FROM columns GROUP BY relation

UNION ALL
SELECT 'not null', name, name, '', '{}',
    coalesce(
        'ALTER TABLE ' || relation || ' ADD CONSTRAINT ' || quote_ident(unvalidated_not_null) || ' NOT NULL '
            || quote_ident(attname) || ' NOT VALID',
        alteration || ' SET NOT NULL'),
    relation, '{}', alteration || ' DROP NOT NULL'
FROM columns WHERE attnotnull AND NOT ($1 AND inherits_not_null)

UNION ALL
SELECT CASE WHEN generation IS NULL THEN 'default' ELSE 'generation expression' END, name, name, '',
    ARRAY[format('CREATE TEMP VIEW probe AS SELECT %s AS value FROM %s', expression, relation)],
    CASE WHEN generation IS NULL
        THEN format('%s SET DEFAULT %s', CASE WHEN $1 THEN own_alteration ELSE alteration END, expression)
        ELSE format('%s SET EXPRESSION AS (%s)', alteration, expression) END,
    relation, ARRAY[expression_address], CASE WHEN generation IS NULL THEN own_alteration || ' DROP DEFAULT' END
FROM columns WHERE expression IS NOT NULL

-- Since version 17, a partition shares its parent's identity. Only the parent has the sequence.
UNION ALL
SELECT CASE deptype WHEN 'i' THEN 'identity' ELSE 'sequence owner' END, s.name, c.name,
    concat(mode, c.name, CASE WHEN $1 AND deptype = 'i' THEN ' ' || options || details END), '{}',
    CASE deptype
        WHEN 'i' THEN format('%s ADD GENERATED %sAS IDENTITY (SEQUENCE NAME %s)', alteration, mode, s.name)
        ELSE format('ALTER SEQUENCE %s OWNED BY %s', s.name, c.name)
    END,
    relation, CASE deptype WHEN 'i' THEN addresses ELSE '{}' END,
    CASE deptype WHEN 'i' THEN alteration || ' DROP IDENTITY' ELSE format('ALTER SEQUENCE %s OWNED BY NONE', s.name) END
FROM columns c JOIN sequences s ON refobjid = c.id AND refobjsubid = attnum,
    concat(CASE attidentity WHEN 'a' THEN 'ALWAYS ' WHEN 'd' THEN 'BY DEFAULT ' END) mode

UNION ALL
SELECT kind, name, NULL, options, ARRAY['CREATE TEMP VIEW probe AS' || query],
    format('CREATE %s%s %s%s AS%s', CASE WHEN $1 AND relkind = 'v' THEN 'OR REPLACE ' END, upper(kind), name,
        ' WITH (' || nullif(options, '') || ')', query),
    name,
    addresses || ARRAY(
        SELECT concat(tableoid, '/', oid) FROM pg_rewrite WHERE ev_class = id AND rulename = '_RETURN'
        UNION ALL SELECT concat(tableoid, '/', oid) FROM pg_attrdef WHERE adrelid = id),
    format('DROP %s %s', upper(kind), name)
FROM relations, rtrim(pg_get_viewdef(id), ';') query,
    concat(CASE relkind WHEN 'm' THEN 'materialized ' END, 'view') kind,
    array_to_string(ARRAY(SELECT unnest(reloptions) WHERE relkind = 'v' ORDER BY 1), ', ') options
WHERE relkind IN ('v', 'm')

UNION ALL
SELECT 'view rows', name, name, '', '{}', 'REFRESH MATERIALIZED VIEW ' || name, name, '{}', NULL
FROM relations WHERE relkind = 'm' AND relispopulated

-- The index of a partition stands alone while its parent is incomplete.
UNION ALL
SELECT CASE WHEN indisunique THEN 'unique index' ELSE 'index' END, indexrelid::regclass::text, r.name, 'ON ' || r.name,
    ARRAY[scratch, replace(statement, ' ON ' || r.name, ' ON pg_temp.probe')], statement,
    r.name, ARRAY[concat(i.tableoid, '/', i.oid)], 'DROP INDEX ' || indexrelid::regclass
FROM relations r JOIN pg_index ON indrelid = r.id JOIN pg_class i ON i.oid = indexrelid,
    replace(pg_get_indexdef(indexrelid), ' ON ONLY ' || r.name, ' ON ' || r.name) statement
WHERE indisvalid
    AND (NOT i.relispartition OR $1 AND EXISTS (
        SELECT FROM pg_inherits JOIN pg_index p ON p.indexrelid = inhparent WHERE inhrelid = i.oid AND NOT p.indisvalid))
    AND indexrelid NOT IN (SELECT conindid FROM pg_constraint WHERE contype IN ('p', 'u', 'x'))

-- The names of a partition's derived constraints depend on the version, and only version 18 lists NOT NULL here.
UNION ALL
SELECT CASE WHEN $1 AND contype = 'p' THEN 'primary key'
        WHEN $1 AND contype = 'u' AND NOT condeferrable THEN 'unique constraint' ELSE 'constraint' END,
    CASE WHEN $1 AND contype = 'p' THEN name ELSE format('%I on %s', conname, name) END, name,
    CASE WHEN $1 AND contype = 'p' AND condeferrable THEN 'DEFERRABLE' ELSE '' END,
    ARRAY[scratch, 'ALTER TABLE pg_temp.probe ADD ' || clause],
    format('ALTER TABLE %s ADD CONSTRAINT %I %s', name, conname, clause),
    name,
    concat(c.tableoid, '/', c.oid)
        || ARRAY(SELECT concat('pg_class'::regclass::oid, '/', conindid) WHERE contype IN ('p', 'u', 'x')),
    format('ALTER TABLE %s DROP CONSTRAINT %I', name, conname)
FROM relations JOIN pg_constraint c ON conrelid = id, pg_get_constraintdef(c.oid) clause
WHERE contype NOT IN ('n', 't') AND coninhcount = 0 AND coalesce(to_jsonb(c) ->> 'conparentid', '0') = '0'

UNION ALL
SELECT 'constraint', format('%I on %s', conname, name), name, '',
    ARRAY[format('CREATE TEMP VIEW probe AS SELECT %s FROM (SELECT NULL::%s AS value) v', pg_get_expr(conbin, 0), base)],
    format('ALTER DOMAIN %s ADD CONSTRAINT %I %s', name, conname, pg_get_constraintdef(c.oid)),
    NULL, ARRAY[concat(c.tableoid, '/', c.oid)], format('ALTER DOMAIN %s DROP CONSTRAINT %I', name, conname)
FROM types JOIN pg_constraint c ON contypid = id WHERE contype = 'c'

UNION ALL
SELECT 'trigger', format('%I on %s', tgname, name), name,
    CASE tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE' END,
    ARRAY[scratch, replace(replace(statement, ' ON ' || name, ' ON pg_temp.probe'), 'EXECUTE FUNCTION', 'EXECUTE PROCEDURE')],
    statement,
    name, ARRAY[concat(t.tableoid, '/', t.oid)], format('DROP TRIGGER %I ON %s', tgname, name)
FROM relations JOIN pg_trigger t ON tgrelid = id, pg_get_triggerdef(t.oid) statement
WHERE NOT tgisinternal AND coalesce(to_jsonb(t) ->> 'tgparentid', '0') = '0'

UNION ALL
SELECT 'rule', format('%I on %s', rulename, name), name, CASE ev_enabled WHEN 'D' THEN 'DISABLE' ELSE 'ENABLE' END,
    ARRAY[scratch, replace(statement, ' TO ' || name, ' TO pg_temp.probe')], statement,
    name, ARRAY[concat(w.tableoid, '/', w.oid)], format('DROP RULE %I ON %s', rulename, name)
FROM relations JOIN pg_rewrite w ON ev_class = id, rtrim(pg_get_ruledef(w.oid), ';') statement
WHERE rulename <> '_RETURN'

UNION ALL
SELECT 'row security', name, name,
    concat(CASE WHEN NOT relrowsecurity THEN 'DISABLE, ' END, CASE WHEN relforcerowsecurity THEN 'FORCE' ELSE 'NO FORCE' END),
    '{}',
    format('ALTER TABLE %s %s ROW LEVEL SECURITY%s', name, CASE WHEN relrowsecurity THEN 'ENABLE' ELSE 'DISABLE' END,
        CASE WHEN relforcerowsecurity THEN ', FORCE ROW LEVEL SECURITY' END),
    name, '{}', format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY', name)
FROM relations WHERE relrowsecurity OR $1 AND relforcerowsecurity

UNION ALL
SELECT 'policy', format('%I on %s', policyname, name), name, scope,
    ARRAY[format('CREATE TEMP VIEW probe AS SELECT %s AS a, %s AS b FROM %s',
        coalesce(qual, 'NULL'), coalesce(with_check, 'NULL'), name)],
    format('CREATE POLICY %I ON %s %s%s%s', policyname, name, scope,
        ' USING (' || qual || ')', ' WITH CHECK (' || with_check || ')'),
    name, ARRAY(SELECT concat(tableoid, '/', oid) FROM pg_policy WHERE polrelid = id AND polname = policyname),
    format('DROP POLICY %I ON %s', policyname, name)
FROM relations JOIN pg_policies ON name = format('%I.%I', schemaname, tablename),
    format('AS %s FOR %s TO %s', permissive, cmd, (SELECT string_agg(quote_ident(r), ', ') FROM unnest(roles) r)) scope

-- These are compared by name. Lower OIDs belong to the system.
UNION ALL
SELECT o.type, o.identity, NULL, '', '{}', NULL, NULL, ARRAY[concat(catalog, '/', id)],
    format('DROP %s %s', CASE o.type WHEN 'statistics object' THEN 'STATISTICS' ELSE upper(translate(o.type, '-', ' ')) END,
        o.identity)
FROM (
    SELECT tableoid, oid FROM pg_cast UNION ALL SELECT tableoid, oid FROM pg_collation
    UNION ALL SELECT tableoid, oid FROM pg_operator UNION ALL SELECT tableoid, oid FROM pg_opclass
    UNION ALL SELECT tableoid, oid FROM pg_ts_config UNION ALL SELECT tableoid, oid FROM pg_ts_dict
    UNION ALL SELECT tableoid, oid FROM pg_event_trigger UNION ALL SELECT tableoid, oid FROM pg_foreign_server
    UNION ALL SELECT * FROM (
        SELECT tableoid, oid FROM pg_opfamily UNION ALL SELECT tableoid, oid FROM pg_conversion
        UNION ALL SELECT tableoid, oid FROM pg_ts_parser UNION ALL SELECT tableoid, oid FROM pg_ts_template
        UNION ALL SELECT tableoid, oid FROM pg_language UNION ALL SELECT tableoid, oid FROM pg_transform
        UNION ALL SELECT tableoid, oid FROM pg_am UNION ALL SELECT tableoid, oid FROM pg_foreign_data_wrapper
        UNION ALL SELECT tableoid, oid FROM pg_statistic_ext
    ) further WHERE $1
) other (catalog, id), pg_identify_object(catalog, id, 0) o
WHERE id >= 16384 AND (catalog, id) NOT IN (TABLE implied) AND coalesce(o.schema, '') !~ '^"?pg_'

UNION ALL
SELECT 'database setting', 'locale', NULL, pg_encoding_to_char(encoding) || ' ' || datcollate, '{}', NULL, NULL, '{}', NULL
FROM pg_database WHERE datname = current_database()
