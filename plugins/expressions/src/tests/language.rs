//! Tests of operators and functions.

use cel::parser::PrattParser;

use super::*;
use crate::budget::Budget;
use crate::compile;
use crate::evaluate::Evaluator;
use crate::functions::library;
use crate::source::with_source;

const ORDER: &str = r#"{"n": 5, "x": 2.5, "s": "Grüße", "none": null, "l": [1, 2, 3], "m": {"a": {"b": 1}}}"#;

#[track_caller]
fn assert_true(record: &Record, conditions: &[&str]) {
    for condition in conditions {
        assert!(keeps(condition, record.clone()), "{condition}");
    }
}

#[test]
fn standard_expressions_have_the_results_of_the_cel_interpreter() {
    let context = cel::Context::default();
    for text in [
        "[1 + 2 * 3, -7 / 2, -7 % 2, -(3), 1.5 * 2.0, 1.0 / 0.0]",
        "[1 < 1.5, 2.0 >= 2, 1 == 1.0, 'a' < 'b', b'a' <= b'a', false < true, 1 != 'a', null == null, null == 0]",
        "[[1, 2] == [1, 2.0], [1] == [2], {'a': 1, 'b': 2} == {'b': 2, 'a': 1}, {'a': 1} == {'b': 1}, [] == {}]",
        "[2 in [1, 2], 3 in [1, 2], 'a' in {'a': 1}, 1 in {'a': 1}, has({'a': 1}.a), has({'a': 1}.b)]",
        "['a' + 'b', b'a' + b'b', [1] + [2], size('äb'), size([1]), size({}), [4, 5][1], {1: 'a'}[1]]",
        "[1 / 0 > 0 || true, 1 / 0 > 0 && false, true ? 1 : 1 / 0, false ? 1 : false ? 2 : 3, !false]",
        "[[1, 2].all(x, x > 1), [1, 2].exists(x, x > 1), [1, 2].exists_one(x, x > 0), [0, 1].exists(x, 1 / x == 1)]",
        "[[1, 2].map(x, x * 2), [1, 2].map(x, x > 1, -x), [1, 2].filter(x, x > 1), {'a': 1}.map(k, k)]",
        "[1, 2].map(x, [3].map(y, [x].map(x, x + y)))",
        "[{'a': 1}.?b.orValue(2), [1][?3].hasValue(), {'a': {'b': 1}}.?a.b.orValue(2), optional.of(1).orValue(2)]",
        "timestamp('2024-03-01T00:00:00+01:00') + duration('1h') - timestamp('2024-01-01T00:00:00Z')",
        "['abc'.contains('b'), 'abc'.startsWith('b'), 'abc'.endsWith('c'), 'abc'.matches('b+'), int(-2.7), string(1)]",
        "9223372036854775807 + 1",
        "1 / 0 > 0 || false",
        "[1][1]",
        "{'a': 1}.b",
        "{'a': 1, 'a': 2}",
        "1 < 'a'",
        "1 ? 2 : 3",
    ] {
        let tree = PrattParser::new().enable_optional_syntax(true).parse(text).unwrap();
        let expected = cel::Value::resolve_val(&tree, &context).map(|val| library::from_cel(val.as_ref()).unwrap());

        let node = with_source(text, None, compile::expression);
        let found = node.and_then(|node| Evaluator::new(&Record::default(), &Budget::default(), false).evaluate(&node));
        assert_eq!(format!("{:?}", found.ok()), format!("{:?}", expected.ok()), "{text}");
    }
}

#[test]
fn all_parts_of_a_record_are_visible() {
    assert_true(
        &change("c", None, Some("new")),
        &[
            "key.id == 7 && topic == 'orders' && partition == 2 && offset == 41",
            "timestamp == timestamp('2024-03-01T12:30:00Z')",
            "headers.origin == 'shop' && headers['trace-id'] == 't1' && headers.`trace-id` == b't1'",
            "headers == {'origin': 'shop', 'trace-id': b't1'} && 'origin' in headers && !has(headers.other)",
            "valueSchema.name == 'shop.Envelope' && 'op' in valueSchema.fields && valueSchema.type == 'STRUCT'",
            "keySchema == null && !has(keySchema.name) && valueSchema.version == null && size(valueSchema) == 5",
        ],
    );
    assert_true(&record_of(row("new")), &["valueSchema.version == 3 && valueSchema.parameters.table == 'orders'"]);
}

