//! Models a source that sends blocks, and checks what happens in the middle of one.

use std::sync::Arc;

use connect_api::Bytes;
use connect_api::tables::Difference;
use connect_change_events::block::{self, BlockWriter, Layout, RowHeader, SnapshotPart};
use connect_change_events::{Fields, Operation, Phase, Stamp, Stamper};

use super::source::KEYLESS;
use super::*;

/// Replaces the events with rows by blocks of random sizes, so that a repeated row is in another block.
pub fn pack(records: Vec<Record>, random: &mut Rng) -> Vec<Record> {
    let runs = records.chunk_by(|one, next| can_share_block(one, next) && random.u8(..5) > 0);

    runs.map(|run| if has_row(&run[0]) { block_of(run) } else { run[0].clone() }).collect()
}

fn event(record: &Record) -> ChangeEvent<'_> {
    ChangeEvent::read(record).unwrap().unwrap()
}

fn has_row(record: &Record) -> bool {
    !matches!(event(record).operation, Operation::Define | Operation::Truncate)
}

fn can_share_block(one: &Record, next: &Record) -> bool {
    let stamp = Stamp::of(next).unwrap();
    let follows = Stamp::of(one).unwrap().of_row(1, stamp.position) == stamp;

    follows && one.topic == next.topic && has_row(one) && has_row(next)
}

fn block_of(events: &[Record]) -> Record {
    let first = event(&events[0]);
    let layout = Layout::new(first.table, first.key.map(Fields::schema).cloned(), first.row_schema().unwrap().clone());
    let mut writer = BlockWriter::new(Arc::new(layout), 0);

    for record in events {
        let ChangeEvent { operation, key, before, after, .. } = event(record);
        let before = before.filter(|_| key.is_none());

        let position = Stamp::of(record).unwrap().position;
        let header = RowHeader { operation, snapshot: SnapshotPart::None, position, has_before: before.is_some() };
        let values = [key, before, after].into_iter().flatten().flat_map(Fields::values);

        let pushed = writer.push_row(&header, &[], |cells| {
            values.for_each(|value| cells.push(value));
            Ok(())
        });
        pushed.unwrap();
    }

    let mut record = block::record(events[0].topic.clone(), writer.finish());
    record.headers.push(Stamp::of(&events[0]).unwrap().of_row(0, None).header());
    record
}

/// The source sends blocks from the start in half of the histories, and switches to them under load in the others.
async fn first_failure(faults: &[Fault]) -> Option<String> {
    for seed in 0..seeds() / 2 {
        let mut world = World::new(seed, faults).await;
        world.events_before_blocks = if world.random.bool() { 0 } else { world.random.usize(..80) };

        let chosen = world.faults.clone();
        if let Err(problem) = world.run().await {
            return Some(format!("seed {seed} with {chosen:?}: {problem}"));
        }
    }
    None
}

#[tokio::test(start_paused = true)]
async fn each_row_is_applied_once_however_blocks_are_cut() {
    assert_eq!(first_failure(&HARMLESS).await, None);
}

#[tokio::test(start_paused = true)]
async fn every_table_ends_equal_and_unmarked() {
    assert_eq!(first_failure(&[&HARMLESS[..], &HARMFUL].concat()).await, None);
}

/// A sink for one topic, whose first record is a block that creates these rows.
struct OneBlock {
    table: &'static str,
    topics: Topics,
    target: MemoryStore,
    health: HealthReporter,
    stamper: Stamper,
}

impl OneBlock {
    fn new(table: &'static str, topic_id: u128, rows: &[Cells]) -> OneBlock {
        let mut copy = OneBlock {
            table,
            topics: Topics::from([(TopicPartition::new(table, 0), Log { id: topic_id, ..Log::default() })]),
            target: MemoryStore::default(),
            health: HealthReporter::default(),
            stamper: Stamper::new(1, Phase::Current, false),
        };

        copy.send_block(rows.iter().map(|row| source::event(table, "c", None, Some(*row))).collect());
        copy
    }

    fn send_block(&mut self, mut events: Vec<Record>) {
        events.iter_mut().for_each(|event| self.stamper.stamp(event, self.table, None));

        self.log().records.push(block_of(&events));
    }

    fn log(&mut self) -> &mut Log {
        self.topics.values_mut().next().unwrap()
    }

    async fn start(&self) -> sink::Task {
        sink::Task::start(&Settings::new("sink"), &self.topics, &self.target, &self.health).await
    }

    /// Runs a task through several retries, and returns the offset that it has committed.
    async fn run(&mut self, task: &mut sink::Task) -> i64 {
        for _ in 0..5 {
            let batch = task.read(&self.topics, 10);
            task.put(&batch, i64::MAX).await;

            tokio::time::advance(Duration::from_secs(1)).await;
        }

        task.commit(&mut self.topics).await;
        self.log().committed
    }

    fn ids(&self) -> Vec<i64> {
        rows_of(&self.target, self.table).into_iter().map(|[id, ..]| id).collect()
    }

