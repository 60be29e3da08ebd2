//! Tests that the decoders neither panic nor use too much memory when given mutated samples, deeply nested input, and
//! small input that expands to large values.

use std::thread;

use connect_api::Bytes;
use connect_backend::embedded;
use connect_history::page_of_records;
use connect_postgres_cdc::connector::decode_key;
use connect_postgres_cdc::stream;
use connect_schema_registry::{avro, json_schema, protobuf};
use connect_storage::replays::ReplayProgress;
use connect_test_size::rounds;
use fastrand::Rng;

use super::{ALL, Decoder, files, samples};

/// The stack size of the test threads. It is large because deep nesting needs more stack in unoptimized builds.
/// Unbounded recursion still overflows this size.
const STACK_SIZE: usize = 16 << 20;
/// The number of seeds, as (quick run, full run).
const SEEDS: (usize, usize) = (4, 200);
const INPUTS_PER_SEED: usize = 100;
/// The maximum number of mutations per input.
const MUTATIONS_MAX: usize = 4;
/// The maximum length of a mutated range.
const MUTATED_BYTES_MAX: usize = 16;
/// How many times a mutation may repeat a range.
const REPEATED_MAX: usize = 40;
/// Bytes that are significant in some format, or are boundary values.
const SPECIAL: &[u8] = b"\0\x01\x7f\x80\xff\"\\{}[]():;,.=<>/*#-+eE019 \n\r\t";
/// Nesting depths just below the formats' limits.
const DEPTHS: [usize; 2] = [99, 999];
/// The total size of the opening bytes in an input that is nested far beyond those limits.
const EXCESSIVE_NESTING_BYTES: usize = 100_000;
/// Nesting templates: a prefix, the bytes that open a level, the innermost content and the bytes that close a level.
const NESTED: &[[&[u8]; 4]] = &[
    [b"", b"[", b"1", b"]"],
    [b"", b"{\"a\":", b"1", b"}"],
    [b"", b"{\"type\":\"array\",\"items\":", b"{\"type\":\"string\"}", b"}"],
    [b"", b"{\"type\":\"struct\",\"field\":\"a\",\"fields\":[", b"{\"type\":\"int8\",\"field\":\"a\"}", b"]}"],
    [b"", b"{\"allOf\":[", b"{}", b"]}"],
    [b"", b"message a { ", b"", b"} "],
    [b"message a { int32 a = 1 [default = \"", b"-", b"\"]; }\0\0", b""],
    [b"", b"-----BEGIN a-----", b"QUE=", b"-----END a-----"],
    // Java host format: an empty schema table and no schema, followed by nested one-element lists.
    [b"\0\0\0\0\xff\xff\xff\xff", b"\x0a\x01\0\0\0", b"\0", b""],
];

/// Prints the input if the decoder panics.
struct PrintInputOnPanic<'a>(&'a Decoder, &'a [u8]);

impl Drop for PrintInputOnPanic<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{} panicked on input b\"{}\"", self.0.name, self.1.escape_ascii());
        }
    }
}

fn check(decoder: &Decoder, input: &[u8]) {
    let _guard = PrintInputOnPanic(decoder, input);
    decoder.check(input);
}

/// Runs `run` for all decoders in parallel.
fn for_each_decoder(run: fn(&Decoder)) {
    let start = |decoder: &'static Decoder| {
        let thread = thread::Builder::new().name(decoder.name.to_owned()).stack_size(STACK_SIZE);
        thread.spawn(move || run(decoder)).expect("spawn a thread")
    };
    let threads: Vec<_> = ALL.iter().map(start).collect();
    let results = ALL.iter().zip(threads).map(|(decoder, thread)| (decoder.name, thread.join()));
    let failed: Vec<&str> = results.filter(|(_, result)| result.is_err()).map(|(name, _)| name).collect();
    assert!(failed.is_empty(), "failed decoders: {failed:?}");
}

