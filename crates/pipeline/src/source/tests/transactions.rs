//! Tests for a transactional (exactly-once) source that stores its offsets in a topic. A `read_committed` consumer must
//! see each record exactly once, however the task fails.

mod backlog;
mod rate_limit;

use std::sync::atomic::AtomicI64;

use connect_api::tables::{TableState, TableStatus};
use connect_api::{OffsetStorageReader, SourceOffset, SourcePartition, TransactionContext, TransactionEnd};

use super::*;
use crate::source::startup::OPEN_TRANSACTIONS_TIMEOUT;
use crate::transaction::TransactionBoundary;
use crate::transaction_init::{InitTransactionsError, InitTransactionsFuture};
use connect_backend::{ProducerRecord, ReadBatch, StartOffset, TransactionalWriter};
use connect_metrics::TaskRegistration;
use connect_storage::offset_store::TopicOffsetStore;
use connect_storage::topic_log::LogSettings;

/// Records per batch.
const BATCH: i64 = 5;
/// Records per transaction for a task that defines its own boundaries. It aborts every second transaction.
const TASK_TRANSACTION_SIZE: i64 = 7;
const TRANSACTIONAL_ID: &str = "workers-counter-0";
/// The number of random scenarios, and the number of task runs in each.
const SCENARIOS: u64 = 40;
const RUNS_PER_SCENARIO: usize = 6;

/// A task that produces consecutive numbers, starting at its committed offset.
struct CounterTask {
    next: i64,
    boundary: TransactionBoundary,
    cluster: Arc<TestCluster>,
    transactions: Option<TransactionContext>,
}

fn numbered(number: i64) -> SourceRecord {
    SourceRecord {
        source_partition: source_partition(),
        source_offset: Arc::new(FieldMap::new().with("next", number + 1)),
        record: Record { timestamp: Some(number), ..Record::new("t", SchemaAndValue::NULL) },
    }
}

impl CounterTask {
    /// Requests the transaction boundaries for the numbers up to `end`.
    fn request_boundaries(&self, end: i64) {
        let Some(transactions) = &self.transactions else { return };
        for (position, number) in (1..).zip(self.next..end) {
            let is_last_in_transaction = number % TASK_TRANSACTION_SIZE == TASK_TRANSACTION_SIZE - 1;
            let transaction_index = number / TASK_TRANSACTION_SIZE;
            match (is_last_in_transaction, transaction_index % 2) {
                (false, _) => {}
                (true, 0) => transactions.commit_transaction_behind(position),
                (true, _) => transactions.abort_transaction_behind(position),
            }
        }
    }
}

