//! Tests a table that gets its key after its initial snapshot.

use std::time::Duration;

use connect_api::tables::TableState;
use connect_api::{HealthReporter, Record, SchemaAndValue, SchemaBuilder, Struct, TopicPartition, Value, schema};
use connect_change_events::shape::{ColumnShape, announce_large_snapshot};
use connect_change_events::{Phase, ShapeEvent, Stamper, TableShape};

use super::sink::{Log, Task, Topics};
use super::source::{self, KEYED};
use crate::Settings;
use crate::memory::{MemoryStore, MemoryTable};

struct Fixture {
    settings: Settings,
    stamper: Stamper,
    topics: Topics,
    target: MemoryStore,
    health: HealthReporter,
}

impl Fixture {
    /// The topic has the shape, and the first three rows of the snapshot.
    fn new() -> Fixture {
        let mut fixture = Fixture {
            settings: Settings { follows_shapes: true, defers_keys: true, ..Settings::new("sink") },
            stamper: Stamper::new(1, Phase::Snapshot, false),
            topics: Topics::from([(TopicPartition::new(KEYED, 0), Log::default())]),
            target: MemoryStore::default(),
            health: HealthReporter::default(),
        };

        let column = ColumnShape { name: "id".into(), sql_type: Some("bigint".into()), ..ColumnShape::default() };
        let shape = Box::new(TableShape { columns: vec![column], key: vec!["id".into()], ..TableShape::default() });

        let mut definition = source::event(KEYED, "s", None, None);
        ShapeEvent::Stated { shape, renamed: None, precedes_copy: false }.attach(&mut definition);
        announce_large_snapshot(&mut definition);

        fixture.send(definition);
        for (id, label) in [(1, "first"), (2, "true"), (3, "true")] {
            fixture.send(read_event(id, label));
        }
        fixture
    }

    fn log(&mut self) -> &mut Log {
        self.topics.values_mut().next().unwrap()
    }

    fn send(&mut self, mut record: Record) {
        self.stamper.stamp(&mut record, KEYED, None);
        self.log().records.push(record);
    }

    async fn start(&self) -> Task {
        Task::start(&self.settings, &self.topics, &self.target, &self.health).await
    }

    /// Lets a task write and commit what it can. Its connection breaks after this many messages of each `put`.
    async fn run(&mut self, task: &mut Task, messages: i64) {
        for _ in 0..4 {
            let batch = task.read(&self.topics, usize::MAX);
            task.put(&batch, messages).await;
            task.commit(&mut self.topics).await;
        }
    }

    fn table(&self) -> MemoryTable {
        self.target.lock().tables.get(KEYED).cloned().unwrap_or_default()
    }

    /// Returns the number of rows, whether the table has its key, and the committed offset.
    fn outcome(&mut self) -> (usize, bool, i64) {
        let table = self.table();

        (table.rows.len(), !table.lacks_key, self.log().committed)
    }
}

/// Returns a read event with a label in `source.snapshot`.
fn read_event(id: i64, label: &'static str) -> Record {
    let structure = |fields: Vec<(&'static str, SchemaAndValue)>| {
        let add = |builder: SchemaBuilder, (name, field): &(&'static str, SchemaAndValue)| {
            builder.field(*name, field.schema.clone().unwrap())
        };
        let schema = fields.iter().fold(SchemaBuilder::new_struct().optional(), add).build();
        let values = fields.into_iter().map(|(_, field)| field.value).collect();

        SchemaAndValue::new(schema.clone(), Struct::from_values(schema, values).unwrap())
    };
    let text = |text: &'static str| SchemaAndValue::new(schema::STRING.clone(), text);

    let key = SchemaAndValue::new(schema::INT64.clone(), id);
    let after = structure(vec![("id", key.clone())]);
    let before = SchemaAndValue { value: Value::Null, ..after.clone() };
    let source = structure(vec![("table", text(KEYED)), ("snapshot", text(label))]);

    let envelope = structure(vec![("before", before), ("after", after), ("source", source), ("op", text("r"))]);
    let mut record = Record::new(KEYED, envelope);
    record.key = key;
    record
}

#[tokio::test(start_paused = true)]
async fn key_follows_the_last_row() {
    let mut fixture = Fixture::new();
    let mut task = fixture.start().await;

    fixture.run(&mut task, i64::MAX).await;
    assert_eq!(fixture.outcome(), (3, false, 4));

    fixture.send(read_event(4, "last"));
    fixture.run(&mut task, i64::MAX).await;
    assert_eq!(fixture.outcome(), (4, true, 5));
}

#[tokio::test(start_paused = true)]
async fn key_precedes_the_rows_that_finish_an_interrupted_snapshot() {
    for messages in 0..24 {
        let mut fixture = Fixture::new();
        fixture.stamper = Stamper::new(2, Phase::Current, false);
        (2..=4).for_each(|id| fixture.send(read_event(id, "incremental")));

        let mut killed = fixture.start().await;
        fixture.run(&mut killed, messages).await;

        let mut successor = fixture.start().await;
        fixture.run(&mut successor, i64::MAX).await;
        assert_eq!(fixture.outcome(), (4, true, 7), "{messages} messages");
    }
}

#[tokio::test(start_paused = true)]
async fn table_without_rows_gets_its_key_before_its_offset_is_committed() {
    let mut fixture = Fixture::new();
    fixture.log().records.truncate(1);
    let mut task = fixture.start().await;

    fixture.run(&mut task, i64::MAX).await;
    assert_eq!(fixture.outcome(), (0, false, 0));

    tokio::time::advance(Duration::from_secs(30)).await;
    fixture.run(&mut task, i64::MAX).await;
    assert_eq!(fixture.outcome(), (0, true, 1));
}

#[tokio::test(start_paused = true)]
async fn table_waits_while_its_key_cannot_be_built() {
    let mut fixture = Fixture::new();
    fixture.send(read_event(3, "last"));
    let mut task = fixture.start().await;
    let state = |fixture: &Fixture| fixture.health.tables().status(KEYED).map(|status| status.state);

    fixture.run(&mut task, i64::MAX).await;
    assert_eq!((fixture.outcome(), state(&fixture)), ((4, false, 0), Some(TableState::Waiting)));

    fixture.target.lock().tables.get_mut(KEYED).unwrap().rows.pop();
    tokio::time::advance(Duration::from_secs(2)).await;
    fixture.run(&mut task, i64::MAX).await;
    assert_eq!((fixture.outcome(), state(&fixture)), ((3, true, 5), Some(TableState::Streaming)));
}

#[tokio::test(start_paused = true)]
async fn only_a_new_table_with_an_announced_snapshot_is_created_without_its_key() {
    let changes: [fn(&mut Fixture); 4] = [
        |fixture| fixture.settings.defers_keys = false,
        |fixture| fixture.settings.may_miss_records = true,
        |fixture| fixture.log().records[0].headers.retain(|header| &*header.key != "__large_snapshot"),
        |fixture| _ = fixture.target.lock().tables.insert(KEYED.into(), MemoryTable::default()),
    ];

    for (index, change) in changes.into_iter().enumerate() {
        let mut fixture = Fixture::new();
        change(&mut fixture);

        let mut task = fixture.start().await;
        fixture.run(&mut task, i64::MAX).await;
        assert_eq!(fixture.outcome(), (3, true, 4), "change {index}");
    }
}
