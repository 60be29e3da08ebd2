//! Provides valid sample inputs for each decoder, produced by connect-node's own encoders where they exist.

#[path = "../../../sdk/rust/src/protocol/tests/samples.rs"]
mod program;

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::schema::{self, logical};
use connect_api::testing::props;
use connect_api::{
    Bytes, Converter, Decimal, FieldMap, HeaderConverter, SchemaAndValue, SchemaBuilder, SchemaRef, Struct, Value,
};
use connect_backend::{ProducerRecord, embedded};
use connect_change_events::block::{BlockWriter, Layout, RowHeader, SnapshotPart};
use connect_change_events::{Operation, Position, SourceTable};
use connect_cluster::{Incarnation, MemberState, NO_SET, Nonce, OwnershipFields};
use connect_converters::json::{JsonConverter, SCHEMAS_COMPRESS_CONFIG, SCHEMAS_ENABLE_CONFIG};
use connect_converters::simple_header::SimpleHeaderConverter;
use connect_file_formats::avro::{AvroCodec, AvroOptions};
use connect_file_formats::parquet::{Codec, ParquetFactory, WriterOptions};
use connect_file_formats::text::{self, CsvOptions, JsonOptions};
use connect_file_formats::{Compression, WriterFactory};
use connect_json::Json;
use connect_schema_registry::{avro, json_schema, protobuf};
use connect_storage::config_records::{Commit, ConfigRecord, Fingerprint, MemberRecord};
use connect_storage::offset_file;
use connect_storage::offset_records::{OffsetKey, encode_offset};
use connect_storage::records::RawConfig;
use connect_storage::status_records::{StatusRecord, StatusTopicRecord, UnitId, UnitState};

const PROPERTIES: &str = "# a connector\nname = orders\nfile: /tmp/a \\\n  b\ntopic=\\u00e4\n\
    ssl.keystore.key=-----BEGIN X-----\nQUE=\n-----END X-----\n";
const SPREADSHEET: &str = "\u{feff}Prices;;\r\nname;price;note\r\nTea;1,5;\"a\r\n\"\"b\"\"\"\r\n;;\r\nRice;2;\r\n";
const CONNECTOR: &str = r#"{"name":"orders","config":{"topic":"ä","tasks.max":1},"initial_state":"PAUSED"}"#;
const EXPRESSIONS: [&str; 3] = [
    "value.a.b: decimal(9, 2) = round(decimal(value.n) * 1.19, 2); // a comment\nkey = value.?m[0].orValue(-1) % 3",
    r#"key = value['s'].split(',').map(x, x.matches(r'\w') ? x.substring(1) + """\u00e4""" : toJson({x: b'1'}))"#,
    "key: struct<at: timestamp!, l: array<int8>> = {'at': fromMillis(value.n) + duration('1h'), 'l': [1, 0x7f]}",
];
const PEM: &str = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n\
    -----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nQUE=\n-----END RSA PRIVATE KEY-----\n";
const JAAS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required /* me */ username=\"me\" \
    password='a\\\"b\\101';";
const DATABASE_URLS: [&str; 4] = [
    "postgresql+psycopg2://app:p%40ß@a:1,[::1]/shop?sslrootcert=ca&options=-c+search_path=%22A%22,b\n*:*:shop:app:a\\:b",
    r"host=/sockets port = 1 dbname='my sh\'öp' user=a\ b sslmode=require",
    r#"mysql://db/shop?user=a@b&ssl={"rejectUnauthorized":true}&ssl-ca=${env:CA}&connect_timeout=3"#,
    "sqlite:///copy.db?synchronous=off",
];
const ACCESS_FILE: &str =
    "ops=admin+records\nann=edit shop-[a-z]*, view\ngroup.Data\\ Team=operate\nanonymous=monitor\n";
