//! Reads and writes position delete files.

use std::iter::repeat_n;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{Int64Array, RecordBatch, StringArray};
use futures_util::TryStreamExt;
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::metadata_columns::{delete_file_path_field, delete_file_pos_field};
use iceberg::spec::{DataContentType, DataFile, PrimitiveLiteral, Schema};
use iceberg::writer::file_writer::{FileWriter, FileWriterBuilder, ParquetWriterBuilder};
use iceberg_parquet::file::properties::WriterProperties;
use roaring::RoaringTreemap;
use tokio::sync::OnceCell;

use super::{Files, REBUILD, reader, writer};
use crate::error::{Error, Result};
use crate::snapshot::LiveFile;

const BATCH_ROWS: usize = 4096;

/// The delete files that may apply to one data file.
#[derive(Default)]
pub(crate) struct Deletes {
    pub files: Vec<Arc<DataFile>>,
    /// Cached, because a key scan and the commit after it both need the positions.
    positions: OnceCell<RoaringTreemap>,
}

impl Deletes {
    pub fn new(files: Vec<Arc<DataFile>>) -> Arc<Deletes> {
        Arc::new(Deletes { files, positions: OnceCell::new() })
    }

    /// Returns the number of deleted rows. It is unknown if delete files may overlap, or cover other data files.
    pub fn count(&self) -> Option<u64> {
        match self.files.as_slice() {
            [] => Some(0),
            [file] => sole_target(file).map(|_| file.record_count()),
            _ => None,
        }
    }
}

/// Returns the path of the data file that a delete file applies to, if there can be only one.
pub(crate) fn sole_target(file: &DataFile) -> Option<String> {
    file.referenced_data_file().or_else(|| {
        let id = delete_file_path_field().id;

        match (file.lower_bounds().get(&id)?.literal(), file.upper_bounds().get(&id)?.literal()) {
            (PrimitiveLiteral::String(lower), PrimitiveLiteral::String(upper)) if lower == upper => Some(lower.clone()),
            _ => None,
        }
    })
}

impl Files {
    /// Returns the positions of a file's deleted rows, both committed and uncommitted.
    pub async fn deleted_positions(&self, file: &LiveFile) -> Result<RoaringTreemap> {
        let committed = file.deletes.positions.get_or_try_init(|| self.read_deletes(file)).await?;

        let mut positions = committed | &file.removed;
        positions.remove_range(file.data.record_count()..);

        Ok(positions)
    }

    async fn read_deletes(&self, file: &LiveFile) -> Result<RoaringTreemap> {
        let mut deleted = RoaringTreemap::new();

        for delete_file in &file.deletes.files {
            if delete_file.content_type() != DataContentType::PositionDeletes {
                return Err(Error::other(format!(
                    "{} has equality deletes, which are not supported; compact the table with the engine that wrote \
                     them, or {REBUILD}",
                    delete_file.file_path()
                )));
            }

            let mut fields = vec![delete_file_pos_field().clone()];
            if sole_target(delete_file).is_none() {
                fields.push(delete_file_path_field().clone());
            }

            let mut batches = reader::read(self, delete_file, &fields).await?;
            while let Some(batch) = batches.try_next().await? {
                let paths = batch.columns().get(1).map(|paths| paths.as_string::<i32>());

                for (row, position) in batch.column(0).as_primitive::<Int64Type>().values().iter().enumerate() {
                    if paths.is_none_or(|paths| paths.value(row) == file.data.file_path()) {
                        deleted.insert(*position as u64);
                    }
                }
            }
        }

        Ok(deleted)
    }

    /// Writes a delete file for one data file. Returns `None` if there are no positions.
    pub async fn write_deletes(&self, data_path: &str, positions: &RoaringTreemap) -> Result<Option<DataFile>> {
        let fields = [delete_file_path_field().clone(), delete_file_pos_field().clone()];
        let schema = Schema::builder().with_fields(fields).build()?;
        let arrow_schema = Arc::new(schema_to_arrow_schema(&schema)?);

        // Readers find the data file through the bounds of the path, so those must be complete.
        let properties = WriterProperties::clone(&self.properties)
            .into_builder()
            .set_statistics_truncate_length(None)
            .set_column_dictionary_enabled(delete_file_pos_field().name.as_str().into(), false)
            .build();
        let output = self.storage.io().new_output(self.layout.new_parquet_path("deletes"))?;
        let mut parquet = ParquetWriterBuilder::new(properties, Arc::new(schema)).build(output).await?;

        let count = positions.len() as usize;
        let paths = StringArray::from_iter_values(repeat_n(data_path, count.min(BATCH_ROWS)));
        let mut remaining = positions.iter();
        for _ in 0..count.div_ceil(BATCH_ROWS) {
            let chunk = Int64Array::from_iter_values(remaining.by_ref().take(BATCH_ROWS).map(|row| row as i64));
            let paths = paths.slice(0, chunk.len());
            let batch = RecordBatch::try_new(arrow_schema.clone(), vec![Arc::new(paths), Arc::new(chunk)])?;

            parquet.write(&batch).await?;
            tokio::task::yield_now().await;
        }

        let Some(mut builder) = parquet.close().await?.pop() else { return Ok(None) };
        builder.content(DataContentType::PositionDeletes);
        builder.partition_spec_id(self.spec_id);
        builder.referenced_data_file(Some(data_path.to_owned()));

        writer::build(&builder).map(Some)
    }
}
