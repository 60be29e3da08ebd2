//! Tells a verification when the connectors have caught up, and stores its results.
//!
//! Only committed offsets show that data is durable, so a wait asks the tasks to commit early.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use connect_api::tables::Difference;
use connect_api::{ConnectError, Props, Result, TableState, async_trait};
use connect_backend::Backend;
use connect_copy::cascades::follows_cascade;
use connect_copy::memo_keys::REPAIR_PREFIX;
use connect_copy::{Pipeline, Repair, Source};
use connect_rest_model::{LastVerification, TableView, VerifiedTable};
use connect_storage::copy_requests;
use connect_storage::offset_store::OffsetStore;
use connect_storage::sink_positions::GroupClients;
use connect_storage::status_records::UnitState;
use connect_storage::table_notes::{self, Notes};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::setup::SinkTopics;
use super::{Round, marks};
use crate::runtime::sink_groups::consumer_group;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::copies::CopyContext;
use crate::service::copies::progress::{PublishBackoff, open_repairs};
use crate::service::copies::unwritten::{RecordFinder, RemainingOffsets};
use crate::service::observe::Observation;
use crate::service::reading;
use crate::service::{HerderResult, RequestContext};

/// The time between two commits grows with the wait, within these bounds.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// How long a connector may make no progress, and how long if it is known to be held up.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(10);

/// A source confirms nothing while it copies any table, so the wait for that is limited.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes a worker's tasks of a connector commit, and asks for the states in which they report a table.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::service) struct CommitQuery {
    connector: String,
    table: String,
}

impl Observation for CommitQuery {
    const KIND: &'static str = "commit";
    const CACHED: bool = false;
    type Answer = Vec<String>;

    async fn answer(self, context: RequestContext) -> HerderResult<Vec<String>> {
        let tasks = context.deps.metrics.tasks_of(&self.connector).into_iter();
        let statuses = tasks.filter_map(|(_, metrics)| metrics.health().tables().status(&self.table));
        let states = statuses.map(|status| status.state.name().to_owned()).collect();

        // This only fails while the worker stops.
        _ = context.deps.commit_requests.send(self.connector);
        Ok(states)
    }
}

pub(super) fn to_connect_error(error: impl ToString) -> ConnectError {
    ConnectError::fatal(error.to_string())
}

pub(super) struct RunningPipeline {
    context: CopyContext,
    source: String,
    source_offsets: Arc<dyn OffsetStore>,
    /// The source's table list when the verification started.
    source_tables: Vec<TableView>,
    sink: String,
    topics: SinkTopics,
    group: String,
    group_clients: GroupClients,
    backend: Arc<dyn Backend>,
    finder: Mutex<RecordFinder>,
    /// The tables of other sinks with the same URL.
    shared_tables: BTreeSet<String>,
    /// The marks that the current table had in the source and in the sink before it was read.
    earlier_marks: [Notes; 2],
    /// The source's marks for its excluded columns at that time.
    column_marks: Notes,
    /// The check that the source wanted for it at that time.
    check_id: Option<String>,
    /// The sink's stored results when the verification started.
    last_results: BTreeMap<String, LastVerification>,
    /// Set for a background verification.
    pub(super) round: Option<Arc<Round>>,
}

impl RunningPipeline {
    /// Takes the name and the resolved settings of each connector.
    pub(super) async fn new(
        context: CopyContext,
        (source, source_config): (String, &Props),
        (sink, sink_config): (String, &Props),
    ) -> HerderResult<RunningPipeline> {
        let group = consumer_group(&context.deps.config, &sink, sink_config);

        Ok(RunningPipeline {
            source_tables: context.tables(&source).await?.tables,
            topics: context.sink_topics(&sink).await?,
            shared_tables: shared_tables(&context, &sink).await?,
            source_offsets: context.open_store(source_config)?,
            group_clients: context.group_clients(sink_config)?,
            backend: context.consumer_backend(sink_config)?,
            finder: Mutex::new(RecordFinder::new(context.sink_reader(&sink, sink_config)?)),
            earlier_marks: Default::default(),
            column_marks: Notes::new(),
            check_id: None,
            last_results: context.last_verifications(&sink),
            round: None,
            group,
            source,
            sink,
            context,
        })
    }

    fn last_result(&self, table: &VerifiedTable) -> Option<&LastVerification> {
        self.last_results.get(table.target.as_ref()?)
    }

