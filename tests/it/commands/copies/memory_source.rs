//! A source in memory. Its database is the log of one table's changes.

mod events;
mod reader;
mod task;

use std::collections::BTreeMap;

use connect_api::{Plugin, Props};
use connect_copy::settings::Recommended;
use connect_copy::{CopyConnector, CopySource, Endpoint, OpenSource, ReplicationDatabase, UrlForm};
use parking_lot::Mutex;

use super::memory::{self, MemoryConnector, URL};
use super::{Database, SourceDatabase};

pub(super) const PLUGIN: Plugin = Plugin::source(
    "test.MemorySourceConnector",
    || Box::<MemoryConnector>::default(),
    "test.MemorySourceTask",
    || Box::<task::MemorySourceTask>::default(),
);

const QUALIFIED_TABLE: &str = "main.orders";

/// The offset's field with the number of changes that have been sent. It is missing during the snapshot.
const SENT: &str = "sent";

/// The log of each database, by its URL.
static LOGS: Mutex<BTreeMap<String, Vec<Change>>> = Mutex::new(BTreeMap::new());

pub(super) struct MemorySource;

impl CopyConnector for MemorySource {
    fn title(&self) -> &'static str {
        "the source in memory"
    }

    fn classes(&self) -> &[&'static str] {
        &[PLUGIN.class]
    }

    fn url_forms(&self) -> Vec<UrlForm> {
        vec![memory::URL_FORM]
    }

    fn recommended(&self) -> Recommended {
        Recommended::source()
    }

    fn identity_settings(&self) -> &'static [&'static str] {
        &[URL]
    }
}

impl CopySource for MemorySource {
    fn endpoint(&self, database: &ReplicationDatabase) -> Result<Endpoint, String> {
        Ok(memory::endpoint(database))
    }

    fn states_definitions(&self, _config: &Props) -> bool {
        true
    }

    fn states_positions(&self, _config: &Props) -> bool {
        true
    }

    fn copies_automatically(&self, _config: &Props) -> bool {
        true
    }

    fn reader(&self) -> Option<OpenSource> {
        Some(|props, _memos| Ok(Box::new(reader::Reader::new(props))))
    }
}

#[derive(Clone)]
struct Change {
    /// Debezium's code, such as `u`.
    operation: &'static str,
    id: i64,
    /// `None` for a delete.
    note: Option<String>,
}

fn read_log(props: &Props) -> Vec<Change> {
    LOGS.lock()[&props[URL]].clone()
}

/// Returns the rows that exist after these changes, as a snapshot reads them.
fn snapshot(log: &[Change]) -> impl Iterator<Item = Change> {
    let latest: BTreeMap<i64, &Change> = log.iter().map(|change| (change.id, change)).collect();

    latest.into_values().filter(|it| it.note.is_some()).map(|it| Change { operation: "r", ..it.clone() })
}

pub(super) fn create() -> impl SourceDatabase {
    Log { url: memory::new_url() }
}

struct Log {
    url: String,
}

impl Log {
    fn append(&self, operation: &'static str, id: i64, note: Option<&str>) {
        LOGS.lock().get_mut(&self.url).unwrap().push(Change { operation, id, note: note.map(str::to_owned) });
    }
}

impl Database for Log {
    fn url(&self) -> String {
        self.url.clone()
    }

    fn insert(&self, id: i64, note: &str) {
        self.append("c", id, Some(note));
    }

    fn update(&self, id: i64, note: &str) {
        self.append("u", id, Some(note));
    }

    fn delete(&self, id: i64) {
        self.append("d", id, None);
    }
}

impl SourceDatabase for Log {
    fn create_table(&self) -> String {
        LOGS.lock().insert(self.url(), Vec::new());

        QUALIFIED_TABLE.to_owned()
    }
}
