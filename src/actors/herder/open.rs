//! Opens the internal topics, retrying until the brokers respond, and makes them available to the service layer, which
//! handles REST requests.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use futures_util::stream;
use tokio::sync::mpsc;

use super::copied_members::CopiedMembers;
use super::stores::{OpenError, Stores, open_stores};
use super::{Herder, StopReason, wanted};
use crate::actors::queries::{HerderState, OpenStores};
use crate::actors::status::StatusActor;
use crate::actors::supervision::{self, MAX_STATUS_ACTOR_RESTARTS, backoff};
use connect_cluster::{AppendFailure, Event};
use connect_storage::status_store::StatusStore;
use connect_storage::topic_log::TopicLog;
use connect_storage::warn_or_debug;

/// The longest delay between attempts to open the topics again after the view has expired. It determines how soon the
/// worker recovers from a long outage.
const REBUILD_BACKOFF_MAX: Duration = Duration::from_secs(2);

impl Herder {
    pub(super) fn start_opening(&mut self, context: &mut Context<Self>) {
        self.publish_startup_status(format!("connecting to {}", self.deps.config.bootstrap_servers), context);
        let failures = 0;
        self.start_opening_stores(failures, context);
    }

    /// Publishes the reason why requests cannot be served yet.
    fn publish_startup_status(&self, status: String, context: &Context<Self>) {
        let stores = Err(match self.shared.rebuild.reason() {
            Some(reason) => {
                format!("the worker has stopped its tasks and is starting over, because {reason}: {status}")
            }
            None => format!("the worker is starting: {status}"),
        });
        self.shared.herder_state.send_replace(HerderState { herder: Some(context.address()), stores });
    }

    /// Opens the internal topics. Transient errors are retried. A permanent error stops the process, unless the view is
    /// being rebuilt: a worker that has been running waits for the operator to fix the cause.
    fn start_opening_stores(&mut self, failures: u32, context: &mut Context<Self>) {
        let (deps, worker_id) = (self.deps.clone(), self.shared.identity.worker_id.clone());
        let open = async move { open_stores(&deps, worker_id).await };
        context.spawn(open.into_actor(self).map(move |opened, herder, context| {
            let is_rebuilding = herder.shared.rebuild.reason().is_some();
            let status = match opened {
                Ok(stores) => return herder.on_stores_opened(stores, context),
                Err(OpenError::Unusable(reason)) if !is_rebuilding => {
                    return herder.stop_process(StopReason::Failed(reason), context);
                }
                Err(OpenError::Unusable(reason)) => {
                    let is_retriable = false;
                    let should_warn = herder.warnings.open.allows(is_retriable);
                    warn_or_debug!(should_warn, reason, "the internal topics cannot be opened; retrying");
                    reason
                }
                Err(OpenError::Unavailable(reason)) => {
                    let servers = &herder.deps.config.bootstrap_servers;
                    let is_retriable = true;
                    let should_warn = herder.warnings.open.allows(is_retriable);
                    let message = "Kafka cannot be reached; retrying";
                    warn_or_debug!(should_warn, bootstrap_servers = servers, reason, "{message}");
                    format!("Kafka at {servers} cannot be reached: {reason}")
                }
            };
            herder.publish_startup_status(status, context);

            let wait = backoff(failures + 2);
            let wait = if is_rebuilding { wait.min(REBUILD_BACKOFF_MAX) } else { wait };
            context.run_later(wait, move |herder, context| herder.start_opening_stores(failures + 1, context));
        }));
    }

