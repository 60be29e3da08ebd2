use std::sync::Arc;

use connect_api::{ConfigDef, ConnectError, Predicate, Props, TimestampType, Transformation, Value};

use super::*;
use crate::blocks::testing as blocks;
use crate::test_converters::{self, BAD};
use crate::transform_chain::TransformChain;
use connect_tap::{Content, Outcome, Sample, Taps};

/// Appends the number of records that it has seen to the topic. Drops timestamp 1 and fails on timestamp 2.
struct Numbering(u32);

impl Transformation for Numbering {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }
    fn configure(&mut self, _: &Props) -> connect_api::Result<()> {
        Ok(())
    }
    fn apply(&mut self, record: Record) -> connect_api::Result<Option<Record>> {
        self.0 += 1;
        match record.timestamp {
            Some(1) => Ok(None),
            Some(2) => Err(ConnectError::data("it is late").caused_by(ConnectError::data("by an hour"))),
            _ => Ok(Some(Record { topic: format!("{}{}", record.topic, self.0).into(), ..record })),
        }
    }
}

struct Never;

impl Predicate for Never {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }
    fn configure(&mut self, _: &Props) -> connect_api::Result<()> {
        Ok(())
    }
    fn test(&mut self, _: &Record) -> connect_api::Result<bool> {
        Ok(false)
    }
}

fn chain() -> TransformChain {
    let props = [
        ("transforms", "off,number"),
        ("transforms.off.type", "Numbering"),
        ("transforms.off.predicate", "never"),
        ("transforms.number.type", "Numbering"),
        ("predicates", "never"),
        ("predicates.never.type", "Never"),
    ];
    let props = Props::from(props.map(|(name, value)| (name.to_owned(), value.to_owned())));
    TransformChain::from_props(&props, |_, _| Ok(Box::new(Numbering(0))), |_, _| Ok(Box::new(Never))).unwrap()
}

fn phase_of(taps: &Taps) -> PhaseCell {
    let phase = PhaseCell::default();
    phase.set_tap(taps.register("c", 0));
    phase
}

