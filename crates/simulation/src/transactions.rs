//! Simulates compare-and-append, a conditional write to the config topic, under the transactional ID that all workers
//! share. A writer fences all other writers, checks its precondition against the whole topic, and commits atomically.
//! Plain appends from other workers can still occur between the check and the commit.

use super::clock::{MS, Micros};
use super::fold::ConfigState;
use super::log::{ConfigRecord, TaskSet};
use super::messages::{CONFIG_SLOT, ConditionalWrite, Message, ProcessMessage, Record, Transaction};
use super::rules::RuleSwitches;
use super::world::World;
use connect_cluster::{AppendFailure, Event, Token};

/// The transaction timeout, after which the coordinator aborts.
const TRANSACTION_TIMEOUT: Micros = 5_000 * MS;

/// The maximum number of attempts. An attempt is fenced when another worker starts a transaction.
const MAX_ATTEMPTS: u32 = 8;

/// The base of the randomized backoff, which doubles with each attempt.
const BASE_BACKOFF: Micros = 50 * MS;

enum TransactionOutcome {
    Done,
    /// The precondition did not hold.
    Rejected,
    /// The write failed or its outcome is unknown.
    Failed,
}

impl World {
    /// Takes over the transactional ID and checks the precondition against the end of the topic.
    pub(super) fn begin_transaction(&mut self, mut transaction: Transaction) {
        let unreachable_until = Some(self.unreachable_until(transaction.pid, CONFIG_SLOT)).filter(|it| *it > self.now);

        if let Some(until) = self.stale_until(transaction.pid, CONFIG_SLOT).max(unreachable_until) {
            return self.send(until, Message::To(transaction.pid, ProcessMessage::Begin(transaction)));
        }
        self.epoch += 1;
        (transaction.epoch, transaction.started_at) = (self.epoch, self.now);
        match records_to_write(&self.true_state, self.switches, &transaction.write) {
            None => self.finish_transaction(&transaction, TransactionOutcome::Rejected),
            Some(records) if records.is_empty() => self.finish_transaction(&transaction, TransactionOutcome::Done),
            Some(records) => {
                transaction.records = records;
                let at = self.arrival_time();
                // The commit is either already in flight, or still inside a process that may freeze or crash.
                let message = match self.rng.bool() {
                    true => Message::Commit(transaction),
                    false => Message::To(transaction.pid, ProcessMessage::Commit(transaction)),
                };
                self.send(at, message);
            }
        }
    }

    /// Handles a commit that has reached the coordinator.
    pub(super) fn commit(&mut self, mut transaction: Transaction) {
        let no_leader_until =
            self.leaderless_until[CONFIG_SLOT].max(self.unwritable_until(transaction.pid, CONFIG_SLOT));
        if no_leader_until > self.now {
            return self.send(no_leader_until, Message::Commit(transaction));
        }
        let fenced = transaction.epoch != self.epoch && self.switches.transaction();
        if fenced || self.now - transaction.started_at > TRANSACTION_TIMEOUT {
            self.stats.fenced += 1;
            if transaction.attempt == MAX_ATTEMPTS {
                return self.finish_transaction(&transaction, TransactionOutcome::Failed);
            }
            // Keep the backoff short after the fault phase, so that a late retry cannot disturb the final phases.
            let doublings = if self.phase.injects_faults() { transaction.attempt } else { 1 };
            let at = self.arrival_time() + self.rng.u64(0..BASE_BACKOFF << doublings);
            transaction.attempt += 1;
            return self.send(at, Message::To(transaction.pid, ProcessMessage::Begin(transaction)));
        }
        self.stats.transactions += 1;
        match transaction.write {
            ConditionalWrite::Create(connector) => _ = self.accepted_updates.insert(connector, 0),
            ConditionalWrite::Put { connector, .. } => *self.accepted_updates.entry(connector).or_default() += 1,
            ConditionalWrite::Evict { incarnation, .. } => {
                self.stats.evictions += 1;
                self.evicted_incarnations.insert(incarnation);
            }
            ConditionalWrite::Tasks { connector, task_set, worker, incarnation, .. } => {
                self.check_task_set(connector, task_set, worker, incarnation);
            }
            ConditionalWrite::Delete(_) | ConditionalWrite::Stop(_) => {}
        }
        for record in std::mem::take(&mut transaction.records) {
            self.store_record(Record::Config(record));
        }
        let is_response_lost = self.chance(self.profile.append_failure_rate);
        self.finish_transaction(
            &transaction,
            if is_response_lost { TransactionOutcome::Failed } else { TransactionOutcome::Done },
        );
    }

