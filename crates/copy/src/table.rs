//! Compares one table.

use connect_api::Result;
use connect_api::tables::Difference;
use connect_rest_model::VerifiedTable;

use crate::excluded::cleared_columns;
use crate::findings::Findings;
use crate::interfaces::{Key, RowStream};
use crate::plan::TablePlan;
use crate::reader::TableReader;
use crate::rows::RowBatch;
use crate::run::Verifier;
use crate::sieve::{ById, Side, Sieve};
use crate::suspect::Suspect;

const SIEVE_BYTES_MAX: usize = 24 << 20;

/// The memory for the suspects that are read again together, and what each of them takes.
const SUSPECTS_BYTES_MAX: usize = 48 << 20;
const SUSPECT_BYTES: usize = 350;
const SUSPECT_COLUMN_BYTES: usize = 27;

/// The number of differences after which counting them is not worth further scans.
const DIFFERENCES_MAX: u64 = 200_000;

const KEYS_PER_QUERY: usize = 500;

/// Finding a row by its key costs about as much as scanning this many.
const ROWS_PER_LOOKUP: u64 = 20;

struct Comparison<'a> {
    verifier: &'a mut Verifier,
    reader: TableReader,
    findings: &'a mut Findings,
}

impl Verifier {
    pub(crate) async fn compare(&mut self, mut plan: TablePlan, findings: &mut Findings) -> Result<()> {
        let replaces_rows = plan.source.shape().has_copy_markers && self.target.applies_copy_markers();
        findings.is_repairable = plan.layout.key_count > 0 || replaces_rows;
        findings.intended = self.intended_differences(&plan);

        let table = &mut findings.table;
        let must_catch_up = self.pipeline.begin(table);
        self.job.set_activity(format!("{}: opening its copy", table.name));

        table.ignored_columns.clone_from(&plan.ignored_columns);
        table.reason.clone_from(&plan.source.shape().omission);

        let fields = plan.compared_fields();
        let mut target = self.target.open(&plan.sample, &fields).await?;
        let generated = &plan.source.shape().stated_generated_columns;
        if must_catch_up || !target.is_complete() || !target.mismatched_columns(&fields, generated).is_empty() {
            self.catch_up(table, &plan).await?;
            target = self.target.open(&plan.sample, &fields).await?;
        }

        // Records with the values of an excluded column may still be on their way. If the sink cannot take them now,
        // the marks stay.
        let marked_columns = self.pipeline.marked_columns(table);
        if !marked_columns.is_empty() && self.catch_up(table, &plan).await.is_ok() {
            target = self.target.open(&plan.sample, &fields).await?;

            let may_rename = self.source_chain.may_rename || self.sink_chain.may_rename;
            findings.cleared_columns = cleared_columns(&*target, marked_columns, may_rename).await;
        }

        table.mismatched_columns = target.mismatched_columns(&fields, generated);

        // A transformation may change the values from which the target computes its own.
        if !self.depends_on_rows() {
            plan.add_generated_columns(&mut *target);
            table.ignored_columns.clone_from(&plan.ignored_columns);
        }

        Comparison { verifier: self, reader: TableReader::new(plan, target)?, findings }.run().await
    }

    fn intended_differences(&self, plan: &TablePlan) -> Vec<Difference> {
        let mut intended = self.target.intended_differences();
        intended.extend(&plan.source.shape().intended_differences);

        if self.source_chain.keeps_old_rows || self.sink_chain.keeps_old_rows {
            intended.push(Difference::ExtraRows);
        }

        // Without a key, a changed row counts as a missing and an extra one.
        if plan.layout.key_count == 0 && intended.contains(&Difference::WrongValues) {
            intended.extend([Difference::MissingRows, Difference::ExtraRows]);
        }

        intended
    }

    async fn catch_up(&mut self, table: &VerifiedTable, plan: &TablePlan) -> Result<()> {
        self.job.set_activity(format!("{}: waiting for the connectors to catch up", table.name));

        let is_stated = plan.source.shape().columns.iter().any(|column| column.column_type.stated.is_some());
        if is_stated && std::mem::take(&mut self.has_new_plans) {
            self.pipeline.await_schema_changes().await;
        }

        self.pipeline.catch_up(&*self.source, table, &plan.sample.original.topic).await
    }
}

