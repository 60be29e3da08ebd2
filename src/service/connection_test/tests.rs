//! Tests for connection tests, with test plugins on a complete in-memory worker.

use async_trait::async_trait;
use bytes::Bytes;
use connect_access::{Caller, Grant, Role};
use connect_api::converter::RawHeader;
use connect_api::{
    ConfigDef, Connector, ConnectorContext, FieldMap, Header, Result, Schema, SchemaAndValue, SinkConnector,
    SourceConnector, Value,
};
use connect_history::Query;
use connect_rest_model::CheckOutcome::{self, Failure, Skipped, Warning};
use connect_rest_model::ConnectionCheck;

use super::*;
use crate::actors::herder::tests::{Fixture, with_worker_and_plugins};
use crate::plugins::Registry;
use crate::service::context::WRITE_TIMEOUT;
use crate::service::tests::raw_config;
use crate::service::{Author, ManagementApi};

const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
const PASSWORD: &str = "s3cret-of-the-probe";

/// Reports the input of its test, and then behaves as the setting `mode` says.
struct ProbeConnector;

#[async_trait]
impl Connector for ProbeConnector {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    async fn test_connection(&mut self, props: &Props, test: &ConnectionTest) {
        let samples: Vec<_> = test.samples().iter().map(|it| format!("{}={}", it.topic, it.value.value)).collect();
        test.passed("input", format!("{} / {}", test.topics().join(" "), samples.join(" ")));
        test.passed("name", &props["name"]);
        report_role(test);
        test.begin("connecting to db", "db.url");

        match props.get("mode").map(String::as_str) {
            Some("deny") => {
                test.failed("login", "db.password", format!("{} is wrong", props["db.password"]), "Fix it.")
            }
            Some("hang") => std::future::pending().await,
            Some("panic") => panic!("on purpose"),
            _ => {}
        }
    }

    async fn start(&mut self, _: ConnectorContext, _: Props) -> Result<()> {
        unreachable!("a test starts no connector")
    }

    async fn task_configs(&mut self, _: usize) -> Result<Vec<Props>> {
        unreachable!("a test starts no connector")
    }

    async fn stop(&mut self) -> Result<()> {
        unreachable!("a test starts no connector")
    }
}

impl SinkConnector for ProbeConnector {}

impl SourceConnector for ProbeConnector {}

fn report_role(test: &ConnectionTest) {
    test.passed("role", format!("{} {:?}", if test.is_sink() { "sink" } else { "source" }, test.has_offsets()));
}

/// A converter whose registry is down.
struct ProbeConverter;

impl Converter for ProbeConverter {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    fn configure(&mut self, _: &Props, _: bool) -> Result<()> {
        Ok(())
    }

    fn test_connection(&mut self, test: &ConnectionTest) {
        report_role(test);
        test.failed("registry", "url", "it is down", "Start it.");
    }

    fn from_connect_data(&mut self, _: &str, _: &[Header], _: Option<&Schema>, _: &Value) -> Result<Option<Bytes>> {
        unreachable!("a test serializes nothing")
    }

    fn to_connect_data(&mut self, _: &str, _: &[RawHeader], _: Option<&Bytes>) -> Result<SchemaAndValue> {
        Ok(SchemaAndValue::NULL)
    }
}

/// Runs a test on a worker that has the probes, with the converter under this class name.
fn with_probes(converter_class: &'static str, test: impl AsyncFnOnce(&Fixture)) {
    let sink = || Ok(Box::new(ProbeConnector) as Box<dyn SinkConnector>);
    let source = || Ok(Box::new(ProbeConnector) as Box<dyn SourceConnector>);
    let converter = || Ok(Box::new(ProbeConverter) as Box<dyn Converter>);
    let plugins = [
        InstalledPlugin::sink("test.ProbeSink", sink, "test.ProbeTask", || unreachable!("a test starts no task")),
        InstalledPlugin::source("test.ProbeSource", source, "test.ProbeSourceTask", || unreachable!("no task starts")),
        InstalledPlugin::converter(converter_class, converter),
    ];

    with_worker_and_plugins(Registry::built_in().with_installed(plugins), async |fixture| {
        fixture.wait_joined().await;
        test(fixture).await;
    });
}

fn with_probe_sink(test: impl AsyncFnOnce(&Fixture)) {
    with_probes("test.ProbeConverter", test);
}

fn sink(settings: &[(&str, &str)]) -> RawConfig {
    raw_config(&[&[("name", "s"), ("connector.class", "test.ProbeSink"), ("topics", "t")], settings].concat())
}

async fn run(service: &dyn ManagementApi, config: RawConfig) -> ConnectionTestResponse {
    service.test_connection("s".into(), TrialConfig::Supplied(config)).await.unwrap()
}

#[track_caller]
fn check<'a>(response: &'a ConnectionTestResponse, name: &str) -> &'a ConnectionCheck {
    response.checks.iter().rfind(|check| check.name == name).unwrap_or_else(|| panic!("no {name} in {response:#?}"))
}

