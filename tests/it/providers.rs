//! Tests that plugins receive the resolved values of config provider references such as `${env:NAME}`, and that those
//! values appear nowhere else.

#[cfg(feature = "slow-tests")]
mod jars;
mod kubernetes;
mod validation;

use std::fs;
use std::sync::Arc;

use bytes::Bytes;
use connect_backend::{Backend, ConsumerRecord, ProducerRecord};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::kills::oracle::{TopicTail, backend};
use crate::scenarios::client::call_with_retry;
use crate::standalone::{append, file_copy_worker, stored_position};
use crate::support::node::{Setup, lines};
use crate::support::process::Worker;
use crate::support::unique;

const FILE_PROVIDER: &str = "org.apache.kafka.common.config.provider.FileConfigProvider";
const DIRECTORY_PROVIDER: &str = "org.apache.kafka.common.config.provider.DirectoryConfigProvider";
const ENV_PROVIDER: &str = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";

/// A reference to the secret in the environment.
const ENV_REFERENCE: &str = "${env:CANARY}";

/// Unique secrets in a properties file, a directory and the worker's environment. Tests search for them to detect
/// leaks.
struct Secrets {
    /// The common prefix of all secrets.
    prefix: String,
    dir: TempDir,
}

impl Secrets {
    fn new() -> Secrets {
        let secrets = Secrets { prefix: unique("canary"), dir: tempfile::tempdir().unwrap() };
        fs::write(secrets.path("db.properties"), format!("secret={}\n", secrets.secret("file"))).unwrap();
        fs::write(secrets.path("secret"), secrets.secret("folder")).unwrap();
        secrets
    }

