//! Tests for offset changes that race with target state changes, on a complete in-memory worker.
//!
//! A *stop record* is the config topic record that stopped a connector. A sink keeps *backups* (*copies* in test
//! names) of its committed offsets in the offset topic.

use std::sync::Arc;

use connect_api::FieldMap;
use connect_api::sink::Offsets;

use super::*;
use crate::actors::herder::tests::{Fixture, source_config, with_exactly_once_worker, with_worker};
use crate::service::ManagementApi;
use connect_backend::{Backend, BackendError, ClientSettings, NewTopic, ProducerRecord, memory};
use connect_rest_model::OffsetChange;

const TASK: &str = "status-task-a-0";
const CHANGE_SUCCEEDED: HerderResult<OffsetChangeResult> = Ok(OffsetChangeResult { handled_by_plugin: true });

fn to_source_position(position: i64) -> OffsetTarget {
    let entry = format!(r#"{{"partition": {{"filename": "/f"}}, "offset": {{"position": {position}}}}}"#);
    OffsetTarget::Offsets(vec![serde_json::from_str::<OffsetChange>(&entry).unwrap()])
}

/// Returns a change to the offset of one partition of topic `t`.
fn to_sink_offset(partition: i32, offset: i64) -> OffsetTarget {
    let partition = format!(r#"{{"kafka_topic": "t", "kafka_partition": {partition}}}"#);
    let entry = format!(r#"{{"partition": {partition}, "offset": {{"kafka_offset": {offset}}}}}"#);
    OffsetTarget::Offsets(vec![serde_json::from_str::<OffsetChange>(&entry).unwrap()])
}

async fn create_topic_t(backend: &dyn Backend) {
    let topic = NewTopic { name: "t".into(), partitions: 2, replication_factor: 1, config: Default::default() };
    backend.admin().create_topic(&topic).await.unwrap();
}

impl Fixture {
    fn context(&self) -> RequestContext {
        self.service.context().unwrap()
    }

    async fn set_state_of_a(&self, target: TargetState) {
        let result = self.service.set_target_state("a".into(), target).await;
        assert_eq!(result, Ok(()));
    }

    /// Creates topic `t` and a sink that reads it.
    async fn create_sink(&self, name: &str, group: &str, target: TargetState) {
        create_topic_t(&*self.context().deps.backend).await;
        let settings = [
            ("name", name),
            ("connector.class", "FileStreamSink"),
            ("topics", "t"),
            ("file", "/dev/null"),
            ("consumer.override.group.id", group),
        ];
        let config = settings.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
        self.context().create(name.into(), config, Some(target)).await.unwrap();
    }

    fn clients(&self) -> GroupClients {
        GroupClients::of(&self.context().deps.backend)
    }

    /// Creates stopped sinks that share one group.
    async fn create_group(&self, group: &str, sinks: &[&str]) {
        for sink in sinks {
            self.create_sink(sink, group, TargetState::Stopped).await;
        }
    }

    /// Returns the connector, and the stop records for it and the sinks that share its group.
    async fn stop_records(&self, connector: &str) -> (TargetConnector, StopRecords) {
        let (context, mut stopped) = (self.context(), StopRecords::new());
        stopped.insert(connector.to_owned(), context.await_tasks_stopped(connector).await.unwrap());
        let target_connector = context.target_connector(connector).await.unwrap();
        context.await_other_sinks(&target_connector, &mut stopped).await.unwrap();
        (target_connector, stopped)
    }

    /// Returns the stored positions of connector `a`, which has at most one source partition.
    async fn positions_of_a(&self) -> Vec<Option<i64>> {
        let all = self.context().stores.offsets.all("a").await.unwrap();
        all.into_iter().map(|(_, offset)| offset.get("position")?.as_i64()).collect()
    }
}

#[test]
fn offset_change_requires_stopped_connector() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        assert!(matches!(
            fixture.context().change_offsets("a", &to_source_position(5)).await,
            Err(HerderError::NotFound(_))
        ));
        fixture.create("a").await;
        fixture.wait_running(TASK).await;
        for target in [TargetState::Started, TargetState::Paused] {
            fixture.set_state_of_a(target).await;
            let moved = fixture.context().change_offsets("a", &to_source_position(5)).await;
            assert!(matches!(moved, Err(HerderError::BadRequest(_))), "{moved:?}");
        }
        // The change waits for the task to stop.
        fixture.set_state_of_a(TargetState::Stopped).await;
        assert_eq!(
            fixture.context().change_offsets("a", &to_source_position(5)).await,
            Ok(OffsetChangeResult { handled_by_plugin: true })
        );
        assert_eq!(fixture.positions_of_a().await, [Some(5)]);
    });
}

