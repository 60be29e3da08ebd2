//! Defines the format settings of Aiven's S3 sink.

mod compressed;
mod rows;

use connect_api::{ConfigKey, Importance, ParsedConfig, Props, Result, Type, Validator};
use connect_converters::nulls::NullPolicy;
use connect_file_formats::avro::Mapping;
use connect_file_formats::parquet::Layout;
use connect_file_formats::text::{self, BytesOptions, JsonLayout, JsonOptions};

use super::encoder::{Encoder, Part, RowBuilder, Tombstones, avro_writers, parquet_writers};
use super::{COMPRESSIONS, SCRUB_NAMES, compression_level, compression_named, invalid_setting, level_key, scrub_key};

pub const OUTPUT_TYPE: &str = "format.output.type";
pub const OUTPUT_TYPES: [&str; 5] = ["csv", "json", "jsonl", "avro", "parquet"];
/// The name of the Avro record that holds the fields.
pub const RECORD_NAME: &str = "connector_records";
const FIELDS: &str = "format.output.fields";
const FORMER_FIELDS: &str = "output_fields";
const VALUE_ENCODING: &str = "format.output.fields.value.encoding";
const ENVELOPE: &str = "format.output.envelope";
const COMPRESSION: &str = "file.compression.type";
const FORMER_COMPRESSION: &str = "output_compression";
const AVRO_CODEC: &str = "avro.codec";
const PARQUET_OPTIONS: &str = "connect.parquet.";

/// A part of a record. The variants are in JSON member order, which Java takes from a hash table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    Headers,
    Offset,
    Value,
    Key,
    Timestamp,
}

impl Field {
    pub const ALL: [Field; 5] = [Field::Key, Field::Value, Field::Offset, Field::Timestamp, Field::Headers];

    pub fn name(self) -> &'static str {
        match self {
            Field::Headers => "headers",
            Field::Offset => "offset",
            Field::Value => "value",
            Field::Key => "key",
            Field::Timestamp => "timestamp",
        }
    }
}

/// What a row contains. The source reads the same settings to restore it.
#[derive(Debug, Clone)]
pub struct Output {
    /// At least one field, in the configured order.
    pub fields: Vec<Field>,
    pub has_envelope: bool,
    /// Whether values are encoded in a CSV file.
    pub base64_values: bool,
}

impl Output {
    pub fn keys() -> Vec<ConfigKey> {
        let key = |name, kind, documentation| ConfigKey::new(name, kind, Importance::Medium, documentation);
        vec![
            key(
                FIELDS,
                Type::List,
                "The stored fields: key, value, offset, timestamp and headers. The default is value.",
            )
            .optional(),
            key(FORMER_FIELDS, Type::List, "The former name of format.output.fields.").optional(),
            key(VALUE_ENCODING, Type::String, "The encoding of values in CSV files.")
                .default_value("base64")
                .validator(Validator::one_of_ignoring_case(&["base64", "none"])),
            key(ENVELOPE, Type::Boolean, "Whether a row is an object of the fields, or the only field itself.")
                .default_value(true),
        ]
    }

    pub fn parse(config: &ParsedConfig) -> Result<Output> {
        let setting = if config.opt_list(FIELDS).is_some() { FIELDS } else { FORMER_FIELDS };
        let mut fields = Vec::new();
        for name in config.opt_list(setting).unwrap_or(&["value".to_owned()]) {
            match Field::ALL.into_iter().find(|field| field.name().eq_ignore_ascii_case(name)) {
                Some(field) if fields.contains(&field) => {
                    return Err(invalid_setting(setting, format!("{name} is listed twice")));
                }
                Some(field) => fields.push(field),
                None => {
                    let reason = format!("{name:?} is not one of key, value, offset, timestamp and headers");
                    return Err(invalid_setting(setting, reason));
                }
            }
        }
        if fields.is_empty() {
            return Err(invalid_setting(setting, "the list must not be empty"));
        }
        let has_envelope = config.bool(ENVELOPE);
        if !has_envelope && fields.len() > 1 {
            return Err(invalid_setting(ENVELOPE, format!("without an envelope, {setting} must have only one field")));
        }
        Ok(Output { fields, has_envelope, base64_values: config.string(VALUE_ENCODING).eq_ignore_ascii_case("base64") })
    }
}

