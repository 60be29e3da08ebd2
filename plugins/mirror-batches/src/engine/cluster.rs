//! Tracks the leaders of a cluster's partitions, and when each connection may take a request.
//!
//! A *link* is the number of a connection. Each broker address has one. Requests that any broker can serve use the
//! control link, so that they never wait for a fetch or a write.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{MetadataResponse, TopicName};

use super::{Clock, Outgoing, Peer, Reply, Side, requests};
use crate::protocol::{Request, Response};
use crate::settings::{Address, Backoff, ClusterSettings};

pub const CONTROL_LINK: usize = 0;
/// After this many refreshes in a row, each further one asks another broker, in case one has outdated metadata.
const REFRESHES_PER_BROKER: u32 = 4;
const NO_LEADER: &str = "the partition has no leader";

/// Where the requests for a partition go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    Leader {
        link: usize,
        epoch: i32,
    },
    /// There is no leader at the moment, or no metadata yet.
    Unknown,
    /// The partition does not exist, or may not be used.
    Error(ResponseError),
}

struct Link {
    address: Address,
    open_requests: usize,
    /// The end of a backoff, or of the wait that a quota demands.
    not_before: Instant,
    is_throttled: bool,
    failures: u32,
}

/// What a reply means for the open requests of a link.
pub enum Outcome {
    /// The oldest one has this response, after this time.
    Response(Box<Response>, Duration),
    /// All of them have failed.
    Lost(Arc<str>),
}

pub struct Cluster {
    side: Side,
    /// The topic and the number of each partition.
    pub partitions: Vec<(TopicName, i32)>,
    indexes: HashMap<(TopicName, i32), usize>,
    routes: Vec<Route>,
    links: Vec<Link>,
    /// The link of each broker ID.
    brokers: HashMap<i32, usize>,
    bootstrap: Vec<Address>,
    control_moves: usize,
    metadata_age: Duration,
    reconnect: Backoff,
    pub retry: Backoff,
    refresh_at: Instant,
    refreshed_at: Instant,
    /// The number of refreshes that have followed each other closely.
    refresh_streak: u32,
    /// Why a route may be unknown.
    pub unknown_cause: Arc<str>,
    /// The shortest time that any response has taken.
    round_trip: Option<Duration>,
}

impl Cluster {
    pub fn new(side: Side, settings: &ClusterSettings, partitions: Vec<(TopicName, i32)>, now: Instant) -> Cluster {
        let control = Link {
            address: settings.bootstrap[0].clone(),
            open_requests: 0,
            not_before: now,
            is_throttled: false,
            failures: 0,
        };

        Cluster {
            side,
            indexes: partitions.iter().cloned().zip(0..).collect(),
            routes: vec![Route::Unknown; partitions.len()],
            partitions,
            links: vec![control],
            brokers: HashMap::new(),
            bootstrap: settings.bootstrap.clone(),
            control_moves: 0,
            metadata_age: settings.metadata_age,
            reconnect: settings.reconnect,
            retry: settings.retry,
            refresh_at: now,
            refreshed_at: now,
            refresh_streak: 0,
            unknown_cause: "the brokers have not responded".into(),
            round_trip: None,
        }
    }

    pub fn index_of(&self, topic: &TopicName, partition: i32) -> Option<usize> {
        self.indexes.get(&(topic.clone(), partition)).copied()
    }

    pub fn route(&self, index: usize) -> Route {
        self.routes[index]
    }

    /// Forgets a partition's metadata error, so that the brokers are asked again.
    pub fn clear_route_error(&mut self, index: usize) {
        if let Route::Error(_) = self.routes[index] {
            self.routes[index] = Route::Unknown;
        }
    }

    pub fn link_of(&self, broker: i32) -> Option<usize> {
        self.brokers.get(&broker).copied()
    }

    /// Says what a request on this link waits for.
    pub fn describe_wait(&self, link: usize) -> String {
        let Link { address, is_throttled, .. } = &self.links[link];

        if *is_throttled {
            format!("broker {address} enforces a quota")
        } else {
            format!("waiting for broker {address}")
        }
    }

    fn address(&self, link: usize) -> &Address {
        &self.links[link].address
    }

    pub fn round_trip(&self) -> Duration {
        self.round_trip.unwrap_or_default()
    }

    /// Returns whether a link may take a request, if it may have `limit` open.
    pub fn is_ready(&self, link: usize, limit: usize, clock: &mut Clock) -> bool {
        let link = &self.links[link];

        link.open_requests < limit && clock.has_reached(link.not_before)
    }

    pub fn send(&mut self, link: usize, request: Request) -> Outgoing {
        self.links[link].open_requests += 1;

        Outgoing { peer: Peer { side: self.side, link }, address: self.address(link).clone(), request }
    }

    /// Schedules a refresh of the routes. Those that follow each other back off.
    pub fn request_refresh(&mut self) {
        self.refresh_at = self.refresh_at.min(self.refreshed_at + self.retry.after(self.refresh_streak));
    }

    /// Returns the request for the routes, if that is due.
    pub fn poll(&mut self, clock: &mut Clock) -> Option<Outgoing> {
        if !clock.has_reached(self.refresh_at) || !self.is_ready(CONTROL_LINK, 1, clock) {
            return None;
        }

        let follows_closely = clock.now < self.refreshed_at + self.retry.max * 2;
        self.refresh_streak = if follows_closely { self.refresh_streak.saturating_add(1) } else { 0 };
        if self.refresh_streak > 0 && self.refresh_streak.is_multiple_of(REFRESHES_PER_BROKER) {
            self.move_control_link();
        }

        Some(self.send(CONTROL_LINK, requests::metadata(&self.partitions)))
    }

