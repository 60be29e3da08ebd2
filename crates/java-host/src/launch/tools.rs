//! Starts the main JVM with the user's tools: agents, the JMX port and dump options. A tool that keeps the JVM from
//! starting is omitted, because connectors matter more than their monitoring.

use std::process::Command;
use std::sync::{Arc, Weak};
use std::time::Duration;

use connect_config::jvm_options::JvmTool;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::prepend_options;
use crate::error::{JvmError, TransientCause};
use crate::jvm::Jvm;
use crate::jvm_pool::JvmKey;
use crate::process::Process;

/// How long to wait for the previous main JVM to release its ports. Its plugins get three seconds to exit.
const EXIT_WAIT: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(crate) struct MainTools {
    tools: Vec<JvmTool>,
    /// The last JVM that got the tools.
    holder: Mutex<Weak<Process>>,
    reservation: Mutex<Weak<JvmKey>>,
}

/// Reserves the tools for the JVMs of one key, until it is dropped.
pub(crate) type ToolReservation = Arc<JvmKey>;

impl MainTools {
    pub(super) fn new(tools: Vec<JvmTool>) -> Self {
        MainTools { tools, ..MainTools::default() }
    }

    /// Returns `None` if there are no tools, or if they are reserved for another key.
    pub(crate) fn reserve(&self, key: &JvmKey) -> Option<ToolReservation> {
        if self.tools.is_empty() {
            return None;
        }

        let mut current = self.reservation.lock();
        let reservation = current.upgrade().unwrap_or_else(|| Arc::new(key.clone()));
        *current = Arc::downgrade(&reservation);

        (*reservation == *key).then_some(reservation)
    }

    /// Logs that the JVM with this name does not get the tools.
    pub(crate) fn log_omission(&self, process: &str) {
        if !self.tools.is_empty() {
            let names: Vec<&str> = self.tools.iter().map(|tool| tool.name.as_str()).collect();
            tracing::info!(process, "only the main JVM gets {}", names.join(", "));
        }
    }

    /// Starts a JVM with all tools that work. Each start tries all of them again, because a port may have become free.
    pub(crate) async fn start<F>(&self, start: impl Fn(Vec<String>) -> F) -> Result<Jvm, JvmError>
    where
        F: Future<Output = Result<Jvm, JvmError>>,
    {
        for tool in self.tools.iter().filter(|tool| is_unauthenticated(&tool.options)) {
            tracing::warn!(
                "the worker's environment enables {} without authentication, so anyone who can connect to it can run \
                 code in the main JVM; restrict access to it, or remove it",
                tool.name
            );
        }

        let previous = self.holder.lock().upgrade();
        if let Some(previous) = previous {
            _ = timeout(EXIT_WAIT, previous.wait_for_exit()).await;
        }

        let options = self.tools.iter().flat_map(|tool| tool.options.clone()).collect();
        let jvm = match start(options).await {
            Ok(jvm) => jvm,
            Err(error) => self.start_without_failing(error, start).await?,
        };

        *self.holder.lock() = Arc::downgrade(&jvm.process);
        Ok(jvm)
    }

    /// Adds one tool at a time to a trial JVM, to find those that have caused `error`.
    async fn start_without_failing<F>(&self, error: JvmError, start: impl Fn(Vec<String>) -> F) -> Result<Jvm, JvmError>
    where
        F: Future<Output = Result<Jvm, JvmError>>,
    {
        let mut working = Vec::new();
        let mut failures = Vec::new();
        for tool in &self.tools {
            // A trial would take as long again.
            if error.transient_cause == Some(TransientCause::Timeout) {
                failures.push((&tool.name, error.clone()));
                continue;
            }

            let options = [&working[..], &tool.options[..]].concat();
            match start(options.clone()).await {
                Ok(trial) => {
                    trial.process.kill("it was only started to test an option");
                    trial.process.wait_for_exit().await;
                    working = options;
                }
                Err(error) => failures.push((&tool.name, error)),
            }
        }

        // If this fails too, the tools are not the cause.
        let jvm = start(working).await?;

        for (name, error) in failures {
            tracing::warn!(
                "the main JVM runs without {name}; correct or remove it in the worker's environment: {}",
                error.to_connect_error().message()
            );
        }
        Ok(jvm)
    }
}

