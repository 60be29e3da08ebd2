//! Implements the worker-side proxy for a chain (a task's converters and transformations) that runs in a JVM. The task
//! itself is either native (written in Rust) or a Java task in the same JVM.
//!
//! For a native task, records are transferred in batches. Source records carry their values and schemas to the JVM, and
//! sink records carry them back.
//!
//! A `Convert` frame starts with a `u8` (1 if the first record was rejected earlier and resumes at the failed stage)
//! and an `i32` (the number of schemas that the JVM must have cached). Records fill the rest of the frame. With the
//! types of `wire.rs`, each record consists of:
//!
//! * its source position: `u8` 0 if omitted; `u8` 1 and `fields` offset if the source partition is that of the previous
//!   record; otherwise `u8` 2, `fields` source partition and `fields` offset
//! * `text` topic, `i32` partition (-1: none) and `i64` timestamp (-1: none)
//! * `data` key and `data` value
//! * a list of headers, each a `text` name and a `data` value

use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use connect_api::{ConnectError, Header, Props, Record, Result, SinkRecord, SourcePartition, SourceRecord};
use connect_tap::TaskTap;

use super::JavaRuntime;
use super::batches;
use super::connection::{EventHandlers, UnitConnection};
use super::data::{DataDecoder, DataEncoder};
use super::rejection::{BatchLimit, ChainPart, ChainResult, expect_payload, read_all_entries, record_failure};
use super::shared_task::SharedTask;
use super::sink;
use super::unit::{StartSpec, StartedUnit, not_started};
use super::wire::{FrameBuilder, FromHost, ToHost};

/// The target size of a frame. A frame ends after the record that takes it past this size. Both sides keep buffers of
/// this size.
const FRAME_SIZE: usize = 1 << 20;

/// Tags for a record's source position.
const NO_POSITION: u8 = 0;
const SAME_PARTITION: u8 = 1;
const OTHER_PARTITION: u8 = 2;

/// A task's converters and transformations, running in a JVM.
pub struct JavaChain {
    kind: ChainKind,
    /// Whether the JVM has yet to learn that a new batch begins.
    is_new_batch: bool,
}

enum ChainKind {
    /// The chain of a native task.
    Native(Box<NativeTaskChain>),
    /// The chain of a Java task, which starts and stops with that task.
    JavaTask(SharedTask),
}

impl JavaChain {
    pub(super) fn new(java: Arc<JavaRuntime>, spec: StartSpec, settings: Props, has_transformations: bool) -> Self {
        // Only transformations can read a record's source position.
        let transfer = BatchTransfer { include_positions: has_transformations, ..BatchTransfer::default() };
        let chain = Box::new(NativeTaskChain { java, spec, settings, unit: None, transfer });

        JavaChain { kind: ChainKind::Native(chain), is_new_batch: false }
    }

    /// Returns the chain of a Java task, for a caller that handles rejected records. The task must be set up for this
    /// with `JavaSourceTask::with_shared_state` or `JavaSinkTask::with_shared_state`.
    pub fn for_java_task(task: &SharedTask) -> Self {
        JavaChain { kind: ChainKind::JavaTask(task.clone()), is_new_batch: false }
    }

    /// Connects the chain of a native task to a tap. The chain of a Java task uses the tap of that task.
    pub fn with_tap(mut self, tap: Option<TaskTap>) -> Self {
        if let ChainKind::Native(chain) = &mut self.kind {
            chain.spec.tap = tap;
        }
        self
    }

    /// Returns whether the chain's task runs in the same JVM.
    pub fn shares_jvm_with_task(&self) -> bool {
        matches!(self.kind, ChainKind::JavaTask(_))
    }

    /// Starts the plugins, launching the JVM if necessary.
    pub async fn start(&mut self) -> Result<()> {
        match &mut self.kind {
            ChainKind::Native(chain) => chain.start().await,
            ChainKind::JavaTask(_) => Ok(()),
        }
    }

    /// Announces a new batch. Without this, a chain with plugins in the worker assumes that the call after a rejection
    /// repeats the records that follow the rejected one.
    pub fn begin_batch(&mut self) {
        self.is_new_batch = true;
    }

    async fn announce_new_batch(&mut self) {
        if !self.is_new_batch {
            return;
        }

        match &mut self.kind {
            ChainKind::Native(chain) => {
                if let Some(unit) = &chain.unit {
                    unit.connection.discard_queued().await;
                }
            }
            ChainKind::JavaTask(task) => task.discard_queued().await,
        }

        self.is_new_batch = false;
    }

