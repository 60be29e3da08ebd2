//! Generates the Avro schema JSON for a Connect schema. The output matches Confluent's converter exactly, because a
//! registry treats a different property order as a new version.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use connect_api::schema::logical;
use connect_api::{ByteString, ConnectError, Logical, Result, Schema, SchemaRef, SchemaType};
use connect_json::{Json, Object};

use super::defaults;
use super::names::{self, *};
use super::options::Options;
use super::schema::{MAX_DEPTH, primitive};

/// The maximum number of types in a schema, counting every occurrence. Connect schemas share subschemas, so a small
/// schema can expand exponentially when it is serialized.
pub const MAX_TYPES: usize = 50_000;

/// The Avro schema for schemaless data.
pub const ANYTHING_SCHEMA: &str = concat!(
    r#"{"type":"record","name":"Anything","namespace":"io.confluent.connect.avro","fields":["#,
    r#"{"name":"boolean","type":["null","boolean"],"default":null},"#,
    r#"{"name":"bytes","type":["null","bytes"],"default":null},"#,
    r#"{"name":"double","type":["null","double"],"default":null},"#,
    r#"{"name":"float","type":["null","float"],"default":null},"#,
    r#"{"name":"int","type":["null","int"],"default":null},"#,
    r#"{"name":"long","type":["null","long"],"default":null},"#,
    r#"{"name":"string","type":["null","string"],"default":null},"#,
    r#"{"name":"array","type":["null",{"type":"array","items":"Anything"}],"default":null},"#,
    r#"{"name":"map","type":["null",{"type":"array","items":{"type":"record","name":"MapEntry","fields":["#,
    r#"{"name":"key","type":"Anything"},{"name":"value","type":"Anything"}]}}],"default":null}]}"#,
);

/// Returns the Avro schema JSON for a Connect schema.
pub fn schema_text(schema: Option<&Schema>, options: &Options) -> Result<String> {
    let Some(schema) = schema else { return Ok(ANYTHING_SCHEMA.to_owned()) };
    let mut writer = SchemaWriter {
        options,
        named_types: HashMap::new(),
        generated_names: HashMap::new(),
        last_numbers: HashMap::new(),
        fingerprints: HashMap::new(),
        field_schema_names: HashSet::new(),
        unnamed_count: 0,
        type_count: 0,
    };
    let json = writer.nullable_type(schema, "", 0)?.to_bytes();
    let json = json.map_err(|error| ConnectError::data("cannot serialize the schema as JSON").caused_by(error))?;
    Ok(String::from_utf8_lossy(&json).into_owned())
}

/// Returns the full name of the top-level record in the output of [`schema_text`], if there is one.
pub fn record_name(schema: Option<&Schema>, options: &Options) -> Option<String> {
    let Some(schema) = schema else { return Some(ANYTHING.to_owned()) };
    let is_record = matches!(schema.schema_type(), SchemaType::Struct(_)) && !schema.is_optional() && !is_union(schema);
    let name = schema.name().unwrap_or(UNNAMED);
    is_record.then(|| if options.scrub_invalid_names { names::scrubbed_full(name) } else { name.to_owned() })
}

/// Returns whether a struct represents a union.
pub fn is_union(schema: &Schema) -> bool {
    matches!(schema.schema_type(), SchemaType::Struct(_))
        && (schema.name() == Some(UNION) || schema.parameters().contains_key(GENERAL_UNION))
}

/// Returns whether a map with these keys can be an Avro map, which requires string keys.
pub fn has_string_keys(keys: Option<&SchemaRef>, options: &Options) -> bool {
    keys.is_some_and(|keys| {
        *keys.schema_type() == SchemaType::String && (!keys.is_optional() || options.allow_optional_map_keys)
    })
}

/// Returns the size parameter of a bytes schema that maps to an Avro `fixed`.
pub fn fixed_size(schema: &Schema) -> Option<&str> {
    schema.name()?;
    schema.parameters().get(FIXED_SIZE).map(String::as_str)
}

