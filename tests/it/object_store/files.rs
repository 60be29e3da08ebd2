//! Tests when files appear, and how they follow changes to offsets and topics.

use std::time::{Duration, Instant};

use serde_json::json;

use super::archive::{Archive, WORKER_SETTINGS, lines, records, start_worker};
use super::destination::Destination;
use crate::support::broker;
use crate::support::process::Worker;

#[tokio::test]
async fn single_record_is_published_within_the_interval() {
    const MAX_AGE: Duration = Duration::from_secs(1);
    /// For reading the record and committing the file on a busy machine. The next offset commit is much later.
    const MARGIN: Duration = Duration::from_secs(20);
    let archive = Archive::new(Destination::local().await, 1).await;
    // With the default of one offset commit a minute, only the sink's own timer can end the file.
    let mut worker = Worker::new(broker().await.bootstrap(), &[]);
    worker.start();
    worker.ready().await;
    archive.configure(&worker, &[("format", "jsonl"), ("file.max.age.ms", &MAX_AGE.as_millis().to_string())]).await;
    let has_files = async |count| archive.destination.list_files().await.len() == count;
    // The first record also waits for the task to start.
    archive.feed(1).await;
    worker.eventually("the first file is visible", async || has_files(1).await).await;

    let started_at = Instant::now();
    archive.feed(1).await;
    worker.eventually("the second file is visible", async || has_files(2).await).await;
    assert!(started_at.elapsed() < MAX_AGE + MARGIN, "the file appeared after {:?}", started_at.elapsed());
    let path = format!("{0}/{0}+0+{1:020}.jsonl", archive.name, 1);
    assert_eq!(lines(&path, &archive.destination.read(&path).await), records(1..2));
}

#[tokio::test]
async fn full_memory_budget_ends_files_early() {
    /// Each open file takes about a kilobyte, and open files may use half of the budget.
    const GROUPS: usize = 600;
    let archive = Archive::new(Destination::local().await, 1).await;
    let settings = [WORKER_SETTINGS[0], ("object.store.memory.bytes", "1048576")];
    let mut worker = Worker::new(broker().await.bootstrap(), &settings);
    worker.start();
    worker.ready().await;
    let config = [("format", "jsonl"), ("partition.fields", "group"), ("file.max.age.ms", "3600000")];
    archive.configure(&worker, &config).await;
    archive.produce((0..GROUPS).map(|group| (0, json!({"group": group})))).await;
    worker.eventually("a file ends before its time", async || !archive.destination.list_files().await.is_empty()).await;
    assert!(worker.log().contains("ending files early"), "{}", worker.log_tail());
}

const THREE_RECORDS_PER_FILE: [(&str, &str); 2] = [("format", "jsonl"), ("file.max.records", "3")];

#[tokio::test]
async fn resetting_offsets_writes_the_records_again() {
    let (archive, worker) = (Archive::new(Destination::local().await, 1).await, start_worker().await);
    archive.configure(&worker, &THREE_RECORDS_PER_FILE).await;
    archive.feed(6).await;
    let files = archive.wait_for_files(&worker, 6).await;
    assert_eq!(files.iter().flat_map(|(path, contents)| lines(path, contents)).collect::<Vec<_>>(), records(0..6));

    archive.stop(&worker).await;
    archive.destination.store.delete(&files.keys().cloned().collect::<Vec<_>>()).await.unwrap();
    archive.request(&worker, "DELETE", "offsets").await;
    assert_eq!(archive.committed().await, 0);
    archive.request(&worker, "PUT", "resume").await;
    assert_eq!(archive.wait_for_files(&worker, 6).await, files);
}

#[tokio::test]
#[ignore = "slow: waits for the worker to notice the new topic"]
async fn recreated_topic_fails_the_task_and_overwrites_nothing() {
    let (mut archive, worker) = (Archive::new(Destination::local().await, 1).await, start_worker().await);
    archive.configure(&worker, &THREE_RECORDS_PER_FILE).await;
    archive.feed(3).await;
    let files = archive.wait_for_files(&worker, 3).await;
    assert_eq!(files.len(), 1);

    archive.recreate_topic().await;
    // More records than before, so that the old offset is valid in the new topic too.
    archive.feed(9).await;
    let trace = archive.wait_for_failure(&worker).await;
    assert!(trace.contains("recreated") && trace.contains("Write to another directory"), "{trace}");
    // Until it notices, the task may add files from the old offset on.
    let after = archive.destination.read_files().await;
    assert!(files.iter().all(|(path, contents)| after.get(path) == Some(contents)), "{after:?}");
}
