//! Lets readers at the same position in the same partitions share one fetch.
//!
//! A client can be assigned each partition only once, so a thousand sinks on one topic would otherwise need a thousand
//! clients, each with its own threads, connections and requests. In a shared fetch, one upstream reader reads for all
//! subscribers. A subscriber that finds nothing new in the buffer polls the upstream reader and wakes the others. A
//! subscriber leaves if it lags too much or needs to do anything other than read sequentially.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use connect_api::TopicPartition;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::fetch_buffer::{BufferRead, Cursor, FetchBuffer};
use crate::{ReadBatch, Result};

/// The delay that merges small reads into larger ones. librdkafka delivers a fetch response in pieces. If a recent poll
/// returned a full batch, a shared fetch that has drained its queue waits this long before polling again, so that
/// subscribers are not woken for every piece.
const COALESCE_DELAY: Duration = Duration::from_millis(1);

/// How long new subscribers may replay a shared fetch from its start. Later subscribers fetch for themselves, because
/// the topic may have been recreated by then.
const REPLAY_WINDOW: Duration = Duration::from_secs(10);

/// The next offset to read in each partition.
pub(super) type Positions = BTreeMap<TopicPartition, i64>;

/// The reader that fetches on behalf of all subscribers.
pub(super) trait UpstreamReader: Send {
    /// Fills the batch with the available records, without waiting. Returns whether there were any.
    fn try_read(&mut self, batch: &mut ReadBatch, max_records: usize) -> Result<bool>;

    /// Returns the next offset to read.
    fn position(&self, partition: &TopicPartition) -> Option<i64>;

    /// Returns the partition's end offset as of the last read.
    fn known_end(&self, partition: &TopicPartition) -> Option<i64>;

    /// Returns the leader epoch of the last record read.
    fn leader_epoch(&self, _partition: &TopicPartition) -> Option<i32> {
        None
    }
}

/// An upstream reader and the buffer from which its subscribers read.
pub(super) struct SharedFetch {
    start: Positions,
    started_at: Instant,
    state: Mutex<State>,
    /// Wakes one subscriber, which then polls the upstream reader.
    wake: Arc<Notify>,
    /// Wakes all subscribers when the buffer has new data.
    new_data: Notify,
}

struct State {
    upstream: Box<dyn UpstreamReader>,
    buffer: FetchBuffer,
    /// Whether a poll of the upstream reader has returned a full batch since the last [`COALESCE_DELAY`].
    had_full_batch: bool,
    /// Whether the upstream reader has returned an error. It may deliver nothing more, so no new subscriber may join.
    has_failed: bool,
}

impl State {
    /// Moves the upstream reader's available records into the buffer. Returns whether anything was added.
    fn poll_upstream(&mut self, max: usize) -> bool {
        let mut batch = ReadBatch::default();
        let result = self.upstream.try_read(&mut batch, max);
        let has_data = !matches!(result, Ok(false));
        if has_data {
            self.had_full_batch |= batch.records.len() >= max;
            self.has_failed |= result.is_err();
            self.buffer.push(result.map(|_| batch));
        }
        has_data
    }

    fn is_at(&self, positions: &Positions) -> bool {
        positions.iter().all(|(partition, position)| self.upstream.position(partition) == Some(*position))
    }
}

impl SharedFetch {
    /// Creates a shared fetch for an upstream reader that is positioned at `start` and notifies `wake` when data
    /// arrives.
    fn new(upstream: Box<dyn UpstreamReader>, wake: Arc<Notify>, start: Positions) -> Arc<SharedFetch> {
        let state =
            Mutex::new(State { upstream, buffer: FetchBuffer::default(), had_full_batch: false, has_failed: false });
        Arc::new(SharedFetch { start, started_at: Instant::now(), state, wake, new_data: Notify::new() })
    }

