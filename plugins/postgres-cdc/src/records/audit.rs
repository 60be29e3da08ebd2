//! Finds out what the column rules do to the captured tables, and which of their entries have no effect.

use connect_api::SchemaType;

use super::definition::{COLUMN_EXCLUDE_LIST, MESSAGE_KEY_COLUMNS};
use super::history::Origins;
use super::patterns::{NamePatterns, first_names};
use super::rules::{ColumnName, ColumnTransform, RuleKind, TransformRule};
use super::{RecordFactory, TypeCatalog};
use crate::Relation;

/// A setting, or an entry of one, that does not do what it says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RuleProblem {
    pub setting: String,
    pub message: String,
    pub remedy: String,
    /// Whether values are sent that the rule is clearly meant to hide.
    pub is_exposing: bool,
}

#[derive(Debug, Default)]
pub(crate) struct RuleAudit {
    /// The qualified names of the columns on which the rules have each effect.
    pub excluded: Vec<String>,
    pub masked: Vec<String>,
    pub truncated: Vec<String>,
    pub problems: Vec<RuleProblem>,
}

struct AuditedColumn<'a> {
    /// `SCHEMA.TABLE.COLUMN`, `TABLE.COLUMN` and `COLUMN`.
    names: [String; 3],
    origins: Origins,
    is_key: bool,
    is_included: bool,
    /// `None` if records omit the column's type.
    schema_type: Option<SchemaType>,
    rule: Option<&'a TransformRule>,
}

/// Why a rule has no effect on a column that it matches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    Key,
    Type,
    OtherRule,
}

impl RecordFactory {
    pub(crate) fn audit(&self, tables: &[&Relation], types: &TypeCatalog) -> RuleAudit {
        let rules = &self.0.settings.rules;
        let columns: Vec<AuditedColumn<'_>> = tables.iter().flat_map(|it| self.audited_columns(it, types)).collect();
        let mut audit = RuleAudit::default();

        for column in columns.iter().filter(|column| column.is_hidden()) {
            let list = match column.rule {
                _ if !column.is_included => &mut audit.excluded,
                Some(rule) if rule.transform.is_mask() => &mut audit.masked,
                _ => &mut audit.truncated,
            };
            list.push(column.names[0].clone());
        }

        for (setting, patterns, kind) in rules.lists() {
            let list = AuditedList { setting, patterns, kind, is_for_copy: rules.is_for_copy() };
            audit.problems.extend(list.problems(&columns));
        }
        audit
    }

    /// Returns whether an exclusion or a mask is meant for a column that the history has observed.
    pub(crate) fn is_private(&self, oid: u32, column: &str) -> bool {
        let origins = self.history().origins(oid, column).cloned().unwrap_or_default();
        let mut lists = self.0.settings.rules.lists();

        lists.any(|(_, patterns, kind)| kind.is_for_privacy() && origins.iter().any(|name| patterns.is_match(name)))
    }

    fn audited_columns(&self, relation: &Relation, types: &TypeCatalog) -> Vec<AuditedColumn<'_>> {
        let settings = &self.0.settings;
        let table = format!("{}.{}", relation.schema, relation.name);
        let key = self.key_positions(relation);
        let mut columns = vec![];

        for (position, column) in relation.columns.iter().enumerate() {
            let origins = self.history().origins(relation.id, &column.name).cloned().unwrap_or_default();
            let type_name = types.element_type_name(column);
            let name = ColumnName { table: &table, name: &column.name, type_name, origins: Some(&origins) };
            let (format, _) = settings.value_format(column, types, settings.rules.transform(name));

            columns.push(AuditedColumn {
                names: [name.qualified(), format!("{}.{}", relation.name, column.name), column.name.clone()],
                is_key: key.contains(&position),
                is_included: settings.rules.includes(name),
                schema_type: format.map(|format| format.schema().build().schema_type().clone()),
                rule: settings.rules.rule(name),
                origins,
            });
        }
        columns
    }
}

impl AuditedColumn<'_> {
    fn is_hidden(&self) -> bool {
        !self.is_key && (!self.is_included || self.rule.is_some_and(|rule| self.is_changed_by(&rule.transform)))
    }

    fn is_changed_by(&self, transform: &ColumnTransform) -> bool {
        match self.schema_type {
            Some(SchemaType::String) => transform.strength() > 0,
            Some(SchemaType::Bytes) => matches!(transform, ColumnTransform::Truncate(_)),
            _ => false,
        }
    }

    fn obstacle(&self, kind: RuleKind<'_>) -> Option<Obstacle> {
        match kind {
            RuleKind::Selection => None,
            _ if self.is_key => Some(Obstacle::Key),
            RuleKind::Exclusion => None,
            _ if !self.is_included || self.schema_type.is_none() => None,
            RuleKind::Transform(transform) if !self.is_changed_by(transform) => Some(Obstacle::Type),
            RuleKind::Transform(transform) => {
                let is_weaker = |rule: &TransformRule| rule.transform.strength() < transform.strength();
                self.rule.is_some_and(is_weaker).then_some(Obstacle::OtherRule)
            }
        }
    }
}

