//! Rejects or names the settings that a connector does not implement.

use connect_api::{ConfigDef, ConfigKey, Importance, ParsedValue, Props, Type, Validator};

use crate::audit::RuleProblem;
use crate::rules::is_transform_setting;

/// An unknown setting whose name starts with one of these was probably meant to hide data.
const FILTER_PREFIXES: [&str; 7] = ["col", "table", "exclude", "mask", "schema.ex", "schema.bl", "schema.wh"];

/// One that has a value and one of these parts certainly was.
const HIDING_WORDS: [&str; 5] = ["colum", "exclu", "exlu", "mask", "blacklist"];

/// The number of dot-separated parts of a name that are shown. Later ones may be a salt.
const SHOWN_PARTS_MAX: usize = 5;

/// A setting's name, its accepted no-op values, and a description of the feature.
#[derive(Clone, Copy)]
pub struct UnsupportedSetting(pub &'static str, pub &'static [&'static str], pub &'static str);

impl UnsupportedSetting {
    pub const CONVERTERS: Self = Self("converters", &[""], "Custom column conversion");
    pub const FAILURE_HANDLING: Self =
        Self("event.processing.failure.handling.mode", &["", "fail"], "Skipping changes that fail to process");
    pub const SYSTEM_TABLES: Self = Self("table.ignore.builtin", &["", "true"], "Capturing system tables");
    pub const SNAPSHOT_QUERY: Self =
        Self("snapshot.query.mode", &["", "select_all"], "A custom Java class for snapshot queries");
    pub const OPENLINEAGE: Self = Self("openlineage.integration.enabled", &["", "false"], "OpenLineage");

    pub fn accepts(self, value: &str) -> bool {
        self.1.iter().any(|word| value.eq_ignore_ascii_case(word))
    }

    /// Returns a definition that accepts only the no-op values, and gives the remedy for all others.
    pub fn key(self, remedy: &'static str) -> ConfigKey {
        let UnsupportedSetting(name, no_op_values, feature) = self;
        let accepted: Vec<&str> =
            no_op_values.iter().map(|value| if value.is_empty() { "empty" } else { *value }).collect();

        let validator = Validator::new(accepted.join(" or "), move |_, value| match value {
            Some(ParsedValue::String(text)) if !self.accepts(text) => {
                Err(format!("{feature} is not supported. {remedy}"))
            }
            _ => Ok(()),
        });

        let documentation = format!("{feature} is not supported. Values that enable it are rejected.");
        ConfigKey::new(name, Type::String, Importance::Low, &documentation).optional().validator(validator)
    }
}

/// Names the undefined settings that resemble a filter. Fails if one was meant to hide something.
pub fn unknown_filters(props: &Props, definition: &ConfigDef) -> Result<Vec<RuleProblem>, String> {
    let mut problems = vec![];

    for (name, value) in props.iter().filter(|(name, _)| definition.key(name).is_none() && !is_transform_setting(name))
    {
        let lowercase = name.to_ascii_lowercase();
        if !FILTER_PREFIXES.iter().any(|prefix| lowercase.starts_with(prefix)) {
            continue;
        }

        let before_salt = &name[..lowercase.find("salt").unwrap_or(name.len())];
        let shown = before_salt.split_terminator('.').take(SHOWN_PARTS_MAX).collect::<Vec<_>>().join(".");
        let remedy = "Correct its name, as in table.exclude.list, column.exclude.list or column.mask.with.8.chars.";

        if !value.trim().is_empty() && HIDING_WORDS.iter().any(|word| lowercase.contains(word)) {
            return Err(format!("{shown} is not a setting of this connector, and would hide nothing. {remedy}"));
        }
        problems.push(RuleProblem::for_setting(
            &shown,
            "is not a setting of this connector, and has no effect",
            remedy,
        ));
    }
    Ok(problems)
}
