//! Tests that connect-node reproduces the test vectors, which pair inputs with the results recorded from Kafka Connect
//! 4.3.0.
//!
//! `bin/test it --no-capture vectors` reads the directory in CONNECT_NODE_VECTORS, or tests/vectors, runs each file
//! with its runner, and prints the number of vectors per class and how many passed. A file without a runner fails the
//! test unless it is listed in tests/vectors/not-yet.txt. To add a runner, add a match arm to `runner`.
//!
//! tests/vectors/safe-defaults.txt lists the vectors that differ on purpose, and must match with an explicit setting.

pub mod converter;
mod counts;
pub mod notation;
mod references;
mod transformation;
mod validation;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use connect_backend::partitioner::{murmur2, partition_for_key};
use connect_node::config::connector_file::{ConnectorFile, InitialState};
use connect_node::config::properties;
use serde_json::Value as Json;

/// The settings with which converters and transformations behave as in Java.
pub const AS_IN_JAVA: [(&str, &str); 2] = [("strict", "false"), ("replace.null.with.default", "true")];

/// Checks one vector. The error describes the mismatch.
type Runner = fn(&Json) -> Result<(), String>;

/// Returns the runner for a file, given its path relative to the vector directory.
fn runner(file: &str) -> Option<Runner> {
    match file {
        "converters/Values.parseString.jsonl" => Some(converter::check_parse_string),
        _ if file.starts_with("converters/") => Some(converter::check),
        "partitioner.jsonl" => Some(check_partition),
        "validate/ConfigDef.parseType.json" => Some(validation::check_types),
        _ if file.starts_with("validate/") => Some(validation::check),
        _ if file.starts_with("smt/") => Some(transformation::check),
        "configvars.jsonl" => Some(references::check),
        "propertiesfile.jsonl" => Some(check_properties),
        "standalone-connector-files.jsonl" => Some(check_connector_file),
        _ => None,
    }
}

/// Checks a key's hash and partition against Java's `Utils.murmur2` and default partitioner.
fn check_partition(vector: &Json) -> Result<(), String> {
    let (key, expect) = (notation::bytes(&vector["key_b64"]).unwrap_or_default(), &vector["expect"]);
    check_equal(i64::from(murmur2(&key)), expect["murmur2"].as_i64(), "murmur2")?;
    for (count, partition) in expect["partition_for_count"].as_object().into_iter().flatten() {
        let partitions = count.parse().map_err(|error| format!("{count}: {error}"))?;
        check_equal(i64::from(partition_for_key(&key, partitions)), partition.as_i64(), count)?;
    }
    Ok(())
}

fn check_equal(actual: i64, expected: Option<i64>, what: &str) -> Result<(), String> {
    if Some(actual) == expected { Ok(()) } else { Err(format!("{what}: {actual}, expected {expected:?}")) }
}

/// Parses a properties file as UTF-8 if the vector was recorded with a Java `Reader`, and as Latin-1 otherwise.
fn check_properties(vector: &Json) -> Result<(), String> {
    let bytes = notation::bytes(&vector["bytes"]).unwrap_or_default();
    let result = match vector["mode"].as_str() {
        Some("reader") => properties::from_text(std::str::from_utf8(&bytes).map_err(|error| error.to_string())?),
        _ => properties::from_latin1(&bytes),
    };
    let is_match = match &result {
        Ok(props) => serde_json::to_value(props).is_ok_and(|props| props == vector["expect"]["properties"]),
        Err(_) => vector["expect"]["error"].is_string(),
    };
    if is_match { Ok(()) } else { Err(format!("got {result:?}")) }
}

/// Parses a connector file from the command line of a standalone worker.
fn check_connector_file(vector: &Json) -> Result<(), String> {
    let result = ConnectorFile::parse(vector["text"].as_str().unwrap_or_default().as_bytes());
    let expect = &vector["expect"];
    let is_match = match &result {
        Ok(ConnectorFile { name, config, initial_state, .. }) => {
            let initial_state = initial_state.map(|state| match state {
                InitialState::Running => "RUNNING",
                InitialState::Paused => "PAUSED",
                InitialState::Stopped => "STOPPED",
            });
            *expect == serde_json::json!({"name": name, "config": config, "initial_state": initial_state})
        }
        Err(_) => expect["error"].is_string(),
    };
    if is_match { Ok(()) } else { Err(format!("got {result:?}")) }
}

#[test]
fn all_vectors_match_recorded_results() {
    let default_directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors");
    let known_failures = read_known_failures(&default_directory.join("not-yet.txt"));
    let directory = std::env::var_os("CONNECT_NODE_VECTORS").map_or_else(|| default_directory.clone(), PathBuf::from);
    let mut differences = read_differences(&default_directory.join("safe-defaults.txt"));
    let mut report = Report::default();
    for file in vector_files(&directory) {
        run_file(&directory, &file, &known_failures, &mut differences, &mut report);
    }
    for (subject, count) in &report.ran {
        println!("{count:5} {subject}");
    }
    let count: usize = report.ran.values().sum();
    println!("{count} vectors, {} passed", report.passed);
    assert!(count > 0, "no vectors in {}", directory.display());
    if directory == default_directory {
        report.failures.extend(counts::problems(&report.ran));
        report
            .failures
            .extend(differences.keys().map(|id| format!("{id} is in safe-defaults.txt, but does not exist")));
    }
    assert!(report.failures.is_empty(), "{} failures:\n{}", report.failures.len(), report.failures.join("\n"));
}

#[derive(Default)]
struct Report {
    /// The number of vectors that ran, by class.
    ran: BTreeMap<String, usize>,
    passed: usize,
    failures: Vec<String>,
}

