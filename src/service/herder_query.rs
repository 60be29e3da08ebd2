//! Sends queries to the herder and turns a crash or a timeout into a request error.

use actix::{Addr, Handler, Message};

use super::{HerderError, HerderResult, REQUEST_TIMEOUT};
use crate::actors::herder::Herder;

/// Sends a query to the herder. Fails with [`HerderError::Lost`] if the herder crashes, and with
/// [`HerderError::Timeout`] if it hangs.
pub(super) async fn query_herder<M>(herder: &Addr<Herder>, query: M) -> HerderResult<M::Result>
where
    M: Message + Send + 'static,
    M::Result: Send,
    Herder: Handler<M>,
{
    let response = tokio::time::timeout(REQUEST_TIMEOUT, herder.send(query)).await;
    response.map_err(|_| HerderError::Timeout)?.map_err(|_| HerderError::Lost)
}
