//! Keeps the rows of different tables out of one topic. A topic is named after its table without the schema, so
//! `eu.orders` and `us.orders` would share one.

use std::collections::BTreeMap;

use connect_api::{Condition, OffsetStorageReader};
use connect_sql::{ErrorReason, Result, SqlError, TableName};

use super::definition::{TABLE_EXCLUDE_LIST, TABLE_INCLUDE_LIST, TABLE_WHITELIST, TOPIC_PREFIX};
use super::monitored_tables::OFFSET_READ_TIMEOUT;
use super::offsets::load_offsets;
use super::query::SourceInput;
use super::settings::SourceSettings;

/// The maximum number of tables that a message lists.
const NAMES_MAX: usize = 10;

/// Returns the tables that would share a topic, although the settings do not ask for that by naming their schemas.
pub(super) fn ambiguous_tables(tables: &[TableName], settings: &SourceSettings) -> Vec<TableName> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for table in tables {
        *counts.entry(&table.name).or_default() += 1;
    }

    let dialect = settings.database.dialect();
    let is_ambiguous =
        |table: &&TableName| counts[&*table.name] > 1 && !settings.selection.lists_with_schema(table, dialect);
    tables.iter().filter(is_ambiguous).cloned().collect()
}

/// Returns the ambiguous tables that must not be read. One that is `being_read` or has an offset keeps its topic.
pub(super) async fn withheld_tables(
    tables: &[TableName],
    being_read: &[TableName],
    settings: &SourceSettings,
    offsets: &dyn OffsetStorageReader,
) -> Result<Vec<TableName>> {
    let mut withheld = ambiguous_tables(tables, settings);
    withheld.retain(|table| !being_read.contains(table));
    if withheld.is_empty() {
        return Ok(withheld);
    }

    let inputs: Vec<SourceInput> = withheld.iter().cloned().map(SourceInput::Table).collect();
    let load = load_offsets(&inputs, settings.database.catalog(), offsets);
    let Ok(Ok(stored)) = tokio::time::timeout(OFFSET_READ_TIMEOUT, load).await else {
        return Err(SqlError::new(ErrorReason::Unreachable, "cannot read the offsets of tables with the same name"));
    };

    let is_new = stored.iter().map(|stored| stored.position.is_none());
    Ok(withheld.into_iter().zip(is_new).filter_map(|(table, is_new)| is_new.then_some(table)).collect())
}

/// Returns the problem with these tables and its remedy.
pub(super) fn describe(tables: &[TableName]) -> (String, String) {
    let names: Vec<String> = tables.iter().take(NAMES_MAX).map(TableName::to_string).collect();

    (
        format!("these tables would share a topic with a table of the same name: {}", names.join(", ")),
        format!(
            "Give each schema a connector with its own {TOPIC_PREFIX}, or omit tables with {TABLE_EXCLUDE_LIST}. To \
             share the topic, list each table with its schema in {TABLE_INCLUDE_LIST} or {TABLE_WHITELIST}."
        ),
    )
}

/// Returns the condition of a connector that withholds these tables.
pub(super) fn condition(withheld: &[TableName]) -> Option<Condition> {
    let (problem, remedy) = describe(withheld);

    (!withheld.is_empty()).then(|| Condition::blocked(format!("{problem}. They are not read. {remedy}")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use connect_api::FieldMap;
    use connect_api::testing::{MemoryOffsets, props};

    use super::*;

    async fn withheld(list: (&str, &str), being_read: &[TableName], offsets: &MemoryOffsets) -> Vec<String> {
        let url = ("connection.url", "jdbc:postgresql://db/shop?user=me");
        let settings = SourceSettings::parse(&props([url, ("mode", "incrementing"), list])).unwrap();
        let tables = [("eu", "orders"), ("eu", "users"), ("us", "orders")];
        let tables = tables.map(|(schema, name)| TableName::new(Some(schema), name));

        let withheld = withheld_tables(&tables, being_read, &settings, offsets).await.unwrap();
        withheld.iter().map(TableName::to_string).collect()
    }

    #[tokio::test]
    async fn tables_share_a_topic_only_if_listed_with_their_schemas() {
        let both: &[&str] = &["eu.orders", "us.orders"];

        for (list, expected) in [
            ((TABLE_WHITELIST, ""), both),
            ((TABLE_WHITELIST, "orders,users"), both),
            ((TABLE_INCLUDE_LIST, ".*"), both),
            ((TABLE_INCLUDE_LIST, "eu.orders,us.*"), &["us.orders"]),
            ((TABLE_WHITELIST, "eu.orders,us.orders,users"), &[]),
        ] {
            assert_eq!(withheld(list, &[], &MemoryOffsets::default()).await, expected, "{list:?}");
        }
    }

    #[tokio::test]
    async fn new_table_does_not_stop_one_that_has_been_read() {
        let (all, offsets) = ((TABLE_WHITELIST, ""), MemoryOffsets::default());
        assert_eq!(withheld(all, &[TableName::new(Some("eu"), "orders")], &offsets).await, ["us.orders"]);

        let partition = FieldMap::new().with("protocol", "1").with("table", "us.orders");
        offsets.set(Arc::new(partition), Arc::new(FieldMap::new().with("incrementing", 1i64)));
        assert_eq!(withheld(all, &[], &offsets).await, ["eu.orders"]);
    }
}
