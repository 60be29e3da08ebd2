//! Turns a list of table names into the regular expressions of `table.include.list`.

/// Parses comma-separated `TABLE` and `SCHEMA.TABLE` entries. Outside double quotes, `*` matches any text.
pub fn include_list(list: &str, default_schema: &str) -> Result<String, String> {
    let mut expressions = Vec::new();

    for entry in split_unquoted(list, ',') {
        let parts: Vec<String> = split_unquoted(entry, '.').map(name_pattern).collect();
        let is_complete = entry.matches('"').count().is_multiple_of(2) && parts.iter().all(|part| !part.is_empty());

        expressions.push(match &parts[..] {
            [table] if is_complete => format!(r"{}\.{table}", literal(default_schema)),
            [schema, table] if is_complete => format!(r"{schema}\.{table}"),
            _ => {
                return Err(format!(
                    "the table list's entry '{entry:.200}' is neither TABLE nor SCHEMA.TABLE; put a name with a dot or \
                     a comma in double quotes"
                ));
            }
        });
    }

    expressions.sort();
    expressions.dedup();
    Ok(expressions.join(","))
}

/// Returns an expression that matches only `name`. It has no commas or spaces, which lists treat specially.
pub fn literal(name: &str) -> String {
    let escape = |character: char| match character {
        ',' | ' ' => format!(r"\x{:02X}", u32::from(character)),
        _ if r"\.+*?()|[]{}^$".contains(character) => format!(r"\{character}"),
        _ => character.to_string(),
    };

    name.chars().map(escape).collect()
}

fn name_pattern(name: &str) -> String {
    match name.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => literal(&quoted.replace("\"\"", "\"")),
        None => name.split('*').map(literal).collect::<Vec<_>>().join(".*"),
    }
}

fn split_unquoted(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let is_separator = move |character: char| {
        is_quoted ^= character == '"';
        character == separator && !is_quoted
    };

    text.split(is_separator).map(str::trim)
}
