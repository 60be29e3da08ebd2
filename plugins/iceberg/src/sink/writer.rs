//! Applies the work of one partition to its draft, and says which job has to run first. Only `jobs` and
//! `departures` do I/O.

mod departures;
mod jobs;
mod schedule;

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::tables::Difference;
use connect_api::{ConnectError, SchemaRef, SinkTaskContext, TopicPartition};
use connect_change_events::Operation;
use connect_copy::memo_keys::ICEBERG_POSITION_PREFIX;
use connect_positions::{
    Alteration, Backfill, Claim, Facts, Failure, FailureKind, Marker, Reshape, Row, TargetName, Work,
};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(super) use self::jobs::Job;
pub(super) use self::schedule::{Schedule, Unpublished};
use super::changes::{Changes, Event, invalid_date_loss, is_same};
use super::draft::Draft;
use super::key_collisions::{KEY_COLLISION, KeyCollisions};
use super::reports::Reports;
use crate::catalog::{Catalog, Table, TableVersion};
use crate::columns::{Encoder, Fit, SourceColumns, evolve};
use crate::files::Files;
use crate::ownership::has_rows;
use crate::position::{self, Memo};
use crate::settings::Settings;
use crate::snapshot::PendingCommit;
use crate::spelling::Spelling;
use crate::upkeep::Upkeep;

const NO_KEY: &str = "the source table has no key, so changes that are delivered again after a restart leave duplicate \
    rows. Add a primary key to it, or set message.key.columns on the source";

/// What the writers of a task have in common.
pub(super) struct Shared {
    pub context: SinkTaskContext,
    pub settings: Settings,
    pub catalog: Arc<dyn Catalog>,
    pub reports: Reports,
    /// Limits the jobs that run at once.
    pub permits: Semaphore,
    /// Keeps the rewrites of whole tables from taking all those permits.
    pub rewrite_permit: Semaphore,
    /// Each table as it was last loaded, or `None` if it did not exist.
    pub tables: Mutex<HashMap<TargetName, Option<TableSummary>>>,
}

/// Metadata is too large to keep for hundreds of tables.
#[derive(Clone)]
pub(super) struct TableSummary {
    pub facts: Facts,
    pub has_rows: bool,
    pub positions: Vec<Row>,
    pub claims: Vec<Claim>,
}

impl TableSummary {
    pub fn of(table: &Table) -> TableSummary {
        TableSummary {
            facts: Facts { name: table.name.to_string(), identity: table.metadata.uuid().to_string() },
            has_rows: has_rows(&table.metadata),
            positions: position::rows(&table.metadata),
            claims: position::claims(&table.metadata),
        }
    }
}

/// What a draft assumes about its table. Other engines may change the files in the meantime.
#[derive(PartialEq)]
struct Base {
    uuid: uuid::Uuid,
    schema_id: i32,
    last_column_id: i32,
    position: Option<Row>,
}

/// The table that a writer is attached to.
struct Target {
    name: TargetName,
    base: Base,
    /// The last version that is known to have that base.
    version: TableVersion,
    has_rows: bool,
    former_spelling: Spelling,
    /// Has the draft's schema.
    files: Files,
    encoding: Option<Encoding>,
}

/// Converts the rows of one schema.
struct Encoding {
    row_schema: SchemaRef,
    encoder: Encoder,
    /// What the rows have lost before they reach the sink, until that has been reported.
    loss: Option<String>,
    has_marked_repeats: bool,
    key_collisions: KeyCollisions,
}

pub(super) struct Writer {
    shared: Arc<Shared>,
    id: String,
    partition: TopicPartition,
    /// Gets its source before the writer attaches, drops or renames a table.
    claim: Claim,
    /// The position after the draft.
    pub position: Option<Row>,
    memo: Option<Memo>,
    target: Option<Target>,
    pub draft: Draft,
    /// The commit of the current job, while the catalog does not accept it.
    pending: PendingCommit,
    /// The repeated copy that the draft holds. It is not published before the end marker.
    backfill: Option<Backfill>,
    /// The repeated copies that begin before this offset are applied as ordinary changes.
    abandoned_before: i64,
    pub schedule: Schedule,
    upkeep: Upkeep,
}

