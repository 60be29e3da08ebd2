//! Tests for the source task runner, using the in-memory backend and paused time. The fixture's "script" controls the
//! fake task and records its calls.

mod commit_timer;
mod errors;
mod hooks;
mod topics;
mod transactions;
mod waits;

use std::collections::{BTreeSet, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use async_trait::async_trait;
use connect_api::{
    Acknowledgements, FieldMap, Record, RecordMetadata, SchemaAndValue, SourceOffset, SourcePartition, TopicPartition,
    Value,
};
use futures_util::FutureExt;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::conversion::FINAL_CONVERT_TIMEOUT;
use super::shutdown::NOT_PANICKED;
use super::*;
use crate::errors::{DeadLetterSettings, ErrorSettings, SourceDeadLetterQueue};
use crate::phase_cell::PhaseCell;
use crate::test_converters;
use crate::transform_chain::TransformChain;
use connect_backend::memory::{self, Faults, Request};
use connect_backend::{Backend, BackendError, ClientSettings, Isolation, NewTopic, SendPermit};
use connect_metrics::{Metrics, TaskKind, TaskMetrics};
use connect_storage::offset_store::{OffsetEntry, OffsetError, OffsetStore};
use connect_storage::topic_log::LogError;

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(600);

/// A permit that follows the fixture's lease. It expires with the lease, unless the lapse counts as short.
struct LeasePermit {
    leased: Arc<AtomicBool>,
    is_lapse_short: bool,
}

impl SendPermit for LeasePermit {
    fn is_valid(&self) -> bool {
        self.leased.load(Ordering::SeqCst)
    }

    fn has_expired(&self) -> bool {
        !self.is_valid() && !self.is_lapse_short
    }
}

/// The batches that the task returns and the calls that it has received.
#[derive(Default)]
struct TaskScript {
    wants_flush: AtomicBool,
    batches: Mutex<VecDeque<Vec<SourceRecord>>>,
    batch_added: Notify,
    /// The bad records of the next batch.
    bad_records: Mutex<Vec<(usize, connect_api::ConnectError)>>,
    /// The number of `commit_record` calls.
    committed_records: AtomicUsize,
    /// The numbers of the records that were acknowledged to the task.
    acked: Mutex<Vec<u64>>,
    /// The numbers of the records that were reported to the task as skipped.
    skipped: Mutex<BTreeSet<u64>>,
    /// Whether the task can avoid an oversized record, if it wants to be asked.
    can_avoid_oversized: Mutex<Option<bool>>,
    oversized_numbers: Mutex<Vec<u64>>,
    /// An offset that the task has reached without producing a record.
    reached: Mutex<Option<SourceOffset>>,
    /// Whether the next `poll` panics.
    panic_in_poll: AtomicBool,
    /// Whether an empty `poll` returns immediately and the task then waits an hour, or until more records arrive.
    waits_between_polls: AtomicBool,
    /// The batches that `drain` returns, and whether `drain` hangs after the last one.
    drain_batches: Mutex<VecDeque<Vec<SourceRecord>>>,
    drain_hangs: AtomicBool,
    stopped: AtomicBool,
    /// The number of `commit` calls.
    commits: AtomicUsize,
    next_commit_fails: AtomicBool,
    /// The number of `commit_record` calls before `stop`.
    committed_records_at_stop: AtomicUsize,
}

impl Acknowledgements for TaskScript {
    fn acknowledged(&self, records: &[(u64, RecordMetadata)]) {
        self.acked.lock().unwrap().extend(records.iter().map(|(number, _)| number));
    }

    fn left_out(&self, records: &[u64]) {
        self.skipped.lock().unwrap().extend(records);
    }
}

/// Returns the scripted batches, then waits for more.
struct ScriptedTask(Arc<TaskScript>);

#[async_trait]
impl SourceTask for ScriptedTask {
    async fn initialize(&mut self, _: SourceTaskContext) -> connect_api::Result<()> {
        Ok(())
    }
    async fn start(&mut self, _: Props) -> connect_api::Result<()> {
        Ok(())
    }
    async fn poll(&mut self) -> connect_api::Result<Vec<SourceRecord>> {
        loop {
            let next = self.0.batches.lock().unwrap().pop_front();
            match next {
                Some(records) => return Ok(records),
                None if self.0.waits_between_polls.load(Ordering::SeqCst) => return Ok(Vec::new()),
                None => self.0.batch_added.notified().await,
            }
            assert!(!self.0.panic_in_poll.load(Ordering::SeqCst), "broken on purpose");
        }
    }
    fn poll_interval(&self) -> Duration {
        if self.0.waits_between_polls.load(Ordering::SeqCst) { 3600 * SECOND } else { SECOND / 10 }
    }
    async fn changed(&mut self) {
        if !self.0.waits_between_polls.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        self.0.batch_added.notified().await;
    }
    fn take_bad_records(&mut self) -> Vec<(usize, connect_api::ConnectError)> {
        std::mem::take(&mut self.0.bad_records.lock().unwrap())
    }
    fn avoids_oversized_records(&self) -> bool {
        self.0.can_avoid_oversized.lock().unwrap().is_some()
    }
    async fn avoid_oversized_record(&mut self, number: u64, _: &str) -> connect_api::Result<bool> {
        self.0.oversized_numbers.lock().unwrap().push(number);
        Ok(*self.0.can_avoid_oversized.lock().unwrap() == Some(true))
    }
    fn take_flush_request(&mut self) -> bool {
        self.0.wants_flush.swap(false, Ordering::SeqCst)
    }
    fn reached(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        Some((source_partition(), self.0.reached.lock().unwrap().take()?))
    }
    fn wants_commit_record(&self) -> bool {
        true
    }
    fn acknowledgements(&self) -> Option<Arc<dyn Acknowledgements>> {
        Some(self.0.clone())
    }
    async fn commit_record(&mut self, _: &SourceRecord, _: Option<RecordMetadata>) -> connect_api::Result<()> {
        self.0.committed_records.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
    async fn commit(&mut self) -> connect_api::Result<()> {
        self.0.commits.fetch_add(1, Ordering::SeqCst);

        match self.0.next_commit_fails.swap(false, Ordering::SeqCst) {
            true => Err(connect_api::ConnectError::retriable("not now")),
            false => Ok(()),
        }
    }
    async fn drain(&mut self) -> connect_api::Result<Vec<SourceRecord>> {
        let next = self.0.drain_batches.lock().unwrap().pop_front();
        if next.is_none() && self.0.drain_hangs.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        Ok(next.unwrap_or_default())
    }
    async fn stop(&mut self) -> connect_api::Result<()> {
        self.0.stopped.store(true, Ordering::SeqCst);
        self.0.committed_records_at_stop.store(self.0.committed_records.load(Ordering::SeqCst), Ordering::SeqCst);
        Ok(())
    }
}

/// An in-memory offset store whose operations can be made to fail or wait.
#[derive(Default)]
struct FakeOffsetStore {
    written: Mutex<Vec<OffsetEntry>>,
    writes_fail: AtomicBool,
    next_write_gate: Mutex<Option<Arc<Notify>>>,
    next_write_outlasts_lease: AtomicBool,
    prepare_fails: AtomicBool,
}

fn retriable_error() -> OffsetError {
    LogError::Backend { topic: "offsets".into(), error: BackendError::Retriable("no answer".into()) }.into()
}

#[async_trait]
impl OffsetStore for FakeOffsetStore {
    async fn write(&self, _: &str, entries: &[OffsetEntry], _: Duration) -> Result<(), OffsetError> {
        let held = self.next_write_gate.lock().unwrap().take();
        if let Some(held) = held {
            held.notified().await;
        }
        if self.next_write_outlasts_lease.swap(false, Ordering::SeqCst) {
            return Err(OffsetError::LeaseEnded);
        }
        if self.writes_fail.load(Ordering::SeqCst) {
            return Err(retriable_error());
        }
        self.written.lock().unwrap().extend_from_slice(entries);
        Ok(())
    }
    async fn read(&self, _: &str, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>, OffsetError> {
        Ok(vec![None; partitions.len()])
    }
    async fn all(&self, _: &str) -> Result<Vec<(SourcePartition, SourceOffset)>, OffsetError> {
        Ok(Vec::new())
    }
    async fn prepare(&self) -> Result<(), OffsetError> {
        if self.prepare_fails.load(Ordering::SeqCst) { Err(retriable_error()) } else { Ok(()) }
    }
}

struct SourceFixture {
    backend: Arc<dyn Backend>,
    faults: Faults,
    offsets: Arc<FakeOffsetStore>,
    directive: watch::Sender<Directive>,
    leased: Arc<AtomicBool>,
    delivery: Arc<Delivery>,
    script: Arc<TaskScript>,
    connector_offsets: Arc<ConnectorOffsets>,
    metrics: Arc<TaskMetrics>,
    runner: JoinHandle<Result<(), Failure>>,
}

impl SourceFixture {
    /// Starts a runner whose task has one batch of `records` records.
    fn start(records: usize, faults: impl FnOnce(&Faults)) -> SourceFixture {
        SourceFixture::with_chain(
            SourceConverter::new(TransformChain::default(), test_converters::converters()).into(),
            records,
            faults,
        )
    }

    fn with_chain(converter: Chain<SourceConverter>, records: usize, faults: impl FnOnce(&Faults)) -> SourceFixture {
        SourceFixture::build(ErrorSettings::default(), None, |_| TopicCreation::disabled(), converter, records, faults)
    }

    /// Starts a runner with topic creation enabled.
    fn with_topic_creation(
        creation: impl FnOnce(&Arc<dyn Backend>) -> TopicCreation,
        converter: Chain<SourceConverter>,
        records: usize,
        faults: impl FnOnce(&Faults),
    ) -> SourceFixture {
        SourceFixture::build(ErrorSettings::default(), None, creation, converter, records, faults)
    }

    /// Starts a runner with error handling settings and an optional dead letter queue.
    fn with_error_handling(
        (settings, queue): (ErrorSettings, Option<&str>),
        converter: Chain<SourceConverter>,
        records: usize,
        faults: impl FnOnce(&Faults),
    ) -> SourceFixture {
        SourceFixture::build(settings, queue, |_| TopicCreation::disabled(), converter, records, faults)
    }

    fn build(
        settings: ErrorSettings,
        queue: Option<&str>,
        creation: impl FnOnce(&Arc<dyn Backend>) -> TopicCreation,
        converter: Chain<SourceConverter>,
        records: usize,
        faults: impl FnOnce(&Faults),
    ) -> SourceFixture {
        static NEXT_CLUSTER_ID: AtomicUsize = AtomicUsize::new(0);
        let name = format!("source-rig-{}", NEXT_CLUSTER_ID.fetch_add(1, Ordering::Relaxed));
        let backend = memory::open(&name);
        faults(&memory::faults(&name));
        let metrics = Metrics::new().register_task("rig", 0, TaskKind::Source).metrics();
        let writers = backend.clone();
        let make_writer = Box::new(move || writers.writer(&ClientSettings::new(), usize::MAX));
        let delivery = Delivery::new(make_writer, metrics.clone()).unwrap();
        let errors = ErrorHandling { settings, ..ErrorHandling::disabled(metrics.clone()) };
        let queue = queue.map(|topic| {
            let (topic, connector) = (topic.to_owned().into(), "rig".to_owned());
            let settings = DeadLetterSettings {
                topic,
                replication_factor: 1,
                context_headers_enabled: true,
                connector,
                task: 0,
                redact: |_, text| text.to_owned(),
            };
            Box::new(SourceDeadLetterQueue::new(settings, backend.admin(), test_converters::converters().value))
        });
        let directive = watch::channel(Directive::Run).0;
        let leased = Arc::new(AtomicBool::new(true));
        delivery.set_permit(Arc::new(LeasePermit { leased: leased.clone(), is_lapse_short: false }));
        let lease_flag = leased.clone();
        let control = Control::new(
            directive.subscribe(),
            Arc::<PhaseCell>::default(),
            // Like a real lease, this one is short and must be checked again soon.
            Box::new(move || if lease_flag.load(Ordering::SeqCst) { SECOND / 4 } else { Duration::ZERO }),
            Box::new(|_| ()),
        );
        let offsets = Arc::new(FakeOffsetStore::default());
        let connector_offsets = Arc::new(ConnectorOffsets::new(offsets.clone(), "rig"));
        let script = Arc::<TaskScript>::default();
        script.batches.lock().unwrap().push_back(batch(records));
        let fixture_offsets = connector_offsets.clone();
        let mut runner = SourceTaskRunner {
            task: Box::new(ScriptedTask(script.clone())),
            context: SourceTaskContext::new(connector_offsets.clone()),
            props: Props::new(),
            converter,
            writable_topics: TopicFilter::default(),
            creation: creation(&backend),
            truncations: None,
            topics: TopicTracker::disabled(),
            transactions: None,
            delivery: delivery.clone(),
            errors,
            queue,
            offsets: connector_offsets,
            flush_timeout: 5 * SECOND,
            throttle: None,
            control,
            metrics: metrics.clone(),
        };
        let faults = memory::faults(&name);
        let connector_offsets = fixture_offsets;
        let runner = tokio::spawn(async move {
            match AssertUnwindSafe(runner.run()).catch_unwind().await {
                Ok(run_result) => runner.finish(run_result, NOT_PANICKED).await,
                Err(_) => {
                    let panicked = true;
                    runner.finish(Err(Failure::from_message(Phase::Poll, "panic")), panicked).await
                }
            }
        });
        SourceFixture {
            backend,
            faults,
            offsets,
            directive,
            leased,
            delivery,
            script,
            connector_offsets,
            metrics,
            runner,
        }
    }

    /// Gives the task another batch to return.
    fn push_batch(&self, records: usize) {
        self.script.batches.lock().unwrap().push_back(batch(records));
        self.script.batch_added.notify_one();
    }

    /// Flushes offsets, as the offset committer does at each interval.
    async fn flush(&self) -> Result<usize, OffsetError> {
        flush_offsets(&self.delivery, &self.connector_offsets, SECOND).await
    }

    /// Returns the number of offsets written.
    fn written_offset_count(&self) -> usize {
        self.offsets.written.lock().unwrap().len()
    }

    fn set_lease(&self, has_lease: bool) {
        self.leased.store(has_lease, Ordering::SeqCst);
    }

    /// Returns the number of records in the topic.
    async fn stored_count(&self) -> i64 {
        self.stored_count_in("t").await
    }

    async fn stored_count_in(&self, topic: &str) -> i64 {
        let reader = self.backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap();
        reader.end_offsets(&[TopicPartition::new(topic, 0)], SECOND).await.map_or(0, |ends| ends[0])
    }

    async fn wait_until(&self, what: &str, condition: impl AsyncFn() -> bool) {
        let waits = async {
            while !condition().await {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(TIMEOUT, waits).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
    }

    /// Advances the paused clock.
    async fn advance(&self, time: Duration) {
        sleep(time).await;
    }

    async fn join(self) -> Result<(), Failure> {
        timeout(TIMEOUT, self.runner).await.expect("the runner did not end").unwrap()
    }
}

fn source_partition() -> SourcePartition {
    Arc::new(FieldMap::new().with("file", "f"))
}

fn batch(records: usize) -> Vec<SourceRecord> {
    let partition = source_partition();
    let record = |seq: usize| SourceRecord {
        source_partition: partition.clone(),
        source_offset: Arc::new(FieldMap::new().with("seq", seq as i64)),
        record: Record::new("t", SchemaAndValue::NULL),
    };
    (0..records).map(record).collect()
}

/// Nothing notifies the runner of the expiry: the worker's control plane is hung, and the task is waiting for data.
#[tokio::test(start_paused = true)]
async fn queued_records_are_not_sent_after_lease_expiry_during_poll() {
    let fixture = SourceFixture::start(3, |faults| faults.hold_appends(true));
    fixture.wait_until("records are queued", async || !fixture.delivery.is_idle()).await;
    fixture.set_lease(false);
    fixture.advance(SECOND).await;
    fixture.faults.hold_appends(false);
    fixture.advance(SECOND).await;
    assert_eq!(fixture.stored_count().await, 0, "another worker may run the task by now");
    fixture.set_lease(true);
    fixture
        .wait_until("the records are sent after the lease is renewed", async || fixture.stored_count().await == 3)
        .await;
    fixture.wait_until("the acknowledgements are processed", async || fixture.delivery.is_idle()).await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    let offsets = fixture.offsets.clone();
    fixture.join().await.unwrap();
    assert_eq!(offsets.written.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn offset_without_record_waits_for_earlier_records() {
    let fixture = SourceFixture::start(2, |faults| faults.hold_appends(true));
    fixture.wait_until("records are queued", async || !fixture.delivery.is_idle()).await;
    *fixture.script.reached.lock().unwrap() = Some(Arc::new(FieldMap::new().with("seq", 9_i64)));
    fixture.push_batch(0);
    fixture
        .wait_until("the runner takes the reached offset", async || fixture.script.reached.lock().unwrap().is_none())
        .await;
    assert_eq!(
        (fixture.flush().await.unwrap(), fixture.written_offset_count()),
        (0, 0),
        "the records are not acknowledged yet"
    );
    fixture.faults.hold_appends(false);
    fixture.wait_until("the acknowledgements are processed", async || fixture.delivery.is_idle()).await;
    assert_eq!(fixture.flush().await.unwrap(), 1);
    let written = fixture.offsets.written.lock().unwrap()[0].1.clone().unwrap();
    assert_eq!(written.get("seq").and_then(Value::as_i64), Some(9));
}

#[tokio::test(start_paused = true)]
async fn task_can_have_its_offsets_written_early() {
    let fixture = SourceFixture::start(2, |_| ());
    fixture.advance(SECOND).await;
    assert_eq!(fixture.written_offset_count(), 0);

    fixture.script.wants_flush.store(true, Ordering::SeqCst);
    fixture.push_batch(0);

    fixture.wait_until("the offset is written", async || fixture.written_offset_count() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn remote_chain_respects_lease_and_stop() {
    let chain = test_converters::GatedChain::default();
    let fixture = SourceFixture::with_chain(Chain::Remote(Box::new(chain.clone())), 3, |_| ());
    fixture.advance(SECOND).await;
    fixture.set_lease(false);
    fixture.advance(SECOND).await;
    chain.release_batch();
    fixture.advance(SECOND).await;
    assert_eq!(fixture.stored_count().await, 0, "another worker may run the task by now");
    fixture.set_lease(true);
    fixture
        .wait_until("the batch is sent after the lease is renewed", async || fixture.stored_count().await == 3)
        .await;

    fixture.push_batch(1);
    fixture.advance(SECOND).await;
    let started_at = Instant::now();
    fixture.directive.send_replace(Directive::Stop { deadline: started_at + 20 * SECOND, commit: true });
    let offsets = fixture.offsets.clone();
    fixture.join().await.unwrap();
    assert!(started_at.elapsed() < 5 * SECOND, "stop waited for the chain: {:?}", started_at.elapsed());
    let offsets = offsets.written.lock().unwrap();
    let [(_, Some(last))] = &offsets[..] else { panic!("expected one written offset: {offsets:?}") };
    assert_eq!(last.get("seq").and_then(Value::as_i64), Some(2), "the second batch is read again");
}

#[tokio::test(start_paused = true)]
async fn stop_waits_for_batch_in_remote_chain() {
    let chain = test_converters::GatedChain::default();
    let fixture = SourceFixture::with_chain(Chain::Remote(Box::new(chain.clone())), 3, |_| ());
    fixture.advance(SECOND).await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 20 * SECOND, commit: true });
    fixture.advance(SECOND / 2).await;
    chain.release_batch();
    fixture.wait_until("the runner ends", async || fixture.runner.is_finished()).await;
    assert_eq!((fixture.stored_count().await, fixture.script.committed_records_at_stop.load(Ordering::SeqCst)), (3, 3));
    fixture.join().await.unwrap();
}

/// Committing a later offset would skip the discarded batch, which would never be read again.
#[tokio::test(start_paused = true)]
async fn nothing_is_sent_after_a_discarded_batch() {
    let chain = test_converters::GatedChain::default();
    let fixture = SourceFixture::with_chain(Chain::Remote(Box::new(chain.clone())), 3, |_| ());
    fixture.script.drain_batches.lock().unwrap().push_back(batch(1));
    fixture.advance(SECOND).await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 20 * SECOND, commit: true });
    fixture.advance(FINAL_CONVERT_TIMEOUT + SECOND / 2).await;
    assert!(fixture.script.drain_batches.lock().unwrap().is_empty(), "the next batch is in the chain");
    chain.release_batch();
    fixture.wait_until("the runner ends", async || fixture.runner.is_finished()).await;
    assert_eq!((fixture.stored_count().await, fixture.written_offset_count()), (0, 0));
    fixture.join().await.unwrap();
}

/// Another task sharing the client was revoked, which purged the client.
#[tokio::test(start_paused = true)]
async fn purged_records_are_resent_while_poll_waits() {
    let fixture = SourceFixture::start(3, |faults| faults.hold_appends(true));
    fixture.wait_until("records are queued", async || !fixture.delivery.is_idle()).await;
    fixture.delivery.purge();
    fixture.advance(SECOND).await;
    fixture.faults.hold_appends(false);
    fixture.wait_until("the records are resent", async || fixture.stored_count().await == 3).await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    fixture.join().await.unwrap();
}

/// Starts a graceful stop while the brokers are unresponsive for longer than the lease duration. Also returns when the
/// stop started.
async fn stopped_without_a_lease() -> (SourceFixture, Instant) {
    let fixture = SourceFixture::start(3, |faults| faults.hold_appends(true));
    fixture.wait_until("records are queued", async || !fixture.delivery.is_idle()).await;
    let started_at = Instant::now();
    fixture.directive.send_replace(Directive::Stop { deadline: started_at + 20 * SECOND, commit: true });
    fixture.advance(SECOND).await;
    fixture.set_lease(false);
    fixture.advance(SECOND).await;
    fixture.faults.hold_appends(false);
    fixture.advance(SECOND).await;
    assert_eq!(fixture.stored_count().await, 0, "another worker may run the task by now");
    (fixture, started_at)
}

#[tokio::test(start_paused = true)]
async fn shutdown_sends_nothing_without_a_lease() {
    let (fixture, started_at) = stopped_without_a_lease().await;
    let offsets = fixture.offsets.clone();
    fixture.join().await.unwrap();
    assert!(started_at.elapsed() < 21 * SECOND, "shutdown stays within its deadline: {:?}", started_at.elapsed());
    assert!(offsets.written.lock().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_lease_renewal_without_duplicates() {
    let (fixture, started_at) = stopped_without_a_lease().await;
    fixture.set_lease(true);
    fixture.wait_until("the purged records are sent", async || fixture.stored_count().await == 3).await;
    let offsets = fixture.offsets.clone();
    fixture.join().await.unwrap();
    assert!(started_at.elapsed() < 5 * SECOND, "there is nothing left to wait for: {:?}", started_at.elapsed());
    assert_eq!(offsets.written.lock().unwrap().len(), 1, "the next holder resumes after these records");
}

/// The lease has already expired when the stop arrives.
#[tokio::test(start_paused = true)]
async fn stop_waits_for_an_expired_lease() {
    let fixture = SourceFixture::start(3, |_| ());
    fixture
        .wait_until("the records are stored", async || fixture.stored_count().await == 3 && fixture.delivery.is_idle())
        .await;
    fixture.set_lease(false);
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 20 * SECOND, commit: true });
    fixture.advance(SECOND).await;
    assert!(fixture.offsets.written.lock().unwrap().is_empty());
    fixture.set_lease(true);
    let offsets = fixture.offsets.clone();
    fixture.join().await.unwrap();
    assert_eq!(offsets.written.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn final_offsets_are_written_again_only_if_the_lease_is_renewed() {
    for is_renewed in [true, false] {
        let fixture = SourceFixture::start(3, |_| ());
        let is_stored = async || fixture.stored_count().await == 3 && fixture.delivery.is_idle();
        fixture.wait_until("the records are stored", is_stored).await;

        let offsets = fixture.offsets.clone();
        let gate = Arc::new(Notify::new());
        *offsets.next_write_gate.lock().unwrap() = Some(gate.clone());
        offsets.next_write_outlasts_lease.store(true, Ordering::SeqCst);

        fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 20 * SECOND, commit: true });
        fixture.wait_until("the write has begun", async || offsets.next_write_gate.lock().unwrap().is_none()).await;

        fixture.set_lease(false);
        gate.notify_one();
        fixture.advance(SECOND).await;
        assert_eq!(fixture.written_offset_count(), 0);

        fixture.set_lease(is_renewed);
        fixture.join().await.unwrap();
        assert_eq!(offsets.written.lock().unwrap().len(), usize::from(is_renewed));
    }
}

/// The worker no longer holds the task, so there is nothing to wait for.
#[tokio::test(start_paused = true)]
async fn hard_stop_does_not_wait() {
    let (fixture, started_at) = stopped_without_a_lease().await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now(), commit: false });
    let offsets = fixture.offsets.clone();
    fixture.join().await.unwrap();
    assert!(started_at.elapsed() < 5 * SECOND, "{:?}", started_at.elapsed());
    assert!(offsets.written.lock().unwrap().is_empty());
}

/// The records were acknowledged but their offsets not yet written, and the next holder has already read its start
/// offsets.
#[tokio::test(start_paused = true)]
async fn shutdown_writes_no_offsets_after_lease_expiry() {
    let fixture = SourceFixture::start(3, |_| ());
    fixture
        .wait_until("the first records are stored", async || {
            fixture.stored_count().await == 3 && fixture.delivery.is_idle()
        })
        .await;
    fixture.faults.hold_appends(true);
    fixture.push_batch(1);
    fixture.wait_until("another record is queued", async || !fixture.delivery.is_idle()).await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 20 * SECOND, commit: true });
    fixture.advance(SECOND).await;
    fixture.set_lease(false);
    let offsets = fixture.offsets.clone();
    fixture.join().await.unwrap();
    assert!(offsets.written.lock().unwrap().is_empty(), "the next holder has started without these offsets");
}

#[tokio::test(start_paused = true)]
async fn commit_record_is_called_once_the_offset_is_durable() {
    let fixture = SourceFixture::start(3, |_| ());
    let committed_records = || fixture.script.committed_records.load(Ordering::SeqCst);
    fixture
        .wait_until("the records are stored", async || fixture.stored_count().await == 3 && fixture.delivery.is_idle())
        .await;
    fixture.offsets.writes_fail.store(true, Ordering::SeqCst);
    fixture.flush().await.unwrap_err();
    // The runner checks for due commit callbacks before each batch.
    fixture.push_batch(1);
    fixture.wait_until("the fourth record is stored", async || fixture.stored_count().await == 4).await;
    fixture.push_batch(1);
    fixture
        .wait_until("the fifth record is stored", async || {
            fixture.stored_count().await == 5 && fixture.delivery.is_idle()
        })
        .await;
    assert_eq!((fixture.written_offset_count(), committed_records()), (0, 0), "nothing is durable");
    fixture.faults.hold_appends(true);
    fixture.push_batch(1);
    fixture.wait_until("a record is in flight", async || !fixture.delivery.is_idle()).await;
    fixture.offsets.writes_fail.store(false, Ordering::SeqCst);
    fixture.flush().await.unwrap();
    fixture.push_batch(1);
    fixture.wait_until("commit_record is called", async || committed_records() > 0).await;
    fixture.advance(SECOND).await;
    assert_eq!((fixture.written_offset_count(), committed_records()), (1, 5), "the sixth record is still in flight");
    fixture.faults.hold_appends(false);
    let script = fixture.script.clone();
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    fixture.join().await.unwrap();
    assert_eq!(script.committed_records.load(Ordering::SeqCst), 7);
}

/// The offset committer and a stopping task may write concurrently, and the older offset must not win.
#[tokio::test(start_paused = true)]
async fn older_offset_never_overwrites_newer_one() {
    let fixture = SourceFixture::start(3, |_| ());
    fixture
        .wait_until("the first records are stored", async || {
            fixture.stored_count().await == 3 && fixture.delivery.is_idle()
        })
        .await;
    let held = Arc::<Notify>::default();
    *fixture.offsets.next_write_gate.lock().unwrap() = Some(held.clone());
    let newer = async {
        fixture.push_batch(5);
        fixture
            .wait_until("more records are stored", async || {
                fixture.stored_count().await == 8 && fixture.delivery.is_idle()
            })
            .await;
        fixture.flush().await
    };
    let release = async {
        fixture.advance(SECOND).await;
        held.notify_one();
    };
    let (older, newer, ()) = tokio::join!(fixture.flush(), newer, release);
    assert_eq!((older.unwrap(), newer.unwrap()), (1, 1));
    let written = fixture.offsets.written.lock().unwrap();
    let seq_of = |(_, offset): &OffsetEntry| offset.as_ref()?.get("seq")?.as_i64();
    assert_eq!(written.iter().map(seq_of).collect::<Vec<_>>(), [Some(2), Some(4)]);
}

/// IBM MQ and JMS sources wait for acknowledgements inside `poll`.
#[tokio::test(start_paused = true)]
async fn each_stored_record_is_acknowledged_immediately_and_once() {
    let fixture = SourceFixture::start(3, |_| ());
    let acked = || fixture.script.acked.lock().unwrap().clone();
    let started_at = Instant::now();
    fixture.wait_until("the first batch is acknowledged to the task", async || acked() == [0, 1, 2]).await;
    assert!(started_at.elapsed() < SEND_RETRY_DELAY / 2, "{:?}", started_at.elapsed());
    fixture.faults.hold_appends(true);
    fixture.push_batch(2);
    fixture.wait_until("more records are queued", async || !fixture.delivery.is_idle()).await;
    fixture.delivery.purge();
    fixture.faults.hold_appends(false);
    fixture.wait_until("the records are resent", async || acked() == [0, 1, 2, 3, 4]).await;
    assert_eq!(fixture.written_offset_count(), 0, "acknowledgements do not wait for an offset write");
}

/// After an empty `poll`, the next one is not called until the poll interval has elapsed.
#[tokio::test(start_paused = true)]
async fn acknowledgements_are_delivered_between_polls() {
    let fixture = SourceFixture::start(3, |faults| faults.hold_acks(true));
    fixture.push_batch(0);
    fixture
        .wait_until("the task is waiting for its next poll", async || fixture.script.batches.lock().unwrap().is_empty())
        .await;
    fixture.faults.hold_acks(false);
    let started_at = Instant::now();
    fixture
        .wait_until("the records are acknowledged to the task", async || {
            fixture.script.acked.lock().unwrap().len() == 3
        })
        .await;
    assert!(started_at.elapsed() < SEND_RETRY_DELAY / 2, "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn rejected_record_fails_the_task_and_blocks_offsets() {
    let fixture =
        SourceFixture::start(3, |faults| faults.reject_appends(1, BackendError::Rejected("too large".into())));
    let offsets = fixture.offsets.clone();
    let failure = fixture.join().await.unwrap_err();
    assert!(failure.message.contains("too large"), "{failure:?}");
    assert!(offsets.written.lock().unwrap().is_empty(), "the first record is not in Kafka");
}

/// As in the Java worker, a graceful stop loses nothing, even for a source that cannot re-read the records it has
/// returned.
#[tokio::test(start_paused = true)]
async fn batch_polled_during_stop_is_sent_and_committed() {
    let fixture = SourceFixture::start(3, |_| ());
    fixture
        .wait_until("the first records are stored", async || {
            fixture.stored_count().await == 3 && fixture.delivery.is_idle()
        })
        .await;
    fixture.push_batch(2);
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    fixture.wait_until("the runner ends", async || fixture.runner.is_finished()).await;
    assert_eq!(fixture.stored_count().await, 5);
    assert_eq!(fixture.script.committed_records.load(Ordering::SeqCst), 5);
    fixture.join().await.unwrap();
}

/// The offset committer flushes at each interval, even if the task has not started and there are no offsets.
#[tokio::test(start_paused = true)]
async fn unstarted_task_gets_no_commit_callback() {
    let fixture = SourceFixture::start(1, |_| ());
    fixture.directive.send_replace(Directive::Pause);
    fixture.advance(SECOND).await;
    fixture.flush().await.unwrap();
    fixture.advance(SECOND).await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + SECOND, commit: true });
    let script = fixture.script.clone();
    fixture.join().await.unwrap();
    assert_eq!(script.commits.load(Ordering::SeqCst), 0);
}

