//! Tracks the replication lag. It is reported as the task's backlog, and as metrics under Debezium's names where
//! Debezium has an equivalent.
//!
//! In Debezium, the lag metric stays at the value measured for the last change. This connector resets it to 0 once the
//! WAL has no more changes.

use std::time::{Duration, UNIX_EPOCH};

use connect_api::{Backlog, Metric, PluginMetrics};
use parking_lot::{Mutex, MutexGuard};

use crate::stream::{Event, Lsn, Message};

const MICROS_PER_MILLI: f64 = 1000.0;
/// How far an idle stream may be from the end of the WAL without having a backlog. The server writes whole pages, so
/// the WAL can end in a record that cannot be sent yet.
const UNSENT_BYTES_MAX: u64 = 64 << 10;

// Each metric is a name and a help text.
const CONNECTED: (&str, &str) = (
    "debezium_postgres_connector_metrics_Connected",
    "1 while the connector is streaming from the replication slot. 0 during a snapshot, or while the server is \
     unreachable.",
);
const MILLIS_BEHIND_SOURCE: (&str, &str) = (
    "debezium_postgres_connector_metrics_MilliSecondsBehindSource",
    "Time between the commit of the last change and when it was read, in milliseconds; 0 when the connector has \
     caught up.",
);
const SLOT_BYTES: (&str, &str) = (
    "kafka_connect_postgres_slot_bytes",
    "Bytes of WAL after the last stored offset, which the replication slot retains on the server's disk. Updated \
     every 10 s.",
);

/// The replication lag of a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Lag {
    /// Time between the last change's commit and when it was read, in microseconds. `None` if not known yet.
    delay_micros: Option<i64>,
    /// Commit time of the current transaction, in microseconds since the Unix epoch. `None` between transactions.
    committed_at: Option<i64>,
    /// The end of the server's WAL at the last poll.
    wal_end: Option<Lsn>,
    /// The LSN confirmed to the server, or `0/0` if none has been confirmed yet.
    confirmed_lsn: Lsn,
    /// The time of the oldest unread change, in microseconds since the Unix epoch. It is estimated by the commit time
    /// of the last change read, or else by when unread WAL was first seen. `None` while the stream has caught up.
    unread_since: Option<i64>,
}

impl Lag {
    /// Updates the lag for a message read at `now`, in microseconds since the Unix epoch.
    pub fn observe(&mut self, message: &Message, now: i64) {
        if let Event::Begin { committed_at, .. } = message.event {
            (self.committed_at, self.unread_since) = (Some(committed_at), Some(committed_at));
        }
        if let Some(committed_at) = self.committed_at {
            self.delay_micros = Some(now.saturating_sub(committed_at).max(0));
        } else if matches!(message.event, Event::Keepalive) {
            self.reset_if_caught_up(message.lsn);
            if self.is_near_end(message.lsn) {
                self.unread_since = None;
            }
        }
        if matches!(message.event, Event::Commit { .. }) {
            self.committed_at = None;
        }
    }

    /// Records the end of the WAL at the time `now`. `read_lsn` is the LSN that has been read so far.
    pub fn update_wal_end(&mut self, wal_end: Lsn, read_lsn: Lsn, now: i64) {
        self.wal_end = Some(wal_end);
        if self.committed_at.is_none() {
            self.reset_if_caught_up(read_lsn);
        }
        if !self.is_near_end(read_lsn) {
            self.unread_since.get_or_insert(now);
        }
    }

    /// Returns whether everything up to the last known end of the WAL has been read.
    pub fn is_caught_up(&self) -> bool {
        self.wal_end.is_some() && self.unread_since.is_none()
    }

    /// Returns the WAL after `read_lsn`, or `None` if its end is not known yet.
    pub fn backlog(&self, read_lsn: Lsn) -> Option<Backlog> {
        let bytes = self.wal_end?.0.saturating_sub(read_lsn.0);
        let Some(micros) = self.unread_since else { return Some(Backlog::default().with_bytes(0)) };

        let oldest = UNIX_EPOCH + Duration::from_micros(micros.max(0).unsigned_abs());
        Some(Backlog::default().with_bytes(bytes).with_oldest(oldest))
    }

    fn is_near_end(&self, read_lsn: Lsn) -> bool {
        self.wal_end.is_some_and(|end| end.0.saturating_sub(read_lsn.0) <= UNSENT_BYTES_MAX)
    }

    /// Returns a copy with the LSN that has been confirmed to the server.
    pub fn with_confirmed_lsn(self, confirmed_lsn: Lsn) -> Lag {
        Lag { confirmed_lsn, ..self }
    }

    /// Returns how many bytes of WAL the slot retains.
    fn retained_bytes(&self) -> Option<u64> {
        let end = self.wal_end.filter(|_| self.confirmed_lsn > Lsn::default())?;
        Some(end.0.saturating_sub(self.confirmed_lsn.0))
    }

    /// Resets the lag if `read_lsn` has reached the end of the WAL. A keepalive alone is not enough, because the server
    /// also sends keepalives while it has a backlog.
    fn reset_if_caught_up(&mut self, read_lsn: Lsn) {
        if self.wal_end.is_some_and(|end| read_lsn >= end) {
            (self.delay_micros, self.unread_since) = (Some(0), None);
        }
    }
}

/// Exposes the current lag as task metrics.
pub(super) struct LagMetrics {
    /// The logical server name (`topic.prefix`).
    server: String,
    slot: String,
    /// `None` while the task is not streaming.
    lag: Mutex<Option<Lag>>,
}

impl LagMetrics {
    pub fn new(server: &str, slot: &str) -> LagMetrics {
        LagMetrics { server: server.to_owned(), slot: slot.to_owned(), lag: Mutex::default() }
    }

