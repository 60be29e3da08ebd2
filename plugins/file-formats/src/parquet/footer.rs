//! Finds, checks and decodes the footer of a file.

use std::panic::catch_unwind;

use parquet::basic::CompressionCodec;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};

use super::assemble::cause;
use super::node::MAX_DEPTH;
use super::schema_depth::schema_depth;
use crate::{Input, ReadError};

pub(super) const MAGIC: &[u8; 4] = b"PAR1";
const ENCRYPTED_MAGIC: &[u8; 4] = b"PARE";
/// Most footers fit in the first read.
const FIRST_READ_BYTES: u64 = 256 << 10;
const MAX_FOOTER_BYTES: u64 = 128 << 20;
/// An array or a map takes up to three levels of the Parquet schema.
const MAX_SCHEMA_DEPTH: usize = 3 * MAX_DEPTH;
/// The length of the footer, and the magic number.
const TAIL_BYTES: u64 = 8;

pub(super) fn read(input: &dyn Input) -> Result<ParquetMetaData, ReadError> {
    let invalid = |message: &str| ReadError::InvalidFile(message.to_owned());
    let size = input.size();
    if size < MAGIC.len() as u64 + TAIL_BYTES {
        return Err(invalid("the file is too short to be a Parquet file. Check the format, or upload the file again"));
    }
    let tail = input.read(size.saturating_sub(FIRST_READ_BYTES)..size).map_err(ReadError::Input)?;
    if tail.ends_with(ENCRYPTED_MAGIC) {
        return Err(invalid("the Parquet file is encrypted, which is not supported. Rewrite it without encryption"));
    }
    let Some((before, length)) = tail.strip_suffix(MAGIC).and_then(<[u8]>::split_last_chunk) else {
        return Err(invalid(
            "the file does not end with a Parquet footer, so it is truncated or has another format. Check the format, \
             or upload the file again",
        ));
    };
    let length = u64::from(u32::from_le_bytes(*length));
    if length > size - TAIL_BYTES {
        return Err(corrupt("the footer", "it is longer than the file"));
    }
    if length > MAX_FOOTER_BYTES {
        return Err(invalid("the Parquet footer is larger than 128 MiB. Rewrite the file with fewer row groups"));
    }
    let footer = match before.len().checked_sub(length as usize) {
        Some(start) => tail.slice(start..before.len()),
        None => input.read(size - TAIL_BYTES - length..size - TAIL_BYTES).map_err(ReadError::Input)?,
    };
    match schema_depth(&footer) {
        Some(..=MAX_SCHEMA_DEPTH) => {}
        Some(_) => return Err(invalid("the Parquet schema is nested too deeply. Rewrite the file with fewer levels")),
        None => return Err(corrupt("the footer", "its schema is malformed")),
    }
    let metadata = catch_unwind(|| ParquetMetaDataReader::decode_metadata(&footer))
        .map_err(|_| corrupt("the footer", "the decoder failed"))?
        .map_err(|error| corrupt("the footer", &cause(error)))?;
    check(&metadata, size)?;
    Ok(metadata)
}

/// Rejects what cannot be read before any row is returned.
fn check(metadata: &ParquetMetaData, size: u64) -> Result<(), ReadError> {
    let mut groups = metadata.row_groups().iter();
    let rows = groups.try_fold(0i64, |sum, group| sum.checked_add(group.num_rows()).filter(|next| *next >= sum));
    if rows.is_none() {
        return Err(corrupt("the footer", "a row group has an impossible number of rows"));
    }
    for chunk in metadata.row_groups().iter().filter(|group| group.num_rows() > 0).flat_map(|group| group.columns()) {
        let (path, codec) = (chunk.column_path(), chunk.compression_codec());
        if matches!(codec, CompressionCodec::BROTLI | CompressionCodec::LZO) {
            return Err(ReadError::InvalidFile(format!(
                "column {path} is compressed with {codec:?}, which is not supported. Rewrite the file with snappy, \
                 gzip, zstd or lz4"
            )));
        }
        if chunk.file_path().is_some() {
            return Err(ReadError::InvalidFile(format!(
                "column {path} is stored in another file, as in a _metadata summary. Exclude this file"
            )));
        }
        let start = u64::try_from(chunk.dictionary_page_offset().unwrap_or(chunk.data_page_offset()));
        let length = u64::try_from(chunk.compressed_size());
        if !matches!((start, length), (Ok(start), Ok(length)) if start + length <= size) {
            return Err(corrupt("the footer", &format!("column {path} lies outside the file")));
        }
    }
    Ok(())
}

pub(super) fn corrupt(location: &str, cause: &str) -> ReadError {
    ReadError::InvalidFile(format!(
        "cannot decode {location} of the Parquet file: {cause}. The file is corrupt or has encrypted columns; replace \
         or remove it"
    ))
}
