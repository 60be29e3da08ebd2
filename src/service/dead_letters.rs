//! Reads the dead letter queues of connectors. Any worker can do so, with the client settings of the connector.

mod causes;
mod counts;
mod pages;
mod replays;
mod sample;
mod selection;
mod view;

use connect_api::sink::Offsets;
use connect_api::{Props, TopicPartition};

use super::context::RequestContext;
use super::errors::{connector_not_found, group_read_error, offset_read_error, topic_error};
use super::outage::read_from_kafka;
use super::reading::{OffsetRange, partition_ranges, partitions_of};
use super::{HerderError, HerderResult};
use crate::runtime::clients;
use crate::runtime::connector_logins::{has_separate_queue, is_producer_login};
use crate::runtime::replay::DLQ_TOPIC_SETTING;
use causes::Causes;
use connect_backend::{Backend, BackendError, ClientSettings, ConsumerRecord, Isolation, RecordReader};
use connect_pipeline::DeadLetterHeaders;
use connect_rest_model::DeadLetterSummary;
use connect_storage::records::non_null_settings;
use connect_storage::replays::{Unreplayed, backed_up_positions, progress_in, replay_group, stored_positions};
use connect_storage::sink_positions::{GroupClients, PositionError};
pub use counts::DeadLetterCounts;
pub use pages::{DeadLetterQuery, PAGE_RECORDS_MAX};
pub(super) use replays::require_started;
use sample::{Counter, SAMPLE_OFFSETS_MAX, Total};
pub use view::{content_of, dead_letter};

/// Where a connector's dead letters are.
struct Queue {
    connector: String,
    topic: String,
    /// The resolved settings that select the queue and the client that reads it.
    settings: Props,
}

/// A queue with its present offsets.
struct OpenQueue {
    connector: String,
    topic: String,
    topic_id: u128,
    reader: Box<dyn RecordReader>,
    /// Empty if the topic does not exist yet.
    ranges: Vec<OffsetRange>,
    unreplayed: Unreplayed,
}

/// Returns the part of each range in which no record has been replayed or left out.
fn unvisited(ranges: &[OffsetRange], unreplayed: &Unreplayed) -> Vec<OffsetRange> {
    let start = |range: &OffsetRange| unreplayed.starts.get(&range.partition.partition).copied().unwrap_or(0);

    ranges.iter().map(|range| range.clone().starting_at(start(range))).collect()
}

/// Returns the part of each range from its first record that has not been replayed.
pub fn from_first_unreplayed(ranges: &[OffsetRange], unreplayed: &Unreplayed) -> Vec<OffsetRange> {
    let widen = |range: OffsetRange| match unreplayed.left_out_offsets(range.partition.partition) {
        Some(left_out) => OffsetRange { from: left_out.start, ..range },
        None => range,
    };

    unvisited(ranges, unreplayed).into_iter().map(widen).collect()
}

/// Returns the ranges that include the records which replays have left out.
fn left_out_ranges(ranges: &[OffsetRange], unreplayed: &Unreplayed) -> Vec<OffsetRange> {
    let left_out = |range: &OffsetRange| {
        let offsets = unreplayed.left_out_offsets(range.partition.partition)?;
        Some(OffsetRange { from: offsets.start, to: offsets.end, ..range.clone() })
    };

    ranges.iter().filter_map(left_out).collect()
}

