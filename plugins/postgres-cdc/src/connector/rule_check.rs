//! Compares the exclusions and masks with the catalog. The connection test and the running task share this check.

use std::collections::{HashMap, HashSet};
use std::iter::{once, successors};

use connect_capture::{GuardedTable, RuleAudit, RuleProblem, first_names};
use connect_sql::Result;
use tokio_postgres::Row;

use super::catalog::{self, CatalogTable};
use super::definition::{SCHEMA_EXCLUDE_LIST, TABLE_EXCLUDE_LIST};
use super::filter::TableFilter;
use super::partitions::PartitionHierarchy;
use super::session::{SqlSession, get};
use super::settings::ConnectorSettings;
use super::snapshot_tables::Candidates;
use crate::records::RecordFactory;
use crate::{Column, Relation, ReplicaIdentity};

pub(super) const SYSTEM_ID: &str = "SELECT system_identifier FROM pg_catalog.pg_control_system()";

/// Removing an entry that seems to match nothing would release a renamed table.
const CORRECT_ENTRY: &str = "Correct it. After a rename, write the new name.";

/// A table of the database, whether or not it is captured.
struct UserTable {
    /// `SCHEMA.TABLE`
    name: String,
    relation: Relation,
    column_numbers: Vec<i32>,
    /// The table of which it is a partition.
    parent: Option<u32>,
}

fn has_rules(settings: &ConnectorSettings, records: &RecordFactory) -> bool {
    records.has_column_rules()
        || !settings.tables.excluded_tables().is_empty()
        || !settings.tables.excluded_schemas().is_empty()
}

/// Tells the history of names which server's OIDs it is about to see. The session must not be in a transaction.
pub(super) async fn identify_server(
    session: &SqlSession,
    settings: &ConnectorSettings,
    records: &RecordFactory,
) -> Result<()> {
    if !has_rules(settings, records) {
        return Ok(());
    }

    match session.query(SYSTEM_ID, &[]).await {
        Ok(rows) => {
            if let Some(row) = rows.first() {
                records.history().set_server(get(row, 0)?);
            }
        }
        Err(error) if error.is_retriable() => return Err(error),
        Err(error) => tracing::debug!(%error, "cannot read the system identifier; assuming the same server"),
    }
    Ok(())
}

/// Brings the history of names up to date, and returns the effects of the rules.
pub(super) async fn check(
    session: &SqlSession,
    settings: &ConnectorSettings,
    records: &RecordFactory,
    candidates: Candidates,
) -> Result<RuleAudit> {
    if !has_rules(settings, records) {
        return Ok(RuleAudit { problems: settings.ignored.clone(), ..RuleAudit::default() });
    }

    let rows = session.query(&tables_query(session.version(), records), &[]).await?;
    let tables: Vec<UserTable> = rows.iter().map(parse_table).collect::<Result<_>>()?;
    let captured = captured_tables(session, settings, candidates).await?;
    update_history(settings, records, &tables, &captured);
    catalog::observe_generated(session, None, records).await?;
    guard_tables(&settings.tables, &tables);

    let relations: Vec<&Relation> =
        tables.iter().map(|it| &it.relation).filter(|it| captured.contains(&it.id)).collect();
    let type_oids = relations.iter().flat_map(|it| &it.columns).map(|column| column.type_oid).collect();
    let types = catalog::types(session, type_oids).await?;

    let mut audit = records.audit(&relations, &types);
    audit.problems.extend(table_problems(settings, &tables, &captured));
    audit.problems.extend(schema_problems(&settings.tables, &tables));
    audit.problems.extend(settings.ignored.clone());
    audit.problems.sort_by_key(|problem| !problem.is_exposing);
    audit.add_holds(&settings.tables.guard);
    Ok(audit)
}

/// Builds the query for all tables. It locks none of them, and omits their columns unless a rule is about columns.
fn tables_query(version: u32, records: &RecordFactory) -> String {
    format!(
        "SELECT c.oid, n.nspname::text, c.relname::text, \
         (SELECT i.inhparent FROM pg_catalog.pg_inherits i WHERE i.inhrelid = c.oid AND c.relispartition), \
         coalesce(({})::int4[], '{{}}'), coalesce(l.numbers, '{{}}'), coalesce(l.labels, '{{}}'), \
         coalesce(l.type_oids, '{{}}') \
         FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace, \
         LATERAL (SELECT array_agg(a.attnum::int4 ORDER BY a.attnum) AS numbers, \
         array_agg(a.attname::text ORDER BY a.attnum) AS labels, array_agg(a.atttypid ORDER BY a.attnum) AS type_oids \
         FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND {}) l \
         WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND c.oid >= 16384 ORDER BY 2, 3",
        catalog::key_query(version, "c.oid", records.skips_nullable_indexes()),
        records.has_column_rules()
    )
}

fn parse_table(row: &Row) -> Result<UserTable> {
    let key: Vec<i32> = get(row, 4)?;
    let column_numbers: Vec<i32> = get(row, 5)?;
    let names: Vec<String> = get(row, 6)?;
    let type_oids: Vec<u32> = get(row, 7)?;

    let mut columns = vec![];
    for ((number, name), type_oid) in column_numbers.iter().zip(names).zip(type_oids) {
        columns.push(Column { name, type_oid, modifier: -1, is_key: key.contains(number), details: None });
    }

    let identity = ReplicaIdentity::Default;
    let relation = Relation { id: get(row, 0)?, schema: get(row, 1)?, name: get(row, 2)?, identity, columns };
    let name = format!("{}.{}", relation.schema, relation.name);
    Ok(UserTable { name, relation, column_numbers, parent: get(row, 3)? })
}

