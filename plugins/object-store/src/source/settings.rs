//! Defines and parses the settings of the source.

use std::time::Duration;

use connect_api::Importance::{High, Low, Medium};
use connect_api::java_text::whole_pattern;
use connect_api::{ConfigDef, ConfigKey, ConfigValue, ConnectError, ParsedConfig, Props, Result, Type, Validator};
use connect_file_formats::text::{Charset, CsvHeader, CsvReadOptions};
use regex::Regex;

use super::format::{Format, ReadOptions};
use super::names::{AIVEN_NAMES, NameRules, SINK_NAMES};
use crate::content::aiven::{Field, Output};
use crate::content::{csv_delimiter, define_group, invalid_setting, separator};
use crate::store::{StoreFamily, StoreSettings};

/// Task settings, which the connector sets.
pub const TASK_INDEX: &str = "task.index";
pub const TASK_COUNT: &str = "task.count";
/// Stands for the original topic in the setting `topic`.
pub const ORIGINAL_TOPIC: &str = "${topic}";

const TOPIC: &str = "topic";
const CONTENT: &str = "file.content";
const FORMAT: &str = "format";
const PATH_REGEX: &str = "file.path.regex";
const NAME_REGEX: &str = "file.name.regex";
const KEEP_PARTITIONS: &str = "keep.partitions";
const SCAN_INTERVAL: &str = "scan.interval.ms";
const MAX_FILES: &str = "max.files";
const CHANGED_FILES: &str = "behavior.on.changed.files";
const BATCH_SIZE: &str = "batch.size";
const RETRY_BACKOFF: &str = "retry.backoff.ms";
const CSV_CHARSET: &str = "csv.charset";
const CSV_HEADER_ROW: &str = "csv.header.row";
const CSV_PAD: &str = "csv.pad.short.rows";
const CSV_KEEP_EMPTY: &str = "csv.keep.empty.rows";
const CSV_FORMULAS: &str = "csv.escape.formulas";
const CSV_SKIP_SPACES: &str = "csv.skip.spaces";
const PATH_COLUMNS: &str = "partition.columns";
const LONG_NUMBERS: &str = "json.long.numbers.as.strings";
const BYTES_SEPARATOR: &str = "bytes.separator";
const STORE_KEYS: &str = "store.kafka.keys";
const STORE_HEADERS: &str = "store.kafka.headers";
const TOMBSTONE_DIRECTORY: &str = "tombstone.encoded.partition";

/// What the rows of the files are.
#[derive(Debug, Clone)]
pub enum Content {
    /// Values. Unless the user has said so, a row that looks like a whole record is an error.
    Values {
        is_explicit: bool,
    },
    /// Whole records, as `ObjectStoreSink` stores them.
    Records,
    Aiven(Output),
}

/// What to do with a file that has changed since some of it was delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnChange {
    Fail,
    Skip,
    Reread,
}

pub struct SourceSettings {
    pub store: StoreSettings,
    pub topic: String,
    pub keeps_partitions: bool,
    pub adds_path_columns: bool,
    pub content: Content,
    pub names: NameRules,
    pub read: ReadOptions,
    /// Whether a file waits for its file of keys, and for its file of headers.
    pub needs_keys: bool,
    pub needs_headers: bool,
    pub tombstone_directory: String,
    pub on_change: OnChange,
    pub tolerates_errors: bool,
    pub max_files: usize,
    pub batch_size: usize,
    pub scan_interval: Duration,
    pub retry_backoff: Duration,
    pub task_index: u64,
    pub task_count: u64,
}

fn text(name: &str, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, Type::String, Medium, documentation).optional()
}

fn flag(name: &str, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, Type::Boolean, Low, documentation).default_value(false)
}

fn number(name: &str, default: i32, min: i32, documentation: &str) -> ConfigKey {
    ConfigKey::new(name, Type::Int, Low, documentation).default_value(default).validator(Validator::at_least(min))
}

