//! Reads from a cluster, and falls back on Kafka Connect's own API where the workers offer nothing else.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use connect_access::secrets::SecretRules;
use connect_client::{Client, Error, Request};
use connect_rest_model::{ConnectorHealth, ConnectorInfo, ConnectorStatus, ExpandedConnector, Overview};
use serde::de::DeserializeOwned;

use crate::format::{now_ms, plural};
use crate::{Console, UsageError, names};

/// How long a command that follows a stream keeps trying while no worker responds.
const MAX_OUTAGE: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the overview. Without `with_connectors`, it may have no rows.
pub(crate) fn overview(client: &Client, with_connectors: bool) -> Result<Overview, Error> {
    match client.fetch(&Request::get(&["overview"]).optional_query("connectors", (!with_connectors).then_some(false))) {
        Err(error) if error.status() == Some(404) => {
            let request = Request::get(&["connectors"]).query("expand", "info").query("expand", "status");
            let mut connectors: BTreeMap<String, ExpandedConnector> = client.fetch(&request)?;
            connectors.values_mut().for_each(hide_secrets_in_traces);
            Ok(connect_health::overview_from_statuses(&connectors, now_ms()))
        }
        result => result,
    }
}

/// Returns the health of a connector and its configuration, both without secrets.
pub(crate) fn connector(client: &Client, name: &str) -> Result<(ConnectorHealth, BTreeMap<String, String>)> {
    let info: ConnectorInfo = client.fetch(&Request::get(&["connectors", name]).query("secrets", "hidden"))?;
    // A Java worker ignores the parameter.
    let config = SecretRules::default().mask_config(&info.config);
    match client.fetch(&Request::get(&["connectors", name, "health"]).query("secrets", "hidden")) {
        Err(error) if error.status() == Some(404) => {
            let status: ConnectorStatus = client.get(&["connectors", name, "status"])?;
            let mut expanded =
                ExpandedConnector { info: Some(info), status: Some(status), change: None, target_state: None };
            hide_secrets_in_traces(&mut expanded);
            match connect_health::health_from_status(&expanded, now_ms()) {
                Some(health) => Ok((health, config)),
                None => bail!("{name} has no status yet; try again in a moment"),
            }
        }
        health => Ok((health?, config)),
    }
}

/// Database drivers repeat their URLs in errors, and a Java worker passes these on.
fn hide_secrets_in_traces(connector: &mut ExpandedConnector) {
    let (Some(info), Some(status)) = (&connector.info, &mut connector.status) else { return };
    let units = std::iter::once(&mut status.connector).chain(status.tasks.iter_mut().map(|task| &mut task.state));
    for trace in units.filter_map(|unit| unit.trace.as_mut()) {
        *trace = SecretRules::default().texts(&info.config).mask(trace).into_owned();
    }
}

/// Returns the connectors that match the patterns.
pub(crate) fn select(client: &Client, patterns: &[String]) -> Result<Vec<String>> {
    names::select(patterns, &client.get::<Vec<String>>(&["connectors"])?)
}

/// Returns the only connector that matches `pattern`. If none does, it is taken as a name, which may belong to a
/// deleted connector.
pub(crate) fn select_one(client: &Client, pattern: &str) -> Result<String> {
    if !names::is_pattern(pattern) {
        return Ok(pattern.to_owned());
    }
    let matching = names::select(&[pattern.to_owned()], &client.get::<Vec<String>>(&["connectors"])?);
    match &matching.unwrap_or_default()[..] {
        [] => Ok(pattern.to_owned()),
        [name] => Ok(name.clone()),
        several => {
            let count = plural(several.len(), "connector");
            bail!(UsageError(format!("{pattern} matches {count}, but this command takes only one")))
        }
    }
}

/// Like [`select_one`], for a connector that must exist.
pub(crate) fn select_existing(client: &Client, pattern: &str) -> Result<String> {
    let name = select_one(client, pattern)?;
    select(client, std::slice::from_ref(&name))?;
    Ok(name)
}

/// Sends a request that Kafka Connect's own API lacks. If the workers do not know it, the error says why `command`
/// cannot work.
pub(crate) fn fetch_extension<T: DeserializeOwned>(client: &Client, command: &str, request: &Request) -> Result<T> {
    client.fetch(request).map_err(|error| explain_missing_extension(client, command, error))
}

/// Replaces the error of a `command` if its cause is that the worker is Kafka's own, or of an earlier release.
pub(crate) fn explain_missing_extension(client: &Client, command: &str, error: Error) -> anyhow::Error {
    if error.status() == Some(404)
        && let Err(unsupported) = client.require_connect_node(&format!("`{command}`"))
    {
        return unsupported.into();
    }
    explain_old_release(client, command, error.into())
}

/// Replaces the error of a `command` if its cause is that the worker does not know a path.
pub fn explain_old_release(client: &Client, command: &str, error: anyhow::Error) -> anyhow::Error {
    // A URL with a wrong path gets the same response, even for the root.
    if error.downcast_ref().is_some_and(Error::is_unknown_path) && client.send(&Request::get(&[])).is_ok() {
        let url = client.url();
        return anyhow!("`{command}` needs a later release of connect-node than the worker at {url} runs; upgrade it");
    }
    error
}

/// Repeats a read until a worker responds, so that a command that follows a stream survives a restart of the workers.
pub(crate) fn fetch_patiently<T: DeserializeOwned>(client: &Client, console: &Console, request: &Request) -> Result<T> {
    let mut failing_since = None;
    loop {
        match client.fetch(request) {
            Err(error) if error.is_temporary() && failing_since.is_none_or(|at: Instant| at.elapsed() < MAX_OUTAGE) => {
                failing_since.get_or_insert_with(|| {
                    console.warn(format!("{error}; retrying for {} minutes", MAX_OUTAGE.as_secs() / 60));
                    Instant::now()
                });
                thread::sleep(RETRY_DELAY);
            }
            result => return Ok(result?),
        }
    }
}
