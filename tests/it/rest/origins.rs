//! Tests that the `Origin` and `Host` checks protect the REST API against requests from third-party web pages.

use connect_api::testing::props;
use connect_node::config::WorkerConfig;
use connect_node::node::Node;
use connect_node::plugins::Registry;
use connect_node::rest::AccessPolicy;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::dry_run::write_routes;
use super::support::{HttpResponse, server_with_state};
use crate::support::node::TestNode;
use crate::support::process::{WAIT_TIMEOUT, Worker, binary, free_port, holds_within};
use crate::support::unique;

#[tokio::test]
async fn cross_site_writes_need_an_allowed_origin() {
    let settings = props([
        ("bootstrap.servers", "a:1"),
        ("key.converter", "x.Y"),
        ("value.converter", "x.Y"),
        ("listeners", "http://:8083"),
        ("access.control.allow.origin", "http://ui.example"),
    ]);
    let config = WorkerConfig::from_props(settings).unwrap();
    let server = server_with_state(|state| state.access = AccessPolicy::new(&config.rest, &[])).await;
    let cross_site_headers = "Origin: http://other.example\r\nSec-Fetch-Site: cross-site\r\n";
    for (method, path) in write_routes() {
        assert!(
            server.send(method, &path, cross_site_headers, "").await.error(403).contains("access.control.allow.origin")
        );
    }
    let restart = async |headers: &str| server.send("POST", "/connectors/a/restart", headers, "").await.status;
    assert_eq!(restart("Origin: http://other.example\r\n").await, 403);
    assert!(server.take_seen().is_empty());
    for headers in
        ["", "Origin: http://ui.example\r\n", &cross_site_headers.replace("other", "ui"), "Origin: http://x\r\n"]
    {
        assert_eq!(restart(headers).await, 204, "{headers}");
    }
    assert_eq!(server.send("GET", "/connectors", cross_site_headers, "").await.status, 200);
}

async fn status_for_host(port: u16, host: &str) -> Option<u16> {
    status_of(port, host, "/connector-plugins").await
}

/// Returns the status of a GET request with this `Host`, or `None` if the port is not open yet.
async fn status_of(port: u16, host: &str, path: &str) -> Option<u16> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}:{port}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.ok()?;
    Some(HttpResponse::parse(&response).status)
}

#[tokio::test]
async fn host_check_allows_listed_and_advertised_names() {
    for (allowed, unlisted_host_status) in [("", 200), ("connect.test, *.proxy.test", 403)] {
        let mut worker = Worker::new(&format!("memory:{}", unique("hosts")), &[("rest.allowed.hosts", allowed)]);
        // Set the advertised name through the environment. If it were a setting, the test fixture would also listen on
        // that name.
        worker.environment.push(("CONNECT_REST_ADVERTISED_HOST_NAME", "worker.localhost".to_owned()));
        worker.start();
        worker.ready().await;
        for host in ["connect.test", "a.proxy.test", "worker.localhost", "localhost", "127.0.0.1"] {
            assert_eq!(status_for_host(worker.port(), host).await, Some(200), "{host}");
        }
        assert_eq!(status_for_host(worker.port(), "other.test").await, Some(unlisted_host_status));
    }
}

#[tokio::test]
async fn quickstart_always_checks_the_host() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let mut command = Command::new(binary());
    command.args(["quickstart", "--lines", "1", "--port", &port.to_string(), "--directory"]).arg(directory.path());
    let mut child = command.stdout(std::process::Stdio::null()).kill_on_drop(true).spawn().unwrap();
    assert!(holds_within(WAIT_TIMEOUT, async || status_for_host(port, "localhost").await == Some(200)).await);
    assert_eq!(status_for_host(port, "other.test").await, Some(403));
    child.kill().await.unwrap();
}

#[tokio::test]
async fn worker_without_listeners_shows_other_hosts_only_probes_and_metrics() {
    let (bootstrap, port) = (format!("memory:{}", unique("closed")), free_port());
    let converter = "org.apache.kafka.connect.storage.StringConverter";
    let settings = [("bootstrap.servers", &*bootstrap), ("key.converter", converter), ("value.converter", converter)];

    // Any setting that chooses a port would open the API.
    let mut config = WorkerConfig::from_props(props(settings)).unwrap();
    config.listeners[0].address.host = Some("127.0.0.1".into());
    config.listeners[0].address.port = port;
    let node = TestNode::new(Node::start(config, Registry::built_in()).unwrap());
    node.ready().await;

    for path in ["/", "/health", "/metrics", "/cluster/self"] {
        assert_eq!(status_of(port, "other.test", path).await, Some(200), "{path}");
    }

    for path in ["/connectors", "/ui/"] {
        assert_eq!(status_of(port, "other.test", path).await, Some(403), "{path}");
    }

    assert_eq!(status_for_host(port, "localhost").await, Some(200));
}