#[async_trait]
impl SourceTask for CounterTask {
    fn allows_poll_ahead(&self) -> bool {
        self.cluster.allows_poll_ahead.load(Ordering::SeqCst)
    }
    async fn initialize(&mut self, context: SourceTaskContext) -> connect_api::Result<()> {
        let committed = context.offset_storage_reader().offset(&source_partition()).await?;
        self.next = committed.and_then(|offset| offset.get("next").and_then(Value::as_i64)).unwrap_or(0);
        self.transactions = context.transaction_context().cloned();
        Ok(())
    }
    async fn start(&mut self, _: Props) -> connect_api::Result<()> {
        Ok(())
    }
    async fn poll(&mut self) -> connect_api::Result<Vec<SourceRecord>> {
        let poll_time = *self.cluster.poll_time.lock().unwrap();
        if !poll_time.is_zero() {
            sleep(poll_time).await;
        }
        while self.cluster.waits_in_poll.load(Ordering::SeqCst) && self.next == self.cluster.end.load(Ordering::SeqCst)
        {
            sleep(SECOND).await;
        }

        let end = self.cluster.end.load(Ordering::SeqCst).min(self.next + BATCH);
        let batch = (self.next..end).map(numbered).collect();
        self.request_boundaries(end);
        self.next = end;
        Ok(batch)
    }
    fn reached(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        let next = self.cluster.reached.lock().unwrap().take()?;
        Some((source_partition(), Arc::new(FieldMap::new().with("next", next))))
    }
    fn wants_commit_record(&self) -> bool {
        true
    }
    async fn commit_record(&mut self, record: &SourceRecord, _: Option<RecordMetadata>) -> connect_api::Result<()> {
        let number = record.timestamp.unwrap();
        let is_committed = self.cluster.committed().await.contains(&number);
        assert!(
            is_committed || self.transactions.is_some() || number == self.cluster.skipped.load(Ordering::SeqCst),
            "commit_record was called before the record was committed"
        );
        self.cluster.committed_records.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
    async fn commit(&mut self) -> connect_api::Result<()> {
        let last_committed = self.cluster.committed().await.last().copied();
        if self.boundary == TransactionBoundary::Poll && last_committed.map_or(0, |last| last + 1) < self.next {
            self.cluster.had_early_commit_call.store(true, Ordering::SeqCst);
        }

        self.cluster.commit_calls.lock().unwrap().push((Instant::now(), self.next));
        Ok(())
    }
    async fn stop(&mut self) -> connect_api::Result<()> {
        Ok(())
    }
}

/// State that persists across runs of the task.
struct TestCluster {
    name: String,
    backend: Arc<dyn Backend>,
    offsets: Arc<ConnectorOffsets>,
    /// How many numbers the task may produce.
    end: AtomicI64,
    /// The number of `commit_record` calls.
    committed_records: AtomicUsize,
    /// The time of each `commit` call, and how many numbers the task had returned by then.
    commit_calls: Mutex<Vec<(Instant, i64)>>,
    /// Whether `commit` was called, with the `Poll` boundary, before all polled numbers were committed.
    had_early_commit_call: AtomicBool,
    /// How long each `poll` takes, and whether it then waits for numbers.
    poll_time: Mutex<Duration>,
    waits_in_poll: AtomicBool,
    allows_poll_ahead: AtomicBool,
    /// A number that the converter skips, or -1.
    skipped: AtomicI64,
    /// An offset that the task reports after its next empty poll.
    reached: Mutex<Option<i64>>,
    metrics: Metrics,
    registration: TaskRegistration,
}

/// One run of the task.
struct TaskRun {
    delivery: Arc<Delivery>,
    directive: watch::Sender<Directive>,
    runner: JoinHandle<Result<(), Failure>>,
}

impl TestCluster {
    async fn new(name: String, end: i64) -> Arc<TestCluster> {
        let backend = memory::open(&name);
        for (topic, partitions) in [("t", 1), ("offsets", 3)] {
            let topic = NewTopic { name: topic.into(), partitions, replication_factor: 1, config: Default::default() };
            backend.admin().create_topic(&topic).await.unwrap();
        }
        let settings = LogSettings {
            reader: ClientSettings::new(),
            writer: ClientSettings::new(),
            writer_max_bytes: 1 << 20,
            isolation: Isolation::ReadCommitted,
        };
        let store = TopicOffsetStore::open(backend.clone(), "offsets", settings).await.unwrap();
        let offsets = Arc::new(ConnectorOffsets::new(Arc::new(store), "counter"));
        let metrics = Metrics::new();
        let registration = metrics.register_task("counter", 0, TaskKind::Source);

        Arc::new(TestCluster {
            name,
            backend,
            offsets,
            end: AtomicI64::new(end),
            committed_records: AtomicUsize::new(0),
            commit_calls: Mutex::default(),
            had_early_commit_call: AtomicBool::new(false),
            poll_time: Mutex::default(),
            waits_in_poll: AtomicBool::new(false),
            allows_poll_ahead: AtomicBool::new(true),
            skipped: AtomicI64::new(-1),
            reached: Mutex::default(),
            metrics,
            registration,
        })
    }

    fn start(self: &Arc<Self>, boundary: TransactionBoundary) -> TaskRun {
        let (runner, directive) = self.runner(boundary);

        TaskRun::start(runner, directive)
    }

