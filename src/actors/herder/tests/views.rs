//! Tests for a worker whose view of the internal topics is old or has expired.

use super::*;
use crate::actors::herder::view_age::{GapLimits, ViewAge};
use connect_backend::TopicPartition;
use connect_storage::topic_log::Retention;

impl Fixture {
    /// Makes the herder believe that it was last caught up this long ago, as after a freeze.
    async fn age_view(&self, gap_ms: u64) {
        let age = move |herder: &mut Herder, _: &mut Context<Herder>| {
            let slots = 1 + herder.topic_state.status_positions.len();
            let limits = GapLimits::new([Retention::default(); 2], None);
            herder.view.age = ViewAge::new(slots, 1000, limits, Millis(lease::now().0 - gap_ms));
            herder.update_view_age();
        };
        run_in_actor(&self.herder().await, age).await.expect("the herder is running");
    }

    async fn start_task(&self) {
        self.wait_joined().await;
        self.create("a").await;
        self.wait_running(TASK).await;
    }

    async fn wait_rebuilt(&self) {
        let has_rejoined = |herder: &mut Herder| herder.units.herder_number == 2 && herder.units.running.len() == 2;
        self.wait_until("a second herder runs the units", has_rejoined).await;

        let crashes = run_in_actor(&self.worker, |worker, _| worker.herder_restarts.count).await;
        assert_eq!((crashes, self.stopped.get()), (Some(0), None));
    }
}

#[test]
fn view_expires_during_a_long_outage_and_is_rebuilt_afterwards() {
    with_worker(async |fixture| {
        fixture.start_task().await;
        let first_lease =
            |herder: &mut Herder, _: &mut Context<Herder>| herder.units.running.values().next().unwrap().lease.clone();
        let unit_lease = run_in_actor(&fixture.herder().await, first_lease).await.unwrap();

        let faults = memory::faults(&fixture.cluster);
        faults.set_down(true);
        fixture.age_view(61_000).await;

        let explains = |error: HerderError| error.to_string().contains("not caught up with the internal topics for 6");
        eventually("the health explains the wait", async || fixture.service.health().await.is_err_and(explains)).await;
        assert!(unit_lease.is_revoked());
        assert!(matches!(fixture.service.connectors().await, Err(HerderError::Unavailable(_))));

        faults.set_down(false);
        fixture.wait_rebuilt().await;
    });
}

#[test]
fn shorter_gap_expires_the_view_only_if_the_current_settings_require_it() {
    with_worker(async |fixture| {
        fixture.start_task().await;
        fixture.age_view(20_000).await;
        let has_recovered =
            |herder: &mut Herder| herder.units.herder_number == 1 && herder.view.shared.age() < Duration::from_secs(10);
        fixture.wait_until("the same herder has caught up", has_recovered).await;

        let admin = memory::open(&fixture.cluster).admin();
        for setting in ["delete.retention.ms", "min.compaction.lag.ms"] {
            admin.set_topic_setting("offsets", setting, "1000").await.unwrap();
        }
        fixture.age_view(20_000).await;
        fixture.wait_rebuilt().await;
    });
}

#[test]
fn leaderless_status_partition_leaves_the_other_leases_and_config_reads_current() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let faults = memory::faults(&fixture.cluster);
        faults.set_leaderless(Some(TopicPartition::new("statuses", 1)));

        let is_renewed_alone = |herder: &mut Herder| {
            let (now, view) = (lease::now(), &herder.view.shared);
            let is_renewed = herder.plane.lease_deadline(0) > herder.plane.lease_deadline(1).max(Some(now));
            is_renewed && view.age() > Duration::from_secs(1) && view.config_age() < Duration::from_secs(1)
        };
        fixture.wait_until("only the first partition's lease is renewed", is_renewed_alone).await;

        let info = fixture.service.connector_info("absent".into()).await;
        let status = fixture.service.connector_status("absent".into()).await;
        faults.set_leaderless(None);
        assert!(matches!(info, Err(HerderError::NotFound(_))), "{info:?}");
        assert!(matches!(status, Err(HerderError::Unavailable(_))), "{status:?}");
    });
}

#[test]
fn evicted_worker_serves_no_reads_until_it_has_rejoined() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let (backend, faults) = (memory::open(&fixture.cluster), memory::faults(&fixture.cluster));
        let evictor = backend.writer(&ClientSettings::new(), 1 << 20).unwrap();

        // The tombstone is stored before the worker can run again, and its new join record is held.
        evictor.send(&[connect_backend::ProducerRecord::keyed("configs", "worker-w:1", None)]).unwrap();
        faults.hold_appends(true);

        let is_evicted = |error: HerderError| error.to_string().contains("was evicted");
        eventually("reads are rejected", async || fixture.service.connectors().await.is_err_and(is_evicted)).await;
        assert!(fixture.service.cluster(None).await.is_ok());

        faults.hold_appends(false);
        eventually("reads succeed", async || fixture.service.connectors().await.is_ok()).await;
    });
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn deleted_topic_is_named_by_the_health_and_stops_the_worker() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        memory::open(&fixture.cluster).admin().delete_topic("statuses").await.unwrap();

        let names_topic = |error: HerderError| error.to_string().contains("topic statuses does not exist");
        eventually("the health names the topic", async || fixture.service.health().await.is_err_and(names_topic)).await;

        let ended = timeout(TIMEOUT * 2, &mut fixture.ended).await;
        let Some(StopReason::Failed(reason)) = fixture.stopped.get() else { panic!("{ended:?}") };
        assert!(reason.contains("topic statuses: the topic was deleted"), "{reason}");
    });
}
