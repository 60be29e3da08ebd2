//! Provides the program's entry point, which parses the command line and dispatches to the subcommands. It is used by
//! `main` and by programs with their own plugins.

mod help;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::thread;

use anyhow::{Context, Result};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use connect_api::Props;
use futures_util::FutureExt;
use tokio::signal::unix::{SignalKind, signal};

use crate::allocator;
use crate::cli::dlq;
use crate::cli::doctor;
use crate::cli::evict;
use crate::cli::hand_back;
#[cfg(feature = "mirror")]
use crate::cli::mirror;
use crate::cli::plugins;
use crate::cli::quickstart;
use crate::cli::standalone;
use crate::cli::topics;
use crate::cli::transform;
use crate::logging;
use crate::logins;
use crate::node::{AdminListenerError, ListenError, Node, Signals};
use crate::open_files;
use crate::plugins::{Registry, enable_java_config_providers};
use crate::runtime::clients;
use connect_backend::{Backend, BackendError, ClientSettings};
#[cfg(feature = "mirror")]
use connect_commands::{Console, migration};
use connect_config::client_settings::login::LOGIN_SETTING;
use connect_config::client_settings::{ClientKind, client_settings};
use connect_config::providers::{Providers, hide};
use connect_config::worker::JavaConfig;
use connect_config::{WorkerConfig, environment, jaas_file, settings_file, text};

/// Error context for an invalid worker configuration.
const INVALID_WORKER_CONFIG: &str = "invalid worker configuration";

/// Error context for an invalid worker configuration in a command that does not start a worker.
const INVALID_GROUP_CONFIG: &str =
    "this command needs the configuration of the group's workers, but this is not a valid worker configuration";

/// How error messages refer to the setting that selects a worker's port.
pub(super) const LISTENERS_SETTING: &str = "the `listeners` setting";

/// The PID of a container's init process. Linux does not terminate that process on a signal that it has no handler for.
const INIT_PID: u32 = 1;

/// The end of the help text and of the man page.
const EXIT_CODES: &str = "Exit codes: 0 success, 1 failure, 2 wrong usage, 3 problems or differences found.";

/// A Kafka Connect worker with no rebalances. It needs no JVM unless you run Java plugins.
#[derive(Parser)]
#[command(after_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a demo that copies lines from a file through a topic into another file. No Kafka needed.
    Quickstart(quickstart::Arguments),
    /// Run a worker in a group, with connectors and offsets stored in Kafka topics.
    Distributed {
        /// Worker configuration, like Kafka Connect's connect-distributed.properties.
        ///
        /// Environment variables such as CONNECT_BOOTSTRAP_SERVERS override the file. Without a file, all settings come
        /// from the environment.
        worker_properties: Option<PathBuf>,
        /// Connector files. They are ignored, as in Kafka Connect.
        #[arg(hide = true)]
        connectors: Vec<PathBuf>,
    },
    /// Run a single worker with connectors defined in files.
    Standalone {
        /// Worker configuration, like Kafka Connect's connect-standalone.properties. Environment variables such as
        /// CONNECT_LISTENERS override the file.
        worker_properties: PathBuf,
        /// Connector configurations, one per file: properties, a .yaml file, or JSON as for POST /connectors.
        connectors: Vec<PathBuf>,
    },
    /// Copy topics between Kafka clusters, like Kafka's connect-mirror-maker.sh and with the same file. No Java needed.
    #[cfg(feature = "mirror")]
    Mirror(mirror::Arguments),
    /// Show whether a mirror has copied its topics, and where the consumer groups are in both clusters. Exits with 3 if
    /// there is a problem.
    #[cfg(feature = "mirror")]
    MirrorStatus(migration::Arguments),
    /// Move consumer groups to a mirror's target cluster. Commits their offsets there and exits with 0 only if that is
    /// safe.
    #[cfg(feature = "mirror")]
    Cutover(migration::CutOverArguments),
    #[command(flatten)]
    Operate(connect_commands::Command),
    /// Check a running cluster, a worker configuration before its first start, or a migration from Java workers.
    /// Changes nothing, and exits with 3 if a check fails.
    Doctor(doctor::Arguments),
    /// List all plugins, including Java plugins, and explain why any cannot run. With a URL or a context, list
    /// those of a running worker.
    Plugins(plugins::Arguments),
    /// Apply a connector's transformations to JSON lines from standard input. No Kafka needed.
    Transform(transform::Arguments),
    /// List, read, write and manage topics in Kafka or in an embedded store (a local directory used instead of
    /// Kafka).
    Topics(topics::Arguments),
    /// Inspect dead letter queues and replay their records to sink connectors.
    Dlq(dlq::Arguments),
    /// Evict a stuck or unreachable worker from its group. It rejoins if it is still alive.
    Evict(evict::Arguments),
    /// Hand the internal topics back to Java workers after all connect-node workers have stopped. This does not stop a
    /// worker.
    ///
    /// Remove the records that dead workers left in the config topic. If a key's latest record was aborted, write its
    /// last committed value again. Restore expired sink offsets from connect-node's backup. Fails if any worker is
    /// still alive.
    HandBack {
        /// The configuration file that the workers used.
        worker_properties: Option<PathBuf>,
    },
    /// Run the deterministic cluster simulation with fault injection. No Kafka needed.
    Simulate(connect_simulation::SimulateArgs),
}

