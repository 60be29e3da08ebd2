//! Decides what happens to the drain and the pins of a worker with a `worker.deployment` once it is gone. Such a worker
//! does not return under its name, unless it is only restarting. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use connect_cluster::{Member, MemberState, Millis};
use connect_storage::ClusterState;
use connect_storage::placement::{PlacementRecord, ReplaceableWorker};

use super::members;

/// How long a worker must be absent before its pins pass to a replacement.
pub(super) const REPLACED_AFTER_MS: u64 = 30_000;

/// How long a worker must be absent before its drain and pins are removed. Kubernetes waits up to five minutes before
/// it restarts a container.
pub(super) const EXPIRED_AFTER_MS: u64 = 600_000;

/// Since when each replaceable worker has been absent, by name.
#[derive(Debug, Clone, Default)]
pub(super) struct Absences(BTreeMap<String, Millis>);

impl Absences {
    pub(super) fn update(&mut self, state: &ClusterState, now: Millis) {
        let since = |name: &str| self.0.get(name).copied().unwrap_or(now);

        self.0 = absent_workers(state).map(|(name, _)| (name.clone(), since(name))).collect();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Passes on or removes what is stored for the workers that have been absent for long enough.
    pub(super) fn apply(&self, state: &ClusterState, record: &mut PlacementRecord, now: Millis) {
        let members = members(state);

        for (name, worker) in absent_workers(state) {
            let absent_ms = self.0.get(name).map_or(0, |since| now.since(*since));

            if absent_ms >= REPLACED_AFTER_MS
                && let Some(replacement) = find_replacement(&members, record, worker)
            {
                pass_pins(record, name, replacement.name());
            }

            if absent_ms >= EXPIRED_AFTER_MS {
                remove_worker(record, name);
            }
        }
    }
}

/// Returns the member that writes these changes: the oldest.
pub(super) fn responsible_member(members: &[Member]) -> Option<&Member> {
    members.iter().min_by_key(|member| member.incarnation)
}

/// Makes `replaceable` match the drains and pins of a record that is about to be written.
pub(super) fn update_replaceable(state: &ClusterState, record: &mut PlacementRecord) {
    let names: BTreeSet<String> = stored_names(record).map(str::to_owned).collect();
    record.replaceable.retain(|name, _| names.contains(name));

    for member in members(state).iter().filter(|member| names.contains(member.name())) {
        let previous = record.replaceable.remove(member.name());
        let offset = previous.map_or(state.next_offset(), |worker| worker.offset);

        if let Some(deployment) = member.profile.deployment.as_deref() {
            let worker = ReplaceableWorker { deployment: deployment.to_owned(), offset };
            record.replaceable.insert(member.name().to_owned(), worker);
        }
    }
}

fn stored_names(record: &PlacementRecord) -> impl Iterator<Item = &str> {
    let pinned = record.pins.values().flat_map(|pins| pins.tasks.values());

    record.drains.iter().chain(pinned).map(String::as_str)
}

fn absent_workers(state: &ClusterState) -> impl Iterator<Item = (&String, &ReplaceableWorker)> {
    let members = members(state);

    state.placement().replaceable.iter().filter(move |(name, _)| members.iter().all(|it| it.name() != name.as_str()))
}

/// Returns a newer member of the worker's deployment. It must have no pins yet, so that tasks that were pinned to
/// different workers stay apart.
fn find_replacement<'a>(
    members: &'a [Member],
    record: &PlacementRecord,
    worker: &ReplaceableWorker,
) -> Option<&'a Member> {
    let taken: BTreeSet<&str> = stored_names(record).collect();

    members
        .iter()
        .filter(|member| {
            member.profile.deployment.as_deref() == Some(worker.deployment.as_str())
                && member.incarnation.0 >= worker.offset
        })
        .filter(|member| member.state == MemberState::Joined && !taken.contains(member.name()))
        .max_by_key(|member| member.incarnation)
}

fn pass_pins(record: &mut PlacementRecord, from: &str, to: &str) {
    for worker in record.pins.values_mut().flat_map(|pins| pins.tasks.values_mut()) {
        if worker == from {
            to.clone_into(worker);
        }
    }
}

fn remove_worker(record: &mut PlacementRecord, name: &str) {
    record.drains.remove(name);

    for pins in record.pins.values_mut() {
        pins.tasks.retain(|_, worker| worker != name);
    }

    record.pins.retain(|_, pins| !pins.tasks.is_empty());
}
