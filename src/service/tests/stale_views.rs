//! Tests for writes on a worker that has not yet read another worker's records. A client that switches workers must not
//! get a spurious 404.

use std::collections::BTreeMap;

use crate::actors::herder::tests::{Fixture, with_worker};
use crate::service::{HerderError, HerderResult, ManagementApi, Precondition, RequestContext, RestartRequest};
use connect_backend::memory;
use connect_storage::config_records::TargetState;

const CONNECTOR: &str = "status-connector-a";
const TASK: &str = "status-task-a-0";

impl Fixture {
    async fn set_state(&self, name: &str, target: TargetState) -> HerderResult<()> {
        self.service.set_target_state(name.into(), target).await
    }
}

/// Returns a context for a new request on a worker that has not read anything since `before`.
fn stale_context(fixture: &Fixture, before: &RequestContext) -> RequestContext {
    let RequestContext { state, statuses, .. } = before;
    RequestContext { state: state.clone(), statuses: statuses.clone(), ..fixture.service.context().unwrap() }
}

fn config(name: &str) -> BTreeMap<String, Option<String>> {
    let config = [("name", name), ("connector.class", "FileStreamSource"), ("topic", "t"), ("file", "/nothing")];
    config.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect()
}

#[test]
fn writes_find_connector_just_created_on_another_worker() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let before = fixture.service.context().unwrap();
        fixture.create("a").await;
        fixture.wait_running(CONNECTOR).await;
        fixture.wait_running(TASK).await;
        for target in [TargetState::Paused, TargetState::Started, TargetState::Stopped, TargetState::Started] {
            assert_eq!(
                stale_context(fixture, &before).set_target_state("a".into(), target).await,
                Ok(()),
                "{target:?}"
            );
        }
        let before_any_task_set = -1;
        fixture.wait_running_again(before_any_task_set).await;
        fixture.wait_running(CONNECTOR).await;
        assert_eq!(stale_context(fixture, &before).restart_unit("a".into(), None).await, Ok(()));
        assert_eq!(stale_context(fixture, &before).restart_unit("a".into(), Some(0)).await, Ok(()));
        let request = RestartRequest { include_tasks: true, only_failed: false };
        let planned = stale_context(fixture, &before).restart("a".into(), request).await;
        assert_eq!(planned.map(|planned| planned.connector.state), Ok("RESTARTING".to_owned()));
        assert_eq!(stale_context(fixture, &before).delete("a".into(), Precondition::default()).await, Ok(()));
    });
}

#[test]
fn name_just_freed_on_another_worker_can_be_reused() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        let before = fixture.service.context().unwrap();
        fixture.service.delete_connector("a".into(), Default::default()).await.unwrap();
        assert!(stale_context(fixture, &before).create("a".into(), config("a"), None).await.is_ok());
    });
}

#[test]
fn missing_connector_or_task_is_not_found() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        fixture.wait_running(TASK).await;
        let is_not_found = |result: HerderResult<()>| matches!(result, Err(HerderError::NotFound(_)));
        for target in [TargetState::Paused, TargetState::Started, TargetState::Stopped] {
            assert!(is_not_found(fixture.set_state("b", target).await), "{target:?}");
        }
        assert!(is_not_found(fixture.service.restart_connector("b".into()).await));
        assert!(is_not_found(fixture.service.restart_task("a".into(), 1).await));
        let request = RestartRequest { include_tasks: true, only_failed: false };
        let restart = fixture.service.restart("b".into(), request).await;
        assert!(is_not_found(restart.map(drop)));
        assert!(matches!(
            fixture.service.context().unwrap().create("a".into(), config("a"), None).await,
            Err(HerderError::Conflict(_))
        ));
    });
}

/// A worker that cannot catch up cannot determine whether the connector exists.
#[test]
#[ignore = "slow: runs in .ci/full"]
fn broker_outage_returns_unavailable_instead_of_not_found() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        let faults = memory::faults(&fixture.cluster);
        faults.set_down(true);
        let rejected = fixture.set_state("a", TargetState::Paused).await;
        faults.set_down(false);
        assert!(matches!(rejected, Err(HerderError::Unavailable(_))), "{rejected:?}");
    });
}
