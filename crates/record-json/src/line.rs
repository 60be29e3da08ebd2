//! Recognizes the lines that `transform` accepts: records, and the output of `topics tail`, `dlq show` and `tap`.

use std::collections::BTreeMap;

use connect_rest_model::{DeadLetter, RecordData, RecordView, TapSample};
use serde::de::IgnoredAny;

/// The fields of a [`RecordView`].
const RECORD_FIELDS: [&str; 9] =
    ["topic", "key", "value", "headers", "timestamp", "partition", "offset", "raw", "truncated"];

/// The stage of a source's dead letter that holds the record after its transformations and converters.
const PRODUCE_STAGE: &str = "KAFKA_PRODUCE";

/// A line of input.
#[derive(Debug, PartialEq, Eq)]
pub enum Line {
    Record(RecordView),
    /// JSON that is not a record, as the value of a raw record. It may be a value that `topics tail` printed, or a
    /// mistake.
    Value(RecordView),
    /// Like `Value`, for a line that is not JSON.
    Text(RecordView),
}

/// Parses a line, with or without its line ending. `topic` is used for a line that has only a value, or a key and a value.
pub fn parse_line(line: &[u8], topic: &str) -> Result<Line, String> {
    let line = line.strip_suffix(b"\n").map_or(line, |line| line.strip_suffix(b"\r").unwrap_or(line));
    match serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(line) {
        Ok(fields) => match parse_object(line, &fields)? {
            Some(record) => Ok(Line::Record(record)),
            None => Ok(Line::Value(printed_record(topic, b"null", line))),
        },
        Err(_) if is_json(line) => Ok(Line::Value(printed_record(topic, b"null", line))),
        Err(error) => {
            // `topics tail --keys` separates the key from the value with a tab.
            let tab = line.iter().position(|byte| *byte == b'\t').filter(|tab| !line[..*tab].trim_ascii().is_empty());
            let (key, value) = tab.map_or((&b"null"[..], line), |tab| (&line[..tab], &line[tab + 1..]));
            let text = String::from_utf8_lossy(line.trim_ascii());
            if matches!(&*text, "{" | "[") {
                Err("each record must be on one line; `jq -c` converts indented JSON".to_owned())
            } else if is_json(value) && (is_json(key) || !text.starts_with('{')) {
                Ok(Line::Value(printed_record(topic, key, value)))
            } else if text.starts_with(['{', '[']) && text.contains("topic") {
                Err(error.to_string())
            } else {
                Ok(Line::Text(printed_record(topic, key, value)))
            }
        }
    }
}

/// Returns `None` if the object is not meant as a record.
fn parse_object(line: &[u8], fields: &BTreeMap<String, IgnoredAny>) -> Result<Option<RecordView>, String> {
    let has = |names: &[&str]| names.iter().all(|name| fields.contains_key(*name));
    let hint = "If the line is a value from `topics tail`, run that command with --json";
    if has(&["topic", "original", "stage"]) {
        return original_record(serde_json::from_slice(line).map_err(|error| error.to_string())?).map(Some);
    }
    if has(&["task", "worker_id", "trace"]) {
        return Ok(Some(serde_json::from_slice::<TapSample>(line).map_err(|error| error.to_string())?.trace.input));
    }
    let Some(unknown) = fields.keys().find(|name| !RECORD_FIELDS.contains(&name.as_str())) else {
        return serde_json::from_slice(line).map(Some).map_err(|error| format!("{error}. {hint}"));
    };
    let has_topic = fields.keys().any(|name| resembles_topic(name));
    if has_topic || has(&["key", "value"]) || has(&["value", "headers"]) {
        let expected = RECORD_FIELDS[..7].join("`, `");
        return Err(format!("unknown field `{unknown}`, expected one of `{expected}`. {hint}"));
    }
    Ok(None)
}

/// Returns whether a field is `topic`, apart from its case, one wrong, missing or extra letter, or their order.
fn resembles_topic(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let shared = "topic".chars().filter(|letter| name.contains(*letter)).count();
    shared >= 4 && name.len() <= shared + 1 && name.starts_with(['t', 'o'])
}

/// Returns the raw record for a key and a value as `topics tail` prints them.
fn printed_record(topic: &str, key: &[u8], value: &[u8]) -> RecordView {
    let [key, value] = [key, value].map(|bytes| (bytes != b"null").then_some(bytes));
    RecordView::from_bytes(topic, key, value, [])
}

fn is_json(text: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(text).is_ok()
}

