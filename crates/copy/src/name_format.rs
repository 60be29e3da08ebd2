//! Expands the setting that names a target's tables.

use connect_api::Props;
use connect_change_events::SourceTable;

pub const SETTING: &str = "table.name.format";
pub const TOPIC_PLACEHOLDER: &str = "${topic}";

/// The names of the source are filled in after a format is split, so that their dots and quotes stay a part of them.
/// Until then, they are control characters.
const MARKERS: [(&str, &str); 3] =
    [("${source.db}", "\u{1}"), ("${source.schema}", "\u{2}"), ("${source.table}", "\u{3}")];

/// Inserts the topic, and marks the other placeholders for [`fill`].
pub fn prepare(format: &str, topic: &str) -> String {
    let format = format.replace(TOPIC_PLACEHOLDER, topic);

    MARKERS.iter().fold(format, |text, (placeholder, marker)| text.replace(placeholder, marker))
}

/// Inserts the source's names into a prepared format, or into a part of one.
pub fn fill(prepared: String, source: SourceTable<'_>) -> String {
    let names = [source.database, source.schema.unwrap_or(source.database), source.name];

    MARKERS.iter().zip(names).fold(prepared, |text, ((_, marker), name)| text.replace(marker, name))
}

/// Splits a qualified name into its unquoted parts.
pub fn split(text: &str, quote: char) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut is_quoted = false;
    let mut chars = text.trim().chars().peekable();

    while let Some(c) = chars.next() {
        let part = parts.last_mut().expect("`parts` is never empty");
        match c {
            _ if c == quote && is_quoted && chars.next_if_eq(&quote).is_some() => part.push(quote),
            _ if c == quote => is_quoted = !is_quoted,
            '.' if !is_quoted => parts.push(String::new()),
            _ => part.push(c),
        }
    }
    parts
}

/// Returns the format that puts all tables into one schema.
pub fn for_schema(schema: &str) -> String {
    format!("\"{}\".${{source.table}}", schema.replace('"', "\"\""))
}

/// Implements [`CopyTarget::schema`](crate::CopyTarget::schema) for a sink that uses [`for_schema`].
pub fn schema(config: &Props) -> Option<String> {
    let Some(format) = config.get(SETTING) else { return Some(String::new()) };
    let schema = format.strip_prefix('"')?.rsplit_once('"')?.0.replace("\"\"", "\"");

    (for_schema(&schema) == *format && !schema.contains("${")).then_some(schema)
}

/// Returns whether a format can contain this name. `${` would start a placeholder or a config provider reference.
pub fn is_literal(name: &str) -> bool {
    !name.contains("${") && !name.contains(char::is_control)
}
