//! Recognizes connector patterns that are valid, but do not match what their author meant.
//!
//! A connector's name may contain almost any character, so the editors' patterns serve as evidence of what was meant.

use super::patterns::covers;

const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

/// What people put between patterns instead of a comma, apart from spaces.
const SEPARATORS: [char; 2] = [';', '|'];

const COMMENT_STARTS: [&str; 3] = ["#", "//", "!"];

/// `editors` are the patterns of all editors, and `unlimited` the ones that no team covers.
pub(super) fn is_mistyped(pattern: &str, editors: &[&str], unlimited: &[&str]) -> bool {
    // An editor's pattern has `?` for a space.
    if editors.iter().any(|editor| covers(pattern, &editor.replace('?', " "))) {
        return false;
    }

    let covers_an_editor = |meant: String| unlimited.iter().any(|editor| covers(&meant, &editor.to_lowercase()));

    has_foreign_syntax(pattern) || possible_meanings(pattern).any(covers_an_editor)
}

/// Returns whether a pattern has quotes, a comment, a wrong separator or a part of a regular expression.
fn has_foreign_syntax(pattern: &str) -> bool {
    let words = || pattern.split_whitespace();

    let is_quoted = pattern.starts_with(QUOTES) || pattern.ends_with(QUOTES);
    let has_comment =
        pattern.contains("*#") || words().any(|word| COMMENT_STARTS.iter().any(|it| word.starts_with(it)));
    let is_list =
        pattern.contains(SEPARATORS) || words().filter(|word| word.len() > 1 && word.contains('*')).count() > 1;

    // `shop.*` is the right pattern for `shop.orders`, but no name is like `shop-.orders`.
    let has_regex_wildcard =
        pattern.starts_with(".*") || ["-.*", "_.*", "..*", "(.*", ".+"].iter().any(|it| pattern.contains(it));
    let has_anchor = pattern.starts_with('^') || pattern.ends_with('$');

    is_quoted || has_comment || is_list || has_regex_wildcard || has_anchor
}

/// Reads a pattern in lower case, as a list with spaces, and with the wildcards of regular expressions and SQL.
fn possible_meanings(pattern: &str) -> impl Iterator<Item = String> {
    // A word of only wildcards would cover every editor.
    let words = pattern.split_whitespace().filter(|word| word.contains(char::is_alphanumeric));

    words.map(|word| {
        let word = word.to_lowercase().replace(".*", "*").replace('%', "*");

        if word.ends_with(['-', '_', '.']) { word + "*" } else { word }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_syntax_needs_no_other_evidence() {
        let regexes = ["shop-.*", "shop_.+", ".*-shop", "^shop-*", "(shop|store)-*"];
        let others = ["shop-* store-*", "shop-*;store-*", "\"shop-*\"", "'shop-*", "shop-* # ours", "shop-*#ours"];

        for pattern in regexes.into_iter().chain(others) {
            assert!(is_mistyped(pattern, &[], &[]), "{pattern}");
        }
    }

    #[test]
    fn ambiguous_pattern_is_mistyped_if_it_just_misses_an_editor() {
        for pattern in ["shop.*", "shop-* legacy", "Shop-*", "shop-%", "shop-"] {
            assert!(is_mistyped(pattern, &["shop-*"], &["shop-*"]), "{pattern}");
            assert!(!is_mistyped(pattern, &["web-*", "*"], &["web-*", "*"]), "{pattern}");
        }
    }

    #[test]
    fn unusual_names_are_not_mistakes() {
        for pattern in ["Shop orders *", "* prod *", "*.*", "ann's-*", "shop"] {
            assert!(!is_mistyped(pattern, &["web-*", "*"], &["web-*", "*"]), "{pattern}");
        }

        for (pattern, editor) in [("shop.*", "shop.*"), ("shop|*", "shop|*"), ("shop #*", "shop?#*")] {
            assert!(!is_mistyped(pattern, &[editor, "shop-*"], &["shop-*"]), "{pattern}");
        }
    }
}
