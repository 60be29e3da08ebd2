//! Holds the settings of a copy whose topics have blocks of rows. Those topics are private, so a release may change them.

use connect_api::Props;

use crate::settings::{JSON_CONVERTER, Settings, set};

pub const RECORD_FORMAT: &str = "record.format";
pub const BLOCK_CONVERTER: &str = "connect.node.BlockConverter";

const BLOCKS: &str = "blocks";
const VALUE_CONVERTER: &str = "value.converter";
const HEADER_CONVERTER: &str = "header.converter";

/// The class of the default header converter, and its aliases.
const SIMPLE_HEADERS: [&str; 3] =
    ["org.apache.kafka.connect.storage.SimpleHeaderConverter", "SimpleHeaderConverter", "Simple"];

/// The worker reads the position of a block from the bytes of its header, so its own converter must not apply.
const HEADERS: Settings = &[(HEADER_CONVERTER, SIMPLE_HEADERS[0])];

const SOURCE: Settings = &[(VALUE_CONVERTER, BLOCK_CONVERTER), (RECORD_FORMAT, BLOCKS)];
const SINK: Settings = &[(VALUE_CONVERTER, BLOCK_CONVERTER)];

const PRODUCER: Settings = &[
    // The source has already gathered a block's rows.
    ("producer.override.linger.ms", "0"),
    // Both the task and the client hold the unacknowledged blocks.
    ("producer.override.buffer.memory", "8388608"),
];

/// A partition's share of a fetch must hold several blocks, and leave space for the other tables.
const CONSUMER: Settings = &[("consumer.override.max.partition.fetch.bytes", "1048576")];

/// What a connector of a copy with private topics gets besides the settings of every copy.
pub struct Preset {
    /// The settings without which it neither writes nor reads blocks.
    required: Settings<'static>,
    /// The settings that keep a value which a user has chosen.
    defaults: Props,
}

impl Preset {
    fn new(required: Settings<'static>) -> Preset {
        Preset { required, defaults: Props::new() }
    }

    /// Returns what the built-in CDC connectors have in common.
    pub fn source() -> Preset {
        Preset::new(SOURCE).with_defaults(HEADERS).with_defaults(PRODUCER)
    }

    /// Returns what the built-in sinks have in common.
    pub fn sink() -> Preset {
        Preset::new(SINK).with_defaults(HEADERS).with_defaults(CONSUMER)
    }

    #[must_use]
    pub fn with_defaults(mut self, settings: Settings<'_>) -> Preset {
        set(&mut self.defaults, settings);
        self
    }

    /// `standard` has the values that the connector gets without the preset. Any other value is the user's choice, and
    /// so is every value of a connector that has the preset already.
    pub fn apply(self, config: &mut Props, standard: &Props) {
        if !self.is_applied(config) {
            config.retain(|name, value| !self.defaults.contains_key(name) || standard.get(name) != Some(value));
            set(config, self.required);
        }

        for (name, value) in self.defaults {
            config.entry(name).or_insert(value);
        }
    }

    fn is_applied(&self, config: &Props) -> bool {
        self.required.iter().all(|(name, value)| has_value(config, name, value))
    }

    /// Returns the first of a user's settings that would override a required one.
    pub fn overridden_setting(&self, requested: &Props) -> Option<&'static str> {
        let is_overridden =
            |name: &str, value: &str| requested.contains_key(name) && !has_value(requested, name, value);

        self.required.iter().find(|(name, value)| is_overridden(name, value)).map(|(name, _)| *name)
    }
}

pub fn writes_blocks(source: &Props) -> bool {
    has_value(source, RECORD_FORMAT, BLOCKS)
}

pub fn reads_blocks(sink: &Props) -> bool {
    has_value(sink, VALUE_CONVERTER, BLOCK_CONVERTER)
}

