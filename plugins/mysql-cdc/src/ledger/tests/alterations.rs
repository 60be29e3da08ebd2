//! Tests which `ALTER TABLE` statements cause a backfill.

use connect_api::Props;
use connect_api::tables::{MEMO_BYTES_MAX, TableReporter};
use connect_api::testing::props;
use connect_copy::preset::BLOCK_CONVERTER;
use serde_json::Value;

use super::{send_copy, start, start_with};
use crate::catalog::{ComputedColumns, parse_type};
use crate::ledger::{Entry, Ledger};
use crate::log::QueryEvent;
use crate::records::SentField;
use crate::session::ServerInfo;
use crate::statement::{Statement, classify};
use crate::table::{Column, TableDefinition, TableName};
use crate::values::Charset;

const STRICT_ALL_TABLES: u64 = 1 << 22;

/// The first column is the key and the counter, and `input` belongs to a generated column.
const COLUMNS: &str = "id int required; v varchar(20); n int required; price decimal(5,2); input int";

fn orders(ledger: &mut Ledger) -> &mut Entry {
    ledger.get_or_create(&TableName::new("shop", "orders"), String::new)
}

/// A column has a name and a type. It may end with `latin1` or `required`.
fn column(text: &str) -> Column {
    let (name, rest) = text.split_once(' ').unwrap();
    let charset = Charset::from_name(if rest.ends_with("latin1") { "latin1" } else { "utf8mb4" });

    let column_type = parse_type(rest, charset).unwrap();
    Column { name: name.to_owned(), column_type, is_nullable: !rest.ends_with("required") }
}

/// States [`COLUMNS`], with these columns replaced or added. `rule` applies to `v`.
fn define(entry: &mut Entry, changed: &str, rule: &str) {
    define_with_rule(entry, changed, 1, rule);
}

/// Returns the defaults that the definition event gets.
fn define_with_rule(entry: &mut Entry, changed: &str, ruled_column: usize, rule: &str) -> Vec<String> {
    let mut columns: Vec<Column> = COLUMNS.split("; ").map(column).collect();
    for new in changed.split("; ").filter(|text| !text.is_empty()).map(column) {
        match columns.iter().position(|old| old.name == new.name) {
            Some(index) => columns[index] = new,
            None => columns.push(new),
        }
    }

    let mut fields: Vec<_> = (0..columns.len()).map(|column| SentField { column, ..SentField::default() }).collect();
    fields[ruled_column].rule = rule.to_owned();
    fields[ruled_column].is_hashed = rule == "hash";

    let definition = TableDefinition { name: entry.name().clone(), columns, key: vec![0] };
    entry.on_definition(&definition, &fields).iter().map(|(_, value)| value.to_string()).collect()
}

fn catalog_check(entry: &mut Entry, changed: &str, rule: &str) {
    entry.on_computed_columns(&ComputedColumns { inputs: vec!["input".into()], auto_increment: Some("id".into()) });
    define(entry, changed, rule);
}

fn catalog_check_and_copy(entry: &mut Entry, changed: &str, rule: &str) {
    catalog_check(entry, changed, rule);

    let attempt = send_copy(entry, 1);
    entry.on_commit(attempt);
}

fn alter(entry: &mut Entry, clauses: &str) {
    let text = format!("ALTER TABLE shop.orders {clauses}").into_bytes();
    let event = QueryEvent { text, sql_mode: STRICT_ALL_TABLES, ..QueryEvent::default() };

    match classify(&event, &ServerInfo::default()) {
        Statement::Alter { columns, .. } => entry.on_alter(&columns),
        other => panic!("{clauses}: {other:?}"),
    }
}

/// Applies statements and then the next definition, each in a new task. Returns whether a backfill follows.
async fn needs_backfill(settings: &Props, statements: &str, changed: &str) -> bool {
    let reporter = TableReporter::default();
    catalog_check_and_copy(orders(&mut start_with(&reporter, settings.clone()).await), "", "");

    for clauses in statements.split("; ") {
        alter(orders(&mut start_with(&reporter, settings.clone()).await), clauses);
    }

    let mut ledger = start_with(&reporter, settings.clone()).await;
    define(orders(&mut ledger), changed, "");
    orders(&mut ledger).awaits_rows()
}

