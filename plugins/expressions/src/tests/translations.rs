//! Tests the translations in the manual of what users do with Debezium's scripting transformations, Confluent's
//! `Filter` and custom transformations. Each filter has a record that it keeps and one that it drops.

use super::*;

const MANUAL_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/plugins/expressions.md");

#[track_caller]
fn assert_in_manual(text: &str) {
    let manual = std::fs::read_to_string(MANUAL_PATH).unwrap();

    assert!(manual.contains(&format!("`{}`", text.replace('|', "\\|"))), "the manual lacks {text}");
}

/// Tries an update without rows, key and headers, in which every column that the manual uses is null.
#[track_caller]
fn assert_accepts_nulls(setting: &str, text: &str) {
    let names = "before after kind level film path archived score type rate items host text @time status at id note";
    let nulls: String = names.split(' ').map(|name| format!(r#""{name}": null, "#)).collect();
    let value = json(&format!(r#"{{{nulls} "op": "u", "source": {{"table": null}}}}"#));

    let result = configured(&[(setting, text)]).apply(Record::new("t", value));
    assert!(result.is_ok(), "{text}: {result:?}");
}

#[track_caller]
fn assert_filter(filter: &str, kept: Record, dropped: Record) {
    assert_in_manual(filter);
    assert_accepts_nulls("filter", filter);
    assert!(keeps(filter, kept), "{filter}");
    assert!(!keeps(filter, dropped), "{filter}");
}

#[track_caller]
fn translated(setting: &str, text: &str, record: Record) -> Record {
    assert_in_manual(text);
    assert_accepts_nulls(setting, text);
    apply(setting, text, record)
}

fn insert() -> Record {
    change("c", None, Some("new"))
}

fn update(before: &str, after: &str) -> Record {
    change("u", Some(before), Some(after))
}

fn delete() -> Record {
    change("d", Some("new"), None)
}

#[test]
fn filters_of_debezium() {
    assert_filter("value.op != 'd'", insert(), delete());
    assert_filter("value.op in ['c', 'u']", insert(), change("r", None, Some("new")));
    assert_filter("value.op == 'u' && value.?after.id == 7", update("new", "paid"), insert());
    assert_filter("value.?after.status == 'void'", update("new", "void"), delete());
    assert_filter(
        "value.op != 'u' || !has(value.before) || value.before.status != value.after.status",
        change("u", None, Some("new")),
        update("new", "new"),
    );
    assert_filter("value.source.table == 'orders'", delete(), record(r#"{"source": {"table": "staff"}}"#));
    assert_filter("!valueSchema.?name.endsWith('.Envelope') || value.op == 'c'", record_of(row("new")), delete());
    assert_filter("headers.?origin == 'shop'", insert(), Record::new("t", json("{}")));

    let document = |city| record(&format!(r#"{{"after": "{{\"city\": \"{city}\"}}"}}"#));
    assert_filter("parseJson(value.?after).city == 'Oslo'", document("Oslo"), document("Rome"));
}

#[test]
fn routers_of_debezium() {
    let by_operation = "value.?op == 'u' ? 'updates' : null";
    assert_eq!(translated("topic", by_operation, update("new", "paid")).topic, "updates");
    assert_eq!(translated("topic", by_operation, insert()).topic, "orders");

    let by_column = "{'new': 'inbox', 'paid': 'billing'}[?value.?after.orValue(value.before).?status]";
    let topics =
        [delete(), update("new", "paid"), update("new", "void")].map(|it| translated("topic", by_column, it).topic);
    assert_eq!(topics, ["inbox", "billing", "orders"]);
}

#[test]
fn filters_of_confluent() {
    for (filter, kept, dropped) in [
        ("value.kind == 'log' && value.level == 'warn'", r#"{"kind": "log", "level": "warn"}"#, r#"{"kind": "a"}"#),
        ("value.?film.genre in ['noir', 'western']", r#"{"film": {"genre": "noir"}}"#, r#"{"film": {"genre": "a"}}"#),
        ("value.path != '/ping'", r#"{"path": "/"}"#, r#"{"path": "/ping"}"#),
        ("value.?archived == false", r#"{"archived": false}"#, "{}"),
        ("!has(value.score) || value.score > 3", "{}", r#"{"score": 2.5}"#),
        ("has(value.after.target)", r#"{"after": {"target": "a"}}"#, r#"{"after": null}"#),
        (r"value.?type.matches('^feed\\.')", r#"{"type": "feed.like"}"#, r#"{"type": "my.feed.like"}"#),
        ("!math.isNaN(double(value.?rate))", r#"{"rate": 1}"#, r#"{"rate": "NaN"}"#),
        ("value.?items.exists(item, item.count.orValue(0) > 9)", r#"{"items": [{"count": 10}]}"#, r#"{"items": []}"#),
    ] {
        assert_filter(filter, record(kept), record(dropped));
    }

    let keyed = |key: &str| Record { key: SchemaAndValue::new(schema::OPTIONAL_STRING.clone(), key), ..record("{}") };
    assert_filter("key != null && key.contains('-eu-')", keyed("1-eu-2"), keyed("1-us-2"));
}

#[test]
fn custom_filters() {
    let complete = "['host', 'text'].all(name, name in value) && !value.?host.startsWith('test-')";
    assert_filter(complete, record(r#"{"host": "a", "text": ""}"#), record(r#"{"host": "a"}"#));

    let aged = |ms: i64| record(&format!(r#"{{"@time": {ms}}}"#));
    assert_filter("now() - fromMillis(value[?'@time']).orValue(now()) < duration('1h')", aged(i64::MAX), aged(NOON_MS));
    assert_filter("value != null", record("{}"), record("null"));
}

#[test]
fn custom_edits() {
    let order = || record_of(row("new"));
    assert_eq!(translated("topic", "value.?status", order()).topic, "new");
    assert_eq!(translated("topic", "valueSchema.?name.extract('[^.]+$')", order()).topic, "Value");

    for (set, expected) in [
        ("timestamp = value.at", "timestamp.toMillis() == 1709296200000"),
        ("value.status = sha256(value.?status)", "size(value.status) == 64 && value.id == 7"),
        ("value.label = string(value.?id).orValue('*') + '-' + value.note.orValue('*')", "value.label == '7-*'"),
        ("value = value.status == 'new' ? null : value", "value == null"),
        ("value.source = string(headers.?origin)", "value.source == 'shop'"),
        ("value.row_key: int64 = key.?id", "value.row_key == 7"),
        ("headers.status = value.status", "headers.status == 'new'"),
        ("key: string = headers.?origin", "key == 'shop' && keySchema.type == 'STRING'"),
    ] {
        let edited = translated("set", set, Record { timestamp: None, ..order() });
        let checked = configured(&[("filter", expected), ("tombstones", "evaluate")]).apply(edited).unwrap();
        assert!(checked.is_some(), "{set}");
    }
}
