//! Runs one scenario: a list of REST requests and file actions, with the responses recorded from Kafka Connect. The
//! parent module describes the file format.

use std::cell::Cell;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::client::{Body, Reply, call};
use super::compare::{abbreviate, normalise};
use super::reduce::CompareMode;
use super::variables::Variables;
use crate::vectors::with_null_default;

/// Default polling timeout of a step, in seconds.
const POLL_TIMEOUT_SECONDS: f64 = 60.0;
const POLL_PAUSE: Duration = Duration::from_millis(250);

/// Number of retries while a worker is busy: Kafka Connect during a rebalance, or connect-node while its brokers are
/// slow.
const BUSY_RETRIES: usize = 40;
const BUSY_PAUSE: Duration = Duration::from_millis(500);

/// Status codes accepted in place of Kafka Connect's for steps marked `quirk`.
const QUIRK_CODES: [u16; 6] = [400, 404, 409, 415, 422, 500];

/// A scenario file from `tests/scenarios`.
#[derive(Debug, Deserialize)]
pub struct Scenario {
    name: String,
    steps: Vec<Step>,
    /// Connectors to delete at the end, in addition to those created by the steps.
    #[serde(default)]
    cleanup: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Step {
    id: String,
    request: Option<RequestStep>,
    until: Option<Until>,
    expect: Option<Expect>,
    /// How to compare the response: the mode, and which parts to filter or ignore.
    #[serde(default)]
    check: Value,
    /// Whether Kafka Connect's status code is accidental, so that other error codes are accepted too.
    #[serde(default)]
    quirk: bool,
    /// The status to treat as final, even if it normally means that the worker is busy. Used if `expect` is absent.
    status_hint: Option<u16>,
    action: Option<Action>,
    /// The file that the action writes or waits for.
    #[serde(default)]
    path: String,
    #[serde(default)]
    text: String,
    /// The timeout of `await_file`, in seconds.
    timeout: Option<f64>,
    /// The duration of `sleep`.
    seconds: Option<f64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestStep {
    method: String,
    path: String,
    #[serde(default)]
    headers: Map<String, Value>,
    json: Option<Value>,
    text: Option<String>,
    #[serde(default)]
    no_content_type: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Until {
    #[serde(default = "default_status")]
    status: u16,
    /// Each condition is a dotted path, an operation and an operand.
    #[serde(default, rename = "where")]
    conditions: Vec<(String, Operation, Value)>,
    timeout: Option<f64>,
}

fn default_status() -> u16 {
    200
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Operation {
    Eq,
    Len,
    Has,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Expect {
    status: u16,
    kind: String,
    content_type: Option<String>,
    body: Option<Value>,
    location: Option<String>,
    allow: Option<Vec<String>>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    WriteFile,
    AppendFile,
    AwaitFile,
    Sleep,
}

/// The problems found in a scenario, by step.
#[derive(Debug)]
pub struct ScenarioFailure {
    scenario: String,
    /// Pairs of step ID and message.
    problems: Vec<(String, String)>,
}

impl fmt::Display for ScenarioFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<_> =
            self.problems.iter().map(|(step, problem)| format!("{} / {step}: {problem}", self.scenario)).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl Scenario {
    /// Reads a scenario file and checks that the runner supports all of its steps.
    pub fn read(path: &Path) -> Result<Scenario, String> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
        let scenario = serde_json::from_str(&text).map(with_null_default).and_then(serde_json::from_value);
        let scenario: Scenario = scenario.map_err(|error| format!("{}: {error}", path.display()))?;
        for step in &scenario.steps {
            let validation = match (&step.request, step.action) {
                (Some(_), None) if step.expect.is_none() => Err("the request has no expected response".to_owned()),
                (Some(_), None) => mode(&step.check).map(|_| ()),
                (None, Some(_)) => Ok(()),
                _ => Err("a step must have either a request or an action".to_owned()),
            };
            validation.map_err(|problem| format!("{}: {}: {problem}", path.display(), step.id))?;
        }
        Ok(scenario)
    }
}

fn mode(check: &Value) -> Result<CompareMode, String> {
    check.get("mode").and_then(Value::as_str).map_or(Ok(CompareMode::Exact), CompareMode::parse)
}

/// Runs a scenario against the workers of a group, sending requests round-robin. Files are created under `workdir`,
/// which the workers must be able to access. The files and the created connectors are removed afterwards.
pub async fn run_scenario(base_urls: &[&str], workdir: &Path, path: &Path) -> Result<(), ScenarioFailure> {
    let setup_failure =
        |problem| ScenarioFailure { scenario: path.display().to_string(), problems: vec![("file".into(), problem)] };
    let scenario = Scenario::read(path).map_err(setup_failure)?;
    let prefix = format!("rc{:06x}-{}", fastrand::u32(..1 << 24), scenario.name);
    let directory = workdir.join(&prefix);
    std::fs::create_dir_all(&directory).map_err(|error| setup_failure(format!("{}: {error}", directory.display())))?;
    let bootstrap = std::env::var("CONNECT_NODE_BOOTSTRAP").unwrap_or_else(|_| "127.0.0.1:9092".into());
    let variables = Variables(vec![("p", prefix), ("dir", directory.display().to_string()), ("bootstrap", bootstrap)]);
    let cleanup = scenario.cleanup.iter().map(|name| variables.expand_text(name)).collect();
    let mut run = ScenarioRun {
        workers: RoundRobin::new(base_urls),
        variables,
        connectors_to_delete: cleanup,
        problems: Vec::new(),
    };
    run.steps(&scenario.steps).await;
    run.cleanup().await;
    if let Err(error) = std::fs::remove_dir_all(&directory) {
        run.problems.push(("cleanup".into(), format!("{}: {error}", directory.display())));
    }
    if run.problems.is_empty() {
        Ok(())
    } else {
        Err(ScenarioFailure { scenario: scenario.name, problems: run.problems })
    }
}

/// Round-robin selection over the workers of a group.
struct RoundRobin<'a> {
    base_urls: &'a [&'a str],
    request_count: Cell<usize>,
}

impl<'a> RoundRobin<'a> {
    fn new(base_urls: &'a [&'a str]) -> RoundRobin<'a> {
        RoundRobin { base_urls, request_count: Cell::new(0) }
    }

