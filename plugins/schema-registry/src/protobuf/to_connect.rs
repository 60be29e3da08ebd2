//! Converts a Protobuf message to a Connect schema, and builds the matching [`Decoder`].
//!
//! Names, parameters and the representation of oneofs, enums and maps match Confluent's converter. All fields are
//! optional, unless the settings make the schema mark nullable fields explicitly.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use connect_api::schema::logical;
use connect_api::{ByteString, Bytes, ConnectError, Result, SchemaBuilder, SchemaRef, SchemaType, Struct, Value};

use super::options::Options;
use super::parse::{self, Label};
use super::read::{self, Cardinality, DecodeState, Decoder, Symbols};
use super::types::{self, Kind, MAX_DEPTH, MAX_FIELDS, Scalar, Types};
use super::{cycles, names, wire::WireValue};

/// The maximum number of fields produced by expanding mutually recursive messages inside each other. The number of
/// paths through such messages grows factorially.
const MAX_RECURSIVE_FIELDS: usize = 5_000;
/// The maximum number of enum symbols in a schema. Each field of an enum type has its own copy of the symbols, as
/// schema parameters.
const MAX_SYMBOLS: usize = 2_000_000;

/// Decodes whole records into Connect data.
#[derive(Debug)]
pub struct RecordDecoder {
    pub schema: SchemaRef,
    pub root: Decoder,
}

/// Builds the Connect schema and the decoder for the message at index `message`. `version` is the registry version.
///
/// A message that is nested inside a message of the same type becomes JSON text. If the resulting schema is too large,
/// mutually recursive messages become JSON text wherever they occur inside one another.
pub fn record_decoder(
    types: &Arc<Types>,
    message: usize,
    version: Option<i32>,
    options: &Options,
) -> Result<RecordDecoder> {
    let groups = &cycles::groups(&types.messages);
    let map_expanding_groups = |expands_groups: bool| {
        let enclosing = Vec::new();
        let mut mapper = SchemaMapper {
            types,
            options,
            groups,
            expands_groups,
            enclosing,
            field_count: 0,
            recursive_field_count: 0,
            symbol_count: 0,
        };
        mapper.message(message, None, options.unwrap_top_level_wrappers)
    };
    let (builder, decoder) = map_expanding_groups(true).or_else(|_| map_expanding_groups(false))?;
    let builder = match (&decoder, version) {
        (Decoder::Struct(_) | Decoder::Wrapped(_), Some(version)) => builder.version(version),
        _ => builder,
    };
    Ok(RecordDecoder { schema: builder.try_build()?, root: decoder })
}

struct SchemaMapper<'a> {
    types: &'a Arc<Types>,
    options: &'a Options,
    /// For each message, its group of mutually recursive messages, if any. See [`cycles::groups`].
    groups: &'a [Option<usize>],
    /// Whether a message is expanded to a struct when it occurs inside another message of its group.
    expands_groups: bool,
    /// The messages that enclose the current one.
    enclosing: Vec<usize>,
    field_count: usize,
    recursive_field_count: usize,
    symbol_count: usize,
}

