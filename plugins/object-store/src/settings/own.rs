//! Defines the path and rotation settings of `ObjectStoreSink`.

use std::sync::Arc;

use connect_api::Importance::{High, Low, Medium};
use connect_api::{ConfigDef, ConfigKey, ParsedConfig, Props, Type, Validator};

use super::keys::{self, MIB, OnSetting, PATHS, ROTATION, UPLOADS, group, invalid, positive, text};
use super::{FileSettings, Rotation};
use crate::content::envelope;
use crate::layout::{
    DatePattern, Dialect, DirectoryLayout, Escaping, FileNames, Layout, Level, PathColumns, Template, TemplateLayout,
    TimeBuckets, TimeSource, TopicsDir,
};
use crate::store::SettingError;

const FIELDS: &str = "partition.fields";
const TIME: &str = "partition.time";
const TIME_PREFIX: &str = "partition.time.prefix";
const COLUMNS_IN_FILES: &str = "partition.columns.in.files";
const TIMESTAMP_FIELD: &str = "timestamp.field";
const TIMEZONE: &str = "timezone";
const TEMPLATE: &str = "file.name.template";
const MAX_AGE: &str = "file.max.age.ms";
const MAX_BYTES: &str = "file.max.bytes";
const MAX_RECORDS: &str = "file.max.records";
const PART_SIZE: &str = "part.size";
const RETRY_BACKOFF: &str = "retry.backoff.ms";

/// The values of `partition.time`. Each unit adds one directory level to the previous unit.
const TIME_UNITS: [&str; 5] = ["none", "year", "month", "day", "hour"];
/// The date pattern of each unit after `none`.
const TIME_PATTERNS: [&str; 4] = ["yyyy", "MM", "dd", "HH"];
const MS_PER_HOUR: i64 = 3_600_000;
/// Enough for any offset, so that names sort by offset.
const OFFSET_WIDTH: usize = 20;

pub fn define(definition: ConfigDef) -> ConfigDef {
    let fields = "The fields of the value that name directories, as in country=FR. Use dots for nested fields.";
    let time = "Adds directories for the record's time down to this unit, as in year=2026/month=12/day=28.";
    let timestamp_field = "The field of the value that holds the record's time. Defaults to the Kafka timestamp.";
    let template = "A template for the path of each file, without the extension, such as \
                    {{topic}}/{{timestamp:unit=yyyy}}/{{partition}}-{{start_offset}}. It excludes partition.fields \
                    and partition.time.";
    let prefix = "The text before the names of the time directories, such as event_ for event_year=2026.";
    let is_prefix = |text: &str| text.len() <= 100 && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let in_files = "Whether files may have columns with the names of their directories. The default is false, except \
                    in a connector that version 0.2.0 has run.";
    let paths = [
        ConfigKey::new(FIELDS, Type::List, Medium, fields).default_value("").validator(Validator::list()),
        text(TIME, "none", Medium, time).validator(Validator::one_of(&TIME_UNITS)),
        text(TIME_PREFIX, "", Low, prefix).validator(Validator::text("letters, digits and underscores", is_prefix)),
        ConfigKey::new(COLUMNS_IN_FILES, Type::Boolean, Low, in_files).optional(),
        text(TIMESTAMP_FIELD, "", Low, timestamp_field),
        text(TIMEZONE, "UTC", Low, "The time zone of the times in paths."),
        text(TEMPLATE, "", Low, template),
        keys::commit_log_dir(),
    ];
    let max_age = "How long a file stays open, in milliseconds. Its records become visible when it ends.";
    let rotation = [
        ConfigKey::new(MAX_AGE, Type::Long, High, max_age).default_value(60_000).validator(Validator::at_least(1)),
        ConfigKey::new(MAX_BYTES, Type::Long, Medium, "The approximate size at which a file ends, or 0 for no limit.")
            .default_value(128 * MIB)
            .validator(Validator::at_least(0)),
        keys::max_records(MAX_RECORDS),
    ];
    let definition = group(group(definition, PATHS, paths), ROTATION, rotation);
    group(definition, UPLOADS, [keys::part_size(PART_SIZE), keys::retry_backoff(RETRY_BACKOFF)])
}

