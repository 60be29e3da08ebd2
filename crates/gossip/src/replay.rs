//! Rejects replayed gossip frames. Each sending process has a random session ID and numbers its frames with a counter.
//! A frame is checked before decryption but recorded only after it has been authenticated, so only senders that have
//! the key can create entries.

use std::collections::HashMap;

use super::wire::Session;

/// The size of the replay window: how much older than its session's newest frame a frame may be.
pub const WINDOW_FRAMES: u64 = 1024;
/// The maximum number of tracked sessions. Beyond that, the least recently used session is evicted. The limit is eight
/// times [`NODES_MAX`](super::NODES_MAX), because every worker restart creates a new session.
pub const SESSIONS_MAX: usize = 1024;

const WORD_BITS: u64 = u64::BITS as u64;

/// The highest frame counter of a session, and a bitmap of the earlier frames that were received.
#[derive(Debug, Clone, Default)]
struct ReplayWindow {
    highest: u64,
    /// A ring of bits, indexed by the frame counter modulo the window size.
    seen: [u64; (WINDOW_FRAMES / WORD_BITS) as usize],
    /// The logical time of the last recorded frame.
    last_used: u64,
}

impl ReplayWindow {
    /// Returns the index of the frame's word in `seen`, and the mask of its bit in that word.
    fn bit_position(counter: u64) -> (usize, u64) {
        let index = counter % WINDOW_FRAMES;
        ((index / WORD_BITS) as usize, 1 << (index % WORD_BITS))
    }

    fn is_new(&self, counter: u64) -> bool {
        if counter > self.highest {
            return true;
        }
        let (word, bit) = Self::bit_position(counter);
        self.highest - counter < WINDOW_FRAMES && self.seen[word] & bit == 0
    }

    fn record(&mut self, counter: u64) {
        if counter > self.highest {
            // Clear the bits of the skipped frames. At most one full pass over the ring is needed.
            let first = (self.highest + 1).max(counter.saturating_sub(WINDOW_FRAMES - 1));
            for skipped in first..=counter {
                let (word, bit) = Self::bit_position(skipped);
                self.seen[word] &= !bit;
            }
            self.highest = counter;
        }
        let (word, bit) = Self::bit_position(counter);
        self.seen[word] |= bit;
    }
}

/// The replay windows of all sessions.
#[derive(Debug, Default)]
pub struct ReplayFilter {
    sessions: HashMap<Session, ReplayWindow>,
    /// A logical clock, which advances with each recorded frame.
    clock: u64,
}

impl ReplayFilter {
    /// Returns whether the frame has not been received before and is not older than the window.
    pub fn is_new(&self, session: &Session, counter: u64) -> bool {
        self.sessions.get(session).is_none_or(|window| window.is_new(counter))
    }

    /// Records an authenticated frame.
    pub fn record(&mut self, session: Session, counter: u64) {
        self.clock += 1;
        if self.sessions.len() >= SESSIONS_MAX && !self.sessions.contains_key(&session) {
            let oldest = self.sessions.iter().min_by_key(|(_, window)| window.last_used).map(|(session, _)| *session);
            if let Some(oldest) = oldest {
                self.sessions.remove(&oldest);
            }
        }
        let window = self.sessions.entry(session).or_default();
        window.last_used = self.clock;
        window.record(counter);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const SESSION: Session = [1; 16];

    #[test]
    fn frame_is_accepted_once_and_only_within_window() {
        let mut filter = ReplayFilter::default();
        for counter in [5, 3, 4, 2000, 2000 - WINDOW_FRAMES + 1] {
            assert!(filter.is_new(&SESSION, counter), "{counter}");
            filter.record(SESSION, counter);
            assert!(!filter.is_new(&SESSION, counter), "{counter}");
        }
        assert!(!filter.is_new(&SESSION, 2000 - WINDOW_FRAMES), "the frame is older than the window");
        assert!(filter.is_new(&SESSION, 1999));
        assert!(filter.is_new(&[2; 16], 5), "sessions are independent");
        filter.record(SESSION, u64::MAX);
        assert!(!filter.is_new(&SESSION, u64::MAX) && filter.is_new(&SESSION, u64::MAX - 1));
    }

    #[test]
    fn least_recently_used_session_is_evicted() {
        let session = |number: usize| (number as u128).to_le_bytes();
        let mut filter = ReplayFilter::default();
        for number in 0..SESSIONS_MAX {
            filter.record(session(number), 1);
        }
        filter.record(session(0), 2);
        filter.record(session(SESSIONS_MAX), 1);
        assert_eq!(filter.sessions.len(), SESSIONS_MAX);
        assert!(!filter.is_new(&session(0), 1), "the recently used session is kept");
        assert!(filter.is_new(&session(1), 1), "the least recently used session is evicted");
    }

    proptest! {
        #[test]
        fn matches_reference_set(counters in proptest::collection::vec(0u64..5000, 1..200)) {
            let mut filter = ReplayFilter::default();
            let mut seen = BTreeSet::new();
            for counter in counters {
                let highest = seen.last().copied().unwrap_or(0);
                let expected = !seen.contains(&counter) && counter + WINDOW_FRAMES > highest;
                prop_assert_eq!(filter.is_new(&SESSION, counter), expected);
                if expected {
                    filter.record(SESSION, counter);
                    seen.insert(counter);
                }
            }
        }
    }
}