    pub fn set(&self, lag: Option<Lag>) {
        *self.lock() = lag;
    }

    fn lock(&self) -> MutexGuard<'_, Option<Lag>> {
        self.lag.lock()
    }
}

impl PluginMetrics for LagMetrics {
    fn read(&self) -> Vec<Metric> {
        let lag = *self.lock();
        let debezium_metric = |(name, help), value| {
            Metric::gauge(name, help, value).with("context", "streaming").with("server", &*self.server)
        };
        let lag_ms = lag.and_then(|lag| lag.delay_micros).map(|micros| (micros as f64 / MICROS_PER_MILLI).floor());
        let retained = lag.and_then(|lag| lag.retained_bytes());
        let retained =
            retained.map(|bytes| Metric::gauge(SLOT_BYTES.0, SLOT_BYTES.1, bytes as f64).with("slot", &*self.slot));
        let connected = debezium_metric(CONNECTED, f64::from(u8::from(lag.is_some())));
        [Some(connected), lag_ms.map(|ms| debezium_metric(MILLIS_BEHIND_SOURCE, ms)), retained]
            .into_iter()
            .flatten()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observe(lag: &mut Lag, lsn: u64, event: Event, now: i64) -> Option<i64> {
        lag.observe(&Message { lsn: Lsn(lsn), event }, now);
        lag.delay_micros
    }

    #[test]
    fn lag_reflects_last_change_until_caught_up() {
        let begin = Event::Begin { transaction: 7, commit: Lsn(150), committed_at: 1000 };
        let commit = Event::Commit { commit: Lsn(150), end: Lsn(160), committed_at: 1000 };
        let mut lag = Lag::default();
        assert_eq!(observe(&mut lag, 90, Event::Keepalive, 0), None, "there may still be a WAL backlog");
        lag.update_wal_end(Lsn(200), Lsn(90), 0);
        assert_eq!(observe(&mut lag, 100, begin, 6000), Some(5000));
        assert_eq!(observe(&mut lag, 300, Event::Keepalive, 7000), Some(6000), "a transaction is in progress");
        assert_eq!(observe(&mut lag, 160, commit, 8000), Some(7000));
        assert_eq!(observe(&mut lag, 170, Event::Keepalive, 9000), Some(7000));
        assert_eq!(observe(&mut lag, 200, Event::Keepalive, 9000), Some(0));
        lag.delay_micros = Some(7000);
        lag.update_wal_end(Lsn(210), Lsn(200), 0);
        assert_eq!(lag.delay_micros, Some(7000));
        lag.update_wal_end(Lsn(210), Lsn(210), 0);
        assert_eq!(lag.delay_micros, Some(0));
    }

    #[test]
    fn backlog_is_as_old_as_the_last_change_read_and_ends_with_a_keepalive() {
        const END: u64 = 1_000_000;
        let at = |micros| UNIX_EPOCH + Duration::from_micros(micros);
        let mut lag = Lag::default();
        assert_eq!((lag.backlog(Lsn(0)), lag.is_caught_up()), (None, false));

        lag.update_wal_end(Lsn(END), Lsn(0), 9000);
        assert_eq!(lag.backlog(Lsn(0)), Some(Backlog::default().with_bytes(END).with_oldest(at(9000))));

        observe(&mut lag, 100, Event::Begin { transaction: 7, commit: Lsn(150), committed_at: 1000 }, 9000);
        observe(&mut lag, 160, Event::Commit { commit: Lsn(150), end: Lsn(160), committed_at: 1000 }, 9000);
        observe(&mut lag, 200, Event::Keepalive, 9000);
        assert_eq!(lag.backlog(Lsn(200)), Some(Backlog::default().with_bytes(END - 200).with_oldest(at(1000))));

        observe(&mut lag, END, Event::Keepalive, 9000);
        lag.update_wal_end(Lsn(END + 8192), Lsn(END), 20_000);
        assert_eq!((lag.backlog(Lsn(END)), lag.is_caught_up()), (Some(Backlog::default().with_bytes(0)), true));
    }

    #[test]
    fn metrics_use_debezium_names() {
        let gauges = LagMetrics::new("shop", "debezium");
        let render = || {
            let render = |metric: Metric| {
                let labels: Vec<String> = metric.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
                format!("{}{{{}}} {}", metric.name, labels.join(","), metric.value)
            };
            gauges.read().into_iter().map(render).collect::<Vec<_>>()
        };
        let debezium_metric = |name: &str, value: u32| {
            format!("debezium_postgres_connector_metrics_{name}{{context=streaming,server=shop}} {value}")
        };
        assert_eq!(render(), [debezium_metric("Connected", 0)]);
        let lag = Lag { delay_micros: Some(5900), wal_end: Some(Lsn(300)), ..Lag::default() };
        let mut expected = vec![debezium_metric("Connected", 1), debezium_metric("MilliSecondsBehindSource", 5)];
        gauges.set(Some(lag));
        assert_eq!(render(), expected);
        gauges.set(Some(lag.with_confirmed_lsn(Lsn(100))));
        expected.push("kafka_connect_postgres_slot_bytes{slot=debezium} 200".to_owned());
        assert_eq!(render(), expected);
    }

    #[test]
    fn documentation_lists_every_metric() {
        let lag = Lag { delay_micros: Some(0), wal_end: Some(Lsn(300)), ..Lag::default() };
        let metrics = LagMetrics::new("shop", "debezium");
        metrics.set(Some(lag.with_confirmed_lsn(Lsn(100))));

        connect_test_docs::metrics::assert_plugin_documented("postgres-cdc", &metrics.read());
    }
}
