//! Converts JSON to Connect values as described by a [`MappedType`].

use std::cmp::Reverse;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::schema::logical;
use connect_api::{ByteString, ConnectError, Decimal, Logical, Result, Schema, SchemaRef, SchemaType, Struct, Value};
use connect_json::{Json, Object};

use super::documents::type_of;
use super::dropped::DroppedProperties;
use super::mapped_type::{Fields, MappedKind, MappedType, Origin};
use super::names::{KEY, VALUE};
use crate::absent_fields::AbsentFieldBudget;
use crate::maps::dedup_keys;

/// 2^53, up to which a double represents every integer exactly.
const MAX_EXACT_DOUBLE: f64 = 9_007_199_254_740_992.0;

/// The state of reading one record.
#[derive(Default)]
struct ReadState {
    absent: AbsentFieldBudget,
    dropped: DroppedProperties,
}

/// How well a value matches a union member.
#[derive(Debug, Clone, Copy, Default)]
struct MatchScore {
    /// The number of the value's properties that have a field in the member.
    matched_properties: usize,
    /// Whether reading the value as this member would drop a property.
    drops_properties: bool,
}

impl MatchScore {
    fn plus(self, other: MatchScore) -> MatchScore {
        MatchScore {
            matched_properties: self.matched_properties + other.matched_properties,
            drops_properties: self.drops_properties || other.drops_properties,
        }
    }
}

impl MappedType {
    /// Converts a JSON value to a Connect value.
    pub fn read(&self, json: &Json) -> Result<Value> {
        self.read_with_state(json, &mut ReadState::default())
    }

    /// Converts a record, and also returns the properties that were dropped because they have no field.
    pub fn read_record(&self, json: &Json) -> Result<(Value, DroppedProperties)> {
        let mut state = ReadState::default();
        Ok((self.read_with_state(json, &mut state)?, state.dropped))
    }

    fn read_with_state(&self, json: &Json, state: &mut ReadState) -> Result<Value> {
        let Some(schema) = &self.schema else { return schemaless(json) };
        Ok(match (&self.kind, json) {
            (_, Json::Null) if self.keeps_null => Value::Null,
            (_, Json::Null) => self.missing_value()?,
            (MappedKind::Scalar, json) => match &self.written_as {
                Some(writer_schema) => convert_unit(writer_schema, schema, json)?,
                None => read_scalar(schema, json)?,
            },
            (MappedKind::JsonText(..), json) => json_text(json)?,
            (MappedKind::Array(items), Json::Array(elements)) => {
                elements.iter().map(|json| items.read_with_state(json, state)).collect::<Result<Vec<Value>>>()?.into()
            }
            (MappedKind::Map(values), Json::Object(fields)) => {
                let entry = |(name, json): (&ByteString, &Json)| {
                    Ok((Value::String(name.clone()), values.read_with_state(json, state)?))
                };
                fields.iter().map(entry).collect::<Result<Vec<(Value, Value)>>>()?.into()
            }
            (MappedKind::Entries(entry_types), Json::Array(elements)) => {
                let entries =
                    elements.iter().map(|json| read_entry(entry_types, json, state)).collect::<Result<Vec<_>>>()?;
                dedup_keys(entries).into()
            }
            (MappedKind::Struct(fields), Json::Object(object)) => read_struct(schema, fields, object, state)?,
            (MappedKind::OneOf(members), json) => read_union(schema, members, json, state)?,
            (_, json) => return Err(type_mismatch(schema, json)),
        })
    }

    fn missing_value(&self) -> Result<Value> {
        self.if_missing.clone().ok_or_else(|| {
            let remedy = match self.required {
                true => "",
                false => "; set use.optional.for.nonrequired=true to allow missing properties that are not 'required'",
            };
            ConnectError::data(format!("a value is null or missing, but its schema is not optional{remedy}"))
        })
    }

