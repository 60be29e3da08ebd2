//! A table in a temporary directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_array::{Int64Array, RecordBatch, StringArray};
use connect_positions::TargetName;
use futures_util::TryStreamExt;
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::spec::{NestedField, PrimitiveType, Schema, SnapshotReference, SnapshotRetention};
use iceberg::{Runtime, TableIdent, TableUpdate};
use tempfile::TempDir;

use crate::catalog::{self, Catalog, Table};
use crate::error::Result;
use crate::files::Files;
use crate::settings::{Settings, WAREHOUSE};
use crate::snapshot::{Edit, LiveFile, SMALL_FILE_BYTES};
use crate::upkeep::Upkeep;

pub const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// Values by ID.
pub type Content = BTreeMap<i64, String>;

pub struct Lake {
    pub catalog: Arc<dyn Catalog>,
    pub table: Table,
    _directory: TempDir,
}

pub fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

pub fn schema(padding_id: i32) -> Schema {
    let fields = [
        NestedField::optional(1, "id", PrimitiveType::Long.into()),
        NestedField::optional(2, "value", PrimitiveType::String.into()),
        NestedField::optional(padding_id, "padding", PrimitiveType::String.into()),
    ];

    Schema::builder().with_fields(fields.map(Arc::new)).build().unwrap()
}

impl Lake {
    pub async fn new(properties: &[(&str, &str)]) -> Lake {
        let directory = tempfile::tempdir().unwrap();
        let props = [(WAREHOUSE.to_owned(), directory.path().display().to_string())];
        let catalog = catalog::open(&Settings::parse(&props.into_iter().collect()).unwrap()).unwrap();

        let properties = properties.iter().chain(&[("write.parquet.compression-codec", "uncompressed")]);
        let properties = properties.map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let name = TargetName { schema: Some("public".to_owned()), name: "orders".to_owned() };
        let table = catalog.create(&name, schema(3), properties).await.unwrap();

        Lake { catalog, table, _directory: directory }
    }

    pub fn head(&self) -> i64 {
        self.table.metadata.current_snapshot_id().unwrap()
    }

    pub fn files(&self) -> Files {
        Files::new(&self.table, self.table.metadata.current_schema().clone()).unwrap()
    }

    /// A large batch is padded, so that its file gets delete files instead of being rewritten.
    pub fn batch(&self, rows: &Content, is_large: bool) -> RecordBatch {
        let padding = |row| "x".repeat(if is_large && row == 0 { SMALL_FILE_BYTES as usize } else { 0 });
        let paddings = Arc::new(StringArray::from_iter_values((0..rows.len()).map(padding)));
        let ids = Arc::new(Int64Array::from_iter_values(rows.keys().copied()));
        let values = Arc::new(StringArray::from_iter_values(rows.values()));

        let schema = schema_to_arrow_schema(self.table.metadata.current_schema()).unwrap();
        RecordBatch::try_new(Arc::new(schema), vec![ids, values, paddings]).unwrap()
    }

    pub async fn write(&self, rows: &Content, is_large: bool) -> Vec<LiveFile> {
        self.files().write(&[self.batch(rows, is_large)]).await.unwrap().into_iter().map(LiveFile::new).collect()
    }

    /// Upserts `rows`, and then deletes the rows with the IDs in `deleted`.
    pub async fn edit(&self, rows: &Content, deleted: &[i64], is_large: bool) -> Edit {
        let mut edit = Edit::load(&self.table).await.unwrap();
        edit.files.extend(self.write(rows, is_large).await);

        for file in &mut edit.files {
            let mut stream = self.files().read(file, &[1]).await.unwrap();

            while let Some(read) = stream.try_next().await.unwrap() {
                let ids = read.batch.column(0).as_primitive::<Int64Type>().values();
                for (id, position) in ids.iter().zip(read.positions) {
                    if deleted.contains(id) || (!file.is_new && rows.contains_key(id)) {
                        file.removed.insert(position);
                    }
                }
            }
        }

        edit
    }

    pub async fn commit(&mut self, rows: &Content, deleted: &[i64], is_large: bool) {
        self.table = self.edit(rows, deleted, is_large).await.commit(&*self.catalog).await.unwrap();
    }

    pub async fn reload(&mut self) {
        self.table = self.catalog.load(&self.table.name).await.unwrap().unwrap();
    }

    pub async fn update(&mut self, updates: Vec<TableUpdate>) {
        self.table = self.catalog.commit(&self.table, Vec::new(), updates).await.unwrap();
    }

    pub async fn set_reference(&mut self, name: &str, snapshot_id: i64, retention: SnapshotRetention) {
        let reference = SnapshotReference::new(snapshot_id, retention);
        self.update(vec![TableUpdate::SetSnapshotRef { ref_name: name.to_owned(), reference }]).await;
    }

    /// Runs the upkeep of a newly started task until nothing is due.
    pub async fn maintain(&mut self, now_ms: i64) -> Result<()> {
        self.maintain_with(&mut Upkeep::default(), now_ms).await
    }

    pub async fn maintain_with(&mut self, upkeep: &mut Upkeep, now_ms: i64) -> Result<()> {
        for _ in 0..10 {
            if !upkeep.is_due_at(&self.table.metadata, now_ms) {
                return Ok(());
            }

            upkeep.run_at(&*self.catalog, &self.table, now_ms).await?;
            self.table = self.catalog.load(&self.table.name).await?.unwrap();
        }

        panic!("the upkeep does not end");
    }

    /// Reads a snapshot with the library's scan, which shares no code with the sink's reader.
    pub async fn scan(&self, snapshot_id: i64) -> Content {
        let builder = iceberg::table::Table::builder()
            .identifier(TableIdent::from_strs(["public", "orders"]).unwrap())
            .metadata(self.table.metadata.clone())
            .file_io(self.table.storage.io().clone())
            .runtime(Runtime::current());
        let scan = builder.build().unwrap().scan().snapshot_id(snapshot_id).select(["id", "value"]).build().unwrap();

        let mut content = Content::new();
        let mut batches = scan.to_arrow().await.unwrap();
        while let Some(batch) = batches.try_next().await.unwrap() {
            let ids = batch.column(0).as_primitive::<Int64Type>().values();
            for (id, value) in ids.iter().zip(batch.column(1).as_string::<i32>()) {
                assert_eq!(content.insert(*id, value.unwrap().to_owned()), None, "row {id} is duplicated");
            }
        }

        content
    }

    /// Returns all files but the catalog's.
    pub async fn stored_paths(&self) -> BTreeSet<String> {
        let mut paths = BTreeSet::new();
        for directory in ["data", "metadata"] {
            let files = self.table.storage.list(&format!("{}/{directory}", self.table.metadata.location())).await;
            paths.extend(files.unwrap().into_iter().map(|file| file.path));
        }

        paths.retain(|path| path.ends_with(".parquet") || path.ends_with(".avro"));
        paths
    }
}
