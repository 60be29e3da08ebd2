//! Redacts secrets and adds hints in every log line before it is written.
//!
//! Values resolved by config providers are replaced with their references, because plugins repeat their settings in
//! errors, and Java plugins log all their settings at startup. "Too many open files" errors get a remedy appended,
//! because the operating system's message does not say how to fix the problem.

use std::io::{self, Write};

use connect_config::providers::hide;

use crate::open_files::with_open_files_hint;

/// Wraps the writer `W`, redacts secrets and adds hints.
pub(super) struct RedactingWriter<W>(pub(super) W);

impl<W: Write> Write for RedactingWriter<W> {
    /// Each log event arrives in a single call, so a secret is never split between two calls.
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(lines);
        self.0.write_all(with_open_files_hint(&hide(&text)).as_bytes())?;
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
