//! Tests that the configurations of Java sinks give the same paths, and continue where those sinks stopped.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value, json};

use super::archive::{Archive, WORKER_SETTINGS, lines, record, records, start_worker};
use super::destination::{Destination, Storage, test_on_stores};
use crate::support::process::Worker;
use crate::support::{broker, java_plugins};

fn parse(files: &BTreeMap<String, Bytes>) -> Vec<(String, Vec<Value>)> {
    files.iter().map(|(path, contents)| (path.clone(), lines(path, contents))).collect()
}

test_on_stores!(confluent_sink_continues_from_group_offsets: seaweedfs, azurite);

async fn confluent_sink_continues_from_group_offsets(storage: Storage) {
    let (archive, worker) = (Archive::new(Destination::confluent(storage), 1).await, start_worker().await);
    archive.feed(9).await;
    archive.commit(3).await;
    archive.configure(&worker, &[("flush.size", "3")]).await;
    let topic = &archive.name;
    let path = |offset: &str| format!("{topic}/partition=0/{topic}+0+{offset}.json");
    let expected = [(path("0000000003"), records(3..6)), (path("0000000006"), records(6..9))];
    assert_eq!(parse(&archive.wait_for_files(&worker, 9).await), expected);
}

test_on_stores!(installed_jar_runs_unless_native_is_requested: seaweedfs);

async fn installed_jar_runs_unless_native_is_requested(storage: Storage) {
    let (archive, build) = (Archive::new(Destination::confluent(storage), 1).await, tempfile::tempdir().unwrap());
    let java = java_plugins::settings(&[&java_plugins::s3_sink(build.path()).unwrap()]);
    let settings: Vec<_> = java.iter().map(|(name, value)| (*name, value.as_str())).chain(WORKER_SETTINGS).collect();
    let mut worker = Worker::new(broker().await.bootstrap(), &settings);
    worker.start();
    worker.ready().await;
    let status = format!("/connectors/{}/status", archive.name);
    let runs_with = async |runtime: &str| {
        let reply = worker.get(&status).await;
        let task = &reply.body.json()["tasks"][0];
        task["state"] == "RUNNING" && task["runtime"] == runtime
    };

    archive.feed(3).await;
    archive.configure(&worker, &[("flush.size", "3")]).await;
    worker.eventually("the jar runs", async || runs_with("java").await).await;
    // The class in the jar commits offsets, but writes nothing.
    archive.wait_for_files(&worker, 3).await;
    assert_eq!(archive.destination.store.list("", None).await.unwrap(), []);

    archive.configure(&worker, &[("flush.size", "3"), ("plugin.runtime", "native")]).await;
    worker.eventually("the built-in sink runs", async || runs_with("native").await).await;
    archive.feed(3).await;
    let path = format!("{0}/partition=0/{0}+0+0000000003.json", archive.name);
    assert_eq!(parse(&archive.wait_for_files(&worker, 6).await), [(path, records(3..6))]);
}

test_on_stores!(aiven_sink_continues_from_group_offsets: seaweedfs);

async fn aiven_sink_continues_from_group_offsets(storage: Storage) {
    let (archive, worker) = (Archive::new(Destination::aiven(storage), 1).await, start_worker().await);
    archive.feed(5).await;
    archive.commit(3).await;
    let topic = &archive.name;
    let settings = [
        ("file.name.template", "{{topic}}-{{partition}}-{{start_offset:padding=true}}"),
        ("file.max.records", "1"),
        ("file.compression.type", "none"),
        ("format.output.type", "jsonl"),
        ("format.output.fields", "key,value,offset"),
    ];
    archive.configure(&worker, &settings).await;
    let expected = [3, 4].map(|offset| {
        let line = json!({"key": "key", "value": record(0, offset), "offset": offset});
        (format!("{topic}-0-{offset:020}"), vec![line])
    });
    assert_eq!(parse(&archive.wait_for_files(&worker, 5).await), expected);
}

#[tokio::test]
async fn hdfs_sink_continues_from_file_names_in_a_local_directory() {
    hdfs_sink_continues_from_file_names(Storage::local().await).await;
}

test_on_stores!(hdfs_sink_continues_from_file_names: hdfs);

/// Confluent's HDFS sink keeps its offsets only in the names of its files.
async fn hdfs_sink_continues_from_file_names(storage: Storage) {
    let (archive, worker) = (Archive::new(Destination::confluent(storage), 1).await, start_worker().await);
    let topic = &archive.name;
    let path = |offsets: &str| format!("{topic}/partition=0/{topic}+0+{offsets}.json");
    let existing: String = records(0..4).iter().map(|record| format!("{record}\n")).collect();
    archive.destination.store.put(&path("0000000000+0000000003"), existing.into()).await.unwrap();
    archive.feed(7).await;
    archive.configure(&worker, &[("flush.size", "3")]).await;
    let expected = [(path("0000000000+0000000003"), records(0..4)), (path("0000000004+0000000006"), records(4..7))];
    assert_eq!(parse(&archive.wait_for_files(&worker, 7).await), expected);
}
