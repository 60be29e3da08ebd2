//! Tests for the sink task runner, using the in-memory backend and paused time. The fixture's "script" controls the
//! fake task and records its calls.

mod blocks;
mod commit_timer;
mod error_handling;
mod external_offsets;
mod fixture;
mod flushes;
mod hooks;
mod isolation;
mod lag;
mod prefetch;
mod put_backoff;
mod rate_limit;
mod shared_group;
mod unconfirmed;

use std::time::Duration;

use connect_api::ConnectError;
use connect_api::sink::Offsets;
use tokio::time::Instant;

use self::fixture::{GROUP, SinkFixture, TaskScript, at, offsets, retriable};
use crate::control::Directive;
use crate::phase::Phase;
use crate::stall::StallCause;
use crate::test_converters::GatedChain;
use crate::yielding::yield_stealable;
use connect_backend::BackendError;
use connect_backend::memory::Request;

const SECOND: Duration = Duration::from_secs(1);

// Unresponsive brokers.

#[tokio::test(start_paused = true)]
async fn lost_position_is_reset_when_brokers_recover() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 2);
    fixture.start();
    fixture.wait_until("the first records arrive", |script| script.put_records.len() == 2).await;
    fixture.set_lease(false);
    fixture.advance(2 * SECOND).await;
    fixture.write("t", 0, 5);
    fixture.hooks.truncate_before("t", 0, 4);
    fixture.faults.fail_requests(Request::Bounds, 5, retriable());
    fixture.set_lease(true);
    fixture.wait_until("the remaining records arrive", |script| script.offsets_of("t", 0) == [0, 1, 4, 5, 6]).await;

    fixture.advance(620 * SECOND).await;
    let [(name, _, message)] = &fixture.phase.stall_reasons.health().tables().marks()[..] else { panic!("no mark") };
    assert!(name == "t-0" && message.starts_with("the offsets 2 to 3 were skipped"), "{name}: {message}");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stop_does_not_wait_for_brokers() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.faults.set_down(true);
    fixture.start();
    fixture.advance(SECOND).await;
    assert!(fixture.stop().await < 3 * SECOND, "stop waited for the topic list");

    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    // An open transaction with an offset commit makes the request for the committed offsets wait.
    let (settings, id) = (Default::default(), "open");
    let writer = fixture.backend.transactional_writer(&settings, id, SECOND).await.unwrap();
    writer.begin().unwrap();
    writer.send_offsets("connect-rig", &[(at("t", 0), 0)]).await.unwrap();
    fixture.start();
    fixture.advance(SECOND).await;
    assert!(fixture.stop().await < 3 * SECOND, "stop waited for the committed offsets");
}

#[tokio::test(start_paused = true)]
async fn remote_chain_respects_pause_and_stop() {
    let mut fixture = SinkFixture::new(&["t"]);
    let chain = GatedChain::default();
    fixture.chain = Some(Box::new(chain.clone()));
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 2);
    fixture.start();
    fixture.advance(SECOND).await;
    fixture.set_directive(Directive::Pause);
    chain.release_batch();
    fixture.advance(SECOND).await;
    assert_eq!(fixture.script().put_calls, 0, "a paused task receives no records");
    fixture.set_directive(Directive::Run);
    fixture.wait_until("the batch is put", |script| script.offsets_of("t", 0) == [0, 1]).await;
    fixture.write("t", 0, 1);
    fixture.advance(SECOND).await;
    assert!(fixture.stop().await < 2 * SECOND, "stop waited for the chain");
    assert_eq!(fixture.committed("t", 0).await, Some(2), "the next run reads the last record");
}

