//! Tests that the test harness makes the same plugin calls as a worker. Update the expected calls when the worker
//! changes how it calls tasks.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::*;
use crate::sink::Offsets;
use crate::{
    Acknowledgements, ConfigDef, ConnectError, Connector, ConnectorContext, FieldMap, Record, RecordMetadata, Result,
    SchemaAndValue, SinkRecord, SinkTask, SinkTaskContext, SourceOffset, SourcePartition, SourceRecord, SourceTask,
    SourceTaskContext, TopicPartition, TransactionContext, TransactionEnd, async_trait,
};

/// Records the calls that a plugin receives, and can make one of them fail.
#[derive(Clone, Default)]
struct CallLog {
    entries: Arc<Mutex<Vec<String>>>,
    failing_call: Option<&'static str>,
}

impl CallLog {
    fn failing_in(call: &'static str) -> Self {
        CallLog { failing_call: Some(call), ..CallLog::default() }
    }

    fn record_call(&self, call: impl Into<String>) -> Result<()> {
        let call = call.into();
        let outcome = match self.failing_call {
            Some(failing_call) if call.starts_with(failing_call) => Err(ConnectError::fatal(failing_call)),
            _ => Ok(()),
        };
        self.entries.lock().unwrap().push(call);
        outcome
    }

    /// Returns and clears the recorded calls.
    fn take(&self) -> String {
        std::mem::take(&mut *self.entries.lock().unwrap()).join(", ")
    }
}

/// A sink that records each call with its number of partitions.
struct RecordingSink {
    calls: CallLog,
    context: SinkTaskContext,
}

#[async_trait]
impl SinkTask for RecordingSink {
    async fn initialize(&mut self, context: SinkTaskContext) -> Result<()> {
        self.context = context;
        Ok(())
    }

    async fn start(&mut self, _props: Props) -> Result<()> {
        self.calls.record_call(format!("start {}", self.context.assignment().len()))
    }

    async fn open(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        self.calls.record_call(format!("open {}", self.context.assignment().len()))
    }

    async fn put(&mut self, _records: &[SinkRecord]) -> Result<()> {
        Ok(())
    }

    async fn flush(&mut self, offsets: &Offsets) -> Result<()> {
        self.calls.record_call(format!("flush {}", offsets.len()))
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.calls.record_call(format!("close {}", partitions.len()))
    }

    async fn stop(&mut self) -> Result<()> {
        self.calls.record_call("stop")
    }
}

/// Starts a sink with the first `partition_count` partitions of a topic.
async fn start_sink(calls: &CallLog, partition_count: i32) -> Result<SinkRunner<RecordingSink>> {
    let task = RecordingSink { calls: calls.clone(), context: SinkTaskContext::default() };
    let partitions: Vec<_> = (0..partition_count).map(words_partition).collect();
    SinkRunner::start(task, props([]), &partitions).await
}

fn words_partition(partition: i32) -> TopicPartition {
    TopicPartition::new("words", partition)
}

#[tokio::test]
async fn sink_opens_after_start_and_flushes_before_close() -> Result<()> {
    let calls = CallLog::default();
    let mut runner = start_sink(&calls, 2).await?;
    runner.put(&sink_records(&words_partition(0), 5, ["one"])).await?;
    runner.stop().await?;
    assert_eq!(calls.take(), "start 0, open 2, flush 2, close 2, stop");
    start_sink(&calls, 0).await?.stop().await?;
    assert_eq!(calls.take(), "start 0, stop");
    Ok(())
}

#[tokio::test]
async fn failed_sink_start_closes_assigned_partitions() {
    for (call, expected) in [("start", "start 0, stop"), ("open", "start 0, open 2, close 2, stop")] {
        let calls = CallLog::failing_in(call);
        let error = start_sink(&calls, 2).await.map(drop).unwrap_err();
        assert_eq!((error.message(), &*calls.take()), (call, expected));
    }
}

#[tokio::test]
async fn sink_flushes_records_only_once() -> Result<()> {
    let calls = CallLog::default();
    let mut runner = start_sink(&calls, 1).await?;
    runner.put(&sink_records(&words_partition(0), 5, ["one"])).await?;
    assert_eq!(runner.flush().await?, Offsets::from([(words_partition(0), 6)]));
    assert_eq!(runner.flush().await?, Offsets::new());
    runner.stop().await?;
    assert_eq!(calls.take(), "start 0, open 1, flush 1, close 1, stop");
    Ok(())
}

#[tokio::test]
async fn failed_flush_commits_nothing_until_redelivery() -> Result<()> {
    let calls = CallLog::failing_in("flush");
    let mut runner = start_sink(&calls, 1).await?;
    runner.put(&sink_records(&words_partition(0), 5, ["one"])).await?;
    assert!(runner.flush().await.is_err());
    runner.stop().await?;
    assert_eq!(calls.take(), "start 0, open 1, flush 1, close 1, stop");
    Ok(())
}

