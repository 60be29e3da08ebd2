//! Implements the transformation.

use std::collections::BTreeSet;

use connect_api::config_def::{ParsedValues, Recommender};
use connect_api::{
    ByteString, ConfigDef, ConfigKey, ConnectError, HealthReporter, Importance, Props, Record, Result, Transformation,
    Type, Validator,
};
use connect_transforms::support::RecordPart;

use crate::assignment::{Assignment, Target};
use crate::budget::Budget;
use crate::compile;
use crate::error::{self, fail, reject_misplaced_tombstone, unless_tombstone};
use crate::evaluate::Evaluator;
use crate::fields::FieldEdit;
use crate::node::Node;
use crate::notices::Notices;
use crate::settings::{Setting, hmac_secret_key};
use crate::statements::{self, Removal};
use crate::type_check::TypeCheck;
use crate::val::Val;

const FILTER: Setting<Node> = Setting {
    name: "filter",
    compile: compile::condition,
    documentation: "Keeps only the records for which this CEL expression is true, such as value.amount > 100. It can \
                    use key, value, headers, topic, partition, offset, timestamp, keySchema and valueSchema.",
};
const TOPIC: Setting<Node> = Setting {
    name: "topic",
    compile: compile::expression,
    documentation: "The CEL expression for the new topic, such as 'orders-' + key.country. If the result is null, \
                    the record keeps its topic.",
};
const SET: Setting<Vec<Assignment>> = Setting {
    name: "set",
    compile: statements::assignments,
    documentation: "Assignments with semicolons between them, such as key = key.id; value.gross = value.net * 1.19. \
                    They can set key, value, their fields, headers.NAME, partition and timestamp, and run in order. \
                    To declare a type, write value.count: int32 = 1.",
};
const REMOVE: Setting<Vec<Removal>> = Setting {
    name: "remove",
    compile: statements::removals,
    documentation: "The fields and headers to remove after the assignments, such as value.card.number, headers.trace. \
                    A field that the schema lacks is an error, unless it is written as in value.?card.",
};

const TOMBSTONES: &str = "tombstones";
const TOMBSTONE_MODES: [&str; 3] = ["keep", "drop", "evaluate"];
/// Kafka's limit.
const TOPIC_BYTES_MAX: usize = 249;

/// Filters, routes and edits records.
#[derive(Default)]
pub struct ExpressionTransformation {
    filter: Option<(Node, TypeCheck)>,
    topic: Option<(Node, TypeCheck)>,
    assignments: Vec<(Assignment, TypeCheck)>,
    /// Each with the number of fields in its path that must exist.
    removed_fields: Vec<(RecordPart, FieldEdit, usize)>,
    removed_headers: Vec<ByteString>,
    /// The fields whose schemas may have changed, with children before their parents.
    edited_fields: Vec<(RecordPart, FieldEdit)>,
    drops_tombstones: bool,
    skips_tombstones: bool,
    notices: Notices,
}

struct TombstoneModes;

impl Recommender for TombstoneModes {
    fn valid_values(&self, _name: &str, _parsed: &ParsedValues) -> Vec<String> {
        TOMBSTONE_MODES.map(str::to_owned).into()
    }
}

impl Transformation for ExpressionTransformation {
    fn config(&self) -> ConfigDef {
        let documentation = "What happens to a record whose value is null. With keep, only the expressions that do not \
                             need the contents of the value apply to it. With drop, it is dropped. With evaluate, all \
                             expressions apply, and value is null.";
        let tombstones = ConfigKey::new(TOMBSTONES, Type::String, Importance::Medium, documentation)
            .default_value("keep")
            .validator(Validator::one_of(&TOMBSTONE_MODES))
            .recommender(TombstoneModes);

        // The order in which they apply, which is also the order in a form.
        let keys = [FILTER.key(), TOPIC.key(), SET.key(), REMOVE.key()].map(ConfigKey::optional);
        let keys = (1..).zip(keys.into_iter().chain([tombstones, hmac_secret_key()]));
        keys.fold(ConfigDef::new(), |definition, (order_in_group, key)| {
            definition.define(ConfigKey { order_in_group, ..key })
        })
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = self.config().parse(props)?;
        let assignments = SET.read(&config)?.unwrap_or_default();
        let removals = REMOVE.read(&config)?.unwrap_or_default();

        *self = ExpressionTransformation {
            filter: FILTER.read(&config)?.map(|filter| (filter, TypeCheck::default())),
            topic: TOPIC.read(&config)?.map(|topic| (topic, TypeCheck::default())),
            edited_fields: edited_fields(&assignments, &removals),
            assignments: assignments.into_iter().map(|assignment| (assignment, TypeCheck::default())).collect(),
            drops_tombstones: config.string(TOMBSTONES) == "drop",
            skips_tombstones: config.string(TOMBSTONES) != "evaluate",
            ..Default::default()
        };

        // A misspelled setting must not let all records through.
        let has_expression = self.filter.is_some() || self.topic.is_some() || !self.assignments.is_empty();
        if !has_expression && removals.is_empty() && !self.drops_tombstones {
            return Err(ConnectError::config("at least one of filter, topic, set and remove is required"));
        }

        for removal in removals {
            match removal {
                Removal::Field { part, path, required } => {
                    self.removed_fields.push((part, FieldEdit::new(&path), required))
                }
                Removal::Header(name) => self.removed_headers.push(name),
            }
        }
        Ok(())
    }

