//! Models and parses Avro schemas (specification 1.12), including their properties. Names are resolved during parsing,
//! so all references to a named type share one definition.
//!
//! A reference to a record from inside its own definition is a [`Kind::Reference`], which [`Document::resolve`]
//! follows. The types therefore form no cycles in memory.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use connect_api::{ByteString, ConnectError, Result};
use connect_json::{Json, Object};

use super::names::{self, ANYTHING, CONNECT_NAME, INTERNAL_TYPE, KEY, LOGICAL_TYPE, MAP_ENTRY, MAP_ENTRY_TYPE, VALUE};

/// The maximum nesting depth of types, including those referenced by name. Unions do not count as a level. The limit
/// keeps recursive traversals from overflowing the stack.
pub const MAX_DEPTH: usize = 100;

/// The maximum size of a fixed in bytes. Decimals are padded to the declared size, and a larger value would not fit in
/// a Kafka record.
const MAX_FIXED_BYTES: i64 = 16 * 1024 * 1024;

/// A parsed schema together with the named types that it may refer to.
#[derive(Debug)]
pub struct Document {
    /// The top-level type.
    pub root: Arc<AvroType>,
    named: HashMap<String, Option<Arc<AvroType>>>,
}

impl Document {
    /// Returns the record that a [`Kind::Reference`] refers to. Any other type is returned unchanged.
    pub fn resolve<'a>(&'a self, avro: &'a Arc<AvroType>) -> &'a Arc<AvroType> {
        match (&avro.kind, &avro.name) {
            (Kind::Reference, Some(name)) => self.named.get(name).and_then(Option::as_ref).unwrap_or(avro),
            _ => avro,
        }
    }
}

/// An Avro type with its name, documentation and properties.
#[derive(Debug)]
pub struct AvroType {
    pub kind: Kind,
    /// The full name of a record, an enum or a fixed.
    pub name: Option<String>,
    /// Other full names of a named type.
    pub aliases: Vec<String>,
    pub doc: Option<ByteString>,
    /// Custom properties, which the Avro specification does not define.
    pub props: Object,
    /// The nesting depth of this type, including itself.
    pub height: usize,
    /// Whether this type is or contains a recursive type.
    pub has_recursion: bool,
}

/// The Avro types.
#[derive(Debug)]
pub enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    /// The size in bytes.
    Fixed(usize),
    /// The symbols, and the default that replaces an unknown symbol.
    Enum(Arc<Symbols>, Option<ByteString>),
    /// The element type.
    Array(Arc<AvroType>),
    /// The value type. Keys are strings.
    Map(Arc<AvroType>),
    Union(Vec<Arc<AvroType>>),
    Record(Vec<Field>),
    /// Confluent's record for schemaless data.
    Schemaless,
    /// A recursive reference to the record named by [`AvroType::name`].
    Reference,
}

/// The symbols of an enum.
#[derive(Debug)]
pub struct Symbols {
    /// The symbols in schema order.
    pub list: Vec<ByteString>,
    indexes: HashMap<ByteString, usize>,
}

impl Symbols {
    /// Returns the index that encodes a symbol.
    pub fn index(&self, symbol: &str) -> Option<usize> {
        self.indexes.get(symbol).copied()
    }
}

/// A field of a record.
#[derive(Debug)]
pub struct Field {
    pub name: ByteString,
    pub aliases: Vec<String>,
    pub schema: Arc<AvroType>,
    pub doc: Option<ByteString>,
    pub default: Option<Json>,
    /// Custom properties, which the Avro specification does not define.
    pub props: Object,
}

impl AvroType {
    fn new(kind: Kind, props: Object) -> Result<AvroType> {
        let children: Vec<&Arc<AvroType>> = match &kind {
            Kind::Array(inner) | Kind::Map(inner) => vec![inner],
            Kind::Union(types) => types.iter().collect(),
            Kind::Record(fields) => fields.iter().map(|field| &field.schema).collect(),
            _ => Vec::new(),
        };
        let own_level = usize::from(!matches!(kind, Kind::Union(_)));
        let height = children.iter().map(|child| child.height).max().unwrap_or(0) + own_level;
        let has_recursion = matches!(kind, Kind::Reference) || children.iter().any(|child| child.has_recursion);
        match height <= MAX_DEPTH {
            true => Ok(AvroType { kind, name: None, aliases: Vec::new(), doc: None, props, height, has_recursion }),
            false => Err(too_deep()),
        }
    }

