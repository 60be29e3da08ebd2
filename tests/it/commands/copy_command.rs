//! Tests what `copy` adds to `replicate`: its preset, what it rejects, and the conversion of an existing copy.

mod cost;
mod migrations;

use std::sync::mpsc::{self, TryRecvError};
use std::thread;

use serde_json::Value;

use super::verify::Database;
use super::{Finished, run};
use crate::support::copy_worker::WITHHELD;
use crate::support::node::{Setup, TestNode, until};
use crate::support::postgres::postgres;

const TABLES: &str = "\
    CREATE TABLE people (id int PRIMARY KEY, mail text, visits numeric); \
    INSERT INTO people SELECT n, 'a@b', 0 FROM generate_series(1, 2000) n; \
    CREATE TABLE log (line text); ALTER TABLE log REPLICA IDENTITY FULL; INSERT INTO log VALUES ('a')";

/// It leaves the person with the ID 1 unchanged.
const WRITES: &str = "UPDATE people SET visits = visits + 1 WHERE id BETWEEN 2 AND 50; INSERT INTO log VALUES ('b')";

const CONVERT: &str = "--private-topics";
const JSON_CONVERTER: &str = "value.converter=org.apache.kafka.connect.json.JsonConverter";

struct Shop {
    node: TestNode,
    source: Database<'static>,
    target: Database<'static>,
}

impl Shop {
    async fn new() -> Shop {
        let [source, target] = [TABLES, "SELECT"].map(|statements| Database::create(postgres(), statements));

        Shop { node: Setup::memory().start().await, source, target }
    }

    async fn run(&self, arguments: &[&str]) -> Finished {
        run(&self.node.url, arguments).await
    }

    /// Runs `copy` or `replicate` with the two URLs.
    async fn start(&self, command: &str, options: &[&str]) -> Finished {
        let arguments = [command, &self.source.url(), &self.target.url(), "--name=shop", "--yes"];

        self.run(&[&arguments[..], options].concat()).await
    }

    async fn update(&self, command: &str, options: &[&str]) -> Finished {
        self.run(&[&[command, "--update", "--copy=shop", "--yes"], options].concat()).await
    }

    async fn get(&self, path: &str) -> Value {
        self.node.get(path).await.body.json().clone()
    }

    async fn has_private_topics(&self) -> bool {
        self.get("/replications/shop").await["has_private_topics"] == true
    }

    async fn records_of_people(&self) -> u64 {
        self.get("/topics/shop.public.people/records?limit=1").await["ends"][0].as_u64().unwrap()
    }

