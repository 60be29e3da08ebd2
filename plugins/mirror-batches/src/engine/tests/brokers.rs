//! Models two clusters of three brokers as far as the engine relies on them, and injects their faults.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use fastrand::Rng;
use kafka_protocol::ResponseError::{self, *};
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, FetchResponse, InitProducerIdResponse, ListOffsetsResponse, MetadataResponse,
    OffsetForLeaderEpochResponse, ProduceRequest, ProduceResponse, TopicName,
};

use crate::Position;
use crate::batch::header::{HEADER_BYTES, Header};
use crate::batch::{ScanOptions, scan};
use crate::fuzzing::encode_batch;
use crate::protocol::{Request, Response};

pub const BROKERS: i32 = 3;
/// The errors after which a client must try again.
const TRANSIENT: [ResponseError; 8] = [
    NotLeaderOrFollower,
    LeaderNotAvailable,
    RequestTimedOut,
    KafkaStorageError,
    NotEnoughReplicas,
    FencedLeaderEpoch,
    UnknownLeaderEpoch,
    OffsetNotAvailable,
];

/// The sequence number, the record count and the offset of a batch.
type StoredBatch = (i32, i32, i64);

#[derive(Default)]
pub struct Log {
    pub leader: i32,
    pub epoch: i32,
    /// The source's batches.
    pub batches: Vec<Bytes>,
    pub end: i64,
    /// The target's records, each of which is the source offset that its value names.
    pub values: Vec<i64>,
    /// The epoch and the batches of each producer.
    producers: HashMap<i64, (i16, Vec<StoredBatch>)>,
    /// An error for every request about this partition.
    pub error: Option<ResponseError>,
}

impl Log {
    /// Forgets that each producer's last batch was stored, as a leader does after an unclean election.
    pub fn forget_last_batch(&mut self) {
        for (_, batches) in self.producers.values_mut() {
            batches.pop();
        }
    }

    /// Appends a batch with these offset deltas, and returns the offsets of its records.
    pub fn append(&mut self, attributes: i16, deltas: &[i64]) -> Vec<i64> {
        let offsets: Vec<_> = deltas.iter().map(|delta| self.end + delta).collect();
        let texts: Vec<_> = offsets.iter().map(i64::to_string).collect();
        let records: Vec<_> = deltas.iter().copied().zip(texts.iter().map(String::as_bytes)).collect();

        let last_offset_delta = deltas[deltas.len() - 1] as i32;
        let header = Header { base_offset: self.end, leader_epoch: self.epoch, ..Header::default() };
        self.batches.push(encode_batch(Header { attributes, last_offset_delta, ..header }, &records).into());
        self.end += i64::from(last_offset_delta) + 1;

        offsets
    }

    pub fn elect(&mut self, leader: i32) {
        self.leader = leader;
        self.epoch += 1;
    }

    fn headers(&self) -> impl Iterator<Item = Header> {
        self.batches.iter().map(|batch| Header::parse(batch).unwrap())
    }
}

#[derive(Default)]
pub struct Cluster {
    pub logs: Vec<Log>,
    /// The partitions of each fetch session, each with the end that was last reported.
    sessions: HashMap<i32, Vec<(FetchPartition, i64)>>,
    /// The number of requests or partitions in a hundred that get a transient error.
    pub fault_percent: u8,
    pub max_batch_bytes: Option<usize>,
    pub rejected_value: Option<i64>,
    pub producer_id_error: Option<ResponseError>,
    pub next_producer_id: i64,
    pub first_epoch: i16,
    /// The broker that serves the clients of a rack.
    pub follower: Option<i32>,
    pub throttle_ms: i32,
    /// The number of partitions in each request with batches, and in each fetch by broker.
    pub produced: Vec<usize>,
    pub fetched: BTreeMap<i32, Vec<usize>>,
}

fn topic() -> TopicName {
    TopicName("t".into())
}

fn code(error: Option<ResponseError>) -> i16 {
    error.map_or(0, |error| error.code())
}

impl Cluster {
    fn fault(&self, random: &mut Rng) -> Option<ResponseError> {
        (random.u8(..100) < self.fault_percent).then(|| TRANSIENT[random.usize(..TRANSIENT.len())])
    }