impl Command {
    /// Returns whether the command runs a worker and handles signals itself.
    fn handles_signals(&self) -> bool {
        match self {
            Command::Distributed { .. } | Command::Standalone { .. } | Command::Quickstart(_) => true,
            #[cfg(feature = "mirror")]
            Command::Mirror(arguments) => !arguments.hand_back,
            Command::Dlq(arguments) => arguments.starts_worker(),
            _ => false,
        }
    }
}

/// The complete connect-node command line, under your own name and with your own plugins. See `examples/own-worker` for
/// a full `main`.
pub struct Program {
    name: &'static str,
    version: &'static str,
    registry: Registry,
}

impl Program {
    /// Creates a program with the built-in plugins. The name and version appear in `--version` and in error messages.
    pub fn new(name: &'static str, version: &'static str) -> Self {
        Program { name, version, registry: Registry::built_in() }
    }

    /// Replaces the program's plugins with exactly those in `registry`.
    #[must_use]
    pub fn registry(self, registry: Registry) -> Self {
        Program { registry, ..self }
    }

    /// Parses the process's command line and runs the subcommand. Call this first in `main`, because it initializes
    /// logging and starts threads.
    pub fn run(self) -> ExitCode {
        // SAFETY: this is the first call in `main`, so there are no other threads.
        unsafe { logins::apply_kerberos_config_property() };
        connect_failpoints::init();
        open_files::raise_limit();
        enable_java_config_providers();
        allocator::keep_memory_between_batches();
        // See `Node::start_with`. Commands such as `doctor` also exit while their threads run.
        openssl::init();

        let command = Arguments::command().name(self.name).version(self.version);
        let matches = help::with_grouped_subcommands(command).try_get_matches().unwrap_or_else(|error| {
            let first_word = std::env::args_os().nth(1).unwrap_or_default();
            connect_commands::with_suggestion(error, &first_word.to_string_lossy()).exit()
        });
        let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());

