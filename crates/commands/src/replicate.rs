//! `connect-node replicate`: has a worker plan and create the copy of a database, and waits until it has caught up.

mod environment;
mod report;
mod timers;
mod watch;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use connect_access::secrets::HIDDEN;
use connect_client::{Client, Error, Request};
use connect_rest_model::{NOTE_HEADER, PlannedConnector, ReplicationDatabase, ReplicationPlan, ReplicationRequest};
use serde_json::json;

use crate::format::parse_duration;
use crate::{Connection, Console, Line, ProblemsFound, Style, UsageError, cluster, connection_test, secret_input};

/// Longer than the worker's own limit for a request.
const PLAN_TIMEOUT: Duration = Duration::from_secs(100);

const SOURCE_PASSWORD: &str = "CONNECT_NODE_SOURCE_PASSWORD";
const TARGET_PASSWORD: &str = "CONNECT_NODE_TARGET_PASSWORD";

/// Options of `connect-node replicate`.
#[derive(clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// postgres://USER@HOST:PORT/DATABASE, or the same with mysql or mariadb. The password comes from
    /// CONNECT_NODE_SOURCE_PASSWORD, PGPASSWORD or MYSQL_PWD, .pgpass, or a prompt. It may be a config provider
    /// reference.
    #[arg(value_name = "SOURCE_URL")]
    source: String,
    /// Like the source, with CONNECT_NODE_TARGET_PASSWORD, or sqlite:PATH for a file on the worker.
    #[arg(value_name = "TARGET_URL")]
    target: String,
    /// Copy only these tables: TABLE or SCHEMA.TABLE, separated by commas. A name may contain *.
    #[arg(long, value_name = "LIST")]
    tables: Option<String>,
    /// The prefix of the connectors and topics. Defaults to the name of the source database.
    #[arg(long)]
    name: Option<String>,
    /// Add or override a setting of the source connector. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    source_setting: Vec<String>,
    /// Add or override a setting of the sink connector. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    sink_setting: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Print the two configurations for `apply`, with their passwords hidden, and create nothing.
    #[arg(long)]
    print: bool,
    /// How long to wait for the copy to catch up. There is no limit by default. With 0, do not wait.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let client = arguments.connection.client()?;
    let mut request = ReplicationRequest {
        source: database(&arguments.source, SOURCE_PASSWORD, &arguments.source_setting, console)?,
        target: database(&arguments.target, TARGET_PASSWORD, &arguments.sink_setting, console)?,
        tables: arguments.tables.clone(),
        name: arguments.name.clone(),
    };

    let mut plan = send(&client, console, &request, true)?;
    if ask_for_passwords(&plan, &mut request, console)? {
        plan = send(&client, console, &request, true)?;
    }

    if arguments.print {
        return print_configs(&plan, console);
    }

    console.lines(&plan_lines(&plan))?;
    require_passed(&plan, console)?;

    let connectors = format!("the connectors {} and {}", plan.source.name, plan.sink.name);
    if !(plan.source.exists && plan.sink.exists) {
        console.confirm(&format!("Create {connectors}?"), arguments.yes)?;

        request.name = Some(plan.name.clone());
        plan = send(&client, console, &request, false)?;
        if plan.has_failure() {
            console.lines(&plan_lines(&plan))?;
        }

        require_passed(&plan, console)?;
        console.line(format!("Created {connectors}. They keep running after this command ends."))?;
    }

    match arguments.wait {
        Some(Duration::ZERO) => Ok(()),
        timeout => watch::until_caught_up(&client, console, &plan, timeout),
    }
}

fn database(url: &str, password_variable: &str, settings: &[String], console: &Console) -> Result<ReplicationDatabase> {
    let mut database = environment::database(url, password_variable, console);

    for setting in settings {
        let Some((name, value)) = setting.split_once('=') else {
            bail!(UsageError("--source-setting and --sink-setting take NAME=VALUE".into()));
        };
        database.settings.insert(name.trim().to_owned(), value.to_owned());
    }
    Ok(database)
}

fn send(client: &Client, console: &Console, body: &ReplicationRequest, is_dry_run: bool) -> Result<ReplicationPlan> {
    let _progress = console.progress(if is_dry_run { "Testing both databases" } else { "Creating the connectors" });

    let request = Request::post(&["replications"]).json(body).timeout(PLAN_TIMEOUT);
    let request = match is_dry_run {
        true => request.query("dryRun", true).repeatable(),
        false => request.text_header(NOTE_HEADER, "replicate"),
    };

    client.fetch(&request).map_err(|error| match error {
        Error::Status { status: 400, message, .. } if is_dry_run => UsageError(message).into(),
        error => cluster::explain_missing_extension(client, "replicate", error),
    })
}

/// Returns whether the user has typed a password.
fn ask_for_passwords(plan: &ReplicationPlan, request: &mut ReplicationRequest, console: &Console) -> Result<bool> {
    let mut has_asked = false;

    let ends =
        [(&plan.source, &mut request.source, SOURCE_PASSWORD), (&plan.sink, &mut request.target, TARGET_PASSWORD)];
    for (connector, database, variable) in ends {
        if connector.needs_password && console.can_ask() {
            let subject = format!("the password of {}", connector.database);
            database.password = Some(secret_input::read(Path::new("-"), &subject)?);
            has_asked = true;
        } else if connector.needs_password {
            console.note(format!("{} needs a password; set {variable}.", connector.database));
        }
    }
    Ok(has_asked)
}

fn require_passed(plan: &ReplicationPlan, console: &Console) -> Result<()> {
    if plan.has_failure() {
        console.note("A check has failed. Nothing was changed.");
        bail!(ProblemsFound);
    }
    Ok(())
}

fn plan_lines(plan: &ReplicationPlan) -> Vec<Line> {
    let mut lines = Vec::new();

    for (role, connector) in [("Source", &plan.source), ("Target", &plan.sink)] {
        lines.push(Line::new().styled(Style::Bold, format!("{role}: {}", connector.database)));
        lines.extend(connector.checks.iter().map(|check| Line::from("  ").append(connection_test::line(check))));

        if connector.exists {
            lines.push(format!("  The connector {} exists already, and stays as it is.", connector.name).into());
        } else if !plan.has_failure() {
            lines.extend(connector.creates.iter().map(|object| Line::from(format!("  Will create {object}."))));
        }
        lines.push(Line::new());
    }
    lines
}

fn print_configs(plan: &ReplicationPlan, console: &Console) -> Result<()> {
    for line in plan_lines(plan) {
        console.note(line);
    }

    let connectors = [&plan.source, &plan.sink];
    console.json(&connectors.map(|PlannedConnector { name, config, .. }| json!({"name": name, "config": config})))?;

    if connectors.iter().any(|it| !it.exists && it.config.values().any(|value| value.contains(HIDDEN))) {
        console.warn(format!("before you apply this, replace each {HIDDEN} with a config provider reference"));
    }
    require_passed(plan, console)
}
