//! Tests for the restart policy of failed units. The configured backoffs last an hour, so the tests expire them
//! explicitly.

use connect_api::TimestampType;

use super::*;
use crate::actors::restart_policy::LOST_JVM_POLICY;
use crate::runtime::zombies::Zombie;
use crate::service::Precondition;
use connect_backend::ConsumerRecord;
use connect_pipeline::{Failure, Phase, Stall, StallCause};
use connect_storage::config_writes;
use connect_storage::fold::fold;
use connect_storage::status_records::RestartStatus;

/// The restart backoff in these tests. It is longer than any test runs.
const BACKOFF_MS: u64 = 3_600_000;

/// Connector settings for a restart backoff of [`BACKOFF_MS`].
const LONG_BACKOFF: &[(&str, &str)] = &[
    ("restart.policy", "on-failure"),
    ("restart.backoff.initial.ms", "3600000"),
    ("restart.backoff.max.ms", "3600000"),
    ("restart.window.ms", "36000000"),
];

fn apply_record(state: &ClusterState, record: &ConfigRecord) -> ClusterState {
    let (key, value, offset) = (Some(record.key()), record.value(), state.next_offset());
    let (timestamp, timestamp_type) = (-1, TimestampType::CreateTime);
    let record =
        ConsumerRecord { partition_index: 0, offset, timestamp, timestamp_type, key, value, headers: Vec::new() };
    fold(state.clone(), &record).0
}

/// The observable restart state of a unit.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Observed {
    state: Option<UnitState>,
    restart: Option<RestartStatus>,
    /// Whether a restart is scheduled.
    is_scheduled: bool,
}

fn observe(herder: &Herder, unit: &UnitId) -> Observed {
    let status = herder.topic_state.statuses.unit(unit).map(|status| &status.reported);
    Observed {
        state: status.map(|status| status.state),
        restart: status.and_then(|status| status.restart.as_deref().cloned()),
        is_scheduled: herder.units.restart_schedule.contains(unit),
    }
}

impl Fixture {
    /// Creates or updates a source that has nothing to read.
    async fn configure(&self, settings: &[(&str, &str)]) {
        let source =
            [("name", "a"), ("connector.class", "FileStreamSource"), ("topic", "t"), ("file", "/nothing/to/read")];
        let config = source.iter().chain(settings).map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned())));
        let (name, config, precondition) = ("a".to_owned(), config.collect(), Precondition::default());
        self.service.put_config(name, config, precondition).await.unwrap();
    }

    /// Creates a source with these settings and waits until its connector and task are running.
    async fn start_with_settings(&self, settings: &[(&str, &str)]) {
        self.wait_joined().await;
        self.configure(settings).await;
        self.wait_running(CONNECTOR).await;
        self.wait_running(TASK).await;
    }

    /// Makes the current run of a unit fail.
    async fn fail(&self, unit: &'static str) {
        self.fail_with(unit, Failure::from_message(Phase::Poll, "on purpose")).await;
    }

    async fn fail_with(&self, unit: &'static str, failure: Failure) {
        let run = self.current_run(unit).await;
        let event = UnitEvent::Failed(failure);
        self.herder().await.send(UnitReport { run, event }).await.unwrap();
    }

    /// Waits until the unit's state in the status topic and the herder satisfies the predicate.
    async fn wait_observed(
        &self,
        what: &str,
        unit: &'static str,
        predicate: impl Fn(&Observed) -> bool + Copy + Send + 'static,
    ) -> Observed {
        self.wait_until(what, move |herder| predicate(&observe(herder, &wanted::parse_unit_name(unit)))).await;
        run_in_actor(&self.herder().await, move |herder, _| observe(herder, &wanted::parse_unit_name(unit)))
            .await
            .unwrap()
    }

    /// Waits until the unit is FAILED in the status topic and has a scheduled restart.
    async fn wait_restart_scheduled(&self, unit: &'static str) -> RestartStatus {
        let is_waiting = |observed: &Observed| {
            observed.state == Some(UnitState::Failed) && observed.is_scheduled && observed.restart.is_some()
        };
        self.wait_observed("a restart is scheduled", unit, is_waiting).await.restart.expect("the wait succeeded")
    }

    /// Expires all restart backoffs.
    async fn expire_backoffs(&self) {
        let expire =
            |herder: &mut Herder, _: &mut Context<Herder>| herder.restart_due_units(lease::now().plus(BACKOFF_MS));
        run_in_actor(&self.herder().await, expire).await.unwrap();
    }

    async fn set_target_state(&self, target: TargetState) {
        self.service.set_target_state("a".into(), target).await.unwrap();
    }

    /// Waits until the run after `before` is running under the same claim.
    async fn wait_next_run(&self, before: RunId) {
        let unit = before.unit.clone();
        self.wait_until("the task is restarted under the same claim", move |herder| {
            let running = herder.units.running.get(&wanted::parse_unit_name(TASK));
            running.is_some_and(|running| running.run.start > 0 && running.state.0 == UnitState::Running)
        })
        .await;
        let run =
            run_in_actor(&self.herder().await, move |herder, _| herder.units.running[&unit].run.clone()).await.unwrap();
        assert_eq!(run, RunId { start: before.start + 1, ..before });
    }

    /// Waits for a task of a newer task set. This connector passes all settings to its tasks, so any change creates a
    /// new set.
    async fn wait_newer_task_set(&self, before: RunId) -> RunId {
        self.wait_until("a task of the new set runs", move |herder| {
            let running = herder.units.running.get(&wanted::parse_unit_name(TASK));
            let newer = running.filter(|running| running.run.claim > before.claim);
            newer.is_some_and(|running| running.state.0 == UnitState::Running)
        })
        .await;
        self.current_run(TASK).await
    }

    fn has_metric(&self, line: &str) -> bool {
        self.metrics.render().unwrap().lines().any(|found| found == line)
    }
}

