//! Compiles an encoder that writes values of a Connect schema with an Avro schema.
//!
//! The Avro schema is usually generated from the Connect schema, but it can also be a registered version. In that case
//! fields are matched by name, numbers may be widened, and missing fields get their defaults.
//!
//! A branch is one of the alternative types of an Avro union. Connect represents a union of several non-null types as a
//! struct with one field per branch, and such a field is called a member.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use connect_api::schema::logical;
use connect_api::{ConnectError, Logical, Result, Schema, SchemaRef, SchemaType, Value};

use super::defaults;
use super::from_connect::{MAX_TYPES, has_string_keys, is_union};
use super::logical_type::{LogicalType, Rescale, Temporal};
use super::matching::{Branches, match_fields};
use super::names::{self, CONNECT_TYPE, ENUM, GENERAL_ENUM, JSON, LOGICAL_TYPE, SCALE};
use super::options::Options;
use super::schema::{AvroType, Document, Kind, MAX_DEPTH};
use super::write::{DAY_MS, Encoder, FieldEncoder};

/// The origin of the Avro schema, which determines when a mismatch is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The Avro schema was generated from the Connect schema.
    FromConnectSchema,
    /// The settings selected a registered Avro schema. A value that it cannot represent is rejected at write time.
    Lenient,
    /// The settings selected a registered Avro schema, which must accept every type of the Connect schema, including
    /// null.
    Strict,
}

/// The result of [`compile_encoder`].
#[derive(Debug)]
pub struct CompiledEncoder {
    pub encoder: Encoder,
    /// The names of the fields that the Avro schema lacks.
    pub skipped: Vec<String>,
}

/// Compiles the encoder that writes values of `schema` with the Avro schema `document`.
pub fn compile_encoder(
    schema: Option<&Schema>,
    document: &Arc<Document>,
    options: &Options,
    mode: Mode,
) -> Result<CompiledEncoder> {
    let mut compiler = EncoderCompiler { document, options, mode, type_count: 0, depth: 0, skipped: Vec::new() };
    let encoder = match schema {
        Some(schema) => compiler.compile_schema(schema, &document.root)?,
        None => compiler.compile_nested(None, &document.root)?,
    };
    Ok(CompiledEncoder { encoder, skipped: compiler.skipped })
}

struct EncoderCompiler<'a> {
    document: &'a Arc<Document>,
    options: &'a Options,
    mode: Mode,
    /// The number of types compiled so far, which is limited to [`MAX_TYPES`].
    type_count: usize,
    depth: usize,
    skipped: Vec<String>,
}

/// A field of a struct that represents a union.
#[derive(Clone, Copy)]
struct UnionMember<'a> {
    name: &'a str,
    /// The index of the Avro branch at this member's position, not counting the null branch.
    position: Option<usize>,
    /// The schema names of all members.
    siblings: &'a HashSet<&'a str>,
}

