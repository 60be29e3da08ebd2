//! Defines the name, help text and value of each metric.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use prometheus::proto::MetricType;
use prometheus::proto::MetricType::{COUNTER, GAUGE};

use super::TaskKind::{self, Sink, Source};
use super::{TaskMetrics, TaskState, WorkerMetrics};

/// A metric with the labels `connector` and `task`.
pub(super) struct TaskSeries {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) kind: MetricType,
    /// The kind of task that has this metric; `None` means all kinds.
    pub(super) task_kind: Option<TaskKind>,
    pub(super) value: fn(&TaskMetrics) -> u64,
}

/// A metric without labels, computed from the worker metrics, the task count and the current time. It is omitted if the
/// value is `None`.
pub(super) struct WorkerSeries {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) kind: MetricType,
    pub(super) value: fn(&WorkerMetrics, usize, Instant) -> Option<u64>,
}

/// The name and help text of a metric with the label `outcome`.
pub(super) const GOSSIP_DATAGRAMS: (&str, &str) = (
    "kafka_connect_worker_gossip_datagrams_total",
    "Gossip datagrams and messages by outcome. In a healthy network only received, sent and silenced increase.",
);

/// The name and help text of a metric with the labels `connector` and `state`.
pub(super) const CONNECTOR_TASKS: (&str, &str) =
    ("kafka_connect_worker_connector_task_count", "Tasks of the connector on this worker by state.");

/// The name and help text of a metric with the labels `connector` and `phase`.
pub(super) const AUTOMATIC_RESTARTS: (&str, &str) = (
    "kafka_connect_worker_connector_automatic_restart_total",
    "Automatic restarts of the connector or its tasks on this worker, with or without restart.policy. The phase is \
     the callback that failed, such as poll, put or start. They also count in the other restart totals.",
);

/// The name and help text of a metric with the label `connector`.
pub(super) const RESTARTS_WAITING: (&str, &str) = (
    "kafka_connect_worker_connector_restart_waiting_count",
    "Failed units (the connector instance and its tasks) that wait for an automatic restart on this worker.",
);

/// The name and help text of a metric with the label `connector`.
pub(super) const OPEN_BREAKERS: (&str, &str) = (
    "kafka_connect_worker_connector_restart_breaker_open_count",
    "Units of the connector on this worker that have failed too often to be restarted automatically.",
);

/// The name and help text of a metric with the labels `connector`, `task` and `status`.
pub(super) const TASK_STATUS: (&str, &str) =
    ("kafka_connect_connector_task_status", "Always 1; the label holds the current status of the task.");

/// The name and help text of a metric with the labels `connector`, `task` and `cause`.
pub(super) const TASK_STALL: (&str, &str) = (
    "kafka_connect_connector_task_stall_ms",
    "Time in ms for which the task has made no progress, by cause. Absent while the task is making progress or has \
     no pending work.",
);

/// The name and help text of a metric with the labels `connector`, `task`, `topic` and `partition`.
pub(super) const RECORDS_LAG: (&str, &str) = (
    "kafka_connect_sink_task_records_lag",
    "Records between the position of the sink task and the end of the partition. Measured from the committed offset \
     if the task is not running.",
);

/// Gauges with the `connector` label: name, help text, and the task states to count. Suspended tasks count as running,
/// as in the REST API.
pub(super) const TASK_COUNTS: &[(&str, &str, &[TaskState])] = &[
    ("kafka_connect_worker_connector_total_task_count", "Tasks of the connector on this worker.", &TaskState::ALL),
    (
        "kafka_connect_worker_connector_running_task_count",
        "Tasks of the connector on this worker that are running, or suspended because the worker has no lease.",
        &[TaskState::Running, TaskState::Suspended],
    ),
    (
        "kafka_connect_worker_connector_paused_task_count",
        "Tasks of the connector on this worker that are paused.",
        &[TaskState::Paused],
    ),
    (
        "kafka_connect_worker_connector_failed_task_count",
        "Tasks of the connector on this worker that have failed.",
        &[TaskState::Failed],
    ),
    (
        "kafka_connect_worker_connector_unassigned_task_count",
        "Tasks of the connector on this worker that have not started yet.",
        &[TaskState::Unassigned],
    ),
    (
        "kafka_connect_worker_connector_restarting_task_count",
        "Always 0, because a restarting task is counted as unassigned.",
        &[TaskState::Restarting],
    ),
    ("kafka_connect_worker_connector_destroyed_task_count", "Always 0, because a deleted task has no metrics.", &[]),
];

/// A gauge with the `connector` and `task` labels that is computed at scrape time. It is omitted if the value is
/// `None`.
pub(super) struct ComputedSeries {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    /// The kind of task that has this metric; `None` means all kinds.
    pub(super) task_kind: Option<TaskKind>,
    pub(super) value: fn(&TaskMetrics, Instant) -> Option<f64>,
}

