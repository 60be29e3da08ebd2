//! Implements incremental snapshots, which read tables in chunks while streaming continues.
//!
//! A user requests a snapshot by inserting a row into the signal table (`signal.data.collection`), and the connector
//! receives that row through the change stream. Each chunk holds the next rows of a table in key order:
//!
//! 1. The [reader](super::chunk) writes an opening [watermark] to the signal table and reads the rows. If a change to
//!    the same table arrives meanwhile, the stream waits for the read. It does not wait if another session has locked
//!    that table or the signal table.
//! 2. From then on, each streamed change removes its row from the [window], which holds the chunk's rows.
//! 3. The reader writes a closing watermark. Once it arrives in the stream, every change that the chunk
//!    reflects has arrived too, and the remaining rows are emitted.
//!
//! This ensures that a snapshot row never follows a newer change to the same row. The offset records the progress per
//! table, and [`ChunkScheduler`] decides the next step. This module does no I/O.

mod buffer;
mod query;
mod scheduler;
mod signal;
mod visibility;
mod watermark;
mod window;

pub(super) use buffer::ChunkBuffer;
pub(super) use query::{ChunkQuery, KeyColumn, literal, qualified};
pub(super) use scheduler::{ChunkScheduler, SnapshotStep, StepOutcome};
pub(super) use signal::{Signal, SignalSettings};
pub(super) use visibility::{MvccSnapshot, is_before};
pub(super) use watermark::Watermark;
pub(super) use window::{Chunk, ChunkWindow};