/// `poll` returns the batch after the pause has started.
#[tokio::test(start_paused = true)]
async fn batch_held_during_pause_is_sent_on_stop() {
    let fixture = SourceFixture::start(3, |_| ());
    fixture
        .wait_until("the first records are stored", async || {
            fixture.stored_count().await == 3 && fixture.delivery.is_idle()
        })
        .await;
    fixture.directive.send_replace(Directive::Pause);
    fixture.push_batch(2);
    fixture.advance(SECOND).await;
    assert_eq!(fixture.stored_count().await, 3, "nothing is sent while paused");
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 20 * SECOND, commit: true });
    fixture.wait_until("the runner ends", async || fixture.runner.is_finished()).await;
    assert_eq!((fixture.stored_count().await, fixture.script.committed_records_at_stop.load(Ordering::SeqCst)), (5, 5));
    fixture.join().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn drained_records_are_sent_and_committed_before_stop() {
    let fixture = SourceFixture::start(3, |_| ());
    fixture
        .wait_until("the first records are stored", async || {
            fixture.stored_count().await == 3 && fixture.delivery.is_idle()
        })
        .await;
    fixture.script.drain_batches.lock().unwrap().extend([batch(2), batch(1)]);
    let started_at = Instant::now();
    fixture.directive.send_replace(Directive::Stop { deadline: started_at + 20 * SECOND, commit: true });
    fixture.wait_until("the runner ends", async || fixture.runner.is_finished()).await;
    assert!(started_at.elapsed() < SECOND, "{:?}", started_at.elapsed());
    assert_eq!((fixture.stored_count().await, fixture.script.committed_records_at_stop.load(Ordering::SeqCst)), (6, 6));
    fixture.join().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn hanging_drain_leaves_half_of_the_time_for_stop() {
    let fixture = SourceFixture::start(3, |_| ());
    fixture
        .wait_until("the first records are stored", async || {
            fixture.stored_count().await == 3 && fixture.delivery.is_idle()
        })
        .await;
    fixture.script.drain_hangs.store(true, Ordering::SeqCst);
    fixture.script.drain_batches.lock().unwrap().push_back(batch(1));
    let started_at = Instant::now();
    fixture.directive.send_replace(Directive::Stop { deadline: started_at + 20 * SECOND, commit: true });
    fixture.wait_until("the runner ends", async || fixture.runner.is_finished()).await;
    assert!(started_at.elapsed() >= 10 * SECOND && started_at.elapsed() < 11 * SECOND, "{:?}", started_at.elapsed());
    assert_eq!((fixture.stored_count().await, fixture.script.committed_records_at_stop.load(Ordering::SeqCst)), (4, 4));
    fixture.join().await.unwrap();
}

/// After a stop that forbids commits, another worker may already hold the task and have read its start offsets.
#[tokio::test(start_paused = true)]
async fn hard_stop_does_not_drain() {
    let fixture = SourceFixture::start(3, |_| ());
    fixture
        .wait_until("the first records are stored", async || {
            fixture.stored_count().await == 3 && fixture.delivery.is_idle()
        })
        .await;
    fixture.script.drain_batches.lock().unwrap().push_back(batch(1));
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now(), commit: false });
    fixture.wait_until("the runner ends", async || fixture.runner.is_finished()).await;
    assert_eq!((fixture.stored_count().await, fixture.script.drain_batches.lock().unwrap().len()), (3, 1));
    fixture.join().await.unwrap();
}

