//! Measures the cost of the Kafka client alone, without Connect. The results are the baseline ("floor") for
//! the benchmarks.
//!
//! `consume` reads records with the batch API, and prints elapsed and CPU seconds as JSON.
//!
//! The other subcommands are utilities for the benchmark harness:
//!
//! * `create` creates a topic, by default with one partition.
//! * `end-offset` prints the topic's end offset, and `await-end` waits until it reaches a given value.
//! * `drip` sends single records at a constant rate until the process is killed.
//! * `feed` produces numbered, timestamped lines until standard input is closed. Sinks consume them while workers are
//!   being killed.
//!
//! The subcommands for topics with several partitions are in [`partitioned`] and [`latency`].

#[path = "bench_floor/latency.rs"]
mod latency;
#[path = "bench_floor/partitioned.rs"]
mod partitioned;

use std::error::Error;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::bindings;
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use self::partitioned::Filling;

const USAGE: &str = "usage: bench_floor (create|end-offset) BROKERS TOPIC \
                     | await-end BROKERS TOPIC COUNT | consume BROKERS TOPIC COUNT [RECORD_BYTES] \
                     | drip BROKERS TOPIC RECORDS_PER_SECOND \
                     | feed BROKERS PREFIX TOPICS LINES_PER_SECOND | (create|watch) BROKERS TOPIC PARTITIONS \
                     | (fill|fill-with-schemas|fill-unbatched) BROKERS TOPIC COUNT \
                     | mirror BROKERS TOPIC PARTITIONS TARGET_TOPIC \
                     | latency BROKERS TOPIC PARTITIONS TARGET_TOPIC COUNT";
const RECORD_BYTES: usize = 100;
const BATCH: usize = 2000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for records, or for the end offset to advance, before failing.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(300);
const END_OFFSET_INTERVAL: Duration = Duration::from_millis(10);
/// How often `feed` checks for lines that are due.
const FEED_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum number of lines that `feed` buffers while the broker is down.
const FEED_QUEUE_MAX: &str = "2000000";

type BenchResult<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> BenchResult {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["create", brokers, topic] => create(brokers, topic, 1),
        ["create", brokers, topic, partitions] => create(brokers, topic, partitions.parse()?),
        ["end-offset", brokers, topic] => {
            println!("{}", end_offset(&consumer(brokers)?, topic)?);
            Ok(())
        }
        ["consume", brokers, topic, count] => measure(|| consume(brokers, topic, count.parse()?, RECORD_BYTES)),
        ["consume", brokers, topic, count, size] => measure(|| consume(brokers, topic, count.parse()?, size.parse()?)),
        ["await-end", brokers, topic, count] => await_end(brokers, topic, count.parse()?),
        ["drip", brokers, topic, rate] => drip(brokers, topic, rate.parse()?),
        ["feed", brokers, prefix, topics, rate] => feed(brokers, prefix, topics.parse()?, rate.parse()?),
        ["fill", brokers, topic, count] => partitioned::fill(brokers, topic, count.parse()?, Filling::Plain),
        ["fill-with-schemas", brokers, topic, count] => {
            partitioned::fill(brokers, topic, count.parse()?, Filling::WithSchemas)
        }
        ["fill-unbatched", brokers, topic, count] => {
            partitioned::fill(brokers, topic, count.parse()?, Filling::Unbatched)
        }
        ["latency", brokers, topic, partitions, to, count] => {
            latency::measure(brokers, topic, partitions.parse()?, to, count.parse()?)
        }
        ["watch", brokers, topic, partitions] => partitioned::watch(brokers, topic, partitions.parse()?),
        ["mirror", brokers, topic, partitions, to] => partitioned::mirror(brokers, topic, partitions.parse()?, to),
        _ => Err(USAGE.into()),
    }
}

/// Calls `run` and prints the elapsed and CPU seconds.
fn measure(run: impl FnOnce() -> BenchResult) -> BenchResult {
    let (start, cpu) = (Instant::now(), cpu_seconds()?);
    run()?;
    println!("{{\"seconds\": {:.4}, \"cpu_seconds\": {:.2}}}", start.elapsed().as_secs_f64(), cpu_seconds()? - cpu);
    Ok(())
}

