//! Executes plugin code, which never runs on an actor. Each task or connector runner is a future on a dedicated tokio
//! runtime, or gets its own named thread; see [`Threading`]. A runner's result, error or panic is delivered as a
//! single message.
//!
//! A runner that does not stop in time is *abandoned*. If it still occupies a thread, that thread is reported as a
//! zombie.

mod thread_budget;

use std::cell::Cell;
use std::collections::HashMap;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context as TaskContext, Poll, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::future::{AbortHandle, Abortable};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinHandle, block_in_place, coop};
use tracing::Instrument;

use crate::runtime::panics::{self, Caught, Panic};
use crate::runtime::zombies::{Zombie, ZombieEntry, Zombies};
use connect_metrics::Metrics;
use connect_pipeline::{Failure, Phase, PhaseCell};
use connect_storage::status_records::UnitId;

/// Number of runtime threads in addition to the number of cores. They absorb runners that block although their plugin
/// does not declare itself as blocking. Beyond that, the runtime has to start replacement threads.
const SPARE_THREADS: usize = 4;

/// Number of runtime threads that hung runners must never use up, so that timers and other runners keep going. A runner
/// is polled on one of these threads only through `block_in_place`, which starts a replacement thread.
const FREE_THREADS: usize = 2;

/// The hang timeout: if no poll returns for this long, all runners being polled are considered hung. This is longer
/// than a thread may wait for a core on a busy machine. With a shorter time, starting a thousand tasks at once would
/// create hundreds of needless threads.
const HANG_TIMEOUT: Duration = Duration::from_millis(50);

/// How often to check for a free poll slot while waiting.
const POLL_SLOT_CHECK_INTERVAL: Duration = Duration::from_micros(250);

fn worker_threads() -> usize {
    thread::available_parallelism().map_or(1, usize::from) + SPARE_THREADS
}

/// Builds the runtime for all non-blocking runners. It is separate from the actor and REST runtimes, so that those stay
/// responsive while a plugin blocks.
pub fn plugin_tokio_runtime() -> std::io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.on_thread_start(|| IS_RUNTIME_THREAD.set(true));
    builder.worker_threads(worker_threads()).thread_name("pump").enable_all().build()
}

/// Limits how many runners are polled concurrently. The limit is the number of threads that are not kept free, plus the
/// number of hung runners.
struct PollSlots {
    /// Number of threads that are not kept free.
    base_slots: usize,
    /// Number of runners currently being polled. This includes runners that are blocked in plugin code, possibly
    /// forever.
    polling: AtomicUsize,
    /// Number of those runners that are considered hung. Each one adds a poll slot. A runner in such a slot uses
    /// `block_in_place`, so that tokio starts a replacement thread.
    hung: AtomicUsize,
    /// Total number of polls that have returned.
    returns: AtomicUsize,
    /// The runners that have exhausted their coop budget since the last [`PluginExecutor::rescue_stuck_runners`]. Tokio
    /// defers their wakeup until their thread is idle, which never happens if the thread hangs.
    deferred: Mutex<HashMap<RunnerId, Waker>>,
}

/// How a runner is polled.
#[derive(Debug, PartialEq, Eq)]
enum PollMode {
    /// Directly on the current thread.
    Direct,
    /// On the current thread with `block_in_place`, because all threads that are not kept free are in use.
    BlockInPlace,
}

/// Tracks, for a runner that is waiting for a slot, how long the count of returned polls has been unchanged.
struct HangDetector {
    since: Instant,
    returns: usize,
}

impl HangDetector {
    /// Returns whether no poll has returned for too long. A thread that finishes a poll takes the next runner
    /// immediately, so a waiting runner may never see a free slot even though there is progress.
    fn is_hung(&mut self, now: Instant, returns: usize) -> bool {
        if returns != self.returns {
            *self = HangDetector { since: now, returns };
        }
        now.saturating_duration_since(self.since) >= HANG_TIMEOUT
    }
}

impl PollSlots {
    fn new(base_slots: usize) -> Self {
        let [polling, hung, returns] = [(); 3].map(|()| AtomicUsize::new(0));
        PollSlots { base_slots, polling, hung, returns, deferred: Mutex::default() }
    }

