//! Tells a directory source which lines its producer would reject, so that such a line stops only its own file instead
//! of failing the task.

use connect_api::Props;
use connect_basic::directory_source::{CLASS, MAX_LINE_BYTES_SETTING};
use connect_config::WorkerConfig;

use super::clients;
use super::task_runner::converter_settings;
use crate::plugins::InstalledPlugin;

/// The default of `max.request.size`.
const DEFAULT_RECORD_BYTES: &str = "1048576";

/// The converters whose output is at least as long as the line.
const VERBATIM_CONVERTERS: [&str; 6] = [
    "org.apache.kafka.connect.storage.StringConverter",
    "org.apache.kafka.connect.json.JsonConverter",
    "StringConverter",
    "String",
    "JsonConverter",
    "Json",
];

/// Sets the default of the task's line limit, if a longer line is certain to fail the task.
pub fn apply_default(worker: &WorkerConfig, plugin: &InstalledPlugin, connector: &Props, task: &mut Props) {
    if &*plugin.class != CLASS || task.contains_key(MAX_LINE_BYTES_SETTING) {
        return;
    }

    let setting = |name: &str| connector.get(name).map_or("", |value| value.trim());
    let (converter, converter_props) = converter_settings(&worker.value_converter, connector, "value.converter");

    // A change of the encoding can shorten a line.
    let is_utf8 = |name: &str| ["", "UTF-8", "UTF8"].iter().any(|utf8| name.trim().eq_ignore_ascii_case(utf8));
    let keeps_encoding = is_utf8(setting("file.charset"))
        && converter_props.iter().all(|(name, value)| !name.ends_with("encoding") || is_utf8(value.as_str()));

    let is_verbatim = keeps_encoding && VERBATIM_CONVERTERS.contains(&converter.trim());
    if !is_verbatim || !setting("transforms").is_empty() || setting("errors.tolerance").eq_ignore_ascii_case("all") {
        return;
    }

    // The task reports invalid settings when it creates the producer.
    let Ok(producer) = clients::source_producer(worker, connector) else { return };
    let limit = producer.settings.get("message.max.bytes").map_or(DEFAULT_RECORD_BYTES, String::as_str);
    task.insert(MAX_LINE_BYTES_SETTING.to_owned(), limit.to_owned());
}
