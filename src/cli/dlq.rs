//! `connect-node dlq`: inspects a cluster's dead letter queues and replays their records to their connectors. With
//! `--url`, a worker does the work. Otherwise the command reads the cluster's topics directly, so no worker needs to be
//! running.

mod cluster;
mod output;
mod remote;
mod replay;
mod subject;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use futures_util::FutureExt;
use serde::Serialize;
use tokio::runtime::Runtime;

use crate::cli::route::prefers_worker;
use crate::plugins::Registry;
use crate::service::dead_letter;
use cluster::{ClusterReader, DeadLetterQueue};
use connect_backend::{Backend, ConsumerRecord, TopicPartition};
use connect_commands::{Connection, Table, UsageError};
use connect_config::WorkerConfig;
use connect_pipeline::DeadLetterHeaders;
use connect_rest_model::DeadLetter;
use connect_storage::replays::Unreplayed;
use output::{DeadLetterText, escape_for_terminal, format_time};
pub(super) use output::{escape_bytes, json_line};
use subject::Subject;

/// Options of `connect-node dlq`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the connectors that have a dead letter queue, with record counts.
    #[command(alias = "ls")]
    List(List),
    /// Count a connector's dead letters by the error that caused them. This needs a running worker.
    Causes(Causes),
    /// Print the records in a dead letter queue and why they failed, oldest first.
    Show(Show),
    /// Send the records in a dead letter queue to their connector again. Exits with 3 if one is rejected again.
    ///
    /// Fix the cause first, because records that fail again return to the queue. With --url, the worker that runs
    /// task 0 replays them, and continues if this command is interrupted. Without it, the connector runs in this
    /// process, so the systems it writes to must be reachable from here.
    Replay(replay::Arguments),
}

#[derive(Debug, clap::Args)]
struct List {
    /// Worker configuration file, or the name of the only connector to list. Without a file or a worker's URL, the
    /// command uses the quickstart's data in the current directory.
    #[arg(value_name = "WORKER_PROPERTIES")]
    subject: Option<PathBuf>,
    /// Print one JSON object per connector.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Causes {
    /// The connector.
    #[arg(value_name = "CONNECTOR", required_unless_present = "connector", conflicts_with = "connector")]
    name: Option<String>,
    /// Another way to name the connector.
    #[arg(long, value_name = "NAME")]
    connector: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Show {
    #[command(flatten)]
    subject: Subject,
    /// Show all records in this dead letter topic, from any connector.
    #[arg(long, conflicts_with_all = ["connector", "worker_properties"])]
    topic: Option<String>,
    /// Start at this offset in each partition of the queue.
    #[arg(long, alias = "offset", value_name = "OFFSET", default_value_t = 0)]
    from: i64,
    /// Maximum number of records to print.
    #[arg(long, alias = "max-messages", value_name = "RECORDS", default_value_t = 100)]
    limit: usize,
    /// Also print each record's key, value and headers.
    #[arg(long)]
    content: bool,
    /// Print one JSON object per record.
    #[arg(long)]
    json: bool,
}

impl Arguments {
    /// Returns the path of the worker configuration file, if one was given.
    pub fn worker_properties(&self) -> Option<&Path> {
        match &self.command {
            Command::List(list) => list.subject.as_deref().filter(|_| list.connector().is_none()),
            Command::Show(show) => show.subject.worker_properties(show.topic.is_some()),
            Command::Replay(replay) => replay.subject.worker_properties(false),
            Command::Causes(_) => None,
        }
    }

    fn require_connector(&self) -> Result<(), UsageError> {
        match &self.command {
            Command::Show(show) => show.connector().map(drop),
            Command::Replay(replay) => replay.subject.connector().map(drop),
            Command::List(_) | Command::Causes(_) => Ok(()),
        }
    }

    /// Returns whether the command works through a worker. A configuration file overrides `CONNECT_NODE_URL`.
    fn is_remote(&self) -> bool {
        self.connection.has_url_option()
            || matches!(self.command, Command::Causes(_))
            || self.worker_properties().is_none() && prefers_worker(&self.connection)
    }

