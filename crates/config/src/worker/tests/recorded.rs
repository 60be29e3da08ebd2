//! Tests that the settings table matches the setting definitions recorded from Kafka 4.4, and that
//! docs/reference/worker-config.md is up to date with the table.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use connect_api::config_def::DefaultValue;

use super::super::table::{TABLE, WorkerSetting};
use super::*;
use crate::client_settings::{DIFFERENT_DEFAULTS, SupportLevel, client_names};
use crate::connector::{
    exactly_once_definition, java_definition, put_errors_definition, restart_definition, retriable_errors_definition,
};
use crate::standalone;

#[derive(serde::Deserialize)]
struct RecordedSetting {
    name: String,
    #[serde(rename = "type")]
    java_type: String,
    required: bool,
    default: Option<String>,
    validator: Option<String>,
}

/// Supported settings whose definition differs from Java's: the name, what differs, and an explanation.
const DIFFERENCES: &[(&str, &str, &str)] = &[
    ("group.id", "default", "Defaults to the value in Kafka's example file. Java requires the setting."),
    ("config.storage.topic", "default", "Defaults to the value in Kafka's example file. Java requires the setting."),
    ("offset.storage.topic", "default", "Defaults to the value in Kafka's example file. Java requires the setting."),
    ("status.storage.topic", "default", "Defaults to the value in Kafka's example file. Java requires the setting."),
    ("offset.flush.interval.ms", "values", "Negative values are rejected. Java accepts them."),
    ("offset.flush.timeout.ms", "values", "Negative values are rejected. Java accepts them."),
    ("task.shutdown.graceful.timeout.ms", "values", "Negative values are rejected. Java accepts them."),
    (
        "scheduled.rebalance.max.delay.ms",
        "default",
        "A failed worker's connectors and tasks are reassigned immediately. Java waits five minutes.",
    ),
    ("rest.advertised.port", "values", "Must be a valid port. Java accepts any integer."),
];

fn recorded() -> BTreeMap<String, Vec<RecordedSetting>> {
    serde_json::from_str(include_str!("../../../../../tests/vectors/worker-configdefs.json")).expect("JSON")
}

/// Derives sample values from the description of a Java validator: the ones that it accepts and the ones that it
/// rejects.
fn sample_values(java: &RecordedSetting) -> (Vec<String>, Vec<String>) {
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
    match (java.validator.as_deref().unwrap_or_default(), &*java.java_type) {
        ("", "LONG" | "INT") => (texts(&["-1", "0", "1000000"]), texts(&["x"])),
        ("", _) => (vec![], vec![]),
        ("int: >= 1, or -1", _) => (texts(&["-1", "1", "3"]), texts(&["0", "-2", "x"])),
        ("list: URLs", _) => (texts(&["http://a:1,http://:2", "http://[::1]:1"]), texts(&["", "a:1", "ftp://a:1"])),
        ("string: response header rules", _) => (vec![], vec![]),
        (range, _) if range.ends_with(",...]") => {
            let min: i64 = range.trim_start_matches('[').split(',').next().unwrap().parse().unwrap();
            (vec![min.to_string()], vec![(min - 1).to_string()])
        }
        (range, _) if range.contains(",...,") => {
            let (min, max) = range.trim_matches(['[', ']']).split_once(",...,").unwrap();
            let below = min.parse::<i64>().unwrap() - 1;
            (texts(&[min, max]), vec![below.to_string()])
        }
        (words, _) => {
            let case_insensitive_words = words.strip_prefix("(case insensitive) ");
            let listed = case_insensitive_words.unwrap_or(words).trim_matches(['[', ']']).split(", ");
            let accepted = listed.flat_map(|word| match case_insensitive_words {
                Some(_) => vec![word.to_owned(), word.to_ascii_lowercase()],
                None => vec![word.to_owned()],
            });
            (accepted.collect(), texts(&["no such word"]))
        }
    }
}

/// Returns whether a worker accepts this value.
fn accepts(name: &str, value: &str) -> bool {
    let mut all = props(MINIMAL_CONFIG);
    all.insert(name.to_owned(), value.to_owned());
    WorkerConfig::from_props(all).is_ok()
}

#[test]
fn every_java_worker_setting_is_listed_once() {
    let mut names = BTreeSet::new();
    for setting in TABLE {
        assert!(names.insert(setting.name), "{} is listed twice", setting.name);
        assert!(
            setting.support_level == SupportLevel::Supported || !setting.note.is_empty(),
            "{} needs a note",
            setting.name
        );
    }
    let recorded = recorded();
    assert!(recorded["DistributedConfig"].len() > 100);
    for java in recorded.values().flatten() {
        assert!(table::support_level(&java.name).is_some(), "{} is not in the table", java.name);
    }
    // Known settings must not be reported as unknown, and all others must be.
    let definition = definition();
    let names = recorded
        .values()
        .flatten()
        .map(|java| &java.name)
        .chain(connect_node_settings(&definition).map(|key| &key.name));
    let all: Props = names.map(|name| (name.clone(), String::new())).collect();
    assert_eq!(table::unknown_settings(&all, &definition), Vec::<String>::new());
    assert_eq!(table::unknown_settings(&props("offset.flush.intervall.ms=1\nssl.nonsense=1"), &definition).len(), 2);
}

