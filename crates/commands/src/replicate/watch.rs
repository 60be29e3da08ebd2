//! Follows the two connectors of a copy, and reports how the wait has ended.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use connect_api::TableState;
use connect_client::{Client, Error, Request};
use connect_rest_model::{ConnectorSummary, CopyAge, CopyState, Health, ReplicationPlan};

use super::report::Report;
use super::timers::TimedWait;
use crate::cluster::fetch_patiently;
use crate::format::{count, plural};
use crate::view::MissingWorkers;
use crate::{Console, ProblemsFound};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a waiting table, or a problem of a copy that has caught up, may take to go away by itself.
const PROBLEM_GRACE: Duration = Duration::from_secs(15);

/// If the age is still unknown after this time, a task probably runs on an older worker.
const FIRST_REPORT_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Snapshot,
    CatchingUp,
    Done,
}

/// The result of one poll.
pub(super) struct Status {
    pub phase: Phase,
    /// Whether the copy cannot catch up as things are.
    pub is_blocked: bool,
    pub source: Report,
    pub sink: Report,
}

/// Tells a table that cannot be read from one whose next attempt is succeeding.
#[derive(Default)]
struct UnreadableTables {
    /// The most rows that an attempt has reached.
    rows_max: u64,
}

impl UnreadableTables {
    /// Returns whether they are all that the copy is waiting for.
    fn block_the_copy(&mut self, source: &Report, sink: &Report) -> bool {
        let Some(rows) = source.rows_of_unreadable_tables() else { return false };

        let has_advanced = rows > self.rows_max;
        self.rows_max = self.rows_max.max(rows);

        !has_advanced && !sink.is_writing_rows()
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
    let at_start = read_age(client, console, &plan.source.name)?;
    let has_commit_interval = read_age(client, console, &plan.sink.name)?.commit_interval_ms.is_some();

    // The age of a copy that no longer follows changes only grows.
    let has_age = at_start.has_positions && follows_changes(plan);

    let mut unreadable = UnreadableTables::default();
    let mut needs_publishing = has_commit_interval;
    let mut timers = TimedWait::new(has_commit_interval);
    let mut missing = MissingWorkers::default();
    let mut last_unblocked = started;

    loop {
        let polled_at = Instant::now();
        let age = if has_age { read_age(client, console, &plan.sink.name)? } else { CopyAge::default() };

        if age.has_positions && std::mem::take(&mut needs_publishing) {
            publish(client, console, &plan.sink.name)?;
        }

        let is_age_expected = has_age && started.elapsed() < FIRST_REPORT_WAIT;
        let Status { phase, is_blocked, source, sink } = match age.state {
            CopyState::Unknown if !is_age_expected => timers.poll(client, console, plan)?,
            _ => {
                // Reports that follow the age no longer have the marks that a repeated copy has removed.
                let source = Report::read(client, console, &plan.source.name)?;
                let sink = Report::read(client, console, &plan.sink.name)?;

                status_by_age(&age, at_start.time_ms, source, sink)
            }
        };

        missing.report(console, "tables", &[&source.missing[..], &sink.missing].concat());
        progress.set(progress_text(phase, &source, &sink));

        let is_done = phase == Phase::Done;
        let is_blocked = unreadable.block_the_copy(&source, &sink) || is_blocked;
        if !is_done && !is_blocked {
            last_unblocked = Instant::now();
        }

        // A sink's health can still show that it had to wait for its first topic. Right after its snapshot, a MySQL source
        // briefly reports the age of the binary log's first event as its lag.
        let is_delayed = |report: &Report| matches!(report.summary.health, Health::Stalled | Health::Behind);
        let is_settled = is_done && !is_delayed(&source) && !is_delayed(&sink);
        let is_stuck = source.has_halted() || sink.has_halted() || last_unblocked.elapsed() >= PROBLEM_GRACE;
        if is_settled || is_stuck || timeout.is_some_and(|timeout| started.elapsed() >= timeout) {
            drop(progress);
            return conclude(console, plan, phase, &source, &sink);
        }

        // Do not keep the worker busy with the lists of a large database.
        thread::sleep(polled_at.elapsed().clamp(POLL_INTERVAL, POLL_INTERVAL * 8));
    }
}

/// Returns whether the source reads the database's log after its snapshot.
pub(super) fn follows_changes(plan: &ReplicationPlan) -> bool {
    plan.source.config.get("snapshot.mode").is_none_or(|mode| !mode.trim().eq_ignore_ascii_case("initial_only"))
}

fn read_age(client: &Client, console: &Console, connector: &str) -> Result<CopyAge> {
    match fetch_patiently(client, console, &Request::get(&["connectors", connector, "age"])) {
        Err(error) if error.downcast_ref().is_some_and(Error::is_unknown_path) => Ok(CopyAge::default()),
        age => age,
    }
}

pub(super) fn publish(client: &Client, console: &Console, sink: &str) -> Result<CopyAge> {
    fetch_patiently(client, console, &Request::post(&["connectors", sink, "publish"]))
}

/// A busy database is never copied completely, so the wait is for the changes before `start_ms`.
fn status_by_age(age: &CopyAge, start_ms: i64, source: Report, sink: Report) -> Status {
    let is_reading_rows = source.count_tables(&[TableState::Pending, TableState::Copying]) > 0;

    let phase = match age.state {
        CopyState::CaughtUp | CopyState::Behind if age.complete_through_ms >= Some(start_ms) => Phase::Done,
        _ if is_reading_rows || source.tables.is_empty() => Phase::Snapshot,
        _ => Phase::CatchingUp,
    };

    let is_blocked = match age.state {
        CopyState::Waiting => true,
        // The state lasts until the sink has written the copy that a user has requested.
        CopyState::NeedsCopy => !is_reading_rows && !sink.is_writing_rows(),
        // The sink has another source, which does not run.
        CopyState::NotRunning => {
            [&source, &sink].iter().all(|it| it.summary.tasks.running >= it.summary.tasks.total.max(1))
        }
        _ => false,
    };

    Status { phase, is_blocked, source, sink }
}

fn progress_text(phase: Phase, source: &Report, sink: &Report) -> String {
    // Until the snapshot has produced a topic, the sink is expected to wait.
    let is_sink_stalled =
        sink.summary.health == Health::Stalled && (phase != Phase::Snapshot || sink.summary.lag_records > Some(0));

    if source.summary.health == Health::Stalled || is_sink_stalled {
        let ConnectorSummary { name, reason, .. } = if is_sink_stalled { &sink.summary } else { &source.summary };
        return format!("Waiting for {name}: {}", reason.as_deref().unwrap_or("no progress"));
    }

    let reading = match phase {
        Phase::Snapshot if source.tables.is_empty() => "Reading the existing rows".to_owned(),
        Phase::Snapshot => {
            let tables = plural(source.count_copied_tables(), "table");
            format!(
                "Read {} of {tables}, {} rows",
                source.count_tables(&[TableState::Streaming]),
                count(source.rows_done())
            )
        }
        _ => "Catching up".to_owned(),
    };

    match sink.summary.lag_records {
        Some(records @ 1..) => format!("{reading}; {} to write", count(records)),
        _ => reading,
    }
}

fn conclude(console: &Console, plan: &ReplicationPlan, phase: Phase, source: &Report, sink: &Report) -> Result<()> {
    let [source_problems, sink_problems] = [source, sink].map(Report::problems);
    console.lines(&source_problems)?;
    console.lines(&sink_problems)?;

    if phase == Phase::Done && source_problems.is_empty() && sink_problems.is_empty() {
        let tables = match source.missing.is_empty() || sink.missing.is_empty() {
            true => plural(source.count_copied_tables().max(sink.count_copied_tables()), "table"),
            false => "the tables".to_owned(),
        };

        let outcome = match follows_changes(plan) {
            true => "has caught up, and follows further changes",
            false => "has caught up. With snapshot.mode=initial_only, it follows no further changes",
        };
        return Ok(console.line(format!("The copy of {tables} {outcome}."))?);
    }

    let verdict = if phase == Phase::Done { "needs attention" } else { "has not caught up" };
    console.line(format!("The copy {verdict}. Its connectors remain; run this command again to check on them."))?;
    bail!(ProblemsFound)
}

#[cfg(test)]
mod tests {
    use connect_rest_model::TableView;
    use serde_json::json;

