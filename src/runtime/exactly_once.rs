//! Sets up the transactions of exactly-once sources. Each task writes under its own transactional id, which is the same
//! id that Java uses.
//!
//! The workers decide who runs each task, as they do for other connectors. The transactional id adds fencing: a worker
//! that keeps running a task after a takeover can no longer commit.
//!
//! Before the tasks of a new task set start, one of them fences the ids of the previous set and records that in the
//! config topic; see [`fencing`](connect_storage::fencing). The sets use the same ids. If two tasks fence concurrently,
//! the slower one may therefore fence a new task that is already running, which then restarts.
//!
//! A dead worker leaves transactions open, and acquiring an id blocks until the brokers have aborted its transaction.
//! The worker that takes over a task therefore acquires and releases the id early, while it has to wait anyway for the
//! dead worker's lease to expire.

pub mod by_default;
mod producers;

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConnectError, Props};
use tokio::time::{Instant, sleep_until};

use crate::runtime::clients;
use crate::runtime::connector_logins::is_login_override;
use crate::runtime::deps::Deps;
use crate::runtime::mirror::pin_cluster;
use connect_backend::ClientSettings;
use connect_config::WorkerConfig;
use connect_config::client_settings::{ClientKind, client_settings, is_security};
use connect_config::worker::brokers;
use connect_pipeline::{InitTransactions, InitTransactionsError, InitTransactionsFuture, TransactionBoundary};
use connect_rest_model::ConnectorTaskId;
use connect_storage::config_store::ConfigStore;
use connect_storage::fencing::FencingState;
use producers::TransactionalProducers;
pub use producers::{TaskSetRef, transactions_required_message};

/// How much longer task n + 1 waits than task n before it does the fencing itself. Task 0 does not wait. Fencing takes
/// well under a second, plus a few milliseconds per task of the previous set.
const FENCING_DELAY: Duration = Duration::from_secs(5);
/// The additional wait for each task of the previous set.
const FENCING_DELAY_PER_TASK: Duration = Duration::from_millis(50);

/// The task number at which the delay stops growing.
const FENCING_DELAY_STEPS: u32 = 4;

/// The number of threads that a task's producer uses with a small cluster: two internal ones, the coordinator's, and
/// one per broker.
const PRODUCER_THREADS: u32 = 6;

const INTERVAL_MS: &str = "transaction.boundary.interval.ms";

/// Returns the transaction boundary of a source. The interval defaults to the worker's offset flush interval.
pub fn boundary(worker: &WorkerConfig, connector: &Props) -> connect_api::Result<TransactionBoundary> {
    let text = |name: &str| connector.get(name).map(|text| text.trim()).filter(|text| !text.is_empty());
    match text("transaction.boundary").unwrap_or("poll").to_ascii_lowercase().as_str() {
        "interval" => {}
        "connector" => return Ok(TransactionBoundary::Task),
        // Validation has already rejected other values.
        _ => return Ok(TransactionBoundary::Poll),
    }
    let Some(interval) = text(INTERVAL_MS) else {
        return Ok(TransactionBoundary::Interval(worker.offset_flush_interval));
    };
    match interval.parse() {
        Ok(interval) => Ok(TransactionBoundary::Interval(Duration::from_millis(interval))),
        Err(_) => {
            Err(ConnectError::config(format!("{INTERVAL_MS} is {interval:?}; expected a number of milliseconds"))
                .with_setting(INTERVAL_MS))
        }
    }
}

/// Rejects `transaction.boundary=connector` for a connector that cannot define boundaries, because its transactions
/// would never commit. Validation may have missed this if the connector was created before exactly-once was enabled on
/// the worker.
pub fn check_boundary_support(
    worker: &WorkerConfig,
    connector: &Props,
    can_define_boundaries: impl FnOnce() -> connect_api::Result<bool>,
) -> connect_api::Result<()> {
    if !worker.is_exactly_once(connector)
        || boundary(worker, connector)? != TransactionBoundary::Task
        || can_define_boundaries()?
    {
        return Ok(());
    }
    Err(ConnectError::config(
        "transaction.boundary is connector, but this connector cannot define transaction boundaries; set it to poll \
         or interval",
    )
    .with_setting("transaction.boundary"))
}

