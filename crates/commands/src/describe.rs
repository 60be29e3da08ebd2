//! `connect-node describe`: everything about one connector or copy on one screen.

mod copy;

use std::collections::BTreeMap;

use anyhow::Result;
use connect_client::Client;
use connect_rest_model::{
    ConditionSeverity, ConnectorHealth, ConnectorSummary, ConnectorType, CopyAge, CopyState, PipelineStep, TableView,
    UnitHealth,
};
use serde::Serialize;

use crate::format::{age, count, plural, rate};
use crate::{Connection, Console, Line, Style, Table, advice, cluster, copies, list, tables, view};
use copy::CopyDescription;

/// The number of tables that are shown without `--json`.
const TABLES_MAX: usize = 20;

/// Options of `connect-node describe`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The connectors or copies. The name of a connector may contain * and ?.
    #[arg(value_name = "CONNECTOR", required = true)]
    connectors: Vec<String>,
    /// Also print the full errors of failed tasks.
    #[arg(long)]
    trace: bool,
    /// Print one JSON object for each connector or copy.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct Description {
    #[serde(flatten)]
    health: ConnectorHealth,
    config: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tables: Vec<TableView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    copy: Option<CopyAge>,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let client = arguments.connection.client()?;
    let (progress, mut missing) = (console.progress("Reading the connectors"), view::MissingWorkers::default());
    let (copies, connectors) = copies::select(&client, &arguments.connectors)?;

    for (index, copy) in copies.iter().enumerate() {
        let description = CopyDescription::fetch(&client, &copy.name)?;
        description.connectors.iter().for_each(|health| missing.report(console, "rates or lag", &health.missing));

        if arguments.json {
            console.json(&description)?;
        } else {
            console.lines(&description.lines(arguments.trace)[usize::from(index == 0)..])?;
        }
    }

    for (index, name) in (copies.len()..).zip(&connectors) {
        progress.set(format!("Reading {name}"));
        let (health, config) = cluster::connector(&client, name)?;
        missing.report(console, "rates or lag", &health.missing);
        let tables = tables::fetch_if_supported(&client, name)?;
        let description = Description { health, config, tables, copy: fetch_copy_age(&client, name)? };
        if arguments.json {
            console.json(&description)?;
        } else {
            console.lines(&lines(&description, arguments.trace)[usize::from(index == 0)..])?;
        }
        if console.is_closed() {
            break;
        }
    }
    Ok(())
}

fn fetch_copy_age(client: &Client, name: &str) -> Result<Option<CopyAge>> {
    match client.get::<CopyAge>(&["connectors", name, "age"]) {
        // A proxy or a REST extension may also reject a path that it does not know.
        Err(error) if matches!(error.status(), Some(400..500)) => Ok(None),
        copy => Ok(Some(copy?).filter(|copy| copy.state != CopyState::Unknown)),
    }
}

fn copy_line(copy: &CopyAge) -> Line {
    const CAUGHT_UP_AGE_MS: u64 = 5000;

    let reason = match copy.state {
        CopyState::CaughtUp if copy.age_ms > Some(CAUGHT_UP_AGE_MS) => ", as expected with its commit interval",
        CopyState::CaughtUp => return "The copy has caught up.".into(),
        CopyState::Behind | CopyState::Unknown => "",
        CopyState::Copying => ": existing rows are being copied",
        CopyState::NeedsCopy => ": a table must be copied again",
        CopyState::Waiting => ": the sink cannot write a table",
        CopyState::NotRunning => ": its source or sink is not running",
    };

    match copy.age_ms {
        Some(age_ms) => format!("The copy is {} behind{reason}.", age(age_ms.cast_signed())).into(),
        None => format!("The copy is not complete yet{reason}.").into(),
    }
}

fn lines(Description { health, config, tables, copy }: &Description, with_traces: bool) -> Vec<Line> {
    let mut head = vec![title(health), facts(&health.summary).into()];
    head.extend(copy.as_ref().map(copy_line));
    head.extend((!health.pipeline.is_empty()).then(|| pipeline(&health.pipeline)));
    head.extend(next_step(health));
    let mut settings = Table::new(&["SETTING", "VALUE"]);
    config.iter().filter(|(name, _)| *name != "name").for_each(|(name, value)| settings.row([name, value]));
    let traces = if with_traces { traces(health) } else { Vec::new() };
    let tables = tables::lines(&health.summary.name, tables, health.time_ms, TABLES_MAX);
    let units = unit_table(health).lines();
    sections(vec![head, conditions(health), units, tables, rejections(health), traces, settings.lines()])
}

