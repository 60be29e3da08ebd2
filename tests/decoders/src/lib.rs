//! Wraps every decoder in connect-node as a function that accepts arbitrary bytes. No decoder may panic or use more
//! memory than [`Decoder::check`] allows.
//!
//! The `fuzz` directory has a `cargo fuzz` target for each decoder. The tests in this crate feed them mutated copies of
//! valid input, and very deeply nested input.

mod files;
mod memory;
mod rows;
#[cfg(test)]
mod samples;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::path::Path;

use connect_access::secrets::{SecretRules, restore};
use connect_access::{AccessControl, Credentials, Role, Rules, Users};
use connect_api::testing::props;
use connect_api::{
    Bytes, Converter, HeaderConverter, PluginKind, Record, SchemaAndValue, TimestampType, Transformation, Value,
};
use connect_backend::{ConsumerRecord, Header, embedded};
use connect_change_events::block::{self, BlockDecoder};
use connect_config::client_settings::{ClientKind, client_settings};
use connect_config::connector_file::ConnectorFile;
use connect_config::{properties, settings_file};
use connect_converters::json::{JsonConverter, SCHEMA_CONTENT_CONFIG, SCHEMAS_ENABLE_CONFIG, STRICT_CONFIG};
use connect_converters::simple_header::{self, SimpleHeaderConverter};
use connect_database_url::{DatabaseUrl, DriverOptions, environment};
use connect_gossip::{GossipKeys, TestEndpoint};
use connect_json::{Json, NameCache, Parser};
use connect_mirror::formats::{Checkpoint, CheckpointDetails, OffsetSync, SyncDetails};
use connect_postgres_cdc::connector::decode_key;
use connect_postgres_cdc::stream;
use connect_schema_registry::{avro, json_schema, protobuf};
use connect_storage::ClusterState;
use connect_storage::change::Change;
use connect_storage::config_records::{ConfigRecord, RestartRequest, TargetState};
use connect_storage::delegated_writes::DelegatedWrites;
use connect_storage::fold::fold;
use connect_storage::offset_file;
use connect_storage::offset_records::{OffsetKey, canonical_bytes, decode_offset};
use connect_storage::records::RawConfig;
use connect_storage::replays::ReplayProgress;
use connect_storage::status_records::StatusTopicRecord;
use connect_transforms::timestamp_converter;

/// Bytes of memory that a decoder may use per input byte.
const BYTES_PER_INPUT_BYTE: usize = 256;
/// Fixed memory allowance for any input. It covers tables that are built once and a few elements per nesting level.
const BASE_ALLOWANCE: usize = 8 << 20;
/// Fixed memory allowance for decoders that use a schema. Small input can expand in two ways: a schema references a
/// type many times, or a record omits fields that the decoder then fills in. Each format limits both expansions.
const SCHEMA_ALLOWANCE: usize = 512 << 20;
/// Fixed memory allowance for text files. They can be compressed, so a small one can hold a row of the maximum size.
const FILE_ALLOWANCE: usize = 256 << 20;
/// Fixed memory allowance for expressions, whose step limit lets a short one build large values.
const EXPRESSION_ALLOWANCE: usize = 512 << 20;
/// Fixed memory allowance for record batches. They can be compressed, and decompression stops at 256 MiB.
const BATCH_ALLOWANCE: usize = 1 << 30;

/// A decoder and its memory allowance.
pub struct Decoder {
    /// The name of the decoder's fuzz target.
    pub name: &'static str,
    decode: fn(&[u8]),
    allowance: usize,
}

