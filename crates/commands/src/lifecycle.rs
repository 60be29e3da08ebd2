//! `connect-node pause`, `resume`, `stop`, `restart` and `delete`, which act on several connectors at once.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use connect_client::{Client, Error, Request};
use connect_health::checks::list;
use connect_rest_model::{ConnectorStatus, EndedCopy, ExternalResources, NOTE_HEADER};
use serde::Serialize;

use crate::format::{parse_duration, plural};
use crate::wait::{self, Goal, Settled};
use crate::{Connection, Console, Line, ProblemsFound, Style, Table, cluster, copies};

/// How long to repeat a request that a Java worker rejects during a rebalance.
const MAX_REBALANCE: Duration = Duration::from_secs(60);
const REBALANCE_DELAY: Duration = Duration::from_millis(500);

/// Longer than the worker's own limit for a request.
const END_TIMEOUT: Duration = Duration::from_secs(100);

/// The options that all five commands have.
#[derive(clap::Args)]
pub struct Selection {
    /// The connectors or copies. The name of a connector may contain * and ?.
    #[arg(value_name = "CONNECTOR", required = true)]
    connectors: Vec<String>,
    /// The reason, for the history.
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    /// List the connectors that would be affected, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation. Only `delete` asks.
    #[arg(long, short)]
    yes: bool,
    /// Print the result for each connector as a JSON array.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Options of `connect-node pause`, `resume` and `stop`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    selection: Selection,
    /// How long to wait for the new state. With 0, do not wait.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    wait: Duration,
}

/// Options of `connect-node restart`.
#[derive(clap::Args)]
pub struct RestartArguments {
    /// Restart only the connectors and tasks that have failed.
    #[arg(long)]
    failed: bool,
    /// Restart only this task.
    #[arg(long, value_name = "NUMBER")]
    task: Option<u32>,
    #[command(flatten)]
    common: Arguments,
}

/// Options of `connect-node delete`.
#[derive(clap::Args)]
pub struct DeleteArguments {
    /// Also drop what the connectors keep in their databases, such as a replication slot. Its unread changes are lost.
    /// Deleting a copy does so by default.
    #[arg(long)]
    drop_resources: bool,
    /// Drop nothing in the databases, for example because a copy's source is gone.
    #[arg(long, conflicts_with = "drop_resources")]
    keep_resources: bool,
    #[command(flatten)]
    selection: Selection,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Pause,
    Resume,
    Stop,
    Restart {
        only_failed: bool,
        task: Option<u32>,
    },
    /// Without a choice, only a copy's resources are dropped.
    Delete {
        drop_resources: Option<bool>,
    },
}

impl Action {
    /// Returns the verb in its plain form and as the start of a report.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Action::Pause => ("pause", "Paused"),
            Action::Resume => ("resume", "Resumed"),
            Action::Stop => ("stop", "Stopped"),
            Action::Restart { .. } => ("restart", "Restarted"),
            Action::Delete { .. } => ("delete", "Deleted"),
        }
    }

    fn request(self, name: &str) -> Request {
        match self {
            Action::Pause | Action::Resume | Action::Stop => Request::put(&["connectors", name, self.words().0]),
            Action::Restart { task: Some(task), .. } => {
                Request::post(&["connectors", name, "tasks", &task.to_string(), "restart"])
            }
            Action::Restart { only_failed, .. } => Request::post(&["connectors", name, "restart"])
                .query("includeTasks", true)
                .query("onlyFailed", only_failed),
            Action::Delete { .. } => Request::delete(&["connectors", name]),
        }
    }

    fn goal(self) -> Option<Goal> {
        match self {
            Action::Pause => Some(Goal::Paused),
            Action::Resume => Some(Goal::Running),
            Action::Stop => Some(Goal::Stopped),
            Action::Restart { .. } => Some(Goal::Started),
            Action::Delete { .. } => None,
        }
    }

    /// Returns the tasks that the action affects, or `None` if it leaves the whole connector alone.
    fn tasks(self, status: Option<&ConnectorStatus>) -> Option<Vec<u32>> {
        let (only_failed, only_task) = match self {
            Action::Restart { only_failed, task } => (only_failed, task),
            _ => (false, None),
        };
        let tasks = status.iter().flat_map(|status| &status.tasks);
        let tasks =
            tasks.filter(|it| only_task.is_none_or(|id| id == it.id) && (!only_failed || it.state.state == "FAILED"));
        let tasks: Vec<u32> = tasks.map(|task| task.id).collect();
        let has_failed_instance = only_task.is_none() && status.is_some_and(|it| it.connector.state == "FAILED");
        (!only_failed || has_failed_instance || !tasks.is_empty()).then_some(tasks)
    }
}

