//! Tests of the striped writer, with lanes whose acknowledgements the test controls.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt;

use super::assignment::PARTITIONS_PER_TURN;
use super::*;
use crate::inbox::Inbox;

const MAX_LANES: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(1);
/// The first partition that goes to the second lane, if partitions first appear in order.
const SECOND_LANE_PARTITION: i32 = PARTITIONS_PER_TURN as i32;

struct FakeLane {
    inbox: Inbox,
    in_flight: Mutex<VecDeque<(u64, ProducerRecord)>>,
    send_error: Mutex<Option<BackendError>>,
    purges: AtomicUsize,
}

impl FakeLane {
    /// Stores up to `count` records. The offset of each is its timestamp.
    fn deliver(&self, count: usize) {
        let mut in_flight = self.in_flight.lock();
        let count = count.min(in_flight.len());

        for (sequence, record) in in_flight.drain(..count) {
            let (partition, offset) = (record.partition.unwrap_or(0), record.timestamp.unwrap());
            self.inbox.update(|state| state.mark_delivered(sequence, record.size(), partition, offset));
        }
    }

    fn fail_all(&self, error: &BackendError) {
        for (sequence, record) in self.in_flight.lock().drain(..) {
            self.inbox.update(|state| state.mark_failed(sequence, record.size(), error.clone()));
        }
    }
}

#[async_trait]
impl RecordWriter for FakeLane {
    fn send(&self, records: &[ProducerRecord]) -> Result<usize> {
        self.send_error.lock().clone().map_or(Ok(()), Err)?;

        for record in records {
            let sequence = self.inbox.lock().reserve(record.size());
            self.in_flight.lock().push_back((sequence, record.clone()));
        }

        Ok(records.len())
    }

    fn take_acks(&self, acks: &mut Vec<Ack>) {
        self.inbox.take_acks(acks);
    }

    async fn changed(&self) {
        self.inbox.changed().await;
    }

    fn in_flight(&self) -> usize {
        self.inbox.in_flight()
    }

    async fn flush(&self, timeout: Duration) -> Result<()> {
        self.inbox.wait_until_drained(timeout).await
    }

    fn purge(&self) {
        self.purges.fetch_add(1, Ordering::Relaxed);
    }

    fn set_permit(&self, permit: Arc<dyn SendPermit>) {
        self.inbox.set_permit(permit);
    }

    fn revoke(&self) {
        self.inbox.revoke();
    }
}

struct Fixture {
    writer: StripedWriter,
    lanes: Arc<Mutex<Vec<Arc<FakeLane>>>>,
}

impl Fixture {
    /// Creates a writer that fails to open more than `available_lanes`.
    fn new(available_lanes: usize, max_bytes: usize) -> Fixture {
        let lanes = Arc::<Mutex<Vec<Arc<FakeLane>>>>::default();
        let opened = Arc::clone(&lanes);
        let open_lane: OpenLane = Box::new(move || {
            if opened.lock().len() == available_lanes {
                return Err(BackendError::Retriable("no more threads".into()));
            }

            let lane = Arc::new(FakeLane {
                inbox: Inbox::new(usize::MAX),
                in_flight: Mutex::default(),
                send_error: Mutex::default(),
                purges: AtomicUsize::new(0),
            });
            opened.lock().push(Arc::clone(&lane));
            Ok(lane)
        });

        Fixture { writer: StripedWriter::new(open_lane, MAX_LANES, max_bytes).unwrap(), lanes }
    }

    /// Creates a writer with records in flight in two lanes. The second lane has only the last record.
    fn with_two_busy_lanes() -> Fixture {
        let fixture = Fixture::new(MAX_LANES, usize::MAX);
        fixture.send_one_each(SECOND_LANE_PARTITION + 1);

        fixture
    }

    fn send_one_each(&self, partitions: i32) -> usize {
        let records: Vec<_> = (0..partitions).map(|partition| record(partition, 0)).collect();

        self.writer.send(&records).unwrap()
    }

    fn lane(&self, index: usize) -> Arc<FakeLane> {
        Arc::clone(&self.lanes.lock()[index])
    }

