//! Tracks the connections of one producer, so that they can be cut before more of its records reach a broker.
//!
//! A purge cannot recall a request that is in a socket's buffer. The kernel keeps retransmitting it for minutes, even
//! after the socket is closed or the process is killed. Producers therefore set `SO_LINGER` to 0, which makes a close
//! discard the buffer and reset the connection.
//!
//! After a process freeze, librdkafka's threads send their queues before any other thread can react. None of its
//! callbacks runs before a request is written: `on_send` and the partitioner run when a record is queued, and
//! `on_request_sent` runs afterwards. Its message timeouts cannot be extended while a lease is renewed, and do not
//! cover requests that it has already built. However, a broker thread writes only after `poll` has reported its socket
//! as writable, so the override of `poll` in `spin` calls [`before_write`].

use std::cell::RefCell;
use std::ffi::c_int;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

/// Returns whether the producer holds records that must no longer be sent.
type ExpiryCheck = Box<dyn Fn() -> bool + Send + Sync>;

/// How long the result of an [`ExpiryCheck`] is reused. The check visits every handle of the producer.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    /// The connections of the producer that this broker thread belongs to.
    static OF_THIS_THREAD: RefCell<Option<Arc<Connections>>> = const { RefCell::new(None) };
}

/// The connections of a producer.
#[derive(Default)]
pub(in crate::kafka) struct Connections {
    state: Mutex<State>,
    has_expired_records: OnceLock<ExpiryCheck>,
    /// The time since boot at which the next [`ExpiryCheck`] is due. It has its own lock, because librdkafka holds
    /// some of its locks while it waits for `state`.
    next_check: Mutex<Duration>,
}

#[derive(Default)]
struct State {
    /// The open sockets. A socket is removed before it is closed.
    sockets: Vec<c_int>,
    /// Whether the sockets have been shut down, and new connections are refused.
    is_cut: bool,
}

impl Connections {
    /// Sets the check for [`Connections::cut_if_expired`]. It runs on librdkafka's threads, so it must not own the
    /// client.
    pub(in crate::kafka) fn set_expiry_check(&self, check: impl Fn() -> bool + Send + Sync + 'static) {
        self.has_expired_records.get_or_init(|| Box::new(check));
    }

    /// Closes all connections, and refuses new ones until [`Connections::restore`].
    pub(in crate::kafka) fn cut(&self) {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.is_cut, true) {
            return;
        }

        // A shutdown makes further writes fail, and wakes the broker thread, which closes the socket.
        for socket in &state.sockets {
            // SAFETY: the socket is open.
            unsafe { libc::shutdown(*socket, libc::SHUT_RDWR) };
        }
    }

    /// Cuts the connections if the producer holds expired records.
    pub(in crate::kafka) fn cut_if_expired(&self) {
        // The lock is held during the check, so that other broker threads wait for its result.
        let mut next_check = self.next_check.lock();
        let now = time_since_boot();
        if now < *next_check {
            return;
        }

        match self.has_expired_records.get() {
            Some(has_expired_records) if has_expired_records() => self.cut(),
            _ => *next_check = now + CHECK_INTERVAL,
        }
    }

    pub(in crate::kafka) fn is_cut(&self) -> bool {
        self.state.lock().is_cut
    }

    /// Allows new connections again.
    pub(in crate::kafka) fn restore(&self) {
        self.state.lock().is_cut = false;
    }

    /// Registers a socket that the calling broker thread is about to connect. Returns `false` if it must not connect.
    pub(super) fn add(self: &Arc<Self>, socket: c_int) -> bool {
        OF_THIS_THREAD.set(Some(Arc::clone(self)));
        discard_buffer_on_close(socket);

        let mut state = self.state.lock();
        if !state.is_cut {
            state.sockets.push(socket);
        }

        !state.is_cut
    }

    /// Forgets a socket that is about to be closed.
    pub(super) fn remove(&self, socket: c_int) {
        self.state.lock().sockets.retain(|open| *open != socket);
    }
}

/// Makes the calling broker thread's next write fail if its producer holds expired records.
#[cfg(feature = "poll-override")]
pub(super) fn before_write() {
    // The variable is gone only while the thread exits, when it writes no more requests.
    _ = OF_THIS_THREAD.try_with(|connections| connections.borrow().as_deref().map(Connections::cut_if_expired));
}

fn discard_buffer_on_close(socket: c_int) {
    let linger = libc::linger { l_onoff: 1, l_linger: 0 };
    let length = size_of::<libc::linger>() as libc::socklen_t;

    // SAFETY: the value has the given length.
    unsafe { libc::setsockopt(socket, libc::SOL_SOCKET, libc::SO_LINGER, (&raw const linger).cast(), length) };
}

/// Reads a clock that keeps running during system suspend.
fn time_since_boot() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };

    // SAFETY: the pointer is valid.
    unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &mut time) };

    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn buffered_bytes_never_arrive_after_a_cut() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut receiver, _) = listener.accept().unwrap();
        let connections = Arc::<Connections>::default();
        assert!(connections.add(sender.as_raw_fd()));

        // The receiver does not read yet, so the last bytes stay in the sender's buffer.
        sender.set_nonblocking(true).unwrap();
        let written: usize = std::iter::from_fn(|| sender.write(&[0; 1 << 16]).ok()).sum();

        connections.cut();
        assert_eq!(sender.write(&[0]).unwrap_err().kind(), ErrorKind::BrokenPipe);
        connections.remove(sender.as_raw_fd());
        drop(sender);

        let mut received = Vec::new();
        assert_eq!(receiver.read_to_end(&mut received).unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert!(received.len() < written, "{} of {written}", received.len());

        assert!(!connections.add(receiver.as_raw_fd()));
        connections.restore();
        assert!(connections.add(receiver.as_raw_fd()));
    }
}
