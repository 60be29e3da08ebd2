//! Defines [`MappedType`], which holds the Connect schema for a JSON schema and describes how to read its values. It is
//! built once per JSON schema.
//!
//! A branch is a subschema that applies only to some records, such as `then` or an alternative of `oneOf`.

use std::collections::HashMap;
use std::sync::LazyLock;

use connect_api::schema::{self, logical};
use connect_api::{ByteString, Field, Result, Schema, SchemaBuilder, SchemaRef, SchemaType, Value};
use connect_json::Json;

use super::names::*;
use super::options::Options;

/// The Connect mapping of a value, field or element that a JSON schema describes.
#[derive(Debug)]
pub struct MappedType {
    /// The Connect schema. `None` if the JSON schema declares no type, in which case the value is schemaless.
    pub schema: Option<SchemaRef>,
    pub kind: MappedKind,
    /// The values allowed by `enum` or `const`. Empty if they are unrestricted.
    pub allowed: Vec<Json>,
    /// The `default` of the JSON schema.
    pub default: Option<Json>,
    /// The value used for null and for a missing field. `None` if a null or missing value is an error.
    pub if_missing: Option<Value>,
    /// Whether an explicit null stays null, although a missing field gets the default.
    pub keeps_null: bool,
    /// Whether the JSON schema allows null.
    pub nullable: bool,
    /// Whether the JSON schema requires the property.
    pub required: bool,
    /// Where in the JSON schema this field or union member is declared.
    pub origin: Origin,
    /// The schema that records were written with, if its logical type or scale differs from this one.
    pub written_as: Option<SchemaRef>,
}

/// How a JSON value is converted to a Connect value.
#[derive(Debug)]
pub enum MappedKind {
    /// A string, number or other scalar.
    Scalar,
    /// Any value, kept as JSON text. Lists the JSON types that the schema allows, if it names any.
    JsonText(TextReason, Vec<String>),
    Array(Box<MappedType>),
    /// An object that is read as a map.
    Map(Box<MappedType>),
    /// An array of key-value objects that is read as a map.
    Entries(Box<[MappedType; 2]>),
    /// An object that is read as a struct.
    Struct(Box<Fields>),
    /// A union, which is read as a struct with one field per member.
    OneOf(Vec<MappedType>),
}

/// Why a value is kept as JSON text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextReason {
    /// The property has no type, and a Connect field needs one.
    Untyped,
    /// The type occurs inside itself.
    Recursive,
    /// The schema is too large to expand further, or the branch cannot be mapped.
    Unmapped,
}

/// Where a field or a union member is declared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// In a schema that applies to every record.
    Common,
    /// Directly in a branch of the object's own `oneOf` or `anyOf`. Holds the `SchemaNode::id` of the first
    /// declaration.
    Branch(usize),
    /// In any other branch. Where the branch does not apply, a valid record may have a value of a different type. Such
    /// a value is dropped and reported.
    Conditional,
    /// A synthetic union member that combines the others. It is selected only if every other matching member would drop
    /// properties.
    Combined,
}

/// The fields of a struct.
#[derive(Debug)]
pub struct Fields {
    /// The fields in the order of the Connect schema.
    pub entries: Vec<(ByteString, MappedType)>,
    /// Whether the JSON schema forbids other properties.
    pub is_closed: bool,
    positions: HashMap<ByteString, usize>,
    /// The number of fields that must have a value.
    mandatory_count: usize,
}

impl Fields {
    /// Creates the fields from `entries`, whose names must be distinct.
    pub fn new(entries: Vec<(ByteString, MappedType)>, is_closed: bool) -> Fields {
        let positions = entries.iter().enumerate().map(|(position, (name, _))| (name.clone(), position)).collect();
        Fields { entries, is_closed, positions, mandatory_count: 0 }
    }

    /// Appends a field. Its name must not be in use yet.
    pub fn push(&mut self, name: ByteString, mapped: MappedType) {
        self.positions.insert(name.clone(), self.entries.len());
        self.entries.push((name, mapped));
    }