#[test]
fn missing_and_null_fields_need_an_explicit_choice() {
    assert_true(
        &record(ORDER),
        &[
            "!has(value.none) && 'none' in value && value.none == null && !has(value.other.deep) && has(value.m.a.b)",
            "value.?other == null && value.?none.deep.deeper == null && value.?m.a.b == 1 && value.?other[0] == null",
            "value.?other.orValue(3) == 3 && value.none.orValue(4) == 4 && value.l[?9].x == null",
        ],
    );

    for (filter, expected) in [
        ("value.m.b == 1", "filter: value.m has no field b; test for it with has()"),
        ("value.none.b == 1", "value.none is null, so it has no field b"),
        ("headers.other == 1", "headers has no field other"),
        ("has(value.s.b)", "use parseJson(value.s)"),
        ("value.none > 1", "cannot compare null_type and int; test for null first"),
        ("value.none.startsWith('a')", "startsWith cannot be applied to (null_type, string)"),
        ("value.n", "a condition must be true or false"),
    ] {
        assert_rejects("filter", filter, record(ORDER), expected);
    }
}

#[test]
fn numbers_of_different_types_mix_without_losing_digits() {
    assert_true(
        &record(ORDER),
        &[
            "value.n > value.x && value.n == 5.0 && value.n * value.x == 12.5",
            "value.n / 2 == 2 && value.n / 2.0 == 2.5",
            "9007199254740993 > 9007199254740992.0 && 9007199254740993 != 9007199254740992.0",
            "decimal('0.1') + 0.2 == decimal('0.30') && 1 < decimal('1.01') && decimal('1e2') in [100]",
            "decimal(1) < double('inf') && !(double('NaN') >= decimal(1))",
            "string(decimal('1.00') / 8) == '0.125' && string(decimal('7.5') % 2) == '1.5'",
            "string(divide(2, 3, 2)) == '0.67' && string(round(decimal('-2.345'), 2)) == '-2.35'",
            "round(2.675, 2) == 2.68",
            "int(decimal('-2.9')) == -2 && double(decimal('0.1')) == 0.1 && math.abs(-decimal('1.5')) == 1.5",
            "math.greatest(value.n, value.x) == 5 && math.least(1, 2) == 1 && math.floor(value.n) == 5",
            "math.ceil(value.x) == 3 && math.round(value.x) == 3 && math.bitAnd(6, 3) == 2 && math.sqrt(4) == 2",
        ],
    );
    assert_true(&record_of(SchemaAndValue::new(None, 0.1_f32)), &["value == 0.1"]);

    assert_rejects("filter", "9007199254740993 + value.x > 0", record(ORDER), "more digits than a double");
    assert_rejects("filter", "decimal(value.n) / 3 > 0", record(ORDER), "use divide(a, b, digits)");
    assert_rejects("filter", "decimal(value.n) % 0 > 0", record(ORDER), "division by zero");
}

