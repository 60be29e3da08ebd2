//! `connect-node drain` and `undrain`: empty a worker and keep it empty, and let it run tasks again.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use connect_client::{Client, Request};
use connect_rest_model::{ClusterView, ConnectorPlacement, DrainResponse, PlacementView, WorkerPlacement};
use serde::Serialize;

use super::restarts::Restarts;
use super::{DEFAULT_WAIT, poll};
use crate::format::{parse_duration, plural, shell_word};
use crate::{Connection, Console, Line, ProblemsFound};

/// The number of units that the text lists. The JSON has all of them.
const LISTED_MAX: usize = 20;

/// Options of `connect-node drain`.
#[derive(clap::Args)]
pub struct DrainArguments {
    /// Drain the worker even if some connectors can run on no other, and therefore stop.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    common: Arguments,
}

/// Options of `connect-node undrain`, which `drain` has too.
#[derive(clap::Args)]
pub struct Arguments {
    /// The worker's name, or its advertised host:port, as shown by `workers`.
    worker: String,
    /// How long to wait for the tasks to move. With 0, do not wait. The default is 2m.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    response: DrainResponse,
    /// Whether the change has taken full effect.
    done: bool,
    /// The worker when the wait ended, unless it is not running.
    worker: Option<WorkerPlacement>,
    /// The units that have yet to leave a drained worker, or to reach another.
    remaining: Vec<RemainingUnit>,
}

#[derive(Debug, PartialEq, Serialize)]
struct RemainingUnit {
    connector: String,
    /// `None` for the connector instance.
    task: Option<u32>,
    /// The drained worker, or `None` between two workers.
    worker_id: Option<String>,
}

pub fn run_drain(DrainArguments { force, common }: &DrainArguments, console: &Console) -> Result<()> {
    let wait = common.wait.unwrap_or(DEFAULT_WAIT);
    drain(&common.connection.client()?, console, &common.worker, *force, wait, common.json)
}

pub fn run_undrain(arguments: &Arguments, console: &Console) -> Result<()> {
    let wait = arguments.wait.unwrap_or(DEFAULT_WAIT);
    undrain(&arguments.connection.client()?, console, &arguments.worker, wait, arguments.json)
}

pub(crate) fn drain(
    client: &Client,
    console: &Console,
    worker: &str,
    force: bool,
    wait: Duration,
    json: bool,
) -> Result<()> {
    let before = super::read(client, "drain")?;
    let restarts = Restarts::expect(client, &connectors_on(&before, worker))?;

    let response = request_drain(client, &before, worker, force)?;
    let started_at = Instant::now();

    let remaining = |view: &PlacementView| {
        let report = drain_report(&response, &before, view);
        (!report.done).then(|| format!("Draining {}: {} left", response.name, report.remaining.len()))
    };
    let after = poll(console, wait, || client.placement(), remaining)
        .with_context(|| format!("{} is being drained, but its tasks could not be checked", response.name))?;

    let report = drain_report(&response, &before, &after);
    finish(console, &report, (!json).then(|| drain_lines(&report)), wait)?;

    if wait.is_zero() {
        return Ok(());
    }
    restarts.check(client, console, &after, wait.saturating_sub(started_at.elapsed()), json)
}

/// Stores the drain. Errors name commands and options, which the worker cannot know.
fn request_drain(client: &Client, view: &PlacementView, worker: &str, force: bool) -> Result<DrainResponse> {
    let error = match client.drain(worker, force) {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };

    match error.status() {
        // A script may repeat its drain after it has stopped the worker.
        Some(404) if view.drains.iter().any(|name| name == worker) => {
            Ok(DrainResponse { name: worker.to_owned(), drained: true, stranded: Vec::new() })
        }
        Some(404) if find_worker(view, worker).is_none() => {
            bail!("no running worker has the name or address {worker}; `connect-node workers` lists them")
        }
        Some(409) if error.to_string().contains("force the drain") => {
            bail!("{error}; to force it, run `connect-node drain --force {}`", shell_word(worker))
        }
        _ => Err(error.into()),
    }
}

