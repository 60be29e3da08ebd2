//! Compares a JSON response with the one recorded from Kafka Connect. Values that may differ between workers are first
//! masked, which means replaced by placeholders.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

/// Masks values that differ between workers and runs, and sorts all lists.
pub fn normalise(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let masked =
                fields.iter().map(|(key, value)| (key.clone(), mask(key, value).unwrap_or_else(|| normalise(value))));
            Value::Object(masked.collect())
        }
        Value::Array(items) => sorted(items.iter().map(normalise)),
        other => other.clone(),
    }
}

/// Returns the placeholder for a masked field, provided that its value is well-formed.
fn mask(key: &str, value: &Value) -> Option<Value> {
    let if_valid = |placeholder: &str, is_valid: bool| is_valid.then(|| placeholder.into());
    match (key, value) {
        ("commit" | "kafka_cluster_id" | "trace" | "message" | "documentation", Value::String(s)) => {
            if_valid("<text>", !s.trim().is_empty())
        }
        ("version", Value::String(s)) => if_valid("<version>", !s.trim().is_empty()),
        ("worker_id", Value::String(s)) => if_valid("<worker>", is_host_port(s)),
        ("last_modified", Value::Number(n)) => if_valid("<time>", n.as_i64().is_some_and(|ms| ms > 0)),
        _ => None,
    }
}

fn is_host_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Sorts the items by their canonical JSON form.
pub fn sorted(items: impl Iterator<Item = Value>) -> Value {
    let mut items: Vec<Value> = items.collect();
    items.sort_by_cached_key(canonical);
    Value::Array(items)
}

/// Serializes JSON with sorted keys.
fn canonical(value: &Value) -> String {
    match value {
        Value::Object(fields) => {
            let mut fields: Vec<_> =
                fields.iter().map(|(key, value)| format!("{key:?}:{}", canonical(value))).collect();
            fields.sort();
            format!("{{{}}}", fields.join(","))
        }
        Value::Array(items) => format!("[{}]", items.iter().map(canonical).collect::<Vec<_>>().join(",")),
        other => other.to_string(),
    }
}

/// Returns one message per difference. Lists are compared in canonical order, and an expected `message` of null matches
/// any value.
pub fn differences(expected: &Value, actual: &Value, path: &str) -> Vec<String> {
    match (expected, actual) {
        (Value::Object(expected), Value::Object(actual)) => {
            let keys: BTreeSet<_> = expected.keys().chain(actual.keys()).collect();
            keys.into_iter()
                .flat_map(|key| field_differences(expected, actual, key, &format!("{path}.{key}")))
                .collect()
        }
        (Value::Array(expected_items), Value::Array(actual_items)) if expected_items.len() != actual_items.len() => {
            vec![format!(
                "{path}: expected {} entries {}, got {} {}",
                expected_items.len(),
                abbreviate(expected),
                actual_items.len(),
                abbreviate(actual)
            )]
        }
        (Value::Array(expected), Value::Array(actual)) => {
            let (Value::Array(expected), Value::Array(actual)) =
                (sorted(expected.iter().cloned()), sorted(actual.iter().cloned()))
            else {
                unreachable!("sorted always returns an array");
            };
            let pairs = expected.iter().zip(&actual).enumerate();
            pairs
                .flat_map(|(index, (expected, actual))| differences(expected, actual, &format!("{path}[{index}]")))
                .collect()
        }
        _ if expected == actual => vec![],
        _ => vec![format!("{path}: expected {}, got {}", abbreviate(expected), abbreviate(actual))],
    }
}

fn field_differences(expected: &Map<String, Value>, actual: &Map<String, Value>, key: &str, path: &str) -> Vec<String> {
    match (expected.get(key), actual.get(key)) {
        (Some(Value::Null), Some(_)) if key == "message" => vec![],
        (Some(expected), Some(actual)) => differences(expected, actual, path),
        (Some(expected), None) => vec![format!("{path} is missing, expected {}", abbreviate(expected))],
        (None, actual) => vec![format!("{path} is not expected, got {}", abbreviate(actual.unwrap_or(&Value::Null)))],
    }
}

/// Reports the entries of `expected` that are missing from `actual`. Both are lists of strings.
pub fn missing_entries(expected: &Value, actual: &Value, what: &str) -> Vec<String> {
    let strings = |value: &Value| -> BTreeSet<String> {
        value.as_array().into_iter().flatten().filter_map(|item| item.as_str().map(str::to_owned)).collect()
    };
    let missing: Vec<_> = strings(expected).difference(&strings(actual)).cloned().collect();
    if missing.is_empty() { vec![] } else { vec![format!("{what} lacks {missing:?}")] }
}

/// Formats JSON for a failure message, truncating long values.
pub fn abbreviate(value: &Value) -> String {
    const LENGTH_MAX: usize = 160;
    let text = value.to_string();
    match text.char_indices().nth(LENGTH_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(expected: Value, actual: Value, expected_differences: &[&str]) {
        assert_eq!(differences(&expected, &normalise(&actual), "body"), expected_differences);
    }

    #[test]
    fn masked_values_must_be_well_formed() {
        check(json!({"message": "<text>"}), json!({"message": "oh"}), &[]);
        check(json!({"message": "<text>"}), json!({"message": " "}), &[r#"body.message: expected "<text>", got " ""#]);
        check(json!({"message": null}), json!({"message": 5}), &[]);
        check(json!({"worker_id": "<worker>"}), json!({"worker_id": "h:8083"}), &[]);
        check(
            json!({"worker_id": "<worker>"}),
            json!({"worker_id": "h"}),
            &[r#"body.worker_id: expected "<worker>", got "h""#],
        );
        check(json!({"version": null}), json!({"version": null}), &[]);
        check(
            json!({"version": "<version>"}),
            json!({"version": null}),
            &[r#"body.version: expected "<version>", got null"#],
        );
        check(json!({"last_modified": "<time>"}), json!({"last_modified": 1}), &[]);
        check(
            json!({"last_modified": "<time>"}),
            json!({"last_modified": 0}),
            &[r#"body.last_modified: expected "<time>", got 0"#],
        );
        check(json!({"commit": {"trace": "<text>"}}), json!({"commit": {"trace": "x"}}), &[]);
    }

    #[test]
    fn lists_ignore_order_but_not_length() {
        check(json!([{"a": 1, "b": 2}, "x"]), json!(["x", {"b": 2, "a": 1}]), &[]);
        check(json!([1]), json!([1, 1]), &["body: expected 1 entries [1], got 2 [1,1]"]);
        check(json!([1, 2]), json!([3, 1]), &["body[1]: expected 2, got 3"]);
    }

    #[test]
    fn reports_missing_extra_and_changed_fields() {
        check(
            json!({"a": 1, "b": 1, "c": 1, "d": "1"}),
            json!({"b": 1, "c": 1.0, "d": 1, "e": true}),
            &[
                "body.a is missing, expected 1",
                "body.c: expected 1, got 1.0",
                "body.d: expected \"1\", got 1",
                "body.e is not expected, got true",
            ],
        );
        check(json!({}), json!([]), &["body: expected {}, got []"]);
    }

    #[test]
    fn superset_has_no_missing_entries() {
        assert!(missing_entries(&json!(["a"]), &json!(["b", "a"]), "list").is_empty());
        assert_eq!(missing_entries(&json!(["a", "c"]), &json!(["b", "a"]), "list"), ["list lacks [\"c\"]"]);
        assert_eq!(missing_entries(&json!(["a"]), &json!(null), "list"), ["list lacks [\"a\"]"]);
    }
}