    fn check(&self, broker: i32, partition: i32, epoch: Option<i32>, random: &mut Rng) -> Option<ResponseError> {
        let log = &self.logs[partition as usize];
        let is_fenced = epoch.is_some_and(|epoch| epoch != log.epoch);
        let is_misplaced = broker != log.leader && Some(broker) != self.follower;

        log.error
            .or(is_fenced.then_some(FencedLeaderEpoch))
            .or(is_misplaced.then_some(NotLeaderOrFollower))
            .or(self.fault(random))
    }

    pub fn handle(&mut self, broker: i32, request: Request, random: &mut Rng) -> Response {
        request.encode(0, "test").unwrap();

        match request {
            Request::Metadata(_) => Response::Metadata(self.metadata(random)),
            Request::InitProducerId(_) => {
                self.next_producer_id += 1;
                let error = self.producer_id_error.or(self.fault(random).map(|_| CoordinatorLoadInProgress));
                let response = InitProducerIdResponse::default().with_producer_id(self.next_producer_id.into());
                Response::InitProducerId(response.with_producer_epoch(self.first_epoch).with_error_code(code(error)))
            }
            Request::ListOffsets(request) => {
                let results = request.topics[0].partitions.iter().map(|ask| {
                    let error = self.check(broker, ask.partition_index, Some(ask.current_leader_epoch), random);
                    let offset = if ask.timestamp == -1 { self.logs[ask.partition_index as usize].end } else { 0 };
                    let result = ListOffsetsPartitionResponse::default().with_partition_index(ask.partition_index);
                    result.with_offset(offset).with_error_code(code(error))
                });
                let results = ListOffsetsTopicResponse::default().with_name(topic()).with_partitions(results.collect());
                Response::ListOffsets(ListOffsetsResponse::default().with_topics(vec![results]))
            }
            Request::OffsetForLeaderEpoch(request) => {
                let results = request.topics[0].partitions.iter().map(|ask| {
                    let error = self.check(broker, ask.partition, Some(ask.current_leader_epoch), random);
                    let log = &self.logs[ask.partition as usize];
                    let later = log.headers().find(|header| header.leader_epoch > ask.leader_epoch);
                    let result = EpochEndOffset::default().with_partition(ask.partition).with_error_code(code(error));
                    result.with_end_offset(later.map_or(log.end, |header| header.base_offset))
                });
                let results =
                    OffsetForLeaderTopicResult::default().with_topic(topic()).with_partitions(results.collect());
                Response::OffsetForLeaderEpoch(OffsetForLeaderEpochResponse::default().with_topics(vec![results]))
            }
            Request::Fetch(request) => Response::Fetch(self.fetch(broker, request, random)),
            Request::Produce(request) => Response::Produce(self.produce(broker, &request, random)),
            _ => panic!("only a connection sends the other requests"),
        }
    }

    fn metadata(&self, random: &mut Rng) -> MetadataResponse {
        let broker =
            |id| MetadataResponseBroker::default().with_node_id(BrokerId(id)).with_host(format!("broker{id}").into());
        let partitions = (0..).zip(&self.logs).filter(|(_, log)| log.error != Some(UnknownTopicOrPartition));
        let partitions = partitions.map(|(number, log)| {
            let leader = if self.fault(random).is_some() { -1 } else { log.leader };
            let partition = MetadataResponsePartition::default().with_partition_index(number);
            partition.with_leader_id(BrokerId(leader)).with_leader_epoch(log.epoch)
        });

        let topic = MetadataResponseTopic::default().with_name(Some(topic())).with_partitions(partitions.collect());
        MetadataResponse::default().with_brokers((0..BROKERS).map(broker).collect()).with_topics(vec![topic])
    }

