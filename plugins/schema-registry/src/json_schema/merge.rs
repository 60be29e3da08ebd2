//! Merges the types that different branches of a schema declare for one property.
//!
//! A branch is a subschema that applies only to some records, such as `then` or an alternative of `oneOf`.

use connect_api::{ByteString, Result, Schema, SchemaBuilder, SchemaType};

use super::compile::numeric_rank;
use super::from_connect::symbols;
use super::mapped_type::{Fields, MappedKind, MappedType, Origin, TextReason, retyped};
use super::names::*;
use super::options::Options;

/// Merges [`MappedType`]s.
pub struct Merger<'a> {
    options: &'a Options,
    /// The approximate number of fields visited. The caller stops merging when this count exceeds its limit.
    pub work: usize,
    /// The number of unions named by [`Merger::union_name`].
    union_count: usize,
}

impl<'a> Merger<'a> {
    /// Creates a merger for one schema.
    pub fn new(options: &'a Options) -> Self {
        Merger { options, work: 0, union_count: 0 }
    }

    /// Names a union that results from a branch. These unions are numbered separately, so that the names of other
    /// unions do not depend on the branches.
    pub fn union_name(&mut self) -> String {
        self.union_count += 1;
        format!("{UNION_PREFIX}branch_{}", self.union_count - 1)
    }

    /// Returns a type that accepts the values of both `first` and `second`. With `keep_shape`, a less specific `second`
    /// (a map or an untyped value) does not replace `first`.
    pub fn merge(&mut self, first: MappedType, second: MappedType, keep_shape: bool) -> Result<MappedType> {
        self.work += 1;
        let (origin, required) = (first.origin, first.required && second.required);
        let (optional, nullable) = (first.is_optional() || second.is_optional(), first.nullable || second.nullable);
        let mut merged = match (is_untyped(&first), is_untyped(&second)) {
            (false, false) => self.merge_typed(first, second, keep_shape)?,
            (false, true) if !keep_shape => second,
            // A branch that only adds a constraint does not affect nullability.
            (false, true) => return Ok(first),
            (true, _) => first,
        };
        (merged.origin, merged.required, merged.nullable) = (origin, required, nullable);
        merged.rebuild(optional, self.options)?;
        Ok(merged)
    }

    fn merge_typed(&mut self, mut first: MappedType, second: MappedType, keep_shape: bool) -> Result<MappedType> {
        if let MappedKind::OneOf(members) = second.kind {
            for member in members.into_iter().filter(|member| member.origin != Origin::Combined) {
                first = self.merge_typed(first, member, keep_shape)?;
            }
            return Ok(first);
        }
        if !is_mergeable(&first, &second) {
            return self.add_member(first, second, keep_shape);
        }
        match first.allowed.is_empty() || second.allowed.is_empty() {
            true => first.allowed.clear(),
            false => first.allowed.extend_from_slice(&second.allowed),
        }
        first.kind = match (first.kind, second.kind) {
            (MappedKind::Struct(own), MappedKind::Struct(other)) => {
                MappedKind::Struct(self.merge_fields(*own, *other, keep_shape)?)
            }
            (MappedKind::Struct(own), MappedKind::Map(_)) if keep_shape => {
                let is_closed = false;
                MappedKind::Struct(self.merge_fields(*own, Fields::new(Vec::new(), is_closed), keep_shape)?)
            }
            (MappedKind::Map(values), MappedKind::Struct(other)) if keep_shape => {
                let merge = |values, (_, field)| self.merge(values, field, keep_shape);
                MappedKind::Map(Box::new(other.entries.into_iter().try_fold(*values, merge)?))
            }
            (MappedKind::Struct(_), MappedKind::Map(_)) | (MappedKind::Map(_), MappedKind::Struct(_)) => {
                MappedKind::Map(Box::new(MappedType::untyped()))
            }
            (MappedKind::Array(own), MappedKind::Array(other)) => {
                MappedKind::Array(Box::new(self.merge(*own, *other, keep_shape)?))
            }
            (MappedKind::Map(own), MappedKind::Map(other)) => {
                MappedKind::Map(Box::new(self.merge(*own, *other, keep_shape)?))
            }
            (MappedKind::JsonText(reason, mut types), MappedKind::JsonText(_, others)) => {
                if types != others {
                    types.clear();
                }
                MappedKind::JsonText(reason, types)
            }
            (MappedKind::Scalar, _) => {
                if let (Some(own), Some(other)) = (&first.schema, &second.schema) {
                    first.schema = Some(self.merge_scalars(own, other).try_build()?);
                }
                MappedKind::Scalar
            }
            (own, _) => own,
        };
        Ok(first)
    }