fn next_step(health: &ConnectorHealth) -> Option<Line> {
    health.problem.as_ref().and_then(advice::next_step).map(|step| format!("Next: {step}").into())
}

/// Starts each section with an empty line.
fn sections(sections: Vec<Vec<Line>>) -> Vec<Line> {
    let sections = sections.into_iter().filter(|section| !section.is_empty());
    sections.flat_map(|section| std::iter::once(Line::new()).chain(section)).collect()
}

fn title(health: &ConnectorHealth) -> Line {
    let summary = &health.summary;
    let line = Line::new().styled(Style::Bold, &summary.name).plain(": ").append(view::health_label(summary.health));
    let duration = summary.since_ms.map(|since| format!(" for {}", age(health.time_ms.saturating_sub(since))));
    let reason = health.problem.as_ref().map(view::cause).or_else(|| summary.reason.clone());
    line.plain(duration.unwrap_or_default()).plain(reason.map(|it| format!(": {it}")).unwrap_or_default())
}

fn facts(summary: &ConnectorSummary) -> String {
    let tasks = summary.tasks;
    let records = summary.lag_records.filter(|records| *records > 0 && summary.lag_ms.is_some());
    let records = records.map(|records| format!(" ({})", plural(records as usize, "record"))).unwrap_or_default();
    let facts = [
        Some(plugin_name(&summary.class, summary.connector_type)),
        summary.changed.as_ref().map(|change| format!("version {}", change.version)),
        Some(format!("{} of {} running", tasks.running, plural(tasks.total as usize, "task"))),
        summary.rate.map(|per_second| format!("{} records/s", rate(per_second))),
        list::lag(summary.lag_ms, summary.lag_records).map(|lag| format!("lag {lag}{records}")),
        view::backlog(summary),
        summary.dead_letters.filter(|it| *it > 0).map(|it| plural(it as usize, "dead letter")),
    ];
    facts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Turns `io.confluent.connect.jdbc.JdbcSinkConnector` into `Jdbc sink`.
fn plugin_name(class: &str, connector_type: ConnectorType) -> String {
    let simple = class.rsplit('.').next().unwrap_or(class);
    let (suffix, kind) = match connector_type {
        ConnectorType::Source => ("Source", "source"),
        ConnectorType::Sink => ("Sink", "sink"),
        ConnectorType::Unknown => return simple.to_owned(),
    };
    format!("{} {kind}", simple.trim_end_matches("Connector").trim_end_matches(suffix)).trim_start().to_owned()
}

fn pipeline(steps: &[PipelineStep]) -> Line {
    let mut line = Line::new();
    for (index, step) in steps.iter().enumerate() {
        let name = if step.name.is_empty() { &step.kind } else { &step.name };
        line = line.styled(Style::Dim, if index == 0 { "" } else { " -> " }).plain(name);
        for (verb, style, per_second) in
            [("drops", Style::Plain, step.filtered_rate), ("rejects", Style::Yellow, step.rejected_rate)]
        {
            if let Some(per_second) = per_second.filter(|it| *it > 0.0) {
                line = line.styled(style, format!(" ({verb} {}/s)", rate(per_second)));
            }
        }
    }
    line
}

fn conditions(health: &ConnectorHealth) -> Vec<Line> {
    let mut table = Table::new(&["CONDITION", "PART", "FOR", "MESSAGE"]);
    for condition in &health.summary.conditions {
        let (style, severity) = match condition.severity {
            ConditionSeverity::Blocked => (Style::Red, "blocked"),
            ConditionSeverity::Warning => (Style::Yellow, "warning"),
            ConditionSeverity::Info => (Style::Plain, "info"),
        };
        let setting = condition.setting.as_ref().filter(|setting| !condition.message.contains(setting.as_str()));
        let setting = setting.map(|setting| format!(" (see {setting})")).unwrap_or_default();

        table.row([
            Line::new().styled(style, severity),
            part_name(condition.task).into(),
            age(health.time_ms.saturating_sub(condition.since_ms)).into(),
            (view::condition(condition) + &setting).into(),
        ]);
    }
    if health.summary.conditions.is_empty() { Vec::new() } else { table.lines() }
}

fn units(health: &ConnectorHealth) -> impl Iterator<Item = &UnitHealth> {
    std::iter::once(&health.connector).chain(&health.tasks)
}

fn part_name(task: Option<u32>) -> String {
    task.map_or("connector".into(), |task| format!("task {task}"))
}

fn unit_table(health: &ConnectorHealth) -> Table {
    let mut table = Table::new(&["PART", "STATE", "WORKER", "RECORDS/S", "LAG", "NOTE"]).align_right(&[3, 4]);
    for unit in units(health) {
        let restart = unit.restart.as_ref().and_then(|restart| restart.next_at_ms);
        let restart = restart.map(|at| format!("restarts in {}", age(at.saturating_sub(health.time_ms))));
        table.row([
            Line::from(part_name(unit.task)),
            Line::new().styled(view::health_style(unit.health), unit.state.to_lowercase()),
            view::or_absent(unit.worker_id.clone()).into(),
            view::or_absent(unit.rate.map(rate)).into(),
            view::or_absent(list::lag(unit.lag_ms, unit.lag_records)).into(),
            unit.reason.iter().cloned().chain(restart).collect::<Vec<_>>().join("; ").into(),
        ]);
    }
    table
}

fn rejections(health: &ConnectorHealth) -> Vec<Line> {
    let mut table = Table::new(&["REJECTED", "STEP", "LAST", "CAUSE"]).align_right(&[0]);
    for error in &health.errors {
        let last = format!("{} ago", age(health.time_ms.saturating_sub(error.last_ms)));
        let is_target = error.step == "connector" && health.summary.connector_type == ConnectorType::Sink;
        let step = if is_target { view::TARGET_STEP } else { &error.step };
        table.row([&count(error.records), step, &last, &error.cause]);
    }
    if health.errors.is_empty() { Vec::new() } else { table.lines() }
}

/// Returns each distinct trace once, below the names of the units that have it.
fn traces(health: &ConnectorHealth) -> Vec<Line> {
    let mut by_trace: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for unit in units(health) {
        if let Some(trace) = &unit.trace {
            by_trace.entry(trace).or_default().push(part_name(unit.task));
        }
    }
    let mut lines = Vec::new();
    for (trace, names) in by_trace {
        lines.push(Line::new().styled(Style::Bold, format!("Error of {}:", names.join(", "))));
        lines.extend(view::indented(trace.lines()));
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::samples::{self, text};

    #[test]
    fn shows_conditions_the_backlog_and_the_target() {
        let health = json!({
            "summary": samples::snapshot(), "time_ms": 0, "missing": [], "tasks": [], "pipeline": [],
            "connector": {"state": "PAUSED", "health": "paused"},
            "errors": [{"step": "connector", "cause": "too long", "records": 1, "first_ms": 0, "last_ms": 0}],
        });
        let mut description = Description {
            copy: None,
            health: serde_json::from_value(health).unwrap(),
            config: BTreeMap::new(),
            tables: Vec::new(),
        };
        let shown = text(&lines(&description, false));
        assert!(shown.contains("running, 12 MiB behind, 1.5 GiB of log retained\n"), "{shown}");
        assert!(shown.contains("info       task 0  3m   copying tables (2 of 5, 40%)\n"), "{shown}");

        description.health.summary.connector_type = ConnectorType::Sink;
        assert!(text(&lines(&description, false)).contains("1  the target  0s ago  too long"));
    }

    #[test]
    fn shows_the_problem_the_pipeline_the_tasks_and_the_settings() {
        let overview = samples::overview();
        let health = json!({
            "summary": overview.connectors[2], "time_ms": 0, "problem": overview.problems[1], "missing": [],
            "connector": {"state": "RUNNING", "worker_id": "a:1", "health": "healthy"},
            "tasks": [{"task": 0, "state": "FAILED", "worker_id": "b:1", "health": "failed", "reason": "no table",
                       "trace": "no table\n\tat put"}],
            "pipeline": [{"kind": "topics", "name": "orders"},
                         {"kind": "transformation", "name": "cast", "rejected_rate": 25.0, "filtered_rate": 0.0}],
            "errors": [{"step": "cast", "cause": "not a number", "records": 1200, "first_ms": -9000, "last_ms": -2000}],
        });
        let config = BTreeMap::from([("topics".to_owned(), "orders".to_owned())]);
        let description =
            Description { health: serde_json::from_value(health).unwrap(), config, tables: Vec::new(), copy: None };
        let expected = "
shop-orders-sink: dead letters: cast rejects 2% of the records, since version 14 by ci
Jdbc sink, version 14, 3 of 3 tasks running, 1,215 records/s, lag 0.4s (482 records), 27,304 dead letters
orders -> cast (rejects 25/s)
Next: connect-node history shop-orders-sink --diff

PART       STATE    WORKER  RECORDS/S  LAG  NOTE
connector  running  a:1             -    -
task 0     failed   b:1             -    -  no table

REJECTED  STEP  LAST    CAUSE
   1,200  cast  2s ago  not a number

Error of task 0:
    no table
        at put

SETTING  VALUE
topics   orders
";
        assert_eq!(text(&lines(&description, true)), expected);
    }
}
