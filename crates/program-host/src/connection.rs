//! Starts a program, and makes calls to it over a socket that is its standard input. One call is in progress at a time.
//! A tokio task reads the socket, so that events are handled between calls too.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use connect_api::{ConnectError, Remedy, Result};
use connect_process::Lifeline;
use connect_program::protocol::{
    Decoder, FrameLengths, FromProgram, MAGIC, ToProgram, VERSION, encode_frame, external_cause, malformed, to_millis,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::{Instrument, Level};

use crate::events::Events;
use crate::manifest::Program;
use crate::output::{PROGRAM_LOG_TARGET, Process, ProgramObserver, kill_with_stack};
use crate::unit::UnitPrograms;

/// How long a program may take to exit once the connection is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The requested size of the socket's buffers, so that a batch needs only one write.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

type Response = (FromProgram, Bytes);

/// The sending half of a connection. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Sender(Arc<Mutex<Outgoing>>);

struct Outgoing {
    socket: OwnedWriteHalf,
    /// What remains to be written. It survives a cancelled call, so a frame is never cut short.
    queue: VecDeque<Bytes>,
}

impl Outgoing {
    async fn flush(&mut self) {
        while let Some(frame) = self.queue.front_mut() {
            // After an error, the reader finds the connection closed and reports the program's exit.
            _ = self.socket.write_all_buf(frame).await;
            self.queue.pop_front();
        }
    }
}

impl Sender {
    pub async fn notify(&self, notice: &ToProgram, body: &[u8]) -> Result<()> {
        let mut outgoing = self.0.lock().await;

        outgoing.queue.push_back(encode_frame(notice, body)?.into());
        outgoing.flush().await;
        Ok(())
    }
}

/// A running program, which is killed when this is dropped.
pub(crate) struct Connection {
    process: Arc<Process>,
    _lifeline: Option<Lifeline>,
    pub sender: Sender,
    pub decoder: Decoder,
    responses: mpsc::Receiver<Response>,
    reader: JoinHandle<()>,
    /// Whether a request has been sent whose response has not been taken.
    has_request: bool,
    log_level: Level,
}

impl Connection {
    /// Starts the program and waits until it is ready. Its output is logged in the current span.
    pub async fn open(program: &Program, events: Events) -> Result<Connection> {
        let mut connection = Connection::spawn(program, events)?;
        connection.greet().await?;
        Ok(connection)
    }

    fn spawn(program: &Program, events: Events) -> Result<Connection> {
        let (socket, process) = start_process(program).map_err(|error| start_error(program, &error))?;
        let (input, socket) = socket.into_split();

        let lifeline = Lifeline::attach(&process);
        if let Err(error) = &lifeline
            && !process.has_exited()
        {
            tracing::warn!(%error, "the subprocesses of a plugin program will not end if the worker is killed");
        }

        let sdk = program.sdk_sources().map(Bytes::from_static);
        let sender = Sender(Arc::new(Mutex::new(Outgoing { socket, queue: sdk.into_iter().collect() })));

        let (responses_tx, responses) = mpsc::channel(1);
        let reader = Reader { input: BufReader::new(input), process: process.clone(), sender: sender.clone(), events };
        let reader = tokio::spawn(Box::pin(reader.run(responses_tx).in_current_span()));

        let decoder = Decoder::default();
        Ok(Connection {
            process,
            _lifeline: lifeline.ok(),
            sender,
            decoder,
            responses,
            reader,
            has_request: false,
            log_level: Level::INFO,
        })
    }

    async fn greet(&mut self) -> Result<()> {
        let unit = UnitPrograms::current();
        if unit.as_ref().is_some_and(|unit| !unit.attach(&self.process)) {
            return Err(ConnectError::fatal("the connector or task was abandoned before its program started"));
        }

        let callback_timeout_ms = unit.map(|unit| to_millis(unit.callback_timeout()));
        match self.call(&ToProgram::Hello { protocol: VERSION, callback_timeout_ms }, &[]).await?.0 {
            FromProgram::Hello { protocol: VERSION } => Ok(()),
            FromProgram::Hello { protocol } => Err(ConnectError::config(format!(
                "the program uses protocol version {protocol}, but this worker supports only version {VERSION}; \
                 upgrade the worker, or use its SDK"
            ))),
            _ => Err(unexpected_response()),
        }
    }

    /// Sends a request and returns its response. If the call is cancelled, [`Connection::finish_call`] still returns
    /// the response, and the next call discards it.
    pub async fn call(&mut self, request: &ToProgram, body: &[u8]) -> Result<Response> {
        if self.has_request {
            _ = self.finish_call().await;
        }
        self.update_log_level().await?;

        let frame = encode_frame(request, body)?;
        let mut outgoing = self.sender.0.lock().await;
        self.has_request = true;
        self.process.observer().is_in_call.store(true, Ordering::Release);
        outgoing.queue.push_back(frame.into());
        drop(outgoing);

        self.finish_call().await
    }

    /// Makes a call whose response has no content.
    pub async fn call_ok(&mut self, request: &ToProgram, body: &[u8]) -> Result<()> {
        match self.call(request, body).await?.0 {
            FromProgram::Ok => Ok(()),
            _ => Err(unexpected_response()),
        }
    }

    pub fn has_unfinished_call(&self) -> bool {
        self.has_request
    }

    pub async fn finish_call(&mut self) -> Result<Response> {
        self.sender.0.lock().await.flush().await;

        let Some(response) = self.responses.recv().await else { return Err(exit_error(&self.process).await) };
        self.has_request = false;

        match response {
            (FromProgram::Error(error), _) => Err(error.into()),
            response => Ok(response),
        }
    }

    async fn update_log_level(&mut self) -> Result<()> {
        let level = connect_process::enabled_level!(PROGRAM_LOG_TARGET);
        if level != self.log_level {
            self.sender.notify(&ToProgram::LogLevel { level: level.to_string() }, &[]).await?;
            self.log_level = level;
        }
        Ok(())
    }

    /// Stops the plugin, and waits until the program has exited.
    pub async fn stop(mut self) -> Result<()> {
        // An earlier call has reported the exit.
        let stopped = if self.process.is_terminated() { Ok(()) } else { self.call_ok(&ToProgram::Stop, &[]).await };

        self.close().await;
        stopped
    }

    async fn close(self) {
        self.reader.abort();
        _ = self.sender.0.lock().await.socket.shutdown().await;

        await_exit(&self.process, "it did not exit when it was stopped").await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.reader.abort();
        self.process.kill("it was no longer in use");
    }
}

/// Starts a program for one call that has no body in its response.
pub(crate) async fn call_once(
    program: &Program,
    request: ToProgram,
    body: Vec<u8>,
    limit: Duration,
) -> Result<FromProgram> {
    let mut connection = Connection::spawn(program, Events::default())?;
    let call = async {
        connection.greet().await?;
        connection.call(&request, &body).await
    };

    let Ok(response) = timeout(limit, call).await else {
        kill_with_stack(&connection.process, &format!("it did not respond within {} s", limit.as_secs())).await;
        return Err(exit_error(&connection.process).await);
    };

    connection.close().await;
    Ok(response?.0)
}

/// Returns the connection of a plugin that has been started.
pub(crate) fn started(connection: &mut Option<Connection>) -> Result<&mut Connection> {
    connection.as_mut().ok_or_else(|| ConnectError::fatal("the plugin's program has not been started"))
}

/// Stops a plugin, if it has been started.
pub(crate) async fn stop(connection: &mut Option<Connection>) -> Result<()> {
    match connection.take() {
        Some(connection) => connection.stop().await,
        None => Ok(()),
    }
}

pub(crate) fn unexpected_response() -> ConnectError {
    broken_protocol(&malformed("the response does not fit the request"))
}

/// Returns the error for a response that cannot be used. No record is to blame for it.
pub(crate) fn broken_protocol(error: &ConnectError) -> ConnectError {
    ConnectError::fatal("the plugin's program has sent an invalid response")
        .caused_by(external_cause(error.to_string()))
        .with_remedy(Remedy::Unknown)
}

fn start_process(program: &Program) -> io::Result<(UnixStream, Arc<Process>)> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    for socket in [&ours, &theirs] {
        _ = socket2::SockRef::from(socket).set_send_buffer_size(SOCKET_BUFFER_BYTES);
    }
    ours.set_nonblocking(true)?;
    let ours = UnixStream::from_std(ours)?;

    let mut command = program.command();
    connect_process::kill_with_worker(&mut command);
    let observer = Arc::new(ProgramObserver::new(program.directory.clone()));

    Ok((ours, Process::start_with_input(command, OwnedFd::from(theirs).into(), observer)?))
}

