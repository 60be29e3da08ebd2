-- Returns a `Catalog`. Columns that version 10 lacks are read through to_jsonb.
WITH RECURSIVE own AS (
    SELECT oid FROM pg_class WHERE oid = $1::text::oid
), wanted AS (
    SELECT j AS name, n.oid AS namespace, (j ->> 'name')::name AS relname
    FROM json_array_elements($2::text::json) j JOIN pg_namespace n ON n.nspname = (j ->> 'schema')::name
), trees(oid, root, parent) AS (
    SELECT oid, oid, 0::oid FROM pg_class WHERE relkind = 'p' AND NOT relispartition
    UNION ALL SELECT inhrelid, root, inhparent FROM pg_inherits JOIN trees ON inhparent = trees.oid
), columns AS (
    SELECT attnum, attname AS name, format_type(atttypid, atttypmod) AS type_name, NOT attnotnull AS is_nullable,
        attidentity <> '' AS is_identity, storage <> '' AS is_generated, storage = 'v' AS is_virtual,
        pg_get_expr(adbin, adrelid) AS expression,
        (
            SELECT json_build_object('schema', nspname, 'name', collname)
            FROM pg_collation l JOIN pg_namespace n ON n.oid = collnamespace WHERE l.oid = attcollation
        ) AS collation,
        EXISTS (
            SELECT FROM pg_collation l JOIN pg_type t ON t.oid = atttypid AND t.typcollation <> l.oid
            WHERE l.oid = attcollation AND to_jsonb(l) ->> 'collisdeterministic' = 'false'
        ) AS is_nondeterministic
    FROM pg_attribute a LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum,
        coalesce(to_jsonb(a) ->> 'attgenerated', '') storage
    WHERE attrelid = $1::text::oid AND attnum > 0 AND NOT attisdropped
), constraints AS (
    SELECT relname AS name, indisprimary AS is_primary,
        NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = indrelid AND conindid = c.oid AND contype <> 'f')
            AS is_index,
        ARRAY(
            SELECT name FROM columns WHERE attnum = ANY ((indkey::int2[])[0:cardinality(indoption::int2[]) - 1])
            AND (indisprimary OR indimmediate AND indisvalid AND indpred IS NULL AND indexprs IS NULL)
        ) AS key
    FROM pg_index JOIN pg_class c ON c.oid = indexrelid WHERE indrelid = $1::text::oid AND indisunique
    UNION ALL SELECT conname, false, false, '{}' FROM pg_constraint
    WHERE conrelid = $1::text::oid AND contype NOT IN ('p', 'u') AND conislocal
), uses AS (
    SELECT classid, objid, bool_or(deptype <> 'n') AS is_own, array_remove(array_agg(name), NULL) AS columns
    FROM pg_depend LEFT JOIN columns ON attnum = refobjsubid
    WHERE refclassid = 'pg_class'::regclass AND refobjid = $1::text::oid GROUP BY 1, 2
), dependents AS (
    SELECT conname::text AS name, format('the foreign key %I of %s', conname, conrelid::regclass) AS description,
        format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname) AS drop,
        format('ALTER TABLE %s ADD CONSTRAINT %I %s', conrelid::regclass, conname, pg_get_constraintdef(k.oid))
            AS create,
        is_own, columns,
        (
            SELECT json_build_object('schema', nspname, 'name', relname)
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE c.oid = coalesce((SELECT root FROM trees WHERE oid = other), other)
        ) AS other_table,
        (SELECT relname FROM pg_class WHERE oid = conindid AND confrelid = $1::text::oid) AS index
    FROM uses JOIN pg_constraint k ON classid = 'pg_constraint'::regclass AND k.oid = objid,
        coalesce(nullif(conrelid, $1::text::oid), confrelid) other
    WHERE contype = 'f' AND coalesce(to_jsonb(k) ->> 'conparentid', '0') = '0'
    UNION ALL SELECT relname::text, '', format('DROP INDEX %s', objid::regclass),
        replace(pg_get_indexdef(objid), ' ON ONLY ', ' ON '), true, columns, NULL, NULL
    FROM uses JOIN pg_class c ON classid = 'pg_class'::regclass AND c.oid = objid WHERE relkind IN ('i', 'I')
    UNION ALL SELECT '', format('the %s %s', type, identity), format('DROP %s %s', upper(type), identity),
        NULL, is_own, columns, NULL, NULL
    FROM uses LEFT JOIN pg_rewrite r ON classid = 'pg_rewrite'::regclass AND r.oid = objid AND rulename = '_RETURN',
        pg_identify_object(
            CASE WHEN ev_class IS NULL THEN classid ELSE 'pg_class'::regclass END, coalesce(ev_class, objid), 0
        )
    WHERE classid = ANY ('{pg_rewrite,pg_trigger,pg_policy,pg_proc}'::regclass[])
), partitions AS (
    SELECT c.oid::int8, parent::int8, json_build_object('schema', nspname, 'name', relname) AS name,
        pg_get_expr(relpartbound, c.oid) AS bounds, relkind = 'p' AS is_partitioned
    FROM trees JOIN pg_class c ON c.oid = trees.oid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE root = $1::text::oid AND parent <> 0
), name_conflicts AS (
    SELECT c.oid::int8, relname FROM pg_class c
    WHERE c.oid IN (
        SELECT indexrelid FROM pg_index WHERE indrelid = $1::text::oid
        UNION SELECT objid FROM uses WHERE classid = 'pg_class'::regclass
    ) AND relkind IN ('i', 'I', 'S') AND EXISTS (
        SELECT FROM pg_class o WHERE o.relname = c.relname AND o.oid <> c.oid
        AND o.relnamespace IN (SELECT namespace FROM wanted)
    )
), types AS (
    SELECT t.oid::int8, j -> 'name' AS name, nspname AS schema,
        CASE WHEN extension IS NOT NULL THEN NULL
        WHEN typtype = 'e' THEN json_build_object('enum', json_build_object(
            'labels', ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder)
        ))
        WHEN typtype = 'd' THEN json_build_object('domain', json_build_object(
            'base_type', format_type(typbasetype, typtypmod)
        ))
        WHEN typtype = 'r' THEN json_build_object('range', json_build_object(
            'subtype', (SELECT format_type(rngsubtype, NULL) FROM pg_range WHERE rngtypid = t.oid)
        ))
        WHEN relkind = 'c' THEN json_build_object('composite', json_build_object('fields', ARRAY(
            SELECT json_build_array(attname, format_type(atttypid, atttypmod)) FROM pg_attribute
            WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped ORDER BY attnum
        ))) END AS definition,
        EXISTS (
            SELECT FROM pg_depend
            WHERE refclassid = 'pg_type'::regclass AND refobjid IN (t.oid, typarray) AND deptype = 'n'
        ) AS is_used,
        EXISTS (
            SELECT FROM pg_depend d LEFT JOIN pg_class u ON classid = 'pg_class'::regclass AND u.oid = d.objid
            WHERE refclassid = 'pg_type'::regclass AND refobjid IN (t.oid, typarray) AND deptype = 'n'
            AND (classid = 'pg_type'::regclass OR u.relkind IN ('r', 'p', 'c') AND NOT u.relispartition)
            AND d.objid <> $1::text::oid
        ) AS is_shared
    FROM json_array_elements($3::text::json) j
    CROSS JOIN json_extract_path_text(j, 'definition', 'extension', 'extension') extension
    LEFT JOIN pg_extension ON extname = extension::name
    JOIN pg_type t ON typname = (j #>> '{name,name}')::name
    JOIN pg_namespace n ON n.oid = typnamespace AND (nspname = (j #>> '{name,schema}')::name OR n.oid = extnamespace)
    LEFT JOIN pg_class c ON c.oid = typrelid
    WHERE relkind IS NULL OR relkind = 'c' OR j #> '{definition,composite}' IS NOT NULL
), occupants AS (
    SELECT c.oid::int8, name, false AS is_type,
        CASE WHEN c.relispartition THEN json_build_object('schema', nspname, 'name', r.relname) END AS root
    FROM wanted w JOIN pg_class c ON c.relname = w.relname AND c.relnamespace = namespace
    LEFT JOIN trees ON trees.oid = c.oid LEFT JOIN pg_class r ON r.oid = root
    LEFT JOIN pg_namespace n ON n.oid = r.relnamespace
    WHERE c.relkind NOT IN ('i', 'I')
    UNION ALL SELECT t.oid::int8, name, true, NULL
    FROM wanted JOIN pg_type t ON typname = relname AND typnamespace = namespace WHERE typtype IN ('e', 'd')
)
-- The search path is cleared first, so that the subqueries qualify names as the source does.
SELECT CASE WHEN set_config('search_path', '', true) = '' THEN json_build_object(
    'version', current_setting('server_version_num')::int / 10000,
    'schemas', ARRAY(SELECT nspname FROM pg_namespace),
    'types', ARRAY(SELECT to_json(t) FROM types t),
    'occupants', ARRAY(SELECT to_json(o) FROM occupants o),
    'table', (SELECT json_build_object(
        'oid', oid::int8,
        'columns', ARRAY(SELECT to_json(c) FROM columns c ORDER BY attnum),
        'constraints', ARRAY(SELECT to_json(c) FROM constraints c),
        'dependents', ARRAY(SELECT to_json(d) FROM dependents d),
        'partition_key', pg_get_partkeydef(oid),
        'partitions', ARRAY(SELECT to_json(p) FROM partitions p),
        'name_conflicts', ARRAY(SELECT json_build_array(c.oid, relname) FROM name_conflicts c)
    ) FROM own)
)::text END AS catalog