    fn secret(&self, location: &str) -> String {
        format!("{}-{location}", self.prefix)
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn file_reference(&self) -> String {
        format!("${{file:{}:secret}}", self.path("db.properties"))
    }

    fn dir_reference(&self) -> String {
        format!("${{dir:{}:secret}}", self.dir.path().display())
    }

    /// Creates a worker with `make`, configured with providers that can resolve the secrets.
    fn worker(&self, make: impl FnOnce(&[(&str, &str)]) -> Worker) -> Worker {
        let dir = self.dir.path().display().to_string();
        let mut worker = make(&[
            ("config.providers", "file,dir,env"),
            ("config.providers.file.class", FILE_PROVIDER),
            ("config.providers.file.param.allowed.paths", &dir),
            ("config.providers.dir.class", DIRECTORY_PROVIDER),
            ("config.providers.dir.param.allowed.paths", &dir),
            ("config.providers.env.class", ENV_PROVIDER),
            ("client.id", ENV_REFERENCE),
            ("offset.flush.interval.ms", "100"),
        ]);
        worker.environment.push(("CANARY", self.secret("environment")));
        worker
    }

    /// Asserts that `text` contains `expected_text` and none of the secrets.
    fn assert_hidden(&self, location: &str, text: &str, expected_text: &str) {
        assert!(!text.contains(&self.prefix), "{location} leaks a secret: {text}");
        assert!(text.contains(expected_text), "{location} does not contain {expected_text}: {text}");
    }
}

/// Creates a source and three sinks: one whose file name is a secret, one that cannot open such a file, and one that
/// rejects every record with an error that contains a secret.
async fn put_connectors(worker: &Worker, secrets: &Secrets) {
    let record =
        json!({"schema": {"type": "struct", "fields": [{"field": "a", "type": "int32"}]}, "payload": {"a": 1}});
    fs::write(secrets.path("input"), format!("{record}\n")).unwrap();
    let (input, out, dir_reference) = (secrets.path("input"), secrets.path("refusing.out"), secrets.dir_reference());
    worker.put_config("source", &[("connector.class", "FileStreamSource"), ("file", &input), ("topic", "lines")]).await;
    let sink = [("connector.class", "FileStreamSink"), ("topics", "lines")];
    let (file, unopenable_file) =
        (secrets.path(ENV_REFERENCE), format!("/no/such/folder/{}", secrets.file_reference()));
    worker.put_config("copy", &[&sink[..], &[("file", &*file)]].concat()).await;
    worker.put_config("failing", &[&sink[..], &[("file", &*unopenable_file)]].concat()).await;
    let rejecting = [
        ("file", &*out),
        ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
        ("transforms", "key"),
        ("transforms.key.type", "org.apache.kafka.connect.transforms.ValueToKey"),
        ("transforms.key.fields", &*dir_reference),
        ("errors.tolerance", "all"),
        ("errors.log.enable", "true"),
        ("errors.deadletterqueue.topic.name", "letters"),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
        ("errors.deadletterqueue.context.headers.enable", "true"),
    ];
    worker.put_config("refusing", &[&sink[..], &rejecting].concat()).await;
    let copy = secrets.path(&secrets.secret("environment"));
    let copied = async || fs::read_to_string(&copy).is_ok_and(|text| !text.is_empty());
    worker.eventually("the file with the secret name is written", copied).await;
    worker
        .eventually("the failing sink has failed", async || worker.states("failing").await == ["RUNNING", "FAILED"])
        .await;
    worker.eventually("a record is rejected", async || worker.log().contains("failed to process a record")).await;
}

/// Returns all keys, values and header values of a topic as one string.
async fn topic_contents(backend: &Arc<dyn Backend>, topic: &str) -> String {
    let described = backend.admin().describe_topic(topic).await.unwrap();
    let partitions = described.unwrap_or_else(|| panic!("topic {topic} does not exist")).partitions;
    let mut text = String::new();
    let mut append = |bytes: &Option<Bytes>| {
        text.push_str(&String::from_utf8_lossy(bytes.as_deref().unwrap_or_default()));
        text.push('\n');
    };
    let append_record = |record: &ConsumerRecord| {
        [&record.key, &record.value].into_iter().for_each(&mut append);
        record.headers.iter().for_each(|(_, value)| append(value));
    };
    TopicTail::new(backend, topic, partitions).read(append_record).await;
    text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_do_not_leak_into_responses_logs_or_topics() {
    let secrets = Secrets::new();
    let bootstrap = format!("embedded:{}", secrets.path("broker"));
    let mut worker = secrets.worker(|settings| Worker::new(&bootstrap, settings));
    worker.start();
    worker.ready().await;
    put_connectors(&worker, &secrets).await;

    for (path, expected_text) in [
        ("/connectors?expand=info&expand=status", &*secrets.dir_reference()),
        ("/connectors/copy/config", ENV_REFERENCE),
        ("/connectors/copy/tasks", ENV_REFERENCE),
        ("/connectors/copy/offsets", "offset"),
        ("/connectors/failing/status", &*secrets.file_reference()),
        ("/metrics", "connector"),
    ] {
        secrets.assert_hidden(path, &format!("{:?}", worker.get(path).await.body), expected_text);
    }
    assert_errors_show_references(&worker, &secrets).await;
    let chain = json!({"transforms": "t", "transforms.t.type": "org.apache.kafka.connect.transforms.Cast$Value",
        "transforms.t.spec": ENV_REFERENCE});
    fs::write(secrets.path("chain.json"), chain.to_string()).unwrap();
    let output = worker.run_command(&["transform", "--config", &secrets.path("chain.json"), "--worker"]).await;
    secrets.assert_hidden("transform", &String::from_utf8_lossy(&output.stderr), ENV_REFERENCE);

    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    secrets.assert_hidden("the log", &worker.log(), &secrets.dir_reference());
    let (backend, internal_topic) =
        (backend(&bootstrap), |which: &str| worker.setting(&format!("{which}.storage.topic")));
    for (topic, expected_text) in [
        (internal_topic("config"), ENV_REFERENCE),
        (internal_topic("offset"), "input"),
        (internal_topic("status"), &*secrets.file_reference()),
        ("letters".to_owned(), &*secrets.dir_reference()),
    ] {
        secrets.assert_hidden(&topic, &topic_contents(&backend, &topic).await, expected_text);
    }
}

/// Checks that errors for invalid configs and unresolvable references show the reference and not its value.
async fn assert_errors_show_references(worker: &Worker, secrets: &Secrets) {
    let config = |overrides: &[(&str, &str)]| {
        let base_config = [("name", "refused"), ("connector.class", "FileStreamSink"), ("topics", "t"), ("file", "/f")];
        Value::Object(
            base_config.iter().chain(overrides).map(|(name, value)| ((*name).to_owned(), json!(value))).collect(),
        )
    };
    let invalid_tasks_max = [("tasks.max", ENV_REFERENCE)];
    let path = "/connector-plugins/FileStreamSink/config/validate";
    let validation = worker.call("PUT", path, Some(&config(&invalid_tasks_max))).await.unwrap();
    assert_eq!(validation.status, 200, "{validation:?}");
    secrets.assert_hidden(path, &validation.body.json().to_string(), ENV_REFERENCE);
    let (missing_key, forbidden_path) =
        (secrets.file_reference().replace("secret}", "gone}"), "${file:/etc/hosts:localhost}");
    for (settings, fragments) in [
        (&invalid_tasks_max[..], ["tasks.max", ENV_REFERENCE]),
        (&[("file", &*missing_key)], ["file: the config provider file ", &*missing_key]),
        (&[("file", forbidden_path)], ["file: the config provider file ", "allowed.paths"]),
    ] {
        let rejected = worker.call("PUT", "/connectors/refused/config", Some(&config(settings))).await.unwrap();
        assert_eq!(rejected.status, 400, "{rejected:?}");
        fragments.iter().for_each(|fragment| {
            secrets.assert_hidden("an error response", &rejected.body.json().to_string(), fragment)
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standalone_worker_resolves_references() {
    let (secrets, topic) = (Secrets::new(), unique("planted"));
    let mut worker = secrets.worker(|settings| file_copy_worker("memory:planted", &topic, settings));
    let file = secrets.path(&secrets.dir_reference());
    worker.add_connector_file(
        "copy",
        &format!("name=copy\nconnector.class=FileStreamSink\nfile={file}\ntopics={topic}\n"),
    );
    worker.start();
    append(&worker, "one\n");
    let copy = secrets.path(&secrets.secret("folder"));
    let copied = async || fs::read_to_string(&copy).is_ok_and(|text| text == "one\n");
    worker.eventually("the file with the secret name is written", copied).await;
    let offsets = worker.offset_file();
    worker.eventually("offsets are written", async || stored_position(&offsets).await == Some(4)).await;
    assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    secrets.assert_hidden("the offset file", &String::from_utf8_lossy(&fs::read(offsets).unwrap()), "input");
    secrets.assert_hidden("the log", &worker.log(), "copy");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn task_restart_resolves_references_again() {
    let (dir, topic, sink) = (tempfile::tempdir().unwrap(), unique("restarts"), unique("sink"));
    let location = |name: &str| dir.path().join(name).display().to_string();
    let properties_file = location("paths.properties");
    let write_properties = |line: &str| fs::write(&properties_file, line).unwrap();
    write_properties(&format!("out={}\n", location("one")));
    let setup = Setup::memory()
        .with("config.providers", "file")
        .with("config.providers.file.class", FILE_PROVIDER)
        .with("config.providers.file.param.allowed.paths", &properties_file);
    let node = setup.start().await;
    setup.create_topic(&topic, 1).await;
    let write = async |value: &'static str| {
        setup.write(&[ProducerRecord::keyed(topic.clone(), "k", Some(Bytes::from_static(value.as_bytes())))]).await;
    };
    let file = format!("${{file:{properties_file}:out}}");
    let config = [("connector.class", "FileStreamSink"), ("topics", &*topic), ("file", &*file)];
    let converters = [("key.converter", STRING), ("value.converter", STRING)];
    node.create(&sink, &[&config[..], &converters].concat()).await;
    let wait_for_line = async |name: &str, line: &str| {
        let path = dir.path().join(name);
        node.until(&format!("{line} is in {name}"), async || lines(&path).iter().any(|found| found == line)).await;
    };
    write("first").await;
    wait_for_line("one", "first").await;
    write_properties(&format!("out={}\n", location("two")));
    assert_eq!(node.restart_task(&sink, 0).await.status, 204);
    write("second").await;
    wait_for_line("two", "second").await;
    write_properties("other=x\n");
    assert_eq!(node.restart_task(&sink, 0).await.status, 500, "as in Java, the response must report the failed start");
    let failed = node.wait_for_state(&sink, Some(0), "FAILED").await;
    let trace = failed["trace"].as_str().unwrap_or_default();
    assert!(trace.contains("file: the config provider file has no value"), "{trace}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_provider_class_rejects_only_connectors_that_use_it() {
    let setup = Setup::memory().with("config.providers", "vault").with("config.providers.vault.class", "a.Vault");
    let node = setup.start().await;
    let source = [("connector.class", "FileStreamSource"), ("topic", "t")];
    let rejected = node.put_config("one", &[&source[..], &[("file", "${vault:db:path}")]].concat()).await;
    let message = rejected.body.json()["message"].as_str().unwrap_or_default();
    assert!(rejected.status == 400 && message.contains("file: ") && message.contains("a.Vault"), "{rejected:?}");
    // Validation reports this error together with all other errors, so that a UI can show them all at once.
    let form = json!({"name": "one", "connector.class": "FileStreamSource", "file": "${vault:db:path}"});
    let path = "/connector-plugins/FileStreamSource/config/validate";
    let validation = node.call("PUT", path, Some(form.to_string())).await;
    let settings = validation.body.json()["configs"].as_array().cloned().unwrap_or_default();
    let errors = |name: &str| {
        let found = settings.iter().find(|setting| setting["value"]["name"] == name);
        found.map(|setting| setting["value"]["errors"].to_string()).unwrap_or_default()
    };
    assert!(errors("file").contains("a.Vault") && errors("topic").contains("topic"), "{validation:?}");
    node.create("other", &[&source[..], &[("file", "${env:TEXT}")]].concat()).await;
    node.wait_until_running("other", 1).await;
}

/// When offsets are altered, the plugin receives the currently resolved values, and its errors must not reveal them.
/// Requirements such as `exactly.once.support` are also checked against the resolved value.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn altering_offsets_uses_current_resolved_values() {
    let (dir, source, secret) = (tempfile::tempdir().unwrap(), unique("source"), unique("canary"));
    let (properties_file, input) = (dir.path().join("source.properties"), dir.path().join("input"));
    let write_properties = |file: &str, lines: &str| {
        fs::write(&properties_file, format!("file={file}\nlines={lines}\nsupport=requested\n")).unwrap();
    };
    let (location, input) = (properties_file.display().to_string(), input.display().to_string());
    write_properties(&input, "5");
    let setup = Setup::memory()
        .with("config.providers", "file")
        .with("config.providers.file.class", FILE_PROVIDER)
        .with("config.providers.file.param.allowed.paths", &location);
    let node = setup.start().await;
    let [file_reference, lines_reference, support_reference] =
        ["file", "lines", "support"].map(|key| format!("${{file:{location}:{key}}}"));
    let config = [
        ("connector.class", "FileStreamSource"),
        ("topic", &*source),
        ("file", &*file_reference),
        ("batch.size", &*lines_reference),
        ("exactly.once.support", &*support_reference),
    ];
    node.create(&source, &config).await;
    node.wait_until_running(&source, 1).await;
    node.change_state(&source, "stop").await;
    let offsets = json!({"offsets": [{"partition": {"filename": input}, "offset": {"position": 0}}]});
    let path = format!("/connectors/{source}/offsets");
    let change = async || call_with_retry(&node.url, "PATCH", &path, Some(&offsets)).await;
    assert_eq!(change().await.status, 200);
    for ((file_value, lines_value), fragment) in
        [(("", "5"), "`file` is not set"), ((&*input, &*secret), &*lines_reference)]
    {
        write_properties(file_value, lines_value);
        let rejected = change().await;
        let text = rejected.body.json().to_string();
        assert!(rejected.status == 400 && text.contains(fragment) && !text.contains(&secret), "{text}");
    }
}
