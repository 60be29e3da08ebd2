mod private_topics;

use connect_api::testing::props;
use connect_config::WorkerConfig;
use connect_copy::table_list::ListKind::{Columns, Tables};
use connect_jdbc::JdbcTarget;
use connect_rest_model::{ReplicationPlan, ReplicationRequest};

use super::connectors::source_for;
use super::plan::{Planner, is_same_connector};
use crate::plugins::Registry;

const SHOP: &str = "postgres://app@db/shop";
const FILE: &str = "sqlite:/copy.db";

fn plan(source: &str, target: &str, worker_settings: &[(&str, &str)]) -> Result<ReplicationPlan, String> {
    plan_request(&request(source, target), worker_settings)
}

fn request(source: &str, target: &str) -> ReplicationRequest {
    let mut request = ReplicationRequest::default();
    request.source.url = source.to_owned();
    request.target.url = target.to_owned();
    request
}

fn worker(worker_settings: &[(&str, &str)]) -> WorkerConfig {
    let mut settings = props([
        ("bootstrap.servers", "kafka:9092"),
        ("group.id", "connect"),
        ("config.storage.topic", "configs"),
        ("offset.storage.topic", "offsets"),
        ("status.storage.topic", "status"),
        ("key.converter", "StringConverter"),
        ("value.converter", "StringConverter"),
    ]);
    settings.extend(worker_settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    WorkerConfig::from_props(settings).unwrap()
}

fn plan_request(request: &ReplicationRequest, worker_settings: &[(&str, &str)]) -> Result<ReplicationPlan, String> {
    let worker = worker(worker_settings);

    let registry = Registry::built_in();
    let source = source_for(&registry, &request.source.url)?;

    let planner = Planner::new(request, source, &registry, &worker)?.with_options()?;
    Ok(planner.plan(&planner.names()[0]))
}

#[test]
fn sink_must_read_the_brokers_of_its_source() {
    let has_check = |worker_settings: &[(&str, &str)]| {
        let sink = plan(SHOP, FILE, worker_settings).unwrap().sink;
        sink.checks.iter().any(|check| check.name == "client settings")
    };

    assert!(has_check(&[("consumer.bootstrap.servers", "other:9092")]));
    assert!(!has_check(&[]));
}

#[test]
fn event_hubs_gets_neither_lz4_nor_large_requests() {
    let overrides = |servers: &str| {
        let config = plan(SHOP, FILE, &[("bootstrap.servers", servers)]).unwrap().source.config;
        ["compression.type", "max.request.size"].map(|name| config.contains_key(&format!("producer.override.{name}")))
    };

    assert_eq!(overrides("kafka:9092"), [true, true]);
    assert_eq!(overrides("shop.servicebus.windows.net:9093"), [false, false]);
}

#[test]
fn passwords_move_from_the_url_to_their_setting() {
    for (url, password) in [
        ("postgres://app:p%40ss@[::1]/copy?ssl=true", "p@ss"),
        ("postgres://app:a/b?c@d@[::1]:5432/copy?ssl=true", "a/b?c@d"),
        ("postgres://app:${file:/run/db:password}@[::1]/copy?ssl=true", "${file:/run/db:password}"),
        ("jdbc:postgresql://[::1]/copy?user=app&password=pass&ssl=true", "pass"),
    ] {
        let config = plan(SHOP, url, &[]).unwrap().sink.config;

        assert_eq!(config["connection.url"], "jdbc:postgresql://[::1]:5432/copy?sslmode=verify-full");
        assert_eq!(config["connection.user"], "app");
        assert_eq!(config["connection.password"], password);
    }
}

#[test]
fn invalid_urls_are_rejected_without_being_quoted() {
    for (source, target, expected) in [
        ("oracle://app:hunter2@db/shop", FILE, "not supported"),
        ("postgres://app:hunter2/shop", FILE, "invalid port"),
        ("mysql://app:hunter2@db", FILE, "no database"),
        ("postgres://db/shop?password=hunter2", FILE, "no user"),
        (SHOP, "postgresql://other:hunter2@DB:5432/shop", "source database itself"),
        (SHOP, "sqlite:copy.db", "absolute path"),
        (FILE, SHOP, "no log of changes"),
    ] {
        let error = plan(source, target, &[]).unwrap_err();

        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn table_names_stay_names() {
    let list = Tables.to_expressions(r#"orders, sales.log_*,"a.b"."c, ""d*",größe"#, "public").unwrap();
    assert_eq!(list, r#"a\.b\.c\x2C\x20"d\*,public\.größe,public\.orders,sales\.log_.*"#);

    for invalid in ["", "a,,b", "a.b.c", "\"a", "a."] {
        assert!(Tables.to_expressions(invalid, "public").is_err(), "{invalid}");
    }
}

#[test]
fn lists_are_read_back_from_their_settings() {
    for (kind, list) in [
        (Tables, r#""a.b".*,"c, ""d*","e.f",*.log_*,order lines"#),
        (Tables, r#"".hidden",${a:b},a\x"#),
        (Columns, "*.email,hr.people.ssn"),
    ] {
        let expressions = kind.to_expressions(list, "public").unwrap();

        assert_eq!(kind.to_names(&expressions, "public").as_deref(), Some(list));
    }

    assert_eq!(Columns.to_names("public.people.ssn", "public").as_deref(), Some("people.ssn"));
    for by_hand in [".*ssn", r"public\.t\.(a|b)", r"public\.t\.a\d"] {
        assert_eq!(Columns.to_names(by_hand, "public"), None);
    }
}

#[test]
fn each_target_has_its_own_slot() {
    let [first, tuned, other] =
        [FILE, "sqlite:///copy.db?synchronous=off", "sqlite:/other.db"].map(|url| plan(SHOP, url, &[]).unwrap());

    assert_eq!(first.source.config, tuned.source.config);
    assert!(is_same_connector(&JdbcTarget, &first.sink.config, &tuned.sink.config));

    assert_ne!(first.source.config["slot.name"], other.source.config["slot.name"]);
    assert!(!is_same_connector(&JdbcTarget, &first.sink.config, &other.sink.config));

    let [shop, blog] = ["(?-i)shop", "(?-i)blog"]
        .map(|it| connect_api::Props::from_iter([("topics.regex".to_owned(), it.to_owned())]));
    assert!(!is_same_connector(&JdbcTarget, &shop, &blog));
}

#[test]
fn forbidden_client_overrides_become_warnings() {
    let plan = plan(SHOP, FILE, &[("connector.client.config.override.policy", "None")]).unwrap();

    assert!(!plan.source.config.keys().any(|setting| setting.contains(".override.")));
    assert!(!plan.source.checks.is_empty() && !plan.has_failure());
}

#[test]
fn schema_of_the_target_is_quoted_and_public_keeps_the_names() {
    let format = |query: &str| {
        let mut config = plan(SHOP, &format!("postgres://app@db/copy?{query}"), &[]).unwrap().sink.config;
        config.remove("table.name.format")
    };

    assert_eq!(format("schema=a.%22B").unwrap(), r#""a.""B".${source.table}"#);
    assert_eq!(format("currentSchema=reports").unwrap(), r#""reports".${source.table}"#);
    assert_eq!(format("schema=public"), None);
}