#[tokio::test]
async fn redefinition_that_keeps_all_values_needs_no_backfill() {
    for (statements, changed) in [
        ("MODIFY v varchar(20) COMMENT 'name'", ""),
        ("MODIFY v varchar(40)", "v varchar(40)"),
        ("MODIFY v varchar(60); MODIFY v text; MODIFY v varchar(40)", "v varchar(40)"),
        ("MODIFY n bigint", "n bigint"),
        ("MODIFY price decimal(9,2)", "price decimal(9,2)"),
        ("CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin", ""),
        ("ADD c int; MODIFY c text", "c text"),
    ] {
        assert!(!needs_backfill(&Props::new(), statements, changed).await, "{statements}");
    }
}

#[tokio::test]
async fn redefinition_that_may_change_a_value_needs_a_backfill() {
    for (statements, changed) in [
        ("MODIFY v varchar(19)", "v varchar(19)"),
        ("MODIFY v varchar(5); MODIFY v varchar(40)", "v varchar(40)"),
        ("MODIFY v varchar(20) NOT NULL; MODIFY v varchar(20)", ""),
        ("MODIFY v varchar(20)", "v varchar(20) latin1"),
        ("MODIFY v varchar(20); MODIFY v varchar(20) CHARSET utf8mb4", ""),
        ("MODIFY v varchar(20); DEFAULT CHARSET utf8mb4; MODIFY v varchar(20)", ""),
        ("CONVERT TO CHARACTER SET latin1; CONVERT TO CHARACTER SET utf8mb4", ""),
        ("MODIFY n int NOT NULL AUTO_INCREMENT", ""),
        ("MODIFY id int NOT NULL; MODIFY id int NOT NULL AUTO_INCREMENT", ""),
        ("MODIFY price decimal(5,2) unsigned", ""),
        ("MODIFY input bigint", "input bigint"),
        ("MODIFY v varchar(40)", "v varchar(40); n bigint"),
        ("MODIFY n bigint", "n bigint; v varchar(20) latin1"),
        ("ADD c int; MODIFY c int NOT NULL", "c int required"),
    ] {
        assert!(needs_backfill(&Props::new(), statements, changed).await, "{statements}");
    }
}

#[tokio::test]
async fn new_format_needs_a_backfill_in_a_key_and_without_blocks() {
    assert!(!needs_backfill(&with_blocks(), "MODIFY price decimal(9,4)", "price decimal(9,4)").await);
    assert!(needs_backfill(&with_positions(), "MODIFY price decimal(9,4)", "price decimal(9,4)").await);
    assert!(needs_backfill(&with_blocks(), "MODIFY id decimal(20,2) NOT NULL", "id decimal(20,2) required").await);
}

#[tokio::test]
async fn wider_key_needs_a_backfill_without_blocks() {
    let widening = "MODIFY id bigint NOT NULL AUTO_INCREMENT";

    assert!(!needs_backfill(&with_blocks(), widening, "id bigint required").await);
    assert!(needs_backfill(&with_positions(), widening, "id bigint required").await);
    assert!(needs_backfill(&Props::new(), widening, "id bigint required").await);
}

#[tokio::test]
async fn integer_that_becomes_a_decimal_in_events_needs_a_backfill_without_blocks() {
    for (settings, expected) in [(with_positions(), true), (with_blocks(), false)] {
        let mut ledger = start_with(&TableReporter::default(), settings).await;
        let entry = orders(&mut ledger);
        catalog_check_and_copy(entry, "u int unsigned", "");

        alter(entry, "MODIFY u bigint unsigned");
        define(entry, "u bigint unsigned", "");

        assert_eq!(entry.awaits_rows(), expected);
    }
}

#[tokio::test]
async fn longer_column_needs_a_backfill_if_it_is_hashed_or_gets_another_rule() {
    for (old_rule, new_rule, expected) in [("mask 3", "mask 3", false), ("hash", "hash", true), ("mask 3", "", true)] {
        let mut ledger = start(&TableReporter::default()).await;
        let entry = orders(&mut ledger);
        catalog_check_and_copy(entry, "", old_rule);

        alter(entry, "MODIFY v varchar(40)");
        define(entry, "v varchar(40)", new_rule);
        assert_eq!(entry.awaits_rows(), expected, "{old_rule} to {new_rule}");
    }
}

#[tokio::test]
async fn only_a_redefined_key_restarts_the_first_backfill() {
    for settings in [Props::new(), with_blocks()] {
        for (clauses, continues) in [("MODIFY n bigint", true), ("MODIFY id bigint NOT NULL", false)] {
            let mut ledger = start_with(&TableReporter::default(), settings.clone()).await;
            let entry = orders(&mut ledger);
            catalog_check(entry, "", "");

            entry.begin_copy();
            alter(entry, clauses);
            assert_eq!(entry.attempt().is_some(), continues, "{clauses}");
        }
    }
}

