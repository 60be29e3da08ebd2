//! Runs the transformations and predicates of a JVM's chain that exist only in the worker. The host sends the records
//! of a batch that have reached such a plugin in a `RunStep` frame, and waits for the `StepResult`.
//!
//! The start properties `transforms.N.worker` and `transforms.N.predicate.worker` give each of these plugins a number.
//! With the types of `wire.rs`, a `RunStep` frame has the `i32` number of a plugin and the `i32` number of schemas that
//! the worker must have cached. Records fill the rest of the frame, each an `i64` offset (-1: none) and a record as in
//! `data.rs`.
//!
//! A `StepResult` is either a `u8` 1 and a `failure` of the whole call, or a `u8` 0, the `i32` number of schemas that
//! the worker has cached, and one entry for each of the leading records. The host sends the other records again. An
//! entry starts with a `u8`:
//!
//! * 0: the transformation dropped the record, or the predicate does not match it.
//! * 1: the predicate matches the record, or the transformation returned it unchanged.
//! * 2: the plugin failed. A `failure` follows, whose class is empty unless it was a Java exception.
//! * 3: the transformation changed the record. A `u8` with one bit for each changed part follows, then the `i32` number
//!   of schemas that the host must have cached, then those parts. The host keeps its own objects for the other parts.

use std::error::Error;
use std::iter::successors;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connect_api::{
    ConnectError, ErrorKind, Header, JavaException, Predicate, Record, Remedy, Result, SchemaAndValue, Transformation,
    Value,
};
use tokio::time::timeout;

use super::data::{DataDecoder, DataEncoder};
use super::wire::{BadFrame, FrameBuilder, Payload, ToHost};

/// Whether a call succeeded as a whole.
const SUCCEEDED: u8 = 0;
const FAILED: u8 = 1;

/// The tags of entries.
const NO: u8 = 0;
const YES: u8 = 1;
const REJECTED: u8 = 2;
const CHANGED: u8 = 3;

/// The parts of a record, in the order in which they are written.
const TOPIC: u8 = 1;
const PARTITION: u8 = 2;
const TIMESTAMP: u8 = 4;
const KEY: u8 = 8;
const VALUE: u8 = 16;
const HEADERS: u8 = 32;

/// A configured plugin that runs in the worker.
pub enum WorkerPlugin {
    Transformation(Box<dyn Transformation>),
    Predicate(Box<dyn Predicate>),
}

/// Describes a transformation or predicate that runs in the worker.
#[derive(Clone)]
pub struct WorkerPluginSpec {
    /// The index of its step in the chain.
    pub step: usize,
    pub is_predicate: bool,
    /// Creates and configures the plugin. This is called each time the chain starts.
    pub create: Arc<dyn Fn() -> Result<WorkerPlugin> + Send + Sync>,
    /// How long one batch may take. A batch that takes longer fails the task, and leaves the JVM running.
    pub timeout: Duration,
    /// Returns whether an error has an external cause, so that the record must not be skipped.
    pub is_outage: fn(&ConnectError) -> bool,
}

/// Serves the `RunStep` frames of one chain.
pub struct WorkerSteps {
    plugins: Vec<(WorkerPluginSpec, WorkerPlugin)>,
    encoder: DataEncoder,
    decoder: DataDecoder,
}

/// What a plugin did with a record.
enum Outcome {
    Matched(bool),
    Transformed(Option<Record>),
}

/// The content of a `RunStep` frame.
pub struct StepRequest {
    plugin: usize,
    records: Vec<Record>,
    /// Set if the next record is not valid in the worker. The rest of the frame cannot be read then.
    invalid_record: Option<ConnectError>,
}

impl StepRequest {
    pub fn read(decoder: &mut DataDecoder, mut frame: Payload) -> Result<StepRequest> {
        let plugin = usize::try_from(frame.i32()?).map_err(|_| BadFrame("a negative plugin number"))?;
        let mut request = StepRequest { plugin, records: Vec::new(), invalid_record: None };
        decoder.begin(&mut frame)?;

        while !frame.is_exhausted() {
            let offset = frame.i64()?;

            match decoder.record(&mut frame) {
                Ok(record) => request.records.push(Record { kafka_offset: (offset >= 0).then_some(offset), ..record }),
                Err((_, error)) if error.kind() == ErrorKind::Data => {
                    decoder.clear_schemas();
                    request.invalid_record = Some(error);
                    break;
                }
                Err((_, error)) => return Err(error),
            }
        }

        Ok(request)
    }
}

