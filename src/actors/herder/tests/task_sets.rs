//! Tests that a connector ends up with its tasks, even if the worker that runs it missed intermediate state changes.

use super::*;
use connect_backend::Isolation;
use connect_storage::config_store::{ConfigStore, ConfigStoreSettings};
use connect_storage::config_writes;
use connect_storage::topic_log::LogSettings;

/// Number of times to repeat the stop and resume.
const ROUNDS: usize = 10;

/// An offset that precedes every task set.
const BEFORE_ANY_SET: i64 = -1;

impl Fixture {
    /// Opens the config topic as another worker, with its own writer.
    pub(crate) async fn other_worker(&self) -> ConfigStore {
        let backend = connect_backend::open(&format!("memory:{}", self.cluster), &ClientSettings::new()).unwrap();
        let settings = ConfigStoreSettings {
            log: LogSettings {
                reader: ClientSettings::new(),
                writer: ClientSettings::new(),
                writer_max_bytes: 1 << 20,
                isolation: Isolation::ReadCommitted,
            },
            transactional_writer: ClientSettings::new(),
            transactional_id: "connect-cluster-g".into(),
            writer: Some("another".into()),
        };
        ConfigStore::open(backend, "configs", settings).await.unwrap()
    }

    /// Stops and resumes the connector from another worker, in a single write.
    async fn stop_and_resume(&self, store: &ConfigStore) {
        let records = |state: &ClusterState| {
            let mut records = config_writes::put_target_state(state, "a", TargetState::Stopped);
            records.extend(config_writes::put_target_state(state, "a", TargetState::Started));
            Ok::<_, HerderError>(records)
        };
        store.put(records).await.unwrap();
    }

    /// Waits until the task runs in a task set committed after offset `before`, and returns that set's offset.
    pub(crate) async fn wait_running_again(&self, before: i64) -> i64 {
        let running_set = move |herder: &mut Herder| {
            let set = herder.topic_state.state.task_set("a").filter(|set| set.configs.len() == 1)?;
            let status = herder.topic_state.statuses.unit(&wanted::parse_unit_name(TASK))?;
            let runs = status.reported.state == UnitState::Running;
            let is_in_this_set = status.reported.ownership.is_some_and(|fields| fields.task_set == set.commit_offset);
            (set.commit_offset > before && runs && is_in_this_set).then_some(set.commit_offset)
        };
        self.wait_until("the tasks are recreated and running", move |herder| running_set(herder).is_some()).await;
        run_in_actor(&self.herder().await, move |herder, _| running_set(herder))
            .await
            .flatten()
            .expect("the wait succeeded")
    }
}

#[test]
fn tasks_return_after_stop_and_resume_in_one_write() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        let store = fixture.other_worker().await;
        let mut set_offset = fixture.wait_running_again(BEFORE_ANY_SET).await;
        for _ in 0..ROUNDS {
            fixture.stop_and_resume(&store).await;
            set_offset = fixture.wait_running_again(set_offset).await;
        }
    });
}

/// A suspended connector sees neither the stop nor the resume.
#[test]
fn tasks_return_after_stop_and_resume_while_suspended() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        let store = fixture.other_worker().await;
        let set_offset = fixture.wait_running_again(BEFORE_ANY_SET).await;
        fixture.wait_running(CONNECTOR).await;
        let claim = fixture.current_run(CONNECTOR).await.claim;
        let suspend = |suspend| {
            move |herder: &mut Herder, _: &mut _| {
                herder.suspend_unit(&wanted::parse_unit_name(CONNECTOR), claim, suspend)
            }
        };
        run_in_actor(&fixture.herder().await, suspend(true)).await;
        fixture.stop_and_resume(&store).await;
        let has_newer_set = move |herder: &mut Herder| {
            herder.topic_state.state.task_set("a").is_some_and(|set| set.commit_offset > set_offset)
        };
        fixture
            .wait_until("the stop and the resume have been read", move |herder| {
                has_newer_set(herder) && herder.topic_state.state.target_state("a") == TargetState::Started
            })
            .await;
        run_in_actor(&fixture.herder().await, suspend(false)).await;
        fixture.wait_running_again(set_offset).await;
    });
}

#[test]
fn tasks_return_after_stop_crash_and_resume() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        let store = fixture.other_worker().await;
        let set_offset = fixture.wait_running_again(BEFORE_ANY_SET).await;
        let stop = |state: &ClusterState| {
            Ok::<_, HerderError>(config_writes::put_target_state(state, "a", TargetState::Stopped))
        };
        store.put(stop).await.unwrap();
        fixture.crash_herder().await;
        store.append(&ConfigRecord::TargetState("a".into(), Some(TargetState::Started)), TIMEOUT).await.unwrap();
        fixture.wait_running_again(set_offset).await;
    });
}

#[test]
fn tasks_return_after_stop_resume_and_crash() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        let store = fixture.other_worker().await;
        let set_offset = fixture.wait_running_again(BEFORE_ANY_SET).await;
        fixture.stop_and_resume(&store).await;
        fixture.crash_herder().await;
        fixture.wait_running_again(set_offset).await;
    });
}

/// Task configurations generated while the connector is stopped are rejected, so they must be requested again after it
/// resumes.
#[test]
fn tasks_return_after_repeated_stops_and_resumes() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        let store = fixture.other_worker().await;
        let set_offset = fixture.wait_running_again(BEFORE_ANY_SET).await;
        for _ in 0..ROUNDS {
            for target in [TargetState::Stopped, TargetState::Started, TargetState::Stopped, TargetState::Paused] {
                let put = move |state: &ClusterState| {
                    Ok::<_, HerderError>(config_writes::put_target_state(state, "a", target))
                };
                store.put(put).await.unwrap();
            }
        }
        fixture.append(ConfigRecord::TargetState("a".into(), Some(TargetState::Started))).await;
        fixture.wait_running_again(set_offset).await;
    });
}
