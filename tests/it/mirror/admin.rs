//! Tests that topics, their settings and their ACLs follow the source, between clusters that need different logins.

use std::collections::BTreeMap;

use super::Flow;
use crate::support::broker::{Broker, BrokerOptions, run_kafka_tool};
use crate::support::node::settings;
use connect_backend::{SettingSource, TopicAcl, TopicOperation};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

/// Starts a broker whose listener `LOGIN` knows only this user.
async fn broker_of(user: &str) -> Broker {
    let properties = vec![
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
        format!("super.users=User:ANONYMOUS;User:{user}"),
        "listener.name.login.sasl.enabled.mechanisms=PLAIN".to_owned(),
        format!("listener.name.login.plain.sasl.jaas.config={PLAIN} required user_{user}=\"{user}-password\";"),
    ];
    Broker::start_with(BrokerOptions { listeners: vec![("LOGIN", "SASL_PLAINTEXT")], properties, ..Default::default() })
        .await
}

fn login(cluster: &str, broker: &Broker, user: &str) -> [(String, String); 4] {
    [
        ("bootstrap.servers", broker.listener("LOGIN")),
        ("security.protocol", "SASL_PLAINTEXT".to_owned()),
        ("sasl.mechanism", "PLAIN".to_owned()),
        ("sasl.jaas.config", format!("{PLAIN} required username=\"{user}\" password=\"{user}-password\";")),
    ]
    .map(|(name, value)| (format!("{cluster}.cluster.{name}"), value))
}

async fn change_settings<const N: usize>(flow: &Flow, changes: [(&str, Option<&str>); N]) {
    let changes = BTreeMap::from(changes.map(|(name, value)| (name.to_owned(), value.map(str::to_owned))));
    flow.source.backend().admin().change_topic_settings(&flow.topic, &changes).await.unwrap();
}

/// Returns the settings that are set on the remote topic itself.
async fn remote_settings(flow: &Flow) -> Vec<String> {
    let settings = flow.target.backend().admin().topic_settings(&[flow.remote_topic()]).await.unwrap();
    let settings = settings.into_values().flatten().flatten().filter(|(_, it)| it.source == SettingSource::Topic);
    settings.map(|(name, setting)| format!("{name}={}", setting.value)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: starts two brokers"]
async fn partitions_settings_and_acls_follow_the_source() {
    let (source, target) = tokio::join!(broker_of("reader"), broker_of("writer"));
    let mut flow = Flow::new(source.bootstrap(), target.bootstrap(), 1).await;
    flow.write(0..2).await;
    let excluded = ("unclean.leader.election.enable", Some("true"));
    change_settings(&flow, [("cleanup.policy", Some("compact")), ("retention.ms", Some("7000000")), excluded]).await;
    let worker = flow.start_worker(&[]).await;
    let logins = [login("source", &source, "reader"), login("target", &target, "writer")].concat();
    let mut settings: Vec<(&str, &str)> = logins.iter().map(|(name, value)| (&**name, &**value)).collect();
    settings.extend([
        ("refresh.topics.interval.seconds", "1"),
        ("sync.topic.configs.interval.seconds", "1"),
        ("sync.topic.acls.interval.seconds", "1"),
    ]);
    flow.commit("group", 2).await;
    for connector in ["Source", "Checkpoint"] {
        flow.put(&worker, connector, &settings).await;
    }
    flow.wait_for_copies(&worker, 0..2).await;
    flow.wait_for_translation(&worker, "group", 2..3).await;
    assert_eq!(remote_settings(&flow).await, ["cleanup.policy=compact", "retention.ms=7000000"]);

    change_settings(&flow, [("retention.ms", None), ("max.message.bytes", Some("2000000"))]).await;
    // The retention has no effect on a compacted topic, so it need not be raised.
    let expected = ["cleanup.policy=compact", "max.message.bytes=2000000", "retention.ms=7000000"];
    let is_synced = async || remote_settings(&flow).await == expected;
    worker.eventually("the settings are updated", is_synced).await;

    let admin = flow.source.backend().admin();
    admin.add_partitions(&flow.topic, 3).await.unwrap();
    flow.partitions = 3;
    let has_grown = async || admin.list_topics().await.unwrap()[&flow.topic] == 3;
    worker.eventually("the source topic has three partitions", has_grown).await;
    flow.write(2..6).await;
    assert_eq!(flow.wait_for_copies(&worker, 0..6).await, [0, 1, 3, 4, 2, 5]);

    let acl = |topic: &str, user: &str, operation, allows| {
        let (topic, principal) = (topic.to_owned(), format!("User:{user}"));
        TopicAcl { topic, is_prefix: false, principal, host: "*".into(), operation, allows }
    };
    let acls = [
        acl(&flow.topic, "owner", TopicOperation::All, true),
        acl(&flow.topic, "producer", TopicOperation::Write, true),
        acl(&flow.topic, "intruder", TopicOperation::Read, false),
        TopicAcl { is_prefix: true, ..acl(&flow.topic[..3], "owner", TopicOperation::Describe, false) },
        acl("other", "stranger", TopicOperation::Read, true),
    ];
    admin.create_topic_acls(&acls).await.unwrap();
    let target_admin = flow.target.backend().admin();
    worker.eventually("the ACLs are copied", async || target_admin.topic_acls().await.unwrap().len() >= 3).await;
    let listed = run_kafka_tool(target.bootstrap(), "org.apache.kafka.tools.AclCommand", &["--list"]).await;
    let entries: Vec<&str> = listed.lines().filter(|line| line.contains("principal=")).map(str::trim).collect();
    assert!(listed.contains(&format!("name={}, patternType=LITERAL", flow.remote_topic())), "{listed}");
    assert_eq!(entries.len(), 3, "{listed}");
    assert!(entries.contains(&"(principal=User:owner, host=*, operation=READ, permissionType=ALLOW)"), "{listed}");
    assert!(entries.contains(&"(principal=User:intruder, host=*, operation=READ, permissionType=DENY)"), "{listed}");
    assert!(entries.contains(&"(principal=User:owner, host=*, operation=DESCRIBE, permissionType=DENY)"), "{listed}");
    assert!(!listed.contains("PREFIXED"), "{listed}");
    assert!(!worker.log().contains("-password"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn login_that_the_worker_does_not_allow_is_rejected_and_not_started() {
    const HANDLER: &str = "source.cluster.sasl.login.callback.handler.class";
    let flow = Flow::on_shared_broker(1).await;
    let login = [
        ("source.cluster.security.protocol", "SASL_PLAINTEXT"),
        ("source.cluster.sasl.mechanism", "OAUTHBEARER"),
        (
            "source.cluster.sasl.jaas.config",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
        ),
        (HANDLER, "x.Handler"),
    ];
    let mut lenient = flow.start_worker(&[("connector.client.config.override.login.handlers", "x.Handler")]).await;
    flow.put(&lenient, "Source", &login).await;
    lenient.terminate().await;

    let mut strict = lenient.new_peer(&flow.target.bootstrap, &[]);
    strict.start();
    strict.ready().await;
    let has_failed = async || {
        let status = strict.get("/connectors/Source/status").await;
        let connector = &status.body.json()["connector"];
        connector["state"] == "FAILED" && connector["trace"].to_string().contains("override.login.handlers")
    };
    strict.eventually("the stored connector fails", has_failed).await;
    let config = settings(&[&flow.config("MirrorSourceConnector")[..], &login].concat());
    let reply = strict.call("PUT", "/connectors/new/config", Some(&config)).await.unwrap();
    assert!(reply.status == 400 && reply.body.json().to_string().contains(HANDLER), "{reply:?}");
}
