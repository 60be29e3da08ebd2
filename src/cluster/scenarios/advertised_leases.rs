//! Tests for advertised leases that are shorter than the fence timeout, from the side of the holder and of the worker
//! that takes over.

use super::*;

/// Returns a worker that runs a unit and advertises this lease duration.
fn worker_advertising(lease_ms: u64) -> Scenario {
    let mut worker = Scenario::running("connector-c", NO_SET);
    worker.advertise(lease_ms);
    worker
}

impl Scenario {
    /// Folds this worker's record with the given advertised duration.
    fn advertise(&mut self, lease_ms: u64) {
        self.members[0].lease_ms = Some(lease_ms);
        assert_eq!(self.fold(), NO_ACTIONS);
    }

    /// Returns how much longer this worker's units may run.
    fn remaining_lease(&self) -> u64 {
        self.plane.lease_deadline(0).map_or(0, |until| until.since(Millis(self.now)))
    }
}

#[test]
fn unit_lease_is_limited_to_advertised_duration() {
    let mut worker = worker_advertising(500);
    assert_eq!(worker.remaining_lease(), 500);
    worker.now += 600;
    assert_eq!(
        worker.step(Event::Tick),
        NO_ACTIONS,
        "no action is needed, because task runners check the clock themselves"
    );
    assert_eq!(worker.remaining_lease(), 0);
    assert!(worker.plane.is_leased(Millis(worker.now)), "the lease used for decisions lasts longer");
    assert_eq!(worker.catch_up(), NO_ACTIONS);
    assert_eq!(worker.remaining_lease(), 500);
    worker.now += 1000;
    assert_eq!(worker.step(Event::Tick), ["suspend connector-c #1"]);
}

/// Another worker may have read the record while this worker reads the config topic from a stale leader.
#[test]
fn shorter_lease_applies_as_soon_as_written() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    worker.members[0].lease_ms = Some(1000);
    assert_eq!(worker.fold(), ["lease 500"]);
    assert_eq!(worker.remaining_lease(), 500);
}

#[test]
fn request_rate_follows_advertised_duration() {
    // Counts the requests within one second, plus the last request before it.
    let count_requests = |worker: &mut Scenario| {
        worker.wait(1000);
        let mut tokens = Vec::new();
        for _ in 0..40 {
            worker.now += 25;
            worker.step(Event::Tick);
            tokens.extend(worker.request_token);
            worker.catch_up();
        }
        tokens.dedup();
        tokens.len()
    };
    assert_eq!(count_requests(&mut Scenario::running("connector-c", NO_SET)), 5);
    assert_eq!(count_requests(&mut worker_advertising(500)), 9);
    let mut idle = Scenario::joined();
    idle.advertise(500);
    assert_eq!(count_requests(&mut idle), 3, "the worker runs no units");
}

/// Returns a worker that has claimed a unit from a dead holder, which had been advertising `lease_ms` for
/// `known_for_ms`.
fn taking_over(lease_ms: Option<u64>, known_for_ms: u64) -> Scenario {
    let mut worker = Scenario::joined();
    worker.members.push(Member { lease_ms, ..member("other", 3, Nonce(99)) });
    worker.wanted = vec![unit("connector-c", NO_SET)];
    worker.fold();
    worker.read("connector-c", held(3, 1));
    worker.wait(known_for_ms);
    worker.members.pop();
    assert_eq!(worker.fold(), ["claim connector-c #1"]);
    worker.ack("claim connector-c #1");
    worker
}

/// Returns how long the worker waits after reading its claim back.
fn takeover_wait(mut worker: Scenario) -> u64 {
    assert_eq!(worker.read("connector-c", held(INCARNATION, 1)), NO_ACTIONS);
    let started_at = worker.now;
    while worker.now < started_at + 5000 {
        if worker.wait(25) == ["start connector-c #1"] {
            return worker.now - started_at;
        }
    }
    panic!("the unit never started");
}

#[test]
fn takeover_waits_for_advertised_lease() {
    assert_eq!(takeover_wait(taking_over(Some(500), 2000)), 575);
    assert_eq!(takeover_wait(taking_over(Some(1000), 2000)), 1100);
    assert_eq!(takeover_wait(taking_over(None, 2000)), 1100, "the holder's version does not advertise a duration");
    assert_eq!(takeover_wait(taking_over(Some(500), 100)), 1000, "the holder may not have read its own record yet");
}

/// A lagging worker's information about the holder may be outdated.
#[test]
fn lagging_worker_ignores_advertised_durations() {
    let mut worker = taking_over(Some(500), 2000);
    worker.now += 1000;
    assert_eq!(takeover_wait(worker), 1100);
}

/// Compaction may have removed a later record of that incarnation with a longer duration.
#[test]
fn advertised_duration_is_ignored_if_end_record_was_read_late() {
    let mut worker = Scenario::joined();
    worker.members.push(Member { lease_ms: Some(500), ..member("other", 3, Nonce(99)) });
    worker.wanted = vec![unit("connector-c", NO_SET)];
    worker.fold();
    worker.read("connector-c", held(3, 1));
    worker.wait(2000);
    worker.now += 1000;
    worker.members.pop();
    assert_eq!(worker.fold(), NO_ACTIONS);
    assert_eq!(worker.wait(250), ["claim connector-c #1"]);
    worker.ack("claim connector-c #1");
    assert_eq!(takeover_wait(worker), 1100);
}

#[test]
fn late_responses_lengthen_lease() {
    let mut worker = worker_advertising(500);
    let respond_late = |worker: &mut Scenario| {
        worker.now += 450;
        worker.catch_up()
    };
    let output = (0..30).map(|_| respond_late(&mut worker)).find(|output| !output.is_empty());
    assert_eq!(output, Some(vec!["lease 1000".to_owned()]));
    assert_eq!(respond_late(&mut worker), NO_ACTIONS);
    assert_eq!(worker.remaining_lease(), 500, "the longer duration has not been read back yet");
    worker.now += 5000;
    assert!(
        worker.catch_up().contains(&"lease 1000".to_owned()),
        "the record is repeated because it may have been lost"
    );
    worker.advertise(1000);
    assert_eq!(
        (worker.remaining_lease(), respond_late(&mut worker)),
        (500, vec![]),
        "other workers may not have read the longer duration yet"
    );
    worker.wait(10_000);
    assert_eq!(worker.remaining_lease(), 1000);
}
