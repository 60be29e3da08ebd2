//! Tests that kill workers and stop brokers, then check that no data is lost and that only the expected records are
//! duplicated.
//!
//! Run with `--nocapture` to see statistics. `CONNECT_NODE_KILL_SEED` reproduces the kill timing of an earlier run as
//! closely as possible, and `CONNECT_NODE_BIN` selects another executable.

pub mod actors;
#[cfg(feature = "slow-tests")]
mod broker;
#[cfg(feature = "slow-tests")]
mod dead_letters;
#[cfg(feature = "slow-tests")]
mod exactly_once;
mod failpoints;
#[cfg(feature = "slow-tests")]
mod mariadb;
#[cfg(feature = "slow-tests")]
mod offset_changes;
pub mod oracle;
#[cfg(feature = "slow-tests")]
mod postgres;
mod pruning;
#[cfg(feature = "slow-tests")]
mod replays;
mod signals;
mod startup_errors;
pub mod transfer;
