//! Tests files, snapshots and upkeep together, on a directory catalog.

mod lake;
mod model;
mod other_writers;
mod retries;

use std::fs;

use arrow_array::cast::AsArray;
use arrow_array::{Int64Array, RecordBatch, StringArray};
use futures_util::TryStreamExt;
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::metadata_columns::{delete_file_path_field, delete_file_pos_field};
use iceberg::spec::{DataContentType, Datum, MAIN_BRANCH, Schema, SnapshotRetention};
use iceberg::writer::file_writer::{FileWriter, FileWriterBuilder, ParquetWriterBuilder};

use self::lake::{Content, DAY_MS, Lake, now_ms, schema};
use super::*;
use crate::files::Rows;
use crate::upkeep::Upkeep;

fn rows(ids: std::ops::Range<i64>) -> Content {
    ids.map(|id| (id, id.to_string())).collect()
}

/// Commits one delete file for the first row of every data file, as another engine would.
async fn commit_shared_deletes(lake: &mut Lake, content: DataContentType) {
    let mut edit = Edit::load(&lake.table).await.unwrap();
    let fields = [delete_file_path_field().clone(), delete_file_pos_field().clone()];
    let schema = Schema::builder().with_fields(fields).build().unwrap();

    let paths = Arc::new(StringArray::from_iter_values(edit.files.iter().map(|file| file.data.file_path())));
    let positions = Arc::new(Int64Array::from(vec![0; edit.files.len()]));
    let batch = RecordBatch::try_new(Arc::new(schema_to_arrow_schema(&schema).unwrap()), vec![paths, positions]);

    let path = format!("{}/data/shared.parquet", lake.table.metadata.location());
    let output = lake.table.storage.io().new_output(path).unwrap();
    let mut writer = ParquetWriterBuilder::new(Default::default(), Arc::new(schema)).build(output).await.unwrap();
    writer.write(&batch.unwrap()).await.unwrap();
    let file = writer.close().await.unwrap()[0].content(content).build().unwrap();

    edit.files[0].deletes = Deletes::new(vec![Arc::new(file)]);
    let request = edit.write_snapshot().await.unwrap().request(&edit.table.metadata).unwrap();
    lake.update(request.updates).await;
}

#[tokio::test]
async fn shared_delete_file_is_applied_and_then_split() {
    let mut lake = Lake::new(&[]).await;
    lake.commit(&rows(0..3), &[], true).await;
    lake.commit(&rows(3..6), &[], true).await;
    commit_shared_deletes(&mut lake, DataContentType::PositionDeletes).await;

    lake.commit(&Content::new(), &[1], false).await;

    let snapshot = lake.table.metadata.current_snapshot().unwrap();
    assert_eq!(Vec::from_iter(lake.scan(snapshot.snapshot_id()).await.into_keys()), [2, 4, 5]);
    assert_eq!(snapshot.summary().additional_properties["total-position-deletes"], "3");
}

#[tokio::test]
async fn large_file_gets_a_delete_file_unless_the_table_is_copy_on_write() {
    for (mode, delete_files) in [("merge-on-read", 1), ("copy-on-write", 0)] {
        let mut lake = Lake::new(&[("write.delete.mode", mode)]).await;
        lake.commit(&rows(0..4), &[3], true).await;
        lake.commit(&Content::new(), &[2], false).await;

        assert_eq!(lake.scan(lake.head()).await, rows(0..2));
        assert_eq!(Edit::load(&lake.table).await.unwrap().files[0].deletes.files.len(), delete_files);
    }
}

#[tokio::test]
async fn deletes_are_compacted_while_busy_and_again_when_idle() {
    let mut lake = Lake::new(&[]).await;
    let mut upkeep = Upkeep::default();
    let deleted_rows = async |lake: &Lake| Edit::load(&lake.table).await.unwrap().files[0].deletes.count();
    lake.commit(&rows(0..200), &[], true).await;

    for id in (165..200).rev() {
        lake.commit(&Content::new(), &[id], false).await;
        lake.maintain_with(&mut upkeep, lake.table.metadata.last_updated_ms()).await.unwrap();
    }
    assert_eq!(deleted_rows(&lake).await, Some(2));

    let committed_ms = lake.table.metadata.current_snapshot().unwrap().timestamp_ms();
    let idle_ms = upkeep.due_time_ms(&lake.table.metadata, committed_ms);
    assert_eq!(idle_ms - committed_ms, 5000);

    lake.maintain_with(&mut upkeep, idle_ms).await.unwrap();

    assert_eq!(deleted_rows(&lake).await, Some(0));
    assert_eq!(lake.scan(lake.head()).await, rows(0..165));
}

