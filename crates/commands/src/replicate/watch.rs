//! Follows the two connectors of a copy, and reports how the wait has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use connect_client::{Client, Request};
use connect_rest_model::tables::{TableList, TableView};
use connect_rest_model::{ActiveTopics, ConnectorHealth, ConnectorSummary, Health, ReplicationPlan};
use serde_json::Value;

use super::catch_up::{CatchUp, Observation, Positions, Stage};
use crate::cluster::fetch_patiently;
use crate::format::{count, plural};
use crate::{Console, Line, ProblemsFound, Style};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a waiting table, or a problem of a copy that has caught up, may take to go away by itself.
const PROBLEM_GRACE: Duration = Duration::from_secs(15);

/// What the cluster reports about one connector.
struct Report {
    summary: ConnectorSummary,
    time_ms: i64,
    tables: Vec<TableView>,
    /// Whether the tasks run, and all workers have contributed.
    is_running: bool,
    offsets: Value,
}

impl Report {
    fn read(client: &Client, console: &Console, name: &str) -> Result<Report> {
        let request = |resource: &str| Request::get(&["connectors", name, resource]).query("secrets", "hidden");

        let offsets = fetch_patiently(client, console, &request("offsets"))?;
        let health: ConnectorHealth = fetch_patiently(client, console, &request("health"))?;
        let list: TableList = fetch_patiently(client, console, &request("tables"))?;

        let tasks = health.summary.tasks;
        let is_running = tasks.total > 0 && tasks.running == tasks.total && list.missing.is_empty();
        Ok(Report { summary: health.summary, time_ms: health.time_ms, tables: list.tables, is_running, offsets })
    }

    fn count_tables(&self, states: &[&str]) -> usize {
        self.tables.iter().filter(|table| states.contains(&table.state.as_str())).count()
    }

    fn rows_done(&self) -> u64 {
        self.tables.iter().filter_map(|table| table.rows_done).sum()
    }

    fn has_halted(&self) -> bool {
        matches!(self.summary.health, Health::Failed | Health::Paused | Health::Stopped)
    }

    fn health_text(&self) -> String {
        let ConnectorSummary { name, health, reason, .. } = &self.summary;
        let reason = reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();

        format!("{name} is {}{reason}", health.as_str().replace('_', " "))
    }

    /// Describes each table that is not copied correctly, or else the connector's own problem.
    fn problems(&self) -> Vec<Line> {
        let mut lines = Vec::new();

        for table in self.tables.iter().filter(|table| table.needs_attention()) {
            lines.push(Line::new().styled(Style::Yellow, &table.name).plain(format!(" in {}:", self.summary.name)));

            let marks = table.marks.iter().map(|mark| &mark.message);
            let details = table.problem.iter().chain(&table.statement).chain(marks);
            lines.extend(details.map(|text| Line::from(format!("  {text}"))));
        }

        if self.has_halted() || (lines.is_empty() && self.summary.health.is_problem()) {
            lines.push(self.health_text().into());
        }
        lines
    }
}

pub(super) fn until_caught_up(
    client: &Client,
    console: &Console,
    plan: &ReplicationPlan,
    timeout: Option<Duration>,
) -> Result<()> {
    let progress = console.progress("Starting the connectors");
    let started = Instant::now();
    let mut catch_up = CatchUp::default();
    let mut last_unblocked = started;

    loop {
        let polled_at = Instant::now();
        let source = Report::read(client, console, &plan.source.name)?;

        let lookup = Request::get(&["connectors", &plan.sink.name, "offsets", "lookup"]).query("at", "latest");
        let topic_ends = positions(&fetch_patiently(client, console, &lookup)?);
        let read_topics = active_topics(client, &plan.sink.name);
        let sink = Report::read(client, console, &plan.sink.name)?;

        let stage = catch_up.advance(&observe(plan, &source, &sink, topic_ends, &read_topics));
        progress.set(progress_text(stage, &source, &sink));

        let is_done = *stage == Stage::Done;
        if !is_done && sink.count_tables(&["waiting"]) == 0 {
            last_unblocked = Instant::now();
        }

        // A sink's health can still show that it had to wait for its first topic. Right after its snapshot, a MySQL source
        // briefly reports the age of the binary log's first event as its lag.
        let is_delayed = |report: &Report| matches!(report.summary.health, Health::Stalled | Health::Behind);
        let is_settled = is_done && !is_delayed(&source) && !is_delayed(&sink);
        let is_stuck = source.has_halted() || sink.has_halted() || last_unblocked.elapsed() >= PROBLEM_GRACE;
        if is_settled || is_stuck || timeout.is_some_and(|timeout| started.elapsed() >= timeout) {
            drop(progress);
            return conclude(console, stage, &source, &sink);
        }

        // Do not keep the worker busy with the lists of a large database.
        thread::sleep(polled_at.elapsed().clamp(POLL_INTERVAL, POLL_INTERVAL * 8));
    }
}

