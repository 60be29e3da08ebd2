//! Sends sealed queries to other workers, and caches the responses briefly. `service/observe.rs` defines the queries.

use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use hyper::StatusCode;
use hyper::body::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::Instrument;

use super::connections::IDLE_TIMEOUT;
use super::probe::Connection;
use connect_cluster::Nonce;
use connect_gossip::EnvelopeKey;
use connect_tls::TlsClient;

/// The endpoint that accepts a [`SealedQuery`].
pub const OBSERVE_PATH: &str = "/cluster/observe";

/// The maximum size of a response.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// How long a response is reused after it has arrived.
const CACHE_TIME: Duration = Duration::from_secs(1);

/// The maximum number of cached responses. Further queries are sent without caching.
const CACHED_ANSWERS_MAX: usize = 1024;

/// The maximum number of idle connections, to all workers together.
const IDLE_CONNECTIONS_MAX: usize = 64;

/// The body of `POST /cluster/observe`.
#[derive(Debug, Serialize, Deserialize)]
pub struct SealedQuery {
    /// The envelope, in base64.
    sealed: String,
}

impl SealedQuery {
    /// Returns the envelope, or `None` if it is not base64.
    pub fn envelope(&self) -> Option<Vec<u8>> {
        STANDARD.decode(&self.sealed).ok()
    }
}

/// A decoded response, or the reason why there is none.
pub type Answer = Result<Arc<dyn Any + Send + Sync>, String>;

/// A response that may not have arrived yet, with the time of its arrival.
type PendingAnswer = Shared<BoxFuture<'static, (Instant, Answer)>>;

/// The connections and cached responses of a worker that gathers from its peers.
#[derive(Default)]
pub struct Observer {
    idle: Mutex<Vec<(Nonce, Instant, Connection)>>,
    /// Keyed by worker id and encoded query.
    answers: Mutex<HashMap<(String, Vec<u8>), PendingAnswer>>,
}

impl Observer {
    /// Returns the worker's recent or pending response to the same query, or else runs `fetch`. `fetch` must apply a
    /// timeout.
    pub async fn cached(&self, worker_id: &str, query: Vec<u8>, fetch: BoxFuture<'static, Answer>) -> Answer {
        let pending = {
            let mut answers = self.answers.lock();
            answers.retain(|_, pending| match pending.clone().now_or_never() {
                Some((arrived_at, _)) => arrived_at.elapsed() < CACHE_TIME,
                None => true,
            });
            let key = (worker_id.to_owned(), query);
            answers.get(&key).cloned().unwrap_or_else(|| {
                let task = tokio::spawn(fetch.map(|answer| (Instant::now(), answer)).in_current_span().boxed());
                let crashed = |_| (Instant::now(), Err("the request was lost in a crash".to_owned()));
                let pending = task.map(move |result| result.unwrap_or_else(crashed)).boxed().shared();
                if answers.len() < CACHED_ANSWERS_MAX {
                    answers.insert(key, pending.clone());
                }
                pending
            })
        };
        pending.await.1
    }

    /// Sends a query to the worker that joined with this nonce, and returns its response. The caller must apply a
    /// timeout.
    pub async fn ask(
        &self,
        client: &TlsClient,
        key: &EnvelopeKey,
        (url, nonce): (&str, Nonce),
        query: &[u8],
    ) -> anyhow::Result<Vec<u8>> {
        let (id, envelope) = key.seal_request(nonce.0, query)?;
        let body = Bytes::from(serde_json::to_vec(&SealedQuery { sealed: STANDARD.encode(envelope) })?);
        match self.post(client, url, nonce, body).await? {
            (StatusCode::OK, answer) => key.open_response(id, &answer).context("its response is not authentic"),
            (StatusCode::FORBIDDEN, _) => {
                bail!("it rejected the request: it has restarted, has another cluster.secret, or is not at {url}")
            }
            (status, _) => bail!("it responded with {status}"),
        }
    }

    async fn post(
        &self,
        client: &TlsClient,
        url: &str,
        nonce: Nonce,
        body: Bytes,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        // The worker may have closed an idle connection, so a failure on one is not final.
        if let Some(mut connection) = self.take_connection(nonce)
            && let Ok(response) = connection.post(OBSERVE_PATH, body.clone(), ANSWER_BYTES_MAX).await
        {
            self.keep_connection(nonce, connection);
            return Ok(response);
        }
        let mut connection = Connection::open(client, url, || {}).await?;
        let response = connection.post(OBSERVE_PATH, body, ANSWER_BYTES_MAX).await?;
        self.keep_connection(nonce, connection);
        Ok(response)
    }

    fn take_connection(&self, nonce: Nonce) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|(_, since, connection)| since.elapsed() < IDLE_TIMEOUT && !connection.is_closed());
        let index = idle.iter().rposition(|(worker, ..)| *worker == nonce)?;
        Some(idle.remove(index).2)
    }

    fn keep_connection(&self, nonce: Nonce, connection: Connection) {
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((nonce, Instant::now(), connection));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn answers_are_cached_by_worker_and_query() {
        let observer = Observer::default();
        let ask = async |worker, query: &str, answer: &str| {
            let fetch = std::future::ready(Err(answer.to_owned())).boxed();
            observer.cached(worker, query.into(), fetch).await.unwrap_err()
        };
        let answers = tokio::join!(ask("a", "x", "1"), ask("a", "x", "2"), ask("b", "x", "3"), ask("a", "y", "4"));
        assert_eq!(<[String; 4]>::from(answers), ["1", "1", "3", "4"]);
        tokio::time::sleep(CACHE_TIME).await;
        assert_eq!(ask("a", "x", "5").await, "5");
    }
}