    fn new_result(&self, table: &VerifiedTable) -> LastVerification {
        LastVerification {
            outcome: table.outcome.clone(),
            time_ms: wall_clock_ms(),
            rows: table.rows,
            missing: table.missing,
            extra: table.extra,
            changed: table.changed,
            undecided: table.busy,
            is_scheduled: self.round.is_some(),
        }
    }

    fn record_wait(&self, started: Instant) {
        if let Some(round) = &self.round {
            round.add_wait(started.elapsed());
        }
    }

    /// Returns both connectors, each with its name for the table.
    fn sides<'a>(&'a self, table: &'a VerifiedTable) -> [(&'a str, Option<&'a str>); 2] {
        [(&self.source, Some(&table.name)), (&self.sink, table.target.as_deref())]
    }

    pub(super) async fn await_source(&self, source: &dyn Source, table: &str) -> Result<()> {
        let position = source.position().await?;
        let mut wait = Wait::new(&self.context, &self.source, table);
        let mut previous = Vec::new();

        loop {
            // A request ends only once its work is done or is part of the offset, so it is read first.
            let requests = copy_requests::all(&*self.context.stores.offsets, &self.source).await;
            let mut requests = requests.map_err(to_connect_error)?;
            requests.retain(|stored| !follows_cascade(&stored.request));

            let is_requested = requests.iter().any(|it| it.request.table.as_deref().is_none_or(|name| name == table));

            let offsets = self.source_offsets.all(&self.source).await.map_err(to_connect_error)?;
            for (_, offset) in &offsets {
                if !is_requested && source.has_caught_up(offset, table, &position).await? {
                    return Ok(());
                }
            }

            wait.commit(offsets != previous).await?;
            previous = offsets;
        }
    }

    /// Waits until the source has sent the rows that the sink needs for the cascades before this time. Returns whether
    /// there were any.
    async fn await_repairs(&self, table: &str, time_ms: i64) -> Result<bool> {
        let mut wait = Wait::new(&self.context, &self.source, table);
        let mut previous_count = None;

        loop {
            let memos = table_notes::memos_with_prefix(&*self.context.stores.offsets, &self.sink, REPAIR_PREFIX).await;
            let repairs = open_repairs(memos.map_err(to_connect_error)?);

            let count = repairs.iter().filter(|repair| repair.memo.cause.since_ms <= time_ms).count();
            if count == 0 {
                return Ok(previous_count.is_some());
            }

            let has_moved = previous_count.replace(count) != Some(count);
            wait.commit(has_moved).await?;
        }
    }

    async fn await_sink(&self, table: &str, topic: &str) -> Result<()> {
        let mut finder = self.finder.lock().await;
        finder.forget();

        let ranges = reading::topic_ranges(&*self.backend.admin(), finder.reader(), topic).await;
        let mut remaining = RemainingOffsets::new(ranges.map_err(to_connect_error)?.unwrap_or_default());
        let mut wait = Wait { topic: Some(topic), ..Wait::new(&self.context, &self.sink, table) };

        loop {
            let committed = self.context.resume_offsets(&self.group_clients, &self.sink, &self.group).await;
            let committed = committed.map_err(to_connect_error)?;

            let rest = remaining.after(|partition| committed.get(partition).copied());
            let has_moved = rest != remaining;
            remaining = rest;

            // A sink that still moves is given another commit before its partitions are read.
            let is_settled = remaining.is_empty() || !has_moved;
            if is_settled && finder.has_passed(&remaining).await.map_err(to_connect_error)? {
                return Ok(());
            }

            wait.commit(has_moved).await?;
        }
    }
}

#[async_trait]
impl Pipeline for RunningPipeline {
    fn reads(&self, topic: &str) -> bool {
        self.topics.includes(topic)
    }

    fn uncaptured_tables(&self) -> Vec<(String, String)> {
        let tables = self.source_tables.iter().filter(|table| {
            TableState::from_name(&table.state) == Some(TableState::NotCaptured)
                && self.context.has_routed_table(&self.source, std::slice::from_ref(table), &self.topics)
        });

        tables.map(|table| (table.name.clone(), table.problem.clone().unwrap_or_default())).collect()
    }

    fn is_shared(&self, target: &str) -> bool {
        self.shared_tables.contains(target)
    }

