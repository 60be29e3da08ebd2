//! Tests of routing and edits without schemas, and of tombstones.

use super::*;

#[test]
fn settings_apply_in_a_fixed_order() {
    let settings = [
        ("filter", "value.n == 1"),
        ("topic", "topic + '-' + string(value.n)"),
        ("set", "value.n = value.n + 1; value.m.twice = value.n * 2; headers.origin = topic; key = value.secret;"),
        ("remove", "value.secret, value.m.old, value.absent.field, headers['trace-id']"),
    ];
    let edited = configured(&settings).apply(record(r#"{"n": 1, "secret": "s", "m": {"old": 0}}"#)).unwrap().unwrap();

    assert_eq!(edited.topic, "orders-1");
    assert_eq!(edited.value, json(r#"{"n": 2, "m": {"twice": 4}}"#));
    assert_eq!(edited.key, json(r#""s""#));

    let origin = SchemaAndValue::new(schema::STRING.clone(), "orders");
    assert_eq!(edited.headers, [Header { key: "origin".into(), value: origin }]);
}

#[test]
fn schemaless_results_use_the_types_of_json() {
    for (set, expected) in [
        ("value['a.b'].c = [1, {'d': null}]", r#"{"none": null, "a.b": {"c": [1, {"d": null}]}}"#),
        ("value.none.x = value.none.y", r#"{"none": null}"#),
        ("value = {'at': timestamp, 'd': decimal('1.50')}", r#"{"at": "2024-03-01T12:30:00Z", "d": 1.5}"#),
        ("value.none: timestamp = 1000", r#"{"none": "1970-01-01T00:00:01Z"}"#),
    ] {
        assert_eq!(apply("set", set, record(r#"{"none": null}"#)).value, json(expected), "{set}");
    }

    assert_rejects("set", "value.d = decimal('0.12345678901234567891')", record("{}"), "set: value.d: the decimal has");
    assert_rejects("set", "value.n: int8 = 128", record("{}"), "out of the range of INT8");
}

#[test]
fn partition_timestamp_and_headers_can_be_set_and_cleared() {
    let edited =
        apply("set", "partition = key.id % 4; timestamp = value.ms; headers.origin = null", record(r#"{"ms": 9}"#));
    assert_eq!((edited.kafka_partition, edited.timestamp, edited.headers.len()), (Some(3), Some(9), 1));

    let edited = apply("set", "partition = null; timestamp = null", record("{}"));
    assert_eq!((edited.kafka_partition, edited.timestamp), (None, None));

    assert_rejects("set", "partition = -1", record("{}"), "must not be negative");
}

#[test]
fn edits_that_cannot_take_effect_are_errors() {
    let text = record(r#""{\"card\": 1}""#);
    assert_rejects("remove", "value.card", text.clone(), "use parseJson() first");
    assert_rejects("remove", "value.cards.number", record(r#"{"cards": [{"number": 1}]}"#), "of type ARRAY");
    assert_rejects("set", "key.id = 1", Record::new("t", json("{}")), "the key is null");

    let settings = [("set", "value = parseJson(value)"), ("remove", "value.card")];
    assert_eq!(configured(&settings).apply(text).unwrap().unwrap().value, json("{}"));
}

#[test]
fn topic_must_be_a_legal_name() {
    assert_eq!(apply("topic", "value.?target", record("{}")).topic, "orders");
    assert_rejects("topic", "value", record("1"), "convert it with string()");

    for name in ["", "..", "a/b", "ä", &"a".repeat(250)] {
        assert_rejects("topic", "value", record(&format!("{name:?}")), "not a topic name");
    }
}

#[test]
fn tombstones_follow_the_edits_that_do_not_need_the_value() {
    let settings = [
        ("filter", "value.?op == 'c' && key.id == 7"),
        ("topic", "'eu-' + topic"),
        ("set", "key = key.id; value.added = 1; headers.origin = valueSchema.name"),
        ("remove", "value.card"),
    ];
    let expected = Record { topic: "eu-orders".into(), key: json("7"), ..record("null") };
    assert_eq!(configured(&settings).apply(record("null")).unwrap(), Some(expected));

    assert!(!keeps("value.op == 'c' && key.id == 8", record("null")));
    assert!(!keeps("value != null && value.op == 'c'", record("null")));
    assert_eq!(apply("topic", "value.?target", record("null")).topic, "orders");
}

#[test]
fn tombstones_can_be_dropped_or_evaluated() {
    assert_eq!(configured(&[("tombstones", "drop")]).apply(record("null")).unwrap(), None);

    let evaluate = |filter| configured(&[("tombstones", "evaluate"), ("filter", filter)]).apply(record("null"));
    assert_eq!(evaluate("has(value.op)").unwrap(), None);
    assert!(evaluate("value.op == 'c'").unwrap_err().message().contains("value is null"));
}
