//! Runs the real [`Replica`](crate::Replica) and the real stamps through seeded faults.
//!
//! `CONNECT_NODE_COPY_SEEDS` sets the number of seeds.

mod blocks;
mod late_key;
mod lost_state;
mod renames;
mod sink;
mod source;

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::tables::{Difference, TableState, WANTED_COPY_PREFIX};
use connect_api::{HealthReporter, Record, SinkRecord, TopicPartition};
use connect_change_events::{ChangeEvent, SourceId};
use fastrand::Rng;

use self::sink::{Log, Topics};
use self::source::{Cells, Database, IDS, KEYED, TABLES, UNIQUE_COLUMN};
use crate::Settings;
use crate::memory::{Contents, MemoryStore, MemoryTable};
use crate::rule::{REMOVED, Rule};
use crate::state::{EarlierRows, State, TargetName};

const STEPS: usize = 200;
/// The topic of both tables, in the histories that have only one.
const MERGED: &str = "merged";
/// The ID of a topic in an embedded store, which the histories with an even seed use.
const EMBEDDED_TOPIC_ID: u128 = 1 << 64 | 1;
/// The hashes in the ID of the source.
const ADDRESS: u32 = 1;
const SERVER: u32 = 10;
const SECOND_COPY_ROW: Cells = [IDS, -1, 0];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    KillSource,
    KillSink,
    FreezeSource,
    FreezeSink,
    BreakConnection,
    RepeatRecord,
    RequestCopy,
    TargetGoesBack,
    EarlyStart,
    DropTable,
    Retention,
    LoseRecord,
    Fork,
}

use Fault::*;

/// After these, no table needs a copy.
const HARMLESS: [Fault; 8] =
    [KillSource, KillSink, FreezeSource, FreezeSink, BreakConnection, RepeatRecord, RequestCopy, TargetGoesBack];
const HARMFUL: [Fault; 5] = [EarlyStart, DropTable, Retention, LoseRecord, Fork];

struct World {
    random: Rng,
    faults: Vec<Fault>,
    database: Database,
    source: source::Task,
    frozen_source: Option<source::Task>,
    topics: Topics,
    health: HealthReporter,
    settings: Settings,
    sink: sink::Task,
    frozen_sink: Option<(sink::Task, Vec<SinkRecord>)>,
    target: MemoryStore,
    backups: Vec<Contents>,
    /// The highest counter that a reader has seen in each row.
    counters: BTreeMap<i64, i64>,
    has_second_copy: bool,
    /// The number of records that the source sends before it switches to blocks.
    events_before_blocks: usize,
}

impl World {
    async fn new(seed: u64, possible: &[Fault]) -> World {
        let mut random = Rng::with_seed(seed);
        let mut faults = possible.to_vec();
        random.shuffle(&mut faults);
        faults.truncate(random.usize(1..=faults.len()));

        let mut database = Database::default();
        database.source_id = Some(SourceId::new(ADDRESS, [SERVER]));
        (0..12).for_each(|_| database.write(&mut random));

        let target = MemoryStore::default();
        target.lock().unique_column = random.bool().then(|| UNIQUE_COLUMN.to_owned());
        let empty = target.lock().clone();

        let names = if random.u8(..4) == 0 { &[MERGED][..] } else { &TABLES };
        let log = Log { id: if seed.is_multiple_of(2) { EMBEDDED_TOPIC_ID } else { u128::MAX }, ..Log::default() };
        let topics = names.iter().map(|name| (TopicPartition::new(*name, 0), log.clone())).collect();
        let health = HealthReporter::default();
        let settings = Settings { conflicts_max: if random.bool() { 3 } else { 1000 }, ..Settings::new("sink") };

        World {
            source: source::Task::start(&mut database),
            sink: sink::Task::start(&settings, &topics, &target, &health).await,
            frozen_source: None,
            frozen_sink: None,
            backups: vec![empty],
            counters: BTreeMap::new(),
            has_second_copy: false,
            events_before_blocks: usize::MAX,
            random,
            faults,
            database,
            topics,
            health,
            settings,
            target,
        }
    }