        let name = self.name;
        match self.execute(arguments.command) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                let message = format!("{name}: {}", hide(&open_files::with_open_files_hint(&format!("{error:#}"))));
                connect_commands::report(&error, &message)
            }
        }
    }

    fn execute(self, command: Command) -> Result<()> {
        let filter = std::env::var(logging::FILTER_VARIABLE).ok();
        if !command.handles_signals() && std::process::id() == INIT_PID {
            exit_on_signals()?;
        }
        match command {
            Command::Distributed { worker_properties, connectors } => {
                logging::init_for_worker(filter.as_deref())?;
                warn_ignored_connector_files(&connectors);
                self.run_distributed(worker_properties.as_deref())
            }
            Command::Standalone { worker_properties, connectors } => {
                logging::init_for_worker(filter.as_deref())?;
                self.run_standalone(&worker_properties, &connectors)
            }
            #[cfg(feature = "mirror")]
            Command::Mirror(arguments) => self.run_mirror(&arguments, filter.as_deref()),
            #[cfg(feature = "mirror")]
            Command::MirrorStatus(arguments) => {
                // The output names the clusters that fail, so the clients need not log that too.
                logging::init(filter.as_deref().or(Some("off")))?;
                let open_file = |path: &Path, flow: Option<&str>| mirror::open_flow(path, flow, &self.registry);
                migration::run_status(&arguments, &open_file, &Console::stdio())
            }
            #[cfg(feature = "mirror")]
            Command::Cutover(arguments) => {
                logging::init(filter.as_deref().or(Some("off")))?;
                let open_file = |path: &Path, flow: Option<&str>| mirror::open_flow(path, flow, &self.registry);
                migration::run_cut_over(&arguments, &open_file, &Console::stdio())
            }
            Command::HandBack { worker_properties } => {
                logging::init(filter.as_deref().or(Some("warn")))?;
                let config = read_group_config(worker_properties.as_deref())?;
                let backend = open_worker_backend(&config)?;
                let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
                let mut report = |message: String| print_line(&message);
                // Boxed so that the binary does not contain a copy of this future for each tokio scheduler.
                runtime.block_on(hand_back::hand_back(backend, &config, &mut report).boxed_local())
            }
            Command::Evict(arguments) => {
                logging::init(filter.as_deref().or(Some("warn")))?;
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                print_line(&runtime.block_on(evict::run(&arguments))?);
                Ok(())
            }
            Command::Quickstart(arguments) => {
                // Log only warnings, so that the quickstart's own output stands out.
                logging::init(filter.as_deref().or(Some("warn")))?;
                let result = quickstart::run(arguments, self.name, self.registry);
                ignore_broken_pipe(result).map_err(|error| add_listen_hint(error, "--port"))
            }
            Command::Doctor(arguments) => {
                // The report has the warnings that a starting worker would log.
                logging::init(filter.as_deref().or(Some("off")))?;
                doctor::run(self.registry, &arguments)
            }
            Command::Plugins(arguments) => {
                logging::init(filter.as_deref().or(Some("warn")))?;
                ignore_broken_pipe(plugins::run(&self.registry, &arguments))
            }
            Command::Transform(arguments) => {
                logging::init(filter.as_deref().or(Some("warn")))?;
                ignore_broken_pipe(transform::run(self.registry, &arguments))
            }
            Command::Topics(arguments) => {
                logging::init(filter.as_deref().or(Some("warn")))?;
                ignore_broken_pipe(run_topics(arguments))
            }
            Command::Dlq(arguments) => {
                logging::init(filter.as_deref().or(Some("warn")))?;
                ignore_broken_pipe(run_dlq(&arguments, self.registry))
            }
            Command::Simulate(arguments) => connect_simulation::run(&arguments),
            Command::Operate(command) => command.run(&|| Arguments::command().name(self.name).version(self.version)),
        }
    }

    fn run_distributed(self, worker_properties: Option<&Path>) -> Result<()> {
        let config = read_config(worker_properties)?;
        self.log_startup(&config.bootstrap_servers, Some(&config.group_id), worker_properties);
        let mut signals = Signals::install()?;
        let started = signals.guard_startup(|| Node::start(config, self.registry));
        let node = started.map_err(|error| add_listen_hint(error, LISTENERS_SETTING))?;
        tracing::info!(url = node.url(), "REST API is listening");
        signals.run(node)
    }

    fn run_standalone(self, worker_properties: &Path, connectors: &[PathBuf]) -> Result<()> {
        let config = standalone::settings(worker_properties)?;
        self.log_startup(&config.worker.bootstrap_servers, None, Some(worker_properties));
        let mut signals = Signals::install()?;
        let started = signals.guard_startup(|| standalone::start(config, connectors, self.registry));
        let (node, connectors) = started.map_err(|error| add_listen_hint(error, LISTENERS_SETTING))?;
        let result = signals.run(node);
        // If a connector could not be created, that is why the worker stopped, so report it first.
        connectors.outcome().and(result)
    }

    #[cfg(feature = "mirror")]
    fn run_mirror(self, arguments: &mirror::Arguments, filter: Option<&str>) -> Result<()> {
        if arguments.hand_back {
            logging::init(filter.or(Some("warn")))?;
            return mirror::hand_back(arguments, &self.registry);
        }
        logging::init_for_worker(filter)?;
        let settings = arguments.mm2_properties.display();
        tracing::info!(version = self.version, %settings, "starting {}", self.name);
        mirror::run(arguments, &self.registry)
    }

    /// Logs the version and the main settings at startup.
    fn log_startup(&self, bootstrap_servers: &str, group: Option<&str>, config_file: Option<&Path>) {
        let settings = config_file.map_or("the environment".into(), Path::to_string_lossy);
        tracing::info!(
            version = self.version,
            bootstrap_servers,
            group,
            settings = &*settings,
            "starting {}",
            self.name
        );
    }
}

