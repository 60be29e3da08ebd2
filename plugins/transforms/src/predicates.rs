//! Implements the built-in predicates, which select the records that a transformation applies to (Java:
//! `org.apache.kafka.connect.transforms.predicates`).

use connect_api::{ConfigDef, ConfigKey, Importance, Plugin, Predicate, Props, Record, Result, Type, Validator};

use crate::regex_router::{LastTopicCache, TopicPattern, valid_regex};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::predicate("org.apache.kafka.connect.transforms.predicates.HasHeaderKey", || Box::<HasHeaderKey>::default()),
    Plugin::predicate("org.apache.kafka.connect.transforms.predicates.RecordIsTombstone", || {
        Box::new(RecordIsTombstone)
    }),
    Plugin::predicate("org.apache.kafka.connect.transforms.predicates.TopicNameMatches", || {
        Box::<TopicNameMatches>::default()
    }),
];

const NAME: &str = "name";
const PATTERN: &str = "pattern";

/// Matches records that have a header with the given name.
#[derive(Default)]
struct HasHeaderKey {
    name: String,
}

impl Predicate for HasHeaderKey {
    fn config(&self) -> ConfigDef {
        let name = ConfigKey::new(NAME, Type::String, Importance::Medium, "The name of the header.");
        ConfigDef::new().define(name.validator(Validator::non_empty()))
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        self.name = self.config().parse(props)?.string(NAME).to_owned();
        Ok(())
    }

    fn test(&mut self, record: &Record) -> Result<bool> {
        Ok(record.headers.iter().any(|header| *header.key == *self.name))
    }
}

/// Matches records with a null value.
struct RecordIsTombstone;

impl Predicate for RecordIsTombstone {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    fn configure(&mut self, _props: &Props) -> Result<()> {
        Ok(())
    }

    fn test(&mut self, record: &Record) -> Result<bool> {
        Ok(record.value.value.is_null())
    }
}

/// Matches records whose whole topic name matches a pattern.
#[derive(Default)]
struct TopicNameMatches {
    /// Set by `configure`.
    pattern: Option<TopicPattern>,
    cached_match: LastTopicCache<bool>,
}

impl Predicate for TopicNameMatches {
    fn config(&self) -> ConfigDef {
        let documentation = "The regular expression that the whole topic name must match.";
        let pattern = ConfigKey::new(PATTERN, Type::String, Importance::Medium, documentation);
        ConfigDef::new().define(pattern.validator(Validator::non_empty().and(valid_regex())))
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        self.pattern = Some(TopicPattern::new(self.config().parse(props)?.string(PATTERN))?);
        Ok(())
    }

    /// Returns whether the record's topic matches. A source connector may leave the topic unset. An unset topic is an
    /// empty string, and never matches.
    fn test(&mut self, record: &Record) -> Result<bool> {
        match &self.pattern {
            Some(pattern) if !record.topic.is_empty() => {
                self.cached_match.get_or_try_insert(&record.topic, |topic| pattern.matches(topic))
            }
            _ => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{Header, SchemaAndValue};

    use super::*;

    fn record(topic: &str, value: SchemaAndValue) -> Record {
        let mut record = Record::new(topic, value);
        record.headers.push(Header { key: "a".into(), value: SchemaAndValue::NULL });
        record
    }

    fn evaluate(mut predicate: impl Predicate, settings: &[(&str, &str)], record: &Record) -> Result<bool> {
        let props = settings.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        predicate.configure(&props)?;
        predicate.test(record)
    }

    #[test]
    fn predicates_match_expected_records() {
        let tombstone = record("my-topic", SchemaAndValue::NULL);
        let without_topic = record("", SchemaAndValue::new(None, "v"));
        assert!(evaluate(RecordIsTombstone, &[], &tombstone).unwrap());
        assert!(!evaluate(RecordIsTombstone, &[], &without_topic).unwrap());
        for (name, expected) in [("a", true), ("A", false)] {
            assert_eq!(evaluate(HasHeaderKey::default(), &[(NAME, name)], &without_topic).unwrap(), expected);
        }
        for (pattern, record, expected) in [
            ("my-.*", &tombstone, true),
            ("my", &tombstone, false),
            ("(?!my).*", &tombstone, false),
            (".*", &without_topic, false),
        ] {
            assert_eq!(evaluate(TopicNameMatches::default(), &[(PATTERN, pattern)], record).unwrap(), expected);
        }
        assert!(evaluate(TopicNameMatches::default(), &[(PATTERN, "[")], &without_topic).is_err());
        assert!(evaluate(HasHeaderKey::default(), &[(NAME, "")], &without_topic).is_err());
    }
}
