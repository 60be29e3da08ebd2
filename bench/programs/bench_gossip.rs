//! Measures gossip, the UDP protocol that workers use to detect each other's failures, under attack and under packet
//! loss. A worker's "view" is the set of peers that it considers alive. The results are in bench/gossip/README.md.
//!
//! Without `--loss`, three workers run and one of them receives invalid datagrams: random, truncated, oversized, forged
//! and replayed. With `--loss`, messages are dropped at random and a worker is killed periodically. Both modes print
//! how often a live worker was suspected dead, and how often its heartbeats were late enough for other workers to probe
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use chitchat::transport::{Transport, TransportExt};
use clap::Parser;
use connect_node::gossip::{Gossip, GossipKeys, GossipSettings, GossipTiming, NodeMetadata, SealedTransport};

type BenchResult<T = ()> = Result<T, Box<dyn Error>>;

const GROUP: &str = "bench";
const SECRET: &str = "a secret of sixteen bytes or more";
/// How often the membership views are checked. The interval is short enough to catch every false suspicion, because a
/// suspected worker needs two heartbeats to reappear.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum time for a new worker to appear in all views.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay between the attacker's bursts of datagrams.
const BURST_INTERVAL: Duration = Duration::from_millis(1);
/// The maximum UDP payload over IPv4.
const DATAGRAM_MAX_BYTES: usize = 65_507;
/// Positions in the frame header, which is defined in crates/gossip/src/wire.rs. The length field comes last.
const COUNTER_START: usize = 29;
const LENGTH_START: usize = 38;
const HEADER_BYTES: usize = 46;

#[derive(Parser)]
struct Options {
    /// Duration of the run in seconds.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Invalid datagrams to send per second.
    #[arg(long, default_value_t = 10_000)]
    rate: u64,
    /// Fraction of messages to drop in each direction.
    #[arg(long)]
    loss: Option<f64>,
    /// Number of workers.
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Seconds between worker kills, or 0 to kill none.
    #[arg(long, default_value_t = 15)]
    kill_every: u64,
    /// Number of background threads that burn CPU during the run.
    #[arg(long, default_value_t = 0)]
    burners: usize,
    /// Milliseconds between gossip rounds in a small group.
    #[arg(long)]
    interval_ms: Option<u64>,
    /// Number of rounds without a heartbeat after which a worker is suspected.
    #[arg(long)]
    lost_after_rounds: Option<u32>,
}

impl Options {
    fn timing(&self) -> GossipTiming {
        let default = GossipTiming::default();
        GossipTiming {
            gossip_interval: self.interval_ms.map_or(default.gossip_interval, Duration::from_millis),
            lost_after_rounds: self.lost_after_rounds.unwrap_or(default.lost_after_rounds),
        }
    }
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> BenchResult {
    let options = Options::parse();
    let burning = Arc::new(AtomicBool::new(true));
    for _ in 0..options.burners {
        let burning = burning.clone();
        std::thread::spawn(move || while burning.load(Ordering::Relaxed) {});
    }
    let mut bench = Bench::default();
    for number in 0..options.nodes {
        bench.start(&options, number).await?;
    }
    bench.wait_for_convergence().await?;
    let (cpu, start) = (cpu_seconds()?, Instant::now());
    let attacker = match options.loss {
        None => Some(Attacker::start(&bench, options.rate).await?),
        Some(_) => None,
    };
    bench.monitor_views(&options).await?;
    burning.store(false, Ordering::Relaxed);
    let seconds = start.elapsed().as_secs_f64();
    println!("elapsed {seconds:.1} s, process CPU {:.2} s", cpu_seconds()? - cpu);
    if let Some(attacker) = attacker {
        let (sent, cpu) = attacker.stop()?;
        println!(
            "invalid datagrams sent {sent} ({:.0}/s), attacker's share of process CPU {cpu:.2} s",
            sent as f64 / seconds
        );
    }
    bench.report();
    Ok(())
}

#[derive(Default)]
struct Bench {
    workers: BTreeMap<usize, Gossip>,
    false_suspicions: u64,
    /// Number of times that the heartbeats of a live worker were late.
    late_heartbeats: u64,
    /// Milliseconds from each kill until all other workers detected it.
    detection_times_ms: Vec<u128>,
    /// Milliseconds from each start until the worker was in all views.
    join_times_ms: Vec<u128>,
}

fn worker_id(number: usize) -> String {
    format!("worker-{number}.connect.example:8083")
}

impl Bench {
    async fn start(&mut self, options: &Options, number: usize) -> BenchResult {
        let settings = GossipSettings {
            worker_id: worker_id(number),
            group_id: GROUP.to_owned(),
            generation: SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64,
            listen: "127.0.0.1:0".parse()?,
            advertised: "127.0.0.1:0".to_owned(),
            seeds: self.workers.values().map(|worker| worker.address().to_string()).collect(),
            keys: GossipKeys::from_secret(SECRET, GROUP),
            timing: options.timing(),
        };
        let loss = options.loss.unwrap_or(0.0);
        let wrap_transport = |transport: SealedTransport| -> Box<dyn Transport> { transport.drop_message(loss) };
        let metadata = NodeMetadata { nonce: 1, version: "0.1.0".to_owned(), ..NodeMetadata::default() };
        self.workers.insert(number, Gossip::start_with_transport(settings, metadata, wrap_transport).await?);
        self.workers.values().for_each(Gossip::keep_alive);
        Ok(())
    }

