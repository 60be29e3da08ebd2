//! Tests that a worker probes the right members of the group, and evicts only those that have failed. The failed
//! probes here find the process gone. `slowness` has the tests for silent members.

use super::*;
use crate::protocol::Peer;

fn peer(incarnation: i64, leased: bool, late: bool) -> Peer {
    Peer { incarnation: Incarnation(incarnation), late, leased, config: 0, status: Vec::new() }
}

/// A worker that joined while cut off from live members would evict all of them.
#[test]
fn joins_once_a_neighbour_responds() {
    let mut worker = Scenario::new();
    worker.report_java_group(false);
    // This worker is "me", so its successors are "n" and "o". Each incarnation is 3 plus the letter's ASCII code.
    worker.members = ["a", "n", "o", "z"].map(|id| member(id, 3 + i64::from(id.as_bytes()[0]), Nonce(99))).into();
    worker.fold();
    assert_eq!(worker.catch_up(), ["probe n 113", "probe o 114"], "the successors in the ring are probed");
    assert_eq!(worker.complete_probe("n", 113, GONE), NO_ACTIONS);
    assert_eq!(
        worker.complete_probe("o", 114, ALIVE),
        NO_ACTIONS,
        "another worker may have a lease based on an older view"
    );
    worker.wait(1099);
    let output = worker.wait(1);
    assert!(output.contains(&"join".to_owned()), "{output:?}");
}

impl Scenario {
    /// Fails the pending probe and its two retries. Returns the actions that follow the third failure.
    pub(super) fn fail_direct_probes(&mut self, id: &str, incarnation: i64) -> Vec<String> {
        let probe = format!("probe {id} {incarnation}");
        for _ in 0..2 {
            assert_eq!(self.complete_probe(id, incarnation, GONE), NO_ACTIONS);
            assert_eq!(self.wait(100), [probe.as_str()]);
        }
        self.complete_probe(id, incarnation, GONE)
    }

    /// Fails all probes of the given members for one second. Returns the actions other than probes.
    pub(super) fn fail_probes(&mut self, mut output: Vec<String>, ids: &[(&str, i64)]) -> Vec<String> {
        let mut other_actions = Vec::new();
        for _ in 0..20 {
            let (probes, others) = output.into_iter().partition::<Vec<_>, _>(|output| output.starts_with("probe"));
            other_actions.extend(others);
            output = Vec::new();
            for (id, incarnation) in ids {
                if probes.iter().any(|probe| probe.starts_with(&format!("probe {id} "))) {
                    output.extend(self.complete_probe(id, *incarnation, GONE));
                }
            }
            output.extend(self.wait(50));
        }
        other_actions
    }

    /// Delivers a gossip update with each live peer's incarnation and whether it has a lease, and acknowledges any
    /// write checks that it triggers.
    pub(super) fn gossip(&mut self, peers: &[(i64, bool)]) -> Vec<String> {
        let output = self.gossip_without_acks(peers);
        let (write_checks, mut others) =
            output.into_iter().partition::<Vec<_>, _>(|output| output.starts_with("nothing"));
        others.extend(write_checks.iter().flat_map(|write_check| self.ack(write_check)));
        others
    }

    pub(super) fn gossip_without_acks(&mut self, peers: &[(i64, bool)]) -> Vec<String> {
        self.step(Event::Peers(peers.iter().map(|(incarnation, leased)| peer(*incarnation, *leased, false)).collect()))
    }

    /// Reports `n`, `o` and `p` as alive by gossip, with late heartbeats for the given incarnations.
    fn gossip_late(&mut self, late: &[i64]) -> Vec<String> {
        self.step(Event::Peers(
            [20, 21, 22].map(|incarnation| peer(incarnation, true, late.contains(&incarnation))).into(),
        ))
    }

    /// Returns an idle member whose peers have all responded to probes.
    pub(super) fn with_peers(ids: &[(&str, i64)]) -> Self {
        let mut worker = Scenario::joined();
        worker.members.extend(ids.iter().map(|(id, incarnation)| member(id, *incarnation, Nonce(99))));
        worker.fold();
        for (id, incarnation) in ids {
            worker.complete_probe(id, *incarnation, ALIVE);
        }
        worker
    }
}

