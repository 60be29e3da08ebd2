//! `connect-node offsets`: shows a connector's offsets, or moves them safely. Offsets can only be changed while the
//! connector is stopped, so a change stops it, makes a savepoint, changes the offsets and restores the former state.

mod bad_records;
mod movement;
mod target;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use connect_client::{Client, Request, ServerKind};
use connect_rest_model::{
    ConnectorOffsets, ConnectorStatus, ConnectorType, CreateSavepointRequest, PartitionPreview, SavepointList,
};
use serde::Serialize;

use crate::wait::{self, Goal};
use crate::{Connection, Console, ProblemsFound, Table, cluster, format};
use movement::{describe, offset_name, partition_name, sink_offset};
use target::{Change, Target};

const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to watch the tasks after a record was skipped, because the next one may be bad too.
const RESTART_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a change is repeated while the cluster is busy. Java workers reject it during a rebalance.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

const SAVEPOINT_PREFIX: &str = "auto-";

/// The number of automatic savepoints that are kept. A connector can have only 32 savepoints.
const AUTOMATIC_SAVEPOINTS_MAX: usize = 10;

#[derive(clap::Args)]
pub struct Arguments {
    /// The connector's name.
    name: String,
    /// Move the offsets to earliest, latest, a savepoint, or a time such as 10m (ago), 14:02 or 2026-03-01T14:02:00Z.
    ///
    /// A source supports only earliest and savepoints. A Java cluster supports only earliest.
    #[arg(long, value_name = "POSITION", group = "change")]
    to: Option<String>,
    /// Skip the record that made a sink task fail. The records before it are written first.
    #[arg(long, group = "change")]
    skip_failed: bool,
    /// Show what --to would do, and change nothing.
    #[arg(long, requires = "to")]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The result of a change, and its JSON output.
#[derive(Serialize)]
struct Outcome {
    offsets: Vec<PartitionPreview>,
    /// The savepoint that undoes the change.
    savepoint: Option<String>,
    changed: bool,
}

/// One connector in a cluster.
struct Connector<'a> {
    client: &'a Client,
    console: &'a Console,
    name: &'a str,
    /// The status before the command did anything.
    status: ConnectorStatus,
    is_java: bool,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let client = &arguments.connection.client()?;
    let name = &cluster::select_one(client, &arguments.name)?;
    let status = client.get(&["connectors", name, "status"])?;
    let connector = Connector { client, console, name, status, is_java: client.server_kind()? == ServerKind::Java };
    let target = match &arguments.to {
        Some(text) => Target::parse(&connector, text)?,
        None if arguments.skip_failed => Target::PastBadRecords(bad_records::isolate(&connector, arguments.yes)?),
        None => return connector.show(arguments.json),
    };
    let planned = connector.preview(&target.resolve(&connector)?)?;
    let summary = |offsets: &[PartitionPreview]| target.summary().unwrap_or_else(|| describe(offsets));
    if arguments.dry_run {
        return Ok(match arguments.json {
            true => console.json(&Outcome { offsets: planned, savepoint: None, changed: false }),
            false => summary(&planned).into_iter().try_for_each(|line| console.line(line)),
        }?);
    }
    if !arguments.yes {
        summary(&planned).into_iter().for_each(|line| console.note(line));
    }
    console.confirm(&format!("Change the offsets of {name}?"), arguments.yes)?;
    let former = former_goal(&connector.status);
    let outcome = connector.change(&target, former)?;
    if arguments.json {
        console.json(&outcome)?;
    } else {
        let mut lines = summary(&outcome.offsets);
        let steps = steps(outcome.savepoint.as_deref(), former);
        match &mut lines[..] {
            [only] => *only = format!("{only}. {steps}"),
            _ => lines.push(steps),
        }
        lines.into_iter().try_for_each(|line| console.line(line))?;
    }
    if arguments.skip_failed { connector.report_new_failures() } else { Ok(()) }
}

/// Returns the state to return to. A failed connector without tasks may have been stopped, so it is not started.
fn former_goal(status: &ConnectorStatus) -> Goal {
    match status.connector.state.as_str() {
        "STOPPED" => Goal::Stopped,
        "FAILED" if status.tasks.is_empty() => Goal::Stopped,
        _ if wait::units(status).any(|unit| unit.state == "PAUSED") => Goal::Paused,
        _ => Goal::Running,
    }
}

