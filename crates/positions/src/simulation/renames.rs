//! Renames, swaps and drops tables while the sink reads their topics in any order, and loses its connection.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::tables::WANTED_COPY_PREFIX;
use connect_api::{HealthReporter, Record, TopicPartition, Value};
use connect_change_events::shape::{QualifiedName, Rename};
use connect_change_events::{CopyMarker, Phase, ShapeEvent, Stamper, TableShape};
use fastrand::Rng;

use super::sink::{Log, Task, Topics};
use super::source::event;
use crate::Settings;
use crate::memory::MemoryStore;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

struct World {
    stamper: Stamper,
    clock: i64,
    /// The ID and the number of rows of each table in the source.
    tables: BTreeMap<&'static str, (i64, usize)>,
    unsent: BTreeMap<&'static str, Vec<Record>>,
    topics: Topics,
    target: MemoryStore,
    health: HealthReporter,
}

impl World {
    fn new() -> World {
        World {
            stamper: Stamper::new(1, Phase::Current, false),
            clock: 0,
            tables: BTreeMap::new(),
            unsent: BTreeMap::new(),
            topics: NAMES.map(|name| (TopicPartition::new(name, 0), Log::default())).into(),
            target: MemoryStore::default(),
            health: HealthReporter::default(),
        }
    }

    fn send(&mut self, name: &'static str, mut record: Record) {
        self.clock += 1;
        self.stamper.stamp(&mut record, name, None);
        self.unsent.entry(name).or_default().push(record);
    }

    fn define(&mut self, name: &'static str, subject: ShapeEvent) {
        let mut record = event(name, "s", None, None);

        subject.attach(&mut record);
        self.send(name, record);
    }

    fn state(&mut self, name: &'static str, renamed: Option<Rename>) {
        let shape = Box::new(TableShape { id: self.tables[name].0.to_string(), ..TableShape::default() });

        self.define(name, ShapeEvent::Stated { shape, renamed, precedes_copy: false });
    }

    fn insert(&mut self, name: &'static str) {
        let (id, rows) = self.tables.entry(name).or_insert((self.clock, 0));
        let row = [*id, 0, 0];
        *rows += 1;

        self.state(name, None);
        self.send(name, event(name, "c", None, Some(row)));
    }

    fn drop_table(&mut self, name: &'static str) {
        if let Some((id, _)) = self.tables.remove(name) {
            self.define(name, ShapeEvent::Dropped { table_id: id.to_string() });
        }
    }

    /// If only one of the tables exists, this is a rename.
    fn swap(&mut self, one: &'static str, other: &'static str) {
        let mut arrivals = Vec::new();

        for (from, to) in [(one, other), (other, one)] {
            let Some(table) = self.tables.remove(from) else { continue };
            let id = self.clock.to_string();

            self.define(from, ShapeEvent::Renamed { table_id: table.0.to_string(), rename_id: id.clone() });
            arrivals.push((to, table, Rename { id, from: QualifiedName { name: from.into(), ..Default::default() } }));
        }

        for (name, table, rename) in arrivals {
            self.tables.insert(name, table);
            self.state(name, Some(rename));
        }
    }

    fn copy(&mut self, name: &'static str) {
        let (id, rows) = self.tables[name];
        let copy_id = self.clock.to_string();

        self.send_marker(name, CopyMarker::Begin(copy_id.clone()));
        for _ in 0..rows {
            self.send(name, event(name, "r", None, Some([id, 0, 0])));
        }
        self.send_marker(name, CopyMarker::End(copy_id));
    }

    fn send_marker(&mut self, name: &'static str, marker: CopyMarker) {
        let mut record = event(name, "s", None, None);

        marker.attach(&mut record);
        self.send(name, record);
    }

    fn deliver(&mut self, name: &'static str) {
        let log = self.topics.get_mut(&TopicPartition::new(name, 0)).unwrap();

        log.records.extend(self.unsent.remove(name).unwrap_or_default());
    }

    async fn start_sink(&self, follows_shapes: bool) -> Task {
        let settings = Settings { follows_shapes, ..Settings::new("sink") };

        Task::start(&settings, &self.topics, &self.target, &self.health).await
    }

    async fn put(&self, sink: &mut Task, messages: i64) {
        let batch = sink.read(&self.topics, 5);

        sink.put(&batch, messages).await;
        tokio::time::advance(Duration::from_secs(1)).await;
    }

