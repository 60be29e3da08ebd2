//! Tests that kill workers and stop brokers, then check that no data is lost and that only the expected records are
//! duplicated.
//!
//! Run with `--nocapture` to see statistics. `CONNECT_NODE_KILL_SEED` reproduces the kill timing of an earlier run as
//! closely as possible, and `CONNECT_NODE_BIN` selects another executable.

pub mod actors;
mod broker;
mod dead_letters;
mod exactly_once;
mod failpoints;
mod mariadb;
mod offset_changes;
pub mod oracle;
mod postgres;
mod pruning;
mod replays;
mod signals;
mod startup_errors;
pub mod transfer;