    /// Returns a runner that has not been started, and its directive sender.
    fn runner(self: &Arc<Self>, boundary: TransactionBoundary) -> (SourceTaskRunner, watch::Sender<Directive>) {
        let metrics = self.registration.metrics();
        let delivery = Delivery::transactional(boundary, 1 << 20, metrics.clone()).unwrap();
        let directive = watch::channel(Directive::Run).0;
        let phase = Arc::<PhaseCell>::default();
        let backend = self.backend.clone();
        let open = move || -> InitTransactionsFuture {
            let backend = backend.clone();
            Box::pin(async move {
                let writer = backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, SECOND).await;
                writer.map_err(|error| InitTransactionsError::transient(error.to_string()))
            })
        };
        let context = SourceTaskContext::new(self.offsets.clone());
        let runner = SourceTaskRunner {
            task: Box::new(CounterTask { next: 0, boundary, cluster: self.clone(), transactions: None }),
            context: match delivery.has_task_defined_boundaries() {
                true => context.with_transactions(TransactionContext::default()),
                false => context,
            },
            props: Props::new(),
            converter: SourceConverter::new(TransformChain::default(), test_converters::converters()).into(),
            writable_topics: TopicFilter::default(),
            creation: TopicCreation::disabled(),
            truncations: None,
            topics: TopicTracker::disabled(),
            transactions: Some(Box::new(open)),
            delivery,
            errors: ErrorHandling::disabled(metrics.clone()),
            queue: None,
            offsets: self.offsets.clone(),
            flush_timeout: 5 * SECOND,
            throttle: None,
            control: Control::new(directive.subscribe(), phase, Box::new(|| SECOND), Box::new(|_| ())),
            metrics,
        };
        (runner, directive)
    }

    /// Returns the offset from which the task would resume.
    async fn offset(&self) -> Option<i64> {
        self.offsets.offset(&source_partition()).await.unwrap()?.get("next")?.as_i64()
    }

    /// Returns the numbers that a `read_committed` consumer sees.
    async fn committed(&self) -> Vec<i64> {
        let partition = TopicPartition::new("t", 0);
        let mut reader = self.backend.reader(&ClientSettings::new(), Isolation::ReadCommitted).unwrap();
        reader.assign(&[(partition.clone(), StartOffset::Beginning)]).unwrap();
        let end = reader.end_offsets(std::slice::from_ref(&partition), SECOND).await.unwrap()[0];
        let (mut batch, mut found) = (ReadBatch::default(), Vec::new());
        while reader.position(&partition).unwrap_or(0) < end {
            reader.read(&mut batch, 1000, SECOND).await.unwrap();
            found.extend(batch.records.iter().map(|record| record.timestamp));
        }
        found
    }

    /// Returns the average, maximum and minimum size of the committed transactions.
    fn transaction_sizes(&self) -> Vec<f64> {
        let text = self.metrics.render().unwrap();
        let sizes = text.lines().filter(|line| line.starts_with("kafka_connect_source_task_transaction_size_"));
        sizes.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
    }

    async fn until_all_are_committed(&self) {
        self.until_committed(0..self.end.load(Ordering::SeqCst)).await;
    }

    async fn until_committed(&self, numbers: impl Iterator<Item = i64>) {
        let numbers: Vec<i64> = numbers.collect();
        let waits = async {
            while self.committed().await.len() < numbers.len() {
                advance(SECOND / 100).await;
            }
        };
        timeout(TIMEOUT, waits).await.expect("all numbers are committed");
        assert_eq!(self.committed().await, numbers, "{}", self.name);
        assert!(!self.had_early_commit_call.load(Ordering::SeqCst), "{}", self.name);
    }
}

impl TaskRun {
    fn start(mut runner: SourceTaskRunner, directive: watch::Sender<Directive>) -> TaskRun {
        let delivery = runner.delivery.clone();
        let runner = tokio::spawn(async move {
            let run_result = runner.run().await;
            runner.finish(run_result, NOT_PANICKED).await
        });

        TaskRun { delivery, directive, runner }
    }

