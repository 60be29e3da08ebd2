mod alterations;
mod cascades;
mod partitions;

use std::time::Duration;

use connect_api::Props;
use connect_api::tables::{Difference, TableReporter};
use connect_api::testing::props;
use serde_json::json;

use super::entry::Memo;
use super::layout::Layout;
use super::{Attempt, Entry, Ledger};
use crate::catalog::Ancestor;
use crate::records::SentField;
use crate::settings::Settings;
use crate::table::{Column, ColumnType, TableDefinition, TableName};

fn definition(columns: &[&str]) -> (TableDefinition, Vec<SentField>) {
    let column = |name: &&str| Column { name: (*name).to_owned(), column_type: ColumnType::Year, is_nullable: true };
    let name = TableName::new("shop", "orders");

    let fields = (0..columns.len()).map(|column| SentField { column, ..SentField::default() }).collect();
    (TableDefinition { name, columns: columns.iter().map(column).collect(), key: vec![0] }, fields)
}

/// Starts a task with the reporter's memos.
async fn start(reporter: &TableReporter) -> Ledger {
    start_with(reporter, Props::new()).await
}

async fn start_with(reporter: &TableReporter, mut settings: Props) -> Ledger {
    settings.extend(props([
        ("database.hostname", "127.0.0.1"),
        ("database.user", "copier"),
        ("database.server.id", "7"),
        ("topic.prefix", "shop"),
        ("provide.table.definitions", "true"),
    ]));

    let settings = Settings::parse(&settings).unwrap();
    Ledger::new(&settings, reporter.clone(), &reporter.memos().await.unwrap(), TableName::to_string)
}

fn table<'a>(ledger: &'a mut Ledger, name: &str) -> &'a mut Entry {
    let (definition, fields) = definition(&["id"]);

    let entry = ledger.get_or_create(&TableName::new("shop", name), String::new);
    entry.on_definition(&definition, &fields);
    entry
}

fn send_copy(entry: &mut Entry, rows: usize) -> Attempt {
    entry.begin_copy();
    entry.on_rows(rows, None);
    entry.end_copy();

    entry.uncommitted_progress().unwrap()
}

#[tokio::test]
async fn copy_is_repeated_with_markers_until_it_is_committed() {
    let reporter = TableReporter::default();
    assert!(!send_copy(table(&mut start(&reporter).await, "orders"), 1).has_markers);

    let mut ledger = start(&reporter).await;
    let entry = table(&mut ledger, "orders");
    assert!(entry.is_ready());

    let attempt = send_copy(entry, 1);
    assert!(attempt.has_markers);

    entry.on_commit(attempt);
    assert!(!table(&mut start(&reporter).await, "orders").awaits_rows());
}

#[tokio::test]
async fn only_a_later_copy_removes_a_mark() {
    let reporter = TableReporter::default();
    let mut ledger = start(&reporter).await;
    let entry = table(&mut ledger, "orders");

    let earlier = send_copy(entry, 1);
    entry.mark_for_backfill(Difference::MissingRows, "it was altered");
    entry.on_commit(earlier.clone());
    assert!(entry.is_ready());

    let later = send_copy(entry, 1);
    entry.on_commit(earlier);
    assert_eq!(reporter.marks().len(), 1);

    entry.on_commit(later);
    assert_eq!(reporter.marks(), []);
}

#[tokio::test(start_paused = true)]
async fn constant_doubt_has_a_bounded_load_and_starves_no_table() {
    const ROWS: usize = 50_000;
    const SECONDS: usize = 3600;

    let mut ledger = start(&TableReporter::default()).await;
    let mut copies = [0; 20];
    for index in 0..copies.len() {
        table(&mut ledger, &index.to_string());
    }

    for _ in 0..SECONDS {
        ledger.entries_mut().for_each(Entry::on_cascade);

        while let Some(entry) = ledger.entries_mut().filter(|it| it.is_ready()).min_by_key(|it| it.rank()) {
            let attempt = send_copy(entry, ROWS);
            entry.on_commit(attempt);
            copies[entry.name().name.parse::<usize>().unwrap()] += 1;
        }
        tokio::time::advance(Duration::from_secs(1)).await;
    }

    assert!(copies.iter().all(|count| *count >= 10), "{copies:?}");
    assert!(copies.iter().sum::<usize>() * ROWS / SECONDS <= 6000, "{copies:?}");
}

