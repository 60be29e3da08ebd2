//! Does a writer's I/O. Every job is safe to repeat after an error.
//!
//! A job that finds its table changed drops the draft, takes the table's position, and succeeds. That also recognizes a
//! commit whose response was lost.

use connect_positions::{Backfill, Row, TargetName};
use tokio::time::Instant;

use super::{Base, TableSummary, Target, Writer};
use crate::catalog::{Table, TableVersion};
use crate::columns::{Evolution, Fit, SourceColumns, evolve};
use crate::error::{Error, ErrorKind, Result};
use crate::files::Files;
use crate::ownership::{Ownership, foreign_table, has_rows};
use crate::position::{self, Memo};
use crate::settings::LOWERCASE_NAMES;
use crate::sink::changes::Changes;
use crate::sink::draft::Draft;
use crate::sink::omitted;
use crate::snapshot::{Edit, PendingCommit, TRUSTED_AGE};
use crate::spelling::{LOWERCASE_PROPERTY, Spelling};
use crate::upkeep::{self, default_properties};

const INCOMPLETE: &str = "a row lacks a large value that an update did not change";
const MISSING_ROW: &str = "it has no key, and lacks a row that the source has updated or deleted";
const HANDED_OVER: &str = "it was handed over with rows from elsewhere";

/// A job with a [`Row`] moves the writer to that position.
pub(in crate::sink) enum Job {
    /// Read the position from a table.
    Open(TargetName),
    /// Start writing to a table, and create it if necessary.
    Attach(TargetName, SourceColumns),
    /// Check that the table is as expected.
    Check,
    Spill,
    /// Commit the draft. During a repeated copy, only free its memory.
    Publish,
    /// Add changes that omit values.
    Fill(Changes, Row),
    Alter(Evolution, Option<Row>),
    Begin(Backfill, SourceColumns, Row),
    /// Return to the start of a repeated copy.
    Abandon,
    Drop(TargetName, Row),
    Rename {
        from: TargetName,
        to: TargetName,
        next: Row,
    },
    Upkeep,
}

impl Job {
    pub fn rewrites_table(&self) -> bool {
        matches!(self, Job::Alter(evolution, _) if evolution.needs_rewrite)
    }

    /// Returns its table, unless that is the one to which the writer is attached, or has a temporary name.
    pub fn table(&self) -> Option<&TargetName> {
        let name = match self {
            Job::Open(name) | Job::Attach(name, _) | Job::Drop(name, _) | Job::Rename { to: name, .. } => Some(name),
            _ => None,
        };

        name.filter(|name| !name.is_parked())
    }
}

impl Writer {
    pub async fn run(&mut self, job: &Job) -> Result<()> {
        match job {
            Job::Open(name) => self.reopen(name).await,
            Job::Attach(name, columns) => self.attach(name, columns).await,
            Job::Check => self.check().await,
            Job::Spill => self.spill().await.map(drop),
            Job::Publish if self.backfill.is_some() => self.release_keys().await,
            Job::Publish => self.publish().await.map(drop),
            Job::Fill(changes, next) => self.fill(changes, next).await,
            Job::Alter(evolution, next) => self.alter(evolution, next.as_ref()).await,
            Job::Begin(backfill, columns, next) => self.begin_backfill(backfill, columns, next).await,
            Job::Abandon => self.abandon_backfill().await,
            Job::Drop(name, next) => self.drop_table(name, next).await,
            Job::Rename { from, to, next } => self.rename_table(from, to, next).await,
            Job::Upkeep => self.maintain().await,
        }
    }

    /// Drops the draft, and continues at the table's position.
    pub fn restart(&mut self, table: Option<&Table>) -> Result<()> {
        let target = table.map(|table| self.target_for(table)).transpose()?;
        self.set_target(target.filter(|target| target.base.position.is_some()));
        self.position = self.durable_position().cloned();

        if let Some(table) = table.filter(|_| self.target.is_some()) {
            self.set_memo(Memo::Table { id: self.id.clone(), name: table.name.clone() });
            self.plan_upkeep(table);
        }
        Ok(())
    }

    pub(super) fn set_target(&mut self, target: Option<Target>) {
        self.target = target;
        self.draft = Draft::default();
        self.pending = PendingCommit::default();
        self.backfill = None;
        self.schedule.on_draft_ended(Instant::now());
    }