pub(super) fn keys() -> Vec<ConfigKey> {
    let text = |name, documentation| ConfigKey::new(name, Type::String, Importance::Medium, documentation);
    let compression = |name, documentation| {
        let is_known = |text: &str| COMPRESSIONS.iter().any(|name| name.eq_ignore_ascii_case(text));
        text(name, documentation).optional().validator(Validator::text("none, gzip, snappy or zstd", is_known))
    };
    let mut keys = vec![
        text(OUTPUT_TYPE, "The file format.")
            .default_value("csv")
            .validator(Validator::one_of_ignoring_case(&OUTPUT_TYPES)),
        compression(COMPRESSION, "The compression. The default is gzip, but none for Parquet."),
        compression(FORMER_COMPRESSION, "The former name of file.compression.type."),
        text(AVRO_CODEC, "The compression of Avro blocks: null, deflate, snappy or zstandard.").default_value("null"),
    ];
    keys.extend(Output::keys().into_iter().chain([level_key(), scrub_key(), NullPolicy::key(Importance::Low)]));
    keys
}

pub(super) fn encoder(config: &ParsedConfig, props: &Props) -> Result<Encoder> {
    let output = Output::parse(config)?;
    let codec = config.opt_string(COMPRESSION).or(config.opt_string(FORMER_COMPRESSION));
    let level = compression_level(config, codec.unwrap_or("gzip"))?;
    let compression = compression_named(codec.unwrap_or("gzip")).with_level(level);
    let mut extension = compression.extension().to_owned();
    let nulls = NullPolicy::from_config(config, false);
    let json = |layout| {
        text::json_writers(JsonOptions {
            layout,
            compression,
            numeric_decimals: false,
            nulls,
            plain_values_like_jackson: false,
        })
    };
    let (writers, rows): (_, Option<RowBuilder>) = match config.string(OUTPUT_TYPE).to_ascii_lowercase().as_str() {
        "json" => (json(JsonLayout::Array), rows::json(output)),
        "jsonl" => (json(JsonLayout::LinesWithoutLastNewline), rows::json(output)),
        "avro" => {
            extension.insert_str(0, ".avro");
            let mapping = Mapping { nulls, scrub_invalid_names: config.bool(SCRUB_NAMES), ..Mapping::default() };
            let writers = avro_writers(config.string(AVRO_CODEC), mapping)?;
            (compressed::wrap(writers, compression), Some(rows::typed(output, "io.aiven.avro.output.schema")))
        }
        "parquet" => {
            if let Some(setting) = props.keys().find(|name| name.starts_with(PARQUET_OPTIONS)) {
                let reason = "the built-in connector does not take the options of Java's Parquet writer. Remove the \
                              setting, or install the Java connector and do not set plugin.runtime=native";
                return Err(invalid_setting(setting, reason));
            }
            // As in Java, the name ends in `.gz` by default, although the file is then not compressed.
            let codec = config.opt_string(COMPRESSION).unwrap_or("none").to_ascii_lowercase();
            let writers = parquet_writers(COMPRESSION, &codec, level, Layout::ParquetAvro)?;
            (writers, Some(rows::typed(output, "io.aiven.parquet.output.schema")))
        }
        _ => {
            let (separator_after_last_row, reject_separator_in_value) = (false, false);
            let options = BytesOptions {
                separator: b"\n".to_vec(),
                separator_after_last_row,
                reject_separator_in_value,
                compression,
            };
            (text::bytes_writers(options), Some(Box::new(move |record| rows::csv_line(&output, record))))
        }
    };
    Ok(Encoder::new(extension, Part { writers, rows }, Tombstones::Write))
}
