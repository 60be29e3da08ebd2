//! Defines the path and rotation settings of Confluent's S3, GCS, Azure Blob Storage and HDFS sinks.

mod definition;

use std::sync::Arc;

use connect_api::ParsedConfig;
use connect_api::java_text::whole_pattern;
use regex::Regex;

use super::keys::{self, OnSetting, invalid, needs_jar, positive};
use super::{FileSettings, Rotation, SinkClass};
use crate::layout::{
    DatePattern, Dialect, DirectoryLayout, Escaping, FileNames, Level, PathColumns, TimeBuckets, TimeSource, TopicsDir,
    normalize,
};
use crate::store::SettingError;
pub use definition::define;

const TOPICS_DIR: &str = "topics.dir";
const CAPTURE_GROUPS: &str = "topic.capture.groups.regex";
const DIRECTORY_DELIM: &str = "directory.delim";
const FILE_DELIM: &str = "file.delim";
const PAD_WIDTH: &str = "filename.offset.zero.pad.width";
const PARTITIONER: &str = "partitioner.class";
const FIELDS: &str = "partition.field.name";
const DURATION: &str = "partition.duration.ms";
const PATH_FORMAT: &str = "path.format";
const LOCALE: &str = "locale";
const TIMEZONE: &str = "timezone";
const EXTRACTOR: &str = "timestamp.extractor";
const TIMESTAMP_FIELD: &str = "timestamp.field";
const SCHEMA_AFFIX: &str = "s3.schema.partition.affix.type";
const FLUSH_SIZE: &str = "flush.size";
const ROTATE_INTERVAL: &str = "rotate.interval.ms";
const ROTATE_SCHEDULE: &str = "rotate.schedule.interval.ms";
const ROTATE_ON_CHANGE: &str = "rotate.file.on.partition.change";
const HIVE: &str = "hive.integration";
const TAGGING: &str = "s3.object.tagging";
const STORAGE: &str = "storage.class";

const PARTITIONER_PACKAGES: [&str; 3] = [
    "io.confluent.connect.storage.partitioner.",
    "io.confluent.connect.hdfs.partitioner.",
    "io.confluent.connect.hdfs3.partitioner.",
];
const EXTRACTOR_PREFIX: &str = "io.confluent.connect.storage.partitioner.TimeBasedPartitioner$";
const MS_PER_HOUR: i64 = 3_600_000;

/// Returns the names of the settings for the part size and the retry delay.
fn upload_settings(class: SinkClass) -> (&'static str, &'static str) {
    match class {
        SinkClass::ConfluentS3 => ("s3.part.size", "s3.retry.backoff.ms"),
        SinkClass::ConfluentGcs => ("gcs.part.size", "retry.backoff.ms"),
        SinkClass::ConfluentAzure => ("azblob.block.size", "retry.backoff.ms"),
        _ => ("part.size", "retry.backoff.ms"),
    }
}

pub fn parse(
    class: SinkClass,
    config: &ParsedConfig,
    tombstone_directory: Option<String>,
) -> Result<FileSettings, SettingError> {
    reject_java_features(class, config)?;
    let layout = layout(class, config, tombstone_directory)?;
    let interval = keys::duration(config, ROTATE_INTERVAL);
    let schedule = match keys::duration(config, ROTATE_SCHEDULE) {
        Some(period) => Some((period, keys::time_zone(config, TIMEZONE)?)),
        None => None,
    };
    // Java makes an exception for changes to and from the tombstones' directory, which would end almost every file.
    let on_group_change = class != SinkClass::ConfluentHdfs
        && config.bool(ROTATE_ON_CHANGE)
        && interval.is_some()
        && layout.levels.iter().any(|level| matches!(level, Level::Time(..)))
        && layout.tombstone_directory.is_none();
    let partition_records = positive(config.int(FLUSH_SIZE));
    let (part_size, retry_backoff) = upload_settings(class);
    let topics_dir =
        Some(config.string(TOPICS_DIR)).filter(|path| !path.is_empty() && class != SinkClass::ConfluentHdfs);
    Ok(FileSettings {
        warning: topics_dir.and_then(|path| keys::check_slashes(TOPICS_DIR, &format!("{path}{}", layout.delimiter))),
        columns: PathColumns::default(),
        directory: layout.topics_dir.common_directory().to_owned(),
        layout: Arc::new(layout),
        rotation: Rotation { partition_records, interval, schedule, on_group_change, ..Rotation::default() },
        part_size: config.int(part_size) as usize,
        retry_backoff: keys::read_retry_backoff(config, retry_backoff),
    })
}

fn reject_java_features(class: SinkClass, config: &ParsedConfig) -> Result<(), SettingError> {
    if class == SinkClass::ConfluentHdfs && config.bool(HIVE) {
        return Err(needs_jar(HIVE, "the Hive metastore", "Set it to false and declare an external table"));
    }
    if class == SinkClass::ConfluentS3 && config.bool(TAGGING) {
        return Err(needs_jar(TAGGING, "object tags", "Set it to false"));
    }
    match config.string(STORAGE) {
        storage if storage.is_empty() || storage.starts_with("io.confluent.connect.") => Ok(()),
        _ => Err(needs_jar(STORAGE, "custom storage classes", "Remove the setting")),
    }
}

