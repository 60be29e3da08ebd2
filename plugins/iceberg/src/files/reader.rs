//! Reads the columns of a Parquet file by field ID, with bounded memory.
//!
//! The library's `ArrowReader` is not used. If the types agree, it matches columns by name or position, and so returns
//! the values of a dropped column for a new one.

use std::sync::Arc;

use arrow_array::{RecordBatch, RecordBatchOptions, new_null_array};
use arrow_cast::{CastOptions, cast_with_options};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use iceberg::arrow::{ArrowFileReader, schema_to_arrow_schema};
use iceberg::io::{FileMetadata, InputFile};
use iceberg::spec::{DataFile, DataFileFormat, NameMapping, NestedFieldRef, Schema};
use iceberg_parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use iceberg_parquet::arrow::{ParquetRecordBatchStreamBuilder, ProjectionMask};
use iceberg_parquet::errors::ParquetError;
use iceberg_parquet::file::metadata::{PageIndexPolicy, ParquetMetaDataReader};
use iceberg_parquet::file::page_index::offset_index::OffsetIndexMetaData;
use iceberg_parquet::schema::types::Type;

use super::{Files, REBUILD, read_error};
use crate::columns::replace_infinities_in_batch;
use crate::error::{Error, Result};

const FOOTER_BYTES_HINT: usize = 64 << 10;
const BATCH_ROWS_MAX: usize = 8192;
const BATCH_BYTES: usize = 2 << 20;

/// Larger row groups are fetched in parts, if the file has an index of its pages.
const PART_BYTES: usize = 16 << 20;

type Batches = BoxStream<'static, Result<RecordBatch>>;

struct Reader {
    input: InputFile,
    size: u64,
    footer: ArrowReaderMetadata,
    mask: ProjectionMask,
    schema: arrow_schema::SchemaRef,
    /// The index of each of `schema`'s columns in a decoded batch, if the file has that column.
    sources: Vec<Option<usize>>,
    has_finite_times: bool,
}

/// Rows that are fetched together.
struct Part {
    row_group: usize,
    offset: usize,
    rows: usize,
    batch_rows: usize,
}

/// Returns all rows in order, including deleted ones. A column that the file lacks is null.
pub(super) async fn read(files: &Files, file: &DataFile, fields: &[NestedFieldRef]) -> Result<Batches> {
    let path = file.file_path().to_owned();
    let reader = Reader::open(files, file, fields).await.map_err(|error| read_error(&path, error))?;
    let reader = Arc::new(reader);

    let row_groups = 0..reader.footer.metadata().num_row_groups();
    let parts: Vec<Part> = row_groups.flat_map(|row_group| reader.parts(row_group)).collect();
    let batches = stream::iter(parts).then(move |part| reader.clone().read_part(part)).try_flatten();

    Ok(batches.map_err(move |error| read_error(&path, error)).boxed())
}

impl Reader {
    async fn open(files: &Files, file: &DataFile, fields: &[NestedFieldRef]) -> Result<Reader> {
        if file.file_format() != DataFileFormat::Parquet {
            return Err(Error::other(format!("only Parquet files are supported; {REBUILD}")));
        }

        let input = files.storage.io().new_input(file.file_path())?;
        let size = file.file_size_in_bytes();
        let mut source = ArrowFileReader::new(FileMetadata { size }, input.reader().await?);
        let loader = ParquetMetaDataReader::new()
            .with_prefetch_hint(Some(FOOTER_BYTES_HINT))
            .with_offset_index_policy(PageIndexPolicy::Optional);
        let footer = loader.load_and_finish(&mut source, size).await.map_err(parquet_error)?;

        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let footer = ArrowReaderMetadata::try_new(Arc::new(footer), options).map_err(parquet_error)?;

        let mut roots = Vec::new();
        let mut root_ids = Vec::new();
        for (root, column) in footer.parquet_schema().root_schema().get_fields().iter().enumerate() {
            if let Some(id) = field_id(column, files.name_mapping.as_deref())?
                && fields.iter().any(|field| field.id == id)
            {
                roots.push(root);
                root_ids.push(id);
            }
        }

        let mask = ProjectionMask::roots(footer.parquet_schema(), roots);
        let sources = fields.iter().map(|field| root_ids.iter().position(|id| *id == field.id)).collect();

        // An Iceberg schema cannot repeat a field, but a projection can.
        let mut columns = Vec::new();
        for field in fields {
            let schema = Schema::builder().with_fields([field.clone()]).build()?;
            columns.extend_from_slice(schema_to_arrow_schema(&schema)?.fields());
        }

        let schema = Arc::new(arrow_schema::Schema::new(columns));
        Ok(Reader { input, size, footer, mask, schema, sources, has_finite_times: files.has_finite_times })
    }