#[test]
fn failed_unit_stays_failed_without_policy() {
    with_worker(async |fixture| {
        fixture.start_with_settings(&[]).await;
        for unit in [CONNECTOR, TASK] {
            fixture.fail(unit).await;
            let failed = fixture
                .wait_observed("the unit is FAILED", unit, |observed| observed.state == Some(UnitState::Failed))
                .await;
            assert_eq!((failed.restart, failed.is_scheduled), (None, false));
        }
        assert!(!fixture.metrics.render().unwrap().contains("restart_waiting"), "no restart metrics are exported");
    });
}

#[test]
fn restarted_unit_that_is_slow_to_start_stays_restarting() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        let before = fixture.current_run(TASK).await;
        fixture.fail(TASK).await;
        fixture.wait_restart_scheduled(TASK).await;
        fixture.expire_backoffs().await;
        fixture.wait_next_run(before).await;
        fixture.wait_observed("the task runs", TASK, |observed| observed.state == Some(UnitState::Running)).await;

        let stall_in_start = |herder: &mut Herder, _: &mut Context<Herder>| {
            let (units, mut context) = herder.split();
            let task = wanted::parse_unit_name(TASK);
            let since = tokio::time::Instant::now();
            let stall = Stall { cause: StallCause::Acks, since, detail: None, diagnosis: Box::default() };

            units.running.get_mut(&task).unwrap().state = (UnitState::Unassigned, None);
            units.on_stall_changed(&task, Some(&stall), &mut context);
        };
        run_in_actor(&fixture.herder().await, stall_in_start).await;

        let stalled = fixture.wait_observed("it stalls", TASK, |it| it.state != Some(UnitState::Running)).await;
        assert_eq!(stalled.state, Some(UnitState::Restarting));
    });
}

/// Returns the failure of a unit whose JVM was terminated by another connector's plugin.
fn lost_jvm_failure() -> Failure {
    let cause = "the Java process was ended by b-0, which called System.exit";
    Failure { restartable_cause: Some(cause.to_owned()), ..Failure::from_message(Phase::Poll, cause) }
}

