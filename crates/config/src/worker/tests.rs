//! Tests for parsing and validating the worker config.

use connect_api::{ConfigDef, ConfigKey};

use super::*;
use crate::properties;

fn props(text: &str) -> Props {
    properties::from_text(text).expect("properties")
}

/// Returns the settings that are specific to connect-node.
fn connect_node_settings(definition: &ConfigDef) -> impl Iterator<Item = &ConfigKey> {
    definition.keys().iter().filter(|key| table::TABLE.iter().all(|setting| setting.name != key.name))
}

const MINIMAL_CONFIG: &str = "bootstrap.servers=a:1, b:2\nkey.converter=JsonConverter\nvalue.converter=x.Y\n";

#[test]
fn minimal_config_has_java_defaults() {
    let config = WorkerConfig::from_props(props(MINIMAL_CONFIG)).unwrap();
    assert_eq!(config.bootstrap_servers, "a:1,b:2");
    assert_eq!(config.group_id, "connect-cluster");
    assert_eq!(config.config_storage.name, "connect-configs");
    assert_eq!(config.config_storage.partitions, Some(1));
    assert_eq!(config.offset_storage.partitions, Some(25));
    assert_eq!(config.status_storage.replication_factor, Some(3));
    assert_eq!(config.offset_flush_interval, Duration::from_secs(60));
    assert_eq!(config.listeners, [RestListener { scheme: Scheme::Http, address: Listener { host: None, port: 8083 } }]);
    assert_eq!(config.worker_fence_timeout, Duration::from_secs(1));
    assert_eq!(config.header_converter.class, "org.apache.kafka.connect.storage.SimpleHeaderConverter");
    assert_eq!(config.exactly_once_source, ExactlyOnceSource::Disabled);
    assert_eq!(config.unknown_keys, Vec::<String>::new());
}

#[test]
fn invalid_session_timeout_is_rejected() {
    for (value, seconds) in [("10s", None), ("9999999999", None), ("3000 ", Some(3))] {
        let config = WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}session.timeout.ms={value}")));

        assert_eq!(config.ok().map(|config| config.session_timeout.as_secs()), seconds, "{value}");
    }
}

#[test]
fn prefixes_are_split_out() {
    let config = WorkerConfig::from_props(props(&format!(
        "{MINIMAL_CONFIG}value.converter.schemas.enable=false\nconsumer.max.poll.records=5\n\
         producer.bootstrap.servers=c:3\n\
         security.protocol=SSL\nssl.keystore.password=hunter2\nconfig.storage.min.insync.replicas=2\n\
         offset.storage.partitions=-1\nadmin.listeners=\nadmin.retries=1\nplugin.path=/x\nofset.flush.interval.ms=1\n"
    )))
    .unwrap();
    assert_eq!(config.value_converter.props, props("schemas.enable=false"));
    let top_level = "bootstrap.servers=a:1, b:2\nsecurity.protocol=SSL\nssl.keystore.password=hunter2";
    assert_eq!(config.client, props(top_level));
    assert_eq!(config.consumer, props(&format!("{top_level}\nmax.poll.records=5")));
    // A client for other brokers must not inherit secrets.
    assert_eq!(config.producer, props("bootstrap.servers=c:3"));
    assert_eq!(config.admin, props(&format!("{top_level}\nretries=1")));
    let connector = props("consumer.override.max.poll.records=9\nproducer.override.x=1\nconsumer.acks=0");
    let consumer = config.client_props_of(ClientKind::Consumer, &connector);
    assert_eq!(consumer, props(&format!("{top_level}\nmax.poll.records=9")));
    assert_eq!(config.config_storage.settings, props("min.insync.replicas=2"));
    assert_eq!(config.offset_storage.partitions, None);
    assert_eq!(config.unknown_keys, ["ofset.flush.interval.ms"]);
    assert!(!format!("{config:?}").contains("hunter2"));
}

