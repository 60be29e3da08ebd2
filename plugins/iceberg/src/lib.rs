//! Keeps Iceberg tables equal to the tables of a database. `docs/internals/iceberg.md` explains the design.

mod catalog;
mod columns;
mod connection_test;
mod connector;
mod copy;
mod error;
mod files;
mod names;
mod ownership;
mod position;
mod settings;
mod sink;
mod snapshot;
mod spelling;
mod storage;
mod upkeep;
mod verification;

pub use connector::PLUGIN;
pub use copy::IcebergTarget;