#[tokio::test(start_paused = true)]
async fn outage_at_startup_does_not_fail_the_task() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    for request in [Request::Topics, Request::Committed, Request::Bounds] {
        fixture.faults.fail_requests(request, 4, retriable());
    }
    fixture.start();
    fixture.wait_until("the record arrives", |script| script.put_records.len() == 1).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn lag_counts_records_after_the_last_put() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 600);
    fixture.script().put_results = [Ok(()), Err(ConnectError::retriable("later"))].into();
    fixture.script().requested_delay = Some(SECOND);
    fixture.start();
    fixture.wait_until("the second put fails", |script| script.put_calls == 2).await;
    let line = |lag| {
        [format!(r#"kafka_connect_sink_task_records_lag{{connector="rig",task="0",topic="t",partition="0"}} {lag}"#)]
    };
    assert_eq!(fixture.lags(), line(100));
    fixture.wait_until("all records are put", |script| script.put_records.len() == 600).await;
    assert_eq!(fixture.lags(), line(0));
    fixture.stop().await;
}

// Topic creation and deletion.

#[tokio::test(start_paused = true)]
async fn deleted_topic_is_closed_and_others_continue() {
    let mut fixture = SinkFixture::new(&["a", "b"]);
    fixture.create_topic("a", 1).await;
    fixture.create_topic("b", 2).await;
    fixture.write("a", 0, 1);
    fixture.write("b", 1, 1);
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 2).await;
    fixture.delete_topic("b").await;
    fixture.wait_until("b is closed", |script| script.saw("close b-0") && script.saw("close b-1")).await;
    fixture.write("a", 0, 1);
    fixture.wait_until("topic a continues", |script| script.offsets_of("a", 0) == [0, 1]).await;
    let events = fixture.script().events.clone();
    let index_of = |event: &str| events.iter().position(|seen| seen == event).unwrap();
    assert!(index_of("flush b-1=1") < index_of("close b-1"), "the flush precedes the close: {events:?}");
    fixture.stop().await;
    assert_eq!(fixture.script().events.iter().filter(|event| event.starts_with("close b")).count(), 2);
    assert_eq!(fixture.committed("a", 0).await, Some(2));
    assert_eq!(fixture.committed("b", 1).await, None);
}

