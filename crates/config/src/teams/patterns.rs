//! Matches names against lists of patterns in which `*` stands for any text.

use std::fmt;

/// Characters that are wildcards in other pattern languages. Taking them literally would hide a mistake.
const RESERVED: [char; 6] = ['?', '[', ']', '{', '}', '\\'];

/// A list of patterns, each of which must match a whole name. An empty list matches nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Patterns(Vec<String>);

impl Patterns {
    /// Parses a comma-separated list.
    pub(super) fn parse(text: &str) -> Result<Patterns, String> {
        let patterns: Vec<String> = crate::list::elements(text).map(str::to_owned).collect();

        match patterns.iter().find(|pattern| pattern.contains(RESERVED)) {
            Some(pattern) => Err(format!("{pattern:?} is not a pattern; use plain text, with * as the only wildcard")),
            None => Ok(Patterns(patterns)),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    pub fn matches(&self, name: &str) -> bool {
        self.iter().any(|pattern| is_match(pattern, name))
    }

    /// Returns whether the list has this very name, rather than a pattern that matches it.
    pub fn lists(&self, name: &str) -> bool {
        self.iter().any(|pattern| pattern == name)
    }

    /// Returns whether some name matches both lists.
    pub(super) fn overlaps(&self, others: &Patterns) -> bool {
        self.iter().any(|one| others.iter().any(|other| overlap(one, other)))
    }
}

impl fmt::Display for Patterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { f.write_str("empty") } else { f.write_str(&self.0.join(",")) }
    }
}

/// Returns the text before the first `*` and after the last one, if the pattern has any.
fn ends(pattern: &str) -> Option<(&str, &str)> {
    Some((pattern.split_once('*')?.0, pattern.rsplit_once('*')?.1))
}

fn is_match(pattern: &str, name: &str) -> bool {
    let Some((prefix, suffix)) = ends(pattern) else { return pattern == name };
    let Some(mut rest) = name.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix)) else { return false };

    for part in pattern[prefix.len()..pattern.len() - suffix.len()].split('*') {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }

    true
}

/// Returns whether `pattern` matches every name that an editor's pattern matches. The editor's wildcards are taken as
/// text, which only a `*` can match.
pub(super) fn covers(pattern: &str, editor_pattern: &str) -> bool {
    is_match(pattern, editor_pattern)
}

fn overlap(one: &str, other: &str) -> bool {
    match (ends(one), ends(other)) {
        (None, _) => is_match(other, one),
        (_, None) => is_match(one, other),
        // The middle of a name can hold the inner parts of both patterns, so only the ends can conflict.
        (Some((prefix, suffix)), Some((other_prefix, other_suffix))) => {
            (prefix.starts_with(other_prefix) || other_prefix.starts_with(prefix))
                && (suffix.ends_with(other_suffix) || other_suffix.ends_with(suffix))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_the_whole_name() {
        for (pattern, name) in
            [("a", "a"), ("a.*", "a."), ("*.a", "b.a"), ("a*b*c", "a-b-b-c"), ("*", ""), ("é*", "éa")]
        {
            assert!(is_match(pattern, name), "{pattern} {name}");
        }

        for (pattern, name) in [("a", "ab"), ("a.*", "ab"), ("a.*", "b.a."), ("a*a", "a"), ("*b*c*", "cb"), ("a", "A")]
        {
            assert!(!is_match(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn patterns_overlap_if_a_name_can_match_both() {
        for (one, other) in [("a*", "ab*"), ("a*", "*b"), ("a", "a"), ("ab", "a*"), ("a*x*", "a*y*")] {
            assert!(overlap(one, other) && overlap(other, one), "{one} {other}");
        }

        for (one, other) in [("a*", "b*"), ("*a", "*b"), ("a", "b"), ("ab", "b*"), ("a*x", "a*y")] {
            assert!(!overlap(one, other) && !overlap(other, one), "{one} {other}");
        }
    }
}