/// Builds a table of metrics. Each row holds the task kind, the name without the `kafka_connect_` prefix, the value
/// function and the help text.
macro_rules! computed_series {
    ($($task_kind:expr, $name:literal, $value:expr, $help:literal;)+) => {
        &[$(ComputedSeries { name: concat!("kafka_connect_", $name), help: $help, task_kind: $task_kind, value: $value }),+]
    };
}

pub(super) const COMPUTED_SERIES: &[ComputedSeries] = computed_series! {
    Some(Source), "source_task_source_record_active_count", |task, _| Some(task.active() as f64),
        "Records polled and not yet acknowledged. It stays high if Kafka or a transformation is slower than the \
         source.";
    Some(Sink), "sink_task_sink_record_active_count", |task, _| Some(task.active() as f64),
        "Records consumed and not yet committed, which a crash would deliver again. It drops at each commit, every \
         offset.flush.interval.ms.";
    Some(Sink), "sink_task_lag_seconds", |task, _| Some(task.lag()?.age?.as_millis() as f64 / 1000.0),
        "Age of the oldest record that the sink task has not written, or 0 if there is none.";
    Some(Source), "source_task_poll_batch_avg_time_ms", |task, now| task.batch_durations.average(now),
        "Average duration in ms of the polls that returned records in the last 2 to 4 minutes.";
    Some(Source), "source_task_poll_batch_max_time_ms", |task, now| task.batch_durations.longest(now),
        "Maximum duration in ms of the polls that returned records in the last 2 to 4 minutes.";
    Some(Sink), "sink_task_put_batch_avg_time_ms", |task, now| task.batch_durations.average(now),
        "Average duration in ms of the successful puts in the last 2 to 4 minutes.";
    Some(Sink), "sink_task_put_batch_max_time_ms", |task, now| task.batch_durations.longest(now),
        "Maximum duration in ms of the successful puts in the last 2 to 4 minutes.";
    None, "connector_task_offset_commit_avg_time_ms", |task, now| task.offset_commit_durations.average(now),
        "Average duration in ms of the successful offset commits in the last 2 to 4 minutes.";
    None, "connector_task_offset_commit_max_time_ms", |task, now| task.offset_commit_durations.longest(now),
        "Maximum duration in ms of the successful offset commits in the last 2 to 4 minutes.";
    Some(Source), "source_task_transaction_size_min", |task, _| Some(task.transactions.get()?.smallest as f64),
        "Records in the smallest transaction that the task has committed.";
    Some(Source), "source_task_transaction_size_max", |task, _| Some(task.transactions.get()?.largest as f64),
        "Records in the largest transaction that the task has committed.";
    Some(Source), "source_task_transaction_size_avg", |task, _| Some(task.transactions.get()?.average()),
        "Average number of records in the transactions that the task has committed.";
};

/// Builds a table of metrics. Each row holds the metric type, the task kind, the name without the `kafka_connect_`
/// prefix, the field of [`TaskMetrics`] and the help text.
macro_rules! task_series {
    ($($kind:ident $task_kind:expr, $name:literal, $($field:ident).+, $help:literal;)+) => {
        &[$(TaskSeries {
            name: concat!("kafka_connect_", $name),
            help: $help,
            kind: $kind,
            task_kind: $task_kind,
            value: |task| task.$($field).+.load(Relaxed),
        }),+]
    };
}

