//! Tests for an HTTPS listener: stalled handshakes, plain HTTP clients and the scheme of the `Location` header.

use std::time::{Duration, Instant};

use connect_api::testing::props;
use connect_node::config::WorkerConfig;
use connect_node::rest::{HANDSHAKE_TIMEOUT, Limits};
use connect_tls::{Certificates, TlsClient};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::support::{HttpResponse, Server, server_with_state};
use crate::secure::certificates::Authority;
use crate::support::node::WAIT_TIMEOUT;

async fn server(limits: Limits) -> Server {
    let pem = Authority::new("authority").issue("worker").pem();
    let settings = props([
        ("bootstrap.servers", "a:1"),
        ("key.converter", "x.Y"),
        ("value.converter", "x.Y"),
        ("listeners", "https://127.0.0.1:1"),
        ("listeners.https.ssl.keystore.key", pem.as_str()),
    ]);
    let tls = WorkerConfig::from_props(settings).unwrap().rest.tls.unwrap();
    let certificates = Certificates::read(tls).unwrap_or_else(|error| panic!("{error}"));
    server_with_state(|state| (state.limits, state.tls) = (limits, Some(certificates.server()))).await
}

/// Sends a request over HTTPS and returns the response.
async fn send_https(server: &Server, method: &str, target: &str, headers: &str, body: &str) -> HttpResponse {
    let exchange = async {
        let stream = TcpStream::connect(server.address).await?;
        let mut stream = TlsClient::default().connect("localhost", stream).await?;
        let head = format!("{method} {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}\r\n{body}");
        stream.write_all(head.as_bytes()).await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        anyhow::Ok(response)
    };
    HttpResponse::parse(&timeout(WAIT_TIMEOUT, exchange).await.expect("the server should respond in time").unwrap())
}

#[tokio::test]
async fn stalled_handshake_does_not_block_other_clients() {
    // With only one slot, the new connection replaces the stalled one.
    for connections in [2, 1] {
        let server = server(Limits { connections, handshake_timeout: 2 * WAIT_TIMEOUT, ..Limits::default() }).await;
        let _silent_client = TcpStream::connect(server.address).await.unwrap();

        assert_eq!(send_https(&server, "GET", "/connectors", "", "").await.status, 200);
    }
}

#[tokio::test]
async fn stalled_handshake_times_out() {
    let limits = Limits { handshake_timeout: Duration::from_millis(200), ..Limits::default() };
    let server = server(limits).await;

    let started_at = Instant::now();
    let mut silent_client = TcpStream::connect(server.address).await.unwrap();
    let closed = timeout(WAIT_TIMEOUT, silent_client.read_to_end(&mut Vec::new())).await;
    assert!(closed.is_ok(), "the server should close the connection");

    let elapsed = started_at.elapsed();
    assert!((limits.handshake_timeout..HANDSHAKE_TIMEOUT).contains(&elapsed), "{elapsed:?}");
}

#[tokio::test]
async fn new_connection_replaces_an_unfinished_handshake() {
    let server =
        server(Limits { connections: 2, handshake_timeout: Duration::from_secs(3600), ..Limits::default() }).await;
    let mut stalled = TcpStream::connect(server.address).await.unwrap();
    // Send only the start of a TLS record.
    stalled.write_all(&[0x16, 3, 1]).await.unwrap();
    let _silent = TcpStream::connect(server.address).await.unwrap();
    assert_eq!(send_https(&server, "GET", "/health", "", "").await.status, 200);
    drop(timeout(WAIT_TIMEOUT, stalled.read_to_end(&mut Vec::new())).await.expect("the oldest connection is closed"));
}

#[tokio::test]
async fn plain_http_client_gets_https_hint() {
    let message = server(Limits::default()).await.get("/connectors").await.error(400);
    assert!(message.contains("https"), "{message}");
}

#[tokio::test]
async fn location_uses_listener_scheme() {
    let server = server(Limits::default()).await;
    let body = r#"{"name":"a","config":{}}"#;
    let headers = format!("Content-Type: application/json\r\nContent-Length: {}\r\n", body.len());
    let response = send_https(&server, "POST", "/connectors", &headers, body).await;
    assert_eq!((response.status, response.header("location")), (201, Some("https://x/connectors/a")));
}
