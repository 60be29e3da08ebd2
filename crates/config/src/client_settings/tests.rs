//! Tests for the translation of Java client settings to librdkafka settings.

use super::*;

fn props(pairs: &[(&str, &str)]) -> Props {
    pairs.iter().map(|&(name, text)| (name.to_owned(), text.to_owned())).collect()
}

/// Asserts that the Java settings translate to `expected`: space-separated `name=value` pairs, or an error prefix.
fn check(kind: ClientKind, java: &[(&str, &str)], expected: &str) {
    let translated = match client_settings(kind, &props(java)) {
        Ok(translated) => {
            translated.settings.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
        }
        Err(error) => format!("error {error}"),
    };
    if expected.starts_with("error ") {
        assert!(translated.starts_with(expected), "{java:?}: {translated}");
    } else {
        assert_eq!(translated, expected, "{java:?}");
    }
}

#[test]
fn settings_translate_to_librdkafka_properties() {
    use ClientKind::*;
    check(Producer, &[("linger.ms", " 5 ")], "linger.ms=5");
    check(Producer, &[("acks", "1"), ("enable.idempotence", "false")], "");
    check(
        Producer,
        &[("retries", "0"), ("max.in.flight.requests.per.connection", "10")],
        "max.in.flight.requests.per.connection=5",
    );
    check(Producer, &[("compression.zstd.level", "5")], "");
    check(
        Producer,
        &[("compression.type", "zstd"), ("compression.zstd.level", "22"), ("compression.gzip.level", "3")],
        "compression.level=12 compression.type=zstd",
    );
    check(Producer, &[("max.request.size", "5000000")], "message.max.bytes=5000000");
    check(Producer, &[("request.timeout.ms", "20000")], "request.timeout.ms=20000 socket.timeout.ms=20000");
    check(Consumer, &[("request.timeout.ms", "2147483647")], "socket.timeout.ms=300000");
    check(Producer, &[("buffer.memory", "33554433")], "queue.buffering.max.kbytes=32769");
    check(Producer, &[("key.serializer", "x.Y")], "");
    check(Consumer, &[("fetch.max.wait.ms", "10")], "fetch.wait.max.ms=10");
    check(Consumer, &[("auto.offset.reset", "none")], "auto.offset.reset=error");
    check(Consumer, &[("allow.auto.create.topics", "true")], "");
    check(Consumer, &[("receive.buffer.bytes", "-1")], "socket.receive.buffer.bytes=0");
    check(
        Consumer,
        &[("fetch.max.bytes", "200000000")],
        "fetch.max.bytes=200000000 receive.message.max.bytes=200000512",
    );
    check(Admin, &[("retries", "1")], "");
    // librdkafka would fail to create the client unless the related setting is adjusted too.
    check(Admin, &[("reconnect.backoff.ms", "5000")], "reconnect.backoff.max.ms=5000 reconnect.backoff.ms=5000");
    check(Admin, &[("reconnect.backoff.max.ms", "20")], "reconnect.backoff.max.ms=20 reconnect.backoff.ms=20");
    check(Consumer, &[("fetch.max.bytes", "1")], "fetch.max.bytes=1000000");
    check(Admin, &[("metadata.max.age.ms", "3600000")], "metadata.max.age.ms=2147483");
    check(Producer, &[("linger.ms", "x")], "error linger.ms: must be an integer");
    check(Producer, &[("compression.type", "brotli")], "error compression.type");
    check(Producer, &[("partitioner.class", "x.Y")], "");
    check(Producer, &[("partitioner.class", ""), ("transaction.two.phase.commit.enable", "false")], "");
    check(Consumer, &[("auto.offset.reset", "by_duration:PT1H")], "auto.offset.reset=by_duration:pt1h");
    check(Consumer, &[("auto.offset.reset", "by_duration:1h")], "error auto.offset.reset");
}

#[test]
fn limits_and_warnings_are_returned() {
    let producer = client_settings(ClientKind::Producer, &props(&[("buffer.memory", "1000"), ("max.block.ms", "1")]));
    let producer = producer.unwrap();
    assert_eq!(producer.buffer_memory_bytes, Some(1000));
    assert_eq!(producer.warnings.len(), 1);
    let equivalent =
        client_settings(ClientKind::Producer, &props(&[("acks", "-1"), ("enable.idempotence", "TRUE")])).unwrap();
    assert_eq!(equivalent.warnings, []);
    let weaker =
        client_settings(ClientKind::Producer, &props(&[("acks", "1"), ("enable.idempotence", "false")])).unwrap();
    assert_eq!(weaker.warnings.len(), 2);
    let pairs = [("max.poll.records", "7"), ("foo", "1"), ("metric.reporters", "x.Y")];
    let consumer = client_settings(ClientKind::Consumer, &props(&pairs)).unwrap();
    assert_eq!((consumer.max_poll_records, consumer.warnings.len()), (Some(7), 2));
}

