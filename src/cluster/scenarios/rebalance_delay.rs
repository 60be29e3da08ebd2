//! Tests for `scheduled.rebalance.max.delay.ms`, the time for which the units of a lost worker wait for it to return.

use super::*;

/// Removes a member that holds a unit. Returns the remaining worker and the actions that it takes in response.
fn after_holder_is_lost(return_delay_ms: u64) -> (Scenario, Vec<String>) {
    let mut worker = Scenario::with_delay(return_delay_ms).join();
    worker.members.push(member("other", 30, Nonce(99)));
    worker.wanted = vec![unit("connector-c", NO_SET)];
    worker.config = 30;
    worker.fold();
    worker.read("connector-c", held(30, 1));
    worker.complete_probe("other", 30, ALIVE);
    worker.members.retain(|member| member.id == "me".into());
    let output = worker.fold();
    (worker, output)
}

fn wait_reason(worker: &Scenario) -> Option<String> {
    let page = UnitPage { after: None, limit: 1 };
    worker.plane.report(Some(page), Millis(worker.now)).units[0].waiting.as_ref().map(ToString::to_string)
}

#[test]
fn no_delay_by_default() {
    let (_, output) = after_holder_is_lost(0);
    assert_eq!(output, ["claim connector-c #1"]);
}

#[test]
fn units_of_lost_worker_wait_for_its_return() {
    let (mut worker, output) = after_holder_is_lost(60_000);
    assert_eq!(output, NO_ACTIONS);
    let waiting = wait_reason(&worker).unwrap_or_default();
    assert!(waiting.starts_with("its last holder vanished; waiting another 60000 ms"), "{waiting}");
    assert_eq!(worker.wait(59_999), NO_ACTIONS);
    assert_eq!(worker.wait(1), ["claim connector-c #1"]);
}

#[test]
fn joining_worker_ends_delay() {
    let (mut worker, _) = after_holder_is_lost(60_000);
    worker.members.push(Member { settled: false, ..member("third", 40, Nonce(99)) });
    worker.config = 40;
    assert_eq!(worker.fold(), ["probe third 40"]);
    assert_eq!(wait_reason(&worker).as_deref(), Some("not claimed yet by third"));
    let (mut worker, _) = after_holder_is_lost(60_000);
    worker.members.push(Member { state: MemberState::Draining, ..member("third", 40, Nonce(99)) });
    worker.config = 40;
    worker.fold();
    assert!(
        wait_reason(&worker).is_some_and(|waiting| waiting.starts_with("its last holder vanished")),
        "a draining member does not end the delay"
    );
}

#[test]
fn starting_worker_does_not_wait() {
    let mut worker = Scenario::with_delay(60_000);
    worker.report_java_group(false);
    worker.wanted = vec![unit("connector-c", NO_SET)];
    worker.fold();
    worker.read("connector-c", held(3, 1));
    worker.catch_up();
    worker.ack("join");
    assert_eq!(worker.fold_own_record(INCARNATION), ["joined 7", "claim connector-c #1"]);
}
