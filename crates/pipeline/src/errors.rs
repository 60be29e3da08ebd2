//! Handles records that fail in a converter or transformation (KIP-298). Depending on the connector's `errors.*`
//! settings, the record is retried, skipped, or fails the task.
//!
//! [`ErrorSettings::decide`] makes the decision without access to a clock or the record. [`ErrorHandling`] acts on it:
//! it updates metrics, logs the error and writes to the dead letter queue. As in Java, a record that fails the task is
//! also logged and written to the queue.
//!
//! The "chain" is a task's converters and transformations, and each of them is a "step". An "errant record" is one that
//! a sink task reports as bad.

mod dead_letter;
mod failed_step;
mod fault;
mod isolation;
mod oversized;
mod polled;
mod queue;
mod skipped;
mod source_queue;
mod topic;

use std::sync::Arc;
use std::time::Duration;

use connect_api::sink::ErrantRecord;
use connect_api::{SourceRecord, TopicPartition};
use tokio::time::Instant;

pub use self::dead_letter::{DeadLetterHeaders, Origin};
use self::failed_step::FailedStep;
pub(super) use self::fault::Fault;
pub use self::fault::is_outage;
pub use self::isolation::BadRecordIsolation;
pub(super) use self::oversized::OversizedRecordHandler;
pub use self::queue::{DeadLetterQueue, ReaderFactory};
pub use self::skipped::{SkippedRecords, SkippedSummary};
pub use self::source_queue::SourceDeadLetterQueue;
pub use self::topic::DeadLetterSettings;
use super::failure::Failure;
use super::record_error::{ChainStep, RecordError};
use super::replay::Replay;
use connect_backend::ConsumerRecord;
use connect_metrics::TaskMetrics;

/// The delay after the first failed attempt. It doubles with each further attempt.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(300);

/// The maximum number of times that the delay is doubled. By then it exceeds three days.
const DOUBLINGS_MAX: u32 = 20;

/// The minimum delay, even if `errors.retry.delay.max.ms` is 0, so that a step that fails immediately cannot spin.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(1);

/// The class name that Java uses for records reported by a sink task.
const SINK_TASK_CLASS: &str = "org.apache.kafka.connect.sink.SinkTask";

/// A connector's error handling settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorSettings {
    /// Whether to skip records that cannot be converted or transformed (`errors.tolerance=all`). Otherwise the first
    /// such record fails the task.
    pub tolerates: bool,
    /// Whether a record is also skipped when its retries are exhausted (`errors.retriable.tolerance=all`), as in Java.
    pub tolerates_retriable: bool,
    /// How long a step is retried after a retriable error (`errors.retry.timeout`). `None` retries forever.
    pub retry_timeout: Option<Duration>,
    /// The maximum delay between attempts (`errors.retry.delay.max.ms`).
    pub retry_delay_max: Duration,
    /// Whether each failed record is logged (`errors.log.enable`).
    pub log: bool,
    /// Whether the log entry includes the record (`errors.log.include.messages`).
    pub log_records: bool,
}

/// The defaults for a connector without any `errors.*` settings.
impl Default for ErrorSettings {
    fn default() -> Self {
        ErrorSettings {
            tolerates: false,
            tolerates_retriable: false,
            retry_timeout: Some(Duration::ZERO),
            retry_delay_max: Duration::from_secs(60),
            log: false,
            log_records: false,
        }
    }
}

/// What to do after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorAction {
    /// Retry the step after this delay.
    Retry(Duration),
    /// Skip the record.
    Skip,
    /// Fail the task.
    Fail,
}

impl ErrorSettings {
    /// Decides what to do after `failure_count` failed attempts at a step, the first of which was `elapsed` ago.
    /// `jitter` is between 0 and 1 and spreads out the retries of many tasks once the delay has reached its maximum.
    fn decide(&self, fault: Fault, failure_count: u32, elapsed: Duration, jitter: f64) -> ErrorAction {
        let time_left = self.retry_timeout.map_or(Duration::MAX, |timeout| timeout.saturating_sub(elapsed));
        match fault {
            Fault::Environment if !time_left.is_zero() => {
                ErrorAction::Retry(self.retry_delay(failure_count, jitter).min(time_left))
            }
            // With `errors.tolerance=all`, keep retrying past the timeout. The task must not fail, and skipping would
            // drop every record until the outage ends.
            Fault::Environment if self.waits_out_outages() => {
                ErrorAction::Retry(self.retry_delay(failure_count, jitter))
            }
            Fault::Environment | Fault::Record if self.tolerates => ErrorAction::Skip,
            Fault::Environment | Fault::Record | Fault::Configuration => ErrorAction::Fail,
        }
    }

