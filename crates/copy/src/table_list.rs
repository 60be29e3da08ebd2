//! Converts between lists of table or column names and the regular expressions of settings like `table.include.list`.

const SPECIAL_CHARACTERS: &str = r"\.+*?()|[]{}^$";

/// Stands for a wildcard within a name, which cannot have this character.
const WILDCARD: char = '\0';

/// What the entries of a list name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListKind {
    Tables,
    Columns,
}

impl ListKind {
    /// Parses comma-separated entries, whose schema is optional. Outside double quotes, `*` matches any text.
    pub fn to_expressions(self, list: &str, default_schema: &str) -> Result<String, String> {
        let mut expressions = Vec::new();

        for entry in split_unquoted(list, ',') {
            let mut parts: Vec<String> = split_unquoted(entry, '.').map(name_pattern).collect();
            let is_complete = entry.matches('"').count().is_multiple_of(2) && !parts.iter().any(String::is_empty);

            if parts.len() < self.part_count() {
                parts.insert(0, literal(default_schema));
            }
            if !is_complete || parts.len() != self.part_count() {
                return Err(self.invalid_entry(entry));
            }

            expressions.push(parts.join(r"\."));
        }

        expressions.sort();
        expressions.dedup();
        Ok(expressions.join(","))
    }

    /// The inverse of [`ListKind::to_expressions`]. Returns `None` if an expression has no equivalent.
    pub fn to_names(self, expressions: &str, default_schema: &str) -> Option<String> {
        let mut entries = Vec::new();

        for expression in expressions.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let mut parts: Vec<String> = unescape(expression)?.split('.').map(str::to_owned).collect();

            // An expression does not say which dots belong to a name. Every choice matches the same.
            while parts.len() > self.part_count() {
                let pairs = (1..parts.len()).filter(|it| !parts[it - 1..=*it].concat().contains(WILDCARD));
                let second = pairs.max_by_key(|it| parts[it - 1].is_empty() || parts[*it].is_empty())?;

                let end = parts.remove(second);
                parts[second - 1] = format!("{}.{end}", parts[second - 1]);
            }
            if parts.len() < self.part_count() {
                return None;
            }

            let shown = parts.iter().skip(usize::from(parts[0] == default_schema));
            entries.push(shown.map(|part| written_name(part)).collect::<Option<Vec<_>>>()?.join("."));
        }

        entries.sort();
        Some(entries.join(","))
    }

    /// Returns the number of parts in a qualified name.
    fn part_count(self) -> usize {
        match self {
            ListKind::Tables => 2,
            ListKind::Columns => 3,
        }
    }

    fn invalid_entry(self, entry: &str) -> String {
        let (list, form) = match self {
            ListKind::Tables => ("table", "TABLE"),
            ListKind::Columns => ("column", "TABLE.COLUMN"),
        };

        format!(
            "the {list} list's entry '{entry:.200}' is neither {form} nor SCHEMA.{form}; put a name with a dot or a \
             comma in double quotes"
        )
    }
}

/// Returns an expression that matches only `name`. It has no commas or spaces, which lists treat specially.
pub fn literal(name: &str) -> String {
    let escape = |character: char| match character {
        ',' | ' ' => format!(r"\x{:02X}", u32::from(character)),
        _ if SPECIAL_CHARACTERS.contains(character) => format!(r"\{character}"),
        _ => character.to_string(),
    };

    name.chars().map(escape).collect()
}

/// The inverse of [`literal`].
pub fn literal_name(expression: &str) -> Option<String> {
    unescape(expression).filter(|name| literal(name) == expression)
}

/// Returns the name that an expression matches. A bare dot counts as a dot, which is how people write these settings.
fn unescape(expression: &str) -> Option<String> {
    let mut characters = expression.chars().peekable();
    let mut name = String::new();

    while let Some(character) = characters.next() {
        name.push(match character {
            '\\' if characters.next_if_eq(&'x').is_some() => {
                let digits: String = characters.by_ref().take(2).collect();
                char::from(u8::from_str_radix(&digits, 16).ok()?)
            }
            '\\' => characters.next_if(|escaped| SPECIAL_CHARACTERS.contains(*escaped))?,
            '.' if characters.next_if_eq(&'*').is_some() => WILDCARD,
            _ if character != '.' && SPECIAL_CHARACTERS.contains(character) => return None,
            _ => character,
        });
    }
    Some(name)
}

fn written_name(name: &str) -> Option<String> {
    let needs_quotes = name.contains(['.', ',', '"', '*']) || name.trim() != name;

    match needs_quotes {
        true => (!name.contains(WILDCARD)).then(|| format!("\"{}\"", name.replace('"', "\"\""))),
        false => (!name.is_empty()).then(|| name.replace(WILDCARD, "*")),
    }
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
