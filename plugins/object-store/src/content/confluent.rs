//! Defines the format settings of Confluent's S3, GCS, Azure Blob Storage and HDFS sinks.

use connect_api::{
    ConfigKey, ConnectError, Importance, ParsedConfig, Props, Result, SchemaAndValue, SchemaBuilder, SchemaRef, Struct,
    Type, Validator, Value, schema,
};
use connect_converters::nulls::NullPolicy;
use connect_converters::values::convert_to_string;
use connect_file_formats::WriterFactory;
use connect_file_formats::avro::Mapping;
use connect_file_formats::parquet::Layout;
use connect_file_formats::text::{self, BytesOptions, JsonOptions};

use super::encoder::{Encoder, NULL_VALUES, Part, RowBuilder, Tombstones, avro_writers, parquet_writers};
use super::projection::{Compatibility, ProjectingWriters};
use super::{
    ContentFamily, SCRUB_NAMES, compression_level, compression_named, invalid_setting, level_key, scrub_key, separator,
};

const FORMAT_CLASS: &str = "format.class";
const AVRO_CODEC: &str = "avro.codec";
const PARQUET_CODEC: &str = "parquet.codec";
const COMPATIBILITY: &str = "schema.compatibility";
const CONNECT_METADATA: &str = "connect.meta.data";
const ENHANCED_AVRO: &str = "enhanced.avro.schema.support";
const OPTIONAL_MAP_KEYS: &str = "allow.optional.map.keys";
const REPORT_TOMBSTONES: &str = "report.null.values.to.dlq";
const DECIMAL_FORMAT: &str = "json.decimal.format";
const COMPRESSION_LEVEL: &str = "s3.compression.level";
const BYTES_EXTENSION: &str = "format.bytearray.extension";
const BYTES_SEPARATOR: &str = "format.bytearray.separator";
const STORE_KEYS: &str = "store.kafka.keys";
const STORE_HEADERS: &str = "store.kafka.headers";
const KEYS_CLASS: &str = "keys.format.class";
const HEADERS_CLASS: &str = "headers.format.class";
const TOMBSTONE_DIRECTORY: &str = "tombstone.encoded.partition";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Avro,
    Json,
    Parquet,
    ByteArray,
    String,
}

impl Format {
    /// Recognizes a class by its simple name, because each connector has its own packages.
    fn of_class(class: &str) -> Option<Format> {
        match class.strip_prefix("io.confluent.connect.")?.rsplit('.').next()? {
            "AvroFormat" => Some(Format::Avro),
            "JsonFormat" => Some(Format::Json),
            "ParquetFormat" => Some(Format::Parquet),
            "ByteArrayFormat" => Some(Format::ByteArray),
            "StringFormat" => Some(Format::String),
            _ => None,
        }
    }

    fn of_setting(config: &ParsedConfig, setting: &str) -> Format {
        config.opt_string(setting).and_then(Format::of_class).unwrap_or(Format::Avro)
    }
}

fn compression_setting(family: ContentFamily) -> Option<&'static str> {
    match family {
        ContentFamily::ConfluentS3 => Some("s3.compression.type"),
        ContentFamily::ConfluentGcs => Some("gcs.compression.type"),
        ContentFamily::ConfluentAzure => Some("az.compression.type"),
        _ => None,
    }
}

/// Confluent's S3 sink has a setting of its own for the level.
fn has_common_level(family: ContentFamily) -> bool {
    matches!(family, ContentFamily::ConfluentGcs | ContentFamily::ConfluentAzure)
}

