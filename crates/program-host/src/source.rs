//! Implements a source task for a program.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connect_api::{
    Acknowledgements, ConnectError, Props, RecordMetadata, Result, SourceOffset, SourcePartition, SourceRecord,
    SourceTask, SourceTaskContext, async_trait,
};
use connect_program::protocol::{
    Decoder, ErrorReport, FromProgram, Polled, ToProgram, conform_record, encode_source_records, malformed,
};
use tokio::runtime::Handle;

use crate::ProgramPlugin;
use crate::connection::{self, Connection, Sender, broken_protocol, started, unexpected_response};
use crate::events::{Context, Events, SourceSignals, to_wait};

/// The maximum number of records in one `commit_records` request.
const COMMITTED_RECORDS_MAX: usize = 100;

pub struct ProgramSourceTask {
    plugin: Arc<ProgramPlugin>,
    context: Option<SourceTaskContext>,
    connection: Option<Connection>,
    signals: Arc<SourceSignals>,
    wants_commit_records: bool,
    allows_poll_ahead: bool,
    acknowledgements: Option<Arc<dyn Acknowledgements>>,
    /// Whether the last request was `poll` or `drain`.
    is_polling: bool,
    /// The response to a poll that the runtime has cancelled. It is returned from the next one.
    unclaimed: Option<(Polled, Bytes)>,
    /// Whether a poll has failed, possibly after the program had read its records.
    has_failed: bool,
    /// The records of the last batch that the program has marked as failed, or that do not match their schemas.
    bad_records: BTreeMap<usize, ConnectError>,
    next_poll: Duration,
    missing_input: Option<String>,
    /// The calls of `commit_record` that have yet to be forwarded.
    committed: Vec<(SourceRecord, Option<RecordMetadata>)>,
}

impl ProgramSourceTask {
    pub fn new(plugin: Arc<ProgramPlugin>) -> Self {
        ProgramSourceTask {
            plugin,
            context: None,
            connection: None,
            signals: Arc::default(),
            wants_commit_records: false,
            allows_poll_ahead: false,
            acknowledgements: None,
            is_polling: false,
            unclaimed: None,
            has_failed: false,
            bad_records: BTreeMap::new(),
            next_poll: Duration::ZERO,
            missing_input: None,
            committed: Vec::new(),
        }
    }

    /// Ends a cancelled poll and forwards the committed records. Every request is preceded by this.
    async fn settle(&mut self) -> Result<()> {
        let connection = started(&mut self.connection)?;

        if self.is_polling && connection.has_unfinished_call() {
            connection.sender.notify(&ToProgram::CancelPoll, &[]).await?;
            let polled = connection.finish_call().await.and_then(to_polled);

            self.has_failed |= polled.as_ref().is_err_and(|error| !error.is_retriable());
            self.unclaimed = Some(polled?).filter(has_content);
        }
        self.is_polling = false;

        if !self.committed.is_empty() {
            let position = |metadata: Option<RecordMetadata>| metadata.map(|it| (it.partition, it.offset));
            let (records, positions): (Vec<_>, Vec<_>) =
                self.committed.drain(..).map(|(record, metadata)| (record, position(metadata))).unzip();

            connection.call_ok(&ToProgram::CommitRecords { positions }, &encode_source_records(&records)?).await?;
        }
        Ok(())
    }

    async fn fetch(&mut self, request: ToProgram) -> Result<Vec<SourceRecord>> {
        let fetched = self.try_fetch(request).await;

        self.has_failed |= fetched.as_ref().is_err_and(|error| !error.is_retriable());
        fetched
    }

    async fn try_fetch(&mut self, request: ToProgram) -> Result<Vec<SourceRecord>> {
        self.settle().await?;
        if self.has_failed {
            // Later records would move the offsets past those that were lost.
            return Err(ConnectError::fatal("an earlier poll has failed"));
        }
        let connection = started(&mut self.connection)?;

        let (mut polled, body) = match self.unclaimed.take() {
            Some(unclaimed) => unclaimed,
            None => {
                self.is_polling = true;
                to_polled(connection.call(&request, &[]).await?)?
            }
        };

        let mut records = Vec::new();
        if !body.is_empty() {
            let batch = decode_batch(&mut connection.decoder, body, std::mem::take(&mut polled.failed));
            (records, self.bad_records) = batch.map_err(|error| broken_protocol(&error))?;

            // A position that the runtime has not taken is now outdated.
            *self.signals.reached.lock() = None;
        }

        self.apply(polled);
        Ok(records)
    }

