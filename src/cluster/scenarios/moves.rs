//! Tests that running units wait for their next owner, and move a few at a time.

use super::*;
use crate::moves::MoveLimits;
use crate::profile::{Offer, WorkerProfile};
use crate::protocol::Peer;

const LIMITS: MoveLimits = MoveLimits {
    units: 2,
    percent: 2,
    ready_timeout_ms: 3_000,
    transit_timeout_ms: 2_000,
    claim_timeout_ms: 1_500,
    backoff_ms: 4_000,
};
const DONOR: i64 = 3;
const RECEIVER: i64 = 30;
const TASKS: u64 = 6;
const TASK_SET: i64 = 8;
const NO_TASKS: [u64; 0] = [];

fn task(number: u64) -> String {
    format!("task-c-{number}")
}

fn profile(name: &str, is_loading: bool) -> Arc<WorkerProfile> {
    Arc::new(WorkerProfile { name: name.into(), is_loading, ..WorkerProfile::default() })
}

/// Returns the numbers of the tasks that are stopped gracefully.
fn stopped(output: Vec<String>) -> Vec<u64> {
    output.into_iter().filter_map(|action| action.strip_prefix("stop task-c-")?[..1].parse().ok()).collect()
}

/// Returns a worker that runs all tasks, beside a receiver that runs none. A task's number is also its claim.
fn holder(is_receiver_loading: bool) -> Scenario {
    let mut worker = Scenario::joined();
    worker.plane.pace_moves(LIMITS);
    worker.plane.set_offer(Offer { profile: profile("me", false), ..Offer::default() });
    worker.members[0].profile = profile("me", false);
    worker.wanted = (1..=TASKS).map(|number| unit(&task(number), TASK_SET)).collect();
    worker.fold();

    for number in 1..=TASKS {
        worker.ack(&format!("claim {} #{number}", task(number)));
        worker.read(&task(number), record(INCARNATION, number, HELD, 8, TASK_SET));
    }
    worker.wait(1250);

    let profile = profile("other", is_receiver_loading);
    worker.members.push(Member { profile, ..member("other", RECEIVER, Nonce(99)) });
    assert_eq!(stopped(worker.fold()), NO_TASKS);

    worker
}

impl Scenario {
    fn pin_all_tasks(&mut self, worker: Option<&str>) -> Vec<u64> {
        for unit in &mut self.wanted {
            unit.pinned_to = worker.map(Arc::from);
        }

        stopped(self.fold())
    }

    /// Releases a task, and lets the receiver claim and start it.
    fn complete_move(&mut self, number: u64) -> Vec<u64> {
        let name = task(number);
        let claim = record(RECEIVER, number, HELD, 8, TASK_SET);

        let mut output = self.read(&name, record(INCARNATION, number, HELD, 8, TASK_SET));
        output.extend(self.report_stopped(&name, number));
        self.ack(&format!("release {name} #{number} at {}", self.config - 1));
        output.extend(self.read(&name, record(INCARNATION, number, RELEASED, 8, TASK_SET)));
        output.extend(self.read(&name, claim));
        assert_eq!(stopped(output), NO_TASKS, "the task has not started yet");

        stopped(self.read(&name, claim))
    }
}

#[test]
fn first_task_of_each_plugin_moves_alone_and_the_others_a_few_at_a_time() {
    let mut worker = holder(false);
    worker.wanted[4].plugin = "Jdbc".into();

    assert_eq!(worker.pin_all_tasks(Some("other")), [1]);
    assert_eq!(worker.complete_move(1), [2, 3]);
    assert_eq!(worker.complete_move(3), [4]);
    assert_eq!(worker.complete_move(2), NO_TASKS);
    assert_eq!(worker.complete_move(4), [5]);
    assert_eq!(worker.complete_move(5), [6]);
}

#[test]
fn tasks_run_until_the_receiver_has_its_plugins_and_a_lease() {
    let peer = |leased| Peer { incarnation: Incarnation(RECEIVER), late: false, leased, config: 0, status: Vec::new() };
    let mut worker = holder(true);
    assert_eq!(worker.pin_all_tasks(Some("other")), NO_TASKS);

    worker.step(Event::Peers([peer(UNLEASED)].into()));
    worker.members[1].profile = profile("other", false);
    assert_eq!(stopped(worker.fold()), NO_TASKS);

    assert_eq!(stopped(worker.step(Event::Peers([peer(LEASED)].into()))), [1]);
}

#[test]
fn receiver_cannot_block_moves_forever() {
    let mut worker = holder(true);
    worker.pin_all_tasks(Some("other"));

    assert_eq!(stopped(worker.wait(LIMITS.ready_timeout_ms - 1)), NO_TASKS);
    assert_eq!(stopped(worker.wait(1)), [1]);
    assert_eq!(stopped(worker.wait(LIMITS.transit_timeout_ms)), [2, 3]);
}

/// Makes the receiver a new member that lacks its share, and returns the tasks that stop.
fn unsettle_receiver(worker: &mut Scenario, has_slow_link: bool) -> Vec<u64> {
    let profile = WorkerProfile { name: "other".into(), has_slow_link, ..WorkerProfile::default() };
    worker.members[1].profile = Arc::new(profile);
    worker.members[1].settled = false;

    stopped(worker.fold())
}

/// Returns a worker that has released one task for a new member, and the name of that task.
fn holder_after_release() -> (Scenario, String) {
    let mut worker = holder(false);
    let number = unsettle_receiver(&mut worker, false)[0];
    let name = task(number);

    worker.report_stopped(&name, number);
    worker.ack(&format!("release {name} #{number} at {}", worker.config - 1));
    worker.read(&name, record(INCARNATION, number, RELEASED, 8, TASK_SET));

    (worker, name)
}

