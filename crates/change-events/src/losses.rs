//! Recognizes from a field's schema that a copy will lack some of its values.

use connect_api::Schema;

use crate::{FieldType, SourceColumn, TimeUnit};

/// Describes what a column has lost before it reached the sink.
pub fn encoding_loss(name: &str, schema: &Schema, field_type: &FieldType) -> Option<String> {
    let source = SourceColumn::of(schema);

    let loss = match field_type.element() {
        FieldType::Interval(TimeUnit::Micros) => "its months. Set interval.handling.mode=string on the source",
        FieldType::Time(TimeUnit::Millis) | FieldType::Timestamp(TimeUnit::Millis) if source.scale > Some(3) => {
            "its microseconds. Remove time.precision.mode from the source"
        }
        FieldType::Float64 if matches!(source.type_name, "NUMERIC" | "DECIMAL") => {
            "its exact digits. Remove decimal.handling.mode from the source"
        }
        FieldType::Bits(None) => "its leading zeros, because the bit string has no fixed length",
        _ => return None,
    };
    Some(format!("column {name} arrives without {loss}"))
}

/// Describes why existing rows will lack the source's values in a new column.
pub fn new_column_loss(name: &str, schema: &Schema, may_be_renamed: bool, lacks_default: bool) -> Option<String> {
    let cause = if may_be_renamed {
        "it may have been renamed"
    } else if has_computed_default(schema) {
        "the source computes its default"
    } else if lacks_default {
        "it has no default"
    } else {
        return None;
    };

    Some(format!("older rows lack the values of the new column {name}, because {cause}"))
}

/// Returns true if the default is recognizably Debezium's substitute for a function, such as `now()`.
pub fn has_computed_default(schema: &Schema) -> bool {
    let field_type = FieldType::of(schema);
    let Some(default) = schema.default_value().and_then(|value| field_type.to_plain(value)) else { return false };

    match field_type {
        FieldType::Uuid => default.as_str() == Some("00000000-0000-0000-0000-000000000000"),
        FieldType::Date | FieldType::Timestamp(_) | FieldType::ZonedTimestamp => {
            default.as_str().is_some_and(|text| "1970-01-01 00:00:00+00:00".starts_with(text))
        }
        _ => SourceColumn::of(schema).type_name.ends_with("SERIAL"),
    }
}