/// The records were sent before the panic and are valid, so their offsets are still written.
#[tokio::test(start_paused = true)]
async fn records_sent_before_a_panic_are_committed() {
    let fixture = SourceFixture::start(3, |faults| faults.hold_appends(true));
    fixture.wait_until("records are queued", async || !fixture.delivery.is_idle()).await;
    fixture.script.panic_in_poll.store(true, Ordering::SeqCst);
    fixture.script.batch_added.notify_one();
    fixture.advance(SECOND).await;
    fixture.faults.hold_appends(false);
    let (script, offsets) = (fixture.script.clone(), fixture.offsets.clone());
    assert_eq!(fixture.join().await.unwrap_err().message, "panic");
    assert_eq!(offsets.written.lock().unwrap().len(), 1, "the offset of the earlier records is written");
    assert!(!script.stopped.load(Ordering::SeqCst), "a task that panicked is not called again");
    assert_eq!(script.committed_records.load(Ordering::SeqCst), 0);
}

/// A task is abandoned when the worker gives up waiting for it. Records that it returns afterwards are not delivered.
#[tokio::test(start_paused = true)]
async fn abandoned_task_writes_neither_records_nor_offsets() {
    let fixture = SourceFixture::start(3, |_| ());
    fixture
        .wait_until("the first records are stored", async || {
            fixture.stored_count().await == 3 && fixture.delivery.is_idle()
        })
        .await;
    fixture.faults.hold_appends(true);
    fixture.push_batch(2);
    fixture.wait_until("more records are queued", async || !fixture.delivery.is_idle()).await;
    fixture.delivery.revoke();
    fixture.faults.hold_appends(false);
    assert_eq!(fixture.flush().await.unwrap(), 0);
    fixture.push_batch(1);
    fixture.advance(SECOND).await;
    assert_eq!((fixture.stored_count().await, fixture.written_offset_count()), (3, 0));
    let failure = fixture.join().await.unwrap_err();
    assert_eq!(failure.phase, Phase::Send, "{failure:?}");
}