fn run_file(
    directory: &Path,
    file: &str,
    known_failures: &BTreeSet<String>,
    differences: &mut BTreeMap<String, String>,
    report: &mut Report,
) {
    let Some(check) = runner(file) else {
        if !known_failures.contains(file) {
            report.failures.push(format!("{file}: there is no runner for this file"));
        }
        return;
    };
    let text = respell_floats(fs::read_to_string(directory.join(file)).unwrap());
    let mut all_passed = true;
    let read = |text: &str| serde_json::from_str(text).unwrap_or_else(|error| panic!("{file}: {error}: {text}"));
    let vectors: Vec<Json> = match file.ends_with(".json") {
        true => serde_json::from_str(&text).unwrap_or_else(|error| panic!("{file}: {error}")),
        false => text.lines().filter(|line| !line.trim().is_empty()).map(read).collect(),
    };
    for vector in vectors {
        let id = vector["id"].as_str().unwrap_or("<no id>");
        *report.ran.entry(counts::subject(file, &vector).to_owned()).or_default() += 1;
        // A panic in one vector must not hide the results of the others.
        let run = |vector: &Json| std::panic::catch_unwind(|| check(vector)).unwrap_or_else(|_| Err("panicked".into()));
        let result = match (run(&vector), differences.remove(id)) {
            (result, None) => result,
            (Ok(()), Some(_)) => Err("it matches by default; delete it from safe-defaults.txt".to_owned()),
            (Err(_), Some(setting)) if setting == "default_value=null" => run(&with_null_default(vector.clone())),
            (Err(_), Some(setting)) => run(&with_setting(&vector, &setting)),
        };
        match result {
            Ok(()) if known_failures.contains(id) => {
                report.failures.push(format!("{id} passes; delete it from not-yet.txt"))
            }
            Ok(()) => report.passed += 1,
            Err(_) if known_failures.contains(id) || known_failures.contains(file) => all_passed = false,
            Err(reason) => report.failures.push(format!("{id} ({}): {reason}", vector["label"].as_str().unwrap_or(""))),
        }
    }
    if known_failures.contains(file) && all_passed {
        report.failures.push(format!("{file} passes; delete it from not-yet.txt"));
    }
}

/// The vectors were recorded on Java 17, which prints these 32-bit floats with a surplus digit. Replaces them with the
/// output of Java 19 and later, after checking that both spellings are the same number.
fn respell_floats(text: String) -> String {
    const SPELLINGS: [(&str, &str); 2] = [("1.23456792E8", "1.2345679E8"), ("1.67772173E15", "1.6777217E15")];
    SPELLINGS.into_iter().fold(text, |text, (java_17, current)| {
        assert_eq!(java_17.parse::<f32>().unwrap(), current.parse::<f32>().unwrap());
        text.replace(&format!("\"{java_17}\""), &format!("\"{current}\""))
    })
}

/// Returns the ids of the listed vectors, each with the last line before it that has the form `name=value`.
fn read_differences(path: &Path) -> BTreeMap<String, String> {
    let text = fs::read_to_string(path).unwrap();
    let mut differences = BTreeMap::new();
    let mut setting = "";

    for word in text.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace) {
        if word.contains('=') {
            setting = word;
        } else {
            differences.insert(word.to_owned(), setting.to_owned());
        }
    }
    differences
}

/// Removes Java's default from the recorded descriptions of `replace.null.with.default`, whose default is neither true
/// nor false here.
pub fn with_null_default(mut recorded: Json) -> Json {
    fn visit(name: &str, json: &mut Json) {
        if json["name"].as_str().unwrap_or(name).ends_with("replace.null.with.default") {
            for pointer in ["/default_value", "/definition/default_value", "/value"] {
                json.pointer_mut(pointer).map(Json::take);
            }
        }

        match json {
            Json::Array(items) => items.iter_mut().for_each(|item| visit("", item)),
            Json::Object(fields) => fields.iter_mut().for_each(|(name, field)| visit(name, field)),
            _ => {}
        }
    }

    visit("", &mut recorded);
    recorded
}

fn with_setting(vector: &Json, setting: &str) -> Json {
    let (name, value) = setting.split_once('=').unwrap();
    let mut vector = vector.clone();

    vector["config"][name] = value.into();
    vector
}

fn read_known_failures(path: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(path).unwrap();
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

/// Returns the sorted paths of all `.jsonl` files and of the `.json` files in subdirectories. Top-level `.json` files
/// are reference data and fixtures.
fn vector_files(directory: &Path) -> Vec<String> {
    let mut files = Vec::new();
    let mut pending = vec![(directory.to_owned(), String::new())];
    while let Some((current_dir, prefix)) = pending.pop() {
        for entry in fs::read_dir(&current_dir).unwrap_or_else(|error| panic!("{}: {error}", current_dir.display())) {
            let entry = entry.unwrap();
            let name = entry.file_name().into_string().unwrap();
            if entry.file_type().unwrap().is_dir() {
                pending.push((entry.path(), format!("{prefix}{name}/")));
            } else if name.ends_with(".jsonl") || (name.ends_with(".json") && !prefix.is_empty()) {
                files.push(format!("{prefix}{name}"));
            }
        }
    }
    files.sort();
    files
}

/// Checks the kind of an error. `config` and `data` must match exactly; other expected kinds accept any error.
pub fn check_error(expected: &str, error: &connect_api::ConnectError) -> Result<(), String> {
    use connect_api::ErrorKind;
    match (expected, error.kind()) {
        ("config", ErrorKind::Config) | ("data", ErrorKind::Data) => Ok(()),
        ("config" | "data", kind) => Err(format!("expected an error of kind {expected}, got {kind:?}: {error}")),
        _ => Ok(()),
    }
}