/// Applies a few random mutations to an input.
fn mutate(random: &mut Rng, input: &mut Vec<u8>) {
    for _ in 0..random.usize(1..=MUTATIONS_MAX) {
        let at = random.usize(..=input.len());
        let end = (at + random.usize(1..=MUTATED_BYTES_MAX)).min(input.len());
        match random.u8(..8) {
            0 => input.truncate(at),
            1 => drop(input.drain(at..end)),
            2 => {
                let repeated = input[at..end].repeat(random.usize(1..=REPEATED_MAX));
                drop(input.splice(at..at, repeated));
            }
            // The first five special bytes are boundary values, which turn a numeric field into an extreme number.
            3 => input[at..end].fill(SPECIAL[random.usize(..5)]),
            4 => input.insert(at, SPECIAL[random.usize(..SPECIAL.len())]),
            5 => input[at..end].iter_mut().take(1).for_each(|byte| *byte = SPECIAL[random.usize(..SPECIAL.len())]),
            _ => input[at..end].iter_mut().take(1).for_each(|byte| *byte ^= 1 << random.u8(..8)),
        }
    }
}

#[test]
fn mutated_inputs_do_not_panic() {
    for_each_decoder(|decoder| {
        let samples = samples::for_decoder(decoder.name);
        for seed in 0..rounds(SEEDS) as u64 {
            let mut random = Rng::with_seed(seed);
            for _ in 0..INPUTS_PER_SEED {
                let mut input = samples[random.usize(..samples.len())].clone();
                mutate(&mut random, &mut input);
                check(decoder, &input);
            }
        }
    });
}

#[test]
#[ignore = "slow: runs in .ci/full"]
fn deep_nesting_is_bounded() {
    for_each_decoder(|decoder| {
        for &[before, open, inner, close] in NESTED {
            for depth in DEPTHS.into_iter().chain([EXCESSIVE_NESTING_BYTES / open.len()]) {
                decoder.check(&[before, &open.repeat(depth)[..], inner, &close.repeat(depth)].concat());
            }
        }
    });
}

/// The other tests would prove little if the samples were invalid.
#[test]
fn samples_are_valid() {
    for_each_decoder(|decoder| samples::for_decoder(decoder.name).iter().for_each(|input| check(decoder, input)));
    assert_eq!(stream::decode(&samples::for_decoder("changes")[0]).unwrap().len(), samples::CHANGES.len() + 1);
    type IsValid = fn(&[u8]) -> bool;
    let is_valid: [(&str, IsValid); 17] = [
        ("access_files", |input| {
            let entries = connect_config::settings_file::parse(input).unwrap().props;
            connect_access::Rules::parse(&entries).is_ok() || connect_access::Users::parse(&entries).is_ok()
        }),
        ("replay_progress", |input| ReplayProgress::decode(std::str::from_utf8(input).unwrap()).is_some()),
        ("history", |input| page_of_records(&mut input.split(|byte| *byte == b'\n'), 9).entries.len() == 5),
        ("java_frames", |input| connect_java_host::read_frame(Bytes::copy_from_slice(input)).is_ok()),
        ("program_batches", |input| {
            connect_program::protocol::Decoder::default().source_records(Bytes::copy_from_slice(input)).is_ok()
        }),
        ("changed_rows", |input| {
            let (column, text) = super::split_input(input);
            super::rows::records(std::str::from_utf8(column).unwrap(), &text).len() == 2
        }),
        ("blocks", |input| super::blocks(input) == 3),
        ("row_keys", |input| decode_key(std::str::from_utf8(input).unwrap()).is_some()),
        ("postgres_values", |input| connect_sql::decode_postgres(input).is_some()),
        ("sqlite_values", |input| !connect_sql::decode_sqlite(input).is_empty()),
        ("date_texts", |input| super::parse_date(input, "false").is_ok()),
        ("expressions", |input| super::expressions(input).is_ok()),
        ("stored_rows", |input| embedded::decode_row(&Bytes::copy_from_slice(input)) == Ok(2)),
        ("json_files", |input| files::json(input) == 2),
        ("csv_files", |input| files::csv(input) == 2),
        ("avro_files", |input| files::avro(input) == 2),
        ("parquet_files", |input| files::parquet(input) == 2),
    ];
    for (name, is_valid) in is_valid {
        for (index, input) in samples::for_decoder(name).iter().enumerate() {
            assert!(is_valid(input), "sample {index} of {name}");
        }
    }
    let headers = samples::for_decoder("config_headers");
    assert_eq!(super::fold_header(&headers[0]).last_version("b"), 3);
    assert!(super::fold_header(&headers[1]).replay("a").is_some());
    let order = samples::order();
    let (schema, record) = avro::encode(&order).unwrap();
    assert_eq!(avro::decode(&schema, record.into()).unwrap().value.to_string(), order.value.to_string());
    let (schema, record) = protobuf::encode(&order).unwrap();
    protobuf::decode(&schema, record.into()).unwrap();
    let (schema, record) = json_schema::encode(&order).unwrap();
    assert_eq!(json_schema::decode(&schema, &record.into()).unwrap().value.to_string(), order.value.to_string());
}

