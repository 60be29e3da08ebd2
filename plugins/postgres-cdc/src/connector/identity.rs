//! Sets replica identities, which determine the old column values that the server sends for updates and deletes.

mod originals;
mod plan;
mod setter;

use connect_api::{ParsedConfig, Result};
use connect_capture::NamePatterns;
use serde::{Deserialize, Serialize};

pub(super) use self::originals::{replaced_identities, restore, returns_to_keys};
use self::plan::IdentityChange;
pub(super) use self::plan::needed_changes;
pub(super) use self::setter::{IdentitySetter, LOCK_TIMEOUT_MS};
use super::definition::REPLICA_IDENTITY_AUTOSET_VALUES;
use super::filter::TableFilter;
use super::incremental::qualified;
use super::publication::{Publication, TableName};
use super::session::SqlSession;
use super::watch::list_tables;
use crate::stream::identifier;

/// The number of statements that a message lists.
const STATEMENTS_MAX: usize = 10;

pub(super) const FULL_IS_SKIPPED: &str = "\
    REPLICA IDENTITY FULL is not set on a table with an unpublished generated column or a column list in any \
    publication, because the server would reject its updates and deletes";

/// The replica identity of a table. Memos store it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Identity {
    #[default]
    Default,
    Nothing,
    Full,
    Index(String),
}

impl Identity {
    fn from_setting(text: &str) -> Option<Identity> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let (keyword, rest) = words.split_first()?;

        match (keyword.to_ascii_uppercase().as_str(), rest) {
            ("DEFAULT", []) => Some(Identity::Default),
            ("NOTHING", []) => Some(Identity::Nothing),
            ("FULL", []) => Some(Identity::Full),
            ("INDEX", [index]) => Some(Identity::Index((*index).to_owned())),
            _ => None,
        }
    }

    /// Selects two codes for the table `c`: its identity, and the one that uses its key, if it has any. Partitions
    /// must agree with their root, so only their primary key counts.
    pub fn select_list(version: u32) -> String {
        let indexes =
            "pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid WHERE i.indrelid = c.oid";

        format!(
            "concat(c.relreplident, (SELECT x.relname FROM {indexes} AND c.relreplident = 'i' \
             AND i.indisreplident LIMIT 1)), \
             (SELECT CASE WHEN i.indisprimary THEN 'd' ELSE 'i' || x.relname END FROM {indexes} \
             AND (i.indisprimary OR c.relkind = 'r' AND NOT c.relispartition) AND {} \
             ORDER BY i.indisprimary DESC, x.relname LIMIT 1)",
            is_eligible_index(version)
        )
    }

    /// Parses a value of `relreplident`, followed by the name of its index unless that was dropped.
    pub fn from_code(code: &str) -> Identity {
        match code.split_at_checked(1) {
            Some(("f", _)) => Identity::Full,
            Some(("n", _)) => Identity::Nothing,
            Some(("i", index)) => Identity::Index(index.to_owned()),
            _ => Identity::Default,
        }
    }

    pub fn statement(&self, table: &TableName) -> String {
        let clause = match self {
            Identity::Default => "DEFAULT",
            Identity::Nothing => "NOTHING",
            Identity::Full => "FULL",
            Identity::Index(index) => &format!("USING INDEX {}", identifier(index)),
        };

        format!("ALTER TABLE {} REPLICA IDENTITY {clause}", qualified(table))
    }
}

/// Parsed `replica.identity.autoset.values`: table patterns and their identities.
#[derive(Debug, Default)]
pub(super) struct ReplicaIdentityRules {
    tables: NamePatterns,
    /// One identity per pattern.
    identities: Vec<Identity>,
}

impl ReplicaIdentityRules {
    pub fn new(config: &ParsedConfig) -> std::result::Result<ReplicaIdentityRules, String> {
        ReplicaIdentityRules::parse(config.list(REPLICA_IDENTITY_AUTOSET_VALUES))
            .map_err(|error| format!("{REPLICA_IDENTITY_AUTOSET_VALUES}: {error}"))
    }

    fn parse(entries: &[String]) -> std::result::Result<ReplicaIdentityRules, String> {
        let parse_entry = |text: &String| {
            let parts =
                text.rsplit_once(':').and_then(|(tables, identity)| Some((tables, Identity::from_setting(identity)?)));
            let (tables, identity) = parts.ok_or_else(|| {
                format!(
                    "{text:?} must have the form TABLE:IDENTITY, where IDENTITY is FULL, DEFAULT, NOTHING or INDEX NAME"
                )
            })?;
            Ok((tables.trim().to_owned(), identity))
        };
        let (tables, identities): (Vec<String>, _) =
            entries.iter().map(parse_entry).collect::<std::result::Result<_, String>>()?;
        Ok(ReplicaIdentityRules { tables: NamePatterns::from_expressions(&tables)?, identities })
    }

