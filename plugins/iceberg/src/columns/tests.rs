use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, TimestampMicrosecondType};
use connect_api::schema::logical;
use connect_api::{Bytes, Decimal, SchemaBuilder, SchemaRef, SchemaType, Struct, Value};
use connect_change_events::TableShape;
use connect_change_events::shape::{ColumnShape, Partition};
use connect_positions::AppliedShape;

use super::*;

fn field(type_name: &str) -> SchemaBuilder {
    let time = |schema_type, name| SchemaBuilder::new(schema_type).name(format!("io.debezium.time.{name}"));

    if let Some(element) = type_name.strip_suffix("[]") {
        return SchemaBuilder::array(field(element).optional().build());
    }
    if let Some((precision, scale)) = type_name.split_once(',') {
        return logical::decimal(scale.parse().unwrap()).parameter("connect.decimal.precision", precision);
    }

    match type_name {
        "bool" => SchemaBuilder::new(SchemaType::Boolean),
        "int" => SchemaBuilder::new(SchemaType::Int32),
        "int=7" => field("int").default_value(7),
        "long" => SchemaBuilder::new(SchemaType::Int64),
        "float" => SchemaBuilder::new(SchemaType::Float32),
        "double" => SchemaBuilder::new(SchemaType::Float64),
        "text" => SchemaBuilder::new(SchemaType::String),
        "bytes" => SchemaBuilder::new(SchemaType::Bytes),
        "date" => time(SchemaType::Int32, "Date"),
        "date=0" => field("date").default_value(0),
        "millis" => time(SchemaType::Int64, "Timestamp"),
        "micros" => time(SchemaType::Int64, "MicroTimestamp"),
        "zoned" => time(SchemaType::String, "ZonedTimestamp"),
        other => panic!("unknown type {other}"),
    }
}

struct Source {
    row_schema: SchemaRef,
    columns: SourceColumns,
    shape: TableShape,
}

/// Each column is `name:type`, with an optional `:number`.
fn source(description: &str) -> Source {
    let mut row = SchemaBuilder::new_struct();
    let mut shape = TableShape::default();

    for parts in description.split(' ').map(|column| Vec::from_iter(column.split(':'))) {
        row = row.field(parts[0], field(parts[1]).optional().build());

        shape.columns.push(ColumnShape {
            number: parts.get(2).map(|number| number.parse().unwrap()),
            name: parts[0].to_owned(),
            sql_type: Some(parts[1].to_owned()),
            ..ColumnShape::default()
        });
    }

    let row_schema = row.build();
    Source { columns: SourceColumns::new(&row_schema, Spelling::Source).unwrap(), row_schema, shape }
}

impl Source {
    fn in_lower_case(self) -> Source {
        Source { columns: SourceColumns::new(&self.row_schema, Spelling::Lowercase).unwrap(), ..self }
    }

    fn after_lower_case(self) -> Source {
        Source { columns: self.columns.with_former_spelling(Spelling::Lowercase), ..self }
    }

    fn schema(&self) -> Schema {
        self.columns.initial_schema().unwrap()
    }

    fn encode(&self, schema: &Schema, values: &[Value]) -> Result<RecordBatch> {
        let row = |values: &[Value]| Struct::from_values(self.row_schema.clone(), values.to_vec()).unwrap();
        let rows: Vec<Struct> = values.chunks(self.shape.columns.len()).map(row).collect();

        Encoder::new(schema, &self.columns)?.encode(&Vec::from_iter(rows.iter().map(Struct::values)), &[])
    }

    fn evolve(&self, current: &Schema, fit: Fit<'_>) -> Option<Evolution> {
        let evolution = evolve(current, 10, &self.columns, fit).unwrap()?;

        assert!(evolve(&evolution.schema, 10, &self.columns, Fit::Widen).unwrap().is_none());
        Some(evolution)
    }

    fn follow(&self, current: &Schema, old: &Source) -> Option<Evolution> {
        self.evolve(current, Fit::Shape { shape: &self.shape, previous: Some(&AppliedShape::new(&old.shape, None)) })
    }
}