/// Decodes lists of objects that omit all fields of their schema. Reaching the limit takes about a second.
#[test]
#[ignore = "slow: runs in .ci/full"]
fn omitted_fields_use_bounded_memory() {
    const FIELDS: usize = 1_000;
    const OBJECTS: usize = 20_000;
    let list = |fields: fn(usize) -> String| (0..FIELDS).map(fields).collect::<Vec<String>>().join(",");
    let records = format!("[{}]", vec!["{}"; OBJECTS].join(","));
    let connect_schema = list(|at| format!(r#"{{"type":"int8","optional":true,"field":"f{at}"}}"#));
    let connect_schema = format!(r#"{{"type":"array","items":{{"type":"struct","fields":[{connect_schema}]}}}}"#);
    let json_schema_text = list(|at| format!(r#""f{at}":{{"type":["null","string"]}}"#));
    let json_schema_text =
        format!(r#"{{"type":"array","items":{{"type":"object","properties":{{{json_schema_text}}}}}}}"#);
    super::check("json_converter", format!(r#"{{"schema":{connect_schema},"payload":{records}}}"#).as_bytes());
    super::check("schema_content", format!("{connect_schema}\0{records}").as_bytes());
    super::check("json_schema", format!("{json_schema_text}\0{records}").as_bytes());
}

/// The history's index has a limit of 64 MiB, which counts estimates of its overhead.
#[test]
#[ignore = "slow: runs in .ci/full"]
fn large_history_uses_bounded_memory() {
    const PEAK_BYTES_MAX: usize = 80 << 20;
    // A year with a monthly change and a weekly event for 2,000 connectors, and one with short-lived connectors.
    for (connectors, records, settings) in [(2_000, 128_000, 30), (usize::MAX, 200_000, 1)] {
        let config: Vec<_> = (0..settings).map(|at| format!(r#""some.setting.{at}":"{}""#, "v".repeat(30))).collect();
        let config = config.join(",");
        let record = |time: usize| {
            let version =
                |time| format!(r#"{{"offset":1,"change":{{"version":1,"time":{time}}},"config":{{{config}}}}}"#);
            let fields = match time / 2_000 % 5 {
                0 => {
                    format!(r#""changed","before":{},"after":{}"#, version(time.saturating_sub(10_000)), version(time))
                }
                _ => r#""restarted","summary":"restarted task 0""#.to_owned(),
            };
            let connector = time % connectors;
            format!(r#"{{"id":1,"time":{time},"connector":"connector-{connector}","user":"ops","action":{fields}}}"#)
        };
        let records: Vec<_> = (0..records).map(record).collect();
        let read = || assert_eq!(page_of_records(&mut records.iter().map(String::as_bytes), 50).entries.len(), 50);
        let peak = super::memory::peak_bytes(read);
        println!("{} records: {} MiB", records.len(), peak >> 20);
        assert!(peak <= PEAK_BYTES_MAX, "{peak}");
    }
}

#[test]
fn every_decoder_has_a_fuzz_target() {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/Cargo.toml");
    let manifest = std::fs::read_to_string(manifest).unwrap();
    let has_target = |decoder: &Decoder| manifest.contains(&format!("name = \"{}\"\n", decoder.name));
    let missing: Vec<&str> = ALL.iter().filter(|decoder| !has_target(decoder)).map(|decoder| decoder.name).collect();
    assert!(missing.is_empty(), "fuzz/Cargo.toml has no target for {missing:?}");
}

/// Writes the seed corpus for `cargo fuzz` to the directory in `CONNECT_NODE_CORPUS`.
#[test]
#[ignore = "manual: writes the fuzzing corpus"]
fn write_corpus() {
    let dir = std::env::var_os("CONNECT_NODE_CORPUS").expect("CONNECT_NODE_CORPUS must name a directory");
    for Decoder { name, .. } in ALL {
        let dir = std::path::Path::new(&dir).join(name);
        std::fs::create_dir_all(&dir).unwrap();
        for (index, input) in samples::for_decoder(name).iter().enumerate() {
            std::fs::write(dir.join(format!("sample-{index}")), input).unwrap();
        }
    }
}
