//! Deduplicates the Kafka client's connection errors during a broker outage. Each of a worker's clients repeatedly
//! reports a failure for every broker and address, which adds up to about 150 lines in 30 seconds. Only the first line
//! for each broker and reason is kept, and one more line reports the end of the outage.
//!
//! The client's other lines, such as authentication or certificate errors, are always shown, because waiting does not
//! fix them.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

pub(super) const KAFKA_CLIENT_TARGET: &str = "librdkafka";

/// Substrings of the messages for a connection that failed, was lost or timed out (librdkafka 2.16.0).
const CONNECTION_ERROR_PATTERNS: [&str; 9] = [
    "Connect to ",
    "Connection setup timed out",
    "Failed to resolve ",
    "Receive failed: ",
    "Send failed: ",
    "Timed out ",
    "Local: Broker transport failure",
    "Local: Timed out",
    "Broker: Coordinator ",
];

const MAX_LINES_PER_OUTAGE: usize = 10;

/// The interval at which an ongoing outage is reported again, because the outage may have spread to other brokers and
/// old logs may have been discarded.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// An outage ends when no connection has failed for this long. The client repeats a connection error every 30 s.
const QUIET_PERIOD: Duration = Duration::from_secs(40);

/// Wraps the formatter `F` and suppresses repeated connection errors.
pub(super) struct OutageFilter<F> {
    format: F,
    /// Disables the suppression.
    verbose: Arc<AtomicBool>,
    current: Arc<Mutex<Option<Outage>>>,
}

/// The state of an outage since its first connection failure.
struct Outage {
    started_at: Instant,
    last_failure_at: Instant,
    /// The time at which the outage was first reported, or last repeated.
    reported_at: Instant,
    /// The broker and reason of each line shown since `reported_at`.
    shown: Vec<String>,
    suppressed: u64,
}

impl Outage {
    fn new(now: Instant) -> Self {
        Outage { started_at: now, last_failure_at: now, reported_at: now, shown: Vec::new(), suppressed: 0 }
    }

    /// Records a connection failure and returns whether to log its line.
    fn should_log(&mut self, line: &str, now: Instant) -> bool {
        self.last_failure_at = now;
        if now.saturating_duration_since(self.reported_at) >= REPEAT_INTERVAL {
            (self.reported_at, self.shown) = (now, Vec::new());
        }
        let key = dedup_key(line);
        if self.shown.len() < MAX_LINES_PER_OUTAGE && !self.shown.contains(&key) {
            self.shown.push(key);
            return true;
        }
        self.suppressed += 1;
        false
    }

    /// Returns the time until the outage ends if no further connection fails, or `None` if it has ended.
    fn time_until_end(&self, now: Instant) -> Option<Duration> {
        let remaining = QUIET_PERIOD.saturating_sub(now.saturating_duration_since(self.last_failure_at));
        (!remaining.is_zero()).then_some(remaining)
    }
}

/// Returns the broker and the failure reason from a line. Omits the thread, address and broker id, which vary within an
/// outage, and any digits in the reason, which can differ between lines.
fn dedup_key(line: &str) -> String {
    let line = line.rsplit_once(" (after ").map_or(line, |(line, _)| line);
    let (_, message) = line.split_once("]: ").unwrap_or(("", line));
    let broker = message.split(": ").next().unwrap_or(message);
    let broker = broker.rsplit_once('/').map_or(broker, |(broker, _)| broker);
    let reason = message.rsplit(": ").next().unwrap_or(message);
    format!("{broker}: {}", reason.replace(|c: char| c.is_ascii_digit(), ""))
}

impl<F> OutageFilter<F> {
    pub(super) fn new(format: F, verbose: Arc<AtomicBool>) -> Self {
        OutageFilter { format, verbose, current: Arc::default() }
    }

    /// Returns whether to log a line from the Kafka client.
    fn should_log(&self, line: &str) -> bool {
        if !CONNECTION_ERROR_PATTERNS.iter().any(|pattern| line.contains(pattern)) {
            return true;
        }
        let now = Instant::now();
        let mut current = lock(&self.current);
        if current.is_none() {
            let shared_outage = self.current.clone();
            // This thread reports the end of the outage. If it cannot be started, do not suppress anything.
            if thread::Builder::new().name("outage".into()).spawn(move || report_outage_end(&shared_outage)).is_err() {
                return true;
            }
        }
        current.get_or_insert_with(|| Outage::new(now)).should_log(line, now)
    }
}

fn lock(current: &Mutex<Option<Outage>>) -> MutexGuard<'_, Option<Outage>> {
    current.lock()
}

