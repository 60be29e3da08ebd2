//! Counts the requests with which a draft finds its rows, in tables of different sizes.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{
    ArrayRef, Date32Array, Decimal128Array, Int32Array, Int64Array, LargeBinaryArray, RecordBatch, StringArray,
    TimestampMicrosecondArray,
};
use connect_api::testing::props;
use connect_positions::TargetName;
use futures_util::TryStreamExt;
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::spec::{NestedField, PrimitiveType, Schema};
use tempfile::TempDir;

use super::counting_store::CountingStore;
use crate::catalog::{self, Catalog, Table};
use crate::files::Files;
use crate::settings::{Settings, WAREHOUSE};
use crate::sink::changes::{Change, Changes, Identity};
use crate::sink::draft::Draft;
use crate::sink::key_ranges::KeyRanges;
use crate::sink::keys::hash_rows;
use crate::sink::omitted;
use crate::snapshot::{Edit, LiveFile};
use crate::storage::{Location, TableStorage};
use crate::upkeep::Upkeep;

const FILE_ROWS: i32 = 10;
/// Makes some keys negative.
const FIRST_ID: i32 = -15;
const FILE_COUNTS: [i32; 2] = [4, 40];

/// A table with a sequential key and a note.
struct Orders {
    key_type: PrimitiveType,
    next_id: i32,
    catalog: Arc<dyn Catalog>,
    table: Table,
    store: Arc<CountingStore>,
    _directory: TempDir,
}

impl Orders {
    async fn new(key_type: PrimitiveType, file_count: i32) -> Orders {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        let catalog = catalog::open(&Settings::parse(&props([(WAREHOUSE, root)])).unwrap()).unwrap();

        let fields = [
            NestedField::optional(1, "id", key_type.clone().into()),
            NestedField::optional(2, "note", PrimitiveType::String.into()),
        ];
        let schema = Schema::builder().with_fields(fields.map(Arc::new)).build().unwrap();
        let name = TargetName { schema: Some("public".to_owned()), name: "orders".to_owned() };
        let mut table = catalog.create(&name, schema, HashMap::new()).await.unwrap();

        let store = Arc::new(CountingStore::new(directory.path()));
        table.storage = TableStorage::new(store.clone(), Location::parse(root).unwrap(), "public/orders".to_owned());

        let next_id = FIRST_ID + file_count * FILE_ROWS;
        let mut orders = Orders { key_type, next_id, catalog, table, store, _directory: directory };
        orders.fill().await;
        orders
    }

    async fn fill(&mut self) {
        let mut edit = Edit::load(&self.table).await.unwrap();

        for ids in Vec::from_iter(FIRST_ID..self.next_id).chunks(FILE_ROWS as usize) {
            let written = self.files().write(&[self.batch(ids, Some("old"))]).await.unwrap();
            edit.files.extend(written.into_iter().map(LiveFile::new));
        }

        self.commit(edit).await;
    }

    async fn commit(&mut self, edit: Edit) {
        let committed = edit.commit(&*self.catalog).await.unwrap();

        self.table = Table { storage: self.table.storage.clone(), ..committed };
    }

    fn files(&self) -> Files {
        Files::new(&self.table, self.table.metadata.current_schema().clone()).unwrap()
    }

    fn batch(&self, ids: &[i32], note: Option<&str>) -> RecordBatch {
        let schema = schema_to_arrow_schema(self.table.metadata.current_schema()).unwrap();
        let data_type = schema.field(0).data_type().clone();
        let longs = ids.iter().map(|id| i64::from(*id));
        let names = ids.iter().map(|id| format!("order-{:05}", id - FIRST_ID));

        let keys: ArrayRef = match self.key_type {
            PrimitiveType::Int => Arc::new(Int32Array::from(ids.to_vec())),
            PrimitiveType::Date => Arc::new(Date32Array::from(ids.to_vec())),
            PrimitiveType::Long => Arc::new(Int64Array::from_iter_values(longs)),
            PrimitiveType::String => Arc::new(StringArray::from_iter_values(names)),
            PrimitiveType::Binary => Arc::new(LargeBinaryArray::from_iter_values(names)),
            PrimitiveType::Decimal { .. } => {
                Arc::new(Decimal128Array::from_iter_values(longs.map(i128::from)).with_data_type(data_type))
            }
            _ => Arc::new(TimestampMicrosecondArray::from_iter_values(longs).with_data_type(data_type)),
        };

        let notes = Arc::new(StringArray::from(vec![note; ids.len()]));
        RecordBatch::try_new(Arc::new(schema), vec![keys, notes]).unwrap()
    }

