//! Runs records through the two sides of the comparison: the native (Rust) plugins in this process, and Kafka's Java
//! classes in a JVM.
//!
//! A chain consists of a connector's converters, transformations and predicates.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use connect_api::converter::RawHeader;
use connect_api::{
    Converter, FieldMap, Header, HeaderConverter, Predicate, Props, Record, Result, SchemaAndValue, SinkRecord,
    SourceRecord, TimestampType, TopicPartition, Transformation, Value,
};
use connect_java_host::{
    ChainFailure, ChainSettings, JavaChain, JavaRuntime, KillHandle, PluginSpec, RecordRejection, TaskName,
    TransformationSpec,
};
use connect_node::plugins::{PluginKind, Registry};
use connect_pipeline::{NamedPlugin, StepSettings, TransformChain};

/// JVM options that pin the time zone and locale, which affect date formatting. They also disable the optimizing
/// compiler, because the JVM is short-lived.
const JVM_OPTIONS: &str = "-Duser.timezone=UTC -Duser.language=en -Duser.country=US -XX:TieredStopAtLevel=1";

/// The result of processing one record.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    Passed(Record),
    Dropped,
    Rejected(String),
    /// A native plugin panicked, which is always a bug.
    Panicked,
}

impl From<Result<Option<Record>>> for Outcome {
    fn from(result: Result<Option<Record>>) -> Self {
        match result {
            Ok(Some(record)) => Outcome::Passed(record),
            Ok(None) => Outcome::Dropped,
            Err(error) => Outcome::Rejected(error.to_string()),
        }
    }
}

// ---- Native side ----

/// Processes source or sink records with the native plugins.
pub fn native(settings: &Props, is_sink: bool, records: &[Record]) -> Vec<Outcome> {
    let mut native = match NativeSide::new(settings) {
        Ok(native) => native,
        Err(error) => return vec![Outcome::Rejected(error.to_string()); records.len()],
    };
    let mut process = |record: &Record| match is_sink {
        true => native.convert_sink_record(record.clone()),
        false => native.convert(record.clone()),
    };
    let outcome = |record| catch_unwind(AssertUnwindSafe(|| process(record).into())).unwrap_or(Outcome::Panicked);
    records.iter().map(outcome).collect()
}

/// A connector's native converters and transformations.
pub struct NativeSide {
    chain: TransformChain,
    key: Box<dyn Converter>,
    value: Box<dyn Converter>,
    header: Box<dyn HeaderConverter>,
}

impl NativeSide {
    pub fn new(settings: &Props) -> Result<NativeSide> {
        let chain = TransformChain::from_props(settings, transformation, predicate)?;
        let PluginSpec { class, props, .. } = converter_spec(settings, "header");
        let plugin_kind = Registry::built_in().find_header_converter(&class).unwrap().kind;
        let PluginKind::HeaderConverter(make) = plugin_kind else { panic!("{class} is not a header converter") };
        let mut header = make();
        header.configure(&props)?;
        Ok(NativeSide { chain, key: converter(settings, "key")?, value: converter(settings, "value")?, header })
    }

    /// Transforms and converts a source record.
    pub fn convert(&mut self, record: Record) -> Result<Option<Record>> {
        let Some(record) = self.chain.apply(record).map_err(|error| error.source)? else { return Ok(None) };
        let Record { topic, kafka_partition, key, value, timestamp, headers, .. } = record;
        let data = |bytes: Option<Bytes>| SchemaAndValue { schema: None, value: bytes.into() };
        let mut serialized_headers = Vec::new();
        for Header { key, value } in &headers {
            let bytes = self.header.from_connect_header(&topic, key, value)?;
            serialized_headers.push(Header { key: key.clone(), value: data(bytes) });
        }
        let key = self.key.from_connect_data(&topic, &headers, key.schema.as_deref(), &key.value)?;
        let value = self.value.from_connect_data(&topic, &headers, value.schema.as_deref(), &value.value)?;
        Ok(Some(Record {
            topic,
            kafka_partition,
            kafka_offset: None,
            key: data(key),
            value: data(value),
            timestamp,
            headers: serialized_headers,
        }))
    }