    fn deferred(&self) -> MutexGuard<'_, HashMap<RunnerId, Waker>> {
        self.deferred.lock()
    }

    /// Acquires a slot if one is free. It must be released with [`PollSlots::leave`].
    fn try_enter(&self) -> Option<PollMode> {
        let slots = self.base_slots + self.hung.load(Ordering::Acquire);
        let one_more = |polling| (polling < slots).then_some(polling + 1);
        let before = self.polling.try_update(Ordering::AcqRel, Ordering::Acquire, one_more).ok()?;
        Some(if before < self.base_slots { PollMode::Direct } else { PollMode::BlockInPlace })
    }

    /// Acquires a slot, blocking until one is free.
    fn enter(&self) -> PollMode {
        if let Some(mode) = self.try_enter() {
            return mode;
        }
        let returns = || self.returns.load(Ordering::Acquire);
        let mut detector = HangDetector { since: Instant::now(), returns: returns() };
        loop {
            thread::sleep(POLL_SLOT_CHECK_INTERVAL);
            if let Some(mode) = self.try_enter() {
                return mode;
            }
            if detector.is_hung(Instant::now(), returns()) {
                self.mark_all_hung();
            }
        }
    }

    /// Marks all runners being polled as hung, and adds extra slots if many are, because more hangs are then likely.
    fn mark_all_hung(&self) {
        let polling = self.polling.load(Ordering::Acquire);
        let extra_slots = polling.saturating_sub(self.base_slots) / 2;
        // `fetch_max` counts the same runners only once, however many threads are waiting.
        self.hung.fetch_max(polling.max(self.base_slots) + extra_slots, Ordering::AcqRel);
    }

    fn leave(&self) {
        self.returns.fetch_add(1, Ordering::AcqRel);
        let polling = self.polling.fetch_sub(1, Ordering::AcqRel) - 1;
        if self.hung.load(Ordering::Acquire) > polling {
            self.hung.fetch_min(polling, Ordering::AcqRel);
        }
    }
}

/// Maximum number of concurrent plugin calls outside of runners. A call that never returns keeps its slot.
pub const CALLS_MAX: usize = 32;

/// Maximum number of calls waiting for a slot. Further calls are rejected immediately.
const CALLS_WAITING_MAX: usize = 1024;

/// How long a call may wait for a slot. Together with the validation timeout, this stays below the request timeout.
const CALL_SLOT_TIMEOUT: Duration = Duration::from_secs(20);

/// Slots for plugin calls, granted in FIFO order.
struct CallSlots {
    free: Arc<Semaphore>,
    waiting: Semaphore,
}

impl CallSlots {
    fn new() -> Self {
        CallSlots { free: Arc::new(Semaphore::new(CALLS_MAX)), waiting: Semaphore::new(CALLS_WAITING_MAX) }
    }

    /// Acquires a slot, which is released when the permit is dropped.
    async fn acquire(&self) -> Result<OwnedSemaphorePermit, CallError> {
        // The semaphore is fair, so this fails while other calls are waiting.
        if let Ok(slot) = self.free.clone().try_acquire_owned() {
            return Ok(slot);
        }
        let _waiting = self.waiting.try_acquire().map_err(|_| CallError::Busy)?;
        match tokio::time::timeout(CALL_SLOT_TIMEOUT, self.free.clone().acquire_owned()).await {
            Ok(Ok(slot)) => Ok(slot),
            _ => Err(CallError::Busy),
        }
    }
}

/// Executes runners and other plugin calls.
#[derive(Clone)]
pub struct PluginExecutor {
    runtime: Handle,
    /// Slots for plugin calls outside of runners.
    calls: Arc<CallSlots>,
    poll_slots: Arc<PollSlots>,
    pub(crate) thread_budget: thread_budget::ThreadBudget,
    zombies: Zombies,
}

impl PluginExecutor {
    /// Creates an executor on a runtime built by [`plugin_tokio_runtime`]. Zombies are counted in `metrics`.
    pub fn new(runtime: Handle, metrics: Metrics) -> Self {
        PluginExecutor {
            runtime,
            zombies: Zombies::new(metrics),
            calls: Arc::new(CallSlots::new()),
            poll_slots: Arc::new(PollSlots::new(worker_threads() - FREE_THREADS)),
            thread_budget: Default::default(),
        }
    }

    /// Returns the threads that are blocked in abandoned plugins.
    pub fn zombies(&self) -> &Zombies {
        &self.zombies
    }

    /// Unblocks work that may be stuck behind a hung runner. Wakes the runners whose wakeup tokio deferred on the hung
    /// thread. Also wakes another thread to drive the timers, in case the hung thread was driving them. The worker
    /// calls this periodically.
    pub fn rescue_stuck_runners(&self) {
        let deferred = std::mem::take(&mut *self.poll_slots.deferred());
        deferred.into_values().for_each(Waker::wake);
        if self.poll_slots.polling.load(Ordering::Acquire) > 0 {
            // The thread that wakes up for this empty task then takes over the timer driver.
            drop(self.runtime.spawn(async {}));
        }
    }