const USERS_FILE: &str = "ann=hunter2\nci=sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad\n";
/// Settings that hold secrets.
const SECRETS: &[(&str, &str)] = &[
    ("basic.auth.user.info", "${env:USER}:hünter2"),
    ("sasl.jaas.config", "Plain required username=\"${env:U}\" password=\"a\\\"b\";"),
    ("url", "jdbc:oracle:thin:ann/ä@db https://ann:p@ss@[::1]:80/a?sig=b&token=${file:/f:k}c"),
    ("url", "jdbc:sqlserver://db;password={ä}}b};secret='it''s'"),
    ("headers", "X-Api-Key: ä|{\"private_key\": \"a\\nb\"}"),
];
const REPLAY_REQUEST: &str = r#"{"v":1,"id":"1f","requested_ms":5,"queue":"q","queue_id":"0a","starts":{"0":2},
    "ends":{"0":9},"since":3,"topic":"t","records":7,"is_cancelled":false}"#;
const CONFIG_HEADERS: [(&str, &str); 4] = [
    ("change", r#"{"v":1,"version":3,"time":5,"user":"ops","apply_set":"s","applied_version":2,"restored_version":1}"#),
    ("replay", REPLAY_REQUEST),
    ("isolate-until", "1798434120000"),
    (
        "errand",
        r#"{"v":1,"number":7,"connector":"a","config":1,"target_state":null,"commit":null,
            "records_with_headers":[{"key":"connector-a","value":null,"headers":{"change":"{}"}}]}"#,
    ),
];
/// Records of the history topic. Clients see five entries: an outside change, a change, a failure, a version whose entry
/// was lost, and a deletion.
const HISTORY: [&str; 4] = [
    concat!(
        r#"{"v":1,"id":7,"time":20,"connector":"a","action":"changed","user":"ops","changed_secrets":["p"],"#,
        r#""before":{"offset":3,"change":{"version":2,"time":10,"outside":true},"config":{"x":"1"}},"#,
        r#""after":{"offset":9,"change":{"version":3,"time":20},"config":{"x":"2","p":"[hidden]"}}}"#
    ),
    r#"{"v":1,"id":8,"time":25,"connector":"a","action":"failed","task":0,"summary":"task 0 failed"}"#,
    concat!(
        r#"{"v":1,"id":9,"time":40,"connector":"a","action":"copy","#,
        r#""before":{"offset":12,"change":{"version":4,"time":30,"restored_version":2},"config":{"x":"1"}}}"#
    ),
    concat!(
        r#"{"v":1,"id":10,"time":40,"connector":"a","action":"copy","#,
        r#""deletion":{"offset":15,"change":{"version":4,"time":40}}}"#
    ),
];
/// Key stores created with keytool.
const KEY_STORES: [&[u8]; 2] = [
    include_bytes!("../../../crates/keystores/testdata/key.jks"),
    include_bytes!("../../../crates/keystores/testdata/trust.jks"),
];
/// pgoutput messages: a table definition and a transaction with every kind of operation on it.
pub const CHANGES: &[&[u8]] = &[
    b"R\0\0\0\x07public\0orders\0d\0\x02\x01id\0\0\0\0\x14\xff\xff\xff\xff\0note\0\0\0\0\x19\xff\xff\xff\xff",
    b"Y\0\x01\0\0public\0mood\0",
    b"B\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\0\x05\0\0\x03\0",
    b"O\0\0\0\0\0\0\x02\0north\0",
    b"I\0\0\0\x07N\0\x02t\0\0\0\x0242n",
    b"U\0\0\0\x07K\0\x02t\0\0\0\x0242nN\0\x02t\0\0\0\x0243u",
    b"D\0\0\0\x07O\0\x02t\0\0\0\x0243t\0\0\0\x02hi",
    b"T\0\0\0\x01\x02\0\0\0\x07",
    b"M\x01\0\0\0\0\0\0\x02\0audit\0\0\0\0\x02ok",
    b"C\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x02\x30\0\0\0\0\0\0\0\x05",
];
/// Row keys as stored in incremental snapshot offsets. The first is null. The second consists of a UUID, a string and a
/// null. The third was written by Java and has back references to classes and numbers.
const ROW_KEYS: &[&str] = &[
    "aced000570",
    "aced0005757200135b4c6a6176612e6c616e672e4f626a6563743b90ce589f1073296c0200007870000000037372000e\
     6a6176612e7574696c2e55554944bc9903f7986d852f0200024a000c6c65617374536967426974734a000b6d6f737453\
     6967426974737870a76500a0c91e6bf6f81d4fae7dec11d07400046120c3a970",
    "aced0005757200135b4c6a6176612e6c616e672e4f626a6563743b90ce589f1073296c02000078700000000473720011\
     6a6176612e6c616e672e496e746567657212e2a0a4f781873802000149000576616c7565787200106a6176612e6c616e\
     672e4e756d62657286ac951d0b94e08b0200007870000000057372000e6a6176612e6c616e672e4c6f6e673b8be490cc\
     8f23df0200014a000576616c75657871007e0003000000000000000571007e00047371007e00050000000000000006",
];