/// If the deleted topic's offset were committed, the restarted task would resume there and miss the first records of
/// the recreated topic.
#[tokio::test(start_paused = true)]
async fn failure_in_close_commits_nothing_for_recreated_topic() {
    let mut fixture = SinkFixture::new(&["t", "other"]);
    fixture.create_topic("t", 1).await;
    fixture.create_topic("other", 1).await;
    fixture.write("t", 0, 4);
    fixture.write("other", 0, 1);
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 5).await;
    fixture.script().close_results.push_back(Err(ConnectError::fatal("on purpose")));
    fixture.delete_topic("t").await;
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 9);
    let failure = fixture.join().await.unwrap_err();
    assert_eq!((failure.phase, &*failure.message), (Phase::Close, "on purpose"));
    assert_eq!(fixture.committed("t", 0).await, None);
    assert_eq!(fixture.committed("other", 0).await, Some(1), "other partitions are committed as in any shutdown");
    assert_eq!(fixture.script().events.iter().filter(|event| *event == "close t-0").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn recreated_topic_is_read_from_start_even_with_fewer_partitions() {
    for (partitions, records) in [(3, 1), (1, 1), (1, 9)] {
        let mut fixture = SinkFixture::new(&["t", "other"]);
        fixture.create_topic("t", 3).await;
        fixture.create_topic("other", 1).await;
        for partition in 0..3 {
            fixture.write("t", partition, 4);
        }
        fixture.start();
        fixture.wait_until("records arrive", |script| script.put_records.len() == 12).await;
        fixture.commit_until("t", 0, 4).await;
        fixture.delete_topic("t").await;
        fixture.create_topic("t", partitions).await;
        // Simulates a commit that was in flight when the topic was deleted.
        fixture.backend.committed_offsets().commit("connect-rig", &[(at("t", 0), 4)]).await.unwrap();
        fixture.write("t", 0, records);
        let expected: Vec<i64> = (0..4).chain(0..records as i64).collect();
        fixture.wait_until("all new records arrive", |script| script.offsets_of("t", 0) == expected).await;
        fixture.commit_until("t", 0, records as i64).await;
        assert_eq!(fixture.script().offsets_of("t", 0), expected, "the deleted topic's offset is ignored");
        assert!(fixture.script().saw("close t-2"));
        fixture.write("other", 0, 1);
        fixture.wait_until("the other topic continues", |script| script.offsets_of("other", 0) == [0]).await;
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn new_topics_and_partitions_are_opened_without_disturbing_others() {
    let mut fixture = SinkFixture::new(&["t", "late"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.start();
    fixture.wait_until("the first record arrives", |script| script.put_records.len() == 1).await;
    fixture.create_topic("late", 1).await;
    fixture.write("late", 0, 1);
    fixture.wait_until("the late topic is read", |script| script.offsets_of("late", 0) == [0]).await;
    fixture.hooks.add_partitions_up_to("t", 2);
    fixture.write("t", 1, 1);
    fixture.wait_until("the new partition is read", |script| script.offsets_of("t", 1) == [0]).await;
    let opened: Vec<_> = fixture.script().events.iter().filter(|event| event.starts_with("open")).cloned().collect();
    assert_eq!(opened, ["open t-0", "open late-0", "open t-1"]);
    fixture.stop().await;
}

// Rewinds.

#[tokio::test(start_paused = true)]
async fn rewind_is_deferred_until_partition_opens() {
    for in_start in [true, false] {
        let mut fixture = SinkFixture::new(&["t", "late"]);
        fixture.create_topic("t", 1).await;
        fixture.write("t", 0, 4);
        let rewind_targets = offsets(&[("t", 0, 2), ("late", 0, 1)]);
        match in_start {
            true => fixture.script().rewinds.start = rewind_targets,
            false => fixture.script().rewinds.open = rewind_targets,
        }
        fixture.start();
        fixture.wait_until("records arrive", |script| !script.put_records.is_empty()).await;
        assert_eq!(fixture.script().offsets_of("t", 0), [2, 3]);
        fixture.create_topic("late", 1).await;
        fixture.write("late", 0, 3);
        fixture.wait_until("late records arrive", |script| !script.offsets_of("late", 0).is_empty()).await;
        assert_eq!(fixture.script().offsets_of("late", 0), [1, 2]);
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn out_of_range_rewind_falls_back_to_offset_reset() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 2);
    fixture.script().rewinds.put = offsets(&[("t", 0, 100)]);
    fixture.start();
    fixture.wait_until("all records are redelivered", |script| script.offsets_of("t", 0) == [0, 1, 0, 1]).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rewind_is_retried_after_transient_seek_error() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 3);
    fixture.script().rewinds.put = offsets(&[("t", 0, 1)]);
    fixture.faults.fail_requests(Request::Seek, 3, retriable());
    fixture.start();
    fixture.wait_until("the records are redelivered", |script| script.offsets_of("t", 0) == [0, 1, 2, 1, 2]).await;
    fixture.stop().await;
    assert_eq!(fixture.committed("t", 0).await, Some(3));
}

#[tokio::test(start_paused = true)]
async fn rejected_rewind_fails_task_without_committing_past_it() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 3);
    fixture.script().rewinds.put = offsets(&[("t", 0, 1)]);
    fixture.faults.fail_requests(Request::Seek, 1, BackendError::Rejected("no".into()));
    fixture.start();
    let failure = fixture.join().await.unwrap_err();
    assert_eq!(failure.phase, Phase::Consume, "{failure:?}");
    assert!(fixture.committed("t", 0).await <= Some(1), "rewound records are not committed");
}

#[tokio::test(start_paused = true)]
async fn rewind_of_unassigned_partition_fails_the_task() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.script().rewinds.put = offsets(&[("elsewhere", 7, 1)]);
    fixture.start();
    let failure = fixture.join().await.unwrap_err();
    assert!(failure.message.contains("elsewhere-7"), "{failure:?}");
}

// Commits.

#[tokio::test(start_paused = true)]
async fn failed_final_flush_commits_nothing_and_does_not_fail_the_task() {
    let mut fixture = SinkFixture::new(&["a", "b"]);
    for topic in ["a", "b"] {
        fixture.create_topic(topic, 1).await;
        fixture.write(topic, 0, 2);
    }
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 4).await;
    fixture.script().pre_commit_results.extend([Err(ConnectError::fatal("disk")), Err(ConnectError::fatal("disk"))]);
    fixture.delete_topic("b").await;
    fixture.wait_until("b is closed", |script| script.saw("close b-0")).await;
    fixture.stop().await;
    assert!(
        fixture.script().pre_commit_results.is_empty()
            && fixture.script().saw("close a-0")
            && fixture.script().saw("stop")
    );
    assert_eq!((fixture.committed("a", 0).await, fixture.committed("b", 0).await), (None, None));
}

