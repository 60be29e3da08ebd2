//! Tests for control plane reports, mainly for the reasons that they give why a unit is not running.

use super::super::assignment::highest_scoring;
use super::super::control_plane::{ClusterReport, UnitPage};
use super::*;

const ALL_UNITS: UnitPage<'_> = UnitPage { after: None, limit: 100 };

fn report(worker: &Scenario) -> ClusterReport {
    worker.plane.report(Some(ALL_UNITS), Millis(worker.now))
}

/// Returns why the unit is waiting, or an empty string if it is not.
fn wait_reason(worker: &Scenario, name: &str) -> String {
    let units = report(worker).units;
    let unit = units
        .iter()
        .find(|unit| &*unit.name == name)
        .unwrap_or_else(|| panic!("{name} is missing from the report: {units:?}"));
    unit.waiting.as_ref().map(ToString::to_string).unwrap_or_default()
}

#[test]
fn member_reports_lease_and_loads() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    worker.now += 40;
    let before = report(&worker);
    assert_eq!((before.own_incarnation, before.position), (Some(Incarnation(INCARNATION)), 9));
    // End offsets were last requested 40 ms ago.
    assert_eq!(before.lease_age_ms, Some(40));
    assert_eq!(before.loads.into_iter().collect::<Vec<_>>(), [(Incarnation(INCARNATION), 1)]);
    worker.now += 1000;
    worker.step(Event::Tick);
    assert_eq!(report(&worker).lease_age_ms, None);
    assert_eq!(wait_reason(&worker, "connector-c"), "this worker has no lease");
    assert_eq!(report(&Scenario::new()).own_incarnation, None);
}

#[test]
fn units_are_paginated() {
    let mut worker = Scenario::joined();
    worker.wanted = ["d", "a", "c", "b"].map(|name| unit(name, NO_SET)).into();
    worker.fold();
    let page = |after, limit| {
        let ClusterReport { units, more, .. } =
            worker.plane.report(Some(UnitPage { after, limit }), Millis(worker.now));
        (units.iter().map(|unit| unit.name.to_string()).collect::<String>(), more)
    };
    assert_eq!(page(None, 3), ("abc".into(), true));
    assert_eq!(page(Some("c"), 3), ("d".into(), false));
    assert_eq!(page(Some("a"), 3), ("bcd".into(), false));
    assert_eq!(page(Some("bb"), 1), ("c".into(), true));
    assert_eq!(page(Some("d"), 3), (String::new(), false));
    assert_eq!(worker.plane.report(None, Millis(worker.now)).units, []);
}

#[test]
fn report_of_named_units_matches_full_report() {
    let mut worker = Scenario::joined();
    worker.wanted = ["b", "a"].map(|name| unit(name, NO_SET)).into();
    worker.fold();
    let all = report(&worker).units;
    let some = worker.plane.report_units(&["b", "none", "a"].map(Arc::from), Millis(worker.now));
    assert_eq!(some, [Some(all[1].clone()), None, Some(all[0].clone())]);
    assert!(all.iter().all(|unit| unit.waiting.is_some()), "{all:?}");
}

#[test]
fn reports_claim_being_written_and_read_back() {
    let mut worker = Scenario::joined();
    worker.wanted = vec![unit("connector-c", NO_SET)];
    worker.fold();
    assert_eq!(wait_reason(&worker, "connector-c"), "claim not read back");
    worker.time_out("claim connector-c #1");
    worker.now += 100;
    assert_eq!(wait_reason(&worker, "connector-c"), "a write to its ownership record failed; retrying in 400 ms");
    worker.wait(400);
    worker.ack("claim connector-c #2");
    assert_eq!(wait_reason(&worker, "connector-c"), "claim not read back");
    worker.read("connector-c", held(INCARNATION, 2));
    assert_eq!(wait_reason(&worker, "connector-c"), "");
    let unit = &report(&worker).units[0];
    assert_eq!((&unit.owner, &unit.holder), (&Some("me".into()), &Some((Incarnation(INCARNATION), Some("me".into())))));
}

#[test]
fn reports_wait_for_previous_holder() {
    let mut worker = claiming_after("connector-c", held(3, 1));
    let holder = |worker: &Scenario| report(worker).units[0].holder.clone();
    assert_eq!(holder(&worker), Some((Incarnation(3), None)), "the holder's incarnation has ended");
    worker.ack("claim connector-c #1");
    worker.read("connector-c", held(INCARNATION, 1));
    worker.now += 100;
    let contested = "contested for another 1000 ms: its last holder may still run it";
    assert_eq!(wait_reason(&worker, "connector-c"), contested);

    let mut worker = Scenario::joined();
    worker.members.push(member("other", 30, Nonce(99)));
    worker.fold();
    worker.read("connector-c", held(30, 1));
    worker.wanted = vec![unit("connector-c", NO_SET)];
    worker.fold();
    assert_eq!(wait_reason(&worker, "connector-c"), "", "the unit is held by its owner");
    assert_eq!(holder(&worker), Some((Incarnation(30), Some("other".into()))));
    worker.members[1].state = MemberState::Draining;
    worker.fold();
    assert_eq!(wait_reason(&worker, "connector-c"), "held by other, which has not released it");
    assert_eq!(report(&worker).units[0].owner, Some("me".into()));
}

