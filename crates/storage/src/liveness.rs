//! Defines the liveness probes that a worker sends through the config topic when it cannot reach a member in any other
//! way. A probe names an incarnation.
//!
//! The probe and the reply are tombstones for non-existent members: `worker-<incarnation> lives?` and
//! `worker-<incarnation> lives`. They therefore change no state in readers of any version, and compaction removes them.
//! They need not be kept, because a worker that starts reading later neither sent the probe nor has to reply to it.

use super::config_records::{ConfigRecord, WORKER};
use super::config_writes;
use connect_cluster::Incarnation;

const PROBE_SUFFIX: &str = "lives?";
const REPLY_SUFFIX: &str = "lives";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LivenessMessage {
    /// Checks whether this incarnation is still alive.
    Probe(Incarnation),
    /// Confirms that this incarnation is alive. Only the probed process writes this.
    Reply(Incarnation),
}

impl LivenessMessage {
    /// Returns the record for this message, to be written with a plain append.
    pub fn record(self) -> ConfigRecord {
        let (incarnation, suffix) = match self {
            LivenessMessage::Probe(incarnation) => (incarnation, PROBE_SUFFIX),
            LivenessMessage::Reply(incarnation) => (incarnation, REPLY_SUFFIX),
        };
        config_writes::member_tombstone(&format!("{incarnation} {suffix}"))
    }

    /// Parses a liveness message from a record key.
    pub(super) fn from_key(key: &[u8]) -> Option<LivenessMessage> {
        let text = std::str::from_utf8(key).ok()?.strip_prefix(WORKER)?;
        let (incarnation, suffix) = text.split_once(' ')?;
        let incarnation = Incarnation(incarnation.parse().ok()?);
        match suffix {
            PROBE_SUFFIX => Some(LivenessMessage::Probe(incarnation)),
            REPLY_SUFFIX => Some(LivenessMessage::Reply(incarnation)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liveness_messages_are_tombstones_with_distinct_keys() {
        let incarnation = Incarnation(17);
        for (message, key) in [
            (LivenessMessage::Probe(incarnation), "worker-17 lives?"),
            (LivenessMessage::Reply(incarnation), "worker-17 lives"),
        ] {
            let record = message.record();
            assert_eq!((&record.key()[..], record.value()), (key.as_bytes(), None));
            assert_eq!(LivenessMessage::from_key(key.as_bytes()), Some(message));
        }
        for other in ["worker-17", "worker-h:8083", "worker-h:1 looks whether the log takes this", "turn-17 lives"] {
            assert_eq!(LivenessMessage::from_key(other.as_bytes()), None, "{other}");
        }
    }
}
