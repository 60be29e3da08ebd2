use connect_rest_model::{ComparisonRequest, PartitionComparison};

use super::*;

impl Fixture {
    /// Compares with enough memory and with very little, and checks that the results agree.
    async fn compare(&self) -> PartitionComparison {
        let request = ComparisonRequest { topic: "t".into(), ..ComparisonRequest::default() };

        let mut results = Vec::new();
        for capacity in [1000, 8] {
            let mut comparison = self.migration().compare_within(&request, capacity).await.unwrap();
            results.push(loop {
                if let Some(result) = comparison.advance().await.unwrap().result {
                    break result;
                }
            });
        }

        assert_eq!(results[0], results[1]);
        results.remove(0)
    }
}

/// Returns the missing, extra, changed, repeated and compacted records.
fn counts(result: &PartitionComparison) -> [u64; 5] {
    [result.missing, result.extra, result.changed, result.repeated, result.compacted]
}

#[tokio::test(start_paused = true)]
async fn equal_partitions_have_no_differences_while_records_arrive() {
    let fixture = Fixture::copied().await;
    fixture.write(100..110).await;

    let result = fixture.compare().await;
    assert_eq!((result.records, counts(&result)), (90, [0; 5]));
}

#[tokio::test(start_paused = true)]
async fn missing_extra_and_changed_records_are_told_from_repeated_ones() {
    let fixture = Fixture::empty().await;
    fixture.write(0..100).await;

    fixture.copy(0..20).await;
    fixture.copy(22..40).await;
    let changed = ProducerRecord { value: Some("900".into()), ..fixture.record("a.t", 40) };
    let with_header = ProducerRecord { headers: vec![("h".into(), None)], ..fixture.record("a.t", 41) };
    fixture.target.write(&[changed, with_header, fixture.record("a.t", 5000)]).await;
    fixture.copy(42..80).await;
    fixture.copy(50..100).await;

    let result = fixture.compare().await;
    assert_eq!(counts(&result), [2, 1, 2, 30, 0]);
    assert_eq!([result.first_missing, result.first_extra, result.first_changed], [20, 40, 40].map(Some));
}

#[tokio::test(start_paused = true)]
async fn identical_records_are_counted() {
    let fixture = Fixture::empty().await;
    fixture.source.write(&[0, 1, 1, 1, 2].map(|number| fixture.record("t", number))).await;
    fixture.target.write(&[0, 1, 1, 2].map(|number| fixture.record("a.t", number))).await;

    assert_eq!(counts(&fixture.compare().await), [1, 0, 0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn compaction_on_either_side_is_no_difference() {
    for compacts_source in [true, false] {
        let fixture = Fixture::empty().await;
        fixture.set("cleanup.policy", "compact").await;
        fixture.write(0..50).await;
        fixture.copy(0..50).await;

        let ending = |topic| [ProducerRecord { value: None, ..fixture.record(topic, 50) }, fixture.record(topic, 51)];
        fixture.source.write(&ending("t")).await;
        fixture.target.write(&ending("a.t")).await;
        match compacts_source {
            true => fixture.source.hooks().compact_tombstones("t"),
            false => fixture.target.hooks().compact_tombstones("a.t"),
        }

        assert_eq!(counts(&fixture.compare().await), [0, 0, 0, 0, 43]);
    }
}

#[tokio::test(start_paused = true)]
async fn compaction_does_not_explain_a_lost_last_value_or_tombstone() {
    let fixture = Fixture::empty().await;
    fixture.set("cleanup.policy", "compact").await;
    fixture.write(0..20).await;
    fixture.source.write(&[ProducerRecord { value: None, ..fixture.record("t", 20) }, fixture.record("t", 21)]).await;

    fixture.copy(0..15).await;
    fixture.copy(16..20).await;
    fixture.copy(21..22).await;

    assert_eq!(counts(&fixture.compare().await), [2, 0, 0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn only_retention_explains_a_missing_beginning() {
    let fixture = Fixture::copied().await;
    fixture.source.hooks().truncate_before("t", 0, 30);
    assert_eq!(counts(&fixture.compare().await), [0; 5]);

    fixture.target.hooks().truncate_before("a.t", 0, 25);
    assert_eq!(counts(&fixture.compare().await), [5, 0, 0, 0, 0]);

    fixture.set("retention.bytes", "1000").await;
    assert_eq!(counts(&fixture.compare().await), [5, 0, 0, 0, 0]);

    fixture.set("retention.ms", "1000").await;
    assert_eq!(counts(&fixture.compare().await), [0; 5]);
}
