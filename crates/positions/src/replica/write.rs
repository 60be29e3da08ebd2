//! Commits the records of a `put`: first all partitions together, and then whatever is left of each one.

use std::slice;

use connect_api::tables::Difference;
use connect_api::{ConnectError, TopicPartition};
use connect_change_events::{CopyMarker, Entry, Operation};
use tokio::time::Instant;

use super::cascades::leading_cascades;
use super::{Groups, OPEN, Replica, unordered_block};
use crate::claim::{Claim, SourceDatabase};
use crate::progress::{Found, TAKEN_OVER};
use crate::row_offset::RowOffset;
use crate::state::{History, Table, TargetName};
use crate::step::{Planner, Step, Treatment};
use crate::store::{Failure, FailureKind, Marker, Store};

/// The maximum number of partitions in one transaction, because a server limits the locks that it can hold.
const PARTITIONS_MAX: usize = 500;
/// Each attempt at a shared transaction plans all of its partitions again, without the one that has failed.
const ATTEMPTS_MAX: usize = 10;
/// The maximum number of conflicts during a repeated copy. Stale rows may block all others, and finding each is slow.
const BACKFILL_CONFLICTS_MAX: usize = 50;

/// A partition with the records that have not been committed yet.
struct Pending<'a> {
    name: &'a TopicPartition,
    records: &'a [Entry<'a>],
}

impl<S: Store> Replica<S> {
    pub(super) async fn write(&mut self, mut groups: Groups<'_>) -> connect_api::Result<()> {
        let mut work = Vec::new();
        for name in &self.active {
            let partition = self.partitions.get_mut(name).expect(OPEN);
            let records = groups.remove(name).unwrap_or_default();
            partition.check_offsets(&records);

            let records = partition.take_work(records);
            work.extend(records.map(|records| (name.clone(), records)));
        }

        let mut pending: Vec<_> = work.iter().map(|(name, records)| Pending { name, records }).collect();

        // After a failure to connect, the other partitions would each wait for the same timeout.
        let mut outage = None;
        let mut started = Instant::now();

        for together in pending.chunks_mut(PARTITIONS_MAX) {
            if outage.is_none() && self.store.shares_transactions() {
                outage = self.write_together(together).await.err().filter(is_outage);
            }
        }

        for one in &mut pending {
            let result = match outage.clone() {
                Some(failure) => Err(failure),
                None => {
                    started = Instant::now();
                    self.write_alone(one).await
                }
            };

            if let Err(failure) = result {
                self.pause(one.name, one.records.first(), &failure, started)?;
                outage = Some(failure).filter(is_outage);
            }
        }
        Ok(())
    }

