//! Captures panic backtraces and resolves their symbols on demand.

use std::fmt;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use backtrace::Backtrace;
use parking_lot::Mutex;

/// A backtrace whose symbols are only resolved when it is displayed.
#[derive(Debug, Default)]
pub struct LazyBacktrace(Option<Backtrace>);

impl LazyBacktrace {
    pub(crate) fn capture() -> Self {
        LazyBacktrace(Some(Backtrace::new_unresolved()))
    }
}

impl fmt::Display for LazyBacktrace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(trace) => f.write_str(&symbolize(trace)),
            None => Ok(()),
        }
    }
}

/// A backtrace to resolve, and the sender for the result.
type ResolveRequest = (Backtrace, Sender<String>);

/// The channel to the symbol resolver thread. Symbol tables are slow to load and take tens of MiB, which are freed when
/// the thread exits. Panics often occur in bursts, so the thread waits briefly for more requests.
static RESOLVER: Mutex<Option<Sender<ResolveRequest>>> = Mutex::new(None);

const RESOLVER_IDLE_TIMEOUT: Duration = Duration::from_secs(2);

const NO_SYMBOLS: &str = "no stack trace is available because the symbols were stripped from this binary";

fn symbolize(trace: &Backtrace) -> String {
    // The resolver thread may have just timed out and exited, so try twice.
    for _ in 0..2 {
        let (reply, receiver) = mpsc::channel();
        if submit((trace.clone(), reply))
            && let Ok(formatted) = receiver.recv()
        {
            return formatted;
        }
    }
    "failed to resolve the backtrace symbols".into()
}

/// Sends a request to the resolver thread, starting it if necessary. Returns false if the thread cannot be started.
fn submit(request: ResolveRequest) -> bool {
    let mut resolver = RESOLVER.lock();
    let request = match &*resolver {
        Some(requests) => match requests.send(request) {
            Ok(()) => return true,
            Err(unsent) => unsent.0,
        },
        None => request,
    };
    let (requests, incoming) = mpsc::channel();
    let is_started = thread::Builder::new().name("symbols".into()).spawn(|| run_resolver(incoming)).is_ok();
    *resolver = is_started.then_some(requests);
    resolver.as_ref().is_some_and(|requests| requests.send(request).is_ok())
}

/// Formats the backtrace, or returns an explanation if the binary has no symbols.
fn format_backtrace(trace: &Backtrace) -> String {
    // Check the first frame, which belongs to this binary. System libraries always have symbols.
    let first_symbol = trace.frames().first().and_then(|frame| frame.symbols().first()?.name());
    if first_symbol.is_some() { format!("{trace:?}") } else { NO_SYMBOLS.to_owned() }
}

fn run_resolver(incoming: Receiver<ResolveRequest>) {
    while let Ok((mut trace, reply)) = incoming.recv_timeout(RESOLVER_IDLE_TIMEOUT) {
        trace.resolve();
        // The caller blocks until the reply arrives, so the send cannot fail.
        let _ = reply.send(format_backtrace(&trace));
    }
    backtrace::clear_symbol_cache();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backtrace_without_symbols_gives_build_advice() {
        let trace = LazyBacktrace::capture().to_string();
        assert!(trace.contains("backtrace_without_symbols_gives_build_advice"), "{trace}");
        assert_eq!(format_backtrace(&Backtrace::new_unresolved()), NO_SYMBOLS);
    }
}
