//! Runs a TCP proxy that counts how often a client waits for its server, or freezes the client within a request.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// While counting, responses are held until both sides are silent for this long. A client that does not wait for them
/// has sent all its requests by then.
const SILENCE: Duration = Duration::from_millis(100);
const CHUNK_BYTES: usize = 16 << 10;

pub struct RoundTripProxy {
    pub port: u16,
    state: Arc<Mutex<ProxyState>>,
}

#[derive(Default)]
struct ProxyState {
    /// `None` unless they are being counted.
    round_trips: Option<usize>,
    bytes_until_freeze: Option<usize>,
    has_frozen: bool,
}

impl ProxyState {
    /// Returns false if the connection freezes before this chunk.
    fn admit(&mut self, bytes: usize, follows_response: bool) -> bool {
        if let Some(count) = &mut self.round_trips {
            *count += usize::from(follows_response);
        }

        let Some(left) = self.bytes_until_freeze else { return true };
        self.bytes_until_freeze = left.checked_sub(bytes);
        self.has_frozen = bytes > left;
        !self.has_frozen
    }
}

impl RoundTripProxy {
    pub async fn start(target: u16) -> RoundTripProxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = RoundTripProxy { port: listener.local_addr().unwrap().port(), state: Arc::default() };

        let state = proxy.state.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, target, state.clone()));
            }
        });
        proxy
    }

    /// Returns the number of round trips that `work` takes.
    pub async fn count(&self, work: impl Future<Output = ()>) -> usize {
        self.state.lock().unwrap().round_trips = Some(0);
        work.await;

        self.state.lock().unwrap().round_trips.take().unwrap()
    }

    /// Stops one connection for good before its requests exceed `bytes`. Its server sees it stay open.
    pub fn freeze_within(&self, bytes: usize) {
        self.state.lock().unwrap().bytes_until_freeze = Some(bytes);
    }

    pub fn has_frozen(&self) -> bool {
        self.state.lock().unwrap().has_frozen
    }
}

async fn forward(mut client: TcpStream, target: u16, state: Arc<Mutex<ProxyState>>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", target)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let mut request = vec![0; CHUNK_BYTES];
    let mut responses = Vec::with_capacity(CHUNK_BYTES);
    let mut has_responded = true;

    loop {
        let is_counting = state.lock().unwrap().round_trips.is_some();
        let has_responses = !responses.is_empty();
        let hold = async {
            if is_counting {
                tokio::time::sleep(SILENCE).await;
            }
        };

        tokio::select! {
            biased;
            bytes = client.read(&mut request) => {
                let bytes @ 1.. = bytes? else { return Ok(()) };

                if !state.lock().unwrap().admit(bytes, std::mem::take(&mut has_responded)) {
                    return std::future::pending().await;
                }
                server.write_all(&request[..bytes]).await?;
            }
            bytes = server.read_buf(&mut responses) => {
                if bytes? == 0 {
                    return client.write_all(&responses).await;
                }
            }
            () = hold, if has_responses => {
                client.write_all(&responses).await?;
                responses.clear();
                has_responded = true;
            }
        }
    }
}
