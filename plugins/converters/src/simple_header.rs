//! Implements `org.apache.kafka.connect.storage.SimpleHeaderConverter`, the worker's default header converter. Headers
//! are stored as strings, and their type is inferred when they are read.
//!
//! A header is only converted if the result serializes back to the same string. With `strict=false`, `007` becomes the
//! number 7 and `14:34` becomes 14, as in Java.

use std::sync::LazyLock;

use connect_api::{
    Bytes, ConfigDef, ConfigKey, HeaderConverter, Importance, Plugin, Props, Result, SchemaAndValue, Type, Value,
    schema,
};

use super::string::decode_utf8;
use super::values::{convert_to_string, format_losslessly, is_plain_text, parse_losslessly, parse_string};

/// The Java class name.
pub const CLASS: &str = "org.apache.kafka.connect.storage.SimpleHeaderConverter";

/// The plugin descriptor.
pub const PLUGIN: Plugin = Plugin::header_converter(CLASS, || Box::<SimpleHeaderConverter>::default());

/// Whether a header stays a string if type inference would change it. Defaults to `true`. Java does not have this
/// setting.
pub const STRICT_CONFIG: &str = "strict";

/// Stores headers as strings and infers their type when reading.
#[derive(Debug)]
pub struct SimpleHeaderConverter {
    strict: bool,
}

impl Default for SimpleHeaderConverter {
    fn default() -> Self {
        SimpleHeaderConverter { strict: true }
    }
}

impl HeaderConverter for SimpleHeaderConverter {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let documentation = "Whether to keep a header as a string if inferring its type would change its value.";
        let strict = ConfigKey::new(STRICT_CONFIG, Type::Boolean, Importance::Low, documentation).default_value(true);
        self.strict = self.config().define(strict).parse(props)?.bool(STRICT_CONFIG);
        Ok(())
    }

    fn from_connect_header(&mut self, _topic: &str, _key: &str, value: &SchemaAndValue) -> Result<Option<Bytes>> {
        match &value.value {
            Value::String(text) => Ok(Some(text.as_bytes().clone())),
            other if self.strict => Ok(format_losslessly(other)?.map(Bytes::from)),
            other => Ok(convert_to_string(other)?.map(Bytes::from)),
        }
    }

    fn to_connect_header(&mut self, _topic: &str, _key: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        let Some(bytes) = bytes else { return Ok(SchemaAndValue::NULL) };
        let text = decode_utf8(bytes.clone());

        if is_plain_text(&text) {
            return Ok(SchemaAndValue::new(LazyLock::force(&schema::STRING).clone(), text));
        }
        Ok(if self.strict { parse_losslessly(&text) } else { parse_string(&text) })
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{SchemaBuilder, SchemaType, Struct};

    use super::*;

    fn configured(strict: Option<&str>) -> SimpleHeaderConverter {
        let mut converter = SimpleHeaderConverter::default();
        converter.configure(&strict.into_iter().map(|value| (STRICT_CONFIG.into(), value.into())).collect()).unwrap();
        converter
    }

    #[test]
    fn headers_that_start_with_a_letter_are_inferred_like_any_other() {
        for text in ["v1/5/0//", "null", "true ", "false,", "True", "nullable", "a[1]", "e5", "NaN", " true", "é"] {
            let read = SimpleHeaderConverter::default().to_connect_header("t", "h", Some(&Bytes::from(text)));

            assert_eq!(read.unwrap(), parse_losslessly(text), "{text}");
        }
    }

    #[test]
    fn nulls_and_early_dates_are_written_as_they_are() {
        let field = SchemaBuilder::new(SchemaType::Int8).optional().default_value(5i8).build();
        let row = Struct::new(SchemaBuilder::new_struct().field("a", field).build());

        for (value, by_default, as_in_java) in [
            (row.into(), r#"{"a":null}"#, r#"{"a":5}"#),
            (Value::Date(-165), "1969-07-20", "00:00:00.000Z"),
            (Value::Timestamp(-1), "1969-12-31T23:59:59.999Z", "23:59:59.999Z"),
        ] {
            let data = SchemaAndValue::new(None, value);
            let write = |strict| configured(strict).from_connect_header("t", "h", &data).unwrap().unwrap();

            assert_eq!([write(None), write(Some("false"))], [by_default, as_in_java]);
        }
    }

    #[test]
    fn header_that_parsing_would_alter_stays_a_string() {
        let read = |strict, text: &'static str| {
            configured(strict).to_connect_header("t", "h", Some(&Bytes::from(text))).unwrap().value
        };
        for (text, inferred) in [
            ("007", Value::Int8(7)),
            ("14:34", Value::Int8(14)),
            ("1.10", Value::Float32(1.1)),
            ("0.30000000000000004", Value::Float32(0.3)),
            ("null", Value::Null),
            ("[1, 2]", vec![Value::Int8(1), Value::Int8(2)].into()),
        ] {
            assert_eq!(read(Some("false"), text), inferred, "{text}");
            assert_eq!(read(None, text), Value::text(text));
        }
        for text in ["7", "-1.5", "true", "2017-01-03", "[1,2]", "a text", ""] {
            assert_eq!(read(None, text), read(Some("false"), text), "{text}");
        }
        assert!(
            SimpleHeaderConverter::default().configure(&[(STRICT_CONFIG.to_owned(), "x".to_owned())].into()).is_err()
        );
    }
}
