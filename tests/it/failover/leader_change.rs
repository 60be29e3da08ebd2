//! Tests that two workers recover without intervention when a broker is killed and another broker becomes the leader of
//! its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::kills::oracle::{TopicTail, backend};
use crate::scenarios::client::call;
use crate::support::broker::Cluster;
use crate::support::process::Worker;
use crate::support::unique;

/// Interval between lines appended to a file.
const LINE_INTERVAL: Duration = Duration::from_millis(10);
/// The source connectors that carry the lines.
const SOURCES: [&str; 2] = ["lines-0", "lines-1"];
const SINK: &str = "copy";
/// Connectors that are reconfigured continuously through both workers.
const EDITED: [&str; 2] = ["edited-0", "edited-1"];

/// Appends numbered lines to files until it is stopped.
struct LineWriter {
    stop: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl LineWriter {
    fn start(files: Vec<PathBuf>) -> LineWriter {
        let (stop, count) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let (stop_requested, counter) = (stop.clone(), count.clone());
        let write = async move {
            let open = |file: &PathBuf| File::options().append(true).open(file).unwrap();
            let mut files: Vec<File> = files.iter().map(open).collect();
            let mut interval = tokio::time::interval(LINE_INTERVAL);
            while !stop_requested.load(Ordering::Relaxed) {
                let number = counter.load(Ordering::Relaxed);
                for (source, file) in files.iter_mut().enumerate() {
                    writeln!(file, "{source} {number}").unwrap();
                }
                counter.store(number + 1, Ordering::Relaxed);
                interval.tick().await;
            }
        };
        LineWriter { stop, count, task: tokio::spawn(write) }
    }

    /// Returns the number of lines in each file.
    fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    async fn stop(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap();
        self.count.load(Ordering::Relaxed)
    }
}

/// A config update that the worker accepted.
struct AcceptedUpdate {
    connector: &'static str,
    /// The value of the `salt` setting. The connector ignores it, so it only identifies the update.
    salt: String,
    /// Offset of the config record, taken from the response's ETag.
    offset: i64,
    accepted_at: Instant,
}

/// A client that keeps updating one connector's config through one worker.
struct ConfigEditor {
    stop: Arc<AtomicBool>,
    accepted: Arc<AtomicUsize>,
    task: JoinHandle<Vec<AcceptedUpdate>>,
}

impl ConfigEditor {
    fn start(url: String, connector: &'static str) -> ConfigEditor {
        let (stop, accepted) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let (stop_requested, counter) = (stop.clone(), accepted.clone());
        let update = async move {
            let mut updates = Vec::new();
            for number in 0.. {
                if stop_requested.load(Ordering::Relaxed) {
                    break;
                }
                match put_config(&url, connector, &format!("{url} {number}")).await {
                    Ok(update) => {
                        counter.fetch_add(1, Ordering::Relaxed);
                        updates.push(update);
                    }
                    Err(error) => println!("{connector} at {url}: {error}"),
                }
            }
            updates
        };
        ConfigEditor { stop, accepted, task: tokio::spawn(update) }
    }

    async fn stop(self) -> Vec<AcceptedUpdate> {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }
}

/// Sends one config update that contains `salt`.
async fn put_config(url: &str, connector: &'static str, salt: &str) -> Result<AcceptedUpdate, String> {
    let config = json!({
        "connector.class": "FileStreamSource", "topic": "nothing", "file": "/nothing/to/read/for/a/test", "salt": salt
    });
    let headers = [("Content-Type".to_owned(), "application/json".to_owned())];
    let path = format!("/connectors/{connector}/config");
    let reply = call(url, "PUT", &path, &headers, Some(config.to_string())).await?;
    match (reply.status, &reply.etag) {
        (200 | 201, Some(tag)) => {
            let offset = tag.trim_matches('"').parse().expect("the ETag should be an offset");
            Ok(AcceptedUpdate { connector, salt: salt.to_owned(), offset, accepted_at: Instant::now() })
        }
        _ => Err(format!("{reply:?}")),
    }
}

/// Two workers and the files that they read and write.
struct Fixture {
    workers: [Worker; 2],
    bootstrap: String,
}

impl Fixture {
    async fn start(cluster: &Cluster) -> Fixture {
        let settings = ["config", "offset", "status"].map(|topic| format!("{topic}.storage.replication.factor"));
        let settings: Vec<_> = settings.iter().map(|name| (&**name, "2")).collect();
        let first = Worker::new(cluster.bootstrap(), &settings);
        let second = first.new_peer(cluster.bootstrap(), &settings);
        let mut fixture = Fixture { workers: [first, second], bootstrap: cluster.bootstrap().to_owned() };
        fixture.workers.iter_mut().for_each(Worker::start);
        for worker in &fixture.workers {
            worker.ready().await;
        }
        let mut topics = Vec::new();
        for (index, name) in SOURCES.into_iter().enumerate() {
            fs::write(fixture.file(name), "").unwrap();
            let (file, topic) = (fixture.file(name).display().to_string(), unique(name));
            let source = [("connector.class", "FileStreamSource"), ("file", &file), ("topic", &topic)];
            fixture.workers[index].put_config(name, &source).await;
            topics.push(topic);
        }
        let (file, topics) = (fixture.file(SINK).display().to_string(), topics.join(","));
        fixture.workers[0]
            .put_config(SINK, &[("connector.class", "FileStreamSink"), ("file", &file), ("topics", &topics)])
            .await;
        fixture
    }

