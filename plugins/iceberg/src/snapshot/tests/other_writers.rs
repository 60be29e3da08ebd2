//! Tests tables whose settings and files come from other engines, or from release 0.5.0.

use std::fs;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, TimestampMicrosecondType};
use arrow_array::{ArrayRef, Date32Array, ListArray, RecordBatch, TimestampMicrosecondArray};
use arrow_buffer::OffsetBuffer;
use arrow_schema::DataType;
use connect_positions::Row;
use futures_util::TryStreamExt;
use iceberg::TableUpdate;
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::spec::{
    ListType, MAIN_BRANCH, NestedField, NullOrder, PrimitiveType, Schema, SnapshotRetention, SortDirection, SortField,
    SortOrder, Transform, Type,
};

use super::lake::{Content, DAY_MS, Lake, now_ms};
use super::rows;
use crate::columns::FINITE_TIMES_PROPERTY;
use crate::error::ErrorKind;
use crate::files::{Files, Rows};
use crate::ownership::Ownership;
use crate::position;
use crate::settings::{Settings, WAREHOUSE};
use crate::snapshot::request::Request;
use crate::snapshot::{Edit, LiveFile};

const METRICS: &str = "write.metadata.metrics.column.";

/// Commits a schema with these of the table's columns, by their field IDs and new names.
async fn keep_columns(lake: &mut Lake, columns: &[(i32, &str)]) {
    let field = |(id, name): &(i32, &str)| {
        let old = lake.table.metadata.current_schema().field_by_id(*id).unwrap();
        Arc::new(NestedField { name: name.to_string(), ..NestedField::clone(old) })
    };

    let mut edit = Edit::load(&lake.table).await.unwrap();
    edit.schema = Some(Arc::new(Schema::builder().with_fields(columns.iter().map(field)).build().unwrap()));
    lake.table = edit.commit(&*lake.catalog).await.unwrap();
}

async fn commit_with_position(lake: &mut Lake, content: &Content) {
    let row = Row { id: "ab".to_owned(), state: "{}".to_owned(), ..Row::default() };
    let mut edit = lake.edit(content, &[], false).await;

    position::store(&mut edit, &lake.table, &row);
    lake.table = edit.commit(&*lake.catalog).await.unwrap();
}

fn is_position_valid(lake: &Lake) -> bool {
    !position::rows(&lake.table.metadata)[0].state.is_empty()
}

#[tokio::test]
async fn rollback_invalidates_the_position() {
    let mut lake = Lake::new(&[]).await;
    lake.commit(&rows(0..1), &[], false).await;
    let earlier = lake.head();

    commit_with_position(&mut lake, &rows(1..2)).await;
    lake.commit(&rows(2..3), &[], false).await;
    assert!(is_position_valid(&lake));

    lake.set_reference(MAIN_BRANCH, earlier, SnapshotRetention::branch(None, None, None)).await;
    assert!(!is_position_valid(&lake));
}

#[tokio::test]
async fn dropped_column_invalidates_the_position() {
    let mut lake = Lake::new(&[]).await;
    commit_with_position(&mut lake, &rows(0..1)).await;
    assert!(is_position_valid(&lake));

    keep_columns(&mut lake, &[(1, "id"), (3, "padding")]).await;
    assert!(!is_position_valid(&lake));
}

#[tokio::test]
async fn table_with_other_rows_or_another_position_is_foreign() {
    let warehouse = tempfile::tempdir().unwrap();
    let props = [(WAREHOUSE.to_owned(), warehouse.path().display().to_string())];
    let plain = Settings::parse(&props.clone().into_iter().collect()).unwrap();

    let merge = ("delete.stale.rows".to_owned(), "false".to_owned());
    let merging = Settings::parse(&props.into_iter().chain([merge]).collect()).unwrap();
    let ownership = |lake: &Lake| Ownership::of(&lake.table, &plain, |_| false);

    let mut filled = Lake::new(&[]).await;
    assert_eq!(ownership(&filled), Ownership::Vacant);

    filled.commit(&rows(0..1), &[], false).await;
    assert_eq!(ownership(&filled), Ownership::Foreign);
    assert_eq!(Ownership::of(&filled.table, &merging, |_| false), Ownership::Merged);

    let mut claimed = Lake::new(&[]).await;
    commit_with_position(&mut claimed, &Content::new()).await;
    assert_eq!(ownership(&claimed), Ownership::Foreign);
}

#[tokio::test]
async fn catalog_rejects_a_request_for_an_earlier_snapshot() {
    let mut lake = Lake::new(&[]).await;
    lake.commit(&rows(0..1), &[], false).await;
    let requirements = Request::new(&lake.table.metadata).requirements;

    lake.commit(&rows(1..2), &[], false).await;
    let result = lake.catalog.commit(&lake.table, requirements, Vec::new()).await;

    assert_eq!(result.err().map(|error| error.kind), Some(ErrorKind::Conflict));
}

