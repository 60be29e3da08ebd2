//! Tests for what a worker's HTTP listeners serve, from startup to shutdown.

use crate::scenarios::client::call;
use crate::support::node::Setup;
use crate::support::process::{Worker, free_port};

/// Enables debug logging, which shows behaviour that the API does not expose.
const DEBUG_LOGGING: (&str, &str) = ("CONNECT_NODE_LOG", "connect_node=debug");

/// The listeners must keep responding while the worker stops its tasks, or other workers would declare it dead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listeners_respond_until_process_exits() {
    let node = Setup::memory().start().await;
    node.request_shutdown();
    node.until("everything except the listeners has stopped", async || {
        // This panics if the listener does not respond.
        node.get("/cluster/self").await;
        !node.is_running()
    })
    .await;
    assert_eq!(node.get("/cluster/self").await.status, 503);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_is_served_only_on_admin_listeners() {
    let admin_url = format!("http://127.0.0.1:{}", free_port());
    for (listeners, is_served) in [(admin_url.as_str(), true), ("", false)] {
        let node = Setup::memory().with("admin.listeners", listeners).start().await;
        assert_eq!((node.get("/admin/loggers").await.status, node.get("/connectors").await.status), (404, 200));
        let response = call(&admin_url, "GET", "/admin/loggers/root", &[], None).await;
        assert_eq!(response.map(|reply| reply.status).ok(), is_served.then_some(200));
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn basic_auth_uses_java_jaas_config() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let class = "org.apache.kafka.connect.rest.basic.auth.extension";
    let module = format!("{class}.PropertyFileLoginModule required file=\"{}\";", path("users"));
    std::fs::write(path("jaas"), format!("KafkaConnect {{\n  {module}\n}};\n")).unwrap();
    std::fs::write(path("users"), "ann=hunter2\n").unwrap();
    let extension = format!("{class}.BasicAuthSecurityRestExtension");
    let admin = format!("http://127.0.0.1:{}", free_port());
    let settings = [("rest.extension.classes", &*extension), ("admin.listeners", &*admin)];
    let mut worker = Worker::new(&format!("embedded:{}", path("data")), &settings);
    worker.environment.push(("KAFKA_OPTS", format!("-Djava.security.auth.login.config={}", path("jaas"))));
    worker.start();
    // `ann:hunter2` in Base64.
    let credentials = [("Authorization".to_owned(), "Basic YW5uOmh1bnRlcjI=".to_owned())];
    let status = async |headers: &[(String, String)]| {
        call(worker.url(), "GET", "/health", headers, None).await.map(|reply| reply.status).ok()
    };
    worker.eventually("the worker accepts the credentials", async || status(&credentials).await == Some(200)).await;
    assert_eq!(status(&[]).await, Some(401));
    // Unlike Java, the admin listener also requires credentials.
    for (headers, expected) in [(&credentials[..], 200), (&[], 401)] {
        let response = call(&admin, "GET", "/admin/loggers", headers, None).await;
        assert_eq!(response.map(|reply| reply.status), Ok(expected));
    }
    assert!(!worker.log().contains("hunter2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn wrong_advertised_address_logs_warning_at_startup() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = |name: &str| format!("embedded:{}", directory.path().join(name).display());
    let mut correct_worker = Worker::new(&cluster("right"), &[]);
    correct_worker.environment.push((DEBUG_LOGGING.0, DEBUG_LOGGING.1.to_owned()));
    correct_worker.start();
    let other_port = correct_worker.url().rsplit(':').next().unwrap().to_owned();
    correct_worker
        .eventually("the worker has verified its advertised address", async || {
            correct_worker.log().contains("this worker is reachable at its advertised address")
        })
        .await;
    let mut misconfigured_worker = Worker::new(&cluster("wrong"), &[("rest.advertised.port", &other_port)]);
    misconfigured_worker.start();
    misconfigured_worker.ready().await;
    misconfigured_worker
        .eventually("the worker logs a warning", async || {
            misconfigured_worker.log().contains("is not reachable at its advertised address")
        })
        .await;
    let log = misconfigured_worker.log();
    let warning = log.lines().find(|line| line.contains("is not reachable at its advertised address")).unwrap();
    let detail = format!("GET http://127.0.0.1:{other_port}/cluster/self: a different process responded");
    for part in ["WARN", "rest.advertised.host.name", "rest.advertised.port", "failure", &detail] {
        assert!(warning.contains(part), "{part} is not in {warning}");
    }
    assert!(!correct_worker.log().contains("is not reachable at its advertised address"));
}
