//! Gathers what only individual workers know, such as rates and log lines, from all members of the cluster.
//!
//! The worker that serves a request sends a query to the others with `POST /cluster/observe`. Nothing is gathered
//! between requests, and gathered data never decides anything. A peer trusts every query that is sealed with the
//! cluster's key, so the gathering worker must check the caller's rights first.
//!
//! The same endpoint serves the herder's requests for promises.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::herder_query::query_herder;
use super::{HerderError, HerderResult, RequestContext, health};
use crate::actors::queries::GrantPromise;
use crate::peers::observe::{Answer, SealedQuery};
use crate::peers::promise::{PROMISE_KIND, PromiseQuery};
use connect_gossip::EnvelopeKey;
use connect_rest_model::MissingWorker;

/// The queries that this worker handles.
const QUERIES: &[(&str, AnswerFn)] = &[
    query::<super::checks::ClockReading>(),
    query::<super::checks::SelfCheck>(),
    query::<health::ReadUsage>(),
    query::<health::ReadCpu>(),
    query::<health::ReadTaskDetails>(),
    query::<health::ReadConnectorReports>(),
    query::<health::ReadTables>(),
    query::<health::ReadConnectorSeries>(),
    query::<health::ReadClusterSeries>(),
    query::<connect_health::logs::LogQuery>(),
    query::<super::rebalance::ReadFreshCpu>(),
    query::<super::tap::TapQuery>(),
    query::<super::task_progress::ReadTaskProgress>(),
    query::<super::copies::verification::JobQuery>(),
    query::<super::copies::verification::CommitQuery>(),
    query::<super::copies::progress::PublishQuery>(),
    query::<super::copies::setup::PromotionQuery>(),
    query::<PromiseQuery>(),
];

/// A query that each worker serves from its own state. It must be safe to repeat. Workers of different versions
/// exchange queries and responses, so fields may only be added, with a default.
pub(super) trait Observation: Serialize + DeserializeOwned + Send + 'static {
    /// Identifies the query in [`QUERIES`]. It contains no line break.
    const KIND: &'static str;

    /// Whether equal queries share a response for a second.
    const CACHED: bool = true;

    /// How long a worker may take before it is listed as missing.
    const TIMEOUT: Duration = Duration::from_secs(1);

    type Answer: Serialize + DeserializeOwned + Send + Sync + 'static;

    /// Runs on the queried worker. After an error, that worker is listed as missing, with the message.
    fn answer(self, context: RequestContext) -> impl Future<Output = HerderResult<Self::Answer>> + Send;
}

/// A repeated request only makes this worker wait longer before a takeover.
impl Observation for PromiseQuery {
    const KIND: &'static str = PROMISE_KIND;

    type Answer = bool;

    async fn answer(self, context: RequestContext) -> HerderResult<bool> {
        query_herder(&context.stores.herder, GrantPromise(self.into())).await
    }
}

/// The result of a query to several workers. Both lists are sorted by worker id.
pub(super) struct Gathered<A> {
    /// The worker ids with their responses.
    pub(super) answers: Vec<(String, Arc<A>)>,
    pub(super) missing: Vec<MissingWorker>,
}

/// Decodes a query, and returns the encoded `Result<Answer, String>`.
type AnswerFn = fn(RequestContext, &[u8]) -> BoxFuture<'static, serde_json::Result<Vec<u8>>>;

const fn query<Q: Observation>() -> (&'static str, AnswerFn) {
    (Q::KIND, |context, encoded| {
        let query = serde_json::from_slice::<Q>(encoded);
        async move { serde_json::to_vec(&query?.answer(context).await.map_err(|error| error.to_string())) }.boxed()
    })
}

impl RequestContext {
    /// Sends a query to all members, and to this worker even if it is not a member.
    pub(super) async fn gather<Q: Observation + Clone>(&self, query: Q) -> Gathered<Q::Answer> {
        self.gather_from(move |_| Some(query.clone())).await
    }