    /// Without a note, the changes omit it.
    fn upserts(&self, ids: &[i32], note: Option<&str>) -> Changes {
        let rows = self.batch(ids, note);
        let identity = Identity { columns: vec![0], field_ids: vec![1], is_unique: true };
        let keys = identity.project(&rows);

        let omitted = Vec::from_iter(note.is_none().then_some(1));
        let change = |key| Change { removed: Some(key), adds_row: true, is_moved: false, omitted: omitted.clone() };
        let list = hash_rows(&keys).unwrap().into_iter().map(change).collect();

        Changes { ranges: KeyRanges::of(&keys, &identity.field_ids), identity, list, rows }
    }

    async fn publish(&mut self, mut draft: Draft) {
        draft.spill(&self.files()).await.unwrap();

        let mut edit = Edit::load(&self.table).await.unwrap();
        draft.apply_to(&mut edit.files, &self.files()).await.unwrap();

        self.commit(edit).await;
    }

    async fn count_notes(&self, note: &str) -> i32 {
        let mut count = 0;

        for file in Edit::load(&self.table).await.unwrap().files {
            let mut stream = self.files().read(&file, &[2]).await.unwrap();

            while let Some(rows) = stream.try_next().await.unwrap() {
                count += rows.batch.column(0).as_string::<i32>().iter().filter(|it| *it == Some(note)).count();
            }
        }
        count as i32
    }
}

#[tokio::test]
async fn changing_the_first_row_and_adding_one_needs_no_more_reads_in_a_larger_table() {
    let key_types = [
        PrimitiveType::Int,
        PrimitiveType::Long,
        PrimitiveType::Decimal { precision: 20, scale: 0 },
        PrimitiveType::Date,
        PrimitiveType::Timestamptz,
        PrimitiveType::String,
        PrimitiveType::Binary,
    ];

    for key_type in key_types {
        let mut reads = Vec::new();

        for file_count in FILE_COUNTS {
            let mut orders = Orders::new(key_type.clone(), file_count).await;
            let mut draft = Draft::default();

            draft.add(orders.upserts(&[FIRST_ID, orders.next_id], Some("new")));
            draft.add(orders.upserts(&[0], Some("new")));
            orders.publish(draft).await;
            reads.push(orders.store.take_reads());

            assert_eq!(orders.count_notes("new").await, 3, "{key_type}");
            assert_eq!(orders.count_notes("old").await, file_count * FILE_ROWS - 2, "{key_type}");
        }

        assert!(reads[0] > 0 && reads[0] == reads[1], "{key_type}: {reads:?}");
    }
}

#[tokio::test]
async fn omitted_value_needs_no_more_reads_in_a_larger_table() {
    for is_moved in [false, true] {
        let mut reads = Vec::new();

        for file_count in FILE_COUNTS {
            let orders = Orders::new(PrimitiveType::Long, file_count).await;
            let last_id = orders.next_id - 1;

            let mut draft = Draft::default();
            let mut changes = orders.upserts(&[if is_moved { orders.next_id } else { last_id }], None);

            // An earlier batch has deleted the row's former key.
            if is_moved {
                let mut deletion = orders.upserts(&[last_id], Some("unused"));
                deletion.list[0].adds_row = false;
                deletion.rows = deletion.rows.slice(0, 0);

                draft.add(deletion);
                changes.list[0].is_moved = true;
            }

            let published = Edit::load(&orders.table).await.unwrap().files;
            let filled = omitted::fill(&changes, &draft, &published, &orders.files()).await.unwrap();
            reads.push(orders.store.take_reads());

            assert_eq!(filled.rows.column(1).as_string::<i32>().value(0), "old");
        }

        assert_eq!(reads[0], reads[1]);
    }
}

#[tokio::test]
async fn change_removes_a_row_that_the_draft_has_spilled() {
    let mut orders = Orders::new(PrimitiveType::Long, 1).await;
    let mut draft = Draft::default();

    for (id, note) in [(100, "first"), (200, "first"), (100, "second"), (300, "second")] {
        draft.add(orders.upserts(&[id], Some(note)));
        draft.spill(&orders.files()).await.unwrap();
    }
    orders.publish(draft).await;

    assert_eq!([orders.count_notes("first").await, orders.count_notes("second").await], [1, 2]);
}

#[tokio::test]
async fn upkeep_succeeds_in_a_bucket_that_cannot_be_listed() {
    let orders = Orders::new(PrimitiveType::Int, 1).await;
    let mut upkeep = Upkeep::default();
    let now_ms = jiff::Timestamp::now().as_millisecond();
    assert!(orders.table.storage.list(&format!("{}/data", orders.table.metadata.location())).await.is_err());

    upkeep.run_at(&*orders.catalog, &orders.table, now_ms).await.unwrap();

    assert!(!upkeep.is_due_at(&orders.table.metadata, now_ms));
}