#[test]
fn offsets_are_not_stored_after_resume() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        fixture.set_state_of_a(TargetState::Stopped).await;
        let (target_connector, stopped) = fixture.stop_records("a").await;
        let offset = Arc::new(FieldMap::new().with("position", 7_i64));
        let entries = [(Arc::new(FieldMap::new().with("filename", "/f")), Some(offset))];
        fixture.set_state_of_a(TargetState::Started).await;
        assert_eq!(
            fixture.context().store_if_stopped(&target_connector, &entries, ChangeScope::Listed, stopped.clone()).await,
            Ok(false)
        );
        // Stopping the connector again is not enough, because a task may have run in between.
        fixture.set_state_of_a(TargetState::Stopped).await;
        assert_eq!(
            fixture.context().store_if_stopped(&target_connector, &entries, ChangeScope::Listed, stopped).await,
            Ok(false)
        );
        assert!(fixture.positions_of_a().await.is_empty());
        let (_, stopped) = fixture.stop_records("a").await;
        assert_eq!(
            fixture.context().store_if_stopped(&target_connector, &entries, ChangeScope::Listed, stopped.clone()).await,
            Ok(true)
        );
        assert_eq!(fixture.positions_of_a().await, [Some(7)]);
        assert_eq!(
            fixture.context().store_if_stopped(&target_connector, &entries, ChangeScope::Listed, stopped).await,
            Ok(false),
            "the previous change superseded the stop record"
        );
    });
}

/// The commit has passed its lease check, and the network delivers it after the change.
#[test]
fn late_commit_of_a_source_undoes_neither_reset_nor_rewind() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        fixture.set_state_of_a(TargetState::Stopped).await;
        let store = fixture.context().stores.offsets.clone();
        let offset = Arc::new(FieldMap::new().with("position", 900_i64));
        let late = [(Arc::new(FieldMap::new().with("filename", "/f")), Some(offset))];

        for (change, expected) in [(OffsetTarget::Beginning, vec![]), (to_source_position(5), vec![Some(5)])] {
            let epoch = store.epoch("a").await.unwrap();
            assert_eq!(fixture.context().change_offsets("a", &change).await, CHANGE_SUCCEEDED);

            store.commit("a", epoch, &late, WRITE_TIMEOUT).await.unwrap();
            assert_eq!(fixture.positions_of_a().await, expected);
        }
    });
}

/// Simulates a worker that was frozen in the middle of a transaction.
#[test]
fn zombie_task_cannot_commit_after_offset_change() {
    with_exactly_once_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        fixture.wait_running(TASK).await;
        fixture.set_state_of_a(TargetState::Stopped).await;
        fixture.context().await_tasks_stopped("a").await.unwrap();
        let backend = fixture.context().deps.backend.clone();
        let frozen = backend.transactional_writer(&ClientSettings::new(), "g-a-0", WRITE_TIMEOUT).await.unwrap();
        frozen.begin().unwrap();
        frozen.send(&[ProducerRecord::keyed("t", "key", None)]).await.unwrap();
        assert_eq!(
            fixture.context().change_offsets("a", &to_source_position(5)).await,
            Ok(OffsetChangeResult { handled_by_plugin: true })
        );
        let committed = frozen.commit(WRITE_TIMEOUT).await;
        assert!(matches!(committed, Err(BackendError::Fenced(_))), "{committed:?}");
        assert_eq!(fixture.positions_of_a().await, [Some(5)]);
    });
}

