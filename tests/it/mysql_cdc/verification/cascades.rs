//! Tests that cascades end equal, at a bounded cost.

use std::fs;
use std::time::Instant;

use serde_json::{Value, json};

use super::{Pipeline, assert_equal, numbers, while_writing};
use crate::support::copy_worker::{SINK, SOURCE};

const CHILDREN: u64 = 1000;
const COUNT: &str = "SELECT count(*) FROM child";

const AS_LARGE: &[&str] = &["--source-setting=cascade.copy.max.rows=10", "--sink-setting=verify.interval.ms=0"];

/// Copies 200 parents with five children each, and returns the number of records for the children.
async fn copy_family(pipeline: &Pipeline, options: &[&str]) -> u64 {
    pipeline.shop.run(&format!(
        "CREATE TABLE parent (id int PRIMARY KEY) SELECT n id FROM {} a;
         CREATE TABLE child (id int PRIMARY KEY, p int, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE);
         INSERT INTO child SELECT n, n % 200 + 1 FROM {} a; ANALYZE TABLE child",
        numbers(200),
        numbers(CHILDREN as usize)
    ));

    pipeline.replicate(options).await;
    await_children(pipeline, CHILDREN).await;
    pipeline.copy.topic_end("child").await
}

async fn await_children(pipeline: &Pipeline, count: u64) {
    pipeline.await_target(COUNT, &count.to_string()).await;
    pipeline.await_healthy().await;
}

async fn listed_child(pipeline: &Pipeline, connector: &str) -> Value {
    let list = pipeline.copy.get(&format!("{connector}/tables")).await;
    let is_child = |table: &&Value| table["name"].as_str().is_some_and(|name| name.ends_with("child"));

    list["tables"].as_array().into_iter().flatten().find(is_child).cloned().unwrap_or_default()
}

async fn is_marked(pipeline: &Pipeline) -> bool {
    !listed_child(pipeline, SOURCE).await["marks"][0].is_null()
}

/// Deletes a parent without children, which the source cannot tell from one that has some.
fn childless_delete(_number: u32) -> String {
    "INSERT INTO parent VALUES (0); DELETE FROM parent WHERE id = 0; DO SLEEP(0.05)".to_owned()
}

/// Deletes a parent as soon as the children of the previous one are gone from the copy.
async fn delete_in_turn(pipeline: &Pipeline, parents: u64) {
    for id in 1..=parents {
        pipeline.shop.run(&format!("DELETE FROM parent WHERE id = {id}"));
        pipeline.await_target(COUNT, &(CHILDREN - 5 * id).to_string()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn large_child_gets_only_its_differences_even_after_a_crash() {
    let mut pipeline = Pipeline::new(&[]).await;
    let sent = copy_family(&pipeline, AS_LARGE).await;

    pipeline.shop.run("DELETE FROM parent WHERE id <= 2");
    await_children(&pipeline, CHILDREN - 10).await;
    assert_eq!(pipeline.copy.topic_end("child").await - sent, 10);

    let history = pipeline.copy.get(&format!("{SOURCE}/history")).await.to_string();
    assert!(history.contains("some rows of shop.child to repair 0 missing, 10 extra"), "{history}");

    pipeline.shop.run("DELETE FROM parent WHERE id = 3");
    assert!(pipeline.copy.reaches(async || is_marked(&pipeline).await).await);

    pipeline.copy.worker.kill().await;
    pipeline.copy.start_worker().await;
    await_children(&pipeline, CHILDREN - 15).await;
    assert!(pipeline.copy.topic_end("child").await - sent < 30);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn constant_cascades_get_their_repairs_and_keep_the_mark() {
    let pipeline = Pipeline::new(&[]).await;
    let sent = copy_family(&pipeline, AS_LARGE).await;

    // A scheduled check would give up after two repairs.
    while_writing(&pipeline.shop, childless_delete, async {
        delete_in_turn(&pipeline, 3).await;

        // The source reports cascades once a second. A quicker verification removes the mark until the next report.
        assert_equal(&pipeline).await;
        assert!(pipeline.copy.reaches(async || is_marked(&pipeline).await).await);
    });

    pipeline.await_healthy().await;
    assert_eq!(pipeline.copy.topic_end("child").await - sent, 15);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn wait_for_a_slow_sink_does_not_delay_the_next_check_tenfold() {
    // Ten times this wait exceeds the test's timeout.
    const SLOW_ROW: &str = "ALTER TABLE child ADD CHECK (CASE WHEN id = 0 THEN pg_sleep(35)::text = '' END)";

    let pipeline = Pipeline::new(&[]).await;
    copy_family(&pipeline, AS_LARGE).await;
    pipeline.on_target(SLOW_ROW).unwrap();

    pipeline.shop.run("INSERT INTO child VALUES (0, 200); DELETE FROM parent WHERE id = 1");
    await_children(&pipeline, CHILDREN - 4).await;

    pipeline.shop.run("DELETE FROM parent WHERE id = 2");
    await_children(&pipeline, CHILDREN - 9).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn small_child_rests_between_its_copies() {
    let pipeline = Pipeline::new(&[]).await;
    let sent = copy_family(&pipeline, &[]).await;
    let started = Instant::now();

    while_writing(&pipeline.shop, childless_delete, delete_in_turn(&pipeline, 6));
    await_children(&pipeline, CHILDREN - 30).await;

    // The rests double from half a second to 20 seconds.
    let seconds = started.elapsed().as_secs();
    let copies = (pipeline.copy.topic_end("child").await - sent).div_ceil(CHILDREN);
    assert!(copies <= u64::from(seconds.max(1).ilog2()) + 3 + seconds / 20, "{copies} copies in {seconds} s");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn merged_target_and_sink_of_another_team_are_not_checked() {
    const TEAM: &str = "\naccess.team.bi.connectors=foreign\naccess.team.bi.topics=copy.*\n";
    const OTHER_SINKS: [(&str, &str); 2] = [("foreign", "true"), ("merged", "false")];

    let mut pipeline = Pipeline::new(&[]).await;
    let properties = pipeline.copy.worker.properties();

    pipeline.copy.worker.kill().await;
    fs::write(&properties, fs::read_to_string(&properties).unwrap() + TEAM).unwrap();
    pipeline.copy.start_worker().await;
    copy_family(&pipeline, AS_LARGE).await;

    for (name, deletes_stale_rows) in OTHER_SINKS {
        pipeline.shop.run(&format!("CREATE DATABASE `{name}`"));

        let mut config = pipeline.copy.get(&format!("{SINK}/config")).await;
        config["name"] = json!(name);
        config["connection.url"] = json!(format!("jdbc:mysql://127.0.0.1:{}/{name}", pipeline.shop.server.port));
        config["connection.user"] = json!("admin");
        config["connection.password"] = json!("secret");
        config["schema.follow"] = json!("false");
        config["delete.stale.rows"] = json!(deletes_stale_rows);
        pipeline.copy.send("PUT", &format!("/connectors/{name}/config"), config).await;

        let is_writing = async || !listed_child(&pipeline, &format!("/connectors/{name}")).await.is_null();
        assert!(pipeline.copy.reaches(is_writing).await);
    }

    delete_in_turn(&pipeline, 1).await;
    pipeline.await_healthy().await;

    for (name, _) in OTHER_SINKS {
        assert!(listed_child(&pipeline, &format!("/connectors/{name}")).await["verification"].is_null(), "{name}");
    }
    assert!(!pipeline.copy.worker.log().contains("cannot repair the tables"));
}
