//! Runs a group of worker processes against a real broker, and writes the input files for their connectors.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::process::Worker;
use super::relay::Relay;
use super::{broker, unique};
use crate::kills::oracle::{TopicTail, backend};

/// A worker with less than its share asks for more within this time, or not at all.
const REBALANCE_DELAY: Duration = Duration::from_secs(4);

/// Interval between lines appended to a file.
const LINE_INTERVAL: Duration = Duration::from_millis(20);

/// The workers of one group. Methods identify workers by index, and a `via` parameter selects the worker that receives
/// the request.
pub struct WorkerGroup {
    pub workers: Vec<Worker>,
    pub bootstrap: String,
    topic_prefix: String,
}

/// The worker ID and state of each unit, by unit name.
pub type Placement = BTreeMap<String, (String, String)>;

impl WorkerGroup {
    pub async fn start(count: usize) -> WorkerGroup {
        WorkerGroup::start_with(&vec![Vec::new(); count]).await
    }

    /// Starts one worker for each list of settings.
    pub async fn start_with(settings: &[Vec<(&str, &str)>]) -> WorkerGroup {
        WorkerGroup::start_with_relays(settings, &[]).await
    }

    /// Starts the workers and points each relay at its worker. The settings must advertise the relay ports.
    pub async fn start_with_relays(settings: &[Vec<(&str, &str)>], relays: &[Relay]) -> WorkerGroup {
        let prepare = |index: usize, worker: &mut Worker| {
            if let Some(relay) = relays.get(index) {
                relay.set_target(worker.port());
            }
        };
        WorkerGroup::start_on(broker().await.bootstrap(), settings, prepare).await
    }

    /// Starts the workers against the given broker. Calls `prepare` for each worker before any of them is started.
    pub async fn start_on(
        bootstrap: &str,
        settings: &[Vec<(&str, &str)>],
        mut prepare: impl FnMut(usize, &mut Worker),
    ) -> WorkerGroup {
        let workers = vec![Worker::new(bootstrap, &settings[0])];
        let mut group = WorkerGroup { workers, bootstrap: bootstrap.to_owned(), topic_prefix: unique("workers") };
        for settings in &settings[1..] {
            group.workers.push(group.workers[0].new_peer(bootstrap, settings));
        }
        for (index, worker) in group.workers.iter_mut().enumerate() {
            prepare(index, worker);
        }
        for worker in &mut group.workers {
            worker.start();
        }
        for worker in &group.workers {
            worker.ready().await;
        }
        group
    }

    /// Starts another worker, waits until it is ready, and returns its index.
    pub async fn add(&mut self) -> usize {
        let added = self.launch();
        self.workers[added].ready().await;
        added
    }

    /// Starts another worker without waiting for it, and returns its index.
    pub fn launch(&mut self) -> usize {
        let mut worker = self.workers[0].new_peer(&self.bootstrap, &[]);
        worker.start();
        self.workers.push(worker);
        self.workers.len() - 1
    }

    /// Returns the indexes of all workers.
    pub fn all(&self) -> Vec<usize> {
        (0..self.workers.len()).collect()
    }

    /// Returns the indexes of all workers except the given ones.
    pub fn others(&self, excluded: &[usize]) -> Vec<usize> {
        self.all().into_iter().filter(|worker| !excluded.contains(worker)).collect()
    }

    pub fn topic_of(&self, name: &str) -> String {
        format!("{}-{name}", self.topic_prefix)
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.workers[0].directory().join(format!("{name}.txt"))
    }

    /// Creates a file source with its own file and topic through worker `via`.
    pub async fn create_source(&self, via: usize, name: &str) {
        let (file, topic) = (self.file(name).display().to_string(), self.topic_of(name));
        File::options().create(true).append(true).open(&file).unwrap();
        self.workers[via]
            .put_config(name, &[("connector.class", "FileStreamSource"), ("file", &file), ("topic", &topic)])
            .await;
    }

    /// Returns the placement of all connectors and tasks as reported by worker `via`.
    pub async fn placement(&self, via: usize) -> Placement {
        let field = |status: &Value, key: &str| status[key].as_str().unwrap_or_default().to_owned();
        let statuses = self.statuses(via).await.into_iter();
        statuses.map(|(unit, status)| (unit, (field(&status, "worker_id"), field(&status, "state")))).collect()
    }

    /// Returns the status of all connectors and tasks as reported by worker `via`.
    pub async fn statuses(&self, via: usize) -> BTreeMap<String, Value> {
        let mut statuses = BTreeMap::new();
        let Ok(reply) = self.workers[via].call("GET", "/connectors?expand=status", None).await else {
            return statuses;
        };
        for (name, connector) in reply.body.json().as_object().into_iter().flatten() {
            let status = &connector["status"];
            let tasks = status["tasks"].as_array().into_iter().flatten();
            for (unit, unit_status) in std::iter::once(("connector".to_owned(), &status["connector"]))
                .chain(tasks.map(|task| (task["id"].to_string(), task)))
            {
                statuses.insert(format!("{name}/{unit}"), unit_status.clone());
            }
        }
        statuses
    }

