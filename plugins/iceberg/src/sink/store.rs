//! Implements the [`Store`] of a task. Its transactions change drafts, which `scheduling` has published later.

mod scheduling;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use connect_api::tables::{Difference, TableState, TableStatus};
use connect_api::{ConnectError, SinkTaskContext, TopicPartition, async_trait};
use connect_change_events::SourceTable;
use connect_copy::topic_name::HASH_SETTING;
use connect_positions::{Alteration, Claim, Facts, Failure, FailureKind, Row, Store, TargetName, Work};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::changes::blocked;
use super::reports::Reports;
use super::slot::{PATIENCE, Slot};
use super::writer::{Job, Shared, TableSummary, Writer, memo_key};
use crate::catalog;
use crate::settings::Settings;

const CONCURRENT_JOBS: usize = 4;

pub(super) struct IcebergStore {
    shared: Arc<Shared>,
    /// By the ID of their position.
    slots: BTreeMap<String, Slot>,
    /// The one table of each topic.
    topic_tables: HashMap<String, TargetName>,
    /// Whether the tables that cannot be written hold so much memory that no other may take more.
    is_full: bool,
}

impl IcebergStore {
    pub fn new(context: SinkTaskContext, settings: Settings) -> crate::error::Result<IcebergStore> {
        let shared = Shared {
            catalog: catalog::open(&settings)?,
            reports: Reports::new(context.health().clone()),
            context,
            settings,
            permits: Semaphore::new(CONCURRENT_JOBS),
            rewrite_permit: Semaphore::new(1),
            tables: Mutex::default(),
        };

        Ok(IcebergStore {
            shared: Arc::new(shared),
            slots: BTreeMap::new(),
            topic_tables: HashMap::new(),
            is_full: false,
        })
    }

    /// Takes each partition with the ID of its position.
    pub async fn open(&mut self, partitions: BTreeMap<String, TopicPartition>) -> connect_api::Result<()> {
        let memos = self.shared.reports.tables.memos().await?;
        self.shared.reports.load(&memos);

        for (id, partition) in &partitions {
            let memo = memos.get(&memo_key(partition)).and_then(|json| serde_json::from_str(json).ok());
            let (writer, job) = Writer::new(self.shared.clone(), id.clone(), partition.clone(), memo);

            let mut slot = Slot::new(self.shared.clone(), partition.clone(), writer);
            if let Some(job) = job {
                slot.start(job);
            }
            self.slots.insert(id.clone(), slot);
        }

        let deadline = Instant::now() + PATIENCE;
        for id in partitions.keys() {
            self.slot(id).wait_until(deadline).await;
        }

        // The replica resumes each of them once it has the position.
        self.shared.context.pause(&partitions.into_values().collect::<Vec<_>>());
        Ok(())
    }

    pub fn close(&mut self, partitions: &[TopicPartition]) {
        for (_, slot) in self.slots.extract_if(.., |_, slot| partitions.contains(&slot.partition)) {
            self.topic_tables.remove(&*slot.partition.topic);

            if let Some(table) = slot.table() {
                self.shared.tables.lock().remove(table);
                self.shared.reports.closed(table);
            }
        }
    }

    fn slot(&mut self, id: &str) -> &mut Slot {
        self.slots.get_mut(id).expect("the partition is open")
    }

    /// Loads a table that has no writer yet. A position in it is later than the one in a memo.
    async fn load(&mut self, name: &TargetName) -> Result<(), Failure> {
        let table = self.shared.catalog.load(name).await?;
        let summary = table.as_ref().map(TableSummary::of);

        // The positions in a parked table are earlier, or belong to an unfinished rename.
        for position in summary.iter().filter(|_| !name.is_parked()).flat_map(|summary| &summary.positions) {
            let writer = self.slots.get_mut(&position.id).and_then(Slot::writer);

            if let Some(writer) = writer.filter(|writer| writer.table().is_none()) {
                writer.restart(table.as_ref())?;
            }
        }

        self.shared.tables.lock().insert(name.clone(), summary);
        Ok(())
    }
}

fn outdated() -> Failure {
    Failure::new(FailureKind::Outdated, ConnectError::retriable("the table is busy, or has another position"))
}

#[async_trait]
impl Store for IcebergStore {
    fn locate(&mut self, topic: &str, route: &str, source: SourceTable<'_>) -> Result<TargetName, Failure> {
        let name = self.shared.settings.names.table(route, source)?;

        let first = self.topic_tables.entry(topic.to_owned()).or_insert_with(|| name.clone());
        if *first != name {
            return Err(blocked(format!(
                "the topic {topic} has both {first} and {name}. Give each table its own topic, as a built-in source \
                 does with {HASH_SETTING}=true"
            )));
        }

        Ok(name)
    }

