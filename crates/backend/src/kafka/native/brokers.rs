//! Tracks which brokers a client is connected to.

use std::collections::BTreeMap;
use std::thread::ThreadId;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time between metadata refreshes while the controller is unreachable. With KRaft, each response names a random
/// broker, and may name a crashed one until its session expires.
pub(super) const URGENT_REFRESH_INTERVAL: Duration = Duration::from_millis(250);
/// The time between them otherwise. A broker may have gone silent, but it may also be overloaded.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Brokers(Mutex<State>);

#[derive(Default)]
struct State {
    /// The brokers that the client has ever tried to reach.
    seen: BTreeMap<i32, Broker>,
    /// Whether librdkafka has discarded one of them and added it again.
    has_replaced: bool,
    /// When the metadata was last requested, and from which broker.
    last_refresh: Option<(Instant, i32)>,
}

struct Broker {
    thread: ThreadId,
    /// Its address, while it is connected.
    address: Option<String>,
}

impl Brokers {
    /// Notes that the calling broker thread has connected to an address, or has no connection.
    pub(super) fn set_connection(&self, id: i32, address: Option<&str>) {
        // Bootstrap servers and the extra connections to coordinators have no ID.
        if id < 0 {
            return;
        }

        let mut state = self.0.lock();
        let thread = std::thread::current().id();
        let is_other_thread = state.seen.get(&id).is_some_and(|broker| broker.thread != thread);
        state.has_replaced |= is_other_thread;

        // The thread of a discarded broker may end after its successor has connected.
        if address.is_some() || !is_other_thread {
            state.seen.insert(id, Broker { thread, address: address.map(str::to_owned) });
        }
    }

    /// Returns the address of each connected broker.
    pub(super) fn connected(&self) -> BTreeMap<i32, String> {
        self.0.lock().seen.iter().filter_map(|(id, broker)| Some((*id, broker.address.clone()?))).collect()
    }

    /// Returns whether librdkafka has ever discarded a broker, given those that it has now.
    pub(super) fn has_discarded(&self, current: &[i32]) -> bool {
        let state = self.0.lock();

        state.has_replaced || state.seen.keys().any(|id| !current.contains(id))
    }

    /// Returns the broker to ask for metadata, if that is due. The connected brokers take turns.
    pub(super) fn begin_refresh(&self, controller: i32, now: Instant) -> Option<i32> {
        let connected = self.connected();
        let mut state = self.0.lock();

        let interval = match connected.contains_key(&controller) {
            false => URGENT_REFRESH_INTERVAL,
            true if state.seen.len() > 1 => REFRESH_INTERVAL,
            true => return None,
        };
        if state.last_refresh.is_some_and(|(refreshed_at, _)| now < refreshed_at + interval) {
            return None;
        }

        let last = state.last_refresh.map_or(controller, |(_, id)| id);
        let next = *connected.keys().find(|id| **id > last).or(connected.keys().next())?;
        state.last_refresh = Some((now, next));

        Some(next)
    }
}