/// All decoders.
pub const ALL: &[Decoder] = &[
    Decoder { name: "json", decode: json, allowance: BASE_ALLOWANCE },
    Decoder { name: "json_converter", decode: json_converter, allowance: SCHEMA_ALLOWANCE },
    Decoder { name: "schema_content", decode: schema_content, allowance: SCHEMA_ALLOWANCE },
    Decoder { name: "headers", decode: headers, allowance: BASE_ALLOWANCE },
    Decoder { name: "avro", decode: avro, allowance: SCHEMA_ALLOWANCE },
    Decoder { name: "protobuf", decode: protobuf, allowance: SCHEMA_ALLOWANCE },
    Decoder { name: "json_schema", decode: json_schema, allowance: SCHEMA_ALLOWANCE },
    Decoder { name: "java_data", decode: java_data, allowance: BASE_ALLOWANCE },
    Decoder { name: "java_frames", decode: java_frames, allowance: BASE_ALLOWANCE },
    Decoder { name: "program_batches", decode: program_batches, allowance: FILE_ALLOWANCE },
    Decoder { name: "topics", decode: topics, allowance: BASE_ALLOWANCE },
    Decoder { name: "config_headers", decode: config_headers, allowance: BASE_ALLOWANCE },
    Decoder { name: "replay_progress", decode: replay_progress, allowance: BASE_ALLOWANCE },
    Decoder { name: "history", decode: history, allowance: BASE_ALLOWANCE },
    Decoder { name: "offset_file", decode: offsets, allowance: BASE_ALLOWANCE },
    Decoder { name: "mirror_topics", decode: mirror_topics, allowance: BASE_ALLOWANCE },
    Decoder { name: "kafka_responses", decode: connect_mirror_batches::fuzzing::parse, allowance: BATCH_ALLOWANCE },
    Decoder { name: "gossip", decode: gossip, allowance: BASE_ALLOWANCE },
    Decoder { name: "properties", decode: settings, allowance: BASE_ALLOWANCE },
    Decoder { name: "pem", decode: pem, allowance: BASE_ALLOWANCE },
    Decoder { name: "key_stores", decode: key_stores, allowance: BASE_ALLOWANCE },
    Decoder { name: "jaas", decode: jaas, allowance: BASE_ALLOWANCE },
    Decoder { name: "database_urls", decode: database_urls, allowance: BASE_ALLOWANCE },
    Decoder { name: "access_files", decode: access_files, allowance: BASE_ALLOWANCE },
    Decoder { name: "secrets", decode: secrets, allowance: BASE_ALLOWANCE },
    Decoder { name: "changes", decode: changes, allowance: BASE_ALLOWANCE },
    Decoder { name: "changed_rows", decode: changed_rows, allowance: BASE_ALLOWANCE },
    Decoder { name: "blocks", decode: |block| _ = blocks(block), allowance: BASE_ALLOWANCE },
    Decoder { name: "row_keys", decode: row_keys, allowance: BASE_ALLOWANCE },
    Decoder { name: "postgres_values", decode: postgres_values, allowance: BASE_ALLOWANCE },
    Decoder { name: "sqlite_values", decode: sqlite_values, allowance: BASE_ALLOWANCE },
    Decoder { name: "date_texts", decode: date_texts, allowance: BASE_ALLOWANCE },
    Decoder { name: "expressions", decode: |text| _ = expressions(text), allowance: EXPRESSION_ALLOWANCE },
    Decoder { name: "stored_rows", decode: stored_rows, allowance: BASE_ALLOWANCE },
    Decoder { name: "json_files", decode: |file| _ = files::json(file), allowance: FILE_ALLOWANCE },
    Decoder { name: "csv_files", decode: |file| _ = files::csv(file), allowance: FILE_ALLOWANCE },
    Decoder { name: "avro_files", decode: |file| _ = files::avro(file), allowance: SCHEMA_ALLOWANCE },
    Decoder { name: "parquet_files", decode: |file| _ = files::parquet(file), allowance: SCHEMA_ALLOWANCE },
];

/// Runs [`Decoder::check`] on the named decoder.
pub fn check(name: &str, input: &[u8]) {
    let decoder = ALL.iter().find(|decoder| decoder.name == name);
    decoder.unwrap_or_else(|| panic!("unknown decoder {name}")).check(input);
}

impl Decoder {
    /// Decodes `input`. Panics if the decoder panics or uses too much memory.
    pub fn check(&self, input: &[u8]) {
        let (length, name) = (input.len(), self.name);
        let peak = memory::peak_bytes(|| (self.decode)(input));
        let limit = self.allowance + BYTES_PER_INPUT_BYTE * length;
        assert!(
            peak <= limit,
            "{name} used {peak} bytes for an input of {length} bytes, exceeding the limit of {limit}"
        );
    }
}

/// Splits an input at the first NUL byte, which cannot occur in a schema or key.
fn split_input(input: &[u8]) -> (&[u8], Bytes) {
    let end = input.iter().position(|byte| *byte == 0).unwrap_or(input.len());
    (&input[..end], Bytes::copy_from_slice(input.get(end + 1..).unwrap_or_default()))
}