    fn file(&self, name: &str) -> PathBuf {
        self.workers[0].directory().join(name)
    }

    /// Starts one editor for each combination of edited connector and worker.
    fn start_editors(&self) -> Vec<ConfigEditor> {
        let editors_for =
            |worker: &Worker| EDITED.map(|connector| ConfigEditor::start(worker.url().to_owned(), connector));
        self.workers.iter().flat_map(editors_for).collect()
    }

    /// Returns the line numbers that the sink has written, in order, for each source.
    fn copied(&self) -> [Vec<usize>; 2] {
        let text = fs::read_to_string(self.file(SINK)).unwrap_or_default();
        let complete_lines = text.rfind('\n').map_or("", |end| &text[..end]);
        let mut copied = [Vec::new(), Vec::new()];
        for line in complete_lines.lines() {
            let (source, number) = line.split_once(' ').unwrap();
            copied[source.parse::<usize>().unwrap()].push(number.parse().unwrap());
        }
        copied
    }

    /// Waits until a line written after this call has been copied, and every editor has completed an update started
    /// after this call.
    async fn wait_for_progress(&self, lines: &LineWriter, editors: &[ConfigEditor]) {
        let lines_written = lines.count();
        let copied = async || self.copied().iter().all(|numbers| numbers.iter().any(|number| *number > lines_written));
        // Wait for two updates, because the first may have started earlier.
        let accepted = |editor: &ConfigEditor| editor.accepted.load(Ordering::Relaxed);
        let targets: Vec<usize> = editors.iter().map(|editor| accepted(editor) + 2).collect();
        let updates_accepted =
            async || editors.iter().zip(&targets).all(|(editor, target)| accepted(editor) >= *target);
        for worker in &self.workers {
            worker.eventually("new lines are copied", copied).await;
            worker.eventually("config updates are accepted", updates_accepted).await;
            worker.ready().await;
        }
    }

    /// Waits until both workers report the same connector info and all connectors are running. Returns that info.
    async fn wait_for_agreement(&self) -> Value {
        let mut seen = Value::Null;
        for worker in &self.workers {
            let agree = async || {
                let [one, other] = [0, 1].map(|index| self.workers[index].call("GET", "/connectors?expand=info", None));
                let (Ok(one), Ok(other)) = tokio::join!(one, other) else { return false };
                seen = one.body.json().clone();
                one.body == other.body
            };
            worker.eventually("both workers report the same connectors", agree).await;
            for name in SOURCES.iter().chain(&EDITED).chain([&SINK]) {
                let running = async || worker.states(name).await == ["RUNNING", "RUNNING"];
                worker.eventually(&format!("{name} is running"), running).await;
            }
        }
        seen
    }

