//! Describes the columns of relations for the audit of the column rules.

use connect_capture::{AuditedColumn, ColumnName, RuleAudit};

use super::{RecordFactory, TypeCatalog};
use crate::Relation;

impl RecordFactory {
    pub(crate) fn audit(&self, tables: &[&Relation], types: &TypeCatalog) -> RuleAudit {
        let columns: Vec<AuditedColumn<'_>> = tables.iter().flat_map(|it| self.audited_columns(it, types)).collect();

        RuleAudit::new(&self.0.settings.rules, &columns)
    }

    /// Returns whether an exclusion or a mask is meant for a column that the history has observed.
    pub(crate) fn is_private(&self, oid: u32, column: &str) -> bool {
        self.history().origins(oid, column).is_some_and(|origins| self.0.settings.rules.is_private(origins))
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
            let rule = settings.rule(name, column, types);
            let (format, _) = settings.value_format(column, types, rule.map(|rule| &rule.transform));
            let is_listed = settings.rules.includes(name);
            let is_derived = is_listed && self.history().is_derived(&settings.rules, relation.id, &column.name);

            columns.push(AuditedColumn {
                names: [name.qualified(), format!("{}.{}", relation.name, column.name), column.name.clone()],
                is_key: key.contains(&position),
                is_included: is_listed && !is_derived,
                is_derived,
                schema_type: format.map(|format| format.schema().build().schema_type().clone()),
                rule,
                is_in_partition: self.history().is_attached(relation.id),
                origins,
            });
        }
        columns
    }
}
