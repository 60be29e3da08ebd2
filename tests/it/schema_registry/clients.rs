//! Tests that connect-node reads what Confluent's Python clients write, and vice versa, using an Apicurio registry. The
//! client side is `tests/registry/clients.py`.

use crate::support::apicurio::Apicurio;
use crate::support::node::{Setup, TestNode, lines};
use crate::support::unique;

const CLIENT_SCRIPT: &str = "tests/registry/clients.py";
/// Each format name, as the clients use it, and its converter.
const FORMATS: [(&str, &str); 3] = [
    ("avro", "io.confluent.connect.avro.AvroConverter"),
    ("json", "io.confluent.connect.json.JsonSchemaConverter"),
    ("protobuf", "io.confluent.connect.protobuf.ProtobufConverter"),
];
/// The records that the clients write, as a file sink prints them.
const ORDERS: [&str; 2] = [
    "id=1,note=ä,price=12.5,state=PAID,tags=[a, b],place=Struct{city=Bern},at=2026-01-02T03:04:05.678",
    "id=-2,price=0.0,state=NEW,tags=[],place=Struct{city=},at=2026-01-02T03:04:05.678",
];
/// A source for the three records that the clients read. Each contains a nested struct.
const SOURCE: &[(&str, &str)] = &[
    ("connector.class", "DatagenSource"),
    ("count", "3"),
    ("fields", "id,word,price,size,day,at,note"),
    ("field.id.type", "counter"),
    ("field.word.type", "choice"),
    ("field.word.values", "ä"),
    ("field.price.type", "double"),
    ("field.price.min", "1.5"),
    ("field.price.max", "1.5"),
    ("field.size.type", "int"),
    ("field.size.min", "-7"),
    ("field.size.max", "-7"),
    ("field.day.type", "date"),
    ("field.at.type", "timestamp"),
    ("field.note.type", "word"),
    ("field.note.null.percent", "100"),
    ("transforms", "small,order"),
    ("transforms.small.type", "org.apache.kafka.connect.transforms.Cast$Value"),
    ("transforms.small.spec", "size:int8"),
    ("transforms.order.type", "org.apache.kafka.connect.transforms.HoistField$Value"),
    ("transforms.order.field", "order"),
    // Protobuf loses nulls without this setting.
    ("value.converter.optional.for.nullables", "true"),
];
/// A file sink for the records that the clients write. It formats timestamps explicitly, because the file would
/// otherwise use the machine's time zone.
const SINK: &[(&str, &str)] = &[
    ("connector.class", "FileStreamSink"),
    ("transforms", "at"),
    ("transforms.at.type", "org.apache.kafka.connect.transforms.TimestampConverter$Value"),
    ("transforms.at.field", "at"),
    ("transforms.at.target.type", "string"),
    ("transforms.at.format", "yyyy-MM-dd'T'HH:mm:ss.SSS"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn records_round_trip_with_confluent_clients() {
    let apicurio = Apicurio::start().await;
    let (setup, directory, prefix) = (Setup::kafka().await, tempfile::tempdir().unwrap(), unique("orders"));
    let node = setup.start().await;
    // connect-node writes to the first topic and the clients write to the second. Connectors are named after topics.
    let topic_names = |format: &str| ["ours", "others"].map(|writer| format!("{prefix}-{format}-{writer}"));
    for (format, converter) in FORMATS {
        let [ours, theirs] = topic_names(format);
        setup.create_topic(&ours, 1).await;
        setup.create_topic(&theirs, 1).await;
        let file = directory.path().join(format).display().to_string();
        let converter = [("value.converter", converter), ("value.converter.schema.registry.url", &*apicurio.url)];
        node.create(&ours, &[SOURCE, &converter, &[("topic", &*ours)]].concat()).await;
        node.create(&theirs, &[SINK, &converter, &[("topics", &*theirs), ("file", &*file)]].concat()).await;
    }
    for (format, _) in FORMATS {
        let [ours, _] = topic_names(format);
        wait_unless_failed(&node, &ours, async || setup.values(&ours).await.len() == 3).await;
    }
    apicurio.run(CLIENT_SCRIPT, &[&setup.bootstrap, &apicurio.url, &prefix]).await;
    for (format, _) in FORMATS {
        let [_, theirs] = topic_names(format);
        let file = directory.path().join(format);
        wait_unless_failed(&node, &theirs, async || lines(&file).len() == ORDERS.len()).await;
        // Of these formats, only Avro has decimals.
        let decimal_field = if format == "avro" { ",total=12.50" } else { "" };
        let expected = ORDERS.map(|order| format!("Struct{{{order}{decimal_field}}}"));
        assert_eq!(lines(&file), expected, "{format}");
    }
    node.stop().await;
}

/// Waits until `is_done` holds. If the connector's task fails first, panics with its status.
async fn wait_unless_failed(node: &TestNode, connector: &str, is_done: impl AsyncFn() -> bool) {
    let has_failed = async || node.state(connector, Some(0)).await["state"] == "FAILED";
    node.until(connector, async || is_done().await || has_failed().await).await;
    assert!(is_done().await, "{connector}: {}", node.state(connector, Some(0)).await);
}