    pub(super) fn target_for(&self, table: &Table) -> Result<Target> {
        Ok(Target {
            name: table.name.clone(),
            base: self.base_of(table),
            version: TableVersion::of(table),
            has_rows: has_rows(&table.metadata),
            former_spelling: self.shared.settings.names.spelling.former(table.metadata.properties()),
            files: Files::new(table, table.metadata.current_schema().clone())?,
            encoding: None,
        })
    }

    pub(super) fn base_of(&self, table: &Table) -> Base {
        Base {
            uuid: table.metadata.uuid(),
            schema_id: table.metadata.current_schema_id(),
            last_column_id: table.metadata.last_column_id(),
            position: position::rows(&table.metadata).into_iter().find(|row| row.id == self.id),
        }
    }

    pub(super) fn remember(&mut self, name: &TargetName, table: Option<&Table>) {
        self.shared.tables.lock().insert(name.clone(), table.map(TableSummary::of));
        self.schedule.checked_at = Instant::now();
    }

    async fn load(&mut self, name: &TargetName) -> Result<Option<Table>> {
        let table = self.shared.catalog.load(name).await?;

        if let Some(table) = &table {
            self.check_claim(table)?;
            if self.ownership(table) == Ownership::Foreign {
                return Err(foreign_table(table, &self.shared.settings));
            }

            table.check_writable()?;
        }

        self.remember(name, table.as_ref());
        Ok(table)
    }

    pub(super) fn ownership(&self, table: &Table) -> Ownership {
        Ownership::of(table, &self.shared.settings, |claims| self.claim.is_among(claims))
    }

    /// Fails if another topic of this sink has taken the table first.
    fn check_claim(&self, table: &Table) -> Result<()> {
        let settings = &self.shared.settings.replica;
        let mut rows = position::rows(&table.metadata);
        rows.retain(|row| {
            settings.deletes_stale_rows && row.connector == settings.connector && !table.name.is_parked()
        });

        match rows.first().filter(|_| rows.iter().all(|row| row.topic != *self.partition.topic)) {
            Some(other) => {
                let topic = &other.topic;
                let remedy = match self.shared.settings.names.spelling {
                    Spelling::Source => "Drop it, or choose another name".to_owned(),
                    Spelling::Lowercase => format!("Drop it, choose another name, or set {LOWERCASE_NAMES}=false"),
                };

                let message = format!("it has the rows of the topic {topic}. {remedy}");
                Err(Error::other(message).with_setting("table.name.format"))
            }
            None => Ok(()),
        }
    }

    /// Returns `None` if the table has changed, and the writer has restarted.
    async fn load_unchanged(&mut self) -> Result<Option<Table>> {
        let name = self.target().name.clone();
        let table = self.load(&name).await?;

        if let Some(table) = &table {
            self.pending.review(table).await?;
        }

        match table {
            Some(table) if self.base_of(&table) == self.target().base => {
                self.target().version = TableVersion::of(&table);
                self.plan_upkeep(&table);
                Ok(Some(table))
            }
            changed => self.restart(changed.as_ref()).map(|()| None),
        }
    }

    /// Loads the table only if it may have another version.
    async fn check(&mut self) -> Result<()> {
        let catalog = self.shared.catalog.clone();
        let target = self.target();
        let current = catalog.version(&target.name, &target.version).await?;

        let Some(version) = current.filter(|current| current.is_same(&target.version)) else {
            return self.load_unchanged().await.map(drop);
        };

        target.version = version;
        self.schedule.checked_at = Instant::now();
        Ok(())
    }

    async fn reopen(&mut self, name: &TargetName) -> Result<()> {
        let table = self.load(name).await?;

        self.restart(table.as_ref())
    }

    async fn attach(&mut self, name: &TargetName, columns: &SourceColumns) -> Result<()> {
        let table = match self.load(name).await? {
            Some(table) => table,
            None => self.create(name, columns).await?,
        };

        let target = self.target_for(&table)?;
        if target.base.position.is_some() {
            return self.restart(Some(&table));
        }

        if self.ownership(&table) == Ownership::HandedOver {
            self.shared.reports.mark_for_backfill(name, &self.partition.topic, HANDED_OVER);
        }

        self.set_target(Some(target));
        if let Some(position) = self.position.clone() {
            self.set_memo(Memo::Row(position));
        }
        Ok(())
    }

