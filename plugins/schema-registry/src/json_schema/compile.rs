//! Compiles an encoder that writes values of a Connect schema as JSON.
//!
//! The JSON schema is usually generated from the Connect schema. With an externally registered schema, fields are
//! matched by name and null fields may be omitted.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use connect_api::schema::logical;
use connect_api::{ConnectError, Field, Logical, Result, Schema, SchemaRef, SchemaType, Value};

use super::from_connect::{has_string_keys, is_union, symbols};
use super::mapped_type::{MappedKind, MappedType, Origin, units_differ};
use super::names::JSON_TEXT;
use super::options::Options;
use super::write::{Encoder, EncoderKind, FieldEncoder};

/// Compiles the encoder for `schema`. `target` is the externally registered schema, if any. With `strict`, `target`
/// must accept every value that `schema` allows.
///
/// Compilation is recursive. [`from_connect::schema_text`](super::from_connect::schema_text) has already rejected
/// schemas that are deep enough to overflow the stack.
pub fn compile_encoder(
    schema: Option<&SchemaRef>,
    target: Option<&MappedType>,
    options: &Options,
    strict: bool,
) -> Result<Encoder> {
    EncoderCompiler { options, strict }.encoder(schema, target)
}

struct EncoderCompiler<'a> {
    options: &'a Options,
    strict: bool,
}

