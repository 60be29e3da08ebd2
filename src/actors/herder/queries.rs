//! Responds to the queries that the service layer, which handles REST requests, sends to the herder.

use std::sync::Arc;

use actix::prelude::*;

use super::{BROKER_TIMEOUT, Herder, wanted};
use crate::actors::queries::{
    AppendConfigRecord, AreTasksStopped, GetClusterView, GetHealth, GetIdentity, GetIncarnation, GetOutage,
    GetUnitDetails, Outage, SUSPENDED, UNITS_MAX, UnitDetails, UnitsPage,
};
use crate::peers::probe::{ReplacementAgeView, WorkerIdentity};
use crate::runtime::lease;
use crate::runtime::status_views::{restart_view, stall_view, waiting_text, zombie_view};
use crate::runtime::zombies::ZOMBIES_SHOWN_MAX;
use connect_backend::BackendError;
use connect_backend::kafka::ClusterPin;
use connect_cluster::{Event, Incarnation, UnitPage, UnitReport, WaitReason, WorkerId};
use connect_rest_model::{ClusterView, HolderView, MemberView, UnitView, WorkerView};
use connect_storage::cluster_state::MemberEntry;
use connect_storage::status_records::{UnitId, UnitState};
use connect_storage::topic_log::{LogError, TopicLog};

impl Handler<GetHealth> for Herder {
    type Result = Result<String, String>;
    fn handle(&mut self, GetHealth: GetHealth, _: &mut Context<Self>) -> Self::Result {
        if self.plane.incarnation().is_none() {
            let message = "the worker is starting: it has read the internal topics and is joining the cluster";
            return Err(message.into());
        }
        if let Some(problem) = self.missing_topic_error() {
            return Err(problem);
        }
        if !self.plane.is_leased(lease::now()) {
            return self.health_without_lease();
        }
        if self.background.preloading.delays_readiness() {
            return Err("the worker is starting: it is loading the Java plugins of the tasks that move to it".into());
        }
        // The remaining problems only change the message. If the check failed, a liveness probe would kill the worker
        // and its running units.
        let ready = "Worker has completed startup and is ready to handle requests.";
        let ready = match self.stores.as_ref().and_then(|stores| stores.config.no_transactions()) {
            Some(cause) => format!("{ready} It writes to the config topic without transactions: {}", cause.reason),
            None => ready.into(),
        };
        let cleanup_warning = || {
            self.stores.as_ref()?.topics().find_map(TopicLog::cleanup_policy_warning).map(|warning| warning.to_string())
        };
        let admission_wait = || {
            let seconds = self.plane.admission_wait_ms(lease::now())?.div_ceil(1000);
            Some(format!(
                "worker starts no tasks for up to {seconds} s, because a worker that has not seen it join may still \
                 run them (worker.lease.extension.ms)"
            ))
        };
        let ready = match self.unreadable_topic_error().or_else(admission_wait).or_else(cleanup_warning) {
            Some(problem) => format!("{}. However, the {problem}.", ready.trim_end_matches('.')),
            None => ready,
        };
        Ok(match self.unreachable_members_warning() {
            Some(warning) => format!("{}. {warning}", ready.trim_end_matches('.')),
            None => ready,
        })
    }
}

impl Handler<GetIdentity> for Herder {
    type Result = MessageResult<GetIdentity>;
    fn handle(&mut self, GetIdentity: GetIdentity, _: &mut Context<Self>) -> Self::Result {
        let identity = &self.shared.identity;
        let member = self.topic_state.state.member(&identity.worker_id);
        // The member record may belong to another process with the same worker id. Returning its nonce would make a
        // probe of that process succeed, so only return this process's own nonce.
        let own_member = member.filter(|member| self.plane.incarnation() == Some(member.incarnation()));
        let nonce = own_member.map(|member| member.record.nonce.0.to_string()).unwrap_or_default();
        let replacement_age = self.plane.replacement_age().and_then(ReplacementAgeView::new);
        let unjoined = WorkerIdentity::unjoined(&identity.worker_id, &identity.process);
        MessageResult(WorkerIdentity { nonce, replacement_age, ..unjoined })
    }
}

