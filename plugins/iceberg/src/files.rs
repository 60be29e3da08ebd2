//! Reads, writes and rewrites the data files and delete files of a table.

mod deletes;
mod layout;
mod reader;
mod writer;

use std::sync::Arc;

use arrow_array::{BooleanArray, RecordBatch};
use arrow_buffer::BooleanBufferBuilder;
use arrow_select::filter::filter_record_batch;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use iceberg::spec::{DataFile, NameMapping, SchemaRef};
use iceberg_parquet::file::properties::WriterProperties;
use roaring::RoaringTreemap;

pub(crate) use self::deletes::{Deletes, sole_target};
pub(crate) use self::layout::{Layout, file_name, is_sink_file};
use self::writer::Writer;
pub(crate) use self::writer::properties as writer_properties;
use crate::catalog::Table;
use crate::columns::{Evolution, has_finite_times, replace_infinities_in_batch};
use crate::error::{Error, ErrorKind, Result};
use crate::snapshot::LiveFile;
use crate::storage::TableStorage;

/// The remedy for files that the sink cannot read.
pub(crate) const REBUILD: &str = "drop the Iceberg table, which the sink then rebuilds";

/// Access to a table's files under one schema, which may be unpublished.
#[derive(Clone)]
pub(crate) struct Files {
    storage: TableStorage,
    schema: SchemaRef,
    layout: Layout,
    spec_id: i32,
    properties: Arc<WriterProperties>,
    /// Identifies the columns of imported files, which have no field IDs.
    name_mapping: Option<Arc<NameMapping>>,
    /// Whether the infinities become the ends of the years 1 to 9999.
    pub has_finite_times: bool,
}

/// Some live rows of a data file. There is at least one.
pub(crate) struct Rows {
    pub batch: RecordBatch,
    /// The position of each row in the file.
    pub positions: Vec<u64>,
}

impl Files {
    pub fn new(table: &Table, schema: SchemaRef) -> Result<Files> {
        let metadata = &table.metadata;

        Ok(Files {
            storage: table.storage.clone(),
            schema,
            layout: Layout::new(metadata)?,
            spec_id: metadata.default_partition_spec_id(),
            properties: Arc::new(writer::properties(metadata)?),
            name_mapping: metadata.table_properties().default_name_mapping()?.map(Arc::new),
            has_finite_times: has_finite_times(metadata),
        })
    }

    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Writes the rows to one file, in order. Without rows, it writes no file.
    pub async fn write(&self, batches: &[RecordBatch]) -> Result<Vec<DataFile>> {
        let mut writer = Writer::new(self, self.schema.clone()).await?;
        for batch in batches {
            writer.write(batch).await?;
        }

        Ok(Vec::from_iter(writer.close().await?))
    }

    /// Reads the given columns of a file's live rows.
    pub async fn read(&self, file: &LiveFile, field_ids: &[i32]) -> Result<BoxStream<'static, Result<Rows>>> {
        let field = |id: &i32| {
            let field = self.schema.as_struct().field_by_id(*id).cloned();
            field.ok_or_else(|| Error::other(format!("the table has no column with the field ID {id}")))
        };
        let fields = field_ids.iter().map(field).collect::<Result<Vec<_>>>()?;

        let deleted = self.deleted_positions(file).await?;
        let batches = reader::read(self, &file.data, &fields).await?;

        let mut next_position = 0;
        let rows = batches.try_filter_map(move |batch| {
            let first_position = next_position;
            next_position += batch.num_rows() as u64;

            std::future::ready(live_rows(&batch, first_position, &deleted))
        });

        Ok(rows.boxed())
    }

    /// Copies the live rows of `inputs` to one new file, and converts them if there is an `evolution`.
    pub async fn rewrite(&self, inputs: &[LiveFile], evolution: Option<&Evolution>) -> Result<Option<DataFile>> {
        let field_ids: Vec<i32> = self.schema.as_struct().fields().iter().map(|field| field.id).collect();
        let schema = evolution.map_or(&self.schema, |evolution| &evolution.schema);
        let mut writer = Writer::new(self, schema.clone()).await?;

        for input in inputs {
            let mut stream = self.read(input, &field_ids).await?;

            while let Some(Rows { batch, .. }) = stream.try_next().await? {
                let batch = match evolution {
                    // The default of a new column may be infinite.
                    Some(evolution) if self.has_finite_times => {
                        replace_infinities_in_batch(&evolution.convert(&batch)?)?
                    }
                    Some(evolution) => evolution.convert(&batch)?,
                    None => batch,
                };
                writer.write(&batch).await?;
            }
        }

        writer.close().await
    }
}

fn live_rows(batch: &RecordBatch, first_position: u64, deleted: &RoaringTreemap) -> Result<Option<Rows>> {
    let end = first_position + batch.num_rows() as u64;
    let mut is_live = BooleanBufferBuilder::new(batch.num_rows());
    is_live.append_n(batch.num_rows(), true);

    let mut deleted = deleted.iter();
    deleted.advance_to(first_position);
    for position in deleted.take_while(|position| *position < end) {
        is_live.set_bit((position - first_position) as usize, false);
    }

    let is_live = is_live.finish();
    let mut positions = Vec::with_capacity(batch.num_rows());
    positions.extend(is_live.set_indices().map(|index| first_position + index as u64));
    let batch = filter_record_batch(batch, &BooleanArray::new(is_live, None))?;

    Ok((!positions.is_empty()).then_some(Rows { batch, positions }))
}

/// Adds a file's path and a remedy to an error, and keeps the error's kind.
pub(crate) fn read_error(path: &str, error: impl Into<Error>) -> Error {
    let mut error = error.into();
    if error.kind == ErrorKind::Other && !error.message.contains(REBUILD) {
        error.message = format!("{error}; if it is lost or damaged, {REBUILD}");
    }

    if error.message.contains(file_name(path)) {
        return error;
    }

    Error { message: format!("cannot read {path}: {error}"), ..error }
}
