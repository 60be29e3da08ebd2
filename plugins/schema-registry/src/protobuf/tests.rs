//! Tests for the Protobuf converter, using external schemas, generated schemas and bytes that were encoded by hand from
//! the specification.

mod json_text;
mod values;

use connect_api::schema::{self, logical};
use connect_api::testing::props;
use connect_api::{
    Bytes, Converter, Decimal, Result, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Struct, Value,
};
use connect_json::{Json, Object};

use super::options::Options;
use super::read::DecodeState;
use super::types::{MAX_DEPTH, Types};
use super::wire::WireValue;
use super::{ProtobufConverter, compile, from_connect, names, to_connect};
use crate::random_value::random_value;
use crate::registry::fake::FakeRegistry;

fn converter(registry: &FakeRegistry, settings: &[(&str, &str)]) -> ProtobufConverter {
    let mut converter = ProtobufConverter::default();
    let url = registry.url();
    let mut props = props([("schema.registry.url", &url)]);
    props.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    converter.configure(&props, false).unwrap();
    converter
}

fn protobuf_type() -> Object {
    Object::new().with("schemaType", "PROTOBUF")
}

/// Decodes bytes as the first message of a schema, and returns the Connect schema and the value.
fn read(text: &str, options: &Options, bytes: &[u8]) -> Result<(SchemaRef, Value)> {
    let types = Types::new(text, &[])?;
    let decoder = to_connect::record_decoder(&types, types.message_at(&[])?, None, options)?;
    let (value, _) = decoder.root.decode_record(&decoder.schema, Bytes::copy_from_slice(bytes))?;
    Ok((decoder.schema, value))
}

fn write(text: &str, schema: &SchemaRef, value: &Value, strict: bool) -> Result<Vec<u8>> {
    let types = Types::new(text, &[])?;
    let encoder = compile::compile_encoder(schema, &types, types.message_at(&[])?, &Options::default(), strict)?;
    let mut bytes = Vec::new();
    encoder.encode_record(&mut bytes, value)?;
    Ok(bytes)
}

fn assert_fails<T: std::fmt::Debug>(result: Result<T>, expected_message: &str) {
    let error = result.unwrap_err();
    assert!(error.message().contains(expected_message), "{error}");
}

const ALL_TYPES: &str = r#"
    syntax = "proto3";
    package com.x;
    import "google/protobuf/wrappers.proto";
    option java_package = "com.x"; /* no message All { */
    message All {
      reserved 99, 101 to max; reserved "old";
      int32 a = 1; sint32 b = 2; uint32 c = 3; fixed32 d = 4; sfixed64 e = 5; uint64 f = 6;
      float g = 7; double h = 8; bool i = 9; string j = 10; bytes k = 11; // and more
      repeated int32 numbers = 12 [packed = false];
      repeated string texts = 13;
      map<string, int64> counts = 14;
      Kind kind = 15;
      optional int32 maybe = 16;
      oneof choice { string text = 17; Inner message = 18; }
      google.protobuf.Int32Value wrapped = 19;
      message Inner { int32 x = 1; repeated int32 y = 2; }
      Inner inner = 20;
      enum Kind { option allow_alias = true; NONE = 0; SOME = 1 [deprecated = true]; ALSO = 1; }
    }
    service Get { rpc All (All) returns (All) { option deprecated = true; } }
"#;

