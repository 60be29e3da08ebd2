//! Adds a header to each record (Java: `InsertHeader`).

use bytestring::ByteString;
use connect_api::{
    ConfigDef, ConfigKey, Header, Importance, Plugin, Props, Record, Result, SchemaAndValue, Transformation, Type,
    Validator,
};
use connect_converters::values::{parse_losslessly, parse_string};

use crate::support::{STRICT, strict_key};

/// The plugin descriptor.
pub const PLUGINS: &[Plugin] =
    &[Plugin::transformation("org.apache.kafka.connect.transforms.InsertHeader", || Box::<InsertHeader>::default())];

const HEADER: &str = "header";
const VALUE_LITERAL: &str = "value.literal";

/// Returns a validator that rejects an absent value. As in Java, a missing required setting is then reported twice:
/// once for being required and once by this validator.
pub(crate) fn non_null() -> Validator {
    Validator::new("present", |_, value| match value {
        Some(_) => Ok(()),
        None => Err("a value is required".to_owned()),
    })
}

fn definition() -> ConfigDef {
    let literal = "The value of the header. Its type is inferred: 1 is a number, true is a boolean and [1,2] is an array. \
         Text that this would alter, such as 007, stays a string.";
    ConfigDef::new()
        .define(ConfigKey::new(HEADER, Type::String, Importance::High, "The name of the header.").validator(non_null()))
        .define(ConfigKey::new(VALUE_LITERAL, Type::String, Importance::High, literal).validator(non_null()))
}

#[derive(Default)]
struct InsertHeader {
    name: ByteString,
    value: SchemaAndValue,
}

impl Transformation for InsertHeader {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = definition().define(strict_key()).parse(props)?;
        let parse = if config.opt_bool(STRICT) == Some(false) { parse_string } else { parse_losslessly };

        self.name = config.string(HEADER).into();
        self.value = parse(config.string(VALUE_LITERAL));
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        record.headers.push(Header { key: self.name.clone(), value: self.value.clone() });
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::Value;

    use super::*;

    #[test]
    fn header_is_appended_after_headers_with_same_name() {
        let settings = [(HEADER.to_owned(), "h".to_owned()), (VALUE_LITERAL.to_owned(), " 300 ".to_owned())];
        let mut transformation = InsertHeader::default();
        transformation.configure(&settings.into()).unwrap();
        let once = transformation.apply(Record::new("t", SchemaAndValue::NULL)).unwrap().unwrap();
        let twice = transformation.apply(once).unwrap().unwrap();
        let added = |header: &Header| (header.key.to_string(), header.value.value.clone());
        let expected = ("h".to_owned(), Value::Int16(300));
        assert_eq!(twice.headers.iter().map(added).collect::<Vec<_>>(), [expected.clone(), expected]);
    }

    #[test]
    fn literal_that_parsing_would_alter_stays_a_string() {
        for (strict, expected) in [(None, Value::text("007")), (Some("false"), Value::Int8(7))] {
            let mut settings = connect_api::testing::props([(HEADER, "h"), (VALUE_LITERAL, "007")]);
            settings.extend(strict.map(|value| (STRICT.to_owned(), value.to_owned())));

            let mut transformation = InsertHeader::default();
            transformation.configure(&settings).unwrap();
            assert_eq!(transformation.value.value, expected);
        }
    }

    #[test]
    fn missing_setting_reports_two_errors() {
        assert!(definition().validate(&Props::new()).iter().all(|value| value.errors.len() == 2));
    }
}
