//! Runs the single writer thread of the embedded store. The thread takes all queued work as one "commit group", stores
//! the group in one database transaction with one fsync, and then replies to the callers.
//!
//! Work consists of record batches from writers and of commands, such as creating a topic. Planning turns the work into
//! effects (state changes). Once the effects are durable, they are applied to the [`View`], the state that readers see.
//! A row is a stored batch of records from one partition.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use super::meta::Meta;
use super::planner::{Command, Planner, Reply, Responder};
use super::read_buffer::ReadBufferUsage;
use super::store::Store;
use super::view::View;
use super::writer::{Batch, WriterQueue, fail_and_purge};
use crate::{BackendError, Result};

/// Maximum number of queued commands. Further callers wait for capacity.
pub(super) const MAX_COMMANDS: usize = 1024;
/// The target size of a commit group. Once a group holds this many record bytes, no further writer queue is added to
/// it. A queue is always taken whole, so the group can exceed the target by up to one writer's `max_bytes`.
const GROUP_BYTES: usize = 8 << 20;
/// Delay before a failed group's batches are reported as failed, so that a caller that retries immediately does not
/// spin or flood the log. It is also the delay before an idle store is reopened after an I/O error. It is short in
/// tests, which inject many errors.
const ERROR_PAUSE: Duration = Duration::from_millis(if cfg!(test) { 2 } else { 1000 });

/// Work queued for the writer thread.
#[derive(Default)]
struct PendingWork {
    /// The writer queues that have records to append, without duplicates.
    queues: VecDeque<Arc<WriterQueue>>,
    /// Commands, each with its capacity permit if it counts against `MAX_COMMANDS`.
    commands: VecDeque<(Command, Option<OwnedSemaphorePermit>)>,
    stopping: bool,
    /// Whether the writer thread has exited.
    has_exited: bool,
}

/// State shared by the writer thread, writer handles and readers.
pub(super) struct Engine {
    pub store: Store,
    view: Mutex<View>,
    /// Notified after each commit group, so that callers waiting for a transaction to end can check again.
    pub changed: Notify,
    /// Bytes of rows that readers have fetched but not yet delivered.
    pub read_buffer: Arc<ReadBufferUsage>,
    pending: Mutex<PendingWork>,
    /// Limits the number of queued commands.
    command_permits: Arc<Semaphore>,
    work_available: Condvar,
}

/// Work that is stored together in one database transaction.
#[derive(Default)]
struct CommitGroup {
    /// The queues that the batches came from, without duplicates.
    queues: Vec<Arc<WriterQueue>>,
    batches: Vec<Batch>,
    commands: VecDeque<Command>,
}

/// The result of planning a commit group.
struct PlannedGroup {
    /// Batches with their assigned base offsets.
    appended: Vec<(Batch, i64)>,
    /// Batches for which there is not enough disk space.
    unwritten: Vec<Batch>,
    responders: Vec<Responder>,
    /// `Ok` if there is enough disk space for all batches and commands.
    disk_space: Result<()>,
}

impl Engine {
    pub(super) fn new(store: Store, meta: Meta) -> Engine {
        Engine {
            store,
            view: Mutex::new(View::new(meta)),
            changed: Notify::new(),
            read_buffer: Arc::default(),
            pending: Mutex::default(),
            command_permits: Arc::new(Semaphore::new(MAX_COMMANDS)),
            work_available: Condvar::new(),
        }
    }