    /// Adds a subscriber that starts at `positions` and replays the buffer, including its end-of-partition events.
    fn join_at_start(self: &Arc<Self>, positions: &Positions) -> Option<Subscriber> {
        let mut state = self.state.lock();
        let can_replay = self.started_at.elapsed() < REPLAY_WINDOW || state.is_at(positions);
        let can_join = !state.has_failed && self.start == *positions && can_replay;
        let cursor = can_join.then(|| state.buffer.join_at_start()).flatten()?;
        Some(Subscriber { shared_fetch: Arc::clone(self), cursor, positions: positions.clone() })
    }

    /// Adds a subscriber that has already read up to `positions` and is waiting for new records.
    fn join_at_end(self: &Arc<Self>, positions: &Positions) -> Option<Subscriber> {
        let mut state = self.state.lock();
        let can_join = !state.has_failed && state.is_at(positions);
        let cursor = can_join.then(|| state.buffer.join_at_end())?;
        Some(Subscriber { shared_fetch: Arc::clone(self), cursor, positions: positions.clone() })
    }

    fn take(&self, cursor: &mut Cursor, batch: &mut ReadBatch, max: usize) -> Result<BufferRead> {
        let mut state = self.state.lock();
        loop {
            let outcome = state.buffer.take(cursor, batch, max)?;
            if outcome != BufferRead::Empty || !state.poll_upstream(max) {
                return Ok(outcome);
            }
            self.new_data.notify_waiters();
        }
    }

    /// Polls the upstream reader. Called by the one subscriber that was woken.
    async fn poll_after_wakeup(&self, max: usize) {
        let mut guard = WakeupGuard(Some(&self.wake));
        if std::mem::take(&mut self.state.lock().had_full_batch) {
            tokio::time::sleep(COALESCE_DELAY).await;
        }
        if self.state.lock().poll_upstream(max) {
            self.new_data.notify_waiters();
        }
        // The poll has completed, so there is no wakeup to pass on.
        guard.0 = None;
    }
}

/// Passes the wakeup to another subscriber if the poll is cancelled. Otherwise no subscriber would be woken for the new
/// data.
struct WakeupGuard<'a>(Option<&'a Notify>);

impl Drop for WakeupGuard<'_> {
    fn drop(&mut self) {
        if let Some(wake) = self.0 {
            wake.notify_one();
        }
    }
}

/// One reader's subscription to a shared fetch.
pub(super) struct Subscriber {
    shared_fetch: Arc<SharedFetch>,
    cursor: Cursor,
    positions: Positions,
}

impl Subscriber {
    pub(super) fn positions(&self) -> &Positions {
        &self.positions
    }

    pub(super) fn known_end(&self, partition: &TopicPartition) -> Option<i64> {
        self.shared_fetch.state.lock().upstream.known_end(partition)
    }

    /// Returns the upstream reader's leader epoch. The upstream reader may be ahead, in a later epoch. That epoch is
    /// still usable for validating this subscriber's position, because both belong to the same log.
    pub(super) fn leader_epoch(&self, partition: &TopicPartition) -> Option<i32> {
        self.shared_fetch.state.lock().upstream.leader_epoch(partition)
    }

    /// Like [`RecordReader::read`](crate::RecordReader::read). Returns `false` if this subscriber has lagged too much
    /// and must continue on its own.
    pub(super) async fn read(&mut self, batch: &mut ReadBatch, max: usize, max_wait: Duration) -> Result<bool> {
        let (deadline, max) = (Instant::now() + max_wait, max.max(1));
        batch.clear();
        loop {
            // Register before checking the buffer, so that no later notification is missed.
            let new_data = self.shared_fetch.new_data.notified();
            match self.shared_fetch.take(&mut self.cursor, batch, max)? {
                BufferRead::Data => break,
                BufferRead::Lagged => return Ok(false),
                BufferRead::Empty => {}
            }
            tokio::select! {
                () = new_data => {}
                // Only this subscriber was woken, so it must poll for the others even if it still has buffered records
                // to read.
                () = self.shared_fetch.wake.notified() => self.shared_fetch.poll_after_wakeup(max).await,
                () = tokio::time::sleep_until(deadline) => break,
            }
        }
        self.advance_positions(batch);
        Ok(true)
    }