    /// Returns the base URL for the next request.
    fn next(&self) -> &'a str {
        let request_count = self.request_count.replace(self.request_count.get() + 1);
        self.base_urls[request_count % self.base_urls.len()]
    }
}

struct ScenarioRun<'a> {
    workers: RoundRobin<'a>,
    variables: Variables,
    connectors_to_delete: Vec<String>,
    problems: Vec<(String, String)>,
}

impl ScenarioRun<'_> {
    /// Runs the steps in order. A step that times out aborts the run; an unexpected response does not.
    async fn steps(&mut self, steps: &[Step]) {
        for (index, step) in steps.iter().enumerate() {
            let result = match (&step.request, step.action) {
                (Some(request), _) => self.request(step, request).await,
                (None, Some(action)) => self.act(step, action).await.map(|()| Vec::new()),
                (None, None) => Ok(Vec::new()),
            };
            match result {
                Ok(problems) => self.problems.extend(problems.into_iter().map(|problem| (step.id.clone(), problem))),
                Err(problem) => {
                    self.problems.push((step.id.clone(), problem));
                    let rest = steps[index + 1..].iter();
                    self.problems.extend(rest.map(|step| (step.id.clone(), "not run".to_owned())));
                    return;
                }
            }
        }
    }

    /// Sends the step's request and returns the differences from the expected response.
    async fn request(&mut self, step: &Step, request: &RequestStep) -> Result<Vec<String>, String> {
        let Some(expect) = &step.expect else { return Ok(vec!["the request has no expected response".into()]) };
        let reply = self.exchange(step, request).await?;
        if reply.status == 201
            && let Some(name) = reply.body.json()["name"].as_str()
        {
            self.connectors_to_delete.push(name.to_owned());
        }
        let mut problems = Vec::new();
        let check = self.variables.expand(&step.check);
        let actual = self.normalise_reply(&check, &reply, &mut problems)?;
        problems.extend(compare(step.quirk, mode(&check)?, expect, &actual, request.method == "OPTIONS"));
        Ok(problems)
    }

    /// Sends the request, and repeats it until the step's `until` condition holds if it has one.
    async fn exchange(&self, step: &Step, request: &RequestStep) -> Result<Reply, String> {
        let Some(until) = &step.until else { return self.call_until_not_busy(step, request).await };
        let seconds = until.timeout.unwrap_or(POLL_TIMEOUT_SECONDS);
        let deadline = Instant::now() + Duration::from_secs_f64(seconds);
        loop {
            let reply = self.call_until_not_busy(step, request).await?;
            if self.is_satisfied(until, &reply) {
                return Ok(reply);
            }
            if Instant::now() >= deadline {
                let (status, body) = (reply.status, abbreviate(reply.body.json()));
                return Err(format!("the condition was not met within {seconds} s; last response: {status} {body}"));
            }
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }

    fn is_satisfied(&self, until: &Until, reply: &Reply) -> bool {
        reply.status == until.status
            && until.conditions.iter().all(|(path, operation, operand)| {
                let operand = self.variables.expand(operand);
                holds(&pick(reply.body.json(), &self.variables.expand_text(path)), *operation, &operand)
            })
    }

    /// Sends a request and retries while the worker is busy or suspended.
    async fn call_until_not_busy(&self, step: &Step, request: &RequestStep) -> Result<Reply, String> {
        let expected_status = step.expect.as_ref().map(|expect| expect.status).or(step.status_hint);
        let mut tries = 0;
        loop {
            let reply = self.call(request).await?;
            let is_final = !is_busy(&reply) || Some(reply.status) == expected_status;
            if (is_final && !is_suspended(&reply)) || tries >= BUSY_RETRIES {
                return Ok(reply);
            }
            tries += 1;
            tokio::time::sleep(BUSY_PAUSE).await;
        }
    }

    async fn call(&self, request: &RequestStep) -> Result<Reply, String> {
        let mut headers = vec![("Extended-Response".to_owned(), "false".to_owned())];
        for (name, value) in &request.headers {
            headers.push((name.clone(), self.variables.expand_text(value.as_str().unwrap_or_default())));
        }
        let json = request.json.as_ref().map(|json| self.variables.expand(json).to_string());
        let body = json.or_else(|| request.text.as_ref().map(|text| self.variables.expand_text(text)));
        let has_type = headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("content-type"));
        if body.is_some() && !has_type && !request.no_content_type {
            headers.push(("Content-Type".into(), "application/json".into()));
        }
        call(self.workers.next(), &request.method, &self.variables.expand_text(&request.path), &headers, body).await
    }

    /// Prepares a response for comparison: reduces it, masks it and replaces run-specific values with variables.
    fn normalise_reply(&self, check: &Value, reply: &Reply, problems: &mut Vec<String>) -> Result<Reply, String> {
        let mut observed = reply.clone();
        observed.location = reply.location.as_deref().map(|location| self.variables.collapse_text(path_of(location)));
        if let Body::Json(body) = &reply.body {
            let mut body = body.clone();
            if reply.status < 300 {
                body = mode(check)?.reduce(&body, check, problems);
                if let Some(prefix) = check["filter"].as_str() {
                    keep_prefix(&mut body, prefix);
                }
            }
            for ignored in check["ignore"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                body.as_object_mut().map(|fields| fields.remove(ignored));
            }
            observed.body = Body::Json(self.variables.collapse(&normalise(&body)));
        }
        Ok(observed)
    }

    async fn act(&self, step: &Step, action: Action) -> Result<(), String> {
        let (path, text) =
            (PathBuf::from(self.variables.expand_text(&step.path)), self.variables.expand_text(&step.text));
        match action {
            Action::WriteFile | Action::AppendFile => {
                let append = matches!(action, Action::AppendFile);
                write(&path, &text, append)
            }
            Action::Sleep => {
                tokio::time::sleep(Duration::from_secs_f64(step.seconds.unwrap_or(0.0))).await;
                Ok(())
            }
            Action::AwaitFile => {
                let deadline = Instant::now() + Duration::from_secs_f64(step.timeout.unwrap_or(POLL_TIMEOUT_SECONDS));
                while std::fs::read(&path).ok().as_deref() != Some(text.as_bytes()) {
                    if Instant::now() >= deadline {
                        return Err(format!("{} never had the expected contents", path.display()));
                    }
                    tokio::time::sleep(POLL_PAUSE).await;
                }
                Ok(())
            }
        }
    }

    async fn cleanup(&mut self) {
        self.connectors_to_delete.sort();
        self.connectors_to_delete.dedup();
        for name in &self.connectors_to_delete {
            let path = format!("/connectors/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
            for _ in 0..BUSY_RETRIES {
                match call(self.workers.next(), "DELETE", &path, &[], None).await {
                    Ok(reply) if is_busy(&reply) => tokio::time::sleep(BUSY_PAUSE).await,
                    // Ignore the status: most scenarios have already deleted their connectors.
                    Ok(_) => break,
                    Err(problem) => {
                        self.problems.push(("cleanup".into(), problem));
                        break;
                    }
                }
            }
        }
    }
}

