//! Reduces large responses (plugin lists, config definitions and validations) to the parts that scenarios compare.
//!
//! Scenario files store the expected responses in this reduced form.
//!
//! Parameters named `check` hold the `check` object of a scenario step, which says how to compare the response.

use serde_json::{Map, Value, json};

use super::compare::{differences, missing_entries, sorted};

/// How a response is compared (`check.mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompareMode {
    Exact,
    Plugins,
    Definitions,
    Validation,
}

impl CompareMode {
    pub fn parse(text: &str) -> Result<CompareMode, String> {
        match text {
            "exact" => Ok(CompareMode::Exact),
            "plugins" => Ok(CompareMode::Plugins),
            "configdefs" => Ok(CompareMode::Definitions),
            "validate" => Ok(CompareMode::Validation),
            other => Err(format!("unknown mode {other:?}")),
        }
    }

    /// Returns the reduced form of a successful response. Structural errors are appended to `problems`.
    pub fn reduce(self, body: &Value, check: &Value, problems: &mut Vec<String>) -> Value {
        match self {
            CompareMode::Exact => body.clone(),
            CompareMode::Plugins => reduce_plugins(body, check, problems),
            CompareMode::Definitions => reduce_definitions(body, check, problems),
            CompareMode::Validation => reduce_validation(body, check, problems),
        }
    }

    /// Returns the differences between two reduced responses. The worker under test may have extra plugins, settings
    /// and groups.
    pub fn differences(self, expected: &Value, actual: &Value) -> Vec<String> {
        match self {
            CompareMode::Exact => differences(expected, actual, "body"),
            CompareMode::Plugins => missing_entries(&core_classes(expected), actual, "the plugin list"),
            CompareMode::Definitions => compare_entries(expected, actual, |name, expected, actual| {
                differences(expected, actual, &format!("config {name}"))
            }),
            CompareMode::Validation => validation_differences(expected, actual),
        }
    }
}

/// Returns whether every Kafka Connect worker has this plugin class.
fn is_core(class: &str) -> bool {
    class.starts_with("org.apache.kafka.connect.")
        && (cfg!(feature = "mirror") || !class.starts_with("org.apache.kafka.connect.mirror."))
}

/// Filters a list of class names or `type class` strings down to the classes that every worker has.
fn core_classes(classes: &Value) -> Value {
    let has_core_class =
        |item: &&Value| item.as_str().and_then(|text| text.split(' ').next_back()).is_some_and(is_core);
    classes.as_array().into_iter().flatten().filter(has_core_class).cloned().collect()
}

