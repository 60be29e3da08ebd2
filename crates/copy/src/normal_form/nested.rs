//! Normalizes arrays and JSON documents. Both are parsed without converting their numbers, which would round them.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::Form;

/// MySQL's limit for a JSON document.
const DEPTH_MAX: usize = 100;

/// Sorts the members of objects, and removes the spaces and the optional escapes.
pub(super) fn write_json(text: &str, depth: usize, out: &mut Vec<u8>) -> Option<()> {
    match text.trim_start().bytes().next().filter(|_| depth <= DEPTH_MAX)? {
        b'{' => {
            out.push(b'{');
            for (name, value) in serde_json::from_str::<BTreeMap<String, &RawValue>>(text).ok()? {
                serde_json::to_writer(&mut *out, &name).ok()?;
                out.push(b':');
                write_json(value.get(), depth + 1, out)?;
                out.push(b',');
            }
            close(b'}', out);
        }
        b'[' => {
            out.push(b'[');
            for element in serde_json::from_str::<Vec<&RawValue>>(text).ok()? {
                write_json(element.get(), depth + 1, out)?;
                out.push(b',');
            }
            close(b']', out);
        }
        b'"' => serde_json::to_writer(out, &serde_json::from_str::<String>(text).ok()?).ok()?,
        _ => Form::Number.write(text.trim().as_bytes(), out),
    }

    Some(())
}

/// Converts a PostgreSQL array of one dimension, or a JSON array, to a JSON array of normal forms.
pub(super) fn write_array(form: &Form, text: &str, out: &mut Vec<u8>) -> Option<()> {
    let elements = if text.starts_with('{') { postgres_elements(text)? } else { json_elements(text)? };

    out.push(b'[');
    for element in elements {
        let normalized = element.map(|element| {
            let mut normalized = Vec::new();
            form.write(element.as_bytes(), &mut normalized);
            String::from_utf8(normalized)
        });

        serde_json::to_writer(&mut *out, &normalized.transpose().ok()?).ok()?;
        out.push(b',');
    }

    close(b']', out);
    Some(())
}

fn close(bracket: u8, out: &mut Vec<u8>) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

fn json_elements(text: &str) -> Option<Vec<Option<String>>> {
    let elements: Vec<&RawValue> = serde_json::from_str(text).ok()?;
    let unquote =
        |element: &RawValue| serde_json::from_str(element.get()).unwrap_or_else(|_| Some(element.to_string()));

    Some(elements.into_iter().map(unquote).collect())
}

fn postgres_elements(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.strip_prefix('{')?.strip_suffix('}').filter(|inner| !inner.starts_with('{'))?;
    let mut elements = Vec::new();

    while !rest.is_empty() {
        let Some(quoted) = rest.strip_prefix('"') else {
            let (element, next) = rest.split_once(',').unwrap_or((rest, ""));
            elements.push((element != "NULL").then(|| element.to_owned()));
            rest = next;
            continue;
        };

        let mut element = String::new();
        let mut chars = quoted.chars();
        loop {
            match chars.next()? {
                '"' => break,
                '\\' => element.push(chars.next()?),
                other => element.push(other),
            }
        }

        elements.push(Some(element));
        rest = chars.as_str().trim_start_matches(',');
    }

    Some(elements)
}
