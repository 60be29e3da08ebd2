//! Substitutes the `${name}` variables in scenarios, and restores them in responses.

use serde_json::Value;

/// The variable names and values of one run.
#[derive(Debug, Clone)]
pub struct Variables(pub Vec<(&'static str, String)>);

impl Variables {
    /// Replaces `${name}` with its value in all strings and keys.
    pub fn expand(&self, value: &Value) -> Value {
        map_strings(value, &|text| self.expand_text(text))
    }

    pub fn expand_text(&self, text: &str) -> String {
        let mut out = String::new();
        let mut rest = text;
        while let Some(start) = rest.find("${") {
            let (before, reference) = rest.split_at(start);
            out.push_str(before);
            let known = self
                .0
                .iter()
                .find(|(name, _)| reference["${".len()..].strip_prefix(name).is_some_and(|tail| tail.starts_with('}')));
            match known {
                Some((name, value)) => {
                    out.push_str(value);
                    rest = &reference["${".len() + name.len() + "}".len()..];
                }
                None => {
                    out.push_str("${");
                    rest = &reference["${".len()..];
                }
            }
        }
        out + rest
    }

    /// The inverse of `expand`: replaces each value with `${name}`, longest values first.
    pub fn collapse(&self, value: &Value) -> Value {
        map_strings(value, &|text| self.collapse_text(text))
    }

    pub fn collapse_text(&self, text: &str) -> String {
        let mut variables: Vec<_> = self.0.iter().filter(|(_, value)| !value.is_empty()).collect();
        variables.sort_by_key(|(_, value)| std::cmp::Reverse(value.len()));
        variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(value, &format!("${{{name}}}")))
    }
}

fn map_strings(value: &Value, change: &impl Fn(&str) -> String) -> Value {
    match value {
        Value::String(text) => Value::String(change(text)),
        Value::Array(items) => items.iter().map(|item| map_strings(item, change)).collect(),
        Value::Object(fields) => fields.iter().map(|(key, item)| (change(key), map_strings(item, change))).collect(),
        other => other.clone(),
    }
}

#[test]
fn expand_and_collapse_are_inverse() {
    let variables = Variables(vec![("p", "rc1-x".into()), ("dir", "/tmp/rc1-x".into()), ("none", String::new())]);
    let value = serde_json::json!({"${p}-a": ["${dir}/in", "a${p}b${p}", "${unknown} ${", 1, null]});
    let expanded = variables.expand(&value);
    assert_eq!(expanded, serde_json::json!({"rc1-x-a": ["/tmp/rc1-x/in", "arc1-xbrc1-x", "${unknown} ${", 1, null]}));
    assert_eq!(variables.collapse(&expanded), value);
}