impl Comparison<'_> {
    async fn run(&mut self) -> Result<()> {
        let width = self.reader.width();
        let group_size = SUSPECTS_BYTES_MAX / (SUSPECT_BYTES + width * SUSPECT_COLUMN_BYTES);
        let mut sieve = Sieve::new(SIEVE_BYTES_MAX);

        loop {
            self.scan(&mut sieve).await?;

            let mut suspects = sieve.take_suspects();
            while !suspects.is_empty() && !self.has_enough() {
                let group = suspects.drain(suspects.len().saturating_sub(group_size)..);
                let group = group.map(|(id, key)| (id, Suspect::new(key, width))).collect();
                self.decide(group).await?;
            }

            let is_complete = suspects.is_empty() && !sieve.needs_pass();
            if is_complete || self.has_enough() {
                self.findings.table.partial = !is_complete;
                return Ok(());
            }
        }
    }

    fn has_enough(&self) -> bool {
        self.findings.table.differences() >= DIFFERENCES_MAX
    }

    /// Reads both sides at the same pace, so that a row soon meets its counterpart.
    async fn scan(&mut self, sieve: &mut Sieve) -> Result<()> {
        let mut scans = Vec::new();
        for side in [Side::Source, Side::Target] {
            scans.push((0, side, self.reader.scan(side).await?));
        }

        while let Some((rows, side, stream)) = scans.first_mut() {
            let Some(batch) = self.next(*side, &mut **stream).await? else {
                let table = &mut self.findings.table;
                let total = if *side == Side::Source { &mut table.rows } else { &mut table.target_rows };
                *total = *rows;
                scans.remove(0);
                continue;
            };

            for row in batch.rows() {
                let (id, key, hash) = self.reader.identify(row);
                sieve.add(*side, id, key, hash);
            }

            *rows += batch.rows().len() as u64;
            self.report_progress(*rows);
            scans.sort_by_key(|(rows, ..)| *rows);
        }

        Ok(())
    }

    fn report_progress(&self, rows: u64) {
        let total = self.reader.plan.source.shape().estimated_rows.filter(|total| *total > rows);
        let share = total.map(|total| format!(" ({} %)", rows * 100 / total)).unwrap_or_default();
        let limit = if self.verifier.rate_limit.is_unlimited() { "" } else { ", within the rate limit" };

        self.verifier.job.set_activity(format!("{}: read {rows} rows{share}{limit}", self.findings.table.name));
    }

    /// Runs rounds until each suspect has a verdict.
    async fn decide(&mut self, mut suspects: ById<Suspect>) -> Result<()> {
        for side in [Side::Source, Side::Target].into_iter().cycle() {
            if suspects.is_empty() {
                break;
            }
            if side == Side::Target {
                self.verifier.catch_up(&self.findings.table, &self.reader.plan).await?;
            }

            self.read_again(side, &mut suspects).await?;

            suspects.retain(|_, suspect| {
                let verdict = if side == Side::Source { suspect.observe_source() } else { suspect.observe_target() };
                let Some(verdict) = verdict else { return true };

                self.findings.add(&self.reader, &suspect.key, &verdict);
                false
            });
        }

        Ok(())
    }

    async fn read_again(&mut self, side: Side, suspects: &mut ById<Suspect>) -> Result<()> {
        let table = &self.findings.table;
        self.verifier.job.set_activity(format!("{}: checking {} rows again", table.name, suspects.len()));

        let rows = if side == Side::Source { table.rows } else { table.target_rows };
        let are_few = suspects.len() <= KEYS_PER_QUERY.max((rows / ROWS_PER_LOOKUP) as usize);
        if are_few && self.look_up(side, suspects).await {
            return Ok(());
        }

        suspects.values_mut().for_each(|suspect| suspect.reading = Default::default());
        self.collect(side, None, suspects).await
    }

    /// Reads the suspects by key. Returns `false` if they need a scan.
    async fn look_up(&mut self, side: Side, suspects: &mut ById<Suspect>) -> bool {
        let mut ids: Vec<u64> = suspects.keys().copied().collect();
        ids.sort_unstable();

        for ids in ids.chunks(KEYS_PER_QUERY) {
            let keys: Option<Vec<Key>> = ids.iter().map(|id| self.reader.key_for(side, &suspects[id].key)).collect();
            let Some(keys) = keys else { return false };

            // A key of one side may be invalid on the other. The error would quote it, and the scan repeats any other.
            if let Err(error) = self.collect(side, Some((ids, &keys)), suspects).await {
                tracing::debug!(table = self.findings.table.name, ?side, "cannot read rows by key; scanning instead");
                if side == Side::Source && !error.is_retriable() {
                    self.reader.distrust_keys();
                }
                return false;
            }
        }

        true
    }

    /// Adds the rows of a query to the readings of all suspects, or of those with the selected IDs and keys.
    async fn collect(
        &mut self,
        side: Side,
        selection: Option<(&[u64], &[Key])>,
        suspects: &mut ById<Suspect>,
    ) -> Result<()> {
        let width = self.reader.width();
        let (ids, keys) = selection.unzip();
        let mut stream = self.reader.open(side, keys).await?;

        while let Some(batch) = self.next(side, &mut *stream).await? {
            for row in batch.rows() {
                let (id, ..) = self.reader.identify(row);

                // If a database ignores case, it also returns rows that belong to another query.
                if let Some(suspect) = suspects.get_mut(&id)
                    && ids.is_none_or(|ids| ids.binary_search(&id).is_ok())
                {
                    let version = if side == Side::Source { row.cell(width) } else { None };
                    suspect.reading.add(row, width, version);
                }
            }
        }

        Ok(())
    }

    async fn next(&mut self, side: Side, stream: &mut dyn RowStream) -> Result<Option<RowBatch>> {
        let batch = self.verifier.next_batch(side, stream).await?;

        batch.map(|batch| self.reader.normalize(self.verifier, side, &batch)).transpose()
    }
}
