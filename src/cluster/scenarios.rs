//! Tests that drive a single control plane step by step and check the actions that each event produces. They also cover
//! rules that the random simulation is unlikely to exercise.

mod advertised_leases;
mod balance;
mod costs;
mod extended_leases;
mod failure_detector;
mod membership;
mod moves;
mod notices;
mod offers;
mod ownership;
mod placement;
mod prepare;
mod rebalance_delay;
mod replacement_age;
mod report;
mod safeguards;
mod slowness;

use std::sync::Arc;

use super::control_plane::{ControlPlane, ControlPlaneSettings, UnitPage};
use super::departures::Departures;
use super::member::*;
use super::protocol::{Action, AppendFailure, Event, ProbeResult, Token, WantedChange};
use super::rules::Rules;

/// The incarnation of the worker under test in most scenarios.
const INCARNATION: i64 = 7;
const NO_ACTIONS: [&str; 0] = [];

// Whether an ownership record is a claim or a release.
const HELD: bool = true;
const RELEASED: bool = false;

// Whether a peer gossips that it has a lease.
const LEASED: bool = true;
const UNLEASED: bool = false;

const ALIVE: ProbeResult = ProbeResult::Alive;
const NO_RESPONSE: ProbeResult = ProbeResult::NoResponse;
const GONE: ProbeResult = ProbeResult::Gone;

const SESSION_MS: u64 = 10_000;
const EXTENSION_MS: u64 = 35_000;
const ISOLATION_MS: u64 = 9_000;

/// A control plane under test, with a simulated clock and simulated topics. Its methods return the resulting actions as
/// short strings (see `describe`).
struct Scenario {
    plane: ControlPlane,
    now: u64,
    nonce: Nonce,
    members: Vec<Member>,
    departures: Departures,
    /// This worker's lease extension.
    extension_ms: u64,
    wanted: Vec<Unit>,
    /// The wanted units that have been delivered to the control plane.
    delivered: Vec<Unit>,
    /// The position in the config topic.
    config: i64,
    /// The position in the only status partition.
    status: i64,
    request_token: Option<Token>,
    /// Actions that have not been completed yet, with their tokens.
    pending: Vec<(String, Token)>,
    /// The last claim or release.
    written: Option<OwnershipFields>,
    /// The units and claims of all `PrepareUnit` actions so far.
    prepared: Vec<String>,
}

fn unit(name: &str, task_set: i64) -> Unit {
    let parent_connector = name.starts_with("task").then(|| Arc::from("c"));
    Unit {
        name: name.into(),
        parent_connector,
        task_set,
        status_partition: 0,
        plugin: "File".into(),
        chain_plugins: Arc::default(),
        constraints: Arc::default(),
        pinned_to: None,
    }
}

fn member(id: &str, incarnation: i64, nonce: Nonce) -> Member {
    Member { nonce, ..Member::for_tests(id, incarnation) }
}

fn record(incarnation: i64, claim: u64, held: bool, config_offset: i64, task_set: i64) -> OwnershipRecord {
    OwnershipRecord::ConnectNode(OwnershipFields {
        incarnation: Incarnation(incarnation),
        claim,
        held,
        config_offset,
        task_set,
        worker: 0,
        home_worker: None,
    })
}

/// Returns an ownership record that claims a unit.
fn held(incarnation: i64, claim: u64) -> OwnershipRecord {
    record(incarnation, claim, HELD, 0, NO_SET)
}

/// Returns an ownership record that releases a claim.
fn released(incarnation: i64, claim: u64) -> OwnershipRecord {
    record(incarnation, claim, RELEASED, 0, NO_SET)
}

/// Returns the changes that turn `before` into `after`.
fn changes(before: &[Unit], after: &[Unit]) -> Vec<WantedChange> {
    let gone = before.iter().filter(|unit| after.iter().all(|other| other.name != unit.name));
    let new = after.iter().filter(|unit| !before.contains(unit));
    let gone = gone.map(|unit| WantedChange::Unwanted(unit.name.clone()));
    gone.chain(new.map(|unit| WantedChange::Wanted(unit.clone()))).collect()
}

impl Scenario {
    fn new() -> Self {
        Self::with_rules(Rules::ALL)
    }

    fn with_rules(rules: Rules) -> Self {
        Self::with(0, 0, rules)
    }

    fn with_delay(return_delay_ms: u64) -> Self {
        Self::with(return_delay_ms, 0, Rules::ALL)
    }

    fn extending_with(rules: Rules) -> Self {
        Self::with(0, EXTENSION_MS, rules)
    }