    fn problem(&self) -> Option<String> {
        self.health.tables().status(self.table)?.problem
    }
}

const ROWS: [Cells; 5] = [[0, 10, 0], [1, 11, 0], [2, 12, 0], [3, 13, 0], [4, 14, 0]];

#[tokio::test(start_paused = true)]
async fn table_waits_at_a_bad_row_and_continues_there_after_a_restart() {
    for topic_id in [EMBEDDED_TOPIC_ID, u128::MAX] {
        // Without a key, a row that was written twice would show.
        let mut copy = OneBlock::new(KEYLESS, topic_id, &ROWS);

        let mut task = copy.start().await;
        task.reject_id(3);
        assert_eq!(copy.run(&mut task).await, 0);
        assert_eq!(copy.ids(), [0, 1, 2]);
        assert!(copy.problem().is_some());

        let mut task = copy.start().await;
        assert_eq!(copy.run(&mut task).await, 1);
        assert_eq!(copy.ids(), [0, 1, 2, 3, 4]);
        assert_eq!(copy.health.tables().marks(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_bad_row_becomes_a_dead_letter() {
    let mut copy = OneBlock::new(KEYLESS, u128::MAX, &ROWS);

    let mut task = copy.start().await;
    task.reject_id(3);

    let context = task.tolerate_errors();
    let queue = tokio::spawn(async move {
        context.copies_wanted().await;

        let letters = context.take_errant_records();
        context.copies_stored(true);
        letters
    });

    assert_eq!(copy.run(&mut task).await, 1);
    assert_eq!(copy.ids(), [0, 1, 2, 4]);

    let letters = queue.await.unwrap();
    let [letter] = &letters[..] else { panic!("{letters:?}") };
    assert_eq!(letter.offset, 0);
    assert_eq!(event(letter.record.as_ref().unwrap()).after.unwrap().get("id"), Some(&3i64.into()));
}

#[tokio::test(start_paused = true)]
async fn retention_of_a_partly_written_block_marks_the_table() {
    let mut copy = OneBlock::new(KEYLESS, u128::MAX, &ROWS);

    let mut task = copy.start().await;
    task.reject_id(3);
    copy.run(&mut task).await;

    copy.log().start = 1;
    copy.run(&mut task).await;

    let marks = copy.health.tables().marks();
    assert!(matches!(&marks[..], [(_, Difference::MissingRows, _)]), "{marks:?}");
}

#[tokio::test(start_paused = true)]
async fn conflict_holds_back_only_its_row_also_after_a_restart() {
    let mut rows = ROWS;
    rows[2][1] = rows[0][1];

    let mut copy = OneBlock::new(KEYED, u128::MAX, &rows);
    copy.target.lock().unique_column = Some(UNIQUE_COLUMN.to_owned());

    let mut task = copy.start().await;
    assert_eq!(copy.run(&mut task).await, 0);
    assert_eq!(copy.ids(), [0, 1, 3, 4]);
    assert!(copy.problem().unwrap().contains("unique index"));

    // The other rows of the first block must not come back.
    copy.send_block([0, 3].map(|id| source::event(KEYED, "d", Some(rows[id]), None)).into());

    let mut task = copy.start().await;
    assert_eq!(copy.run(&mut task).await, 2);
    assert_eq!(copy.ids(), [1, 2, 4]);
}

#[tokio::test(start_paused = true)]
async fn table_waits_at_a_block_of_a_later_version() {
    let mut copy = OneBlock::new(KEYED, u128::MAX, &ROWS[..2]);
    copy.send_block(vec![source::event(KEYED, "c", None, Some(ROWS[2]))]);
    copy.send_block(vec![source::event(KEYED, "c", None, Some(ROWS[3]))]);

    let later = &mut copy.log().records[1];
    let mut bytes = block::of(later).unwrap().to_vec();
    bytes[b"\0CNB".len()] += 1;
    later.value.value = Bytes::from(bytes).into();

    let mut task = copy.start().await;
    task.tolerate_errors();

    assert_eq!(copy.run(&mut task).await, 1);
    assert_eq!(copy.ids(), [0, 1]);
    assert!(copy.problem().unwrap().contains("version 2"), "{:?}", copy.problem());
}

#[tokio::test(start_paused = true)]
async fn table_waits_at_a_block_once_its_topic_has_several_partitions() {
    let mut copy = OneBlock::new(KEYED, u128::MAX, &ROWS[..2]);
    let mut task = copy.start().await;
    task.tolerate_errors();
    assert_eq!(copy.run(&mut task).await, 1);

    task.set_partition_count(KEYED, 2);
    copy.send_block(vec![source::event(KEYED, "c", None, Some(ROWS[2]))]);

    assert_eq!(copy.run(&mut task).await, 1);
    assert_eq!(copy.ids(), [0, 1]);
    assert!(copy.problem().unwrap().contains("has 2 partitions"), "{:?}", copy.problem());
}
