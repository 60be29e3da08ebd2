//! Tests for source topics that are missing or are created by the worker.

use super::*;

/// A topic can be missing after a broker restart, or before it has been created.
#[tokio::test(start_paused = true)]
async fn missing_topic_is_reported_and_awaited() {
    let missing = BackendError::UnknownPartition("there is no topic t".into());
    let fixture = SourceFixture::start(3, |faults| faults.reject_appends(usize::MAX, missing));
    let found = observe_stalls(&fixture, 600 * SECOND).await;
    assert!(matches!(&found[..], [(StallCause::Acks, Some(detail))] if detail.contains("no topic t")), "{found:?}");
    // A count of 0 clears the fault, so the error is never used.
    fixture.faults.reject_appends(0, BackendError::Purged);
    fixture
        .wait_until("the records are stored", async || fixture.stored_count().await == 3 && fixture.delivery.is_idle())
        .await;
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    let offsets = fixture.offsets.clone();
    fixture.join().await.unwrap();
    assert_eq!(offsets.written.lock().unwrap().len(), 1);
}

/// Returns a source that creates its topic with a custom setting, against brokers that fail all metadata requests.
async fn source_with_failing_topic_lookup() -> SourceFixture {
    let describe = |name: &str| NewTopic {
        name: name.to_owned(),
        partitions: 1,
        replication_factor: 1,
        config: [("retention.ms".to_owned(), "1000".to_owned())].into(),
    };
    let converter = SourceConverter::new(TransformChain::default(), test_converters::converters()).into();
    let fixture = SourceFixture::with_topic_creation(
        |backend| TopicCreation::new(backend.admin(), describe),
        converter,
        3,
        |faults| {
            faults.fail_requests(Request::Topics, usize::MAX, BackendError::Retriable("no answer".into()));
        },
    );
    fixture.advance(60 * SECOND).await;
    assert_eq!(fixture.stored_count().await, 0, "sending a record would auto-create the topic with broker defaults");
    fixture
}

#[tokio::test(start_paused = true)]
async fn topic_is_created_before_its_first_record() {
    let fixture = source_with_failing_topic_lookup().await;
    // A count of 0 clears the fault, so the error is never used.
    fixture.faults.fail_requests(Request::Topics, 0, BackendError::Purged);
    fixture
        .wait_until("the records are stored", async || fixture.stored_count().await == 3 && fixture.delivery.is_idle())
        .await;
    let topic = fixture.backend.admin().describe_topic("t").await.unwrap().unwrap();
    assert_eq!(topic.setting("retention.ms"), Some("1000"));
    fixture.directive.send_replace(Directive::Stop { deadline: Instant::now() + 2 * SECOND, commit: true });
    fixture.join().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn stop_ends_the_wait_for_a_topic() {
    let fixture = source_with_failing_topic_lookup().await;
    let started_at = Instant::now();
    fixture.directive.send_replace(Directive::Stop { deadline: started_at + 20 * SECOND, commit: true });
    fixture.wait_until("the runner ends", async || fixture.runner.is_finished()).await;
    assert!(started_at.elapsed() < 11 * SECOND, "{:?}", started_at.elapsed());
    assert_eq!((fixture.stored_count().await, fixture.written_offset_count()), (0, 0), "the records are read again");
    assert_eq!(fixture.script.commits.load(Ordering::SeqCst), 0, "the source system keeps the records");
    fixture.join().await.unwrap();
}