impl WorkerSteps {
    /// Creates and configures the plugins. Returns `None` if there are none.
    pub fn create(specs: &[WorkerPluginSpec]) -> Result<Option<WorkerSteps>> {
        let plugins = specs.iter().map(|spec| Ok((spec.clone(), (spec.create)()?))).collect::<Result<Vec<_>>>()?;
        let steps = WorkerSteps { plugins, encoder: DataEncoder::default(), decoder: DataDecoder::default() };

        Ok((!specs.is_empty()).then_some(steps))
    }

    /// Returns the `StepResult` frame for a `RunStep` frame.
    pub async fn run(&mut self, frame: Payload) -> Bytes {
        match self.try_run(frame).await {
            Ok(result) => result,
            Err(error) => self.fail(&error),
        }
    }

    /// Returns a `StepResult` frame that fails the whole call.
    pub fn fail(&mut self, error: &ConnectError) -> Bytes {
        // Either side may have missed schemas of the other.
        self.encoder.clear_schemas();
        self.decoder.clear_schemas();

        let mut out = FrameBuilder::new(ToHost::StepResult);
        write_failure(out.u8(FAILED), ErrorKind::Fatal, error);
        out.finish()
    }

    async fn try_run(&mut self, frame: Payload) -> Result<Bytes> {
        let StepRequest { plugin, records, invalid_record } = StepRequest::read(&mut self.decoder, frame)?;
        let (spec, plugin) = self.plugins.get_mut(plugin).ok_or(BadFrame("an unknown plugin number"))?;

        let outcomes = apply(plugin, spec, &records).await.map_err(|error| {
            ConnectError::fatal(format!("transformation number {} of the chain failed", spec.step + 1)).caused_by(error)
        })?;
        let invalid_record = invalid_record.filter(|_| outcomes.len() == records.len());

        let mut out = FrameBuilder::new(ToHost::StepResult);
        out.u8(SUCCEEDED).count(self.decoder.schema_count());

        for (input, outcome) in records.iter().zip(outcomes) {
            let entry_start = out.size();

            if let Err(error) = outcome.and_then(|outcome| write_outcome(&mut out, &mut self.encoder, input, outcome)) {
                let kind = if (spec.is_outage)(&error) { ErrorKind::Retriable } else { error.kind() };

                out.truncate(entry_start);
                write_failure(out.u8(REJECTED), kind, &error);
            }
        }

        if let Some(error) = invalid_record {
            write_failure(out.u8(REJECTED), error.kind(), &error);
        }

        out.try_finish()
    }
}

/// Returns the outcomes of the leading records.
async fn apply(plugin: &mut WorkerPlugin, spec: &WorkerPluginSpec, records: &[Record]) -> Result<Vec<Result<Outcome>>> {
    let transformation = match plugin {
        WorkerPlugin::Predicate(predicate) => {
            return Ok(until_outage(spec, records, |record| predicate.test(record).map(Outcome::Matched)));
        }
        WorkerPlugin::Transformation(transformation) => transformation,
    };

    let Some(batch) = transformation.as_batch().filter(|_| !records.is_empty()) else {
        return Ok(until_outage(spec, records, |record| {
            transformation.apply(record.clone()).map(Outcome::Transformed)
        }));
    };

    let timed_out = |_| {
        let ms = spec.timeout.as_millis();
        ConnectError::fatal(format!(
            "it did not return within {ms} ms; if it is just slow, raise task.callback.timeout.ms"
        ))
    };
    let results = timeout(spec.timeout, batch.apply_batch(records.to_vec())).await.map_err(timed_out)??;

    if results.len() != records.len() {
        return Err(ConnectError::fatal(format!(
            "it returned {} results for {} records",
            results.len(),
            records.len()
        )));
    }

    Ok(results.into_iter().map(|result| result.map(Outcome::Transformed)).collect())
}