    /// Like [`Self::gather`], with a separate query for each worker id. Workers without a query are skipped.
    pub(super) async fn gather_from<Q: Observation>(
        &self,
        query_for: impl Fn(&str) -> Option<Q>,
    ) -> Gathered<Q::Answer> {
        let mut workers: Vec<&str> = self.state.members().map(|(worker_id, _)| worker_id).collect();
        if let Err(index) = workers.binary_search(&&*self.stores.worker_id) {
            workers.insert(index, &self.stores.worker_id);
        }
        let mut requests = Vec::new();
        for worker_id in workers {
            requests.extend(query_for(worker_id).map(|query| self.ask(worker_id.to_owned(), query)));
        }
        let mut gathered = Gathered { answers: Vec::new(), missing: Vec::new() };
        for (worker_id, answer) in join_all(requests).await {
            match answer.and_then(|answer| answer.downcast().map_err(|_| format!("two queries are named {}", Q::KIND)))
            {
                Ok(answer) => gathered.answers.push((worker_id, answer)),
                Err(reason) => gathered.missing.push(MissingWorker { worker_id, reason }),
            }
        }
        gathered
    }

    async fn ask<Q: Observation>(&self, worker_id: String, query: Q) -> (String, Answer) {
        let mut encoded = format!("{}\n", Q::KIND).into_bytes();
        if let Err(error) = serde_json::to_writer(&mut encoded, &query) {
            return (worker_id, Err(format!("the query cannot be encoded: {error}")));
        }
        let (context, peer, request) = (self.clone(), worker_id.clone(), encoded.clone());
        let fetch = async move {
            let answer: Q::Answer = if peer == context.stores.worker_id {
                query.answer(context).await.map_err(|error| error.to_string())?
            } else {
                let answer = context.ask_peer(&peer, &request).await.map_err(|error| format!("{error:#}"))?;
                // The parser's message may quote the response, which the caller may not be allowed to see.
                serde_json::from_slice::<Result<_, String>>(&answer)
                    .map_err(|_| "its response has an unknown format")??
            };
            Answer::Ok(Arc::new(answer))
        };
        let fetch = with_timeout(Q::TIMEOUT, fetch.boxed()).boxed();
        let answer = if Q::CACHED { self.deps.observer.cached(&worker_id, encoded, fetch).await } else { fetch.await };
        (worker_id, answer)
    }

    async fn ask_peer(&self, worker_id: &str, query: &[u8]) -> anyhow::Result<Vec<u8>> {
        let member = &self.state.member(worker_id).context("it is not a member")?.record;
        let key = self.envelope_key().context("the cluster has no session key yet")?;
        self.deps.observer.ask(&self.deps.tls_client, &key, (&member.rest_url, member.nonce), query).await
    }

    /// Handles a query from another worker, and returns the sealed response.
    pub(super) async fn answer_peer(&self, request: SealedQuery) -> HerderResult<Vec<u8>> {
        let rejected =
            || HerderError::Forbidden("the request was not sealed for this worker by a cluster member".into());
        let key = self.envelope_key().ok_or_else(rejected)?;
        let nonce = self.state.member(&self.stores.worker_id).ok_or_else(rejected)?.record.nonce;
        let opened = request.envelope().and_then(|envelope| key.open_request(nonce.0, &envelope));
        let (id, request) = opened.ok_or_else(rejected)?;
        let answerer = QUERIES
            .iter()
            .find_map(|(kind, answer)| Some((answer, request.strip_prefix(kind.as_bytes())?.strip_prefix(b"\n")?)));
        let answer = match answerer {
            Some((answer, query)) => answer(self.clone(), query).await.ok(),
            None => None,
        };
        let answer = answer.unwrap_or_else(|| br#"{"Err":"its version does not support this query"}"#.to_vec());
        key.seal_response(id, &answer).map_err(|error| HerderError::Internal(format!("{error:#}")))
    }

    /// Derives the key from the same secret and cluster name as the herder uses for gossip.
    fn envelope_key(&self) -> Option<EnvelopeKey> {
        let config = &self.deps.config;
        let secret = config.gossip.secret.as_ref().or_else(|| self.state.session_key().map(|key| &key.value.key))?;
        let cluster = format!("{}\n{}\n{}", config.group_id, config.config_storage.name, self.stores.cluster_id);
        Some(EnvelopeKey::from_secret(secret, &cluster))
    }
}

async fn with_timeout(limit: Duration, fetch: BoxFuture<'static, Answer>) -> Answer {
    let answer = tokio::time::timeout(limit, fetch).await;
    answer.unwrap_or_else(|_| Err(format!("it did not respond within {} s", limit.as_secs_f32())))
}
