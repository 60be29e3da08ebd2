//! Implements `org.apache.kafka.connect.storage.SimpleHeaderConverter`, the worker's default header converter. Headers
//! are stored as strings, and their type is inferred when they are read.
//!
//! As in Java, `007` becomes the number 7 and `14:34` becomes 14. With the `strict` setting, which Java does not have,
//! a header is only converted if the result serializes back to the same string.

use std::sync::LazyLock;

use connect_api::{
    Bytes, ConfigDef, ConfigKey, HeaderConverter, Importance, Plugin, Props, Result, SchemaAndValue, Type, Value,
    schema,
};

use super::string::decode_utf8;
use super::values::{convert_to_string, is_plain_text, parse_string};

/// The Java class name.
pub const CLASS: &str = "org.apache.kafka.connect.storage.SimpleHeaderConverter";

/// The plugin descriptor.
pub const PLUGIN: Plugin = Plugin::header_converter(CLASS, || Box::<SimpleHeaderConverter>::default());

/// Whether a header stays a string if type inference would change it. Defaults to `false`. Java does not have this
/// setting.
pub const STRICT_CONFIG: &str = "strict";

/// Stores headers as strings and infers their type when reading.
#[derive(Debug, Default)]
pub struct SimpleHeaderConverter {
    strict: bool,
}

impl HeaderConverter for SimpleHeaderConverter {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let documentation = "Whether to keep a header as a string if inferring its type would change its value.";
        let strict = ConfigKey::new(STRICT_CONFIG, Type::Boolean, Importance::Low, documentation).default_value(false);
        self.strict = self.config().define(strict).parse(props)?.bool(STRICT_CONFIG);
        Ok(())
    }

    fn from_connect_header(&mut self, _topic: &str, _key: &str, value: &SchemaAndValue) -> Result<Option<Bytes>> {
        match &value.value {
            Value::String(text) => Ok(Some(text.as_bytes().clone())),
            other => Ok(convert_to_string(other)?.map(Bytes::from)),
        }
    }

    fn to_connect_header(&mut self, _topic: &str, _key: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        let Some(bytes) = bytes else { return Ok(SchemaAndValue::NULL) };
        let text = decode_utf8(bytes.clone());

        if !is_plain_text(&text) {
            let inferred = parse_string(&text);
            if !self.strict || round_trips(&inferred, &text) {
                return Ok(inferred);
            }
        }
        Ok(SchemaAndValue::new(LazyLock::force(&schema::STRING).clone(), text))
    }
}

/// Returns whether `data` serializes back to exactly `text`.
fn round_trips(data: &SchemaAndValue, text: &str) -> bool {
    convert_to_string(&data.value).is_ok_and(|written| written.as_deref() == Some(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_that_start_with_a_letter_are_inferred_like_any_other() {
        for text in ["v1/5/0//", "null", "true ", "false,", "True", "nullable", "a[1]", "e5", "NaN", " true", "é"] {
            let read = SimpleHeaderConverter::default().to_connect_header("t", "h", Some(&Bytes::from(text)));

            assert_eq!(read.unwrap(), parse_string(text), "{text}");
        }
    }

    #[test]
    fn strict_mode_keeps_lossy_headers_as_strings() {
        let read = |strict: &str, text: &'static str| {
            let mut converter = SimpleHeaderConverter::default();
            converter.configure(&[(STRICT_CONFIG.to_owned(), strict.to_owned())].into()).unwrap();
            converter.to_connect_header("t", "h", Some(&Bytes::from_static(text.as_bytes()))).unwrap().value
        };
        for (text, inferred) in [
            ("007", Value::Int8(7)),
            ("14:34", Value::Int8(14)),
            ("1.10", Value::Float32(1.1)),
            ("0.30000000000000004", Value::Float32(0.3)),
            ("null", Value::Null),
            ("[1, 2]", vec![Value::Int8(1), Value::Int8(2)].into()),
        ] {
            assert_eq!(read("false", text), inferred, "{text}");
            assert_eq!(read("true", text), Value::text(text));
        }
        for text in ["7", "-1.5", "true", "2017-01-03", "[1,2]", "a text", ""] {
            assert_eq!(read("true", text), read("false", text), "{text}");
        }
        assert!(
            SimpleHeaderConverter::default().configure(&[(STRICT_CONFIG.to_owned(), "x".to_owned())].into()).is_err()
        );
    }
}
