//! Replays a dead letter queue to its connector. A temporary worker in this process, separate from the cluster, runs
//! the connector with its stored configuration but consumes the queue instead of its input topics. Progress is
//! committed to a dedicated consumer group, so the next replay resumes there.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use connect_api::sink::Offsets;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::cluster::{ClusterReader, DeadLetterQueue};
use super::output::escape_for_terminal;
use super::subject::Subject;
use super::{block_on, print_line};
use crate::cli::standalone;
use crate::node::Node;
use crate::plugins::Registry;
use crate::runtime::replay::{REPLAY_OVERRIDES, check_accepts_old_records};
use crate::service::{ConnectService, ManagementApi, from_first_unreplayed};
use connect_backend::{ConsumerRecord, TopicPartition};
use connect_commands::ProblemsFound;
use connect_config::WorkerConfig;
use connect_config::connector_file::ConnectorFile;
use connect_config::worker::rest::{Authentication, RestConfig};
use connect_config::worker::{Listener, RestListener, Scheme};
use connect_pipeline::{DeadLetterHeaders, Replay, TopicSubscription};
use connect_storage::records::RawConfig;
use connect_storage::replays::{Unreplayed, replay_group};

/// Minimum time that the connector gets at shutdown to flush buffered records. If `task.shutdown.graceful.timeout.ms`
/// is longer, it applies instead.
const MIN_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the connector and the worker are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const FAILED: &str = "FAILED";

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    pub subject: Subject,
    /// The original topic of records whose headers do not name one. Unlike in `dlq show`, this is not the queue.
    ///
    /// Kafka Connect and release 0.6.0 omit these headers by default. Such records are replayed with the partition and offset that they have in the queue.
    #[arg(long)]
    pub topic: Option<String>,
    #[command(flatten)]
    pub remote: RemoteOptions,
}

// The options that need a worker. A doc comment would become the help text of the command.
#[derive(Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "With --url")]
pub struct RemoteOptions {
    /// Skip the records whose timestamp is before this time, such as 10m (ago) or 14:02. They are left for a later
    /// replay.
    #[arg(long, value_name = "TIME", value_parser = connect_commands::format::parse_time)]
    pub since: Option<i64>,
    /// Start at this offset of the queue, even if the records have been replayed before.
    #[arg(long, value_name = "OFFSET")]
    pub from: Option<i64>,
    /// Replay only the records that earlier replays have left out.
    #[arg(long, conflicts_with = "from")]
    pub left_out: bool,
    /// Only count the records that would be replayed.
    #[arg(long, group = "action")]
    pub dry_run: bool,
    /// Return as soon as the replay has been requested.
    #[arg(long, group = "action")]
    pub no_wait: bool,
    /// Print the progress of the latest replay instead of starting one.
    #[arg(long, group = "action")]
    pub status: bool,
    /// Cancel the replay that is in progress.
    #[arg(long, group = "action")]
    pub cancel: bool,
    /// Do not ask for confirmation if records are left out.
    #[arg(long, short)]
    pub yes: bool,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

/// A connector's records that have not been replayed yet.
#[derive(Debug, Default, PartialEq, Eq)]
struct PendingRecords {
    records: u64,
    /// The number of further records before the replay group's offsets, which only a worker can replay.
    left_out: u64,
    /// The offset after the last such record in each partition.
    ends: Offsets,
    /// The first record without headers that give its original position.
    first_without_origin: Option<(TopicPartition, i64)>,
}

impl PendingRecords {
    fn count(&mut self, connector: &str, partition: &TopicPartition, record: &ConsumerRecord) {
        let dead_letter = DeadLetterHeaders::parse(&record.headers);
        if !dead_letter.may_belong_to(connector) {
            return;
        }
        self.records += 1;
        self.ends.insert(partition.clone(), record.offset + 1);
        if dead_letter.replay_origin().is_none() {
            self.first_without_origin.get_or_insert_with(|| (partition.clone(), record.offset));
        }
    }

