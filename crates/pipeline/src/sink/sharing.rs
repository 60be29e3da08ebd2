//! Detects other sinks that commit to the same consumer group, which happens when they have the same
//! `consumer.override.group.id`. Sinks that mistook each other's commits for external offset changes would skip
//! records.

use std::fmt;
use std::sync::{Arc, Once};

/// Tracks whether a task shares its consumer group. Clones share their state.
#[derive(Clone)]
pub struct GroupSharing {
    /// Returns the name of another sink that currently uses the group, if any.
    find_other_sink: Arc<dyn Fn() -> Option<String> + Send + Sync>,
    was_found: Arc<Once>,
}

impl GroupSharing {
    /// Creates the tracker. `find_other_sink` is called whenever the group has an offset that the task did not commit.
    pub fn new(find_other_sink: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        GroupSharing { find_other_sink: Arc::new(find_other_sink), was_found: Arc::new(Once::new()) }
    }

    /// Returns whether the group's offsets may come from another sink. Once true, this stays true until the task ends,
    /// because a deleted sink's last commit remains in the group.
    pub(super) fn is_shared(&self, group: &str) -> bool {
        if self.was_found.is_completed() {
            return true;
        }
        let Some(other) = (self.find_other_sink)() else { return false };
        self.was_found.call_once(|| {
            tracing::warn!(
                group,
                other,
                "another sink also commits to this group; external offset changes take effect only when this task \
                 restarts"
            );
        });
        true
    }
}

impl fmt::Debug for GroupSharing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupSharing").field("was_found", &self.was_found.is_completed()).finish_non_exhaustive()
    }
}