impl Handler<GetIncarnation> for Herder {
    type Result = Option<Incarnation>;
    fn handle(&mut self, GetIncarnation: GetIncarnation, _: &mut Context<Self>) -> Self::Result {
        self.plane.incarnation()
    }
}

impl Handler<GetClusterView> for Herder {
    type Result = MessageResult<GetClusterView>;
    fn handle(&mut self, GetClusterView(page): GetClusterView, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.cluster_view(page.as_ref()))
    }
}

impl Handler<GetUnitDetails> for Herder {
    type Result = MessageResult<GetUnitDetails>;
    /// Returns the stall, staleness and waiting reason of each requested unit, in time linear in their number.
    fn handle(&mut self, GetUnitDetails(units): GetUnitDetails, _: &mut Context<Self>) -> Self::Result {
        let names: Vec<_> = units.iter().map(|(unit, _)| wanted::unit_name(unit)).collect();
        let own_incarnation = self.plane.incarnation();
        let reports = self.plane.report_units(&names, lease::now());
        let outage = self.outage().map(|outage| format!("this worker cannot read current statuses: {}", outage.reason));
        let explain = |((unit, state), report): (&(UnitId, Option<UnitState>), Option<UnitReport>)| {
            let running = self.units.running.get(unit).filter(|running| !running.stopping);
            let idle = report.as_ref().filter(|report| !is_still_running(report, *state));

            UnitDetails {
                local_stall: running.map(|running| running.stall_view()),
                stale: outage.clone().or_else(|| self.holder_stale_reason(report.as_ref()?, *state)),
                waiting: idle.and_then(|report| waiting_reason(report, own_incarnation, *state)),
                wait_reason: idle.and_then(|report| report.waiting.clone()),
            }
        };
        MessageResult(units.iter().zip(reports).map(explain).collect())
    }
}

impl Handler<GetOutage> for Herder {
    type Result = Option<Outage>;
    fn handle(&mut self, GetOutage: GetOutage, _: &mut Context<Self>) -> Self::Result {
        self.outage()
    }
}

impl Handler<AreTasksStopped> for Herder {
    type Result = bool;
    fn handle(&mut self, AreTasksStopped { connector, stop_offset }: AreTasksStopped, _: &mut Context<Self>) -> bool {
        let connector = wanted::connector_of_task(&UnitId::Task(connector, 0));
        connector.is_some_and(|connector| self.plane.are_tasks_stopped(&connector, stop_offset, lease::now()))
    }
}

impl Handler<AppendConfigRecord> for Herder {
    type Result = ResponseActFuture<Self, Result<i64, LogError>>;
    fn handle(&mut self, AppendConfigRecord(record): AppendConfigRecord, context: &mut Context<Self>) -> Self::Result {
        let Some(config) = self.stores.as_ref().map(|stores| stores.config.clone()) else {
            let topic = self.deps.config.config_storage.name.as_str().into();
            let lost = Err(LogError::Lost { topic, reason: "this worker has not read the topic yet".into() });
            return Box::pin(std::future::ready(lost).into_actor(self));
        };
        let started_at = lease::now();
        let sequence_number = self.appends.begin(started_at);
        self.report_oldest_append(context);
        let append = async move { config.append(&record, BROKER_TIMEOUT).await };
        Box::pin(append.into_actor(self).map(move |result, herder, context| {
            herder.appends.end(sequence_number);
            if result.as_ref().is_err_and(LogError::is_retriable) {
                // The record may still be appended later. `None` stands for the config topic.
                herder.step(Event::WriteAbandoned { partition: None, since: started_at }, context);
            }
            herder.report_oldest_append(context);
            result
        }))
    }
}

impl Herder {
    fn outage(&self) -> Option<Outage> {
        if self.plane.is_following_log(lease::now()) {
            return None;
        }
        let has_failed_requests = self.end_offsets_error.is_some();
        let reason = match self.plane.incarnation() {
            None if !has_failed_requests => "the worker has not joined the cluster yet".to_owned(),
            _ => self.suspension_reason(),
        };
        Some(Outage { reason, has_failed_requests })
    }

