//! `connect-node promote`: checks that an application can move to the target of a copy, and stops the copy.

mod job;

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use connect_client::{Client, Request};
use connect_rest_model::{NOTE_HEADER, Promotion, PromotionRequest};

use crate::cluster::fetch_extension;
use crate::format::{plural, shell_word};
use crate::{Connection, Console, Line, ProblemsFound, Style, verify};

/// Options of `connect-node promote`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The name of the copy.
    name: String,
    /// List what prevents the move, and estimate the pause. The application may keep writing. For a copy from `copy`
    /// between PostgreSQL databases, also build the target's indexes.
    #[arg(long)]
    rehearse: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let Arguments { name, rehearse, .. } = arguments;
    let client = arguments.connection.client()?;

    if !rehearse {
        console.confirm(&format!("Stop the copy {name} permanently if its target is complete?"), arguments.yes)?;
    }

    let request = |checkpoint| PromotionRequest { checkpoint, complete_schema: true };

    let mut started = Instant::now();
    let mut promotion = send(&client, console, name, &request(None), false)?;
    let was_promoted = promotion.promoted;

    // The next promotion finds the indexes built.
    let has_built = promotion.job.is_some();
    if has_built && *rehearse {
        started = Instant::now();
    }

    // The application is waiting, so a real promotion ends at the first obstacle.
    let is_verified = promotion.checkpoint.is_some() && (*rehearse || !promotion.has_obstacles());
    if is_verified {
        verify::all_tables(arguments.connection.client()?, console, format!("{name}-sink"))?;
    }

    if is_verified {
        let request = request(promotion.checkpoint.clone());
        let last = match rehearse {
            true => send(&client, console, name, &request, true)?,
            false => commit(&client, console, name, &request)?,
        };
        promotion = if has_built { merge(promotion, last) } else { last };
    } else if was_promoted {
        promotion = send(&client, console, name, &PromotionRequest::default(), *rehearse)?;
    }
    promotion.job = None;

    let is_ready = promotion.findings.is_empty() && (*rehearse || promotion.promoted);
    let pause = is_verified.then(|| started.elapsed());

    if promotion.promoted {
        let command = format!("connect-node delete {}", shell_word(name));
        promotion.notes.push(format!("End the copy with `{command}`. Until then, a PostgreSQL source retains WAL."));
    }

    if arguments.json {
        let mut json = serde_json::to_value(&promotion)?;
        json["ready"] = is_ready.into();
        json["pause_ms"] = pause.map(|pause| pause.as_millis() as u64).into();
        console.json(&json)?;
    } else {
        console.lines(&lines(&promotion, *rehearse))?;
        console.line(conclusion(&promotion, *rehearse, has_built, pause))?;
    }

    if is_ready { Ok(()) } else { bail!(ProblemsFound) }
}

/// Only the first step reports on the objects that it has built, or has failed to build.
fn merge(first: Promotion, mut last: Promotion) -> Promotion {
    last.findings.retain(|finding| !first.findings.contains(finding));
    last.notes.retain(|note| !first.notes.contains(note));

    Promotion {
        findings: [first.findings, last.findings].concat(),
        omitted_findings: first.omitted_findings.max(last.omitted_findings),
        notes: [first.notes, last.notes].concat(),
        ..last
    }
}

/// Sends the request that promotes the copy. It may take effect although it fails, so it is then repeated.
fn commit(client: &Client, console: &Console, name: &str, body: &PromotionRequest) -> Result<Promotion> {
    let attempt = || send(client, console, name, body, false);

    attempt().or_else(|error| match attempt() {
        // The only finding is about the first attempt, and the application has not run since.
        Ok(promotion) if promotion.promoted => Ok(Promotion { findings: Vec::new(), ..promotion }),
        _ => {
            Err(error.context("the copy may have been promoted; keep the application stopped, and repeat the command"))
        }
    })
}

fn send(
    client: &Client,
    console: &Console,
    name: &str,
    body: &PromotionRequest,
    is_dry_run: bool,
) -> Result<Promotion> {
    let activity = if body.checkpoint.is_none() { "Waiting for the last change" } else { "Checking the target" };
    let progress = console.progress(activity);

    let request = Request::post(&["replications", name, "promotion"]).json(body);
    let request = match is_dry_run {
        true => request.query("dryRun", true).repeatable(),
        false => request.text_header(NOTE_HEADER, "promote"),
    };

    let promotion = fetch_extension(client, "promote", &request)?;
    job::follow(client, name, promotion, |activity| progress.set(activity))
}

fn lines(promotion: &Promotion, is_rehearsal: bool) -> Vec<Line> {
    let mut lines = Vec::new();

    if !is_rehearsal && !promotion.writes.is_empty() {
        lines.push(Line::new().styled(Style::Yellow, "Writes to the source have not stopped:"));
        lines.extend(promotion.writes.iter().map(|write| Line::from(format!("  {write}"))));
    }

    for finding in &promotion.findings {
        let subject = format!("{} {}", finding.kind, finding.name);
        lines.push(Line::new().styled(Style::Yellow, subject).plain(format!(": {}", finding.problem)));

        // Indenting the further lines would change the body of a function.
        if let Some(statement) = &finding.statement {
            lines.extend(format!("  {statement};").lines().map(|line| Line::new().plain(line)));
        }
    }
    if promotion.omitted_findings > 0 {
        lines.push(format!("{} not shown.", plural(promotion.omitted_findings, "further finding")).into());
    }

    lines.extend(promotion.notes.iter().map(|note| Line::from(format!("Note: {note}"))));
    lines
}

fn conclusion(promotion: &Promotion, is_rehearsal: bool, has_built: bool, pause: Option<Duration>) -> String {
    let verdict = if promotion.findings.is_empty() { "The target is ready" } else { "The target is not ready" };

    match (promotion.promoted, pause.map(|pause| pause.as_secs_f64().ceil())) {
        (true, Some(seconds)) if promotion.findings.is_empty() => format!(
            "Verified the copy, advanced {} and stopped the copy, in {seconds} s. The application can use the target now.",
            plural(promotion.sequences, "sequence")
        ),
        (true, _) => "Nothing was checked. Use the target only if the source has had no writes since.".to_owned(),
        (false, Some(seconds)) if is_rehearsal && has_built => {
            format!("{verdict}. Writes would have to stop for about {seconds} s, plus the time to add the constraints.")
        }
        (false, Some(seconds)) if is_rehearsal => {
            format!("{verdict}. Writes would have to stop for about {seconds} s. Nothing was changed.")
        }
        (false, _) => "The application cannot move yet. The copy was not stopped.".to_owned(),
    }
}
