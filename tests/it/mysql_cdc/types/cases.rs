//! Lists column types with edge cases and random values.

use std::iter::repeat_with;

use fastrand::Rng;

use crate::mysql_cdc::fixture::Shop;
use crate::support::mariadb::is_mysql;

pub const ROWS: usize = 48;

const BASE64: &str = r"REPLACE(TO_BASE64(@), '\n', '')";

pub struct Case {
    pub sql_type: String,
    /// An expression that computes an event's value from the column `@`.
    pub expected: String,
    /// An expression for each row. Later rows get the column's default.
    pub values: Vec<String>,
}

impl Case {
    /// `values` are separated by semicolons.
    fn new(sql_type: &str, expected: &str, values: &str) -> Case {
        let values = values.split(';').chain(["DEFAULT"]).map(str::to_owned).collect();
        Case { sql_type: sql_type.to_owned(), expected: expected.to_owned(), values }
    }

    fn random<T: ToString>(mut self, mut value: impl FnMut() -> T) -> Case {
        self.values.resize_with(ROWS, || value().to_string());
        self
    }
}

fn digits(rng: &mut Rng, count: usize, base: u32) -> String {
    repeat_with(|| rng.digit(base)).take(count).collect()
}

fn double(rng: &mut Rng, exponent_max: i32) -> String {
    let count = rng.usize(..18);
    format!("{}.{}1e{}", rng.i8(-9..10), digits(rng, count, 10), rng.i32(-exponent_max..=exponent_max))
}

/// Returns a binary literal of 16-bit groups, half of which are zero.
fn sparse_bytes(rng: &mut Rng, groups: usize) -> String {
    let group = || if rng.bool() { digits(rng, 4, 16) } else { "0000".to_owned() };
    format!("x'{}'", repeat_with(group).take(groups).collect::<String>())
}

