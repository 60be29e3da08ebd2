//! Builds the SQL that lists the tables of a publication.
//!
//! The view `pg_publication_tables` is not used. On newer servers it locks every published table, so it waits for
//! migrations, and then describes a later moment than the rest of its statement.

/// The condition for a table `c` that `FOR ALL TABLES` and `FOR TABLES IN SCHEMA` include.
const IS_PUBLISHABLE: &str = "c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND c.oid >= 16384";

/// Returns a `WITH` clause for the publication `$1`, which defines:
///
/// - `pub`: its OID as `id`, and whether it `has_generated` columns;
/// - `implied`: the `id` of each table that it contains without naming it;
/// - `published`: the `id` of each table under whose name the server sends changes.
pub(super) fn with_published(version: u32) -> String {
    let via_root = if version >= 13 { "p.pubviaroot" } else { "false" };
    let has_generated = if version >= 18 { "p.pubgencols = 's'" } else { "false" };
    let schemas = match version {
        15.. => "ARRAY(SELECT s.pnnspid FROM pg_catalog.pg_publication_namespace s WHERE s.pnpubid = p.oid)",
        _ => "ARRAY[]::oid[]",
    };

    format!(
        "WITH RECURSIVE pub AS (SELECT p.oid AS id, p.puballtables AS has_all, {via_root} AS via_root, \
         {has_generated} AS has_generated, {schemas} AS namespaces \
         FROM pg_catalog.pg_publication p WHERE p.pubname = $1), \
         implied(id) AS (SELECT c.oid FROM pg_catalog.pg_class c, pub \
         WHERE {IS_PUBLISHABLE} AND (pub.has_all OR c.relnamespace = ANY(pub.namespaces))), \
         tree(id, is_below) AS (SELECT m.id, false FROM (SELECT id FROM implied \
         UNION ALL SELECT r.prrelid FROM pg_catalog.pg_publication_rel r JOIN pub ON pub.id = r.prpubid) m \
         UNION SELECT c.oid, true FROM tree t JOIN pg_catalog.pg_inherits i ON i.inhparent = t.id \
         JOIN pg_catalog.pg_class c ON c.oid = i.inhrelid AND c.relispartition AND c.relpersistence = 'p'), \
         published(id) AS (SELECT t.id FROM tree t GROUP BY t.id \
         HAVING CASE WHEN (SELECT via_root FROM pub) THEN NOT bool_or(t.is_below) \
         ELSE (SELECT c.relkind = 'r' FROM pg_catalog.pg_class c WHERE c.oid = t.id) END)"
    )
}
