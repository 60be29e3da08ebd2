//! `connect-node history`: who did what to a connector, and what happened to it.

use anyhow::Result;
use connect_client::Request;
use connect_rest_model::{HistoryEntry, HistoryPage};

use crate::format::{parse_time, when};
use crate::{Connection, Console, Line, Style, Table, cluster, names, view};

const MAX_PAGE_ENTRIES: usize = 500;

/// Bounds the search for the entries that match a pattern.
const MAX_PAGES: usize = 200;

/// Options of `connect-node history`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The connectors, which may have been deleted. A name may contain * and ?. The default is all connectors.
    #[arg(value_name = "CONNECTOR")]
    connectors: Vec<String>,
    /// Show the old and new values of changed settings.
    #[arg(long)]
    diff: bool,
    /// The maximum number of entries.
    #[arg(long, short = 'n', default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Omit entries before this time, such as 2h (ago), 14:02 or 2026-03-01.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<i64>,
    /// Show only what this user did.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Show only these actions, such as changed,rolled_back or failed.
    #[arg(long = "action", value_name = "ACTION", value_delimiter = ',')]
    actions: Vec<String>,
    /// Print a JSON array, newest first.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let client = arguments.connection.client()?;
    let progress = console.progress("Reading the history");
    let (patterns, limit) = (&arguments.connectors, arguments.limit as usize);
    let only = patterns.first().filter(|name| patterns.len() == 1 && !names::is_pattern(name));
    let is_filtered = only.is_none() && !patterns.is_empty();
    let request = only.map_or(Request::get(&["activity"]), |name| Request::get(&["connectors", name, "history"]));
    let request = arguments.actions.iter().fold(request, |request, action| request.query("action", action));
    let request = request
        .query("limit", if is_filtered { MAX_PAGE_ENTRIES } else { limit.min(MAX_PAGE_ENTRIES) })
        .optional_query("since", arguments.since.map(|since| since.max(0)))
        .optional_query("user", arguments.user.as_ref());
    let is_wanted =
        |entry: &HistoryEntry| !is_filtered || patterns.iter().any(|it| names::matches(it, &entry.connector));
    let (mut entries, mut next, mut warning) = (Vec::new(), None, None);
    for _ in 0..MAX_PAGES {
        let request = request.clone().optional_query("before", next);
        let page: HistoryPage = cluster::fetch_extension(&client, "history", &request)?;
        entries.extend(page.entries.into_iter().filter(is_wanted));
        (next, warning) = (page.next, warning.or(page.warning));
        if next.is_none() || entries.len() >= limit {
            break;
        }
    }
    drop(progress);
    let has_more = next.is_some() || entries.len() > limit;
    entries.truncate(limit);
    if arguments.json {
        console.json(&entries)
    } else {
        console.lines(&lines(&entries, only.is_none(), arguments.diff))
    }?;
    warning.into_iter().for_each(|warning| console.warn(warning));
    if entries.is_empty() && !arguments.json {
        console.note("No entry matches.");
    }
    if has_more && !arguments.json {
        console.note(Line::new().styled(Style::Dim, "There are older entries; raise --limit to see them."));
    }
    Ok(())
}

fn lines(entries: &[HistoryEntry], with_connector: bool, with_diff: bool) -> Vec<Line> {
    let first_column = usize::from(!with_connector);
    let mut table = Table::new(&["CONNECTOR", "VERSION", "WHEN", "WHO", "WHAT"][first_column..]);
    for entry in entries {
        let who = if entry.outside { Some("(outside)".to_owned()) } else { entry.user.clone() };
        let style = if entry.action == "failed" { Style::Red } else { Style::Plain };
        let note = entry.note.as_ref().map(|note| format!(": {note}")).unwrap_or_default();
        let cells = [
            Line::from(&entry.connector),
            view::or_absent(entry.version.map(|version| version.to_string())).into(),
            when(entry.time).into(),
            view::or_absent(who).into(),
            Line::new().styled(style, &entry.summary).plain(note),
        ];
        table.row(cells.into_iter().skip(first_column));
        for change in entry.changes.iter().filter(|_| with_diff) {
            table.row(std::iter::repeat_n(Line::new(), 4 - first_column).chain([view::setting_change(change)]));
        }
    }
    table.lines()
}

#[cfg(test)]
mod tests {
    use connect_rest_model::SettingChange;

    use super::*;

    #[test]
    fn differences_appear_below_their_entry() {
        let change = |name: &str, before: Option<&str>, after: Option<&str>| SettingChange {
            name: name.into(),
            before: before.map(Into::into),
            after: after.map(Into::into),
        };
        let hidden = Some("[hidden]");
        let entry = HistoryEntry {
            version: Some(14),
            user: Some("ci".into()),
            summary: "changed a, b, c".into(),
            note: Some("Tune".into()),
            changes: vec![change("a", Some("1"), Some("2")), change("b", None, Some("x")), change("c", hidden, hidden)],
            ..HistoryEntry::default()
        };
        let lines: Vec<String> = lines(&[entry], false, true).iter().map(Line::to_string).collect();
        assert_eq!(lines[1], format!("14       {}  ci   changed a, b, c: Tune", when(0)));
        let what: Vec<&str> = lines[2..].iter().map(|line| &line[lines[0].find("WHAT").unwrap()..]).collect();
        assert_eq!(what, ["~ a: 1 -> 2", "+ b: x", "~ c: new secret"]);
    }
}
