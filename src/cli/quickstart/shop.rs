//! Defines a small pipeline that runs for as long as the quickstart does, so that the web UI has live records to show.
//!
//! A source generates shop orders. A sink masks one field, formats another, and appends the orders to a file.

use std::path::Path;

use super::{Config, config};

pub(super) const TOPIC: &str = "quickstart-shop";

/// The sink's output file in the quickstart directory.
pub(super) const FILE_NAME: &str = "quickstart-shop.txt";

/// Returns the name and configuration of both connectors.
pub(super) fn connectors(directory: &Path) -> [(&'static str, Config); 2] {
    let source = [("connector.class", "DatagenSource"), ("topic", TOPIC), ("template", "orders"), ("rate", "2")];
    let (file, dead_letters) = (directory.join(FILE_NAME).display().to_string(), format!("{TOPIC}-dead-letters"));
    let sink = [
        ("connector.class", "FileStreamSink"),
        ("topics", TOPIC),
        ("file", &file),
        ("transforms", "mask,date"),
        ("transforms.mask.type", "org.apache.kafka.connect.transforms.MaskField$Value"),
        ("transforms.mask.fields", "user_id"),
        ("transforms.mask.replacement", "***"),
        ("transforms.date.type", "org.apache.kafka.connect.transforms.TimestampConverter$Value"),
        ("transforms.date.field", "ordered_at"),
        ("transforms.date.target.type", "string"),
        ("transforms.date.format", "yyyy-MM-dd HH:mm:ss"),
        // Lets the user break a transformation, roll the change back and replay the rejected records.
        ("errors.tolerance", "all"),
        ("errors.deadletterqueue.topic.name", &dead_letters),
        ("errors.deadletterqueue.topic.replication.factor", "1"),
    ];
    [connector("quickstart-shop-source", &source), connector("quickstart-shop-sink", &sink)]
}

fn connector(name: &'static str, settings: &[(&str, &str)]) -> (&'static str, Config) {
    let common = [
        ("name", name),
        ("tasks.max", "1"),
        ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
        ("value.converter.schemas.enable", "false"),
    ];
    (name, config(&[&common, settings].concat()))
}