/// Returns the parameter that holds the enum name, if the string schema maps to an Avro enum.
fn enum_parameter(schema: &Schema, options: &Options) -> Option<&'static str> {
    let candidates = match (options.generalized_sum_types, options.enhanced_schema_support) {
        (true, _) => [GENERAL_ENUM, ENUM],
        (false, true) => [ENUM, GENERAL_ENUM],
        (false, false) => return None,
    };
    candidates.into_iter().find(|name| schema.parameters().contains_key(*name))
}

/// Returns the symbols of an enum, sorted by their numeric parameter values or else in parameter order.
fn symbols(schema: &Schema, parameter: &str) -> Vec<String> {
    let symbols = schema.parameters_in_order().filter_map(|(name, value)| {
        let symbol = name.strip_prefix(parameter)?.strip_prefix('.')?;
        Some((value.parse::<u32>().unwrap_or(0), symbol.to_owned()))
    });
    let mut symbols: Vec<(u32, String)> = symbols.collect();
    symbols.sort_by_key(|(ordinal, _)| *ordinal);
    symbols.into_iter().map(|(_, symbol)| symbol).collect()
}

/// A named type that has already been written.
struct NamedType {
    /// The type without its properties.
    kind: SchemaType,
    /// The size of a fixed, the symbols of an enum, or the version, documentation and parameters of an unnamed struct.
    detail: String,
}

/// The result of starting to write a named type.
enum TypeStart {
    /// The type has already been written, so a reference by name is enough.
    Reference(Json),
    /// The first attributes of a new type, and its namespace.
    New(Object, String),
}

struct SchemaWriter<'a> {
    options: &'a Options,
    /// The named types written so far, by full name.
    named_types: HashMap<String, NamedType>,
    /// The generated names, by their stem (the name without its numeric suffix) and a hash of their type.
    generated_names: HashMap<(String, u64), Vec<String>>,
    /// The last number that was appended to each stem.
    last_numbers: HashMap<String, usize>,
    /// The cached hash of each schema, by its address.
    fingerprints: HashMap<*const Schema, u64>,
    /// The schema names already used by fields.
    field_schema_names: HashSet<String>,
    /// The number of unnamed structs so far.
    unnamed_count: usize,
    /// The number of types written so far, which is limited to [`MAX_TYPES`].
    type_count: usize,
}

