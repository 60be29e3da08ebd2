//! Implements the command line: argument parsing, and one module for each subcommand.

mod connector_file;
pub mod dlq;
mod doctor;
pub mod evict;
pub mod hand_back;
#[cfg(feature = "mirror")]
mod mirror;
mod plugin_project;
pub mod plugin_table;
mod plugins;
pub(crate) mod program;
pub mod quickstart;
mod route;
pub mod standalone;
pub mod topics;
pub mod transform;
