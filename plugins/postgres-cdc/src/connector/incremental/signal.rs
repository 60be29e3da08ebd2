//! Parses signals, which are rows that users insert into the table named by `signal.data.collection` to control
//! incremental snapshots. Each signal has an ID, a type and data.

use connect_capture::NamePatterns;
use serde_json::Value as Json;

use super::super::offset::RequestedTable;
use crate::Datum;

/// The signal types of watermarks, the rows that the connector itself writes before and after it reads a chunk of a
/// table.
pub(super) const OPEN: &str = "snapshot-window-open";
pub(super) const CLOSE: &str = "snapshot-window-close";

const ID_COLUMN: usize = 0;
const TYPE_COLUMN: usize = 1;
const DATA_COLUMN: usize = 2;

/// Settings for signals and incremental snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) struct SignalSettings {
    /// Schema and name of the signal table.
    pub table: (String, String),
    /// Number of rows per chunk.
    pub chunk_rows: usize,
    /// Whether the connector deletes its watermark rows, as it does with the `insert_delete` strategy.
    pub deletes_watermarks: bool,
}

/// A parsed signal.
#[derive(Debug, Clone)]
pub(in crate::connector) enum Signal {
    Execute(Execute),
    /// Stops the snapshot of the matching tables, or of all tables if `None`.
    Stop(Option<NamePatterns>),
    Pause,
    Resume,
    /// A message to log.
    Log(String),
    /// A closing watermark. The ID starts with the chunk's ID.
    Close(String),
}

/// An `execute-snapshot` signal.
#[derive(Debug, Clone)]
pub(in crate::connector) struct Execute {
    /// The signal's ID.
    pub id: String,
    /// Table name patterns, both as written and compiled.
    tables: Vec<(String, NamePatterns)>,
    /// Row filters for matching tables.
    conditions: Vec<(NamePatterns, String)>,
    /// The column to order rows by instead of the primary key (`surrogate-key`).
    surrogate: Option<String>,
}

impl Signal {
    /// Returns whether a row is an `execute-snapshot` signal.
    pub fn is_execute(row: &[Datum]) -> bool {
        text(row, TYPE_COLUMN) == "execute-snapshot"
    }

    /// Parses an inserted row. Returns `None` if no action is needed, and an error if the signal is invalid or
    /// unsupported.
    pub fn read(row: &[Datum]) -> Result<Option<Signal>, String> {
        let id = text(row, ID_COLUMN);
        Signal::read_row(id, row).map_err(|reason| format!("ignoring signal {id:?}: {reason}"))
    }

    fn read_row(id: &str, row: &[Datum]) -> Result<Option<Signal>, String> {
        let data = text(row, DATA_COLUMN);
        let data = || match data.trim() {
            "" => Ok(Json::Null),
            data => serde_json::from_str::<Json>(data).map_err(|error| format!("its data is not valid JSON: {error}")),
        };
        Ok(Some(match text(row, TYPE_COLUMN) {
            "execute-snapshot" => Signal::Execute(Execute::read(id, &data()?)?),
            "stop-snapshot" => {
                let data = data()?;
                check_type(&data)?;
                let tables = table_patterns(&data, "data-collections")?;
                Signal::Stop(if tables.is_empty() { None } else { Some(NamePatterns::from_expressions(&tables)?) })
            }
            "pause-snapshot" => Signal::Pause,
            "resume-snapshot" => Signal::Resume,
            "log" => match data()?.get("message").and_then(Json::as_str) {
                Some(message) => Signal::Log(message.to_owned()),
                None => return Err("its data has no message field".to_owned()),
            },
            CLOSE => Signal::Close(id.to_owned()),
            OPEN => return Ok(None),
            other => return Err(format!("unsupported signal type {other:?}")),
        }))
    }

    /// Parses a deleted row. With `insert_delete`, the deletion of the opening watermark serves as the closing
    /// watermark.
    pub fn from_deleted_row(row: &[Datum]) -> Signal {
        Signal::Close(text(row, ID_COLUMN).to_owned())
    }
}

impl Execute {
    fn read(id: &str, data: &Json) -> Result<Execute, String> {
        check_type(data)?;
        let tables = table_patterns(data, "data-collections")?;
        if tables.is_empty() {
            return Err("its data has no data-collections field listing the tables to snapshot".to_owned());
        }
        let conditions = data["additional-conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
        let condition = |condition: &Json| match (condition["data-collection"].as_str(), condition["filter"].as_str()) {
            (Some(tables), Some(filter)) => {
                Ok((NamePatterns::from_expressions(&[unquote(tables)])?, filter.to_owned()))
            }
            _ => Err("an entry in additional-conditions has no data-collection or no filter".to_owned()),
        };
        let table = |table: String| {
            NamePatterns::from_expressions(std::slice::from_ref(&table)).map(|patterns| (table, patterns))
        };
        Ok(Execute {
            id: id.to_owned(),
            tables: tables.into_iter().map(table).collect::<Result<_, String>>()?,
            conditions: conditions.iter().map(condition).collect::<Result<_, String>>()?,
            surrogate: data["surrogate-key"].as_str().map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned),
        })
    }

