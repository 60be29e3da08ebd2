//! Tests extended leases, the promises behind them, and the admission of new members.

use super::*;
use crate::control_plane::WaitReason;
use crate::departures::{Departure, Horizon};
use crate::protocol::PromiseRequest;

const UNIT: &str = "connector-c";

pub(super) fn current_member(id: &str, incarnation: i64) -> Member {
    Member { extension_ms: EXTENSION_MS, isolation_ms: ISOLATION_MS, ..member(id, incarnation, Nonce(99)) }
}

pub(super) fn departure(incarnation: i64, address: &str) -> Departure {
    let (incarnation, address) = (Incarnation(incarnation), Some(address.into()));

    Departure {
        incarnation,
        offset: incarnation.0 + 1,
        extension_ms: EXTENSION_MS,
        isolation_ms: EXTENSION_MS,
        address,
    }
}

pub(super) fn without_probes(mut output: Vec<String>) -> Vec<String> {
    output.retain(|action| !action.starts_with("probe"));
    output
}

impl Scenario {
    fn extending() -> Self {
        Scenario::extending_with(Rules::ALL)
    }

    /// Returns a member that runs [`UNIT`], beside this many newer members.
    pub(super) fn beside(others: i64) -> Self {
        let mut worker = Scenario::extending().join().run(UNIT, NO_SET);

        worker.config = 20 + others;
        worker.members.extend((0..others).map(|number| current_member(&format!("n{number}"), 20 + number)));
        worker.fold();
        worker.confirm_horizon();
        worker.wait(250);

        worker
    }

    /// Folds a horizon record that covers all earlier records.
    pub(super) fn confirm_horizon(&mut self) -> Vec<String> {
        self.departures.apply_horizon(Horizon { position: self.config }, self.config);

        without_probes(self.fold())
    }

    /// Advances time without any response from the brokers.
    pub(super) fn wait_cut_off(&mut self, ms: u64) -> Vec<String> {
        self.now += ms;

        without_probes(self.step(Event::Tick))
    }

    fn answer(&mut self, request: &str, is_granted: bool) -> Vec<String> {
        let token = self.token(request);

        without_probes(self.step(Event::PromiseAnswered { token, is_granted }))
    }

    /// Asks this worker for a promise of two seconds, as the member `n0` at these positions.
    fn grant(&mut self, config: i64, status: i64) -> bool {
        let (from, to) = (Incarnation(20), Incarnation(INCARNATION));
        let request = PromiseRequest { from, to, duration_ms: 2_000, config, status: vec![status] };

        self.plane.grant_promise(&request, Millis(self.now))
    }

    /// Returns a worker that has joined alone after this departure, and has read its claim of [`UNIT`] back.
    fn after_departure(departure: Departure) -> Self {
        let mut worker = Scenario::extending();
        worker.departures.add(departure);
        worker.fold();
        worker.report_java_group(false);

        assert_eq!(worker.catch_up(), NO_ACTIONS, "the evicted worker may still have a lease");
        assert_eq!(worker.wait(1_100), ["join"]);
        worker.ack("join");
        worker.fold_own_record(INCARNATION);

        worker.wanted = vec![unit(UNIT, NO_SET)];
        worker.fold();
        worker.ack("claim connector-c #1");
        assert_eq!(worker.read(UNIT, held(INCARNATION, 1)), NO_ACTIONS);

        worker
    }
}

#[test]
fn lone_worker_without_brokers_runs_until_isolation_limit() {
    let mut worker = Scenario::beside(0);

    assert_eq!(worker.wait_cut_off(ISOLATION_MS - 1), NO_ACTIONS);
    assert_eq!(worker.plane.lease_deadline(0), Some(Millis(worker.now + 1)));
    assert_eq!(worker.wait_cut_off(1), ["suspend connector-c #1"]);
}

/// Returns for how long a lone worker runs without the config topic, if the next status record causes this event.
fn run_without_config_topic(event: Event) -> u64 {
    let mut worker = Scenario::beside(0);
    let cut_at = worker.now;

    worker.step(event);
    worker.status += 1;
    worker.step(Event::Progress { config: worker.config, status: vec![worker.status] });

    while worker.wait_cut_off(1_000).is_empty() {
        let token = worker.request_token.unwrap();
        worker.step(Event::EndOffsets { token, config: i64::MAX, status: vec![worker.status] });
    }

    worker.now - cut_at
}