    fn set_health(&mut self, health: HealthReporter) {
        self.notices.health = health;
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        Ok(self.apply_to(&mut record)?.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        if self.drops_tombstones && record.value.value.is_null() {
            return Ok(false);
        }

        let budget = Budget::default();
        let mut evaluator = Evaluator::new(record, &budget, self.skips_tombstones);
        if let Some((filter, types)) = &mut self.filter {
            types.check(FILTER.name, filter, record)?;

            if unless_tombstone(FILTER.name, evaluator.test(filter))? == Some(false) {
                return Ok(false);
            }
        }

        let mut topic = None;
        if let Some((node, types)) = &mut self.topic {
            types.check(TOPIC.name, node, record)?;

            let name = reject_misplaced_tombstone("topic", evaluator.evaluate(node).and_then(topic_name));
            match unless_tombstone(TOPIC.name, name)? {
                Some(name) => topic = name,
                None => self.notices.report_skipped_tombstone(TOPIC.name, "topic"),
            }
        }

        self.edit(record, &budget)?;

        if let Some(topic) = topic {
            record.topic = topic;
        }
        Ok(true)
    }
}

impl ExpressionTransformation {
    fn edit(&mut self, record: &mut Record, budget: &Budget) -> Result<()> {
        // The null can reach the value through a field.
        let mut has_absorbed_null = false;

        for (assignment, types) in &mut self.assignments {
            types.check(SET.name, assignment.node(), record)?;

            let part = identifying_part(assignment.target());
            let mut applied = assignment.apply(record, budget, self.skips_tombstones);
            if let Some(part) = part {
                applied = reject_misplaced_tombstone(part, applied);
            }

            match (unless_tombstone(SET.name, applied)?, part) {
                (None, Some(part)) => self.notices.report_skipped_tombstone(SET.name, part),
                (None, None) => {}
                (Some(outcome), _) => {
                    has_absorbed_null |= outcome.has_absorbed_null;

                    if has_absorbed_null && outcome.has_lost_value {
                        self.notices.report_implicit_tombstone(SET.name);
                    }
                }
            }
        }

        // Check all fields first, because one removal may include another.
        for (part, field, required) in &self.removed_fields {
            unless_tombstone(REMOVE.name, field.check_exists(part.name(), part.select(record), *required))?;
        }
        for (part, field, _) in &mut self.removed_fields {
            unless_tombstone(REMOVE.name, field.remove(part.select_mut(record)))?;
        }
        for name in &self.removed_headers {
            record.headers.retain(|header| header.key != *name);
        }

        for (part, field) in &mut self.edited_fields {
            field.make_name_unique(part.select_mut(record), budget)?;
        }
        Ok(())
    }
}

/// Returns the name of a target that determines which record a tombstone deletes.
fn identifying_part(target: &Target) -> Option<&'static str> {
    match target {
        Target::Whole(RecordPart::Key) | Target::Field(RecordPart::Key, _) => Some("key"),
        Target::Partition => Some("partition"),
        _ => None,
    }
}

fn edited_fields(assignments: &[Assignment], removals: &[Removal]) -> Vec<(RecordPart, FieldEdit)> {
    let assigned = assignments.iter().filter_map(|assignment| match assignment.target() {
        Target::Field(part, path) => Some((*part, &path[..])),
        _ => None,
    });
    let parents_of_removed = removals.iter().filter_map(|removal| match removal {
        Removal::Field { part, path, .. } => Some((*part, &path[..path.len() - 1])),
        Removal::Header(_) => None,
    });

    let mut seen = BTreeSet::new();
    let mut fields: Vec<_> = assigned
        .chain(parents_of_removed)
        .flat_map(|(part, path)| (1..=path.len()).map(move |length| (part, &path[..length])))
        .filter(|(part, path)| seen.insert((part.name(), *path)))
        .collect();
    fields.sort_by_key(|(_, path)| std::cmp::Reverse(path.len()));

    fields.into_iter().map(|(part, path)| (part, FieldEdit::new(path))).collect()
}

/// Applies Kafka's rules in sinks too, where a topic becomes the name of a table or a directory.
fn topic_name(result: Val) -> error::Result<Option<ByteString>> {
    let name = match result {
        Val::Null => return Ok(None),
        Val::String(name) => name,
        other => return fail!("the result is of type {}; convert it with string()", other.type_name()),
    };

    let has_legal_characters = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if !has_legal_characters || name.len() > TOPIC_BYTES_MAX || matches!(&*name, "" | "." | "..") {
        return fail!(
            "the result is not a topic name, which has 1 to {TOPIC_BYTES_MAX} ASCII letters, digits, dots, underscores \
             and hyphens; replace other characters with replaceAll('[^a-zA-Z0-9._-]', '_')"
        );
    }

    Ok(Some(name))
}
