//! Tests what removes a mark, and what a new task concludes from the stored marks and memos.

use connect_api::testing::props;
use connect_copy::marks::cause_of;

use super::fixture::{Fixture, shape};
use super::*;

const TABLE: &str = "public.orders";

fn settings(is_automatic: bool) -> ConnectorSettings {
    let props = props([
        ("database.hostname", "db1"),
        ("database.user", "me"),
        ("database.dbname", "shop"),
        ("topic.prefix", "shop"),
        ("snapshot.automatic", if is_automatic { "true" } else { "false" }),
    ]);

    ConnectorSettings::parse(&props).unwrap().0
}

/// Returns whether a task that finds only these marks, and no memo, copies the table again.
async fn is_backfill_restored(reporter: &TableReporter) -> bool {
    let settings = settings(true);
    let ledger = TableLedger::new(HealthReporter::default(), &settings, &BTreeMap::new());

    ledger.restore_needed_copies(&settings, &reporter.stored_mark_causes().await.unwrap());
    ledger.needs_copy(TABLE)
}

#[tokio::test]
async fn scheduled_backfill_outlasts_a_lost_memo() {
    for is_automatic in [false, true] {
        let ledger = TableLedger::new(HealthReporter::default(), &settings(is_automatic), &BTreeMap::new());
        ledger.with_table(TABLE, |table| table.mark(WrongValues, "a column was rewritten"));
        assert_eq!(is_backfill_restored(&ledger.reporter()).await, is_automatic);

        // A 0.5.0 worker stores only the message.
        let (_, difference, message) = ledger.reporter().marks().remove(0);
        let legacy = TableReporter::default();
        legacy.mark_with_cause(TABLE, difference, cause_of(None, &message), message);
        assert_eq!(is_backfill_restored(&legacy).await, is_automatic);
    }
}

#[tokio::test]
async fn message_of_a_mark_does_not_decide_on_a_backfill() {
    for message in ["If the automatic copy does not remove this mark, run a snapshot", "reworded"] {
        for (cause, expected) in [(MarkCause::BackfillScheduled, true), (MarkCause::Other, false)] {
            let reporter = TableReporter::default();
            reporter.mark_with_cause(TABLE, MissingRows, cause, message);

            assert_eq!(is_backfill_restored(&reporter).await, expected, "{cause:?}: {message}");
        }
    }
}

#[test]
fn only_the_table_memos_of_0_5_0_become_entries() {
    let others = ["__names:16507", "__names:identity:16391", "__names:partitions:16492:0000", "__names:run"];
    let keys = others.into_iter().chain([TABLE, "__renamed:16507"]);
    let memos: BTreeMap<String, String> = keys.map(|key| (key.to_owned(), "{}".to_owned())).collect();

    let mut names = TableLedger::new(HealthReporter::default(), &settings(true), &memos).table_names();
    names.sort();

    assert_eq!(names, ["__renamed:16507", TABLE]);
}

#[tokio::test]
async fn only_a_later_backfill_removes_a_mark() {
    let orders = shape(1, "orders");
    let task = Fixture::new(std::slice::from_ref(&orders)).await;

    task.mark(TABLE, ExtraRows);
    task.begin_backfill(&orders);
    task.mark(TABLE, MissingRows);

    let task = task.restart().await;
    task.commit_backfill(TABLE);
    assert_eq!(task.marks(), [MissingRows]);
    assert!(task.ledger.needs_copy(TABLE));

    task.begin_backfill(&orders);
    task.commit_backfill(TABLE);
    assert_eq!(task.marks(), []);
    assert!(!task.restart().await.ledger.needs_copy(TABLE));
}

#[tokio::test]
async fn gap_in_the_stream_marks_every_table() {
    let task = Fixture::new(&[shape(1, "orders"), shape(2, "users")]).await;

    task.ledger.on_gap(Lsn(100));

    assert_eq!(task.marks(), [MissingRows, ExtraRows, MissingRows, ExtraRows]);
    assert!(task.restart().await.ledger.needs_copy("public.users"));
}

#[tokio::test]
async fn only_a_later_truncation_removes_a_mark() {
    let task = Fixture::new(&[shape(1, "orders")]).await;
    let move_to = |lsn| task.ledger.observe(&Event::Begin { transaction: 7, commit: Lsn(lsn), committed_at: 0 });

    move_to(100);
    task.mark(TABLE, MissingRows);
    task.ledger.with_table(TABLE, TableEntry::on_truncate);
    assert_eq!(task.marks(), [MissingRows]);

    move_to(200);
    task.ledger.with_table(TABLE, TableEntry::on_truncate);
    assert_eq!(task.marks(), []);
    assert!(!task.ledger.needs_copy(TABLE));
}

#[test]
fn memo_keeps_the_format_of_release_0_5() {
    let stored = concat!(
        r#"{"shape":null,"is_lost":false,"lost_shape":18446744073709551615,"has_rows":true,"first_row":null,"#,
        r#""filled_parts":[7],"was_truncated":false,"sent_columns":["id"],"filled_columns":[],"awaited_columns":[],"#,
        r#""former_columns":[],"omitted_columns":[],"has_wrong_values":false,"repairs":["extra_rows","missing_rows"],"#,
        r#""needs_copy":true,"has_begun_copy":true,"snapshot_lsn":null,"covered_commits":null,"changed_at":5}"#,
    );

    let mut memo: Memo = serde_json::from_str(stored).unwrap();
    assert_eq!(serde_json::to_string(&memo).unwrap(), stored);

    assert!(memo.lifecycle.needs_backfill());
    assert_eq!(memo.lifecycle.commit(), [MissingRows, ExtraRows].into());
    assert!(!memo.lifecycle.needs_backfill());

    assert_eq!(serde_json::from_str::<Memo>(r#"{"later_field":1}"#).unwrap(), Memo::default());
}

#[tokio::test]
async fn mark_or_new_status_needs_a_full_check() {
    let fixture = Fixture::new(&[shape(1, "orders")]).await;
    let ledger = &fixture.ledger;
    let set_state = |state| ledger.set_statuses([(TABLE.to_owned(), TableStatus::new(state))].into(), &HashSet::new());

    set_state(TableState::Streaming);
    assert!(ledger.has_changed());

    ledger.forget_changes();
    set_state(TableState::Streaming);
    assert!(!ledger.has_changed());

    fixture.mark(TABLE, WrongValues);
    assert!(ledger.has_changed());
}

#[tokio::test]
async fn due_definition_or_unseen_alteration_needs_a_catalog_check() {
    let ledger = Fixture::new(&[shape(1, "orders")]).await.ledger;
    assert!(ledger.awaits_catalog_check());

    ledger.with_table(TABLE, |table| table.is_defined = true);
    assert!(!ledger.awaits_catalog_check());

    ledger.state.lock().journal.altering_transactions.insert(7);
    assert!(ledger.awaits_catalog_check());
}