    /// Returns whether an environment fault, such as an outage, is retried even after the retry timeout.
    fn waits_out_outages(&self) -> bool {
        self.tolerates && !self.tolerates_retriable
    }

    fn retry_delay(&self, failure_count: u32, jitter: f64) -> Duration {
        let doubled = connect_backoff::exponential(
            FIRST_RETRY_DELAY,
            failure_count.saturating_sub(1).min(DOUBLINGS_MAX),
            Duration::MAX,
        );
        let wait = match doubled <= self.retry_delay_max {
            true => doubled,
            false => self.retry_delay_max.mul_f64(jitter.clamp(0.0, 1.0)),
        };
        wait.max(RETRY_DELAY_MIN)
    }

    /// Returns whether a step can ever be retried, in which case a copy of the record must be kept for the retry.
    pub(super) fn may_retry(&self) -> bool {
        self.retry_timeout != Some(Duration::ZERO) || self.waits_out_outages()
    }
}

/// Identifies a record within its task. A sink uses the partition index and the offset. A source uses the record's
/// index in its batch.
pub(super) type RecordId = (u32, i64);

/// The failed attempts at one step of one record.
#[derive(Debug, Default)]
pub(super) struct FailedAttempts {
    /// The failing record and step, and the time of the first failure.
    current: Option<(RecordId, ChainStep, Instant)>,
    failure_count: u32,
}

impl FailedAttempts {
    /// Counts a failed attempt. Returns the number of failures and the time of the first. Each step has its own timer.
    fn count(&mut self, record_id: RecordId, step: &ChainStep) -> (u32, Instant) {
        let since = match self.current.take() {
            Some((last_id, last_step, since)) if last_id == record_id && last_step == *step => since,
            _ => {
                self.failure_count = 0;
                Instant::now()
            }
        };
        self.current = Some((record_id, step.clone(), since));
        self.failure_count += 1;
        (self.failure_count, since)
    }
}

/// The plugin class of each step in a chain, for error reports.
#[derive(Debug, Clone, Default)]
pub struct StepClasses {
    pub key: String,
    pub value: String,
    pub header: String,
    /// The transformation classes, in chain order.
    pub transformations: Vec<String>,
}

impl StepClasses {
    fn class_of(&self, step: &ChainStep) -> &str {
        match step {
            ChainStep::Converter("key") => &self.key,
            ChainStep::Converter("header") => &self.header,
            ChainStep::Converter(_) => &self.value,
            ChainStep::Transformation(index, _) => self.transformations.get(*index).map_or("", String::as_str),
        }
    }
}

/// Handles the records of a task that cannot be processed.
pub struct ErrorHandling {
    pub settings: ErrorSettings,
    /// The chain's plugin classes, if log entries or dead letter headers need them.
    pub classes: Option<Box<StepClasses>>,
    /// The dead letter queue of a sink, if configured. Sources use [`SourceDeadLetterQueue`] instead.
    pub queue: Option<Box<DeadLetterQueue>>,
    /// Set when the task is replaying its dead letter queue.
    pub replay: Option<Arc<Replay>>,
    /// Set when a sink task was restarted to find the record that made it fail.
    pub isolation: Option<Box<BadRecordIsolation>>,
    pub metrics: Arc<TaskMetrics>,
    /// The records skipped so far, shared with the worker, which shows them in the status.
    pub skipped: Arc<SkippedRecords>,
}

impl ErrorHandling {
    /// Returns the error handling of a connector without any `errors.*` settings.
    pub fn disabled(metrics: Arc<TaskMetrics>) -> Self {
        let (settings, skipped) = Default::default();
        ErrorHandling { settings, classes: None, queue: None, replay: None, isolation: None, metrics, skipped }
    }

    /// Returns whether the first error simply fails the task, so that no per-record handling is needed.
    pub(super) fn is_disabled(&self) -> bool {
        let ErrorSettings { tolerates, log, .. } = self.settings;
        !(tolerates || log || self.settings.may_retry() || self.queue.is_some() || self.isolation.is_some())
    }