fn json(input: &[u8]) {
    let input = Bytes::copy_from_slice(input);
    if let Ok(Some(json)) = Json::read(&input) {
        _ = json.to_bytes();
        drop(json.into_value());
    }
    _ = Parser::new(&input, None).into_fields();

    let mut names = NameCache::default();
    let mut parser = Parser::new(&input, Some(&mut names));
    parser.seek(input.len() / 2);
    _ = parser.value(1);
}

/// Decodes with embedded schemas, without schemas, and in strict mode.
fn json_converter(input: &[u8]) {
    let input = Bytes::copy_from_slice(input);
    let mut converter = JsonConverter::default();
    // The second call uses the cached schema.
    for _ in 0..2 {
        _ = converter.to_connect_data("topic", &[], Some(&input));
    }
    for setting in [(SCHEMAS_ENABLE_CONFIG, "false"), (STRICT_CONFIG, "true")] {
        Converter::configure(&mut converter, &props([setting]), false).expect("valid converter setting");
        _ = converter.to_connect_data("topic", &[], Some(&input));
    }
}

/// Input: the `schema.content` setting and a record.
fn schema_content(input: &[u8]) {
    let (schema, record) = split_input(input);
    let mut converter = JsonConverter::default();
    let settings = props([(SCHEMA_CONTENT_CONFIG, &*String::from_utf8_lossy(schema))]);
    if Converter::configure(&mut converter, &settings, false).is_ok() {
        _ = converter.to_connect_data("topic", &[], Some(&record));
    }
}

/// Decodes a header with type inference, in both lenient and strict mode.
fn headers(input: &[u8]) {
    let input = Bytes::copy_from_slice(input);
    let mut converter = SimpleHeaderConverter::default();
    for strict in ["false", "true"] {
        let settings = props([(simple_header::STRICT_CONFIG, strict)]);
        HeaderConverter::configure(&mut converter, &settings).expect("valid converter setting");
        _ = converter.to_connect_header("topic", "key", Some(&input));
    }
}

/// Input: a schema and a record without its schema ID.
fn avro(input: &[u8]) {
    let (schema, record) = split_input(input);
    _ = avro::decode(&String::from_utf8_lossy(schema), record);
}

/// Input: a schema, then the message indexes and the message bytes.
fn protobuf(input: &[u8]) {
    let (schema, record) = split_input(input);
    _ = protobuf::decode(&String::from_utf8_lossy(schema), record);
}

/// Input: a schema and a record without its schema ID.
fn json_schema(input: &[u8]) {
    let (schema, record) = split_input(input);
    _ = json_schema::decode(&String::from_utf8_lossy(schema), &record);
}

fn java_data(input: &[u8]) {
    _ = connect_java_host::decode(Bytes::copy_from_slice(input));
}

/// Input: a frame from the JVM, starting at its type byte.
fn java_frames(input: &[u8]) {
    _ = connect_java_host::read_frame(Bytes::copy_from_slice(input));
}

/// Input: the body of a frame from a plugin program. A few bytes can stand for a whole batch of equal records.
fn program_batches(input: &[u8]) {
    let records = connect_program::protocol::Decoder::default().source_records(Bytes::copy_from_slice(input));
    for mut record in records.unwrap_or_default() {
        _ = connect_program::protocol::conform_record(&mut record);
    }
}

/// Input: the key and value of a record in an internal topic.
fn topics(input: &[u8]) {
    let (key, value) = split_input(input);
    let key = Bytes::copy_from_slice(key);
    let record_offset = 0;
    _ = ConfigRecord::decode(record_offset, Some(&key), Some(&value));
    _ = StatusTopicRecord::decode(record_offset, Some(&key), Some(&value));
    _ = decode_offset(record_offset, &key, Some(&value));
    if let Ok(OffsetKey { partition: Some(partition), .. }) = OffsetKey::decode(record_offset, &key) {
        _ = canonical_bytes(&partition);
    }
}

/// Input: the name and the value of a header in the config topic.
fn config_headers(input: &[u8]) {
    drop(fold_header(input));
}