pub(crate) fn undrain(client: &Client, console: &Console, worker: &str, wait: Duration, json: bool) -> Result<()> {
    super::read(client, "undrain")?;
    let response = client.undrain(worker)?;

    // The members are read first, so that the tasks are counted after the worker has taken them.
    let read = || {
        let cluster: ClusterView = client.fetch(&Request::get(&["cluster"]).query("units", false))?;
        Ok(undrain_report(&response, &cluster, &client.placement()?))
    };
    let remaining = |report: &Report| (!report.done).then(|| format!("Moving tasks to {}", response.name));
    let report = poll(console, wait, read, remaining)
        .with_context(|| format!("{} is no longer drained, but its tasks could not be checked", response.name))?;

    finish(console, &report, (!json).then(|| vec![undrain_line(&report)]), wait)
}

/// Prints `lines`, or the report as JSON if there are none.
fn finish(console: &Console, report: &Report, lines: Option<Vec<Line>>, wait: Duration) -> Result<()> {
    match lines {
        Some(lines) => console.lines(&lines)?,
        None => console.json(report)?,
    }

    if report.done || wait.is_zero() { Ok(()) } else { Err(ProblemsFound.into()) }
}

fn find_worker<'a>(view: &'a PlacementView, id_or_name: &str) -> Option<&'a WorkerPlacement> {
    let by_id = view.workers.iter().find(|worker| worker.worker_id == id_or_name);
    by_id.or_else(|| view.workers.iter().find(|worker| worker.name == id_or_name))
}

/// Returns the sorted names of the connectors that have their instance or a task on a worker.
fn connectors_on(view: &PlacementView, id_or_name: &str) -> Vec<String> {
    let Some(worker) = find_worker(view, id_or_name) else { return Vec::new() };
    let is_there = |connector: &&ConnectorPlacement| {
        holders(connector).any(|(_, holder)| holder.as_ref() == Some(&worker.worker_id))
    };

    view.connectors.iter().filter(is_there).map(|connector| connector.name.clone()).collect()
}

/// Returns the number and the worker of each task, after the worker of the connector instance.
fn holders(connector: &ConnectorPlacement) -> impl Iterator<Item = (Option<u32>, &Option<String>)> {
    let tasks = connector.tasks.iter().map(|task| (Some(task.task), &task.worker_id));
    std::iter::once((None, &connector.worker_id)).chain(tasks)
}

/// A drain is done once the worker is empty, and the connectors that it had are placed wherever that is possible.
fn drain_report(response: &DrainResponse, before: &PlacementView, now: &PlacementView) -> Report {
    let worker = find_worker(now, &response.name);
    let drained_id = worker.or(find_worker(before, &response.name)).map(|worker| &worker.worker_id);
    let is_drained_worker = |worker_id: &Option<String>| worker_id.is_some() && worker_id.as_ref() == drained_id;
    let leaving = connectors_on(before, &response.name);

    let mut remaining = Vec::new();
    for connector in &now.connectors {
        let was_there = leaving.binary_search(&connector.name).is_ok();
        let needs_worker = was_there && !now.eligible_workers(connector).is_empty();

        for (task, worker_id) in holders(connector) {
            if is_drained_worker(worker_id) || (needs_worker && worker_id.is_none()) {
                remaining.push(RemainingUnit { connector: connector.name.clone(), task, worker_id: worker_id.clone() });
            }
        }
    }

    let is_empty = worker.is_none_or(|worker| worker.state != "joined" && worker.connectors + worker.tasks == 0);
    Report { response: response.clone(), done: is_empty && remaining.is_empty(), worker: worker.cloned(), remaining }
}

