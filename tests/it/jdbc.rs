//! Tests for the JDBC connectors in running workers, against SQLite files and real PostgreSQL and MariaDB servers.

mod change_events;
mod connection_test;
#[cfg(feature = "slow-tests")]
mod dead_connections;
mod health;
mod mariadb;
pub(crate) mod reports;
mod sink;
mod source;
#[cfg(feature = "slow-tests")]
mod tls;
#[cfg(feature = "slow-tests")]
mod tutorial;
mod types;
