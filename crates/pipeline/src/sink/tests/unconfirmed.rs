//! Tests for what a sink reports about the records that its flushes do not confirm.

use connect_api::sink::Offsets;
use connect_api::{Backlog, ConnectError};
use connect_metrics::IncompleteFlush;

use super::SECOND;
use super::fixture::{SinkFixture, offsets};

async fn with_five_records(mut fixture: SinkFixture) -> SinkFixture {
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 5);
    fixture.start();
    fixture.wait_until("the records are put", |script| script.put_records.len() == 5).await;

    fixture
}

async fn flush(fixture: &SinkFixture, allowed: Offsets) -> Option<IncompleteFlush> {
    fixture.script().allowed = Some(allowed);
    fixture.commit_signal.raise();
    fixture.advance(SECOND).await;

    fixture.task_metrics().incomplete_flush()
}

fn backlog(fixture: &SinkFixture) -> Option<u64> {
    fixture.task_metrics().health_report().backlog?.records
}

#[tokio::test(start_paused = true)]
async fn records_are_a_backlog_until_the_task_confirms_them() {
    for withheld in [offsets(&[]), offsets(&[("t", 0, 0)]), offsets(&[("renamed", 0, 5)])] {
        let fixture = with_five_records(SinkFixture::new(&["t"])).await;
        assert_eq!(backlog(&fixture), None);

        let first = flush(&fixture, withheld.clone()).await.unwrap();
        assert_eq!(backlog(&fixture), Some(5));

        for is_quiet in [false, true, true] {
            let next = flush(&fixture, withheld.clone()).await.unwrap();
            assert_eq!(next.unconfirmed_since.is_some(), is_quiet);
            assert_eq!(next.backlog, first.backlog);
        }

        let partial = flush(&fixture, offsets(&[("t", 0, 3)])).await.unwrap();
        assert_eq!(partial.unconfirmed_since, None);
        assert_eq!(backlog(&fixture), Some(2));

        fixture.script().context.health().set_backlog(Some(Backlog::default().with_records(1)));
        assert_eq!(backlog(&fixture), Some(1), "the plugin's own figure takes precedence");

        assert_eq!(flush(&fixture, offsets(&[("t", 0, 5)])).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn failure_lasts_until_the_redelivered_records_are_flushed() {
    let fixture = with_five_records(SinkFixture::new(&["t"])).await;
    fixture.script().pre_commit_results.push_back(Err(ConnectError::fatal("disk full")));
    fixture.script().put_results.push_back(Err(ConnectError::retriable("disk full")));
    fixture.script().requested_delay = Some(10 * SECOND);

    for _ in 0..2 {
        let (error, _) = flush(&fixture, Offsets::new()).await.unwrap().failure.unwrap();
        assert_eq!(error, "disk full");
    }

    fixture.wait_until("the records are put again", |script| script.put_records.len() == 10).await;
    assert_eq!(flush(&fixture, offsets(&[("t", 0, 5)])).await, None);
}

#[tokio::test(start_paused = true)]
async fn records_of_a_deleted_topic_are_forgotten() {
    let fixture = with_five_records(SinkFixture::new(&["t"])).await;
    assert!(flush(&fixture, Offsets::new()).await.is_some());

    fixture.delete_topic("t").await;
    fixture.wait_until("the partition is closed", |script| script.saw("close t-0")).await;
    assert_eq!(flush(&fixture, Offsets::new()).await, None);
}

#[tokio::test(start_paused = true)]
async fn task_that_commits_by_itself_has_nothing_to_confirm() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.task_commits_offsets = true;

    let fixture = with_five_records(fixture).await;
    assert_eq!(flush(&fixture, Offsets::new()).await, None);
}
