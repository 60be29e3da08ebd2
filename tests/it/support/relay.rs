//! Runs a TCP relay in front of one worker or broker. The relay can add latency, silently drop idle connections, and
//! block traffic from all senders or from one process.

use std::fs;
use std::sync::atomic::{AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};

use super::process::{WAIT_TIMEOUT, holds_within, sleep_for};

/// Maximum number of bytes forwarded at a time.
const CHUNK_BYTES: usize = 16 << 10;

/// Forwards connections from its port to a target port. Connections last until the test's runtime shuts down.
pub struct Relay {
    port: u16,
    blocked: watch::Sender<Blocked>,
    shared: Arc<RelayState>,
}

/// The senders whose connections are blocked. The sender is the side that opened a connection.
#[derive(Clone, Copy, PartialEq)]
enum Blocked {
    NoSender,
    AllSenders,
    /// The process with this PID.
    Process(u32),
}

/// Settings and counters shared by all connections.
#[derive(Default)]
struct RelayState {
    target_port: AtomicU16,
    redirected: Notify,
    delay_ms: AtomicU64,
    /// Idle timeout in milliseconds, or 0 to keep idle connections.
    idle_timeout_ms: AtomicU64,
    blocked_connections: AtomicUsize,
    forwarded_chunks: AtomicUsize,
    discarded_chunks: AtomicUsize,
}

#[derive(Clone)]
struct Connection {
    sender_port: u16,
    blocked: watch::Receiver<Blocked>,
    /// Caches a PID and whether that process owns the sender's socket. With thousands of connections the lookup is so
    /// slow that repeating it for each chunk would saturate the runtime.
    owner: Option<(u32, bool)>,
    shared: Arc<RelayState>,
    /// The time of the last traffic in either direction, or `None` once the connection has been dropped as idle.
    last_used_at: Arc<Mutex<Option<Instant>>>,
}

impl Relay {
    /// Starts a relay on a free port, with no target set yet.
    pub async fn start() -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let relay = Relay { port, blocked: watch::channel(Blocked::NoSender).0, shared: Arc::default() };
        let (blocked, shared) = (relay.blocked.subscribe(), relay.shared.clone());
        tokio::spawn(async move {
            while let Ok((sender, address)) = listener.accept().await {
                let last_used_at = Arc::new(Mutex::new(Some(Instant::now())));
                let (blocked, shared) = (blocked.clone(), shared.clone());
                let target = shared.target_port.load(Ordering::Relaxed);
                let connection = Connection { sender_port: address.port(), blocked, owner: None, shared, last_used_at };
                tokio::spawn(forward_connection(sender, target, connection));
            }
        });
        relay
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Sets the port to forward to.
    pub fn set_target(&self, port: u16) {
        self.shared.target_port.store(port, Ordering::Relaxed);
    }

    /// Closes all connections, and forwards new ones to this port.
    pub fn redirect(&self, port: u16) {
        self.set_target(port);
        self.shared.redirected.notify_waiters();
    }

    /// Blocks all traffic to simulate a network partition.
    pub fn cut(&self) {
        self.blocked.send_replace(Blocked::AllSenders);
    }

    /// Blocks traffic in both directions on the connections opened by one process.
    pub fn cut_from(&self, pid: u32) {
        self.blocked.send_replace(Blocked::Process(pid));
    }

    /// Delays each chunk by `time`. A short request and its response are each delayed once.
    pub fn delay(&self, time: Duration) {
        self.shared.delay_ms.store(time.as_millis() as u64, Ordering::Relaxed);
    }

    /// Silently drops connections that have been idle for `time`, as load balancers and NATs do. Later data on them is
    /// discarded and neither end is notified. A zero duration stops dropping further connections.
    pub fn set_idle_timeout(&self, time: Duration) {
        self.shared.idle_timeout_ms.store(time.as_millis() as u64, Ordering::Relaxed);
    }

    /// Unblocks all traffic.
    pub fn heal(&self) {
        self.blocked.send_replace(Blocked::NoSender);
    }

    /// Returns the number of connections that were opened while blocked.
    pub fn blocked_connections(&self) -> usize {
        self.shared.blocked_connections.load(Ordering::Relaxed)
    }

    /// Returns the number of chunks forwarded in either direction. A short request or response is one chunk.
    pub fn forwarded_chunks(&self) -> usize {
        self.shared.forwarded_chunks.load(Ordering::Relaxed)
    }

    /// Returns the number of chunks discarded on dropped connections.
    pub fn discarded_chunks(&self) -> usize {
        self.shared.discarded_chunks.load(Ordering::Relaxed)
    }
}

impl Connection {
    /// Waits until the connection is not blocked.
    async fn wait_until_unblocked(&mut self) {
        loop {
            let senders = *self.blocked.borrow_and_update();
            // The channel only closes when the relay is dropped, at which point there is nothing left to wait for.
            if !self.is_blocked(senders) || self.blocked.changed().await.is_err() {
                return;
            }
        }
    }

    fn is_blocked(&mut self, senders: Blocked) -> bool {
        match senders {
            Blocked::NoSender => false,
            Blocked::AllSenders => true,
            Blocked::Process(pid) => match self.owner {
                Some((cached_pid, is_owner)) if cached_pid == pid => is_owner,
                _ => self.owner.insert((pid, owns_socket(pid, self.sender_port))).1,
            },
        }
    }

