//! Tests that the backlogs of some partitions do not hold up another partition of a slow reader.

use connect_backend::WeightLimit;

use super::*;

const BACKLOGS: i32 = 12;
const RECORDS_PER_BACKLOG: usize = 80;
const RECORD_BYTES: usize = 100_000;

/// The time that the sink takes for a batch of two records.
const WRITE_DURATION: Duration = Duration::from_millis(40);

async fn change_does_not_wait_for_backlogs(backend: BackendUnderTest) {
    let topic = new_topic(&backend, BACKLOGS + 1).await;
    let writer = writer(&backend);
    let large = record(&topic, "k", &"x".repeat(RECORD_BYTES));
    let in_partition = |partition| ProducerRecord { partition: Some(partition), ..large.clone() };

    for partition in 0..BACKLOGS {
        write(&writer, &vec![in_partition(partition); RECORDS_PER_BACKLOG]).await;
    }
    write(&writer, &[in_partition(BACKLOGS)]).await;

    let start = |partition| (topic_partition(&topic, partition), StartOffset::At(0));
    let mut reader = backend.shared_reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap();
    reader.assign(&Vec::from_iter((0..=BACKLOGS).map(start))).unwrap();

    let limit = WeightLimit::new(2 * RECORD_BYTES, |_| RECORD_BYTES);
    let mut batch = ReadBatch { limit: Some(limit), ..ReadBatch::default() };
    let mut counts = [0; BACKLOGS as usize + 1];
    let mut records_before_change = 0;
    let backlog_records = BACKLOGS as i64 * RECORDS_PER_BACKLOG as i64;

    while counts.iter().sum::<i64>() <= backlog_records {
        reader.read(&mut batch, 1000, WAIT_TIMEOUT).await.unwrap();
        assert!(!batch.is_empty(), "{counts:?}");

        for record in &batch.records {
            let count = &mut counts[batch.partition(record).partition as usize];
            assert_eq!(record.offset, *count, "no record should be skipped or repeated");
            *count += 1;
        }

        if counts[BACKLOGS as usize] == 0 {
            records_before_change = counts.iter().sum();
            tokio::time::sleep(WRITE_DURATION).await;
        }
    }

    assert!(records_before_change < backlog_records / 2, "{records_before_change} records came first");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn change_does_not_wait_for_backlogs_in_kafka() {
    let bootstrap = crate::support::broker().await.bootstrap();
    let backend = connect_backend::kafka::open(bootstrap, &ClientSettings::new()).unwrap();

    change_does_not_wait_for_backlogs(backend).await;
}

#[tokio::test]
#[ignore = "slow: runs in .ci/full"]
async fn change_does_not_wait_for_backlogs_in_the_embedded_store() {
    let directory = tempfile::tempdir().unwrap();

    change_does_not_wait_for_backlogs(connect_backend::embedded::open(directory.path()).unwrap()).await;
}
