//! `connect-node hand-back`: prepares the internal topics for Java workers. The command:
//!
//! * removes the records that only connect-node understands,
//! * overwrites aborted records, which a Java worker without exactly-once support would take as committed, and
//! * restores the expired offsets of sink consumer groups.
//!
//! After a clean shutdown of the last worker, little is left to do: at most, aborted records from the worker's final
//! minute remain. After a crash, this command does the cleanup that the worker could not.

mod sink_offsets;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures_util::future::join_all;

use crate::peers::probe;
use crate::peers::reachability::LIVENESS_TIMEOUT_MS;
use crate::plugins::{Programs, Registry};
use crate::runtime::clients;
use crate::runtime::connector_offsets;
use crate::service::checks::rollback;
use connect_backend::Backend;
use connect_cluster::{Incarnation, Nonce};
use connect_config::WorkerConfig;
use connect_storage::ClusterState;
use connect_storage::cluster_state::MemberEntry;
use connect_storage::config_store::ConfigStore;
use connect_storage::liveness::LivenessMessage;
use connect_storage::offset_store::TopicOffsetStore;
use connect_storage::placement::PlacementRecord;
use connect_storage::records::non_null_settings;
use connect_storage::topic_log::{CheckedWriteError, LogError};
use connect_tls::{Certificates, TlsClient};

/// Number of consecutive failed probes after which a worker is considered dead.
const PROBE_ATTEMPTS: u32 = 3;

/// Delay between probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout for one broker request or one read of the config topic.
const BROKER_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum attempts per step when another client writes to the topic concurrently.
const MAX_ATTEMPTS: usize = 5;

/// The author recorded in the header of a worker's tombstone.
const TOMBSTONE_AUTHOR: &str = "connect-node hand-back";

/// Prepares the topics in `config` for Java workers, calling `report` with a message for each finding or action. An
/// error tells the operator what to do before trying again. A failed attempt changes nothing that a live worker needs.
pub async fn hand_back(
    backend: Arc<dyn Backend>,
    config: &WorkerConfig,
    report: &mut impl FnMut(String),
) -> Result<()> {
    let certificates = config.rest.tls.clone().map(Certificates::read).transpose().map_err(anyhow::Error::msg)?;
    let client = certificates.map(|certificates| certificates.client()).unwrap_or_default();
    ensure_no_java_workers(&*backend, &config.group_id).await?;
    let topic = &config.config_storage.name;
    let store = ConfigStore::open(backend.clone(), topic, clients::config_store(config, None)?).await?;
    report(format!("group {}: no Java worker is running; read {topic} to the end", config.group_id));
    remove_dead_workers(&store, &client, report).await?;
    remove_placement(&store, report).await?;
    rewrite_aborted_configs(&store, report).await?;
    if let Some(offsets) = open_offsets(&backend, config).await? {
        rewrite_aborted_offsets(&offsets, report).await?;
        sink_offsets::restore_expired_offsets(&backend, config, &offsets, &store.snapshot(), report).await?;
    }
    verify(&store).await?;
    ensure_no_java_workers(&*backend, &config.group_id)
        .await
        .context("a Java worker was started before the hand-back finished")?;
    let state = store.snapshot();
    let registry = Registry::built_in().with_programs(&Programs::load(&config.java.plugin_path));
    report_unrunnable_connectors(&registry, &state, report);
    let tasks: usize = state.connectors().map(|(name, _)| state.tasks(name).len()).sum();
    report(format!(
        "checked: {topic} contains no connect-node workers, and the latest record of every key is committed. It has \
         {} and {}. Java workers can be started",
        pluralize(state.connectors().len(), "connector"),
        pluralize(tasks, "task configuration"),
    ));
    Ok(())
}

/// Warns about the connectors that a Java worker cannot run. They do not keep the others from running.
fn report_unrunnable_connectors(registry: &Registry, state: &ClusterState, report: &mut impl FnMut(String)) {
    for (name, connector) in state.connectors() {
        let features = rollback::unknown_to_java(registry, &non_null_settings(&connector.config.to_raw()));
        if !features.is_empty() {
            report(format!(
                "warning: connector {name} will fail, because a Java worker cannot run {}. Change its configuration \
                 on the Java workers, and then restart it",
                Vec::from_iter(features).join(", ")
            ));
        }
    }
}