#[tokio::test(start_paused = true)]
async fn failed_commit_is_retried_while_paused() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 3);
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 3).await;
    fixture.faults.fail_requests(Request::Commit, 2, retriable());
    fixture.set_directive(Directive::Pause);
    fixture.commit_until("t", 0, 3).await;
    assert_eq!(fixture.script().put_records.len(), 3);
    fixture.set_directive(Directive::Run);
    fixture.write("t", 0, 1);
    fixture.wait_until("the task resumes", |script| script.put_records.len() == 4).await;
    fixture.stop().await;
}

/// A slow commit does not delay records, and a commit that becomes due in the meantime follows immediately.
#[tokio::test(start_paused = true)]
async fn records_flow_while_commit_is_in_flight() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.start();
    fixture.wait_until("a record arrives", |script| script.put_records.len() == 1).await;
    fixture.faults.hold_commits(true);
    let started_at = Instant::now();
    fixture.commit_signal.raise();
    fixture.wait_until("the record is flushed", |script| script.saw("flush t-0=1")).await;
    fixture.write("t", 0, 1);
    fixture.wait_until("the second record arrives", |script| script.put_records.len() == 2).await;
    fixture.commit_signal.raise();
    fixture.write("t", 0, 1);
    fixture.wait_until("the third record arrives", |script| script.put_records.len() == 3).await;
    assert!(started_at.elapsed() < SECOND, "records waited for the commit response: {:?}", started_at.elapsed());
    assert_eq!((fixture.faults.held_commits(), fixture.committed("t", 0).await), (1, None));
    fixture.faults.hold_commits(false);
    fixture.wait_until("the rest is flushed", |script| script.saw("flush t-0=3")).await;
    fixture.advance(SECOND).await;
    assert_eq!(fixture.committed("t", 0).await, Some(3), "the pending commit runs without another signal");
    fixture.stop().await;
}

#[tokio::test]
async fn lagging_task_yields_its_thread_and_sends_commits_promptly() {
    const RECORDS: usize = 2_000;
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.max_poll_records = 1;
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, RECORDS);
    fixture.faults.hold_commits(true);
    fixture.start();
    // As a spawned task, this runs whenever the runner yields.
    let observer = async move {
        while fixture.script().put_records.is_empty() {
            yield_stealable().await;
        }
        let count = fixture.script().put_records.len();
        assert!(count < RECORDS, "the runner did not yield until after the last record");
        fixture.commit_signal.raise();
        while fixture.faults.held_commits() == 0 {
            yield_stealable().await;
        }
        assert!(
            fixture.script().put_records.len() <= count + 1,
            "more records were put before the commit request was sent"
        );
        fixture.faults.hold_commits(false);
        fixture.stop().await;
    };
    tokio::spawn(observer).await.unwrap();
}

