//! Converts an Avro schema to a Connect schema, and builds the matching [`Decoder`].
//!
//! Names, parameters and the representation of unions and enums match Confluent's converter.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};

use connect_api::schema::{self, logical};
use connect_api::{ByteString, ConnectError, Result, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType};
use connect_json::{Json, Object};

use super::defaults;
use super::from_connect::MAX_TYPES;
use super::input::Input;
use super::logical_type::LogicalType;
use super::names::{self, *};
use super::options::Options;
use super::read::{Branch, Decoder};
use super::schema::{AvroType, Document, Kind, MAX_DEPTH, Symbols};

/// The maximum number of types that the full expansion of a recursive schema may yield. Above this limit, the mapping
/// starts over and expands each recursive record only once.
const MAX_RECURSIVE_TYPES: usize = 10_000;
/// The maximum number of enum symbols in the parameters of one Connect schema.
const MAX_SYMBOLS: usize = 1_000_000;

/// Decodes whole records into Connect data.
#[derive(Debug)]
pub struct RecordDecoder {
    /// The Connect schema of the records, or `None` for schemaless data.
    pub schema: Option<SchemaRef>,
    pub root: Decoder,
}

impl RecordDecoder {
    /// Decodes the payload that follows the schema id.
    pub fn decode(&self, input: &mut Input) -> Result<SchemaAndValue> {
        let value = self.root.decode_record(self.schema.as_ref(), input)?;
        Ok(SchemaAndValue { schema: self.schema.clone(), value })
    }
}

/// Builds the Connect schema and the decoder for an Avro schema. `version` is the registry version, which is used if
/// the schema does not specify a version.
pub fn record_decoder(document: &Arc<Document>, version: Option<i32>, options: &Options) -> Result<RecordDecoder> {
    let root = &document.root;
    if matches!(root.kind, Kind::Schemaless) {
        return Ok(RecordDecoder { schema: None, root: Decoder::Schemaless });
    }
    let context = TypeContext { version, ..TypeContext::default() };
    let expands_once = false;
    let mut mapper = SchemaMapper::new(document, options, expands_once);
    let mut mapped = mapper.map_type(root, context);
    // Mutually recursive types can be nested in exponentially many ways.
    if root.has_recursion && mapper.type_count > MAX_RECURSIVE_TYPES {
        let expands_once = true;
        mapped = SchemaMapper::new(document, options, expands_once).map_type(root, context);
    }
    let (schema, decoder) = mapped?;
    Ok(RecordDecoder { schema: Some(schema), root: decoder })
}

/// The attributes that a type gets from the position where it is used.
#[derive(Clone, Copy, Default)]
struct TypeContext<'a> {
    /// Whether the value may be null.
    optional: bool,
    /// The field's default.
    default: Option<&'a Json>,
    /// The registry version, set only for the top-level type.
    version: Option<i32>,
    /// The field's parameters.
    parameters: Option<&'a Object>,
    /// The field's documentation.
    doc: Option<&'a str>,
}

/// A schema under construction, with the name and version implied by its logical type, if any.
struct PartialSchema {
    builder: SchemaBuilder,
    name: Option<&'static str>,
    version: Option<i32>,
}

impl From<SchemaBuilder> for PartialSchema {
    fn from(builder: SchemaBuilder) -> Self {
        PartialSchema { builder, name: None, version: None }
    }
}

impl PartialSchema {
    fn logical(builder: SchemaBuilder, name: &'static str) -> Self {
        // All Connect logical schemas have version 1.
        PartialSchema { builder, name: Some(name), version: Some(1) }
    }
}

/// Cache key of an enum schema: the enum, whether it is optional, and the field's default and documentation.
type EnumCacheKey = (*const AvroType, bool, Option<Option<String>>, Option<String>);

