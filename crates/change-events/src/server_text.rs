//! Describes fields whose values are in PostgreSQL's own text format.

use connect_api::{Schema, SchemaBuilder, SchemaType};

const NAME: &str = "connect.postgresql.Text";
const TYPE: &str = "type";

/// `type_name` is as in `pg_catalog.int4[]`. Only a built-in type has its schema.
pub fn schema(type_name: &str) -> SchemaBuilder {
    SchemaBuilder::new(SchemaType::String).name(NAME).version(1).parameter(TYPE, type_name)
}

pub(crate) fn type_name(schema: &Schema) -> Option<&str> {
    schema.parameters().get(TYPE).filter(|_| schema.name() == Some(NAME)).map(String::as_str)
}

/// Returns the non-null elements of an array with any dimensions. They still have their backslash escapes.
pub fn array_elements(text: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let mut is_escaped = false;

    let is_delimiter = move |letter: char| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;

        !is_quoted && matches!(letter, '{' | '}' | ',')
    };

    // The first part has the bounds.
    let elements = text.split(is_delimiter).skip(1).filter(|part| !matches!(*part, "" | "NULL"));
    elements.map(|part| part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(part))
}

pub fn unescape(element: &str) -> String {
    let parts: Vec<String> = element.split(r"\\").map(|part| part.replace('\\', "")).collect();

    parts.join(r"\")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_are_found_in_any_dimension() {
        let elements = array_elements(r#"[0:1][1:3]={{a,NULL,"NULL"},{"","{b,\"","c\\"}}"#);

        assert_eq!(Vec::from_iter(elements.map(unescape)), ["a", "NULL", "", "{b,\"", "c\\"]);
    }
}
