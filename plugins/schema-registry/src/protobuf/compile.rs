//! Compiles an encoder that writes values of a Connect schema as a Protobuf message.
//!
//! The message is usually generated from the Connect schema, but it can also come from a schema that is already in the
//! registry. In that case fields are matched by name, and integer types may differ.

use std::collections::HashSet;
use std::sync::Arc;

use connect_api::{ConnectError, Logical, Result, Schema, SchemaType};

use super::cycles;
use super::from_connect::is_union;
use super::names;
use super::options::Options;
use super::parse::Label;
use super::types::{Field, Kind, MAX_FIELDS, Message, Scalar, Types};
use super::write::{Cardinality, Encoder, FieldEncoder};

/// The maximum number of skipped fields listed in a warning.
const SKIPPED_FIELDS_SHOWN: usize = 20;

/// Compiles the encoder that writes values of `schema` as the message at index `message`. With `strict`, the message
/// must accept every value that `schema` allows. Otherwise incompatible values are rejected at write time.
pub fn compile_encoder(
    schema: &Schema,
    types: &Arc<Types>,
    message: usize,
    options: &Options,
    strict: bool,
) -> Result<Encoder> {
    let recursion_groups = cycles::groups(&types.messages);
    let mut compiler =
        EncoderCompiler { types, options, strict, recursion_groups, field_count: 0, skipped: Vec::new() };
    let encoder = compiler.message(schema, message)?;
    if !compiler.skipped.is_empty() {
        let (count, shown) = (compiler.skipped.len(), compiler.skipped.len().min(SKIPPED_FIELDS_SHOWN));
        let fields = compiler.skipped[..shown].join(", ");
        tracing::warn!(count, fields, "the selected Protobuf schema lacks some record fields, which are not written");
    }
    Ok(encoder)
}

struct EncoderCompiler<'a> {
    types: &'a Arc<Types>,
    options: &'a Options,
    strict: bool,
    /// For each message, its group of mutually recursive messages, if any. See [`cycles::groups`].
    recursion_groups: Vec<Option<usize>>,
    field_count: usize,
    /// The Connect fields that have no counterpart in their message.
    skipped: Vec<String>,
}

/// A field of the Connect struct.
struct SourceField<'a> {
    name: &'a str,
    index: usize,
    /// For a oneof member, its index in the oneof's struct.
    member: Option<usize>,
    schema: &'a Schema,
}

impl EncoderCompiler<'_> {
    fn message(&mut self, schema: &Schema, index: usize) -> Result<Encoder> {
        let types = self.types;
        let message = &types.messages[index];
        let is_struct = matches!(schema.schema_type(), SchemaType::Struct(_));
        Ok(match (schema.logical(), message.name.as_str()) {
            (Some(Logical::Timestamp), names::TIMESTAMP) => Encoder::Timestamp,
            (Some(Logical::Date), names::DATE) => Encoder::Date,
            (Some(Logical::Time), names::TIME) => Encoder::Time,
            (Some(Logical::Decimal), names::DECIMAL) => Encoder::Decimal,
            (None, _) if is_struct => Encoder::Message(self.field_encoders(&source_fields(schema), message)?),
            (None, name) if names::is_wrapper(name) => match message.fields.first().map(|value| value.kind) {
                Some(Kind::Scalar(scalar)) if accepts(scalar, schema) => {
                    Encoder::Wrapped(Box::new(scalar_encoder(scalar, schema)))
                }
                _ => return Err(type_mismatch(schema, name)),
            },
            (None, name) if *schema.schema_type() == SchemaType::String => {
                let is_json = schema.name() == Some(names::JSON_SCHEMA_NAME);
                match is_json || names::is_json(name) || self.recursion_groups[index].is_some() {
                    true => Encoder::Json(types.clone(), index),
                    false => return Err(type_mismatch(schema, name)),
                }
            }
            (_, name) => return Err(type_mismatch(schema, name)),
        })
    }

    /// Compiles the field encoders of a message, sorted by field number.
    fn field_encoders(&mut self, sources: &[SourceField<'_>], message: &Message) -> Result<Vec<FieldEncoder>> {
        let mut field_encoders = Vec::with_capacity(sources.len());
        let mut used = HashSet::with_capacity(sources.len());
        for source in sources {
            let name =
                if self.options.scrub_invalid_names { names::scrubbed(source.name) } else { source.name.to_owned() };
            match message.field_by_name(&name).filter(|field| used.insert(field.number)) {
                Some(field) => {
                    let field_encoder = self.field_encoder(source, message, field);
                    let with_field_name =
                        |error: ConnectError| ConnectError::data(format!("field '{}': {error}", field.name));
                    field_encoders.push(field_encoder.map_err(with_field_name)?);
                }
                // Union members are listed as separate source fields.
                None if is_union(source.schema) && source.member.is_none() => {}
                None => self.skipped.push(source.name.to_owned()),
            }
        }
        if let Some(field) = message.required_fields().find(|field| !used.contains(&field.number)) {
            return Err(ConnectError::data(format!("the value has no field '{}', which is required", field.name)));
        }
        field_encoders.sort_by_key(|field_encoder| field_encoder.number);
        Ok(field_encoders)
    }

    fn field_encoder(&mut self, source: &SourceField<'_>, message: &Message, field: &Field) -> Result<FieldEncoder> {
        self.field_count += 1;
        if self.field_count > MAX_FIELDS {
            return Err(ConnectError::data(format!("the schema has more than {MAX_FIELDS} fields")));
        }
        // A oneof member gets no default. Its null means that another member is set, and writing a default would
        // overwrite that member.
        let is_required = field.label == Label::Required;
        let is_nullable = !is_required && field.label != Label::Repeated && !message.omits_zero(field);
        let nulls = if is_nullable { self.options.nulls } else { self.options.nulls.outside_data() };
        let default = nulls.replacement(source.schema).filter(|_| field.oneof.is_none());
        if is_required && self.strict && source.schema.is_optional() && default.is_none() {
            return Err(ConnectError::data("the value is optional, but the Protobuf field is required"));
        }
        Ok(FieldEncoder {
            name: source.name.into(),
            index: source.index,
            member: source.member,
            default: default.cloned().unwrap_or_default(),
            number: field.number,
            oneof: field.oneof,
            omits_zero: message.omits_zero(field),
            is_required,
            cardinality: self.cardinality(source.schema, field)?,
        })
    }

    fn cardinality(&mut self, schema: &Schema, field: &Field) -> Result<Cardinality> {
        let types = self.types;
        let is_repeated = field.label == Label::Repeated;
        match (schema.schema_type(), field.kind) {
            (SchemaType::Map(Some(keys), Some(values)), Kind::Message(index))
                if is_repeated && types.messages[index].is_map_entry() =>
            {
                let source = |name, index, schema| SourceField { name, index, member: None, schema };
                let sources = [source(names::KEY, 0, &**keys), source(names::VALUE, 1, &**values)];
                Ok(Cardinality::Map(self.field_encoders(&sources, &types.messages[index])?))
            }
            (SchemaType::Array(Some(items)), kind) if is_repeated => {
                Ok(Cardinality::Repeated(self.value_encoder(items, kind)?))
            }
            (_, kind) if !is_repeated => Ok(Cardinality::Single(self.value_encoder(schema, kind)?)),
            _ => Err(type_mismatch(schema, "repeated")),
        }
    }

    fn value_encoder(&mut self, schema: &Schema, kind: Kind) -> Result<Encoder> {
        match kind {
            Kind::Message(index) => self.message(schema, index),
            Kind::Scalar(scalar) if accepts(scalar, schema) => Ok(scalar_encoder(scalar, schema)),
            Kind::Scalar(scalar) => Err(type_mismatch(schema, scalar.name())),
            Kind::Enum(index) => {
                let enumeration = &self.types.enums[index];
                if *schema.schema_type() == SchemaType::String {
                    return Ok(Encoder::Enum(self.types.clone(), index));
                }
                match accepts(Scalar::Int32, schema) {
                    true => Ok(Encoder::Scalar(Scalar::Int32)),
                    false => Err(type_mismatch(schema, &enumeration.name)),
                }
            }
        }
    }
}