pub fn keys(family: ContentFamily) -> Vec<ConfigKey> {
    use Importance::{High, Low};
    let text = |name, documentation| ConfigKey::new(name, Type::String, Low, documentation);
    let flag = |name, documentation| ConfigKey::new(name, Type::Boolean, Low, documentation);
    let class = |name, importance, documentation| {
        let expected = "Confluent's AvroFormat, JsonFormat, ParquetFormat, ByteArrayFormat or StringFormat class";
        let validator = Validator::text(expected, |class| Format::of_class(class).is_some());
        ConfigKey::new(name, Type::String, importance, documentation).validator(validator)
    };
    let format = class(FORMAT_CLASS, High, "The class that names the format of the values.");
    let null_values = text(NULL_VALUES, "What to do with tombstones.");
    let (format, null_values) = match family {
        ContentFamily::ConfluentHdfs => {
            (format.default_value("io.confluent.connect.hdfs.avro.AvroFormat"), null_values.default_value("write"))
        }
        _ => (format, null_values.default_value("fail")),
    };
    let mut keys = vec![
        format,
        null_values.validator(Validator::one_of_ignoring_case(&["fail", "ignore", "write"])),
        text(COMPATIBILITY, "Which schema versions are converted to the schema of the open file.")
            .default_value("NONE")
            .validator(Validator::one_of_ignoring_case(&["NONE", "BACKWARD", "FORWARD", "FULL"])),
        text(AVRO_CODEC, "The compression of Avro files: null, deflate, snappy or zstandard.").default_value("null"),
        text(PARQUET_CODEC, "The compression of Parquet files: none, snappy, gzip or zstd.").default_value("snappy"),
        flag(CONNECT_METADATA, "Whether Avro schemas include Connect's metadata.").default_value(true),
        flag(ENHANCED_AVRO, "Whether Avro schemas keep their enums and packages.").default_value(true),
        flag(OPTIONAL_MAP_KEYS, "Whether a map with optional string keys is an Avro map.").default_value(false),
        text(DECIMAL_FORMAT, "How decimals are written in JSON.")
            .default_value("BASE64")
            .validator(Validator::one_of_ignoring_case(&["BASE64", "NUMERIC"])),
        text(BYTES_EXTENSION, "The extension of files in ByteArrayFormat.")
            .default_value(".bin")
            .validator(Validator::text("an extension without /", |text| !text.contains('/'))),
        text(BYTES_SEPARATOR, "The text after each value in ByteArrayFormat. The default is a line break.").optional(),
        flag(STORE_KEYS, "Whether to store the keys in files of their own.").default_value(false),
        class(KEYS_CLASS, Low, "The class that names the format of the keys. The default is Avro.").optional(),
        flag(STORE_HEADERS, "Whether to store the headers in files of their own.").default_value(false),
        class(HEADERS_CLASS, Low, "The class that names the format of the headers. The default is Avro.").optional(),
        scrub_key(),
        NullPolicy::key(Low),
    ];
    keys.extend(compression_setting(family).map(|name| {
        text(name, "The compression of files in JsonFormat and ByteArrayFormat.")
            .default_value("none")
            .validator(Validator::one_of(&["none", "gzip"]))
    }));
    keys.extend(has_common_level(family).then(level_key));
    if family == ContentFamily::ConfluentS3 {
        keys.extend([
            flag(REPORT_TOMBSTONES, "Whether ignored tombstones go to the dead letter queue.").default_value(true),
            ConfigKey::new(COMPRESSION_LEVEL, Type::Int, Low, "The gzip level, or -1 for the default.")
                .default_value(-1)
                .validator(Validator::between(-1, 9)),
            text(TOMBSTONE_DIRECTORY, "The directory for the keys of tombstones.")
                .default_value("tombstone")
                .validator(Validator::non_empty()),
        ]);
    }
    keys
}

pub fn tombstone_directory(config: &ParsedConfig) -> Option<String> {
    config.string(NULL_VALUES).eq_ignore_ascii_case("write").then(|| config.string(TOMBSTONE_DIRECTORY).to_owned())
}