struct SchemaMapper<'a> {
    document: &'a Arc<Document>,
    options: &'a Options,
    type_count: usize,
    union_count: usize,
    symbol_count: usize,
    depth: usize,
    /// The recursive records that become JSON text when they occur again. These are the records that enclose the
    /// current type or, with `expands_once`, all records seen so far.
    expanded: HashSet<*const AvroType>,
    expands_once: bool,
    /// A cache that lets fields of the same enum type share one Connect schema. Such a schema can be large, because it
    /// has a parameter for each symbol.
    enums: HashMap<EnumCacheKey, SchemaRef>,
}

impl<'a> SchemaMapper<'a> {
    fn new(document: &'a Arc<Document>, options: &'a Options, expands_once: bool) -> Self {
        let (expanded, enums) = (HashSet::new(), HashMap::new());
        SchemaMapper {
            document,
            options,
            type_count: 0,
            union_count: 0,
            symbol_count: 0,
            depth: 0,
            expanded,
            expands_once,
            enums,
        }
    }

    fn map_type(&mut self, avro: &Arc<AvroType>, context: TypeContext<'_>) -> Result<(SchemaRef, Decoder)> {
        self.type_count += 1;
        let may_retry = self.document.root.has_recursion && !self.expands_once;
        if self.type_count > if may_retry { MAX_RECURSIVE_TYPES } else { MAX_TYPES } {
            return Err(ConnectError::data(format!("the Avro schema has more than {MAX_TYPES} types")));
        }
        let avro = self.document.resolve(avro);
        if self.is_json_text(avro) {
            let json = SchemaBuilder::new(SchemaType::String).name(JSON).version(1);
            let json = if context.optional { json.optional() } else { json };
            return Ok((json.try_build()?, Decoder::Json(self.document.clone(), avro.clone())));
        }
        match &avro.kind {
            Kind::Enum(symbols, _) if context.parameters.is_none() => self.shared_enum(avro, symbols, context),
            _ => self.with_enclosing_type(avro, |mapper| mapper.expand(avro, context)),
        }
    }

    /// Whether a type is represented as JSON text at the current position.
    fn is_json_text(&self, avro: &Arc<AvroType>) -> bool {
        let is_too_deep = self.depth + avro.height > MAX_DEPTH;
        is_recursive_record(avro) && (is_too_deep || self.expanded.contains(&Arc::as_ptr(avro)))
    }

    /// Runs `map` with `avro` as the enclosing type.
    fn with_enclosing_type<T>(&mut self, avro: &Arc<AvroType>, map: impl FnOnce(&mut Self) -> T) -> T {
        let levels = usize::from(!matches!(avro.kind, Kind::Union(_)));
        let is_tracked = is_recursive_record(avro) && self.expanded.insert(Arc::as_ptr(avro));
        self.depth += levels;
        let mapped = map(self);
        self.depth -= levels;
        if is_tracked && !self.expands_once {
            self.expanded.remove(&Arc::as_ptr(avro));
        }
        mapped
    }

    fn shared_enum(
        &mut self,
        avro: &AvroType,
        symbols: &Arc<Symbols>,
        context: TypeContext<'_>,
    ) -> Result<(SchemaRef, Decoder)> {
        let default = context.default.map(|json| json.as_str().map(str::to_owned));
        let doc = context.doc.filter(|_| self.options.field_docs).map(str::to_owned);
        let key = (std::ptr::from_ref(avro), context.optional, default, doc);
        if let Some(schema) = self.enums.get(&key) {
            return Ok((schema.clone(), Decoder::Enum(symbols.clone())));
        }
        let (schema, decoder) = self.expand(avro, context)?;
        self.enums.insert(key, schema.clone());
        Ok((schema, decoder))
    }