fn write(path: &Path, text: &str, append: bool) -> Result<(), String> {
    use std::io::Write;
    let try_write = || {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        let mut options = std::fs::OpenOptions::new();
        options.create(true).write(true).append(append).truncate(!append).open(path)?.write_all(text.as_bytes())
    };
    try_write().map_err(|error| format!("{}: {error}", path.display()))
}

fn is_busy(reply: &Reply) -> bool {
    let message = || reply.body.json()["message"].as_str().unwrap_or("").to_ascii_lowercase();
    reply.status == 409 || reply.is_unavailable() || reply.status == 500 && message().contains("rebalance")
}

/// Returns whether a status response reports that the worker has suspended its connectors and tasks, because it is
/// waiting for its brokers.
fn is_suspended(reply: &Reply) -> bool {
    reply.body.json().to_string().contains("this worker has no lease")
}

/// Returns the path component of a URL.
fn path_of(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest.find('/').map_or("", |index| &rest[index..]));
    rest.split(['?', '#']).next().unwrap_or(rest)
}

/// Removes the list entries or map keys that do not start with this run's prefix.
fn keep_prefix(body: &mut Value, prefix: &str) {
    match body {
        Value::Array(items) => items.retain(|item| item.as_str().is_some_and(|name| name.starts_with(prefix))),
        Value::Object(fields) => fields.retain(|name, _| name.starts_with(prefix)),
        _ => {}
    }
}

