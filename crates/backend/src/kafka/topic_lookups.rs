//! Combines topic lookups that arrive together into one request. Every sink task looks up its topics periodically, and
//! all of them do so at the same moment, so a worker sends a few requests however many tasks it runs.
//!
//! A lookup only joins a request that has not been sent yet. Its result is therefore as recent as that of a request of
//! its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::Result;

/// The shortest time between two requests. A lookup that follows a longer pause is sent immediately.
const REQUEST_SPACING: Duration = Duration::from_millis(10);

/// The topic names of each lookup that has joined a request, or `None` once the request has been sent.
type Participants = Arc<Mutex<Option<Vec<Vec<String>>>>>;

type Request<T> = BoxFuture<'static, Response<T>>;

#[derive(Clone)]
struct Response<T> {
    topics: Result<Arc<BTreeMap<String, T>>>,
    /// Whether the lookups asked for different topics.
    is_mixed: bool,
}

struct LatestRequest<T> {
    send_at: Instant,
    participants: Participants,
    /// Weak, so that the request is cancelled with its last lookup.
    response: Option<WeakShared<Request<T>>>,
}

/// Combines the lookups of one kind. `T` is the result for one topic.
pub(super) struct TopicLookups<T> {
    latest: Mutex<Option<LatestRequest<T>>>,
}

impl<T: Clone + Send + Sync + 'static> TopicLookups<T> {
    pub(super) fn new() -> Self {
        TopicLookups { latest: Mutex::new(None) }
    }

    /// Returns the result of `send` for these names, or for more.
    pub(super) async fn look_up<F, R>(&self, names: &[String], send: F) -> Result<Arc<BTreeMap<String, T>>>
    where
        F: FnOnce(Vec<String>) -> R + Clone + Send + 'static,
        R: Future<Output = Result<BTreeMap<String, T>>> + Send + 'static,
    {
        let Response { topics, is_mixed } = self.join(names, send.clone()).await;

        // The error may concern the topic of another lookup, such as one that this client may not describe.
        if is_mixed && topics.as_ref().is_err_and(|error| !error.is_retriable()) {
            return send(names.to_vec()).await.map(Arc::new);
        }

        topics
    }

    /// Adds the names to the request that is waiting to be sent, or starts a new one.
    fn join<F, R>(&self, names: &[String], send: F) -> Shared<Request<T>>
    where
        F: FnOnce(Vec<String>) -> R + Send + 'static,
        R: Future<Output = Result<BTreeMap<String, T>>> + Send + 'static,
    {
        let mut latest = self.latest.lock();
        if let Some(request) = &*latest
            && let Some(response) = request.response.as_ref().and_then(WeakShared::upgrade)
            && let Some(participants) = &mut *request.participants.lock()
        {
            participants.push(names.to_vec());
            return response;
        }

        // A cancelled request may have been due in the future, and must not push this one further back.
        let now = Instant::now();
        let send_at = latest.as_ref().map_or(now, |request| now.max(request.send_at.min(now) + REQUEST_SPACING));
        let participants = Arc::new(Mutex::new(Some(vec![names.to_vec()])));
        let response = send_request(send_at, participants.clone(), send).boxed().shared();
        *latest = Some(LatestRequest { send_at, participants, response: response.downgrade() });

        response
    }
}

async fn send_request<T, F, R>(send_at: Instant, participants: Participants, send: F) -> Response<T>
where
    F: FnOnce(Vec<String>) -> R,
    R: Future<Output = Result<BTreeMap<String, T>>>,
{
    if send_at > Instant::now() {
        sleep_until(send_at).await;
    }

    let participants = participants.lock().take().unwrap_or_default();
    let is_mixed = participants.windows(2).any(|pair| pair[0] != pair[1]);
    let topics = send(participants.concat()).await.map(Arc::new);

    Response { topics, is_mixed }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;
    use crate::BackendError;

    /// Looks up one topic, and records the number of names in each request. The topic `denied` fails a request.
    async fn find(lookups: &TopicLookups<()>, requests: &Arc<Mutex<Vec<usize>>>, name: String) -> Result<bool> {
        let requests = requests.clone();
        let send = move |names: Vec<String>| async move {
            requests.lock().push(names.len());
            tokio::task::yield_now().await;

            match names.iter().any(|name| name == "denied") {
                true => Err(BackendError::Rejected("not authorized".into())),
                false => Ok(names.into_iter().map(|name| (name, ())).collect()),
            }
        };

        Ok(lookups.look_up(std::slice::from_ref(&name), send).await?.contains_key(&name))
    }

    #[tokio::test(start_paused = true)]
    async fn lookups_share_the_next_request_but_never_one_that_was_sent() {
        let (lookups, requests, started_at) = (TopicLookups::new(), Arc::default(), Instant::now());

        let found = join_all((0..1_000).map(|number| find(&lookups, &requests, format!("t{number}")))).await;

        assert!(found.into_iter().all(|is_found| is_found.unwrap()));
        assert_eq!(*requests.lock(), [1, 999]);
        assert_eq!(started_at.elapsed(), REQUEST_SPACING);
    }

    #[tokio::test(start_paused = true)]
    async fn error_for_one_topic_fails_only_its_own_lookup() {
        let (lookups, requests) = (TopicLookups::new(), Arc::default());

        let found = join_all(["a", "b", "denied"].map(|name| find(&lookups, &requests, name.to_owned()))).await;

        assert_eq!(found.into_iter().map(Result::ok).collect::<Vec<_>>(), [Some(true), Some(true), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_lookup_is_not_sent() {
        let (lookups, requests) = (TopicLookups::new(), Arc::default());
        assert!(find(&lookups, &requests, "a".into()).await.unwrap());

        assert!(find(&lookups, &requests, "b".into()).now_or_never().is_none());
        assert!(find(&lookups, &requests, "c".into()).await.unwrap());

        assert_eq!(*requests.lock(), [1, 1]);
    }
}
