//! Polls a task that copies whole batches. Its client runs by itself, so a poll only handles the partitions that end.

use connect_api::{ConnectError, Result};
use connect_backend::BackendError;
use connect_mirror_batches::Failure;

use super::Copier;
use crate::source::batches::{Note, report_path};

impl Copier {
    pub(super) async fn poll_batches(&mut self) -> Result<()> {
        let Some(batches) = &mut self.batches else { return Ok(()) };
        if !self.needs_repair {
            batches.resume();
        }

        let notes = batches.wait(self.poll_timeout).await;

        for note in notes.ok_or_else(|| ConnectError::fatal("the client that copies batches has stopped"))? {
            match note {
                Note::Read(index) => self.suspensions.note_records(index),
                Note::Idle(index) => self.suspensions.note_end(index),
                Note::Ended(index, failure) => self.on_ended(index, failure)?,
                Note::Interrupted => self.needs_repair = true,
                Note::Unsupported(reason) => {
                    (0..self.partitions.len()).for_each(|index| self.release(index));
                    self.batches = None;
                    self.needs_repair = true;
                    report_path(&self.health, Some(&reason));
                }
            }
        }

        Ok(())
    }

    /// Returns whether batches of a partition may still be stored, which would change its position.
    pub(super) fn is_busy(&self, index: usize) -> bool {
        self.batches.as_ref().is_some_and(|batches| batches.is_busy(index))
    }

    fn release(&mut self, index: usize) {
        let partition = &mut self.partitions[index];
        partition.is_assigned = false;

        if let Some(batches) = &mut self.batches {
            batches.release(index, partition);
        }
    }

    fn on_ended(&mut self, index: usize, failure: Option<Failure>) -> Result<()> {
        self.release(index);
        let partition = self.partitions[index].id.clone();

        let error = match failure {
            // A repair has removed the partition, and left the rest until now.
            None => {
                self.needs_repair = true;
                return Ok(());
            }
            Some(Failure::Rejected { offset, reason }) => {
                let reason = format!("topic {}: {reason}", self.partitions[index].remote_topic);
                self.suspend_writing(index, offset, &reason);
                return Ok(());
            }
            Some(Failure::Missing) => BackendError::UnknownPartition(String::new()),
            Some(Failure::OutOfRange) => BackendError::OffsetOutOfRange(String::new()),
            Some(Failure::Truncated(offset)) => BackendError::LogTruncated { partition, offset, reason: String::new() },
            Some(Failure::Unreadable(cause)) => BackendError::Rejected(format!("cannot read {partition}: {cause}")),
            Some(Failure::Damaged { offset, cause }) => BackendError::damaged(partition, offset, &cause),
        };

        self.handle_read_error(index, error)
    }
}
