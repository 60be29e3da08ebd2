//! Tests that teams are kept apart, and that editors are kept off the internal topics and other connectors' groups.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;

use serde_json::{Value, json};

use super::{Fixture, file_sink, text};

const CANARY: &str = "canary-7731";

const GROUP: &str = "consumer.override.group.id";
const QUEUE: &str = "errors.deadletterqueue.topic.name";
const ROUTER: &str = "org.apache.kafka.connect.transforms.RegexRouter";

/// The editor `team` has the connectors `shop-*`, and `ci` has all others.
const WORKER: [(&str, &str); 5] = [
    ("config.storage.topic", "configs"),
    ("offset.flush.interval.ms", "100"),
    ("config.providers", "file"),
    ("config.providers.file.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
    ("config.providers.file.param.allowed.paths", "DIR"),
];

const SHOP: [(&str, &str); 6] = [
    ("access.team.shop.connectors", "shop-*"),
    ("access.team.shop.topics", "shop.*"),
    ("access.team.shop.groups", "shop.*"),
    ("access.team.shop.paths", "DIR/open/shop"),
    ("access.team.shop.references", "file:DIR/open/shop/*"),
    ("access.team.shop.tasks.max", "6"),
];

/// Starts a worker on which the other team has a record, a file and a secret with the canary.
async fn start(teams: &[(&str, &str)]) -> Fixture {
    let fixture = Fixture::start(&[&WORKER[..], teams].concat()).await;

    for directory in ["open/shop", "open/web"] {
        fs::create_dir(fixture.path(directory)).unwrap();
    }
    fs::write(fixture.path("open/web/secret"), format!("password={CANARY}\n")).unwrap();

    produce(&fixture, "web.orders", CANARY).await;
    produce(&fixture, "shop.orders", "own").await;

    fixture
}

async fn produce(fixture: &Fixture, topic: &str, value: &str) {
    let records = json!({"records": [{"value": value}]});
    let reply = fixture.send("ops", "POST", &format!("/topics/{topic}/records"), records).await;

    assert!(reply.status < 300, "{reply:?}");
}

fn with(mut config: Value, changes: Value) -> Value {
    config.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    config.as_object_mut().unwrap().retain(|_, value| !value.is_null());

    config
}

fn shop_sink(changes: Value) -> Value {
    with(with(file_sink("DIR/open/shop/out"), json!({"topics": "shop.orders"})), changes)
}

fn routed_source(topic: &str) -> Value {
    json!({
        "connector.class": "DatagenSource", "topic": "shop.made", "count": "1",
        "fields": "a", "field.a.type": "choice", "field.a.values": "made",
        "transforms": "route", "transforms.route.type": ROUTER,
        "transforms.route.regex": ".*", "transforms.route.replacement": topic,
    })
}

async fn create(fixture: &Fixture, user: &str, name: &str, config: Value) {
    let reply = fixture.put_config(user, name, config).await;

    assert!(reply.status < 300, "{name}: {reply:?}");
}

/// Waits until a file contains `expected`, and returns all of it.
async fn wait_for_file(fixture: &Fixture, file: &str, expected: &str) -> String {
    let read = || fs::read_to_string(fixture.path(file)).unwrap_or_default();
    fixture.worker.eventually(&format!("{file} has {expected}"), async || read().contains(expected)).await;

    read()
}

/// Asserts that the editor of `shop-a` gets a 403 that mentions `cause` on every route that takes a configuration.
async fn assert_refused(fixture: &Fixture, changes: Value, cause: &str) {
    let config = shop_sink(changes.clone());

    for (method, path, body) in [
        ("POST", "/connectors", json!({"name": "shop-b", "config": config})),
        ("PUT", "/connectors/shop-a/config", config.clone()),
        ("PUT", "/connectors/shop-a/config?dryRun=true", config.clone()),
        ("PATCH", "/connectors/shop-a/config", changes.clone()),
        ("PUT", "/connectors/shop-a/config/validate", config.clone()),
        ("POST", "/connectors/shop-a/connection-test", config.clone()),
        ("POST", "/connectors/shop-a/trial", json!({"config": config})),
        ("POST", "/connectors/shop-a/trial", json!({"patch": changes})),
    ] {
        let reply = fixture.send("team", method, path, body).await;
        let reveals = [CANARY, "web-sink"].iter().any(|secret| text(&reply).contains(secret));

        assert!(
            reply.status == 403 && text(&reply).contains(cause) && !reveals,
            "{method} {path} {changes}: {reply:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_route_takes_a_configuration_outside_the_binding() {
    let fixture = start(&[&SHOP[..], &[("access.team.shop.kafka.security.protocol", "PLAINTEXT")]].concat()).await;
    create(&fixture, "team", "shop-a", shop_sink(json!({}))).await;

    let mirror = "org.apache.kafka.connect.mirror.MirrorHeartbeatConnector";
    for (changes, cause) in [
        (json!({"topics": "shop.orders,web.orders"}), "access.team.shop.topics"),
        (json!({QUEUE: "web.orders"}), "access.team.shop.topics"),
        (json!({"offsets.storage.topic": "web.orders"}), "access.team.shop.topics"),
        (json!({GROUP: "an-application"}), "access.team.shop.groups"),
        (json!({"file": "DIR/open/web/secret"}), "access.team.shop.paths"),
        (json!({"a": "jdbc:sqlite:DIR/open/web/db"}), "access.team.shop.paths"),
        (json!({"database.sslkey": "DIR/open/web/secret"}), "access.team.shop.paths"),
        (json!({"a": "${file:DIR/open/web/secret:password}"}), "access.team.shop.references"),
        (json!({"a": "${file:DIR/open/shop/../web/secret:password}"}), "access.team.shop.references"),
        (json!({"consumer.override.security.protocol": "SSL"}), "access.team.shop.kafka"),
        (json!({"producer.override.bootstrap.servers": "127.0.0.1:1"}), "access.team.shop.kafka"),
        (json!({"tasks.max": "7"}), "access.team.shop.tasks.max"),
    ]
    .into_iter()
    .chain(cfg!(feature = "mirror").then(|| (json!({"connector.class": mirror}), "mirror.enable")))
    {
        assert_refused(&fixture, changes, cause).await;
    }

    // A validation needs no name, and may have another team's.
    for name in [Value::Null, json!("web-a")] {
        let config = shop_sink(json!({"name": name, "a": "${file:DIR/open/web/secret:password}"}));
        let reply = fixture.send("team", "PUT", "/connector-plugins/FileStreamSink/config/validate", config).await;
        assert_eq!(reply.status, 403, "{reply:?}");
    }

    create(&fixture, "team", "shop-b", shop_sink(json!({"tasks.max": "5"}))).await;
    let reply = fixture.put_config("team", "shop-c", shop_sink(json!({}))).await;
    assert!(reply.status == 403 && text(&reply).contains("have 6 tasks"), "{reply:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn patterns_routers_and_changed_references_stay_within_the_team() {
    let fixture = start(&SHOP).await;

    let everything = shop_sink(json!({"topics": null, "topics.regex": ".*"}));
    create(&fixture, "team", "shop-all", everything).await;
    wait_for_file(&fixture, "open/shop/out", "own").await;

    for (method, path) in [("POST", "trial"), ("GET", "offsets/lookup?at=earliest"), ("GET", "topics")] {
        let body = if method == "POST" { json!({}) } else { Value::Null };
        let shown = text(&fixture.send("team", method, &format!("/connectors/shop-all/{path}"), body).await);
        assert!(!shown.contains("web.orders") && !shown.contains("configs"), "{path}: {shown}");
    }

    create(&fixture, "team", "shop-routed", routed_source("web.orders")).await;
    fixture.wait_for("team", "/connectors/shop-routed/status", "may not write to the topic web.orders").await;
    let records = fixture.get("ops", "/topics/web.orders/records").await;
    assert_eq!(records.body.json()["records"].as_array().unwrap().len(), 1);

    let values = fixture.path("open/shop/values");
    fs::write(&values, "topic=shop.none").unwrap();
    create(&fixture, "team", "shop-later", shop_sink(json!({"topics": "${file:DIR/open/shop/values:topic}"}))).await;
    fixture.wait_for("team", "/connectors/shop-later/tasks/0/status", "RUNNING").await;

    fs::write(&values, "topic=web.orders").unwrap();
    fixture.send("team", "POST", "/connectors/shop-later/tasks/0/restart", Value::Null).await;
    fixture.wait_for("team", "/connectors/shop-later/tasks/0/status", "may not read the topic").await;

    assert_eq!(wait_for_file(&fixture, "open/shop/out", "own").await, "own\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_name_cannot_bring_a_reference_into_a_task() {
    let variables = [
        ("config.providers", "file,env"),
        ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
    ];
    let fixture = start(&[&SHOP[..], &variables].concat()).await;
    fs::write(fixture.path("open/shop/${env:PATH}"), "a line\n").unwrap();

    let source = json!({"connector.class": "DirectorySource", "directory": "DIR/open/shop", "topic": "shop.lines"});
    create(&fixture, "team", "shop-files", source).await;

    fixture.wait_for("team", "/connectors/shop-files/status", "access.team.shop.references").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn a_new_binding_holds_for_existing_connectors() {
    let mut fixture = start(&[]).await;
    let cases = [
        ("shop-topic", json!({"topics": "web.orders"}), "access.team.shop.topics"),
        ("shop-file", json!({"file": "DIR/open/web/out"}), "access.team.shop.paths"),
        ("shop-secret", json!({"a": "${file:DIR/open/web/secret:password}"}), "access.team.shop.references"),
    ];
    for (name, changes, _) in &cases {
        create(&fixture, "team", name, shop_sink(changes.clone())).await;
        fixture.wait_for("team", &format!("/connectors/{name}/tasks/0/status"), "RUNNING").await;
    }

    fixture.worker.terminate().await;
    let mut properties = File::options().append(true).open(fixture.worker.properties()).unwrap();
    for (name, value) in SHOP {
        writeln!(properties, "{name}={}", value.replace("DIR", fixture.files.path().to_str().unwrap())).unwrap();
    }
    fixture.worker.start();
    fixture.worker.ready().await;

    for (name, _, cause) in cases {
        fixture.wait_for("team", &format!("/connectors/{name}/tasks/0/status"), cause).await;

        let trial = fixture.send("team", "POST", &format!("/connectors/{name}/trial"), json!({})).await;
        assert_eq!(trial.status, 403, "{name}: {trial:?}");

        create(&fixture, "team", name, shop_sink(json!({}))).await;
        let rollback = fixture.send("team", "POST", &format!("/connectors/{name}/rollback"), Value::Null).await;
        assert_eq!(rollback.status, 403, "{name}: {rollback:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn editors_without_a_team_stay_off_the_internal_topics() {
    let fixture = start(&[]).await;
    create(&fixture, "team", "shop-a", shop_sink(json!({"topics": null, "topics.regex": "configs|shop.orders"}))).await;
    wait_for_file(&fixture, "open/shop/out", "own").await;

    for setting in [QUEUE, "offsets.storage.topic"] {
        assert_refused(&fixture, json!({setting: "configs", "topics": "t", "topics.regex": null}), "internal").await;
    }
    assert_refused(&fixture, json!({"topics": "configs", "topics.regex": null}), "internal topic").await;

    create(&fixture, "team", "shop-routed", routed_source("configs")).await;
    fixture.wait_for("team", "/connectors/shop-routed/status", "configs is an internal topic").await;

    // An administrator may still list one.
    create(&fixture, "ops", "backup", with(file_sink("DIR/backup"), json!({"topics": "configs"}))).await;
    wait_for_file(&fixture, "backup", "FileStreamSink").await;

    assert_eq!(wait_for_file(&fixture, "open/shop/out", "own").await, "own\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_group_of_another_connector_needs_a_role_on_it() {
    let fixture = start(&[]).await;
    create(&fixture, "ci", "web-sink", with(file_sink("DIR/open/web/out"), json!({"topics": "web.orders"}))).await;
    create(&fixture, "team", "shop-a", shop_sink(json!({GROUP: "unused"}))).await;

    for group in ["connect-web-sink", " connect-web-sink-dlq-replay", "connect-web-later"] {
        assert_refused(&fixture, json!({GROUP: group}), "lacks the role edit").await;
    }

    // Even if an administrator has shared the group, its offsets are not the editor's.
    let shared = shop_sink(json!({GROUP: "connect-web-sink"}));
    let body = json!({"name": "shop-shared", "config": shared, "initial_state": "STOPPED"});
    assert_eq!(fixture.send("ops", "POST", "/connectors", body).await.status, 201);

    for (method, path) in [("GET", "offsets"), ("DELETE", "offsets"), ("DELETE", "offsets?dryRun=true")] {
        let reply = fixture.send("team", method, &format!("/connectors/shop-shared/{path}"), Value::Null).await;
        assert!(reply.status == 403 && !text(&reply).contains("web-sink"), "{method} {path}: {reply:?}");
    }
}

#[cfg(feature = "mirror")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_needs_a_role_on_the_connectors_of_its_groups() {
    let fixture = start(&[]).await;
    create(&fixture, "ci", "web-sink", with(file_sink("DIR/open/web/out"), json!({GROUP: "web"}))).await;

    // The requests are rejected before they connect.
    let brokers = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = brokers.local_addr().unwrap().to_string();
    let config = json!({
        "connector.class": "MirrorSourceConnector", "topics": "shop.orders", "source.cluster.alias": "old",
        "source.cluster.bootstrap.servers": address, "target.cluster.bootstrap.servers": address,
    });
    let body = json!({"name": "shop-mirror", "config": config, "initial_state": "STOPPED"});
    let created = fixture.send("team", "POST", "/connectors", body).await;
    assert_eq!(created.status, 201, "{created:?}");

    for (method, path, body) in [
        ("GET", "migration", Value::Null),
        ("POST", "migration/cutover", json!({})),
        ("POST", "migration/cutover", json!({"groups": ["connect-web-sink-dlq-replay"]})),
    ] {
        let reply = fixture.send("team", method, &format!("/connectors/shop-mirror/{path}"), body).await;
        assert!(reply.status == 403 && text(&reply).contains("lacks the"), "{method} {path}: {reply:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn editors_reach_neither_the_standard_streams_nor_the_target_of_a_link() {
    let fixture = start(&[]).await;
    create(&fixture, "team", "shop-a", shop_sink(json!({}))).await;
    assert_refused(&fixture, json!({"file": null}), "standard input or output").await;

    // A form has no file at first.
    let empty = json!({"connector.class": "FileStreamSink", "topics": "t"});
    let reply = fixture.send("team", "PUT", "/connector-plugins/FileStreamSink/config/validate", empty).await;
    assert_eq!(reply.status, 200, "{reply:?}");

    symlink(fixture.path("users"), fixture.path("open/web/a.txt")).unwrap();
    fs::write(fixture.path("open/web/b.txt"), "plain\n").unwrap();
    let source = json!({
        "connector.class": "DirectorySource", "directory": "DIR/open/web", "file.pattern": "*.txt",
        "topic": "shop.lines", "worker.allowed.paths": "/",
    });
    create(&fixture, "team", "shop-files", source).await;

    fixture.wait_for("ops", "/topics/shop.lines/records", "plain").await;
    fixture.wait_for("team", "/connectors/shop-files/health", "symbolic link").await;
    assert!(!text(&fixture.get("ops", "/topics/shop.lines/records").await).contains("password"));
}

#[tokio::test]
async fn mistyped_pattern_does_not_lift_the_limits() {
    let other_team = [
        ("access.team.web.connectors", "web-*"),
        ("access.team.web.topics", "web.*"),
        ("access.team.web.paths", "DIR/open/web"),
    ];
    let fixture = start(&[&[("access.team.shop.connectors", "shop-.*")], &SHOP[1..], &other_team].concat()).await;

    create(&fixture, "ops", "shop-a", shop_sink(json!({}))).await;
    create(&fixture, "ci", "web-a", with(file_sink("DIR/open/web/out"), json!({"topics": "web.orders"}))).await;

    assert_refused(&fixture, json!({"topics": "web.orders"}), "`shop-.*`").await;
    assert_eq!(fixture.send("team", "DELETE", "/connectors/shop-a", Value::Null).await.status, 403);
    assert_eq!(fixture.send("team", "PUT", "/connectors/shop-a/pause", Value::Null).await.status, 202);

    for report in [text(&fixture.get("ops", "/cluster/checks").await), fixture.worker.log()] {
        for finding in ["`shop-.*`", "the editor team,", "the editor ci,"] {
            assert!(report.contains(finding), "{finding}: {report}");
        }
    }

    let for_viewer = text(&fixture.get("viewer", "/cluster/checks").await);
    assert!(for_viewer.contains("`shop-.*`") && !for_viewer.contains("the editor"), "{for_viewer}");
}
