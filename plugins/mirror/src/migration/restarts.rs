//! Checks that the target still has the last copy from before each restart of a source task, and that the task did not
//! resume beyond the next record, as it does after a change of its offsets.
//!
//! The offset syncs show lost copies only if the remote offsets go back. They do not if an aborted transaction, or a
//! task that crashed, has filled the place of those copies. Both are followed by a restart.

use std::collections::BTreeSet;
use std::ops::Range;

use connect_api::Result;

use super::Migration;
use super::flow::remote_partition;
use super::history::Replicas;
use crate::translation::Restart;

impl Migration {
    /// Adds the losses and skips that it finds to the progress of the replicas.
    pub(super) async fn check_restarts(&mut self, replicas: &mut Replicas) -> Result<()> {
        let mut records = BTreeSet::new();
        let mut copies = BTreeSet::new();
        for (id, replica) in replicas.iter_mut() {
            let progress = &mut replica.progress;
            progress.restarts.retain(|it| progress.source.contains(&it.upstream));
            progress.restarts.retain(|it| progress.remote.contains(&it.downstream));

            for restart in &progress.restarts {
                records.insert((id.clone(), restart.upstream));
                records.extend(passed_offsets(restart).next().map(|offset| (id.clone(), offset)));
                copies.insert((remote_partition(&self.flow.policy, id), restart.downstream));
            }
        }

        self.first_in_source.fetch(&self.flow.source, records).await?;
        self.first_in_target.fetch(&self.flow.target, copies).await?;

        for (id, replica) in replicas {
            for restart in &replica.progress.restarts {
                let passed = passed_offsets(restart);
                let next = self.first_in_source.get(&(id.clone(), passed.start));
                replica.progress.has_skips |= next.is_some_and(|record| passed.contains(&record.offset));

                let record = self.first_in_source.get(&(id.clone(), restart.upstream));
                let record = record.filter(|record| record.offset == restart.upstream);
                let copy = self.first_in_target.get(&(remote_partition(&self.flow.policy, id), restart.downstream));
                let Some((record, copy)) = record.zip(copy) else { continue };

                let is_lost = match copy.offset == restart.downstream {
                    true => (record.key, record.content) != (copy.key, copy.content),
                    false => !replica.rules.remote_compacts,
                };
                if is_lost {
                    replica.progress.lost_before = replica.progress.lost_before.max(Some(restart.resumed_at));
                }
            }
        }
        Ok(())
    }
}

/// Returns the source offsets that a restart has certainly passed without a copy. They may all be transaction markers.
fn passed_offsets(restart: &Restart) -> Range<i64> {
    let has_copies_between = restart.next_downstream > restart.downstream + 1;

    if has_copies_between { 0..0 } else { restart.upstream + 1..restart.resumed_at }
}
