//! Fits the keys of a directory source, which are paths, to its key converter.

use connect_api::Props;
use connect_basic::directory_source::{CLASS, PATH_AS_KEY, TASK_KEY_AS_BYTES};
use connect_config::WorkerConfig;

use super::task_runner::converter_settings;
use crate::plugins::InstalledPlugin;

pub fn apply_default(worker: &WorkerConfig, plugin: &InstalledPlugin, connector: &Props, task: &mut Props) {
    if &*plugin.class != CLASS {
        return;
    }

    let (converter, converter_props) = converter_settings(&worker.key_converter, connector, "key.converter");
    if let Some((name, value)) = key_setting(&converter, &converter_props) {
        task.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
}

/// Returns the task setting that a converter needs because it would reject a string.
fn key_setting(class: &str, props: &Props) -> Option<(&'static str, &'static str)> {
    let name = class.trim().rsplit('.').next().unwrap_or_default().trim_end_matches("Converter");
    let needs_schema = props.get("auto.register.schemas").is_some_and(|it| it.trim().eq_ignore_ascii_case("false"));

    match name {
        "ByteArray" => Some((TASK_KEY_AS_BYTES, "true")),
        "Boolean" | "Short" | "Integer" | "Long" | "Float" | "Double" => Some((PATH_AS_KEY, "false")),
        _ => needs_schema.then_some((PATH_AS_KEY, "false")),
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn converter_that_rejects_a_string_gets_bytes_or_no_key() {
        let no_key = Some((PATH_AS_KEY, "false"));

        for (class, registers, expected) in [
            ("org.apache.kafka.connect.json.JsonConverter", "true", None),
            ("org.apache.kafka.connect.converters.ByteArrayConverter", "true", Some((TASK_KEY_AS_BYTES, "true"))),
            ("Long", "true", no_key),
            ("io.confluent.connect.avro.AvroConverter", "true", None),
            ("io.confluent.connect.avro.AvroConverter", "false", no_key),
        ] {
            assert_eq!(key_setting(class, &props([("auto.register.schemas", registers)])), expected, "{class}");
        }
    }
}