fn as_slice_or_empty(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Reduces a plugin list to strings such as `sink org.example.Sink`.
fn reduce_plugins(body: &Value, check: &Value, problems: &mut Vec<String>) -> Value {
    let reduce_entry = |entry: &Value| {
        let mut keys: Vec<_> = entry.as_object().into_iter().flat_map(Map::keys).map(String::as_str).collect();
        keys.sort_unstable();
        if keys != ["class", "type", "version"] {
            problems.push(format!("an entry of the plugin list has the keys {keys:?}"));
        }
        if check["types"].is_array() && !as_slice_or_empty(&check["types"]).contains(&entry["type"]) {
            problems.push(format!("the type {} is not expected in this list", entry["type"]));
        }
        Value::String(format!("{} {}", entry["type"].as_str().unwrap_or("?"), entry["class"].as_str().unwrap_or("?")))
    };
    sorted(as_slice_or_empty(body).iter().map(reduce_entry))
}

/// Returns whether the scenario compares this setting. Settings for Java's plugin isolation are always skipped.
fn is_compared(name: &str, check: &Value) -> bool {
    let is_listed = || {
        as_slice_or_empty(&check["only"]).iter().filter_map(Value::as_str).any(|pattern| glob_matches(pattern, name))
    };
    !is_plugin_version(name) && (!check["only"].is_array() || is_listed())
}

fn is_plugin_version(name: &str) -> bool {
    name.ends_with("plugin.version")
}

/// Matches `name` against a glob pattern with `*` and `?`.
fn glob_matches(pattern: &str, name: &str) -> bool {
    match pattern.chars().next() {
        None => name.is_empty(),
        Some('*') => {
            let possible_match_ends = name.char_indices().map(|(offset, _)| offset).chain([name.len()]);
            possible_match_ends.into_iter().any(|offset| glob_matches(&pattern[1..], &name[offset..]))
        }
        Some(pattern_char) => {
            let mut rest = name.chars();
            rest.next().is_some_and(|name_char| pattern_char == '?' || pattern_char == name_char)
                && glob_matches(&pattern[pattern_char.len_utf8()..], rest.as_str())
        }
    }
}

/// Returns the compared fields of a config definition. The descriptions and the order number only have to be present.
fn reduce_definition(entry: &Value, problems: &mut Vec<String>) -> Value {
    let name = entry["name"].as_str().unwrap_or("?");
    for field in ["documentation", "display_name"] {
        if entry[field].as_str().is_none_or(|text| text.trim().is_empty()) {
            problems.push(format!("{name}.{field} is not a non-empty string"));
        }
    }
    if !entry["order_in_group"].is_i64() {
        problems.push(format!("{name}.order_in_group is not an integer"));
    }
    let compared = ["type", "required", "default_value", "importance", "group", "width", "dependents"];
    let value = |field: &str| match entry.get(field) {
        None => "<missing>".into(),
        Some(Value::Array(items)) => sorted(items.iter().cloned()),
        Some(value) => value.clone(),
    };
    Value::Object(compared.iter().map(|field| ((*field).to_owned(), value(field))).collect())
}

fn reduce_definitions(body: &Value, check: &Value, problems: &mut Vec<String>) -> Value {
    let mut out = Map::new();
    for entry in as_slice_or_empty(body) {
        let name = entry["name"].as_str().unwrap_or("?");
        if is_compared(name, check) {
            out.insert(name.to_owned(), reduce_definition(entry, problems));
        }
    }
    Value::Object(out)
}

fn reduce_validation(body: &Value, check: &Value, problems: &mut Vec<String>) -> Value {
    let (mut configs, mut errors_in, mut names, mut message_count) = (Map::new(), vec![], vec![], 0);
    for entry in as_slice_or_empty(&body["configs"]) {
        let (key_definition, value) = (&entry["definition"], &entry["value"]);
        let name = value["name"].as_str().unwrap_or("?");
        if key_definition.is_object() && key_definition["name"] != value["name"] {
            problems.push(format!("the definition of {name} has a different name"));
        }
        let errors = as_slice_or_empty(&value["errors"]);
        message_count += errors.len();
        if !value["errors"].is_array() || errors.iter().any(|error| error.as_str().is_none_or(|e| e.trim().is_empty()))
        {
            problems.push(format!("the errors of {name} are not a list of strings"));
        }
        if is_plugin_version(name) {
            continue;
        }
        names.push(Value::from(name));
        if !errors.is_empty() {
            errors_in.push(Value::from(name));
        }
        if is_compared(name, check) {
            let get = |key: &str| value.get(key).cloned().unwrap_or_else(|| "<missing>".into());
            let key_definition =
                if key_definition.is_object() { reduce_definition(key_definition, problems) } else { Value::Null };
            let reduced = json!({
                "definition": key_definition,
                "value": get("value"),
                "recommended_values": get("recommended_values"),
                "visible": get("visible"),
            });
            configs.insert(name.to_owned(), reduced);
        }
    }
    if body["error_count"] != message_count {
        problems.push(format!("error_count is {}, but there are {message_count} error messages", body["error_count"]));
    }
    json!({
        "name": body["name"],
        "has_errors": body["error_count"] != 0,
        "groups": body["groups"],
        "errors_in": errors_in,
        "names": names,
        "configs": configs,
    })
}

fn validation_differences(expected: &Value, actual: &Value) -> Vec<String> {
    let exact_fields = ["name", "has_errors", "errors_in"];
    let mut mismatches: Vec<_> =
        exact_fields.iter().flat_map(|key| differences(&expected[key], &actual[key], &format!("body.{key}"))).collect();
    mismatches.extend(missing_entries(&expected["groups"], &actual["groups"], "body.groups"));
    mismatches.extend(missing_entries(&expected["names"], &actual["names"], "body.configs"));
    mismatches.extend(compare_entries(&expected["configs"], &actual["configs"], |name, expected, actual| {
        let path = |key: &str| format!("configs[{name}].{key}");
        let mut mismatches: Vec<_> = ["definition", "value", "visible"]
            .iter()
            .flat_map(|key| differences(&expected[key], &actual[key], &path(key)))
            .collect();
        let (wanted, got, path) =
            (&expected["recommended_values"], &actual["recommended_values"], path("recommended_values"));
        // If the recommended values are plugin classes, only those that every worker has must be present.
        let core = core_classes(wanted);
        mismatches.extend(if as_slice_or_empty(&core).is_empty() {
            differences(wanted, got, &path)
        } else {
            missing_entries(&core, got, &path)
        });
        mismatches
    }));
    mismatches
}

/// Compares the expected entries of a map. Extra entries are allowed.
fn compare_entries(
    expected: &Value,
    actual: &Value,
    compare: impl Fn(&str, &Value, &Value) -> Vec<String>,
) -> Vec<String> {
    let expected = expected.as_object().into_iter().flatten();
    expected
        .flat_map(|(name, expected)| match actual.get(name) {
            Some(actual) => compare(name, expected, actual),
            None => vec![format!("config {name} is missing")],
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(mode: CompareMode, body: Value, check: Value, expected: Value, expected_problems: &[&str]) {
        let mut problems = vec![];
        let reduced = mode.reduce(&body, &check, &mut problems);
        problems.extend(mode.differences(&expected, &reduced));
        assert_eq!(problems, expected_problems);
    }

    #[test]
    fn glob_patterns_match() {
        assert!(
            glob_matches("a.*", "a.b.c")
                && glob_matches("*", "")
                && glob_matches("a?c", "abc")
                && glob_matches("*.b", "a.b")
                && glob_matches("\u{fc}*", "\u{fc}x")
        );
        assert!(
            !glob_matches("a.*", "b.a.")
                && !glob_matches("a?c", "ac")
                && !glob_matches("", "a")
                && !glob_matches("a", "ab")
        );
    }

    #[test]
    fn plugin_list_may_have_extra_but_no_missing_entries() {
        let entry = |class: &str| json!({"class": class, "type": "sink", "version": "1"});
        let body = json!([entry("x.Own"), entry("org.apache.kafka.connect.file.FileStreamSinkConnector")]);
        let known = json!(["sink org.apache.kafka.connect.file.FileStreamSinkConnector", "source com.example.Other"]);
        let types = json!({"types": ["sink"]});
        check(CompareMode::Plugins, body.clone(), types.clone(), known, &[]);
        let more = json!(["sink org.apache.kafka.connect.New"]);
        check(
            CompareMode::Plugins,
            body.clone(),
            types,
            more,
            &["the plugin list lacks [\"sink org.apache.kafka.connect.New\"]"],
        );
        let types = json!({"types": ["source"]});
        check(CompareMode::Plugins, body, types, json!([]), &["the type \"sink\" is not expected in this list"; 2]);
        let body = json!([{"class": "c", "type": "sink"}]);
        check(
            CompareMode::Plugins,
            body,
            json!({}),
            json!([]),
            &["an entry of the plugin list has the keys [\"class\", \"type\"]"],
        );
    }

    fn setting(name: &str) -> Value {
        json!({"name": name, "type": "INT", "required": true, "default_value": null, "importance": "HIGH",
               "group": null, "width": "NONE", "dependents": ["b", "a"], "documentation": "d", "display_name": "n",
               "order_in_group": -1})
    }

    fn reduced() -> Value {
        json!({"type": "INT", "required": true, "default_value": null, "importance": "HIGH", "group": null,
               "width": "NONE", "dependents": ["a", "b"]})
    }

    #[test]
    fn definition_comparison_ignores_wording() {
        let body = json!([setting("x.a"), setting("y"), setting("x.plugin.version")]);
        check(CompareMode::Definitions, body.clone(), json!({"only": ["x.*"]}), json!({"x.a": reduced()}), &[]);
        check(CompareMode::Definitions, body, json!({}), json!({"z": reduced()}), &["config z is missing"]);
        let mut changed = setting("y");
        (changed["type"], changed["documentation"], changed["order_in_group"]) = ("LONG".into(), "".into(), "1".into());
        let problems = [
            "y.documentation is not a non-empty string",
            "y.order_in_group is not an integer",
            "config y.type: expected \"INT\", got \"LONG\"",
        ];
        check(CompareMode::Definitions, json!([changed]), json!({}), json!({"y": reduced()}), &problems);
    }

    #[test]
    fn validations_are_compared_by_errors_and_values() {
        let entry = |name: &str, errors: Value| {
            json!({"definition": setting(name), "value": {"name": name, "value": "1", "recommended_values": [],
                   "errors": errors, "visible": true}})
        };
        let body = json!({"name": "c", "error_count": 1, "groups": ["g", "h"],
                          "configs": [entry("a", json!([])), entry("b", json!(["bad"]))]});
        let expected = json!({"name": "c", "has_errors": true, "groups": ["g"], "errors_in": ["b"], "names": ["a"],
                              "configs": {"a": {"definition": reduced(), "value": "1", "recommended_values": [],
                                                "visible": true}}});
        check(CompareMode::Validation, body.clone(), json!({"only": ["a"]}), expected.clone(), &[]);
        let mut wrong = body;
        wrong["error_count"] = 2.into();
        wrong["configs"][0]["value"]["value"] = "2".into();
        let problems =
            ["error_count is 2, but there are 1 error messages", "configs[a].value: expected \"1\", got \"2\""];
        check(CompareMode::Validation, wrong, json!({}), expected, &problems);
    }
}
