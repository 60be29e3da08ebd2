//! Formats record values for the file sink. The output matches what Java's `toString` prints for the objects that
//! Kafka's `JsonConverter` produces.
//!
//! The output depends on two things besides the value. Dates use the machine's time zone, and map entries are in
//! `java.util.HashMap` order, which is determined by the key hashes.

use std::io::Write;

use connect_api::Value;
use connect_api::java_text::calendar::date_text;
use connect_java_compat::hash_order;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// Maps a time in seconds since the Unix epoch to the UTC offset in seconds and the time zone abbreviation.
pub(super) type ZoneLookup = fn(i64) -> (i64, String);

/// Appends the formatted value. Nested byte arrays are written in hex, whereas Java prints their address.
pub(super) fn append(out: &mut Vec<u8>, value: &Value, zone: ZoneLookup) {
    match value {
        Value::Array(elements) => {
            append_list(out, ["[", ", ", "]"], elements.iter(), |out, element| append(out, element, zone));
        }
        Value::Map(entries) => {
            append_list(out, ["{", ", ", "}"], in_java_order(entries).into_iter(), |out, (key, value)| {
                append(out, key, zone);
                out.push(b'=');
                append(out, value, zone);
            });
        }
        Value::Struct(data) => {
            let fields = data.schema().fields().iter().zip(data.values()).filter(|(_, value)| !value.is_null());
            append_list(out, ["Struct{", ",", "}"], fields, |out, (field, value)| {
                out.extend_from_slice(field.name.as_bytes());
                out.push(b'=');
                append(out, value, zone);
            });
        }
        Value::Date(days) => append_date(out, i64::from(*days) * DAY_MS, zone),
        Value::Time(millis) => append_date(out, i64::from(*millis), zone),
        Value::Timestamp(millis) => append_date(out, *millis, zone),
        // Writing to a vector cannot fail.
        other => drop(write!(out, "{other}")),
    }
}

fn append_list<T>(
    out: &mut Vec<u8>,
    [open, separator, close]: [&str; 3],
    parts: impl Iterator<Item = T>,
    append_part: impl Fn(&mut Vec<u8>, T),
) {
    out.extend_from_slice(open.as_bytes());
    for (index, part) in parts.enumerate() {
        if index > 0 {
            out.extend_from_slice(separator.as_bytes());
        }
        append_part(out, part);
    }
    out.extend_from_slice(close.as_bytes());
}

fn append_date(out: &mut Vec<u8>, millis: i64, zone: ZoneLookup) {
    let (utc_offset_seconds, name) = zone(millis.div_euclid(1000));
    out.extend_from_slice(date_text(millis, utc_offset_seconds, &name).as_bytes());
}

/// Sorts entries into the order in which a Java `HashMap` would iterate over them: by bucket, then by insertion order.
/// If a key has no deterministic hash, the order is left unchanged, since Java's order then varies between processes.
fn in_java_order(entries: &[(Value, Value)]) -> Vec<&(Value, Value)> {
    hash_order::entries(entries, java_hash)
}

/// Returns Java's `hashCode` of a key. Returns `None` for structs and bytes, whose hashes depend on addresses, and for
/// uncommon key types.
fn java_hash(key: &Value) -> Option<u32> {
    let hash_long = |bits: u64| (bits ^ (bits >> 32)) as u32;
    Some(match key {
        Value::Null => 0,
        Value::Boolean(true) => 1231,
        Value::Boolean(false) => 1237,
        Value::Int8(_) | Value::Int16(_) | Value::Int32(_) => key.as_i64()? as u32,
        Value::Int64(key) | Value::Timestamp(key) => hash_long(*key as u64),
        Value::Date(days) => hash_long((i64::from(*days) * DAY_MS) as u64),
        Value::Time(millis) => hash_long(i64::from(*millis) as u64),
        Value::Float32(key) => key.to_bits(),
        Value::Float64(key) => hash_long(key.to_bits()),
        Value::String(key) => hash_order::string_hash(key),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use connect_api::{Bytes, Decimal, SchemaBuilder, Struct, schema};

    use super::*;

    fn text(value: &Value) -> String {
        let mut out = Vec::new();
        append(&mut out, value, |_| (3600, "CET".to_owned()));
        String::from_utf8(out).expect("UTF-8")
    }

    fn map(keys: impl IntoIterator<Item = Value>) -> Value {
        keys.into_iter().map(|key| (key, 1i32.into())).collect::<Vec<(Value, Value)>>().into()
    }

    #[test]
    fn output_matches_java_to_string() {
        let address = SchemaBuilder::new_struct()
            .field("since", schema::logical::DATE_SCHEMA.clone())
            .field("zip", schema::OPTIONAL_INT32.clone())
            .field("areas", SchemaBuilder::array(schema::FLOAT64.clone()).build())
            .build();
        let address = Struct::new(address).with("since", Value::Date(19_000));
        let address =
            address.and_then(|address| address.with("areas", vec![Value::from(1e10)])).expect("valid field values");
        for (value, expected) in [
            (Value::Null, "null"),
            (Value::Timestamp(1_700_000_000_123), "Tue Nov 14 23:13:20 CET 2023"),
            (Value::Time(0), "Thu Jan 01 01:00:00 CET 1970"),
            (address.into(), "Struct{since=Sat Jan 08 01:00:00 CET 2022,areas=[1.0E10]}"),
            (vec![Value::Null, Value::Date(0), "a".into()].into(), "[null, Thu Jan 01 01:00:00 CET 1970, a]"),
            (vec![Value::from(Bytes::from_static(&[0, 255]))].into(), "[00ff]"),
            (Decimal::new(1, -3).into(), "1E+3"),
        ] {
            assert_eq!(text(&value), expected);
        }
    }

    /// The expected orders were recorded with JDK 17.
    #[test]
    fn map_entries_are_in_java_hash_map_order() {
        assert_eq!(text(&map(["b", "a"].map(Value::from))), "{a=1, b=1}");
        let names = "id name customer amount currency created_at updated_at status items street city zip country phone \
                     e-mail \u{e4} \u{1f600}";
        for (count, expected) in [
            (5, "amount name currency id customer"),
            (12, "zip amount updated_at city street name created_at currency id items customer status"),
            (13, "zip country amount city created_at updated_at street name currency id items customer status"),
            (
                17,
                "zip country amount \u{e4} city created_at updated_at phone street name \u{1f600} e-mail currency id \
                 items customer status",
            ),
        ] {
            let expected: Vec<String> = expected.split(' ').map(|name| format!("{name}=1")).collect();
            let found = text(&map(names.split(' ').take(count).map(Value::from)));
            assert_eq!(found, format!("{{{}}}", expected.join(", ")));
        }
        let numbers = map([-1i32, 17, 1, 100_000].map(Value::from));
        assert_eq!(text(&numbers), "{-1=1, 17=1, 1=1, 100000=1}");
        let mixed = map([
            (-1i64).into(),
            17i64.into(),
            (1i64 << 33).into(),
            1.5f64.into(),
            true.into(),
            false.into(),
            Value::Null,
            2.5f32.into(),
        ]);
        assert_eq!(text(&mixed), "{-1=1, null=1, 2.5=1, 17=1, 8589934592=1, false=1, 1.5=1, true=1}");
        let lists = map([2i32, 1].map(|key| Value::from(vec![Value::from(key)])));
        assert_eq!(text(&lists), "{[2]=1, [1]=1}", "the order should be unchanged");
    }
}
