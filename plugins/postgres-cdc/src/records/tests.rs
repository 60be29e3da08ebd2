//! Tests that PostgreSQL's text values produce the same records as in Debezium.

mod blocks;
mod recorded;

use connect_api::testing::props;
use connect_api::{Bytes, ConfigDef, ErrorKind, Props, SchemaAndValue, Value};

use super::*;
use crate::{Column, ColumnDetails, Datum, ReplicaIdentity, Tuple, TypeKind};

/// Creates a record factory with these settings.
fn records<const N: usize>(settings: [(&str, &str); N]) -> RecordFactory {
    let mut props: Props = props(settings);
    props.entry("topic.prefix".to_owned()).or_insert_with(|| "shop".to_owned());
    let definition = config_keys().into_iter().fold(ConfigDef::new(), ConfigDef::define);
    let settings =
        RecordSettings::new(&definition.parse(&props).unwrap(), &props).unwrap_or_else(|error| panic!("{error}"));
    RecordFactory::new(settings, "postgres", "run-1")
}

/// Builds a column of `text` or another built-in type.
fn column(name: &str, type_oid: u32, is_nullable: bool, primary_key_position: Option<usize>) -> Column {
    let details = ColumnDetails {
        type_name: if type_oid == oid::INT4 { "int4" } else { "text" }.to_owned(),
        kind: TypeKind::Base,
        is_nullable,
        default: None,
        is_generated: false,
        primary_key_position,
    };
    let is_key = primary_key_position.is_some();
    Column { name: name.to_owned(), type_oid, modifier: oid::NO_MODIFIER, is_key, details: Some(details) }
}

/// Builds `public.users`, with an integer ID, a NOT NULL name and a nullable note.
fn users(identity: ReplicaIdentity) -> Relation {
    Relation {
        id: 1,
        schema: "public".to_owned(),
        name: "users".to_owned(),
        identity,
        columns: vec![
            column("id", oid::INT4, false, Some(0)),
            column("name", oid::TEXT, false, None),
            column("note", oid::TEXT, true, None),
        ],
    }
}

/// Builds a row. `-` is null and `~` is an unchanged TOAST value.
fn row(texts: [&str; 3]) -> Tuple {
    let datum = |text: &str| match text {
        "-" => Datum::Null,
        "~" => Datum::Unchanged,
        text => Datum::Text(Bytes::copy_from_slice(text.as_bytes())),
    };
    texts.map(datum).to_vec()
}

fn build_records(table: &TableRecordBuilder, change: RowChange<'_>) -> Vec<Record> {
    let mut out = vec![];
    let context = RecordContext { position: &SourcePosition::default(), transaction: None, now: 1_000_000 };
    let count = table.append(&mut out, change, &context).unwrap();
    assert_eq!(count, out.iter().filter(|record| !record.value.value.is_null()).count(), "tombstones are not counted");
    out
}

/// Returns a field of the record's value.
fn field(record: &Record, name: &str) -> Value {
    let Value::Struct(value) = &record.value.value else { panic!("the record value is not a struct") };
    value.get(name).unwrap_or_else(|| panic!("missing field {name}")).clone()
}

/// Formats a field of the record's value.
fn field_text(record: &Record, name: &str) -> String {
    field(record, name).to_string()
}

#[test]
fn delete_fills_not_null_columns_and_emits_tombstone() {
    let table = records([]).table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();
    let deleted = build_records(&table, RowChange::Delete(&row(["7", "-", "-"])));
    let [deletion, tombstone] = &deleted[..] else { panic!("{deleted:?}") };
    assert_eq!(field_text(deletion, "before"), "Struct{id=7,name=}");
    assert_eq!((field_text(deletion, "op"), field_text(deletion, "after")), ("d".to_owned(), "null".to_owned()));
    assert_eq!(deletion.key.value.to_string(), "Struct{id=7}");
    assert_eq!((&tombstone.key, &tombstone.value), (&deletion.key, &SchemaAndValue::NULL));
    let without_tombstones = records([("tombstones.on.delete", "false")]);
    let table = without_tombstones.table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();
    assert_eq!(build_records(&table, RowChange::Delete(&row(["7", "-", "-"]))).len(), 1);
}

#[test]
fn snapshot_rows_at_one_position_share_their_source_block() {
    let table = records([]).table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();

    let [first, second, later] = [1, 1, 2].map(|lsn| {
        let position = SourcePosition { snapshot: SnapshotMarker::Middle, lsn: Some(lsn), ..SourcePosition::default() };
        let context = RecordContext { position: &position, transaction: None, now: 0 };
        let mut out = vec![];
        table.append(&mut out, RowChange::Read(&row(["7", "a", "-"])), &context).unwrap();

        let Value::Struct(source) = field(&out[0], "source") else { panic!("{out:?}") };
        source
    });

    assert!(Arc::ptr_eq(&first, &second));
    assert_eq!(later.get("lsn"), Some(&Value::Int64(2)));
}

