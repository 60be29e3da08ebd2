//! A small Kafka client with which MirrorMaker copies whole record batches.
//!
//! The [`Client`] fetches partitions from the *source* cluster, and writes their batches to the *target* cluster as an
//! idempotent producer. Most batches only get a new header, so their records are never decompressed. The client stores
//! no offsets: it reports what the target has acknowledged as [`Event`]s.
//!
//! * `batch` reads, rebuilds, splits and merges batches.
//! * `engine` decides which requests to send and what each response means. It does no I/O, and is given the time.
//! * `protocol` encodes and decodes the messages.
//! * `client` runs the engine over `connection`s, which use `tls` and `sasl`.

mod batch;
mod client;
mod connection;
mod engine;
mod event;
#[doc(hidden)]
pub mod fuzzing;
mod memory;
mod protocol;
mod sasl;
mod settings;
mod tls;

pub use batch::{Batch, Record};
pub use client::{Client, Controls};
pub use engine::{CopiedPartition, Permission, Start};
pub use event::{Event, Failure, Obstacle, Position};
pub use sasl::{Token, TokenSource};
pub use settings::{ClusterCheck, Properties, SocketObserver, SourceSettings, TargetSettings};
