//! Renames topics that match a pattern (Java: `RegexRouter`).

use bytestring::ByteString;
use connect_api::java_text::{rust_pattern, whole_pattern};
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, ParsedValue, Plugin, Props, Record, Result, Transformation, Type,
    Validator,
};
use fancy_regex::Regex;

/// The plugin descriptor.
pub const PLUGINS: &[Plugin] =
    &[Plugin::transformation("org.apache.kafka.connect.transforms.RegexRouter", || Box::<RegexRouter>::default())];

const REGEX: &str = "regex";
const REPLACEMENT: &str = "replacement";

/// The maximum length of a name that a router builds. Kafka's protocol cannot encode a longer one.
const TOPIC_BYTES_MAX: usize = i16::MAX as usize;

/// Checks the length of a new name before it is built. Each router in a chain can multiply it.
pub(crate) fn check_topic_length(bytes: usize) -> Result<()> {
    if bytes > TOPIC_BYTES_MAX {
        return Err(ConnectError::data(format!(
            "the new topic name would have more than {TOPIC_BYTES_MAX} bytes; repeat the old name less often"
        )));
    }

    Ok(())
}

/// Returns a validator that requires a valid Java regular expression.
pub(crate) fn valid_regex() -> Validator {
    Validator::new("a regular expression", |_, value| match value {
        Some(ParsedValue::String(pattern)) => {
            let compiled =
                rust_pattern(pattern).and_then(|rust_regex| Regex::new(&rust_regex).map_err(|error| error.to_string()));
            compiled.map(drop).map_err(|error| format!("{pattern:?} is not a valid regular expression: {error}"))
        }
        _ => Err("a regular expression is required".to_owned()),
    })
}

/// Caches the result for the most recent topic. Consecutive records usually have the same topic, and comparing names is
/// cheaper than matching a pattern.
#[derive(Default)]
pub(crate) struct LastTopicCache<T> {
    last: Option<(ByteString, T)>,
}

impl<T: Clone> LastTopicCache<T> {
    pub(crate) fn get_or_try_insert(&mut self, topic: &ByteString, make: impl FnOnce(&str) -> Result<T>) -> Result<T> {
        if let Some((last, known)) = &self.last
            && **last == **topic
        {
            return Ok(known.clone());
        }
        let result = make(topic)?;
        self.last = Some((topic.clone(), result.clone()));
        Ok(result)
    }
}

/// A pattern that must match the whole topic name (Java: `Matcher.matches`).
pub(crate) struct TopicPattern(Regex);

impl TopicPattern {
    pub(crate) fn new(pattern: &str) -> Result<Self> {
        whole_pattern(pattern, Regex::new)
            .map(TopicPattern)
            .map_err(|reason| ConnectError::config(format!("{pattern:?} is not a valid regular expression: {reason}")))
    }

    pub(crate) fn matches(&self, topic: &str) -> Result<bool> {
        self.0.is_match(topic).map_err(|error| match_error(topic, &error))
    }
}

/// Translates a Java pattern to the syntax of `fancy_regex`.
fn translate_pattern(pattern: &str) -> Result<String> {
    rust_pattern(pattern)
        .map_err(|reason| ConnectError::config(format!("{pattern:?} is not a valid regular expression: {reason}")))
}

fn compile_pattern(pattern: &str) -> Result<Regex> {
    Regex::new(pattern).map_err(|error| {
        ConnectError::config(format!("{pattern:?} is not a valid regular expression")).caused_by(error)
    })
}

/// Builds the error for a failed match, which happens if the pattern exceeds the backtracking limit.
fn match_error(topic: &str, error: &fancy_regex::Error) -> ConnectError {
    ConnectError::data(format!("the regular expression cannot be applied to the topic {topic:?}: {error}"))
}

/// A segment of the replacement string.
#[derive(Debug, PartialEq, Eq)]
enum ReplacementSegment {
    Text(String),
    /// A reference to the capture group with this number.
    Group(usize),
}