pub fn parse(config: &ParsedConfig, props: &Props) -> Result<FileSettings, SettingError> {
    let time = match config.string(TIMESTAMP_FIELD) {
        "" => TimeSource::Record,
        field => TimeSource::Field(field.to_owned(), Dialect::Own),
    };
    let (directory, layout): (_, Arc<dyn Layout>) = if config.string(TEMPLATE).is_empty() {
        (String::new(), Arc::new(directories(config, time)?))
    } else {
        let layout = template(config, props, time)?;
        (layout.template.common_directory().to_owned(), Arc::new(layout))
    };
    let rotation = Rotation {
        interval: keys::duration(config, MAX_AGE),
        file_bytes: positive(config.long(MAX_BYTES)),
        file_records: positive(config.int(MAX_RECORDS)).filter(|_| !layout.keeps_only_latest()),
        keeps_schemas_open: true,
        ..Rotation::default()
    };
    let (part_size, retry_backoff) = (config.int(PART_SIZE) as usize, keys::read_retry_backoff(config, RETRY_BACKOFF));
    let columns = path_columns(config, props);
    Ok(FileSettings { layout, directory, rotation, columns, part_size, retry_backoff, warning: None })
}

/// Returns the names of the time directories.
fn time_columns(config: &ParsedConfig) -> impl Iterator<Item = String> {
    let depth = TIME_UNITS.iter().position(|unit| *unit == config.string(TIME)).unwrap_or(0);

    TIME_UNITS[1..=depth].iter().map(|unit| format!("{}{unit}", config.string(TIME_PREFIX)))
}

fn path_columns(config: &ParsedConfig, props: &Props) -> PathColumns {
    let (fields, are_kept) = (config.list(FIELDS), config.opt_bool(COLUMNS_IN_FILES));

    let directories = config.string(TEMPLATE).rsplit('/').skip(1);
    let in_template = directories.filter_map(|directory| Some(directory.split_once('=')?.0.to_owned()));

    // The value is one column of a whole record, so its fields cannot be hidden, but they can hide the other columns.
    if props.get("file.content").is_some_and(|content| content.trim() == "records") {
        let reserved = fields.iter().filter(|name| envelope::is_column(name)).cloned().collect();
        let clash = in_template.filter(|name| envelope::is_column(name)).min();
        return PathColumns { omitted: Arc::default(), reserved, clash, are_kept };
    }

    let reserved = time_columns(config).chain(in_template).collect();
    PathColumns { omitted: fields.into(), reserved, clash: None, are_kept }
}

fn directories(config: &ParsedConfig, time: TimeSource) -> Result<DirectoryLayout, SettingError> {
    let zone = keys::time_zone(config, TIMEZONE)?;
    let mut levels: Vec<Level> =
        config.list(FIELDS).iter().map(|name| Level::Field(name.clone(), Dialect::Own)).collect();
    let units: Vec<_> =
        time_columns(config).zip(TIME_PATTERNS).map(|(name, pattern)| format!("'{name}'={pattern}")).collect();
    if !units.is_empty() {
        let pattern = DatePattern::parse(&units.join("/")).on(TIME)?;
        levels.push(Level::Time(time, TimeBuckets::new(MS_PER_HOUR, pattern, zone)));
    }
    Ok(DirectoryLayout {
        topics_dir: TopicsDir::default(),
        delimiter: "/".to_owned(),
        levels,
        tombstone_directory: None,
        names: FileNames {
            delimiter: "+".to_owned(),
            offset_width: OFFSET_WIDTH,
            has_last_offset: false,
            has_length_limit: true,
        },
        escaping: Escaping::HIVE,
        rotation_time: TimeSource::Clock,
    })
}

fn template(config: &ParsedConfig, props: &Props, time: TimeSource) -> Result<TemplateLayout, SettingError> {
    let conflict = |setting| invalid(setting, format!("{TEMPLATE} decides the whole path. Remove one of the two"));
    if !config.list(FIELDS).is_empty() {
        return Err(conflict(FIELDS));
    }
    if config.string(TIME) != "none" {
        return Err(conflict(TIME));
    }
    let subscription = keys::subscription(props);
    Ok(TemplateLayout {
        template: Template::parse(config.string(TEMPLATE), &subscription).on(TEMPLATE)?,
        subscription,
        time,
        zone: keys::time_zone(config, TIMEZONE)?,
        escaping: Escaping::HIVE,
        has_extension: true,
    })
}
