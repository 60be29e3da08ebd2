//! Continues where Debezium's connector has stopped.

use std::collections::BTreeMap;

use connect_api::{Condition, Remedy};
use connect_capture::first_names;

use super::Result;
use super::catalog_checks::CatalogCheck;
use super::emitter::Emitter;
use super::run::Run;
use crate::offset::Offset;
use crate::records::IntegerDifference;
use crate::session::Session;
use crate::settings::Settings;
use crate::table::{Change, TableDefinition};

/// Returns the offset in this connector's terms.
pub(super) async fn translate(
    stored: &Offset,
    session: &mut Session,
    settings: &Settings,
    catalog_check: &CatalogCheck,
    emitter: &mut Emitter,
) -> Result<Offset> {
    let mut offset = stored.clone();
    let Some(debezium) = offset.debezium.take() else { return Ok(offset) };

    let (log, sent) = Box::pin(debezium.locate(session, settings.server_id, &stored.log)).await?;
    tracing::info!(position = %log.position, ?sent, "continuing from Debezium's offset");

    offset.log = log;
    offset.events = sent.row_events;
    offset.rows = sent.rows;

    // The sink of a copy has to get each table's rows from this connector.
    let has_sent_rows = debezium.has_sent_existing_rows() && !settings.provides_definitions;
    for TableDefinition { name, .. } in catalog_check.definitions() {
        if emitter.selects(name) && emitter.ledger.get(name).is_none() {
            emitter.entry(name).inherit(has_sent_rows);
        }
    }
    Ok(offset)
}

/// Removes the first changes of a row event, which Debezium has sent.
pub(super) fn skip_sent_rows(changes: &mut Vec<Change>, sent_rows: u64, key: &[usize]) {
    let sent = &changes[..changes.len().min(sent_rows.try_into().unwrap_or(usize::MAX))];

    // The delete and the create of a changed key have the same offset, so the create may be missing.
    let is_last_incomplete = match sent.last() {
        Some(Change::Update { before, after }) => key.iter().any(|index| !before.has_same_value(after, *index)),
        _ => false,
    };

    let count = sent.len() - usize::from(is_last_incomplete);
    changes.drain(..count);
}

impl Run<'_> {
    /// Warns of the keys that have other bytes than Debezium gave them, until the user has chosen their type.
    pub(super) fn report_changed_keys(&mut self) {
        let integers = self.context.settings.records.integers;
        let mut tables: BTreeMap<IntegerDifference, Vec<String>> = BTreeMap::new();

        for definition in self.catalog_checks.definitions() {
            if !self.emitter.ledger.get(&definition.name).is_some_and(|entry| entry.is_inherited()) {
                continue;
            }

            let types = definition.key.iter().map(|index| &definition.columns[*index].column_type);
            for difference in types.filter_map(|column_type| integers.unchosen_difference(column_type)) {
                tables.entry(difference).or_default().push(definition.name.to_string());
            }
        }

        for difference in IntegerDifference::ALL {
            let setting = difference.setting;
            let Some(mut names) = tables.remove(&difference) else {
                self.context.reporter.clear(setting);
                continue;
            };

            names.dedup();
            let IntegerDifference { sql_type, debezium_mode, default_mode, .. } = difference;
            let message = format!(
                "Debezium has sent the {sql_type} keys of {} with another type, so a row's new events may go to \
                 another partition and not replace its old ones. Set {setting}={debezium_mode} to keep Debezium's \
                 keys, or {default_mode} to accept the new ones",
                first_names(names.into_iter())
            );

            let condition = Condition::warning(message).with_setting(setting).with_remedy(Remedy::EditConfig);
            self.context.reporter.set(setting, condition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Row;

    #[test]
    fn last_sent_row_is_repeated_if_it_has_changed_its_key() {
        let row = |id: i32| Row { values: vec![id.into()], ..Row::default() };
        let update = |before, after| Change::Update { before: row(before), after: row(after) };

        for (sent_rows, remaining) in [(0, 3), (1, 2), (2, 2), (3, 0), (9, 0)] {
            let mut changes = vec![update(1, 1), update(2, 5), update(3, 3)];
            skip_sent_rows(&mut changes, sent_rows, &[0]);

            assert_eq!(changes.len(), remaining, "{sent_rows}");
        }
    }
}
