//! Generates the JSON schema for a Connect schema. The keywords and their order match Confluent's converter, because a
//! registry treats a schema with a different order as a new version.

use connect_api::{ConnectError, Field, Logical, Result, Schema, SchemaRef, SchemaType, Value};
use connect_java_compat::hash_order;
use connect_json::{Json, Object};

use super::compile::compile_encoder;
use super::names::*;
use super::options::Options;
use super::to_connect::{MAX_DEPTH, MAX_SUBSCHEMAS};

/// Returns the JSON schema text for a Connect schema. The schema for schemaless data allows any value.
pub fn schema_text(schema: Option<&SchemaRef>, options: &Options) -> Result<String> {
    let json = SchemaWriter { options, subschema_count: 0 }.nullable_schema(schema, None, 0)?.to_bytes();
    let json = json.map_err(|error| ConnectError::data("cannot serialize the schema as JSON").caused_by(error))?;
    Ok(String::from_utf8_lossy(&json).into_owned())
}

/// Returns whether a struct represents a union.
pub fn is_union(schema: &Schema) -> bool {
    matches!(schema.schema_type(), SchemaType::Struct(_))
        && (schema.name() == Some(ONE_OF) || schema.parameters().contains_key(GENERAL_UNION))
}

/// Returns whether a map with these keys can be a JSON object, which requires string keys.
pub fn has_string_keys(keys: Option<&SchemaRef>) -> bool {
    keys.is_some_and(|keys| *keys.schema_type() == SchemaType::String && !keys.is_optional())
}

/// Returns the symbols of a string schema that represents an enum.
pub fn symbols(schema: &Schema) -> Option<Vec<&str>> {
    let parameters = schema.parameters();
    let parameter = [ENUM, GENERAL_ENUM].into_iter().find(|name| parameters.contains_key(*name))?;
    let symbols = parameters.keys().filter_map(|name| name.strip_prefix(parameter)?.strip_prefix('.'));
    let symbols: Vec<&str> = symbols.collect();
    (*schema.schema_type() == SchemaType::String && !symbols.is_empty()).then_some(symbols)
}

struct SchemaWriter<'a> {
    options: &'a Options,
    subschema_count: usize,
}