    /// Waits until exactly `units` units are running, all on `expected_workers`, and those workers have settled.
    /// Returns the placement. Unless a worker is absent, which postpones that, it also waits for an uneven load to be
    /// evened out.
    pub async fn wait_until_settled(&self, via: usize, units: usize, expected_workers: &[usize]) -> Placement {
        let ids: BTreeSet<&str> = expected_workers.iter().map(|worker| id(&self.workers[*worker])).collect();
        let mut placement = Placement::new();
        let mut changed_at = Instant::now();
        let what = format!("{units} units are running on workers {expected_workers:?}");
        self.workers[via]
            .eventually(&what, async || {
                let previous = std::mem::replace(&mut placement, self.placement(via).await);
                let runs_on_expected_worker =
                    |(worker, state): &(String, String)| ids.contains(&**worker) && state == "RUNNING";
                let is_settled = placement.len() == units
                    && placement.values().all(runs_on_expected_worker)
                    && self.are_settled(via, expected_workers).await;

                if !is_settled || placement != previous {
                    changed_at = Instant::now();
                }

                let may_rebalance = ids.len() == self.workers.len() && !is_even(&placement, &ids);
                is_settled && (!may_rebalance || changed_at.elapsed() >= REBALANCE_DELAY)
            })
            .await;
        placement
    }

    /// Returns whether worker `via` reports all the given workers as settled.
    async fn are_settled(&self, via: usize, indexes: &[usize]) -> bool {
        let settled = self.members(via, |member| member["settled"].as_bool()).await;
        indexes.iter().all(|worker| settled[*worker] == Some(true))
    }

    /// Returns each worker's incarnation as seen by worker `via`, or `None` for a worker that is not a member.
    pub async fn incarnations(&self, via: usize) -> Vec<Option<i64>> {
        self.members(via, |member| member["incarnation"].as_i64()).await
    }

    /// Waits until worker `seen_by` sees `worker` with a new incarnation, and `worker` is ready.
    pub async fn wait_for_rejoin(&self, worker: usize, old_incarnation: Option<i64>, seen_by: usize) {
        let has_rejoined = async || {
            let incarnation = self.incarnations(seen_by).await[worker];
            incarnation.is_some() && incarnation != old_incarnation
        };
        self.workers[worker].eventually("the worker has rejoined", has_rejoined).await;
        self.workers[worker].ready().await;
    }

    /// Returns, for each worker, whether worker `via` receives gossip from it.
    pub async fn gossip_peers(&self, via: usize) -> Vec<bool> {
        let heard = self.members(via, |member| member["heard"].as_bool()).await;
        heard.into_iter().map(|heard| heard == Some(true)).collect()
    }

    /// Returns, for each worker, whether it has a lease according to the gossip received by worker `via`.
    pub async fn lease_states(&self, via: usize) -> Vec<Option<bool>> {
        self.members(via, |member| member["leased"].as_bool()).await
    }

    /// Extracts a value from each worker's entry in the member list of worker `via`.
    async fn members<T>(&self, via: usize, extract: impl Fn(&Value) -> Option<T>) -> Vec<Option<T>> {
        let reply = self.workers[via].get("/cluster").await;
        let members = reply.body.json()["members"].as_array().cloned().unwrap_or_default();
        let entry = |worker: &Worker| extract(members.iter().find(|member| member["worker_id"] == id(worker))?);
        self.workers.iter().map(entry).collect()
    }

    /// Returns the number of units on each worker.
    pub fn loads(&self, placement: &Placement) -> Vec<usize> {
        let load = |worker: &Worker| placement.values().filter(|(worker_id, _)| worker_id == id(worker)).count();
        self.workers.iter().map(load).collect()
    }

    /// Returns the number of unit starts logged by all workers.
    pub fn start_count(&self) -> usize {
        self.all().into_iter().map(|worker| self.start_count_on(worker)).sum()
    }

    /// Returns the log lines of all unit starts in chronological order.
    pub fn start_log_lines(&self) -> String {
        let logs: Vec<String> = self.workers.iter().map(Worker::log).collect();
        let mut lines: Vec<&str> = logs.iter().flat_map(|log| log.lines()).filter(|line| is_start_line(line)).collect();
        lines.sort_unstable();
        lines.join("\n")
    }

    /// Returns the number of unit starts logged by one worker.
    pub fn start_count_on(&self, worker: usize) -> usize {
        self.workers[worker].log().lines().filter(|line| is_start_line(line)).count()
    }