/// A task with a backlog of records yields only after many batches, but must still notice commit responses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_task_processes_commit_responses() {
    const RECORDS: usize = 30_000;
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.max_poll_records = 1;
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, RECORDS);
    fixture.script().put_cpu_time = Duration::from_micros(100);
    fixture.faults.hold_commits(true);
    fixture.start();
    // Busy-wait, because the thread running the task may be the one that drives the timers.
    let wait_for = |condition: &dyn Fn(&TaskScript) -> bool| {
        while !condition(&fixture.script()) {
            assert!(fixture.script().put_records.len() < RECORDS, "the condition was not met before the last record");
            std::thread::yield_now();
        }
    };
    wait_for(&|script| !script.put_records.is_empty());
    fixture.commit_signal.raise();
    wait_for(&|_| fixture.faults.held_commits() == 1);
    let count = fixture.script().put_records.len();
    wait_for(&|script| script.put_records.len() > count + 10);
    fixture.faults.hold_commits(false);
    wait_for(&|script| {
        fixture.commit_signal.raise();
        script.events.iter().filter(|event| event.starts_with("flush")).count() > 1
    });
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn late_commit_response_is_processed_while_paused() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 3);
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 3).await;
    fixture.faults.hold_commits(true);
    fixture.set_directive(Directive::Pause);
    fixture.advance(6 * SECOND).await;
    assert_eq!(stall_causes(&fixture), [StallCause::Offsets]);
    fixture.faults.hold_commits(false);
    fixture.advance(SECOND).await;
    assert_eq!((fixture.committed("t", 0).await, stall_causes(&fixture)), (Some(3), vec![]));
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_one_commit_is_in_flight() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.start();
    fixture.wait_until("a record arrives", |script| script.put_records.len() == 1).await;
    fixture.faults.hold_commits(true);
    for count in 2..4 {
        fixture.commit_signal.raise();
        // Longer than the commit timeout.
        fixture.advance(6 * SECOND).await;
        fixture.write("t", 0, 1);
        fixture.wait_until("records keep flowing", |script| script.put_records.len() == count).await;
    }
    fixture.commit_signal.raise();
    fixture.advance(6 * SECOND).await;
    assert_eq!(fixture.faults.held_commits(), 1, "a second commit could be applied first and then overwritten");
    fixture.faults.hold_commits(false);
    fixture.commit_until("t", 0, 3).await;
    let longest = fixture.series("connector_task_offset_commit_max_time_ms");
    assert!(longest.iter().any(|line| !line.ends_with(" 0")), "the first commit was slow: {longest:?}");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn final_commit_waits_for_in_flight_commit() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.start();
    fixture.wait_until("a record arrives", |script| script.put_records.len() == 1).await;
    fixture.faults.hold_commits(true);
    fixture.commit_signal.raise();
    fixture.advance(6 * SECOND).await;
    fixture.write("t", 0, 1);
    fixture.wait_until("a record arrives", |script| script.put_records.len() == 2).await;
    fixture.set_directive(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    fixture.advance(SECOND).await;
    assert_eq!(fixture.faults.held_commits(), 1);
    fixture.faults.hold_commits(false);
    fixture.join().await.unwrap();
    assert_eq!(fixture.committed("t", 0).await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn commits_only_offsets_that_were_put_and_allowed() {
    let mut fixture = SinkFixture::new(&["t", "u"]);
    fixture.create_topic("t", 1).await;
    fixture.create_topic("u", 1).await;
    fixture.write("t", 0, 3);
    fixture.write("u", 0, 3);
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 6).await;
    fixture.script().allowed = Some(offsets(&[("t", 0, 2), ("u", 0, 9), ("elsewhere", 7, 1)]));
    fixture.commit_signal.raise();
    fixture.wait_until("the records are flushed", |script| script.saw("flush t-0=3")).await;
    fixture.advance(SECOND).await;
    assert_eq!((fixture.committed("t", 0).await, fixture.committed("u", 0).await), (Some(2), None));
    fixture.stop().await;
}

/// Another worker may hold the task by the time the flush returns.
#[tokio::test(start_paused = true)]
async fn lease_expiry_during_flush_prevents_commit() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 3);
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 3).await;
    fixture.script().next_pre_commit_duration = Some(2 * SECOND);
    fixture.commit_signal.raise();
    fixture.wait_until("the records are flushed", |script| script.saw("flush t-0=3")).await;
    fixture.set_lease(false);
    fixture.advance(5 * SECOND).await;
    assert_eq!(fixture.committed("t", 0).await, None);
    fixture.set_lease(true);
    fixture.commit_until("t", 0, 3).await;
    fixture.stop().await;
}

/// A brief broker outage during a graceful shutdown must not cause records to be redelivered.
#[tokio::test(start_paused = true)]
async fn final_commit_waits_for_lease_renewal() {
    for during_flush in [false, true] {
        let mut fixture = SinkFixture::new(&["t"]);
        fixture.create_topic("t", 1).await;
        fixture.write("t", 0, 3);
        fixture.start();
        fixture.wait_until("records arrive", |script| script.put_records.len() == 3).await;
        if during_flush {
            fixture.script().next_pre_commit_duration = Some(SECOND);
        } else {
            fixture.expire_lease_silently();
        }
        fixture.set_directive(Directive::Stop { deadline: Instant::now() + 20 * SECOND, commit: true });
        if during_flush {
            fixture.wait_until("the records are flushed", |script| script.saw("flush t-0=3")).await;
            fixture.expire_lease_silently();
        }
        fixture.advance(5 * SECOND).await;
        assert_eq!(fixture.committed("t", 0).await, None, "another worker may run the task by now");
        fixture.set_lease(true);
        fixture.join().await.unwrap();
        assert_eq!(fixture.committed("t", 0).await, Some(3), "during the flush: {during_flush}");
    }
}

