//! Implements `org.apache.kafka.connect.storage.StringConverter`, which stores keys, values and headers as strings in a
//! configurable encoding. Besides the encodings that every JVM has, it supports those of the WHATWG Encoding Standard,
//! which web browsers use.

use connect_api::converter::RawHeader;
use connect_api::{
    ByteString, Bytes, ConfigDef, ConfigKey, ConnectError, Converter, Header, Importance, Plugin, Props, Result,
    Schema, SchemaAndValue, Type, Value, Width, schema,
};

use super::{java_text, settings};

/// The Java class name.
pub const CLASS: &str = "org.apache.kafka.connect.storage.StringConverter";

/// The plugin descriptor.
pub const PLUGIN: Plugin = Plugin::converter(CLASS, || Box::<StringConverter>::default());

/// The name of the character encoding. Defaults to `UTF-8`.
pub const ENCODING_CONFIG: &str = "converter.encoding";

/// A supported encoding: one of those required on every Java platform, or a WHATWG encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Encoding {
    #[default]
    Utf8,
    Latin1,
    Ascii,
    /// Written big-endian with a byte order mark. When reading, the mark determines the byte order, which defaults to
    /// big-endian.
    Utf16,
    Utf16Be,
    Utf16Le,
    /// An encoding from the WHATWG standard, which maps a few characters that Java does not.
    Web(&'static encoding_rs::Encoding),
}

impl Encoding {
    /// Looks up an encoding by its `java.nio.charset.Charset` name or alias, ignoring case.
    fn from_name(name: &str) -> Option<Encoding> {
        Some(match name.to_ascii_lowercase().as_str() {
            "utf-8" | "utf8" | "unicode-1-1-utf-8" => Encoding::Utf8,
            "iso-8859-1" | "iso8859-1" | "iso8859_1" | "iso_8859-1" | "iso_8859_1" | "iso_8859-1:1987" | "latin1"
            | "l1" | "8859_1" | "cp819" | "ibm819" | "ibm-819" | "819" | "iso-ir-100" | "csisolatin1" => {
                Encoding::Latin1
            }
            "us-ascii" | "ascii" | "ascii7" | "iso646-us" | "iso_646.irv:1983" | "iso_646.irv:1991"
            | "ansi_x3.4-1968" | "ansi_x3.4-1986" | "iso-ir-6" | "us" | "ibm367" | "cp367" | "646" | "csascii"
            | "default" => Encoding::Ascii,
            "utf-16" | "utf_16" | "utf16" | "unicode" | "unicodebig" => Encoding::Utf16,
            "utf-16be" | "utf_16be" | "x-utf-16be" | "iso-10646-ucs-2" | "unicodebigunmarked" => Encoding::Utf16Be,
            "utf-16le" | "utf_16le" | "x-utf-16le" | "unicodelittleunmarked" => Encoding::Utf16Le,
            // The filter rejects two kinds of WHATWG label: those for UTF-16 that Java lacks, and those of encodings
            // that browsers do not decode. Both have a different output encoding.
            other => {
                let encoding = encoding_rs::Encoding::for_label(other.as_bytes());
                Encoding::Web(encoding.filter(|encoding| encoding.output_encoding() == *encoding)?)
            }
        })
    }