/// Returns whether these options open a debugger port, or a JMX port that needs no password or client certificate.
fn is_unauthenticated(options: &[String]) -> bool {
    let is_debugger = |option: &String| option.starts_with("-agentlib:jdwp") || option.starts_with("-Xrunjdwp");
    let is_set = |name: &str, expected: &str| {
        let prefix = format!("-Dcom.sun.management.jmxremote.{name}=");
        let value = options.iter().rev().find_map(|option| option.strip_prefix(prefix.as_str()));

        value.is_some_and(|value| value.eq_ignore_ascii_case(expected))
    };

    options.iter().any(is_debugger) || (is_set("authenticate", "false") && !is_set("ssl.need.client.auth", "true"))
}

/// Passes the options of tools through the environment, because an agent's arguments may contain passwords. They come
/// first, so that `java.options` overrides them.
pub(crate) fn add_tool_options(command: &mut Command, options: &[String]) {
    if options.is_empty() {
        return;
    }

    prepend_options(command, options);
    command.env("CONNECT_NODE_JVM_TOOLS", "true");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jvm::tests::{start_failing_jvm, start_idle_jvm};
    use crate::jvm_pool::JvmOwner;
    use crate::launch::TOOL_OPTIONS;

    /// Returns the options of each attempt.
    async fn attempts(options: &str) -> Vec<String> {
        let tool = |option: &str| JvmTool { name: option.to_owned(), options: vec![option.to_owned()] };
        let tools = MainTools::new(options.split(' ').map(tool).collect());
        let attempts = Mutex::new(Vec::new());
        let start = |options: Vec<String>| {
            let options = options.join(" ");
            attempts.lock().push(options.clone());
            async move { if options.contains("bad") { start_failing_jvm().await } else { start_idle_jvm().await } }
        };

        tools.start(start).await.unwrap().process.kill("the test is over");
        attempts.into_inner()
    }

    #[tokio::test]
    async fn only_failing_tools_are_omitted() {
        assert_eq!(attempts("a b").await, ["a b"]);
        assert_eq!(attempts("bad1 a bad2 b").await.last().unwrap(), "a b");
        assert_eq!(attempts("bad").await.last().unwrap(), "");
    }

    #[test]
    fn tools_are_reserved_for_one_key_at_a_time() {
        let key = |name: &str| JvmKey { owner: JvmOwner::Connector(name.to_owned()), options: Vec::new(), team: None };
        let tools = MainTools::new(vec![JvmTool { name: "agent".to_owned(), options: Vec::new() }]);

        let reservation = tools.reserve(&key("a")).unwrap();
        assert!(tools.reserve(&key("b")).is_none());
        assert!(tools.reserve(&key("a")).is_some(), "the replacement of a crashed JVM should get them");

        drop(reservation);
        assert!(tools.reserve(&key("b")).is_some());
    }

    #[test]
    fn unauthenticated_ports_are_detected() {
        let jmx = |setting: &str| format!("-Dcom.sun.management.jmxremote.{setting}");

        assert!(is_unauthenticated(&["-agentlib:jdwp=server=y,suspend=n".to_owned()]));
        assert!(is_unauthenticated(&["port=1", "authenticate=false"].map(jmx)));
        assert!(!is_unauthenticated(&["port=1"].map(jmx)));
        assert!(!is_unauthenticated(&["authenticate=false", "authenticate=true"].map(jmx)));
        assert!(!is_unauthenticated(&["authenticate=false", "ssl.need.client.auth=true"].map(jmx)));
    }

    #[test]
    fn tool_options_stay_off_command_line() {
        let mut command = Command::new("java");
        command.env(TOOL_OPTIONS, "-Da=1");

        add_tool_options(&mut command, &["-javaagent:a b.jar=hunter2".to_owned()]);

        assert_eq!(command.get_args().count(), 0);
        assert_eq!(command.get_envs().last().unwrap().1.unwrap(), "\"-javaagent:a b.jar=hunter2\" -Da=1");
    }
}
