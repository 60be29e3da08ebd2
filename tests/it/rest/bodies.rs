//! Tests that invalid request bodies promptly get a response that explains the error.

use std::time::Duration;

use connect_node::rest::{BODY_BYTES_MAX, Limits};

use super::support::{FakeService, server, server_with, thread_cpu_time};
use crate::support::node::WAIT_TIMEOUT;

const REQUEST_HEAD: &str =
    "POST /connectors HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nConnection: close\r\n";

/// Calls `send` with a tenth of `size` and with all of it, and compares the CPU times.
async fn assert_linear_cost(size: usize, send: impl AsyncFn(usize)) {
    /// Shorter times are too noisy for a ratio.
    const BASELINE_MIN: Duration = Duration::from_millis(100);

    let mut times = Vec::new();
    for size in [size / 10, size] {
        let before = thread_cpu_time();
        send(size).await;
        times.push(thread_cpu_time() - before);
    }

    // Linear growth gives a factor of 10, and quadratic growth 100.
    assert!(times[1] < 40 * times[0].max(BASELINE_MIN), "{times:?}");
}

#[tokio::test]
async fn malformed_json_error_reports_position() {
    let server = server().await;
    for (body, part) in [
        (&b"{\"name\": \"a\", "[..], "at line 1 column"),
        (b"garbage", "at line 1 column 1"),
        (b"{\n\"name\": \"a\",\n\"config\": {\"x\": }}", "at line 3 column"),
        (b"[]", "JSON array"),
        (b"null", "null"),
        (b"{}", "config"),
        (b"{\"name\":\"a\",\"config\":{},\"more\":1}", "unknown field `more`"),
        (b"{\"name\":\"a\",\"config\":{\"x\":{}}}", "\"x\" is an object"),
        (b"{\"name\":\"\xff\"}", "not valid UTF-8 at line 1 column 10"),
        (b"\x1f\x8b\x08\x00", "gzip"),
        (b"\xff\xfe{\x00}", "UTF-16"),
    ] {
        let message = server.json("POST", "/connectors", body).await.error(400);
        assert!(message.contains(part), "{part:?} is not in {message:?}");
    }
    let message = server.json("POST", "/connectors", "").await.error(400);
    assert!(message.contains("the body is empty"), "{message}");
    assert!(server.take_seen().is_empty());
}

/// PowerShell and Windows editors add a byte order mark. Java workers accept it too.
#[tokio::test]
async fn byte_order_mark_is_accepted() {
    let server = server().await;
    let body = "\u{feff}{\"name\":\"a\",\"config\":{}}";
    assert_eq!(server.json("POST", "/connectors", body).await.status, 201);
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn deep_json_is_rejected_in_linear_time() {
    let server = server().await;
    let send = async |depth: usize| {
        for opening_token in ["[", "{\"a\":"] {
            for prefix in ["", r#"{"name":"a","config":"#, r#"{"name":"a","config":{"x":"#] {
                server.json("POST", "/connectors", format!("{prefix}{}", opening_token.repeat(depth))).await.error(400);
            }
        }
    };

    assert_linear_cost(180_000, send).await;
}

#[tokio::test]
async fn body_size_limit_is_exact() {
    let server = server().await;
    let overhead = r#"{"name":"a","config":{"x":""}}"#.len();
    let body = |length: u64| format!(r#"{{"name":"a","config":{{"x":"{}"}}}}"#, "y".repeat(length as usize - overhead));
    assert_eq!(server.json("POST", "/connectors", body(BODY_BYTES_MAX)).await.status, 201);
    let message = server.json("POST", "/connectors", body(BODY_BYTES_MAX + 1)).await.error(413);
    assert!(message.contains("1048576 bytes"), "{message}");
}

#[tokio::test]
async fn client_receives_error_after_sending_fifty_megabytes() {
    let server =
        server_with(Limits { body_read_timeout: WAIT_TIMEOUT, ..Limits::default() }, FakeService::default()).await;
    let send = async |megabytes: usize| {
        let head_with_length = format!("{REQUEST_HEAD}Content-Length: {}\r\n\r\n", megabytes << 20);
        let with_content_length = [head_with_length.clone().into_bytes(), vec![b' '; megabytes << 20]];
        server.send_then_read(with_content_length.concat()).await.error(413);
        let chunk = [format!("{:x}\r\n", 1 << 20).as_bytes(), &vec![b' '; 1 << 20], b"\r\n"].concat();
        let head = format!("{REQUEST_HEAD}Transfer-Encoding: chunked\r\n\r\n").into_bytes();
        server.send_then_read([head, chunk.repeat(megabytes), b"0\r\n\r\n".to_vec()].concat()).await.error(413);
        // The body is also drained when the path is unknown.
        let unknown_path = [head_with_length.replace("/connectors", "/nope").into_bytes(), vec![0; megabytes << 20]];
        server.send_then_read(unknown_path.concat()).await.error(404);
    };

    assert_linear_cost(50, send).await;
    assert_eq!(server.get("/connectors").await.status, 200);
}

#[tokio::test]
async fn unsent_or_huge_body_is_not_drained() {
    let server = server().await;
    // No body is sent: the client is waiting for `100 Continue`, or the declared length is too large to drain.
    for headers in ["Content-Length: 2000000\r\nExpect: 100-continue", "Content-Length: 999999999999"] {
        let response = server.raw(format!("{REQUEST_HEAD}{headers}\r\n\r\n")).await;
        response.error(413);
        assert_eq!(response.header("connection"), Some("close"));
    }
}

#[tokio::test]
async fn chunked_bodies_are_read() {
    let server = server().await;
    let chunked = |body: &str| format!("{REQUEST_HEAD}Transfer-Encoding: chunked\r\n\r\n{body}");
    let response = server.raw(chunked("c\r\n{\"name\":\"a\",\r\nc;ext=1\r\n\"config\":{}}\r\n0\r\n\r\n")).await;
    assert_eq!(response.status, 201);
    let message = server.raw(chunked("zz\r\n{}\r\n0\r\n\r\n")).await.error(400);
    assert!(message.contains("chunks"), "{message}");
}

#[tokio::test]
async fn truncated_body_is_client_error() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let server = server().await;
    let mut stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
    stream.write_all(format!("{REQUEST_HEAD}Content-Length: 100\r\n\r\n{{\"name\"").as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    let message = super::support::HttpResponse::parse(&response).error(400);
    assert!(message.contains("is truncated"), "{message}");
}

#[tokio::test]
async fn slow_body_times_out() {
    let limits = Limits { body_read_timeout: Duration::from_millis(200), ..Limits::default() };
    let server = server_with(limits, FakeService::default()).await;
    let message = server.raw(format!("{REQUEST_HEAD}Content-Length: 100\r\n\r\n{{")).await.error(408);
    assert!(message.contains("200 ms"), "{message}");
    // A slow body sent to an unknown path gets 404, not 408.
    server.raw("POST /nope HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{").await.error(404);
}
