//! Estimates when a copy has caught up if the worker cannot tell: for a source without positions, or an older worker.
//!
//! A busy database is never copied completely, so each stage waits for a fixed point: the snapshot's end, then the
//! changes up to that time, and then the records that the topics have by then.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use connect_api::TableState;
use connect_client::{Client, Request};
use connect_copy::preset::writes_blocks;
use connect_rest_model::{ActiveTopics, Health, MissingWorker, ReplicationPlan};
use serde_json::Value;

use super::report::Report;
use super::watch::{Phase, Status, follows_changes, publish};
use crate::cluster::fetch_patiently;
use crate::{Console, ProblemsFound};

/// How long a worker may be unreachable. The tasks of one that has crashed move within this time.
const UNREACHABLE_MAX: Duration = Duration::from_secs(25);

/// How long a change may take to show in the source's lag, or to get from the source to its topic.
const SETTLE_MS: i64 = 1000;

/// How long the topics must stay unchanged before the source is taken to be idle.
const IDLE_MS: i64 = 3000;

/// How long a record that the sink has not fetched may be missing from its lag. Workers reuse the end offsets for
/// 10 seconds, and the next request and the health cache add to that.
const SINK_LAG_DELAY_MS: i64 = 15_000;

const PUBLISH_INTERVAL: Duration = Duration::from_secs(10);

/// An offset for each topic and partition.
type Positions = BTreeMap<(String, i64), u64>;

#[derive(Default)]
pub(super) struct TimedWait {
    catch_up: CatchUp,
    unreachable_since: Option<Instant>,
    /// Set for a sink with a commit interval.
    next_publish_at: Option<Instant>,
}

impl TimedWait {
    pub fn new(has_commit_interval: bool) -> TimedWait {
        TimedWait { next_publish_at: has_commit_interval.then(Instant::now), ..TimedWait::default() }
    }

    pub fn poll(&mut self, client: &Client, console: &Console, plan: &ReplicationPlan) -> Result<Status> {
        let offsets = |name: &str| fetch_patiently(client, console, &Request::get(&["connectors", name, "offsets"]));

        let source_offsets: Value = offsets(&plan.source.name)?;
        let source = Report::read(client, console, &plan.source.name)?;

        let lookup = Request::get(&["connectors", &plan.sink.name, "offsets", "lookup"]).query("at", "latest");
        let topic_ends = positions(&fetch_patiently(client, console, &lookup)?);
        let read_topics = active_topics(client, &plan.sink.name);

        let sink_offsets = offsets(&plan.sink.name)?;
        let sink = Report::read(client, console, &plan.sink.name)?;
        self.require_reachable(console, source.missing.first().or(sink.missing.first()))?;

        let mut seen = observe(plan, (&source, &source_offsets), (&sink, &sink_offsets), topic_ends, &read_topics);
        if let Some(next_publish_at) = &mut self.next_publish_at {
            // The lag omits unpublished records.
            seen.is_sink_idle &= sink.summary.backlog.is_some_and(|backlog| backlog.records == Some(0));

            if matches!(self.catch_up.stage, Stage::Writing { .. }) && Instant::now() >= *next_publish_at {
                publish(client, console, &plan.sink.name)?;
                *next_publish_at = Instant::now() + PUBLISH_INTERVAL;
            }
        }

        let phase = match self.catch_up.advance(&seen) {
            Stage::Snapshot => Phase::Snapshot,
            Stage::Done => Phase::Done,
            _ => Phase::CatchingUp,
        };

        Ok(Status { phase, is_blocked: sink.count_tables(&[TableState::Waiting]) > 0, source, sink })
    }

    fn require_reachable(&mut self, console: &Console, missing: Option<&MissingWorker>) -> Result<()> {
        let Some(MissingWorker { worker_id, reason }) = missing else {
            self.unreachable_since = None;
            return Ok(());
        };

        if self.unreachable_since.get_or_insert_with(Instant::now).elapsed() < UNREACHABLE_MAX {
            return Ok(());
        }

        console.note(format!(
            "Cannot tell whether the copy has caught up, because the worker {worker_id} is unreachable: {reason}. \
             Let the workers reach each other, or use --wait 0. The connectors keep running."
        ));
        bail!(ProblemsFound)
    }
}

