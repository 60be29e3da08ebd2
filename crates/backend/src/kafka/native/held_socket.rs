//! Withholds a response from librdkafka without blocking its broker thread.
//!
//! The socket's file descriptor is pointed at an eventfd for a while. To librdkafka, the broker is merely slow, so its
//! thread keeps serving timeouts, purges and the client's shutdown.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::text::milliseconds;

/// How often a wait for the response checks whether the socket has been released.
const RELEASE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Contains `None` once the socket has been released.
pub(super) struct HeldSocket(Mutex<Option<Descriptors>>);

struct Descriptors {
    /// The descriptor that librdkafka polls.
    original: RawFd,
    socket: Arc<OwnedFd>,
    placeholder: File,
}

impl HeldSocket {
    /// Holds a socket whose owner only waits for it to become readable.
    ///
    /// # Safety
    /// `original` must stay open until [`HeldSocket::release`] has been called.
    pub(super) unsafe fn new(original: RawFd) -> io::Result<HeldSocket> {
        // SAFETY: guaranteed by the caller.
        let socket = unsafe { BorrowedFd::borrow_raw(original) }.try_clone_to_owned()?;

        // SAFETY: the call returns a new descriptor, which nothing else owns.
        let placeholder =
            unsafe { File::from_raw_fd(check(libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK))?) };

        // SAFETY: both descriptors are open.
        check(unsafe { libc::dup3(placeholder.as_raw_fd(), original, libc::O_CLOEXEC) })?;

        Ok(HeldSocket(Mutex::new(Some(Descriptors { original, socket: Arc::new(socket), placeholder }))))
    }

    /// Blocks until the peer has sent something. Returns `false` if it has hung up, or if the socket was released.
    pub(super) fn wait_for_response(&self) -> bool {
        while let Some(socket) = self.socket() {
            let mut file = libc::pollfd { fd: socket.as_raw_fd(), events: libc::POLLIN | libc::POLLRDHUP, revents: 0 };

            // SAFETY: the pointer refers to one entry.
            if unsafe { libc::poll(&raw mut file, 1, milliseconds(RELEASE_CHECK_INTERVAL)) } > 0 {
                return file.revents == libc::POLLIN;
            }
        }

        false
    }

    pub(super) fn is_released(&self) -> bool {
        self.0.lock().is_none()
    }

    /// Gives the socket back, and wakes its owner. Further calls do nothing.
    pub(super) fn release(&self) {
        // The lock is held to the end, so that the owner cannot close the descriptor in between.
        let mut held = self.0.lock();
        let Some(Descriptors { original, socket, mut placeholder }) = held.take() else { return };

        // SAFETY: both descriptors are open. If the call fails, so does the owner's next read, and it reconnects.
        unsafe { libc::dup3(socket.as_raw_fd(), original, libc::O_CLOEXEC) };

        // A `poll` that is in progress still waits for the placeholder.
        _ = placeholder.write(&1_u64.to_ne_bytes());
    }

    fn socket(&self) -> Option<Arc<OwnedFd>> {
        self.0.lock().as_ref().map(|held| Arc::clone(&held.socket))
    }
}

fn check(descriptor: RawFd) -> io::Result<RawFd> {
    if descriptor < 0 { Err(io::Error::last_os_error()) } else { Ok(descriptor) }
}