#[test]
fn lost_jvm_causes_bounded_restarts_without_policy() {
    with_worker(async |fixture| {
        fixture.start_with_settings(&[]).await;
        let first = fixture.current_run(TASK).await.start;
        for restart in 1..=LOST_JVM_POLICY.attempts_max {
            fixture.fail_with(TASK, lost_jvm_failure()).await;
            fixture
                .wait_until("the task is restarted", move |herder| {
                    let running = herder.units.running.get(&wanted::parse_unit_name(TASK));
                    running.is_some_and(|it| it.run.start == first + restart && it.state.0 == UnitState::Running)
                })
                .await;
        }
        let shows_reason =
            |observed: &Observed| observed.state == Some(UnitState::Running) && observed.restart.is_some();
        let restart = fixture
            .wait_observed("the task is running and shows the restart reason", TASK, shows_reason)
            .await
            .restart
            .unwrap();
        assert_eq!((restart.breaker_open, restart.next_at_ms), (false, None));
        assert!(restart.reason.starts_with("was restarted because the Java process was ended by b-0"), "{restart:?}");
        fixture.fail_with(TASK, lost_jvm_failure()).await;
        let is_open = |observed: &Observed| observed.restart.as_ref().is_some_and(|restart| restart.breaker_open);
        let open = fixture.wait_observed("the breaker opens", TASK, is_open).await;
        assert_eq!((open.state, open.is_scheduled), (Some(UnitState::Failed), false));
        assert!(open.restart.unwrap().reason.contains("POST /connectors/a/tasks/0/restart"));
        assert_eq!(fixture.current_run(CONNECTOR).await.start, 0, "the connector is not restarted");
    });
}

#[test]
fn losing_shared_jvm_does_not_use_up_restarts() {
    with_worker(async |fixture| {
        fixture.start_with_settings(&[]).await;
        let first = fixture.current_run(TASK).await.start;
        let exempt = LOST_JVM_POLICY.attempts_max + 1;
        // The last failure counts against the limit, which must still be unused.
        for restart in 1..=exempt + 1 {
            fixture.fail_with(TASK, Failure { is_restart_exempt: restart <= exempt, ..lost_jvm_failure() }).await;
            fixture
                .wait_until("the task is restarted", move |herder| {
                    let running = herder.units.running.get(&wanted::parse_unit_name(TASK));
                    running.is_some_and(|it| it.run.start == first + restart && it.state.0 == UnitState::Running)
                })
                .await;
        }
    });
}

#[test]
fn paused_unit_is_restarted_after_losing_shared_jvm() {
    with_worker(async |fixture| {
        fixture.start_with_settings(&[]).await;
        fixture.set_target_state(TargetState::Paused).await;
        fixture.wait_observed("the task is paused", TASK, |observed| observed.state == Some(UnitState::Paused)).await;
        fixture.fail_with(TASK, Failure { is_restart_exempt: true, ..lost_jvm_failure() }).await;
        let is_back = |observed: &Observed| observed.state == Some(UnitState::Paused) && observed.restart.is_some();
        fixture.wait_observed("the task is paused again", TASK, is_back).await;
    });
}

/// A source exceeds its transaction timeout when its topic is missing, for example.
#[test]
fn restart_after_short_transaction_timeout_is_delayed() {
    with_worker(async |fixture| {
        fixture.start_with_settings(&[]).await;
        fixture.fail_with(TASK, Failure { exceeded_timeout: Some(Duration::ZERO), ..lost_jvm_failure() }).await;
        let scheduled = fixture.wait_restart_scheduled(TASK).await;
        assert!(scheduled.next_at_ms.expect("a restart is scheduled") - scheduled.since_ms >= 30_000, "{scheduled:?}");
    });
}

#[test]
fn paused_unit_is_not_restarted() {
    with_worker(async |fixture| {
        fixture.start_with_settings(&[]).await;
        fixture.set_target_state(TargetState::Paused).await;
        fixture.wait_observed("the task is paused", TASK, |observed| observed.state == Some(UnitState::Paused)).await;
        fixture.fail_with(TASK, lost_jvm_failure()).await;
        let failed = fixture
            .wait_observed("the task is FAILED", TASK, |observed| observed.state == Some(UnitState::Failed))
            .await;
        assert_eq!((failed.restart, failed.is_scheduled), (None, false));
    });
}