    /// Returns the tables in `readable_tables` that this signal requests.
    pub fn matching_tables(&self, readable_tables: &[String]) -> Vec<RequestedTable> {
        let mut requested_tables: Vec<RequestedTable> = vec![];
        for (tables, patterns) in &self.tables {
            let previous_count = requested_tables.len();
            for table in readable_tables.iter().filter(|table| patterns.is_match(table)) {
                if !requested_tables.iter().any(|requested| requested.table == *table) {
                    requested_tables.push(self.requested(table));
                }
            }
            if requested_tables.len() == previous_count {
                let signal = &self.id;
                tracing::warn!(
                    signal,
                    tables,
                    "the signal requests tables that are not in the publication or are excluded by the table filters"
                );
            }
        }
        requested_tables
    }

    fn requested(&self, table: &str) -> RequestedTable {
        let condition = self.conditions.iter().find(|(tables, _)| tables.is_match(table));
        RequestedTable {
            table: table.to_owned(),
            condition: condition.map(|(_, condition)| format!("({condition})")),
            surrogate: self.surrogate.clone(),
            signal: Some(self.id.clone()),
        }
    }
}

fn check_type(data: &Json) -> Result<(), String> {
    let kind = data["type"].as_str().unwrap_or("incremental");
    if kind.eq_ignore_ascii_case("incremental") {
        return Ok(());
    }
    Err(format!("unsupported snapshot type {kind:?}; only incremental snapshots are supported"))
}

/// Reads a list of table name patterns. A missing field yields an empty list.
fn table_patterns(data: &Json, field: &str) -> Result<Vec<String>, String> {
    let patterns = match &data[field] {
        Json::Null => Some(vec![]),
        Json::Array(items) => items.iter().map(|text| text.as_str().map(unquote)).collect(),
        _ => None,
    };
    patterns.ok_or_else(|| format!("{field} must be a list of strings"))
}

/// Removes quotes, which Debezium allows in names.
fn unquote(name: &str) -> String {
    name.trim().replace('"', "")
}

fn text(row: &[Datum], index: usize) -> &str {
    match row.get(index) {
        Some(Datum::Text(text)) => std::str::from_utf8(text).unwrap_or_default(),
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(kind: &str, data: &str) -> Vec<Datum> {
        ["s-1", kind, data].map(|text| Datum::Text(text.to_owned().into())).to_vec()
    }

    fn read(kind: &str, data: &str) -> Result<Option<Signal>, String> {
        Signal::read(&row(kind, data))
    }

    #[test]
    fn execute_signal_selects_tables_by_name() {
        let data = r#"{"data-collections": ["\"public\".\"users\"", "public\\.o.*", "public.other"],
            "additional-conditions": [{"data-collection": "public.orders", "filter": "id > 5 OR id = 1"}],
            "surrogate-key": "number"}"#;
        let Ok(Some(Signal::Execute(execute))) = read("execute-snapshot", data) else { panic!("{data}") };
        let known = ["public.items", "public.orders", "public.users"].map(str::to_owned);
        let found = execute.matching_tables(&known);
        let tables: Vec<&str> = found.iter().map(|requested| requested.table.as_str()).collect();
        assert_eq!(tables, ["public.users", "public.orders"]);
        assert_eq!((found[0].condition.as_deref(), found[0].surrogate.as_deref()), (None, Some("number")));
        assert_eq!(
            (found[1].condition.as_deref(), found[1].signal.as_deref()),
            (Some("(id > 5 OR id = 1)"), Some("s-1"))
        );
        assert!(Signal::is_execute(&row("execute-snapshot", data)));
    }

    #[test]
    fn parses_other_signal_types() {
        assert!(matches!(read("stop-snapshot", ""), Ok(Some(Signal::Stop(None)))));
        let some = r#"{"type": "INCREMENTAL", "data-collections": ["public.a", "public.b"]}"#;
        let Ok(Some(Signal::Stop(Some(tables)))) = read("stop-snapshot", some) else { panic!("{some}") };
        assert!(tables.is_match("public.b") && !tables.is_match("public.c"));
        assert!(matches!(read("pause-snapshot", "whatever"), Ok(Some(Signal::Pause))));
        assert!(matches!(read("resume-snapshot", ""), Ok(Some(Signal::Resume))));
        assert!(matches!(read("log", r#"{"message": "hello"}"#), Ok(Some(Signal::Log(message))) if message == "hello"));
        assert!(matches!(read(CLOSE, ""), Ok(Some(Signal::Close(id))) if id == "s-1"));
        assert!(matches!(read(OPEN, ""), Ok(None)));
    }

    #[test]
    fn invalid_signals_report_reason() {
        for (kind, data, reason) in [
            ("schema-changes", "{}", "schema-changes"),
            ("execute-snapshot", "", "data-collections"),
            ("execute-snapshot", "{", "not valid JSON"),
            ("execute-snapshot", r#"{"data-collections": ["a("]}"#, "a("),
            ("execute-snapshot", r#"{"data-collections": [5]}"#, "must be a list of strings"),
            ("execute-snapshot", r#"{"type": "blocking", "data-collections": ["a"]}"#, "blocking"),
            ("execute-snapshot", r#"{"data-collections": ["a"], "additional-conditions": [{}]}"#, "filter"),
            ("log", "{}", "message"),
        ] {
            let error = read(kind, data).unwrap_err();
            assert!(error.contains(reason), "{kind} {data}: {error}");
        }
        assert!(Signal::read(&[]).is_err());
    }
}
