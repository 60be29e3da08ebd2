//! Shares a listener's connections and memory between its clients, and keeps room for probes.
//!
//! A connection cannot be replaced while its request runs (see `slots`), and a response takes memory until its client
//! has read it. Both are therefore limited, for each client and in total. A client is a user, or else an address.

#[cfg(test)]
mod tests;
mod usage;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use connect_access::{Caller, Requirement, Role};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use warp::http::StatusCode;
use warp::reply::Response;

use super::error::{ApiError, ApiResult};
use super::state::Limits;
use super::target::Query;
use crate::service::HerderError;
use usage::{Capacity, Exhausted, Place, Unsent, Usage};

/// The maximum size of a response that does not count against the budget, so that slow readers cannot block ordinary
/// requests.
const SMALL_RESPONSE_BYTES: usize = 256 << 10;

/// The number of trials that run at once. Each may hold several times the size of its response.
const TRIALS_MAX: usize = 4;

/// What a request demands of the listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Demand {
    /// A health check or a request from another worker. It is never rejected.
    Probe,
    Ordinary,
    /// The request waits for something outside the worker, as a long poll does.
    Wait,
    /// A trial, which both waits and takes much memory.
    Trial,
}

impl Demand {
    /// Classifies a request by the path pattern and the requirement of its route.
    pub(super) fn of(route: &str, requirement: Requirement, query: &Query) -> Demand {
        if requirement == Requirement::Peer || route == "/health" {
            return Demand::Probe;
        }

        match route.rsplit('/').next() {
            Some("trial") => Demand::Trial,
            Some("tap" | "connection-test" | "promotion") => Demand::Wait,
            Some("replications" | "{copy}") if requirement == Requirement::Role(Role::Edit) => Demand::Wait,
            _ if query.all("wait").any(|milliseconds| !matches!(milliseconds, "" | "0")) => Demand::Wait,
            _ => Demand::Ordinary,
        }
    }
}

#[derive(PartialEq, Eq, Hash)]
enum ClientId {
    User(String),
    Address(Option<IpAddr>),
}

/// Admits the requests of one listener.
pub(super) struct Admission {
    total: Arc<Usage>,
    client_capacity: Capacity,
    clients: Mutex<HashMap<ClientId, Weak<Usage>>>,
}

/// The right to run one request. A probe has no places.
pub(super) struct Ticket(Vec<(Limit, Place)>);

/// Which of the two limits has been reached.
#[derive(Clone, Copy)]
enum Limit {
    Client,
    Total,
}

impl Admission {
    pub(super) fn new(limits: &Limits) -> Self {
        let Limits { connections, response_budget, .. } = *limits;

        let total = Capacity {
            requests: connections - connections / 8,
            waiting: connections.div_ceil(2),
            trials: TRIALS_MAX,
            unsent_bytes: response_budget,
        };
        let client_capacity = Capacity {
            requests: connections - connections / 8 * 3,
            waiting: connections.div_ceil(8),
            trials: TRIALS_MAX / 2,
            unsent_bytes: response_budget / 2,
        };

        Admission { total: Arc::new(Usage::new(total)), client_capacity, clients: Mutex::default() }
    }

    /// Waits for a request's turn, or rejects it with 429.
    pub(super) async fn admit(&self, caller: &Caller, demand: Demand) -> Result<Ticket, ApiError> {
        let mut places = Vec::new();
        if demand == Demand::Probe {
            return Ok(Ticket(places));
        }

        for (limit, usage) in [(Limit::Client, self.usage_of(caller)), (Limit::Total, self.total.clone())] {
            let place = usage.enter(demand != Demand::Ordinary).await;
            places.push((limit, place.map_err(|exhausted| refusal(limit, exhausted))?));
        }

        // A trial counts as waiting while it waits for its turn, so it takes its places first.
        if demand == Demand::Trial {
            for (limit, place) in &mut places {
                place.take_trial_turn().await.map_err(|exhausted| refusal(*limit, exhausted))?;
            }
        }

        Ok(Ticket(places))
    }

    fn usage_of(&self, caller: &Caller) -> Arc<Usage> {
        let id = caller.user.clone().map_or(ClientId::Address(caller.address), ClientId::User);

        let mut clients = self.clients.lock();
        if let Some(usage) = clients.get(&id).and_then(Weak::upgrade) {
            return usage;
        }

        // Each remaining client has a connection, so there are few.
        clients.retain(|_, usage| usage.strong_count() > 0);

        let usage = Arc::new(Usage::new(self.client_capacity));
        clients.insert(id, Arc::downgrade(&usage));
        usage
    }
}

impl Ticket {
    /// Counts a response against the budget until it has been sent, or replaces it with a 429. Do not call this for a
    /// request that has changed something, because its client must learn the outcome.
    pub(super) async fn hold_until_sent(self, response: Response) -> ApiResult {
        let (head, body) = response.into_parts();
        let bytes = body.collect().await.map_err(|_| HerderError::Lost)?.to_bytes();
        if bytes.len() <= SMALL_RESPONSE_BYTES {
            return Ok(Response::from_parts(head, bytes.into()));
        }

        let mut reservations = Vec::new();
        for (limit, place) in &self.0 {
            reservations.push(place.reserve_unsent(bytes.len()).map_err(|exhausted| refusal(*limit, exhausted))?);
        }

        let counted = Bytes::from_owner(CountedBody { bytes, _reservations: reservations });
        Ok(Response::from_parts(head, counted.into()))
    }
}

/// A body that holds its share of the budget for as long as it is in memory.
struct CountedBody {
    bytes: Bytes,
    _reservations: Vec<Unsent>,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Builds a 429 error. It closes the connection, which makes room for a new one at once.
fn refusal(limit: Limit, exhausted: Exhausted) -> ApiError {
    let scope = match limit {
        Limit::Client => "for one user",
        Limit::Total => "for all users together",
    };

    let message = format!("the worker has reached its limit of {exhausted} {scope}; retry later");
    ApiError::new(StatusCode::TOO_MANY_REQUESTS, message).close_connection()
}