    /// Runs worker-internal work that would otherwise hold up the actors.
    pub fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.runtime.spawn(work)
    }

    /// Calls plugin code outside of a runner, on a thread that may block. The call waits while [`CALLS_MAX`] others are
    /// running. The timeout `limit` starts once the call has a slot. A call that times out is abandoned, and keeps its
    /// thread and slot until it returns.
    pub async fn call<T: Send + 'static>(
        &self,
        unit: UnitId,
        limit: Duration,
        code: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let slot = self.calls.acquire().await?;
        let usage = Arc::<ThreadUsage>::default();
        let shared_usage = usage.clone();
        let span = tracing::error_span!("connector", connector = unit.connector());
        let call = self.runtime.spawn_blocking(move || {
            let (_entered, _guard) = (span.entered(), shared_usage.begin());
            let result = panics::catch(code);
            drop(slot);
            result
        });
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(result)) => result.map_err(CallError::Panicked),
            Ok(Err(_)) => Err(CallError::Stopping),
            Err(_) => {
                usage.abandon(&self.zombies, Zombie::new(unit, Phase::Validate, limit));
                Err(CallError::TimedOut)
            }
        }
    }
}

/// The reason why a plugin call returned no result.
#[derive(Debug)]
pub enum CallError {
    /// No slot became free in time, or too many calls are already waiting.
    Busy,
    /// The call timed out.
    TimedOut,
    Panicked(Panic),
    /// The process is shutting down.
    Stopping,
}

/// Wraps a runner so that it cannot starve the others. In the usual case, when a thread is free, this costs three
/// atomic updates. If no thread is free and no poll returns within [`HANG_TIMEOUT`], the runners are considered hung,
/// and further runners are polled with `block_in_place`.
struct HangTolerant<F> {
    runner: F,
    poll_slots: Arc<PollSlots>,
    usage: Arc<ThreadUsage>,
    runtime: Handle,
    /// The latest waker from the runtime, and the wrapper built from it.
    wakers: Option<(Waker, Waker)>,
}

impl<F> HangTolerant<F> {
    fn id(&self) -> RunnerId {
        Arc::as_ptr(&self.usage).addr()
    }

    fn waker(&mut self, runtime_waker: &Waker) -> Waker {
        match &self.wakers {
            Some((cached, wrapper)) if cached.will_wake(runtime_waker) => wrapper.clone(),
            _ => {
                let (waker, runtime) = (runtime_waker.clone(), self.runtime.clone());
                let wrapper: Waker = Arc::new(StealableWaker { waker, runner: self.id(), runtime }).into();
                self.wakers = Some((runtime_waker.clone(), wrapper.clone()));
                wrapper
            }
        }
    }
}

thread_local! {
    /// Whether this thread belongs to the plugin runtime.
    static IS_RUNTIME_THREAD: Cell<bool> = const { Cell::new(false) };
    /// Whether this thread is currently polling a runner.
    static IS_POLLING: Cell<bool> = const { Cell::new(false) };
    /// The runner that this thread woke most recently since its last poll.
    static LAST_WOKEN_RUNNER: Cell<Option<RunnerId>> = const { Cell::new(None) };
}

/// Identifies a runner by the address of its [`ThreadUsage`].
type RunnerId = usize;

/// A waker that lets other threads steal the woken runner if its own thread might never poll it.
///
/// A tokio task woken by a runtime thread goes into that thread's LIFO slot, from which other threads cannot steal.
/// Spawning another tokio task displaces it. There are two cases:
///
/// - The thread is polling a runner. That poll may never return, so the woken runner is displaced immediately.
/// - A timer or I/O caused the wakeup. The woken runner is normally polled next on the same thread, so it is displaced
///   only if another runner is polled first.
///
/// Always displacing it would wake another thread for every record, which took most of the CPU time of a slow source.
struct StealableWaker {
    waker: Waker,
    runner: RunnerId,
    runtime: Handle,
}

impl Wake for StealableWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.waker.wake_by_ref();
        match IS_RUNTIME_THREAD.get() {
            true if IS_POLLING.get() => flush_lifo_slot(&self.runtime),
            true => LAST_WOKEN_RUNNER.set(Some(self.runner)),
            false => {}
        }
    }
}

/// Displaces the task in this thread's LIFO slot, so that other threads can steal it.
fn flush_lifo_slot(runtime: &Handle) {
    drop(runtime.spawn(async {}));
}

