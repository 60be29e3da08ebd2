//! Runs a worker as a daemon does: until it ends by itself or a signal asks for its end, and then no longer than it is
//! given.

use std::time::Duration;
use std::{fs, io, thread};

use anyhow::{Result, bail};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::Node;
use crate::actors::shutdown::{LEFT_BEHIND, Shutdown};

/// How long the end may take beyond `task.shutdown.graceful.timeout.ms`, which is for the tasks: leaving the group
/// takes some seconds where Kafka is slow. Later than this something hangs.
const LAST_RESORT: Duration = Duration::from_secs(10);

/// Signals that come so soon behind the first one are the same order: `timeout` sends one to the process and one to its
/// group, and a terminal and a script that both pass Ctrl-C on do the like.
const SAME_ORDER: Duration = Duration::from_secs(1);

/// How long a signal waits for a start to end. Only the work before the worker listens takes longer, such as the first
/// look at Java plug-ins, and the next start does that again.
const START_PATIENCE: Duration = Duration::from_secs(2);

impl Node {
    /// Waits until the worker ends by itself, or leaves in an orderly way after SIGTERM, SIGINT or SIGHUP. An error,
    /// for which the process has to end with exit code 1: it ended by itself, could not leave in an orderly way,
    /// another signal asked for an end at once, a second or more after the first, or the end takes more than 10 s
    /// beyond the graceful timeout.
    pub fn run_until_signal(self) -> Result<()> {
        Signals::catch()?.run(self)
    }
}

/// The signals that end a worker. None of them ends the process by itself once they are caught.
pub(crate) struct Signals {
    runtime: Runtime,
    caught: Caught,
}

struct Caught {
    terminate: Signal,
    interrupt: Signal,
    hangup: Option<Signal>,
    /// One that came during the start, and is still to be obeyed.
    early: Option<&'static str>,
}

impl Caught {
    async fn next(&mut self) -> &'static str {
        if let Some(signal) = self.early.take() {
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
    pub(crate) fn catch() -> io::Result<Signals> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let _entered = runtime.enter();
        let (terminate, interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let hangup = heeds_hangup(&status).then(|| signal(SignalKind::hangup())).transpose()?;
        Ok(Signals { runtime, caught: Caught { terminate, interrupt, hangup, early: None } })
    }

    /// Starts a worker, which may listen and join before the call returns. A signal meanwhile is kept for
    /// [`Signals::run`], or ends the process where the start goes on for [`START_PATIENCE`].
    pub(crate) fn during<T>(&mut self, start: impl FnOnce() -> T) -> T {
        let Signals { runtime, caught } = self;
        let (starts, mut started) = oneshot::channel::<()>();
        let watch = async {
            let signal = tokio::select! {
                _ = &mut started => return,
                signal = caught.next() => signal,
            };
            caught.early = Some(signal);
            if timeout(START_PATIENCE, started).await.is_err() {
                tracing::info!("{signal}: the process ends before the worker has started");
                std::process::exit(0);
            }
        };
        thread::scope(|scope| {
            scope.spawn(|| runtime.block_on(watch));
            // Its end is the message, also after a panic.
            let _starts = starts;
            start()
        })
    }

    /// See [`Node::run_until_signal`].
    pub(crate) fn run(self, node: Node) -> Result<()> {
        let Signals { runtime, mut caught } = self;
        let limit = node.graceful + LAST_RESORT;
        runtime.block_on(until_over(async || caught.next().await, node.ended(), &node.shutdown, limit))?;
        node.wait()
    }
}

/// Whether SIGHUP, which comes when a terminal is closed, is to end a process with this `/proc/PID/status`. As a JVM, a
/// worker that was started by `nohup` goes on: that has let it ignore the signal, and a handler would change this.
fn heeds_hangup(status: &str) -> bool {
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // The lowest bit stands for the first signal, which SIGHUP is.
    ignored.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).is_some_and(|bits| bits & 1 == 0)
}