#[test]
fn key_change_emits_delete_and_create() {
    let table = records([]).table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();
    let (old, new) = (row(["7", "-", "-"]), row(["8", "b", "~"]));
    let changed = build_records(&table, RowChange::Update { old: Some(&old), new: &new });
    let [deletion, tombstone, creation] = &changed[..] else { panic!("{changed:?}") };
    assert_eq!((field_text(deletion, "op"), field_text(creation, "op")), ("d".to_owned(), "c".to_owned()));
    assert_eq!(field_text(creation, "after"), "Struct{id=8,name=b,note=__debezium_unavailable_value}");
    assert_eq!(tombstone.key.value.to_string(), "Struct{id=7}");
    let first_header = |record: &Record| (record.headers[0].key.to_string(), record.headers[0].value.value.to_string());
    assert_eq!(first_header(deletion), ("__debezium.newkey".to_owned(), "Struct{id=8}".to_owned()));
    assert_eq!(first_header(creation), ("__debezium.oldkey".to_owned(), "Struct{id=7}".to_owned()));
}

#[test]
fn unchanged_toast_values_come_from_old_row() {
    let table = records([]).table(&users(ReplicaIdentity::Full), &TypeCatalog::default()).unwrap();
    let (old, new) = (row(["7", "a", "long"]), row(["7", "b", "~"]));
    let changed = build_records(&table, RowChange::Update { old: Some(&old), new: &new });
    assert_eq!(changed.len(), 1);
    assert_eq!(field_text(&changed[0], "after"), "Struct{id=7,name=b,note=long}");
    let changed = build_records(&table, RowChange::Update { old: None, new: &new });
    assert_eq!(field_text(&changed[0], "after"), "Struct{id=7,name=b,note=__debezium_unavailable_value}");
}

#[test]
fn updates_without_change_can_be_skipped() {
    let settings = [("skip.messages.without.change", "true"), ("column.exclude.list", ".*.note")];
    let table = records(settings).table(&users(ReplicaIdentity::Full), &TypeCatalog::default()).unwrap();
    let (old, new) = (row(["7", "a", "b"]), row(["7", "a", "c"]));
    assert!(build_records(&table, RowChange::Update { old: Some(&old), new: &new }).is_empty());
    assert_eq!(build_records(&table, RowChange::Update { old: Some(&old), new: &row(["7", "b", "b"]) }).len(), 1);
}

#[test]
fn truncate_has_no_key_or_rows() {
    let table = records([]).table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();
    let truncated = build_records(&table, RowChange::Truncate);
    let [record] = &truncated[..] else { panic!("{truncated:?}") };
    assert_eq!(record.key, SchemaAndValue::NULL);
    assert_eq!((field_text(record, "op"), field_text(record, "before")), ("t".to_owned(), "null".to_owned()));
}

#[test]
fn key_comes_from_setting_primary_key_or_replica_identity() {
    let key = |records: &RecordFactory, relation: &Relation| {
        let table = records.table(relation, &TypeCatalog::default()).unwrap();
        build_records(&table, RowChange::Insert(&row(["7", "a", "b"])))[0].key.value.to_string()
    };
    let mut relation = users(ReplicaIdentity::Default);
    assert_eq!(key(&records([("message.key.columns", "public.users:note,name")]), &relation), "Struct{note=b,name=a}");
    let set_key_position = |relation: &mut Relation, position: usize, key: Option<usize>| {
        relation.columns[position].details.as_mut().unwrap().primary_key_position = key;
    };
    set_key_position(&mut relation, 0, Some(1));
    set_key_position(&mut relation, 1, Some(0));
    assert_eq!(key(&records([]), &relation), "Struct{name=a,id=7}");
    set_key_position(&mut relation, 0, None);
    set_key_position(&mut relation, 1, None);
    assert_eq!(key(&records([]), &relation), "Struct{id=7}", "falls back to the replica identity");
    relation.columns[0].is_key = false;
    assert_eq!(key(&records([]), &relation), "null");
}

