//! Provides a directory for Iceberg tables, which PyIceberg reads and changes independently of the sink.

mod comparison;

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use parking_lot::Mutex;
use serde_json::json;
use tempfile::TempDir;

use super::object_stores::install;

/// An option of `replicate`, without which a change takes a minute to become visible.
pub const FREQUENT_COMMITS: &str = "--sink-setting=iceberg.control.commit.interval-ms=500";

/// An option of `copy`, with which the tables can be compared by the names that they have in the source.
pub const SOURCE_NAMES: &str = "--sink-setting=iceberg.tables.lowercase-names=false";

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/object-stores/lake.py");

/// Its methods block, and take the names of tables without their namespace.
pub struct Lake {
    pub path: PathBuf,
    /// One process serves all requests, because importing PyIceberg takes a second.
    python: Mutex<Child>,
    _parent: TempDir,
}

impl Lake {
    pub fn create() -> Lake {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("lake");

        // Isolated mode caches bytecode, whatever the environment says.
        let mut python = Command::new(install("pyiceberg").join("bin/python"));
        python.args(["-I", SCRIPT]).arg(&path).stdin(Stdio::piped()).stdout(Stdio::piped());

        Lake { path, python: Mutex::new(python.spawn().unwrap()), _parent: parent }
    }

    pub fn url(&self) -> String {
        format!("iceberg:{}", self.path.display())
    }

    /// Runs statements in SQLite's dialect, and returns a line of `|`-separated values for each row. A write replaces
    /// all files of its table, whose columns must be integers or strings.
    pub fn execute(&self, sql: &str) -> Result<String, String> {
        self.request(&["execute", sql])
    }

    /// Returns a line `TABLE|COLUMN` for each column.
    pub fn columns(&self) -> Result<String, String> {
        self.request(&["columns"])
    }

    /// Returns the ID of the current snapshot.
    pub fn snapshot(&self, table: &str) -> String {
        self.request(&["snapshot", table]).unwrap()
    }

    pub fn roll_back(&self, table: &str, snapshot: &str) {
        self.request(&["roll_back", table, snapshot]).unwrap();
    }

    fn request(&self, request: &[&str]) -> Result<String, String> {
        let mut python = self.python.lock();
        writeln!(python.stdin.as_mut().unwrap(), "{}", json!(request)).unwrap();

        let mut response = String::new();
        BufReader::new(python.stdout.as_mut().unwrap()).read_line(&mut response).unwrap();

        serde_json::from_str(&response).unwrap_or_else(|error| panic!("PyIceberg crashed on {request:?}: {error}"))
    }
}

impl Drop for Lake {
    fn drop(&mut self) {
        // This closes the script's input, which ends it.
        _ = self.python.get_mut().wait();
    }
}