fn has_action(output: &[String], verb: &str) -> bool {
    output.iter().any(|action| action.starts_with(verb))
}

#[test]
fn receiver_with_slow_link_gets_only_the_tasks_that_must_move() {
    let mut worker = holder(false);
    assert_eq!(unsettle_receiver(&mut worker, true), NO_TASKS);
    assert_eq!(stopped(worker.wait(2 * LIMITS.ready_timeout_ms)), NO_TASKS);

    worker.wanted[5].pinned_to = Some("other".into());
    assert_eq!(stopped(worker.fold()), [6]);
    assert_eq!(worker.complete_move(6), NO_TASKS);

    assert_eq!(unsettle_receiver(&mut worker, false).len(), 2);
}

#[test]
fn unclaimed_task_is_reclaimed_and_the_next_move_waits() {
    let (mut worker, name) = holder_after_release();
    assert!(!has_action(&worker.wait(LIMITS.claim_timeout_ms - 1), "claim"));

    worker.wait(1);
    worker.ack(&format!("claim {name} #7"));
    assert!(has_action(&worker.read(&name, record(INCARNATION, 7, HELD, 8, TASK_SET)), "start"));

    assert_eq!(stopped(worker.wait(LIMITS.backoff_ms - 1)), NO_TASKS);
    assert_eq!(stopped(worker.wait(1)).len(), 1);
}

#[test]
fn claimed_task_is_reclaimed_only_once_it_is_returned() {
    let (mut worker, name) = holder_after_release();
    worker.read(&name, record(RECEIVER, 1, HELD, 8, TASK_SET));
    assert!(!has_action(&worker.wait(LIMITS.claim_timeout_ms), "claim"));

    assert!(has_action(&worker.read(&name, record(RECEIVER, 1, RELEASED, 8, TASK_SET)), "claim"));
}

#[test]
fn task_is_not_reclaimed_at_the_end_of_a_broker_outage() {
    let (mut worker, _) = holder_after_release();
    worker.now += LIMITS.claim_timeout_ms;

    assert!(!has_action(&worker.wait(250), "claim"));
}

/// Returns a new member that waits for the first task. Its lease is extended without promises.
fn receiver() -> Scenario {
    let mut worker = Scenario::extending_with(Rules { promises: false, ..Rules::ALL }).join();
    worker.plane.pace_moves(LIMITS);
    worker.plane.set_offer(Offer { profile: profile("me", false), ..Offer::default() });
    worker.members[0].profile = profile("me", false);
    worker.members[0].settled = false;

    let profile = profile("other", false);
    worker.members.push(Member { profile, extension_ms: EXTENSION_MS, ..member("other", DONOR, Nonce(99)) });
    worker.fold();
    worker.read(&task(1), record(DONOR, 1, HELD, 7, TASK_SET));
    worker.wanted = vec![unit(&task(1), TASK_SET)];
    worker.pin_all_tasks(Some("me"));
    worker.wait(1250);

    worker
}

#[test]
fn receiver_does_not_claim_while_its_view_is_overdue() {
    let mut worker = receiver();
    worker.now += 600;
    assert!(!has_action(&worker.read(&task(1), record(DONOR, 1, RELEASED, 8, TASK_SET)), "claim"));

    worker.catch_up();
    assert!(has_action(&worker.wait(100), "claim"));
}

#[test]
fn receiver_returns_a_claim_that_it_cannot_use() {
    let mut worker = receiver();
    worker.read(&task(1), record(DONOR, 1, RELEASED, 8, TASK_SET));

    worker.now += 1_200;
    worker.ack("claim task-c-1 #1");
    worker.read(&task(1), record(INCARNATION, 1, HELD, 8, TASK_SET));
    worker.ack("release task-c-1 #1 at 9");
    worker.read(&task(1), record(INCARNATION, 1, RELEASED, 8, TASK_SET));

    assert!(!has_action(&worker.wait(LIMITS.claim_timeout_ms - 1), "claim"));
    assert!(has_action(&worker.wait(1), "claim"), "the last holder has not reclaimed the task");
}

#[test]
fn cancelled_move_stops_nothing() {
    let mut worker = holder(true);
    worker.pin_all_tasks(Some("other"));

    assert_eq!(worker.pin_all_tasks(None), NO_TASKS);
    assert_eq!(stopped(worker.wait(LIMITS.ready_timeout_ms)), NO_TASKS);
}

#[test]
fn new_task_set_does_not_wait() {
    let mut worker = holder(true);
    worker.pin_all_tasks(Some("other"));

    for unit in &mut worker.wanted {
        unit.task_set = worker.config;
    }

    assert_eq!(stopped(worker.fold()), [1, 2, 3, 4, 5, 6]);
}

#[test]
fn shutdown_is_paced_only_for_the_given_time() {
    let shut_down = |worker: &mut Scenario| {
        let mut output = worker.step(Event::Shutdown { deadline: Millis(worker.now + 10_000) });
        output.extend(worker.ack("draining"));
        worker.members[0].state = MemberState::Draining;
        output.extend(worker.fold());

        stopped(output)
    };
    assert_eq!(shut_down(&mut holder(true)), [1, 2, 3, 4, 5, 6]);

    let mut worker = holder(false);
    worker.plane.pace_shutdown_until(Millis(worker.now + 1_000));
    assert_eq!(shut_down(&mut worker), [1, 2]);
    assert_eq!(stopped(worker.wait(1_000)), [3, 4, 5, 6]);
}