    async fn delay(&self) {
        let delay_ms = self.shared.delay_ms.load(Ordering::Relaxed);
        if delay_ms > 0 {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        }
    }

    /// Returns whether the connection has ever exceeded the idle timeout. If it has not, records the current time as
    /// its last use.
    fn is_dropped_or_mark_used(&self) -> bool {
        let idle_timeout_ms = self.shared.idle_timeout_ms.load(Ordering::Relaxed);
        let is_fresh =
            |last_used: &Instant| idle_timeout_ms == 0 || last_used.elapsed() < Duration::from_millis(idle_timeout_ms);
        let mut last_used_at = self.last_used_at.lock().unwrap();
        *last_used_at = last_used_at.filter(is_fresh).map(|_| Instant::now());
        last_used_at.is_none()
    }
}

async fn forward_connection(sender: TcpStream, target: u16, mut connection: Connection) {
    let senders = *connection.blocked.borrow();
    if connection.is_blocked(senders) {
        connection.shared.blocked_connections.fetch_add(1, Ordering::Relaxed);
    }
    connection.wait_until_unblocked().await;
    let Ok(receiver) = TcpStream::connect(("127.0.0.1", target)).await else { return };
    let ((sender_read, sender_write), (receiver_read, receiver_write)) = (sender.into_split(), receiver.into_split());
    let requests = copy_one_way(sender_read, receiver_write, connection.clone());
    let responses = copy_one_way(receiver_read, sender_write, connection.clone());

    tokio::select! {
        _ = async { tokio::join!(requests, responses) } => {}
        () = connection.shared.redirected.notified() => {}
    }
}

/// Copies data in one direction until EOF or an error on either side.
async fn copy_one_way(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut connection: Connection) {
    let mut chunk = [0; CHUNK_BYTES];
    while let Ok(bytes @ 1..) = from.read(&mut chunk).await {
        if connection.is_dropped_or_mark_used() {
            connection.shared.discarded_chunks.fetch_add(1, Ordering::Relaxed);
            continue;
        }
        connection.delay().await;
        connection.wait_until_unblocked().await;
        if to.write_all(&chunk[..bytes]).await.is_err() {
            return;
        }
        connection.shared.forwarded_chunks.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns whether a process owns the TCP socket with this local port, according to `/proc`.
fn owns_socket(pid: u32, port: u16) -> bool {
    let table = fs::read_to_string("/proc/net/tcp").unwrap();
    let local = format!(":{port:04X}");
    let fields = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let sockets: Vec<String> = fields
        .filter(|fields| fields.get(1).is_some_and(|address| address.ends_with(&local)))
        .filter_map(|fields| Some(format!("socket:[{}]", fields.get(9)?)))
        .collect();
    // The process or its descriptors may no longer exist.
    let Ok(open) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    let targets = open.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    targets.into_iter().any(|target| sockets.iter().any(|socket| target.as_os_str() == socket.as_str()))
}

#[tokio::test]
async fn request_and_response_are_both_delayed() {
    const DELAY: Duration = Duration::from_millis(30);
    let (relay, server) = (Relay::start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    relay.set_target(server.local_addr().unwrap().port());
    relay.delay(DELAY);
    let mut client = TcpStream::connect(("127.0.0.1", relay.port())).await.unwrap();
    let sent_at = Instant::now();
    client.write_all(b"?").await.unwrap();
    let (mut accepted, _) = server.accept().await.unwrap();
    assert_eq!(accepted.read_u8().await.unwrap(), b'?');
    accepted.write_all(b"!").await.unwrap();
    assert_eq!(client.read_u8().await.unwrap(), b'!');
    assert!(sent_at.elapsed() >= 2 * DELAY);
}

#[tokio::test]
async fn idle_connection_is_dropped_but_new_one_works() {
    let (relay, server) = (Relay::start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    relay.set_target(server.local_addr().unwrap().port());
    let connect = async || TcpStream::connect(("127.0.0.1", relay.port())).await.unwrap();
    let mut old = connect().await;
    old.write_all(b"1").await.unwrap();
    let (mut accepted, _) = server.accept().await.unwrap();
    assert_eq!(accepted.read_u8().await.unwrap(), b'1');
    // Use a timeout so short that any pause exceeds it.
    relay.set_idle_timeout(Duration::from_millis(1));
    sleep_for(Duration::from_millis(5)).await;
    old.write_all(b"2").await.unwrap();
    assert!(holds_within(WAIT_TIMEOUT, async || relay.discarded_chunks() == 1).await);
    relay.set_idle_timeout(Duration::ZERO);
    let mut new = connect().await;
    new.write_all(b"3").await.unwrap();
    let (mut accepted, _) = server.accept().await.unwrap();
    assert_eq!(accepted.read_u8().await.unwrap(), b'3');
    old.write_all(b"4").await.unwrap();
    assert!(
        holds_within(WAIT_TIMEOUT, async || relay.discarded_chunks() == 2).await,
        "the old connection should stay dropped"
    );
}
