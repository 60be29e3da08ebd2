//! Passes many records through a chain one step at a time, so that a [`BatchTransformation`] gets them in one call.
//!
//! Records wait in a queue, and leave it in order with their results. The caller can therefore skip or retry a failed
//! record exactly as in a chain that takes one record at a time. No step sees a record twice, unless it failed on it.
//! A record that may be retried holds back the records after it, so later steps still see all records in order.
//!
//! [`BatchTransformation`]: connect_api::BatchTransformation

use connect_api::{ConnectError, Record, Result};
use connect_tap::{Outcome, Snapshot, Step, Trace};

use super::{ChainError, TransformChain, TransformStep};
use crate::errors::{RecordId, is_outage};
use crate::record_error::{ChainStep, RecordError};

/// A record in the queue.
pub(crate) struct Queued {
    id: RecordId,
    /// The index of the step that the record waits for, or that rejected it.
    step: usize,
    /// The input of that step. `None` if the record was dropped or could not be deserialized.
    record: Option<Record>,
    error: Option<RecordError>,
    trace: Option<Box<Trace>>,
}

/// A record that has left the queue.
pub struct Finished {
    /// The transformed record, or `None` if it was dropped.
    pub result: std::result::Result<Option<Record>, RecordError>,
    /// The record's path through the chain, if it was traced.
    pub trace: Option<Box<Trace>>,
}

impl TransformChain {
    /// Returns whether a transformation takes whole batches. [`TransformChain::apply`] then cannot be used.
    pub fn takes_batches(&self) -> bool {
        self.takes_batches
    }

    /// Transforms records without retries, and returns one result for each. This works for any chain. An error means
    /// that a transformation failed for the whole batch.
    pub async fn apply_batch(
        &mut self,
        records: Vec<Record>,
        is_traced: bool,
    ) -> std::result::Result<Vec<Finished>, ChainError> {
        for record in records {
            let trace = is_traced.then(|| Box::new(Trace::new(Snapshot::of_data(&record))));
            self.enqueue(RecordId::default(), Ok(record), trace);
        }

        self.dequeue_all().await
    }

    /// Adds a record to the queue. A record that has already failed only keeps its place in the order.
    pub(crate) fn enqueue(
        &mut self,
        id: RecordId,
        input: std::result::Result<Record, RecordError>,
        trace: Option<Box<Trace>>,
    ) {
        let (record, error) = match input {
            Ok(record) => (Some(record), None),
            Err(error) => (None, Some(error)),
        };

        self.queue.push_back(Queued { id, step: 0, record, error, trace });
    }

    /// Puts the record that failed last back at the front of the queue, to resume at the step that failed. Records that
    /// ran into the same outage are retried with it, because otherwise each would wait for a retry delay of its own.
    pub(crate) fn requeue_saved(&mut self, id: RecordId) {
        let Some(saved) = self.saved.take() else { return };
        let (step, record) = *saved;

        for queued in self.queue.iter_mut().filter(|queued| queued.step == step && queued.record.is_some()) {
            if queued.error.take_if(|failure| is_outage(&failure.error)).is_some()
                && let Some(trace) = &mut queued.trace
            {
                trace.steps.pop();
            }
        }

        self.queue.push_front(Queued { id, step, record: Some(record), error: None, trace: None });
    }

    /// Discards the records before this one. Returns `false` if it is not queued, which leaves the queue empty.
    pub(crate) fn skip_to(&mut self, id: RecordId) -> bool {
        while self.queue.pop_front_if(|queued| queued.id != id).is_some() {}

        !self.queue.is_empty()
    }

    pub(crate) fn clear_queue(&mut self) {
        self.queue.clear();
    }

