//! Drops tables, and moves them to other names and topics.

use std::collections::HashSet;
use std::slice;
use std::time::Duration;

use connect_api::tables::Difference;
use connect_api::{ConnectError, TopicPartition};
use connect_change_events::shape::Rename;
use twox_hash::XxHash3_64;

use super::Replica;
use super::partition::row_id;
use crate::alteration::Alteration;
use crate::claim::SourceDatabase;
use crate::state::{Parked, State, Table, TargetName};
use crate::step::{Handover, Treatment};
use crate::store::{Failure, FailureKind, Row, Store};

/// A wait for the old topic of a renamed table is reported once that topic has not advanced for this long.
const QUIET_WAIT: Duration = Duration::from_secs(5);
/// The table is copied instead once that topic has not advanced for this long.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// How long a store that [keeps reused names](Store::keeps_reused_names) waits for another table to take a name. A
/// source states a table without changes only at its next catalog check, which is up to ten seconds later.
const REUSE_WAIT: Duration = Duration::from_secs(15);

const PARKED_PREFIX: &str = "__connect_copy_moved_";
const BARE_PARKED_PREFIX: &str = "connect_copy_moved_";

const SUPERSEDED: &str = "another table has taken its name in the source";

const LEFT_OVER: &str = "the source has dropped, renamed or deselected it, and this sink may not drop it. Drop it, and \
    dismiss this mark";

impl TargetName {
    /// Returns whether this is the temporary name of a renamed table.
    pub fn is_parked(&self) -> bool {
        let hash = self.name.trim_start_matches('_').strip_prefix(BARE_PARKED_PREFIX);

        hash.is_some_and(|hash| hash.len() == 16 && u64::from_str_radix(hash, 16).is_ok())
    }
}

impl<S: Store> Replica<S> {
    /// Each step changes the progress before its transaction, because any failure discards the progress.
    pub(super) async fn hand_over(
        &mut self,
        name: &TopicPartition,
        index: usize,
        handover: Handover,
    ) -> Result<(), Failure> {
        self.confirm_position(name).await?;

        match handover {
            Handover::Arrive(rename) => self.arrive(name, index, rename).await,
            Handover::Depart { rename_id, is_stale, is_name_reused } => {
                if self.may_keep(name, index).await? {
                    if is_name_reused {
                        return self.supersede(name, index, rename_id).await;
                    }
                    self.await_reuse(name)?;
                }

                self.partition(name).handover_wait = None;
                self.depart(name, index, rename_id, is_stale).await
            }
        }
    }

    /// Returns whether the table would stay if another source table took its name.
    async fn may_keep(&mut self, name: &TopicPartition, index: usize) -> Result<bool, Failure> {
        if !(self.store.keeps_reused_names() && self.may_remove(name, index).await?) {
            return Ok(false);
        }

        // Only a copy with markers can replace the table, and a partial one may have none.
        let table = &self.progress(name).state.tables[index];
        Ok(table.exists && !table.is_absent && !table.is_partial && table.shape.is_some())
    }

    /// Leaves a table as it is until a repeated copy replaces it with the source table that now has its name.
    async fn supersede(
        &mut self,
        name: &TopicPartition,
        index: usize,
        rename_id: Option<String>,
    ) -> Result<(), Failure> {
        self.partition(name).handover_wait = None;

        let progress = self.progress(name);
        let table = &mut progress.state.tables[index];
        table.is_superseded = true;

        // The other topic of that rename must not wait for this one.
        if let Some(id) = rename_id {
            table.remember_rename(id);
        }

        progress.mark_for_backfill(index, SUPERSEDED);
        self.alter(name, None).await
    }

    /// Fails while the source may still state that another table has taken the name. The retry reads further.
    fn await_reuse(&mut self, name: &TopicPartition) -> Result<(), Failure> {
        let offset = self.progress(name).cursor.offset;

        if self.partition(name).handover_waited(offset) < REUSE_WAIT {
            let reason = ConnectError::retriable("another table may take its name");
            return Err(Failure::new(FailureKind::Outdated, reason));
        }
        Ok(())
    }

