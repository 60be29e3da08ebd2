//! Manages a child process from spawn to exit. One thread reads its output and another waits for its exit, so killing
//! it and detecting the exit work even when the async runtime has no free thread.

use std::io::{self, PipeReader};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{fmt, thread};

use parking_lot::{Condvar, Mutex};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::sync::watch;

/// How long a process may take to exit, after it was killed or after its last connection has closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for the remaining output after the process has exited.
const LAST_LINES_WAIT: Duration = Duration::from_secs(1);

/// Receives the output of a process, and explains its exit.
pub trait Observer: Send + Sync + 'static {
    /// The prefix of the names of the threads that serve the process.
    const NAME: &str;

    type Report: Clone + Default + Send + Sync;

    /// Reads standard output and standard error to their end.
    fn read_output(&self, output: PipeReader);

    /// Called once, when the process has exited and its output has been read.
    fn report(&self, exit: Exit) -> Self::Report;
}

/// How a process exited. It is displayed as a predicate, such as "exited with code 4".
#[derive(Debug, Clone, Default)]
pub struct Exit {
    /// Why the worker killed the process.
    pub kill_reason: Option<String>,
    /// `None` if the status is unknown.
    pub status: Option<ExitStatus>,
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(reason) = &self.kill_reason {
            return write!(f, "was killed by the worker: {reason}");
        }
        let Some(status) = self.status else { return f.write_str("exited with an unknown status") };

        match (status.code(), status.signal()) {
            (Some(code), _) => write!(f, "exited with code {code}"),
            (None, Some(9)) => f.write_str("was killed by signal 9, possibly by the kernel's out-of-memory killer"),
            (None, Some(signal)) => write!(f, "was terminated by signal {signal}"),
            (None, None) => write!(f, "exited: {status}"),
        }
    }
}

/// Has the kernel kill the process when the worker dies, even if the process hangs and does not see its connection
/// close. The command must be passed to [`Process::start`] or [`Process::start_with_input`].
pub fn kill_with_worker(command: &mut Command) {
    #[cfg(target_os = "linux")]
    // SAFETY: the closure makes one system call, and neither allocates nor takes a lock.
    unsafe {
        command.pre_exec(|| Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?));
    }
    #[cfg(not(target_os = "linux"))]
    let _ = command;
}

pub struct Process<O: Observer> {
    /// The process ID, which is also the process group ID.
    pid: Pid,
    observer: Arc<O>,
    state: Mutex<State>,
    /// Notified when the process has exited.
    exited: Condvar,
    report: watch::Sender<Option<O::Report>>,
}

struct State {
    child: Child,
    has_exited: bool,
    /// Why the worker killed the process.
    kill_reason: Option<String>,
}

impl<O: Observer> Process<O> {
    /// Spawns the process in its own process group. Ctrl-C then reaches only the worker, which stops plugins cleanly,
    /// and any subprocesses of plugins are killed with the process.
    pub fn start(command: Command, observer: Arc<O>) -> io::Result<Arc<Self>> {
        Self::start_with_input(command, Stdio::null(), observer)
    }

    /// Like [`Process::start`], with a standard input.
    pub fn start_with_input(mut command: Command, input: Stdio, observer: Arc<O>) -> io::Result<Arc<Self>> {
        let (output, pipe_writer) = io::pipe()?;
        command.stdin(input).stdout(pipe_writer.try_clone()?).stderr(pipe_writer).process_group(0);

        let (output_done_tx, output_done_rx) = mpsc::channel::<()>();
        let reader = observer.clone();
        Self::thread("log").spawn(move || {
            reader.read_output(output);
            drop(output_done_tx);
        })?;

        // The signal of `kill_with_worker` is sent when the spawning *thread* ends, so use the one that waits.
        let (started_tx, started_rx) = mpsc::channel();
        Self::thread("end").spawn(move || match Self::spawn(command, observer) {
            Ok(process) => {
                _ = started_tx.send(Ok(process.clone()));
                process.report_exit(&output_done_rx);
            }
            Err(error) => _ = started_tx.send(Err(error)),
        })?;

        started_rx.recv().map_err(io::Error::other)?
    }

    fn thread(job: &str) -> thread::Builder {
        thread::Builder::new().name(format!("{}-{job}", O::NAME))
    }

    /// Consumes the command, which holds the pipe's write end. Otherwise the reader would never see the output end.
    fn spawn(mut command: Command, observer: Arc<O>) -> io::Result<Arc<Self>> {
        let child = command.spawn()?;

        Ok(Arc::new(Process {
            pid: Pid::from_child(&child),
            observer,
            state: Mutex::new(State { child, has_exited: false, kill_reason: None }),
            exited: Condvar::new(),
            report: watch::Sender::new(None),
        }))
    }

    fn report_exit(&self, output_done: &mpsc::Receiver<()>) {
        let exit = self.reap();

        // The sender is dropped once all output is read. Use a timeout, because a detached subprocess may keep the pipe
        // open.
        _ = output_done.recv_timeout(LAST_LINES_WAIT);

        self.report.send_replace(Some(self.observer.report(exit)));
    }

