//! Tests that properties declared in branches become fields, and that undeclared properties are reported. A branch is a
//! subschema that applies only to some records, such as `then` or an alternative of `oneOf`.

use super::*;
use crate::json_schema::names::ONE_OF_FIELD;

/// Returns the value as a string, and the paths of the dropped properties. In the string, `#0` and `#1` abbreviate the
/// field names of a union.
pub(super) fn read_record(schema: &str, json: &str) -> (String, Vec<String>) {
    let documents = Documents::new(schema.to_owned(), Vec::new()).unwrap();
    let mapped =
        to_connect::mapped_type(&documents, &Options::default()).unwrap_or_else(|error| panic!("{schema}: {error}"));
    let json = Json::read(&Bytes::copy_from_slice(json.as_bytes())).unwrap().unwrap();
    let (value, dropped) = mapped.read_record(&json).unwrap_or_else(|error| panic!("{schema}: {error}"));
    (value.to_string().replace(ONE_OF_FIELD, "#"), dropped.paths)
}

/// Returns an object schema with the integer property `id` and the given keywords.
fn with_id(keywords: &str) -> String {
    format!(r#"{{"properties":{{"id":{{"type":"integer"}}}},{keywords}}}"#)
}

/// Returns an object schema whose `oneOf` declares the property `x` with two different schemas.
fn two_branches(first: &str, second: &str) -> String {
    with_id(&format!(r#""oneOf":[{{"properties":{{"x":{first}}}}},{{"properties":{{"x":{second}}}}}]"#))
}

#[test]
fn properties_under_every_conditional_keyword_are_optional_fields() {
    for keywords in [
        r#""if":{},"then":X"#,
        r#""if":{},"else":X"#,
        r#""if":X,"then":{}"#,
        r#""dependentSchemas":{"id":X}"#,
        r#""dependencies":{"a":["b"],"id":X}"#,
        r#""allOf":[{"if":{},"then":{"if":{},"else":{"allOf":[X]}}}]"#,
        r#""oneOf":[{"anyOf":[{"oneOf":[{},X]},{}]},{}]"#,
        r#""oneOf":[{},{}],"anyOf":[{},X]"#,
        r##""if":{},"then":{"$ref":"#/$defs/x"},"$defs":{"x":X}"##,
    ] {
        let declaration = r#"{"properties":{"x":{"type":"string","default":"unused"}},"required":["x"]}"#;
        let schema = with_id(&keywords.replace('X', declaration));
        assert_eq!(read_record(&schema, r#"{"x":"a","id":1}"#), ("Struct{id=1,x=a}".to_owned(), vec![]), "{schema}");
        assert_eq!(read_record(&schema, r#"{"id":1}"#).0, "Struct{id=1}", "{schema}");
    }
}

#[test]
fn differing_declarations_are_merged() {
    let (a, b) = (r#"{"properties":{"a":{"type":"integer"}}}"#, r#"{"properties":{"b":{"type":"boolean"}}}"#);
    let array = |items: &str| format!(r#"{{"items":{items}}}"#);
    for (first, second, value, expected) in [
        (a, b, r#"{"b":true}"#, "Struct{b=true}"),
        (a, b, r#"{"a":2}"#, "Struct{a=2}"),
        (&array(a), &array(b), r#"[{"b":true},{"a":2}]"#, "[Struct{b=true}, Struct{a=2}]"),
        (a, r#"{"properties":{"a":{"type":"string"}}}"#, r#"{"a":"s"}"#, "Struct{a=Struct{#1=s}}"),
        (a, &format!(r#"{{"oneOf":[{b},{{"type":"string"}}]}}"#), r#"{"b":true}"#, "Struct{#0=Struct{b=true}}"),
        (r#"{"type":"integer"}"#, r#"{"type":"number"}"#, "1.5", "1.5"),
        (r#"{"type":"integer"}"#, r#"{"type":"string"}"#, r#""s""#, "Struct{#1=s}"),
        (r#"{"type":"integer"}"#, r#"{"minimum":1}"#, "2", "2"),
        ("false", r#"{"type":"integer"}"#, "2", "2"),
        (r#"{"type":"object"}"#, b, r#"{"b":true,"c":1}"#, "{b=true, c=1}"),
        (a, r##"{"$ref":"#"}"##, r#"{"id":2}"#, r#"Struct{#1={"id":2}}"#),
    ] {
        let read = read_record(&two_branches(first, second), &format!(r#"{{"id":1,"x":{value}}}"#));
        assert_eq!(read, (format!("Struct{{id=1,x={expected}}}"), vec![]), "{first} and {second}");
    }
    let schema = two_branches(r#"{"enum":["A"]}"#, r#"{"enum":["B"]}"#);
    let schema = read(&schema, r#"{"id":1,"x":"B"}"#, &Options::default()).unwrap().schema.unwrap();
    assert_eq!(from_connect::symbols(&schema.fields()[1].schema).unwrap(), ["A", "B"]);
}

#[test]
fn then_and_else_may_give_a_property_different_types() {
    let declare = |type_name: &str| format!(r#"{{"properties":{{"x":{{"type":"{type_name}"}}}}}}"#);
    let schema = with_id(&format!(r#""if":{{}},"then":{},"else":{}"#, declare("string"), declare("object")));
    assert_eq!(read_record(&schema, r#"{"id":1,"x":"s"}"#).0, "Struct{id=1,x=Struct{#0=s}}");
    assert_eq!(read_record(&schema, r#"{"id":1,"x":{"a":1}}"#).0, "Struct{id=1,x=Struct{#1={a=1}}}");
}

#[test]
fn union_member_accepts_null_for_nullable_enum() {
    let schema = r#"{"oneOf":[{"type":"string"},{"properties":{"a":{"anyOf":[{"enum":["A"]},{"type":"null"}]}}}]}"#;
    assert_eq!(read_record(schema, r#"{"a":null}"#).0, "Struct{#1=Struct{}}");
}

#[test]
fn branches_add_nested_properties_to_common_fields() {
    let (a, b) = (r#"{"properties":{"a":{"type":"integer"}}}"#, r#"{"properties":{"b":{"type":"integer"}}}"#);
    // `A` and `B` stand for these schemas, `V` for a value with both properties, and `S` for the resulting struct.
    for (schema, json, expected) in [
        (r#"{"properties":{"x":A},"if":{},"then":{"properties":{"x":B}}}"#, r#"{"x":V}"#, "Struct{x=S}"),
        (r#"{"items":A,"anyOf":[{"items":B},{}]}"#, "[V]", "[S]"),
        (r#"{"allOf":[{"items":A},{"items":B}]}"#, "[V]", "[S]"),
        (r#"{"additionalProperties":A,"if":{},"then":{"properties":{"k":B}}}"#, r#"{"k":V}"#, "{k=S}"),
        (r#"{"oneOf":[{"type":"string"},A],"if":{},"then":B}"#, "V", "Struct{#1=S}"),
        (r#"{"anyOf":[A,B]}"#, "V", "Struct{#2=S}"),
    ] {
        let read = read_record(&schema.replace('A', a).replace('B', b), &json.replace('V', r#"{"a":1,"b":2}"#));
        assert_eq!(read, (expected.replace("=S}", "=Struct{a=1,b=2}}").replace("[S]", "[Struct{a=1,b=2}]"), vec![]));
    }
    assert_eq!(read_record(&format!(r#"{{"anyOf":[{a},{b}]}}"#), r#"{"b":2}"#).0, "Struct{#1=Struct{b=2}}");
}

#[test]
fn branches_that_declare_nothing_new_change_no_schema() {
    let options = Options { generalized_sum_types: true, ..Options::default() };
    let schema_of =
        |text: &str| to_connect::mapped_type(&Documents::new(text.to_owned(), Vec::new()).unwrap(), &options);
    let x = r#"{"properties":{"a":{"type":["string","integer"]},"b":{"enum":["B"],"default":"B"}},"title":"X"}"#;
    for (plain, branched) in [
        (two_branches(x, "false"), two_branches(x, x)),
        (two_branches(x, "false"), two_branches(x, r#"{"minProperties":1}"#)),
        (
            with_id(r#""title":"T""#),
            with_id(r#""title":"T","if":{"properties":{"id":{"const":1}}},"then":{"$ref":"x"}"#),
        ),
        (r#"{"type":"object"}"#.to_owned(), format!(r#"{{"type":"object","if":{{}},"then":{x}}}"#)),
    ] {
        assert_eq!(schema_of(&plain).unwrap().schema, schema_of(&branched).unwrap().schema, "{branched}");
    }
}

#[test]
fn branch_never_makes_a_valid_record_unreadable() {
    let then = |x: &str| with_id(&format!(r#""if":false,"then":{{"properties":{{"x":{x}}}}}"#));
    let dropped = read_record(&then(r#"{"type":"string"}"#), r#"{"id":1,"x":5}"#);
    assert_eq!(dropped, ("Struct{id=1}".to_owned(), vec!["x".to_owned()]));
    assert_eq!(read_record(&then(r#"{"$ref":"missing.json"}"#), r#"{"id":1,"x":[5]}"#).0, "Struct{id=1,x=[5]}");
    let partial = then(r#"{"properties":{"a":{"type":"integer"},"b":{"type":"integer"}}}"#);
    assert_eq!(read_record(&partial, r#"{"id":1,"x":{"b":2}}"#).0, "Struct{id=1,x=Struct{b=2}}");
}

#[test]
fn union_prefers_member_that_drops_nothing() {
    let schema = r#"{"anyOf":[{"properties":{"a":{"type":"integer"}}},{"type":"object"}]}"#;
    assert_eq!(read_record(schema, r#"{"a":1}"#).0, "Struct{#0=Struct{a=1}}");
    assert_eq!(read_record(schema, r#"{"a":1,"b":2}"#), ("Struct{#1={a=1, b=2}}".to_owned(), vec![]));
}

#[test]
fn undeclared_properties_are_named_and_counted() {
    let schema = r#"{"properties":{"list":{"items":{"properties":{"a":{"type":"integer"}}}}},
        "patternProperties":{"^x-":{"type":"string"}}}"#;
    let json = r#"{"x-trace":"t","list":[{"a":1,"b":2}]}"#;
    assert_eq!(read_record(schema, json).1, ["x-trace", "list.b"]);

    let registry = FakeRegistry::start();
    let record = record(add(&registry, "t-value", schema), json);
    let mut converter = converter(&registry, &[]);
    let metrics = converter.plugin_metrics().unwrap();
    for expected in [0.0, 2.0, 4.0] {
        assert_eq!(metrics.read()[0].value, expected);
        converter.to_connect_data("t", &[], Some(&record)).unwrap();
    }
}

/// With a linear search for each property or reference, this test would take many minutes.
#[test]
fn wide_schemas_and_records_take_linear_time() {
    const COUNT: usize = 15_000;
    let join = |member: &dyn Fn(usize) -> String| (0..COUNT).map(member).collect::<Vec<_>>().join(",");
    let properties = join(&|n| format!(r##""p{n}":{{"$ref":"{}{n}"}}"##, ["#/definitions/d", "urn:d"][n % 2]));
    let definitions = join(&|n| format!(r#""d{n}":{{"$id":"urn:d{n}","type":"integer"}}"#));
    let schema = format!(r#"{{"properties":{{{properties}}},"definitions":{{{definitions}}}}}"#);
    let json = format!("{{{}}}", join(&|n| format!(r#""p{0}":{0}"#, COUNT - 1 - n)));
    let Value::Struct(data) = read(&schema, &json, &Options::default()).unwrap().value else { panic!("no struct") };
    assert!(data.values().iter().cloned().eq((0..COUNT as i64).map(Value::Int64)));
}
