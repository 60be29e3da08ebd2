//! Checks settings against each other. An error message starts with the name of the invalid setting.

use connect_api::{ConfigValue, ConnectError, ParsedConfig, Props};

use crate::definition::{
    BLOCKS, FIELD_NAME_ADJUSTMENT_MODE, PROVIDE_POSITIONS, PROVIDE_TABLE_DEFINITIONS, PROVIDE_TABLE_SHAPES,
    RECORD_FORMAT,
};

const BLOCK_CONVERTER: &str = "connect.node.BlockConverter";

/// Adds an error to its setting in the result of a validation.
pub fn add_error(values: &mut Vec<ConfigValue>, error: &ConnectError) {
    let message = error.message().to_owned();
    // The message starts with the name of the invalid setting.
    let name = message.split(':').next().unwrap_or_default().to_owned();
    match values.iter_mut().find(|value| value.name == name) {
        Some(value) => value.errors.push(message),
        None => values.push(ConfigValue { errors: vec![message], ..ConfigValue::new(name) }),
    }
}

pub fn provides_positions(config: &ParsedConfig) -> Result<bool, String> {
    if config.bool(PROVIDE_POSITIONS) && !config.bool(PROVIDE_TABLE_DEFINITIONS) {
        return Err(format!("{PROVIDE_POSITIONS}: requires {PROVIDE_TABLE_DEFINITIONS}=true"));
    }

    Ok(config.bool(PROVIDE_POSITIONS))
}

/// Shapes require the `conflicting` settings to be empty.
pub fn provides_shapes(config: &ParsedConfig, conflicting: &[&str]) -> Result<bool, String> {
    if !config.bool(PROVIDE_TABLE_SHAPES) {
        return Ok(false);
    }
    if !config.bool(PROVIDE_POSITIONS) {
        return Err(format!("{PROVIDE_TABLE_SHAPES}: requires {PROVIDE_POSITIONS}=true"));
    }

    // Fields with adjusted names would not match the shapes.
    for (setting, default) in
        conflicting.iter().map(|setting| (*setting, "")).chain([(FIELD_NAME_ADJUSTMENT_MODE, "none")])
    {
        if config.opt_string(setting).is_some_and(|value| !value.trim().eq_ignore_ascii_case(default)) {
            return Err(format!("{PROVIDE_TABLE_SHAPES}: cannot be combined with {setting}; remove one of them"));
        }
    }
    Ok(true)
}

/// Blocks have no envelopes, so they rule out transformations. The `conflicting` settings must be empty or false.
pub fn writes_blocks(config: &ParsedConfig, props: &Props, conflicting: &[&str]) -> Result<bool, String> {
    let setting = |name: &str| props.get(name).map_or("", |value| value.trim());

    if !config.string(RECORD_FORMAT).eq_ignore_ascii_case(BLOCKS) {
        return Ok(false);
    }
    if !config.bool(PROVIDE_POSITIONS) {
        return Err(format!("{RECORD_FORMAT}: {BLOCKS} requires {PROVIDE_POSITIONS}=true"));
    }
    if setting("value.converter") != BLOCK_CONVERTER {
        return Err(format!("{RECORD_FORMAT}: {BLOCKS} requires value.converter={BLOCK_CONVERTER}"));
    }

    let is_set = |name: &&str| !setting(name).is_empty() && !setting(name).eq_ignore_ascii_case("false");
    let transforms = (!setting("transforms").is_empty()).then_some("transforms");

    match transforms.or_else(|| conflicting.iter().copied().find(is_set)) {
        Some(name) => Err(format!("{RECORD_FORMAT}: {BLOCKS} cannot be combined with {name}; remove one of them")),
        None => Ok(true),
    }
}

/// Returns whether the worker may drop a record, or send it to another topic than the table's other records.
pub fn may_drop_records(props: &Props) -> bool {
    let setting = |name: &str| props.get(name).map_or("", |value| value.trim());

    let keeps_records = |alias: &str| {
        let class = setting(&format!("transforms.{alias}.type"));
        let kafka_class = class.strip_prefix("org.apache.kafka.connect.transforms.");

        kafka_class.is_some_and(|name| !matches!(name, "Filter" | "TimestampRouter"))
    };
    let mut aliases = setting("transforms").split(',').map(str::trim).filter(|alias| !alias.is_empty());

    tolerates_errors(props) || !aliases.all(keeps_records)
}

/// Returns whether the worker skips the records that it cannot send.
fn tolerates_errors(props: &Props) -> bool {
    props.get("errors.tolerance").is_some_and(|value| value.trim().eq_ignore_ascii_case("all"))
}

/// Returns whether the task withholds the events that Kafka has [rejected](crate::OversizedEvents).
///
/// A source that tolerates errors leaves them to the worker, unless it writes blocks. The worker can also skip a record
/// without a row, which the task cannot withhold.
pub fn avoids_oversized_events(config: &ParsedConfig, props: &Props, writes_blocks: bool) -> bool {
    writes_blocks || (config.bool(PROVIDE_TABLE_DEFINITIONS) && !tolerates_errors(props))
}
