//! Derives the statements that give a table the shape that its source states. Nothing here does I/O.
//!
//! Each plan starts from the target's catalog, so it also completes a change that was interrupted.

pub(super) mod adoption;
mod columns;
mod derived;
pub(super) mod fragments;
mod mysql;
pub(super) mod postgres;

use connect_change_events::TableShape;
use connect_positions::AppliedShape;

pub(super) use self::derived::plan as plan_with_derived_types;
use super::evolution::Evolution;

/// A shape, with the fields of its definition event.
pub(super) struct ShapeChange<'a> {
    pub shape: &'a TableShape,
    pub previous: Option<&'a AppliedShape>,
    pub evolution: Evolution<'a>,
}

/// What happens to the existing rows. If the database rejects one way, the sink tries the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Conversion {
    Cast,
    CastThroughText,
    /// The changed columns lose their values.
    Nullify,
    DeleteRows,
}

impl Conversion {
    pub const ALL: [Conversion; 4] = [Self::Cast, Self::CastThroughText, Self::Nullify, Self::DeleteRows];

    pub fn loses_values(self) -> bool {
        self >= Conversion::Nullify
    }
}

/// The statements of one transaction, and their consequences.
#[derive(Debug, Default)]
pub(super) struct Script {
    pub statements: Vec<String>,
    /// Why existing rows may differ from the source afterwards.
    pub backfill_cause: Option<String>,
    /// The objects outside the copy that may prevent the change, each with the statement that drops it.
    pub obstacles: Vec<(String, String)>,
    /// The generated columns that neither the events nor the table supply.
    pub uncomputed: Vec<String>,
    /// The adopted columns that cannot hold the values of another product.
    pub retyped: Vec<RetypedColumn>,
}

#[derive(Debug)]
pub(super) struct RetypedColumn {
    pub name: String,
    pub old_type: String,
    pub new_type: String,
}

impl Script {
    pub fn of(statements: Vec<String>) -> Script {
        Script { statements, ..Script::default() }
    }

    fn push(&mut self, statement: String) {
        self.statements.push(statement);
    }

    fn retype_adopted(&mut self, name: &str, old_type: &str, new_type: &str) {
        self.retyped.push(RetypedColumn { name: name.into(), old_type: old_type.into(), new_type: new_type.into() });
    }

    fn mark_for_backfill(&mut self, cause: impl Into<String>) {
        self.backfill_cause.get_or_insert(cause.into());
    }
}

impl ShapeChange<'_> {
    fn key(&self) -> Vec<String> {
        let keys = self.evolution.target.layout.fields.iter().filter(|field| field.is_key);

        keys.map(|field| field.name.clone()).collect()
    }

    fn removed_partitions(&self) -> usize {
        let previous = self.previous.iter().flat_map(|previous| &previous.partitions);

        previous.filter(|id| self.shape.partitions.iter().all(|partition| partition.id != **id)).count()
    }

    /// A table without partitions cannot tell which rows a removed or truncated partition had.
    fn check_unpartitioned(&self, script: &mut Script) {
        if self.removed_partitions() > 0 {
            script.mark_for_backfill("the source has removed a partition, and the target's table is not partitioned");
        }
        if !self.shape.truncated_partitions.is_empty() {
            script.mark_for_backfill("the source has truncated a partition, and the target's table is not partitioned");
        }
    }
}
