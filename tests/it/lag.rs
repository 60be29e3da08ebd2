//! Tests that the lag metric agrees with `kafka-consumer-groups.sh` for sinks that do not keep up.

use connect_backend::ProducerRecord;

use crate::scenarios::client::Body;
use crate::support::broker::run_kafka_tool;
use crate::support::faulty::SINK;
use crate::support::node::{Setup, TestNode};
use crate::support::unique;

/// The index of the `LAG` column in the output of `kafka-consumer-groups.sh`.
const LAG_COLUMN: usize = 5;

async fn write(setup: &Setup, topic: &str, count: usize) {
    setup.write(&vec![ProducerRecord::keyed(topic.to_owned(), "0", Some("1".into())); count]).await;
}

async fn reported_lag(node: &TestNode, connector: &str) -> Option<u64> {
    let Body::Other(text) = node.get("/metrics").await.body else { panic!("metrics are text") };
    let series = format!("kafka_connect_sink_task_records_lag{{connector=\"{connector}\"");
    text.lines().find(|line| line.starts_with(&series))?.rsplit(' ').next()?.parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn lag_of_slow_paused_and_failed_sinks_matches_kafka_consumer_groups() {
    let setup = Setup::kafka().await.with("offset.flush.interval.ms", 200);
    let (node, topic) = (setup.start().await, unique("lagging"));
    setup.create_topic(&topic, 1).await;
    write(&setup, &topic, 5).await;
    let [slow, paused, failed] = ["slow", "paused", "failed"].map(unique);
    let sink = [("connector.class", SINK), ("topics", &*topic)];
    let groups = setup.backend().committed_offsets();
    for name in [&slow, &paused, &failed] {
        node.create(name, &sink).await;
        let committed = async || {
            groups.all(&format!("connect-{name}")).await.is_ok_and(|all| all.iter().any(|(_, offset)| *offset == 5))
        };
        node.until("the first records are committed", committed).await;
        node.change_state(name, "pause").await;
        node.wait_for_state(name, Some(0), "PAUSED").await;
    }
    for name in [&slow, &failed] {
        // Stop these two before reconfiguring them, so that no task starts with the old configuration.
        node.change_state(name, "stop").await;
        node.wait_for_state(name, None, "STOPPED").await;
    }
    write(&setup, &topic, 1).await;
    let slow_put = [("fault.phase", "put"), ("fault.kind", "slow"), ("fault.slow.ms", "50000")];
    for (name, fault) in [(&slow, &slow_put[..]), (&failed, &[("fault.phase", "put"), ("fault.kind", "error")])] {
        assert_eq!(node.put_config(name, &[&sink[..], fault].concat()).await.status, 200);
        node.change_state(name, "resume").await;
    }
    for (name, state) in [(&slow, "RUNNING"), (&paused, "PAUSED"), (&failed, "FAILED")] {
        node.wait_for_state(name, Some(0), state).await;
    }
    write(&setup, &topic, 99).await;

    let group_ids = [&slow, &paused, &failed].map(|name| format!("connect-{name}"));
    let arguments = [vec!["--describe"], group_ids.iter().flat_map(|id| ["--group", id]).collect()].concat();
    let table =
        run_kafka_tool(&setup.bootstrap, "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", &arguments)
            .await;
    for name in [&slow, &paused, &failed] {
        let row = table.lines().find(|row| row.starts_with(&format!("connect-{name} ")));
        let expected = row.and_then(|row| row.split_whitespace().nth(LAG_COLUMN)?.parse().ok());
        assert_eq!(expected, Some(100), "{table}");
        node.until(&format!("{name} reports its lag"), async || reported_lag(&node, name).await == expected).await;
    }
}