#[test]
fn overwrites_record_of_dead_process_with_same_id() {
    let mut worker = Scenario::new();
    worker.report_java_group(false);
    worker.members = vec![Member { address: Some("here".into()), ..member("me", 3, Nonce(99)) }];
    worker.fold();
    worker.catch_up();
    assert_eq!(worker.fail_direct_probes("me", 3), ["join after 3"]);
    assert_eq!(worker.fold_own_record(INCARNATION), ["joined 7"]);
}

#[test]
fn evicts_dead_neighbour_only_after_joining() {
    let mut worker = Scenario::new();
    worker.report_java_group(false);
    worker.members = vec![member("other", 3, Nonce(99))];
    worker.fold();
    worker.catch_up();
    assert_eq!(worker.fail_direct_probes("other", 3), NO_ACTIONS, "no member is alive");
    assert_eq!(worker.wait(1250), ["probe other 3", "join"], "a dead member is still probed in case it recovers");
    worker.complete_probe("other", 3, GONE);
    assert_eq!(
        worker.fold_own_record(INCARNATION),
        ["joined 7", "tombstone other 3"],
        "the probes before the first join count"
    );
    assert_eq!(worker.time_out("tombstone other 3"), NO_ACTIONS);
    assert_eq!(worker.wait(1000), ["probe other 3"], "the member is probed again before the next eviction attempt");
    assert_eq!(worker.fail_direct_probes("other", 3), ["tombstone other 3"]);
    assert_eq!(worker.ack("tombstone other 3"), NO_ACTIONS, "the tombstone is acknowledged but not folded yet");
    worker.members.retain(|member| member.id == "me".into());
    assert_eq!(worker.fold(), NO_ACTIONS);
}

#[test]
fn probes_indirectly_before_evicting() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
    let report_probe = |worker: &mut Scenario, result| {
        worker.step(Event::ProbeCompleted {
            worker: "n".into(),
            incarnation: Incarnation(20),
            result,
            replacement_age: None,
        })
    };
    // When `n` falls silent the other members are probed too, and they respond.
    let fail_direct_probes = |worker: &mut Scenario| {
        for _ in 0..2 {
            assert_eq!(
                report_probe(worker, ProbeResult::Gone).iter().filter(|output| output.contains("probe n")).count(),
                0
            );
            worker.complete_probe("o", 21, ALIVE);
            assert!(worker.wait(100).contains(&"probe n 20".to_owned()));
        }
        report_probe(worker, ProbeResult::Gone)
    };
    assert_eq!(worker.wait(1000), ["probe n 20", "probe o 21"]);
    worker.complete_probe("o", 21, ALIVE);
    assert_eq!(fail_direct_probes(&mut worker), ["probe n 20 via o", "probe n 20 via p"]);
    assert_eq!(report_probe(&mut worker, ProbeResult::NotReached), NO_ACTIONS);
    assert_eq!(
        report_probe(&mut worker, ProbeResult::Alive),
        NO_ACTIONS,
        "only the link is broken, and the worker is alive"
    );
    assert!(worker.wait(1000).contains(&"probe n 20".to_owned()), "direct probes resume");
    worker.complete_probe("o", 21, ALIVE);
    assert_eq!(fail_direct_probes(&mut worker), ["probe n 20 via o", "probe n 20 via p"]);
    assert_eq!(report_probe(&mut worker, ProbeResult::NotReached), NO_ACTIONS);
    assert_eq!(report_probe(&mut worker, ProbeResult::Gone), ["tombstone n 20"]);
}

impl Scenario {
    fn report_probe_of_n(&mut self, result: ProbeResult) -> Vec<String> {
        self.step(Event::ProbeCompleted {
            worker: "n".into(),
            incarnation: Incarnation(20),
            result,
            replacement_age: None,
        })
    }
}

/// Every probe of a dead machine runs until its timeout, so sequential rounds would be slow.
#[test]
fn member_lost_by_gossip_is_probed_directly_and_indirectly_together() {
    let others = ["probe n 20 via o", "probe n 20 via p"];
    for is_already_probed in [false, true] {
        let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
        worker.gossip(&[(20, LEASED), (21, LEASED), (22, LEASED)]);
        let mut output = if is_already_probed { worker.wait(1000) } else { Vec::new() };
        output.extend(worker.gossip(&[(21, LEASED), (22, LEASED)]));
        assert_eq!(output.iter().filter(|output| *output == "probe n 20").count(), 1);
        assert!(others.iter().all(|other| output.iter().any(|output| output == other)), "{output:?}");
        worker.complete_probe("o", 21, ALIVE);
        worker.complete_probe("p", 22, ALIVE);
        worker.report_probe_of_n(ProbeResult::NotReached);
        worker.report_probe_of_n(ProbeResult::Gone);
        assert_eq!(worker.report_probe_of_n(ProbeResult::NotReached), ["tombstone n 20"]);
    }
}

