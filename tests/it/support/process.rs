//! Runs workers as child processes, so that tests can kill them.

use std::fs::{self, File};
use std::future::Future;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::{run, unique};
use crate::scenarios::client::{Reply, call};

/// Environment variable that selects another executable to test, such as a release build.
const BINARY_VARIABLE: &str = "CONNECT_NODE_BIN";
/// Environment variable that passes the properties file to a worker created by [`Worker::from_test_binary`].
pub const PROPERTIES_VARIABLE: &str = "CONNECT_NODE_TEST_WORKER";
/// The directory that keeps the worker logs of failed tests.
const KEPT_LOGS: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/failed-workers");
/// Default timeout for anything that a test waits for.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Settings that give a graceful shutdown enough time to commit, even if the process is starved of CPU for seconds. For
/// tests that allow no duplicates after a shutdown.
pub const LONG_SHUTDOWN_TIMEOUTS: [(&str, &str); 2] =
    [("task.shutdown.graceful.timeout.ms", "20000"), ("offset.flush.timeout.ms", "20000")];
/// Interval for polling a condition in another process.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Ports below the ephemeral range. The OS never assigns them automatically, so a port stays free while its worker is
/// down.
const PORTS: std::ops::Range<u16> = 15_000..32_000;
/// Number of bytes from the end of a worker's log to include in failure messages.
const LOG_TAIL_BYTES: usize = 4000;

/// A shell script that execs the given program and leaves a watchdog process running. The watchdog kills the program
/// when stdin closes, which happens no matter how the test process exits. The line `over` on stdin means that the
/// program has already exited.
pub(super) const KILL_ON_EXIT_SCRIPT: &str = r#"
exec 3<&0 </dev/null
( exec >/dev/null 2>&1; read -r word <&3; [ "$word" = over ] || kill -9 "$$" ) &
exec 3<&-
exec "$@"
"#;

/// Returns the path of the connect-node executable.
pub fn binary() -> String {
    std::env::var(BINARY_VARIABLE).unwrap_or_else(|_| env!("CARGO_BIN_EXE_connect-node").to_owned())
}

/// A worker process and its settings. The process may be running or stopped, and is killed on drop.
pub struct Worker {
    directory: WorkerDir,
    url: String,
    id: String,
    /// The command line that starts the worker.
    pub(super) program: Vec<String>,
    /// Extra environment variables for the process.
    pub environment: Vec<(&'static str, String)>,
    child: Option<Child>,
}

/// A worker's temporary directory, removed on drop. If the test fails, the log is copied to [`KEPT_LOGS`] first.
struct WorkerDir(TempDir);

impl Drop for WorkerDir {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }

        let kept = Path::new(KEPT_LOGS).join(self.0.path().file_name().unwrap_or_default()).with_added_extension("log");
        // Do not panic here: a second panic would abort the process and hide the first one.
        match fs::create_dir_all(KEPT_LOGS).and_then(|()| fs::copy(self.0.path().join("worker.log"), &kept)) {
            Ok(_) => println!("the worker's whole log is in {}", kept.display()),
            Err(error) => println!("cannot copy the log to {}: {error}", kept.display()),
        }
    }
}

impl Worker {
    /// Creates an unstarted distributed worker with its own group and internal topics. `settings` override the
    /// defaults.
    pub fn new(bootstrap: &str, settings: &[(&str, &str)]) -> Worker {
        let worker = Worker::with_program(bootstrap, settings, vec![binary(), "distributed".to_owned()]);
        let properties = worker.properties().display().to_string();
        Worker { program: [worker.program.clone(), vec![properties]].concat(), ..worker }
    }

    /// Creates another unstarted worker in the same group, with the same internal topics and its own port.
    pub fn new_peer(&self, bootstrap: &str, settings: &[(&str, &str)]) -> Worker {
        let names = ["group.id", "config.storage.topic", "offset.storage.topic", "status.storage.topic"];
        let shared_settings = names.map(|name| (name, self.setting(name)));
        let shared_settings: Vec<_> = shared_settings.iter().map(|(name, value)| (*name, value.as_str())).collect();
        Worker::new(bootstrap, &[&shared_settings, settings].concat())
    }