/// What happened to one connector, or to a copy that is deleted.
#[derive(Default, Serialize)]
struct Outcome {
    name: String,
    /// Whether the cluster accepted the request.
    done: bool,
    error: Option<String>,
    /// The affected tasks.
    tasks: Vec<u32>,
    /// The status after the wait.
    status: Option<ConnectorStatus>,
    /// What deleting a copy removes.
    #[serde(skip_serializing_if = "Option::is_none")]
    copy: Option<EndedCopy>,
    /// What the connector keeps in its external system, if that matters to the action.
    #[serde(skip)]
    resources: Option<String>,
    #[serde(skip)]
    drops_resources: bool,
    /// Whether the action is a restart, which leaves this connector stopped.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stays_stopped: bool,
}

pub(crate) fn run(action: Action, arguments: &Arguments, console: &Console) -> Result<()> {
    execute(action, &arguments.selection, arguments.wait, console)
}

pub(crate) fn run_restart(arguments: &RestartArguments, console: &Console) -> Result<()> {
    run(Action::Restart { only_failed: arguments.failed, task: arguments.task }, &arguments.common, console)
}

pub(crate) fn run_delete(arguments: &DeleteArguments, console: &Console) -> Result<()> {
    let DeleteArguments { drop_resources, keep_resources, .. } = *arguments;
    let drop_resources = (drop_resources || keep_resources).then_some(drop_resources);

    execute(Action::Delete { drop_resources }, &arguments.selection, Duration::ZERO, console)
}

fn execute(action: Action, selection: &Selection, timeout: Duration, console: &Console) -> Result<()> {
    let client = selection.connection.client()?;
    let mut outcomes = plan(&client, console, action, &selection.connectors)?;
    let verb = action.words().0;
    if let Action::Delete { drop_resources } = action {
        find_resources(&client, console, drop_resources == Some(true), &mut outcomes)?;
    }
    if selection.dry_run {
        note_copies(console, &outcomes, "Would delete");
        note_resources(console, &outcomes, true);
        let lines: Vec<Line> = outcomes.iter().map(|it| format!("Would {verb} {}", it.name).into()).collect();
        return Ok(if selection.json { console.json(&outcomes) } else { console.lines(&lines) }?);
    }
    if let Action::Delete { drop_resources } = action {
        outcomes.iter().filter(|_| !selection.yes && outcomes.len() > 1).for_each(|it| console.note(&it.name));
        if !selection.yes {
            note_copies(console, &outcomes, "This deletes");
            let dropped = outcomes.iter().filter(|it| it.drops_resources).filter_map(|it| it.resources.as_ref());
            dropped.for_each(|resources| console.note(format!("This drops {resources}.")));
        }
        console.confirm(&format!("Delete {}?", subject(&outcomes.iter().collect::<Vec<_>>())), selection.yes)?;

        for outcome in outcomes.iter_mut().filter(|it| !selection.yes && drop_resources.is_none() && it.copy.is_none())
        {
            let Some(resources) = &outcome.resources else { continue };
            let question = format!("Also drop {resources}? Then {} cannot resume later.", outcome.name);
            outcome.drops_resources = console.ask(&question)?;
        }
    }
    send_all(&client, console, action, selection.note.as_deref(), &mut outcomes);

    let done: Vec<String> = outcomes.iter().filter(|it| it.done).map(|it| it.name.clone()).collect();
    let settled = match action.goal().filter(|_| !timeout.is_zero() && !done.is_empty()) {
        Some(goal) => wait::until_settled(&client, console, &done, goal, timeout),
        None => Ok(Settled::default()),
    };
    let statuses: BTreeMap<_, _> = settled.iter().flat_map(|it| &it.statuses).map(|it| (&it.name, it)).collect();
    outcomes.iter_mut().for_each(|it| it.status = statuses.get(&it.name).map(|status| (*status).clone()));
    if selection.json {
        console.json(&outcomes)?;
    } else {
        console.lines(summary(action, &outcomes).map(Line::from).as_slice())?;
        for Outcome { name, .. } in outcomes.iter().filter(|it| it.done && it.stays_stopped) {
            console.line(format!("{name} stays stopped; `resume` starts it."))?;
        }
        console.lines(&settled.as_ref().map(trouble).unwrap_or_default())?;
    }
    note_copies(console, outcomes.iter().filter(|it| it.done), "Deleted");
    note_resources(console, &outcomes, false);
    report_errors(console, verb, &outcomes)?;
    let settled = settled.context("the requests were accepted, but their effect could not be checked")?;
    // A task that had failed stays so when its connector is paused, which is no fault of the pause.
    let is_fine = if action == Action::Pause { settled.pending.is_empty() } else { trouble(&settled).is_empty() };
    if is_fine { Ok(()) } else { Err(ProblemsFound.into()) }
}