#[test]
fn status_partition_without_announcement_allows_the_full_extension() {
    assert_eq!(run_without_config_topic(Event::Tick), EXTENSION_MS);
    assert_eq!(run_without_config_topic(Event::WriteCheckRead), ISOLATION_MS, "the record may be an announcement");
}

#[test]
fn new_member_waits_for_isolation_limit_after_its_announcement_is_stored() {
    let departure = Departure { isolation_ms: ISOLATION_MS, ..departure(3, "elsewhere") };
    let mut worker = Scenario::after_departure(departure);

    assert_eq!(worker.wait(250), ["nothing in 0"]);
    worker.time_out("nothing in 0");
    assert_eq!(worker.wait(500), ["nothing in 0"]);
    worker.ack("nothing in 0");

    assert_eq!(worker.wait(9_499), NO_ACTIONS);
    assert_eq!(worker.wait(1), ["horizon 8", "start connector-c #1"]);
}

#[test]
fn replacement_joins_while_it_probes_and_counts_silence_from_first_probe() {
    let mut worker = Scenario::extending();
    worker.members.push(current_member("old", 3));
    worker.fold();
    worker.report_java_group(false);

    assert_eq!(worker.catch_up(), ["probe old 3"]);
    assert_eq!(worker.wait(1_100), ["join"]);
    worker.ack("join");
    worker.fold_own_record(INCARNATION);

    for delay_ms in [2_900, 1_000, 1_000] {
        worker.wait(delay_ms);
        worker.complete_probe("old", 3, NO_RESPONSE);
    }

    assert_eq!(without_probes(worker.wait(SESSION_MS - worker.now - 1)), NO_ACTIONS);
    assert_eq!(without_probes(worker.wait(1)), ["tombstone old 3"]);
}

#[test]
fn steadily_slow_worker_keeps_running_but_stops_reporting_a_lease() {
    let mut worker = Scenario::beside(0);
    let has_lease_after_slow_renewal = |worker: &mut Scenario| {
        let mut actions = Vec::new();
        worker.now += 1_000;
        worker.plane.step(Event::Tick, Millis(worker.now), &mut actions);

        worker.now += 2_000;
        for action in actions {
            let Action::FetchEndOffsets { token } = action else { continue };
            worker.step(Event::EndOffsets { token, config: worker.config, status: vec![worker.status] });
        }

        assert!(worker.plane.lease_deadline(0) > Some(Millis(worker.now)));
        worker.plane.has_any_lease(Millis(worker.now))
    };

    let renewals = (0..20).take_while(|_| has_lease_after_slow_renewal(&mut worker)).count();

    assert_eq!(renewals as u64, EXTENSION_MS / 3_000);
}

#[test]
fn unit_runs_only_while_every_member_promises() {
    let mut worker = Scenario::beside(2);
    assert_eq!(worker.wait_cut_off(666), NO_ACTIONS);

    assert_eq!(worker.wait_cut_off(1), ["ask n0 for 1000", "ask n1 for 1000"]);
    let asked_at = worker.now;
    worker.now += 100;
    worker.answer("ask n0 for 1000", true);
    worker.answer("ask n1 for 1000", true);
    assert_eq!(worker.plane.lease_deadline(0), Some(Millis(asked_at + 1_000)), "a promise counts from its request");

    assert_eq!(worker.wait_cut_off(400), ["ask n0 for 1000", "ask n1 for 1000"]);
    worker.answer("ask n0 for 1000", true);
    worker.answer("ask n1 for 1000", false);

    assert_eq!(worker.wait_cut_off(500)[0], "suspend connector-c #1");
}

#[test]
fn extended_lease_starts_no_unit() {
    let mut worker = Scenario::beside(0);
    worker.wait_cut_off(5_000);

    worker.wanted.push(unit("connector-d", NO_SET));

    assert_eq!(worker.fold(), NO_ACTIONS);
    assert_eq!(worker.catch_up(), ["claim connector-d #2"]);
}

#[test]
fn large_group_gets_longer_promises_a_few_at_a_time() {
    let mut worker = Scenario::beside(100);

    let requests = worker.wait_cut_off(700);

    assert_eq!((requests.len(), &*requests[0]), (32, "ask n0 for 10000"));
    assert_eq!(worker.answer("ask n0 for 10000", true), ["ask n32 for 10000"]);
}