    /// The keyword of the type in a schema, such as `int` or `record`.
    pub fn keyword(&self) -> &'static str {
        match self.kind {
            Kind::Null => "null",
            Kind::Boolean => "boolean",
            Kind::Int => "int",
            Kind::Long => "long",
            Kind::Float => "float",
            Kind::Double => "double",
            Kind::Bytes => "bytes",
            Kind::String => "string",
            Kind::Fixed(_) => "fixed",
            Kind::Enum(..) => "enum",
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
            Kind::Union(_) => "union",
            Kind::Record(_) | Kind::Schemaless | Kind::Reference => "record",
        }
    }

    /// Returns the label that identifies the type in a union: its full name, or else its keyword.
    pub fn label(&self) -> &str {
        self.name.as_deref().unwrap_or(self.keyword())
    }

    /// Describes the type for error messages, such as `int (date)` or `record com.x.Order`.
    pub fn describe(&self) -> String {
        let name = self.name.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
        let logical = self.string_prop(LOGICAL_TYPE).or(self.string_prop(CONNECT_NAME).filter(|_| self.name.is_none()));
        let logical = logical.map(|logical| format!(" ({logical})")).unwrap_or_default();
        format!("{}{name}{logical}", self.keyword())
    }

    /// Whether two definitions agree in everything but documentation and aliases. Nested named types are compared by
    /// name, because the parser has already checked that each name has only one definition.
    fn is_equivalent(&self, other: &AvroType) -> bool {
        let is_same_type =
            |a: &Arc<AvroType>, b: &Arc<AvroType>| a.name == b.name && (a.name.is_some() || a.is_equivalent(b));
        let is_same_field =
            |a: &Field, b: &Field| a.name == b.name && a.default == b.default && is_same_type(&a.schema, &b.schema);
        let [props, other_props] = [self, other].map(|avro| avro.props.iter().collect::<HashMap<_, _>>());
        props == other_props
            && match (&self.kind, &other.kind) {
                (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
                (Kind::Enum(a, a_default), Kind::Enum(b, b_default)) => a.list == b.list && a_default == b_default,
                (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => is_same_type(a, b),
                (Kind::Union(a), Kind::Union(b)) => {
                    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same_type(a, b))
                }
                (Kind::Record(a), Kind::Record(b)) => {
                    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same_field(a, b))
                }
                _ => self.keyword() == other.keyword(),
            }
    }

    /// Returns the value of a string property.
    pub fn string_prop(&self, name: &str) -> Option<&str> {
        self.props.get(name).and_then(Json::as_str)
    }

    pub fn is_null(&self) -> bool {
        matches!(self.kind, Kind::Null)
    }

    /// If this is the entry record of a map with non-string keys, returns the key field, the value field and whether
    /// the key comes first.
    pub fn map_entry(&self) -> Option<(&Field, &Field, bool)> {
        let Kind::Record(fields) = &self.kind else { return None };
        if self.name.as_deref() != Some(MAP_ENTRY) && self.string_prop(INTERNAL_TYPE) != Some(MAP_ENTRY_TYPE) {
            return None;
        }
        match fields.as_slice() {
            [key, value] if &*key.name == KEY && &*value.name == VALUE => Some((key, value, true)),
            [value, key] if &*key.name == KEY && &*value.name == VALUE => Some((key, value, false)),
            _ => None,
        }
    }
}

/// Parses schemas. Each schema may refer to the named types of earlier ones.
#[derive(Debug, Default)]
pub struct Parser {
    /// Named types by full name. `None` while the definition is still being parsed.
    types: HashMap<String, Option<Arc<AvroType>>>,
    validates_names: bool,
}

/// The attributes that the Avro specification defines. All others are custom properties.
const ATTRIBUTES: &[&str] =
    &["type", "name", "namespace", "doc", "aliases", "fields", "items", "values", "symbols", "size", "order"];

impl Parser {
    /// Creates a parser that rejects invalid Avro names, for schemas that are about to be registered. As in Java,
    /// schemas that are already registered are not checked, because the registry has accepted them and records depend
    /// on them.
    pub fn validating_names() -> Parser {
        Parser { validates_names: true, ..Parser::default() }
    }

