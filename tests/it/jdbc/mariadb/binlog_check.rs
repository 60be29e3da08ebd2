//! Tests the warnings about a server whose changes Debezium would miss.

use connect_api::testing::props;
use connect_api::{ConnectionTest, TestOutcome};
use connect_sql::binlog_check;

use super::MariaDbFixture;

#[tokio::test]
async fn user_who_can_only_read_sees_what_would_be_missed() {
    let db = MariaDbFixture::new(&[
        "CREATE TABLE orders (id INT PRIMARY KEY, hash BIGINT UNSIGNED)",
        "CREATE TABLE `line``s` (id INT, FOREIGN KEY (id) REFERENCES orders (id) ON DELETE CASCADE)",
        "CREATE TABLE invoices (id INT, FOREIGN KEY (id) REFERENCES orders (id))",
    ])
    .await;

    let port = db.server.port.to_string();
    let mut settings = props([
        ("database.hostname", "127.0.0.1"),
        ("database.port", &port),
        ("database.user", &db.name),
        ("database.include.list", &db.name),
    ]);

    let test = ConnectionTest::default();
    binlog_check::run(&settings, &test).await;

    let findings = format!("{:#?}", test.findings());
    for expected in ["log_bin is OFF", "binlog_format is MIXED", "REPLICATION SLAVE", ".line`s", ".orders.hash"] {
        assert!(findings.contains(expected), "{expected}: {findings}");
    }
    assert!(findings.contains("lacks the privilege RELOAD"), "{findings}");
    assert!(!findings.contains("invoices"), "{findings}");

    settings.insert("database.password".to_owned(), "wrong".to_owned());
    let test = ConnectionTest::default();
    binlog_check::run(&settings, &test).await;

    let outcomes: Vec<_> = test.findings().iter().map(|finding| finding.outcome).collect();
    assert_eq!(outcomes, [TestOutcome::Skipped]);
}