    /// Moves the tables to which the settings have given other names.
    pub(super) async fn apply_new_names(&mut self, name: &TopicPartition) -> Result<(), Failure> {
        while let Some((index, to)) = self.progress(name).new_names.pop() {
            let occupant = self.store.inspect(slice::from_ref(&to)).await?.pop().flatten();
            let is_taken = occupant.is_some();

            // Two names can mean the same table.
            let is_other_table = is_taken && occupant != self.progress(name).state.tables[index].facts;
            let database = SourceDatabase::from(&self.progress(name).state.tables[index]);

            if is_other_table && self.has_rows(name, &to, database).await? {
                let message =
                    format!("it cannot move to {to}, which has rows. Drop that table, or choose another name");
                return Err(Failure::new(FailureKind::Blocked, ConnectError::retriable(message)));
            }

            let may_move = self.may_remove(name, index).await? && !is_taken;
            let can_rename = self.store.can_rename();

            let progress = self.progress(name);
            let table = &mut progress.state.tables[index];
            if !(may_move && table.exists) {
                progress.check_name(index, to);
                continue;
            }

            if !can_rename {
                let from = table.target.clone();
                progress.check_name(index, to);

                self.alter(name, Some(Alteration::Drop(from))).await?;
                continue;
            }

            let is_stale = table.is_stale();
            let from = std::mem::replace(&mut table.target, to.clone());
            table.facts = None;

            progress.state.repaired.entry(from.to_string()).or_default();
            if is_stale {
                progress.mark_for_backfill(index, "it was incomplete when it got another name");
            }

            self.tables().remove(&from.to_string());
            self.alter(name, Some(Alteration::Rename { from, to })).await?;
        }
        Ok(())
    }

    async fn depart(
        &mut self,
        name: &TopicPartition,
        index: usize,
        rename_id: Option<String>,
        is_stale: bool,
    ) -> Result<(), Failure> {
        let may_remove = self.may_remove(name, index).await?;
        let is_superseded = std::mem::take(&mut self.progress(name).state.tables[index].is_superseded);
        let prefix = if self.store.allows_leading_underscores() { PARKED_PREFIX } else { BARE_PARKED_PREFIX };

        let is_awaited = match rename_id.as_ref().filter(|_| self.store.can_rename() && !is_superseded) {
            Some(id) => !self.stored_tables(id).await?.iter().any(|table| table.renames.contains(id)),
            None => false,
        };

        let progress = self.progress(name);
        let table = &mut progress.state.tables[index];
        let from = table.target.clone();

        let hash =
            XxHash3_64::oneshot(format!("{} {}", progress.row.id, rename_id.as_deref().unwrap_or("")).as_bytes());
        let to = TargetName { schema: from.schema.clone(), name: format!("{prefix}{hash:016x}") };

        let alteration = match rename_id.clone().filter(|_| is_awaited) {
            _ if !may_remove => None,
            Some(rename_id) if table.exists => {
                table.parked.push(Parked { rename_id, table: to.clone(), shape: table.shape.clone(), is_stale });
                Some(Alteration::Rename { from, to })
            }
            // Without transactional DDL, an earlier attempt may have renamed it.
            Some(rename_id) => {
                table.parked.push(Parked { rename_id, table: to, shape: table.shape.clone(), is_stale: true });
                Some(Alteration::Drop(from))
            }
            None => Some(Alteration::Drop(from)),
        };

        table.is_dropped = rename_id.is_none();
        if let Some(id) = rename_id {
            table.remember_rename(id);
        }

        table.is_foreign = !may_remove && table.exists;
        if table.is_foreign {
            progress.mark(index, Difference::ExtraRows, LEFT_OVER.to_owned());
        }

        progress.on_departure(index);
        self.alter(name, alteration).await
    }

    /// Unlike a work table, a parked one can have dependents, so a failure has to be reported.
    pub(super) async fn drop_unclaimed_tables(&mut self, name: &TopicPartition) -> Result<(), Failure> {
        while let Some(index) = self.progress(name).state.leftovers.iter().position(TargetName::is_parked) {
            let table = self.progress(name).state.leftovers.remove(index);
            self.alter(name, Some(Alteration::Drop(table))).await?;
        }
        Ok(())
    }

