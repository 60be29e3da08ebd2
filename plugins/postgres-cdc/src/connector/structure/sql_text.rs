//! Rewrites SQL that the server has printed.

use std::collections::HashMap;

use crate::stream::identifier;

/// Splits SQL into words, quoted names, string literals and single characters.
fn tokens(mut sql: &str) -> Vec<&str> {
    let is_in_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    let mut tokens = vec![];

    while let Some(first) = sql.chars().next() {
        let mut is_quoted = false;
        let end = match first {
            '\'' | '"' => sql.find(|letter| {
                is_quoted ^= letter == first;
                !is_quoted && letter != first
            }),
            _ if is_in_word(first) => sql.find(|letter| !is_in_word(letter)),
            _ => Some(first.len_utf8()),
        };

        let (token, rest) = sql.split_at(end.unwrap_or(sql.len()));
        tokens.push(token);
        sql = rest;
    }
    tokens
}

/// Replaces the names of columns, but not the names of functions, schemas, types and fields.
pub(super) fn rename_columns(sql: &str, names: &HashMap<&str, &str>) -> String {
    let tokens = tokens(sql);
    let mut renamed = String::new();

    for (index, token) in tokens.iter().enumerate() {
        let is_column = !renamed.ends_with(['.', ':']) && !matches!(tokens.get(index + 1), Some(&("(" | ".")));
        let is_bare_name = token.starts_with(|letter: char| letter.is_lowercase() || letter == '_');
        let names_token = |name: &str| (is_bare_name && name == *token) || identifier(name) == *token;

        match names.iter().find(|(from, to)| is_column && from != to && names_token(from)) {
            Some((_, to)) => renamed.push_str(&identifier(to)),
            None => renamed.push_str(token),
        }
    }
    renamed
}

/// Returns a condition that holds for all rows within a partition's bounds. For a default or hash partition, and for
/// partly open bounds, it holds for other rows too.
pub(in crate::connector) fn bounds_condition(partition_key: &str, bounds: &str) -> String {
    let key = partition_key.split_once(' ').map_or(partition_key, |(_, columns)| columns);

    if let Some(values) = bounds.strip_prefix("FOR VALUES IN ") {
        return format!("({key} IN {values} OR {} AND {key} IS NULL)", tokens(values).contains(&"NULL"));
    }
    let Some(range) = bounds.strip_prefix("FOR VALUES FROM ") else { return "true".to_owned() };

    let compare = |(bound, operator): (&[&str], &str)| {
        let is_open = bound.contains(&"MINVALUE") || bound.contains(&"MAXVALUE");
        if is_open { "true".to_owned() } else { format!("{key} {operator} {}", bound.concat().trim()) }
    };

    let sides: Vec<String> = tokens(range).split(|token| *token == "TO").zip([">=", "<"]).map(compare).collect();
    sides.join(" AND ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_columns_are_renamed() {
        let names = HashMap::from([("date", "a\"b"), ("a\"b", "date"), ("id", "id")]);
        let sql = r#"date(date) || 'it''s date'::date || date.f("a""b", id)"#;

        assert_eq!(rename_columns(sql, &names), r#"date("a""b") || 'it''s date'::date || date.f("date", id)"#);
    }

    #[test]
    fn condition_covers_the_bounds() {
        for (key, bounds, expected) in [
            ("RANGE (a, b)", "FOR VALUES FROM (0, ' TO ') TO (1, '')", "(a, b) >= (0, ' TO ') AND (a, b) < (1, '')"),
            ("RANGE (a)", "FOR VALUES FROM (MINVALUE) TO (5)", "true AND (a) < (5)"),
            ("LIST (a)", "FOR VALUES IN (1, NULL)", "((a) IN (1, NULL) OR true AND (a) IS NULL)"),
            ("LIST (a)", "DEFAULT", "true"),
        ] {
            assert_eq!(bounds_condition(key, bounds), expected);
        }
    }
}
