//! Measures the embedded backend, which stores topics in a local directory instead of Kafka. Reports how fast it
//! appends 100-byte records, each acknowledged after fsync, and how fast it reads them back.
//!
//!     cargo run --release --example bench_embedded -- DIR [records] [append|read|tail|all] [kill]
//!
//! `append` writes, `read` reads from the beginning, `tail` reads while writing, and `all` runs `append` and then
//! `read`. Prints records per second, CPU seconds per million records, peak memory and the size of the directory. With
//! the argument `kill`, the process ends by aborting without closing the store. The next run then shows how long the
//! store takes to open after a crash.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use connect_node::backend::{
    Ack, Backend, ClientSettings, Isolation, NewTopic, ProducerRecord, ReadBatch, StartOffset, TopicPartition, embedded,
};

const TOPIC: &str = "bench";
const RECORD_BYTES: usize = 100;
/// Records per `send` call, similar to a task runner's batch.
const BATCH: usize = 1000;
/// Buffer limit of the writer, in bytes.
const MAX_BYTES: usize = 16 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Clock ticks per second in /proc/self/stat, assumed to be the same on all Linux systems.
const TICKS_PER_SECOND: f64 = 100.0;

fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The command name in parentheses may contain spaces. User and system time are the 12th and 13th fields after it.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / TICKS_PER_SECOND
}

fn peak_megabytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    peak.and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or_default() / 1024
}

fn directory_megabytes(path: &Path) -> u64 {
    let files = std::fs::read_dir(path).into_iter().flatten().filter_map(Result::ok);
    files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.blocks() * 512).sum::<u64>() / 1_000_000
}

fn report(mode: &str, records: usize, started_at: Instant, cpu_at_start: f64, path: &Path) {
    let (seconds, cpu) = (started_at.elapsed().as_secs_f64(), cpu_seconds() - cpu_at_start);
    println!(
        "{mode:<8} {:>9.0} records/s   {:.2} CPU-s per million   peak {} MB   directory {} MB",
        records as f64 / seconds,
        cpu * 1e6 / records as f64,
        peak_megabytes(),
        directory_megabytes(path),
    );
}

async fn append(backend: &dyn Backend, records: usize) -> Result<()> {
    let writer = backend.writer(&ClientSettings::new(), MAX_BYTES)?;
    let line = Bytes::from(vec![b'x'; RECORD_BYTES]);
    let record = ProducerRecord { key: None, ..ProducerRecord::keyed(TOPIC, "", Some(line)) };
    let batch = vec![record; BATCH];
    let (mut acks, mut sent, mut acked) = (Vec::new(), 0, 0);
    while acked < records {
        let batch_len = batch.len().min(records - sent);
        let accepted = writer.send(&batch[..batch_len])?;
        sent += accepted;
        if accepted < batch_len || sent == records {
            writer.changed().await;
        }
        writer.take_acks(&mut acks);
        for ack in acks.drain(..) {
            match ack {
                Ack::Delivered { count, .. } => acked += count as usize,
                Ack::Failed { error, .. } => return Err(error).context("append failed"),
            }
        }
    }
    Ok(())
}

async fn read(backend: &dyn Backend, records: usize) -> Result<()> {
    let mut reader = backend.reader(&ClientSettings::new(), Isolation::ReadCommitted)?;
    reader.assign(&[(TopicPartition::new(TOPIC, 0), StartOffset::Beginning)])?;
    let (mut batch, mut count) = (ReadBatch::default(), 0);
    while count < records {
        reader.read(&mut batch, BATCH, TIMEOUT).await?;
        count += batch.records.len();
    }
    Ok(())
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let path = arguments.next().context("usage: bench_embedded DIR [RECORDS] [append|read|tail|all] [kill]")?;
    let path = Path::new(&path);
    let records: usize = arguments.next().map_or(Ok(2_000_000), |text| text.parse()).context("RECORDS")?;
    let mode = arguments.next().unwrap_or_else(|| "all".into());
    let kill = arguments.next().is_some();
    let started_at = Instant::now();
    let backend = embedded::open(path)?;
    println!("opened in {} ms", started_at.elapsed().as_millis());
    if mode != "read" {
        backend.admin().delete_topic(TOPIC).await?;
        let config = std::collections::BTreeMap::new();
        let topic = NewTopic { name: TOPIC.into(), partitions: 1, replication_factor: 1, config };
        backend.admin().create_topic(&topic).await?;
    }
    let (started_at, cpu_at_start) = (Instant::now(), cpu_seconds());
    match &*mode {
        "append" | "all" => append(&*backend, records).await?,
        "read" => read(&*backend, records).await?,
        "tail" => drop(tokio::try_join!(append(&*backend, records), read(&*backend, records))?),
        other => bail!("unknown mode `{other}`; expected append, read, tail or all"),
    }
    report(if mode == "all" { "append" } else { &mode }, records, started_at, cpu_at_start, path);
    if mode == "all" {
        let (started_at, cpu_at_start) = (Instant::now(), cpu_seconds());
        read(&*backend, records).await?;
        report("read", records, started_at, cpu_at_start, path);
    }
    if kill {
        std::process::abort();
    }
    Ok(())
}
