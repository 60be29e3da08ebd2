//! Tests the translator on in-memory clusters.

use std::time::Duration;

use connect_api::TopicPartition;
use connect_backend::{ProducerRecord, memory};

use crate::formats::{OffsetSync, SyncDetails, SyncKind, SyncRecord};
use crate::translation::Translation::{Earlier, Exact, NotCopied};
use crate::translation::scan::ENTRIES_MAX;
use crate::translation::testing::{Clusters, SYNCS, partition, records};
use crate::translation::{Reason, Translation, Translator, Unknown};

const BUDGET: Duration = Duration::from_secs(10);

async fn translate<const N: usize>(clusters: &Clusters, offsets: [i64; N]) -> Vec<Translation> {
    let mut translator = Translator::new(&clusters.config([])).unwrap();

    translator.translate(&offsets.map(|offset| (partition(), offset)), BUDGET).await.unwrap()
}

async fn uncopied(clusters: &Clusters) -> u64 {
    let mut translator = Translator::new(&clusters.config([])).unwrap();

    translator.progress(&[partition()], BUDGET).await.unwrap().remove(0).unwrap().uncopied
}

fn exact<const N: usize>(offsets: [i64; N]) -> [Translation; N] {
    offsets.map(|offset| Exact { offset })
}

#[tokio::test(start_paused = true)]
async fn offsets_between_and_before_the_syncs_are_exact() {
    let clusters = Clusters::filtered().await;

    assert_eq!(translate(&clusters, [0, 5, 100, 101, 250, 251, 301]).await, exact([0, 1, 10, 11, 25, 26, 31]));
}

