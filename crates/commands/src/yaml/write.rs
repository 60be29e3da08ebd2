//! Writes YAML scalars that every parser reads as the same text, whether it follows YAML 1.1 or 1.2.

use super::has_helm_action;
use crate::output::is_unsafe;

/// YAML allows 1,024 characters in a key that has no `?` before it.
const IMPLICIT_KEY_BYTES_MAX: usize = 1000;

/// Returns one entry of a mapping, with its line end.
pub fn entry(indentation: usize, key: &str, value: &str) -> String {
    let (spaces, key, value) = (" ".repeat(indentation), scalar(key), scalar(value));
    let text = if key.len() > IMPLICIT_KEY_BYTES_MAX {
        format!("{spaces}? {key}\n{spaces}: {value}\n")
    } else {
        format!("{spaces}{key}: {value}\n")
    };

    // A line can resemble a template although neither scalar does. Braces occur only inside quotes.
    if text.lines().any(has_helm_action) { text.replace('{', "\\x7b") } else { text }
}

/// Returns whether YAML 1.1 takes this word for a boolean or null if it has no quotes.
pub fn is_boolean_or_null(text: &str) -> bool {
    ["y", "n", "yes", "no", "on", "off", "true", "false", "null"].iter().any(|word| text.eq_ignore_ascii_case(word))
}

fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|it: char| it.is_ascii_alphabetic())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "._-/$,:".contains(it))
        && !text.ends_with(':')
        && !is_boolean_or_null(text);
    if is_plain { text.to_owned() } else { quoted(text) }
}

fn quoted(text: &str) -> String {
    // The reader would take the file for a template.
    let escapes_braces = has_helm_action(text);

    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '\n' => quoted.push_str("\\n"),
            '\t' => quoted.push_str("\\t"),
            '{' if escapes_braces => quoted.push_str("\\x7b"),
            _ if is_unsafe(character) || matches!(character, '\u{fffe}' | '\u{ffff}') => {
                quoted.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}