    fn fetch(&mut self, broker: i32, request: FetchRequest, random: &mut Rng) -> FetchResponse {
        let listed: Vec<_> = request.topics.into_iter().flat_map(|topic| topic.partitions).collect();
        self.fetched.entry(broker).or_default().push(listed.len());

        let known = self.sessions.remove(&request.session_id).filter(|_| self.fault(random).is_none());
        let Some(mut members) = (if request.session_epoch == 0 { Some(Vec::new()) } else { known }) else {
            return FetchResponse::default().with_error_code(FetchSessionIdNotFound.code());
        };
        members.retain(|(it, _)| {
            !request.forgotten_topics_data.iter().any(|gone| gone.partitions.contains(&it.partition))
        });
        for ask in listed {
            match members.iter_mut().find(|(member, _)| member.partition == ask.partition) {
                Some((member, _)) => *member = ask,
                None => members.push((ask, -1)),
            }
        }

        let follower = self.follower.filter(|follower| *follower != broker && !request.rack_id.is_empty());
        let mut results = Vec::new();
        for (ask, reported_end) in &mut members {
            let log = &self.logs[ask.partition as usize];
            let error = self.check(broker, ask.partition, Some(ask.current_leader_epoch), random);
            let error = error.or((ask.fetch_offset > log.end).then_some(OffsetOutOfRange));

            let first =
                log.headers().take_while(|it| it.base_offset + i64::from(it.last_offset_delta) < ask.fetch_offset);
            let batches = log.batches.iter().skip(first.count()).take(random.usize(1..12));
            let batches: Vec<_> = batches.filter(|_| error.is_none() && follower.is_none()).cloned().collect();
            let mut records = batches.concat();
            if batches.len() > 1 && random.bool() {
                records.truncate(records.len() - random.usize(1..HEADER_BYTES));
            }

            if std::mem::replace(reported_end, log.end) != log.end || error.is_some() || !records.is_empty() {
                let result = PartitionData::default().with_partition_index(ask.partition).with_error_code(code(error));
                let result = result.with_preferred_read_replica(BrokerId(follower.unwrap_or(-1)));
                results.push(result.with_high_watermark(log.end).with_records(Some(records.into())));
            }
        }

        let session_id = if request.session_epoch == 0 { random.i32(1..) } else { request.session_id };
        self.sessions.insert(session_id, members);
        let results = FetchableTopicResponse::default().with_topic(topic()).with_partitions(results);
        FetchResponse::default().with_session_id(session_id).with_responses(vec![results])
    }

    fn produce(&mut self, broker: i32, request: &ProduceRequest, random: &mut Rng) -> ProduceResponse {
        let partitions = &request.topic_data[0].partition_data;
        self.produced.push(partitions.len());

        let mut results = Vec::new();
        for data in partitions {
            let refusal = self.check(broker, data.index, None, random);
            let stored = refusal.map_or_else(|| self.store(data.index, data.records.clone().unwrap()), Err);
            let error = stored.err().or(self.fault(random).map(|_| NotEnoughReplicasAfterAppend));

            let result = PartitionProduceResponse::default().with_index(data.index).with_error_code(code(error));
            results.push(result.with_base_offset(stored.unwrap_or(-1)));
        }

        let results = TopicProduceResponse::default().with_name(topic()).with_partition_responses(results);
        ProduceResponse::default().with_responses(vec![results]).with_throttle_time_ms(self.throttle_ms)
    }

    /// Follows `UnifiedLog.append` and `ProducerAppendInfo` of Kafka.
    fn store(&mut self, partition: i32, batch: Bytes) -> Result<i64, ResponseError> {
        let Header { producer, sequence, count, last_offset_delta, attributes, .. } = Header::parse(&batch).unwrap();
        assert!(count == last_offset_delta + 1 && attributes < 5);
        if self.max_batch_bytes.is_some_and(|limit| batch.len() > limit) {
            return Err(MessageTooLarge);
        }

        let options = ScanOptions { verifies_checksums: true, aborted: Vec::new() };
        let records = scan(batch, Position { next: 0, leader_epoch: None }, options).batches[0].sample(usize::MAX);
        let parse = |value: Bytes| str::from_utf8(&value).unwrap().parse::<i64>().unwrap();
        let values: Vec<_> = records.into_iter().map(|record| parse(record.value.unwrap())).collect();
        if self.rejected_value.is_some_and(|value| values.contains(&value)) {
            return Err(InvalidRecord);
        }

        let log = &mut self.logs[partition as usize];
        match log.producers.get(&producer.id) {
            None => {}
            Some((epoch, _)) if producer.epoch < *epoch => return Err(InvalidProducerEpoch),
            Some((epoch, _)) if producer.epoch > *epoch && sequence != 0 => return Err(OutOfOrderSequenceNumber),
            Some((epoch, _)) if producer.epoch > *epoch => _ = log.producers.remove(&producer.id),
            Some((_, batches)) => {
                if let Some((.., offset)) = batches.iter().rev().take(5).find(|it| (it.0, it.1) == (sequence, count)) {
                    return Ok(*offset);
                }
                if batches.last().is_some_and(|(first, count, _)| first + count != sequence) {
                    return Err(OutOfOrderSequenceNumber);
                }
            }
        }

        let offset = log.values.len() as i64;
        log.producers.entry(producer.id).or_insert((producer.epoch, Vec::new())).1.push((sequence, count, offset));
        log.values.extend(values);
        Ok(offset)
    }
}
