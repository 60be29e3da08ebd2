//! Tests `consumer.group.member`, with a sink that leaves its commits to the worker.

use connect_backend::TopicPartition;

use crate::sinks::{metrics_of, write};
use crate::support::broker::grow_topic;
use crate::support::node::{Setup, lines};
use crate::support::process::{LONG_SHUTDOWN_TIMEOUTS, Worker};
use crate::support::{java_plugins, unique};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits for a consumer group"]
async fn sink_elects_its_leader_and_the_worker_commits_through_its_member() {
    let setup = Setup::kafka().await;
    let name = unique("member");
    let group = format!("connect-{name}");
    setup.create_topic(&name, 2).await;

    let directory = tempfile::tempdir().unwrap();
    let plugins = java_plugins::settings(&[&java_plugins::tabular_sink(directory.path()).unwrap()]);
    let mut settings: Vec<_> = plugins.iter().map(|(name, value)| (*name, value.as_str())).collect();
    settings.extend(LONG_SHUTDOWN_TIMEOUTS);
    // Only pausing, stopping and a new partition then flush the tasks.
    settings.extend([("offset.flush.interval.ms", "3600000"), ("consumer.metadata.max.age.ms", "500")]);
    let mut worker = Worker::new(&setup.bootstrap, &settings);

    let file = worker.directory().join("output");
    let numbers = || {
        let mut numbers: Vec<i64> = lines(&file).iter().filter_map(|line| line.parse().ok()).collect();
        numbers.sort_unstable();
        numbers
    };
    let backend = setup.backend();
    let committed = async || {
        let offsets = backend.committed_offsets().all(&group).await.unwrap();
        offsets.iter().map(|(_, offset): &(TopicPartition, i64)| offset).sum::<i64>()
    };
    let members = async || backend.admin().describe_group(&group).await.unwrap().map_or(0, |group| group.members);
    let wait_for_puts = async |worker: &Worker, count: f64| {
        let has_received = async || {
            let metrics = metrics_of(worker.url()).await;
            let sent =
                metrics.lines().filter(|line| line.starts_with("kafka_connect_sink_task_sink_record_send_total"));
            sent.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>() >= count
        };
        worker.eventually("the tasks have received the records", has_received).await;
    };

    let config = [
        ("connector.class", "io.tabular.iceberg.connect.IcebergSinkConnector"),
        ("topics", &name),
        ("tasks.max", "2"),
        ("brokers", &setup.bootstrap),
        ("file", file.to_str().unwrap()),
    ];
    write(&setup, &name, 0, 0..10).await;
    write(&setup, &name, 1, 10..20).await;
    worker.start();
    worker.ready().await;
    worker.put_config(&name, &config).await;
    wait_for_puts(&worker, 20.0).await;
    assert_eq!(committed().await, 0, "nothing is flushed yet");

    // The tasks are replaced to elect their leader again, and must neither lose nor repeat what they have buffered.
    grow_topic(&setup.bootstrap, &name, 3).await;
    write(&setup, &name, 2, 20..30).await;
    wait_for_puts(&worker, 30.0).await;

    worker.call_ok("PUT", &format!("/connectors/{name}/pause")).await;
    worker.eventually("the offsets are committed", async || committed().await == 30).await;
    assert_eq!(members().await, 2);
    assert_eq!(numbers(), Vec::from_iter(0..30));
    assert!(lines(&file).contains(&"leader".to_owned()));

    // The last commits happen while the tasks leave the group.
    worker.call_ok("PUT", &format!("/connectors/{name}/resume")).await;
    write(&setup, &name, 0, 30..40).await;
    write(&setup, &name, 1, 40..50).await;
    wait_for_puts(&worker, 50.0).await;
    worker.call_ok("PUT", &format!("/connectors/{name}/stop")).await;
    worker.eventually("the tasks have left the group", async || members().await == 0).await;

    assert_eq!(committed().await, 50, "{}", worker.log_tail());
    assert_eq!(numbers(), Vec::from_iter(0..50));
}