    fn encode(self, text: ByteString) -> Bytes {
        /// Encodes each character as one byte. As in Java, a character above `limit` becomes a question mark.
        fn single_bytes(text: &str, limit: u32) -> Bytes {
            text.chars().map(|char| if u32::from(char) <= limit { u32::from(char) as u8 } else { b'?' }).collect()
        }
        match self {
            Encoding::Utf8 => text.into_bytes(),
            Encoding::Latin1 => single_bytes(&text, 0xff),
            Encoding::Ascii => single_bytes(&text, 0x7f),
            // Java writes no byte order mark for an empty string.
            Encoding::Utf16 if text.is_empty() => Bytes::new(),
            Encoding::Utf16 => std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_be_bytes).collect(),
            Encoding::Utf16Be => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            Encoding::Utf16Le => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Encoding::Web(encoding) => encode_web(encoding, &text).into(),
        }
    }

    fn decode(self, bytes: Bytes) -> ByteString {
        match self {
            Encoding::Utf8 => decode_utf8(bytes),
            Encoding::Latin1 => bytes.iter().map(|&byte| char::from(byte)).collect::<String>().into(),
            Encoding::Ascii => bytes
                .iter()
                .map(|&byte| if byte.is_ascii() { char::from(byte) } else { char::REPLACEMENT_CHARACTER })
                .collect::<String>()
                .into(),
            Encoding::Utf16 => match bytes.as_ref() {
                [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
                [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
                rest => decode_utf16(rest, u16::from_be_bytes),
            },
            Encoding::Utf16Be => decode_utf16(&bytes, u16::from_be_bytes),
            Encoding::Utf16Le => decode_utf16(&bytes, u16::from_le_bytes),
            Encoding::Web(encoding) => decode_web(encoding, &bytes).into(),
        }
    }
}

/// Encodes a string. As in Java, each unmappable character becomes a question mark.
fn encode_web(encoding: &'static encoding_rs::Encoding, text: &str) -> Vec<u8> {
    let (bytes, _, is_unmappable) = encoding.encode(text);
    if !is_unmappable && !text.contains(|char: char| is_undefined_in_code_page(encoding, char)) {
        return bytes.into_owned();
    }
    let mut out = Vec::with_capacity(text.len());
    for char in text.chars() {
        let mut utf8 = [0; 4];
        let (bytes, _, is_unmappable) = encoding.encode(char.encode_utf8(&mut utf8));
        out.extend_from_slice(if is_unmappable || is_undefined_in_code_page(encoding, char) { b"?" } else { &bytes });
    }
    out
}

/// Decodes a string. Unmappable bytes become U+FFFD.
fn decode_web(encoding: &'static encoding_rs::Encoding, bytes: &[u8]) -> String {
    let (text, _) = encoding.decode_without_bom_handling(bytes);
    text.replace(|char: char| is_undefined_in_code_page(encoding, char), "\u{fffd}")
}

/// Returns whether WHATWG maps this character although the Windows code page does not define it. These are the C1
/// control characters and, in the Hebrew code page, U+05BA.
fn is_undefined_in_code_page(encoding: &'static encoding_rs::Encoding, char: char) -> bool {
    matches!(char, '\u{80}'..='\u{9f}' | '\u{5ba}') && encoding.name().starts_with("windows-")
}

/// Decodes UTF-8, without copying if the input is valid.
#[inline(always)]
pub(super) fn decode_utf8(bytes: Bytes) -> ByteString {
    if is_ascii(&bytes) || std::str::from_utf8(&bytes).is_ok() {
        // SAFETY: the bytes were just validated as UTF-8. The checked conversion is not used because it would drop
        // invalid input, which is needed below.
        return unsafe { ByteString::from_bytes_unchecked(bytes) };
    }
    decode_utf8_lossy(&bytes)
}

/// Returns whether all bytes are ASCII, faster than the standard library does. The standard library checks the tail
/// byte by byte, which dominates the cost for short strings.
#[inline(always)]
fn is_ascii(bytes: &[u8]) -> bool {
    let Some(last) = bytes.last_chunk::<16>() else { return bytes.is_ascii() };
    let combined_bits =
        bytes.as_chunks().0.iter().chain([last]).fold(0, |bits, chunk| bits | u128::from_ne_bytes(*chunk));
    combined_bits & u128::from_ne_bytes([0x80; 16]) == 0
}

/// Replaces each malformed sequence with one U+FFFD. Sequences are delimited as the Unicode standard recommends, except
/// that a three-byte surrogate counts as one sequence, as in Java.
#[cold]
fn decode_utf8_lossy(bytes: &[u8]) -> ByteString {
    let mut text = String::with_capacity(bytes.len() + 8);
    let mut rest = bytes;
    loop {
        let error = match std::str::from_utf8(rest) {
            Ok(valid) => {
                text.push_str(valid);
                return text.into();
            }
            Err(error) => error,
        };
        let (valid, malformed) = rest.split_at(error.valid_up_to());
        text.push_str(&String::from_utf8_lossy(valid));
        text.push(char::REPLACEMENT_CHARACTER);
        let skip = match malformed {
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => 3,
            [0xed, 0xa0..=0xbf, ..] => 2,
            _ => error.error_len().unwrap_or(malformed.len()),
        };
        rest = &malformed[skip..];
    }
}

/// Decodes UTF-16. As in Java, one U+FFFD replaces each of these: a lone low surrogate; an unpaired high surrogate
/// together with the following code unit; a truncated final code unit.
pub(super) fn decode_utf16(bytes: &[u8], to_code_unit: fn([u8; 2]) -> u16) -> ByteString {
    let (pairs, rest) = bytes.as_chunks();
    let is_truncated = !rest.is_empty();
    let mut units = pairs.iter().map(|pair| to_code_unit(*pair));
    let mut text = String::with_capacity(bytes.len());
    while let Some(first) = units.next() {
        // Only a high surrogate consumes the following unit, even if that unit is truncated.
        let is_high = (0xd800..0xdc00).contains(&first);
        let second = if is_high { units.next() } else { None };
        let decoded = char::decode_utf16(std::iter::once(first).chain(second)).next();
        text.push(decoded.and_then(|char| char.ok()).unwrap_or(char::REPLACEMENT_CHARACTER));
        if is_high && second.is_none() {
            return text.into();
        }
    }
    if is_truncated {
        text.push(char::REPLACEMENT_CHARACTER);
    }
    text.into()
}

/// Converts strings in a configurable encoding. Deserialized values have an optional STRING schema. Values of any type
/// can be serialized, using Java's `toString` format.
#[derive(Debug, Default)]
pub struct StringConverter {
    encoding: Encoding,
}

/// Defines the converter's settings (Java: `StringConverterConfig`). As in Java, an unknown encoding is only detected
/// when the converter is configured.
fn definition() -> ConfigDef {
    let encoding =
        ConfigKey::new(ENCODING_CONFIG, Type::String, Importance::High, "The character encoding of the strings.");
    settings::definition().define(ConfigKey { width: Width::Medium, ..encoding.default_value("UTF-8") })
}

impl StringConverter {
    fn write(&self, value: &Value) -> Result<Option<Bytes>> {
        Ok(match value {
            Value::Null => None,
            Value::String(text) => Some(self.encoding.encode(text.clone())),
            other => {
                let mut text = String::new();
                java_text::write(&mut text, other)?;
                Some(self.encoding.encode(text.into()))
            }
        })
    }

    fn read(&self, bytes: Option<&Bytes>) -> SchemaAndValue {
        let mut data = SchemaAndValue::NULL;
        self.read_into(bytes.cloned(), &mut data);
        data
    }

    #[inline(always)]
    fn read_into(&self, bytes: Option<Bytes>, data: &mut SchemaAndValue) {
        data.set_schema(&schema::OPTIONAL_STRING);
        match bytes {
            None => data.value = Value::Null,
            // Decode inline, because a function call would return the result through memory.
            Some(bytes) if self.encoding == Encoding::Utf8 => data.value = Value::String(decode_utf8(bytes)),
            Some(bytes) => data.value = Value::String(self.encoding.decode(bytes)),
        }
    }
}

impl Converter for StringConverter {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props, is_key: bool) -> Result<()> {
        let config = settings::parse(&definition(), props, is_key)?;
        let name = config.string(ENCODING_CONFIG);
        self.encoding = Encoding::from_name(name).ok_or_else(|| {
            ConnectError::config(format!(
                "unsupported {ENCODING_CONFIG} '{name}'; use UTF-8, UTF-16, UTF-16BE, UTF-16LE, US-ASCII, \
                 ISO-8859-1, or a WHATWG encoding such as windows-1252 or Shift_JIS"
            ))
            .with_setting(ENCODING_CONFIG)
        })?;
        Ok(())
    }

    fn from_connect_data(
        &mut self,
        _topic: &str,
        _headers: &[Header],
        _schema: Option<&Schema>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        self.write(value)
    }

    fn to_connect_data(
        &mut self,
        _topic: &str,
        _headers: &[RawHeader],
        bytes: Option<&Bytes>,
    ) -> Result<SchemaAndValue> {
        Ok(self.read(bytes))
    }

    fn to_connect_data_in_place(
        &mut self,
        _topic: &str,
        _headers: &[RawHeader],
        bytes: Option<Bytes>,
        data: &mut SchemaAndValue,
    ) -> Result<()> {
        self.read_into(bytes, data);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(encoding: &str) -> StringConverter {
        let mut converter = StringConverter::default();
        converter.configure(&Props::from([(ENCODING_CONFIG.to_owned(), encoding.to_owned())]), true).unwrap();
        converter
    }

    fn read(encoding: &str, bytes: &[u8]) -> Value {
        configured(encoding).read(Some(&Bytes::copy_from_slice(bytes))).value
    }

    #[test]
    fn text_passes_without_a_copy_in_both_directions() {
        let converter = StringConverter::default();
        let bytes = Bytes::from("a line of a file".to_owned());
        let read = converter.read(Some(&bytes)).value;
        assert_eq!(read.as_str().unwrap().as_ptr(), bytes.as_ptr());
        assert_eq!(converter.write(&read).unwrap().unwrap().as_ptr(), bytes.as_ptr());
    }

    /// If the fast ASCII check missed an invalid byte, the unchecked conversion would be undefined behaviour.
    #[test]
    fn malformed_byte_is_detected_at_every_position() {
        for (length, at) in (0..70).flat_map(|length| (0..length).map(move |at| (length, at))) {
            let mut bytes = vec![b'a'; length];
            assert!(is_ascii(&bytes));
            bytes[at] = 0x80;
            let text = decode_utf8(bytes.clone().into());
            assert_eq!(text.as_bytes(), String::from_utf8_lossy(&bytes).as_bytes(), "{at} of {length}");
        }
    }

    #[test]
    fn each_malformed_sequence_is_replaced() {
        assert_eq!(read("UTF-8", b"\xffa"), Value::text("\u{fffd}a"));
        assert_eq!(read("UTF-8", b"\xe2\x82"), Value::text("\u{fffd}"));
        assert_eq!(read("UTF-8", b"\xed\xa0\x80x"), Value::text("\u{fffd}x"));
        assert_eq!(read("UTF-8", b"\xed\xa0x"), Value::text("\u{fffd}x"));
        assert_eq!(read("UTF-8", b"\xe0\x80\x80"), Value::text("\u{fffd}\u{fffd}\u{fffd}"));
        for (bytes, text) in [
            (&b"\xd8\x00\x00\x61\x00"[..], "\u{fffd}\u{fffd}"),
            (b"\xd8\x00\x00\x61\x00\x62", "\u{fffd}b"),
            (b"\xdc\x00\x00\x61", "\u{fffd}a"),
            (b"\xd8\x00", "\u{fffd}"),
            (b"\xd8\x00\xd8\x00\xdc\x00", "\u{fffd}\u{fffd}"),
            (b"\xd8\x00\x00", "\u{fffd}"),
            (b"\xd8\x3d\xde\x00\xff", "😀\u{fffd}"),
        ] {
            assert_eq!(read("UTF-16", bytes), Value::text(text), "{bytes:?}");
        }
        assert_eq!(read("us-ascii", b"\x80a"), Value::text("\u{fffd}a"));
    }

    #[test]
    fn encodings_round_trip() {
        for encoding in ["utf8", "UTF-16", "UTF-16BE", "UTF-16LE"] {
            let converter = configured(encoding);
            let bytes = converter.write(&Value::text("aé😀")).unwrap();
            assert_eq!(converter.read(bytes.as_ref()).value, Value::text("aé😀"), "{encoding}");
        }
    }

    #[test]
    fn whatwg_encodings_accept_java_names() {
        for (encoding, text, bytes) in [
            ("Cp1252", "5 €", &b"5 \x80"[..]),
            ("ISO-8859-15", "5 €", b"5 \xa4"),
            ("Shift_JIS", "日本", b"\x93\xfa\x96\x7b"),
        ] {
            let written = configured(encoding).write(&Value::text(text)).unwrap().unwrap();
            assert_eq!(written, bytes, "{encoding}");
            assert_eq!(read(encoding, bytes), Value::text(text), "{encoding}");
        }
        let written = configured("KOI8-R").write(&Value::text("да é😀")).unwrap().unwrap();
        assert_eq!(written, &b"\xc4\xc1 ??"[..]);
        assert_eq!(configured("windows-1252").write(&Value::text("\u{81}")).unwrap().unwrap(), &b"?"[..]);
        assert_eq!(read("windows-1252", b"\x81"), Value::text("\u{fffd}"));
    }

    #[test]
    fn unknown_encodings_are_rejected() {
        for encoding in ["bogus", "ucs-2", "replacement"] {
            let error = StringConverter::default()
                .configure(&Props::from([(ENCODING_CONFIG.to_owned(), encoding.to_owned())]), true)
                .unwrap_err();
            assert!(error.message().contains("converter.encoding"), "{encoding}");
        }
    }
}