impl EncoderCompiler<'_> {
    /// Compiles the encoder for a nested value, which may be schemaless.
    fn compile_nested(&mut self, schema: Option<&SchemaRef>, avro: &Arc<AvroType>) -> Result<Encoder> {
        match (schema, &avro.kind) {
            (_, Kind::Schemaless) => Ok(Encoder::Schemaless),
            (Some(schema), _) => self.compile_schema(schema, avro),
            (None, _) => Err(ConnectError::data("schemaless data cannot be written with this Avro schema")),
        }
    }

    fn compile_schema(&mut self, schema: &Schema, avro: &Arc<AvroType>) -> Result<Encoder> {
        let strict = self.mode == Mode::Strict;
        let Kind::Union(types) = &avro.kind else {
            if schema.is_optional() && strict && !avro.is_null() {
                return Err(ConnectError::data("the value is optional, but the Avro type is not nullable"));
            }
            return self.compile_non_union(schema, self.document.resolve(avro));
        };
        let null = types.iter().position(|avro| avro.is_null());
        if schema.is_optional() && null.is_none() && strict {
            return Err(ConnectError::data("the value is optional, but the Avro union has no null branch"));
        }
        let union = Branches::new(self.document, types);
        if !is_union(schema) {
            let (branch, encoder) = self.select_branch(schema, &union, None)?;
            return Ok(Encoder::Union { null, branch, encoder: Box::new(encoder) });
        }
        // The non-null branches are in the same order as the struct fields. The null branch may be anywhere.
        let mut positions = (0..types.len()).filter(|index| Some(*index) != null);
        let siblings = &schema.fields().iter().filter_map(|field| field.schema.name()).collect();
        let mut branches = Vec::with_capacity(schema.fields().len());
        for field in schema.fields() {
            let member = UnionMember { name: &field.name, position: positions.next(), siblings };
            branches.push(match self.select_branch(&field.schema, &union, Some(member)) {
                Err(error) if self.mode == Mode::Lenient && self.type_count <= MAX_TYPES => {
                    (0, Encoder::Reject(error.to_string()))
                }
                branch => branch?,
            });
        }
        Ok(Encoder::OneOf { null, branches })
    }

    /// Selects the union branch for `schema`. Prefers a branch with the same name, then one of the same type, then the
    /// first one that can represent the values.
    fn select_branch(
        &mut self,
        schema: &Schema,
        union: &Branches<'_>,
        member: Option<UnionMember<'_>>,
    ) -> Result<(usize, Encoder)> {
        let position = member.and_then(|member| member.position);
        if let Some(index) = position.filter(|_| self.mode == Mode::FromConnectSchema) {
            return Ok((index, self.compile_non_union(schema, union.types[index])?));
        }
        let name_matches = self.named_branches(schema, union, member);
        if matches!(schema.schema_type(), SchemaType::Struct(_)) {
            return match (name_matches.is_empty(), member, schema.name()) {
                (false, ..) => self.first_compatible(schema, union, name_matches),
                // Union members are distinguished by name, so using a different record would change the meaning.
                (true, Some(_), Some(name)) => Err(ConnectError::data(format!(
                    "the union has no record named {name}; add the record, or add an alias if it was renamed"
                ))),
                _ => self.record_by_fields(schema, union, position),
            };
        }
        let is_record = |index: &usize| matches!(union.types[*index].kind, Kind::Record(_));
        let recursive = position
            .filter(|index| schema.name() == Some(JSON) && self.options.generalized_sum_types && is_record(index));
        let mut unnamed = union.unnamed.clone();
        unnamed.sort_by_key(|index| !is_same_type(schema, union.types[*index]));
        let is_fallback = |index: &usize| union.types[*index].name.is_some() && (member.is_none() || !is_record(index));
        let fallbacks = position.into_iter().chain(0..union.types.len()).filter(is_fallback);
        // The null branch is a candidate only if it is the only branch. Connect represents such a union as an optional
        // string.
        unnamed.retain(|index| union.types.len() == 1 || !union.types[*index].is_null());
        if is_temporal(schema) {
            // Prefer a temporal branch of the same kind (date, time or timestamp), even if its unit differs.
            let source = schema.name().and_then(LogicalType::from_connect_name);
            unnamed.sort_by_key(|index| {
                let target = LogicalType::from_avro(union.types[*index]);
                (target != source, target.and(Rescale::between(source, target)).is_none())
            });
        }
        self.first_compatible(schema, union, name_matches.into_iter().chain(recursive).chain(unnamed).chain(fallbacks))
    }

    /// Returns the branches that match the name of the enum or schema. If there are none, returns the branches that
    /// match the name of the union member.
    fn named_branches(&self, schema: &Schema, union: &Branches<'_>, member: Option<UnionMember<'_>>) -> Vec<usize> {
        let enum_name = [ENUM, GENERAL_ENUM].into_iter().find_map(|name| schema.parameters().get(name));
        let source_name = enum_name.map(String::as_str).or(schema.name().filter(|name| *name != JSON));
        let scrubbed = source_name.filter(|_| self.options.scrub_invalid_names).map(names::scrubbed_full);
        let is_taken = |name: &str| member.is_some_and(|member| member.siblings.contains(name));
        let names = [scrubbed.as_deref(), source_name, member.map(|member| member.name)];
        let mut matches = names.into_iter().flatten().map(|name| union.named(name, is_taken));
        matches.find(|branches| !branches.is_empty()).unwrap_or_default()
    }

    fn first_compatible(
        &mut self,
        schema: &Schema,
        union: &Branches<'_>,
        candidates: impl IntoIterator<Item = usize>,
    ) -> Result<(usize, Encoder)> {
        let (mut first_error, skipped_len) = (None, self.skipped.len());
        for index in candidates {
            match self.compile_non_union(schema, union.types[index]) {
                Ok(encoder) => return Ok((index, encoder)),
                Err(error) => first_error = first_error.or(Some(error)),
            }
            self.skipped.truncate(skipped_len);
        }
        Err(first_error
            .unwrap_or_else(|| ConnectError::data(format!("no branch of the union accepts {}", describe(schema)))))
    }

    /// Selects a record for a struct whose name matches no branch. If the union has several records, only those with
    /// all fields of the struct qualify. Of these, it selects the one at `position`, or else the only one.
    fn record_by_fields(
        &mut self,
        schema: &Schema,
        union: &Branches<'_>,
        position: Option<usize>,
    ) -> Result<(usize, Encoder)> {
        if union.records.len() <= 1 {
            return self.first_compatible(schema, union, union.records.iter().copied());
        }
        let (mut complete_matches, skipped_len) = (Vec::new(), self.skipped.len());
        for &index in &union.records {
            let encoder =
                self.compile_non_union(schema, union.types[index]).ok().filter(|_| self.skipped.len() == skipped_len);
            self.skipped.truncate(skipped_len);
            match encoder {
                Some(encoder) if Some(index) == position => return Ok((index, encoder)),
                Some(encoder) => complete_matches.push((index, encoder)),
                None => {}
            }
        }
        let count = complete_matches.len();
        complete_matches.pop().filter(|_| count == 1).ok_or_else(|| {
            ConnectError::data(format!(
                "no record of the union has the name of {}, and {count} of them have all its fields; use \
                 SetSchemaMetadata to give the struct the name of its record",
                describe(schema)
            ))
        })
    }

    /// Compiles the encoder for a type that is not a union.
    fn compile_non_union(&mut self, schema: &Schema, avro: &Arc<AvroType>) -> Result<Encoder> {
        self.type_count += 1;
        if self.type_count > MAX_TYPES || self.depth >= MAX_DEPTH {
            return Err(ConnectError::data(format!(
                "the schema has more than {MAX_TYPES} types or {MAX_DEPTH} levels"
            )));
        }
        self.depth += 1;
        let encoder = self.compile_by_type(schema, avro);
        self.depth -= 1;
        encoder
    }

    fn compile_by_type(&mut self, schema: &Schema, avro: &Arc<AvroType>) -> Result<Encoder> {
        let target = LogicalType::from_avro(avro);
        if let Some(logical) = schema.logical() {
            return self.compile_logical(logical, target, schema, avro);
        }
        let is_decimal = matches!(target, Some(LogicalType::Decimal { .. }));
        Ok(match (schema.schema_type(), &avro.kind) {
            (SchemaType::String, Kind::Null) if schema.is_optional() => Encoder::Null,
            (SchemaType::Boolean, Kind::Boolean) => Encoder::Boolean,
            (SchemaType::Int8 | SchemaType::Int16 | SchemaType::Int32, Kind::Int) => {
                self.compile_integer(target, schema, avro)?
            }
            (SchemaType::Int8 | SchemaType::Int16 | SchemaType::Int32 | SchemaType::Int64, kind) => match kind {
                Kind::Long => self.compile_integer(target, schema, avro)?,
                Kind::Int if target.is_some() && is_temporal(schema) => self.compile_integer(target, schema, avro)?,
                Kind::Float => Encoder::Float,
                Kind::Double => Encoder::Double,
                _ => return Err(type_mismatch(schema, avro)),
            },
            (SchemaType::Float32, Kind::Float) => Encoder::Float,
            (SchemaType::Float32 | SchemaType::Float64, Kind::Double) => Encoder::Double,
            (SchemaType::String, Kind::String) if target == Some(LogicalType::Uuid) => Encoder::Uuid,
            (SchemaType::String, Kind::String) => Encoder::String,
            (SchemaType::String, Kind::Enum(symbols, _)) => Encoder::Enum(symbols.clone()),
            (SchemaType::String, Kind::Record(_)) if avro.has_recursion => {
                Encoder::Json(self.document.clone(), avro.clone())
            }
            (SchemaType::Bytes, Kind::Bytes) if !is_decimal => Encoder::Bytes,
            (SchemaType::Bytes, Kind::Fixed(size)) if !is_decimal => Encoder::Fixed(*size),
            (SchemaType::Array(items), Kind::Array(types)) => {
                Encoder::Array(Box::new(self.compile_nested(items.as_ref(), types)?))
            }
            (SchemaType::Map(keys, values), Kind::Map(types)) if has_string_keys(keys.as_ref(), self.options) => {
                Encoder::Map(Box::new(self.compile_nested(values.as_ref(), types)?))
            }
            (SchemaType::Map(keys, values), Kind::Array(types)) => {
                let (key, value, key_first) =
                    self.document.resolve(types).map_entry().ok_or_else(|| type_mismatch(schema, avro))?;
                let encoders = [
                    self.compile_nested(keys.as_ref(), &key.schema)?,
                    self.compile_nested(values.as_ref(), &value.schema)?,
                ];
                Encoder::Entries(Box::new(encoders), key_first)
            }
            (SchemaType::Struct(_), Kind::Record(_)) => self.compile_record(schema, avro)?,
            _ => return Err(type_mismatch(schema, avro)),
        })
    }

    /// Compiles the encoder that writes an integer schema, which may be a Debezium temporal type, as `int` or `long`.
    fn compile_integer(&self, target: Option<LogicalType>, schema: &Schema, avro: &AvroType) -> Result<Encoder> {
        let is_int = matches!(avro.kind, Kind::Int);
        if self.mode == Mode::FromConnectSchema || (target.is_none() && avro.string_prop(CONNECT_TYPE).is_none()) {
            return Ok(if is_int { Encoder::Int } else { Encoder::Long });
        }
        let source = schema.name().and_then(LogicalType::from_connect_name);
        let rescale = Rescale::between(source, target).ok_or_else(|| type_mismatch(schema, avro))?;
        if rescale.is_narrowing() && self.mode == Mode::Strict {
            return Err(ConnectError::data(format!("{} has a finer unit than {}", describe(schema), avro.describe())));
        }
        let range = match (target, avro.string_prop(CONNECT_TYPE)) {
            // Debezium's own time types may exceed a day.
            (Some(LogicalType::Temporal(Temporal::Time, units)), _) if avro.string_prop(LOGICAL_TYPE).is_some() => {
                0..=DAY_MS * units
            }
            (None, Some("int8")) if is_int => i8::MIN.into()..=i8::MAX.into(),
            (None, Some("int16")) if is_int => i16::MIN.into()..=i16::MAX.into(),
            _ if is_int => i32::MIN.into()..=i32::MAX.into(),
            _ => i64::MIN..=i64::MAX,
        };
        Ok(Encoder::Ranged(rescale, range))
    }

    /// Compiles the encoder for a Connect logical type. The Avro type must be the same logical type or its underlying
    /// primitive type.
    fn compile_logical(
        &self,
        logical: Logical,
        target: Option<LogicalType>,
        schema: &Schema,
        avro: &AvroType,
    ) -> Result<Encoder> {
        Ok(match (logical, target, &avro.kind) {
            (Logical::Decimal, None | Some(LogicalType::Decimal { .. }), Kind::Bytes | Kind::Fixed(_)) => {
                self.compile_decimal(target, schema, avro)?
            }
            (Logical::Date, None | Some(LogicalType::Temporal(Temporal::Date, _)), Kind::Int) => Encoder::Date,
            (Logical::Time, None | Some(LogicalType::Temporal(Temporal::Time, 1)), Kind::Int) => Encoder::Time(1),
            (Logical::Time, Some(LogicalType::Temporal(Temporal::Time, units)), Kind::Long) => Encoder::Time(units),
            (Logical::Timestamp, None, Kind::Long) => Encoder::Timestamp(1),
            (Logical::Timestamp, Some(LogicalType::Temporal(Temporal::Timestamp, units)), Kind::Long) => {
                Encoder::Timestamp(units)
            }
            _ => return Err(type_mismatch(schema, avro)),
        })
    }

    fn compile_decimal(&self, target: Option<LogicalType>, schema: &Schema, avro: &AvroType) -> Result<Encoder> {
        let scale = logical::scale_of(schema)?;
        let (avro_scale, precision) = match target {
            Some(LogicalType::Decimal { scale, precision }) => (scale, precision),
            // A missing scale means 0.
            _ => (avro.props.get(SCALE).map_or(Some(0), defaults::integer), None),
        };
        let avro_scale = avro_scale.ok_or_else(|| type_mismatch(schema, avro))?;
        if avro_scale != scale {
            return Err(ConnectError::data(format!(
                "the Decimal has scale {scale}, but its Avro type has scale {avro_scale}"
            )));
        }
        let size = if let Kind::Fixed(size) = avro.kind { Some(size) } else { None };
        // The precision in a generated schema is often just the default, so it is not enforced.
        Ok(Encoder::Decimal { scale, precision: precision.filter(|_| self.mode != Mode::FromConnectSchema), size })
    }

    fn compile_record(&mut self, schema: &Schema, avro: &AvroType) -> Result<Encoder> {
        let Kind::Record(fields) = &avro.kind else { return Err(type_mismatch(schema, avro)) };
        let source_fields = schema.fields();
        let scrubbed: Vec<String> = match self.options.scrub_invalid_names {
            true => source_fields.iter().map(|field| names::scrubbed(&field.name)).collect(),
            false => Vec::new(),
        };
        // A registered schema may use the original names even if they are not valid in Avro.
        let by_name: HashMap<&str, usize> = scrubbed
            .iter()
            .map(String::as_str)
            .zip(0..)
            .chain(source_fields.iter().map(|field| &*field.name).zip(0..))
            .collect();
        let aliases_rename = false;
        let matched = match_fields(fields, &by_name, aliases_rename);
        let used: HashSet<usize> = matched.iter().flatten().copied().collect();
        if used.len() < source_fields.len() && is_union(schema) {
            return Err(type_mismatch(schema, avro));
        }
        let unused = source_fields.iter().enumerate().filter(|(index, _)| !used.contains(index));
        self.skipped.extend(unused.map(|(_, field)| field.name.to_string()));
        let mut field_encoders = Vec::with_capacity(fields.len());
        for (field, index) in fields.iter().zip(matched) {
            let Some(index) = index else {
                let constant =
                    field.default.as_ref().and_then(|json| defaults::encode(self.document, &field.schema, json));
                field_encoders.push(FieldEncoder::Constant(constant.ok_or_else(|| {
                    ConnectError::data(format!(
                        "the value has no field '{}', and the Avro field has no default",
                        field.name
                    ))
                })?));
                continue;
            };
            let source = &source_fields[index];
            let encoder = self
                .compile_nested(Some(&source.schema), &field.schema)
                .map_err(|error| ConnectError::data(format!("field '{}': {error}", field.name)))?;
            let is_nullable =
                matches!(&field.schema.kind, Kind::Union(types) if types.iter().any(|avro| avro.is_null()));
            let default = match (source.schema.is_optional(), is_nullable) {
                (true, true) => self.options.nulls.replacement(&source.schema),
                (true, false) => self.options.nulls.outside_data().replacement(&source.schema),
                (false, _) => source.schema.default_value(),
            };
            field_encoders.push(FieldEncoder::Field {
                name: source.name.clone(),
                index,
                default: default.cloned().unwrap_or(Value::Null),
                encoder,
            });
        }
        Ok(Encoder::Record(field_encoders))
    }
}

/// Whether an unnamed Avro type holds the data without a promotion.
fn is_same_type(schema: &Schema, avro: &AvroType) -> bool {
    matches!(
        (schema.schema_type(), &avro.kind),
        (SchemaType::Int8 | SchemaType::Int16 | SchemaType::Int32, Kind::Int)
            | (SchemaType::Int64, Kind::Long)
            | (SchemaType::Float32, Kind::Float)
            | (SchemaType::Float64, Kind::Double)
            | (SchemaType::Boolean, Kind::Boolean)
            | (SchemaType::String, Kind::String)
            | (SchemaType::Bytes, Kind::Bytes)
            | (SchemaType::Array(_), Kind::Array(_))
            | (SchemaType::Map(..), Kind::Map(_))
    )
}

fn is_temporal(schema: &Schema) -> bool {
    schema.name().and_then(LogicalType::from_connect_name).is_some()
}

fn describe(schema: &Schema) -> String {
    let name = schema.name().map(|name| format!(" ({name})")).unwrap_or_default();
    format!("{}{name}", schema.schema_type().name())
}

fn type_mismatch(schema: &Schema, avro: &AvroType) -> ConnectError {
    ConnectError::data(format!("{} cannot be written as Avro type {}", describe(schema), avro.describe()))
}