#[tokio::test(start_paused = true)]
async fn final_commit_is_sent_again_after_a_lapse_of_the_lease() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.commits_end_with_lease = true;
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 3);
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 3).await;

    fixture.faults.hold_commits(true);
    fixture.set_directive(Directive::Stop { deadline: Instant::now() + 20 * SECOND, commit: true });
    fixture.advance(SECOND).await;

    fixture.set_lease(false);
    fixture.advance(SECOND).await;
    assert_eq!(fixture.faults.held_commits(), 1, "nothing is sent without a lease");

    fixture.set_lease(true);
    fixture.advance(SECOND).await;
    assert_eq!(fixture.faults.held_commits(), 2);

    fixture.faults.hold_commits(false);
    fixture.join().await.unwrap();
    assert_eq!(fixture.committed("t", 0).await, Some(3));
}

// Put.

/// The lease expires while a read is waiting for records.
#[tokio::test(start_paused = true)]
async fn nothing_is_put_without_a_lease() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.start();
    fixture.wait_until("the first record arrives", |script| script.put_records.len() == 1).await;
    fixture.expire_lease_silently();
    fixture.write("t", 0, 1);
    fixture.advance(5 * SECOND).await;
    assert_eq!(fixture.script().put_records.len(), 1, "another worker may run the task by now");
    fixture.set_lease(true);
    fixture.wait_until("the record arrives after the lease is renewed", |script| script.put_records.len() == 2).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn put_is_retried_with_same_batch_while_commits_continue() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 2);
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 2).await;
    {
        let mut script = fixture.script();
        script.requested_delay = Some(10 * SECOND);
        script.put_results.extend([Err(ConnectError::retriable("busy")), Err(ConnectError::retriable("busy"))]);
    }
    fixture.write("t", 0, 3);
    fixture.wait_until("put fails", |script| script.put_calls == 2).await;
    let started_at = Instant::now();
    fixture.write("t", 0, 1);
    fixture.commit_signal.raise();
    fixture.wait_until("the earlier records are flushed", |script| script.saw("flush t-0=2")).await;
    fixture.commit_until("t", 0, 2).await;
    assert!(started_at.elapsed() < 10 * SECOND);
    assert_eq!(fixture.script().put_records.len(), 2, "nothing is read during the retry delay");
    fixture.wait_until("the batch is retried", |script| script.offsets_of("t", 0) == [0, 1, 2, 3, 4, 5]).await;
    assert!(started_at.elapsed() > 19 * SECOND, "the task's retry delay is respected: {:?}", started_at.elapsed());
    fixture.stop().await;
    assert_eq!(fixture.committed("t", 0).await, Some(6));
}

#[tokio::test(start_paused = true)]
async fn retried_batch_drops_records_of_deleted_topic() {
    let mut fixture = SinkFixture::new(&["a", "b"]);
    fixture.create_topic("a", 1).await;
    fixture.create_topic("b", 1).await;
    fixture.start();
    fixture.wait_until("both topics are open", |script| script.saw("open a-0") && script.saw("open b-0")).await;
    fixture.set_lease(false);
    fixture.advance(2 * SECOND).await;
    fixture.write("a", 0, 1);
    fixture.write("b", 0, 1);
    {
        let mut script = fixture.script();
        script.requested_delay = Some(120 * SECOND);
        script.put_results.push_back(Err(ConnectError::retriable("busy")));
    }
    fixture.set_lease(true);
    fixture.wait_until("put fails", |script| script.put_calls == 1).await;
    fixture.delete_topic("b").await;
    fixture.wait_until("b is closed", |script| script.saw("close b-0")).await;
    fixture.wait_until("the batch is retried", |script| !script.put_records.is_empty()).await;
    assert_eq!(fixture.script().put_records, [(at("a", 0), 0)]);
    fixture.stop().await;
}

// Idle tasks.