    fn advance_positions(&mut self, batch: &ReadBatch) {
        let runs = batch.records.chunk_by(|one, next| one.partition_index == next.partition_index);
        let records = runs.filter_map(|run| run.last()).map(|last| (batch.partition(last), last.offset + 1));
        let ends = batch.ends.iter().map(|(partition, end)| (partition, *end));
        for (partition, next) in records.chain(ends) {
            if let Some(position) = self.positions.get_mut(partition) {
                // The batch may contain records past an end-of-partition event, so never move backwards.
                *position = next.max(*position);
            }
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.shared_fetch.state.lock().buffer.leave(self.cursor);
    }
}

/// The newest shared fetch for each set of partitions. All of them use the same client settings.
#[derive(Default)]
pub(super) struct SharedFetches(Mutex<HashMap<Vec<TopicPartition>, Weak<SharedFetch>>>);

/// Creates an upstream reader at the given positions and returns it with its wakeup `Notify`.
pub(super) type MakeUpstream<'a> = &'a dyn Fn(&Positions) -> Result<(Box<dyn UpstreamReader>, Arc<Notify>)>;

impl SharedFetches {
    /// Subscribes a reader that is just starting.
    pub(super) fn subscribe_new_reader(
        &self,
        positions: &Positions,
        make_upstream: MakeUpstream<'_>,
    ) -> Result<Subscriber> {
        self.join_or_create(positions, SharedFetch::join_at_start, make_upstream)
    }

    /// Subscribes a reader that has caught up and is waiting for new records.
    pub(super) fn subscribe_caught_up_reader(
        &self,
        positions: &Positions,
        make_upstream: MakeUpstream<'_>,
    ) -> Result<Subscriber> {
        self.join_or_create(positions, SharedFetch::join_at_end, make_upstream)
    }

    /// Moves an idle subscriber to the newest shared fetch. Returns `None` if it is already subscribed to that one or
    /// is at a different position.
    pub(super) fn move_to_newest_fetch(&self, subscriber: &Subscriber) -> Option<Subscriber> {
        let fetches = self.0.lock();
        let newest = fetches.get(&partitions_of(&subscriber.positions)).and_then(Weak::upgrade)?;
        (!Arc::ptr_eq(&newest, &subscriber.shared_fetch)).then(|| newest.join_at_end(&subscriber.positions)).flatten()
    }