/// PostgreSQL columns, described as for `rows::records`, and their values in text format.
const ROWS: &[(&str, &str)] = &[
    ("1700 655366 numeric", "12.34"),
    ("1700 -1 numeric", "-0.5000"),
    ("790 -1 money", "-$1,234.50"),
    ("701 -1 float8", "-1.5e300"),
    ("1082 -1 date", "2024-02-29"),
    ("1083 3 time", "12:34:56.789"),
    ("1266 -1 timetz", "12:34:56+02"),
    ("1114 3 timestamp", "0044-03-15 12:34:56.789 BC"),
    ("1184 6 timestamptz", "2024-02-29 12:34:56.789012+02"),
    ("1186 -1 interval", "1 year 2 mons -3 days 04:05:06.789"),
    ("17 -1 bytea", "\\x00ff"),
    ("1562 12 varbit", "000100000101"),
    ("600 -1 point", "(1,2.5)"),
    ("718 -1 circle", "<(1,2),3>"),
    ("604 -1 polygon", "((0,0),(1,0),(0,1))"),
    ("90000 -1 hstore", "\"k\"=>\"v\\\"\", \"n\"=>NULL"),
    ("90000 -1 geometry", "0101000020e6100000000000000000f03f0000000000000040"),
    ("90000 -1 vector", "[1,2.5]"),
    ("90000 -1 sparsevec", "{1:0.5,3:2}/5"),
    ("1007 -1 _int4 23", "[0:2]={1,NULL,3}"),
    ("1009 -1 _text 25", "{a,\"b c\",\"x\\\"y\"}"),
];
/// Values in PostgreSQL's wire format, each prefixed with a type number.
const POSTGRES_VALUES: &[&[u8]] = &[
    b"\x00\x01",
    b"\x01\xff\xfb",
    b"\x02\0\x01\x11\x70",
    b"\x03\0\x20\0\0\0\0\0\x01",
    b"\x04\0\0\0\x2a",
    b"\x05\x3f\xc0\0\0",
    b"\x06\x3f\xf8\0\0\0\0\0\0",
    b"\x07\0\x02\0\0\0\0\0\x02\0\x0c\x0d\x48",
    b"\x08\0\x01\0\0\x40\0\0\0\x01\xf4",
    b"\x09\0\x01\0\0\0\0\0\0\x01\xf4",
    b"\x0atext",
    b"\x0b1",
    b"\x0c\0\xff",
    b"\x0dabcdefghijklmnop",
    b"\x0e\0\0\x22\x79",
    b"\x0f\0\0\0\x01\0\0\0\0",
    b"\x10\0\0\0\x01\0\0\0\0\xff\xff\xe3\xe0",
    b"\x11\0\x02\xb5\0\0\0\0\0",
    b"\x12\0\x02\xb5\0\0\0\0\0",
];
/// Values as SQLite stores them, each prefixed with a column type number.
const SQLITE_VALUES: &[&[u8]] = &[
    b"\x04text",
    b"\x02\0\0\0\0\0\0\0\x01",
    b"\x06-12.34",
    b"\x082024-02-29",
    b"\x0912:34:56.789",
    b"\x0a2024-02-29 12:34:56.789",
    b"\x0a2024-02-29T12:34:56.789Z",
    b"\x0a\x41\x42\xc5\x69\0\0\0\0",
];
/// Date patterns and matching strings.
const DATES: &[(&str, &str)] = &[
    ("yyyy-MM-dd'T'HH:mm:ss.SSSXXX", "2024-02-29T12:34:56.789+02:00"),
    ("EEE, d MMMM yy h:mm a z", "Thu, 29 February 24 1:05 PM CET"),
    ("GGYYYYwwu D F W k K Z", "AD2024092 60 5 5 24 0 +0100"),
];

