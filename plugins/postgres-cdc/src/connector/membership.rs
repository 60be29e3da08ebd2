//! Builds the SQL that lists the tables of a publication.
//!
//! The view `pg_publication_tables` is not used. On newer servers it locks every published table, so it waits for
//! migrations, and then describes a later moment than the rest of its statement.

use std::collections::{HashMap, HashSet};

use connect_sql::Result;
use tokio_postgres::types::Type;

use super::catalog::CatalogTable;
use super::insert_only;
use super::session::{SqlSession, get};
use super::split::publications::{roots_name, select_ready};

/// The condition for a table `c` that `FOR ALL TABLES` and `FOR TABLES IN SCHEMA` include.
const IS_PUBLISHABLE: &str = "c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND c.oid >= 16384";

/// Returns the condition that the row `r` of `pg_publication_rel` is in the list of `FOR ALL TABLES EXCEPT`.
fn is_exception(version: u32) -> &'static str {
    if version >= 19 { "r.prexcept" } else { "false" }
}

/// Returns the condition that such a list of the publication with this OID has the table or its root.
fn is_excepted(version: u32, publication: &str, table: &str) -> String {
    match version {
        19.. => format!(
            "EXISTS (SELECT FROM pg_catalog.pg_publication_rel r WHERE r.prpubid = {publication} AND r.prexcept \
             AND r.prrelid IN ({table}, pg_catalog.pg_partition_root({table})::oid))"
        ),
        _ => "false".to_owned(),
    }
}

/// Returns a `WITH` clause for the publication `$1`, which defines:
///
/// - `pub`: its OID as `id`, and whether it `has_generated` columns;
/// - `implied`: the `id` of each table that it contains without naming it;
/// - `published`: the `id` of each table under whose name the server sends changes;
/// - `split`: the OIDs `roots` and `parts` of the publications of [split](super::split) tables, if there are any;
/// - `inserts`: the `id` of the [`insert_only`] publication, if there is one;
/// - `withheld`: the `id` of each split table, and of each of its partitions whose changes the server does not send.
pub(super) fn with_published(version: u32) -> String {
    let via_root = if version >= 13 { "p.pubviaroot" } else { "false" };
    let has_generated = if version >= 18 { "p.pubgencols = 's'" } else { "false" };
    let schemas = match version {
        15.. => "ARRAY(SELECT s.pnnspid FROM pg_catalog.pg_publication_namespace s WHERE s.pnpubid = p.oid)",
        _ => "ARRAY[]::oid[]",
    };

    let (split, inserts) = (select_ready(), insert_only::select());
    let (is_exception, is_excepted) = (is_exception(version), is_excepted(version, "pub.id", "c.oid"));

    format!(
        "WITH RECURSIVE pub AS (SELECT p.oid AS id, p.puballtables AS has_all, {via_root} AS via_root, \
         {has_generated} AS has_generated, {schemas} AS namespaces \
         FROM pg_catalog.pg_publication p WHERE p.pubname = $1), \
         implied(id) AS (SELECT c.oid FROM pg_catalog.pg_class c, pub \
         WHERE {IS_PUBLISHABLE} AND (pub.has_all OR c.relnamespace = ANY(pub.namespaces)) AND NOT {is_excepted}), \
         split AS ({split}), inserts AS ({inserts}), \
         tree(id, is_below, is_sent) AS (SELECT m.id, false, m.is_sent FROM (SELECT id, true AS is_sent FROM implied \
         UNION ALL SELECT r.prrelid, true FROM pg_catalog.pg_publication_rel r \
         WHERE r.prpubid IN ((SELECT id FROM pub), (SELECT id FROM inserts)) AND NOT {is_exception} \
         UNION ALL SELECT r.prrelid, false FROM pg_catalog.pg_publication_rel r \
         WHERE r.prpubid = (SELECT roots FROM split)) m \
         UNION SELECT c.oid, true, t.is_sent FROM tree t JOIN pg_catalog.pg_inherits i ON i.inhparent = t.id \
         JOIN pg_catalog.pg_class c ON c.oid = i.inhrelid AND c.relispartition AND c.relpersistence = 'p' \
         AND c.relkind <> 'f'), \
         withheld(id) AS (SELECT t.id FROM tree t GROUP BY t.id HAVING NOT bool_or(t.is_sent) \
         EXCEPT SELECT r.prrelid FROM pg_catalog.pg_publication_rel r WHERE r.prpubid = (SELECT parts FROM split)), \
         published(id) AS (SELECT t.id FROM tree t GROUP BY t.id \
         HAVING CASE WHEN (SELECT via_root FROM pub) THEN NOT bool_or(t.is_below) \
         ELSE (SELECT c.relkind = 'r' FROM pg_catalog.pg_class c WHERE c.oid = t.id) END)"
    )
}