/// Config templates often override `bootstrap.servers` with the same brokers that the worker uses.
#[test]
fn connector_using_worker_brokers_inherits_credentials() {
    let credentials = "security.protocol=SSL\nssl.keystore.password=hunter2\n";
    let config = WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}{credentials}"))).unwrap();
    for (brokers, is_same_brokers) in
        [("a:1, b:2", true), (" b:2,a:1,", true), ("", true), ("a:1", false), ("c:3", false)]
    {
        let connector = props(&format!("consumer.override.bootstrap.servers={brokers}\n"));
        let consumer = config.client_props_of(ClientKind::Consumer, &connector);
        assert_eq!(consumer == config.consumer, is_same_brokers, "{brokers}");
        assert_eq!(consumer.contains_key("ssl.keystore.password"), is_same_brokers, "{brokers}");
        assert_eq!(config.consumes_from_other_brokers(&connector), !is_same_brokers, "{brokers}");
    }
}

#[test]
fn error_names_every_invalid_setting() {
    let error = WorkerConfig::from_props(props("offset.flush.interval.ms=soon\nstatus.storage.partitions=0\n"));
    let error = error.unwrap_err();
    for name in ["bootstrap.servers", "key.converter", "offset.flush.interval.ms", "status.storage.partitions"] {
        assert!(error.message().contains(name), "{error}");
    }
}

#[test]
fn harmless_lists_are_accepted() {
    let config_text = MINIMAL_CONFIG.replace("a:1, b:2", "a:1,,a:1,");
    assert_eq!(WorkerConfig::from_props(props(&config_text)).unwrap().bootstrap_servers, "a:1,a:1");
    let with_auth_extension =
        WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}rest.extension.classes=x.BasicAuth\n")));
    assert!(with_auth_extension.unwrap_err().message().contains("x.BasicAuth"));
    assert!(WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}listeners=\n"))).is_err());
}

#[test]
fn empty_advertised_name_or_port_is_unset() {
    let advertised = |lines: &str| {
        let config = WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}{lines}"))).unwrap();
        (config.rest_advertised_host_name, config.rest_advertised_port)
    };
    assert_eq!(advertised("rest.advertised.host.name=\nrest.advertised.port=\n"), (None, None));
    assert_eq!(advertised("rest.advertised.host.name= \nrest.advertised.port= \n"), (None, None));
    let set = "rest.advertised.host.name=connect-1 \nrest.advertised.port=80\n";
    assert_eq!(advertised(set), (Some("connect-1".to_owned()), Some(80)));
}

#[test]
fn unsupported_value_error_names_setting() {
    for (line, expected_name) in [
        (
            "config.providers=f\nconfig.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
             config.providers.f.param.allowed.paths=relative",
            "config.providers.f.param.allowed.paths",
        ),
        ("rest.extension.classes=x.Y", "x.Y"),
        ("rest.advertised.listener=ftp", "rest.advertised.listener"),
        ("security.protocol=SASL_SSL", "sasl.mechanism: GSSAPI"),
        ("producer.security.protocol=TLS", "producer.security.protocol"),
        ("producer.transaction.two.phase.commit.enable=true", "producer.transaction.two.phase.commit.enable"),
        ("producer.linger.ms=soon", "producer.linger.ms"),
        ("consumer.bootstrap.servers=c:99092", "consumer.bootstrap.servers"),
        ("connector.client.config.override.policy=none", "connector.client.config.override.policy"),
        (
            concat!(
                "security.protocol=SSL\nssl.keystore.password=hunter2\nssl.keystore.location=",
                env!("CARGO_MANIFEST_DIR"),
                "/../keystores/testdata/key.jks"
            ),
            "ssl.keystore.password",
        ),
    ] {
        let error = WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}{line}\n"))).expect_err(line);
        assert_eq!(error.message().matches(expected_name).count(), 1, "{line}: {error}");
    }
    let neutral = "exactly.once.source.support=preparing\nconfig.providers=\nrest.advertised.listener=http\n\
                   consumer.bootstrap.servers=b:2,a:1\n";
    assert_eq!(
        WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}{neutral}"))).unwrap().warnings,
        Vec::<String>::new()
    );
}

