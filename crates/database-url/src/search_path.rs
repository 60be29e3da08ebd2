//! Finds the schema in which a PostgreSQL session creates tables.

use crate::parameters::{Parameters, has_reference};
use crate::syntax::unescape_until;

/// Returns the first schema that the search path names. `$user` is skipped, because that schema rarely exists.
pub(crate) fn first_schema(parameters: &Parameters) -> Option<String> {
    let path = parameters.get("currentSchema").or_else(|| from_options(&parameters.get("options")?))?;

    let mut is_quoted = false;
    let entries = path.split(|character| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    });

    entries.map(|entry| identifier(entry.trim())).find(|name| !matches!(name.as_str(), "" | "$user" | "pg_catalog"))
}

/// Reads `-c search_path=a,b`, in which the space is optional, or `--search_path=a,b`.
fn from_options(options: &str) -> Option<String> {
    let mut path = None;
    let mut remaining = Some(options);

    while let Some(text) = remaining {
        let (word, rest) = unescape_until(text, char::is_whitespace);
        remaining = rest;

        let setting = word.strip_prefix("--").or(word.strip_prefix("-c")).unwrap_or(&word);
        if let Some((name, value)) = setting.split_once('=')
            && name.replace('-', "_").eq_ignore_ascii_case("search_path")
        {
            path = Some(value.to_owned());
        }
    }
    path
}

fn identifier(text: &str) -> String {
    match text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None if has_reference(text) => text.to_owned(),
        None => text.to_ascii_lowercase(),
    }
}