    /// Scores how well a value matches this type. Returns `None` if it does not match.
    fn score(&self, json: &Json) -> Option<MatchScore> {
        let zero_score = MatchScore::default();
        if self.schema.is_none() {
            return Some(zero_score);
        }
        if !(self.allowed.is_empty() || self.allowed.contains(json) || (self.nullable && *json == Json::Null)) {
            return None;
        }
        match (&self.kind, json) {
            (_, Json::Null) => self.if_missing.as_ref().map(|_| zero_score),
            (MappedKind::JsonText(_, types), json) => {
                let has_type = |name: &String| name == type_of(json) || (name == "number" && json.is_number());
                (types.is_empty() || types.iter().any(has_type)).then_some(zero_score)
            }
            (MappedKind::Struct(fields), Json::Object(object)) => struct_score(fields, object),
            (MappedKind::Array(items), Json::Array(elements)) => {
                elements.iter().try_fold(zero_score, |sum, json| Some(sum.plus(items.score(json)?)))
            }
            (MappedKind::Map(values), Json::Object(fields)) => {
                fields.iter().try_fold(zero_score, |sum, (_, json)| Some(sum.plus(values.score(json)?)))
            }
            // Score the entries without reading them. Reading them here would read their nested values twice at every
            // level.
            (MappedKind::Entries(entry_types), Json::Array(elements)) => {
                elements.iter().try_fold(zero_score, |sum, json| {
                    let object = json.as_object()?;
                    let score_of =
                        |child: &MappedType, name: &str| child.score(object.get(name).unwrap_or(&Json::Null));
                    Some(sum.plus(score_of(&entry_types[0], KEY)?).plus(score_of(&entry_types[1], VALUE)?))
                })
            }
            (MappedKind::OneOf(members), json) => best_member(members, json).map(|(_, score)| score),
            _ => self.read(json).ok().map(|_| zero_score),
        }
    }
}

fn struct_score(fields: &Fields, object: &Object) -> Option<MatchScore> {
    let (mut sum, mut mandatory_count) = (MatchScore::default(), 0);
    for (guess, (name, json)) in object.iter().enumerate() {
        let field = fields.position_near(guess, name).map(|position| &fields.entries[position].1);
        match field.map(|field| (field, field.score(json))) {
            Some((field, Some(score))) => {
                sum = sum.plus(MatchScore { matched_properties: score.matched_properties + 1, ..score });
                mandatory_count += usize::from(field.if_missing.is_none());
            }
            Some((field, None)) if field.origin != Origin::Conditional => return None,
            _ => sum.drops_properties = true,
        }
    }
    (mandatory_count == fields.mandatory_count()).then_some(sum)
}

/// Selects the union member for a value. Prefers a member that drops nothing, then the one that declares the most
/// properties, then typed data over JSON text, and then the first.
fn best_member(members: &[MappedType], json: &Json) -> Option<(usize, MatchScore)> {
    let best_among = |combined: bool| {
        let candidates = members.iter().enumerate();
        let candidates = candidates.filter(|(_, member)| (member.origin == Origin::Combined) == combined);
        candidates.filter_map(|(position, member)| Some((position, member.score(json)?))).max_by_key(
            |&(position, score)| {
                (
                    !score.drops_properties,
                    score.matched_properties,
                    !matches!(members[position].kind, MappedKind::JsonText(..)),
                    Reverse(position),
                )
            },
        )
    };
    let (position, score) = best_among(false)?;
    // Fall back to the member that combines all others, if it keeps more properties.
    let combined = if score.drops_properties { best_among(true) } else { None };
    Some(combined.filter(|(_, other)| other.matched_properties > score.matched_properties).unwrap_or((position, score)))
}

fn json_text(json: &Json) -> Result<Value> {
    let text = json.to_bytes().ok().and_then(|bytes| ByteString::try_from(bytes).ok());
    text.map(Value::String).ok_or_else(|| ConnectError::data("a value is nested too deeply to be stored as JSON text"))
}

