//! Decides when a source task's Kafka transaction accepts records and when it ends. This is a pure state machine.
//!
//! Records and their offsets are committed atomically, so a transaction that is ending accepts no more records. Records
//! that arrive in the meantime wait for the next transaction.

use std::time::Duration;

use connect_api::TransactionEnd;
use tokio::time::Instant;

/// How long a transaction with the `Poll` boundary takes further polls. A commit costs a few round trips, and
/// librdkafka waits 20 ms if the next transaction starts before the brokers have written the markers.
pub(super) const COMBINE_POLLS_FOR: Duration = Duration::from_millis(100);

/// The age at which the offset committer ends such a transaction, if the runner is held up by the next batch.
pub(super) const COMBINED_POLLS_DUE: Duration = Duration::from_millis(200);

/// The time limit to assume for a backend that has none.
const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(60);

/// Where a source's transactions end (`transaction.boundary`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionBoundary {
    /// After a batch returned by `poll`. Batches that are ready at once may share a transaction.
    Poll,
    /// After this interval.
    Interval(Duration),
    /// Where the task requests an end through its [`TransactionContext`](connect_api::TransactionContext).
    Task,
}

/// When the next poll runs, relative to the commit of the open transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PollOrder {
    /// After the commit, if one is due.
    AfterCommit,
    /// While the transaction is being committed. The records go into the next one.
    DuringCommit,
    /// Before the commit, so that the records join the transaction. If the poll has to wait, the commit starts.
    InTransaction,
}

/// The state of the current transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TransactionState {
    /// No transaction is open. The next record starts one.
    Idle,
    /// Accepting records, since the given time.
    Open(Instant),
    /// Accepting no more records, because a commit or abort is in progress. Holds the start time, or `None` for a
    /// transaction that contains only offsets.
    Ending(Option<Instant>),
}

/// Tracks the successive transactions of a task.
#[derive(Debug)]
pub(super) struct Transaction {
    boundary: TransactionBoundary,
    state: TransactionState,
    /// The commit or abort to perform once all submitted records are written. It is set when the task requests an end
    /// or the interval elapses.
    pending_end: Option<TransactionEnd>,
    /// The number of acknowledged records in the current transaction.
    records: u64,
    /// Whether the task may be polled before its last batch is committed. Applies only to the `Poll` boundary.
    may_poll_ahead: bool,
    /// Whether the runner has left the transaction open to fetch a batch that it has not sent yet.
    is_left_open: bool,
    /// The time after which the brokers abort a transaction.
    time_limit: Duration,
    /// A transaction with at least this many records takes no further poll. Zero until the first commit.
    record_limit: u64,
}

impl Transaction {
    pub(super) fn new(boundary: TransactionBoundary) -> Self {
        Transaction {
            boundary,
            state: TransactionState::Idle,
            pending_end: None,
            records: 0,
            may_poll_ahead: boundary == TransactionBoundary::Poll,
            is_left_open: false,
            time_limit: DEFAULT_TIME_LIMIT,
            record_limit: 0,
        }
    }

    /// Sets the time after which the brokers abort a transaction, and caps the interval at half of it.
    pub(super) fn set_time_limit(&mut self, limit: Duration) {
        self.time_limit = limit;

        if let TransactionBoundary::Interval(interval) = &mut self.boundary {
            *interval = (*interval).min(limit / 2);
        }
    }

    pub(super) fn forbid_polling_ahead(&mut self) {
        self.may_poll_ahead = false;
    }

    pub(super) fn has_poll_boundary(&self) -> bool {
        self.boundary == TransactionBoundary::Poll
    }

    /// Decides when a task with a backlog is polled next. The writer must have accepted all records, of which
    /// `in_flight` are not acknowledged yet.
    pub(super) fn order_next_poll(&mut self, in_flight: usize, now: Instant) -> PollOrder {
        let (TransactionState::Open(since), true) = (self.state, self.may_poll_ahead) else {
            return PollOrder::AfterCommit;
        };

        // Even a batch that is polled during the commit joins the transaction if that attempt times out.
        if self.records + (in_flight as u64) >= self.record_limit {
            return PollOrder::AfterCommit;
        }

        self.is_left_open = true;

        if now < since + COMBINE_POLLS_FOR { PollOrder::InTransaction } else { PollOrder::DuringCommit }
    }

