//! Finds out what the column rules do to the captured tables, and which of their entries have no effect.

use connect_api::tables::{TableState, TableStatus};
use connect_api::{ConnectionTest, SchemaType};

use crate::definition::{COLUMN_EXCLUDE_LIST, MESSAGE_KEY_COLUMNS, TABLE_EXCLUDE_LIST};
use crate::guard::RuleGuard;
use crate::patterns::{NAMES_MAX, NamePatterns, first_names};
use crate::rules::{ColumnRules, ColumnTransform, Origins, RuleKind, TransformRule};

/// The subjects in a connection test.
const COLUMNS: &str = "columns";
const SETTINGS: &str = "settings";
/// The worker rejects a configuration that fails this check.
const HIDING_RULES: &str = "hiding rules";

/// A setting, or an entry of one, that does not do what it says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleProblem {
    pub setting: String,
    /// Empty if the problem is not about one entry.
    pub entry: String,
    pub message: String,
    pub remedy: String,
    /// Whether values are sent that the rule is clearly meant to hide.
    pub is_exposing: bool,
    /// Whether it fails the connection test.
    pub is_rejected: bool,
}

impl RuleProblem {
    pub fn for_setting(setting: &str, finding: &str, remedy: &str) -> RuleProblem {
        let message = format!("{setting} {finding}");

        RuleProblem { setting: setting.to_owned(), message, remedy: remedy.to_owned(), ..RuleProblem::default() }
    }

    pub fn for_entry(setting: &str, entry: &str, finding: &str, remedy: &str) -> RuleProblem {
        let message = format!("the entry {entry} of {setting} {finding}");

        RuleProblem { entry: entry.to_owned(), message, ..RuleProblem::for_setting(setting, finding, remedy) }
    }

    /// Returns the status of a table that is held back for this problem.
    pub fn to_status(&self) -> TableStatus {
        let problem = format!("{}. {}", self.message, self.remedy.trim_end_matches('.'));

        TableStatus::new(TableState::NotCaptured).with_problem(problem).with_setting(&self.setting)
    }

    /// Describes the generated columns that are omitted because of their inputs.
    pub fn for_derived_columns(columns: &[String]) -> Option<RuleProblem> {
        let names = first_names(columns.iter().cloned());

        (!columns.is_empty()).then(|| RuleProblem {
            setting: COLUMN_EXCLUDE_LIST.to_owned(),
            message: format!("generated columns are omitted, because they are computed from hidden ones: {names}"),
            remedy: "Exclude or mask them too.".to_owned(),
            ..RuleProblem::default()
        })
    }

    /// Describes the generated columns that are sent despite their inputs, because they are in a key.
    pub fn for_revealing_keys(columns: &[String]) -> Option<RuleProblem> {
        let names = first_names(columns.iter().cloned());

        (!columns.is_empty()).then(|| RuleProblem {
            setting: COLUMN_EXCLUDE_LIST.to_owned(),
            message: format!("record keys have generated columns that are computed from hidden ones: {names}"),
            remedy: "Give their tables other keys, or exclude the tables.".to_owned(),
            is_exposing: true,
            ..RuleProblem::default()
        })
    }

    /// Describes an entry of `table.exclude.list` that matches the tables in `meant` only without their schema.
    pub fn for_unqualified_table(entry: &str, meant: &str) -> RuleProblem {
        let remedy = format!("An entry must match SCHEMA.TABLE: write {meant}.");

        RuleProblem {
            is_exposing: true,
            ..RuleProblem::for_entry(TABLE_EXCLUDE_LIST, entry, "matches no table", &remedy)
        }
    }
}

#[derive(Debug, Default)]
pub struct RuleAudit {
    /// The qualified names of the columns on which the rules have each effect.
    pub excluded: Vec<String>,
    pub masked: Vec<String>,
    /// The masked columns that have the same value in each row.
    pub constant: Vec<String>,
    pub truncated: Vec<String>,
    pub problems: Vec<RuleProblem>,
    /// One problem for each entry that holds back tables.
    pub holds: Vec<RuleProblem>,
}

pub struct AuditedColumn<'a> {
    /// `SCHEMA.TABLE.COLUMN`, `TABLE.COLUMN` and `COLUMN`.
    pub names: [String; 3],
    pub origins: Origins,
    /// Whether the column inherits its rules from a partitioned table. That is no rename, so it needs no note.
    pub is_in_partition: bool,
    pub is_key: bool,
    pub is_included: bool,
    /// Whether it is omitted only because it is computed from a hidden column.
    pub is_derived: bool,
    /// `None` if records omit the column's type.
    pub schema_type: Option<SchemaType>,
    pub rule: Option<&'a TransformRule>,
}

/// Why a rule has no effect on a column that it matches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    Key,
    Type,
}

