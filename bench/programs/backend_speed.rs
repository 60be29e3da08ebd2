//! Measures the per-record cost of `connect_node::backend` against a plain loop over the rdkafka crate's producer and
//! consumer. The rdkafka crate allocates for each record, so its figures include more than the cost of librdkafka.
//!
//!     cargo run --release --example backend_speed -- 127.0.0.1:9092 [records] [bytes]
//!
//! Prints records per second, and CPU seconds per million records for the whole process, including librdkafka's
//! threads. Wall-clock figures depend on the broker, so judge a change by CPU time over several runs: on a small
//! virtual machine, the same code varied by a factor of two.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use connect_node::backend::{
    Ack, Backend, ClientSettings, Isolation, NewTopic, ProducerRecord, ReadBatch, StartOffset, TopicPartition, kafka,
};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};

/// Records per `send` call, similar to a task runner's batch.
const BATCH: usize = 1000;
/// Buffer limit of the writer, in bytes.
const MAX_BYTES: usize = 16 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Clock ticks per second in /proc/self/stat, assumed to be the same on all Linux systems.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the CPU seconds used by this process so far.
fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The command name in parentheses may contain spaces. User and system time are the 12th and 13th fields after it.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / TICKS_PER_SECOND
}

struct Stopwatch {
    started_at: Instant,
    cpu_at_start: f64,
}

impl Stopwatch {
    fn start() -> Stopwatch {
        Stopwatch { started_at: Instant::now(), cpu_at_start: cpu_seconds() }
    }

    fn print_rates(self, label: &str, records: usize) {
        let (seconds, cpu) = (self.started_at.elapsed().as_secs_f64(), cpu_seconds() - self.cpu_at_start);
        let (rate, per_million) = (records as f64 / seconds, cpu * 1e6 / records as f64);
        println!("{label:<52} {rate:>10.0} records/s   {per_million:.2} CPU-s per million");
    }
}

async fn write(
    backend: &dyn Backend,
    topic: &str,
    records: usize,
    batch: &[ProducerRecord],
    label: &str,
) -> Result<()> {
    let writer = backend.writer(&ClientSettings::new(), MAX_BYTES)?;
    let (mut acks, mut sent, mut acked) = (Vec::new(), 0, 0);
    let stopwatch = Stopwatch::start();
    while acked < records {
        let batch_len = batch.len().min(records - sent);
        let mut accepted = 0;
        while accepted < batch_len {
            match writer.send(&batch[accepted..batch_len])? {
                0 => break,
                count => accepted += count,
            }
        }
        sent += accepted;
        if accepted < batch_len || sent == records {
            writer.changed().await;
        }
        writer.take_acks(&mut acks);
        for ack in acks.drain(..) {
            match ack {
                Ack::Delivered { count, .. } => acked += count as usize,
                Ack::Failed { error, .. } => return Err(error).context(format!("writing to {topic}")),
            }
        }
    }
    stopwatch.print_rates(label, records);
    Ok(())
}

async fn read(backend: &dyn Backend, topic: &str, records: usize) -> Result<()> {
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted)?;
    reader.assign(&[(TopicPartition::new(topic, 0), StartOffset::Beginning)])?;
    let (mut batch, mut count, mut bytes, mut reads) = (ReadBatch::default(), 0, 0, 0);
    let stopwatch = Stopwatch::start();
    while count < records {
        reader.read(&mut batch, BATCH, TIMEOUT).await?;
        count += batch.records.len();
        bytes += batch.records.iter().filter_map(|record| record.value.as_ref()).map(Bytes::len).sum::<usize>();
        reads += 1;
    }
    stopwatch.print_rates(&format!("reader: {reads} reads, {} MB", bytes / 1_000_000), records);
    Ok(())
}