    async fn read(&mut self) -> Result<Vec<Row>, Failure> {
        let tables = self.shared.tables.lock();
        let stored = tables.values().flatten().flat_map(|table| &table.positions);
        let others = stored.filter(|row| !self.slots.contains_key(&row.id));

        Ok(self.slots.values().filter_map(Slot::position).chain(others).cloned().collect())
    }

    async fn insert(&mut self, rows: &[Row]) -> Result<(), Failure> {
        for row in rows {
            let writer = self.slot(&row.id).writer().ok_or_else(outdated)?;
            writer.position.get_or_insert_with(|| row.clone());
        }
        Ok(())
    }

    /// Writers check their own tables in the background. A routine check of many tables loads each other one only once.
    async fn inspect(&mut self, names: &[TargetName]) -> Result<Vec<Option<Facts>>, Failure> {
        let mut stale: HashSet<&TargetName> = names.iter().collect();
        stale.retain(|name| {
            let is_attached = || self.slots.values().any(|slot| slot.table() == Some(*name));
            !(self.shared.tables.lock().contains_key(name) && (names.len() > 1 || is_attached()))
        });

        for name in stale {
            match self.load(name).await {
                // An error would pause all these tables. The one table reports it when it is written.
                Err(failure) if names.len() > 1 && failure.kind == FailureKind::Blocked => {
                    self.shared.tables.lock().insert(name.clone(), None);
                }
                result => result?,
            }
        }

        let tables = self.shared.tables.lock();
        Ok(names.iter().map(|name| Some(tables.get(name)?.as_ref()?.facts.clone())).collect())
    }

    async fn has_rows(&mut self, name: &TargetName) -> Result<bool, Failure> {
        Ok(self.shared.tables.lock().get(name).and_then(Option::as_ref).is_some_and(|table| table.has_rows))
    }

    /// The writer of a foreign table waits, or asks for a copy if the table is handed over.
    fn adds_to_rows(&self, name: &TargetName, claim: &Claim) -> bool {
        let tables = self.shared.tables.lock();
        let Some(Some(table)) = tables.get(name) else { return true };

        let has_writer = table.claims.iter().any(|other| self.slots.contains_key(&other.id));

        has_writer || claim.is_among(&table.claims)
    }

    async fn commit(&mut self, works: &[Work<'_>]) -> Result<(), Failure> {
        let [work] = works else { unreachable!("this store does not share transactions") };
        let topic = &work.row.topic;

        let partitions = self.shared.context.partition_count(topic).unwrap_or(1);
        if partitions > 1 && !work.writes.is_empty() {
            return Err(blocked(format!(
                "the topic {topic} has {partitions} partitions. Use topics with one partition"
            )));
        }

        if self.is_full && !self.is_busy(&work.row.id) {
            return Err(blocked("the sink's memory is full of changes for other tables, which cannot be written"));
        }

        if let Some(Alteration::Drop(_)) = work.alteration {
            self.topic_tables.remove(topic);
        }

        let slot = self.slot(&work.row.id);
        slot.accepted_offset = work.row.next_offset;
        work.writes.iter().for_each(|index| slot.block_rows.add(&work.records[*index]));

        loop {
            let writer = slot.wait_for_writer().await.ok_or_else(outdated)?;

            let job = match writer.position.as_ref().map(|position| position.token) {
                Some(token) if token == work.row.token => return Ok(()),
                Some(token) if token == work.expected_token => writer.apply(work)?,
                _ => return Err(outdated()),
            };

            if let Some(job) = job {
                slot.start(job);
            }
        }
    }

    /// This always follows a transaction of the partition, so its writer is idle.
    async fn discard(&mut self, work_table: &TargetName) -> Result<(), Failure> {
        for slot in self.slots.values_mut() {
            let backfill = slot.writer().and_then(|writer| writer.backfill());

            if backfill.is_some_and(|backfill| backfill.work_table == *work_table) {
                slot.start(Job::Abandon);
                return Err(outdated());
            }
        }
        Ok(())
    }

    fn shares_transactions(&self) -> bool {
        false
    }

    /// A task does not see the position that another one keeps in a memo, and so would not find a parked table.
    fn can_rename(&self) -> bool {
        self.shared.catalog.can_rename() && self.shared.settings.has_one_task
    }

    fn keeps_reused_names(&self) -> bool {
        true
    }

    /// S3 Tables rejects them.
    fn allows_leading_underscores(&self) -> bool {
        false
    }

    fn is_busy(&self, id: &str) -> bool {
        self.slots.get(id).is_some_and(|slot| slot.job().is_some())
    }

    fn take_marks(&mut self) -> Vec<(String, Difference)> {
        self.shared.reports.take_marks()
    }

    fn status(&self, table: &str, state: TableState, topic: &str) -> TableStatus {
        self.shared.reports.status(table, state, topic)
    }
}