#[tokio::test(start_paused = true)]
async fn earlier_answers_follow_the_retention_of_the_remote_topic() {
    let clusters = Clusters::filtered().await;
    let mut translator = Translator::new(&clusters.config([])).unwrap();
    let offsets: Vec<_> = (0..200).map(|offset| (partition(), offset)).collect();

    for start in [0, 5, 15] {
        clusters.target.hooks().truncate_before("a.t", 0, start);

        let expected: Vec<_> = (0..200).map(|offset| Exact { offset: start.max((offset + 9) / 10) }).collect();
        assert_eq!(translator.translate(&offsets, BUDGET).await.unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn copies_are_found_without_any_offset_syncs() {
    let clusters = Clusters::new().await;
    clusters.source.backend.admin().delete_topic(SYNCS).await.unwrap();
    clusters.target.write(&records("a.t", 9000..9007)).await;
    clusters.copy(0..3000).await;

    assert_eq!(translate(&clusters, [3, 1500, 3000]).await, exact([10, 1507, 3007]));
    assert_eq!(uncopied(&clusters).await, 0);
}

#[tokio::test(start_paused = true)]
async fn search_without_a_budget_is_safe_and_resumes() {
    let clusters = Clusters::filtered().await;
    let mut translator = Translator::new(&clusters.config([])).unwrap();

    let pending = translator.translate(&[(partition(), 250)], Duration::ZERO).await.unwrap();
    assert_eq!(pending, [Earlier { offset: 0, repeats: 250, reason: Reason::Pending }]);
    assert_eq!(translator.translate(&[(partition(), 250)], BUDGET).await.unwrap(), exact([25]));
}

#[tokio::test(start_paused = true)]
async fn tail_is_compared_up_to_the_ends_of_both_logs() {
    let clusters = Clusters::new().await;
    clusters.copy(0..20).await;
    clusters.sync(9, 9, Some(clusters.details(9).await)).await;
    clusters.source.write(&records("t", 20..30)).await;

    let expected = [Exact { offset: 15 }, Exact { offset: 20 }, NotCopied { offset: 20 }];
    assert_eq!(translate(&clusters, [15, 20, 25]).await, expected);
    assert_eq!(uncopied(&clusters).await, 10);

    // The source task has dropped the last ten records.
    let sync = OffsetSync { upstream: 30, downstream: 20 };
    clusters.write_sync(SyncRecord { sync, details: Some(clusters.details(0).await), kind: SyncKind::Position }).await;
    assert_eq!(translate(&clusters, [25]).await, exact([20]));
    assert_eq!(uncopied(&clusters).await, 0);
}

#[tokio::test(start_paused = true)]
async fn long_tail_is_uncopied_only_if_it_has_records() {
    let end = 3 * ENTRIES_MAX as i64;

    for is_aborted in [true, false] {
        let clusters = Clusters::new().await;
        clusters.copy(0..20).await;
        clusters.sync(9, 9, Some(SyncDetails { reads_committed: true, ..clusters.details(9).await })).await;

        let writer = clusters.source.backend.transactional_writer(&Default::default(), "id", BUDGET).await.unwrap();
        writer.begin().unwrap();
        writer.send(&records("t", 20..end - 1)).await.unwrap();

        if is_aborted {
            writer.abort(BUDGET).await.unwrap();
            assert_eq!(translate(&clusters, [15, end]).await, exact([15, 20]));
            assert_eq!(uncopied(&clusters).await, 0);
        } else {
            writer.commit(BUDGET).await.unwrap();
            assert_eq!(translate(&clusters, [end]).await, [NotCopied { offset: 10 }]);
            assert_eq!(uncopied(&clusters).await, end.abs_diff(10));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn changed_copies_are_matched_by_number_and_timestamp() {
    let changed = |numbers: Vec<i64>| -> Vec<_> {
        records("a.t", numbers).into_iter().map(|record| ProducerRecord { value: None, ..record }).collect()
    };

    for (copied, expected) in [
        (vec![0, 1, 2, 3, 4, 5], Exact { offset: 3 }),
        (vec![0, 1, 3, 4, 5], Earlier { offset: 1, repeats: 2, reason: Reason::Ambiguous }),
    ] {
        let clusters = Clusters::new().await;
        clusters.source.write(&records("t", 0..6)).await;
        clusters.sync(0, 0, None).await;
        clusters.sync(5, copied.len() as i64 - 1, None).await;
        clusters.target.write(&changed(copied)).await;

        assert_eq!(translate(&clusters, [3]).await, [expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_copy_of_an_identical_record_does_not_hide_a_changed_one() {
    let clusters = Clusters::new().await;
    clusters.source.write(&records("t", [0, 1, 2, 1, 3])).await;

    let mut copies = records("a.t", [0, 1, 2, 1, 1, 3]);
    copies[2].value = None;
    clusters.target.write(&copies).await;

    assert_eq!(translate(&clusters, [1]).await[0].offset(), Some(0));
}

#[tokio::test(start_paused = true)]
async fn syncs_are_enough_for_a_login_that_may_not_read_the_topic() {
    let clusters = Clusters::filtered().await;
    memory::faults(&clusters.target.name).forbid_reading(Some("a.t"));

    let translations = translate(&clusters, [200, 250]).await;

    assert_eq!(translations[0], Exact { offset: 20 });
    assert!(matches!(translations[1], Earlier { offset: 21, repeats: 9, reason: Reason::Unreadable(_) }));
}

#[tokio::test(start_paused = true)]
async fn unreadable_topic_does_not_affect_the_others() {
    let clusters = Clusters::filtered().await;
    clusters.source.create("secret", 1).await;
    clusters.source.write(&records("secret", 0..10)).await;
    clusters.target.create("a.secret", 1).await;
    memory::faults(&clusters.source.name).forbid_reading(Some("secret"));

    let mut translator = Translator::new(&clusters.config([])).unwrap();
    let offsets = [(TopicPartition::new("secret", 0), 5), (partition(), 250)];
    let translations = translator.translate(&offsets, BUDGET).await.unwrap();

    assert!(matches!(translations[0], Earlier { offset: 0, repeats: 5, reason: Reason::Unreadable(_) }));
    assert_eq!(translations[1], Exact { offset: 25 });
}

#[tokio::test(start_paused = true)]
async fn syncs_of_a_wiped_target_are_not_used() {
    for (has_ids, is_expired, foreign) in
        [(true, true, 0), (false, true, 0), (true, true, 80), (false, false, 80), (false, false, 0)]
    {
        let clusters = Clusters::new().await;
        clusters.copy(0..50).await;
        clusters.sync(49, 49, has_ids.then_some(clusters.details(49).await)).await;

        clusters.recreate_remote_topic().await;
        clusters.target.write(&records("a.t", 1000..1000 + foreign)).await;
        clusters.source.hooks().truncate_before("t", 0, if is_expired { 50 } else { 0 });

        let translation = translate(&clusters, [50]).await.remove(0);
        match is_expired {
            true => assert_eq!(translation.offset(), Some(0), "{has_ids} {foreign}"),
            false => assert_eq!(translation, Translation::Unknown(Unknown::WrongSyncs("a.t-0".into()))),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn syncs_of_a_recreated_source_topic_are_not_used() {
    for has_ids in [true, false] {
        let clusters = Clusters::new().await;
        clusters.copy(0..50).await;
        clusters.sync(49, 49, has_ids.then_some(clusters.details(49).await)).await;

        clusters.source.backend.admin().delete_topic("t").await.unwrap();
        clusters.source.create("t", 1).await;
        clusters.copy(1000..1080).await;

        assert_eq!(translate(&clusters, [10, 50]).await, exact([60, 100]));
    }
}

#[tokio::test(start_paused = true)]
async fn old_copies_are_used_while_records_are_copied_again() {
    let clusters = Clusters::new().await;
    clusters.copy(0..50).await;
    clusters.sync(49, 49, Some(clusters.details(49).await)).await;

    clusters.target.write(&records("a.t", 10..31)).await;
    clusters.sync(10, 50, Some(SyncDetails { is_first: true, ..clusters.details(0).await })).await;
    clusters.sync(30, 70, Some(clusters.details(20).await)).await;
    assert_eq!(translate(&clusters, [5, 20]).await, exact([5, 20]));

    clusters.target.write(&records("a.t", 31..50)).await;
    clusters.sync(49, 89, Some(clusters.details(39).await)).await;
    assert_eq!(translate(&clusters, [5, 20]).await, exact([5, 60]));
}

#[tokio::test(start_paused = true)]
async fn expired_offset_resumes_at_copies_that_only_the_target_still_has() {
    let clusters = Clusters::filtered().await;
    clusters.source.hooks().truncate_before("t", 0, 180);

    assert_eq!(translate(&clusters, [150]).await, [Earlier { offset: 11, repeats: 9, reason: Reason::Expired }]);
}

#[tokio::test(start_paused = true)]
async fn recreated_offset_syncs_topic_is_read_from_its_start() {
    let clusters = Clusters::filtered().await;
    let mut translator = Translator::new(&clusters.config([])).unwrap();
    translator.translate(&[], BUDGET).await.unwrap();

    clusters.source.backend.admin().delete_topic(SYNCS).await.unwrap();
    clusters.source.create(SYNCS, 1).await;
    clusters.sync(250, 25, Some(clusters.details(0).await)).await;

    assert!(translator.translate(&[], BUDGET).await.unwrap_err().is_retriable());
    assert_eq!(translator.translate(&[(partition(), 250)], Duration::ZERO).await.unwrap(), exact([25]));
}
