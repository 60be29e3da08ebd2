//! Finds out from another process whether a flow of a MirrorMaker file runs. It writes nothing.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use connect_backend::{Backend, ClientSettings, Isolation, TopicPartition};
use connect_config::WorkerConfig;
use connect_rest_model::{MigrationStatus, TopicMigration};
use connect_storage::config_store::ConfigStore;
use connect_storage::status_store::StatusStore;
use connect_tls::Certificates;
use futures_util::future::join_all;

use crate::cli::program::open_worker_backend;
use crate::peers::probe;
use crate::runtime::clients;
use crate::service::mirror_tasks::MirrorTasks;

const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the remote topics of a mirror that seems not to run are watched for new records.
const WATCH_TIME: Duration = Duration::from_secs(2);

/// Marks the topics that no task is copying. The rest of the status does not depend on this, so a failure only warns.
pub(super) async fn annotate(worker: &WorkerConfig, connector: &str, status: &mut MigrationStatus) {
    if !status.topics.iter().any(TopicMigration::is_behind) {
        return;
    }

    let check = async {
        let backend = open_worker_backend(worker)?;
        let mut tasks = read_tasks(&backend, worker, connector).await?;

        watch_copies(&*backend, status, &mut tasks).await?;
        anyhow::Ok(tasks)
    };
    let checked = tokio::time::timeout(CHECK_TIMEOUT, check).await;

    match checked.context("the target cluster did not respond").flatten() {
        Ok(tasks) => tasks.annotate(status),
        Err(error) => status.warnings.push(format!("cannot check whether the mirror runs: {error:#}")),
    }
}

async fn read_tasks(backend: &Arc<dyn Backend>, worker: &WorkerConfig, connector: &str) -> Result<MirrorTasks> {
    let topics = [worker.config_storage.name.clone(), worker.status_storage.name.clone()];
    if backend.admin().find_topics(&topics).await?.len() < topics.len() {
        return Ok(MirrorTasks::never_started(connector));
    }

    let config_settings = clients::config_store(worker, None)?;
    let status_settings = clients::internal_topic_log_settings(worker, Isolation::ReadUncommitted)?;
    let (configs, statuses) = tokio::try_join!(
        ConfigStore::open(backend.clone(), &worker.config_storage.name, config_settings),
        StatusStore::open(backend.clone(), &worker.status_storage.name, status_settings),
    )?;
    let state = configs.snapshot();

    // The last worker leaves its statuses behind if it is killed. This machine may lack the workers' certificates.
    let certificates = worker.rest.tls.clone().and_then(|tls| Certificates::read(tls).ok());
    let client = &certificates.map(|certificates| certificates.client()).unwrap_or_default();
    let probes = state.members().map(|(id, member)| async move {
        let is_alive = probe::is_alive(client, &member.record.rest_url, member.record.nonce).await;
        is_alive.then_some(id)
    });
    let reachable: Vec<&str> = join_all(probes).await.into_iter().flatten().collect();

    Ok(MirrorTasks::new(connector, &state, &statuses.snapshot(), Some(reachable.as_slice())))
}

/// Looks for new copies, because a firewall may hide a worker that runs.
async fn watch_copies(backend: &dyn Backend, status: &MigrationStatus, tasks: &mut MirrorTasks) -> Result<()> {
    let mut topics = Vec::new();
    let mut partitions = Vec::new();

    // Without a count of the uncopied records, a remote partition may be missing.
    let has_copy = |topic: &&TopicMigration| topic.is_behind() && topic.uncopied.is_some();
    for topic in status.topics.iter().filter(has_copy) {
        for number in (0..topic.partitions).filter(|number| tasks.is_in_doubt(&topic.topic, *number)) {
            topics.push(&topic.topic);
            partitions.push(TopicPartition::new(topic.remote_topic.as_str(), number));
        }
    }

    if partitions.is_empty() {
        return Ok(());
    }

    let reader = backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted)?;
    let before = reader.end_offsets(&partitions, CHECK_TIMEOUT).await?;
    tokio::time::sleep(WATCH_TIME).await;
    let after = reader.end_offsets(&partitions, CHECK_TIMEOUT).await?;

    for (topic, (before, after)) in topics.into_iter().zip(before.into_iter().zip(after)) {
        if after > before {
            tasks.note_progress(topic);
        }
    }

    Ok(())
}