/// Tracks whether a runner is currently occupying a thread and whether it was abandoned. A thread occupied by an
/// abandoned runner is a zombie until the code returns.
#[derive(Default)]
struct ThreadUsage(Mutex<ThreadUsageState>);

#[derive(Default)]
struct ThreadUsageState {
    is_occupied: bool,
    abandoned: Option<(Zombies, Zombie)>,
    /// Set while an abandoned runner occupies a thread.
    entry: Option<ZombieEntry>,
}

impl ThreadUsage {
    fn set(&self, change: impl FnOnce(&mut ThreadUsageState)) {
        let mut state = self.0.lock();
        change(&mut state);
        match (state.is_occupied, &state.abandoned, &state.entry) {
            (true, Some((zombies, zombie)), None) => state.entry = Some(zombies.add(zombie.clone())),
            (false, _, Some(_)) => state.entry = None,
            _ => {}
        }
    }

    /// Marks the runner as abandoned.
    fn abandon(&self, zombies: &Zombies, zombie: Zombie) {
        self.set(|state| state.abandoned = Some((zombies.clone(), zombie)));
    }

    /// Marks the thread as occupied until the returned guard is dropped.
    fn begin(&self) -> ThreadUsageGuard<'_> {
        self.set(|state| state.is_occupied = true);
        ThreadUsageGuard(self)
    }
}

struct ThreadUsageGuard<'a>(&'a ThreadUsage);

impl Drop for ThreadUsageGuard<'_> {
    fn drop(&mut self) {
        self.0.set(|state| state.is_occupied = false);
    }
}

impl<F: Future + Unpin> Future for HangTolerant<F> {
    type Output = F::Output;
    fn poll(mut self: Pin<&mut Self>, context: &mut TaskContext<'_>) -> Poll<F::Output> {
        let usage = self.usage.clone();
        let _guard = usage.begin();
        let waker = self.waker(context.waker());
        let mut context = TaskContext::from_waker(&waker);
        if LAST_WOKEN_RUNNER.take().is_some_and(|woken| woken != self.id()) {
            flush_lifo_slot(&self.runtime);
        }
        IS_POLLING.set(true);
        let poll = match self.poll_slots.enter() {
            PollMode::Direct => Pin::new(&mut self.runner).poll(&mut context),
            PollMode::BlockInPlace => block_in_place(|| Pin::new(&mut self.runner).poll(&mut context)),
        };
        IS_POLLING.set(false);
        if poll.is_pending() && !coop::has_budget_remaining() {
            self.poll_slots.deferred().insert(self.id(), waker);
        }
        self.poll_slots.leave();
        poll
    }
}

/// The result of a runner.
pub type RunnerResult = Result<(), Failure>;

/// A handle to a started runner.
pub struct RunnerHandle {
    /// Set for a non-blocking runner, which can be aborted at its next await point. A blocking one cannot be stopped
    /// from outside.
    abort: Option<Abort>,
    usage: Arc<ThreadUsage>,
    zombies: Zombies,
}

enum Abort {
    Task(JoinHandle<()>),
    Thread(AbortHandle),
}

impl RunnerHandle {
    /// Abandons a runner that does not stop. Its channels must already be closed. Any thread that its code still
    /// occupies is reported as `zombie`.
    pub fn abandon(&self, zombie: Zombie) {
        match &self.abort {
            Some(Abort::Task(task)) => task.abort(),
            Some(Abort::Thread(future)) => future.abort(),
            None => {}
        }
        self.usage.abandon(&self.zombies, zombie);
    }
}

/// Where a runner is polled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Threading {
    /// On the threads of the runtime.
    Shared,
    /// On its own thread, although it does not block. The allocator keeps free memory for each thread, so a runner with
    /// large batches would otherwise leave that much on every thread of the runtime.
    Dedicated,
    /// On its own thread, which its plugin blocks.
    Blocking,
}

impl Threading {
    pub fn new(is_blocking: bool, has_large_batches: bool) -> Threading {
        match (is_blocking, has_large_batches) {
            (true, _) => Threading::Blocking,
            (false, true) => Threading::Dedicated,
            (false, false) => Threading::Shared,
        }
    }
}