    /// Returns the field names in order.
    pub fn names(&self) -> impl Iterator<Item = &ByteString> {
        self.entries.iter().map(|(name, _)| name)
    }

    /// Returns the position of a field.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.positions.get(name).copied()
    }

    /// Like [`Fields::position`], but faster if the field is at `guess`. Most records list their properties in schema
    /// order.
    pub fn position_near(&self, guess: usize, name: &str) -> Option<usize> {
        match self.entries.get(guess) {
            Some((known, _)) if &**known == name => Some(guess),
            _ => self.position(name),
        }
    }

    /// Returns the number of fields that must have a value.
    pub fn mandatory_count(&self) -> usize {
        self.mandatory_count
    }
}

impl MappedType {
    /// Returns the mapping of an untyped value.
    pub fn untyped() -> MappedType {
        MappedType {
            schema: None,
            kind: MappedKind::Scalar,
            allowed: Vec::new(),
            default: None,
            if_missing: Some(Value::Null),
            keeps_null: false,
            nullable: true,
            required: false,
            origin: Origin::Common,
            written_as: None,
        }
    }

    /// Creates a mapping whose schema has the attributes of `builder`. The nested schemas are taken from `kind`.
    pub fn new(builder: SchemaBuilder, kind: MappedKind, optional: bool, options: &Options) -> Result<MappedType> {
        let mut mapped =
            MappedType { schema: Some(builder.try_build()?), kind, nullable: false, ..MappedType::untyped() };
        mapped.rebuild(optional, options)?;
        Ok(mapped)
    }

    /// Creates a struct with one field per member. Each value sets only one of the fields. `name` is used only with
    /// `generalized.sum.type.support`.
    pub fn union(members: Vec<MappedType>, name: String, optional: bool, options: &Options) -> Result<MappedType> {
        let builder = match options.generalized_sum_types {
            true => SchemaBuilder::new_struct().name(name.clone()).parameter(GENERAL_UNION, name),
            false => SchemaBuilder::new_struct().name(ONE_OF),
        };
        MappedType::new(builder, MappedKind::OneOf(members), optional, options)
    }

    /// Returns the name of the Connect schema.
    pub fn name(&self) -> Option<&str> {
        self.schema.as_ref()?.name()
    }

    /// Whether its Connect schema allows null.
    pub fn is_optional(&self) -> bool {
        self.schema.as_ref().is_none_or(|schema| schema.is_optional())
    }

    /// Updates `schema` and `if_missing` after a change to `kind` or `default`.
    pub fn rebuild(&mut self, optional: bool, options: &Options) -> Result<()> {
        let Some(old) = &self.schema else { return Ok(()) };
        let field = |name: ByteString, mapped: &MappedType| Some(Field { name, schema: mapped.schema.clone()? });
        let schema_type = match &mut self.kind {
            MappedKind::Scalar | MappedKind::JsonText(..) => old.schema_type().clone(),
            MappedKind::Array(items) => SchemaType::Array(items.schema.clone()),
            MappedKind::Map(values) => {
                SchemaType::Map(Some(LazyLock::force(&schema::STRING).clone()), values.schema.clone())
            }
            MappedKind::Entries(entry_types) => {
                SchemaType::Map(entry_types[0].schema.clone(), entry_types[1].schema.clone())
            }
            MappedKind::Struct(fields) => {
                fields.mandatory_count =
                    fields.entries.iter().filter(|(_, mapped)| mapped.if_missing.is_none()).count();
                SchemaType::Struct(
                    fields.entries.iter().filter_map(|(name, mapped)| field(name.clone(), mapped)).collect(),
                )
            }
            MappedKind::OneOf(members) => {
                let prefix = if options.generalized_sum_types { UNION_FIELD_PREFIX } else { ONE_OF_FIELD };
                let mut fields = Vec::with_capacity(members.len());
                for (position, member) in members.iter_mut().enumerate() {
                    // Remove the member's default. It would otherwise appear in every union value that sets a different
                    // member.
                    member.default = None;
                    member.rebuild(true, options)?;
                    fields.extend(field(format!("{prefix}{position}").into(), member));
                }
                SchemaType::Struct(fields)
            }
        };
        let builder = retyped(old, schema_type, |_| true);
        let builder = if optional { builder.optional() } else { builder };
        self.schema = Some(builder.clone().try_build()?);
        self.if_missing = optional.then_some(Value::Null);
        self.keeps_null = false;
        // A struct value refers to its schema, so it cannot be the default of that schema. An invalid default is
        // ignored.
        let default = self.default.as_ref().filter(|_| !matches!(self.kind, MappedKind::Struct(_)));
        if let Some(default) = default.and_then(|json| self.read(json).ok())
            && let Ok(schema) = builder.default_value(default.clone()).try_build()
        {
            self.keeps_null = optional && options.nulls.replacement(&schema).is_none();
            if !optional || options.nulls.outside_data().replacement(&schema).is_some() {
                self.if_missing = Some(default);
            }
            self.schema = Some(schema);
        }
        Ok(())
    }