#[tokio::test(start_paused = true)]
async fn idle_task_gets_empty_batches_at_default_or_requested_interval() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.start();
    fixture.wait_until("empty batches arrive", |script| script.empty_puts.len() >= 3).await;
    let gaps = |script: &TaskScript| script.empty_puts.windows(2).map(|pair| pair[1] - pair[0]).collect::<Vec<_>>();
    let within = |gap: &Duration, min, max| *gap >= SECOND * min && *gap <= SECOND * max;
    assert!(gaps(&fixture.script()).iter().all(|gap| within(gap, 10, 11)), "{:?}", gaps(&fixture.script()));
    fixture.script().requested_delay = Some(2 * SECOND);
    let before = fixture.script().empty_puts.len() + 1;
    fixture.wait_until("more empty batches arrive", |script| script.empty_puts.len() >= before + 3).await;
    assert!(gaps(&fixture.script())[before..].iter().all(|gap| within(gap, 2, 3)), "{:?}", gaps(&fixture.script()));
    fixture.stop().await;
}

// Shutdown.

#[tokio::test(start_paused = true)]
async fn hanging_stop_does_not_hide_the_failure() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.script().put_results.push_back(Err(ConnectError::fatal("the first failure")));
    fixture.script().stop_hangs = true;
    fixture.start();
    fixture.wait_until("stop is called", |script| script.saw("stop")).await;
    assert_eq!(fixture.phase.current().0, Phase::Stop);
    let failure = fixture.phase.failure().expect("the failure is visible before the runner exits");
    assert_eq!((failure.phase, &*failure.message), (Phase::Put, "the first failure"));
}

#[tokio::test(start_paused = true)]
async fn leaderless_partition_does_not_block_others() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 5).await;
    for partition in 0..5 {
        fixture.write("t", partition, 1);
    }
    fixture.faults.set_leaderless(Some(at("t", 3)));
    fixture.start();
    fixture.wait_until("records of the other partitions arrive", |script| script.put_records.len() == 4).await;
    assert!(!fixture.script().saw("open t-3"));
    fixture.faults.set_leaderless(None);
    fixture
        .wait_until("the record arrives once the partition has a leader", |script| script.offsets_of("t", 3) == [0])
        .await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn lost_position_in_leaderless_partition_does_not_block_others() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 2).await;
    fixture.write("t", 0, 4);
    fixture.write("t", 1, 1);
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 5).await;
    fixture.faults.set_leaderless(Some(at("t", 0)));
    fixture.hooks.truncate_from("t", 0, 1);
    fixture.advance(5 * SECOND).await;
    fixture.write("t", 1, 1);
    fixture.wait_until("the other partition continues", |script| script.offsets_of("t", 1) == [0, 1]).await;
    fixture.faults.set_leaderless(None);
    fixture.wait_until("the partition is reset", |script| script.offsets_of("t", 0) == [0, 1, 2, 3, 0]).await;
    fixture.stop().await;
}

/// An in-flight commit for a deleted topic could be mistaken for a commit of the recreated topic, which would mark its
/// earlier records as committed.
#[tokio::test(start_paused = true)]
async fn late_commit_for_deleted_topic_is_ignored() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 4);
    fixture.start();
    fixture.wait_until("records arrive", |script| script.put_records.len() == 4).await;
    fixture.faults.hold_commits(true);
    fixture.commit_signal.raise();
    fixture.advance(6 * SECOND).await;
    fixture.delete_topic("t").await;
    fixture.create_topic("t", 1).await;
    // Write more records than the deleted topic had, so that the stale offset is within the log.
    fixture.write("t", 0, 6);
    fixture.advance(10 * SECOND).await;
    fixture.faults.hold_commits(false);
    let arrived = |times: usize| {
        let expected = (0..4).chain((0..times).flat_map(|_| 0..6)).collect::<Vec<_>>();
        move |script: &TaskScript| script.offsets_of("t", 0) == expected
    };
    fixture.wait_until("the new records arrive", arrived(1)).await;
    fixture.script().pre_commit_results.push_back(Err(ConnectError::fatal("disk")));
    fixture.commit_signal.raise();
    fixture.wait_until("all records are redelivered after the failed flush", arrived(2)).await;
    fixture.stop().await;
}

// Stall reasons.

/// Returns the currently reported stall causes.
fn stall_causes(fixture: &SinkFixture) -> Vec<StallCause> {
    fixture.phase.stall_reasons.list().into_iter().map(|stall| stall.cause).collect()
}