#[test]
fn every_type_is_decoded_per_specification() {
    let bytes: &[&[u8]] = &[
        &[0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01],
        &[0x10, 0x03],
        &[0x18, 0xff, 0xff, 0xff, 0xff, 0x0f],
        &[0x25, 0x01, 0x00, 0x00, 0x00],
        &[0x29, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
        &[0x30, 0x01],
        &[0x3d, 0x00, 0x00, 0x80, 0x3f],
        &[0x41, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0xf0, 0x3f],
        &[0x48, 0x01],
        &[0x52, 0x02, 0xc3, 0xa4],
        &[0x5a, 0x01, 0x00],
        // Two packed numbers and one unpacked.
        &[0x62, 0x03, 0x01, 0x96, 0x01, 0x60, 0x02],
        &[0x6a, 0x01, b'x', 0x6a, 0x00],
        // The same key twice.
        &[0x72, 0x05, 0x0a, 0x01, b'k', 0x10, 0x07, 0x72, 0x05, 0x0a, 0x01, b'k', 0x10, 0x08],
        &[0x78, 0x01],
        // Both members of a oneof.
        &[0x8a, 0x01, 0x01, b't', 0x92, 0x01, 0x00],
        &[0x9a, 0x01, 0x02, 0x08, 0x05],
        // A message split into two occurrences.
        &[0xa2, 0x01, 0x04, 0x08, 0x01, 0x10, 0x02, 0xa2, 0x01, 0x02, 0x10, 0x03],
        // Unknown fields: an undeclared number, a group, and a field with the wrong wire type.
        &[0xa0, 0x06, 0x01, 0xa3, 0x06, 0x08, 0x01, 0xa4, 0x06, 0x4d, 0x01, 0x00, 0x00, 0x00],
    ];
    let (schema, value) = read(ALL_TYPES, &Options::default(), &bytes.concat()).unwrap();
    let expected = "Struct{choice_0=Struct{message=Struct{x=0,y=[]}},a=-1,b=-2,c=4294967295,d=1,e=-1,f=1,g=1.0,h=1.0,\
                    i=true,j=ä,k=00,numbers=[1, 150, 2],texts=[x, ],counts={k=8},kind=SOME,wrapped=Struct{value=5},\
                    inner=Struct{x=1,y=[2, 3]}}";
    assert_eq!(value.to_string(), expected);
    assert_eq!(schema.name(), Some("All"));
    let parameter = |field: &str, name: &str| schema.field(field).unwrap().1.schema.parameters().get(name).cloned();
    assert_eq!(parameter("b", names::TAG).as_deref(), Some("2"));
    assert_eq!(parameter("b", names::TYPE).as_deref(), Some("sint32"));
    assert_eq!(parameter("kind", "io.confluent.connect.protobuf.Enum.SOME").as_deref(), Some("1"));
    assert_eq!(schema.field("choice_0").unwrap().1.schema.name(), Some("io.confluent.connect.protobuf.Union.choice"));

    let (_, empty) = read(ALL_TYPES, &Options::default(), &[]).unwrap();
    let zeros = "Struct{a=0,b=0,c=0,d=0,e=0,f=0,g=0.0,h=0.0,i=false,j=,k=,numbers=[],texts=[],counts={},kind=NONE}";
    assert_eq!(empty.to_string(), zeros);
}

#[test]
fn default_may_be_hexadecimal() {
    let text = "message M { optional int32 b = 2 [default = -0x10]; }";
    let options = Options { optional_for_proto2: false, ..Options::default() };

    assert_eq!(read(text, &options, &[]).unwrap().1.to_string(), "Struct{b=-16}");
}

#[test]
fn repeated_occurrences_of_a_message_are_merged() {
    let text = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
        message M { google.protobuf.Timestamp at = 1; google.protobuf.Int32Value wrapped = 2; N plain = 3;
                    oneof one { N a = 4; N b = 5; int32 c = 6; } }
        message N { int32 x = 1; int32 y = 2; repeated int32 many = 3; }"#;
    let options = Options { wrapper_for_nullables: true, ..Options::default() };
    let read = |parts: &[&[u8]]| read(text, &options, &parts.concat()).unwrap().1;
    let (x, y): (&[u8], &[u8]) = (&[0x22, 2, 0x08, 1], &[0x22, 2, 0x10, 2]);
    for (parts, expected) in [
        (&[&[0x12, 2, 0x08, 5][..], &[0x12, 0]][..], "Struct{wrapped=5}"),
        (&[&[0x1a, 2, 0x08, 1], &[0x1a, 2, 0x10, 2]], "Struct{plain=Struct{x=1,y=2,many=[]}}"),
        (&[x, y], "Struct{one_0=Struct{a=Struct{x=1,y=2,many=[]}}}"),
        // Another member of the oneof occurs in between.
        (&[x, &[0x2a, 0], y], "Struct{one_0=Struct{a=Struct{x=0,y=2,many=[]}}}"),
        (&[x, &[0x30, 7], y], "Struct{one_0=Struct{a=Struct{x=0,y=2,many=[]}}}"),
        (&[x, &[0x30, 7]], "Struct{one_0=Struct{c=7}}"),
    ] {
        assert_eq!(read(parts).to_string(), expected);
    }
    // The seconds, and then the nanoseconds.
    let Value::Struct(data) = read(&[&[0x0a, 2, 0x08, 1], &[0x0a, 4, 0x10, 0x80, 0x89, 0x7a]]) else { panic!() };
    assert_eq!(data.get("at"), Some(&Value::Timestamp(1002)));

    // Merging an occurrence must take time proportional to its own length, not to the total so far.
    let numbers = [&[0x1a_u8, 0x84, 0x80, 0x40, 0x1a, 0x80, 0x80, 0x40][..], &[1].repeat(0x10_0000)].concat();
    let Value::Struct(data) = read(&[&numbers, &[0x1a, 0].repeat(200_000)]) else { panic!() };
    let Some(Value::Struct(plain)) = data.get("plain") else { panic!("{data}") };
    assert!(matches!(plain.get("many"), Some(Value::Array(many)) if many.len() == 0x10_0000));
}

#[test]
fn decoded_record_is_reencoded_identically() {
    let registry = FakeRegistry::start();
    registry.add("t-value", ALL_TYPES, protobuf_type());
    let settings = [("enhanced.protobuf.schema.support", "true"), ("optional.for.nullables", "false")];
    let mut converter = converter(&registry, &settings);
    let bytes =
        [0, 0, 0, 0, 1, 0, 0x08, 0x05, 0x10, 0x03, 0x62, 0x02, 1, 2, 0x72, 0x05, 0x0a, 1, b'k', 0x10, 7, 0x78, 1];
    let bytes = [&bytes[..], &[0x8a, 0x01, 0x01, b't', 0xa2, 0x01, 0x02, 0x08, 0x01]].concat();
    let read = converter.to_connect_data("t", &[], Some(&bytes.clone().into())).unwrap();
    assert_eq!(read.schema.as_ref().and_then(|schema| schema.version()), Some(1));
    let again = converter.from_connect_data("t", &[], read.schema.as_deref(), &read.value).unwrap().unwrap();
    let text = registry.schema(2).unwrap();
    for line in ["package com.x;", "  sint32 b = 2;", "  oneof choice {\n    string text = 17;", "  Kind kind = 15;"] {
        assert!(text.contains(line), "{text}");
    }
    assert_eq!(again[6..], bytes[6..], "{text}");
}

#[test]
fn settings_change_the_mapping() {
    let text = r#"syntax = "proto3"; package p; import "google/protobuf/wrappers.proto";
        message M { int32 plain = 1; optional int32 marked = 2; google.protobuf.Int32Value wrapped = 3; M2 inner = 4;
                    oneof one { int32 x = 5; } Kind kind = 6; repeated int32 many = 7; }
        message M2 { int32 a = 1; } enum Kind { A = 0; B = 2; }"#;
    let with = |change: fn(&mut Options)| {
        let mut options = Options::default();
        change(&mut options);
        let (schema, value) = read(text, &options, &[0x1a, 2, 0x08, 7, 0x30, 2]).unwrap();
        let required = schema.fields().iter().filter(|field| !field.schema.is_optional());
        (required.map(|field| field.name.to_string()).collect::<Vec<String>>().join(" "), value.to_string(), schema)
    };
    let (required, value, _) = with(|_| {});
    assert_eq!((required.as_str(), value.as_str()), ("", "Struct{plain=0,wrapped=Struct{value=7},kind=B,many=[]}"));
    let (required, value, _) = with(|options| options.optional_for_nullables = true);
    assert_eq!(required, "plain");
    assert!(value.contains("wrapped=Struct{value=7}"), "{value}");
    let (required, value, _) = with(|options| options.wrapper_for_nullables = true);
    assert_eq!((required.as_str(), value.as_str()), ("plain", "Struct{plain=0,wrapped=7,kind=B,many=[]}"));
    let filled = with(|options| options.structs_for_nulls = true).1;
    assert!(filled.contains("marked=0") && filled.contains("inner=Struct{a=0}"), "{filled}");
    assert!(with(|options| options.integers_for_enums = true).1.contains("kind=2"));
    let enhanced = with(|options| options.enhanced_schema_support = true).2;
    let name = |field: &str| enhanced.field(field).unwrap().1.schema.name().map(str::to_owned).unwrap_or_default();
    assert_eq!(enhanced.name(), Some("p.M"));
    assert_eq!([name("one_0"), name("kind")], ["io.confluent.connect.protobuf.Union.p.M.one", "p.Kind"]);
    assert!(with(|options| options.union_indexes = false).2.field("one").is_some());
    assert_eq!(&*with(|options| options.flatten_oneofs = true).2.fields()[0].name, "x");
}

#[test]
fn wrapped_value_in_oneof_stays_wrapped() {
    let text = r#"syntax = "proto3"; import "google/protobuf/wrappers.proto";
        message M { oneof one { google.protobuf.StringValue a = 1; string b = 2; } }"#;
    let options = Options { wrapper_for_nullables: true, ..Options::default() };
    let (schema, value) = read(text, &options, &[0x0a, 3, 0x0a, 1, b'x']).unwrap();
    assert_eq!(value.to_string(), "Struct{one_0=Struct{a=x}}");
    let generated = from_connect::schema_text(&schema, &options).unwrap();
    assert!(
        generated.contains("google.protobuf.StringValue a = 1;") && generated.contains("  string b = 2;"),
        "{generated}"
    );
}

#[test]
fn written_names_and_defaults_follow_settings() {
    let with_default = SchemaBuilder::new(SchemaType::String).optional().default_value("x").build();
    let schema = SchemaBuilder::new_struct().name("my-topic.V").field("a-b", schema::INT32.clone());
    let schema = schema.field("c", with_default).build();
    let value = Struct::new(schema.clone()).with("a-b", 5).unwrap().into();
    for (ignores_default, expected) in [("false", &[0x08, 5, 0x12, 1, b'x'][..]), ("true", &[0x08, 5])] {
        let registry = FakeRegistry::start();
        let settings = [("scrub.invalid.names", "true"), ("ignore.default.for.nullables", ignores_default)];
        let bytes =
            converter(&registry, &settings).from_connect_data("t", &[], Some(&schema), &value).unwrap().unwrap();
        assert_eq!(bytes[6..], *expected);
        let text = registry.schema(1).unwrap();
        assert!(text.contains("package my_topic;") && text.contains("int32 a_b = 1;"), "{text}");
    }

    let text =
        r#"syntax = "proto3"; message M { oneof one { int32 x = 1; Kind kind = 2; } } enum Kind { A = 0; B = 1; }"#;
    let options = Options { generalized_sum_types: true, ..Options::default() };
    let (schema, value) = read(text, &options, &[0x10, 1]).unwrap();
    assert_eq!(schema.fields()[0].schema.parameters()[names::GENERAL_UNION], "one");
    let generated = from_connect::schema_text(&schema, &options).unwrap();
    assert!(generated.contains("  oneof one {") && generated.contains("  enum Kind {"), "{generated}");
    assert_eq!(write(&generated, &schema, &value, true).unwrap(), [0x10, 1]);
}

#[test]
fn symbols_keep_their_order() {
    let text = "syntax = \"proto3\"; message M { Kind kind = 1; }
        enum Kind { option allow_alias = true; Z = 0; B = 2; A = 1; ALIAS = 1; C = 5; Y = 4; X = 3; }";
    let (schema, _) = read(text, &Options::default(), &[]).unwrap();
    let parameters = schema.fields()[0].schema.parameters_in_order();
    let symbols = parameters.filter_map(|(name, _)| name.strip_prefix(names::ENUM)?.strip_prefix('.'));
    assert_eq!(symbols.collect::<Vec<&str>>(), ["Z", "B", "A", "C", "Y", "X"]);
}

#[test]
fn proto2_has_defaults_and_closed_enums() {
    let text = r#"
        message M { required int32 a = 1; optional int32 b = 2 [default = -5]; optional Kind kind = 3 [default = B];
        optional string c = 4 [default = "x" 'y\n\x41']; optional bool d = 5 [default = true]; optional float e = 6;
        extensions 100 to 199; }
        extend M { optional int32 f = 100; }
        enum Kind { A = 1; B = 2; }"#;
    // The number 3 is not a symbol.
    let bytes = [0x18, 0x03];
    assert_eq!(read(text, &Options::default(), &bytes).unwrap().1.to_string(), "Struct{a=0}");
    let no_proto2_optional = Options { optional_for_proto2: false, ..Options::default() };
    assert_eq!(
        read(text, &no_proto2_optional, &bytes).unwrap().1.to_string(),
        "Struct{a=0,b=-5,kind=B,c=xy\nA,d=true,e=0.0}"
    );
    assert_fails(read("message M { optional group G = 1 { } }", &no_proto2_optional, &[]), "group");
    // No registry accepts this schema, but the registry is not trusted.
    let signs = format!("message M {{ optional int32 a = 1 [default = '{}']; }}", "-".repeat(1_000_000));
    assert!(read(&signs, &no_proto2_optional, &[]).unwrap_err().message().len() < 1000);

    let data = SchemaBuilder::new_struct().field("b", schema::INT32.clone()).build();
    let value = Struct::new(data.clone()).with("b", 0).unwrap().into();
    assert_fails(write(text, &data, &value, false), "'a', which is required");
    let data = SchemaBuilder::new_struct().field("a", schema::OPTIONAL_INT32.clone()).build();
    let value = Struct::new(data.clone()).into();
    assert_fails(write(text, &data, &value, true), "value is optional");
    assert_fails(write(text, &data, &value, false), "null");
}

#[test]
fn enums_preserve_unknown_numbers() {
    let text = r#"syntax = "proto3"; message M { Kind kind = 1; } enum Kind { A = 0; }"#;
    let (schema, value) = read(text, &Options::default(), &[0x08, 0x07]).unwrap();
    assert_eq!(value.to_string(), "Struct{kind=UNKNOWN_ENUM_VALUE_Kind_7}");
    assert_eq!(write(text, &schema, &value, true).unwrap(), [0x08, 0x07]);
}

#[test]
fn proto_text_is_generated_from_connect_schema() {
    let line = SchemaBuilder::new_struct().name("com.y.Line").field("sku", schema::STRING.clone()).build();
    let other = SchemaBuilder::new_struct().name("com.z.Line").field("sku", schema::BYTES.clone()).build();
    let kind = SchemaBuilder::new(SchemaType::String).parameter(names::ENUM, "Kind");
    let kind = kind.parameter(format!("{}.B", names::ENUM), "1").parameter(format!("{}.A", names::ENUM), "0").build();
    let order = SchemaBuilder::new_struct()
        .name("com.x.Order")
        .field("id", schema::INT64.clone())
        .field("small", schema::INT8.clone())
        .field("note", schema::OPTIONAL_STRING.clone())
        .field("price", logical::decimal(2).parameter(names::DECIMAL_PRECISION, "9").build())
        .field("at", logical::timestamp().optional().build())
        .field("line", line.clone())
        .field("lines", SchemaBuilder::array(line).build())
        .field("other", other)
        .field("counts", SchemaBuilder::map(schema::STRING.clone(), schema::OPTIONAL_INT64.clone()).build())
        .field("kind", kind)
        .build();
    let expected = r#"syntax = "proto3";
package com.x;

import "confluent/meta.proto";
import "confluent/type/decimal.proto";
import "google/protobuf/timestamp.proto";

message Order {
  int64 id = 1;
  int32 small = 2 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int8" }] }];
  string note = 3;
  confluent.type.Decimal price = 4 [(confluent.field_meta) = { params: [{ key: "precision", value: "9" }, { key: "scale", value: "2" }] }];
  google.protobuf.Timestamp at = 5;
  Line line = 6;
  repeated Line lines = 7;
  Line2 other = 8;
  repeated ConnectDefault1Entry counts = 9;
  Kind kind = 10;

  message Line {
    string sku = 1;
  }
  message Line2 {
    bytes sku = 1;
  }
  message ConnectDefault1Entry {
    string key = 1;
    int64 value = 2;
  }
  enum Kind {
    A = 0;
    B = 1;
  }
}
"#;
    assert_eq!(from_connect::schema_text(&order, &Options::default()).unwrap(), expected);
    let optionals =
        from_connect::schema_text(&order, &Options { optional_for_nullables: true, ..Options::default() }).unwrap();
    for line in
        ["  int64 id", "  optional string note", "  optional google.protobuf.Timestamp at", "    optional int64 value"]
    {
        assert!(optionals.contains(&format!("\n{line}")), "{optionals}");
    }
    let wrappers =
        from_connect::schema_text(&order, &Options { wrapper_for_nullables: true, ..Options::default() }).unwrap();
    assert!(
        wrappers.contains("\n  google.protobuf.StringValue note") && wrappers.contains("wrappers.proto"),
        "{wrappers}"
    );
}

/// A registry treats a message with a different scope or name as a different message.
#[test]
fn message_nesting_matches_java() {
    let place = SchemaBuilder::new_struct().name("com.y.place").field("city", schema::STRING.clone()).build();
    let person = SchemaBuilder::new_struct().name("com.y.Person").field("home", place.clone()).build();
    let tags = SchemaBuilder::array(schema::OPTIONAL_STRING.clone()).build();
    let order =
        SchemaBuilder::new_struct().name("Order").field("place", place).field("by", person).field("tags", tags).build();
    let expected = r#"syntax = "proto3";

import "google/protobuf/wrappers.proto";

message Order {
  placeMessage place = 1;
  Person by = 2;
  repeated google.protobuf.StringValue tags = 3;

  message placeMessage {
    string city = 1;
  }
  message Person {
    place home = 1;

    message place {
      string city = 1;
    }
  }
}
"#;
    assert_eq!(
        from_connect::schema_text(&order, &Options { wrapper_for_nullables: true, ..Options::default() }).unwrap(),
        expected
    );
}

#[test]
fn field_numbers_are_preserved() {
    let tagged = |number: &str| SchemaBuilder::new(SchemaType::Int32).parameter(names::TAG, number).build();
    let schema = SchemaBuilder::new_struct()
        .field("new", schema::INT32.clone())
        .field("a", tagged("18999"))
        .field("b", tagged("2"))
        .field("again", tagged("2"))
        .build();
    let text = from_connect::schema_text(&schema, &Options::default()).unwrap();
    for line in ["message ConnectDefault1 {", "new = 20000;", "a = 18999;", "b = 2;", "again = 20001;"] {
        assert!(text.contains(line), "{text}");
    }
}

#[test]
fn unsupported_schemas_are_rejected_with_a_reason() {
    let text = |schema: SchemaBuilder| from_connect::schema_text(&schema.build(), &Options::default());
    let field = |schema: &SchemaRef| SchemaBuilder::new_struct().field("a", schema.clone());
    let list = SchemaBuilder::array(schema::INT32.clone()).build();
    assert_fails(text(field(&SchemaBuilder::array(list.clone()).build())), "field 'a': an array contains arrays");
    assert_fails(text(field(&SchemaBuilder::new(SchemaType::Array(None)).build())), "no schema for its contents");
    assert_fails(text(SchemaBuilder::array(schema::INT32.clone())), "HoistField");
    assert_fails(text(SchemaBuilder::new_struct().name("my-topic.V")), "scrub.invalid.names");
    assert_fails(text(SchemaBuilder::new_struct().field("a-b", schema::INT32.clone())), "scrub.invalid.names");
    // A map may contain arrays.
    assert!(text(field(&SchemaBuilder::map(schema::STRING.clone(), list).build())).is_ok());

    for (text, expected_message) in [
        (r#"syntax = "proto3"; message M { x.Y inner = 1; }"#, "undefined type x.Y"),
        (r#"edition = "2023"; message M {}"#, "edition"),
        (r#"syntax = "proto3"; message M { int32 a = 0; }"#, "numbers must be between"),
        (r#"syntax = "proto3"; message M { int32 a 1; }"#, "expected '=', but found '1'"),
        (r#"syntax = "proto3"; message M { int32 a = 1;"#, "end of file"),
        (r#"syntax = "proto3"; /* "#, "end of file"),
        (r#"syntax = "proto3"; import "a"#, "string"),
        (r#"syntax = "proto3";"#, "does not define"),
        (&"message M { ".repeat(200), "recursion limit"),
        (&format!("message {} {{ {} }}", "M".repeat(100_000), "message N {} ".repeat(1000)), "type names"),
    ] {
        assert_fails(read(text, &Options::default(), &[]), expected_message);
    }
}

#[test]
fn map_entries_of_a_text_do_not_count_as_nested_messages() {
    let types = Types::new(r#"syntax = "proto3"; message M { map<string, N> a = 1; message N {} }"#, &[]).unwrap();

    assert_eq!(types.messages[types.message_at(&[0, 0]).unwrap()].name, "M.N");
}

#[test]
fn adjacent_string_literals_are_concatenated() {
    let text = r#"syntax = "pro" 'to3'; import "google/protobuf/" "timestamp.proto";
        message M { Kind kind = 1; google.protobuf.Timestamp at = 2; } enum Kind { A = 0; }"#;
    let value = read(text, &Options::default(), &[0x08, 7]).unwrap().1;
    assert_eq!(value.to_string(), "Struct{kind=UNKNOWN_ENUM_VALUE_Kind_7}", "the schema is parsed as proto3");
}

/// A schema must not be able to overflow the stack, which would abort the process.
#[test]
fn deepest_schemas_and_records_fit_in_task_runner_stack() {
    const STACK_BYTES: usize = 2 * 1024 * 1024;
    let check = || {
        // A generated schema declares its messages inside each other, which Protobuf limits to 31 levels.
        for (levels, can_generate) in [(MAX_DEPTH, false), (31, true)] {
            let link = |level: usize| format!("message M{level} {{ oneof one {{ M{} a = 1; }} }}", level + 1);
            let outer: String = (1..levels).map(link).collect();
            let text = format!(r#"syntax = "proto3"; {outer} message M{levels} {{ int32 a = 1; }}"#);
            let mut bytes = vec![0x08_u8, 1];
            for _ in 1..levels {
                let mut outer = Vec::new();
                WireValue::Bytes(bytes.into()).put_field(&mut outer, 1);
                bytes = outer;
            }

            let (schema, value) = read(&text, &Options::default(), &bytes).unwrap();
            assert_eq!(write(&text, &schema, &value, true).unwrap(), bytes);

            let generated = from_connect::schema_text(&schema, &Options::default());
            let written = generated.and_then(|generated| write(&generated, &schema, &value, true));
            assert_eq!(written.ok(), can_generate.then_some(bytes));
        }
    };
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(check).unwrap().join().unwrap();
}

#[test]
fn names_resolve_from_innermost_scope() {
    let root = r#"syntax = "proto3"; package a.b; import "other.proto";
        message M { Inner x = 1; c.Other y = 2; .a.c.Other z = 3; message Inner { Inner2 i = 1; } message Inner2 {} }
        message Inner { int32 wrong = 1; }"#;
    let other = r#"syntax = "proto3"; package a.c; message Other { int32 right = 1; }"#;
    let types = Types::new(root, &[("other.proto", other), ("other.proto", "this duplicate is never parsed")]).unwrap();
    let decoder =
        to_connect::record_decoder(&types, types.message_at(&[0]).unwrap(), None, &Options::default()).unwrap();
    let first_field = |name: &str| decoder.schema.field(name).unwrap().1.schema.fields()[0].name.to_string();
    assert_eq!([first_field("x"), first_field("y"), first_field("z")], ["i", "right", "right"]);
    assert_eq!(types.messages[types.message_at(&[0, 1]).unwrap()].name, "a.b.M.Inner2");
    assert_eq!(types.message_named("Inner2"), types.message_at(&[0, 1]).ok());
    assert_fails(types.message_at(&[7]), "[7]");
}

#[test]
fn field_meta_is_parsed_in_all_forms() {
    let text = r#"syntax = "proto3"; import "confluent/meta.proto"; import "confluent/type/decimal.proto";
        message M {
          int32 a = 1 [(confluent.field_meta) = { doc: "x", params: [ { value: "int8", key: "connect.type" } ] }];
          int32 b = 2 [(confluent.field_meta).params = { key: "connect.type" value: "int16" }, deprecated = false];
          confluent.type.Decimal c = 3 [(confluent.field_meta) = { params: { key: "precision", value: "5" }
                                                                    params: { key: "scale", value: "2" } }];
          // The format of the Go client.
          confluent.type.Decimal d = 4 [(confluent.field_meta) = { params:<key:"precision" value:"7" >
                                                                    params:<key:"scale" value:"3" >  }];
        }"#;
    let bytes = [0x08, 0x05, 0x10, 0x06, 0x1a, 0x05, 0x0a, 0x01, 0xfb, 0x18, 0x02];
    let (schema, value) = read(text, &Options::default(), &bytes).unwrap();
    let Value::Struct(data) = &value else { panic!("{value}") };
    assert_eq!(data.values(), [Value::Int8(5), Value::Int16(6), Decimal::new(-5, 2).into(), Value::Null]);
    for (position, expected) in [(2, ("2", "5")), (3, ("3", "7"))] {
        let decimal = schema.fields()[position].schema.parameters();
        assert_eq!((decimal["scale"].as_str(), decimal[names::DECIMAL_PRECISION].as_str()), expected);
    }
}

#[test]
fn dates_and_times_use_well_known_messages() {
    let schema = SchemaBuilder::new_struct()
        .field("at", logical::timestamp().build())
        .field("day", logical::date().build())
        .field("time", logical::time().build())
        .build();
    let text = from_connect::schema_text(&schema, &Options::default()).unwrap();
    let value = |at, day, time| -> Value {
        let values = vec![Value::Timestamp(at), Value::Date(day), Value::Time(time)];
        Struct::from_values(schema.clone(), values).unwrap().into()
    };
    // One millisecond before 1970 is second -1 plus 999 ms. The date is 29 February 2000, and the time is 01:02:03.004.
    let bytes = write(&text, &schema, &value(-1, 11_016, 3_723_004), true).unwrap();
    let timestamp = [
        0x0a_u8, 17, 0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01, 0x10, 0xc0, 0x8f, 0xae, 0xdc,
        0x03,
    ];
    let day = [0x12, 7, 0x08, 0xd0, 0x0f, 0x10, 2, 0x18, 29];
    let time = [0x1a, 11, 0x08, 1, 0x10, 2, 0x18, 3, 0x20, 0x80, 0x92, 0xf4, 0x01];
    assert_eq!(bytes, [&timestamp[..], &day, &time].concat());
    // As in Java, the end of the day wraps around to midnight.
    let end_of_day = write(&text, &schema, &value(0, 0, 86_400_000), true).unwrap();
    assert_eq!(end_of_day, write(&text, &schema, &value(0, 0, 0), true).unwrap());
    for (at, day, time) in [(-1, 11_016, 3_723_004), (0, 0, 0), (i64::MAX, -719_164, 86_399_999), (i64::MIN, -1, 1)] {
        let written = write(&text, &schema, &value(at, day, time), true).unwrap();
        assert_eq!(read(&text, &Options::default(), &written).unwrap().1.to_string(), value(at, day, time).to_string());
    }
    assert_fails(read(&text, &Options::default(), &[0x12, 0]), "a date is incomplete or invalid");
    // 30 February.
    assert_fails(
        read(&text, &Options::default(), &[0x12, 7, 0x08, 0xd0, 0x0f, 0x10, 2, 0x18, 30]),
        "a date is incomplete or invalid",
    );
}

/// Generates a random schema. `is_element` is set for array elements, which cannot be arrays, maps or null.
fn random_schema(rng: &mut fastrand::Rng, depth: usize, is_element: bool) -> SchemaRef {
    let plain = [
        SchemaType::Int8,
        SchemaType::Int16,
        SchemaType::Int32,
        SchemaType::Int64,
        SchemaType::Float32,
        SchemaType::Float64,
        SchemaType::Boolean,
        SchemaType::String,
        SchemaType::Bytes,
    ];
    // The first 13 cases have no nested schemas. Structs come next, and then arrays and maps.
    let case_count = match depth {
        0 => 13,
        _ if is_element => 14,
        _ => 17,
    };
    let builder = match rng.usize(..case_count) {
        0 => logical::decimal(rng.i32(0..5)),
        1 => logical::date(),
        2 => logical::time(),
        3 => logical::timestamp(),
        position @ 4..13 => SchemaBuilder::new(plain[position - 4].clone()),
        13 => {
            let fields = (0..rng.usize(..5)).map(|_| random_schema(rng, depth - 1, false)).collect::<Vec<SchemaRef>>();
            fields.into_iter().enumerate().fold(SchemaBuilder::new_struct(), |builder, (position, field)| {
                builder.field(format!("f{position}"), field)
            })
        }
        // Arrays and maps are never optional, because Protobuf cannot distinguish empty from null.
        14 => return SchemaBuilder::array(random_schema(rng, depth - 1, true)).build(),
        15 => return SchemaBuilder::map(schema::STRING.clone(), random_schema(rng, depth - 1, false)).build(),
        _ => return SchemaBuilder::map(schema::INT64.clone(), random_schema(rng, depth - 1, false)).build(),
    };
    if is_element || rng.bool() { builder.build() } else { builder.optional().build() }
}

#[test]
fn random_values_round_trip_and_corrupt_bytes_do_not_panic() {
    let options = Options { optional_for_nullables: true, ..Options::default() };
    for seed in 0..400 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let fields = (0..rng.usize(1..6)).map(|_| random_schema(&mut rng, 3, false)).collect::<Vec<SchemaRef>>();
        let root = fields.into_iter().enumerate();
        let schema =
            root.fold(SchemaBuilder::new_struct(), |root, (position, field)| root.field(format!("r{position}"), field));
        let schema = schema.name("com.x.R").build();
        let value = random_value(&mut rng, &schema);
        let round_trip = |schema: &SchemaRef, value: &Value| {
            let text = from_connect::schema_text(schema, &options).unwrap_or_else(|error| panic!("{seed}: {error}"));
            let bytes = write(&text, schema, value, true).unwrap_or_else(|error| panic!("{seed}: {error}: {text}"));
            let (schema, value) =
                read(&text, &options, &bytes).unwrap_or_else(|error| panic!("{seed}: {error}: {text}"));
            (text, bytes, schema, value)
        };
        let (text, bytes, schema, back) = round_trip(&schema, &value);
        assert_eq!(back.to_string(), value.to_string(), "{seed}: {text}");
        // The metadata that the first round trip adds to the schema must be stable.
        let (_, same_bytes, same_schema, same_value) = round_trip(&schema, &back);
        assert_eq!((same_bytes, same_schema, same_value), (bytes.clone(), schema, back), "{seed}: {text}");

        // Decoding corrupt input must finish quickly and must not panic.
        for _ in 0..20 {
            let mut broken = bytes[..rng.usize(..=bytes.len())].to_vec();
            if let Some(position) = broken.len().checked_sub(1).map(|last| rng.usize(..=last)) {
                broken[position] = rng.u8(..);
            }
            drop(read(&text, &options, &broken));
        }
    }
}

#[test]
fn absent_fields_are_limited() {
    let text =
        r#"syntax = "proto3"; message M { repeated N n = 1; } message N { int32 a = 1; int32 b = 2; int32 c = 3; }"#;
    let types = Types::new(text, &[]).unwrap();
    let decoder = to_connect::record_decoder(&types, 0, None, &Options::default()).unwrap();
    // One field of M, and three of each N.
    let with_budget = |elements: usize, fields_left: usize| {
        let bytes = WireValue::Bytes([0x0a_u8, 0].repeat(elements).into());
        decoder.root.value(&decoder.schema, bytes, &mut DecodeState { fields_left, ..DecodeState::default() })
    };
    assert!(with_budget(3, 10).is_ok());
    assert_fails(with_budget(4, 10), "fields");
}

#[test]
fn schema_is_fetched_once() {
    let registry = FakeRegistry::start();
    let mut converter = converter(&registry, &[]);
    let schema = SchemaBuilder::new_struct().field("a", schema::INT32.clone()).build();
    for number in 1..4 {
        let value = Struct::new(schema.clone()).with("a", number).unwrap().into();
        let bytes = converter.from_connect_data("t", &[], Some(&schema), &value).unwrap().unwrap();
        assert_eq!(bytes, [0, 0, 0, 0, 1, 0, 0x08, number as u8][..]);
        assert_eq!(converter.to_connect_data("t", &[], Some(&bytes)).unwrap().value.to_string(), value.to_string());
    }
    let expected = [
        "POST /subjects/t-value/versions",
        "GET /schemas/ids/1?subject=t-value",
        "POST /subjects/t-value?deleted=true",
    ];
    assert_eq!(registry.requests(), expected);
    // The second message, which the schema does not have.
    assert_fails(converter.to_connect_data("t", &[], Some(&Bytes::from_static(&[0, 0, 0, 0, 1, 2, 2]))), "[1]");
    assert_eq!(registry.requests().len(), expected.len());
    assert_fails(converter.from_connect_data("t", &[], None, &Value::Int32(1)), "schemaless");
    assert_eq!(converter.from_connect_data("t", &[], None, &Value::Null).unwrap(), None);
    assert_eq!(converter.from_connect_data("t", &[], Some(&schema), &Value::Null).unwrap(), None);
}

#[test]
fn primitive_records_round_trip() {
    let registry = FakeRegistry::start();
    let mut unwrapping = converter(&registry, &[]);
    for value in [Value::Int32(7), Value::Int64(0), Value::text("k"), Value::Boolean(true)] {
        let schema: &SchemaRef = match &value {
            Value::Int32(_) => &schema::INT32,
            Value::Int64(_) => &schema::INT64,
            Value::Boolean(_) => &schema::BOOLEAN,
            _ => &schema::STRING,
        };
        let bytes = unwrapping.from_connect_data("t", &[], Some(schema), &value).unwrap();
        assert_eq!(unwrapping.to_connect_data("t", &[], bytes.as_ref()).unwrap().value, value);
    }
    let text = registry.schema(1).unwrap();
    assert!(text.contains("package google.protobuf;") && text.contains("message Int32Value {"), "{text}");
    // The fifth message of the file.
    let bytes = unwrapping.from_connect_data("t", &[], Some(&schema::INT32), &Value::Int32(1)).unwrap();
    assert_eq!(bytes.as_deref(), Some(&[0, 0, 0, 0, 1, 2, 8, 0x08, 1][..]));
    let mut wrapping = converter(&registry, &[("wrapper.for.raw.primitives", "false")]);
    let data = wrapping.to_connect_data("t", &[], bytes.as_ref()).unwrap();
    assert_eq!(data.value.to_string(), "Struct{value=1}");
}

#[test]
fn external_schemas_support_references_and_multiple_messages() {
    let registry = FakeRegistry::start();
    registry.add("k", r#"syntax = "proto3"; package p; enum Kind { A = 0; B = 1; }"#, protobuf_type());
    let reference = Object::new().with("name", "kind.proto").with("subject", "k").with("version", 1);
    let text = r#"syntax = "proto3"; package p; import "kind.proto";
        message First {} message Second { message Deep { Kind kind = 1; string b = 2; int64 a = 3; } }"#;
    let id = registry.add("t-value", text, protobuf_type().with("references", vec![Json::Object(reference)]));
    // The first nested message of the second message.
    let bytes = Bytes::copy_from_slice(&[0, 0, 0, 0, id as u8, 4, 2, 0, 0x08, 1, 0x18, 5]);

    let latest = [("auto.register.schemas", "false"), ("use.latest.version", "true")];
    let mut converter = converter(&registry, &latest);
    let SchemaAndValue { value, .. } = converter.to_connect_data("t", &[], Some(&bytes)).unwrap();
    assert_eq!(value.to_string(), "Struct{kind=B,b=,a=5}");

    // The fields are in a different order, one has a different type, and one is not in the message.
    let data = SchemaBuilder::new_struct()
        .name("p.Second.Deep")
        .field("a", schema::INT32.clone())
        .field("more", schema::STRING.clone())
        .field("kind", schema::STRING.clone())
        .build();
    let values = vec![Value::Int32(5), Value::text("x"), Value::text("B")];
    let value = Struct::from_values(data.clone(), values).unwrap().into();
    assert_eq!(converter.from_connect_data("t", &[], Some(&data), &value).unwrap().unwrap(), bytes);

    let newer = text.replace("int64 a = 3;", "int64 renamed = 3;");
    let reference = Object::new().with("name", "kind.proto").with("subject", "k").with("version", 1);
    registry.add("t-value", &newer, protobuf_type().with("references", vec![Json::Object(reference)]));
    let mut converter = self::converter(&registry, &latest);
    let read = converter.to_connect_data("t", &[], Some(&bytes)).unwrap();
    assert_eq!(read.value.to_string(), "Struct{kind=B,b=,renamed=5}");
    assert_eq!(read.schema.and_then(|schema| schema.version()), Some(2));
}
