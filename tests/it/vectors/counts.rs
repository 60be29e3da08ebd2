//! Checks the number of vectors per class, so that none are dropped unnoticed.
//!
//! A vector pairs an input with the result recorded from Kafka Connect.

use std::collections::BTreeMap;

use serde_json::Value as Json;

/// The minimum number of vectors per class. Vectors without a class are counted under their file name.
const MIN_COUNTS: &[(&str, usize)] = &[
    ("configvars.jsonl", 61),
    ("converters/Values.parseString.jsonl", 335),
    ("io.debezium.transforms.ByLogicalTableRouter", 70),
    ("io.debezium.transforms.ExtractNewRecordState", 158),
    ("io.debezium.transforms.ToLogicalTopicRouter", 2),
    ("io.debezium.transforms.outbox.EventRouter", 196),
    ("org.apache.kafka.connect.converters.BooleanConverter", 78),
    ("org.apache.kafka.connect.converters.ByteArrayConverter", 78),
    ("org.apache.kafka.connect.converters.DoubleConverter", 86),
    ("org.apache.kafka.connect.converters.FloatConverter", 85),
    ("org.apache.kafka.connect.converters.IntegerConverter", 86),
    ("org.apache.kafka.connect.converters.LongConverter", 86),
    ("org.apache.kafka.connect.converters.ShortConverter", 86),
    ("org.apache.kafka.connect.json.JsonConverter", 700),
    ("org.apache.kafka.connect.storage.SimpleHeaderConverter", 203),
    ("org.apache.kafka.connect.storage.StringConverter", 84),
    ("org.apache.kafka.connect.transforms.Cast$Key", 6),
    ("org.apache.kafka.connect.transforms.Cast$Value", 320),
    ("org.apache.kafka.connect.transforms.DropHeaders", 11),
    ("org.apache.kafka.connect.transforms.ExtractField$Key", 7),
    ("org.apache.kafka.connect.transforms.ExtractField$Value", 58),
    ("org.apache.kafka.connect.transforms.Filter", 4),
    ("org.apache.kafka.connect.transforms.Flatten$Key", 11),
    ("org.apache.kafka.connect.transforms.Flatten$Value", 22),
    ("org.apache.kafka.connect.transforms.HeaderFrom$Key", 17),
    ("org.apache.kafka.connect.transforms.HeaderFrom$Value", 25),
    ("org.apache.kafka.connect.transforms.HoistField$Key", 5),
    ("org.apache.kafka.connect.transforms.HoistField$Value", 9),
    ("org.apache.kafka.connect.transforms.InsertField$Key", 12),
    ("org.apache.kafka.connect.transforms.InsertField$Value", 49),
    ("org.apache.kafka.connect.transforms.InsertHeader", 13),
    ("org.apache.kafka.connect.transforms.MaskField$Key", 3),
    ("org.apache.kafka.connect.transforms.MaskField$Value", 63),
    ("org.apache.kafka.connect.transforms.RegexRouter", 19),
    ("org.apache.kafka.connect.transforms.ReplaceField$Key", 3),
    ("org.apache.kafka.connect.transforms.ReplaceField$Value", 42),
    ("org.apache.kafka.connect.transforms.SetSchemaMetadata$Key", 2),
    ("org.apache.kafka.connect.transforms.SetSchemaMetadata$Value", 25),
    ("org.apache.kafka.connect.transforms.TimestampConverter$Key", 7),
    ("org.apache.kafka.connect.transforms.TimestampConverter$Value", 180),
    ("org.apache.kafka.connect.transforms.TimestampRouter", 19),
    ("org.apache.kafka.connect.transforms.ValueToKey", 21),
    ("org.apache.kafka.connect.transforms.predicates.HasHeaderKey", 6),
    ("org.apache.kafka.connect.transforms.predicates.RecordIsTombstone", 4),
    ("org.apache.kafka.connect.transforms.predicates.TopicNameMatches", 12),
    ("partitioner.jsonl", 43),
    ("propertiesfile.jsonl", 119),
    ("standalone-connector-files.jsonl", 13),
    ("validate/ConfigDef.parseType.json", 172),
    ("validate/FileStreamSink.json", 47),
    ("validate/FileStreamSource.json", 44),
    ("validate/other.json", 5),
];

/// Returns the class that a vector tests, or its file name if it has no class.
pub fn subject<'a>(file: &'a str, vector: &'a Json) -> &'a str {
    ["smt", "predicate", "converter"].into_iter().find_map(|field| vector[field].as_str()).unwrap_or(file)
}

/// Returns an error for each class that ran too few vectors or has no minimum.
pub fn problems(ran: &BTreeMap<String, usize>) -> Vec<String> {
    let count = |subject: &str| ran.get(subject).copied().unwrap_or(0);
    let too_few = MIN_COUNTS.iter().filter(|(subject, min)| count(subject) < *min);
    let too_few = too_few.map(|(subject, min)| format!("{subject}: only {} of {min} vectors ran", count(subject)));
    let is_new = |subject: &&String| !MIN_COUNTS.iter().any(|(known, _)| known == subject);
    let new = ran.keys().filter(is_new).map(|subject| format!("{subject}: no minimum in counts.rs"));
    too_few.chain(new).collect()
}

#[test]
fn class_with_missing_vectors_is_reported() {
    let mut ran: BTreeMap<String, usize> =
        MIN_COUNTS.iter().map(|(subject, min)| ((*subject).to_owned(), *min)).collect();
    assert!(problems(&ran).is_empty());
    let (subject, min) = MIN_COUNTS[0];
    ran.insert(subject.to_owned(), min - 1);
    ran.insert("new".to_owned(), 1);
    assert_eq!(problems(&ran).len(), 2);
    ran.remove(subject);
    assert!(problems(&ran)[0].starts_with(subject));
}