    async fn in_queue(
        cluster: &ClusterReader,
        DeadLetterQueue { connector, topic, .. }: &DeadLetterQueue,
    ) -> Result<(PendingRecords, Unreplayed)> {
        let ranges = cluster.offset_ranges(topic).await?.unwrap_or_default();
        let (next_offsets, unreplayed) = cluster.unreplayed(connector, &ranges).await?;
        let ranges = from_first_unreplayed(&ranges, &unreplayed);
        let mut pending = PendingRecords::default();
        let count = |partition: &TopicPartition, record: &ConsumerRecord| -> Result<bool> {
            let is_passed = Some(&record.offset) < next_offsets.get(partition);
            match unreplayed.contains(partition.partition, record) {
                true if is_passed => {
                    pending.left_out += u64::from(DeadLetterHeaders::parse(&record.headers).may_belong_to(connector));
                }
                true => pending.count(connector, partition, record),
                false => {}
            }
            Ok(true)
        };
        cluster.read(&ranges, count).await?;
        Ok((pending, unreplayed))
    }
}

/// Replays the records that are currently in the queue.
pub fn run(runtime: &Runtime, cluster: &ClusterReader, registry: Registry, arguments: &Arguments) -> Result<()> {
    let queue = block_on(runtime, cluster.queue(arguments.subject.connector()?))?;
    let cluster = &runtime.block_on(cluster.for_queue(&queue));
    let DeadLetterQueue { connector, topic, config, settings } = &queue;
    let topics = TopicSubscription::from_props(settings)
        .with_context(|| format!("cannot replay to connector {connector} because it is not a sink"))?;
    check_accepts_old_records(&registry, settings).map_err(anyhow::Error::msg)?;

    let (PendingRecords { records, left_out, ends, first_without_origin }, unreplayed) =
        block_on(runtime, PendingRecords::in_queue(cluster, &queue))?;
    if left_out > 0 {
        print_line(&format!("records that earlier replays have left out, and that need --url: {left_out}"))?;
    }
    if records == 0 {
        let others = if left_out > 0 { " other" } else { "" };
        return print_line(&format!(
            "nothing to do: all{others} records of connector {connector} in {topic} have already been replayed"
        ));
    }
    match (&arguments.topic, first_without_origin) {
        (Some(original_topic), _) => {
            ensure!(
                topics.includes(original_topic),
                "--topic is {original_topic}, but connector {connector} does not read that topic"
            );
        }
        (None, Some((partition, offset))) => bail!(
            "nothing was replayed: the record at offset {offset} of {partition} has no header with its original \
             topic. If all such records came from one topic, specify it with --topic"
        ),
        (None, None) => {}
    }
    let group = replay_group(connector);
    let replay = Replay::new(topic.clone(), connector.clone(), group, arguments.topic.clone(), ends.clone());
    let spans = unreplayed.spans(&ends.iter().map(|(partition, end)| (partition.partition, *end)).collect());
    let replay = Arc::new(replay.within(Some(spans)));
    let node = Node::start_replay(replay_worker_config(&cluster.config), replay.clone(), registry)?;
    let delivered = block_on(runtime, deliver(&node, &replay, replay_connector_config(connector, config)));
    node.shut_down();
    let shutdown_result = node.run_until_signal();
    delivered.with_context(|| {
        format!("the replay stopped early; the next replay resumes in {topic} after the records that were written")
    })?;
    shutdown_result?;
    // The replay lowers an end offset if the last records no longer exist.
    let final_ends = replay.ends();
    let next_offsets = block_on(runtime, cluster.replay_offsets(connector, final_ends.keys()))?;
    ensure!(
        final_ends.iter().all(|(partition, end)| next_offsets.get(partition) >= Some(end)),
        "connector {connector} received all records but did not confirm that they were written; the next replay \
         resends the uncommitted ones"
    );
    print_line(&format!("records replayed from {topic} to connector {connector}: {records}"))?;
    if final_ends != ends {
        print_line(
            "the last of these records had already been removed by retention or compaction and were not replayed",
        )?;
    }

    let new_records = block_on(runtime, PendingRecords::in_queue(cluster, &queue))?.0.records;
    if new_records > 0 {
        print_line(&format!("new records in the queue, including any that failed again: {new_records}"))?;
    }
    if replay.counts(&next_offsets).rejected > 0 { Err(ProblemsFound.into()) } else { Ok(()) }
}

/// Returns the configuration of the temporary worker, which listens only on a random loopback port.
fn replay_worker_config(workers: &WorkerConfig) -> WorkerConfig {
    WorkerConfig {
        listeners: vec![RestListener {
            scheme: Scheme::Http,
            address: Listener { host: Some("127.0.0.1".to_owned()), port: 0 },
        }],
        rest_advertised_listener: None,
        rest_advertised_host_name: None,
        rest_advertised_port: None,
        // A real worker on this machine may already use the `admin.listeners` port. Deny all REST requests, because the
        // configured passwords may be unavailable here.
        rest: RestConfig {
            admin_listeners: Some(vec![]),
            authentication: Authentication::DenyAll,
            ..RestConfig::default()
        },
        task_shutdown_graceful_timeout: workers.task_shutdown_graceful_timeout.max(MIN_SHUTDOWN_TIMEOUT),
        ..workers.clone()
    }
}

/// Returns the connector configuration to use for a replay.
fn replay_connector_config(connector: &str, config: &RawConfig) -> ConnectorFile {
    let mut config = config.clone();
    config.extend(REPLAY_OVERRIDES.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))));
    config.insert("name".to_owned(), Some(connector.to_owned()));
    // A failure should end the replay rather than restart the task.
    config.insert("restart.policy".to_owned(), Some("never".to_owned()));
    config.remove(connect_config::labels::WORKER_SELECTOR);
    ConnectorFile { name: Some(connector.to_owned()), config, initial_state: None, former_name: None }
}