    /// Sets the schema version to the registry version, unless the schema specifies its own.
    pub fn set_version(&mut self, version: Option<i32>) -> Result<()> {
        let (Some(schema), Some(version)) = (self.schema.clone(), version) else { return Ok(()) };
        if schema.version().is_some() {
            return Ok(());
        }
        let mut builder = SchemaBuilder::like(&schema).version(version);
        if schema.is_optional() {
            builder = builder.optional();
        }
        if let Some(default) = schema.default_value() {
            builder = builder.default_value(default.clone());
        }
        self.schema = Some(builder.try_build()?);
        Ok(())
    }

    /// Prepares to read records written with another version of the schema. The JSON of a date, time or base64 decimal
    /// does not include its unit or scale, so these are taken from the writer's schema.
    pub fn set_writer_type(&mut self, writer: &MappedType) {
        match (&mut self.kind, &writer.kind) {
            (MappedKind::Scalar, MappedKind::Scalar) => {
                let differs = |other: &SchemaRef| self.schema.as_ref().is_some_and(|own| units_differ(own, other));
                self.written_as = writer.schema.clone().filter(differs);
            }
            (MappedKind::Array(own), MappedKind::Array(other)) | (MappedKind::Map(own), MappedKind::Map(other)) => {
                own.set_writer_type(other)
            }
            (MappedKind::Entries(own), MappedKind::Entries(other)) => {
                own.iter_mut().zip(other.iter()).for_each(|(own, other)| own.set_writer_type(other));
            }
            (MappedKind::OneOf(own), MappedKind::OneOf(other)) => {
                // Members may have been reordered.
                for member in own {
                    if let Some(other) = other.iter().find(|other| other.name() == member.name()) {
                        member.set_writer_type(other);
                    }
                }
            }
            (MappedKind::Struct(own), MappedKind::Struct(other)) => {
                for (name, field) in &mut own.entries {
                    if let Some(position) = other.position(name) {
                        field.set_writer_type(&other.entries[position].1);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Whether both schemas have a logical type, and the same JSON would mean different values.
pub fn units_differ(one: &Schema, other: &Schema) -> bool {
    let unit = |schema: &Schema| Some((schema.logical()?, logical::scale_of(schema).ok()));
    unit(one).zip(unit(other)).is_some_and(|(one, other)| one != other)
}

/// Returns a builder for `schema_type` that copies the name, version, doc and selected parameters of `schema`.
pub fn retyped(
    schema: &Schema,
    schema_type: SchemaType,
    should_keep_parameter: impl Fn(&str) -> bool,
) -> SchemaBuilder {
    let mut builder = SchemaBuilder::new(schema_type);
    if let Some(name) = schema.name() {
        builder = builder.name(name);
    }
    if let Some(version) = schema.version() {
        builder = builder.version(version);
    }
    if let Some(doc) = schema.doc() {
        builder = builder.doc(doc);
    }
    let parameters = schema.parameters_in_order().filter(|(name, _)| should_keep_parameter(name));
    parameters.fold(builder, |builder, (name, value)| builder.parameter(name, value))
}
