//! `--update`: shows what would change in a copy, and changes it.

use anyhow::Result;
use connect_client::{Client, Request};
use connect_rest_model::{ReplicationPlan, ReplicationRequest};

use super::{Arguments, fetch_plan, plan_lines, print_configs, require_passed, send, wait};
use crate::Console;

pub(super) fn run(
    client: &Client,
    console: &Console,
    arguments: &Arguments,
    request: &ReplicationRequest,
) -> Result<()> {
    // A change applies only to the version that the user has reviewed.
    let patch = |name: &str, is_dry_run: bool, version: Option<i64>| -> Result<ReplicationPlan> {
        let _progress = console.progress(if is_dry_run { "Testing the change" } else { "Changing the connectors" });
        let patch = Request::patch(&["replications", name]).json(&request.options());
        let patch = version.iter().fold(patch, |patch, version| patch.header("If-Match", &format!("\"{version}\"")));

        fetch_plan(client, patch, request, is_dry_run)
    };

    let mut plan = match &arguments.copy {
        Some(name) => patch(name, true, None)?,
        None => send(client, console, request, true)?,
    };

    if arguments.print {
        return print_configs(&plan, console);
    }

    console.lines(&plan_lines(&plan))?;
    require_passed(&plan, console)?;

    if !plan.source.changes.is_empty() || !plan.sink.changes.is_empty() {
        console.confirm(&format!("Change the copy {}?", plan.name), arguments.yes)?;

        plan = patch(&plan.name, false, plan.version)?;
        if plan.has_failure() {
            console.lines(&plan_lines(&plan))?;
        }

        require_passed(&plan, console)?;
        console.line(format!("Changed the copy {}.", plan.name))?;
    }

    wait(client, console, &plan, arguments.wait)
}
