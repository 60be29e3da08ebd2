//! Defines what a source states about a table's structure. This is a stored format, so a new field needs a default.

use std::collections::BTreeMap;

use connect_api::Record;
use serde::{Deserialize, Serialize};

use crate::definition::{encoded_header, read_encoded_header, text_header};

const HEADER: &str = "__shape";
const LARGE_SNAPSHOT_HEADER: &str = "__large_snapshot";

/// The subject of a definition event that is not a marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ShapeEvent {
    /// The following events have this shape.
    Stated {
        shape: Box<TableShape>,
        /// The rename that gave the table its name.
        #[serde(default)]
        renamed: Option<Rename>,
        /// Whether a repeated copy follows. The sink then checks its table, even if it knows the shape.
        #[serde(default)]
        precedes_copy: bool,
    },
    /// The table continues in another topic, whose shape names the same rename.
    Renamed { table_id: String, rename_id: String },
    /// The table was dropped, or is no longer selected.
    Dropped { table_id: String },
}

impl ShapeEvent {
    /// Returns an error if the header is damaged, or has a later version.
    pub fn of(record: &Record) -> Result<Option<ShapeEvent>, &'static str> {
        let Some(header) = record.headers.iter().find(|header| &*header.key == HEADER) else { return Ok(None) };

        read_encoded_header(header).ok_or("the header __shape is unreadable")
    }

    pub fn attach(&self, definition: &mut Record) {
        definition.headers.push(encoded_header(HEADER, self));
    }
}

/// Notes in the event with a table's shape that the initial snapshot is expected to send many of its rows next.
pub fn announce_large_snapshot(definition: &mut Record) {
    definition.headers.push(text_header(LARGE_SNAPSHOT_HEADER, "true"));
}

/// See [`announce_large_snapshot`].
pub fn announces_large_snapshot(definition: &Record) -> bool {
    definition.headers.iter().any(|header| &*header.key == LARGE_SNAPSHOT_HEADER)
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rename {
    /// Differs between all renames of one source, and stays the same when an event is repeated.
    pub id: String,
    pub from: QualifiedName,
}

/// An unquoted name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QualifiedName {
    pub schema: String,
    pub name: String,
}

/// A table's structure. Its SQL is in the source's dialect, and qualifies all names that are not built in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableShape {
    /// Stays the same through renames, and changes when the table is created again.
    pub id: String,
    /// The columns that are not excluded, in order. A generated one may have no field in the events.
    pub columns: Vec<ColumnShape>,
    /// The columns of the events' key.
    pub key: Vec<String>,
    /// The columns' types that are not built in. Each follows those on which it depends.
    pub types: Vec<CustomType>,
    /// The constraints and unique indexes other than the primary key, or `None` if the source cannot tell.
    pub constraints: Option<Vec<Constraint>>,
    /// As in `RANGE (created_at)`. It is `None` if the events lack the unchanged values of its columns.
    pub partition_key: Option<String>,
    /// Each follows its parent.
    pub partitions: Vec<Partition>,
    /// The IDs of the partitions that a sink has to empty at this event. Their current rows follow.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub truncated_partitions: Vec<u64>,
    /// By column name, the collations that differ from the column type's default. Most shapes omit the field, and so
    /// have the fingerprint that version 0.5.0 has stored.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub collations: BTreeMap<String, Collation>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collation {
    pub name: QualifiedName,
    /// The options of `CREATE COLLATION`, such as `provider` and `locale`. It is empty for a built-in collation.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ColumnShape {
    /// Stays the same through renames, and is never reused. A source that cannot tell it copies the table again.
    pub number: Option<i32>,
    pub name: String,
    /// As in `numeric(10,2)` or `public.mood[]`. If it is `None`, as for a masked column, the field's schema decides.
    pub sql_type: Option<String>,
    pub is_nullable: bool,
    pub generation: Option<Generation>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    pub expression: String,
    pub is_stored: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CustomType {
    pub name: QualifiedName,
    pub definition: TypeDefinition,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TypeDefinition {
    Enum {
        labels: Vec<String>,
    },
    Domain {
        base_type: String,
    },
    /// Each field has a name and a type.
    Composite {
        fields: Vec<(String, String)>,
    },
    Range {
        subtype: String,
    },
    Extension {
        extension: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    /// Stays the same through renames, and changes with the definition.
    pub id: u64,
    pub name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Partition {
    pub id: u64,
    pub name: QualifiedName,
    /// The ID of the partition that it divides, or `None` for the table itself.
    pub parent: Option<u64>,
    /// As in `FOR VALUES FROM (0) TO (100)` or `DEFAULT`.
    pub bounds: String,
    /// Set if it is partitioned itself.
    pub partition_key: Option<String>,
}