#[tokio::test]
async fn idle_table_needs_upkeep_daily_once_its_history_has_expired() {
    let mut lake = Lake::new(&[]).await;
    let mut upkeep = Upkeep::default();
    lake.commit(&rows(0..2), &[], false).await;
    lake.commit(&rows(2..4), &[], false).await;

    let mut time_ms = now_ms() + 60_000;
    assert_eq!(upkeep.due_time_ms(&lake.table.metadata, time_ms), time_ms);

    let mut delays = Vec::new();
    for _ in 0..12 {
        lake.maintain_with(&mut upkeep, time_ms).await.unwrap();

        let due_ms = upkeep.due_time_ms(&lake.table.metadata, time_ms);
        delays.push(due_ms - time_ms);
        time_ms = due_ms;
    }

    assert_eq!(delays, [&[DAY_MS / 10; 10][..], &[DAY_MS; 2]].concat());
    assert_eq!(lake.table.metadata.snapshots().len(), 1);
}

#[tokio::test]
async fn equality_deletes_block_commits_until_the_rows_are_replaced() {
    let mut lake = Lake::new(&[]).await;
    lake.commit(&rows(0..3), &[], false).await;
    commit_shared_deletes(&mut lake, DataContentType::EqualityDeletes).await;

    let result = Edit::load(&lake.table).await.unwrap().commit(&*lake.catalog).await;
    assert!(result.err().unwrap().message.contains("equality deletes"));

    let mut edit = Edit::load(&lake.table).await.unwrap();
    edit.files.clear();
    edit.commit(&*lake.catalog).await.unwrap();
}

#[tokio::test]
async fn failed_rewrite_leaves_no_files_and_names_a_remedy() {
    let mut lake = Lake::new(&[("write.target-file-size-bytes", "1")]).await;
    lake.commit(&rows(0..3), &[], false).await;
    lake.commit(&rows(3..6), &[], false).await;

    let mut edit = Edit::load(&lake.table).await.unwrap();
    fs::remove_file(edit.files[1].data.file_path()).unwrap();

    let error = edit.compact(&[0, 1].into()).await.unwrap_err();
    assert!(error.message.contains("drop the Iceberg table"), "{error}");

    assert_eq!(fs::read_dir(format!("{}/data", lake.table.metadata.location())).unwrap().count(), 1);
}

#[tokio::test]
async fn new_column_does_not_read_the_values_of_a_dropped_one() {
    let lake = Lake::new(&[]).await;
    let file = lake.write(&rows(0..3), false).await.remove(0);
    let files = Files::new(&lake.table, Arc::new(schema(4))).unwrap();

    for field_ids in [&[4][..], &[4, 2, 1]] {
        let read: Vec<Rows> = files.read(&file, field_ids).await.unwrap().try_collect().await.unwrap();
        assert_eq!(read[0].batch.column(0).null_count(), 3);
    }
}

#[tokio::test]
async fn column_with_a_long_value_has_no_bounds() {
    let lake = Lake::new(&[("write.parquet.row-group-size-bytes", "200")]).await;
    let mut content = rows(0..50);

    for (length, has_bound) in [(128, true), (129, false)] {
        content.insert(25, "z".repeat(length));
        let file = lake.write(&content, false).await.remove(0).data;

        assert!(file.split_offsets().unwrap().len() > 2);
        assert_eq!(file.upper_bounds()[&1], Datum::long(49));
        assert_eq!(file.upper_bounds().get(&2), has_bound.then_some(&Datum::string(&content[&25])));
    }
}

#[tokio::test]
async fn large_row_group_is_read_in_small_batches_with_right_positions() {
    let lake = Lake::new(&[]).await;
    let content: Content = (0..100).map(|id| (id, format!("{id:02}").repeat(100_000))).collect();

    let output = lake.table.storage.io().new_output(format!("{}/data/wide.parquet", lake.table.metadata.location()));
    let properties = iceberg_parquet::file::properties::WriterProperties::builder().set_write_batch_size(1).build();
    let builder = ParquetWriterBuilder::new(properties, lake.files().schema().clone());
    let mut writer = builder.build(output.unwrap()).await.unwrap();
    writer.write(&lake.batch(&content, false)).await.unwrap();

    let mut file = LiveFile::new(writer.close().await.unwrap()[0].build().unwrap());
    file.removed.insert_range(35..52);

    let mut seen = Vec::new();
    let mut stream = lake.files().read(&file, &[2]).await.unwrap();
    while let Some(Rows { batch, positions }) = stream.try_next().await.unwrap() {
        let expected = positions.iter().map(|position| content[&(*position as i64)].as_str());
        assert!(batch.column(0).as_string::<i32>().iter().flatten().eq(expected));
        assert!(batch.num_rows() <= 10);
        seen.extend(positions);
    }

    assert_eq!(seen, Vec::from_iter((0..35).chain(52..100)));
}