    /// Records that another batch is being sent, after which the runner decides about the commit again.
    pub(super) fn add_batch(&mut self) {
        self.is_left_open = false;
    }

    /// Limits the next transaction to the records that take a quarter of the time limit, at the rate of this one. With
    /// slow or throttling brokers, a send buffer full of polls could otherwise time out where a single poll does not.
    pub(super) fn measure_rate(&mut self, now: Instant) {
        let TransactionState::Ending(Some(since)) = self.state else { return };

        let duration = now.duration_since(since).max(Duration::from_millis(1));
        self.record_limit = (self.records as f64 * (self.time_limit / 4).div_duration_f64(duration)) as u64;
    }

    /// Returns whether the task defines the boundaries.
    pub(super) fn has_task_defined_boundaries(&self) -> bool {
        self.boundary == TransactionBoundary::Task
    }

    /// Returns whether transactions end on a timer, at a batch boundary.
    pub(super) fn has_interval(&self) -> bool {
        matches!(self.boundary, TransactionBoundary::Interval(_))
    }

    /// Returns whether a transaction is open and may end as soon as the writer has all of its records.
    pub(super) fn can_end(&self) -> bool {
        self.is_open() && (!self.has_task_defined_boundaries() || self.pending_end.is_some())
    }

    /// Records the task's request to end the transaction after the records returned so far. `unsent_count` is the
    /// number of those records that the writer has not accepted yet. The request is ignored if the transaction would be
    /// empty.
    pub(super) fn request_end(&mut self, end: TransactionEnd, unsent_count: usize) {
        if self.has_task_defined_boundaries() && (self.is_open() || unsent_count > 0) {
            self.pending_end = Some(end);
        }
    }

    /// Returns whether the transaction must end after the submitted records and before any new ones.
    pub(super) fn is_end_pending(&self) -> bool {
        self.pending_end.is_some()
    }

    /// Returns whether the transaction's records must be aborted.
    pub(super) fn is_aborting(&self) -> bool {
        self.is_open() && self.pending_end == Some(TransactionEnd::Abort)
    }

    /// Returns whether records may be sent, either in this transaction or by starting a new one.
    pub(super) fn accepts_records(&self) -> bool {
        !matches!(self.state, TransactionState::Ending(_))
    }

    /// Returns whether the transaction has uncommitted records.
    pub(super) fn is_open(&self) -> bool {
        matches!(self.state, TransactionState::Open(_) | TransactionState::Ending(Some(_)))
    }

    /// Returns whether a transaction has been open for longer than `limit`.
    pub(super) fn is_older_than(&self, limit: Duration, now: Instant) -> bool {
        match self.state {
            TransactionState::Open(since) | TransactionState::Ending(Some(since)) => now.duration_since(since) > limit,
            TransactionState::Idle | TransactionState::Ending(None) => false,
        }
    }

    /// Records that the backend has started the transaction.
    pub(super) fn begin(&mut self, now: Instant) {
        self.state = TransactionState::Open(now);
    }

    /// Counts acknowledged records.
    pub(super) fn add_stored_records(&mut self, records: u64) {
        self.records += records;
    }

    /// Stops accepting records so that the transaction can end. An idle transaction can always be closed. Returns
    /// `false` if the transaction is already ending, or if it is open and one of these holds:
    ///
    /// * The writer has not accepted all of its records (`unsent_count` is not 0). An interval-based transaction is
    ///   then marked to end, so that it accepts the rest of its batch but no further batch.
    /// * The task defines the boundaries and has not requested an end.
    pub(super) fn try_close(&mut self, unsent_count: usize) -> bool {
        let is_complete = unsent_count == 0 && self.can_end();
        self.state = match self.state {
            TransactionState::Open(_) if !is_complete => {
                if self.has_interval() {
                    self.pending_end = Some(TransactionEnd::Commit);
                }
                return false;
            }
            TransactionState::Open(since) => TransactionState::Ending(Some(since)),
            TransactionState::Idle => TransactionState::Ending(None),
            TransactionState::Ending(_) => return false,
        };
        true
    }

