//! Keeps the original replica identities in memos, and restores them when the connector is deleted.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use connect_api::tables::TableReporter;
use connect_api::{ConnectError, Result};
use connect_copy::memo_keys::IDENTITY_PREFIX;
use connect_sql::ErrorReason;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tokio_postgres::types::Type;

use super::plan::IdentityChange;
use super::setter::alter;
use super::{Identity, statement_list};
use crate::connector::publication::Publication;
use crate::connector::rule_check::SYSTEM_ID;
use crate::connector::session::{SqlSession, get};
use crate::connector::settings::ConnectorSettings;
use crate::connector::split_publication_names;
use crate::connector::watch::{SelectedTable, list_tables};

const RESTORE_TIMEOUT: Duration = Duration::from_secs(10);
const RESTORE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Selects the OIDs of the database and of the tables `$1` that exist.
const EXISTING: &str = "\
    SELECT d.oid, ARRAY(SELECT c.oid FROM pg_catalog.pg_class c WHERE c.oid = ANY($1)) \
    FROM pg_catalog.pg_database d WHERE d.datname = current_database()";

const PUBLICATIONS: &str = "SELECT p.pubname::text FROM pg_catalog.pg_publication p WHERE p.pubupdate OR p.pubdelete";

/// Returns a row if the table `$1` has an index `$2` that meets the condition which follows.
const HAS_INDEX: &str = "\
    SELECT FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid \
    WHERE i.indrelid = $1 AND x.relname = $2 AND ";

/// The stored memo of a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Memo {
    /// `SYSTEM_IDENTIFIER/OID`, because memos outlive a change of the connection settings.
    database: String,
    original: Identity,
    /// The identities that the connector has set or tried to set. Any other is the user's choice.
    assigned: Vec<Identity>,
}

impl Memo {
    /// Returns a memo that is right whether or not the change from `current` to `next` succeeds.
    fn before_change(earlier: Option<&Memo>, database: &str, current: &Identity, next: &Identity) -> Memo {
        match earlier.filter(|memo| memo.assigned.contains(current)) {
            Some(memo) => Memo { assigned: vec![current.clone(), next.clone()], ..memo.clone() },
            None => Memo { database: database.to_owned(), original: current.clone(), assigned: vec![next.clone()] },
        }
    }
}

/// The memos that belong to the session's database.
#[derive(Default)]
struct Originals {
    database: String,
    memos: HashMap<u32, Memo>,
    existing_tables: HashSet<u32>,
}

impl Originals {
    async fn load(session: &SqlSession, stored: &BTreeMap<String, String>) -> Result<Originals> {
        let parse = |(key, json): (&String, &String)| -> Option<(u32, Memo)> {
            Some((key.strip_prefix(IDENTITY_PREFIX)?.parse().ok()?, serde_json::from_str(json).ok()?))
        };
        let mut memos: HashMap<u32, Memo> = stored.iter().filter_map(parse).collect();

        let oids: Vec<u32> = memos.keys().copied().collect();
        let rows = session.query(EXISTING, &[(&oids, Type::OID_ARRAY)]).await?;
        let Some(row) = rows.first() else { return Ok(Originals::default()) };

        let database = format!("{}/{}", system_identifier(session).await?, get::<u32>(row, 0)?);
        memos.retain(|_, memo| memo.database == database);

        Ok(Originals { database, memos, existing_tables: get::<Vec<u32>>(row, 1)?.into_iter().collect() })
    }

    /// Returns the changes that undo the connector's own.
    async fn reversals<'a>(
        &self,
        session: &SqlSession,
        tables: &'a [SelectedTable],
    ) -> Result<Vec<IdentityChange<'a>>> {
        let has_index = format!("{HAS_INDEX}{}", super::is_eligible_index(session.version()));
        let mut changes = vec![];

        for table in tables {
            let memo = self.memos.get(&table.oid).filter(|memo| memo.assigned.contains(&table.current_identity));
            let Some(mut identity) = memo.map(|memo| memo.original.clone()) else { continue };

            if let Identity::Index(index) = &identity
                && session.query(&has_index, &[(&table.oid, Type::OID), (index, Type::TEXT)]).await?.is_empty()
            {
                identity = Identity::Default;
            }

            if identity != table.current_identity {
                changes.push(IdentityChange { table, identity });
            }
        }
        Ok(changes)
    }
}

/// Returns 0 if the user may not read it.
async fn system_identifier(session: &SqlSession) -> connect_sql::Result<i64> {
    match session.query(SYSTEM_ID, &[]).await {
        Err(error) if !error.is_retriable() => Ok(0),
        rows => rows?.first().map_or(Ok(0), |row| get(row, 0)),
    }
}

