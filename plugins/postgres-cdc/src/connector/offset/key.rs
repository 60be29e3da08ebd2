//! Encodes and decodes the row keys that record the progress of an incremental snapshot.
//!
//! Offsets store them in Debezium's format: a Java-serialized `Object[]`, hex-encoded. Integers, strings and UUIDs use
//! their own Java classes. Values of all other types are stored as strings.

use connect_capture::hex;
use tokio_postgres::types::Type;

use crate::Datum;

const HEADER: &[u8] = b"\xac\xed\0\x05";
// The type codes of Java's serialization format.
const NULL: u8 = b'p';
/// A back-reference to an earlier item of the serialized key.
const REFERENCE: u8 = b'q';
const OBJECT: u8 = b's';
const TEXT: u8 = b't';
const ARRAY: u8 = b'u';
const LONG_TEXT: u8 = b'|';
/// The handle (the number used in back-references) of the first item. Later items are numbered sequentially.
const FIRST_HANDLE: u32 = 0x7e_0000;

/// The class descriptor of `Object[]`.
const OBJECT_ARRAY: &[u8] = b"r\0\x13[Ljava.lang.Object;\x90\xce\x58\x9f\x10\x73\x29\x6c\x02\0\0xp";
/// Class descriptors. In a serialized key, each is followed by its superclass.
const INTEGER: &[u8] = b"r\0\x11java.lang.Integer\x12\xe2\xa0\xa4\xf7\x81\x87\x38\x02\0\x01I\0\x05valuex";
const LONG: &[u8] = b"r\0\x0ejava.lang.Long\x3b\x8b\xe4\x90\xcc\x8f\x23\xdf\x02\0\x01J\0\x05valuex";
const UUID: &[u8] =
    b"r\0\x0ejava.util.UUID\xbc\x99\x03\xf7\x98\x6d\x85\x2f\x02\0\x02J\0\x0cleastSigBitsJ\0\x0bmostSigBitsx";
/// The superclass of `Integer` and `Long`.
const NUMBER: &[u8] = b"r\0\x10java.lang.Number\x86\xac\x95\x1d\x0b\x94\xe0\x8b\x02\0\0xp";

/// One value per key column.
pub(in crate::connector) type RowKey = Vec<KeyValue>;

/// The value of one key column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::connector) enum KeyValue {
    Null,
    /// Also used for `smallint`.
    Int(i32),
    Long(i64),
    Uuid(u128),
    /// PostgreSQL's text representation of any other type.
    Text(String),
}

/// Encodes a key for an offset. `None` is encoded as Java's `null`.
pub(super) fn encode(key: Option<&[KeyValue]>) -> String {
    let mut bytes = HEADER.to_vec();
    match key {
        None => bytes.push(NULL),
        Some(key) => {
            bytes.push(ARRAY);
            bytes.extend(OBJECT_ARRAY);
            bytes.extend((key.len() as u32).to_be_bytes());
            key.iter().for_each(|value| value.write(&mut bytes));
        }
    }
    hex::encode(&bytes)
}

/// Decodes a key from an offset. Fails if it contains a value of an unsupported class.
pub(super) fn decode(hex: &str) -> Result<Option<RowKey>, &'static str> {
    let bytes = hex::decode(hex).ok_or("the key is not hex-encoded")?;
    let mut reader = JavaObjectReader { rest: &bytes, handles: vec![] };
    reader.key().ok_or("the key contains values of classes other than Integer, Long, String and UUID")
}

/// Decodes and re-encodes a key, for fuzz tests. Returns `None` if the input is not a valid key.
pub fn decode_key(text: &str) -> Option<String> {
    decode(text).ok().map(|key| encode(key.as_deref()))
}

impl KeyValue {
    /// Converts a column value of the given type.
    pub fn new(type_oid: u32, datum: &Datum) -> KeyValue {
        let Datum::Text(text) = datum else { return KeyValue::Null };
        // The session encoding is always UTF-8.
        let text = String::from_utf8_lossy(text);
        let typed_value = match Type::from_oid(type_oid) {
            Some(Type::INT2 | Type::INT4) => text.parse().ok().map(KeyValue::Int),
            Some(Type::INT8 | Type::OID) => text.parse().ok().map(KeyValue::Long),
            Some(Type::UUID) => u128::from_str_radix(&text.replace('-', ""), 16).ok().map(KeyValue::Uuid),
            _ => None,
        };
        typed_value.unwrap_or_else(|| KeyValue::Text(text.into_owned()))
    }