    /// Adds `second` to the union `first`, wrapping `first` in a union if necessary.
    fn add_member(&mut self, first: MappedType, second: MappedType, keep_shape: bool) -> Result<MappedType> {
        let mut union = match first.kind {
            MappedKind::OneOf(_) => first,
            _ => MappedType::union(vec![first], self.union_name(), true, self.options)?,
        };
        let MappedKind::OneOf(members) = &mut union.kind else { return Ok(union) };
        self.work += members.len();
        // Structs with different fields stay separate members, so that each keeps its required fields.
        let position = members.iter().position(|member| match (&member.kind, &second.kind) {
            (MappedKind::Struct(own), MappedKind::Struct(other)) => {
                member.origin != Origin::Combined && own.names().eq(other.names())
            }
            (MappedKind::Struct(_), _) | (_, MappedKind::Struct(_)) => false,
            _ => is_mergeable(member, &second),
        });
        match position {
            Some(position) => {
                let member = std::mem::replace(&mut members[position], MappedType::untyped());
                members[position] = self.merge(member, second, keep_shape)?;
            }
            None => members.push(second),
        }
        Ok(union)
    }

    /// Merges two sets of fields. A field that only one side has becomes optional.
    fn merge_fields(&mut self, own: Fields, other: Fields, keep_shape: bool) -> Result<Box<Fields>> {
        self.work += own.entries.len() + other.entries.len();
        let is_closed = own.is_closed && other.is_closed;
        let positions: Vec<Option<usize>> = own.names().map(|name| other.position(name)).collect();
        let mut others: Vec<Option<(ByteString, MappedType)>> = other.entries.into_iter().map(Some).collect();
        let mut entries = Vec::with_capacity(own.entries.len());
        for ((name, mut mapped), position) in own.entries.into_iter().zip(positions) {
            match position.and_then(|position| others[position].take()) {
                Some((_, other)) => mapped = self.merge_field(mapped, other, keep_shape)?,
                None => {
                    mapped.required = false;
                    mapped.rebuild(true, self.options)?;
                }
            }
            entries.push((name, mapped));
        }
        for (name, mapped) in others.into_iter().flatten() {
            entries.push((name, self.make_conditional(mapped)?));
        }
        Ok(Box::new(Fields::new(entries, is_closed)))
    }

    /// Merges another declaration into a field.
    pub fn merge_field(&mut self, field: MappedType, other: MappedType, keep_shape: bool) -> Result<MappedType> {
        match field.origin {
            Origin::Conditional => {
                let other = self.make_conditional(other)?;
                let keep_shape = false;
                self.merge(field, other, keep_shape)
            }
            _ => self.merge(field, other, keep_shape),
        }
    }

    /// Turns a type into a field that applies only to some records. The other records must not get its default, and may
    /// have values outside its enum.
    pub fn make_conditional(&mut self, mut mapped: MappedType) -> Result<MappedType> {
        (mapped.origin, mapped.required, mapped.default) = (Origin::Conditional, false, None);
        mapped.allowed.clear();
        if let Some(schema) = mapped.schema.as_ref().filter(|schema| symbols(schema).is_some()) {
            mapped.schema = Some(without_symbols(schema, SchemaType::String).try_build()?);
        }
        self.make_nested_optional(&mut mapped, true)?;
        Ok(mapped)
    }

