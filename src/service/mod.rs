//! Implements the management API that the REST server and the command line call: reads, writes, validation, offset
//! changes and restarts. The service knows nothing about HTTP, and keeps no connector state between requests.
//!
//! Each request runs to completion in its own task, even if the caller stops waiting, so cancellation cannot leave a
//! write half done. It works on a `RequestContext`, which holds the internal topics and a snapshot of their state from
//! when the request started. Information that only the herder has, such as what is running on this worker, is fetched
//! with the messages in `actors/queries.rs`.

mod api;
pub(crate) mod checks;
mod cluster;
mod connection_test;
mod context;
mod copies;
mod dead_letters;
mod dry_run;
mod errors;
mod executor;
mod external_resources;
mod health;
mod herder_query;
mod history;
pub mod loggers;
#[cfg(feature = "mirror")]
mod migration;
mod migration_api;
#[cfg(feature = "mirror")]
pub(crate) mod mirror_tasks;
mod observe;
mod offset_changes;
mod offset_moves;
mod offsets;
mod operations;
mod outage;
mod patch;
mod permissions;
mod placement;
mod plugin_calls;
mod precondition;
pub(crate) mod reading;
mod reads;
mod rebalance;
mod records_api;
mod request_error;
mod restarts;
mod savepoints;
mod scrape;
mod sink_clients;
mod sink_positions;
mod sink_records;
mod tap;
mod task_progress;
#[cfg(test)]
mod tests;
mod topic_access;
mod topics;
mod trial;
pub mod validation;
mod view;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tracing::Span;

use crate::actors::queries::HerderState;
use crate::runtime::deps::Deps;

pub use crate::actors::queries::UnitsPage;
pub use api::{ConnectorChange, DryRun, ManagementApi, OffsetChangeResult, OffsetTarget, Pending, RestartRequest};
#[cfg(test)]
pub(crate) use cluster::INDIRECT_PROBES_MAX;
use context::RequestContext;
pub use copies::verification::VerificationAction;
pub use dead_letters::{DeadLetterQuery, PAGE_RECORDS_MAX, content_of, dead_letter, from_first_unreplayed};
use executor::RequestExecutor;
pub use executor::{REQUEST_QUEUE, REQUEST_TIMEOUT};
pub use health::OverviewRequest;
pub use history::Author;
pub use migration_api::MigrationApi;
pub use offset_moves::Destination;
pub use precondition::{Precondition, Versions};
pub use records_api::RecordsApi;
pub use request_error::{HerderError, HerderResult};
pub use sink_positions::LogPosition;
pub use tap::TapRequest;
pub use topic_access::{TOPIC_RECORDS_MAX, TOPIC_WAIT_MAX, TopicQuery, TopicStart};
pub use trial::{Trial, TrialConfig, TrialSource};
use view::ViewScope;

/// How long a read waits to catch up with other workers' writes before it falls back to the local state.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// What must hold before a request starts.
#[derive(Clone, Copy)]
struct Needs {
    /// The request cannot be served from memory, so it fails early while Kafka is unreachable.
    kafka: bool,
    /// The response should include recent writes of other workers to these topics. Writes do not need this: they catch
    /// up themselves.
    latest_state: Option<ViewScope>,
}

impl Needs {
    const NOTHING: Needs = Needs { kafka: false, latest_state: None };
    const KAFKA: Needs = Needs { kafka: true, latest_state: None };
    const LATEST_CONFIG: Needs = Needs { kafka: false, latest_state: Some(ViewScope::Config) };
    const LATEST_STATE: Needs = Needs { kafka: false, latest_state: Some(ViewScope::ConfigAndStatus) };
    const KAFKA_AND_LATEST_STATE: Needs = Needs { kafka: true, latest_state: Some(ViewScope::ConfigAndStatus) };
}

/// Serves the management requests of one worker; see [`ManagementApi`]. Cheap to clone.
#[derive(Clone)]
pub struct ConnectService {
    deps: Arc<Deps>,
    herder_state: watch::Receiver<HerderState>,
    /// Limits concurrent probes on behalf of other workers.
    probes: Arc<Semaphore>,
    /// Limits concurrent connection tests.
    connection_tests: Arc<Semaphore>,
    dead_letter_counts: Arc<dead_letters::DeadLetterCounts>,
    #[cfg(feature = "mirror")]
    migrations: Arc<migration::Migrations>,
    executor: RequestExecutor,
    /// On whose behalf the requests are made.
    author: Arc<Author>,
    /// The age of the oldest outdated view from which the author has been served.
    old_view_age: Arc<Mutex<Option<Duration>>>,
}

impl ConnectService {
    /// Creates the service. The herder publishes the open topics through `herder_state`. Requests run on `runtime` and
    /// log inside `span`.
    pub fn new(deps: Arc<Deps>, herder_state: watch::Receiver<HerderState>, runtime: Handle, span: Span) -> Self {
        let probes = Arc::new(Semaphore::new(cluster::INDIRECT_PROBES_MAX));
        ConnectService {
            deps,
            herder_state,
            probes,
            connection_tests: Arc::new(Semaphore::new(connection_test::TESTS_MAX)),
            dead_letter_counts: Arc::default(),
            #[cfg(feature = "mirror")]
            migrations: Arc::default(),
            author: Arc::default(),
            old_view_age: Arc::default(),
            executor: RequestExecutor::new(runtime, span),
        }
    }

    /// Returns a context with the current local state, or an error if the internal topics are not open yet.
    fn context(&self) -> HerderResult<RequestContext> {
        let stores = self.herder_state.borrow().stores.clone().map_err(HerderError::Unavailable)?;
        let (state, statuses) = (stores.config.snapshot(), stores.status.snapshot());
        Ok(RequestContext {
            deps: self.deps.clone(),
            dead_letter_counts: self.dead_letter_counts.clone(),
            author: self.author.clone(),
            stores,
            state,
            statuses,
        })
    }

    /// Runs a request on the executor, with a context that meets its needs.
    fn run<T, F>(&self, needs: Needs, request: impl FnOnce(RequestContext) -> F + Send + 'static) -> Pending<'_, T>
    where
        T: Send + 'static,
        F: Future<Output = HerderResult<T>> + Send + 'static,
    {
        let service = self.clone();
        let run = async move {
            let old_view_age = service.prepare(needs).await?;
            let result = request(service.context()?).await;
            result.map_err(|error| match old_view_age {
                Some(age) => view::old_view_error(error, age, &service.deps.config.bootstrap_servers),
                None => error,
            })
        };

        Box::pin(self.executor.run(run))
    }

    /// Meets the needs of a request as far as possible. Returns the age of the view if it is outdated nevertheless.
    async fn prepare(&self, needs: Needs) -> HerderResult<Option<Duration>> {
        if needs.kafka {
            outage::require_kafka(&self.context()?.stores).await?;
        }

        let Some(scope) = needs.latest_state else { return Ok(None) };
        let age = self.context()?.catch_up_view(scope).await?;

        let mut oldest = self.old_view_age.lock();
        *oldest = age.max(*oldest);
        Ok(age)
    }
}
