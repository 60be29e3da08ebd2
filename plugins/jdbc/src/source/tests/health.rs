//! Tests for the conditions that the source task reports.

use connect_api::{HealthReport, Severity, SourceTask, SourceTaskContext};

use super::*;

async fn poll_until_reported(source: &mut SourceRunner<JdbcSourceTask>, is_expected: impl Fn(&HealthReport) -> bool) {
    let polling = async {
        while !is_expected(&source.context().health().report()) {
            assert!(source.poll().await.err().is_none_or(|error| error.is_retriable()));
            tokio::task::yield_now().await;
        }
    };

    let is_reported = tokio::time::timeout(TIMEOUT, polling).await.is_ok();
    assert!(is_reported, "{:?}", source.context().health().report());
}

fn has(report: &HealthReport, severity: Severity, text: &str) -> bool {
    report.conditions.iter().any(|(condition, _)| condition.severity == severity && condition.message.contains(text))
}

#[tokio::test]
async fn task_is_blocked_until_it_has_connected_and_then_caught_up() {
    let db = TestDatabase::new(&[ORDERS]).await;
    let mut source = db.source(&[("mode", "incrementing"), ("poll.interval.ms", "3600000")]).await;
    assert!(has(&source.context().health().report(), Severity::Blocked, "connecting to SQLite file"));

    poll_until_reported(&mut source, |report| report.caught_up.is_some()).await;

    let report = source.context().health().report();
    assert_eq!(report.conditions, []);
    assert!(report.caught_up.unwrap().1 < Duration::from_secs(10), "one query must not vouch for a whole hour");
}

#[tokio::test]
async fn task_without_health_checks_sleeps_until_its_next_query() {
    let db = TestDatabase::new(&[ORDERS]).await;

    for (enabled, expected_seconds) in [("true", 0..10), ("false", 3000..3601)] {
        let settings = [("mode", "bulk"), ("poll.interval.ms", "3600000"), ("health.checks.enabled", enabled)];
        let mut configs = task_configs(JdbcSourceConnector::default(), db.settings(&settings), 1).await.unwrap();

        let context = SourceTaskContext::new(Arc::new(db.offsets.clone()));
        let mut task = JdbcSourceTask::default();
        task.initialize(context.clone()).await.unwrap();
        task.start(configs.remove(0)).await.unwrap();

        let catch_up = async {
            while context.health().report().caught_up.is_none() {
                task.poll().await.unwrap();
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, catch_up).await.unwrap();

        let (_, confirmed_for) = context.health().report().caught_up.unwrap();
        assert!(confirmed_for < Duration::from_secs(10), "a task that checks nothing must become quiet");
        assert!(expected_seconds.contains(&task.poll_interval().as_secs()), "{enabled}");
    }
}

#[tokio::test]
async fn removed_file_blocks_the_task_until_it_is_back() {
    let db = TestDatabase::new(&[ORDERS, "PRAGMA journal_mode = DELETE"]).await;
    let (file, moved) = (db._dir.path().join("shop.db"), db._dir.path().join("moved.db"));
    let url = format!("jdbc:sqlite:{}", file.display());
    let mut source = db.source(&[("mode", "incrementing"), ("connection.url", &url)]).await;
    poll_until_reported(&mut source, |report| report.caught_up.is_some()).await;

    std::fs::rename(&file, &moved).unwrap();
    poll_until_reported(&mut source, |report| has(report, Severity::Blocked, "the file does not exist")).await;

    std::fs::rename(&moved, &file).unwrap();
    poll_until_reported(&mut source, |report| report.conditions.is_empty()).await;
}

#[tokio::test]
async fn skipped_table_is_shown_and_blocks_a_connector_without_other_tables() {
    let db = TestDatabase::new(&[ORDERS, "CREATE TABLE notes (note TEXT)"]).await;

    let mut source = db.source(&[("mode", "incrementing")]).await;
    poll_until_reported(&mut source, |report| has(report, Severity::Info, "table notes") && report.caught_up.is_some())
        .await;

    let mut source = db.source(&[("mode", "incrementing"), ("table.blacklist", "orders")]).await;
    poll_until_reported(&mut source, |report| has(report, Severity::Blocked, "table notes")).await;
}

#[tokio::test]
async fn verdict_on_a_skipped_table_does_not_depend_on_the_number_of_tasks() {
    let db = TestDatabase::new(&[ORDERS, "CREATE TABLE notes (note TEXT)", "CREATE TABLE tags (tag TEXT)"]).await;

    for (selection, severity) in [
        (("table.blacklist", "tags"), Severity::Info),
        (("table.include.list", "n.*,orders"), Severity::Info),
        (("table.include.list", "notes,orders"), Severity::Blocked),
        (("table.blacklist", "orders"), Severity::Blocked),
    ] {
        for tasks_max in [1, 2] {
            let settings = db.settings(&[("mode", "incrementing"), selection]);
            let config = task_configs(JdbcSourceConnector::default(), settings, tasks_max).await.unwrap().remove(0);
            let mut source = SourceRunner::start(JdbcSourceTask::default(), config, &db.offsets).await.unwrap();

            poll_until_reported(&mut source, |report| report.caught_up.is_some()).await;

            let report = source.context().health().report();
            assert!(has(&report, severity, "table notes"), "{selection:?}, {tasks_max} tasks: {report:?}");
        }
    }
}