fn start_error(program: &Program, error: &io::Error) -> ConnectError {
    let remedy = match error.kind() {
        io::ErrorKind::NotFound if program.is_python => {
            "; install Python 3.14 or later, or recreate the plugin's .venv"
        }
        io::ErrorKind::NotFound => "; build or install it, or correct the manifest",
        io::ErrorKind::PermissionDenied => "; make it executable for the worker's user",
        _ => "",
    };
    ConnectError::config(format!("cannot start {}: {error}{remedy}", program.executable.display()))
}

async fn await_exit(process: &Process, reason_to_kill: &str) {
    if timeout(EXIT_TIMEOUT, process.wait_for_exit()).await.is_err() {
        process.kill(reason_to_kill);
        process.wait_for_exit().await;
    }
}

/// Returns the error for an exit. Its cause is external, so that a sink does not skip the records of the call.
async fn exit_error(process: &Process) -> ConnectError {
    let report = process.wait_for_exit().await;
    let cause = external_cause(report.lines().next().unwrap_or_default().replace("; last output:", ""));

    // A record may still have crashed the program, so this is no outage.
    ConnectError::fatal(report).caused_by(cause).with_remedy(Remedy::Unknown)
}

struct Reader {
    input: BufReader<OwnedReadHalf>,
    process: Arc<Process>,
    sender: Sender,
    events: Events,
}