    /// Returns the number of starts of one task logged by all workers.
    pub fn task_start_count(&self, connector: &str, task: u32) -> usize {
        self.unit_start_count(&format!("{connector}/{task}"))
    }

    /// Returns the number of starts of one unit logged by all workers. `unit` is a key of a [`Placement`].
    pub fn unit_start_count(&self, unit: &str) -> usize {
        let span = match unit.rsplit_once('/').expect("the unit's name contains a slash") {
            (connector, "connector") => format!("connector{{connector=\"{connector}\"}}"),
            (connector, task) => format!("task{{connector=\"{connector}\" task={task}}}"),
        };

        let is_unit_start = |line: &&str| line.contains(&span) && is_start_line(line);
        self.workers.iter().map(|worker| worker.log().lines().filter(is_unit_start).count()).sum()
    }

    /// Returns how often workers have logged that they take a unit back. `unit` is a key of a [`Placement`].
    pub fn unit_reclaim_count(&self, unit: &str) -> usize {
        let name = unit.trim_end_matches("/connector").replace('/', "-");
        let field = format!(" unit={name} ");

        let is_reclaim = |line: &&str| line.contains(" reclaiming: ") && line.contains(&field);
        self.workers.iter().map(|worker| worker.log().lines().filter(is_reclaim).count()).sum()
    }
}

/// Returns whether a log line reports that a unit has started running.
fn is_start_line(line: &str) -> bool {
    line.ends_with(": running")
}

pub fn id(worker: &Worker) -> &str {
    worker.id()
}

/// Returns whether the workers' numbers of connectors, and of tasks, differ by at most one.
fn is_even(placement: &Placement, workers: &BTreeSet<&str>) -> bool {
    [false, true].into_iter().all(|counts_connectors| {
        let counted = || placement.iter().filter(|(unit, _)| unit.ends_with("/connector") == counts_connectors);
        let loads = workers.iter().map(|id| counted().filter(|(_, (worker, _))| worker == id).count());

        loads.clone().max() <= loads.min().map(|least| least + 1)
    })
}

/// Returns the number of units that run on a different worker in `after` than in `before`.
pub fn count_moved(before: &Placement, after: &Placement) -> usize {
    after.iter().filter(|(unit, (worker, _))| before.get(*unit).is_some_and(|(other, _)| other != worker)).count()
}

/// Appends numbered lines to files until it is stopped.
pub struct LineWriter {
    stop: Arc<AtomicBool>,
    count: Arc<AtomicUsize>,
    task: tokio::task::JoinHandle<()>,
}

impl LineWriter {
    /// Starts writing lines that contain only their number.
    pub fn start(files: Vec<PathBuf>) -> LineWriter {
        LineWriter::with_format(files, |number| format!("{number}\n"))
    }

    /// Starts writing lines formatted by `line`.
    pub fn with_format(files: Vec<PathBuf>, line: fn(usize) -> String) -> LineWriter {
        let (stop_flag, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let (stopped, written) = (stop_flag.clone(), count.clone());
        let write = async move {
            let open = |file: &PathBuf| File::options().create(true).append(true).open(file).unwrap();
            let mut files: Vec<File> = files.iter().map(open).collect();
            let mut interval = tokio::time::interval(LINE_INTERVAL);
            while !stopped.load(Ordering::Relaxed) {
                let line = line(written.load(Ordering::Relaxed));
                files.iter_mut().for_each(|file| file.write_all(line.as_bytes()).unwrap());
                written.fetch_add(1, Ordering::Relaxed);
                interval.tick().await;
            }
        };
        LineWriter { stop: stop_flag, count, task: tokio::spawn(write) }
    }

    /// Returns the number of lines in each file, including a line whose write may still be in progress.
    pub fn lines_started(&self) -> usize {
        self.count.load(Ordering::Relaxed) + 1
    }

    /// Stops writing and returns the number of lines in each file.
    pub async fn stop(&mut self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        (&mut self.task).await.unwrap();
        self.count.load(Ordering::Relaxed)
    }
}

/// Waits until the source's topic has `count` distinct lines. Returns all line numbers in topic order.
pub async fn wait_for_topic_lines(group: &WorkerGroup, via: usize, name: &str, count: usize) -> Vec<usize> {
    let (backend, topic) = (backend(&group.bootstrap), group.topic_of(name));
    let mut tail = TopicTail::new(&backend, &topic, 1);
    let mut lines = Vec::new();
    group.workers[via]
        .eventually(&format!("{count} lines of {name} are in the topic"), async || {
            let number = |value: &[u8]| String::from_utf8_lossy(value).parse::<usize>().unwrap();
            tail.read(|record| lines.push(number(record.value.as_deref().unwrap()))).await;
            lines.iter().collect::<BTreeSet<_>>().len() >= count
        })
        .await;
    lines
}
