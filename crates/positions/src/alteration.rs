//! Defines the changes by which a target's table follows the shapes that its source states.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_change_events::TableShape;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::state::TargetName;

/// A change to a table that the copy owns. A store that cannot make it within the transaction must expect it again.
pub enum Alteration {
    Reshape(Reshape),
    /// `to` may be in another schema.
    Rename {
        from: TargetName,
        to: TargetName,
    },
    /// The table may not exist.
    Drop(TargetName),
}

/// Creates a table, or makes it match a shape. The work's first record is the definition event.
pub struct Reshape {
    pub table: TargetName,
    pub shape: Box<TableShape>,
    pub previous: Option<Arc<AppliedShape>>,
    /// Whether the table will be copied again, so that this change may leave its rows wrong or remove them.
    pub may_lose_rows: bool,
}

/// What the target remembers of the last shape. The copy owns these columns and constraints, and no others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppliedShape {
    pub id: String,
    /// Each column's number and name.
    pub columns: Vec<(Option<i32>, String)>,
    /// The names, by ID.
    pub constraints: BTreeMap<u64, String>,
    pub partitions: Vec<u64>,
    /// A hash of the whole shape.
    pub fingerprint: u64,
}

impl AppliedShape {
    pub fn new(shape: &TableShape, previous: Option<&AppliedShape>) -> AppliedShape {
        let constraints = match &shape.constraints {
            Some(constraints) => constraints.iter().map(|it| (it.id, it.name.clone())).collect(),
            None => previous.map(|previous| previous.constraints.clone()).unwrap_or_default(),
        };

        AppliedShape {
            id: shape.id.clone(),
            columns: shape.columns.iter().map(|column| (column.number, column.name.clone())).collect(),
            constraints,
            partitions: shape.partitions.iter().map(|partition| partition.id).collect(),
            fingerprint: XxHash3_64::oneshot(&serde_json::to_vec(shape).expect("all map keys are strings")),
        }
    }
}
