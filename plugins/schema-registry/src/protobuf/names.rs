//! Defines the type, parameter and option names that are shared with Confluent's converter, so that both converters
//! interpret schemas the same way.

use connect_api::{ConnectError, Result};

pub use crate::names::split;

/// The name prefix of unnamed structs and maps, followed by a number.
pub const UNNAMED: &str = "ConnectDefault";
/// The name suffix of map entry messages.
pub const ENTRY: &str = "Entry";
/// The key field of a map entry message.
pub const KEY: &str = "key";
/// The value field of a map entry message.
pub const VALUE: &str = "value";

// Parameters of Connect schemas.
/// The number of a field.
pub const TAG: &str = "io.confluent.connect.protobuf.Tag";
/// The Protobuf type of a field, if several Protobuf types map to its Connect type.
pub const TYPE: &str = "io.confluent.connect.protobuf.Type";
/// Set to `true` on a oneof member that uses a Google wrapper message.
pub const WRAPPER: &str = "io.confluent.connect.protobuf.Wrapper";
/// The parameter that holds the name of an enum. Each symbol also has a parameter, named `<this name>.<symbol>`, that
/// holds the symbol's number.
pub const ENUM: &str = "io.confluent.connect.protobuf.Enum";
/// Replaces [`ENUM`] when `generalized.sum.type.support` is enabled.
pub const GENERAL_ENUM: &str = "org.apache.kafka.connect.data.Enum";
/// Holds the name of a oneof when `generalized.sum.type.support` is enabled.
pub const GENERAL_UNION: &str = "org.apache.kafka.connect.data.Union";
/// The Connect counterpart of [`PRECISION`].
pub const DECIMAL_PRECISION: &str = "connect.decimal.precision";

/// The name prefix of structs that represent a oneof, followed by the oneof's name.
pub const UNION: &str = "io.confluent.connect.protobuf.Union.";

// Parameters of `confluent.field_meta`.
pub const CONNECT_TYPE: &str = "connect.type";
pub const PRECISION: &str = "precision";
pub const SCALE: &str = "scale";

// Messages that map to Connect logical types.
pub const TIMESTAMP: &str = "google.protobuf.Timestamp";
pub const DATE: &str = "google.type.Date";
pub const TIME: &str = "google.type.TimeOfDay";
pub const DECIMAL: &str = "confluent.type.Decimal";

// Messages that represent arbitrary JSON.
pub const STRUCT: &str = "google.protobuf.Struct";
pub const JSON_VALUE: &str = "google.protobuf.Value";
pub const LIST_VALUE: &str = "google.protobuf.ListValue";

/// The name of a STRING schema whose values are JSON text.
pub const JSON_SCHEMA_NAME: &str = "io.debezium.data.Json";

/// Returns whether the message with this name represents arbitrary JSON.
pub fn is_json(name: &str) -> bool {
    matches!(name, STRUCT | JSON_VALUE | LIST_VALUE)
}

/// Google's wrapper messages, which make a value nullable. Each has the value as its only field.
const WRAPPERS: &[&str] = &[
    "google.protobuf.DoubleValue",
    "google.protobuf.FloatValue",
    "google.protobuf.Int64Value",
    "google.protobuf.UInt64Value",
    "google.protobuf.Int32Value",
    "google.protobuf.UInt32Value",
    "google.protobuf.BoolValue",
    "google.protobuf.StringValue",
    "google.protobuf.BytesValue",
];

/// Returns whether this is the name of a Google wrapper message.
pub fn is_wrapper(name: &str) -> bool {
    WRAPPERS.contains(&name)
}

/// Returns the name of a map's entry message: `LineItemsEntry` for `line_items`, but `tagsEntry` for `tags`.
pub fn entry_name(map: &str) -> String {
    if !map.contains('_') {
        return map.to_owned() + ENTRY;
    }
    let parts = map.split('_').map(|part| {
        let (first, rest) = part.split_at(part.chars().next().map_or(0, char::len_utf8));
        first.to_ascii_uppercase() + &rest.to_ascii_lowercase()
    });
    parts.collect::<String>() + ENTRY
}

/// Returns the name of a map, given the simple name of its entry message.
pub fn map_name(name: &str) -> String {
    let mut out = String::with_capacity(name.len());
    for c in name.strip_suffix(ENTRY).unwrap_or(name).chars() {
        if c.is_ascii_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.push(c.to_ascii_lowercase());
    }
    out
}

/// Scrubs a name as `scrub.invalid.names` does.
pub fn scrubbed(name: &str) -> String {
    let prefix = if name.starts_with('_') { "x" } else { "" };
    prefix.to_owned() + &crate::names::scrubbed(name)
}

/// Returns a valid Protobuf name. An invalid name is scrubbed if `scrub` is set, and rejected otherwise.
pub fn valid_name(name: &str, scrub: bool) -> Result<String> {
    if scrub {
        return Ok(scrubbed(name));
    }
    let has_valid_start = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    if has_valid_start && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        return Ok(name.to_owned());
    }
    Err(ConnectError::data(format!(
        "invalid Protobuf name '{name}': a name may contain only ASCII letters, digits and underscores, and must \
         not start with a digit; set scrub.invalid.names=true to replace such names"
    ))
    .with_setting("scrub.invalid.names"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_and_entry_names_round_trip() {
        for (map, entry) in
            [("line_items", "LineItemsEntry"), ("connect_default2", "ConnectDefault2Entry"), ("tags", "tagsEntry")]
        {
            assert_eq!(entry_name(map), entry);
            assert_eq!(map_name(entry), map);
        }
        assert_eq!(entry_name("ConnectDefault2"), "ConnectDefault2Entry");
        assert_eq!(entry_name("MY_MAP"), "MyMapEntry");
    }

    #[test]
    fn invalid_names_are_rejected_or_scrubbed() {
        assert_eq!(valid_name("_a1", false).unwrap(), "_a1");
        assert_eq!(valid_name("_a1", true).unwrap(), "x_a1");
        for (name, changed) in [("a-b", "a_b"), ("1a", "x1a"), ("ä", "_C3_A4")] {
            assert!(valid_name(name, false).unwrap_err().message().contains("scrub.invalid.names"));
            assert_eq!(valid_name(name, true).unwrap(), changed);
        }
    }
}
