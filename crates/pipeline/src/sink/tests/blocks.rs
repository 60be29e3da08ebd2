//! Tests for sinks that read blocks of rows.

use connect_backend::{ClientSettings, ConsumerRecord, ProducerRecord};

use super::*;
use crate::blocks::NOT_SKIPPED;
use crate::blocks::testing::{self, FIRST_SEQUENCE, block_of, consumed, stamp_text};
use crate::test_converters::HookConverter;

/// Returns a sink whose topic has this many blocks, of `rows` rows each.
async fn with_blocks(count: usize, rows: usize) -> SinkFixture {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.reads_blocks = true;
    fixture.converters = Some(testing::converters());
    fixture.create_topic("t", 1).await;

    let ConsumerRecord { value, headers, .. } = consumed(block_of(rows, 1));
    let record = ProducerRecord { key: None, headers, ..ProducerRecord::keyed("t", "", value) };
    let writer = fixture.backend.writer(&ClientSettings::new(), usize::MAX).unwrap();
    assert_eq!(writer.send(&vec![record; count]).unwrap(), count);

    fixture
}

fn counter(fixture: &SinkFixture, name: &str) -> String {
    fixture.series(name)[0].rsplit(' ').next().unwrap().to_owned()
}

#[tokio::test(start_paused = true)]
async fn batch_ends_at_the_row_limit_and_the_next_is_prefetched() {
    let mut fixture = with_blocks(3, 5_000).await;
    fixture.script().put_duration = Some(10 * SECOND);
    fixture.start();

    fixture.advance(5 * SECOND).await;
    fixture.faults.set_down(true);
    fixture.wait_until("two batches arrive", |script| script.put_records.len() == 2).await;
    assert_eq!(fixture.script().put_calls, 2);

    fixture.faults.set_down(false);
    fixture.commit_until("t", 0, 3).await;
    assert_eq!(fixture.script().put_calls, 3);
    assert_eq!(counter(&fixture, "sink_task_sink_record_read_total"), "15000");
    assert_eq!(counter(&fixture, "sink_task_sink_record_send_total"), "15000");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn batches_grow_only_for_a_fast_target() {
    // A prefetched batch has the size from before the current `put`, so there are two each of 1, 4 and 16 blocks.
    for (put_duration, put_calls) in [(SECOND / 100, 6), (SECOND, 42)] {
        let mut fixture = with_blocks(42, 1_600).await;
        fixture.script().put_duration = Some(put_duration);
        fixture.start();

        fixture.wait_until("all blocks arrive", |script| script.put_records.len() == 42).await;
        assert_eq!(fixture.script().put_calls, put_calls);
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn rate_limit_counts_rows() {
    let mut fixture = with_blocks(20, 100).await;
    fixture.rate_limit.records_per_second = Some(100.0);
    fixture.start();

    fixture.advance(SECOND * 9 / 2).await;

    assert_eq!(fixture.script().offsets_of("t", 0), [0, 1, 2, 3, 4]);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn each_reported_row_gets_one_dead_letter() {
    let mut fixture = with_blocks(2, 5).await;
    fixture.errors.tolerates = true;
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_rows = vec![(1, 3), (0, 2), (1, 0), (1, 3)];
    fixture.start();

    fixture.commit_until("t", 0, 2).await;

    let letters = fixture.records("letters").await;
    assert_eq!(letters.len(), 3);
    for (letter, id) in letters.iter().zip([2, 0, 3]) {
        let value = str::from_utf8(letter.value.as_deref().unwrap()).unwrap();

        assert!(value.contains(&format!(r#""after":{{"id":{id},"c0":null}}"#)), "{value}");
        assert_eq!(letter.headers[0].1.as_deref(), Some(stamp_text(FIRST_SEQUENCE + id).as_bytes()));
        assert_eq!(letter.headers[1], ("note".into(), Some("of the task".into())));
    }
    assert_eq!(counter(&fixture, "task_error_records_skipped_total"), "3");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn block_with_a_reported_row_is_redelivered_after_a_failed_flush() {
    let mut fixture = with_blocks(1, 5).await;
    fixture.errors.tolerates = true;
    fixture.enable_dead_letter_queue("letters");
    fixture.script().reported_rows = vec![(0, 2)];
    fixture.script().pre_commit_results.push_back(Err(ConnectError::fatal("disk full")));
    fixture.start();

    fixture.commit_until("t", 0, 1).await;

    assert_eq!(fixture.script().offsets_of("t", 0), [0, 0]);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn no_tolerance_skips_a_whole_block() {
    let fails_in_converter = |fixture: &mut SinkFixture| {
        let reject = || Err(ConnectError::data("it is not wanted"));
        fixture.converters.as_mut().unwrap().value = Box::new(HookConverter(reject));
    };
    let fails_in_put = |fixture: &mut SinkFixture| _ = fixture.script().bad_offsets.insert(0);
    let is_reported = |fixture: &mut SinkFixture| fixture.script().reported_in_put.push(0);

    let causes: [fn(&mut SinkFixture); 3] = [fails_in_converter, fails_in_put, is_reported];
    for cause in causes {
        let mut fixture = with_blocks(1, 5).await;
        fixture.errors.tolerates = true;
        fixture.put_tolerance = Some(10);
        fixture.enable_dead_letter_queue("letters");
        cause(&mut fixture);
        fixture.start();

        let message = fixture.join().await.unwrap_err().message;

        assert!(message.contains(NOT_SKIPPED), "{message}");
        assert_eq!(fixture.committed("t", 0).await.unwrap_or(0), 0);
        assert_eq!(fixture.end_offset("letters", 0).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn bad_record_that_only_starts_like_a_block_is_skipped() {
    let mut fixture = SinkFixture::new(&["t"]);
    let value = Box::new(HookConverter(|| Err(ConnectError::data("it is not JSON"))));
    fixture.converters = Some(crate::convert::Converters { value, ..testing::converters() });
    fixture.errors.tolerates = true;
    fixture.create_topic("t", 1).await;

    let record = ProducerRecord { key: None, ..ProducerRecord::keyed("t", "", Some("\0CNB is not a block".into())) };
    let writer = fixture.backend.writer(&ClientSettings::new(), usize::MAX).unwrap();
    assert_eq!(writer.send(&[record]).unwrap(), 1);
    fixture.start();

    fixture.commit_until("t", 0, 1).await;

    assert_eq!(counter(&fixture, "task_error_records_skipped_total"), "1");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn block_is_not_isolated_as_a_bad_record() {
    let mut fixture = with_blocks(1, 5).await;
    fixture.isolation = Some(60 * SECOND);
    fixture.script().bad_offsets.insert(0);
    fixture.start();

    let failure = fixture.join().await.unwrap_err();

    assert!(failure.message.starts_with("could not isolate a bad record"), "{}", failure.message);
    assert_eq!(failure.details.position, None);
}
