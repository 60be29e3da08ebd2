//! A target in memory, whose sink leaves all decisions to a [`Replica`].

mod reader;

use std::collections::BTreeMap;

use connect_api::sink::Offsets;
use connect_api::{
    Plugin, Props, Result, SinkRecord, SinkTask, SinkTaskContext, Struct, TopicPartition, Value, async_trait,
};
use connect_copy::settings::Recommended;
use connect_copy::{CopyConnector, CopySource, CopyTarget, Endpoint, OpenTarget, ReplicationDatabase, UrlForm};
use connect_positions::memory::MemoryStore;
use connect_positions::{Replica, Settings};
use parking_lot::Mutex;

use super::memory::{self, MemoryConnector, URL};
use super::{Database, TABLE, TargetDatabase};

pub(super) const PLUGIN: Plugin = Plugin::sink(
    "test.MemorySinkConnector",
    || Box::<MemoryConnector>::default(),
    "test.MemorySinkTask",
    || Box::<MemorySinkTask>::default(),
);

fn store(url: &str) -> MemoryStore {
    static STORES: Mutex<BTreeMap<String, MemoryStore>> = Mutex::new(BTreeMap::new());

    STORES.lock().entry(url.to_owned()).or_default().clone()
}

pub(super) struct MemoryTarget;

impl CopyConnector for MemoryTarget {
    fn title(&self) -> &'static str {
        "the sink in memory"
    }

    fn classes(&self) -> &[&'static str] {
        &[PLUGIN.class]
    }

    fn url_forms(&self) -> Vec<UrlForm> {
        vec![memory::URL_FORM]
    }

    fn recommended(&self) -> Recommended {
        Recommended::sink()
    }

    fn identity_settings(&self) -> &'static [&'static str] {
        &[URL]
    }
}

impl CopyTarget for MemoryTarget {
    fn endpoint(
        &self,
        database: &ReplicationDatabase,
        _source: &dyn CopySource,
    ) -> std::result::Result<Endpoint, String> {
        Ok(memory::endpoint(database))
    }

    fn reader(&self) -> Option<OpenTarget> {
        Some(|props| Ok(Box::new(reader::Reader(store(&props[URL])))))
    }
}

#[derive(Default)]
struct MemorySinkTask {
    context: SinkTaskContext,
    replica: Option<Replica<MemoryStore>>,
}

impl MemorySinkTask {
    fn replica(&mut self) -> &mut Replica<MemoryStore> {
        self.replica.as_mut().expect("the task has started")
    }
}

#[async_trait]
impl SinkTask for MemorySinkTask {
    async fn initialize(&mut self, context: SinkTaskContext) -> Result<()> {
        self.context = context;
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        self.replica = Some(Replica::new(self.context.clone(), Settings::new(&props["name"]), store(&props[URL])));
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.replica().open(partitions).await
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.replica().put(records).await
    }

    async fn pre_commit(&mut self, offsets: &Offsets) -> Result<Offsets> {
        self.replica().pre_commit(offsets).await
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.replica().close(partitions);
        Ok(())
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

pub(super) fn create() -> impl TargetDatabase {
    Tables { url: memory::new_url() }
}

struct Tables {
    url: String,
}

impl Tables {
    fn edit(&self, change: impl FnOnce(&mut Vec<(Value, Struct)>)) {
        change(&mut store(&self.url).lock().tables.get_mut(TABLE).unwrap().rows);
    }
}

impl Database for Tables {
    fn url(&self) -> String {
        self.url.clone()
    }

    /// Takes the schemas from an existing row.
    fn insert(&self, id: i64, note: &str) {
        self.edit(|rows| {
            let (Value::Struct(key), row) = &rows[0] else { panic!("the table has no key") };

            let key = Struct::from_values(key.schema().clone(), vec![id.into()]).unwrap();
            let row = Struct::from_values(row.schema().clone(), vec![id.into(), note.into()]).unwrap();
            rows.push((key.into(), row));
        });
    }

    fn update(&self, id: i64, note: &str) {
        self.edit(|rows| rows.iter_mut().find(|(_, row)| id_of(row) == id).unwrap().1.put("note", note).unwrap());
    }

    fn delete(&self, id: i64) {
        self.edit(|rows| rows.retain(|(_, row)| id_of(row) != id));
    }
}

impl TargetDatabase for Tables {
    fn rows(&self) -> Vec<String> {
        let mut rows = store(&self.url).lock().tables.get(TABLE).cloned().unwrap_or_default().rows;
        rows.sort_by_key(|(_, row)| id_of(row));

        rows.iter().map(|(_, row)| format!("{}={}", id_of(row), row.get("note").unwrap())).collect()
    }

    fn drop_table(&self) {
        store(&self.url).lock().tables.remove(TABLE).unwrap();
    }
}

fn id_of(row: &Struct) -> i64 {
    row.get("id").and_then(Value::as_i64).unwrap()
}
