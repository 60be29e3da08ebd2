//! Lets a copy's name stand for its connectors.
//!
//! All commands have the same rule: an argument means a copy if it is exactly the copy's name, and no connector has that
//! name. A pattern matches only connectors.

use anyhow::{Result, bail};
use connect_client::Client;
use connect_rest_model::CopySummary;

use crate::format::shell_word;
use crate::{cluster, names};

/// What an argument names.
pub(crate) enum Subject {
    Connector(String),
    Copy(CopySummary),
}

impl Subject {
    pub fn name(&self) -> &str {
        match self {
            Subject::Connector(name) | Subject::Copy(CopySummary { name, .. }) => name,
        }
    }

    /// Returns the first segment of its REST path.
    pub fn collection(&self) -> &'static str {
        match self {
            Subject::Connector(_) => "connectors",
            Subject::Copy(_) => "replications",
        }
    }

    /// Returns the connector itself, or one side of a copy that has both.
    pub fn connector(&self, side: fn(&CopySummary) -> &String) -> Result<&str> {
        match self {
            Subject::Connector(name) => Ok(name),
            Subject::Copy(copy) => match incompleteness(copy) {
                Some(problem) => bail!(problem),
                None => Ok(side(copy)),
            },
        }
    }
}

/// Describes a copy that is half created or half deleted.
pub(crate) fn incompleteness(copy: &CopySummary) -> Option<String> {
    let missing = copy.missing_connector.as_ref()?;
    let name = shell_word(&copy.name);

    Some(format!("the copy {name} lacks its connector {missing}; `connect-node delete {name}` ends it"))
}

/// Returns the copies. Java workers and earlier releases have none.
pub(crate) fn list(client: &Client) -> Result<Vec<CopySummary>> {
    match client.get(&["replications"]) {
        // A proxy or a REST extension may also reject a path that it does not know.
        Err(error) if matches!(error.status(), Some(400..500)) => Ok(Vec::new()),
        copies => Ok(copies?),
    }
}

/// Returns the copies that the arguments name, and the connectors that the other arguments match.
pub(crate) fn select(client: &Client, arguments: &[String]) -> Result<(Vec<CopySummary>, Vec<String>)> {
    let connectors: Vec<String> = client.get(&["connectors"])?;
    let unknown: Vec<&String> =
        arguments.iter().filter(|it| !names::is_pattern(it) && !connectors.contains(it)).collect();

    let mut copies = if unknown.is_empty() { Vec::new() } else { list(client)? };
    copies.retain(|copy| unknown.contains(&&copy.name));

    let mut patterns = arguments.to_vec();
    patterns.retain(|pattern| copies.iter().all(|copy| copy.name != *pattern));

    let selected = if patterns.is_empty() { Vec::new() } else { names::select(&patterns, &connectors)? };
    Ok((copies, selected))
}

/// Like [`select`], for a command that takes one connector or copy.
pub(crate) fn select_one(client: &Client, argument: &str) -> Result<Subject> {
    let name = cluster::select_one(client, argument)?;
    let (mut copies, _) = select(client, std::slice::from_ref(&name))?;

    Ok(copies.pop().map_or(Subject::Connector(name), Subject::Copy))
}