/// Lists each column as `name:type:ID`, and then the consequences.
fn describe(evolution: Option<Evolution>) -> String {
    let Some(evolution) = evolution else { return "unchanged".to_owned() };

    let fields = evolution.schema.as_struct().fields().iter();
    let mut words: Vec<_> =
        fields.map(|it| format!("{}:{}:{}", it.name, it.field_type, it.id).replace(' ', "")).collect();

    words.extend(evolution.needs_rewrite.then(|| "rewrite".to_owned()));
    words.extend(evolution.backfill_cause.map(|_| "backfill".to_owned()));
    words.join(" ")
}

fn decimal(digits: i128, scale: i32) -> Value {
    Decimal::new(digits, scale).into()
}

fn samples() -> Vec<(Source, Vec<Value>)> {
    let samples: [(&str, [Value; 2]); 14] = [
        ("bool", [true.into(), false.into()]),
        ("int", [i32::MIN.into(), 100.into()]),
        ("long", [i64::MAX.into(), 0i64.into()]),
        ("float", [0.1f32.into(), f32::NAN.into()]),
        ("double", [1e300.into(), f64::NEG_INFINITY.into()]),
        ("4,2", [decimal(-9999, 2), decimal(150, 2)]),
        ("38,10", [decimal(10i128.pow(38) - 1, 10), decimal(0, 10)]),
        ("2,5", [decimal(99, 5), decimal(-1, 5)]),
        ("text", ["".into(), "Zoë".into()]),
        ("bytes", [Bytes::from_static(b"\xff\0").into(), Bytes::from_static(b"a").into()]),
        ("date", [2_146_033_979.into(), (-800_000).into()]),
        ("millis", [(-9_223_372_036_832_400_000i64).into(), (-1i64).into()]),
        ("micros", [i64::MAX.into(), 1i64.into()]),
        ("zoned", ["-infinity".into(), "+12345-01-01T00:00:00.100Z".into()]),
    ];

    let with_list = |(name, [first, second]): (&str, [Value; 2])| {
        let values = vec![first, Value::Null, second];
        let lists = vec![Value::Null, values.clone().into(), Vec::<Value>::new().into()];

        [(source(&format!("a:{name}:1")), values), (source(&format!("a:{name}[]:1")), lists)]
    };
    samples.into_iter().flat_map(with_list).collect()
}

#[test]
fn converted_values_equal_encoded_ones_for_all_pairs_of_types() {
    let samples = samples();

    for (old, old_values) in &samples {
        let current = old.schema();
        let stored = old.encode(&current, old_values).unwrap();

        for (new, new_values) in &samples {
            let widened = new.evolve(&current, Fit::Widen);
            new.encode(widened.as_ref().map_or(&current, |it| &it.schema), new_values).unwrap();

            if let Some(widened) = widened {
                let converted = widened.convert(&stored).unwrap().column(0).clone();
                let encoded = old.columns.columns[0].encode(&Vec::from_iter(old_values), converted.data_type());

                assert_eq!(&converted, &encoded.unwrap());
            }

            if let Some(followed) = new.follow(&current, old) {
                assert_eq!(followed.convert(&stored).unwrap().num_rows(), stored.num_rows());
            }
        }
    }
}

#[test]
fn keys_still_match_after_changes_for_which_the_source_sends_no_rows() {
    for (old, old_value, new, new_value) in [
        ("a:long:1", 5i64.into(), "a:int:1", 5.into()),
        ("a:int:1", (-50).into(), "a:text:1", "-50".into()),
        ("a:int:1", 50.into(), "a:4,2:1", decimal(5000, 2)),
        ("a:int:1", 50.into(), "a:50,2:1", decimal(5000, 2)),
        ("a:4,2:1", decimal(150, 2), "a:50,4:1", decimal(15000, 4)),
        ("a:50,2:1", decimal(-150, 2), "a:9,3:1", decimal(-1500, 3)),
        ("a:micros:1", i64::MIN.into(), "a:zoned:1", "-infinity".into()),
    ] {
        let (old, new) = (source(old), source(new));
        let stored = old.encode(&old.schema(), &[old_value]).unwrap();

        let evolution = new.follow(&old.schema(), &old).unwrap();

        assert_eq!(evolution.backfill_cause, None);
        assert_eq!(evolution.convert(&stored).unwrap(), new.encode(&evolution.schema, &[new_value]).unwrap());
    }
}