pub(super) fn memo_key(partition: &TopicPartition) -> String {
    format!("{ICEBERG_POSITION_PREFIX}{}:{}", partition.topic, partition.partition)
}

impl Writer {
    /// Also returns the job that reads the position, if a table has it.
    pub fn new(
        shared: Arc<Shared>,
        id: String,
        partition: TopicPartition,
        memo: Option<Memo>,
    ) -> (Writer, Option<Job>) {
        let mut memo = memo.filter(|memo| memo.id() == id);

        // A user may have skipped records. The next stamp shows whether the table needed them.
        if let Some(Memo::Row(row)) = &mut memo {
            row.next_offset = row.next_offset.max(shared.context.read_start(&partition).unwrap_or(0));
        }

        let (position, job) = match memo.clone() {
            Some(Memo::Table { name, .. }) => (None, Some(Job::Open(name))),
            Some(Memo::Row(row)) => (Some(row), None),
            None => (None, None),
        };

        let connector = shared.settings.replica.connector.clone();
        let claim = Claim { id: id.clone(), connector, topic: partition.topic.to_string(), source: None };

        let writer = Writer {
            schedule: Schedule::new(shared.settings.commit_interval, Instant::now()),
            shared,
            id,
            partition,
            claim,
            position,
            memo,
            target: None,
            draft: Draft::default(),
            pending: PendingCommit::default(),
            backfill: None,
            abandoned_before: 0,
            upkeep: Upkeep::default(),
        };
        (writer, job)
    }

    pub fn table(&self) -> Option<&TargetName> {
        self.target.as_ref().map(|target| &target.name)
    }

    pub fn backfill(&self) -> Option<&Backfill> {
        self.backfill.as_ref()
    }

    /// Returns the position at which another task would continue.
    pub fn durable_position(&self) -> Option<&Row> {
        let in_table = self.target.as_ref().and_then(|target| target.base.position.as_ref());

        in_table.or(if let Some(Memo::Row(row)) = &self.memo { Some(row) } else { None })
    }

    /// Takes one step towards the work's position. The caller runs the returned job, and repeats the call until the
    /// position changes.
    pub fn apply(&mut self, work: &Work<'_>) -> Result<Option<Job>, Failure> {
        if let Some(Alteration::Drop(_) | Alteration::Rename { .. }) = work.alteration {
            self.claim = Claim::of(&work.row);
        }

        let indexes = match &work.alteration {
            Some(Alteration::Drop(name)) => return Ok(Some(Job::Drop(name.clone(), work.row.clone()))),
            Some(Alteration::Rename { .. }) if self.backfill.is_some() => return Ok(Some(Job::Abandon)),
            Some(Alteration::Rename { from, to }) => {
                return Ok(Some(Job::Rename { from: from.clone(), to: to.clone(), next: work.row.clone() }));
            }
            Some(Alteration::Reshape(_)) => vec![0],
            Some(Alteration::AddKey { .. }) | None => self.record_indexes(work),
        };

        let events = Event::read_all(&work.records, &indexes)?;
        let Some((last, row_schema)) = events.last().and_then(|last| Some((last, last.row_schema?))) else {
            self.advance(&work.row);
            return Ok(None);
        };

        let name = self.shared.settings.names.table(&last.record.topic, last.change.table)?;
        if self.table() != Some(&name) {
            self.claim = Claim::of(&work.row);
            return Ok(Some(Job::Attach(name, self.columns(row_schema)?)));
        }

        self.shared.reports.accepted(&name, last);

        match (&work.alteration, &work.marker) {
            (Some(Alteration::Reshape(reshape)), _) => self.reshape(reshape, row_schema, &work.row),
            (_, Some(Marker::Begin(backfill))) if backfill.begin >= self.abandoned_before => {
                Ok(Some(Job::Begin(backfill.clone(), self.columns(row_schema)?, work.row.clone())))
            }
            (_, Some(Marker::End(_))) => self.end_backfill(&work.row),
            _ if last.change.operation == Operation::Truncate => {
                self.truncate(&name, &work.row);
                Ok(None)
            }
            _ => match self.prepare_encoding(row_schema, !work.may_repeat)? {
                Some(job) => Ok(Some(job)),
                None => self.add_events(&events, work),
            },
        }
    }