#[test]
fn security_settings_are_translated_together() {
    let jaas = r#"org.apache.kafka.common.security.scram.ScramLoginModule required username="me" password="a\"b;c";"#;
    let scram =
        [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "SCRAM-SHA-512"), ("sasl.jaas.config", jaas)];
    check(
        ClientKind::Admin,
        &scram,
        r#"sasl.mechanism=SCRAM-SHA-512 sasl.password=a"b;c sasl.username=me security.protocol=sasl_plaintext"#,
    );
    let shown = format!("{:?}", client_settings(ClientKind::Admin, &props(&scram)).unwrap());
    assert!(!shown.contains("a\\\"b;c"), "{shown}");
    check(
        ClientKind::Consumer,
        &[
            ("security.protocol", "SSL"),
            ("ssl.truststore.location", "/ca.pem"),
            ("ssl.truststore.type", "PEM"),
            ("ssl.endpoint.identification.algorithm", ""),
        ],
        "security.protocol=ssl ssl.ca.location=/ca.pem ssl.endpoint.identification.algorithm=none",
    );
    for (java, error) in [
        (&[("security.protocol", "TLS")][..], "error security.protocol"),
        (&[("security.protocol", "SASL_SSL")], "error sasl.mechanism: GSSAPI"),
        (&[("security.protocol", "SASL_SSL"), ("sasl.mechanism", "PLAIN")], "error sasl.jaas.config"),
        (
            &[
                ("security.protocol", "SASL_SSL"),
                ("sasl.mechanism", "PLAIN"),
                ("sasl.jaas.config", "x username=\"secret"),
            ],
            "error sasl.jaas.config: required, requisite",
        ),
        (
            &[("security.protocol", "SSL"), ("ssl.engine.factory.class", "x.Y")],
            "error ssl.engine.factory.class: the worker process cannot load Java classes",
        ),
        (&[("security.protocol", "SSL"), ("ssl.enabled.protocols", "TLSv1.1")], "error ssl.enabled.protocols"),
        (&[("security.protocol", "SSL"), ("ssl.keystore.key", "secret")], "error ssl.keystore.key: expected PEM"),
    ] {
        check(ClientKind::Producer, java, error);
    }
    check(ClientKind::Producer, &[("ssl.truststore.location", "/t.jks")], "");
}

