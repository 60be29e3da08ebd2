//! Matches table and column names against lists of regular expressions.

use std::collections::BTreeSet;

use connect_api::java_text::whole_pattern;
use fancy_regex::Regex;

use crate::prefixes::PrefixIndex;

/// The maximum number of names in a message.
pub(crate) const NAMES_MAX: usize = 20;

/// Regular expressions that match whole names, ignoring case.
#[derive(Debug, Clone, Default)]
pub struct NamePatterns {
    /// The compiled expressions. An entry is `None` for a literal name, which the prefix index matches without a regex.
    expressions: Vec<Option<Regex>>,
    index: PrefixIndex,
    texts: Vec<String>,
}

impl NamePatterns {
    /// Parses a comma-separated list. A comma preceded by a backslash is part of an expression.
    pub fn new(list: &str) -> Result<NamePatterns, String> {
        NamePatterns::from_expressions(&split(list))
    }

    /// Returns the expressions of a comma-separated list.
    pub fn entries(list: &str) -> Vec<String> {
        split(list)
    }

    /// Compiles a list of expressions.
    pub fn from_expressions(expressions: &[String]) -> Result<NamePatterns, String> {
        let mut patterns = NamePatterns { texts: expressions.to_vec(), ..NamePatterns::default() };
        for (position, text) in expressions.iter().enumerate() {
            let is_literal = patterns.index.insert(text, position);
            patterns.expressions.push(if is_literal { None } else { Some(compile(text)?) });
        }
        Ok(patterns)
    }

    pub fn is_empty(&self) -> bool {
        self.expressions.is_empty()
    }

    /// Returns whether any expression matches a name such as `public.orders`.
    pub fn is_match(&self, name: &str) -> bool {
        self.first_match(name).is_some()
    }

    /// Returns the index of the first expression that matches `name`.
    pub fn first_match(&self, name: &str) -> Option<usize> {
        self.matches(name).next()
    }

    /// Returns the expressions as they were written.
    pub fn texts(&self) -> &[String] {
        &self.texts
    }

    /// Returns the indexes of the expressions that match any of the names.
    pub fn matching_entries<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> BTreeSet<usize> {
        names.into_iter().flat_map(|name| self.matches(name)).collect()
    }

    /// Returns whether an expression spells out this name.
    pub fn has_literal(&self, name: &str) -> bool {
        self.matches(name).any(|position| self.expressions[position].is_none())
    }

    pub(crate) fn matches(&self, name: &str) -> impl Iterator<Item = usize> {
        let matches = move |(position, covers_whole_name): &(usize, bool)| match &self.expressions[*position] {
            // Matching fails if the expression exceeds its backtracking limit on this name.
            Some(expression) => expression.is_match(name).unwrap_or(false),
            None => *covers_whole_name,
        };
        self.index.candidates(name).into_iter().filter(matches).map(|(position, _)| position)
    }
}

/// Lists the first of the names for a message.
pub fn first_names(mut names: impl Iterator<Item = String>) -> String {
    let first: Vec<String> = names.by_ref().take(NAMES_MAX).collect();

    match names.count() {
        0 => first.join(", "),
        omitted => format!("{} and {omitted} others", first.join(", ")),
    }
}

fn compile(text: &str) -> Result<Regex, String> {
    let anchored = whole_pattern(text, |pattern| Regex::new(&format!("(?i){pattern}")));
    anchored.map_err(|error| format!("{text:?} is not a valid regular expression: {error}"))
}

fn split(list: &str) -> Vec<String> {
    let mut parts = vec![];
    let mut part = String::new();
    let mut is_escaped = false;
    for ch in list.chars() {
        if ch == ',' && is_escaped {
            part.pop();
        }
        if ch == ',' && !is_escaped {
            parts.push(std::mem::take(&mut part));
        } else {
            part.push(ch);
        }
        is_escaped = ch == '\\' && !is_escaped;
    }
    parts.push(part);
    parts.iter().map(|part| part.trim().to_owned()).filter(|part| !part.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        let patterns = NamePatterns::new(r"public\.o.*, sales\.(a{1\,2}), [\w-.]+\.log").unwrap();
        for (name, is_match) in [
            ("public.orders", true),
            ("PUBLIC.Orders", true),
            ("public.users", false),
            ("my.public.orders", false),
            ("sales.aa", true),
            ("sales.aaa", false),
            ("my-shop.log", true),
        ] {
            assert_eq!(patterns.is_match(name), is_match, "{name}");
        }
        assert!(NamePatterns::new(" ,").unwrap().is_empty());
    }

    #[test]
    fn invalid_pattern_is_named_in_error() {
        let error = NamePatterns::new("a,b(").unwrap_err();
        assert!(error.starts_with("\"b(\" is not a valid regular expression"), "{error}");
    }

    #[test]
    fn index_agrees_with_the_regular_expressions() {
        let expressions =
            [r"a\.b", "a.b", "^a.bc$", "a.bc?d", "a.b+", "a.x|c.d", r"a.\d", r"a.b\$", "ä.Ö", "a.bc{0}e", "a.*"];
        let names = ["a.b", "A_B", "a\nb", "a.bc", "a.bd", "a.bbb", "c.d", "a.7", "a.b$", "Ä.ö", "a.be", "a", "", "b"];
        let expressions = expressions.map(str::to_owned);
        let (patterns, compiled) =
            (NamePatterns::from_expressions(&expressions).unwrap(), expressions.map(|text| compile(&text).unwrap()));
        for name in names {
            let expected = compiled.iter().position(|expression| expression.is_match(name).unwrap());
            assert_eq!(patterns.first_match(name), expected, "{name:?}");
        }
    }
}
