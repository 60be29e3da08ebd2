//! Kills a worker whose exactly-once source releases each batch at its next poll.

use std::fs;

use connect_backend::NewTopic;
use connect_test_size::rounds;

use super::PluginPath;
use crate::kills::oracle::{TopicTail, backend};
use crate::support::broker::broker;
use crate::support::process::Worker;
use crate::support::unique;

/// The number of kills, as (default run, full run).
const KILLS: (usize, usize) = (2, 20);

/// Ten batches, which is enough for the worker to see a backlog.
const RECORDS_BETWEEN_KILLS: usize = 100;

/// Returns the number of records that the source has released, but that are not committed in its topic.
async fn count_lost_records(kills: usize, opts_in: bool) -> usize {
    let plugins = PluginPath::empty();
    plugins.write("queue/releasing_queue.py", include_str!("releasing_queue.py"));
    plugins.write("queue/connect-plugin.json", r#"{"command": ["python3", "releasing_queue.py"]}"#);
    let released_file = plugins.write("released", "0");

    let bootstrap = broker().await.bootstrap();
    let backend = backend(bootstrap);
    let topic = unique("queue");
    let new_topic = NewTopic { name: topic.clone(), partitions: 1, replication_factor: 1, config: Default::default() };
    backend.admin().create_topic(&new_topic).await.unwrap();

    let settings = [("plugin.path", &*plugins.file("")), ("exactly.once.source.support", "enabled")];
    let mut worker = Worker::new(bootstrap, &settings);
    worker.start();
    worker.ready().await;

    let source = [
        ("connector.class", "ReleasingQueue"),
        ("topic", &topic),
        ("released.file", &plugins.file("released")),
        ("opts.in", &opts_in.to_string()),
    ];
    worker.put_config("queue", &source).await;

    let released = || fs::read_to_string(&released_file).unwrap().parse::<usize>().unwrap();
    let wait_for_progress = async |worker: &Worker| {
        let target = released() + RECORDS_BETWEEN_KILLS;
        worker.eventually("more records are released", async || released() >= target).await;
    };

    for _ in 0..kills {
        wait_for_progress(&worker).await;
        worker.kill().await;
        worker.start();
    }
    wait_for_progress(&worker).await;

    let end = released();
    let mut tail = TopicTail::new(&backend, &topic, 1);
    let mut numbers: Vec<usize> = Vec::new();
    let has_read_to_end = async || {
        let parse = |value: &[u8]| str::from_utf8(value).unwrap().parse::<usize>().unwrap();
        tail.read(|record| numbers.push(parse(record.value.as_deref().unwrap()))).await;

        numbers.last().is_some_and(|last| *last >= end)
    };
    worker.eventually("the topic has a record after the released ones", has_read_to_end).await;

    assert!(numbers.is_sorted_by(|one, next| one < next), "a record was repeated or reordered");

    let lost = end - numbers.partition_point(|number| *number < end);
    println!("{lost} of {end} records were lost in {kills} kills");
    lost
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn plugin_that_releases_at_its_next_poll_loses_nothing_through_kills() {
    assert_eq!(count_lost_records(rounds(KILLS), false).await, 0);
}

/// Shows that the test above can fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn same_plugin_loses_records_if_it_opts_in() {
    assert_ne!(count_lost_records(KILLS.1, true).await, 0);
}
