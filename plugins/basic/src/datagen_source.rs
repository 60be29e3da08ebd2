//! A source connector that generates synthetic records for demos and tests. Apache Kafka has no equivalent.
//!
//! Each record is a struct with the configured fields. Every field value is a function of the seed, the task number and
//! the record's zero-based sequence number within the task. The same seed therefore always produces the same records,
//! except for the record timestamps, which are the current time. Each task has the source partition `{"task": n}`. The
//! offset `{"sequence": n}` is the sequence number of the next record, so a restarted task resumes without a gap.
//!
//! [`rate_limit`] decides when records are due, [`records`] and [`content`] generate them, and [`settings`] parses the
//! configuration. Those submodules are pure: they do not block, read a clock or keep state.

mod content;
mod field_settings;
mod random;
mod rate_limit;
mod records;
mod settings;
mod templates;
#[cfg(test)]
mod tests;
mod times;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use connect_api::{
    ByteString, ConfigDef, ConfigValue, ConnectError, Connector, ConnectorContext, ExactlyOnceSupport, FieldMap,
    Plugin, Props, Record, Result, SourceConnector, SourceOffsetChange, SourcePartition, SourceRecord, SourceTask,
    SourceTaskContext, Value, async_trait,
};
use tokio::time::Instant;

use rate_limit::{Due, due};
use settings::DatagenConfig;

/// The connector's class name in configurations.
pub const CLASS: &str = "connect.node.DatagenSourceConnector";
/// The task's class name.
pub const TASK_CLASS: &str = "connect.node.DatagenSourceTask";

/// The plugin registry entry.
pub const PLUGIN: Plugin = Plugin::source(
    CLASS,
    || Box::<DatagenSourceConnector>::default(),
    TASK_CLASS,
    || Box::<DatagenSourceTask>::default(),
);

/// Key in the source partition.
const TASK: &str = "task";
/// Key in the source offset.
const SEQUENCE: &str = "sequence";
/// Task setting that holds the task number. Set by the connector.
const TASK_NUMBER: &str = "task.number";

/// Runs `tasks.max` tasks, each with its own sequence.
#[derive(Default)]
pub struct DatagenSourceConnector {
    props: Props,
}

#[async_trait]
impl Connector for DatagenSourceConnector {
    fn config(&self) -> ConfigDef {
        super::in_group("Records", &settings::definition())
    }

    /// Validates the defined settings, and also the per-field settings, which are not in the config definition. A
    /// per-field setting appears in the result only if it is invalid.
    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        settings::validate(props)
    }

    async fn start(&mut self, _context: ConnectorContext, props: Props) -> Result<()> {
        settings::parse_config(&props)?;
        self.props = props;
        Ok(())
    }

    async fn task_configs(&mut self, tasks_max: usize) -> Result<Vec<Props>> {
        Ok(super::numbered_props(&self.props, TASK_NUMBER, tasks_max))
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl SourceConnector for DatagenSourceConnector {
    fn exactly_once_support(&self, _props: &Props) -> ExactlyOnceSupport {
        ExactlyOnceSupport::Supported
    }

    /// As in the file source, any offset may be removed, and offsets may be set for tasks that the current
    /// configuration does not have.
    async fn alter_offsets(&mut self, _props: &Props, offsets: &[SourceOffsetChange]) -> Result<bool> {
        for (partition, offset) in offsets {
            let Some(offset) = offset else { continue };
            parse_sequence(offset)?;
            let partition = partition.as_ref().filter(|partition| partition.len() == 1);
            let task = partition.and_then(|partition| partition.get(TASK)).and_then(Value::as_i64);
            if task.is_none_or(|task| !(0..=i64::from(i32::MAX)).contains(&task)) {
                let message = format!("the partition must contain only `{TASK}`, a non-negative task number");
                return Err(ConnectError::fatal(message));
            }
        }
        Ok(true)
    }
}

/// Returns the sequence number of the next record.
fn parse_sequence(offset: &FieldMap) -> Result<i64> {
    let value = offset.get(SEQUENCE).unwrap_or(&Value::Null);
    value.as_i64().filter(|sequence| *sequence >= 0).ok_or_else(|| {
        ConnectError::fatal(format!(
            "the offset must contain `{SEQUENCE}`, a non-negative record number, but the value is {value}"
        ))
    })
}

/// The task that generates the records.
#[derive(Default)]
pub struct DatagenSourceTask {
    context: Option<SourceTaskContext>,
    running: Option<Generator>,
}

struct Generator {
    config: DatagenConfig,
    task: i32,
    partition: SourcePartition,
    /// Sequence number of the next record.
    sequence: i64,
    started: Instant,
    /// Number of records generated since the task started.
    generated: u64,
}

#[async_trait]
impl SourceTask for DatagenSourceTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.context = Some(context);
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let config = settings::parse_config(&props)?;
        let number = props.get(TASK_NUMBER).and_then(|number| number.parse().ok()).filter(|number| *number >= 0);
        let task: i32 =
            number.ok_or_else(|| ConnectError::config(format!("{TASK_NUMBER} is not a valid task number")))?;
        let Some(context) = &self.context else {
            return Err(ConnectError::fatal("the task was started before it was initialized"));
        };
        let partition: SourcePartition = Arc::new(FieldMap::new().with(TASK, task));
        let offset = context.offset_storage_reader().offset(&partition).await?;
        let sequence = offset.map_or(Ok(0), |offset| parse_sequence(&offset))?;
        tracing::info!(task, topic = %config.topic, sequence, "generating records");
        self.running = Some(Generator { config, task, partition, sequence, started: Instant::now(), generated: 0 });
        Ok(())
    }

    /// Never blocks. Between polls, the runtime waits for [`SourceTask::poll_interval`].
    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let Some(running) = &mut self.running else {
            return Err(ConnectError::fatal("the task was polled before it was started"));
        };
        match running.due() {
            Due::Now(count) => running.next_batch(count),
            Due::In(wait) => {
                self.context.iter().for_each(|context| context.health().confirm_caught_up(wait));
                Ok(Vec::new())
            }
        }
    }

    /// Returns the time until the next record is due.
    fn poll_interval(&self) -> Duration {
        match self.running.as_ref().map(Generator::due) {
            Some(Due::In(wait)) => wait,
            _ => Duration::ZERO,
        }
    }

    async fn stop(&mut self) -> Result<()> {
        self.running = None;
        Ok(())
    }
}

impl Generator {
    fn due(&self) -> Due {
        let remaining = self.config.count.unwrap_or(i64::MAX).saturating_sub(self.sequence);
        let max_count = u64::try_from(remaining).unwrap_or(0).min(self.config.batch_size);
        due(self.started.elapsed(), self.generated, self.config.rate, max_count)
    }

    fn next_batch(&mut self, count: u64) -> Result<Vec<SourceRecord>> {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let timestamp = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
        (0..count).map(|_| self.next(timestamp)).collect()
    }

    fn next(&mut self, timestamp: i64) -> Result<SourceRecord> {
        let key_and_value = self.config.factory.record(self.task, self.sequence)?;
        self.generated += 1;
        self.sequence += 1;
        Ok(SourceRecord {
            source_partition: self.partition.clone(),
            source_offset: Arc::new(FieldMap::new().with(ByteString::from_static(SEQUENCE), self.sequence)),
            record: Record {
                key: key_and_value.key,
                timestamp: Some(timestamp),
                ..Record::new(self.config.topic.clone(), key_and_value.value)
            },
        })
    }
}
