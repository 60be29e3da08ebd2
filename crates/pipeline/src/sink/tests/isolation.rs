//! Tests for a sink that was restarted to find the record that makes it fail.

use connect_api::ConnectError;

use super::SECOND;
use super::fixture::SinkFixture;
use crate::test_converters::BAD;

async fn fixture(values: &[&'static str]) -> SinkFixture {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write_values("t", 0, values);
    fixture.isolation = Some(60 * SECOND);
    fixture
}

#[tokio::test(start_paused = true)]
async fn records_before_the_bad_one_are_committed() {
    for fails_in_put in [false, true] {
        let mut fixture = fixture(&["v", "v", if fails_in_put { "v" } else { BAD }, "v"]).await;
        fixture.script().bad_offsets.insert(2);
        fixture.start();
        let message = fixture.join().await.unwrap_err().message;
        assert!(message.starts_with("isolated the bad record at offset 2 of t-0 (position 2): "), "{message}");
        assert_eq!(fixture.committed("t", 0).await, Some(2));
        assert_eq!(fixture.script().offsets_of("t", 0), [0, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn no_record_is_blamed_for_a_wrong_setting() {
    let mut fixture = fixture(&["v"]).await;
    fixture.script().put_results.push_back(Err(ConnectError::config("no such table")));
    fixture.start();
    assert_eq!(fixture.join().await.unwrap_err().message, "could not isolate a bad record: no such table");
}

#[tokio::test(start_paused = true)]
async fn task_that_does_not_fail_returns_to_batches() {
    let mut fixture = fixture(&["v"]).await;
    fixture.start();
    fixture.advance(75 * SECOND).await;
    fixture.script().bad_offsets.insert(2);
    fixture.write_values("t", 0, &["v", "v"]);
    assert_eq!(fixture.join().await.unwrap_err().message, "one of them is bad");
    assert_eq!(fixture.script().offsets_of("t", 0), [0]);
}
