//! Applies a program's events to the context of its connector or task.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use connect_api::health::Waiting;
use connect_api::{
    Backlog, Condition, ConnectError, ConnectorContext, HealthReporter, OffsetStorageReader, Remedy, Result, Severity,
    SinkTaskContext, SourceOffset, SourcePartition, Value,
};
use connect_program::protocol::{
    BacklogReport, ConditionReport, Decoder, FromProgram, Health, SinkRequests, ToProgram, encode_value,
    fields_to_value, from_offsets, from_partitions, malformed, value_to_fields,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::connection::Sender;

/// The longest wait that a program can ask for.
const WAIT_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

pub(crate) fn to_wait(ms: u64) -> Duration {
    Duration::from_millis(ms).min(WAIT_MAX)
}

/// What a source task learns from events.
#[derive(Default)]
pub(crate) struct SourceSignals {
    pub changed: Notify,
    pub reached: Mutex<Option<(SourcePartition, SourceOffset)>>,
}

/// The context of the plugin that a process runs.
#[derive(Default)]
pub(crate) enum Context {
    #[default]
    None,
    Connector(ConnectorContext),
    Source(Arc<dyn OffsetStorageReader>, Arc<SourceSignals>),
    Sink(SinkTaskContext),
    Transformation,
}

#[derive(Default)]
pub(crate) struct Events {
    context: Context,
    reporter: HealthReporter,
    /// The last health event.
    health: Health,
    waiting: Option<Waiting>,
}

impl Events {
    pub fn new(context: Context, reporter: HealthReporter) -> Self {
        Events { context, reporter, ..Events::default() }
    }

    /// Handles an event. Returns any other message, which must then be a response.
    pub async fn handle(&mut self, message: FromProgram, body: &Bytes, sender: &Sender) -> Result<Option<FromProgram>> {
        match (message, &self.context) {
            // A transformation shares the reporter of its task, whose health it must not change.
            (FromProgram::Health(mut health), Context::Transformation) => {
                health.conditions.retain(|_, condition| condition.severity == Severity::Info);
                self.update_conditions(&health);
                self.health = health;
            }
            (FromProgram::CaughtUp { .. }, Context::Transformation) => {}
            (FromProgram::Health(health), _) => self.update_health(health),
            (FromProgram::CaughtUp { next_check_ms }, _) => self.reporter.confirm_caught_up(to_wait(next_check_ms)),
            (FromProgram::ReadOffsets { id }, Context::Source(offsets, _)) => {
                send_offsets(id, body, &**offsets, sender).await?;
            }
            (FromProgram::ReadOffsets { id }, Context::Connector(context)) => {
                send_offsets(id, body, &*context.offset_storage_reader(), sender).await?;
            }
            (FromProgram::Changed, Context::Source(_, signals)) => signals.changed.notify_one(),
            (FromProgram::Reached, Context::Source(_, signals)) => {
                let position = <[_; 2]>::try_from(decode_maps(body)?).map_err(|_| malformed("expected two maps"))?;
                *signals.reached.lock() = Some(position.into());
            }
            (FromProgram::Reconfigure, Context::Connector(context)) => context.request_task_reconfiguration(),
            (FromProgram::Failed(error), Context::Connector(context)) => context.raise_error(error.into()),
            (FromProgram::MissingInput { description }, Context::Connector(context)) => {
                context.set_missing_input(description.as_deref());
            }
            (FromProgram::SinkRequests(requests), Context::Sink(context)) => apply_requests(requests, context),
            (FromProgram::ErrantRecord { partition, offset, error }, Context::Sink(context)) => {
                let reporter =
                    context.errant_record_reporter().ok_or_else(|| malformed("records cannot be reported"))?;

                // The runtime fails the task if it does not tolerate errors.
                _ = reporter.report_at(partition.into(), offset, error.into());
            }
            (response, _) => return Ok(Some(response)),
        }
        Ok(None)
    }

    /// Makes an idle connector or source notice the exit. An idle sink notices it at its next empty `put`.
    pub fn on_exit(self, error: ConnectError) {
        match self.context {
            Context::Connector(context) => context.raise_error(error),
            Context::Source(_, signals) => signals.changed.notify_one(),
            Context::Sink(_) | Context::Transformation | Context::None => {}
        }
    }

    fn update_conditions(&self, health: &Health) {
        for ended in self.health.conditions.keys().filter(|key| !health.conditions.contains_key(*key)) {
            self.reporter.clear(ended);
        }
        for (key, ConditionReport { severity, message, setting, remedy, progress }) in health.conditions.clone() {
            let mut condition = Condition::info(message);
            condition.severity = severity;
            condition.setting = setting;
            condition.remedy = remedy.as_deref().and_then(Remedy::from_name).or(Some(Remedy::Guess));
            condition.progress = progress;
            self.reporter.set(&key, condition);
        }
    }

    fn update_health(&mut self, health: Health) {
        self.update_conditions(&health);

        if health.waiting_for != self.health.waiting_for {
            self.waiting = health.waiting_for.as_ref().map(|(what, _)| self.reporter.waiting_for(what));
        }

        self.reporter.set_backlog(health.backlog.as_ref().map(to_backlog));
        self.reporter.set_input_setting(health.input_setting.as_deref());
        self.health = health;
    }
}

fn to_backlog(report: &BacklogReport) -> Backlog {
    let mut backlog = Backlog::default();

    backlog.records = report.records;
    backlog.bytes = report.bytes;
    backlog.oldest = report.oldest_ms.and_then(|ms| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms)));
    backlog.retained_bytes = report.retained_bytes;
    backlog
}

fn decode_maps(body: &Bytes) -> Result<Vec<SourcePartition>> {
    let to_map = |value| value_to_fields(value)?.ok_or_else(|| malformed("a source partition or offset is null"));
    Decoder::default().array(body.clone())?.iter().map(to_map).collect()
}

async fn send_offsets(id: u64, body: &Bytes, reader: &dyn OffsetStorageReader, sender: &Sender) -> Result<()> {
    match reader.offsets(&decode_maps(body)?).await {
        Ok(offsets) => {
            let offsets: Vec<Value> = offsets.iter().map(Option::as_ref).map(fields_to_value).collect();
            sender.notify(&ToProgram::StoredOffsets { id, error: None }, &encode_value(&offsets.into())?).await
        }
        Err(error) => {
            // The error usually comes back as the program's own.
            let remedy = error.remedy().unwrap_or(Remedy::Unknown);
            let error = error.with_remedy(remedy);

            sender.notify(&ToProgram::StoredOffsets { id, error: Some((&error).into()) }, &[]).await
        }
    }
}

fn apply_requests(
    SinkRequests { rewinds, timeout_ms, commit, pause, resume }: SinkRequests,
    context: &SinkTaskContext,
) {
    context.offset(from_offsets(rewinds));
    context.pause(&from_partitions(pause));
    context.resume(&from_partitions(resume));

    if let Some(ms) = timeout_ms {
        context.timeout(to_wait(ms));
    }
    if commit {
        context.request_commit();
    }
}
