//! Limits the number of connections to a REST listener. Each open connection occupies a *slot*. At the limit, a new
//! connection replaces the one that has been idle longest.
//!
//! A connection is busy only while an endpoint handles its request. It is idle whenever the server waits for the
//! client: for a TLS handshake, for headers, for the rest of a body, or for the client to read a response. Partial
//! progress does not reset the idle time, so a client cannot keep a slot by sending one byte at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// How long a connection must be idle before it can be replaced. Without this, the clients of a burst would close each
/// other's connections before any request is read.
const MIN_IDLE: Duration = Duration::from_millis(250);

/// How often a new connection that is waiting for a slot checks for an idle connection to replace.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// The minimum time between two warnings about the limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The connection slots of one listener.
pub(super) struct Slots {
    limit: usize,
    free: Arc<Semaphore>,
    open: Arc<Mutex<OpenConnections>>,
    next_id: u64,
    warned_at: Option<Instant>,
    replaced_count: u64,
}

/// The open connections by id.
type OpenConnections = BTreeMap<u64, Connection>;

struct Connection {
    /// When the connection became idle, or `None` while it is busy.
    idle_since: Option<Instant>,
    close: Arc<Notify>,
}

/// The slot of one connection, released when dropped.
pub(super) struct Slot {
    id: u64,
    open: Arc<Mutex<OpenConnections>>,
    close: Arc<Notify>,
    _permit: OwnedSemaphorePermit,
}

/// While this guard exists, its connection cannot be replaced.
pub(super) struct BusyGuard<'a>(&'a Slot);

impl Slots {
    pub(super) fn new(limit: usize) -> Self {
        let free = Arc::new(Semaphore::new(limit));
        Slots { limit, free, open: Arc::default(), next_id: 0, warned_at: None, replaced_count: 0 }
    }

    /// Returns a slot for a new connection. Waits while no connection can be replaced.
    pub(super) async fn acquire(&mut self) -> Slot {
        let permit = match self.free.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => self.wait_for_permit().await,
        };
        self.next_id += 1;
        let close = Arc::new(Notify::new());
        lock(&self.open).insert(self.next_id, Connection { idle_since: Some(Instant::now()), close: close.clone() });
        Slot { id: self.next_id, open: self.open.clone(), close, _permit: permit }
    }

    async fn wait_for_permit(&mut self) -> OwnedSemaphorePermit {
        self.warn();
        let mut is_closing = false;
        loop {
            is_closing = is_closing || self.close_longest_idle();
            if let Ok(Ok(permit)) = timeout(RETRY_INTERVAL, self.free.clone().acquire_owned()).await {
                return permit;
            }
        }
    }

    fn close_longest_idle(&mut self) -> bool {
        let mut open = lock(&self.open);
        let oldest = open.iter().filter_map(|(id, connection)| Some((connection.idle_since?, *id))).min();
        let oldest = oldest.filter(|(since, _)| since.elapsed() >= MIN_IDLE);
        let Some(connection) = oldest.and_then(|(_, id)| open.remove(&id)) else { return false };
        connection.close.notify_one();
        self.replaced_count += 1;
        true
    }

    fn warn(&mut self) {
        if self.warned_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        self.warned_at = Some(Instant::now());
        tracing::warn!(
            limit = self.limit,
            replaced_so_far = self.replaced_count,
            "a REST listener has reached its connection limit; new connections replace those that have been idle \
             longest. Check for clients or load balancers that keep many connections open"
        );
    }
}

impl Slot {
    /// Completes when the connection must close to make way for a new one.
    pub(super) async fn wait_until_replaced(&self) {
        self.close.notified().await;
    }

    /// Restarts the idle time.
    pub(super) fn touch(&self) {
        self.set_idle_since(Some(Instant::now()));
    }

    /// Marks the connection as busy. Returns `None` if it has been replaced, so that a request is never carried out on
    /// a connection that is about to close.
    pub(super) fn try_mark_busy(&self) -> Option<BusyGuard<'_>> {
        self.set_idle_since(None).then(|| BusyGuard(self))
    }

    /// Sets the start of the idle time (`None` for busy), and returns whether the connection still has its slot.
    fn set_idle_since(&self, since: Option<Instant>) -> bool {
        lock(&self.open).get_mut(&self.id).map(|connection| connection.idle_since = since).is_some()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        lock(&self.open).remove(&self.id);
    }
}

impl Drop for BusyGuard<'_> {
    fn drop(&mut self) {
        self.0.touch();
    }
}

fn lock(open: &Mutex<OpenConnections>) -> MutexGuard<'_, OpenConnections> {
    open.lock()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn longest_idle_is_replaced_but_never_a_busy_or_new_connection() {
        let mut slots = Slots::new(3);
        let (working, reused, unused) = (slots.acquire().await, slots.acquire().await, slots.acquire().await);
        let _busy = working.try_mark_busy().unwrap();
        assert!(!slots.close_longest_idle(), "all are new");
        advance(MIN_IDLE).await;
        drop(reused.try_mark_busy());
        advance(MIN_IDLE).await;
        let replaced = || [&working, &reused, &unused].map(|slot| slot.wait_until_replaced().now_or_never().is_some());
        assert!(slots.close_longest_idle());
        assert_eq!(replaced(), [false, false, true]);
        assert!(unused.try_mark_busy().is_none());
        assert!(slots.close_longest_idle());
        assert_eq!(replaced(), [false, true, false]);
        assert!(!slots.close_longest_idle(), "the last one is busy");
    }
}