    pub(super) fn planner(&self, name: &TopicPartition, treatment: Treatment) -> Planner<'_> {
        Planner { settings: &self.settings, partitions: self.partition_count(name), treatment }
    }

    pub(super) fn plan<'a>(&self, name: &TopicPartition, records: &'a [Entry<'a>], treatment: Treatment) -> Step<'a> {
        let progress = self.partitions[name].progress.as_ref().expect("the partition is not paused");

        self.planner(name, treatment).plan(progress, records)
    }

    async fn write_together(&mut self, pending: &mut [Pending<'_>]) -> Result<(), Failure> {
        let mut members: Vec<_> = pending.iter_mut().filter(|one| !self.partitions[one.name].is_waiting()).collect();
        members.retain(|one| leading_cascades(one.records) == 0);

        let mut attempts = 0..ATTEMPTS_MAX;
        while members.len() > 1 && attempts.next().is_some() {
            let mut steps = Vec::new();
            members.retain(|one| {
                let step = self.plan(one.name, one.records, Treatment::Write);
                let is_alone = step.is_alone || !step.progress.new_names.is_empty();
                let joins = !is_alone && (step.count > 0 || one.records.is_empty());

                steps.extend(joins.then_some((one.name, step)));
                joins
            });

            let counts: Vec<usize> = steps.iter().map(|(_, step)| step.count).collect();
            match self.commit(steps).await {
                Ok(()) => members.drain(..).zip(counts).for_each(|(one, count)| one.records = &one.records[count..]),
                Err(failure @ Failure { work: Some(index), .. }) if !is_outage(&failure) => _ = members.remove(index),
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    /// Halves the records of a transaction until it has found the one that the store rejects.
    async fn write_alone(&mut self, pending: &mut Pending<'_>) -> Result<(), Failure> {
        let name = pending.name;
        let started = Instant::now();
        let mut size = usize::MAX;
        let mut treatment = Treatment::Write;

        Box::pin(self.apply_new_names(name)).await?;

        loop {
            if self.progress(name).is_key_due() {
                Box::pin(self.build_key(name)).await?;
            }

            self.clean_up(name).await?;
            if pending.records.is_empty() && !self.progress(name).is_dirty {
                return Ok(());
            }

            let records = &pending.records[..size.min(pending.records.len())];
            if let Some(failure) = records.first().and_then(unreadable_block) {
                return Err(failure);
            }
            if let Some(error) = records.first().and_then(|record| unordered_block(&self.context, record)) {
                return Err(Failure::new(FailureKind::Blocked, error));
            }

            if let Some(CopyMarker::End(_)) = records.first().and_then(|record| CopyMarker::of(record)) {
                self.check_one(name).await?;
            }

            let cascades = &records[..leading_cascades(records)];
            if !cascades.is_empty() {
                Box::pin(self.request_repairs(name, cascades)).await?;
            }

            let mut step = self.plan(name, records, treatment);
            if let Some(index) = self.returning_table(name, &step) {
                self.locate_again(name, index).await?;
                step = self.plan(name, records, treatment);
            }

            if let Some((index, handover)) = step.handover {
                Box::pin(self.hand_over(name, index, handover)).await?;
                continue;
            }

            let count = step.count;
            if count == 0 && step.progress.is_key_due() {
                self.progress(name).require_key();
                continue;
            }
            if count == 0 && !records.is_empty() {
                self.add_table(name, &records[0]).await?;
                continue;
            }

            let alters = step.work.alteration.is_some();
            let writes_rows = treatment == Treatment::Write && !step.is_alone;
            let may_discard = writes_rows && self.owns_tables(name, &step);
            let ends_backfill = matches!(step.work.marker, Some(Marker::End(_)));
            let may_have_conflicts = self.progress(name).first_unwritten().is_some();

            let Err(failure) = self.commit(vec![(name, step)]).await else {
                pending.records = &pending.records[count..];
                size = size.saturating_mul(2);
                treatment = Treatment::Write;

                if ends_backfill && may_have_conflicts {
                    let reason = ConnectError::retriable("the stale rows no longer block the unwritten records");
                    return Err(Failure::new(FailureKind::Outdated, reason));
                }
                continue;
            };

            match failure.kind {
                FailureKind::MissingRow if count > 1 => size = count / 2,
                FailureKind::NeedsCopy | FailureKind::MissingRow => self.allow_loss(name, &records[0], failure).await?,
                _ if alters => return Err(failure),
                _ if failure.is_unstorable && writes_rows && count == 1 => {
                    self.mark_omitted(name, &records[0], failure).await?;
                    treatment = Treatment::Omit;
                    size = 1;
                }
                FailureKind::BadRecord if may_discard && self.discards(name, &records[..count], &failure) => {
                    treatment = Treatment::Discard;
                    size = count;
                }
                FailureKind::Split(index) if (1..count).contains(&index) => size = index,
                FailureKind::Split(_)
                | FailureKind::Conflict
                | FailureKind::BadRecord
                | FailureKind::Backfill { .. }
                    if count > 1 =>
                {
                    size = count / 2;
                }
                FailureKind::Backfill { is_lost } if count == 1 => {
                    self.confirm_position(name).await?;
                    self.give_up_backfill(name, &records[0], failure, is_lost)?;
                }
                FailureKind::Conflict | FailureKind::BadRecord if count == 1 && treatment == Treatment::Write => {
                    treatment = self.treat_rejected(pending, failure, started).await?;
                    size = if treatment == Treatment::Write { usize::MAX } else { 1 };
                }
                _ => return Err(failure),
            }
        }
    }

    /// Stores the marks of the steps, and then commits their work in one transaction.
    pub(super) async fn commit(&mut self, mut steps: Vec<(&TopicPartition, Step<'_>)>) -> Result<(), Failure> {
        if steps.is_empty() {
            return Ok(());
        }

        if steps.iter().any(|(_, step)| !step.progress.marks.is_empty()) {
            for (name, step) in &steps {
                let partition = self.partition(name);
                partition.queue_marks(&step.progress.marks);

                // The memo is stored before the state that it stands for, and removed after it.
                if step.progress.has_earlier_rows() {
                    partition.set_earlier_rows_memo(true);
                }
            }
            self.tables().flush().await?;
        }

        let works: Vec<_> = steps.iter_mut().map(|(_, step)| std::mem::take(&mut step.work)).collect();
        let result = self.store.commit(&works).await;
        self.store_marks.extend(self.store.take_marks());
        result?;

        for ((name, mut step), work) in steps.into_iter().zip(&works) {
            let tables = &step.progress.state.tables;
            let marks: Vec<_> = self
                .store_marks
                .extract_if(.., |(name, _)| tables.iter().any(|it| it.target.to_string() == *name))
                .collect();

            // A begin marker has no rows, so its copy repairs whatever its definition has caused.
            let begins_backfill = matches!(work.marker, Some(Marker::Begin(_)));
            for (table, difference) in marks.into_iter().filter(|_| !begins_backfill) {
                step.progress.keep_mark(&table, difference);
            }

            self.request_lost_values(name, &step.progress.state.tables);

            let partition = self.partition(name);
            partition.on_commit(step.progress);

            if step.has_reads || step.is_alone {
                partition.last_read = Instant::now();
            }
        }
        Ok(())
    }

    /// Asks for a copy of each table in which a row has lost an omitted value.
    fn request_lost_values(&mut self, name: &TopicPartition, tables: &[Table]) {
        for table in tables {
            // A copy would delete the earlier rows, which only a user may decide.
            let may_copy = self.settings.deletes_stale_rows && table.earlier_rows.is_none();

            if self.store.take_lost_value(&table.target) && may_copy {
                let source = table.source.as_table().to_string();
                self.tables().want_copy(&name.topic, Some(&source), fastrand::u64(..));
            }
        }
    }

    /// Removes the work tables and the marks that a committed step has made obsolete.
    async fn clean_up(&mut self, name: &TopicPartition) -> Result<(), Failure> {
        let progress = self.progress(name);
        if progress.is_dirty || (progress.state.leftovers.is_empty() && progress.state.repaired.is_empty()) {
            return Ok(());
        }

        Box::pin(self.drop_unclaimed_tables(name)).await?;

        let progress = self.progress(name);
        let leftovers = std::mem::take(&mut progress.state.leftovers);
        let repaired = std::mem::take(&mut progress.state.repaired);
        progress.is_dirty = true;

        for work_table in &leftovers {
            self.store.discard(work_table).await?;
        }

        for (table, remaining) in &repaired {
            for difference in [Difference::MissingRows, Difference::ExtraRows, Difference::WrongValues] {
                if !remaining.contains(difference.name()) {
                    self.tables().unmark(table, difference);
                }
            }
        }

        self.context.request_commit();
        Ok(self.tables().flush().await?)
    }

    async fn add_table(&mut self, name: &TopicPartition, record: &Entry<'_>) -> Result<(), Failure> {
        let source = record.event()?.expect("only a change event has a table").table;
        let target = self.store.locate(&name.topic, &record.topic, source)?;
        let facts = self.store.inspect(slice::from_ref(&target)).await?.pop().flatten();

        let stamp = record.stamp();
        let database = SourceDatabase { name: source.database.to_owned(), id: stamp.and_then(|it| it.source_id) };

        let is_sole_writer = self.settings.deletes_stale_rows && self.partition_count(name) == 1;
        let is_merged = !is_sole_writer && facts.is_some();
        let has_rows = is_sole_writer && facts.is_some() && self.has_rows(name, &target, database).await?;

        if has_rows {
            self.confirm_position(name).await?;
        }

        let mut predecessor = None;
        let mut recalled = None;

        if let Some(facts) = &facts {
            if has_rows {
                predecessor = self.find_predecessor(name, source, stamp, facts).await?;
            }
            recalled = self.recall_shape(name, source, facts).await?;
        }

        let state = &self.progress(name).state;
        let is_new = state.history == History::New && state.tables.iter().all(|table| table.target != target);
        let is_taken_over = has_rows && is_new && predecessor.is_none();
        if let Some(facts) = facts.as_ref().filter(|_| is_taken_over)
            && !self.may_take_over(name, &target, facts).await?
        {
            return Err(self.refusal(name, &target, facts, source).await);
        }

        let inherited_offsets = predecessor.as_ref().map(|predecessor| predecessor.other_offsets);
        let shape_precedes = recalled.as_ref().map(|known| known.precedes);
        let shape = recalled.map(|known| known.shape).or_else(|| predecessor?.table.shape);

        let found = Found {
            has_lost_backfill: self.store.has_lost_backfill(&target),
            target,
            facts,
            has_rows,
            is_merged,
            is_taken_over,
            inherited_offsets,
            shape,
            shape_precedes,
        };
        self.progress(name).add_table(record, source, found);
        Ok(())
    }

    /// Returns whether an inspected table has rows to which the sink would add those from this database.
    pub(super) async fn has_rows(
        &mut self,
        name: &TopicPartition,
        table: &TargetName,
        database: SourceDatabase,
    ) -> Result<bool, Failure> {
        let claim = Claim::with_source(&self.progress(name).row, Some(database));

        Ok(self.store.adds_to_rows(table, &claim) && self.store.has_rows(table).await?)
    }

    /// Returns the table whose name was unused until this step.
    fn returning_table(&mut self, name: &TopicPartition, step: &Step<'_>) -> Option<usize> {
        let arrives = |index| step.handover.as_ref().is_some_and(|(table, _)| *table == index);
        let mut tables = self.progress(name).state.tables.iter().zip(&step.progress.state.tables).enumerate();

        tables.position(|(index, (before, after))| before.is_absent && (!after.is_absent || arrives(index)))
    }

    /// The settings may have changed while the name was unused, or a user may have taken it.
    async fn locate_again(&mut self, name: &TopicPartition, index: usize) -> Result<(), Failure> {
        let mut table = self.progress(name).state.tables[index].clone();
        let was_dropped = self.planner(name, Treatment::Write).owns(&table);

        table.target = self.store.locate(&name.topic, &table.route, table.source.as_table())?;
        table.exists = self.exists(&table.target).await?;

        let has_rows = table.exists && self.has_rows(name, &table.target, SourceDatabase::from(&table)).await?;
        let is_taken_over = match self.store.inspect(slice::from_ref(&table.target)).await?.pop().flatten() {
            Some(facts) if has_rows => self.may_take_over(name, &table.target, &facts).await?,
            _ => false,
        };
        table.is_foreign = has_rows && !is_taken_over;

        if has_rows {
            self.confirm_position(name).await?;
        }
        if table.is_foreign && was_dropped {
            return Err(self.settings.take_over.refusal(&table.target));
        }

        let progress = self.progress(name);
        progress.state.tables[index] = table;
        if is_taken_over {
            progress.mark_for_backfill(index, TAKEN_OVER);
        } else if has_rows {
            progress.mark_earlier_rows(index);
        }
        Ok(())
    }

    /// Asks for a copy, after which a table may take its new shape at the cost of its rows, and may lack a row.
    async fn allow_loss(&mut self, name: &TopicPartition, record: &Entry<'_>, failure: Failure) -> Result<(), Failure> {
        self.confirm_position(name).await?;

        let progress = self.progress(name);
        let index = progress.table_of(record).filter(|index| !progress.state.tables[*index].awaits_backfill);
        let Some(index) = index else { return Err(failure) };

        progress.mark_for_backfill(index, failure.cause());
        Ok(())
    }

    /// Returns whether the sink owns the step's tables, and their stamps show that the source can copy them again.
    fn owns_tables(&self, name: &TopicPartition, step: &Step<'_>) -> bool {
        let planner = self.planner(name, Treatment::Write);
        let tables = &step.progress.state.tables;

        !tables.is_empty() && tables.iter().all(|table| planner.owns(table) && table.stream.run() > 0)
    }

    /// Returns whether to pass records of which the store has rejected one, and marks their table. Waiting could be
    /// endless, because the shape that permits the row may come later in the topic.
    fn discards(&mut self, name: &TopicPartition, records: &[Entry<'_>], failure: &Failure) -> bool {
        if self.context.errant_record_reporter().is_some_and(|reporter| reporter.tolerates()) {
            return false;
        }

        // A copy will follow, so the search for the one record would be wasted.
        let progress = self.progress(name);
        if progress.state.tables.iter().all(|table| table.awaits_backfill) {
            return !records.is_empty();
        }

        let [record] = records else { return false };
        let Some(index) = progress.table_of(record) else { return false };
        let cause = format!("the target has rejected a row: {}", failure.cause());

        match record.event() {
            // Another copy would read the same row.
            Ok(Some(event)) if event.operation == Operation::Read => {
                progress.mark(index, Difference::MissingRows, format!("{cause}. Fix that, and copy the table again"));
            }
            _ => progress.mark_for_backfill(index, &cause),
        }
        true
    }

    async fn mark_omitted(
        &mut self,
        name: &TopicPartition,
        record: &Entry<'_>,
        failure: Failure,
    ) -> Result<(), Failure> {
        let Some(index) = self.progress(name).table_of(record) else { return Err(failure) };
        self.send_to_dead_letters(record, &failure).await?;

        let message = format!(
            "a row that the target cannot hold was skipped: {}. Change the source's value or the target's type or \
             limit, and copy the table again",
            failure.cause()
        );
        self.progress(name).mark(index, Difference::MissingRows, message);
        Ok(())
    }

    /// Fails in a deposed task, which would otherwise take the work of its successor for damage.
    pub(super) async fn confirm_position(&mut self, name: &TopicPartition) -> Result<(), Failure> {
        self.alter(name, None).await
    }

    fn give_up_backfill(
        &mut self,
        name: &TopicPartition,
        record: &Entry<'_>,
        failure: Failure,
        is_lost: bool,
    ) -> Result<(), Failure> {
        let progress = self.progress(name);
        let Some(index) = progress.table_of(record) else { return Err(failure) };

        let table = &mut progress.state.tables[index];
        match CopyMarker::of(record) {
            Some(CopyMarker::Begin(id)) if table.last_copy.as_ref() != Some(&id) => table.last_copy = Some(id),
            _ if table.backfill.is_none() => return Err(failure),
            _ => {}
        }

        let cause = failure.cause();
        match is_lost {
            true => progress.mark_for_backfill(index, cause),
            false => progress.abandon_backfill(index, cause),
        }
        Ok(())
    }

    /// Decides what happens to the first record, which the store has rejected. Fails if its table has to wait.
    async fn treat_rejected(
        &mut self,
        pending: &mut Pending<'_>,
        failure: Failure,
        started: Instant,
    ) -> Result<Treatment, Failure> {
        let name = pending.name;
        let record = &pending.records[0];
        let held: usize = self.active_partitions().flat_map(|it| &it.progress).map(|it| it.conflicts.len()).sum();

        let progress = self.progress(name);
        let is_backfilling = progress.is_backfilling();
        let is_conflict = failure.kind == FailureKind::Conflict && record.has_key() && !progress.is_deferring;
        let is_full = (is_backfilling && progress.conflicts.len() >= BACKFILL_CONFLICTS_MAX)
            || held >= self.settings.conflicts_max;

        if is_conflict && !is_full {
            self.begin_wait(name, Some(record), &failure, started);
            return Ok(Treatment::SetAside);
        }
        if !(is_conflict && is_backfilling) && self.send_to_dead_letters(record, &failure).await? {
            return Ok(Treatment::Skip);
        }
        if !is_conflict {
            return Err(failure);
        }

        self.begin_wait(name, Some(record), &failure, started);

        let progress = self.progress(name);
        let next = progress.next();
        let is_reading_again = progress.cursor < next;

        progress.is_deferring = true;
        progress.conflicts.clear();
        progress.cursor = next;

        pending.records = &pending.records[pending.records.partition_point(|it| RowOffset::after(it) <= next)..];
        if is_reading_again && pending.records.is_empty() {
            self.partition(name).seek(next.offset);
        }
        Ok(Treatment::Write)
    }

    /// Returns false unless the connector tolerates errors. Waits for the queue, because the position passes the record.
    async fn send_to_dead_letters(&mut self, record: &Entry<'_>, failure: &Failure) -> Result<bool, Failure> {
        let Some(reporter) = self.context.errant_record_reporter().filter(|it| it.tolerates()) else {
            return Ok(false);
        };

        let event = record.to_record(&self.settings.placeholder)?;
        reporter.report(&event, failure.error())?;
        reporter.hurry();

        let lost = || Failure::new(FailureKind::Fatal, ConnectError::fatal("the dead letter queue cannot be written"));
        reporter.stored(0).await.map(|_| true).ok_or_else(lost)
    }
}

fn is_outage(failure: &Failure) -> bool {
    matches!(failure.kind, FailureKind::Unreachable | FailureKind::Fatal)
}

/// The table waits even if the connector tolerates errors, because nothing says which rows it would lose.
fn unreadable_block(record: &Entry<'_>) -> Option<Failure> {
    let cause = record.block_error()?.message();
    let message = format!("cannot read offset {} of {}: {cause}", record.original_offset, record.original);

    Some(Failure::new(FailureKind::Blocked, ConnectError::data(message)))
}
