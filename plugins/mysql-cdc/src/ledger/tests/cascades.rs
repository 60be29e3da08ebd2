//! Tests which tables a cascade marks although the source sends cascade events.

use connect_api::tables::TableReporter;
use connect_api::testing::props;

use super::{send_copy, start_with, table};
use crate::catalog::{Ancestor, CascadingKey};
use crate::ledger::{Entry, Ledger};
use crate::table::TableName;

fn name(table: &str) -> TableName {
    TableName::new("shop", table)
}

fn foreign_key(parent: &str) -> CascadingKey {
    let mut key = CascadingKey { parent: name(parent), is_exact: true, ..CascadingKey::default() };

    key.actions.deletes_on_delete = true;
    key
}

pub(super) async fn start_with_cascade_events(reporter: &TableReporter) -> Ledger {
    let settings = props([
        ("cascade.events", "true"),
        ("provide.positions", "true"),
        ("record.format", "blocks"),
        ("value.converter", "connect.node.BlockConverter"),
    ]);

    start_with(reporter, settings).await
}

/// Returns a ledger in which deletes cascade from `users` to `orders` to `items`. It has copied these tables.
async fn copied(reporter: &TableReporter, tables: &[&str]) -> Ledger {
    let mut ledger = start_with_cascade_events(reporter).await;

    let chain = ["users", "orders", "items"];
    for (index, table_name) in chain.iter().enumerate().filter(|(_, it)| tables.contains(it)) {
        let ancestor = |table: &&str| Ancestor { table: name(table), on_delete: true, on_update: Vec::new() };
        let entry = table(&mut ledger, table_name);

        entry.on_catalog_check(chain[..index].iter().map(ancestor).collect(), 1, None);
        entry.on_foreign_keys(chain[..index].last().map(|parent| foreign_key(parent)).into_iter().collect());

        let attempt = send_copy(entry, 1);
        entry.on_commit(attempt);
    }

    ledger.expect_hidden_cascades();
    ledger.index_descendants();
    ledger
}

fn marked(ledger: &mut Ledger) -> Vec<String> {
    ledger.entries_mut().for_each(Entry::report_cascades);

    ledger.reporter().marks().into_iter().map(|(table, ..)| table).collect()
}

#[tokio::test]
async fn cascade_marks_only_the_tables_behind_one_that_is_not_captured() {
    for (tables, expected) in [(&["users", "orders", "items"][..], &[][..]), (&["users", "items"], &["shop.items"])] {
        let mut ledger = copied(&TableReporter::default(), tables).await;

        assert!(ledger.cascade_rows(&name("users"), |ancestor| ancestor.on_delete));
        assert_eq!(marked(&mut ledger), expected);
    }
}

#[tokio::test]
async fn backfill_after_a_cascade_has_the_descendants_checked_even_after_a_restart() {
    let tables = ["users", "orders", "items"];
    let reporter = TableReporter::default();

    let mut ledger = copied(&reporter, &tables).await;
    ledger.check_descendants(&name("orders"));
    ledger.cascade_rows(&name("users"), |ancestor| ancestor.on_delete);
    assert!(marked(&mut ledger).is_empty());

    let mut ledger = copied(&reporter, &tables).await;
    ledger.check_descendants(&name("orders"));
    assert_eq!(marked(&mut ledger), ["shop.items"]);
}

#[tokio::test]
async fn foreign_key_that_is_dropped_after_a_cascade_has_its_table_checked() {
    let mut ledger = copied(&TableReporter::default(), &["users", "orders", "items"]).await;
    ledger.cascade_rows(&name("users"), |ancestor| ancestor.on_delete);

    table(&mut ledger, "items").on_foreign_keys(Vec::new());
    assert_eq!(marked(&mut ledger), ["shop.items"]);
}

#[tokio::test]
async fn table_that_loses_an_ancestor_after_a_cascade_is_checked() {
    let mut ledger = copied(&TableReporter::default(), &["users", "orders", "items"]).await;
    ledger.cascade_rows(&name("users"), |ancestor| ancestor.on_delete);

    let orders = Ancestor { table: name("orders"), on_delete: true, on_update: Vec::new() };
    table(&mut ledger, "items").on_catalog_check(vec![orders], 1, None);
    assert_eq!(marked(&mut ledger), ["shop.items"]);
}
