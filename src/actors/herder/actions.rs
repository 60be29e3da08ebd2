//! Executes the actions that the control plane returns to the herder, such as writing to the internal topics, probing
//! other workers, and starting or stopping units.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::liveness::localhost_hint;
use super::promises::isolation_ms;
use super::{BROKER_TIMEOUT, Herder, StopReason, lease_extension_ms, wanted};
use crate::actors::shutdown::UNCLEAN_SHUTDOWN_NOTE;
use crate::actors::status::WritePurpose;
use crate::peers::connections::ProbeOutcome;
use crate::peers::identity::LocalIdentity;
use crate::peers::probe;
use connect_cluster::{
    Action, AppendFailure, Event, ExitReason, Incarnation, MemberState, Nonce, OwnershipFields, ProbeResult, Token,
    WorkerId,
};
use connect_failpoints::Failpoint;
use connect_storage::config_records::{ConfigRecord, MemberRecord};
use connect_storage::config_writes;
use connect_storage::departures::{confirming, horizon_record};
use connect_storage::notices::notice_record;
use connect_storage::status_records::{UnitId, UnitState};
use connect_storage::topic_log::{CheckedWriteError, LogError};
use connect_storage::warn_or_debug;

/// The eviction reason, stored in a header of the member's tombstone.
const EVICTION_REASON: &str = "unreachable from this worker and from others, or without a lease for session.timeout.ms";

/// Maximum total size of the plugin names in a member record. This fits thousands of names within the default record
/// limit of 1 MB. The built-in plugins need 6 kB.
const NAMES_MAX_BYTES: usize = 500_000;

/// Delay between attempts to acquire the config topic's transactional id. Attempts are infrequent, because each one
/// fences any worker that is writing to the config topic at that moment.
const ACQUIRE_ID_INTERVAL: Duration = Duration::from_secs(30);

