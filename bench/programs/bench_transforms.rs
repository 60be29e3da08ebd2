//! Runs the connect-node side of bench/transforms. It deserializes records, applies a chain of transformations and
//! serializes them again, on one thread.
//!
//!     bench_transforms SETTINGS.properties RECORDS WARM_UP_SECONDS SECONDS
//!
//! The RECORDS file contains length-prefixed records. They are JSON, or Avro if the settings include an Avro schema.
//! Prints the CPU nanoseconds per record and the total size of the output records.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::{Buf, Bytes};
use bytestring::ByteString;
use connect_api::{ConnectError, Converter, Props, Record};
use connect_converters::json::JsonConverter;
use connect_json::Object;
use connect_node::Allocator;
use connect_node::config::properties;
use connect_node::plugins::{PluginKind, Registry};
use connect_pipeline::TransformChain;
use connect_schema_registry::avro::AvroConverter;
use rustix::time::{ClockId, clock_gettime};

#[path = "../../plugins/schema-registry/src/registry/fake.rs"]
#[allow(dead_code, reason = "the rest is used by the converter tests")]
mod fake;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

const TOPIC: &str = "orders";
const CONVERTER_PREFIX: &str = "value.converter.";
const AVRO_SCHEMA_SETTING: &str = "avro.schema";

struct Bench {
    converter: Box<dyn Converter>,
    chain: TransformChain,
    records: Vec<Bytes>,
}

impl Bench {
    fn new(settings: &Path, records: &Path) -> Result<Bench> {
        let read = |path: &Path| std::fs::read(path).with_context(|| path.display().to_string());
        let settings = properties::from_latin1(&read(settings)?).context("cannot parse the settings file")?;
        let converter_props =
            settings.iter().filter_map(|(name, text)| Some((name.strip_prefix(CONVERTER_PREFIX)?, text)));
        let mut converter_props: Props = converter_props.map(|(name, text)| (name.to_owned(), text.clone())).collect();
        let mut converter: Box<dyn Converter> = match settings.get(AVRO_SCHEMA_SETTING) {
            None => Box::<JsonConverter>::default(),
            Some(schema) => {
                let schema_registry = fake::FakeRegistry::start();
                schema_registry.add(&format!("{TOPIC}-value"), schema, Object::new());
                converter_props.insert("schema.registry.url".to_owned(), schema_registry.url());
                Box::<AvroConverter>::default()
            }
        };
        let is_key = false;
        converter.configure(&converter_props, is_key)?;
        let plugins = Registry::built_in();
        let chain = TransformChain::from_props(
            &settings,
            |class, _| match plugins.find_transformation(class).map(|plugin| plugin.kind) {
                Ok(PluginKind::Transformation(make)) => Ok(make()),
                _ => Err(ConnectError::config(format!("unknown transformation {class}"))),
            },
            |class, _| Err(ConnectError::config(format!("predicate {class} is not supported in this benchmark"))),
        )?;
        // Each record is a slice of one shared buffer, as it is when fetched from a broker.
        let mut file = Bytes::from(read(records)?);
        let mut records = Vec::new();
        while file.has_remaining() {
            let length = file.get_u32() as usize;
            records.push(file.split_to(length));
        }
        Ok(Bench { converter, chain, records })
    }

    /// Processes every record once and returns the number of output bytes.
    fn process_all_records(&mut self) -> Result<usize> {
        let mut written = 0;
        // The records of a batch share one topic string, as they do in a worker.
        let topic = ByteString::from(TOPIC);
        for (offset, bytes) in (0..).zip(&self.records) {
            let data = self.converter.to_connect_data(TOPIC, &[], Some(bytes))?;
            let record = Record {
                kafka_partition: Some(0),
                kafka_offset: Some(offset),
                timestamp: Some(1_483_425_001_864),
                ..Record::new(topic.clone(), data)
            };
            let Some(Record { value, .. }) = self.chain.apply(record)? else { continue };
            let bytes = self.converter.from_connect_data(TOPIC, &[], value.schema.as_deref(), &value.value)?;
            written += bytes.map_or(0, |bytes| bytes.len());
        }
        Ok(written)
    }
}

fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [settings, records, warm_up, seconds] = &arguments[..] else {
        bail!("usage: bench_transforms SETTINGS.properties RECORDS WARM_UP_SECONDS SECONDS");
    };
    let mut bench = Bench::new(Path::new(settings), Path::new(records))?;
    let [warm_up, seconds] = [warm_up, seconds].map(|text| text.parse::<f64>());
    let (warm_up, seconds) = (Duration::try_from_secs_f64(warm_up?)?, Duration::try_from_secs_f64(seconds?)?);
    let started_at = Instant::now();
    while started_at.elapsed() < warm_up {
        bench.process_all_records()?;
    }
    let (before, mut written, mut passes) = (cpu_time(), 0, 0.0);
    while started_at.elapsed() < warm_up + seconds {
        written = bench.process_all_records()?;
        passes += 1.0;
    }
    let nanoseconds = (cpu_time() - before).as_nanos() as f64 / passes / bench.records.len() as f64;
    println!("{}", serde_json::json!({"nanoseconds": nanoseconds, "bytes": written}));
    Ok(())
}
