//! Prepares what a source task needs before it starts: its offsets, its transactional id and its dead letter topic.

use std::time::Duration;

use tokio::time::sleep;

use super::{SourceTaskRunner, await_while_delivering};
use crate::control::Directive;
use crate::failure::Failure;
use crate::phase::Phase;
use crate::stall::StallCause;
use crate::transaction_init::InitTransactionsError;

/// The delay before retrying to acquire the transactional id or to find the dead letter topic when the brokers do not
/// respond.
const STARTUP_RETRY_DELAY: Duration = Duration::from_millis(500);

/// How long a starting task waits for open transactions in its offsets topic to end, which normally takes milliseconds.
/// After a timeout, it acquires its transactional id again and retries.
pub(super) const OPEN_TRANSACTIONS_TIMEOUT: Duration = Duration::from_secs(30);

impl SourceTaskRunner {
    /// Waits until the task's offsets can be read. Returns `false` if the task must stop.
    ///
    /// A transactional task first acquires its transactional id, which fences the previous run, and then resumes after
    /// everything committed under that id. An attempt is cancelled when the lease expires, because it would fence
    /// another worker that may now hold the task.
    pub(super) async fn prepare_offsets(&mut self) -> Result<bool, Failure> {
        let phase = self.control.phase.clone();
        loop {
            if !self.wait_until_running().await? {
                return Ok(false);
            }
            let SourceTaskRunner { transactions, control, delivery, offsets, .. } = self;
            phase.enter(Phase::Idle);
            let (transactions, delivery, offsets) = (&*transactions, &*delivery, &*offsets);
            let attempt = async {
                let Some(init_transactions) = transactions else {
                    return offsets.prepare().await.map_err(|error| InitTransactionsError::from_offset_error(&error));
                };
                let writer = init_transactions().await?;
                offsets
                    .await_open_transactions(OPEN_TRANSACTIONS_TIMEOUT)
                    .await
                    .map_err(|error| InitTransactionsError::from_offset_error(&error))?;
                delivery
                    .set_transactional_writer(writer)
                    .map_err(|error| InitTransactionsError::from_delivery_error(&error))
            };
            let result = tokio::select! {
                biased;
                _ = control.wait_for_change(Directive::Run) => continue,
                result = attempt => result,
            };
            match result {
                Ok(()) => break,
                Err(InitTransactionsError { reason, is_transient: true }) => {
                    if phase.stall_reasons.begin(StallCause::Brokers, &reason) {
                        tracing::warn!(reason, "the task cannot start yet; retrying");
                    }
                    sleep(STARTUP_RETRY_DELAY).await;
                }
                // A non-transactional task starts anyway. It fails later only if it tries to read an offset.
                Err(_) if self.transactions.is_none() => break,
                Err(InitTransactionsError { reason, .. }) => return Err(Failure::from_message(Phase::Send, reason)),
            }
        }
        phase.stall_reasons.end(StallCause::Brokers);
        self.wait_until_running().await
    }

    /// Creates the dead letter topic if it does not exist. Returns `false` if the task must stop. If creation fails,
    /// the task still starts, since a source without bad records never needs the topic. The first dead letter then
    /// waits for it.
    pub(super) async fn ensure_dead_letter_topic(&mut self) -> Result<bool, Failure> {
        let SourceTaskRunner { queue: Some(queue), control, delivery, .. } = self else { return Ok(true) };
        let phase = control.phase.clone();
        loop {
            match await_while_delivering(control, delivery, Box::pin(queue.ensure_topic())).await? {
                None => return Ok(false),
                Some(Ok(())) => break,
                Some(Err(error)) if error.is_retriable() => {
                    phase.stall_reasons.begin(StallCause::Brokers, &error.to_string());
                    sleep(STARTUP_RETRY_DELAY).await;
                }
                Some(Err(error)) => {
                    tracing::warn!(
                        failure = queue.creation_failure(&error).message,
                        "bad records will block the task until the dead letter queue exists"
                    );
                    break;
                }
            }
        }
        phase.stall_reasons.end(StallCause::Brokers);
        self.wait_until_running().await
    }
}
