//! Runs records through a new instance of a connector's chain (its converters and transformations), for a dry run. No
//! task starts, and a source's converters are not called, because they might register a schema.

use std::slice::Chunks;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    ConnectError, HealthReporter, Props, Record, Result, SinkRecord, SourcePartition, SourceRecord, TimestampType,
    TopicPartition,
};
use connect_java_host::{JavaRuntime, KillHandle};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::runtime::deps::Deps;
use crate::runtime::java_chain::ChainObservers;
use crate::runtime::plugin_runtime::{ChainReason, default_converters, select};
use crate::runtime::transform_preview::with_json_converters;
use crate::runtime::{connector_plugin, java_chain, task_runner};
use connect_pipeline::{
    ChainError, ChainStep, Finished, RejectedRecord, RemoteChain, RemoteError, SinkConverter, TransformChain,
};
use connect_rest_model::ConnectorTaskId;
use connect_tap::{Content, Outcome, Snapshot, Step, TaskTap, Trace};

/// The time limit of a dry run, including the start of a JVM.
pub const TRIAL_TIMEOUT: Duration = Duration::from_secs(25);

/// The size limit of a dry run's results.
pub const TRIAL_BYTES_MAX: usize = 16 << 20;

/// The number of records per call of a transformation that takes batches.
const BATCH_RECORDS_MAX: usize = 100;

/// The connector name under which Java chains are tried. It gives them a JVM of their own, so that a plugin that hangs
/// or exits does not affect a running connector.
const JVM_OWNER: &str = "connect-node dry run";

/// Lets one dry run at a time use a JVM.
static JVM_TURN: Mutex<()> = Mutex::const_new(());

/// The records of a dry run.
pub struct TrialRecords {
    pub records: Vec<Record>,
    /// Whether they hold the bytes in Kafka, which a sink's converters have to deserialize first.
    pub are_raw: bool,
}

/// Returns one trace per record, until the traces exceed [`TRIAL_BYTES_MAX`]. This blocks and calls plugin code. The
/// transformations and predicates report their warnings to `health`.
pub fn run(
    deps: &Deps,
    connector: &Props,
    input: TrialRecords,
    health: &HealthReporter,
    deadline: Instant,
) -> Result<Vec<Trace>> {
    let registry = &deps.registry();
    let plugin =
        connector_plugin::find(registry, connector).map_err(|error| ConnectError::config(error.to_string()))?;
    let selected = select(registry, plugin, connector, default_converters(&deps.config));
    selected.check_runtime(connector)?;
    let java_connector = || Some((ChainReason::Requested, &selected.plugin.java.as_ref()?.runtime));
    match java_connector().or(selected.java_chain) {
        Some(jvm_choice) => {
            Handle::current().block_on(run_in_jvm(deps, connector, &jvm_choice, input, health, deadline))
        }
        None => run_in_worker(deps, connector, input, health, deadline),
    }
}

fn run_in_worker(
    deps: &Deps,
    connector: &Props,
    input: TrialRecords,
    health: &HealthReporter,
    deadline: Instant,
) -> Result<Vec<Trace>> {
    let runtime = Handle::current();

    if input.are_raw {
        let (chain, converters) =
            task_runner::transformations_and_converters(&deps.registry(), &deps.config, connector)
                .map_err(|failure| ConnectError::config(failure.message))?;
        let batches = input.records.chunks(batch_size(&chain));
        let mut converter = SinkConverter::new(chain.with_health(health), converters);

        runtime.block_on(trace_batches(batches, deadline, async |batch| converter.trace(batch).await))
    } else {
        let mut chain = task_runner::transformations(&deps.registry(), connector)?.with_health(health);
        let batches = input.records.chunks(batch_size(&chain));
        let is_traced = true;

        runtime.block_on(trace_batches(batches, deadline, async |batch| {
            chain.apply_batch(batch.to_vec(), is_traced).await
        }))
    }
}

/// The limits of a dry run are checked between batches, so a batch has only one record unless the chain needs more.
fn batch_size(chain: &TransformChain) -> usize {
    if chain.takes_batches() { BATCH_RECORDS_MAX } else { 1 }
}

async fn trace_batches(
    batches: Chunks<'_, Record>,
    deadline: Instant,
    mut trace_batch: impl AsyncFnMut(&[Record]) -> std::result::Result<Vec<Finished>, ChainError>,
) -> Result<Vec<Trace>> {
    let mut traces = Vec::new();

    for batch in batches {
        if is_full(&traces) {
            break;
        }

        if Instant::now() >= deadline {
            return Err(timed_out());
        }

        let results = timeout_at(deadline, trace_batch(batch)).await.map_err(|_| timed_out())?;
        let results = results.map_err(|error| ConnectError::fatal(error.to_string()).caused_by(error.source))?;

        // A trace includes the result and the error.
        for trace in results.into_iter().filter_map(|finished| finished.trace) {
            if !is_full(&traces) {
                traces.push(*trace);
            }
        }
    }

    Ok(traces)
}