    pub(super) fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock()
    }

    /// Notifies the writer thread that `queue` has records to append.
    pub(super) fn notify_pending(&self, queue: &Arc<WriterQueue>) -> Result<()> {
        let mut pending = self.pending.lock();
        if pending.has_exited {
            return Err(writer_exited_error());
        }
        pending.queues.push_back(Arc::clone(queue));
        drop(pending);
        self.work_available.notify_one();
        Ok(())
    }

    /// Reads from the store. After an I/O error, wakes the writer thread, which reopens the store after a delay.
    pub(super) fn read<T>(&self, read: impl FnOnce(&Store) -> Result<T>) -> Result<T> {
        let was_open = self.store.is_open();
        let result = read(&self.store);
        if result.is_err() && was_open && !self.store.is_open() {
            // Notify under the lock, so that the wakeup cannot fall between the writer thread's check of the store and
            // the start of its wait.
            let pending = self.pending.lock();
            self.work_available.notify_one();
            drop(pending);
        }
        result
    }

    /// Queues a command without waiting for capacity and returns the receiver for its reply. To keep the queue bounded,
    /// the caller must have no other command queued.
    pub(super) fn queue_command<T>(
        &self,
        make_command: impl FnOnce(Reply<T>) -> Command,
    ) -> Result<oneshot::Receiver<Result<T>>> {
        self.push(make_command, None)
    }

    fn push<T>(
        &self,
        make_command: impl FnOnce(Reply<T>) -> Command,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<oneshot::Receiver<Result<T>>> {
        let (reply, response) = oneshot::channel();
        let mut pending = self.pending.lock();
        if pending.has_exited {
            return Err(writer_exited_error());
        }
        pending.commands.push_back((make_command(reply), permit));
        drop(pending);
        self.work_available.notify_one();
        Ok(response)
    }

    /// Waits for capacity, queues the command and waits for its reply. `timeout` covers both waits.
    pub(super) async fn request<T>(
        &self,
        timeout: Duration,
        operation: &str,
        make_command: impl FnOnce(Reply<T>) -> Command,
    ) -> Result<T> {
        let response = async {
            let permit = Arc::clone(&self.command_permits).acquire_owned().await.map_err(|_| writer_exited_error())?;
            self.push(make_command, Some(permit))?.await.map_err(|_| writer_exited_error())?
        };
        match tokio::time::timeout(timeout, response).await {
            Ok(response) => response,
            Err(_) => Err(self.timeout_error(operation, timeout)),
        }
    }

    fn timeout_error(&self, operation: &str, timeout: Duration) -> BackendError {
        let (path, ms) = (self.store.path().display(), timeout.as_millis());
        BackendError::Retriable(format!("store {path}: {operation} timed out after {ms} ms"))
    }

    /// Waits until `check` returns a value for the current view, or until `timeout` elapses.
    pub(super) async fn wait_for<T>(
        &self,
        timeout: Duration,
        operation: &str,
        mut check: impl FnMut(&View) -> Option<T>,
    ) -> Result<T> {
        let wait = async {
            loop {
                let changed = self.changed.notified();
                tokio::pin!(changed);
                changed.as_mut().enable();
                if let Some(value) = check(&self.view()) {
                    return value;
                }
                changed.await;
            }
        };
        tokio::time::timeout(timeout, wait).await.map_err(|_| self.timeout_error(operation, timeout))
    }

    /// Signals the writer thread to exit once it has written all queued work.
    pub(super) fn stop(&self) {
        self.pending.lock().stopping = true;
        self.work_available.notify_one();
    }

    /// The main loop of the writer thread.
    pub(super) fn run(&self) {
        let _exit_guard = ExitGuard(self);
        let mut planner = Planner::new(self.view().meta.clone());
        // Start with an empty group, so that recovery does not have to wait for the first write.
        let mut group = CommitGroup::default();
        loop {
            self.commit_group(&mut planner, group);
            group = match self.next_group() {
                Some(next) => next,
                None => return,
            };
        }
    }

    /// Waits for the next commit group, which may be empty. Returns `None` once the engine is stopping and no work is
    /// left.
    fn next_group(&self) -> Option<CommitGroup> {
        let mut pending = self.pending.lock();
        while pending.queues.is_empty() && pending.commands.is_empty() {
            if pending.stopping {
                return None;
            }
            if self.store.is_open() {
                self.work_available.wait(&mut pending);
            } else if self.work_available.wait_for(&mut pending, ERROR_PAUSE).timed_out() {
                // Return an empty group, so that `commit_group` tries to reopen the store.
                break;
            }
        }
        let commands = pending.commands.drain(..).map(|(command, _)| command).collect();
        let mut group = CommitGroup { commands, ..CommitGroup::default() };
        let mut bytes = 0;
        while bytes < GROUP_BYTES
            && let Some(queue) = pending.queues.pop_front()
        {
            bytes += queue.take(&mut group.batches);
            group.queues.push(queue);
        }
        Some(group)
    }

    /// Reopens the store if an I/O error closed it. The failed group may have been stored anyway, because the error can
    /// occur after the write that makes the commit durable. In that case the group is made visible to readers now. The
    /// group's writers have already received a failure and will resend, as they would with a broker.
    fn reopen_after_error(&self, planner: &mut Planner) -> Result<()> {
        let failed_commit_was_stored = self.store.reopen()?;
        let in_doubt = std::mem::take(&mut planner.in_doubt);
        if failed_commit_was_stored {
            tracing::warn!(
                "store {}: a commit that failed with an I/O error was stored anyway",
                self.store.path().display()
            );
            let mut view = self.view();
            view.apply(&in_doubt);
            planner.meta = view.meta.clone();
            planner.needs_recovery = false;
        }
        Ok(())
    }

    /// Sleeps for `ERROR_PAUSE`, or until the engine is stopped.
    fn pause_after_error(&self) {
        self.work_available.wait_while_for(&mut self.pending.lock(), |pending| !pending.stopping, ERROR_PAUSE);
    }

    /// Plans a commit group. If disk space is short, the record batches are skipped but the commands still run, because
    /// they may free space.
    fn plan(&self, planner: &mut Planner, batches: Vec<Batch>, commands: VecDeque<Command>) -> PlannedGroup {
        let mut row_bytes: usize = batches.iter().map(Batch::bytes).sum();
        let mut disk_space = self.store.check_disk_space(row_bytes, &planner.meta);
        let (batches, unwritten) = if disk_space.is_ok() { (batches, Vec::new()) } else { (Vec::new(), batches) };
        if disk_space.is_err() {
            row_bytes = 0;
        }
        // Check space before planning anything: planned rows count as used space but are not in the file yet.
        let check_command_space = |command: &Command| {
            let command_bytes = command.row_bytes();
            let space_check = if command_bytes == 0 {
                Ok(())
            } else {
                self.store.check_disk_space(row_bytes + command_bytes, &planner.meta)
            };
            row_bytes += if space_check.is_ok() { command_bytes } else { 0 };
            space_check
        };
        let space_checks: Vec<Result<()>> = commands.iter().map(check_command_space).collect();
        let mut appended = Vec::with_capacity(batches.len());
        for mut batch in batches {
            match planner.append(batch.take_row()) {
                Ok(base) => appended.push((batch, base)),
                Err(error) => batch.failed(&error),
            }
        }
        let mut responders = Vec::with_capacity(commands.len());
        for (command, space_check) in commands.into_iter().zip(space_checks) {
            responders.push(planner.plan(command, space_check.clone()));
            disk_space = disk_space.and(space_check);
        }
        PlannedGroup { appended, unwritten, responders, disk_space }
    }

    /// Plans, stores and publishes a commit group, then sends the replies.
    fn commit_group(&self, planner: &mut Planner, group: CommitGroup) {
        let reopened = self.reopen_after_error(planner);
        planner.recover_previous_state();
        let PlannedGroup { appended, mut unwritten, responders, disk_space } =
            self.plan(planner, group.batches, group.commands);
        let effects = std::mem::take(&mut planner.effects);
        let stored = match effects.is_empty() {
            true => Ok(()),
            false => reopened.clone().and_then(|()| {
                let committed = self.store.commit(&effects, &planner.meta);
                committed.inspect_err(|_| planner.in_doubt.clone_from(&effects))
            }),
        };
        match &stored {
            Ok(()) => {
                self.view().apply(&effects);
                planner.needs_recovery = false;
                appended.into_iter().for_each(|(batch, base)| batch.delivered(base));
            }
            Err(_) => {
                // Discard the whole group: only data known to be durable may become visible.
                planner.meta = self.view().meta.clone();
                unwritten.extend(appended.into_iter().map(|(batch, _)| batch));
            }
        }
        responders.into_iter().for_each(|respond| respond(&stored));
        self.changed.notify_waiters();
        if let Err(error) = stored.and(disk_space) {
            tracing::warn!("{error}; {} batches were not stored", unwritten.len());
            self.pause_after_error();
            if !unwritten.is_empty() {
                fail_and_purge(&group.queues, unwritten.into_iter(), &error);
            }
        } else if let Err(error) = reopened {
            tracing::warn!("{error}");
        }
    }
}

fn writer_exited_error() -> BackendError {
    BackendError::Fatal("the store's writer thread has exited".into())
}

/// Releases all waiters when the writer thread exits, including on panic.
struct ExitGuard<'a>(&'a Engine);

impl Drop for ExitGuard<'_> {
    fn drop(&mut self) {
        let mut pending = self.0.pending.lock();
        pending.has_exited = true;
        // Dropping a command closes its reply channel, which wakes the caller. Dropping a batch reports a failure to
        // its handle.
        pending.commands.clear();
        let mut batches = Vec::new();
        for queue in pending.queues.drain(..) {
            queue.take(&mut batches);
        }
        drop(pending);
        drop(batches);
    }
}