    fn expand(&mut self, avro: &AvroType, context: TypeContext<'_>) -> Result<(SchemaRef, Decoder)> {
        let plain = |schema_type, decoder| Ok((PartialSchema::from(SchemaBuilder::new(schema_type)), decoder));
        // As in Java, a union branch inherits neither the field's default nor the schema version.
        let branch_context = TypeContext { parameters: context.parameters, doc: context.doc, ..TypeContext::default() };
        let (partial, decoder) = match &avro.kind {
            Kind::Null => {
                // Connect has no null type.
                Ok((SchemaBuilder::new(SchemaType::String).optional().into(), Decoder::Null))
            }
            Kind::Reference => Err(ConnectError::data(format!("undefined type {}", avro.label()))),
            Kind::Schemaless => Err(ConnectError::data(
                "the Avro schema has schemaless data in a field or union, which Connect cannot represent",
            )),
            Kind::Boolean => plain(SchemaType::Boolean, Decoder::Boolean),
            Kind::Float => plain(SchemaType::Float32, Decoder::Float32),
            Kind::Double => plain(SchemaType::Float64, Decoder::Float64),
            Kind::String => plain(SchemaType::String, Decoder::String),
            Kind::Int => map_int(avro),
            Kind::Long if is_logical(avro, "timestamp-millis", logical::TIMESTAMP) => {
                Ok((PartialSchema::logical(logical::timestamp(), logical::TIMESTAMP), Decoder::Timestamp))
            }
            Kind::Long => plain(SchemaType::Int64, Decoder::Int64),
            Kind::Bytes => map_bytes(avro, None),
            Kind::Fixed(size) => map_bytes(avro, Some(*size)),
            Kind::Enum(symbols, default) => self.enumeration(avro, symbols, default.as_ref()),
            Kind::Array(items) => self.array(items),
            Kind::Map(values) => {
                let (values, decoder) = self.map_element(values)?;
                let map = SchemaBuilder::map(LazyLock::force(&schema::STRING).clone(), values);
                Ok((map.into(), Decoder::Map(Box::new(decoder))))
            }
            Kind::Record(_) => self.record(avro),
            Kind::Union(types) => match types.as_slice() {
                [only] if self.options.flatten_singleton_unions => {
                    let (schema, decoder) = self.map_type(only, branch_context)?;
                    return Ok((schema, Decoder::Union(vec![Branch::Direct(decoder)])));
                }
                [null, other] | [other, null] if null.is_null() => {
                    let (schema, decoder) = self.map_type(other, TypeContext { optional: true, ..branch_context })?;
                    let value_branch = Branch::Direct(decoder);
                    let branches = if types[0].is_null() {
                        vec![Branch::Null, value_branch]
                    } else {
                        vec![value_branch, Branch::Null]
                    };
                    return Ok((schema, Decoder::Union(branches)));
                }
                types => self.union(types),
            },
        }?;
        Ok((self.finish(partial, avro, context)?, decoder))
    }

    /// Maps array elements or map values, which may be schemaless.
    fn map_element(&mut self, avro: &Arc<AvroType>) -> Result<(Option<SchemaRef>, Decoder)> {
        if matches!(avro.kind, Kind::Schemaless) {
            return Ok((None, Decoder::Schemaless));
        }
        self.map_type(avro, TypeContext::default()).map(|(schema, decoder)| (Some(schema), decoder))
    }

    fn array(&mut self, items: &Arc<AvroType>) -> Result<(PartialSchema, Decoder)> {
        let items = self.document.resolve(items);
        let Some((key, value, key_first)) = items.map_entry().filter(|_| !self.is_json_text(items)) else {
            let (schema, decoder) = self.map_element(items)?;
            return Ok((SchemaBuilder::array(schema).into(), Decoder::Array(Box::new(decoder))));
        };
        let ((keys, key_decoder), (values, value_decoder)) = self.with_enclosing_type(items, |mapper| {
            Ok::<_, ConnectError>((mapper.map_element(&key.schema)?, mapper.map_element(&value.schema)?))
        })?;
        Ok((
            SchemaBuilder::map(keys, values).into(),
            Decoder::Entries(Box::new([key_decoder, value_decoder]), key_first),
        ))
    }