/// Returns a callback that acquires the task's transactional id each time it is called.
pub fn transaction_opener(
    deps: &Deps,
    id: &ConnectorTaskId,
    connector: &Props,
    set: Option<TaskSetRef>,
    settings: ClientSettings,
) -> connect_api::Result<InitTransactions> {
    let set = set.ok_or_else(|| ConnectError::config("the task does not belong to a task set"))?;
    let backend = clients::target_cluster(deps, connector)?.backend;
    let producers = TransactionalProducers::new(backend, settings, &deps.config.group_id, &id.connector, set);
    let producers = producers.with_fencing_settings(fencing_settings(&deps.config, connector)?);
    let (producers, task) = (Arc::new(producers), id.task);
    let threads = deps.executor.thread_budget.reserve(PRODUCER_THREADS);
    let threads =
        threads.map_err(|error| ConnectError::fatal(format!("cannot create the task's producer: {error}")))?;
    Ok(Box::new(move || -> InitTransactionsFuture {
        // The task keeps this closure, and with it the permit, for as long as it runs.
        let _reserved = &threads;
        let producers = producers.clone();
        Box::pin(async move {
            await_fencing(&producers, task).await?;
            producers.open(task).await
        })
    }))
}

/// Fences all tasks that a source had before it was stopped, so that a frozen worker cannot commit after it wakes up.
pub async fn fence_previous_tasks(
    deps: &Deps,
    config: &Arc<ConfigStore>,
    connector: &str,
    props: &Props,
) -> Result<(), InitTransactionsError> {
    let current_offset = config.snapshot().task_set(connector).map(|set| set.commit_offset);
    let Some(commit_offset) = current_offset else { return Ok(()) };
    let producers = producers_for(deps, connector, props, TaskSetRef::new(config.clone(), commit_offset))?;
    match producers.fencing() {
        FencingState::Required { previous_tasks } => producers.fence(previous_tasks).await,
        FencingState::Done | FencingState::Outdated => Ok(()),
    }
}

/// Acquires and releases the id of a task that is about to start, which aborts any open transaction of the previous
/// holder.
pub async fn fence_early(
    deps: &Deps,
    id: &ConnectorTaskId,
    props: &Props,
    set: TaskSetRef,
    timeout: Duration,
) -> Result<(), InitTransactionsError> {
    let producers = producers_for(deps, &id.connector, props, set)?;
    producers.fence_early(id.task, timeout).await
}

fn producers_for(
    deps: &Deps,
    connector: &str,
    props: &Props,
    set: TaskSetRef,
) -> Result<TransactionalProducers, InitTransactionsError> {
    let permanent_error = |error: ConnectError| InitTransactionsError::permanent(error.to_string());
    let settings = clients::source_producer(&deps.config, props).map_err(permanent_error)?.settings;
    let backend = clients::target_cluster(deps, props).map_err(permanent_error)?.backend;
    let fencing_settings = fencing_settings(&deps.config, props).map_err(permanent_error)?;
    let producers = TransactionalProducers::new(backend, settings, &deps.config.group_id, connector, set);

    Ok(producers.with_fencing_settings(fencing_settings))
}

