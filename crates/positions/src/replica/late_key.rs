//! Builds the key of a table that was [created without it](crate::Reshape::defers_key).

use std::time::Duration;

use connect_api::TopicPartition;

use super::Replica;
use crate::alteration::Alteration;
use crate::progress::Progress;
use crate::state::MissingKey;
use crate::step::Treatment;
use crate::store::{Failure, Store};

/// A table gets its key after this long without a row. It may be empty after all, or its source may have stopped.
const SILENCE_MAX: Duration = Duration::from_secs(20);

impl Progress {
    pub(super) fn is_key_due(&self) -> bool {
        self.state.missing_key == Some(MissingKey::Due)
    }

    /// Returns whether the table may have all of its rows, but not its key. No offset may be committed then, because a
    /// verification and the age of the copy would take the table for complete.
    pub(super) fn withholds_offset(&self) -> bool {
        matches!(self.state.missing_key, Some(MissingKey::Expecting | MissingKey::Due))
    }

    /// Makes a missing key due.
    pub(super) fn require_key(&mut self) {
        if let Some(missing) = &mut self.state.missing_key {
            *missing = MissingKey::Due;
            self.is_dirty = true;
        }
    }
}

impl<S: Store> Replica<S> {
    pub(super) fn require_key_if_silent(&mut self, name: &TopicPartition) {
        if self.partitions[name].last_read.elapsed() >= SILENCE_MAX {
            self.progress(name).require_key();
        }
    }

    /// A store may continue in the background, and then fails with an outdated position.
    pub(super) async fn build_key(&mut self, name: &TopicPartition) -> Result<(), Failure> {
        // The stored state has to say that the key is due, so that a failed attempt is repeated and reported.
        if self.progress(name).is_dirty {
            self.confirm_position(name).await?;
        }

        let mut progress = self.progress(name).clone();
        progress.state.missing_key = None;

        let table = &progress.state.tables[0];
        let key = table.shape.as_ref().map(|shape| shape.key.clone());

        let mut step = self.planner(name, Treatment::Write).plan(&progress, &[]);
        step.work.alteration = key.map(|key| Alteration::AddKey { table: table.target.clone(), key });
        self.commit(vec![(name, step)]).await
    }
}
