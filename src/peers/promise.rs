//! Asks another worker for a promise, which extends this worker's lease. The request is a sealed query (see `observe`),
//! so its response cannot be forged or replayed.

use anyhow::anyhow;
use serde::{Deserialize, Serialize};

use super::observe::Observer;
use connect_cluster::{Incarnation, Nonce, PromiseRequest};
use connect_gossip::EnvelopeKey;
use connect_tls::TlsClient;

/// Identifies a [`PromiseQuery`] among the kinds of queries.
pub const PROMISE_KIND: &str = "promise";

/// The JSON form of [`PromiseRequest`]. The response is whether the promise was granted.
#[derive(Debug, Serialize, Deserialize)]
pub struct PromiseQuery {
    from: i64,
    to: i64,
    duration_ms: u64,
    config: i64,
    status: Vec<i64>,
}

impl From<PromiseRequest> for PromiseQuery {
    fn from(PromiseRequest { from, to, duration_ms, config, status }: PromiseRequest) -> Self {
        PromiseQuery { from: from.0, to: to.0, duration_ms, config, status }
    }
}

impl From<PromiseQuery> for PromiseRequest {
    fn from(PromiseQuery { from, to, duration_ms, config, status }: PromiseQuery) -> Self {
        PromiseRequest { from: Incarnation(from), to: Incarnation(to), duration_ms, config, status }
    }
}

/// Returns whether the worker at this URL, which joined with this nonce, grants the promise. The caller must apply a
/// timeout.
pub async fn request(
    observer: &Observer,
    client: &TlsClient,
    key: &EnvelopeKey,
    worker: (&str, Nonce),
    request: PromiseRequest,
) -> anyhow::Result<bool> {
    let query = format!("{PROMISE_KIND}\n{}", serde_json::to_string(&PromiseQuery::from(request))?);
    let response = observer.ask(client, key, worker, query.as_bytes()).await?;

    serde_json::from_slice::<Result<bool, String>>(&response)?.map_err(|reason| anyhow!(reason))
}
