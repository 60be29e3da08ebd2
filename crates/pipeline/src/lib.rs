//! Implements the data plane, which moves records between tasks and Kafka. It contains the runners (the loops that each
//! drive one source or sink task) and the data structures that decide which offsets may be committed. This crate does
//! not depend on the actors that supervise the runners.
//!
//! The stages of a source are poll, transform, convert, send, acknowledge, offset write and upstream commit (telling
//! the task that its offsets are durable). The stages of a sink are read, convert, transform, put, flush and commit.
//! Every stage works on whole batches: there is no per-record message, lock or wait.
//!
//! Per-record loops are non-generic functions marked `#[inline(never)]`, so they are compiled here and not as part of a
//! runner's future, which is compiled by the crate that polls it.

mod blocks;
mod chain_settings;
mod commit_timer;
mod control;
mod convert;
mod delivery;
mod errors;
mod failure;
mod grid;
mod hooks;
mod lag;
mod offset_reader;
mod oldest_records;
mod outbox;
mod outgoing;
mod partition_gate;
mod phase;
mod phase_cell;
mod raw;
mod record_error;
mod remote_chain;
mod replay;
mod sink;
mod source;
mod stall;
mod submitted_records;
mod task_acks;
mod task_partitions;
#[cfg(test)]
mod test_converters;
mod topic_creation;
mod topic_filter;
mod topic_pattern;
mod topic_tracker;
mod transaction;
mod transaction_init;
mod transform_chain;
mod truncations;
mod yielding;

pub use blocks::BlockRows;
pub use chain_settings::{NamedPlugin, StepSettings};
pub use commit_timer::CommitTimer;
pub use control::{CommitSignal, Control, Directive, Report};
pub use convert::{Converters, SinkConverter, SourceConverter, consumed_record};
pub use delivery::Delivery;
pub use errors::{
    BadRecordIsolation, DeadLetterHeaders, DeadLetterQueue, DeadLetterSettings, ErrorHandling, ErrorSettings,
    ReaderFactory, SkippedRecords, SkippedSummary, SourceDeadLetterQueue, StepClasses, is_outage,
};
pub use failure::Failure;
pub use hooks::{
    Acknowledgement, ConsumerHooks, HookSession, PartitionStrategy, Partitioning, ProducerHooks, RemoteHooks, SinkHooks,
};
pub use lag::{LagMonitor, MonitoredSink};
pub use offset_reader::WaitingOffsetReader;
pub use partition_gate::{CompressedFit, PartitionGate};
pub use phase::Phase;
pub use phase_cell::PhaseCell;
pub use record_error::{ChainStep, RecordError};
pub use remote_chain::{Chain, RejectedRecord, RemoteChain, RemoteError};
pub use replay::Replay;
pub use sink::{GroupSharing, OffsetReset, PackedPut, PutOutcome, PutTolerance, SinkSettings, SinkTaskRunner};
pub use source::{SourceTaskRunner, SourceThrottle, flush_offsets};
pub use stall::{Stall, StallCause, StallThresholds, stall};
pub use task_partitions::{PartitionSelector, TopicSubscription};
pub use topic_creation::TopicCreation;
pub use topic_filter::TopicFilter;
pub use topic_pattern::TopicPattern;
pub use topic_tracker::TopicTracker;
pub use transaction::TransactionBoundary;
pub use transaction_init::{InitTransactions, InitTransactionsError, InitTransactionsFuture};
pub use transform_chain::{ChainError, Finished, TransformChain};
pub use truncations::TruncationFilter;