fn undrain_report(response: &DrainResponse, cluster: &ClusterView, view: &PlacementView) -> Report {
    let worker = find_worker(view, &response.name);
    let member = cluster.members.iter().find(|member| worker.is_some_and(|it| it.worker_id == member.worker_id));
    let done = member.is_none_or(|member| member.state == "joined" && member.settled);

    Report { response: response.clone(), done, worker: worker.cloned(), remaining: Vec::new() }
}

fn drain_lines(report: &Report) -> Vec<Line> {
    let name = &report.response.name;
    let mut lines = vec![Line::from(if report.done {
        format!("Drained {name}. It stays empty until `connect-node undrain {}`.", shell_word(name))
    } else {
        format!("The drain of {name} is not complete yet, and continues in the background.")
    })];

    for RemainingUnit { connector, task, worker_id } in report.remaining.iter().take(LISTED_MAX) {
        let unit = task.map_or_else(|| connector.clone(), |task| format!("{connector} task {task}"));
        let state = if worker_id.is_some() { "is still there" } else { "has no worker yet" };
        lines.push(format!("  {unit} {state}").into());
    }
    if report.remaining.len() > LISTED_MAX {
        lines.push(format!("  and {} more", report.remaining.len() - LISTED_MAX).into());
    }

    let stranded = report.response.stranded.iter();
    lines.extend(stranded.map(|connector| format!("No other worker can run {connector}, so it does not run.").into()));
    lines
}

fn undrain_line(report: &Report) -> Line {
    let state = match &report.worker {
        None => "It is not running, and gets tasks when it starts.".to_owned(),
        Some(worker) if report.done => format!("It has {}.", plural(worker.tasks, "task")),
        Some(worker) => format!("It has {} so far, and is still taking its share.", plural(worker.tasks, "task")),
    };
    format!("{} is no longer drained. {state}", report.response.name).into()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::samples::text;

    /// Worker `a:1` is called `one`. `holders` run the two tasks of `orders`, whose instance is on `b:1`.
    fn view(state: &str, holders: [Option<&str>; 2], pool: &[&str]) -> PlacementView {
        let tasks = holders.iter().filter(|holder| **holder == Some("a:1")).count();
        let worker = json!({"worker_id": "a:1", "name": "one", "labels": {}, "state": state, "connectors": 0,
                            "tasks": tasks});
        let orders = json!({"name": "orders", "pool": 0, "worker_id": "b:1",
                            "tasks": [{"task": 0, "worker_id": holders[0]}, {"task": 1, "worker_id": holders[1]}]});
        let unrelated = json!({"name": "unplaced", "pool": 0, "worker_id": null, "tasks": []});

        from_value(json!({"workers": [worker], "drains": [], "pools": [pool],
                          "connectors": [orders, unrelated]}))
        .unwrap()
    }

    fn report(now: &PlacementView) -> Report {
        let response = DrainResponse { name: "one".into(), drained: true, stranded: Vec::new() };
        drain_report(&response, &view("joined", [Some("a:1"); 2], &["a:1", "b:1"]), now)
    }

    #[test]
    fn unfinished_drain_lists_what_is_left_and_is_a_problem_after_a_wait() {
        let report = report(&view("drained", [Some("a:1"), None], &["b:1"]));

        assert_eq!(
            text(&drain_lines(&report)),
            "The drain of one is not complete yet, and continues in the background.\n  \
             orders task 0 is still there\n  orders task 1 has no worker yet\n"
        );
        let finish_after = |wait| finish(&Console::captured(), &report, None, wait);
        assert!(finish_after(DEFAULT_WAIT).unwrap_err().is::<ProblemsFound>());
        assert!(finish_after(Duration::ZERO).is_ok());
    }

    #[test]
    fn drain_is_done_when_the_worker_accepts_nothing_and_its_tasks_are_placed_if_they_can_be() {
        assert!(report(&view("drained", [Some("b:1"); 2], &["b:1"])).done);
        assert!(report(&view("drained", [None; 2], &[])).done);
        assert!(!report(&view("joined", [Some("b:1"); 2], &["b:1"])).done);
    }
}
