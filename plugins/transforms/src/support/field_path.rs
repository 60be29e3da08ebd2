//! Parses paths to nested fields, and looks up the fields that they refer to (KIP-821).

use std::fmt;

use connect_api::{
    ConfigKey, ConnectError, Importance, ParsedConfig, Result, SchemaRef, SchemaType, Type, Validator, Value,
};

use super::{NullPolicy, map_get};

/// The setting that selects the field name syntax.
const SYNTAX: &str = "field.syntax.version";

/// The syntax of field names in settings (Java: `FieldSyntaxVersion`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldSyntax {
    /// The literal name of a top-level field.
    V1,
    /// A dot-separated path to a nested field. Names that contain dots are wrapped in backticks.
    V2,
}

impl FieldSyntax {
    /// Defines the `field.syntax.version` setting.
    pub fn key() -> ConfigKey {
        let documentation = "The syntax of field names. With V1, a name refers to a top-level field. With V2, dots \
                             separate nested fields, and a name that contains dots must be wrapped in backticks.";
        ConfigKey::new(SYNTAX, Type::String, Importance::High, documentation)
            .default_value("V1")
            .validator(Validator::one_of_ignoring_case(&["V1", "V2"]))
    }

    /// Reads the `field.syntax.version` setting.
    pub fn from_config(config: &ParsedConfig) -> FieldSyntax {
        if config.string(SYNTAX).eq_ignore_ascii_case("V2") { FieldSyntax::V2 } else { FieldSyntax::V1 }
    }
}

/// The path to a possibly nested field (Java: `SingleFieldPath`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldPath {
    /// The names of the enclosing fields, outermost first.
    parents: Vec<String>,
    last: String,
}

/// Joins the names with dots.
impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parents.iter().try_for_each(|name| write!(f, "{name}."))?;
        f.write_str(&self.last)
    }
}

impl FieldPath {
    /// Parses a path. Returns a `Config` error if it is invalid.
    pub fn parse(text: &str, syntax: FieldSyntax) -> Result<FieldPath> {
        let mut names = match syntax {
            FieldSyntax::V1 => vec![text.to_owned()],
            FieldSyntax::V2 => split_path(text)?,
        };
        match names.pop() {
            Some(last) => Ok(FieldPath { parents: names, last }),
            None => Err(ConnectError::config("the field path must not be empty")),
        }
    }

    /// Returns the schema of the field, or `None` if it does not exist. Returns a `Data` error if the path passes
    /// through anything other than a struct.
    pub fn schema_from<'a>(&self, schema: &'a SchemaRef) -> Result<Option<&'a SchemaRef>> {
        let mut current = schema;
        for name in self.parents.iter().chain([&self.last]) {
            if !matches!(current.schema_type(), SchemaType::Struct(_)) {
                return Err(no_fields_error(name, current.schema_type().name()));
            }
            match current.field(name) {
                Some((_, field)) => current = &field.schema,
                None => return Ok(None),
            }
        }
        Ok(Some(current))
    }

    /// Returns the value of the field in a struct or map, or `None` if it does not exist. Returns a `Data` error if
    /// the path passes through a value that has no fields.
    pub fn find<'a>(&self, value: &'a Value, nulls: NullPolicy) -> Result<Option<&'a Value>> {
        let mut current = value;
        for name in &self.parents {
            match get_field(current, name, NullPolicy::Replace)? {
                None | Some(Value::Null) => return Ok(None),
                Some(inner) => current = inner,
            }
        }
        get_field(current, &self.last, nulls)
    }
}

fn get_field<'a>(data: &'a Value, name: &str, nulls: NullPolicy) -> Result<Option<&'a Value>> {
    match data {
        Value::Struct(data) => {
            Ok(data.schema().field(name).map(|(index, field)| nulls.apply(&field.schema, &data.values()[index])))
        }
        Value::Map(map) => Ok(map_get(map, name)),
        other => Err(no_fields_error(name, other.type_name())),
    }
}

fn no_fields_error(name: &str, type_name: &str) -> ConnectError {
    ConnectError::data(format!("cannot look up the field {name:?} in a value of type {type_name}, which has no fields"))
}

/// Splits a V2 path into field names. An empty path has no names.
fn split_path(path: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    let mut rest = path;
    while !rest.is_empty() {
        let (name, tail) = match rest.strip_prefix('`') {
            Some(quoted) => parse_quoted_name(quoted).ok_or_else(|| {
                let remedy = "a name in backticks needs a closing backtick before a dot or at the end of the path";
                ConnectError::config(format!("invalid field path {path:?}: {remedy}"))
            })?,
            None => {
                let (name, tail) = rest.split_once('.').unwrap_or((rest, ""));
                (name.to_owned(), tail)
            }
        };
        names.push(name);
        rest = tail;
    }
    if path.ends_with('.') {
        names.push(String::new());
    }
    Ok(names)
}

/// Parses a quoted name whose opening backtick has been removed. Returns the name and the rest of the path after the
/// following dot.
///
/// The name ends at a backtick that precedes a dot or the end of the path. Any other backtick is part of the name. A
/// backslash escapes a backtick that precedes a dot.
fn parse_quoted_name(quoted: &str) -> Option<(String, &str)> {
    let is_unescaped = |&(name, _): &(&str, &str)| !name.ends_with('\\');
    let before_dot = quoted.match_indices("`.").map(|(index, _)| (&quoted[..index], &quoted[index + 2..]));
    let at_end = quoted.strip_suffix('`').map(|name| (name, ""));
    let (name, rest) = before_dot.chain(at_end).find(is_unescaped)?;
    Some((name.replace("\\`.", "`."), rest))
}

#[cfg(test)]
mod tests {
    use connect_api::ErrorKind;

    use super::*;

    #[test]
    fn paths_are_parsed_like_java() {
        let cases: &[(&str, &[&str])] = &[
            ("a", &["a"]),
            ("a.b.c", &["a", "b", "c"]),
            ("a..b.", &["a", "", "b", ""]),
            (".", &["", ""]),
            ("`a.b`.c", &["a.b", "c"]),
            ("a.`b.c`", &["a", "b.c"]),
            ("`a`b`.c", &["a`b", "c"]),
            ("`a\\`.b`.c", &["a`.b", "c"]),
            ("`a\\`b`", &["a\\`b"]),
            ("a`b.c", &["a`b", "c"]),
            ("`a`.", &["a", ""]),
        ];
        for (path, expected) in cases {
            assert_eq!(split_path(path).unwrap(), *expected, "{path}");
        }
        for path in ["`a", "`a.b`c", "`a\\`", "a.`", ""] {
            let error = FieldPath::parse(path, FieldSyntax::V2).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Config, "{path}");
        }
        assert_eq!(FieldPath::parse("a.b", FieldSyntax::V1).unwrap().last, "a.b");
    }

    #[test]
    fn path_resolves_through_nested_maps() {
        let inner = Value::from(vec![(Value::text("b"), Value::Int8(1))]);
        let data = Value::from(vec![(Value::text("a"), inner), (Value::text("n"), Value::Null)]);
        let find = |path: &str| {
            let path = FieldPath::parse(path, FieldSyntax::V2).unwrap();
            path.find(&data, NullPolicy::Replace).map(|found| found.cloned())
        };
        assert_eq!(find("a.b").unwrap(), Some(Value::Int8(1)));
        assert_eq!(find("a.c").unwrap(), None);
        assert_eq!(find("n.b").unwrap(), None);
        assert!(find("a.b.c").is_err());
    }
}
