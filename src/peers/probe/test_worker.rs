//! Provides a fake REST server on real sockets, which stands in for another worker in tests. It sends the same response
//! to every request and closes connections according to a script.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};

/// The timeout for anything that a test waits for. It is generous enough for a busy machine. A test that reaches this
/// timeout has failed.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// What a connection does after sending its scripted responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterResponses {
    /// Closes immediately.
    Close,
    /// Closes on the next request, without responding.
    CloseOnRequest,
    /// Keeps reading but never responds.
    StaySilent,
}

/// Maps a connection's index to the number of responses that it sends and its behaviour afterwards.
pub type Script = fn(usize) -> (usize, AfterResponses);

/// Responds to every request.
pub const ALWAYS_RESPOND: Script = |_| (usize::MAX, AfterResponses::StaySilent);

/// A fake worker. Dropping it closes its sockets, like a process exit.
pub struct TestWorker {
    pub url: String,
    accepted: Arc<AtomicUsize>,
    responses_sent: Arc<AtomicUsize>,
    /// The indexes of the connections that the client has closed.
    closed: mpsc::UnboundedReceiver<usize>,
    accept_task: JoinHandle<()>,
}

/// Returns a response body for `GET /cluster/self`.
pub fn identity(nonce: u64, process: &str) -> String {
    serde_json::json!({"worker_id": "x:1", "nonce": nonce.to_string(), "process": process}).to_string()
}

impl TestWorker {
    /// Starts a server that responds with status 200 and this body.
    pub async fn start(body: String, script: Script) -> TestWorker {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let (accepted, responses_sent) = (Arc::<AtomicUsize>::default(), Arc::<AtomicUsize>::default());
        let (closed_tx, closed) = mpsc::unbounded_channel();
        let (accept_count, response_count) = (accepted.clone(), responses_sent.clone());
        let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let accept_task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let index = accept_count.fetch_add(1, Ordering::SeqCst);
                let (response, responses_sent, closed_tx) =
                    (response.clone(), response_count.clone(), closed_tx.clone());
                connections.spawn(async move {
                    if serve_connection(stream, &response, script(index), &responses_sent).await {
                        // The receiver is gone once the test has finished.
                        closed_tx.send(index).ok();
                    }
                });
            }
        });
        TestWorker { url, accepted, responses_sent, closed, accept_task }
    }

    /// Returns the number of accepted connections.
    pub fn accepted(&self) -> usize {
        self.accepted.load(Ordering::SeqCst)
    }

    /// Returns the number of responses sent.
    pub fn responses_sent(&self) -> usize {
        self.responses_sent.load(Ordering::SeqCst)
    }

    /// Waits until the client closes a connection, and returns its index.
    pub async fn next_closed_index(&mut self) -> usize {
        let closed = tokio::time::timeout(WAIT_TIMEOUT, self.closed.recv()).await;
        closed.expect("a connection is closed in time").expect("the worker is running")
    }
}

impl Drop for TestWorker {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

/// Serves one connection, and returns whether the client closed it.
async fn serve_connection(
    mut stream: TcpStream,
    response: &str,
    (responses, then): (usize, AfterResponses),
    responses_sent: &AtomicUsize,
) -> bool {
    for _ in 0..responses {
        if !read_request(&mut stream).await || stream.write_all(response.as_bytes()).await.is_err() {
            return true;
        }
        responses_sent.fetch_add(1, Ordering::SeqCst);
    }
    match then {
        AfterResponses::Close => false,
        AfterResponses::CloseOnRequest => !read_request(&mut stream).await,
        AfterResponses::StaySilent => {
            while read_request(&mut stream).await {}
            true
        }
    }
}

/// Reads the headers of a request without a body. Returns false if the connection was closed.
async fn read_request(stream: &mut TcpStream) -> bool {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => return false,
        }
    }
    true
}
