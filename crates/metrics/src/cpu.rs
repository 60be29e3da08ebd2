//! Keeps an account of the CPU time of each connector instance and task on this worker.
//!
//! A unit is charged for what its meter shows, for its plugin programs, for its part of its JVM, and for its part of
//! the threads that units share. The accounts are updated when they are read, so the units only run their meters.

mod procfs;
mod shares;
mod window;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use connect_cpu::Meter;
use parking_lot::Mutex;
use prometheus::proto::{MetricFamily, MetricType};

use self::shares::{JvmTime, JvmUse, UnitUse};
use self::window::Window;
use super::{Metrics, Shared, TaskMetrics, family, label, sample};

/// Readers within this time of each other share one update.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);

/// The number of bytes that cost a Kafka client about as much as the handling of one record.
const BYTES_PER_RECORD: u64 = 200;

/// Where a unit runs in a JVM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JvmThread {
    pub pid: u32,
    /// The operating system's id of the unit's own thread.
    pub thread_id: Option<u32>,
}

/// Returns where a unit runs, or `None` while it is not in a JVM.
pub type JvmLocator = Box<dyn Fn() -> Option<JvmThread> + Send>;

/// Returns the process ids of the plugin programs that work only for one unit.
pub type ProgramLocator = Box<dyn Fn() -> Vec<u32> + Send>;

/// The recent CPU load of a connector instance or task.
#[derive(Debug, Clone, PartialEq)]
pub struct UnitCpu {
    pub connector: String,
    /// `None` for the connector instance.
    pub task: Option<u32>,
    pub cores: f64,
    /// Whether `cores` still includes the cost of starting.
    pub is_starting: bool,
}

/// The recent CPU load of a worker.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WorkerCpu {
    /// The load of the process, and of the JVMs and programs of its units.
    pub cores: f64,
    pub units: Vec<UnitCpu>,
}

/// Keeps a unit's account open until it is dropped.
pub struct CpuRegistration {
    id: u64,
    shared: Arc<Shared>,
}

impl CpuRegistration {
    /// Also charges the unit for its programs.
    #[must_use]
    pub fn with_programs(self, locate: ProgramLocator) -> Self {
        if let Some(account) = self.shared.cpu.0.lock().accounts.get_mut(&self.id) {
            account.locate_programs = Some(locate);
        }
        self
    }
}

impl Drop for CpuRegistration {
    fn drop(&mut self) {
        let account = self.shared.cpu.0.lock().close(self.id);
        // The task's metrics may own a Kafka client, which is not closed under the lock.
        drop(account);
    }
}

struct Account {
    connector: String,
    task: Option<(u32, Arc<TaskMetrics>)>,
    meter: Meter,
    locate_jvm: Option<JvmLocator>,
    locate_programs: Option<ProgramLocator>,
    /// The counters at the last update.
    metered: Duration,
    traffic: u64,
    jvm: Option<(JvmThread, Duration)>,
    programs: BTreeMap<u32, Duration>,
    window: Window,
}

impl Account {
    fn task_number(&self) -> Option<u32> {
        self.task.as_ref().map(|(number, _)| *number)
    }

    /// Returns what the unit has used since the last update.
    fn take_use(&mut self, now: Instant) -> UnitUse {
        let metered = advance(&mut self.metered, self.meter.total());

        let traffic_before = self.traffic;
        self.traffic = self.task.as_ref().map_or(0, |(_, metrics)| traffic(metrics));

        let traffic = self.traffic.saturating_sub(traffic_before);
        UnitUse { metered, traffic, jvm: self.take_jvm_use(now), programs: self.take_program_time() }
    }

    fn take_program_time(&mut self) -> Duration {
        let pids = self.locate_programs.as_ref().map(|locate| locate()).unwrap_or_default();
        self.programs.retain(|pid, _| pids.contains(pid));

        let increase =
            |pid| advance(self.programs.entry(pid).or_default(), procfs::process_time(pid).unwrap_or_default());
        pids.into_iter().map(increase).sum()
    }

    fn take_jvm_use(&mut self, now: Instant) -> Option<JvmUse> {
        let thread = self.locate_jvm.as_ref().and_then(|locate| locate())?;
        if self.jvm.is_none_or(|(known, _)| known != thread) {
            self.jvm = Some((thread, Duration::ZERO));
            self.window.warm_up(now);
        }

        let (_, known_time) = self.jvm.as_mut()?;
        let time = thread.thread_id.and_then(|id| procfs::thread_time(thread.pid, id));
        Some(JvmUse { pid: thread.pid, own_thread: advance(known_time, time.unwrap_or_default()) })
    }
}