    fn columns(&self, row_schema: &SchemaRef) -> Result<SourceColumns, Failure> {
        let columns = SourceColumns::new(row_schema, self.shared.settings.names.spelling)?;
        let former_spelling = self.target.as_ref().map_or(Spelling::Source, |target| target.former_spelling);

        Ok(columns.with_former_spelling(former_spelling))
    }

    /// The draft of a repeated copy is both the table and its work table.
    fn record_indexes(&self, work: &Work<'_>) -> Vec<usize> {
        let mut indexes = work.writes.clone();

        if self.backfill.is_some() {
            indexes.extend(work.copied.iter().flat_map(|(_, copied)| copied));
            indexes.sort_unstable();
            indexes.dedup();
        }
        indexes
    }

    fn reshape(&mut self, reshape: &Reshape, row_schema: &SchemaRef, next: &Row) -> Result<Option<Job>, Failure> {
        let fit = Fit::Shape { shape: &reshape.shape, previous: reshape.previous.as_deref() };
        let job = self.fit(&self.columns(row_schema)?, fit, Some(next), reshape.may_lose_rows)?;

        if job.is_none() {
            self.advance(next);
        }
        Ok(job)
    }

    fn prepare_encoding(&mut self, row_schema: &SchemaRef, has_stamps: bool) -> Result<Option<Job>, Failure> {
        // An encoding outlasts commits, and another engine may change the table's properties.
        let has_finite_times = self.target().files.has_finite_times;
        let current = self.target().encoding.as_ref().filter(|it| it.encoder.has_finite_times() == has_finite_times);

        if is_same(current.map(|encoding| &encoding.row_schema), Some(row_schema)) {
            return Ok(None);
        }

        let columns = self.columns(row_schema)?.with_stamps(has_stamps);
        if let Some(job) = self.fit(&columns, Fit::Widen, None, false)? {
            return Ok(Some(job));
        }

        let target = self.target();
        target.encoding = Some(Encoding {
            row_schema: row_schema.clone(),
            encoder: Encoder::new(target.files.schema(), &columns)?.with_finite_times(has_finite_times),
            loss: columns.encoding_loss(),
            has_marked_repeats: false,
            key_collisions: KeyCollisions::default(),
        });
        Ok(None)
    }

    /// Returns the job that changes the table's schema, and stores the position `next` with it.
    fn fit(
        &mut self,
        columns: &SourceColumns,
        fit: Fit<'_>,
        next: Option<&Row>,
        awaits_copy: bool,
    ) -> Result<Option<Job>, Failure> {
        let target = self.target.as_ref().expect("the writer is attached");
        let schema = target.files.schema();

        let has_rows = self.draft.has_rows() || (target.has_rows && !self.draft.replaces_rows);
        let fit = if matches!(fit, Fit::Widen) && !has_rows { Fit::WidenEmpty } else { fit };

        let last_column_id = target.base.last_column_id.max(schema.highest_field_id());
        let Some(evolution) = evolve(schema, last_column_id, columns, fit)? else { return Ok(None) };

        if self.backfill.is_some() {
            return Ok(Some(Job::Abandon));
        }

        if let Some(cause) = evolution.backfill_cause.as_ref().filter(|_| has_rows && !awaits_copy) {
            self.shared.reports.mark_for_backfill(&target.name, &self.partition.topic, cause);
        }

        let changes_table = evolution.needs_rewrite || evolution.schema.as_struct() != schema.as_struct();
        Ok(changes_table.then(|| Job::Alter(evolution, next.cloned())))
    }