fn steps(savepoint: Option<&str>, former: Goal) -> String {
    let steps = match former {
        Goal::Stopped => "changed; the connector is stopped",
        Goal::Paused => "stopped, changed, paused again",
        _ => "stopped, changed, resumed",
    };
    match savepoint {
        Some(savepoint) => format!("Made savepoint {savepoint}, {steps}."),
        None => format!("Java workers have no savepoints, so keep the old offsets if you may need them; {steps}."),
    }
}

impl Connector<'_> {
    fn is_sink(&self) -> bool {
        self.status.connector_type == ConnectorType::Sink
    }

    fn offsets(&self) -> Result<ConnectorOffsets> {
        Ok(self.client.get(&["connectors", self.name, "offsets"])?)
    }

    /// Returns the offsets of a position in a sink's topics, unless the worker cannot look them up.
    fn look_up(&self, position: &str) -> Result<Option<ConnectorOffsets>> {
        if self.is_java || !self.is_sink() {
            return Ok(None);
        }
        match self.client.fetch(&Request::get(&["connectors", self.name, "offsets", "lookup"]).query("at", position)) {
            Err(error) if error.status() == Some(404) => Ok(None),
            offsets => Ok(Some(offsets?)),
        }
    }

    fn savepoints(&self) -> Result<SavepointList> {
        match self.is_java {
            true => Ok(SavepointList { savepoints: Vec::new() }),
            false => Ok(self.client.get(&["connectors", self.name, "savepoints"])?),
        }
    }

    fn show(&self, json: bool) -> Result<()> {
        let offsets = self.offsets()?;
        if json {
            return Ok(self.console.json(&offsets)?);
        }
        let ends = self.look_up("latest")?.map(|ends| movement::by_partition(&ends));
        let headings =
            if ends.is_some() { &["PARTITION", "OFFSET", "END", "BEHIND"][..] } else { &["PARTITION", "OFFSET"] };
        let mut table = Table::new(headings).align_right(if self.is_sink() { &[1, 2, 3] } else { &[] });
        for entry in &offsets.offsets {
            let name = partition_name(&entry.partition);
            let end = ends.as_ref().and_then(|ends| ends.get(&name)).zip(sink_offset(&entry.offset));
            let progress = end.map(|(end, offset)| [end.to_string(), format::count((end - offset).max(0) as u64)]);
            table.row([name, offset_name(Some(&entry.offset))].into_iter().chain(progress.into_iter().flatten()));
        }
        match offsets.offsets.is_empty() {
            true => self.console.line(format!("{} has not committed any offsets.", self.name))?,
            false => self.console.table(&table)?,
        }
        for savepoint in self.savepoints()?.savepoints {
            self.console.note(format!("Savepoint {}, made {}", savepoint.name, format::when(savepoint.saved_ms)));
        }
        Ok(())
    }

    fn preview(&self, change: &Change) -> Result<Vec<PartitionPreview>> {
        // A Java worker would ignore `dryRun` and make the change.
        if self.is_java {
            return Ok(movement::reset_preview(self.offsets()?));
        }
        let request = change.request(self.name).query("dryRun", true).repeatable();
        Ok(self.client.fetch::<connect_rest_model::OffsetsPreview>(&request)?.offsets)
    }

    fn change(&self, target: &Target, former: Goal) -> Result<Outcome> {
        let name = self.name;
        let (change, outcome) = match self.stop_and_save(target) {
            Ok(prepared) => prepared,
            Err(error) => return Err(self.undo(error, former)),
        };
        let progress = self.console.progress("Changing the offsets");
        match self.send_patiently(&change.request(name)) {
            Ok(()) => {}
            Err(error) if matches!(error.status(), Some(400..=404)) => return Err(self.undo(error.into(), former)),
            Err(error) => {
                let undo = outcome.savepoint.map(|it| format!(", or undo it with --to {it}")).unwrap_or_default();
                bail!(
                    "{error}. Some offsets may have changed, so {name} stays stopped. Repeat the command{undo}, and resume it"
                );
            }
        }
        drop(progress);
        self.return_to(former).with_context(|| format!("the offsets were changed, but {name} is still stopped"))?;
        Ok(outcome)
    }

    /// Stops the connector first, because its tasks commit their last offsets when they stop.
    fn stop_and_save(&self, target: &Target) -> Result<(Change, Outcome)> {
        self.send_patiently(&Request::put(&["connectors", self.name, "stop"]))?;
        let names = [self.name.to_owned()];
        let stopped = wait::until_settled(self.client, self.console, &names, Goal::Stopped, STOP_TIMEOUT)?;
        ensure!(stopped.pending.is_empty(), "{} did not stop within {} s", self.name, STOP_TIMEOUT.as_secs());
        let change = target.resolve(self)?;
        let offsets = self.preview(&change)?;
        let savepoint = if self.is_java { None } else { Some(self.make_savepoint(&change)?) };
        Ok((change, Outcome { offsets, savepoint, changed: true }))
    }

    fn make_savepoint(&self, change: &Change) -> Result<String> {
        let mut existing = self.savepoints()?.savepoints;
        let time = jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S").to_string();
        let mut name = format!("{SAVEPOINT_PREFIX}{time}");
        while existing.iter().any(|savepoint| savepoint.name == name) {
            name.push('x');
        }
        existing.retain(|it| is_automatic(&it.name) && !matches!(change, Change::Restore(name) if *name == it.name));
        existing.sort_by_key(|savepoint| std::cmp::Reverse(savepoint.saved_ms));
        for old in existing.iter().skip(AUTOMATIC_SAVEPOINTS_MAX - 1) {
            self.client.send(&Request::delete(&["connectors", self.name, "savepoints", &old.name]))?;
        }
        let body = CreateSavepointRequest { name: name.clone() };
        self.client.send(&Request::post(&["connectors", self.name, "savepoints"]).json(&body))?;
        Ok(name)
    }

    /// Restores the former state after `error`, which left the offsets unchanged.
    fn undo(&self, error: anyhow::Error, former: Goal) -> anyhow::Error {
        match self.return_to(former) {
            Ok(()) => error.context("the offsets were not changed"),
            Err(cause) => {
                error.context(format!("the offsets were not changed, and {} may still be stopped ({cause})", self.name))
            }
        }
    }

    fn return_to(&self, former: Goal) -> Result<(), connect_client::Error> {
        match former {
            Goal::Stopped => Ok(()),
            Goal::Paused => self.send_patiently(&Request::put(&["connectors", self.name, "pause"])),
            _ => self.send_patiently(&Request::put(&["connectors", self.name, "resume"])),
        }
    }

    /// Sends a request that does no harm if it takes effect twice.
    fn send_patiently(&self, request: &Request) -> Result<(), connect_client::Error> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let is_temporary = |error: &connect_client::Error| {
                error.is_temporary()
                    || matches!(error, connect_client::Error::OutcomeUnknown { .. })
                    || self.is_java && error.status() == Some(409)
            };
            match self.client.send(request) {
                Err(error) if is_temporary(&error) && Instant::now() < deadline => thread::sleep(RETRY_INTERVAL),
                result => return result.map(drop),
            }
        }
    }

    fn report_new_failures(&self) -> Result<()> {
        let names = [self.name.to_owned()];
        let settled = wait::until_settled(self.client, self.console, &names, Goal::Running, RESTART_TIMEOUT)?;
        let failures = settled.statuses.iter().flat_map(bad_records::failures);
        let reported = failures
            .map(|(task, trace)| self.console.warn(format!("task {task} has failed again: {}", first_line(trace))));
        if reported.count() == 0 { Ok(()) } else { Err(ProblemsFound.into()) }
    }
}

