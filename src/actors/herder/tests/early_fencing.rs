//! Tests that transactional ids are acquired early, while a claimed task waits for the previous holder's lease to
//! expire. The tests crash the herder, because the next herder treats a crashed one like a dead worker.

use super::*;

/// The fence timeout. A claimed task waits for at least half this long, which leaves enough time for a check on a busy
/// machine.
const FENCE_TIMEOUT: Duration = Duration::from_secs(3);

fn is_running_under_new_herder(herder: &mut Herder) -> bool {
    let running = herder.units.running.get(&wanted::parse_unit_name(TASK));
    herder.units.herder_number == 2 && running.is_some_and(|running| running.state.0 == UnitState::Running)
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn open_transaction_of_dead_worker_is_aborted_before_task_restarts() {
    let cluster = new_cluster();
    let mut config = config(&cluster);
    (config.exactly_once_source, config.worker_fence_timeout) = (ExactlyOnceSource::Enabled, FENCE_TIMEOUT);
    with_worker_config(config, cluster, async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        fixture.wait_running(TASK).await;
        // The task has nothing to write, so it does not notice that it was fenced.
        let backend = memory::open(&fixture.cluster);
        let old_producer = backend.transactional_writer(&ClientSettings::new(), "g-a-0", TIMEOUT).await.unwrap();
        old_producer.begin().unwrap();
        fixture.crash_herder().await;
        let is_fenced = async || matches!(old_producer.send_offsets("nobody", &[]).await, Err(BackendError::Fenced(_)));
        eventually("the open transaction is fenced", is_fenced).await;
        let has_started =
            |herder: &mut Herder, _: &mut _| herder.units.running.contains_key(&wanted::parse_unit_name(TASK));
        assert_eq!(
            run_in_actor(&fixture.herder().await, has_started).await,
            Some(false),
            "the id must be acquired before the task starts"
        );
        fixture.wait_until("the task is running again", is_running_under_new_herder).await;
    });
}

#[test]
fn task_starts_even_if_early_fencing_fails() {
    with_exactly_once_worker(async |fixture| {
        fixture.wait_joined().await;
        let elsewhere = format!("{}-elsewhere", fixture.cluster);
        let config = source_config(&elsewhere);
        let name = "a".to_owned();
        let created = fixture.service.create_connector(name, config, None).await;
        created.unwrap();
        fixture.wait_running(TASK).await;
        let faults = memory::faults(&elsewhere);
        faults.set_down(true);
        fixture.crash_herder().await;
        let starts = |herder: &mut Herder| {
            herder.units.herder_number == 2 && herder.units.running.contains_key(&wanted::parse_unit_name(TASK))
        };
        fixture.wait_until("the task starts", starts).await;
        faults.set_down(false);
        fixture.wait_until("the task is running again", is_running_under_new_herder).await;
    });
}