/// Gossip needs most of a second to detect a dead machine, and each probe of it takes more than another second.
#[test]
fn probes_of_late_member_count_when_gossip_loses_it() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
    assert_eq!(worker.gossip_late(&[]), NO_ACTIONS);
    assert_eq!(worker.gossip_late(&[20]), ["probe n 20", "probe n 20 via o", "probe n 20 via p"]);
    let output = worker.gossip(&[(21, LEASED), (22, LEASED)]);
    assert!(output.iter().all(|output| !output.starts_with("probe n")), "{output:?}");
    worker.complete_probe("p", 22, ALIVE);
    worker.report_probe_of_n(ProbeResult::Gone);
    worker.report_probe_of_n(ProbeResult::NotReached);
    assert_eq!(worker.report_probe_of_n(ProbeResult::NotReached), ["tombstone n 20"]);
}

#[test]
fn late_member_is_not_evicted_after_one_failed_round() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
    worker.gossip_late(&[20]);
    for result in [ProbeResult::Gone, ProbeResult::NotReached, ProbeResult::NotReached] {
        let output = worker.report_probe_of_n(result);
        assert!(!output.contains(&"tombstone n 20".to_owned()), "{result:?}: {output:?}");
    }
    worker.complete_probe("o", 21, ALIVE);
    assert_eq!(worker.wait(100), ["probe n 20", "probe n 20 via o", "probe n 20 via p"]);
    assert_eq!(worker.gossip_late(&[]), NO_ACTIONS, "the member was only busy");
    assert_eq!(worker.report_probe_of_n(ProbeResult::Alive), NO_ACTIONS);
}

#[test]
fn responsive_late_member_is_probed_once() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
    assert_eq!(worker.gossip_late(&[20]).len(), 3);
    for _ in 0..3 {
        assert_eq!(worker.report_probe_of_n(ProbeResult::Alive), NO_ACTIONS);
    }
    assert_eq!(worker.gossip_late(&[20]), NO_ACTIONS, "an update about another member triggers no new probe");
    worker.gossip_late(&[]);
    assert_eq!(worker.gossip_late(&[20]).len(), 3, "the member has become late again");
}

#[test]
fn one_successful_probe_prevents_eviction() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
    worker.gossip(&[(20, LEASED), (21, LEASED), (22, LEASED)]);
    worker.gossip(&[(21, LEASED), (22, LEASED)]);
    for result in [ProbeResult::NotReached, ProbeResult::Alive, ProbeResult::Gone] {
        worker.report_probe_of_n(result);
        worker.complete_probe("o", 21, ALIVE);
    }
    assert_eq!(worker.catch_up(), NO_ACTIONS);
    assert!(worker.wait(1000).contains(&"probe n 20".to_owned()), "the next probe follows the usual pause");
}

/// Evictions are one second apart, and the successors in the ring may change in between.
#[test]
fn member_is_probed_again_when_it_becomes_watched_again() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("p", 22), ("q", 23)]);
    worker.gossip(&[(20, LEASED), (22, LEASED), (23, LEASED)]);
    worker.gossip(&[(23, LEASED)]);
    worker.complete_probe("q", 23, ALIVE);
    // Each member gets one direct probe and two indirect probes.
    for (id, incarnation) in [("n", 20), ("p", 22)].into_iter().flat_map(|dead| [dead; 3]) {
        worker.complete_probe(id, incarnation, GONE);
    }
    let is_pending = |output: &str| worker.pending.iter().any(|(pending, _)| pending == output);
    assert!(is_pending("tombstone n 20") && !is_pending("tombstone p 22"), "{:?}", worker.pending);
    let join = |id: &str, incarnation| member(id, incarnation, Nonce(99));
    worker.members.retain(|member| member.id != "n".into());
    worker.members.extend([join("n1", 30), join("n2", 31)]);
    worker.gossip(&[(22, LEASED), (23, LEASED), (30, LEASED), (31, LEASED)]);
    worker.fold();
    worker.complete_probe("n1", 30, ALIVE);
    worker.complete_probe("n2", 31, ALIVE);
    worker.wait(1000);

    // Timely heartbeats would prevent the eviction whatever the old probes found.
    worker.gossip(&[(23, LEASED), (30, LEASED), (31, LEASED)]);
    worker.members.retain(|member| member.id != "n1".into());

    let output = worker.fold();
    assert!(output.contains(&"probe p 22".to_owned()), "{output:?}");
    assert!(!output.contains(&"tombstone p 22".to_owned()), "{output:?}");
}