/// Warns that a distributed worker ignores connector files. Kafka Connect ignores them silently.
fn warn_ignored_connector_files(connectors: &[PathBuf]) {
    for file in connectors {
        tracing::warn!(file = %file.display(), "ignoring connector file: in distributed mode, create connectors \
                                                through the REST API");
    }
}

/// Installs handlers that exit immediately on SIGTERM or SIGINT, with the conventional exit code of 128 plus the signal
/// number.
fn exit_on_signals() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let entered = runtime.enter();
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    drop(entered);
    thread::spawn(move || {
        let signal = runtime.block_on(async {
            tokio::select! {
                _ = terminate.recv() => SignalKind::terminate(),
                _ = interrupt.recv() => SignalKind::interrupt(),
            }
        });
        std::process::exit(128 + signal.as_raw_value());
    });
    Ok(())
}

/// Adds a remedy to an error from binding the REST listener. `setting` names the option that selects the port.
pub(super) fn add_listen_hint(error: anyhow::Error, setting: &str) -> anyhow::Error {
    // Errors for other listeners already name their own settings.
    if !error.is::<ListenError>() || error.is::<AdminListenerError>() {
        return error;
    }
    let cause = error.chain().find_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind);
    let remedy = match cause {
        Some(io::ErrorKind::AddrInUse) => {
            format!("the port is in use, perhaps by another worker; stop that process or choose a port with {setting}")
        }
        Some(io::ErrorKind::PermissionDenied) => {
            format!("ports below 1024 require root privileges; choose another port with {setting}")
        }
        Some(io::ErrorKind::AddrNotAvailable) => {
            "no network interface on this machine has this address; omit the host, as in listeners=http://:8083, \
             and put it in rest.advertised.host.name instead"
                .to_owned()
        }
        _ => return error,
    };
    error.context(remedy)
}

/// Opens a worker's backend for a command that does not start a worker.
pub(super) fn open_worker_backend(config: &WorkerConfig) -> Result<Arc<dyn Backend>> {
    logins::enable_for_worker(config)?;
    Ok(connect_backend::open(&config.bootstrap_servers, &clients::connection_settings(config)?)?)
}