#[test]
fn widening_keeps_columns_and_backfills_only_other_sources() {
    for (old, new, expected, needs_source) in [
        ("a:long b:text", "a:int", "unchanged", false),
        ("a:int b:4,2", "a:long b:9,2", "a:long:1 b:decimal(9,2):2", false),
        ("a:int", "a:4,2", "a:decimal(12,2):11 rewrite", false),
        ("a:int", "a:bool", "a:string:11 rewrite", true),
        ("a:int", "b:int a:int", "a:int:1 b:int:11", false),
        ("a:int", "a:int b:int=7", "a:int:1 b:int:11 rewrite", false),
        ("a:int", "a:int b:date=0", "a:int:1 b:date:11 rewrite", true),
        ("a:int b:text", "a:int c:text", "a:int:1 b:string:2 c:string:11", true),
    ] {
        let (current, mut new) = (source(old).schema(), source(new));
        assert_eq!(describe(new.evolve(&current, Fit::Widen)), expected);

        new.columns = new.columns.with_stamps(false);
        assert_eq!(describe(new.evolve(&current, Fit::Widen)).ends_with("backfill"), needs_source, "{expected}");
    }
}

#[test]
fn empty_table_takes_an_unrelated_type() {
    let evolution = source("a:int b:date").evolve(&source("a:long b:int c:int").schema(), Fit::WidenEmpty);

    assert_eq!(describe(evolution), "a:long:1 b:date:11 c:int:3 rewrite");
}

#[test]
fn shapes_match_columns_by_number() {
    let old = source("a:int:1 b:int:2");

    for (table, new, expected) in [
        ("a:int b:int", "a:int:1 b:int:2", "unchanged"),
        ("a:int b:int", "b:int:1 a:long:2", "b:int:1 a:long:2"),
        ("a:int b:int", "a:int:1 b:int:3", "a:int:1 b:int:11"),
        ("a:int b:int", "b:int a:int", "b:int:2 a:int:11"),
        ("a:int b:int", "_pos:int:1 _pos_:int:2", "_pos_:int:1 _pos__:int:2"),
        ("a:int b:int", "a:int:1 b:date:2", "a:int:1 b:date:11 rewrite backfill"),
        ("a:int b:int own:int", "a:int:1", "a:int:1 own:int:3"),
        ("a:int b:int own:int", "a:int:1 own:int:2", "a:int:1 own:int:3 backfill"),
        ("a:int", "a:int:1 b:int:2", "a:int:1 b:int:11 backfill"),
        ("a:int b:text", "a:int:1 b:int:2", "a:int:1 b:int:11 rewrite backfill"),
    ] {
        assert_eq!(describe(source(new).follow(&source(table).schema(), &old)), expected, "{table} to {new}");
    }
}

#[test]
fn shapes_find_columns_under_their_lowercase_names() {
    let old = source("Id:int:1 firstName:text:2").in_lower_case();

    for (new, expected) in [
        ("ID:int:1 FirstName:text:2", "unchanged"),
        ("Id:int:1 Given-Name:text:2 _POS:int:3", "id:int:1 given_name:string:2 _pos_:int:11"),
        ("Id:int:1 FIRSTNAME:text:3", "id:int:1 firstname:string:11"),
    ] {
        assert_eq!(describe(source(new).in_lower_case().follow(&old.schema(), &old)), expected);
    }
}