/// Runs the connector until it has received all records.
async fn deliver(node: &Node, replay: &Replay, connector: ConnectorFile) -> Result<()> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let run = async {
        standalone::create(node.service(), &replay.connector, connector).await?;
        wait_for_failure(node.service(), &replay.connector).await
    };
    let worker_ends = async {
        while node.is_running() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = replay.wait_until_put() => Ok(()),
        failed = run => failed,
        // The caller reports the cause when it waits for the worker to exit.
        () = worker_ends => Ok(()),
        _ = terminate.recv() => Err(anyhow!("SIGTERM")),
        _ = interrupt.recv() => Err(anyhow!("SIGINT")),
    }
}

/// Waits until the connector or its task fails, and returns the failure as an error. Never returns `Ok`.
async fn wait_for_failure(service: &ConnectService, connector: &str) -> Result<()> {
    loop {
        match service.connector_status(connector.to_owned()).await {
            Ok(status) => {
                let tasks = status.tasks.iter().map(|task| &task.state);
                let failed = std::iter::once(&status.connector).chain(tasks).find(|unit| unit.state == FAILED);
                if let Some(failed) = failed {
                    let trace: Vec<_> =
                        failed.trace.iter().flat_map(|trace| trace.lines()).map(escape_for_terminal).collect();
                    bail!("connector {connector} failed: {}", trace.join("\n"));
                }
            }
            Err(error) if error.is_transient() => {}
            Err(error) => bail!(error),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use connect_api::TimestampType;
    use connect_backend::Header;
    use connect_storage::records::non_null_settings;

    use super::*;

    #[test]
    fn counts_pending_records_and_finds_first_without_origin() {
        let (partition, mut pending) = (TopicPartition::new("dlq", 0), PendingRecords::default());
        let header = |name: &str, value: &'static str| -> Header {
            (format!("__connect.errors.{name}").into(), Some(value.into()))
        };
        let origin_headers = || [header("topic", "t"), header("partition", "0"), header("offset", "9")];
        for (offset, sender) in [(3, Some("a")), (4, None), (5, None), (6, Some("b"))] {
            let headers =
                sender.map(|name| origin_headers().into_iter().chain([header("connector.name", name)]).collect());
            let record = ConsumerRecord {
                partition_index: 0,
                offset,
                timestamp: 0,
                timestamp_type: TimestampType::CreateTime,
                key: None,
                value: None,
                headers: headers.unwrap_or_default(),
            };
            pending.count("a", &partition, &record);
        }
        let expected = PendingRecords {
            records: 3,
            left_out: 0,
            ends: [(partition.clone(), 6)].into(),
            first_without_origin: Some((partition, 4)),
        };
        assert_eq!(pending, expected);
    }

    #[test]
    fn replay_worker_does_not_conflict_with_running_worker() {
        let settings = [
            ("bootstrap.servers", "a:1"),
            ("key.converter", "x.Y"),
            ("value.converter", "x.Y"),
            ("listeners", "http://:8083"),
            ("admin.listeners", "http://:8084"),
            ("rest.extension.classes", "BasicAuthSecurityRestExtension"),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let config = replay_worker_config(&WorkerConfig::from_props(settings.into()).unwrap());
        let ports: Vec<_> = config.listeners.iter().map(|listener| listener.address.port).collect();
        assert_eq!(
            (ports, config.rest.admin_listeners, config.rest.authentication),
            (vec![0], Some(vec![]), Authentication::DenyAll)
        );
    }

    #[test]
    fn replay_tolerates_errors_and_disables_restarts() {
        let stored =
            [("name", "a"), ("errors.tolerance", "none"), ("restart.policy", "on-failure"), ("topics", "t, u")];
        let stored: RawConfig = stored.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
        let config = non_null_settings(&replay_connector_config("a", &stored).config);
        assert_eq!((&*config["errors.tolerance"], &*config["tasks.max"], &*config["topics"]), ("all", "1", "t, u"));
        assert_eq!(config["restart.policy"], "never");
        let topics = TopicSubscription::from_props(&config).unwrap();
        assert_eq!(["t", "u", "v"].map(|topic| topics.includes(topic)), [true, true, false]);
    }
}
