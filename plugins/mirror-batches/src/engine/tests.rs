//! Runs the engine against modelled brokers, over connections that delay, break and deliver late.

mod brokers;

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;
use kafka_protocol::ResponseError;

use self::brokers::{BROKERS, Cluster, Log};
use super::*;
use crate::Failure;
use crate::batch::header::LOG_APPEND_TIME;
use crate::settings::tests::properties;

const STEP: Duration = Duration::from_millis(20);
/// Keeps batches from being merged, so that several are in flight.
const UNMERGED: (&str, &str) = ("batch.size", "150");

struct World {
    random: Rng,
    now: Instant,
    engine: Engine,
    permission: Permission,
    /// Whether the topics are checked as soon as the engine asks for that.
    resumes: bool,
    source: Cluster,
    target: Cluster,
    /// The broker and the unanswered requests of each connection.
    connections: BTreeMap<Peer, (i32, VecDeque<Request>)>,
    /// Writes from broken connections, which may still reach their broker.
    late_writes: Vec<(i32, Request)>,
    /// The offsets that each source partition has records at.
    written: Vec<Vec<i64>>,
    /// The position that each partition would commit.
    committed: Vec<i64>,
    endings: BTreeMap<usize, Option<Failure>>,
    write_obstacle: Option<Obstacle>,
    unsupported: Option<String>,
    /// The partition and source offset of each reported loss.
    losses: Vec<(usize, i64)>,
}

impl World {
    fn new(seed: u64, partitions: usize, consumer: &[(&str, &str)], producer: &[(&str, &str)]) -> World {
        let copy = |partition| CopiedPartition { source_topic: "t".into(), remote_topic: "t".into(), partition };
        let copies: Vec<_> = (0..partitions as i32).map(copy).collect();
        let source = SourceSettings::new(&properties(consumer), None).unwrap();
        let target = TargetSettings::new(&properties(producer), None).unwrap();
        let cluster = || {
            let mut cluster = Cluster::default();
            cluster.logs.resize_with(partitions, Log::default);
            cluster
        };

        let now = Instant::now();
        let mut engine = Engine::new(source.into(), target.into(), &copies, now);
        (0..partitions).for_each(|index| engine.add(index, Start::Beginning, None, now));

        World {
            random: Rng::with_seed(seed),
            now,
            engine,
            permission: Permission::Copy,
            resumes: true,
            source: cluster(),
            target: cluster(),
            connections: BTreeMap::new(),
            late_writes: Vec::new(),
            written: vec![Vec::new(); partitions],
            committed: vec![0; partitions],
            endings: BTreeMap::new(),
            write_obstacle: None,
            unsupported: None,
            losses: Vec::new(),
        }
    }

    /// Appends batches of all kinds to a source partition.
    fn write(&mut self, partition: usize, batches: usize) {
        for _ in 0..batches {
            let attributes = self.random.choice([0, 0, 0, 2, 3, LOG_APPEND_TIME]).unwrap();
            let spacing = self.random.choice([1, 1, 1, 2]).unwrap();
            let deltas: Vec<_> = (0..self.random.i64(1..6)).map(|number| number * spacing).collect();

            self.written[partition].extend(self.source.logs[partition].append(attributes, &deltas));
        }
    }

    fn step(&mut self) {
        self.now += STEP;

        for Outgoing { peer, address, request } in self.engine.poll(&mut Clock::new(self.now, 0), self.permission) {
            assert!(!matches!(self.permission, Permission::Hold | Permission::Abort));
            let (broker, requests) = self.connections.entry(peer).or_default();
            *broker = address.host["broker".len()..].parse().unwrap();
            requests.push_back(request);
        }

        for peer in Vec::from_iter(self.connections.keys().copied()) {
            if self.random.bool() {
                self.serve(peer);
            }
        }
        if let Some((broker, request)) = self.late_writes.pop_if(|_| self.random.u8(..10) == 0) {
            self.target.handle(broker, request, &mut self.random);
        }

        Vec::from_iter(self.engine.take_events()).into_iter().for_each(|event| self.on_event(event));
    }

