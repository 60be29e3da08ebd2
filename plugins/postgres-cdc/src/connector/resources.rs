//! Lists and drops what a connector leaves on the server when it is deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::{ConnectError, Props, Result};
use connect_copy::settings::DEFINITIONS;
use tokio::time::{Instant, sleep};
use tokio_postgres::types::Type;

use super::catalog;
use super::definition::{PUBLICATION_NAME, REPLICA_IDENTITY_AUTOMATIC, SLOT_NAME, SNAPSHOT_MODE};
use super::identity;
use super::insert_only;
use super::plan::SnapshotMode;
use super::session::SqlSession;
use super::settings::ConnectorSettings;
use super::split;
use super::streaming::StreamReader;
use crate::stream::identifier;

/// How long the server may take to release the slot of a task that has stopped.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Reads single settings, because the others may be unresolved references.
pub(super) fn describe(props: &Props) -> Vec<String> {
    let setting = |name: &str| props.get(name).map(|value| value.trim());
    let Some(slot) = slot_of(props) else { return vec![] };

    let mut resources = vec![format!("the replication slot \"{slot}\"")];
    if setting(PUBLICATION_NAME) == Some(slot) {
        resources.push(format!("the publication \"{slot}\" (if it is the connector's own)"));

        if connect_copy::settings::is_enabled(props, DEFINITIONS) {
            let [roots, parts] = split::publications::split_publication_names(slot);
            resources.push(format!("the publications \"{roots}\" and \"{parts}\" (if it has partitioned tables)"));
        }
    } else {
        resources.push("its publication (if connectors maintain it, and no other slot may read it)".to_owned());
    }
    if sets_identities(props) {
        resources.push(format!("the replica identities set for \"{slot}\" (the tables get their former ones back)"));
    }
    resources
}

fn slot_of(props: &Props) -> Option<&str> {
    let setting = |name: &str| props.get(name).map(|value| value.trim());
    let streams = setting(SNAPSHOT_MODE).and_then(SnapshotMode::from_setting) != Some(SnapshotMode::InitialOnly);

    streams.then(|| setting(SLOT_NAME).unwrap_or("debezium"))
}

/// A stopped connector leaves no trace on its slot, so only the settings show that it is taken.
pub(crate) fn slot_conflict(new: &Props, other: &Props) -> Option<String> {
    let server = |props: &Props| {
        let setting = |name: &str| props.get(name).map(|value| value.trim().to_lowercase());

        (setting("database.hostname"), setting("database.port").unwrap_or_else(|| "5432".to_owned()))
    };
    let slot = slot_of(new).filter(|_| !new.contains_key(SLOT_NAME))?;

    (slot_of(other) == Some(slot) && server(new) == server(other))
        .then(|| format!("has the replication slot {slot} on the same server. Set {SLOT_NAME} to another name"))
}

pub(crate) fn drop_statements(props: &Props) -> Vec<String> {
    let Some(slot) = props.get(SLOT_NAME) else { return Vec::new() };
    let mut statements = vec![format!("SELECT pg_drop_replication_slot('{}')", slot.replace('\'', "''"))];

    if props.get(PUBLICATION_NAME) == Some(slot) {
        let [roots, parts] = split::publications::split_publication_names(slot);
        let names = [slot, &roots, &parts].map(|name| identifier(name));
        statements.push(format!("DROP PUBLICATION IF EXISTS {}", names.join(", ")));
    }
    statements
}

fn sets_identities(props: &Props) -> bool {
    connect_copy::settings::is_enabled(props, REPLICA_IDENTITY_AUTOMATIC)
}

pub(super) async fn restore_identities(props: &Props, memos: &BTreeMap<String, String>) -> Result<()> {
    if !sets_identities(props) {
        return Ok(());
    }

    let (settings, _) = ConnectorSettings::parse(props)?;
    let session = StreamReader::open_catalog_session(&settings).await?;

    identity::restore(&session, &settings.publication, memos).await
}

pub(super) async fn drop_all(props: &Props) -> Result<()> {
    let (settings, _) = ConnectorSettings::parse(props)?;
    if settings.rules.mode == SnapshotMode::InitialOnly {
        return Ok(());
    }

    let session = StreamReader::open_catalog_session(&settings).await?;
    drop_slot(&session, &settings).await?;

    let publication = &settings.publication;
    if publication.is_named_after_slot {
        split::publications::drop_all(&session, &publication.name).await?;
    }

    // Without a connector to maintain it, a publication would reject the updates of a table that loses its key.
    let existing = publication.find(&session).await?;
    let is_own = existing.is_some_and(|it| it.is_maintained || (it.is_private && publication.is_named_after_slot));
    let is_named_after_other_slot = catalog::slot(&session, &publication.name).await?.is_some();

    if is_own && !is_named_after_other_slot && !publication.may_have_other_readers(&session).await? {
        let name = &publication.name;
        session
            .execute(&format!("{}; DROP PUBLICATION {}", insert_only::drop_statement(name), identifier(name)))
            .await?;
    }
    Ok(())
}

async fn drop_slot(session: &SqlSession, settings: &ConnectorSettings) -> Result<()> {
    let (name, deadline) = (&settings.rules.slot, Instant::now() + RELEASE_TIMEOUT);

    while let Some(slot) = catalog::slot(session, name).await? {
        settings.rules.check_slot_compatible(&slot)?;

        let Some(pid) = slot.active_pid else {
            session.query("SELECT FROM pg_catalog.pg_drop_replication_slot($1::name)", &[(name, Type::TEXT)]).await?;
            break;
        };

        if Instant::now() >= deadline {
            return Err(ConnectError::fatal(format!(
                "the slot {name} is in use by server process {pid}. Once no client needs it, run: \
                 SELECT pg_drop_replication_slot('{name}')"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