pub fn definition() -> ConfigDef {
    let topic = "The topic to write to. ${topic} stands for the topic that a record was archived from.";
    let is_topic = |text: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        !text.is_empty() && text.replace(ORIGINAL_TOPIC, "").chars().all(is_allowed)
    };
    let files = vec![
        ConfigKey::new(TOPIC, Type::String, High, topic)
            .validator(Validator::text("a topic name, which may contain ${topic}", is_topic)),
        text(
            CONTENT,
            "What a row is: a value (the default), a record of ObjectStoreSink, or a row of Aiven's sink. If this is \
             not set, a file of whole records is an error.",
        )
        .validator(Validator::one_of_or_absent(&["values", "records", "aiven"])),
        text(
            FORMAT,
            "The format of all files, except .keys and .headers files. By default, the extension of each file \
             decides.",
        )
        .validator(Validator::one_of_or_absent(&Format::NAMES)),
        text(
            PATH_REGEX,
            "A regular expression that the whole path of a file, below store.url, must match. An example is \
             orders/.*[.]csv.",
        ),
        text(NAME_REGEX, "A regular expression that finds the groups topic, partition and offset in a path."),
        flag(
            KEEP_PARTITIONS,
            "Whether an archived record goes to its original partition. Otherwise the producer chooses one.",
        )
        .default_value(true),
        flag(PATH_COLUMNS, "Whether directories such as country=FR become fields, unless the file is an archived one.")
            .default_value(true),
        text(CHANGED_FILES, "What to do with a file that has changed since it was partly or wholly read.")
            .default_value("fail")
            .validator(Validator::one_of(&["fail", "skip", "reread"])),
        number(
            SCAN_INTERVAL,
            10_000,
            10,
            "How long to wait before looking for new files again, in milliseconds. In each scan, every task lists all \
             of store.url.",
        ),
        number(
            MAX_FILES,
            100_000,
            1,
            "The tasks fail if a scan selects more files than this. Each has an offset, which workers keep in memory.",
        ),
        number(BATCH_SIZE, 2000, 1, "The maximum number of records in a batch. A batch also ends at about 4 MiB."),
        number(
            RETRY_BACKOFF,
            200,
            0,
            "The delay in milliseconds before the first retry of a request. It grows to 30 seconds.",
        ),
    ];
    let formats = vec![
        text("csv.delimiter", "The character between cells, or the word tab. By default, it is detected."),
        text(CSV_CHARSET, "The character set of a CSV file without a byte order mark.")
            .default_value("UTF-8")
            .validator(Validator::text("a name such as windows-1252", |name| Charset::from_name(name).is_some())),
        ConfigKey::new(
            CSV_HEADER_ROW,
            Type::Int,
            Low,
            "The row of column names, from 1. With 0, columns are named column_1 and so on. By default, it is \
             detected.",
        )
        .optional(),
        flag(CSV_PAD, "Whether missing cells at the end of a row are null instead of an error."),
        flag(CSV_KEEP_EMPTY, "Whether a row of empty cells becomes a record."),
        flag(CSV_FORMULAS, "Whether to remove the apostrophe that the sink puts before formulas."),
        ConfigKey::new(
            CSV_SKIP_SPACES,
            Type::Boolean,
            Low,
            "Whether to drop spaces after a delimiter. By default, the header decides.",
        )
        .optional(),
        flag(
            LONG_NUMBERS,
            "Whether a JSON number that does not fit in 64 bits becomes a string. Otherwise it is a decimal without a \
             schema, which JsonConverter rejects.",
        ),
        text(BYTES_SEPARATOR, "The text between values in the bytes format. The default is a line break."),
    ];
    let confluent = vec![
        flag(
            STORE_KEYS,
            "Whether an archived file is read only once its .keys file exists. One that exists is always read.",
        ),
        flag(
            STORE_HEADERS,
            "Whether an archived file is read only once its .headers file exists. One that exists is always read.",
        ),
        text(TOMBSTONE_DIRECTORY, "The directory with the keys of tombstones.").default_value("tombstone"),
    ];
    let groups = [
        ("Files", files),
        ("Formats", formats),
        ("Confluent's archives", confluent),
        ("Aiven's archives", Output::keys()),
    ];
    let store = StoreFamily::Native.define(ConfigDef::new());
    groups.into_iter().fold(store, |definition, (group, keys)| define_group(definition, group, keys))
}

/// Validates each setting, and then the rules between settings.
pub fn validate(props: &Props) -> Vec<ConfigValue> {
    let mut values = definition().validate(props);
    if values.iter().all(|value| value.errors.is_empty())
        && let Err(error) = SourceSettings::parse(props)
    {
        let setting = error.message().split(':').next().unwrap_or_default();
        let index = values.iter().position(|value| value.name == setting).unwrap_or(0);
        values[index].errors.push(error.message().to_owned());
    }
    values
}

impl SourceSettings {
    /// Parses a configuration, without any I/O.
    pub fn parse(props: &Props) -> Result<SourceSettings> {
        let config = definition().parse(props)?;
        let content = content(&config, props)?;
        let millis = |name| Duration::from_millis(config.int(name) as u64);
        let task_number = |name: &str, default| match props.get(name) {
            Some(text) => text.parse().map_err(|_| ConnectError::config(format!("{name} is not a number"))),
            None => Ok(default),
        };
        Ok(SourceSettings {
            store: StoreSettings::parse(StoreFamily::Native, props)?,
            topic: config.string(TOPIC).to_owned(),
            keeps_partitions: config.bool(KEEP_PARTITIONS),
            adds_path_columns: config.bool(PATH_COLUMNS),
            names: name_rules(&config, &content)?,
            read: read_options(&config, props, &content)?,
            content,
            needs_keys: config.bool(STORE_KEYS),
            needs_headers: config.bool(STORE_HEADERS),
            tombstone_directory: config.string(TOMBSTONE_DIRECTORY).to_owned(),
            on_change: match config.string(CHANGED_FILES) {
                "skip" => OnChange::Skip,
                "reread" => OnChange::Reread,
                _ => OnChange::Fail,
            },
            tolerates_errors: props.get("errors.tolerance").is_some_and(|text| text.trim().eq_ignore_ascii_case("all")),
            max_files: config.int(MAX_FILES) as usize,
            batch_size: config.int(BATCH_SIZE) as usize,
            scan_interval: millis(SCAN_INTERVAL),
            retry_backoff: millis(RETRY_BACKOFF),
            task_index: task_number(TASK_INDEX, 0)?,
            task_count: task_number(TASK_COUNT, 1)?.max(1),
        })
    }
}