#[test]
fn functions_work_on_strings_and_times() {
    assert_true(
        &record(ORDER),
        &[
            "value.s.upper() == 'GRÜSSE' && 'Ä'.lower() == 'ä'",
            "value.s.substring(1, 3) == 'rü' && size(value.s) == 5",
            "'b,a'.split(',').sort().join('-') == 'a-b' && ' a '.trim().replace('a', 'bc').reverse() == 'cb'",
            "'%s-%d'.format([value.s, value.n]) == 'Grüße-5' && value.s.indexOf('ß') == 3",
            r"'a12b'.extract('\\d+') == '12' && 'a=1'.extract('=(.)') == '1' && 'a'.extract('b') == null",
            r"'a1 b2'.replaceAll(r'(\w)(\d)', '$2_$1$$') == '1_a$ 2_b$'",
            "sha256('abc').startsWith('ba7816bf8f01') && base64.encode('a') == 'YQ==' && base64.decode('YQ==') == b'a'",
            r#"toJson(value.m) == '{"a":{"b":1}}' && parseJson(toJson(value)) == value"#,
            "string(parseJson('[18446744073709551617]')[0]) == '18446744073709551617'",
            "string(parseJson('0.12345678901234567891')) == '0.12345678901234567891' && parseJson('1e-400') > 0",
            "['0.10000000000000001', '0.30000000000000004', '0.0'].all(text, type(parseJson(text)) == double)",
            "type(value.n) == int && type(value.m) == map && type(timestamp) == 'timestamp'",
            "timestamp.formatTime('%Y-%m-%d') == '2024-03-01' && timestamp.getHours('Europe/Paris') == 13",
            "fromMillis(timestamp.toMillis()) == timestamp && now() - timestamp > duration('24h')",
            "string(timestamp.truncate(duration('24h'))) == '2024-03-01T00:00:00Z'",
        ],
    );
}

