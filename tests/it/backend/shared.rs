//! Tests that readers that share a Kafka client behave like other readers and are isolated from each other.

use connect_test_size::rounds;

use super::*;

/// A backend that creates every reader with [`Backend::shared_reader`].
struct SharedReaderBackend(BackendUnderTest);

#[async_trait::async_trait]
impl Backend for SharedReaderBackend {
    fn writer(&self, settings: &ClientSettings, max_bytes: usize) -> connect_backend::Result<Arc<dyn RecordWriter>> {
        self.0.writer(settings, max_bytes)
    }

    async fn transactional_writer(
        &self,
        settings: &ClientSettings,
        transactional_id: &str,
        timeout: Duration,
    ) -> connect_backend::Result<Arc<dyn connect_backend::TransactionalWriter>> {
        self.0.transactional_writer(settings, transactional_id, timeout).await
    }

    fn reader(
        &self,
        settings: &ClientSettings,
        isolation: Isolation,
    ) -> connect_backend::Result<Box<dyn RecordReader>> {
        self.0.shared_reader(settings, isolation)
    }

    fn committed_offsets(&self) -> Arc<dyn connect_backend::CommittedOffsets> {
        self.0.committed_offsets()
    }

    fn admin(&self) -> Arc<dyn connect_backend::TopicAdmin> {
        self.0.admin()
    }
}

async fn kafka() -> BackendUnderTest {
    let bootstrap = crate::support::broker().await.bootstrap();
    Arc::new(SharedReaderBackend(connect_backend::kafka::open(bootstrap, &ClientSettings::new()).unwrap()))
}

macro_rules! on_kafka {
    ($($case:ident),* $(,)?) => {
        mod on_kafka {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $case() {
                    super::$case(super::kafka().await).await;
                }
            )*
        }
    };
}

with_reader_cases!(on_kafka:
    readers_of_same_partition_are_isolated,
    readers_starting_at_same_offset_advance_independently,
    idle_reader_does_not_block_others,
    partition_moves_between_readers,
    dropped_reader_does_not_leave_partition_paused,
    errors_reach_only_the_affected_reader,
    frequent_seeks_return_correct_records,
);

/// Returns the offsets and values that `read_records` yields for this range of `numbered_records`.
fn values(numbers: std::ops::Range<i64>) -> Vec<(i64, String)> {
    numbers.map(|number| (number, number.to_string())).collect()
}

async fn readers_of_same_partition_are_isolated(backend: BackendUnderTest) {
    let (topic, other) = (new_topic(&backend, 1).await, new_topic(&backend, 1).await);
    write(&writer(&backend), &numbered_records(&topic, 10)).await;
    write(&writer(&backend), &numbered_records(&other, 4)).await;
    let [mut one, mut two, mut three] = [(); 3].map(|()| reader_from_start(&backend, &topic));
    assert_eq!(read_records(&mut one, 4).await, values(0..4));
    one.pause(&[topic_partition(&topic, 0)]).unwrap();
    assert_eq!(read_records(&mut two, 10).await, values(0..10));
    two.seek(&[(topic_partition(&topic, 0), 8)]).await.unwrap();
    two.add(&[(topic_partition(&other, 0), StartOffset::At(3))]).unwrap();
    assert_eq!(read_records(&mut three, 10).await, values(0..10));
    let mut both = read_records(&mut two, 3).await;
    both.sort();
    assert_eq!(both, [(3, "3".into()), (8, "8".into()), (9, "9".into())]);
    drop(two);
    assert_no_records(&mut one).await;
    one.resume(&[topic_partition(&topic, 0)]).unwrap();
    assert_eq!(read_records(&mut one, 6).await, values(4..10));
    write(&writer(&backend), &[record(&topic, "k", "10")]).await;
    for reader in [&mut one, &mut three] {
        assert_eq!(read_records(reader, 1).await, values(10..11));
    }
}

async fn readers_starting_at_same_offset_advance_independently(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    write(&writer(&backend), &numbered_records(&topic, 10)).await;
    let (partition, start) = ([topic_partition(&topic, 0)], [(topic_partition(&topic, 0), StartOffset::At(0))]);
    let [mut dropped, mut pausing, mut seeking, mut steady] =
        [(); 4].map(|()| reader(&backend, Isolation::ReadUncommitted, &start));
    for reader in [&mut dropped, &mut pausing, &mut seeking, &mut steady] {
        assert_eq!(read_records(reader, 4).await, values(0..4));
        assert_eq!(reader.position(&partition[0]), Some(4));
    }
    drop(dropped);
    pausing.pause(&partition).unwrap();
    seeking.seek(&[(topic_partition(&topic, 0), 1)]).await.unwrap();
    assert_eq!(read_records(&mut steady, 6).await, values(4..10));
    assert_no_records(&mut pausing).await;
    assert_eq!(read_records(&mut seeking, 9).await, values(1..10));
    pausing.resume(&partition).unwrap();
    assert_eq!(read_records(&mut pausing, 6).await, values(4..10));
    // Readers at the same position can share one fetch. Empty reads give these readers the chance to do so again.
    for reader in [&mut pausing, &mut seeking, &mut steady] {
        assert_no_records(reader).await;
        assert_no_records(reader).await;
    }
    for number in 10..13 {
        write(&writer(&backend), &[record(&topic, "k", &number.to_string())]).await;
        for reader in [&mut pausing, &mut seeking, &mut steady] {
            assert_eq!(read_records(reader, 1).await, values(number..number + 1));
        }
    }
}

