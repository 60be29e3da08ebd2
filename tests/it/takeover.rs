//! Tests that Kafka's Java worker and connect-node each read what the other wrote, by running them alternately on the
//! same internal topics.
//!
//! Comments and assertion messages refer to the checks below. In A1 to A14, connect-node reads what Java wrote. In B1
//! to B6, Java reads what connect-node wrote.
//!
//! * A1, A2: the connectors, configurations, types and tasks are the same.
//! * A3: the target states are the same.
//! * A4: the source offsets are the same.
//! * A5: starting a worker adds only `worker-*` (membership) records to the config topic.
//! * A6, A7: sources and sinks resume from their offsets.
//! * A8: both workers store the offset of a source partition under the same key.
//! * A9: every record is in the partition for its key.
//! * A10: statuses are written by the current worker, and stale ones are removed.
//! * A11: deleted connectors stay deleted.
//! * A12: old restart and log level requests are not replayed.
//! * A13: a malformed record does not affect other records.
//! * A14: records from aborted transactions are ignored.
//! * B1: Java's stores log no warnings or errors, except one line per `worker-*` record.
//! * B2 to B4: A1 to A7 in the opposite direction.
//! * B5: Java can pause, resume, stop, restart and delete the connectors.
//! * B6: connect-node can take over again.

mod crash;
#[cfg(feature = "slow-tests")]
mod exactly_once;
#[cfg(feature = "slow-tests")]
mod guide;
#[cfg(feature = "slow-tests")]
mod history;
mod recorded;
#[cfg(feature = "slow-tests")]
mod round_trip;
mod topics;
mod view;

use std::time::{Duration, Instant};

use crate::support::process::Worker;

/// The timeout for each wait. It is longer than connect-node needs, because Java workers rebalance slowly on a busy
/// machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Prints the duration of a test phase when dropped.
struct PhaseTimer(&'static str, Instant);

fn phase(name: &'static str) -> PhaseTimer {
    PhaseTimer(name, Instant::now())
}

impl Drop for PhaseTimer {
    fn drop(&mut self) {
        println!("{}: {:.1} s", self.0, self.1.elapsed().as_secs_f64());
    }
}

/// Creates another connect-node worker for the same cluster, without starting it.
fn peer_worker(worker: &Worker) -> Worker {
    let names = ["group.id", "config.storage.topic", "offset.storage.topic", "status.storage.topic"];
    let settings = names.map(|name| (name, worker.setting(name)));
    let settings: Vec<_> = settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
    Worker::new(&worker.setting("bootstrap.servers"), &settings)
}