    async fn run(mut self) -> Result<(), String> {
        if !self.faults.contains(&EarlyStart) {
            self.commit().await;
        }

        for _ in 0..STEPS {
            match self.random.u8(..100) {
                ..8 => self.inject().await,
                8..11 => self.thaw().await,
                11..15 => self.commit().await,
                15..40 => self.database.write(&mut self.random),
                40..70 => self.run_source(),
                70.. => self.run_sink(i64::MAX).await,
            }
            self.observe(Duration::from_millis(200)).await?;
        }

        self.settle().await
    }

    async fn exchange(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.run_source();
            self.commit_source();
            self.run_sink(i64::MAX).await;
            self.observe(Duration::from_millis(400)).await.unwrap();
        }
    }

    /// Runs without faults until the copy has been right for a while.
    async fn settle(&mut self) -> Result<(), String> {
        self.thaw().await;
        let mut quiet_rounds = 0;

        for round in 0..600 {
            // A table waits for good if more rows exchange their codes than the task can set aside.
            let is_waiting = self.health.tables().status(KEYED).is_some_and(|it| it.state == TableState::Waiting);
            if round >= 100 && is_waiting && self.settings.conflicts_max < IDS as usize {
                self.settings.conflicts_max = 1000;
                self.replace_sink().await;
            }

            self.run_source();
            self.commit_source();
            self.run_sink(i64::MAX).await;
            self.observe(Duration::from_millis(400)).await?;

            quiet_rounds = if self.compare().is_ok() { quiet_rounds + 1 } else { 0 };
            if quiet_rounds == 30 {
                break;
            }
        }
        self.compare()
    }

    fn compare(&self) -> Result<(), String> {
        let marks = self.health.tables().marks();
        if marks.iter().any(|(table, ..)| table != KEYED) || marks.is_empty() == self.has_second_copy {
            return Err(format!("the marks are {marks:?}"));
        }

        for table in TABLES {
            let mut expected = self.database.rows(table);
            expected.extend((table == KEYED && self.has_second_copy).then_some(SECOND_COPY_ROW));

            let found = self.rows(table);
            if found != expected {
                return Err(format!("{table} has {found:?} instead of {expected:?}"));
            }
        }

        let tables: Vec<String> = self.target.lock().tables.keys().cloned().collect();
        if tables == TABLES { Ok(()) } else { Err(format!("the target has the tables {tables:?}")) }
    }

    fn rows(&self, table: &str) -> Vec<Cells> {
        rows_of(&self.target, table)
    }

    /// Lets time pass, forwards the sink's sink requests, and reads the target.
    async fn observe(&mut self, time: Duration) -> Result<(), String> {
        tokio::time::advance(time).await;
        let is_harmless = self.is_harmless();

        for key in self.health.tables().memos().await.unwrap().keys() {
            let Some(sink_request) = key.strip_prefix(WANTED_COPY_PREFIX) else { continue };
            if is_harmless {
                return Err(format!("a copy is not needed, but the marks are {:?}", self.health.tables().marks()));
            }

            let is_wanted = |table: &&str| sink_request.contains(table) || sink_request == format!("{MERGED}:");
            self.database.requests.extend(TABLES.into_iter().filter(is_wanted));
            self.health.tables().set_memo(key, None);
        }

        for [id, _, counter] in self.rows(KEYED) {
            if self.counters.insert(id, counter) > Some(counter) && is_harmless {
                return Err(format!("the counter of row {id} has gone back"));
            }
        }
        Ok(())
    }

    fn is_harmless(&self) -> bool {
        self.faults.iter().all(|fault| HARMLESS.contains(fault))
    }

    fn append(&mut self, record: Record) {
        let is_its_topic = |name: &TopicPartition| [&*record.topic, MERGED].contains(&&*name.topic);
        let (_, log) = self.topics.iter_mut().find(|(name, _)| is_its_topic(name)).unwrap();

        log.records.push(record);
    }

    fn deliver(&mut self, count: usize) {
        let records: Vec<Record> = self.source.buffer.drain(..count.min(self.source.buffer.len())).collect();

        self.produce(records);
    }

    fn produce(&mut self, mut records: Vec<Record>) {
        match self.events_before_blocks {
            0 => records = blocks::pack(records, &mut self.random),
            count => self.events_before_blocks = count.saturating_sub(records.len()),
        }

        records.into_iter().for_each(|record| self.append(record));
    }

    fn run_source(&mut self) {
        (0..self.random.u8(1..4)).for_each(|_| self.source.poll(&mut self.database));

        let count = self.random.usize(..8);
        self.deliver(count);
    }

    async fn run_sink(&mut self, messages: i64) {
        let batch = self.sink.read(&self.topics, self.random.usize(1..8));

        self.sink.put(&batch, messages).await;
    }

    fn commit_source(&mut self) {
        self.deliver(usize::MAX);
        self.database.committed = Some(self.source.offset.clone());
    }

    async fn commit(&mut self) {
        self.commit_source();

        if self.random.bool() {
            self.sink.commit(&mut self.topics).await;
        }
        self.backups.push(self.target.lock().clone());
    }

    fn replace_source(&mut self) -> source::Task {
        let old = std::mem::replace(&mut self.source, source::Task::start(&mut self.database));

        // A task that freezes before it has announced itself causes a mark when it wakes.
        if !self.faults.contains(&EarlyStart) {
            self.deliver(usize::MAX);
        }
        old
    }

    async fn replace_sink(&mut self) -> sink::Task {
        let new = sink::Task::start(&self.settings, &self.topics, &self.target, &self.health).await;

        std::mem::replace(&mut self.sink, new)
    }

    async fn thaw(&mut self) {
        if let Some(task) = self.frozen_source.take() {
            self.produce(task.buffer.into());
        }

        if let Some((mut task, batch)) = self.frozen_sink.take() {
            task.put(&batch, i64::MAX).await;
        }
    }

    async fn inject(&mut self) {
        let table = TABLES[self.random.usize(..2)];
        let amount = self.random.usize(..6);
        (0..amount).for_each(|_| self.source.poll(&mut self.database));

        match self.faults[self.random.usize(..self.faults.len())] {
            KillSource | EarlyStart => _ = self.replace_source(),
            FreezeSource => self.frozen_source = Some(self.replace_source()),
            Fork => {
                self.database.fork(amount);
                (0..self.random.u8(..6)).for_each(|_| self.database.write(&mut self.random));
                self.frozen_source = Some(self.replace_source());
            }
            BreakConnection => self.run_sink(amount as i64).await,
            KillSink => {
                self.run_sink(amount as i64).await;
                self.replace_sink().await;
            }
            FreezeSink => {
                let batch = self.sink.read(&self.topics, amount);
                self.frozen_sink = Some((self.replace_sink().await, batch));
            }
            RepeatRecord => self.produce(self.source.buffer.clone().into()),
            LoseRecord => self.lose_record(),
            Retention => {
                let log = self.random.choice(self.topics.values_mut()).unwrap();
                log.start = log.start.max(log.records.len() as i64 - amount as i64);
            }
            RequestCopy => self.database.requests.push(table),
            DropTable => _ = self.target.lock().tables.remove(table),
            TargetGoesBack => {
                *self.target.lock() = self.random.choice(&self.backups).unwrap().clone();
                self.counters.clear();
            }
        }
    }

    /// Loses a record without a gap in the offsets. Only a later record of its run can show that.
    fn lose_record(&mut self) {
        let buffer = &mut self.source.buffer;

        if buffer.iter().skip(1).any(|later| later.topic == buffer[0].topic) {
            buffer.pop_front();
            self.deliver(usize::MAX);
        }
    }

    /// Gives the target the rows of the keyed table and another one, as a restored dump does.
    fn restore_dump(&mut self) {
        let mut contents = self.target.lock();
        let rows = &mut contents.tables.entry(KEYED.to_owned()).or_default().rows;

        for cells in self.database.rows(KEYED).into_iter().chain([SECOND_COPY_ROW]) {
            let record = source::event(KEYED, "r", None, Some(cells));
            let row = ChangeEvent::read(&record).unwrap().unwrap().after.unwrap().to_struct().unwrap();

            rows.push((record.key.value.clone(), row));
        }
    }

    /// Leaves the copy as version 0.6 did after it had written to a table with a row from elsewhere.
    async fn add_earlier_row(&mut self) {
        self.commit().await;
        self.settle().await.unwrap();
        self.add_second_copy().await;

        let work_table = TargetName { schema: None, name: "__connect_copy_keys".to_owned() };
        {
            let mut contents = self.target.lock();
            contents.tables.insert(work_table.name.clone(), MemoryTable::default());
            contents.positions.retain(|_, row| row.connector == "sink");

            for row in contents.positions.values_mut() {
                let mut state = State::decode(&row.state).unwrap();

                for table in state.tables.iter_mut().filter(|table| table.target.name == KEYED) {
                    table.is_foreign = true;
                    table.earlier_rows = Some(EarlierRows::Listed(work_table.clone()));
                }
                row.state = state.encode();
            }
        }

        self.health.tables().mark(KEYED, Difference::ExtraRows, "it had rows before this copy began");
        self.replace_sink().await;
    }

    async fn add_second_copy(&mut self) {
        let records = vec![source::event(KEYED, "r", None, Some(SECOND_COPY_ROW))];
        let topics = Topics::from([(TopicPartition::new("other", 0), Log { records, ..Log::default() })]);
        let health = HealthReporter::default();

        let merging = Settings { deletes_stale_rows: false, ..Settings::new("second") };
        let mut second = sink::Task::start(&merging, &topics, &self.target, &health).await;
        let batch = second.read(&topics, 1);
        second.put(&batch, i64::MAX).await;

        self.has_second_copy = true;
    }
}

