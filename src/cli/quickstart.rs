//! `connect-node quickstart`: a demo for new users that copies the lines of a file through a topic into another file.
//! It also runs the live pipeline in `shop`.

mod files;
mod screen;
mod shop;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, IsTerminal, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use crate::node::Node;
use crate::plugins::Registry;
use crate::rest::WebUi;
use crate::service::{ConnectService, HerderError, ManagementApi, Precondition};
use connect_config::WorkerConfig;
use connect_rest_model::ConnectorInfo;
use connect_storage::config_records::TargetState;
use files::{DATA_DIRECTORY, DemoFiles};
use screen::quoted;

/// Names of the two connectors and of the topic between them.
const SOURCE: &str = "quickstart-source";
const SINK: &str = "quickstart-sink";
const TOPIC: &str = "quickstart-lines";

/// The worker's group ID, which is also the prefix of its internal topics.
const GROUP: &str = "connect-node-quickstart";

/// The default working directory.
const DEFAULT_DIRECTORY: &str = "connect-node-quickstart";

/// How often the progress line is updated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// How long the worker may take to join before the quickstart prints what it is waiting for.
const SLOW_START_THRESHOLD: Duration = Duration::from_secs(3);

/// Number of bytes at the end of a file that are searched for its last line.
const TAIL_BYTES: u64 = 4096;

/// Maximum time for the worker to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// `bin/quickstart` sets this variable, because its build has neither optimization nor debug assertions.
const IS_UNOPTIMIZED: bool = cfg!(debug_assertions) || option_env!("CONNECT_NODE_DEMO_BUILD").is_some();

/// Printed before the copy's duration, which would otherwise be taken for the product's speed.
const UNOPTIMIZED_NOTICE: &str = "This build is not optimized, so do not use it for measurements or in production.\n\
                                  `bin/quickstart --release` makes an optimized build.\n\n";

/// Options of the quickstart.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Use this Kafka cluster instead of storing topics in the quickstart directory. Also accepted as
    /// --bootstrap-servers.
    #[arg(long, alias = "bootstrap-servers", value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// Directory for the sample files. It also holds the topics unless --bootstrap-server is given. A later run resumes
    /// from it, even after a crash. Plugins are loaded from its subdirectory `plugins`, if that exists.
    #[arg(long, visible_alias = "dir", value_name = "DIR", default_value = DEFAULT_DIRECTORY)]
    directory: PathBuf,
    /// Port of the REST API on the loopback interface.
    #[arg(long, default_value_t = 8083)]
    port: u16,
    /// Number of lines to write when creating the sample file.
    #[arg(long, default_value_t = 100_000)]
    lines: u64,
    /// Exit once all lines have been copied, instead of following the file.
    #[arg(long)]
    once: bool,
}

/// Runs until SIGINT or SIGTERM or, with `--once`, until all lines have been copied. `program` is the program name to
/// show in the output.
pub fn run(arguments: Arguments, program: &str, registry: Registry) -> Result<()> {
    fs::create_dir_all(&arguments.directory)
        .with_context(|| format!("cannot create {}; choose another --directory", arguments.directory.display()))?;
    let directory = arguments.directory.canonicalize()?;
    let data = directory.join(DATA_DIRECTORY);
    let DemoFiles { input, output } = DemoFiles::first(&directory);
    // Reject a directory whose output file was not created by an earlier quickstart.
    ensure!(
        arguments.bootstrap_server.is_some() || data.exists() || input.exists() || !output.exists(),
        "{} exists but was not created by a quickstart, since {} is missing; move it or choose another --directory",
        output.display(),
        input.display()
    );
    let existing = files::existing_files(&directory)?;
    let embedded = format!("embedded:{}", data.display());
    let servers = arguments.bootstrap_server.as_deref().unwrap_or(&embedded);
    let node = Node::start(worker_config(servers, arguments.port, &directory)?, registry)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(async {
        let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        tokio::select! {
            outcome = run_demo(&arguments, program, &node, &directory, &existing) => outcome,
            _ = terminate.recv() => print_cleanup_hint(&arguments, &directory),
            _ = interrupt.recv() => print_cleanup_hint(&arguments, &directory),
        }
    });
    node.shut_down();
    node.run_until_signal()?;
    outcome
}

