//! Tests that Java's classes have the safe defaults of the built-in ones, and that explicit values turn them off.

use bytes::Bytes;
use connect_api::{Header, Props, Record, SchemaAndValue};

use super::sides::{self, JavaSide, NativeSide, Outcome};
use super::{Case, Difference, to_notation};
use crate::vectors::{AS_IN_JAVA, notation};

const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
const REJECTED: &str = "rejected";

const ROW: &str = r#"{"type":"struct","fields":[
    {"field":"n","type":"int8","optional":true,"default":5},
    {"field":"required","type":"int8","default":6},
    {"field":"x","type":"float","optional":true},
    {"field":"source","type":"struct","optional":true,"fields":[
        {"field":"m","type":"int8","optional":true,"default":7},
        {"field":"snapshot","type":"string","optional":true,"default":"false","name":"io.debezium.data.Enum",
         "parameters":{"allowed":"true,last,false"}}]}]}"#;
const NULLS: &str = r#"{"n":null,"required":null,"source":{"m":null,"snapshot":null}}"#;

/// The settings of a transformation, the value of a record, and a part of the result by default and as in Java.
type Row = (&'static str, &'static str, &'static str, &'static str);

/// These values have the schema [`ROW`].
const WITH_SCHEMA: &[Row] = &[
    ("", NULLS, r#"{"n":null,"required":6,"x":null,"source":{"m":null,"snapshot":"false"}}"#, r#"{"n":5,"#),
    ("", "{}", r#"{"n":5,"required":6,"#, r#"{"n":5,"required":6,"#),
    ("", r#"{"n":300}"#, REJECTED, r#""n":44"#),
    ("", r#"{"n":"many"}"#, REJECTED, r#""n":0"#),
    ("", r#"{"n":12.0,"x":"-Infinity"}"#, r#""n":12,"required":6,"x":"-Infinity""#, r#""x":0.0"#),
    ("ReplaceField$Value;renames=x:y", NULLS, r#"{"n":null,"required":6,"y":null"#, r#"{"n":5,"#),
    ("Flatten$Value", NULLS, r#""source.m":null,"source.snapshot":"false""#, r#""source.m":7"#),
    ("ValueToKey;fields=n", NULLS, r#"key {"n":5}"#, r#"key {"n":5}"#),
];

const SCHEMALESS: &[Row] = &[
    ("", "18446744073709551617", REJECTED, "value 1 "),
    ("ReplaceField$Value;blacklist=a", r#"{"a":1,"b":2}"#, r#"{"b":2}"#, r#"{"b":2}"#),
    ("ReplaceField$Value;whitelist=a", r#"{"a":1,"b":2}"#, r#"{"a":1}"#, r#"{"a":1}"#),
    ("ReplaceField$Value;blacklist=a;exclude=b", r#"{"a":1,"b":2}"#, r#"{"a":1}"#, r#"{"a":1}"#),
    ("Cast$Value;spec=n:int8", r#"{"n":300}"#, REJECTED, r#"{"n":44}"#),
    ("Cast$Value;spec=int8", "12.9", "value 12 ", "value 12 "),
    ("Cast$Value;spec=boolean", r#""yes""#, REJECTED, "value false"),
    ("Cast$Value;spec=float64", "9007199254740993", REJECTED, "9.007199254740992E15"),
    ("InsertHeader;header=h;value.literal=1.10", "1", "14:34 1.10", "14 1.1"),
    ("", "1", "headers 007 14:34", "headers 7 14"),
    ("TimestampConverter$Value;target.type=unix;format=ss.SSS", r#""01.864123Z""#, "value 1864 ", "value 865123 "),
    ("TimestampConverter$Value;target.type=unix;format=mmssSSS", r#""00018""#, "value 1800 ", "value 1008 "),
    ("TimestampConverter$Value;target.type=unix;format=MM-dd;field=t", r#"{"t":"02-30"}"#, REJECTED, "5184000000"),
    ("TimestampConverter$Value;target.type=unix;format=HH:mm", r#""24:00""#, "86400000", "86400000"),
    ("TimestampConverter$Value;target.type=unix;format=hh:mm", r#""13:00""#, "46800000", "46800000"),
    ("TimestampConverter$Value;target.type=unix;format=YYYY-MM-dd", r#""1971-06-03""#, REJECTED, "31104000000"),
    ("TimestampConverter$Value;target.type=string;format=s.SSSSSS", "1864", "1.864000", "1.000864"),
];

fn settings(transformation: &str, has_schemas: bool, explicit: &[(&str, &str)]) -> Props {
    let mut settings = connect_api::testing::props([
        ("key.converter", JSON),
        ("key.converter.schemas.enable", "false"),
        ("value.converter", JSON),
        ("value.converter.schemas.enable", if has_schemas { "true" } else { "false" }),
        ("header.converter", "org.apache.kafka.connect.storage.SimpleHeaderConverter"),
    ]);

    let mut parts = transformation.split(';');
    if let Some(class) = parts.next().filter(|class| !class.is_empty()) {
        settings.insert("transforms".into(), "t".into());
        settings.insert("transforms.t.type".into(), format!("org.apache.kafka.connect.transforms.{class}"));
    }
    for (name, value) in parts.filter_map(|setting| setting.split_once('=')) {
        settings.insert(format!("transforms.t.{name}"), value.into());
    }

    for prefix in ["value.converter", "header.converter", "transforms.t"] {
        settings.extend(explicit.iter().map(|(name, value)| (format!("{prefix}.{name}"), value.to_string())));
    }
    settings
}

fn raw_record(value: String) -> Record {
    let raw = |text: String| SchemaAndValue::new(None, Bytes::from(text));
    let headers = ["007", "14:34"].map(|text| Header { key: "h".into(), value: raw(text.to_owned()) });

    Record { kafka_partition: Some(0), kafka_offset: Some(0), headers: headers.into(), ..Record::new("t", raw(value)) }
}

fn text(outcome: &Outcome) -> String {
    let Outcome::Passed(record) = outcome else { return REJECTED.to_owned() };
    let text = |data| String::from_utf8_lossy(&sides::bytes(data).unwrap_or_default()).into_owned();
    let headers: Vec<String> = record.headers.iter().map(|header| text(&header.value)).collect();

    format!("key {} value {} headers {}", text(&record.key), text(&record.value), headers.join(" "))
}

/// Each record is read and transformed as in a sink, and then written as in a source.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn java_classes_have_the_defaults_of_the_built_in_ones() {
    let runtime = tokio::task::spawn_blocking(crate::java::data::java_runtime).await.unwrap();
    let mut java = JavaSide::new(runtime, &settings("", false, &[])).await;
    let rows = WITH_SCHEMA.iter().map(|row| (row, true)).chain(SCHEMALESS.iter().map(|row| (row, false)));

    for (&(transformation, value, by_default, as_in_java), has_schemas) in rows {
        let record =
            raw_record(if has_schemas { format!(r#"{{"schema":{ROW},"payload":{value}}}"#) } else { value.into() });

        for (explicit, expected) in [(&[][..], by_default), (&AS_IN_JAVA, as_in_java)] {
            let reading = settings(transformation, has_schemas, explicit);
            let native = sides::native(&reading, true, std::slice::from_ref(&record)).remove(0);
            let mut outcome = java.run(&reading, true, std::slice::from_ref(&record)).await.remove(0);

            let case = Case { settings: reading, is_sink: true, record: record.clone() };
            if let Some(difference) = Difference::between(case, native, outcome.clone()) {
                panic!("{difference}");
            }

            if let Outcome::Passed(read) = outcome {
                let writing = settings("", has_schemas, explicit);
                let native = NativeSide::new(&writing).unwrap().convert(read.clone()).into();
                outcome = java.run(&writing, false, std::slice::from_ref(&read)).await.remove(0);

                assert_eq!(text(&outcome), text(&native), "{}", to_notation(&read, notation::encode));
            }
            assert!(text(&outcome).contains(expected), "{transformation} {value} {explicit:?}: {}", text(&outcome));
        }
    }
}