    /// Parses the top-level schema.
    pub fn parse(mut self, text: &str) -> Result<Arc<Document>> {
        let root = self.add(text)?;
        Ok(Arc::new(Document { root, named: self.types }))
    }

    /// Parses a schema whose named types later schemas may refer to.
    pub fn add(&mut self, text: &str) -> Result<Arc<AvroType>> {
        match Json::read(&Bytes::copy_from_slice(text.as_bytes())) {
            Ok(Some(json)) => self.schema(&json, "", 0),
            // Some registries store primitive type names without quotes.
            Err(error) => {
                without_props(primitive(text.trim()).ok_or_else(|| invalid_schema(format!("it is {error}")))?)
            }
            Ok(None) => Err(invalid_schema("it is empty, not JSON")),
        }
    }

    fn schema(&mut self, json: &Json, namespace: &str, depth: usize) -> Result<Arc<AvroType>> {
        if depth >= MAX_DEPTH {
            return Err(too_deep());
        }
        match json {
            Json::String(name) => self.named(name, namespace),
            Json::Array(types) => {
                let invalid = || invalid_schema("a union is empty or directly contains another union");
                if types.is_empty() || types.iter().any(|json| matches!(json, Json::Array(_))) {
                    return Err(invalid());
                }
                let types = types.iter().map(|json| self.schema(json, namespace, depth)).collect::<Result<Vec<_>>>()?;
                // `{"type": [...]}` is a union too.
                if types.iter().any(|avro| matches!(avro.kind, Kind::Union(_))) {
                    return Err(invalid());
                }
                without_props(Kind::Union(types))
            }
            Json::Object(object) => self.parse_object(object, namespace, depth),
            _ => Err(invalid_schema("a type must be a string, an array or an object")),
        }
    }

    /// Looks up a primitive type or a previously defined named type.
    fn named(&self, name: &str, namespace: &str) -> Result<Arc<AvroType>> {
        if let Some(kind) = primitive(name) {
            return without_props(kind);
        }
        let qualified = full_name(name, namespace);
        match self.types.get_key_value(&qualified).or_else(|| self.types.get_key_value(name)) {
            Some((_, Some(known))) => Ok(known.clone()),
            Some((name, None)) => {
                Ok(Arc::new(AvroType { name: Some(name.clone()), ..AvroType::new(Kind::Reference, Object::new())? }))
            }
            None => Err(invalid_schema(format!("undefined type {qualified}"))),
        }
    }

    fn parse_object(&mut self, object: &Object, namespace: &str, depth: usize) -> Result<Arc<AvroType>> {
        let Some(keyword) = object.get("type").and_then(Json::as_str) else {
            let inner = object.get("type").ok_or_else(|| invalid_schema("a type has no 'type'"))?;
            return self.schema(inner, namespace, depth + 1);
        };
        let inner = |name: &str| {
            object.get(name).ok_or_else(|| invalid_schema(format!("a type '{keyword}' has no '{name}' attribute")))
        };
        let kind = match keyword {
            "record" | "error" | "enum" | "fixed" => return self.define(keyword, object, namespace, depth),
            "array" => Kind::Array(self.schema(inner("items")?, namespace, depth + 1)?),
            "map" => Kind::Map(self.schema(inner("values")?, namespace, depth + 1)?),
            _ => match primitive(keyword) {
                Some(kind) => kind,
                None => return self.named(keyword, namespace),
            },
        };
        AvroType::new(kind, props(object, &[])).map(Arc::new)
    }

