//! Runs the `dlq` commands through a worker's REST API.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::output::{format_time, stage_name};
use super::replay::Arguments as ReplayArguments;
use super::{Causes, Command, List, QueueSummary, Show};
use crate::cli::topics;
use crate::runtime::replay::DLQ_TOPIC_SETTING;
use crate::service::{PAGE_RECORDS_MAX, dead_letter};
use connect_client::{Client, Request};
use connect_commands::format::{count, plural};
use connect_commands::{Console, ProblemsFound, Table, explain_old_release};
use connect_rest_model::{
    DeadLetterPage, DeadLetterSummary, ExpandedConnector, ReplayRequest, ReplayResponse, ReplayState, ReplayStatus,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long to keep polling the progress of a replay while no worker responds.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn run(client: &Client, command: &Command) -> Result<()> {
    client.require_connect_node("`dlq --url`")?;
    let console = &Console::stdio();
    let result = match command {
        Command::List(options) => list(client, console, options),
        Command::Causes(options) => causes(client, console, options),
        Command::Show(options) => show(client, options),
        Command::Replay(options) => replay(client, console, options),
    };
    result.map_err(|error| explain_old_release(client, "dlq --url", error))
}

fn list(client: &Client, console: &Console, options: &List) -> Result<()> {
    let connectors: BTreeMap<String, ExpandedConnector> =
        client.fetch(&Request::get(&["connectors"]).query("expand", "info").query("secrets", "hidden"))?;
    let has_queue =
        |it: &ExpandedConnector| it.info.as_ref().is_some_and(|it| it.config.contains_key(DLQ_TOPIC_SETTING));
    let (mut summaries, progress) = (Vec::new(), console.progress("Counting dead letters"));
    let is_wanted = |name: &str| options.connector().is_none_or(|wanted| wanted == name);
    for (name, _) in connectors.iter().filter(|(name, connector)| has_queue(connector) && is_wanted(name)) {
        progress.set(format!("Counting the dead letters of {name}"));
        match client.get::<DeadLetterSummary>(&["connectors", name, "dead-letters"]) {
            Ok(DeadLetterSummary { connector, topic, records, not_replayed, newest, estimated, .. }) => {
                if estimated {
                    console.note(format!("the queue of {name} is long, so its numbers are estimates"));
                }
                summaries.push(QueueSummary { connector, topic, records, not_replayed, newest });
            }
            Err(error) if error.status() == Some(404) && !error.is_unknown_path() => {}
            Err(error) if matches!(error.status(), Some(400 | 403)) => {
                console.warn(format!("skipping {name}: {error}"))
            }
            Err(error) => return Err(error.into()),
        }
    }
    drop(progress);
    options.print(summaries)
}

fn causes(client: &Client, console: &Console, options: &Causes) -> Result<()> {
    let progress = console.progress("Reading the dead letters");
    let name = options.name.as_deref().or(options.connector.as_deref()).unwrap_or_default();
    let summary: DeadLetterSummary = client.get(&["connectors", name, "dead-letters"])?;
    drop(progress);
    if options.json {
        return Ok(console.json(&summary)?);
    }
    let mut table = Table::new(&["RECORDS", "NOT REPLAYED", "NEWEST", "STAGE", "ERROR"]).align_right(&[0, 1]);
    for cause in summary.causes {
        let error = cause.message.or(cause.exception).unwrap_or_else(|| "unknown: no context headers".into());
        let newest = cause.newest.map_or("-".into(), format_time);
        let stage = cause.stage.as_deref().map_or("-", stage_name).to_owned();
        table.row([count(cause.records), count(cause.not_replayed), newest, stage, error]);
    }
    if summary.estimated {
        console.note(format!(
            "{} has about {} records; only its newest were read",
            summary.topic,
            count(summary.records)
        ));
    }
    Ok(console.table(&table)?)
}

fn show(client: &Client, options: &Show) -> Result<()> {
    let mut printer = options.printer();
    let Some(connector) = options.connector()? else {
        let topic = options.topic.as_deref().context("either --connector or --topic is required")?;
        topics::read_remote(client, topic, options.from, &mut |partition, record| {
            printer.print(&dead_letter(partition, record, options.content))
        })?;
        return printer.finish();
    };
    let mut cursor = None;
    loop {
        // One more than is printed, to find out where the remaining records start.
        let limit = printer.remaining.saturating_add(1).min(PAGE_RECORDS_MAX);
        let request = Request::get(&["connectors", connector, "dead-letters", "records"])
            .query("from", options.from.max(0))
            .query("limit", limit)
            .query("content", options.content)
            .optional_query("cursor", cursor);
        let DeadLetterPage { records, next } = client.fetch(&request)?;
        for record in &records {
            if !printer.print(record)? {
                return printer.finish();
            }
        }
        cursor = next;
        if cursor.is_none() {
            return printer.finish();
        }
    }
}

fn replay(client: &Client, console: &Console, options: &ReplayArguments) -> Result<()> {
    let (name, remote) = (options.subject.connector()?, &options.remote);
    let path = ["connectors", name, "dead-letters", "replay"];
    if remote.cancel || remote.status {
        let status = client.fetch(&if remote.cancel { Request::delete(&path) } else { Request::get(&path) })?;
        return print_status(console, &status, remote.json);
    }
    let body = ReplayRequest {
        from: remote.from,
        since: remote.since,
        left_out: remote.left_out,
        topic: options.topic.clone(),
    };
    let request = |is_dry_run: bool| {
        let _progress = console.progress("Selecting the records");
        let request = Request::post(&path).json(&body);
        client.fetch::<ReplayResponse>(&if is_dry_run { request.query("dryRun", true).repeatable() } else { request })
    };
    if remote.dry_run {
        let plan = request(true)?;
        return Ok(if remote.json {
            console.json(&plan)
        } else {
            console.line(format!("Would replay {}.", selection(&plan)))
        }?);
    }
    if !remote.yes && (remote.from.is_some() || remote.since.is_some()) {
        let plan = request(true)?;
        console.confirm(&format!("Replay {}?", selection(&plan)), plan.left_out == 0)?;
    }
    let response = request(false)?;
    let Some(mut status) = response.replay.clone() else {
        let topic = &response.topic;
        let nothing = format!("nothing to do: no selected record of connector {name} in {topic} waits for a replay");
        return Ok(if remote.json { console.json(&response) } else { console.line(nothing) }?);
    };
    if !remote.no_wait {
        status = wait_for_end(client, console, &path, status)?;
    }
    let result = ReplayResponse { replay: Some(status.clone()), ..response };
    if remote.json {
        console.json(&result)?
    } else {
        console.line(describe(&status))?
    }
    if result.left_out > 0 && status.state == ReplayState::Completed {
        console.note(format!("Left out {}, which --left-out selects.", plural(result.left_out as usize, "record")));
    }
    match status.state {
        ReplayState::Failed | ReplayState::Cancelled => bail!(
            "the replay stopped early, and the next one resumes after the records that were written{}",
            status.reason.map(|reason| format!(": {reason}")).unwrap_or_default()
        ),
        ReplayState::Completed if status.rejected > 0 => Err(ProblemsFound.into()),
        _ => Ok(()),
    }
}

fn selection(ReplayResponse { topic, records, left_out, estimated, .. }: &ReplayResponse) -> String {
    let about = if *estimated { "about " } else { "" };
    let selected = format!("{about}{} from {topic}", plural(*records as usize, "record"));
    match left_out {
        0 => selected,
        _ => format!("{selected}, and leave out {about}{}", plural(*left_out as usize, "earlier record")),
    }
}

/// Follows a replay until it ends. The replay does not depend on this process or on the worker that it asks.
fn wait_for_end(client: &Client, console: &Console, path: &[&str], mut status: ReplayStatus) -> Result<ReplayStatus> {
    let (progress, mut answered_at) = (console.progress("Replaying"), Instant::now());
    while !status.state.is_final() {
        thread::sleep(POLL_INTERVAL);
        match client.get::<ReplayStatus>(path) {
            Ok(latest) if latest.id == status.id => (status, answered_at) = (latest, Instant::now()),
            Err(error) if error.is_temporary() && answered_at.elapsed() < OUTAGE_TIMEOUT => {}
            Err(error) if error.status() != Some(404) => {
                return Err(error).context("the replay continues, but its progress is unknown; check it with --status");
            }
            // The connector was stopped or deleted before the replay began, or another replay has followed it.
            _ => bail!("the replay is no longer the connector's latest; see what is left with `dlq list`"),
        }
        let reason = status.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        progress.set(format!("Replayed {} of {} records{reason}", count(done(&status)), count(status.records)));
    }
    Ok(status)
}

fn done(status: &ReplayStatus) -> u64 {
    status.written + status.rejected + status.duplicates
}

fn print_status(console: &Console, status: &ReplayStatus, json: bool) -> Result<()> {
    if json {
        return Ok(console.json(status)?);
    }
    console.line(describe(status))?;
    Ok(status.reason.iter().flat_map(|reason| reason.lines()).try_for_each(|line| console.line(line))?)
}

fn describe(status: &ReplayStatus) -> String {
    let duplicates = match status.duplicates {
        0 => String::new(),
        duplicates => format!(", {}", plural(duplicates as usize, "duplicate")),
    };
    let outcomes = format!("{} written, {} rejected again{duplicates}.", count(status.written), count(status.rejected));
    let state = match status.state {
        ReplayState::Completed => return format!("Replayed {}: {outcomes}", plural(done(status) as usize, "record")),
        ReplayState::Waiting => "is waiting",
        ReplayState::Running => "is running",
        ReplayState::Failed => "has failed",
        ReplayState::Cancelled => "was cancelled",
    };
    format!("The replay of {} {state}: {outcomes}", plural(status.records as usize, "record"))
}
