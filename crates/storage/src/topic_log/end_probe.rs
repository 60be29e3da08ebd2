//! Implements an end-of-log probe, which quickly detects that no records remain between the reader's position and the
//! end of a partition.
//!
//! The main reader lets brokers delay an empty fetch response for several seconds, to avoid constant polling by every
//! log of every worker. However, only an empty response shows that the reader has passed a transaction marker and
//! reached the end. When a caller is waiting for an end offset and no more records arrive, the probe fetches from the
//! same position with a second reader. That reader uses a very short fetch wait, and sends no requests while it is not
//! needed.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use connect_backend::{
    Backend, BackendError, ClientSettings, Isolation, ReadBatch, RecordReader, StartOffset, TopicPartition,
};

/// How long a partition must be idle before the first probe. The delay doubles for each further probe.
const INITIAL_DELAY: Duration = Duration::from_millis(5);

/// The maximum number of probes for one position. After that, the delay is so long that the main reader detects the end
/// just as quickly.
const MAX_PROBES: u32 = 10;

/// Timeout for one probe, including the time to connect.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Client settings that are overridden for the probe, which needs a fast response but no records.
const PROBE_SETTINGS: [(&str, &str); 2] = [("fetch.wait.max.ms", "5"), ("max.partition.fetch.bytes", "1024")];

pub(super) struct EndProbe {
    reader: Box<dyn RecordReader>,
    partitions: Vec<TopicPartition>,
    /// The end offsets that callers are waiting for, indexed by partition.
    awaited_ends: watch::Receiver<Vec<i64>>,
    schedule: ProbeSchedule,
    /// The partitions being probed that have not responded yet.
    pending: Vec<TopicPartition>,
}

/// Decides when to probe.
#[derive(Default)]
struct ProbeSchedule {
    /// The partitions that have not reached an awaited end, as `(partition, (position, end))`.
    lagging: Vec<(usize, (i64, i64))>,
    /// The number of probes since `lagging` last changed.
    probes: u32,
    due: Option<Instant>,
}

impl ProbeSchedule {
    /// Returns the time of the next probe, given the main reader's `positions`. Returns `None` if no partition is
    /// lagging or the probes are used up. Records in other partitions, which can arrive at any time, do not delay a
    /// probe.
    fn next_probe_at(&mut self, positions: &[i64], awaited_ends: &[i64], now: Instant) -> Option<Instant> {
        let all = positions.iter().copied().zip(awaited_ends.iter().copied()).enumerate();
        let lagging: Vec<_> = all.filter(|(_, (position, end))| position < end).collect();
        if self.lagging != lagging {
            *self = ProbeSchedule { lagging, probes: 0, due: Some(now + INITIAL_DELAY) };
        }
        self.due.filter(|_| !self.lagging.is_empty() && self.probes < MAX_PROBES)
    }

    /// Records that a probe has started.
    fn record_probe(&mut self, now: Instant) {
        self.probes += 1;
        self.due = Some(now + INITIAL_DELAY * (1 << self.probes));
    }
}

