//! Tests for workers on a broker with TLS and SASL. They copy a file through each kind of listener, and check the
//! errors for mismatched settings.

pub mod certificates;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use connect_backend::{BackendError, ClientSettings, Isolation, ReadBatch, StartOffset, TopicPartition, kafka};
use connect_node::config::WorkerConfig;
use connect_node::node::Node;
use connect_node::plugins::Registry;
use openssl::ssl::{SslContext, SslMethod};
use serde_json::Value;

use self::certificates::Authority;
use crate::support::broker::{Broker, BrokerOptions};
use crate::support::java_plugins::JDK_TOOL_OPTIONS;
use crate::support::process::{PROPERTIES_VARIABLE, WAIT_TIMEOUT, Worker, binary};
use crate::support::{run, unique};

const USER: &str = "alice";
/// The user's password. It contains characters that need quoting in a JAAS config.
const PASSWORD: &str = "hunter;2 'x'";
const WRONG_PASSWORD: &str = "not-the-pass;word";
const STORE_PASSWORD: &str = "store-secret";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// A broker with every kind of listener, and the key and trust stores for its clients.
struct SecureBroker {
    broker: Broker,
}

/// Returns the broker that the tests of this module share.
async fn secure_broker() -> SecureBroker {
    SecureBroker { broker: Broker::shared("kafka-secure", SecureBroker::configure).await }
}

/// The path of a certificate, key or settings file of the shared broker and its clients.
fn shared_file(name: &str) -> String {
    run::directory().join(format!("secure-{name}")).display().to_string()
}

