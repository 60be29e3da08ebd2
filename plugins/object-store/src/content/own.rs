//! Defines the format settings of `ObjectStoreSinkConnector`.

use connect_api::{ConfigKey, Importance, ParsedConfig, Props, Result, Type, Validator};
use connect_converters::nulls::NullPolicy;
use connect_file_formats::avro::{self, AvroCodec, AvroOptions, Mapping};
use connect_file_formats::parquet::Layout;
use connect_file_formats::text::{self, BytesOptions, CsvOptions, JsonOptions};

use super::encoder::{Encoder, NULL_VALUES, Part, RowBuilder, Tombstones, parquet_writers};
use super::envelope::{EnvelopeWriter, Style};
use super::{
    COMPRESSIONS, SCRUB_NAMES, compression_level, compression_named, invalid_setting, is_byte_array_converter,
    level_key, scrub_key, separator,
};

const FORMAT: &str = "format";
const COMPRESSION: &str = "compression";
const CONTENT: &str = "file.content";
const CSV_DELIMITER: &str = "csv.delimiter";
const CSV_ESCAPE_FORMULAS: &str = "csv.escape.formulas";
const BYTES_SEPARATOR: &str = "bytes.separator";
const HEADER_CONVERTER: &str = "header.converter";

pub fn keys() -> Vec<ConfigKey> {
    use Importance::{High, Low, Medium};
    let text = |name, importance, documentation| ConfigKey::new(name, Type::String, importance, documentation);
    vec![
        text(FORMAT, High, "The file format.")
            .default_value("jsonl")
            .validator(Validator::one_of(&["jsonl", "csv", "bytes", "avro", "parquet"])),
        text(COMPRESSION, Medium, "The compression. The default is snappy for Parquet, and none for other formats.")
            .optional()
            .validator(Validator::one_of_or_absent(&COMPRESSIONS)),
        level_key(),
        text(
            CONTENT,
            High,
            "Whether to store only values, or whole records with keys, headers and timestamps. The bytes format \
             cannot store whole records.",
        )
        .default_value("values")
        .validator(Validator::one_of(&["values", "records"])),
        text(
            NULL_VALUES,
            Medium,
            "With fail, a tombstone is an error if only values are stored. With ignore, tombstones are dropped, also \
             from whole records.",
        )
        .default_value("fail")
        .validator(Validator::one_of(&["fail", "ignore"])),
        text(CSV_DELIMITER, Low, "The character between the cells of a CSV file, or the word tab.").default_value(","),
        ConfigKey::new(
            CSV_ESCAPE_FORMULAS,
            Type::Boolean,
            Low,
            "Whether to put an apostrophe before text that a spreadsheet would run as a formula. It does not apply to \
             whole records.",
        )
        .default_value(true),
        text(
            BYTES_SEPARATOR,
            Low,
            "The text after each value in the bytes format. The default is a line break. A value that contains it is \
             an error.",
        )
        .optional(),
        scrub_key(),
    ]
}

pub fn encoder(config: &ParsedConfig, props: &Props) -> Result<Encoder> {
    let format = config.string(FORMAT);
    let stores_records = config.string(CONTENT) == "records";
    let codec = config.opt_string(COMPRESSION).unwrap_or(if format == "parquet" { "snappy" } else { "none" });
    let level = compression_level(config, codec)?;
    let compression = compression_named(codec).with_level(level);
    let suffix = compression.extension();
    let (extension, writers) = match format {
        "jsonl" => {
            let options =
                JsonOptions { compression, numeric_decimals: true, nulls: NullPolicy::Keep, ..Default::default() };
            (format!(".jsonl{suffix}"), text::json_writers(options))
        }
        "csv" => {
            let delimiter = csv_delimiter(props)?.unwrap_or(b',');
            // The cells of whole records are JSON or Base64, which an apostrophe would corrupt.
            let escape_formulas = config.bool(CSV_ESCAPE_FORMULAS) && !stores_records;
            (format!(".csv{suffix}"), text::csv_writers(CsvOptions { delimiter, escape_formulas, compression }))
        }
        "bytes" => {
            let options =
                BytesOptions { separator: separator(props, BYTES_SEPARATOR), compression, ..Default::default() };
            (format!(".bin{suffix}"), text::bytes_writers(options))
        }
        "avro" => {
            let mapping = Mapping {
                nulls: NullPolicy::Keep,
                scrub_invalid_names: config.bool(SCRUB_NAMES),
                ..Mapping::default()
            };
            let options = AvroOptions {
                codec: avro_codec(codec)?,
                level,
                mapping,
                debezium_logical_types: true,
                ..Default::default()
            };
            (".avro".to_owned(), avro::writers(options))
        }
        _ => (".parquet".to_owned(), parquet_writers(COMPRESSION, codec, level, Layout::Standard)?),
    };
    let tombstones = match (config.string(NULL_VALUES), stores_records) {
        ("ignore", _) => Tombstones::Ignore,
        (_, true) => Tombstones::Write,
        _ => Tombstones::Fail("set file.content=records to store it, or behavior.on.null.values=ignore to drop it"),
    };
    let rows = stores_records.then(|| envelope_rows(format, props)).transpose()?;
    Ok(Encoder::new(extension, Part { writers, rows }, tombstones))
}

fn avro_codec(compression: &str) -> Result<AvroCodec> {
    let name = match compression {
        "none" => "null",
        "gzip" => "deflate",
        "zstd" => "zstandard",
        same => same,
    };
    AvroCodec::from_name(name).map_err(|reason| invalid_setting(COMPRESSION, reason))
}

fn envelope_rows(format: &str, props: &Props) -> Result<RowBuilder> {
    let style = match format {
        "jsonl" => Style::Json,
        "csv" => Style::Csv,
        "bytes" => {
            let reason = "the bytes format stores only values; use jsonl, csv, avro or parquet to store records";
            return Err(invalid_setting(CONTENT, reason));
        }
        _ => Style::Typed,
    };
    if props.get(HEADER_CONVERTER).is_none_or(|class| class.trim().is_empty()) {
        let reason = "storing records requires header.converter in the connector's configuration, because the default \
                      converter changes headers; set it to ByteArrayConverter to store them unchanged, or to \
                      StringConverter to store them as text";
        return Err(invalid_setting(CONTENT, reason));
    }
    let mut writer = EnvelopeWriter::new(style, is_byte_array_converter(props, HEADER_CONVERTER))?;
    Ok(Box::new(move |record| writer.row(record)))
}

/// Reads `csv.delimiter`, without trimming a tab.
pub fn csv_delimiter(props: &Props) -> Result<Option<u8>> {
    let Some(text) = props.get(CSV_DELIMITER) else { return Ok(None) };
    match (text.as_str(), text.trim().as_bytes()) {
        ("\t", _) | (_, b"tab" | b"\\t") => Ok(Some(b'\t')),
        (_, &[byte]) if byte != b'"' && !byte.is_ascii_alphanumeric() => Ok(Some(byte)),
        _ => Err(invalid_setting(CSV_DELIMITER, "the value must be tab, or one ASCII character such as , ; or |")),
    }
}
