//! Serves the requests for a source task.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use connect_api::{
    ConnectError, HealthReporter, Props, RecordMetadata, Remedy, Result, SourceRecord, SourceTask, SourceTaskContext,
    TransactionContext, TransactionEnd,
};

use crate::link::{Link, Requests, Response};
use crate::protocol::{
    Decoder, FromProgram, Polled, ToProgram, encode_source_records, encode_value, fields_to_value, to_millis,
};
use crate::server::{ok, unexpected_request, without_body};

pub(crate) struct RunningSource {
    task: Box<dyn SourceTask>,
    link: Arc<Link>,
    transactions: Option<TransactionContext>,
    accepts_failed: bool,
    /// Whether the worker is waiting for the poll interval.
    is_idle: bool,
}

impl RunningSource {
    pub fn new(task: Box<dyn SourceTask>, link: Arc<Link>, defines_transactions: bool, accepts_failed: bool) -> Self {
        let transactions = defines_transactions.then(TransactionContext::default);
        RunningSource { task, link, transactions, accepts_failed, is_idle: false }
    }

    pub async fn start(&mut self, props: Props, health: HealthReporter) -> Result<Response> {
        let mut context = SourceTaskContext::new(self.link.clone()).with_health(health);
        if let Some(transactions) = &self.transactions {
            context = context.with_transactions(transactions.clone());
        }

        self.task.initialize(context).await?;
        self.task.start(props).await?;

        let listener = self.task.acknowledgements();
        Ok(without_body(FromProgram::SourceStarted {
            wants_commit_records: self.task.wants_commit_record(),
            wants_acknowledgements: listener.is_some_and(|listener| self.link.acknowledgements.set(listener).is_ok()),
            allows_poll_ahead: Some(self.task.allows_poll_ahead() && !self.task.blocking()),
        }))
    }

    /// Awaits the next request, and tells the worker if new records may be available in the meantime.
    pub async fn watch_until<T>(&mut self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);

        if std::mem::take(&mut self.is_idle) {
            tokio::select! {
                biased;
                request = &mut request => return request,
                () = self.task.changed() => self.link.notify(&FromProgram::Changed),
            }
        }
        request.await
    }

    pub async fn handle(
        &mut self,
        request: ToProgram,
        body: Bytes,
        decoder: &mut Decoder,
        requests: &mut Requests,
    ) -> Result<Response> {
        match request {
            ToProgram::Poll => self.poll(requests).await,
            ToProgram::Drain => {
                let records = self.task.drain().await?;
                self.build_response(&records)
            }
            ToProgram::CommitRecords { positions } => {
                for (record, position) in decoder.source_records(body)?.iter().zip(positions) {
                    let metadata = position.map(|(partition, offset)| RecordMetadata { partition, offset });
                    if let Err(error) = self.task.commit_record(record, metadata).await {
                        tracing::error!(%error, "commit_record failed; the task continues");
                    }
                }
                Ok(ok(()))
            }
            ToProgram::Commit => self.task.commit().await.map(ok),
            ToProgram::Stop => self.task.stop().await.map(ok),
            _ => Err(unexpected_request()),
        }
    }

    async fn poll(&mut self, requests: &mut Requests) -> Result<Response> {
        let records = tokio::select! {
            biased;
            records = self.task.poll() => records?,
            // Until the worker has the response, it can only send `cancel_poll` or close the connection.
            _ = requests.recv() => return Ok(without_body(FromProgram::Records(Polled::default()))),
        };

        self.is_idle = records.is_empty();
        if self.is_idle
            && let Some((partition, offset)) = self.task.reached()
        {
            let reached = vec![fields_to_value(Some(&partition)), fields_to_value(Some(&offset))];
            self.link.send(&FromProgram::Reached, &encode_value(&reached.into())?)?;
        }

        self.build_response(&records)
    }

    fn build_response(&mut self, records: &[SourceRecord]) -> Result<Response> {
        let mut failed = Vec::new();
        for (index, error) in self.task.take_bad_records() {
            if !self.accepts_failed {
                // A retriable error would make the worker poll again, and lose the batch.
                let fatal = ConnectError::data("the source has a bad record").with_remedy(Remedy::Unknown);
                return Err(fatal.caused_by(error));
            }
            failed.push((index, (&error).into()));
        }

        let ends = self.transactions.as_ref().map(|it| it.take_ends(records.len())).transpose();
        let ends = ends.map_err(|error| error.with_remedy(Remedy::Unknown))?.unwrap_or_default();
        let (commits, aborts) = ends.keys().partition(|before| ends[*before] == TransactionEnd::Commit);

        let next_poll_ms = to_millis(self.task.poll_interval());
        let polled = Polled { next_poll_ms, missing_input: self.task.missing_input(), commits, aborts, failed };

        let body = if records.is_empty() { Vec::new() } else { encode_source_records(records)? };
        Ok((FromProgram::Records(polled), body))
    }
}