    /// Transforms and converts source records, and stops at the first rejection. Appends one entry per record to
    /// `converted`: the serialized record, or `None` if it was dropped. With `resume`, the first record was rejected
    /// earlier and resumes at the failed stage.
    pub async fn convert(
        &mut self,
        records: &[SourceRecord],
        resume: bool,
        converted: &mut Vec<Option<Record>>,
    ) -> ChainResult<()> {
        self.announce_new_batch().await;

        match &mut self.kind {
            ChainKind::Native(chain) => chain.convert(records, resume, converted).await,
            ChainKind::JavaTask(task) => task.convert_source_records(records.len(), resume, converted).await,
        }
    }

    /// Converts and transforms serialized sink records, and stops at the first rejection. Appends the results to
    /// `converted`, omitting dropped records. For a Java task the appended records stay serialized, because the JVM
    /// retains the results.
    pub async fn convert_sink_records(
        &mut self,
        records: &[SinkRecord],
        resume: bool,
        converted: &mut Vec<SinkRecord>,
    ) -> ChainResult<()> {
        self.announce_new_batch().await;

        match &mut self.kind {
            ChainKind::Native(chain) => chain.convert_sink_records(records, resume, converted).await,
            ChainKind::JavaTask(task) => task.convert_sink_records(records, resume, converted).await,
        }
    }

    /// Stops the plugins. The JVM exits if nothing else uses it.
    pub async fn stop(&mut self) -> Result<()> {
        match &mut self.kind {
            ChainKind::Native(chain) => chain.stop().await,
            ChainKind::JavaTask(_) => Ok(()),
        }
    }
}

/// The Java chain of a native task.
struct NativeTaskChain {
    java: Arc<JavaRuntime>,
    spec: StartSpec,
    /// The connector's JVM settings.
    settings: Props,
    unit: Option<StartedUnit>,
    transfer: BatchTransfer,
}

impl NativeTaskChain {
    async fn start(&mut self) -> Result<()> {
        let (unit, _) =
            self.java.start(&self.spec, ToHost::StartChain, &self.settings, EventHandlers::default()).await?;
        self.unit = Some(unit);
        Ok(())
    }

    async fn convert(
        &mut self,
        records: &[SourceRecord],
        resume: bool,
        converted: &mut Vec<Option<Record>>,
    ) -> ChainResult<()> {
        let unit = self.unit.as_mut().ok_or_else(not_started)?;
        self.transfer.convert(&mut unit.connection, records, resume, converted).await
    }

    async fn convert_sink_records(
        &mut self,
        records: &[SinkRecord],
        resume: bool,
        converted: &mut Vec<SinkRecord>,
    ) -> ChainResult<()> {
        let unit = self.unit.as_mut().ok_or_else(not_started)?;
        self.transfer.convert_sink_records(&mut unit.connection, records, resume, converted).await
    }

    async fn stop(&mut self) -> Result<()> {
        let Some(unit) = &mut self.unit else { return Ok(()) };
        let stopped = unit.stop().await;
        self.unit = None;
        stopped
    }
}

/// Sends the batches of a started chain to its JVM.
#[derive(Default)]
struct BatchTransfer {
    include_positions: bool,
    encoder: DataEncoder,
    decoder: DataDecoder,
    /// Whether the last batch failed or was cancelled, which leaves the JVM's schema cache in an unknown state.
    needs_schema_reset: bool,
    batch_limit: BatchLimit,
}

impl BatchTransfer {
    async fn convert(
        &mut self,
        connection: &mut UnitConnection,
        records: &[SourceRecord],
        resume: bool,
        converted: &mut Vec<Option<Record>>,
    ) -> ChainResult<()> {
        self.begin_batch();
        let mut first = 0;
        while first < records.len() {
            let result = self.convert_part(connection, &records[first..], resume && first == 0, converted).await;
            let count = result.map_err(|failure| self.batch_limit.on_failure(first, failure))?;
            self.batch_limit.on_success();
            first += count;
        }
        self.needs_schema_reset = false;
        Ok(())
    }

    /// Converts as many leading records as fit in one frame, and returns their number.
    async fn convert_part(
        &mut self,
        connection: &mut UnitConnection,
        records: &[SourceRecord],
        resume: bool,
        converted: &mut Vec<Option<Record>>,
    ) -> ChainResult<usize> {
        let (request, count) = self.encode_request(records, resume)?;
        connection.send_request(request).await;
        let response = expect_payload(connection.last_response().await?, FromHost::Converted)?;
        read_all_entries(response, count, |record, _| {
            converted.push(record.map(batches::read_converted).transpose()?);
            Ok(())
        })?;
        Ok(count)
    }

    async fn convert_sink_records(
        &mut self,
        connection: &mut UnitConnection,
        records: &[SinkRecord],
        resume: bool,
        converted: &mut Vec<SinkRecord>,
    ) -> ChainResult<()> {
        self.begin_batch();
        let mut first = 0;
        while first < records.len() {
            let part = fit_to_frame(self.batch_limit.apply(&records[first..]));
            let result = self.convert_sink_part(connection, part, resume && first == 0, converted).await;
            result.map_err(|failure| self.batch_limit.on_failure(first, failure))?;
            self.batch_limit.on_success();
            first += part.len();
        }
        self.needs_schema_reset = false;
        Ok(())
    }