    fn add_events(&mut self, events: &[Event<'_>], work: &Work<'_>) -> Result<Option<Job>, Failure> {
        if events[0].is_definition() {
            self.advance(&work.row);
            return Ok(None);
        }

        let Target { name, files, encoding, .. } = self.target.as_mut().expect("the writer is attached");
        let encoding = encoding.as_mut().expect("the encoding is prepared");

        let placeholder = &self.shared.settings.replica.placeholder;
        let changes = Changes::new(events, &encoding.row_schema, files.schema(), &encoding.encoder, placeholder)?;

        if let Some(loss) = encoding.loss.take() {
            self.shared.reports.mark(name, Difference::WrongValues, &loss);
        }

        if let Some(loss) = invalid_date_loss(events) {
            self.shared.reports.mark(name, Difference::WrongValues, &loss);
        }

        let may_duplicate = work.may_repeat && !changes.identity.is_unique;
        if may_duplicate && !std::mem::replace(&mut encoding.has_marked_repeats, true) {
            self.shared.reports.mark(name, Difference::ExtraRows, NO_KEY);
        }

        if !self.draft.accepts(&changes) {
            return Ok(Some(Job::Publish));
        }

        if files.has_finite_times && encoding.key_collisions.check(events, &changes) {
            self.shared.reports.mark(name, Difference::MissingRows, KEY_COLLISION);
        }

        // The check may begin among these events, after the table's last read event.
        let has_reads = events.iter().any(|event| event.change.operation == Operation::Read);
        let removes_rows = changes.list.iter().any(|change| change.removed.is_some());
        self.draft.may_miss_rows |= removes_rows && (work.checked.is_empty() || has_reads);

        if changes.has_omitted_values() {
            return Ok(Some(Job::Fill(changes, work.row.clone())));
        }

        self.draft.add(changes);
        self.advance(&work.row);

        self.schedule.is_urgent |= has_reads;
        Ok(None)
    }

    fn truncate(&mut self, name: &TargetName, next: &Row) {
        self.draft = Draft::replacing();
        self.target().encoding = None;
        self.advance(next);

        // The end of a repeated copy removes the marks itself.
        if self.backfill.is_none() {
            self.shared.reports.truncated(name);
            self.schedule.is_urgent = true;
        }
    }

    fn end_backfill(&mut self, next: &Row) -> Result<Option<Job>, Failure> {
        if self.backfill.take().is_none() {
            let error = ConnectError::retriable("a repeated copy was interrupted");
            return Err(Failure::new(FailureKind::Backfill { is_lost: true }, error));
        }

        // The copy has sent each remaining row in full, so the deletes of these rows will follow.
        self.draft.incomplete.clear();

        self.advance(next);
        Ok(Some(Job::Publish))
    }

    fn advance(&mut self, next: &Row) {
        let previous = self.position.replace(next.clone());

        // A new token alone is not worth a commit.
        if previous.is_some_and(|it| it.next_offset == next.next_offset && it.state == next.state) {
            return;
        }

        match self.target {
            Some(_) => self.schedule.on_change(Instant::now()),
            None => self.set_memo(Memo::Row(next.clone())),
        }
    }

    fn set_memo(&mut self, memo: Memo) {
        if self.memo.as_ref() != Some(&memo) {
            self.shared.reports.tables.set_memo(&memo_key(&self.partition), serde_json::to_string(&memo).ok());
            self.memo = Some(memo);
        }
    }

    fn target(&mut self) -> &mut Target {
        self.target.as_mut().expect("the writer is attached")
    }
}