    fn serve(&mut self, peer: Peer) {
        let cluster = if peer.side == Side::Source { &mut self.source } else { &mut self.target };
        let (broker, requests) = self.connections.get_mut(&peer).unwrap();

        let reply = if self.random.u8(..100) < cluster.fault_percent {
            let writes = requests.drain(..).filter(|request| matches!(request, Request::Produce(_)));
            self.late_writes.extend(writes.map(|request| (*broker, request)));
            self.random.shuffle(&mut self.late_writes);
            Reply::Closed("the connection is broken".into())
        } else {
            let Some(request) = requests.pop_front() else { return };
            Reply::Response { response: Box::new(cluster.handle(*broker, request, &mut self.random)), elapsed: STEP }
        };

        self.engine.on_reply(peer, reply, self.now);
    }

    fn on_event(&mut self, event: Event) {
        let (partition, position) = match event {
            Event::Stored { partition, batch, remote_offset } => {
                let offsets: Vec<_> = batch.runs().iter().cloned().flatten().collect();
                let copies = &self.target.logs[partition].values[remote_offset.unwrap() as usize..];
                assert_eq!(offsets, copies[..offsets.len()]);
                (partition, batch.end())
            }
            Event::CaughtUp { partition, position } => (partition, position),
            Event::Ended { partition, failure } => return assert!(self.endings.insert(partition, failure).is_none()),
            Event::Obstacles { writing, .. } => return self.write_obstacle = writing,
            Event::Unsupported(reason) => return self.unsupported = Some(reason),
            Event::CopiesLost { partition, offset } => return self.losses.push((partition, offset)),
            Event::Interrupted if self.resumes => return self.engine.resume(),
            Event::Interrupted | Event::Fetched { .. } => return,
        };

        let mut covered = self.written[partition].iter().filter(|offset| **offset < position.next);
        assert!(covered.all(|offset| self.target.logs[partition].values.contains(offset)), "committed too early");
        self.committed[partition] = position.next;
    }

    fn run_until(&mut self, is_done: impl Fn(&World) -> bool) {
        for _ in 0..50_000 {
            if is_done(self) {
                return;
            }
            self.step();
        }

        panic!("stuck at {:?} with {:?} and {:?}", self.committed, self.endings, self.write_obstacle);
    }

    fn assert_copies_all(&mut self) {
        self.run_until(|world| world.source.logs.iter().map(|log| log.end).eq(world.committed.iter().copied()));

        assert_eq!(Vec::from_iter(self.target.logs.iter().map(|log| log.values.clone())), self.written);
    }

    fn wait_for_ending(&mut self, partition: usize) -> Option<Failure> {
        self.run_until(|world| world.endings.contains_key(&partition));

        self.endings.remove(&partition).unwrap()
    }

    fn resume(&mut self, partition: usize) {
        let position = Position { next: self.committed[partition], leader_epoch: None };

        self.engine.add(partition, Start::At(position), None, self.now);
    }
}

#[test]
fn nothing_is_lost_repeated_or_reordered_by_transient_faults() {
    for seed in connect_test_size::seeds(0..500, 6) {
        println!("seed {seed}");
        let producer = [UNMERGED];
        let mut world = World::new(seed, 4, &[], &producer[..seed as usize % 2]);
        world.source.fault_percent = 5;
        world.target.fault_percent = 5;
        world.target.max_batch_bytes = (seed % 3 == 0).then_some(120);

        for _ in 0..400 {
            let partition = world.random.usize(..4);
            let broker = world.random.i32(..).rem_euclid(BROKERS);

            match world.random.u8(..60) {
                0..8 => world.write(partition, 3),
                8 => world.source.logs[partition].elect(broker),
                9 => world.target.logs[partition].elect(broker),
                10 => world.permission = Permission::Finish,
                11 => world.permission = Permission::Hold,
                12..20 => world.permission = Permission::Copy,
                20 => world.engine.remove(partition),
                _ => {}
            }
            world.step();

            for (partition, failure) in std::mem::take(&mut world.endings) {
                assert_eq!(failure, None);
                world.resume(partition);
            }
        }

        world.permission = Permission::Copy;
        for partition in 0..4 {
            world.engine.remove(partition);
            assert_eq!(world.wait_for_ending(partition), None);
            world.resume(partition);
        }
        world.assert_copies_all();
        assert_eq!(world.losses, []);
    }
}

