//! Drops and renames tables. Like all jobs, these are safe to repeat after an error.
//!
//! A renamed table changes its topic, and so its writer. The old writer *parks* it under a temporary name, and keeps
//! its own position in a memo. The new writer stores its position in the parked table, and then gives it the new name.

use connect_positions::{Row, TargetName};

use super::Writer;
use crate::catalog::Table;
use crate::error::{Error, ErrorKind, Result};
use crate::ownership::Ownership;
use crate::position::Memo;
use crate::snapshot::Edit;

const NOT_RENAMED: &str = "it has another name, and the catalog could not rename its rows";

impl Writer {
    pub(super) async fn drop_table(&mut self, name: &TargetName, next: &Row) -> Result<()> {
        if let Some(table) = self.shared.catalog.load(name).await? {
            let known = self.target.as_ref().and_then(|target| target.base.position.as_ref());
            if !name.is_parked() && self.base_of(&table).position.as_ref() != known {
                return self.restart(Some(&table));
            }

            if self.may_remove(&table) {
                self.shared.catalog.drop_table(&table).await?;
            }
        }

        self.forget(name);
        if name.is_parked() {
            self.advance(next);
        } else {
            self.detach(next);
        }
        Ok(())
    }

    pub(super) async fn rename_table(&mut self, from: &TargetName, to: &TargetName, next: &Row) -> Result<()> {
        let catalog = self.shared.catalog.clone();
        let attached_uuid = self.target.as_ref().map(|target| target.base.uuid);

        let is_taken = match catalog.load(to).await? {
            // The response to an earlier attempt was lost.
            Some(table) if Some(table.metadata.uuid()) == attached_uuid => return self.end_rename(from, &table, next),
            // A crash has lost the position that knew of it, and the topic has been written again since.
            Some(table) if to.is_parked() => catalog.drop_table(&table).await.map(|()| false)?,
            occupant => occupant.is_some(),
        };

        let Some(table) = catalog.load(from).await?.filter(|table| self.may_remove(table)) else {
            return self.give_up_rename(from, to, None, next).await;
        };
        if is_taken {
            return self.give_up_rename(from, to, Some(&table), next).await;
        }

        let Some(table) = self.complete_for_rename(&table, to, next).await? else { return Ok(()) };
        if !catalog.rename_table(&table, to).await? {
            return self.give_up_rename(from, to, Some(&table), next).await;
        }

        let renamed = catalog.load(to).await?.filter(|renamed| renamed.metadata.uuid() == table.metadata.uuid());
        self.end_rename(from, &renamed.ok_or_else(|| changed(to))?, next)
    }

    /// Commits the draft, and the position that the table needs under its new name. Returns `None` after a restart.
    async fn complete_for_rename(&mut self, table: &Table, to: &TargetName, next: &Row) -> Result<Option<Table>> {
        if self.table() != Some(&table.name) {
            let target = self.target_for(table)?;
            if target.base.position.is_some() && !table.name.is_parked() {
                return self.restart(Some(table)).map(|()| None);
            }

            self.set_target(Some(target));
        }

        let published = self.publish().await?;
        let has_next = self.position.as_ref() == Some(next);

        let table = match published {
            Some(table) if has_next || to.is_parked() => return Ok(Some(table)),
            Some(table) => table,
            // The restart has found the commit of an earlier attempt, so the job must not end yet.
            None if has_next => return Err(changed(&table.name)),
            None => return Ok(None),
        };

        if !self.pending.is_prepared() {
            self.prepare(Edit::load(&table).await?, &table, Some(next)).await?;
        }
        self.commit(&table, Some(next)).await.map(Some)
    }

    fn end_rename(&mut self, from: &TargetName, renamed: &Table, next: &Row) -> Result<()> {
        self.forget(from);

        if renamed.name.is_parked() {
            self.detach(next);
            return Ok(());
        }

        self.remember(&renamed.name, Some(renamed));
        self.restart(Some(renamed))
    }

    /// Drops the table instead, and has it copied under its new name. If that name is a temporary one, the new topic
    /// asks for the copy.
    async fn give_up_rename(
        &mut self,
        from: &TargetName,
        to: &TargetName,
        table: Option<&Table>,
        next: &Row,
    ) -> Result<()> {
        if !to.is_parked() {
            self.shared.reports.mark_for_backfill(to, &self.partition.topic, NOT_RENAMED);
            self.flush_marks().await?;
        }

        if let Some(table) = table {
            self.shared.catalog.drop_table(table).await?;
        }

        self.forget(from);
        self.detach(next);
        Ok(())
    }

    fn may_remove(&self, table: &Table) -> bool {
        matches!(self.ownership(table), Ownership::Own | Ownership::Vacant)
    }

    fn forget(&mut self, name: &TargetName) {
        self.shared.tables.lock().remove(name);
        self.shared.reports.dropped(name);
    }

    /// Continues without a table.
    fn detach(&mut self, next: &Row) {
        self.set_target(None);
        self.position = Some(next.clone());
        self.set_memo(Memo::Row(next.clone()));
    }
}

fn changed(name: &TargetName) -> Error {
    Error::new(ErrorKind::Conflict, format!("the table {name} has changed while it was renamed"))
}
