//! Holds the recommended settings that do not depend on the database.

use connect_api::Props;

use crate::topic_name::HASH_SETTING;

/// Names and values.
pub type Settings<'a> = &'a [(&'a str, &'a str)];

pub const DEFINITIONS: &str = "provide.table.definitions";
pub const POSITIONS: &str = "provide.positions";
pub const AUTOMATIC_COPIES: &str = "snapshot.automatic";
pub const SHAPES: &str = "provide.table.shapes";

/// The size limit of a change event, 64 MiB. Brokers accept requests of 100 MiB by default.
const RECORD_BYTES_MAX: &str = "67108864";

pub(crate) const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";

const CONVERTERS: Settings = &[
    ("key.converter", JSON_CONVERTER),
    ("key.converter.schemas.enable", "true"),
    ("key.converter.replace.null.with.default", "false"),
    ("value.converter", JSON_CONVERTER),
    ("value.converter.schemas.enable", "true"),
    ("value.converter.replace.null.with.default", "false"),
];

const SOURCE: Settings = &[
    ("producer.override.max.request.size", RECORD_BYTES_MAX),
    ("producer.override.compression.type", "lz4"),
    // A truncation is ordered only within a partition, and has no key for compaction.
    ("topic.creation.default.partitions", "1"),
    ("topic.creation.default.cleanup.policy", "delete"),
    ("topic.creation.default.replication.factor", "-1"),
    ("topic.creation.default.max.message.bytes", RECORD_BYTES_MAX),
];

const DEBEZIUM_EVENTS: Settings =
    &[("skipped.operations", "none"), ("decimal.handling.mode", "precise"), ("column.propagate.source.type", ".*")];

const SELF_REPAIR: Settings = &[(DEFINITIONS, "true"), (POSITIONS, "true"), (AUTOMATIC_COPIES, "true")];

/// Schemas and metadata would otherwise be most of each record.
const SMALL_RECORDS: Settings = &[
    ("key.converter.schemas.compress", "true"),
    ("value.converter.schemas.compress", "true"),
    ("compact.envelope", "true"),
    ("extended.headers.enabled", "false"),
];

const SINK: Settings = &[
    ("key.converter.allow.long.strings", "true"),
    ("value.converter.allow.long.strings", "true"),
    // Each table's topic appears with its first event.
    ("consumer.override.metadata.max.age.ms", "2000"),
];

/// The fixed settings of a connector. A copy gets both sets, and the connector form offers them separately.
#[derive(Default)]
pub struct Recommended {
    /// The settings that keep all data, whatever is at the other end of the topics.
    pub general: Props,
    /// The settings that assume that the other end is a connector of a copy.
    pub copy_only: Props,
    /// Sentences that explain `copy_only` to a user.
    pub copy_effects: Vec<&'static str>,
}

impl Recommended {
    /// Returns what every source needs.
    pub fn source() -> Recommended {
        Recommended::default().with_general(SOURCE).with_copy_only(CONVERTERS)
    }

    /// Returns what the built-in CDC connectors have in common.
    pub fn built_in_source() -> Recommended {
        Recommended::source()
            .with_general(DEBEZIUM_EVENTS)
            .with_copy_only(&[("tombstones.on.delete", "false")])
            .explained("Send no tombstone after a delete. Compacted topics and some other sinks need one.")
            .with_copy_only(SELF_REPAIR)
            .explained("Send table definitions and positions, so that the sink applies each change once and removes stale rows.")
            .explained("Copy a new or marked table without a request. A value that cannot be converted marks its table.")
            .with_copy_only(SMALL_RECORDS)
            .explained("Compress JSON schemas and omit some metadata. Kafka's Java converter cannot read such records.")
    }

    /// Returns what every sink needs.
    pub fn sink() -> Recommended {
        Recommended::default().with_copy_only(CONVERTERS).with_copy_only(SINK)
    }

    #[must_use]
    pub fn with_general(mut self, settings: Settings<'_>) -> Recommended {
        set(&mut self.general, settings);
        self
    }

    #[must_use]
    pub fn with_copy_only(mut self, settings: Settings<'_>) -> Recommended {
        set(&mut self.copy_only, settings);
        self
    }

    #[must_use]
    pub fn explained(mut self, effect: &'static str) -> Recommended {
        self.copy_effects.push(effect);
        self
    }
}

/// What a connector of a copy gets besides the recommended settings, in either format.
#[derive(Default)]
pub struct CopySettings {
    /// The settings that it cannot do without. A copy from an earlier release may lack them.
    required: Settings<'static>,
    /// The settings that keep a value which a user has chosen.
    defaults: Props,
    /// The settings that only a new connector gets, because they would change what an existing one has written.
    initial: Props,
    /// Whether the copy's [permission](crate::spec::CopySpec) for this side has an effect.
    needs_permission: bool,
}

impl CopySettings {
    pub fn new() -> CopySettings {
        // A denied login fails a task, and may end without a change of its settings.
        CopySettings::default().with_defaults(&[("restart.policy", "on-failure"), ("restart.max.attempts", "1000")])
    }

    /// Returns what the built-in CDC connectors have in common.
    pub fn built_in_source() -> CopySettings {
        CopySettings { required: &[(DEFINITIONS, "true"), (POSITIONS, "true")], ..CopySettings::new() }
            .with_defaults(&[(SHAPES, "true"), (AUTOMATIC_COPIES, "true")])
            .with_initial(&[(HASH_SETTING, "true")])
    }

    #[must_use]
    pub fn with_defaults(mut self, settings: Settings<'_>) -> CopySettings {
        set(&mut self.defaults, settings);
        self
    }

    #[must_use]
    pub fn with_initial(mut self, settings: Settings<'_>) -> CopySettings {
        set(&mut self.initial, settings);
        self
    }

    #[must_use]
    pub fn with_permission(self) -> CopySettings {
        CopySettings { needs_permission: true, ..self }
    }

    pub fn needs_permission(&self) -> bool {
        self.needs_permission
    }

    /// Returns the settings of a connector that has written nothing yet.
    #[must_use]
    pub fn for_new_connector(mut self) -> CopySettings {
        self.defaults.append(&mut self.initial);
        self
    }

    pub(crate) fn apply(self, config: &mut Props) {
        set(config, self.required);

        for (name, value) in self.defaults {
            config.entry(name).or_insert(value);
        }
    }
}

pub fn set(config: &mut Props, settings: Settings<'_>) {
    config.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
}

/// Reads a boolean setting that is off by default.
pub fn is_enabled(config: &Props, setting: &str) -> bool {
    config.get(setting).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}