#[test]
fn named_key_and_replica_identity_are_not_primary_keys() {
    let is_primary = |records: &RecordFactory, relation: &Relation| {
        records.table(relation, &TypeCatalog::default()).unwrap().is_keyed_by_primary_key()
    };
    let mut relation = users(ReplicaIdentity::Default);

    assert!(is_primary(&records([]), &relation));
    assert!(is_primary(&records([("message.key.columns", "public.orders:note")]), &relation));
    assert!(!is_primary(&records([("message.key.columns", "public.users:note")]), &relation));

    relation.columns[0].details.as_mut().unwrap().primary_key_position = None;
    assert!(!is_primary(&records([]), &relation));
}

#[test]
fn partial_old_key_is_not_treated_as_key_change() {
    let records = records([("message.key.columns", "public.users:name")]);
    let table = records.table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();
    let (old, new) = (row(["7", "-", "-"]), row(["8", "a", "b"]));
    let changed = build_records(&table, RowChange::Update { old: Some(&old), new: &new });
    assert_eq!(changed.len(), 1);
    assert_eq!(field_text(&changed[0], "op"), "u");
}

/// A tombstone with the partial key could delete a different row.
#[test]
fn delete_with_partial_key_has_no_tombstone() {
    let records = records([("message.key.columns", "public.users:name")]);
    for (identity, count) in [(ReplicaIdentity::Default, 1), (ReplicaIdentity::Full, 2)] {
        let table = records.table(&users(identity), &TypeCatalog::default()).unwrap();
        assert_eq!(build_records(&table, RowChange::Delete(&row(["7", "a", "-"]))).len(), count, "{identity:?}");
    }
}

#[test]
fn masks_apply_to_values_but_not_keys() {
    let settings = [("column.mask.with.3.chars", ".*.(note|id)"), ("message.key.columns", "public.users:note")];
    let table = records(settings).table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();
    for note in ["secret", "-", "~"] {
        let inserted = build_records(&table, RowChange::Insert(&row(["7", "a", note])));
        assert_eq!(field_text(&inserted[0], "after"), "Struct{id=7,name=a,note=***}");
    }
}

/// Debezium does the same. A consumer may be unable to store a string that exceeds the truncated length.
#[test]
fn placeholder_is_truncated_and_hashed_like_other_strings() {
    for setting in ["column.truncate.to.3.chars", "column.mask.hash.v2.SHA-256.with.salt.a"] {
        let table =
            records([(setting, ".*.note")]).table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();
        let after =
            |note: &str| field_text(&build_records(&table, RowChange::Insert(&row(["7", "a", note])))[0], "after");
        assert_eq!(after("~"), after("__debezium_unavailable_value"), "{setting}");
    }
}

#[test]
fn table_versions_keep_their_own_columns() {
    let (records, mut relation) = (records([]), users(ReplicaIdentity::Default));
    let before = records.table(&relation, &TypeCatalog::default()).unwrap();
    relation.columns.remove(1);
    let after = records.table(&relation, &TypeCatalog::default()).unwrap();
    let mut row = row(["7", "a", "b"]);
    assert_eq!(field_text(&build_records(&before, RowChange::Insert(&row))[0], "after"), "Struct{id=7,name=a,note=b}");
    row.remove(1);
    assert_eq!(field_text(&build_records(&after, RowChange::Insert(&row))[0], "after"), "Struct{id=7,note=b}");
}

#[test]
fn conversion_error_names_table_column_and_type() {
    let table = records([]).table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();
    let context = RecordContext { position: &SourcePosition::default(), transaction: None, now: 0 };
    let error = table.append(&mut vec![], RowChange::Insert(&row(["seven", "a", "b"])), &context).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Data);
    for part in ["public.users", "id", "int4", "message.key.columns"] {
        assert!(error.message().contains(part), "{error}");
    }
    assert!(!error.message().contains("seven"), "{error}");
    assert!(table.append(&mut vec![], RowChange::Insert(&row(["7", "a", "b"])[..2]), &context).is_err());
}

/// Debezium sends null by default, and fails if the schema does not allow null.
#[test]
fn conversion_failure_can_produce_null() {
    let mut relation = users(ReplicaIdentity::Default);
    relation.columns[2] = column("note", oid::INT4, true, None);
    let context = RecordContext { position: &SourcePosition::default(), transaction: None, now: 0 };
    for mode in ["warn", "SKIP"] {
        let records = records([("event.converting.failure.handling.mode", mode)]);
        let table = records.table(&relation, &TypeCatalog::default()).unwrap();
        let inserted = build_records(&table, RowChange::Insert(&row(["7", "a", "seven"])));
        assert_eq!(field_text(&inserted[0], "after"), "Struct{id=7,name=a}", "{mode}");
        let error = table.append(&mut vec![], RowChange::Insert(&row(["seven", "a", "7"])), &context).unwrap_err();
        assert!(error.message().contains("column id"), "{error}");
    }
}