    fn with(return_delay_ms: u64, extension_ms: u64, rules: Rules) -> Self {
        let settings = ControlPlaneSettings {
            worker_id: "me".into(),
            group_id: "ours".into(),
            fence_ms: 1000,
            extension_ms,
            isolation_ms: ISOLATION_MS,
            session_ms: SESSION_MS,
            address: Some("here".into()),
            return_delay_ms,
            members_max: 5,
            nonce_seed: 1,
        };
        let mut scenario = Scenario {
            plane: ControlPlane::with_rules(settings, rules),
            now: 0,
            nonce: Nonce(0),
            members: Vec::new(),
            departures: Departures::default(),
            extension_ms,
            wanted: Vec::new(),
            delivered: Vec::new(),
            config: 0,
            status: 0,
            request_token: None,
            pending: Vec::new(),
            written: None,
            prepared: Vec::new(),
        };
        assert_eq!(scenario.step(Event::Tick), NO_ACTIONS);
        scenario
    }

    /// Returns a worker that has joined and has no units.
    fn joined() -> Self {
        Self::new().join()
    }

    fn join(mut self) -> Self {
        assert_eq!(self.report_java_group(false), NO_ACTIONS);
        assert_eq!(self.catch_up(), ["join"]);
        assert_eq!(self.ack("join"), NO_ACTIONS);
        assert_eq!(self.fold_own_record(INCARNATION), ["joined 7"]);
        self
    }

    /// Delivers this worker's own `joined` record.
    fn fold_own_record(&mut self, incarnation: i64) -> Vec<String> {
        let nonce = self.nonce;
        self.members.retain(|member| member.id != "me".into());
        self.members.push(Member { extension_ms: self.extension_ms, ..member("me", incarnation, nonce) });
        self.config = incarnation;
        self.fold()
    }

    /// Returns a member that runs one unit under claim 1.
    fn running(name: &str, task_set: i64) -> Self {
        Self::joined().run(name, task_set)
    }

    fn run(self, name: &str, task_set: i64) -> Self {
        let mut scenario = self;
        scenario.wanted = vec![unit(name, task_set)];
        scenario.fold();
        scenario.ack(&format!("claim {name} #1"));
        let mut output = scenario.read(name, record(INCARNATION, 1, HELD, 8, task_set));
        output.extend(scenario.wait(1250));
        assert_eq!(output, [format!("start {name} #1")]);
        scenario
    }

    fn step(&mut self, event: Event) -> Vec<String> {
        let mut actions = Vec::new();
        self.plane.step(event, Millis(self.now), &mut actions);
        actions.into_iter().filter_map(|action| self.describe(action)).collect()
    }

    /// Formats an action for assertions, or returns `None` for actions that are only recorded. `#1` is a claim number.
    /// The less obvious words are:
    ///
    /// * `kill`: a hard stop.
    /// * `nothing`: a write check.
    /// * `tombstone`: the eviction of another member.
    /// * `gone`: this worker's own tombstone.
    /// * `forget`: the deletion of a unit's status.
    fn describe(&mut self, action: Action) -> Option<String> {
        let (output, token) = match action {
            Action::FetchEndOffsets { token: request_token } => {
                self.request_token = Some(request_token);
                return None;
            }
            Action::CheckJavaGroup => return None,
            Action::PrepareUnit { unit, claim } => {
                self.prepared.push(format!("{unit} #{claim}"));
                return None;
            }
            Action::Probe { worker, incarnation, via, .. } => {
                let via = via.map(|via| format!(" via {via}")).unwrap_or_default();
                (format!("probe {worker} {incarnation}{via}"), None)
            }
            Action::RequestPromise { token, worker, request } => {
                (format!("ask {worker} for {}", request.duration_ms), Some(token))
            }
            Action::AppendNotice(notice) => (format!("notice {} for {}", notice.number, notice.duration_ms), None),
            Action::AppendHorizon(horizon) => (format!("horizon {}", horizon.position), None),
            Action::AppendJoined { token, nonce, lease_ms, confirms } => {
                assert_eq!(lease_ms, 1000, "an unsettled worker advertises the full fence timeout");
                self.nonce = nonce;

                let confirmed: String = confirms.iter().map(|incarnation| format!(" after {incarnation}")).collect();
                (format!("join{confirmed}"), Some(token))
            }
            Action::AppendDraining { token, .. } => ("draining".into(), Some(token)),
            Action::AppendSettled { token, .. } => ("settled".into(), Some(token)),
            Action::AppendLease { lease_ms, .. } => (format!("lease {lease_ms}"), None),
            Action::AppendOffer { settled, .. } => {
                (format!("offer, {}", if settled { "settled" } else { "unsettled" }), None)
            }
            Action::AppendWriteCheck { token, partition } => {
                let suffix = partition.map(|partition| format!(" in {partition}")).unwrap_or_default();
                (format!("nothing{suffix}"), Some(token))
            }
            Action::ForeignOwnershipRecords { unit, config_offset, units } => {
                (format!("foreign {unit} @{config_offset} of {units}"), None)
            }
            Action::AppendMemberTombstone { token, .. } => ("gone".into(), Some(token)),
            Action::EvictMember { token, worker, incarnation } => {
                (format!("tombstone {worker} {incarnation}"), Some(token))
            }
            Action::Joined { incarnation } => (format!("joined {incarnation}"), None),
            Action::WriteClaim { token, unit, fields, .. } => {
                assert!(fields.held);
                self.written = Some(fields);
                (format!("claim {unit} #{}", fields.claim), Some(token))
            }
            Action::WriteRelease { token, unit, fields, .. } => {
                assert!(!fields.held);
                self.written = Some(fields);
                (format!("release {unit} #{} at {}", fields.claim, fields.config_offset), Some(token))
            }
            Action::WriteTombstone { token, unit, .. } => (format!("forget {unit}"), Some(token)),
            Action::StartUnit { unit, claim } => (format!("start {} #{claim}", unit.name), None),
            Action::StopUnit { unit, claim, hard } => {
                (format!("{} {unit} #{claim}", if hard { "kill" } else { "stop" }), None)
            }
            Action::SuspendUnit { unit, claim } => (format!("suspend {unit} #{claim}"), None),
            Action::ResumeUnit { unit, claim } => (format!("resume {unit} #{claim}"), None),
            Action::Left => ("left".into(), None),
            Action::Exit { reason } => (format!("exit: {reason}"), None),
        };
        self.pending.extend(token.map(|token| (output.clone(), token)));
        Some(output)
    }

