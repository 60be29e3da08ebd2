//! `connect-node copy` and `replicate`: have a worker plan and create the copy of a database, and wait until it has
//! caught up.

mod environment;
mod report;
mod timers;
mod update;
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

/// What a copy has in its topics, which is all that the two commands differ in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Topics {
    Private,
    ChangeEvents,
}

/// Options of `connect-node copy` and `replicate`.
#[derive(clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// postgres://USER@HOST:PORT/DATABASE, or the same with mysql or mariadb. The password comes from
    /// CONNECT_NODE_SOURCE_PASSWORD, PGPASSWORD or MYSQL_PWD, .pgpass, or a prompt. It may be a config provider
    /// reference.
    #[arg(value_name = "SOURCE_URL", required = true)]
    source: Option<String>,
    /// Like the source, with CONNECT_NODE_TARGET_PASSWORD, or sqlite:PATH or iceberg:DIRECTORY on the worker, or
    /// iceberg:URL?warehouse=NAME for a REST catalog. Its password is a token, or the OAuth secret if the URL has
    /// CLIENT_ID@ before its host.
    #[arg(value_name = "TARGET_URL", required = true)]
    target: Option<String>,
    /// Whether the copy may set replica identities in the source, which a table without a key needs. A new or updated
    /// copy may, unless that was withheld.
    #[arg(long, value_name = "BOOL")]
    alter_source: Option<bool>,
    /// Whether the copy may drop, rename and retype its tables and columns in the target, to follow the source. The
    /// default is as for --alter-source.
    #[arg(long, value_name = "BOOL")]
    drop_in_target: Option<bool>,
    /// Replace the rows that these tables of the target already have: TABLE, SCHEMA.TABLE, SCHEMA.* or *, separated by
    /// commas.
    #[arg(long, value_name = "LIST")]
    take_over: Option<String>,
    /// Change the existing copy that has these URLs. Options that you omit stay. A list replaces the
    /// earlier one, and '' removes it.
    #[arg(long)]
    update: bool,
    /// With --update, the copy to change, in place of its URLs.
    #[arg(long, value_name = "NAME", requires = "update")]
    #[arg(conflicts_with_all = ["source", "target", "name", "source_setting", "sink_setting", "prepare_schema"])]
    copy: Option<String>,
    /// With --update, convert a copy's topics from `replicate`'s format to `copy`'s, without reading its tables
    /// again. Other programs can then no longer read them.
    #[arg(long, requires = "update")]
    private_topics: bool,
    /// Copy only these tables: TABLE or SCHEMA.TABLE, separated by commas. A name may contain *.
    #[arg(long, value_name = "LIST")]
    tables: Option<String>,
    /// Omit these tables, written as for --tables.
    #[arg(long, value_name = "LIST")]
    exclude_tables: Option<String>,
    /// Omit these columns: TABLE.COLUMN or SCHEMA.TABLE.COLUMN, separated by commas. A name may contain *.
    #[arg(long, value_name = "LIST")]
    exclude_columns: Option<String>,
    /// Replace the values of these text columns with asterisks, written as for --exclude-columns.
    #[arg(long, value_name = "LIST")]
    mask_columns: Option<String>,
    /// Put all tables into this schema of a PostgreSQL target, or this Iceberg namespace.
    #[arg(long, value_name = "SCHEMA")]
    target_schema: Option<String>,
    /// First create the source's schema in a PostgreSQL target, with pg_dump, so that the application can move there.
    #[arg(long, conflicts_with_all = ["update", "print"])]
    prepare_schema: bool,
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

pub fn run(topics: Topics, arguments: &Arguments, console: &Console) -> Result<()> {
    let client = arguments.connection.client()?;
    let mut request = ReplicationRequest {
        name: arguments.name.clone(),
        alter_source: arguments.alter_source,
        drop_in_target: arguments.drop_in_target,
        take_over: arguments.take_over.clone(),
        private_topics: if arguments.update { arguments.private_topics } else { topics == Topics::Private },
        update: arguments.update,
        tables: arguments.tables.clone(),
        exclude_tables: arguments.exclude_tables.clone(),
        exclude_columns: arguments.exclude_columns.clone(),
        mask_columns: arguments.mask_columns.clone(),
        target_schema: arguments.target_schema.clone(),
        prepare_schema: arguments.prepare_schema,
        ..ReplicationRequest::default()
    };

    if let (Some(source), Some(target)) = (&arguments.source, &arguments.target) {
        request.source = database(source, SOURCE_PASSWORD, &arguments.source_setting, console)?;
        request.target = database(target, TARGET_PASSWORD, &arguments.sink_setting, console)?;
    }

    if arguments.update {
        return update::run(&client, console, arguments, &request);
    }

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

    wait(&client, console, &plan, arguments.wait)
}

fn wait(client: &Client, console: &Console, plan: &ReplicationPlan, timeout: Option<Duration>) -> Result<()> {
    if timeout == Some(Duration::ZERO) {
        return Ok(());
    }

    watch::until_caught_up(client, console, plan, timeout)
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

    fetch_plan(client, Request::post(&["replications"]).json(body), body, is_dry_run)
}

/// Sends a request that was made from `wanted`.
fn fetch_plan(
    client: &Client,
    request: Request,
    wanted: &ReplicationRequest,
    is_dry_run: bool,
) -> Result<ReplicationPlan> {
    let name = if wanted.private_topics || wanted.update { "copy" } else { "replicate" };
    let command = if wanted.update { format!("{name} --update") } else { name.to_owned() };

    let request = request.timeout(PLAN_TIMEOUT);
    let request = match is_dry_run {
        true => request.query("dryRun", true).repeatable(),
        false => request.text_header(NOTE_HEADER, &command),
    };

    client.fetch(&request).map_err(|error| match error {
        Error::Status { status: 400, message, .. } if is_dry_run => UsageError(message).into(),
        error => cluster::explain_missing_extension(client, &command, error),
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

        if connector.exists && connector.changes.is_empty() {
            lines.push(format!("  The connector {} exists already, and stays as it is.", connector.name).into());
        } else if !plan.has_failure() {
            lines.extend(connector.creates.iter().map(|object| Line::from(format!("  Will create {object}."))));
            lines.extend(connector.changes.iter().map(|change| {
                let style = if connector.destructive_changes.contains(change) { Style::Red } else { Style::Yellow };
                Line::from("  ").styled(style, change)
            }));

            if !connector.permits.is_empty() {
                lines.push(Line::from("  It may:"));
                lines.extend(connector.permits.iter().map(|permit| Line::from(format!("  - {permit}"))));
            }
        }
        lines.push(Line::new());
    }

    lines.extend(plan.notes.iter().filter(|_| !plan.has_failure()).map(|note| Line::from(note.clone())));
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
