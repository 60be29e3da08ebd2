//! Models the topics, and the worker that runs a real [`Replica`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use connect_api::sink::Offsets;
use connect_api::{
    ConnectError, HealthReporter, Record, SinkRecord, SinkTaskContext, TimestampType, TopicPartition, async_trait,
};
use connect_change_events::SourceTable;

use crate::memory::MemoryStore;
use crate::{Facts, Failure, FailureKind, Replica, Row, Settings, Store, TargetName, Work};

pub type Topics = BTreeMap<TopicPartition, Log>;

#[derive(Clone, Default)]
pub struct Log {
    /// The topic's ID, or 0 if the brokers have none.
    pub id: u128,
    pub records: Vec<Record>,
    /// Retention has deleted the records before this offset.
    pub start: i64,
    pub committed: i64,
}

pub struct Task {
    replica: Replica<Connection>,
    context: SinkTaskContext,
    positions: Offsets,
    paused: BTreeSet<TopicPartition>,
    messages_left: Arc<AtomicI64>,
}

impl Task {
    pub async fn start(settings: &Settings, topics: &Topics, store: &MemoryStore, health: &HealthReporter) -> Task {
        let context = SinkTaskContext::default().with_health(health.clone());
        let positions: Offsets = topics.iter().map(|(name, log)| (name.clone(), log.committed)).collect();
        context.set_read_starts(positions.clone());
        context.set_topic_ids(topics.iter().map(|(name, log)| (name.topic.to_string(), log.id)).collect());

        let messages_left = Arc::new(AtomicI64::new(i64::MAX));
        let connection = Connection { store: store.clone(), messages_left: messages_left.clone(), rejected_id: None };

        let mut replica = Replica::new(context.clone(), settings.clone(), connection);
        replica.open(&topics.keys().cloned().collect::<Vec<_>>()).await.unwrap();

        Task { replica, context, positions, paused: BTreeSet::new(), messages_left }
    }

    /// Makes the target reject the rows with this ID.
    pub fn reject_id(&mut self, id: i64) {
        self.replica.store().rejected_id = Some(id);
    }

    pub fn set_partition_count(&self, topic: &str, count: usize) {
        self.context.set_partition_counts([(topic.to_owned(), count)].into());
    }

    /// Returns the context, from which the caller takes the dead letters.
    pub fn tolerate_errors(&self) -> SinkTaskContext {
        self.context.accept_errant_records(true);
        self.context.clone()
    }

    pub fn read(&mut self, topics: &Topics, count: usize) -> Vec<SinkRecord> {
        self.apply_requests();
        let mut batch = Vec::new();

        for (name, position) in self.positions.iter_mut().filter(|(name, _)| !self.paused.contains(name)) {
            let log = &topics[name];
            if *position < log.start {
                *position = log.start;
                self.context.add_resets([(name.clone(), log.start)]);
            }

            for record in log.records[*position as usize..].iter().take(count).cloned() {
                let timestamp_type = TimestampType::NoTimestamp;
                batch.push(SinkRecord { record, timestamp_type, original: name.clone(), original_offset: *position });
                *position += 1;
            }
        }
        batch
    }

    /// Puts a batch. The connection breaks after this many requests and responses.
    pub async fn put(&mut self, batch: &[SinkRecord], messages: i64) {
        self.messages_left.store(messages, Ordering::Relaxed);
        self.replica.put(batch).await.unwrap();
    }

    pub async fn commit(&mut self, topics: &mut Topics) {
        self.apply_requests();

        for (name, offset) in self.replica.pre_commit(&self.positions).await.unwrap() {
            topics.get_mut(&name).unwrap().committed = offset;
        }
    }

    fn apply_requests(&mut self) {
        let requests = self.context.take_requests();

        self.positions.extend(requests.rewinds);
        self.paused.extend(requests.pause);
        self.paused.retain(|name| !requests.resume.contains(name));
    }
}

struct Connection {
    store: MemoryStore,
    messages_left: Arc<AtomicI64>,
    rejected_id: Option<i64>,
}

impl Connection {
    fn pass(&mut self) -> Result<&mut MemoryStore, Failure> {
        match self.messages_left.fetch_sub(1, Ordering::Relaxed) {
            1.. => Ok(&mut self.store),
            _ => Err(Failure::new(FailureKind::Unreachable, ConnectError::retriable("the connection is broken"))),
        }
    }
}

fn writes_id(work: &Work<'_>, id: i64) -> bool {
    let mut rows = work.writes.iter().filter_map(|index| work.records[*index].event().ok()??.after);

    rows.any(|row| row.values()[0].as_i64() == Some(id))
}

#[async_trait]
impl Store for Connection {
    fn locate(&mut self, topic: &str, route: &str, source: SourceTable<'_>) -> Result<TargetName, Failure> {
        self.store.locate(topic, route, source)
    }

    async fn read(&mut self) -> Result<Vec<Row>, Failure> {
        self.pass()?.read().await
    }

    async fn insert(&mut self, rows: &[Row]) -> Result<(), Failure> {
        self.pass()?.insert(rows).await
    }

    async fn inspect(&mut self, tables: &[TargetName]) -> Result<Vec<Option<Facts>>, Failure> {
        self.pass()?.inspect(tables).await
    }

    async fn has_rows(&mut self, table: &TargetName) -> Result<bool, Failure> {
        self.pass()?.has_rows(table).await
    }

    async fn commit(&mut self, works: &[Work<'_>]) -> Result<(), Failure> {
        if self.rejected_id.is_some_and(|id| works.iter().any(|work| writes_id(work, id))) {
            return Err(Failure::new(FailureKind::BadRecord, ConnectError::data("the row violates a check")));
        }

        self.pass()?.commit(works).await?;
        self.pass().map(drop)
    }

    async fn discard(&mut self, work_table: &TargetName) -> Result<(), Failure> {
        self.pass()?.discard(work_table).await
    }

    fn keeps_reused_names(&self) -> bool {
        self.store.keeps_reused_names()
    }
}