    async fn create(&mut self, name: &TargetName, columns: &SourceColumns) -> Result<Table> {
        let mut properties = default_properties();
        properties.extend(self.shared.settings.table_properties.clone());

        let table = self.shared.catalog.create(name, columns.initial_schema()?, properties).await?;
        table.check_writable()?;

        self.remember(name, Some(&table));
        Ok(table)
    }

    /// Returns the table without the draft, or `None` after a restart.
    async fn spill(&mut self) -> Result<Option<Table>> {
        let Some(table) = self.load_unchanged().await? else { return Ok(None) };

        // The table's properties may have changed.
        let files = Files::new(&table, self.target().files.schema().clone())?;
        self.draft.spill(&files).await?;

        Ok(Some(table))
    }

    /// Like [`Writer::spill`], and also restarts if the draft has lost a file.
    async fn spill_and_check(&mut self) -> Result<Option<Table>> {
        let Some(table) = self.spill().await? else { return Ok(None) };

        let is_old = self.schedule.unpublished.is_some_and(|it| it.first.elapsed() > TRUSTED_AGE);
        if is_old && !self.has_all_files(&table).await? {
            return self.restart(Some(&table)).map(|()| None);
        }
        Ok(Some(table))
    }

    async fn release_keys(&mut self) -> Result<()> {
        if self.spill_and_check().await?.is_none() {
            return Ok(());
        }

        let files = self.target().files.clone();
        self.draft.release_keys(&files).await
    }

    /// Returns the table with the draft in it, or `None` after a restart.
    pub(super) async fn publish(&mut self) -> Result<Option<Table>> {
        let Some(table) = self.spill_and_check().await? else { return Ok(None) };
        if self.schedule.unpublished.is_none() {
            return Ok(Some(table));
        }

        if !self.pending.is_prepared() {
            let edit = self.edit_with_draft(&table).await?;
            self.prepare(edit, &table, None).await?;
        }

        // Rebuilding the encoding would bring back the marks that a user has dismissed.
        let encoding = self.target().encoding.take();
        let committed = self.commit(&table, None).await;
        if let Some(target) = &mut self.target {
            target.encoding = encoding;
        }

        committed.map(Some)
    }

    async fn edit_with_draft(&mut self, table: &Table) -> Result<Edit> {
        let files = self.target().files.clone();
        let mut edit = Edit::load(table).await?;
        edit.schema = Some(files.schema().clone()).filter(|schema| schema != table.metadata.current_schema());

        let started = Instant::now();
        let lacks_rows = self.draft.apply_to(&mut edit.files, &files).await?;
        self.schedule.scan_time = started.elapsed();

        if lacks_rows {
            self.shared.reports.mark_for_backfill(&table.name, &self.partition.topic, MISSING_ROW);
        }

        if !std::mem::take(&mut self.draft.incomplete).is_empty() {
            self.shared.reports.mark_for_backfill(&table.name, &self.partition.topic, INCOMPLETE);
        }
        Ok(edit)
    }

