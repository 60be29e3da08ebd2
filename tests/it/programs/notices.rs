//! Tests that the notices of Python plugins reach the log, the health and `doctor`.

use super::{PluginPath, copy_to_file, wait_for_lines, wait_for_text};
use crate::apply::run;

const SHOP: &str = r#"
from collections.abc import Iterator
from decimal import Decimal

from connect_node import Offset, Record, Source, transformation

class Prices(Source):
    def read(self, offset: Offset) -> Iterator[Record]:
        if not offset:
            yield Record(Decimal("19.90"), offset={"done": True})

@transformation
def parse(record: Record) -> Record:
    return Record(Decimal(str(record.value)))

@transformation
def cents(record: Record) -> Record:
    return Record(int(record.value * 100))
"#;

#[tokio::test]
async fn converted_decimal_gets_a_notice_unless_the_converter_accepts_it() {
    let plugins = PluginPath::with_fixture();
    plugins.write("shop/shop.py", SHOP);
    plugins.write("shop/connect-plugin.json", r#"{"python": "shop.py"}"#);
    let worker = plugins.start_worker(&[]).await;

    let source = [
        ("connector.class", "Prices"),
        ("topic", "cents"),
        ("value.converter", "JsonConverter"),
        ("value.converter.schemas.enable", "false"),
        ("transforms", "parse,cents"),
        ("transforms.parse.type", "parse"),
        ("transforms.cents.type", "cents"),
    ];
    worker.put_config("converted", &[&source[..], &[("task.keeps.types", "true")]].concat()).await;
    worker.put_config("exact", &[&source[..], &[("value.converter", "StringConverter")]].concat()).await;
    copy_to_file(&worker, &plugins, "cents", &[]).await;

    let mut lines = wait_for_lines(&worker, &plugins, "cents", 2).await;
    lines.sort();
    assert_eq!(lines, ["1989", "1990"]);

    let health = wait_for_text(&worker, "/connectors/converted/health", "inexact float").await;
    assert!(!health.contains("at_risk"), "{health}");
    wait_for_text(&worker, "/connectors/converted/logs?level=warn", "inexact float").await;

    let doctor = run(worker.directory(), &format!("doctor --skip-test --url {}", worker.url())).await;
    doctor.expect(0, &["warn  converted: a Decimal", "setting connector.class", "setting transforms.parse.type"]);
}
