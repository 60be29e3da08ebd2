//! Redacts secrets and adds hints in every log line before it is written.
//!
//! Values resolved by config providers are replaced with their references, because plugins repeat their settings in
//! errors, and Java plugins log all their settings at startup. Literal secrets are replaced with `[hidden]`.
//! "Too many open files" errors get a remedy appended,
//! because the operating system's message does not say how to fix the problem.

use std::io::{self, Write};

use connect_access::audit;
use connect_access::secrets::mask_embedded;
use connect_config::providers::hide;
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

use super::levels::JAVA_PLUGIN_TARGET;
use crate::open_files::with_open_files_hint;

/// Writes to stderr, with the redaction that suits a line's target.
pub(super) struct RedactedStderr;

impl MakeWriter<'_> for RedactedStderr {
    type Writer = Box<dyn Write>;

    fn make_writer(&self) -> Self::Writer {
        Box::new(RedactingWriter(io::stderr()))
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> Self::Writer {
        match metadata.target() {
            // Otherwise a user could remove their name from the audit log by using it as a password.
            audit::TARGET => Box::new(io::stderr()),
            // A plugin also logs settings that were only validated, and whose secrets are therefore not registered.
            JAVA_PLUGIN_TARGET => Box::new(RedactingWriter(MaskingWriter(io::stderr()))),
            _ => self.make_writer(),
        }
    }
}

/// Wraps the writer `W`, and masks passwords in URLs and after labels.
struct MaskingWriter<W>(W);

impl<W: Write> Write for MaskingWriter<W> {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.0.write_all(mask_embedded(&String::from_utf8_lossy(lines)).as_bytes())?;
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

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
