//! Measures how much a connector that panics, blocks or spins (a "bad neighbour") slows down the healthy connectors and
//! the REST API of the same worker.
//!
//!     cargo run --release --example bad_neighbour -- embedded:/tmp/bad-neighbour \
//!         [sources] [records/s per source] [seconds] [kinds]
//!
//! The first argument is `bootstrap.servers`: brokers, or an empty directory. The sources produce 100-byte records at a
//! constant rate (0 means unlimited), and a file sink consumes the records of the first source. A baseline is measured
//! before and after each kind of neighbour, to cancel out drift in machine performance. The neighbours do not declare
//! `blocking()`, so they occupy threads that other tasks could use.
//!
//!     bad_neighbour distributed WORKER.properties
//!
//! This form runs `connect-node distributed` with the neighbour connector installed. It is used by bench/workers.

mod neighbour;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use connect_api::Props;
use connect_node::config::WorkerConfig;
use connect_node::node::Node;
use neighbour::{CLASS, STOP_MISBEHAVING};
use serde_json::{Value, json};

/// Delay between REST requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
/// Time for the worker to reach a steady state after a neighbour is added or removed.
const WARM_UP: Duration = Duration::from_secs(2);
/// Number of tasks of a neighbour connector.
const NEIGHBOUR_TASKS: u32 = 4;
/// Length of a Linux clock tick for process CPU time, in seconds.
const TICK_SECONDS: f64 = 0.01;

/// Sends an HTTP request on a new connection and returns the response body.
fn http_request(url: &str, method: &str, path: &str, body: Option<&Value>) -> Result<String> {
    let host = url.trim_start_matches("http://").trim_end_matches('/');
    let body = body.map(Value::to_string).unwrap_or_default();
    let mut stream = TcpStream::connect(host)?;
    let (length, headers) = (body.len(), "Content-Type: application/json\r\nConnection: close");
    write!(stream, "{method} {path} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("HTTP response has no body")?;
    match head.split(' ').nth(1) {
        Some(status) if status.starts_with('2') => Ok(body.to_owned()),
        _ => bail!("{method} {path}: {response}"),
    }
}

fn create_connector(url: &str, name: &str, settings: &[(&str, &str)]) -> Result<()> {
    let mut config = json!({"connector.class": CLASS, "topic": format!("bad-neighbour-{name}"), "rate": "0"});
    for (setting, value) in settings {
        config[*setting] = Value::from(*value);
    }
    http_request(url, "POST", "/connectors", Some(&json!({"name": name, "config": config}))).map(drop)
}

/// Returns the total records acknowledged for the healthy sources, and the total records delivered to the sink.
fn record_totals(url: &str) -> Result<[f64; 2]> {
    let metrics = http_request(url, "GET", "/metrics", None)?;
    let value = |line: &str| line.rsplit(' ').next().and_then(|text| text.parse::<f64>().ok());
    let sum = |prefix: &str| metrics.lines().filter(|line| line.starts_with(prefix)).filter_map(value).sum();
    let source = "kafka_connect_source_task_source_record_write_total{connector=\"ok-";
    Ok([sum(source), sum("kafka_connect_sink_task_sink_record_send_total{connector=\"sink\"")])
}

/// Returns the CPU time of this process in seconds.
fn cpu_seconds() -> Result<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    // The command name may contain any character. User and system time are the 12th and 13th fields after it.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2);
    Ok(fields.filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() * TICK_SECONDS)
}

/// Results of one measurement period.
struct Measurement {
    /// Records per second, as `[sources, sink]`.
    rates: [f64; 2],
    /// The average number of cores in use.
    cores: f64,
    /// REST latencies, sorted.
    latencies: Vec<Duration>,
}

impl Measurement {
    fn measure(url: &str, period: Duration) -> Result<Measurement> {
        thread::sleep(WARM_UP);
        let (started_at, before, cpu_before) = (Instant::now(), record_totals(url)?, cpu_seconds()?);
        let mut latencies = Vec::new();
        while started_at.elapsed() < period {
            let sent_at = Instant::now();
            http_request(url, "GET", "/connectors/ok-0/status", None)?;
            latencies.push(sent_at.elapsed());
            thread::sleep(REQUEST_INTERVAL);
        }
        latencies.sort_unstable();
        let (after, seconds) = (record_totals(url)?, started_at.elapsed().as_secs_f64());
        let rates = [0, 1].map(|index| (after[index] - before[index]) / seconds);
        Ok(Measurement { rates, cores: (cpu_seconds()? - cpu_before) / seconds, latencies })
    }

    fn latency_percentile_ms(&self, percent: usize) -> f64 {
        let index = (self.latencies.len() * percent / 100).min(self.latencies.len() - 1);
        self.latencies[index].as_secs_f64() * 1000.0
    }