/// Folds one record of each kind that can have a header.
fn fold_header(input: &[u8]) -> ClusterState {
    let (name, value) = split_input(input);
    let header = (String::from_utf8_lossy(name).into_owned().into(), Some(value));
    let records = [
        ConfigRecord::Connector("a".into(), Some(RawConfig::new())),
        ConfigRecord::Connector("b".into(), None),
        ConfigRecord::TargetState("a".into(), Some(TargetState::Started)),
        ConfigRecord::Restart("a".into(), RestartRequest::default()),
        // The request for a delegated write.
        ConfigRecord::Member("w asks".into(), None),
    ];
    let records = records.map(|record| ConsumerRecord {
        partition_index: 0,
        offset: 0,
        timestamp: 0,
        timestamp_type: TimestampType::CreateTime,
        key: Some(record.key()),
        value: record.value(),
        headers: vec![Header::clone(&header)],
    });
    DelegatedWrites::default().observe(&records, tokio::time::Instant::now());
    let state = records.iter().fold(ClusterState::default(), |state, record| fold(state, record).0);
    for connector in ["a", "b"] {
        connect_history::next_change(&state, connector, &Change::default(), 0);
    }
    state
}

fn replay_progress(input: &[u8]) {
    _ = ReplayProgress::decode(&String::from_utf8_lossy(input));
}

/// Input: records of the history topic, one per line.
fn history(input: &[u8]) {
    connect_history::page_of_records(&mut input.split(|byte| *byte == b'\n'), 50);
}

fn offsets(input: &[u8]) {
    _ = offset_file::decode(Path::new("connect.offsets"), &Bytes::copy_from_slice(input));
}

/// The first byte is the length of the key, because keys contain NUL bytes.
fn mirror_topics(input: &[u8]) {
    if let Some((key, value)) = input.split_first().and_then(|(length, rest)| rest.split_at_checked((*length).into())) {
        _ = (OffsetSync::decode(key, value), Checkpoint::decode(key, value));
        _ = (SyncDetails::decode(value), CheckpointDetails::decode(value));
    }
}

/// Treats the input both as a raw datagram and as a message to encrypt (seal) and decrypt (open).
fn gossip(input: &[u8]) {
    thread_local! {
        static ENDPOINTS: RefCell<[TestEndpoint; 2]> = RefCell::new([gossip_endpoint(), gossip_endpoint()]);
    }
    ENDPOINTS.with_borrow_mut(|[sender, receiver]| {
        _ = receiver.open(input);
        for datagram in sender.seal(input) {
            let opened = receiver.open(&datagram);
            assert!(opened.is_none_or(|message| message == input), "the opened message differs from the sealed one");
        }
    });
}

fn gossip_endpoint() -> TestEndpoint {
    let keys = GossipKeys::from_secret("a secret that only tests have", "decoders");
    TestEndpoint::new("decoders", keys).expect("random bytes for the session")
}

/// Input: a worker or connector configuration file.
fn settings(input: &[u8]) {
    _ = properties::from_latin1(input);
    _ = properties::from_text(&String::from_utf8_lossy(input));
    _ = settings_file::parse(input);
    _ = ConnectorFile::parse(input);
}

fn pem(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let settings = props([("security.protocol", "SSL"), ("ssl.truststore.certificates", &*text)]);
    _ = client_settings(ClientKind::Admin, &settings);
}

/// Input: a JKS key store after its magic number. Without a store password the digest is not checked. PKCS12 is not
/// covered because OpenSSL parses it.
fn key_stores(input: &[u8]) {
    let store = [&b"\xfe\xed\xfe\xed"[..], input].concat();
    _ = connect_keystores::trusted(&store, "");
    _ = connect_keystores::identity(&store, "", "changeit");
}

/// The first line is a URL, and the rest is a password file.
fn database_urls(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (url, passwords) = text.split_once('\n').unwrap_or((&text, ""));

    _ = environment::complete(url, |_| Some("1".to_owned()), |path| Some(format!("/{path}")));

    if let Ok(url) = DatabaseUrl::parse(url) {
        _ = DriverOptions::new(&url);
        _ = environment::find_password(passwords, &url);
    }
}

