//! Runs a Prometheus server from Debian's package on loopback, and queries it.

use std::fs;
use std::path::Path;
use std::process::Child;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::debian::ServerDir;
use super::process::{WAIT_TIMEOUT, free_port, holds_within};
use crate::scenarios::client::call;

const PROGRAM: &str = "/usr/bin/prometheus";
/// The system user created by Debian's package.
const USER: &str = "prometheus";

/// A running server, which stops when it is dropped.
pub struct Prometheus {
    url: String,
    _watchdog: Child,
    _directory: ServerDir,
}

impl Prometheus {
    /// Starts a server that runs this scrape configuration and evaluates these rules, both every second.
    pub async fn start(scrape_config: Value, rules: &str) -> Prometheus {
        assert!(Path::new(PROGRAM).exists(), "Prometheus is not installed; on Debian: apt install prometheus");
        let dir = ServerDir::new("prometheus", USER).unwrap();
        let (config_file, rule_file) = (dir.directory.join("prometheus.yml"), dir.directory.join("rules.yml"));
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [rule_file],
            "scrape_configs": [scrape_config],
        });
        fs::write(&config_file, config.to_string()).unwrap();
        fs::write(&rule_file, rules).unwrap();
        let port = free_port();
        let arguments = [
            format!("--config.file={}", config_file.display()),
            format!("--storage.tsdb.path={}", dir.data()),
            format!("--web.listen-address=127.0.0.1:{port}"),
        ];
        let watchdog = dir.start("KILL", Path::new(PROGRAM), &arguments.each_ref().map(String::as_str)).unwrap();
        dir.wait(port, || true).unwrap();
        let url = format!("http://127.0.0.1:{port}");
        let is_ready = async || call(&url, "GET", "/-/ready", &[], None).await.is_ok_and(|reply| reply.status == 200);
        assert!(holds_within(WAIT_TIMEOUT, is_ready).await, "Prometheus did not become ready");
        Prometheus { url, _watchdog: watchdog, _directory: dir }
    }

    /// Returns the data of a response of the HTTP API. `path` follows `/api/v1/`.
    pub async fn get(&self, path: &str) -> Value {
        let reply = call(&self.url, "GET", &format!("/api/v1/{path}"), &[], None).await.unwrap();
        assert_eq!(reply.status, 200, "{path}: {:?}", reply.body);
        reply.body.json()["data"].clone()
    }

    /// Evaluates an expression, and returns the labels and value of each resulting series.
    pub async fn query(&self, expression: &str) -> Vec<(Value, f64)> {
        let data = self.get(&format!("query?query={}", utf8_percent_encode(expression, NON_ALPHANUMERIC))).await;
        let sample = |series: &Value| (series["metric"].clone(), series["value"][1].as_str().unwrap().parse().unwrap());
        data["result"].as_array().unwrap().iter().map(sample).collect()
    }
}
