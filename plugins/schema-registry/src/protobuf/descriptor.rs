//! Parses schemas that are stored as a serialized `FileDescriptorProto`, which is how the Python and .NET clients
//! register them. Most registries convert these to `.proto` text, but some return them unchanged. Text is
//! parsed into this form too.

use std::sync::LazyLock;

use bytes::Bytes;
use connect_api::Result;
use fancy_regex::Regex;

use super::parse::{self, Enum, Field, File, Label, Message, TypeRef};
use super::wire::{self, WireValue};

/// Scalar type names, indexed by `FieldDescriptorProto.Type`. The entries for messages and enums are empty because
/// those types have their own names.
const SCALAR_TYPE_NAMES: &[&str] = &[
    "", "double", "float", "int64", "uint64", "int32", "fixed64", "fixed32", "bool", "string", "group", "", "bytes",
    "uint32", "", "sfixed32", "sfixed64", "sint32", "sint64",
];
/// The field number of Confluent's `field_meta` option.
const FIELD_META: u32 = 1088;
/// The field number of the `params` map within that option.
const META_PARAMS: u32 = 2;

// The field numbers of the messages in `descriptor.proto`.
/// Every descriptor has its name in this field.
const NAME: u32 = 1;

const FILE_PACKAGE: u32 = 2;
const FILE_DEPENDENCY: u32 = 3;
const FILE_MESSAGE_TYPE: u32 = 4;
const FILE_ENUM_TYPE: u32 = 5;
const FILE_SYNTAX: u32 = 12;
const FILE_EDITION: u32 = 14;

const MESSAGE_FIELD: u32 = 2;
const MESSAGE_NESTED_TYPE: u32 = 3;
const MESSAGE_ENUM_TYPE: u32 = 4;
const MESSAGE_OPTIONS: u32 = 7;
const MESSAGE_ONEOF_DECL: u32 = 8;
const OPTIONS_MAP_ENTRY: u32 = 7;

const FIELD_NUMBER: u32 = 3;
const FIELD_LABEL: u32 = 4;
const FIELD_TYPE: u32 = 5;
const FIELD_TYPE_NAME: u32 = 6;
const FIELD_DEFAULT_VALUE: u32 = 7;
const FIELD_OPTIONS: u32 = 8;
const FIELD_ONEOF_INDEX: u32 = 9;
const FIELD_PROTO3_OPTIONAL: u32 = 17;

/// An option of a `.proto` text, whose definition is not known to the parser.
const OPTIONS_UNINTERPRETED: u32 = 999;
const UNINTERPRETED_NAME: u32 = 2;
const UNINTERPRETED_AGGREGATE: u32 = 8;

const ENUM_VALUE: u32 = 2;
const ENUM_VALUE_NUMBER: u32 = 2;

/// Parses a `FileDescriptorProto`.
pub fn file(bytes: Bytes) -> Result<File> {
    let file = RawFields::new(bytes)?;
    if file.integer(FILE_EDITION).is_some() {
        return Err(parse::invalid_schema(parse::EDITIONS_UNSUPPORTED));
    }
    let is_proto3 = file.text(FILE_SYNTAX) == "proto3";
    Ok(File {
        is_proto3,
        package: file.text(FILE_PACKAGE),
        imports: file.length_delimited(FILE_DEPENDENCY).map(text).collect(),
        messages: file
            .length_delimited(FILE_MESSAGE_TYPE)
            .map(|inner| message(inner, is_proto3, 0))
            .collect::<Result<_>>()?,
        enums: file.length_delimited(FILE_ENUM_TYPE).map(enumeration).collect::<Result<_>>()?,
    })
}

fn message(bytes: Bytes, is_proto3: bool, depth: usize) -> Result<Message> {
    parse::check_depth(depth)?;
    let message = RawFields::new(bytes)?;
    let fields =
        message.length_delimited(MESSAGE_FIELD).map(|inner| field(inner, is_proto3)).collect::<Result<Vec<Field>>>()?;
    // The real oneofs are followed by a synthetic one for each proto3 `optional` field.
    let real_oneof_count = fields.iter().filter_map(|field| field.oneof).max().map_or(0, |last| last.saturating_add(1));
    let options = message.length_delimited(MESSAGE_OPTIONS).map(RawFields::new).collect::<Result<Vec<RawFields>>>()?;
    Ok(Message {
        is_generated_entry: options
            .iter()
            .any(|options| options.integer(OPTIONS_MAP_ENTRY).is_some_and(|flag| flag != 0)),
        name: message.text(NAME),
        messages: message
            .length_delimited(MESSAGE_NESTED_TYPE)
            .map(|inner| self::message(inner, is_proto3, depth + 1))
            .collect::<Result<_>>()?,
        enums: message.length_delimited(MESSAGE_ENUM_TYPE).map(enumeration).collect::<Result<_>>()?,
        oneofs: message
            .length_delimited(MESSAGE_ONEOF_DECL)
            .take(real_oneof_count)
            .map(|oneof| Ok(RawFields::new(oneof)?.text(NAME)))
            .collect::<Result<_>>()?,
        fields,
    })
}