/// Converts a schemaless value. Its numbers become INT64 or FLOAT64. A number that is too large for these types is
/// rejected rather than changed.
fn schemaless(json: &Json) -> Result<Value> {
    let (mut pending, mut next) = (Vec::new(), Some(json));
    while let Some(json) = next {
        match json {
            Json::Array(items) => pending.extend(items),
            Json::Object(object) => pending.extend(object.iter().map(|(_, value)| value)),
            Json::BigInteger(_) => return Err(too_large("INT64")),
            Json::Fraction(_) if !json.to_f64().is_finite() => return Err(too_large("FLOAT64")),
            _ => {}
        }
        next = pending.pop();
    }
    Ok(json.clone().into_value())
}

fn too_large(type_name: &str) -> ConnectError {
    ConnectError::data(format!("a number without a type is too large for {type_name}; give it a type in the schema"))
}

/// Reads a value with the writer's logical type, and converts it to the reader's.
fn convert_unit(writer_schema: &Schema, expected: &Schema, json: &Json) -> Result<Value> {
    match (read_scalar(writer_schema, json)?, expected.logical()) {
        (Value::Decimal(number), Some(Logical::Decimal)) => {
            rescale(&number, logical::scale_of(expected)?).map(Value::from)
        }
        _ => Err(ConnectError::data(format!(
            "the value was written as {}, but the latest schema expects {}",
            writer_schema.name().unwrap_or_default(),
            expected.name().unwrap_or_default()
        ))),
    }
}

/// Rescales a number, and fails if that would require rounding.
pub fn rescale(number: &Decimal, scale: i32) -> Result<Decimal> {
    let digits = number.scale.abs_diff(scale);
    let power =
        (digits as usize <= connect_json::MAX_NUMBER_CHARACTERS).then(|| Decimal::new(10, 0).unscaled.pow(digits));
    let unscaled = power.and_then(|power| match scale >= number.scale {
        true => Some(&number.unscaled * power),
        false => Some(&number.unscaled / &power).filter(|quotient| quotient * power == number.unscaled),
    });
    unscaled.map(|unscaled| Decimal { unscaled, scale }).ok_or_else(|| {
        ConnectError::data(format!("a Decimal with scale {} does not fit scale {scale} without rounding", number.scale))
    })
}

/// Converts a scalar value.
fn read_scalar(schema: &Schema, json: &Json) -> Result<Value> {
    let physical = match (schema.schema_type(), json) {
        (SchemaType::Boolean, Json::Boolean(flag)) => Some(Value::Boolean(*flag)),
        (SchemaType::Int8, json) => integer(json).map(Value::Int8),
        (SchemaType::Int16, json) => integer(json).map(Value::Int16),
        (SchemaType::Int32, json) => integer(json).map(Value::Int32),
        (SchemaType::Int64, json) => integer(json).map(Value::Int64),
        (SchemaType::Float32, json) if json.is_number() => {
            Some(json.to_f32()).filter(|number| number.is_finite()).map(Value::Float32)
        }
        (SchemaType::Float64, json) if json.is_number() => {
            Some(json.to_f64()).filter(|number| number.is_finite()).map(Value::Float64)
        }
        (SchemaType::Float32, Json::String(text)) => parse_non_finite(text).map(|number| Value::Float32(number as f32)),
        (SchemaType::Float64, Json::String(text)) => parse_non_finite(text).map(Value::Float64),
        (SchemaType::String, Json::String(text)) => Some(Value::String(text.clone())),
        (SchemaType::Bytes, Json::String(text)) => {
            STANDARD.decode(text.as_bytes()).ok().map(|bytes| Value::Bytes(bytes.into()))
        }
        (SchemaType::Bytes, json) if schema.logical() == Some(Logical::Decimal) => json.to_decimal().map(Value::from),
        _ => None,
    };
    // The original error is discarded because it contains the value, and record data must not be logged.
    physical.and_then(|value| logical::from_physical(schema, value).ok()).ok_or_else(|| type_mismatch(schema, json))
}

fn integer<T: TryFrom<i128>>(json: &Json) -> Option<T> {
    T::try_from(exact_integer(json)?).ok()
}