/// Returns the fields of a struct, including the members of its oneofs.
fn source_fields(schema: &Schema) -> Vec<SourceField<'_>> {
    let mut sources = Vec::with_capacity(schema.fields().len());
    for (index, field) in schema.fields().iter().enumerate() {
        sources.push(SourceField { name: &field.name, index, member: None, schema: &field.schema });
        let members = if is_union(&field.schema) { field.schema.fields() } else { &[] };
        sources.extend(members.iter().enumerate().map(|(member, field)| SourceField {
            name: &field.name,
            index,
            member: Some(member),
            schema: &field.schema,
        }));
    }
    sources
}

/// A negative INT64 may be written as an unsigned 64-bit type only if it was read from one, where it stands for a value
/// of 2^63 or more.
fn scalar_encoder(scalar: Scalar, schema: &Schema) -> Encoder {
    let is_unsigned = |scalar: Scalar| matches!(scalar, Scalar::Uint64 | Scalar::Fixed64);
    let original = schema.parameters().get(names::TYPE).and_then(|name| Scalar::from_name(name));
    if is_unsigned(scalar) && !original.is_some_and(is_unsigned) {
        Encoder::NonNegative(scalar)
    } else {
        Encoder::Scalar(scalar)
    }
}

/// Returns whether a Protobuf scalar type accepts values of `schema`. All integer types are treated as compatible, and
/// out-of-range values are rejected at write time.
fn accepts(scalar: Scalar, schema: &Schema) -> bool {
    let type_matches = match schema.schema_type() {
        SchemaType::Int8 | SchemaType::Int16 | SchemaType::Int32 | SchemaType::Int64 => scalar.is_integer(),
        SchemaType::Float32 => matches!(scalar, Scalar::Float | Scalar::Double),
        SchemaType::Float64 => scalar == Scalar::Double,
        SchemaType::Boolean => scalar == Scalar::Bool,
        SchemaType::String => scalar == Scalar::String,
        SchemaType::Bytes => scalar == Scalar::Bytes,
        SchemaType::Array(_) | SchemaType::Map(..) | SchemaType::Struct(_) => false,
    };
    type_matches && schema.logical().is_none()
}

fn type_mismatch(schema: &Schema, expected: &str) -> ConnectError {
    let name = schema.name().map(|name| format!(" ({name})")).unwrap_or_default();
    ConnectError::data(format!(
        "{}{name} cannot be written to a Protobuf field of type {expected}",
        schema.schema_type().name()
    ))
}