    /// Returns the value in PostgreSQL's text format, or `None` if it is null.
    pub fn text(&self) -> Option<String> {
        match self {
            KeyValue::Null => None,
            KeyValue::Int(number) => Some(number.to_string()),
            KeyValue::Long(number) => Some(number.to_string()),
            KeyValue::Uuid(id) => Some(uuid::Uuid::from_u128(*id).to_string()),
            KeyValue::Text(text) => Some(text.clone()),
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            KeyValue::Null => out.push(NULL),
            KeyValue::Int(number) => out.extend([&[OBJECT][..], INTEGER, NUMBER, &number.to_be_bytes()].concat()),
            KeyValue::Long(number) => out.extend([&[OBJECT][..], LONG, NUMBER, &number.to_be_bytes()].concat()),
            KeyValue::Uuid(id) => {
                let [low, high] = [*id as u64, (*id >> 64) as u64].map(u64::to_be_bytes);
                out.extend([&[OBJECT][..], UUID, &[NULL], &low, &high].concat());
            }
            KeyValue::Text(text) => {
                let text = to_modified_utf8(text);
                match u16::try_from(text.len()) {
                    Ok(length) => out.extend([&[TEXT][..], &length.to_be_bytes()].concat()),
                    Err(_) => out.extend([&[LONG_TEXT][..], &(text.len() as u64).to_be_bytes()].concat()),
                }
                out.extend(text);
            }
        }
    }
}

struct JavaObjectReader<'a> {
    rest: &'a [u8],
    /// The items that a back-reference can refer to.
    handles: Vec<Handle>,
}

#[derive(Clone)]
enum Handle {
    Class(Class),
    /// A number or UUID. Java shares small boxed numbers, so a back-reference may point to one. It never points to a
    /// string.
    Object(KeyValue),
    Other,
}

#[derive(Clone, Copy)]
enum Class {
    Integer,
    Long,
    Uuid,
}

impl JavaObjectReader<'_> {
    fn key(&mut self) -> Option<Option<RowKey>> {
        if !self.consume(HEADER) {
            return None;
        }
        if self.rest == [NULL] {
            return Some(None);
        }
        if !self.consume(&[ARRAY]) || !self.consume(OBJECT_ARRAY) {
            return None;
        }
        // Handles for the array's class and for the array itself.
        self.handles.extend([Handle::Other, Handle::Other]);
        let length = u32::from_be_bytes(self.take()?);
        let mut key = vec![];
        for _ in 0..length {
            key.push(self.read_value()?);
        }
        self.rest.is_empty().then_some(Some(key))
    }

    fn read_value(&mut self) -> Option<KeyValue> {
        let [kind] = self.take()?;
        match kind {
            NULL => Some(KeyValue::Null),
            REFERENCE => match self.reference()? {
                Handle::Object(value) => Some(value),
                Handle::Class(_) | Handle::Other => None,
            },
            OBJECT => self.object(),
            TEXT => {
                let length = u16::from_be_bytes(self.take()?);
                self.text(length.into())
            }
            LONG_TEXT => {
                let length = u64::from_be_bytes(self.take()?);
                self.text(usize::try_from(length).ok()?)
            }
            _ => None,
        }
    }

    fn object(&mut self) -> Option<KeyValue> {
        let value = match self.class()? {
            Class::Integer => KeyValue::Int(i32::from_be_bytes(self.take()?)),
            Class::Long => KeyValue::Long(i64::from_be_bytes(self.take()?)),
            Class::Uuid => {
                let low = u64::from_be_bytes(self.take()?);
                let high = u64::from_be_bytes(self.take()?);
                KeyValue::Uuid((u128::from(high) << 64) | u128::from(low))
            }
        };
        self.handles.push(Handle::Object(value.clone()));
        Some(value)
    }

    fn class(&mut self) -> Option<Class> {
        if self.consume(&[REFERENCE]) {
            return match self.reference()? {
                Handle::Class(class) => Some(class),
                Handle::Object(_) | Handle::Other => None,
            };
        }
        let descriptors = [(Class::Integer, INTEGER), (Class::Long, LONG), (Class::Uuid, UUID)];
        let (class, _) = descriptors.into_iter().find(|(_, description)| self.consume(description))?;
        self.handles.push(Handle::Class(class));
        if self.consume(NUMBER) {
            self.handles.push(Handle::Other);
        } else if self.consume(&[REFERENCE]) {
            self.reference()?;
        } else if !self.consume(&[NULL]) {
            return None;
        }
        Some(class)
    }

    fn text(&mut self, length: usize) -> Option<KeyValue> {
        let (text, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        self.handles.push(Handle::Other);
        from_modified_utf8(text).map(KeyValue::Text)
    }

    fn reference(&mut self) -> Option<Handle> {
        let index = u32::from_be_bytes(self.take()?).checked_sub(FIRST_HANDLE)?;
        self.handles.get(index as usize).cloned()
    }

    /// Consumes `expected` if it comes next, and returns whether it did.
    fn consume(&mut self, expected: &[u8]) -> bool {
        let rest = self.rest.strip_prefix(expected);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*taken)
    }
}

/// Encodes a string in Java's modified UTF-8, which writes supplementary characters as surrogate pairs.
fn to_modified_utf8(text: &str) -> Vec<u8> {
    let mut bytes = vec![];
    for unit in text.encode_utf16() {
        let continuation = |shift: u32| 0x80 | ((unit >> shift) & 0x3f) as u8;
        match unit {
            1..=0x7f => bytes.push(unit as u8),
            0 | 0x80..=0x7ff => bytes.extend([0xc0 | (unit >> 6) as u8, continuation(0)]),
            0x800.. => bytes.extend([0xe0 | (unit >> 12) as u8, continuation(6), continuation(0)]),
        }
    }
    bytes
}

