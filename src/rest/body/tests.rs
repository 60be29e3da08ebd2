//! Tests for reading and parsing REST request bodies, including the size limits and the error messages.

use super::*;

fn config(body: &str) -> BTreeMap<String, Option<String>> {
    connector_config(body.as_bytes()).unwrap().0
}

#[track_caller]
fn assert_rejected(body: impl AsRef<[u8]>, expected_text: &str) {
    let error = create_request(body.as_ref()).expect_err("should be rejected");
    assert_eq!(error.status, StatusCode::BAD_REQUEST);
    assert!(error.message.contains(expected_text), "{}", error.message);
}

#[test]
fn scalars_keep_their_spelling() {
    let config = config(
        r#"{"a": "x", "b": 1.50, "c": 1e3, "d": true, "e": null, "f": -0, "g": 123456789012345678901234567890,
            "h": "\u00fc\n\ud83e\udd80", "i": " 1 ", "": "", "a": "last"}"#,
    );
    let expected = [
        ("", Some("")),
        ("a", Some("last")),
        ("b", Some("1.50")),
        ("c", Some("1e3")),
        ("d", Some("true")),
        ("e", None),
        ("f", Some("-0")),
        ("g", Some("123456789012345678901234567890")),
        ("h", Some("\u{fc}\n\u{1f980}")),
        ("i", Some(" 1 ")),
    ];
    assert_eq!(config, expected.map(|(k, v)| (k.to_owned(), v.map(str::to_owned))).into());
}