#[test]
fn failed_unit_restarts_after_backoff_under_same_claim() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        let before = fixture.current_run(TASK).await;
        fixture.fail(TASK).await;
        let scheduled = fixture.wait_restart_scheduled(TASK).await;
        assert_eq!((scheduled.breaker_open, scheduled.attempt), (false, 1));
        let wait_ms = scheduled.next_at_ms.expect("a restart is scheduled") - scheduled.since_ms;
        assert!((BACKOFF_MS as i64 / 2..=BACKOFF_MS as i64 + 10_000).contains(&wait_ms), "{scheduled:?}");
        assert!(scheduled.reason.contains("failed in poll: on purpose"), "{scheduled:?}");
        assert!(fixture.has_metric(r#"kafka_connect_worker_connector_restart_waiting_count{connector="a"} 1"#));
        let held = |herder: &mut Herder, _: &mut Context<Herder>| herder.plane.ownership_fields(TASK).is_some();
        assert_eq!(
            run_in_actor(&fixture.herder().await, held).await,
            Some(true),
            "the task stays owned during the backoff"
        );
        fixture.expire_backoffs().await;
        fixture.wait_next_run(before).await;
        let running = fixture
            .wait_observed("the task is running", TASK, |observed| observed.state == Some(UnitState::Running))
            .await;
        assert_eq!(
            running.restart,
            Some(RestartStatus { next_at_ms: None, ..scheduled }),
            "the status shows the recent failure"
        );
        assert!(
            fixture
                .has_metric(r#"kafka_connect_worker_connector_automatic_restart_total{connector="a",phase="poll"} 1"#)
        );
        assert!(fixture.has_metric(r#"kafka_connect_worker_connector_restart_waiting_count{connector="a"} 0"#));
        fixture.fail(TASK).await;
        assert_eq!(fixture.wait_restart_scheduled(TASK).await.attempt, 2);
        // A second failure of the same run is not counted.
        fixture.fail(TASK).await;
        assert_eq!(fixture.wait_restart_scheduled(TASK).await.attempt, 2);
    });
}

#[test]
fn connector_restart_leaves_tasks_running() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        let task = fixture.current_run(TASK).await;
        fixture.fail(CONNECTOR).await;
        fixture.wait_restart_scheduled(CONNECTOR).await;
        fixture.expire_backoffs().await;
        fixture.wait_running(CONNECTOR).await;
        assert_eq!((fixture.current_run(CONNECTOR).await.start, fixture.current_run(TASK).await), (1, task));
    });
}

#[test]
fn too_many_failures_open_breaker_until_manual_restart() {
    with_worker(async |fixture| {
        fixture.start_with_settings(&[LONG_BACKOFF, &[("restart.max.attempts", "1")]].concat()).await;
        fixture.fail(TASK).await;
        fixture.wait_restart_scheduled(TASK).await;
        fixture.expire_backoffs().await;
        fixture.wait_running(TASK).await;
        fixture.fail(TASK).await;
        let is_open = |observed: &Observed| observed.restart.as_ref().is_some_and(|restart| restart.breaker_open);
        let open = fixture.wait_observed("the breaker opens", TASK, is_open).await;
        let restart = open.restart.unwrap();
        assert_eq!((open.state, open.is_scheduled, restart.attempt), (Some(UnitState::Failed), false, 2));
        assert!(restart.reason.contains("POST /connectors/a/tasks/0/restart"), "{restart:?}");
        assert!(fixture.has_metric(r#"kafka_connect_worker_connector_restart_breaker_open_count{connector="a"} 1"#));
        fixture.expire_backoffs().await;
        assert_eq!(fixture.current_run(TASK).await.start, 1, "the task is not restarted");
        fixture.service.restart_task("a".into(), 0).await.unwrap();
        let running = fixture
            .wait_observed("the task is running", TASK, |observed| observed.state == Some(UnitState::Running))
            .await;
        assert_eq!(running.restart, None);
        assert!(fixture.has_metric(r#"kafka_connect_worker_connector_restart_breaker_open_count{connector="a"} 0"#));
        fixture.fail(TASK).await;
        assert_eq!(fixture.wait_restart_scheduled(TASK).await.attempt, 1, "earlier failures are not counted");
    });
}

#[test]
fn manual_restart_cancels_scheduled_restart() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        let before = fixture.current_run(TASK).await;
        fixture.fail(TASK).await;
        fixture.wait_restart_scheduled(TASK).await;
        fixture.service.restart_task("a".into(), 0).await.unwrap();
        fixture.wait_next_run(before.clone()).await;
        fixture
            .wait_observed("the task is running", TASK, |observed| {
                observed.state == Some(UnitState::Running) && !observed.is_scheduled
            })
            .await;
        fixture.expire_backoffs().await;
        assert_eq!(fixture.current_run(TASK).await.start, before.start + 1, "the task is restarted only once");
    });
}

#[test]
fn pause_cancels_scheduled_restart_and_resume_resets_attempts() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        // The task fails on its own, because its file is a directory.
        fixture.configure(&[LONG_BACKOFF, &[("file", "/")]].concat()).await;
        fixture.wait_restart_scheduled(TASK).await;
        fixture.set_target_state(TargetState::Paused).await;
        let paused = |observed: &Observed| {
            observed.state == Some(UnitState::Failed) && observed.restart.is_none() && !observed.is_scheduled
        };
        fixture.wait_observed("the task stays FAILED", TASK, paused).await;
        fixture.set_target_state(TargetState::Started).await;
        assert_eq!(fixture.wait_restart_scheduled(TASK).await.attempt, 1);
    });
}