/// Starts `future` as a runner. If it gets its own thread, that is called `name`. `on_exit` is called once, on the
/// runner's thread, unless the runner is abandoned.
pub fn start(
    executor: &PluginExecutor,
    threading: Threading,
    name: &str,
    phase: Arc<PhaseCell>,
    future: impl Future<Output = RunnerResult> + Send + 'static,
    on_exit: impl FnOnce(RunnerResult) + Send + 'static,
) -> std::io::Result<RunnerHandle> {
    let span = tracing::Span::current();
    let (usage, zombies) = (Arc::<ThreadUsage>::default(), executor.zombies.clone());
    let guarded = async move {
        let result = match Caught(Box::pin(future)).await {
            Ok(result) => result,
            Err(panic) => Err(panic_failure(panic, &phase)),
        };
        on_exit(result);
    };
    if threading == Threading::Shared {
        let wrapped = HangTolerant {
            runner: Box::pin(guarded.instrument(span)),
            poll_slots: executor.poll_slots.clone(),
            usage: usage.clone(),
            runtime: executor.runtime.clone(),
            wakers: None,
        };
        // The future is boxed, because tokio rounds each task allocation up to a multiple of 128 bytes, and there may
        // be thousands of runners.
        let task = executor.runtime.spawn(Box::pin(wrapped));
        return Ok(RunnerHandle { abort: Some(Abort::Task(task)), usage, zombies });
    }
    let (abort, registration) = AbortHandle::new_pair();
    let (runtime, shared_usage) = (executor.runtime.clone(), usage.clone());
    let reserved = executor.thread_budget.reserve(1)?;
    // Linux shows the first 15 bytes of the name.
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let _reserved = reserved;
        let mut runner = pin!(guarded.instrument(span));
        let run = || {
            if threading == Threading::Blocking {
                let _guard = shared_usage.begin();
                return runtime.block_on(runner);
            }

            // A runner that is awaiting can be aborted, so it is no zombie.
            let tracked = poll_fn(|context| {
                let _guard = shared_usage.begin();
                runner.as_mut().poll(context)
            });
            _ = runtime.block_on(Abortable::new(tracked, registration));
        };
        let _ = std::panic::catch_unwind(AssertUnwindSafe(run));
    })?;
    let abort = (threading == Threading::Dedicated).then_some(Abort::Thread(abort));
    Ok(RunnerHandle { abort, usage, zombies })
}

/// Converts a panic into the runner's failure, unless the runner had already failed.
pub fn panic_failure(panic: Panic, phase: &PhaseCell) -> Failure {
    // The hook has logged the panic, and the earlier failure is the root cause.
    if let Some(earlier_failure) = phase.failure() {
        return earlier_failure;
    }
    let (current_phase, _) = phase.current();
    // The callback has ended, so the remaining cleanup must not count towards its timeout.
    phase.enter(Phase::Idle);
    // A panic outside of a callback is a bug in the runtime. It is attributed to the current phase, or to `Configure`
    // when idle.
    panic.into_failure(if current_phase == Phase::Idle { Phase::Configure } else { current_phase })
}

#[cfg(test)]
mod tests {
    use std::mem::ManuallyDrop;
    use std::sync::mpsc;

    use futures_util::{FutureExt, future};

    use super::*;

    fn unit() -> UnitId {
        UnitId::Connector("c".into())
    }

    fn zombie() -> Zombie {
        Zombie::new(unit(), Phase::Put, Duration::ZERO)
    }

    #[test]
    fn hung_or_panicking_calls_fail_and_are_bounded() {
        // Do not drop the runtime implicitly. If the test fails, that would block on the hung calls.
        let runtime = ManuallyDrop::new(plugin_tokio_runtime().unwrap());
        let executor = PluginExecutor::new(runtime.handle().clone(), Metrics::new());
        let call = |limit, code: fn() -> u8| runtime.block_on(executor.call(unit(), limit, code));
        let long = Duration::from_secs(60);
        assert!(matches!(call(long, || 7), Ok(7)));
        assert!(matches!(call(long, || panic!("no")), Err(CallError::Panicked(panic)) if panic.message == "no"));
        assert_eq!(executor.zombies.count(), 0);
        for hung_calls in 1..=CALLS_MAX {
            let hang = || loop {
                thread::park();
            };
            assert!(matches!(call(Duration::from_millis(1), hang), Err(CallError::TimedOut)));
            let deadline = Instant::now() + Duration::from_secs(20);
            // The call may only start after its timeout has elapsed.
            while executor.zombies.count() < hung_calls {
                assert!(Instant::now() < deadline, "the hung call was not counted as a zombie");
                thread::yield_now();
            }
        }
        let oldest = executor.zombies.oldest(1);
        assert_eq!((&oldest[0].unit, oldest[0].phase), (&unit(), Phase::Validate));
        let one_more =
            async { tokio::time::timeout(Duration::from_millis(1), executor.call(unit(), long, || 7)).await };
        assert!(runtime.block_on(one_more).is_err(), "the call must wait for a slot");
        ManuallyDrop::into_inner(runtime).shutdown_background();
    }

