//! Compares the data that the connectors do not copy. The user may have copied it in another way.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::Result;
use connect_copy::moving::Finding;
use tokio::try_join;

use super::{strings, unquoted};
use crate::connector::session::{SqlSession, get};

const RELATIONS: &str = include_str!("relations.sql");

const LARGE_OBJECTS: &str = "SELECT oid::text || md5(lo_get(oid)) FROM pg_largeobject_metadata";

/// A row of `relations.sql`.
pub(super) struct Relation {
    pub is_sequence: bool,
    /// Its OID, and the OIDs of the tables of which it is a partition.
    lineage: Vec<u32>,
    /// Selects the text of each row.
    rows_query: String,
    pub is_readable: bool,
    is_writable: bool,
    /// For the sequence of a column, `SCHEMA.TABLE`.
    pub owning_table: Option<String>,
}

/// By their quoted names.
pub(super) type Relations = BTreeMap<String, Relation>;

pub(super) async fn list(session: &SqlSession) -> Result<Relations> {
    let mut relations = Relations::new();

    for row in &session.query(RELATIONS, &[]).await? {
        let relation = Relation {
            is_sequence: get(row, 1)?,
            lineage: get(row, 2)?,
            rows_query: get(row, 3)?,
            is_readable: get(row, 4)?,
            is_writable: get(row, 5)?,
            owning_table: get(row, 6)?,
        };
        relations.insert(get(row, 0)?, relation);
    }

    Ok(relations)
}

/// Returns the name of a table that has rows.
pub(super) async fn find_rows(session: &SqlSession) -> Result<Option<String>> {
    for (name, relation) in list(session).await? {
        let query = format!("SELECT ''::text WHERE EXISTS ({})", relation.rows_query);

        if !relation.is_sequence && relation.is_readable && !attempt(session, query).await??.is_empty() {
            return Ok(Some(unquoted(&name)));
        }
    }

    Ok(None)
}

/// Compares the large objects and the tables other than `copied`, and checks that the sequences can be copied.
pub(super) async fn compare(source: &SqlSession, target: &SqlSession, copied: &BTreeSet<u32>) -> Result<Vec<Finding>> {
    let (wanted, present) = try_join!(list(source), list(target))?;
    let mut findings = Vec::new();

    for (name, relation) in wanted.iter().filter(|(_, it)| !it.lineage.iter().any(|oid| copied.contains(oid))) {
        // The comparison of the schemas names a missing relation.
        let Some(other) = present.get(name) else { continue };
        let name = unquoted(name);

        if !relation.is_sequence {
            let problem = difference([(source, &relation.rows_query), (target, &other.rows_query)], "--table").await?;
            findings.extend(problem.map(|problem| Finding::new("rows", &name, problem)));
        } else if !(relation.is_readable && other.is_readable && other.is_writable) {
            let problem = "copying its value needs SELECT in both databases, and UPDATE in the target";
            findings.push(Finding::new("sequence", &name, problem));
        }
    }

    let problem =
        difference([(source, LARGE_OBJECTS), (target, LARGE_OBJECTS)], "--blobs --exclude-table='*.*'").await?;
    findings.extend(problem.map(|problem| Finding::new("large objects", "pg_largeobject", problem)));

    Ok(findings)
}

/// Compares the results of two queries, in any order. If one is empty, the other is not read.
async fn difference(sides: [(&SqlSession, &str); 2], dump_option: &str) -> Result<Option<String>> {
    let summaries: [fn(&str) -> String; 2] = [
        |rows| format!("SELECT EXISTS ({rows})::text"),
        |rows| format!("SELECT concat(sum(('x' || md5(line))::bit(64)::int8)) FROM ({rows}) r (line)"),
    ];

    for summary in summaries {
        let [source, target] = sides.map(|(session, rows)| attempt(session, summary(rows)));

        match try_join!(source, target)? {
            (Ok(wanted), Ok(present)) if wanted == present => {}
            (Err(error), _) => return Ok(Some(format!("not copied, and cannot be read in the source: {error}"))),
            (_, Err(error)) => return Ok(Some(format!("not copied, and cannot be read in the target: {error}"))),
            _ => {
                return Ok(Some(format!(
                    "not copied, and the target differs; once writes have stopped, use `pg_dump --data-only {dump_option}`"
                )));
            }
        }
    }

    Ok(None)
}

/// Runs a query whose failure leaves the transaction usable, and releases its locks.
async fn attempt(session: &SqlSession, query: String) -> Result<connect_sql::Result<Vec<String>>> {
    session.execute("SAVEPOINT attempt").await?;
    let result = strings(session, &query).await;

    session.execute("ROLLBACK TO attempt; RELEASE attempt").await?;
    Ok(result)
}
