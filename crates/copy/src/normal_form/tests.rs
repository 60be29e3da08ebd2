use connect_change_events::{FieldType, TimeUnit};

use super::Form;

/// Checks that the strings in each group have one normal form, which no other group has.
#[track_caller]
fn assert_groups(form: &Form, groups: &[&[&str]]) {
    let normalize = |text: &str| {
        let mut out = Vec::new();
        form.write(text.as_bytes(), &mut out);
        String::from_utf8(out).unwrap()
    };

    for (index, group) in groups.iter().enumerate() {
        for text in *group {
            assert_eq!(normalize(text), normalize(group[0]));
            assert!(groups[..index].iter().all(|other| normalize(other[0]) != normalize(text)), "{text}");
        }
    }
}

#[test]
fn numbers_keep_every_digit() {
    let long: [&[&str]; 2] = [&["12345678901234567890.1"], &["12345678901234567890.2"]];
    assert_groups(&Form::Number, &long);
    assert_groups(&Form::Number, &[&["1200", "1200.00", "$1,200.00", "1.2e3"], &["12"], &["19.99"], &["NaN", "NAN"]]);

    assert_groups(&Form::Float32, &[&["0.1", "0.10000000149011612"], &["0", "-0"], &["Infinity", "inf"]]);
    assert_groups(&Form::Float64, &[&["0.1"], &["0.10000000149011612"], &["1e+20", "100000000000000000000"]]);
    assert_groups(&Form::Boolean, &[&["t", "true", "1"], &["f", "0"], &["2"]]);
    assert_groups(&Form::Padded, &[&["a", "a  "], &["a\n"], &[" a"], &["", " "]]);
}

#[test]
fn times_keep_their_precision_and_offset() {
    let timestamps: &[&[&str]] = &[
        &["1970-01-01 00:00:10.5+00", "1970-01-01 00:00:10.500000", "1970-01-01T00:00:10.5Z", "10500000"],
        &["1970-01-01 00:00:10.500001"],
        &["1970-01-01 00:00:10"],
        &["0044-03-15 00:00:00+00 BC", "0044-03-15 00:00:00+00:00 BC", "0044-03-15 BC"],
        &["0044-03-15"],
        &["0001-05-17 BC", "0000-05-17", "0000-05-17 00:00:00"],
        &["0001-05-17"],
        &["infinity", "9223372036854775807"],
    ];
    assert_groups(&Form::Time(FieldType::Timestamp(TimeUnit::Micros)), timestamps);
    assert_groups(&Form::Time(FieldType::Date), &[&["1970-01-02", "1", "1970-01-02Z"], &["-1"]]);
    assert_groups(&Form::Time(FieldType::ZonedTime), &[&["10:00:00+00", "10:00:00Z"], &["10:00:00+02"]]);

    let intervals: &[&[&str]] = &[
        &["1 year 2 mons 3 days -00:05:06.7", "P1Y2M3DT0H-5M-6.7S"],
        &["1 mon"],
        &["30 days", "720:00:00", "2592000000000"],
        &["-00:00:00.5", "PT-0.5S"],
        &["00:00:00.5"],
    ];
    assert_groups(&Form::Interval(TimeUnit::Micros), intervals);
}

#[test]
fn nested_values_keep_their_structure() {
    let arrays: &[&[&str]] = &[
        &[r#"{a,"b,\"c",NULL,""}"#, r#"["a", "b,\"c", null, ""]"#],
        &[r#"{a,"b,\"c","NULL",""}"#],
        &["{}", "[]"],
        &["{1,2}", "[1,2]"],
        &["{{1},{2}}"],
        &["[0:1]={1,2}"],
    ];
    assert_groups(&Form::Array(Box::new(Form::Exact)), arrays);

    let deep = "[".repeat(5000) + &"]".repeat(5000);
    let documents: &[&[&str]] = &[
        &[r#"{"b": [1.50, "\u0041"], "a": null}"#, r#"{"a":null,"b":[1.5,"A"]}"#],
        &["[0.12345678901234567890123]"],
        &["[0.12345678901234568]"],
        &[&deep],
    ];
    assert_groups(&Form::Json, documents);
}
