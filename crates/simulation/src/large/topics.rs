//! Simulates the config and status topics. They are never compacted, and each append is stored at once.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::TASKS_PER_CONNECTOR;
use connect_cluster::{
    Constraints, Departure, Departures, Event, Horizon, Incarnation, Member, MemberState, Millis, NO_SET, Nonce,
    Notice, OwnershipRecord, Unit, WantedChange, WorkerId, WorkerProfile,
};

/// The defaults of `status.storage.partitions`, `worker.fence.timeout.ms` and `worker.lease.extension.ms`.
pub(super) const STATUS_PARTITIONS: usize = 5;
pub(super) const FENCE_MS: u64 = 1_000;
pub(super) const EXTENSION_MS: u64 = 35_000;

pub(super) fn profile(id: &WorkerId) -> Arc<WorkerProfile> {
    Arc::new(WorkerProfile { name: id.0.clone(), ..WorkerProfile::default() })
}

/// The state of the config topic after one record.
pub(super) struct ConfigEntry {
    pub(super) at: Millis,
    pub(super) members: Arc<[Member]>,
    pub(super) departures: Arc<Departures>,
    pub(super) changes: Vec<WantedChange>,
    pub(super) notice: Option<Notice>,
}

pub(super) struct StatusEntry {
    pub(super) at: Millis,
    /// An index into [`Topics::units`].
    pub(super) unit: usize,
    pub(super) ownership: OwnershipRecord,
}

#[derive(Default)]
pub(super) struct Topics {
    /// Indexed by offset.
    pub(super) config: Vec<ConfigEntry>,
    /// The records of all status partitions, in the order in which they were written.
    pub(super) status: Vec<StatusEntry>,
    pub(super) status_ends: [i64; STATUS_PARTITIONS],
    pub(super) members: BTreeMap<WorkerId, Member>,
    departures: Departures,
    pub(super) units: Vec<Unit>,
    pub(super) unit_numbers: HashMap<Arc<str>, usize>,
    /// The last status record of each unit.
    pub(super) ownership: Vec<OwnershipRecord>,
}

impl Topics {
    pub(super) fn record_count(&self) -> usize {
        self.config.len() + self.status.len()
    }

    pub(super) fn config_end(&self) -> i64 {
        self.config.len() as i64
    }

    /// Appends a record that has changed the members or the departures.
    fn append_membership(&mut self, at: Millis) {
        let (members, departures) = (self.members.values().cloned().collect(), Arc::new(self.departures.clone()));

        self.config.push(ConfigEntry { at, members, departures, changes: Vec::new(), notice: None });
    }

    /// Appends a record that leaves the members as they are.
    pub(super) fn append_config(&mut self, changes: Vec<WantedChange>, at: Millis) {
        let last = self.config.last().expect("the first record is a join");
        let (members, departures) = (last.members.clone(), last.departures.clone());

        self.config.push(ConfigEntry { at, members, departures, changes, notice: None });
    }

    pub(super) fn append_notice(&mut self, notice: Notice, at: Millis) {
        self.append_config(Vec::new(), at);
        self.config.last_mut().expect("a record was just appended").notice = Some(notice);
    }

    pub(super) fn join(&mut self, id: &WorkerId, nonce: Nonce, settled: bool, at: Millis) {
        let member = Member {
            id: id.clone(),
            incarnation: Incarnation(self.config_end()),
            nonce,
            state: MemberState::Joined,
            settled,
            outdated_version: None,
            fence_ms: Some(FENCE_MS),
            lease_ms: Some(FENCE_MS),
            group_id: None,
            plugins: None,
            chain_plugins: None,
            profile: profile(id),
            extension_ms: EXTENSION_MS,
            isolation_ms: EXTENSION_MS,
            address: None,
        };

        assert!(self.members.insert(id.clone(), member).is_none(), "{id} joined twice");
        self.append_membership(at);
    }

    /// Rewrites the record of a member, which also marks it as settled.
    pub(super) fn update_member(&mut self, id: &WorkerId, state: MemberState, lease_ms: u64, at: Millis) {
        let member = self.members.get_mut(id).expect("only members update their records");
        (member.state, member.settled, member.lease_ms) = (state, true, Some(lease_ms));

        self.append_membership(at);
    }

    /// Rewrites the record of a member that asks for its share, or whose plugins have changed.
    pub(super) fn offer(&mut self, id: &WorkerId, lease_ms: u64, settled: bool, at: Millis) {
        let member = self.members.get_mut(id).expect("only members update their records");
        (member.settled, member.lease_ms) = (settled, Some(lease_ms));

        self.append_membership(at);
    }

    /// Appends a member's tombstone. Returns `false` if it is not a member.
    pub(super) fn remove_member(&mut self, id: &WorkerId, is_confirmed: bool, at: Millis) -> bool {
        let Some(Member { incarnation, extension_ms, isolation_ms, address, .. }) = self.members.remove(id) else {
            return false;
        };

        let offset = self.config_end();
        self.departures.add(Departure { incarnation, offset, extension_ms, isolation_ms, address });
        if is_confirmed {
            self.departures.confirm(incarnation);
        }

        self.append_membership(at);

        true
    }

    pub(super) fn append_horizon(&mut self, horizon: Horizon, at: Millis) {
        let offset = self.config_end();
        self.departures.apply_horizon(horizon, offset);

        self.append_membership(at);
    }

    /// Appends one record for each connector, which stands for its configuration and its task set.
    pub(super) fn create_connectors(&mut self, numbers: &[usize], at: Millis) {
        let (plugin, chain_plugins): (Arc<str>, Arc<[String]>) = ("Idle".into(), Arc::new([]));

        for number in numbers {
            let (connector, commit_offset) = (Arc::<str>::from(format!("c{number}")), self.config_end());
            let instance = (format!("status-connector-{connector}"), None, NO_SET);
            let task = |task| (format!("status-task-{connector}-{task}"), Some(connector.clone()), commit_offset);
            let constraints = Arc::new(Constraints { connector: connector.to_string(), ..Constraints::default() });
            let mut changes = Vec::new();

            for (name, parent_connector, task_set) in (0..TASKS_PER_CONNECTOR).map(task).chain([instance]) {
                let unit = Unit {
                    name: name.into(),
                    parent_connector,
                    task_set,
                    status_partition: (self.units.len() % STATUS_PARTITIONS) as i32,
                    plugin: plugin.clone(),
                    chain_plugins: chain_plugins.clone(),
                    constraints: constraints.clone(),
                    pinned_to: None,
                };

                self.unit_numbers.insert(unit.name.clone(), self.units.len());
                self.ownership.push(OwnershipRecord::Empty);
                self.units.push(unit.clone());
                changes.push(WantedChange::Wanted(unit));
            }

            self.append_config(changes, at);
        }
    }

    pub(super) fn append_status(&mut self, unit: usize, ownership: OwnershipRecord, at: Millis) {
        self.status_ends[self.units[unit].status_partition as usize] += 1;
        self.ownership[unit] = ownership;

        self.status.push(StatusEntry { at, unit, ownership });
    }

    /// Returns the event that delivers a status record.
    pub(super) fn status_event(&self, unit: usize, ownership: OwnershipRecord) -> Event {
        let Unit { name, parent_connector, status_partition, .. } = &self.units[unit];
        let (unit, parent_connector) = (name.clone(), parent_connector.clone());

        Event::StatusRead { unit, parent_connector, partition: *status_partition, ownership }
    }
}
