//! Checks that a connector can replay its dead letters, and selects the records of a replay.

use connect_api::{Props, TopicPartition};

use super::replays::{already_replaying, queue_of, require_started};
use super::sample::{self, Counter, SAMPLE_OFFSETS_MAX};
use super::{OpenQueue, from_first_unreplayed, unvisited};
use crate::runtime::connector_plugin;
use crate::runtime::plugin_runtime::{default_converters, select};
use crate::runtime::replay::check_accepts_old_records;
use crate::runtime::sink_groups::may_be_sink;
use crate::runtime::task_runner::REPLAY_UNSUPPORTED;
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::reading::OffsetRange;
use crate::service::{HerderError, HerderResult, RequestContext};
use connect_backend::ConsumerRecord;
use connect_pipeline::{DeadLetterHeaders, TopicSubscription};
use connect_rest_model::{ReplayRequest, ReplayResponse};
use connect_storage::ClusterState;
use connect_storage::replays::{self, QueueOffsets, RequestedReplay, Unreplayed};

/// The most spans of left-out records that a replay may add to. Each request stores them all.
const LEFT_OUT_SPANS_MAX: usize = 2000;

impl RequestContext {
    /// Plans a replay of the connector's queue, for the connector with the configuration `config`. Changes nothing.
    pub(in crate::service) async fn plan_replay(
        &self,
        name: &str,
        config: Props,
        request: &ReplayRequest,
    ) -> HerderResult<(RequestedReplay, ReplayResponse)> {
        let queue = self.open_queue(name).await?;
        let topic = self.check_replayable(name, config, request).await?;
        require_started(&self.stores.config.snapshot(), name)?;
        if self.latest_replay(name).await?.is_some_and(|replay| !replay.state.is_final()) {
            return Err(already_replaying(name));
        }

        let spans = queue.unreplayed.left_out.len();
        let (requested, response) = self.select_records(queue, request, topic).await?;

        if response.left_out > 0 && spans > LEFT_OUT_SPANS_MAX {
            let message = "too many earlier replays have left records out; replay those records first";
            return Err(HerderError::Conflict(message.into()));
        }
        if response.left_out > 0 || spans > 0 {
            require_one_release(&self.stores.config.snapshot())?;
        }
        Ok((requested, response))
    }

    /// Checks that the connector supports replays, and returns the topic for records that do not name their origin.
    async fn check_replayable(
        &self,
        name: &str,
        config: Props,
        request: &ReplayRequest,
    ) -> HerderResult<Option<String>> {
        let state = self.stores.config.snapshot();
        let config = self.resolve_references(name, config).await?;
        let registry = &self.deps.registry();
        check_accepts_old_records(registry, &config).map_err(HerderError::BadRequest)?;

        let uses_java = connector_plugin::find(registry, &config).is_ok_and(|plugin| {
            let selected = select(registry, plugin, &config, default_converters(&self.deps.config));
            selected.plugin.java.is_some() || selected.java_chain.is_some()
        });
        let topics =
            TopicSubscription::from_props(&config).ok().filter(|_| may_be_sink(registry, &config) && !uses_java);
        match (topics.ok_or_else(|| HerderError::BadRequest(REPLAY_UNSUPPORTED.into()))?, &request.topic) {
            (topics, Some(topic)) if !topics.includes(topic) => {
                Err(HerderError::BadRequest(format!("connector {name} does not read the topic {topic}")))
            }
            (TopicSubscription::Listed(mut topics), None) if topics.len() == 1 && !shares_queue(&state, name) => {
                Ok(topics.pop())
            }
            (_, topic) => Ok(topic.clone()),
        }
    }