impl SecureBroker {
    /// Writes the certificates and key stores, and returns the broker settings that use them.
    fn configure() -> BrokerOptions {
        let authority = Authority::new("test authority");
        let broker = authority.issue("broker");
        let client = authority.issue("client");
        let write = |name: &str, bytes: &[u8]| fs::write(shared_file(name), bytes).unwrap();
        write("ca.pem", authority.certificate_pem().as_bytes());
        write("other-ca.pem", Authority::new("another authority").certificate_pem().as_bytes());
        write("broker.pem", broker.pem().as_bytes());
        write("client.pem", client.pem().as_bytes());
        write("pasted-client.pem", format!("\u{feff}{}", client.pem().replace('\n', "\r\n    ")).as_bytes());
        write("client.p12", &client.pkcs12(STORE_PASSWORD));
        let path = shared_file;
        make_jks(path);
        let mut properties = vec![];
        for listener in ["mtls", "sasltls"] {
            properties.extend([
                format!("listener.name.{listener}.ssl.keystore.type=PEM"),
                format!("listener.name.{listener}.ssl.keystore.location={}", path("broker.pem")),
                format!("listener.name.{listener}.ssl.truststore.type=PEM"),
                format!("listener.name.{listener}.ssl.truststore.location={}", path("ca.pem")),
            ]);
        }
        properties.push("listener.name.mtls.ssl.client.auth=required".to_owned());
        for listener in ["sasltls", "saslplain"] {
            let prefix = format!("listener.name.{listener}");
            properties.extend([
                format!("{prefix}.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
                format!("{prefix}.plain.sasl.jaas.config={PLAIN_MODULE} required user_{USER}=\"{PASSWORD}\";"),
                format!("{prefix}.scram-sha-256.sasl.jaas.config={SCRAM_MODULE} required;"),
                format!("{prefix}.scram-sha-512.sasl.jaas.config={SCRAM_MODULE} required;"),
            ]);
        }
        let scram = |mechanism: &str| format!("{mechanism}=[name={USER},password={PASSWORD}]");
        BrokerOptions {
            listeners: vec![("MTLS", "SSL"), ("SASLTLS", "SASL_SSL"), ("SASLPLAIN", "SASL_PLAINTEXT")],
            properties,
            scram: vec![scram("SCRAM-SHA-256"), scram("SCRAM-SHA-512")],
            ..BrokerOptions::default()
        }
    }

    fn path(&self, name: &str) -> String {
        shared_file(name)
    }

    /// Returns a file's content on one line, which is how Java accepts PEM in a properties file.
    fn read_as_one_line(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap().trim().replace('\n', " ")
    }

    fn worker(&self, listener: &str, settings: &[(&str, &str)]) -> Worker {
        let bootstrap = match listener {
            "PLAINTEXT" => self.broker.bootstrap().to_owned(),
            name => self.broker.listener(name),
        };
        Worker::new(&bootstrap, settings)
    }
}

/// Creates JKS stores from the PEM and PKCS12 files with `keytool`, as Java users do.
fn make_jks(path: impl Fn(&str) -> String) {
    let [ca, trust, client, keys] = ["ca.pem", "trust.jks", "client.p12", "client.jks"].map(path);
    let import_ca =
        ["-importcert", "-storetype", "JKS", "-file", &ca, "-keystore", &trust, "-storepass", STORE_PASSWORD];
    let import_client = ["-importkeystore", "-deststoretype", "JKS", "-srckeystore", &client, "-destkeystore", &keys];
    let passwords = ["-srcstorepass", STORE_PASSWORD, "-deststorepass", STORE_PASSWORD];
    for arguments in [import_ca.to_vec(), [&import_client[..], &passwords].concat()] {
        let output =
            std::process::Command::new("keytool").args(JDK_TOOL_OPTIONS).args(arguments).arg("-noprompt").output();
        let output = output.expect("cannot run keytool; install a JDK");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}

fn jaas(module: &str, password: &str) -> String {
    format!("{module} required username=\"{USER}\" password=\"{password}\";")
}

/// Copies a file through a topic into another file, and checks that the log contains no secrets.
async fn run_file_pipeline(mut worker: Worker) {
    let topic = unique("secure");
    let path = |name: &str| -> PathBuf { worker.directory().join(name) };
    let (input, output) = (path("input.txt"), path("output.txt"));
    let lines: String = (0..1000).map(|number| format!("line {number}\n")).collect();
    fs::write(&input, &lines).unwrap();
    worker.start();
    worker.ready().await;
    let (input, copy) = (input.display().to_string(), output.display().to_string());
    let source = [("connector.class", "FileStreamSource"), ("file", &*input), ("topic", &*topic)];
    worker.put_config("lines", &source).await;
    let sink = [("connector.class", "FileStreamSink"), ("file", &*copy), ("topics", &*topic)];
    worker.put_config("copy", &sink).await;
    worker
        .eventually("all lines are copied", async || fs::read_to_string(&output).is_ok_and(|text| text == lines))
        .await;
    let status = worker.terminate().await;
    assert!(status.success(), "{status}\n{}", worker.log_tail());
    assert_no_secrets(&worker.log());
}

fn assert_no_secrets(text: &str) {
    for secret in [PASSWORD, WRONG_PASSWORD, STORE_PASSWORD, "BEGIN PRIVATE", "BEGIN ENCRYPTED"] {
        assert!(!text.contains(secret), "{secret} leaked in {text}");
    }
}

/// Asserts that a worker that cannot connect keeps retrying and reports the reason in its log and at `/health`.
async fn assert_reports_connection_error(mut worker: Worker, fragments: &[&str]) {
    worker.start();
    let mut last_response = String::new();
    worker
        .eventually(&format!("/health and the log contain {fragments:?}"), async || {
            let Ok(reply) = worker.call("GET", "/health", None).await else { return false };
            let Value::String(message) = reply.body.json()["message"].clone() else { return false };
            last_response = format!("{} {message}", reply.status);
            let log = worker.log();
            reply.status == 503 && fragments.iter().all(|fragment| message.contains(fragment) && log.contains(fragment))
        })
        .await;
    assert_no_secrets(&last_response);
    assert_no_secrets(&worker.log());
    worker.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipeline_runs_over_tls_with_scram() {
    let secure = secure_broker().await;
    let (trust, jaas_config) = (secure.path("trust.jks"), jaas(SCRAM_MODULE, PASSWORD));
    let settings = [
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanism", "SCRAM-SHA-512"),
        ("sasl.jaas.config", &*jaas_config),
        ("ssl.truststore.location", &*trust),
        ("ssl.truststore.password", STORE_PASSWORD),
    ];
    run_file_pipeline(secure.worker("SASLTLS", &settings)).await;
}

/// Not a real test: the entry point of the child process that the next test starts.
#[test]
#[ignore = "helper: another test runs this in a child process"]
pub fn child_process_uses_tls_at_exit() {
    /// Runs after the exit handlers of libraries, like a thread that still has open connections.
    extern "C" fn use_tls() {
        if SslContext::builder(SslMethod::tls()).is_err() {
            std::process::abort();
        }
    }
    let properties = std::env::var_os(PROPERTIES_VARIABLE).expect("the parent test sets this variable");
    // SAFETY: the handler uses nothing that is destroyed before it runs.
    assert_eq!(unsafe { libc::atexit(use_tls) }, 0);
    let node = Node::start(WorkerConfig::read(properties.as_ref()).unwrap(), Registry::built_in()).unwrap();
    drop(node);
    std::process::exit(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_remains_usable_during_process_exit() {
    let test = concat!(module_path!(), "::child_process_uses_tls_at_exit").split_once("::").unwrap().1;
    let trust = concat!(env!("CARGO_MANIFEST_DIR"), "/crates/keystores/testdata/trust.jks");
    let rules = tempfile::NamedTempFile::new().unwrap();
    fs::write(&rules, "anonymous=view *\n").unwrap();

    // Each of these files is hashed before any connection is opened.
    let with_trust_store = [("security.protocol", "SSL"), ("ssl.truststore.location", trust)];
    let with_access_file = [("access.file", rules.path().to_str().unwrap())];

    for settings in [&with_trust_store[..], &with_access_file] {
        let mut worker = Worker::from_test_binary("127.0.0.1:1", settings, test);
        worker.start();

        let status = worker.wait_for_exit(WAIT_TIMEOUT).await;
        assert!(status.success(), "{settings:?}: {status}\n{}", worker.log_tail());
    }
}

/// The config repeats every setting for the worker, producers and consumers, as a Java worker's config does. Sinks use
/// a PEM file with a byte order mark and indented lines, which OpenSSL cannot parse directly.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn pipeline_runs_with_client_certificates() {
    let secure = secure_broker().await;
    let (ca, client, pasted) =
        (secure.read_as_one_line("ca.pem"), secure.path("client.pem"), secure.path("pasted-client.pem"));
    let settings = [
        ("security.protocol", "SSL"),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.certificates", &*ca),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", &*client),
    ];
    let prefixed: Vec<_> = ["", "producer.", "consumer."]
        .into_iter()
        .flat_map(|prefix| settings.iter().map(move |(name, value)| (format!("{prefix}{name}"), *value)))
        .collect();
    let mut prefixed: Vec<_> = prefixed.iter().map(|(name, value)| (&**name, *value)).collect();
    // The last occurrence of a setting wins.
    prefixed.push(("consumer.ssl.keystore.location", &pasted));
    run_file_pipeline(secure.worker("MTLS", &prefixed)).await;
}

/// The worker uses a JKS key store, sinks use PKCS12, and sources have the key and certificate chain inline in their
/// settings.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn pipeline_runs_with_jks_pkcs12_and_inline_keys() {
    let secure = secure_broker().await;
    let [ca, trust, jks, pkcs12] = ["ca.pem", "trust.jks", "client.jks", "client.p12"].map(|name| secure.path(name));
    let key = secure.read_as_one_line("client.pem");
    let (key, chain) = key.split_once("-----BEGIN CERTIFICATE").unwrap();
    let chain = format!("-----BEGIN CERTIFICATE{chain}");
    let settings = [
        ("security.protocol", "SSL"),
        ("ssl.truststore.location", &*trust),
        ("ssl.keystore.location", &*jks),
        ("ssl.keystore.password", STORE_PASSWORD),
        ("consumer.security.protocol", "SSL"),
        ("consumer.ssl.truststore.location", &*trust),
        ("consumer.ssl.keystore.type", "PKCS12"),
        ("consumer.ssl.keystore.location", &*pkcs12),
        ("consumer.ssl.keystore.password", STORE_PASSWORD),
        ("consumer.ssl.key.password", STORE_PASSWORD),
        ("producer.security.protocol", "SSL"),
        ("producer.ssl.truststore.type", "PEM"),
        ("producer.ssl.truststore.location", &*ca),
        ("producer.ssl.keystore.type", "PEM"),
        ("producer.ssl.keystore.key", key),
        ("producer.ssl.keystore.certificate.chain", &*chain),
    ];
    run_file_pipeline(secure.worker("MTLS", &settings)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn pipeline_runs_over_sasl_plaintext() {
    let secure = secure_broker().await;
    for (mechanism, module) in [("PLAIN", PLAIN_MODULE), ("SCRAM-SHA-256", SCRAM_MODULE)] {
        let jaas_config = jaas(module, PASSWORD);
        let settings = [
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", mechanism),
            ("sasl.jaas.config", &*jaas_config),
        ];
        run_file_pipeline(secure.worker("SASLPLAIN", &settings)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn topics_command_authenticates_with_sasl() {
    let (secure, topic) = (secure_broker().await, unique("secure"));
    let file = secure.path("command.properties");
    let jaas_config = format!("sasl.mechanism=PLAIN\nsasl.jaas.config={}\n", jaas(PLAIN_MODULE, PASSWORD));
    fs::write(&file, format!("security.protocol=SASL_PLAINTEXT\n{jaas_config}")).unwrap();
    let servers = secure.broker.listener("SASLPLAIN");
    let topics = async |command: &[&str]| {
        let mut program = tokio::process::Command::new(binary());
        program.args(["topics", "--bootstrap-server", &servers, "--command-config", &file]).args(command);
        let output = program.output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    topics(&["--create", "--topic", &topic]).await;
    assert!(topics(&["--list"]).await.lines().any(|line| line == format!("{topic}\t1")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn security_protocol_mismatch_is_reported() {
    let secure = secure_broker().await;
    let ca = secure.path("ca.pem");
    let tls = [("security.protocol", "SSL"), ("ssl.truststore.type", "PEM"), ("ssl.truststore.location", &*ca)];
    // Run the cases concurrently, here and below, because each takes seconds to determine the cause.
    tokio::join!(
        assert_reports_connection_error(secure.worker("MTLS", &[]), &["security.protocol"]),
        assert_reports_connection_error(secure.worker("SASLPLAIN", &[]), &["security.protocol"]),
        assert_reports_connection_error(secure.worker("PLAINTEXT", &tls), &["SSL handshake failed"]),
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn wrong_password_is_reported_but_not_leaked() {
    let secure = secure_broker().await;
    let ca = secure.path("ca.pem");
    let assert_rejected = async |mechanism: &str, module: &str| {
        let jaas_config = jaas(module, WRONG_PASSWORD);
        let settings = [
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", mechanism),
            ("sasl.jaas.config", &*jaas_config),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &*ca),
        ];
        assert_reports_connection_error(
            secure.worker("SASLTLS", &settings),
            &["SASL authentication error", "sasl_ssl://"],
        )
        .await;
    };
    tokio::join!(assert_rejected("PLAIN", PLAIN_MODULE), assert_rejected("SCRAM-SHA-256", SCRAM_MODULE));
}

/// The readers share one client, which reports the authentication failure only once.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn authentication_failure_reaches_all_readers_of_shared_client() {
    let secure = secure_broker().await;
    let settings = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", USER),
        ("sasl.password", WRONG_PASSWORD),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let backend = kafka::open(&secure.broker.listener("SASLPLAIN"), &ClientSettings::new()).unwrap();
    let reader = |topic: &str| {
        let mut reader =
            backend.shared_reader(&ClientSettings::from(settings.clone()), Isolation::ReadCommitted).unwrap();
        reader.assign(&[(TopicPartition::new(topic, 0), StartOffset::Beginning)]).unwrap();
        reader
    };
    for mut reader in ["one", "two", "three"].map(reader) {
        let first_error = async {
            let mut batch = ReadBatch::default();
            loop {
                match reader.read(&mut batch, 10, Duration::from_secs(1)).await {
                    Err(error) => return error,
                    Ok(()) => assert_eq!(batch.records, []),
                }
            }
        };
        let error = tokio::time::timeout(WAIT_TIMEOUT, first_error).await.expect("the reader receives the error");
        assert!(matches!(&error, BackendError::Rejected(text) if text.contains("authentication")), "{error}");
        assert_no_secrets(&error.to_string());
    }
}

/// The task must fail, as it does in Java, although librdkafka on its own would retry forever.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn connector_with_wrong_credentials_fails_with_cause() {
    let secure = secure_broker().await;
    let (right, wrong) = (jaas(PLAIN_MODULE, PASSWORD), jaas(PLAIN_MODULE, WRONG_PASSWORD));
    let settings =
        [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &*right)];
    let mut worker = secure.worker("SASLPLAIN", &settings);
    let topic = unique("secure");
    let (input, output) = (worker.directory().join("input.txt"), worker.directory().join("output.txt"));
    fs::write(&input, "a line\n").unwrap();
    worker.start();
    worker.ready().await;
    let (input, output) = (input.display().to_string(), output.display().to_string());
    let source = [("connector.class", "FileStreamSource"), ("file", &*input), ("topic", &*topic)];
    let sink = [("connector.class", "FileStreamSink"), ("file", &*output), ("topics", &*topic)];
    worker.put_config("lines", &source).await;
    worker
        .put_config("refused-lines", &[&source[..], &[("producer.override.sasl.jaas.config", &*wrong)]].concat())
        .await;
    worker.put_config("refused-copy", &[&sink[..], &[("consumer.override.sasl.jaas.config", &*wrong)]].concat()).await;
    for name in ["refused-lines", "refused-copy"] {
        let mut task_status = Value::Null;
        worker
            .eventually(&format!("the task of {name} fails with the cause"), async || {
                task_status = worker.get(&format!("/connectors/{name}/status")).await.body.json()["tasks"][0].clone();
                let trace = task_status["trace"].as_str().unwrap_or_default();
                task_status["state"] == "FAILED" && trace.contains("SASL authentication error")
            })
            .await;
        assert_no_secrets(&task_status.to_string());
    }
    worker.put_config("copy", &sink).await;
    worker
        .eventually("the other connectors keep running", async || {
            fs::read_to_string(&output).is_ok_and(|text| text == "a line\n")
        })
        .await;
    assert_no_secrets(&worker.log());
    worker.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn certificate_errors_are_reported() {
    let secure = secure_broker().await;
    let (ca, other) = (secure.path("ca.pem"), secure.path("other-ca.pem"));
    let trusting = |ca| [("security.protocol", "SSL"), ("ssl.truststore.type", "PEM"), ("ssl.truststore.location", ca)];
    tokio::join!(
        assert_reports_connection_error(secure.worker("MTLS", &trusting(&ca)), &["SSL", "certificate"]),
        assert_reports_connection_error(secure.worker("MTLS", &trusting(&other)), &["certificate verify failed"]),
    );
}

/// A setting that can never work fails startup with an error that names it.
#[tokio::test(flavor = "multi_thread")]
async fn unusable_security_settings_fail_startup() {
    let missing = "/no/such/file.pem";
    let missing_pem =
        [("security.protocol", "SSL"), ("ssl.truststore.type", "PEM"), ("ssl.truststore.location", missing)];
    let trust = concat!(env!("CARGO_MANIFEST_DIR"), "/crates/keystores/testdata/trust.jks");
    let wrong_jks_password =
        [("security.protocol", "SSL"), ("ssl.truststore.location", trust), ("ssl.truststore.password", WRONG_PASSWORD)];
    let kerberos = [("security.protocol", "SASL_PLAINTEXT"), ("sasl.mechanism", "GSSAPI")];
    let not_pem =
        [("security.protocol", "SSL"), ("ssl.truststore.type", "PEM"), ("ssl.truststore.location", "/etc/hosts")];
    let class = "org.apache.kafka.common.config.provider.FileConfigProvider";
    let paths = "config.providers.file.param.allowed.paths";
    let missing_allowed_path = [("config.providers", "file"), ("config.providers.file.class", class), (paths, missing)];
    for (settings, fragments) in [
        (&not_pem[..], &["ssl.truststore.location", "expected PEM"][..]),
        (&missing_pem[..], &["ssl.truststore.location", missing][..]),
        (&wrong_jks_password[..], &["ssl.truststore.password", trust]),
        (&kerberos[..], &["sasl.jaas.config", "GSSAPI"]),
        (&missing_allowed_path[..], &[paths, "does not exist"]),
    ] {
        let mut worker = Worker::new("127.0.0.1:1", settings);
        worker.start();
        let status = worker.wait_for_exit(WAIT_TIMEOUT).await;
        assert_eq!(status.code(), Some(1), "{}", worker.log_tail());
        let log = worker.log();
        assert!(fragments.iter().all(|fragment| log.contains(fragment)), "{fragments:?}: {log}");
        assert_no_secrets(&log);
    }
}