/// A probe without a result counts as failed.
#[test]
fn probes_without_result_time_out() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
    worker.gossip(&[(20, LEASED), (21, LEASED), (22, LEASED)]);
    worker.wait(1000);
    worker.gossip(&[(21, LEASED), (22, LEASED)]);
    worker.complete_probe("o", 21, ALIVE);
    worker.report_probe_of_n(GONE);
    worker.catch_up();
    let output: Vec<String> = (0..5).flat_map(|_| worker.wait(1000)).collect();
    assert!(output.contains(&"tombstone n 20".to_owned()), "{output:?}");
}

#[test]
fn lost_member_is_probed_twice_without_relays() {
    let mut worker = Scenario::with_peers(&[("n", 20)]);
    worker.gossip(&[(20, LEASED)]);
    assert_eq!(worker.gossip(&[]), ["probe n 20"]);
    assert_eq!(worker.report_probe_of_n(ProbeResult::Gone), NO_ACTIONS);
    assert_eq!(worker.wait(100), ["probe n 20"]);
    assert_eq!(worker.report_probe_of_n(ProbeResult::Gone), ["tombstone n 20"]);
}

#[test]
fn failed_probe_triggers_probes_of_other_members() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21)]);
    worker.now += 500;
    worker.step(Event::Suspected { incarnation: Incarnation(20) });
    assert_eq!(worker.complete_probe("n", 20, GONE), ["probe o 21"]);
    assert_eq!(worker.complete_probe("o", 21, ALIVE), NO_ACTIONS);
}

/// A dead process closes its connections and rejects new ones. A restarting proxy does the same, but only briefly.
#[test]
fn second_round_after_disconnect_includes_indirect_probes() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
    assert_eq!(worker.step(Event::Suspected { incarnation: Incarnation(20) }), ["probe n 20"]);
    assert_eq!(worker.report_probe_of_n(ProbeResult::Gone), ["probe o 21"]);
    assert_eq!(worker.wait(99), NO_ACTIONS, "the member may respond to the next probe");
    assert_eq!(worker.wait(1), ["probe n 20", "probe n 20 via o", "probe n 20 via p"]);
    assert_eq!(worker.report_probe_of_n(ProbeResult::Gone), NO_ACTIONS);
    assert_eq!(worker.report_probe_of_n(ProbeResult::NotReached), NO_ACTIONS);
    assert_eq!(worker.report_probe_of_n(ProbeResult::NotReached), ["tombstone n 20"]);
}

#[test]
fn disconnected_member_survives_if_relay_reaches_it() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22)]);
    worker.step(Event::Suspected { incarnation: Incarnation(20) });
    worker.report_probe_of_n(ProbeResult::Gone);
    worker.wait(100);
    for result in [ProbeResult::Gone, ProbeResult::Alive, ProbeResult::NotReached] {
        assert_eq!(worker.report_probe_of_n(result), NO_ACTIONS, "{result:?}");
    }
    worker.complete_probe("o", 21, ALIVE);
    let output = worker.wait(1000);
    assert!(output.contains(&"probe n 20".to_owned()), "{output:?}");
    assert!(
        !worker.report_probe_of_n(ProbeResult::Gone).contains(&"probe n 20 via o".to_owned()),
        "the member has responded since the disconnect"
    );
    assert!(!worker.wait(100).contains(&"probe n 20 via o".to_owned()), "three direct rounds come first again");
}

#[test]
fn disconnected_member_is_probed_three_times_without_relays() {
    let mut worker = Scenario::with_peers(&[("n", 20)]);
    assert_eq!(worker.step(Event::Suspected { incarnation: Incarnation(20) }), ["probe n 20"]);
    assert_eq!(worker.fail_direct_probes("n", 20), ["tombstone n 20"]);
}

#[test]
fn rejected_connections_evict_member_only_once_heartbeats_are_late() {
    let mut worker = Scenario::with_peers(&[("n", 20)]);
    worker.gossip_late(&[]);
    worker.step(Event::Suspected { incarnation: Incarnation(20) });

    assert_eq!(worker.fail_direct_probes("n", 20), NO_ACTIONS);
    assert_eq!(worker.gossip_late(&[20]), ["tombstone n 20"]);
}

