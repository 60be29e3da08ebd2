//! Matches the names of topics, groups and topic settings against lists of Java regular expressions.

use connect_api::java_text::whole_pattern;
use fancy_regex::Regex;

/// A list of patterns, each of which must match a whole name. An empty list matches nothing.
#[derive(Debug, Clone)]
pub struct Patterns(Option<Regex>);

impl Patterns {
    pub fn new(patterns: &[String]) -> Result<Patterns, String> {
        if patterns.is_empty() {
            return Ok(Patterns(None));
        }
        let regex = whole_pattern(&patterns.join("|"), Regex::new);
        let invalid = |reason| format!("must be a list of regular expressions, but one is invalid: {reason}");

        regex.map(|regex| Patterns(Some(regex))).map_err(invalid)
    }

    pub fn matches(&self, name: &str) -> bool {
        let Some(regex) = &self.0 else { return false };
        regex.is_match(name).unwrap_or_else(|error| {
            tracing::warn!(name, %regex, %error, "the pattern is too complex for this name, so it does not match");
            false
        })
    }
}

/// Selects the names that match one list and not another.
#[derive(Debug, Clone)]
pub struct Filter {
    pub include: Patterns,
    pub exclude: Patterns,
}

impl Filter {
    pub fn selects(&self, name: &str) -> bool {
        self.include.matches(name) && !self.exclude.matches(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patterns(list: &[&str]) -> Result<Patterns, String> {
        Patterns::new(&list.iter().map(|pattern| (*pattern).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn patterns_match_whole_names_and_exclusions_win() {
        let filter =
            Filter { include: patterns(&["orders", "(?!tmp).*-log"]).unwrap(), exclude: patterns(&["x.*"]).unwrap() };
        let names = ["orders", "orders2", "my-orders", "app-log", "tmp-log", "x-log"];
        assert_eq!(names.into_iter().filter(|name| filter.selects(name)).collect::<Vec<_>>(), ["orders", "app-log"]);
        assert!(!patterns(&[]).unwrap().matches(""));
        assert!(patterns(&["a)|(b"]).is_err() && patterns(&["["]).is_err());
    }
}