#[test]
fn loss_of_acknowledged_copies_is_reported() {
    let mut world = World::new(0, 1, &[], &[]);
    for _ in 0..2 {
        world.write(0, 1);
        world.assert_copies_all();
    }
    let next_offset = world.source.logs[0].end;

    world.target.logs[0].forget_last_batch();
    world.write(0, 1);
    world.assert_copies_all();

    assert_eq!(world.losses, [(0, next_offset)]);
}

#[test]
fn no_error_code_skips_a_record() {
    let errors = [i16::MAX].into_iter().chain(-1..=140).filter_map(ResponseError::try_from_code);
    let errors = connect_test_size::subset(errors, 12).into_iter();

    // A broker sends that code only for a batch that it has stored.
    for error in errors.filter(|error| *error != ResponseError::DuplicateSequenceNumber) {
        for side in [Side::Source, Side::Target] {
            let mut world = World::new(0, 1, &[], &[UNMERGED]);
            let set_error = |world: &mut World, error| match side {
                Side::Source => world.source.logs[0].error = error,
                Side::Target => world.target.logs[0].error = error,
            };
            world.write(0, 1);
            world.assert_copies_all();

            set_error(&mut world, Some(error));
            world.write(0, 3);
            let deadline = world.now + Duration::from_secs(if side == Side::Source { 1 } else { 8 });
            world.run_until(|world| world.now > deadline || !world.endings.is_empty() || world.unsupported.is_some());
            if world.unsupported.is_some() {
                continue;
            }

            set_error(&mut world, None);
            match world.endings.remove(&0) {
                Some(_) => world.resume(0),
                None => assert!(side == Side::Source || world.write_obstacle.is_some(), "{error} is not reported"),
            }
            world.assert_copies_all();
        }
    }
}

#[test]
fn rejected_record_ends_only_its_partition_and_nothing_overtakes_it() {
    for seed in connect_test_size::seeds(0..200, 6) {
        let mut world = World::new(seed, 2, &[], &[UNMERGED]);
        // Finding the record takes more epochs than this ID has left.
        world.target.first_epoch = i16::MAX - (seed % 3) as i16;
        world.write(0, 20);
        let kept = if seed % 2 == 0 { 0 } else { world.random.usize(..world.written[0].len()) };
        let rejected = world.written[0][kept];
        world.target.rejected_value = Some(rejected);

        let failure = world.wait_for_ending(0);
        assert!(matches!(failure, Some(Failure::Rejected { offset, .. }) if offset == rejected), "{failure:?}");
        assert_eq!(world.target.logs[0].values, world.written[0][..kept]);

        world.target.rejected_value = None;
        world.write(1, 5);
        world.run_until(|world| world.target.logs[1].values == world.written[1]);
        world.resume(0);
        world.assert_copies_all();
    }
}

#[test]
fn batches_that_were_stored_without_a_response_are_not_repeated_after_a_rejection() {
    for error in [ResponseError::UnknownTopicOrPartition, ResponseError::TopicAuthorizationFailed] {
        let mut world = World::new(0, 1, &[], &[UNMERGED]);
        world.write(0, 1);
        world.assert_copies_all();
        world.write(0, 10);
        world.run_until(|world| world.engine.is_producing());

        for (peer, (broker, requests)) in std::mem::take(&mut world.connections) {
            for request in requests.into_iter().filter(|request| matches!(request, Request::Produce(_))) {
                world.target.handle(broker, request, &mut world.random);
            }
            world.engine.on_reply(peer, Reply::Closed("the broker was killed".into()), world.now);
        }
        world.target.logs[0].error = Some(error);
        assert!(world.wait_for_ending(0).is_some());

        world.target.logs[0].error = None;
        world.resume(0);
        world.assert_copies_all();
    }
}

#[test]
fn suspended_partition_keeps_no_batches_that_were_certainly_rejected() {
    let mut world = World::new(0, 1, &[], &[UNMERGED]);
    world.write(0, 1);
    world.assert_copies_all();
    let start = Start::At(Position { next: world.committed[0], leader_epoch: None });

    world.target.logs[0].error = Some(ResponseError::TopicAuthorizationFailed);
    world.write(0, 10);
    assert!(world.wait_for_ending(0).is_some());

    // The reader would start after any batches that were kept.
    assert_eq!(world.engine.writer.open(0, start, None, world.now), start);

    world.target.logs[0].error = None;
    world.resume(0);
    world.assert_copies_all();
}

