//! A source connector that loads the files of a store into topics, and restores the archives of the sinks.
//!
//! Each file is a source partition. The files of one original Kafka partition form a *sequence*, which one task reads
//! in offset order. Any other file is a sequence of its own. Every task lists the store and takes the sequences that
//! hash to it, so new files need no reconfiguration.
//!
//! The format readers block, so each task has a thread that lists and reads, and `poll` takes batches from it.

mod aiven;
mod backlog;
mod format;
pub(crate) mod listing;
mod names;
mod offsets;
mod path_columns;
mod reader;
mod remote;
mod rows;
mod sequence;
pub(crate) mod settings;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use connect_api::{
    Condition, ConfigDef, ConfigValue, ConnectError, ConnectionTest, Connector, ConnectorContext, ExactlyOnceSupport,
    Plugin, PluginMetrics, Props, Result, SourceConnector, SourceOffsetChange, SourceRecord, SourceTask,
    SourceTaskContext, async_trait,
};
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::offsets::Progress;
use self::reader::{Reader, Status};
use self::remote::{Batch, Remote};
use self::settings::{SourceSettings, TASK_COUNT, TASK_INDEX};
use crate::sink::client::StoreClient;
use crate::skips::SkipWarning;
use crate::store::Store;

/// The plugin registry entry.
pub const PLUGIN: Plugin = Plugin::source(
    "connect.node.ObjectStoreSourceConnector",
    || Box::<ObjectStoreSourceConnector>::default(),
    "connect.node.ObjectStoreSourceTask",
    || Box::<ObjectStoreSourceTask>::default(),
);

/// How long `poll` waits for a batch.
const POLL_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 10 } else { 250 });
/// The stack size of the reading thread, which decodes nested values recursively.
const STACK_BYTES: usize = 8 << 20;

const ABANDONED_CONDITION: &str = "abandoned";

/// The source connector. It always creates `tasks.max` tasks.
#[derive(Default)]
pub struct ObjectStoreSourceConnector {
    props: Props,
}

#[async_trait]
impl Connector for ObjectStoreSourceConnector {
    fn config(&self) -> ConfigDef {
        settings::definition()
    }

    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        settings::validate(props)
    }

    async fn test_connection(&mut self, props: &Props, test: &ConnectionTest) {
        crate::connection_test::test_source(props, test).await;
    }

    async fn start(&mut self, _context: ConnectorContext, props: Props) -> Result<()> {
        SourceSettings::parse(&props)?;
        self.props = props;
        Ok(())
    }

    async fn task_configs(&mut self, tasks_max: usize) -> Result<Vec<Props>> {
        let config = |index: usize| {
            let mut props = self.props.clone();
            props.extend([(TASK_INDEX.to_owned(), index.to_string()), (TASK_COUNT.to_owned(), tasks_max.to_string())]);
            props
        };
        Ok((0..tasks_max).map(config).collect())
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl SourceConnector for ObjectStoreSourceConnector {
    fn exactly_once_support(&self, _props: &Props) -> ExactlyOnceSupport {
        ExactlyOnceSupport::Supported
    }

    /// Any offset may be removed, and offsets may be set for files that do not exist yet.
    async fn alter_offsets(&mut self, _props: &Props, changes: &[SourceOffsetChange]) -> Result<bool> {
        for (partition, offset) in changes {
            if let Some(offset) = offset {
                Progress::parse(offsets::path_of(partition.as_deref())?, offset)?;
            }
        }
        Ok(true)
    }
}

/// Reads its share of the files.
#[derive(Default)]
pub struct ObjectStoreSourceTask {
    context: Option<SourceTaskContext>,
    running: Option<Running>,
    status: Arc<Status>,
    skips: SkipWarning,
    /// The errors of the last batch's invalid rows, by index.
    errors: Vec<(usize, ConnectError)>,
    /// Replaces the configured store in tests.
    store: Option<Arc<dyn Store>>,
}

struct Running {
    /// Dropping this stops the reading thread.
    batches: mpsc::Receiver<Result<Batch>>,
    client: Arc<StoreClient>,
}

impl ObjectStoreSourceTask {
    fn report_skipped_files(&mut self) {
        let Some(context) = &self.context else { return };
        let missed = self.status.missed_files.load(Relaxed);
        self.skips.update(context.health(), missed, || format!("has skipped {missed} changed or deleted files"));

        let abandoned = self.status.abandoned.lock();
        let message = match (abandoned.values().next(), abandoned.len()) {
            (None, _) => return context.health().clear(ABANDONED_CONDITION),
            (Some(file), 1) => file.message.clone(),
            (Some(file), count) => format!("{} (and {} more files)", file.message, count - 1),
        };
        context.health().set(ABANDONED_CONDITION, Condition::warning(message));
    }
}

#[async_trait]
impl SourceTask for ObjectStoreSourceTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.context = Some(context);
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let Some(context) = &self.context else {
            return Err(ConnectError::fatal("the task was started before it was initialized"));
        };
        let settings = SourceSettings::parse(&props)?;
        let store = self.store.take().map_or_else(|| settings.store.open(), Ok)?;
        let client = StoreClient::new(store, settings.retry_backoff, context.health().clone());
        client.report_connecting();
        let (sender, batches) = mpsc::channel(1);
        let remote = Remote::new(client.clone(), sender);
        let reader = Reader::new(settings, remote, context, self.status.clone());
        let span = tracing::Span::current();
        let thread = std::thread::Builder::new().name("object-store-source".to_owned()).stack_size(STACK_BYTES);
        thread
            .spawn(connect_cpu::inherit_blocking(move || span.in_scope(|| reader.run())))
            .map_err(|error| ConnectError::fatal(format!("cannot start the thread that reads the files: {error}")))?;
        self.running = Some(Running { batches, client });
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        self.report_skipped_files();
        let Some(Running { batches, client }) = &mut self.running else {
            return Err(ConnectError::fatal("the task was polled before it was started"));
        };
        match timeout(POLL_TIMEOUT, batches.recv()).await {
            Ok(Some(batch)) => {
                let Batch { records, errors } = batch?;
                self.errors = errors;
                Ok(records)
            }
            Ok(None) => Err(ConnectError::fatal("the thread that reads the files has ended; see the worker's log")),
            // The thread retries by itself. Returning the error shows it in the task's status.
            Err(_) => client.last_error().map_or(Ok(Vec::new()), |error| Err(ConnectError::retriable(error))),
        }
    }

    fn take_bad_records(&mut self) -> Vec<(usize, ConnectError)> {
        std::mem::take(&mut self.errors)
    }

    fn poll_interval(&self) -> Duration {
        Duration::ZERO
    }

    fn missing_input(&self) -> Option<String> {
        self.status.missing_input.lock().clone()
    }

    fn plugin_metrics(&self) -> Option<Arc<dyn PluginMetrics>> {
        Some(self.status.clone())
    }

    async fn stop(&mut self) -> Result<()> {
        self.running = None;
        Ok(())
    }
}