    fn in_flight_by_lane(&self) -> Vec<usize> {
        self.lanes.lock().iter().map(|lane| lane.in_flight()).collect()
    }

    fn take_acks(&self) -> Vec<Ack> {
        let mut acks = Vec::new();
        self.writer.take_acks(&mut acks);

        acks
    }
}

/// Returns a record of ten bytes that a [`FakeLane`] stores at this offset.
fn record(partition: i32, offset: i64) -> ProducerRecord {
    let keyed = ProducerRecord::keyed("topic", "0123456789", None);

    ProducerRecord { partition: Some(partition), timestamp: Some(offset), ..keyed }
}

#[test]
fn lanes_are_opened_as_partitions_appear() {
    for (partitions, expected) in [(25, &[25][..]), (26, &[25, 1]), (100, &[25; 4]), (130, &[50, 30, 25, 25])] {
        let fixture = Fixture::new(MAX_LANES, usize::MAX);

        assert_eq!(fixture.send_one_each(partitions), partitions as usize);
        assert_eq!(fixture.in_flight_by_lane(), expected);
    }
}

#[test]
fn each_record_is_acknowledged_once_and_in_the_order_of_its_partition() {
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let fixture = Fixture::new(MAX_LANES, 3000);

        let mut end_offsets = HashMap::new();
        let mut records = Vec::new();
        for _ in 0..500 {
            let partition = random.i32(0..120);
            let end: &mut i64 = end_offsets.entry(partition).or_default();
            let start = std::mem::replace(end, *end + random.i64(1..5));
            records.extend((start..*end).map(|offset| record(partition, offset)));
        }

        let (mut sent, mut acknowledged, mut next_offsets) = (0, 0, HashMap::new());
        while acknowledged < records.len() {
            let end = records.len().min(sent + random.usize(..40));
            sent += fixture.writer.send(&records[sent..end]).unwrap();
            assert!(fixture.writer.in_flight() <= 300, "seed {seed}: the lanes share the byte limit");

            let lane = random.usize(..fixture.lanes.lock().len());
            fixture.lane(lane).deliver(random.usize(..30));

            for ack in fixture.take_acks() {
                let Ack::Delivered { first, count, partition, offset } = ack else { panic!("seed {seed}: {ack:?}") };
                let expected: Vec<_> = (offset..offset + count as i64).map(|it| record(partition, it)).collect();
                assert_eq!(records[first as usize..][..count as usize], expected, "seed {seed}");

                let previous_end = next_offsets.insert(partition, offset + count as i64);
                assert_eq!(previous_end.unwrap_or(0), offset, "seed {seed}");
                acknowledged += count as usize;
            }
        }

        assert_eq!(next_offsets, end_offsets, "seed {seed}");
    }
}

#[test]
fn record_above_the_byte_limit_is_sent_alone() {
    let fixture = Fixture::new(MAX_LANES, 5);

    assert_eq!([fixture.send_one_each(2), fixture.send_one_each(2)], [1, 0]);
}

#[test]
fn record_without_a_partition_moves_its_topic_to_the_first_lane_once_the_others_are_idle() {
    let fixture = Fixture::with_two_busy_lanes();
    let records = [ProducerRecord { partition: None, ..record(0, 1) }, record(SECOND_LANE_PARTITION, 1)];

    fixture.lane(1).fail_all(&BackendError::Purged);
    assert_eq!(fixture.writer.send(&records).unwrap(), 0, "the caller has yet to see the failure");

    let acks = fixture.take_acks();
    assert!(matches!(acks[..], [Ack::Failed { sequence: 25, error: BackendError::Purged, .. }]), "{acks:?}");

    assert_eq!(fixture.writer.send(&records).unwrap(), 2);
    assert_eq!(fixture.in_flight_by_lane(), [27, 0]);
}

#[test]
fn record_without_a_partition_does_not_affect_other_topics() {
    let fixture = Fixture::with_two_busy_lanes();
    let records = [ProducerRecord::keyed("dead-letters", "key", None), record(SECOND_LANE_PARTITION, 1)];

    assert_eq!(fixture.writer.send(&records).unwrap(), 2);
    assert_eq!(fixture.in_flight_by_lane(), [26, 2]);
}

