//! Waits for connectors and their tasks to reach a state after a change.

mod flow;

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use connect_client::{Client, Error, Request, ServerKind};
use connect_rest_model::{ConnectorStatus, ConnectorType, ExpandedConnector, UnitStatus};

use crate::Console;
use crate::apply::files::Config;
use crate::format::plural;
use flow::FlowCheck;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long running or failed units must stay so, because a task that has just started often fails at its first record.
const WATCH_TIME: Duration = Duration::from_millis(1500);

/// The same for a sink, whose consumer needs 3 s to join its group by default, and for a Java cluster, whose statuses
/// can predate the change.
const LONG_WATCH_TIME: Duration = Duration::from_secs(5);

/// How long to wait at least before reporting a failure, which may be the one that the change is meant to cure.
const FAILURE_GRACE: Duration = Duration::from_secs(5);

/// Above this number of connectors, one request for all statuses is cheaper than one for each.
const MAX_SINGLE_REQUESTS: usize = 3;

/// The state to wait for. A failed unit ends every wait, because it will not get there by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Whichever state the connector is meant to be in. Use this after a restart.
    Started,
    /// Like `Started`, but only statuses that come from the connector's current configuration count.
    Reconfigured,
    Running,
    Paused,
    Stopped,
}

impl Goal {
    /// Returns whether the connector and all its tasks have reached the goal or failed.
    pub fn is_reached(self, status: &ConnectorStatus) -> bool {
        let state = status.connector.state.as_str();
        let wanted = match self {
            Goal::Started | Goal::Reconfigured if matches!(state, "PAUSED" | "STOPPED") => state,
            Goal::Started | Goal::Reconfigured | Goal::Running => "RUNNING",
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

/// Returns the status of the connector instance, followed by the task statuses.
pub fn units(status: &ConnectorStatus) -> impl Iterator<Item = &UnitStatus> {
    std::iter::once(&status.connector).chain(status.tasks.iter().map(|task| &task.state))
}

/// The outcome of a wait.
#[derive(Debug, Default)]
pub struct Settled {
    /// The last statuses that were read. A connector that has no status yet, or only one from its previous
    /// configuration, is absent.
    pub statuses: Vec<ConnectorStatus>,
    /// The connectors that had neither reached the goal nor failed when the time ran out.
    pub pending: Vec<String>,
    /// The running connectors that could not move records, with the reasons. Only some waits look for these.
    pub stalled: BTreeMap<String, String>,
}

/// Polls until all the named connectors have reached `goal` or failed, or until `timeout` has passed.
pub fn until_settled(
    client: &Client,
    console: &Console,
    names: &[String],
    goal: Goal,
    timeout: Duration,
) -> Result<Settled, Error> {
    watch(client, console, names, goal, timeout, None)
}

/// Like [`until_settled`] after a write of these configurations, but a connector that is stalled has not arrived.
pub(crate) fn until_working(
    client: &Client,
    console: &Console,
    configs: Vec<(&str, &Config)>,
    timeout: Duration,
) -> Result<Settled, Error> {
    let names: Vec<String> = configs.iter().map(|(name, _)| (*name).to_owned()).collect();
    watch(client, console, &names, Goal::Reconfigured, timeout, Some(FlowCheck::new(&configs)))
}

fn watch(
    client: &Client,
    console: &Console,
    names: &[String],
    goal: Goal,
    timeout: Duration,
    mut flow: Option<FlowCheck>,
) -> Result<Settled, Error> {
    let progress = console.progress(&format!("Waiting for {}", plural(names.len(), "connector")));
    let (started, mut reached_at) = (Instant::now(), None);
    loop {
        let (is_late, polled_at) = (started.elapsed() >= timeout, Instant::now());
        let polled = poll(client, names, goal).and_then(|(mut settled, is_exact)| {
            flow.iter_mut().try_for_each(|flow| flow.update(client, &mut settled))?;
            Ok((settled, is_exact))
        });

        match polled {
            Ok((mut settled, is_exact)) => {
                reached_at = settled.pending.is_empty().then(|| reached_at.unwrap_or_else(Instant::now));
                let watched = reached_at.map(|at: Instant| at.elapsed());
                let is_certain = |watched: Duration| {
                    is_certain(goal, &settled, is_exact, watched, started.elapsed())
                        && flow.as_ref().is_none_or(|flow| flow.is_certain(&settled, watched))
                };
                if is_late || names.is_empty() || watched.is_some_and(is_certain) {
                    flow.iter().for_each(|flow| flow.conclude(&mut settled, watched.unwrap_or_default()));
                    return Ok(settled);
                }

                let total = plural(names.len(), "connector");
                progress.set(match settled.pending.len() + settled.stalled.len() {
                    0 => format!("Watching {total} for early failures"),
                    pending => format!("Waiting for {pending} of {total}"),
                });
            }
            Err(error) if error.is_temporary() && !is_late => progress.set(error.to_string()),
            Err(error) => return Err(error),
        }
        // The statuses of a large cluster are expensive, so do not keep the worker busy with them.
        thread::sleep(polled_at.elapsed().clamp(POLL_INTERVAL, POLL_INTERVAL * 8));
    }
}

/// Returns whether to trust a state that has lasted for `watched`, after a wait of `waited` in total.
fn is_certain(goal: Goal, settled: &Settled, is_exact: bool, watched: Duration, waited: Duration) -> bool {
    let has_sink = settled.statuses.iter().any(|status| status.connector_type != ConnectorType::Source);
    let has_failure = settled.statuses.iter().flat_map(units).any(|unit| unit.state == "FAILED");
    let watch_time = if has_sink || !is_exact { LONG_WATCH_TIME } else { WATCH_TIME };
    let may_be_old_failure = has_failure && waited < FAILURE_GRACE;

    match goal {
        Goal::Paused => true,
        Goal::Stopped => !may_be_old_failure,
        _ => watched >= watch_time && !may_be_old_failure,
    }
}

/// Reads the present state. Also returns whether the cluster guarantees that its statuses do not predate the change.
fn poll(client: &Client, names: &[String], goal: Goal) -> Result<(Settled, bool), Error> {
    let mut current = names.to_vec();
    let is_exact = client.server_kind()? == ServerKind::ConnectNode;

    // The statuses are read second, so they are at least as new as these responses.
    if goal == Goal::Reconfigured && is_exact {
        let request = Request::get(&["connectors"]).query("expand", "change");
        let connectors: BTreeMap<String, ExpandedConnector> = client.fetch(&request)?;
        let is_in_effect = |connector: &ExpandedConnector| connector.change.as_ref().is_none_or(|it| it.in_effect);
        current.retain(|name| connectors.get(name).is_some_and(is_in_effect));
    }
    let statuses = read_statuses(client, &current)?;
    let is_pending = |name: &&String| !statuses.get(*name).is_some_and(|status| goal.is_reached(status));
    let pending = names.iter().filter(is_pending).cloned().collect();
    Ok((Settled { statuses: statuses.into_values().collect(), pending, ..Settled::default() }, is_exact))
}

/// Reads the statuses of the named connectors, and skips those that have none.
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
    fn failed_connector_gets_time_to_stop() {
        let is_final = |state, waited| {
            let settled = Settled { statuses: vec![status(state, &[])], ..Settled::default() };
            is_certain(Goal::Stopped, &settled, true, waited, waited)
        };

        assert!(is_final("STOPPED", Duration::ZERO));
        assert!(!is_final("FAILED", Duration::ZERO));
        assert!(is_final("FAILED", FAILURE_GRACE));
    }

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

    #[test]
    fn sinks_failures_and_java_clusters_are_watched_for_longer() {
        let (sink, source) = (ConnectorType::Sink, ConnectorType::Source);
        for (connector_type, task, is_exact, expected) in [
            (source, "RUNNING", true, [false, true, true]),
            (source, "FAILED", true, [false, false, true]),
            (source, "RUNNING", false, [false, false, true]),
            (sink, "RUNNING", true, [false, false, true]),
        ] {
            let statuses = vec![ConnectorStatus { connector_type, ..status("RUNNING", &[task]) }];
            let settled = Settled { statuses, ..Settled::default() };
            let after = |time| is_certain(Goal::Reconfigured, &settled, is_exact, time, time);
            assert_eq!([1, 2, 5].map(Duration::from_secs).map(after), expected, "{connector_type:?} {task} {is_exact}");
            assert!(is_certain(Goal::Paused, &settled, is_exact, Duration::ZERO, Duration::ZERO));
        }
    }
}