async fn idle_reader_does_not_block_others(backend: BackendUnderTest) {
    // The client prefetches ten records, or slightly more because it always processes a whole fetch response.
    let settings = ClientSettings::from([
        ("queued.min.messages".to_owned(), "10".to_owned()),
        ("max.partition.fetch.bytes".to_owned(), "1000".to_owned()),
    ]);
    let (stuck, topic) = (new_topic(&backend, 1).await, new_topic(&backend, 1).await);
    write(&writer(&backend), &numbered_records(&stuck, 5000)).await;
    let open = |topic: &str| {
        let mut reader = backend.reader(&settings, Isolation::ReadUncommitted).unwrap();
        reader.assign(&[(topic_partition(topic, 0), StartOffset::Beginning)]).unwrap();
        reader
    };
    let (mut idle, mut reader) = (open(&stuck), open(&topic));
    for round in 0..20 {
        write(&writer(&backend), &numbered_records(&topic, 100)).await;
        assert_eq!(read_records(&mut reader, 100).await.last(), Some(&(round * 100 + 99, "99".into())));
    }
    assert_eq!(read_records(&mut idle, 5000).await, values(0..5000));
}

/// A reader that is assigned a partition receives every record from its own start offset, and nothing that was
/// prefetched for another reader.
async fn partition_moves_between_readers(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    write(&writer(&backend), &numbered_records(&topic, 100)).await;
    let partition = [topic_partition(&topic, 0)];
    let mut readers = [(); 3].map(|()| reader(&backend, Isolation::ReadUncommitted, &[]));
    for round in 0..60 {
        let reader = &mut readers[round % 3];
        // Jump around in the topic.
        let start = (round * 37 % 90) as i64;
        reader.add(&[(topic_partition(&topic, 0), StartOffset::At(start))]).unwrap();
        if round % 2 == 0 {
            assert_eq!(read_records(reader, 10).await, values(start..start + 10), "round {round}");
            assert_eq!(reader.position(&partition[0]), Some(start + 10));
        }
        if round % 5 == 0 {
            *reader = super::reader(&backend, Isolation::ReadUncommitted, &[]);
        } else {
            reader.remove(&partition).unwrap();
        }
    }
    for reader in &mut readers {
        assert_no_records(reader).await;
    }
}

async fn dropped_reader_does_not_leave_partition_paused(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    write(&writer(&backend), &numbered_records(&topic, 3)).await;
    // Keeps the shared client open.
    let _other = reader_from_start(&backend, &new_topic(&backend, 1).await);
    for _ in 0..3 {
        let mut reader = reader_from_start(&backend, &topic);
        assert_eq!(read_records(&mut reader, 3).await, values(0..3));
        reader.pause(&[topic_partition(&topic, 0)]).unwrap();
    }
    let mut reader = reader_from_start(&backend, &topic);
    reader.pause(&[topic_partition(&topic, 0)]).unwrap();
    reader.assign(&[(topic_partition(&topic, 0), StartOffset::At(1))]).unwrap();
    assert_eq!(read_records(&mut reader, 2).await, values(1..3));
    reader.pause(&[topic_partition(&topic, 0)]).unwrap();
    reader.remove(&[topic_partition(&topic, 0)]).unwrap();
    reader.add(&[(topic_partition(&topic, 0), StartOffset::At(2))]).unwrap();
    assert_eq!(read_records(&mut reader, 1).await, values(2..3));
}

/// An out-of-range offset stands for all errors. A partition that does not exist would not do, because a client, shared
/// or not, reports no error for it.
async fn errors_reach_only_the_affected_reader(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    write(&writer(&backend), &numbered_records(&topic, 2)).await;
    let mut good = reader_from_start(&backend, &topic);
    let mut out_of_range =
        reader(&backend, Isolation::ReadUncommitted, &[(topic_partition(&topic, 0), StartOffset::At(50))]);
    let (mut batch, deadline) = (ReadBatch::default(), tokio::time::Instant::now() + WAIT_TIMEOUT);
    let error = loop {
        assert!(tokio::time::Instant::now() < deadline, "no error was reported");
        match out_of_range.read(&mut batch, 10, WAIT_TIMEOUT).await {
            Ok(()) => assert_eq!(batch.records, []),
            Err(error) => break error,
        }
    };
    assert!(matches!(&error, BackendError::OffsetOutOfRange(reason) if reason.contains(&topic)), "{error:?}");
    assert_eq!(read_records(&mut good, 2).await, values(0..2));
    assert_no_records(&mut good).await;
}

/// Each seek unassigns and reassigns the partition while records from the previous position are still in flight.
async fn frequent_seeks_return_correct_records(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    write(&writer(&backend), &numbered_records(&topic, 1000)).await;
    let mut reader = reader_from_start(&backend, &topic);
    for round in 0..rounds((40, 80)) as i64 {
        let to = round * 611 % 990;
        reader.seek(&[(topic_partition(&topic, 0), to)]).await.unwrap();
        if round % 3 != 0 {
            assert_eq!(read_records(&mut reader, 5).await, values(to..to + 5), "round {round}");
        }
    }
}
