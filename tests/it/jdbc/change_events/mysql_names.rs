//! Tests copies of MySQL names that PostgreSQL cannot have.

use crate::mysql_cdc::fixture::Pipeline;
use crate::support::copy_worker::copy_command;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn mapped_names_are_planned_followed_verified_and_promoted() {
    let mut pipeline = Pipeline::new(&[]).await;
    let short = "n".repeat(63);
    let [one, two] = ["1", "2"].map(|end| format!("{short}{end}"));

    pipeline.shop.run(&format!(
        "CREATE TABLE boxes (xmin int AUTO_INCREMENT PRIMARY KEY, xmax int, {one} int);
         INSERT INTO boxes VALUES (1, 2, 3), (2, 0, 0);
         CREATE TABLE {one} (id int AUTO_INCREMENT PRIMARY KEY); INSERT INTO {one} VALUES (10);
         CREATE TABLE {two} (id int AUTO_INCREMENT PRIMARY KEY); INSERT INTO {two} VALUES (20)"
    ));

    let source = pipeline.shop.url("copier");
    let command = [copy_command(), &source, &pipeline.target_url(), "--yes", "--wait=0s", "--name=copy"];
    pipeline.copy.run(&command).await.expect(0, &["boxes.xmin becomes xmin_", "if it arrives first"]);

    pipeline.shop.run("DELETE FROM boxes WHERE xmin = 2");
    pipeline.await_target(&format!("SELECT xmin_, xmax_, {one} FROM boxes"), "1|2|3").await;
    pipeline.await_healthy().await;

    // The new columns contest both mapped names.
    pipeline
        .shop
        .run(&format!("ALTER TABLE boxes ADD xmax_ int, ADD {two} int; UPDATE boxes SET xmax_ = 4, {two} = 5"));
    pipeline.await_target("SELECT * FROM boxes", "1|2|3|4|5").await;

    pipeline.copy.worker.kill().await;
    pipeline.copy.start_worker().await;

    pipeline
        .shop
        .run(&format!("ALTER TABLE boxes DROP xmax; INSERT INTO {one} VALUES (); INSERT INTO {two} VALUES ()"));
    pipeline.await_target("SELECT * FROM boxes", "1|3|4|5").await;
    pipeline.await_healthy().await;
    pipeline.copy.run(&["verify", "copy"]).await.expect(0, &["The copy of 3 tables is equal"]);

    let rehearsal = pipeline.copy.run(&["promote", "copy", "--rehearse", "--json"]).await.expect(3, &[]).json();
    for finding in rehearsal["findings"].as_array().unwrap() {
        pipeline.on_target(finding["statement"].as_str().unwrap_or_else(|| panic!("{finding}"))).unwrap();
    }

    pipeline.copy.run(&["promote", "copy", "--yes"]).await.expect(0, &["advanced 3 sequences"]);
    assert_eq!(pipeline.on_target("SELECT last_value FROM boxes_xmin__seq").unwrap(), "3");
}