impl EndProbe {
    /// Opens a probe for a `read_committed` log. Returns `None` for `read_uncommitted`, whose readers do not see
    /// transaction markers.
    pub(super) fn open(
        backend: &dyn Backend,
        settings: &ClientSettings,
        isolation: Isolation,
        partitions: &[TopicPartition],
        awaited_ends: watch::Receiver<Vec<i64>>,
    ) -> Result<Option<EndProbe>, BackendError> {
        if isolation == Isolation::ReadUncommitted {
            return Ok(None);
        }
        let mut settings = settings.clone();
        settings.extend(PROBE_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let reader = backend.shared_reader(&settings, isolation)?;
        Ok(Some(EndProbe {
            reader,
            partitions: partitions.to_vec(),
            awaited_ends,
            schedule: ProbeSchedule::default(),
            pending: Vec::new(),
        }))
    }

    /// Returns the end offsets of partitions that have no unread records after `positions`, as soon as any are found.
    /// Cancel safe: the caller drops the future whenever the main reader returns records.
    pub(super) async fn find_ends(&mut self, positions: &[i64]) -> Vec<(TopicPartition, i64)> {
        let mut batch = ReadBatch::default();
        loop {
            if self.pending.is_empty() {
                self.wait_until_due(positions).await;
                self.start_probe();
                continue;
            }
            let max_records = 1;
            if let Err(error) = self.reader.read(&mut batch, max_records, PROBE_TIMEOUT).await {
                tracing::debug!(%error, "end-of-log probe failed");
                batch.clear();
            }
            let ends = self.process_batch(&batch);
            if !ends.is_empty() {
                return ends;
            }
        }
    }

    async fn wait_until_due(&mut self, positions: &[i64]) {
        loop {
            let due = self.schedule.next_probe_at(positions, &self.awaited_ends.borrow_and_update(), Instant::now());
            let Some(due) = due else {
                // Cannot fail, because the log keeps the sender alive.
                _ = self.awaited_ends.changed().await;
                continue;
            };
            if timeout_at(due, self.awaited_ends.changed()).await.is_err() {
                return;
            }
        }
    }

    fn start_probe(&mut self) {
        self.schedule.record_probe(Instant::now());
        let start = |(index, (position, _)): &(usize, (i64, i64))| {
            (self.partitions[*index].clone(), StartOffset::At(*position))
        };
        let starts: Vec<_> = self.schedule.lagging.iter().map(start).collect();
        match self.reader.assign(&starts) {
            Ok(()) => self.pending = starts.into_iter().map(|(partition, _)| partition).collect(),
            Err(error) => tracing::debug!(%error, "cannot start the end-of-log probe"),
        }
    }

    /// Returns the end offsets of the partitions that returned no record. Records are discarded, because the main
    /// reader will fetch them too. Stops probing the partitions that responded, or all partitions if the probe timed
    /// out.
    fn process_batch(&mut self, batch: &ReadBatch) -> Vec<(TopicPartition, i64)> {
        let has_record =
            |partition: &TopicPartition| batch.records.iter().any(|record| batch.partition(record) == partition);
        let has_end = |partition: &TopicPartition| batch.ends.iter().any(|(ended, _)| ended == partition);
        let timed_out = batch.records.is_empty() && batch.ends.is_empty();
        let is_done = |partition: &TopicPartition| timed_out || has_record(partition) || has_end(partition);
        let (done, pending): (Vec<_>, Vec<_>) = std::mem::take(&mut self.pending).into_iter().partition(is_done);
        self.pending = pending;
        if let Err(error) = self.reader.remove(&done) {
            // The probe's reader still fetches these partitions. It could later report their end, although the main
            // reader has not yet read the records that were discarded here. Abandon this probe. The next probe
            // reassigns all partitions.
            tracing::debug!(%error, "abandoning the end-of-log probe");
            self.pending.clear();
        }
        batch.ends.iter().filter(|(partition, _)| !has_record(partition)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_back_off_until_positions_change() {
        let (mut schedule, mut now) = (ProbeSchedule::default(), Instant::now());
        assert_eq!(schedule.next_probe_at(&[7, 3], &[7, 3], now), None, "the end has been reached");
        assert_eq!(schedule.next_probe_at(&[7, 4], &[7, 3], now), None, "the end has been passed");
        let mut waits = Vec::new();
        while let Some(due) = schedule.next_probe_at(&[7, 3], &[7, 4], now) {
            waits.push((due - now).as_millis());
            now = due;
            schedule.record_probe(now);
        }
        assert_eq!(waits, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560]);
        assert_eq!(schedule.next_probe_at(&[7, 3], &[8, 4], now), Some(now + INITIAL_DELAY));
        schedule.record_probe(now);
        assert_eq!(schedule.next_probe_at(&[7, 4], &[8, 4], now), Some(now + INITIAL_DELAY));
    }

    /// Models an offset topic that many sources write to.
    #[test]
    fn records_in_other_partitions_do_not_delay_probe() {
        let (mut schedule, now) = (ProbeSchedule::default(), Instant::now());
        let due = schedule.next_probe_at(&[7, 3], &[7, 4], now);
        assert_eq!(due, Some(now + INITIAL_DELAY));
        for position in 8..20 {
            assert_eq!(schedule.next_probe_at(&[position, 3], &[7, 4], now + INITIAL_DELAY / 2), due);
        }
    }
}