    fn is_due(&self, table: &VerifiedTable) -> bool {
        // The source's health names the tables that it does not capture.
        let is_uncaptured = |it: &TableView| it.name == table.name && it.state == TableState::NotCaptured.name();

        !self.source_tables.iter().any(is_uncaptured)
            && self.round.as_ref().is_some_and(|round| round.admit(&table.name, self.last_result(table)))
    }

    async fn reload_tables(&mut self) -> Result<()> {
        self.source_tables = self.context.tables(&self.source).await.map_err(to_connect_error)?.tables;
        Ok(())
    }

    async fn await_schema_changes(&self) {
        let started = Instant::now();
        _ = timeout(CONFIRMATION_TIMEOUT, self.context.await_confirmation(&self.sink)).await;

        self.record_wait(started);
    }

    fn begin(&mut self, table: &VerifiedTable) -> bool {
        self.check_id = self.context.wanted_check(&self.source, &table.name);
        self.earlier_marks = self.sides(table).map(|(connector, name)| {
            let mut marks = table_notes::cached_marks(&*self.context.stores.offsets, connector);
            marks.retain(|key, _| Some(&*key.table) == name);
            marks
        });

        // The name of another table may have a dot too.
        let is_table = |name: &str| self.source_tables.iter().any(|it| it.name == name && it.topic.is_some());
        self.column_marks = table_notes::cached_marks(&*self.context.stores.offsets, &self.source);
        self.column_marks.retain(|key, _| marks::excluded_column(key, &table.name).is_some() && !is_table(&key.table));

        // A row may still be on its way to the target, although the source has since lost it without an event.
        let is_marked = !self.earlier_marks[0].is_empty();
        if self.check_id.is_some() && (is_marked || self.round.is_some()) {
            return true;
        }

        let listed = self.source_tables.iter().find(|listed| listed.name == table.name);
        listed.is_some_and(|listed| {
            listed.copy_requested_ms.is_some()
                || TableState::from_name(&listed.state).is_some_and(TableState::awaits_rows)
        })
    }

    fn marked_columns(&self, table: &VerifiedTable) -> Vec<String> {
        self.column_marks.keys().filter_map(|key| marks::excluded_column(key, &table.name)).map(Into::into).collect()
    }

    async fn unmark_columns(&mut self, table: &VerifiedTable, columns: &[String]) -> Result<()> {
        let is_cleared = |name: &str| columns.iter().any(|column| column == name);

        let mut cleared = std::mem::take(&mut self.column_marks);
        cleared.retain(|key, _| marks::excluded_column(key, &table.name).is_some_and(is_cleared));

        let removal = marks::remove_unchanged(&*self.context.stores.offsets, &self.source, &mut cleared);
        removal.await.map_err(to_connect_error)
    }

    async fn catch_up(&self, source: &dyn Source, table: &VerifiedTable, topic: &str) -> Result<()> {
        let started = Instant::now();
        let started_ms = wall_clock_ms();
        self.await_source(source, &table.name).await?;

        // A repair of its parent may lead to one of this table.
        loop {
            self.await_sink(table.target.as_deref().unwrap_or_default(), topic).await?;

            if !self.await_repairs(&table.name, started_ms).await? {
                self.record_wait(started);
                return Ok(());
            }
        }
    }

    async fn finish(&mut self, table: &VerifiedTable, faults: &[Difference], repair: Option<&Repair>) -> Result<()> {
        let store = &self.context.stores.offsets;
        if self.round.is_some() && table.outcome == VerifiedTable::SKIPPED {
            return Ok(());
        }

        // A sink in another mode may not be meant as an exact copy.
        if !faults.is_empty() && (self.round.is_some() || !self.context.positioned_partitions(&self.sink).is_empty()) {
            marks::add(store, &self.sink, table, faults).await.map_err(to_connect_error)?;
        }

        // The request precedes the result, so a crash can repeat a repair but cannot lose it.
        let result = self.new_result(table);
        if let (Some(round), Some(target)) = (&self.round, &table.target) {
            if let Some(repair) = repair.filter(|_| !marks::may_have_foreign_rows(&**store, &self.sink, target)) {
                round.repair(&self.context, table, repair, result.time_ms).await.map_err(to_connect_error)?;
            }
            round.plan_next(Some(&result));
        }

        let earlier_marks = std::mem::take(&mut self.earlier_marks);
        for ((connector, name), earlier) in self.sides(table).into_iter().zip(earlier_marks) {
            let Some(name) = name else { continue };
            self.context.store_verification(connector, name, &result).await.map_err(to_connect_error)?;

            let removal = marks::remove_disproved(store, connector, earlier, self.check_id.as_deref(), table, faults);
            removal.await.map_err(to_connect_error)?;
        }

        Ok(())
    }
}

