//! Reads fields and keys from records, and writes them into paths.

use std::fmt::Write;

use connect_api::Value;

use super::Escaping;

/// Returns the field with a name such as `address.city`. A field that a map lacks is null, because schemaless data
/// usually omits nulls.
pub fn find<'a>(value: &'a Value, name: &str) -> Result<&'a Value, String> {
    if !matches!(value, Value::Struct(_) | Value::Map(_)) {
        return Err(format!(
            "the path needs the field {name:?}, but the record's value {}",
            if value.is_null() {
                "is null. Drop tombstones with a Filter transformation and the RecordIsTombstone predicate"
            } else {
                "has no fields. Use a value.converter that parses it"
            }
        ));
    }
    let nested = || {
        name.split('.').try_fold(value, |parent, name| match parent {
            Value::Null | Value::Map(_) => Some(child(parent, name).unwrap_or(&Value::Null)),
            _ => child(parent, name),
        })
    };
    child(value, name).or_else(nested).ok_or_else(|| {
        format!("the path needs the field {name:?}, which the record's value does not have. Check the field's name")
    })
}

fn child<'a>(parent: &'a Value, name: &str) -> Option<&'a Value> {
    match parent {
        Value::Struct(fields) => fields.get_or_default(name),
        Value::Map(entries) => {
            entries.iter().find(|(key, _)| matches!(key, Value::String(key) if **key == *name)).map(|(_, value)| value)
        }
        _ => None,
    }
}

/// Appends the value of a partition field.
pub fn push_field(record_value: &Value, name: &str, escaping: Escaping, out: &mut String) -> Result<(), String> {
    match find(record_value, name)? {
        Value::Array(_) | Value::Map(_) | Value::Struct(_) | Value::Bytes(_) => {
            return Err(format!(
                "the field {name:?} cannot name a directory. Partition by a string, number, boolean, date or time"
            ));
        }
        Value::String(text) => escaping.push(text, out),
        value => push_key(value, escaping, out),
    }
    Ok(())
}

/// Appends a key as Java's `toString` writes it, except that bytes are read as text.
pub fn push_key(key: &Value, escaping: Escaping, out: &mut String) {
    // Inside a container, a string must not look like the container's own punctuation.
    let inner = escaping.and(",=[]{}");
    let separator = |index: usize, separator: &'static str| if index == 0 { "" } else { separator };
    match key {
        Value::Null => escaping.push_null(out),
        Value::String(text) => escaping.push_name(text, out),
        Value::Bytes(bytes) => escaping.push_bytes(bytes, out),
        Value::Struct(value) => {
            out.push_str("Struct{");
            let fields = value.schema().fields().iter().zip(value.values()).filter(|(_, value)| !value.is_null());
            for (index, (field, value)) in fields.enumerate() {
                out.push_str(separator(index, ","));
                inner.push(&field.name, out);
                out.push('=');
                push_key(value, inner, out);
            }
            out.push('}');
        }
        Value::Map(entries) => {
            out.push('{');
            for (index, (key, value)) in entries.iter().enumerate() {
                out.push_str(separator(index, ", "));
                push_key(key, inner, out);
                out.push('=');
                push_key(value, inner, out);
            }
            out.push('}');
        }
        Value::Array(elements) => {
            out.push('[');
            for (index, element) in elements.iter().enumerate() {
                out.push_str(separator(index, ", "));
                push_key(element, inner, out);
            }
            out.push(']');
        }
        scalar => {
            let _ = write!(EscapingWriter { escaping, out }, "{scalar}");
        }
    }
}

/// Escapes the colons of times where that is needed.
struct EscapingWriter<'a> {
    escaping: Escaping,
    out: &'a mut String,
}

impl Write for EscapingWriter<'_> {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        // A decimal point may arrive on its own, but it is never a whole name.
        if text == "." {
            self.out.push('.')
        } else {
            self.escaping.push(text, self.out)
        }
        Ok(())
    }
}
