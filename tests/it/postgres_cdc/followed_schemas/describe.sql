-- Lists the tables with their partitions, types and rows.
CREATE TEMPORARY VIEW tables AS SELECT oid::regclass AS name, pg_get_expr(relpartbound, oid) AS bounds FROM pg_class
WHERE relkind IN ('r', 'p') AND relnamespace::regnamespace::text !~ '^(pg_|information_schema|__connect)'
ORDER BY oid::regclass::text;

SELECT name, bounds, attname, format_type(atttypid, atttypmod), attgenerated,
    ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = atttypid ORDER BY enumsortorder)
FROM tables JOIN pg_attribute ON attrelid = name WHERE attnum > 0 AND NOT attisdropped ORDER BY name::text, attnum;

SELECT typname FROM pg_type WHERE typname LIKE '%connect_copy%';
SELECT format('SELECT %L, t::text FROM %1$s t ORDER BY 2', name) FROM tables \gexec