    /// Checks that every accepted update is in the config topic at the offset from its response, and that the last one
    /// is in effect.
    async fn check_edits(&self, updates: &[AcceptedUpdate], info: &Value) {
        let mut tail = TopicTail::new(&backend(&self.bootstrap), &self.workers[0].setting("config.storage.topic"), 1);
        let mut stored_configs = BTreeMap::new();
        tail.read(|record| {
            let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default()).into_owned();
            if let (Some(connector), Some(value)) = (key.strip_prefix("connector-"), &record.value) {
                let value: Value = serde_json::from_slice(value).unwrap();
                stored_configs.insert(record.offset, (connector.to_owned(), value["properties"]["salt"].clone()));
            }
        })
        .await;
        for AcceptedUpdate { connector, salt, offset, .. } in updates {
            let expected = ((*connector).to_owned(), Value::from(salt.as_str()));
            assert_eq!(stored_configs.get(offset), Some(&expected), "at offset {offset}");
        }
        for connector in EDITED {
            let last = updates
                .iter()
                .filter(|update| update.connector == connector)
                .max_by_key(|update| update.offset)
                .unwrap();
            assert_eq!(info[connector]["info"]["config"]["salt"], last.salt.as_str(), "{connector}");
        }
    }
}

/// Checks that no line is lost and that first occurrences are in order. Returns the number of duplicates.
fn check_lines(copied: &[Vec<usize>; 2], count: usize) -> usize {
    let mut duplicates = 0;
    for numbers in copied {
        let mut seen = BTreeSet::new();
        let first_occurrences: Vec<usize> = numbers.iter().copied().filter(|number| seen.insert(*number)).collect();
        assert_eq!(first_occurrences, (0..count).collect::<Vec<_>>());
        duplicates += numbers.len() - count;
    }
    duplicates
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn workers_recover_from_partition_leader_changes() {
    let cluster = Cluster::start().await;
    let mut fixture = Fixture::start(&cluster).await;
    let lines = LineWriter::start(SOURCES.map(|name| fixture.file(name)).into());
    let editors = fixture.start_editors();
    for round in 1..=2 {
        fixture.wait_for_progress(&lines, &editors).await;
        // Killing a broker while replicas are out of sync could lose acknowledged records.
        let partitions = cluster.wait_until_in_sync().await;
        let leaders_of = |setting: &str| {
            let topic = fixture.workers[0].setting(setting);
            partitions.iter().filter(move |partition| partition.topic == topic).filter_map(|partition| partition.leader)
        };
        let broker = leaders_of("config.storage.topic").next().expect("the config topic should have a leader");
        let status_count = leaders_of("status.storage.topic").filter(|leader| *leader == broker).count();
        assert_ne!(status_count, 0, "the broker leads no partition of the status topic");
        cluster.stop(broker);
        let killed_at = Instant::now();
        fixture.wait_for_progress(&lines, &editors).await;
        println!(
            "round {round}: killed broker {broker}, leader of {status_count} status partitions; resumed after {:?}",
            killed_at.elapsed()
        );
        cluster.restart(broker);
    }
    cluster.wait_until_in_sync().await;
    fixture.wait_for_progress(&lines, &editors).await;

    let mut updates = Vec::new();
    for editor in editors {
        let accepted = editor.stop().await;
        let gap = accepted.windows(2).map(|pair| pair[1].accepted_at - pair[0].accepted_at).max();
        println!("{}: {} config updates, longest gap {gap:?}", accepted[0].connector, accepted.len());
        assert!(accepted.is_sorted_by_key(|update| update.offset));
        updates.extend(accepted);
    }
    // An update that returned an error may still have been written after the last accepted update. Write a final
    // update, so that the config in effect is known.
    for (worker, connector) in fixture.workers.iter().zip(EDITED) {
        let accepted = async || {
            let update = put_config(worker.url(), connector, "last").await;
            update.map(|update| updates.push(update)).is_ok()
        };
        worker.eventually("the final config update is accepted", accepted).await;
    }
    let count = lines.stop().await;
    let complete = async || fixture.copied().iter().all(|numbers| numbers.contains(&(count - 1)));
    fixture.workers[0].eventually("all lines are copied", complete).await;
    println!("{count} lines per source, {} duplicates", check_lines(&fixture.copied(), count));
    let info = fixture.wait_for_agreement().await;
    fixture.check_edits(&updates, &info).await;
    for worker in &mut fixture.workers {
        let join_count = worker.log().lines().filter(|line| line.contains("joined incarnation=")).count();
        assert_eq!(join_count, 1, "the worker should have stayed a member\n{}", worker.log_tail());
        assert_eq!(worker.terminate().await.code(), Some(0), "{}", worker.log_tail());
    }
}