    fn record(&mut self, avro: &AvroType) -> Result<(PartialSchema, Decoder)> {
        let Kind::Record(fields) = &avro.kind else { return Err(ConnectError::data("a record has no fields")) };
        let mut builder = SchemaBuilder::new_struct();
        let docs_as_parameters = self.options.connect_metadata && !self.options.field_docs;
        if let Some(doc) = avro.doc.as_ref().filter(|_| docs_as_parameters) {
            builder = builder.parameter(RECORD_DOC, &**doc);
        }
        let mut decoders = Vec::with_capacity(fields.len());
        for field in fields {
            if let Some(doc) = field.doc.as_ref().filter(|_| docs_as_parameters) {
                builder = builder.parameter(format!("{FIELD_DOC}{}", field.name), &**doc);
            }
            let parameters = field.props.get(CONNECT_PARAMETERS).and_then(Json::as_object);
            let doc = field.doc.as_deref();
            let context = TypeContext { default: field.default.as_ref(), parameters, doc, ..TypeContext::default() };
            let (schema, decoder) = self
                .map_type(&field.schema, context)
                .map_err(|error| ConnectError::data(format!("field '{}': {error}", field.name)))?;
            builder = builder.field(field.name.clone(), schema);
            decoders.push(decoder);
        }
        Ok((builder.into(), Decoder::Struct(decoders)))
    }

    /// Maps an enum to a string schema that lists the symbols in its parameters.
    fn enumeration(
        &mut self,
        avro: &AvroType,
        symbols: &Arc<Symbols>,
        default: Option<&ByteString>,
    ) -> Result<(PartialSchema, Decoder)> {
        self.symbol_count += symbols.list.len();
        if self.symbol_count > MAX_SYMBOLS {
            return Err(ConnectError::data(format!(
                "the enums of the Avro schema have more than {MAX_SYMBOLS} symbols"
            )));
        }
        let full_name = avro.name.as_deref().unwrap_or_default();
        let (_, simple_name) = names::split(full_name);
        let mut builder = SchemaBuilder::new(SchemaType::String);
        if self.options.connect_metadata {
            let field_docs = self.options.field_docs;
            if let Some(doc) = &avro.doc {
                let name = if field_docs { TYPE_ENUM_DOC.to_owned() } else { format!("{ENUM_DOC}{simple_name}") };
                builder = builder.parameter(name, &**doc);
            }
            if let Some(default) = default.filter(|_| !field_docs) {
                builder = builder.parameter(format!("{ENUM_DEFAULT}{simple_name}"), &**default);
            }
        }
        let parameter = if self.options.generalized_sum_types { GENERAL_ENUM } else { ENUM };
        builder = builder.parameter(parameter, full_name);
        for (position, symbol) in symbols.list.iter().enumerate() {
            let value = if self.options.generalized_sum_types { position.to_string() } else { symbol.to_string() };
            builder = builder.parameter(format!("{parameter}.{symbol}"), value);
        }
        Ok((builder.into(), Decoder::Enum(symbols.clone())))
    }

    /// Maps a union of several types to a struct with one field per branch. Each value sets only one of the fields.
    fn union(&mut self, types: &[Arc<AvroType>]) -> Result<(PartialSchema, Decoder)> {
        let mut builder = SchemaBuilder::new_struct();
        if self.options.generalized_sum_types {
            let name = format!("{UNION_PREFIX}{}", self.union_count);
            self.union_count += 1;
            builder = builder.name(name.clone()).parameter(GENERAL_UNION, name);
        } else {
            builder = builder.name(UNION);
        }
        let mut branches = Vec::with_capacity(types.len());
        let mut members = HashSet::new();
        for (position, avro) in types.iter().enumerate() {
            if avro.is_null() {
                builder = builder.optional();
                branches.push(Branch::Null);
                continue;
            }
            let name = self.member_name(avro, position);
            if !members.insert(name.clone()) {
                return Err(ConnectError::data(format!(
                    "a union has two types named {name}; set enhanced.avro.schema.support=true to use their full names"
                ))
                .with_setting("enhanced.avro.schema.support"));
            }
            let (schema, decoder) = self.map_type(avro, TypeContext { optional: true, ..TypeContext::default() })?;
            builder = builder.field(name, schema);
            branches.push(Branch::Field(members.len() - 1, decoder));
        }
        Ok((builder.into(), Decoder::Union(branches)))
    }

