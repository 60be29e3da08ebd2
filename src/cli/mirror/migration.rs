//! Lets `mirror-status` and `cutover` work on a flow of a MirrorMaker file. They then use the file's own logins, and need
//! no REST API, which is read-only by default.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use connect_api::ConnectError;
use connect_commands::UsageError;
use connect_commands::migration::{MirrorFlow, TemporaryError};
use connect_config::WorkerConfig;
use connect_mirror::dedicated::FlowConnector;
use connect_mirror::migration::{Comparison, Migration};
use connect_rest_model::{ComparisonProgress, ComparisonRequest, CutOverRequest, CutOverResponse, MigrationStatus};
use connect_storage::config_records::RestartRequest;
use connect_storage::config_store::ConfigStore;
use connect_storage::config_writes;
use futures_util::FutureExt;
use tokio::runtime::Runtime;

use super::{CheckedFlow, liveness, load};
use crate::cli::program::open_worker_backend;
use crate::logins;
use crate::plugins::Registry;
use crate::runtime::clients;
use crate::runtime::mirror::migration_settings;

/// The timeout for writing to the config topic.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

struct FileFlow {
    migration: Migration,
    /// The comparison that has not ended yet.
    comparison: Option<(ComparisonRequest, Comparison)>,
    worker: WorkerConfig,
    source_connector: &'static str,
    runtime: Runtime,
}

/// Opens the flow with this name, or the only enabled one.
pub fn open_flow(path: &Path, name: Option<&str>, registry: &Registry) -> Result<Box<dyn MirrorFlow>> {
    let CheckedFlow { flow, config } = choose(load(path, &[], registry)?, name)?;
    logins::enable_for_worker(&config)?;

    let resolve = |connector: &FlowConnector| {
        config.providers.resolve_at_startup(&connector.settings.props).map(|resolved| resolved.into_settings())
    };
    let [source, checkpoint, _heartbeat] = &flow.connectors;
    let source_settings = migration_settings(&config, resolve(source)?);
    let checkpoint_settings = resolve(checkpoint)?;

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let entered = runtime.enter();
    let migration = Migration::new(&source_settings, Some(&checkpoint_settings))?;
    drop(entered);

    Ok(Box::new(FileFlow { migration, comparison: None, worker: config, source_connector: source.name, runtime }))
}

fn choose(mut flows: Vec<CheckedFlow>, name: Option<&str>) -> Result<CheckedFlow> {
    flows.retain(|checked| checked.flow.is_enabled);
    ensure!(!flows.is_empty(), "the file enables no flow");

    let names: Vec<String> = flows.iter().map(|checked| format!("'{}'", checked.flow)).collect();
    flows.retain(|checked| name.is_none_or(|name| checked.flow.to_string() == name));

    match flows.pop() {
        Some(flow) if flows.is_empty() => Ok(flow),
        _ => bail!(UsageError(format!("choose one of the enabled flows with --flow: {}", names.join(", ")))),
    }
}

fn command_error(error: ConnectError) -> anyhow::Error {
    if error.is_retriable() { TemporaryError(error.to_string()).into() } else { error.into() }
}

impl MirrorFlow for FileFlow {
    fn status(&mut self, groups: &[String]) -> Result<MigrationStatus> {
        let mut status = self.runtime.block_on(self.migration.status(groups).boxed_local());
        self.check_liveness(&mut status);

        Ok(status)
    }

    fn check_liveness(&mut self, status: &mut MigrationStatus) {
        self.runtime.block_on(liveness::annotate(&self.worker, self.source_connector, status).boxed_local());
    }

    fn cut_over(&mut self, request: &CutOverRequest, is_dry_run: bool) -> Result<CutOverResponse> {
        Ok(self.runtime.block_on(self.migration.cut_over(request, is_dry_run).boxed_local()))
    }

    fn compare(&mut self, request: &ComparisonRequest) -> Result<ComparisonProgress> {
        let step = async {
            let mut comparison = match self.comparison.take() {
                Some((started, comparison)) if started == *request => comparison,
                _ => self.migration.compare(request).await?,
            };

            let progress = comparison.advance().await?;
            self.comparison = progress.result.is_none().then(|| (request.clone(), comparison));
            Ok(progress)
        };

        self.runtime.block_on(step.boxed_local()).map_err(command_error)
    }

    /// Requests a restart of the connector through the config topic, as a worker does for its REST API.
    fn refresh_topics(&mut self) -> Result<()> {
        let name = self.source_connector;
        let topic = &self.worker.config_storage.name;

        let restart = async {
            let backend = open_worker_backend(&self.worker)?;
            let exists = backend.admin().describe_topic(topic).await?.is_some();
            ensure!(exists, "the topic {topic} does not exist, so the flow has never run");

            let store = ConfigStore::open(backend, topic, clients::config_store(&self.worker, None)?).await?;
            let request = RestartRequest { include_tasks: false, only_failed: false, task: None };
            store.append(&config_writes::restart(name, request), WRITE_TIMEOUT).await?;
            Ok(())
        };
        self.runtime.block_on(restart.boxed_local())
    }
}
