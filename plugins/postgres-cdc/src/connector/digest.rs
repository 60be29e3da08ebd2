//! Decides whether a catalog check would find the same as the last one.
//!
//! A full check has a dozen queries, and the stream stands still for them. A *digest* of the catalog takes one query,
//! which runs while the stream continues. It has to cover every catalog that a full check reads.

use connect_sql::Result;

use super::insert_only;
use super::publication::Publication;
use super::session::{SqlSession, get};
use super::structure::FIRST_USER_OID;
use super::watch::has_large_values;

/// A hash of the versions of the catalog rows that describe tables, types and publications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CatalogDigest(i64);

impl CatalogDigest {
    pub async fn load(session: &SqlSession, publication: &Publication) -> Result<CatalogDigest> {
        let rows = session.query(&query(session.version(), publication), &[]).await?;
        let hash = rows.first().map_or(Ok(0), |row| get(row, 0))?;

        Ok(CatalogDigest(hash))
    }
}

/// Builds the query, which locks no table. Every change gives a catalog row another `xmin`, even one that undoes an
/// earlier change. `VACUUM` and `ANALYZE` do not. Temporary tables are omitted, because they come and go all the time.
fn query(version: u32, publication: &Publication) -> String {
    let has_large_values = has_large_values(publication);
    let has_rewrites = insert_only::has_rewrites("prrelid");
    let published_schemas = match version {
        15.. => "UNION ALL SELECT concat(oid, xmin) FROM pg_catalog.pg_publication_namespace",
        _ => "",
    };

    format!(
        "WITH relations AS (SELECT c.oid AS id, c.relkind IN ('i', 'I') AS is_index, \
         concat(c.oid, c.xmin, pg_catalog.pg_has_role(c.relowner, 'USAGE'), {has_large_values}) AS state \
         FROM pg_catalog.pg_class c \
         WHERE c.relkind IN ('r', 'p', 'f', 'c', 'i', 'I') AND c.relpersistence <> 't' AND c.oid >= {FIRST_USER_OID} \
         AND c.relnamespace <> 'pg_toast'::regnamespace), \
         tables AS (SELECT id FROM relations WHERE NOT is_index) \
         SELECT coalesce(sum(hashtext(v.state)), 0) FROM (SELECT state FROM relations \
         UNION ALL SELECT concat(attrelid, attnum, ' ', xmin) FROM pg_catalog.pg_attribute \
         WHERE attnum > 0 AND attrelid IN (SELECT id FROM tables) \
         UNION ALL SELECT concat(oid, xmin) FROM pg_catalog.pg_attrdef WHERE adrelid IN (SELECT id FROM tables) \
         UNION ALL SELECT concat(oid, xmin) FROM pg_catalog.pg_constraint WHERE conrelid IN (SELECT id FROM tables) \
         UNION ALL SELECT concat(indexrelid, xmin) FROM pg_catalog.pg_index WHERE indrelid IN (SELECT id FROM tables) \
         UNION ALL SELECT concat(inhrelid, xmin) FROM pg_catalog.pg_inherits WHERE inhrelid IN (SELECT id FROM tables) \
         UNION ALL SELECT concat(objid, xmin) FROM pg_catalog.pg_depend \
         WHERE refclassid = 'pg_catalog.pg_extension'::regclass AND classid = 'pg_catalog.pg_class'::regclass \
         UNION ALL SELECT concat(oid, xmin) FROM pg_catalog.pg_namespace WHERE nspname !~ '^pg_' \
         UNION ALL SELECT concat(oid, xmin) FROM pg_catalog.pg_type WHERE typtype IN ('e', 'd', 'r') \
         UNION ALL SELECT concat(oid, xmin) FROM pg_catalog.pg_enum \
         UNION ALL SELECT concat(p.oid, p.xmin, pg_catalog.obj_description(p.oid, 'pg_publication')) \
         FROM pg_catalog.pg_publication p \
         UNION ALL SELECT concat(oid, xmin, CASE WHEN prpubid IN (SELECT oid FROM pg_catalog.pg_publication \
         WHERE pubinsert AND NOT pubupdate) THEN {has_rewrites} END) \
         FROM pg_catalog.pg_publication_rel {published_schemas}) v(state)"
    )
}

/// The digests that the full checks of one connection have read at their start.
#[derive(Debug, Default)]
pub(super) struct CheckedDigests {
    /// Of the last check that has begun.
    begun: Option<CatalogDigest>,
    /// Of the last check that has run to its end.
    completed: Option<CatalogDigest>,
    /// Of the last check that has taken a catalog check.
    checked: Option<CatalogDigest>,
    is_settled: bool,
}

impl CheckedDigests {
    /// `digest` is `None` if it was skipped or could not be read.
    pub fn on_begin(&mut self, digest: Option<CatalogDigest>) {
        self.begun = digest;
        self.is_settled = false;
    }

    pub fn on_catalog_check(&mut self) {
        self.checked = self.begun;
    }

    /// It takes two checks with the same digest to settle, because a check acts on what the one before it has found.
    /// `is_idle` says that this one has left nothing to retry.
    pub fn on_complete(&mut self, is_idle: bool) {
        self.is_settled = is_idle && self.completed == self.begun;
        self.completed = self.begun;
    }

    pub fn require_full_check(&mut self) {
        self.is_settled = false;
    }

    /// Returns the digest that makes a full check unnecessary. Such a check takes no catalog check while one is
    /// pending.
    pub fn expected(&self, has_pending_catalog_check: bool) -> Option<CatalogDigest> {
        let needs_catalog_check = !has_pending_catalog_check && self.checked != self.completed;

        self.completed.filter(|_| self.is_settled && !needs_catalog_check)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Option<CatalogDigest> = Some(CatalogDigest(1));
    const NEW: Option<CatalogDigest> = Some(CatalogDigest(2));

    fn after_checks(digests: &[Option<CatalogDigest>]) -> CheckedDigests {
        let mut checked = CheckedDigests::default();

        for digest in digests {
            checked.on_begin(*digest);
            checked.on_catalog_check();
            checked.on_complete(true);
        }
        checked
    }

    #[test]
    fn two_checks_with_the_same_digest_settle() {
        assert_eq!(after_checks(&[OLD]).expected(false), None);
        assert_eq!(after_checks(&[OLD, OLD]).expected(false), OLD);
        assert_eq!(after_checks(&[OLD, OLD, NEW]).expected(false), None);
        assert_eq!(after_checks(&[OLD, OLD, None, None]).expected(false), None);
        assert_eq!(after_checks(&[None, None, OLD]).expected(false), None);
        assert_eq!(after_checks(&[None, None, OLD, OLD]).expected(false), OLD);
    }

    #[test]
    fn check_that_is_postponed_or_leaves_work_is_repeated() {
        let mut checked = after_checks(&[OLD, OLD]);

        checked.on_begin(OLD);
        assert_eq!(checked.expected(false), None);

        checked.on_complete(false);
        assert_eq!(checked.expected(false), None);
    }

    #[test]
    fn catalog_check_of_an_earlier_catalog_is_repeated_once_it_is_applied() {
        let mut checked = after_checks(&[OLD]);

        for _ in 0..2 {
            checked.on_begin(NEW);
            checked.on_complete(true);
        }
        assert_eq!(checked.expected(true), NEW);
        assert_eq!(checked.expected(false), None);
    }
}
