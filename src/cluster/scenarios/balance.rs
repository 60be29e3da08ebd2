//! Tests when a settled worker with less than its share takes units from the others.

use super::*;
use crate::profile::WorkerProfile;

const OTHER: i64 = 30;
const UNSETTLE: &str = "offer, unsettled";

/// Returns a settled worker without units, beside a member that holds two tasks.
fn idle_worker() -> Scenario {
    let mut worker = Scenario::joined();
    let profile = Arc::new(WorkerProfile { name: "other".into(), ..WorkerProfile::default() });
    worker.members.push(Member { profile, ..member("other", OTHER, Nonce(99)) });
    worker.fold();

    for name in ["task-c-0", "task-c-1"] {
        worker.read(name, record(OTHER, 1, HELD, 0, 5));
        worker.wanted.push(unit(name, 5));
    }
    worker.fold();

    worker
}

/// Returns how often the worker marks itself as unsettled in this time.
fn count_unsettled(worker: &mut Scenario, ms: u64) -> usize {
    let mut output = Vec::new();

    for _ in 0..ms / 250 {
        output.extend(worker.wait(250));
        output.extend(worker.complete_probe("other", OTHER, ALIVE));
    }

    output.iter().filter(|action| *action == UNSETTLE).count()
}

#[test]
fn worker_below_its_share_becomes_unsettled_once_nothing_changes() {
    let mut worker = idle_worker();
    assert_eq!(count_unsettled(&mut worker, 1_750), 0);

    worker.read("task-c-2", record(OTHER, 1, HELD, 0, 5));
    worker.wanted.push(unit("task-c-2", 5));
    worker.fold();

    assert_eq!(count_unsettled(&mut worker, 1_750), 0);
    assert_eq!(count_unsettled(&mut worker, 250), 1);
    assert_eq!(count_unsettled(&mut worker, 5_000), 1, "a record that is not read back is repeated");
}

#[test]
fn lost_member_has_time_to_return() {
    let mut worker = idle_worker();
    worker.members.push(member("third", 40, Nonce(98)));
    worker.fold();

    worker.members.pop();
    worker.fold();

    assert_eq!(count_unsettled(&mut worker, 3 * SESSION_MS - 250), 0);
    assert_eq!(count_unsettled(&mut worker, 250), 1);
}

#[test]
fn pin_to_a_member_keeps_the_loads_as_they_are() {
    for (pinned_to, expected) in [("other", 0), ("absent", 1)] {
        let mut worker = idle_worker();
        worker.wanted[0].pinned_to = Some(pinned_to.into());
        worker.fold();

        assert_eq!(count_unsettled(&mut worker, 3_000), expected, "{pinned_to}");
    }
}

#[test]
fn worker_waits_while_another_takes_its_share() {
    let mut worker = idle_worker();
    worker.members[1].settled = false;
    worker.fold();

    assert_eq!(count_unsettled(&mut worker, 3_000), 0);
}
