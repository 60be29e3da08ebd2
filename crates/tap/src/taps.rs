//! Holds the taps of one worker, with their samples and their limits.

use std::any::Any;
use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::{Step, Trace};

/// The number of records per second that each task samples.
const SAMPLES_PER_SECOND: u32 = 5;

/// How long a tap stays open after the last poll.
const EXPIRY: Duration = Duration::from_secs(10);

/// The number of samples that a connector's tap holds on one worker. Older ones are dropped.
const SAMPLES_MAX: usize = 100;

/// How long clients do not see a record that has passed a sink's chain, because the task may still reject it.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The taps of all connectors on a worker. A tap exists as long as it is open or has a task.
#[derive(Debug, Default)]
pub struct Taps(Mutex<HashMap<String, Weak<ConnectorTap>>>);

/// The tap of one connector on this worker. It stays open when the tasks restart.
#[derive(Debug, Default)]
pub struct ConnectorTap {
    /// The records per second that each task samples. It is 0 while the tap is closed, and changes only under the lock.
    rate: AtomicU32,
    rate_changed: Notify,
    state: Mutex<ConnectorState>,
}

#[derive(Debug, Default)]
struct ConnectorState {
    expires_at: Option<Instant>,
    samples: VecDeque<Arc<Sample>>,
    last_sequence: u64,
    tasks: Vec<Weak<Task>>,
}

/// The trace of a record that a task processed.
#[derive(Debug)]
pub struct Sample {
    /// Microseconds since the Unix epoch, adjusted so that each sample in a tap's buffer has a greater value than the
    /// one before. Unlike a counter, it remains a valid cursor after the worker restarts.
    pub sequence: u64,
    pub task: u32,
    pub trace: Trace,
    /// Until this time, the task's verdict may still replace the sample.
    settles_at: Option<Instant>,
    _guard: Option<SampleGuard>,
}

/// A value that must live as long as a task's samples.
type SampleGuard = Arc<dyn Any + Send + Sync>;

/// The side of a tap that one run of a task uses. Cheap to clone.
#[derive(Debug, Clone)]
pub struct TaskTap(Arc<Task>);

#[derive(Debug)]
struct Task {
    connector: Arc<ConnectorTap>,
    number: u32,
    /// Boxed because most tasks are never tapped and reject nothing.
    state: Mutex<Option<Box<TaskState>>>,
    filter_listener: OnceLock<FilterListener>,
    sample_guard: OnceLock<SampleGuard>,
}

/// Receives the index of a transformation and a number of records that it has dropped.
struct FilterListener(Box<dyn Fn(usize, u64) + Send + Sync>);

impl fmt::Debug for FilterListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FilterListener")
    }
}

#[derive(Debug, Default)]
struct TaskState {
    samples: Quota,
    /// Limits the rejected records that are shown although they were not sampled.
    rejections: Quota,
    last_rejected: Option<Arc<Sample>>,
}

/// Counts events within one second.
#[derive(Debug, Default)]
struct Quota {
    ends_at: Option<Instant>,
    used: u32,
}

impl Quota {
    fn is_available(&mut self, per_second: u32) -> bool {
        let now = Instant::now();
        if self.ends_at.is_none_or(|ends_at| ends_at <= now) {
            *self = Quota { ends_at: Some(now + Duration::from_secs(1)), used: 0 };
        }
        self.used < per_second
    }

    fn take(&mut self, per_second: u32) -> bool {
        let is_available = self.is_available(per_second);
        self.used += u32::from(is_available);
        is_available
    }
}

impl Taps {
    /// Adds a task to its connector's tap. Its last rejected record is kept until the handle and its clones are dropped.
    pub fn register(&self, connector: &str, task: u32) -> TaskTap {
        self.connector(connector).add_task(task)
    }

    /// Opens a connector's tap, or keeps it open for another ten seconds. Must be called on a tokio runtime.
    pub fn poll(&self, connector: &str) -> Arc<ConnectorTap> {
        let tap = self.connector(connector);
        let mut state = tap.state.lock();
        if state.expires_at.replace(Instant::now() + EXPIRY).is_none() {
            tap.set_rate(SAMPLES_PER_SECOND);
            tokio::spawn(tap.clone().close_when_expired().boxed());
        }
        drop(state);
        tap
    }

    fn connector(&self, name: &str) -> Arc<ConnectorTap> {
        let mut taps = self.0.lock();
        if let Some(tap) = taps.get(name).and_then(Weak::upgrade) {
            return tap;
        }
        // Remove unused entries only before the map would grow, so that starting a task does not scan all connectors.
        if taps.len() == taps.capacity() {
            taps.retain(|_, tap| tap.strong_count() > 0);
        }
        let tap = Arc::<ConnectorTap>::default();
        taps.insert(name.to_owned(), Arc::downgrade(&tap));
        tap
    }
}