    fn apply(&mut self, Polled { next_poll_ms, missing_input, commits, aborts, .. }: Polled) {
        self.next_poll = to_wait(next_poll_ms);
        self.missing_input = missing_input;

        if let Some(transactions) = self.context.as_ref().and_then(SourceTaskContext::transaction_context) {
            commits.into_iter().for_each(|records| transactions.commit_transaction_behind(records));
            aborts.into_iter().for_each(|records| transactions.abort_transaction_behind(records));
        }
    }
}

fn to_polled((response, body): (FromProgram, Bytes)) -> Result<(Polled, Bytes)> {
    let FromProgram::Records(polled) = response else { return Err(unexpected_response()) };
    Ok((polled, body))
}

fn has_content((polled, body): &(Polled, Bytes)) -> bool {
    !body.is_empty() || !polled.commits.is_empty() || !polled.aborts.is_empty()
}

/// Returns all records of a batch, and the errors of the bad ones by index.
fn decode_batch(
    decoder: &mut Decoder,
    body: Bytes,
    failed: Vec<(usize, ErrorReport)>,
) -> Result<(Vec<SourceRecord>, BTreeMap<usize, ConnectError>)> {
    let mut records = decoder.source_records(body.clone())?;
    if failed.iter().any(|(index, _)| *index >= records.len()) {
        return Err(malformed("a failed record is not in the batch"));
    }

    let mut errors = BTreeMap::new();
    for (index, record) in records.iter_mut().enumerate() {
        if let Err(error) = conform_record(record) {
            errors.insert(index, mismatch(record, &error));
        }
    }

    // Conforming has consumed their values, which the dead letter queue needs.
    if !errors.is_empty() {
        let originals = decoder.source_records(body)?;
        for index in errors.keys() {
            records[*index] = originals[*index].clone();
        }
    }

    errors.extend(failed.into_iter().map(|(index, error)| (index, ConnectError::from(error))));
    Ok((records, errors))
}

fn mismatch(record: &SourceRecord, error: &ConnectError) -> ConnectError {
    let position = format!("the topic {} at the offset {:?}", record.topic, record.source_offset.without_private());
    ConnectError::data(format!("the record for {position} does not match its schema: {error}"))
}

#[async_trait]
impl SourceTask for ProgramSourceTask {
    fn allows_poll_ahead(&self) -> bool {
        self.allows_poll_ahead
    }

    fn wants_commit_record(&self) -> bool {
        self.wants_commit_records
    }

    fn acknowledgements(&self) -> Option<Arc<dyn Acknowledgements>> {
        self.acknowledgements.clone()
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        let source = Context::Source(context.offset_storage_reader().clone(), self.signals.clone());
        let events = Events::new(source, context.health().clone());

        self.connection = Some(Connection::open(&self.plugin.program, events).await?);
        self.context = Some(context);
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let connection = started(&mut self.connection)?;
        let defines_transactions = self.context.as_ref().is_some_and(|it| it.transaction_context().is_some());

        let request =
            ToProgram::StartSource { plugin: self.plugin.instance(props), defines_transactions, accepts_failed: true };
        let (response, _) = connection.call(&request, &[]).await?;
        let FromProgram::SourceStarted { wants_commit_records, wants_acknowledgements, allows_poll_ahead } = response
        else {
            return Err(unexpected_response());
        };

        self.wants_commit_records = wants_commit_records;
        self.allows_poll_ahead = allows_poll_ahead.unwrap_or(false);
        if wants_acknowledgements {
            let sender = connection.sender.clone();
            self.acknowledgements = Some(Arc::new(AckForwarder { sender, runtime: Handle::current() }));
        }
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        self.fetch(ToProgram::Poll).await
    }

    fn take_bad_records(&mut self) -> Vec<(usize, ConnectError)> {
        std::mem::take(&mut self.bad_records).into_iter().collect()
    }

    fn poll_interval(&self) -> Duration {
        self.next_poll
    }

    async fn changed(&mut self) {
        self.signals.changed.notified().await;
    }

    fn reached(&mut self) -> Option<(SourcePartition, SourceOffset)> {
        // After a failure, the position may be past records that were dropped.
        self.signals.reached.lock().take().filter(|_| !self.has_failed)
    }