    /// Blocks until the process exits, then kills its subprocesses.
    fn reap(&self) -> Exit {
        // `NOWAIT` keeps the PID reserved until `Child::wait`, so a signal cannot reach an unrelated process.
        let wait_for_exit = || waitid(WaitId::Pid(self.pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
        _ = rustix::io::retry_on_intr(wait_for_exit);

        let mut state = self.state.lock();
        _ = kill_process_group(self.pid, Signal::KILL);
        let status = state.child.wait().ok();

        state.has_exited = true;
        self.exited.notify_all();

        Exit { kill_reason: state.kill_reason.take(), status }
    }

    pub fn id(&self) -> u32 {
        self.pid.as_raw_nonzero().get().unsigned_abs()
    }

    pub fn observer(&self) -> &O {
        &self.observer
    }

    pub fn has_exited(&self) -> bool {
        self.state.lock().has_exited
    }

    /// Returns whether the process has exited or has been killed.
    pub fn is_terminated(&self) -> bool {
        let state = self.state.lock();
        state.has_exited || state.kill_reason.is_some()
    }

    /// Sends SIGKILL to the process group without waiting for the exit.
    pub fn kill(&self, reason: &str) {
        self.terminate_with(Signal::KILL, reason);
    }

    /// Sends SIGUSR1 to the process group, which asks it to print its stack and exit.
    pub fn interrupt(&self, reason: &str) {
        self.terminate_with(Signal::USR1, reason);
    }

    fn terminate_with(&self, signal: Signal, reason: &str) {
        let mut state = self.state.lock();
        if !state.has_exited {
            state.kill_reason.get_or_insert_with(|| reason.to_owned());
            _ = kill_process_group(self.pid, signal);
        }
    }

    /// Kills the process, and blocks for up to five seconds until it has exited. Returns `false` on timeout.
    #[must_use]
    pub fn kill_and_wait(&self, reason: &str) -> bool {
        self.kill(reason);
        self.wait_for_exit_blocking(EXIT_TIMEOUT)
    }

    /// Blocks until the process has exited. Returns `false` on timeout.
    pub fn wait_for_exit_blocking(&self, limit: Duration) -> bool {
        let mut state = self.state.lock();
        self.exited.wait_while_for(&mut state, |state| !state.has_exited, limit);
        state.has_exited
    }

    /// Waits for the process to exit.
    pub async fn wait_for_exit(&self) -> O::Report {
        let mut report = self.report.subscribe();
        let ended = report.wait_for(Option::is_some).await.ok().and_then(|report| (*report).clone());
        // Cannot fail, because `self` owns the sender.
        ended.unwrap_or_default()
    }

    /// Called when the last connection closes, which makes the process exit. Kills it if it does not exit in time.
    pub fn kill_after_grace_period(self: &Arc<Self>, reason: &'static str) {
        if self.is_terminated() {
            return;
        }
        let process = self.clone();
        let kill_on_timeout = move || {
            if !process.wait_for_exit_blocking(EXIT_TIMEOUT) {
                process.kill(reason);
            }
        };
        if Self::thread("last").spawn(kill_on_timeout).is_err() {
            self.kill("it was no longer in use");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;
    use crate::KillHandle;

    /// Reports the exit, and the output if it has ended.
    #[derive(Default)]
    struct Output(Mutex<Option<String>>);

    impl Observer for Output {
        const NAME: &str = "test";

        type Report = (String, Option<String>);

        fn read_output(&self, mut output: PipeReader) {
            let mut text = String::new();
            output.read_to_string(&mut text).unwrap();
            *self.0.lock() = Some(text);
        }

        fn report(&self, exit: Exit) -> Self::Report {
            (exit.to_string(), self.0.lock().take())
        }
    }

    fn start(script: &str) -> Arc<Process<Output>> {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        kill_with_worker(&mut command);

        Process::start(command, Arc::default()).unwrap()
    }

    #[tokio::test]
    async fn report_follows_all_output() {
        let (exit, output) = start("echo one; echo two >&2; exit 4").wait_for_exit().await;

        assert_eq!((exit.as_str(), output.as_deref()), ("exited with code 4", Some("one\ntwo\n")));
    }

    #[tokio::test]
    async fn kill_terminates_whole_process_group() {
        // The pipe stays open while the background process is running.
        let process = start("sleep 1000 & exec sleep 1000");
        assert!(!process.is_terminated() && !process.wait_for_exit_blocking(Duration::ZERO));

        process.kill("put did not return");
        assert!(process.is_terminated());
        assert!(process.kill_and_wait("it was late"));

        let (exit, output) = process.wait_for_exit().await;
        assert_eq!((exit.as_str(), output.as_deref()), ("was killed by the worker: put did not return", Some("")));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn closed_lifeline_kills_the_group() {
        let process = start("exec sleep 1000");
        let lifeline = crate::Lifeline::attach(&process).unwrap();
        assert!(!process.has_exited());

        drop(lifeline);

        assert!(process.wait_for_exit().await.0.starts_with("was killed by signal 9"));
    }

    #[tokio::test]
    async fn process_outlives_the_thread_that_started_it() {
        let process = thread::spawn(|| start("sleep 0.1")).join().unwrap();

        assert_eq!(process.wait_for_exit().await.0, "exited with code 0");
    }

    #[test]
    fn revoked_handle_rejects_processes() {
        let handle = KillHandle::default();
        let process = start("exec sleep 1000");
        assert!(handle.attach(&process));

        assert!(handle.revoke()[0].kill_and_wait("it hangs"));
        assert!(!handle.attach(&process));
    }
}
