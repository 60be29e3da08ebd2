use connect_backend::{ClientSettings, NewTopic, memory};
use connect_storage::change::Change;

use super::*;
use crate::versions::tests::config;
use crate::{Action, Config};

const TOPIC: &str = "configs-history";

/// Starts the history of one worker in the in-memory cluster with this name.
fn start(cluster: &str) -> Arc<History> {
    let settings = TopicSettings {
        name: TOPIC.into(),
        replication_factor: 1,
        config: config(&[("cleanup.policy", "compact"), ("min.insync.replicas", "1")]),
        may_create: true,
        reader: ClientSettings::new(),
        writer: ClientSettings::new(),
    };
    let history = Arc::new(History::in_topic(memory::open(cluster), settings));
    let running = history.clone();
    tokio::spawn(async move { running.run().await });
    history
}

fn paused(time: i64) -> Entry {
    Entry { time, connector: "a".into(), action: Action::Paused.as_str().into(), ..Entry::default() }
}

/// Records an entry as a request does, and returns how long that took.
async fn record(history: &History, entry: Entry) -> Duration {
    let started_at = Instant::now();
    history.append(entry);
    history.settle().await;
    started_at.elapsed()
}

fn times(history: &History) -> Vec<i64> {
    let query = Query { limit: 50, ..Query::default() };
    let page = history.page(&query, &ClusterState::default(), &Config::clone, &|_| true);
    page.entries.iter().rev().map(|entry| entry.time).collect()
}

async fn read_times(history: &History) -> Vec<i64> {
    history.catch_up().await.unwrap();
    times(history)
}

#[tokio::test(start_paused = true)]
async fn entry_is_visible_on_other_workers_once_it_has_settled() {
    let (one, other) = (start("history-shared"), start("history-shared"));
    for time in 1..=2 {
        record(&one, paused(time)).await;
        assert_eq!(read_times(&other).await, Vec::from_iter(1..=time));
    }
    let topic = memory::open("history-shared").admin().describe_topic(TOPIC).await.unwrap().unwrap();
    let settings = ["cleanup.policy", "retention.ms", "min.insync.replicas"].map(|name| topic.setting(name).unwrap());
    assert_eq!((topic.partitions, settings), (1, ["delete", "31536000000", "1"]));

    sleep(READER_IDLE_TIMEOUT + WRITER_IDLE_TIMEOUT).await;
    assert_eq!(times(&other), [0; 0], "an idle index is freed");
    record(&one, paused(3)).await;
    assert_eq!(read_times(&other).await, [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_topic_delays_only_the_first_request() {
    let (one, other) = (start("history-slow"), start("history-slow"));
    memory::faults("history-slow").hold_acks(true);
    assert_eq!(record(&one, paused(1)).await, STORE_WAIT);
    assert_eq!(record(&one, paused(2)).await, Duration::ZERO);
    assert!(one.check_writable().await.is_err());
    sleep(Duration::from_secs(30)).await;
    memory::faults("history-slow").hold_acks(false);
    sleep(RETRY_DELAY_MAX).await;
    assert_eq!(one.write_problem(), None);
    assert_eq!(read_times(&other).await, [1, 2], "the copies from retries are ignored");
}

#[tokio::test(start_paused = true)]
async fn denied_entries_are_kept_until_the_topic_is_writable() {
    let (one, other, faults) = (start("history-denied"), start("history-denied"), memory::faults("history-denied"));
    faults.reject_appends(usize::MAX, BackendError::Rejected("not authorized".into()));
    assert_eq!(record(&one, paused(1)).await + record(&one, paused(2)).await, Duration::ZERO);
    let problem = one.check_writable().await.unwrap_err();
    assert!(problem.contains("configs-history cannot be written: not authorized; create"), "{problem}");
    assert_eq!(one.write_problem(), Some(problem));
    assert_eq!((read_times(&one).await, read_times(&other).await), (vec![1, 2], vec![]));

    sleep(RETRY_DELAY_MAX * 10).await;
    faults.reject_appends(0, BackendError::Purged);
    assert_eq!((one.check_writable().await, one.check_writable().await), (Ok(()), Ok(())));
    assert_eq!((one.write_problem(), read_times(&other).await), (None, vec![1, 2]));
}

#[tokio::test(start_paused = true)]
async fn copies_are_stored_first_and_do_not_pile_up_while_the_topic_is_failing() {
    let (one, other, faults) = (start("history-copies"), start("history-copies"), memory::faults("history-copies"));
    one.offer_copy(Some(paused(1))).await;
    assert_eq!((one.require_copy(Some(paused(2))).await, read_times(&other).await), (Ok(()), vec![1, 2]));
    faults.reject_appends(usize::MAX, BackendError::Rejected("not authorized".into()));
    for time in 3..6 {
        assert!(one.require_copy(Some(paused(time))).await.is_err());
        one.offer_copy(Some(paused(time + 10))).await;
    }
    assert_eq!(one.outbox.borrow().records().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn denied_read_is_reported_until_it_is_allowed() {
    let history = start("history-unreadable");
    record(&history, paused(1)).await;
    memory::faults("history-unreadable").forbid_reading(Some(TOPIC));
    for _ in 0..2 {
        let reason = history.catch_up().await.unwrap_err();
        assert!(reason.contains(TOPIC) && !reason.contains("not enough"), "{reason}");
    }
    memory::faults("history-unreadable").forbid_reading(None);
    assert_eq!(read_times(&history).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn oversized_entry_loses_configurations_but_blocks_nothing() {
    let topic = NewTopic { name: TOPIC.into(), partitions: 3, replication_factor: 1, config: Config::new() };
    memory::open("history-large").admin().create_topic(&topic).await.unwrap();
    let history = start("history-large");
    let version = |version, bytes| {
        let change = Change { version, time: version as i64, ..Change::default() };
        Some(Version { offset: 0, change, config: Some(config(&[("x", &"x".repeat(bytes))])) })
    };
    history.append(Entry { before: version(1, 600_000), after: version(2, 600_000), ..paused(2) });
    history.append(Entry { before: version(2, 600_000), after: version(3, 1_200_000), ..paused(3) });
    history.append(Entry { summary: Some("x".repeat(1_200_000)), ..paused(4) });
    history.append(paused(5));
    history.flush().await.unwrap();
    assert_eq!(read_times(&history).await, [1, 2, 3, 5]);
    let has_config = |number| {
        history.find_version("a", Some(number), &ClusterState::default(), &Config::clone).unwrap().config.is_some()
    };
    assert_eq!([1, 2, 3].map(has_config), [false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn history_without_a_topic_never_waits() {
    let (in_memory, disabled) = (History::in_memory(), History::disabled());
    for history in [&in_memory, &disabled] {
        assert_eq!((record(history, paused(1)).await, history.check_writable().await), (Duration::ZERO, Ok(())));
    }
    assert_eq!(read_times(&in_memory).await, [1]);
    assert_eq!((disabled.catch_up().await, times(&disabled)), (Err(DISABLED.into()), vec![]));
}
