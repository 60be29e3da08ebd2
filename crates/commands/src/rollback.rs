//! `connect-node rollback`: stores an earlier configuration as the newest version.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use connect_client::{Client, Request};
use connect_rest_model::{ConnectorStatus, NOTE_HEADER, RollbackDeadLetters, RollbackRequest, RollbackResponse};
use serde::Serialize;

use crate::format::{parse_duration, plural};
use crate::wait::{self, Goal, Settled};
use crate::{Connection, Console, Line, ProblemsFound, UsageError, cluster, lifecycle, view};

/// The size limit of a request.
const MAX_SECRET_BYTES: u64 = 1 << 20;

/// Options of `connect-node rollback`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The connector, which may have been deleted.
    connector: String,
    /// The version to restore, as shown by `history`. The default is the one before the current version, or the last
    /// version of a deleted connector.
    #[arg(long, value_name = "VERSION")]
    to: Option<u64>,
    /// Read the value of a secret setting from a file. The history hides secrets, so this is needed for those that the
    /// current configuration lacks.
    #[arg(long = "secret", value_name = "SETTING=FILE")]
    secrets: Vec<String>,
    /// Replay the dead letters once the restored version runs. The connector then keeps its present dead letter queue.
    #[arg(long)]
    replay: bool,
    /// The reason, for the history.
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    /// Show the differences, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// How long to wait for the tasks. With 0, do not wait.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    wait: Duration,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    rollback: &'a RollbackResponse,
    status: Option<&'a ConnectorStatus>,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let client = arguments.connection.client()?;
    let secrets = read_secrets(&arguments.secrets)?;
    let body = RollbackRequest { version: arguments.to, secrets, replay: arguments.replay };
    let progress = console.progress("Validating the earlier version");
    let name = cluster::select_one(&client, &arguments.connector)?;
    let mut request = Request::post(&["connectors", &name, "rollback"]);
    if let Some(note) = &arguments.note {
        request = request.text_header(NOTE_HEADER, note);
    }
    let dry_run = request.clone().json(&body).query("dryRun", true).repeatable();
    let plan: RollbackResponse = cluster::fetch_extension(&client, "rollback", &dry_run)?;
    drop(progress);
    if arguments.dry_run && arguments.json {
        console.json(&Report { rollback: &plan, status: None })?;
    } else if arguments.dry_run {
        console.lines(&plan_lines(&plan))?;
    }
    if let Some(letters) = plan.dead_letters.as_ref().filter(|it| it.loses_queue && !arguments.replay) {
        console.warn(lost_queue_warning(plan.restored_version, letters));
    }
    if !plan.lifted_rules.is_empty() {
        console.warn(format!("this sends values that are hidden now, by {}", plan.lifted_rules.join(", ")));
    }
    if !plan.missing_secrets.is_empty() {
        let (version, settings) = (plan.restored_version, plan.missing_secrets.join(", "));
        bail!("the history does not hold the secrets of version {version}; pass --secret SETTING=FILE for {settings}");
    }
    if arguments.dry_run {
        return Ok(());
    }
    if !arguments.yes {
        plan_lines(&plan).into_iter().for_each(|line| console.note(line));
    }
    console.confirm(&format!("Roll {name} back to version {}?", plan.restored_version), arguments.yes)?;

    // Carry out exactly the plan that the user saw.
    request = request.json(&RollbackRequest { version: Some(plan.restored_version), ..body });
    request = match &plan.replaced_etag {
        Some(etag) => request.header("If-Match", etag),
        None => request.header("If-None-Match", "*"),
    };
    let progress = console.progress("Saving the earlier version");
    let done: RollbackResponse = match client.fetch(&request) {
        Err(error) if error.status() == Some(412) => {
            bail!("{name} was changed in the meantime, so it was not rolled back; check its history, and try again")
        }
        result => result?,
    };
    drop(progress);
    finish(&client, console, arguments, &done)
}

/// Waits for the tasks, and prints the result.
fn finish(client: &Client, console: &Console, arguments: &Arguments, done: &RollbackResponse) -> Result<()> {
    let saved = format!("Saved version {} as version {}.", done.restored_version, done.version);
    let names = std::slice::from_ref(&done.name);
    let settled = match arguments.wait.is_zero() {
        true => Settled::default(),
        false => wait::until_settled(client, console, names, Goal::Reconfigured, arguments.wait)
            .with_context(|| format!("{saved} Its tasks could not be checked"))?,
    };
    let (status, trouble) = (settled.statuses.first(), lifecycle::trouble(&settled));
    if arguments.json {
        console.json(&Report { rollback: done, status })?;
    } else {
        console.line(format!("{saved}{}", status.map(task_summary).unwrap_or_default()))?;
        if let Some(letters) = &done.dead_letters {
            let (count, name) = (plural(letters.records as usize, "dead letter"), &done.name);
            console.line(format!("Replaying {count}; `dlq replay {name} --status` shows the progress."))?;
        }
        console.lines(&trouble)?;
    }
    if trouble.is_empty() { Ok(()) } else { Err(ProblemsFound.into()) }
}

fn lost_queue_warning(version: u64, letters: &RollbackDeadLetters) -> String {
    let remedy = match &letters.replay_obstacle {
        Some(obstacle) => format!("they cannot be replayed now: {obstacle}"),
        None => "--replay keeps the queue and replays them".to_owned(),
    };

    format!(
        "version {version} does not have the queue {}, so the connector would no longer show its {}; {remedy}",
        letters.topic,
        plural(letters.records as usize, "dead letter")
    )
}

fn task_summary(status: &ConnectorStatus) -> String {
    if matches!(status.connector.state.as_str(), "PAUSED" | "STOPPED") {
        return format!(" The connector is {}.", status.connector.state.to_lowercase());
    }
    let (running, total) = (status.tasks.iter().filter(|it| it.state.state == "RUNNING").count(), status.tasks.len());
    format!(" {running} of {} {} running.", plural(total, "task"), if total == 1 { "is" } else { "are" })
}

fn plan_lines(plan: &RollbackResponse) -> Vec<Line> {
    let title = format!("Version {} of {} would become version {}:", plan.restored_version, plan.name, plan.version);
    let unchanged = plan.changes.is_empty().then(|| Line::from("No setting would change."));
    [title.into()].into_iter().chain(plan.changes.iter().map(view::setting_change)).chain(unchanged).collect()
}

fn read_secrets(options: &[String]) -> Result<BTreeMap<String, String>> {
    let mut secrets = BTreeMap::new();
    for option in options {
        // The errors do not name the file, in case the user passed the secret itself.
        let (setting, path) = option.split_once('=').ok_or(UsageError("--secret takes SETTING=FILE".into()))?;
        let mut value = String::new();
        let read = File::open(path).and_then(|file| file.take(MAX_SECRET_BYTES).read_to_string(&mut value));
        read.with_context(|| format!("cannot read the file that --secret names for {setting}"))?;
        secrets.insert(setting.to_owned(), value.trim_end_matches(['\r', '\n']).to_owned());
    }
    Ok(secrets)
}
