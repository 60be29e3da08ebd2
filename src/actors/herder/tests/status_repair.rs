//! Tests that the stored status of a unit ends up as its real one.

use connect_pipeline::{Failure, Phase};
use connect_storage::status_records::StatusRecord;

use super::*;

fn task() -> UnitId {
    wanted::parse_unit_name(TASK)
}

async fn start_task(fixture: &Fixture) -> Addr<Herder> {
    fixture.wait_joined().await;
    fixture.create("a").await;
    fixture.wait_running(TASK).await;

    fixture.herder().await
}

fn is_stored_as(herder: &Herder, state: UnitState) -> bool {
    herder.topic_state.statuses.unit(&task()).is_some_and(|status| status.reported.state == state)
}

/// Runs the check without waiting for its interval, until the task's stored status is right.
async fn repair(fixture: &Fixture, state: UnitState) {
    let is_repaired = move |herder: &mut Herder| {
        herder.repair_statuses();
        is_stored_as(herder, state) && herder.background.wrong_statuses.is_empty()
    };

    fixture.wait_until("the status is repaired", is_repaired).await;
}

#[test]
fn suspending_a_sealed_unit_does_not_hold_back_its_next_run() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;

        let suspend_while_sealed = |herder: &mut Herder, context: &mut Context<Herder>| {
            herder.seal(task(), 1, context);
            herder.suspend_unit(&task(), 1, true);
        };
        run_in_actor(&fixture.herder().await, suspend_while_sealed).await.unwrap();

        let is_held = run_in_actor(&fixture.status_actor().await, |actor, _| actor.is_held(&task())).await;
        assert_eq!(is_held, Some(false));
    });
}

#[test]
fn late_copy_of_the_claim_is_repaired() {
    with_worker(async |fixture| {
        let herder = start_task(fixture).await;

        let write_claim = |herder: &mut Herder, _: &mut Context<Herder>| {
            let record = herder.units.state_record(&task(), &herder.plane, &herder.topic_state).unwrap();
            let claim = StatusRecord { state: UnitState::Unassigned, ..record };
            herder.writes.write(task(), Some(claim), WritePurpose::State);
        };
        run_in_actor(&herder, write_claim).await.unwrap();
        fixture.wait_until("the status is wrong", |herder| is_stored_as(herder, UnitState::Unassigned)).await;

        repair(fixture, UnitState::Running).await;
    });
}

#[test]
fn failure_that_is_held_back_is_repaired() {
    with_worker(async |fixture| {
        let herder = start_task(fixture).await;

        let fail_while_held = |herder: &mut Herder, _: &mut Context<Herder>| {
            herder.writes.hold_states(&task(), true);

            let (units, mut context) = herder.split();
            units.on_failed(&task(), &Failure::from_message(Phase::Send, "on purpose"), &mut context);
        };
        run_in_actor(&herder, fail_while_held).await.unwrap();

        repair(fixture, UnitState::Failed).await;
    });
}