    fn define(&mut self, keyword: &str, object: &Object, namespace: &str, depth: usize) -> Result<Arc<AvroType>> {
        let text = |name: &str| object.get(name).and_then(Json::as_str);
        let name = text("name").ok_or_else(|| invalid_schema(format!("a type '{keyword}' has no name")))?;
        let name = full_name(name, text("namespace").unwrap_or(namespace));
        let (namespace, simple_name) = names::split(&name);
        self.check_name(simple_name)?;
        let earlier = match self.types.get(&name) {
            Some(None) => {
                return Err(invalid_schema(format!("it defines the type {name} again inside its own definition")));
            }
            Some(Some(earlier)) => Some(earlier.clone()),
            None => None,
        };
        self.types.entry(name.clone()).or_default();
        let kind = match keyword {
            "enum" => self.enumeration(object)?,
            "fixed" => match object.get("size") {
                Some(Json::Integer(size)) if (0..=MAX_FIXED_BYTES).contains(size) => Kind::Fixed(*size as usize),
                _ => {
                    return Err(invalid_schema(format!(
                        "the size of type {name} must be between 0 and {MAX_FIXED_BYTES}"
                    )));
                }
            },
            _ if name == ANYTHING => Kind::Schemaless,
            _ => {
                let fields = object.get("fields").and_then(Json::as_array);
                let fields = fields.ok_or_else(|| invalid_schema(format!("the record {name} has no fields")))?;
                let fields =
                    fields.iter().map(|json| self.field(json, namespace, depth)).collect::<Result<Vec<Field>>>()?;
                let mut seen = HashSet::new();
                if let Some(duplicate) = fields.iter().find(|field| !seen.insert(&field.name)) {
                    return Err(invalid_schema(format!("the record {name} has two fields named '{}'", duplicate.name)));
                }
                Kind::Record(fields)
            }
        };
        // For an enum, `default` is a standard attribute.
        let standard_attributes = if keyword == "enum" { &["default"][..] } else { &[] };
        let doc = text("doc").map(ByteString::from);
        let aliases = aliases(object).map(|alias| full_name(alias, namespace)).collect();
        let defined = Arc::new(AvroType {
            name: Some(name.clone()),
            aliases,
            doc,
            ..AvroType::new(kind, props(object, standard_attributes))?
        });
        match earlier {
            Some(earlier) if earlier.is_equivalent(&defined) => Ok(earlier),
            Some(_) => Err(invalid_schema(format!(
                "it has two different definitions of the type {name}; make them equal, or rename one of them"
            ))),
            None => {
                self.types.insert(name, Some(defined.clone()));
                Ok(defined)
            }
        }
    }

    fn enumeration(&self, object: &Object) -> Result<Kind> {
        let symbols =
            object.get("symbols").and_then(Json::as_array).ok_or_else(|| invalid_schema("an enum has no symbols"))?;
        let symbol = |json: &Json| {
            let text = json.as_str().ok_or_else(|| invalid_schema("an enum symbol is not a string"))?;
            self.check_name(text)?;
            Ok(ByteString::from(text))
        };
        let list = symbols.iter().map(symbol).collect::<Result<Vec<ByteString>>>()?;
        let indexes = list.iter().cloned().zip(0..).collect();
        let default = object.get("default").and_then(Json::as_str).map(ByteString::from);
        Ok(Kind::Enum(Arc::new(Symbols { list, indexes }), default))
    }

    fn check_name(&self, name: &str) -> Result<()> {
        if self.validates_names { check_name(name) } else { Ok(()) }
    }

    fn field(&mut self, json: &Json, namespace: &str, depth: usize) -> Result<Field> {
        let object = json.as_object().ok_or_else(|| invalid_schema("a field is not an object"))?;
        let text = |name: &str| object.get(name).and_then(Json::as_str);
        let name = text("name").ok_or_else(|| invalid_schema("a field has no name"))?;
        self.check_name(name)?;
        let schema = object.get("type").ok_or_else(|| invalid_schema(format!("the field '{name}' has no type")))?;
        Ok(Field {
            name: name.into(),
            aliases: aliases(object).map(str::to_owned).collect(),
            schema: self.schema(schema, namespace, depth + 1)?,
            doc: text("doc").map(ByteString::from),
            default: object.get("default").cloned(),
            props: props(object, &["default"]),
        })
    }
}

fn without_props(kind: Kind) -> Result<Arc<AvroType>> {
    AvroType::new(kind, Object::new()).map(Arc::new)
}

fn too_deep() -> ConnectError {
    invalid_schema(format!("its types are nested deeper than {MAX_DEPTH} levels"))
}

/// Returns the primitive type with this keyword.
pub fn primitive(keyword: &str) -> Option<Kind> {
    Some(match keyword {
        "null" => Kind::Null,
        "boolean" => Kind::Boolean,
        "int" => Kind::Int,
        "long" => Kind::Long,
        "float" => Kind::Float,
        "double" => Kind::Double,
        "bytes" => Kind::Bytes,
        "string" => Kind::String,
        _ => return None,
    })
}

fn aliases(object: &Object) -> impl Iterator<Item = &str> {
    object.get("aliases").and_then(Json::as_array).into_iter().flatten().filter_map(Json::as_str)
}