impl Herder {
    pub(super) fn execute_action(&mut self, action: Action, context: &mut Context<Self>) {
        match action {
            Action::FetchEndOffsets { token } => self.fetch_end_offsets(token, context),
            Action::CheckJavaGroup => self.check_java_group(context),
            Action::Probe { worker, incarnation, nonce, via } => {
                self.probe((worker, incarnation, nonce), via, context);
            }
            Action::RequestPromise { token, worker, request } => self.request_promise(token, worker, request, context),
            Action::AppendHorizon(horizon) => self.append_untracked(horizon_record(horizon), context),
            Action::AppendNotice(notice) => self.append_untracked(notice_record(&notice), context),
            Action::AppendJoined { token, nonce, lease_ms, mut confirms } => {
                let record = self.member_record(self.plane.offer().state(), nonce, None, lease_ms);
                let record = config_writes::member_joined(&self.shared.identity.worker_id, record);
                confirms.extend(self.copied_members.incarnations());

                self.append(token, confirming(record, &confirms), context);
            }
            Action::AppendDraining { token, incarnation, nonce, lease_ms } => {
                let record = self.member_record(MemberState::Draining, nonce, Some(incarnation), lease_ms);
                self.append_member_record(token, record, context);
            }
            Action::AppendSettled { token, incarnation, nonce, lease_ms } => {
                let record = self.member_record(self.plane.offer().state(), nonce, Some(incarnation), lease_ms);
                self.append_member_record(token, record, context);
            }
            Action::AppendLease { incarnation, nonce, lease_ms } => {
                let record = self.member_record(self.plane.offer().state(), nonce, Some(incarnation), lease_ms);
                tracing::debug!(lease_ms, "advertising a new lease duration");
                self.rewrite_member_record(record, context);
            }
            Action::AppendOffer { incarnation, nonce, lease_ms, settled } => {
                let record = self.member_record(self.plane.offer().state(), nonce, Some(incarnation), lease_ms);
                self.rewrite_member_record(MemberRecord { settled, ..record }, context);
            }
            Action::AppendWriteCheck { token, partition: None } => {
                // The control plane needs a write that changes nothing, so write a tombstone for a nonexistent member,
                // which all readers ignore. The key of the write lock cannot be used for this, because another worker
                // may be waiting on that key.
                let unused_member_id = format!("{} looks whether the log takes this", self.shared.identity.worker_id);
                self.append(token, config_writes::member_tombstone(&unused_member_id), context);
            }
            Action::AppendWriteCheck { token, partition: Some(partition) } => {
                let Some(status) = self.stores.as_ref().map(|stores| stores.status.clone()) else { return };
                let append = async move { status.put_noop(partition, BROKER_TIMEOUT).await };
                context.spawn(append.into_actor(self).map(move |result, herder, context| {
                    let event = herder.append_result_event(token, result);
                    herder.step(event, context);
                }));
            }
            Action::AppendMemberTombstone { token, incarnation } => {
                let tombstone = config_writes::member_tombstone(&self.shared.identity.worker_id);

                self.append(token, confirming(tombstone, &[incarnation]), context);
            }
            Action::EvictMember { token, worker, incarnation } => {
                self.evict_member(token, worker, incarnation, context);
            }
            Action::Joined { incarnation } => self.on_joined(incarnation, context),
            Action::WriteClaim { token, unit, fields, .. } => {
                if self.plane.is_reclaiming(&unit) {
                    let unit = wanted::parse_unit_name(&unit);
                    tracing::info!(%unit, connector = unit.connector(), "reclaiming: the new worker was not ready");
                }

                self.write_ownership_record(token, &unit, fields);
            }
            Action::WriteRelease { token, unit, fields, .. } => self.write_ownership_record(token, &unit, fields),
            Action::WriteTombstone { token, unit, .. } => {
                let unit = wanted::parse_unit_name(&unit);
                self.remove_topics_of_deleted_connector(unit.connector(), context);
                self.remove_offsets_of_deleted_sink(unit.connector(), context);
                self.writes.write(unit, None, WritePurpose::Ownership(token));
            }
            Action::ForeignOwnershipRecords { unit, config_offset, units } => tracing::warn!(
                units,
                unit = &*unit,
                offset = config_offset,
                "ignoring statuses that refer to nonexistent config topic offsets; the config topic was recreated, \
                 or the statuses were copied from another cluster"
            ),
            Action::PrepareUnit { unit, claim } => self.prepare_unit(unit, claim, context),
            Action::StartUnit { unit, claim } => {
                let (units, mut unit_context) = self.split();
                units.start_claimed(&unit, claim, &mut unit_context);
            }
            Action::StopUnit { unit, claim, hard } => {
                self.stop_unit(wanted::parse_unit_name(&unit), claim, hard, context)
            }
            Action::SuspendUnit { unit, claim } => self.suspend_unit(&wanted::parse_unit_name(&unit), claim, true),
            Action::ResumeUnit { unit, claim } => self.suspend_unit(&wanted::parse_unit_name(&unit), claim, false),
            Action::Left => self.stop_process(StopReason::Requested, context),
            Action::Exit { reason } => self.exit(&reason, context),
        }
    }

    fn exit(&mut self, reason: &ExitReason, context: &mut Context<Self>) {
        if let ExitReason::DuplicateWorkerId { worker } = reason
            && self.shared.shutdown.requested_at().is_none()
            && let Some(LocalIdentity { worker_id, .. }) = self.shared.identity.with_next_id()
        {
            tracing::warn!(
                "another running process already uses worker ID {worker} in this group; this worker now uses \
                 {worker_id}. Give each worker a rest.advertised.host.name and rest.advertised.port that reach only \
                 that worker, or leave both unset{}",
                localhost_hint(&worker.0)
            );
            // Stop without setting an exit reason, so that the next herder joins under the new id.
            return context.stop();
        }
        let mut message = reason.to_string();
        if let ExitReason::Deadline(_) = reason {
            let servers = &self.deps.config.bootstrap_servers;
            // The hint names both possible causes, because a timeout on an overloaded machine looks the same as a
            // broker outage.
            let outage_hint = self.end_offsets_error.as_ref().filter(|_| self.is_cut_off()).map(|error| {
                format!(". Either Kafka at {servers} is not responding, or this machine is overloaded ({error})")
            });
            message = format!("{message}{}. {UNCLEAN_SHUTDOWN_NOTE}", outage_hint.unwrap_or_default());
        }
        self.stop_process(StopReason::Failed(message), context);
    }

