//! Tests which ranges a statement about partitions may have emptied.

use connect_api::tables::{Difference, TableReporter};
use connect_change_events::RowRange;

use super::cascades::start_with_cascade_events;
use super::{copied_table, start, table};
use crate::catalog::RangePartitions;
use crate::ledger::{Entry, Ledger};
use crate::statement::PartitionChange::{self, Add, Drop, Other, Reorganize, Truncate};

const WHOLE_TABLE: &str = "whole table";

fn names(list: &str) -> Vec<String> {
    list.split(' ').map(str::to_owned).collect()
}

/// Returns a copied table whose partitions `a` to `c` end at 10, 20 and 30.
fn partitioned_table(ledger: &mut Ledger) -> &mut Entry {
    let ends = names("a b c").into_iter().zip(names("10 20 30").into_iter().map(Some)).collect();
    let entry = copied_table(ledger);

    entry.on_partitions(Some(RangePartitions { column: "id".to_owned(), includes_ends: false, ends }), 0);
    entry
}

/// Applies a statement, and describes what it may have emptied.
fn apply(entry: &mut Entry, change: &PartitionChange, transactions: u64) -> String {
    let ranges = entry.on_partition_change(change, transactions).map(|emptied| emptied.ranges).unwrap_or_default();
    if entry.awaits_rows() {
        return WHOLE_TABLE.to_owned();
    }

    let describe = |range: RowRange| format!("{}..{}", range.start.unwrap_or_default(), range.end.unwrap_or_default());
    ranges.into_iter().map(describe).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn last_statement_puts_a_range_in_doubt_that_has_all_its_rows() {
    let split = Reorganize { old: names("b"), new: names("x y") };

    for (changes, expected) in [
        (vec![Drop(names("A"))], "..10"),
        (vec![Truncate(names("c b"))], "10..30"),
        (vec![Truncate(names("a c"))], "..10 20..30"),
        (vec![Truncate(names("a")), Drop(names("b"))], "10..20"),
        (vec![Drop(names("b")), Drop(names("c"))], "10..30"),
        (vec![Drop(names("a")), Add(names("a d")), Drop(names("a"))], "30.."),
        (vec![Add(names("a")), Drop(names("a"))], "..10"),
        (vec![split.clone(), Drop(names("y"))], "10..30"),
        (vec![split, Drop(names("b"))], WHOLE_TABLE),
        (vec![Other, Drop(names("a"))], WHOLE_TABLE),
        (vec![Other], ""),
    ] {
        let mut ledger = start_with_cascade_events(&TableReporter::default()).await;
        let entry = partitioned_table(&mut ledger);

        let results: Vec<String> = changes.iter().zip(0..).map(|(change, count)| apply(entry, change, count)).collect();
        assert_eq!(results.last().unwrap(), expected, "{changes:?}");
    }
}

#[tokio::test]
async fn statement_that_a_crash_repeats_is_not_judged_by_later_partitions() {
    for (transactions, expected) in [(2, "30.."), (0, WHOLE_TABLE)] {
        let reporter = TableReporter::default();
        let mut ledger = start_with_cascade_events(&reporter).await;

        let entry = partitioned_table(&mut ledger);
        apply(entry, &Drop(names("a")), 0);
        apply(entry, &Add(names("a")), 1);

        let mut ledger = start_with_cascade_events(&reporter).await;
        assert_eq!(apply(table(&mut ledger, "orders"), &Drop(names("a")), transactions), expected);
    }
}

#[tokio::test]
async fn range_is_not_trusted_after_an_invalid_date_or_other_doubt() {
    let backfill_cause =
        |entry: &mut Entry| entry.mark_for_backfill(Difference::ExtraRows, "a statement cannot be read");
    let causes: [fn(&mut Entry); 3] = [Entry::on_invalid_key_date, Entry::on_gap, backfill_cause];

    for cause in causes {
        let mut ledger = start_with_cascade_events(&TableReporter::default()).await;
        let entry = partitioned_table(&mut ledger);

        cause(entry);
        assert_eq!(entry.on_partition_change(&Drop(names("a")), 0), None);
    }
}

#[tokio::test]
async fn invalid_date_is_still_known_after_cascade_events_are_turned_on() {
    let reporter = TableReporter::default();
    copied_table(&mut start(&reporter).await).on_invalid_key_date();

    let mut ledger = start_with_cascade_events(&reporter).await;

    assert_eq!(apply(partitioned_table(&mut ledger), &Drop(names("a")), 0), WHOLE_TABLE);
}

#[tokio::test]
async fn source_without_cascade_events_copies_the_whole_table() {
    let reporter = TableReporter::default();
    let mut ledger = start(&reporter).await;
    assert_eq!(apply(partitioned_table(&mut ledger), &Drop(names("a")), 0), WHOLE_TABLE);

    let (_, _, message) = reporter.marks().remove(0);
    assert!(message.contains("a statement may have changed its rows"), "{message}");
}