#[test]
fn colliding_adjusted_field_names_are_rejected() {
    let mut relation = users(ReplicaIdentity::Default);
    relation.columns[1].name = "a-b".to_owned();
    relation.columns[2].name = "a_b".to_owned();
    assert!(records([]).table(&relation, &TypeCatalog::default()).is_ok());
    let error =
        records([("field.name.adjustment.mode", "avro")]).table(&relation, &TypeCatalog::default()).err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.message().contains("public.users") && error.message().contains("a_b"), "{error}");
}

#[test]
fn heartbeats_messages_and_transactions_use_separate_topics() {
    let records = records([("topic.delimiter", "-")]);
    let heartbeat = records.heartbeat(5).unwrap();
    assert_eq!((&*heartbeat.topic, heartbeat.kafka_partition), ("__debezium-heartbeat-shop", Some(0)));
    assert_eq!(heartbeat.key.value.to_string(), "Struct{serverName=shop}");
    assert_eq!(heartbeat.value.value.to_string(), "Struct{ts_ms=5}");

    let context = RecordContext { position: &SourcePosition::default(), transaction: None, now: 5_000_000 };
    let message = records.message("audit", Bytes::from_static(b"\x01"), &context).unwrap();
    assert_eq!((&*message.topic, message.key.value.to_string()), ("shop.message", "Struct{prefix=audit}".to_owned()));
    assert_eq!(field_text(&message, "message"), "Struct{prefix=audit,content=01}");
    assert_eq!((field_text(&message, "op"), field_text(&message, "ts_ms")), ("m".to_owned(), "5".to_owned()));

    let begin = records.begin("7:100", 5).unwrap();
    assert_eq!(
        (&*begin.topic, begin.value.value.to_string()),
        ("shop-transaction", "Struct{status=BEGIN,id=7:100,ts_ms=5}".to_owned(),)
    );
    let counts = [("public.orders".to_owned(), 1), ("public.users".to_owned(), 2)];
    let end = records.end("7:100", &counts, 5).unwrap();
    let tables = ["public.users,event_count=2", "public.orders,event_count=1"];
    let tables = tables.map(|table| format!("Struct{{data_collection={table}}}")).join(", ");
    let expected = format!("Struct{{status=END,id=7:100,event_count=3,data_collections=[{tables}],ts_ms=5}}");
    assert_eq!(end.value.value.to_string(), expected);
}

#[test]
fn events_carry_transaction_order() {
    let table = records([]).table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();
    let position = TransactionPosition { id: "7:100".into(), total_order: 3, table_order: 2, skips_deletions: false };
    let context = RecordContext { position: &SourcePosition::default(), transaction: Some(&position), now: 0 };
    let (old, new) = (row(["7", "-", "-"]), row(["8", "a", "b"]));
    let mut out = vec![];
    assert_eq!(table.append(&mut out, RowChange::Update { old: Some(&old), new: &new }, &context).unwrap(), 2);
    assert_eq!(field_text(&out[0], "transaction"), "Struct{id=7:100,total_order=3,data_collection_order=2}");
    assert_eq!(field_text(&out[2], "transaction"), "Struct{id=7:100,total_order=4,data_collection_order=3}");
}

#[test]
fn schemas_describe_column_transforms() {
    let settings = [
        ("column.truncate.to.3.chars", ".*.name"),
        ("column.propagate.source.type", ".*.id"),
        ("schema.name.adjustment.mode", "avro"),
        ("topic.prefix", "my-shop"),
    ];
    let table = records(settings).table(&users(ReplicaIdentity::Default), &TypeCatalog::default()).unwrap();
    let inserted = build_records(&table, RowChange::Insert(&row(["7", "abcd", "-"])));
    assert_eq!(field_text(&inserted[0], "after"), "Struct{id=7,name=abc}");
    assert_eq!(&*inserted[0].topic, "my-shop.public.users");
    let schema = inserted[0].value.schema.as_ref().unwrap();
    assert_eq!(schema.name(), Some("my_shop.public.users.Envelope"));
    let row = &schema.field("after").unwrap().1.schema;
    let parameter = |column: &str, name: &str| row.field(column).unwrap().1.schema.parameters().get(name).cloned();
    assert_eq!(parameter("name", "truncateLength").as_deref(), Some("3"));
    assert_eq!(parameter("id", "__debezium.source.column.type").as_deref(), Some("INT4"));
    assert_eq!(parameter("id", "__debezium.source.column.length").as_deref(), Some("10"));
    assert_eq!(parameter("note", "truncateLength"), None);
}

