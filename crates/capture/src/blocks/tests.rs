use std::collections::BTreeMap;

use connect_api::tables::TableReporter;
use connect_api::{SchemaAndValue, SchemaBuilder, SourceRecord, schema};
use connect_change_events::block::{BlockDecoder, SnapshotPart};
use connect_change_events::{Operation, Stamp};

use super::*;

const HEADER: RowHeader =
    RowHeader { operation: Operation::Create, snapshot: SnapshotPart::None, position: None, has_before: false };

struct TextRow<'a>(&'a Arc<BlockTable>, &'a str);

impl BlockRow for TextRow<'_> {
    fn table(&self) -> &Arc<BlockTable> {
        self.0
    }

    fn header(&self) -> &RowHeader {
        &HEADER
    }

    fn write(&self, cells: &mut CellWriter<'_>) -> Result<()> {
        cells.push_text(self.1);
        Ok(())
    }
}

fn table(name: &str) -> Arc<BlockTable> {
    let source = SourceTable { connector: "postgresql", database: "shop", schema: Some("public"), name };

    BlockTable::new(source, name, None, SchemaBuilder::new_struct().field("text", schema::STRING.clone()).build())
}

struct Fixture {
    blocks: BlockBuilder,
    runs: RunTracker,
    out: Vec<Record>,
}

impl Fixture {
    fn new(block_bytes: usize) -> Fixture {
        let runs = RunTracker::new(&BTreeMap::new(), &TableReporter::default(), false);
        runs.begin(Phase::Snapshot);

        Fixture { blocks: BlockBuilder::new(block_bytes), runs, out: vec![] }
    }

    fn push(&mut self, table: &Arc<BlockTable>, text: &str) -> bool {
        self.blocks.push(&TextRow(table, text), Some(&self.runs), &mut self.out)
    }

    fn push_event(&mut self, name: &'static str) {
        let start = self.out.len();
        self.out.push(Record::new(name, SchemaAndValue::new(schema::STRING.clone(), "event")));

        let start = self.blocks.close_before(&self.runs, &mut self.out, start);
        self.runs.stamp(&mut self.out[start..], &format!("public.{name}"), None);
    }

    /// Ends the batch, and returns the topic, the sequence and the rows of each record.
    fn finish(&mut self) -> Vec<String> {
        self.blocks.end_batch(Some(&self.runs), &mut self.out);

        self.out.drain(..).map(|record| summarize(&record)).collect()
    }
}

fn summarize(record: &Record) -> String {
    let mut summary = format!("{} {}", record.topic, Stamp::of(record).unwrap().sequence);

    if let Some(bytes) = block::of(record) {
        let block = BlockDecoder::default().decode(bytes).unwrap();
        summary.extend((0..block.row_count()).map(|index| format!(" {}", block.row(index).after.unwrap()[0])));
    }
    summary
}

#[test]
fn event_follows_the_earlier_rows_of_its_table() {
    let (a, b) = (table("a"), table("b"));
    let mut fixture = Fixture::new(BLOCK_BYTES);

    assert!(fixture.push(&a, "p") && fixture.push(&b, "q") && fixture.push(&a, "r"));
    fixture.push_event("a");
    assert!(fixture.push(&b, "s") && fixture.push(&a, "t"));

    assert_eq!(fixture.finish(), ["a 0 p r", "b 0 q", "a 2", "b 1 s", "a 3 t"]);
}

#[test]
fn rows_of_two_versions_of_a_table_stay_in_order() {
    let (old, new) = (table("a"), table("a"));
    let mut fixture = Fixture::new(BLOCK_BYTES);

    assert!(fixture.push(&old, "p") && fixture.push(&new, "q") && fixture.push(&old, "r"));
    assert_eq!(fixture.finish(), ["a 0 p", "a 1 q", "a 2 r"]);
}

#[test]
fn large_row_is_left_to_the_caller() {
    let (a, b) = (table("a"), table("b"));
    let large = "x".repeat(BLOCK_BYTES / LARGE_ROW_DIVISOR);
    let mut fixture = Fixture::new(BLOCK_BYTES);

    assert!(fixture.push(&a, "p"));
    assert!(!fixture.push(&b, &large) && !fixture.push(&a, &large));
    assert!(fixture.push(&a, "q"));

    assert_eq!(fixture.finish(), ["a 0 p q"]);
}

#[test]
fn blocks_and_batches_end_at_their_sizes() {
    let a = table("a");
    let mut fixture = Fixture::new(BLOCK_BYTES);

    // With its flags, its tag and its length, such a row has 1 KiB.
    let text = "x".repeat(1020);
    while !fixture.blocks.is_batch_full() {
        assert!(fixture.push(&a, &text));
    }

    let counts: Vec<_> = fixture.out.iter().map(|record| block::row_count(block::of(record).unwrap())).collect();
    assert_eq!(counts, [Some(256); 4]);

    fixture.finish();
    assert!(!fixture.blocks.is_batch_full());
}

#[test]
fn block_keeps_the_phase_of_its_first_row() {
    let mut fixture = Fixture::new(BLOCK_BYTES);

    assert!(fixture.push(&table("a"), "p"));
    fixture.runs.become_current();
    fixture.push_event("a");

    let phases: Vec<Phase> = fixture.out.iter().map(|record| Stamp::of(record).unwrap().phase).collect();
    assert_eq!(phases, [Phase::Snapshot, Phase::Current]);
}

#[test]
fn blocks_of_a_snapshot_are_stamped_with_their_batch() {
    let a = table("a");
    let mut fixture = Fixture::new(BLOCK_BYTES);

    for texts in [["p", "q"], ["r", "s"]] {
        assert!(texts.iter().all(|text| fixture.blocks.push(&TextRow(&a, text), None, &mut fixture.out)));
        fixture.blocks.close(None, &mut fixture.out);
    }

    let with_offset = |record| SourceRecord { source_partition: Arc::default(), source_offset: Arc::default(), record };
    let mut batch: Vec<SourceRecord> = fixture.out.drain(..).map(with_offset).collect();
    fixture.runs.stamp_snapshot(&mut batch);
    fixture.out.extend(batch.into_iter().map(|record| record.record));
    fixture.push_event("a");

    assert_eq!(fixture.finish(), ["a 0 p q", "a 2 r s", "a 4"]);
}

#[tokio::test(start_paused = true)]
async fn only_a_backlog_extends_the_wait_for_more_rows() {
    let a = table("a");

    for (has_backlog, expected) in [(false, LINGER), (true, BACKLOG_LINGER)] {
        let mut fixture = Fixture::new(BLOCK_BYTES);
        assert_eq!(fixture.blocks.linger_deadline(has_backlog), None);

        let start = Instant::now();
        while fixture.push(&a, "p")
            && let Some(deadline) = fixture.blocks.linger_deadline(has_backlog)
        {
            assert!(deadline <= Instant::now() + BACKLOG_SILENCE);
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert_eq!(start.elapsed(), expected);
    }
}
