//! Tests for the helpers that the transformations share.

use connect_api::schema;

use super::*;

fn entries(names: &[&str]) -> Vec<(Value, Value)> {
    names.iter().enumerate().map(|(index, name)| (Value::text(*name), Value::Int32(index as i32))).collect()
}

#[test]
fn record_part_is_updated_in_place() {
    let mut record = Record::new("t", SchemaAndValue::new(None, 1i8));
    let doubled = |data: SchemaAndValue| Ok(SchemaAndValue::new(None, data.value.as_i64().map(|number| 2 * number)));
    assert!(RecordPart::Value.update(&mut record, doubled).unwrap());
    assert_eq!((&RecordPart::Value.select(&record).value, RecordPart::Value.name()), (&Value::Int64(2), "value"));
    *RecordPart::Key.select_mut(&mut record) = SchemaAndValue::new(None, 3i8);
    assert_eq!((&record.key.value, &RecordPart::Key.select(&record).value), (&Value::Int8(3), &Value::Int8(3)));
}

#[test]
fn duplicates_are_removed_only_from_named_lists() {
    let props: Props =
        [("a", " x, y,x "), ("b", "x,x"), ("c", "x,,x")].map(|(name, text)| (name.to_owned(), text.to_owned())).into();
    let deduplicated = dedup_list_settings(&props, &["a", "c", "absent"]);
    assert_eq!(
        (deduplicated["a"].as_str(), deduplicated["b"].as_str(), deduplicated["c"].as_str()),
        ("x,y", "x,x", "x,")
    );
}

#[test]
fn strings_are_split_like_java() {
    let cases: &[(&str, &[&str])] =
        &[("a:b", &["a", "b"]), (":b", &["", "b"]), ("a:", &["a"]), ("a:b:c", &["a", "b", "c"]), ("", &[""])];
    for (text, parts) in cases {
        assert_eq!(split_at_colons(text), *parts, "{text}");
    }
}

#[test]
fn last_duplicate_key_wins() {
    let many: Vec<String> = (0..40).map(|number| (number % 30).to_string()).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    for (names, count) in [(&["a", "b", "a"][..], 2), (&["a", "b"][..], 2), (&many[..], 30), (&many[..30], 30)] {
        let unique = dedup_keys(entries(names));
        assert_eq!(unique.len(), count);
        let last = names.iter().rposition(|name| *name == names[0]).unwrap();
        assert_eq!(unique[0], (Value::text(names[0]), Value::Int32(last as i32)));
    }
}

#[test]
fn fields_of_maps_are_set() {
    let mut map = entries(&["a", "b"]);
    *map_entry(&mut map, &"b".into()) = Value::Null;
    *map_entry(&mut map, &"c".into()) = Value::Int8(3);
    assert_eq!(map.len(), 3);
    assert_eq!((map_get(&map, "b"), map_get(&map, "c")), (Some(&Value::Null), Some(&Value::Int8(3))));
    assert!(field_name(&Value::Int8(1)).is_err());
}

#[test]
fn null_requires_optional_field() {
    let with_default = SchemaBuilder::new(SchemaType::Int8).default_value(7i8).build();
    let schema = SchemaBuilder::new_struct().field("a", with_default).field("b", schema::OPTIONAL_INT8.clone()).build();
    assert!(build_struct(&schema, vec![Value::Null, Value::Null]).is_err());
    let data = build_struct(&schema, vec![Value::Int8(1), Value::Null]).unwrap();
    let nulls = Arc::new(Struct::new(schema.clone()));
    assert_eq!(into_values(nulls.clone(), NullPolicy::Replace), [Value::Int8(7), Value::Null]);
    assert_eq!(into_values(nulls, NullPolicy::Keep), [Value::Null, Value::Null]);
    let value = Value::from(data);
    assert!(require_struct_with_schema(&schema, &value, "tests").is_ok());
    assert!(require_struct_with_schema(&schema::INT8, &value, "tests").is_err());
}

#[test]
fn schema_copies_keep_metadata() {
    let array = SchemaBuilder::array(schema::INT8.clone()).name("n").version(2).doc("d").parameter("p", "q").optional();
    let array = array.build();
    assert_eq!(copy_without_fields(&array).build(), array);
    assert_eq!(
        copy_metadata(&array, SchemaBuilder::array(schema::INT8.clone())).build(),
        SchemaBuilder::like(&array).build()
    );
    let data = SchemaBuilder::new_struct().name("n").field("a", schema::INT8.clone()).build();
    assert!(copy_without_fields(&data).build().fields().is_empty());
}
