//! Lists a connector's dead letters page by page, one partition after the other.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::view::dead_letter;
use super::{OpenQueue, from_first_unreplayed};
use crate::service::reading::{self, OffsetRange};
use crate::service::{HerderResult, RequestContext};
use connect_backend::{BackendError, ConsumerRecord, RecordReader, TopicPartition};
use connect_pipeline::DeadLetterHeaders;
use connect_rest_model::{DeadLetter, DeadLetterPage};
use connect_storage::replays::Unreplayed;

pub const PAGE_RECORDS_MAX: usize = 1000;

/// A page ends with the record that exceeds this size.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// After this time, a page ends even if it is empty, as it may be in a queue that other connectors fill.
const PAGE_TIME_MAX: Duration = Duration::from_secs(5);

/// Topics can only be read forwards, so a page of the newest records reads windows of growing size, up to this one.
const WINDOW_OFFSETS_MAX: i64 = 10_000;

/// Selects a page of dead letters.
#[derive(Debug, Clone, Default)]
pub struct DeadLetterQuery {
    /// The lowest offset in each partition.
    pub from: i64,
    /// The partition and offset at which the previous page ended.
    pub cursor: Option<(i32, i64)>,
    pub limit: usize,
    pub newest_first: bool,
    pub only_not_replayed: bool,
    pub with_content: bool,
}

/// A page that is being filled.
struct Page<'a> {
    connector: &'a str,
    query: &'a DeadLetterQuery,
    unreplayed: &'a Unreplayed,
    records: Vec<DeadLetter>,
    bytes: usize,
    deadline: Instant,
}

impl RequestContext {
    pub(in crate::service) async fn dead_letters(
        &self,
        name: &str,
        query: &DeadLetterQuery,
    ) -> HerderResult<DeadLetterPage> {
        let OpenQueue { topic, mut reader, ranges, unreplayed, .. } = self.open_queue(name).await?;
        let pending = from_first_unreplayed(&ranges, &unreplayed);
        let deadline = Instant::now() + PAGE_TIME_MAX;
        let mut page =
            Page { connector: name, query, unreplayed: &unreplayed, records: Vec::new(), bytes: 0, deadline };
        let mut next = None;
        for range in query.remaining(if query.only_not_replayed { &pending } else { &ranges }) {
            let partition = range.partition.partition;
            let rest = match query.newest_first {
                true => self.read_topic(&topic, Box::pin(page.read_backwards(&mut *reader, range))).await?,
                false => self.read_topic(&topic, Box::pin(page.read_forwards(&mut *reader, range))).await?,
            };
            if let Some(offset) = rest {
                next = Some(format!("{partition}:{offset}"));
                break;
            }
        }
        Ok(DeadLetterPage { records: page.records, next })
    }

    /// Returns up to `limit` of a connector's newest dead letters, with their content.
    pub(in crate::service) async fn newest_dead_letters(
        &self,
        name: &str,
        limit: usize,
    ) -> HerderResult<Vec<DeadLetter>> {
        let query = DeadLetterQuery { limit, newest_first: true, with_content: true, ..DeadLetterQuery::default() };
        Ok(self.dead_letters(name, &query).await?.records)
    }
}

impl DeadLetterQuery {
    /// Returns the non-empty parts of `ranges` that earlier pages have not covered.
    fn remaining(&self, ranges: &[OffsetRange]) -> Vec<OffsetRange> {
        let cut = |range: &OffsetRange| {
            let range = range.clone().starting_at(self.from);
            match self.cursor {
                Some((partition, _)) if range.partition.partition < partition => None,
                Some((partition, offset)) if range.partition.partition == partition => Some(match self.newest_first {
                    true => OffsetRange { to: range.to.min(offset), ..range },
                    false => range.starting_at(offset),
                }),
                _ => Some(range),
            }
        };
        ranges.iter().filter_map(cut).filter(|range| range.from < range.to).collect()
    }
}

impl Page<'_> {
    fn is_full(&self) -> bool {
        self.records.len() >= self.query.limit || self.bytes >= PAGE_BYTES_MAX
    }

    fn includes(&self, partition: &TopicPartition, record: &ConsumerRecord) -> bool {
        DeadLetterHeaders::parse(&record.headers).may_belong_to(self.connector)
            && (!self.query.only_not_replayed || self.unreplayed.contains(partition.partition, record))
    }

    fn push(&mut self, partition: &TopicPartition, record: &ConsumerRecord) {
        self.bytes += size(record);
        self.records.push(DeadLetter {
            replayed: Some(!self.unreplayed.contains(partition.partition, record)),
            left_out: self.unreplayed.is_left_out(partition.partition, record),
            ..dead_letter(partition, record, self.query.with_content)
        });
    }

    /// Returns the offset at which the next page starts, unless the range is exhausted.
    async fn read_forwards(
        &mut self,
        reader: &mut dyn RecordReader,
        range: OffsetRange,
    ) -> Result<Option<i64>, BackendError> {
        let mut next = None;
        let visit = |partition: &TopicPartition, record: &ConsumerRecord| -> Result<bool, BackendError> {
            let is_included = self.includes(partition, record);
            if is_included && self.is_full() {
                next = Some(record.offset);
            } else if is_included {
                self.push(partition, record);
            } else if Instant::now() >= self.deadline {
                next = Some(record.offset + 1);
            }
            Ok(next.is_none())
        };
        reading::read(reader, &[range], visit).await?;
        Ok(next)
    }

    /// Returns the offset before which the next page starts, unless the range is exhausted.
    async fn read_backwards(
        &mut self,
        reader: &mut dyn RecordReader,
        mut range: OffsetRange,
    ) -> Result<Option<i64>, BackendError> {
        let mut length = self.query.limit as i64 + 1;
        while range.from < range.to {
            let window = range.clone().starting_at(range.to - length);
            range.to = window.from;
            // Keep one record more than fits. It shows that there is another page.
            let (mut newest, mut bytes) = (VecDeque::new(), 0);
            let visit = |partition: &TopicPartition, record: &ConsumerRecord| -> Result<bool, BackendError> {
                if self.includes(partition, record) {
                    bytes += size(record);
                    newest.push_back(record.clone());
                }
                while newest.len() > self.query.limit + 1
                    || newest.len() > 2 && bytes - size(&newest[0]) - size(&newest[1]) >= PAGE_BYTES_MAX
                {
                    bytes -= newest.pop_front().as_ref().map_or(0, size);
                }
                Ok(true)
            };
            reading::read(reader, &[window], visit).await?;
            while let Some(record) = newest.pop_back() {
                if self.is_full() {
                    return Ok(Some(record.offset + 1));
                }
                self.push(&range.partition, &record);
            }
            if range.from < range.to && (self.is_full() || Instant::now() >= self.deadline) {
                return Ok(Some(range.to));
            }
            length = (length * 4).min(WINDOW_OFFSETS_MAX);
        }
        Ok(None)
    }
}

fn size(record: &ConsumerRecord) -> usize {
    let headers = record.headers.iter().map(|(_, value)| value);
    [&record.key, &record.value].into_iter().chain(headers).flatten().map(|bytes| bytes.len()).sum()
}
