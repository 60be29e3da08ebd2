//! Carries across a task reconfiguration what offsets cannot: deleted files that are still open, and recent incidents.
//!
//! Every added or removed file restarts the tasks. A stopping task leaves these things in the process, and the next
//! task of the connector takes them. That task still resumes at the stored offsets.

use std::collections::HashSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::file_source::incidents::Incident;

/// How long a handover waits for the next task.
const KEPT_FOR: Duration = Duration::from_secs(30);
/// The number of removed names that stay assigned.
const MAX_REMOVED_NAMES: usize = 256;

static HANDOVERS: Mutex<Vec<Weak<Mutex<Handover>>>> = Mutex::new(Vec::new());

/// A connector's name, and its directory joined with its pattern.
pub type Owner = (String, PathBuf);

pub struct Handover {
    pub owner: Owner,
    /// Each file with the path under which it was followed.
    pub files: Vec<(PathBuf, File)>,
    pub incidents: Vec<Incident>,
}

impl Handover {
    /// Keeps the handover available for [`KEPT_FOR`].
    pub fn leave(self) {
        if self.files.is_empty() && self.incidents.is_empty() {
            return;
        }

        let handover = Arc::new(Mutex::new(self));
        let mut handovers = HANDOVERS.lock();
        handovers.retain(|handover| handover.strong_count() > 0);
        handovers.push(Arc::downgrade(&handover));

        tokio::spawn(async move {
            tokio::time::sleep(KEPT_FOR).await;
            drop(handover);
        });
    }

    /// Takes the owner's incidents, and its files of the assigned paths.
    pub fn take(owner: Owner, is_assigned: impl Fn(&Path) -> bool) -> Handover {
        let mut taken = Handover { owner, files: Vec::new(), incidents: Vec::new() };

        for handover in HANDOVERS.lock().iter().filter_map(Weak::upgrade) {
            let mut handover = handover.lock();
            if handover.owner == taken.owner {
                taken.files.extend(handover.files.extract_if(.., |(path, _)| is_assigned(path)));
                taken.incidents.append(&mut handover.incidents);
            }
        }

        taken
    }
}

/// The names that have most recently left the directory. Each stays assigned to one task, which may have the file open.
#[derive(Default)]
pub struct RemovedNames {
    assignment: Vec<Vec<String>>,
    /// Each name with the number of its last task, oldest first.
    removed: Vec<(String, usize)>,
}

impl RemovedNames {
    /// Records a new assignment of the existing names to tasks.
    pub fn update(&mut self, assignment: &[Vec<String>]) {
        let previous = std::mem::replace(&mut self.assignment, assignment.to_vec());
        for (task, names) in previous.into_iter().enumerate() {
            self.removed.extend(names.into_iter().map(|name| (name, task)));
        }

        // A name with a config provider reference can fail its task, and removing the file must end that.
        let existing: HashSet<&String> = assignment.iter().flatten().collect();
        self.removed.retain(|(name, _)| !existing.contains(name) && !name.contains("${"));

        self.removed = self.removed.split_off(self.removed.len().saturating_sub(MAX_REMOVED_NAMES));
    }

    pub fn of_task(&self, task: usize) -> Vec<&str> {
        let own =
            self.removed.iter().filter(|(_, last_task)| last_task.checked_rem(self.assignment.len()) == Some(task));

        own.map(|(name, _)| name.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_name_has_one_task_until_it_reappears() {
        let mut removed = RemovedNames::default();

        for (tasks, expected) in
            [(&["a", "b"][..], ["", ""]), (&["a", "c"], ["", "b"]), (&["a"], ["bc", ""]), (&["b", "a"], ["", "c"])]
        {
            let assignment: Vec<_> = tasks.iter().map(|name| vec![(*name).to_owned()]).collect();
            removed.update(&assignment);

            assert_eq!([0, 1].map(|task| removed.of_task(task).concat()), expected);
        }
    }
}