    /// Sets the configured replica identity on each captured table.
    pub async fn apply(&self, session: &SqlSession, filter: &TableFilter, publication: &Publication) -> Result<()> {
        if self.identities.is_empty() {
            return Ok(());
        }

        for table in list_tables(session, publication).await?.iter().filter(|table| !table.is_partitioned) {
            let (schema, name) = &table.name;
            let desired = self.identity_for(schema, name).filter(|desired| **desired != table.current_identity);
            let Some(desired) = desired.filter(|_| filter.includes(schema, name)) else { continue };

            if *desired == Identity::Full && !table.identity.allows_full() {
                tracing::warn!(table = qualified(&table.name), "{FULL_IS_SKIPPED}");
                continue;
            }

            let statement = desired.statement(&table.name);
            match session.execute(&statement).await {
                Ok(()) => tracing::info!(statement, "changed the table's replica identity"),
                // After lock contention, a lost connection or resource exhaustion, fail so that startup is retried.
                Err(error) if error.is_retriable() => return Err(error.with_context(statement).into()),
                Err(error) => tracing::warn!(%error, statement, "failed to change the table's replica identity"),
            }
        }
        Ok(())
    }

    /// Returns whether the rules give this table a replica identity that needs no primary key.
    pub fn sets_identity(&self, schema: &str, name: &str) -> bool {
        self.identity_for(schema, name).is_some_and(|identity| matches!(identity, Identity::Full | Identity::Index(_)))
    }

    pub fn sets_full_identity(&self, schema: &str, name: &str) -> bool {
        self.identity_for(schema, name) == Some(&Identity::Full)
    }

    /// Returns the identity of the first matching pattern.
    fn identity_for(&self, schema: &str, name: &str) -> Option<&Identity> {
        let table = format!("{schema}.{name}");
        self.tables.first_match(&table).map(|position| &self.identities[position])
    }
}

/// Returns the condition under which the server accepts the index `i` as a replica identity.
fn is_eligible_index(version: u32) -> String {
    let width = if version >= 11 { "i.indnkeyatts" } else { "i.indnatts" };

    format!(
        "i.indisunique AND i.indimmediate AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL \
         AND NOT EXISTS (SELECT FROM pg_catalog.pg_attribute k WHERE k.attrelid = i.indrelid \
         AND k.attnum = ANY((i.indkey::int2[])[0:{width} - 1]) AND NOT {})",
        super::catalog::never_null("k")
    )
}

/// Joins the first statements of these changes.
pub(super) fn statement_list(changes: &[IdentityChange<'_>]) -> String {
    let mut statements: Vec<String> = changes.iter().take(STATEMENTS_MAX).map(IdentityChange::statement).collect();

    if changes.len() > STATEMENTS_MAX {
        statements.push(format!("and {} more like these", changes.len() - STATEMENTS_MAX));
    }
    statements.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identities(entries: &[&str]) -> std::result::Result<ReplicaIdentityRules, String> {
        ReplicaIdentityRules::parse(&entries.iter().map(|&text| text.to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn first_matching_entry_wins() {
        let identities = identities(&["public.users:index by_mail", r"public\..*: FULL"]).unwrap();
        assert_eq!(identities.identity_for("public", "orders"), Some(&Identity::Full));
        assert_eq!(identities.identity_for("public", "users"), Some(&Identity::Index("by_mail".to_owned())));
        assert_eq!(identities.identity_for("sales", "orders"), None);
    }

    #[test]
    fn catalog_identity_matches_configured_identity() {
        for (code, entry) in [("d", ".a:DEFAULT"), ("n", ".a:nothing"), ("f", ".a:FULL"), ("ib", ".a:INDEX b")] {
            let identities = identities(&[entry]).unwrap();
            assert_eq!(identities.identity_for("", "a"), Some(&Identity::from_code(code)), "{entry}");
        }
    }

    #[test]
    fn invalid_entries_are_rejected() {
        for text in ["public.orders", "public.orders:ALL", "public.orders:INDEX", "a(:FULL", "a:FULL b"] {
            let error = identities(&[text]).unwrap_err();
            assert!(error.contains(text.trim_end_matches(":FULL")), "{error}");
        }
    }
}