/// The source's producer, and therefore all its transactions, use another cluster.
#[test]
fn offsets_in_another_cluster_are_changed_in_that_cluster() {
    with_exactly_once_worker(async |fixture| {
        fixture.wait_joined().await;
        let other_cluster = format!("{}-elsewhere", fixture.cluster);
        let config = source_config(&other_cluster);
        fixture.context().create("a".into(), config, Some(TargetState::Stopped)).await.unwrap();
        assert_eq!(fixture.context().change_offsets("a", &to_source_position(5)).await, CHANGE_SUCCEEDED);
        assert_eq!(fixture.positions_of_a().await, [Some(5)], "the worker's offset topic should have a copy");
        let found = fixture.context().offsets("a").await.unwrap().offsets;
        assert_eq!(found.iter().map(|found| found.offset.get()).collect::<Vec<_>>(), [r#"{"position":5}"#]);
        let topic = memory::open(&other_cluster).admin().describe_topic("offsets").await.unwrap();
        assert!(topic.is_some(), "the topic should have the same name as the worker's offset topic");
    });
}

#[test]
fn offset_change_does_not_undo_concurrent_resume() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        fixture.set_state_of_a(TargetState::Stopped).await;
        let context = fixture.context();
        let (target_connector, stopped) = fixture.stop_records("a").await;
        let faults = memory::faults(&fixture.cluster);
        faults.hold_appends(true);
        let changed = context.store_if_stopped(&target_connector, &[], ChangeScope::Listed, stopped);
        let mut both = Box::pin(async { tokio::join!(changed, fixture.set_state_of_a(TargetState::Started)).0 });
        let held = tokio::time::timeout(Duration::from_millis(200), &mut both).await;
        assert!(held.is_err(), "the appends should still be blocked: {held:?}");
        faults.hold_appends(false);
        assert_eq!(both.await, Ok(true));
        assert_eq!(fixture.context().state.target_state("a"), TargetState::Started);
    });
}

#[test]
fn sink_reset_removes_offsets_and_copies() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create_sink("s", "sinks", TargetState::Stopped).await;
        let committed = fixture.context().deps.backend.committed_offsets();
        committed.commit("sinks", &[(TopicPartition::new("t", 0), 3)]).await.unwrap();
        let copied =
            fixture.context().sink_offsets(&fixture.clients(), "s", "sinks").sync_backups(WRITE_TIMEOUT).await.unwrap();
        assert_eq!(copied.len(), 1);
        assert_eq!(fixture.context().change_offsets("s", &OffsetTarget::Beginning).await, CHANGE_SUCCEEDED);
        assert!(committed.all("sinks").await.unwrap().is_empty());
        assert!(fixture.context().sink_offsets(&fixture.clients(), "s", "sinks").positions().await.unwrap().is_empty());
    });
}

#[test]
fn dry_run_also_rejects_unknown_partitions() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create_sink("s", "sinks", TargetState::Stopped).await;
        assert!(fixture.context().preview("s", &to_sink_offset(1, 0), BeyondEnd::Accept).await.is_ok());
        assert!(matches!(
            fixture.context().preview("s", &to_sink_offset(2, 0), BeyondEnd::Accept).await,
            Err(HerderError::BadRequest(_))
        ));
        assert!(matches!(
            fixture.context().change_offsets("s", &to_sink_offset(2, 0)).await,
            Err(HerderError::BadRequest(_))
        ));
    });
}

#[test]
fn concurrent_savepoints_cannot_share_a_name() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        let context = fixture.context();
        let (first, second) = tokio::join!(context.create_savepoint("a", "x"), context.create_savepoint("a", "x"));
        let saved = [first, second].iter().filter(|saved| saved.is_ok()).count();
        assert!(saved < 2, "both requests created a savepoint with the same name");
        assert_eq!(context.savepoints("a").await.unwrap().len(), saved);
    });
}

#[test]
fn savepoint_does_not_apply_to_recreated_topic() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create_sink("s", "sinks", TargetState::Stopped).await;
        let backend = fixture.context().deps.backend.clone();
        let (committed, at) = (backend.committed_offsets(), TopicPartition::new("t", 0));
        committed.commit("sinks", &[(at.clone(), 3)]).await.unwrap();
        fixture.context().create_savepoint("s", "three").await.unwrap();
        let to = OffsetTarget::Savepoint("three".into());
        for (is_original_topic, expected) in [(true, Some(3)), (false, None)] {
            if !is_original_topic {
                backend.admin().delete_topic("t").await.unwrap();
                assert_eq!(fixture.context().change_offsets("s", &to).await, CHANGE_SUCCEEDED, "the topic is deleted");
                create_topic_t(&*backend).await;
            }
            committed.commit("sinks", &[(at.clone(), 1)]).await.unwrap();
            assert_eq!(fixture.context().change_offsets("s", &to).await, CHANGE_SUCCEEDED);
            assert_eq!(committed.committed("sinks", std::slice::from_ref(&at)).await.unwrap(), [expected]);
        }
    });
}