fn field(bytes: Bytes, is_proto3: bool) -> Result<Field> {
    let field = RawFields::new(bytes)?;
    let name = field.text(NAME);
    let is_proto3_optional = field.integer(FIELD_PROTO3_OPTIONAL).is_some_and(|flag| flag != 0);
    let oneof =
        field.integer(FIELD_ONEOF_INDEX).and_then(|index| usize::try_from(index).ok()).filter(|_| !is_proto3_optional);
    let label = match field.integer(FIELD_LABEL) {
        Some(2) => Label::Required,
        Some(3) => Label::Repeated,
        // A descriptor labels all other fields `optional`, whether or not the source did. The source has the label on
        // proto3 optional fields, and on proto2 fields outside a oneof.
        _ if is_proto3_optional || (!is_proto3 && oneof.is_none()) => Label::Optional,
        _ => Label::None,
    };
    let kind = field
        .integer(FIELD_TYPE)
        .and_then(|kind| SCALAR_TYPE_NAMES.get(usize::try_from(kind).ok()?))
        .copied()
        .unwrap_or_default();
    if kind == "group" {
        return Err(parse::unsupported_group(&name));
    }
    let mut params = Vec::new();
    for options in field.length_delimited(FIELD_OPTIONS) {
        let options = RawFields::new(options)?;
        for option in options.length_delimited(OPTIONS_UNINTERPRETED) {
            params.extend(written_params(&RawFields::new(option)?)?);
        }
        for meta in options.length_delimited(FIELD_META) {
            for param in RawFields::new(meta)?.length_delimited(META_PARAMS) {
                let param = RawFields::new(param)?;
                let (key, value) = (param.text(1), param.text(2));
                params.push((key, value));
            }
        }
    }
    // A descriptor escapes the default of a bytes field, but stores all other defaults as they are.
    let default = |bytes: Bytes| if kind == "bytes" { parse::unescaped(&text(bytes)) } else { bytes.to_vec() };
    Ok(Field {
        number: parse::field_number(&name, field.integer(FIELD_NUMBER).unwrap_or(0).into())?,
        name,
        label,
        kind: TypeRef::Type(if kind.is_empty() { field.text(FIELD_TYPE_NAME) } else { kind.to_owned() }),
        oneof,
        default: field.length_delimited(FIELD_DEFAULT_VALUE).last().map(default),
        params,
    })
}

