//! Takes away the embedded store, the sink's stored state, or a row of the target.

use connect_change_events::shape::ColumnShape;
use connect_change_events::{PartialTables, Phase, ShapeEvent, SourceId, Stamper, TableShape};

use super::source::KEYLESS;
use super::*;

impl World {
    /// Returns an equal copy in an embedded store, whose connectors have committed their offsets.
    async fn copied(seed: u64) -> World {
        let mut world = World::new(seed * 2, &[Retention]).await;

        world.commit().await;
        world.settle().await.unwrap();
        world.sink.commit(&mut world.topics).await;
        world
    }

    fn write(&mut self, count: usize) {
        (0..count).for_each(|_| self.database.write(&mut self.random));
    }

    /// Creates both connectors again, with empty topics that have this ID.
    async fn start_over(&mut self, id: u128) {
        self.topics.values_mut().for_each(|log| *log = Log { id, ..Log::default() });
        self.health = HealthReporter::default();
        self.database.committed = None;
        self.database.requests.clear();

        self.replace_source();
        self.commit_source();
        self.replace_sink().await;
    }
}

/// The restored topics may be shorter or longer than the sink's positions when it starts.
async fn restore_store(seed: u64) -> Result<(), String> {
    let mut world = World::copied(seed).await;
    let topics = world.topics.clone();
    let source_offset = world.database.committed.clone();

    world.write(20);
    world.settle().await?;

    // A replication slot does not go back with the store.
    world.topics = topics;
    if seed.is_multiple_of(2) {
        world.database.committed = source_offset;
    }
    world.replace_source();

    let changes = world.random.usize(..40);
    world.write(changes);
    for _ in 0..world.random.usize(..40) {
        world.run_source();
    }

    world.replace_sink().await;
    world.run_sink(seed as i64 % 8).await;
    world.settle().await
}

#[tokio::test(start_paused = true)]
async fn copy_ends_equal_after_its_store_is_restored() {
    for seed in 0..seeds() / 2 {
        assert_eq!(restore_store(seed).await, Ok(()), "seed {seed}");
    }

    REMOVED.set(Some(Rule::MarkAfterReusedOffset));
    let mut seed = 0;
    while restore_store(seed).await.is_ok() {
        seed += 1;
        assert!(seed < 100, "no history needs the check of offsets");
    }
}

#[tokio::test(start_paused = true)]
async fn reused_offset_is_found_by_the_time_of_a_record_without_a_stamp() {
    for (timestamp, is_marked) in [(1, false), (2, true)] {
        let topics = |timestamp| {
            let mut record = source::event(KEYED, "c", None, Some([1, 1, 1]));
            record.timestamp = Some(timestamp);

            let log = Log { id: EMBEDDED_TOPIC_ID, records: vec![record], ..Log::default() };
            Topics::from([(TopicPartition::new(KEYED, 0), log)])
        };
        let target = MemoryStore::default();
        let health = HealthReporter::default();

        for topics in [topics(1), topics(timestamp)] {
            let mut sink = sink::Task::start(&Settings::new("sink"), &topics, &target, &health).await;
            let batch = sink.read(&topics, 1);
            sink.put(&batch, i64::MAX).await;
        }

        assert_eq!(!health.tables().marks().is_empty(), is_marked);
    }
}

#[tokio::test(start_paused = true)]
async fn copy_ends_equal_after_its_store_is_lost() {
    for seed in 0..seeds() / 2 {
        let mut world = World::copied(seed).await;

        world.settings.follows_shapes = seed.is_multiple_of(2);
        world.target.lock().unique_column.take_if(|_| world.settings.follows_shapes);

        for store in [2, 3] {
            world.write(20);
            world.start_over(store << 64 | 1).await;

            assert_eq!(world.settle().await, Ok(()), "seed {seed}");
        }
    }
}

const NEW_STORE: u128 = 2 << 64 | 1;

impl World {
    /// Deletes the source's rows, starts over, and returns whether the target keeps them and waits.
    async fn keeps_rows(&mut self, topic_id: u128) -> bool {
        let rows = self.rows(KEYED);
        assert!(!rows.is_empty());

        for row in self.database.rows(KEYED) {
            self.database.delete(KEYED, row);
        }

        self.start_over(topic_id).await;
        self.exchange(100).await;

        let is_waiting = self.health.tables().status(KEYED).is_some_and(|it| it.state == TableState::Waiting);
        assert_eq!(self.rows(KEYED), if is_waiting { rows } else { Vec::new() });
        is_waiting
    }
}

