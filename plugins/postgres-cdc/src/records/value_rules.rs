//! Describes the settings that determine the values of a table's records, so that a later task notices a change.

use std::collections::BTreeMap;

use connect_api::ParsedConfig;
use serde::{Deserialize, Serialize};

use super::definition::{
    BINARY_HANDLING_MODE, DECIMAL_HANDLING_MODE, EXACT_VALUES, HSTORE_HANDLING_MODE, INTERVAL_HANDLING_MODE,
    MONEY_FRACTION_DIGITS, TIME_PRECISION_MODE,
};
use super::format::ValueFormat;
use super::row::ColumnReader;
use super::settings::RecordSettings;

/// This is stored as JSON. Fields may only be added, and another text for the same rule would mark tables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ValueRules {
    /// The mask, hash or truncation of each column that has one.
    columns: BTreeMap<String, String>,
    /// The value of each setting that applies to the type of a column.
    modes: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_exact: bool,
    /// Whether `exact.values` changes the format of a column.
    #[serde(skip)]
    has_server_text: bool,
}

impl ValueRules {
    pub(super) fn new(settings: &RecordSettings, columns: &[ColumnReader]) -> ValueRules {
        let rule = |reader: &ColumnReader| Some((reader.column.clone(), reader.transform.as_ref()?.describe()?));
        let applies = |setting| columns.iter().any(|it| modes_of(&it.value_format, &it.type_name).contains(&setting));
        let modes = settings.mode_values.iter().filter(|(setting, _)| applies(*setting));

        ValueRules {
            columns: columns.iter().filter_map(rule).collect(),
            modes: modes.map(|(setting, value)| ((*setting).to_owned(), value.clone())).collect(),
            is_exact: settings.is_exact,
            has_server_text: columns.iter().any(|reader| reader.value_format.is_server_text()),
        }
    }

    /// Names a rule that differs in `new`. `columns` are those that were sent before, and still are.
    pub fn difference<'a>(&self, new: &ValueRules, mut columns: impl Iterator<Item = &'a str>) -> Option<String> {
        if let Some(column) = columns.find(|column| self.columns.get(*column) != new.columns.get(*column)) {
            return Some(format!("the mask or truncation of the column {column}"));
        }

        if (new.has_server_text && !self.is_exact) || (self.is_exact && !new.is_exact) {
            return Some(EXACT_VALUES.to_owned());
        }

        let changed =
            new.modes.iter().find(|(setting, value)| self.modes.get(*setting).is_some_and(|old| old != *value));
        changed.map(|(setting, _)| setting.clone())
    }

    /// Returns whether the column is masked, hashed or truncated.
    pub fn changes_column(&self, column: &str) -> bool {
        self.columns.contains_key(column)
    }

    /// `new_name` returns `None` for a dropped column.
    pub fn rename_columns(&mut self, new_name: impl Fn(&String) -> Option<String>) {
        self.columns = self.columns.iter().filter_map(|(name, rule)| Some((new_name(name)?, rule.clone()))).collect();
    }

    /// Takes over the rules of these columns. Dropped columns keep theirs, because a restart can repeat their changes.
    pub fn update<'a>(&mut self, new: ValueRules, columns: impl Iterator<Item = &'a str>) {
        for column in columns {
            self.columns.remove(column);
        }

        self.columns.extend(new.columns);
        self.modes.extend(new.modes);
        self.is_exact = new.is_exact;
    }
}

pub(super) fn mode_values(config: &ParsedConfig) -> Vec<(&'static str, String)> {
    let modes = [
        BINARY_HANDLING_MODE,
        DECIMAL_HANDLING_MODE,
        HSTORE_HANDLING_MODE,
        INTERVAL_HANDLING_MODE,
        TIME_PRECISION_MODE,
    ];

    let mut values = modes.map(|setting| (setting, config.string(setting).to_ascii_lowercase())).to_vec();
    values.push((MONEY_FRACTION_DIGITS, config.short(MONEY_FRACTION_DIGITS).to_string()));
    values
}

/// Returns the settings that can give a column another format.
fn modes_of(format: &ValueFormat, type_name: &str) -> &'static [&'static str] {
    match format {
        ValueFormat::Array(element) => modes_of(element, type_name.trim_start_matches('_')),
        ValueFormat::Bytes(_) | ValueFormat::Unknown(_) => &[BINARY_HANDLING_MODE],
        ValueFormat::Float64 if type_name == "float8" => &[],
        ValueFormat::Float64
        | ValueFormat::Decimal { .. }
        | ValueFormat::VariableDecimal
        | ValueFormat::ShortestDecimal
        | ValueFormat::DecimalString { .. } => &[DECIMAL_HANDLING_MODE],
        ValueFormat::Money { .. } => &[DECIMAL_HANDLING_MODE, MONEY_FRACTION_DIGITS],
        ValueFormat::Hstore(_) => &[HSTORE_HANDLING_MODE],
        ValueFormat::Interval(_) => &[INTERVAL_HANDLING_MODE, TIME_PRECISION_MODE],
        ValueFormat::Date(_)
        | ValueFormat::Time(_)
        | ValueFormat::Timestamp(_)
        | ValueFormat::TimeInUtc
        | ValueFormat::TimestampInUtc { .. }
        | ValueFormat::Structured(..) => &[TIME_PRECISION_MODE],
        _ => &[],
    }
}