#[tokio::test(start_paused = true)]
async fn stall_reasons_are_reported_until_resolved() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 2).await;
    fixture.faults.fail_requests(Request::Topics, 1, retriable());
    fixture.faults.fail_requests(Request::Committed, 3, retriable());
    fixture.write("t", 0, 1);
    fixture.start();
    fixture.advance(SECOND / 20).await;
    assert_eq!(stall_causes(&fixture), [StallCause::Brokers]);
    fixture.advance(SECOND).await;
    assert_eq!(stall_causes(&fixture), [StallCause::Partitions]);
    fixture.wait_until("records arrive", |script| script.put_records.len() == 1).await;
    assert_eq!(stall_causes(&fixture), []);
    // A retried `put` and a failed commit are reported together.
    fixture.script().put_results = [Err(ConnectError::retriable("busy")), Ok(())].into();
    fixture.script().requested_delay = Some(5 * SECOND);
    fixture.faults.fail_requests(Request::Commit, 1, retriable());
    fixture.write("t", 0, 1);
    fixture.wait_until("put fails", |script| script.put_calls == 2).await;
    fixture.commit_signal.raise();
    fixture.advance(SECOND).await;
    assert_eq!(stall_causes(&fixture), [StallCause::Retries(Phase::Put), StallCause::Offsets]);
    fixture.wait_until("put succeeds", |script| script.put_records.len() == 2).await;
    assert_eq!(stall_causes(&fixture), [StallCause::Offsets]);
    fixture.commit_until("t", 0, 2).await;
    assert_eq!(stall_causes(&fixture), []);
    // Pausing one partition is not a stall. Pausing both is reported as a single reason.
    fixture.script().requested_delay = None;
    fixture.script().put_pauses = vec![at("t", 0)];
    fixture.write("t", 0, 1);
    fixture.wait_until("put pauses one partition", |script| script.put_records.len() == 3).await;
    fixture.advance(SECOND).await;
    assert_eq!(stall_causes(&fixture), []);
    fixture.script().put_pauses = vec![at("t", 1)];
    fixture.write("t", 1, 1);
    fixture.wait_until("put pauses the other partition", |script| script.put_records.len() == 4).await;
    fixture.advance(SECOND).await;
    assert_eq!(stall_causes(&fixture), [StallCause::Paused]);
    fixture.script().put_resumes = vec![at("t", 1)];
    fixture.advance(20 * SECOND).await;
    assert_eq!(stall_causes(&fixture), []);
    fixture.stop().await;
}

/// Commits are requested during the `put`, and the lease repeatedly expires and is renewed.
#[tokio::test(start_paused = true)]
async fn half_hour_put_causes_no_loss_or_duplicates() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 3);
    fixture.start();
    fixture.commit_until("t", 0, 3).await;
    fixture.script().next_put_duration = Some(1800 * SECOND);
    fixture.write("t", 0, 700);
    let started_at = Instant::now();
    for minute in 0..29 {
        fixture.advance(60 * SECOND).await;
        fixture.commit_signal.raise();
        fixture.set_lease(minute % 10 != 0);
        assert_eq!((fixture.phase.current().0, fixture.script().put_records.len()), (Phase::Put, 3), "minute {minute}");
        assert_eq!(fixture.committed("t", 0).await, Some(3), "minute {minute}");
    }
    fixture.wait_until("all records arrive", |script| script.put_records.len() == 703).await;
    assert!(started_at.elapsed() >= 1800 * SECOND);
    assert_eq!(fixture.script().offsets_of("t", 0), (0..703).collect::<Vec<_>>());
    fixture.commit_until("t", 0, 703).await;
    fixture.stop().await;
}

/// A task that returns no offsets from `pre_commit` may be storing them together with its data.
#[tokio::test(start_paused = true)]
async fn task_that_allows_no_commits_is_not_stalled() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.script().pre_commit_results.push_back(Err(ConnectError::fatal("disk")));
    fixture.start();
    fixture.wait_until("the record arrives", |script| script.put_records.len() == 1).await;
    fixture.commit_signal.raise();
    fixture
        .wait_until("the record is redelivered after the failed flush", |script| script.put_records.len() == 2)
        .await;
    assert_eq!(stall_causes(&fixture), [StallCause::Offsets]);
    fixture.script().allowed = Some(Offsets::new());
    fixture.commit_signal.raise();
    fixture.advance(SECOND).await;
    assert_eq!(stall_causes(&fixture), []);
    fixture.stop().await;
}