/// Records are retained for `commit_record` until their offsets are durable, which an outage of the offset store
/// prevents.
#[tokio::test(start_paused = true)]
async fn retained_records_are_bounded() {
    const BATCH: usize = 10_000;
    let fixture = SourceFixture::start(BATCH, |_| ());
    fixture.offsets.writes_fail.store(true, Ordering::SeqCst);
    fixture.script.batches.lock().unwrap().extend((0..9).map(|_| batch(BATCH)));
    fixture.script.batch_added.notify_one();
    fixture.advance(120 * SECOND).await;
    let left = fixture.script.batches.lock().unwrap().len();
    assert_eq!(left, 3, "seven batches exceed the retention limit");
    fixture.offsets.writes_fail.store(false, Ordering::SeqCst);
    fixture
        .wait_until("the remaining batches are read without waiting for a flush interval", async || {
            fixture.script.batches.lock().unwrap().is_empty()
        })
        .await;
}

/// Checks four times a second for `time`, then returns the stalls that have lasted at least ten seconds.
async fn observe_stalls(fixture: &SourceFixture, time: Duration) -> Vec<(StallCause, Option<String>)> {
    let (end, after) = (Instant::now() + time, 10 * SECOND);
    loop {
        let now = Instant::now();
        let found = fixture.delivery.stall_reasons(now, after);
        if now >= end {
            return found.into_iter().map(|stall| (stall.cause, stall.detail)).collect();
        }
        sleep(SECOND / 4).await;
    }
}