    fn parts(&self, row_group: usize) -> Vec<Part> {
        let group = self.footer.metadata().row_group(row_group);
        let indexes = self.footer.metadata().offset_index().and_then(|indexes| indexes.get(row_group));
        let rows = group.num_rows() as usize;
        if rows == 0 {
            return Vec::new();
        }

        let mut stored_bytes = 0;
        let mut row_bytes = 0;
        for (leaf, column) in group.columns().iter().enumerate().filter(|(leaf, _)| self.mask.leaf_included(*leaf)) {
            let variable_bytes = column.unencoded_byte_array_data_bytes().unwrap_or(column.uncompressed_size());
            let widest = indexes.and_then(|indexes| widest_page(indexes.get(leaf)?, group.num_rows()));

            stored_bytes += column.compressed_size() as usize;
            row_bytes += widest.unwrap_or(variable_bytes as usize / rows);
            row_bytes += column.num_values() as usize * size_of::<u64>() / rows;
        }

        let batch_rows = (BATCH_BYTES / row_bytes.max(1)).clamp(1, BATCH_ROWS_MAX);
        let part_count = if indexes.is_some() { stored_bytes / PART_BYTES + 1 } else { 1 };
        let part_rows = rows.div_ceil(part_count);
        let part = |offset| Part { row_group, offset, rows: part_rows.min(rows - offset), batch_rows };

        (0..rows).step_by(part_rows).map(part).collect()
    }

    async fn read_part(self: Arc<Self>, part: Part) -> Result<Batches> {
        let source = ArrowFileReader::new(FileMetadata { size: self.size }, self.input.reader().await?);
        let builder = ParquetRecordBatchStreamBuilder::new_with_metadata(source, self.footer.clone())
            .with_projection(self.mask.clone())
            .with_row_groups(vec![part.row_group])
            .with_offset(part.offset)
            .with_limit(part.rows)
            .with_batch_size(part.batch_rows);

        let batches = builder.build().map_err(parquet_error)?.map_err(parquet_error).and_then(move |batch| {
            let batch = self.project(&batch);

            async {
                tokio::task::yield_now().await;
                batch
            }
        });

        Ok(batches.boxed())
    }

    /// Orders the columns, promotes their types and values, and adds the missing ones.
    fn project(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let strict = CastOptions { safe: false, ..CastOptions::default() };
        let mut columns = Vec::with_capacity(self.sources.len());

        for (field, source) in self.schema.fields().iter().zip(&self.sources) {
            let column = match source {
                Some(index) => cast_with_options(batch.column(*index), field.data_type(), &strict),
                None => Ok(new_null_array(field.data_type(), batch.num_rows())),
            };

            // Arrow's message may quote a value.
            let mismatch = |_| format!("column `{}` does not have the table's type; {REBUILD}", field.name());
            columns.push(column.map_err(mismatch).map_err(Error::other)?);
        }

        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        let projected = RecordBatch::try_new_with_options(self.schema.clone(), columns, &options)?;

        if self.has_finite_times { replace_infinities_in_batch(&projected) } else { Ok(projected) }
    }
}

fn field_id(column: &Type, name_mapping: Option<&NameMapping>) -> Result<Option<i32>> {
    if column.get_basic_info().has_id() {
        return Ok(Some(column.get_basic_info().id()));
    }

    let Some(name_mapping) = name_mapping else {
        return Err(Error::other(format!("it has no field IDs, and the table has no name mapping; {REBUILD}")));
    };
    let field = name_mapping.fields().iter().find(|field| field.names().iter().any(|name| name == column.name()));

    Ok(field.and_then(|field| field.field_id()))
}

/// Returns the most bytes per row in any page of strings or binary values. An average would hide a run of large values.
fn widest_page(index: &OffsetIndexMetaData, rows: i64) -> Option<usize> {
    let starts = index.page_locations().iter().map(|page| page.first_row_index);
    let ends = starts.clone().skip(1).chain([rows]);
    let pages = index.unencoded_byte_array_data_bytes()?.iter().zip(starts.zip(ends));

    pages.map(|(bytes, (start, end))| (bytes / (end - start).max(1)) as usize).max()
}

/// Converts by way of the library's error, which recovers the error of a store.
fn parquet_error(error: ParquetError) -> Error {
    iceberg::Error::from(error).into()
}