fn rows_of(target: &MemoryStore, table: &str) -> Vec<Cells> {
    let contents = target.lock();
    let rows = contents.tables.get(table).into_iter().flat_map(|table| &table.rows);

    let mut rows: Vec<Cells> = rows.map(|(_, row)| [0, 1, 2].map(|it| row.values()[it].as_i64().unwrap())).collect();
    rows.sort_unstable();
    rows
}

async fn first_failure(faults: &[Fault], seeds: u64) -> Option<String> {
    for seed in 0..seeds {
        let world = World::new(seed, faults).await;
        let chosen = world.faults.clone();

        if let Err(problem) = world.run().await {
            return Some(format!("seed {seed} with {chosen:?}: {problem}"));
        }
    }
    None
}

fn seeds() -> u64 {
    let is_quick = std::env::var("CONNECT_NODE_TESTS").is_ok_and(|tests| tests == "quick");

    std::env::var("CONNECT_NODE_COPY_SEEDS").map_or(if is_quick { 20 } else { 500 }, |count| count.parse().unwrap())
}

#[tokio::test(start_paused = true)]
async fn each_change_is_applied_once_without_a_copy() {
    assert_eq!(first_failure(&HARMLESS, seeds()).await, None);
}

#[tokio::test(start_paused = true)]
async fn every_table_ends_equal_and_unmarked() {
    assert_eq!(first_failure(&[&HARMLESS[..], &HARMFUL].concat(), seeds()).await, None);
}