impl SchemaMapper<'_> {
    /// Maps the message at `position` in [`Types::messages`]. Some messages correspond to a Connect logical or
    /// primitive type. `field` is the field that has this message type.
    fn message(
        &mut self,
        position: usize,
        field: Option<&types::Field>,
        unwraps_wrappers: bool,
    ) -> Result<(SchemaBuilder, Decoder)> {
        let types = self.types;
        let message = &types.messages[position];
        Ok(match message.name.as_str() {
            names::TIMESTAMP => (logical::timestamp(), Decoder::Timestamp),
            names::DATE => (logical::date(), Decoder::Date),
            names::TIME => (logical::time(), Decoder::Time),
            names::DECIMAL => {
                let param = |name| field.and_then(|field| field.param(name));
                let decimal = logical::decimal(param(names::SCALE).and_then(|scale| scale.parse().ok()).unwrap_or(0));
                let precision = param(names::PRECISION);
                let decimal = precision
                    .into_iter()
                    .fold(decimal, |decimal, precision| decimal.parameter(names::DECIMAL_PRECISION, precision));
                (decimal, Decoder::Decimal)
            }
            name if unwraps_wrappers && names::is_wrapper(name) => {
                let value = message.fields.first();
                let Some(Kind::Scalar(kind)) = value.map(|value| value.kind) else {
                    return Err(ConnectError::data(format!("the message {name} has no value")));
                };
                // A top-level wrapper has no enclosing field, so the parameter is taken from its value field.
                let connect_type = field.or(value).and_then(|field| field.param(names::CONNECT_TYPE));
                let (builder, decoder) = scalar(kind, connect_type);
                (builder, Decoder::Wrapped(Box::new(decoder)))
            }
            name if names::is_json(name) || self.stops_expansion(position)? => {
                let builder = SchemaBuilder::new(SchemaType::String).name(names::JSON_SCHEMA_NAME);
                (builder, Decoder::Json(types.clone(), position))
            }
            name => {
                let (builder, fields) = self.fields(position)?;
                (builder.name(self.name(name)), Decoder::Struct(fields))
            }
        })
    }

    /// Returns whether the recursive message at `index` must become JSON text instead of being expanded to a struct.
    fn stops_expansion(&mut self, index: usize) -> Result<bool> {
        let group = self.groups[index];
        if group.is_none() || self.enclosing.last().is_none_or(|parent| self.groups[*parent] != group) {
            return Ok(false);
        }
        if !self.expands_groups || self.enclosing.contains(&index) {
            return Ok(true);
        }
        self.recursive_field_count += self.types.messages[index].fields.len();
        match self.recursive_field_count <= MAX_RECURSIVE_FIELDS {
            true => Ok(false),
            false => Err(ConnectError::data("the recursive messages of the schema are too large to expand")),
        }
    }

    /// Maps the fields of a message to a struct. The fields for oneofs come first.
    fn fields(&mut self, position: usize) -> Result<(SchemaBuilder, read::MessageDecoder)> {
        let types = self.types;
        let message = &types.messages[position];
        if self.enclosing.len() >= MAX_DEPTH {
            return Err(ConnectError::data(format!(
                "the schema has messages nested more than {MAX_DEPTH} levels deep"
            )));
        }
        self.enclosing.push(position);
        let flatten = self.options.flatten_oneofs;
        let mut builder = SchemaBuilder::new_struct();
        let mut message_decoder = read::MessageDecoder::default();
        let members = oneof_members(message);
        for (index, oneof) in message.oneofs.iter().enumerate().filter(|_| !flatten) {
            let schema =
                self.union(message, oneof, &members[index], message_decoder.absent.len(), &mut message_decoder.fields)?;
            let name = if self.options.union_indexes { format!("{oneof}_{index}") } else { oneof.clone() };
            builder = builder.field(name, schema);
            message_decoder.absent.push(Value::Null);
        }
        let direct_fields = message.fields.iter().filter(|field| flatten || field.oneof.is_none());
        let mut direct_fields: Vec<&types::Field> = direct_fields.collect();
        // Oneof members come first even when they are flattened into the struct.
        direct_fields.sort_by_key(|field| field.oneof.unwrap_or(usize::MAX));
        for field in direct_fields {
            let (schema, cardinality, absent) = self.field(message, field)?;
            builder = builder.field(field.name.clone(), schema);
            message_decoder.fields.push(read::FieldDecoder {
                number: field.number,
                index: message_decoder.absent.len(),
                member: None,
                cardinality,
            });
            message_decoder.absent.push(absent);
        }
        message_decoder.fields.sort_by_key(|field| field.number);
        self.enclosing.pop();
        Ok((builder, message_decoder))
    }

    /// Maps a oneof to a struct with one field per member. Each value sets only one of the fields. The decoders of the
    /// members are added to `fields`.
    fn union(
        &mut self,
        message: &types::Message,
        name: &str,
        members: &[&types::Field],
        index_in_parent: usize,
        fields: &mut Vec<read::FieldDecoder>,
    ) -> Result<SchemaRef> {
        let builder = SchemaBuilder::new_struct().optional();
        let mut builder = match (self.options.generalized_sum_types, self.options.enhanced_schema_support) {
            (true, _) => builder.name(name).parameter(names::GENERAL_UNION, name),
            (false, true) => builder.name(format!("{}{}.{name}", names::UNION, message.name)),
            (false, false) => builder.name(format!("{}{name}", names::UNION)),
        };
        for (member, field) in members.iter().enumerate() {
            let (schema, cardinality, _) = self.field(message, field)?;
            builder = builder.field(field.name.clone(), schema);
            fields.push(read::FieldDecoder {
                number: field.number,
                index: index_in_parent,
                member: Some(member),
                cardinality,
            });
        }
        builder.try_build()
    }

    /// Returns the schema of a field, its decoder, and its value when it is absent.
    fn field(&mut self, message: &types::Message, field: &types::Field) -> Result<(SchemaRef, Cardinality, Value)> {
        self.field_count += 1;
        if self.field_count > MAX_FIELDS {
            return Err(ConnectError::data(format!("the schema has more than {MAX_FIELDS} fields")));
        }
        let (builder, cardinality) = self.cardinality(field)?;
        self.with_presence(message, field, builder, cardinality)
    }

    /// Maps the type of a field, taking its label into account.
    fn cardinality(&mut self, field: &types::Field) -> Result<(SchemaBuilder, Cardinality)> {
        let is_repeated = field.label == Label::Repeated;
        if let Kind::Message(position) = field.kind
            && is_repeated
            && self.types.messages[position].is_map_entry()
            && !self.enclosing.contains(&position)
        {
            return self.map(position);
        }
        let (builder, decoder) = self.value_type(field)?;
        if !is_repeated {
            return Ok((builder, Cardinality::Single(decoder)));
        }
        Ok((SchemaBuilder::array(builder.optional().try_build()?), Cardinality::Repeated(decoder)))
    }

    /// Determines whether a field is optional, and its value when it is absent. This is separate from the recursive
    /// [`Self::cardinality`] to keep the stack frames of the recursion small.
    fn with_presence(
        &self,
        message: &types::Message,
        field: &types::Field,
        builder: SchemaBuilder,
        cardinality: Cardinality,
    ) -> Result<(SchemaRef, Cardinality, Value)> {
        let is_explicitly_optional =
            field.label == Label::Optional && (message.is_proto3 || self.options.optional_for_proto2);
        let tracks_presence = match &cardinality {
            Cardinality::Single(decoder) => decoder.zero().is_none() || field.oneof.is_some() || is_explicitly_optional,
            _ => false,
        };
        let mut builder = builder.parameter(names::TAG, field.number.to_string());
        if field.oneof.is_some() && matches!(cardinality, Cardinality::Single(Decoder::Wrapped(_))) {
            builder = builder.parameter(names::WRAPPER, "true");
        }
        // Confluent's converter makes enums, arrays and maps optional regardless of the settings.
        let may_be_null = tracks_presence
            || !self.options.marks_nullables()
            || (self.options.optional_for_nullables && field.label == Label::Optional)
            || !matches!(cardinality, Cardinality::Single(_))
            || matches!(field.kind, Kind::Enum(_));
        let schema = if may_be_null { builder.optional() } else { builder }.try_build()?;
        let fills_defaults = self.options.structs_for_nulls && field.oneof.is_none();
        let absent: Value = match &cardinality {
            Cardinality::Repeated(_) => Vec::<Value>::new().into(),
            Cardinality::Map(..) => Vec::<(Value, Value)>::new().into(),
            Cardinality::Single(Decoder::Struct(message)) if fills_defaults => {
                Value::Struct(Arc::new(Struct::from_values(schema.clone(), message.absent.clone())?))
            }
            // These fields are null when absent, because an empty message is not a valid date or decimal.
            Cardinality::Single(Decoder::Date | Decoder::Decimal | Decoder::Json(..)) => Value::Null,
            Cardinality::Single(_) if tracks_presence && !fills_defaults => Value::Null,
            Cardinality::Single(decoder) => absent_value(decoder, &schema, field.default.as_deref())?,
        };
        Ok((schema, cardinality, absent))
    }

    /// Maps a map entry message to a Connect map, whose name is derived from the name of the message.
    fn map(&mut self, position: usize) -> Result<(SchemaBuilder, Cardinality)> {
        let (entry, fields) = self.fields(position)?;
        let entry = entry.try_build()?;
        let [key, value] = entry.fields() else {
            return Err(ConnectError::fatal("a map entry does not have exactly two fields"));
        };
        let map = SchemaBuilder::map(key.schema.clone(), value.schema.clone());
        let (scope, name) = names::split(&self.types.messages[position].name);
        let name = names::map_name(name);
        let name = if self.options.enhanced_schema_support { types::qualified_name(scope, &name) } else { name };
        let map = if name.is_empty() { map } else { map.name(name) };
        Ok((map, Cardinality::Map(entry, fields)))
    }

    /// Maps the type of a field, ignoring its label.
    fn value_type(&mut self, field: &types::Field) -> Result<(SchemaBuilder, Decoder)> {
        match field.kind {
            Kind::Scalar(kind) => Ok(scalar(kind, field.param(names::CONNECT_TYPE))),
            Kind::Enum(position) => self.enumeration(position, field.default.as_deref()),
            Kind::Message(position) => self.message(position, Some(field), self.options.wrapper_for_nullables),
        }
    }

    /// Maps an enum to a string or integer schema that lists the symbols in its parameters.
    fn enumeration(&mut self, index: usize, default: Option<&[u8]>) -> Result<(SchemaBuilder, Decoder)> {
        let enumeration = &self.types.enums[index];
        self.symbol_count += enumeration.symbols.len();
        if self.symbol_count > MAX_SYMBOLS {
            return Err(ConnectError::data(format!(
                "the enum fields of the schema have more than {MAX_SYMBOLS} symbols"
            )));
        }
        let as_numbers = self.options.integers_for_enums;
        let declared_default = enumeration.symbols.iter().find(|(symbol, _)| default == Some(str::as_bytes(symbol)));
        let default_number = declared_default.or(enumeration.symbols.first()).map_or(0, |(_, number)| *number);
        let parameter = if self.options.generalized_sum_types { names::GENERAL_ENUM } else { names::ENUM };
        let name = names::split(&enumeration.name).1.to_owned();
        let mut builder = SchemaBuilder::new(if as_numbers { SchemaType::Int32 } else { SchemaType::String })
            .name(self.name(&enumeration.name))
            .parameter(parameter, name.clone());
        let mut by_number: HashMap<i32, ByteString> = HashMap::new();
        for (symbol, number) in &enumeration.symbols {
            if let Entry::Vacant(entry) = by_number.entry(*number) {
                entry.insert(symbol.clone());
                builder = builder.parameter(format!("{parameter}.{symbol}"), number.to_string());
            }
        }
        let is_closed = !enumeration.is_proto3;
        Ok((builder, Decoder::Enum(Symbols { name, by_number, default_number, is_closed, as_numbers })))
    }

    fn name(&self, full: &str) -> String {
        let name = if self.options.enhanced_schema_support { full } else { names::split(full).1 };
        name.to_owned()
    }
}