/// Returns the settings that fence a previous task set, if they differ from the producer's. Java fences with the
/// connector's admin client. A login that the connector gives that client is therefore used, provided that it is for
/// the producer's brokers.
fn fencing_settings(worker: &WorkerConfig, connector: &Props) -> connect_api::Result<Option<ClientSettings>> {
    let is_admin_login = |setting: &String| setting.starts_with("admin.") && is_login_override(setting);
    if !connector.keys().any(is_admin_login) {
        return Ok(None);
    }

    let admin = worker.client_props_of(ClientKind::Admin, connector);
    let mut client = worker.client_props_of(ClientKind::Producer, connector);
    if brokers(&admin) != brokers(&client) {
        return Ok(None);
    }

    clients::check_policy(worker, ClientKind::Admin, connector)?;

    client.retain(|name, _| !is_security(name));
    client.extend(admin.into_iter().filter(|(name, _)| is_security(name)));

    let mut settings = client_settings(ClientKind::Producer, &client)?.settings;
    pin_cluster(connector, &mut settings);
    Ok(Some(settings))
}

/// Waits until the previous task set is fenced. The task does the fencing itself once its delay has elapsed.
async fn await_fencing(producers: &TransactionalProducers, task: u32) -> Result<(), InitTransactionsError> {
    let started_at = Instant::now();
    let mut changes = producers.changes();
    loop {
        // Mark the channel as seen before reading the state, so that no change is missed.
        changes.mark_unchanged();
        let fencing_due = match producers.fencing() {
            FencingState::Done => return Ok(()),
            FencingState::Required { previous_tasks } => {
                Some((started_at + fencing_delay(task, previous_tasks), previous_tasks))
            }
            // The connector has a newer task set, so just wait until the worker stops this task.
            FencingState::Outdated => None,
        };
        if let Some((_, previous_tasks)) = fencing_due.filter(|(deadline, _)| Instant::now() >= *deadline) {
            producers.fence(previous_tasks).await?;
            continue;
        }
        let delay_elapsed = async {
            match fencing_due {
                Some((deadline, _)) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = changes.changed() => {
                changed.map_err(|_| {
                    InitTransactionsError::transient("this worker is no longer reading the config topic")
                })?;
            }
            () = delay_elapsed => {}
        }
    }
}

/// Returns how long a task waits for other tasks to fence the tasks of the previous set.
fn fencing_delay(task: u32, previous_tasks: u32) -> Duration {
    (FENCING_DELAY + FENCING_DELAY_PER_TASK * previous_tasks) * task.min(FENCING_DELAY_STEPS)
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    const BOUNDARY: &str = "transaction.boundary";

    fn worker() -> WorkerConfig {
        let converter = "org.apache.kafka.connect.storage.StringConverter";
        let needed = [("bootstrap.servers", "a:1"), ("key.converter", converter), ("value.converter", converter)];
        WorkerConfig::from_props(props(needed)).unwrap()
    }

    #[test]
    fn boundary_follows_connector_settings() {
        let interval = |ms| TransactionBoundary::Interval(Duration::from_millis(ms));
        for (setting, ms, expected) in [
            ("", "", TransactionBoundary::Poll),
            ("poll", "250", TransactionBoundary::Poll),
            ("connector", "250", TransactionBoundary::Task),
            ("Interval", "", interval(60_000)),
            ("interval", " 250 ", interval(250)),
        ] {
            let found = boundary(&worker(), &props([(BOUNDARY, setting), (INTERVAL_MS, ms)]));
            assert_eq!(found.unwrap(), expected, "{setting} {ms}");
        }
        assert!(boundary(&worker(), &props([(BOUNDARY, "interval"), (INTERVAL_MS, "soon")])).is_err());
    }

    #[test]
    fn fencing_delay_grows_with_task_number_and_previous_tasks() {
        assert_eq!(fencing_delay(0, 1000), Duration::ZERO);
        assert!(
            fencing_delay(1, 0) == FENCING_DELAY
                && fencing_delay(2, 0) == 2 * FENCING_DELAY
                && fencing_delay(1, 1000) > 5 * FENCING_DELAY
        );
        assert_eq!(fencing_delay(FENCING_DELAY_STEPS, 3), fencing_delay(u32::MAX, 3));
    }
}
