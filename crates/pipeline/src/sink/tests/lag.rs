//! Tests for the lag metric for sinks that fetch nothing while their topic grows.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use connect_api::ConnectError;

use super::SECOND;
use super::fixture::{SinkFixture, at};
use crate::control::Directive;
use connect_backend::{ClientSettings, ProducerRecord};
use connect_metrics::TaskState;

/// A running sink that has put and committed three records of partition 0.
async fn caught_up_sink() -> SinkFixture {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 2).await;
    fixture.write("t", 0, 3);
    fixture.start();
    fixture.commit_until("t", 0, 3).await;
    fixture
}

#[tokio::test(start_paused = true)]
async fn lag_grows_while_put_is_slow() {
    let fixture = caught_up_sink().await;
    assert_eq!(fixture.scraped_lags(TaskState::Running).await, [0, 0]);
    fixture.script().next_put_duration = Some(Duration::from_secs(3600));
    fixture.write("t", 0, 1);
    fixture.advance(SECOND).await;
    fixture.write("t", 0, 40);
    fixture.write("t", 1, 7);
    assert_eq!(fixture.scraped_lags(TaskState::Running).await, [41, 7]);
    fixture.faults.set_leaderless(Some(at("t", 0)));
    assert_eq!(fixture.scraped_lags(TaskState::Running).await, [7], "only the partition without a leader is missing");
}

#[tokio::test(start_paused = true)]
async fn batch_that_is_being_put_counts_as_lag_before_any_refresh() {
    let fixture = caught_up_sink().await;
    fixture.script().next_put_duration = Some(Duration::from_secs(3600));

    fixture.write("t", 0, 2);
    fixture.advance(SECOND).await;

    let lags = fixture.lags();
    assert!(lags[0].ends_with(r#"partition="0"} 2"#), "{lags:?}");
}

#[tokio::test(start_paused = true)]
async fn health_names_an_open_transaction_until_it_ends() {
    let fixture = caught_up_sink().await;
    let conditions = async || {
        // The worker must have seen the lag for a while on the real clock, or not have seen the sink catch up.
        fixture.task_metrics().forget_position(&at("t", 0));
        fixture.scraped_lags(TaskState::Failed).await;
        let report = fixture.task_metrics().health().report();
        Vec::from_iter(report.conditions.into_iter().map(|(condition, _)| condition.message))
    };

    let writer = fixture.backend.transactional_writer(&ClientSettings::new(), "open", 3600 * SECOND).await.unwrap();
    writer.begin().unwrap();
    writer.send(&[ProducerRecord { partition: Some(0), ..ProducerRecord::keyed("t", "k", None) }]).await.unwrap();

    let messages = conditions().await;
    assert!(
        messages[0].starts_with("an open transaction holds back the records of t-0 from offset 3;"),
        "{messages:?}"
    );

    writer.commit(SECOND).await.unwrap();
    assert_eq!(conditions().await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn paused_sink_reports_lag() {
    let fixture = caught_up_sink().await;
    fixture.set_directive(Directive::Pause);
    fixture.advance(SECOND).await;
    fixture.write("t", 0, 20);
    fixture.write("t", 1, 5);
    assert_eq!(fixture.scraped_lags(TaskState::Paused).await, [20, 5]);
}

#[tokio::test(start_paused = true)]
async fn failed_sink_reports_lag_from_its_committed_offset() {
    let mut fixture = caught_up_sink().await;
    fixture.write("t", 0, 2);
    fixture.wait_until("the records are put", |script| script.put_records.len() == 5).await;
    fixture.script().put_results = [Err(ConnectError::fatal("broken"))].into();
    fixture.script().pre_commit_results = [Err(ConnectError::fatal("broken"))].into();
    fixture.write("t", 0, 10);
    fixture.join().await.unwrap_err();
    assert_eq!(fixture.scraped_lags(TaskState::Failed).await, [12, 0]);
}

#[tokio::test(start_paused = true)]
async fn sink_that_never_opened_a_partition_reports_lag() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 2).await;
    fixture.write("t", 0, 9);
    fixture.write("t", 1, 4);
    fixture.set_offset("t", 0, Some(6)).await;
    fixture.start();
    fixture.set_directive(Directive::Pause);
    assert_eq!(fixture.scraped_lags(TaskState::Paused).await, [3, 4]);
    assert!(fixture.script().events.is_empty());
}

#[tokio::test(start_paused = true)]
async fn lag_in_seconds_is_the_age_of_the_oldest_unwritten_record_of_any_partition() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 2).await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    let record = |(partition, hours): (i32, i64)| ProducerRecord {
        partition: Some(partition),
        timestamp: Some(now - hours * 3_600_000),
        ..ProducerRecord::keyed("t".to_owned(), vec![0], None)
    };
    let writer = fixture.backend.writer(&ClientSettings::new(), usize::MAX).unwrap();
    writer.send(&[(0, 9), (0, 5), (0, 1), (1, 3)].map(record)).unwrap();
    fixture.start();
    fixture.set_directive(Directive::Pause);
    for (committed, expected_hours) in [(0, 9), (1, 5), (2, 3), (3, 3), (0, 9)] {
        fixture.set_offset("t", 0, Some(committed)).await;
        fixture.scraped_lags(TaskState::Paused).await;
        let series = fixture.series("sink_task_lag_seconds");
        let seconds: f64 = series[0].rsplit(' ').next().unwrap().parse().unwrap();
        assert_eq!(seconds as u64 / 3600, expected_hours, "at offset {committed}");
    }
}
