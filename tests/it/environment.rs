//! Tests that a worker understands the environment of a Java worker: Debezium's variables, log levels, metrics ports
//! and JVM options.

use std::fs;
use std::net::TcpListener;

use crate::scenarios::client::call;
use crate::support::java_plugins::{self, SOURCE, VERSIONS, children};
use crate::support::process::{Worker, binary, free_port};

fn embedded(dir: &tempfile::TempDir) -> String {
    format!("embedded:{}", dir.path().join("data").display())
}

async fn level(worker: &Worker, logger: &str) -> String {
    worker.get(&format!("/admin/loggers/{logger}")).await.body.json()["level"].as_str().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_starts_from_debezium_variables() {
    let dir = tempfile::tempdir().unwrap();
    let mut worker = Worker::new(&embedded(&dir), &[]);
    // Drop the properties file from the command line.
    worker.set_program(&["sh", "-c", "exec \"$0\" distributed", &binary()]);
    worker.environment.push(("BOOTSTRAP_SERVERS", embedded(&dir)));
    worker.environment.push(("CONNECT_LISTENERS", worker.url().to_owned()));
    let variables = [
        ("GROUP_ID", "inventory"),
        ("CONFIG_STORAGE_TOPIC", "my-configs"),
        ("OFFSET_STORAGE_TOPIC", "my-offsets"),
        ("CONNECT_NODE_LOG", ""),
        ("CONNECT_LOG4J_LOGGERS", "org.apache.kafka.connect.storage=ERROR"),
        ("JMXPORT", "1"),
    ];
    worker.environment.extend(variables.map(|(name, text)| (name, text.to_owned())));
    worker.start();
    worker.ready().await;
    assert_eq!(level(&worker, "connect_storage").await, "ERROR");
    let log = worker.log();
    assert!(log.contains("group=\"inventory\"") && log.contains("JMXPORT has no effect"), "{log}");
    assert!(!log.contains("unknown worker setting"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log4j_file_is_followed_unless_own_filter_is_set() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("log4j2.properties");
    let write = |level: &str| fs::write(&file, format!("monitorInterval=1\nrootLogger.level={level}\n")).unwrap();
    write("WARN");
    let mut worker = Worker::new(&embedded(&dir), &[]);
    worker.environment.push(("KAFKA_LOG4J_OPTS", format!("-Dlog4j2.configurationFile={}", file.display())));
    worker.environment.push(("CONNECT_NODE_LOG", String::new()));
    worker.start();
    worker.ready().await;
    assert_eq!(level(&worker, "root").await, "WARN");
    assert!(!worker.log().contains(" INFO "), "{}", worker.log_tail());
    write("INFO");
    worker.eventually("the new level applies", async || worker.log().contains("applied the changed log levels")).await;
    assert_eq!(level(&worker, "root").await, "INFO");

    worker.terminate().await;
    worker.environment.push(("CONNECT_NODE_LOG", "warn".to_owned()));
    worker.start();
    worker.ready().await;
    assert_eq!(level(&worker, "root").await, "WARN");
    assert!(worker.log().contains("CONNECT_NODE_LOG is set"), "{}", worker.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strimzi_worker_logs_json_and_reads_variables_only_through_providers() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("log4j2.properties");
    fs::write(&file, "appender.console.type=Console\nappender.console.layout.type=JsonTemplateLayout\n").unwrap();

    let settings = [
        ("config.providers", "env"),
        ("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
    ];
    let variables = [
        ("CONNECT_NODE_PREFER_FILE", "true"),
        ("CONNECT_NODE_LOG_FORMAT", "json"),
        ("CONNECT_REST_ADVERTISED_HOST_NAME", "127.0.0.1"),
        ("CONNECT_TOPIC_TRACKING_ENABLE", "invalid"),
    ];
    let mut worker = Worker::new(&embedded(&dir), &settings);
    worker.environment.push(("KAFKA_LOG4J_OPTS", format!("-Dlog4j2.configurationFile={}", file.display())));
    worker.environment.extend(variables.map(|(name, text)| (name, text.to_owned())));

    // `Worker::new` would use the unresolved reference in its URL.
    let mut properties = fs::read_to_string(worker.properties()).unwrap();
    properties.push_str("rest.advertised.host.name=${env:CONNECT_REST_ADVERTISED_HOST_NAME}\n");
    fs::write(worker.properties(), properties).unwrap();

    worker.start();
    worker.ready().await;
    worker.terminate().await;

    let log = worker.log();
    assert!(log.lines().all(|line| serde_json::from_str::<serde_json::Value>(line).is_ok()), "{log}");
    assert!(log.contains("CONNECT_TOPIC_TRACKING_ENABLE is not used as a setting"), "{log}");
    assert!(log.contains("127.0.0.1:") && !log.contains("${env:"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exporter_port_serves_only_metrics() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    // A port that is in use must not keep the worker from starting.
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let occupied_url = format!("http://{}", occupied.local_addr().unwrap());
    let reporter = [
        ("metric.reporters", "io.strimzi.kafka.metrics.prometheus.ClientMetricsReporter"),
        ("prometheus.metrics.reporter.listener", &occupied_url),
    ];
    let mut worker = Worker::new(&embedded(&dir), &reporter);
    worker.environment.push(("KAFKA_OPTS", format!("-javaagent:jmx_prometheus.jar=127.0.0.1:{port}:rules.yml")));
    worker.start();
    worker.ready().await;
    let url = format!("http://127.0.0.1:{port}");
    for (path, status) in [("/metrics", 200), ("/connectors", 404), ("/admin/loggers", 404), ("/cluster/self", 404)] {
        assert_eq!(call(&url, "GET", path, &[], None).await.map(|reply| reply.status), Ok(status), "{path}");
    }
    assert!(worker.log().contains("prometheus.metrics.reporter.listener: cannot listen on"), "{}", worker.log_tail());
}

/// The plugin is only on `CLASSPATH`, Kafka's JARs are only in `KAFKA_HOME`, and the initial heap would not fit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: scans plugins and starts JVMs"]
async fn plugin_jvms_inherit_options_and_class_path() {
    let jars = tokio::task::spawn_blocking(java_plugins::jars).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut settings = java_plugins::settings(&[&jars.broken]);
    settings.retain(|(name, _)| *name != "java.cache.dir");
    settings.push(("java.cache.dir", dir.path().join("cache").display().to_string()));
    let libs = settings.remove(settings.iter().position(|(name, _)| *name == "java.libs").unwrap()).1;
    std::os::unix::fs::symlink(libs, dir.path().join("libs")).unwrap();
    let settings: Vec<_> = settings.iter().map(|(name, text)| (*name, text.as_str())).collect();
    let mut worker = Worker::new(&embedded(&dir), &settings);
    worker.environment.extend([
        ("KAFKA_HOME", dir.path().display().to_string()),
        ("CLASSPATH", format!("{}/*:{}", jars.probe.join(VERSIONS[0]).display(), jars.plain.display())),
        ("KAFKA_HEAP_OPTS", "-Xms900g -Xmx300m".to_owned()),
        ("KAFKA_OPTS", "-Dsecret=hunter'2 --add-opens java.base/java.nio=ALL-UNNAMED -javaagent:/none.jar".to_owned()),
    ]);
    worker.start();
    worker.ready().await;
    for (name, options) in [("inherits", ""), ("smaller", "-Xmx48m")] {
        let config = [("connector.class", SOURCE), ("topic", name), ("count", "1"), ("java.options", options)];
        worker.put_config(name, &config).await;
        worker.eventually("the task runs", async || worker.states(name).await == ["RUNNING", "RUNNING"]).await;
    }
    // The validation JVM may exit in the meantime.
    let read = |pid: &u32, file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    let jvms = children(worker.pid());
    for heap in ["-Xmx300m", "-Xmx48m"] {
        let jvm = jvms.iter().find(|pid| read(pid, "cmdline").contains(heap)).expect(heap);
        let command = read(jvm, "cmdline");
        assert!(command.contains("--add-opens=java.base/java.nio=ALL-UNNAMED"), "{command}");
        assert!(!command.contains("hunter") && !command.contains("-Xms900g"), "{command}");
        assert!(read(jvm, "environ").contains("\"-Dsecret=hunter'2\""));
    }
    assert!(!worker.log().contains("hunter") && worker.log().contains("-javaagent:none.jar"), "{}", worker.log_tail());
}
