//! Holds what the CDC connectors share: Debezium's settings, names and envelope, the column rules, the stamps of runs,
//! blocks, and health reports. It talks to no database.

mod audit;
mod blocks;
mod clock;
pub mod definition;
pub mod envelope;
mod failures;
mod filter;
mod guard;
mod hash;
mod health;
pub mod hex;
mod modes;
mod names;
mod oversized;
mod patterns;
mod prefixes;
mod rules;
mod runs;
mod server;
mod settings;
mod skipped;
mod unsupported;
mod uuid;

pub use audit::{AuditedColumn, RuleAudit, RuleProblem};
pub use blocks::{BlockBuilder, BlockRow, BlockTable, check_cell_size};
pub use clock::now_nanos;
pub use failures::Failures;
pub use filter::{NameFilter, patterns};
pub use guard::{GuardedTable, RuleGuard};
pub use hash::name_based_uuid;
pub use health::TaskHealth;
pub use modes::{NameMode, mode};
pub use names::TopicNames;
pub use oversized::{OversizedEvents, oversized_row_cause};
pub use patterns::{NamePatterns, first_names};
pub use rules::{ColumnName, ColumnRules, ColumnSize, ColumnTransform, Origins, SOURCE_TYPE, TransformRule};
pub use runs::RunTracker;
pub use server::server_url;
pub use settings::{
    add_error, avoids_oversized_events, may_drop_records, provides_positions, provides_shapes, writes_blocks,
};
pub use skipped::SkippedOperations;
pub use unsupported::{UnsupportedSetting, unknown_filters};
pub use uuid::new_uuid;

/// A map for lookups on the path of each change.
pub type FastMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;