impl RequestContext {
    /// Summarizes the queue. Without `with_messages`, causes are told apart only by their stage and classes.
    pub(super) async fn dead_letter_summary(&self, name: &str, with_messages: bool) -> HerderResult<DeadLetterSummary> {
        let OpenQueue { connector, topic, mut reader, ranges, unreplayed, .. } = self.open_queue(name).await?;
        let (mut all, mut not_replayed) = (Counter::new(&ranges), Counter::new(&unvisited(&ranges, &unreplayed)));
        let mut causes = Causes::new(with_messages);
        let read = sample::read(&mut *reader, &ranges, SAMPLE_OFFSETS_MAX, |partition, record| {
            let headers = DeadLetterHeaders::parse(&record.headers);
            if headers.may_belong_to(name) {
                all.add(partition, record.offset);
                not_replayed.add(partition, record.offset);
                causes.add(&headers, record.timestamp, unreplayed.contains(partition.partition, record));
            }
        });
        let sample = self.read_topic(&topic, Box::pin(read)).await?;
        let left_out = self.count_left_out(&mut *reader, name, &ranges, &unreplayed, |_| true).await?;
        let causes = causes.into_sorted();
        Ok(DeadLetterSummary {
            connector,
            topic,
            records: all.total(&sample),
            not_replayed: not_replayed.total(&sample) + left_out.records,
            left_out: left_out.records,
            newest: causes.iter().filter_map(|cause| cause.newest).max(),
            estimated: !all.is_exact(&sample),
            causes,
            replay: self.latest_replay(name).await?,
        })
    }

    /// Counts the records that replays have left out, and that `is_counted` accepts.
    async fn count_left_out(
        &self,
        reader: &mut dyn RecordReader,
        connector: &str,
        ranges: &[OffsetRange],
        unreplayed: &Unreplayed,
        mut is_counted: impl FnMut((&TopicPartition, &ConsumerRecord)) -> bool + Send,
    ) -> HerderResult<Total> {
        let ranges = left_out_ranges(ranges, unreplayed);
        let Some(first) = ranges.first() else { return Ok(Total { records: 0, is_exact: true }) };

        // They are the older records, so the newest of a long range may include none of them.
        let mut counter = Counter::new(&ranges);
        let read = sample::read_oldest(reader, &ranges, SAMPLE_OFFSETS_MAX, |partition, record| {
            let is_own = DeadLetterHeaders::parse(&record.headers).may_belong_to(connector);
            if is_own && unreplayed.is_left_out(partition.partition, record) && is_counted((partition, record)) {
                counter.add(partition, record.offset);
            }
        });
        let sample = self.read_topic(&first.partition.topic, Box::pin(read)).await?;

        Ok(Total { records: counter.total(&sample), is_exact: counter.is_exact(&sample) })
    }

    async fn find_queue(&self, connector: &str) -> HerderResult<Queue> {
        let state = self.stores.config.snapshot();
        let mut settings =
            non_null_settings(&state.connector(connector).ok_or_else(|| connector_not_found(connector))?.config);
        if settings.contains_key(DLQ_TOPIC_SETTING) {
            let is_needed = |name: &str| {
                name == DLQ_TOPIC_SETTING || is_producer_login(name) || name.starts_with("consumer.override.")
            };
            settings = self.resolve_part(connector, settings, is_needed).await?;
        }
        let topic = settings.get(DLQ_TOPIC_SETTING).map_or("", |topic| topic.trim()).to_owned();
        if topic.is_empty() {
            let message = format!("Connector {connector} has no dead letter queue; set {DLQ_TOPIC_SETTING} to add one");
            return Err(HerderError::NotFound(message));
        }
        self.check_topic_name(&topic)?;
        Ok(Queue { connector: connector.to_owned(), topic, settings })
    }

    async fn open_queue(&self, connector: &str) -> HerderResult<OpenQueue> {
        let Queue { connector, topic, settings } = self.find_queue(connector).await?;
        let backend = self.reachable_queue_backend(&settings).await?;
        let mut reader = self.queue_reader(&settings)?;
        let found =
            self.read_topic(&topic, backend.admin().find_topics(std::slice::from_ref(&topic))).await?.remove(&topic);
        let partitions = partitions_of(&topic, found.map_or(0, |found| found.partitions)).collect();
        let ranges = self.read_topic(&topic, Box::pin(partition_ranges(&mut *reader, partitions))).await?;
        let topic_id = found.map_or(0, |found| found.id);
        let unreplayed = Box::pin(self.not_replayed(&connector, &settings, topic_id, &ranges));
        let unreplayed = read_from_kafka(&self.deps, unreplayed).await?;
        Ok(OpenQueue { connector, topic, topic_id, reader, ranges, unreplayed })
    }

