//! Tests that Apicurio's Avro converter, unmodified from Maven Central, works with native (Rust) connectors.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use warp::Filter;

use super::start_worker;
use crate::support::node::Setup;
use crate::support::{kafka_lib, unique};

/// The schema ID that the mock registry assigns.
const SCHEMA_ID: u8 = 7;

/// Starts a mock Apicurio registry for a single schema. Returns its URL and a handle to the registered schema.
async fn start_mock_registry() -> (String, Arc<Mutex<Value>>) {
    let schema = Arc::<Mutex<Value>>::default();
    let (written, read) = (schema.clone(), schema.clone());
    let register = warp::path!("groups" / String / "artifacts").and(warp::body::bytes()).map(move |_, body: Bytes| {
        *written.lock().unwrap() = serde_json::from_slice(&body).unwrap();
        warp::reply::json(
            &json!({"id": "rows", "version": "1", "type": "AVRO", "globalId": SCHEMA_ID, "contentId": SCHEMA_ID}),
        )
    });
    let fetch = warp::path!("ids" / "globalIds" / u8).map(move |_| warp::reply::json(&*read.lock().unwrap()));
    let references = warp::path!("ids" / "globalIds" / u8 / "references").map(|_| warp::reply::json(&json!([])));
    let routes = warp::path!("apis" / "registry" / "v2" / ..).and(register.or(fetch).or(references));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/apis/registry/v2", listener.local_addr().unwrap());
    tokio::spawn(warp::serve(routes).incoming(listener).run());
    (url, schema)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn copies_table_through_avro_with_registry() {
    let fetched = tokio::task::spawn_blocking(|| kafka_lib::fetched("tests/java/avro.xml", "apicurio"));
    let lib = fetched.await.unwrap().unwrap_or_else(|error| panic!("cannot download the Avro converter: {error}"));
    // The converter's jar has no service loader manifest.
    let worker = start_worker(&[lib.parent().unwrap()], &[("plugin.discovery", "hybrid_warn")]).await;
    let ((url, schema), prefix) = (start_mock_registry().await, unique("avro"));
    let (source_db, target_db) = (worker.directory().join("from.db"), worker.directory().join("to.db"));
    let setup_sql =
        "CREATE TABLE t (id INTEGER PRIMARY KEY NOT NULL, note TEXT); INSERT INTO t VALUES (1, 'ü'), (2, NULL)";
    rusqlite::Connection::open(&source_db).unwrap().execute_batch(setup_sql).unwrap();
    let target_connection = rusqlite::Connection::open(&target_db).unwrap();
    target_connection.execute_batch("CREATE TABLE t (id INTEGER, note TEXT)").unwrap();
    let [source_db, target_db] = [source_db, target_db].map(|file| format!("jdbc:sqlite:{}", file.display()));
    let avro = [
        ("value.converter", "io.apicurio.registry.utils.converter.AvroConverter"),
        ("value.converter.apicurio.registry.url", &url),
        ("value.converter.apicurio.registry.auto-register", "true"),
        ("value.converter.apicurio.registry.headers.enabled", "false"),
    ];

    let source = [
        ("connector.class", "io.confluent.connect.jdbc.JdbcSourceConnector"),
        ("connection.url", &*source_db),
        ("mode", "incrementing"),
        ("incrementing.column.name", "id"),
        ("topic.prefix", &prefix),
    ];
    worker.put_config("from", &[&source[..], &avro].concat()).await;
    let (topic, cluster) = (format!("{prefix}t"), Setup::on(&worker.setting("bootstrap.servers")));
    worker.eventually("both rows arrive", async || cluster.values(&topic).await.len() == 2).await;
    // A record consists of a zero byte, the eight-byte schema ID and the fields. Avro's zigzag encoding doubles the
    // numbers, and a union starts with the index of its selected type.
    let record = |fields: &[u8]| Some(Bytes::from([&[0, 0, 0, 0, 0, 0, 0, 0, SCHEMA_ID], fields].concat()));
    assert_eq!(cluster.values(&topic).await, [record(&[2, 2, 4, 0xc3, 0xbc]), record(&[4, 0])]);
    let fields = schema.lock().unwrap()["fields"].clone();
    assert_eq!((&fields[0]["name"], &fields[1]["type"]), (&json!("id"), &json!(["null", "string"])), "{fields}");

    let sink = [
        ("connector.class", "io.confluent.connect.jdbc.JdbcSinkConnector"),
        ("connection.url", &*target_db),
        ("topics", &topic),
        ("table.name.format", "t"),
    ];
    worker.put_config("to", &[&sink[..], &avro].concat()).await;
    let query = "SELECT group_concat(id || ' ' || ifnull(note, 'null')) FROM t";
    let copied = async || {
        target_connection.query_row(query, [], |row| row.get::<_, String>(0)).is_ok_and(|it| it == "1 ü,2 null")
    };
    worker.eventually("both rows are in the other table", copied).await;
}
