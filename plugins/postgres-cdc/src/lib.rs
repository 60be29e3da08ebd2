//! Implements change data capture (CDC) for PostgreSQL, compatible with Debezium.
//!
//! [`stream`] reads committed changes over logical replication, as [`Tuple`]s of a [`Relation`] in PostgreSQL's text
//! format. [`records`] converts them to Debezium change events. [`connector`] is the plugin that combines the two.

pub mod connector;
mod copy;
pub mod records;
pub mod stream;
mod table;

pub use copy::PostgresSource;
pub use table::{Column, ColumnDetails, Datum, Relation, ReplicaIdentity, Tuple, TypeKind};

/// The plugins that this crate provides.
pub const PLUGINS: &[connect_api::Plugin] = &[connector::PLUGIN];
