//! Adapts key and value converters for use as header converters. A header value is serialized like the value of a
//! record without headers.
//!
//! The converters in this crate also implement `HeaderConverter` directly, because programs that use connect-node as a
//! library have relied on that since version 0.1.0. A new converter does not need to be listed here: the worker [adapts
//! every converter](adapt) for headers.

use connect_api::{Bytes, ConfigDef, Converter, HeaderConverter, Plugin, Props, Result, SchemaAndValue};

use super::{byte_array, json, numbers, string};

/// Implements `HeaderConverter` for a type that is a converter, or that holds a boxed converter in `$field`.
macro_rules! header_converter {
    ($type:ty $(, $field:tt)?) => {
        impl HeaderConverter for $type {
            fn config(&self) -> ConfigDef {
                Converter::config(self$(.$field.as_ref())?)
            }

            fn configure(&mut self, props: &Props) -> Result<()> {
                let is_key = false;
                Converter::configure(self$(.$field.as_mut())?, props, is_key)
            }

            fn from_connect_header(&mut self, topic: &str, _: &str, value: &SchemaAndValue) -> Result<Option<Bytes>> {
                self$(.$field)?.from_connect_data(topic, &[], value.schema.as_deref(), &value.value)
            }

            fn to_connect_header(&mut self, topic: &str, _: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
                self$(.$field)?.to_connect_data(topic, &[], bytes)
            }
        }
    };
}

struct HeaderAdapter(Box<dyn Converter>);

header_converter!(HeaderAdapter, 0);

/// Wraps a converter as a header converter.
pub fn adapt(converter: Box<dyn Converter>) -> Box<dyn HeaderConverter> {
    Box::new(HeaderAdapter(converter))
}

macro_rules! header_plugins {
    ($($class:expr => $converter:ty,)*) => {
        $(header_converter!($converter);)*

        /// The built-in converters, registered as header converters.
        pub const PLUGINS: &[Plugin] =
            &[$(Plugin::header_converter($class, || Box::<$converter>::default()),)*];
    };
}

header_plugins! {
    byte_array::CLASS => byte_array::ByteArrayConverter,
    json::CLASS => json::JsonConverter,
    numbers::BooleanConverter::CLASS => numbers::BooleanConverter,
    numbers::DoubleConverter::CLASS => numbers::DoubleConverter,
    numbers::FloatConverter::CLASS => numbers::FloatConverter,
    numbers::IntegerConverter::CLASS => numbers::IntegerConverter,
    numbers::LongConverter::CLASS => numbers::LongConverter,
    numbers::ShortConverter::CLASS => numbers::ShortConverter,
    string::CLASS => string::StringConverter,
}