/// Returns the members of each oneof of a message.
fn oneof_members(message: &types::Message) -> Vec<Vec<&types::Field>> {
    let mut members = vec![Vec::new(); message.oneofs.len()];
    for field in &message.fields {
        if let Some(oneof) = field.oneof {
            members[oneof].push(field);
        }
    }
    members
}

/// Maps a scalar type. `connect_type` selects among the Connect types that share this Protobuf type.
fn scalar(scalar: Scalar, connect_type: Option<&str>) -> (SchemaBuilder, Decoder) {
    let (schema_type, decoder) = match (scalar, connect_type) {
        (Scalar::Int32 | Scalar::Sint32 | Scalar::Sfixed32, Some("int8")) => (SchemaType::Int8, Decoder::Int8(scalar)),
        (Scalar::Int32 | Scalar::Sint32 | Scalar::Sfixed32, Some("int16")) => {
            (SchemaType::Int16, Decoder::Int16(scalar))
        }
        (Scalar::Int32 | Scalar::Sint32 | Scalar::Sfixed32, _) => (SchemaType::Int32, Decoder::Scalar(scalar)),
        (Scalar::Double, _) => (SchemaType::Float64, Decoder::Scalar(scalar)),
        (Scalar::Float, _) => (SchemaType::Float32, Decoder::Scalar(scalar)),
        (Scalar::Bool, _) => (SchemaType::Boolean, Decoder::Scalar(scalar)),
        (Scalar::String, _) => (SchemaType::String, Decoder::Scalar(scalar)),
        (Scalar::Bytes, _) => (SchemaType::Bytes, Decoder::Scalar(scalar)),
        _ => (SchemaType::Int64, Decoder::Scalar(scalar)),
    };
    let builder = SchemaBuilder::new(schema_type);
    // The parameter preserves the Protobuf type when the data is written again.
    let is_default_type = !scalar.is_integer() || matches!(scalar, Scalar::Int32 | Scalar::Int64);
    (if is_default_type { builder } else { builder.parameter(names::TYPE, scalar.name()) }, decoder)
}