    /// Selects from the records that are in the queue now.
    async fn select_records(
        &self,
        OpenQueue { connector, topic: queue, topic_id, mut reader, ranges, unreplayed }: OpenQueue,
        request: &ReplayRequest,
        topic: Option<String>,
    ) -> HerderResult<(RequestedReplay, ReplayResponse)> {
        let selected = selected_ranges(&ranges, &unreplayed, request)?;
        let (starts, ends) = (by_partition(&selected, |it| it.from), by_partition(&selected, |it| it.to));

        let mut without_origin: Option<(TopicPartition, i64)> = None;
        let mut selects = |(partition, record): (&TopicPartition, &ConsumerRecord)| {
            let is_selected = (starts[&partition.partition]..ends[&partition.partition]).contains(&record.offset)
                && request.since.is_none_or(|since| record.timestamp >= since);
            if is_selected && DeadLetterHeaders::parse(&record.headers).replay_origin().is_none() {
                without_origin.get_or_insert_with(|| (partition.clone(), record.offset));
            }
            is_selected
        };

        // Without `from`, the selection consists of records that no replay has reached, and of left-out ones.
        let unvisited = if request.left_out { Vec::new() } else { unvisited(&ranges, &unreplayed) };
        let counted = if request.from.is_some() { &selected } else { &unvisited };
        let widen = |(it, new): (&OffsetRange, &OffsetRange)| OffsetRange { from: it.from.min(new.from), ..it.clone() };
        let to_read: Vec<_> = counted.iter().zip(&unvisited).map(widen).collect();

        let (mut records, mut left_out) = (Counter::new(counted), Counter::new(&unvisited));
        let read = sample::read(&mut *reader, &to_read, SAMPLE_OFFSETS_MAX, |partition, record| {
            if DeadLetterHeaders::parse(&record.headers).may_belong_to(&connector) {
                let counter = if selects((partition, record)) { &mut records } else { &mut left_out };
                counter.add(partition, record.offset);
            }
        });
        let sample = self.read_topic(&queue, Box::pin(read)).await?;

        let earlier = self.count_left_out(&mut *reader, &connector, &ranges, &unreplayed, |_| true).await?;
        let caught_up = self.count_left_out(&mut *reader, &connector, &ranges, &unreplayed, &mut selects).await?;

        if let (None, Some((partition, offset))) = (&topic, without_origin) {
            return Err(HerderError::BadRequest(format!(
                "the record at offset {offset} of {partition} has no header with its original topic. If all such \
                 records came from one topic, specify it as the replay's topic"
            )));
        }

        let response = ReplayResponse {
            topic: queue.clone(),
            records: records.total(&sample) + if request.from.is_some() { 0 } else { caught_up.records },
            left_out: left_out.total(&sample) + earlier.records.saturating_sub(caught_up.records),
            estimated: !(records.is_exact(&sample) && left_out.is_exact(&sample) && caught_up.is_exact),
            replay: None,
        };
        let requested = RequestedReplay {
            id: format!("{:016x}", fastrand::u64(..)),
            requested_ms: wall_clock_ms(),
            queue,
            queue_id: replays::queue_id(topic_id),
            // A time that excludes nothing would only leave an empty span behind.
            since: request.since.filter(|_| request.from.is_some() || response.left_out > 0 || response.estimated),
            topic,
            records: response.records,
            is_cancelled: false,
            unreplayed: Some(unreplayed.spans(&ends)),
            skips_replayed: request.from.is_none(),
            starts,
            ends,
        };
        Ok((requested, response))
    }
}

/// Returns the offsets that a replay reads in each partition.
fn selected_ranges(
    ranges: &[OffsetRange],
    unreplayed: &Unreplayed,
    request: &ReplayRequest,
) -> HerderResult<Vec<OffsetRange>> {
    let pending = from_first_unreplayed(ranges, unreplayed);

    Ok(match (request.from, request.left_out) {
        (None, false) => pending,
        (None, true) => {
            let before_new =
                |range: OffsetRange| OffsetRange { to: unreplayed.starts[&range.partition.partition], ..range };
            pending.into_iter().map(before_new).collect()
        }
        (Some(from), false) => ranges.iter().map(|range| range.clone().starting_at(from.min(range.to))).collect(),
        (Some(_), true) => return Err(HerderError::BadRequest("from and left_out exclude each other".into())),
    })
}

fn by_partition(ranges: &[OffsetRange], offset: fn(&OffsetRange) -> i64) -> QueueOffsets {
    ranges.iter().map(|range| (range.partition.partition, offset(range))).collect()
}

/// A worker of 0.6.0 ignores the spans of a request, so it would repeat or forget the records that are left out.
fn require_one_release(state: &ClusterState) -> HerderResult<()> {
    match state.members().find(|(_, member)| member.record.node_version != env!("CARGO_PKG_VERSION")) {
        Some((worker, _)) => Err(HerderError::Conflict(format!(
            "this replay has to keep track of records that are left out, but {worker} runs another release; finish the \
             upgrade first"
        ))),
        None => Ok(()),
    }
}

/// Returns whether another connector has the same queue. A record without context headers could then be its record.
fn shares_queue(state: &ClusterState, name: &str) -> bool {
    let queue = state.connector(name).and_then(|connector| queue_of(connector));
    state.connectors().any(|(other, connector)| other != name && queue_of(connector) == queue)
}