/// Returns what to act on. A copy is deleted as a whole, and otherwise stands for its connectors.
fn plan(client: &Client, console: &Console, action: Action, patterns: &[String]) -> Result<Vec<Outcome>> {
    let _progress = console.progress("Reading the connectors");
    let (copies, mut names) = copies::select(client, patterns)?;
    let mut ended = Vec::new();

    for copy in copies {
        names.retain(|name| copy.connectors().all(|own| own != name));

        if let Action::Delete { drop_resources } = action {
            ended.push(plan_end(client, copy.name, drop_resources.unwrap_or(true))?);
        } else {
            copies::incompleteness(&copy).into_iter().for_each(|problem| console.warn(problem));
            names.extend(copy.connectors().cloned());
        }
    }

    let statuses = wait::read_statuses(client, &names)?;
    let outcome = |name: String| {
        let status = statuses.get(&name);
        let is_stopped = status.is_some_and(|status| status.connector.state == "STOPPED");
        let stays_stopped = is_stopped && matches!(action, Action::Restart { .. });

        Some(Outcome { tasks: action.tasks(status)?, name, stays_stopped, ..Outcome::default() })
    };
    Ok(names.into_iter().filter_map(outcome).chain(ended).collect())
}

fn end_request(copy: &str) -> Request {
    Request::delete(&["replications", copy]).timeout(END_TIMEOUT)
}

fn plan_end(client: &Client, name: String, drops_resources: bool) -> Result<Outcome> {
    let request = end_request(&name).query("dryRun", true).repeatable();
    let copy: EndedCopy = client.fetch(&request).with_context(|| format!("cannot delete {name}"))?;
    let resources = (!copy.resources.is_empty()).then(|| copy.resources.join(" and "));

    Ok(Outcome { name, copy: Some(copy), resources, drops_resources, ..Outcome::default() })
}

fn note_copies<'a>(console: &Console, outcomes: impl IntoIterator<Item = &'a Outcome>, verb: &str) {
    for copy in outcomes.into_iter().filter_map(|outcome| outcome.copy.as_ref()) {
        let state = if copy.warnings.is_empty() { ", with the copy's offsets and marks" } else { "" };
        console.note(format!("{verb} {}{state}. The target keeps its tables.", copy.connectors.join(" and ")));

        if !copy.topics.is_empty() {
            let count = plural(copy.topics.len(), "topic");
            console.note(format!("{verb} {count}, with any changes that the target lacks: {}.", list(&copy.topics)));
        }
        copy.warnings.iter().for_each(|warning| console.warn(warning));
    }
}

fn find_resources(client: &Client, console: &Console, drop_resources: bool, outcomes: &mut [Outcome]) -> Result<()> {
    let _progress = console.progress("Looking for replication slots");

    for outcome in outcomes.iter_mut().filter(|it| it.copy.is_none()) {
        let request = Request::get(&["connectors", &outcome.name, "external-resources"]);
        let found: ExternalResources = match client.fetch(&request) {
            Ok(found) => found,
            Err(error) if drop_resources => {
                return Err(cluster::explain_missing_extension(client, "delete --drop-resources", error));
            }
            // Java workers and earlier releases can still delete.
            Err(_) => break,
        };

        outcome.resources = (!found.resources.is_empty()).then(|| found.resources.join(" and "));
        outcome.drops_resources = drop_resources;
    }
    Ok(())
}