    fn on_stores_opened(&mut self, stores: Stores, context: &mut Context<Self>) {
        let Stores { config, status, offsets, offset_topic, cluster_id } = stores.clone();
        self.start_status_actor(status.clone(), context);
        let config_store = config.clone();
        context.spawn(async move { config_store.run_abort_repair().await }.into_actor(self));
        let (state, config_position, updates) = config.subscribe();
        let notices = config.earlier_notices();
        context.add_stream(stream_of(updates));
        let (statuses, status_positions, updates) = status.subscribe();
        context.add_stream(stream_of(updates));
        let topic_lost = {
            let (config, status) = (config.clone(), status.clone());
            let offsets_lost = async move {
                match &offset_topic {
                    Some(topic) => topic.log().lost().await,
                    None => std::future::pending().await,
                }
            };
            async move {
                tokio::select! {
                    error = offsets_lost => error,
                    error = config.log().lost() => error,
                    error = status.log().lost() => error,
                }
            }
        };
        context.spawn(topic_lost.into_actor(self).map(|error, herder, context| {
            match herder.stores.as_ref().is_some_and(|stores| stores.topics().any(TopicLog::is_expired)) {
                true => herder.rebuild_view(error.to_string(), context),
                false => herder.step(Event::LogLost { error: error.to_string() }, context),
            }
        }));
        self.track_view(&stores);
        self.follow_end_offsets(&stores, context);
        self.schedule_gossip(context);
        let herder = context.address();
        let open_stores = OpenStores {
            config,
            initial_config_offset: config_position,
            status,
            offsets,
            cluster_id,
            worker_id: self.shared.identity.worker_id.clone(),
            view: self.view.shared.clone(),
            herder: herder.clone(),
        };
        self.shared.herder_state.send_replace(HerderState { herder: Some(herder), stores: Ok(open_stores) });
        self.stores = Some(stores);
        self.copied_members = CopiedMembers::find(&state, &self.origin());
        self.remove_copied_members(context);
        self.step(Event::Tick, context);

        for notice in notices {
            self.step(Event::NoticeRead(notice), context);
        }

        self.topic_state.statuses = statuses.clone();
        for (unit, status) in statuses.units() {
            let (name, parent_connector) = (wanted::unit_name(unit), wanted::connector_of_task(unit));
            let (partition, ownership) = (status.partition, status.ownership);
            self.step(Event::StatusRead { unit: name, parent_connector, partition, ownership }, context);
        }
        (self.topic_state.config_position, self.topic_state.status_positions) = (config_position, status_positions);
        let connectors: Vec<String> = state.connectors().map(|(name, _)| name.to_owned()).collect();
        self.apply_config_state(state, &connectors, context);
        self.report_progress(context);
    }

    fn start_status_actor(&mut self, store: Arc<StatusStore>, context: &mut Context<Self>) {
        let herder = context.address();
        let address = herder.clone();
        self.writes.writer = Some(supervision::start_supervised(
            move |_| StatusActor::new(store, herder.recipient()),
            move |panic| {
                if let Some(panic) = panic {
                    address.do_send(StatusActorCrashed(panic.message));
                }
            },
        ));
    }

    /// Repeats the writes that were lost when the status actor crashed.
    fn repeat_status_writes(&mut self, context: &mut Context<Self>) {
        let (ownership_tokens, seals) = self.writes.take_lost();
        for token in ownership_tokens {
            let error = "the status actor crashed".to_owned();
            self.step(Event::AppendFailed { token, failure: AppendFailure::Unacknowledged, error }, context);
        }
        for (unit, claim) in seals {
            self.seal(unit, claim, context);
        }
        let (units, mut unit_context) = self.split();
        for unit in units.running.keys().cloned().collect::<Vec<_>>() {
            units.publish(&unit, &mut unit_context);
        }
    }
}

impl Drop for Herder {
    /// Withdraws the topics from the service layer, because they are no longer kept up to date.
    fn drop(&mut self) {
        let is_stopping = self.shared.shutdown.requested_at().is_some() || self.shared.stopped.get().is_some();
        let reason =
            if is_stopping { "the worker is stopping" } else { "the worker is starting: rejoining the cluster" };
        self.shared.herder_state.send_replace(HerderState { herder: None, stores: Err(reason.into()) });
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct StatusActorCrashed(String);

impl Handler<StatusActorCrashed> for Herder {
    type Result = ();
    /// Restarts the status actor. Its queued writes are lost, so the control plane retries its own writes and the unit
    /// states are written again.
    fn handle(&mut self, StatusActorCrashed(message): StatusActorCrashed, context: &mut Context<Self>) {
        let wait = self.writes.restarts.next_backoff();
        let count = self.writes.restarts.count;
        if count > MAX_STATUS_ACTOR_RESTARTS {
            let reason = format!("the status actor crashed {count} times in a row; last error: {message}");
            return self.stop_process(StopReason::Failed(reason), context);
        }
        tracing::error!(message, ?wait, "status actor crashed; restarting it");
        context.run_later(wait, |herder, context| {
            let Some(status) = herder.stores.as_ref().map(|stores| stores.status.clone()) else { return };
            herder.start_status_actor(status, context);
            herder.repeat_status_writes(context);
        });
    }
}

/// Wraps the updates of a store in a stream.
fn stream_of<T: 'static>(mut updates: mpsc::Receiver<T>) -> impl stream::Stream<Item = T> {
    stream::poll_fn(move |context| updates.poll_recv(context))
}