    async fn stop(self) -> Result<(), Failure> {
        self.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
        timeout(TIMEOUT, self.runner).await.expect("the runner ends").unwrap()
    }
}

/// Advances the paused clock.
async fn advance(time: Duration) {
    sleep(time).await;
}

/// Ends each transaction when its interval has elapsed.
async fn run_offset_committer(delivery: Arc<Delivery>, offsets: Arc<ConnectorOffsets>) {
    loop {
        delivery.wait_until_transaction_due().await;
        // The runner also sees any failure.
        drop(flush_offsets(&delivery, &offsets, SECOND).await);
        advance(SECOND / 100).await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_batch_is_committed_before_commit_record() {
    let cluster = TestCluster::new("transactions-batch".into(), 3 * BATCH).await;
    let run = cluster.start(TransactionBoundary::Poll);
    cluster.until_all_are_committed().await;
    run.stop().await.unwrap();
    assert_eq!(cluster.committed_records.load(Ordering::SeqCst) as i64, 3 * BATCH);
    let run = cluster.start(TransactionBoundary::Poll);
    cluster.end.fetch_add(1, Ordering::SeqCst);
    cluster.until_all_are_committed().await;
    run.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn offset_without_a_record_is_committed_early_only_while_a_table_awaits_its_rows() {
    let cluster = TestCluster::new("transactions-backfill".into(), 0).await;
    *cluster.reached.lock().unwrap() = Some(7);

    let run = cluster.start(TransactionBoundary::Poll);
    advance(5 * SECOND).await;
    assert_eq!(cluster.offset().await, None);

    cluster.registration.metrics().health().tables().set("orders", TableStatus::new(TableState::Pending));
    advance(5 * SECOND).await;
    assert_eq!(cluster.offset().await, Some(7));
    run.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn interval_or_pause_ends_a_multi_batch_transaction() {
    let cluster = TestCluster::new("transactions-interval".into(), 3 * BATCH).await;
    let run = cluster.start(TransactionBoundary::Interval(10 * SECOND));
    advance(5 * SECOND).await;
    assert!(run.delivery.can_end_transaction() && cluster.committed().await.is_empty(), "the transaction is open");
    let started_at = Instant::now();
    run.delivery.wait_until_transaction_due().await;
    assert!((4 * SECOND..6 * SECOND).contains(&started_at.elapsed()), "{:?}", started_at.elapsed());
    assert_eq!(flush_offsets(&run.delivery, &cluster.offsets, SECOND).await.unwrap(), 1);
    cluster.until_all_are_committed().await;
    cluster.end.fetch_add(2, Ordering::SeqCst);
    advance(SECOND).await;
    run.directive.send_replace(Directive::Pause);
    let paused = Instant::now();
    cluster.until_all_are_committed().await;
    assert!(paused.elapsed() < 5 * SECOND, "{:?}", paused.elapsed());
    run.stop().await.unwrap();
    assert_eq!(cluster.transaction_sizes(), [8.5, 15.0, 2.0]);
}

/// A task is told of acknowledgements only when the transaction commits, and a Java task stops polling when too many
/// are outstanding. The transaction must therefore end early, before its interval does.
#[tokio::test(start_paused = true)]
async fn interval_transaction_ends_early_at_deferred_ack_limit() {
    let cluster = TestCluster::new("transactions-untold".into(), 0).await;
    let (mut runner, _directive) = cluster.runner(TransactionBoundary::Interval(TIMEOUT));
    assert!(runner.prepare_offsets().await.unwrap());
    runner.delivery.set_ack_listener(Arc::<TaskScript>::default());
    runner.send((0..30_000).map(numbered).collect(), Default::default()).await.unwrap();
    while !runner.delivery.is_idle() {
        advance(SECOND / 100).await;
        runner.delivery.process_acks_and_send().unwrap();
    }
    assert!(runner.delivery.is_full());
    assert_eq!(flush_offsets(&runner.delivery, &cluster.offsets, SECOND).await.unwrap(), 1);
    assert!(!runner.delivery.is_full(), "the acknowledgements were delivered to the task");
}

impl TestCluster {
    /// Starts another producer with an open transaction in all partitions of the offsets topic.
    async fn other_producer(&self) -> Arc<dyn TransactionalWriter> {
        let other_producer = self.backend.transactional_writer(&ClientSettings::new(), "other", SECOND).await.unwrap();
        let in_partition = |partition| ProducerRecord {
            partition: Some(partition),
            ..ProducerRecord::keyed("offsets", r#"["other",{}]"#, None)
        };
        other_producer.begin().unwrap();
        other_producer.send(&[0, 1, 2].map(in_partition)).await.unwrap();
        other_producer
    }
}

/// The task's offset comes after a record of another producer's open transaction, so a `read_committed` reader cannot
/// see it yet.
#[tokio::test(start_paused = true)]
async fn task_waits_until_its_offset_is_readable() {
    let cluster = TestCluster::new("transactions-neighbour".into(), 0).await;
    let run = cluster.start(TransactionBoundary::Poll);
    advance(SECOND).await;
    let other_producer = cluster.other_producer().await;
    cluster.end.fetch_add(BATCH, Ordering::SeqCst);
    cluster.until_all_are_committed().await;
    run.stop().await.unwrap();
    let run = cluster.start(TransactionBoundary::Poll);
    cluster.end.fetch_add(1, Ordering::SeqCst);
    advance(SECOND).await;
    assert_eq!(cluster.committed().await.len() as i64, BATCH);
    other_producer.commit(SECOND).await.unwrap();
    cluster.until_all_are_committed().await;
    run.stop().await.unwrap();
}

/// The task's worker has lost its lease, and another worker runs the task.
#[tokio::test(start_paused = true)]
async fn suspended_task_does_not_fence_the_new_owner() {
    let cluster = TestCluster::new("transactions-suspended".into(), 0).await;
    // The open transaction makes every attempt fail.
    let _other_producer = cluster.other_producer().await;
    let run = cluster.start(TransactionBoundary::Poll);
    advance(SECOND).await;
    run.directive.send_replace(Directive::Suspend);
    let new_owner =
        cluster.backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, SECOND).await.unwrap();
    new_owner.begin().unwrap();
    new_owner.send(&[ProducerRecord::keyed("t", "key", None)]).await.unwrap();
    advance(3 * OPEN_TRANSACTIONS_TIMEOUT).await;
    new_owner.commit(SECOND).await.expect("the new owner was not fenced");
    run.stop().await.unwrap();
}

/// Simulates a task whose thread keeps running after its actor has abandoned it. Another worker holds the task by then.
#[tokio::test(start_paused = true)]
async fn abandoned_task_does_not_retry_acquiring_its_id() {
    let cluster = TestCluster::new("transactions-abandoned".into(), 0).await;
    let (mut runner, _directive) = cluster.runner(TransactionBoundary::Poll);
    runner.delivery.revoke();
    let opened = timeout(TIMEOUT, runner.prepare_offsets()).await.expect("the task gives up");
    assert_eq!(opened.unwrap_err().message, BackendError::Revoked.to_string());
}

#[tokio::test(start_paused = true)]
async fn transaction_that_timed_out_ending_becomes_due_again() {
    let cluster = TestCluster::new("transactions-late".into(), BATCH).await;
    let faults = memory::faults(&cluster.name);
    faults.hold_acks(true);
    let run = cluster.start(TransactionBoundary::Interval(SECOND));
    run.delivery.wait_until_transaction_due().await;
    let due_again = async {
        // Wait until the transaction is ending, with its outcome still unknown.
        advance(SECOND / 2).await;
        timeout(30 * SECOND, run.delivery.wait_until_transaction_due()).await
    };
    let (ended, due) = tokio::join!(flush_offsets(&run.delivery, &cluster.offsets, SECOND), due_again);
    assert!(ended.is_err() && due.is_ok(), "{ended:?}, {due:?}");
    faults.hold_acks(false);
    flush_offsets(&run.delivery, &cluster.offsets, SECOND).await.unwrap();
    cluster.until_all_are_committed().await;
    run.stop().await.unwrap();
}

/// The brokers go down while the offsets are being added to the transaction.
#[tokio::test(start_paused = true)]
async fn stop_does_not_wait_for_a_stuck_commit() {
    let cluster = TestCluster::new("transactions-stuck".into(), BATCH).await;
    let faults = memory::faults(&cluster.name);
    faults.delay_appends(SECOND);
    let run = cluster.start(TransactionBoundary::Poll);
    advance(3 * SECOND / 2).await;
    assert!(run.delivery.can_end_transaction(), "the transaction's offsets are in flight");
    faults.set_down(true);
    let started_at = Instant::now();
    run.stop().await.unwrap();
    assert!(started_at.elapsed() < 5 * SECOND, "{:?}", started_at.elapsed());
    faults.set_down(false);
    let run = cluster.start(TransactionBoundary::Poll);
    cluster.until_all_are_committed().await;
    run.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn task_boundaries_can_split_and_span_batches() {
    let cluster = TestCluster::new("transactions-of-the-task".into(), 4 * TASK_TRANSACTION_SIZE + 2).await;
    let expected_up_to = |end: i64| (0..end).filter(|number| number / TASK_TRANSACTION_SIZE % 2 == 0);
    let run = cluster.start(TransactionBoundary::Task);
    cluster.until_committed(expected_up_to(4 * TASK_TRANSACTION_SIZE)).await;
    while cluster.offset().await != Some(4 * TASK_TRANSACTION_SIZE) {
        advance(SECOND / 100).await;
    }
    run.directive.send_replace(Directive::Pause);
    advance(SECOND).await;
    assert_eq!(
        flush_offsets(&run.delivery, &cluster.offsets, SECOND).await.unwrap(),
        0,
        "the next transaction has not ended"
    );
    run.stop().await.unwrap();
    cluster.end.fetch_add(TASK_TRANSACTION_SIZE, Ordering::SeqCst);
    let run = cluster.start(TransactionBoundary::Task);
    cluster.until_committed(expected_up_to(5 * TASK_TRANSACTION_SIZE)).await;
    run.stop().await.unwrap();
    assert_eq!(cluster.transaction_sizes(), [TASK_TRANSACTION_SIZE as f64; 3], "aborted transactions are not counted");
}

/// If the pending record joined the aborted transaction, it would be lost while its offset was committed.
#[tokio::test(start_paused = true)]
async fn record_pending_at_stop_is_not_aborted_with_previous_transaction() {
    let cluster = TestCluster::new("transactions-stopped-within-a-batch".into(), 0).await;
    let (mut runner, directive) = cluster.runner(TransactionBoundary::Task);
    assert!(runner.prepare_offsets().await.unwrap());
    let records = [0, 1, 2].map(numbered).into();
    let mut polled = PolledBatch::new(records, [(2, TransactionEnd::Abort)].into(), Default::default());
    runner.send_until_boundary(&mut polled).await.unwrap();
    directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    assert!(runner.send_remaining(polled).await.unwrap());
    runner.finish(Ok(()), NOT_PANICKED).await.unwrap();
    assert_eq!(
        (cluster.offset().await, cluster.committed().await),
        (Some(2), vec![]),
        "the third record will be read again"
    );
}

#[tokio::test(start_paused = true)]
async fn task_that_loses_its_id_or_a_record_fails_and_can_restart() {
    let cluster = TestCluster::new("transactions-lost".into(), BATCH).await;
    let faults = memory::faults(&cluster.name);
    let run = cluster.start(TransactionBoundary::Interval(TIMEOUT));
    advance(SECOND).await;
    let fencing_producer =
        cluster.backend.transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, SECOND).await.unwrap();
    cluster.end.fetch_add(1, Ordering::SeqCst);
    let failure =
        timeout(TIMEOUT, run.runner).await.expect("the task detects that it was fenced").unwrap().unwrap_err();
    assert!(failure.restartable_cause.is_some(), "{failure:?}");
    drop(fencing_producer);
    faults.reject_appends(1, BackendError::Rejected("it is bad".into()));
    let run = cluster.start(TransactionBoundary::Poll);
    let failure = timeout(TIMEOUT, run.runner).await.expect("the task fails").unwrap().unwrap_err();
    assert!(failure.restartable_cause.is_none() && failure.message.contains("it is bad"), "{failure:?}");
    faults.reject_appends(1, BackendError::BatchTooLarge("too many records".into()));
    let run = cluster.start(TransactionBoundary::Poll);
    let failure = timeout(TIMEOUT, run.runner).await.expect("the task fails").unwrap().unwrap_err();
    assert!(failure.restartable_cause.is_some() && failure.message.contains("smaller batches"), "{failure:?}");
    assert!(cluster.committed().await.is_empty());
    let run = cluster.start(TransactionBoundary::Poll);
    cluster.until_all_are_committed().await;
    run.stop().await.unwrap();
}

/// The transaction can only be aborted, and the task handles it like any other lost transaction.
#[tokio::test(start_paused = true)]
async fn abortable_commit_error_is_not_retried() {
    let cluster = TestCluster::new("transactions-abortable".into(), BATCH).await;
    let fail_commits =
        |count, error| memory::faults(&cluster.name).fail_requests(Request::CommitTransaction, count, error);
    fail_commits(2, BackendError::Abortable("the brokers have forgotten the id".into()));
    let started_at = Instant::now();
    let run = cluster.start(TransactionBoundary::Poll);
    let failure = timeout(TIMEOUT, run.runner).await.expect("the task fails").unwrap().unwrap_err();
    assert!(failure.restartable_cause.is_some() && failure.message.contains("forgotten the id"), "{failure:?}");
    assert!(started_at.elapsed() < SECOND, "{:?}", started_at.elapsed());
    fail_commits(2, BackendError::Retriable("no answer".into()));
    let run = cluster.start(TransactionBoundary::Poll);
    cluster.until_all_are_committed().await;
    run.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_record_is_committed_once_under_random_failures() {
    for seed in 0..SCENARIOS {
        let mut random = fastrand::Rng::with_seed(seed);
        let cluster = TestCluster::new(format!("transactions-history-{seed}"), 0).await;
        let faults = memory::faults(&cluster.name);
        faults.delay_appends(Duration::from_millis(random.u64(0..10)));
        *cluster.poll_time.lock().unwrap() = Duration::from_millis(random.u64(0..3) * 5);
        cluster.waits_in_poll.store(random.bool(), Ordering::SeqCst);
        for _ in 0..RUNS_PER_SCENARIO {
            cluster.end.fetch_add(random.i64(1..50), Ordering::SeqCst);
            let boundary =
                if random.bool() { TransactionBoundary::Poll } else { TransactionBoundary::Interval(SECOND / 20) };
            let run = cluster.start(boundary);
            let committer = tokio::spawn(run_offset_committer(run.delivery.clone(), cluster.offsets.clone()));
            advance(Duration::from_millis(random.u64(0..200))).await;
            match random.u8(0..4) {
                // Simulates a killed process.
                0 => run.runner.abort(),
                1 => faults.reject_appends(1, BackendError::Retriable("no answer".into())),
                // Simulates another worker taking over. This run is fenced, but keeps going until it notices.
                2 => drop(
                    cluster
                        .backend
                        .transactional_writer(&ClientSettings::new(), TRANSACTIONAL_ID, SECOND)
                        .await
                        .unwrap(),
                ),
                _ => _ = run.directive.send_replace(Directive::Stop { deadline: Instant::now(), commit: true }),
            }
            advance(Duration::from_millis(random.u64(0..100))).await;
            // A count of 0 clears the fault, so the error is never used.
            faults.reject_appends(0, BackendError::Purged);
            run.runner.abort();
            committer.abort();
        }
        let run = cluster.start(TransactionBoundary::Poll);
        cluster.until_all_are_committed().await;
        run.stop().await.unwrap();
    }
}