/// A connector whose task configurations cannot be stored is FAILED but keeps running. Once it reports RUNNING again,
/// no restart is needed.
#[test]
fn recovered_unit_is_not_restarted() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        fixture.fail(CONNECTOR).await;
        fixture.wait_restart_scheduled(CONNECTOR).await;
        fixture.set_target_state(TargetState::Paused).await;
        fixture
            .wait_observed("the connector is paused", CONNECTOR, |observed| observed.state == Some(UnitState::Paused))
            .await;
        fixture.set_target_state(TargetState::Started).await;
        fixture
            .wait_observed("the connector is running", CONNECTOR, |observed| {
                observed.state == Some(UnitState::Running) && !observed.is_scheduled
            })
            .await;
        fixture.expire_backoffs().await;
        assert_eq!(fixture.current_run(CONNECTOR).await.start, 0);
        assert!(fixture.has_metric(r#"kafka_connect_worker_connector_restart_waiting_count{connector="a"} 0"#));
    });
}

#[test]
fn stop_and_delete_cancel_scheduled_restart() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        fixture.fail(TASK).await;
        fixture.wait_restart_scheduled(TASK).await;
        fixture.set_target_state(TargetState::Stopped).await;
        let gone = |herder: &mut Herder| {
            herder.topic_state.statuses.unit(&wanted::parse_unit_name(TASK)).is_none()
                && herder.units.restart_schedule.is_empty()
        };
        fixture.wait_until("the task is gone", gone).await;
        fixture.set_target_state(TargetState::Started).await;
        fixture.wait_running(TASK).await;
        fixture.fail(CONNECTOR).await;
        fixture.wait_restart_scheduled(CONNECTOR).await;
        fixture.service.delete_connector("a".into(), Precondition::default()).await.unwrap();
        fixture
            .wait_until("no units or restarts remain", |herder| {
                herder.units.running.is_empty() && herder.units.restart_schedule.is_empty()
            })
            .await;
        assert!(!fixture.metrics.render().unwrap().contains("restart_waiting"), "the restart metrics are removed");
    });
}

#[test]
fn config_change_resets_failures_and_applies_new_policy() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        fixture.fail(CONNECTOR).await;
        fixture.wait_restart_scheduled(CONNECTOR).await;
        let before = fixture.current_run(TASK).await;
        fixture.configure(&[LONG_BACKOFF, &[("tasks.max", "1")]].concat()).await;
        fixture
            .wait_observed("the connector is restarted immediately", CONNECTOR, |observed| {
                (observed.state, observed.is_scheduled, observed.restart.is_none())
                    == (Some(UnitState::Running), false, true)
            })
            .await;
        let before = fixture.wait_newer_task_set(before).await;
        fixture.fail(TASK).await;
        fixture.wait_restart_scheduled(TASK).await;
        fixture.configure(&[]).await;
        fixture
            .wait_until("the scheduled restart is cancelled", |herder| herder.units.restart_schedule.is_empty())
            .await;
        fixture.wait_newer_task_set(before).await;
        fixture.fail(TASK).await;
        let failed =
            fixture.wait_observed("the task fails", TASK, |observed| observed.state == Some(UnitState::Failed)).await;
        assert_eq!((failed.restart, failed.is_scheduled), (None, false));
    });
}