pub(super) const TASK_SERIES: &[TaskSeries] = task_series! {
    COUNTER Some(Source), "source_task_source_record_poll_total", records_read,
        "Records that the task polled.";
    COUNTER Some(Source), "source_task_source_record_write_total", records_written,
        "Records that Kafka acknowledged.";
    COUNTER Some(Source), "source_task_source_record_write_bytes_total", bytes_written,
        "Bytes of keys and values that Kafka acknowledged. For a mirror that copies whole batches, the bytes of the \
         batches.";
    COUNTER Some(Sink), "sink_task_sink_record_read_total", records_read,
        "Records consumed from Kafka.";
    COUNTER Some(Sink), "sink_task_sink_record_read_bytes_total", bytes_read,
        "Bytes of keys and values consumed from Kafka.";
    COUNTER Some(Sink), "sink_task_sink_record_send_total", records_written,
        "Records that put accepted.";
    COUNTER None, "connector_task_offset_commit_success_total", offset_commits_succeeded,
        "Offset commits that succeeded. An idle source counts at most one for each poll.";
    COUNTER None, "connector_task_offset_commit_failure_total", offset_commits_failed,
        "Offset commits that failed or timed out.";
    GAUGE None, "connector_task_offset_commit_last_time_ms", offset_commit_last_ms,
        "Duration of the last offset commit in ms. For a sink, this includes the flush.";
    COUNTER None, "task_error_record_errors_total", errors.errors,
        "Skipped records plus task failures. A record that fails the task counts once.";
    COUNTER None, "task_error_record_failures_total", errors.failures,
        "Failed attempts: record errors, attempts that were retried, and records that a sink task could not write.";
    COUNTER None, "task_error_records_skipped_total", errors.skipped,
        "Records skipped under errors.tolerance=all, including those that a sink task reported as bad.";
    COUNTER None, "task_error_retries_total", errors.retries,
        "Failed attempts that were retried.";
    COUNTER None, "task_error_errors_logged_total", errors.logged,
        "Record errors that were logged because errors.log.enable is set.";
    COUNTER None, "task_error_deadletterqueue_produce_requests_total", errors.dead_letters,
        "Records sent to the dead letter queue.";
    COUNTER None, "task_error_deadletterqueue_produce_failures_total", errors.dead_letter_failures,
        "Records that could not be written to the dead letter queue.";
    GAUGE None, "task_error_last_error_timestamp_ms", errors.last_error_ms,
        "Time of the last error in ms since the Unix epoch, or 0 if there has been none.";
    // Aliases under the names that JMX exporters produce for a Java worker.
    GAUGE None, "task_error_total_record_failures", errors.failures,
        "Alias of task_error_record_failures_total.";
    GAUGE None, "task_error_total_record_errors", errors.errors,
        "Alias of task_error_record_errors_total.";
    GAUGE None, "task_error_total_records_skipped", errors.skipped,
        "Alias of task_error_records_skipped_total.";
    GAUGE None, "task_error_total_retries", errors.retries,
        "Alias of task_error_retries_total.";
    GAUGE None, "task_error_total_errors_logged", errors.logged,
        "Alias of task_error_errors_logged_total.";
    GAUGE None, "task_error_deadletterqueue_produce_requests", errors.dead_letters,
        "Alias of task_error_deadletterqueue_produce_requests_total.";
    GAUGE None, "task_error_deadletterqueue_produce_failures", errors.dead_letter_failures,
        "Alias of task_error_deadletterqueue_produce_failures_total.";
    GAUGE None, "task_error_last_error_timestamp", errors.last_error_ms,
        "Alias of task_error_last_error_timestamp_ms.";
};

/// Builds a table of metrics. Each row holds the metric type, the name without the `kafka_connect_` prefix, the value
/// function and the help text.
macro_rules! worker_series {
    ($($kind:ident $name:literal, $value:expr, $help:literal;)+) => {
        &[$(WorkerSeries { name: concat!("kafka_connect_", $name), help: $help, kind: $kind, value: $value }),+]
    };
}

pub(super) const WORKER_SERIES: &[WorkerSeries] = worker_series! {
    GAUGE "worker_connector_count", |w, _, _| Some(w.connectors.load(Relaxed)),
        "Connectors that run on this worker.";
    GAUGE "worker_task_count", |_, tasks, _| Some(tasks as u64),
        "Tasks that run on this worker.";
    GAUGE "coordinator_assigned_connectors", |w, _, _| Some(w.connectors.load(Relaxed)),
        "Alias of worker_connector_count.";
    GAUGE "coordinator_assigned_tasks", |_, tasks, _| Some(tasks as u64),
        "Alias of worker_task_count.";
    COUNTER "worker_connector_startup_attempts_total", |w, _, _| Some(w.connector_starts.attempts.load(Relaxed)),
        "Attempts to start a connector.";
    COUNTER "worker_connector_startup_failure_total", |w, _, _| Some(w.connector_starts.failures.load(Relaxed)),
        "Failed attempts to start a connector.";
    COUNTER "worker_task_startup_attempts_total", |w, _, _| Some(w.task_starts.attempts.load(Relaxed)),
        "Attempts to start a task.";
    COUNTER "worker_task_startup_failure_total", |w, _, _| Some(w.task_starts.failures.load(Relaxed)),
        "Failed attempts to start a task.";
    COUNTER "worker_connector_restart_total", |w, _, _| Some(w.connector_starts.restarts.load(Relaxed)),
        "Connector restarts, that is, every start after the first.";
    COUNTER "worker_task_restart_total", |w, _, _| Some(w.task_starts.restarts.load(Relaxed)),
        "Task restarts, that is, every start after the first.";
    GAUGE "worker_suspended", |w, _, _| Some(u64::from(w.suspended.load(Relaxed))),
        "1 while the worker has no lease and its tasks are suspended.";
    GAUGE "worker_zombie_thread_count", |w, _, _| Some(w.zombie_threads.load(Relaxed)),
        "Threads blocked in a plugin callback that timed out. GET /cluster lists them.";
    GAUGE "worker_lease_age_ms", |w, _, now| w.lease_age_ms(now),
        "Time in ms since the lease was last renewed. It keeps growing during an extended lease. Absent until the \
         first lease is acquired.";
    GAUGE "worker_herder_queue_length", |w, _, _| Some(w.herder_queue_length.load(Relaxed)),
        "REST requests that the worker has not started processing.";
};
