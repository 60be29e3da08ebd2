//! Injects faults into the test plugins, and counts their calls so that tests can inspect them. A phase is a plugin
//! callback, such as `poll` or `connector.start`.

use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex};
use std::task::{Context, Poll};
use std::thread;
use std::time::{Duration, Instant};

use connect_api::{ConnectError, Props, Result};

use super::{lock, number_setting, string_setting};

/// Call and fault counts, by connector and phase.
static COUNTS: LazyLock<Mutex<HashMap<String, Counts>>> = LazyLock::new(Mutex::default);
/// Connectors whose blocked threads have been released.
static RELEASED: LazyLock<Mutex<HashSet<String>>> = LazyLock::new(Mutex::default);
/// Number of plugin instances that have not been dropped, by connector.
static LIVE_INSTANCES: LazyLock<Mutex<HashMap<String, usize>>> = LazyLock::new(Mutex::default);

/// Interval at which a blocked thread checks whether it has been released.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The duration of a slow call in a callback that runs before the settings are available.
const EARLY_SLOW_CALL_DURATION: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    calls: u64,
    faults: u64,
    returned: u64,
}

fn counts(name: &str, phase: &str) -> Counts {
    lock(&COUNTS).get(&format!("{name}/{phase}")).copied().unwrap_or_default()
}

/// Returns how many times a connector has entered a phase, across all restarts.
pub fn calls(name: &str, phase: &str) -> u64 {
    counts(name, phase).calls
}

/// Returns how many times a phase has returned normally after being delayed or blocked by a fault.
pub fn returned(name: &str, phase: &str) -> u64 {
    counts(name, phase).returned
}

/// Releases a connector's blocked and spinning threads, including any that would block later, and ends its slowness.
pub fn release(name: &str) {
    lock(&RELEASED).insert(name.to_owned());
}

/// Returns the number of a connector's plugin instances that have not been dropped.
pub fn live_instances(name: &str) -> usize {
    lock(&LIVE_INSTANCES).get(name).copied().unwrap_or_default()
}

/// Counts a configured plugin instance as live until it is dropped.
#[derive(Debug)]
struct InstanceGuard(String);

impl InstanceGuard {
    fn new(key: &str) -> Arc<Self> {
        *lock(&LIVE_INSTANCES).entry(key.to_owned()).or_default() += 1;
        Arc::new(InstanceGuard(key.to_owned()))
    }
}

impl Drop for InstanceGuard {
    fn drop(&mut self) {
        lock(&LIVE_INSTANCES).entry(self.0.clone()).and_modify(|count| *count -= 1);
    }
}

/// The kind of fault to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    Panic,
    Retriable,
    Error,
    Data,
    Block,
    Slow,
    Spin,
}

impl FaultKind {
    /// All kinds with their `fault.kind` values.
    pub const ALL: [(FaultKind, &str); 7] = [
        (FaultKind::Panic, "panic"),
        (FaultKind::Retriable, "retriable"),
        (FaultKind::Error, "error"),
        (FaultKind::Data, "data"),
        (FaultKind::Block, "block"),
        (FaultKind::Slow, "slow"),
        (FaultKind::Spin, "spin"),
    ];

    pub fn as_str(self) -> &'static str {
        FaultKind::ALL[self as usize].1
    }

    fn parse(name: &str) -> Result<FaultKind> {
        let found = FaultKind::ALL.iter().find(|(_, known)| *known == name);
        found.map(|(kind, _)| *kind).ok_or_else(|| ConnectError::config(format!("unknown fault kind '{name}'")))
    }
}

/// The `fault.*` settings of one plugin instance.
#[derive(Debug, Clone, Default)]
pub struct Fault {
    /// The name under which calls are counted, normally the connector name.
    pub key: String,
    fault: Option<(String, FaultKind)>,
    second_fault: Option<(String, FaultKind)>,
    calls_before_fault: u64,
    max_faults: u64,
    slow_call_duration: Duration,
    _instance: Option<Arc<InstanceGuard>>,
}

impl Fault {
    pub fn from_props(props: &Props) -> Result<Fault> {
        let key = props.get("name").or(props.get("fault.key")).cloned().unwrap_or_else(|| "faulty".to_owned());
        let kind = FaultKind::parse(&string_setting(props, "fault.kind", "error"))?;
        let second_fault = props.get("fault.also").and_then(|text| text.split_once('='));
        let second_fault = second_fault
            .map(|(phase, kind)| Ok::<_, ConnectError>((phase.to_owned(), FaultKind::parse(kind)?)))
            .transpose()?;
        let is_other_task =
            props.get("fault.task").is_some_and(|task| props.get("task.id").is_some_and(|id| id != task));
        let phase = props.get("fault.phase").filter(|_| !is_other_task);
        Ok(Fault {
            _instance: Some(InstanceGuard::new(&key)),
            key,
            fault: phase.map(|phase| (phase.clone(), kind)),
            second_fault,
            calls_before_fault: number_setting(props, "fault.after", 0)?,
            max_faults: number_setting(props, "fault.times", u64::MAX)?,
            slow_call_duration: Duration::from_millis(number_setting(props, "fault.slow.ms", 100)?),
        })
    }

