//! Tests that a restart request completes only once the new run of the connector or task has started.

use tokio::time::Instant;

use super::*;
use crate::actors::herder::wanted;
use connect_pipeline::{Stall, StallCause};

#[test]
fn status_from_old_run_does_not_complete_restart() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        fixture.wait_running(TASK).await;
        let herder = fixture.herder().await;
        let start_number = async || {
            run_in_actor(&herder, |herder, _| herder.units.running[&wanted::parse_unit_name(TASK)].run.start).await
        };
        let before = start_number().await;
        // The old run keeps reporting stalls and RUNNING, even after it has been instructed to stop.
        let keep_reporting = async {
            for detail in 0..u64::MAX {
                let stall = Stall {
                    cause: StallCause::Acks,
                    since: Instant::now(),
                    detail: Some(detail.to_string()),
                    diagnosis: Box::default(),
                };
                run_in_actor(&herder, move |herder, _| {
                    let (units, mut unit_context) = herder.split();
                    let task = wanted::parse_unit_name(TASK);
                    units.on_stall_changed(&task, Some(&stall), &mut unit_context);
                    if units.running[&task].restart_after_stop {
                        units.on_state_reported(&task, UnitState::Running, &mut unit_context);
                    }
                })
                .await;
            }
        };
        tokio::select! {
            response = fixture.service.restart_task("a".into(), 0) => response.unwrap(),
            () = keep_reporting => unreachable!("the loop never ends"),
        }
        assert_eq!(start_number().await, before.map(|start| start + 1));
    });
}

#[test]
fn second_restart_request_is_written_and_fails_on_deletion() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        fixture.wait_running(CONNECTOR).await;
        // Simulate a connector that is already restarting and never stops.
        let mark_as_restarting = |herder: &mut Herder, _: &mut Context<Herder>| {
            let connector = herder.units.running.get_mut(&wanted::parse_unit_name(CONNECTOR));
            connector.expect("the connector is running").restart_after_stop = true;
        };
        run_in_actor(&fixture.herder().await, mark_as_restarting).await;
        let restart = fixture.service.restart_connector("a".into());
        let delete = async {
            fixture
                .wait_until("the restart is written", |herder| {
                    let status = herder.topic_state.statuses.unit(&wanted::parse_unit_name(CONNECTOR));
                    status.is_some_and(|status| status.reported.state == UnitState::Restarting)
                })
                .await;
            fixture.service.delete_connector("a".into(), Default::default()).await
        };
        let (restarted, deleted) = tokio::join!(restart, delete);
        assert_eq!(deleted, Ok(()));
        assert!(matches!(restarted, Err(HerderError::NotFound(_))), "{restarted:?}");
    });
}