fn layout(
    class: SinkClass,
    config: &ParsedConfig,
    tombstone_directory: Option<String>,
) -> Result<DirectoryLayout, SettingError> {
    let is_hdfs = class == SinkClass::ConfluentHdfs;
    let directory_delimiter = delimiter(config, DIRECTORY_DELIM)?;
    let mut levels = partitioner(config, directory_delimiter)?;
    let rotation_time = match levels.first() {
        Some(Level::Time(source, _)) => source.clone(),
        _ => TimeSource::Clock,
    };
    match (class == SinkClass::ConfluentS3).then(|| config.string(SCHEMA_AFFIX).to_ascii_uppercase()).as_deref() {
        Some("PREFIX") => levels.insert(0, Level::SchemaName),
        Some("SUFFIX") => levels.push(Level::SchemaName),
        _ => {}
    }
    let tombstone_directory = tombstone_directory.map(|directory| match normalize(&directory)? {
        directory if directory.is_empty() => Err("a directory name is required".to_owned()),
        directory => Ok(directory),
    });
    // HDFS does not allow colons. Without slashes between fields, `=` in a value could pass for the next field.
    let escaping =
        Escaping::JAVA.and(if is_hdfs { ":" } else { "" }).and(if directory_delimiter == "/" { "" } else { "=" });
    Ok(DirectoryLayout {
        topics_dir: match is_hdfs {
            true => TopicsDir::with_variables(config.string(TOPICS_DIR), capture_groups(config)?),
            false => TopicsDir::fixed(config.string(TOPICS_DIR)),
        }
        .on(TOPICS_DIR)?,
        delimiter: directory_delimiter.to_owned(),
        levels,
        tombstone_directory: tombstone_directory.transpose().on("tombstone.encoded.partition")?,
        names: FileNames {
            delimiter: if is_hdfs { "+" } else { delimiter(config, FILE_DELIM)? }.to_owned(),
            offset_width: config.int(PAD_WIDTH) as usize,
            has_last_offset: is_hdfs,
            has_length_limit: is_hdfs,
        },
        escaping,
        rotation_time,
    })
}

fn delimiter<'a>(config: &'a ParsedConfig, name: &str) -> Result<&'a str, SettingError> {
    let delimiter = config.string(name);
    let is_forbidden = |c: char| c.is_ascii_digit() || c.is_control() || matches!(c, '/' | '%');
    if delimiter == "/" || !(delimiter.is_empty() || delimiter.contains(is_forbidden)) {
        return Ok(delimiter);
    }
    Err(invalid(name, "different files could get the same path. Use /, or a string without digits, slashes and %"))
}

fn capture_groups(config: &ParsedConfig) -> Result<Option<Regex>, SettingError> {
    let compile = |pattern| whole_pattern(pattern, Regex::new);
    Some(config.string(CAPTURE_GROUPS))
        .filter(|pattern| !pattern.is_empty())
        .map(compile)
        .transpose()
        .on(CAPTURE_GROUPS)
}

fn partitioner(config: &ParsedConfig, delimiter: &str) -> Result<Vec<Level>, SettingError> {
    let class = config.string(PARTITIONER);
    let name = PARTITIONER_PACKAGES.iter().find_map(|package| class.strip_prefix(package)).unwrap_or(class);
    let quoted = delimiter.replace('\'', "''");
    let daily = format!("'year='YYYY'{quoted}month='MM'{quoted}day='dd");
    let (duration_ms, pattern) = match name {
        "DefaultPartitioner" => return Ok(vec![Level::KafkaPartition]),
        "FieldPartitioner" => {
            let fields = config.list(FIELDS);
            if fields.is_empty() || fields.iter().any(String::is_empty) {
                return Err(invalid(FIELDS, "FieldPartitioner needs the names of one or more fields"));
            }
            return Ok(fields.iter().map(|name| Level::Field(name.clone(), Dialect::Java)).collect());
        }
        "DailyPartitioner" => (24 * MS_PER_HOUR, daily),
        "HourlyPartitioner" => (MS_PER_HOUR, format!("{daily}'{quoted}hour='HH")),
        "TimeBasedPartitioner" => {
            let pattern = config.string(PATH_FORMAT);
            (config.long(DURATION), pattern.strip_suffix(delimiter).unwrap_or(pattern).to_owned())
        }
        _ => {
            let alternative = "Use Confluent's Default, Field, TimeBased, Daily or Hourly partitioner";
            return Err(needs_jar(PARTITIONER, &format!("the partitioner {class:?}"), alternative));
        }
    };
    if duration_ms <= 0 {
        return Err(invalid(DURATION, "TimeBasedPartitioner needs a positive duration, such as 3600000 for an hour"));
    }
    let pattern = DatePattern::parse(&pattern).on(PATH_FORMAT)?;
    let language = config.string(LOCALE).split(['-', '_']).next().unwrap_or_default().to_ascii_lowercase();
    // `US` is not a language, but it is common in configurations, and Java falls back to English for it.
    if pattern.has_words() && !matches!(language.as_str(), "" | "en" | "us") {
        let feature = "names of months and days in languages other than English";
        return Err(needs_jar(LOCALE, feature, "Use numbers in path.format"));
    }
    let buckets = TimeBuckets::new(duration_ms, pattern, keys::time_zone(config, TIMEZONE)?);
    Ok(vec![Level::Time(time_source(config)?, buckets)])
}

fn time_source(config: &ParsedConfig) -> Result<TimeSource, SettingError> {
    let class = config.string(EXTRACTOR);
    let short = class.strip_prefix(EXTRACTOR_PREFIX).and_then(|name| name.strip_suffix("TimestampExtractor"));
    match (short.unwrap_or(class), config.string(TIMESTAMP_FIELD)) {
        ("Wallclock", _) => Ok(TimeSource::Clock),
        ("Record", _) => Ok(TimeSource::Record),
        ("RecordField", "") => Err(invalid(TIMESTAMP_FIELD, "RecordField needs the name of a field")),
        ("RecordField", field) => Ok(TimeSource::Field(field.to_owned(), Dialect::Java)),
        _ => Err(needs_jar(EXTRACTOR, &format!("the extractor {class:?}"), "Use Wallclock, Record or RecordField")),
    }
}