    /// Waits until every worker is in all views, and returns how long that took.
    async fn wait_for_convergence(&self) -> BenchResult<Duration> {
        let started_at = Instant::now();
        while !self.has_converged() {
            if started_at.elapsed() > CONVERGENCE_TIMEOUT {
                return Err("a worker did not appear in all views".into());
            }
            self.tick().await;
        }
        Ok(started_at.elapsed())
    }

    async fn tick(&self) {
        self.workers.values().for_each(Gossip::keep_alive);
        tokio::time::sleep(CHECK_INTERVAL).await;
    }

    fn has_converged(&self) -> bool {
        self.workers.values().all(|worker| worker.view().borrow().peers.len() == self.workers.len() - 1)
    }

    /// Counts live workers that disappear from views, and periodically kills a worker.
    async fn monitor_views(&mut self, options: &Options) -> BenchResult {
        let start = Instant::now();
        let mut last_kill = Instant::now();
        let mut absent = BTreeSet::new();
        let mut late = BTreeSet::new();
        while start.elapsed() < Duration::from_secs(options.seconds) {
            self.tick().await;
            let (previously_absent, previously_late) = (std::mem::take(&mut absent), std::mem::take(&mut late));
            for (observer, worker) in &self.workers {
                let view = worker.view();
                let view = view.borrow();
                late.extend(view.late.iter().map(|other| (*observer, other.clone())));
                if view.peers.len() < self.workers.len() - 1 {
                    let is_absent =
                        |other: &&usize| *other != observer && !view.peers.contains_key(&*worker_id(**other));
                    absent.extend(self.workers.keys().filter(is_absent).map(|other| (*observer, *other)));
                }
            }
            self.late_heartbeats += late.difference(&previously_late).count() as u64;
            for (observer, other) in absent.difference(&previously_absent) {
                self.false_suspicions += 1;
                println!("{:.1} s: worker {observer} falsely suspects worker {other}", start.elapsed().as_secs_f64());
            }
            if options.kill_every > 0 && last_kill.elapsed() >= Duration::from_secs(options.kill_every) {
                self.kill_and_restart_worker(options).await?;
                last_kill = Instant::now();
            }
        }
        Ok(())
    }

    async fn kill_and_restart_worker(&mut self, options: &Options) -> BenchResult {
        let count = self.workers.len();
        let kills_so_far = self.detection_times_ms.len();
        // Worker 0 is the attacker's target and is never killed.
        let number = 1 + kills_so_far % (count - 1);
        let killed_at = Instant::now();
        drop(self.workers.remove(&number));
        while self.workers.values().any(|worker| worker.view().borrow().peers.contains_key(&*worker_id(number))) {
            if killed_at.elapsed() > CONVERGENCE_TIMEOUT {
                return Err("a killed worker was not detected as dead".into());
            }
            self.tick().await;
        }
        self.detection_times_ms.push(killed_at.elapsed().as_millis());
        self.start(options, number).await?;
        let join_time = self.wait_for_convergence().await?;
        self.join_times_ms.push(join_time.as_millis());
        Ok(())
    }

