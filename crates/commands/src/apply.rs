//! The `diff` and `apply` commands, which compare connector files with a cluster and make the cluster match them.

mod cluster;
pub(crate) mod files;
mod plan;
mod report;
pub(crate) mod secrets;

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use connect_client::{Client, Error, ServerKind};
use connect_rest_model::NOTE_BYTES_MAX;
use parking_lot::Mutex;

use crate::format::{parse_duration, plural};
use crate::wait::{self, Goal};
use crate::{Connection, Console, Line, ProblemsFound, Style, UsageError};
use cluster::WriteError;
use files::Files;
use plan::{Action, Policy, Step};
use secrets::PasswordSettings;

/// How many configurations are validated at a time. Some plugins connect to their database to validate.
const CONCURRENT_VALIDATIONS: usize = 4;

#[derive(clap::Args)]
#[group(skip)]
pub struct DiffArguments {
    /// Connector files in JSON or properties format, directories to search for them, or - for standard input.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    policy: Policy,
    /// Print JSON instead of text.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// Reason for the change, such as a commit message, to show in the history.
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    /// Wait up to this long, for example 60s, for the connectors to run. Exits with 3 if one fails or is late.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Change and delete connectors without asking.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    diff: DiffArguments,
}

pub fn run_diff(arguments: &DiffArguments, console: &Console) -> Result<()> {
    let client = arguments.connection.client()?;
    let mut steps = make_plan(arguments, &client, console)?;
    let forbidden = validate(&client, &mut steps, console)?;
    if !forbidden.is_empty() {
        console.warn(format!("not validated, because you may not write them: {}", plural(forbidden.len(), "file")));
    }
    if arguments.json {
        print_json(&steps, console)?;
    } else {
        print_plan(&steps, console)?;
    }
    require_valid(&steps)?;
    if steps.iter().any(|step| step.action != Action::Unchanged) { Err(ProblemsFound.into()) } else { Ok(()) }
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    if arguments.note.as_ref().is_some_and(|note| note.len() > NOTE_BYTES_MAX) {
        return Err(UsageError(format!("--note is longer than {NOTE_BYTES_MAX} bytes; shorten it")).into());
    }
    let client = arguments.diff.connection.client()?;
    let mut steps = make_plan(&arguments.diff, &client, console)?;
    for (index, message) in validate(&client, &mut steps, console)? {
        steps[index].errors.push(message);
    }
    if !arguments.diff.json {
        print_plan(&steps, console)?;
    }
    let result = carry_out(arguments, &client, &mut steps, console);
    if arguments.diff.json {
        print_json(&steps, console)?;
    } else if steps.iter().any(|step| step.done) {
        console.line(report::outcome(&steps))?;
    }
    result
}

fn make_plan(arguments: &DiffArguments, client: &Client, console: &Console) -> Result<Vec<Step>> {
    let files = Files::read(&arguments.paths);
    files.skipped.iter().for_each(|skipped| console.warn(skipped));
    if !files.errors.is_empty() {
        bail!(
            "cannot read {}, so nothing was changed:\n{}",
            plural(files.errors.len(), "file"),
            files.errors.join("\n")
        );
    }
    if files.connectors.is_empty() {
        bail!("found no connector files; their names must end in .json or .properties");
    }
    let _progress = console.progress("Reading the connectors");
    let stored = cluster::read_connectors(client)?;
    if arguments.policy.prune || arguments.policy.adopt {
        client.require_connect_node(if arguments.policy.prune { "--prune" } else { "--adopt" })?;
        if stored.values().any(|connector| connector.change.is_none()) {
            bail!("{} does not record sets, which --prune and --adopt need; upgrade the workers", client.url());
        }
    }
    let mut passwords = PasswordSettings::new(client);
    let steps = plan::plan(files.connectors, stored, &arguments.policy, &mut |configs| passwords.rules(configs));
    passwords.finish()?;
    Ok(steps)
}

/// Validates the configurations that would be written. Returns the index and the message for each one that the user
/// may not write.
fn validate(client: &Client, steps: &mut [Step], console: &Console) -> Result<Vec<(usize, String)>, Error> {
    let is_due = |step: &Step| step.writes_config() && step.errors.is_empty();
    let (total, started) = (steps.iter().filter(|step| is_due(step)).count(), AtomicUsize::new(0));
    let queue = Mutex::new(steps.iter_mut().enumerate().filter(|(_, step)| is_due(step)));
    let (forbidden, failure) = (Mutex::new(Vec::new()), Mutex::new(None));
    let progress = console.progress("Validating");
    let next = || if failure.lock().is_none() { queue.lock().next() } else { None };
    let work = || {
        while let Some((index, step)) = next() {
            progress.set(format!("Validating {} of {total}", started.fetch_add(1, Ordering::Relaxed) + 1));
            match cluster::validate(client, step) {
                Ok(()) => {}
                Err(Error::Status { status: 403, message, .. }) => forbidden.lock().push((index, message)),
                Err(error) => *failure.lock() = Some(error),
            }
        }
    };
    thread::scope(|scope| (0..CONCURRENT_VALIDATIONS).for_each(|_| drop(scope.spawn(work))));
    failure.into_inner().map_or(Ok(forbidden.into_inner()), Err)
}