#[test]
fn large_group_evicts_exited_member_before_heartbeats_are_late() {
    let peers: Vec<_> = ["n", "o", "p", "q", "r", "s", "t", "u"].into_iter().zip(20..).collect();
    let mut worker = Scenario::with_peers(&peers);
    worker.gossip_late(&[]);
    worker.step(Event::Suspected { incarnation: Incarnation(20) });

    worker.report_probe_of_n(GONE);
    worker.wait(100);
    worker.report_probe_of_n(GONE);
    worker.report_probe_of_n(ProbeResult::NotReached);

    assert_eq!(worker.report_probe_of_n(ProbeResult::NotReached), ["tombstone n 20"]);
}

#[test]
fn suspected_member_is_probed_immediately() {
    let mut worker = Scenario::with_peers(&[("n", 20)]);
    worker.catch_up();
    assert_eq!(worker.step(Event::Suspected { incarnation: Incarnation(20) }), ["probe n 20"]);
    assert_eq!(
        worker.step(Event::Suspected { incarnation: Incarnation(20) }),
        NO_ACTIONS,
        "a probe is already in flight"
    );
    assert_eq!(
        worker.step(Event::Suspected { incarnation: Incarnation(99) }),
        NO_ACTIONS,
        "the incarnation is unknown"
    );
    assert_eq!(worker.complete_probe("n", 20, ALIVE), NO_ACTIONS);
}

#[test]
fn lost_members_are_watched_in_addition_to_neighbours() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21), ("p", 22), ("q", 23)]);
    assert_eq!(worker.gossip(&[(20, LEASED), (21, LEASED), (22, LEASED)]), NO_ACTIONS);
    let output = worker.gossip(&[(22, LEASED)]);
    let direct: Vec<&String> = output.iter().filter(|output| !output.contains(" via ")).collect();
    assert_eq!(direct, ["probe n 20", "probe o 21", "probe p 22", "probe q 23"], "p and q are the two live neighbours");
    for (id, incarnation) in [("n", 20), ("o", 21), ("p", 22), ("q", 23)] {
        for _ in 0..3 {
            worker.complete_probe(id, incarnation, ALIVE);
        }
    }
    assert_eq!(worker.gossip(&[(20, LEASED), (21, LEASED)]), NO_ACTIONS);
    let mut output = worker.wait(1000);
    output.retain(|output| !output.starts_with("nothing"));
    assert_eq!(output, ["probe n 20", "probe o 21"]);
}

/// In an idle cluster, no gossip update follows when a member's record is read.
#[test]
fn detects_loss_of_member_that_gossiped_before_its_record_was_read() {
    let mut worker = Scenario::with_peers(&[("n", 20), ("o", 21)]);
    worker.gossip(&[(20, LEASED), (21, LEASED), (22, LEASED)]);
    worker.members.push(member("p", 22, Nonce(99)));
    worker.fold();
    let output = worker.gossip(&[(20, LEASED)]);
    assert!(output.contains(&"probe p 22".to_owned()), "p is probed in addition to o, which is also lost: {output:?}");
}

#[test]
fn leased_worker_evicts_member_without_lease() {
    let mut worker = Scenario::with_peers(&[("n", 20)]);
    let respond_for_seconds = |worker: &mut Scenario, seconds| {
        let mut output = Vec::new();
        for _ in 0..seconds {
            output.extend(worker.wait(1000).into_iter().filter(|output| !output.starts_with("probe")));
            worker.complete_probe("n", 20, ALIVE);
        }
        output
    };
    worker.gossip(&[(20, UNLEASED)]);
    // Time in which this worker has no lease does not count, because Kafka may be unavailable to all workers.
    worker.now += 60_000;
    worker.gossip(&[(20, UNLEASED)]);
    worker.catch_up();
    assert_eq!(respond_for_seconds(&mut worker, 9), NO_ACTIONS);
    worker.gossip(&[(20, LEASED)]);
    worker.gossip(&[(20, UNLEASED)]);
    assert_eq!(respond_for_seconds(&mut worker, 9), NO_ACTIONS, "the member briefly had a lease");
    assert_eq!(respond_for_seconds(&mut worker, 1), ["tombstone n 20"]);
}

