//! Says which tables with rows from elsewhere a user has handed over to a sink.

use connect_api::ConnectError;
use connect_api::tables::{TableState, TableStatus};
use connect_copy::sink_settings::DELETE_STALE_ROWS;

use crate::state::TargetName;
use crate::store::{Failure, FailureKind};

/// The schema that an entry may omit.
const DEFAULT_SCHEMA: &str = "public";

#[derive(Debug, Clone, Default)]
pub struct TakeOver {
    /// The sink's setting that has the entries.
    pub setting: &'static str,
    /// Each is a table's name in the target, `SCHEMA.*` or `*`.
    pub entries: Vec<String>,
}

impl TakeOver {
    pub fn includes(&self, table: &TargetName) -> bool {
        let has_other_sink = false;

        self.includes_table_of(table, has_other_sink)
    }

    /// The entries stay in the settings, so a wildcard must not hand over a table that another sink fills later.
    pub(crate) fn includes_table_of(&self, table: &TargetName, has_other_sink: bool) -> bool {
        let schema = table.schema.as_deref();
        let is_match = |entry: &str| {
            let in_schema = schema.and_then(|schema| entry.strip_prefix(schema)?.strip_prefix('.'));
            let name = in_schema.or(schema.is_none_or(|schema| schema == DEFAULT_SCHEMA).then_some(entry));

            let is_wildcard = entry == "*" || name == Some("*");
            (is_wildcard && !has_other_sink) || name == Some(&table.name)
        };

        self.entries.iter().any(|entry| is_match(entry))
    }

    /// Tells a user how to continue. `tables` is the list that would hand them over.
    pub fn remedy(&self, tables: &str) -> String {
        format!(
            "To replace those rows, pass `--take-over {tables}` to the copy, which sets the sink's {}. To keep them, \
             choose another target or schema. To merge the rows, set {DELETE_STALE_ROWS}=false",
            self.setting
        )
    }

    /// Makes a table wait untouched.
    pub(crate) fn refusal(&self, table: &TargetName) -> Failure {
        let message = format!("{table} has rows that this copy has not written. {}", self.remedy(&table.to_string()));
        let status = TableStatus::new(TableState::Waiting).with_problem(&message).with_setting(self.setting);

        let mut failure = Failure::new(FailureKind::Blocked, ConnectError::config(message));
        *failure.status = status;
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_without_a_schema_hands_over_no_table_of_another_schema() {
        let tables = [None, Some("public"), Some("sales")];
        let tables = tables.map(|schema| TargetName { schema: schema.map(str::to_owned), name: "orders".to_owned() });

        for (entry, expected) in [
            ("orders", [true, true, false]),
            ("public.orders", [false, true, false]),
            ("sales.orders", [false, false, true]),
            ("sales.*", [false, false, true]),
            ("*", [true, true, true]),
            ("order", [false, false, false]),
            ("", [false, false, false]),
        ] {
            let take_over = TakeOver { entries: vec![entry.to_owned()], ..TakeOver::default() };

            assert_eq!(tables.each_ref().map(|table| take_over.includes(table)), expected, "{entry}");
        }
    }
}