#[track_caller]
fn verdict<'a>(response: &'a ConnectionTestResponse, name: &str) -> (CheckOutcome, &'a str) {
    let check = check(response, name);
    (check.outcome, check.setting.as_deref().unwrap_or_default())
}

/// Returns the service as seen by an editor without the grant `records`.
fn as_editor(fixture: &Fixture) -> Arc<dyn ManagementApi> {
    let mut caller = Caller::unrestricted();
    let Grant { role, records, .. } = &mut caller.grants[0];
    (*role, *records) = (Role::Edit, false);

    let author = Author { caller: Arc::new(caller), is_worker: false, ..Author::default() };
    Arc::new(fixture.service.clone()).with_author(author)
}

#[test]
fn all_problems_are_listed_at_once_without_secrets_and_nothing_is_written() {
    with_probe_sink(async |fixture| {
        fixture.fill_topic("orders", &[]).await;
        let problems = [
            ("topics", "ordres"),
            ("mode", "deny"),
            ("db.password", PASSWORD),
            ("key.converter", "test.ProbeConverter"),
        ];

        let response = run(&fixture.service, sink(&problems)).await;

        assert_eq!(response.outcome, Failure);
        assert_eq!(verdict(&response, "topics"), (Warning, "topics"));
        assert_eq!(verdict(&response, "login"), (Failure, "db.password"));
        assert_eq!(verdict(&response, "registry (key converter)"), (Failure, "key.converter.url"));
        assert_eq!(check(&response, "login").message, "[hidden] is wrong");

        assert!(fixture.service.connectors().await.unwrap().is_empty());
        assert!(!fixture.service.deps.backend.admin().list_topics().await.unwrap().contains_key("ordres"));
    });
}

#[test]
fn converters_of_the_worker_are_tested_too() {
    with_probes("org.apache.kafka.connect.storage.StringConverter", async |fixture| {
        let response = run(&fixture.service, sink(&[("key.converter", JSON)])).await;

        let registry = check(&response, "registry (value converter)");
        assert!(registry.remedy.contains("uses the worker's value.converter"), "{registry:?}");
        assert!(!response.checks.iter().any(|check| check.name.contains("key")), "{response:?}");
    });
}

#[test]
fn plugin_gets_routed_topics_and_gets_samples_only_with_the_grant() {
    with_probe_sink(async |fixture| {
        fixture.fill_topic("shop.staff", &["ann"]).await;
        let config = sink(&[
            ("topics", "shop.staff,shop.later"),
            ("transforms", "route"),
            ("transforms.route.type", "org.apache.kafka.connect.transforms.RegexRouter"),
            ("transforms.route.regex", r"shop\.(.*)"),
            ("transforms.route.replacement", "$1"),
        ]);

        let with_grant = run(&fixture.service, config.clone()).await;
        assert_eq!(check(&with_grant, "input").message, "later staff / staff=ann");
        assert_eq!(check(&with_grant, "records").outcome, CheckOutcome::Ok);

        let without_grant = run(&*as_editor(fixture), config).await;
        assert_eq!(check(&without_grant, "input").message, "later staff / ");
        assert_eq!(check(&without_grant, "records").outcome, Skipped);
    });
}

#[test]
fn plugin_and_converters_learn_the_role_of_the_connector_and_whether_it_has_offsets() {
    with_probe_sink(async |fixture| {
        let converter = ("key.converter", "test.ProbeConverter");
        let source = [("connector.class", "test.ProbeSource"), converter, ("offsets.storage.topic", "own")];
        let expect_role = async |config: RawConfig, role: &str| {
            let response = run(&fixture.service, config).await;

            assert_eq!(check(&response, "name").message, "s");
            assert_eq!(check(&response, "role").message, role);
            assert_eq!(check(&response, "role (key converter)").message, role);
        };

        expect_role(sink(&[converter]), "sink None").await;
        expect_role(raw_config(&source), "source Some(false)").await;
        assert!(!fixture.service.deps.backend.admin().list_topics().await.unwrap().contains_key("own"));

        let position = Arc::new(FieldMap::new().with("position", 1_i64));
        let entries = [(position.clone(), Some(position))];
        let store = fixture.service.context().unwrap().open_store(&non_null_settings(&raw_config(&source))).unwrap();
        store.write("s", &entries, WRITE_TIMEOUT).await.unwrap();

        expect_role(raw_config(&source), "source Some(true)").await;
        expect_role(raw_config(&source[..2]), "source Some(false)").await;
    });
}

#[cfg(feature = "mirror")]
#[test]
fn mirror_login_that_the_worker_does_not_allow_is_not_tried() {
    const HANDLER: &str = "source.cluster.sasl.login.callback.handler.class";
    const MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";

    with_probe_sink(async |fixture| {
        let brokers = format!("memory:{}", fixture.cluster);
        let config = raw_config(&[
            ("connector.class", "org.apache.kafka.connect.mirror.MirrorSourceConnector"),
            ("source.cluster.alias", "a"),
            ("target.cluster.alias", "b"),
            ("source.cluster.bootstrap.servers", brokers.as_str()),
            ("target.cluster.bootstrap.servers", brokers.as_str()),
            ("source.cluster.security.protocol", "SASL_PLAINTEXT"),
            ("source.cluster.sasl.mechanism", "OAUTHBEARER"),
            ("source.cluster.sasl.jaas.config", MODULE),
            (HANDLER, "x.Handler"),
        ]);

        let response = run(&fixture.service, config).await;

        assert!(response.checks.iter().all(|check| check.name == CONFIGURATION), "{response:?}");
        assert!(response.checks.iter().any(|check| check.setting.as_deref() == Some(HANDLER)), "{response:?}");
    });
}