fn write_with_rdkafka(bootstrap: &str, topic: &str, records: usize, value: &[u8]) -> Result<()> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("enable.idempotence", "true").set("linger.ms", "5");
    config.set("batch.num.messages", "100000").set("queue.buffering.max.messages", "0");
    config.set("queue.buffering.max.kbytes", "16384");
    let producer: BaseProducer = config.create()?;
    let stopwatch = Stopwatch::start();
    for index in 0..records {
        let mut record =
            BaseRecord::<[u8], [u8]>::to(topic).partition(0).key(b"key").payload(value).timestamp(1 + index as i64);
        while let Err((error, rejected_record)) = producer.send(record) {
            match error {
                KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull) => producer.poll(Duration::from_millis(1)),
                error => return Err(error.into()),
            };
            record = rejected_record;
        }
        if index % BATCH == 0 {
            producer.poll(Duration::ZERO);
        }
    }
    producer.flush(TIMEOUT)?;
    stopwatch.print_rates("rdkafka BaseProducer", records);
    Ok(())
}

fn read_with_rdkafka(bootstrap: &str, topic: &str, records: usize) -> Result<()> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("group.id", "backend-speed").set("enable.auto.commit", "false");
    config.set("fetch.queue.backoff.ms", "4").set("queued.max.messages.kbytes", "8192");
    let consumer: BaseConsumer = config.create()?;
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, 0, Offset::Beginning)?;
    consumer.assign(&list)?;
    let (mut count, mut bytes) = (0, 0);
    let stopwatch = Stopwatch::start();
    while count < records {
        let message = consumer.poll(TIMEOUT).context("timed out waiting for a record")??;
        bytes += message.payload().map_or(0, <[u8]>::len);
        count += 1;
    }
    stopwatch.print_rates(&format!("rdkafka BaseConsumer, {} MB", bytes / 1_000_000), records);
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().context("usage: backend_speed BOOTSTRAP [RECORDS] [BYTES]")?;
    let records: usize = arguments.next().map_or(Ok(1_000_000), |text| text.parse()).context("RECORDS")?;
    let value_bytes: usize = arguments.next().map_or(Ok(100), |text| text.parse()).context("BYTES")?;
    let backend = kafka::open(&bootstrap, &ClientSettings::new())?;
    let prefix = format!("backend-speed-{}", std::process::id());
    let config = [("retention.ms".to_owned(), "600000".to_owned())].into();
    let topics = ["stamped", "plain", "raw"].map(|kind| format!("{prefix}-{kind}"));
    let [stamped_topic, plain_topic, rdkafka_topic] = &topics;
    for name in &topics {
        let new_topic =
            NewTopic { name: name.clone(), partitions: 1, replication_factor: 1, config: Clone::clone(&config) };
        backend.admin().create_topic(&new_topic).await?;
    }
    println!("{records} records of {value_bytes} bytes, one partition");
    let value = Bytes::from(vec![b'x'; value_bytes]);
    let record = |topic: &str, timestamp| ProducerRecord {
        partition: Some(0),
        timestamp,
        ..ProducerRecord::keyed(topic.to_owned(), Bytes::from_static(b"key"), Some(value.clone()))
    };
    let stamped: Vec<_> =
        (0..BATCH).map(|index| record(stamped_topic, Some(1_700_000_000_000 + index as i64))).collect();
    write(&*backend, stamped_topic, records, &stamped, "writer, explicit timestamps").await?;
    let plain: Vec<_> = (0..BATCH).map(|_| record(plain_topic, None)).collect();
    write(&*backend, plain_topic, records, &plain, "writer, client-assigned timestamps").await?;
    let (owned_bootstrap, owned_topic) = (bootstrap.clone(), rdkafka_topic.clone());
    tokio::task::spawn_blocking(move || write_with_rdkafka(&owned_bootstrap, &owned_topic, records, &value)).await??;
    read(&*backend, stamped_topic, records).await?;
    let owned_topic = stamped_topic.clone();
    tokio::task::spawn_blocking(move || read_with_rdkafka(&bootstrap, &owned_topic, records)).await??;
    for name in &topics {
        backend.admin().delete_topic(name).await?;
    }
    Ok(())
}
