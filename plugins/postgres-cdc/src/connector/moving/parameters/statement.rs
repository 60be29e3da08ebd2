//! Writes the statement that sets a parameter to a value from the catalog.

use super::plan::Change;
use crate::stream::identifier;

/// The server quotes each element of these lists when it stores them, so each needs a literal of its own.
const NAME_LISTS: [&str; 2] = ["search_path", "temp_tablespaces"];
const FILE_LISTS: [&str; 2] = ["local_preload_libraries", "session_preload_libraries"];

pub(super) fn set(change: &Change, database: &str) -> String {
    let literals: Vec<String> = elements(&change.name, &change.value).iter().map(|it| literal(it)).collect();

    format!("{} {}", without_value(change, database), literals.join(", "))
}

pub(super) fn without_value(change: &Change, database: &str) -> String {
    let database = identifier(database);
    let name = change.name.split('.').map(identifier).collect::<Vec<_>>().join(".");

    match &change.role {
        Some(role) => format!("ALTER ROLE {} IN DATABASE {database} SET {name} =", identifier(role)),
        None => format!("ALTER DATABASE {database} SET {name} ="),
    }
}

/// Splits the value of a list, and removes its quotes. Any other value is a single element.
pub(super) fn elements(name: &str, value: &str) -> Vec<String> {
    let has_names = NAME_LISTS.contains(&name);
    if !has_names && !FILE_LISTS.contains(&name) {
        return vec![value.to_owned()];
    }

    let mut is_quoted = false;
    let is_separator = |character: char| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    };

    let unquote = |element: &str| match element.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) => inner.replace("\"\"", "\""),
        None if has_names => element.to_ascii_lowercase(),
        None => element.to_owned(),
    };

    value.split(is_separator).map(str::trim_ascii).map(unquote).collect()
}

/// The result means the same whatever `standard_conforming_strings` is.
fn literal(text: &str) -> String {
    let prefix = if text.contains('\\') { "E" } else { "" };

    format!("{prefix}'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_elements_of_quoted_lists_get_literals_of_their_own() {
        for (name, value, expected) in [
            ("search_path", r#""$user", Shop,"a, ""B""""#, r#""search_path" = '$user', 'shop', 'a, "B"'"#),
            ("search_path", r#""""#, r#""search_path" = ''"#),
            ("search_path", "", r#""search_path" = ''"#),
            ("session_preload_libraries", r#""$libdir/a", B"#, r#""session_preload_libraries" = '$libdir/a', 'B'"#),
            ("datestyle", "ISO, DMY", r#""datestyle" = 'ISO, DMY'"#),
            ("app.motto", r"it's a \", r#""app"."motto" = E'it''s a \\'"#),
        ] {
            let role = Some("A\"b".to_owned());
            let change = Change { role, name: name.into(), value: value.into(), is_required: true, obstacle: None };

            assert_eq!(set(&change, "new"), format!(r#"ALTER ROLE "A""b" IN DATABASE "new" SET {expected}"#));
        }
    }
}