fn note_resources(console: &Console, outcomes: &[Outcome], is_dry_run: bool) {
    for outcome in outcomes.iter().filter(|it| it.done || is_dry_run) {
        let Some(resources) = &outcome.resources else { continue };

        match (outcome.drops_resources, is_dry_run) {
            (true, true) => console.note(format!("Would drop {resources}.")),
            (true, false) => console.note(format!("Dropped {resources}.")),
            (false, true) => console.note(format!("Would keep {resources}, unless you pass --drop-resources.")),
            (false, false) => console.warn(format!(
                "{} has left {resources}. Nothing monitors that now, and it can fill the database's disk. Drop it \
                 there unless a connector will resume from it; next time, --drop-resources does that.",
                outcome.name
            )),
        }
    }
}

/// Sends one request per connector. After an error that would affect all of them, the others are not attempted.
fn send_all(client: &Client, console: &Console, action: Action, note: Option<&str>, outcomes: &mut [Outcome]) {
    let (progress, total) = (console.progress("Sending the requests"), outcomes.len());
    for (index, outcome) in outcomes.iter_mut().enumerate() {
        progress.set(format!("Asking to {} {} ({} of {total})", action.words().0, outcome.name, index + 1));
        let request = if outcome.copy.is_some() { end_request(&outcome.name) } else { action.request(&outcome.name) };
        let request = note.iter().fold(request, |it, note| it.text_header(NOTE_HEADER, note));
        let states_choice = outcome.drops_resources || outcome.copy.is_some();
        let request = request.optional_query("dropResources", states_choice.then_some(outcome.drops_resources));

        let result = match &mut outcome.copy {
            Some(copy) => client.fetch(&request).map(|ended| *copy = ended),
            None => send_between_rebalances(client, &request),
        };
        match result {
            Ok(()) => outcome.done = true,
            Err(error) => {
                outcome.error = Some(error.to_string());
                if matches!(error, Error::Unreachable(_) | Error::Status { status: 401 | 503, .. }) {
                    return;
                }
            }
        }
    }
}

/// Sends a request again while it is rejected with 409, which means that nothing was done.
fn send_between_rebalances(client: &Client, request: &Request) -> Result<(), Error> {
    let started = Instant::now();
    loop {
        match client.send(request) {
            Err(error) if error.status() == Some(409) && started.elapsed() < MAX_REBALANCE => {
                thread::sleep(REBALANCE_DELAY);
            }
            result => return result.map(drop),
        }
    }
}

fn report_errors(console: &Console, verb: &str, outcomes: &[Outcome]) -> Result<()> {
    if let [Outcome { name, error: Some(error), .. }] = outcomes {
        bail!("cannot {verb} {name}: {error}");
    }
    let left: Vec<&Outcome> = outcomes.iter().filter(|outcome| !outcome.done).collect();
    for Outcome { name, error, .. } in &left {
        console.note(format!("{name}: {}", error.as_deref().unwrap_or("not attempted")));
    }
    if !left.is_empty() {
        bail!("cannot {verb} {} of {}", left.len(), plural(outcomes.len(), "connector"));
    }
    Ok(())
}

fn subject(outcomes: &[&Outcome]) -> String {
    let connectors = outcomes.iter().map(|it| it.copy.as_ref().map_or(1, |copy| copy.connectors.len()));

    match outcomes {
        [only] if only.copy.is_some() => format!("the copy {}", only.name),
        [only] => only.name.clone(),
        _ => plural(connectors.sum(), "connector"),
    }
}