    /// Returns the reason why the worker that holds a unit may be unable to keep the unit's status current.
    fn holder_stale_reason(&self, unit: &UnitReport, state: Option<UnitState>) -> Option<String> {
        let (holder, worker) = unit.holder.as_ref().filter(|_| state != Some(UnitState::Unassigned))?;
        let reaches_kafka = self.reaches_kafka(*holder);
        let is_alive = self.is_alive_in_gossip(*holder).map(|_| reaches_kafka.is_some());

        holder_staleness(worker.as_ref(), is_alive, reaches_kafka)
    }

    /// Returns whether a member reaches Kafka, or `None` if neither gossip nor the config topic says so.
    fn reaches_kafka(&self, member: Incarnation) -> Option<bool> {
        let has_replied = self.gossip_state.kafka_replies.is_recent(member, lease::now());

        self.reports_lease(member).or(has_replied.then_some(true))
    }

    /// Describes a worker whose view of the topics is old. On an extended lease it passes the check, because a
    /// liveness probe would otherwise kill the worker and its running units.
    fn health_without_lease(&self) -> Result<String, String> {
        let (now, reason) = (lease::now(), self.suspension_reason());
        let limit = self.plane.extension_limit(now);
        let limit = limit.ok_or_else(|| format!("{SUSPENDED}: {reason}; tasks will resume automatically"))?;

        Ok(format!(
            "Worker keeps its tasks running but cannot start any: {reason}. Without a response, it suspends them in {} \
             s.",
            limit.since(now).div_ceil(1000)
        ))
    }

    fn suspension_reason(&self) -> String {
        let rejection = match &self.end_offsets_error {
            Some(error @ LogError::Backend { error: BackendError::Rejected(_), .. }) => Some(error.to_string()),
            Some(_) => None,
            None => self.unreadable_topic_error(),
        };
        let servers = &self.deps.config.bootstrap_servers;
        let cause = ClusterPin::of(servers).rejection().or_else(|| self.missing_topic_error()).or(rejection);
        let limit_ms = self.deps.config.worker_fence_timeout.as_millis();
        cause.unwrap_or_else(|| {
            format!("Kafka at {servers} is not responding in time (worker.fence.timeout.ms is {limit_ms})")
        })
    }

    /// Describes the first internal topic that the brokers report as nonexistent, if any.
    fn missing_topic_error(&self) -> Option<String> {
        let topic = self.stores.as_ref()?.topics().find(|log| log.is_missing())?.topic();
        Some(format!(
            "the internal topic {topic} does not exist. If it was deleted, this worker will exit and must be restarted"
        ))
    }

    /// Describes the first internal topic that this worker is no longer allowed to read, if any.
    fn unreadable_topic_error(&self) -> Option<String> {
        let describe =
            |log: &TopicLog| Some(format!("topic {} cannot be read: {}", log.topic(), log.read_denied_reason()?));
        self.stores.as_ref()?.topics().find_map(describe)
    }

    fn report_oldest_append(&mut self, context: &mut Context<Self>) {
        if let Some(oldest) = self.appends.take_oldest_change() {
            self.step(Event::OldestAppend(oldest), context);
        }
    }

    fn cluster_view(&self, page: Option<&UnitsPage>) -> ClusterView {
        let requested_page = page.map(|page| UnitPage { after: page.after.as_deref(), limit: UNITS_MAX });
        let report = self.plane.report(requested_page, lease::now());
        let member = |(id, entry): (&str, &Arc<MemberEntry>)| MemberView {
            worker_id: id.to_owned(),
            incarnation: entry.incarnation().0,
            state: entry.record.state.as_str().to_owned(),
            settled: entry.record.settled,
            load: report.loads.get(&entry.incarnation()).copied().unwrap_or_default(),
            version: entry.record.node_version.clone(),
            heard: self.is_alive_in_gossip(entry.incarnation()),
            leased: self.reaches_kafka(entry.incarnation()),
            rest_url: entry.record.rest_url.clone(),
        };
        let zombies = self.deps.executor.zombies();
        ClusterView {
            worker: WorkerView {
                worker_id: self.shared.identity.worker_id.clone(),
                incarnation: report.own_incarnation.map(|incarnation| incarnation.0),
                lease_age_ms: report.lease_age_ms,
                config_position: report.position,
                zombie_threads: zombies.count(),
                zombies: zombies.oldest(ZOMBIES_SHOWN_MAX).iter().map(zombie_view).collect(),
            },
            members: self.topic_state.state.members().map(member).collect(),
            next: report.units.last().filter(|_| report.more).map(|unit| (*unit.name).to_owned()),
            units: page.map(|_| report.units.iter().map(|unit| self.unit_view(unit, report.own_incarnation)).collect()),
        }
    }

