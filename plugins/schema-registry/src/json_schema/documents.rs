//! Parses a JSON schema and the schemas that the registry lists as its references. Each of these is a document.

use std::hash::{Hash, Hasher};
use std::iter;

use connect_api::{ByteString, Bytes, ConnectError, Result};
use connect_json::{Json, MAX_DEPTH, Object, ReadError};

/// A parsed schema and all schemas that it references.
#[derive(Debug)]
pub struct Documents {
    main: Json,
    referenced: Vec<(String, Json)>,
}

/// A schema, or the value of a keyword, in one of the documents. Compared by identity, not by content.
#[derive(Debug, Clone, Copy)]
pub struct SchemaNode<'a> {
    pub json: &'a Json,
}

impl Documents {
    /// Parses a schema and its references, which are given as pairs of name and schema text.
    pub fn new(text: String, referenced: Vec<(String, String)>) -> Result<Documents> {
        let referenced = referenced.into_iter().map(|(name, text)| {
            let json = parse(text, &format!("the referenced JSON schema '{name}'"))?;
            Ok((name, json))
        });
        Ok(Documents { main: parse(text, "the JSON schema")?, referenced: referenced.collect::<Result<_>>()? })
    }

    /// Returns the top-level schema.
    pub fn root(&self) -> SchemaNode<'_> {
        SchemaNode { json: &self.main }
    }

    /// Iterates over all documents with their reference names. The top-level schema comes first, with an empty name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, SchemaNode<'_>)> {
        let referenced = self.referenced.iter().map(|(name, json)| (name.as_str(), SchemaNode { json }));
        iter::once(("", self.root())).chain(referenced)
    }
}

fn parse(text: String, description: &str) -> Result<Json> {
    match Json::read(&Bytes::from(text)) {
        Ok(Some(json)) => Ok(json),
        Ok(None) => Err(ConnectError::data(format!("{description} is empty"))),
        Err(error) => Err(parse_error(description, &error)),
    }
}

/// Returns the error for a schema or record that the parser rejects. The input may be valid JSON that exceeds a limit.
pub fn parse_error(description: &str, error: &ReadError) -> ConnectError {
    let ReadError { problem, offset } = error;
    ConnectError::data(match problem.contains("nested") {
        true => format!("{description} is nested more than {MAX_DEPTH} levels deep, at byte {offset}"),
        false => format!("{description} cannot be parsed as JSON: {problem} at byte {offset}"),
    })
}

impl<'a> SchemaNode<'a> {
    /// Returns the value of a keyword or property.
    pub fn get(self, name: &str) -> Option<SchemaNode<'a>> {
        Some(SchemaNode { json: self.json.as_object()?.get(name)? })
    }

    /// Returns the value of a keyword if it is a string.
    pub fn get_str(self, keyword: &str) -> Option<&'a str> {
        self.get(keyword)?.json.as_str()
    }

    /// The elements of an array.
    pub fn items(self) -> impl Iterator<Item = SchemaNode<'a>> {
        self.json.as_array().unwrap_or_default().iter().map(|json| SchemaNode { json })
    }

    /// The properties of an object.
    pub fn fields(self) -> impl Iterator<Item = (&'a ByteString, SchemaNode<'a>)> {
        self.json.as_object().into_iter().flat_map(Object::iter).map(|(name, json)| (name, SchemaNode { json }))
    }

    /// The elements of a keyword whose value is an array.
    pub fn items_of(self, keyword: &str) -> impl Iterator<Item = SchemaNode<'a>> + use<'a> {
        self.get(keyword).into_iter().flat_map(SchemaNode::items)
    }

    /// The properties of a keyword whose value is an object.
    pub fn fields_of(self, keyword: &str) -> impl Iterator<Item = (&'a ByteString, SchemaNode<'a>)> + use<'a> {
        self.get(keyword).into_iter().flat_map(SchemaNode::fields)
    }

    /// Whether a keyword is `true`.
    pub fn is_true(self, keyword: &str) -> bool {
        self.get(keyword).is_some_and(|flag| *flag.json == Json::Boolean(true))
    }

    /// Whether this is the schema `false`, which allows nothing.
    pub fn is_false(self) -> bool {
        *self.json == Json::Boolean(false)
    }

    /// Returns an id that identifies this node for the lifetime of the documents.
    pub fn id(self) -> usize {
        std::ptr::from_ref(self.json).addr()
    }
}

impl PartialEq for SchemaNode<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.id() == other.id()
    }
}

impl Eq for SchemaNode<'_> {}

impl Hash for SchemaNode<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id().hash(state);
    }
}

/// Returns the JSON Schema type name of a value.
pub fn type_of(json: &Json) -> &'static str {
    match json {
        Json::Null => "null",
        Json::Boolean(_) => "boolean",
        Json::Integer(_) | Json::BigInteger(_) => "integer",
        Json::Fraction(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}