    #[test]
    fn calls_above_concurrency_limit_wait() {
        let runtime = plugin_tokio_runtime().unwrap();
        let executor = PluginExecutor::new(runtime.handle().clone(), Metrics::new());
        let (returns, returned) = mpsc::channel::<()>();
        let returned = Arc::new(Mutex::new(returned));
        let long = Duration::from_secs(60);
        let calls: Vec<_> = (0..3 * CALLS_MAX)
            .map(|_| {
                let returned = returned.clone();
                let wait = move || returned.lock().recv().unwrap();
                let executor = executor.clone();
                runtime.spawn(async move { executor.call(unit(), long, wait).await })
            })
            .collect();
        // No call returns until all are running or waiting.
        let deadline = Instant::now() + Duration::from_secs(20);
        while executor.calls.waiting.available_permits() > CALLS_WAITING_MAX - 2 * CALLS_MAX {
            assert!(Instant::now() < deadline, "the excess calls are not waiting");
            thread::yield_now();
        }
        for _ in &calls {
            returns.send(()).unwrap();
        }
        for call in calls {
            assert!(runtime.block_on(call).unwrap().is_ok());
        }
        assert_eq!(executor.calls.waiting.available_permits(), CALLS_WAITING_MAX);
        runtime.shutdown_background();
    }

    #[tokio::test(start_paused = true)]
    async fn call_queue_length_and_wait_time_are_bounded() {
        let slots = CallSlots::new();
        let taken: Vec<_> = future::join_all((0..CALLS_MAX).map(|_| slots.acquire())).await;
        assert!(taken.iter().all(Result::is_ok));
        let started_at = tokio::time::Instant::now();
        let waits = future::join_all((0..CALLS_WAITING_MAX).map(|_| slots.acquire()));
        let one_more = async {
            // Polled after all waiting calls.
            assert!(matches!(slots.acquire().await, Err(CallError::Busy)));
            assert_eq!(started_at.elapsed(), Duration::ZERO, "the call is rejected immediately");
        };
        let (waited, ()) = future::join(waits, one_more).await;
        assert!(waited.iter().all(|slot| matches!(slot, Err(CallError::Busy))));
        assert_eq!(started_at.elapsed(), CALL_SLOT_TIMEOUT);
        drop(taken);
        assert!(slots.acquire().await.is_ok());
    }

    #[test]
    fn threads_are_replaced_only_if_no_poll_returns() {
        let poll_slots = PollSlots::new(2);
        assert_eq!([(); 3].map(|()| poll_slots.try_enter()), [Some(PollMode::Direct), Some(PollMode::Direct), None]);
        assert_eq!(poll_slots.enter(), PollMode::BlockInPlace, "both runners hang");
        assert_eq!(
            [(); 2].map(|()| poll_slots.try_enter()),
            [Some(PollMode::BlockInPlace), None],
            "only two extra slots are added"
        );
        assert_eq!(poll_slots.enter(), PollMode::BlockInPlace, "the extra runners hang too");
        for _ in 0..4 {
            poll_slots.leave();
        }
        assert_eq!(
            [(); 3].map(|()| poll_slots.try_enter()),
            [Some(PollMode::Direct), Some(PollMode::BlockInPlace), None],
            "one runner is still hung"
        );
        for _ in 0..3 {
            poll_slots.leave();
        }
        assert_eq!([(); 3].map(|()| poll_slots.try_enter()), [Some(PollMode::Direct), Some(PollMode::Direct), None]);
    }

    #[test]
    fn busy_runners_are_not_considered_hung() {
        let started_at = Instant::now();
        let mut detector = HangDetector { since: started_at, returns: 7 };
        for step in 1..20 {
            assert!(!detector.is_hung(started_at + HANG_TIMEOUT / 2 * step, 7 + step as usize));
        }
        // The count of returned polls stays at its last value from here on.
        assert!(!detector.is_hung(started_at + HANG_TIMEOUT / 2 * 20, 26));
        assert!(detector.is_hung(started_at + HANG_TIMEOUT / 2 * 21, 26));
    }