fn jaas(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let login = [("security.protocol", "SASL_SSL"), ("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &*text)];
    _ = client_settings(ClientKind::Admin, &props(login));
}

/// Input: an access file or a users file.
fn access_files(input: &[u8]) {
    let Ok(file) = settings_file::parse(input) else { return };
    let control = AccessControl::default();
    control.set_users("users", Users::parse(&file.props).unwrap_or_default());
    control.set_rules(Rules::parse(&file.props).unwrap_or_default());
    _ = control.identify(&Credentials::Absent, Some("ann"), None).map(|caller| caller.can(Role::View, "shop-a"));
    for (name, value) in &file.props {
        let signs_in = |credentials| control.identify(&credentials, None, None).is_ok();
        let basic = |password: &str| Credentials::Basic { name: name.clone(), password: password.to_owned() };
        assert!(!signs_in(basic("")) && !signs_in(Credentials::Bearer(value.clone())), "{name} needs no secret");
        assert!(!value.contains("sha256:") || !signs_in(basic(value)), "the hash of {name} is a password");
    }
}

/// Input: the name and the value of a setting.
fn secrets(input: &[u8]) {
    let (name, value) = split_input(input);
    let (name, value, rules) = (String::from_utf8_lossy(name), String::from_utf8_lossy(&value), SecretRules::default());
    let masked = rules.mask_value(&name, &value);
    assert_eq!(restore(&masked, &value).as_deref(), Some(&*value), "the value does not round-trip");
    _ = restore(&format!("edited {masked}"), &value);
    _ = rules.is_placeholder(&name, &masked);
    _ = rules.texts(&props([(&*name, &*value)])).mask(&format!("{value:?}"));
}

/// Input: PostgreSQL's logical replication stream.
fn changes(input: &[u8]) {
    _ = stream::decode(input);
}

/// Input: a column definition and the text of a value in a change event.
fn changed_rows(input: &[u8]) {
    let (column, text) = split_input(input);
    _ = rows::records(&String::from_utf8_lossy(column), &text);
}

/// Input: a row key from the offset of an incremental snapshot.
fn row_keys(input: &[u8]) {
    if let Some(key) = decode_key(&String::from_utf8_lossy(input)) {
        assert_eq!(decode_key(&key).as_ref(), Some(&key), "the key does not round-trip");
    }
}

/// Input: a value from a PostgreSQL query result.
fn postgres_values(input: &[u8]) {
    _ = connect_sql::decode_postgres(input);
}

fn sqlite_values(input: &[u8]) {
    _ = connect_sql::decode_sqlite(input);
}

/// Input: a date pattern and a string to parse with it.
fn date_texts(input: &[u8]) {
    for strict in ["false", "true"] {
        _ = parse_date(input, strict);
    }
}

/// Compiles assignments and applies them to a record.
fn expressions(input: &[u8]) -> connect_api::Result<Option<Record>> {
    let mut transformation = connect_expressions::ExpressionTransformation::default();
    transformation.configure(&props([("set", &*String::from_utf8_lossy(input))]))?;

    let value = Value::from(vec![(Value::text("n"), Value::Int64(7)), (Value::text("s"), Value::text("ä,b"))]);
    transformation.apply(Record::new("t", SchemaAndValue::new(None, value)))
}

/// Parses a date with `TimestampConverter`. `strict` selects whether the string must match the pattern exactly.
fn parse_date(input: &[u8], strict: &str) -> connect_api::Result<Option<Record>> {
    let (pattern, text) = split_input(input);
    let [.., value_plugin] = timestamp_converter::PLUGINS else { panic!("expected a value transformation") };
    let PluginKind::Transformation(make) = value_plugin.kind else { panic!("expected a transformation plugin") };
    let mut converter = make();
    let pattern = String::from_utf8_lossy(pattern);
    converter.configure(&props([("format", &*pattern), ("target.type", "Timestamp"), ("strict", strict)]))?;
    let text = Value::text(String::from_utf8_lossy(&text).into_owned());
    converter.apply(Record::new("topic", SchemaAndValue::new(None, text)))
}

/// Input: an encoded batch of records (a *row*), as the embedded on-disk store keeps it.
fn stored_rows(input: &[u8]) {
    _ = embedded::decode_row(&Bytes::copy_from_slice(input));
}

/// Decodes a block and turns its rows into events. Returns their number.
fn blocks(input: &[u8]) -> usize {
    let bytes = Bytes::copy_from_slice(input);
    let Ok(decoded) = BlockDecoder::default().decode(&bytes) else { return 0 };
    let record = block::record("orders", bytes);

    (0..decoded.row_count()).filter(|index| decoded.to_event(&record, *index).is_ok()).count()
}
