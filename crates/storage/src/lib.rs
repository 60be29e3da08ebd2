//! Provides storage for the three internal topics (config, offset and status): record formats, pure functions that
//! build (fold) state from records, and stores that read and write the topics through the backend. The crate also
//! contains the offset file, which replaces the offset topic in standalone mode.

mod abort_repair;
pub mod change;
pub mod cluster_state;
mod committer;
pub mod config_records;
pub mod config_store;
pub mod config_writes;
pub mod copy_requests;
pub mod dedicated_offsets;
pub mod delegated_writes;
pub mod departures;
pub mod destinations;
pub mod expected_topics;
pub mod failure_records;
pub mod fencing;
mod float_keys;
pub mod fold;
mod folded_config;
pub mod isolation;
mod lease_appender;
pub mod liveness;
mod misplaced;
pub mod notices;
pub mod offset_fences;
pub mod offset_file;
pub mod offset_moves;
pub mod offset_records;
pub mod offset_store;
pub mod placement;
pub mod records;
pub mod replays;
pub mod savepoints;
mod shared_map;
pub mod sink_positions;
pub mod status_records;
pub mod status_store;
pub mod table_notes;
pub mod topic_classifier;
pub mod topic_log;
pub mod topics;
mod unconfirmed_writes;
pub mod warn_limit;
pub mod write_lease;
mod write_lock_queue;

pub use cluster_state::ClusterState;
pub use records::RecordError;

#[cfg(test)]
mod tests;