    /// Creates a standalone worker with its own offset file and no connectors; see [`Worker::add_connector_file`].
    pub fn standalone(bootstrap: &str, settings: &[(&str, &str)]) -> Worker {
        let mut worker = Worker::new(bootstrap, settings);
        worker.program[1] = "standalone".to_owned();
        let mut text = fs::read_to_string(worker.properties()).unwrap();
        text.push_str(&format!("offset.storage.file.filename={}\n", worker.offset_file().display()));
        fs::write(worker.properties(), text).unwrap();
        worker
    }

    /// Returns the offset file of a standalone worker.
    pub fn offset_file(&self) -> PathBuf {
        self.directory.0.path().join("connect.offsets")
    }

    /// Writes a connector config to `file` in the worker's directory and adds it to the command line.
    pub fn add_connector_file(&mut self, file: &str, content: &str) {
        let path = self.directory.0.path().join(file);
        fs::write(&path, content).unwrap();
        self.program.push(path.display().to_string());
    }

    /// Replaces the program for future starts, keeping the properties file and the arguments after it.
    pub fn set_program(&mut self, program: &[&str]) {
        let properties = self.properties().display().to_string();
        let properties_index = self
            .program
            .iter()
            .position(|argument| *argument == properties)
            .expect("the command line should include the properties file");
        let program = program.iter().map(|word| (*word).to_owned());
        self.program = program.chain(self.program.split_off(properties_index)).collect();
    }

    /// Makes future starts run in the network namespace of process `pid`.
    pub fn use_network_namespace_of(&mut self, pid: u32) {
        let enter = ["nsenter", "--net", "--target", &pid.to_string()].map(str::to_owned);
        self.program.splice(0..0, enter);
    }

    /// Creates a worker that runs `test` from this test binary. That test must start a worker from the properties file
    /// in [`PROPERTIES_VARIABLE`].
    pub fn from_test_binary(bootstrap: &str, settings: &[(&str, &str)], test: &str) -> Worker {
        let binary = std::env::current_exe().unwrap().display().to_string();
        let arguments = ["--exact", test, "--ignored", "--nocapture", "--test-threads=1"].map(str::to_owned);
        Worker::with_program(bootstrap, settings, [vec![binary], arguments.to_vec()].concat())
    }

    fn with_program(bootstrap: &str, settings: &[(&str, &str)], program: Vec<String>) -> Worker {
        let directory = WorkerDir(tempfile::tempdir().unwrap());
        let (group, port) = (unique("it"), free_port());
        let last_value = |name: &str| settings.iter().rev().find(|(key, _)| *key == name).map(|(_, value)| *value);
        let host = last_value("rest.advertised.host.name").unwrap_or("127.0.0.1");
        let mut lines = vec![
            format!("bootstrap.servers={bootstrap}"),
            format!("listeners=http://{host}:{port}"),
            format!("group.id={group}"),
            format!("config.storage.topic={group}-configs"),
            format!("offset.storage.topic={group}-offsets"),
            format!("status.storage.topic={group}-status"),
            format!("offset.storage.partitions={OFFSET_PARTITIONS}"),
            "config.storage.replication.factor=1".to_owned(),
            "offset.storage.replication.factor=1".to_owned(),
            "status.storage.replication.factor=1".to_owned(),
            "key.converter=org.apache.kafka.connect.storage.StringConverter".to_owned(),
            "value.converter=org.apache.kafka.connect.storage.StringConverter".to_owned(),
        ];
        // The last line for a key takes precedence.
        lines.extend(settings.iter().map(|(name, value)| format!("{name}={value}")));
        fs::write(directory.0.path().join("worker.properties"), lines.join("\n") + "\n").unwrap();
        let advertised_port = last_value("rest.advertised.port").map_or(port.to_string(), str::to_owned);
        let (id, url) = (format!("{host}:{advertised_port}"), format!("http://{host}:{port}"));
        Worker { directory, url, id, program, environment: Vec::new(), child: None }
    }