#[tokio::test]
async fn dropped_columns_leave_the_sort_order() {
    let mut lake = Lake::new(&[]).await;
    let sorted_by = |lake: &Lake| {
        Vec::from_iter(lake.table.metadata.default_sort_order().fields.iter().map(|field| field.source_id))
    };

    let fields = [3, 2].map(|source_id| SortField {
        source_id,
        transform: Transform::Identity,
        direction: SortDirection::Ascending,
        null_order: NullOrder::First,
    });
    let sort_order = SortOrder { order_id: 1, fields: fields.into() };
    lake.update(vec![TableUpdate::AddSortOrder { sort_order }, TableUpdate::SetDefaultSortOrder { sort_order_id: 1 }])
        .await;

    keep_columns(&mut lake, &[(1, "id"), (2, "renamed"), (3, "padding")]).await;
    assert_eq!(sorted_by(&lake), [3, 2]);

    keep_columns(&mut lake, &[(1, "id"), (2, "renamed")]).await;
    assert_eq!(sorted_by(&lake), [2]);

    keep_columns(&mut lake, &[(1, "id")]).await;
    assert!(lake.table.metadata.default_sort_order().is_unsorted());
}

#[tokio::test]
async fn properties_of_columns_follow_them() {
    let names = ["id", "value", "padding"].map(|column| format!("{METRICS}{column}"));
    let mut lake = Lake::new(&[(&names[0], "full"), (&names[1], "counts"), (&names[2], "none")]).await;

    keep_columns(&mut lake, &[(1, "id"), (2, "note")]).await;

    let properties = lake.table.metadata.properties().iter();
    let mut modes = Vec::from_iter(properties.filter_map(|(name, mode)| Some((name.strip_prefix(METRICS)?, &**mode))));
    modes.sort_unstable();
    assert_eq!(modes, [("id", "full"), ("note", "counts")]);
}

#[tokio::test]
async fn orphans_with_former_and_current_names_are_deleted_but_not_those_of_other_engines() {
    let mut lake = Lake::new(&[]).await;
    lake.commit(&rows(0..1), &[], false).await;

    let directory = format!("{}/metadata", lake.table.metadata.location());
    let random = uuid::Uuid::new_v4();
    for name in [format!("{random}-m0.avro"), format!("snap-1-0-{random}.avro")] {
        fs::write(format!("{directory}/{name}"), "").unwrap();
    }
    let expected = lake.stored_paths().await;

    for kind in ["manifest", "list"] {
        fs::write(format!("{directory}/cn-{}-01-{kind}.avro", lake.table.metadata.uuid().simple()), "").unwrap();
    }
    lake.edit(&rows(1..2), &[], false).await.prepare().await.unwrap();
    assert_eq!(lake.stored_paths().await.len(), expected.len() + 5);

    lake.maintain(now_ms() + 4 * DAY_MS).await.unwrap();

    assert_eq!(lake.stored_paths().await, expected);
}

#[tokio::test]
async fn stored_infinities_are_read_as_finite_only_with_the_table_property() {
    let element = NestedField::list_element(6, PrimitiveType::Date.into(), false);
    let fields = [
        NestedField::optional(4, "at", PrimitiveType::Timestamptz.into()),
        NestedField::optional(5, "days", Type::List(ListType::new(element.into()))),
    ];
    let schema = Schema::builder().with_fields(fields.map(Arc::new)).build().unwrap();
    let arrow_schema = Arc::new(schema_to_arrow_schema(&schema).unwrap());
    let DataType::List(element) = arrow_schema.field(1).data_type().clone() else { unreachable!() };

    let times = TimestampMicrosecondArray::from(vec![-i64::MAX, 7, i64::MAX]).with_timezone("+00:00");
    let days = Arc::new(Date32Array::from(vec![-i32::MAX, 3_000_000, i32::MAX]));
    let lists = ListArray::new(element, OffsetBuffer::from_lengths([1, 1, 1]), days, None);
    let batch = RecordBatch::try_new(arrow_schema, vec![Arc::new(times) as ArrayRef, Arc::new(lists)]).unwrap();

    for (properties, expected_times, expected_days) in [
        (&[][..], [-i64::MAX, 7, i64::MAX], [-i32::MAX, 3_000_000, i32::MAX]),
        (
            &[(FINITE_TIMES_PROPERTY, "true")][..],
            [-62_135_596_800_000_000, 7, 253_402_300_799_999_999],
            [-719_162, 3_000_000, 2_932_896],
        ),
    ] {
        let lake = Lake::new(properties).await;
        let files = Files::new(&lake.table, Arc::new(schema.clone())).unwrap();
        let file = LiveFile::new(files.write(std::slice::from_ref(&batch)).await.unwrap().remove(0));
        let read: Vec<Rows> = files.read(&file, &[4, 5]).await.unwrap().try_collect().await.unwrap();

        let times = read[0].batch.column(0).as_primitive::<TimestampMicrosecondType>();
        let days = read[0].batch.column(1).as_list::<i32>().values().as_primitive::<Date32Type>();
        assert_eq!(times.values(), &expected_times);
        assert_eq!(days.values(), &expected_days);
    }
}
