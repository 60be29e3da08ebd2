use connect_api::testing::props;

use super::*;
use crate::definition::SOURCE;

#[test]
fn anything_that_needs_records_selects_them() {
    let bytes = "org.apache.kafka.connect.converters.ByteArrayConverter";

    for (task, connector, expected) in [
        ("true", ("value.converter", bytes), None),
        ("true", ("key.converter", "ByteArrayConverter"), None),
        ("false", ("value.converter", bytes), Some("copy.batches.enabled is false")),
        ("true", ("transforms", "mask"), Some("the connector has transformations")),
        ("true", ("header.converter", "JsonConverter"), Some("the connector has a converter")),
        ("true", ("errors.tolerance", "ALL"), Some("errors.tolerance=all skips single records")),
    ] {
        let settings =
            Settings::parse(&SOURCE, props([("source.cluster.alias", "a"), (BATCHES_SETTING, task)])).unwrap();

        assert_eq!(check_connector(&settings, &props([connector])).err().as_deref(), expected);
    }
}
