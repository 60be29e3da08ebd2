//! Waits for connectors and their tasks to reach a state after a change.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use connect_client::{Client, Error, Request};
use connect_rest_model::{ConnectorStatus, ExpandedConnector, UnitStatus};

use crate::Console;
use crate::format::plural;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long running or failed units must stay so. A status can predate the change, and a task that has just started
/// often fails at its first record.
const STABLE_FOR: Duration = Duration::from_millis(1500);

/// How long to wait at least before reporting a failure, which may be the one that the change is meant to cure.
const FAILURE_GRACE: Duration = Duration::from_secs(5);

/// Above this number of connectors, one request for all statuses is cheaper than one for each.
const MAX_SINGLE_REQUESTS: usize = 3;

/// The state to wait for. A failed unit ends every wait, because it will not get there by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Whichever state the connector is meant to be in. Use this after a restart or a change of the configuration.
    Started,
    Running,
    Paused,
    Stopped,
}

impl Goal {
    /// Returns whether the connector and all its tasks have reached the goal or failed.
    pub fn is_reached(self, status: &ConnectorStatus) -> bool {
        let state = status.connector.state.as_str();
        let wanted = match self {
            Goal::Started if matches!(state, "PAUSED" | "STOPPED") => state,
            Goal::Started | Goal::Running => "RUNNING",
            Goal::Paused => "PAUSED",
            Goal::Stopped => "STOPPED",
        };
        let has_expected_tasks = match wanted {
            "STOPPED" => status.tasks.is_empty(),
            "RUNNING" => !status.tasks.is_empty() || state == "FAILED",
            _ => true,
        };
        let has_arrived = |unit: &UnitStatus| (unit.state == wanted && unit.stale.is_none()) || unit.state == "FAILED";
        has_expected_tasks && units(status).all(has_arrived)
    }
}

/// Returns the status of the connector instance, followed by those of its tasks.
pub fn units(status: &ConnectorStatus) -> impl Iterator<Item = &UnitStatus> {
    std::iter::once(&status.connector).chain(status.tasks.iter().map(|task| &task.state))
}

/// The outcome of a wait.
#[derive(Debug, Default)]
pub struct Settled {
    /// The last statuses that were read. A connector that has no status yet is absent.
    pub statuses: Vec<ConnectorStatus>,
    /// The connectors that had neither reached the goal nor failed when the time ran out.
    pub pending: Vec<String>,
}

/// Polls until all the named connectors have reached `goal` or failed, or until `timeout` has passed.
pub fn until_settled(
    client: &Client,
    console: &Console,
    names: &[String],
    goal: Goal,
    timeout: Duration,
) -> Result<Settled, Error> {
    let progress = console.progress(&format!("Waiting for {}", plural(names.len(), "connector")));
    let starts_tasks = matches!(goal, Goal::Started | Goal::Running);
    let (started, mut reached_at) = (Instant::now(), None);
    loop {
        let is_late = started.elapsed() >= timeout;
        match read_statuses(client, names) {
            Ok(statuses) => {
                let is_pending = |name: &&String| !statuses.get(*name).is_some_and(|status| goal.is_reached(status));
                let pending: Vec<String> = names.iter().filter(is_pending).cloned().collect();
                reached_at = pending.is_empty().then(|| reached_at.unwrap_or_else(Instant::now));
                let is_certain = |at: Instant| {
                    let has_failure = statuses.values().flat_map(units).any(|unit| unit.state == "FAILED");
                    !starts_tasks
                        || (at.elapsed() >= STABLE_FOR && (!has_failure || started.elapsed() >= FAILURE_GRACE))
                };
                if is_late || names.is_empty() || reached_at.is_some_and(is_certain) {
                    return Ok(Settled { statuses: statuses.into_values().collect(), pending });
                }
                if !pending.is_empty() {
                    progress.set(format!("Waiting for {} of {}", pending.len(), plural(names.len(), "connector")));
                }
            }
            Err(error) if error.is_temporary() && !is_late => progress.set(error.to_string()),
            Err(error) => return Err(error),
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Reads the statuses of the named connectors, and leaves out those that have none.
pub fn read_statuses(client: &Client, names: &[String]) -> Result<BTreeMap<String, ConnectorStatus>, Error> {
    if names.len() > MAX_SINGLE_REQUESTS {
        let request = Request::get(&["connectors"]).query("expand", "status");
        let mut all: BTreeMap<String, ExpandedConnector> = client.fetch(&request)?;
        return Ok(names.iter().filter_map(|name| Some((name.clone(), all.remove(name)?.status?))).collect());
    }
    let mut statuses = BTreeMap::new();
    for name in names {
        match client.get(&["connectors", name, "status"]) {
            Err(error) if error.status() == Some(404) => {}
            status => drop(statuses.insert(name.clone(), status?)),
        }
    }
    Ok(statuses)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::status;

    #[test]
    fn a_goal_is_reached_when_every_unit_is_there_or_has_failed() {
        for (goal, connector, tasks, expected) in [
            (Goal::Started, "RUNNING", &["RUNNING", "FAILED"][..], true),
            (Goal::Started, "RUNNING", &["RUNNING", "RESTARTING"], false),
            (Goal::Started, "RUNNING", &[], false),
            (Goal::Started, "FAILED", &[], true),
            (Goal::Started, "PAUSED", &["PAUSED"], true),
            (Goal::Running, "PAUSED", &["PAUSED"], false),
            (Goal::Paused, "PAUSED", &["RUNNING"], false),
            (Goal::Stopped, "STOPPED", &["FAILED"], false),
            (Goal::Stopped, "STOPPED", &[], true),
        ] {
            assert_eq!(goal.is_reached(&status(connector, tasks)), expected, "{goal:?} {connector} {tasks:?}");
        }
    }
}
