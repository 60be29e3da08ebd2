//! Tests plugins that are programs, in real workers. The Python ones are in the fixture of `crates/program-host`.

#[cfg(feature = "slow-tests")]
mod failures;
mod features;
#[cfg(feature = "slow-tests")]
mod kills;
#[cfg(feature = "slow-tests")]
mod libraries;
mod notices;
#[cfg(feature = "slow-tests")]
mod poll_ahead;
#[cfg(feature = "slow-tests")]
mod projects;

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::process::{WAIT_TIMEOUT, Worker, holds_within};
use crate::support::unique;

const FIXTURE: &str = include_str!("../../crates/program-host/src/tests/fixture.py");

/// The only element of a `plugin.path`. The tests also keep their data files there.
pub struct PluginPath(TempDir);

impl PluginPath {
    fn empty() -> Self {
        PluginPath(tempfile::tempdir().unwrap())
    }

    pub fn with_fixture() -> Self {
        let path = PluginPath::empty();
        path.write("fixture/fixture.py", FIXTURE);
        path.write("fixture/connect-plugin.json", r#"{"python": "fixture.py", "version": "1.2"}"#);
        path
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    fn file(&self, name: &str) -> String {
        self.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path().join(name);

        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    }

    /// Returns the lines of a file that are not empty.
    fn lines(&self, name: &str) -> Vec<String> {
        let text = fs::read_to_string(self.file(name)).unwrap_or_default();
        text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }

    /// Starts a worker whose topics are in memory.
    async fn start_worker(&self, settings: &[(&str, &str)]) -> Worker {
        let path = self.file("");
        let common = [("plugin.path", &*path), ("offset.flush.interval.ms", "100")];

        let mut worker = Worker::new(&format!("memory:{}", unique("programs")), &[&common[..], settings].concat());
        worker.start();
        worker.ready().await;
        worker
    }
}

async fn get_json(worker: &Worker, path: &str) -> Value {
    worker.get(path).await.body.json().clone()
}

/// Waits until the response has a text, and returns the response.
async fn wait_for_text(worker: &Worker, path: &str, text: &str) -> String {
    let mut body = String::new();
    let has_text = async || {
        body = get_json(worker, path).await.to_string();
        body.contains(text)
    };

    if !holds_within(WAIT_TIMEOUT, has_text).await {
        panic!("{path} does not have {text}: {body}\n{}", worker.log_tail());
    }
    body
}

async fn wait_for_lines(worker: &Worker, plugins: &PluginPath, file: &str, count: usize) -> Vec<String> {
    worker.eventually(&format!("{file} has {count} lines"), async || plugins.lines(file).len() >= count).await;
    plugins.lines(file)
}

/// Starts the fixture's sink for a topic. It writes to a file of the same name.
async fn copy_to_file(worker: &Worker, plugins: &PluginPath, topic: &str, more: &[(&str, &str)]) {
    let file = plugins.file(topic);
    let sink = [("connector.class", "Lines"), ("topics", topic), ("file", &file)];

    worker.put_config(&format!("{topic}-sink"), &[&sink[..], more].concat()).await;
}
