//! Reads source offsets for a plugin, and waits out broker outages.
//!
//! Most plugins read their offsets in `start`, where any error fails the task. A read therefore waits for as long as
//! the brokers are away. That time does not count against the callback's timeout, and is reported as a stall.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::{ConnectError, OffsetStorageReader, Result, SourceOffset, SourcePartition};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::control::{Control, Directive};
use super::failure::with_causes;
use super::phase_cell::PhaseCell;
use super::stall::StallCause;

/// How often a waiting read restarts the callback's timer and checks whether its unit must stop.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The delay after a read has failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// An offset reader that retries transient errors until its connector or task must stop.
pub struct WaitingOffsetReader {
    offsets: Arc<dyn OffsetStorageReader>,
    phase: Arc<PhaseCell>,
    directives: watch::Receiver<Directive>,
}

/// Reports a stall until it is dropped, which also happens if the plugin cancels the read.
struct ReportedStall<'a>(&'a PhaseCell);

impl ReportedStall<'_> {
    fn begin(phase: &PhaseCell) -> ReportedStall<'_> {
        phase.stall_reasons.begin(StallCause::Brokers, "the source offsets have not been read yet");
        ReportedStall(phase)
    }
}

impl Drop for ReportedStall<'_> {
    fn drop(&mut self) {
        self.0.stall_reasons.end(StallCause::Brokers);
    }
}

impl WaitingOffsetReader {
    pub fn new(offsets: Arc<dyn OffsetStorageReader>, control: &Control) -> WaitingOffsetReader {
        WaitingOffsetReader { offsets, phase: control.phase.clone(), directives: control.directives() }
    }

    fn must_stop(&self) -> bool {
        self.directives.has_changed().is_err() || matches!(*self.directives.borrow(), Directive::Stop { .. })
    }

    async fn read_with_retries<T, F: Future<Output = Result<T>>>(&self, read: impl Fn() -> F) -> Result<T> {
        loop {
            match read().await {
                Err(error) if error.is_retriable() => {
                    let reason = with_causes(&error).replace('\n', ". ");
                    tracing::debug!(reason, "retrying to read the source offsets");
                    self.phase.stall_reasons.begin(StallCause::Brokers, &reason);
                }
                result => return result,
            }

            sleep(RETRY_DELAY).await;
        }
    }

    async fn wait_for<T, F: Future<Output = Result<T>>>(&self, read: impl Fn() -> F) -> Result<T> {
        let mut read = pin!(self.read_with_retries(read));
        let mut stall = None;

        loop {
            if let Ok(result) = timeout(CHECK_INTERVAL, &mut read).await {
                return result;
            }

            stall.get_or_insert_with(|| ReportedStall::begin(&self.phase));
            if self.must_stop() {
                return Err(ConnectError::fatal("stopped while waiting for the brokers to read the source offsets"));
            }

            self.phase.restart_timer();
        }
    }
}

#[async_trait]
impl OffsetStorageReader for WaitingOffsetReader {
    async fn offsets(&self, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
        self.wait_for(|| self.offsets.offsets(partitions)).await
    }

    async fn all_offsets(&self) -> Result<Vec<(SourcePartition, SourceOffset)>> {
        self.wait_for(|| self.offsets.all_offsets()).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::phase::Phase;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Times out until the given time.
    struct Outage(Instant);

    #[async_trait]
    impl OffsetStorageReader for Outage {
        async fn offsets(&self, _: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>> {
            if Instant::now() >= self.0 {
                return Ok(vec![None]);
            }
            sleep(MINUTE).await;
            Err(ConnectError::retriable("no leader"))
        }
    }

    fn starting_in_outage() -> (WaitingOffsetReader, watch::Sender<Directive>) {
        let (directives, receiver) = watch::channel(Directive::Run);
        let control = Control::new(receiver, Arc::default(), Box::new(|| MINUTE), Box::new(drop));
        control.phase.enter(Phase::Start);
        (WaitingOffsetReader::new(Arc::new(Outage(Instant::now() + 10 * MINUTE)), &control), directives)
    }

    #[tokio::test(start_paused = true)]
    async fn outage_is_a_stall_and_neither_an_error_nor_a_hung_callback() {
        let (reader, _directives) = starting_in_outage();
        let mut read = reader.offsets(&[]);

        timeout(5 * MINUTE, &mut read).await.unwrap_err();
        assert!(!reader.phase.is_overdue(Duration::from_secs(1)));
        let stall = reader.phase.stall_reasons.list().remove(0);
        assert_eq!(stall.cause, StallCause::Brokers);
        assert!(stall.detail.unwrap().contains("no leader"));

        assert_eq!(read.await.unwrap(), [None]);
        assert!(reader.phase.stall_reasons.list().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn stop_ends_the_wait() {
        let (reader, directives) = starting_in_outage();
        let mut read = reader.offsets(&[]);
        timeout(MINUTE, &mut read).await.unwrap_err();

        directives.send_replace(Directive::Stop { deadline: Instant::now() + MINUTE, commit: true });
        timeout(Duration::from_secs(1), read).await.unwrap().unwrap_err();
    }
}