impl SchemaWriter<'_> {
    /// Writes a schema. An optional schema is wrapped in a `oneOf` with null. `index` is the position of the field that
    /// has this schema.
    fn nullable_schema(&mut self, schema: Option<&SchemaRef>, index: Option<usize>, depth: usize) -> Result<Json> {
        let Some(schema) = schema else { return Ok(Object::new().into()) };
        if !schema.is_optional() {
            return self.non_null_schema(schema, index, depth);
        }
        let mut branches = vec![Json::from(Object::new().with("type", "null"))];
        match is_union(schema) {
            true => branches.extend(self.members(schema, depth)?),
            false => branches.push(self.non_null_schema(schema, None, depth)?),
        }
        Ok(one_of(index, branches))
    }

    /// Writes the member schemas of a union.
    fn members(&mut self, schema: &Schema, depth: usize) -> Result<Vec<Json>> {
        let fields = schema.fields().iter().enumerate();
        fields.map(|(position, field)| self.non_null_schema(&field.schema, Some(position), depth + 1)).collect()
    }

    /// Writes a schema, ignoring whether it is optional.
    fn non_null_schema(&mut self, schema: &SchemaRef, index: Option<usize>, depth: usize) -> Result<Json> {
        self.subschema_count += 1;
        if depth >= MAX_DEPTH || self.subschema_count > MAX_SUBSCHEMAS {
            return Err(ConnectError::data(format!(
                "the schema has more than {MAX_DEPTH} levels or more than {MAX_SUBSCHEMAS} subschemas"
            )));
        }
        if is_union(schema) {
            return Ok(one_of(index, self.members(schema, depth)?));
        }
        let (type_name, connect_type) = match schema.schema_type() {
            SchemaType::Int8 => ("integer", Some("int8")),
            SchemaType::Int16 => ("integer", Some("int16")),
            SchemaType::Int32 => ("integer", Some("int32")),
            SchemaType::Int64 => ("integer", Some("int64")),
            SchemaType::Float32 => ("number", Some("float32")),
            SchemaType::Float64 => ("number", Some("float64")),
            SchemaType::Boolean => ("boolean", None),
            SchemaType::String => ("string", None),
            // The type is `number` even if the value is written as a string. This must not change, because existing
            // registered schemas have that type.
            SchemaType::Bytes if schema.logical() == Some(Logical::Decimal) => ("number", Some(BYTES)),
            SchemaType::Bytes => ("string", Some(BYTES)),
            SchemaType::Array(_) => ("array", None),
            SchemaType::Map(keys, _) if has_string_keys(keys.as_ref()) => ("object", Some(MAP)),
            SchemaType::Map(..) => ("array", Some(MAP)),
            SchemaType::Struct(_) => ("object", None),
        };
        // Write the subschemas first, to enforce the depth limit before the default is converted below. That conversion
        // is recursive and could overflow the stack.
        let subschemas = self.subschemas(schema, depth + 1)?;
        let mut json = Object::new();
        match symbols(schema) {
            Some(mut symbols) => {
                hash_order::sort(&mut symbols, |symbol| symbol);
                json.insert("enum", symbols.into_iter().map(Json::from).collect::<Vec<Json>>());
            }
            None if type_name == "boolean" => {}
            None => json.insert("type", type_name),
        }
        if matches!(schema.schema_type(), SchemaType::Struct(_)) && !self.options.additional_properties {
            json.insert("additionalProperties", false);
        }
        self.add_attributes(&mut json, schema, connect_type, index)?;
        // Confluent's converter writes the type of a boolean after the other keywords.
        if type_name == "boolean" {
            json.insert("type", type_name);
        }
        Ok(subschemas.into_iter().fold(json, |json, (keyword, value)| json.with(keyword, value)).into())
    }

    /// Adds the keywords other than the type.
    fn add_attributes(
        &self,
        json: &mut Object,
        schema: &SchemaRef,
        connect_type: Option<&str>,
        index: Option<usize>,
    ) -> Result<()> {
        if let Some(name) = schema.name() {
            json.insert("title", name);
        }
        if let Some(doc) = schema.doc() {
            json.insert("description", doc);
        }
        if let Some(default) = schema.default_value().filter(|default| !default.is_null()) {
            json.insert("default", self.default_to_json(schema, default)?);
        }
        if let Some(index) = index {
            json.insert(CONNECT_INDEX, index as i64);
        }
        if let Some(connect_type) = connect_type {
            json.insert(CONNECT_TYPE, connect_type);
        }
        if let Some(version) = schema.version() {
            json.insert(CONNECT_VERSION, version);
        }
        // Omit the converter's own parameters, because a reader can derive them from the other keywords.
        let parameters = schema.parameters().iter().filter(|(name, _)| !name.starts_with(NAMESPACE));
        let mut parameters: Vec<(&String, &String)> = parameters.collect();
        if !parameters.is_empty() {
            hash_order::sort_by_hash(&mut parameters, 1, |(name, _)| hash_order::string_hash(name));
            let parameters = parameters.into_iter();
            let parameters =
                parameters.fold(Object::new(), |json, (name, value)| json.with(name.as_str(), value.as_str()));
            json.insert(CONNECT_PARAMETERS, parameters);
        }
        Ok(())
    }

    /// Converts a default to JSON in the same way as a record value.
    fn default_to_json(&self, schema: &SchemaRef, value: &Value) -> Result<Json> {
        let mut out = Vec::new();
        let (target, strict, depth) = (None, false, 0);
        compile_encoder(Some(schema), target, self.options, strict)?.write(&mut out, value, depth)?;
        Ok(match Json::read(&out.into()) {
            // Java's schema writer omits trailing zeros.
            Ok(Some(Json::Fraction(text))) if schema.logical().is_none() && !text.contains(['e', 'E']) => {
                Json::Fraction(text.trim_end_matches('0').trim_end_matches('.').into())
            }
            json => json.ok().flatten().unwrap_or_default(),
        })
    }

    /// Returns the subschemas of a schema with their keywords.
    fn subschemas(&mut self, schema: &Schema, depth: usize) -> Result<Vec<(&'static str, Json)>> {
        Ok(match schema.schema_type() {
            SchemaType::Array(items) => vec![("items", self.nullable_schema(items.as_ref(), None, depth)?)],
            SchemaType::Map(keys, values) if has_string_keys(keys.as_ref()) => {
                vec![("additionalProperties", self.nullable_schema(values.as_ref(), None, depth)?)]
            }
            SchemaType::Map(keys, values) => {
                let key = self.nullable_schema(keys.as_ref(), Some(0), depth)?;
                let value = self.nullable_schema(values.as_ref(), Some(1), depth)?;
                let entry = Object::new().with(VALUE, value).with(KEY, key);
                vec![("items", Object::new().with("type", "object").with("properties", entry).into())]
            }
            SchemaType::Struct(fields) if !fields.is_empty() => {
                let required =
                    fields.iter().filter(|field| self.options.optional_for_nonrequired && !field.schema.is_optional());
                let required: Vec<Json> = required.map(|field| field.name.clone().into()).collect();
                let mut fields: Vec<(usize, &Field)> = fields.iter().enumerate().collect();
                hash_order::sort(&mut fields, |(_, field)| &field.name);
                let mut properties = Object::new();
                for (position, field) in fields {
                    properties
                        .insert(field.name.clone(), self.nullable_schema(Some(&field.schema), Some(position), depth)?);
                }
                let required = (!required.is_empty()).then(|| ("required", required.into()));
                required.into_iter().chain([("properties", properties.into())]).collect()
            }
            _ => Vec::new(),
        })
    }
}

fn one_of(index: Option<usize>, branches: Vec<Json>) -> Json {
    let json = index.map_or_else(Object::new, |index| Object::new().with(CONNECT_INDEX, index as i64));
    json.with("oneOf", branches).into()
}
