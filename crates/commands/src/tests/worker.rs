//! A worker with just enough of the REST API for the commands that change connectors.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::SECRET;

pub struct MockWorker {
    pub url: String,
    pub state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub struct State {
    /// The configurations, all of which belong to the set `shop`.
    pub connectors: BTreeMap<String, Value>,
    pub lacks_connection_test: bool,
    /// Why all connectors are stalled.
    pub stall: Option<&'static str>,
    /// All units have failed once a request has begun with this text.
    pub fails_after: Option<&'static str>,
    /// The responses to further requests, by method and path.
    pub responses: BTreeMap<&'static str, Value>,
    /// The method and path that get status 503.
    pub unavailable: Option<&'static str>,
    /// The method and path that get status 403.
    pub forbidden: Option<&'static str>,
    /// The `ETag` of every connector.
    version: u64,
    requests: Vec<Request>,
}

#[derive(Clone)]
pub struct Request {
    /// The method and the target.
    line: String,
    pub headers: BTreeMap<String, String>,
    pub body: Value,
}

impl MockWorker {
    pub fn start() -> MockWorker {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let worker = MockWorker { url: format!("http://{}", listener.local_addr().unwrap()), state: Arc::default() };

        let state = worker.state.clone();
        thread::spawn(move || listener.incoming().for_each(|stream| serve(stream.unwrap(), &state)));
        worker
    }

    /// Stores a sink whose password is right.
    pub fn with_sink(self, name: &str) -> MockWorker {
        let config = json!({"name": name, "connector.class": "X", "topics": "orders", "password": SECRET});
        self.state.lock().store(name, config);
        self
    }

    pub fn config(&self, name: &str) -> Value {
        self.state.lock().connectors.get(name).cloned().unwrap_or_default()
    }

    /// Returns the requests whose method and target contain `text`.
    pub fn requests(&self, text: &str) -> Vec<Request> {
        self.state.lock().requests.iter().filter(|request| request.line.contains(text)).cloned().collect()
    }
}

fn serve(stream: TcpStream, state: &Mutex<State>) {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let Some((first, fields)) = head.split_first() else { return };
    let fields = fields.iter().filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<_, _> = fields.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();

    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    let line = first.trim_end_matches(" HTTP/1.1").to_owned();
    let request = Request { line, headers, body: serde_json::from_slice(&body).unwrap_or_default() };

    let mut state = state.lock();
    let (status, body) = state.respond(&request);
    state.requests.push(request);

    let body = if status == 204 { String::new() } else { body.to_string() };
    let fields = format!("Server: connect-node\r\nConnection: close\r\nETag: \"{}\"", state.version);
    let response = format!("HTTP/1.1 {status} X\r\n{fields}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    reader.get_mut().write_all(response.as_bytes()).unwrap();
}

impl State {
    pub fn store(&mut self, name: &str, config: Value) {
        self.connectors.insert(name.to_owned(), config);
        self.version += 1;
    }

    fn respond(&mut self, Request { line, body, .. }: &Request) -> (u16, Value) {
        let (path, query) = line.split_once('?').unwrap_or((line, ""));
        let words: Vec<&str> = path.split([' ', '/']).filter(|word| !word.is_empty()).collect();

        let response = match words[..] {
            _ if self.unavailable == Some(path) => return (503, json!({"error_code": 503, "message": "unavailable"})),
            _ if self.forbidden == Some(path) => return (403, json!({"error_code": 403, "message": "forbidden"})),
            _ if self.responses.contains_key(path) => self.responses[path].clone(),
            ["GET", "connectors"] if query.is_empty() => json!(self.connectors.keys().collect::<Vec<_>>()),
            ["GET", "connectors"] => self.connectors.keys().map(|name| (name.clone(), self.expanded(name))).collect(),
            ["GET", "connectors", name] => self.expanded(name)["info"].take(),
            ["GET", "connectors", name, "status"] => self.expanded(name)["status"].take(),
            ["GET", "connectors", name, "health"] => self.health(name),
            ["GET", "connector-plugins", _, "config"] => json!([]),
            ["GET", "topics"] => json!({"topics": {"orders": 1}}),
            ["GET", "cluster", "checks"] => json!({"checks": []}),
            ["GET", "admin", "loggers"] => json!({"root": {"level": "INFO", "last_modified": null}}),
            ["PUT", "admin", "loggers", name] => {
                return (if query == "scope=cluster" { 204 } else { 200 }, json!([name]));
            }
            ["PUT", "connectors", name, "config", "validate"] => return validation(name, body),
            ["POST", "connectors", name, "connection-test"] if !self.lacks_connection_test => {
                connection_test(name, if body.is_null() { &self.connectors[name] } else { body })
            }
            ["POST", "connectors"] => {
                self.store(body["name"].as_str().unwrap(), body["config"].clone());
                json!({})
            }
            ["PUT", "connectors", name, "config"] => {
                self.store(name, body.clone());
                json!({})
            }
            ["DELETE", "connectors", name] => self.connectors.remove(name).unwrap(),
            _ => return (404, json!({"error_code": 404, "message": format!("there is no resource {path}")})),
        };
        (200, response)
    }

    fn expanded(&self, name: &str) -> Value {
        let has_failed = self.fails_after.is_some_and(|text| self.requests.iter().any(|it| it.line.starts_with(text)));
        let unit = json!({"id": 0, "state": if has_failed { "FAILED" } else { "RUNNING" }, "worker_id": "a:1"});

        json!({
            "info": {"name": name, "config": self.connectors[name], "tasks": []},
            "status": {"name": name, "connector": unit, "tasks": [unit]},
            "change": {"version": 1, "etag": format!("\"{}\"", self.version), "time": 0, "outside": false,
                       "apply_set": "shop", "applied_version": 1, "in_effect": true},
        })
    }

    fn health(&self, name: &str) -> Value {
        let health = if self.stall.is_some() { "stalled" } else { "quiet" };
        json!({
            "summary": {"name": name, "type": "sink", "class": "X", "health": health, "reason": self.stall,
                        "tasks": {"total": 1, "running": 1, "failed": 0}, "topics": []},
            "connector": {"state": "RUNNING", "health": health},
            "time_ms": 0, "tasks": [], "pipeline": [], "errors": [], "missing": [],
        })
    }
}

fn validation(name: &str, config: &Value) -> (u16, Value) {
    if config["tasks.max"] == "many" {
        let message = "Connector configuration is invalid:\ntasks.max: not a number\nPossible causes:\na typo";
        return (400, json!({"error_code": 400, "message": message}));
    }
    (200, json!({"dry_run": true, "action": "create", "name": name, "config": {}, "message": ""}))
}

/// Fails twice if there is a password other than [`SECRET`].
fn connection_test(name: &str, config: &Value) -> Value {
    let check = |subject: &str, outcome: &str, message: &str, setting: Option<&str>, remedy: &str| json!({"name": subject, "outcome": outcome, "message": message, "setting": setting, "remedy": remedy});
    let checks = match config["password"].as_str().filter(|password| *password != SECRET) {
        None => vec![check("login", "ok", "logged in", None, "")],
        Some(password) => vec![
            check("login", "failure", &format!("{password} is wrong"), Some("password"), "correct it"),
            check("table", "failure", "it is missing", Some("auto.create"), "create it"),
        ],
    };
    json!({"name": name, "worker_id": "a:1", "outcome": checks[0]["outcome"], "checks": checks})
}