#[test]
fn reports_wait_for_eligible_member() {
    let mut worker = Scenario::joined();
    worker.members[0].state = MemberState::Draining;
    worker.wanted = vec![unit("connector-c", NO_SET)];
    worker.fold();
    assert_eq!(wait_reason(&worker, "connector-c"), "no member accepts units");
    worker.members.push(member("other", 30, Nonce(99)));
    worker.fold();
    assert_eq!(wait_reason(&worker, "connector-c"), "not claimed yet by other");
}

/// With a stale leader, the config topic appears to end before the offset in a valid ownership record. The worker
/// concludes that the record was written for another config topic, and ignores the holder that it names. The holder
/// must count again once the config topic reaches that offset.
#[test]
fn ignored_holder_is_restored_when_config_topic_reaches_its_offset() {
    let mut worker = Scenario::joined();
    worker.members.push(member("other", 30, Nonce(99)));
    let is_theirs = |name: &String| highest_scoring(&worker.members, name) == Some(Incarnation(30));
    let name = (0..).map(|number| format!("connector-{number}")).find(is_theirs).unwrap();
    worker.wanted = vec![unit(&name, NO_SET)];
    worker.fold();
    worker.read(&name, record(30, 1, HELD, 40, NO_SET));
    assert_eq!(wait_reason(&worker, &name), "");
    let output = worker.wait(2250);
    assert!(output.contains(&format!("foreign {name} @40 of 1")), "{output:?}");
    assert_eq!(wait_reason(&worker, &name), "not claimed yet by other");
    worker.config = 40;
    worker.fold();
    assert_eq!(wait_reason(&worker, &name), "");
    assert_eq!(report(&worker).loads.into_iter().collect::<Vec<_>>(), [(Incarnation(30), 1)]);
}

#[test]
fn reports_barrier_wait_for_new_set() {
    let mut worker = Scenario::running("task-c-0", 3);
    worker.wanted = vec![unit("task-c-0", 9), unit("task-c-1", 9)];
    worker.config = 9;
    worker.wait(1200);
    worker.fold();
    assert_eq!(wait_reason(&worker, "task-c-0"), "an older run on this worker has not ended yet");
    worker.ack("claim task-c-1 #2");
    worker.read("task-c-1", record(INCARNATION, 2, HELD, 9, 9));
    assert_eq!(wait_reason(&worker, "task-c-1"), "barrier: waits for task-c-0");
    worker.report_stopped("task-c-0", 1);
    assert_eq!(wait_reason(&worker, "task-c-0"), "an older claim of this worker is not released yet");
    worker.ack("release task-c-0 #1 at 9");
    worker.read("task-c-0", record(INCARNATION, 1, RELEASED, 9, 3));
    assert_eq!(wait_reason(&worker, "task-c-1"), "");
}

#[test]
fn reports_fold_wait_for_claim_but_not_for_orphan() {
    let mut worker = Scenario::joined();
    worker.wanted = vec![unit("connector-c", NO_SET)];
    worker.fold();
    worker.ack("claim connector-c #1");
    worker.read("connector-d", record(3, 1, RELEASED, 12, NO_SET));
    assert_eq!(worker.read("connector-c", held(INCARNATION, 1)), NO_ACTIONS);
    assert_eq!(
        wait_reason(&worker, "connector-c"),
        "this worker has not read the config topic as far as the writer of an ownership record"
    );
    worker.wanted.clear();
    worker.fold();
    assert_eq!(wait_reason(&worker, "connector-c"), "");
    assert_eq!(report(&worker).units[0].owner, None);
}

#[test]
fn leaving_worker_claims_nothing() {
    let mut worker = Scenario::joined();
    assert_eq!(worker.step(Event::Shutdown { deadline: Millis(9000) }), ["draining"]);
    worker.wanted = vec![unit("connector-c", NO_SET)];
    assert_eq!(worker.fold(), NO_ACTIONS);
    assert_eq!(report(&worker).units[0].owner, Some("me".into()), "the draining record has not been folded yet");
    assert_eq!(wait_reason(&worker, "connector-c"), "this worker is leaving and the unit is not reassigned yet");
}

