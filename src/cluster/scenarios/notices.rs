//! Tests the notices that extend a lease when a member cannot be asked for a promise.

use super::extended_leases::{current_member, departure};
use super::*;
use crate::notices::Notice;

const OTHER: i64 = 20;
const NOTICE_MS: u64 = 12_000;

fn only(word: &str, mut output: Vec<String>) -> Vec<String> {
    output.retain(|action| action.starts_with(word));
    output
}

impl Scenario {
    /// Returns a member that runs a unit, beside one other member.
    fn beside_reader() -> Self {
        let mut worker = Scenario::beside(0);

        worker.config = OTHER;
        worker.members.push(current_member("n", OTHER));
        worker.fold();
        worker.confirm_horizon();
        worker.wait(250);

        worker
    }

    /// Returns such a member just after it has sent its first notice, because the other one is unreachable.
    fn notifying() -> Self {
        let mut worker = Scenario::beside_reader();

        assert_eq!(worker.check_address(false), NO_ACTIONS);
        worker.wait(1_500);
        assert_eq!(worker.check_address(false), ["notice 1 for 12000"]);

        worker
    }

    /// Returns a member that has read a notice of the other one, then its eviction, and then its own claim.
    fn taking_over() -> Self {
        let mut worker = Scenario::beside_reader();
        worker.wanted.push(unit("connector-d", NO_SET));
        worker.read("connector-d", held(OTHER, 1));
        worker.read_notice(OTHER, 5, NOTICE_MS);

        worker.members.pop();
        worker.departures.add(departure(OTHER, "elsewhere"));
        worker.fold();
        worker.ack("claim connector-d #2");
        worker.read("connector-d", held(INCARNATION, 2));

        worker
    }

    fn check_address(&mut self, is_reachable: bool) -> Vec<String> {
        self.step(Event::AddressChecked { is_reachable });

        only("notice", self.step(Event::Tick))
    }

    fn read_notice(&mut self, from: i64, number: u64, duration_ms: u64) -> Vec<String> {
        let from = Incarnation(from);
        let notice = Notice { from, number, duration_ms, config: self.config, status: vec![self.status] };

        self.step(Event::NoticeRead(notice));
        self.fold()
    }

    fn remaining_lease_ms(&self) -> u64 {
        self.plane.lease_deadline(0).unwrap().since(Millis(self.now))
    }
}

#[test]
fn notice_counts_after_read_back_and_catch_up_until_it_is_withdrawn() {
    let mut worker = Scenario::notifying();

    worker.read_notice(INCARNATION, 1, NOTICE_MS);
    assert_eq!(worker.remaining_lease_ms(), 1_000);

    assert_eq!(only("notice", worker.wait(4_000)), ["notice 2 for 12000"]);
    assert_eq!(worker.remaining_lease_ms(), NOTICE_MS - 4_000);

    assert_eq!(worker.check_address(true), ["notice 3 for 0"]);
    worker.read_notice(INCARNATION, 2, NOTICE_MS);
    worker.wait(250);
    assert_eq!(worker.remaining_lease_ms(), 1_000);
}

#[test]
fn unanswered_promise_request_leads_to_notice() {
    let mut worker = Scenario::beside_reader();

    assert_eq!(worker.wait_cut_off(700), ["ask n for 1000"]);
    assert_eq!(worker.wait_cut_off(250), ["notice 1 for 12000"]);
    assert_eq!(only("notice", worker.wait(5_000)), ["notice 2 for 12000", "notice 3 for 0"]);
}

#[test]
fn eviction_of_notified_member_does_not_end_extension() {
    let mut worker = Scenario::notifying();
    worker.read_notice(INCARNATION, 1, NOTICE_MS);
    worker.wait(250);

    worker.members.pop();
    worker.fold();

    assert_eq!(worker.remaining_lease_ms(), ISOLATION_MS);
}

#[test]
fn takeover_waits_for_notice() {
    let mut worker = Scenario::taking_over();

    assert_eq!(only("start", worker.wait(12_649)), NO_ACTIONS);
    assert_eq!(only("start", worker.wait(1)), ["start connector-d #2"]);
}

#[test]
fn only_newer_withdrawal_ends_the_wait() {
    let mut worker = Scenario::taking_over();
    worker.wait(2_000);

    assert_eq!(only("start", worker.read_notice(OTHER, 4, 0)), NO_ACTIONS);
    assert_eq!(only("start", worker.read_notice(OTHER, 6, 0)), ["start connector-d #2"]);
}

#[test]
fn confirmed_departure_ends_the_wait() {
    let mut worker = Scenario::taking_over();
    worker.wait(2_000);

    worker.departures.confirm(Incarnation(OTHER));

    assert_eq!(only("start", worker.fold()), ["start connector-d #2"]);
}

#[test]
fn notice_does_not_delay_other_units() {
    let mut worker = Scenario::taking_over();

    worker.wanted.push(unit("connector-e", NO_SET));
    worker.fold();

    assert_eq!(worker.read("connector-e", held(INCARNATION, 3)), ["start connector-e #3"]);
}

#[test]
fn worker_that_reaches_some_member_writes_no_notice_in_advance() {
    let mut worker = Scenario::beside_reader();

    for is_reachable in [false, true].repeat(10) {
        assert_eq!(worker.check_address(is_reachable), NO_ACTIONS);
        worker.wait(500);
    }
}

#[test]
fn notice_covers_member_that_joins_later() {
    let mut worker = Scenario::notifying();
    worker.read_notice(INCARNATION, 1, NOTICE_MS);
    worker.wait(250);

    worker.members.push(current_member("o", worker.config));
    worker.fold();

    assert_eq!(worker.remaining_lease_ms(), ISOLATION_MS);
}

#[test]
fn small_group_keeps_asking_beside_notice() {
    let mut worker = Scenario::notifying();
    worker.read_notice(INCARNATION, 1, NOTICE_MS);
    worker.wait(250);

    assert_eq!(only("ask", worker.wait_cut_off(700)), ["ask n for 1000"]);
}

#[test]
fn large_group_pauses_requests_while_notice_is_recent() {
    let mut worker = Scenario::notifying();
    worker.read_notice(INCARNATION, 1, NOTICE_MS);
    worker.wait(250);

    for number in 0..10 {
        let member = current_member(&format!("o{number}"), worker.config);
        worker.members.push(member);
        worker.fold();
    }

    assert_eq!(only("ask", worker.wait_cut_off(7_000)), NO_ACTIONS);
    assert_eq!(only("ask", worker.wait_cut_off(1_000)).len(), 11);
}

#[test]
fn large_group_writes_notices_while_several_members_join() {
    let mut worker = Scenario::beside_reader();
    let mut join = |number: u32, settled| {
        let member = current_member(&format!("o{number}"), worker.config);
        worker.members.push(Member { settled, ..member });

        only("notice", worker.fold())
    };

    for number in 0..10 {
        assert_eq!(join(number, true), NO_ACTIONS);
    }

    assert_eq!(join(10, false), NO_ACTIONS);
    assert_eq!(join(11, false), ["notice 1 for 12000"]);
}