/// Returns the samples for the named decoder.
pub fn for_decoder(name: &str) -> Vec<Vec<u8>> {
    let order = order();
    let with_schema = |(schema, record): (String, Vec<u8>)| joined(schema.as_bytes(), &record);
    match name {
        "json" | "json_converter" => vec![json(&order, true), json(&order, false), compressed_json(&order)],
        "schema_content" => vec![joined(&extract_schema(json(&order, true)), &json(&order, false))],
        "headers" => vec![header(&schemaless_value()), b"2024-02-29T01:02:03.004Z".to_vec()],
        "avro" => [&order, &SchemaAndValue::new(None, schemaless_value())]
            .map(|data| with_schema(avro::encode(data).unwrap()))
            .into(),
        "protobuf" => vec![with_schema(protobuf::encode(&order).unwrap())],
        "json_schema" => vec![with_schema(json_schema::encode(&order).unwrap())],
        "java_data" => {
            let all = [order.clone(), SchemaAndValue::new(None, schemaless_value()), order];
            vec![connect_java_host::encode(&all).unwrap().to_vec()]
        }
        "java_frames" => frames(),
        "program_batches" => {
            vec![connect_program::protocol::encode_source_records(&program::source_records()).unwrap()]
        }
        "topics" => topics(),
        "config_headers" => {
            CONFIG_HEADERS.iter().map(|(name, value)| joined(name.as_bytes(), value.as_bytes())).collect()
        }
        "replay_progress" => {
            let rest = r#""positions":{"0":8},"counts":{"written":3,"rejected":2,"duplicates":1},"outcome":"failed""#;
            vec![format!(r#"{{"request":{REPLAY_REQUEST},{rest},"reason":"r","updated_ms":6}}"#).into()]
        }
        "history" => vec![HISTORY.join("\n").into()],
        "offset_file" => {
            let (key, offset) = offset();
            let entries = BTreeMap::from([(key, offset.clone()), (Bytes::from_static(b"[]"), offset)]);
            vec![offset_file::encode(&entries)]
        }
        "mirror_topics" => vec![
            [&b"\x07\0\x01t\0\0\0\x02"[..], &[1; 16]].concat(),
            [&b"\x0a\0\x01g\0\x01t\0\0\0\x02\0\0"[..], &[1; 16], b"\0\x04note"].concat(),
            [&b"\0\x01\x08"[..], &[1; 40], &[2; 8]].concat(),
        ],
        "kafka_responses" => connect_mirror_batches::fuzzing::samples(),
        "gossip" => {
            [&b"hello"[..], &[7; 300]].into_iter().flat_map(|message| crate::gossip_endpoint().seal(message)).collect()
        }
        "properties" => [PROPERTIES, CONNECTOR].map(|text| text.as_bytes().to_vec()).into(),
        "pem" => vec![PEM.as_bytes().to_vec()],
        "key_stores" => KEY_STORES.iter().map(|store| store[4..].to_vec()).collect(),
        "jaas" => vec![JAAS.as_bytes().to_vec()],
        "database_urls" => DATABASE_URLS.map(|text| text.as_bytes().to_vec()).into(),
        "access_files" => [ACCESS_FILE, USERS_FILE].map(|text| text.as_bytes().to_vec()).into(),
        "secrets" => SECRETS.iter().map(|(name, value)| joined(name.as_bytes(), value.as_bytes())).collect(),
        "changes" => vec![changes()],
        "changed_rows" => ROWS.iter().map(|(column, text)| joined(column.as_bytes(), text.as_bytes())).collect(),
        "blocks" => [true, false].map(|has_key| block(has_key, &order)).into(),
        "row_keys" => ROW_KEYS.iter().map(|key| key.as_bytes().to_vec()).collect(),
        "postgres_values" => POSTGRES_VALUES.iter().map(|value| value.to_vec()).collect(),
        "sqlite_values" => SQLITE_VALUES.iter().map(|value| value.to_vec()).collect(),
        "date_texts" => DATES.iter().map(|(pattern, text)| joined(pattern.as_bytes(), text.as_bytes())).collect(),
        "expressions" => EXPRESSIONS.iter().map(|text| text.as_bytes().to_vec()).collect(),
        "stored_rows" => vec![row()],
        "json_files" => [Compression::None, Compression::GZIP, Compression::Snappy, Compression::ZSTD]
            .map(|compression| file(text::json_writers(JsonOptions { compression, ..JsonOptions::default() }), &order))
            .into(),
        "csv_files" => vec![file(text::csv_writers(CsvOptions::default()), &order), SPREADSHEET.into()],
        "avro_files" => ["null", "snappy"]
            .map(|name| AvroOptions { codec: AvroCodec::from_name(name).unwrap(), ..AvroOptions::default() })
            .map(|options| file(connect_file_formats::avro::writers(options), &order))
            .into(),
        "parquet_files" => ["none", "snappy"]
            .map(|name| WriterOptions { codec: Codec::from_name(name).unwrap(), ..WriterOptions::default() })
            .map(|options| file(Box::new(ParquetFactory::new(options)), &order))
            .into(),
        _ => panic!("the decoder {name} has no samples"),
    }
}

/// Returns a file that has `row` twice.
fn file(mut writers: Box<dyn WriterFactory>, row: &SchemaAndValue) -> Vec<u8> {
    let mut writer = writers.create();
    (0..2).for_each(|_| writer.write(row).unwrap());
    writer.finish().unwrap()
}

/// Joins the two parts of an input with a NUL byte.
fn joined(first: &[u8], second: &[u8]) -> Vec<u8> {
    [first, &[0], second].concat()
}

/// Returns a struct with fields of most types.
pub fn order() -> SchemaAndValue {
    let place = SchemaBuilder::new_struct().name("com.x.Place").optional();
    let place = place.field("city", schema::STRING.clone()).field("zip", schema::OPTIONAL_INT32.clone()).build();
    let bern = Struct::from_values(place.clone(), vec![Value::text("Bern"), Value::Null]).unwrap();
    let tags = SchemaBuilder::array(schema::STRING.clone()).build();
    let counts = SchemaBuilder::map(schema::STRING.clone(), schema::INT32.clone()).build();
    let fields: [(&str, SchemaRef, Value); 12] = [
        ("id", schema::INT64.clone(), Value::Int64(7)),
        ("small", schema::INT8.clone(), Value::Int8(-1)),
        ("weight", schema::FLOAT64.clone(), Value::Float64(0.5)),
        ("flag", schema::BOOLEAN.clone(), Value::Boolean(true)),
        ("note", schema::OPTIONAL_STRING.clone(), Value::text("ä \"b\"\n")),
        ("raw", schema::BYTES.clone(), Value::Bytes(Bytes::from_static(&[0, 255]))),
        ("price", logical::decimal(2).build(), Decimal::new(-129, 2).into()),
        ("day", logical::DATE_SCHEMA.clone(), Value::Date(20_000)),
        ("at", logical::TIMESTAMP_SCHEMA.clone(), Value::Timestamp(1_000)),
        ("tags", tags, vec![Value::text("x"), Value::text("y")].into()),
        ("counts", counts, vec![(Value::text("k"), Value::Int32(1))].into()),
        ("place", place, bern.into()),
    ];
    let builder = SchemaBuilder::new_struct().name("com.x.Order");
    let schema = fields.iter().fold(builder, |builder, (name, schema, _)| builder.field(*name, schema.clone())).build();
    let values = fields.into_iter().map(|(_, _, value)| value).collect();
    SchemaAndValue::new(schema.clone(), Struct::from_values(schema, values).unwrap())
}

/// Returns a schemaless value.
fn schemaless_value() -> Value {
    let list = vec![Value::text("a,b"), Value::Null, Value::Int64(-7), Value::Float64(0.5), Value::Boolean(true)];
    vec![(Value::text("list"), list.into()), (Value::text("more"), Value::text("1"))].into()
}

fn compressed_json(data: &SchemaAndValue) -> Vec<u8> {
    let mut converter = JsonConverter::default();
    Converter::configure(&mut converter, &props([(SCHEMAS_COMPRESS_CONFIG, "true")]), false).unwrap();

    converter.from_connect_data("topic", &[], data.schema.as_deref(), &data.value).unwrap().unwrap().to_vec()
}

fn json(data: &SchemaAndValue, has_schema: bool) -> Vec<u8> {
    let mut converter = JsonConverter::default();
    let settings = props([(SCHEMAS_ENABLE_CONFIG, if has_schema { "true" } else { "false" })]);
    Converter::configure(&mut converter, &settings, false).unwrap();
    converter.from_connect_data("topic", &[], data.schema.as_deref(), &data.value).unwrap().unwrap().to_vec()
}

fn extract_schema(envelope: Vec<u8>) -> Vec<u8> {
    let json = Json::read(&envelope.into()).unwrap().unwrap();
    json.as_object().and_then(|envelope| envelope.get("schema")).unwrap().to_bytes().unwrap().to_vec()
}

fn header(value: &Value) -> Vec<u8> {
    let value = SchemaAndValue::new(None, value.clone());
    SimpleHeaderConverter::default().from_connect_header("topic", "key", &value).unwrap().unwrap().to_vec()
}

/// Returns the key and value of a source offset.
fn offset() -> (Bytes, Bytes) {
    let partition = FieldMap::new().with("file", "/tmp/a").with("part", 3_i64);
    let offset = FieldMap::new().with("position", 1234_i64).with("done", Value::Null);
    (OffsetKey::encode("orders", Some(&partition)).unwrap(), encode_offset(&offset).unwrap())
}

fn topics() -> Vec<Vec<u8>> {
    let config = RawConfig::from([("topic".to_owned(), Some("a".to_owned())), ("tasks.max".to_owned(), None)]);
    let member = MemberRecord {
        state: MemberState::Draining,
        incarnation: Some(Incarnation(17)),
        gossip_address: "h:7946".to_owned(),
        settled: true,
        fence_ms: Some(2_000),
        lease_ms: Some(1_000),
        plugins: Some(Arc::new(["File".to_owned()].into())),
        node_version: "0.1.0".to_owned(),
        ..MemberRecord::for_tests(Nonce(0xfedc_ba98), "http://h:8083/")
    };
    let commit = Commit { tasks: 3, config: Some(Fingerprint(0xab)), predecessor_commit: Some(17) };
    let config_records = [
        ConfigRecord::Task("orders".to_owned(), 1, config.clone()),
        ConfigRecord::Connector("orders".to_owned(), Some(config)),
        ConfigRecord::Commit("orders".to_owned(), commit),
        ConfigRecord::Member("h:8083".to_owned(), Some(member)),
    ];
    let (incarnation, home) = (Incarnation(17), Some(0xfe));
    let ownership = OwnershipFields {
        incarnation,
        claim: 3,
        held: true,
        config_offset: 40,
        task_set: NO_SET,
        worker: 5,
        home_worker: home,
    };
    let status = StatusRecord {
        state: UnitState::Running,
        trace: None,
        worker_id: "h:8083".to_owned(),
        generation: 0,
        version: Some("1".to_owned()),
        ownership: Some(ownership),
        restart: None,
        stall: None,
        failure: None,
        skipped: None,
        runtime: None,
    };
    let status = StatusTopicRecord::Status(UnitId::Task("orders".to_owned(), 0), Some(status));
    let all = config_records.iter().map(|record| (record.key(), record.value().unwrap()));
    let all = all.chain([(status.key(), status.value().unwrap()), offset()]);
    all.map(|(key, value)| joined(&key, &value)).collect()
}

/// Returns a replication stream: each message with its LSN header, and a keepalive at the end.
fn changes() -> Vec<u8> {
    let frame = |tag: u8, body: &[u8]| [&[tag][..], &(4 + body.len() as u32).to_be_bytes(), body].concat();
    let messages = CHANGES.iter().map(|message| frame(b'd', &[&b"w"[..], &[1; 24], message].concat()));
    let keepalive = frame(b'd', &[&b"k"[..], &[1; 17]].concat());
    messages.chain([frame(b'S', b"a\0b\0"), keepalive]).flatten().collect()
}

/// Returns a block that reads, updates and deletes this row.
fn block(has_key: bool, row: &SchemaAndValue) -> Vec<u8> {
    let Value::Struct(row) = &row.value else { panic!("the row is not a struct") };
    let table = SourceTable { connector: "postgresql", database: "shop", schema: Some("public"), name: "orders" };
    let key = has_key.then(|| SchemaBuilder::new_struct().field("id", schema::STRING.clone()).build());

    let mut writer = BlockWriter::new(Arc::new(Layout::new(table, key, row.schema().clone())), 0);
    for (index, operation) in (0..).zip([Operation::Read, Operation::Update, Operation::Delete]) {
        let position = (operation != Operation::Read).then_some(Position { commit: 900, index, time: 7 });
        let has_before = !has_key && position.is_some();
        let header = RowHeader { operation, snapshot: SnapshotPart::None, position, has_before };

        let images = usize::from(has_before) + usize::from(operation != Operation::Delete);
        let omitted: &[usize] = if operation == Operation::Update { &[0] } else { &[] };

        let pushed = writer.push_row(&header, omitted, |cells| {
            if has_key {
                cells.push_text("a");
            }
            (0..images).flat_map(|_| row.values()).for_each(|value| cells.push(value));
            Ok(())
        });
        pushed.unwrap();
    }
    writer.finish().to_vec()
}

/// Returns a batch of two records, encoded as the embedded on-disk store keeps it.
fn row() -> Vec<u8> {
    let headers = vec![("h".into(), Some(Bytes::from_static(b"1"))), ("none".into(), None)];
    let record = |value| ProducerRecord::keyed("orders", "key", value);
    let first =
        ProducerRecord { headers, timestamp: Some(1_700_000_000_000), ..record(Some(Bytes::from_static(b"7"))) };
    embedded::encode_row(&[first, record(None)]).to_vec()
}

/// Returns frames from the JVM: a polled batch, task context requests, a failure, settings and converted records.
fn frames() -> Vec<Vec<u8>> {
    let int = |number: i32| number.to_le_bytes().to_vec();
    let long = |number: i64| number.to_le_bytes().to_vec();
    let text = |text: &str| [int(text.len() as i32), text.as_bytes().to_vec()].concat();
    let (one, none) = (int(1), int(-1));
    let partition = [one.clone(), text("file"), vec![1], text("a")].concat();
    let offset = [one.clone(), text("position"), vec![2], long(7)].concat();
    let header = [one.clone(), text("h"), text("1")].concat();
    let record = [text("orders"), none.clone(), long(-1), none.clone(), text("value"), header].concat();
    let topic_partition = [text("orders"), int(3)].concat();
    let batch = [&one, &partition, &offset, &one, &long(0), &int(0), &none, &record].map(|part| &part[..]).concat();
    let failure =
        [vec![2], text("a.Oops"), text("it is bad"), text("a.Oops: it is bad"), text("guess"), text("")].concat();
    let rewinds = [one.clone(), topic_partition.clone(), long(9)].concat();
    let requests = [vec![1], long(100), rewinds.clone(), one.clone(), topic_partition, int(0)].concat();
    let done = [vec![1], text("later"), requests.clone()].concat();
    // Committable offsets have the same encoding as rewinds.
    let committable = [requests, rewinds].concat();
    let settings = [one.clone(), one, text("a"), text("1")].concat();
    let converted = [&[1u8][..], &record, &[0, 2], &int(-3), &failure, &[0]].concat();
    // The type bytes are defined in `crates/java-host/src/wire.rs`.
    let kinds = [(70, batch), (80, done), (81, committable), (68, failure), (67, settings), (82, converted)];
    kinds.into_iter().map(|(kind, payload)| [vec![kind], payload].concat()).collect()
}
