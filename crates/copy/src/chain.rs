//! Classifies a connector's transformations by what they can do to a row. Plugins do not declare that, so it follows
//! from their names and settings.

use connect_api::{ConnectError, Props, Record, Result};

/// Plugins that treat all rows of a table alike, and change no value.
const STRUCTURAL: &[&str] = &[
    "ByLogicalTableRouter",
    "DropHeaders",
    "ExtractField",
    "ExtractNewRecordState",
    "Filter",
    "Flatten",
    "HasHeaderKey",
    "InsertField",
    "InsertHeader",
    "RecordIsTombstone",
    "RegexRouter",
    "ReplaceField",
    "SetSchemaMetadata",
    "ToLogicalTopicRouter",
    "TopicNameMatches",
    "ValueToKey",
];

/// Other plugins that never drop a row.
const VALUE_CHANGING: &[&str] = &["Cast", "HeaderFrom", "HoistField", "MaskField", "TimestampConverter"];

/// A transformation or a predicate.
pub struct ChainStep<'a> {
    pub alias: &'a str,
    pub class: &'a str,
    pub settings: &'a Props,
}

type Apply = dyn FnMut(Record) -> Result<Option<Record>> + Send;

/// The transformations of one connector.
pub struct Chain {
    pub(crate) apply: Box<Apply>,
    /// Whether every row has to pass the chain to be compared.
    pub(crate) depends_on_rows: bool,
    /// Whether it may drop some rows of a table, and keep others.
    pub(crate) selects_rows: bool,
    /// Whether it drops deletes, or the update with which a row stops passing a filter.
    pub(crate) keeps_old_rows: bool,
    /// Whether a column may have another name in the target.
    pub(crate) may_rename: bool,
}

impl Chain {
    /// Fails if the chain's result for a row cannot be reproduced, or is spread over several tables.
    pub fn new(connector: &str, steps: &[ChainStep<'_>], apply: Box<Apply>) -> Result<Chain> {
        let keeps_old_rows = keeps_old_rows(steps);
        let may_rename = steps.iter().any(ChainStep::may_rename);
        let mut chain = Chain { apply, depends_on_rows: false, selects_rows: false, keeps_old_rows, may_rename };

        for step in steps {
            if let Some(obstacle) = step.obstacle() {
                let message =
                    format!("the copy cannot be compared, because '{}' in {connector} {obstacle}", step.alias);
                return Err(ConnectError::config(message).with_setting("transforms"));
            }

            if !STRUCTURAL.contains(&step.name()) {
                chain.depends_on_rows = true;
                chain.selects_rows |= !VALUE_CHANGING.contains(&step.name());
            }
        }

        Ok(chain)
    }
}

/// Returns whether the steps may drop a change of a row that the target has.
pub fn may_leave_stale_rows(steps: &[ChainStep<'_>]) -> bool {
    let has = |name: &str| steps.iter().any(|step| step.name() == name);

    keeps_old_rows(steps) || (has("Filter") && !has("RecordIsTombstone") && !has("TopicNameMatches"))
}

fn keeps_old_rows(steps: &[ChainStep<'_>]) -> bool {
    let has = |name: &str| steps.iter().any(|step| step.name() == name);
    let drops_tombstones = has("Filter") && has("RecordIsTombstone");

    steps.iter().any(|step| match step.name() {
        "ExtractNewRecordState" => drops_tombstones || step.settings.values().any(|value| value.trim() == "drop"),
        name => name.starts_with("Expression") && (step.settings.contains_key("filter") || has("Filter")),
    })
}

impl ChainStep<'_> {
    fn name(&self) -> &str {
        let class = self.class.rsplit('.').next().unwrap_or_default();

        class.split('$').next().unwrap_or_default()
    }

    fn may_rename(&self) -> bool {
        let name = self.name();
        let is_known = STRUCTURAL.contains(&name) || VALUE_CHANGING.contains(&name);

        !is_known || matches!(name, "Flatten" | "ReplaceField")
    }

    fn obstacle(&self) -> Option<&'static str> {
        let has = |setting: &str| self.settings.get(setting).is_some_and(|value| !value.trim().is_empty());
        let is_expression = self.name().starts_with("Expression");
        let reads_clock = is_expression && self.settings.values().any(|value| value.contains("now("));

        if reads_clock || self.name() == "TimestampRouter" {
            return Some("depends on the time");
        }

        let routes_rows = has("route.by.field") || self.name() == "EventRouter" || (is_expression && has("topic"));
        routes_rows.then_some("chooses a topic for each row")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(class: &str, setting: &str, value: &str) -> Option<(bool, bool)> {
        let settings = Props::from([(setting.to_owned(), value.to_owned())]);
        let steps = [ChainStep { alias: "a", class, settings: &settings }];

        let chain = Chain::new("c", &steps, Box::new(|record| Ok(Some(record)))).ok()?;
        Some((chain.depends_on_rows, chain.selects_rows))
    }

    #[test]
    fn only_steps_that_drop_events_keep_old_rows() {
        for (class, setting, value, expected) in [
            ("ExtractNewRecordState", "delete.tombstone.handling.mode", "drop", true),
            ("ExtractNewRecordState", "delete.tombstone.handling.mode", "tombstone", false),
            ("Expression", "filter", "value.op != 'd'", true),
            ("Expression", "key", "value.id", false),
        ] {
            let settings = Props::from([(setting.to_owned(), value.to_owned())]);

            assert_eq!(keeps_old_rows(&[ChainStep { alias: "a", class, settings: &settings }]), expected, "{value}");
        }
    }

    #[test]
    fn only_known_plugins_are_skipped_and_unrepeatable_ones_are_rejected() {
        assert_eq!(classify("io.debezium.transforms.ExtractNewRecordState", "", ""), Some((false, false)));
        assert_eq!(classify("MaskField$Value", "fields", "a"), Some((true, false)));
        assert_eq!(classify("com.example.Own", "", ""), Some((true, true)));

        assert_eq!(classify("ExtractNewRecordState", "route.by.field", "a"), None);
        assert_eq!(classify("Expression", "filter", "now() > value.at"), None);
        assert_eq!(classify("TimestampRouter", "", ""), None);
    }
}
