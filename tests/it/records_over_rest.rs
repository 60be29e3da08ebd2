//! Tests for the commands that work with records through a running worker: `dlq --url`, `topics --url` and `offsets`.

mod dead_letters;
mod offsets;
mod rollbacks;
mod topics;

use std::process::Stdio;
use std::time::Duration;

use connect_backend::ProducerRecord;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::support::process::binary;

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
const STRING_CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// The exit code, standard output and standard error of a command.
type Outcome = (i32, String, String);

/// Runs a command line, whose words are separated by spaces, against the worker at `url`.
async fn run_with_input(url: &str, line: &str, input: &[u8]) -> Outcome {
    let mut command = Command::new(binary());
    command.args(line.split(' ')).args(["--url", url]).kill_on_drop(true);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).await.unwrap();
    let output = tokio::time::timeout(COMMAND_TIMEOUT, child.wait_with_output()).await.expect(line).unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

async fn run(url: &str, line: &str) -> Outcome {
    run_with_input(url, line, b"").await
}

/// Runs a command that must succeed, and returns its output.
async fn output(url: &str, line: &str) -> String {
    let (code, stdout, stderr) = run(url, line).await;
    assert_eq!(code, 0, "{line}: {stdout}{stderr}");
    stdout
}

/// Runs a command that must exit with `code`, and checks that its error contains `text`.
async fn assert_fails(url: &str, line: &str, code: i32, text: &str) {
    let outcome = run(url, line).await;
    assert!(outcome.0 == code && outcome.2.contains(text), "{line}: {outcome:?}");
}

/// Returns a record for partition 0.
fn record(topic: &str, value: impl ToString, timestamp: Option<i64>) -> ProducerRecord {
    let record = ProducerRecord::keyed(topic.to_owned(), "0", Some(value.to_string().into()));
    ProducerRecord { partition: Some(0), timestamp, ..record }
}