    fn report(&mut self) {
        self.detection_times_ms.sort_unstable();
        self.join_times_ms.sort_unstable();
        let median = |times: &[u128]| times.get(times.len() / 2).copied().unwrap_or(0);
        println!(
            "false suspicions {}, late heartbeats {}; kills {}, detection ms: median {} max {}; join ms: median {} \
             max {}",
            self.false_suspicions,
            self.late_heartbeats,
            self.detection_times_ms.len(),
            median(&self.detection_times_ms),
            self.detection_times_ms.last().unwrap_or(&0),
            median(&self.join_times_ms),
            self.join_times_ms.last().unwrap_or(&0),
        );
        for (number, worker) in &self.workers {
            let counters: Vec<_> = worker.counters().all().into_iter().filter(|(_, count)| *count > 0).collect();
            println!("{number}: {counters:?}");
        }
    }
}

/// A thread that sends invalid datagrams to worker 0.
struct Attacker {
    running: Arc<AtomicBool>,
    sent: Arc<AtomicU64>,
    thread: std::thread::JoinHandle<std::io::Result<f64>>,
}

impl Attacker {
    /// Starts the attacker. It first captures one valid datagram by becoming a seed of worker 1.
    async fn start(bench: &Bench, rate: u64) -> BenchResult<Attacker> {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await?;
        let (target, sender) = (bench.workers[&0].address(), &bench.workers[&1]);
        sender.set_seeds(vec![socket.local_addr()?.to_string()]);
        let mut captured = vec![0; 65_536];
        let length = tokio::time::timeout(CONVERGENCE_TIMEOUT, socket.recv(&mut captured)).await??;
        captured.truncate(length);
        sender.set_seeds(vec![]);
        let (running, sent) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicU64::new(0)));
        let socket = socket.into_std()?;
        let thread = std::thread::spawn({
            let (running, sent) = (running.clone(), sent.clone());
            move || attack(&socket, target, &captured, rate, &running, &sent)
        });
        Ok(Attacker { running, sent, thread })
    }

    /// Stops the attacker. Returns the number of datagrams that it sent and the CPU seconds that it used.
    fn stop(self) -> BenchResult<(u64, f64)> {
        self.running.store(false, Ordering::Relaxed);
        let cpu = self.thread.join().map_err(|_| "the attacker panicked")??;
        Ok((self.sent.load(Ordering::Relaxed), cpu))
    }
}

/// Sends invalid datagrams to `target` until `running` is cleared. Returns the CPU seconds that this thread used.
fn attack(
    socket: &UdpSocket,
    target: SocketAddr,
    captured: &[u8],
    rate: u64,
    running: &AtomicBool,
    sent: &AtomicU64,
) -> std::io::Result<f64> {
    let mut random = fastrand::Rng::new();
    let mut noise = vec![0; DATAGRAM_MAX_BYTES];
    random.fill(&mut noise);
    // The header is valid and has an unused counter, which forces the receiver to compute the authentication tag.
    let mut forged = captured.to_vec();
    forged[COUNTER_START..COUNTER_START + 8].copy_from_slice(&(1u64 << 40).to_le_bytes());
    let mut forged_max_size = noise.clone();
    forged_max_size[..LENGTH_START].copy_from_slice(&forged[..LENGTH_START]);
    forged_max_size[LENGTH_START..HEADER_BYTES]
        .copy_from_slice(&((DATAGRAM_MAX_BYTES - HEADER_BYTES) as u64).to_le_bytes());
    let start = Instant::now();
    let mut count = 0;
    while running.load(Ordering::Relaxed) {
        while (count as f64) < start.elapsed().as_secs_f64() * rate as f64 {
            let datagram = match count % 6 {
                0 => &noise[..random.usize(0..1400)],
                1 => &captured[..random.usize(0..captured.len())],
                2 => &noise[..],
                3 => &forged_max_size[..],
                4 => &forged[..],
                _ => captured,
            };
            // If the kernel buffer is full, the datagram is lost, which is acceptable here.
            let _ = socket.send_to(datagram, target);
            count += 1;
        }
        sent.store(count, Ordering::Relaxed);
        std::thread::sleep(BURST_INTERVAL);
    }
    let stat = std::fs::read_to_string("/proc/thread-self/stat")?;
    Ok(cpu_from_stat(&stat).unwrap_or(0.0))
}

/// Parses user plus system time from a `stat` file, in seconds with a resolution of 10 ms.
fn cpu_from_stat(stat: &str) -> Option<f64> {
    let fields = stat.rsplit_once(") ")?.1;
    let ticks = fields.split(' ').skip(11).take(2).map(|field| field.parse::<f64>().ok()).sum::<Option<f64>>()?;
    Some(ticks / 100.0)
}

fn cpu_seconds() -> BenchResult<f64> {
    Ok(cpu_from_stat(&std::fs::read_to_string("/proc/self/stat")?)
        .ok_or("cannot parse CPU times in /proc/self/stat")?)
}
