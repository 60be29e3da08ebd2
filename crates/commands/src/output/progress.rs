//! Tells the user on standard error what a slow command is doing.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Line;

/// The delay before the first report and between reports, on a terminal and in a log.
const TERMINAL_DELAYS: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(200));
const LOG_DELAYS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(10));

/// The terminal's last line, which progress reports overwrite.
#[derive(Default)]
pub(super) struct StatusLine {
    is_visible: bool,
}

impl StatusLine {
    pub(super) fn clear(&mut self) {
        if std::mem::take(&mut self.is_visible) {
            drop(write!(io::stderr(), "\r\x1b[K"));
        }
    }

    fn show(&mut self, line: Line) {
        let columns = crossterm::terminal::size().ok().map(|(columns, _)| columns).filter(|columns| *columns > 0);
        self.is_visible = true;
        drop(write!(io::stderr(), "\r{}\x1b[K", line.truncate(usize::from(columns.unwrap_or(80)) - 1)));
    }
}

/// Reports an activity until it is dropped. An activity that ends quickly prints nothing.
#[must_use]
pub struct Progress {
    text: Arc<Mutex<String>>,
    reporter: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Progress {
    pub(super) fn start(text: &str, status_line: Arc<Mutex<StatusLine>>, is_terminal: bool) -> Progress {
        let text = Arc::new(Mutex::new(text.to_owned()));
        let shared_text = text.clone();
        let started = Instant::now();
        let (stop, stopped) = mpsc::channel();

        let (mut delay, interval) = if is_terminal { TERMINAL_DELAYS } else { LOG_DELAYS };
        let report = move || {
            while stopped.recv_timeout(delay) == Err(RecvTimeoutError::Timeout) {
                let line = Line::from(format!("{} ({}s)", shared_text.lock(), started.elapsed().as_secs()));
                if is_terminal {
                    status_line.lock().show(line);
                } else {
                    drop(writeln!(io::stderr(), "{line}"));
                }
                delay = interval;
            }
            status_line.lock().clear();
        };
        // The command can do without progress reports if no thread can be started.
        let thread = thread::Builder::new().name("progress".into()).spawn(report).ok();
        Progress { text, reporter: thread.map(|thread| (stop, thread)) }
    }

    /// Replaces the description of the activity.
    pub fn set(&self, text: impl Into<String>) {
        *self.text.lock() = text.into();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.reporter.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}