/// Raises a counter to `current`, and returns the increase.
fn advance(counter: &mut Duration, current: Duration) -> Duration {
    let increase = current.saturating_sub(*counter);
    *counter += increase;
    increase
}

/// Returns a measure of the work that a task has given its Kafka client.
fn traffic(task: &TaskMetrics) -> u64 {
    let bytes = task.bytes_read.load(Relaxed).saturating_add(task.bytes_written.load(Relaxed));
    task.records_read().saturating_mul(BYTES_PER_RECORD).saturating_add(bytes)
}

pub(super) struct CpuLedger(Mutex<Ledger>);

struct Ledger {
    /// The accounts in the order of their registration.
    accounts: BTreeMap<u64, Account>,
    next_id: u64,
    updated_at: Instant,
    /// The CPU time of this process at the last update.
    process: Duration,
    /// The metered time since the last update of the units that have stopped, for which the others must not pay.
    closed: Duration,
    /// The JVMs by process id.
    jvms: HashMap<u32, KnownJvm>,
    worker: Window,
}

/// A JVM at the last update.
#[derive(Default)]
struct KnownJvm {
    time: Duration,
    /// The accounts of its units.
    accounts: BTreeSet<u64>,
}

impl Ledger {
    fn close(&mut self, id: u64) -> Option<Account> {
        let account = self.accounts.remove(&id)?;
        self.closed += account.meter.total().saturating_sub(account.metered);
        Some(account)
    }

    fn update(&mut self, now: Instant) {
        if now.saturating_duration_since(self.updated_at) < UPDATE_INTERVAL {
            return;
        }
        self.updated_at = now;

        let uses: Vec<UnitUse> = self.accounts.values_mut().map(|account| account.take_use(now)).collect();
        let process = advance(&mut self.process, connect_cpu::process_time());
        let jvms = self.take_jvm_times(&uses);

        let chargeable = process.saturating_sub(std::mem::take(&mut self.closed));
        for (account, charge) in self.accounts.values_mut().zip(shares::charges(&uses, chargeable, &jvms)) {
            account.window.add(charge, now);
        }

        let programs: Duration = uses.iter().map(|unit| unit.programs).sum();
        self.worker.add(process + programs + jvms.values().map(|jvm| jvm.total).sum::<Duration>(), now);
    }

    /// Returns the time that each of the units' JVMs has used since the last update.
    fn take_jvm_times(&mut self, uses: &[UnitUse]) -> HashMap<u32, JvmTime> {
        let mut tenants: HashMap<u32, (BTreeSet<u64>, BTreeSet<&str>)> = HashMap::new();
        for ((id, account), unit) in self.accounts.iter().zip(uses) {
            let Some(jvm) = unit.jvm else { continue };

            let (accounts, connectors) = tenants.entry(jvm.pid).or_default();
            accounts.insert(*id);
            connectors.insert(&account.connector);
        }

        let mut times = HashMap::new();
        for (pid, (accounts, connectors)) in tenants {
            let known = self.jvms.entry(pid).or_default();
            let total = advance(&mut known.time, procfs::process_time(pid).unwrap_or_default());
            let is_exclusive = connectors.len() == 1 && known.accounts.is_subset(&accounts);

            known.accounts = accounts;
            times.insert(pid, JvmTime { total, is_exclusive });
        }

        // A JVM outlives the restart of a task, and must not be charged from its start again.
        self.jvms.retain(|pid, _| times.contains_key(pid) || procfs::process_time(*pid).is_some());
        times
    }
}

impl Default for CpuLedger {
    fn default() -> Self {
        let now = Instant::now();
        CpuLedger(Mutex::new(Ledger {
            accounts: BTreeMap::new(),
            next_id: 0,
            updated_at: now,
            process: connect_cpu::process_time(),
            closed: Duration::ZERO,
            jvms: HashMap::new(),
            worker: Window::new(now),
        }))
    }
}

impl CpuLedger {
    pub(super) fn family(&self) -> MetricFamily {
        let mut ledger = self.0.lock();
        ledger.update(Instant::now());

        // A run that is being replaced must not give a second sample with the same labels.
        let totals: BTreeMap<_, _> =
            ledger.accounts.values().map(|it| ((&it.connector, it.task_number()), it.window.total())).collect();
        let samples = totals.into_iter().map(|((connector, task), total)| {
            let task = task.map_or_else(|| "connector".to_owned(), |task| task.to_string());
            sample(MetricType::COUNTER, vec![label("connector", connector), label("task", &task)], total.as_secs_f64())
        });

        let help = "CPU time in seconds since the start, including plugin programs and a part of the JVM. For the \
                    connector instance, the task label is connector.";
        family("kafka_connect_connector_cpu_seconds_total", help, MetricType::COUNTER, samples.collect())
    }
}

