//! Tests for the REST server's connection handling: slow and silent clients, the connection limit, panics and shutdown.

use std::time::{Duration, Instant};

use connect_node::rest::Limits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::support::{FakeService, HttpResponse, server, server_with};

/// How long the tests wait. This is much longer than the server timeouts that they set, and shorter than the server's
/// defaults.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The time limit for a shutdown that does not have to wait. It is less than the server's 5 s grace period.
const FAST_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(4);

async fn read_to_end(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    let read = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut bytes))
        .await
        .expect("the server should close the connection");
    // A reset also counts as closing.
    drop(read);
    bytes
}

#[tokio::test]
async fn slow_heads_are_dropped() {
    let limits = Limits { header_read_timeout: Duration::from_millis(200), ..Limits::default() };
    let server = server_with(limits, FakeService::default()).await;
    let started_at = Instant::now();
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    // Sending one byte at a time does not extend the timeout.
    let send_slowly = async {
        for byte in b"GET / HTTP/1.1\r\nHost: x\r\nX-Slow: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa".chunks(1) {
            if stream.write_all(byte).await.is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        read_to_end(&mut stream).await;
    };
    tokio::time::timeout(TIMEOUT, send_slowly).await.expect("the server should close the connection");
    assert!(started_at.elapsed() >= Duration::from_millis(200));
    // A client that sends nothing is dropped too.
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    read_to_end(&mut stream).await;
}

#[tokio::test]
async fn malformed_heads_are_rejected() {
    let server = server().await;
    for request in [
        "nonsense\r\n\r\n".to_owned(),
        "GET /a b HTTP/1.1\r\n\r\n".to_owned(),
        "GET / HTTP/1.1\r\nHost: x\r\nbad header\r\n\r\n".to_owned(),
        "POST / HTTP/1.1\r\nContent-Length: x\r\n\r\n".to_owned(),
        "POST / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n".to_owned(),
    ] {
        assert_eq!(server.raw(&request).await.status, 400, "{request:?}");
    }
    for (request, allowed_statuses) in [
        (format!("GET / HTTP/1.1\r\n{}\r\n", "X: y\r\n".repeat(5000)), [431, 431]),
        (format!("GET / HTTP/1.1\r\nX: {}\r\n\r\n", "y".repeat(1 << 20)), [431, 431]),
        (format!("GET /{} HTTP/1.1\r\n\r\n", "y".repeat(1 << 20)), [414, 431]),
    ] {
        let status = server.raw(&request).await.status;
        assert!(allowed_statuses.contains(&status), "{status}");
    }
}

#[tokio::test]
async fn connection_is_reused() {
    let server = server().await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    // Pipelined requests. The second one has a body and is rejected.
    stream
        .write_all(
            b"GET /connectors HTTP/1.1\r\nHost: x\r\n\r\n\
              POST /nope HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc\
              PUT /connectors/a/pause HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
        )
        .await
        .unwrap();
    let text = String::from_utf8(read_to_end(&mut stream).await).unwrap();
    let statuses: Vec<_> = text.split("HTTP/1.1 ").skip(1).map(|response| &response[..3]).collect();
    assert_eq!(statuses, ["200", "404", "202"]);
}

#[tokio::test]
async fn new_connection_replaces_the_longest_idle_one() {
    let unfinished_post =
        "POST /connectors HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 99\r\n\r\n{";
    let check_replacement = async |sent: &str| {
        let never = Duration::from_secs(3600);
        let limits =
            Limits { connections: 2, header_read_timeout: never, body_read_timeout: never, ..Limits::default() };
        let server = server_with(limits, FakeService::default()).await;
        let mut oldest = TcpStream::connect(server.address).await.unwrap();
        oldest.write_all(sent.as_bytes()).await.unwrap();
        // Make a round trip, so that the server has read `sent` before `newer` connects.
        assert_eq!(server.get("/health").await.status, 200);
        let mut newer = TcpStream::connect(server.address).await.unwrap();
        assert_eq!(server.get("/health").await.status, 200, "{sent:?}");
        read_to_end(&mut oldest).await;
        newer.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
        assert_eq!(HttpResponse::parse(&read_to_end(&mut newer).await).status, 200, "{sent:?}");
    };
    futures_util::future::join_all(
        ["", "GET / HTTP/1.1\r\nHo", "GET / HTTP/1.1\r\n\r\n", unfinished_post].map(check_replacement),
    )
    .await;
}

#[tokio::test]
async fn request_in_flight_keeps_its_connection() {
    let (slow_service, mut health_checks) = FakeService::with_manual_health();
    let server = server_with(Limits { connections: 2, ..Limits::default() }, slow_service).await;
    let while_in_flight = async {
        let reply = health_checks.recv().await.unwrap();
        let mut idle = TcpStream::connect(server.address).await.unwrap();
        assert_eq!(server.get("/metrics").await.status, 200);
        read_to_end(&mut idle).await;
        reply.send(Ok("well".into())).unwrap();
    };
    assert_eq!(tokio::join!(server.get("/health"), while_in_flight).0.status, 200);
}

#[tokio::test]
async fn client_that_does_not_read_is_dropped() {
    let limits = Limits { connections: 1, write_timeout: Duration::from_millis(300), ..Limits::default() };
    let large_service = FakeService::with_connectors(vec!["x".repeat(1000); 6_000]);
    let server = server_with(limits, large_service).await;
    // The response does not fit in this buffer plus the server's send buffer, which is at most 4 MiB.
    let stalled_client = TcpSocket::new_v4().unwrap();
    stalled_client.set_recv_buffer_size(4096).unwrap();
    let mut stalled_client = stalled_client.connect(server.address).await.unwrap();
    stalled_client.write_all(b"GET /connectors HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let response = tokio::time::timeout(TIMEOUT, server.get("/health"))
        .await
        .expect("the only connection slot should be released");
    assert_eq!(response.status, 200);
    drop(stalled_client);
}

#[tokio::test]
async fn endpoint_panic_returns_500() {
    #[derive(Debug)]
    struct Panics(prometheus::core::Desc);
    impl prometheus::core::Collector for Panics {
        fn desc(&self) -> Vec<&prometheus::core::Desc> {
            vec![&self.0]
        }
        fn collect(&self) -> Vec<prometheus::proto::MetricFamily> {
            panic!("this collector panics on purpose")
        }
    }
    let server = server().await;
    let metrics = server.get("/metrics").await;
    assert_eq!((metrics.status, metrics.header("content-type")), (200, Some("text/plain; version=0.0.4")));
    assert!(String::from_utf8(metrics.body).unwrap().contains("\nkafka_connect_worker_herder_queue_length 0\n"));
    let desc = prometheus::core::Desc::new("panics".into(), "Panics.".into(), vec![], Default::default()).unwrap();
    server.metrics.registry().register(Box::new(Panics(desc))).unwrap();
    let message = server.get("/metrics").await.error(500);
    assert!(message.contains("panicked") && !message.contains("on purpose"), "{message}");
    assert_eq!(server.get("/connectors").await.status, 200);
}

#[tokio::test]
async fn health_distinguishes_starting_from_unhealthy() {
    use connect_node::service::HerderError;
    let (service, mut health_checks) = FakeService::with_manual_health();
    let server = server_with(Limits::default(), service).await;
    for (error, code, status, message) in [
        (HerderError::Unavailable("joining".into()), 503, "starting", "joining"),
        (HerderError::Internal("out of order".into()), 500, "unhealthy", "out of order"),
        (HerderError::Lost, 500, "unhealthy", "crash"),
    ] {
        let respond = async { health_checks.recv().await.unwrap().send(Err(error)).unwrap() };
        let (response, ()) = tokio::join!(server.get("/health"), respond);
        assert_eq!((response.status, response.json()["status"].as_str()), (code, Some(status)));
        assert_eq!(response.header("retry-after").is_some(), code == 503);
        assert!(response.json()["message"].as_str().unwrap().contains(message), "{}", response.json());
    }
}

#[tokio::test]
async fn half_closed_client_receives_response() {
    let (slow_service, mut health_checks) = FakeService::with_manual_health();
    let server = server_with(Limits::default(), slow_service).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(b"GET /health HTTP/1.0\r\n\r\n").await.unwrap();
    let reply = health_checks.recv().await.unwrap();
    stream.shutdown().await.unwrap();
    // The server sees the end of the stream before the response is ready.
    let mut byte = [0];
    let early = tokio::time::timeout(Duration::from_millis(100), stream.read(&mut byte)).await;
    assert!(early.is_err(), "the connection was closed without a response");
    reply.send(Ok("well".into())).unwrap();
    assert_eq!(HttpResponse::parse(&read_to_end(&mut stream).await).status, 200);
}

#[tokio::test]
async fn unusual_requests_get_a_response() {
    let server = server().await;
    for (request, status) in [
        ("GET / HTTP/1.0\r\n\r\n", 200),
        ("GET /connectors HTTP/1.1\r\nConnection: close\r\n\r\n", 200),
        ("OPTIONS * HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", 404),
        ("CONNECT x:1 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", 400),
        ("GET x:1 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", 400),
        ("GET /connectors/\u{fc}?\u{fc}=%zz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", 200),
        ("GET /?x=y#z HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", 200),
    ] {
        assert_eq!(server.raw(request).await.status, status, "{request:?}");
    }
}

#[tokio::test]
async fn shutdown_waits_for_requests_in_flight() {
    let (slow_service, mut health_checks) = FakeService::with_manual_health();
    let mut server = server_with(Limits::default(), slow_service).await;
    let idle = TcpStream::connect(server.address).await.unwrap();
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let reply = health_checks.recv().await.unwrap();
    let stopped_at = tokio::time::Instant::now();
    server.stop.take().unwrap().send(()).unwrap();
    let closed = async { while TcpStream::connect(server.address).await.is_ok() {} };
    tokio::time::timeout(TIMEOUT, closed).await.expect("the listener should close immediately");
    assert!(!server.task.is_finished());
    reply.send(Ok("well".into())).unwrap();
    assert_eq!(HttpResponse::parse(&read_to_end(&mut stream).await).status, 200);
    let served = tokio::time::timeout_at(stopped_at + FAST_SHUTDOWN_TIMEOUT, &mut server.task).await;
    served.expect("the server should not wait for an idle connection").unwrap();
    drop(idle);
}
