//! Tests what a sink with positions notices about its target: missing rows, and publications of its own table.

use connect_api::Severity;
use connect_api::tables::WANTED_COPY_PREFIX;

use super::*;

/// A large value takes another path to MariaDB.
async fn check_missing_row(product: Product, note: &str) {
    let row = |op, n| event_of("t", op, &[], &[int("n", n), text("note", note)]);

    let replica = Replica::with(product, SETTINGS).await;

    // The source may send a delete before it reads the table.
    let mut topics = Topics::of([row("c", 1), row("d", 1), row("d", 9)]);
    topics.append([1, 2, 3, 4].map(|n| row("r", n)));
    topics.append([row("d", 1)]);

    let mut consumer = Consumer::caught_up(&replica, &topics).await;
    replica.assert_equal("n", &["2", "3", "4"]).await;

    replica.run("DELETE FROM t WHERE n = 3").await;
    topics.append([row("c", 5), row("d", 2), row("d", 3), row("c", 6)]);
    consumer.catch_up(&topics).await;

    replica.assert_rows("n", &["4", "5", "6"]).await;
    let marks = replica.tables().marks();
    assert!(marks.len() == 1 && marks[0].2.contains("lacks a row"), "{product:?}: {marks:?}");
}

#[tokio::test]
async fn delete_that_finds_no_row_marks_a_table_without_a_key() {
    for product in [Product::Sqlite, Product::Postgres, Product::MySql] {
        Box::pin(check_missing_row(product, "short")).await;
    }

    Box::pin(check_missing_row(Product::MySql, &"long".repeat(20_000))).await;
}

#[tokio::test]
async fn rows_of_a_new_partition_are_not_the_first_copy_of_its_table() {
    let source = [("connector", "postgresql"), ("schema", "public"), ("table", "t"), ("snapshot", "incremental")];
    let source = structure("source", &source.map(|(name, value)| text(name, value)));
    let envelope = structure("t.Envelope", &[structure("after", &[int("n", 1)]), source, text("op", "r")]);

    let topics = Topics::of([record("t", &[], envelope.2), event_of("t", "d", &[], &[int("n", 2)])]);
    let replica = Replica::with(Product::Sqlite, SETTINGS).await;
    Consumer::caught_up(&replica, &topics).await;

    replica.assert_equal("n", &["1"]).await;
}

#[tokio::test]
async fn changed_key_that_loses_a_large_value_has_its_table_copied_again() {
    let mut delete = event("d", 1, &[]);
    let mut create = event("c", 2, &[int("n", 3), text("note", OMITTED)]);
    delete.headers.push(Header { key: "__debezium.newkey".into(), value: create.key.clone() });
    create.headers.push(Header { key: "__debezium.oldkey".into(), value: delete.key.clone() });

    let topics = Topics::of([event("c", 5, &[int("n", 1), text("note", "long")]), delete, create]);
    let replica = Replica::with(Product::Sqlite, SETTINGS).await;
    Consumer::caught_up(&replica, &topics).await;

    let memos = replica.tables().memos().await.unwrap();
    assert!(memos.keys().any(|key| key.starts_with(WANTED_COPY_PREFIX)), "{memos:?}");
    assert!(replica.tables().marks().iter().any(|mark| mark.2.contains("lacks a large value")));
}

/// Changes wait for the check, which a distant target would otherwise show in the 99th percentile of their delay.
#[tokio::test]
async fn periodic_check_of_postgres_takes_few_round_trips() {
    let mut replica = Replica::with(Product::Postgres, SETTINGS).await;
    let proxy = replica.add_proxy().await;

    let topics = Topics::of([event("c", 1, &[])]);
    let mut consumer = Consumer::caught_up(&replica, &topics).await;

    let mut count = 0;
    let has_checked = holds_within(WAIT_TIMEOUT, async || {
        count = proxy.count(async { _ = consumer.task.pre_commit(&consumer.offsets).await.unwrap() }).await;
        count > 0
    });

    assert!(has_checked.await);
    assert!(count <= 3, "the check took {count} round trips");
}

#[tokio::test]
async fn postgres_publication_of_the_position_table_gets_a_notice() {
    let shop = Shop::new(Product::Postgres).await;
    shop.run("CREATE SCHEMA __connect AUTHORIZATION USER_NAME; GRANT CREATE ON SCHEMA public TO USER_NAME");
    shop.run("CREATE TABLE other (id int PRIMARY KEY); CREATE PUBLICATION unrelated FOR TABLE other");

    let config = shop.props(&SETTINGS);
    let test = async || problems(JdbcSinkConnector::default(), &config, ConnectionTest::default()).await;
    assert_eq!(test().await, []);

    let mut scopes = vec!["ALL TABLES", "TABLE __connect.__connect_positions"];
    scopes.extend((postgres().version() >= 15).then_some("TABLES IN SCHEMA __connect"));

    for scope in scopes {
        shop.run(&format!("CREATE PUBLICATION wide FOR {scope}"));
        let findings = test().await;
        assert_eq!(summarize(&findings), ["Warning connection.url"], "{scope}");

        let topics = Topics::of([event("c", 1, &[])]);
        let mut consumer = Consumer::start(&config, &SinkTaskContext::default(), &topics, 0).await;
        consumer.catch_up(&topics).await;

        let conditions = consumer.conditions();
        let is_notice = |it: &Condition| it.severity == Severity::Info && it.message.contains("publication wide");
        assert!(conditions.len() == 1 && is_notice(&conditions[0]), "{scope}: {conditions:?}");

        let subscriber = Shop::new(Product::Postgres).await;
        subscriber.run(findings[0].remedy.split_once(": ").unwrap().1);
        assert_eq!(subscriber.run("SELECT count(*) FROM __connect.__connect_positions"), "0");

        shop.run("DROP PUBLICATION wide");
    }
}
