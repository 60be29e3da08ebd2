//! Implements the source connector that captures changes to PostgreSQL tables. It replaces Debezium's
//! `PostgresConnector`.
//!
//! The task takes a consistent snapshot of the tables at one position (LSN) in the write-ahead log (WAL) and then
//! streams their changes from that LSN. The class name, settings, topics, records and offsets match Debezium's, so
//! either connector can resume from the other's offsets. `docs/plugins/postgres-cdc.md` lists the differences.
//!
//! | Module | Purpose |
//! |---|---|
//! | `plan` | compares the offset with the replication slot to decide how to start, and detects lost changes |
//! | `startup` | executes that plan: sets up the publication, replica identities, slot and sessions |
//! | `snapshot_tables`, `privileges`, `snapshot`, `altered` | take the initial snapshot, despite schema changes |
//! | `streaming`, `processor` | stream changes and convert them to records with offsets |
//! | `backfill` | finishes an interrupted snapshot, and copies tables again, while streaming continues |
//! | `scan` | reads a table in ranges of pages on several sessions, for the snapshot and the backfill |
//! | `incremental`, `chunk` | take incremental snapshots on request while streaming continues |
//! | `offset`, `dedup` | track the WAL position, and skip events of a resent transaction that are already in Kafka |
//! | `structure` | builds the shapes that a copy follows |
//! | `failover` | decides whether standbys get the slot |
//! | `replay` | verifies after a server restart that the WAL is still the one that the offset belongs to |
//! | `watch` | detects changes to the publication, and publishes new tables |
//! | `digest` | shows without stopping the stream that the catalog is unchanged |
//! | `split` | publishes the partitions of a copy's tables one by one |
//! | `insert_only` | publishes only the inserts and truncations of tables without a replica identity |
//! | `membership`, `write_safety` | define which tables are published, and which are safe to publish |
//! | `rule_check`, `ignored` | name the exclusions, masks and settings that have no effect |
//! | `lossy_columns` | finds the columns whose values the default formats cannot hold |
//! | `table_status`, `ledger` | list the tables, and mark those whose rows have changed without events |
//! | `commit_wait`, `reselect` | wait until a streamed commit is visible, and read the values that an update omits |
//! | `verification` | reads the tables for a comparison with their copies |
//! | `resources` | drops the slot and the publication of a deleted connector |
//! | `liveness` | detects connections that are open but dead |
//! | `flushed` | tracks the LSN up to which the server may recycle WAL |
//! | `lag`, `progress`, `health` | report replication lag, the progress of snapshots, and outages |
//! | `monitor` | watches the WAL that the slot retains, also while no task runs |
//! | `connection_test`, `reader_mark` | check a configuration against the server before it is saved |
//!
//! The task confirms an LSN to the server only after the corresponding offset is durable (committed). Offsets are also
//! committed when the WAL contains no captured changes ([`SourceTask::reached`]), so that the server does not retain
//! WAL forever. As a result, the replication slot is never ahead of the offset unless another client has recreated or
//! advanced it.
//!
//! [`SourceTask::reached`]: connect_api::SourceTask::reached

mod altered;
mod backfill;
mod catalog;
mod chunk;
mod commit_wait;
mod connection_test;
mod copy;
mod dedup;
mod definition;
mod digest;
mod failover;
mod filter;
mod flushed;
mod health;
mod identity;
mod ignored;
mod incremental;
mod insert_only;
mod lag;
mod ledger;
mod liveness;
mod lossy_columns;
mod membership;
mod monitor;
mod moving;
mod offset;
mod operations;
mod partitions;
mod plan;
mod plugin;
mod privileges;
mod processor;
mod progress;
mod publication;
mod read_through;
mod reader_mark;
mod replay;
mod reselect;
mod resources;
mod rule_check;
mod scan;
mod server;
mod session;
mod settings;
mod snapshot;
mod snapshot_tables;
mod split;
mod standby;
mod startup;
mod streaming;
mod structure;
mod table_status;
mod task;
mod unsupported;
mod verification;
mod watch;
mod write_safety;

use connect_api::Plugin;

pub use monitor::SlotMonitor;
pub(crate) use moving::open_mover;
#[doc(hidden)]
pub use offset::decode_key;
pub use plugin::PostgresConnector;
pub(crate) use resources::{drop_statements, slot_conflict};
#[doc(hidden)]
pub use settings::NULL_REMEDY;
pub(crate) use split::publications::split_publication_names;
pub use task::PostgresConnectorTask;
pub use verification::verification_source;

/// The plugin, registered under Debezium's class names.
pub const PLUGIN: Plugin = Plugin::source(
    "io.debezium.connector.postgresql.PostgresConnector",
    || Box::<PostgresConnector>::default(),
    "io.debezium.connector.postgresql.PostgresConnectorTask",
    || Box::<PostgresConnectorTask>::default(),
);
