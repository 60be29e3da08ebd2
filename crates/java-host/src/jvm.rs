//! Manages one JVM that runs plugins, and the Unix socket that the JVM connects to. The JVM opens one control
//! connection, plus one connection for each connector and task. The process exits when its [`Jvm`] is dropped.
//!
//! A JVM's owner is the connector, plugin or validator that it was started for.

use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use connect_api::Props;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::time::sleep;

use super::connection::FramedSocket;
use super::control::ControlConnection;
use super::error::{JvmError, TransientCause};
use super::isolation::Tenants;
use super::launch::{ToolReservation, unpack_native_libraries_in};
use super::log::JvmLog;
use super::private_dir::PrivateDir;
use super::process::Process;
use super::wire::{FrameBuilder, FromHost, PROTOCOL_VERSION, ToHost};

/// Timeout for a new JVM to open its control connection.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for a running JVM to open another connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// ID of the control connection.
const CONTROL_ID: i32 = 0;

/// A Unix socket in a directory that only this user can access.
pub struct HostListener {
    dir: PrivateDir,
    listener: UnixListener,
}

impl HostListener {
    pub fn new() -> io::Result<Self> {
        let dir = PrivateDir::create_in(&std::env::temp_dir())?;
        let listener = UnixListener::bind(dir.path().join("s"))?;

        Ok(HostListener { dir, listener })
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("s")
    }

    /// Accepts the connection with the given ID. Stale connections from cancelled requests are discarded.
    async fn accept(&self, connection_id: i32) -> Result<(FramedSocket, Props), JvmError> {
        loop {
            let accepted = self.listener.accept().await;
            let (stream, _) = accepted.map_err(|error| {
                JvmError::fatal(format!("cannot accept a connection from the Java process: {error}"))
            })?;
            let mut connection = FramedSocket::new(stream);
            let Some(mut hello) = connection.frames.next().await? else { continue };
            let hello_props = if hello.kind == FromHost::Hello { hello.payload.props()? } else { Props::new() };
            let property = |name: &str| hello_props.get(name).map_or("", String::as_str);
            if property("protocol") != PROTOCOL_VERSION {
                let message = format!(
                    "the Java process uses protocol version {:?}, expected {PROTOCOL_VERSION}",
                    property("protocol")
                );
                return Err(JvmError::fatal(message));
            }
            // The host sends the connection ID as the `line` property.
            if property("line") == connection_id.to_string() {
                return Ok((connection, hello_props));
            }
        }
    }
}

/// How a JVM is monitored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JvmRole {
    /// Takes the place of a Java worker's JVM.
    Main,
    Secondary,
    /// Runs no connectors, and has no metrics.
    Validator,
}

pub struct Jvm {
    /// The owner's name, for logs and metrics.
    pub name: String,
    pub role: JvmRole,
    /// Set if this JVM has the user's agents and JMX port.
    pub tools: Option<ToolReservation>,
    pub process: Arc<Process>,
    pub control: ControlConnection,
    pub log: Arc<JvmLog>,
    /// The units in the JVM, if it is subject to isolation.
    pub tenants: Arc<Tenants>,
    /// Properties from the JVM's `Hello` frame.
    hello_props: Props,
    listener: HostListener,
    /// ID of the last requested connection. The lock ensures that connections are opened one at a time.
    last_connection_id: tokio::sync::Mutex<i32>,
}

/// Kills the process if its startup fails or is cancelled.
struct StartGuard(Option<Arc<Process>>);

impl Drop for StartGuard {
    fn drop(&mut self) {
        if let Some(process) = &self.0 {
            process.kill("its startup was aborted");
        }
    }
}

impl Jvm {
    /// Starts a JVM with the socket path as its last argument. The JVM's log levels follow `levels`.
    pub async fn start(
        listener: HostListener,
        mut command: Command,
        name: &str,
        levels: watch::Receiver<Props>,
    ) -> Result<Jvm, JvmError> {
        let log = JvmLog::new(name);
        unpack_native_libraries_in(&mut command, listener.dir.path());
        command.arg(listener.path());
        let process = Process::start(command, log.clone())
            .map_err(|error| JvmError::fatal(format!("cannot start Java: {error}")))?;
        let mut guard = StartGuard(Some(process.clone()));
        let (connection, hello_props) = tokio::select! {
            accepted = listener.accept(CONTROL_ID) => accepted?,
            exit = process.wait_for_exit() => return Err(exit.to_start_error()),
            () = sleep(START_TIMEOUT) => {
                let (seconds, last_lines) = (START_TIMEOUT.as_secs(), log.last_lines());
                let timed_out = JvmError::fatal(format!("Java did not start within {seconds} s{last_lines}"));
                return Err(timed_out.with_transient_cause(TransientCause::Timeout));
            }
        };
        let control = ControlConnection::new(connection, process.clone(), levels);
        guard.0 = None;
        let (tenants, last_connection_id) = Default::default();
        let jvm = Jvm {
            name: name.to_owned(),
            role: JvmRole::Secondary,
            tools: None,
            process,
            control,
            log,
            tenants,
            hello_props,
            listener,
            last_connection_id,
        };
        jvm.log_owner();
        Ok(jvm)
    }

    /// Transfers the JVM to a new owner.
    pub fn transfer_to(mut self, name: &str) -> Jvm {
        self.name = name.to_owned();
        self.role = JvmRole::Secondary;
        self.log.set_owner(name);
        self.log_owner();
        self
    }

    /// Returns the heap limit that the JVM has reported.
    pub fn max_heap_bytes(&self) -> u64 {
        self.hello_props.get("heap").and_then(|bytes| bytes.parse().ok()).unwrap_or(0)
    }

    /// Logs the JVM's owner, PID and Java version.
    fn log_owner(&self) {
        let property = |name: &str| self.hello_props.get(name).map_or("", String::as_str);
        tracing::info!(
            process = &*self.name,
            pid = property("pid"),
            java = property("java"),
            "started a Java process for plugins"
        );
    }

    /// Opens a new connection for a connector or task. Also returns the kernel's id of the thread that serves it.
    pub async fn open_connection(&self) -> Result<(FramedSocket, Option<u32>), JvmError> {
        let mut connection_id = self.last_connection_id.lock().await;
        *connection_id += 1;
        let mut request = FrameBuilder::new(ToHost::OpenConnection);
        request.i32(*connection_id);
        self.control.send(request.finish()).await;
        tokio::select! {
            biased;
            exit = self.process.wait_for_exit() => Err(exit.to_error()),
            accepted = self.listener.accept(*connection_id) => {
                accepted.map(|(connection, hello)| (connection, hello.get("thread").and_then(|id| id.parse().ok())))
            }
            () = sleep(CONNECT_TIMEOUT) => {
                let timed_out = format!("it did not respond within {} s", CONNECT_TIMEOUT.as_secs());
                // Kill the unresponsive JVM, so that the next caller gets a new one and does not time out too.
                self.process.kill(&timed_out);
                Err(JvmError::fatal(format!("the Java process was killed: {timed_out}{}", self.log.last_lines())))
            }
        }
    }
}

impl Drop for Jvm {
    /// Kills the JVM if it does not exit by itself. It should exit when the control connection closes, which happens
    /// right after this call when the fields are dropped.
    fn drop(&mut self) {
        self.process.kill_after_grace_period("it did not exit after its last connector or task stopped");
    }
}

#[cfg(test)]
pub mod tests;
