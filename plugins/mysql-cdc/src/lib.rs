//! Captures the changes of MySQL and MariaDB. `docs/internals/mysql-cdc.md` has the design.

mod catalog;
mod connection_test;
mod connector;
mod copy;
mod decode;
mod engine;
mod ledger;
mod log;
mod monitor;
mod moving;
mod offset;
mod reader;
mod records;
mod session;
mod settings;
mod statement;
mod table;
mod task;
mod values;
mod verification;

use connect_capture::hex;
pub use connector::PLUGIN;
pub use copy::MySqlSource;