#[test]
fn takeover_waits_for_own_promise() {
    let mut worker = Scenario::beside(1);
    worker.wanted.push(unit("connector-d", NO_SET));
    worker.read("connector-d", held(20, 1));
    worker.fold();
    assert!(worker.grant(worker.config, worker.status));

    worker.members.pop();
    assert_eq!(worker.fold(), ["claim connector-d #2"]);
    worker.ack("claim connector-d #2");
    worker.read("connector-d", held(INCARNATION, 2));

    assert!(!worker.grant(worker.config, worker.status), "the requester is no longer a member");
    assert_eq!(worker.wait(2_149), NO_ACTIONS);
    assert_eq!(worker.wait(1), ["start connector-d #2"]);
}

#[test]
fn promise_is_refused_until_requester_has_read_replacement() {
    let mut worker = Scenario::beside(1);
    worker.read("connector-d", held(20, 1));

    worker.read("connector-d", OwnershipRecord::Empty);

    assert!(!worker.grant(worker.config, worker.status - 1));
    assert!(worker.grant(worker.config, worker.status));
}

#[test]
fn replacement_counts_for_holder_whose_join_is_read_later() {
    let mut worker = Scenario::extending().join();
    worker.read("connector-d", held(20, 1));
    worker.read("connector-d", OwnershipRecord::Empty);

    for (id, incarnation) in [("earlier", 19), ("n0", 20)] {
        worker.config = incarnation;
        worker.members.push(current_member(id, incarnation));
        worker.fold();
    }

    assert!(!worker.grant(worker.config, worker.status - 1));
    assert!(worker.grant(worker.config, worker.status));
}

#[test]
fn leaving_worker_first_writes_horizon_for_recent_departure() {
    let mut worker = Scenario::extending().join();
    worker.departures.add(Departure { offset: worker.config, ..departure(3, "elsewhere") });
    worker.fold();

    assert_eq!(worker.step(Event::Shutdown { deadline: Millis(10_000) }), ["draining"]);
    assert_eq!(worker.ack("draining"), NO_ACTIONS);

    assert_eq!(worker.wait(1_100), ["horizon 9"]);
    assert_eq!(worker.confirm_horizon(), ["gone"]);
}

#[test]
fn horizon_follows_promises_to_members_that_missed_join() {
    let mut worker = Scenario::beside(1);
    let before_join = worker.config;
    assert!(worker.grant(before_join, worker.status));

    worker.members.push(current_member("o", before_join));
    assert_eq!(without_probes(worker.fold()), NO_ACTIONS);

    assert!(!worker.grant(before_join, worker.status));
    assert_eq!(without_probes(worker.wait(2_149)), NO_ACTIONS);
    assert_eq!(without_probes(worker.wait(1)), [format!("horizon {}", before_join + 1)]);
    assert_eq!(without_probes(worker.wait(2_000)).len(), 1, "the record is repeated until it is read back");
}

#[test]
fn worker_unknown_to_evicted_one_waits_for_extension_limit() {
    let mut worker = Scenario::after_departure(departure(3, "elsewhere"));

    let report = worker.plane.report_units(&[UNIT.into()], Millis(worker.now)).remove(0).unwrap();
    assert_eq!(report.waiting, Some(WaitReason::NotAdmitted(36_800)));

    assert_eq!(worker.plane.admission_wait_ms(Millis(worker.now)), None);

    assert_eq!(worker.wait(36_799), NO_ACTIONS);
    assert_eq!(worker.plane.admission_wait_ms(Millis(worker.now)), Some(1));
    assert_eq!(worker.wait(1), ["horizon 8", "start connector-c #1"]);
}

#[test]
fn units_move_to_new_member_only_once_it_is_admitted() {
    let mut worker = Scenario::beside(0);
    worker.wanted.push(unit("connector-d", NO_SET));
    worker.fold();
    worker.ack("claim connector-d #2");
    assert_eq!(worker.read("connector-d", held(INCARNATION, 2)), ["start connector-d #2"]);
    let stops = |output: Vec<String>| output.iter().filter(|action| action.contains("connector-")).count();

    worker.members.push(Member { settled: false, ..current_member("n", worker.config) });
    assert_eq!(stops(worker.fold()) + stops(worker.wait(1_000)), 0);

    assert_eq!(stops(worker.confirm_horizon()), 1);
}

#[test]
fn horizon_record_admits_new_member() {
    let mut worker = Scenario::after_departure(departure(3, "elsewhere"));

    assert_eq!(worker.confirm_horizon(), ["start connector-c #1"]);
}

#[test]
fn restart_at_same_address_confirms_departure_without_waiting() {
    let mut worker = Scenario::extending();
    worker.departures.add(departure(3, "here"));
    worker.fold();
    worker.report_java_group(false);

    assert_eq!(worker.catch_up(), ["join after 3"]);
}