fn is_full(traces: &[Trace]) -> bool {
    traces.iter().map(Trace::size).sum::<usize>() > TRIAL_BYTES_MAX
}

async fn run_in_jvm(
    deps: &Deps,
    connector: &Props,
    jvm_choice: &(ChainReason, &Arc<JavaRuntime>),
    input: TrialRecords,
    health: &HealthReporter,
    deadline: Instant,
) -> Result<Vec<Trace>> {
    let _turn = timeout_at(deadline, JVM_TURN.lock()).await.map_err(|_| timed_out())?;
    // The JVM serializes Connect data in order to return it. JSON converters do that without side effects.
    let (mut settings, json_worker) = with_json_converters(connector)?;
    let worker = if input.are_raw { &deps.config } else { &json_worker };
    if input.are_raw {
        settings.clone_from(connector);
    }
    settings.insert("java.process".to_owned(), "connector".to_owned());
    let (id, tap) = (ConnectorTaskId { connector: JVM_OWNER.to_owned(), task: 0 }, TaskTap::for_every_record());
    let observers = ChainObservers { tap: Some(tap.clone()), health: health.clone() };
    let (mut chain, kill_handle): (_, KillHandle) =
        java_chain::for_task(&id, JVM_OWNER, &settings, jvm_choice, &deps.registry(), worker, observers)?;
    let traced = timeout_at(deadline, async {
        chain.start().await?;
        let mut traces = Vec::new();
        for record in input.records {
            if is_full(&traces) {
                break;
            }
            traces.push(trace_in_jvm(&mut *chain, &tap, record, input.are_raw).await?);
        }
        // The results are complete, even if a plugin fails to close.
        drop(chain.stop().await);
        Ok(traces)
    });
    traced.await.unwrap_or_else(|_| {
        kill_handle.kill("a dry run timed out");
        Err(timed_out())
    })
}

async fn trace_in_jvm(chain: &mut dyn RemoteChain, tap: &TaskTap, record: Record, is_raw: bool) -> Result<Trace> {
    let mut trace = Trace::new(if is_raw { Snapshot::of_raw(&record) } else { Snapshot::of_data(&record) });
    let resume = false;
    let result = if is_raw {
        chain.decode(&[to_sink_record(record)], resume, &mut Vec::new()).await
    } else {
        let position = SourcePartition::default();
        let record = SourceRecord { source_partition: position.clone(), source_offset: position, record };
        chain.convert(&[record], resume, &mut Vec::new()).await
    };
    match (result, tap.take_trace()) {
        (Err(RemoteError::Fatal(error)), _) => return Err(error),
        (_, Some(Trace { steps, .. })) => {
            trace.extend(steps.into_iter().filter(|(step, _)| is_raw || *step != Step::Converter));
        }
        // The record did not reach the chain, because its data is not valid in Java.
        (Err(RemoteError::Rejected(rejected)), None) => {
            let RejectedRecord { step, error, .. } = *rejected;
            let step = if let ChainStep::Transformation(_, alias) = step {
                Step::Transformation(alias)
            } else {
                Step::Converter
            };
            trace.reject(step, &error.to_string());
        }
        (Ok(()), None) => {}
    }
    Ok(trace)
}

/// Returns the record that a sink task would receive, unless a step has dropped or rejected it. Long values are cut.
pub fn sink_output(trace: &Trace) -> Option<SinkRecord> {
    let (_, last_change) = trace.steps.iter().rfind(|(_, outcome)| *outcome != Outcome::Bypassed)?;

    match last_change {
        Outcome::Passed(output) if output.content != Content::Missing => {
            Some(SinkRecord { record: output.record.clone(), ..to_sink_record(trace.input.record.clone()) })
        }
        _ => None,
    }
}

/// Wraps a raw record. Java requires a partition and an offset, so they default to 0.
fn to_sink_record(record: Record) -> SinkRecord {
    let (partition, offset) = (record.kafka_partition.unwrap_or(0), record.kafka_offset.unwrap_or(0));
    SinkRecord {
        timestamp_type: if record.timestamp.is_some() { TimestampType::CreateTime } else { TimestampType::NoTimestamp },
        original: TopicPartition::new(&*record.topic, partition),
        original_offset: offset,
        record: Record { kafka_partition: Some(partition), kafka_offset: Some(offset), ..record },
    }
}

fn timed_out() -> ConnectError {
    let seconds = TRIAL_TIMEOUT.as_secs();
    ConnectError::fatal(format!(
        "the converters and transformations did not finish within {seconds} s; try fewer records"
    ))
}
