//! Runs a worker as a daemon until it stops or a signal requests shutdown, and limits how long the shutdown may take.

use std::time::Duration;
use std::{fs, io, thread};

use anyhow::{Result, bail};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::Node;
use crate::actors::shutdown::{Shutdown, UNCLEAN_SHUTDOWN_NOTE};

/// The time allowed for shutdown in addition to `task.shutdown.graceful.timeout.ms`, which covers only the tasks.
/// Leaving the group takes a few seconds if Kafka is slow; anything longer is a hang.
const EXTRA_SHUTDOWN_TIME: Duration = Duration::from_secs(10);

/// Signals within this time of the first are treated as duplicates. Duplicates are common: the `timeout` command
/// signals both the process and its group, and a terminal and a wrapper script may both forward Ctrl-C.
const DUPLICATE_SIGNAL_WINDOW: Duration = Duration::from_secs(1);

/// How long to wait for startup to finish after a signal. If startup takes longer, the worker has not opened its
/// listeners yet, for example because it is scanning Java plugins. Exiting then is safe, because the next start repeats
/// that work.
const STARTUP_GRACE: Duration = Duration::from_secs(2);

impl Node {
    /// Runs until the worker stops, and shuts it down gracefully on SIGTERM, SIGINT or SIGHUP.
    ///
    /// Returns an error in these cases, and the process should then exit with code 1:
    ///
    /// * The worker stopped on its own.
    /// * It could not leave the group cleanly.
    /// * Another signal arrived at least 1 s after the first.
    /// * Shutdown exceeded the graceful timeout by more than 10 s.
    pub fn run_until_signal(self) -> Result<()> {
        Signals::install()?.run(self)
    }
}

/// Handlers for the shutdown signals. Once they are installed, these signals no longer terminate the process directly.
pub(crate) struct Signals {
    runtime: Runtime,
    streams: SignalStreams,
}

struct SignalStreams {
    terminate: Signal,
    interrupt: Signal,
    hangup: Option<Signal>,
    /// A signal that arrived during startup and has not been handled yet.
    pending: Option<&'static str>,
}

impl SignalStreams {
    async fn next(&mut self) -> &'static str {
        if let Some(signal) = self.pending.take() {
            return signal;
        }
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
            Some(()) = async { self.hangup.as_mut()?.recv().await } => "SIGHUP",
        }
    }
}

impl Signals {
    pub(crate) fn install() -> io::Result<Signals> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let _entered = runtime.enter();
        let (terminate, interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let hangup = should_handle_sighup(&status).then(|| signal(SignalKind::hangup())).transpose()?;
        Ok(Signals { runtime, streams: SignalStreams { terminate, interrupt, hangup, pending: None } })
    }

    /// Runs `start`, which may begin listening and join the group before it returns. A signal that arrives in the
    /// meantime is kept for [`Signals::run`]. If startup continues for [`STARTUP_GRACE`] after the signal, the process
    /// exits.
    pub(crate) fn guard_startup<T>(&mut self, start: impl FnOnce() -> T) -> T {
        let Signals { runtime, streams } = self;
        let (startup_guard, mut started) = oneshot::channel::<()>();
        let watch = async {
            let signal = tokio::select! {
                _ = &mut started => return,
                signal = streams.next() => signal,
            };
            streams.pending = Some(signal);
            if timeout(STARTUP_GRACE, started).await.is_err() {
                tracing::info!("{signal}: exiting before the worker has started");
                std::process::exit(0);
            }
        };
        thread::scope(|scope| {
            scope.spawn(|| runtime.block_on(watch));
            // Dropping the sender signals the end of startup, even after a panic.
            let _startup_guard = startup_guard;
            start()
        })
    }

    /// See [`Node::run_until_signal`].
    pub(crate) fn run(self, node: Node) -> Result<()> {
        self.wait(node.wait_until_stopped(), &node.shutdown, node.graceful_timeout)?;
        node.wait()
    }

    /// Runs `ended`, and requests `shutdown` when a signal arrives. Fails if the process must exit without waiting.
    pub(crate) fn wait(
        self,
        ended: impl Future<Output = ()>,
        shutdown: &Shutdown,
        graceful_timeout: Duration,
    ) -> Result<()> {
        let Signals { runtime, mut streams } = self;
        let shutdown_timeout = graceful_timeout + EXTRA_SHUTDOWN_TIME;
        runtime.block_on(wait_for_shutdown(async || streams.next().await, ended, shutdown, shutdown_timeout))
    }
}

/// Returns whether to shut down on SIGHUP, which is sent when the terminal closes. `status` is the content of
/// `/proc/PID/status`. Like a JVM, a worker started with `nohup` keeps running: `nohup` sets the signal to be ignored,
/// and installing a handler would undo that.
fn should_handle_sighup(status: &str) -> bool {
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // SIGHUP is signal 1, which is the lowest bit.
    ignored.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).is_some_and(|bits| bits & 1 == 0)
}

