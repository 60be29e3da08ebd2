//! Connects a chain (a task's converters and transformations) in a JVM to its task's tap. The worker tells the JVM how
//! many records per second to sample, and the JVM sends a `Traced` frame for each sampled or rejected record.
//!
//! With the types of `wire.rs`, a `Traced` frame starts with a `u8` (1 if the record was sampled) and a snapshot of the
//! record before the first step. Steps fill the rest of the frame. Each has a `text` alias (null for the converters)
//! and a `u8` outcome: 0 and a snapshot if it passed the record, 1 if it was bypassed, 2 if it filtered the record, or 3
//! and a `text` error if it rejected the record.
//!
//! A snapshot is an `i64` offset (-1: none), a `u8` form, and `bytes` that hold the record in that form: 0 as in
//! `batches.rs` from the topic onwards, 1 as in `data.rs`, or 2 with only the `text` topic.

use bytes::Bytes;
use connect_api::Record;
use connect_tap::{Outcome, Snapshot, Step, TaskTap, Trace};
use tokio::sync::mpsc;

use super::batches;
use super::data::DataDecoder;
use super::wire::{BadFrame, FrameBuilder, Payload, ToHost};

/// The start property that holds the initial sampling rate.
pub const RATE_PROPERTY: &str = "tap";

/// The forms of a snapshot.
const RAW: u8 = 0;
const DATA: u8 = 1;

/// The outcomes of a step.
const PASSED: u8 = 0;
const BYPASSED: u8 = 1;
const FILTERED: u8 = 2;

/// Converts a sampling rate to the range of Java's `int`.
pub fn java_rate(rate: u32) -> i32 {
    i32::try_from(rate).unwrap_or(i32::MAX)
}

/// Sends each change of the sampling rate, which the JVM knows as `rate`, until the connection closes.
pub async fn forward_rate(tap: TaskTap, mut rate: u32, out: mpsc::Sender<Bytes>) {
    loop {
        rate = tap.wait_for_rate_change(rate).await;
        let mut frame = FrameBuilder::new(ToHost::SetTapRate);
        frame.i32(java_rate(rate));
        if out.send(frame.finish()).await.is_err() {
            return;
        }
    }
}

/// Decodes a `Traced` frame. Returns the trace, and whether its record was sampled.
pub fn read_trace(mut frame: Payload) -> Result<(Trace, bool), BadFrame> {
    let is_sampled = frame.u8()? == 1;
    let mut trace = Trace::new(read_snapshot(&mut frame)?);
    while !frame.is_exhausted() {
        let step = frame.text()?.map_or(Step::Converter, |alias| Step::Transformation(alias.to_string()));
        match frame.u8()? {
            PASSED => trace.pass(step, read_snapshot(&mut frame)?),
            BYPASSED => trace.steps.push((step, Outcome::Bypassed)),
            FILTERED => trace.steps.push((step, Outcome::Filtered)),
            _ => trace.reject(step, &frame.required_text()?),
        }
    }
    Ok((trace, is_sampled))
}

/// Decodes a `Filtered` frame into the number of dropped records of each transformation.
pub fn read_filtered(mut frame: Payload) -> Result<Vec<u32>, BadFrame> {
    let mut counts = Vec::new();
    while !frame.is_exhausted() {
        counts.push(u32::try_from(frame.i32()?).unwrap_or(0));
    }
    Ok(counts)
}

fn read_snapshot(frame: &mut Payload) -> Result<Snapshot, BadFrame> {
    let (offset, form) = (frame.i64()?, frame.u8()?);
    let mut record = Payload::from(frame.bytes()?.unwrap_or_default());
    let topic = record.clone().text()?.unwrap_or_default();
    // Java allows data that is invalid here. The task does not depend on the snapshot, so it must not fail for that.
    let snapshot = match form {
        RAW => batches::read_converted(&mut record).ok().map(|record| Snapshot::of_raw(&record)),
        DATA => DataDecoder::default().record(&mut record).ok().map(|record| Snapshot::of_data(&record)),
        _ => None,
    };
    let snapshot = snapshot.unwrap_or_else(|| Snapshot::without_content(&topic));
    Ok(Snapshot { record: Record { kafka_offset: (offset >= 0).then_some(offset), ..snapshot.record }, ..snapshot })
}