/// A secret that is pasted on the line below its setting is parsed as a setting name, so a warning must not print it.
#[test]
fn possible_secret_is_reported_by_line_number() {
    const SECRET: &str = "aHVudGVyMjpodW50ZXIyaHVudGVy";
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("worker.properties");
    let unknown = format!("(line 5, {} characters)", SECRET.len());
    for line in [format!("{SECRET}=="), format!("{SECRET}=a # b"), format!("{SECRET} ${{file:/x:y}}")] {
        std::fs::write(&path, format!("{MINIMAL_CONFIG}offset.storage.file.filename=o\n{line}\n")).unwrap();
        let standalone = crate::StandaloneConfig::read(&path).unwrap().worker;
        for config in [WorkerConfig::read(&path).unwrap(), standalone] {
            assert_eq!(config.unknown_keys, [&*unknown], "{line}");
            assert!(!config.warnings.concat().contains(SECRET), "{:?}", config.warnings);
        }
    }
}

#[test]
fn ignored_setting_warns_once() {
    let config = WorkerConfig::from_props(props(&format!(
        "{MINIMAL_CONFIG}metric.reporters=x.Y\nproducer.acks=1\nproducer.foo=1\nsasl.foo=1\ngroup.id=g\n"
    )));
    let config = config.unwrap();
    // `sasl.foo` is reported as an unknown key instead of a warning.
    for (name, warning_count) in
        [("metric.reporters ", 1), ("sasl.foo", 0), ("producer.acks: ", 1), ("producer.foo: ", 1)]
    {
        assert_eq!(config.warnings.iter().filter(|text| text.starts_with(name)).count(), warning_count, "{name}");
    }
    assert_eq!(config.unknown_keys, ["sasl.foo"]);
    let defaulted: Vec<_> = config.defaulted.iter().map(|(name, _)| *name).collect();
    assert_eq!(defaulted, ["config.storage.topic", "offset.storage.topic", "status.storage.topic"]);
}

#[test]
fn environment_overrides_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("worker.properties");
    std::fs::write(&path, format!("{MINIMAL_CONFIG}group.id=of-file\n")).unwrap();
    let variables = |pairs: &[(&str, &str)]| pairs.iter().map(|&(k, v)| (k.to_owned(), v.to_owned())).collect();
    let group_override = variables(&[("CONNECT_GROUP_ID", "of-environment"), ("CONNECT_NODE_LOG", "x"), ("HOME", "/")]);
    let config = WorkerConfig::load(Some(&path), &group_override).unwrap();
    assert_eq!((&*config.group_id, &*config.bootstrap_servers), ("of-environment", "a:1,b:2"));
    assert_eq!(config.unknown_keys, Vec::<String>::new());
    let full_environment = variables(&[
        ("CONNECT_BOOTSTRAP_SERVERS", "e:1"),
        ("CONNECT_KEY_CONVERTER", "x.Y"),
        ("CONNECT_VALUE_CONVERTER", "x.Y"),
        ("CONNECT_VALUE_CONVERTER_SCHEMAS_ENABLE", "false"),
    ]);
    let config = WorkerConfig::load(None, &full_environment).unwrap();
    assert_eq!((&*config.bootstrap_servers, &config.value_converter.props), ("e:1", &props("schemas.enable=false")));
    let error = WorkerConfig::load(None, &BTreeMap::new()).unwrap_err();
    assert!(error.message().contains("the environment: ") && error.message().contains("bootstrap.servers"));
}

#[test]
fn byte_order_mark_does_not_hide_first_setting() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("worker.properties");
    let text = format!("\u{feff}config.storage.topic=shop-configs\n{MINIMAL_CONFIG}client.id=k\u{fc}che\n");
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for content in [text.as_bytes(), &utf16] {
        std::fs::write(&path, content).unwrap();
        let config = WorkerConfig::read(&path).unwrap();
        assert_eq!((&*config.config_storage.name, &*config.client_id), ("shop-configs", "k\u{fc}che"));
        assert_eq!((config.unknown_keys, config.warnings), (vec![], vec![]));
    }
}