impl Reader {
    /// Reads until the connection ends, and then ensures that the process does too.
    async fn run(mut self, responses: mpsc::Sender<Response>) {
        let process = self.process.clone();
        let result = tokio::select! {
            biased;
            result = self.dispatch(&responses) => result,
            // A subprocess may keep the socket open.
            _ = process.wait_for_exit() => Ok(()),
        };

        match result {
            Ok(()) => await_exit(&process, "it has closed its connection to the worker").await,
            Err(error) => kill_with_stack(&process, &format!("it has broken the protocol: {error}")).await,
        }
        self.events.on_exit(exit_error(&process).await);
    }

    async fn dispatch(&mut self, responses: &mpsc::Sender<Response>) -> Result<()> {
        while let Some((message, body)) = self.next_frame().await? {
            let Some(response) = self.events.handle(message, &body, &self.sender).await? else { continue };

            let was_requested = self.process.observer().is_in_call.swap(false, Ordering::AcqRel);
            if !was_requested || responses.try_send((response, body)).is_err() {
                return Err(malformed("there is no request for this response"));
            }
        }
        Ok(())
    }

    /// Returns `None` if the connection has been closed, even within a frame.
    async fn next_frame(&mut self) -> Result<Option<Response>> {
        for expected in MAGIC {
            let Ok(byte) = self.input.read_u8().await else { return Ok(None) };
            if byte != expected {
                return Err(malformed("it does not start with the magic bytes"));
            }
        }

        let Ok(lengths) = self.input.read_u64_le().await else { return Ok(None) };
        let lengths = FrameLengths::parse(lengths.to_le_bytes())?;

        let mut rest = lengths.buffer();
        let mut input = (&mut self.input).take(lengths.total());
        while input.limit() > 0 {
            if !matches!(input.read_buf(&mut rest).await, Ok(1..)) {
                return Ok(None);
            }
        }
        lengths.decode(rest).map(Some)
    }
}
