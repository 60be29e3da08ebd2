//! Copies batches within a cluster of three brokers, over TLS and each SASL mechanism, while everything fails in turn.

use std::collections::HashSet;
use std::fs;

use connect_backend::NewTopic;
use serde_json::json;

use super::{AS_BATCHES, Flow, Load, wait_for_path};
use crate::secure::certificates::Authority;
use crate::support::broker::{BrokerOptions, Cluster, NODES, run_kafka_tool};
use crate::support::node::Setup;
use crate::support::process::Worker;
use crate::support::unique;

const PARTITIONS: usize = 6;
/// Below the rate of the load, but not far below, because a broker's delay outlasts the removal of the quota.
const QUOTA_BYTES_PER_SECOND: usize = 1500;
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const OAUTH_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";

/// The listener makes its clients log in again every three seconds.
fn broker_options(key_store: &str) -> BrokerOptions {
    let properties = format!(
        "quota.window.num=2\n\
         listener.name.secure.ssl.keystore.type=PEM\n\
         listener.name.secure.ssl.keystore.location={key_store}\n\
         connections.max.reauth.ms=3000\n\
         listener.name.secure.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER\n\
         listener.name.secure.plain.sasl.jaas.config={PLAIN_MODULE} required user_alice=\"secret\";\n\
         listener.name.secure.scram-sha-256.sasl.jaas.config={SCRAM_MODULE} required;\n\
         listener.name.secure.scram-sha-512.sasl.jaas.config={SCRAM_MODULE} required;\n\
         listener.name.secure.oauthbearer.sasl.jaas.config={OAUTH_MODULE} required unsecuredLoginStringClaim_sub=\"b\";"
    );

    BrokerOptions {
        listeners: vec![("SECURE", "SASL_SSL")],
        properties: vec![properties],
        scram: ["256", "512"].map(|bits| format!("SCRAM-SHA-{bits}=[name=alice,password=secret]")).into(),
        ..BrokerOptions::default()
    }
}

async fn change_quota(cluster: &Cluster, change: [&str; 2]) {
    let arguments = [&["--alter", "--entity-type", "users", "--entity-name", "alice"], &change[..]].concat();

    run_kafka_tool(cluster.bootstrap(), "org.apache.kafka.tools.ConfigCommand", &arguments).await;
}

/// Waits until a stopped node has left the metadata. A new admin client could otherwise take it for the controller.
async fn wait_until_fenced(cluster: &Cluster, node: u32, worker: &Worker) {
    let is_fenced = async || {
        let partitions = cluster.partitions().await;
        !partitions.is_empty() && partitions.iter().all(|partition| !partition.in_sync.contains(&node))
    };

    worker.eventually(&format!("broker {node} is fenced"), is_fenced).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts three brokers and restarts them"]
async fn nothing_is_lost_or_reordered_and_only_a_kill_repeats_records() {
    let directory = tempfile::tempdir().unwrap();
    let [key_store, trust_store] =
        ["broker.pem", "ca.pem"].map(|name| directory.path().join(name).display().to_string());
    let authority = Authority::new("test authority");
    fs::write(&key_store, authority.issue("broker").pem()).unwrap();
    fs::write(&trust_store, authority.certificate_pem()).unwrap();

    let cluster = Cluster::start_three_nodes_with(broker_options(&key_store)).await;
    let [source_alias, target_alias, topic] = ["a", "b", "events"].map(unique);
    let [source, target] = [cluster.bootstrap(); 2].map(Setup::on);
    let flow = Flow { source, target, source_alias, target_alias, topic, partitions: PARTITIONS, keeps_name: false };
    let topic =
        NewTopic { name: flow.topic.clone(), partitions: PARTITIONS as i32, replication_factor: 3, config: [].into() };
    flow.source.backend().admin().create_topic(&topic).await.unwrap();
    flow.source.count(&flow.topic).await;

    let secure_brokers = cluster.listener("SECURE");
    let token_login = format!("{OAUTH_MODULE} required unsecuredLoginStringClaim_sub=\"alice\";");
    let mut worker = flow
        .start_worker(&[
            ("config.storage.replication.factor", "3"),
            ("offset.storage.replication.factor", "3"),
            ("status.storage.replication.factor", "3"),
            ("producer.bootstrap.servers", &secure_brokers),
            ("producer.security.protocol", "SASL_SSL"),
            ("producer.ssl.truststore.location", &trust_store),
            ("producer.sasl.mechanism", "OAUTHBEARER"),
            ("producer.sasl.jaas.config", &token_login),
        ])
        .await;

    let load = Load::start(&flow);
    for (mechanism, module) in
        [("PLAIN", PLAIN_MODULE), ("SCRAM-SHA-256", SCRAM_MODULE), ("SCRAM-SHA-512", SCRAM_MODULE)]
    {
        let login = format!("{module} required username=\"alice\" password=\"secret\";");
        let settings = [
            ("replication.factor", "3"),
            ("offset-syncs.topic.replication.factor", "3"),
            ("source.consumer.bootstrap.servers", &secure_brokers),
            ("source.consumer.security.protocol", "SASL_SSL"),
            ("source.consumer.ssl.truststore.location", &trust_store),
            ("source.consumer.sasl.mechanism", mechanism),
            ("source.consumer.sasl.jaas.config", &login),
        ];
        let starts = worker.log().matches(AS_BATCHES).count();
        flow.put(&worker, "Source", &settings).await;

        worker.eventually("both tasks start", async || worker.log().matches(AS_BATCHES).count() >= starts + 2).await;
        load.catch_up(&worker).await;
    }

    let ways_to_stop: [fn(&Cluster, u32); 2] = [Cluster::shut_down, Cluster::stop];
    for (node, stop) in NODES.into_iter().zip(ways_to_stop) {
        cluster.wait_until_in_sync().await;

        stop(&cluster, node);
        wait_until_fenced(&cluster, node, &worker).await;
        load.catch_up(&worker).await;

        cluster.restart(node);
    }
    cluster.wait_until_in_sync().await;

    let level = json!({"level": "DEBUG"});
    let reply = worker.call("PUT", "/admin/loggers/connect_mirror_batches", Some(&level)).await.unwrap();
    assert_eq!(reply.status, 200);

    for (quota, side) in [("producer_byte_rate", "side=Target"), ("consumer_byte_rate", "side=Source")] {
        change_quota(&cluster, ["--add-config", &format!("{quota}={QUOTA_BYTES_PER_SECOND}")]).await;
        let is_throttled = async || worker.log().lines().any(|line| line.contains("quota") && line.contains(side));
        worker.eventually(&format!("a broker enforces {quota}"), is_throttled).await;

        change_quota(&cluster, ["--delete-config", quota]).await;
        load.catch_up(&worker).await;
    }

    let copies = load.catch_up(&worker).await;
    assert_eq!(copies.len(), HashSet::<&usize>::from_iter(&copies).len(), "records were repeated");
    wait_for_path(&worker, "Source", AS_BATCHES).await;

    worker.kill().await;
    worker.start();
    load.catch_up(&worker).await;

    let (mut copies, expected) = load.finish(&worker).await;
    let mut seen = HashSet::new();
    copies.retain(|number| seen.insert(*number));
    assert!(copies == expected, "{} copies of {} records, or another order", copies.len(), expected.len());
}
