//! Tests for the safeguards against unwritable partitions, statuses from another cluster, and members with incompatible
//! settings.

use super::*;

#[test]
fn abandoned_write_ends_lease_until_later_write_is_acknowledged() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    worker.wanted.push(unit("connector-d", NO_SET));
    assert_eq!(worker.fold(), ["claim connector-d #2"]);
    assert_eq!(worker.wait(5000), ["suspend connector-c #1"]);
    let output = worker.time_out("claim connector-d #2");
    assert_eq!(output, ["nothing in 0"], "without a lease, a write check is the only possible write");
    assert_eq!(worker.wait(5000), NO_ACTIONS);
    assert_eq!(worker.time_out("nothing in 0"), ["nothing in 0"]);
    assert_eq!(worker.ack("nothing in 0"), ["resume connector-c #1", "claim connector-d #3"]);
}

/// This worker may be the one that is cut off, together with stale leaders that still serve reads.
#[test]
fn losing_a_member_triggers_write_checks() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    worker.members.push(member("n", 20, Nonce(99)));
    worker.fold();
    worker.gossip_without_acks(&[(20, LEASED)]);
    let output = worker.gossip_without_acks(&[]);
    assert!(
        ["nothing", "nothing in 0"].iter().all(|write_check| output.contains(&(*write_check).to_owned())),
        "{output:?}"
    );
    let suspended = "suspend connector-c #1".to_owned();
    assert!(!worker.wait(3999).contains(&suspended));
    assert!(worker.wait(1).contains(&suspended));
    worker.ack("nothing");
    assert!(worker.ack("nothing in 0").contains(&"resume connector-c #1".to_owned()));
}

/// Another partition may have a different leader, which may be stale.
#[test]
fn acknowledgement_clears_only_its_own_partition() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    worker.wait(250);
    let started_at = Millis(worker.now);
    assert_eq!(worker.step(Event::WriteAbandoned { partition: None, since: started_at }), NO_ACTIONS);
    worker.wanted.push(unit("connector-d", NO_SET));
    assert_eq!(worker.fold(), ["claim connector-d #2"]);
    worker.ack("claim connector-d #2");
    worker.read("connector-d", record(INCARNATION, 2, HELD, 8, NO_SET));
    assert_eq!(worker.wait(4999), ["nothing"], "the write check goes to the config topic");
    assert_eq!(worker.wait(1), ["suspend connector-c #1", "suspend connector-d #2"]);
    assert_eq!(worker.ack("nothing"), ["resume connector-c #1", "resume connector-d #2"]);
}

#[test]
fn rejected_conditional_append_keeps_lease() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    worker.wanted.push(unit("connector-d", NO_SET));
    worker.fold();
    // This test uses a claim instead of a compare-and-append, because rejections are handled in the same way for all
    // writes.
    let token = worker.token("claim connector-d #2");
    worker.step(Event::AppendFailed { token, failure: AppendFailure::Rejected, error: "no".into() });
    let output = worker.wait(500);
    assert_eq!(output, ["claim connector-d #3"]);
    worker.ack("claim connector-d #3");
    worker.read("connector-d", record(INCARNATION, 3, HELD, 8, NO_SET));
    assert!(worker.wait(6000).iter().all(|output| !output.starts_with("suspend")));
}

/// Otherwise a single unwritable partition, for example one with too few replicas, would stop the units of all
/// partitions.
#[test]
fn unwritable_partition_suspends_only_its_own_units() {
    for (partition, suspends) in [(1, false), (0, true)] {
        let mut worker = Scenario::running("connector-c", NO_SET);
        worker.wait(250);
        worker.step(Event::WriteAbandoned { partition: Some(partition), since: Millis(worker.now) });
        let output = [worker.wait(4999), worker.wait(1)].concat();
        let write_check = format!("nothing in {partition}");
        assert!(output.contains(&write_check), "{output:?}");
        assert_eq!(output.contains(&"suspend connector-c #1".to_owned()), suspends, "{output:?}");
        assert!(!worker.plane.is_leased(Millis(worker.now)), "the worker reports that it has no lease");
        assert!(worker.plane.is_following_log(Millis(worker.now)), "the worker is not evicted for this");
        let again = [worker.time_out(&write_check), worker.wait(2000)].concat();
        assert_eq!(again, [write_check.as_str()], "the write check is repeated once");
        assert_eq!(worker.ack(&write_check).contains(&"resume connector-c #1".to_owned()), suspends);
    }
}

