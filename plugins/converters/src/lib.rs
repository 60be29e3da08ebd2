//! Provides the built-in converters, which translate between Connect data and the bytes stored in a topic. Each
//! converter has its own module. The only workspace dependencies are [`connect_api`], [`connect_json`] and
//! [`connect_change_events`].

pub mod block;
pub mod byte_array;
pub mod headers;
pub mod java_text;
pub mod json;
mod json_compression;
mod json_encoding;
mod json_reader;
mod json_repeats;
mod json_schema;
mod json_strict;
mod json_writer;
pub mod nulls;
pub mod numbers;
mod settings;
pub mod simple_header;
pub mod string;
pub mod values;

use connect_api::Plugin;

/// All built-in converter plugins.
pub const PLUGINS: &[Plugin] = &[
    block::PLUGIN,
    byte_array::PLUGIN,
    json::PLUGIN,
    numbers::BooleanConverter::PLUGIN,
    numbers::DoubleConverter::PLUGIN,
    numbers::FloatConverter::PLUGIN,
    numbers::IntegerConverter::PLUGIN,
    numbers::LongConverter::PLUGIN,
    numbers::ShortConverter::PLUGIN,
    simple_header::PLUGIN,
    string::PLUGIN,
];

#[cfg(test)]
mod tests {
    use connect_api::{Bytes, Converter, SchemaAndValue, schema};

    use super::byte_array::ByteArrayConverter;
    use super::string::StringConverter;

    #[test]
    fn in_place_conversion_matches_regular_conversion() {
        let converters: [Box<dyn Converter>; 2] =
            [Box::<StringConverter>::default(), Box::<ByteArrayConverter>::default()];
        for mut converter in converters {
            let mut data = SchemaAndValue::new(schema::INT32.clone(), 7);
            for bytes in [Some(&b"text"[..]), None, Some(b""), Some(b"\xff"), Some("é".as_bytes())] {
                let bytes = bytes.map(Bytes::copy_from_slice);
                converter.to_connect_data_in_place("t", &[], bytes.clone(), &mut data).unwrap();
                assert_eq!(data, converter.to_connect_data("t", &[], bytes.as_ref()).unwrap(), "{bytes:?}");
            }
        }
    }
}