    use super::*;

    fn report(state: &str) -> Report {
        let tasks = json!({"total": 1, "running": 1, "failed": 0});
        let summary =
            json!({"name": "shop", "type": "sink", "class": "Sink", "health": "at_risk", "tasks": tasks, "topics": []});

        Report {
            summary: serde_json::from_value(summary).unwrap(),
            time_ms: 0,
            tables: vec![TableView { state: state.to_owned(), ..TableView::default() }],
            is_running: true,
            missing: Vec::new(),
        }
    }

    #[test]
    fn unreadable_table_blocks_the_wait_once_nothing_else_advances() {
        let source = |rows, other_state| {
            let mut source = report(other_state);
            let state = "pending".to_owned();
            source.tables.push(TableView { state, unreadable: true, rows_done: Some(rows), ..TableView::default() });
            source
        };
        let mut tables = UnreadableTables::default();

        assert!(tables.block_the_copy(&source(0, "streaming"), &report("streaming")));
        assert!(!tables.block_the_copy(&source(0, "pending"), &report("streaming")));
        assert!(!tables.block_the_copy(&source(0, "streaming"), &report("copying")));
        assert!(!tables.block_the_copy(&report("streaming"), &report("streaming")));

        // An attempt that fails at the same row as the one before has not advanced.
        let blocks = [500, 0, 500, 900].map(|it| tables.block_the_copy(&source(it, "streaming"), &report("streaming")));
        assert_eq!(blocks, [false, true, true, false]);
    }

    #[test]
    fn needed_copy_blocks_the_wait_only_while_neither_connector_is_copying() {
        let age = CopyAge { state: CopyState::NeedsCopy, ..CopyAge::default() };
        let is_blocked = |source, sink| status_by_age(&age, 0, report(source), report(sink)).is_blocked;

        assert!(is_blocked("streaming", "streaming"));
        assert!(!is_blocked("copying", "streaming"));
        assert!(!is_blocked("streaming", "copying"));

        let mut idle_sink = report("copying");
        idle_sink.summary.lag_records = Some(0);
        assert!(status_by_age(&age, 0, report("streaming"), idle_sink).is_blocked);
    }
}
