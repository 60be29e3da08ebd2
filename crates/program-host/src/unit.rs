//! Tracks the programs that a unit (a connector or task) has started, including its transformations.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use connect_process::KillHandle;
use parking_lot::Mutex;

use crate::block_on;
use crate::output::{Process, ProgramObserver, kill_with_stack};

tokio::task_local! {
    static CURRENT: UnitPrograms;
}

/// The programs of one run of a unit. Cheap to clone.
#[derive(Clone)]
pub struct UnitPrograms(Arc<Shared>);

struct Shared {
    processes: KillHandle<ProgramObserver>,
    callback_timeout: Duration,
    hang_report: Mutex<Option<String>>,
}

fn is_in_call(process: &Process) -> bool {
    process.observer().is_in_call.load(Ordering::Acquire) && !process.has_exited()
}

impl UnitPrograms {
    pub fn new(callback_timeout: Duration) -> Self {
        UnitPrograms(Arc::new(Shared {
            processes: KillHandle::default(),
            callback_timeout,
            hang_report: Mutex::default(),
        }))
    }

    /// Runs a future. The programs that it starts belong to this unit.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    pub(crate) fn current() -> Option<UnitPrograms> {
        CURRENT.try_with(UnitPrograms::clone).ok()
    }

    /// Returns `false` if the unit has been abandoned.
    pub(crate) fn attach(&self, process: &Arc<Process>) -> bool {
        self.0.processes.attach(process)
    }

    pub(crate) fn callback_timeout(&self) -> Duration {
        self.0.callback_timeout
    }

    /// Returns the ids of the processes that have not exited.
    pub fn process_ids(&self) -> Vec<u32> {
        self.0.processes.attached().iter().filter(|process| !process.has_exited()).map(|it| it.id()).collect()
    }

    /// Returns whether the unit is waiting for the response of a program.
    pub fn is_in_call(&self) -> bool {
        self.0.processes.attached().iter().any(|process| is_in_call(process))
    }

    /// Keeps the unit from starting more programs. Returns whether it has any that must be killed.
    pub fn revoke(&self) -> bool {
        self.0.processes.revoke().iter().any(|process| !process.has_exited())
    }

    /// Kills the processes and blocks until they have exited. The unit cannot start others.
    pub fn kill(&self, reason: &str) {
        for process in self.0.processes.revoke() {
            let was_in_call = is_in_call(&process);
            if was_in_call {
                _ = block_on(async {
                    kill_with_stack(&process, reason).await;
                    Ok(())
                });
            }

            if !process.kill_and_wait(reason) {
                tracing::error!(reason, "a plugin program is still running after it was killed");
            } else if was_in_call {
                *self.0.hang_report.lock() = block_on(async { Ok(process.wait_for_exit().await) }).ok();
            }
        }
    }

    /// After [`UnitPrograms::kill`], returns the last output of the program that did not respond, with its stack.
    pub fn take_hang_report(&self) -> Option<String> {
        self.0.hang_report.lock().take()
    }
}