#[test]
fn statuses_from_another_cluster_do_not_block_units() {
    let mut worker = Scenario::joined();
    worker.read("connector-old", record(3, 1, RELEASED, 5000, NO_SET));
    worker.read("connector-c", record(3, 1, RELEASED, 4000, NO_SET));
    worker.wanted = vec![unit("connector-c", NO_SET), unit("connector-d", NO_SET)];
    assert_eq!(worker.fold(), ["claim connector-d #1"]);
    worker.ack("claim connector-d #1");
    assert_eq!(
        worker.read("connector-d", record(INCARNATION, 1, HELD, 8, NO_SET)),
        NO_ACTIONS,
        "this worker may be lagging"
    );
    assert_eq!(
        worker.wait(1750),
        NO_ACTIONS,
        "the end offset may come from a stale leader, and gossip needs time to expose it"
    );
    let output = worker.wait(500);
    assert_eq!(output[0], "foreign connector-c @4000 of 2", "{output:?}");
    for expected in ["start connector-d #1", "claim connector-c #2"] {
        assert!(output.iter().any(|output| output == expected), "{expected}: {output:?}");
    }
}

#[test]
fn outdated_end_offset_does_not_mark_status_as_foreign() {
    let mut worker = Scenario::joined();
    worker.read("connector-c", record(3, 1, RELEASED, 4000, NO_SET));
    worker.wanted = vec![unit("connector-c", NO_SET)];
    assert_eq!(worker.fold(), NO_ACTIONS);
    assert_eq!(worker.wait(1750), NO_ACTIONS);
    worker.now += 250;
    assert_eq!(worker.step(Event::Tick), NO_ACTIONS, "the worker sends one more request and then stalls");
    let token = worker.request_token.expect("end offsets were requested");
    worker.now += 1000;
    let (config, status) = (worker.config, vec![worker.status]);
    assert_eq!(worker.step(Event::EndOffsets { token, config, status }), NO_ACTIONS);
    assert_eq!(worker.wait(250), ["foreign connector-c @4000 of 1", "claim connector-c #1"]);
}

/// The worker reads the config topic from a stale leader, and gossip does not expose it.
#[test]
fn replacing_ignored_claim_still_waits_for_its_holder() {
    let mut worker = Scenario::joined();
    worker.read("connector-c", record(3, 1, HELD, 4000, NO_SET));
    worker.wanted = vec![unit("connector-c", NO_SET)];
    assert_eq!(worker.fold(), NO_ACTIONS);
    assert_eq!(worker.wait(2250), ["foreign connector-c @4000 of 1", "claim connector-c #1"]);
    assert_eq!(worker.wait(1500), NO_ACTIONS, "the claim is still in flight");
    worker.ack("claim connector-c #1");
    assert_eq!(worker.read("connector-c", held(INCARNATION, 1)), NO_ACTIONS);
    assert_eq!(worker.wait(1099), NO_ACTIONS, "the previous holder may not have read the new claim yet");
    assert_eq!(worker.wait(1), ["start connector-c #1"]);
}

/// Returns a worker that has just claimed a unit from an evicted member. That member had the given fence timeout and
/// may still be running the unit.
fn contested(fence_ms: Option<u64>) -> Scenario {
    let mut worker = Scenario::joined();
    worker.members.push(Member { fence_ms, ..member("other", 3, Nonce(99)) });
    worker.wanted = vec![unit("connector-c", NO_SET)];
    worker.fold();
    worker.read("connector-c", held(3, 1));
    worker.members.pop();
    assert_eq!(worker.fold(), ["claim connector-c #1"]);
    worker.ack("claim connector-c #1");
    assert_eq!(worker.read("connector-c", held(INCARNATION, 1)), NO_ACTIONS);
    worker
}

#[test]
fn contested_claim_is_released_only_after_previous_lease_expires() {
    let mut worker = contested(None);
    assert_eq!(worker.step(Event::Shutdown { deadline: Millis(worker.now + 20_000) }), ["draining"]);
    worker.ack("draining");
    worker.members[0].state = MemberState::Draining;
    worker.fold();
    assert_eq!(worker.wait(1099), NO_ACTIONS, "the previous holder may still be running the unit");
    let release = format!("release connector-c #1 at {}", worker.config - 1);
    assert_eq!(worker.wait(1), [release.as_str()]);
}

#[test]
fn exits_if_member_has_different_fence_timeout() {
    let try_to_join = |theirs: Option<u64>| {
        let mut worker = Scenario::new();
        worker.report_java_group(false);
        worker.members = vec![Member { fence_ms: theirs, ..member("other", 3, Nonce(99)) }];
        worker.fold();
        worker.catch_up();
        let mut output = worker.complete_probe("other", 3, ALIVE);
        output.extend(worker.wait(1250));
        output
    };
    assert!(try_to_join(Some(1000)).contains(&"join".to_owned()));
    assert!(try_to_join(None).contains(&"join".to_owned()), "the member's record has no fence timeout");
    let output = try_to_join(Some(5000));
    let expected = "exit: worker other has worker.fence.timeout.ms=5000, but this worker has 1000";
    assert!(output.len() == 1 && output[0].starts_with(expected), "{output:?}");
}

