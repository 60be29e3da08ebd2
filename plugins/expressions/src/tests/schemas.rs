//! Tests of edits of records with schemas.

use super::*;

/// Returns the field `x` after assignments to a row.
fn new_field(set: &str) -> (SchemaRef, Value) {
    let Value::Struct(edited) = apply("set", set, record_of(row("new"))).value.value else { panic!("not a struct") };
    (edited.schema().field("x").unwrap().1.schema.clone(), edited.get("x").unwrap().clone())
}

fn field_schema(record: &Record, name: &str) -> SchemaRef {
    record.value.schema.as_ref().unwrap().field(name).unwrap().1.schema.clone()
}

#[test]
fn untouched_fields_and_metadata_are_unchanged() {
    let settings = [("set", "value.status = 'paid'; value.at = value.at; value.x.y = 1"), ("remove", "value.x")];
    let edited = configured(&settings).apply(record_of(row("new"))).unwrap();
    assert_eq!(edited, Some(record_of(row("paid"))));
}

#[test]
fn new_fields_get_a_schema_that_does_not_depend_on_values() {
    let optional = |builder: SchemaBuilder| builder.optional().build();
    let original = |name| field_schema(&record_of(row("new")), name);
    let pair =
        SchemaBuilder::new_struct().field("id", schema::INT32.clone()).field("ok", schema::OPTIONAL_BOOLEAN.clone());

    for (expression, schema, text) in [
        ("value.price", original("price"), "19.99"),
        ("value.note", original("note"), "null"),
        ("value.?at", optional(micro_timestamp()), "1709296200000005"),
        ("value.at + duration('1s')", optional(micro_timestamp()), "1709296201000005"),
        ("value.?note.lower()", schema::OPTIONAL_STRING.clone(), "null"),
        ("int(value.status).catch(null)", schema::OPTIONAL_INT64.clone(), "null"),
        ("math.floor(value.price)", optional(logical::decimal(0)), "19"),
        ("{'id': value.id, 'ok': 1}.merge({'ok': true})", optional(pair.clone()), "Struct{id=7,ok=true}"),
        ("value.id * 2", schema::OPTIONAL_INT64.clone(), "14"),
        ("value.id > 9 ? 1.5 : 2", schema::OPTIONAL_FLOAT64.clone(), "2.0"),
        ("value.id > 9 ? value.status : null", schema::OPTIONAL_STRING.clone(), "null"),
        ("value.note.orValue('-')", schema::OPTIONAL_STRING.clone(), "-"),
        ("value.price * value.id", optional(logical::decimal(2)), "139.93"),
        ("value.price * 1.19", optional(logical::decimal(4)), "23.7881"),
        ("round(value.price * 1.19, 2)", optional(logical::decimal(2)), "23.79"),
        ("value.id > 9 ? value.price : 0", optional(logical::decimal(2)), "0.00"),
        ("timestamp", logical::OPTIONAL_TIMESTAMP_SCHEMA.clone(), "2024-03-01T12:30:00.000Z"),
        ("[value.id].filter(n, n > 9)", optional(SchemaBuilder::array(schema::INT32.clone())), "[]"),
        ("{'id': value.id, 'ok': true}", optional(pair), "Struct{id=7,ok=true}"),
        ("{'a': 'A', 'new': 'N'}[value.status]", schema::OPTIONAL_STRING.clone(), "N"),
    ] {
        let (found_schema, value) = new_field(&format!("value.x = {expression}"));
        assert_eq!((found_schema, value.to_string().as_str()), (schema, text), "{expression}");
    }

    for expression in
        ["null", "headers.origin", "value.price / 2", "value.id > 9 ? 1 : 'a'", "parseJson(string(value.id))"]
    {
        let set = format!("value.x = {expression}");
        assert_rejects("set", &set, record_of(row("new")), "declare its type");
    }
}

