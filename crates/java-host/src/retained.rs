//! Tracks the records that a sink task's JVM retains after converting and transforming them. If the same records are
//! passed to `put` later, for example in a retry, they are not sent or converted again.

use std::ops::RangeInclusive;

use connect_api::{Result, TopicPartition};

/// The partition and offset range of one record or of consecutive records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetSpan<P> {
    pub partition: P,
    pub offsets: RangeInclusive<i64>,
}

#[derive(Debug, Default)]
pub struct RetainedRecords {
    spans: Vec<OffsetSpan<TopicPartition>>,
    /// Whether the JVM converted and transformed the records ahead of `put`. Each span is then exactly one record in
    /// the JVM, so `put` can be called with just the first few. Records that were sent with `put` can only be retried
    /// all together, because the worker does not know which of them a transformation dropped.
    are_prepared: bool,
}

impl RetainedRecords {
    /// Returns what the JVM retains after a `put` of the records in `spans` has ended with `result`.
    /// `previously_retained` is set if the JVM had already retained those records before the call.
    pub fn after_put<'a>(
        result: &Result<()>,
        previously_retained: Option<RetainedRecords>,
        spans: impl ExactSizeIterator<Item = OffsetSpan<&'a TopicPartition>>,
    ) -> RetainedRecords {
        match result {
            Ok(()) => previously_retained.map(|retained| retained.advance(spans.len())).unwrap_or_default(),
            Err(error) if error.is_retriable() => {
                previously_retained.unwrap_or_else(|| RetainedRecords::for_retry(spans))
            }
            Err(_) => RetainedRecords::default(),
        }
    }

    /// Describes records that the JVM retains so that a failed `put` can be retried.
    fn for_retry<'a>(spans: impl Iterator<Item = OffsetSpan<&'a TopicPartition>>) -> RetainedRecords {
        let spans = spans.map(|OffsetSpan { partition, offsets }| OffsetSpan { partition: partition.clone(), offsets });
        RetainedRecords { spans: spans.collect(), are_prepared: false }
    }

    /// Describes records that the JVM has converted and transformed ("prepared") ahead of `put`.
    pub fn prepared<'a>(spans: impl Iterator<Item = OffsetSpan<&'a TopicPartition>>) -> RetainedRecords {
        RetainedRecords { are_prepared: true, ..RetainedRecords::for_retry(spans) }
    }

    /// Returns `self` if the JVM has retained the records in `spans`, so that they need not be sent again. An empty
    /// batch never matches: it must always be sent, because it marks the end of a batch.
    pub fn if_matches<'a>(
        self,
        spans: impl ExactSizeIterator<Item = OffsetSpan<&'a TopicPartition>>,
    ) -> Option<RetainedRecords> {
        let min_len = if self.are_prepared { 1 } else { self.spans.len().max(1) };
        let fits = (min_len..=self.spans.len()).contains(&spans.len());
        let same = |(retained, span): (&OffsetSpan<_>, OffsetSpan<&_>)| {
            retained.offsets == span.offsets && retained.partition == *span.partition
        };
        (fits && self.spans.iter().zip(spans).all(same)).then_some(self)
    }

    /// Returns how many retained records the JVM must put for the first `span_count` spans, or `None` for all of them.
    pub fn records_to_put(&self, span_count: usize) -> Option<usize> {
        self.are_prepared.then_some(span_count)
    }

    /// Removes the first `span_count` spans, which have been put.
    fn advance(mut self, span_count: usize) -> RetainedRecords {
        self.spans.drain(..span_count);
        self
    }

    /// Removes the records of closed partitions, as the JVM does.
    pub fn close(&mut self, partitions: &[TopicPartition]) {
        self.spans.retain(|span| !partitions.contains(&span.partition));
    }
}