#[test]
fn exits_if_group_is_full() {
    let try_to_join = |others: usize| {
        let mut worker = Scenario::new();
        worker.report_java_group(false);
        worker.members = (0..others).map(|other| member(&format!("n{other}"), 20 + other as i64, Nonce(99))).collect();
        worker.fold();
        worker.catch_up();
        let mut output = worker.complete_probe("n0", 20, ALIVE);
        output.extend(worker.wait(1250));
        output.retain(|output| !output.starts_with("probe"));
        output
    };
    assert_eq!(try_to_join(4), ["join"]);
    let output = try_to_join(5);
    assert!(output.len() == 1 && output[0].starts_with("exit: the group has 5 members"), "{output:?}");
}

fn outdated_member() -> Member {
    Member { outdated_version: Some("0.5.0".into()), ..member("other", 3, Nonce(99)) }
}

const OUTDATED_MEMBER_EXIT: &str = "exit: worker other runs connect-node 0.5.0, which is too old";

#[test]
fn joins_beside_an_outdated_member_only_if_that_is_dead() {
    let try_to_join = |result| {
        let mut worker = Scenario::new();
        worker.report_java_group(false);
        worker.members = vec![outdated_member()];
        worker.fold();
        worker.catch_up();

        let mut output = worker.wait(1250);
        for _ in 0..3 {
            output.extend(worker.complete_probe("other", 3, result));
            output.extend(worker.wait(250));
        }
        output.retain(|action| !action.starts_with("probe"));
        (worker, output)
    };

    let (_, output) = try_to_join(ALIVE);
    assert!(output.len() == 1 && output[0].starts_with(OUTDATED_MEMBER_EXIT), "{output:?}");

    let (mut worker, output) = try_to_join(GONE);
    assert_eq!(output, ["join"]);
    worker.ack("join");
    assert!(!worker.fold_own_record(INCARNATION).iter().any(|action| action.starts_with("exit")));
}

#[test]
fn stops_its_units_and_exits_if_an_outdated_member_joins() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    worker.members.push(Member { incarnation: Incarnation(30), ..outdated_member() });

    let output = worker.fold();

    assert!(
        matches!(&output[..], [stop, exit] if stop == "kill connector-c #1" && exit.starts_with(OUTDATED_MEMBER_EXIT))
    );
}

fn foreign_member(id: &str, incarnation: i64) -> Member {
    Member { group_id: Some("theirs".into()), ..member(id, incarnation, Nonce(99)) }
}

const FOREIGN_GROUP_EXIT: &str =
    "exit: config.storage.topic is used by group.id=theirs (worker other), but this worker has group.id=ours";

#[test]
fn exits_if_worker_of_another_group_is_alive() {
    let mut worker = Scenario::new();
    worker.report_java_group(false);
    worker.members = vec![foreign_member("other", 3)];
    worker.fold();
    worker.catch_up();
    let output = worker.complete_probe("other", 3, ALIVE);
    assert!(output.len() == 1 && output[0].starts_with(FOREIGN_GROUP_EXIT), "{output:?}");
}

#[test]
fn takes_over_topics_of_dead_group() {
    let mut worker = Scenario::new();
    worker.report_java_group(false);
    worker.members = vec![foreign_member("other", 3)];
    worker.fold();
    worker.catch_up();
    for _ in 0..3 {
        worker.complete_probe("other", 3, NO_RESPONSE);
        worker.wait(100);
    }
    let output: Vec<String> = (0..6).flat_map(|_| worker.wait(250)).collect();
    assert!(output.contains(&"join".to_owned()), "{output:?}");
    assert!(worker.fold_own_record(INCARNATION).contains(&"joined 7".to_owned()));
}

/// Neither worker has read the other's record when it joins.
#[test]
fn later_of_two_concurrently_starting_groups_exits() {
    let mut worker = Scenario::joined();
    worker.members.push(foreign_member("other", INCARNATION + 1));
    assert_eq!(worker.fold(), ["probe other 8"]);
    let mut worker = Scenario::joined();
    worker.members.push(foreign_member("other", INCARNATION - 1));
    let output = worker.fold();
    assert!(output.len() == 1 && output[0].starts_with(FOREIGN_GROUP_EXIT), "{output:?}");
}

/// A dead member may have had a longer fence timeout, and its lease lasts that long.
#[test]
fn takeover_waits_for_longest_fence_timeout() {
    let mut worker = contested(Some(5000));
    assert_eq!(worker.wait(5299), NO_ACTIONS);
    assert_eq!(worker.wait(1), ["start connector-c #1"]);
}

/// The random simulation needs thousands of histories to find this.
#[test]
fn two_sets_run_without_fold_wait() {
    for fold_before_claim in [true, false] {
        let mut worker = Scenario::with_rules(Rules { fold_before_claim, ..Rules::ALL }).join();
        worker.wait(1250);
        worker.wanted = vec![unit("task-c-0", 8)];
        worker.fold();
        worker.ack("claim task-c-0 #1");

        // Another worker has started a task of a set that this worker has not read yet.
        worker.read("task-c-1", record(30, 1, HELD, 40, 40));
        let output = worker.read("task-c-0", record(INCARNATION, 1, HELD, 8, 8));

        assert_eq!(output.contains(&"start task-c-0 #1".to_owned()), !fold_before_claim, "{output:?}");
    }
}