/// Returns the value of an integer. JSON Schema also treats 5.0 as an integer.
pub fn exact_integer(json: &Json) -> Option<i128> {
    match json {
        Json::Integer(number) => Some((*number).into()),
        Json::BigInteger(number) => number.try_into().ok(),
        Json::Fraction(_) => match json.to_f64() {
            number if number.abs() < MAX_EXACT_DOUBLE => (number.fract() == 0.0).then_some(number as i128),
            _ => decimal_to_integer(json.to_decimal()?),
        },
        _ => None,
    }
}

/// Converts a decimal without a fractional part, such as 1e18.
fn decimal_to_integer(Decimal { unscaled, scale }: Decimal) -> Option<i128> {
    let (digits, power) = (i128::try_from(unscaled).ok()?, 10_i128.checked_pow(scale.unsigned_abs())?);
    if scale > 0 { (digits % power == 0).then_some(digits / power) } else { digits.checked_mul(power) }
}

/// Parses NaN and the infinities, which JSON represents as strings.
fn parse_non_finite(text: &str) -> Option<f64> {
    match text {
        "NaN" => Some(f64::NAN),
        "Infinity" => Some(f64::INFINITY),
        "-Infinity" => Some(f64::NEG_INFINITY),
        _ => None,
    }
}

fn read_entry([key, value]: &[MappedType; 2], json: &Json, state: &mut ReadState) -> Result<(Value, Value)> {
    let object = json.as_object().ok_or_else(|| ConnectError::data("a map entry is not an object"))?;
    object.iter().filter(|(name, _)| ![KEY, VALUE].contains(&&***name)).for_each(|(name, _)| state.dropped.add(name));
    let mut read_property =
        |child: &MappedType, name: &str| child.read_with_state(object.get(name).unwrap_or(&Json::Null), state);
    Ok((read_property(key, KEY)?, read_property(value, VALUE)?))
}

fn read_struct(schema: &SchemaRef, fields: &Fields, object: &Object, state: &mut ReadState) -> Result<Value> {
    let with_field_name = |name: &str, error: ConnectError| ConnectError::data(format!("field '{name}': {error}"));
    state.absent.add(fields.entries.len().saturating_sub(object.len()))?;
    let (mut values, mut guess) = (vec![Value::Null; fields.entries.len()], 0);
    for (name, json) in object.iter() {
        let Some(position) = fields.position_near(guess, name) else {
            state.dropped.add(name);
            continue;
        };
        guess = position + 1;
        let (field, dropped_before) = (&fields.entries[position].1, state.dropped.count);
        match field.read_with_state(json, state) {
            Ok(value) => {
                values[position] = value;
                state.dropped.prefix_since(dropped_before, name);
            }
            Err(_) if field.origin == Origin::Conditional => {
                state.dropped.truncate(dropped_before);
                state.dropped.add(name);
            }
            Err(error) => return Err(with_field_name(name, error)),
        }
    }
    for (value, (name, field)) in values.iter_mut().zip(&fields.entries).filter(|(value, _)| value.is_null()) {
        if !(field.keeps_null && object.get(name) == Some(&Json::Null)) {
            *value = field.missing_value().map_err(|error| with_field_name(name, error))?;
        }
    }
    Ok(Struct::from_values(schema.clone(), values)?.into())
}

fn read_union(schema: &SchemaRef, members: &[MappedType], json: &Json, state: &mut ReadState) -> Result<Value> {
    state.absent.add(members.len())?;
    let (index, _) = best_member(members, json).ok_or_else(|| {
        ConnectError::data(format!("a value of type {} matches no branch of its oneOf", type_of(json)))
    })?;
    let mut values = vec![Value::Null; members.len()];
    values[index] = members[index].read_with_state(json, state)?;
    Ok(Struct::from_values(schema.clone(), values)?.into())
}

fn type_mismatch(schema: &Schema, json: &Json) -> ConnectError {
    let name = schema.name().map(|name| format!(" ({name})")).unwrap_or_default();
    let kind = schema.schema_type().name();
    ConnectError::data(format!("a value of type {} does not match the schema type {kind}{name}", type_of(json)))
}
