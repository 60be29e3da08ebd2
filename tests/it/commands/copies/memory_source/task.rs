//! Sends the source's snapshot, changes and repeated copies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use connect_api::{
    FieldMap, Props, Record, RecordMetadata, Result, SourcePartition, SourceRecord, SourceTask, SourceTaskContext,
    TableReporter, TableState, TableStatus, async_trait,
};
use connect_change_events::{CopyMarker, Phase, Position, Stamper};

use super::{Change, QUALIFIED_TABLE, SENT, events, read_log, snapshot};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct MemorySourceTask {
    props: Props,
    tables: TableReporter,
    stamper: Stamper,
    sent: Option<usize>,
    served_requests: BTreeSet<String>,
    batch: Vec<SourceRecord>,
}

impl Default for MemorySourceTask {
    fn default() -> Self {
        let run = UNIX_EPOCH.elapsed().unwrap().as_micros() as u64;

        MemorySourceTask {
            props: Props::new(),
            tables: TableReporter::default(),
            stamper: Stamper::new(run, Phase::Snapshot, false),
            sent: None,
            served_requests: BTreeSet::new(),
            batch: Vec::new(),
        }
    }
}

#[async_trait]
impl SourceTask for MemorySourceTask {
    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.tables = context.health().tables();

        let offset = context.offset_storage_reader().offset(&partition()).await?;
        self.sent = offset.and_then(|offset| offset.get(SENT)?.as_i64()).map(|sent| sent as usize);
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        self.tables.set(QUALIFIED_TABLE, TableStatus::new(TableState::Streaming).with_topic(events::topic(&props)));
        self.props = props;

        self.stamper.phase = self.sent.map_or(Phase::Snapshot, |sent| Phase::Resumed(position(sent)));
        self.send_definition(None);
        self.catch_up(&read_log(&self.props));

        self.stamper.phase = Phase::Current;
        self.send_definition(None);
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let now = SystemTime::now();
        let requests = self.tables.copy_requests().await?;

        let log = read_log(&self.props);
        self.catch_up(&log);

        // A request for some rows gets all of them.
        for request in requests {
            if self.served_requests.insert(request.id.clone()) {
                self.send_definition(Some(CopyMarker::Begin(request.id.clone())));
                self.send_rows(&log);
                self.send_definition(Some(CopyMarker::End(request.id)));
            }
        }

        self.tables.confirm_read_through(now, POLL_INTERVAL);
        Ok(std::mem::take(&mut self.batch))
    }

    fn poll_interval(&self) -> Duration {
        POLL_INTERVAL
    }

    fn wants_commit_record(&self) -> bool {
        true
    }

    async fn commit_record(&mut self, record: &SourceRecord, _metadata: Option<RecordMetadata>) -> Result<()> {
        if let Some(CopyMarker::End(request)) = CopyMarker::of(record) {
            self.tables.finish_copy_request(&request);
        }
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

impl MemorySourceTask {
    /// Sends the snapshot, or the changes after the offset.
    fn catch_up(&mut self, log: &[Change]) {
        let Some(sent) = self.sent else {
            self.send_rows(log);
            self.sent = Some(log.len());
            return;
        };

        for (number, change) in (1..).zip(log).skip(sent) {
            self.sent = Some(number);
            self.send(events::change(&self.props, change), Some(position(number)));
        }
    }

    fn send_rows(&mut self, log: &[Change]) {
        for row in snapshot(log) {
            self.send(events::change(&self.props, &row), None);
        }
    }

    fn send_definition(&mut self, marker: Option<CopyMarker>) {
        let mut record = events::definition(&self.props);
        if let Some(marker) = marker {
            marker.attach(&mut record);
        }

        self.send(record, None);
    }

    fn send(&mut self, mut record: Record, position: Option<Position>) {
        self.stamper.stamp(&mut record, QUALIFIED_TABLE, position);

        let offset = self.sent.map_or_else(FieldMap::new, |sent| FieldMap::new().with(SENT, sent as i64));
        self.batch.push(SourceRecord { source_partition: partition(), source_offset: Arc::new(offset), record });
    }
}

fn partition() -> SourcePartition {
    Arc::new(FieldMap::new().with("table", QUALIFIED_TABLE))
}

/// Each change is a transaction, numbered from 1.
fn position(number: usize) -> Position {
    Position { commit: number as u64, index: 1, time: 0 }
}