#[tokio::test]
async fn redefined_key_restarts_a_backfill_that_has_started_over_before() {
    let mut ledger = start(&TableReporter::default()).await;
    let entry = orders(&mut ledger);
    catalog_check(entry, "", "");

    for _ in 0..2 {
        entry.begin_copy();
        alter(entry, "MODIFY id bigint NOT NULL");
        assert!(entry.attempt().is_none());
    }
}

#[tokio::test]
async fn memo_of_release_0_5_accepts_a_redefinition_only_after_a_catalog_check() {
    for (step, expected) in
        [(None, true), (Some(define as fn(&mut Entry, &str, &str)), true), (Some(catalog_check), false)]
    {
        let reporter = TableReporter::default();
        catalog_check_and_copy(orders(&mut start(&reporter).await), "", "");

        let mut memo: Value = serde_json::from_str(&reporter.memos().await.unwrap()["shop.orders"]).unwrap();
        memo["layout"].as_object_mut().unwrap().remove("types").unwrap();
        reporter.set_memo("shop.orders", Some(memo.to_string()));

        let mut ledger = start(&reporter).await;
        let entry = orders(&mut ledger);
        if let Some(step) = step {
            step(entry, "", "");
        }
        assert!(!entry.awaits_rows());

        alter(entry, "MODIFY v varchar(40)");
        define(entry, "v varchar(40)", "");
        assert_eq!(entry.awaits_rows(), expected);
    }
}

#[tokio::test]
async fn types_that_exceed_the_memo_cause_no_backfill_unless_a_column_is_redefined() {
    let large = format!("e enum('{}')", "a".repeat(MEMO_BYTES_MAX));
    let reporter = TableReporter::default();
    catalog_check_and_copy(orders(&mut start(&reporter).await), &large, "");

    let mut ledger = start(&reporter).await;
    catalog_check(orders(&mut ledger), &large, "");
    alter(orders(&mut ledger), "MODIFY v varchar(20)");
    assert!(!orders(&mut ledger).awaits_rows());

    let mut ledger = start(&reporter).await;
    define(orders(&mut ledger), &format!("{large}; v varchar(20) latin1"), "");
    assert!(orders(&mut ledger).awaits_rows());
}

fn with_positions() -> Props {
    props([("provide.positions", "true")])
}

fn with_blocks() -> Props {
    props([
        ("provide.positions", "true"),
        ("provide.table.shapes", "true"),
        ("record.format", "blocks"),
        ("value.converter", BLOCK_CONVERTER),
    ])
}

#[tokio::test]
async fn constant_default_needs_a_backfill_without_blocks_or_after_a_redefinition() {
    let addition = "ADD c int DEFAULT 300";

    let mut with_events = with_blocks();
    with_events.retain(|name, _| name.starts_with("provide."));

    assert!(!needs_backfill(&with_blocks(), addition, "c int").await);
    assert!(!needs_backfill(&with_events, addition, "c int").await);
    assert!(needs_backfill(&Props::new(), addition, "c int").await);
    assert!(needs_backfill(&with_blocks(), &format!("{addition}; MODIFY c tinyint; MODIFY c int"), "c int").await);
}

#[tokio::test]
async fn every_run_states_the_value_with_which_a_column_was_added() {
    let reporter = TableReporter::default();
    let mut ledger = start_with(&reporter, with_blocks()).await;
    catalog_check_and_copy(orders(&mut ledger), "", "");

    for clauses in ["ADD c int DEFAULT 1, ADD d int DEFAULT 2", "DROP d", "ADD d int", "ALTER c SET DEFAULT 3"] {
        alter(orders(&mut ledger), clauses);
    }

    for _ in 0..2 {
        let mut ledger = start_with(&reporter, with_blocks()).await;

        assert_eq!(define_with_rule(orders(&mut ledger), "c int; d int", 0, ""), ["1"]);
        assert!(!orders(&mut ledger).awaits_rows());
    }
}

#[tokio::test]
async fn default_of_a_masked_column_is_not_stated() {
    let mut ledger = start_with(&TableReporter::default(), with_blocks()).await;
    let entry = orders(&mut ledger);
    catalog_check_and_copy(entry, "", "");

    alter(entry, "ADD c varchar(9) DEFAULT 'secret'");
    assert!(define_with_rule(entry, "c varchar(9)", 5, "mask 3").is_empty());
    assert!(entry.awaits_rows());
}