/// Parses a replacement string by Java's rules: `$1` and `${name}` refer to groups, and a backslash escapes the next
/// character. `groups` holds the capture group names; the first entry is the whole match.
fn parse_replacement(
    replacement: &str,
    groups: &[Option<&str>],
) -> std::result::Result<Vec<ReplacementSegment>, String> {
    let (mut segments, mut text) = (Vec::new(), String::new());
    let mut rest = replacement;
    while let Some(index) = rest.find(['\\', '$']) {
        text.push_str(&rest[..index]);
        let (special, tail) = rest[index..].split_at(1);
        if special == "$" {
            let (group, length) = parse_group_reference(tail, groups)?;
            segments.extend([ReplacementSegment::Text(std::mem::take(&mut text)), ReplacementSegment::Group(group)]);
            rest = &tail[length..];
        } else {
            let escaped = tail.chars().next().ok_or("the replacement ends with a backslash")?;
            text.push(escaped);
            rest = &tail[escaped.len_utf8()..];
        }
    }
    text.push_str(rest);
    segments.push(ReplacementSegment::Text(text));
    Ok(segments)
}

/// Parses the group reference after a `$`. Returns the group number and the length of the reference.
fn parse_group_reference(tail: &str, groups: &[Option<&str>]) -> std::result::Result<(usize, usize), String> {
    if let Some(named) = tail.strip_prefix('{') {
        let (name, _) = named.split_once('}').ok_or("a group name is missing its closing brace")?;
        let group = groups.iter().position(|known| *known == Some(name));
        return Ok((group.ok_or_else(|| format!("the pattern has no group named {name:?}"))?, name.len() + 2));
    }
    // Use the longest prefix of digits that is a valid group number. With fewer than 12 groups, `$12` is group 1
    // followed by a literal 2.
    let digits = tail.bytes().take_while(u8::is_ascii_digit).count();
    let number = |length: usize| tail[..length].parse::<usize>().ok().filter(|group| *group < groups.len());
    let found = (1..=digits).rev().find_map(|length| Some((number(length)?, length)));
    found.ok_or_else(|| "a $ refers to no group of the pattern; use \\$ for a literal dollar sign".to_owned())
}

/// A pattern and a replacement that together rename topics.
pub(crate) struct RenameRule {
    full_match: TopicPattern,
    /// The unanchored pattern. Java replaces its first match, which may be shorter than the whole topic name.
    first_match: Regex,
    /// The parsed replacement, or the parse error. As in Java, the error is only reported when a topic matches.
    replacement: std::result::Result<Vec<ReplacementSegment>, String>,
}

impl RenameRule {
    pub(crate) fn new(pattern: &str, replacement: &str) -> Result<Self> {
        let first_match = compile_pattern(&translate_pattern(pattern)?)?;
        let replacement = parse_replacement(replacement, &first_match.capture_names().collect::<Vec<_>>());
        Ok(RenameRule { full_match: TopicPattern::new(pattern)?, replacement, first_match })
    }

    /// Returns the new name of a topic, or `None` if the pattern does not match.
    pub(crate) fn rename(&self, topic: &str) -> Result<Option<ByteString>> {
        if !self.full_match.matches(topic)? {
            return Ok(None);
        }
        let Some(captured) = self.first_match.captures(topic).map_err(|error| match_error(topic, &error))? else {
            return Ok(None);
        };
        let segments =
            self.replacement.as_ref().map_err(|reason| ConnectError::data(format!("{REPLACEMENT}: {reason}")))?;
        let match_range = captured.get(0).map_or(0..0, |captured| captured.range());
        let mut name = topic[..match_range.start].to_owned();
        for segment in segments {
            let part = match segment {
                ReplacementSegment::Text(text) => text,
                ReplacementSegment::Group(group) => captured.get(*group).map_or("", |captured| captured.as_str()),
            };
            check_topic_length(name.len() + part.len())?;
            name.push_str(part);
        }
        name.push_str(&topic[match_range.end..]);
        Ok(Some(name.into()))
    }
}