/// The state of both connectors at one time.
#[derive(Debug, Clone, Default)]
struct Observation {
    time_ms: i64,
    is_running: bool,
    /// Whether the source lists a table whose existing rows it has yet to read.
    is_copying: bool,
    /// The number of records that the snapshot has for each topic, if the source has counted the rows of every table.
    snapshot_records: Option<BTreeMap<String, u64>>,
    /// Whether the source has committed an offset after its snapshot. That can take a minute.
    is_snapshot_committed: bool,
    /// The time up to which the source has read the changes, if known.
    read_until_ms: Option<i64>,
    /// Whether the source reports its lag. One from a JAR shows its position only when the database changes.
    reports_lag: bool,
    topic_ends: Positions,
    sink_offsets: Positions,
    /// Whether the sink has found all topics and has no lag. This shows long before it commits.
    is_sink_idle: bool,
}

impl Observation {
    /// Compares each topic on its own, so that later events of one table are not counted as the rows of another.
    fn has_whole_snapshot(&self) -> bool {
        let Some(expected) = &self.snapshot_records else { return false };

        expected.iter().all(|(topic, records)| {
            let ends = self.topic_ends.range((topic.clone(), 0_i64)..=(topic.clone(), i64::MAX));
            ends.map(|(_, end)| *end).sum::<u64>() >= *records
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Snapshot,
    Reading {
        until_ms: i64,
    },
    Sending {
        since_ms: i64,
    },
    Writing {
        ends: Positions,
    },
    Done,
}

#[derive(Default)]
struct CatchUp {
    stage: Stage,
    topic_ends: Positions,
    unchanged_since_ms: Option<i64>,
}

impl CatchUp {
    fn advance(&mut self, seen: &Observation) -> &Stage {
        if !seen.is_running || seen.is_copying {
            *self = CatchUp::default();
            return &self.stage;
        }

        if self.topic_ends != seen.topic_ends {
            self.topic_ends = seen.topic_ends.clone();
            self.unchanged_since_ms = None;
        }
        let unchanged_ms = seen.time_ms - *self.unchanged_since_ms.get_or_insert(seen.time_ms);

        if let Some(next) = self.next_stage(seen, unchanged_ms) {
            self.stage = next;
        }
        &self.stage
    }

    fn next_stage(&self, seen: &Observation, unchanged_ms: i64) -> Option<Stage> {
        let is_idle = unchanged_ms >= IDLE_MS;

        match &self.stage {
            Stage::Snapshot => {
                let has_all_rows = is_idle && seen.has_whole_snapshot();

                (seen.is_snapshot_committed || has_all_rows).then_some(Stage::Reading { until_ms: seen.time_ms })
            }
            Stage::Reading { until_ms } => {
                let has_read = seen.read_until_ms >= Some(*until_ms) || (is_idle && !seen.reports_lag);

                has_read.then_some(Stage::Sending { since_ms: seen.time_ms })
            }
            Stage::Sending { since_ms } => {
                (seen.time_ms - since_ms >= SETTLE_MS).then(|| Stage::Writing { ends: seen.topic_ends.clone() })
            }
            Stage::Writing { ends } => {
                let is_committed = ends.iter().all(|(id, end)| seen.sink_offsets.get(id).unwrap_or(&0) >= end);
                let is_lag_current = unchanged_ms >= SINK_LAG_DELAY_MS;

                (is_committed || (is_lag_current && seen.is_sink_idle)).then_some(Stage::Done)
            }
            Stage::Done => None,
        }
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

/// Counts the snapshot's rows and definition events by topic. The number of blocks cannot be predicted.
fn snapshot_records(plan: &ReplicationPlan, source: &Report) -> Option<BTreeMap<String, u64>> {
    if writes_blocks(&plan.source.config) {
        return None;
    }

    let setting = plan.source.config.get("provide.table.definitions");
    let definitions = u64::from(setting.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")));

    let mut records: BTreeMap<String, u64> = BTreeMap::new();
    for table in source.tables.iter().filter(|table| table.state == TableState::Streaming.name()) {
        *records.entry(table.topic.clone()?).or_default() += table.rows_done? + definitions;
    }
    Some(records)
}

fn observe(
    plan: &ReplicationPlan,
    (source, source_offsets): (&Report, &Value),
    (sink, sink_offsets): (&Report, &Value),
    topic_ends: Positions,
    read_topics: &BTreeSet<String>,
) -> Observation {
    // These fields are part of Debezium's offset format.
    let offset = &source_offsets["offsets"][0]["offset"];
    let is_in_snapshot = !offset["snapshot"].is_null() && offset["snapshot_completed"] != true;

    let read_until_ms = match source.summary.backlog {
        _ if !follows_changes(plan) => Some(source.time_ms),
        Some(backlog) if backlog.bytes == Some(0) => Some(source.time_ms),
        Some(backlog) => backlog.age_ms.map(|age| source.time_ms.saturating_sub_unsigned(age)),
        None => offset["ts_sec"].as_i64().map(|seconds| seconds.saturating_mul(1000)),
    };

    let lists_tables = source.count_tables(&[TableState::Streaming, TableState::NotCaptured]) > 0;

    let has_found_topics = topic_ends.iter().all(|((topic, _), end)| *end == 0 || read_topics.contains(topic));
    Observation {
        time_ms: source.time_ms,
        is_running: [source, sink].iter().all(|it| it.is_running && it.missing.is_empty())
            && source.summary.health != Health::Stalled,
        is_copying: source.count_tables(&[TableState::Pending, TableState::Copying]) > 0,
        snapshot_records: snapshot_records(plan, source).filter(|_| lists_tables),
        is_snapshot_committed: offset.is_object() && !is_in_snapshot,
        read_until_ms,
        reports_lag: lists_tables,
        topic_ends,
        sink_offsets: positions(sink_offsets),
        is_sink_idle: has_found_topics && sink.summary.lag_records == Some(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn positions(offset: u64) -> Positions {
        Positions::from([(("shop.public.orders".to_owned(), 0), offset)])
    }

    /// Observes an idle, complete copy without commits for a minute, with a change to each observation.
    fn catches_up(change: fn(&mut Observation)) -> bool {
        let mut catch_up = CatchUp::default();

        (1..60).any(|second| {
            let mut seen = Observation {
                time_ms: second * 1000,
                is_running: true,
                reports_lag: true,
                snapshot_records: Some(BTreeMap::from([("shop.public.orders".to_owned(), 10)])),
                read_until_ms: Some(second * 1000),
                topic_ends: positions(10),
                is_sink_idle: true,
                ..Observation::default()
            };

            change(&mut seen);
            *catch_up.advance(&seen) == Stage::Done
        })
    }

    #[test]
    fn unfinished_work_at_any_stage_keeps_the_command_waiting() {
        assert!(catches_up(|_| {}));

        assert!(!catches_up(|seen| seen.is_running = false));
        assert!(!catches_up(|seen| seen.is_copying = true));
        assert!(!catches_up(|seen| seen.snapshot_records = None));
        assert!(!catches_up(|seen| seen.topic_ends = Positions::from([(("shop.public.other".to_owned(), 0), 99)])));
        assert!(!catches_up(|seen| seen.topic_ends = positions(9)));
        assert!(!catches_up(|seen| seen.read_until_ms = Some(0)));
        assert!(!catches_up(|seen| seen.is_sink_idle = false));
    }

    #[test]
    fn a_slow_fetch_that_only_the_next_lag_refresh_reveals_keeps_the_command_waiting() {
        assert!(!catches_up(|seen| seen.is_sink_idle = seen.time_ms <= 12_000));
    }

    #[test]
    fn a_busy_database_catches_up_although_it_always_lags() {
        assert!(catches_up(|seen| {
            seen.is_snapshot_committed = true;
            seen.read_until_ms = Some(seen.time_ms - 2000);
            seen.topic_ends = positions(seen.time_ms as u64);
            seen.sink_offsets = positions(seen.time_ms as u64 - 1000);
            seen.is_sink_idle = false;
        }));
    }
}