    #[test]
    fn panic_fails_runner() {
        panics::install_panic_hook();
        let runtime = plugin_tokio_runtime().unwrap();
        let executor = PluginExecutor::new(runtime.handle().clone(), Metrics::new());
        for threading in [Threading::Shared, Threading::Dedicated, Threading::Blocking] {
            let (result_sender, ended) = mpsc::channel();
            let phase = Arc::<PhaseCell>::default();
            phase.enter(Phase::Put);
            let panics = Box::pin(async { panic!("on purpose") });
            super::start(&executor, threading, "pump", phase, panics, move |end| result_sender.send(end).unwrap())
                .unwrap();
            let end: RunnerResult = ended.recv_timeout(Duration::from_secs(20)).expect("the runner reports its end");
            let failure = end.unwrap_err();
            assert_eq!(failure.phase, Phase::Put);
            assert!(failure.message.contains("on purpose") && failure.backtrace.is_some(), "{failure:?}");
        }
        runtime.shutdown_background();
    }

    #[test]
    fn undeclared_blocking_does_not_starve_other_runners() {
        let runtime = plugin_tokio_runtime().unwrap();
        let executor = PluginExecutor::new(runtime.handle().clone(), Metrics::new());
        let start = |future: Pin<Box<dyn Future<Output = RunnerResult> + Send>>,
                     ended: Box<dyn FnOnce(RunnerResult) + Send>| {
            super::start(&executor, Threading::Shared, "pump", Arc::default(), future, ended).unwrap()
        };
        for _ in 0..50 {
            start(Box::pin(async { hang() }), Box::new(|_| unreachable!("the runner hangs")));
        }
        let (result_sender, ended) = mpsc::channel();
        for _ in 0..50 {
            let result_sender = result_sender.clone();
            let waits = async {
                // Timers must keep working too.
                let waited = tokio::time::timeout(Duration::from_millis(1), std::future::pending::<()>()).await;
                assert!(waited.is_err());
                Ok(())
            };
            start(Box::pin(waits), Box::new(move |end| result_sender.send(end).unwrap()));
        }
        for _ in 0..50 {
            assert_eq!(ended.recv_timeout(Duration::from_secs(20)), Ok(Ok(())));
        }
        runtime.shutdown_background();
    }

    #[test]
    fn hung_runner_does_not_block_runners_it_woke() {
        // Repeat, because a runner that is woken just before it yields stays on its own thread and does not exercise
        // this case.
        for _ in 0..10 {
            wake_and_hang(|executor, wakes| {
                let hangs = Box::pin(async move {
                    wakes.notify_one();
                    hang()
                });
                super::start(executor, Threading::Shared, "pump", Arc::default(), hangs, |_| {
                    unreachable!("the runner hangs")
                })
                .unwrap();
            });
        }
    }

    #[test]
    fn woken_runner_is_not_blocked_by_runner_polled_first() {
        for _ in 0..10 {
            wake_and_hang(|executor, wakes| {
                let (poll_slots, runtime) = (executor.poll_slots.clone(), executor.runtime.clone());
                let runner = Box::pin(async { hang() });
                let hangs = HangTolerant { runner, poll_slots, usage: Arc::default(), runtime, wakers: None };
                executor.runtime.spawn(async move {
                    wakes.notify_one();
                    drop(hangs.await);
                });
            });
        }
    }