    /// Gives up each parked table that has a name again, or has been dropped. Usually its new topic has taken it, but a
    /// crash of the source can lose the shape that would have.
    pub(super) fn release_parked_tables<'a>(&mut self, rows: impl Iterator<Item = &'a Row>) {
        let running = self.partitions.iter_mut().filter_map(|(name, it)| Some((name, it.progress.as_mut()?)));
        let holders: Vec<_> =
            running.filter(|(_, it)| it.state.tables.iter().any(|table| !table.parked.is_empty())).collect();
        if holders.is_empty() {
            return;
        }

        // An ended copy of the same name has left rows with other IDs.
        let is_current =
            |row: &&Row| row.id == row_id(&self.context, &self.settings, &TopicPartition::new(&*row.topic, 0));
        let states = rows.filter(is_current).filter_map(|row| State::decode(&row.state));
        let tables = states.flat_map(|state| state.tables).filter(|table| !table.is_absent || table.is_dropped);
        let settled: HashSet<String> = tables.filter_map(|table| Some(table.shape?.id.clone())).collect();

        for (name, progress) in holders {
            progress.release_parked(|id| settled.contains(id));
            self.active.insert(name.clone());
        }
    }

    async fn arrive(&mut self, name: &TopicPartition, index: usize, rename: Rename) -> Result<(), Failure> {
        let mut former = self.stored_tables(&rename.from.name).await?;
        former.retain(|table| table.source.as_table().name == rename.from.name);

        let parked = former.iter().flat_map(|table| &table.parked).find(|parked| parked.rename_id == rename.id);
        let is_kept = self.may_keep(name, index).await?;
        let may_remove = !is_kept && self.may_remove(name, index).await?;

        let may_arrive = may_remove && self.store.can_rename();
        if may_arrive && parked.is_none() && !former.iter().any(|table| table.renames.contains(&rename.id)) {
            self.await_departure(name, &rename, former.iter().map(|table| table.next_offset.rounded_up()).sum())?;
        }
        self.partition(name).handover_wait = None;

        if let Some(parked) = parked.filter(|_| may_remove)
            && self.exists(&parked.table).await?
        {
            return self.take_parked(name, index, parked.clone()).await;
        }

        let progress = self.progress(name);
        progress.state.leftovers.extend(parked.map(|parked| parked.table.clone()));
        progress.state.tables[index].remember_rename(rename.id);
        progress.state.tables[index].is_superseded |= is_kept;

        progress.mark_for_backfill(
            index,
            &format!("it was renamed, and the target's rows of {} cannot be used", rename.from.name),
        );
        self.alter(name, None).await
    }

    async fn take_parked(&mut self, name: &TopicPartition, index: usize, parked: Parked) -> Result<(), Failure> {
        let progress = self.progress(name);
        let to = progress.state.tables[index].target.clone();

        if progress.state.tables[index].exists {
            progress.on_departure(index);
            self.alter(name, Some(Alteration::Drop(to.clone()))).await?;
        }

        let progress = self.progress(name);
        let table = &mut progress.state.tables[index];
        table.remember_rename(parked.rename_id);
        table.shape = parked.shape;
        table.shaped_run = None;
        table.is_absent = false;
        table.exists = true;

        if parked.is_stale {
            progress.mark_for_backfill(index, "it was incomplete when it was renamed");
        }
        self.alter(name, Some(Alteration::Rename { from: parked.table, to })).await
    }

    /// Fails while the old topic, which has reached `offset`, may still get to the rename.
    fn await_departure(&mut self, name: &TopicPartition, rename: &Rename, offset: i64) -> Result<(), Failure> {
        let idle = self.partition(name).handover_waited(offset);
        if idle >= WAIT_MAX {
            return Ok(());
        }

        let quiet_wait = if self.store.keeps_reused_names() { QUIET_WAIT + REUSE_WAIT } else { QUIET_WAIT };
        let kind = if idle < quiet_wait { FailureKind::Outdated } else { FailureKind::Blocked };
        let message = format!("it was renamed, and the last changes of {} are not written yet", rename.from.name);
        Err(Failure::new(kind, ConnectError::retriable(message)))
    }

    /// Returns whether the table's name is free, or belongs to the very table that this copy owns.
    async fn may_remove(&mut self, name: &TopicPartition, index: usize) -> Result<bool, Failure> {
        let target = self.progress(name).state.tables[index].target.clone();
        let found = self.store.inspect(slice::from_ref(&target)).await?.pop().flatten();

        let table = &mut self.progress(name).state.tables[index];
        table.is_foreign = found.as_ref().is_some_and(|found| {
            let is_replaced = table.facts.as_ref().is_some_and(|known| known.identity != found.identity);
            table.is_foreign || is_replaced || !table.exists
        });
        table.exists = found.is_some();

        let table = table.clone();
        Ok(self.planner(name, Treatment::Write).owns(&table))
    }

    pub(super) async fn exists(&mut self, table: &TargetName) -> Result<bool, Failure> {
        Ok(self.store.inspect(slice::from_ref(table)).await?.pop().flatten().is_some())
    }

    /// Returns the tables in all stored rows that have this connector's name, and mention a name or an ID.
    pub(super) async fn stored_tables(&mut self, mention: &str) -> Result<Vec<Table>, Failure> {
        let mention = serde_json::Value::from(mention).to_string();

        let mut rows = self.store.read().await?;
        rows.retain(|row| row.connector == self.settings.connector && row.state.contains(&mention));

        Ok(rows.iter().filter_map(|row| State::decode(&row.state)).flat_map(|state| state.tables).collect())
    }

    /// Commits the progress without a record.
    pub(super) async fn alter(&mut self, name: &TopicPartition, alteration: Option<Alteration>) -> Result<(), Failure> {
        let mut step = self.plan(name, &[], Treatment::Write);
        if alteration.is_some() {
            step.work.existing.clear();
        }

        step.work.alteration = alteration;
        self.commit(vec![(name, step)]).await
    }
}
