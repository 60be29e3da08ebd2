use connect_api::testing::props;
use connect_api::{Condition, Severity};

use super::assess::{Assessment, Lag};
use super::*;
use crate::connection::EventHandlers;
use crate::connection::tests::connection;
use crate::wire::FromHost;
use crate::wire::tests::host_frame;

const POSTGRES: &str = "io.debezium.connector.postgresql.PostgresConnector";

struct Task {
    assessor: Assessor,
    now: Instant,
}

impl Task {
    fn new(snapshot_mode: &str) -> Task {
        Task::with_settings(&[("snapshot.mode", snapshot_mode)])
    }

    fn with_settings(settings: &[(&str, &str)]) -> Task {
        let mut config = props([("connector.class", POSTGRES), ("database.hostname", "db"), ("database.port", "5432")]);
        config.extend(settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));

        Task { assessor: Assessor::new(&config), now: Instant::now() }
    }

    fn next(&mut self, state: &DebeziumState) -> Assessment {
        self.now += INTERVAL;
        self.assessor.assess(state, self.now)
    }

    /// Repeats a state, and returns the last assessment.
    fn after(&mut self, count: usize, state: &DebeziumState) -> Assessment {
        (0..count).map(|_| self.next(state)).reduce(|_, last| last).unwrap()
    }
}

fn without_metrics() -> DebeziumState {
    DebeziumState { has_started: true, ..DebeziumState::default() }
}

fn connected() -> DebeziumState {
    DebeziumState { has_metrics: true, is_connected: true, has_snapshot_ended: true, ..without_metrics() }
}

fn retried(state: DebeziumState, error: &str) -> DebeziumState {
    DebeziumState { error: Some(error.to_owned()), has_retried: true, ..state }
}

fn blocked(cause: &str) -> Assessment {
    let condition = Condition::blocked(format!("Debezium cannot read from the database at db:5432: {cause}"));

    Assessment { condition: Some(condition), ..Assessment::default() }
}

const IDLE: Assessment = Assessment { condition: None, lag: Some(Lag::Idle), is_caught_up: true };

#[test]
fn task_is_blocked_until_it_connects() {
    let mut task = Task::new("initial");

    for state in [DebeziumState::default(), DebeziumState { is_connected: false, ..connected() }] {
        assert_eq!(task.next(&state).condition.unwrap().severity, Severity::Blocked);
    }

    assert_eq!(task.next(&connected()), IDLE);
}

#[test]
fn outage_keeps_its_cause_across_restarts_that_connect_briefly() {
    for states_between_restarts in [3, 30] {
        let mut task = Task::new("initial");
        assert_eq!(task.next(&connected()), IDLE);

        for _ in 0..3 {
            assert_eq!(task.next(&retried(without_metrics(), "refused")), blocked("refused"));
            for _ in 0..states_between_restarts {
                assert_eq!(task.next(&without_metrics()), blocked("refused"));
            }
            assert_eq!(task.next(&connected()), blocked("refused"));
        }

        assert_eq!(task.after(5, &connected()), IDLE);
    }
}

#[test]
fn retries_to_open_the_stream_block_a_connected_task_until_events_arrive() {
    let mut task = Task::new("initial");

    for _ in 0..3 {
        assert_eq!(task.next(&retried(connected(), "slot is active")), blocked("slot is active"));
        for _ in 0..5 {
            assert_eq!(task.next(&connected()), blocked("slot is active"));
        }
    }

    assert_eq!(task.next(&DebeziumState { captured_events: 1, ..connected() }).condition, None);
}

#[test]
fn error_that_is_not_retried_does_not_block_a_connected_task() {
    let state = DebeziumState { error: Some("cannot parse a default value".into()), ..connected() };

    assert_eq!(Task::new("initial").next(&state), IDLE);
}

#[test]
fn lag_of_the_last_event_ends_when_the_stream_is_idle_and_grows_while_records_are_queued() {
    let (minute, hour) = (Duration::from_secs(60), Duration::from_secs(3600));
    let streamed = DebeziumState { captured_events: 7, behind_source: Some(hour), ..connected() };

    for (later, expected) in [
        (streamed.clone(), Some(Lag::Idle)),
        (DebeziumState { queued_records: 5, ..streamed.clone() }, Some(Lag::Behind(hour + minute))),
        (DebeziumState { since_last_event: Some(Duration::ZERO), ..streamed.clone() }, None),
    ] {
        let mut task = Task::new("initial");
        assert_eq!(task.next(&streamed), Assessment { lag: Some(Lag::Behind(hour)), ..Assessment::default() });

        let assessment = task.after(30, &later);
        assert_eq!((assessment.lag, assessment.is_caught_up), (expected, later.queued_records == 0));
    }
}