    /// Returns whether a sink task may report errant records (Java: `SinkConnectorConfig.enableErrantRecordReporter`).
    pub(super) fn accepts_errant_records(&self) -> bool {
        self.queue.is_some() || self.settings.log
    }

    /// Decides what to do with a failed record and counts retries. Errors that fail the task are counted when the task
    /// ends. A block fails the task where another record would be skipped.
    pub(super) fn decide(
        &self,
        attempts: &mut FailedAttempts,
        record_id: RecordId,
        record_error: &RecordError,
        is_block: bool,
    ) -> ErrorAction {
        let (failure_count, since) = attempts.count(record_id, &record_error.step);
        let decision = match record_error.step {
            // The error comes from the worker's handling of the plugins' output, not from a plugin. The Java worker
            // also fails in this case.
            ChainStep::Converter("record") => ErrorAction::Fail,
            _ => self.settings.decide(
                Fault::classify(&record_error.error),
                failure_count,
                since.elapsed(),
                fastrand::f64(),
            ),
        };
        if is_block && decision == ErrorAction::Skip {
            return ErrorAction::Fail;
        }

        match (decision, &record_error.step) {
            (ErrorAction::Retry(_), _) => self.metrics.count_retry(),
            (ErrorAction::Skip, ChainStep::Converter(_)) => self.metrics.count_rejected(None),
            (ErrorAction::Skip, ChainStep::Transformation(index, _)) => self.metrics.count_rejected(Some(*index)),
            (ErrorAction::Fail, _) => {}
        }
        decision
    }

    /// Counts and reports a source record that is skipped. `dead_letter_topic` is only named in the report; the caller
    /// sends the dead letter.
    pub(super) fn skip_source_record(
        &self,
        record_error: &RecordError,
        record: &SourceRecord,
        dead_letter_topic: Option<&str>,
    ) {
        self.metrics.count_skipped_record();
        self.metrics.count_rejection_cause(record_error.step.name(), &record_error.error);
        self.skipped
            .add(self.failed_step(record_error).stage, dead_letter_topic, || format!("for {}", record.record.topic));
        self.report_source_record(record_error, record);
    }

    /// Counts and reports a sink record that is skipped.
    pub(super) fn skip_sink_record(
        &self,
        record_error: &RecordError,
        partition: &TopicPartition,
        record: &ConsumerRecord,
    ) -> Result<(), Failure> {
        self.metrics.count_rejection_cause(record_error.step.name(), &record_error.error);
        self.count_skipped(self.failed_step(record_error).stage, partition, record.offset);
        self.report_sink_record(record_error, partition, record)
    }

    fn count_skipped(&self, stage: &str, partition: &TopicPartition, offset: i64) {
        self.metrics.count_skipped_record();
        let dead_letter_topic = self.queue.as_deref().map(DeadLetterQueue::topic);
        self.skipped.add(stage, dead_letter_topic, || format!("{partition} at offset {offset}"));
    }

    /// Logs a source record that failed.
    pub(super) fn report_source_record(&self, record_error: &RecordError, record: &SourceRecord) {
        self.log_source_record(&self.failed_step(record_error), record);
    }

    fn log_source_record(&self, failed: &FailedStep<'_>, record: &SourceRecord) {
        self.log(failed, || match self.settings.log_records {
            true => format!("{record:?}"),
            false => format!("a record for topic {}", record.record.topic),
        });
    }

    /// Logs a sink record that failed and sends it to the dead letter queue, without waiting for the acknowledgement.
    pub(super) fn report_sink_record(
        &self,
        record_error: &RecordError,
        partition: &TopicPartition,
        record: &ConsumerRecord,
    ) -> Result<(), Failure> {
        let failed = self.failed_step(record_error);
        self.log(&failed, || match self.settings.log_records {
            true => format!("{partition} at offset {}, timestamp {}", record.offset, record.timestamp),
            false => format!("{partition} at offset {}", record.offset),
        });
        self.send_dead_letter(&failed, partition, record)
    }