/// Runs the demo on a started worker. `existing` holds the files that were in the directory before the worker started.
async fn run_demo(
    arguments: &Arguments,
    program: &str,
    node: &Node,
    directory: &Path,
    existing: &BTreeSet<PathBuf>,
) -> Result<()> {
    wait_until_ready(node).await?;
    let files = find_files(node.service(), directory, existing).await?;
    if !files.input.exists() {
        write_sample(&files.input, arguments.lines)
            .with_context(|| format!("cannot write {}", files.input.display()))?;
    }
    // Create the output file now rather than leaving it to the sink, so that it also exists after an interrupted start.
    let output = OpenOptions::new().create(true).append(true).open(&files.output);
    output.with_context(|| format!("cannot write {}", files.output.display()))?;
    start_connector(node.service(), SOURCE, source_config(&files)).await?;
    start_connector(node.service(), SINK, sink_config(&files)).await?;

    print_intro(program, arguments, node, &files)?;
    if IS_UNOPTIMIZED {
        write_stdout(UNOPTIMIZED_NOTICE)?;
    }

    if !arguments.once {
        for (name, config) in shop::connectors(directory) {
            start_connector(node.service(), name, config).await?;
        }
    }
    show_progress(node, &files, arguments.once).await
}

/// Returns the location of the quickstart data in the current directory, if there is any.
pub(super) fn existing_data() -> Option<PathBuf> {
    let data = Path::new(DEFAULT_DIRECTORY).join(DATA_DIRECTORY);
    data.exists().then_some(data)
}

/// Returns the worker configuration for the quickstart data in the current directory, or `None` if there is none.
pub fn existing_worker_config() -> Result<Option<WorkerConfig>> {
    let directory = Path::new(DEFAULT_DIRECTORY);
    existing_data().map(|data| worker_config(&format!("embedded:{}", data.display()), 0, directory)).transpose()
}

fn worker_config(servers: &str, port: u16, directory: &Path) -> Result<WorkerConfig> {
    let listener = format!("http://127.0.0.1:{port}");
    let mut props = BTreeMap::new();
    for (name, value) in [
        ("bootstrap.servers", servers),
        ("listeners", &listener),
        // Enable the Host header check. The quickstart has no password, so a web page in a local browser could
        // otherwise reach its REST API through DNS rebinding.
        ("rest.allowed.hosts", "localhost"),
        ("group.id", GROUP),
        ("config.storage.topic", &format!("{GROUP}-configs")),
        ("offset.storage.topic", &format!("{GROUP}-offsets")),
        ("status.storage.topic", &format!("{GROUP}-status")),
        ("config.storage.replication.factor", "-1"),
        ("offset.storage.replication.factor", "-1"),
        ("status.storage.replication.factor", "-1"),
        ("offset.storage.partitions", "5"),
        ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("offset.flush.interval.ms", "1000"),
    ] {
        props.insert(name.to_owned(), value.to_owned());
    }

    let plugins = directory.join("plugins");
    if plugins.is_dir() {
        props.insert("plugin.path".to_owned(), plugins.display().to_string());
    }
    Ok(WorkerConfig::from_props(props)?)
}

fn write_sample(path: &Path, lines: u64) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    for number in 1..=lines {
        writeln!(file, "line {number:07} of the quickstart: this text goes through a Kafka topic into another file")?;
    }
    file.flush()
}

/// Returns the files of the previous run if this cluster's connectors use them, otherwise fresh ones.
async fn find_files(service: &ConnectService, directory: &Path, existing: &BTreeSet<PathBuf>) -> Result<DemoFiles> {
    let (source, sink) = (find_connector(service, SOURCE).await?, find_connector(service, SINK).await?);
    let is_new = source.is_none();
    if let Some(files) =
        DemoFiles::from_previous_run(existing, source.and_then(configured_file), sink.and_then(configured_file))
    {
        return Ok(files);
    }
    if is_new {
        // The source's offsets show which files the cluster has already read. A deleted connector leaves its offsets
        // behind, but they can only be queried while the connector exists, so create it in the stopped state.
        let (config, initial_state) = (source_config(&DemoFiles::first(directory)), Some(TargetState::Stopped));
        let created = service.create_connector(SOURCE.to_owned(), config, initial_state).await;
        created.with_context(|| format!("cannot create connector {SOURCE}"))?;
    }
    let offsets = service.offsets(SOURCE.to_owned()).await;
    let offsets = offsets.with_context(|| format!("cannot read the offsets of {SOURCE}"))?.offsets;
    let file = |partition: &str| {
        let partition: Value = serde_json::from_str(partition).ok()?;
        partition["filename"].as_str().map(PathBuf::from)
    };
    let already_read: BTreeSet<PathBuf> = offsets.iter().filter_map(|offset| file(offset.partition.get())).collect();
    Ok(DemoFiles::fresh(directory, &already_read))
}

