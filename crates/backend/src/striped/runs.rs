//! Translates a lane's sequence numbers into the striped writer's. A "run" is the records that the lane accepted in one
//! call, which are consecutive in both numberings.

use std::collections::BTreeMap;

use crate::Ack;

/// The runs of one lane that have unacknowledged records.
#[derive(Default)]
pub(super) struct Runs {
    /// The runs by the lane's sequence number of their first record.
    by_start: BTreeMap<u64, Run>,
    next_start: u64,
    bytes: usize,
}

struct Run {
    /// The striped writer's sequence number of the first record.
    first: u64,
    count: u64,
    unacknowledged: u64,
    bytes: usize,
}

impl Runs {
    /// Adds the lane's next `count` records, which the striped writer numbers from `first`.
    pub(super) fn push(&mut self, first: u64, count: u64, bytes: usize) {
        if count == 0 {
            return;
        }

        self.by_start.insert(self.next_start, Run { first, count, unacknowledged: count, bytes });
        self.next_start += count;
        self.bytes += bytes;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_start.is_empty()
    }

    /// Returns the approximate size of the unacknowledged records.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the striped writer's sequence number at which the oldest run starts.
    pub(super) fn oldest_sequence(&self) -> Option<u64> {
        self.by_start.values().next().map(|run| run.first)
    }

    /// Appends an acknowledgement of the lane to `translated`, split into one for each run that it covers.
    pub(super) fn translate(&mut self, ack: Ack, translated: &mut Vec<Ack>) {
        match ack {
            Ack::Failed { sequence, error, partition } => {
                let (sequence, _) = self.acknowledge(sequence, 1);
                translated.push(Ack::Failed { sequence, error, partition });
            }
            Ack::Delivered { first: start, count: total, partition, offset } => {
                let mut done = 0;

                while done < total {
                    let (first, count) = self.acknowledge(start + done, total - done);
                    translated.push(Ack::Delivered { first, count, partition, offset: offset + done as i64 });
                    done += count;
                }
            }
        }
    }

    /// Acknowledges up to `max_count` records from the lane's `sequence`, as far as the end of their run. Returns the
    /// striped writer's sequence number of the first, and their number.
    fn acknowledge(&mut self, sequence: u64, max_count: u64) -> (u64, u64) {
        let containing = self.by_start.range_mut(..=sequence).next_back();
        let (&start, run) = containing.expect("a lane acknowledges each accepted record once");

        let position = sequence - start;
        let (first, count) = (run.first + position, max_count.min(run.count - position));

        // Acknowledgements carry no sizes, so each record counts with the average size of those left in its run.
        let bytes = run.bytes * count as usize / run.unacknowledged as usize;
        run.bytes -= bytes;
        self.bytes -= bytes;
        run.unacknowledged -= count;

        if run.unacknowledged == 0 {
            self.by_start.remove(&start);
        }

        (first, count)
    }
}