#[tokio::test]
async fn full_manifest_is_kept_until_it_loses_a_file() {
    let mut lake = Lake::new(&[]).await;
    let mut edit = Edit::load(&lake.table).await.unwrap();
    for id in 0..101 {
        edit.files.extend(lake.write(&rows(id..id + 1), false).await);
    }
    lake.table = edit.commit(&*lake.catalog).await.unwrap();

    for (id, deleted, sequence_numbers) in [(101, &[][..], [1, 2]), (102, &[0], [3, 3])] {
        lake.commit(&rows(id..id + 1), deleted, false).await;

        let list = manifests::read_list(&lake.table, lake.table.metadata.current_snapshot().unwrap()).await.unwrap();
        assert_eq!(Vec::from_iter(list.iter().map(|manifest| manifest.sequence_number)), sequence_numbers);
    }

    assert_eq!(lake.scan(lake.head()).await, rows(1..103));
}

#[tokio::test]
async fn retention_follows_the_table_and_its_branches() {
    let cases = [
        (("gc.enabled", "true"), (None, None), 1),
        (("gc.enabled", "false"), (None, None), 4),
        (("history.expire.min-snapshots-to-keep", "2"), (None, None), 2),
        (("history.expire.min-snapshots-to-keep", "2"), (Some(3), None), 3),
        (("history.expire.max-snapshot-age-ms", "999999999"), (None, None), 4),
        (("history.expire.max-snapshot-age-ms", "1"), (None, Some(9 * DAY_MS)), 4),
    ];

    for (property, (count, age_ms), expected) in cases {
        let mut lake = Lake::new(&[property]).await;
        lake.commit(&rows(0..1), &[], false).await;
        lake.set_reference(MAIN_BRANCH, lake.head(), SnapshotRetention::branch(count, age_ms, None)).await;
        for _ in 0..3 {
            lake.commit(&Content::new(), &[], false).await;
        }

        lake.maintain(now_ms() + 2 * DAY_MS).await.unwrap();
        assert_eq!(lake.table.metadata.snapshots().len(), expected, "{property:?} {count:?} {age_ms:?}");
    }
}

#[tokio::test]
async fn only_old_orphans_of_this_table_are_deleted() {
    for (gc_enabled, days, is_deleted) in [("true", 2, false), ("false", 4, false), ("true", 4, true)] {
        let mut lake = Lake::new(&[("gc.enabled", gc_enabled)]).await;
        let stale = lake.table.clone();
        lake.commit(&rows(0..1), &[], false).await;
        let orphan = lake.write(&rows(1..2), false).await.remove(0);
        fs::write(format!("{}/data/cn-other.parquet", stale.metadata.location()), "").unwrap();

        let mut expected = lake.stored_paths().await;
        expected.retain(|path| !is_deleted || path != orphan.data.file_path());

        lake.table = stale;
        lake.maintain(now_ms() + days * DAY_MS).await.unwrap();
        assert_eq!(lake.stored_paths().await, expected);
    }
}

#[tokio::test]
async fn unreadable_snapshot_prevents_all_deletion() {
    let mut lake = Lake::new(&[]).await;
    lake.commit(&rows(0..1), &[], false).await;
    lake.commit(&rows(1..2), &[], false).await;
    let list = lake.table.metadata.current_snapshot().unwrap().manifest_list().to_owned();
    fs::write(&list, "damaged").unwrap();
    let before = lake.stored_paths().await;

    let error = lake.maintain(now_ms() + 4 * DAY_MS).await.unwrap_err();

    assert!(error.message.contains(&list), "{error}");
    assert_eq!(lake.stored_paths().await, before);
}

#[tokio::test]
async fn history_is_limited_by_its_size_only_on_request() {
    let size = ("connect.history.max-bytes", "262144");
    let age = ("history.expire.max-snapshot-age-ms", "86400000");

    for (properties, is_limited) in [(vec![], false), (vec![size], true), (vec![size, age], false)] {
        let mut lake = Lake::new(&properties).await;
        for _ in 0..12 {
            let mut edit = Edit::load(&lake.table).await.unwrap();
            edit.summary.insert("note".to_owned(), "x".repeat(50_000));
            lake.table = edit.commit(&*lake.catalog).await.unwrap();
        }

        lake.maintain(now_ms()).await.unwrap();

        assert_eq!(lake.table.metadata.snapshots().len(), if is_limited { 5 } else { 12 });
    }
}
