//! Refreshes the lag of all sink tasks of a worker when metrics are scraped.
//!
//! A fetch response carries the end offset of its partition, but a slow, paused or failed task fetches nothing. The
//! worker therefore requests the end offsets of all partitions together. The lag of a running task is measured from its
//! position. Any other task is "inactive". It would resume at its group's committed offsets, so its lag is measured
//! from there, as in `kafka-consumer-groups.sh`.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::{Arc, Weak};
use std::time::Duration;

use connect_api::TopicPartition;
use connect_api::sink::Offsets;
use futures_util::future::{BoxFuture, Shared};
use futures_util::{FutureExt, StreamExt, stream};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use crate::delivery::with_deadline;
use crate::oldest_records::{SinkReaderSettings, date_unwritten_records};
use crate::sink::{LogBound, OffsetReset};
use crate::task_partitions::PartitionSelector;
use connect_backend::{Backend, BackendError, ClientSettings, FoundTopic, Isolation, RecordReader};
use connect_metrics::{Metrics, TaskMetrics};
use connect_storage::sink_positions::GroupClients;

/// The shortest time between two refreshes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// How long each step of a refresh may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// A failed offset request is retried in halves. These are the timeouts for one retry and for all retries together.
const RETRY_TIMEOUT: Duration = Duration::from_millis(500);
const TOTAL_RETRY_TIMEOUT: Duration = Duration::from_secs(8);

/// How long a scrape waits for a refresh. A slower refresh finishes in the background, and the next scrape shows its
/// result.
const SCRAPE_WAIT: Duration = Duration::from_secs(2);

/// The maximum number of concurrent requests for committed offsets.
const GROUP_REQUESTS_MAX: usize = 16;

/// The maximum number of logins whose sinks are refreshed concurrently.
const LOGINS_MAX: usize = 8;

/// A sink task registered with the lag monitor.
#[derive(Clone)]
pub struct MonitoredSink {
    /// The task's metrics. The task is monitored for as long as its metrics exist, which includes the time after a
    /// failure.
    pub metrics: Weak<TaskMetrics>,
    pub selection: Arc<PartitionSelector>,
    /// The task's consumer group.
    pub group: String,
    /// Where the task starts in a partition without a committed offset.
    pub reset: OffsetReset,
    /// The settings and isolation level of the task's consumer.
    pub reader: SinkReaderSettings,
    /// The clients of the task, because the worker itself may have no rights on its group and topics.
    pub clients: GroupClients,
}

/// Keeps the lag metric of a worker's sink tasks current.
pub struct LagMonitor {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sinks: Vec<MonitoredSink>,
    /// The start time and completion future of the latest refresh.
    latest: Option<(Instant, Shared<BoxFuture<'static, ()>>)>,
}

impl LagMonitor {
    /// Creates a monitor that [`Metrics::refresh`] triggers until the monitor is dropped.
    pub fn new(metrics: &Metrics) -> Arc<Self> {
        let monitor = Arc::new(LagMonitor { state: Mutex::default() });
        let weak = Arc::downgrade(&monitor);
        metrics.set_refresh_callback(move || match weak.upgrade().and_then(|monitor| monitor.start_if_due()) {
            Some(completion) => timeout(SCRAPE_WAIT, completion).map(drop).boxed(),
            None => ready(()).boxed(),
        });
        monitor
    }

    pub fn add(&self, sink: MonitoredSink) {
        let sinks = &mut self.lock().sinks;
        // Remove stopped tasks before the list grows. This bounds its size even if the worker is never scraped, at
        // constant amortized cost.
        if sinks.len() == sinks.capacity() {
            sinks.retain(|sink| sink.metrics.strong_count() > 0);
        }
        sinks.push(sink);
    }