#[test]
fn changed_spelling_is_a_backfill_only_if_it_changes_a_name() {
    for (description, has_backfill) in [("id:int Name:text", true), ("id:int name:text", false)] {
        let original = source(description).after_lower_case();
        let lowercase = source(description).in_lower_case();

        for (old, new) in [(&original, &lowercase), (&lowercase, &original)] {
            assert_eq!(describe(new.evolve(&old.schema(), Fit::Widen)).ends_with("backfill"), has_backfill);
        }
    }

    let both = source("a:int A:int").after_lower_case();
    assert_eq!(describe(both.evolve(&source("a:int").schema(), Fit::Widen)), "a:int:1 A:int:11");
}

#[test]
fn new_column_is_no_backfill_in_a_table_that_never_had_lowercase_names() {
    let evolution = source("id:int Note:text").evolve(&source("id:int note:text").schema(), Fit::Widen);

    assert_eq!(describe(evolution), "id:int:1 note:string:2 Note:string:11");
}

#[test]
fn columns_with_the_same_lowercase_name_are_an_error() {
    let error = SourceColumns::new(&source("a-b:int id:int A_b:int").row_schema, Spelling::Lowercase).unwrap_err();

    assert!(error.message.contains("a-b and A_b") && error.setting == Some(LOWERCASE_NAMES), "{error}");
}

#[test]
fn removed_partition_is_a_backfill() {
    let mut old = source("a:int:1");
    old.shape.partitions.push(Partition::default());

    assert_eq!(describe(source("a:int:1").follow(&old.schema(), &old)), "a:int:1 backfill");
}

#[test]
fn replacement_keeps_compatible_ids_and_rewrites_nothing() {
    let evolution = source("d:int=7 b:int a:long").evolve(&source("a:int b:text c:int").schema(), Fit::Replace);

    assert_eq!(describe(evolution), "d:int:11 b:int:12 a:long:1");
}

#[test]
fn existing_rows_get_the_default() {
    let (old, new) = (source("a:int"), source("a:int b:int=7 c:text[]"));
    let evolution = new.evolve(&old.schema(), Fit::Widen).unwrap();

    let converted = evolution.convert(&old.encode(&old.schema(), &[1.into()]).unwrap()).unwrap();

    assert_eq!(converted, new.encode(&evolution.schema, &[1.into(), 7.into(), Value::Null]).unwrap());
}

#[test]
fn times_are_exact_and_infinities_become_finite_only_on_request() {
    let times = source("a:date b:millis c:zoned d:zoned");
    let row: [Value; 4] =
        [(-2_147_472_691).into(), (-1i64).into(), "1970-01-01T01:00:00.000001+01:00".into(), "infinity".into()];

    for (is_finite, first_day, last_micros) in [(false, -i32::MAX, i64::MAX), (true, -719_162, 253_402_300_799_999_999)]
    {
        let encoder = Encoder::new(&times.schema(), &times.columns).unwrap().with_finite_times(is_finite);
        let batch = encoder.encode(&[&row[..]], &[]).unwrap();

        let micros = [1, 2, 3].map(|index| batch.column(index).as_primitive::<TimestampMicrosecondType>().value(0));
        assert_eq!(micros, [-1000, 1, last_micros]);
        assert_eq!(batch.column(0).as_primitive::<Date32Type>().value(0), first_day);
    }
}

#[test]
fn unstorable_value_is_an_error_unless_it_is_omitted() {
    for (column, value) in [("odd:4,2", decimal(10_000, 2)), ("odd:zoned", "2020-01-01T00:00:00.0000001Z".into())] {
        let source = source(column);
        let encoder = Encoder::new(&source.schema(), &source.columns).unwrap();
        let row = Struct::from_values(source.row_schema, vec![value]).unwrap();

        assert!(encoder.encode(&[row.values()], &[]).unwrap_err().message.contains("column odd"));
        assert_eq!(encoder.encode(&[row.values()], &[(0, 0)]).unwrap().column(0).null_count(), 1);
    }
}
