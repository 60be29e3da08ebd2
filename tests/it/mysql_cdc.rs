//! Tests the source for MySQL and MariaDB against a real server. `CONNECT_NODE_TEST_MYSQL` names a `mysqld` to use
//! instead of Debian's MariaDB.

#[cfg(feature = "slow-tests")]
mod alterations;
#[cfg(feature = "slow-tests")]
mod cascades;
#[cfg(feature = "slow-tests")]
mod catalog_checks;
#[cfg(feature = "slow-tests")]
mod dates;
#[cfg(feature = "slow-tests")]
mod debezium;
mod defaults;
pub(crate) mod fixture;
mod hiding_rules;
#[cfg(feature = "slow-tests")]
mod log;
#[cfg(feature = "slow-tests")]
mod logins;
#[cfg(feature = "slow-tests")]
mod operations;
#[cfg(feature = "slow-tests")]
mod partitions;
#[cfg(feature = "slow-tests")]
mod random_changes;
#[cfg(feature = "slow-tests")]
mod records;
#[cfg(feature = "slow-tests")]
mod replicas;
#[cfg(feature = "slow-tests")]
mod snapshots;
#[cfg(feature = "slow-tests")]
mod targets;
mod truncations;
#[cfg(feature = "slow-tests")]
mod types;
#[cfg(feature = "slow-tests")]
mod verification;
