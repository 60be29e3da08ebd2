//! Tests for the JSON Schema validator: differences between drafts, malformed schemas, references and limits.

use std::net::TcpListener;

use super::*;

const DRAFT_7: &str = r#""$schema":"http://json-schema.org/draft-07/schema#""#;
const DRAFT_2019: &str = r#""$schema":"https://json-schema.org/draft/2019-09/schema""#;
const DRAFT_2020: &str = r#""$schema":"https://json-schema.org/draft/2020-12/schema""#;

fn validator(schema: &str) -> Validator {
    let documents = Documents::new(schema.to_owned(), Vec::new()).unwrap();
    Validator::new(&documents).unwrap_or_else(|error| panic!("{schema}: {error}"))
}

fn validate(validator: &Validator, json: &str) -> Result<()> {
    validator.check(&Json::read(&Bytes::copy_from_slice(json.as_bytes())).unwrap().unwrap())
}

/// Asserts that a schema accepts each value in `valid` and rejects each value in `invalid`. `keywords` is the schema
/// without its braces, and the values are separated by spaces.
fn assert_validation(keywords: &str, valid: &str, invalid: &str) {
    let validator = validator(&format!("{{{keywords}}}"));
    for json in valid.split_whitespace() {
        validate(&validator, json).unwrap_or_else(|error| panic!("{keywords}: {json}: {error}"));
    }
    for json in invalid.split_whitespace() {
        assert!(validate(&validator, json).is_err(), "{keywords}: {json}");
    }
}