/// A wait for the offsets of one connector.
struct Wait<'a> {
    context: &'a CopyContext,
    query: CommitQuery,
    /// Set for a sink with a commit interval.
    publishing: Option<PublishBackoff>,
    /// The topic that such a sink has to publish.
    topic: Option<&'a str>,
    started_at: Instant,
    moved_at: Instant,
    /// When all of the connector's workers last responded.
    reached_at: Instant,
}

impl<'a> Wait<'a> {
    fn new(context: &'a CopyContext, connector: &str, table: &str) -> Self {
        let query = CommitQuery { connector: connector.to_owned(), table: table.to_owned() };
        let publishing = context.commit_interval_ms(connector).map(|_| PublishBackoff::default());
        let now = Instant::now();

        Wait { context, query, publishing, topic: None, started_at: now, moved_at: now, reached_at: now }
    }

    /// Asks for a commit and gives it some time. Fails if the connector makes no progress.
    async fn commit(&mut self, has_moved: bool) -> Result<()> {
        let connector = &self.query.connector;
        let stores = &self.context.stores;
        let context = self.context.with_latest_config();
        let tasks: Vec<_> = stores.status.snapshot().tasks(connector).map(|(_, it)| it.reported.clone()).collect();

        if self.publishing.as_mut().is_some_and(PublishBackoff::admit) {
            context.request_publish(connector, self.topic).await;
        }

        let query = |worker: &str| tasks.iter().any(|task| task.worker_id == worker).then(|| self.query.clone());
        let gathered = context.gather_from(query).await;
        let names = gathered.answers.iter().flat_map(|(_, states)| states.iter());
        let states: Vec<TableState> = names.filter_map(|name| TableState::from_name(name)).collect();

        let is_running = !tasks.is_empty() && tasks.iter().all(|task| task.state == UnitState::Running);
        if has_moved || (is_running && states.iter().any(|state| state.awaits_rows())) {
            self.moved_at = Instant::now();
        }

        // A connector without positions may still be verified by its periodic commits.
        let patience = match context.states_positions(connector) {
            true => OBSTACLE_TIMEOUT,
            false => OBSTACLE_TIMEOUT + context.deps.config.offset_flush_interval,
        };

        match gathered.missing.first() {
            None => self.reached_at = Instant::now(),
            Some(missing) if self.reached_at.max(self.moved_at).elapsed() >= patience => {
                return Err(ConnectError::fatal(format!(
                    "cannot reach the worker {}, which runs {connector}: {}",
                    missing.worker_id, missing.reason
                )));
            }
            Some(_) => {}
        }

        let (timeout, problem) = if !is_running {
            (OBSTACLE_TIMEOUT, "is not running")
        } else if states.contains(&TableState::Waiting) {
            (OBSTACLE_TIMEOUT, "cannot write the table")
        } else {
            (STALL_TIMEOUT, "makes no progress")
        };
        if self.moved_at.elapsed() >= timeout {
            return Err(ConnectError::fatal(format!(
                "{connector} {problem}, so rows that differ cannot be told from late ones; see its health"
            )));
        }

        sleep((self.started_at.elapsed() / 8).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
        Ok(())
    }
}

async fn shared_tables(context: &CopyContext, sink: &str) -> HerderResult<BTreeSet<String>> {
    let config = context.sink_config(sink)?;
    let target = context.copy_target(sink);
    let shares_database = |other: Props| target.is_some_and(|target| target.shares_database(&config, &other));

    let mut others: Vec<&str> = context.state.connectors().map(|(name, _)| name).collect();
    others.retain(|name| *name != sink && context.sink_config(name).is_ok_and(shares_database));

    let mut tables = BTreeSet::new();
    for other in others {
        let listed = context.tables(other).await?.tables;
        tables.extend(listed.into_iter().map(|table| table.name));
    }

    Ok(tables)
}
