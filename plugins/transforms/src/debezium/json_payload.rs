//! Expands JSON into Connect data with an inferred schema (Debezium: `JsonSchemaData`).
//!
//! This implementation avoids two cases in which Debezium loses data: fields keep their values when their names are
//! adjusted, and fields that appear in only some objects of an array are kept at any depth.

use bytestring::ByteString;
use connect_api::{ConnectError, Result, Schema, SchemaBuilder, SchemaRef, SchemaType, Struct, Value, schema};
use connect_json::{Json, Object};

use super::intern_schema;
use super::name_adjustment::NameAdjustment;
use crate::support::{SchemaCache, copy_metadata};

/// The maximum nesting depth of arrays and objects. Each level uses a stack frame.
const MAX_DEPTH: usize = 100;

/// The maximum number of values in an array of objects with different fields. Each object gets the fields of all the
/// others, so a small payload can expand quadratically.
const MAX_MERGED_VALUES: usize = 1_000_000;

/// Expands JSON payloads according to the configured options.
#[derive(Debug, Default)]
pub struct JsonExpander {
    /// Whether nulls are kept, as BYTES fields.
    pub keeps_nulls: bool,
    /// Whether empty arrays are kept, as arrays of strings.
    pub keeps_empty_arrays: bool,
    /// How field names are adjusted.
    pub adjustment: NameAdjustment,
}

impl JsonExpander {
    /// Expands a JSON object into a struct. Returns an error if the input is not an object, or contains an array with
    /// mixed element types.
    pub fn read(&self, name: &str, text: &ByteString, schema_cache: &mut SchemaCache<SchemaRef>) -> Result<Struct> {
        let json = if text.starts_with('{') { Json::read(text.as_bytes()) } else { Ok(None) };
        let json = json.map_err(|error| ConnectError::data(error.to_string()))?;
        let Some(Json::Object(fields)) = json else {
            return Err(ConnectError::data("the payload is not a JSON object"));
        };
        let schema = intern_schema(schema_cache, self.object_schema(Some(name), &fields, 1)?)?;
        self.object(&fields, &schema)
    }

    fn is_skipped(&self, json: &Json) -> bool {
        match json {
            Json::Null => !self.keeps_nulls,
            Json::Array(items) => items.is_empty() && !self.keeps_empty_arrays,
            _ => false,
        }
    }

    /// Infers the schema of a value. Returns `None` if a field with this value is skipped.
    fn schema(&self, name: Option<&str>, json: &Json, depth: usize) -> Result<Option<SchemaRef>> {
        Ok(Some(match json {
            _ if self.is_skipped(json) => return Ok(None),
            Json::Null => schema::OPTIONAL_BYTES.clone(),
            Json::Boolean(_) => schema::OPTIONAL_BOOLEAN.clone(),
            Json::Integer(number) if is_int32(*number) => schema::OPTIONAL_INT32.clone(),
            Json::Integer(_) => schema::OPTIONAL_INT64.clone(),
            Json::BigInteger(_) => {
                return Err(ConnectError::data("the payload contains an integer that does not fit in 64 bits"));
            }
            Json::Fraction(_) => schema::OPTIONAL_FLOAT64.clone(),
            Json::String(_) => schema::OPTIONAL_STRING.clone(),
            Json::Array(items) => {
                let element = match items.is_empty() {
                    true => schema::OPTIONAL_STRING.clone(),
                    false => self.element_schema(name, items, depth + 1)?,
                };
                SchemaBuilder::array(element).optional().try_build()?
            }
            Json::Object(fields) => self.object_schema(name, fields, depth + 1)?,
        }))
    }

    fn object_schema(&self, name: Option<&str>, fields: &Object, depth: usize) -> Result<SchemaRef> {
        check_depth(depth)?;
        let mut builder = SchemaBuilder::new_struct().optional();
        if let Some(name) = name {
            builder = builder.name(name);
        }
        for (key, value) in fields.iter() {
            let field = self.adjustment.adjust_field_name(key);
            let path = match name {
                Some(name) => format!("{name}.{field}"),
                None => field.to_string(),
            };
            if let Some(schema) = self.schema(Some(&path), value, depth)? {
                builder = builder.field(field, schema);
            }
        }
        builder.try_build()
    }

