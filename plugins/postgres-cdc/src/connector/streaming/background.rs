//! Runs queries on the catalog session while the stream continues.

use std::future::pending;

use futures_util::FutureExt;
use tokio::task::JoinHandle;

/// At most one running query, or its result. Dropping it cancels the query.
pub(super) struct BackgroundQuery<T> {
    task: Option<JoinHandle<T>>,
    result: Option<T>,
}

impl<T> Default for BackgroundQuery<T> {
    fn default() -> Self {
        BackgroundQuery { task: None, result: None }
    }
}

impl<T> Drop for BackgroundQuery<T> {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

impl<T: Send + 'static> BackgroundQuery<T> {
    pub fn is_idle(&self) -> bool {
        self.task.is_none() && self.result.is_none()
    }

    /// `query` must send all of its requests when it is first polled. That happens here, so they cannot end up in a
    /// transaction that the stream begins later. A task reads the responses, because later ones queue behind them.
    pub fn start(&mut self, query: impl Future<Output = T> + Send + 'static) {
        let mut query = Box::pin(query);

        self.result = query.as_mut().now_or_never();
        if self.result.is_none() {
            self.task = Some(tokio::spawn(query));
        }
    }

    /// Waits until the running query ends, or forever if none runs. This method is cancel safe.
    pub async fn wait(&mut self) {
        let Some(task) = &mut self.task else { return pending().await };

        self.result = task.await.ok();
        self.task = None;
    }

    pub fn take_result(&mut self) -> Option<T> {
        self.wait().now_or_never();
        self.result.take()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn request_is_sent_at_once_and_its_response_is_taken_later() {
        let (request, mut received) = oneshot::channel();
        let (respond, response) = oneshot::channel();
        let mut query = BackgroundQuery::default();

        query.start(async move {
            request.send(()).unwrap();
            response.await.unwrap()
        });
        assert_eq!(received.try_recv(), Ok(()));
        assert_eq!(query.take_result(), None);
        assert!(!query.is_idle());

        respond.send(7).unwrap();
        query.wait().await;
        assert_eq!(query.take_result(), Some(7));
        assert!(query.is_idle());
    }
}