    fn unit_view(&self, unit: &UnitReport, own_incarnation: Option<Incarnation>) -> UnitView {
        let reported =
            self.topic_state.statuses.unit(&wanted::parse_unit_name(&unit.name)).map(|status| &status.reported);
        let state = reported.map(|reported| reported.state);
        let id_string = |id: &WorkerId| (*id.0).to_owned();
        let with_countdown = unit.waiting.as_ref().map(WaitReason::to_string);

        UnitView {
            name: (*unit.name).to_owned(),
            owner: unit.owner.as_ref().map(id_string),
            holder: unit.holder.as_ref().map(|(incarnation, id)| HolderView {
                worker_id: id.as_ref().map(id_string),
                incarnation: incarnation.0,
            }),
            state: state.map(|state| state.as_str().to_owned()),
            waiting: with_countdown.or_else(|| waiting_reason(unit, own_incarnation, state)),
            restart: reported.and_then(|reported| reported.restart.as_deref()).map(restart_view),
            stall: reported.and_then(|reported| reported.stall.as_deref()).map(stall_view),
        }
    }
}

/// Returns the reason why a status written by a unit's holder may be out of date. `worker` is `None` once the holder
/// has left the cluster. `is_alive` is `None` if this worker does not use gossip.
fn holder_staleness(worker: Option<&WorkerId>, is_alive: Option<bool>, is_leased: Option<bool>) -> Option<String> {
    match (worker, is_alive, is_leased) {
        (None, ..) => Some("the worker that reported this status is gone".to_owned()),
        (Some(worker), Some(false), _) => Some(format!("worker {worker} is silent: no gossip arrives from it")),
        (Some(worker), _, Some(false)) => Some(format!("worker {worker} has no lease, so its tasks are suspended")),
        _ => None,
    }
}

/// Returns the reason why a unit is not running, as seen by this worker.
fn waiting_reason(unit: &UnitReport, own_incarnation: Option<Incarnation>, state: Option<UnitState>) -> Option<String> {
    match (&unit.waiting, &unit.holder) {
        (Some(waiting), _) => Some(waiting_text(waiting)),
        // A claim record has the state UNASSIGNED. The holder writes another state after it has started the unit.
        (None, Some((incarnation, Some(worker))))
            if Some(*incarnation) != own_incarnation && state == Some(UnitState::Unassigned) =>
        {
            unit.owner
                .is_some()
                .then(|| format!("claimed by {worker} but not running yet; query that worker for the reason"))
        }
        (None, _) => None,
    }
}

/// Returns whether a unit that is about to move is still running on its current worker.
pub(super) fn is_still_running(unit: &UnitReport, state: Option<UnitState>) -> bool {
    state == Some(UnitState::Running) && matches!(unit.waiting, Some(WaitReason::HeldBy(_) | WaitReason::Stopping))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_is_stale_if_its_worker_is_gone_silent_or_without_a_lease() {
        let worker = WorkerId::from("b:8083");
        let reason = |is_alive, is_leased| holder_staleness(Some(&worker), is_alive, is_leased);
        assert_eq!((reason(Some(true), Some(true)), reason(None, None)), (None, None));
        assert!(reason(Some(false), None).unwrap().contains("b:8083 is silent"));
        assert!(reason(Some(true), Some(false)).unwrap().contains("b:8083 has no lease"));
        assert!(holder_staleness(None, None, None).unwrap().contains("gone"));
    }
}