#[test]
fn newer_keywords_apply_in_their_drafts_only() {
    let closed = r#""anyOf":[{"properties":{"a":true}}],"unevaluatedProperties":false"#;
    let counted = r#""contains":{"const":1},"minContains":0,"maxContains":1"#;
    for draft in [DRAFT_2019, DRAFT_2020, r#""$schema":"https://example.com/custom""#] {
        assert_validation(&format!("{draft},{closed}"), r#"{"a":1}"#, r#"{"b":1}"#);
        assert_validation(&format!("{draft},{counted}"), "[] [2] [1]", "[1,1]");
    }
    for draft in [DRAFT_7, r#""title":"no draft""#] {
        assert_validation(&format!("{draft},{closed}"), r#"{"b":1}"#, "");
        assert_validation(&format!("{draft},{counted}"), "[1,1]", "[2]");
    }
}

#[test]
fn dynamic_references_use_the_outermost_anchor() {
    for (draft, anchor, reference) in [
        (DRAFT_2019, r#""$recursiveAnchor":true"#, r##""$recursiveRef":"#""##),
        (DRAFT_2020, r#""$dynamicAnchor":"list""#, r##""$dynamicRef":"#list""##),
    ] {
        let base = format!(r#"{{"$id":"urn:base",{anchor},"items":{{{reference}}}}}"#);
        let short = format!(r#"{draft},{anchor},"$ref":"urn:base","maxItems":1,"$defs":{{"base":{base}}}"#);
        assert_validation(&short, "[[1]]", "[[1,2]]");
    }
}

#[test]
fn malformed_schemas_still_validate() {
    for malformed in [
        r#""required":true,"title":5,"minLength":"1","enum":[],"items":"x","examples":{}"#,
        r##""$id":"#/properties/a b","required":["a","a"],"properties":{"a":null}"##,
        r#""$schema":"not a uri","definitions":{"unused":{"$ref":"missing.json","pattern":"("}}"#,
        r#""$schema":"http://json-schema.org/draft-04/schema#","exclusiveMinimum":0,"maxItems":2147483648000"#,
        r##""allOf":[{"$ref":"#/definitions/Map<a, b>"}],"definitions":{"Map<a, b>":{"type":["integer","integer"]}}"##,
    ] {
        assert_validation(&format!(r#"{malformed},"maximum":5"#), "5", "6");
    }
    assert_validation(&format!(r#"{DRAFT_7},"format":"email","contentMediaType":"application/json""#), r#""x""#, "");
    assert_validation(r#""pattern":"^(?>a+)\\h$""#, r#""aaf""#, r#""aax""#);
    assert_validation(r#""$ref":"http://json-schema.org/draft-07/schema#""#, r#"{"type":"null"}"#, r#"{"type":1}"#);
}

#[test]
fn numbers_are_compared_exactly() {
    assert_validation(
        r#""maximum":9007199254740992"#,
        "9007199254740992 -1e999",
        "9007199254740993 9007199254740993.0",
    );
    assert_validation(r#""maximum":18446744073709551614"#, "18446744073709551614", "18446744073709551615 1e999");
    assert_validation(r#""multipleOf":2"#, "9007199254740994", "9007199254740993");
    assert_validation(r#""multipleOf":0.01"#, "0.07 1234567890.12 12345678901234567890.12", "0.075");
    assert_validation(r#""uniqueItems":true"#, "[9007199254740992,9007199254740993]", "[1,1.0]");
    assert_validation(r#""type":"integer""#, "123456789012345678901234567890 1e2", "0.5");
}

#[test]
fn references_outside_the_registry_are_not_fetched() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "true").unwrap();
    for url in
        [format!("http://{}/a.json", listener.local_addr().unwrap()), format!("file://{}", file.path().display())]
    {
        let error = validate(&validator(&format!(r#"{{"$schema":"{url}","$ref":"{url}"}}"#)), "1").unwrap_err();
        assert!(error.message().contains(&url), "{error}");
    }
    assert!(listener.accept().is_err());
}

#[test]
fn messages_omit_undeclared_names() {
    let validator = validator(r#"{"properties":{"7":{"additionalProperties":{"required":["a"]}}}}"#);
    let error = validate(&validator, r#"{"7":{"secret":{}}}"#).unwrap_err();
    assert!(error.message().ends_with("field '7': an additional property: the field 'a' is missing"), "{error}");
}

#[test]
fn deep_records_and_long_chains_neither_overflow_the_stack_nor_hang() {
    let nested = |depth: usize, inner: &str| format!("{}{inner}{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
    let check = move || {
        // Every branch recurses, so a report of all failed branches would grow exponentially.
        let branch = r##"{"type":"object","properties":{"a":{"$ref":"#"}},"unevaluatedProperties":false}"##;
        let tree = validator(&format!(r#"{{{DRAFT_2020},"anyOf":[{branch},{branch},{{"type":"null"}}]}}"#));
        for depth in (1..60).chain([connect_json::MAX_DEPTH]) {
            validate(&tree, &nested(depth, "null")).unwrap();
            assert!(validate(&tree, &nested(depth, "1")).unwrap_err().message().contains("anyOf"));
        }
        // `N` in `link` stands for the address of the next definition.
        let chain = |length: usize, link: &str| {
            let link = |n: usize| format!(r#""d{n}":{}"#, link.replace('N', &format!("#/$defs/d{}", n + 1)));
            let links: Vec<String> = (0..length).map(link).collect();
            let last = format!(r##""d{length}":{{"properties":{{"a":{{"$ref":"#"}}}}}}"##);
            validator(&format!(r##"{{"$ref":"#/$defs/d0","$defs":{{{},{last}}}}}"##, links.join(",")))
        };
        let long = chain(100, r#"{"$ref":"N"}"#);
        validate(&long, &nested(50, "1")).unwrap();
        assert!(validate(&long, &nested(500, "1")).unwrap_err().message().contains("nested 500 levels"));
        assert!(validate(&chain(1000, r#"{"$ref":"N"}"#), "1").unwrap_err().message().contains("nested more than"));
        validate(&chain(2000, r#"{"properties":{"a":{"$ref":"N"}}}"#), &nested(999, "1")).unwrap();
        assert!(
            validate(&chain(40, r#"{"allOf":[{"$ref":"N"},{"$ref":"N"}],"type":"object"}"#), &nested(1, "1")).is_err()
        );
    };
    std::thread::Builder::new().stack_size(2 << 20).spawn(check).unwrap().join().unwrap();
}