#[test]
fn heartbeats_that_wait_for_the_next_poll_leave_the_task_idle() {
    let idle = DebeziumState { captured_events: 7, behind_source: Some(Duration::ZERO), ..connected() };
    let queued = DebeziumState { queued_records: 1, ..idle.clone() };
    let queued_again = DebeziumState { has_records: true, ..queued.clone() };

    for (poll_interval, states) in
        [("500", [&queued, &queued_again, &queued_again, &idle]), ("5000", [&queued, &queued, &queued, &queued_again])]
    {
        let mut task = Task::with_settings(&[("poll.interval.ms", poll_interval)]);
        assert_eq!(task.after(60, &idle), IDLE);

        for state in states {
            assert_eq!(task.next(state), IDLE, "{poll_interval}");
        }
    }
}

#[test]
fn connection_alone_is_no_evidence_unless_a_monitor_watches_the_database() {
    let mut task = Task::with_settings(&[("connector.class", "io.debezium.connector.sqlserver.SqlServerConnector")]);
    assert_eq!(task.next(&connected()), Assessment::default());

    assert_eq!(task.next(&DebeziumState { has_records: true, ..connected() }), IDLE);
    assert_eq!(task.after(30, &connected()), IDLE);
    assert_eq!(task.next(&connected()), Assessment::default());
}

#[test]
fn heartbeat_events_of_the_server_are_evidence_for_one_keepalive_interval() {
    for (interval, silence_s, is_idle) in [("1000", 48, true), ("1000", 61, false), ("300000", 240, true)] {
        let settings = [("connector.class", "MySqlConnector"), ("connect.keep.alive.interval.ms", interval)];
        let state = DebeziumState { since_last_event: Some(Duration::from_secs(silence_s)), ..connected() };

        let expected = if is_idle { IDLE } else { Assessment::default() };
        assert_eq!(Task::with_settings(&settings).next(&state), expected, "{interval} {silence_s}");
    }
}

#[test]
fn silent_postgres_gives_no_evidence_without_health_checks() {
    let state = DebeziumState { since_last_event: Some(Duration::from_secs(61)), ..connected() };

    assert_eq!(Task::with_settings(&[]).next(&state), IDLE);
    assert_eq!(Task::with_settings(&[("health.checks.enabled", "false")]).next(&state), Assessment::default());
}

#[test]
fn snapshot_shows_its_progress_and_may_be_all_that_the_task_does() {
    let ended = DebeziumState { is_connected: false, ..connected() };
    let running = DebeziumState { is_snapshot_running: true, has_snapshot_ended: false, ..ended.clone() };
    let running = DebeziumState { total_tables: 5, remaining_tables: 2, ..running };

    for (mode, severity) in [("initial", Severity::Blocked), ("initial_only", Severity::Info)] {
        let mut task = Task::new(mode);
        let progress = task.next(&running).condition.unwrap();
        assert_eq!((progress.severity, progress.progress), (Severity::Info, Some((3, 5))));

        let assessment = task.next(&ended);
        assert_eq!(assessment.is_caught_up, severity == Severity::Info);
        assert_eq!(assessment.condition.unwrap().severity, severity);
    }
}

#[test]
fn connector_with_unknown_metrics_is_blocked_only_from_a_retry_to_its_next_records() {
    let mut task = Task::new("initial");
    assert_eq!(task.next(&without_metrics()), Assessment::default());

    task.next(&retried(without_metrics(), "refused"));
    assert_eq!(task.after(30, &without_metrics()), blocked("refused"));

    assert_eq!(task.next(&DebeziumState { has_records: true, ..without_metrics() }), Assessment::default());
}

#[tokio::test]
async fn frame_reaches_the_reporter_without_a_poll() {
    let health = HealthReporter::default();
    let debezium = Some(DebeziumHealth::new(&Props::new(), health.clone()));
    let (mut connection, mut host) = connection(EventHandlers { debezium, ..EventHandlers::default() });

    let mut frame = host_frame(FromHost::DebeziumState);
    frame.u8(1).u8(0).text("FATAL: wrong password\n  Hint: none").u8(1);
    frame.u8(0).u8(0).i64(0).i64(0).i64(-1).i64(-1);
    frame.u8(0).u8(1).i64(0).i64(0);
    host.send(frame).await;

    host.send(host_frame(FromHost::Polled)).await;
    assert_eq!(connection.next_frame().await.unwrap().kind, FromHost::Polled);

    let expected = Condition::blocked("Debezium cannot read from the database: FATAL: wrong password Hint: none");
    assert_eq!(health.report().conditions[0].0, expected.with_setting("database.password"));
}