impl RuleAudit {
    pub fn new(rules: &ColumnRules, columns: &[AuditedColumn<'_>]) -> RuleAudit {
        let mut audit = RuleAudit::default();

        for column in columns.iter().filter(|column| column.is_hidden()) {
            let list = match column.rule {
                _ if !column.is_included => &mut audit.excluded,
                Some(rule) if rule.transform.is_mask() => &mut audit.masked,
                _ => &mut audit.truncated,
            };
            list.push(column.names[0].clone());

            if column.is_included && column.rule.is_some_and(|rule| matches!(rule.transform, ColumnTransform::Mask(_)))
            {
                audit.constant.push(column.names[0].clone());
            }
        }

        for (setting, patterns, kind) in rules.lists() {
            let list = AuditedList { setting, patterns, kind, rules };
            audit.problems.extend(list.problems(columns));
        }

        let derived = |is_key: bool| {
            let columns = columns.iter().filter(|column| column.is_derived && column.is_key == is_key);

            Vec::from_iter(columns.map(|column| column.names[0].clone()))
        };
        audit.problems.extend(RuleProblem::for_derived_columns(&derived(false)));
        audit.problems.extend(RuleProblem::for_revealing_keys(&derived(true)));
        audit
    }

    /// Replaces the problems of the entries that hold back tables.
    pub fn add_holds(&mut self, guard: &RuleGuard) {
        let is_same = |a: &RuleProblem, b: &RuleProblem| (&a.setting, &a.entry) == (&b.setting, &b.entry);

        for hold in guard.held_tables().into_values() {
            if !self.holds.iter().any(|known| is_same(known, &hold)) {
                self.problems.retain(|problem| !is_same(problem, &hold));
                self.holds.push(hold);
            }
        }
    }

    pub fn into_problems(self) -> Vec<RuleProblem> {
        [self.holds, self.problems].concat()
    }

    /// Lists the effects and the problems in a connection test.
    pub fn report(mut self, test: &ConnectionTest) {
        let rejected = Vec::from_iter(self.problems.extract_if(.., |problem| problem.is_rejected));

        for problem in self.holds.iter().chain(&rejected).take(NAMES_MAX) {
            test.failed(HIDING_RULES, &problem.setting, &problem.message, &problem.remedy);
        }

        for (effect, columns) in [("exclude", self.excluded), ("mask", self.masked), ("truncate", self.truncated)] {
            if !columns.is_empty() {
                test.passed(COLUMNS, format!("the rules {effect} {}", first_names(columns.into_iter())));
            }
        }

        for problem in self.problems.iter().take(NAMES_MAX) {
            test.warning(SETTINGS, &problem.setting, &problem.message, &problem.remedy);
        }

        if let Some(next) = self.problems.get(NAMES_MAX) {
            let message = format!("{} more entries have no effect", self.problems.len() - NAMES_MAX);
            test.warning(SETTINGS, &next.setting, message, "Correct the others, and test again.");
        }
    }
}

impl AuditedColumn<'_> {
    fn is_hidden(&self) -> bool {
        !self.is_key && (!self.is_included || self.rule.is_some_and(|rule| self.is_changed_by(&rule.transform)))
    }

    fn is_changed_by(&self, transform: &ColumnTransform) -> bool {
        self.schema_type.as_ref().is_some_and(|schema_type| transform.changes(schema_type))
    }

    fn obstacle(&self, kind: RuleKind<'_>) -> Option<Obstacle> {
        match kind {
            RuleKind::Selection => None,
            _ if self.is_key => Some(Obstacle::Key),
            RuleKind::Exclusion => None,
            _ if !self.is_included || self.schema_type.is_none() => None,
            RuleKind::Transform(transform) => (!self.is_changed_by(transform)).then_some(Obstacle::Type),
        }
    }
}

impl RuleKind<'_> {
    /// Returns whether the setting is for private values. A truncation usually only limits their size.
    pub fn is_for_privacy(self) -> bool {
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
    rules: &'a ColumnRules,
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
            let origins = column.origins.iter().filter(|_| follows_renames);
            let former = self.patterns.matching_entries(origins);

            for entry in current.union(&former) {
                matched[*entry].push(column);
            }
            for entry in former.iter().filter(|_| current.is_empty() && !column.is_in_partition) {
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
                let finding = format!("still applies to {} through a former name", names(&renamed[index]));
                let remedy = "Write the new name. To send the values, make the entry stop matching the old one.";
                problems.push(self.problem(entry, &finding, remedy.to_owned()));
            }

            for obstacle in [Obstacle::Key, Obstacle::Type] {
                problems.extend(self.obstructed(entry, &matched[index], obstacle));
            }
        }
        problems
    }

    fn problem(&self, entry: &str, finding: &str, remedy: String) -> RuleProblem {
        RuleProblem::for_entry(self.setting, entry, finding, &remedy)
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
        if columns.is_empty() {
            return None;
        }

        let (cause, remedy) = match obstacle {
            Obstacle::Key => {
                ("record keys are sent as they are", format!("Choose another key with {MESSAGE_KEY_COLUMNS}."))
            }
            Obstacle::Type => ("the values are not strings", format!("Use {COLUMN_EXCLUDE_LIST} instead.")),
        };
        let finding = format!("does not hide {}, because {cause}", names(&columns));

        // A pattern for several columns may match such ones by the way.
        let names_column =
            entry.rsplit('.').next().is_some_and(|it| it.chars().all(|ch| ch.is_alphanumeric() || ch == '_'));
        let is_meant = names_column || matched.iter().all(|column| column.obstacle(self.kind).is_some());

        // A key may be omitted from the value only to save space.
        let is_mask = matches!(self.kind, RuleKind::Transform(transform) if transform.is_mask());
        let is_rejected = is_meant && is_mask;
        let is_exposing = is_rejected || (is_meant && self.kind.is_for_privacy() && self.rules.is_for_copy());

        Some(RuleProblem { is_exposing, is_rejected, ..self.problem(entry, &finding, remedy) })
    }
}

fn names(columns: &Columns<'_>) -> String {
    first_names(columns.iter().map(|column| column.names[0].clone()))
}