pub fn encoder(family: ContentFamily, config: &ParsedConfig, props: &Props) -> Result<Encoder> {
    let compatibility = match config.string(COMPATIBILITY).to_ascii_uppercase().as_str() {
        "BACKWARD" | "FULL" => Compatibility::Backward,
        "FORWARD" => Compatibility::Forward,
        _ => Compatibility::None,
    };
    let (extension, inner) = writers(family, Format::of_setting(config, FORMAT_CLASS), config, props)?;
    let values = Part { writers: Box::new(ProjectingWriters { inner, compatibility }), rows: None };
    let mut encoder = Encoder::new(extension, values, tombstones(family, config, props)?);
    if config.bool(STORE_KEYS) {
        let format = Format::of_setting(config, KEYS_CLASS);
        let (extension, writers) = writers(family, format, config, props)?;
        encoder.add(format!(".keys{extension}"), Part { writers, rows: Some(key_rows(format)) });
    }
    if config.bool(STORE_HEADERS) {
        let format = Format::of_setting(config, HEADERS_CLASS);
        let (extension, writers) = writers(family, format, config, props)?;
        encoder.add(format!(".headers{extension}"), Part { writers, rows: Some(header_rows(format)?) });
    }
    Ok(encoder)
}

fn has_dead_letter_queue(props: &Props) -> bool {
    let setting = |name| props.get(name).map_or("", |value: &String| value.trim());
    setting("errors.tolerance").eq_ignore_ascii_case("all") && !setting("errors.deadletterqueue.topic.name").is_empty()
}

fn tombstones(family: ContentFamily, config: &ParsedConfig, props: &Props) -> Result<Tombstones> {
    let is_reported = family == ContentFamily::ConfluentS3 && config.bool(REPORT_TOMBSTONES);
    match config.string(NULL_VALUES).to_ascii_lowercase().as_str() {
        "ignore" if is_reported && has_dead_letter_queue(props) => {
            Ok(Tombstones::Fail("set report.null.values.to.dlq=false to drop it without a dead letter"))
        }
        "ignore" => Ok(Tombstones::Ignore),
        "fail" => Ok(Tombstones::Fail("set behavior.on.null.values to ignore or write")),
        _ if family != ContentFamily::ConfluentS3 => Ok(Tombstones::Write),
        _ if config.bool(STORE_KEYS) => Ok(Tombstones::WriteWithoutValue),
        _ => Err(invalid_setting(NULL_VALUES, "writing tombstones requires store.kafka.keys=true")),
    }
}

/// Returns the extension and the writers of a format.
fn writers(
    family: ContentFamily,
    format: Format,
    config: &ParsedConfig,
    props: &Props,
) -> Result<(String, Box<dyn WriterFactory>)> {
    let codec = compression_setting(family).map_or("none", |name| config.string(name));
    let level = match family {
        ContentFamily::ConfluentS3 => config.int(COMPRESSION_LEVEL).try_into().ok(),
        _ if has_common_level(family) => compression_level(config, codec)?,
        _ => None,
    };
    let compression = compression_named(codec).with_level(level);
    let suffix = compression.extension();
    let nulls = NullPolicy::from_config(config, false);
    let bytes = |separator| {
        text::bytes_writers(BytesOptions {
            separator,
            compression,
            reject_separator_in_value: false,
            ..Default::default()
        })
    };
    Ok(match format {
        Format::Json => {
            let numeric_decimals = config.string(DECIMAL_FORMAT).eq_ignore_ascii_case("NUMERIC");
            let options = JsonOptions {
                numeric_decimals,
                nulls,
                plain_values_like_jackson: true,
                compression,
                ..Default::default()
            };
            (format!(".json{suffix}"), text::json_writers(options))
        }
        Format::ByteArray => {
            (format!("{}{suffix}", config.string(BYTES_EXTENSION)), bytes(separator(props, BYTES_SEPARATOR)))
        }
        Format::String => (format!(".txt{suffix}"), bytes(b"\n".to_vec())),
        Format::Avro => {
            let mapping = Mapping {
                connect_metadata: config.bool(CONNECT_METADATA),
                enhanced_schema_support: config.bool(ENHANCED_AVRO),
                allow_optional_map_keys: config.bool(OPTIONAL_MAP_KEYS),
                scrub_invalid_names: config.bool(SCRUB_NAMES),
                nulls,
                ..Mapping::default()
            };
            (".avro".to_owned(), avro_writers(config.string(AVRO_CODEC), mapping)?)
        }
        Format::Parquet if config.bool(OPTIONAL_MAP_KEYS) => {
            let reason = "the built-in connector supports this only for Avro. Set it to false to store such maps as \
                          lists, or install the Java connector and do not set plugin.runtime=native";
            return Err(invalid_setting(OPTIONAL_MAP_KEYS, reason));
        }
        Format::Parquet => {
            let codec = config.string(PARQUET_CODEC).to_ascii_lowercase();
            let infix = match codec.as_str() {
                _ if family == ContentFamily::ConfluentHdfs => String::new(),
                "none" | "uncompressed" => String::new(),
                "gzip" => ".gz".to_owned(),
                "lz4_raw" => ".lz4raw".to_owned(),
                name => format!(".{name}"),
            };
            (format!("{infix}.parquet"), parquet_writers(PARQUET_CODEC, &codec, None, Layout::ParquetAvro)?)
        }
    })
}

