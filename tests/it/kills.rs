//! Workers that are killed, brokers that go away: what must not be lost, and what may come twice.
//!
//! Figures of a run are printed; see them with `--nocapture`. `CONNECT_NODE_KILL_SEED` repeats the moments of an
//! earlier run, as far as that is possible, and `CONNECT_NODE_BIN` names another executable.

pub mod actors;
mod broker;
mod databases;
mod dead_letters;
mod exactly_once;
mod failpoints;
mod mariadb;
mod moves;
pub mod oracle;
mod pruning;
mod refusals;
mod replays;
mod signals;
mod transfer;
