use std::sync::Arc;

use arrow_array::{Date32Array, Float64Array, Int64Array, StringArray};
use iceberg::spec::{DataContentType, DataFileBuilder, DataFileFormat, Struct};

use super::*;

/// Takes the bounds of the fields from 1 on.
fn file(bounds: &[(Datum, Datum)]) -> DataFile {
    let mut builder = DataFileBuilder::default();
    builder.content(DataContentType::Data).file_path("file".to_owned()).file_format(DataFileFormat::Parquet);
    builder.partition(Struct::empty()).partition_spec_id(0).record_count(1).file_size_in_bytes(1);

    builder.lower_bounds((1..).zip(bounds.iter().map(|(low, _)| low.clone())).collect());
    builder.upper_bounds((1..).zip(bounds.iter().map(|(_, high)| high.clone())).collect());
    builder.build().unwrap()
}

fn between(low: i64, high: i64) -> (Datum, Datum) {
    (Datum::long(low), Datum::long(high))
}

fn longs(values: &[i64]) -> ArrayRef {
    Arc::new(Int64Array::from(values.to_vec()))
}

fn ranges(columns: &[ArrayRef]) -> KeyRanges {
    KeyRanges::of(columns, &[1, 2])
}

#[test]
fn ranges_never_miss_a_key_and_are_exact_below_their_limit() {
    let mut random = fastrand::Rng::with_seed(1);

    for batch_rows in [0, 3, RANGES_MAX / 4, RANGES_MAX * 2] {
        let mut keys = Vec::new();
        let mut all = KeyRanges::default();

        for _ in 0..4 {
            let batch: Vec<i64> = (0..batch_rows).map(|_| random.i64(-20_000..20_000)).collect();
            all.extend(ranges(&[longs(&batch)]));
            all.extend(ranges(&[longs(&[])]));
            keys.extend(batch);
        }
        assert!(all.bytes() <= RANGES_MAX * RANGE_BYTES);

        for _ in 0..2000 {
            let low = random.i64(-21_000..21_000);
            let high = low + random.i64(0..30);

            let has_key = keys.iter().any(|key| (low..=high).contains(key));
            let overlaps = all.overlaps(&file(&[between(low, high)]));
            assert!(overlaps == has_key || (overlaps && keys.len() > RANGES_MAX), "{low} to {high}");
        }
    }
}

#[test]
fn many_new_keys_stay_apart_from_an_old_one() {
    let ids: Vec<i64> = (0..5000).map(|step| 900_000 + step * 3).chain([7]).collect();

    let numbers = ranges(&[longs(&ids)]);
    assert!(numbers.overlaps(&file(&[between(0, 7)])));
    assert!(!numbers.overlaps(&file(&[between(8, 899_999)])));

    let name = |id: i64| format!("https://shop.example/customers/orders/{id:07}");
    let named_file = |low, high| file(&[(Datum::string(name(low)), Datum::string(name(high)))]);

    let names = ranges(&[Arc::new(StringArray::from_iter_values(ids.iter().copied().map(name)))]);
    assert!(ids.iter().all(|id| names.overlaps(&named_file(*id, *id))));
    assert!(!names.overlaps(&named_file(8, 899_999)));
}

#[test]
fn each_column_of_a_key_can_rule_a_file_out() {
    let keys = ranges(&[longs(&[1, 1]), longs(&[5, 900])]);

    assert!(keys.overlaps(&file(&[between(1, 1), between(0, 99)])));
    assert!(!keys.overlaps(&file(&[between(1, 1), between(100, 199)])));
    assert!(!keys.overlaps(&file(&[between(2, 2), between(0, 99)])));
}

#[test]
fn wide_rows_need_bounded_memory() {
    let column = longs(&Vec::from_iter((0..5000).map(|step| step * 2)));
    let keys = KeyRanges::of(&vec![column; 200], &Vec::from_iter(1..=200));

    assert!(keys.bytes() < 2 << 20, "{}", keys.bytes());
}

#[test]
fn bounds_that_prove_nothing_rule_no_file_out() {
    let long_text = "x".repeat(VALUE_BYTES_MAX + 1);
    let last_day = 2_932_896;

    let cases: [(ArrayRef, Option<Datum>); 6] = [
        (longs(&[1]), None),
        (longs(&[1]), Some(Datum::string("a"))),
        (Arc::new(Int64Array::from(vec![None, Some(1)])), Some(Datum::long(5))),
        (Arc::new(Float64Array::from(vec![f64::NAN])), Some(Datum::double(5.0))),
        (Arc::new(StringArray::from(vec![&*long_text])), Some(Datum::string(&long_text))),
        (Arc::new(Date32Array::from(vec![last_day])), Some(Datum::date(i32::MAX))),
    ];

    for (keys, bound) in cases {
        let bounds = Vec::from_iter(bound.map(|bound| (bound.clone(), bound)));

        assert!(ranges(&[keys]).overlaps(&file(&bounds)), "{bounds:?}");
    }
}