/// Returns the values at a dotted path. `*` selects all entries of a list.
fn pick<'a>(value: &'a Value, path: &str) -> Vec<&'a Value> {
    let mut selected = vec![value];
    for part in path.split('.').filter(|part| !part.is_empty()) {
        selected = selected
            .into_iter()
            .flat_map(|value| match (part, value) {
                ("*", Value::Array(items)) => items.iter().collect(),
                (_, Value::Array(items)) => {
                    part.parse().ok().and_then(|index: usize| items.get(index)).into_iter().collect()
                }
                (_, value) => value.get(part).into_iter().collect::<Vec<_>>(),
            })
            .collect();
    }
    selected
}

fn holds(values: &[&Value], operation: Operation, operand: &Value) -> bool {
    match (operation, values) {
        (Operation::Eq, _) => !values.is_empty() && values.iter().all(|value| *value == operand),
        (Operation::Len, [Value::Array(items)]) => *operand == items.len(),
        (Operation::Len, [Value::Object(fields)]) => *operand == fields.len(),
        (Operation::Has, [Value::Array(items)]) => items.contains(operand),
        (Operation::Has, [Value::Object(fields)]) => operand.as_str().is_some_and(|key| fields.contains_key(key)),
        (Operation::Has, [Value::String(text)]) => operand.as_str().is_some_and(|part| text.contains(part)),
        (Operation::Len | Operation::Has, _) => false,
    }
}

/// Returns one message per difference between the expected and the actual response.
fn compare(quirk: bool, mode: CompareMode, expect: &Expect, actual: &Reply, is_options_request: bool) -> Vec<String> {
    let mut expect = expect.clone();
    if actual.status != expect.status {
        if !(quirk && QUIRK_CODES.contains(&actual.status)) {
            return vec![format!(
                "status: expected {}, got {} {}",
                expect.status,
                actual.status,
                abbreviate(actual.body.json())
            )];
        }
        if let Some(code) = expect.body.as_mut().and_then(|body| body.get_mut("error_code")) {
            *code = actual.status.into();
        }
    }
    if expect.kind == "other" && !is_options_request {
        // This is an error page from the Java server, so only the status is compared.
        return vec![];
    }
    if expect.kind != actual.body.kind() {
        // Where the Java server returns an empty error body, a JSON error is also acceptable.
        let tolerable = expect.kind == "empty" && quirk && expect.status >= 400;
        return if tolerable {
            vec![]
        } else {
            vec![format!("body: expected {}, got {}", expect.kind, actual.body.kind())]
        };
    }
    let mut mismatches = Vec::new();
    let content_type = actual.content_type.as_deref();
    match &expect.content_type {
        Some(wanted) if content_type != Some(wanted) => {
            mismatches.push(format!("content type: expected {wanted}, got {content_type:?}"));
        }
        None if !matches!(content_type, None | Some("application/json")) => {
            mismatches.push(format!("content type: expected none or JSON, got {content_type:?}"));
        }
        _ => {}
    }
    if expect.location.is_some() && expect.location != actual.location {
        mismatches.push(format!("Location: expected {:?}, got {:?}", expect.location, actual.location));
    }
    if let Some(mut wanted) = expect.allow {
        let mut got: Vec<_> =
            actual.allow.iter().flat_map(|allow| allow.split(',')).map(|m| m.trim().to_owned()).collect();
        wanted.sort();
        got.sort();
        if wanted != got {
            mismatches.push(format!("Allow: expected {wanted:?}, got {got:?}"));
        }
    }
    if let (Body::Json(body), Some(expected)) = (&actual.body, &expect.body) {
        let mode = if expect.status < 300 { mode } else { CompareMode::Exact };
        mismatches.extend(mode.differences(expected, body));
    }
    mismatches
}

#[cfg(test)]
mod tests;