#[test]
fn sequence_columns_have_serial_type() {
    let mut relation = users(ReplicaIdentity::Default);
    relation.columns[0].details.as_mut().unwrap().default = Some("nextval('users_id_seq'::regclass)".to_owned());
    let settings = [("datatype.propagate.source.type", r".*\.serial")];
    let table = records(settings).table(&relation, &TypeCatalog::default()).unwrap();
    let inserted = build_records(&table, RowChange::Insert(&row(["7", "a", "b"])));
    let row = &inserted[0].value.schema.as_ref().unwrap().field("after").unwrap().1.schema;
    let source_type =
        |column: &str| row.field(column).unwrap().1.schema.parameters().get("__debezium.source.column.type");
    assert_eq!(source_type("id").map(String::as_str), Some("SERIAL"));
    assert_eq!(source_type("name"), None);
}

#[test]
fn new_enum_labels_are_detected() {
    let mut relation = users(ReplicaIdentity::Default);
    relation.columns[2].details.as_mut().unwrap().kind = TypeKind::Enum(vec!["ok".to_owned()]);
    let table = records([]).table(&relation, &TypeCatalog::default()).unwrap();
    for (note, label) in [("ok", None), ("-", None), ("~", None), ("sad", Some("sad"))] {
        assert_eq!(table.unknown_enum_label(&row(["7", "a", note])), label);
    }
}

#[test]
fn key_keeps_columns_that_are_excluded_or_have_an_unknown_type() {
    let mut relation = users(ReplicaIdentity::Default);
    relation.columns[1] = column("name", 99_999, false, Some(1));
    let records = records([("column.exclude.list", ".*.id"), ("binary.handling.mode", "hex")]);
    let table = records.table(&relation, &TypeCatalog::default()).unwrap();
    let inserted = build_records(&table, RowChange::Insert(&row(["7", "a", "b"])));
    assert_eq!(inserted[0].key.value.to_string(), "Struct{id=7,name=61}");
    assert_eq!(field_text(&inserted[0], "after"), "Struct{note=b}");
}

#[test]
fn enum_array_elements_are_required_unless_one_is_null() {
    let (mut relation, mut types) = (users(ReplicaIdentity::Default), TypeCatalog::default());
    types.insert(99_999, "mood", TypeKind::Enum(vec!["ok".to_owned()]));
    relation.columns[2].details.as_mut().unwrap().kind = TypeKind::Array { element_oid: 99_999 };
    let table = records([]).table(&relation, &types).unwrap();
    for (array, is_optional) in [("{ok}", false), ("{ok,NULL}", true)] {
        let inserted = build_records(&table, RowChange::Insert(&row(["7", "a", array])));
        let Value::Struct(after) = field(&inserted[0], "after") else { panic!("the record has no after row") };
        assert!(after.validate().is_ok() && !after.get("note").unwrap().is_null(), "{array}");
        let elements = after.schema().field("note").unwrap().1.schema.value_schema().unwrap();
        assert_eq!(elements.is_optional(), is_optional, "{array}");
    }
}

#[test]
fn unreadable_value_error_names_the_setting_that_helps() {
    let mut relation = users(ReplicaIdentity::Default);
    relation.columns[2] = column("note", oid::INT4, true, None);
    let table = records([]).table(&relation, &TypeCatalog::default()).unwrap();
    let context = RecordContext { position: &SourcePosition::default(), transaction: None, now: 0 };
    let error = table.append(&mut vec![], RowChange::Insert(&row(["7", "a", "x"])), &context).unwrap_err();
    assert!(error.message().contains("Set event.converting.failure.handling.mode=warn"), "{error}");
}

#[test]
fn compact_envelope_only_omits_fields() {
    let position = SourcePosition { time: 5000, transaction: Some(6), lsn: Some(7), ..SourcePosition::default() };
    let context = RecordContext { position: &position, transaction: None, now: 0 };
    let factory = records([("compact.envelope", "true")]);
    let table = factory.table(&users(ReplicaIdentity::Full), &TypeCatalog::default()).unwrap();

    let mut out = vec![];
    table.append(&mut out, RowChange::Insert(&row(["1", "a", "-"])), &context).unwrap();

    let source = "Struct{connector=postgresql,ts_ms=5,db=postgres,schema=public,table=users,txId=6,lsn=7}";
    assert_eq!(out[0].value.value.to_string(), format!("Struct{{after=Struct{{id=1,name=a}},source={source},op=c}}"));
}