/// Returns the path of a test store created by keytool, with the password `changeit`.
fn store(name: &str) -> String {
    format!("{}/../keystores/testdata/{name}", env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn java_stores_convert_to_pem_regardless_of_declared_type() {
    for (trust, keys) in [("trust.jks", "key.jks"), ("trust.p12", "old.p12")] {
        let (trust, keys) = (store(trust), store(keys));
        let settings = [
            ("security.protocol", "SSL"),
            ("ssl.truststore.type", "PKCS12"),
            ("ssl.truststore.location", &*trust),
            ("ssl.truststore.password", "changeit"),
            ("ssl.keystore.location", &*keys),
            ("ssl.keystore.password", "changeit"),
        ];
        let translated = client_settings(ClientKind::Admin, &props(&settings)).unwrap().settings;
        let (certificate, identity) = (&*translated["ssl.ca.pem"], &*translated["ssl.key.pem"]);
        assert!(certificate.starts_with("-----BEGIN CERTIFICATE-----"), "{certificate}");
        assert!(identity.starts_with("-----BEGIN PRIVATE KEY-----") && identity.ends_with(certificate), "{keys}");
        assert_eq!(&*translated["ssl.certificate.pem"], identity);
        // A recreated client reads the PKCS12 file again.
        assert_eq!(translated.get("ssl.keystore.location"), keys.ends_with(".p12").then_some(&keys));
    }
}

#[test]
fn wrong_password_error_names_setting_and_hides_value() {
    let (trust, keys) = (store("trust.p12"), store("key.jks"));
    let (trust, keys) = (("ssl.truststore.location", &*trust), ("ssl.keystore.location", &*keys));
    let correct_password = ("ssl.keystore.password", "changeit");
    for (settings, error_prefix) in [
        (&[trust][..], "ssl.truststore.password: "),
        (&[trust, ("ssl.truststore.password", "hunter2")], "ssl.truststore.password: "),
        (&[keys, ("ssl.keystore.password", "hunter2")], "ssl.keystore.password: "),
        (&[keys, correct_password, ("ssl.key.password", "hunter2")], "ssl.key.password: "),
        (&[("ssl.keystore.location", trust.1), correct_password], "ssl.keystore.location: "),
    ] {
        let settings = [&[("security.protocol", "SSL")][..], settings].concat();
        let error = client_settings(ClientKind::Admin, &props(&settings)).unwrap_err().to_string();
        assert!(error.starts_with(error_prefix) && !error.contains("hunter2"), "{error}");
    }
}

/// If the key were passed on as a path, librdkafka's and the OS's error messages would leak it into the log.
#[test]
fn inline_key_in_path_setting_is_rejected_and_hidden() {
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----";
    for location in ["ssl.keystore.location", "ssl.truststore.location"] {
        let settings = [("security.protocol", "SSL"), (location, KEY)];
        let error = client_settings(ClientKind::Admin, &props(&settings)).unwrap_err().to_string();
        assert!(error.starts_with(location) && error.contains("the path of a file"), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn unsupported_cipher_suites_are_skipped() {
    let suites = |list| [("security.protocol", "SSL"), ("ssl.cipher.suites", list)];
    let partly_supported = suites("TLS_RSA_WITH_AES_256_CBC_SHA,TLS_DHE_DSS_WITH_AES_128_CBC_SHA");
    check(ClientKind::Admin, &partly_supported, "security.protocol=ssl ssl.cipher.suites=AES256-SHA");
    let translated = client_settings(ClientKind::Admin, &props(&partly_supported)).unwrap();
    assert!(
        translated.warnings.len() == 1 && translated.warnings[0].reason.contains("DHE_DSS"),
        "{:?}",
        translated.warnings
    );
    check(ClientKind::Admin, &suites("x"), "error ssl.cipher.suites");
}

/// Returns client settings that use `mechanism` with the given JAAS configuration.
fn sasl_settings(mechanism: &str, jaas: &str) -> Vec<(String, String)> {
    [("security.protocol", "SASL_SSL"), ("sasl.mechanism", mechanism), ("sasl.jaas.config", jaas)]
        .map(|(name, text)| (name.to_owned(), text.to_owned()))
        .to_vec()
}

#[test]
fn login_module_must_match_mechanism() {
    let (plain, scram) = (
        "org.apache.kafka.common.security.plain.PlainLoginModule",
        "org.apache.kafka.common.security.scram.ScramLoginModule",
    );
    let credentials = r#"username="u" password="hunter2""#;
    for (mechanism, jaas, error) in [
        ("PLAIN", format!("{plain} required {credentials};"), None),
        ("SCRAM-SHA-256", format!("{scram} required {credentials};"), None),
        ("PLAIN", format!("{scram} required {credentials};"), Some("the login module for PLAIN")),
        (
            "SCRAM-SHA-512",
            format!("com.example.Module required {credentials};"),
            Some("the login module for SCRAM-SHA-512"),
        ),
        ("SCRAM-SHA-256", format!("{scram} required {credentials} tokenauth=\"true\";"), Some("delegation tokens")),
        ("PLAIN", format!("{plain} required password=\"hunter2\";"), Some("username and password")),
        ("PLAIN", format!("{plain} required {credentials}"), Some("semicolon")),
        ("OAUTHBEARER", format!("{plain} required {credentials};"), Some("the login module for OAUTHBEARER")),
        ("GSSAPI", String::new(), Some("GSSAPI needs this setting")),
        ("DIGEST-MD5", String::new(), Some("DIGEST-MD5 is not supported")),
    ] {
        let translated = client_settings(ClientKind::Consumer, &sasl_settings(mechanism, &jaas).into_iter().collect());
        match (translated, error) {
            (Ok(translated), None) => assert_eq!(translated.settings["sasl.password"], "hunter2"),
            (Err(shown), Some(error)) => {
                let shown = shown.to_string();
                assert!(shown.contains(error) && !shown.contains("hunter2"), "{jaas}: {shown}");
            }
            (translated, _) => panic!("{jaas}: {translated:?}"),
        }
    }
}

/// One setting of a client as Java 4.4 defines it.
#[derive(serde::Deserialize)]
struct RecordedSetting {
    name: String,
    #[serde(rename = "type")]
    java_type: String,
    default: Option<String>,
    validator: Option<String>,
}

fn recorded(kind: ClientKind) -> Vec<RecordedSetting> {
    let text = include_str!("../../../../tests/vectors/client-configdefs.json");
    let mut all: BTreeMap<String, Vec<RecordedSetting>> = serde_json::from_str(text).expect("JSON");
    let class = match kind {
        ClientKind::Producer => "ProducerConfig",
        ClientKind::Consumer => "ConsumerConfig",
        ClientKind::Admin => "AdminClientConfig",
    };
    all.remove(class).expect("recorded")
}

#[test]
fn every_java_client_setting_is_known_and_accepts_same_values() {
    for kind in [ClientKind::Producer, ClientKind::Consumer, ClientKind::Admin] {
        let recorded = recorded(kind);
        assert!(recorded.len() > 80);
        for java in &recorded {
            let name = &java.name;
            assert!(support_level(kind, name).is_some(), "{kind:?} {name} is not in the table");
            let Some(rule) = table::rule(kind, name) else { continue };
            match &rule.action {
                Action::Number { .. } | Action::CompressionLevel(..) | Action::SocketBuffer(_) => {
                    assert!(["INT", "LONG"].contains(&&*java.java_type), "{name} is {}", java.java_type);
                }
                Action::Boolean => assert_eq!(java.java_type, "BOOLEAN", "{name}"),
                Action::OneOf(words) => {
                    let accepted = java.validator.as_deref().unwrap_or_default().to_ascii_lowercase();
                    let mut accepted: Vec<_> = accepted
                        .trim_start_matches("(case insensitive) ")
                        .trim_matches(['[', ']'])
                        .split(", ")
                        .collect();
                    accepted.sort_unstable();
                    let mut words = words.to_vec();
                    words.sort_unstable();
                    assert_eq!(words, accepted, "{name}");
                }
                _ => {}
            }
        }
    }
}

#[test]
fn every_rule_matches_a_java_setting() {
    let kinds = [ClientKind::Producer, ClientKind::Consumer, ClientKind::Admin];
    let recorded: Vec<RecordedSetting> = kinds.into_iter().flat_map(recorded).collect();
    // Removed from the Java clients in 4.0, but still present in older worker files.
    let removed_setting = "auto.include.jmx.reporter";
    let librdkafka_setting = "queued.min.messages";
    for rule in kinds.into_iter().flat_map(table::rules) {
        assert!(
            recorded.iter().any(|java| java.name == rule.java)
                || [removed_setting, librdkafka_setting].contains(&rule.java),
            "the Java clients do not define {}",
            rule.java
        );
    }
}

#[test]
fn listed_defaults_differ_from_java() {
    let recorded: Vec<RecordedSetting> =
        [ClientKind::Producer, ClientKind::Consumer].into_iter().flat_map(recorded).collect();
    for (name, java, native_default, reason) in DIFFERENT_DEFAULTS {
        let is_recorded = |one: &&RecordedSetting| one.name == *name && one.default.as_deref() == Some(java);
        assert!(recorded.iter().any(|one| is_recorded(&one)), "{name}: Java's default is not {java}");
        assert!(native_default != java && !reason.is_empty(), "{name}");
    }
}

#[test]
fn values_that_would_spin_or_exhaust_memory_are_clamped() {
    use ClientKind::{Admin, Consumer, Producer};
    check(Consumer, &[("fetch.max.wait.ms", "0")], "fetch.wait.max.ms=10");
    check(Admin, &[("metadata.max.age.ms", "0")], "metadata.max.age.ms=100");
    check(Admin, &[("retry.backoff.ms", "0")], "retry.backoff.ms=10");
    check(Admin, &[("reconnect.backoff.max.ms", "0")], "reconnect.backoff.max.ms=10 reconnect.backoff.ms=10");
    let huge = |kind, name| client_settings(kind, &props(&[(name, "9223372036854775807")])).unwrap();
    assert_eq!(huge(Producer, "buffer.memory").buffer_memory_bytes, Some(1 << 30));
    assert_eq!(huge(Consumer, "max.poll.records").max_poll_records, Some(100_000));
}

#[test]
fn large_files_and_devices_are_not_passed_to_the_client() {
    let large = tempfile::NamedTempFile::new().unwrap();
    large.as_file().set_len(connect_files::FILE_BYTES_MAX + 1).unwrap();

    for setting in ["ssl.truststore.location", "ssl.keystore.location"] {
        for path in [large.path().to_str().unwrap(), "/dev/zero"] {
            let settings = connect_api::testing::props([("security.protocol", "SSL"), (setting, path)]);
            let (_, errors) = super::translate(ClientKind::Producer, &settings);

            let [error] = &errors[..] else { panic!("expected one error for {path}") };
            assert!(error.to_string().starts_with(&format!("{setting}: cannot read {path}")), "{error}");
        }
    }
}