/// Returns whether this command named the savepoint. Users' own savepoints must never be deleted.
fn is_automatic(name: &str) -> bool {
    let time = name.strip_prefix(SAVEPOINT_PREFIX).map(|rest| rest.trim_end_matches('x'));
    time.is_some_and(|time| time.len() == 15 && jiff::civil::DateTime::strptime("%Y%m%d-%H%M%S", time).is_ok())
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn connector_returns_to_its_former_state() {
        for (connector, tasks, expected) in [
            ("RUNNING", &["FAILED"][..], Goal::Running),
            ("PAUSED", &["FAILED"], Goal::Paused),
            ("FAILED", &["PAUSED"], Goal::Paused),
            ("FAILED", &[], Goal::Stopped),
            ("STOPPED", &[], Goal::Stopped),
        ] {
            let tasks: Vec<_> = tasks.iter().map(|state| json!({"id": 0, "state": state, "worker_id": "a"})).collect();
            let status = json!({"name": "a", "connector": {"state": connector, "worker_id": "a"}, "tasks": tasks});
            assert_eq!(former_goal(&serde_json::from_value(status).unwrap()), expected, "{connector} {tasks:?}");
        }
    }

    #[test]
    fn only_generated_savepoint_names_count_as_automatic() {
        let names = ["auto-20260301-142000", "auto-20260301-142000xx", "auto-parts", "auto-1420", "20260301-142000"];
        assert_eq!(names.map(is_automatic), [true, true, false, false, false]);
    }
}
