//! Tests for a sink whose consumer group also receives commits from another sink.

use super::SECOND;
use super::fixture::SinkFixture;

/// If the running task followed the other sink's commits, it would skip records, or repeat them forever.
#[tokio::test(start_paused = true)]
async fn other_sinks_offset_applies_only_after_restart() {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 3);
    *fixture.other_sink.lock().unwrap() = Some("other".into());
    fixture.start();
    fixture.commit_until("t", 0, 3).await;
    fixture.set_offset("t", 0, Some(1)).await;
    fixture.write("t", 0, 1);
    fixture.commit_until("t", 0, 4).await;
    // A deleted sink's last commit remains in the group.
    fixture.set_offset("t", 0, Some(9)).await;
    *fixture.other_sink.lock().unwrap() = None;
    fixture.advance(11 * SECOND).await;
    fixture.write("t", 0, 1);
    fixture.commit_until("t", 0, 5).await;
    fixture.stop().await;
    assert_eq!(fixture.script().offsets_of("t", 0), [0, 1, 2, 3, 4]);
    fixture.set_offset("t", 0, Some(2)).await;
    fixture.start();
    fixture
        .wait_until("the task resumes from the new offset", |script| {
            script.offsets_of("t", 0) == [0, 1, 2, 3, 4, 2, 3, 4]
        })
        .await;
    fixture.stop().await;
}
