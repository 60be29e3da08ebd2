//! Tests that pyarrow and fastavro read the sink's Parquet and Avro files.

use std::path::Path;

use serde_json::{Value, json};
use tokio::process::Command;

use super::archive::{Archive, lines, start_worker};
use super::destination::{Destination, install};

const RECORDS: usize = 250;
const RECORDS_PER_FILE: &str = "125";

fn schema() -> Value {
    let logical = |field: &str, kind: &str, name: &str| {
        let name = format!("org.apache.kafka.connect.data.{name}");
        json!({"field": field, "type": kind, "version": 1, "name": name})
    };
    let mut price = logical("price", "bytes", "Decimal");
    price["parameters"] = json!({"scale": "2"});
    json!({"type": "struct", "name": "Order", "fields": [
        {"field": "id", "type": "int64"},
        {"field": "note", "type": "string", "optional": true},
        {"field": "raw", "type": "bytes"},
        {"field": "sizes", "type": "array", "items": {"type": "int32"}},
        {"field": "address", "type": "struct", "name": "Address", "fields": [{"field": "city", "type": "string"}]},
        price,
        logical("day", "int32", "Date"),
        logical("changed", "int64", "Timestamp"),
    ]})
}

/// Returns a record's payload, and the row that tests/object-stores/read.py should print for it.
fn order(id: usize) -> (Value, Value) {
    let note = (!id.is_multiple_of(3)).then(|| format!("naïve \"note\"\n{id}"));
    let (sizes, address) = (Vec::from_iter(0..id % 4), json!({"city": "Zürich"}));
    let payload = json!({
        "id": id, "note": note, "sizes": sizes, "address": address,
        "raw": "AP8=", "price": "+y4=", "day": 19_675, "changed": 1_700_000_000_123_i64,
    });
    let row = json!({
        "id": id, "note": note, "sizes": sizes, "address": address,
        "raw": "bytes 00ff", "price": "Decimal -12.34", "day": "date 2023-11-14",
        "changed": "datetime 2023-11-14 22:13:20.123000+00:00",
    });
    (payload, row)
}

#[tokio::test]
#[ignore = "slow: installs pyarrow and fastavro"]
async fn pyarrow_and_fastavro_read_the_files() {
    let (python, worker) = (install("readers").await.join("bin/python"), start_worker().await);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/object-stores/read.py");
    let (payloads, expected): (Vec<_>, Vec<_>) = (0..RECORDS).map(order).unzip();
    for format in ["parquet", "avro"] {
        for compression in ["none", "gzip", "snappy", "zstd"] {
            let archive = Archive::new(Destination::local().await, 1).await;
            archive.produce(payloads.iter().map(|payload| (0, json!({"schema": schema(), "payload": payload})))).await;
            let settings = [
                ("format", format),
                ("compression", compression),
                ("file.max.records", RECORDS_PER_FILE),
                ("value.converter.schemas.enable", "true"),
            ];
            archive.configure(&worker, &settings).await;
            let files = archive.wait_for_files(&worker, RECORDS).await;
            assert_eq!(files.len(), 2);
            let mut read = Command::new(&python);
            read.arg(&script).args(files.keys()).current_dir(archive.destination.local_root());
            let output = read.output().await.unwrap();
            assert!(output.status.success(), "{format}, {compression}: {}", String::from_utf8_lossy(&output.stderr));
            let rows = lines("the output", &output.stdout);
            assert_eq!(rows.len(), RECORDS, "{format}, {compression}");
            for (row, expected) in rows.iter().zip(&expected) {
                assert_eq!(row, expected, "{format}, {compression}");
            }
        }
    }
}