    /// Returns the worker's directory, which also holds the files that its connectors read and write.
    pub fn directory(&self) -> &Path {
        self.directory.0.path()
    }

    /// Returns the path of the properties file.
    pub fn properties(&self) -> PathBuf {
        self.directory.0.path().join("worker.properties")
    }

    /// Returns the value of a setting from the properties file.
    pub fn setting(&self, name: &str) -> String {
        let text = fs::read_to_string(self.properties()).unwrap();
        let value = text.lines().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_else(|| panic!("{name} is not set")).to_owned()
    }

    /// Returns the REST URL, which is `http://127.0.0.1:PORT` unless the worker advertises another host.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the port on which the worker listens.
    pub fn port(&self) -> u16 {
        let port = self.url.rsplit(':').next().and_then(|port| port.parse().ok());
        port.expect("the URL always has a port")
    }

    /// Returns the worker ID, which is its advertised address.
    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().and_then(Child::id).expect("the worker should be running")
    }

    /// Starts the process. Its output is appended to the log of earlier runs.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "the worker is already running");
        let log = File::options().create(true).append(true).open(self.log_file()).unwrap();
        let child = Command::new("sh")
            .args(["-c", KILL_ON_EXIT_SCRIPT, "watchdog"])
            .args(&self.program)
            .env(PROPERTIES_VARIABLE, self.properties())
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::piped())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .kill_on_drop(true)
            .spawn();
        self.child = Some(child.unwrap());
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub async fn kill(&mut self) {
        let child = self.child.as_mut().expect("the worker should be running");
        child.start_kill().unwrap();
        let status = self.wait_for_exit(WAIT_TIMEOUT).await;
        assert_eq!(status.code(), None, "the worker exited before it was killed: {status}\n{}", self.log_tail());
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub async fn terminate(&mut self) -> ExitStatus {
        self.signal("TERM").await;
        self.wait_for_exit(WAIT_TIMEOUT).await
    }

    /// Sends a signal without waiting for its effect.
    pub async fn signal(&self, name: &str) {
        let sent = Command::new("kill").args(["-s", name, &self.pid().to_string()]).status().await.unwrap();
        assert!(sent.success());
    }

    /// Returns whether the process has exited. Use [`Worker::wait_for_exit`] to get its exit status.
    pub fn has_exited(&mut self) -> bool {
        self.child.as_mut().expect("the worker should have been started").try_wait().unwrap().is_some()
    }

    /// Waits for the process to exit.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> ExitStatus {
        let mut child = self.child.take().expect("the worker should be running");
        let input = child.stdin.take();
        let Ok(status) = tokio::time::timeout(timeout, child.wait()).await else {
            panic!("the worker did not exit within {} s\n{}", timeout.as_secs(), self.log_tail());
        };
        if let Some(mut input) = input {
            use tokio::io::AsyncWriteExt;
            // The write fails if the process was killed before it started its watchdog.
            _ = input.write_all(b"over\n").await;
        }
        status.unwrap()
    }

    /// Returns the combined log of all runs.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_file()).unwrap_or_default()).into_owned()
    }

    /// Runs a connect-node subcommand with this worker's properties file and waits for it to finish.
    pub async fn run_command(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(binary());
        command.args(arguments).arg(self.properties()).envs(self.environment.iter().cloned());
        command.stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(WAIT_TIMEOUT, command.output()).await;
        output.unwrap_or_else(|_| panic!("{arguments:?} did not finish within {} s", WAIT_TIMEOUT.as_secs())).unwrap()
    }

    /// Returns the end of the log, for failure messages.
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let start = (log.len().saturating_sub(LOG_TAIL_BYTES)..log.len()).find(|&offset| log.is_char_boundary(offset));
        format!("--- end of the worker log:\n{}", &log[start.unwrap_or(0)..])
    }

    fn log_file(&self) -> PathBuf {
        self.directory.0.path().join("worker.log")
    }

    /// Sends one request. Returns an error if there is no response.
    pub async fn call(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Reply, String> {
        let json = [("Content-Type".to_owned(), "application/json".to_owned())];
        call(&self.url, method, path, &json, body.map(Value::to_string)).await
    }

    /// Sends a GET request. Panics if there is no response.
    pub async fn get(&self, path: &str) -> Reply {
        self.call("GET", path, None).await.unwrap_or_else(|error| panic!("{error}\n{}", self.log_tail()))
    }

    /// Sends a request and asserts that it succeeds. Retries on 503, which a worker on a busy machine may return at
    /// first.
    pub async fn call_ok(&self, method: &str, path: &str) -> Reply {
        let mut reply = Reply::default();
        let is_done = async || {
            let result = self.call(method, path, None).await;
            reply = result.unwrap_or_else(|error| panic!("{error}\n{}", self.log_tail()));
            reply.status != 503
        };
        self.eventually(&format!("{method} {path} returns a status other than 503"), is_done).await;
        assert!((200..300).contains(&reply.status), "{method} {path}: {reply:?}\n{}", self.log_tail());
        reply
    }

    /// Waits until `/health` returns 200.
    pub async fn ready(&self) {
        let healthy = async || self.call("GET", "/health", None).await.is_ok_and(|reply| reply.status == 200);
        self.eventually("the worker is healthy", healthy).await;
    }

    /// Creates or updates a connector. Retries on 503, which a worker on a busy machine may return, and on 409, which
    /// Kafka Connect returns during a rebalance.
    pub async fn put_config(&self, name: &str, config: &[(&str, &str)]) {
        let config: serde_json::Map<_, _> =
            config.iter().map(|(name, value)| ((*name).to_owned(), Value::from(*value))).collect();
        let config = config.into();
        let written = async || {
            let reply = self.call("PUT", &format!("/connectors/{name}/config"), Some(&config)).await;
            let reply = reply.unwrap_or_else(|error| panic!("{error}\n{}", self.log_tail()));
            // A commit can time out on a busy broker. The request is idempotent, so it is safe to repeat.
            let is_in_doubt = reply.status == 500 && reply.body.json().to_string().contains("may or may not have been");
            assert!(
                matches!(reply.status, 200 | 201 | 409 | 503) || is_in_doubt,
                "{name}: {reply:?}\n{}",
                self.log_tail()
            );
            reply.status < 400
        };
        self.eventually(&format!("{name} is created"), written).await;
    }

    /// Returns the state of a connector, followed by the states of its tasks.
    pub async fn states(&self, name: &str) -> Vec<String> {
        let Ok(reply) = self.call("GET", &format!("/connectors/{name}/status"), None).await else { return Vec::new() };
        let body = reply.body.json();
        let tasks = body["tasks"].as_array().into_iter().flatten();
        let states = std::iter::once(&body["connector"]).chain(tasks);
        states.map(|unit| unit["state"].as_str().unwrap_or("none").to_owned()).collect()
    }

    /// Polls until the condition holds. On timeout, panics with the end of this worker's log.
    pub async fn eventually(&self, what: &str, condition: impl AsyncFnMut() -> bool) {
        if !holds_within(WAIT_TIMEOUT, condition).await {
            panic!("timed out after {} s waiting until {what}\n{}", WAIT_TIMEOUT.as_secs(), self.log_tail());
        }
    }
}

/// Number of partitions in the offsets topic.
pub const OFFSET_PARTITIONS: i32 = 5;

/// Polls a condition that depends on another process. Returns `false` on timeout.
pub async fn holds_within(timeout: Duration, mut condition: impl AsyncFnMut() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !condition().await {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

/// Sleeps. Used to time a kill or another fault when there is no event to wait for.
pub fn sleep_for(time: Duration) -> impl Future<Output = ()> {
    tokio::time::sleep(time)
}

/// Returns an unused port outside the ephemeral range. Each port is returned only once per test run, because a port can
/// look free while the server that owns it is down.
pub fn free_port() -> u16 {
    let is_free = |port: &u16| run::claim(&format!("port-{port}")) && TcpListener::bind(("127.0.0.1", *port)).is_ok();
    std::iter::repeat_with(|| fastrand::u16(PORTS)).take(1000).find(is_free).expect("at least one port should be free")
}
