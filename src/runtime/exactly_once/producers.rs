//! Creates the transactional producers of an exactly-once source. Acquiring a transactional id fences its previous
//! holder.
//!
//! The producers of the previous task set must be fenced before a task of the new set writes.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::sync::watch;

use connect_backend::{Backend, BackendError, ClientSettings, TransactionalWriter};
use connect_pipeline::InitTransactionsError;
use connect_storage::ClusterState;
use connect_storage::config_records::ConfigRecord;
use connect_storage::config_store::ConfigStore;
use connect_storage::fencing::{FencingState, fencing_record, fencing_state};
use connect_storage::topic_log::{CheckedWriteError, NoTransactions};

/// Timeout for acquiring a transactional id. The attempt is retried after a timeout.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for reading the config topic to its end.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Number of ids of a previous set that are fenced concurrently. Each needs a temporary client.
const FENCING_CONCURRENCY: u32 = 8;

/// The librdkafka setting for how long a producer waits for a missing topic. After that, the records fail and their
/// transaction is aborted. The task is then restarted under the same rule as a task that lost its JVM
/// (`LOST_JVM_POLICY`).
const MISSING_TOPIC_MS: (&str, &str) = ("topic.metadata.propagation.max.ms", "60000");

/// The task set that a task belongs to.
#[derive(Clone)]
pub struct TaskSetRef {
    /// The config topic, which shows whether this set is current and whether the previous set is fenced.
    config: Arc<ConfigStore>,
    /// The offset of the set's commit record, which identifies the set.
    commit_offset: i64,
}

impl TaskSetRef {
    /// Creates a reference to the set with this commit offset.
    pub fn new(config: Arc<ConfigStore>, commit_offset: i64) -> Self {
        TaskSetRef { config, commit_offset }
    }

    pub fn commit_offset(&self) -> i64 {
        self.commit_offset
    }

    /// Returns why the worker has no transactions, without which it cannot record a fencing.
    pub fn no_transactions(&self) -> Option<NoTransactions> {
        self.config.no_transactions()
    }

    /// Returns the latest state of the config topic, in which this set may have been replaced.
    pub fn state(&self) -> connect_storage::ClusterState {
        self.config.snapshot()
    }
}

impl fmt::Debug for TaskSetRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskSetRef").field("commit_offset", &self.commit_offset).finish_non_exhaustive()
    }
}

/// Returns a task's transactional id (Java: `Worker.taskTransactionalId`).
fn transactional_id(group_id: &str, connector: &str, task: u32) -> String {
    format!("{group_id}-{connector}-{task}")
}

/// Creates the producers of one task set and fences the producers of earlier sets.
pub struct TransactionalProducers {
    backend: Arc<dyn Backend>,
    settings: ClientSettings,
    /// Replaces `settings` for fencing the previous set.
    fencing_settings: Option<ClientSettings>,
    group_id: String,
    connector: String,
    set: TaskSetRef,
}

impl TransactionalProducers {
    pub fn new(
        backend: Arc<dyn Backend>,
        mut settings: ClientSettings,
        group_id: &str,
        connector: &str,
        set: TaskSetRef,
    ) -> Self {
        let (name, wait) = MISSING_TOPIC_MS;
        settings.entry(name.to_owned()).or_insert_with(|| wait.to_owned());
        TransactionalProducers {
            backend,
            settings,
            fencing_settings: None,
            group_id: group_id.to_owned(),
            connector: connector.to_owned(),
            set,
        }
    }

    /// Makes the fencing of the previous set use these settings, which have the login of the connector's admin client.
    pub fn with_fencing_settings(self, fencing_settings: Option<ClientSettings>) -> Self {
        TransactionalProducers { fencing_settings, ..self }
    }

    /// Returns the fencing state of this set, as far as this worker has read the config topic.
    pub fn fencing(&self) -> FencingState {
        fencing_state(&self.set.config.snapshot(), &self.connector, self.set.commit_offset)
    }

    /// Returns a receiver that is notified whenever the fencing state may have changed.
    pub fn changes(&self) -> watch::Receiver<ClusterState> {
        self.set.config.snapshots()
    }

    /// Opens the producer of a task in this set. The previous set must already be fenced.
    pub async fn open(&self, task: u32) -> Result<Arc<dyn TransactionalWriter>, InitTransactionsError> {
        let writer = self.acquire(task, ACQUIRE_TIMEOUT).await?;
        // If this worker was frozen, acquiring the id may have just fenced a task of a newer set. The cached state
        // would not show the newer set, so read the config topic to its end first.
        let read = self.set.config.log().read_to_end(READ_TIMEOUT).await;
        read.map_err(|error| InitTransactionsError::transient(error.to_string()))?;
        match self.fencing() {
            FencingState::Done => Ok(writer),
            // The worker that runs the new set will fence this writer, and this worker will stop this task.
            FencingState::Outdated | FencingState::Required { .. } => {
                Err(InitTransactionsError::transient("the connector has a newer task set, so this task is stopping"))
            }
        }
    }

