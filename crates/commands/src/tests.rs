//! Runs whole commands against a mock worker.

mod changes;
mod contexts;
mod files;
mod rebalance;
mod worker;

use clap::{CommandFactory, Parser};
use connect_rest_model::Verification;

use crate::{Command, Console, ProblemsFound, UsageError};
use worker::MockWorker;

/// A password that no command may print.
const SECRET: &str = "planted-s3cret";

#[derive(Parser)]
struct Program {
    #[command(subcommand)]
    command: Command,
}

/// Parses a command line whose words are separated by spaces.
fn parse(line: &str) -> Command {
    Program::try_parse_from(format!("connect-node {line}").split(' ')).unwrap_or_else(|error| panic!("{error}")).command
}

/// What a command has printed.
struct Outcome {
    code: u8,
    stdout: String,
    stderr: String,
}

impl Outcome {
    fn of(command: impl FnOnce(&Console) -> anyhow::Result<()>) -> Outcome {
        let console = Console::captured();
        let (code, message) = match command(&console) {
            Ok(()) => (0, String::new()),
            Err(error) if error.is::<ProblemsFound>() => (3, String::new()),
            Err(error) => (if error.is::<UsageError>() { 2 } else { 1 }, format!("{error:#}")),
        };
        Outcome { code, stdout: console.take_output(), stderr: console.take_notes() + &message }
    }

    /// Asserts the exit code, and that the output contains all `texts` and no secret.
    #[track_caller]
    fn expect(self, code: u8, texts: &[&str]) -> Outcome {
        let printed = format!("{}{}", self.stdout, self.stderr);
        assert_eq!(self.code, code, "{printed}");
        texts.iter().for_each(|text| assert!(printed.contains(text), "{text:?} is missing from:\n{printed}"));
        assert!(!printed.contains(SECRET), "{printed}");
        self
    }

    fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout).unwrap()
    }
}

impl MockWorker {
    fn run(&self, line: &str) -> Outcome {
        let command = parse(&format!("{line} --url {}", self.url));
        Outcome::of(|console| command.run_on(console, &Program::command))
    }
}

#[test]
fn describe_works_if_a_proxy_forbids_the_age() {
    let worker = MockWorker::start().with_sink("out");
    worker.state.lock().forbidden = Some("GET /connectors/out/age");

    worker.run("describe out").expect(0, &["orders"]);
}

#[test]
fn log_levels_are_listed_and_changed_on_all_workers_unless_one_is_meant() {
    let worker = MockWorker::start();
    worker.run("log-level").expect(0, &["LOGGER  LEVEL  CHANGED\nroot    INFO   -\n"]);
    worker.run("log-level io.debezium").expect(1, &["has no level of its own"]);

    worker.run("log-level io.debezium debug").expect(0, &["Set io.debezium to DEBUG on all running workers."]);
    worker.run("log-level root WARN --this-worker").expect(0, &["Set root to WARN on http://127.0.0.1:"]);

    let writes = worker.requests("PUT /admin");
    assert_eq!((&writes[0].body["level"], writes.len()), (&"DEBUG".into(), 2));
}

#[test]
fn verify_fails_if_its_status_stays_unavailable() {
    let worker = MockWorker::start().with_sink("copy");
    let running = Verification { state: Verification::RUNNING.to_owned(), ..Verification::default() };
    worker.state.lock().responses.insert("POST /connectors/copy/verification", serde_json::json!(running));
    worker.state.lock().unavailable = Some("GET /connectors/copy/verification");

    worker.run("verify copy").expect(1, &["cannot follow the verification", "unavailable"]);
    assert!(worker.requests("GET /connectors/copy/verification").len() > 1);
}