/// A policy change applies even if the connector's task configurations stay the same.
#[test]
fn new_policy_applies_to_earlier_failure() {
    with_worker(async |fixture| {
        fixture.start_with_settings(&[]).await;
        fixture.fail(TASK).await;
        fixture.wait_observed("the task fails", TASK, |observed| observed.state == Some(UnitState::Failed)).await;
        let apply_settings = |herder: &mut Herder, settings: &[(&str, &str)]| {
            let (before, name) = (herder.topic_state.state.clone(), "a");
            let mut config = before.connector(name).expect("the connector exists").config.to_raw();
            config.retain(|name, _| !name.starts_with("restart."));
            config.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))));
            for record in config_writes::put_connector(&before, name, config, None) {
                herder.topic_state.state = apply_record(&herder.topic_state.state, &record);
            }
            let (units, mut unit_context) = herder.split();
            units.reevaluate_restart(&wanted::parse_unit_name(TASK), &mut unit_context);
            herder.topic_state.state = before;
        };
        run_in_actor(&fixture.herder().await, move |herder, _| apply_settings(herder, LONG_BACKOFF)).await.unwrap();
        assert_eq!(fixture.wait_restart_scheduled(TASK).await.attempt, 1);
        run_in_actor(&fixture.herder().await, move |herder, _| apply_settings(herder, &[])).await.unwrap();
        fixture
            .wait_observed("the task stays FAILED", TASK, |observed| {
                observed.restart.is_none() && !observed.is_scheduled
            })
            .await;
    });
}

#[test]
fn shutdown_does_not_wait_for_scheduled_restarts() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        fixture.fail(TASK).await;
        fixture.fail(CONNECTOR).await;
        fixture.wait_restart_scheduled(TASK).await;
        fixture.shutdown.request();
        assert_eq!(fixture.wait_stopped().await, Some(StopReason::Requested));
    });
}

/// A worker that takes over a unit has no failure history, so it starts the unit as if there were no policy. This also
/// closes an open breaker.
#[test]
fn new_holder_starts_failed_unit_immediately() {
    with_worker(async |fixture| {
        fixture.start_with_settings(&[LONG_BACKOFF, &[("restart.max.attempts", "1")]].concat()).await;
        fixture.fail(CONNECTOR).await;
        fixture.wait_restart_scheduled(CONNECTOR).await;
        fixture.fail(TASK).await;
        fixture.wait_restart_scheduled(TASK).await;
        fixture.crash_herder().await;
        fixture
            .wait_until("the next herder has a lease", |herder| {
                herder.units.herder_number == 2 && herder.plane.is_leased(lease::now())
            })
            .await;
        for unit in [CONNECTOR, TASK] {
            let runs_without_history = |observed: &Observed| {
                observed.state == Some(UnitState::Running) && observed.restart.is_none() && !observed.is_scheduled
            };
            fixture.wait_observed("the unit is running", unit, runs_without_history).await;
        }
        assert!(
            !fixture.metrics.render().unwrap().contains("restart_waiting"),
            "the previous herder's restart metrics are removed"
        );
        fixture.fail(TASK).await;
        assert_eq!(fixture.wait_restart_scheduled(TASK).await.attempt, 1);
    });
}

#[test]
fn hard_stopped_unit_is_not_restarted() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        fixture.fail(TASK).await;
        fixture.wait_restart_scheduled(TASK).await;
        let claim = fixture.current_run(TASK).await.claim;
        let herder = fixture.herder().await;
        let stopped = run_in_actor(&herder, move |herder, context| {
            herder.stop_unit(wanted::parse_unit_name(TASK), claim, true, context);
            herder.restart_due_units(lease::now().plus(BACKOFF_MS));
            (
                herder.units.restart_schedule.is_empty(),
                herder.units.running[&wanted::parse_unit_name(TASK)].restart_after_stop,
            )
        });
        assert_eq!(stopped.await, Some((true, false)));
    });
}

