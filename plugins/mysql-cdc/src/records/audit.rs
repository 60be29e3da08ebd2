//! Finds the rules that do not do what they say.

use connect_capture::{AuditedColumn, RuleAudit, RuleProblem, first_names};

use super::RecordFactory;
use crate::settings::{COLUMN_EXCLUDE_LIST, MESSAGE_KEY_COLUMNS};
use crate::table::TableDefinition;

impl RecordFactory {
    pub fn rule_problems(&self, captured: &[&TableDefinition]) -> Vec<RuleProblem> {
        self.audit(captured).into_problems()
    }

    pub fn audit(&self, captured: &[&TableDefinition]) -> RuleAudit {
        let rules = &self.settings.rules;
        let ruled = if rules.lists().next().is_some() { captured } else { &[] };

        let columns: Vec<AuditedColumn<'_>> = ruled.iter().flat_map(|table| self.audited_columns(table)).collect();
        let mut audit = RuleAudit::new(rules, &columns);

        for problem in audit.problems.iter_mut().filter(|problem| problem.remedy.contains(MESSAGE_KEY_COLUMNS)) {
            problem.remedy = "Give the table another primary key, or exclude the table.".to_owned();
        }

        audit.problems.extend(ruled.iter().filter_map(|table| self.history_problem(table)));
        audit.problems.extend(self.unqualified_exclusions(captured));
        audit.problems.extend_from_slice(&self.settings.misspelled_rules);
        audit.problems.sort_by_key(|problem| !problem.is_exposing);
        audit.add_holds(&self.guard);
        audit
    }

    fn audited_columns<'a>(&'a self, table: &'a TableDefinition) -> impl Iterator<Item = AuditedColumn<'a>> {
        self.ruled_columns(table).enumerate().map(|(index, ruled)| {
            let name = &ruled.column.name;

            AuditedColumn {
                names: [format!("{}.{name}", table.name), format!("{}.{name}", table.name.name), name.clone()],
                is_key: table.key.contains(&index),
                is_included: ruled.is_included,
                is_derived: ruled.is_derived,
                schema_type: Some(ruled.schema.schema_type().clone()),
                rule: ruled.rule,
                origins: ruled.origins,
                is_in_partition: false,
            }
        })
    }

    /// A guess exposes nothing, but must affect the health too: the events may lack values that they should have.
    fn history_problem(&self, definition: &TableDefinition) -> Option<RuleProblem> {
        let history = self.history.get(&definition.name);
        let table = definition.name.to_string();

        let is_guessed =
            |name: &String| history.is_guessed(name) && history.is_hidden_by_rename(&self.settings.rules, &table, name);
        let guessed: Vec<_> = self.ruled_columns(definition).filter(|it| is_guessed(&it.column.name)).collect();

        let (message, remedy) = if !guessed.is_empty() {
            let columns = first_names(guessed.iter().map(|it| format!("{table}.{}", it.column.name)));
            (
                format!("a hidden column has vanished, so the new columns that may replace it are hidden: {columns}"),
                "Add its new name to the rule, if it has one, and make the rule stop matching the old name.",
            )
        } else if history.to_memo().is_none() {
            (
                format!("{table} has too many column names to follow their renames across a restart"),
                "Add a hidden column's new name to its rule before you rename it.",
            )
        } else {
            return None;
        };

        let rule = guessed.first().and_then(|it| it.rule).filter(|rule| rule.transform.strength() > 0);
        let setting = rule.map_or(COLUMN_EXCLUDE_LIST, |rule| &rule.setting).to_owned();
        Some(RuleProblem { setting, message, remedy: remedy.to_owned(), is_exposing: true, ..RuleProblem::default() })
    }

    /// Finds the entries of `table.exclude.list` that name a captured table without its database.
    fn unqualified_exclusions(&self, captured: &[&TableDefinition]) -> Vec<RuleProblem> {
        let patterns = &self.filter.tables.excluded;
        let mut meant = vec![vec![]; patterns.texts().len()];

        for table in captured {
            for entry in patterns.matching_entries([&table.name.name]) {
                meant[entry].push(table.name.to_string());
            }
        }

        let entries = patterns.texts().iter().zip(meant).filter(|(_, tables)| !tables.is_empty());
        entries
            .map(|(entry, tables)| RuleProblem::for_unqualified_table(entry, &first_names(tables.into_iter())))
            .collect()
    }
}