/// Returns a connector's info, or `None` if it does not exist.
async fn find_connector(service: &ConnectService, name: &str) -> Result<Option<ConnectorInfo>> {
    match service.connector_info(name.to_owned()).await {
        Ok(connector) => Ok(Some(connector)),
        Err(HerderError::NotFound(_)) => Ok(None),
        Err(error) => bail!(error),
    }
}

fn configured_file(connector: ConnectorInfo) -> Option<PathBuf> {
    connector.config.get("file").map(PathBuf::from)
}

type Config = BTreeMap<String, Option<String>>;

fn config(settings: &[(&str, &str)]) -> Config {
    settings.iter().map(|&(setting, value)| (setting.to_owned(), Some(value.to_owned()))).collect()
}

fn source_config(files: &DemoFiles) -> Config {
    config(&[
        ("name", SOURCE),
        ("connector.class", "FileStreamSource"),
        ("tasks.max", "1"),
        ("file", &files.input.display().to_string()),
        ("topic", TOPIC),
    ])
}

fn sink_config(files: &DemoFiles) -> Config {
    config(&[
        ("name", SINK),
        ("connector.class", "FileStreamSink"),
        ("tasks.max", "1"),
        ("file", &files.output.display().to_string()),
        ("topics", TOPIC),
    ])
}

/// Starts a connector. An existing one keeps its configuration, and so the user's edits, if it uses the right file.
async fn start_connector(service: &ConnectService, name: &str, config: Config) -> Result<()> {
    let file = config.get("file").cloned().flatten().map(PathBuf::from);
    if find_connector(service, name).await?.is_none_or(|existing| configured_file(existing) != file) {
        let put = service.put_config(name.to_owned(), config, Precondition::default());
        put.await.with_context(|| format!("cannot create connector {name}"))?;
    }
    // The connector may have been left paused in the previous run.
    let resume = service.set_target_state(name.to_owned(), TargetState::Started);
    resume.await.with_context(|| format!("cannot start connector {name}"))
}