#[test]
fn unit_without_lease_restarts_suspended() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        fixture.fail(TASK).await;
        fixture.wait_restart_scheduled(TASK).await;
        let before = fixture.current_run(TASK).await;
        let claim = before.claim;
        run_in_actor(&fixture.herder().await, move |herder, _| {
            herder.suspend_unit(&wanted::parse_unit_name(TASK), claim, true)
        })
        .await;
        fixture.expire_backoffs().await;
        fixture
            .wait_until("the task is restarted", move |herder| {
                herder
                    .units
                    .running
                    .get(&wanted::parse_unit_name(TASK))
                    .is_some_and(|running| running.run.start == before.start + 1)
            })
            .await;
        let suspended = |herder: &mut Herder, _: &mut Context<Herder>| {
            herder.units.suspended.contains(&wanted::parse_unit_name(TASK))
        };
        assert_eq!(run_in_actor(&fixture.herder().await, suspended).await, Some(true));
        run_in_actor(&fixture.herder().await, move |herder, _| {
            herder.suspend_unit(&wanted::parse_unit_name(TASK), claim, false)
        })
        .await;
        fixture.wait_running(TASK).await;
    });
}

/// Each hang may leak a thread permanently.
#[test]
fn hung_unit_is_not_restarted_while_too_many_zombies_exist() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        fixture.fail_with(TASK, Failure { hung: true, ..Failure::from_message(Phase::Poll, "on purpose") }).await;
        fixture.fail(CONNECTOR).await;
        fixture.wait_restart_scheduled(TASK).await;
        fixture.wait_restart_scheduled(CONNECTOR).await;
        let hang = |phase| {
            move |herder: &mut Herder, _: &mut Context<Herder>| {
                herder.deps.executor.zombies().add(Zombie::new(wanted::parse_unit_name(TASK), phase, Duration::ZERO))
            }
        };
        let herder = fixture.herder().await;
        let mut threads = Vec::new();
        for _ in 0..32 {
            threads.extend(run_in_actor(&herder, hang(Phase::Poll)).await);
        }
        fixture.expire_backoffs().await;
        fixture.wait_running(CONNECTOR).await;
        assert_eq!((fixture.current_run(CONNECTOR).await.start, fixture.current_run(TASK).await.start), (1, 0));
        fixture.wait_restart_scheduled(TASK).await;
        // Zombie threads from config validation do not count towards the limit.
        threads.pop();
        threads.extend(run_in_actor(&herder, hang(Phase::Validate)).await);
        run_in_actor(&herder, |herder, _| herder.restart_due_units(lease::now().plus(3 * BACKOFF_MS))).await.unwrap();
        fixture.wait_running(TASK).await;
    });
}

/// All scheduled restarts share one timer, which is set to the earliest.
#[test]
fn timer_tracks_earliest_scheduled_restart() {
    with_worker(async |fixture| {
        fixture.start_with_settings(LONG_BACKOFF).await;
        let timer_matches_schedule = |herder: &mut Herder, _: &mut Context<Herder>| {
            herder.units.restart_schedule.timer_deadline() == herder.units.restart_schedule.next()
        };
        for unit in [CONNECTOR, TASK] {
            fixture.fail(unit).await;
            fixture.wait_restart_scheduled(unit).await;
            assert_eq!(run_in_actor(&fixture.herder().await, timer_matches_schedule).await, Some(true));
        }
        fixture.service.restart_task("a".into(), 0).await.unwrap();
        fixture.wait_running(TASK).await;
        assert_eq!(run_in_actor(&fixture.herder().await, timer_matches_schedule).await, Some(true));
        fixture.service.restart_connector("a".into()).await.unwrap();
        fixture.wait_until("no restart is scheduled", |herder| herder.units.restart_schedule.is_empty()).await;
        assert_eq!(run_in_actor(&fixture.herder().await, timer_matches_schedule).await, Some(true));
    });
}

#[test]
fn task_restarts_after_an_outage_without_a_policy() {
    with_worker(async |fixture| {
        fixture.start_with_settings(&LONG_BACKOFF[1..]).await;
        let before = fixture.current_run(TASK).await;

        fixture.fail_with(TASK, Failure::new(Phase::Poll, &connect_api::ConnectError::retriable("no response"))).await;
        assert!(fixture.wait_restart_scheduled(TASK).await.reason.starts_with("failure 1 of an outage"));

        fixture.expire_backoffs().await;
        fixture.wait_next_run(before).await;

        fixture.fail(TASK).await;
        let failed = fixture.wait_observed("the task fails", TASK, |it| it.state == Some(UnitState::Failed)).await;
        assert!(!failed.is_scheduled);
    });
}