fn run_dlq(arguments: &dlq::Arguments, registry: Registry) -> Result<()> {
    if dlq::try_run_remote(arguments)? {
        return Ok(());
    }
    let config = read_config_or_quickstart(arguments.worker_properties())?;
    dlq::ensure_store_exists(&config)?;
    let backend = open_worker_backend(&config).map_err(add_url_hint)?;
    dlq::run(backend, config, registry, arguments)
}

/// Adds a remedy to the error for an embedded store that a worker is using.
fn add_url_hint(error: anyhow::Error) -> anyhow::Error {
    if !matches!(error.downcast_ref(), Some(BackendError::DirectoryLocked(_))) {
        return error;
    }
    anyhow::anyhow!("{error}. To work through a running worker, add --url, as in --url localhost:8083")
}

/// Runs `topics`. The names of a worker's internal topics are taken from both the `--command-config` file and the
/// environment.
fn run_topics(mut arguments: topics::Arguments) -> Result<()> {
    if arguments.is_remote()? {
        return topics::run_remote(&arguments.connection.client()?, &arguments);
    }
    let worker_props = topics_environment(&environment::variables(), quickstart::existing_worker_config()?.is_some());
    let (settings, props) = topics_client_settings(&mut arguments, &worker_props)?;
    arguments.check()?;
    if settings.contains_key(LOGIN_SETTING) {
        logins::enable(JavaConfig::load(arguments.command_config.as_deref(), &environment::variables())?.0);
    }
    let backend = connect_backend::open(arguments.servers(), &settings).map_err(|error| add_url_hint(error.into()))?;
    let mut internal_topics = topics::internal_topics_in(&props);
    internal_topics.extend(topics::internal_topics_in(&worker_props));
    topics::run(backend, &arguments, &internal_topics)
}

/// Returns the worker settings in the environment. Other programs use Debezium's variable names too, so they do not
/// select the brokers where a quickstart has its data.
fn topics_environment(variables: &BTreeMap<String, String>, has_quickstart: bool) -> Props {
    let prefixed = environment::worker_settings(variables);
    if has_quickstart && !prefixed.contains_key("bootstrap.servers") {
        return prefixed;
    }
    environment::settings_without_file(variables)
}

/// Returns the Kafka client settings for `topics`, and the properties that they came from. Also fills in the brokers,
/// from the first source that names any: the options, the `--command-config` file, or the environment. Credentials from
/// the environment are only sent to the brokers that the environment names.
fn topics_client_settings(arguments: &mut topics::Arguments, worker_props: &Props) -> Result<(ClientSettings, Props)> {
    let (settings, props) = match arguments.command_config.as_deref() {
        Some(file) => read_client_settings(file)?,
        None if arguments.has_servers() || !worker_props.contains_key("bootstrap.servers") => Default::default(),
        None => resolve_client_settings(worker_props.clone()).context("invalid settings in the environment")?,
    };
    arguments.default_servers_from(&props);
    arguments.default_servers_from(worker_props);
    Ok((settings, props))
}

/// Treats a closed output pipe as success. This happens when the output is piped to `head`, for example.
fn ignore_broken_pipe(outcome: Result<()>) -> Result<()> {
    let is_broken_pipe = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
    outcome.or_else(|error| if error.downcast_ref().is_some_and(is_broken_pipe) { Ok(()) } else { Err(error) })
}

/// Prints a message about a completed action. Write errors are ignored, because the action has happened even if the
/// pipe is closed.
pub(super) fn print_line(message: &str) {
    drop(writeln!(io::stdout(), "{message}"));
}

/// Reads a client or worker configuration file, and returns the Kafka client settings and all properties.
fn read_client_settings(path: &Path) -> Result<(ClientSettings, Props)> {
    let invalid_settings = || format!("invalid settings in {}", path.display());
    let parsed = text::read(path).and_then(|content| settings_file::parse(&content));
    let parsed = parsed.map_err(anyhow::Error::msg).with_context(invalid_settings)?;
    for warning in &parsed.warnings {
        tracing::warn!(file = %path.display(), "{warning}");
    }
    resolve_client_settings(parsed.props).with_context(invalid_settings)
}