/// Returns the `key` and `value` pairs of a `field_meta` option in a text, which can spell them in several ways.
fn written_params(option: &RawFields) -> Result<Vec<(String, String)>> {
    /// A string, with its field if that is one of the two, or the end of a message.
    static TOKEN: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"(?:(key|value) : )?"((?:[^"\\]|\\.)*)"|[}>]"#).expect("the pattern is valid"));

    let name = option.length_delimited(UNINTERPRETED_NAME).next().map(RawFields::new).transpose()?;
    let name = name.map(|part| part.text(NAME)).unwrap_or_default();
    if !matches!(name.trim_start_matches('.'), "confluent.field_meta" | "field_meta") {
        return Ok(Vec::new());
    }

    let (mut key, mut value, mut pairs) = (None, None, Vec::new());
    for token in TOKEN.captures_iter(&(option.text(UNINTERPRETED_AGGREGATE) + " }")).flatten() {
        let string = token.get(2).map(|string| text(parse::unescaped(string.as_str()).into()));

        match token.get(1).map(|field| field.as_str()) {
            Some("key") => key = string,
            Some(_) => value = string,
            None if string.is_none() => pairs.extend(key.take().zip(value.take())),
            None => {}
        }
    }

    Ok(pairs)
}

fn enumeration(bytes: Bytes) -> Result<Enum> {
    let enumeration = RawFields::new(bytes)?;
    let symbol = |bytes| {
        let symbol = RawFields::new(bytes)?;
        Ok((symbol.text(NAME), symbol.integer(ENUM_VALUE_NUMBER).unwrap_or(0) as i32))
    };
    Ok(Enum {
        name: enumeration.text(NAME),
        symbols: enumeration.length_delimited(ENUM_VALUE).map(symbol).collect::<Result<_>>()?,
    })
}

fn text(bytes: Bytes) -> String {
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The undecoded fields of a message, with their numbers.
struct RawFields(Vec<(u32, WireValue)>);

impl RawFields {
    fn new(bytes: Bytes) -> Result<RawFields> {
        wire::all_fields(bytes).map(RawFields)
    }

    /// Returns the length-delimited values (strings or messages) with this field number.
    fn length_delimited(&self, field_number: u32) -> impl Iterator<Item = Bytes> {
        self.0.iter().filter_map(move |(number, wire)| match wire {
            WireValue::Bytes(bytes) if *number == field_number => Some(bytes.clone()),
            _ => None,
        })
    }

    fn text(&self, field_number: u32) -> String {
        self.length_delimited(field_number).last().map(text).unwrap_or_default()
    }

    fn integer(&self, field_number: u32) -> Option<i64> {
        self.0.iter().rev().find_map(|(number, wire)| match wire {
            WireValue::Varint(value) if *number == field_number => Some(*value as i64),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::options::Options;
    use super::super::to_connect::record_decoder;
    use super::super::types::Types;
    use super::*;

    /// The output of `protoc` for [`PROTO3`], in base64.
    const PROTO3_DESCRIPTOR: &str = "\
        CgdtLnByb3RvEgVjb20ueBofZ29vZ2xlL3Byb3RvYnVmL3RpbWVzdGFtcC5wcm90bxoUY29uZmx1ZW50L21ldGEucHJvdG8iMAoFRmlyc3QS\
        JwoBYRgBIAEoBUIZgkQWEhQKDGNvbm5lY3QudHlwZRIEaW50OFIBYSLwAgoBTRIsCgZjb3VudHMYASADKAsyFC5jb20ueC5NLkNvdW50c0Vu\
        dHJ5UgZjb3VudHMSFAoEdGV4dBgCIAEoCUgAUgR0ZXh0EiYKBWlubmVyGAMgASgLMg4uY29tLnguTS5Jbm5lckgAUgVpbm5lchIZCgVtYXli\
        ZRgEIAEoBUgBUgVtYXliZYgBARIjCgVraW5kcxgFIAMoDjINLmNvbS54Lk0uS2luZFIFa2luZHMSKgoCYXQYBiABKAsyGi5nb29nbGUucHJv\
        dG9idWYuVGltZXN0YW1wUgJhdBo5CgtDb3VudHNFbnRyeRIQCgNrZXkYASABKAlSA2tleRIUCgV2YWx1ZRgCIAEoA1IFdmFsdWU6AjgBGhUK\
        BUlubmVyEgwKAXgYASABKBFSAXgiLQoES2luZBIICgROT05FEAASCAoEU09NRRABEhEKBExFU1MQ////////////AUIICgZjaG9pY2VCCAoG\
        X21heWJlYgZwcm90bzM=";
    const PROTO3: &str = r#"syntax = "proto3"; package com.x;
        import "google/protobuf/timestamp.proto"; import "confluent/meta.proto";
        message First { int32 a = 1 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int8" }] }]; }
        message M {
          map<string, int64> counts = 1;
          oneof choice { string text = 2; Inner inner = 3; }
          optional int32 maybe = 4;
          repeated Kind kinds = 5;
          google.protobuf.Timestamp at = 6;
          message Inner { sint32 x = 1; }
          enum Kind { NONE = 0; SOME = 1; LESS = -1; }
        }"#;
    /// The output of `protoc` for [`PROTO2`], in base64.
    const PROTO2_DESCRIPTOR: &str = "\
        CgduLnByb3RvImgKAVASDAoBYRgBIAIoCVIBYRIYCgFiGAIgASgOMgcuUC5LaW5kOgFCUgFiEhAKAWMYAyABKAU6Ai01UgFjEg4KAWQYBCAB\
        KAhIAFIBZCIUCgRLaW5kEgUKAUEQARIFCgFCEAJCAwoBbw==";
    const PROTO2: &str = "message P { required string a = 1; optional Kind b = 2 [default = B];
        optional int32 c = 3 [default = -5]; oneof o { bool d = 4; } enum Kind { A = 1; B = 2; } }";

    #[test]
    fn descriptor_and_proto_text_map_identically() {
        let options = Options { optional_for_proto2: false, ..Options::default() };
        for (descriptor, text, message_count) in [(PROTO3_DESCRIPTOR, PROTO3, 2), (PROTO2_DESCRIPTOR, PROTO2, 1)] {
            for index in 0..message_count {
                let [actual, expected] = [descriptor, text].map(|schema| {
                    let types = Types::new(schema, &[]).unwrap();
                    let decoder = record_decoder(&types, types.message_at(&[index]).unwrap(), None, &options).unwrap();
                    let empty = decoder.root.decode_record(&decoder.schema, Bytes::new()).unwrap().0;
                    (decoder.schema, empty)
                });
                assert_eq!(actual, expected);
            }
        }
        // Map entry messages count towards the indexes of nested messages.
        let types = Types::new(PROTO3_DESCRIPTOR, &[]).unwrap();
        assert_eq!(types.messages[types.message_at(&[1, 1]).unwrap()].name, "com.x.M.Inner");
    }
}