#[test]
fn supported_settings_match_java_definitions() {
    let definition = definition();
    let mut differences = BTreeSet::new();
    for java in recorded().values().flatten() {
        let name = &*java.name;
        let Some(key) = definition.key(name) else {
            let is_marked_supported =
                TABLE.iter().any(|setting| setting.name == name && setting.support_level == SupportLevel::Supported);
            assert!(!is_marked_supported, "{name} is marked as supported but has no definition");
            continue;
        };
        assert_eq!(key.setting_type.as_str(), java.java_type, "{name}");
        let (required, default) = match &key.default_value {
            DefaultValue::Required => (true, None),
            DefaultValue::Absent => (false, None),
            DefaultValue::Text(text) => (false, Some(text.clone())),
        };
        if required != java.required || default != java.default {
            differences.insert((name.to_owned(), "default"));
        }
        let (accepted, rejected) = sample_values(java);
        let agrees_with_java = |value: &String, java_accepts: bool| accepts(name, value) == java_accepts;
        if !(accepted.iter().all(|value| agrees_with_java(value, true))
            && rejected.iter().all(|value| agrees_with_java(value, false)))
        {
            differences.insert((name.to_owned(), "values"));
        }
    }
    let listed: BTreeSet<_> = DIFFERENCES.iter().map(|(name, what, _)| ((*name).to_owned(), *what)).collect();
    assert_eq!(differences, listed);
}

/// Formats a setting name for the reference. A prefix gets a trailing `*`.
fn format_name(name: &str) -> String {
    let wildcard = if name.ends_with('.') { "*" } else { "" };
    format!("`{name}{wildcard}`")
}

/// Formats the row of a worker setting: its name, its support level in each mode, and the remaining cells.
fn row(name: &str, support_level: SupportLevel, cells: &str) -> String {
    let (distributed, standalone_label) =
        (support_level.label(), standalone::support_level(name, support_level).label());
    format!("| {} | {distributed} | {standalone_label} | {cells} |\n", format_name(name))
}

/// Formats the cell with a setting's default.
fn default_cell(key: &ConfigKey) -> String {
    let text = key.default_text().filter(|text| !text.is_empty());
    text.map(|text| format!("`{text}`")).unwrap_or_default()
}

/// Formats the default, valid values and description of a setting specific to connect-node.
fn cells(key: &ConfigKey) -> String {
    let values = key.validator.as_ref().map(ToString::to_string).unwrap_or_default();
    format!("{} | {values} | {}", default_cell(key), key.documentation)
}

/// Returns the expected contents of docs/reference/worker-config.md.
fn document() -> String {
    let definition = definition();
    let java_setting_row = |setting: &WorkerSetting| {
        let default = definition.key(setting.name).map(default_cell).unwrap_or_default();
        row(setting.name, setting.support_level, &format!("{default} | {}", setting.note.replace('|', "\\|")))
    };
    let worker: String = TABLE.iter().map(java_setting_row).collect();
    let own: String =
        connect_node_settings(&definition).map(|key| row(&key.name, SupportLevel::Supported, &cells(key))).collect();
    let mut connectors = String::new();
    let delivery_definitions = [
        put_errors_definition(),
        retriable_errors_definition(),
        exactly_once_definition(),
        crate::connector::rate_limit::definition(),
        crate::connector::verification::definition(),
        crate::connector::group_member::definition(),
    ];
    let runtime_definitions =
        [java_definition(), crate::runtime::connector_definition(), crate::labels::connector_definition()];
    for definition in [restart_definition()].into_iter().chain(delivery_definitions).chain(runtime_definitions) {
        for key in definition.keys() {
            writeln!(connectors, "| `{}` | {} |", key.name, cells(key)).unwrap();
        }
    }
    let mut clients = String::new();
    for (heading, kind) in
        [("Producers", ClientKind::Producer), ("Consumers", ClientKind::Consumer), ("All clients", ClientKind::Admin)]
    {
        writeln!(clients, "\n### {heading}\n\n| Setting | Support | Note |\n| --- | --- | --- |").unwrap();
        for name in client_names(kind) {
            let (support_level, note) =
                client_settings::support_level(kind, name).expect("the setting is in the table");
            writeln!(clients, "| {} | {} | {} |", format_name(name), support_level.label(), note.replace('|', "\\|"))
                .unwrap();
        }
    }
    let defaults: String = DIFFERENT_DEFAULTS
        .iter()
        .map(|(name, java, native_default, reason)| format!("| `{name}` | {java} | {native_default} | {reason} |\n"))
        .collect();
    let differences: String =
        DIFFERENCES.iter().map(|(name, what, reason)| format!("| `{name}` | {what} | {reason} |\n")).collect();
    include_str!("settings.md.in")
        .replace("{worker}", worker.trim_end())
        .replace("{own}", own.trim_end())
        .replace("{connectors}", connectors.trim_end())
        .replace("{clients}", clients.trim())
        .replace("{defaults}", defaults.trim_end())
        .replace("{differences}", differences.trim_end())
}

/// Regenerate the file with `bin/regenerate settings`.
#[test]
fn settings_reference_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/worker-config.md");
    let expected = document();
    if std::env::var_os("CONNECT_NODE_WRITE_DOCS").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }
    let actual = std::fs::read_to_string(&path).unwrap_or_default();
    let first_difference = expected.lines().zip(actual.lines()).find(|(expected, actual)| expected != actual);
    assert!(
        expected == actual,
        "docs/reference/worker-config.md is out of date; regenerate it with CONNECT_NODE_WRITE_DOCS=1. First \
         difference: {first_difference:?}"
    );
}