    /// Fences the ids of the previous set, which had `previous_tasks` tasks, and records that in the config topic.
    pub async fn fence(&self, previous_tasks: u32) -> Result<(), InitTransactionsError> {
        for first in (0..previous_tasks).step_by(FENCING_CONCURRENCY as usize) {
            // If another task finished the fencing first, the new tasks may already hold their ids.
            if !matches!(self.fencing(), FencingState::Required { .. }) {
                return Ok(());
            }
            let end = previous_tasks.min(first.saturating_add(FENCING_CONCURRENCY));
            try_join_all((first..end).map(|task| self.fence_previous(task))).await?;
        }
        let (connector, commit_offset) = (self.connector.clone(), self.set.commit_offset);
        let config = Arc::downgrade(&self.set.config);
        let build_records = move |state: &ClusterState| {
            // A late record from a write lease could declare a newer task set fenced when it is not.
            match (
                fencing_record(state, &connector, commit_offset),
                config.upgrade().and_then(|config| config.no_transactions()),
            ) {
                (Some(_), Some(cause)) => Err(cause),
                (record, _) => Ok(record.into_iter().collect::<Vec<ConfigRecord>>()),
            }
        };
        self.set.config.put(build_records).await.map_err(|error| match error {
            CheckedWriteError::Rejected(cause) => InitTransactionsError {
                reason: transactions_required_message(&cause),
                is_transient: cause.may_be_temporary,
            },
            error => {
                InitTransactionsError::transient(format!("failed to record the fencing of the previous tasks: {error}"))
            }
        })?;
        tracing::info!(
            connector = self.connector,
            former = previous_tasks,
            "fenced the previous tasks of the connector"
        );
        Ok(())
    }

    /// Acquires and releases the id of a task in this set, which aborts any open transaction of the previous holder.
    /// The task cannot reuse this producer, because the previous holder may still be alive and reacquire the id while
    /// its lease lasts.
    pub async fn fence_early(&self, task: u32, timeout: Duration) -> Result<(), InitTransactionsError> {
        match self.fencing() {
            FencingState::Done => self.acquire(task, timeout).await.map(drop),
            // Do nothing, because tasks of the previous set may still use the ids until a task of this set fences them
            // all.
            FencingState::Required { .. } | FencingState::Outdated => Ok(()),
        }
    }

    /// Fences one task of the previous set.
    async fn fence_previous(&self, task: u32) -> Result<(), InitTransactionsError> {
        let Some(settings) = &self.fencing_settings else { return self.acquire(task, ACQUIRE_TIMEOUT).await.map(drop) };

        let id = transactional_id(&self.group_id, &self.connector, task);
        let acquired = self.backend.transactional_writer(settings, &id, ACQUIRE_TIMEOUT).await;
        acquired.map(drop).map_err(|error| acquire_error(&id, "admin client", &error))
    }

    /// Acquires a task's id, after which the previous holder can no longer commit.
    async fn acquire(
        &self,
        task: u32,
        timeout: Duration,
    ) -> Result<Arc<dyn TransactionalWriter>, InitTransactionsError> {
        let id = transactional_id(&self.group_id, &self.connector, task);
        let acquired = self.backend.transactional_writer(&self.settings, &id, timeout).await;
        acquired.map_err(|error| acquire_error(&id, "producer", &error))
    }
}

/// Explains why an exactly-once source cannot run on a worker without transactions.
pub fn transactions_required_message(cause: &NoTransactions) -> String {
    format!(
        "exactly-once sources need transactions, but {cause}. Provide transactions, or set \
         exactly.once.source.support=disabled on all workers and remove exactly.once.enable from the \
         connector"
    )
}