/// Returns the record that a dead letter is a copy of, at its original position if the dead letter names one.
pub fn original_record(dead_letter: DeadLetter) -> Result<RecordView, String> {
    let DeadLetter { topic, partition, offset, timestamp, original, source, stage, key, value, headers, .. } =
        dead_letter;
    let value = value.ok_or("the dead letter has no content; run `dlq show` with --content")?;
    let (key, headers) = (key.flatten(), headers.unwrap_or_default());
    let mut record = RecordView { key, value, headers, timestamp, raw: true, ..RecordView::default() };
    let Some(source) = source else {
        let (topic, partition, offset) =
            original.map_or((topic, partition, offset), |at| (at.topic, at.partition, at.offset));
        return Ok(RecordView { topic, partition: Some(partition), offset: Some(offset), ..record });
    };
    if stage.as_deref() == Some(PRODUCE_STAGE) {
        return Err("the dead letter holds a record that was already transformed when Kafka rejected it".to_owned());
    }
    // A source writes its dead letters as JSON with schemas, whatever its converters are.
    let headers = record.headers.iter_mut().map(|header| &mut header.value);
    for data in [&mut record.key, &mut record.value].into_iter().chain(headers).flatten() {
        let json = data.to_bytes().and_then(|bytes| RecordData::from_json(String::from_utf8(bytes).ok()?).ok());
        *data = json.ok_or("the dead letter holds data that its source could not write as JSON")?;
    }
    Ok(RecordView { topic: source.topic, raw: false, ..record })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn record(line: &str) -> Value {
        match parse_line(line.as_bytes(), "default") {
            Ok(Line::Record(record) | Line::Value(record)) => serde_json::to_value(record).unwrap(),
            other => panic!("{line}: {other:?}"),
        }
    }

    fn dead_letter(fields: Value) -> String {
        let mut line =
            json!({"topic": "dlq", "partition": 0, "offset": 7, "original": null, "stage": null, "trace": null});
        line.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        line.to_string()
    }

    #[test]
    fn lines_of_topics_tail_are_raw_records() {
        for (line, key, value) in [
            ("{\"id\": 7}\r\n", None, Some("{\"id\": 7}")),
            ("\"text\"", None, Some("\"text\"")),
            ("null\n", None, None),
            ("k1\t{\"id\":7}", Some("k1"), Some("{\"id\":7}")),
            ("null\t[1]", None, Some("[1]")),
            ("{\"id\":7}\tnull", Some("{\"id\":7}"), None),
        ] {
            let found = record(line);
            assert_eq!([&found["key"], &found["value"], &found["raw"]], [&json!(key), &json!(value), &json!(true)]);
            assert_eq!(found["topic"], "default");
        }
        let text = RecordView::from_bytes("t", None, Some(b"plain text "), []);
        assert_eq!(parse_line(b"plain text \n", "t"), Ok(Line::Text(text)));
    }

    #[test]
    fn mistakes_in_a_record_are_not_taken_for_values() {
        for (line, error) in [
            (r#"{"topic": "t", "valeu": 1}"#, "unknown field `valeu`"),
            (r#"{"topik": "t", "value": 1}"#, "unknown field `topik`"),
            (r#"{"Topic": "t", "Value": 1}"#, "unknown field `Topic`"),
            (r#"{"toipc": "t"}"#, "unknown field `toipc`"),
            (r#"{"stream": "t", "key": 1, "value": 1}"#, "unknown field `stream`"),
            ("{'topic': 't'}", "key must be a string"),
            ("{\"topic\": \"t\", \"value\":\t1", "EOF"),
            ("{", "jq -c"),
            (r#"{"value": 1}"#, "missing field `topic`"),
            (r#"{"topic": "t", "value": 1"#, "EOF"),
            (&dead_letter(json!({})), "--content"),
        ] {
            assert!(parse_line(line.as_bytes(), "t").is_err_and(|message| message.contains(error)), "{line}");
        }
    }

    #[test]
    fn a_value_may_be_an_array_or_have_a_field_named_value() {
        let parse = |line: &str| parse_line(line.as_bytes(), "default");
        for line in [r#"["t", null, 7]"#, r#"{"id": 1, "value": 2, "top": 3, "total": 4, "option": 5}"#] {
            assert!(matches!(parse(line), Ok(Line::Value(_))), "{line}");
        }
    }

    #[test]
    fn dead_letter_becomes_the_record_that_failed() {
        let original = json!({"topic": "orders", "partition": 3, "offset": 41});
        let found = record(&dead_letter(json!({"original": original, "key": null, "value": "{broken"})));
        let expected = json!({
            "topic": "orders", "key": null, "value": "{broken", "headers": [], "timestamp": null, "partition": 3,
            "offset": 41, "raw": true
        });
        assert_eq!(found, expected);

        let source = json!({"partition": "{}", "offset": "{}", "topic": "orders"});
        let found = record(&dead_letter(json!({"source": source, "value": r#"{"schema":null,"payload":7}"#})));
        assert_eq!(
            [&found["topic"], &found["value"]["payload"], &found["raw"]],
            [&json!("orders"), &json!(7), &json!(null)]
        );
        let rejected_by_kafka = dead_letter(json!({"source": source, "stage": PRODUCE_STAGE, "value": "7"}));
        assert!(parse_line(rejected_by_kafka.as_bytes(), "t").is_err());
    }

    #[test]
    fn sample_of_the_tap_becomes_its_input() {
        let sample = json!({"task": 0, "worker_id": "a:1", "time": 1, "trace": {"input": {"topic": "t", "value": 7}, "steps": []}});
        assert_eq!(record(&sample.to_string())["value"], 7);
    }
}