fn props(object: &Object, standard_attributes: &[&str]) -> Object {
    let is_known = |name: &str| ATTRIBUTES.contains(&name) || standard_attributes.contains(&name);
    let others = object.iter().filter(|(name, _)| !is_known(name));
    others.fold(Object::new(), |props, (name, value)| props.with(name.clone(), value.clone()))
}

fn full_name(name: &str, namespace: &str) -> String {
    match name.contains('.') || namespace.is_empty() {
        true => name.to_owned(),
        false => format!("{namespace}.{name}"),
    }
}

/// Validates a name. As in Java, any Unicode letter is allowed.
fn check_name(name: &str) -> Result<()> {
    let has_valid_start = name.starts_with(|c: char| c.is_alphabetic() || c == '_');
    if has_valid_start && name.chars().all(|c| c.is_alphanumeric() || c == '_') {
        return Ok(());
    }
    Err(invalid_schema(format!(
        "invalid Avro name '{name}': a name may contain only letters, digits and underscores, and must not start \
         with a digit; set scrub.invalid.names=true to replace such names"
    )))
}

fn invalid_schema(reason: impl std::fmt::Display) -> ConnectError {
    ConnectError::data(format!("the Avro schema cannot be used: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Arc<AvroType>> {
        Parser::validating_names().add(text)
    }

    #[test]
    fn names_resolve_in_their_namespace() {
        let text = r#"{"type":"record","name":"R","namespace":"com.x","fields":[
            {"name":"a","type":{"type":"fixed","name":"F","size":2,"aliases":["Old"],"more":1}},
            {"name":"b","type":"F"}, {"name":"c","type":["null","com.x.F"],"default":null},
            {"name":"d","type":{"type":"record","name":"Plain","namespace":"","fields":[]}},
            {"name":"e","type":"Plain"}]}"#;
        let avro = parse(text).unwrap();
        assert_eq!(avro.name.as_deref(), Some("com.x.R"));
        let Kind::Record(fields) = &avro.kind else { panic!() };
        assert!(Arc::ptr_eq(&fields[0].schema, &fields[1].schema));
        assert_eq!(fields[0].schema.props, Object::new().with("more", 1));
        assert_eq!(fields[2].default, Some(Json::Null));
        assert_eq!(fields[4].schema.name.as_deref(), Some("Plain"));
    }

    #[test]
    fn schema_can_reference_types_of_earlier_schemas() {
        let mut parser = Parser::default();
        parser.add(r#"{"type":"enum","name":"com.x.E","symbols":["A"]}"#).unwrap();
        assert!(parser.parse(r#"{"type":"array","items":"com.x.E"}"#).is_ok());
        assert!(parse(r#"{"type":"array","items":"com.x.E"}"#).unwrap_err().message().contains("com.x.E"));
    }

    #[test]
    fn invalid_schemas_report_the_cause() {
        let chain = (1..200).map(|at| {
            let inner = at - 1;
            format!(
                r#",{{"name":"f{at}","type":{{"type":"record","name":"R{at}",
                    "fields":[{{"name":"a","type":"R{inner}"}}]}}}}"#
            )
        });
        let first = r#"{"name":"f0","type":{"type":"record","name":"R0","fields":[]}}"#;
        let by_name = format!(r#"{{"type":"record","name":"R","fields":[{first}{}]}}"#, chain.collect::<String>());
        let deep = format!("{}\"int\"{}", r#"{"type":"array","items":"#.repeat(200), "}".repeat(200));
        for (text, expected) in [
            ("", "JSON"),
            ("[[\"int\"]]", "union"),
            (r#"["null",{"type":["int"]}]"#, "union"),
            (r#"{"type":"record","name":"R","fields":[{"name":"a-b","type":"int"}]}"#, "scrub.invalid.names"),
            (
                r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int"},{"name":"a","type":"int"}]}"#,
                "two fields named 'a'",
            ),
            (r#"{"type":"fixed","name":"F","size":-1}"#, "size"),
            (r#"{"type":"fixed","name":"F","size":9000000000}"#, "size"),
            (r#"{"type":"map"}"#, "'values'"),
            (deep.as_str(), "deeper than"),
            (by_name.as_str(), "deeper than"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.message().contains(expected), "{error}");
        }
    }

    #[test]
    fn schemaless_record_is_recognized_by_name() {
        assert!(matches!(parse(super::super::from_connect::ANYTHING_SCHEMA).unwrap().kind, Kind::Schemaless));
    }
}