/// Settings that all workers must agree on are decoded as ISO 8859-1, as in Java. If they were decoded as UTF-8, a
/// worker would end up in a different group after an upgrade, or when it replaces a Java worker.
#[test]
fn group_wide_settings_are_decoded_as_in_java() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("worker.properties");
    let text =
        format!("{MINIMAL_CONFIG}group.id=k\u{fc}che\ncluster.secret=secret of the k\u{fc}che\nclient.id=k\u{fc}che\n");
    std::fs::write(&path, text).unwrap();
    let config = WorkerConfig::read(&path).unwrap();
    assert_eq!((&*config.group_id, &*config.client_id), ("k\u{c3}\u{bc}che", "k\u{fc}che"));
    assert_eq!(config.gossip.secret.as_deref(), Some("secret of the k\u{c3}\u{bc}che"));
}

#[test]
fn removed_setting_warning_names_replacement() {
    for line in ["rest.port=8084", "rest.host.name=a"] {
        let config = WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}{line}\n"))).unwrap();
        let (name, _) = line.split_once('=').unwrap();
        let [warning] = &config.warnings[..] else { panic!("{:?}", config.warnings) };
        assert!(warning.starts_with(name) && warning.contains("listeners"), "{warning}");
    }
    let image_default = WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}rest.port=8083\n"))).unwrap();
    assert_eq!(image_default.warnings, Vec::<String>::new());
}

#[test]
fn offset_file_is_not_a_topic_setting() {
    let line = "offset.storage.file.filename=/tmp/o\noffset.storage.min.insync.replicas=2\n";
    let config = WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}{line}"))).unwrap();
    assert_eq!(config.offset_storage.settings, props("min.insync.replicas=2"));
}

#[test]
fn references_resolve_in_worker_settings() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "id=from-a-file\n").unwrap();
    let (path, class) = (file.path().display(), "org.apache.kafka.common.config.provider.FileConfigProvider");
    let provider = format!("config.providers=f\nconfig.providers.f.class={class}\n");
    let settings = format!("{MINIMAL_CONFIG}{provider}config.providers.f.param.allowed.paths={path}\n");
    let read = |key: &str| WorkerConfig::from_props(props(&format!("{settings}client.id=${{f:{path}:{key}}}\n")));
    assert_eq!(read("id").unwrap().client_id, "from-a-file");
    let error = read("no").unwrap_err();
    assert!(error.message().starts_with("client.id: the config provider f "), "{error}");
}

/// An application that embeds a worker can hide environment variables from connectors.
#[test]
fn references_read_only_variables_passed_to_worker() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let class = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
    let read = |name: &str| {
        let provider = format!("config.providers=e\nconfig.providers.e.class={class}\n");
        std::fs::write(file.path(), format!("{MINIMAL_CONFIG}{provider}client.id=${{e:{name}}}\n")).unwrap();
        WorkerConfig::load(Some(file.path()), &props("NAME=mine"))
    };
    assert_eq!(read("NAME").unwrap().client_id, "mine");
    assert!(std::env::var_os("PATH").is_some() && read("PATH").is_err());
}

#[test]
fn reference_to_unknown_provider_warns() {
    let config = WorkerConfig::from_props(props(&format!("{MINIMAL_CONFIG}client.id=${{file:/x:secret}}\n"))).unwrap();
    let [warning] = &config.warnings[..] else { panic!("{:?}", config.warnings) };
    assert!(warning.starts_with("client.id") && !warning.contains("secret"), "{warning}");
}

#[test]
fn missing_file_error_names_path() {
    let error = WorkerConfig::read(Path::new("/no/such.properties")).unwrap_err();
    assert!(error.message().contains("/no/such.properties"), "{error}");
}

#[test]
fn shipped_example_parses() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../config/connect-distributed.properties");
    let config = WorkerConfig::read(&path).unwrap();
    assert_eq!(config.unknown_keys, Vec::<String>::new());
    assert_eq!(config.status_storage.replication_factor, Some(3));
    assert!(config.rest.is_local_only);

    let debian = path.with_file_name("../packaging/debian/worker.properties");
    assert!(WorkerConfig::read(&debian).unwrap().rest.is_local_only);
}

mod effects;
mod recorded;