#[tokio::test]
async fn new_foreign_key_needs_a_copy_only_if_the_log_may_omit_cascades() {
    for hides_cascades in [false, true] {
        let mut ledger = start(&TableReporter::default()).await;
        if hides_cascades {
            ledger.expect_hidden_cascades();
        }

        let child = table(&mut ledger, "child");
        let attempt = send_copy(child, 1);
        child.on_commit(attempt);

        let parent = Ancestor { table: TableName::new("shop", "parent"), on_delete: true, on_update: Vec::new() };
        child.on_catalog_check(vec![parent], 1, None);
        assert_eq!(child.awaits_rows(), hides_cascades);
    }
}

#[test]
fn only_an_announced_column_with_an_unused_name_needs_no_copy() {
    let mut layout = Layout::default();
    let needs_copy = |layout: &mut Layout, columns: &[&str]| {
        let (definition, fields) = definition(columns);
        let allows_new_formats = false;

        layout.update(&definition, &fields, allows_new_formats).backfill_cause.is_some()
    };

    assert!(!needs_copy(&mut layout, &["id", "a"]));
    assert!(layout.expect("b", None));
    assert!(!needs_copy(&mut layout, &["id", "b"]));

    assert!(!layout.expect("A", None));
    assert!(needs_copy(&mut layout, &["id", "b", "c"]));
    assert!(needs_copy(&mut layout, &["b", "id", "c"]), "the key has changed");
}

/// Returns a table whose first backfill is committed.
fn copied_table(ledger: &mut Ledger) -> &mut Entry {
    let entry = table(ledger, "orders");

    let attempt = send_copy(entry, 1);
    entry.on_commit(attempt);
    entry
}

#[tokio::test]
async fn gap_in_the_log_needs_a_backfill_also_after_a_restart() {
    let reporter = TableReporter::default();
    copied_table(&mut start(&reporter).await).on_gap();

    assert!(table(&mut start(&reporter).await, "orders").is_ready());
}

#[tokio::test]
async fn request_makes_a_running_backfill_start_over() {
    let mut ledger = start(&TableReporter::default()).await;
    let entry = table(&mut ledger, "orders");

    entry.begin_copy();
    entry.request_copy();

    assert_eq!(entry.attempt(), None);
    assert!(entry.is_ready());
}

#[tokio::test]
async fn unexplained_column_needs_a_backfill() {
    let mut ledger = start(&TableReporter::default()).await;
    let entry = copied_table(&mut ledger);

    let (definition, fields) = definition(&["id", "note"]);
    entry.on_definition(&definition, &fields);

    assert!(entry.is_ready());
}

#[tokio::test]
async fn backfill_of_release_0_5_resumes_and_keeps_later_marks() {
    let stored = json!({
        "name": {"database": "shop", "name": "orders"},
        "id": u64::MAX,
        "layout": {"fields": {"1": 2}, "key": [1], "used_names": [1], "expected": []},
        "ancestors": [],
        "estimated_rows": 9,
        "is_new": false,
        "is_inherited": false,
        "is_due": false,
        "is_doubted": true,
        "needs_check": false,
        "is_gone": false,
        "marks": ["missing_rows"],
        "attempt": {
            "id": 3,
            "has_markers": true,
            "after": {"order": 1, "values": ["5"]},
            "rows": 5,
            "is_complete": false,
        },
    });
    let memo: Memo = serde_json::from_str(&stored.to_string()).unwrap();
    assert_eq!(serde_json::to_value(memo).unwrap(), stored);

    let reporter = TableReporter::default();
    reporter.set_memo("shop.orders", Some(stored.to_string()));
    reporter.mark("shop.orders", Difference::ExtraRows, "before the backfill");
    reporter.mark("shop.orders", Difference::MissingRows, "during the backfill");

    let mut ledger = start(&reporter).await;
    let entry = ledger.get(&TableName::new("shop", "orders")).unwrap();
    entry.end_copy();
    entry.on_commit(entry.uncommitted_progress().unwrap());

    let marks: Vec<Difference> = reporter.marks().into_iter().map(|(_, difference, _)| difference).collect();
    assert_eq!(marks, [Difference::MissingRows]);
    assert!(entry.is_ready());
}
