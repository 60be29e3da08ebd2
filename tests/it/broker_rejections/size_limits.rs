//! Tests that a source with default settings keeps its order in a topic with a low `max.message.bytes`.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::{FileWorker, TOO_LARGE, admin, topic, unique};
use crate::acl;
use crate::support::broker::{Broker, BrokerOptions, broker};
use crate::support::node::Setup;

const LIMIT_SETTING: &str = "max.message.bytes";
const LIMIT: (&str, &str) = (LIMIT_SETTING, "4000");
const AS_TEXT: (&str, &str) = ("value.converter", "org.apache.kafka.connect.storage.StringConverter");
/// Keeps an idle producer from sending its first records alone.
const LINGER: (&str, &str) = ("producer.override.linger.ms", "200");
/// With `LINGER`, ten lines make a batch of nine that exceeds the limit, and a last one that can overtake it.
const NINE_LINES: (&str, &str) = ("producer.override.batch.size", "9900");
const REJECTION_LOG: &str = "switching to smaller batches";

fn lines(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{number:01000}\n")).collect()
}

async fn numbers(broker: &Broker, topic: &str) -> Vec<usize> {
    let values = Setup::on(broker.bootstrap()).values(topic).await;

    values.iter().flatten().map(|value| str::from_utf8(value).unwrap().parse().unwrap()).collect()
}

impl FileWorker {
    /// Waits until the topic ends with these numbers, and returns how many records it has.
    async fn wait_for_end(&self, broker: &Broker, topic: &str, end: Range<usize>) -> usize {
        let end = Vec::from_iter(end);
        self.0.eventually("the records are in order", async || numbers(broker, topic).await.ends_with(&end)).await;

        numbers(broker, topic).await.len()
    }

    async fn wait_for_note(&self, name: &str, text: &str) {
        let is_noted = async || {
            let health = self.0.get(&format!("/connectors/{name}/health")).await;
            let summary = &health.body.json()["summary"];
            summary["health"] == "healthy" && summary["conditions"].to_string().contains(text)
        };

        self.0.eventually(&format!("the health of {name} says {text:?}"), is_noted).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_batch_is_rejected_and_nothing_overtakes_an_oversized_record() {
    let broker = broker().await;
    let small = topic(broker, "small", 1, &[LIMIT]).await;
    let files = FileWorker::start(broker.bootstrap(), &[AS_TEXT]).await;

    files.source("source", &small, &lines(0..300), &[]).await;
    assert_eq!(files.wait_for_end(broker, &small, 0..300).await, 300);

    files.append("source", &format!("{:05000}\n{}", 300, lines(301..310)));
    files.assert_task_fails("source", &TOO_LARGE, &small).await;
    assert_eq!(numbers(broker, &small).await.len(), 300);
    assert!(!files.0.log().contains(REJECTION_LOG), "{}", files.0.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts a broker"]
async fn limit_of_a_topic_that_is_created_later_is_respected() {
    let properties = vec!["auto.create.topics.enable=false".to_owned()];
    let broker = Broker::start_with(BrokerOptions { properties, ..BrokerOptions::default() }).await;
    let files = FileWorker::start(broker.bootstrap(), &[AS_TEXT]).await;

    files.source("waits", "late", &lines(0..300), &[]).await;
    let is_waiting = async || files.0.log().contains("records are waiting for a topic");
    files.0.eventually("the source waits for its topic", is_waiting).await;

    let creation = [
        ("topic.creation.default.partitions", "1"),
        ("topic.creation.default.replication.factor", "1"),
        ("topic.creation.default.max.message.bytes", LIMIT.1),
    ];
    files.source("creates", "late", &lines(300..600), &creation).await;
    files.0.eventually("all records are stored", async || numbers(&broker, "late").await.len() >= 600).await;

    let mut by_source = numbers(&broker, "late").await;
    by_source.sort_by_key(|number| number / 300);
    assert_eq!(by_source, Vec::from_iter(0..600));
    assert!(!files.0.log().contains(REJECTION_LOG), "{}", files.0.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn records_that_a_lowered_limit_repeats_are_noted() {
    let broker = broker().await;
    let name = topic(broker, "lowered", 1, &[]).await;
    let files = FileWorker::start(broker.bootstrap(), &[AS_TEXT]).await;

    files.source("source", &name, &lines(0..10), &[LINGER, NINE_LINES]).await;
    files.wait_for_end(broker, &name, 0..10).await;

    let admin = admin(broker);
    admin.set_topic_setting(&name, LIMIT_SETTING, LIMIT.1).await.unwrap();
    let applies = async || admin.describe_topic(&name).await.unwrap().unwrap().setting(LIMIT_SETTING) == Some(LIMIT.1);
    files.0.eventually("the limit applies", applies).await;

    files.append("source", &lines(10..20));
    assert_eq!(files.wait_for_end(broker, &name, 10..20).await, 21);
    files.wait_for_note("source", "some records were written twice").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn limit_that_may_not_be_read_is_logged() {
    let broker = acl::broker().await;
    let small = topic(broker, "undescribed", 1, &[LIMIT]).await;
    let files = FileWorker::start(broker.bootstrap(), &[AS_TEXT]).await;

    let brokers = broker.listener("SASLPLAIN");
    let login = acl::login("nobody");
    let settings = [
        ("admin.override.bootstrap.servers", &*brokers),
        ("admin.override.security.protocol", "SASL_PLAINTEXT"),
        ("admin.override.sasl.mechanism", "PLAIN"),
        ("admin.override.sasl.jaas.config", &*login),
    ];
    files.source("source", &small, &lines(0..300), &settings).await;

    files.wait_for_end(broker, &small, 290..300).await;
    assert!(files.0.log().contains(&format!("cannot read max.message.bytes of topic {small}")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits for timeouts"]
async fn lookups_without_a_response_do_not_slow_a_source_for_long() {
    let broker = broker().await;
    let name = topic(broker, "unanswered", 1, &[]).await;
    let files = FileWorker::start(broker.bootstrap(), &[AS_TEXT]).await;

    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    files.source("source", &name, &lines(0..2000), &[LINGER, ("admin.override.bootstrap.servers", &address)]).await;

    assert_eq!(files.wait_for_end(broker, &name, 0..2000).await, 2000);
    assert!(files.0.log().contains("cannot read max.message.bytes"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: creates many topics"]
async fn new_topics_do_not_wait_for_each_other() {
    let broker = broker().await;
    let files = FileWorker::start(broker.bootstrap(), &[AS_TEXT]).await;

    // Waiting for one acknowledgement per topic would take 30 seconds.
    let settings = [
        ("producer.override.linger.ms", "1000"),
        ("transforms", "route"),
        ("transforms.route.type", "Expression"),
        ("transforms.route.topic", "value"),
    ];
    let prefix = unique("many");
    let names: String = (0..30).map(|number| format!("{prefix}-{number}\n").repeat(3)).collect();

    let started_at = Instant::now();
    files.source("source", &prefix, &names, &settings).await;

    let is_complete = async || Setup::on(broker.bootstrap()).count(&format!("{prefix}-29")).await == 3;
    files.0.eventually("the last topic has its records", is_complete).await;
    assert!(started_at.elapsed() < Duration::from_secs(20), "{:?}", started_at.elapsed());
}