#[tokio::test(start_paused = true)]
async fn missing_acks_and_failed_offset_writes_are_reported_as_stalls() {
    let fixture = SourceFixture::start(10, |faults| faults.hold_acks(true));
    assert_eq!(observe_stalls(&fixture, 9 * SECOND).await, []);
    assert_eq!(observe_stalls(&fixture, 2 * SECOND).await, [(StallCause::Acks, Some("topic t".to_owned()))]);
    // Slow but steady acknowledgements count as progress.
    fixture.faults.hold_acks(false);
    fixture.faults.delay_acks(6 * SECOND);
    for _ in 0..5 {
        fixture.push_batch(1);
        assert_eq!(observe_stalls(&fixture, 5 * SECOND).await, []);
    }
    fixture.faults.delay_acks(Duration::ZERO);
    assert_eq!(observe_stalls(&fixture, 20 * SECOND).await, []);
    fixture.offsets.writes_fail.store(true, Ordering::SeqCst);
    fixture.flush().await.unwrap_err();
    assert_eq!(observe_stalls(&fixture, 9 * SECOND).await, []);
    fixture.flush().await.unwrap_err();
    let found = observe_stalls(&fixture, 2 * SECOND).await;
    assert!(matches!(&found[..], [(StallCause::Offsets, Some(detail))] if detail.contains("no answer")), "{found:?}");
    fixture.offsets.writes_fail.store(false, Ordering::SeqCst);
    fixture.flush().await.unwrap();
    assert_eq!(observe_stalls(&fixture, 20 * SECOND).await, []);
}