impl ConnectorTap {
    /// Returns the samples with a sequence greater than `cursor`, oldest first.
    pub fn samples_after(&self, cursor: u64) -> Vec<Arc<Sample>> {
        self.state.lock().samples.iter().filter(|sample| sample.sequence > cursor).cloned().collect()
    }

    /// Like [`ConnectorTap::samples_after`], but ends before the first record that a sink task may be about to reject.
    pub fn settled_samples_after(&self, cursor: u64) -> Vec<Arc<Sample>> {
        let mut samples = self.samples_after(cursor);

        // Hold back at most half of the buffer. With many tasks, samples would otherwise be dropped before they settle.
        let (now, first_held) = (Instant::now(), samples.len().saturating_sub(SAMPLES_MAX / 2));
        let is_unsettled = |index: &usize| samples[*index].settles_at.is_some_and(|settles_at| now < settles_at);
        let end = (first_held..samples.len()).find(is_unsettled).unwrap_or(samples.len());

        samples.truncate(end);
        samples
    }

    /// Returns the last rejected record of each task that has one.
    pub fn last_rejected(&self) -> Vec<Arc<Sample>> {
        let tasks: Vec<_> = self.state.lock().tasks.iter().filter_map(Weak::upgrade).collect();
        tasks.iter().filter_map(|task| task.state.lock().as_ref()?.last_rejected.clone()).collect()
    }

    fn add_task(self: Arc<Self>, number: u32) -> TaskTap {
        let task = Arc::new(Task {
            connector: self.clone(),
            number,
            state: Mutex::default(),
            filter_listener: OnceLock::new(),
            sample_guard: OnceLock::new(),
        });
        let tasks = &mut self.state.lock().tasks;
        tasks.retain(|task| task.strong_count() > 0);
        tasks.push(Arc::downgrade(&task));
        TaskTap(task)
    }

    fn set_rate(&self, rate: u32) {
        self.rate.store(rate, Ordering::Release);
        self.rate_changed.notify_waiters();
    }

    async fn close_when_expired(self: Arc<Self>) {
        while let Some(expires_at) = self.close_if_expired() {
            sleep_until(expires_at).await;
        }
    }

    /// Returns when the tap expires, or `None` if it is closed now.
    fn close_if_expired(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        if state.expires_at.take_if(|expires_at| *expires_at <= Instant::now()).is_some() {
            self.set_rate(0);
            state.samples = VecDeque::new();
        }
        state.expires_at
    }

    /// If a sink task has rejected a record that was sampled, removes that sample and returns its complete trace.
    fn complete_sample(&self, task: u32, rejection: &Trace) -> Option<Trace> {
        let [verdict @ (Step::Task, _)] = &rejection.steps[..] else { return None };
        let is_same_record = |sample: &Arc<Sample>| {
            sample.task == task && sample.trace.has_same_input(rejection) && sample.trace.awaits_task()
        };

        // A task that reads a batch again may have sampled the record more than once.
        let samples = &mut self.state.lock().samples;
        let mut trace = samples.iter().rfind(|sample| is_same_record(sample))?.trace.clone();
        samples.retain(|sample| !is_same_record(sample));

        trace.steps.push(verdict.clone());
        Some(trace)
    }

    /// Creates a sample. It is added to the buffer if `is_shown` is set and the tap is open.
    fn add(&self, task: &Task, trace: Trace, is_shown: bool) -> Arc<Sample> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
        let settles_at = trace.awaits_task().then(|| Instant::now() + SETTLE_TIME);
        let ConnectorState { samples, last_sequence, .. } = &mut *self.state.lock();
        *last_sequence = now.max(*last_sequence + 1);
        let _guard = task.sample_guard.get().cloned();
        let sample = Arc::new(Sample { sequence: *last_sequence, task: task.number, trace, settles_at, _guard });
        if is_shown && self.rate.load(Ordering::Relaxed) > 0 {
            if samples.len() == SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back(sample.clone());
        }
        sample
    }
}

impl TaskTap {
    /// Keeps `guard` alive as long as any sample of this task. Samples outlive their task, and so must the secrets that
    /// are redacted from them.
    pub fn with_sample_guard(self, guard: impl Any + Send + Sync) -> TaskTap {
        self.0.sample_guard.get_or_init(|| Arc::new(guard));
        self
    }

