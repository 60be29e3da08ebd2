//! Tests for the object store sink in worker processes, against a local directory, S3 servers, Azurite and HDFS.
//!
//! `CONNECT_NODE_KILL_SEED` reproduces the kill timing of an earlier run as closely as possible.

mod archive;
mod crashes;
mod destination;
mod errors;
mod files;
#[cfg(feature = "slow-tests")]
mod freezes;
mod migration;
#[cfg(feature = "slow-tests")]
mod readers;
#[cfg(feature = "slow-tests")]
mod tutorial;