    fn token(&mut self, output: &str) -> Token {
        let index = self.pending.iter().position(|(pending, _)| pending == output);
        self.pending.remove(index.unwrap_or_else(|| panic!("{output} is not pending: {:?}", self.pending))).1
    }

    fn ack(&mut self, output: &str) -> Vec<String> {
        let token = self.token(output);
        self.step(Event::Appended { token })
    }

    fn time_out(&mut self, output: &str) -> Vec<String> {
        self.fail(output, AppendFailure::Unacknowledged)
    }

    fn fail(&mut self, output: &str, failure: AppendFailure) -> Vec<String> {
        let token = self.token(output);
        self.step(Event::AppendFailed { token, failure, error: "no leader".into() })
    }

    fn report_java_group(&mut self, live: bool) -> Vec<String> {
        self.step(Event::JavaGroup { live })
    }

    fn complete_probe(&mut self, worker: &str, incarnation: i64, result: ProbeResult) -> Vec<String> {
        self.step(Event::ProbeCompleted {
            worker: worker.into(),
            incarnation: Incarnation(incarnation),
            result,
            replacement_age: None,
        })
    }

    /// Folds the next config topic record, which reflects `members` and `wanted`.
    fn fold(&mut self) -> Vec<String> {
        self.config += 1;
        let changes = changes(&self.delivered, &self.wanted);
        self.delivered = self.wanted.clone();
        let (members, departures) = (self.members.clone().into(), Arc::new(self.departures.clone()));

        self.step(Event::Folded { position: self.config, members, departures, changes })
    }

    /// Delivers the next status record, followed by a progress event.
    fn read(&mut self, name: &str, ownership: OwnershipRecord) -> Vec<String> {
        self.status += 1;
        let template = unit(name, NO_SET);
        let mut output = self.step(Event::StatusRead {
            unit: template.name,
            parent_connector: template.parent_connector,
            partition: 0,
            ownership,
        });
        output.extend(self.step(Event::Progress { config: self.config, status: vec![self.status] }));
        output
    }

    /// Completes the latest end offset request with offsets that the reader has reached.
    fn catch_up(&mut self) -> Vec<String> {
        let (config, status) = (self.config, vec![self.status]);
        let mut output = self.step(Event::Progress { config, status: status.clone() });
        let request_token = self.request_token.expect("end offsets were requested");
        output.extend(self.step(Event::EndOffsets { token: request_token, config, status }));
        output
    }

    /// Advances time while keeping the lease valid.
    fn wait(&mut self, ms: u64) -> Vec<String> {
        let until = self.now + ms;
        let mut output = Vec::new();
        while self.now < until {
            self.now = (self.now + 250).min(until);
            output.extend(self.step(Event::Tick));
            output.extend(self.catch_up());
        }
        output
    }

    fn report_stopped(&mut self, name: &str, claim: u64) -> Vec<String> {
        self.step(Event::UnitStopped { unit: name.into(), claim })
    }
}

/// Returns a member that is claiming a unit for which it found the given ownership record at startup.
fn claiming_after(name: &str, ownership: OwnershipRecord) -> Scenario {
    let mut worker = Scenario::new();
    worker.read(name, ownership);
    worker.wanted = vec![unit(name, NO_SET)];
    worker.report_java_group(false);
    worker.catch_up();
    worker.ack("join");
    assert_eq!(worker.fold_own_record(INCARNATION), ["joined 7".to_string(), format!("claim {name} #1")]);
    worker
}