    fn join_or_create(
        &self,
        positions: &Positions,
        join: impl Fn(&Arc<SharedFetch>, &Positions) -> Option<Subscriber>,
        make_upstream: MakeUpstream<'_>,
    ) -> Result<Subscriber> {
        let mut fetches = self.0.lock();
        fetches.retain(|_, shared_fetch| shared_fetch.strong_count() > 0);
        let partitions = partitions_of(positions);
        if let Some(subscriber) =
            fetches.get(&partitions).and_then(Weak::upgrade).and_then(|shared_fetch| join(&shared_fetch, positions))
        {
            return Ok(subscriber);
        }
        let (upstream, wake) = make_upstream(positions)?;
        let shared_fetch = SharedFetch::new(upstream, wake, positions.clone());
        fetches.insert(partitions, Arc::downgrade(&shared_fetch));
        let cursor = shared_fetch.state.lock().buffer.join_at_end();
        Ok(Subscriber { shared_fetch, cursor, positions: positions.clone() })
    }
}

fn partitions_of(positions: &Positions) -> Vec<TopicPartition> {
    positions.keys().cloned().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::ops::Range;

    use connect_api::TimestampType;

    use super::*;
    use crate::{BackendError, ConsumerRecord};

    const WAIT: Duration = Duration::from_secs(10);

    /// A fake partition. Each poll returns the records of one `write`, or a queued error.
    #[derive(Default)]
    struct FakeUpstream {
        waiting: Mutex<VecDeque<Result<Range<i64>>>>,
        /// An end-of-partition event to return with the next poll, at an offset before that poll's last record.
        stale_end: Mutex<Option<i64>>,
        next_offset: Mutex<i64>,
        wake: Arc<Notify>,
    }

    impl UpstreamReader for Arc<FakeUpstream> {
        fn try_read(&mut self, batch: &mut ReadBatch, _max: usize) -> Result<bool> {
            let Some(offsets) = self.waiting.lock().pop_front().transpose()? else { return Ok(false) };
            *self.next_offset.lock() = offsets.end;
            batch.ends.extend(self.stale_end.lock().take().map(|end| (partition(), end)));
            let partition_index = batch.partition_index(&partition());
            batch.records.extend(offsets.map(|offset| ConsumerRecord {
                partition_index,
                offset,
                timestamp: 0,
                timestamp_type: TimestampType::CreateTime,
                key: None,
                value: None,
                headers: Vec::new(),
            }));
            Ok(true)
        }

        fn position(&self, _: &TopicPartition) -> Option<i64> {
            Some(*self.next_offset.lock())
        }

        fn known_end(&self, _: &TopicPartition) -> Option<i64> {
            None
        }
    }

    impl FakeUpstream {
        fn write(&self, offsets: Range<i64>) {
            self.waiting.lock().push_back(Ok(offsets));
            self.wake.notify_one();
        }
    }

    fn partition() -> TopicPartition {
        TopicPartition::new("t", 0)
    }

    fn positions_at(offset: i64) -> Positions {
        [(partition(), offset)].into()
    }

    fn shared_fetch(log: &Arc<FakeUpstream>) -> Arc<SharedFetch> {
        SharedFetch::new(Box::new(Arc::clone(log)), Arc::clone(&log.wake), positions_at(0))
    }

    /// Reads once and returns the number of records.
    async fn read(subscriber: &mut Subscriber, max: usize) -> usize {
        let mut batch = ReadBatch::default();
        assert!(subscriber.read(&mut batch, max, WAIT).await.unwrap(), "the subscriber should not lag");
        batch.records.len()
    }

    #[tokio::test(start_paused = true)]
    async fn all_waiting_subscribers_are_woken() {
        let log = Arc::<FakeUpstream>::default();
        let shared_fetch = shared_fetch(&log);
        let readers: Vec<_> = (0..5).map(|_| shared_fetch.join_at_start(&positions_at(0)).unwrap()).collect();
        let reading = readers.into_iter().map(|mut reader| {
            tokio::spawn(async move {
                let found = read(&mut reader, 10).await;
                (found, reader.positions().clone())
            })
        });
        let reading: Vec<_> = reading.collect();
        // Let all subscribers start waiting.
        tokio::task::yield_now().await;
        log.write(0..3);
        for task in reading {
            assert_eq!(task.await.unwrap(), (3, positions_at(3)));
        }
    }

    /// A batch can contain records past an end-of-partition event. If the event rewound the position, the subscriber
    /// would read those records again after leaving the shared fetch.
    #[tokio::test(start_paused = true)]
    async fn stale_end_event_does_not_rewind_position() {
        let log = Arc::<FakeUpstream>::default();
        let mut reader = shared_fetch(&log).join_at_start(&positions_at(0)).unwrap();
        *log.stale_end.lock() = Some(1);
        log.write(0..3);
        assert_eq!(read(&mut reader, 10).await, 3);
        assert_eq!(*reader.positions(), positions_at(3));
    }

    /// A sink may stop or cancel its read just after it has been woken.
    #[tokio::test(start_paused = true)]
    async fn cancelled_subscriber_passes_wakeup_on() {
        let log = Arc::<FakeUpstream>::default();
        let shared_fetch = shared_fetch(&log);
        let [mut one, mut two] = [(); 2].map(|()| shared_fetch.join_at_start(&positions_at(0)).unwrap());
        log.write(0..3);
        // A full batch, so the next poll is delayed by `COALESCE_DELAY`.
        assert_eq!((read(&mut one, 3).await, read(&mut two, 3).await), (3, 3));
        log.wake.notified().await;
        let mut first = Box::pin(read(&mut one, 3));
        let mut second = Box::pin(read(&mut two, 3));
        tokio::select! {
            biased;
            _ = &mut first => unreachable!("no records are available yet"),
            _ = &mut second => unreachable!("no records are available yet"),
            () = tokio::task::yield_now() => {}
        }
        log.write(3..5);
        // The first subscriber is woken and starts the delay.
        tokio::select! {
            biased;
            _ = &mut first => unreachable!("the poll should still be delayed"),
            () = tokio::task::yield_now() => {}
        }
        drop(first);
        assert_eq!(second.await, 2);
        assert_eq!(read(&mut one, 3).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn readers_at_same_position_share_fetch() {
        let (shared_fetches, log) = (SharedFetches::default(), Arc::<FakeUpstream>::default());
        let make = |_: &Positions| Ok((Box::new(Arc::clone(&log)) as Box<dyn UpstreamReader>, Arc::clone(&log.wake)));
        let mut one = shared_fetches.subscribe_new_reader(&positions_at(0), &make).unwrap();
        let two = shared_fetches.subscribe_new_reader(&positions_at(0), &make).unwrap();
        assert!(Arc::ptr_eq(&one.shared_fetch, &two.shared_fetch));
        log.write(0..3);
        assert_eq!(read(&mut one, 10).await, 3);
        let caught_up = shared_fetches.subscribe_caught_up_reader(&positions_at(3), &make).unwrap();
        assert!(Arc::ptr_eq(&one.shared_fetch, &caught_up.shared_fetch));
        let other_position = shared_fetches.subscribe_new_reader(&positions_at(7), &make).unwrap();
        assert!(!Arc::ptr_eq(&one.shared_fetch, &other_position.shared_fetch));
        // From now on, subscribers move to the newest shared fetch.
        assert!(Arc::ptr_eq(
            &shared_fetches.move_to_newest_fetch(&one).unwrap().shared_fetch,
            &other_position.shared_fetch
        ));
        assert!(shared_fetches.move_to_newest_fetch(&two).is_none(), "this subscriber has not caught up");
        assert!(shared_fetches.move_to_newest_fetch(&other_position).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn late_subscriber_cannot_replay_old_records() {
        let log = Arc::<FakeUpstream>::default();
        let shared_fetch = shared_fetch(&log);
        let mut first = shared_fetch.join_at_start(&positions_at(0)).unwrap();
        tokio::time::advance(REPLAY_WINDOW).await;
        assert!(
            shared_fetch.join_at_start(&positions_at(0)).is_some(),
            "joining is allowed while nothing has been read"
        );
        log.write(0..3);
        assert_eq!(read(&mut first, 10).await, 3);
        assert!(shared_fetch.join_at_start(&positions_at(0)).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn error_reaches_all_subscribers_and_blocks_new_ones() {
        let log = Arc::<FakeUpstream>::default();
        let shared_fetch = shared_fetch(&log);
        let readers = [(); 2].map(|()| shared_fetch.join_at_start(&positions_at(0)).unwrap());
        log.waiting.lock().push_back(Err(BackendError::Fatal("broken".into())));
        for mut reader in readers {
            assert!(reader.read(&mut ReadBatch::default(), 1, WAIT).await.is_err());
        }
        assert!(shared_fetch.join_at_start(&positions_at(0)).is_none());
        assert!(shared_fetch.join_at_end(&positions_at(0)).is_none());
    }
}