#[test]
fn truncation_is_found_although_the_log_has_grown_again() {
    let mut world = World::new(0, 1, &[], &[]);
    world.write(0, 2);
    let surviving = world.source.logs[0].end;
    world.write(0, 2);
    world.assert_copies_all();

    let log = &mut world.source.logs[0];
    log.batches.truncate(2);
    log.end = surviving;
    log.elect(1);
    log.append(0, &Vec::from_iter(0..100));

    assert_eq!(world.wait_for_ending(0), Some(Failure::Truncated(Some(surviving))));
    assert_eq!(world.target.logs[0].values, world.written[0]);
}

#[test]
fn many_partitions_share_a_request_and_idle_ones_are_not_listed() {
    let mut world = World::new(0, 100, &[], &[]);
    (0..100).for_each(|partition| world.write(partition, 1));

    world.assert_copies_all();
    (0..20).for_each(|_| world.step());

    assert_eq!(world.target.produced, [100]);
    assert_eq!(world.source.fetched[&0].last(), Some(&0));
}

#[test]
fn follower_serves_a_client_of_its_rack() {
    let mut world = World::new(0, 1, &[("client.rack", "b")], &[]);
    world.source.follower = Some(2);
    world.write(0, 30);

    world.assert_copies_all();

    assert_eq!(world.source.fetched[&0].len(), 1);
}

#[test]
fn quota_and_linger_delay_the_writes() {
    for (throttle_ms, linger_ms) in [(3000, "0"), (0, "3000")] {
        let mut world = World::new(0, 1, &[], &[("linger.ms", linger_ms)]);
        world.target.throttle_ms = throttle_ms;
        world.write(0, 1);
        world.assert_copies_all();

        let started_at = world.now;
        world.write(0, 1);
        world.assert_copies_all();

        assert!(world.now >= started_at + Duration::from_secs(3));
    }
}

#[test]
fn pause_finishes_what_was_sent_and_sends_nothing_new() {
    let mut world = World::new(0, 1, &[], &[UNMERGED]);
    world.write(0, 30);
    world.run_until(|world| world.engine.is_producing());

    world.permission = Permission::Finish;
    world.run_until(|world| world.engine.is_settled());
    let copied = world.target.logs[0].values.clone();
    (0..100).for_each(|_| world.step());

    assert_eq!(world.target.logs[0].values, copied);
    assert_eq!(copied.last(), Some(&(world.committed[0] - 1)));
}

#[test]
fn nothing_is_copied_after_a_pause_or_an_outage_until_the_topics_are_checked() {
    for (permission, fault_percent) in [(Permission::Finish, 0), (Permission::Hold, 0), (Permission::Copy, 100)] {
        let mut world = World::new(0, 1, &[], &[]);
        world.write(0, 1);
        world.assert_copies_all();
        let copied = world.target.logs[0].values.clone();

        world.resumes = false;
        world.permission = permission;
        world.source.fault_percent = fault_percent;
        (0..200).for_each(|_| world.step());

        world.write(0, 5);
        world.permission = Permission::Copy;
        world.source.fault_percent = 0;
        (0..200).for_each(|_| world.step());
        assert_eq!(world.target.logs[0].values, copied, "{permission:?}");

        world.engine.resume();
        world.assert_copies_all();
    }
}

#[test]
fn abandoned_partition_ends_before_its_unsent_batches() {
    let mut world = World::new(0, 1, &[], &[("linger.ms", "10000")]);
    world.write(0, 5);
    (0..100).for_each(|_| world.step());

    world.engine.abandon(0);

    assert_eq!(world.wait_for_ending(0), None);
    assert!(world.target.produced.is_empty() && world.committed == [0]);
}

#[test]
fn target_without_idempotence_is_unsupported() {
    let mut world = World::new(0, 1, &[], &[]);
    world.target.producer_id_error = Some(ResponseError::ClusterAuthorizationFailed);
    world.write(0, 1);

    world.run_until(|world| world.unsupported.is_some());

    assert!(world.engine.has_stopped() && world.target.produced.is_empty());
}