#[tokio::test]
async fn errant_record_reporting_follows_connector_settings() -> Result<()> {
    let start = async |settings: Props| {
        let task = RecordingSink { calls: CallLog::default(), context: SinkTaskContext::default() };
        SinkRunner::start(task, settings, &[]).await
    };
    assert!(start(props([("errors.tolerance", "all")])).await?.context().errant_record_reporter().is_none());
    let record = &sink_records(&words_partition(0), 5, ["one"])[0];
    let queue = ("errors.deadletterqueue.topic.name", "bad-words");
    for (settings, tolerates) in [
        (props([("errors.log.enable", " True "), ("errors.tolerance", "all")]), true),
        (props([queue, ("errors.tolerance", "none")]), false),
    ] {
        let runner = start(settings).await?;
        let reporter = runner.context().errant_record_reporter().expect("either setting should enable the reporter");
        let reported = reporter.report(record, ConnectError::data("bad record"));
        assert_eq!(reported.is_ok(), tolerates);
        let errant = runner.context().take_errant_records();
        assert_eq!((&errant[0].partition, errant[0].offset), (&words_partition(0), 5));
        assert_eq!((errant.len(), errant[0].error.message()), (1, "bad record"));
    }
    Ok(())
}

#[tokio::test]
async fn sink_can_wait_for_dead_letter_writes() -> Result<()> {
    let context = SinkTaskContext::default();
    context.accept_errant_records(true);
    let reporter = context.errant_record_reporter().expect("reporting should be enabled");
    reporter.report(&sink_records(&words_partition(0), 5, ["one"])[0], ConnectError::data("bad record"))?;
    let runtime = async {
        context.copies_wanted().await;
        assert_eq!(context.take_errant_records().len(), 1);
        context.copies_stored(true);
    };
    let task_side = async {
        reporter.hurry();
        reporter.stored(0).await
    };
    assert_eq!(tokio::join!(runtime, task_side), ((), Some(1)));
    context.copies_stored(false);
    assert_eq!(reporter.stored(1).await, None);
    Ok(())
}

impl Acknowledgements for CallLog {
    fn acknowledged(&self, records: &[(u64, RecordMetadata)]) {
        let numbers: Vec<String> = records.iter().map(|(number, _)| number.to_string()).collect();
        _ = self.record_call(format!("acknowledged {}", numbers.join(" ")));
    }
}

/// A source that returns two records per batch, has one batch left to drain at shutdown, and records most of its calls.
struct RecordingSource(CallLog);

#[async_trait]
impl SourceTask for RecordingSource {
    fn wants_commit_record(&self) -> bool {
        true
    }

    fn acknowledgements(&self) -> Option<Arc<dyn Acknowledgements>> {
        Some(Arc::new(self.0.clone()))
    }

    async fn initialize(&mut self, _context: SourceTaskContext) -> Result<()> {
        Ok(())
    }

    async fn start(&mut self, _props: Props) -> Result<()> {
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let record = Record::new("words", SchemaAndValue::new(None, "one"));
        Ok(vec![SourceRecord { source_partition: Arc::default(), source_offset: Arc::default(), record }; 2])
    }

    async fn commit_record(&mut self, _record: &SourceRecord, _metadata: Option<RecordMetadata>) -> Result<()> {
        self.0.record_call("commit_record")
    }

    async fn drain(&mut self) -> Result<Vec<SourceRecord>> {
        self.0.record_call("drain")?;
        let drain_calls = self.0.entries.lock().unwrap().iter().filter(|call| *call == "drain").count();
        if drain_calls == 1 { self.poll().await } else { Ok(Vec::new()) }
    }

    async fn commit(&mut self) -> Result<()> {
        self.0.record_call("commit")
    }

    async fn stop(&mut self) -> Result<()> {
        self.0.record_call("stop")
    }
}

#[tokio::test]
async fn commit_record_error_does_not_skip_other_calls() -> Result<()> {
    let calls = CallLog::failing_in("commit_record");
    let mut runner = SourceRunner::start(RecordingSource(calls.clone()), props([]), &MemoryOffsets::default()).await?;
    runner.poll().await?;
    assert_eq!(calls.take(), "acknowledged 0 1");
    assert_eq!(runner.commit().await.unwrap_err().message(), "commit_record");
    assert_eq!(calls.take(), "commit_record, commit_record, commit");
    Ok(())
}

#[tokio::test]
async fn records_are_acknowledged_once_regardless_of_commits() -> Result<()> {
    let calls = CallLog::default();
    let mut runner = SourceRunner::start(RecordingSource(calls.clone()), props([]), &MemoryOffsets::default()).await?;
    runner.poll().await?;
    runner.poll().await?;
    assert_eq!(calls.take(), "acknowledged 0 1, acknowledged 2 3");
    runner.commit().await?;
    calls.take();
    runner.poll().await?;
    assert_eq!(calls.take(), "acknowledged 4 5");
    Ok(())
}

