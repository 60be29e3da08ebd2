//! Collects rows in column buffers, and writes row groups and the footer.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use connect_api::{SchemaAndValue, SchemaRef, Value};
use parquet::basic::Compression;
use parquet::column::writer::get_column_writer;
use parquet::errors::Result as ParquetResult;
use parquet::file::metadata::{
    ColumnChunkMetaData, FileMetaData, KeyValue, ParquetMetaData, ParquetMetaDataWriter, RowGroupMetaData,
};
use parquet::file::properties::{DEFAULT_CREATED_BY, EnabledStatistics, WriterProperties, WriterPropertiesPtr};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};

use super::column::Column;
use super::footer::MAGIC;
use super::node::{FieldError, FieldResult, Kind};
use super::plan::Plan;
use super::shred::{mismatch, shred};
use super::stored_schema::{self, StoredSchema};
use super::{Codec, WriterOptions, float_order};
use crate::infer::{self, Inference};
use crate::{FileWriter, WriteError, WriterFactory};

const CACHED_PLANS: usize = 32;
/// An upper estimate of the heap bytes behind the metadata of a column chunk, mainly its minimum and maximum.
const CHUNK_METADATA_HEAP_BYTES: usize = 256;

/// Creates Parquet files. Its files share one inferred schema for rows without a schema, so use a factory per topic.
pub struct ParquetFactory(Arc<Shared>);

struct Shared {
    options: WriterOptions,
    with_dictionary: WriterPropertiesPtr,
    without_dictionary: WriterPropertiesPtr,
    /// The most recent plan is first.
    plans: Mutex<VecDeque<Arc<Plan>>>,
    inference: Inference,
}

impl ParquetFactory {
    pub fn new(options: WriterOptions) -> Self {
        let compression = match options.codec {
            Codec::None => Compression::UNCOMPRESSED,
            Codec::Snappy => Compression::SNAPPY,
            Codec::Gzip => Compression::GZIP(Default::default()),
            Codec::Zstd => Compression::ZSTD(Default::default()),
            Codec::Lz4 => Compression::LZ4_RAW,
        };
        let properties = |dictionary| {
            let builder = WriterProperties::builder()
                .set_compression(compression)
                .set_dictionary_enabled(dictionary)
                .set_statistics_enabled(EnabledStatistics::Chunk)
                .set_offset_index_disabled(true);
            Arc::new(builder.build())
        };
        ParquetFactory(Arc::new(Shared {
            options,
            with_dictionary: properties(true),
            without_dictionary: properties(false),
            plans: Mutex::default(),
            inference: Inference::default(),
        }))
    }
}

impl WriterFactory for ParquetFactory {
    fn create(&mut self) -> Box<dyn FileWriter> {
        Box::new(ParquetWriter {
            shared: self.0.clone(),
            rows: None,
            row_groups: Vec::new(),
            output: Vec::new(),
            taken_bytes: 0,
            failure: None,
        })
    }
}

impl Shared {
    fn plan(&self, schema: &SchemaRef, schemaless: bool) -> FieldResult<Arc<Plan>> {
        let WriterOptions { layout, debezium_types, .. } = self.options;
        let source = StoredSchema { schema: schema.clone(), schemaless, layout, debezium_types };
        let mut plans = self.plans.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(plan) = plans.iter().find(|plan| plan.source == source) {
            return Ok(plan.clone());
        }
        let plan = Arc::new(Plan::new(source)?);
        plans.truncate(CACHED_PLANS - 1);
        plans.push_front(plan.clone());
        Ok(plan)
    }

    fn first_row(&self, row: &SchemaAndValue) -> FieldResult<Rows> {
        let start = |schema: &SchemaRef| {
            let mut rows = Rows::new(self.plan(schema, row.schema.is_none())?, row.schema.clone());
            rows.push(&row.value).map(|()| rows)
        };
        match &row.schema {
            Some(schema) => start(schema),
            None => self.inference.widen(&row.value, start),
        }
    }
}

/// The rows of the current row group.
struct Rows {
    plan: Arc<Plan>,
    /// The schema of the last row. It is equal to the plan's, but more likely to have the address of the next row's.
    schema: Option<SchemaRef>,
    /// Empty between row groups.
    columns: Vec<Column>,
    count: usize,
    used_bytes: usize,
    allocated_bytes: usize,
}

