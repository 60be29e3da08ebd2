//! `connect-node tables`: the tables that a connector or a copy reads or writes.

use anyhow::{Result, bail};
use connect_client::{Client, Request};
use connect_rest_model::{DismissMarksRequest, DismissMarksResponse, LastVerification, TableList, TableView};

use crate::copies::{self, Subject};
use crate::format::{age, count, plural, shell_word};
use crate::{Connection, Console, Line, Style, Table, cluster, snapshot, view};

/// Options of `connect-node tables`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The connector or copy.
    connector: String,
    /// Remove the marks of this table, once its copy is repaired or may stay different. Can be repeated.
    #[arg(long, value_name = "TABLE")]
    dismiss: Vec<String>,
    /// Remove the marks of all tables.
    #[arg(long, conflicts_with = "dismiss")]
    dismiss_all: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let client = arguments.connection.client()?;
    let subject = copies::select_one(&client, &arguments.connector)?;
    let name = subject.name();

    if arguments.dismiss_all || !arguments.dismiss.is_empty() {
        return dismiss(&client, &subject, arguments, console);
    }

    let request = Request::get(&[subject.collection(), name, "tables"]);
    let list: TableList = cluster::fetch_extension(&client, "tables", &request)?;
    view::MissingWorkers::default().report(console, "tables", &list.missing);

    if arguments.json {
        console.json(&list)?;
    } else if list.tables.is_empty() && !list.missing.is_empty() {
        console.note(format!("The tables of {name} are unknown. Listing them needs connections between the workers."));
    } else if list.tables.is_empty() {
        console.note(format!("{name} reports no tables."));
    } else {
        console.lines(&lines(name, &list.tables, list.time_ms, usize::MAX))?;

        if list.can_copy && list.tables.iter().any(|table| !table.marks.is_empty()) {
            console.note(format!("To copy a table again: {}", snapshot::command_line(name, &["TABLE".to_owned()])));
        }
    }

    Ok(())
}

fn dismiss(client: &Client, subject: &Subject, arguments: &Arguments, console: &Console) -> Result<()> {
    let name = subject.name();
    let body = DismissMarksRequest { tables: arguments.dismiss.clone(), all: arguments.dismiss_all };
    let request = Request::post(&[subject.collection(), name, "tables", "dismiss"]).json(&body);
    let response: DismissMarksResponse = cluster::fetch_extension(client, "tables", &request)?;

    if arguments.json {
        console.json(&response)?;
    } else {
        console.line(format!("Dismissed the marks of {}.", plural(response.dismissed.len(), "table")))?;
    }

    if let Some(table) = body.tables.iter().find(|table| !response.dismissed.contains(table)) {
        bail!("no marked table is named {table}; `connect-node tables {}` lists the names", shell_word(name));
    }

    Ok(())
}

/// Returns the tables of a connector, or none if the worker does not have that endpoint.
pub(crate) fn fetch_if_supported(client: &Client, name: &str) -> Result<Vec<TableView>> {
    match client.get::<TableList>(&["connectors", name, "tables"]) {
        Err(error) if error.status() == Some(404) => Ok(Vec::new()),
        list => Ok(list?.tables),
    }
}

/// Lists up to `limit` tables, starting with those that need attention, and then says what is wrong with them.
pub(crate) fn lines(connector: &str, tables: &[TableView], now_ms: i64, limit: usize) -> Vec<Line> {
    if tables.is_empty() {
        return Vec::new();
    }

    let mut shown: Vec<&TableView> = tables.iter().collect();
    shown.sort_by_key(|table| {
        (!table.needs_attention(), !table.verification.as_ref().is_some_and(differs), table.state != "copying")
    });
    shown.truncate(limit);

    let columns = if shown.iter().any(|table| table.verification.is_some()) { 5 } else { 4 };
    let mut grid =
        Table::new(&["TABLE", "STATE", "ROWS COPIED", "LAST CHANGE", "VERIFIED"][..columns]).align_right(&[2, 3]);
    for table in &shown {
        let last_change = table.last_change_ms.map(|time| format!("{} ago", age(now_ms.saturating_sub(time))));

        let cells = [
            Line::new().plain(&table.name),
            state(table),
            view::or_absent(progress(table)).into(),
            view::or_absent(last_change).into(),
            table.verification.as_ref().map_or_else(|| Line::from("-"), |result| verification(result, now_ms)),
        ];
        grid.row(cells.into_iter().take(columns));
    }

    let command = format!("connect-node tables {}", shell_word(connector));
    let mut lines = grid.lines();
    if shown.len() < tables.len() {
        lines.push(format!("and {}: {command}", plural(tables.len() - shown.len(), "more table")).into());
    }

    for table in shown.into_iter().filter(|table| table.needs_attention() || table.problem.is_some()) {
        lines.extend([Line::new(), Line::new().styled(Style::Bold, format!("{}:", table.name))]);
        lines.extend(view::indented(findings(table, &command).join("\n").lines()));
    }

    lines
}