/// Returns the first setting that needs a record for each row: a transformation, or a converter of the user's choice.
pub fn per_record_setting(config: &Props) -> Option<&'static str> {
    let compatible_values: [(&'static str, &[&str]); 4] = [
        ("transforms", &[""]),
        ("key.converter", &[JSON_CONVERTER]),
        (VALUE_CONVERTER, &[JSON_CONVERTER, BLOCK_CONVERTER]),
        (HEADER_CONVERTER, &SIMPLE_HEADERS),
    ];
    let is_incompatible = |name: &str, values: &[&str]| config.get(name).is_some_and(|it| !values.contains(&it.trim()));

    compatible_values.into_iter().find(|(name, values)| is_incompatible(name, values)).map(|(name, _)| name)
}

/// Returns whether a connector uses the default header converter on a worker that has this one.
pub fn has_default_headers(config: &Props, worker_class: &str) -> bool {
    let class = config.get(HEADER_CONVERTER).map_or(worker_class, String::as_str);

    SIMPLE_HEADERS.contains(&class.trim())
}

/// Returns the first setting with which a source may create topics that have several partitions or are compacted.
/// Blocks have no key, so the former would reorder the changes of a row, and the latter reject them.
pub fn keyed_topic_setting(source: &Props) -> Option<&str> {
    let needs_keys = |name: &str, value: &str| {
        (name.ends_with(".partitions") && value.trim() != "1") || (name.ends_with(".cleanup.policy") && compacts(value))
    };

    let found = source.iter().find(|(name, value)| name.starts_with("topic.creation.") && needs_keys(name, value));
    found.map(|(name, _)| name.as_str())
}

/// Returns whether a topic's `cleanup.policy` includes compaction.
pub fn compacts(policy: &str) -> bool {
    policy.split(',').any(|part| part.trim().eq_ignore_ascii_case("compact"))
}

fn has_value(config: &Props, setting: &str, expected: &str) -> bool {
    config.get(setting).is_some_and(|value| value.trim().eq_ignore_ascii_case(expected))
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    const LINGER: &str = "producer.override.linger.ms";

    fn applied(mut config: Props) -> Props {
        let standard = props([(LINGER, "50"), ("size", "1")]);

        Preset::source().with_defaults(&[("size", "2")]).apply(&mut config, &standard);
        config
    }

    #[test]
    fn preset_replaces_standard_values_and_keeps_chosen_ones() {
        let standard = applied(props([(LINGER, "50"), ("size", "1"), (VALUE_CONVERTER, JSON_CONVERTER)]));
        assert_eq!([&standard[LINGER], &standard["size"], &standard[VALUE_CONVERTER]], ["0", "2", BLOCK_CONVERTER]);

        let chosen = applied(props([(LINGER, "7"), ("size", "7"), (RECORD_FORMAT, "events")]));
        assert_eq!([&chosen[LINGER], &chosen["size"], &chosen[RECORD_FORMAT]], ["7", "7", BLOCKS]);
    }

    #[test]
    fn connector_with_the_preset_only_gains_missing_defaults() {
        let mut config = applied(Props::new());
        config.insert(LINGER.to_owned(), "50".to_owned());
        config.remove("size");

        let config = applied(config);
        assert_eq!([&config[LINGER], &config["size"]], ["50", "2"]);
    }

    #[test]
    fn transformations_and_other_converters_need_single_records() {
        for (name, value, is_named) in [
            ("transforms", "route", true),
            ("transforms", " ", false),
            ("key.converter", "StringConverter", true),
            (VALUE_CONVERTER, "AvroConverter", true),
            (VALUE_CONVERTER, JSON_CONVERTER, false),
            ("header.converter", JSON_CONVERTER, true),
            ("header.converter", "SimpleHeaderConverter", false),
            ("column.mask.with.8.chars", "public.people.mail", false),
        ] {
            assert_eq!(per_record_setting(&props([(name, value)])), is_named.then_some(name), "{name}={value}");
        }
    }
}