    /// Points the control link at the next of the configured and the known brokers.
    fn move_control_link(&mut self) {
        let mut known: Vec<usize> = self.brokers.values().copied().collect();
        known.sort_unstable();

        self.control_moves += 1;
        let candidates: Vec<_> = self.bootstrap.iter().chain(known.iter().map(|link| self.address(*link))).collect();
        self.links[CONTROL_LINK].address = candidates[self.control_moves % candidates.len()].clone();
    }

    /// Points the control link at a working leader. A bootstrap name is more likely to be moved to another cluster.
    fn leave_bootstrap_server(&mut self) {
        let leader = self.routes.iter().find_map(|route| match route {
            Route::Leader { link, .. } if self.links[*link].failures == 0 => Some(*link),
            _ => None,
        });

        if let Some(leader) = leader {
            self.links[CONTROL_LINK].address = self.address(leader).clone();
        }
    }

    /// Handles the part of a reply that concerns the cluster, and returns the rest.
    pub fn on_reply(&mut self, link: usize, reply: Reply, now: Instant) -> Option<Outcome> {
        match reply {
            Reply::Connected { round_trip } => {
                self.note_round_trip(round_trip);
                None
            }
            Reply::Closed(cause) | Reply::Unsupported(cause) => self.on_closed(link, cause.into(), now),
            Reply::Response { response, elapsed } => {
                self.note_round_trip(elapsed);

                let delay = Duration::from_millis(response.throttle_ms().max(0) as u64);
                let state = &mut self.links[link];
                state.open_requests -= 1;
                state.failures = 0;
                state.is_throttled = !delay.is_zero();
                state.not_before = now + delay;

                if state.is_throttled {
                    tracing::debug!(side = ?self.side, broker = %state.address, ?delay, "a broker enforces a quota");
                }

                let Response::Metadata(metadata) = &*response else {
                    return Some(Outcome::Response(response, elapsed));
                };
                self.on_metadata(metadata, now);
                None
            }
        }
    }

    fn note_round_trip(&mut self, elapsed: Duration) {
        self.round_trip = Some(self.round_trip.map_or(elapsed, |known| known.min(elapsed)));
    }

    fn on_closed(&mut self, link: usize, cause: Arc<str>, now: Instant) -> Option<Outcome> {
        let state = &mut self.links[link];
        if std::mem::take(&mut state.open_requests) == 0 {
            if link == CONTROL_LINK {
                self.leave_bootstrap_server();
            }
            return None;
        }

        if state.failures == 0 {
            tracing::info!(%cause, "a connection for copying batches has failed; reconnecting");
        }
        state.not_before = now + self.reconnect.after(state.failures);
        state.failures = state.failures.saturating_add(1);

        if link == CONTROL_LINK {
            self.unknown_cause = cause.clone();
            self.refresh_streak = 0;
            self.move_control_link();
        } else {
            // The refresh would otherwise wait for the same broker, which may be silent.
            if self.links[CONTROL_LINK].open_requests == 0 && self.address(CONTROL_LINK) == self.address(link) {
                self.move_control_link();
            }
            self.request_refresh();
        }

        Some(Outcome::Lost(cause))
    }

    fn on_metadata(&mut self, metadata: &MetadataResponse, now: Instant) {
        self.refreshed_at = now;
        self.refresh_at = now + self.metadata_age;
        self.unknown_cause = NO_LEADER.into();

        self.brokers.clear();
        for broker in &metadata.brokers {
            let Ok(port) = u16::try_from(broker.port) else { continue };
            let link = self.link_to(Address { host: broker.host.to_string(), port }, now);
            self.brokers.insert(broker.node_id.0, link);
        }

        // The route of the partitions that a topic does not list.
        let mut unlisted = HashMap::new();
        let mut routes = vec![None; self.routes.len()];
        for topic in &metadata.topics {
            let Some(name) = &topic.name else { continue };
            unlisted.insert(name, unlisted_route(topic.error_code));

            for partition in &topic.partitions {
                let Some(index) = self.index_of(name, partition.partition_index) else { continue };
                let leader = |link| Route::Leader { link, epoch: partition.leader_epoch };
                routes[index] = Some(self.link_of(partition.leader_id.0).map_or(Route::Unknown, leader));
            }
        }

        for (index, (topic, _)) in self.partitions.iter().enumerate() {
            self.routes[index] = routes[index].or_else(|| unlisted.get(topic).copied()).unwrap_or(Route::Unknown);
        }
    }

    fn link_to(&mut self, address: Address, now: Instant) -> usize {
        let known = (CONTROL_LINK + 1..self.links.len()).find(|link| self.links[*link].address == address);

        known.unwrap_or_else(|| {
            self.links.push(Link { address, open_requests: 0, not_before: now, is_throttled: false, failures: 0 });
            self.links.len() - 1
        })
    }
}

fn unlisted_route(topic_error: i16) -> Route {
    match ResponseError::try_from_code(topic_error) {
        None | Some(ResponseError::UnknownTopicOrPartition) => Route::Error(ResponseError::UnknownTopicOrPartition),
        Some(error) if error.is_retriable() => Route::Unknown,
        Some(error) => Route::Error(error),
    }
}