fn list(count: usize, item: impl FnMut(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

pub fn numbers(rng: &mut Rng) -> Vec<Case> {
    // The server clamps values to the column's range.
    const LIMITS: &str = "0; 1; -1; 1e70; -1e70";

    let mut cases = vec![
        Case::new("year", "@ + 0", "0; 1901; 2000; 2155").random(|| rng.u16(1901..2156)),
        Case::new("boolean", "@", "0; 1; 2"),
        Case::new("int(5) zerofill", "@ + 0", LIMITS),
        Case::new("decimal(30,2) zerofill", "@", LIMITS),
        Case::new("float", "CAST(@ AS DOUBLE)", "52.520008; 1234567; 1e-45; 1e70").random(|| double(rng, 37)),
        Case::new("float(9,3) unsigned", "CAST(@ AS DOUBLE)", LIMITS).random(|| double(rng, 5)),
        Case::new("double", "@", "0; 0.1; 5e-324; 1.7e308").random(|| double(rng, 300)),
        Case::new("bit(1)", "ELT(@ + 1, 'false', 'true')", "0; 1"),
    ];

    for (name, bits) in [("tinyint", 8), ("smallint", 16), ("mediumint", 24), ("int", 32), ("bigint", 64)] {
        cases.push(Case::new(name, "@", LIMITS).random(|| rng.i64(..) >> (64 - bits)));
        cases.push(Case::new(&format!("{name} unsigned"), "@", LIMITS).random(|| rng.u64(..) >> (64 - bits)));
    }

    for (precision, scale) in [(1, 0), (4, 4), (9, 9), (10, 2), (18, 9), (19, 6), (20, 7), (65, 0), (65, 30)] {
        cases.push(Case::new(&format!("decimal({precision},{scale})"), "@", LIMITS).random(|| {
            let whole = rng.usize(..=precision - scale);
            format!("{}0{}.{}", if rng.bool() { "-" } else { "" }, digits(rng, whole, 10), digits(rng, scale, 10))
        }));
    }

    for bits in [2_u8, 8, 12, 33, 64] {
        let expected = format!("TO_BASE64(REVERSE(UNHEX(LPAD(HEX(@ + 0), {}, '0'))))", 2 * bits.div_ceil(8));
        cases.push(Case::new(&format!("bit({bits})"), &expected, "0; 1; ~0").random(|| rng.u64(..) >> (64 - bits)));
    }

    cases
}

pub fn times(rng: &mut Rng) -> Vec<Case> {
    const DATES: &str = "0; '0001-01-01'; '1582-10-10'; '1969-12-31 23:59:59.4'; '2024-02-29'; '9999-12-31 23:59:59.4'";
    const TIMES: &str = "0; '838:59:59'; '-838:59:59'; '-00:00:00.000001'; '-00:00:00.1'; '-00:00:01'; '24:00:00'";
    const INSTANTS: &str = "0; '1970-01-01 00:00:01'; '2000-02-29'; '2038-01-19 03:14:07.499999'";

    let after = |rng: &mut Rng, year: u16, years: u64| {
        format!("'{year:04}-01-02' + INTERVAL {} MICROSECOND", rng.u64(..years * 365 * 86_400_000_000))
    };
    let mut cases = vec![Case::new("date NOT NULL", "DATEDIFF(@, '1970-01-01')", DATES).random(|| after(rng, 1, 9999))];

    for precision in 0..=6 {
        let micros = "IF(@ < TIME'00:00:00', -1, 1)
            * ((HOUR(@) * 3600 + MINUTE(@) * 60 + SECOND(@)) * 1000000 + MICROSECOND(@))";
        let time = || format!("'{}:{}:{}.{}'", rng.i16(-838..838), rng.u8(..60), rng.u8(..60), digits(rng, 6, 10));
        cases.push(Case::new(&format!("time({precision})"), micros, TIMES).random(time));

        let units = format!("TIMESTAMPDIFF(MICROSECOND, '1970-01-01', @) DIV {}", if precision > 3 { 1 } else { 1000 });
        cases.push(Case::new(&format!("datetime({precision})"), &units, DATES).random(|| after(rng, 1, 9999)));

        let iso = "IF(YEAR(@) > 0, CONCAT(REPLACE(@, ' ', 'T'), 'Z'), NULL)";
        cases.push(Case::new(&format!("timestamp({precision}) NULL"), iso, INSTANTS).random(|| after(rng, 1970, 68)));
    }

    cases
}

pub fn strings(rng: &mut Rng) -> Vec<Case> {
    const TEXTS: &str = r"''; ' '; ' a  '; 'a\0'; 'a\t'; 'é€😀†'; _utf8mb4 x'efbbbf61'; REPEAT('é', 300)";
    const BYTES: &str = "''; x'00'; x'0100'; x'2020'; x'0120202020'; REPEAT(x'ff', 300)";
    const SHAPES: &str = "POINT(1.5, -2); ST_GeomFromText('POINT(1 2)', 3857)";

    let shape = "IF(@ IS NULL, NULL, JSON_OBJECT('wkb', TO_BASE64(ST_AsWKB(@)), 'srid', NULLIF(ST_SRID(@), 0)))";
    let labels = |count| list(count, |number| format!("'v{number}'"));
    let mut cases = vec![
        Case::new("point", shape, SHAPES),
        Case::new("geometry", shape, &format!("{SHAPES}; ST_GeomFromText('LINESTRING(0 0, 1 1)')")),
        Case::new(r"enum('a,b', 'it''s', '😀', 'é', '', 'x\\y', 'l\nm')", "@", "'none'; 1; 2; 3; 4; 5; 6; 7"),
        Case::new("enum('é', '€') CHARSET latin1", "@", "1; 2"),
        Case::new("enum('é', 'b') CHARSET binary", "@", "1; 2"),
        Case::new("set('', 'é', 'x😀') CHARSET utf16", "@", "0; 1; 2; 3; 6; 7"),
        Case::new(&format!("enum({})", labels(300)), "@", "255; 256; 300"),
        Case::new(&format!("set({})", labels(20)), "@", "0").random(|| rng.u32(..1 << 20)),
        Case::new(&format!("set({})", labels(64)), "@", "'v63'").random(|| rng.i64(0..)),
    ];

    let texts = "char(0) char(63) char(64) char(255) varchar(63) varchar(64) tinytext text mediumtext longtext";
    cases.extend(texts.split(' ').map(|name| Case::new(name, "@", TEXTS)));

    let no_pad =
        if is_mysql() { "utf8mb4 COLLATE utf8mb4_0900_bin" } else { "utf8mb4 COLLATE utf8mb4_uca1400_nopad_ai_ci" };
    for charset in ["latin1", "utf8mb3", "ucs2", "utf16", "utf16le", "utf32", "sjis", "ujis", no_pad] {
        cases.push(Case::new(&format!("char(6) CHARSET {charset}"), "@", TEXTS));
    }

    for name in "binary(5) binary(255) varbinary(255) varbinary(256) tinyblob blob mediumblob longblob".split(' ') {
        cases.push(Case::new(name, BASE64, BYTES).random(|| sparse_bytes(rng, 3)));
    }

    cases
}

pub fn server_specific(rng: &mut Rng, shop: &Shop) -> Vec<Case> {
    const DOCUMENTS: &str = r#"'null'; 'true'; '""'; '{}'; '[]'; '-1'; '{"b": [{"": false}], "é\\n": "😀", "aa": 1}';
        '[32767, -32768, 65535, -2147483648, 4294967295, -9223372036854775808, 18446744073709551615]';
        '[-0.0, 1.0, 1e14, 1e15, 1234567890123456.25, 1e22, 1e23, 1e-15, -1.2345678901234567e-15, 1e-16, 5e-324]';
        '"\\u0000\\u001f\\u007f\\b\\f\\r\\t\\"\\\\/"';
        JSON_OBJECT('a', JSON_ARRAY(REPEAT('x', 66000), -70000, CAST(70000 AS UNSIGNED), -1, NULL), 'b', 70000)"#;
    const OPAQUE: &str = "JSON_ARRAY(19.90, -0.05, 0.0, 123456789012345678901234567890, CAST(7 AS DECIMAL(30, 10)));
        JSON_ARRAY(DATE'2024-02-29', TIME'-838:00:01.5', TIMESTAMP'0001-01-01 01:02:03.000004');
        JSON_ARRAY(x'', x'ff', REPEAT(x'ff', 57), REPEAT(x'ff', 58)); CONCAT(REPEAT('[', 99), REPEAT(']', 99))";
    const ADDRESSES: &str = "'::'; '::1'; '::1.2.3.4'; '::ffff:1.2.0.0'; '1:2:3:4:5:6:7:8'";

    let doubles = || format!("JSON_ARRAY({})", list(20, |index| double(rng, if index < 15 { 25 } else { 300 })));
    let mut cases = vec![Case::new("json", "@", DOCUMENTS).random(doubles)];

    if is_mysql() {
        cases.push(Case::new("json NOT NULL", "@", OPAQUE));
    } else {
        let uuid = || format!("'{}{}0008{}00'", digits(rng, 12, 16), rng.u8(1..8), digits(rng, 13, 16));
        cases.push(Case::new("uuid", "@", "REPEAT('0', 32); REPEAT('f', 32)").random(uuid));
        cases.push(Case::new("inet4", "@", "'0.0.0.0'").random(|| sparse_bytes(rng, 2)));
        cases.push(Case::new("inet6", "@", ADDRESSES).random(|| sparse_bytes(rng, 8)));
        cases.push(Case::new("year(2)", "YEAR(@)", "0; 1901; 1980; 2155"));
    }

    if shop.try_run("SELECT TO_VECTOR('[1]')").is_ok() {
        cases.push(Case::new("vector(3)", "FROM_VECTOR(@)", "TO_VECTOR('[1.5, -2, 0]'); TO_VECTOR('[8]')"));
    }

    cases
}

pub fn indexed() -> Vec<Case> {
    vec![
        Case::new("text NOT NULL", "@", "'abc'; 'abd'"),
        Case::new("text", "@", "NULL; 'a'"),
        Case::new("text AS (CONCAT(c0, id)) VIRTUAL", "@", "DEFAULT"),
        Case::new("int AS (-id) STORED", "@", "DEFAULT"),
    ]
}

/// Returns a column for each character set, with every character that the server can convert to Unicode. For Unicode
/// and `gb18030`, that is the first plane and a sample of the others.
pub fn charsets(shop: &Shop) -> Vec<Case> {
    const PARTS: usize = 16;

    shop.run(&format!(
        "CREATE DATABASE codes; USE codes;
         CREATE TABLE bytes (n int); INSERT INTO bytes VALUES {};
         CREATE TABLE pairs AS SELECT a.n * 256 + b.n AS n FROM bytes a, bytes b;
         CREATE TABLE samples (charset varchar(32), part int, bytes mediumblob, PRIMARY KEY (charset, part))",
        list(256, |byte| format!("({byte})"))
    ));

    let case = |line: &str| {
        let (name, width) = line.split_once('\t').unwrap();
        let codes = match (name, width) {
            ("ucs2" | "utf8mb3", _) | (_, "4") => &format!(
                "SELECT n, CAST(CONVERT(CHAR(IF(n DIV 2048 = 27, n * 19, n) USING utf32) USING {name}) AS BINARY)
                 AS code FROM pairs"
            ),
            (_, "1") => "SELECT n, CHAR(n) AS code FROM bytes",
            (_, "2") => "SELECT n, CHAR(n) AS code FROM pairs",
            _ => "SELECT n, CHAR(n) AS code FROM pairs UNION ALL SELECT n, CHAR(143, n) FROM pairs",
        };

        let character = format!("CONVERT(code USING {name})");
        shop.run(&format!(
            "USE codes; SET sql_mode = '';
             INSERT INTO samples SELECT '{name}', n % {PARTS}, GROUP_CONCAT(code SEPARATOR '') FROM ({codes}) codes
             WHERE HEX({character}) = HEX(code) AND CHAR_LENGTH({character}) = 1
                 AND HEX(CONVERT({character} USING utf8mb4)) NOT IN ('', '3F', 'EFBFBD') GROUP BY 2"
        ));
        assert_eq!(
            shop.run(&format!("SELECT COUNT(*) FROM codes.samples WHERE charset = '{name}'")),
            PARTS.to_string()
        );

        let part = |part| format!("(SELECT bytes FROM codes.samples WHERE charset = '{name}' AND part = {part})");
        Case::new(&format!("mediumtext CHARSET {name}"), "@", &(0..PARTS).map(part).collect::<Vec<_>>().join(";"))
    };

    let charsets = shop.run("SELECT character_set_name, maxlen FROM information_schema.character_sets");
    charsets.lines().filter(|line| !line.starts_with("binary")).map(case).collect()
}
