//! Implements a single-threaded executor with virtual time. The order of polls depends only on deadlines and on spawn
//! order.
//!
//! Tokio's paused clock is not an option here, because its `select!` and its `watch` channel use unseeded randomness.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use crate::clock::Micros;

pub(super) const NEVER: Micros = Micros::MAX;

/// The scheduling state that all tasks of one process share.
#[derive(Default)]
pub(super) struct Process {
    /// No task of the process is polled before this time.
    pub(super) frozen_until: Cell<Micros>,
    /// The tasks of a crashed process are dropped.
    pub(super) crashed: Cell<bool>,
}

/// What a suspended task waits for.
#[derive(Clone, Copy, Default)]
struct Wakeup {
    at: Micros,
    on_notify: bool,
}

struct Task {
    process: Rc<Process>,
    wakeup: Wakeup,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

/// Runs tasks in virtual time. Each task may wait for only one thing at a time, so it must not join or select futures.
#[derive(Default)]
pub(super) struct Executor {
    now: Cell<Micros>,
    spawned: RefCell<Vec<Task>>,
    /// What the task that is being polled waits for. The task sets this when it suspends.
    wakeup: Cell<Wakeup>,
    notified: Cell<bool>,
}

impl Executor {
    pub(super) fn now(&self) -> Micros {
        self.now.get()
    }

    /// Spawns a task that freezes and crashes with `process`.
    pub(super) fn spawn_in(&self, process: &Rc<Process>, future: impl Future<Output = ()> + 'static) {
        let task = Task { process: process.clone(), wakeup: Wakeup::default(), future: Box::pin(future) };
        self.spawned.borrow_mut().push(task);
    }

    /// Spawns a task that no process fault affects, such as a message in flight.
    pub(super) fn spawn(&self, future: impl Future<Output = ()> + 'static) {
        self.spawn_in(&Rc::default(), future);
    }

    /// Makes all tasks in [`Executor::wait`] evaluate their condition again.
    pub(super) fn notify(&self) {
        self.notified.set(true);
    }

    /// Waits until `condition` holds. Returns `false` if the deadline comes first.
    pub(super) async fn wait(&self, deadline: Micros, condition: impl Fn() -> bool) -> bool {
        let wakeup = Wakeup { at: deadline, on_notify: true };
        poll_fn(|_| if condition() { Poll::Ready(true) } else { self.suspend(wakeup).map(|()| false) }).await
    }

    pub(super) async fn sleep(&self, duration: Micros) {
        self.sleep_until(self.now() + duration).await;
    }

    pub(super) async fn sleep_until(&self, deadline: Micros) {
        poll_fn(|_| self.suspend(Wakeup { at: deadline, on_notify: false })).await;
    }

    fn suspend(&self, wakeup: Wakeup) -> Poll<()> {
        if self.now() >= wakeup.at {
            return Poll::Ready(());
        }
        self.wakeup.set(wakeup);
        Poll::Pending
    }

    /// Polls tasks until `is_done` or until none can make progress. Then drops all tasks.
    pub(super) fn run(&self, is_done: impl Fn() -> bool) {
        let mut tasks = Vec::new();
        while !is_done() {
            tasks.append(&mut self.spawned.borrow_mut());
            tasks.retain(|task| !task.process.crashed.get());
            if self.notified.take() {
                tasks.iter_mut().filter(|task| task.wakeup.on_notify).for_each(|task| task.wakeup.at = 0);
            }
            let due = |task: &Task| task.wakeup.at.max(task.process.frozen_until.get());
            let Some((at, index)) = tasks.iter().map(due).zip(0..).min().filter(|(at, _)| *at != NEVER) else { break };
            self.now.set(at.max(self.now()));
            match tasks[index].future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(()) => drop(tasks.remove(index)),
                Poll::Pending => tasks[index].wakeup = self.wakeup.take(),
            }
        }
        // Drop the remaining tasks. They own references to the executor, and that cycle would leak memory.
        self.spawned.take();
    }
}