    async fn convert_sink_part(
        &mut self,
        connection: &mut UnitConnection,
        records: &[SinkRecord],
        resume: bool,
        converted: &mut Vec<SinkRecord>,
    ) -> ChainResult<()> {
        let mut request = FrameBuilder::with_capacity(ToHost::ConvertForSink, sink::estimated_size(records));
        request.u8(resume.into()).count(self.decoder.schema_count());
        connection.send_request(sink::finish_with_records(request, records)?).await;
        let mut response = expect_payload(connection.last_response().await?, FromHost::ConvertedForSink)?;
        self.decoder.begin(&mut response)?;
        read_all_entries(response, records.len(), |record, index| {
            if let Some(payload) = record {
                let record =
                    self.decoder.record(payload).map_err(|(part, error)| record_failure(index, part, error))?;
                converted.push(to_sink_record(record, &records[index]));
            }
            Ok(())
        })
    }

    /// Clears the schema caches if the previous batch did not complete. The flag stays set until this batch completes.
    fn begin_batch(&mut self) {
        if std::mem::replace(&mut self.needs_schema_reset, true) {
            self.encoder.clear_schemas();
            self.decoder.clear_schemas();
        }
    }

    /// Encodes the leading records into a frame. Returns the frame and its record count.
    fn encode_request(&mut self, records: &[SourceRecord], resume: bool) -> ChainResult<(Bytes, usize)> {
        let mut out = FrameBuilder::new(ToHost::Convert);
        out.u8(resume.into());
        self.encoder.begin(&mut out);
        let (mut count, mut partition) = (0, None);
        for record in self.batch_limit.apply(records) {
            let size_before_record = out.size();
            if let Err((part, error)) = self.write_record(&mut out, record, &mut partition) {
                if count == 0 {
                    return Err(record_failure(0, part, error));
                }
                // Send the preceding records now. The failed record becomes the first of the next frame, and is
                // rejected then.
                out.truncate(size_before_record);
                self.encoder.clear_schemas();
                break;
            }
            count += 1;
            if out.size() >= FRAME_SIZE {
                break;
            }
        }
        Ok((out.try_finish()?, count))
    }

    /// Encodes one source record. `partition` is the previous record's source partition.
    fn write_record<'a>(
        &mut self,
        out: &mut FrameBuilder,
        source: &'a SourceRecord,
        partition: &mut Option<&'a SourcePartition>,
    ) -> std::result::Result<(), (ChainPart, ConnectError)> {
        let attribute_to = |part: ChainPart| move |error: ConnectError| (part, error);
        if self.include_positions {
            write_position(out, source, partition).map_err(attribute_to(ChainPart::Record))?;
        } else {
            out.u8(NO_POSITION);
        }
        let Record { topic, kafka_partition, key, value, timestamp, headers, .. } = &source.record;
        out.text(topic).i32(kafka_partition.unwrap_or(-1)).i64(timestamp.unwrap_or(-1));
        self.encoder.write(out, key).map_err(attribute_to(ChainPart::Key))?;
        self.encoder.write(out, value).map_err(attribute_to(ChainPart::Value))?;
        out.count(headers.len());
        for Header { key, value } in headers {
            self.encoder.write(out.text(key), value).map_err(attribute_to(ChainPart::Header))?;
        }
        Ok(())
    }
}

/// Writes a record's source partition and offset, which transformations may read.
fn write_position<'a>(
    out: &mut FrameBuilder,
    source: &'a SourceRecord,
    partition: &mut Option<&'a SourcePartition>,
) -> Result<()> {
    if partition.is_some_and(|previous| Arc::ptr_eq(previous, &source.source_partition)) {
        out.u8(SAME_PARTITION);
    } else {
        out.u8(OTHER_PARTITION).fields(Some(&source.source_partition))?;
        *partition = Some(&source.source_partition);
    }
    out.fields(Some(&source.source_offset))?;
    Ok(())
}

/// Combines a converted record with the original position and timestamp type of `raw`.
fn to_sink_record(record: Record, raw: &SinkRecord) -> SinkRecord {
    SinkRecord {
        record: Record { kafka_offset: raw.kafka_offset, ..record },
        timestamp_type: raw.timestamp_type,
        original: raw.original.clone(),
        original_offset: raw.original_offset,
    }
}

/// Returns the leading records that fit into one frame.
fn fit_to_frame(records: &[SinkRecord]) -> &[SinkRecord] {
    let mut size = 0;
    let fits = |record: &&SinkRecord| {
        let has_capacity = size < FRAME_SIZE;
        size += sink::estimated_size(slice::from_ref(*record));
        has_capacity
    };
    &records[..records.iter().take_while(fits).count()]
}

#[cfg(test)]
mod tests;
