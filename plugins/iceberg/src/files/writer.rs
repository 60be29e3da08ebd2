//! Writes a data file with bounded memory and correct bounds.

use std::collections::{HashMap, HashSet};

use arrow_array::cast::AsArray;
use arrow_array::{Array, RecordBatch};
use arrow_schema::DataType;
use iceberg::compression::CompressionCodec;
use iceberg::spec::{DataFile, DataFileBuilder, Datum, SchemaRef, TableMetadata, TableProperties};
use iceberg::writer::file_writer::{FileWriter, FileWriterBuilder, ParquetWriter, ParquetWriterBuilder};
use iceberg_parquet::basic::{BrotliLevel, Compression, GzipLevel, ZstdLevel};
use iceberg_parquet::errors::ParquetError;
use iceberg_parquet::file::properties::{EnabledStatistics, WriterProperties};

use super::Files;
use crate::error::{Error, Result};

/// A writer holds a row group in memory twice, and a reader once.
const ROW_GROUP_BYTES_MAX: usize = 8 << 20;
const PAGE_BYTES_MAX: usize = 256 << 10;

/// The amount of Arrow data that is encoded without yielding.
const SLICE_BYTES_MAX: usize = 1 << 20;

/// Parquet's statistics truncate longer values.
const BOUND_BYTES_MAX: usize = 128;

pub(super) struct Writer {
    parquet: ParquetWriter,
    schema: SchemaRef,
    spec_id: i32,
    slice_bytes: usize,
    /// The fields that have only short values. The library computes a file's bounds without the row groups whose
    /// statistics are truncated, so the bounds of other fields would make filtered reads lose rows.
    bounded_fields: HashSet<i32>,
}

impl Writer {
    pub async fn new(files: &Files, schema: SchemaRef) -> Result<Writer> {
        let output = files.storage.io().new_output(files.layout.new_parquet_path("data"))?;
        let builder = ParquetWriterBuilder::new(WriterProperties::clone(&files.properties), schema.clone());
        let parquet = builder.build(output).await?;

        let slice_bytes = files.properties.max_row_group_bytes().unwrap_or(usize::MAX).min(SLICE_BYTES_MAX);
        let bounded_fields = schema.as_struct().fields().iter().map(|field| field.id).collect();

        Ok(Writer { parquet, schema, spec_id: files.spec_id, slice_bytes, bounded_fields })
    }

    pub async fn write(&mut self, batch: &RecordBatch) -> Result<()> {
        let mut bytes = 0;
        for (field, column) in self.schema.as_struct().fields().iter().zip(batch.columns()) {
            bytes += column.to_data().get_slice_memory_size()?;
            if has_long_value(column) {
                self.bounded_fields.remove(&field.id);
            }
        }

        let rows = batch.num_rows();
        let slice_rows = (rows * self.slice_bytes / bytes.max(1)).max(1);
        for start in (0..rows).step_by(slice_rows) {
            self.parquet.write(&batch.slice(start, slice_rows.min(rows - start))).await?;
            tokio::task::yield_now().await;
        }

        Ok(())
    }

    /// Returns `None` if there were no rows.
    pub async fn close(self) -> Result<Option<DataFile>> {
        let Some(mut builder) = self.parquet.close().await?.pop() else { return Ok(None) };
        let file = build(builder.partition_spec_id(self.spec_id))?;

        let reliable = |bounds: &HashMap<i32, Datum>| {
            let mut bounds = bounds.clone();
            bounds.retain(|id, _| self.bounded_fields.contains(id));
            bounds
        };
        builder.lower_bounds(reliable(file.lower_bounds()));
        builder.upper_bounds(reliable(file.upper_bounds()));

        build(&builder).map(Some)
    }
}

pub(super) fn build(builder: &DataFileBuilder) -> Result<DataFile> {
    builder.build().map_err(|error| Error::other(format!("cannot describe a new file: {error}")))
}

fn has_long_value(column: &dyn Array) -> bool {
    let is_long = |length: usize| length > BOUND_BYTES_MAX;

    match column.data_type() {
        DataType::Utf8 => column.as_string::<i32>().offsets().lengths().any(is_long),
        DataType::LargeBinary => column.as_binary::<i64>().offsets().lengths().any(is_long),
        DataType::FixedSizeBinary(length) => is_long(*length as usize),
        _ => false,
    }
}

/// Applies the table's `write.parquet.*` properties. They can lower the sizes, but not raise them.
pub(crate) fn properties(metadata: &TableMetadata) -> Result<WriterProperties> {
    let table = metadata.table_properties();
    let has_level = metadata.properties().contains_key(TableProperties::PROPERTY_PARQUET_COMPRESSION_LEVEL);
    let compression = compression(table.parquet_compression_codec()?, has_level)
        .map_err(|error| Error::other(format!("{error}; change the table's write.parquet.compression-* properties")))?;

    let builder = WriterProperties::builder()
        .set_compression(compression)
        .set_max_row_group_bytes(Some(table.parquet_row_group_size_bytes()?.clamp(1, ROW_GROUP_BYTES_MAX)))
        .set_data_page_size_limit(table.parquet_page_size_bytes()?.clamp(1, PAGE_BYTES_MAX))
        .set_dictionary_page_size_limit(table.parquet_dict_size_bytes()?.clamp(1, PAGE_BYTES_MAX))
        .set_data_page_row_count_limit(table.parquet_page_row_limit()?.max(1))
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_statistics_truncate_length(Some(BOUND_BYTES_MAX));

    Ok(builder.build())
}

fn compression(codec: CompressionCodec, has_level: bool) -> Result<Compression, ParquetError> {
    Ok(match codec {
        CompressionCodec::None => Compression::UNCOMPRESSED,
        CompressionCodec::Snappy => Compression::SNAPPY,
        CompressionCodec::Lz4 | CompressionCodec::Lz4Raw => Compression::LZ4_RAW,
        CompressionCodec::Zstd(level) if has_level => Compression::ZSTD(ZstdLevel::try_new(level.into())?),
        CompressionCodec::Zstd(_) => Compression::ZSTD(ZstdLevel::try_new(1)?),
        CompressionCodec::Gzip(level) => Compression::GZIP(GzipLevel::try_new(level.into())?),
        CompressionCodec::Brotli(level) => Compression::BROTLI(BrotliLevel::try_new(level.into())?),
        CompressionCodec::Lzo => return Err(ParquetError::General("LZO is not supported".to_owned())),
    })
}