/// Returns the tables under whose names rows are sent, or would be if they were not held back.
async fn captured_tables(
    session: &SqlSession,
    settings: &ConnectorSettings,
    candidates: Candidates,
) -> Result<HashSet<u32>> {
    let (publication, filter) = (&settings.publication, settings.tables.without_guard());
    let selection = |table: &CatalogTable| filter.selection(&table.schema, &table.name);

    let tables = match candidates {
        Candidates::All => PartitionHierarchy::load(session).await?.select(selection, publication.via_partition_root),
        Candidates::Published => catalog::tables(session, &publication.name).await?,
    };
    Ok(tables.into_iter().filter(|it| filter.includes(&it.schema, &it.name)).map(|it| it.oid).collect())
}

/// Includes the tables that are not captured, because they may be captured after a rename.
fn update_history(
    settings: &ConnectorSettings,
    records: &RecordFactory,
    tables: &[UserTable],
    captured: &HashSet<u32>,
) {
    for UserTable { name, relation, column_numbers, .. } in tables {
        let names = relation.columns.iter().map(|column| column.name.as_str());
        records.observe_names(relation.id, name, column_numbers.iter().copied().zip(names));

        // A pattern such as `.*_staging` is meant to stop matching when a table gets its final name.
        if settings.publication.is_dedicated() && settings.tables.excluded_tables().has_literal(name) {
            records.history().set_excluded_as(relation.id, Some(name.clone()));
        } else if captured.contains(&relation.id) {
            records.history().set_excluded_as(relation.id, None);
        }
    }

    let parents = parents(tables);
    for oid in tables.iter().map(|table| table.relation.id) {
        records.history().set_ancestors(oid, &Vec::from_iter(ancestors(&parents, oid)));
    }

    records.history().set_existing(&tables.iter().map(|table| table.relation.id).collect());
}

fn parents(tables: &[UserTable]) -> HashMap<u32, u32> {
    tables.iter().filter_map(|table| Some((table.relation.id, table.parent?))).collect()
}

fn ancestors(parents: &HashMap<u32, u32>, oid: u32) -> impl Iterator<Item = u32> {
    successors(parents.get(&oid), move |oid| parents.get(*oid)).copied()
}

/// Lets the guard hold back the tables for which an entry is meant, but has never matched.
fn guard_tables(filter: &TableFilter, tables: &[UserTable]) {
    let parents = parents(tables);
    let relations: HashMap<u32, &Relation> = tables.iter().map(|table| (table.relation.id, &table.relation)).collect();
    let mut guarded = vec![];

    for UserTable { relation, .. } in tables {
        let above = ancestors(&parents, relation.id).filter_map(|oid| relations.get(&oid).copied());
        let lineage = once(relation).chain(above);

        guarded.push(GuardedTable {
            names: lineage.map(|it| (it.schema.as_str(), it.name.as_str())).collect(),
            columns: relation.columns.iter().map(|column| column.name.as_str()).collect(),
            is_selected: filter.matches(&relation.schema, &relation.name),
        });
    }
    filter.guard.observe_all(&guarded);
}

fn table_problems(settings: &ConnectorSettings, tables: &[UserTable], captured: &HashSet<u32>) -> Vec<RuleProblem> {
    let patterns = settings.tables.excluded_tables();
    let parents = parents(tables);

    let with_captured_partition: HashSet<u32> = captured.iter().flat_map(|oid| ancestors(&parents, *oid)).collect();
    let is_still_sent =
        |oid: u32| with_captured_partition.contains(&oid) || ancestors(&parents, oid).any(|it| captured.contains(&it));

    let mut matched: Vec<Vec<&UserTable>> = vec![vec![]; patterns.texts().len()];
    let mut meant = matched.clone();
    for table in tables {
        for entry in patterns.matching_entries([&table.name]) {
            matched[entry].push(table);
        }
        if captured.contains(&table.relation.id) {
            for entry in patterns.matching_entries([&table.relation.name]) {
                meant[entry].push(table);
            }
        }
    }

    let mut problems = vec![];
    for ((entry, matched), meant) in patterns.texts().iter().zip(matched).zip(meant) {
        let sent = first_names(matched.iter().filter(|it| is_still_sent(it.relation.id)).map(|it| it.name.clone()));
        let meant = first_names(meant.iter().map(|table| table.name.clone()));

        if !sent.is_empty() {
            let finding = format!("does not hide the rows of {sent}, which are sent under another table's name");
            let remedy = "To hide them, exclude both the partitioned table and its partitions.";
            let is_exposing = settings.publication.is_for_copy
                && matched.iter().any(|table| with_captured_partition.contains(&table.relation.id));
            problems.push(RuleProblem {
                is_exposing,
                ..RuleProblem::for_entry(TABLE_EXCLUDE_LIST, entry, &finding, remedy)
            });
        } else if matched.is_empty() && meant.is_empty() {
            problems.push(RuleProblem::for_entry(TABLE_EXCLUDE_LIST, entry, "matches no table", CORRECT_ENTRY));
        } else if matched.is_empty() {
            problems.push(RuleProblem::for_unqualified_table(entry, &meant));
        }
    }
    problems
}

fn schema_problems(filter: &TableFilter, tables: &[UserTable]) -> Vec<RuleProblem> {
    let patterns = filter.excluded_schemas();
    let matched = patterns.matching_entries(tables.iter().map(|table| &table.relation.schema));

    let unmatched = patterns.texts().iter().enumerate().filter(|(index, _)| !matched.contains(index));
    unmatched
        .map(|(_, entry)| RuleProblem::for_entry(SCHEMA_EXCLUDE_LIST, entry, "excludes no table", CORRECT_ENTRY))
        .collect()
}