    fn missing_input(&self) -> Option<String> {
        self.missing_input.clone()
    }

    async fn drain(&mut self) -> Result<Vec<SourceRecord>> {
        self.fetch(ToProgram::Drain).await
    }

    async fn commit(&mut self) -> Result<()> {
        self.settle().await?;

        // On `commit`, the program would release records that the runtime has not received.
        if self.unclaimed.is_some() || self.has_failed {
            return Ok(());
        }
        started(&mut self.connection)?.call_ok(&ToProgram::Commit, &[]).await
    }

    async fn commit_record(&mut self, record: &SourceRecord, metadata: Option<RecordMetadata>) -> Result<()> {
        self.committed.push((record.clone(), metadata));

        if self.committed.len() >= COMMITTED_RECORDS_MAX {
            self.settle().await?;
        }
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        // If this fails, there is no program, or it is about to be stopped anyway.
        _ = self.settle().await;

        connection::stop(&mut self.connection).await
    }
}

struct AckForwarder {
    sender: Sender,
    runtime: Handle,
}

impl AckForwarder {
    /// The caller must not block, so a tokio task waits for the socket.
    fn forward(&self, stored: Vec<(u64, i32, i64)>, left_out: Vec<u64>) {
        let sender = self.sender.clone();
        self.runtime.spawn(async move { sender.notify(&ToProgram::Acknowledged { stored, left_out }, &[]).await });
    }
}

impl Acknowledgements for AckForwarder {
    fn acknowledged(&self, records: &[(u64, RecordMetadata)]) {
        self.forward(records.iter().map(|(number, at)| (*number, at.partition, at.offset)).collect(), Vec::new());
    }

    fn left_out(&self, records: &[u64]) {
        self.forward(Vec::new(), records.to_vec());
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::MemoryOffsets;
    use connect_api::{FieldMap, Record, SchemaAndValue, schema};

    use super::*;
    use crate::tests::{counter, fixture};

    /// A value that does not match the schema of the records in [`body`].
    const TOO_LARGE: i64 = 300;

    fn cursor(position: i64) -> SourceOffset {
        Arc::new(FieldMap::new().with("cursor", position))
    }

    fn body(values: &[i64]) -> Bytes {
        let record = |value: &i64| SourceRecord {
            source_partition: Arc::default(),
            source_offset: cursor(*value),
            record: Record::new("t", SchemaAndValue::new(schema::INT8.clone(), *value)),
        };

        encode_source_records(&values.iter().map(record).collect::<Vec<_>>()).unwrap().into()
    }

    #[test]
    fn bad_records_keep_their_places_and_values() {
        let failed = |index| vec![(index, ErrorReport::from(&ConnectError::data("no good")))];
        let decode = |failed| decode_batch(&mut Decoder::default(), body(&[1, TOO_LARGE, 2, 3]), failed);

        let (records, errors) = decode(failed(2)).unwrap();

        let values: Vec<_> = records.iter().filter_map(|record| record.value.value.as_i64()).collect();
        assert_eq!(values, [1, TOO_LARGE, 2, 3]);
        assert_eq!(Vec::from_iter(errors.keys().copied()), [1, 2]);
        assert!(errors[&1].message().contains("does not match its schema"));
        assert!(decode(failed(4)).is_err());
    }

    #[tokio::test]
    async fn program_is_not_polled_again_after_its_error() {
        let (_directory, plugin) = fixture("Counter");
        let mut task = ProgramSourceTask::new(plugin);
        task.initialize(SourceTaskContext::new(Arc::new(MemoryOffsets::default()))).await.unwrap();
        task.start(counter("raise")).await.unwrap();

        while task.poll().await.is_ok() {}

        assert_eq!(task.poll().await.unwrap_err().message(), "an earlier poll has failed");

        *task.signals.reached.lock() = Some((Arc::default(), cursor(3)));
        assert!(task.reached().is_none());
    }

    #[tokio::test]
    async fn python_source_is_polled_ahead_only_if_it_says_so() {
        for (class, expected) in [("Counter", true), ("Queue", false)] {
            let (_directory, plugin) = fixture(class);
            let mut task = ProgramSourceTask::new(plugin);

            task.initialize(SourceTaskContext::new(Arc::new(MemoryOffsets::default()))).await.unwrap();
            task.start(counter("none")).await.unwrap();

            assert_eq!(task.allows_poll_ahead(), expected, "{class}");
        }
    }
}
