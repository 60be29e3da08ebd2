//! Builds subject names. A subject is the name under which the registry stores the versions of a schema, and a context
//! is a namespace of subjects with its own schema ids.

use connect_api::{Bytes, ConnectError, Result};
use connect_json::Json;

use super::{SchemaKind, StoredSchema};

/// How the subject of a schema is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// The topic name followed by `-key` or `-value`.
    Topic,
    /// The record name, which is the full name of the schema's top-level type.
    Record,
    /// The topic name followed by the record name.
    TopicRecord,
}

/// The simple Java class name of each strategy.
const CLASSES: &[(&str, SubjectStrategy)] = &[
    ("TopicNameStrategy", SubjectStrategy::Topic),
    ("RecordNameStrategy", SubjectStrategy::Record),
    ("TopicRecordNameStrategy", SubjectStrategy::TopicRecord),
];

/// The package of these classes.
pub const PACKAGE: &str = "io.confluent.kafka.serializers.subject.";

impl SubjectStrategy {
    /// Parses a Java class name, with or without its package. The error lists the supported strategies.
    pub fn from_class(class: &str) -> std::result::Result<Self, String> {
        let name = class.strip_prefix(PACKAGE).unwrap_or(class);
        let found = CLASSES.iter().find(|(known, _)| *known == name);
        found.map(|(_, strategy)| *strategy).ok_or_else(|| {
            let known: Vec<&str> = CLASSES.iter().map(|(class, _)| *class).collect();
            format!(
                "unknown subject name strategy {class}; supported strategies are {} in {PACKAGE}*",
                known.join(", ")
            )
        })
    }

    /// Returns the subject. `record` is the full name of the schema's top-level type, if it has one.
    pub fn subject(self, topic: &str, is_key: bool, record: Option<&str>) -> Result<String> {
        let part = if is_key { "key" } else { "value" };
        let record = || {
            record.ok_or_else(|| {
                ConnectError::data(format!(
                    "{part}.subject.name.strategy needs the name of a record, but the schema's type has no name; \
                     use TopicNameStrategy"
                ))
                .with_setting(format!("{part}.subject.name.strategy"))
            })
        };
        Ok(match self {
            SubjectStrategy::Topic => format!("{topic}-{part}"),
            SubjectStrategy::Record => record()?.to_owned(),
            SubjectStrategy::TopicRecord => format!("{topic}-{}", record()?),
        })
    }
}

/// The context prefix of a subject: `:.eu:` for `:.eu:orders-value`. Empty for an unqualified subject.
pub fn context_of(subject: &str) -> &str {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.map_or("", |end| &subject[..end + ":.:".len()])
}

/// Qualifies a subject with a context prefix, unless it has its own.
pub fn in_context(context: &str, subject: &str) -> String {
    if context_of(subject).is_empty() { format!("{context}{subject}") } else { subject.to_owned() }
}

/// The record name of an Avro or JSON schema. Returns `None` for Protobuf, where the name depends on the message
/// indexes of each record.
pub fn record_name(schema: &StoredSchema) -> Option<String> {
    let json = Json::read(&Bytes::copy_from_slice(schema.text.as_bytes())).ok()??;
    let string = |name: &str| json.as_object()?.get(name)?.as_str();
    match schema.kind {
        SchemaKind::Avro if string("type")? == "record" => {
            let name = string("name")?;
            let namespace = string("namespace").filter(|namespace| !namespace.is_empty() && !name.contains('.'));
            Some(namespace.map_or_else(|| name.to_owned(), |namespace| format!("{namespace}.{name}")))
        }
        SchemaKind::Json => string("title").map(str::to_owned),
        SchemaKind::Avro | SchemaKind::Protobuf => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strategies_build_subjects_from_topic_and_record_name() {
        for (class, subject) in [
            ("io.confluent.kafka.serializers.subject.TopicNameStrategy", Some("orders-value")),
            ("RecordNameStrategy", Some("com.x.Order")),
            ("io.confluent.kafka.serializers.subject.TopicRecordNameStrategy", Some("orders-com.x.Order")),
        ] {
            let strategy = SubjectStrategy::from_class(class).unwrap();
            assert_eq!(strategy.subject("orders", false, Some("com.x.Order")).ok().as_deref(), subject, "{class}");
        }
        assert_eq!(SubjectStrategy::Topic.subject("orders", true, None).unwrap(), "orders-key");
        for strategy in [SubjectStrategy::Record, SubjectStrategy::TopicRecord] {
            let error = strategy.subject("orders", true, None).unwrap_err();
            assert!(error.message().contains("needs the name of a record"), "{strategy:?}: {error}");
        }
        let error = SubjectStrategy::from_class("com.x.OwnStrategy").unwrap_err();
        assert!(error.contains("TopicRecordNameStrategy"), "{error}");
    }
}
