//! `connect-node snapshot`: asks a source to copy tables again.

use anyhow::Result;
use connect_client::Request;
use connect_rest_model::{CopyTablesRequest, CopyTablesResponse};

use crate::format::{plural, shell_word};
use crate::{Connection, Console, cluster, copies};

/// Options of `connect-node snapshot`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The source connector, or a copy.
    connector: String,
    /// The tables, named as by `tables`. Every consumer of their topics receives the rows again.
    #[arg(value_name = "TABLE", required_unless_present = "all")]
    tables: Vec<String>,
    /// Copy all tables, and restart a failed task. This recovers from a lost replication slot or binary log.
    #[arg(long, conflicts_with = "tables")]
    all: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let client = arguments.connection.client()?;
    let selected = copies::select_one(&client, &arguments.connector)?;
    let source = selected.connector(|copy| &copy.source)?;

    let body = CopyTablesRequest { tables: (!arguments.all).then(|| arguments.tables.clone()) };
    let request = Request::post(&["connectors", source, "tables", "copy"]).json(&body);
    let response: CopyTablesResponse = cluster::fetch_extension(&client, "snapshot", &request)?;

    if arguments.json {
        console.json(&response)?;
        return Ok(());
    }

    let subject = response.tables.map_or_else(|| "all tables".to_owned(), |tables| plural(tables.len(), "table"));
    let name = shell_word(selected.name());
    console.line(format!("Requested a copy of {subject}. To follow it: connect-node tables {name}"))?;

    if let Some(waiting) = response.waiting {
        console.note(format!("Before it starts, {waiting}."));
    }

    Ok(())
}

/// Returns the command line that copies these tables, or all tables if none are given.
pub(crate) fn command_line(connector: &str, tables: &[String]) -> String {
    let names = || std::iter::once(connector).chain(tables.iter().map(String::as_str));
    let words = names().map(shell_word).collect::<Vec<_>>().join(" ");
    let all = if tables.is_empty() { " --all" } else { "" };

    match names().any(|name| name.starts_with('-')) {
        true => format!("connect-node snapshot{all} -- {words}"),
        false => format!("connect-node snapshot {words}{all}"),
    }
}