async fn wait_until_ready(node: &Node) -> Result<()> {
    let started_at = Instant::now();
    let mut printed_reason = false;
    while node.is_running() {
        match node.service().health().await {
            Ok(_) => return Ok(()),
            Err(HerderError::Unavailable(reason)) if started_at.elapsed() < START_TIMEOUT => {
                if started_at.elapsed() > SLOW_START_THRESHOLD && !printed_reason {
                    eprintln!("{reason}; still trying ...");
                    printed_reason = true;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Err(error) => bail!(error),
        }
    }
    // The caller reports the cause when it waits for the node to exit.
    bail!("the worker stopped before it was ready")
}

/// Prints the locations of the files and topic, and some commands to try.
fn print_intro(program: &str, arguments: &Arguments, node: &Node, files: &DemoFiles) -> Result<()> {
    let location = match &arguments.bootstrap_server {
        Some(servers) => format!("Kafka at {servers}"),
        None => {
            format!(
                "{} (pass --bootstrap-server HOST:PORT to use Kafka)",
                arguments.directory.join(DATA_DIRECTORY).display()
            )
        }
    };
    let (input, output) = (quoted(&files.input), quoted(&files.output));
    let url = node.url().trim_end_matches('/');
    let web_ui = match WebUi::is_embedded() && !arguments.once {
        true => format!("Open {url}/ui/ to watch the connectors and their records.\n\n"),
        false => String::new(),
    };
    write_stdout(&format!(
        "{program} is running. The topic {TOPIC} is stored in {location}.\n\n  {}  ->  {TOPIC}  ->  {}\n\n{web_ui}Try \
         in another terminal:\n  echo 'a new line' >> {input}; sleep 2; tail -n 1 {output}\n  curl -s \
         {url}/connectors/{SOURCE}/status\n  curl -s -X PUT {url}/connectors/{SINK}/pause\n  curl -s -X PUT \
         {url}/connectors/{SINK}/resume\n  curl -s {url}/metrics | grep record_write_total\n\nPress Ctrl-C to \
         stop.\n\n",
        files.input.display(),
        files.output.display(),
    ))
}

/// Prints, on exit, which data remains and how to remove it.
fn print_cleanup_hint(arguments: &Arguments, directory: &Path) -> Result<()> {
    // Start a new line so that the progress line is not overwritten.
    let newline = if io::stdout().is_terminal() { "\n" } else { "" };
    let location = directory.display();
    let files: Vec<String> = files::to_remove(directory).iter().map(|path| quoted(path)).collect();
    let mut text = match &arguments.bootstrap_server {
        None => format!("{newline}All data is in {location}."),
        Some(servers) => format!("{newline}The files are in {location} and the topics are in Kafka at {servers}."),
    };
    text.push_str(&format!(" The next run resumes from there. To remove everything:\n  rm -r {}\n", files.join(" ")));
    if let Some(servers) = &arguments.bootstrap_server {
        let topics = format!("{TOPIC}|{}.*|{GROUP}-.*", shop::TOPIC);
        text.push_str(&format!("  kafka-topics.sh --bootstrap-server {servers} --delete --topic '{topics}'\n"));
    }
    write_stdout(&text)
}

/// Writes to standard output, returning an error instead of panicking if it is closed.
fn write_stdout(text: &str) -> Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

/// Shows the number of lines copied until the worker stops or, with `once`, until all lines are copied.
async fn show_progress(node: &Node, files: &DemoFiles, once: bool) -> Result<()> {
    let (mut input_counter, mut output_counter) = (LineCounter::new(&files.input), LineCounter::new(&files.output));
    let is_terminal = io::stdout().is_terminal();
    let started_at = Instant::now();
    let mut last_counts = None;
    while node.is_running() {
        // Count the output first. Otherwise a line copied in between would be counted only in the output.
        let lines_out = output_counter.count()?;
        let lines_in = input_counter.count()?;
        // After a crash some lines are written twice, so the counts alone do not show that the copy is complete.
        let done = lines_out >= lines_in && (lines_in == 0 || last_line(&files.input)? == last_line(&files.output)?);
        if last_counts != Some((lines_in, lines_out)) && (is_terminal || done) {
            let seconds = started_at.elapsed().as_secs_f64();
            write_stdout(&match is_terminal {
                // Return the cursor to the start of the line, so that a log message overwrites the progress line.
                true => format!("\r\x1b[K{}\r", screen::progress(lines_in, lines_out, seconds, screen::columns())),
                false => format!("{}\n", screen::counts(lines_in, lines_out, seconds)),
            })?;
            last_counts = Some((lines_in, lines_out));
        }
        if once && done {
            break;
        }
        tokio::time::sleep(PROGRESS_INTERVAL).await;
    }
    if is_terminal { write_stdout("\n") } else { Ok(()) }
}

/// Returns the last line of a file, limited to its last `TAIL_BYTES` bytes.
fn last_line(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
    let mut tail = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut tail)?;
    let tail = tail.strip_suffix(b"\n").unwrap_or(&tail);
    Ok(tail.rsplit(|byte| *byte == b'\n').next().unwrap_or_default().to_vec())
}

/// Counts the lines of a growing file, reading each byte only once.
struct LineCounter {
    path: PathBuf,
    position: u64,
    lines: u64,
    buffer: Vec<u8>,
}

impl LineCounter {
    fn new(path: &Path) -> Self {
        LineCounter { path: path.to_owned(), position: 0, lines: 0, buffer: vec![0; 256 * 1024] }
    }

    fn count(&mut self) -> io::Result<u64> {
        let mut file = match OpenOptions::new().read(true).open(&self.path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(self.lines),
            Err(error) => return Err(error),
        };
        file.seek(SeekFrom::Start(self.position))?;
        loop {
            let length = file.read(&mut self.buffer)?;
            if length == 0 {
                return Ok(self.lines);
            }
            self.position += length as u64;
            self.lines += memchr::memchr_iter(b'\n', &self.buffer[..length]).count() as u64;
        }
    }
}