    /// Returns the names of the connectors, and of the other plugins, for this worker's member record.
    pub(super) fn advertised_plugins(&self) -> [Option<Arc<BTreeSet<String>>>; 2] {
        advertised_names(self.offered_plugins(), NAMES_MAX_BYTES)
    }

    fn member_record(
        &self,
        state: MemberState,
        nonce: Nonce,
        incarnation: Option<Incarnation>,
        lease_ms: u64,
    ) -> MemberRecord {
        let [plugins, chain_plugins] = self.advertised_plugins();
        MemberRecord {
            state,
            nonce,
            incarnation,
            group_id: self.deps.config.group_id.clone(),
            rest_url: self.shared.identity.rest_url.clone(),
            gossip_address: self
                .shared
                .identity
                .gossip
                .as_ref()
                .map(|endpoint| endpoint.advertised.clone())
                .unwrap_or_default(),
            listens_at: self.shared.identity.listens_at.clone(),
            // `incarnation` is `None` only in the join record. Later records mark the worker as settled.
            settled: incarnation.is_some(),
            node_version: env!("CARGO_PKG_VERSION").into(),
            fence_ms: Some(self.deps.config.worker_fence_timeout.as_millis() as u64),
            lease_ms: Some(lease_ms),
            extension_ms: lease_extension_ms(&self.deps, &self.shared),
            isolation_ms: isolation_ms(&self.deps.config),
            origin: self.origin(),
            plugins,
            chain_plugins,
            profile: Some(self.plane.offer().profile.clone()),
        }
    }

    fn on_joined(&mut self, incarnation: Incarnation, context: &mut Context<Self>) {
        tracing::info!(%incarnation, "joined");
        self.view.shared.set_evicted(false);
        self.units.on_joined(incarnation);
        if !std::mem::replace(&mut self.background.is_transactional_id_requested, true) {
            self.acquire_transactional_id(context);
        }
    }

    /// Acquires the transactional id in the background, so that the worker finds out at startup rather than on the
    /// first request whether it can use transactions. Retries until that is known.
    fn acquire_transactional_id(&self, context: &mut Context<Self>) {
        let Some(config) = self.stores.as_ref().map(|stores| stores.config.clone()) else { return };
        let acquire = async move {
            while let Err(error) = config.acquire_transactional_id().await {
                tracing::debug!(%error, "failed to acquire the transactional id; retrying");
                tokio::time::sleep(ACQUIRE_ID_INTERVAL).await;
            }
        };
        context.spawn(acquire.into_actor(self));
    }

    fn check_java_group(&mut self, context: &mut Context<Self>) {
        let (admin, group) = (self.deps.internal_backend.admin(), self.deps.config.group_id.clone());
        let request = async move { admin.describe_group(&group).await };
        context.spawn(request.into_actor(self).map(|group, herder, context| match group {
            Ok(group) => {
                let live = group.is_some_and(|group| group.protocol_type == "connect" && group.members > 0);
                herder.warnings.on_java_group_described();
                herder.step(Event::JavaGroup { live }, context);
            }
            Err(error) => {
                let should_warn = herder
                    .warnings
                    .on_java_group_describe_failed(error.is_retriable(), herder.end_offsets_error.is_some());
                warn_or_debug!(should_warn, %error, "cannot check whether Java workers use this group.id; retrying");
            }
        }));
    }

