//! Compares the target with the source.

use std::collections::{BTreeSet, HashMap};

use super::pipeline::Pipeline;
use super::target::Target;
use super::traffic::{NEW_VERSION, TABLES, for_each_table};
use super::workload::Workload;
use crate::support::postgres::Postgres;
use crate::support::random_changes::{Verdict, compare_seeds, compare_table, lines};

/// Defines the function for [`exact_lines`]. It tolerates errors, because the sink may rename or drop a table meanwhile.
pub(super) const ROW_LINES: &str = "
    CREATE FUNCTION row_lines(source regclass) RETURNS SETOF text LANGUAGE plpgsql AS $$ BEGIN
        RETURN QUERY EXECUTE format(
            'SELECT concat(left(r, 200), md5(r), count(*)) FROM (SELECT to_jsonb(t)::text r FROM %s t) t GROUP BY r',
            source);
    EXCEPTION WHEN OTHERS THEN RETURN NEXT SQLERRM; END $$";

/// Compares the tables that have traffic, once all writes so far have arrived. The traffic must have stopped.
pub(super) async fn compare_traffic(pipeline: &Pipeline) -> Verdict {
    for table in TABLES {
        pipeline.source.run(&[&format!("UPDATE {table} SET {NEW_VERSION}, body = DEFAULT WHERE id = 5")]).await;
    }
    for table in TABLES {
        let version = pipeline.source.query_string(&format!("SELECT version FROM {table} WHERE id = 5")).await;
        pipeline.await_rows(1, &format!("{table} WHERE version = {version}")).await;
    }

    let query =
        for_each_table("SELECT '@', id, version, length(padding), length(body), substr(md5(body), 1, 8) FROM @;");
    let source = lines(&pipeline.postgres.run_in(&pipeline.source.name, &query));
    let target = match &pipeline.target {
        Target::Postgres(database) => lines(&pipeline.postgres.run_in(&database.name, &query)),
        Target::Iceberg(lake) => lines(&lake.execute(&query)?),
    };

    TABLES.iter().try_for_each(|table| compare_table(table, &source, &target))
}

/// Waits until the tables of the workloads are equal and the source is healthy. A sink that may not drop can keep a mark
/// for a value that a replayed key change has omitted, although a later event has supplied it.
pub(super) async fn compare_workloads(pipeline: &Pipeline, workloads: &[Workload]) -> Verdict {
    let mut verdict = Ok(());

    let is_settled = async || {
        if !pipeline.copy.is_only_streaming().await {
            return false;
        }

        let seeds = workloads.iter().map(|it| (&it.table, &it.history));
        verdict =
            workload_lines(pipeline, workloads).and_then(|[source, target]| compare_seeds(seeds, &source, &target));

        let is_sink_named = pipeline.has_permissions && pipeline.copy.sink_problem().await.is_some();
        verdict.is_ok() && pipeline.copy.problem().await.is_none() && !is_sink_named
    };
    let has_settled = pipeline.copy.reaches(is_settled).await;

    verdict?;
    assert!(has_settled, "the connectors did not settle");
    Ok(())
}

/// Returns the lines of the source and of the target.
fn workload_lines(pipeline: &Pipeline, workloads: &[Workload]) -> Result<[BTreeSet<String>; 2], String> {
    let Pipeline { postgres, source, target, has_permissions, .. } = pipeline;

    let read = |database: &str| match has_permissions {
        true => exact_lines(postgres, database),
        false => rows(postgres, database, workloads),
    };

    match target {
        Target::Postgres(target) => Ok([read(&source.name), read(&target.name)]),
        Target::Iceberg(lake) => lake.lines_of_copy(postgres, &source.name, *has_permissions),
    }
}

/// Checks that no event from `offset` on returns its row to an older version. Only a restart may cause that.
pub(super) async fn check_order(pipeline: &Pipeline, table: &str, offset: u64) -> Verdict {
    let mut versions = HashMap::new();

    for event in pipeline.copy.events(table, offset).await {
        let row = &event["payload"]["after"];

        if let Some((id, version)) = row["id"].as_i64().zip(row["version"].as_i64())
            && let Some(previous) = versions.insert(id, version)
            && version < previous
        {
            return Err(format!("row {id} of {table} returned from version {previous} to {version}"));
        }
    }
    Ok(())
}

/// Returns a line for each column and each row of the workloads' tables, of their partitions and of any work table.
fn exact_lines(postgres: &Postgres, database: &str) -> BTreeSet<String> {
    const QUERY: &str = r"
        SELECT relname, line FROM pg_class c, LATERAL (
            SELECT concat_ws(' ', attname, attgenerated, format_type(atttypid, atttypmod),
                (SELECT attnum = ANY(indkey) FROM pg_index WHERE indrelid = c.oid AND indisprimary))
            FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
            UNION ALL SELECT row_lines(c.oid)) lines(line)
        WHERE relkind IN ('r', 'p') AND relname ~ '^([tp]\d|__connect_copy)'";

    postgres.run_in(database, QUERY).lines().map(str::to_owned).collect()
}

/// Returns a line for each row of these tables. It has the source's columns that are not NULL, so a copy may keep a
/// dropped column.
fn rows(postgres: &Postgres, database: &str, workloads: &[Workload]) -> BTreeSet<String> {
    let existing = postgres.run_in(database, "SELECT tablename FROM pg_tables WHERE schemaname = 'public'");
    let workloads = workloads.iter().filter(|it| existing.lines().any(|table| table == it.table));

    let selects = workloads.map(|workload| {
        let columns: Vec<&str> = workload.columns.iter().map(|(name, _)| name.as_str()).collect();

        format!(
            "SELECT '{}', (SELECT jsonb_object_agg(key, CASE WHEN length(value::text) > 99 THEN md5(value::text) \
             WHEN jsonb_typeof(value) = 'number' THEN trim_scale(value::numeric)::text ELSE value::text END) \
             FROM jsonb_each(to_jsonb(t)) WHERE value <> 'null' AND key = ANY('{{id,{}}}')) FROM {} t;",
            workload.table,
            columns.join(","),
            workload.quoted()
        )
    });

    postgres.run_in(database, &selects.collect::<String>()).lines().map(str::to_owned).collect()
}
