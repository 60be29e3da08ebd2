//! Compares the tables of a source database with the copies that a sink keeps, while both keep changing.
//!
//! Each table passes these steps:
//!
//! 1. `plan` sends a row through the transformations, to find the target table and the origin of each column.
//! 2. `reader` reads both tables, and brings their values into a *normal form*: text that is the same for equal values.
//! 3. `sieve` finds the *suspects*, which are the rows that differ between the two scans.
//! 4. `suspect` separates real differences from changes that are still on their way, by reading the suspects again.
//!
//! `table` drives these steps, `run` does so for each table, and `jobs` holds the verifications of a worker. Plugins
//! implement [`Source`] and [`Target`], and the worker implements [`Pipeline`]. The converters are never called, so
//! what they lose shows as a difference.

mod chain;
mod findings;
mod interfaces;
mod jobs;
mod plan;
mod reader;
mod rows;
mod run;
mod sieve;
mod suspect;
mod table;

pub use chain::{Chain, ChainStep};
pub use findings::Repair;
pub use interfaces::{
    ComparedField, EventKind, Key, Pipeline, RowStream, Source, SourceColumn, SourceShape, SourceTable, Target,
    TargetLayout, TargetTable,
};
pub use jobs::{Job, Jobs};
pub use rows::{Row, RowBatch};
pub use run::Verifier;