#[tokio::test]
async fn graceful_shutdown_drains_the_source() -> Result<()> {
    let calls = CallLog::default();
    let offsets = MemoryOffsets::default();
    let mut runner = SourceRunner::start(RecordingSource(calls.clone()), props([]), &offsets).await?;
    runner.poll().await?;
    assert_eq!(calls.take(), "acknowledged 0 1");
    assert_eq!(runner.finish().await?.1.len(), 2);
    let committed = "commit_record, commit_record, commit";
    assert_eq!(calls.take(), format!("{committed}, drain, acknowledged 2 3, {committed}, drain, stop"));
    // `stop` simulates an abrupt shutdown.
    SourceRunner::start(RecordingSource(calls.clone()), props([]), &offsets).await?.stop().await?;
    assert_eq!(calls.take(), "stop");
    Ok(())
}

/// A source that advances its offset without producing records.
#[derive(Default)]
struct IdleSource(i64);

#[async_trait]
impl SourceTask for IdleSource {
    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        if let Some(transactions) = context.transaction_context() {
            transactions.commit_transaction();
        }
        Ok(())
    }

    async fn start(&mut self, _props: Props) -> Result<()> {
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        self.0 += 1;
        Ok(Vec::new())
    }

    fn reached(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        Some((Arc::default(), Arc::new(FieldMap::new().with("place", self.0))))
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn transaction_boundaries_are_visible_to_tests() -> Result<()> {
    let (offsets, transactions) = (MemoryOffsets::default(), TransactionContext::default());
    let runner = SourceRunner::start_in_transactions(IdleSource::default(), props([]), &offsets, &transactions).await?;
    assert!(transactions.take_ends(0)?.into_values().eq([TransactionEnd::Commit]));
    runner.restart(IdleSource::default()).await?.stop().await?;
    assert_eq!(transactions.take_ends(0)?.len(), 1, "the restarted task should also have a transaction context");
    Ok(())
}

/// A source with a one-hour poll interval that only produces a record after `changed` has completed.
#[derive(Default)]
struct NotifiedSource {
    is_notified: bool,
}

#[async_trait]
impl SourceTask for NotifiedSource {
    async fn initialize(&mut self, _: SourceTaskContext) -> Result<()> {
        Ok(())
    }

    async fn start(&mut self, _props: Props) -> Result<()> {
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let record = Record::new("t", SchemaAndValue::NULL);
        let record = SourceRecord { source_partition: Arc::default(), source_offset: Arc::default(), record };
        Ok(vec![record; usize::from(self.is_notified)])
    }

    fn poll_interval(&self) -> Duration {
        Duration::from_secs(3600)
    }

    async fn changed(&mut self) {
        self.is_notified = true;
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn change_notification_triggers_immediate_poll() -> Result<()> {
    let mut runner = SourceRunner::start(NotifiedSource::default(), props([]), &MemoryOffsets::default()).await?;
    assert_eq!(runner.poll_until(|records| !records.is_empty()).await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn offsets_move_without_a_record() -> Result<()> {
    let offsets = MemoryOffsets::default();
    let mut runner = SourceRunner::start(IdleSource::default(), props([]), &offsets).await?;
    runner.poll().await?;
    runner.poll().await?;
    assert_eq!(offsets.get(&Arc::default()), None);
    runner.commit().await?;
    assert_eq!(offsets.get(&Arc::default()), Some(Arc::new(FieldMap::new().with("place", 2_i64))));
    Ok(())
}

/// A connector that always generates two tasks, regardless of `tasks_max`.
struct TwoTaskConnector(CallLog);

#[async_trait]
impl Connector for TwoTaskConnector {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    async fn start(&mut self, _context: ConnectorContext, _props: Props) -> Result<()> {
        Ok(())
    }

    async fn task_configs(&mut self, _tasks_max: usize) -> Result<Vec<Props>> {
        Ok(vec![Props::new(); 2])
    }

    async fn stop(&mut self) -> Result<()> {
        self.0.record_call("stop")
    }
}

#[tokio::test]
async fn more_tasks_than_allowed_are_an_error() -> Result<()> {
    let calls = CallLog::default();
    assert_eq!(task_configs(TwoTaskConnector(calls.clone()), props([]), 2).await?.len(), 2);
    let error = task_configs(TwoTaskConnector(calls.clone()), props([]), 1).await.unwrap_err();
    assert!(error.message().contains("tasks.max = 1"), "{error}");
    assert_eq!(calls.take(), "stop, stop");
    Ok(())
}
