//! Tests what the CDC connector's task and its slot monitor report.

use std::time::{Duration, Instant, SystemTime};

use connect_api::testing::MemoryOffsets;
use connect_api::{HealthReport, HealthReporter, Monitor, Severity};
use connect_postgres_cdc::connector::SlotMonitor;

use super::{CdcDatabase, ORDERS, Runner, next_events};
use crate::jdbc::reports::{await_caught_up, check_hang, keep_polling};
use crate::support::node::WAIT_TIMEOUT;
use crate::support::postgres::dedicated_postgres;
use crate::support::relay::Relay;

const MANY_ROWS: &str = "INSERT INTO orders SELECT id, repeat('a', 100) FROM generate_series(1, 2000) AS id";

async fn poll_until_caught_up(source: &mut Runner) -> HealthReport {
    let since = Instant::now();

    loop {
        source.poll().await.unwrap();

        let report = source.context().health().report();
        if report.caught_up.is_some_and(|(at, _)| at > since) {
            return report;
        }
        assert!(since.elapsed() < WAIT_TIMEOUT, "{report:?}");
    }
}

impl CdcDatabase {
    /// Returns the backlog and the conditions after one check of the monitor.
    async fn monitor(&self, settings: &[(&str, &str)], is_running: bool) -> HealthReport {
        let health = HealthReporter::default();
        SlotMonitor::default().check(&self.props(settings), is_running, &health).await;

        health.report()
    }
}

fn first_message(report: &HealthReport, severity: Severity) -> &str {
    let found = report.conditions.iter().find(|(condition, _)| condition.severity == severity);

    &found.unwrap_or_else(|| panic!("{report:?}")).0.message
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_shows_its_progress_and_an_idle_stream_has_no_backlog() {
    let db = CdcDatabase::new(&[ORDERS, MANY_ROWS, "ANALYZE orders"]).await;
    let mut source = db.start_source(&[("max.batch.size", "499")], &MemoryOffsets::default()).await;

    next_events(&mut source, 1).await;
    let report = source.context().health().report();
    assert!(first_message(&report, Severity::Info).ends_with("reading public.orders"), "{report:?}");
    assert!(matches!(report.conditions[0].0.progress, Some((1..=500, 2000))), "{report:?}");

    let report = poll_until_caught_up(&mut source).await;
    assert_eq!(report.conditions, []);
    assert_eq!(report.backlog.unwrap().age(SystemTime::now()), Some(Duration::ZERO));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_changes_are_reported_by_the_monitor_and_then_by_the_task() {
    let (db, offsets) = (CdcDatabase::new(&[ORDERS]).await, MemoryOffsets::default());
    assert_eq!(db.monitor(&[], false).await, HealthReport::default(), "there is no slot yet");

    let mut source = db.start_source(&[], &offsets).await;
    poll_until_caught_up(&mut source).await;
    source.finish().await.unwrap();
    db.run(&[MANY_ROWS]).await;
    let committed_by = SystemTime::now();

    let stopped = db.monitor(&[], false).await;
    let backlog = stopped.backlog.unwrap();
    assert!(backlog.bytes > Some(200_000) && backlog.retained_bytes >= backlog.bytes, "{backlog:?}");
    assert!(first_message(&stopped, Severity::Info).starts_with(&format!("its slot {} retains ", db.name)));
    assert_eq!(db.monitor(&[], true).await.conditions, []);
    assert_eq!(db.monitor(&[("snapshot.mode", "initial_only")], false).await, HealthReport::default());

    let small_disk = db.monitor(&[("slot.retention.warning.bytes", "200000")], true).await;
    assert!(first_message(&small_disk, Severity::Warning).contains("fill the server's disk"));

    let mut source = db.start_source(&[("max.batch.size", "499")], &offsets).await;
    next_events(&mut source, 1).await;
    let backlog = source.context().health().report().backlog.unwrap();
    assert!(backlog.bytes > Some(0) && backlog.oldest.is_some_and(|oldest| oldest <= committed_by), "{backlog:?}");

    assert_eq!(poll_until_caught_up(&mut source).await.backlog.unwrap().bytes, Some(0));
    db.tear_down(source).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn monitor_warns_before_and_after_the_slot_is_invalidated() {
    let postgres = tokio::task::spawn_blocking(dedicated_postgres).await.unwrap();
    postgres.run("ALTER SYSTEM SET max_slot_wal_keep_size = '64MB'; SELECT pg_reload_conf()");
    let db = CdcDatabase::create_on(&postgres, &[ORDERS]).await;
    db.create_idle_slot().await;
    let fill_segments = |count| postgres.run(&"SELECT txid_current(); SELECT pg_switch_wal();".repeat(count));
    assert_eq!(db.monitor(&[], true).await.conditions, []);

    fill_segments(3);
    assert!(first_message(&db.monitor(&[], true).await, Severity::Warning).contains("will invalidate the slot"));

    fill_segments(4);
    postgres.run("CHECKPOINT");
    assert!(first_message(&db.monitor(&[], false).await, Severity::Warning).contains("has invalidated the slot"));

    assert_eq!(db.verdicts(&[], true).await, ["Failed snapshot.mode"]);
    assert_eq!(db.verdicts(&[], false).await, ["Warning slot.name", "Warning snapshot.mode"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn hang_of_an_idle_stream_is_reported_until_it_ends() {
    let (db, relay) = (CdcDatabase::new(&[ORDERS]).await, Relay::start().await);
    relay.set_target(db.port);
    let port = relay.port().to_string();
    let defaults =
        [("database.port", &*port), ("status.update.interval.ms", "10000"), ("slot.retry.delay.ms", "10000")];
    let (health, polling) = keep_polling(db.start_source(&defaults, &MemoryOffsets::default()).await);

    await_caught_up(&health).await;
    check_hang(&relay, &health).await;
    await_caught_up(&health).await;

    drop(polling);
    db.drop_slot().await;
}