/// A second copy adds a row to the keyed table, which the first one then copies again.
async fn share_table(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed, &[KillSource, KillSink, FreezeSink, BreakConnection]).await;
    world.commit().await;
    world.settle().await?;

    world.add_second_copy().await;
    world.database.requests.push(KEYED);

    for _ in 0..5 {
        world.run_source();
        world.inject().await;
    }
    world.settle().await
}

#[tokio::test(start_paused = true)]
async fn shared_table_is_marked_and_keeps_the_other_rows() {
    for seed in 0..seeds() / 4 {
        assert_eq!(share_table(seed).await, Ok(()), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn declaring_a_merge_removes_the_marks_for_other_rows() {
    for has_earlier_row in [false, true] {
        let mut world = World::new(0, &[KillSink]).await;
        match has_earlier_row {
            true => world.add_earlier_row().await,
            false => world.commit().await,
        }

        for round in 0..100 {
            if round == 50 && !has_earlier_row {
                world.add_second_copy().await;
            }

            world.run_sink(i64::MAX).await;
            world.observe(Duration::from_secs(1)).await.unwrap();
        }
        assert_eq!(world.health.tables().marks().len(), 1);

        world.settings.deletes_stale_rows = false;
        world.replace_sink().await;

        assert_eq!(world.health.tables().marks(), []);
        assert!(world.rows(KEYED).contains(&SECOND_COPY_ROW));
    }
}

#[tokio::test(start_paused = true)]
async fn table_with_rows_from_elsewhere_waits_untouched_until_it_is_taken_over() {
    for seed in 0..seeds() / 4 {
        let mut world = World::new(seed, &[KillSource, KillSink, FreezeSink, BreakConnection, RepeatRecord]).await;
        world.restore_dump();
        let rows = world.rows(KEYED);

        (0..20).for_each(|_| world.database.write(&mut world.random));

        let mut is_explained = false;
        for _ in 0..100 {
            world.exchange(1).await;

            let mut problems = world.health.tables().report().into_values().filter_map(|it| it.status.problem);
            is_explained |= problems.any(|problem| problem.contains("--take-over"));
        }

        assert_eq!(world.rows(KEYED), rows, "seed {seed}");
        assert!(is_explained, "seed {seed}");

        // A copy is needed now, as after a harmful fault.
        world.faults.push(Retention);
        world.settings.take_over.entries = vec![KEYED.to_owned()];
        world.replace_sink().await;
        assert_eq!(world.settle().await, Ok(()), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn earlier_row_stays_after_the_stored_state_is_lost() {
    for seed in 0..seeds() / 2 {
        let mut world = World::new(seed, &[Retention]).await;
        world.add_earlier_row().await;

        // The sink cannot tell then which table of a merged topic had the earlier rows, and copies none of them again.
        if world.topics.len() == 1 {
            continue;
        }

        world.exchange(50).await;
        world.sink.commit(&mut world.topics).await;

        // The target loses the rows, or a change of the offsets empties them.
        match seed % 2 {
            0 => world.target.lock().positions.clear(),
            _ => world.target.lock().positions.values_mut().for_each(|row| row.state.clear()),
        }
        world.replace_sink().await;

        (0..30).for_each(|_| world.database.write(&mut world.random));
        if world.database.has_truncated(KEYED) {
            continue;
        }

        world.exchange(100).await;
        assert_eq!(world.settle().await, Ok(()), "seed {seed}");
    }
}

/// The source starts over, which would have any other table copied again.
#[tokio::test(start_paused = true)]
async fn earlier_row_that_the_source_lacks_stays_and_is_marked() {
    for seed in 0..seeds() / 4 {
        let mut world = World::new(seed, &[EarlyStart]).await;
        world.add_earlier_row().await;

        world.database.committed = None;
        world.replace_source();
        world.commit_source();

        world.exchange(100).await;

        assert_eq!(world.settle().await, Ok(()), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_rule_is_needed() {
    for (rule, fault) in [
        (Rule::CompareToken, FreezeSink),
        (Rule::CompareToken, TargetGoesBack),
        (Rule::CheckWhileIdle, TargetGoesBack),
        (Rule::MarkAfterReset, Retention),
        (Rule::MarkAfterSequenceGap, LoseRecord),
        (Rule::MarkAfterFork, Fork),
        (Rule::MarkAfterSecondSnapshot, EarlyStart),
        (Rule::MarkAfterLostTable, DropTable),
        (Rule::SkipResentChanges, KillSource),
        (Rule::SkipSeenSequences, RepeatRecord),
        (Rule::SkipEarlierRuns, FreezeSource),
        (Rule::StoreUnwritten, KillSink),
    ] {
        let run = async |seed, removed| {
            REMOVED.set(removed);
            World::new(seed, &[fault]).await.run().await
        };

        let mut seed = 0;
        while run(seed, Some(rule)).await.is_ok() {
            seed += 1;
            assert!(seed < 300, "no history needs {rule:?}");
        }
        assert_eq!(run(seed, None).await, Ok(()), "seed {seed} with {fault:?}");
    }

    REMOVED.set(Some(Rule::SpareSharedTables));
    assert!(share_table(0).await.is_err());
}