#[test]
fn declared_types_set_the_schema() {
    let zoned = SchemaBuilder::new(SchemaType::String).name("io.debezium.time.ZonedTimestamp").version(1);
    let money = logical::decimal(3).parameter("connect.decimal.precision", "9");
    let counts = SchemaBuilder::map(schema::STRING.clone(), schema::INT8.clone());

    for (declaration, schema, text) in [
        ("int16 = null", schema::OPTIONAL_INT16.clone(), "null"),
        ("float32! = 0.1", schema::FLOAT32.clone(), "0.1"),
        ("decimal(9, 3) = value.price / 2", money.optional().build(), "9.995"),
        ("date = value.at.truncate(duration('24h'))", logical::OPTIONAL_DATE_SCHEMA.clone(), "2024-03-01"),
        ("date = '2024-03-01'", logical::OPTIONAL_DATE_SCHEMA.clone(), "2024-03-01"),
        ("time = '01:30:00'", logical::OPTIONAL_TIME_SCHEMA.clone(), "01:30:00.000"),
        ("time = duration('90m')", logical::OPTIONAL_TIME_SCHEMA.clone(), "01:30:00.000"),
        ("io.debezium.time.ZonedTimestamp! = value.at", zoned.build(), "2024-03-01T12:30:00.000005Z"),
        ("map<int8!>! = {value.status: 1}", counts.build(), "{new=1}"),
    ] {
        let (found_schema, value) = new_field(&format!("value.x: {declaration}"));
        assert_eq!((found_schema, value.to_string().as_str()), (schema, text), "{declaration}");
    }

    let retyped = apply("set", "value.id: int64 = value.id; value.note: string = 'a'", record_of(row("new")));
    assert_eq!(field_schema(&retyped, "id"), *schema::INT64);
    assert_eq!(field_schema(&retyped, "note").default_value(), Some(&"none".into()));
}

#[test]
fn results_are_never_narrowed_or_rounded() {
    for (set, expected) in [
        ("value.id = 2147483648", "out of the range of INT32"),
        ("value.id = 1.5", "has a fraction"),
        ("value.id = '1'", "cannot store string as INT32"),
        ("value.id = null", "the field is required"),
        ("value.price = value.price * 1.19", "more than 2 decimal places; use round(x, 2)"),
        ("value.price = 10000", "more than 6 digits"),
        ("value.x: timestamp = value.at", "more precise than"),
        ("value.x: date = timestamp", "more precise than"),
        ("value.x: time = duration('25h')", "not within one day"),
        ("value.x: float32 = 0.123456789", "more digits than FLOAT32"),
        ("value.x: float64 = 9007199254740993", "more digits than a double"),
        ("value: struct<id: int32> = value", "not a field of the struct"),
    ] {
        assert_rejects("set", set, record_of(row("new")), expected);
    }
}

#[test]
fn logical_types_are_read_as_numbers_and_times() {
    let variable = SchemaBuilder::new_struct().name("io.debezium.data.VariableScaleDecimal");
    let parts =
        vec![("scale", schema::INT32.clone(), 1.into()), ("value", schema::BYTES.clone(), Bytes::from("\x0f").into())];
    let variable = structure(variable, parts);
    let fields = vec![
        ("amount", variable.schema.unwrap(), variable.value),
        ("day", SchemaBuilder::new(SchemaType::Int32).name("io.debezium.time.Date").build(), 1.into()),
        ("time", logical::TIME_SCHEMA.clone(), Value::Time(60_000)),
        ("forever", micro_timestamp().build(), i64::MAX.into()),
        ("level", SchemaBuilder::new(SchemaType::Int8).default_value(3_i8).build(), Value::Null),
    ];
    let record = record_of(structure(SchemaBuilder::new_struct(), fields));

    let filter = "value.amount == 1.5 && value.day + value.time == timestamp('1970-01-02T00:01:00Z') \
                  && value.forever > now() && value.level == 3";
    assert!(keeps(filter, record.clone()));
    assert!(keeps("string(value.amount) == '0.375'", apply("set", "value.amount = value.amount / 4", record)));
}

#[test]
fn change_events_keep_one_schema_whichever_row_is_null() {
    let mut transformation = configured(&[("set", "value.after.gross = value.after.price * 2")]);
    let [insert, delete] = [change("c", None, Some("new")), change("d", Some("new"), None)]
        .map(|event| transformation.apply(event).unwrap().unwrap());

    assert_eq!(insert.value.schema, delete.value.schema);
    assert!(keeps("value.after.gross == 39.98 && value.before == null", insert));
    assert!(keeps("value.after == null && !('gross' in value.before)", delete));
}

