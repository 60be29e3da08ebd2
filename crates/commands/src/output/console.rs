//! The standard streams of a command: results go to standard output, and everything else to standard error.

use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use anyhow::{Result, bail};
use parking_lot::Mutex;
use serde::Serialize;

use super::progress::StatusLine;
use super::{Line, Progress, Style, Table, escape, escape_json};
use crate::UsageError;

const MAX_ANSWER_BYTES: u64 = 1024;

/// The named context that this process's command works in. A process runs only one command.
static CONTEXT: OnceLock<String> = OnceLock::new();

/// Prints for a command.
///
/// A closed pipe, as in `| head`, is not an error. Further output is discarded, so that the command still finishes its
/// changes and returns its usual exit code. A command that would print forever checks [`Console::is_closed`].
pub struct Console {
    colour: bool,
    is_closed: AtomicBool,
    status_line: Arc<Mutex<StatusLine>>,
    /// Replaces standard output in tests.
    captured: Option<Mutex<Vec<u8>>>,
    /// Replaces standard error in tests.
    captured_notes: Mutex<String>,
}

impl Console {
    /// Uses the process's streams. Output has colour if it goes to a terminal and `NO_COLOR` is not set.
    pub fn stdio() -> Console {
        let no_colour = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Console { colour: is_capable(&io::stdout()) && !no_colour, captured: None, ..Console::captured() }
    }

    /// Collects the output for [`Console::take_output`], and behaves as if there were no terminal.
    pub fn captured() -> Console {
        Console {
            colour: false,
            is_closed: false.into(),
            status_line: Arc::default(),
            captured: Some(Mutex::default()),
            captured_notes: Mutex::default(),
        }
    }

    /// Returns what a captured console has printed since the previous call.
    pub fn take_output(&self) -> String {
        let bytes = self.captured.as_ref().map(|captured| std::mem::take(&mut *captured.lock()));
        String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
    }

    /// Returns the notes and warnings of a captured console since the previous call.
    pub fn take_notes(&self) -> String {
        std::mem::take(&mut *self.captured_notes.lock())
    }

    /// Makes all further questions name the context. With `is_implicit`, a user at a terminal is also told now.
    pub(crate) fn enter_context(&self, name: &str, is_implicit: bool) {
        if CONTEXT.set(name.to_owned()).is_ok() && is_implicit && is_capable(&io::stderr()) {
            self.note(Line::new().styled(Style::Dim, format!("Context: {name}")));
        }
    }

    pub(crate) fn context() -> Option<&'static str> {
        CONTEXT.get().map(String::as_str)
    }

    /// Returns whether there is a terminal for [`Console::confirm`].
    pub fn can_ask(&self) -> bool {
        self.captured.is_none() && io::stdin().is_terminal()
    }

    /// Returns whether the reader of standard output has gone away.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Returns whether a user can both see standard output and type.
    pub fn is_interactive(&self) -> bool {
        self.captured.is_none() && is_capable(&io::stdout()) && io::stdin().is_terminal()
    }

    pub fn line(&self, line: impl Into<Line>) -> io::Result<()> {
        self.lines(&[line.into()])
    }

    pub fn lines(&self, lines: &[Line]) -> io::Result<()> {
        self.raw(lines.iter().map(|line| self.render(line) + "\n").collect::<String>().as_bytes())
    }

    pub fn table(&self, table: &Table) -> io::Result<()> {
        self.lines(&table.lines())
    }

    /// Prints an indented JSON document.
    pub fn json(&self, value: &impl Serialize) -> io::Result<()> {
        self.raw(format!("{}\n", escape_json(&serde_json::to_string_pretty(value)?)).as_bytes())
    }

    /// Prints one element of a stream of JSON lines.
    pub fn json_line(&self, value: &impl Serialize) -> io::Result<()> {
        self.raw(format!("{}\n", escape_json(&serde_json::to_string(value)?)).as_bytes())
    }

    pub(crate) fn render(&self, line: &Line) -> String {
        line.render(self.colour)
    }

    /// Prints without escaping, so `bytes` must not contain anything from the cluster.
    pub(crate) fn raw(&self, bytes: &[u8]) -> io::Result<()> {
        if let Some(captured) = &self.captured {
            return captured.lock().write_all(bytes);
        }
        let (mut status_line, mut stdout) = (self.status_line.lock(), io::stdout().lock());
        status_line.clear();
        match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.is_closed.store(true, Ordering::Relaxed);
                Ok(())
            }
            result => result,
        }
    }

    /// Prints a remark that is not part of the result to standard error.
    pub fn note(&self, line: impl Into<Line>) {
        if self.captured.is_some() {
            self.captured_notes.lock().push_str(&format!("{}\n", line.into()));
            return;
        }

        let mut status_line = self.status_line.lock();
        status_line.clear();
        drop(writeln!(io::stderr(), "{}", line.into().render(self.colour && is_capable(&io::stderr()))));
    }

    pub fn warn(&self, text: impl AsRef<str>) {
        self.note(Line::new().styled(Style::Yellow, "warning: ").plain(text));
    }

    /// Shows `text` on standard error if the returned guard lives long enough for the user to wonder.
    pub fn progress(&self, text: &str) -> Progress {
        Progress::start(text, self.status_line.clone(), is_capable(&io::stderr()))
    }

    /// Asks `question`, unless `yes` is set. It fails if the user declines or there is no terminal to ask on. Drop any
    /// [`Progress`] first.
    pub fn confirm(&self, question: &str, yes: bool) -> Result<()> {
        if yes {
            return Ok(());
        }

        let question = Console::context().map_or(question.to_owned(), |name| format!("Context {name}: {question}"));
        if !self.can_ask() {
            bail!(UsageError(format!("{question} There is no terminal to ask on, so pass --yes to confirm")));
        }
        if !self.ask(&question)? {
            bail!("cancelled; nothing was changed");
        }
        Ok(())
    }

    /// Asks a question that defaults to no. Check [`Console::can_ask`] first.
    pub(crate) fn ask(&self, question: &str) -> io::Result<bool> {
        write!(io::stderr(), "{} [y/N] ", escape(question))?;

        let mut reply = String::new();
        io::stdin().lock().take(MAX_ANSWER_BYTES).read_line(&mut reply)?;
        Ok(matches!(reply.trim().to_lowercase().as_str(), "y" | "yes"))
    }
}

/// Returns whether a stream is a terminal that understands escape sequences.
fn is_capable(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}