/// Returns the value of an absent field without presence tracking: the declared proto2 default, or else zero.
fn absent_value(decoder: &Decoder, schema: &SchemaRef, declared: Option<&[u8]>) -> Result<Value> {
    let zero = decoder.zero().unwrap_or(WireValue::Bytes(Bytes::new()));
    let zero = decoder.value(schema, zero, &mut DecodeState::default())?.unwrap_or_default();
    let Some(declared) = declared else { return Ok(zero) };
    let text = String::from_utf8_lossy(declared);
    let integer = parse::integer(&text);
    let parsed = match zero {
        Value::Int8(_) => integer.map(|number| Value::Int8(number as i8)),
        Value::Int16(_) => integer.map(|number| Value::Int16(number as i16)),
        Value::Int32(_) => integer.map(|number| Value::Int32(number as i32)),
        Value::Int64(_) => integer.map(|number| Value::Int64(number as i64)),
        Value::Float32(_) => text.parse().ok().map(Value::Float32),
        Value::Float64(_) => text.parse().ok().map(Value::Float64),
        Value::Boolean(_) => Some(Value::Boolean(text == "true")),
        Value::String(_) => Some(Value::text(text.into_owned())),
        Value::Bytes(_) => Some(Value::Bytes(declared.to_vec().into())),
        _ => None,
    };
    // For an enum, `zero` already has the number of the default symbol.
    Ok(parsed.unwrap_or(zero))
}