/// Calls a plugin for each record. Stops at a record that may be retried, so that the plugin sees all records in order.
fn until_outage(
    spec: &WorkerPluginSpec,
    records: &[Record],
    mut call: impl FnMut(&Record) -> Result<Outcome>,
) -> Vec<Result<Outcome>> {
    let mut outcomes = Vec::with_capacity(records.len());

    for record in records {
        let outcome = call(record);
        let is_last = outcome.as_ref().is_err_and(spec.is_outage);
        outcomes.push(outcome);

        if is_last {
            break;
        }
    }

    outcomes
}

fn write_outcome(out: &mut FrameBuilder, encoder: &mut DataEncoder, input: &Record, outcome: Outcome) -> Result<()> {
    match outcome {
        Outcome::Matched(false) | Outcome::Transformed(None) => out.u8(NO),
        Outcome::Matched(true) => out.u8(YES),
        Outcome::Transformed(Some(output)) => match changed_parts(input, &output) {
            0 => out.u8(YES),
            // After an error the entry is discarded, and with it any schemas that it defines.
            parts => return write_changes(out, encoder, &output, parts).inspect_err(|_| encoder.clear_schemas()),
        },
    };

    Ok(())
}

fn changed_parts(input: &Record, output: &Record) -> u8 {
    let is_same_header = |(a, b): (&Header, &Header)| a.key == b.key && is_same(&a.value, &b.value);
    let has_same_headers =
        input.headers.len() == output.headers.len() && input.headers.iter().zip(&output.headers).all(is_same_header);
    let parts = [
        (TOPIC, input.topic == output.topic),
        (PARTITION, input.kafka_partition == output.kafka_partition),
        (TIMESTAMP, input.timestamp == output.timestamp),
        (KEY, is_same(&input.key, &output.key)),
        (VALUE, is_same(&input.value, &output.value)),
        (HEADERS, has_same_headers),
    ];

    parts.into_iter().filter(|(_, is_unchanged)| !is_unchanged).map(|(part, _)| part).sum()
}

/// Compares containers by address. That is cheap, and unlike `==` it does not overlook a change in a map's order.
fn is_same(a: &SchemaAndValue, b: &SchemaAndValue) -> bool {
    let is_same_value = match (&a.value, &b.value) {
        (Value::Array(a), Value::Array(b)) => Arc::ptr_eq(a, b),
        (Value::Map(a), Value::Map(b)) => Arc::ptr_eq(a, b),
        (Value::Struct(a), Value::Struct(b)) => Arc::ptr_eq(a, b),
        (a, b) => a == b,
    };

    is_same_value && a.schema == b.schema
}

fn write_changes(out: &mut FrameBuilder, encoder: &mut DataEncoder, record: &Record, parts: u8) -> Result<()> {
    encoder.begin(out.u8(CHANGED).u8(parts));

    if parts & TOPIC != 0 {
        out.text(&record.topic);
    }

    if parts & PARTITION != 0 {
        out.i32(record.kafka_partition.unwrap_or(-1));
    }

    if parts & TIMESTAMP != 0 {
        out.i64(record.timestamp.unwrap_or(-1));
    }

    for (part, data) in [(KEY, &record.key), (VALUE, &record.value)] {
        if parts & part != 0 {
            encoder.write(out, data)?;
        }
    }

    if parts & HEADERS != 0 {
        out.count(record.headers.len());

        for Header { key, value } in &record.headers {
            encoder.write(out.text(key), value)?;
        }
    }

    Ok(())
}

/// Writes an error so that [`Payload::failure`] restores it when the host reports it back.
pub(super) fn write_failure(out: &mut FrameBuilder, kind: ErrorKind, error: &ConnectError) {
    out.u8(match kind {
        ErrorKind::Fatal => 0,
        ErrorKind::Config => 1,
        ErrorKind::Data => 2,
        ErrorKind::Retriable => 3,
    });

    if let Some(JavaException { class, message, trace, .. }) = error.source().and_then(|cause| cause.downcast_ref()) {
        out.text(class).text(message).text(trace);
    } else {
        let causes: Vec<String> =
            successors(error.source(), |cause| (*cause).source()).map(ToString::to_string).collect();
        out.text("").text(error.message()).text(&causes.join("\nCaused by: "));
    }

    let (remedy, setting) = crate::error::remedy_of(error);
    out.text(remedy.map_or("", Remedy::name)).text(setting.unwrap_or_default());
}

#[cfg(test)]
mod tests;
