//! Compiles `topics.regex`, and matches it against whole topic names.

use connect_api::java_text::whole_pattern;
use connect_api::{ConnectError, Result};

const SETTING: &str = "topics.regex";

/// The most backtracking steps for one name. Names have at most 249 characters, so a pattern whose cost is quadratic
/// stays below it.
const BACKTRACK_LIMIT: usize = 100_000;

/// A Java regular expression that must match the whole name.
#[derive(Debug, Clone)]
pub struct TopicPattern(Engine);

#[derive(Debug, Clone)]
enum Engine {
    Linear(regex::Regex),
    /// For look-around, backreferences and atomic groups.
    Backtracking(Box<fancy_regex::Regex>),
}

impl TopicPattern {
    pub(crate) fn new(pattern: &str) -> Result<TopicPattern> {
        let invalid = |reason: &str| {
            let message = format!(
                "{SETTING} is {pattern:?}, which cannot be used: {reason}; rewrite the pattern, or list the names in \
                 topics instead"
            );
            ConnectError::config(message).with_setting(SETTING)
        };
        let compile = |text: &str| match regex::Regex::new(text) {
            Ok(linear) => Ok(Engine::Linear(linear)),
            Err(regex::Error::Syntax(_)) => {
                let compiled = fancy_regex::RegexBuilder::new(text).backtrack_limit(BACKTRACK_LIMIT).build();
                compiled.map(|regex| Engine::Backtracking(Box::new(regex))).map_err(|error| error.to_string())
            }
            Err(error) => Err(error.to_string()),
        };

        whole_pattern(pattern, compile).map(TopicPattern).map_err(|reason| invalid(&reason))
    }

    /// Returns the translated pattern.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Engine::Linear(regex) => regex.as_str(),
            Engine::Backtracking(regex) => regex.as_str(),
        }
    }

    /// Fails if the pattern needs too much backtracking for this name.
    pub(crate) fn matches(&self, topic: &str) -> Result<bool> {
        match &self.0 {
            Engine::Linear(regex) => Ok(regex.is_match(topic)),
            Engine::Backtracking(regex) => regex.is_match(topic).map_err(|error| {
                let message = format!(
                    "cannot tell whether {SETTING} matches the topic {topic}: {error}; simplify the pattern, or list \
                     the names in topics instead"
                );
                ConnectError::config(message).with_setting(SETTING)
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn look_around_and_backreferences_match_whole_names() {
        for (pattern, matching, other) in [
            (r"app\.(?!audit).*", "app.orders", "app.audit-eu"),
            (r"^(?!.*dlq).*$", "orders", "orders-dlq-1"),
            (r"(?=.*-eu)orders.*", "orders-eu", "my-orders-eu"),
            (r".*(?<!\.(dlq|retry))", "orders.v1", "orders.retry"),
            (r"[\w-.]+(?<=-\d{1,3})", "a.b-12", "a.b-1234"),
            (r"(\w+)\.\1", "shop.shop", "shop.shops"),
            (r"a|(?!x)bc", "bc", "abc"),
        ] {
            let compiled = TopicPattern::new(pattern).unwrap();

            assert!(compiled.matches(matching).unwrap(), "{pattern}");
            assert!(!compiled.matches(other).unwrap(), "{pattern}");
        }
    }

    #[test]
    fn longest_name_stays_below_the_limit_with_a_usual_pattern() {
        let pattern = TopicPattern::new(r"((?!dlq).)*-.*(?<!-retry)").unwrap();

        assert!(!pattern.matches(&format!("{}-retry", "a".repeat(243))).unwrap());
        assert!(pattern.matches(&"a-".repeat(124)).unwrap());
    }

    #[test]
    fn exponential_backtracking_is_an_error() {
        let error = TopicPattern::new("((?!b)a+)+(?=c)c").unwrap().matches(&"a".repeat(249)).unwrap_err();

        assert!(error.message().contains("simplify the pattern"), "{error}");
    }
}
