//! Finds the records that made a sink's tasks fail.
//!
//! A task fails with a whole batch, so moving the offset past a record that an error names would also skip the good
//! records before it. The worker therefore restarts the task to write one record at a time. The task then fails again,
//! with everything before the bad record committed, and its health names that record.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use connect_client::{Client, Request};
use connect_health::legacy;
use connect_rest_model::{ConnectorHealth, ConnectorStatus, FailedRecord, FailureView, IsolatedRecord};

use super::{Connector, first_line};
use crate::UsageError;

/// A little longer than a task writes single records.
const ISOLATION_TIMEOUT: Duration = Duration::from_secs(75);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the number and the trace of each failed task.
pub(super) fn failures(status: &ConnectorStatus) -> impl Iterator<Item = (u32, &str)> {
    let failed = status.tasks.iter().filter(|task| task.state.state == "FAILED");
    failed.map(|task| (task.id, task.state.trace.as_deref().unwrap_or_default()))
}

/// Writes the records before the bad ones, and returns the bad ones.
pub(super) fn isolate(connector: &Connector<'_>, yes: bool) -> Result<Vec<IsolatedRecord>> {
    let Connector { client, console, name, .. } = *connector;
    client.require_connect_node("`offsets --skip-failed`")?;
    ensure!(
        connector.is_sink(),
        UsageError(format!("{name} is not a sink; set errors.tolerance=all to skip its bad records"))
    );

    // Each task keeps its former trace until it is seen to restart.
    let failed = read_failures(client, name)?;
    let mut waiting: BTreeMap<u32, Option<&str>> =
        failed.iter().map(|(id, (trace, _))| (*id, Some(&**trace))).collect();
    ensure!(!waiting.is_empty(), "no task of {name} has failed, so there is nothing to skip");
    console.confirm(&format!("Restart the failed tasks of {name} to find their bad records?"), yes)?;
    client.send(&Request::post(&["connectors", name, "isolate-failure"]))?;
    let progress = console.progress("Writing the records before the bad one");
    let (deadline, mut records, mut remarks) = (Instant::now() + ISOLATION_TIMEOUT, Vec::new(), Vec::new());
    while !waiting.is_empty() && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
        let failures = match read_failures(client, name) {
            Err(error) if error.is_temporary() => continue,
            failures => failures?,
        };
        waiting.retain(|task, old_trace| {
            let Some((trace, failure)) = failures.get(task) else {
                *old_trace = None;
                return true;
            };

            // The restart may be over before the first poll. A record from an earlier search is still the bad one.
            if !failure.isolating && Some(&**trace) == *old_trace {
                return true;
            }

            records.extend(isolated_record(failure));
            remarks.push(format!("task {task} {}", first_line(trace)));
            false
        });
    }
    drop(progress);
    remarks.extend(waiting.keys().map(|task| format!("task {task} has not failed again")));
    ensure!(!records.is_empty(), "no record was skipped, because none is known to be at fault: {}", remarks.join("; "));
    remarks.into_iter().for_each(|remark| console.note(remark));
    Ok(records)
}

/// Returns the trace and the failure of each failed task.
fn read_failures(client: &Client, name: &str) -> Result<BTreeMap<u32, (String, FailureView)>, connect_client::Error> {
    let health: ConnectorHealth = client.get(&["connectors", name, "health"])?;

    let failures = health.tasks.into_iter().filter(|task| task.state == "FAILED").filter_map(|task| {
        let trace = task.trace.unwrap_or_default();
        let failure = task.failure.unwrap_or_else(|| legacy::failure(&trace).view);

        Some((task.task?, (trace, failure)))
    });

    Ok(failures.collect())
}

fn isolated_record(failure: &FailureView) -> Option<IsolatedRecord> {
    let FailedRecord { topic, partition, offset } = failure.record.clone()?;

    Some(IsolatedRecord { topic, partition, offset, position: failure.position?, phase: failure.phase.clone()? })
}