/// Durably stores what these changes will replace, and forgets the tables that were dropped.
pub(super) async fn remember(
    session: &SqlSession,
    reporter: &TableReporter,
    changes: &[&IdentityChange<'_>],
) -> Result<()> {
    let Originals { database, memos, existing_tables } = Originals::load(session, &reporter.memos().await?).await?;

    for oid in memos.keys().filter(|oid| !existing_tables.contains(oid)) {
        reporter.set_memo(&format!("{IDENTITY_PREFIX}{oid}"), None);
    }

    for IdentityChange { table, identity } in changes {
        let earlier = memos.get(&table.oid);
        let memo = Memo::before_change(earlier, &database, &table.current_identity, identity);

        if earlier != Some(&memo) {
            reporter.set_memo(&format!("{IDENTITY_PREFIX}{}", table.oid), serde_json::to_string(&memo).ok());
        }
    }

    reporter.flush().await
}

/// Returns the changes that take `FULL` back from tables that have since stored large values. A table keeps it if a
/// user has chosen it, or if the readers of another publication may rely on it.
pub(in crate::connector) async fn returns_to_keys<'a>(
    session: &SqlSession,
    reporter: &TableReporter,
    settings: &ConnectorSettings,
    tables: &'a [SelectedTable],
) -> Result<Vec<IdentityChange<'a>>> {
    let publication = &settings.publication;
    let is_candidate = |table: &&SelectedTable| {
        let is_configured = settings.identities.identity_for(&table.name.0, &table.name.1).is_some();
        let has_safe_full = table.current_identity == Identity::Full && table.has_usable_key;

        table.is_full_expensive && has_safe_full && !is_configured
    };

    let mut candidates: Vec<&SelectedTable> = tables.iter().filter(is_candidate).collect();
    if candidates.is_empty() || !(publication.sets_identities && publication.is_dedicated()) {
        return Ok(vec![]);
    }

    let Originals { memos, .. } = Originals::load(session, &reporter.memos().await?).await?;
    let has_assigned_full = |memo: &Memo| memo.original != Identity::Full && memo.assigned.contains(&Identity::Full);
    candidates.retain(|table| memos.get(&table.oid).is_some_and(has_assigned_full));

    let own_names = split_publication_names(&publication.name);
    for row in session.query(PUBLICATIONS, &[]).await? {
        let other = Publication { name: get(&row, 0)?, ..publication.clone() };
        if candidates.is_empty() || other.name == publication.name || own_names.contains(&other.name) {
            continue;
        }

        let listed = list_tables(session, &other).await?;
        let published: HashSet<u32> = listed.iter().filter(|table| table.is_published).map(|table| table.oid).collect();
        candidates.retain(|table| !table.with_ancestors().any(|oid| published.contains(&oid)));
    }

    let to_key = |table: &'a SelectedTable| Some(IdentityChange { table, identity: table.key_identity.clone()? });
    Ok(candidates.into_iter().filter_map(to_key).collect())
}

/// Returns a table's OID, an identity that the connector has given it, and its original one.
pub(in crate::connector) async fn replaced_identities(
    session: &SqlSession,
    memos: &BTreeMap<String, String>,
) -> Result<Vec<(u32, Identity, Identity)>> {
    let mut replaced = Vec::new();

    for (oid, memo) in Originals::load(session, memos).await?.memos {
        replaced.extend(memo.assigned.into_iter().map(|assigned| (oid, assigned, memo.original.clone())));
    }
    Ok(replaced)
}

/// Restores the original identities, except where a user has chosen another since, or a publication needs the present
/// one. It can be repeated after a failure.
pub(in crate::connector) async fn restore(
    session: &SqlSession,
    publication: &Publication,
    memos: &BTreeMap<String, String>,
) -> Result<()> {
    let originals = Originals::load(session, memos).await?;
    let deadline = Instant::now() + RESTORE_TIMEOUT;

    loop {
        let tables = list_tables(session, publication).await?;
        let mut changes = originals.reversals(session, &tables).await?;

        for row in session.query(PUBLICATIONS, &[]).await? {
            let remaining = Publication { name: get(&row, 0)?, ..publication.clone() };
            retain_harmless(&mut changes, &list_tables(session, &remaining).await?);
        }

        let mut failed = vec![];
        let mut last_error = None;
        for change in changes {
            if let Err(error) = alter(session, &change, failed.len()).await {
                failed.push(change);
                last_error = Some(error);
            }
        }

        let Some(error) = last_error else { return Ok(()) };
        if error.reason() != ErrorReason::Contention || Instant::now() >= deadline {
            return Err(ConnectError::fatal(format!(
                "the slot is dropped, but some replica identities cannot be restored: {error}. Repeat the request, \
                 or first run: {}",
                statement_list(&failed)
            )));
        }

        sleep(RESTORE_RETRY_DELAY).await;
    }
}

/// Removes the changes after which the server might reject writes. `tables` are listed for one publication.
fn retain_harmless(changes: &mut Vec<IdentityChange<'_>>, tables: &[SelectedTable]) {
    let published: HashMap<u32, &SelectedTable> =
        tables.iter().filter(|table| table.is_published).map(|table| (table.oid, table)).collect();

    changes.retain(|IdentityChange { table, identity }| {
        let is_key = matches!(identity, Identity::Index(_)) || table.key_identity.as_ref() == Some(identity);
        let mut members = table.with_ancestors().filter_map(|oid| published.get(&oid));

        members.all(|member| is_key && !member.is_restricted && !member.identity.has_stored_column)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn original_survives_failed_changes_but_not_a_choice_of_the_user() {
        let first = Memo::before_change(None, "7/5", &Identity::Nothing, &Identity::Full);
        assert_eq!(
            serde_json::to_string(&first).unwrap(),
            r#"{"database":"7/5","original":"nothing","assigned":["full"]}"#
        );

        let failed = Memo::before_change(Some(&first), "7/5", &Identity::Full, &Identity::Default);
        let retried = Memo::before_change(Some(&failed), "7/5", &Identity::Full, &Identity::Default);
        assert_eq!(retried.original, Identity::Nothing);

        let chosen = Identity::Index("by_mail".to_owned());
        assert_eq!(Memo::before_change(Some(&retried), "7/5", &chosen, &Identity::Full).original, chosen);
    }
}