    async fn has_all_files(&self, table: &Table) -> Result<bool> {
        for draft_file in &self.draft.files {
            if !table.storage.io().exists(draft_file.file.data.file_path()).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes the files of a commit that stores `next`, or else the writer's position.
    pub(super) async fn prepare(&mut self, mut edit: Edit, table: &Table, next: Option<&Row>) -> Result<()> {
        position::store(&mut edit, table, self.next_position(next));

        if self.shared.settings.names.spelling == Spelling::Lowercase {
            edit.properties.insert(LOWERCASE_PROPERTY.to_owned(), "true".to_owned());
        }

        // The table changes its owner. Without its position, the former owner waits instead of writing here too.
        if table.name.is_parked() || self.ownership(table) == Ownership::HandedOver {
            position::rows(&table.metadata).iter().for_each(|row| position::remove(&mut edit, row));
        }

        self.pending.prepare(edit).await
    }

    fn next_position<'a>(&'a self, next: Option<&'a Row>) -> &'a Row {
        next.or(self.position.as_ref()).expect("an attached writer has a position")
    }

    /// Sends the commit that was prepared with the same `next`.
    pub(super) async fn commit(&mut self, table: &Table, next: Option<&Row>) -> Result<Table> {
        let position = self.next_position(next).clone();

        // Marks are stored before the position passes their evidence.
        self.flush_marks().await?;

        let table = self.pending.send(&*self.shared.catalog, table).await?;
        if self.base_of(&table).position != Some(position) {
            return Err(Error::new(ErrorKind::Conflict, "the catalog has not kept the sink's table property"));
        }

        self.remember(&table.name, Some(&table));
        self.restart(Some(&table))?;
        Ok(table)
    }

    pub(super) async fn flush_marks(&mut self) -> Result<()> {
        self.shared.reports.tables.flush().await.map_err(|error| Error::other(error.message()))
    }

    async fn fill(&mut self, changes: &Changes, next: &Row) -> Result<()> {
        let Some(table) = self.load_unchanged().await? else { return Ok(()) };
        let published = if self.draft.replaces_rows { Vec::new() } else { Edit::load(&table).await?.files };

        let files = self.target().files.clone();
        let filled = omitted::fill(changes, &self.draft, &published, &files).await?;

        self.draft.add(filled);
        self.advance(next);
        Ok(())
    }

    async fn alter(&mut self, evolution: &Evolution, next: Option<&Row>) -> Result<()> {
        let Some(table) = self.publish().await? else { return Ok(()) };

        if !self.pending.is_prepared() {
            let mut edit = Edit::load(&table).await?;
            if evolution.needs_rewrite {
                edit.rewrite_all(evolution).await?;
            }

            edit.schema = Some(evolution.schema.clone());
            self.prepare(edit, &table, next).await?;
        }

        self.commit(&table, next).await.map(drop)
    }

    async fn begin_backfill(&mut self, backfill: &Backfill, columns: &SourceColumns, next: &Row) -> Result<()> {
        let table = if self.backfill.is_some() { self.load_unchanged().await? } else { self.publish().await? };
        let Some(table) = table else { return Ok(()) };

        let current = table.metadata.current_schema();
        let evolution = evolve(current, table.metadata.last_column_id(), columns, Fit::Replace)?;

        let target = self.target();
        target.files = Files::new(&table, evolution.map_or_else(|| current.clone(), |evolution| evolution.schema))?;
        target.encoding = None;

        self.draft = Draft::replacing();
        self.backfill = Some(backfill.clone());
        self.advance(next);
        Ok(())
    }

    async fn abandon_backfill(&mut self) -> Result<()> {
        self.abandoned_before = self.position.as_ref().map_or(0, |position| position.next_offset);

        let name = self.target().name.clone();
        self.reopen(&name).await
    }

    fn plan_upkeep(&mut self, table: &Table) {
        if self.shared.settings.does_upkeep {
            self.schedule.plan_upkeep(Instant::now(), self.upkeep.delay(&table.metadata));
        }
    }

    /// Expires snapshots between the attempts at another job, and leaves the writer as it is.
    pub async fn expire_snapshots(&mut self) -> Result<()> {
        let name = self.table().filter(|_| self.shared.settings.does_upkeep).cloned();
        let Some(name) = name else { return Ok(()) };

        let table = self.load(&name).await?;
        if let Some(table) = table.filter(|table| self.ownership(table) == Ownership::Own) {
            upkeep::expire(&*self.shared.catalog, &table, jiff::Timestamp::now().as_millisecond()).await?;
        }
        Ok(())
    }

    /// A failure of the upkeep itself does not hold up the table's changes.
    async fn maintain(&mut self) -> Result<()> {
        let Some(table) = self.load_unchanged().await? else { return Ok(()) };
        let name = table.name.clone();
        let metadata = table.metadata.clone();

        let result = self.upkeep.run(&*self.shared.catalog, table).await;

        // After a compaction, the earlier metadata still calls for one, and so the next run sees what remains to be done.
        match result {
            Ok(()) => self.schedule.on_upkeep_done(Instant::now(), self.upkeep.delay(&metadata)),
            Err(_) => self.schedule.on_upkeep_failed(Instant::now()),
        }

        self.shared.reports.maintained(&name, result.err().filter(|error| error.kind != ErrorKind::Conflict));
        Ok(())
    }
}