    /// Returns whether the command is a `replay` that starts its own worker.
    pub fn starts_worker(&self) -> bool {
        matches!(self.command, Command::Replay(_)) && !self.is_remote()
    }
}

/// Runs the command through a worker if the options ask for that. Returns `false` if they do not.
pub fn try_run_remote(arguments: &Arguments) -> Result<bool> {
    arguments.require_connector()?;

    let usage = |message: &str| Err(UsageError(message.to_owned()).into());
    match (&arguments.command, arguments.is_remote()) {
        (_, true) if arguments.worker_properties().is_some() => usage("pass either --url or a configuration file"),
        (command, true) => remote::run(&arguments.connection.client()?, command).map(|()| true),
        (Command::Replay(replay), false) if replay.remote != Default::default() => {
            usage("without --url, `dlq replay` takes only the options --connector and --topic")
        }
        (_, false) => Ok(false),
    }
}

/// Fails if `bootstrap.servers` names an embedded store (a local directory used instead of Kafka) that does not
/// exist. Opening a missing store would create it.
pub fn ensure_store_exists(config: &WorkerConfig) -> Result<()> {
    let servers = &config.bootstrap_servers;
    ensure!(connect_backend::exists(servers), "no embedded store found at {servers} (bootstrap.servers)");
    Ok(())
}

/// Runs a `dlq` subcommand to completion against `backend`.
pub fn run(backend: Arc<dyn Backend>, config: WorkerConfig, registry: Registry, arguments: &Arguments) -> Result<()> {
    let cluster = ClusterReader::new(backend, config);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match &arguments.command {
        Command::List(options) => options.print(block_on(&runtime, list(&cluster))?),
        Command::Causes(_) => Err(UsageError("`dlq causes` needs --url".into()).into()),
        Command::Show(options) => block_on(&runtime, show(&cluster, options)),
        Command::Replay(arguments) => replay::run(&runtime, &cluster, registry, arguments),
    }
}

/// Runs a future to completion. The future is boxed, so that the binary does not contain a copy of its code for each
/// tokio scheduler.
fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    runtime.block_on(future.boxed_local())
}

fn print_line(message: &str) -> Result<()> {
    Ok(writeln!(io::stdout(), "{message}")?)
}

// ---- list ----

/// Counts of one connector's records in its dead letter queue.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct QueueSummary {
    connector: String,
    topic: String,
    records: u64,
    not_replayed: u64,
    /// Timestamp of the newest record, in milliseconds since the Unix epoch.
    newest: Option<i64>,
}

impl QueueSummary {
    fn new(queue: &DeadLetterQueue) -> QueueSummary {
        let (connector, topic) = (queue.connector.clone(), queue.topic.clone());
        QueueSummary { connector, topic, records: 0, not_replayed: 0, newest: None }
    }

    /// Counts a record unless its headers name another connector. `next_offsets` holds the offsets at which the next
    /// replay starts.
    fn count(&mut self, partition: &TopicPartition, record: &ConsumerRecord, unreplayed: &Unreplayed) {
        if !DeadLetterHeaders::parse(&record.headers).may_belong_to(&self.connector) {
            return;
        }
        self.records += 1;
        self.not_replayed += u64::from(unreplayed.contains(partition.partition, record));
        self.newest = self.newest.max(Some(record.timestamp).filter(|time| *time >= 0));
    }
}

/// Summarizes all queues. A topic that several connectors share is read only once.
async fn list(cluster: &ClusterReader) -> Result<Vec<QueueSummary>> {
    let mut by_topic = BTreeMap::<String, Vec<DeadLetterQueue>>::new();
    for queue in cluster.queues().await? {
        by_topic.entry(queue.topic.clone()).or_default().push(queue);
    }
    let mut all = Vec::new();
    for (topic, queues) in by_topic {
        let mut summaries: Vec<(QueueSummary, Unreplayed)> = Vec::new();
        let reader = cluster.for_queue(&queues[0]).await;
        let ranges = reader.offset_ranges(&topic).await?.unwrap_or_default();
        for queue in &queues {
            let (_, unreplayed) = cluster.for_queue(queue).await.unreplayed(&queue.connector, &ranges).await?;
            summaries.push((QueueSummary::new(queue), unreplayed));
        }
        let count = |partition: &TopicPartition, record: &ConsumerRecord| -> Result<bool> {
            summaries.iter_mut().for_each(|(summary, unreplayed)| summary.count(partition, record, unreplayed));
            Ok(true)
        };
        reader.read(&ranges, count).await?;
        all.extend(summaries.into_iter().map(|(summary, _)| summary));
    }
    all.sort_by(|one, other| one.connector.cmp(&other.connector));
    Ok(all)
}

impl List {
    fn connector(&self) -> Option<&str> {
        self.subject.as_deref().and_then(subject::as_connector)
    }

    fn print(&self, mut summaries: Vec<QueueSummary>) -> Result<()> {
        if let Some(name) = self.connector() {
            summaries.retain(|summary| summary.connector == name);
            ensure!(!summaries.is_empty(), "{name} is neither a file nor a connector with a dead letter queue");
        }

        let text = if self.json { json_lines(&summaries)? } else { table(&summaries) };
        Ok(io::stdout().write_all(text.as_bytes())?)
    }
}

fn json_lines(summaries: &[QueueSummary]) -> Result<String> {
    summaries.iter().map(json_line).collect()
}

fn table(summaries: &[QueueSummary]) -> String {
    if summaries.is_empty() {
        return "no connector has a dead letter queue (errors.deadletterqueue.topic.name)\n".to_owned();
    }

    let mut table = Table::new(&["CONNECTOR", "TOPIC", "RECORDS", "NOT REPLAYED", "NEWEST"]).align_right(&[2, 3]);
    for summary in summaries {
        let connector = escape_for_terminal(&summary.connector);
        let topic = escape_for_terminal(&summary.topic);
        let newest = summary.newest.map_or_else(|| "-".to_owned(), format_time);

        table.row([connector, topic, summary.records.to_string(), summary.not_replayed.to_string(), newest]);
    }

    table.to_string()
}

