//! Recognizes the placeholder for an omitted value, in each of the forms that it takes.

use connect_api::{Decimal, Header, Record, Struct, Value};

use crate::definition::{list_header, listed_names};
use crate::to_json;

/// Lists the fields of the new row whose real values equal the placeholder.
const LITERAL_FIELDS: &str = "__literal_fields";

/// The name-based UUID of the default placeholder, which stands for an array of UUIDs.
const DEFAULT_UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";

/// A source's `unavailable.value.placeholder`.
#[derive(Debug, Clone)]
pub struct Placeholder {
    bytes: Vec<u8>,
    text: String,
    /// The form for an `hstore` that is sent as JSON.
    json: String,
    decimal: Option<Decimal>,
}

impl Placeholder {
    pub const DEFAULT: &str = "__debezium_unavailable_value";

    /// Parses the setting, which is either text, or `hex:` followed by hexadecimal digits.
    pub fn new(setting: &str) -> Placeholder {
        let bytes =
            setting.strip_prefix("hex:").and_then(|digits| hex::decode(digits).ok()).unwrap_or_else(|| setting.into());
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let json = to_json(&vec![(Value::text(&*text), Value::text(&*text))].into());

        // A short placeholder would be an ordinary number.
        let decimal = Decimal::from_bytes(&bytes, 0).ok().filter(|_| bytes.len() > size_of::<u128>());
        Placeholder { bytes, text, json, decimal }
    }

    /// Returns the positions of the omitted values in a record's new row.
    pub fn omitted(&self, record: &Record, row: &Struct) -> Vec<usize> {
        let is_literal = |position: &usize| {
            let field = &row.schema().fields()[*position];
            listed_names(record, LITERAL_FIELDS).is_some_and(|names| names.iter().any(|name| **name == *field.name))
        };

        self.positions(row).filter(|position| !is_literal(position)).collect()
    }

    /// Returns the header that tells a row's real values from omitted ones, if the row needs it.
    pub fn literal_header(&self, row: &Struct, is_omitted: impl Fn(usize) -> bool) -> Option<Header> {
        let literals = self.positions(row).filter(|position| !is_omitted(*position));
        let names: Vec<&str> = literals.map(|position| &*row.schema().fields()[position].name).collect();

        (!names.is_empty()).then(|| list_header(LITERAL_FIELDS, &names))
    }

    fn positions(&self, row: &Struct) -> impl Iterator<Item = usize> {
        row.values().iter().enumerate().filter(|(_, value)| self.matches(value)).map(|(position, _)| position)
    }

    /// Returns whether a value has one of the placeholder's forms.
    pub fn matches(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => **text == *self.text || **text == *self.json,
            Value::Bytes(bytes) => **bytes == *self.bytes,
            Value::Decimal(number) => self.decimal.as_ref().is_some_and(|own| own.unscaled == number.unscaled),
            Value::Array(elements) => match &elements[..] {
                [only] => self.matches(only) || only.as_str() == Some(DEFAULT_UUID),
                numbers => numbers.iter().map(byte).eq(self.bytes.iter().copied().map(Some)),
            },
            Value::Map(entries) => matches!(&entries[..], [(key, _)] if self.matches(key)),
            Value::Struct(parts) => match parts.schema().name() {
                Some("io.debezium.data.SparseDoubleVector") => parts.get("dimensions") == Some(&Value::Int16(0)),
                Some(name) if name.starts_with("io.debezium.") => parts.values().iter().any(|part| self.matches(part)),
                _ => false,
            },
            _ => false,
        }
    }
}

fn byte(number: &Value) -> Option<u8> {
    if let Value::Date(day) = number { u8::try_from(*day).ok() } else { u8::try_from(number.as_i64()?).ok() }
}
