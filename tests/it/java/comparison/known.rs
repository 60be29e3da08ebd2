//! Recognizes the intentional differences between the native (Rust) converters and transformations and Kafka's Java
//! classes.

use std::collections::BTreeMap;

use connect_api::{Record, Value};
use serde_json::Value as Json;

use super::random::NAMES;
use super::sides::{Outcome, bytes};
use super::{Case, Difference, to_notation};
use crate::vectors::notation;

/// The pages that document the differences.
const PAGES: [&str; 2] = ["docs/reference/compatibility.md", "docs/plugins/transformations.md"];

/// A quotation from one of the [`PAGES`] that documents a difference, and a predicate that recognizes it.
type KnownDifference = (&'static str, fn(&Difference) -> bool);

pub const KNOWN_DIFFERENCES: &[KnownDifference] = &[
    ("Fields of data without a schema keep their order", differs_only_in_order),
    (
        "`StringConverter` writes dates in UTC, regardless of the machine's time zone, and rejects byte arrays",
        has_array_identity,
    ),
    ("`InsertField` rejects a record without the timestamp or partition", |difference| {
        is_rejected_only_natively(difference) && has_setting(difference, ".field", |text| text.ends_with('!'))
    }),
    ("`ReplaceField` gives a renamed field its own value", |difference| {
        has_setting(difference, ".renames", |text| text.rsplit(':').next().is_some_and(|new| NAMES.contains(&new)))
    }),
    ("an escaped unpaired surrogate becomes U+FFFD", has_unpaired_surrogate),
    ("reads a header such as `20E1-01-02` as a string", has_year_with_exponent),
    ("reads a schema's default of NaN or infinity as 0", has_default_that_is_not_finite),
];

/// Returns the documentation for a difference, or `None` if it is a bug.
pub fn explanation(difference: &Difference) -> Option<&'static str> {
    KNOWN_DIFFERENCES.iter().find(|(_, explains)| explains(difference)).map(|(documented, _)| *documented)
}

fn is_rejected_only_natively(difference: &Difference) -> bool {
    matches!((&difference.native, &difference.java), (Outcome::Rejected(_), Outcome::Passed(_)))
}

/// Returns whether any transformation has a setting with this suffix and a matching value.
fn has_setting(difference: &Difference, suffix: &str, is_match: impl Fn(&str) -> bool) -> bool {
    let settings = difference.case.settings.iter();
    settings
        .filter(|(setting, _)| setting.starts_with("transforms.") && setting.ends_with(suffix))
        .any(|(_, text)| is_match(text))
}

/// Matches a source record with schemaless data whose results differ only in field order.
fn differs_only_in_order(difference: &Difference) -> bool {
    let (Outcome::Passed(native), Outcome::Passed(java)) = (&difference.native, &difference.java) else { return false };
    let sorted = |record: &Record| {
        to_notation(record, |data| {
            let mut bytes = bytes(data).unwrap_or_default().to_vec();
            let json = serde_json::from_slice(&bytes).map_or(Json::Null, |json| sort_fields(&json));
            bytes.sort_unstable();
            Json::from(vec![json, Json::from(bytes)])
        })
    };
    let Case { is_sink, record, .. } = &difference.case;
    let mut data = record.headers.iter().map(|header| &header.value).chain([&record.key, &record.value]);
    !is_sink && data.any(|data| data.schema.is_none()) && sorted(native) == sorted(java)
}

/// Sorts JSON fields by name. Maps with non-string keys are lists of pairs, which are sorted too.
fn sort_fields(json: &Json) -> Json {
    match json {
        Json::Array(items) => {
            let mut items: Vec<Json> = items.iter().map(sort_fields).collect();
            if items.iter().all(|item| item.as_array().is_some_and(|pair| pair.len() == 2)) {
                items.sort_by_cached_key(Json::to_string);
            }
            items.into()
        }
        Json::Object(fields) => {
            let fields: BTreeMap<&String, Json> =
                fields.iter().map(|(name, value)| (name, sort_fields(value))).collect();
            fields.into_iter().map(|(name, value)| (name.clone(), value)).collect()
        }
        scalar => scalar.clone(),
    }
}

/// Matches a record that only Java accepts, by formatting a byte array as its identity string, such as `[B@1b2c3d`.
fn has_array_identity(difference: &Difference) -> bool {
    let Outcome::Passed(record) = &difference.java else { return false };
    let has_array_identity = |value: &Value| {
        // UTF-16 has zero bytes between ASCII characters.
        matches!(value, Value::Bytes(bytes) if {
            let ascii: Vec<u8> = bytes.iter().copied().filter(|byte| *byte != 0).collect();
            ascii.windows(3).any(|window| window == b"[B@")
        })
    };
    let headers = record.headers.iter().map(|header| &header.value.value);
    is_rejected_only_natively(difference)
        && headers.chain([&record.key.value, &record.value.value]).any(has_array_identity)
}

/// Matches results that differ only in an unpaired surrogate. Java keeps the surrogate and encodes it as a question
/// mark, while connect-node replaces it with U+FFFD.
fn has_unpaired_surrogate(difference: &Difference) -> bool {
    let (Outcome::Passed(native), Outcome::Passed(java)) = (&difference.native, &difference.java) else { return false };
    let text = |record| to_notation(record, notation::encode).to_string().replace(char::REPLACEMENT_CHARACTER, "?");
    difference.case.is_sink && text(native) == text(java)
}

/// Matches a header that contains a number with an exponent. Java's date parser reads `20E1` as the year 200.
fn has_year_with_exponent(difference: &Difference) -> bool {
    let has_exponent = |text: &[u8]| {
        text.windows(3).any(|part| part[0].is_ascii_digit() && part[1] == b'E' && matches!(part[2], b'0'..=b'9' | b'-'))
    };
    let mut headers = difference.case.record.headers.iter().filter_map(|header| bytes(&header.value));
    difference.case.is_sink && headers.any(|text| has_exponent(&text))
}

/// Matches a sink record whose JSON schema has NaN or an infinity in a default.
fn has_default_that_is_not_finite(difference: &Difference) -> bool {
    fn has_one(json: &Json, is_default: bool) -> bool {
        match json {
            Json::String(text) => is_default && matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity"),
            Json::Array(items) => items.iter().any(|item| has_one(item, is_default)),
            Json::Object(fields) => fields.iter().any(|(name, value)| has_one(value, is_default || name == "default")),
            _ => false,
        }
    }

    let Case { is_sink, record, .. } = &difference.case;
    let data = record.headers.iter().map(|header| &header.value).chain([&record.key, &record.value]);
    let mut envelopes = data.filter_map(|data| serde_json::Deserializer::from_slice(&bytes(data)?).into_iter().next());
    *is_sink && envelopes.any(|envelope| envelope.is_ok_and(|envelope: Json| has_one(&envelope["schema"], false)))
}

#[test]
fn known_differences_are_documented() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let pages = PAGES.map(|page| std::fs::read_to_string(root.join(page)).unwrap()).concat();
    let text = pages.split_whitespace().collect::<Vec<_>>().join(" ");
    for (documented, _) in KNOWN_DIFFERENCES {
        assert!(text.contains(documented), "{documented:?} is missing from {PAGES:?}");
    }
}
