//! Reads the stored positions, and compares the target with what the task expects.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use connect_api::{ConnectError, TopicPartition};
use tokio::time::Instant;

use super::{OFF, OPEN, Replica};
use crate::progress::Progress;
use crate::state::{Facts, History, State};
use crate::store::{Failure, FailureKind, Row, Store};

/// The stored rows by ID.
type Rows = HashMap<String, Row>;

/// The state of a row that no transaction has written yet.
const UNUSED: &str = "{}";
/// A target that does not respond must not hold up an offset commit, or the end of the task.
const COMMIT_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits the share of time for reading all rows while thousands of tables are copied again.
const REST_FACTOR: u32 = 10;

impl<S: Store> Replica<S> {
    /// Resumes the partitions that are due, and checks their tables. `checks_all` includes the running partitions.
    pub(super) async fn check(&mut self, checks_all: bool) -> connect_api::Result<()> {
        let started = Instant::now();
        let mut names = Vec::new();

        for name in &self.active {
            let partition = self.partitions.get_mut(name).expect(OPEN);

            match partition.progress {
                Some(_) if checks_all || partition.has_new_table() => names.push(name.clone()),
                None if self.store.is_busy(&partition.id) => partition.retry_soon(),
                None if partition.is_due() => names.push(name.clone()),
                _ => {}
            }
        }

        let result = if names.is_empty() { Ok(()) } else { self.load(&names).await };
        if checks_all {
            self.checked_at = Instant::now();
        }

        if checks_all && std::mem::take(&mut self.is_check_overdue) {
            self.context.request_commit();
        }

        match result {
            Ok(()) => Ok(()),
            Err(failure) => names.iter().try_for_each(|name| self.pause(name, None, &failure, started)),
        }
    }

    /// Finds what a check would find, and leaves the consequences to the next `put`.
    pub(super) async fn check_before_commit(&mut self) {
        let check = async {
            let names: Vec<TopicPartition> = self.partitions.keys().cloned().collect();
            let rows = self.read_rows(&names).await?;

            self.check_tables(&names, &rows).await
        };

        self.is_check_overdue = !matches!(tokio::time::timeout(COMMIT_CHECK_TIMEOUT, check).await, Ok(Ok(())));
        if !self.is_check_overdue {
            self.checked_at = Instant::now();
        }

        for partition in self.partitions.values_mut() {
            let marks = partition.progress.as_ref().map(|progress| progress.marks.clone());
            partition.queue_marks(&marks.unwrap_or_default());

            if !partition.is_idle() {
                self.active.insert(partition.name.clone());
            }
        }
    }

    /// Also forgets the progress that the rows contradict.
    async fn read_rows(&mut self, names: &[TopicPartition]) -> Result<Rows, Failure> {
        let rows: Rows = self.store.read().await?.into_iter().map(|row| (row.id.clone(), row)).collect();

        for name in names {
            let partition = self.partition(name);
            let row = rows.get(&partition.id);

            if partition.progress.as_ref().is_some_and(|it| row.is_none_or(|row| row.token != it.row.token)) {
                partition.forget(row.map_or(0, |row| row.next_offset));
            }
        }
        Ok(rows)
    }

    async fn load(&mut self, names: &[TopicPartition]) -> Result<(), Failure> {
        let mut rows = self.read_rows(names).await?;

        let missing = names.iter().filter(|name| !rows.contains_key(&self.partitions[*name].id));
        let missing: Vec<Row> = missing.map(|name| self.unused_row(name)).collect();
        if !missing.is_empty() {
            self.store.insert(&missing).await?;
            rows = self.read_rows(names).await?;
        }

        let paused: Vec<_> = names.iter().filter(|name| self.partitions[*name].progress.is_none()).collect();
        let needs_memos = paused.iter().any(|name| !self.partitions[*name].has_fenced);
        let memos = if needs_memos { self.tables().memos().await? } else { BTreeMap::new() };

        for name in paused {
            let partition = &self.partitions[name];
            let memo = if partition.has_fenced { Some(&partition.id) } else { memos.get(&partition.memo_key()) };

            let hidden = ConnectError::retriable("the sink cannot read the position that it has just stored");
            let row = rows.get(&partition.id).ok_or(Failure::new(FailureKind::Blocked, hidden))?;

            let has_written = self.store.has_written(&name.topic);
            let memo = memo.map(String::as_str);
            let had_earlier_rows = match partition.has_fenced {
                true => partition.has_earlier_rows,
                false => memos.contains_key(&partition.earlier_rows_key()),
            };

            let (mut progress, has_missed_records) =
                restore(row, memo, partition.fallback_offset, has_written, self.settings.allows_rewinds);

            progress.had_earlier_rows = had_earlier_rows;
            if has_missed_records {
                progress.on_missed_records();
            }

            for index in 0..progress.state.tables.len() {
                let table = &mut progress.state.tables[index];
                table.shaped_run.take_if(|_| !self.settings.follows_shapes);
                if table.is_absent {
                    continue;
                }

                // After an error, the table's next record waits with it.
                match self.store.locate(&name.topic, &table.route, table.source.as_table()) {
                    Ok(target) if target != table.target && self.settings.follows_shapes => {
                        progress.new_names.push((index, target));
                    }
                    Ok(target) => progress.check_name(index, target),
                    Err(_) => {}
                }
            }

            let partition = self.partition(name);
            if !partition.has_fenced {
                partition.load_memos(&memos);
            }
            partition.resume(progress);
        }

        self.check_tables(names, &rows).await
    }