    /// Counts a call. If it should fail, returns the fault kind and the 1-based fault number for this phase.
    fn next_fault(&self, phase: &str) -> Option<(FaultKind, u64)> {
        let mut counts = lock(&COUNTS);
        let counts = counts.entry(format!("{}/{phase}", self.key)).or_default();
        counts.calls += 1;
        if let Some((_, kind)) = self.second_fault.as_ref().filter(|(fault_phase, _)| fault_phase == phase) {
            counts.faults += 1;
            return Some((*kind, counts.faults));
        }
        let kind = self.fault.as_ref().filter(|(fault_phase, _)| fault_phase == phase)?.1;
        if counts.calls <= self.calls_before_fault || counts.faults >= self.max_faults {
            return None;
        }
        counts.faults += 1;
        Some((kind, counts.faults))
    }

    /// Creates a fault that is built into a class instead of configured by settings.
    pub fn for_class(class: &str, phase: &str, kind: FaultKind) -> Fault {
        Fault {
            key: class.to_owned(),
            fault: Some((phase.to_owned(), kind)),
            max_faults: if kind == FaultKind::Slow { 1 } else { u64::MAX },
            slow_call_duration: EARLY_SLOW_CALL_DURATION,
            _instance: Some(InstanceGuard::new(class)),
            ..Fault::default()
        }
    }

    fn fail(&self, phase: &str, kind: FaultKind, number: u64) -> Result<()> {
        let message = format!("{} fails in {phase} on purpose (fault {number})", self.key);
        match kind {
            FaultKind::Panic => panic!("{} panics in {phase} on purpose (fault {number})", self.key),
            FaultKind::Retriable => Err(ConnectError::retriable(message)),
            FaultKind::Data => Err(ConnectError::data(message)),
            _ => Err(ConnectError::fatal(message)),
        }
    }

    fn record_return(&self, phase: &str) {
        lock(&COUNTS).entry(format!("{}/{phase}", self.key)).or_default().returned += 1;
    }

    fn is_released(&self) -> bool {
        lock(&RELEASED).contains(&self.key)
    }

    /// Counts a call to a synchronous callback and applies any fault.
    pub fn enter_sync(&self, phase: &str) -> Result<()> {
        match self.next_fault(phase) {
            None => return Ok(()),
            Some((FaultKind::Slow, _)) if self.is_released() => {}
            Some((FaultKind::Slow, _)) => thread::sleep(self.slow_call_duration),
            Some((FaultKind::Block, _)) => {
                while !self.is_released() {
                    thread::park_timeout(POLL_INTERVAL);
                }
            }
            Some((FaultKind::Spin, _)) => self.spin(),
            Some((kind, number)) => return self.fail(phase, kind, number),
        }
        self.record_return(phase);
        Ok(())
    }

    /// Counts a call to an async callback and applies any fault.
    pub async fn enter<const BLOCKING: bool>(&self, phase: &str) -> Result<()> {
        if BLOCKING {
            return self.enter_sync(phase);
        }
        match self.next_fault(phase) {
            None => return Ok(()),
            Some((FaultKind::Slow, _)) if self.is_released() => {}
            Some((FaultKind::Slow, _)) => Delay::new(self.slow_call_duration).await,
            Some((FaultKind::Block, _)) => std::future::pending().await,
            Some((FaultKind::Spin, _)) => self.spin(),
            Some((kind, number)) => return self.fail(phase, kind, number),
        }
        self.record_return(phase);
        Ok(())
    }

    /// Busy-loops at the lowest priority until released, so that concurrent tests are not starved.
    fn spin(&self) {
        // This affects only the current thread, which belongs to a worker that stops when the test ends.
        _ = rustix::process::nice(19);
        while !self.is_released() {
            let checked_at = Instant::now();
            while checked_at.elapsed() < POLL_INTERVAL {
                thread::yield_now();
            }
        }
    }
}

/// A timer future that needs no runtime, because it spawns a thread to wake itself.
struct Delay {
    until: Instant,
}

impl Delay {
    fn new(time: Duration) -> Self {
        Delay { until: Instant::now() + time }
    }
}

impl Future for Delay {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let remaining = self.until.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return Poll::Ready(());
        }
        let waker = context.waker().clone();
        thread::spawn(move || {
            thread::sleep(remaining);
            waker.wake();
        });
        Poll::Pending
    }
}