fn state(table: &TableView) -> Line {
    let style = if table.needs_attention() { Style::Yellow } else { Style::Plain };
    let suffix = if table.marks.is_empty() { "" } else { ", differs" };
    let request = if table.copy_requested_ms.is_some() && table.state != "copying" { ", copy requested" } else { "" };

    Line::new().styled(style, table.state.replace('_', " ") + suffix + request)
}

fn differs(result: &LastVerification) -> bool {
    result.outcome == "differs"
}

fn verification(result: &LastVerification, now_ms: i64) -> Line {
    let counts = [
        (result.missing, "missing"),
        (result.extra, "extra"),
        (result.changed, "changed"),
        (result.undecided, "undecided"),
    ];
    let found = counts.into_iter().filter(|(rows, _)| *rows > 0);
    let found: Vec<String> = found.map(|(rows, kind)| format!("{} {kind}", count(rows))).collect();

    let summary = if found.is_empty() { result.outcome.clone() } else { found.join(", ") };
    let style = if differs(result) { Style::Yellow } else { Style::Plain };

    Line::new().styled(style, format!("{summary}, {} ago", age(now_ms.saturating_sub(result.time_ms))))
}

fn progress(table: &TableView) -> Option<String> {
    let done = table.rows_done?;

    Some(match table.rows_total.filter(|total| *total > done && table.state != "streaming") {
        Some(total) => format!("{} of about {}", count(done), count(total)),
        None => count(done),
    })
}

fn findings(table: &TableView, command: &str) -> Vec<String> {
    let mut findings = Vec::from_iter(table.problem.clone());
    findings.extend(table.statement.iter().map(|statement| format!("To fix it, run: {statement}")));
    findings.extend(table.setting.iter().map(|setting| format!("See the setting {setting}.")));
    findings.extend(table.marks.iter().map(|mark| format!("{}: {}", mark.difference.replace('_', " "), mark.message)));

    if !table.marks.is_empty() {
        findings.push(format!("Once the copy is repaired: {command} --dismiss={}", shell_word(&table.name)));
    }

    findings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::samples::text;

    #[test]
    fn requests_and_verifications_are_shown() {
        let table = |name: &str| TableView { name: name.into(), state: "streaming".into(), ..TableView::default() };
        let result = LastVerification { outcome: "differs".into(), missing: 2, changed: 1, ..Default::default() };
        let tables = [
            TableView { copy_requested_ms: Some(0), ..table("a") },
            TableView { verification: Some(result), ..table("b") },
        ];

        let expected = "\
TABLE  STATE                      ROWS COPIED  LAST CHANGE  VERIFIED
b      streaming                            -            -  2 missing, 1 changed, 3s ago
a      streaming, copy requested            -            -  -
";
        assert_eq!(text(&lines("shop", &tables, 3000, 2)), expected);
    }

    #[test]
    fn tables_that_need_attention_come_first_with_their_fixes() {
        let tables = json!([
            {"name": "a", "state": "streaming", "marks": []},
            {"name": "b", "state": "copying", "rows_done": 5, "rows_total": 2000, "marks": []},
            {"name": "c d", "state": "waiting", "last_change_ms": -2000, "problem": "no column", "statement": "ALTER",
             "marks": [{"difference": "extra_rows", "message": "truncated", "since_ms": 0}]},
        ]);
        let tables: Vec<TableView> = serde_json::from_value(tables).unwrap();

        let expected = "\
TABLE  STATE                  ROWS COPIED  LAST CHANGE
c d    waiting, differs                 -       2s ago
b      copying           5 of about 2,000            -
and 1 more table: connect-node tables shop

c d:
    no column
    To fix it, run: ALTER
    extra rows: truncated
    Once the copy is repaired: connect-node tables shop --dismiss='c d'
";
        assert_eq!(text(&lines("shop", &tables, 0, 2)), expected);
    }
}
