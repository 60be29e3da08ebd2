//! Holds the messages and enums of a Protobuf schema and of the files that it imports, with type names resolved to
//! indexes.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use connect_api::{ByteString, ConnectError, Result};

use super::names;
use super::parse::{self, File, Label, TypeRef};
use super::{well_known, wire::WireValue};

/// The maximum nesting depth of messages. It applies both to nested definitions and to chains of message fields. The
/// limit keeps recursive traversals from overflowing the stack.
pub const MAX_DEPTH: usize = 100;
/// The maximum number of fields in a schema. The fields of a message are counted again for each use of that message, so
/// a short schema can reach a very large count.
pub const MAX_FIELDS: usize = 50_000;
/// The maximum total length of all full type names. A full name includes the enclosing messages, so a short schema can
/// produce a lot of data by nesting many types in a message with a long name.
const MAX_NAME_BYTES: usize = 64 * 1024 * 1024;
/// The maximum total length of the candidate names that are tried while resolving field types.
const MAX_LOOKUP_BYTES: usize = 1024 * 1024 * 1024;

/// All types of a schema.
#[derive(Debug, Default)]
pub struct Types {
    /// All messages. The schema's own messages come before imported ones.
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
}

/// A resolved message.
#[derive(Debug)]
pub struct Message {
    /// The full name, including the package and the enclosing messages.
    pub name: String,
    /// The message indexes that locate this message in the schema. For example, `[1, 0]` is the first message nested in
    /// the second top-level one. Empty for imported messages and generated map entries.
    pub indexes: Vec<usize>,
    /// `false` for proto2.
    pub is_proto3: bool,
    /// The names of its oneofs.
    pub oneofs: Vec<String>,
    /// All fields, including oneof members.
    pub fields: Vec<Field>,
    /// Whether this message was generated for the entries of a `map` field.
    is_generated_entry: bool,
    /// Lookup tables, built on first use.
    index: OnceLock<FieldIndex>,
}

/// The positions of the fields of a message.
#[derive(Debug, Default)]
struct FieldIndex {
    by_number: HashMap<u32, usize>,
    by_name: HashMap<ByteString, usize>,
    required: Vec<usize>,
}

/// Maps enum symbols to numbers and back. A number with several aliases maps to the first.
#[derive(Debug)]
struct SymbolIndex {
    by_number: HashMap<i32, ByteString>,
    by_name: HashMap<ByteString, i32>,
}

/// A resolved enum.
#[derive(Debug)]
pub struct Enum {
    /// The full name, including the package and the enclosing messages.
    pub name: String,
    /// `false` for proto2, which treats an undeclared number as an unknown field.
    pub is_proto3: bool,
    /// The name and number of each symbol.
    pub symbols: Vec<(ByteString, i32)>,
    index: OnceLock<SymbolIndex>,
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    pub name: ByteString,
    pub number: u32,
    pub label: Label,
    pub kind: Kind,
    /// The index of the field's oneof.
    pub oneof: Option<usize>,
    /// The declared default, as written in the schema.
    pub default: Option<Vec<u8>>,
    /// The parameters in Confluent's `field_meta`.
    pub params: Vec<(String, String)>,
}

/// A resolved field type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Scalar(Scalar),
    /// An index into [`Types::enums`].
    Enum(usize),
    /// An index into [`Types::messages`].
    Message(usize),
}

/// The Protobuf scalar types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scalar {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
}

const SCALARS: &[(&str, Scalar)] = &[
    ("double", Scalar::Double),
    ("float", Scalar::Float),
    ("int32", Scalar::Int32),
    ("int64", Scalar::Int64),
    ("uint32", Scalar::Uint32),
    ("uint64", Scalar::Uint64),
    ("sint32", Scalar::Sint32),
    ("sint64", Scalar::Sint64),
    ("fixed32", Scalar::Fixed32),
    ("fixed64", Scalar::Fixed64),
    ("sfixed32", Scalar::Sfixed32),
    ("sfixed64", Scalar::Sfixed64),
    ("bool", Scalar::Bool),
    ("string", Scalar::String),
    ("bytes", Scalar::Bytes),
];