    async fn settle(&mut self, sink: &mut Task, names: &[&'static str]) {
        names.iter().for_each(|name| self.deliver(name));

        for _ in 0..150 {
            self.put(sink, i64::MAX).await;
        }
    }

    fn target_names(&self) -> Vec<String> {
        self.target.lock().tables.keys().cloned().collect()
    }

    /// Returns the identity of a table in the target, and for each row the ID of its source table.
    fn target_table(&self, name: &str) -> (u64, Vec<Value>) {
        let table = self.target.lock().tables[name].clone();

        (table.identity, table.rows.iter().map(|row| row.1.values()[0].clone()).collect())
    }

    fn marked(&self) -> Vec<String> {
        self.health.tables().marks().into_iter().map(|mark| mark.0).collect()
    }

    async fn requests(&self) -> usize {
        self.health.tables().memos().await.unwrap().keys().filter(|key| key.starts_with(WANTED_COPY_PREFIX)).count()
    }
}

#[tokio::test(start_paused = true)]
async fn tables_follow_their_names_without_a_copy() {
    for seed in 0..40 {
        let mut random = Rng::with_seed(seed);
        let mut world = World::new();
        let mut sink = world.start_sink(true).await;

        for _ in 0..100 {
            let mut names = NAMES;
            random.shuffle(&mut names);

            match random.u8(..20) {
                0 => sink = world.start_sink(true).await,
                1 => world.drop_table(names[0]),
                2..4 => world.swap(names[0], names[1]),
                4..8 => world.insert(names[0]),
                8..12 => world.deliver(names[0]),
                12.. => world.put(&mut sink, random.i64(0..40)).await,
            }
        }
        world.settle(&mut sink, &NAMES).await;

        assert_eq!(world.health.tables().marks(), [], "seed {seed}");
        assert_eq!(world.requests().await, 0, "seed {seed}");
        assert_eq!(world.target_names(), Vec::from_iter(world.tables.keys().copied()), "seed {seed}");
        assert_eq!(world.target_names(), Vec::from_iter(world.health.tables().report().into_keys()), "seed {seed}");

        for (name, (id, count)) in &world.tables {
            let ids: Vec<_> =
                world.target.lock().tables[*name].rows.iter().map(|row| row.1.values()[0].clone()).collect();
            assert_eq!(ids, vec![(*id).into(); *count], "seed {seed}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn table_is_copied_if_its_old_topic_stops_before_the_rename() {
    let mut world = World::new();
    let mut sink = world.start_sink(true).await;

    world.insert("a");
    world.swap("a", "b");
    world.settle(&mut sink, &["b"]).await;
    assert_eq!(world.marked(), ["b"]);
    assert_eq!(world.requests().await, 1);

    world.settle(&mut sink, &["a"]).await;
    assert_eq!(world.target_names(), ["b"]);
}

#[tokio::test(start_paused = true)]
async fn parked_table_is_dropped_if_no_shape_claims_it() {
    let mut world = World::new();
    let mut sink = world.start_sink(true).await;

    world.insert("a");
    world.swap("a", "b");
    world.unsent.remove("b");
    world.swap("b", "c");
    world.settle(&mut sink, &NAMES).await;

    assert_eq!(world.target_names(), ["c"]);
    assert_eq!(world.marked(), ["c"]);
}

#[tokio::test(start_paused = true)]
async fn sink_that_may_not_follow_names_both_tables() {
    let mut world = World::new();
    let mut sink = world.start_sink(false).await;

    world.insert("a");
    world.swap("a", "b");
    world.settle(&mut sink, &NAMES).await;

    assert_eq!(world.target_names(), ["a", "b"]);
    assert_eq!(world.marked(), ["a", "b"]);
    assert_eq!(world.requests().await, 1);
}

#[tokio::test(start_paused = true)]
async fn table_that_had_rows_is_not_dropped() {
    let mut world = World::new();
    let mut sink = world.start_sink(true).await;

    world.insert("a");
    world.settle(&mut sink, &NAMES).await;

    let table = world.target.lock().tables["a"].clone();
    world.target.lock().tables.insert("b".to_owned(), table);

    world.insert("b");
    world.drop_table("a");
    world.drop_table("b");
    world.settle(&mut sink, &NAMES).await;

    assert_eq!(world.target_names(), ["b"]);
    assert_eq!(world.target_table("b").1.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn reused_name_keeps_its_table_until_a_copy_replaces_the_rows() {
    for is_stated_late in [false, true] {
        let mut world = World::new();
        world.target.lock().keeps_reused_names = true;
        let mut sink = world.start_sink(true).await;

        world.insert("a");
        world.insert("b");
        world.settle(&mut sink, &NAMES).await;
        let before = world.target_table("a");

        world.swap("a", "c");
        if is_stated_late {
            world.deliver("a");
            for _ in 0..10 {
                world.put(&mut sink, i64::MAX).await;
            }
        }

        world.swap("b", "a");
        world.insert("a");
        world.settle(&mut sink, &NAMES).await;

        assert_eq!(world.target_table("a"), before);
        assert_eq!(world.target_names(), ["a", "c"]);
        assert_eq!(world.marked(), ["a", "c"]);

        world.copy("a");
        world.insert("a");
        world.settle(&mut sink, &NAMES).await;

        assert_eq!(world.target_table("a"), (before.0, vec![world.tables["a"].0.into(); 3]));
        assert_eq!(world.marked(), ["c"]);
    }
}

#[tokio::test(start_paused = true)]
async fn table_that_is_dropped_and_created_again_is_kept_until_its_copy() {
    let mut world = World::new();
    world.target.lock().keeps_reused_names = true;
    let mut sink = world.start_sink(true).await;

    world.insert("a");
    world.settle(&mut sink, &NAMES).await;
    let before = world.target_table("a");

    for _ in 0..2 {
        world.drop_table("a");
        world.insert("a");
        world.settle(&mut sink, &NAMES).await;

        assert_eq!(world.target_table("a"), before);
    }

    world.copy("a");
    world.settle(&mut sink, &NAMES).await;

    assert_eq!(world.target_table("a"), (before.0, vec![world.tables["a"].0.into()]));
    assert_eq!(world.health.tables().marks(), []);
}

#[tokio::test(start_paused = true)]
async fn name_that_is_not_reused_loses_its_table() {
    let mut world = World::new();
    world.target.lock().keeps_reused_names = true;
    let mut sink = world.start_sink(true).await;

    world.insert("a");
    world.insert("b");
    world.settle(&mut sink, &NAMES).await;
    let before = world.target_table("a");

    world.swap("a", "c");
    world.drop_table("b");
    world.settle(&mut sink, &NAMES).await;

    assert_eq!(world.target_names(), ["c"]);
    assert_eq!(world.target_table("c"), before);
    assert_eq!(world.requests().await, 0);
}
