//! Expands JSON into Connect data with an inferred schema (Debezium: `JsonSchemaData`).
//!
//! This implementation avoids two cases in which Debezium loses data: fields keep their values when their names are
//! adjusted, and fields that appear in only some objects of an array are kept at any depth.
//!
//! JSON has one type for all numbers, so those of an array get the narrowest type that holds each of them exactly.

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
    /// elements that have no common type.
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
                    merged_schema = merge_structs(&merged_schema, &next, NewFields::Add)?.try_build()?;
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
        let mut schema = self
            .schema(None, first, depth)?
            .ok_or_else(|| ConnectError::data("the payload contains an array whose element type cannot be inferred"))?;
        // An element that does not fit the result is rejected when its value is built.
        for item in non_null_items {
            if let Some(next) = self.schema(None, item, depth)? {
                schema = merge_schemas(&schema, &next, NewFields::Ignore)?;
            }
        }
        Ok(schema)
    }

    fn value(&self, json: &Json, schema: &SchemaRef) -> Result<Value> {
        Ok(match (json, schema.schema_type()) {
            (Json::Null, _) => Value::Null,
            (Json::Boolean(flag), SchemaType::Boolean) => Value::Boolean(*flag),
            (Json::Integer(number), SchemaType::Int32) if is_int32(*number) => Value::Int32(*number as i32),
            (Json::Integer(number), SchemaType::Int64) => Value::Int64(*number),
            (Json::Integer(number), SchemaType::Float64) if is_float64(*number) => Value::Float64(*number as f64),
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

fn is_float64(number: i64) -> bool {
    number as f64 as i128 == i128::from(number)
}

fn conflicting_types_error() -> ConnectError {
    ConnectError::data("the payload contains an array whose elements, or a field of them, have no common type")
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

/// Whether a merged struct gets the fields that only the second one has.
#[derive(Clone, Copy, PartialEq)]
enum NewFields {
    Add,
    /// For the objects in nested arrays, to which [`MAX_MERGED_VALUES`] does not extend.
    Ignore,
}

/// Merges two struct schemas.
fn merge_structs(left: &Schema, right: &Schema, new_fields: NewFields) -> Result<SchemaBuilder> {
    let mut fields = left.fields().to_vec();
    for field in right.fields() {
        match left.field(&field.name) {
            Some((index, known)) => fields[index].schema = merge_schemas(&known.schema, &field.schema, new_fields)?,
            None if new_fields == NewFields::Add => fields.push(field.clone()),
            None => {}
        }
    }
    let builder = copy_metadata(left, SchemaBuilder::new_struct());
    Ok(fields.into_iter().fold(builder, |builder, field| builder.field(field.name, field.schema)))
}

/// Merges the schemas of two elements, or of a field that two objects share. If the first is null, the second
/// determines the type. If they have no common type, the first does.
fn merge_schemas(left: &SchemaRef, right: &SchemaRef, new_fields: NewFields) -> Result<SchemaRef> {
    use SchemaType::{Array, Bytes, Float64, Int32, Int64, Struct};

    match (left.schema_type(), right.schema_type()) {
        _ if left == right => Ok(left.clone()),
        // Only a null is inferred as BYTES.
        (Bytes, _) | (Int32, Int64) | (Int32 | Int64, Float64) => Ok(right.clone()),
        (Struct(_), Struct(_)) => merge_structs(left, right, new_fields)?.optional().try_build(),
        (Array(Some(left)), Array(Some(right))) => {
            SchemaBuilder::array(merge_schemas(left, right, NewFields::Ignore)?).optional().try_build()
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
    fn numbers_of_an_array_are_widened_if_that_is_exact() {
        for (text, data) in [
            (r#"{"a":[10,9.5,null]}"#, Some("Struct{a=[10.0, 9.5, null]}")),
            (r#"{"a":[5000000000,1]}"#, Some("Struct{a=[5000000000, 1]}")),
            (r#"{"a":[[1],[2.5]]}"#, Some("Struct{a=[[1.0], [2.5]]}")),
            (r#"{"a":[{"b":10},{"b":9.5}]}"#, Some("Struct{a=[Struct{b=10.0}, Struct{b=9.5}]}")),
            (
                r#"{"a":[{"b":[{"c":1}]},{"b":[{"c":5000000000}]}]}"#,
                Some("Struct{a=[Struct{b=[Struct{c=1}]}, Struct{b=[Struct{c=5000000000}]}]}"),
            ),
            (r#"{"a":[9007199254740993,0.5]}"#, None),
            (r#"{"a":[9223372036854775807,0.5]}"#, None),
            (r#"{"a":[1,"2"]}"#, None),
        ] {
            assert_eq!(read(&JsonExpander::default(), text).as_deref(), data, "{text}");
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