impl Scalar {
    /// Returns the scalar type with this name.
    pub fn from_name(name: &str) -> Option<Scalar> {
        SCALARS.iter().find(|(known, _)| *known == name).map(|(_, scalar)| *scalar)
    }

    /// Returns the name of the type in a `.proto` file.
    pub fn name(self) -> &'static str {
        SCALARS.iter().find(|(_, scalar)| *scalar == self).map_or("", |(name, _)| *name)
    }

    /// Returns the zero value that an absent field of this type has.
    pub fn zero(self) -> WireValue {
        match self {
            Scalar::Double | Scalar::Fixed64 | Scalar::Sfixed64 => WireValue::Fixed64(0),
            Scalar::Float | Scalar::Fixed32 | Scalar::Sfixed32 => WireValue::Fixed32(0),
            Scalar::String | Scalar::Bytes => WireValue::Bytes(bytes::Bytes::new()),
            _ => WireValue::Varint(0),
        }
    }

    pub fn is_integer(self) -> bool {
        !matches!(self, Scalar::Double | Scalar::Float | Scalar::Bool | Scalar::String | Scalar::Bytes)
    }
}

impl Field {
    /// Returns a parameter of `field_meta`.
    pub fn param(&self, name: &str) -> Option<&str> {
        self.params.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

impl Enum {
    /// The symbol with this number.
    pub fn symbol(&self, number: i32) -> Option<&ByteString> {
        self.index().by_number.get(&number)
    }

    /// The number of a symbol.
    pub fn number(&self, symbol: &str) -> Option<i32> {
        self.index().by_name.get(symbol).copied()
    }

    fn index(&self) -> &SymbolIndex {
        self.index.get_or_init(|| SymbolIndex {
            by_number: self.symbols.iter().rev().map(|(symbol, number)| (*number, symbol.clone())).collect(),
            by_name: self.symbols.iter().cloned().collect(),
        })
    }
}

impl Message {
    /// Returns the position of the field with this number.
    pub fn field_position(&self, number: u32) -> Option<usize> {
        self.index().by_number.get(&number).copied()
    }

    /// The field with this name.
    pub fn field_by_name(&self, name: &str) -> Option<&Field> {
        self.index().by_name.get(name).map(|position| &self.fields[*position])
    }

    /// The fields with the label `required`.
    pub fn required_fields(&self) -> impl Iterator<Item = &Field> {
        self.index().required.iter().map(|position| &self.fields[*position])
    }

    fn index(&self) -> &FieldIndex {
        self.index.get_or_init(|| {
            let mut index = FieldIndex::default();
            for (position, field) in self.fields.iter().enumerate() {
                index.by_number.insert(field.number, position);
                index.by_name.insert(field.name.clone(), position);
                index.required.extend((field.label == Label::Required).then_some(position));
            }
            index
        })
    }

    /// Whether a field has implicit presence: its zero value is not encoded, and an absent field means zero.
    pub fn omits_zero(&self, field: &Field) -> bool {
        self.is_proto3 && field.label == Label::None && field.oneof.is_none() && !matches!(field.kind, Kind::Message(_))
    }

    /// Returns whether this is the entry of a field declared as `map`, rather than a message that only resembles one.
    pub fn is_declared_map(&self) -> bool {
        self.is_generated_entry && self.is_map_entry() && self.fields.iter().all(|field| field.label != Label::Repeated)
    }

    /// Returns whether this message looks like a map entry: its name ends in `Entry`, and its fields are `key` and
    /// `value`. Confluent writes maps as repeated messages of this shape.
    pub fn is_map_entry(&self) -> bool {
        let is_field = |field: &Field, name: &str, number: u32| &*field.name == name && field.number == number;
        let has_both =
            matches!(&*self.fields, [key, value] if is_field(key, names::KEY, 1) && is_field(value, names::VALUE, 2));
        has_both && self.oneofs.is_empty() && self.name.ends_with(names::ENTRY)
    }
}

impl Types {
    /// Parses and links a schema. `referenced` lists the import name and text of each schema that it references.
    pub fn new(text: &str, referenced: &[(&str, &str)]) -> Result<Arc<Types>> {
        let mut linker = Linker::default();
        let is_root = true;
        let mut imports = linker.declare(parse::parse(text)?, is_root)?;
        let is_root = false;
        let mut seen = HashSet::new();
        for (name, text) in referenced {
            if seen.insert((*name).to_owned()) {
                imports.extend(linker.declare(parse::parse(text)?, is_root)?);
            }
        }
        while let Some(name) = imports.pop() {
            if let Some(text) = well_known::text(&name)
                && seen.insert(name)
            {
                imports.extend(linker.declare(parse::parse(&text)?, is_root)?);
            }
        }
        linker.resolve()?;
        Ok(Arc::new(linker.types))
    }

    /// Returns the position in [`Types::messages`] of the message with these [`Message::indexes`]. An empty list means
    /// the first message.
    pub fn message_at(&self, indexes: &[usize]) -> Result<usize> {
        let indexes: &[usize] = if indexes.is_empty() { &[0] } else { indexes };
        self.messages.iter().position(|message| message.indexes == indexes).ok_or_else(|| {
            ConnectError::data(format!(
                "the record has message indexes {indexes:?}, but its schema does not define that message; check \
                 that the producer writes the message indexes after the schema id"
            ))
        })
    }

    /// Returns the position of the non-imported message with this full or simple name.
    pub fn message_named(&self, name: &str) -> Option<usize> {
        let find_by = |part: fn(&str) -> &str| {
            let is_match = |message: &Message| !message.indexes.is_empty() && part(&message.name) == part(name);
            self.messages.iter().position(is_match)
        };
        find_by(|full| full).or_else(|| find_by(|full| names::split(full).1))
    }
}

/// Resolves type names.
#[derive(Default)]
struct Linker {
    types: Types,
    names: HashMap<String, Kind>,
    name_bytes: usize,
    lookup_bytes: usize,
    /// The messages whose fields are not resolved yet, with their positions in [`Types::messages`].
    unresolved: Vec<(usize, parse::Message)>,
}

impl Linker {
    /// Adds the types of a file, and returns its imports.
    fn declare(&mut self, file: File, is_root: bool) -> Result<Vec<String>> {
        for (position, message) in file.messages.into_iter().enumerate() {
            let indexes = if is_root { vec![position] } else { Vec::new() };
            self.message(message, &file.package, file.is_proto3, indexes)?;
        }
        for enumeration in file.enums {
            self.enumeration(enumeration, &file.package, file.is_proto3)?;
        }
        Ok(file.imports)
    }

    fn message(
        &mut self,
        mut message: parse::Message,
        scope: &str,
        is_proto3: bool,
        indexes: Vec<usize>,
    ) -> Result<()> {
        let name = self.full_name(scope, &message.name)?;
        for (position, inner) in std::mem::take(&mut message.messages).into_iter().enumerate() {
            let inner_indexes = if indexes.is_empty() { Vec::new() } else { [&indexes[..], &[position]].concat() };
            self.message(inner, &name, is_proto3, inner_indexes)?;
        }
        for enumeration in std::mem::take(&mut message.enums) {
            self.enumeration(enumeration, &name, is_proto3)?;
        }
        let oneofs = std::mem::take(&mut message.oneofs);
        let (is_generated_entry, index) = (message.is_generated_entry, OnceLock::new());
        let position =
            self.add(Message { name, indexes, is_proto3, oneofs, fields: Vec::new(), is_generated_entry, index });
        self.unresolved.push((position, message));
        Ok(())
    }

    fn full_name(&mut self, scope: &str, name: &str) -> Result<String> {
        self.name_bytes += scope.len() + name.len();
        match self.name_bytes <= MAX_NAME_BYTES {
            true => Ok(qualified_name(scope, name)),
            false => Err(parse::invalid_schema(format!("its type names exceed {MAX_NAME_BYTES} bytes in total"))),
        }
    }

    /// Adds a message. If the name exists, the first definition wins, because a file may be imported under two names.
    fn add(&mut self, message: Message) -> usize {
        let position = self.types.messages.len();
        self.names.entry(message.name.clone()).or_insert(Kind::Message(position));
        self.types.messages.push(message);
        position
    }

    fn enumeration(&mut self, enumeration: parse::Enum, scope: &str, is_proto3: bool) -> Result<()> {
        let name = self.full_name(scope, &enumeration.name)?;
        self.names.entry(name.clone()).or_insert(Kind::Enum(self.types.enums.len()));
        let symbols = enumeration.symbols.into_iter().map(|(symbol, number)| (symbol.into(), number)).collect();
        self.types.enums.push(Enum { name, is_proto3, symbols, index: OnceLock::new() });
        Ok(())
    }

    fn resolve(&mut self) -> Result<()> {
        for (position, message) in std::mem::take(&mut self.unresolved) {
            let scope = self.types.messages[position].name.clone();
            let mut fields = Vec::with_capacity(message.fields.len());
            for field in message.fields {
                if field.oneof.is_some_and(|oneof| oneof >= self.types.messages[position].oneofs.len()) {
                    return Err(parse::invalid_schema(format!(
                        "the field '{}' is in a oneof that is not declared",
                        field.name
                    )));
                }
                let (kind, label) = match &field.kind {
                    TypeRef::Type(name) => (self.find(name, &scope)?, field.label),
                    TypeRef::Map(key, value) => (self.entry(&field.name, [key, value], &scope)?, Label::Repeated),
                };
                fields.push(Field {
                    name: field.name.into(),
                    number: field.number,
                    label,
                    kind,
                    oneof: field.oneof,
                    default: field.default,
                    params: field.params,
                });
            }
            self.types.messages[position].fields = fields;
        }
        Ok(())
    }

    /// Generates the entry message of a map field.
    fn entry(&mut self, field: &str, kinds: [&String; 2], scope: &str) -> Result<Kind> {
        let mut fields = Vec::with_capacity(2);
        for (name, (kind, number)) in [names::KEY, names::VALUE].into_iter().zip(kinds.into_iter().zip(1..)) {
            let kind = self.find(kind, scope)?;
            let (name, label) = (name.into(), Label::None);
            fields.push(Field { name, number, label, kind, oneof: None, default: None, params: Vec::new() });
        }
        let name = self.full_name(scope, &names::entry_name(field))?;
        let message = Message {
            name,
            indexes: Vec::new(),
            is_proto3: true,
            oneofs: Vec::new(),
            fields,
            is_generated_entry: true,
            index: OnceLock::new(),
        };
        Ok(Kind::Message(self.add(message)))
    }

    /// Resolves a type name, searching from the innermost scope outwards.
    fn find(&mut self, name: &str, mut scope: &str) -> Result<Kind> {
        if let Some(scalar) = Scalar::from_name(name) {
            return Ok(Kind::Scalar(scalar));
        }
        let (name, is_full) = name.strip_prefix('.').map_or((name, false), |full| (full, true));
        loop {
            let full = if is_full { name.to_owned() } else { qualified_name(scope, name) };
            self.lookup_bytes += full.len();
            if self.lookup_bytes > MAX_LOOKUP_BYTES {
                return Err(parse::invalid_schema(
                    "the names of its packages and messages are too long to resolve its types",
                ));
            }
            if let Some(kind) = self.names.get(&full) {
                return Ok(*kind);
            }
            if is_full || scope.is_empty() {
                return Err(parse::invalid_schema(format!(
                    "undefined type {name}: it is neither in the schema nor in its references"
                )));
            }
            scope = names::split(scope).0;
        }
    }
}

/// Returns the full name of a type that is defined in a package or message.
pub fn qualified_name(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}