    /// Makes all nested properties optional, except those that the JSON schema lists as `required`. Otherwise one
    /// missing property would cause the whole conditional field to be dropped.
    fn make_nested_optional(&mut self, mapped: &mut MappedType, optional: bool) -> Result<()> {
        self.work += 1;
        match &mut mapped.kind {
            MappedKind::Struct(fields) => {
                for (_, field) in fields.entries.iter_mut().filter(|(_, field)| field.origin != Origin::Conditional) {
                    self.make_nested_optional(field, !field.required)?;
                }
            }
            MappedKind::Array(inner) | MappedKind::Map(inner) => self.make_nested_optional(inner, false)?,
            MappedKind::OneOf(members) => {
                members.iter_mut().try_for_each(|member| self.make_nested_optional(member, true))?
            }
            MappedKind::Scalar | MappedKind::JsonText(..) | MappedKind::Entries(_) => {}
        }
        mapped.rebuild(optional || mapped.is_optional(), self.options)
    }

    /// Returns the wider of two numeric types, or a string with the symbols of both enums.
    fn merge_scalars(&mut self, own: &Schema, other: &Schema) -> SchemaBuilder {
        match (numeric_rank(own.schema_type()), numeric_rank(other.schema_type()), symbols(own), symbols(other)) {
            (Some(narrow), Some(wide), ..) if narrow < wide => {
                let wide = other.schema_type().clone();
                without_symbols(own, if wide == SchemaType::Float32 { SchemaType::Float64 } else { wide })
            }
            (.., Some(own_symbols), Some(new_symbols)) => {
                self.work += own_symbols.len() + new_symbols.len();
                let parameter = if self.options.generalized_sum_types { GENERAL_ENUM } else { ENUM };
                let is_new = |symbol: &&str| !own.parameters().contains_key(&format!("{parameter}.{symbol}"));
                let new_symbols = new_symbols.into_iter().filter(is_new).zip(own_symbols.len()..);
                new_symbols.fold(SchemaBuilder::like(own), |builder, (symbol, position)| {
                    let value =
                        if self.options.generalized_sum_types { position.to_string() } else { symbol.to_owned() };
                    builder.parameter(format!("{parameter}.{symbol}"), value)
                })
            }
            _ => without_symbols(own, own.schema_type().clone()),
        }
    }
}

/// Returns whether the type is unknown, because the schema has none or was too large to map down to this depth.
fn is_untyped(mapped: &MappedType) -> bool {
    mapped.schema.is_none()
        || matches!(mapped.kind, MappedKind::JsonText(TextReason::Untyped | TextReason::Unmapped, _))
}

/// Whether a single Connect type can hold the values of both `first` and `second`.
fn is_mergeable(first: &MappedType, second: &MappedType) -> bool {
    let (Some(own), Some(other)) = (&first.schema, &second.schema) else { return false };
    match (&first.kind, &second.kind) {
        (MappedKind::Struct(_) | MappedKind::Map(_), MappedKind::Struct(_) | MappedKind::Map(_)) => true,
        (MappedKind::Array(_), MappedKind::Array(_)) | (MappedKind::JsonText(..), MappedKind::JsonText(..)) => true,
        (MappedKind::Entries(_), MappedKind::Entries(_)) => own.schema_type() == other.schema_type(),
        (MappedKind::Scalar, MappedKind::Scalar) => {
            own.schema_type() == other.schema_type()
                || (own.logical().is_none()
                    && numeric_rank(own.schema_type()).and(numeric_rank(other.schema_type())).is_some())
        }
        _ => false,
    }
}

fn without_symbols(schema: &Schema, schema_type: SchemaType) -> SchemaBuilder {
    retyped(schema, schema_type, |name| !name.starts_with(ENUM) && !name.starts_with(GENERAL_ENUM))
}