    /// Undoes [`Transaction::try_close`], unless the transaction has ended in the meantime.
    pub(super) fn reopen(&mut self) {
        if let TransactionState::Ending(since) = self.state {
            self.state = since.map_or(TransactionState::Idle, TransactionState::Open);
        }
    }

    /// Ends the transaction and returns the number of records committed.
    pub(super) fn end(&mut self) -> u64 {
        let stored = std::mem::take(&mut self.records);
        let committed = if self.is_aborting() { 0 } else { stored };
        // If this transaction contained only offsets, a pending end applies to records that are waiting for the next
        // transaction, so keep it.
        if self.is_open() {
            self.pending_end = None;
        }
        self.state = TransactionState::Idle;
        self.is_left_open = false;
        committed
    }

    /// Returns when the offset committer ends the transaction.
    pub(super) fn due(&self) -> Option<Instant> {
        match (self.state, self.boundary) {
            (TransactionState::Open(since), TransactionBoundary::Interval(interval)) => Some(since + interval),
            (TransactionState::Open(since), _) if self.is_left_open => Some(since + COMBINED_POLLS_DUE),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(10);

    #[test]
    fn interval_is_capped_at_half_the_transaction_timeout() {
        let now = Instant::now();
        for (limit, expected) in [(60, 10), (20, 10), (1, 0)] {
            let mut transaction = Transaction::new(TransactionBoundary::Interval(INTERVAL));
            transaction.set_time_limit(Duration::from_secs(limit));
            assert_eq!(transaction.due(), None);
            transaction.begin(now);
            assert_eq!(
                transaction.due().map(|due| (due - now).as_secs()),
                Some(expected),
                "with a timeout of {limit} s"
            );
        }
    }

    /// A transaction must end with a batch, because offsets inside a batch are unreliable. Many records of Java tasks
    /// repeat the previous record's offset, and some tasks give every record the offset of the end of its batch.
    #[test]
    fn elapsed_interval_does_not_split_a_batch() {
        for (boundary, expects_pending_end) in
            [(TransactionBoundary::Poll, false), (TransactionBoundary::Interval(INTERVAL), true)]
        {
            let mut transaction = Transaction::new(boundary);
            transaction.begin(Instant::now());
            assert!(!transaction.try_close(1), "{boundary:?}");
            assert_eq!(transaction.is_end_pending(), expects_pending_end, "{boundary:?}");
            assert!(transaction.try_close(0), "{boundary:?}");
            transaction.end();
            assert!(!transaction.is_end_pending(), "{boundary:?}");
        }
    }

    #[test]
    fn polls_are_combined_only_while_the_transaction_is_young_and_cannot_time_out() {
        let now = Instant::now();
        let mut transaction = Transaction::new(TransactionBoundary::Poll);
        transaction.set_time_limit(Duration::from_secs(8));
        assert_eq!(transaction.order_next_poll(0, now), PollOrder::AfterCommit);

        // The brokers store 100 records per second.
        transaction.begin(now);
        transaction.add_stored_records(100);
        assert!(transaction.try_close(0));
        transaction.measure_rate(now + Duration::from_secs(1));
        transaction.end();

        transaction.begin(now);
        assert_eq!(transaction.due(), None);
        assert_eq!(transaction.order_next_poll(199, now), PollOrder::InTransaction);
        assert_eq!(transaction.order_next_poll(200, now), PollOrder::AfterCommit);
        assert_eq!(transaction.order_next_poll(1, now + COMBINE_POLLS_FOR), PollOrder::DuringCommit);
        assert_eq!(transaction.due(), Some(now + COMBINED_POLLS_DUE));
    }

    #[test]
    fn other_boundaries_never_poll_ahead() {
        for boundary in [TransactionBoundary::Task, TransactionBoundary::Interval(INTERVAL)] {
            let mut transaction = Transaction::new(boundary);
            transaction.record_limit = 1;
            transaction.begin(Instant::now());

            assert_eq!(transaction.order_next_poll(0, Instant::now()), PollOrder::AfterCommit, "{boundary:?}");
        }
    }

    #[test]
    fn task_defined_transaction_ends_on_request() {
        let mut transaction = Transaction::new(TransactionBoundary::Task);
        transaction.request_end(TransactionEnd::Commit, 0);
        transaction.begin(Instant::now());
        assert!(
            !transaction.can_end() && !transaction.try_close(0),
            "a request without an open transaction is ignored"
        );
        transaction.request_end(TransactionEnd::Abort, 2);
        assert!(transaction.can_end() && transaction.is_aborting());
        assert!(!transaction.try_close(2), "the waiting records belong to the transaction");
        assert!(transaction.try_close(0) && !transaction.accepts_records());
        transaction.reopen();
        assert!(transaction.try_close(0), "the end is still pending");
        transaction.add_stored_records(2);
        assert_eq!(transaction.end(), 0, "aborted records are not counted");
        transaction.begin(Instant::now());
        assert!(
            !transaction.can_end() && !transaction.is_aborting(),
            "the next transaction does not inherit the request"
        );
    }

    #[test]
    fn pending_end_survives_an_offset_only_transaction() {
        let mut transaction = Transaction::new(TransactionBoundary::Task);
        assert!(transaction.try_close(0), "an offset-only transaction can close");
        transaction.request_end(TransactionEnd::Commit, 1);
        transaction.end();
        transaction.begin(Instant::now());
        assert!(transaction.try_close(0));
    }

    #[derive(Debug, Clone, Copy)]
    enum Step {
        /// Submits this many records.
        Submit(usize),
        /// The writer accepts up to this many records.
        Send(usize),
        Close,
        Commit,
        /// Not all records are acknowledged in time.
        Reopen,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            3 => (1..5_usize).prop_map(Step::Submit),
            3 => (1..5_usize).prop_map(Step::Send),
            2 => Just(Step::Close),
            2 => Just(Step::Commit),
            1 => Just(Step::Reopen),
        ]
    }

    proptest! {
        /// For any sequence of steps, a transaction contains exactly the records up to its offset, and ends at a
        /// batch boundary.
        #[test]
        fn transaction_holds_the_records_up_to_its_offset(
            steps in prop::collection::vec(step(), 1..100),
            by_batch in any::<bool>()
        ) {
            let boundary = if by_batch { TransactionBoundary::Poll } else { TransactionBoundary::Interval(INTERVAL) };
            let mut transaction = Transaction::new(boundary);
            let (mut submitted, mut sent, mut committed) = (0, 0, 0);
            // The transaction's offset: the number of records sent when it was closed.
            let mut offset = None;
            let mut batch_ends = vec![0];
            for step in steps {
                match step {
                    // The runner submits a batch only after the previous one is sent.
                    Step::Submit(_) if submitted > sent => {}
                    Step::Submit(count) => {
                        submitted += count;
                        batch_ends.push(submitted);
                    }
                    Step::Send(count) if transaction.accepts_records() && submitted > sent => {
                        if !transaction.is_open() {
                            transaction.begin(Instant::now());
                        }
                        let before = sent;
                        sent = submitted.min(sent + count);
                        transaction.add_stored_records((sent - before) as u64);
                    }
                    Step::Close if transaction.try_close(submitted - sent) => offset = Some(sent),
                    Step::Commit => if let Some(offset) = offset.take() {
                        prop_assert_eq!(sent, offset, "a record was sent after the offset was taken");
                        prop_assert!(batch_ends.contains(&sent), "a batch was split across transactions");
                        prop_assert_eq!(transaction.end(), (sent - committed) as u64);
                        committed = sent;
                    },
                    Step::Reopen => {
                        transaction.reopen();
                        offset = None;
                    }
                    Step::Send(_) | Step::Close => {}
                }
                prop_assert_eq!(transaction.is_open(), sent > committed);
            }
        }
    }
}