#[test]
fn different_structs_never_share_a_name() {
    let names = |remove| {
        let edited = apply("remove", remove, change("u", Some("new"), Some("paid")));
        edited.value.schema.as_ref().unwrap().validate(&edited.value.value).unwrap();
        ["before", "after"].map(|row| field_schema(&edited, row).name().unwrap().to_owned())
    };

    assert_eq!(names("value.after.note"), ["shop.Value", "shop.Value_after"]);
    assert_eq!(names("value.after.note, value.before.note"), ["shop.Value", "shop.Value"]);
}

#[test]
fn each_pair_of_input_schemas_gets_its_own_output_schema() {
    let mut transformation = configured(&[("set", "value.x = key")]);
    let other_table = structure(SchemaBuilder::new_struct(), vec![("a", schema::INT8.clone(), 1_i8.into())]);
    let keys = [SchemaAndValue::new(schema::INT32.clone(), 1), SchemaAndValue::new(schema::STRING.clone(), "k")];

    for value in [row("new"), other_table, row("paid")] {
        for key in &keys {
            let edited =
                transformation.apply(Record { key: key.clone(), ..record_of(value.clone()) }).unwrap().unwrap();
            assert_eq!(Some(field_schema(&edited, "x")), key.schema);
            assert_eq!(edited.value.schema.unwrap().fields().len(), value.schema.as_ref().unwrap().fields().len() + 1);
        }
    }
}

#[test]
fn whole_keys_and_values_get_schemas() {
    let edited = apply("set", "key = {'id': value.after.id}; value = value.after", change("c", None, Some("new")));
    assert_eq!(edited.key, structure(SchemaBuilder::new_struct(), vec![("id", schema::INT32.clone(), 7.into())]));
    assert_eq!(edited.value, row("new"));

    let unwrapped_delete = apply("set", "value = value.after", change("d", Some("new"), None));
    assert_eq!(unwrapped_delete.value, SchemaAndValue::NULL);

    let typed = apply("set", "value: struct<id: int32!, name: string> = value", record(r#"{"id": 7}"#));
    let fields = vec![("id", schema::INT32.clone(), 7.into()), ("name", schema::OPTIONAL_STRING.clone(), Value::Null)];
    assert_eq!(typed.value, structure(SchemaBuilder::new_struct(), fields));
}

#[test]
fn entries_of_a_map_keep_the_type_of_the_map() {
    let map = SchemaBuilder::map(schema::STRING.clone(), schema::INT8.clone()).build();
    let labels = |name: &str| {
        let entries = Value::from(vec![(Value::from(name), Value::from(1_i8))]);
        record_of(structure(SchemaBuilder::new_struct(), vec![("labels", map.clone(), entries)]))
    };

    let settings = [("set", "value.labels.b = value.labels.a"), ("remove", "value.labels.a")];
    assert_eq!(configured(&settings).apply(labels("a")).unwrap(), Some(labels("b")));
    assert_rejects("set", "value.labels.b: string = 'x'", labels("a"), "all entries of a map have one type");
}

#[test]
fn text_becomes_a_timestamp() {
    let set = "timestamp = value.exact; value: struct<at: timestamp, exact: io.debezium.time.MicroTimestamp> = value";
    let edited =
        apply("set", set, record(r#"{"at": "1970-01-01T01:00:01+01:00", "exact": "1970-01-01T00:00:00.0019Z"}"#));

    assert_eq!(edited.timestamp, Some(1));
    assert_eq!(edited.value.value.to_string(), "Struct{at=1970-01-01T00:00:01.000Z,exact=1900}");
    assert_rejects("set", "value: date = value", record(r#""01-03-24""#), "use parseTime()");

    let text = SchemaBuilder::new(SchemaType::String).optional().default_value("1970-01-01T00:00:00Z").build();
    let unset = record_of(structure(SchemaBuilder::new_struct(), vec![("at", text, Value::Null)]));
    assert_eq!(field_schema(&apply("set", "value.at: timestamp = value.at", unset), "at").default_value(), None);
}

#[test]
fn fields_that_are_merged_from_a_nullable_struct_are_optional() {
    let [insert, delete] = [change("c", None, Some("new")), change("d", Some("new"), None)]
        .map(|event| apply("set", "value = value.source.merge(value.after)", event));

    assert_eq!(insert.value.schema, delete.value.schema);
    assert!(keeps("value.table == 'orders' && value.price == 19.99", insert));
    assert!(keeps("value.table == 'orders' && value.price == null", delete));
}