/// Says what was done, unless every request failed.
fn summary(action: Action, outcomes: &[Outcome]) -> Option<String> {
    let done: Vec<&Outcome> = outcomes.iter().filter(|outcome| outcome.done && !outcome.stays_stopped).collect();
    if done.is_empty() {
        return outcomes.is_empty().then(|| "Nothing has failed, so nothing was restarted.".to_owned());
    }
    let (verb, subject) = (action.words().1, subject(&done));
    let tasks: usize = done.iter().map(|outcome| outcome.tasks.len()).sum();
    let count = |state: &str| -> usize {
        let of_connector = |outcome: &&Outcome| {
            let tasks = outcome.status.iter().flat_map(|status| &status.tasks);
            // A stopped connector has no tasks until it is resumed.
            let affected = tasks.filter(|task| action == Action::Resume || outcome.tasks.contains(&task.id));
            affected.filter(|task| task.state.state == state).count()
        };
        done.iter().map(of_connector).sum()
    };
    let has_waited = done.iter().any(|outcome| outcome.status.is_some());
    let (running, failed) = (count("RUNNING"), count("FAILED"));
    Some(match action {
        Action::Restart { only_failed, .. } if tasks > 0 => {
            let again = if only_failed { " again" } else { "" };
            let result = match count("PAUSED") {
                _ if !has_waited => String::new(),
                0 => format!(": {running} running, {failed} failed{again}"),
                paused => format!(": {running} running, {paused} paused, {failed} failed{again}"),
            };
            format!("{verb} {} of {subject}{result}.", plural(tasks, "task"))
        }
        Action::Resume if has_waited => {
            format!("{verb} {subject}: {} running, {failed} failed.", plural(running, "task"))
        }
        _ => format!("{verb} {subject}."),
    })
}

/// Returns a line for each connector that has failed or has not reached its state in time.
pub(crate) fn trouble(settled: &Settled) -> Vec<Line> {
    let mut table = Table::new(&[]);
    for status in settled.statuses.iter().filter(|it| wait::units(it).any(|unit| unit.state == "FAILED")) {
        // A Java worker's trace may contain secrets, which only `describe` has the configuration to hide.
        let hint = "`describe` shows the cause";
        table.row([Line::new().styled(Style::Red, "FAILED"), Line::from(&status.name), hint.into()]);
    }
    for name in &settled.pending {
        let status = settled.statuses.iter().find(|status| status.name == *name);
        let units = status.into_iter().flat_map(wait::units);
        let states: BTreeSet<String> = units.map(|it| it.waiting.clone().unwrap_or(it.state.to_lowercase())).collect();
        let states = match status {
            None => "not started".to_owned(),
            Some(it) if it.tasks.is_empty() && it.connector.state == "RUNNING" => "running without tasks".to_owned(),
            Some(_) => Vec::from_iter(states).join(", "),
        };
        let reason = format!("still {states} when the wait ended");
        table.row([Line::new().styled(Style::Yellow, "PENDING"), name.into(), reason.into()]);
    }
    table.lines()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::status;

    const RESTART_FAILED: Action = Action::Restart { only_failed: true, task: None };

    #[test]
    fn restarting_failures_leaves_other_connectors_and_tasks_alone() {
        let partly_failed = status("RUNNING", &["RUNNING", "FAILED"]);
        assert_eq!(RESTART_FAILED.tasks(Some(&partly_failed)), Some(vec![1]));
        assert_eq!(RESTART_FAILED.tasks(Some(&status("FAILED", &[]))), Some(Vec::new()));
        assert_eq!(RESTART_FAILED.tasks(Some(&status("RUNNING", &["RUNNING"]))), None);
        assert_eq!(Action::Restart { only_failed: true, task: Some(0) }.tasks(Some(&partly_failed)), None);
        assert_eq!(Action::Pause.tasks(None), Some(Vec::new()));
    }

    #[test]
    fn the_summary_counts_only_the_affected_tasks_of_accepted_requests() {
        let outcome = |done: bool, after: &[&str]| Outcome {
            done,
            tasks: vec![1],
            status: done.then(|| status("RUNNING", after)),
            ..Outcome::default()
        };
        let outcomes =
            [outcome(true, &["RUNNING", "RUNNING"]), outcome(true, &["RUNNING", "FAILED"]), outcome(false, &[])];
        let expected = "Restarted 2 tasks of 2 connectors: 1 running, 1 failed again.";
        assert_eq!(summary(RESTART_FAILED, &outcomes).unwrap(), expected);
        assert_eq!(summary(Action::Pause, &outcomes[2..]), None);
    }
}
