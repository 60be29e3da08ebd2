//! A server on the loopback interface that expects a sequence of requests.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// In place of a status, closes the connection without a response.
pub const DISCONNECT: u16 = 0;

/// The entity tag of every response.
pub const ETAG: &str = "W/\"tag\"";

#[derive(Default)]
struct Script {
    steps: VecDeque<(String, u16, Value)>,
    requests: Vec<String>,
    unexpected: Vec<String>,
}

pub struct Mock {
    pub url: String,
    script: Arc<Mutex<Script>>,
}

impl Mock {
    pub async fn start() -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock = Mock { url: format!("http://{}", listener.local_addr().unwrap()), script: Arc::default() };

        let script = mock.script.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                respond(BufReader::new(stream), &script).await;
            }
        });
        mock
    }

    /// `request` is a method and a target.
    pub fn on(&self, request: &str, status: u16, body: Value) {
        self.script.lock().steps.push_back((format!("{request} HTTP"), status, body));
    }

    /// Returns the head and the body of the latest request.
    pub fn last_request(&self) -> String {
        self.script.lock().requests.last().unwrap().clone()
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        let script = self.script.lock();
        let is_complete = script.steps.is_empty() && script.unexpected.is_empty();

        assert!(is_complete || std::thread::panicking(), "expected {:?}, got {:?}", script.steps, script.unexpected);
    }
}

async fn respond(mut stream: BufReader<TcpStream>, script: &Mutex<Script>) {
    let mut request = String::new();
    while stream.read_line(&mut request).await.unwrap() > 2 {}

    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    (&mut stream).take(length.unwrap_or(0)).read_to_string(&mut request).await.unwrap();

    let step = script.lock().steps.pop_front().filter(|(start, ..)| request.starts_with(start));
    let Some((_, status, body)) = step else {
        return script.lock().unexpected.push(request);
    };
    script.lock().requests.push(request);

    let body = body.to_string();
    let headers = format!("Connection: close\r\nETag: {ETAG}\r\nContent-Length: {}", body.len());
    let head = format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n");

    if status != DISCONNECT {
        stream.write_all((head + &body).as_bytes()).await.unwrap();
    }
}
