//! Loads plain files.

use super::*;

#[tokio::test]
async fn loads_new_files_once_and_ignores_hidden_ones() {
    let fixture = Fixture::new();
    let ignored = [
        ".a.jsonl",
        ".snapshot/a.jsonl",
        "_SUCCESS",
        "_delta_log/0.json",
        "_connect/sink/t/0/t+0+0.jsonl",
        "+tmp/t/t+0+0.jsonl",
        "t/.t+0+0.jsonl",
        "~$a.csv",
        "a.jsonl.tmp",
        "own-logs/sink/t/0/log/0000000001-00000000000000ab-000000000001.json",
        "logs/t/0/log",
    ];
    ignored.iter().for_each(|path| fixture.write(path, "-1\n"));
    let jsonl = [("format", "jsonl")];
    assert!(fixture.run(&jsonl).await.missing_input.unwrap().contains("has no file to read"));

    fixture.write("b/_type=x/b", "3\n");
    fixture.write("a", "1\n2");
    fixture.write("_schemas/_schemas+0+0", "4\n");
    let mut runner = fixture.start(&jsonl).await;
    assert_eq!(numbers(&runner.poll_until(|records| records.len() >= 4).await.unwrap()), [1, 2, 3, 4]);
    fixture.write("0", "5\n");
    assert_eq!(numbers(&runner.poll_until(|records| !records.is_empty()).await.unwrap()), [5]);
    runner.finish().await.unwrap();
    assert_eq!(fixture.run(&jsonl).await.records(), []);
}

#[tokio::test]
async fn extensions_and_the_pattern_select_files() {
    let fixture = Fixture::new();
    fixture.write("a.JSON", "[\n1,\n2\n]");
    fixture.write("b.ndjson", "3\n");
    fixture.write("README.txt", "text\n");
    fixture.write("old/c.jsonl", "4\n");
    fixture.write("sales-2026-12.jsonl", "5\n");
    let records = fixture.run(&[("file.path.regex", "[^/]*")]).await.records();
    assert_eq!(numbers(&records), [1, 2, 3, 5]);
    assert!(records.iter().all(|record| record.topic == "out" && record.kafka_partition.is_none()));
    fixture.run(&[("topic", "${topic}")]).await.assert_failed(&["old/c.jsonl", "set topic to a fixed name"]);
}

#[tokio::test]
async fn reads_csv_as_spreadsheets_save_it() {
    let mut fixture = Fixture::new();
    fixture.write("a.csv", "\u{feff}Orders;\r\n;\r\nid;note\r\n1;\"two\r\nlines\"\r\n;\r\n2;1,5\r\n");
    let notes = |records: &[SourceRecord]| -> Vec<_> {
        records.iter().map(|record| member(&record.value.value, "note").unwrap().to_string()).collect()
    };
    let records = fixture.run(&[]).await.records();
    assert_eq!(notes(&records), ["two\r\nlines", "1,5"]);
    fixture.rewind(&records[..1]);
    assert_eq!(notes(&fixture.run(&[]).await.records()), ["1,5"]);

    fixture.write("b.csv", b"id;note\r\n1;caf\xe9\r\n");
    fixture.run(&[]).await.assert_failed(&["b.csv", "row 2, cell 2", "csv.charset"]);
    assert_eq!(notes(&fixture.run(&[("csv.charset", "windows-1252")]).await.records()), ["café"]);
}

#[tokio::test]
async fn tsv_files_are_split_only_at_tabs() {
    let fixture = Fixture::new();
    fixture.write("a.TSV", "id\tcity, state, country\n1\tAustin, TX, US\n");
    let records = fixture.run(&[]).await.records();
    assert_eq!(member(&records[0].value.value, "city, state, country"), Some(&Value::from("Austin, TX, US")));
}

#[tokio::test]
async fn a_single_line_with_an_array_is_one_value_only_in_an_archive() {
    let fixture = Fixture::new();
    fixture.write("export.json", "[1, 2]");
    assert_eq!(numbers(&fixture.run(&[]).await.records()), [1, 2]);
    fixture.write("t+0+0.json", "[1, 2]\n");
    let values: Vec<_> = fixture.run(&[]).await.records().iter().map(|record| record.value.value.to_string()).collect();
    assert_eq!(values, ["[1, 2]"]);
}

#[tokio::test]
async fn invalid_rows_and_files_follow_the_tolerance() {
    let fixture = Fixture::new();
    fixture.write("a.jsonl", "1\n{oops\n2\n");
    fixture.write("b.parquet", "this is not Parquet");
    fixture.write("c.jsonl", "3\n");
    let failed = fixture.run(&[]).await;
    failed.assert_failed(&["a.jsonl", "line 2 is not valid JSON", "errors.tolerance=all"]);
    assert_eq!(numbers(&failed.records), [1]);

    let tolerant = fixture.run(&[("errors.tolerance", "all")]).await;
    assert_eq!(tolerant.records[0].value.value, Value::from("{oops"));
    assert_eq!((numbers(&tolerant.records[1..]), tolerant.skipped, tolerant.error), (vec![2, 3], (1, 1), None));
    fixture.run(&[]).await.assert_failed(&["b.parquet"]);
}