    /// Infers the common schema of the elements of a non-empty array.
    fn element_schema(&self, name: Option<&str>, items: &[Json], depth: usize) -> Result<SchemaRef> {
        check_depth(depth)?;
        let mixed_types_error = || ConnectError::data("the payload contains an array with mixed element types");
        let mut non_null_items = items.iter().filter(|item| !matches!(item, Json::Null));
        let first = non_null_items.next().unwrap_or(&Json::Null);
        if let Json::Object(fields) = first {
            let mut merged_schema = self.object_schema(name, fields, depth + 1)?;
            for item in non_null_items {
                let Json::Object(fields) = item else { return Err(mixed_types_error()) };
                let next = self.object_schema(name, fields, depth + 1)?;
                if next != merged_schema {
                    merged_schema = merge_structs(&merged_schema, &next)?.try_build()?;
                    if count_fields(&merged_schema).saturating_mul(items.len()) > MAX_MERGED_VALUES {
                        return Err(ConnectError::data(format!(
                            "the payload contains an array of objects with different fields that would expand to \
                             more than {MAX_MERGED_VALUES} values"
                        )));
                    }
                }
            }
            return Ok(merged_schema);
        }
        let schema = self.schema(None, first, depth)?;
        for item in non_null_items {
            let has_same_type = match (first, item) {
                // Nested arrays may differ. The first one determines the element type for all of them.
                (Json::Array(_), Json::Array(_)) => true,
                (Json::Array(_), _) | (_, Json::Array(_)) => false,
                _ => self.schema(None, item, depth)? == schema,
            };
            if !has_same_type {
                return Err(mixed_types_error());
            }
        }
        schema.ok_or_else(|| ConnectError::data("the payload contains an array whose element type cannot be inferred"))
    }

    fn value(&self, json: &Json, schema: &SchemaRef) -> Result<Value> {
        Ok(match (json, schema.schema_type()) {
            (Json::Null, _) => Value::Null,
            (Json::Boolean(flag), SchemaType::Boolean) => Value::Boolean(*flag),
            (Json::Integer(number), SchemaType::Int32) if is_int32(*number) => Value::Int32(*number as i32),
            (Json::Integer(number), SchemaType::Int64) if !is_int32(*number) => Value::Int64(*number),
            (Json::Fraction(text), SchemaType::Float64) => match text.parse() {
                Ok(number) => Value::Float64(number),
                Err(_) => return Err(conflicting_types_error()),
            },
            (Json::String(text), SchemaType::String) => Value::String(text.clone()),
            (Json::Array(items), SchemaType::Array(Some(element))) => {
                items.iter().map(|item| self.value(item, element)).collect::<Result<Vec<Value>>>()?.into()
            }
            (Json::Object(fields), SchemaType::Struct(_)) => self.object(fields, schema)?.into(),
            _ => return Err(conflicting_types_error()),
        })
    }

    fn object(&self, fields: &Object, schema: &SchemaRef) -> Result<Struct> {
        let mut values = vec![Value::Null; schema.fields().len()];
        let mut expected_index = 0;
        // Skip nulls, because `values` is initialized with them.
        for (key, json) in fields.iter().filter(|(_, json)| !matches!(json, Json::Null)) {
            let name = self.adjustment.adjust_field_name(key);
            // The schema fields are usually in the same order as the object's.
            let schema_field = match schema.fields().get(expected_index) {
                Some(field) if field.name == name => Some((expected_index, field)),
                _ => schema.field(&name),
            };
            match schema_field {
                Some((index, field)) => {
                    values[index] = self.value(json, &field.schema)?;
                    expected_index = index + 1;
                }
                None if self.is_skipped(json) => {}
                None => return Err(conflicting_types_error()),
            }
        }
        Struct::from_values(schema.clone(), values)
    }
}

fn is_int32(number: i64) -> bool {
    i32::try_from(number).is_ok()
}

fn conflicting_types_error() -> ConnectError {
    ConnectError::data("the payload contains an array of objects that use different types for the same field")
}