    /// Returns the struct field name for a union branch.
    fn member_name(&self, avro: &AvroType, position: usize) -> String {
        if self.options.generalized_sum_types {
            return format!("{UNION_FIELD_PREFIX}{position}");
        }
        let name = if self.options.enhanced_schema_support { avro.label() } else { names::split(avro.label()).1 };
        name.to_owned()
    }

    /// Completes a schema with the Avro type's properties and the attributes from its [`TypeContext`].
    fn finish(&self, partial: PartialSchema, avro: &AvroType, context: TypeContext<'_>) -> Result<SchemaRef> {
        let PartialSchema { mut builder, name: logical_name, version: logical_version } = partial;
        let Options { connect_metadata, field_docs, .. } = *self.options;
        let type_doc = avro.doc.as_deref().filter(|_| field_docs);
        let connect_doc = avro.string_prop(CONNECT_DOC).filter(|_| connect_metadata || field_docs);
        if let Some(doc) = context.doc.filter(|_| field_docs).or(type_doc).or(connect_doc) {
            builder = builder.doc(doc);
        }
        if let Some(doc) = type_doc.filter(|_| connect_metadata) {
            builder = builder.parameter(TYPE_DOC, doc);
        }
        if let Some(version) = version(avro, logical_version)?.or(context.version.filter(|_| logical_version.is_none()))
        {
            builder = builder.version(version);
        }
        let type_parameters = avro.props.get(CONNECT_PARAMETERS).and_then(Json::as_object);
        for (name, value) in [type_parameters, context.parameters]
            .into_iter()
            .flatten()
            .flat_map(Object::iter)
            .filter(|_| connect_metadata)
        {
            let value = value
                .as_str()
                .ok_or_else(|| ConnectError::data(format!("parameter '{name}' of the Avro schema is not a string")))?;
            builder = builder.parameter(&**name, value);
        }
        for (name, value) in avro.props.iter().filter(|(name, _)| name.starts_with("avro")) {
            let text = match value {
                Json::String(text) => text.to_string(),
                other => String::from_utf8_lossy(&other.to_bytes().unwrap_or_default()).into_owned(),
            };
            builder = builder.parameter(&**name, text);
        }
        let connect_default = avro.props.get(CONNECT_DEFAULT);
        if context.default.is_some() && connect_default.is_none() && connect_metadata && !field_docs {
            builder = builder.parameter(FIELD_DEFAULT, "true");
        }
        if let Some(name) = name(avro, logical_name)? {
            builder = builder.name(name);
        }
        if context.optional {
            builder = builder.optional();
        }
        let schema = builder.clone().try_build()?;
        let default = context.default.or(connect_default).and_then(|json| defaults::from_json(&schema, json));
        // As in Java, an invalid default is ignored. The default of a struct is also ignored: a struct value holds a
        // reference to its schema, so the value cannot be part of that same schema.
        Ok(default.and_then(|default| builder.default_value(default).try_build().ok()).unwrap_or(schema))
    }
}

fn is_recursive_record(avro: &AvroType) -> bool {
    avro.has_recursion && matches!(avro.kind, Kind::Record(_))
}

/// Whether a type has this logical type. A type without `logicalType` is matched by its Connect name, because old
/// versions of Confluent's converter wrote only that name.
fn is_logical(avro: &AvroType, name: &str, connect_name: &str) -> bool {
    match avro.string_prop(LOGICAL_TYPE) {
        Some(logical) => logical.eq_ignore_ascii_case(name),
        None => avro.string_prop(CONNECT_NAME) == Some(connect_name),
    }
}