    /// Returns whether the sink skips a record that its task reported. This requires `errors.tolerance=all` and one of
    /// these:
    ///
    /// * The record itself caused the error, and not an outage, for example.
    /// * A dead letter queue preserves the record.
    /// * `errors.retriable.tolerance=all` is set.
    pub(super) fn should_skip_errant_record(&self, errant: &ErrantRecord) -> bool {
        let is_record_at_fault = Fault::classify(&errant.error) == Fault::Record;
        self.settings.tolerates && (is_record_at_fault || self.queue.is_some() || self.settings.tolerates_retriable)
    }

    /// Logs a record that a sink task reported or that made `put` fail, and counts it if it is skipped.
    pub(super) fn report_errant_record(&self, errant: &ErrantRecord, is_skipped: bool) {
        let failed = failed_in_put(errant);
        if is_skipped {
            self.metrics.count_rejection_cause("connector", &errant.error);
            self.count_skipped(failed.stage, &errant.partition, errant.offset);
        }
        self.log(&failed, || format!("{} at offset {}", errant.partition, errant.offset));
    }

    /// Reports that an errant record is no longer in its topic and cannot be written to the dead letter queue.
    pub(super) fn report_errant_record_lost(&self, errant: &ErrantRecord) {
        let ErrantRecord { partition, offset, .. } = errant;
        tracing::error!(
            %partition,
            offset,
            "cannot write a failed record to the dead letter queue because it is no longer in its topic"
        );
        self.metrics.count_dead_letter_failure();
    }

    /// Sends an errant record to the dead letter queue.
    pub(super) fn dead_letter_errant_record(
        &self,
        errant: &ErrantRecord,
        record: &ConsumerRecord,
    ) -> Result<(), Failure> {
        self.send_dead_letter(&failed_in_put(errant), &errant.partition, record)
    }

    fn failed_step<'a>(&'a self, record_error: &'a RecordError) -> FailedStep<'a> {
        let stage = match record_error.step {
            ChainStep::Converter("key") => "KEY_CONVERTER",
            ChainStep::Converter("header") => "HEADER_CONVERTER",
            ChainStep::Converter(_) => "VALUE_CONVERTER",
            ChainStep::Transformation(..) => "TRANSFORMATION",
        };
        let class = self.classes.as_ref().map_or("", |classes| classes.class_of(&record_error.step));
        FailedStep { stage, class, error: &record_error.error }
    }

    fn log(&self, failed: &FailedStep<'_>, describe_record: impl FnOnce() -> String) {
        if self.settings.log {
            failed.log(&describe_record(), &self.metrics);
        }
    }

    fn send_dead_letter(
        &self,
        failed: &FailedStep<'_>,
        partition: &TopicPartition,
        record: &ConsumerRecord,
    ) -> Result<(), Failure> {
        let Some(queue) = &self.queue else { return Ok(()) };
        self.metrics.count_dead_letter();
        self.replay.iter().for_each(|replay| replay.mark_rejected(partition, record.offset));
        // A replayed record that fails again keeps its original topic, partition and offset.
        let (origin, restored) = match &self.replay {
            Some(replay) => (replay.origin(partition, record), Some(replay.restore(partition, record).1)),
            None => (Origin { partition: partition.clone(), offset: record.offset, is_queue_position: false }, None),
        };
        let record = restored.as_ref().unwrap_or(record);
        queue.send(record, |settings| dead_letter::sink_context_headers(settings, failed, &origin))
    }
}

fn failed_in_put(errant: &ErrantRecord) -> FailedStep<'_> {
    FailedStep { stage: "TASK_PUT", class: SINK_TASK_CLASS, error: &errant.error }
}

#[cfg(test)]
mod tests {
    use connect_api::ConnectError;

    use super::*;
    use connect_metrics::{Metrics, TaskKind};

    const FOREVER: Option<u64> = None;

