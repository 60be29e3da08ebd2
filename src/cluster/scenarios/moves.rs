//! Tests that running units wait for their next owner, and move a few at a time.

use super::*;
use crate::moves::MoveLimits;
use crate::profile::{Offer, WorkerProfile};
use crate::protocol::Peer;

const LIMITS: MoveLimits = MoveLimits { units: 2, percent: 2, ready_timeout_ms: 3_000, transit_timeout_ms: 2_000 };
const RECEIVER: i64 = 30;
const TASKS: u64 = 6;
const TASK_SET: i64 = 8;
const NO_TASKS: [u64; 0] = [];

fn task(number: u64) -> String {
    format!("task-c-{number}")
}

fn profile(name: &str, is_loading: bool) -> Option<Arc<WorkerProfile>> {
    Some(Arc::new(WorkerProfile { name: name.into(), is_loading, ..WorkerProfile::default() }))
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