/// Returns the [split](super::split) tables, and their partitions that are not published.
pub(super) async fn withheld_tables(session: &SqlSession, publication: &str) -> Result<HashSet<u32>> {
    let query = format!("{} SELECT id FROM withheld", with_published(session.version()));

    session.query(&query, &[(&publication, Type::TEXT)]).await?.iter().map(|row| get(row, 0)).collect()
}

/// Returns the partitions of a [split](super::split) table that are published, as a SQL array. Returns `None` if the
/// table is not split.
pub(super) async fn published_partitions(
    session: &SqlSession,
    publication: &str,
    table: &CatalogTable,
) -> Result<Option<String>> {
    if !table.has_partitions {
        return Ok(None);
    }

    // The function also returns the partitions that were attached after the transaction's snapshot.
    let query = format!(
        "{} SELECT ARRAY(SELECT i.inhrelid FROM pg_catalog.pg_partition_tree($2::regclass) t \
         JOIN pg_catalog.pg_inherits i ON i.inhrelid = t.relid AND i.inhparent = t.parentrelid \
         WHERE t.isleaf AND i.inhrelid NOT IN (SELECT id FROM withheld))::text WHERE $2 IN (SELECT id FROM withheld)",
        with_published(session.version())
    );
    let rows = session.query(&query, &[(&publication, Type::TEXT), (&table.oid, Type::OID)]).await?;

    let oids: Option<String> = rows.first().map(|row| get(row, 0)).transpose()?;
    Ok(oids.map(|oids| format!("'{oids}'::oid[]")))
}

/// Returns the OID of the entry of each of these partitions in the publication of partitions.
pub(super) async fn partition_entries(
    session: &SqlSession,
    publication: &str,
    partitions: &[u32],
) -> Result<HashMap<u32, u32>> {
    let query = format!(
        "SELECT r.prrelid, r.oid FROM pg_catalog.pg_publication_rel r, ({}) s \
         WHERE r.prpubid = s.parts AND r.prrelid = ANY($2)",
        select_ready()
    );
    let rows = session.query(&query, &[(&publication, Type::TEXT), (&partitions, Type::OID_ARRAY)]).await?;

    rows.iter().map(|row| Ok((get(row, 0)?, get(row, 1)?))).collect()
}

/// Returns whether the main publication or the publication of roots has the table, by name or through its schema.
pub(super) async fn is_member(session: &SqlSession, publication: &str, oid: u32) -> Result<bool> {
    let mut query = format!(
        "SELECT FROM pg_catalog.pg_publication p WHERE p.pubname::text IN ($1, $2) AND (p.puballtables \
         OR EXISTS (SELECT FROM pg_catalog.pg_publication_rel r WHERE r.prpubid = p.oid AND r.prrelid = {oid}::oid)"
    );
    if session.version() >= 15 {
        query += &format!(
            " OR EXISTS (SELECT FROM pg_catalog.pg_publication_namespace s JOIN pg_catalog.pg_class c \
             ON c.relnamespace = s.pnnspid WHERE s.pnpubid = p.oid AND c.oid = {oid}::oid)"
        );
    }
    query += &format!(") AND NOT {}", is_excepted(session.version(), "p.oid", &format!("{oid}::oid")));

    let rows = session.query(&query, &[(&publication, Type::TEXT), (&roots_name(publication), Type::TEXT)]).await?;
    Ok(!rows.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_are_neither_implied_nor_listed_on_the_servers_that_have_them() {
        assert_eq!([18, 19].map(|version| with_published(version).matches("prexcept").count()), [0, 2]);
    }
}