impl SchemaWriter<'_> {
    /// Writes a type, in a union with null if it is optional. Null comes first unless there is a default, because a
    /// default must match the first branch.
    fn nullable_type(&mut self, schema: &Schema, namespace: &str, depth: usize) -> Result<Json> {
        if is_union(schema) {
            let null = schema.is_optional().then(|| Ok(Json::from("null")));
            let fields = schema.fields().iter().map(|field| self.type_of(&field.schema, namespace, depth + 1));
            return Ok(Json::Array(null.into_iter().chain(fields).collect::<Result<_>>()?));
        }
        let type_json = self.type_of(schema, namespace, depth)?;
        Ok(match (schema.is_optional(), schema.default_value()) {
            (false, _) => type_json,
            (true, Some(_)) => vec![type_json, Json::from("null")].into(),
            (true, None) => vec![Json::from("null"), type_json].into(),
        })
    }

    /// Writes a type, ignoring whether it is optional.
    fn type_of(&mut self, schema: &Schema, namespace: &str, depth: usize) -> Result<Json> {
        self.type_count += 1;
        if depth >= MAX_DEPTH || self.type_count > MAX_TYPES {
            return Err(ConnectError::data(format!(
                "the schema has more than {MAX_DEPTH} levels, or more than {MAX_TYPES} types"
            )));
        }
        let mut connect_type = None;
        let mut json = match schema.schema_type() {
            SchemaType::Int8 => {
                connect_type = Some("int8");
                type_object("int")
            }
            SchemaType::Int16 => {
                connect_type = Some("int16");
                type_object("int")
            }
            SchemaType::Int32 => type_object("int"),
            SchemaType::Int64 => type_object("long"),
            SchemaType::Float32 => type_object("float"),
            SchemaType::Float64 => type_object("double"),
            SchemaType::Boolean => type_object("boolean"),
            SchemaType::String | SchemaType::Bytes => match self.string_or_bytes(schema, namespace)? {
                TypeStart::Reference(name) => return Ok(name),
                TypeStart::New(json, _) => json,
            },
            SchemaType::Array(items) => {
                type_object("array").with("items", self.nested_type(items.as_ref(), namespace, depth)?)
            }
            SchemaType::Map(keys, values) if has_string_keys(keys.as_ref(), self.options) => {
                type_object("map").with("values", self.nested_type(values.as_ref(), namespace, depth)?)
            }
            SchemaType::Map(keys, values) => type_object("array")
                .with("items", self.entry(schema, [keys.as_ref(), values.as_ref()], namespace, depth)?),
            SchemaType::Struct(_) => match self.record(schema, namespace, depth)? {
                TypeStart::Reference(name) => return Ok(name),
                TypeStart::New(json, _) => json,
            },
        };
        self.properties(&mut json, schema, connect_type);
        // A primitive type without properties is written as just its name.
        Ok(match (json.len(), json.get("type")) {
            (1, Some(name)) => name.clone(),
            _ => Json::Object(json),
        })
    }

    /// Writes the type of a field, of array elements or of map values. `None` means schemaless.
    fn nested_type(&mut self, schema: Option<&SchemaRef>, namespace: &str, depth: usize) -> Result<Json> {
        match schema {
            Some(schema) => self.nullable_type(schema, namespace, depth + 1),
            None if self.named_types.contains_key(ANYTHING) => Ok(reference(ANYTHING, namespace)),
            None => {
                self.register_named_type(ANYTHING.to_owned(), SchemaType::Bytes, String::new());
                // The `Anything` schema also defines the map entry record.
                self.register_named_type(MAP_ENTRY.to_owned(), SchemaType::Bytes, String::new());
                let json = Json::read(&ANYTHING_SCHEMA.as_bytes().into()).ok().flatten();
                Ok(json.unwrap_or_default())
            }
        }
    }

    fn string_or_bytes(&mut self, schema: &Schema, namespace: &str) -> Result<TypeStart> {
        let is_decimal = schema.logical() == Some(Logical::Decimal);
        if *schema.schema_type() == SchemaType::String {
            return match enum_parameter(schema, self.options) {
                Some(parameter) => self.enumeration(schema, parameter, namespace),
                None => Ok(TypeStart::New(type_object("string"), String::new())),
            };
        }
        let mut type_start = match (fixed_size(schema), schema.name()) {
            (Some(size), Some(name)) => {
                let bytes: i64 = size.parse().map_err(|_| {
                    ConnectError::data(format!("schema parameter {FIXED_SIZE} must be a number, but is {size}"))
                })?;
                // The scale is part of the type, so types with different scales cannot share a name.
                let scale = schema.parameters().get(logical::SCALE).map_or("", String::as_str);
                let detail = format!("{size} {scale}");
                match self.start_named_type("fixed", self.full_name(name), schema, detail, is_decimal, namespace)? {
                    TypeStart::New(json, type_namespace) => TypeStart::New(json.with("size", bytes), type_namespace),
                    already_written => already_written,
                }
            }
            _ => TypeStart::New(type_object("bytes"), String::new()),
        };
        if let TypeStart::New(json, _) = &mut type_start
            && is_decimal
        {
            let precision: i64 = match schema.parameters().get(DECIMAL_PRECISION) {
                Some(text) => text.parse().map_err(|_| {
                    ConnectError::data(format!("schema parameter {DECIMAL_PRECISION} must be a number, but is {text}"))
                })?,
                None => DEFAULT_PRECISION,
            };
            json.insert(SCALE, logical::scale_of(schema)?);
            json.insert(PRECISION, precision);
        }
        Ok(type_start)
    }

    fn enumeration(&mut self, schema: &Schema, parameter: &str, namespace: &str) -> Result<TypeStart> {
        let symbols = symbols(schema, parameter);
        let parameters = schema.parameters();
        let name = parameters.get(parameter).cloned().unwrap_or_default();
        let may_number_name = false;
        let (mut json, type_namespace) =
            match self.start_named_type("enum", name, schema, symbols.join(","), may_number_name, namespace)? {
                TypeStart::New(json, type_namespace) => (json, type_namespace),
                already_written => return Ok(already_written),
            };
        let simple_name = schema.name().map_or("", |name| names::split(name).1);
        let field_docs = self.options.field_docs;
        let doc = if field_docs { TYPE_ENUM_DOC.to_owned() } else { format!("{ENUM_DOC}{simple_name}") };
        if let Some(doc) = parameters.get(&doc) {
            json.insert("doc", doc.as_str());
        }
        json.insert("symbols", symbols.into_iter().map(Json::from).collect::<Vec<Json>>());
        if let Some(default) = parameters.get(&format!("{ENUM_DEFAULT}{simple_name}")).filter(|_| !field_docs) {
            json.insert("default", default.as_str());
        }
        Ok(TypeStart::New(json, type_namespace))
    }

    fn record(&mut self, schema: &Schema, namespace: &str, depth: usize) -> Result<TypeStart> {
        let parameters = schema.parameters();
        let (name, detail) = match schema.name() {
            Some(name) => (self.full_name(name), String::new()),
            None => {
                let detail = format!("{:?}", (schema.version(), schema.doc(), parameters));
                let key = (UNNAMED.to_owned(), self.type_hash(schema, &detail));
                if let Some(existing_name) = self.find_generated(&key, schema, &detail) {
                    return Ok(TypeStart::Reference(reference(existing_name, namespace)));
                }
                self.unnamed_count += 1;
                let name = if self.unnamed_count > 1 {
                    format!("{UNNAMED}{}", self.unnamed_count)
                } else {
                    UNNAMED.to_owned()
                };
                self.generated_names.entry(key).or_default().push(name.clone());
                (name, detail)
            }
        };
        let may_number_name = false;
        let (mut json, type_namespace) =
            match self.start_named_type("record", name, schema, detail, may_number_name, namespace)? {
                TypeStart::New(json, type_namespace) => (json, type_namespace),
                already_written => return Ok(already_written),
            };
        if let Some(doc) = parameters.get(if self.options.field_docs { TYPE_DOC } else { RECORD_DOC }) {
            json.insert("doc", doc.as_str());
        }
        let mut fields = Vec::with_capacity(schema.fields().len());
        for field in schema.fields() {
            let doc = parameters.get(&format!("{FIELD_DOC}{}", field.name)).map(String::as_str);
            let name =
                if self.options.scrub_invalid_names { names::scrubbed(&field.name).into() } else { field.name.clone() };
            fields.push(self.field(name, Some(&field.schema), doc, &type_namespace, depth)?);
        }
        Ok(TypeStart::New(json.with("fields", fields), type_namespace))
    }

    /// Writes the entry record of a map with non-string keys.
    fn entry(&mut self, map: &Schema, parts: [Option<&SchemaRef>; 2], namespace: &str, depth: usize) -> Result<Json> {
        let name = map.name().map_or_else(|| MAP_ENTRY.to_owned(), |name| self.full_name(name));
        let is_unnamed = map.name().is_none();
        let (mut json, type_namespace) =
            match self.start_named_type("record", name, map, String::new(), is_unnamed, namespace)? {
                TypeStart::Reference(name) => return Ok(name),
                TypeStart::New(json, type_namespace) => (json, type_namespace),
            };
        let mut fields = Vec::with_capacity(2);
        for (name, schema) in [KEY, VALUE].into_iter().zip(parts) {
            fields.push(self.field(name.into(), schema, None, &type_namespace, depth)?);
        }
        let is_known_by_name =
            type_namespace == NAMESPACE && json.get("name").and_then(Json::as_str) == Some(MAP_ENTRY_TYPE);
        json.insert("fields", fields);
        if !is_known_by_name {
            json.insert(INTERNAL_TYPE, MAP_ENTRY_TYPE);
        }
        Ok(Json::Object(json))
    }

    fn field(
        &mut self,
        name: ByteString,
        schema: Option<&SchemaRef>,
        doc: Option<&str>,
        namespace: &str,
        depth: usize,
    ) -> Result<Json> {
        let type_name = schema.and_then(|schema| schema.name()).map(|name| self.full_name(name));
        let is_repeated = type_name.is_some_and(|name| !self.field_schema_names.insert(name));
        let type_json = self.nested_type(schema, namespace, depth)?;
        let doc = if self.options.field_docs { schema.and_then(|schema| schema.doc()) } else { doc };
        // A type's parameters are written only with its definition, but a later field of that type may have different
        // ones.
        let parameters = match schema {
            Some(schema) if is_repeated && self.options.connect_metadata && has_name(&type_json) => {
                self.parameters(schema)
            }
            _ => Object::new(),
        };
        let mut json = Object::new().with("name", name).with("type", type_json);
        if let Some(doc) = doc {
            json.insert("doc", doc);
        }
        let default = schema.and_then(|schema| match schema.default_value() {
            Some(value) => defaults::to_json(schema, value, self.options),
            None => schema.is_optional().then_some(Json::Null),
        });
        if let Some(default) = default {
            json.insert("default", default);
        }
        if !parameters.is_empty() {
            json.insert(CONNECT_PARAMETERS, Json::Object(parameters));
        }
        Ok(Json::Object(json))
    }

    fn full_name(&self, name: &str) -> String {
        if self.options.scrub_invalid_names { names::scrubbed_full(name) } else { name.to_owned() }
    }

    /// Starts writing a named type, unless the same type was already written. If `may_number_name` is set, a name
    /// conflict is resolved by appending a number.
    fn start_named_type(
        &mut self,
        keyword: &str,
        name: String,
        schema: &Schema,
        detail: String,
        may_number_name: bool,
        namespace: &str,
    ) -> Result<TypeStart> {
        let kind = schema.schema_type();
        let unique_name = match self.named_types.get(&name) {
            None => name,
            Some(named_type) if named_type.kind == *kind && named_type.detail == detail => {
                return Ok(TypeStart::Reference(reference(&name, namespace)));
            }
            Some(_) if may_number_name => {
                let key = (name, self.type_hash(schema, &detail));
                if let Some(existing_name) = self.find_generated(&key, schema, &detail) {
                    return Ok(TypeStart::Reference(reference(existing_name, namespace)));
                }
                let unique_name = self.next_numbered_name(&key.0);
                self.generated_names.entry(key).or_default().push(unique_name.clone());
                unique_name
            }
            Some(_) => {
                return Err(ConnectError::data(format!(
                    "the schema has two different types named {name}, which Avro does not allow; rename one of them \
                     with SetSchemaMetadata"
                )));
            }
        };
        let (type_namespace, simple_name) = names::split(&unique_name);
        let mut json = type_object(keyword).with("name", simple_name);
        if type_namespace != namespace {
            json.insert("namespace", type_namespace);
        }
        let type_namespace = type_namespace.to_owned();
        self.register_named_type(unique_name, kind.clone(), detail);
        Ok(TypeStart::New(json, type_namespace))
    }

    fn register_named_type(&mut self, name: String, kind: SchemaType, detail: String) {
        self.named_types.entry(name).or_insert(NamedType { kind, detail });
    }

    /// Returns the name that was generated earlier for an equal type.
    fn find_generated(&self, key: &(String, u64), schema: &Schema, detail: &str) -> Option<&String> {
        let is_same = |named_type: &NamedType| named_type.kind == *schema.schema_type() && named_type.detail == detail;
        self.generated_names.get(key)?.iter().find(|name| self.named_types.get(*name).is_some_and(is_same))
    }

    /// Returns the next unused name that consists of `stem` and a number.
    fn next_numbered_name(&mut self, stem: &str) -> String {
        let number = self.last_numbers.entry(stem.to_owned()).or_insert(1);
        loop {
            *number += 1;
            let name = format!("{stem}{number}");
            if !self.named_types.contains_key(&name) {
                return name;
            }
        }
    }

    /// Hashes the parts that identify a [`NamedType`], to avoid comparing a type with every earlier one.
    fn type_hash(&mut self, schema: &Schema, detail: &str) -> u64 {
        let mut hasher = DefaultHasher::new();
        detail.hash(&mut hasher);
        self.hash_children(schema, &mut hasher, 0);
        hasher.finish()
    }

    fn hash_children(&mut self, schema: &Schema, hasher: &mut DefaultHasher, depth: usize) {
        // A deeper schema is rejected when it is written.
        if depth > MAX_DEPTH {
            return;
        }
        let fields = schema.fields().iter().map(|field| (&*field.name, &field.schema));
        let parts = [schema.key_schema(), schema.value_schema()].into_iter().flatten().map(|part| ("", part));
        for (name, child) in fields.chain(parts) {
            (name, self.fingerprint(child, depth + 1)).hash(hasher);
        }
    }

    fn fingerprint(&mut self, schema: &Schema, depth: usize) -> u64 {
        if let Some(known) = self.fingerprints.get(&std::ptr::from_ref(schema)) {
            return *known;
        }
        let mut hasher = DefaultHasher::new();
        (schema.schema_type().name(), schema.name(), schema.is_optional(), schema.version()).hash(&mut hasher);
        (schema.doc(), schema.parameters(), schema.default_value()).hash(&mut hasher);
        self.hash_children(schema, &mut hasher, depth);
        self.fingerprints.insert(schema, hasher.finish());
        hasher.finish()
    }

    /// Adds the properties that preserve Connect metadata, in Confluent's order.
    fn properties(&self, json: &mut Object, schema: &Schema, connect_type: Option<&str>) {
        if self.options.connect_metadata {
            if let Some(doc) = schema.doc() {
                json.insert(CONNECT_DOC, doc);
            }
            if let Some(version) = schema.version() {
                json.insert(CONNECT_VERSION, version);
            }
            let parameters = self.parameters(schema);
            if !parameters.is_empty() {
                json.insert(CONNECT_PARAMETERS, Json::Object(parameters));
            }
            if let Some(value) = schema.default_value()
                && (self.options.field_docs || !schema.parameters().contains_key(FIELD_DEFAULT))
                && let Some(default) = defaults::to_json(schema, value, self.options)
            {
                json.insert(CONNECT_DEFAULT, default);
            }
            if let Some(name) = schema.name() {
                json.insert(CONNECT_NAME, name);
            }
            if let Some(connect_type) = connect_type {
                json.insert(CONNECT_TYPE, connect_type);
            }
        }
        let logical = schema.logical().map(|logical| match logical {
            Logical::Decimal => "decimal",
            Logical::Date => "date",
            Logical::Time => "time-millis",
            Logical::Timestamp => "timestamp-millis",
        });
        if let Some(logical) = logical {
            json.insert(LOGICAL_TYPE, logical);
        }
        for (name, value) in schema.parameters_in_order().filter(|(name, _)| name.starts_with("avro")) {
            json.insert(name.as_str(), value.as_str());
        }
    }

    fn parameters(&self, schema: &Schema) -> Object {
        let is_shown = |name: &str| self.options.field_docs || name != FIELD_DEFAULT;
        let shown = schema.parameters_in_order().filter(|(name, _)| is_shown(name));
        shown.fold(Object::new(), |json, (name, value)| json.with(name.as_str(), value.as_str()))
    }
}

fn type_object(keyword: &str) -> Object {
    Object::new().with("type", keyword)
}

/// Returns the name that refers to a type from within `namespace`.
fn reference(full: &str, namespace: &str) -> Json {
    let (type_namespace, simple_name) = names::split(full);
    Json::from(if type_namespace == namespace && primitive(simple_name).is_none() { simple_name } else { full })
}

/// Returns whether a type is a record, enum or fixed (defined inline or referenced by name), or a union that contains
/// one.
fn has_name(json: &Json) -> bool {
    match json {
        Json::Array(types) => types.iter().any(has_name),
        Json::Object(object) => object.get("name").is_some(),
        name => name.as_str().is_some_and(|name| primitive(name).is_none()),
    }
}