impl Rows {
    fn new(plan: Arc<Plan>, schema: Option<SchemaRef>) -> Self {
        Rows { plan, schema, columns: Vec::new(), count: 0, used_bytes: 0, allocated_bytes: 0 }
    }

    fn accepts(&mut self, schema: Option<&SchemaRef>) -> bool {
        match (&mut self.schema, schema) {
            (Some(known), Some(schema)) if Arc::ptr_eq(known, schema) => true,
            (Some(known), Some(schema)) if known == schema => {
                *known = schema.clone();
                true
            }
            (known, schema) => known.is_none() && schema.is_none(),
        }
    }

    fn push(&mut self, value: &Value) -> FieldResult<()> {
        if self.columns.is_empty() {
            self.columns = self.plan.descriptor.columns().iter().map(|column| Column::new(column)).collect();
        }
        self.columns.iter_mut().for_each(Column::set_mark);
        let root = &self.plan.root;
        let result = match (&self.schema, value) {
            (None, _) => shred::<true>(root, value, 0, &mut self.columns),
            (Some(schema), Value::Struct(fields))
                if !Arc::ptr_eq(schema, fields.schema()) && !infer::same_struct(schema, fields.schema()) =>
            {
                Err(mismatch(schema, value))
            }
            (Some(_), Value::Null) if matches!(root.kind, Kind::Struct(_)) => Err(null_row()),
            (Some(_), _) => shred::<false>(root, value, 0, &mut self.columns),
        };
        self.count += 1;
        if result.is_ok() {
            self.measure()
        } else {
            self.pop()
        }
        result
    }

    fn pop(&mut self) {
        self.columns.iter_mut().for_each(Column::return_to_mark);
        self.count -= 1;
        self.measure();
    }

    fn measure(&mut self) {
        let start = (0, self.columns.capacity() * size_of::<Column>());
        (self.used_bytes, self.allocated_bytes) = self.columns.iter().fold(start, |(used, allocated), column| {
            (used + column.used_bytes(), allocated + column.allocated_bytes())
        });
    }
}

fn null_row() -> Box<FieldError> {
    FieldError::new(
        "is null, which Parquet cannot hold. Set behavior.on.null.values=ignore, or store the key along with the value",
    )
}

fn unsupported(error: &FieldError) -> WriteError {
    WriteError::Unsupported(format!("cannot write the record as Parquet: {error}"))
}

/// The library's file writer is not used, because it keeps a buffer and a copy of the schema for each open file.
struct ParquetWriter {
    shared: Arc<Shared>,
    /// `None` while the file has no rows.
    rows: Option<Rows>,
    row_groups: Vec<RowGroupMetaData>,
    output: Vec<u8>,
    /// The offset of `output` in the file.
    taken_bytes: usize,
    /// Why a row group could not be encoded. Its rows are gone, so the file must never be finished.
    failure: Option<String>,
}

impl ParquetWriter {
    fn end_row_group(&mut self) {
        if let Err(error) = self.encode_row_group() {
            self.failure.get_or_insert_with(|| format!("cannot encode a Parquet row group: {error}"));
        }
    }

