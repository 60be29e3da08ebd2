//! Implements the JDBC source, which turns new and changed rows into records. It replaces Confluent's and Aiven's
//! `JdbcSourceConnector`.
//!
//! The connector lists the tables and distributes them among tasks. A task queries each of its tables for rows after
//! the last row that it read, using an incrementing column, a timestamp column or both. Class names, settings, topics,
//! records and offsets match Java's connectors, so either implementation can resume from the other's offsets.
//!
//! `docs/plugins/jdbc-source.md` lists the differences. The main difference is that on PostgreSQL, rows from
//! transactions that commit late are not skipped; see the `late_commits` module.

mod clock;
mod columns;
mod connection_test;
mod connector;
mod cursor;
mod definition;
mod escapes;
mod health;
mod lag;
mod late_commits;
mod monitored_tables;
mod newest;
mod offsets;
mod other_tables;
mod query;
mod reader;
mod selection;
mod settings;
mod shared_topics;
mod task;
#[cfg(all(test, feature = "sqlite"))]
mod tests;
mod uncommitted;
mod user_query;

use connect_api::Plugin;

pub use connector::JdbcSourceConnector;
pub use task::JdbcSourceTask;

/// The plugin with Confluent's class names.
pub const CONFLUENT: Plugin =
    plugin("io.confluent.connect.jdbc.JdbcSourceConnector", "io.confluent.connect.jdbc.source.JdbcSourceTask");
/// The plugin with Aiven's class names.
pub const AIVEN: Plugin = plugin(definition::AIVEN_CLASS, "io.aiven.connect.jdbc.source.JdbcSourceTask");

const fn plugin(class: &'static str, task_class: &'static str) -> Plugin {
    Plugin::source(class, || Box::<JdbcSourceConnector>::default(), task_class, || Box::<JdbcSourceTask>::default())
}