/// Resolves config provider references, and returns the Kafka client settings and all properties.
fn resolve_client_settings(mut props: Props) -> Result<(ClientSettings, Props)> {
    let variables = environment::variables();
    // Only create the providers if they are needed, so that an unusable but unused provider is not an error.
    if props.values().any(|value| value.contains("${")) {
        props = Providers::new(&props, &variables)?.resolve_at_startup(&props)?.into_settings();
    }
    let props = jaas_file::with_jaas_credentials(props, &variables)?;
    let client = client_settings(ClientKind::Admin, &props)?;
    Ok((client.settings, props))
}

fn read_config(worker_properties: Option<&Path>) -> Result<WorkerConfig> {
    WorkerConfig::load(worker_properties, &environment::variables()).context(INVALID_WORKER_CONFIG)
}

/// Loads the worker configuration for a command that does not start a worker.
fn read_group_config(worker_properties: Option<&Path>) -> Result<WorkerConfig> {
    WorkerConfig::load(worker_properties, &environment::variables()).context(INVALID_GROUP_CONFIG)
}

/// Loads the worker configuration. If none is given, uses the quickstart's data in the current directory.
fn read_config_or_quickstart(worker_properties: Option<&Path>) -> Result<WorkerConfig> {
    if worker_properties.is_some() || std::env::var_os("CONNECT_BOOTSTRAP_SERVERS").is_some() {
        return read_group_config(worker_properties);
    }
    let quickstart = quickstart::existing_worker_config()?;
    // The name in Debezium's image. Other programs use it too, so the quickstart's data takes precedence.
    if quickstart.is_none() && std::env::var_os("BOOTSTRAP_SERVERS").is_some() {
        return read_group_config(None);
    }
    quickstart.context(
        "no worker configuration given, and no quickstart data found in connect-node-quickstart/data; pass the \
         configuration file of the group's workers, as in `dlq list worker.properties`",
    )
}

