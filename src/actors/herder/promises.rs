//! Exchanges the promises and writes the horizon records with which workers keep their units running while the internal
//! topics are slow or unreachable. The control plane makes all decisions.

use std::time::Duration;

use actix::prelude::*;
use anyhow::Context as _;

use super::{BROKER_TIMEOUT, Herder};
use crate::actors::queries::GrantPromise;
use crate::peers::promise;
use crate::runtime::lease;
use connect_cluster::{Event, Horizon, PromiseRequest, Token, WorkerId};
use connect_gossip::EnvelopeKey;
use connect_storage::departures::horizon_record;

impl Herder {
    pub(super) fn request_promise(
        &self,
        token: Token,
        worker: WorkerId,
        request: PromiseRequest,
        context: &mut Context<Self>,
    ) {
        let member = self.topic_state.state.member(&worker.0).cloned();
        let key = self.gossip_secret().map(|secret| EnvelopeKey::from_secret(&secret, &self.cluster_name()));
        let deps = self.deps.clone();

        // A promise that arrives later has already expired.
        let timeout = Duration::from_millis(request.duration_ms);

        let ask = async move {
            let (member, key) = (member.context("it is not a member")?, key.context("there is no session key yet")?);
            let address = (&*member.record.rest_url, member.record.nonce);
            let response = promise::request(&deps.observer, &deps.tls_client, &key, address, request);

            tokio::time::timeout(timeout, response).await?
        };

        context.spawn(ask.into_actor(self).map(move |response: anyhow::Result<bool>, herder, context| {
            let is_granted = matches!(response, Ok(true));

            if !is_granted {
                tracing::debug!(%worker, ?response, "a worker has not extended this worker's lease");
            }

            herder.step(Event::PromiseAnswered { token, is_granted }, context);
        }));
    }

    pub(super) fn append_horizon(&self, horizon: Horizon, context: &mut Context<Self>) {
        let Some(config) = self.stores.as_ref().map(|stores| stores.config.clone()) else { return };

        let append = async move {
            if let Err(error) = config.append(&horizon_record(horizon), BROKER_TIMEOUT).await {
                tracing::debug!(%error, "failed to write a horizon record; it will be retried");
            }
        };

        context.spawn(append.into_actor(self));
    }
}

impl Handler<GrantPromise> for Herder {
    type Result = bool;

    fn handle(&mut self, GrantPromise(request): GrantPromise, _: &mut Context<Self>) -> bool {
        self.plane.grant_promise(&request, lease::now())
    }
}
