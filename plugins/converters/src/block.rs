//! Implements `connect.node.BlockConverter`, the value converter of `connect-node copy`. It passes a
//! [block](connect_change_events::block) through unchanged, and is the [`JsonConverter`] for any other value.

use connect_api::converter::RawHeader;
use connect_api::{Bytes, ConfigDef, Converter, Header, Plugin, Props, Result, Schema, SchemaAndValue, Value};
use connect_change_events::block;

use super::json::JsonConverter;

/// The class name. Java has no such converter.
pub const CLASS: &str = "connect.node.BlockConverter";

/// The plugin descriptor.
pub const PLUGIN: Plugin = Plugin::converter(CLASS, || Box::<BlockConverter>::default());

/// Converts blocks of rows and JSON events, which share a topic.
#[derive(Debug, Default)]
pub struct BlockConverter {
    json: JsonConverter,
}

impl Converter for BlockConverter {
    fn config(&self) -> ConfigDef {
        self.json.config()
    }

    fn configure(&mut self, props: &Props, is_key: bool) -> Result<()> {
        self.json.configure(props, is_key)
    }

    fn from_connect_data(
        &mut self,
        topic: &str,
        headers: &[Header],
        schema: Option<&Schema>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        match block::of_value(schema, value) {
            Some(block) => Ok(Some(block.clone())),
            None => self.json.from_connect_data(topic, headers, schema, value),
        }
    }

    fn to_connect_data(&mut self, topic: &str, headers: &[RawHeader], bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        match bytes.filter(|bytes| block::row_count(bytes).is_some()) {
            Some(block) => Ok(SchemaAndValue::new(block::SCHEMA.clone(), block.clone())),
            None => self.json.to_connect_data(topic, headers, bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;
    use connect_api::{ErrorKind, SchemaBuilder, schema};

    use super::*;

    /// The converter reads only the start of a block.
    const BLOCK: Bytes = Bytes::from_static(b"\0CNB\x01\x02\0\0\0rows");

    fn write(converter: &mut dyn Converter, data: &SchemaAndValue) -> Result<Option<Bytes>> {
        converter.from_connect_data("t", &[], data.schema.as_deref(), &data.value)
    }

    #[test]
    fn block_passes_through_without_a_copy() {
        let (mut converter, block) = (BlockConverter::default(), Bytes::copy_from_slice(&BLOCK));
        let record = block::record("t", block.clone());

        let written = write(&mut converter, &record.value).unwrap().unwrap();
        let read = converter.to_connect_data("t", &[], Some(&written)).unwrap();

        assert_eq!(written.as_ptr(), block.as_ptr());
        assert_eq!(block::of_value(read.schema.as_deref(), &read.value).unwrap().as_ptr(), block.as_ptr());
    }

    #[test]
    fn other_values_are_json_with_the_same_settings() {
        let settings = props([("schemas.compress", "true"), ("replace.null.with.default", "false")]);
        let (mut converter, mut json) = (BlockConverter::default(), JsonConverter::default());
        converter.configure(&settings, false).unwrap();
        json.configure(&settings, false).unwrap();

        let with_default = SchemaBuilder::like(&schema::STRING).optional().default_value("none").build();
        for data in [
            SchemaAndValue::NULL,
            SchemaAndValue::new(with_default, Value::Null),
            SchemaAndValue::new(schema::BYTES.clone(), BLOCK),
        ] {
            let written = write(&mut converter, &data).unwrap();

            assert_eq!(written, write(&mut json, &data).unwrap());
            assert_eq!(converter.to_connect_data("t", &[], written.as_ref()).unwrap(), data);
        }
    }

    #[test]
    fn json_converter_explains_a_block() {
        let mut json = JsonConverter::default();

        let read_error = json.to_connect_data("t", &[], Some(&BLOCK)).unwrap_err();
        let write_error = write(&mut json, &block::record("t", BLOCK).value).unwrap_err();

        assert!(read_error.message().contains("belongs to `connect-node copy`"), "{read_error}");
        assert!(write_error.message().contains(CLASS), "{write_error}");
        assert_eq!([read_error.kind(), write_error.kind()], [ErrorKind::Config; 2]);
    }
}
