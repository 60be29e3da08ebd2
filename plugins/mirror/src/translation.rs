//! Translates an offset in a source partition to the offset of its copy in the remote partition.
//!
//! The two offsets do not advance in step, because of transaction markers, compaction, filters and records that were
//! copied twice. A translation is *safe* if a group that starts there reads all the records that it has not consumed,
//! in order. An *anchor* is a record whose offsets are known on both sides.
//!
//! The source task's `sampler` writes anchors as offset syncs, and their `history` keeps a selection. Most offsets lie
//! in a *run* of records that are consecutive on both sides, and need only arithmetic. For the others, a partition's
//! `locator` plans a `search` of the *window* between the two nearest anchors, or of the *tail* after the last one.
//! Each side of the window is a `scan`, and `align` compares the two. A scan of a large window keeps only a sample,
//! which yields closer anchors for the next search. All of this is free of I/O. The `engine` fetches the bounds of
//! the `logs`, and fills the scans with a `scanner`.

mod align;
mod engine;
mod gaps;
mod history;
mod locator;
mod logs;
mod losses;
mod outcome;
mod sampler;
mod scan;
mod scanner;
mod search;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod topic_reader;
mod translator;

pub(crate) use engine::Engine;
pub(crate) use history::SyncHistory;
pub(crate) use logs::{Logs, fetch_logs};
pub(crate) use outcome::Point;
pub use outcome::{CopyProgress, Reason, Restart, Translation, Unknown};
pub(crate) use sampler::{Reports, Sampler};
pub use scan::fingerprint;
pub(crate) use topic_reader::TopicReader;
pub use translator::Translator;