impl Metrics {
    /// Opens the account of a task or, without `task`, of a connector instance. Its code must run under `meter`.
    pub fn register_cpu(
        &self,
        connector: &str,
        task: Option<(u32, Arc<TaskMetrics>)>,
        meter: Meter,
        locate_jvm: Option<JvmLocator>,
    ) -> CpuRegistration {
        let account = Account {
            connector: connector.to_owned(),
            task,
            meter,
            locate_jvm,
            locate_programs: None,
            metered: Duration::ZERO,
            traffic: 0,
            jvm: None,
            programs: BTreeMap::new(),
            window: Window::new(Instant::now()),
        };

        let mut ledger = self.shared.cpu.0.lock();
        let id = ledger.next_id;
        ledger.next_id += 1;
        ledger.accounts.insert(id, account);

        CpuRegistration { id, shared: self.shared.clone() }
    }

    /// Updates the accounts. [`Metrics::cpu`] covers the last 10 to 20 seconds if this is called every 10 seconds.
    pub fn sample_cpu(&self) {
        self.shared.cpu.0.lock().update(Instant::now());
    }

    /// Returns the recent CPU load of this worker and its units.
    pub fn cpu(&self) -> WorkerCpu {
        let mut ledger = self.shared.cpu.0.lock();
        ledger.update(Instant::now());

        let units = ledger.accounts.values().map(|account| UnitCpu {
            connector: account.connector.clone(),
            task: account.task_number(),
            cores: account.window.cores(),
            is_starting: account.window.is_starting(),
        });
        WorkerCpu { cores: ledger.worker.cores(), units: units.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TaskKind;

    fn burn(meter: &Meter, time: Duration) {
        while meter.total() < time {
            meter.measure_blocking(|| std::hint::black_box((0..10_000).sum::<u64>()));
        }
    }

    fn update_after(metrics: &Metrics, seconds: u64) {
        metrics.shared.cpu.0.lock().update(Instant::now() + Duration::from_secs(seconds));
    }

    fn seconds(metrics: &Metrics, labels: &str) -> Option<f64> {
        let name = format!("kafka_connect_connector_cpu_seconds_total{{{labels}}} ");
        metrics.render().unwrap().lines().find_map(|line| line.strip_prefix(&name)?.parse().ok())
    }

    #[test]
    fn units_are_charged_for_their_meters_while_they_are_registered() {
        let metrics = Metrics::new();
        let meter = Meter::default();
        let task = metrics.register_task("c", 3, TaskKind::Source);
        let busy = metrics.register_cpu("c", Some((3, task.metrics())), meter.clone(), None);
        let _instance = metrics.register_cpu("c", None, Meter::default(), None);

        burn(&meter, Duration::from_millis(20));
        update_after(&metrics, 60);

        assert_eq!(seconds(&metrics, r#"connector="c",task="3""#), Some(meter.total().as_secs_f64()));
        assert_eq!(seconds(&metrics, r#"connector="c",task="connector""#), Some(0.0));
        let cpu = metrics.cpu();
        assert!(cpu.units[0].cores > 0.0 && cpu.cores > 0.0 && cpu.units[1].cores == 0.0, "{cpu:?}");

        drop(busy);
        assert_eq!(seconds(&metrics, r#"connector="c",task="3""#), None);
    }

    /// This process stands in for the JVM.
    #[test]
    #[cfg(target_os = "linux")]
    fn jvm_is_charged_in_full_only_while_a_connector_is_alone_in_it() {
        let metrics = Metrics::new();
        let register = |name| {
            let locate = || Some(JvmThread { pid: std::process::id(), thread_id: None });
            metrics.register_cpu(name, None, Meter::default(), Some(Box::new(locate)))
        };
        let charged_after = |time| {
            burn(&Meter::default(), Duration::from_millis(50));
            update_after(&metrics, time);
            seconds(&metrics, r#"connector="c",task="connector""#).unwrap()
        };

        let _staying = register("c");
        let first_charge = charged_after(60);
        assert!(first_charge >= 0.01, "{first_charge}");

        let neighbour = register("d");
        assert_eq!(charged_after(70), first_charge);

        drop(neighbour);
        assert_eq!(charged_after(80), first_charge);
        assert!(charged_after(90) > first_charge);
    }
}
