//! Tests for probes, which check whether another worker is alive. An indirect probe is made on behalf of a third
//! worker.

use futures_util::future::join_all;

use super::cluster::{NONCE, OTHER};
use super::*;
use crate::peers::probe::IndirectProbeResponse;
use crate::peers::probe::test_worker::{ALWAYS_RESPOND, TestWorker, identity};
use crate::service::{HerderResult, INDIRECT_PROBES_MAX};

impl Fixture {
    async fn can_reach_worker(&self, worker: &str, nonce: u64) -> HerderResult<bool> {
        let worker_id = worker.to_owned();
        let response = self.service.can_reach_worker(worker_id, nonce).await;
        response.map(|IndirectProbeResponse { reaches }| reaches)
    }

    async fn has_other_member(&self) -> bool {
        run_in_actor(&self.herder().await, |herder, _| herder.topic_state.state.member(OTHER).is_some()).await
            == Some(true)
    }
}

#[test]
fn member_is_probed_over_one_connection_until_it_dies() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let other = TestWorker::start(identity(NONCE.0, ""), ALWAYS_RESPOND).await;
        fixture.add_member_at(&other.url).await;
        eventually("the other worker is probed twice", async || other.responses_sent() >= 2).await;
        assert_eq!(other.accepted(), 1);
        drop(other);
        eventually("the other worker is evicted", async || !fixture.has_other_member().await).await;
    });
}

#[test]
fn indirect_probes_are_limited_to_current_members() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let other = TestWorker::start(identity(NONCE.0, ""), ALWAYS_RESPOND).await;
        fixture.add_member_at(&other.url).await;
        eventually("the member record has been read", async || fixture.has_other_member().await).await;
        assert_eq!(fixture.can_reach_worker(OTHER, NONCE.0).await, Ok(true));
        for (worker, nonce) in [(OTHER, NONCE.0 + 1), ("y:1", NONCE.0), (&*other.url, NONCE.0)] {
            let rejected = fixture.can_reach_worker(worker, nonce).await;
            assert!(matches!(rejected, Err(HerderError::NotFound(_))), "{worker}: {rejected:?}");
        }
    });
}

#[test]
fn concurrent_indirect_probes_are_bounded() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let listener = fixture.add_unresponsive_member().await;
        eventually("the member record has been read", async || fixture.has_other_member().await).await;
        let fixture = &*fixture;
        let responses = join_all((0..=INDIRECT_PROBES_MAX).map(|_| fixture.can_reach_worker(OTHER, NONCE.0))).await;
        let rejected = |response: &&HerderResult<bool>| matches!(response, Err(HerderError::Unavailable(_)));
        assert_eq!(responses.iter().filter(rejected).count(), 1, "{responses:?}");
        assert_eq!(responses.iter().filter(|response| **response == Ok(false)).count(), INDIRECT_PROBES_MAX);
        drop(listener);
    });
}

#[test]
fn identity_is_available_before_joining() {
    with_worker(async |fixture| {
        let before_join = fixture.service.identity().await.unwrap();
        assert_eq!((&*before_join.worker_id, &*before_join.process), ("w:1", "p"));
        fixture.wait_joined().await;
        let joined = fixture.service.identity().await.unwrap();
        assert_eq!((&*joined.worker_id, &*joined.process), ("w:1", "p"));
        assert!(joined.nonce.parse::<u64>().is_ok(), "{joined:?}");
    });
}