fn definition() -> ConfigDef {
    let regex = "The regular expression that selects the topics to rename. It must match the whole topic name.";
    let replacement = "The new topic name, in which $1 refers to the first group captured by the regular expression.";
    ConfigDef::new()
        .define(ConfigKey::new(REGEX, Type::String, Importance::High, regex).validator(valid_regex()))
        .define(ConfigKey::new(REPLACEMENT, Type::String, Importance::High, replacement))
}

#[derive(Default)]
struct RegexRouter {
    /// Set by `configure`.
    rule: Option<RenameRule>,
    new_topic: LastTopicCache<Option<ByteString>>,
}

impl Transformation for RegexRouter {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().parse(props)?;
        self.rule = Some(RenameRule::new(config.string(REGEX), config.string(REPLACEMENT))?);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        if let Some(rule) = &self.rule
            && let Some(name) = self.new_topic.get_or_try_insert(&record.topic, |topic| rule.rename(topic))?
        {
            record.topic = name;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renamed(pattern: &str, replacement: &str, topic: &str) -> Result<Option<String>> {
        Ok(RenameRule::new(pattern, replacement)?.rename(topic)?.map(|name| name.to_string()))
    }

    #[test]
    fn topics_are_renamed_like_java() {
        for (pattern, replacement, topic, expected) in [
            ("(.*)", "$1-suffix", "orig", Some("orig-suffix")),
            ("(?<n>.*)", "${n}-x", "orig", Some("orig-x")),
            ("(\\w+)\\.(\\w+)", "$2_$1", "db.table", Some("table_db")),
            ("\\w+", "x", "größe", None),
            // An unmatched group is empty, and `$12` is `$1` followed by a literal 2.
            ("(a)(b)?", "$12$2", "a", Some("a2")),
            ("a", "\\$1\\\\", "a", Some("$1\\")),
            // The whole topic must match, but only the first match is replaced.
            ("orig", "x", "original", None),
            ("o|orig", "new", "orig", Some("newrig")),
            ("\\Qa.b\\E(.*)", "$1", "a.b.c", Some(".c")),
            ("\\Qa.b\\E", "x", "a-b", None),
            ("\\Qa.b", "x", "a.b", Some("x")),
            ("([\\w-.]+)\\h*", "x-$1", "a-b.c", Some("x-a-b.c")),
            ("(?i)ORIG", "x", "orig", Some("x")),
            ("(.+)-[\\p{XDigit}-]{36}", "$1", "log-c0ffee00-1234-5678-9abc-def012345678", Some("log")),
            ("b", "$7", "a", None),
        ] {
            assert_eq!(renamed(pattern, replacement, topic).unwrap().as_deref(), expected, "{pattern}");
        }
    }

    #[test]
    fn invalid_replacement_has_a_specific_error() {
        for (replacement, word) in [("$7", "no group"), ("${m}", "\"m\""), ("${m", "brace"), ("\\", "backslash")] {
            let error = renamed("(a)", replacement, "a").unwrap_err();
            assert!(error.message().contains(word), "{error}");
        }
        for pattern in ["(", "{topic}"] {
            assert!(RenameRule::new(pattern, "x").is_err(), "{pattern}");
        }
    }

    #[test]
    fn result_is_cached_for_last_topic() {
        let mut topics = LastTopicCache::default();
        assert_eq!(topics.get_or_try_insert(&"a".into(), |topic| Ok(topic.len())).unwrap(), 1);
        assert_eq!(topics.get_or_try_insert(&"a".into(), |_| Ok(7)).unwrap(), 1);
        assert_eq!(topics.get_or_try_insert(&"b".into(), |_| Ok(7)).unwrap(), 7);
    }

    #[test]
    fn name_cannot_grow_without_limit() {
        let topic = "t".repeat(TOPIC_BYTES_MAX / 2);

        assert!(renamed("(.*)", "$1$1", &topic).is_ok());
        assert!(renamed("(.*)", "$1$1$1", &topic).unwrap_err().message().contains("more than 32767 bytes"));
    }
}
