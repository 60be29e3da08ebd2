//! Reads lines from standard input.
//!
//! A read of standard input cannot be awaited or cancelled, so a dedicated thread reads it for the lifetime of the
//! process and passes blocks through a bounded queue. As in Java, lines that a task has taken from the queue but not
//! yet returned are lost when the task stops.

use std::io::{self, Read};
use std::sync::LazyLock;

use connect_api::{ConnectError, Result};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{Mutex, mpsc};

use super::charset::Charset;
use super::lines::{LineSplitter, Lines, MAX_LINE_BYTES, SplitError};

/// Size of one read.
const BLOCK_BYTES: usize = 64 << 10;

/// Capacity of the queue. When it is full, the thread stops reading, which applies backpressure to a pipe's writer.
const QUEUED_BLOCKS: usize = 4;

type Blocks = mpsc::Receiver<io::Result<Vec<u8>>>;

static BLOCKS: LazyLock<Mutex<Blocks>> = LazyLock::new(|| {
    let (sender, receiver) = mpsc::channel(QUEUED_BLOCKS);
    let error_sender = sender.clone();
    let thread = std::thread::Builder::new().name("stdin-reader".to_owned());
    if let Err(error) = thread.spawn(move || read_all(io::stdin().lock(), &sender)) {
        // The queue is still empty, so this cannot fail.
        let _ = error_sender.try_send(Err(error));
    }
    Mutex::new(receiver)
});

fn read_all(mut input: impl Read, sender: &mpsc::Sender<io::Result<Vec<u8>>>) {
    loop {
        let mut block = vec![0; BLOCK_BYTES];
        let item = match input.read(&mut block) {
            Ok(0) => return,
            Ok(read) => {
                block.truncate(read);
                Ok(block)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => Err(error),
        };
        let is_error = item.is_err();
        if sender.blocking_send(item).is_err() || is_error {
            return;
        }
    }
}

/// Splits standard input into lines.
pub struct Stdin {
    splitter: LineSplitter,
    /// Whether this task has received any input.
    received_input: bool,
    /// Whether the warning about empty input has been logged.
    warned: bool,
}

impl Stdin {
    /// Creates a reader that starts with the next block of input.
    pub fn new(charset: Charset) -> Self {
        Stdin { splitter: LineSplitter::new(0, charset), received_input: false, warned: false }
    }

    /// Returns the next complete lines, or none if no input is available or the input has ended.
    pub async fn read(&mut self) -> Result<Lines> {
        let item = BLOCKS.lock().await.try_recv();
        self.lines(item)
    }

    fn lines(&mut self, item: std::result::Result<io::Result<Vec<u8>>, TryRecvError>) -> Result<Lines> {
        let block = match item {
            Ok(Ok(block)) => block,
            Ok(Err(error)) => return Err(ConnectError::fatal("cannot read standard input").caused_by(error)),
            Err(TryRecvError::Empty) => return Ok(Lines::default()),
            Err(TryRecvError::Disconnected) => {
                self.warn_if_empty();
                // The input has ended, so return the last line even if it has no terminator.
                return Ok(self.splitter.flush_line());
            }
        };
        self.received_input = true;
        let mut buffer = self.splitter.take_buffer();
        buffer.extend_from_slice(&block);
        self.splitter.split(buffer).map_err(|error| {
            ConnectError::fatal(match error {
                SplitError::TooLong { .. } => format!("a line of standard input is longer than {MAX_LINE_BYTES} bytes"),
                SplitError::OverLimit { limit } => format!("a line of standard input is longer than {limit} bytes"),
                SplitError::NotText(reason) => format!("cannot read lines from standard input: {reason}"),
            })
        })
    }

    /// Logs a warning once if the input ended before the first byte. Java logs nothing in this case.
    fn warn_if_empty(&mut self) {
        if !self.received_input && !std::mem::replace(&mut self.warned, true) {
            tracing::warn!(
                "`file` is not set, so the source reads standard input, which is closed (as is usual for a \
                 service); no records will be produced. Set `file` to the path of a file"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn forwards_blocks_until_end_of_input() {
        let (sender, mut receiver) = mpsc::channel(QUEUED_BLOCKS);
        let input = io::repeat(b'x').take(2 * BLOCK_BYTES as u64 + 1);
        let reader = tokio::task::spawn_blocking(move || read_all(input, &sender));
        let mut total = 0;
        while let Some(block) = receiver.recv().await {
            total += block.expect("no error").len();
        }
        reader.await.expect("no panic");
        assert_eq!(total, 2 * BLOCK_BYTES + 1);
    }

    #[test]
    fn last_line_is_flushed_at_end_of_input() {
        let mut stdin = Stdin::new(Charset::default());
        let mut lines = |item| -> Vec<String> {
            stdin.lines(item).expect("input should be text").map(|line| line.text.to_string()).collect()
        };
        assert_eq!(lines(Ok(Ok(b"one\ntwo".to_vec()))), ["one"]);
        assert!(lines(Err(TryRecvError::Empty)).is_empty(), "the last line may still continue");
        assert_eq!(lines(Err(TryRecvError::Disconnected)), ["two"]);
        assert!(lines(Err(TryRecvError::Disconnected)).is_empty(), "once");
        assert!(!stdin.warned, "no warning is expected after input was received");
    }

    #[test]
    fn empty_input_logs_a_warning() {
        let mut stdin = Stdin::new(Charset::default());
        for (end, warned) in [(TryRecvError::Empty, false), (TryRecvError::Disconnected, true)] {
            assert!(stdin.lines(Err(end)).expect("no error").next().is_none());
            assert_eq!(stdin.warned, warned, "{end:?}");
        }
    }
}