/// Returns the topics that a sink has read. If the worker does not track them, its commits have to show the progress.
fn active_topics(client: &Client, sink: &str) -> BTreeSet<String> {
    let response: BTreeMap<String, ActiveTopics> = client.get(&["connectors", sink, "topics"]).unwrap_or_default();

    response.into_values().flat_map(|active| active.topics).collect()
}

fn positions(response: &Value) -> Positions {
    let position = |entry: &Value| {
        let topic = entry["partition"]["kafka_topic"].as_str()?;
        let partition = entry["partition"]["kafka_partition"].as_i64()?;

        Some(((topic.to_owned(), partition), entry["offset"]["kafka_offset"].as_u64()?))
    };

    response["offsets"].as_array().into_iter().flatten().filter_map(position).collect()
}

/// Counts the snapshot's rows and definition events by topic.
fn snapshot_records(plan: &ReplicationPlan, source: &Report) -> Option<BTreeMap<String, u64>> {
    let setting = plan.source.config.get("provide.table.definitions");
    let definitions = u64::from(setting.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")));

    let mut records: BTreeMap<String, u64> = BTreeMap::new();
    for table in source.tables.iter().filter(|table| table.state == "streaming") {
        *records.entry(table.topic.clone()?).or_default() += table.rows_done? + definitions;
    }
    Some(records)
}

fn observe(
    plan: &ReplicationPlan,
    source: &Report,
    sink: &Report,
    topic_ends: Positions,
    read_topics: &BTreeSet<String>,
) -> Observation {
    // These fields are part of Debezium's offset format.
    let offset = &source.offsets["offsets"][0]["offset"];
    let is_in_snapshot = !offset["snapshot"].is_null() && offset["snapshot_completed"] != true;

    let read_until_ms = match source.summary.backlog {
        Some(backlog) if backlog.bytes == Some(0) => Some(source.time_ms),
        Some(backlog) => backlog.age_ms.map(|age| source.time_ms.saturating_sub_unsigned(age)),
        None => offset["ts_sec"].as_i64().map(|seconds| seconds.saturating_mul(1000)),
    };

    let lists_tables = source.count_tables(&["streaming", "not_captured"]) > 0;

    let has_found_topics = topic_ends.iter().all(|((topic, _), end)| *end == 0 || read_topics.contains(topic));
    Observation {
        time_ms: source.time_ms,
        is_running: source.is_running && sink.is_running && source.summary.health != Health::Stalled,
        is_copying: source.count_tables(&["pending", "copying"]) > 0,
        snapshot_records: snapshot_records(plan, source).filter(|_| lists_tables),
        is_snapshot_committed: offset.is_object() && !is_in_snapshot,
        read_until_ms,
        reports_lag: lists_tables,
        topic_ends,
        sink_offsets: positions(&sink.offsets),
        is_sink_idle: has_found_topics && sink.summary.lag_records == Some(0),
    }
}

fn progress_text(stage: &Stage, source: &Report, sink: &Report) -> String {
    // Until the snapshot has produced a topic, the sink is expected to wait.
    let is_sink_stalled =
        sink.summary.health == Health::Stalled && (*stage != Stage::Snapshot || sink.summary.lag_records > Some(0));

    if source.summary.health == Health::Stalled || is_sink_stalled {
        let ConnectorSummary { name, reason, .. } = if is_sink_stalled { &sink.summary } else { &source.summary };
        return format!("Waiting for {name}: {}", reason.as_deref().unwrap_or("no progress"));
    }

    let reading = match stage {
        Stage::Snapshot if source.tables.is_empty() => "Reading the existing rows".to_owned(),
        Stage::Snapshot => {
            let tables = plural(source.tables.len(), "table");
            format!("Read {} of {tables}, {} rows", source.count_tables(&["streaming"]), count(source.rows_done()))
        }
        _ => "Catching up".to_owned(),
    };

    match sink.summary.lag_records {
        Some(records @ 1..) => format!("{reading}; {} to write", count(records)),
        _ => reading,
    }
}

fn conclude(console: &Console, stage: &Stage, source: &Report, sink: &Report) -> Result<()> {
    let mut problems = source.problems();
    problems.extend(sink.problems());
    console.lines(&problems)?;

    if *stage == Stage::Done && problems.is_empty() {
        let tables = plural(source.tables.len().max(sink.tables.len()), "table");
        return Ok(console.line(format!("The copy of {tables} has caught up, and follows further changes."))?);
    }

    let verdict = if *stage == Stage::Done { "needs attention" } else { "has not caught up" };
    console.line(format!("The copy {verdict}. Its connectors remain; run this command again to check on them."))?;
    bail!(ProblemsFound)
}