fn content(config: &ParsedConfig, props: &Props) -> Result<Content> {
    let has_header_converter = props.get("header.converter").is_some_and(|class| !class.trim().is_empty());
    match config.opt_string(CONTENT) {
        Some("records") if !has_header_converter => {
            let reason = "restoring records requires header.converter in the connector's configuration, because the \
                          default converter changes headers; use the same converters as the sink";
            Err(invalid_setting(CONTENT, reason))
        }
        Some("records") if config.opt_string(FORMAT) == Some("bytes") => {
            Err(invalid_setting(CONTENT, "the bytes format holds only values; remove this setting or format"))
        }
        Some("records") => Ok(Content::Records),
        Some("aiven") if matches!(config.opt_string(FORMAT), None | Some("bytes")) => {
            let reason = "the names of Aiven's files do not show their format; use the sink's format.output.type, \
                          which is csv by default";
            Err(invalid_setting(FORMAT, reason))
        }
        Some("aiven") => {
            let output = Output::parse(config)?;
            if output.fields.contains(&Field::Headers) && !has_header_converter {
                let reason = "restoring headers requires header.converter in the connector's configuration, because \
                              the default converter writes bytes as Base64; use the same converters as the sink";
                return Err(invalid_setting(CONTENT, reason));
            }
            Ok(Content::Aiven(output))
        }
        values => Ok(Content::Values { is_explicit: values.is_some() }),
    }
}

fn name_rules(config: &ParsedConfig, content: &Content) -> Result<NameRules> {
    let compile = |setting, pattern: &str| Regex::new(pattern).map_err(|error| invalid_setting(setting, error));
    let given = |setting| config.opt_string(setting).filter(|pattern| !pattern.is_empty());
    let default_names = if matches!(content, Content::Aiven(_)) { AIVEN_NAMES } else { SINK_NAMES };
    let origin = compile(NAME_REGEX, given(NAME_REGEX).unwrap_or(default_names))?;
    let has_group = |group| origin.capture_names().any(|name| name == Some(group));
    if !["topic", "partition", "offset"].into_iter().all(has_group) {
        let reason =
            r"it needs the groups topic, partition and offset, as in (?<topic>[^/]+)/(?<partition>\d+)-(?<offset>\d+)";
        return Err(invalid_setting(NAME_REGEX, reason));
    }
    let whole = |pattern| whole_pattern(pattern, Regex::new).map_err(|reason| invalid_setting(PATH_REGEX, reason));
    Ok(NameRules { origin, selection: given(PATH_REGEX).map(whole).transpose()? })
}

fn read_options(config: &ParsedConfig, props: &Props, content: &Content) -> Result<ReadOptions> {
    let delimiter = csv_delimiter(props)?;
    let header = match config.opt_int(CSV_HEADER_ROW).map(u64::try_from) {
        None => CsvHeader::Detect,
        Some(Ok(0)) => CsvHeader::None,
        Some(Ok(row)) => CsvHeader::Row(row),
        Some(Err(_)) => return Err(invalid_setting(CSV_HEADER_ROW, "rows count from 1, and 0 means no header")),
    };
    let csv = match content {
        Content::Records => CsvReadOptions { delimiter, header: CsvHeader::Row(1), ..CsvReadOptions::default() },
        _ => CsvReadOptions {
            delimiter,
            header,
            charset: Charset::from_name(config.string(CSV_CHARSET)),
            pad_short_rows: config.bool(CSV_PAD),
            keep_empty_rows: config.bool(CSV_KEEP_EMPTY),
            skip_spaces: config.opt_bool(CSV_SKIP_SPACES),
            unescape_formulas: config.bool(CSV_FORMULAS),
        },
    };
    let format = match (config.opt_string(FORMAT).and_then(Format::from_name), content) {
        (Some(Format::Csv), Content::Aiven(_)) => Some(Format::AivenCsv),
        (format, _) => format,
    };
    Ok(ReadOptions {
        format,
        csv,
        long_numbers_as_strings: config.bool(LONG_NUMBERS),
        separator: separator(props, BYTES_SEPARATOR),
    })
}