// ---- show ----

async fn show(cluster: &ClusterReader, options: &Show) -> Result<()> {
    let connector = options.connector()?;
    let (cluster, topic) = match (connector, &options.topic) {
        (Some(connector), _) => {
            let queue = cluster.queue(connector).await?;
            (cluster.for_queue(&queue).await, queue.topic)
        }
        (None, topic) => (cluster.clone(), topic.clone().context("either --connector or --topic is required")?),
    };
    let ranges = cluster.offset_ranges(&topic).await?.with_context(|| format!("topic {topic} does not exist"))?;
    let ranges: Vec<_> = ranges.into_iter().map(|range| range.starting_at(options.from)).collect();
    let mut printer = options.printer();
    let write = |partition: &TopicPartition, record: &ConsumerRecord| -> Result<bool> {
        let is_from_connector = |connector: &str| DeadLetterHeaders::parse(&record.headers).may_belong_to(connector);
        if !connector.is_none_or(is_from_connector) {
            return Ok(true);
        }
        printer.print(&dead_letter(partition, record, options.content))
    };
    cluster.read(&ranges, write).await?;
    printer.finish()
}

/// Prints dead letters up to a limit.
struct Printer {
    out: io::BufWriter<io::StdoutLock<'static>>,
    json: bool,
    remaining: usize,
    /// The position of the first record beyond the limit.
    first_unshown: Option<String>,
}

impl Show {
    /// Returns the connector, or `None` if the command is about a whole topic.
    fn connector(&self) -> Result<Option<&str>, UsageError> {
        self.topic.is_none().then(|| self.subject.connector()).transpose()
    }

    fn printer(&self) -> Printer {
        let out = io::BufWriter::new(io::stdout().lock());
        Printer { out, json: self.json, remaining: self.limit, first_unshown: None }
    }
}

impl Printer {
    /// Returns `false` if the record is beyond the limit.
    fn print(&mut self, record: &DeadLetter) -> Result<bool> {
        if self.remaining == 0 {
            self.first_unshown = Some(format!("offset {} of {}-{}", record.offset, record.topic, record.partition));
            return Ok(false);
        }
        self.remaining -= 1;
        let text = if self.json { json_line(record)? } else { DeadLetterText(record).to_string() };
        self.out.write_all(text.as_bytes())?;
        Ok(true)
    }

    fn finish(mut self) -> Result<()> {
        self.out.flush()?;
        if let Some(position) = self.first_unshown {
            writeln!(io::stderr(), "more records follow, starting at {position}; use --from or --limit to see them")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_row_per_connector_and_escapes_control_characters() {
        let summary = |connector: &str, records, newest| QueueSummary {
            connector: connector.to_owned(),
            topic: "dlq".to_owned(),
            records,
            not_replayed: 1,
            newest,
        };
        let summaries = [summary("orders", 12, Some(1_483_425_001_864)), summary("a\u{1b}[2J", 0, None)];
        let expected = "CONNECTOR   TOPIC  RECORDS  NOT REPLAYED  NEWEST\n\
                        orders      dlq         12             1  2017-01-03T06:30:01.864Z\n\
                        a\\u{1b}[2J  dlq          0             1  -\n";
        assert_eq!(table(&summaries), expected);
        assert!(table(&[]).contains("errors.deadletterqueue.topic.name"));
        let json = r#"{"connector":"orders","topic":"dlq","records":12,"not_replayed":1,"newest":1483425001864}"#;
        assert_eq!(json_lines(&summaries[..1]).unwrap(), format!("{json}\n"));
    }

    #[test]
    fn records_are_counted_for_the_connector_that_sent_them() {
        let (config, settings) = (BTreeMap::new(), BTreeMap::new());
        let queue = DeadLetterQueue { connector: "a".into(), topic: "dlq".into(), config, settings };
        let partition = TopicPartition::new("dlq", 0);
        let mut summary = QueueSummary::new(&queue);
        for (offset, timestamp, sender) in [(3, 50, Some("a")), (4, 90, Some("b")), (5, -1, None), (6, 40, Some("a"))] {
            let name = "__connect.errors.connector.name".into();
            let record = ConsumerRecord {
                partition_index: 0,
                offset,
                timestamp,
                timestamp_type: connect_api::TimestampType::CreateTime,
                key: None,
                value: None,
                headers: sender.map(|sender| (name, Some(sender.into()))).into_iter().collect(),
            };
            summary.count(&partition, &record, &Unreplayed { starts: [(0, 5)].into(), left_out: Vec::new() });
        }
        assert_eq!((summary.records, summary.not_replayed, summary.newest), (3, 2, Some(50)));
    }
}