    /// Removes the first record from the queue, which must not be empty, after passing it and the other records
    /// through their remaining steps. The input of a step that failed is saved for a retry.
    pub(crate) async fn dequeue(&mut self) -> std::result::Result<Finished, ChainError> {
        let first_step = self.queue.front().and_then(Queued::next_step).unwrap_or(self.steps.len());

        for (index, step) in self.steps.iter_mut().enumerate().skip(first_step) {
            if let Err(source) = step.apply_to_queue(index, self.queue.make_contiguous()).await {
                self.queue.clear();
                return Err(ChainError { index, alias: step.alias.clone(), source });
            }
        }

        let Queued { step, record, error, trace, .. } =
            self.queue.pop_front().expect("callers enqueue a record before they dequeue it");
        let Some(error) = error else { return Ok(Finished { result: Ok(record), trace }) };

        self.saved = record.map(|record| Box::new((step, record)));
        Ok(Finished { result: Err(error), trace })
    }

    /// Empties the queue, and returns the results in order.
    pub(crate) async fn dequeue_all(&mut self) -> std::result::Result<Vec<Finished>, ChainError> {
        let mut results = Vec::with_capacity(self.queue.len());

        while !self.queue.is_empty() {
            results.push(self.dequeue().await?);
        }

        Ok(results)
    }
}

impl TransformStep {
    /// Applies this step, which has this index in its chain, to the records that are ready for it.
    async fn apply_to_queue(&mut self, index: usize, queue: &mut [Queued]) -> Result<()> {
        let takes_batches = self.transformation.as_batch().is_some();
        let mut inputs = Vec::new();
        let mut selected = Vec::new();

        for queued in queue {
            if queued.next_step() == Some(index)
                && let Some(record) = &queued.record
            {
                match self.selects(record) {
                    Ok(true) if takes_batches => {
                        inputs.push(record.clone());
                        selected.push(queued);
                        continue;
                    }
                    Ok(true) => {
                        let result = self.transformation.apply(record.clone());
                        self.complete(queued, result);
                    }
                    Ok(false) => queued.bypass(&self.alias),
                    Err(error) => self.complete(queued, Err(error)),
                }
            }

            if queued.holds_back_others_at(index) {
                break;
            }
        }

        let Some(transformation) = self.transformation.as_batch().filter(|_| !inputs.is_empty()) else { return Ok(()) };
        let results = transformation.apply_batch(inputs).await?;

        if results.len() != selected.len() {
            let message = format!("it returned {} results for {} records", results.len(), selected.len());
            return Err(ConnectError::fatal(message));
        }

        for (queued, result) in selected.into_iter().zip(results) {
            self.complete(queued, result);
        }

        Ok(())
    }

    /// Stores the result of this step for a record.
    fn complete(&self, queued: &mut Queued, result: Result<Option<Record>>) {
        match result {
            Ok(Some(record)) => {
                if let Some(trace) = &mut queued.trace {
                    trace.pass(Step::Transformation(self.alias.clone()), Snapshot::of_data(&record));
                }

                queued.record = Some(record);
                queued.step += 1;
            }
            Ok(None) => {
                if let Some(trace) = &mut queued.trace {
                    trace.steps.push((Step::Transformation(self.alias.clone()), Outcome::Filtered));
                }

                self.count_filtered();
                queued.record = None;
            }
            Err(error) => {
                let error = RecordError { step: ChainStep::Transformation(queued.step, self.alias.clone()), error };

                if let Some(trace) = &mut queued.trace {
                    error.add_to(trace);
                }

                queued.error = Some(error);
            }
        }
    }
}

impl Queued {
    /// Returns the step that the record waits for, unless it was dropped or rejected.
    fn next_step(&self) -> Option<usize> {
        (self.record.is_some() && self.error.is_none()).then_some(self.step)
    }

    /// Returns whether this record may still reach a step, in which case later records must wait for it.
    fn holds_back_others_at(&self, step: usize) -> bool {
        match &self.error {
            Some(failure) => is_outage(&failure.error),
            None => self.next_step().is_some_and(|next_step| next_step < step),
        }
    }

    fn bypass(&mut self, alias: &str) {
        if let Some(trace) = &mut self.trace {
            trace.steps.push((Step::Transformation(alias.to_owned()), Outcome::Bypassed));
        }

        self.step += 1;
    }
}