/// Waits until connections have stopped failing, then logs the end of the outage.
fn report_outage_end(current: &Mutex<Option<Outage>>) {
    let ended = loop {
        let remaining = {
            let mut current = lock(current);
            match current.as_ref().and_then(|outage| outage.time_until_end(Instant::now())) {
                Some(remaining) => remaining,
                None => break current.take(),
            }
        };
        thread::sleep(remaining);
    };
    if let Some(Outage { started_at, last_failure_at, suppressed, .. }) = ended {
        let seconds = last_failure_at.saturating_duration_since(started_at).as_secs();
        tracing::info!(
            seconds,
            suppressed,
            "connections to Kafka have stopped failing; set CONNECT_NODE_LOG=info,{KAFKA_CLIENT_TARGET}=debug to log \
             every connection error"
        );
    }
}

impl<S, N, F> FormatEvent<S, N> for OutageFilter<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        if !self.verbose.load(Ordering::Relaxed) && event.metadata().target() == KAFKA_CLIENT_TARGET {
            let mut line = MessageVisitor::default();
            event.record(&mut line);
            if !self.should_log(&line.0) {
                // Writing nothing drops the line.
                return Ok(());
            }
        }
        self.format.format_event(context, writer, event)
    }
}

/// Extracts the message of an event.
#[derive(Default)]
struct MessageVisitor(String);

impl Visit for MessageVisitor {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.0 = format!("{value:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the line that client `thread` logs when it cannot connect to `address`.
    fn connect_error(thread: u32, address: &str) -> String {
        format!(
            "FAIL: [thrd:kafka:9092/{thread}]: kafka:9092/{thread}: Connect to {address} failed: Connection refused \
             (after {thread}ms in state CONNECT, {thread} identical error(s) suppressed)"
        )
    }

    #[test]
    fn each_broker_is_shown_once_with_each_reason() {
        let started_at = Instant::now();
        let mut outage = Outage::new(started_at);
        let mut should_log = |line: &str| outage.should_log(line, started_at);
        assert!(should_log(&connect_error(1, "ipv4#127.0.0.1:9092")));
        assert!((0..150).all(|thread| !should_log(&connect_error(thread, "ipv6#[::1]:9092"))));
        assert!(should_log(
            "REQTMOUT: [thrd:kafka:9092/1]: kafka:9092/1: Timed out 1 in-flight, 0 retry-queued requests"
        ));
        assert!(!should_log(
            "REQTMOUT: [thrd:kafka:9092/1]: kafka:9092/1: Timed out 7 in-flight, 3 retry-queued requests"
        ));
        // One broker may be down for days. Another broker's failure is still reported, even if their names differ only
        // in a digit.
        for broker in ["kafka-1:9092", "kafka-2:9092"] {
            assert!(should_log(&connect_error(1, "ipv4#127.0.0.1:9092").replace("kafka:9092", broker)), "{broker}");
        }
        // Four lines have been shown so far, and 151 suppressed.
        let others = (0..100_u8).filter(|n| should_log(&format!("FAIL: Receive failed: {}", "x".repeat((*n).into()))));
        assert_eq!(others.count(), MAX_LINES_PER_OUTAGE - 4);
        assert_eq!(outage.suppressed, 151 + 100 - (MAX_LINES_PER_OUTAGE as u64 - 4));
    }

    #[test]
    fn ongoing_outage_is_reported_again() {
        let started_at = Instant::now();
        let (mut outage, line) = (Outage::new(started_at), connect_error(1, "ipv4#127.0.0.1:9092"));
        let shown =
            (0..65_u64).filter(|minute| outage.should_log(&line, started_at + Duration::from_secs(minute * 60)));
        assert_eq!(shown.collect::<Vec<_>>(), [0, 10, 20, 30, 40, 50, 60]);
    }

    #[test]
    fn outage_ends_after_quiet_period() {
        let started_at = Instant::now();
        let at = |seconds| started_at + Duration::from_secs(seconds);
        let mut outage = Outage::new(started_at);
        outage.should_log("Connect to a failed", at(25));
        assert_eq!(outage.time_until_end(at(30)), Some(QUIET_PERIOD - Duration::from_secs(5)));
        assert_eq!(outage.time_until_end(at(25) + QUIET_PERIOD), None);
        outage.should_log("Connect to a failed", at(64));
        assert_eq!(outage.time_until_end(at(65)), Some(QUIET_PERIOD - Duration::from_secs(1)));
    }

    #[test]
    fn other_client_errors_are_not_suppressed() {
        let outages = OutageFilter::new((), Arc::default());
        for line in [
            "FAIL: [thrd:a]: a: SASL authentication error: Authentication failed",
            "FAIL: [thrd:a]: a: SSL handshake failed: certificate verify failed",
            "CONFWARN: [thrd:app]: Configuration property x is deprecated",
        ] {
            assert!(outages.should_log(line) && outages.should_log(line), "{line}");
        }
        assert!(lock(&outages.current).is_none());
    }
}
