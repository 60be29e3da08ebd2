//! Has a worker test the connections of connectors, and formats the results.

pub(crate) mod command;

use std::time::Duration;

use connect_client::{Client, Error, Request};
use connect_rest_model::{CheckOutcome, ConnectionCheck, ConnectionTestResponse};
use parking_lot::Mutex;

use crate::apply::files::Config;
use crate::doctor::{instruction, label, sentence};
use crate::{Console, Line, parallel};

/// A worker cancels a test after 20 s, but may first have to validate the configuration.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Why there is no result.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Untested {
    #[error("the worker at {0} has no connection test, because it is a Java worker")]
    Unsupported(String),
    #[error(transparent)]
    Request(Error),
}

impl Untested {
    /// Returns whether the tests of other connectors would end in the same way.
    fn affects_all(&self) -> bool {
        matches!(self, Untested::Unsupported(_) | Untested::Request(Error::Unreachable(_)))
    }
}

/// A connector to test. Without a configuration, the stored one is tested.
pub(crate) type Subject<'a> = (&'a str, Option<&'a Config>);

/// Returns one result for each subject.
pub(crate) fn run_all(
    client: &Client,
    subjects: Vec<Subject>,
    console: &Console,
) -> Vec<Result<ConnectionTestResponse, Untested>> {
    let obstacle: Mutex<Option<Untested>> = Mutex::new(None);
    parallel::map(subjects, "Testing connection", console, |subject| {
        let known = obstacle.lock().clone();
        let result = known.map_or_else(|| run(client, subject), Err);

        if let Some(untested) = result.as_ref().err().filter(|untested| untested.affects_all()) {
            *obstacle.lock() = Some(untested.clone());
        }
        result
    })
}

fn run(client: &Client, (name, config): Subject) -> Result<ConnectionTestResponse, Untested> {
    let request = Request::post(&["connectors", name, "connection-test"]).timeout(TIMEOUT).repeatable();
    let request = match config {
        Some(config) => request.json(config),
        None => request,
    };

    // The test of a stored configuration also gets a 404 if the connector has just been deleted.
    let lacks_route = || config.is_some() || client.send(&Request::get(&["connectors", name])).is_ok();
    client.fetch(&request).map_err(|error| match error.status() {
        Some(404 | 405) if lacks_route() => Untested::Unsupported(client.url().to_owned()),
        _ => Untested::Request(error),
    })
}

/// Returns the checks that have found a problem, the worst first.
pub(crate) fn problems(response: &ConnectionTestResponse) -> Vec<&ConnectionCheck> {
    let mut problems: Vec<_> = response.checks.iter().filter(|check| check.outcome >= CheckOutcome::Warning).collect();
    problems.sort_by_key(|check| std::cmp::Reverse(check.outcome));
    problems
}

/// Returns what a check has found, with its subject and setting.
pub(crate) fn finding(check: &ConnectionCheck) -> String {
    let setting = check.setting.as_ref().map(|setting| format!(" ({setting})")).unwrap_or_default();
    let separator = if check.message.is_empty() { "" } else { ": " };
    format!("{}{setting}{separator}{}", check.name, check.message)
}

pub(crate) fn line(check: &ConnectionCheck) -> Line {
    let line = label(check.outcome).plain(sentence(&finding(check)));
    if check.remedy.is_empty() { line } else { line.plain(" ").plain(instruction(&check.remedy)) }
}