#[test]
fn acknowledging_part_of_a_run_frees_capacity() {
    let fixture = Fixture::new(MAX_LANES, 100);
    let records: Vec<_> = (0..20).map(|offset| record(0, offset)).collect();
    assert_eq!(fixture.writer.send(&records).unwrap(), 10);

    fixture.lane(0).deliver(4);
    fixture.take_acks();

    assert_eq!(fixture.writer.send(&records[10..]).unwrap(), 4);
}

#[test]
fn first_lane_is_used_if_another_cannot_be_opened() {
    let fixture = Fixture::new(1, usize::MAX);

    assert_eq!(fixture.send_one_each(100), 100);
    assert_eq!(fixture.in_flight_by_lane(), [100]);
}

#[test]
fn broken_client_is_reported_once_the_other_lanes_are_idle() {
    let fixture = Fixture::with_two_busy_lanes();

    fixture.lane(1).fail_all(&BackendError::Fatal("broken".into()));
    assert!(fixture.take_acks().is_empty());
    assert_eq!(fixture.send_one_each(1), 0);

    assert!(fixture.take_acks().is_empty());
    assert_eq!([0, 1].map(|lane| fixture.lane(lane).purges.load(Ordering::Relaxed)), [1, 0]);

    fixture.lane(0).deliver(usize::MAX);
    let acks = fixture.take_acks();
    assert!(matches!(acks.last(), Some(Ack::Failed { sequence: 25, error: BackendError::Fatal(_), .. })), "{acks:?}");
}

#[test]
fn send_to_a_broken_client_fails_once_all_lanes_are_idle() {
    let fixture = Fixture::with_two_busy_lanes();
    let records = [record(SECOND_LANE_PARTITION, 1)];

    fixture.lane(1).deliver(1);
    *fixture.lane(1).send_error.lock() = Some(BackendError::Fatal("broken".into()));
    assert_eq!(fixture.writer.send(&records).unwrap(), 0);

    fixture.lane(0).deliver(usize::MAX);
    fixture.take_acks();
    assert!(matches!(fixture.writer.send(&records), Err(BackendError::Fatal(_))));
}

#[tokio::test(start_paused = true)]
async fn wait_ends_when_a_lane_is_opened() {
    let fixture = Fixture::new(MAX_LANES, usize::MAX);
    let mut wait = fixture.writer.changed();
    assert!((&mut wait).now_or_never().is_none());

    fixture.send_one_each(SECOND_LANE_PARTITION + 1);

    tokio::time::timeout(TIMEOUT, wait).await.unwrap();
}

#[test]
fn permit_and_revocation_reach_every_lane() {
    struct Expired;

    impl SendPermit for Expired {
        fn is_valid(&self) -> bool {
            false
        }

        fn has_expired(&self) -> bool {
            true
        }
    }

    let fixture = Fixture::new(MAX_LANES, usize::MAX);
    fixture.writer.set_permit(Arc::new(Expired));
    fixture.send_one_each(SECOND_LANE_PARTITION + 1);

    fixture.writer.revoke();

    for lane in [fixture.lane(0), fixture.lane(1)] {
        assert!(lane.inbox.has_expired_records() && lane.inbox.has_revoked_records());
    }
    assert!(matches!(fixture.writer.send(&[record(99, 0)]), Err(BackendError::Revoked)));
}

#[test]
fn only_diverted_topics_take_the_other_writer() {
    let [main, other] = [(); 2].map(|()| Fixture::new(1, usize::MAX).lanes.lock().remove(0));
    let writer = divert_topics(main.clone(), HashSet::from(["small".to_owned()]), other.clone());

    let records = ["a", "small", "b"].map(|topic| ProducerRecord::keyed(topic, "key", None));
    assert_eq!(writer.send(&records).unwrap(), 3);
    assert_eq!((main.in_flight(), other.in_flight()), (2, 1));

    let mut acks = Vec::new();
    other.fail_all(&BackendError::Purged);
    writer.take_acks(&mut acks);
    assert!(matches!(acks[..], [Ack::Failed { sequence: 1, .. }]), "{acks:?}");
}