/// Converts a failure to acquire an id into an error with advice for the operator. `client` names whose login was used.
fn acquire_error(id: &str, client: &str, error: &BackendError) -> InitTransactionsError {
    match error {
        BackendError::TransactionalIdAuthorization(_) => InitTransactionsError::permanent(format!(
            "the principal of the {client} needs an ACL that allows Write and Describe on TransactionalId {id}: {error}"
        )),
        BackendError::TransactionTimeout(_) => InitTransactionsError::permanent(format!(
            "the brokers' transaction.max.timeout.ms must be at least 1000: {error}"
        )),
        BackendError::TransactionsUnsupported(_) => InitTransactionsError::permanent(format!(
            "exactly-once sources need transactions, but the brokers do not support them; set \
             exactly.once.source.support=disabled on all workers and remove exactly.once.enable from the \
             connector: {error}"
        )),
        BackendError::NoTransactionCoordinator(_) => InitTransactionsError::transient(format!(
            "the brokers have no transaction log; transaction.state.log.replication.factor and \
             transaction.state.log.min.isr must not exceed the number of brokers: {error}"
        )),
        _ => {
            // Another producer is acquiring the same id, or the client has to be recreated.
            let needs_new_client = matches!(error, BackendError::Fenced(_) | BackendError::Fatal(_));
            let reason = format!("transactional id {id}: {error}");
            InitTransactionsError { reason, is_transient: needs_new_client || error.is_retriable() }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use connect_backend::{Isolation, NewTopic, ProducerRecord, memory};
    use connect_storage::config_records::Commit;
    use connect_storage::config_store::ConfigStoreSettings;
    use connect_storage::config_writes;
    use connect_storage::records::RawConfig;
    use connect_storage::topic_log::LogSettings;

    use super::*;
    use crate::actors::restart_policy::LOST_JVM_POLICY;

    const TIMEOUT: Duration = Duration::from_secs(60);
    const CONFIGS: &str = "configs";

    /// Returns the producers of a connector with one task, in the given in-memory cluster.
    async fn producers(cluster: &str) -> TransactionalProducers {
        let backend = memory::open(cluster);
        let topic = NewTopic { name: CONFIGS.into(), partitions: 1, replication_factor: 1, config: Default::default() };
        backend.admin().create_topic(&topic).await.unwrap();
        let settings = ConfigStoreSettings {
            log: LogSettings {
                reader: ClientSettings::new(),
                writer: ClientSettings::new(),
                writer_max_bytes: 1 << 20,
                isolation: Isolation::ReadCommitted,
            },
            transactional_writer: ClientSettings::new(),
            transactional_id: "connect-cluster-g".into(),
            writer: None,
        };
        let config = Arc::new(ConfigStore::open(backend.clone(), CONFIGS, settings).await.unwrap());
        let create = |state: &ClusterState| {
            let mut records = config_writes::put_connector(state, "a", RawConfig::new(), None);
            records.extend(config_writes::put_tasks(state, "a", vec![RawConfig::new()]));
            Ok::<_, Infallible>(records)
        };
        let written = config.put(create).await.unwrap();
        let set = TaskSetRef::new(config, *written.last().expect("the commit is the last record"));
        TransactionalProducers::new(backend, ClientSettings::new(), "g", "a", set)
    }

    /// The task was frozen just before acquiring its id, and has not read the new task set yet.
    #[tokio::test(start_paused = true)]
    async fn task_of_outdated_set_cannot_open_producer() {
        let producers = producers("producers-late").await;
        assert_eq!(producers.fencing(), FencingState::Required { previous_tasks: 0 });
        producers.fence(0).await.unwrap();
        assert!(producers.open(0).await.is_ok(), "the task set is current");
        let newer_set = Commit { tasks: 0, config: None, predecessor_commit: None };
        let writer = producers.backend.writer(&ClientSettings::new(), 1 << 20).unwrap();
        assert_eq!(writer.send(&[ConfigRecord::Commit("a".into(), newer_set).encode(CONFIGS)]).unwrap(), 1);
        assert_eq!(producers.fencing(), FencingState::Done, "the new commit has not been read yet");
        let opened = producers.open(0).await.map(drop);
        assert!(matches!(opened, Err(InitTransactionsError { is_transient: true, .. })), "{opened:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn running_task_is_not_fenced_by_task_of_same_set() {
        let producers = producers("producers-neighbours").await;
        producers.fence(0).await.unwrap();
        let holder = producers.open(0).await.unwrap();
        holder.begin().unwrap();
        holder.send(&[ProducerRecord::keyed("t", "key", None)]).await.unwrap();
        // Another task decided to fence before the first fencing was recorded.
        producers.fence(1).await.unwrap();
        holder.commit(TIMEOUT).await.expect("the running task still holds its id");
    }

    #[tokio::test(start_paused = true)]
    async fn early_fencing_requires_previous_set_to_be_fenced() {
        let producers = producers("producers-early").await;
        let holder = producers.acquire(0, TIMEOUT).await.unwrap();
        holder.begin().unwrap();
        producers.fence_early(0, TIMEOUT).await.unwrap();
        holder
            .send(&[ProducerRecord::keyed("t", "key", None)])
            .await
            .expect("the holder may belong to the previous set");
        producers.fence(0).await.unwrap();
        producers.fence_early(0, TIMEOUT).await.unwrap();
        let committed = holder.commit(TIMEOUT).await;
        assert!(matches!(committed, Err(BackendError::Fenced(_))), "{committed:?}");
        assert!(producers.open(0).await.is_ok(), "the task can still acquire its id");
    }

    #[test]
    fn missing_topic_does_not_exhaust_restarts() {
        let (_, wait_ms) = MISSING_TOPIC_MS;
        let time_to_exhaust_ms = wait_ms.parse::<u64>().unwrap() * u64::from(LOST_JVM_POLICY.attempts_max);
        assert!(time_to_exhaust_ms > LOST_JVM_POLICY.window_ms, "{time_to_exhaust_ms}");
    }

    #[test]
    fn acquire_errors_are_classified_as_transient_or_permanent() {
        for (error, is_transient) in [
            (BackendError::Retriable("no answer".into()), true),
            (BackendError::NoTransactionCoordinator("no log".into()), true),
            (BackendError::Fenced("id".into()), true),
            (BackendError::TransactionalIdAuthorization("no".into()), false),
            (BackendError::TransactionsUnsupported("no".into()), false),
            (BackendError::TransactionTimeout("too long".into()), false),
        ] {
            assert_eq!(acquire_error("g-c-0", "producer", &error).is_transient, is_transient, "{error:?}");
        }
    }
}