/// Returns the user and system time of this process, with a resolution of 10 ms.
fn cpu_seconds() -> BenchResult<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit_once(") ").ok_or("no command name in /proc/self/stat")?.1;
    let ticks = fields.split(' ').skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()?;
    Ok(ticks / 100.0)
}

fn create(brokers: &str, topic: &str, partitions: i32) -> BenchResult {
    let admin: AdminClient<DefaultClientContext> = ClientConfig::new().set("bootstrap.servers", brokers).create()?;
    let topics = [NewTopic::new(topic, partitions, TopicReplication::Fixed(1))];
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let options = AdminOptions::new().operation_timeout(Some(REQUEST_TIMEOUT));
    for result in runtime.block_on(admin.create_topics(&topics, &options))? {
        result.map_err(|(topic, code)| format!("topic {topic}: {code}"))?;
    }
    Ok(())
}

/// Creates an idempotent producer with `acks=all`, like the producer of a source task.
fn producer(brokers: &str) -> BenchResult<BaseProducer> {
    Ok(ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("enable.idempotence", "true")
        .set("linger.ms", "5")
        .create()?)
}

/// Sends records and polls for delivery reports on one thread, which is the minimum work for a producer.
fn drip(brokers: &str, topic: &str, rate: u32) -> BenchResult {
    let (producer, interval) = (producer(brokers)?, Duration::from_secs(1) / rate);
    let mut due = Instant::now();
    loop {
        producer.send(BaseRecord::<(), [u8]>::to(topic).payload(&[b'x'; RECORD_BYTES])).map_err(|(error, _)| error)?;
        producer.poll(Duration::ZERO);
        due += interval;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
    }
}

fn consumer(brokers: &str) -> BenchResult<BaseConsumer> {
    Ok(ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("group.id", "bench-floor")
        .set("isolation.level", "read_committed")
        // Commit responses would arrive on the record queue, where the batch API cannot handle them.
        .set("enable.auto.commit", "false")
        .create()?)
}

fn consume(brokers: &str, topic: &str, count: u64, size: usize) -> BenchResult {
    let mut bytes = 0;
    let records = read_at_least(brokers, topic, count, |records| {
        bytes += records.iter().map(|record| record.len).sum::<usize>();
        Ok(())
    })?;
    if bytes != records as usize * size {
        return Err(format!("read {records} records totalling {bytes} bytes, expected {size} bytes each").into());
    }
    Ok(())
}

/// A batch of records, possibly empty.
type Records<'a> = [&'a bindings::rd_kafka_message_t];

/// Reads at least `count` records and returns the number read.
fn read_at_least(
    brokers: &str,
    topic: &str,
    count: u64,
    mut on_batch: impl FnMut(&Records) -> BenchResult,
) -> BenchResult<u64> {
    let (mut read, start) = (0, Instant::now());
    read_batches(brokers, topic, |records| {
        read += records.len() as u64;
        on_batch(records).map(|()| read < count && start.elapsed() < PROGRESS_TIMEOUT)
    })?;
    if read < count { Err(format!("read {read} records, expected {count}").into()) } else { Ok(read) }
}

/// Reads partition 0 in batches from the beginning, until `on_batch` returns `false`.
fn read_batches(brokers: &str, topic: &str, mut on_batch: impl FnMut(&Records) -> BenchResult<bool>) -> BenchResult {
    let consumer = consumer(brokers)?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, Offset::Beginning)?;
    consumer.assign(&partitions)?;
    let mut messages = vec![std::ptr::null_mut(); BATCH];
    let timeout_ms = 100;
    // SAFETY: the client outlives the queue handle, which holds its own reference and is destroyed below.
    let queue = unsafe { bindings::rd_kafka_queue_get_consumer(consumer.client().native_ptr()) };
    let mut keep_reading = Ok(true);
    while matches!(keep_reading, Ok(true)) {
        // SAFETY: `messages` has capacity for BATCH pointers. The call initializes the first `filled` of them.
        let filled = unsafe { bindings::rd_kafka_consume_batch_queue(queue, timeout_ms, messages.as_mut_ptr(), BATCH) };
        let filled = &messages[..usize::try_from(filled).unwrap_or(0)];
        // SAFETY: each pointer written by the call is a valid message until it is destroyed below.
        let received = filled.iter().map(|&message| unsafe { &*message });
        let no_error = bindings::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;
        keep_reading = on_batch(&received.filter(|message| message.err == no_error).collect::<Vec<_>>());
        // SAFETY: no references to the messages remain, and each is destroyed exactly once.
        filled.iter().for_each(|&message| unsafe { bindings::rd_kafka_message_destroy(message) });
    }
    // SAFETY: the queue is not used after this point.
    unsafe { bindings::rd_kafka_queue_destroy(queue) };
    keep_reading.map(drop)
}