impl EncoderCompiler<'_> {
    /// Compiles the encoder for a non-null value.
    fn encoder(&self, schema: Option<&SchemaRef>, target: Option<&MappedType>) -> Result<Encoder> {
        let is_nullable = target.is_none_or(|target| target.nullable);
        let default = schema.map(|schema| self.null_replacement(schema, is_nullable)).unwrap_or_default();

        if let Some(schema) = schema.filter(|schema| target.is_some_and(|target| self.is_embedded_json(schema, target)))
        {
            return Ok(Encoder { kind: EncoderKind::JsonText, optional: schema.is_optional(), default });
        }
        // Ignore a target that is untyped or maps to JSON text. Any value can be encoded for such a target, and the
        // validator checks the result.
        let target =
            target.filter(|target| target.schema.is_some() && !matches!(target.kind, MappedKind::JsonText(..)));
        let Some(schema) = schema else {
            return match target {
                Some(_) if self.strict => {
                    Err(ConnectError::data("schemaless data cannot be written with this JSON schema"))
                }
                _ => Ok(Encoder::schemaless()),
            };
        };
        let is_union = is_union(schema);
        if let Some(MappedType { kind: MappedKind::OneOf(branches), .. }) = target
            && !is_union
        {
            return Ok(Encoder { default, ..self.first_compatible(schema, branches)? });
        }
        let target = match target {
            Some(target) if !is_union && !self.is_accepted(schema, target) => {
                match self.strict || self.would_be_misread(schema, target) {
                    true => return Err(type_mismatch(schema, target)),
                    false => None,
                }
            }
            target => target,
        };
        let kind = match schema.schema_type() {
            SchemaType::Struct(fields) if is_union => EncoderKind::OneOf(
                fields.iter().map(|field| self.encoder(Some(&field.schema), target)).collect::<Result<_>>()?,
            ),
            SchemaType::Struct(fields) => EncoderKind::Struct(schema.clone(), self.fields(fields, target)?),
            SchemaType::Array(items) => {
                let target = if let Some(MappedType { kind: MappedKind::Array(items), .. }) = target {
                    Some(&**items)
                } else {
                    None
                };
                EncoderKind::Array(Box::new(self.element_encoder(items.as_ref(), target)?))
            }
            SchemaType::Map(keys, values) => match target.map(|target| &target.kind) {
                Some(MappedKind::Entries(entry_types)) => EncoderKind::Entries(Box::new([
                    self.element_encoder(keys.as_ref(), Some(&entry_types[0]))?,
                    self.element_encoder(values.as_ref(), Some(&entry_types[1]))?,
                ])),
                Some(MappedKind::Map(mapped)) => {
                    EncoderKind::Map(Box::new(self.element_encoder(values.as_ref(), Some(mapped))?))
                }
                _ if has_string_keys(keys.as_ref()) => {
                    EncoderKind::Map(Box::new(self.element_encoder(values.as_ref(), None)?))
                }
                _ => EncoderKind::Entries(Box::new([
                    self.element_encoder(keys.as_ref(), None)?,
                    self.element_encoder(values.as_ref(), None)?,
                ])),
            },
            _ if self.options.numeric_decimals && schema.logical() == Some(Logical::Decimal) => EncoderKind::Number,
            _ => {
                match target.and_then(|target| target.schema.as_ref()).filter(|expected| units_differ(schema, expected))
                {
                    Some(expected) => EncoderKind::Rescaled(logical::scale_of(expected)?),
                    None => EncoderKind::Scalar(schema.clone()),
                }
            }
        };
        Ok(Encoder { kind, optional: schema.is_optional(), default })
    }

    /// Returns whether the value is JSON text that must be embedded as JSON rather than written as a string.
    fn is_embedded_json(&self, schema: &Schema, target: &MappedType) -> bool {
        if *schema.schema_type() != SchemaType::String {
            return false;
        }
        let is_json = schema.name() == Some(JSON_TEXT);
        match &target.kind {
            MappedKind::JsonText(_, types) => {
                is_json || !(types.is_empty() || types.iter().any(|name| name == "string"))
            }
            MappedKind::OneOf(members) if is_json => {
                members.iter().any(|member| matches!(member.kind, MappedKind::JsonText(..)))
                    || !members.iter().any(|member| self.is_accepted(schema, member))
            }
            MappedKind::Struct(_) | MappedKind::Array(_) | MappedKind::Map(_) | MappedKind::Entries(_) => is_json,
            MappedKind::Scalar | MappedKind::OneOf(_) => false,
        }
    }

    /// Returns whether readers would misinterpret the value. The validator cannot detect this.
    fn would_be_misread(&self, schema: &Schema, target: &MappedType) -> bool {
        match (schema.logical(), target.schema.as_ref().and_then(|expected| expected.logical())) {
            (Some(actual), Some(expected)) => actual != expected,
            (None, Some(Logical::Decimal)) => matches!(schema.schema_type(), SchemaType::Bytes | SchemaType::String),
            _ => false,
        }
    }

    /// Compiles the encoder for the first branch that accepts `schema`.
    fn first_compatible(&self, schema: &SchemaRef, branches: &[MappedType]) -> Result<Encoder> {
        // The branch determines which nulls are omitted, so try the branch with the most matching fields first.
        let known_fields = |branch: &MappedType| match &branch.kind {
            MappedKind::Struct(fields) => {
                schema.fields().iter().filter(|field| fields.position(&field.name).is_some()).count()
            }
            _ => 0,
        };
        let mut branches: Vec<&MappedType> = branches.iter().collect();
        branches.sort_by_cached_key(|branch| Reverse(known_fields(branch)));
        if !self.strict {
            return self.encoder(Some(schema), branches.into_iter().find(|branch| self.is_accepted(schema, branch)));
        }
        let mut reason = None;
        for branch in branches {
            match self.encoder(Some(schema), Some(branch)) {
                Ok(encoder) => return Ok(encoder),
                Err(error) => reason = reason.or(Some(error)),
            }
        }
        Err(reason.unwrap_or_else(|| ConnectError::data("the oneOf has no non-null branch")))
    }

    /// Returns what is written for a null. `is_nullable` says whether the JSON schema allows null.
    fn null_replacement(&self, schema: &Schema, is_nullable: bool) -> Value {
        let default = match (schema.is_optional(), is_nullable) {
            (true, true) => self.options.nulls.replacement(schema),
            (true, false) => self.options.nulls.outside_data().replacement(schema),
            (false, _) => schema.default_value(),
        };
        default.cloned().unwrap_or_default()
    }

    /// Returns whether a null could be written even if the JSON schema does not allow it.
    fn may_be_null(&self, schema: &Schema) -> bool {
        schema.is_optional() && self.null_replacement(schema, false).is_null()
    }

    /// Compiles the encoder for an array element, a map key or a map value.
    fn element_encoder(&self, schema: Option<&SchemaRef>, target: Option<&MappedType>) -> Result<Encoder> {
        let may_be_null = schema.is_none_or(|schema| self.may_be_null(schema));
        if self.strict && may_be_null && target.is_some_and(|target| !target.nullable) {
            return Err(ConnectError::data("an element or value is optional, but the JSON schema does not allow null"));
        }
        self.encoder(schema, target)
    }

    fn fields(&self, fields: &[Field], target: Option<&MappedType>) -> Result<Vec<FieldEncoder>> {
        let reject = |name: &str, reason: &str| Err(ConnectError::data(format!("field '{name}': {reason}")));
        // An object without declared properties has one schema for all values.
        let (declared_fields, values, is_closed) = match target.map(|target| &target.kind) {
            Some(MappedKind::Struct(fields)) => {
                let declared_fields = fields.entries.iter().map(|(name, mapped)| (&**name, mapped));
                (declared_fields.collect::<HashMap<&str, &MappedType>>(), None, fields.is_closed)
            }
            Some(MappedKind::Map(values)) => (HashMap::new(), Some(&**values), false),
            _ => (HashMap::new(), None, false),
        };
        let mut encoders = Vec::with_capacity(fields.len());
        for field in fields {
            let target = declared_fields.get(&*field.name).copied().or(values);
            let rejects_null = target.is_some_and(|target| !target.nullable) && self.may_be_null(&field.schema);
            let is_required = target.is_some_and(|target| target.required);
            if self.strict && is_closed && target.is_none() {
                return reject(&field.name, "the JSON schema does not declare it and forbids additional properties");
            }
            if self.strict && rejects_null && is_required {
                return reject(&field.name, "it is optional, but the JSON schema does not allow null");
            }
            // Do not check a conditional property strictly, because only the validator can tell whether its condition
            // holds for a record.
            let strict = self.strict && target.is_none_or(|target| target.origin != Origin::Conditional);
            let encoder = EncoderCompiler { strict, ..*self }.encoder(Some(&field.schema), target);
            let encoder = encoder.map_err(|error| ConnectError::data(format!("field '{}': {error}", field.name)))?;
            encoders.push(FieldEncoder {
                name: field.name.clone(),
                encoder,
                omit_if_null: rejects_null && !is_required,
            });
        }
        let source_names: HashSet<&str> = fields.iter().map(|field| &*field.name).collect();
        let missing =
            declared_fields.into_iter().filter(|(name, mapped)| mapped.required && !source_names.contains(name));
        match missing.map(|(name, _)| name).min() {
            Some(name) if self.strict => {
                reject(name, "the JSON schema requires it, but the Connect schema has no such field")
            }
            _ => Ok(encoders),
        }
    }

    /// Returns whether `target` accepts the type of `schema`, ignoring nested values.
    fn is_accepted(&self, schema: &Schema, target: &MappedType) -> bool {
        let Some(expected) = &target.schema else { return true };
        let symbols_are_allowed = target.allowed.is_empty()
            || symbols(schema).is_some_and(|symbols| {
                symbols.iter().all(|symbol| target.allowed.iter().any(|json| json.as_str() == Some(*symbol)))
            });
        symbols_are_allowed
            && match (schema.schema_type(), &target.kind) {
                (SchemaType::Array(_), MappedKind::Array(_)) => true,
                (SchemaType::Struct(_), MappedKind::Struct(..) | MappedKind::Map(_)) => true,
                (SchemaType::Map(keys, _), MappedKind::Map(_)) => has_string_keys(keys.as_ref()),
                (SchemaType::Map(keys, _), MappedKind::Entries(_)) => !has_string_keys(keys.as_ref()),
                (_, MappedKind::Scalar) => {
                    !self.would_be_misread(schema, target) && self.is_scalar_accepted(schema, expected)
                }
                (_, MappedKind::JsonText(_, types)) => match schema.schema_type() {
                    SchemaType::Struct(_) | SchemaType::Map(..) => types.iter().any(|name| name == "object"),
                    _ => self.is_embedded_json(schema, target),
                },
                _ => false,
            }
    }

    fn is_scalar_accepted(&self, schema: &Schema, expected: &Schema) -> bool {
        let is_numeric_decimal = schema.logical() == Some(Logical::Decimal) && self.options.numeric_decimals;
        match (schema.schema_type(), expected.schema_type()) {
            (SchemaType::Bytes, SchemaType::Float32 | SchemaType::Float64) => is_numeric_decimal,
            // Bytes are written as base64 strings.
            (SchemaType::Bytes, SchemaType::String) => !is_numeric_decimal,
            (SchemaType::Bytes, SchemaType::Bytes) => schema.logical() == expected.logical(),
            (SchemaType::String, SchemaType::String) | (SchemaType::Boolean, SchemaType::Boolean) => true,
            (actual, expected) => {
                matches!((numeric_rank(actual), numeric_rank(expected)), (Some(rank), Some(max)) if rank <= max)
            }
        }
    }
}

/// Ranks the numeric types by width. Each type accepts all types of lower rank.
pub fn numeric_rank(schema_type: &SchemaType) -> Option<u8> {
    match schema_type {
        SchemaType::Int8 => Some(0),
        SchemaType::Int16 => Some(1),
        SchemaType::Int32 => Some(2),
        SchemaType::Int64 => Some(3),
        SchemaType::Float32 => Some(4),
        SchemaType::Float64 => Some(5),
        _ => None,
    }
}

fn type_mismatch(schema: &Schema, target: &MappedType) -> ConnectError {
    let describe = |schema: &Schema| {
        let name = schema.name().map(|name| format!(" ({name})")).unwrap_or_default();
        format!("{}{name}", schema.schema_type().name())
    };
    let expected = target.schema.as_deref().map(describe).unwrap_or_default();
    let restriction = if target.allowed.is_empty() { "" } else { " with a restricted set of values" };
    ConnectError::data(format!("{} cannot be written as {expected}{restriction}", describe(schema)))
}
