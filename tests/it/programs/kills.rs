//! Kills the workers of a group that runs a Python source and sink, and checks their output.

use std::collections::BTreeSet;

use connect_backend::NewTopic;
use connect_test_size::rounds;

use super::{PluginPath, copy_to_file, get_json};
use crate::kills::oracle::{TopicTail, backend};
use crate::support::group::WorkerGroup;

/// The number of times that the workers of the source and of the sink are killed, as (default run, full run).
const ROUNDS: (usize, usize) = (1, 3);

/// Returns the numbers in the topic, after checking that the sink has written all of them.
async fn copy_with_kills(exactly_once: &str) -> Vec<usize> {
    let plugins = PluginPath::with_fixture();
    let path = plugins.file("");
    let settings = vec![
        ("plugin.path", &*path),
        ("offset.flush.interval.ms", "200"),
        ("exactly.once.source.support", exactly_once),
    ];
    let mut group = WorkerGroup::start_with(&vec![settings; 3]).await;

    let (backend, topic) = (backend(&group.bootstrap), group.topic_of("numbers"));
    let new_topic = NewTopic { name: topic.clone(), partitions: 1, replication_factor: 1, config: Default::default() };
    backend.admin().create_topic(&new_topic).await.unwrap();

    let source = [("connector.class", "Counter"), ("topic", &topic), ("limit", "1000000000"), ("pause", "0.02")];
    group.workers[0].put_config("counter", &source).await;
    let committed_only = ("consumer.override.isolation.level", "read_committed");
    copy_to_file(&group.workers[0], &plugins, &topic, &[committed_only]).await;

    let written = || plugins.lines(&topic).iter().filter_map(|line| line.parse().ok()).collect::<BTreeSet<usize>>();
    let wait_for_progress = async |group: &WorkerGroup, via: usize| {
        let before = written().len();
        group.workers[via].eventually("more records are written", async || written().len() > before + 500).await;
    };

    for connector in ["counter".to_owned(), format!("{topic}-sink")].iter().cycle().take(2 * rounds(ROUNDS)) {
        wait_for_progress(&group, 0).await;
        let status = get_json(&group.workers[0], &format!("/connectors/{connector}/status")).await;
        let victim = group.workers.iter().position(|worker| status["tasks"][0]["worker_id"] == worker.id()).unwrap();

        group.workers[victim].kill().await;
        wait_for_progress(&group, (victim + 1) % 3).await;

        group.workers[victim].start();
        group.workers[victim].ready().await;
    }

    let worker = &group.workers[0];
    worker.call_ok("PUT", "/connectors/counter/stop").await;
    worker.eventually("the source has stopped", async || worker.states("counter").await == ["STOPPED"]).await;

    let mut numbers: Vec<usize> = Vec::new();
    let parse = |value: &[u8]| std::str::from_utf8(value).unwrap().parse::<usize>().unwrap();
    TopicTail::new(&backend, &topic, 1).read(|record| numbers.push(parse(record.value.as_deref().unwrap()))).await;

    let distinct: BTreeSet<usize> = numbers.iter().copied().collect();
    assert!(distinct.len() > 1000 && distinct.iter().copied().eq(0..distinct.len()), "the source has lost records");
    worker.eventually("the sink has written every record", async || written().is_superset(&distinct)).await;

    numbers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn python_source_and_sink_lose_nothing() {
    let numbers = copy_with_kills("disabled").await;

    assert!(numbers.windows(2).all(|pair| pair[1] <= pair[0] + 1), "a record has overtaken another");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn exactly_once_python_source_repeats_nothing() {
    let numbers = copy_with_kills("enabled").await;

    assert_eq!(numbers.iter().enumerate().find(|(index, number)| index != *number), None);
}
