//! Starts writing a busy sink's file to disk ahead of the commit.
//!
//! The kernel would keep the data in memory until the commit's `fdatasync`, during which the task writes nothing. This
//! is only a hint. That call still waits for all data and reports every error.

use std::fs::File;

use tokio::task::JoinHandle;

/// The number of bytes between two hints.
const INTERVAL_BYTES: usize = 8 << 20;

#[derive(Default)]
pub(super) struct Writeback {
    /// The bytes written since the last hint.
    pending_bytes: usize,
    /// Runs on a blocking thread, because it waits while the disk's queue is full.
    last_hint: Option<JoinHandle<()>>,
}

impl Writeback {
    /// Counts bytes that were appended to `file`, and starts a writeback if one is due.
    pub(super) fn add(&mut self, file: &File, bytes: usize) {
        self.pending_bytes += bytes;

        let is_running = self.last_hint.as_ref().is_some_and(|hint| !hint.is_finished());
        if self.pending_bytes < INTERVAL_BYTES || is_running {
            return;
        }

        self.pending_bytes = 0;

        let Ok(file) = file.try_clone() else { return };
        let hint = connect_cpu::inherit_blocking(move || start_writeback(&file));
        self.last_hint = Some(tokio::task::spawn_blocking(hint));
    }
}

/// Must not use the `WAIT` flags, which would consume a write error before `fdatasync` can report it.
#[cfg(target_os = "linux")]
fn start_writeback(file: &File) {
    use std::os::fd::AsRawFd;

    // SAFETY: the descriptor is open. An offset and a length of 0 select the whole file.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

#[cfg(not(target_os = "linux"))]
fn start_writeback(_file: &File) {}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_hint_runs_at_a_time_after_enough_bytes() {
        let file = tempfile::tempfile().unwrap();
        let mut writeback = Writeback::default();

        writeback.add(&file, INTERVAL_BYTES - 1);
        assert!(writeback.last_hint.is_none());

        writeback.add(&file, 1);
        writeback.last_hint.take().unwrap().await.unwrap();

        writeback.last_hint = Some(tokio::spawn(std::future::pending()));
        writeback.add(&file, INTERVAL_BYTES);
        assert_eq!(writeback.pending_bytes, INTERVAL_BYTES);
    }
}