    /// Sets the function that [`TaskTap::report_filtered`] calls for each transformation. Later calls are ignored.
    pub fn set_filter_listener(&self, listener: impl Fn(usize, u64) + Send + Sync + 'static) {
        _ = self.0.filter_listener.set(FilterListener(Box::new(listener)));
    }

    /// Reports how many records each transformation of a chain in another process has dropped, even while the tap is
    /// closed.
    pub fn report_filtered(&self, counts: &[u32]) {
        if let Some(FilterListener(listener)) = self.0.filter_listener.get() {
            (0..).zip(counts).for_each(|(index, count)| listener(index, u64::from(*count)));
        }
    }

    /// Returns a tap for a dry run. It belongs to no worker, is always open, and samples every record.
    pub fn for_every_record() -> TaskTap {
        Arc::new(ConnectorTap { rate: u32::MAX.into(), ..ConnectorTap::default() }).add_task(0)
    }

    /// Returns the number of records per second to sample, which is 0 while the tap is closed.
    #[inline]
    pub fn rate(&self) -> u32 {
        self.0.connector.rate.load(Ordering::Acquire)
    }

    /// Waits until the rate differs from `known`, and returns it. This is for a chain in another process.
    pub async fn wait_for_rate_change(&self, known: u32) -> u32 {
        loop {
            let changed = self.0.connector.rate_changed.notified();
            match self.rate() {
                rate if rate == known => changed.await,
                rate => return rate,
            }
        }
    }

    /// Returns whether the next record would be sampled. While the tap is closed, this only reads a flag.
    #[inline]
    pub fn wants_sample(&self) -> bool {
        let rate = self.rate();
        rate > 0 && self.0.state.lock().get_or_insert_default().samples.is_available(rate)
    }

    /// Like [`TaskTap::wants_sample`], but counts the record against the rate.
    #[inline]
    pub fn begin_sample(&self) -> bool {
        let rate = self.rate();
        rate > 0 && self.0.state.lock().get_or_insert_default().samples.take(rate)
    }

    /// Adds the trace of a sampled record.
    pub fn add_sample(&self, trace: Trace) {
        let sample = self.0.connector.add(&self.0, trace, true);
        if sample.trace.is_rejected() {
            self.0.state.lock().get_or_insert_default().last_rejected = Some(sample);
        }
    }

    /// Adds a record that was rejected without being sampled. An open tap shows these at the same rate as samples. If a
    /// sink task rejects a record that was sampled in the chain, the rejection becomes the last step of that sample.
    pub fn add_rejection(&self, trace: Trace) {
        if self.rate() > 0
            && let Some(complete) = self.0.connector.complete_sample(self.0.number, &trace)
        {
            return self.add_sample(complete);
        }

        let (rate, mut state) = (self.rate(), self.0.state.lock());
        let state = state.get_or_insert_default();
        let is_shown = rate > 0 && state.rejections.take(rate);
        state.last_rejected = Some(self.0.connector.add(&self.0, trace, is_shown));
    }