fn from_modified_utf8(bytes: &[u8]) -> Option<String> {
    let (mut units, mut bytes) = (vec![], bytes.iter());
    while let Some(first) = bytes.next() {
        let mut next = || bytes.next().filter(|byte| **byte & 0xc0 == 0x80).map(|byte| u16::from(byte & 0x3f));
        units.push(match first {
            0..=0x7f => u16::from(*first),
            0xc0..=0xdf => (u16::from(first & 0x1f) << 6) | next()?,
            0xe0..=0xef => (u16::from(first & 0x0f) << 12) | (next()? << 6) | next()?,
            _ => return None,
        });
    }
    String::from_utf16(&units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Java's serialization of `new Object[] {5, 5L, 5, 6L}`, which has back-references to classes and to small
    /// numbers.
    const KEY_WITH_BACK_REFERENCES: &str = "\
        aced0005757200135b4c6a6176612e6c616e672e4f626a6563743b90ce589f1073296c020000787000000004\
        737200116a6176612e6c616e672e496e746567657212e2a0a4f781873802000149000576616c7565\
        787200106a6176612e6c616e672e4e756d62657286ac951d0b94e08b020000787000000005\
        7372000e6a6176612e6c616e672e4c6f6e673b8be490cc8f23df0200014a000576616c756578\
        71007e00030000000000000005\
        71007e00047371007e00050000000000000006";

    fn keys() -> Vec<RowKey> {
        vec![
            vec![],
            vec![KeyValue::Int(-5)],
            vec![KeyValue::Long(i64::MIN), KeyValue::Null, KeyValue::Text(String::new())],
            vec![KeyValue::Uuid(0xf81d_4fae_7dec_11d0_a765_00a0_c91e_6bf6), KeyValue::Int(7)],
            vec![KeyValue::Text("a é € 🦀 \0".to_owned()), KeyValue::Text("x".repeat(70_000))],
        ]
    }

    #[test]
    fn encoding_matches_java_serialization() {
        let number = "aced0005757200135b4c6a6176612e6c616e672e4f626a6563743b90ce589f1073296c020000787000000001\
            737200116a6176612e6c616e672e496e746567657212e2a0a4f781873802000149000576616c7565\
            787200106a6176612e6c616e672e4e756d62657286ac951d0b94e08b020000787000000007";
        assert_eq!(encode(Some(&[KeyValue::Int(7)])), number);
        let id = encode(Some(&keys()[3]));
        let recorded = "7372000e6a6176612e7574696c2e55554944bc9903f7986d852f0200024a000c6c65617374536967426974734a\
            000b6d6f7374536967426974737870a76500a0c91e6bf6f81d4fae7dec11d0";
        assert!(id.contains(recorded), "{id}");
        assert_eq!(encode(None), "aced000570");
    }

    #[test]
    fn keys_round_trip() {
        for key in keys() {
            assert_eq!(decode(&encode(Some(&key))), Ok(Some(key)));
        }
        assert_eq!(decode(&encode(None)), Ok(None));
        assert_eq!(
            decode(KEY_WITH_BACK_REFERENCES),
            Ok(Some(vec![KeyValue::Int(5), KeyValue::Long(5), KeyValue::Int(5), KeyValue::Long(6)]))
        );
    }

    /// Offsets are external input, so any byte of a key may be corrupt.
    #[test]
    fn corrupt_keys_are_rejected() {
        for digits in ["", "ac", "zz", "aced0005", "aced000573", "aced00057570"] {
            assert!(decode(digits).is_err(), "{digits}");
        }
        let good = hex::decode(KEY_WITH_BACK_REFERENCES).unwrap();
        for index in 0..good.len() {
            assert!(decode(&hex::encode(&good[..index])).is_err(), "truncated at {index}");
            for byte in [0, 0x70, 0x71, 0x7f, 0xff] {
                let mut other = good.clone();
                other[index] = byte;
                if let Ok(Some(key)) = decode(&hex::encode(&other)) {
                    assert_eq!(key.len(), 4, "{byte:x} at {index}");
                }
            }
        }
    }

    #[test]
    fn values_round_trip_through_postgres_text_format() {
        for (column_type, text, value) in [
            (Type::INT2, "-5", KeyValue::Int(-5)),
            (Type::INT8, "9007199254740993", KeyValue::Long(9_007_199_254_740_993)),
            (Type::UUID, "f81d4fae-7dec-11d0-a765-00a0c91e6bf6", keys()[3][0].clone()),
            (Type::NUMERIC, "1.50", KeyValue::Text("1.50".to_owned())),
        ] {
            let found = KeyValue::new(column_type.oid(), &Datum::Text(text.into()));
            assert_eq!(found, value);
            assert_eq!(found.text().as_deref(), Some(text));
        }
        assert_eq!(KeyValue::new(Type::TEXT.oid(), &Datum::Null), KeyValue::Null);
    }
}
