//! Tests how the sink reports records that it cannot write, and a store that it cannot write to.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use serde_json::json;

use super::archive::{Archive, new_worker, start_worker};
use super::destination::{Destination, Storage, test_on_stores};
use crate::kills::oracle::{TopicTail, backend};
use crate::support::broker;
use crate::support::object_stores::{READ_ONLY_ACCOUNT, SECRET, ServerKind};
use crate::support::process::{Worker, binary};

#[tokio::test]
async fn unwritable_record_follows_errors_tolerance_and_can_be_replayed() {
    let (archive, worker) = (Archive::new(Destination::local().await, 1).await, start_worker().await);
    // Raw bytes can hold a string, but not an object.
    archive.produce([json!("first"), json!({"not": "text"}), json!("third")].map(|value| (0, value))).await;
    let strict = [("format", "bytes"), ("file.max.age.ms", "200")];
    archive.configure(&worker, &strict).await;
    let trace = archive.wait_for_failure(&worker).await;
    assert!(trace.contains(&archive.name) && trace.contains("offset 1"), "{trace}");

    let queue = format!("{}-dead-letters", archive.name);
    let tolerance = [
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", &queue),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
        ("errors.deadletterqueue.context.headers.enable", "true"),
    ];
    archive.configure(&worker, &[&strict[..], &tolerance].concat()).await;
    let files = archive.wait_for_files(&worker, 3).await;
    assert_eq!(files.values().cloned().collect::<Vec<_>>().concat(), b"first\nthird\n");
    let mut dead_letters = Vec::new();
    let mut tail = TopicTail::new(&backend(broker().await.bootstrap()), &queue, 1);
    tail.read(|record| dead_letters.push(record.value.as_deref().unwrap().to_vec())).await;
    assert_eq!(dead_letters, [br#"{"not":"text"}"#]);

    // This converter turns the same record into a string. The format stays, so file names could collide.
    let fix = [("value.converter", "org.apache.kafka.connect.storage.StringConverter")];
    archive.configure(&worker, &[&strict[..], &tolerance, &fix].concat()).await;
    let path = format!("/connectors/{}/dead-letters/replay", archive.name);
    assert_eq!(worker.call("POST", &path, Some(&json!({}))).await.unwrap().status, 202);
    worker
        .eventually("the replay is complete", async || worker.get(&path).await.body.json()["state"] == "completed")
        .await;
    let mut after_replay = archive.destination.read_files().await;
    for (path, contents) in files {
        assert_eq!(after_replay.remove(&path), Some(contents), "the replay changed {path}");
    }
    assert_eq!(after_replay.into_values().collect::<Vec<_>>(), ["{\"not\":\"text\"}\n"]);
}

#[tokio::test]
async fn unwritable_record_is_skipped_without_a_dead_letter_queue() {
    let (archive, worker) = (Archive::new(Destination::local().await, 1).await, start_worker().await);
    archive.produce([json!({"not": "text"}), json!("second"), json!(["last"])].map(|value| (0, value))).await;
    archive.configure(&worker, &[("format", "bytes"), ("file.max.age.ms", "200"), ("errors.tolerance", "all")]).await;
    assert_eq!(archive.wait_for_files(&worker, 3).await.into_values().collect::<Vec<_>>(), ["second\n"]);
    assert_eq!(worker.log().matches("skipping a record").count(), 2, "{}", worker.log_tail());
}

/// Asserts that a sink with these settings fails with a trace that has all `expected` parts. No tolerance may turn a
/// problem of the store into skipped records.
async fn assert_fails(archive: &Archive, worker: &Worker, settings: &[(&str, &str)], expected: &[&str]) {
    archive.feed(1).await;
    archive.configure(worker, &[settings, &[("errors.tolerance", "all")]].concat()).await;
    let trace = archive.wait_for_failure(worker).await;
    println!("{trace}");
    assert!(expected.iter().all(|part| trace.contains(part)) && !trace.contains(SECRET), "{trace}");
    assert_eq!(archive.committed().await, 0);
}

test_on_stores!(missing_bucket_is_reported_with_the_remedy: seaweedfs, moto, azurite);

async fn missing_bucket_is_reported_with_the_remedy(storage: Storage) {
    let (url, remedy) = match storage.server_kind() {
        Some(ServerKind::Azurite) => ("az://no-such-place", "create the container"),
        _ => ("s3://no-such-place", "create the bucket"),
    };
    let archive = Archive::new(Destination::own(storage), 1).await;
    assert_fails(&archive, &start_worker().await, &[("store.url", url)], &[url, remedy]).await;
}

#[tokio::test]
async fn denied_write_to_a_local_directory_is_reported_with_the_remedy() {
    let (archive, mut worker) = (Archive::new(Destination::local().await, 1).await, new_worker().await);
    let root = archive.destination.local_root();
    DirBuilder::new().mode(0o555).create(&root).unwrap();
    if rustix::process::geteuid().is_root() {
        // File permissions apply to root only without this capability.
        let without_override = ["setpriv", "--inh-caps=-dac_override", "--bounding-set=-dac_override"];
        worker.set_program(&[&without_override[..], &[binary().as_str(), "distributed"]].concat());
    }
    worker.start();
    worker.ready().await;
    assert_fails(&archive, &worker, &[], &[root.to_str().unwrap(), "give the worker's user access"]).await;
}

test_on_stores!(denied_write_is_reported_with_the_remedy: seaweedfs, hdfs);

async fn denied_write_is_reported_with_the_remedy(storage: Storage) {
    let is_hdfs = storage.server_kind() == Some(ServerKind::Hdfs);
    let (archive, mut worker) = (Archive::new(Destination::own(storage), 1).await, new_worker().await);
    worker.environment = vec![("HADOOP_USER_NAME", READ_ONLY_ACCOUNT.into())];
    worker.start();
    worker.ready().await;
    let (settings, remedy) = match is_hdfs {
        true => (vec![], "give the connector's HDFS user access"),
        false => (vec![("aws.access.key.id", READ_ONLY_ACCOUNT)], "grant s3:PutObject"),
    };
    assert_fails(&archive, &worker, &settings, &[&archive.destination.directory, remedy]).await;
}
