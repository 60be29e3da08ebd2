//! Generates random values for the tests of all formats.

use std::sync::Arc;

use connect_api::schema::logical;
use connect_api::{SchemaRef, SchemaType, Struct, Value};

/// Returns a random value that is valid for `schema`.
pub fn random_value(rng: &mut fastrand::Rng, schema: &SchemaRef) -> Value {
    if schema.is_optional() && rng.u8(..4) == 0 {
        return Value::Null;
    }
    let count = rng.usize(..4);
    let physical = match schema.schema_type() {
        SchemaType::Int8 => rng.i8(..).into(),
        SchemaType::Int16 => rng.i16(..).into(),
        // A named INT32 is a Date or a Time. This range is valid for both.
        SchemaType::Int32 if schema.name().is_some() => rng.i32(0..86_400_000).into(),
        SchemaType::Int32 => rng.i32(..).into(),
        SchemaType::Int64 => (rng.i64(..) >> rng.u8(..64)).into(),
        SchemaType::Float32 => rng.f32().into(),
        SchemaType::Float64 => rng.f64().into(),
        SchemaType::Boolean => rng.bool().into(),
        SchemaType::String => (0..count).map(|_| rng.char(..)).collect::<String>().into(),
        SchemaType::Bytes => Value::Bytes((0..=count).map(|_| rng.u8(..)).collect::<Vec<u8>>().into()),
        SchemaType::Array(items) => {
            (0..count).map(|_| random_value(rng, items.as_ref().unwrap())).collect::<Vec<Value>>().into()
        }
        SchemaType::Map(keys, values) => {
            let is_text = *keys.as_ref().unwrap().schema_type() == SchemaType::String;
            let key = |index: usize| if is_text { Value::text(index.to_string()) } else { Value::Int64(index as i64) };
            let values = values.as_ref().unwrap();
            (0..count).map(|index| (key(index), random_value(rng, values))).collect::<Vec<(Value, Value)>>().into()
        }
        SchemaType::Struct(fields) => {
            let values = fields.iter().map(|field| random_value(rng, &field.schema)).collect();
            Value::Struct(Arc::new(Struct::from_values(schema.clone(), values).unwrap()))
        }
    };
    logical::from_physical(schema, physical).unwrap()
}