fn key_rows(format: Format) -> RowBuilder {
    let mut wrapper: Option<SchemaRef> = None;
    Box::new(move |record| {
        if record.key.value.is_null() {
            return Err(ConnectError::data("the record has no key, which store.kafka.keys=true requires")
                .with_setting("store.kafka.keys"));
        }
        if format != Format::Parquet {
            return Ok(record.key.clone());
        }
        let Some(key_schema) = &record.key.schema else {
            return Ok(SchemaAndValue::new(None, vec![(Value::from("key"), record.key.value.clone())]));
        };
        let cached = wrapper.take().filter(|wrapper| wrapper.fields()[0].schema == *key_schema);
        let schema = cached.unwrap_or_else(|| wrapper_schema("RecordKey", "key", key_schema));
        wrap(wrapper.insert(schema), record.key.value.clone())
    })
}

fn header_rows(format: Format) -> Result<RowBuilder> {
    if matches!(format, Format::ByteArray | Format::String) {
        return Err(invalid_setting(HEADERS_CLASS, "headers require AvroFormat, JsonFormat or ParquetFormat"));
    }
    let string = || schema::STRING.clone();
    let entry = SchemaBuilder::new_struct().field("key", string()).field("value", string()).build();
    let list = SchemaBuilder::array(entry.clone()).build();
    let wrapper = wrapper_schema("RecordHeaders", "headers", &list);
    Ok(Box::new(move |record| {
        if record.headers.is_empty() {
            return Err(ConnectError::data("the record has no headers, which store.kafka.headers=true requires")
                .with_setting("store.kafka.headers"));
        }
        let headers = record.headers.iter().map(|header| {
            let value = convert_to_string(&header.value.value)?.ok_or_else(|| {
                ConnectError::data(format!("the header {:?} is null, which a headers file cannot hold", header.key))
            })?;
            Ok(Struct::from_values(entry.clone(), vec![header.key.clone().into(), value.into()])?.into())
        });
        let headers = Value::from(headers.collect::<Result<Vec<Value>>>()?);
        if format == Format::Avro { Ok(SchemaAndValue::new(list.clone(), headers)) } else { wrap(&wrapper, headers) }
    }))
}

fn wrapper_schema(name: &str, field: &str, schema: &SchemaRef) -> SchemaRef {
    SchemaBuilder::new_struct().name(name).field(field, schema.clone()).build()
}

fn wrap(wrapper: &SchemaRef, value: Value) -> Result<SchemaAndValue> {
    Ok(SchemaAndValue::new(wrapper.clone(), Struct::from_values(wrapper.clone(), vec![value])?))
}