#[tokio::test(start_paused = true)]
async fn rows_of_an_earlier_copy_are_removed_only_if_it_is_known_to_precede_this_one() {
    let same = Some(SourceId::new(ADDRESS, [SERVER]));
    let promoted = Some(SourceId::new(ADDRESS, [SERVER, SERVER + 1]));
    let moved = Some(SourceId::new(ADDRESS + 1, [SERVER]));
    let other = Some(SourceId::new(ADDRESS, [SERVER + 1]));
    let same_store = EMBEDDED_TOPIC_ID + 1;

    for (topic_id, source_id, keeps_rows) in [
        (NEW_STORE, same, false),
        (NEW_STORE, promoted, false),
        (NEW_STORE, moved, false),
        (NEW_STORE, None, false),
        (NEW_STORE, other, true),
        (same_store, same, false),
        (same_store, other, false),
        (u128::MAX, same, false),
    ] {
        for follows_shapes in [false, true] {
            let mut world = World::copied(0).await;
            world.settings.follows_shapes = follows_shapes;
            world.database.source_id = source_id;

            assert_eq!(world.keeps_rows(topic_id).await, keeps_rows, "{topic_id:x} {source_id:?} {follows_shapes}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rows_from_before_a_copy_outlast_the_loss_of_its_store() {
    let mut world = World::copied(0).await;
    world.add_earlier_row().await;

    assert!(world.keeps_rows(NEW_STORE).await);
}

#[tokio::test(start_paused = true)]
async fn rows_stay_if_another_sink_has_written_since_the_store_was_lost() {
    for follows_shapes in [false, true] {
        let mut world = World::copied(0).await;
        world.settings.follows_shapes = follows_shapes;

        let rows = world.target.lock().positions.clone();
        for mut row in rows.into_values() {
            row.id.insert(0, '0');
            row.connector = "other".to_owned();
            world.target.lock().positions.insert(row.id.clone(), row);
        }

        assert!(world.keeps_rows(NEW_STORE).await, "{follows_shapes}");
    }
}

#[tokio::test(start_paused = true)]
async fn position_beyond_a_restored_topic_is_noted_until_it_is_checked() {
    let mut world = World::copied(0).await;
    let topics = world.topics.clone();

    world.write(20);
    world.settle().await.unwrap();

    world.topics = topics;
    world.replace_sink().await;

    let unchecked = async |world: &World| {
        let memos = world.health.tables().memos().await.unwrap();
        Vec::from_iter(memos.iter().filter_map(|(key, memo)| crate::unchecked_position(key, memo)))
    };
    let positions = unchecked(&world).await;
    assert!(positions.iter().any(|(name, position)| *position > world.topics[name].records.len() as i64));

    world.replace_source();
    world.settle().await.unwrap();
    assert_eq!(unchecked(&world).await, []);
}

#[tokio::test(start_paused = true)]
async fn change_that_finds_no_row_has_a_table_without_a_key_copied_again() {
    for seed in 0..seeds() / 4 {
        let mut world = World::copied(seed).await;
        let Some(row) = world.rows(KEYLESS).first().copied() else { continue };

        world.target.lock().tables.get_mut(KEYLESS).unwrap().rows.clear();
        world.database.delete(KEYLESS, row);

        world.exchange(10).await;
        assert_eq!(world.database.requests, [KEYLESS], "seed {seed}");
        assert_eq!(world.settle().await, Ok(()), "seed {seed}");
    }
}

/// A stamped topic of one table.
struct Topic {
    table: &'static str,
    stamper: Stamper,
    topics: Topics,
    target: MemoryStore,
    health: HealthReporter,
}

impl Topic {
    fn new(table: &'static str) -> Topic {
        Topic {
            table,
            stamper: Stamper::new(1, Phase::Current, false),
            topics: Topics::from([(TopicPartition::new(table, 0), Log::default())]),
            target: MemoryStore::default(),
            health: HealthReporter::default(),
        }
    }

    fn log(&mut self) -> &mut Log {
        self.topics.values_mut().next().unwrap()
    }

    fn send(&mut self, mut record: Record) {
        self.stamper.stamp(&mut record, self.table, None);
        self.log().records.push(record);
    }

    fn state(&mut self, columns: &[&str]) {
        let column = |(number, name): (i32, &&str)| ColumnShape {
            number: Some(number),
            name: (*name).into(),
            ..Default::default()
        };
        let shape = Box::new(TableShape { columns: (1..).zip(columns).map(column).collect(), ..TableShape::default() });

        let mut record = source::event(self.table, "s", None, None);
        ShapeEvent::Stated { shape, renamed: None, precedes_copy: false }.attach(&mut record);
        self.send(record);
    }

    /// Lets a new task write all records, and returns the messages of the marks.
    async fn write(&mut self, settings: &Settings) -> String {
        let mut sink = sink::Task::start(settings, &self.topics, &self.target, &self.health).await;

        for _ in 0..3 {
            let batch = sink.read(&self.topics, usize::MAX);
            sink.put(&batch, i64::MAX).await;
        }
        self.health.tables().marks().into_iter().map(|mark| mark.2).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn change_before_or_beside_the_first_copy_marks_nothing() {
    let read = || source::event(KEYLESS, "r", None, Some([1, 1, 1]));
    let delete = || source::event(KEYLESS, "d", Some([2, 2, 2]), None);

    for (records, may_miss_records, is_marked) in [
        (vec![delete(), read()], false, false),
        (vec![read(), delete()], true, false),
        (vec![read(), delete()], false, true),
    ] {
        let mut topic = Topic::new(KEYLESS);
        records.into_iter().for_each(|record| topic.send(record));

        let marks = topic.write(&Settings { may_miss_records, ..Settings::new("sink") }).await;
        assert_eq!(!marks.is_empty(), is_marked, "{marks}");
    }
}

#[tokio::test(start_paused = true)]
async fn missing_row_of_a_partial_table_marks_nothing() {
    for (partial_table, is_marked) in [(KEYLESS, false), (KEYED, true)] {
        let mut topic = Topic::new(KEYLESS);
        topic.stamper.partial_tables = PartialTables::Named([partial_table.to_owned()].into());

        topic.send(source::event(KEYLESS, "r", None, Some([1, 1, 1])));
        topic.send(source::event(KEYLESS, "d", Some([2, 2, 2]), None));

        let marks = topic.write(&Settings::new("sink")).await;
        assert_eq!(!marks.is_empty(), is_marked, "{marks}");
    }
}

#[tokio::test(start_paused = true)]
async fn missing_row_marks_its_table_whether_or_not_the_sink_may_drop() {
    for follows_shapes in [false, true] {
        let mut topic = Topic::new(KEYLESS);

        topic.send(source::event(KEYLESS, "r", None, Some([1, 1, 1])));
        topic.send(source::event(KEYLESS, "d", Some([2, 2, 2]), None));

        let marks = topic.write(&Settings { follows_shapes, ..Settings::new("sink") }).await;
        assert!(!marks.is_empty(), "{follows_shapes}");
    }
}

/// A sink that may not drop a column names it instead.
#[tokio::test(start_paused = true)]
async fn excluded_column_is_found_after_the_state_is_lost() {
    let settings = Settings::new("sink");

    // The shape does not fit into one memo.
    let names: Vec<String> = (0..1500).map(|number| format!("{number:063}")).collect();
    let columns: Vec<&str> = names.iter().map(String::as_str).collect();

    for loss in ["topic", "row", "offsets", "rewind"] {
        let mut topic = Topic::new(KEYED);
        topic.state(&columns);
        topic.state(&[&columns[..], &["secret"]].concat());
        topic.send(source::event(KEYED, "c", None, Some([1, 1, 1])));
        assert_eq!(topic.write(&settings).await, "");

        match loss {
            "topic" => *topic.log() = Log { id: u128::MAX, ..Log::default() },
            "row" => topic.target.lock().positions.clear(),
            _ => topic.target.lock().positions.values_mut().for_each(|row| row.state.clear()),
        }
        topic.log().committed = match loss {
            "offsets" => 3,
            "rewind" => 2,
            _ => 0,
        };

        // The first shape lacks the column too, but is no exclusion.
        assert!(!topic.write(&settings).await.contains("secret"), "{loss}");

        topic.state(&columns);
        assert!(topic.write(&settings).await.contains("no longer sends: secret"), "{loss}");
    }
}
