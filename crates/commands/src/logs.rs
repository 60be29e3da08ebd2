//! `connect-node logs`: the log lines of connectors, from all workers.

use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};
use connect_client::{Client, Request};
use connect_rest_model::{ConnectorLogs, LogLine};
use serde::Serialize;

use crate::format::{clock, parse_time};
use crate::{Connection, Console, Line, Style, UsageError, cluster, view};

/// Each connector costs a request to every worker in each round.
const MAX_FOLLOWED_CONNECTORS: usize = 20;
const MAX_LINES_PER_REQUEST: u16 = 1000;
const LONG_POLL_MS: u32 = 5000;

/// The pause between rounds when several connectors are followed, which rules out long polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Options of `connect-node logs`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The connectors. A name may contain * and ?.
    #[arg(value_name = "CONNECTOR", required = true)]
    connectors: Vec<String>,
    /// Keep printing new lines until interrupted.
    #[arg(long, short)]
    follow: bool,
    /// Start with this many of each connector's newest lines, up to 1000.
    #[arg(long, short = 'n', default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
    /// Omit lines below this level: error, warn, info, debug or trace.
    #[arg(long, value_parser = ["error", "warn", "info", "debug", "trace"], ignore_case = true)]
    #[arg(hide_possible_values = true)]
    level: Option<String>,
    /// Print only the lines of this task.
    #[arg(long, value_name = "NUMBER")]
    task: Option<u32>,
    /// Omit lines before this time, such as 10m (ago), 14:02 or 2026-03-01T14:02:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<i64>,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct Event<'a> {
    connector: &'a str,
    #[serde(flatten)]
    line: LogLine,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let client = arguments.connection.client()?;
    let mut progress = Some(console.progress("Reading the logs"));
    let names = cluster::select(&client, &arguments.connectors)?;
    if arguments.follow && names.len() > MAX_FOLLOWED_CONNECTORS {
        bail!(UsageError(format!("--follow takes up to {MAX_FOLLOWED_CONNECTORS} connectors, not {}", names.len())));
    }
    let (mut cursors, mut missing) = (vec![None; names.len()], view::MissingWorkers::default());
    loop {
        let mut events = Vec::new();
        for (name, cursor) in names.iter().zip(&mut cursors) {
            let logs = read(&client, console, arguments, name, cursor.as_deref(), names.len() == 1)?;
            missing.report(console, "log lines", &logs.missing);
            if logs.truncated {
                console.warn(format!("{name} logs faster than this command reads, so some lines are missing"));
            }
            *cursor = Some(logs.cursor);
            events.extend(logs.lines.into_iter().map(|line| Event { connector: name, line }));
        }
        drop(progress.take());
        events.retain(|event| arguments.since.is_none_or(|since| event.line.time_ms >= since));
        events.sort_by_key(|event| event.line.time_ms);
        for event in &events {
            if arguments.json { console.json_line(event) } else { console.lines(&lines(event, names.len() > 1)) }?;
        }
        if !arguments.follow || console.is_closed() {
            return Ok(());
        }
        if names.len() > 1 {
            thread::sleep(POLL_INTERVAL);
        }
    }
}

fn read(
    client: &Client,
    console: &Console,
    arguments: &Arguments,
    name: &str,
    cursor: Option<&str>,
    may_wait: bool,
) -> Result<ConnectorLogs> {
    let request = Request::get(&["connectors", name, "logs"])
        .optional_query("level", arguments.level.as_deref().map(str::to_lowercase))
        .optional_query("task", arguments.task);
    let Some(cursor) = cursor else {
        return cluster::fetch_extension(client, "logs", &request.query("limit", arguments.limit));
    };
    let request = request.query("cursor", cursor).query("limit", MAX_LINES_PER_REQUEST);
    cluster::fetch_patiently(client, console, &request.optional_query("wait", may_wait.then_some(LONG_POLL_MS)))
}

fn lines(Event { connector, line }: &Event, with_connector: bool) -> Vec<Line> {
    let style = match line.level.as_str() {
        "ERROR" => Style::Red,
        "WARN" => Style::Yellow,
        _ => Style::Plain,
    };
    let connector = if with_connector { format!(" {connector}") } else { String::new() };
    let unit = line.task.map_or("connector".into(), |task| format!("task {task}"));
    let mut message = line.message.lines();
    let first = Line::new()
        .styled(Style::Dim, format!("{} ", clock(line.time_ms)))
        .styled(style, format!("{:<5}", line.level))
        .styled(Style::Dim, format!("{connector} {unit} {}  ", line.worker_id))
        .plain(message.next().unwrap_or_default());
    std::iter::once(first).chain(view::indented(message)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::text;

    #[test]
    fn further_lines_of_a_message_are_indented() {
        let line = serde_json::json!({"time_ms": 0, "level": "WARN", "worker_id": "a:1", "task": 0, "logger": "x",
                                      "message": "failed\r!\n12:00:00 INFO fine", "withheld": false});
        let event = Event { connector: "orders", line: serde_json::from_value(line).unwrap() };
        let expected = format!("{} WARN  orders task 0 a:1  failed\\r!\n    12:00:00 INFO fine\n", clock(0));
        assert_eq!(text(&lines(&event, true)), expected);
    }
}
