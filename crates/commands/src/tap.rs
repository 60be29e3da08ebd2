//! `connect-node tap`: live samples of a connector's records, before and after each step.

mod render;

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use connect_client::Request;
use connect_rest_model::{TapResponse, TapSample};

use crate::format::parse_duration;
use crate::{Connection, Console, UsageError, cluster, view};

const LONG_POLL: Duration = Duration::from_secs(5);

/// Options of `connect-node tap`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The connector.
    connector: String,
    /// Show only what this step does: the alias of a transformation, or `converter`.
    #[arg(long, value_name = "NAME")]
    step: Option<String>,
    /// Show only rejected records, starting with the last one that each task rejected.
    #[arg(long)]
    rejected: bool,
    /// Sample only this task.
    #[arg(long, value_name = "NUMBER")]
    task: Option<u32>,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Stop after this time, such as 30s.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Print one JSON object per line, which `connect-node transform` accepts as input.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let (client, started) = (arguments.connection.client()?, Instant::now());
    let mut progress = Some(console.progress("Opening the tap"));
    let name = cluster::select_one(&client, &arguments.connector)?;
    let request = Request::get(&["connectors", &name, "tap"])
        .optional_query("task", arguments.task)
        .optional_query("rejected", arguments.rejected.then_some(true));
    let mut response: TapResponse = cluster::fetch_extension(&client, "tap", &request)?;
    if let Some(step) = arguments.step.as_ref().filter(|step| !response.steps.contains(step)) {
        bail!(UsageError(format!("{name} has no step named {step}; its steps are {}", response.steps.join(", "))));
    }
    let (mut printed, mut missing) = (0, view::MissingWorkers::default());
    loop {
        missing.report(console, "records", &response.missing);
        for (sample, is_earlier) in samples(&response, arguments) {
            let Some(lines) = render::sample(sample, arguments.step.as_deref(), is_earlier) else { continue };
            drop(progress.take());
            if arguments.json { console.json_line(sample) } else { console.lines(&lines) }?;
            printed += 1;
            if arguments.limit == Some(printed) || console.is_closed() {
                return Ok(());
            }
        }
        if printed > 0 && is_idle(&response) && !response.last_rejected.is_empty() {
            console.note(format!("No task of {name} is running, so there are no new records."));
            return Ok(());
        }
        if let Some(progress) = &progress {
            progress.set(if is_idle(&response) { "Waiting for a task to run" } else { "Waiting for records" });
        }
        let remaining = arguments.timeout.map_or(LONG_POLL, |timeout| timeout.saturating_sub(started.elapsed()));
        if remaining.is_zero() {
            if printed == 0 {
                console.note(format!("No matching record passed through {name} in that time."));
            }
            return Ok(());
        }
        let next = request.clone().query("since", &response.cursor).query("wait", remaining.min(LONG_POLL).as_millis());
        response = cluster::fetch_patiently(&client, console, &next)?;
    }
}

fn is_idle(response: &TapResponse) -> bool {
    response.tasks.is_empty() && response.missing.is_empty()
}

/// Returns the samples to show, and for each whether it was rejected before the tap was opened. Those matter if the
/// user asked for rejections, or if they are all that a failed connector has to show.
fn samples<'a>(response: &'a TapResponse, arguments: &Arguments) -> Vec<(&'a TapSample, bool)> {
    let earlier = response.last_rejected.iter().filter(|_| arguments.rejected || is_idle(response));
    let earlier = earlier.filter(|sample| !response.samples.contains(sample)).map(|sample| (sample, true));
    earlier.chain(response.samples.iter().map(|sample| (sample, false))).collect()
}