    /// Removes and returns the newest trace. This is for a dry run.
    pub fn take_trace(&self) -> Option<Trace> {
        let sample = self.0.connector.state.lock().samples.pop_back()?;
        Some(sample.trace.clone())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::Snapshot;

    fn passed(offset: i64) -> Trace {
        Trace::new(Snapshot::at_position("orders", 0, offset))
    }

    fn rejected(offset: i64) -> Trace {
        let mut trace = passed(offset);
        trace.reject(Step::Converter, "not JSON");
        trace
    }

    fn offsets(samples: &[Arc<Sample>]) -> Vec<i64> {
        samples.iter().filter_map(|sample| sample.trace.input.record.kafka_offset).collect()
    }

    #[test]
    fn closed_tap_does_not_touch_the_state_of_a_task() {
        let task = Taps::default().register("a", 0);

        assert!(!task.wants_sample());
        assert!(!task.begin_sample());
        assert!(task.0.state.lock().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn each_task_samples_five_records_per_second_while_the_tap_is_open() {
        let taps = Taps::default();
        let [first, second, other] = [("a", 0), ("a", 1), ("b", 0)].map(|(name, task)| taps.register(name, task));
        let sampled = |task: &TaskTap| (0..100).filter(|_| task.begin_sample()).count();
        assert_eq!(sampled(&first), 0);
        taps.poll("a");
        assert!(first.wants_sample());
        assert_eq!([&first, &second, &other].map(sampled), [5, 5, 0]);
        sleep(Duration::from_millis(999)).await;
        assert!(!first.wants_sample());
        sleep(Duration::from_millis(1)).await;
        assert_eq!(sampled(&first), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn tap_closes_and_forgets_its_samples_ten_seconds_after_the_last_poll() {
        let taps = Taps::default();
        taps.poll("a");
        let task = taps.register("a", 0);
        task.add_sample(passed(1));
        sleep(Duration::from_secs(9)).await;
        let (tap, polled_at) = (taps.poll("a"), Instant::now());
        assert_eq!(offsets(&tap.samples_after(0)), [1]);
        assert_eq!(task.wait_for_rate_change(SAMPLES_PER_SECOND).await, 0);
        assert_eq!(polled_at.elapsed(), EXPIRY);
        task.add_sample(passed(2));
        assert!(taps.poll("a").samples_after(0).is_empty() && task.wants_sample());
    }

    #[tokio::test]
    async fn oldest_samples_are_dropped_and_cursor_skips_those_already_read() {
        let taps = Taps::default();
        let (tap, task) = (taps.poll("a"), taps.register("a", 0));
        (0..150).for_each(|offset| task.add_sample(passed(offset)));
        let samples = tap.samples_after(0);
        assert_eq!(offsets(&samples), Vec::from_iter(50..150));
        assert_eq!(offsets(&tap.samples_after(samples[97].sequence)), [148, 149]);
    }

    #[tokio::test(start_paused = true)]
    async fn last_rejected_record_is_kept_while_the_tap_is_closed() {
        let taps = Taps::default();
        let task = taps.register("a", 0);
        (0..3).for_each(|offset| task.add_rejection(rejected(offset)));
        let tap = taps.poll("a");
        assert_eq!((offsets(&tap.last_rejected()), offsets(&tap.samples_after(0))), (vec![2], vec![]));
        (10..20).for_each(|offset| task.add_rejection(rejected(offset)));
        assert_eq!((offsets(&tap.last_rejected()), offsets(&tap.samples_after(0))), (vec![19], (10..15).collect()));
        task.add_sample(rejected(20));
        task.add_sample(passed(21));
        assert_eq!(offsets(&tap.last_rejected()), [20]);
        drop(task);
        assert!(tap.last_rejected().is_empty());
    }

    fn converted(offset: i64) -> Trace {
        let mut trace = passed(offset);
        trace.pass(Step::Converter, Snapshot::without_content("orders"));
        trace
    }

    fn rejected_by_task(offset: i64) -> Trace {
        let mut trace = passed(offset);
        trace.reject(Step::Task, "too long");
        trace
    }

    #[tokio::test(start_paused = true)]
    async fn record_that_the_task_rejects_has_one_sample_with_all_its_steps() {
        let taps = Taps::default();
        let (tap, task) = (taps.poll("a"), taps.register("a", 0));

        for offset in [1, 2, 1] {
            task.add_sample(converted(offset));
        }
        assert!(tap.settled_samples_after(0).is_empty(), "the task has not had time to reject them");

        task.add_rejection(rejected_by_task(1));
        task.add_rejection(rejected_by_task(3));
        sleep(SETTLE_TIME).await;

        let samples = tap.settled_samples_after(0);
        assert_eq!(offsets(&samples), [2, 1, 3]);
        assert_eq!(samples[1].trace.steps, [converted(1).steps, rejected_by_task(1).steps].concat());
        assert!(!samples[0].trace.is_rejected());
    }

    #[tokio::test(start_paused = true)]
    async fn full_buffer_shows_samples_before_they_settle() {
        let taps = Taps::default();
        let (tap, task) = (taps.poll("a"), taps.register("a", 0));

        (0..150).for_each(|offset| task.add_sample(converted(offset)));

        assert_eq!(offsets(&tap.settled_samples_after(0)), Vec::from_iter(50..100));
    }

    #[test]
    fn taps_of_deleted_connectors_are_removed() {
        let taps = Taps::default();
        (0..1000).for_each(|number| drop(taps.register(&number.to_string(), 0)));
        assert!(taps.0.lock().len() < 10);
    }

    #[tokio::test(start_paused = true)]
    async fn guard_lives_until_the_samples_of_a_stopped_task_are_gone() {
        let taps = Taps::default();
        let guard = Arc::new(());
        let task = taps.register("orders", 0).with_sample_guard(guard.clone());

        taps.poll("orders");
        task.add_sample(passed(1));
        drop(task);
        assert_eq!(Arc::strong_count(&guard), 2);

        sleep(EXPIRY * 2).await;
        assert_eq!(Arc::strong_count(&guard), 1);
    }
}