/// A task's final commit may be unacknowledged and still in flight after the task has stopped.
#[test]
fn late_commit_does_not_undo_offset_change() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create_sink("s", "sinks", TargetState::Stopped).await;
        let (context, at) = (fixture.context(), TopicPartition::new("t", 0));
        let committed = context.deps.backend.committed_offsets();
        let commit = async |offset: i64| committed.commit("sinks", &[(at.clone(), offset)]).await.unwrap();
        let is_at = async |offset: i64| committed.all("sinks").await.unwrap() == [(at.clone(), offset)];
        commit(9).await;
        // Make the offset change's transaction slower than the late commit.
        memory::faults(&fixture.cluster).delay_appends(Duration::from_millis(100));
        let late = async {
            while !is_at(3).await {
                tokio::task::yield_now().await;
            }
            commit(9).await;
        };
        let to = to_sink_offset(0, 3);
        let (moved, ()) = tokio::join!(context.change_offsets("s", &to), late);
        assert_eq!(moved, CHANGE_SUCCEEDED);
        assert!(is_at(3).await);
    });
}

#[test]
fn offset_change_requires_all_sinks_in_group_stopped() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        for (sink, target) in [("s", TargetState::Stopped), ("b", TargetState::Started), ("a", TargetState::Stopped)] {
            fixture.create_sink(sink, "shared", target).await;
        }
        let rejected = fixture.context().change_offsets("s", &to_sink_offset(0, 3)).await;
        assert!(matches!(&rejected, Err(HerderError::BadRequest(reason)) if reason.contains("sink b")), "{rejected:?}");
        let stopped = fixture.service.set_target_state("b".into(), TargetState::Stopped);
        assert_eq!(stopped.await, Ok(()));
        assert_eq!(fixture.context().change_offsets("s", &to_sink_offset(0, 3)).await, CHANGE_SUCCEEDED);
    });
}

/// If a sink kept its old backups, it would restore the old offsets when it starts.
#[test]
fn offset_change_updates_copies_of_all_sinks_in_group() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create_group("shared", &["s", "b"]).await;
        let (context, at) = (fixture.context(), |partition| TopicPartition::new("t", partition));
        let committed = context.deps.backend.committed_offsets();
        committed.commit("shared", &[(at(0), 9), (at(1), 9)]).await.unwrap();
        context.sink_offsets(&fixture.clients(), "b", "shared").sync_backups(WRITE_TIMEOUT).await.unwrap();
        assert_eq!(context.change_offsets("s", &to_sink_offset(0, 3)).await, CHANGE_SUCCEEDED);
        // Simulate offset expiry on the brokers.
        committed.delete("shared", &[at(0), at(1)]).await.unwrap();
        let remaining = context.sink_offsets(&fixture.clients(), "b", "shared").positions().await.unwrap();
        assert_eq!(remaining, Offsets::from([(at(0), 3), (at(1), 9)]));
        assert_eq!(context.change_offsets("s", &OffsetTarget::Beginning).await, CHANGE_SUCCEEDED);
        let remaining = context.sink_offsets(&fixture.clients(), "b", "shared").positions().await.unwrap();
        assert!(remaining.is_empty(), "{remaining:?}");
    });
}

#[test]
fn offsets_are_not_stored_after_another_sink_in_group_resumes() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create_group("shared", &["s", "b"]).await;
        let (target_connector, stopped) = fixture.stop_records("s").await;
        assert_eq!(stopped.len(), 2);
        assert_eq!(
            fixture.context().store_if_stopped(&target_connector, &[], ChangeScope::Listed, stopped.clone()).await,
            Ok(true)
        );
        let (_, again) = fixture.stop_records("b").await;
        assert!(
            again.iter().all(|(sink, at)| *at > stopped[sink]),
            "the stop records should be rewritten so that offset copying detects the change: {again:?}"
        );
        let resumed = fixture.service.set_target_state("b".into(), TargetState::Started);
        assert_eq!(resumed.await, Ok(()));
        assert_eq!(
            fixture.context().store_if_stopped(&target_connector, &[], ChangeScope::Listed, again).await,
            Ok(false)
        );
        assert!(
            !fixture.context().is_still_stopped(&target_connector),
            "the resume should be detected so that the client gets a conflict"
        );
    });
}