#[test]
fn level_is_required_and_other_fields_are_ignored() {
    assert_eq!(level(br#"{"x": 1, "level": "warn"}"#).unwrap(), "warn");
    for body in ["{}", r#"{"level": null}"#, r#"{"Level": "warn"}"#] {
        let error = level(body.as_bytes()).unwrap_err();
        assert!(error.message.contains(r#"{"level": "DEBUG"}"#), "{}", error.message);
    }
}

#[test]
fn create_request_has_three_fields() {
    let request = create_request(br#" {"initial_state":"paused","config":{},"name":" a "} "#).unwrap();
    assert_eq!(request.name.as_deref(), Some(" a "));
    assert_eq!(request.initial_state.as_deref(), Some("paused"));
    let request = create_request(br#"{"name":null,"config":{"a":1},"initial_state":null}"#).unwrap();
    assert_eq!((request.name, request.initial_state), (None, None));
    assert_eq!(create_request(br#"{"config":{}}"#).unwrap().name, None);
    assert_eq!(create_request(br#"{"name":4.20,"config":{}}"#).unwrap().name.as_deref(), Some("4.20"));
}

#[test]
fn errors_report_cause_and_position() {
    assert_rejected("", "the body is empty");
    assert_rejected(" \n", "the body is empty");
    assert_rejected("null", "invalid type: null");
    assert_rejected("[]", "is a JSON array");
    assert_rejected(r#"["a", {}]"#, "is a JSON array");
    assert_rejected("garbage", "not valid JSON: expected value at line 1 column 1");
    assert_rejected("{\"name\": \"a\", ", "EOF while parsing a value at line 1 column");
    assert_rejected("{\n \"name\": \"a\",\n}", "trailing comma at line 3 column 1");
    assert_rejected("{}", "missing field `config`");
    assert_rejected(r#"{"name":"a"}"#, "missing field `config`");
    assert_rejected(
        r#"{"name":"a","config":null}"#,
        "invalid type: null, expected an object that maps setting names to values at line 1",
    );
    assert_rejected(
        r#"{"name":"a","config":"x"}"#,
        "expected an object that maps setting names to values at line 1 column 24",
    );
    assert_rejected(r#"{"name":{},"config":{}}"#, "the setting \"name\" is an object");
    assert_rejected(
        r#"{"name":"a","config":{},"initial_state":1}"#,
        "invalid type: integer `1`, expected a string at line 1",
    );
    assert_rejected(r#"{"name":"a","config":{},"initialState":"PAUSED"}"#, "unknown field `initialState`");
    assert_rejected(r#"{"name":"a","config":{},"name":"b"}"#, "duplicate field `name`");
    assert_rejected(r#"{"name":"a","config":{}} x"#, "trailing characters at line 1 column 26");
    assert_rejected("{\"name\":\"a\",\n\"config\":{\"x\":{\"y\":1}}}", "the setting \"x\" is an object");
    assert_rejected("{\"name\":\"a\",\n\"config\":{\"x\":{\"y\":1}}}", "at line 2 column");
    assert_rejected(
        r#"{"name":"a","config":{"x":["a","b"]}}"#,
        "\"x\" is an array; write a list as a comma-separated string",
    );
    assert_rejected(r#"{"name":"a","config":{"x":"\ud800"}}"#, "the setting \"x\" cannot be read");
    assert_rejected(r#"{"name":"a","config":{"x":01}}"#, "not valid JSON: invalid number at line 1");
    assert_rejected(r#"{"name":"a","config":{"x":NaN}}"#, "not valid JSON: expected value at line 1");
    assert_rejected("{\"name\":\"a\u{1}\",\"config\":{}}", "control character");
}

/// Scripts sometimes JSON-encode the configuration twice.
#[test]
fn double_encoded_config_is_rejected_without_echoing_it() {
    const CONFIG: &str = r#""{\"password\": \"hunter2\"}""#;
    for (body, expected_text) in
        [(CONFIG.to_owned(), "a JSON string"), (format!(r#"{{"name":"a","config":{CONFIG}}}"#), "a string")]
    {
        let error = create_request(body.as_bytes()).unwrap_err();
        assert!(error.message.contains(expected_text) && !error.message.contains("hunter2"), "{}", error.message);
    }
}

/// The bodies of POST and PUT are easy to confuse.
#[test]
fn errors_show_expected_format() {
    assert_rejected(
        r#"{"connector.class":"a"}"#,
        r#"shape, {"name": .., "config": {..}}: unknown field `connector.class`"#,
    );
    let post_body_in_put = connector_config(br#"{"name":"a","config":{"connector.class":"b"}}"#).unwrap_err();
    assert!(
        post_body_in_put.message.contains("the settings alone: the setting \"config\" is an object"),
        "{}",
        post_body_in_put.message
    );
}

#[test]
fn utf8_and_utf16_bodies_are_accepted() {
    const TEXT: &str = "{\"name\":\"a\",\"config\":{\"x\":\"\u{fc}\"}}";
    let with_bom = format!("\u{feff}{TEXT}");
    let utf16_le: Vec<u8> = with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let utf16_be: Vec<u8> = with_bom.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for body in [TEXT.as_bytes(), with_bom.as_bytes(), &utf16_le, &utf16_be] {
        assert_eq!(create_request(body).unwrap().config.0["x"].as_deref(), Some("\u{fc}"));
    }
    assert_rejected(b"{\n\"name\":\"\xff\"}", "not valid UTF-8 at line 2 column 9");
    assert_rejected(b"\xff\xfe{\0}", "malformed or truncated UTF-16");
    assert_rejected(b"\x1f\x8b\x08\0\0", "gzip");
}

#[test]
fn errors_hint_at_smart_quotes_and_backslashes() {
    assert_rejected("{\u{201c}name\u{201d}: \"a\"}", "typographic quotes");
    assert_rejected(r#"{"name": "a", "config": {"topics.regex": "a\.b"}}"#, r"write a backslash as \\");
}

#[test]
fn strimzi_resource_is_rejected_with_conversion_hint() {
    assert_rejected("apiVersion: kafka.strimzi.io/v1beta2\nkind: KafkaConnector\n", "spec.class as connector.class");
    assert_rejected(r#"{"kind":"KafkaConnector","spec":{}}"#, "the body is a Strimzi KafkaConnector resource");
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn deeply_nested_json_is_rejected_without_stack_overflow() {
    let depth = 400_000;
    assert_rejected("[".repeat(depth), "is a JSON array");
    assert_rejected(r#"{"config":"#.repeat(depth), "EOF while parsing");
    assert_rejected(format!(r#"{{"config":{{"x":{}}}}}"#, "[".repeat(depth)), "not valid JSON");
    assert_rejected(format!(r#"{{"config":{{"x":{}{}}}}}"#, "[".repeat(depth), "]".repeat(depth)), "is an array");
    assert_rejected(
        format!(r#"{{"name":{}{}}}"#, "[".repeat(depth), "]".repeat(depth)),
        "the setting \"name\" is an array",
    );
    assert_rejected(format!(r#"{{"other":{}{}}}"#, "[".repeat(depth), "]".repeat(depth)), "unknown field `other`");
}

/// Without a `Content-Length`, the client can send any amount of data.
#[tokio::test]
async fn chunked_body_is_size_limited() {
    let limits = Limits { body_bytes: 10, discarded_bytes: 100, ..Limits::default() };
    for (chunks, fits) in [(2, true), (3, false)] {
        let body = futures_util::stream::iter((0..chunks).map(|_| Ok::<_, warp::Error>(Bytes::from_static(b"12345"))));
        match read(body, &HeaderMap::new(), &limits, &BodyBudget::new(&limits)).await {
            Ok(body) => assert!(fits && body.len() == 10, "{body:?}"),
            Err(error) => assert!(!fits && error.status == StatusCode::PAYLOAD_TOO_LARGE, "{}", error.message),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn large_bodies_share_a_budget_and_small_ones_bypass_it() {
    let limits = Limits { body_budget: 1 << 20, ..Limits::default() };
    let budget = BodyBudget::new(&limits);
    let receive = async |length: usize| {
        let body = futures_util::stream::iter([Ok::<_, warp::Error>(Bytes::from(vec![b' '; length]))]);
        let headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, length.into())]);
        read(body, &headers, &limits, &budget).await.map_err(|error| error.status.as_u16())
    };
    let held = (receive(500_000).await.unwrap(), receive(500_000).await.unwrap());
    assert_eq!(receive(500_000).await.err(), Some(503));
    assert!(receive(SMALL_BODY_BYTES).await.is_ok());
    drop(held);
    assert!(receive(1 << 20).await.is_ok());
}

proptest::proptest! {
    #[test]
    fn arbitrary_body_does_not_panic(
        bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200),
        json in "[\\[\\]{}\":,a0-9.eE\\\\u-]{0,60}"
    ) {
        drop(create_request(&bytes));
        drop(create_request(json.as_bytes()));
        drop(connector_config(format!("{{\"a\":{json}}}").as_bytes()));
    }

    #[test]
    fn settings_round_trip(settings in proptest::collection::btree_map(".*", proptest::option::of(".*"), 0..8)) {
        let body = serde_json::to_vec(&settings).unwrap();
        proptest::prop_assert_eq!(connector_config(&body).unwrap().0, settings);
    }
}

#[test]
fn request_types_for_clients_are_accepted() {
    let (name, initial_state) = ("a".to_owned(), Some("PAUSED".to_owned()));
    let sent =
        connect_rest_model::CreateConnectorRequest { name, config: [("k".into(), "v".into())].into(), initial_state };
    let parsed = create_request(&serde_json::to_vec(&sent).unwrap()).unwrap();
    assert_eq!((parsed.name, parsed.initial_state), (Some(sent.name), sent.initial_state));
    assert_eq!(parsed.config.0, config(r#"{"k": "v"}"#));
    let sent = connect_rest_model::SetLoggerLevelRequest { level: "DEBUG".into() };
    assert_eq!(level(&serde_json::to_vec(&sent).unwrap()), Ok(sent.level));
}