/// Returns a batch with these timestamps and values.
fn batch(records: &[(i64, &'static str)]) -> ReadBatch {
    let record = |(offset, &(timestamp, value)): (i64, &(i64, &'static str))| ConsumerRecord {
        partition_index: 0,
        offset,
        timestamp,
        timestamp_type: TimestampType::CreateTime,
        key: None,
        value: Some(Bytes::from_static(value.as_bytes())),
        headers: Vec::new(),
    };
    let records = (0..).zip(records).map(record).collect();
    ReadBatch { partitions: vec![TopicPartition::new("t", 0)], records, ..ReadBatch::default() }
}

fn polled(timestamps: &[i64]) -> Vec<SourceRecord> {
    let record = |&timestamp: &i64| SourceRecord {
        source_partition: Arc::default(),
        source_offset: Arc::default(),
        record: Record { timestamp: Some(timestamp), ..Record::new("t", SchemaAndValue::new(None, timestamp)) },
    };
    timestamps.iter().map(record).collect()
}

/// Describes each step of each sample. A record is shown as its topic.
fn paths(samples: &[Arc<Sample>]) -> Vec<String> {
    let step = |(step, outcome): &(Step, Outcome)| {
        let name = if let Step::Transformation(alias) = step { alias } else { "converter" };
        match outcome {
            Outcome::Passed(output) => {
                format!("{name}: {}{}", output.record.topic, if output.is_raw { " raw" } else { "" })
            }
            Outcome::Rejected(error) => format!("{name}: {error}"),
            other => format!("{name}: {other:?}"),
        }
    };
    samples.iter().map(|sample| sample.trace.steps.iter().map(step).collect::<Vec<_>>().join(", ")).collect()
}

#[tokio::test(start_paused = true)]
async fn sampled_sink_records_pass_each_step_once() {
    let convert = |phase: &PhaseCell| {
        let (mut converter, mut records) = (SinkConverter::new(chain(), test_converters::converters()), Vec::new());
        converter.convert(&mut batch(&[0, 1, 0, 0, 0, 0, 1, 0].map(|time| (time, ""))), &mut records, phase).unwrap();
        records
    };
    let taps = Taps::default();
    let tap = taps.poll("c");
    assert_eq!(convert(&phase_of(&taps)), convert(&PhaseCell::default()));
    let paths = paths(&tap.samples_after(0));
    assert_eq!(paths.len(), 5);
    assert_eq!(
        paths[1..3],
        ["converter: t, off: Bypassed, number: Filtered", "converter: t, off: Bypassed, number: t3"]
    );
}

#[tokio::test(start_paused = true)]
async fn tap_does_not_change_how_a_sink_fails() {
    for (bad_record, cause) in
        [((0, BAD), "converter: cannot convert the value: "), ((2, ""), "number: it is late\nby an")]
    {
        let [closed, open] = [false, true].map(|is_open| {
            let taps = Taps::default();
            let (phase, _) = (phase_of(&taps), is_open.then(|| taps.poll("c")));
            let mut converter = SinkConverter::new(chain(), test_converters::converters());
            let failure = converter.convert(&mut batch(&[(0, ""), bad_record]), &mut Vec::new(), &phase).unwrap_err();
            let rejected = taps.poll("c").last_rejected();
            assert!(paths(&rejected)[0].contains(cause), "{rejected:?}");
            let Snapshot { record, content, .. } = &rejected[0].trace.input;
            assert_eq!((record.kafka_offset, *content == Content::Complete), (Some(1), is_open));
            failure.trace()
        });
        assert_eq!(open, closed);
    }
}

#[tokio::test(start_paused = true)]
async fn sampled_source_record_is_retried_at_the_step_that_failed() {
    let taps = Taps::default();
    let (tap, phase) = (taps.poll("c"), phase_of(&taps));
    let (mut converter, mut converted) = (SourceConverter::new(chain(), test_converters::converters()), Vec::new());
    let records = polled(&[0, 2, 0]);
    for (first, resume, is_ok) in [(0, false, false), (1, true, false), (2, false, true)] {
        let retry = RetryOptions { resume, save_for_retry: true };
        assert_eq!(converter.convert_until_error(&records[first..], &mut converted, &phase, retry).is_ok(), is_ok);
    }
    let expected = [
        "off: Bypassed, number: t1, converter: t1 raw",
        "off: Bypassed, number: it is late\nby an hour",
        "number: it is late\nby an hour",
        "off: Bypassed, number: t4, converter: t4 raw",
    ];
    assert_eq!(paths(&tap.samples_after(0)), expected);
    assert_eq!(converted.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn closed_tap_keeps_only_the_last_rejected_source_record() {
    let taps = Taps::default();
    let phase = phase_of(&taps);
    let mut converter = SourceConverter::new(chain(), test_converters::converters());
    assert!(converter.convert_until_error(&polled(&[0, 2]), &mut Vec::new(), &phase, NO_RETRY).is_err());
    let tap = taps.poll("c");
    assert!(tap.samples_after(0).is_empty());
    assert_eq!(tap.last_rejected()[0].trace.input.record.value.value, Value::Int64(2));
}

/// Opens the tap when it sees a record. A converter that checked the tap for each record would sample the next one.
struct OpenTap(Arc<Taps>);

impl Transformation for OpenTap {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }
    fn configure(&mut self, _: &Props) -> connect_api::Result<()> {
        Ok(())
    }
    fn apply(&mut self, record: Record) -> connect_api::Result<Option<Record>> {
        self.0.poll("c");
        Ok(Some(record))
    }
}

fn chain_that_opens(taps: &Arc<Taps>) -> TransformChain {
    let props = [("transforms", "open"), ("transforms.open.type", "OpenTap")];
    let props = Props::from(props.map(|(name, value)| (name.to_owned(), value.to_owned())));

    TransformChain::from_props(&props, |_, _| Ok(Box::new(OpenTap(taps.clone()))), |_, _| Ok(Box::new(Never))).unwrap()
}

#[tokio::test(start_paused = true)]
async fn source_checks_a_closed_tap_once_per_batch() {
    let taps = Arc::<Taps>::default();
    let phase = phase_of(&taps);
    let mut converter = SourceConverter::new(chain_that_opens(&taps), test_converters::converters());

    for sample_count in [0, 3] {
        assert!(converter.convert_until_error(&polled(&[0; 3]), &mut Vec::new(), &phase, NO_RETRY).is_ok());
        assert_eq!(taps.poll("c").samples_after(0).len(), sample_count);
    }
}

#[tokio::test(start_paused = true)]
async fn sink_checks_a_closed_tap_once_per_batch() {
    let taps = Arc::<Taps>::default();
    let phase = phase_of(&taps);
    let mut converter = SinkConverter::new(chain_that_opens(&taps), test_converters::converters());

    for sample_count in [0, 3] {
        converter.convert(&mut batch(&[(0, ""); 3]), &mut Vec::new(), &phase).unwrap();
        assert_eq!(taps.poll("c").samples_after(0).len(), sample_count);
    }
}

#[tokio::test(start_paused = true)]
async fn tap_shows_the_rows_of_a_block_within_its_rate() {
    let block = blocks::block_of(100, 0);

    for is_sink in [false, true] {
        let taps = Taps::default();
        let tap = taps.poll("c");

        if is_sink {
            let mut read = ReadBatch { records: vec![blocks::consumed(block.clone())], ..batch(&[]) };
            let mut records = Vec::new();
            let mut converter = SinkConverter::new(TransformChain::default(), blocks::converters());
            converter.convert(&mut read, &mut records, &phase_of(&taps)).unwrap();
            assert_eq!(records[0].record.value.value, Value::Bytes(block.clone()));
        } else {
            let source = SourceRecord { record: blocks::polled(block.clone()), ..polled(&[0]).remove(0) };
            let mut converter = SourceConverter::new(TransformChain::default(), blocks::converters());
            let converted = converter.convert(vec![source], &phase_of(&taps)).unwrap();
            assert_eq!(converted[0].as_ref().unwrap().record.value, Some(block.clone()));
        }

        let samples = tap.samples_after(0);
        assert_eq!(samples.len(), 5);

        let Trace { input, steps, .. } = &samples[4].trace;
        let [(Step::Converter, Outcome::Passed(output))] = &steps[..] else { panic!("{steps:?}") };
        let (raw, event) = if is_sink { (&input.record, &output.record) } else { (&output.record, &input.record) };

        assert!(matches!(&raw.key.value, Value::Bytes(key) if key.ends_with(br#""payload":{"id":4}}"#)), "{raw:?}");
        assert!(matches!(event.value.value, Value::Struct(_)), "{event:?}");
    }
}