fn end_offset(consumer: &BaseConsumer, topic: &str) -> BenchResult<i64> {
    let (_low, high) = consumer.fetch_watermarks(topic, 0, REQUEST_TIMEOUT)?;
    Ok(high)
}

/// Returns as soon as the partition holds `count` records.
fn await_end(brokers: &str, topic: &str, count: i64) -> BenchResult {
    let (consumer, mut last_end_offset, mut last_progress_at) = (consumer(brokers)?, 0, Instant::now());
    while last_progress_at.elapsed() < PROGRESS_TIMEOUT {
        let end = end_offset(&consumer, topic)?;
        if end >= count {
            return Ok(());
        }
        if end > last_end_offset {
            (last_end_offset, last_progress_at) = (end, Instant::now());
        }
        std::thread::sleep(END_OFFSET_INTERVAL);
    }
    Err(format!(
        "{topic} has {last_end_offset} of {count} records and received none for {} s",
        PROGRESS_TIMEOUT.as_secs()
    )
    .into())
}

/// Writes lines to PREFIX-0, PREFIX-1 and so on until standard input is closed, then prints the number of lines per
/// topic. Verifies that each line was written exactly once, so that any loss or duplication can be attributed to the
/// sink.
fn feed(brokers: &str, prefix: &str, topic_count: usize, rate: u64) -> BenchResult {
    let names: Vec<String> = (0..topic_count).map(|index| format!("{prefix}-{index}")).collect();
    for name in &names {
        create(brokers, name, 1)?;
    }
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("enable.idempotence", "true")
        .set("queue.buffering.max.messages", FEED_QUEUE_MAX)
        // By default the client could wait up to 10 s before reconnecting to a restarted broker.
        .set("reconnect.backoff.max.ms", "100")
        .create()?;
    println!("ready");
    let (stdin_closed, start, mut lines_sent) = (watch_for_stdin_close(), Instant::now(), 0);
    while !stdin_closed.load(Ordering::Relaxed) {
        while lines_sent < start.elapsed().as_millis() as u64 * rate / 1000 {
            let time = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
            let line = format!("{{\"seqno\":{lines_sent},\"time_ms\":{time}}}");
            for name in &names {
                producer.send(BaseRecord::<(), [u8]>::to(name).payload(line.as_bytes())).map_err(|(error, _)| error)?;
            }
            lines_sent += 1;
        }
        producer.poll(FEED_INTERVAL);
        std::thread::sleep(FEED_INTERVAL);
    }
    producer.flush(FLUSH_TIMEOUT)?;
    let consumer = consumer(brokers)?;
    for name in &names {
        let end = end_offset(&consumer, name)?;
        if end != lines_sent as i64 {
            return Err(format!("{name} has {end} lines, expected {lines_sent}").into());
        }
    }
    println!("{lines_sent}");
    Ok(())
}

/// Returns a flag that is set when standard input is closed.
fn watch_for_stdin_close() -> Arc<AtomicBool> {
    let stdin_closed = Arc::new(AtomicBool::new(false));
    let flag = stdin_closed.clone();
    std::thread::spawn(move || {
        // A read error also counts as end of input.
        drop(std::io::stdin().read_to_end(&mut Vec::new()));
        flag.store(true, Ordering::Relaxed);
    });
    stdin_closed
}