fn require_valid(steps: &[Step]) -> Result<()> {
    match steps.iter().filter(|step| !step.errors.is_empty()).count() {
        0 => Ok(()),
        invalid => bail!("found errors in {}; nothing was changed", plural(invalid, "connector")),
    }
}

fn carry_out(arguments: &Arguments, client: &Client, steps: &mut [Step], console: &Console) -> Result<()> {
    require_valid(steps)?;
    if steps.iter().any(|step| step.conflict.is_some()) {
        console.note("Nothing was changed. Resolve the conflicts in the files, or pass --force.");
        return Err(ProblemsFound.into());
    }
    if (arguments.note.is_some() || arguments.diff.policy.set.is_some()) && client.server_kind()? == ServerKind::Java {
        console.warn("Java workers store neither --note nor --set");
    }
    let affected = steps.iter().filter(|step| matches!(step.action, Action::Change | Action::Delete)).count();
    if affected > 0 {
        console.confirm(&format!("Change or delete {}?", plural(affected, "existing connector")), arguments.yes)?;
    }
    write_all(client, steps, arguments.note.as_deref(), console)?;
    arguments.wait.map_or(Ok(()), |timeout| await_start(client, steps, timeout, console))
}

/// Carries out the steps, and stops at the first failure. Deletions come last, so that a failure deletes nothing.
fn write_all(client: &Client, steps: &mut [Step], note: Option<&str>, console: &Console) -> Result<()> {
    let mut due: Vec<&mut Step> = steps.iter_mut().filter(|step| step.action != Action::Unchanged).collect();
    due.sort_by_key(|step| step.action == Action::Delete);
    let (total, progress) = (due.len(), console.progress("Writing"));
    for (index, step) in due.into_iter().enumerate() {
        progress.set(format!("Writing {} of {total}", index + 1));
        let Err(error) = cluster::write(client, step, note) else {
            step.done = true;
            continue;
        };
        let cause = step.masked(&error.to_string());
        let message = format!("stopped at {}, after {index} of {}: {cause}", step.name, plural(total, "write"));
        if matches!(error, WriteError::Changed) {
            step.conflict = Some(cause);
            console.note(message);
            return Err(ProblemsFound.into());
        }
        step.errors.push(cause);
        return Err(anyhow!(message));
    }
    Ok(())
}

/// Waits for the connectors that were written, and records their states.
fn await_start(client: &Client, steps: &mut [Step], timeout: Duration, console: &Console) -> Result<()> {
    let names: Vec<String> = steps.iter().filter(|step| step.writes_config()).map(|step| step.name.clone()).collect();
    let settled = wait::until_settled(client, console, &names, Goal::Reconfigured, timeout)?;
    let mut result = Ok(());
    for step in steps.iter_mut().filter(|step| step.writes_config()) {
        let status = settled.statuses.iter().find(|status| status.name == step.name);
        let failed = status.into_iter().flat_map(wait::units).find(|unit| unit.state == "FAILED");
        let (state, problem) = match (status, failed) {
            (_, Some(unit)) => {
                let trace = step.masked(unit.trace.as_deref().unwrap_or("there is no trace"));
                ("FAILED", Some(trace.lines().next().unwrap_or_default().to_owned()))
            }
            (Some(status), None) if !settled.pending.contains(&step.name) => (status.connector.state.as_str(), None),
            _ => ("PENDING", Some(format!("not running after {} s", timeout.as_secs()))),
        };
        step.state = Some(state.to_owned());
        if let Some(problem) = problem {
            console.note(Line::new().styled(Style::Red, state).plain(format!(" {}: {problem}", step.name)));
            step.errors.push(problem);
            result = Err(ProblemsFound.into());
        }
    }
    result
}

fn print_plan(steps: &[Step], console: &Console) -> Result<()> {
    console.lines(&report::plan_lines(steps))?;
    Ok(console.line(report::plan_summary(steps))?)
}

fn print_json(steps: &[Step], console: &Console) -> Result<()> {
    Ok(console.json(&std::collections::BTreeMap::from([("connectors", steps)]))?)
}