fn map_int(avro: &AvroType) -> Result<(PartialSchema, Decoder)> {
    let plain = |schema_type, decoder| Ok((PartialSchema::from(SchemaBuilder::new(schema_type)), decoder));
    if is_logical(avro, "date", logical::DATE) {
        return Ok((PartialSchema::logical(logical::date(), logical::DATE), Decoder::Date));
    }
    if is_logical(avro, "time-millis", logical::TIME) {
        return Ok((PartialSchema::logical(logical::time(), logical::TIME), Decoder::Time));
    }
    match avro.string_prop(CONNECT_TYPE).filter(|_| avro.string_prop(LOGICAL_TYPE).is_none()) {
        None => plain(SchemaType::Int32, Decoder::Int32),
        Some("int8") => plain(SchemaType::Int8, Decoder::Int8),
        Some("int16") => plain(SchemaType::Int16, Decoder::Int16),
        Some(other) => Err(ConnectError::data(format!("unsupported {CONNECT_TYPE} '{other}' for an int"))),
    }
}

/// Maps `bytes`, or a `fixed` of the given size.
fn map_bytes(avro: &AvroType, size: Option<usize>) -> Result<(PartialSchema, Decoder)> {
    let with_size = |mut partial: PartialSchema| {
        if let Some(size) = size {
            partial.builder = partial.builder.parameter(FIXED_SIZE, size.to_string());
        }
        partial
    };
    let Some(LogicalType::Decimal { scale, .. }) = LogicalType::from_avro(avro) else {
        let decoder = size.map_or(Decoder::Bytes, Decoder::Fixed);
        return Ok((with_size(SchemaBuilder::new(SchemaType::Bytes).into()), decoder));
    };
    let scale = scale.ok_or_else(|| ConnectError::data("the scale of a decimal is not a 32-bit integer"))?;
    let number = |name: &str| avro.props.get(name).filter(|json| json.is_number()).map(Json::to_i64_wrapping);
    let mut decimal = PartialSchema::logical(logical::decimal(scale), logical::DECIMAL);
    if let Some(precision) = number(PRECISION).filter(|precision| *precision != DEFAULT_PRECISION) {
        decimal.builder = decimal.builder.parameter(DECIMAL_PRECISION, precision.to_string());
    }
    Ok((with_size(decimal), Decoder::Decimal(scale, size)))
}

/// Returns the version from the schema's properties. Returns `None` if the logical type already sets it.
fn version(avro: &AvroType, logical_version: Option<i32>) -> Result<Option<i32>> {
    let version = match avro.props.get(CONNECT_VERSION) {
        None => return Ok(None),
        Some(Json::Integer(version)) => i32::try_from(*version).ok(),
        Some(_) => None,
    };
    let version =
        version.ok_or_else(|| ConnectError::data(format!("property {CONNECT_VERSION} is not a valid version")))?;
    match logical_version {
        Some(logical_version) if logical_version != version => Err(ConnectError::data(format!(
            "property {CONNECT_VERSION} is {version}, but this logical type requires version {logical_version}"
        ))),
        Some(_) => Ok(None),
        None => Ok(Some(version).filter(|version| *version >= 0)),
    }
}

/// Returns the schema name. Returns `None` if the logical type already sets it.
fn name<'a>(avro: &'a AvroType, logical_name: Option<&str>) -> Result<Option<&'a str>> {
    // Ignore the Avro name of a logical type. For example, a `fixed` that holds a Decimal has a generated name.
    let type_name = avro.name.as_deref().filter(|_| logical_name.is_none());
    let name = avro.string_prop(CONNECT_NAME).or(type_name).filter(|name| !name.starts_with(UNNAMED));
    match (name, logical_name) {
        (Some(name), Some(logical_name)) if name != logical_name => Err(ConnectError::data(format!(
            "property {CONNECT_NAME} is {name}, but the logical type is named {logical_name}"
        ))),
        (_, Some(_)) => Ok(None),
        (name, None) => Ok(name),
    }
}
