//! Tells the source of a copy whether its value converter replaces null with a field's default. The source knows
//! which columns that damages, but cannot see the worker's converter settings.

use connect_api::Props;
use connect_config::WorkerConfig;

use super::task_runner::converter_settings;
use crate::plugins::{InstalledPlugin, Registry};

const CONVERTER: &str = "value.converter";

/// Returns the setting to add to the plugin's settings, if there is one.
pub fn hint(
    registry: &Registry,
    worker: &WorkerConfig,
    plugin: &InstalledPlugin,
    connector: &Props,
) -> Option<(String, String)> {
    let remedy_setting = registry.copy_source(plugin)?.null_remedy_setting()?;

    let (class, settings) = converter_settings(&worker.value_converter, connector, CONVERTER);
    let setting = missing_setting(&class, &settings)?;

    // A connector's converter settings count only if it also names the class.
    let remedy = match connector.contains_key(CONVERTER) {
        true => format!("{CONVERTER}.{setting}"),
        false => format!("{CONVERTER}={class} and {CONVERTER}.{setting}"),
    };
    Some((remedy_setting.to_owned(), remedy))
}

/// Returns the setting that keeps null, if a known converter has been told to replace it.
fn missing_setting(class: &str, settings: &Props) -> Option<String> {
    let (name, wanted) = match class.trim().rsplit('.').next()?.trim_end_matches("Converter") {
        "Json" | "Block" => ("replace.null.with.default", "false"),
        "Avro" | "JsonSchema" | "Protobuf" => ("ignore.default.for.nullables", "true"),
        _ => return None,
    };

    let replaces = settings.get(name).is_some_and(|value| !value.trim().eq_ignore_ascii_case(wanted));
    replaces.then(|| format!("{name}={wanted}"))
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn only_an_explicit_value_of_the_converters_own_setting_replaces_null() {
        let json = props([("replace.null.with.default", "True")]);
        let avro = props([("ignore.default.for.nullables", "false")]);

        assert_eq!(missing_setting("org.apache.kafka.connect.json.JsonConverter", &avro), None);
        assert_eq!(missing_setting("Json", &props([("replace.null.with.default", "False")])), None);
        assert_eq!(missing_setting("BlockConverter", &json).unwrap(), "replace.null.with.default=false");
        assert_eq!(missing_setting("AvroConverter", &avro).unwrap(), "ignore.default.for.nullables=true");
        assert_eq!(missing_setting("StringConverter", &json), None);
    }
}
