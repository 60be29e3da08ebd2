//! Gets OAUTHBEARER tokens from a Java login callback handler on the class path.
//!
//! Each token comes from a new JVM, which runs the host's `LoginHandler` class. Tokens are needed rarely, so a JVM that
//! kept running would mostly waste memory. Settings and tokens travel through pipes, where other users cannot see them.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use connect_api::Props;
use connect_api::config_def::HIDDEN;
use connect_config::client_settings::is_secret;
use connect_config::worker::JavaConfig;
use rustix::process::{Pid, Signal, kill_process_group};
use serde::Deserialize;

use super::launch::Launcher;
use super::log::JvmLog;

const MAIN_CLASS: &str = "connectnode.host.LoginHandler";
/// Marks the result among the other lines that a JVM may write.
const RESULT_PREFIX: &[u8] = b"connect-node-login:";
/// The time allowed for starting the JVM and getting a token.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the last log lines of a JVM that exited without a result.
const LAST_LINES_WAIT: Duration = Duration::from_secs(1);
/// The maximum size of the JVM's standard output.
const OUTPUT_MAX_BYTES: u64 = 4 << 20;
/// Shorter secrets are not redacted, because they occur in too many other words.
const SECRET_MIN_BYTES: usize = 4;
/// The JVM is too short-lived to benefit from the optimizing compiler.
const JVM_OPTION: &str = "-XX:TieredStopAtLevel=1";

/// A login callback handler and its configuration.
pub struct JavaLoginHandler {
    pub java: JavaConfig,
    pub class: String,
    /// The Kafka client settings.
    pub settings: Props,
    /// The options of the JAAS login module.
    pub options: Props,
}

/// A token from a handler. It does not implement `Debug`, because it is a secret.
#[derive(Deserialize)]
pub struct HandlerToken {
    pub value: String,
    /// The expiry time in milliseconds since the Unix epoch.
    pub expires_at_ms: i64,
    pub principal: String,
    pub extensions: Props,
}

/// The reason why a handler provided no token.
#[derive(Debug, Deserialize)]
pub struct HandlerError {
    pub message: String,
    /// Whether the class is missing or has rejected its settings.
    pub permanent: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Token(HandlerToken),
    Error(HandlerError),
}

fn transient(message: String) -> HandlerError {
    HandlerError { message, permanent: false }
}

impl JavaLoginHandler {
    /// Runs the handler and returns its token. Blocks for up to a minute.
    pub fn fetch(&self) -> Result<HandlerToken, HandlerError> {
        self.run().map_err(|error| HandlerError { message: self.redact(error.message), ..error })
    }

    fn run(&self) -> Result<HandlerToken, HandlerError> {
        let launcher =
            Launcher::find(&self.java).map_err(|error| HandlerError { message: error.to_string(), permanent: true })?;
        let mut command = launcher.command(&[JVM_OPTION.to_owned()], MAIN_CLASS);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
        let mut child = command.spawn().map_err(|error| transient(format!("cannot start Java: {error}")))?;
        let result = self.exchange(&mut child);
        // The child has not been reaped yet, so its process group ID cannot have been reused.
        _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
        _ = child.wait();
        let line = result.map_err(|error| transient(error.to_string()))?;
        // serde's errors may quote the input.
        match serde_json::from_slice(&line).map_err(|_| transient("the handler's token is malformed".to_owned()))? {
            Outcome::Token(token) => Ok(token),
            Outcome::Error(error) => Err(error),
        }
    }

    /// Sends the request and returns the result line. The pipes are served by other threads, which end with the JVM.
    fn exchange(&self, child: &mut Child) -> io::Result<Vec<u8>> {
        let (Some(mut input), Some(output), Some(errors)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(io::Error::other("the Java process has no pipes"));
        };
        let (log, request) = (JvmLog::new("login handler"), self.request());
        let ((result_tx, result_rx), (log_done_tx, log_done_rx)) = (mpsc::channel(), mpsc::channel::<()>());
        let (log_for_reader, secrets) = (log.clone(), self.secrets());
        thread::Builder::new().name("java-log".into()).spawn(move || {
            log_for_reader.read_redacted(errors, |line| hide_secrets(&secrets, line));
            drop(log_done_tx);
        })?;
        thread::Builder::new().name("java-login".into()).spawn(move || {
            // A failed write means that the JVM has exited, which its output explains.
            _ = input.write_all(&request);
            _ = result_tx.send(find_result(output));
        })?;
        match result_rx.recv_timeout(TIMEOUT) {
            Ok(Ok(line)) => Ok(line),
            Err(RecvTimeoutError::Timeout) => Err(io::Error::other(format!("no token within {} s", TIMEOUT.as_secs()))),
            outcome => {
                _ = log_done_rx.recv_timeout(LAST_LINES_WAIT);
                // The JVM reports invalid options on standard output.
                log.read(outcome.ok().and_then(Result::err).unwrap_or_default().as_slice());
                Err(io::Error::other(format!("the Java process exited without a token{}", log.last_lines())))
            }
        }
    }

    /// Encodes the class name and the two maps. Counts and string lengths are big-endian 32-bit integers.
    fn request(&self) -> Vec<u8> {
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX).to_be_bytes();
        let text = |text: &str| [&count(text.len()), text.as_bytes()].concat();
        let mut request = text(&self.class);
        for map in [&self.settings, &self.options] {
            request.extend(count(map.len()));
            request.extend(map.iter().flat_map(|(name, value)| [text(name), text(value)].concat()));
        }
        request
    }

    /// Removes secret settings and options from a message, because handlers may quote them in exceptions.
    fn redact(&self, message: String) -> String {
        hide_secrets(&self.secrets(), message)
    }

    fn secrets(&self) -> Vec<String> {
        let is_secret = |name: &str| {
            let name = name.to_ascii_lowercase();
            is_secret(&name) || ["key", "token", "assertion"].iter().any(|suffix| name.ends_with(suffix))
        };
        let entries = self.settings.iter().chain(&self.options);
        let secrets = entries.filter(|(name, value)| is_secret(name) && value.len() >= SECRET_MIN_BYTES);
        secrets.map(|(_, secret)| secret.clone()).collect()
    }
}

fn hide_secrets(secrets: &[String], text: String) -> String {
    secrets.iter().fold(text, |text, secret| text.replace(secret, HIDDEN))
}

/// Returns the result line without its prefix, or else all other lines.
fn find_result(output: impl Read) -> Result<Vec<u8>, Vec<u8>> {
    let mut others = Vec::new();
    for line in BufReader::new(output.take(OUTPUT_MAX_BYTES)).split(b'\n').map_while(Result::ok) {
        match line.strip_prefix(RESULT_PREFIX) {
            Some(result) => return Ok(result.to_vec()),
            None => others.extend(line.into_iter().chain(*b"\n")),
        }
    }
    Err(others)
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn result_is_found_among_other_output() {
        assert_eq!(find_result(&b"[gc] Using Serial\n\nconnect-node-login:{}\nmore"[..]), Ok(b"{}".to_vec()));
        assert_eq!(find_result(&b"Too small maximum heap"[..]), Err(b"Too small maximum heap\n".to_vec()));
    }

    #[test]
    fn errors_do_not_quote_secrets() {
        let options = props([("clientId", "orders"), ("clientSecret", "hunter2"), ("apiKey", "hunter3")]);
        let handler =
            JavaLoginHandler { java: JavaConfig::default(), class: "x.Y".into(), settings: Props::new(), options };
        assert_eq!(handler.redact("orders hunter2 hunter3".into()), format!("orders {HIDDEN} {HIDDEN}"));
    }
}