/// Returns a member that owns a unit because the higher-scoring member is full, and the name of that unit.
fn second_choice() -> (Scenario, Arc<str>) {
    let mut worker = Scenario::joined();
    worker.members.push(member("other", 30, Nonce(99)));
    let members = worker.members.clone();
    let prefers_other_worker = |name: &String| highest_scoring(&members, name) == Some(Incarnation(30));
    let names: Vec<_> =
        (0..).map(|number| format!("connector-{number}")).filter(prefers_other_worker).take(3).collect();
    worker.wanted = names.iter().map(|name| unit(name, NO_SET)).collect();
    let output = worker.fold();
    assert!(output.iter().all(|output| !output.starts_with("claim")), "{output:?}");
    let units = report(&worker).units;
    let own_unit = units.iter().find(|unit| unit.owner == Some("me".into())).unwrap().name.clone();
    for name in names.iter().filter(|name| **name != *own_unit) {
        assert_eq!(worker.read(name, held(30, 1)), NO_ACTIONS);
    }
    (worker, own_unit)
}

/// Workers that read at different times can disagree about whether a member is full.
#[test]
fn second_choice_owner_delays_its_claim() {
    for first_choice_claims in [true, false] {
        let (mut worker, own_unit) = second_choice();
        worker.now += 60;
        assert_eq!(
            wait_reason(&worker, &own_unit),
            "the preferred worker appears full but may still claim it for another 40 ms"
        );
        assert_eq!(worker.step(Event::Tick), NO_ACTIONS);
        if first_choice_claims {
            assert_eq!(worker.read(&own_unit, held(30, 2)), NO_ACTIONS);
        }
        worker.now += 40;
        let claim = format!("claim {own_unit} #1");
        let expected = if first_choice_claims { &[][..] } else { &[&*claim] };
        assert_eq!(worker.step(Event::Tick), expected);
    }
}

#[test]
fn second_choice_delay_ends_when_first_choice_leaves() {
    let (mut worker, own_unit) = second_choice();
    worker.now += 60;
    worker.members.retain(|member| member.id == "me".into());
    let output = worker.fold();
    assert!(output.iter().any(|output| output.starts_with(&format!("claim {own_unit} "))), "{output:?}");
    assert_eq!(wait_reason(&worker, &own_unit), "claim not read back");
}

/// Writing a claim depends only on the unit's own record. The records of other units only delay its start.
#[test]
fn unclaimed_unit_ignores_records_of_other_units() {
    let (mut worker, own_unit) = second_choice();
    worker.read("connector-x", record(3, 1, RELEASED, 12, NO_SET));
    assert_eq!(
        wait_reason(&worker, &own_unit),
        "the preferred worker appears full but may still claim it for another 100 ms"
    );
    worker.read(&own_unit, record(3, 1, RELEASED, 12, NO_SET));
    worker.now += 100;
    assert_eq!(worker.step(Event::Tick), NO_ACTIONS);
    assert_eq!(
        wait_reason(&worker, &own_unit),
        "this worker has not read the config topic as far as the writer of an ownership record"
    );
}

/// Returns a worker whose only task was removed by the record at offset 9. The task's release says that its writer had
/// folded up to `config_offset`.
fn without_tasks(config_offset: i64) -> Scenario {
    let mut worker = Scenario::running("task-c-0", 3);
    assert!(!is_stopped(&worker), "the removal has not been folded yet");
    worker.wanted.clear();
    worker.config = 9;
    assert_eq!(worker.fold(), ["stop task-c-0 #1"]);
    assert!(!is_stopped(&worker), "the task is still running");
    worker.report_stopped("task-c-0", 1);
    assert!(!is_stopped(&worker), "the task is still held");
    worker.ack("release task-c-0 #1 at 9");
    worker.read("task-c-0", record(INCARNATION, 1, RELEASED, config_offset, 3));
    worker
}

fn is_stopped(worker: &Scenario) -> bool {
    worker.plane.are_tasks_stopped(&Arc::from("c"), 9, Millis(worker.now))
}

#[test]
fn group_is_stopped_once_no_worker_can_run_its_units() {
    assert!(is_stopped(&without_tasks(9)), "the writer of the release had folded the removal");
    let mut worker = without_tasks(8);
    assert!(!is_stopped(&worker), "another lagging worker may still claim the task");
    worker.wait(1000);
    assert!(!is_stopped(&worker));
    worker.wait(1000);
    assert!(is_stopped(&worker));
    worker.now += 1100;
    assert!(!is_stopped(&worker), "a worker without a lease cannot confirm anything");
    assert!(
        Scenario::joined().plane.are_tasks_stopped(&Arc::from("c"), 5, Millis(0)),
        "the connector never had a task"
    );
}