/// Waits for `ended`. The first signal requests a shutdown. `shutdown_timeout` starts with any shutdown request,
/// whether or not it came from a signal. Returns an error on a further signal or when the timeout expires.
async fn wait_for_shutdown(
    mut next_signal: impl AsyncFnMut() -> &'static str,
    ended: impl Future<Output = ()>,
    shutdown: &Shutdown,
    shutdown_timeout: Duration,
) -> Result<()> {
    let shutdown_timed_out = async {
        shutdown.requested().await;
        sleep(shutdown_timeout).await;
    };
    tokio::pin!(shutdown_timed_out, ended);
    let mut first: Option<(&str, Instant)> = None;
    loop {
        tokio::select! {
            biased;
            () = &mut ended => return Ok(()),
            signal = next_signal() => match first {
                None => {
                    first = Some((signal, Instant::now()));
                    tracing::info!("{signal}: stopping; send another signal after at least one second to exit \
                                    immediately");
                    shutdown.request();
                }
                Some((_, received_at)) if received_at.elapsed() < DUPLICATE_SIGNAL_WINDOW => {
                    tracing::debug!("{signal}: ignoring a duplicate signal");
                }
                Some((first, _)) => bail!("{signal} after {first}: exiting immediately, before the worker has left \
                                           the cluster. {UNCLEAN_SHUTDOWN_NOTE}"),
            },
            _ = &mut shutdown_timed_out => bail!(
                "the worker did not stop within {} s; exiting anyway. {UNCLEAN_SHUTDOWN_NOTE}",
                shutdown_timeout.as_secs()
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use tokio::time::sleep_until;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(15);

    /// Delivers `signals` at the given seconds to a worker whose shutdown takes `shutdown_duration`. Returns the
    /// elapsed time and the result.
    async fn run(signals: &[(u64, &'static str)], shutdown_duration: Duration) -> (Duration, Result<(), String>) {
        let shutdown = Shutdown::default();
        let started_at = Instant::now();
        let mut signals: VecDeque<_> = signals.iter().copied().collect();
        let next_signal = async || {
            let Some((at, signal)) = signals.front().copied() else { return std::future::pending().await };
            sleep_until(started_at + Duration::from_secs(at)).await;
            signals.pop_front();
            signal
        };
        let ended = async {
            shutdown.requested().await;
            sleep(shutdown_duration).await;
        };
        let result = wait_for_shutdown(next_signal, ended, &shutdown, TIMEOUT).await;
        (started_at.elapsed(), result.map_err(|error| error.to_string()))
    }

    #[tokio::test(start_paused = true)]
    async fn first_signal_shuts_down_and_later_signal_exits_immediately() {
        // Simultaneous signals count as one.
        for signals in [&[(5, "SIGTERM")][..], &[(5, "SIGTERM"), (5, "SIGTERM"), (5, "SIGINT")]] {
            let (time, result) = run(signals, Duration::from_secs(3)).await;
            assert_eq!((time.as_secs(), result), (8, Ok(())));
        }
        let (time, result) = run(&[(5, "SIGTERM"), (5, "SIGTERM"), (7, "SIGINT")], Duration::from_secs(3)).await;
        assert_eq!(time.as_secs(), 7);
        assert!(result.unwrap_err().starts_with("SIGINT after SIGTERM: "));
    }

    #[test]
    fn sighup_is_ignored_under_nohup() {
        for (ignored, is_handled) in [("0000", true), ("1000", true), ("1001", false)] {
            let status = format!("Name:\tconnect-node\nSigBlk:\t0000000000000001\nSigIgn:\t000000000000{ignored}\n");
            assert_eq!(should_handle_sighup(&status), is_handled, "{ignored}");
        }
        assert!(!should_handle_sighup(""));
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_shutdown_times_out() {
        let (time, result) = run(&[(5, "SIGINT")], Duration::MAX).await;
        assert_eq!(time.as_secs(), 20);
        assert!(result.unwrap_err().contains("did not stop within 15 s"));
    }

    #[tokio::test(start_paused = true)]
    async fn returns_when_worker_stops_on_its_own() {
        let result =
            wait_for_shutdown(async || std::future::pending().await, async {}, &Shutdown::default(), TIMEOUT).await;
        assert!(result.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn shutdown_without_signal_has_same_timeout() {
        let (shutdown, started_at) = (Shutdown::default(), Instant::now());
        shutdown.request();
        let result =
            wait_for_shutdown(async || std::future::pending().await, std::future::pending(), &shutdown, TIMEOUT).await;
        assert!(result.unwrap_err().to_string().contains("did not stop within 15 s"));
        assert_eq!(started_at.elapsed().as_secs(), 15);
    }
}