#[test]
fn wrong_schemas_enable_is_named() {
    const SETTING: &str = "value.converter.schemas.enable";

    with_probe_sink(async |fixture| {
        fixture.fill_topic("plain", &[r#"{"id": 1}"#]).await;
        fixture.fill_topic("wrapped", &[r#"{"schema": {"type": "int32"}, "payload": 1}"#]).await;

        for (topic, is_enabled, expected) in [
            ("plain", "true", (Failure, SETTING)),
            ("plain", "false", (CheckOutcome::Ok, "")),
            ("wrapped", "true", (CheckOutcome::Ok, "")),
            ("wrapped", "false", (Warning, SETTING)),
        ] {
            let config = sink(&[("topics", topic), ("value.converter", JSON), (SETTING, is_enabled)]);
            assert_eq!(verdict(&run(&fixture.service, config).await, "records"), expected, "{topic} {is_enabled}");
        }
    });
}

#[test]
fn only_a_test_that_may_quote_a_record_leaves_a_history_entry() {
    with_probe_sink(async |fixture| {
        fixture.fill_topic("t", &["not JSON"]).await;
        let context = fixture.service.context().unwrap();
        let actions = async || {
            let page = context.history(Query { limit: 20, ..Query::default() }).await.unwrap();
            page.entries.into_iter().map(|entry| entry.action).collect::<Vec<String>>()
        };

        assert_eq!(check(&run(&fixture.service, sink(&[])).await, "records").outcome, CheckOutcome::Ok);
        assert!(actions().await.is_empty());

        assert_eq!(check(&run(&fixture.service, sink(&[("value.converter", JSON)])).await, "records").outcome, Failure);
        assert_eq!(actions().await, ["records_viewed"]);
    });
}

#[test]
fn invalid_configuration_gives_one_failed_check_per_error_and_does_not_connect() {
    with_probe_sink(async |fixture| {
        for (config, expected) in [
            (sink(&[("tasks.max", "x"), ("errors.tolerance", "some")]), &["tasks.max", "errors.tolerance"][..]),
            (sink(&[("connector.class", "test.Unknown")]), &["connector.class"]),
            (sink(&[("topics", "a b")]), &["topics"]),
        ] {
            let response = run(&fixture.service, config).await;

            let settings: Vec<_> = response.checks.iter().filter_map(|check| check.setting.as_deref()).collect();
            assert_eq!(settings, expected);
            assert!(response.checks.iter().all(|check| check.outcome == Failure), "{response:?}");
        }
    });
}

#[test]
fn plugin_that_hangs_or_panics_keeps_its_earlier_findings() {
    with_probe_sink(async |fixture| {
        let panicked = run(&fixture.service, sink(&[("mode", "panic")])).await;

        let (context, deadline) = (fixture.service.context().unwrap(), Instant::now() + Duration::from_millis(1500));
        let hung = context.test_until("s", sink(&[("mode", "hang")]), Default::default(), deadline).await.unwrap();

        for (response, message) in [(panicked, "on purpose"), (hung, "timed out while connecting to db")] {
            assert_eq!(check(&response, "input").outcome, CheckOutcome::Ok);
            assert_eq!(verdict(&response, "connection"), (Failure, "db.url"));
            assert!(check(&response, "connection").message.contains(message), "{response:?}");
        }
    });
}

#[test]
fn what_a_write_would_forbid_is_not_tested() {
    with_probe_sink(async |fixture| {
        let editor = as_editor(fixture);
        let test =
            |setting, value| editor.test_connection("s".into(), TrialConfig::Supplied(sink(&[(setting, value)])));

        assert!(matches!(test("java.options", "-Xmx1g").await, Err(HerderError::Forbidden(_))));
        assert!(matches!(test("db.password", "[hidden]").await, Err(HerderError::BadRequest(_))));
    });
}

#[test]
fn stored_configuration_is_tested_as_it_is_or_with_changes() {
    with_probe_sink(async |fixture| {
        let test = |config| fixture.service.test_connection("s".into(), config);
        assert!(matches!(test(TrialConfig::Stored).await, Err(HerderError::NotFound(_))));

        let config = raw_config(&[("name", "s"), ("connector.class", "FileStreamSink"), ("topics", "stored")]);
        fixture.service.create_connector("s".into(), config, None).await.unwrap();

        let patched = TrialConfig::Patched(raw_config(&[("topics", "patched")]));
        for (config, topic) in [(patched, "patched"), (TrialConfig::Stored, "stored")] {
            let response = test(config).await.unwrap();
            assert!(check(&response, "topics").message.contains(topic), "{response:?}");
        }
    });
}