    /// Starts a refresh unless the latest one is recent or still running. Returns the completion future of the latest
    /// refresh.
    fn start_if_due(&self) -> Option<Shared<BoxFuture<'static, ()>>> {
        let State { sinks, latest } = &mut *self.lock();
        sinks.retain(|sink| sink.metrics.strong_count() > 0);
        let is_due = latest.as_ref().is_none_or(|(started_at, completion)| {
            started_at.elapsed() >= REFRESH_INTERVAL && completion.clone().now_or_never().is_some()
        });
        if is_due && !sinks.is_empty() {
            let task = tokio::spawn(refresh_all(sinks.clone()).boxed());
            *latest = Some((Instant::now(), task.map(drop).boxed().shared()));
        }
        latest.as_ref().map(|(_, completion)| completion.clone())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// What a refresh needs to know about one task to compute its lag.
struct TaskLagInput {
    metrics: Arc<TaskMetrics>,
    partitions: Vec<TopicPartition>,
    /// Where an inactive task would resume.
    resume_at: Vec<(TopicPartition, i64)>,
    /// Partitions of an inactive task that have no committed offset, and would be read from their beginning.
    from_beginning: Vec<TopicPartition>,
}

/// Refreshes the sinks of each login together.
async fn refresh_all(sinks: Vec<MonitoredSink>) {
    let mut logins: Vec<(Arc<dyn Backend>, Vec<MonitoredSink>)> = Vec::new();

    for sink in sinks {
        match logins.iter_mut().find(|(backend, _)| Arc::ptr_eq(backend, &sink.clients.backend)) {
            Some((_, sinks)) => sinks.push(sink),
            None => logins.push((sink.clients.backend.clone(), vec![sink])),
        }
    }

    let refreshes: Vec<_> = logins.into_iter().map(|(backend, sinks)| refresh(backend, sinks).boxed()).collect();
    stream::iter(refreshes).buffer_unordered(LOGINS_MAX).collect::<()>().await;
}

async fn refresh(backend: Arc<dyn Backend>, sinks: Vec<MonitoredSink>) {
    let (mut tasks, mut inactive, mut readers) = (Vec::new(), Vec::new(), Vec::new());
    for sink in sinks {
        let Some(metrics) = sink.metrics.upgrade() else { continue };
        readers.push((sink.reader.clone(), metrics.clone()));
        match metrics.consumed_partitions() {
            Some(partitions) => {
                tasks.push(TaskLagInput { metrics, partitions, resume_at: Vec::new(), from_beginning: Vec::new() });
            }
            None => inactive.push((sink, metrics)),
        }
    }
    tasks.extend(inactive_task_inputs(&backend, inactive).await);
    // The end is the high watermark for every isolation level, as in Kafka's tools.
    let Ok(mut reader) = backend.reader(&ClientSettings::new(), Isolation::ReadUncommitted) else { return };
    let without_offset = tasks.iter().flat_map(|task| task.from_beginning.iter().cloned()).collect();
    let beginnings = request_offsets(without_offset, &mut *reader, LogBound::Beginning).await;
    let all_partitions = tasks.iter().flat_map(|task| task.partitions.iter().cloned()).collect();
    let ends = request_offsets(all_partitions, &mut *reader, LogBound::End).await;
    for TaskLagInput { metrics, partitions, mut resume_at, from_beginning } in tasks {
        resume_at.extend(
            from_beginning
                .into_iter()
                .filter_map(|partition| beginnings.get(&partition).map(|offset| (partition, *offset))),
        );
        let ends: Vec<_> =
            partitions.iter().map(|partition| (partition.clone(), ends.get(partition).copied())).collect();
        metrics.refresh_lag(&ends, &resume_at);
    }
    date_unwritten_records(&*backend, readers, &ends).await;
}

/// Finds the partitions and committed offsets of tasks that are not running. These are requested from the brokers,
/// because such a task may never have opened a partition.
async fn inactive_task_inputs(
    backend: &Arc<dyn Backend>,
    sinks: Vec<(MonitoredSink, Arc<TaskMetrics>)>,
) -> Vec<TaskLagInput> {
    if sinks.is_empty() {
        return Vec::new();
    }
    let selections: Vec<_> = sinks.iter().map(|(sink, _)| sink.selection.clone()).collect();
    let topics = with_deadline(Instant::now() + STEP_TIMEOUT, find_topics(&**backend, &selections)).await;
    let topics = topics.and_then(Result::ok).unwrap_or_default();
    let deadline = Instant::now() + STEP_TIMEOUT;
    let mut requests = Vec::new();
    for (sink, metrics) in sinks {
        let partitions: Vec<_> = sink.selection.partitions(&topics).into_iter().collect();
        let groups = sink.clients.offsets.clone();
        requests.push(async move {
            let committed = match partitions.is_empty() {
                true => None,
                false => with_deadline(deadline, groups.committed(&sink.group, &partitions)).await.and_then(Result::ok),
            };
            let (mut resume_at, mut from_beginning) = (Vec::new(), Vec::new());
            for (partition, offset) in partitions.iter().cloned().zip(committed.unwrap_or_default()) {
                match offset {
                    Some(offset) => resume_at.push((partition, offset)),
                    None if sink.reset == OffsetReset::Earliest => from_beginning.push(partition),
                    None => {}
                }
            }
            TaskLagInput { metrics, partitions, resume_at, from_beginning }
        });
    }
    stream::iter(requests).buffer_unordered(GROUP_REQUESTS_MAX).collect().await
}

/// Finds the topics that any of these tasks reads.
async fn find_topics(
    backend: &dyn Backend,
    selections: &[Arc<PartitionSelector>],
) -> Result<BTreeMap<String, FoundTopic>, BackendError> {
    let admin = backend.admin();
    let mut names: BTreeSet<String> =
        selections.iter().filter_map(|selection| selection.listed()).flatten().cloned().collect();
    let patterns: Vec<_> = selections.iter().filter(|selection| selection.listed().is_none()).collect();
    if !patterns.is_empty() {
        let all = admin.list_topics().await?.into_keys();
        names.extend(all.filter(|topic| patterns.iter().any(|pattern| pattern.selects(topic))));
    }
    admin.find_topics(&Vec::from_iter(names)).await
}

/// Requests beginning or end offsets. One partition without a leader fails the whole request, so a failed request is
/// retried in halves. The result omits partitions that failed or were not reached before the deadline.
async fn request_offsets(
    partitions: BTreeSet<TopicPartition>,
    reader: &mut dyn RecordReader,
    bound: LogBound,
) -> Offsets {
    let (deadline, mut limit) = (Instant::now() + STEP_TIMEOUT + TOTAL_RETRY_TIMEOUT, STEP_TIMEOUT);
    let (mut result, mut pending) = (Offsets::new(), vec![Vec::from_iter(partitions)]);
    while let Some(mut batch) = pending.pop()
        && !batch.is_empty()
        && Instant::now() < deadline
    {
        match timeout(limit, bound.request(reader, &batch, limit)).await {
            Ok(Ok(offsets)) => result.extend(batch.into_iter().zip(offsets)),
            _ if batch.len() > 1 => pending.extend([batch.split_off(batch.len() / 2), batch]),
            _ => tracing::debug!(partition = %batch[0], "cannot measure the lag: the leader did not respond"),
        }
        limit = RETRY_TIMEOUT;
    }
    result
}