#[test]
fn errors_do_not_quote_data() {
    for function in ["int", "double", "bool", "decimal", "duration", "timestamp", "parseJson", "base64.decode"] {
        let filter = format!("dyn({function}(value)) == 1");
        let error = configured(&[("filter", &filter)]).apply(record(r#""12 secret""#)).unwrap_err();
        assert!(error.message().contains(function) && !error.message().contains("secret"), "{error}");
    }
}

#[test]
fn common_mistakes_fail_validation_with_a_remedy() {
    for (filter, remedy) in [
        (r#""value.id > 1""#, "of type string; remove the quotes"),
        ("1", "of type int; write a comparison"),
        ("value.id = 7", "compare with =="),
        ("value.id > 1 AND value.id < 9", "with && and ||"),
        ("value.status == \u{2018}paid\u{2019}", "straight quotes"),
        ("now() - timestamp < duration('1d')", "'24h'"),
    ] {
        assert_invalid("filter", filter, remedy);
    }

    let error = ExpressionPredicate::default().configure(&props([("condition", "'true'")])).unwrap_err();
    assert!(error.message().contains("remove the quotes"), "{error}");
}

#[test]
fn optional_selection_covers_the_calls_that_follow_it() {
    assert_true(
        &record(ORDER),
        &[
            "value.?none.lower().trim() == null && sha256(value.?other) == null && value.?s.upper() == 'GRÜSSE'",
            "value.?none.extract('a') == null && value.?none.split(',')[0].size().orValue(3) == 3",
            "value.?none.map(x, x).size() == null && parseJson(value.?none).a == null",
            "value.?none.substring(0, value.none.size()) == null",
            "!value.?none.startsWith('a') && !value.?none.exists(x, true)",
            "toJson(value.?none) == 'null' && type(value.?none) == null_type && !value.?none.hasValue()",
        ],
    );

    assert_rejects("filter", "value.?s.startsWith(value.?none)", record(ORDER), "test for null first");
    assert_rejects("filter", "value.none.lower() == ''", record(ORDER), "select the field with .?");
}

#[test]
fn functions_keep_the_digits_of_decimals() {
    assert_true(
        &record_of(row("new")),
        &[
            "'%d%% %.1f %f %s'.format([1, value.price, value.price, value.price]) == '1% 20.0 19.990000 19.99'",
            "'%.2f'.format([decimal('12345678901234567890.125')]) == '12345678901234567890.13'",
            "'%x %.1e'.format([decimal('255.0'), value.price]) == '%x %.1e'.format([255, 19.99])",
            "math.floor(value.price) == 19 && math.ceil(-value.price) == -19 && math.round(value.price) == 20",
            "math.ceil(decimal('9007199254740992.1')) == 9007199254740993",
            "math.sqrt(decimal('2.25')) == 1.5 && !math.isNaN(value.price) && math.bitAnd(decimal(6), 3) == 2",
            "[value.price, 3, 20.5].sort().reverse() == [20.5, 19.99, 3] && fromMillis(decimal(5)).toMillis() == 5",
            "toJson([decimal('1.234567890123456789'), decimal('1.50')]) == '[1.234567890123456789,1.5]'",
            "toJson({1: decimal('1e20')}) == '[[1,100000000000000000000]]'",
        ],
    );

    assert_rejects("filter", "math.bitOr(value.price, 1) == 1", record_of(row("new")), "applied to (decimal, int)");
}

#[test]
fn catch_covers_errors_but_not_tombstones_or_the_limit() {
    assert_true(
        &record(ORDER),
        &["int(value.s).catch(-1) == -1 && value.n.catch(1 / 0) == 5", "value.none.catch(1) == null"],
    );
    assert_eq!(apply("set", "value = parseJson(value).catch({})", record("null")), record("null"));
    assert_rejects("filter", "(decimal(value) > 0).catch(true)", record(r#""1e999999999""#), "exceeds the limit");
}

#[test]
fn merge_replaces_and_adds_entries() {
    assert_true(
        &record(ORDER),
        &[
            r#"toJson({'a': {'c': 1}, 'z': 1}.merge(value.m).merge({'b': null})) == '{"a":{"b":1},"z":1,"b":null}'"#,
            "value.m.merge(value.none) == value.m && value.?none.merge(value.m) == null",
        ],
    );

    assert_rejects("set", "value = value.merge(value.l)", record(ORDER), "merge cannot be applied to (map, list)");
}

#[test]
fn times_are_parsed_and_formatted_in_zones() {
    for (arguments, expected) in [
        ("'01.03.2024', '%d.%m.%Y'", "2024-03-01T00:00:00Z"),
        ("'2024-03-01 1 PM', '%F %I %p', '+05:30'", "2024-03-01T07:30:00Z"),
        ("'2024-03-01 12:00:00.5 -0100', '%F %T.%f %z', 'Asia/Tokyo'", "2024-03-01T13:00:00.5Z"),
        ("'2024-03-31 02:30', '%F %R', 'Europe/Berlin'", "2024-03-31T01:30:00Z"),
        ("'2024-10-27 02:30', '%F %R', 'Europe/Berlin'", "2024-10-27T00:30:00Z"),
        ("'60', '%s', 'Asia/Tokyo'", "1970-01-01T00:01:00Z"),
    ] {
        assert_true(&record(ORDER), &[&format!("parseTime({arguments}) == timestamp('{expected}')")]);
    }
    assert_true(&record(ORDER), &["timestamp.formatTime('%F %R %Z', 'Pacific/Auckland') == '2024-03-02 01:30 NZDT'"]);

    assert_rejects("set", "timestamp = value.parseTime('%F')", record(r#""2023-02-29""#), "not a time with this");
    assert_invalid("topic", "timestamp.formatTime('%F', 'Europe/Pari')", "unknown time zone");
    assert_invalid("set", "timestamp = value.parseTime('%F %Z')", "%Z is ambiguous");
}

/// The digests come from test case 2 in RFC 4231.
#[test]
fn hmac_takes_its_key_from_a_setting() {
    let filter =
        "value.hmacSha256().startsWith('5bdcc146bf60754e') && hmacSha512(value).startsWith('164b7a7bfcf819e2')";
    let mut transformation = configured(&[("filter", filter), ("hmac.secret", "Jefe")]);
    assert!(transformation.apply(record(r#""what do ya want for nothing?""#)).unwrap().is_some());
    assert!(!transformation.apply(record("1")).unwrap_err().message().contains("Jefe"));

    for (secret, expected) in [("", "needs a key"), ("${env:KEY}", "unresolved reference")] {
        let error = transformation.configure(&props([("filter", filter), ("hmac.secret", secret)])).unwrap_err();
        assert!(error.message().contains(expected), "{error}");
    }
    assert_invalid("set", "key = hmacSha256(key, 'Jefe')", "its key is the setting hmac.secret");
}