    /// Opens a reader for the dead letter queue of a connector with these settings.
    fn queue_reader(&self, settings: &Props) -> HerderResult<Box<dyn RecordReader>> {
        if has_separate_queue(&self.deps.config, settings) {
            return plain_reader(&*self.queue_backend(settings)?);
        }

        self.consumer_reader(settings)
    }

    /// Opens a reader on the worker's brokers, with the credentials that a sink with these settings has for them. If it
    /// reads other brokers, the reader has the worker's login.
    pub(super) fn reader(&self, settings: &Props) -> HerderResult<Box<dyn RecordReader>> {
        if self.deps.config.consumes_from_other_brokers(settings) {
            return plain_reader(&*self.deps.backend);
        }

        self.consumer_reader(settings)
    }

    fn consumer_reader(&self, settings: &Props) -> HerderResult<Box<dyn RecordReader>> {
        let consumer = clients::sink_consumer(&self.deps.config, "", settings);
        let consumer = consumer.map_err(|error| HerderError::BadRequest(error.to_string()))?;
        let reader = self.consumer_backend(settings)?.shared_reader(&consumer.settings, Isolation::ReadCommitted);
        reader.map_err(|error| topic_error(&error, "cannot create a consumer"))
    }

    /// Returns the records in the ranges of a queue that the connector has not replayed.
    async fn not_replayed(
        &self,
        connector: &str,
        settings: &Props,
        topic_id: u128,
        ranges: &[OffsetRange],
    ) -> HerderResult<Unreplayed> {
        let filled = ranges.iter().filter(|range| range.from < range.to).map(|range| range.partition.clone());
        let filled: Vec<_> = filled.collect();
        let clients = self.replay_clients(settings)?;
        let positions = match self.replay_positions(clients, connector, filled).await {
            // A connector that may not read the queue cannot have replayed anything.
            Err(error) if !error.is_retriable() => Offsets::new(),
            positions => positions.map_err(|error| group_read_error(&error, &replay_group(connector)))?,
        };
        let latest = match positions.keys().next() {
            Some(first) => progress_in(&*self.stores.offsets, connector, &first.topic, topic_id).await,
            None => Ok(None),
        };
        let latest = latest.map_err(|error| offset_read_error(&error))?;

        let mut unreplayed = Unreplayed::default();
        for OffsetRange { partition, from, to } in ranges {
            unreplayed.add(partition.partition, *from..*to, positions.get(partition).copied(), latest.as_ref());
        }
        Ok(unreplayed)
    }

    async fn replay_positions(
        &self,
        clients: GroupClients,
        connector: &str,
        partitions: Vec<TopicPartition>,
    ) -> Result<Offsets, PositionError> {
        let Some(first) = partitions.first() else { return Ok(Offsets::new()) };
        let store = &*self.stores.offsets;
        let committed = match clients.offsets.committed(&replay_group(connector), &partitions).await {
            // Replays also run without their group.
            Err(BackendError::GroupAuthorization(_)) => {
                return stored_positions(&*clients.backend, store, connector, &first.topic).await;
            }
            committed => committed?,
        };
        let mut positions = match committed.contains(&None) && clients.offsets.can_change_externally() {
            true => backed_up_positions(clients, store, connector, &first.topic).await?,
            false => Offsets::new(),
        };
        positions.extend(partitions.into_iter().zip(committed).filter_map(|(partition, it)| Some((partition, it?))));
        Ok(positions)
    }
}

/// Opens a reader that connects like its backend.
fn plain_reader(backend: &dyn Backend) -> HerderResult<Box<dyn RecordReader>> {
    let reader = backend.shared_reader(&ClientSettings::new(), Isolation::ReadCommitted);

    reader.map_err(|error| topic_error(&error, "cannot create a consumer"))
}