#[test]
fn isolated_worker_delays_evictions() {
    let ids = [("n", 20), ("o", 21)];
    let mut worker = Scenario::with_peers(&ids);
    worker.catch_up();
    let output = worker.wait(1000);
    assert_eq!(worker.fail_probes(output, &ids), NO_ACTIONS);
    let output = worker.wait(1000);
    assert_eq!(worker.fail_probes(output, &ids), ["tombstone n 20"]);
}

#[test]
fn reconnected_worker_probes_again_before_evicting() {
    let ids = [("n", 20), ("o", 21)];
    let mut worker = Scenario::with_peers(&ids);
    worker.gossip(&[(20, LEASED), (21, LEASED)]);
    let output = worker.wait(1000);
    assert_eq!(worker.fail_probes(output, &ids), NO_ACTIONS);
    assert!(worker.wait(1000).contains(&"probe o 21".to_owned()));
    let output = worker.complete_probe("o", 21, ALIVE);
    assert_eq!(output, ["probe n 20"], "the earlier verdict was reached while this worker was cut off");
    assert_eq!(worker.fail_probes(output, &[("n", 20)]), NO_ACTIONS, "its heartbeats are on time");

    let mut output = worker.gossip_late(&[20]);
    output.retain(|action| !action.starts_with("probe"));
    assert_eq!(output, ["tombstone n 20"]);
}

#[test]
fn isolated_worker_never_evicts_gossiping_member() {
    let ids = [("n", 20), ("o", 21)];
    let mut worker = Scenario::with_peers(&ids);
    worker.gossip(&[(20, LEASED), (21, LEASED)]);
    for _ in 0..5 {
        let output = worker.wait(1000);
        assert_eq!(worker.fail_probes(output, &ids), NO_ACTIONS, "only this worker's outbound connections are broken");
    }
    let output = worker.gossip(&[(21, LEASED)]);
    assert_eq!(worker.fail_probes(output, &ids), ["tombstone n 20"]);
}

#[test]
fn connected_worker_evicts_one_member_per_second() {
    let ids = [("n", 20), ("o", 21), ("p", 22)];
    let mut worker = Scenario::with_peers(&ids);
    worker.gossip(&[(20, LEASED), (21, LEASED), (22, LEASED)]);
    worker.gossip(&[(22, LEASED)]);
    let mut output = worker.complete_probe("p", 22, ALIVE);
    output.extend(worker.step(Event::Tick));
    for _ in 0..2 {
        worker.complete_probe("n", 20, GONE);
        worker.complete_probe("o", 21, GONE);
        worker.wait(100);
    }
    worker.complete_probe("n", 20, GONE);
    worker.complete_probe("o", 21, GONE);
    // Members that gossip has lost are the last choice as relays.
    let report_probe = |worker: &mut Scenario, id: &str, incarnation, result| {
        worker.step(Event::ProbeCompleted {
            worker: id.into(),
            incarnation: Incarnation(incarnation),
            result,
            replacement_age: None,
        })
    };
    for (id, incarnation) in [("n", 20), ("o", 21)] {
        report_probe(&mut worker, id, incarnation, ProbeResult::NotReached);
        report_probe(&mut worker, id, incarnation, ProbeResult::Gone);
    }
    let tombstones =
        |worker: &Scenario| worker.pending.iter().filter(|(output, _)| output.starts_with("tombstone")).count();
    assert_eq!(tombstones(&worker), 1, "expected one eviction per second: {:?}", worker.pending);
    assert!(worker.pending.iter().any(|(output, _)| output == "tombstone n 20"), "{:?}", worker.pending);
    let output = worker.wait(1_000);
    assert!(output.contains(&"tombstone o 21".to_owned()), "{output:?}");
}

#[test]
fn evicted_isolated_worker_waits_for_response_before_rejoining() {
    let mut worker = Scenario::with_peers(&[("n", 20)]);
    worker.members.retain(|member| member.id == "n".into());
    worker.fold();
    let ids = [("n", 20)];
    let mut output = Vec::new();
    for _ in 0..10 {
        let more = worker.wait(1000);
        output.extend(worker.fail_probes(more, &ids));
    }
    assert_eq!(output, NO_ACTIONS);
    let probe = (0..8).find_map(|_| worker.wait(250).pop());
    assert_eq!(probe.as_deref(), Some("probe n 20"));
    assert_eq!(worker.complete_probe("n", 20, ALIVE), ["join"]);
}