#[tokio::test]
async fn invalid_row_is_a_bad_record_with_its_text() {
    let fixture = Fixture::new();
    fixture.write("a.csv", b"id,name\r\n1\r\n2,bob\r\n3,caf\xe9\r\n");

    let mut task = ObjectStoreSourceTask::default();
    task.initialize(SourceTaskContext::new(Arc::new(fixture.offsets.clone()))).await.unwrap();
    task.start(fixture.props(&[("errors.tolerance", "all")])).await.unwrap();
    let mut records = Vec::new();
    while records.is_empty() {
        records = task.poll().await.unwrap();
    }

    let errors = task.take_bad_records();
    assert_eq!(errors.iter().map(|(index, _)| *index).collect::<Vec<_>>(), [0, 2]);
    assert!(errors[0].1.message().contains("a.csv: row 2 has 1 cells"), "{}", errors[0].1);

    assert_eq!((&records[0].key.value, &records[0].value.value), (&Value::from("a.csv"), &Value::from("1")));
    assert_eq!(records[2].value.value, Value::Bytes(b"3,caf\xe9"[..].into()));
    assert_eq!(records[2].source_offset.get("done"), Some(&Value::Boolean(true)));
}

#[tokio::test]
async fn unread_rest_of_a_file_is_a_warning_until_the_file_is_removed() {
    let fixture = Fixture::new();
    fixture.write("a.csv", "id,name\n1,ann\n2,\"bob\n3,carol\n");
    let mut runner = fixture.start(&[("errors.tolerance", "all")]).await;
    let health = runner.context().health().clone();
    let is_shown = || health.report().conditions.iter().any(|(it, _)| it.message.contains("a.csv is not read: row 3"));
    runner.poll_until(|_| is_shown()).await.unwrap();

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(24 * 60 * 60)).await;
    tokio::time::resume();
    runner.poll().await.unwrap();
    assert!(is_shown());

    fs::remove_file(fixture.directory.path().join("a.csv")).unwrap();
    runner.poll_until(|_| health.report().conditions.is_empty()).await.unwrap();
}

#[tokio::test]
async fn changed_files_are_reported() {
    for delivered in [1, 2] {
        let mut fixture = Fixture::new();
        fixture.write("a.jsonl", "1\n2\n");
        let records = fixture.run(&[]).await.records();
        fixture.rewind(&records[..delivered]);
        fixture.write("a.jsonl", "7\n8\n9\n");
        let tolerant = fixture.run(&[("errors.tolerance", "all")]).await;
        tolerant.assert_failed(&["a.jsonl has changed", &format!("{{\"row\": {delivered}}}")]);
        let skipped = fixture.run(&[("behavior.on.changed.files", "skip")]).await;
        assert_eq!((skipped.records, skipped.skipped), (vec![], (0, 1)));
        assert_eq!(numbers(&fixture.run(&[("behavior.on.changed.files", "reread")]).await.records()), [7, 8, 9]);
        fixture.offsets.set(offsets::partition("a.jsonl"), Arc::new(FieldMap::new().with("row", 2)));
        assert_eq!(numbers(&fixture.run(&[]).await.records()), [9]);
    }
}

#[tokio::test]
async fn running_task_reads_a_file_that_was_empty_and_reports_a_change_of_the_same_size() {
    let fixture = Fixture::new();
    fixture.write("a.jsonl", "");
    fixture.write("b.jsonl", "1\n");
    let mut runner = fixture.start(&[]).await;
    runner.poll_until(|records| !records.is_empty()).await.unwrap();
    fixture.write("a.jsonl", "2\n");
    assert_eq!(numbers(&runner.poll_until(|records| !records.is_empty()).await.unwrap()), [2]);
    let file = fs::File::options().write(true).open(fixture.directory.path().join("b.jsonl")).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    let error = runner.poll_until(|records| !records.is_empty()).await.unwrap_err();
    assert!(error.message().contains("b.jsonl has changed"), "{error}");
}

#[tokio::test]
async fn tasks_share_the_files_and_enforce_the_limit() {
    let mut fixture = Fixture::new();
    (0..12).for_each(|number| fixture.write(&format!("{number}.jsonl"), number.to_string()));
    let mut all = Vec::new();
    for index in ["0", "1", "2"] {
        fixture.rewind(&[]);
        let share = fixture.run(&[("task.index", index), ("task.count", "3"), ("max.files", "12")]).await.records();
        assert!(!share.is_empty());
        all.extend(numbers(&share));
    }
    all.sort_unstable();
    assert_eq!(all, Vec::from_iter(0..12));
    fixture.run(&[("max.files", "11")]).await.assert_failed(&["has 12 files", "max.files is 11"]);
}

#[tokio::test]
async fn directories_become_columns_unless_the_file_is_archived() {
    let fixture = Fixture::new();
    fixture.write("city=Le%20Mans/id=9/zip=__HIVE_DEFAULT_PARTITION__/a.jsonl", "{\"id\":1}\n");
    fixture.write("city=Lyon/b=c.csv", "id\n2\n");
    fixture.write("partition=0/orders+0+0.json", "{\"id\":3}\n");

    let values: Vec<_> = fixture.run(&[]).await.records().iter().map(|record| record.value.value.to_string()).collect();

    assert_eq!(values, ["{id=1, city=Le Mans, zip=null}", "Struct{id=2,city=Lyon}", "{id=3}"]);
}