#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distributed_accepts_connector_files() {
        let arguments = Arguments::try_parse_from(["connect-node", "distributed", "a.properties", "b.json"]);
        let command = arguments.unwrap_or_else(|error| panic!("{error}")).command;
        let Command::Distributed { worker_properties, connectors } = command else {
            panic!("expected the distributed command")
        };
        assert_eq!(worker_properties, Some(PathBuf::from("a.properties")));
        assert_eq!(connectors, [PathBuf::from("b.json")]);
    }

    #[test]
    fn hand_back_needs_a_flag_only_as_leave() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' ')).map(|arguments| arguments.command);

        assert!(matches!(parse("connect-node hand-back a"), Ok(Command::HandBack { worker_properties: Some(_) })));
    }

    #[test]
    fn command_config_provides_client_credentials() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
        let login = format!(r#"sasl.jaas.config={module} required username="me" password="secret";"#);
        // The file may also contain worker settings.
        let lines = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", &login, "listeners=http://:8083"];
        std::fs::write(file.path(), lines.join("\n")).unwrap();
        let (settings, _) = read_client_settings(file.path()).unwrap();
        assert_eq!((&*settings["security.protocol"], &*settings["sasl.username"]), ("sasl_plaintext", "me"));
        std::fs::write(file.path(), "security.protocol=TLS").unwrap();
        let error = format!("{:#}", read_client_settings(file.path()).unwrap_err());
        assert!(error.contains(&file.path().display().to_string()) && error.contains("security.protocol"), "{error}");
    }

    #[test]
    fn topics_defaults_to_worker_settings_from_environment() {
        let worker_props = connect_api::testing::props([("bootstrap.servers", "a:1"), ("security.protocol", "SSL")]);
        for (options, servers, has_credentials) in
            [(&[][..], "a:1", true), (&["--bootstrap-servers", "b:1"][..], "b:1", false)]
        {
            let words = [&["connect-node", "topics", "ls"][..], options].concat();
            let command = Arguments::try_parse_from(words).unwrap_or_else(|error| panic!("{error}")).command;
            let Command::Topics(mut arguments) = command else { panic!("expected the topics command") };
            let (settings, _) = topics_client_settings(&mut arguments, &worker_props).unwrap();
            assert_eq!((arguments.servers(), settings.contains_key("security.protocol")), (servers, has_credentials));
        }
    }

    #[test]
    fn topics_understands_debezium_variables_unless_there_is_a_quickstart() {
        let variables = connect_api::testing::props([("BOOTSTRAP_SERVERS", "a:1"), ("CONFIG_STORAGE_TOPIC", "c")]);
        let settings = topics_environment(&variables, false);
        assert_eq!((&*settings["bootstrap.servers"], &*settings["config.storage.topic"]), ("a:1", "c"));
        assert!(topics_environment(&variables, true).is_empty());
    }

    #[test]
    fn invalid_group_config_error_explains_required_settings() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "bootstrap.servers=a:1").unwrap();
        let error = format!("{:#}", read_config_or_quickstart(Some(file.path())).unwrap_err());
        assert!(error.starts_with(INVALID_GROUP_CONFIG) && error.contains("key.converter"), "{error}");
    }

    #[test]
    fn client_credentials_can_come_from_config_provider() {
        let (file, secrets) = (tempfile::NamedTempFile::new().unwrap(), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(secrets.path(), "key=hunter2-of-a-client\n").unwrap();
        let secrets_path = secrets.path().display();
        let class = "org.apache.kafka.common.config.provider.FileConfigProvider";
        let lines = [
            "security.protocol=SSL".to_owned(),
            format!("ssl.key.password=${{file:{secrets_path}:key}}"),
            "config.providers=file".to_owned(),
            format!("config.providers.file.class={class}"),
            format!("config.providers.file.param.allowed.paths={secrets_path}"),
        ];
        std::fs::write(file.path(), lines.join("\n")).unwrap();
        assert_eq!(read_client_settings(file.path()).unwrap().0["ssl.key.password"], "hunter2-of-a-client");
    }

    #[test]
    fn listen_errors_include_a_remedy() {
        use io::ErrorKind::{AddrInUse, AddrNotAvailable, NotFound, PermissionDenied};
        let bind_error = |kind: io::ErrorKind| anyhow::Error::new(io::Error::from(kind));
        let rest_error = |kind| bind_error(kind).context(ListenError("127.0.0.1:8083".to_owned()));
        let with_hint = |error| format!("{:#}", add_listen_hint(error, "--port"));
        const REST: &str = "cannot listen on 127.0.0.1:8083";
        for (kind, remedy) in [
            (AddrInUse, "choose a port with --port: "),
            (PermissionDenied, "another port with --port: "),
            (AddrNotAvailable, "rest.advertised.host.name instead: "),
        ] {
            let text = with_hint(rest_error(kind));
            assert!(text.contains(&format!("{remedy}{REST}: ")), "{text}");
        }
        for other in [
            rest_error(NotFound),
            rest_error(AddrInUse).context(AdminListenerError),
            bind_error(AddrInUse).context("cluster.listener: cannot listen on 127.0.0.1:8083 (UDP)"),
            bind_error(PermissionDenied).context("a directory"),
        ] {
            let original = format!("{other:#}");
            assert_eq!(with_hint(other), original);
        }
    }

    #[test]
    fn only_a_locked_store_suggests_the_url() {
        let with_hint = |error: BackendError| add_url_hint(error.into()).to_string();

        assert_eq!(
            with_hint(BackendError::DirectoryLocked("it is held".to_owned())),
            "it is held. To work through a running worker, add --url, as in --url localhost:8083"
        );
        assert_eq!(with_hint(BackendError::Rejected("it is held".to_owned())), "it is held");
    }
}
