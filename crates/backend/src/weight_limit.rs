//! Limits a batch by the weight of its records, for topics whose records are too large to be limited by their number.

use std::fmt;

use super::ConsumerRecord;

type Weigh = Box<dyn FnMut(&ConsumerRecord) -> usize + Send + Sync>;

/// The limit of a [`ReadBatch`](super::ReadBatch). A read ends with the record that reaches it.
pub struct WeightLimit {
    /// The weight of a full batch. It must be positive.
    pub max: usize,
    weigh: Weigh,
    total: usize,
}

impl WeightLimit {
    /// `weigh` must return at least about the size of a record in bytes.
    pub fn new(max: usize, weigh: impl FnMut(&ConsumerRecord) -> usize + Send + Sync + 'static) -> WeightLimit {
        WeightLimit { max, weigh: Box::new(weigh), total: 0 }
    }

    /// Returns the weight of the records that the last read has delivered.
    pub fn total(&self) -> usize {
        self.total
    }

    pub(super) fn add(&mut self, record: &ConsumerRecord) {
        self.total = self.total.saturating_add((self.weigh)(record));
    }

    pub(super) fn clear(&mut self) {
        self.total = 0;
    }
}

impl fmt::Debug for WeightLimit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} of {}", self.total, self.max)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use connect_api::TopicPartition;

    use super::*;
    use crate::kafka::mock::mock_cluster;
    use crate::{Backend, ClientSettings, Isolation, NewTopic, ProducerRecord, ReadBatch, StartOffset};

    const TIMEOUT: Duration = Duration::from_secs(30);
    const RECORDS: usize = 10;

    async fn create_topic(backend: &dyn Backend, partitions: i32) {
        let topic = NewTopic { name: "t".into(), partitions, replication_factor: 1, config: BTreeMap::new() };

        backend.admin().create_topic(&topic).await.unwrap();
    }

    /// Reads all partitions, of which only the first two have records, in batches of at most three records. Returns
    /// the partition and the offset of each batch's records.
    async fn read_batches(backend: &dyn Backend, partitions: i32) -> Vec<Vec<(i32, i64)>> {
        let writer = backend.writer(&ClientSettings::new(), 1 << 20).unwrap();
        for partition in 0..2 {
            let record = ProducerRecord { partition: Some(partition), ..ProducerRecord::keyed("t", "k", None) };
            assert_eq!(writer.send(&vec![record; RECORDS]).unwrap(), RECORDS);
            writer.flush(TIMEOUT).await.unwrap();
        }

        let start = |partition| (TopicPartition::new("t", partition), StartOffset::At(0));
        let mut reader = backend.shared_reader(&ClientSettings::new(), Isolation::ReadUncommitted).unwrap();
        reader.assign(&Vec::from_iter((0..partitions).map(start))).unwrap();

        let mut batch = ReadBatch { limit: Some(WeightLimit::new(25, |_| 10)), ..ReadBatch::default() };
        let mut batches = Vec::new();
        while batches.iter().map(Vec::len).sum::<usize>() < 2 * RECORDS {
            reader.read(&mut batch, 1000, TIMEOUT).await.unwrap();
            assert!(!batch.is_empty(), "{batches:?}");
            assert_eq!(batch.limit.as_ref().unwrap().total(), 10 * batch.records.len());

            batches
                .push(batch.records.iter().map(|record| (batch.partition(record).partition, record.offset)).collect());
        }
        batches
    }

    fn assert_limited_and_complete(batches: &[Vec<(i32, i64)>]) {
        assert!(batches.iter().all(|batch| batch.len() <= 3), "{batches:?}");

        for partition in 0..2 {
            let records = batches.iter().flatten().filter(|(from, _)| *from == partition);
            assert!(records.map(|(_, offset)| *offset).eq(0..RECORDS as i64), "{batches:?}");
        }
    }

    #[tokio::test]
    async fn kafka_reader_stops_at_the_limit() {
        let cluster = mock_cluster(1);
        cluster.create_topic("t", 2, 1).unwrap();
        let backend = crate::open(&cluster.bootstrap_servers(), &ClientSettings::new()).unwrap();

        assert_limited_and_complete(&read_batches(&*backend, 2).await);
    }

    #[tokio::test]
    async fn local_readers_stop_at_the_limit_and_take_partitions_in_turns() {
        let directory = tempfile::tempdir().unwrap();

        for servers in ["memory:weight-limit".to_owned(), format!("embedded:{}", directory.path().display())] {
            let backend = crate::open(&servers, &ClientSettings::new()).unwrap();
            create_topic(&*backend, 50).await;

            let batches = read_batches(&*backend, 50).await;

            assert_limited_and_complete(&batches);
            assert_eq!(Vec::from_iter(batches[..6].iter().map(|batch| batch[0].0)), [0, 1, 0, 1, 0, 1], "{servers}");
        }
    }
}
