//! Tests that the settings match Debezium 3.7.1, and that the intentional differences from Debezium hold. Debezium's
//! recorded results are in `tests/vectors/smt`.

use connect_api::{Header, PluginKind, Record, SchemaBuilder, schema};
use serde_json::{Value as Json, json};

use super::*;

fn configured(class: &str, settings: &[(&str, &str)]) -> Box<dyn Transformation> {
    let plugin = PLUGINS.iter().find(|plugin| plugin.class.ends_with(class)).unwrap();
    let PluginKind::Transformation(make) = plugin.kind else { panic!("{class} is not a transformation") };
    let mut transformation = make();
    let props = settings.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
    transformation.configure(&props).unwrap();
    transformation
}

/// Builds an insert event for a row of strings. A column given as `None` has a null value and a schema whose default is
/// the string `"d"`.
fn insert_event(columns: &[(&str, Option<&str>)]) -> Record {
    let with_default = SchemaBuilder::new(SchemaType::String).optional().default_value("d").build();
    let row = columns.iter().fold(SchemaBuilder::new_struct().name("srv.t.Value").optional(), |row, (name, text)| {
        row.field(*name, if text.is_some() { schema::OPTIONAL_STRING.clone() } else { with_default.clone() })
    });
    let (row, source) = (row.build(), SchemaBuilder::new_struct().field("table", schema::STRING.clone()).build());
    let event = SchemaBuilder::new_struct()
        .name("srv.t.Envelope")
        .field("before", row.clone())
        .field("after", row.clone())
        .field("source", source.clone())
        .field("op", schema::STRING.clone())
        .field("ts_ms", schema::OPTIONAL_INT64.clone())
        .build();
    let after = Struct::from_values(row, columns.iter().map(|(_, text)| (*text).into()).collect()).unwrap();
    let source = Struct::from_values(source, vec!["t".into()]).unwrap();
    let values = vec![Value::Null, after.into(), source.into(), "c".into(), 5i64.into()];
    Record::new("srv.t", SchemaAndValue::new(event.clone(), Struct::from_values(event, values).unwrap()))
}

fn schema_name(data: &SchemaAndValue) -> Option<&str> {
    data.schema.as_ref().and_then(|schema| schema.name())
}

#[test]
fn settings_match_debezium() {
    let text = include_str!("../../../../tests/vectors/debezium-configdefs.json");
    let recorded: Json = serde_json::from_str(text).unwrap();
    for (class, settings) in recorded.as_object().unwrap() {
        let plugin = PLUGINS.iter().find(|plugin| plugin.class == class).unwrap();
        let PluginKind::Transformation(make) = plugin.kind else { panic!("{class} is not a transformation") };
        let definition = make().config();
        for setting in settings.as_array().unwrap() {
            let key = definition.key(setting["name"].as_str().unwrap()).unwrap_or_else(|| panic!("{class}: {setting}"));
            let found = json!([key.setting_type.as_str(), key.default_text(), key.importance.as_str()]);
            let expected = json!([setting["type"], crate::tests::expected_default(setting), setting["importance"]]);
            assert_eq!(found, expected, "{class}: {setting}");
        }
    }
}

#[test]
fn dropped_truncation_marks_its_table() {
    let mut record = insert_event(&[("a", Some("1"))]);
    let Value::Struct(insert) = &record.value.value else { panic!("{record:?}") };
    let values = vec![Value::Null, Value::Null, insert.values()[2].clone(), "t".into(), Value::Null];
    record.value.value = Struct::from_values(insert.schema().clone(), values).unwrap().into();

    let health = connect_api::HealthReporter::default();
    let mut transformation = configured("ExtractNewRecordState", &[]);
    transformation.set_health(health.clone());

    assert!(transformation.apply(record).unwrap().is_none());
    assert_eq!(health.tables().marks()[0].0, "srv.t");
}

#[test]
fn dropping_fields_preserves_nulls() {
    let mut record = insert_event(&[("a", Some("1")), ("b", Some("2")), ("c", None)]);
    let names = SchemaAndValue::new(None, vec![Value::text("b")]);
    record.headers.push(Header { key: "gone".into(), value: names });
    for (replace, row) in [("true", "Struct{a=1,c=d,"), ("false", "Struct{a=1,")] {
        let settings = [
            ("drop.fields.header.name", "gone"),
            ("replace.null.with.default", replace),
            // Debezium cannot add a whole struct.
            ("add.fields", "source"),
        ];
        let changed = configured("ExtractNewRecordState", &settings).apply(record.clone()).unwrap().unwrap();
        assert_eq!(changed.value.value.to_string(), format!("{row}__source=Struct{{table=t}}}}"));
    }
}

#[test]
fn null_columns_stay_null_except_in_keys() {
    let row = [("id", Some("1")), ("aggregatetype", Some("t")), ("aggregateid", None), ("payload", None)];
    let apply = |class, settings: &[_]| configured(class, settings).apply(insert_event(&row)).unwrap().unwrap();

    let rewritten = apply("ExtractNewRecordState", &[("delete.tombstone.handling.mode", "rewrite")]);
    assert_eq!(rewritten.value.value.to_string(), "Struct{id=1,aggregatetype=t,__deleted=false}");

    let message = apply("EventRouter", &[]);
    assert_eq!((message.key.value, message.value.value), (Value::text("d"), Value::Null));
    assert_eq!(apply("EventRouter", &[("replace.null.with.default", "true")]).value.value, Value::text("d"));
}

#[test]
fn schemas_are_named_after_their_target_topic() {
    let settings = [("topic.regex", "(.).*"), ("topic.replacement", "$1-all")];
    let mut router = configured("ToLogicalTopicRouter", &settings);
    for (topic, name) in [("a1", "a-all"), ("b1", "b-all"), ("a2", "a-all")] {
        let mut record = insert_event(&[("a", Some("1"))]);
        let key = SchemaBuilder::new_struct().field("a", schema::STRING.clone()).build();
        record.key = SchemaAndValue::new(key.clone(), Struct::from_values(key, vec!["1".into()]).unwrap());
        record.topic = topic.into();
        let routed = router.apply(record).unwrap().unwrap();
        assert_eq!(routed.topic, name);
        assert_eq!(routed.key.value.to_string(), format!("Struct{{a=1,__dbz__sourceIdentifier={topic}}}"));
        assert_eq!(schema_name(&routed.key), Some(&*format!("{name}.Key")));
        assert_eq!(schema_name(&routed.value), Some(&*format!("{name}.Envelope")));
    }
}

#[test]
fn message_schemas_are_named_after_their_route() {
    let mut router = configured("EventRouter", &[("table.fields.additional.placement", "kind:envelope")]);
    for route in ["x", "y"] {
        let columns = ["id", "aggregateid", "kind", "payload"].map(|name| (name, Some(name)));
        let mut record = insert_event(&[&columns[..], &[("aggregatetype", Some(route))]].concat());
        // Simulate a sink record, on which Debezium fails.
        (record.kafka_partition, record.kafka_offset) = (Some(3), Some(4));
        let message = router.apply(record).unwrap().unwrap();
        assert_eq!(message.topic, format!("outbox.event.{route}"));
        assert_eq!((message.kafka_partition, message.timestamp), (Some(3), Some(5)));
        assert_eq!(schema_name(&message.value), Some(&*format!("srv.t.{route}.Value")));
        assert_eq!(message.value.value.to_string(), "Struct{payload=payload,kind=kind}");
    }
}