    fn probe(
        &mut self,
        (worker, incarnation, nonce): (WorkerId, Incarnation, Nonce),
        via: Option<WorkerId>,
        context: &mut Context<Self>,
    ) {
        let url_of = |id: &WorkerId| self.topic_state.state.member(&id.0).map(|member| member.record.rest_url.clone());
        // A worker that has left in the meantime has no URL, so its probe fails.
        let url = url_of(via.as_ref().unwrap_or(&worker)).unwrap_or_default();
        let Some(via) = via else {
            let probe = self.peers.probe(url, nonce);
            context.spawn(probe.into_actor(self).map(move |outcome, herder, context| {
                let is_reachable = matches!(outcome, ProbeOutcome::Expected(_));

                herder.step(Event::AddressChecked { is_reachable }, context);
                herder.on_probe_result(worker, incarnation, outcome, context);
            }));
            return;
        };
        let (client, target) = (self.deps.tls_client.clone(), worker.clone());
        let request =
            async move { indirect_probe_result(probe::probe_indirectly(&client, &url, &target, nonce).await) };
        context.spawn(request.into_actor(self).map(move |result, herder, context| {
            if result != ProbeResult::Alive {
                tracing::info!(%worker, probed_by = %via, ?result, "a worker in this group is not responding");
            }
            herder.step(Event::ProbeCompleted { worker, incarnation, result, replacement_age: None }, context);
        }));
    }

    fn append_member_record(&mut self, token: Token, record: MemberRecord, context: &mut Context<Self>) {
        let id = self.shared.identity.worker_id.clone();
        self.append(token, ConfigRecord::Member(id, Some(record)), context);
    }

    /// Publishes a new lease duration or offer, which takes effect once the record is read. The result is not reported
    /// to the control plane.
    fn rewrite_member_record(&self, record: MemberRecord, context: &mut Context<Self>) {
        let Some(config) = self.stores.as_ref().map(|stores| stores.config.clone()) else { return };
        let id = self.shared.identity.worker_id.clone();
        let append =
            async move { config.append(&ConfigRecord::Member(id, Some(record)), BROKER_TIMEOUT).await.map(drop) };
        context.spawn(append.into_actor(self).map(|appended, _, _| {
            if let Err(error) = appended {
                tracing::debug!(%error, "failed to update the member record; it will be retried");
            }
        }));
    }

    fn append(&mut self, token: Token, record: ConfigRecord, context: &mut Context<Self>) {
        let Some(stores) = self.stores.clone() else { return };
        let append = async move { stores.config.append(&record, BROKER_TIMEOUT).await };
        context.spawn(append.into_actor(self).map(move |result, herder, context| {
            let event = herder.append_result_event(token, result.map(drop));
            herder.step(event, context);
        }));
    }

    fn append_result_event(&mut self, token: Token, result: Result<(), LogError>) -> Event {
        let Err(error) = result else { return Event::Appended { token } };
        let should_warn = self.warnings.write.allows(error.is_retriable());
        warn_or_debug!(should_warn, %error, "failed to write a control plane record");
        Event::AppendFailed { token, failure: append_failure(&error), error: error.to_string() }
    }

    fn evict_member(&mut self, token: Token, worker: WorkerId, incarnation: Incarnation, context: &mut Context<Self>) {
        let Some(stores) = self.stores.clone() else { return };
        let (own_id, own_incarnation) = (self.shared.identity.worker_id.clone(), self.plane.incarnation());
        let write = async move {
            Failpoint::EvictWrite.hit();
            let result =
                stores.config.evict((&own_id, own_incarnation), (&worker.0, incarnation), EVICTION_REASON).await;
            Failpoint::EvictWritten.hit();
            (worker, result)
        };
        context.spawn(write.into_actor(self).map(move |(worker, result), herder, context| {
            let event = match result {
                Ok(()) => {
                    tracing::warn!(%worker, %incarnation, "evicted: {EVICTION_REASON}");
                    Event::Appended { token }
                }
                Err(error) => {
                    let failure = match error {
                        CheckedWriteError::Rejected(_) => AppendFailure::Rejected,
                        _ => AppendFailure::Unacknowledged,
                    };
                    Event::AppendFailed { token, failure, error: error.to_string() }
                }
            };
            herder.step(event, context);
        }));
    }