    async fn end(self) {
        self.run(&["delete", "shop", "--yes", "--drop-resources"]).await.expect(0, &[]);

        assert_eq!(self.node.get("/topics/shop.public.people/records?limit=1").await.status, 404);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_sends_blocks_and_replicate_leaves_them() {
    let shop = Shop::new().await;

    shop.start("copy", &["--mask-columns=people.mail"]).await.expect(0, &["It may:", "are private", "has caught up"]);
    assert_eq!(shop.target.run("SELECT count(*), min(mail) FROM people"), "2000|********");
    assert!(shop.records_of_people().await < 200);
    shop.run(&["describe", "shop"]).await.expect(0, &["private, with blocks of rows"]);

    shop.start("copy", &["--wait=0"]).await.expect(0, &["exists already"]);
    shop.start("copy", &["--tables=log"]).await.expect(1, &["`copy --update`"]);
    shop.start("replicate", &["--wait=0"]).await.expect(0, &["exists already", "are private"]);

    shop.source.run(WRITES);
    shop.update("replicate", &["--exclude-tables=log"]).await.expect(0, &["has caught up"]);
    assert!(shop.has_private_topics().await);
    shop.run(&["verify", "shop"]).await.expect(0, &["is equal"]);

    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_that_cannot_have_blocks_creates_nothing() {
    let shop = Shop::new().await;

    for (option, cause) in [
        ("--source-setting=transforms=route", "transforms"),
        ("--source-setting=record.format=events", "record.format"),
        ("--sink-setting=key.converter=StringConverter", "key.converter"),
        (&format!("--sink-setting={JSON_CONVERTER}"), "value.converter"),
    ] {
        shop.start("copy", &[option]).await.expect(2, &[cause, "`connect-node replicate`"]);
    }

    for option in [
        "--source-setting=connector.class=com.example.Source",
        "--sink-setting=connector.class=io.debezium.connector.jdbc.JdbcSinkConnector",
    ] {
        shop.start("replicate", &[option]).await.expect(2, &["no JAR"]);
    }
    assert_eq!(shop.get("/connectors").await, Value::Array(Vec::new()));
}

async fn convert_under_load(options: &[&str]) {
    let shop = Shop::new().await;
    shop.start("replicate", &[options, &["--sink-setting=verify.interval.ms=0"]].concat()).await.expect(0, &[]);
    shop.start("copy", &[]).await.expect(1, &["`copy --update --private-topics --copy shop`"]);

    shop.update("copy", &["--wait=0"]).await.expect(0, &[]);
    assert!(!shop.has_private_topics().await);

    // Reading the table again would undo this.
    shop.target.run("UPDATE people SET mail = 'changed' WHERE id = 1");

    let (stop, stopped) = mpsc::channel::<()>();
    let database = shop.source.name.clone();
    let application = thread::spawn(move || {
        while stopped.try_recv() == Err(TryRecvError::Empty) {
            postgres().run_in(&database, WRITES);
        }
    });

    let converted = shop.update("copy", &[CONVERT]).await;
    drop(stop);
    application.join().unwrap();
    converted.expect(0, &["Other consumers", "Changed the copy shop.", "has caught up"]);

    shop.update("copy", &[]).await.expect(0, &["shop-source exists already", "has caught up"]);
    assert!(shop.has_private_topics().await);

    let earlier_records = shop.records_of_people().await;
    shop.source.run("UPDATE people SET visits = visits + 1 WHERE id > 1");
    shop.start("copy", &[]).await.expect(0, &["has caught up"]);
    assert!(shop.records_of_people().await - earlier_records < 200);

    assert_eq!(shop.target.run("SELECT mail FROM people WHERE id = 1"), "changed");
    for query in ["SELECT sum(visits * id)::bigint FROM people", "SELECT count(*) FROM log"] {
        assert_eq!(shop.target.run(query), shop.source.run(query), "{query}");
    }

    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_is_converted_without_reading_its_tables() {
    convert_under_load(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn copy_without_permissions_is_converted_without_reading_its_tables() {
    convert_under_load(WITHHELD).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn conversion_names_other_readers_and_continues_after_an_interruption() {
    let shop = Shop::new().await;
    shop.start("replicate", &[]).await.expect(0, &[]);

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("audit").display().to_string();
    let reader = [("connector.class", "FileStreamSink"), ("topics", "shop.public.log"), ("file", &file)];
    shop.node.create("audit", &reader).await;

    shop.update("copy", &[CONVERT, "--print"]).await.expect(0, &["cannot read blocks: audit"]);
    shop.run(&["delete", "audit", "--yes"]).await.expect(0, &[]);

    // This is the state after a conversion that has ended between the two connectors.
    let converted = [
        "value.converter=connect.node.BlockConverter",
        "header.converter=org.apache.kafka.connect.storage.SimpleHeaderConverter",
        "consumer.override.max.partition.fetch.bytes=1048576",
    ];
    shop.run(&[&["set", "shop-sink", "--yes"], &converted[..]].concat()).await.expect(0, &[]);
    shop.start("copy", &[]).await.expect(1, &["--update"]);

    shop.update("copy", &[CONVERT]).await.expect(0, &["shop-sink exists already", "has caught up"]);
    assert!(shop.has_private_topics().await);

    let filter = ["transforms=f", "transforms.f.type=org.apache.kafka.connect.transforms.Filter"];
    shop.run(&[&["set", "shop-sink", "--yes"], &filter[..]].concat()).await.expect(1, &["cannot have transformations"]);

    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn sink_that_is_rolled_back_to_json_fails_at_a_block() {
    let shop = Shop::new().await;
    shop.start("replicate", &["--sink-setting=errors.tolerance=all"]).await.expect(0, &[]);
    shop.update("copy", &[CONVERT]).await.expect(0, &[]);

    shop.run(&["rollback", "shop-sink", "--yes"]).await.expect(0, &[]);
    shop.source.run(WRITES);

    let has_failed = async || shop.get("/connectors/shop-sink/status").await["tasks"][0]["state"] == "FAILED";
    until("the sink fails", has_failed).await;

    shop.update("copy", &["--wait=0"]).await.expect(0, &["Changed the copy shop."]);
    until("the changes arrive", async || shop.target.run("SELECT sum(visits) FROM people") == "49").await;

    shop.end().await;
}