    /// Converts and transforms a serialized record.
    fn convert_sink_record(&mut self, raw: Record) -> Result<Option<Record>> {
        let Record { topic, key, value, headers, .. } = &raw;
        let headers: Vec<RawHeader> = headers.iter().map(|header| (header.key.clone(), bytes(&header.value))).collect();
        let key = self.key.to_connect_data(topic, &headers, bytes(key).as_ref())?;
        let value = self.value.to_connect_data(topic, &headers, bytes(value).as_ref())?;
        let mut converted_headers = Vec::new();
        for (name, bytes) in &headers {
            let value = self.header.to_connect_header(topic, name, bytes.as_ref())?;
            converted_headers.push(Header { key: name.clone(), value });
        }
        self.chain.apply(Record { key, value, headers: converted_headers, ..raw }).map_err(|error| error.source)
    }
}

/// Returns the bytes of a serialized key, value or header.
pub fn bytes(data: &SchemaAndValue) -> Option<Bytes> {
    if let Value::Bytes(bytes) = &data.value { Some(bytes.clone()) } else { None }
}

fn transformation(class: &str, _: &Props) -> Result<Box<dyn Transformation>> {
    match Registry::built_in().find_transformation(class).unwrap().kind {
        PluginKind::Transformation(make) => Ok(make()),
        _ => panic!("{class} is not a transformation"),
    }
}

fn predicate(class: &str, _: &Props) -> Result<Box<dyn Predicate>> {
    match Registry::built_in().find_predicate(class).unwrap().kind {
        PluginKind::Predicate(make) => Ok(make()),
        _ => panic!("{class} is not a predicate"),
    }
}

fn converter(settings: &Props, part: &str) -> Result<Box<dyn Converter>> {
    let PluginSpec { class, props, .. } = converter_spec(settings, part);
    let plugin_kind = Registry::built_in().find_converter(&class).unwrap().kind;
    let PluginKind::Converter(make) = plugin_kind else { panic!("{class} is not a converter") };
    let mut converter = make();
    converter.configure(&props, part == "key")?;
    Ok(converter)
}

fn converter_spec(settings: &Props, part: &str) -> PluginSpec {
    let (setting, prefix) = (format!("{part}.converter"), format!("{part}.converter."));
    let prefixed =
        settings.iter().filter_map(|(name, text)| Some((name.strip_prefix(&prefix)?.to_owned(), text.clone())));
    PluginSpec { class: settings[&setting].clone(), props: prefixed.collect(), from_worker_config: false }
}

// ---- Java side ----

/// Runs the Java classes, with one JVM for all chains.
pub struct JavaSide {
    java: Arc<JavaRuntime>,
    chains_started: u32,
    /// An idle chain that keeps the JVM running between calls to `run`.
    _keep_alive: Option<JavaChain>,
}

impl JavaSide {
    pub async fn new(java: Arc<JavaRuntime>, settings: &Props) -> JavaSide {
        let mut side = JavaSide { java, chains_started: 0, _keep_alive: None };
        side._keep_alive = Some(side.start(settings).await.unwrap());
        side
    }

    async fn start(&mut self, settings: &Props) -> Result<JavaChain> {
        let plugin = |NamedPlugin { class, settings, .. }: NamedPlugin| PluginSpec {
            class,
            props: settings,
            from_worker_config: false,
        };
        let transformation = |step: StepSettings| TransformationSpec {
            alias: step.alias,
            predicate_alias: step.predicate.as_ref().map(|predicate| predicate.alias().to_owned()),
            plugin: plugin(step.transformation),
            predicate: step.predicate.map(plugin),
            negate: step.negate,
        };
        let chain = ChainSettings {
            key: converter_spec(settings, "key"),
            value: converter_spec(settings, "value"),
            header: converter_spec(settings, "header"),
            transformations: StepSettings::parse_all(settings)?.into_iter().map(transformation).collect(),
            worker_plugins: Vec::new(),
        };
        self.chains_started += 1;
        let task = TaskName { connector: "comparison".to_owned(), task: self.chains_started };
        let jvm_settings = Props::from([("java.options".to_owned(), JVM_OPTIONS.to_owned())]);
        let mut chain = self.java.chain("Comparison", task, &chain, jvm_settings, &KillHandle::default())?;
        chain.start().await?;
        Ok(chain)
    }