fn check_depth(depth: usize) -> Result<()> {
    if depth <= MAX_DEPTH {
        return Ok(());
    }
    Err(ConnectError::data(format!("arrays and objects are nested deeper than {MAX_DEPTH} levels")))
}

/// Returns the number of fields in a struct, including the fields of nested structs.
fn count_fields(schema: &Schema) -> usize {
    schema.fields().iter().map(|field| 1 + count_fields(&field.schema)).sum()
}

/// Merges two struct schemas into one with the fields of both.
fn merge_structs(left: &Schema, right: &Schema) -> Result<SchemaBuilder> {
    let mut fields = left.fields().to_vec();
    for field in right.fields() {
        match left.field(&field.name) {
            Some((index, known)) => fields[index].schema = merge_field_schemas(&known.schema, &field.schema)?,
            None => fields.push(field.clone()),
        }
    }
    let builder = copy_metadata(left, SchemaBuilder::new_struct());
    Ok(fields.into_iter().fold(builder, |builder, field| builder.field(field.name, field.schema)))
}

/// Merges the schemas of a field that two objects share. If the field is null in the first object, the second
/// determines its type.
fn merge_field_schemas(left: &SchemaRef, right: &SchemaRef) -> Result<SchemaRef> {
    match (left.schema_type(), right.schema_type()) {
        // Only a null is inferred as BYTES.
        (SchemaType::Bytes, _) => Ok(right.clone()),
        (SchemaType::Struct(_), SchemaType::Struct(_)) if left != right => {
            merge_structs(left, right)?.optional().try_build()
        }
        _ => Ok(left.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(expander: &JsonExpander, text: &str) -> Option<String> {
        expander.read("p", &text.into(), &mut SchemaCache::new()).ok().map(|data| data.to_string())
    }

    #[test]
    fn expansion_never_loses_data() {
        let expander = JsonExpander { adjustment: NameAdjustment::Avro, ..JsonExpander::default() };
        for (text, data) in [
            (r#"{"a-b":1,"1c":{"d e":2}}"#, Some("Struct{a_b=1,_1c=Struct{d_e=2}}")),
            (
                r#"{"a":[{"b":{"c":1}},{"b":{"d":2}}]}"#,
                Some("Struct{a=[Struct{b=Struct{c=1}}, Struct{b=Struct{d=2}}]}"),
            ),
            (r#"{"a":[{"b":1},{"b":null,"c":[]}]}"#, Some("Struct{a=[Struct{b=1}, Struct{}]}")),
            // Colliding names and arrays of incompatible objects cannot be expanded without loss.
            (r#"{"a-b":1,"a_b":2}"#, None),
            (r#"{"a":[[{"b":1}],[{"c":2}]]}"#, None),
            (r#"{"a":[{"b":[{"c":1}]},{"b":[{"d":2}]}]}"#, None),
            (r#"{"a":12345678901234567890}"#, None),
            (r#"[{"a":1}]"#, None),
        ] {
            assert_eq!(read(&expander, text).as_deref(), data, "{text}");
        }
    }

    #[test]
    fn nesting_depth_is_limited() {
        let nested = |depth: usize| format!("{}1{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
        assert!(read(&JsonExpander::default(), &nested(MAX_DEPTH)).is_some());
        assert!(read(&JsonExpander::default(), &nested(MAX_DEPTH + 1)).is_none());
        let lists = format!(r#"{{"a":{}{}}}"#, "[".repeat(900), "]".repeat(900));
        assert!(read(&JsonExpander { keeps_empty_arrays: true, ..JsonExpander::default() }, &lists).is_none());
    }

    #[test]
    fn list_of_objects_with_distinct_fields_cannot_expand_quadratically() {
        let list = |count: usize| {
            let items: Vec<String> = (0..count).map(|number| format!(r#"{{"f{number}":1}}"#)).collect();
            format!(r#"{{"a":[{}]}}"#, items.join(","))
        };
        assert!(read(&JsonExpander::default(), &list(100)).is_some());
        assert!(read(&JsonExpander::default(), &list(10_000)).is_none());
    }
}
