//! The subcommands that operate a cluster over REST, and the parts that they share.
//!
//! A command is a module with an `Arguments` struct and a `run` function, listed in [`Command`]. It gets a client from
//! its [`Connection`] options, and writes only through a [`Console`], which prints control characters as text. Its
//! result selects the exit code: see [`report`].

mod advice;
mod apply;
mod cluster;
mod command;
mod completions;
mod connection;
mod connection_test;
mod contexts;
mod copies;
mod describe;
pub mod doctor;
mod edit;
mod exit;
mod export;
pub mod format;
mod history;
mod lifecycle;
mod list;
mod log_level;
mod logs;
pub mod migration;
pub mod names;
mod offsets;
mod output;
mod parallel;
mod placement;
mod private_file;
mod promote;
mod replicate;
mod rollback;
#[cfg(test)]
mod samples;
mod secret_input;
mod set;
mod snapshot;
mod status;
mod suggestions;
mod tables;
mod tap;
#[cfg(test)]
mod tests;
mod token;
mod top;
mod verify;
mod view;
pub mod wait;
mod yaml;

pub use apply::files::{has_yaml_name, read_yaml_connector};
pub use cluster::explain_old_release;
pub use command::Command;
pub use connection::Connection;
pub use exit::{ProblemsFound, UsageError, report};
pub use output::{Console, Line, Progress, Style, Table, escape, escape_json};
pub use suggestions::with_suggestion;
pub use view::TARGET_STEP;