    fn finish_transaction(&mut self, transaction: &Transaction, outcome: TransactionOutcome) {
        let pid = transaction.pid;
        match transaction.write {
            ConditionalWrite::Evict { token, .. } => {
                let event = match outcome {
                    TransactionOutcome::Done => Event::Appended { token },
                    TransactionOutcome::Rejected => failed(token, AppendFailure::Rejected),
                    TransactionOutcome::Failed => failed(token, AppendFailure::Unacknowledged),
                };
                let at = self.arrival_time();
                self.send(at, Message::To(pid, ProcessMessage::Event(event)));
            }
            // Retry after a failure, and also if the writer is not a member now. A late record may restore its
            // membership without the writer ever reading the eviction.
            ConditionalWrite::Tasks { connector, claim, report_number, worker, incarnation, .. }
                if matches!(outcome, TransactionOutcome::Failed) || !self.true_state.is_member(worker, incarnation) =>
            {
                self.retry_task_report(pid, connector, claim, report_number);
            }
            // No retry is needed. Whichever worker runs the connector next reports its tasks again.
            ConditionalWrite::Tasks { .. }
            | ConditionalWrite::Create(_)
            | ConditionalWrite::Put { .. }
            | ConditionalWrite::Delete(_)
            | ConditionalWrite::Stop(_) => {}
        }
    }
}

/// Returns the records to write, or `None` if the write's precondition does not hold.
fn records_to_write(
    true_state: &ConfigState,
    switches: RuleSwitches,
    write: &ConditionalWrite,
) -> Option<Vec<ConfigRecord>> {
    Some(match *write {
        ConditionalWrite::Evict { worker, own_incarnation, victim, incarnation, .. } => {
            if !true_state.is_member(worker, own_incarnation) || !true_state.is_member(victim, incarnation) {
                return None;
            }
            vec![ConfigRecord::Worker(victim, None)]
        }
        ConditionalWrite::Tasks { connector, task_set, worker, incarnation, .. } => {
            let state = true_state.connector(connector);
            let is_for_current_config =
                state.config.is_some_and(|(offset, _)| offset == task_set.for_config_offset) && !state.stopped;
            if switches.owner_check() && !(is_for_current_config && true_state.is_member(worker, incarnation)) {
                return None;
            }
            let written = state.task_set.is_some_and(|(_, stored)| stored == task_set);
            if written { Vec::new() } else { vec![ConfigRecord::Tasks(connector, task_set)] }
        }
        ConditionalWrite::Create(connector) => creation_records(true_state, connector)?,
        ConditionalWrite::Put { connector, read_offset, value } => {
            true_state.connector(connector).config.filter(|(offset, _)| *offset == read_offset)?;
            vec![ConfigRecord::Connector(connector, Some(value + 1))]
        }
        ConditionalWrite::Delete(connector) => {
            true_state.connector(connector).config?;
            vec![ConfigRecord::Connector(connector, None), ConfigRecord::Stopped(connector, false)]
        }
        ConditionalWrite::Stop(connector) => {
            let (for_config_offset, _) = true_state.connector(connector).config?;
            let empty_set = TaskSet { count: 0, for_config_offset };
            vec![ConfigRecord::Tasks(connector, empty_set), ConfigRecord::Stopped(connector, true)]
        }
    })
}

/// Returns the records that create a connector. They reset any task set left by a deleted connector with the same name.
fn creation_records(true_state: &ConfigState, connector: usize) -> Option<Vec<ConfigRecord>> {
    let state = true_state.connector(connector);
    if state.config.is_some() {
        return None;
    }
    let mut records = Vec::new();
    if state.stopped {
        records.push(ConfigRecord::Stopped(connector, false));
    }
    records.push(ConfigRecord::Connector(connector, Some(0)));
    if state.task_set.is_some() {
        // This empty set matches no configuration, so the connector's first task report replaces it.
        records.push(ConfigRecord::Tasks(connector, TaskSet { count: 0, for_config_offset: -1 }));
    }
    Some(records)
}

fn failed(token: Token, failure: AppendFailure) -> Event {
    Event::AppendFailed { token, failure, error: "not evicted".into() }
}