    fn write_ownership_record(&mut self, token: Token, unit: &str, fields: OwnershipFields) {
        let failpoint = if fields.held { Failpoint::ClaimWrite } else { Failpoint::ReleaseWrite };
        failpoint.hit();
        let unit = wanted::parse_unit_name(unit);
        let record = self.units.record(UnitState::Unassigned, None, &unit, fields, &self.topic_state);
        self.writes.write(unit, Some(record), WritePurpose::Ownership(token));
    }

    pub(super) fn stop_unit(&mut self, unit: UnitId, claim: u64, hard: bool, context: &mut Context<Self>) {
        if !self.units.stop(&unit, claim, hard) {
            self.seal(unit, claim, context);
        }
    }

    pub(super) fn suspend_unit(&mut self, unit: &UnitId, claim: u64, suspend: bool) {
        let (units, mut unit_context) = self.split();
        units.suspend(unit, claim, suspend, &mut unit_context);

        // A sealed unit has no states to hold back. It is never resumed, so a hold would block its next run.
        if !self.writes.is_sealed(unit, claim) {
            self.writes.hold_states(unit, suspend);
        }
    }

    /// Discards queued statuses, because the lease or the incarnation has ended. Config records are discarded only after
    /// an eviction, because REST requests and notices need no lease. Offset commits watch the lease of their own unit.
    pub(super) fn discard_unsent_records(&self, is_evicted: bool) {
        let Some(stores) = &self.stores else { return };

        stores.status.log().discard_unsent();

        if is_evicted {
            stores.config.log().discard_unsent();
        }
    }
}

pub(super) fn is_suspension(action: &Action) -> bool {
    matches!(action, Action::SuspendUnit { .. })
}

/// Selects the plugin names to advertise: first connectors, then converters, transformations and predicates. If a set
/// does not fit in what is left of `max_bytes`, it and any later set are omitted. Other workers then assume that this
/// worker has all plugins of that kind.
fn advertised_names(names: [Arc<BTreeSet<String>>; 2], max_bytes: usize) -> [Option<Arc<BTreeSet<String>>>; 2] {
    let mut remaining = Some(max_bytes);
    names.map(|names| {
        let bytes = names.iter().map(String::len).sum();
        remaining = remaining.and_then(|remaining| remaining.checked_sub(bytes));
        remaining.map(|_| names)
    })
}

/// Converts the result of an indirect probe, in which another worker probes the target. `None` means that the other
/// worker did not respond.
fn indirect_probe_result(result: Option<bool>) -> ProbeResult {
    match result {
        Some(true) => ProbeResult::Alive,
        Some(false) => ProbeResult::NotReached,
        None => ProbeResult::NoResponse,
    }
}

/// Classifies a failed append by its error.
pub(super) fn append_failure(error: &LogError) -> AppendFailure {
    if error.is_retriable() { AppendFailure::Unacknowledged } else { AppendFailure::Fatal }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertises_only_plugin_names_that_fit() {
        for (max_bytes, expected) in [(9, [true, true]), (8, [true, false]), (4, [true, false]), (3, [false, false])] {
            let names = ["File", "Avro."].map(|name| Arc::new(BTreeSet::from([name.to_owned()])));
            assert_eq!(advertised_names(names, max_bytes).map(|names| names.is_some()), expected, "{max_bytes}");
        }
    }
}