    fn print(&self, label: &str, retained_pct: &str) {
        let ([sources, sink], cores) = (self.rates, self.cores);
        let [p50, p99, max] = [50, 99, 100].map(|percent| self.latency_percentile_ms(percent));
        println!(
            "{label:<10} {sources:>10.0} {sink:>9.0} {cores:>6.2} {retained_pct:>22} {p50:>9.2} {p99:>9.2} {max:>9.2}"
        );
    }
}

/// Measures the worker with a neighbour of the given kind, with a baseline before and after.
fn measure_with_neighbour(url: &str, kind: &str, period: Duration) -> Result<()> {
    let before = Measurement::measure(url, period)?;
    STOP_MISBEHAVING.store(false, Ordering::Relaxed);
    let tasks = NEIGHBOUR_TASKS.to_string();
    // The restart window expires before the next failure, so the task is restarted indefinitely.
    let policy = [("restart.policy", "on-failure"), ("restart.window.ms", "100")];
    let backoff = [("restart.backoff.initial.ms", "100"), ("restart.backoff.max.ms", "100")];
    create_connector(url, kind, &[&[("kind", kind), ("tasks.max", &tasks)], &policy[..], &backoff[..]].concat())?;
    let during = Measurement::measure(url, period)?;
    STOP_MISBEHAVING.store(true, Ordering::Relaxed);
    http_request(url, "DELETE", &format!("/connectors/{kind}"), None)?;
    let after = Measurement::measure(url, period)?;
    let [sources_retained_pct, sink_retained_pct] =
        [0, 1].map(|index| 100.0 * during.rates[index] / ((before.rates[index] + after.rates[index]) / 2.0));
    // The scheduler shares the CPU equally among runnable threads. `fair_share` is the percentage of their baseline
    // throughput that the healthy tasks would keep if they ran on one thread, competing with the spinning tasks.
    let fair_share = match kind {
        "spins" => {
            let cores = thread::available_parallelism()?.get() as f64;
            100.0 * (cores / f64::from(NEIGHBOUR_TASKS + 1) / before.cores).min(1.0)
        }
        _ => 100.0,
    };
    before.print("without", "");
    during.print(kind, &format!("{sources_retained_pct:.1} / {sink_retained_pct:.1} / {fair_share:.0} %"));
    after.print("without", "");
    Ok(())
}

/// Runs a normal worker with the neighbour connector added.
fn run_worker(properties: &str) -> Result<()> {
    connect_node::logging::init(std::env::var(connect_node::logging::FILTER_VARIABLE).ok().as_deref())?;
    let config = WorkerConfig::load(Some(Path::new(properties)), &Props::new())?;
    Node::start(config, neighbour::registry())?.run_until_signal()
}

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let bootstrap = arguments.next().context("missing argument: bootstrap.servers")?;
    if bootstrap == "distributed" {
        return run_worker(&arguments.next().context("missing argument: worker properties file")?);
    }
    connect_node::logging::init(Some("off"))?;
    let mut next_number_or = |default: u64| arguments.next().map_or(Ok(default), |text| text.parse());
    let (sources, rate, seconds) = (next_number_or(4)?, next_number_or(20_000)?, next_number_or(20)?);
    let kinds = arguments.next().unwrap_or_else(|| "panics,blocks,spins".to_owned());
    let converter = "org.apache.kafka.connect.storage.StringConverter";
    let replication_settings =
        ["config", "offset", "status"].map(|topic| format!("{topic}.storage.replication.factor"));
    let settings =
        [("bootstrap.servers", &*bootstrap), ("listeners", "http://127.0.0.1:0"), ("key.converter", converter)];
    let settings = settings.into_iter().chain([("value.converter", converter)]);
    let settings = settings.chain(replication_settings.iter().map(|name| (&**name, "1")));
    let props: Props = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let node = Node::start(WorkerConfig::from_props(props)?, neighbour::registry())?;
    let url = node.url().to_owned();
    while http_request(&url, "GET", "/health", None).is_err() {
        thread::sleep(REQUEST_INTERVAL);
    }
    for source in 0..sources {
        create_connector(&url, &format!("ok-{source}"), &[("kind", "works"), ("rate", &rate.to_string())])?;
    }
    let sink = [("connector.class", "FileStreamSink"), ("topics", "bad-neighbour-ok-0"), ("file", "/dev/null")];
    create_connector(&url, "sink", &sink)?;
    println!(
        "{:<10} {:>10} {:>9} {:>6} {:>22} {:>9} {:>9} {:>9}",
        "neighbour", "sources/s", "sink/s", "cores", "% of baseline / fair", "p50, ms", "p99, ms", "max, ms"
    );
    for kind in kinds.split(',') {
        measure_with_neighbour(&url, kind, Duration::from_secs(seconds))?;
    }
    node.shut_down();
    node.wait()
}