/// Opens the offset topic, which may not exist if the group never had a connector.
async fn open_offsets(backend: &Arc<dyn Backend>, config: &WorkerConfig) -> Result<Option<TopicOffsetStore>> {
    let topic = &config.offset_storage.name;
    if backend.admin().describe_topic(topic).await?.is_none() {
        return Ok(None);
    }
    Ok(Some(connector_offsets::open(backend.clone(), config, topic).await?))
}

async fn ensure_no_java_workers(backend: &dyn Backend, group: &str) -> Result<()> {
    let description = backend.admin().describe_group(group).await;
    let description = description.with_context(|| format!("cannot describe group {group}"))?;
    if let Some(description) =
        description.filter(|description| description.protocol_type == "connect" && description.members > 0)
    {
        let members = pluralize(description.members, "Java worker");
        bail!(
            "group {group} has {members} (state {}), so Java workers are already using the topics; nothing was changed",
            description.state
        );
    }
    Ok(())
}

/// Writes tombstones for all workers in the config topic, provided that none of them responds.
async fn remove_dead_workers(store: &ConfigStore, client: &TlsClient, report: &mut impl FnMut(String)) -> Result<()> {
    for _ in 0..MAX_ATTEMPTS {
        let state = store.snapshot();
        let members: Vec<_> = state.members().map(|(id, entry)| (id.to_owned(), entry.clone())).collect();
        ensure_none_alive(client, &members).await?;
        // A transaction left open by a dead worker may hide later member records.
        if store.release_blocked_readers(BROKER_TIMEOUT).await? {
            report("a worker died during a write: its transaction was aborted".into());
            store.log().read_to_end(BROKER_TIMEOUT).await?;
            continue;
        }
        if members.is_empty() && !state.has_write_lock_waiters() {
            report("no worker records remain in the topic".into());
            return Ok(());
        }
        if let Some(worker) = find_live_worker_via_topic(store, &members).await? {
            bail!(
                "still alive: {worker}, although it does not respond at its address. Stop it with SIGTERM first, so \
                 that it leaves the group cleanly; nothing was changed"
            );
        }
        let incarnations: Vec<(String, Incarnation)> =
            members.iter().map(|(id, entry)| (id.clone(), entry.incarnation())).collect();
        let reason = "it did not respond when the topics were handed back to Java";
        match store.remove_members(incarnations, TOMBSTONE_AUTHOR, reason).await {
            Ok(()) => {
                for (id, entry) in &members {
                    let url = &entry.record.rest_url;
                    report(format!(
                        "worker {id} had not left the group and does not respond at {url}: removed its record"
                    ));
                }
                return Ok(());
            }
            // A worker joined in the meantime. It is probed in the next attempt.
            Err(CheckedWriteError::Rejected(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(anyhow!("workers keep joining; stop them and try again"))
}

/// Removes the drains and pins, which Java workers do not know, and which would be outdated if connect-node returned.
async fn remove_placement(store: &ConfigStore, report: &mut impl FnMut(String)) -> Result<()> {
    if **store.snapshot().placement() != PlacementRecord::default() {
        store.append(&PlacementRecord::default().into_record(), BROKER_TIMEOUT).await?;
        report("removed the drains of workers and the pins of tasks".into());
    }

    Ok(())
}

async fn ensure_none_alive(client: &TlsClient, members: &[(String, Arc<MemberEntry>)]) -> Result<()> {
    let probes = members.iter().map(|(_, entry)| is_alive(client, &entry.record.rest_url, entry.record.nonce));
    let responses = join_all(probes).await;
    let live: Vec<_> = members.iter().zip(responses).filter(|(_, alive)| *alive).map(|(member, _)| member).collect();
    let names: Vec<_> = live.iter().map(|(id, entry)| format!("{id} ({})", entry.record.rest_url)).collect();
    ensure!(
        names.is_empty(),
        "still alive: {}. Stop each worker with SIGTERM first, so that it leaves the group cleanly; nothing was \
         changed",
        names.join(", ")
    );
    Ok(())
}

/// Returns whether the process that wrote the member record responds at `url`.
async fn is_alive(client: &TlsClient, url: &str, nonce: Nonce) -> bool {
    for attempt in 0..PROBE_ATTEMPTS {
        if attempt > 0 {
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
        if probe::is_alive(client, url, nonce).await {
            return true;
        }
    }
    false
}

/// Sends a liveness check through the config topic, because the workers' addresses may be unreachable from here.
/// Returns the id of the first worker that responds.
async fn find_live_worker_via_topic(
    store: &ConfigStore,
    members: &[(String, Arc<MemberEntry>)],
) -> Result<Option<String>> {
    if members.is_empty() {
        return Ok(None);
    }
    let (_, _, mut updates) = store.subscribe();
    let send_checks = async {
        for (_, member) in members {
            store.append(&LivenessMessage::Probe(member.incarnation()).record(), BROKER_TIMEOUT).await?;
        }
        tokio::time::sleep(Duration::from_millis(LIVENESS_TIMEOUT_MS)).await;
        Ok::<_, LogError>(())
    };
    // Read the updates while the checks are being written, because a subscriber that stops reading would block the
    // store.
    let await_response = async {
        while let Some(update) = updates.recv().await {
            let live = update.steps.iter().find_map(|step| match step.liveness {
                Some(LivenessMessage::Reply(incarnation)) => {
                    members.iter().find(|(_, member)| member.incarnation() == incarnation)
                }
                _ => None,
            });
            if let Some((worker, _)) = live {
                return Some(worker.clone());
            }
        }
        None
    };
    tokio::select! {
        found = await_response => Ok(found),
        sent = send_checks => {
            sent?;
            Ok(None)
        }
    }
}

/// Writes a key's committed value again if its last record was aborted. A Java worker without exactly-once support also
/// reads aborted records, and would otherwise use the aborted value.
async fn rewrite_aborted_configs(store: &ConfigStore, report: &mut impl FnMut(String)) -> Result<()> {
    for _ in 0..MAX_ATTEMPTS {
        let aborted_keys = store.aborted_keys(BROKER_TIMEOUT).await?;
        if aborted_keys.is_empty() {
            report("no aborted record is the latest record of its key".into());
            return Ok(());
        }
        match store.repair_aborted(BROKER_TIMEOUT).await {
            Ok(count) => {
                let records = pluralize(count, "record");
                report(format!("the latest records of {} were aborted: rewrote {records}", aborted_keys.join(", ")));
                return Ok(());
            }
            Err(CheckedWriteError::Rejected(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(anyhow!("another client keeps writing to the topic; stop it and try again"))
}

/// Like [`rewrite_aborted_configs`], but for the offset topic, because a worker may have died while committing or
/// altering source offsets.
async fn rewrite_aborted_offsets(store: &TopicOffsetStore, report: &mut impl FnMut(String)) -> Result<()> {
    let rewritten = store.repair_aborted(BROKER_TIMEOUT).await?;
    if rewritten > 0 {
        report(format!(
            "aborted offsets were the latest records of their partitions: rewrote {}",
            pluralize(rewritten, "record")
        ));
    }
    Ok(())
}

/// Reads the config topic again and verifies the result.
async fn verify(store: &ConfigStore) -> Result<()> {
    store.log().read_to_end(BROKER_TIMEOUT).await?;
    let state = store.snapshot();
    let joined: Vec<_> = state.members().map(|(id, _)| id).collect();
    ensure!(joined.is_empty(), "{} joined in the meantime; stop it and try again", joined.join(", "));
    let aborted_keys = store.aborted_keys(BROKER_TIMEOUT).await?;
    ensure!(
        aborted_keys.is_empty(),
        "new aborted records override {}; another client is writing to the topic",
        aborted_keys.join(", ")
    );
    Ok(())
}

fn pluralize(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests;
