//! Tests that slowness causes neither evictions nor extra work.

use super::*;

impl Scenario {
    /// Lets the probes of the `silent` members time out, and those of the others succeed. Returns the milliseconds
    /// until the first eviction, if there is one within `limit_ms`.
    fn time_to_eviction(&mut self, silent: &[&str], limit_ms: u64) -> Option<u64> {
        let started_at = self.now;

        while self.now < started_at + limit_ms {
            let mut output = self.wait(100);

            for member in self.members.clone() {
                let result = if silent.contains(&&*member.id.0) { NO_RESPONSE } else { ALIVE };
                output.extend(self.complete_probe(&member.id.0, member.incarnation.0, result));
            }

            for write_check in output.iter().filter(|action| action.starts_with("nothing")) {
                self.ack(write_check);
            }

            if output.iter().any(|action| action.starts_with("tombstone")) {
                return Some(self.now - started_at);
            }
        }

        None
    }
}

#[track_caller]
fn assert_about(ms: Option<u64>, expected_ms: u64) {
    assert!(ms.is_some_and(|ms| (expected_ms..expected_ms + 1_500).contains(&ms)), "{ms:?}");
}

#[test]
fn silent_member_is_evicted_after_session_timeout() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21)]);

    assert_about(worker.time_to_eviction(&["n"], 60_000), SESSION_MS);
}

#[test]
fn one_response_starts_session_timeout_again() {
    let mut worker = Scenario::with_peers(&[("n", 20)]);

    assert_eq!(worker.time_to_eviction(&["n"], 8_000), None);
    assert_eq!(worker.time_to_eviction(&[], 1_500), None);

    assert_about(worker.time_to_eviction(&["n"], 60_000), SESSION_MS);
}

#[test]
fn member_with_timely_heartbeats_survives_probe_timeouts() {
    let mut worker = Scenario::with_peers(&[("n", 20)]);
    worker.gossip(&[(20, LEASED)]);

    assert_eq!(worker.time_to_eviction(&["n"], 30_000), None);

    worker.gossip(&[]);
    assert_about(worker.time_to_eviction(&["n"], 60_000), SESSION_MS);
}

#[test]
fn stalled_worker_starts_session_timeout_again() {
    let mut worker = Scenario::with_peers(&[("n", 20)]);
    assert_eq!(worker.time_to_eviction(&["n"], 8_000), None);

    worker.now += 3_000;

    assert_about(worker.time_to_eviction(&["n"], 60_000), SESSION_MS);
}

#[test]
fn loss_of_many_members_doubles_session_timeout() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
    worker.gossip(&[(20, LEASED), (21, LEASED), (22, LEASED)]);

    worker.gossip(&[(22, LEASED)]);

    assert_about(worker.time_to_eviction(&["n", "o"], 60_000), 2 * SESSION_MS);
}

#[test]
fn brief_loss_of_one_member_writes_nothing() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
    let is_write_check = |action: &String| action.starts_with("nothing");
    worker.gossip(&[(20, LEASED), (21, LEASED), (22, LEASED)]);

    let mut output = worker.gossip_without_acks(&[(21, LEASED), (22, LEASED)]);
    output.extend(worker.wait(SESSION_MS / 2 - 1));

    assert!(!output.iter().any(is_write_check), "{output:?}");
    assert!(worker.wait(1).iter().any(is_write_check), "a lasting loss may be a partition");
}

#[test]
fn claims_are_paced_by_their_acknowledgements() {
    let mut worker = Scenario::joined();
    worker.wanted = (0..200).map(|number| unit(&format!("connector-{number:03}"), NO_SET)).collect();

    assert_eq!(worker.fold().len(), 128);

    assert_eq!(worker.ack("claim connector-000 #1"), ["claim connector-128 #129"]);
}

#[test]
fn failed_claims_back_off() {
    let mut worker = Scenario::joined();
    worker.wanted = vec![unit("connector-c", NO_SET)];
    worker.fold();

    for (claim, delay_ms) in (1..).zip([500, 1_000, 2_000, 4_000, 4_000]) {
        worker.fail(&format!("claim connector-c #{claim}"), AppendFailure::Rejected);

        assert_eq!(worker.wait(delay_ms - 1), NO_ACTIONS);
        assert_eq!(worker.wait(1), [format!("claim connector-c #{}", claim + 1)]);
    }
}

#[test]
fn lapse_of_lease_does_not_reconcile_units_of_other_workers() {
    let mut worker = Scenario::with_peers(&[("n", 20)]);

    for number in 0..100 {
        let name = format!("connector-{number}");
        worker.read(&name, held(20, number));
        worker.wanted.push(unit(&name, NO_SET));
    }

    worker.fold();
    worker.wait(250);
    let before = worker.plane.reconciliations;

    worker.now += 1_500;
    worker.step(Event::Tick);
    worker.catch_up();

    assert_eq!(worker.plane.reconciliations, before);
}

#[test]
fn late_record_does_not_revive_evicted_incarnation() {
    let mut worker = Scenario::joined();
    let late_record = worker.members.remove(0);
    worker.fold();

    worker.members.push(late_record);

    assert_eq!(worker.fold(), NO_ACTIONS);
    assert_eq!(worker.plane.incarnation(), None);
    assert_eq!(worker.wait(1_250), ["join"]);
}