    fn unused_row(&self, name: &TopicPartition) -> Row {
        Row {
            id: self.partitions[name].id.clone(),
            connector: self.settings.connector.clone(),
            topic: name.topic.to_string(),
            token: fastrand::i64(0..),
            next_offset: 0,
            state: UNUSED.to_owned(),
        }
    }

    /// Checks one partition, before its work deletes rows that another sink may have written.
    pub(super) async fn check_one(&mut self, name: &TopicPartition) -> Result<(), Failure> {
        let started = Instant::now();
        if started < self.rests_until {
            return Ok(());
        }

        let names = std::slice::from_ref(name);
        let rows = self.read_rows(names).await?;
        self.rests_until = started + started.elapsed() * REST_FACTOR;

        if self.partitions[name].progress.is_none() {
            return Err(Failure::new(FailureKind::Outdated, ConnectError::retriable("the position has changed")));
        }
        self.check_tables(names, &rows).await
    }

    async fn check_tables(&mut self, names: &[TopicPartition], rows: &Rows) -> Result<(), Failure> {
        let mut places = Vec::new();
        let mut targets = Vec::new();

        for name in names {
            let tables = self.partitions[name].progress.iter().flat_map(|it| &it.state.tables);

            for (index, table) in tables.enumerate().filter(|(_, table)| !table.is_absent) {
                places.push((name, index));
                targets.push(table.target.clone());
            }
        }

        self.release_parked_tables(rows.values());

        let found = self.store.inspect(&targets).await?;
        let other_offsets = self.other_offsets(rows);

        for ((name, index), facts) in places.into_iter().zip(found) {
            let is_sole_writer = self.settings.deletes_stale_rows && self.partition_count(name) == 1;
            let offsets =
                facts.as_ref().filter(|_| is_sole_writer).map(|it| other_offsets.get(it).copied().unwrap_or(0));

            if !self.settings.deletes_stale_rows {
                self.progress(name).accept_other_rows(index);
            }

            self.require_key_if_silent(name);

            let progress = self.progress(name);
            progress.stop_matching_keys(index);
            progress.check_facts(index, facts);
            progress.check_other_writers(index, offsets);
        }
        Ok(())
    }

    /// Sums the offsets that the rows of other tasks have for each table.
    fn other_offsets(&self, rows: &Rows) -> BTreeMap<Facts, i64> {
        let mut others: HashMap<&String, &Row> = rows.iter().collect();
        for partition in self.partitions.values() {
            others.remove(&partition.id);
        }

        let mut sums = BTreeMap::new();
        for table in others.values().filter_map(|row| State::decode(&row.state)).flat_map(|state| state.tables) {
            if let Some(facts) = table.facts {
                *sums.entry(facts).or_default() += table.next_offset.rounded_up();
            }
        }
        sums
    }
}

/// Decides where a partition continues, and whether it may have missed records. `opened_at` is the offset of the
/// consumer group.
fn restore(row: &Row, memo: Option<&str>, opened_at: i64, has_written: bool, allows_rewinds: bool) -> (Progress, bool) {
    if let Some(state) = State::decode(&row.state).filter(|_| memo != Some(OFF)) {
        return (Progress::new(row, state), false);
    }

    let is_unused = row.state == UNUSED;
    let may_rewind = allows_rewinds && row.state.is_empty();
    let (history, next_offset) = match memo {
        // The target has lost the row.
        Some(id) if id == row.id && is_unused => (History::Replayed, 0),
        // The topic is another one.
        Some(id) if id != row.id && id != OFF => (History::Incomplete, opened_at),
        None if opened_at == 0 && is_unused && !has_written => (History::New, 0),
        _ if may_rewind && opened_at <= row.next_offset => (History::Rewound, opened_at),
        _ if opened_at == 0 => (History::Replayed, 0),
        Some(OFF) => (History::Adopted, opened_at),
        None if is_unused && has_written => (History::Adopted, opened_at),
        _ => (History::Incomplete, opened_at),
    };

    let mut progress = Progress::new(&Row { next_offset, ..row.clone() }, State::new(history));
    progress.is_dirty = true;

    (progress, history == History::Incomplete)
}
