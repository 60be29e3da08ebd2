//! Adds to the status of a move which of its topics no task is copying. The two clusters do not show that.

use std::collections::{BTreeSet, HashMap, HashSet};

use connect_mirror::ASSIGNED_PARTITIONS;
use connect_rest_model::MigrationStatus;
use connect_storage::ClusterState;
use connect_storage::config_records::TargetState;
use connect_storage::records::non_null_settings;
use connect_storage::status_records::{UnitId, UnitState};
use connect_storage::status_store::StatusState;

/// Why a connector or a task copies nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Halt {
    Paused,
    Stopped,
    Failed,
    Unassigned,
    Unreachable,
}

impl Halt {
    fn name_and_remedy(self) -> (&'static str, &'static str) {
        match self {
            Halt::Paused => ("paused", "resume it"),
            Halt::Stopped => ("stopped", "resume it"),
            Halt::Failed => ("failed", "fix the cause in its health or its log, and restart it"),
            Halt::Unassigned => {
                ("unassigned", "unless it is restarting, start the mirror, or a worker that may run it")
            }
            Halt::Unreachable => ("unreachable", "its worker does not respond, so check that the process runs"),
        }
    }
}

/// Whether a source connector and its tasks run.
pub(crate) struct MirrorTasks {
    name: String,
    /// Applies to the topics that no task has.
    connector: Option<Halt>,
    topics: HashMap<String, Option<Halt>>,
    /// The partitions of the tasks that run, such as `orders-0`.
    running: HashSet<String>,
}

impl MirrorTasks {
    pub(crate) fn never_started(name: &str) -> MirrorTasks {
        MirrorTasks {
            name: name.to_owned(),
            connector: Some(Halt::Unassigned),
            topics: HashMap::new(),
            running: HashSet::new(),
        }
    }

    /// `reachable` has the IDs of the workers that respond, if the statuses of others may be outdated.
    pub(crate) fn new(
        name: &str,
        state: &ClusterState,
        statuses: &StatusState,
        reachable: Option<&[&str]>,
    ) -> MirrorTasks {
        let halt_of = |unit: UnitId| {
            let status = statuses.unit(&unit).map(|status| &status.reported);
            let is_unreachable =
                status.zip(reachable).is_some_and(|(status, ids)| !ids.contains(&status.worker_id.as_str()));

            match (state.target_state(name), status.map(|status| status.state)) {
                (TargetState::Stopped, _) | (_, Some(UnitState::Stopped)) => Some(Halt::Stopped),
                (_, Some(UnitState::Failed)) => Some(Halt::Failed),
                (TargetState::Paused, _) | (_, Some(UnitState::Paused)) => Some(Halt::Paused),
                (_, None | Some(UnitState::Unassigned | UnitState::Restarting)) => Some(Halt::Unassigned),
                (_, Some(UnitState::Running)) => is_unreachable.then_some(Halt::Unreachable),
            }
        };

        let mut topics: HashMap<String, Option<Halt>> = HashMap::new();
        let mut running = HashSet::new();
        for (task, config) in (0..).zip(state.tasks(name)) {
            let halt = halt_of(UnitId::Task(name.to_owned(), task));
            let partitions = non_null_settings(&**config).remove(ASSIGNED_PARTITIONS).unwrap_or_default();

            if halt.is_none() {
                running.extend(partitions.split(',').map(|partition| partition.trim().to_owned()));
            }

            for (topic, _) in partitions.split(',').filter_map(|partition| partition.trim().rsplit_once('-')) {
                let known = topics.entry(topic.to_owned()).or_default();
                *known = known.or(halt);
            }
        }

        MirrorTasks { name: name.to_owned(), connector: halt_of(UnitId::Connector(name.to_owned())), topics, running }
    }

    /// Returns whether a partition's task seems not to run, without a definite cause.
    pub(crate) fn is_in_doubt(&self, topic: &str, partition: i32) -> bool {
        matches!(self.halt_of(topic), Some(Halt::Unassigned | Halt::Unreachable))
            && !self.running.contains(&format!("{topic}-{partition}"))
    }

    /// Overrules the statuses for a topic, because the copy of a partition in doubt has grown.
    pub(crate) fn note_progress(&mut self, topic: &str) {
        self.topics.insert(topic.to_owned(), None);
    }

    /// Marks the topics that wait for a copy in vain. That is a warning, because a problem would change exit codes.
    pub(crate) fn annotate(&self, status: &mut MigrationStatus) {
        let mut halts = BTreeSet::new();
        for topic in status.topics.iter_mut().filter(|topic| topic.is_behind()) {
            let halt = self.halt_of(&topic.topic);

            topic.mirror_state = halt.map(|halt| halt.name_and_remedy().0.to_owned());
            halts.extend(halt);
        }

        for (state, remedy) in halts.into_iter().map(Halt::name_and_remedy) {
            status
                .warnings
                .push(format!("records are waiting, but {} or a task of it is {state}; {remedy}", self.name));
        }
    }

    fn halt_of(&self, topic: &str) -> Option<Halt> {
        self.topics.get(topic).copied().unwrap_or(self.connector)
    }
}
