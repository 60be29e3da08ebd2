//! Builds this worker's view of its live peers. If this process was stalled, no peer is removed until it has had time
//! to receive heartbeats again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chitchat::{ChitchatId, NodeState};
use tokio::time::Instant;

use super::metadata::{self, NodeMetadata};

/// A gap this long between ticks means that the process was stalled and has not read the messages sent in the meantime.
const STALL_THRESHOLD: Duration = Duration::from_millis(400);
/// The time after a stall during which no peer is removed. Every live worker sends several heartbeats within this time.
const RECOVERY_PERIOD: Duration = Duration::from_millis(1_000);

/// The live peers of this worker.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PeerView {
    /// Metadata by worker ID. Excludes this worker and workers that are leaving.
    pub peers: BTreeMap<String, NodeMetadata>,
    /// The peers whose heartbeats are late.
    pub late: BTreeSet<String>,
}

/// Builds the view from chitchat's live nodes, and also returns the number of unparsable metadata values. For a
/// restarted worker, the latest generation wins.
pub fn build_view(live: &BTreeMap<ChitchatId, NodeState>, own_id: &str) -> (PeerView, u64) {
    let mut view = PeerView::default();
    let mut unparsable_count = 0;
    // IDs are sorted by worker and then by generation.
    for (id, state) in live.iter().filter(|(id, _)| *id.node_id != *own_id) {
        let (metadata, count) = metadata::read(|name| state.get(name));
        unparsable_count += count;
        match metadata {
            Some(metadata) if !metadata.leaving => drop(view.peers.insert(id.node_id.to_string(), metadata)),
            Some(_) => drop(view.peers.remove(&*id.node_id)),
            None => {}
        }
    }
    (view, unparsable_count)
}

/// Detects that this process was stalled, for example by a lack of CPU time.
#[derive(Debug)]
pub struct StallDetector {
    last_tick: Instant,
    recovering_until: Option<Instant>,
}

impl StallDetector {
    pub fn new(now: Instant) -> Self {
        StallDetector { last_tick: now, recovering_until: None }
    }

    /// Checks for a stall since the previous call. Must be called at an interval well below the stall threshold.
    /// Returns `true` if a recovery period is active or has just ended. The view must then be recomputed.
    pub fn tick(&mut self, now: Instant) -> bool {
        if now.duration_since(self.last_tick) >= STALL_THRESHOLD {
            self.recovering_until = Some(now + RECOVERY_PERIOD);
        }
        self.last_tick = now;
        let was_recovering = self.recovering_until.is_some();
        self.recovering_until = self.recovering_until.filter(|until| now < *until);
        was_recovering
    }

    /// Returns the view to publish. During the recovery period after a stall, it keeps all peers of the previous view.
    pub fn next_view(&self, mut view: PeerView, previous: &PeerView, now: Instant) -> PeerView {
        if now.duration_since(self.last_tick) >= STALL_THRESHOLD
            || self.recovering_until.is_some_and(|until| now < until)
        {
            for (id, metadata) in &previous.peers {
                view.peers.entry(id.clone()).or_insert_with(|| metadata.clone());
            }
        }
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(ids: &[&str]) -> PeerView {
        let peers = ids.iter().map(|id| ((*id).to_owned(), NodeMetadata::default())).collect();
        PeerView { peers, ..PeerView::default() }
    }

    #[test]
    fn peers_are_kept_during_recovery_after_stall() {
        let start = Instant::now();
        let mut detector = StallDetector::new(start);
        let (before, after) = (view(&["a", "b"]), view(&["b", "c"]));
        let merged = view(&["a", "b", "c"]);
        let before_threshold = start + STALL_THRESHOLD - Duration::from_millis(1);
        assert!(!detector.tick(before_threshold), "the view does not need to be recomputed");
        assert_eq!(detector.next_view(after.clone(), &before, before_threshold), after);
        let after_stall = before_threshold + STALL_THRESHOLD;
        assert_eq!(
            detector.next_view(after.clone(), &before, after_stall),
            merged,
            "the stall is detected even before the next tick"
        );
        assert!(detector.tick(after_stall));
        let mut now = after_stall;
        while now < after_stall + RECOVERY_PERIOD {
            assert!(detector.tick(now));
            assert_eq!(detector.next_view(after.clone(), &before, now), merged);
            now += STALL_THRESHOLD / 2;
        }
        assert!(detector.tick(now), "the retained peers are removed now");
        assert_eq!(detector.next_view(after.clone(), &before, now), after);
        assert!(!detector.tick(now));
    }
}
