//! Defines what a connector needs to take part in a database copy, and verifies copies.
//!
//! A plugin implements [`CopySource`] or [`CopyTarget`]. The worker knows databases only through these two traits.
//! The module [`backfill`] decides when a source copies a table again.
//!
//! A verification compares the source's tables with the target's, while both keep changing. Each table passes these
//! steps:
//!
//! 1. `plan` sends a row through the transformations, to find the target table and the origin of each column.
//! 2. `reader` reads both tables, and brings their values into a *normal form*: text that is the same for equal values.
//! 3. `sieve` finds the *suspects*, which are the rows that differ between the two scans.
//! 4. `suspect` separates real differences from changes that are still on their way, by reading the suspects again.
//!
//! `table` drives these steps, `run` does so for each table, and `jobs` holds the verifications of a worker. Plugins
//! implement [`Source`] and [`Target`], and the worker implements [`Pipeline`]. The converters are never called, so
//! what they lose shows as a difference.

pub mod backfill;
pub mod cascades;
mod chain;
mod column_rule;
mod contract;
mod endpoint;
mod excluded;
mod findings;
mod interfaces;
mod jobs;
pub mod marks;
pub mod memo_keys;
pub mod moving;
pub mod name_format;
mod normal_form;
mod plan;
pub mod postgres;
pub mod preset;
mod reader;
mod rows;
mod run;
pub mod schedule;
pub mod server;
pub mod settings;
mod sieve;
pub mod sink_settings;
pub mod spec;
mod suspect;
mod table;
pub mod table_list;
pub mod topic_name;

pub use chain::{Chain, ChainStep, may_leave_stale_rows};
pub use column_rule::{ColumnRule, ColumnType, Content};
pub use connect_database_url::UrlProblem;
pub use connect_rest_model::{CheckOutcome, ConnectionCheck, PlannedConnector, ReplicationDatabase};
pub use contract::{CopyConnector, CopySource, CopyTarget, NewCopy, OpenSource, OpenTarget, TopicStorage};
pub use endpoint::{Endpoint, URL_CHECK, Unapplied, UrlForm, check};
pub use findings::Repair;
pub use interfaces::{
    ComparedField, EventKind, Key, LogPosition, Pipeline, RowStream, Source, SourceColumn, SourceShape, SourceTable,
    Target, TargetLayout, TargetTable,
};
pub use jobs::{Job, Jobs};
pub use normal_form::Form;
pub use rows::{Row, RowBatch};
pub use run::Verifier;
