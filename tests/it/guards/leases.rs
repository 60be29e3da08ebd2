//! The guards of config topic writes on brokers without transactions.

use super::Guard;

pub const GUARDS: &[Guard] = &[
    Guard {
        name: "an unconfirmed commit is not written again under a lease",
        file: "crates/storage/src/topic_log/transactions.rs",
        guard: "Some(_) => CheckedWriteError::Unknown(error),",
        removed: "Some(_) => CheckedWriteError::NotWritten(error),",
        test: "storage::tests::write_lease::unconfirmed_commit_is_not_repeated_under_a_lease",
    },
    Guard {
        name: "a transaction reads the lease requests that precede its records",
        file: "crates/storage/src/topic_log/transactions.rs",
        guard: "&& held_writer.expected_offset != Some(first)",
        removed: "&& held_writer.expected_offset == Some(-1)",
        test: "storage::tests::write_lease::transaction_yields_to_a_lease_requested_after_its_check",
    },
    Guard {
        name: "a transaction does not commit if a lease was requested after its check",
        file: "crates/storage/src/topic_log/transactions.rs",
        guard: "if batch.conflicts_with_lease() {\n            self.abort(",
        removed: "if false {\n            self.abort(",
        test: "storage::tests::write_lease::transaction_yields_to_a_lease_requested_after_its_check",
    },
    Guard {
        name: "a write lease is ended by others only after it has expired",
        file: "crates/storage/src/write_lease.rs",
        guard: "takeover_at: contested_at + TAKEOVER_WAIT,",
        removed: "takeover_at: contested_at,",
        test: "storage::tests::write_lease::lease_of_a_dead_worker_delays_only_the_next_write",
    },
    Guard {
        name: "an append begins only if the write lease covers its delivery",
        file: "crates/storage/src/write_lease/writer.rs",
        guard: "if now >= lease.requested_at + SEND_WINDOW {",
        removed: "if now >= lease.requested_at + SEND_WINDOW * 100 {",
        test: "storage::tests::write_lease::nothing_is_sent_under_a_lease_that_is_about_to_expire",
    },
    Guard {
        name: "an append that outlasts its write lease is discarded",
        file: "crates/storage/src/lease_appender.rs",
        guard: "self.inner.revoke();",
        removed: "",
        test: "storage::tests::write_lease::stuck_append_is_discarded_when_its_lease_expires",
    },
    Guard {
        name: "the fencing of tasks is not recorded under a write lease",
        file: "crates/storage/src/write_lease/writer.rs",
        guard: "if needs_transaction {",
        removed: "if false {",
        test: "storage::tests::write_lease::fencing_of_exactly_once_tasks_is_never_recorded_under_a_lease",
    },
    Guard {
        name: "a write that needs a transaction waits for open write leases",
        file: "crates/storage/src/committer.rs",
        guard: "|| !needs_transaction(",
        removed: "|| needs_transaction(",
        test: "storage::tests::write_lease::fencing_of_exactly_once_tasks_is_never_recorded_under_a_lease",
    },
    Guard {
        name: "a change with several appends does not start late in its write lease",
        file: "crates/storage/src/write_lease/writer.rs",
        guard: "if appends.len() > 1 &&",
        removed: "if appends.len() > 100 &&",
        test: "storage::tests::write_lease::change_with_several_appends_waits_for_a_fresh_lease",
    },
    Guard {
        name: "an outage does not end transactions that have worked",
        file: "crates/storage/src/topic_log/transaction_support.rs",
        guard: "!self.has_committed.load(Ordering::Relaxed) && !self.is_unavailable()",
        removed: "!self.is_unavailable()",
        test: "storage::tests::write_lease::unexplained_failures_end_transactions_only_if_they_never_worked",
    },
    Guard {
        name: "a hung end offset request does not hold up lease renewals",
        file: "crates/storage/src/topic_log/end_schedule.rs",
        guard: "self.failures > 0 || self.overdue_at().is_some_and(|at| at <= now)",
        removed: "self.failures > 0 || self.overdue_at().is_some_and(|at| at + SPLIT_DURATION <= now)",
        test: "storage::tests::log::hung_end_offset_request_delays_neither_lease_renewal_nor_its_own_retry",
    },
];