    #[test]
    fn hung_runner_woken_by_timer_does_not_block_other_timers() {
        let hangs = async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            hang()
        };
        assert_finishes_next_to(hangs, |_| async { tokio::time::sleep(Duration::from_millis(200)).await });
    }

    #[test]
    fn deferred_runner_is_not_blocked_by_hung_successor() {
        assert_finishes_next_to(std::future::pending(), |executor| async move {
            while coop::has_budget_remaining() {
                coop::consume_budget().await;
            }
            // This becomes the next task on this thread.
            super::start(&executor, Threading::Shared, "pump", Arc::default(), async { hang() }, |_| {}).unwrap();
            coop::consume_budget().await;
        });
    }

    /// Starts two runners and calls `rescue_stuck_runners`, as the worker does, until the second one finishes.
    fn assert_finishes_next_to<F: Future<Output = ()> + Send + 'static>(
        neighbour: impl Future<Output = RunnerResult> + Send + 'static,
        runner: impl FnOnce(PluginExecutor) -> F,
    ) {
        let runtime = plugin_tokio_runtime().unwrap();
        let executor = PluginExecutor::new(runtime.handle().clone(), Metrics::new());
        let (result_sender, ended) = mpsc::channel();
        super::start(&executor, Threading::Shared, "pump", Arc::default(), neighbour, |_| {}).unwrap();
        let runner = runner(executor.clone()).map(Ok);
        super::start(&executor, Threading::Shared, "pump", Arc::default(), runner, move |end| {
            result_sender.send(end).unwrap()
        })
        .unwrap();
        let end = (0..200).find_map(|_| {
            executor.rescue_stuck_runners();
            ended.recv_timeout(Duration::from_millis(100)).ok()
        });
        runtime.shutdown_background();
        assert_eq!(end, Some(Ok(())));
    }

    fn hang() -> RunnerResult {
        loop {
            thread::park();
        }
    }

    /// Starts a waiting runner, and then calls `start` to spawn a task that wakes it and hangs.
    fn wake_and_hang(start: impl FnOnce(&PluginExecutor, Arc<tokio::sync::Notify>)) {
        let runtime = plugin_tokio_runtime().unwrap();
        let executor = PluginExecutor::new(runtime.handle().clone(), Metrics::new());
        let wakes = Arc::new(tokio::sync::Notify::new());
        let woken = wakes.clone();
        let (result_sender, ended) = mpsc::channel();
        let (waits, waiting) = mpsc::channel();
        let waiter = Box::pin(async move {
            let mut notified = std::pin::pin!(woken.notified());
            notified.as_mut().enable();
            waits.send(()).unwrap();
            notified.await;
            Ok(())
        });
        super::start(&executor, Threading::Shared, "pump", Arc::default(), waiter, move |end| {
            result_sender.send(end).unwrap()
        })
        .unwrap();
        waiting.recv_timeout(Duration::from_secs(20)).unwrap();
        start(&executor, wakes);
        let end = ended.recv_timeout(Duration::from_secs(20));
        runtime.shutdown_background();
        assert_eq!(end, Ok(Ok(())));
    }

    #[test]
    fn thread_of_abandoned_runner_is_zombie_until_it_returns() {
        let runtime = plugin_tokio_runtime().unwrap();
        let executor = PluginExecutor::new(runtime.handle().clone(), Metrics::new());
        for threading in [Threading::Shared, Threading::Dedicated, Threading::Blocking] {
            let zombies = || executor.zombies.count();
            let (enters, entered) = mpsc::channel();
            let (returns, returned) = mpsc::channel::<()>();
            let stuck = Box::pin(async move {
                enters.send(()).unwrap();
                // Blocks the thread, whether or not the runner is declared as blocking.
                let _ = returned.recv();
                Ok(())
            });
            let runner = super::start(&executor, threading, "pump", Arc::default(), stuck, |_| {}).unwrap();
            entered.recv_timeout(Duration::from_secs(20)).unwrap();
            assert_eq!(zombies(), 0);
            runner.abandon(zombie());
            assert_eq!(zombies(), 1, "{threading:?}");
            runner.abandon(zombie());
            assert_eq!(zombies(), 1);
            returns.send(()).unwrap();
            let deadline = std::time::Instant::now() + Duration::from_secs(20);
            while zombies() > 0 {
                assert!(std::time::Instant::now() < deadline, "the zombie was never removed");
                thread::yield_now();
            }
        }
        // A runner that is awaiting occupies no thread.
        let waits = Box::pin(std::future::pending());
        let runner = super::start(&executor, Threading::Shared, "pump", Arc::default(), waits, |_| {}).unwrap();
        runner.abandon(zombie());
        let Some(Abort::Task(ended)) = runner.abort else { panic!("the runner has no task") };
        assert!(runtime.block_on(ended).unwrap_err().is_cancelled());
        assert_eq!(executor.zombies.count(), 0);
        runtime.shutdown_background();
    }

    #[test]
    fn dedicated_runner_has_its_own_thread_and_can_be_aborted() {
        let runtime = plugin_tokio_runtime().unwrap();
        let executor = PluginExecutor::new(runtime.handle().clone(), Metrics::new());
        let (sender, names) = mpsc::channel();
        let waits = async move {
            sender.send(thread::current().name().map(str::to_owned)).unwrap();
            future::pending().await
        };

        let runner = super::start(&executor, Threading::Dedicated, "own", Arc::default(), waits, |_| {}).unwrap();
        assert_eq!(names.recv_timeout(Duration::from_secs(20)).unwrap().as_deref(), Some("own"));

        while runner.usage.0.lock().is_occupied {
            thread::yield_now();
        }
        runner.abandon(zombie());
        assert_eq!(executor.zombies.count(), 0);
        assert_eq!(names.recv_timeout(Duration::from_secs(20)), Err(mpsc::RecvTimeoutError::Disconnected));
        runtime.shutdown_background();
    }
}