    #[test]
    fn failed_record_is_retried_skipped_or_fails_the_task() {
        use ErrorAction::{Fail, Skip};
        use Fault::{Configuration, Environment, Record};
        let retry = |ms| ErrorAction::Retry(Duration::from_millis(ms));
        // Columns: tolerance, timeout (ms), maximum delay (ms), fault, attempts, time since the first attempt (ms),
        // expected action.
        for (tolerates, timeout, max_delay, fault, failure_count, elapsed, expected) in [
            (false, Some(0), 60_000, Record, 1, 0, Fail),
            (true, Some(0), 60_000, Record, 1, 0, Skip),
            (true, FOREVER, 60_000, Record, 1, 0, Skip),
            (true, FOREVER, 60_000, Configuration, 1, 0, Fail),
            (false, Some(0), 60_000, Environment, 1, 0, Fail),
            // A tolerant task retries environment faults indefinitely.
            (true, Some(0), 60_000, Environment, 1, 0, retry(300)),
            (true, Some(10_000), 60_000, Environment, 7, 10_001, retry(19_200)),
            (false, Some(10_000), 60_000, Environment, 1, 0, retry(300)),
            (false, Some(10_000), 60_000, Environment, 2, 300, retry(600)),
            (false, Some(10_000), 60_000, Environment, 5, 4500, retry(4800)),
            // The last attempt is made when the timeout expires.
            (false, Some(10_000), 60_000, Environment, 6, 9300, retry(700)),
            (false, Some(10_000), 60_000, Environment, 7, 10_000, Fail),
            // Past the maximum delay, the jitter (0.5 here) determines the delay.
            (false, FOREVER, 1000, Environment, 2, 0, retry(600)),
            (false, FOREVER, 1000, Environment, 3, 0, retry(500)),
            (false, FOREVER, 1000, Environment, u32::MAX, u64::MAX, retry(500)),
            (false, FOREVER, 0, Environment, 1, 0, retry(1)),
            (false, FOREVER, u64::MAX, Environment, u32::MAX, 0, retry(300 << 20)),
        ] {
            let settings = ErrorSettings {
                tolerates,
                retry_timeout: timeout.map(Duration::from_millis),
                retry_delay_max: Duration::from_millis(max_delay),
                ..ErrorSettings::default()
            };
            let decided = settings.decide(fault, failure_count, Duration::from_millis(elapsed), 0.5);
            assert_eq!(decided, expected, "{settings:?}, {fault:?}, {failure_count}, {elapsed}");
        }
    }

    #[test]
    fn record_reported_during_an_outage_is_not_dropped() {
        let settings = ErrorSettings { tolerates: true, log: true, ..ErrorSettings::default() };
        let metrics = Metrics::new().register_task("c", 0, TaskKind::Sink).metrics();
        let errors = ErrorHandling { settings, ..ErrorHandling::disabled(metrics) };
        let skips = |error| errors.should_skip_errant_record(&ErrantRecord::new(TopicPartition::new("t", 0), 7, error));
        assert!(skips(ConnectError::data("too long")));
        assert!(!skips(ConnectError::retriable("connection refused")));
    }

    #[test]
    fn exhausted_retries_skip_the_record_only_on_request() {
        let retry_timeout = Some(Duration::from_secs(1));
        let settings =
            ErrorSettings { tolerates: true, tolerates_retriable: true, retry_timeout, ..ErrorSettings::default() };
        assert_eq!(settings.decide(Fault::Environment, 1, Duration::ZERO, 0.5), ErrorAction::Retry(FIRST_RETRY_DELAY));
        assert_eq!(settings.decide(Fault::Environment, 4, Duration::from_secs(1), 0.5), ErrorAction::Skip);
    }

    #[tokio::test(start_paused = true)]
    async fn each_step_has_its_own_retry_timeout() {
        let settings = ErrorSettings { retry_timeout: Some(Duration::from_secs(1)), ..ErrorSettings::default() };
        let metrics = Metrics::new().register_task("c", 0, TaskKind::Sink).metrics();
        let errors = ErrorHandling { settings, ..ErrorHandling::disabled(metrics) };
        let mut attempts = FailedAttempts::default();
        let mut decide = |offset, part| {
            let record_error =
                RecordError { step: ChainStep::Converter(part), error: ConnectError::retriable("later") };
            let is_block = false;
            errors.decide(&mut attempts, (0, offset), &record_error, is_block)
        };
        let first = ErrorAction::Retry(FIRST_RETRY_DELAY);
        assert_eq!((decide(7, "key"), decide(7, "key")), (first, ErrorAction::Retry(2 * FIRST_RETRY_DELAY)));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!((decide(7, "key"), decide(7, "value")), (ErrorAction::Fail, first));
        assert_eq!(
            (decide(8, "value"), decide(8, "record")),
            (first, ErrorAction::Fail),
            "an error outside the plugin steps is not retried"
        );
    }
}
