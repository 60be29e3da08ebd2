//! Tests for `Action::PrepareUnit`, which lets a worker prepare a start while it waits for the previous holder's lease
//! to expire.
//!
//! `held(incarnation, claim)` is a claim record. Its holder is dead unless the test adds a member with that
//! incarnation. `Scenario::fold` delivers the next config topic record, which reflects the scenario's `members` and
//! `wanted` units.

use super::*;

const UNIT: &str = "connector-c";
/// An incarnation that is not a member.
const DEAD_HOLDER: i64 = 3;
/// How long a claim waits for the previous holder's lease to expire.
const TAKEOVER_WAIT_MS: u64 = 1100;
const NO_UNITS: [&str; 0] = [];

/// Returns a worker that has claimed a unit from a dead holder and has not read the claim back yet.
fn claiming_worker() -> Scenario {
    let mut worker = claiming_after(UNIT, held(DEAD_HOLDER, 1));
    assert_eq!(worker.ack("claim connector-c #1"), NO_ACTIONS);
    worker
}

impl Scenario {
    /// Returns the remaining takeover wait of the first claim.
    fn remaining_wait(&self) -> Option<u64> {
        self.plane.remaining_takeover_wait(UNIT, 1, Millis(self.now))
    }
}

#[test]
fn start_is_prepared_once_during_takeover_wait() {
    let mut worker = claiming_worker();
    assert_eq!(
        (worker.remaining_wait(), worker.prepared.len()),
        (None, 0),
        "an acknowledged claim may not be the last record"
    );
    assert_eq!(worker.read(UNIT, held(INCARNATION, 1)), NO_ACTIONS);
    assert_eq!(
        (worker.remaining_wait(), &*worker.prepared),
        (Some(TAKEOVER_WAIT_MS), &["connector-c #1".to_owned()][..])
    );
    assert_eq!(worker.plane.remaining_takeover_wait(UNIT, 2, Millis(worker.now)), None, "a different claim number");
    assert_eq!(worker.wait(1000), NO_ACTIONS);
    assert_eq!(worker.remaining_wait(), Some(100));
    assert_eq!(worker.wait(100), ["start connector-c #1"]);
    assert_eq!((worker.remaining_wait(), worker.prepared.len()), (None, 1));
}

#[test]
fn unit_that_starts_immediately_is_not_prepared() {
    assert_eq!(Scenario::running(UNIT, NO_SET).prepared, NO_UNITS, "the unit had no previous holder");
    let mut worker = Scenario::joined();
    worker.members.push(member("other", 30, Nonce(99)));
    worker.fold();
    worker.read(UNIT, held(30, 1));
    worker.wanted = vec![unit(UNIT, NO_SET)];
    worker.members[1].state = MemberState::Draining;
    assert_eq!(worker.fold(), NO_ACTIONS, "the unit is still running on the other worker");
    assert_eq!(worker.read(UNIT, released(30, 1)), ["claim connector-c #1"]);
    assert_eq!(worker.read(UNIT, held(INCARNATION, 1)), ["start connector-c #1"]);
    assert_eq!(worker.prepared, NO_UNITS, "the unit was released gracefully");
}

#[test]
fn replaced_claim_is_not_prepared() {
    let mut worker = claiming_worker();
    let own =
        Event::StatusRead { unit: UNIT.into(), parent_connector: None, partition: 0, ownership: held(INCARNATION, 1) };
    assert_eq!(worker.step(own), NO_ACTIONS);
    worker.read(UNIT, held(30, 1));
    assert_eq!(worker.prepared, NO_UNITS, "both claims were read in one batch");
    let mut worker = claiming_worker();
    worker.read(UNIT, held(INCARNATION, 1));
    worker.read(UNIT, held(30, 1));
    assert_eq!((worker.remaining_wait(), worker.prepared.len()), (None, 1), "the claim was briefly the last record");
}

#[test]
fn nothing_is_prepared_without_lease() {
    let mut worker = claiming_worker();
    worker.now += 2000;
    worker.read(UNIT, held(INCARNATION, 1));
    assert_eq!((worker.remaining_wait(), worker.prepared.len()), (None, 0), "there may be newer records");
    worker.catch_up();
    assert_eq!((worker.remaining_wait(), worker.prepared.len()), (Some(TAKEOVER_WAIT_MS), 1));
}

#[test]
fn leaving_worker_prepares_nothing() {
    let leave = |worker: &mut Scenario| {
        let deadline = Millis(worker.now + 5000);
        assert_eq!(worker.step(Event::Shutdown { deadline }), ["draining"]);
    };
    let mut worker = claiming_worker();
    leave(&mut worker);
    worker.read(UNIT, held(INCARNATION, 1));
    assert_eq!((worker.remaining_wait(), worker.prepared.len()), (None, 0));
    let mut worker = claiming_worker();
    worker.read(UNIT, held(INCARNATION, 1));
    leave(&mut worker);
    assert_eq!(
        (worker.remaining_wait(), worker.prepared.len()),
        (None, 1),
        "the worker started to leave after preparing the unit"
    );
}

/// A dead worker holds a task that is no longer configured. This worker claims the task only to delete its ownership
/// record, which is the "forget" action.
#[test]
fn unwanted_unit_is_not_prepared() {
    let mut worker = Scenario::new();
    worker.read("task-c-5", held(DEAD_HOLDER, 1));
    worker.report_java_group(false);
    worker.catch_up();
    worker.ack("join");
    worker.fold_own_record(INCARNATION);
    worker.ack("claim task-c-5 #1");
    worker.read("task-c-5", held(INCARNATION, 1));
    assert_eq!(worker.wait(TAKEOVER_WAIT_MS), ["forget task-c-5"]);
    assert_eq!(worker.prepared, NO_UNITS);
}
