//! Tests of the warnings about comparisons and tombstones.

use connect_api::{Condition, HealthReporter, Severity};

use super::*;

fn warnings(settings: &[(&str, &str)], records: impl IntoIterator<Item = Record>) -> Vec<Condition> {
    let health = HealthReporter::default();
    let mut transformation = configured(settings);
    transformation.set_health(health.clone());

    for record in records {
        transformation.apply(record).unwrap();
    }

    health.report().conditions.into_iter().map(|(condition, _)| condition).collect()
}

#[test]
fn sides_that_can_never_be_equal_cause_a_warning() {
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
        let found = warnings(&[(setting, text)], [record_of(row("new")), record_of(row("paid"))]);

        assert!(found.len() == 1 && found[0].message.contains(expected), "{text}: {found:?}");
        assert_eq!(found[0].setting.as_deref(), Some(setting));
    }

    assert!(!keeps("value.id == '7'", record_of(row("new"))));
}

#[test]
fn sides_that_can_be_equal_cause_no_warning() {
    for filter in [
        "value.price == 1 || value.id == 1.5 || value.status == b'a' || value.at == timestamp",
        "value.id != null && value.?other == 1 && 'id' in value && type(value.id) == int",
        "value.id in [true, 1] || value.id in [] || value.id in ['a', key.id] || value.id in {1: 'a'}",
        "dyn(value.id) == '7' || headers.origin == 1 || key.id == '7'",
    ] {
        assert_eq!(warnings(&[("filter", filter)], [record_of(row("new")), record("null")]), [], "{filter}");
    }
}

#[test]
fn each_new_schema_is_checked() {
    let keyed = |schema_type, key: Value| Record {
        key: SchemaAndValue::new(SchemaBuilder::new(schema_type).build(), key),
        ..record("{}")
    };
    let records = (0..2000).map(|number: i32| match number {
        1999 => keyed(SchemaType::String, "7".into()),
        _ => keyed(SchemaType::Int32, number.into()),
    });

    assert_eq!(warnings(&[("filter", "key == 7")], records).len(), 1);
}

#[test]
fn tombstone_that_does_not_follow_its_record_causes_a_warning() {
    for (setting, text, expected) in [
        ("topic", "value.status", 1),
        ("set", "key = value.id", 1),
        ("set", "key.id = value.id; partition = value.id", 2),
        ("topic", "'eu-' + topic", 0),
        ("set", "key = value == null ? key : value.id; headers.status = value.status; timestamp = value.at", 0),
        ("filter", "value.id == 7", 0),
    ] {
        let order = || Record { key: row("key"), ..record_of(row("new")) };
        let tombstone = || Record { value: SchemaAndValue::NULL, ..order() };

        assert_eq!(warnings(&[(setting, text)], [tombstone(), tombstone()]).len(), expected, "{text}");
        assert_eq!(warnings(&[(setting, text), ("tombstones", "drop")], [tombstone()]), []);

        if expected > 0 {
            assert_eq!(warnings(&[(setting, text)], [order()]), []);
        }
    }
}

fn severities(settings: &[(&str, &str)], record: Record) -> Vec<Severity> {
    warnings(settings, [record]).iter().map(|condition| condition.severity).collect()
}

#[test]
fn warnings_can_be_left_out_of_the_health() {
    for (setting, record) in
        [(("set", "key = value.id"), record("null")), (("filter", "value.id == '7'"), record_of(row("new")))]
    {
        assert_eq!(severities(&[setting], record.clone()), [Severity::Warning]);
        assert_eq!(severities(&[setting, ("health.warnings.enable", "false")], record), [Severity::Info]);
    }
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
