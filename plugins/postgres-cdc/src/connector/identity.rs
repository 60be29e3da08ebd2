//! Sets replica identities, which determine the old column values that the server sends for updates and deletes.

use std::collections::HashSet;

use connect_api::{ParsedConfig, Result};

use super::definition::REPLICA_IDENTITY_AUTOSET_VALUES;
use super::filter::TableFilter;
use super::publication::{Publication, TableName};
use super::session::{SqlSession, get};
use super::watch::list_tables;
use crate::records::NamePatterns;
use crate::stream::identifier;

/// Lists each table with its `relreplident` code and its replica identity index, if any.
const CURRENT_IDENTITIES: &str = "\
    SELECT n.nspname::text, c.relname::text, c.relreplident::text, i.relname::text FROM pg_catalog.pg_class c \
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    LEFT JOIN pg_catalog.pg_index x ON x.indrelid = c.oid AND x.indisreplident \
    LEFT JOIN pg_catalog.pg_class i ON i.oid = x.indexrelid \
    WHERE c.relkind = 'r' AND c.relpersistence = 'p' ORDER BY 1, 2";

pub(super) const FULL_IS_SKIPPED: &str = "\
    REPLICA IDENTITY FULL is not set on a table with an unpublished generated column or a column list in any \
    publication, because the server would reject its updates and deletes";

/// Parsed `replica.identity.autoset.values`: table patterns and their `REPLICA IDENTITY` clauses.
#[derive(Debug, Default)]
pub(super) struct ReplicaIdentityRules {
    tables: NamePatterns,
    /// One clause per pattern.
    clauses: Vec<String>,
}

impl ReplicaIdentityRules {
    pub fn new(config: &ParsedConfig) -> std::result::Result<ReplicaIdentityRules, String> {
        ReplicaIdentityRules::parse(config.list(REPLICA_IDENTITY_AUTOSET_VALUES))
            .map_err(|error| format!("{REPLICA_IDENTITY_AUTOSET_VALUES}: {error}"))
    }

    fn parse(entries: &[String]) -> std::result::Result<ReplicaIdentityRules, String> {
        let parse_entry = |text: &String| {
            let parts = text.rsplit_once(':').and_then(|(tables, identity)| Some((tables, clause(identity)?)));
            let (tables, clause) = parts.ok_or_else(|| {
                format!(
                    "{text:?} must have the form TABLE:IDENTITY, where IDENTITY is FULL, DEFAULT, NOTHING or INDEX NAME"
                )
            })?;
            Ok((tables.trim().to_owned(), clause))
        };
        let (tables, clauses): (Vec<String>, _) =
            entries.iter().map(parse_entry).collect::<std::result::Result<_, String>>()?;
        Ok(ReplicaIdentityRules { tables: NamePatterns::from_expressions(&tables)?, clauses })
    }

    /// Sets the configured replica identity on each captured table.
    pub async fn apply(&self, session: &SqlSession, filter: &TableFilter, publication: &Publication) -> Result<()> {
        if self.clauses.is_empty() {
            return Ok(());
        }

        let tables = list_tables(session, publication).await?.into_iter();
        let unsafe_with_full: HashSet<TableName> =
            tables.filter(|table| !table.identity.allows_full()).map(|table| table.name).collect();

        for row in session.query(CURRENT_IDENTITIES, &[]).await? {
            let (schema, name): (String, String) = (get(&row, 0)?, get(&row, 1)?);
            let (code, index): (String, Option<String>) = (get(&row, 2)?, get(&row, 3)?);
            let desired =
                self.clause_for(&schema, &name).filter(|desired| *desired != current_clause(&code, index.as_deref()));
            let Some(desired) = desired.filter(|_| filter.includes(&schema, &name)) else { continue };
            let table = format!("{}.{}", identifier(&schema), identifier(&name));

            if desired == "FULL" && unsafe_with_full.contains(&(schema, name)) {
                tracing::warn!(table, "{FULL_IS_SKIPPED}");
                continue;
            }

            let statement = format!("ALTER TABLE {table} REPLICA IDENTITY {desired}");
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
        self.clause_for(schema, name).is_some_and(|clause| !matches!(clause, "DEFAULT" | "NOTHING"))
    }

    pub fn sets_full_identity(&self, schema: &str, name: &str) -> bool {
        self.clause_for(schema, name) == Some("FULL")
    }

    /// Returns the clause of the first matching pattern.
    fn clause_for(&self, schema: &str, name: &str) -> Option<&str> {
        let table = format!("{schema}.{name}");
        self.tables.first_match(&table).map(|position| self.clauses[position].as_str())
    }
}

/// Converts an identity from the setting to a SQL clause.
fn clause(identity: &str) -> Option<String> {
    let words: Vec<&str> = identity.split_whitespace().collect();
    let matches_keyword = |word: &str, other: &str| word.eq_ignore_ascii_case(other);
    match words[..] {
        [word] => {
            ["DEFAULT", "FULL", "NOTHING"].into_iter().find(|known| matches_keyword(word, known)).map(str::to_owned)
        }
        [word, index] if matches_keyword(word, "INDEX") => Some(using_index(index)),
        _ => None,
    }
}

/// Converts a table's `relreplident` code to a SQL clause.
fn current_clause(code: &str, index: Option<&str>) -> String {
    match (code, index) {
        ("f", _) => "FULL".to_owned(),
        ("n", _) => "NOTHING".to_owned(),
        ("i", Some(index)) => using_index(index),
        _ => "DEFAULT".to_owned(),
    }
}

fn using_index(index: &str) -> String {
    format!("USING INDEX {}", identifier(index))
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
        assert_eq!(identities.clause_for("public", "orders"), Some("FULL"));
        assert_eq!(identities.clause_for("public", "users"), Some("USING INDEX \"by_mail\""));
        assert_eq!(identities.clause_for("sales", "orders"), None);
    }

    #[test]
    fn catalog_identity_matches_configured_clause() {
        for (code, index, entry) in [
            ("d", None, ".a:DEFAULT"),
            ("n", None, ".a:nothing"),
            ("f", None, ".a:FULL"),
            ("i", Some("b"), ".a:INDEX b"),
        ] {
            let identities = identities(&[entry]).unwrap();
            assert_eq!(identities.clause_for("", "a"), Some(&*current_clause(code, index)), "{entry}");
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