impl RuleKind<'_> {
    /// Returns whether the setting is for private values. A truncation usually only limits their size.
    fn is_for_privacy(self) -> bool {
        match self {
            RuleKind::Selection => false,
            RuleKind::Exclusion => true,
            RuleKind::Transform(transform) => transform.is_mask(),
        }
    }
}

/// The entries of one setting.
struct AuditedList<'a> {
    setting: &'a str,
    patterns: &'a NamePatterns,
    kind: RuleKind<'a>,
    is_for_copy: bool,
}

type Columns<'a> = Vec<&'a AuditedColumn<'a>>;

impl AuditedList<'_> {
    fn problems(&self, columns: &[AuditedColumn<'_>]) -> Vec<RuleProblem> {
        let follows_renames = !matches!(self.kind, RuleKind::Selection);
        let mut matched: Vec<Columns<'_>> = vec![vec![]; self.patterns.texts().len()];
        let mut renamed = matched.clone();
        let mut meant = matched.clone();

        for column in columns {
            let current = self.patterns.matching_entries(&column.names[..1]);
            let former = self.patterns.matching_entries(column.origins.iter().filter(|_| follows_renames));

            for entry in current.union(&former) {
                matched[*entry].push(column);
            }
            for entry in former.iter().filter(|_| current.is_empty()) {
                renamed[*entry].push(column);
            }
            for entry in self.patterns.matching_entries(&column.names[1..]) {
                meant[entry].push(column);
            }
        }

        let mut problems = vec![];
        for (index, entry) in self.patterns.texts().iter().enumerate() {
            if matched[index].is_empty() {
                problems.push(self.unmatched(entry, &meant[index]));
            }

            if !renamed[index].is_empty() {
                let finding = format!("still applies to {} after a rename, or as a partition", names(&renamed[index]));
                let remedy = "Write the new name. To send the values, make the entry stop matching the old one.";
                problems.push(self.problem(entry, &finding, remedy.to_owned()));
            }

            for obstacle in [Obstacle::Key, Obstacle::Type, Obstacle::OtherRule] {
                problems.extend(self.obstructed(entry, &matched[index], obstacle));
            }
        }
        problems
    }

    fn problem(&self, entry: &str, finding: &str, remedy: String) -> RuleProblem {
        let message = format!("the entry {entry} of {} {finding}", self.setting);

        RuleProblem { setting: self.setting.to_owned(), message, remedy, is_exposing: false }
    }

    /// `meant` has the columns that the entry matches without their schema or table.
    fn unmatched(&self, entry: &str, meant: &Columns<'_>) -> RuleProblem {
        let remedy = match meant.is_empty() {
            true => {
                "An entry must match SCHEMA.TABLE.COLUMN. If the column was renamed, write the new name.".to_owned()
            }
            false => format!("An entry must match SCHEMA.TABLE.COLUMN, as in {}.", names(meant)),
        };

        let is_exposing = self.kind.is_for_privacy() && meant.iter().any(|column| !column.is_hidden());
        RuleProblem { is_exposing, ..self.problem(entry, "matches no captured column", remedy) }
    }

    fn obstructed(&self, entry: &str, matched: &Columns<'_>, obstacle: Obstacle) -> Option<RuleProblem> {
        let columns: Columns<'_> =
            matched.iter().copied().filter(|it| it.obstacle(self.kind) == Some(obstacle)).collect();
        let other_setting = columns.first()?.rule.map_or("", |rule| &rule.setting);

        let (cause, remedy) = match obstacle {
            Obstacle::Key => {
                ("record keys are sent as they are", format!("Choose another key with {MESSAGE_KEY_COLUMNS}."))
            }
            Obstacle::Type => ("the values are not strings", format!("Use {COLUMN_EXCLUDE_LIST} instead.")),
            Obstacle::OtherRule => ("another rule takes precedence", format!("Leave them out of {other_setting}.")),
        };
        let finding = format!("does not hide {}, because {cause}", names(&columns));

        // A broad pattern may match such columns by the way, and a key may be left out of the value only to save space.
        let is_exposing = self.kind.is_for_privacy()
            && matched.iter().all(|column| column.obstacle(self.kind).is_some())
            && (self.is_for_copy || obstacle != Obstacle::Key);
        Some(RuleProblem { is_exposing, ..self.problem(entry, &finding, remedy) })
    }
}

fn names(columns: &Columns<'_>) -> String {
    first_names(columns.iter().map(|column| column.names[0].clone()))
}