/// Waits until the worker has `ended`. The first signal asks for that, as others may, and that begins `limit`. An error
/// says why it is not waited for any longer.
async fn until_over(
    mut next_signal: impl AsyncFnMut() -> &'static str,
    ended: impl Future<Output = ()>,
    shutdown: &Shutdown,
    limit: Duration,
) -> Result<()> {
    let overdue = async {
        shutdown.asked().await;
        sleep(limit).await;
    };
    tokio::pin!(overdue, ended);
    let mut first: Option<(&str, Instant)> = None;
    loop {
        tokio::select! {
            biased;
            () = &mut ended => return Ok(()),
            signal = next_signal() => match first {
                None => {
                    first = Some((signal, Instant::now()));
                    tracing::info!("{signal}: stopping; another signal, a second later or more, ends the process at once");
                    shutdown.ask();
                }
                Some((_, at)) if at.elapsed() < SAME_ORDER => tracing::debug!("{signal}: the same order"),
                Some((first, _)) => bail!("{signal} after {first}: the process ends at once, before the worker has left. {LEFT_BEHIND}"),
            },
            _ = &mut overdue => bail!("the worker did not end within {} s and is given up. {LEFT_BEHIND}", limit.as_secs()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use tokio::time::sleep_until;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(15);

    /// Signals at times from the beginning on, and for how long the worker runs on after it was told to end.
    async fn run(signals: &[(u64, &'static str)], takes: Duration) -> (Duration, Result<(), String>) {
        let shutdown = Shutdown::default();
        let began = Instant::now();
        let mut signals: VecDeque<_> = signals.iter().copied().collect();
        let next_signal = async || {
            let Some((at, signal)) = signals.front().copied() else { return std::future::pending().await };
            sleep_until(began + Duration::from_secs(at)).await;
            signals.pop_front();
            signal
        };
        let ended = async {
            shutdown.asked().await;
            sleep(takes).await;
        };
        let end = until_over(next_signal, ended, &shutdown, LIMIT).await;
        (began.elapsed(), end.map_err(|error| error.to_string()))
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_signal_is_obeyed_and_a_later_one_ends_it_at_once() {
        // Those of the same moment are one order.
        for signals in [&[(5, "SIGTERM")][..], &[(5, "SIGTERM"), (5, "SIGTERM"), (5, "SIGINT")]] {
            let (time, end) = run(signals, Duration::from_secs(3)).await;
            assert_eq!((time.as_secs(), end), (8, Ok(())));
        }
        let (time, end) = run(&[(5, "SIGTERM"), (5, "SIGTERM"), (7, "SIGINT")], Duration::from_secs(3)).await;
        assert_eq!(time.as_secs(), 7);
        assert!(end.unwrap_err().starts_with("SIGINT after SIGTERM: "));
    }

    #[test]
    fn a_terminal_that_is_closed_ends_no_worker_of_nohup() {
        for (ignored, is_heeded) in [("0000", true), ("1000", true), ("1001", false)] {
            let status = format!("Name:\tconnect-node\nSigBlk:\t0000000000000001\nSigIgn:\t000000000000{ignored}\n");
            assert_eq!(heeds_hangup(&status), is_heeded, "{ignored}");
        }
        assert!(!heeds_hangup(""));
    }

    #[tokio::test(start_paused = true)]
    async fn an_end_that_hangs_is_given_up() {
        let (time, end) = run(&[(5, "SIGINT")], Duration::MAX).await;
        assert_eq!(time.as_secs(), 20);
        assert!(end.unwrap_err().contains("did not end within 15 s"));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_ends_by_itself_is_not_waited_for() {
        let end = until_over(async || std::future::pending().await, async {}, &Shutdown::default(), LIMIT).await;
        assert!(end.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn an_end_that_no_signal_asked_for_has_the_same_limit() {
        let (shutdown, began) = (Shutdown::default(), Instant::now());
        shutdown.ask();
        let end = until_over(async || std::future::pending().await, std::future::pending(), &shutdown, LIMIT).await;
        assert!(end.unwrap_err().to_string().contains("did not end within 15 s"));
        assert_eq!(began.elapsed().as_secs(), 15);
    }
}