    fn encode_row_group(&mut self) -> ParquetResult<()> {
        let Some(rows) = &mut self.rows else { return Ok(()) };
        let (columns, count) = (std::mem::take(&mut rows.columns), std::mem::take(&mut rows.count));
        rows.measure();
        if count == 0 {
            return Ok(());
        }
        if self.row_groups.is_empty() {
            self.output.extend(MAGIC);
        }
        let start = (self.taken_bytes + self.output.len()) as i64;
        let mut sink = TrackedWrite::new(&mut self.output);
        let mut chunks = Vec::with_capacity(columns.len());
        for (column, descriptor) in columns.into_iter().zip(rows.plan.descriptor.columns()) {
            let Shared { with_dictionary, without_dictionary, .. } = &*self.shared;
            let properties = if column.suits_dictionary(descriptor) { with_dictionary } else { without_dictionary };
            let pages = Box::new(SerializedPageWriter::new(&mut sink));
            let mut writer = get_column_writer(descriptor.clone(), properties.clone(), pages);
            column.encode(descriptor, &mut writer)?;
            // The page offsets are relative to the row group.
            let chunk = float_order::without_nan_bounds(writer.close()?.metadata)?;
            let (data, dictionary) = (chunk.data_page_offset(), chunk.dictionary_page_offset());
            let chunk = chunk.into_builder().set_data_page_offset(start + data);
            chunks.push(chunk.set_dictionary_page_offset(dictionary.map(|offset| start + offset)).build()?);
        }
        sink.into_inner()?;
        self.output.shrink_to_fit();
        let row_group = RowGroupMetaData::builder(rows.plan.descriptor.clone())
            .set_num_rows(count as i64)
            .set_file_offset(start)
            .set_total_byte_size(chunks.iter().map(ColumnChunkMetaData::uncompressed_size).sum())
            .set_column_metadata(chunks);
        self.row_groups.push(row_group.build()?);
        Ok(())
    }
}

impl FileWriter for ParquetWriter {
    fn write(&mut self, row: &SchemaAndValue) -> Result<(), WriteError> {
        if row.value.is_null() && row.schema.is_none() {
            return Err(unsupported(&null_row()));
        }
        // A full row group ends here and not after its last row, which could still have been undone.
        if self.rows.as_ref().is_some_and(|rows| rows.used_bytes >= self.shared.options.row_group_bytes) {
            self.end_row_group();
        }
        let Some(rows) = &mut self.rows else {
            self.rows = Some(self.shared.first_row(row).map_err(|error| unsupported(&error))?);
            return Ok(());
        };
        if !rows.accepts(row.schema.as_ref()) {
            return Err(WriteError::SchemaChanged);
        }
        // If a schemaless row fits no schema at all, the next file reports why.
        rows.push(&row.value)
            .map_err(|error| if row.schema.is_none() { WriteError::SchemaChanged } else { unsupported(&error) })
    }

    fn undo(&mut self) {
        match &mut self.rows {
            Some(rows) if rows.count > 1 || !self.row_groups.is_empty() => rows.pop(),
            rows => *rows = None,
        }
    }

    fn memory(&self) -> usize {
        let (row_bytes, columns) =
            self.rows.as_ref().map_or((0, 0), |rows| (rows.allocated_bytes, rows.plan.root.columns.end));
        let chunk_bytes = size_of::<ColumnChunkMetaData>() + CHUNK_METADATA_HEAP_BYTES;
        let metadata_bytes =
            self.row_groups.capacity() * size_of::<RowGroupMetaData>() + self.row_groups.len() * columns * chunk_bytes;
        size_of::<Self>() + row_bytes + metadata_bytes + self.output.capacity()
    }

    fn output_len(&self) -> usize {
        self.output.len()
    }

    fn take_output(&mut self) -> Vec<u8> {
        self.taken_bytes += self.output.len();
        std::mem::take(&mut self.output)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.end_row_group();
        self.failure.as_ref().map_or(Ok(()), |failure| Err(io::Error::other(failure.clone())))
    }

    fn finish(mut self: Box<Self>) -> io::Result<Vec<u8>> {
        self.flush()?;
        let ParquetWriter { rows, row_groups, mut output, .. } = *self;
        let plan = rows.ok_or_else(|| io::Error::other("a Parquet file needs at least one row"))?.plan;
        let file = FileMetaData::new(
            1,
            row_groups.iter().map(RowGroupMetaData::num_rows).sum(),
            // Readers look for known programs here, to decide whether they can trust the statistics.
            Some(DEFAULT_CREATED_BY.to_owned()),
            Some(vec![KeyValue::new(stored_schema::KEY.to_owned(), plan.source.to_json())]),
            plan.descriptor.clone(),
            None,
        );
        let mut footer = Vec::new();
        ParquetMetaDataWriter::new(&mut footer, &ParquetMetaData::new(file, row_groups)).finish()?;
        float_order::use_type_defined_order(&mut footer, plan.descriptor.num_columns());
        output.reserve_exact(footer.len());
        output.extend(footer);
        Ok(output)
    }
}