    /// Processes a batch and returns one outcome per record.
    pub async fn run(&mut self, settings: &Props, is_sink: bool, records: &[Record]) -> Vec<Outcome> {
        let mut chain = match self.start(settings).await {
            Ok(chain) => chain,
            Err(error) => return vec![Outcome::Rejected(error.to_string()); records.len()],
        };
        let (mut outcomes, mut remaining) = (Vec::with_capacity(records.len()), records);
        while let Err(rejection) = run_until_rejection(&mut chain, is_sink, remaining, &mut outcomes).await {
            outcomes.push(Outcome::Rejected(rejection.error.to_string()));
            remaining = &remaining[rejection.index + 1..];
        }
        chain.stop().await.unwrap();
        outcomes
    }
}

/// Appends an outcome for each record before the first rejection.
#[expect(clippy::result_large_err, reason = "it is the error of the chain under test")]
async fn run_until_rejection(
    chain: &mut JavaChain,
    is_sink: bool,
    records: &[Record],
    outcomes: &mut Vec<Outcome>,
) -> std::result::Result<(), RecordRejection> {
    let (passed, result) =
        if is_sink { convert_sink_batch(chain, records).await } else { convert_source_batch(chain, records).await };
    let rejection = result.err().map(|failure| match failure {
        ChainFailure::Rejected(rejection) => *rejection,
        ChainFailure::Fatal(error) => panic!("the Java chain failed: {error}"),
    });
    let count = rejection.as_ref().map_or(records.len(), |rejection| rejection.index);
    outcomes.extend(passed.into_iter().take(count));
    rejection.map_or(Ok(()), Err)
}

/// The outcomes of a batch, and the failure that interrupted it, if any.
type PartialOutcomes = (Vec<Outcome>, std::result::Result<(), ChainFailure>);

async fn convert_source_batch(chain: &mut JavaChain, records: &[Record]) -> PartialOutcomes {
    let empty = Arc::<FieldMap>::default();
    let source = |record: &Record| SourceRecord {
        source_partition: empty.clone(),
        source_offset: empty.clone(),
        record: record.clone(),
    };
    let mut converted = Vec::new();
    let continue_on_error = false;
    let result =
        chain.convert(&records.iter().map(source).collect::<Vec<_>>(), continue_on_error, &mut converted).await;
    (converted.into_iter().map(|record| record.map_or(Outcome::Dropped, Outcome::Passed)).collect(), result)
}

async fn convert_sink_batch(chain: &mut JavaChain, records: &[Record]) -> PartialOutcomes {
    let sink = |record: &Record| SinkRecord {
        timestamp_type: TimestampType::CreateTime,
        original: TopicPartition::new(&*record.topic, record.kafka_partition.unwrap_or(0)),
        original_offset: record.kafka_offset.unwrap_or(0),
        record: record.clone(),
    };
    let mut converted = Vec::new();
    let continue_on_error = false;
    let result = chain
        .convert_sink_records(&records.iter().map(sink).collect::<Vec<_>>(), continue_on_error, &mut converted)
        .await;
    // Dropped records are missing from `converted`.
    let mut converted = converted.into_iter().peekable();
    let outcome = |record: &Record| {
        let matching = converted.next_if(|next| Some(next.original_offset) == record.kafka_offset);
        matching.map_or(Outcome::Dropped, |sink| Outcome::Passed(sink.record))
    };
    (records.iter().map(outcome).collect(), result)
}
