//! Tests for the delay between the attempts of a failing `put`.

use connect_api::ConnectError;

use super::SECOND;
use super::fixture::SinkFixture;
use crate::control::Directive;
use crate::phase::Phase;

async fn sink_in_outage() -> SinkFixture {
    let mut fixture = SinkFixture::new(&["t"]);
    fixture.create_topic("t", 1).await;
    fixture.write("t", 0, 1);
    fixture.script().put_results.extend((0..1000).map(|_| Err(ConnectError::retriable("down"))));
    fixture.start();

    fixture
}

#[tokio::test(start_paused = true)]
async fn delay_doubles_up_to_the_commit_interval_until_a_put_succeeds() {
    let fixture = sink_in_outage().await;

    fixture.advance(60 * SECOND).await;
    assert_eq!(fixture.script().put_calls, 10);

    fixture.advance(600 * SECOND).await;
    assert_eq!(fixture.script().put_calls, 20);

    fixture.script().put_results.clear();
    fixture.wait_until("the record is put", |script| script.put_records.len() == 1).await;

    fixture.script().put_results.push_back(Err(ConnectError::retriable("down")));
    fixture.write("t", 0, 1);
    fixture.advance(SECOND * 3 / 20).await;
    assert_eq!(fixture.script().put_records.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn delay_of_the_task_does_not_grow() {
    let fixture = sink_in_outage().await;
    fixture.script().requested_delay = Some(2 * SECOND);

    fixture.advance(59 * SECOND).await;
    assert_eq!(fixture.script().put_calls, 30);
}

#[tokio::test(start_paused = true)]
async fn pause_and_stop_do_not_wait_for_the_retry() {
    let mut fixture = sink_in_outage().await;
    fixture.advance(110 * SECOND).await;

    fixture.set_directive(Directive::Pause);
    fixture.advance(SECOND / 10).await;
    assert_eq!(fixture.phase.current().0, Phase::Paused);

    fixture.set_directive(Directive::Run);
    fixture.advance(SECOND).await;
    assert!(fixture.stop().await < SECOND / 10);
}
