//! Tests of the errors and notices about comparisons, removals and tombstones.

use connect_api::{Condition, HealthReporter, Severity};

use super::*;

fn notices(settings: &[(&str, &str)], records: impl IntoIterator<Item = Record>) -> Vec<Condition> {
    let health = HealthReporter::default();
    let mut transformation = configured(settings);
    transformation.set_health(health.clone());

    for record in records {
        transformation.apply(record).unwrap();
    }

    health.report().conditions.into_iter().map(|(condition, _)| condition).collect()
}

#[test]
fn sides_that_can_never_be_equal_are_an_error() {
    for (setting, text, expected) in [
        ("filter", "value.at == '2024-03-01'", "value.at (a timestamp) with a string"),
        ("filter", "true != value.id", "a bool with value.id (a number)"),
        ("filter", "true || value.note == false", "value.note (a string) with a bool"),
        ("filter", "value.price in ['19.99', null]", "value.price (a number) with a string"),
        ("filter", "value.status in {1: 'a'}", "with a number"),
        ("filter", "value.id in value.status.split(',')", "with a string"),
        ("filter", "['7'].exists(id, id == value.id)", "a string with value.id"),
        ("topic", "value.id == '7' ? 'a' : 'b'", "value.id"),
        ("set", "value.id: string = string(value.id); value.x = value.id == 7", "value.id (a string)"),
    ] {
        assert_rejects(setting, text, record_of(row("new")), expected);
    }

    let mut predicate = ExpressionPredicate::default();
    predicate.configure(&props([("condition", "value.id == true")])).unwrap();
    for _ in 0..2 {
        assert_eq!(predicate.test(&record_of(row("new"))).unwrap_err().kind(), ErrorKind::Data);
    }
}

#[test]
fn sides_that_can_be_equal_are_accepted() {
    for filter in [
        "value.price == 1 || value.id == 1.5 || value.status == b'a' || value.at == timestamp",
        "value.id != null && value.?other == 1 && 'id' in value && type(value.id) == int",
        "value.id in [true, 1] || value.id in [] || value.id in ['a', key.id] || value.id in {1: 'a'}",
        "dyn(value.id) == '7' || headers.origin == 1 || key.id == '7'",
    ] {
        assert_eq!(notices(&[("filter", filter)], [record_of(row("new")), record("null")]), [], "{filter}");
    }
}

#[test]
fn each_new_schema_is_checked() {
    let keyed = |schema_type, key: Value| Record {
        key: SchemaAndValue::new(SchemaBuilder::new(schema_type).build(), key),
        ..record("{}")
    };
    let mut transformation = configured(&[("filter", "key == 7")]);

    for number in 0..2000 {
        transformation.apply(keyed(SchemaType::Int32, Value::Int32(number))).unwrap();
    }
    assert!(transformation.apply(keyed(SchemaType::String, "7".into())).is_err());
}

#[test]
fn removing_a_field_that_the_schema_lacks_is_an_error() {
    let update = || change("u", None, Some("paid"));

    assert_rejects("remove", "value.emial", record_of(row("new")), "value has no field emial");
    assert_rejects("remove", "value.before.emial", update(), "value.before has no field emial");
    assert_rejects("remove", "value.aftre.?note", update(), "value has no field aftre");

    for paths in ["value.?emial", "value.after.?emial", "value.?aftre.note, headers.?absent"] {
        assert_eq!(apply("remove", paths, update()), update());
    }
    assert_eq!(apply("remove", "value.emial", record("{}")), record("{}"));
    assert_eq!(apply("remove", "value.after, value.after.note", update()), apply("remove", "value.?after", update()));
}

#[test]
fn tombstone_that_would_not_follow_its_record_is_an_error() {
    let tombstone = || record("null");

    for (setting, text) in [
        ("topic", "value.status"),
        ("topic", "valueSchema.name"),
        ("set", "key = value.id"),
        ("set", "key.id = value.after.?id"),
        ("set", "partition = value.id"),
    ] {
        assert_rejects(setting, text, tombstone(), "would not follow its record");
        assert_eq!(notices(&[(setting, text), ("tombstones", "drop")], [tombstone()]), []);
    }

    for (setting, text, notice_count) in [
        ("topic", "value.?status", 1),
        ("topic", "has(value.status) ? value.status : null", 1),
        ("set", "key = value[?'id']; partition = value.?id.orValue(0)", 2),
        ("set", "key = value == null ? key : value.id; headers.status = value.status; timestamp = value.at", 0),
        ("filter", "value.id == 7", 0),
    ] {
        assert_eq!(apply(setting, text, tombstone()), tombstone(), "{text}");
        assert_eq!(notices(&[(setting, text)], [tombstone(), tombstone()]).len(), notice_count, "{text}");
    }
}

fn severities(settings: &[(&str, &str)], record: Record) -> Vec<Severity> {
    notices(settings, [record]).iter().map(|condition| condition.severity).collect()
}

#[test]
fn tombstone_from_a_skipped_call_causes_a_notice() {
    for text in [
        "value = parseJson(value.?payload)",
        "value = parseJson(value.?payload).after",
        "value = value.?items.filter(item, item > 0)",
        "value = value.?is_active ? value : null",
    ] {
        assert_eq!(severities(&[("set", text)], record("{}")), [Severity::Info], "{text}");
        assert_eq!(severities(&[("set", text), ("tombstones", "evaluate")], record("null")), [], "{text}");
    }

    let through_field = "value.parsed = parseJson(value.?payload); value = value.parsed";
    assert_eq!(severities(&[("set", through_field)], record("{}")), [Severity::Info]);

    for text in [
        "value = has(value.payload) ? parseJson(value.payload) : null",
        "value = parseJson(value.?payload).orValue(value)",
        "value = value.?after",
        "value.parsed = parseJson(value.?payload)",
    ] {
        assert_eq!(severities(&[("set", text)], record("{}")), [], "{text}");
    }
}
