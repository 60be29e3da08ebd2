//! Wraps librdkafka's transaction calls. Those that take a `wait` block until the brokers respond.

use std::ptr::NonNull;
use std::time::Duration;

use connect_api::TopicPartition;
use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;

use super::client::Client;
use super::codes::Operation;
use super::errors::take_error;
use super::ffi;
use super::idempotence::is_unsupported;
use super::partitions::PartitionList;
use super::text::{c_string, milliseconds};
use crate::{BackendError, Result};

impl Client {
    pub(in crate::kafka) fn init_transactions(&self, wait: Duration) -> Result<()> {
        // SAFETY: the client is valid.
        let error = unsafe { rd::rd_kafka_init_transactions(self.ptr(), milliseconds(wait)) };
        // SAFETY: a non-null error is a valid error object.
        let code = (!error.is_null()).then(|| unsafe { ffi::rd_kafka_error_code(error) });
        self.check_transactional(error, "init").map_err(|error| match code {
            Some(code) if code == Code::RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS => {
                BackendError::Fenced(error.to_string())
            }
            Some(code) if is_unsupported(code) => BackendError::TransactionsUnsupported(error.to_string()),
            _ if error.is_retriable() && self.is_coordinator_refused() => BackendError::NoTransactionCoordinator(
                "the brokers keep responding with COORDINATOR_NOT_AVAILABLE".into(),
            ),
            _ => error,
        })
    }

    pub(in crate::kafka) fn begin_transaction(&self) -> Result<()> {
        // SAFETY: the client is valid.
        self.check_transactional(unsafe { rd::rd_kafka_begin_transaction(self.ptr()) }, "begin")
    }

    /// Returns the reason why the current transaction must be aborted. librdkafka purges the transaction's records
    /// without giving a reason, and reports it only on an attempt to begin another transaction.
    pub(in crate::kafka) fn transaction_error(&self, what: &str) -> Option<BackendError> {
        // SAFETY: the client is valid, and the call has no effect inside a transaction. A non-null error is valid and
        // is consumed once.
        unsafe {
            let error = rd::rd_kafka_begin_transaction(self.ptr());
            let requires_abort = !error.is_null() && rd::rd_kafka_error_txn_requires_abort(error) != 0;
            take_error(error, Operation::Transact, what).filter(|_| requires_abort)
        }
    }

    pub(in crate::kafka) fn commit_transaction(&self, wait: Duration) -> Result<()> {
        // SAFETY: the client is valid.
        self.check_transactional(unsafe { rd::rd_kafka_commit_transaction(self.ptr(), milliseconds(wait)) }, "commit")
    }

    pub(in crate::kafka) fn abort_transaction(&self, wait: Duration) -> Result<()> {
        // SAFETY: the client is valid.
        self.check_transactional(unsafe { rd::rd_kafka_abort_transaction(self.ptr(), milliseconds(wait)) }, "abort")
    }

    pub(in crate::kafka) fn send_offsets_to_transaction(
        &self,
        group: &str,
        offsets: &[(TopicPartition, i64)],
        wait: Duration,
    ) -> Result<()> {
        let list = PartitionList::new(offsets.iter().map(|(partition, offset)| (partition, *offset)))?;
        let name = c_string("the group name", group)?;
        // SAFETY: the name is valid and is copied. The metadata is freed once, after its only use.
        let error = unsafe {
            let metadata = NonNull::new(rd::rd_kafka_consumer_group_metadata_new(name.as_ptr()))
                .ok_or_else(|| BackendError::Retriable("out of memory while allocating group metadata".into()))?;
            let wait = milliseconds(wait);
            let error = rd::rd_kafka_send_offsets_to_transaction(self.ptr(), list.ptr(), metadata.as_ptr(), wait);
            rd::rd_kafka_consumer_group_metadata_destroy(metadata.as_ptr());
            error
        };
        self.check_transactional(error, "send offsets")
    }

    /// Converts the error of a transactional call. If the error is fatal, returns the client's stored fatal error
    /// instead, which has more detail.
    fn check_transactional(&self, error: *mut rd::rd_kafka_error_t, call: &str) -> Result<()> {
        // SAFETY: we own the error and consume it once.
        match unsafe { take_error(error, Operation::Transact, &format!("transaction: {call}")) } {
            None => Ok(()),
            Some(error @ BackendError::Fatal(_)) => Err(self.fatal_error().unwrap_or(error)),
            Some(error) => Err(error),
        }
    }
}
