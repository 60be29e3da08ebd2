//! Generates a `.proto` schema for a Connect schema, like Confluent's converter. Each struct becomes a message nested
//! in the message that uses it. Fields that were read from Protobuf keep their numbers, and the others are numbered
//! sequentially.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use connect_api::schema::logical;
use connect_api::{ConnectError, Field, Logical, Result, Schema, SchemaRef, SchemaType};

use super::names;
use super::options::Options;
use super::parse::MAX_FIELD_NUMBER;
use super::types::{MAX_DEPTH, MAX_FIELDS, Scalar, Types};
use super::well_known;

/// Names that nested types must not use, because Protobuf would parse them as keywords or packages.
const RESERVED_NAMES: &[&str] = &[
    "confluent",
    "enum",
    "extend",
    "extensions",
    "google",
    "group",
    "map",
    "message",
    "oneof",
    "option",
    "optional",
    "repeated",
    "required",
    "reserved",
];
/// The file that defines the wrapper messages.
const WRAPPERS_FILE: &str = "google/protobuf/wrappers.proto";
/// The field numbers that Protobuf reserves.
const RESERVED_NUMBERS: std::ops::RangeInclusive<u32> = 19_000..=19_999;

/// Returns the `.proto` text for a Connect schema. A primitive schema uses Google's `wrappers.proto`.
pub fn schema_text(schema: &Schema, options: &Options) -> Result<String> {
    if matches!(schema.schema_type(), SchemaType::Struct(_)) {
        return file(schema, options);
    }
    match wrapper(schema).and_then(|_| well_known::text(WRAPPERS_FILE)) {
        Some(text) => Ok(text.lines().map(|line| line.trim().to_owned() + "\n").collect()),
        None => Err(ConnectError::data(format!(
            "a Protobuf record must be a struct, but the value is {}; wrap it in a struct with the HoistField \
             transformation",
            schema.name().unwrap_or(schema.schema_type().name())
        ))),
    }
}

/// Returns the index of the message for `schema` among the types parsed from the output of [`schema_text`].
pub fn message(schema: &Schema, types: &Types) -> Result<usize> {
    wrapper(schema).and_then(|name| types.message_named(name)).map_or_else(|| types.message_at(&[]), Ok)
}

/// Returns whether a struct represents a oneof.
pub fn is_union(schema: &Schema) -> bool {
    matches!(schema.schema_type(), SchemaType::Struct(_))
        && (schema.name().is_some_and(|name| name.starts_with(names::UNION))
            || schema.parameters().contains_key(names::GENERAL_UNION))
}

fn file(schema: &Schema, options: &Options) -> Result<String> {
    let full = schema.name().map_or_else(|| format!("{}1", names::UNNAMED), str::to_owned);
    let (package, name) = names::split(&full);
    let parts = package.split('.').filter(|_| !package.is_empty());
    let package =
        parts.map(|part| names::valid_name(part, options.scrub_invalid_names)).collect::<Result<Vec<String>>>()?;
    let mut writer = SchemaWriter {
        options,
        // In a package such as `com.google`, the name `google.type` would resolve relative to that package.
        needs_leading_dot: package.iter().skip(1).any(|part| matches!(part.as_str(), "google" | "confluent")),
        imports: Vec::new(),
        unnamed_count: usize::from(schema.name().is_none()),
        field_count: 0,
        scope: Scope::default(),
        outer_scopes: Vec::new(),
    };
    let message = writer.message(&names::valid_name(name, options.scrub_invalid_names)?, schema.fields())?;
    let mut text = "syntax = \"proto3\";\n".to_owned();
    if !package.is_empty() {
        text.push_str(&format!("package {};\n", package.join(".")));
    }
    if !writer.imports.is_empty() {
        text.push('\n');
    }
    for import in &writer.imports {
        text.push_str(&format!("import \"{import}\";\n"));
    }
    Ok(text + "\n" + &message)
}

/// A message that is being written, with its nested definitions.
#[derive(Default)]
struct Scope {
    name: String,
    /// The names of fields, types and enum symbols, which must all be distinct.
    taken: HashSet<String>,
    types: HashMap<String, NestedType>,
    /// The names with a number, such as `Line2Entry`, by base name (`Line`) and suffix (`Entry`).
    numbered: HashMap<(String, String), NumberedNames>,
    /// The text of the nested messages.
    messages: String,
    /// The text of the nested enums, which follows the messages.
    enums: String,
}

/// A type that is nested in a message.
struct NestedType {
    kind: SchemaType,
    /// The symbol definitions of an enum as `.proto` text. Empty for a message.
    enum_symbols: String,
}

/// The names `Line`, `Line2`, `Line3` and so on that are in use, so that later searches can skip them.
#[derive(Default)]
struct NumberedNames {
    count: usize,
    /// The numbered names that belong to a nested type, keyed by the type's [`fingerprint`].
    types: HashMap<u64, Vec<String>>,
}

/// The type of a field in the generated text.
#[derive(Default)]
struct FieldType {
    name: String,
    is_repeated: bool,
    /// The parameters for `field_meta`.
    params: Vec<(&'static str, String)>,
}

struct SchemaWriter<'a> {
    options: &'a Options,
    /// Whether imported types need a leading dot because this file's package name shadows their packages.
    needs_leading_dot: bool,
    /// The imports in order of first use, as in Java.
    imports: Vec<&'static str>,
    /// The number of unnamed structs and maps so far.
    unnamed_count: usize,
    field_count: usize,
    scope: Scope,
    /// The scopes that enclose `scope`.
    outer_scopes: Vec<Scope>,
}

impl SchemaWriter<'_> {
    /// Returns the definition of a message with these fields.
    fn message(&mut self, name: &str, fields: &[Field]) -> Result<String> {
        if self.outer_scopes.len() >= MAX_DEPTH {
            return Err(ConnectError::data(format!("the schema has structs nested more than {MAX_DEPTH} levels deep")));
        }
        let flat_fields: Vec<&Field> = fields.iter().flat_map(members).collect();
        let names = flat_fields.iter().map(|field| names::valid_name(&field.name, self.options.scrub_invalid_names));
        let names = names.collect::<Result<Vec<String>>>()?;
        let numbers = numbers(&flat_fields)?;
        let taken: HashSet<String> = names.iter().cloned().collect();
        if taken.len() < names.len() {
            return Err(ConnectError::data(format!("two fields of the struct {name} would have the same name")));
        }
        let scope = Scope { name: name.to_owned(), taken, ..Scope::default() };
        self.outer_scopes.push(std::mem::replace(&mut self.scope, scope));

        let mut text = String::new();
        let mut names_and_numbers = names.iter().zip(numbers);
        for field in fields {
            let is_union = is_union(&field.schema);
            let mut lines = String::new();
            for (member, (name, number)) in members(field).iter().zip(&mut names_and_numbers) {
                lines.push_str(&self.field(member, name, number, is_union)?);
            }
            if is_union && !lines.is_empty() {
                lines = format!("oneof {} {{\n{}}}\n", self.oneof(field)?, indented(&lines));
            }
            text.push_str(&lines);
        }

        let parent_scope = self.outer_scopes.pop().unwrap_or_default();
        let Scope { messages, enums, .. } = std::mem::replace(&mut self.scope, parent_scope);
        let inner = messages + &enums;
        let blank = if inner.is_empty() { "" } else { "\n" };
        Ok(format!("message {name} {{\n{}{blank}{}}}\n", indented(&text), indented(&inner)))
    }

    /// Returns the name of a oneof, preserving its original Protobuf name if it has one.
    fn oneof(&mut self, field: &Field) -> Result<String> {
        let generalized_name = field.schema.parameters().get(names::GENERAL_UNION).map(String::as_str);
        let original_name = field.schema.name().and_then(|name| name.strip_prefix(names::UNION));
        let original_name = original_name.map(|name| names::split(name).1);
        let name = names::valid_name(
            original_name.or(generalized_name).unwrap_or(&field.name),
            self.options.scrub_invalid_names,
        )?;
        match self.scope.taken.insert(name.clone()) {
            true => Ok(name),
            false => Err(ConnectError::data(format!("a field and a union would both have the name {name}"))),
        }
    }

    fn field(&mut self, field: &Field, name: &str, number: u32, is_in_oneof: bool) -> Result<String> {
        self.field_count += 1;
        if self.field_count > MAX_FIELDS {
            return Err(ConnectError::data(format!("the schema has more than {MAX_FIELDS} fields")));
        }
        let may_be_null = field.schema.is_optional() && !is_in_oneof;
        let is_wrapped = field.schema.parameters().contains_key(names::WRAPPER);
        let may_be_absent = may_be_null || (is_in_oneof && is_wrapped);
        let with_field_name =
            |reason: &dyn std::fmt::Display| ConnectError::data(format!("field '{}': {reason}", field.name));
        let field_type =
            self.field_type(&field.schema, name, may_be_absent).map_err(|error| with_field_name(&error))?;
        let label = match field_type.is_repeated {
            true if is_in_oneof => return Err(with_field_name(&"a Protobuf oneof cannot contain an array or map")),
            true => "repeated ",
            false if may_be_null && self.options.optional_for_nullables => "optional ",
            false => "",
        };
        let mut meta = String::new();
        if !field_type.params.is_empty() {
            let option = self.well_known("confluent/meta.proto", "confluent.field_meta");
            let params =
                field_type.params.iter().map(|(key, value)| format!("{{ key: \"{key}\", value: \"{value}\" }}"));
            let params = params.collect::<Vec<String>>().join(", ");
            meta = format!(" [({option}) = {{ params: [{params}] }}]");
        }
        Ok(format!("{label}{} {name} = {number}{meta};\n", field_type.name))
    }

    /// Returns the Protobuf type for a schema. `field` is the name of the field that uses it. `may_be_absent` is set if
    /// the value may be absent, in which case `wrapper.for.nullables` selects a wrapper message.
    fn field_type(&mut self, schema: &SchemaRef, field: &str, may_be_absent: bool) -> Result<FieldType> {
        if let Some(logical) = schema.logical() {
            return self.logical(logical, schema);
        }
        if let Some(name) = self.enumeration(schema)? {
            return Ok(FieldType { name, ..FieldType::default() });
        }
        let connect_type = match schema.schema_type() {
            SchemaType::Struct(_) => return self.nested(schema, field),
            SchemaType::Map(Some(keys), Some(values)) => return self.map(schema, [keys, values]),
            SchemaType::Array(Some(items)) => {
                if matches!(items.schema_type(), SchemaType::Array(_) | SchemaType::Map(..)) {
                    let reason = "an array contains arrays or maps, which Protobuf cannot represent";
                    return Err(ConnectError::data(reason));
                }
                return Ok(FieldType { is_repeated: true, ..self.field_type(items, field, items.is_optional())? });
            }
            SchemaType::Int8 => Some("int8"),
            SchemaType::Int16 => Some("int16"),
            _ => None,
        };
        let name = match (scalar(schema), wrapper(schema)) {
            (_, Some(wrapper)) if may_be_absent && self.options.wrapper_for_nullables => {
                self.well_known(WRAPPERS_FILE, wrapper)
            }
            (Some(scalar), _) => scalar.name().to_owned(),
            _ => return Err(ConnectError::data("an array or map has no schema for its contents")),
        };
        let params = connect_type.map(|connect_type| (names::CONNECT_TYPE, connect_type.to_owned()));
        Ok(FieldType { name, is_repeated: false, params: params.into_iter().collect() })
    }

    fn logical(&mut self, logical: Logical, schema: &Schema) -> Result<FieldType> {
        let (file, name) = match logical {
            Logical::Timestamp => ("google/protobuf/timestamp.proto", names::TIMESTAMP),
            Logical::Date => ("google/type/date.proto", names::DATE),
            Logical::Time => ("google/type/timeofday.proto", names::TIME),
            Logical::Decimal => ("confluent/type/decimal.proto", names::DECIMAL),
        };
        let mut params = Vec::new();
        if logical == Logical::Decimal {
            let precision = schema.parameters().get(names::DECIMAL_PRECISION).and_then(|text| text.parse::<u32>().ok());
            params.extend(precision.map(|precision| (names::PRECISION, precision.to_string())));
            params.push((names::SCALE, logical::scale_of(schema)?.to_string()));
        }
        Ok(FieldType { name: self.well_known(file, name), is_repeated: false, params })
    }

    /// Imports `file` and returns the name that refers to a well-known type in it.
    fn well_known(&mut self, file: &'static str, name: &str) -> String {
        if !self.imports.contains(&file) {
            self.imports.push(file);
        }
        format!("{}{name}", if self.needs_leading_dot { "." } else { "" })
    }

    /// Defines the message for a nested struct.
    fn nested(&mut self, schema: &Schema, field: &str) -> Result<FieldType> {
        let mut base_name = self.simple_name(schema)?;
        if base_name == field {
            base_name.push_str("Message");
        }
        let fields = schema.fields();
        // A repeated message is read as a map if its name ends in `Entry` and its fields are `key` and `value`. A
        // suffix prevents that.
        let resembles_map_entry =
            matches!(fields, [key, value] if &*key.name == names::KEY && &*value.name == names::VALUE);
        let suffix = if resembles_map_entry && base_name.ends_with(names::ENTRY) { "_" } else { "" };
        let name = self.define(&base_name, suffix, schema.schema_type(), fields)?;
        Ok(FieldType { name, ..FieldType::default() })
    }

    /// Writes a map as a repeated entry message that is named after the map.
    fn map(&mut self, schema: &Schema, [keys, values]: [&SchemaRef; 2]) -> Result<FieldType> {
        let entry = names::entry_name(&self.simple_name(schema)?);
        let base_name = entry.strip_suffix(names::ENTRY).unwrap_or_default();
        let field = |name: &'static str, schema: &SchemaRef| Field { name: name.into(), schema: schema.clone() };
        let fields = [field(names::KEY, keys), field(names::VALUE, values)];
        let name = self.define(base_name, names::ENTRY, schema.schema_type(), &fields)?;
        Ok(FieldType { name, is_repeated: true, ..FieldType::default() })
    }

    /// Returns the simple name of a schema, or a generated name if it has none.
    fn simple_name(&mut self, schema: &Schema) -> Result<String> {
        match schema.name() {
            Some(name) => names::valid_name(names::split(name).1, self.options.scrub_invalid_names),
            None => {
                self.unnamed_count += 1;
                Ok(format!("{}{}", names::UNNAMED, self.unnamed_count))
            }
        }
    }

    /// Defines a message with these fields in the current scope, unless an equal one exists there, and returns its
    /// name. Java does not search outer scopes either, and a registry treats a message in a different scope as a
    /// different message.
    fn define(&mut self, base_name: &str, suffix: &str, kind: &SchemaType, fields: &[Field]) -> Result<String> {
        let (name, is_already_defined) = self.allocate_name(base_name, suffix, kind, "");
        if !is_already_defined {
            self.register_type(&name, kind, String::new());
            let text = self.message(&name, fields)?;
            self.scope.messages.push_str(&text);
        }
        Ok(name)
    }

    /// Defines an enum for a string or integer schema that represents one, and returns its name. Symbol names must be
    /// unique within the enclosing message, and one symbol must have the number 0. If the symbols do not meet these
    /// rules, returns `None`, and the value stays a plain string or integer.
    fn enumeration(&mut self, schema: &Schema) -> Result<Option<String>> {
        let general = self.options.generalized_sum_types.then_some(names::GENERAL_ENUM);
        let parameters = schema.parameters();
        let parameter = [names::ENUM].into_iter().chain(general).find(|name| parameters.contains_key(*name));
        let Some(parameter) = parameter.filter(|_| scalar(schema).is_some()) else { return Ok(None) };
        let symbols = parameters.iter().filter_map(|(name, number)| {
            let symbol = name.strip_prefix(parameter)?.strip_prefix('.')?;
            Some((number.parse::<i32>().ok()?, names::valid_name(symbol, false).ok()?))
        });
        let mut symbols: Vec<(i32, String)> = symbols.collect();
        // In proto3, the symbol with the number 0 must come first.
        symbols.sort_by_key(|(number, _)| (*number != 0, *number));
        symbols.dedup_by_key(|(number, _)| *number);
        if symbols.first().is_none_or(|(number, _)| *number != 0) {
            return Ok(None);
        }
        let lines: String = symbols.iter().map(|(number, symbol)| format!("  {symbol} = {number};\n")).collect();
        let base_name = names::valid_name(names::split(&parameters[parameter]).1, self.options.scrub_invalid_names)?;
        let (name, is_already_defined) = self.allocate_name(&base_name, "", &SchemaType::String, &lines);
        if !is_already_defined {
            if symbols.iter().any(|(_, symbol)| *symbol == name || self.scope.taken.contains(symbol)) {
                return Ok(None);
            }
            self.scope.enums.push_str(&format!("enum {name} {{\n{lines}}}\n"));
            self.register_type(&name, &SchemaType::String, lines);
            self.scope.taken.extend(symbols.into_iter().map(|(_, symbol)| symbol));
        }
        Ok(Some(name))
    }

    /// Returns a name for a type, with a number appended if the name is taken, and whether the type is already defined.
    fn allocate_name(
        &mut self,
        base_name: &str,
        suffix: &str,
        kind: &SchemaType,
        enum_symbols: &str,
    ) -> (String, bool) {
        let key = (base_name.to_owned(), suffix.to_owned());
        let mut used = self.scope.numbered.remove(&key).unwrap_or_default();
        let is_same = |known: &NestedType| known.kind == *kind && known.enum_symbols == enum_symbols;
        let candidates = (!used.types.is_empty()).then(|| used.types.get(&fingerprint(kind, enum_symbols)));
        let mut candidates = candidates.flatten().into_iter().flatten();
        let allocation = match candidates.find(|name| self.scope.types.get(*name).is_some_and(is_same)).cloned() {
            Some(name) => (name, true),
            None => loop {
                let number = if used.count == 0 { String::new() } else { (used.count + 1).to_string() };
                let name = format!("{base_name}{number}{suffix}");
                match self.scope.types.get(&name) {
                    Some(known) if is_same(known) => break (name, true),
                    Some(known) => {
                        used.types.entry(fingerprint(&known.kind, &known.enum_symbols)).or_default().push(name)
                    }
                    None if self.is_free(&name) => break (name, false),
                    None => {}
                }
                used.count += 1;
            },
        };
        self.scope.numbered.insert(key, used);
        allocation
    }

    fn is_free(&self, name: &str) -> bool {
        Scalar::from_name(name).is_none()
            && !RESERVED_NAMES.contains(&name)
            && !self.scope.taken.contains(name)
            && self.scope.name != name
    }

    /// Registers a type in the current scope, so that fields can refer to it.
    fn register_type(&mut self, name: &str, kind: &SchemaType, enum_symbols: String) {
        self.scope.taken.insert(name.to_owned());
        self.scope.types.insert(name.to_owned(), NestedType { kind: kind.clone(), enum_symbols });
    }
}

/// Hashes a nested type. Equal types have equal hashes.
fn fingerprint(kind: &SchemaType, enum_symbols: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    enum_symbols.hash(&mut hasher);
    let mut pending = vec![kind];
    while let Some(kind) = pending.pop() {
        kind.name().hash(&mut hasher);
        match kind {
            SchemaType::Struct(fields) => {
                for field in fields.iter() {
                    (&field.name, field.schema.name(), field.schema.parameters()).hash(&mut hasher);
                    pending.push(field.schema.schema_type());
                }
            }
            SchemaType::Array(Some(inner)) | SchemaType::Map(_, Some(inner)) => pending.push(inner.schema_type()),
            _ => {}
        }
    }
    hasher.finish()
}

/// Returns the message fields for a struct field: the members of a union, or else the field itself.
fn members(field: &Field) -> &[Field] {
    if is_union(&field.schema) { field.schema.fields() } else { std::slice::from_ref(field) }
}

/// Assigns field numbers. Fields keep their original Protobuf numbers, and the others are numbered after the highest of
/// those.
fn numbers(fields: &[&Field]) -> Result<Vec<u32>> {
    let mut taken = HashSet::new();
    let original = fields.iter().map(|field| {
        let number = field.schema.parameters().get(names::TAG)?.parse::<u32>().ok()?;
        let is_valid = (1..=MAX_FIELD_NUMBER).contains(&number) && !RESERVED_NUMBERS.contains(&number);
        (is_valid && taken.insert(number)).then_some(number)
    });
    let original: Vec<Option<u32>> = original.collect();
    let mut last = original.iter().flatten().max().copied().unwrap_or(0);
    let assign_number = |original: Option<u32>| {
        if original.is_none() {
            last = if RESERVED_NUMBERS.contains(&(last + 1)) { *RESERVED_NUMBERS.end() + 1 } else { last + 1 };
        }
        original
            .or((last <= MAX_FIELD_NUMBER).then_some(last))
            .ok_or_else(|| ConnectError::data("the struct has run out of Protobuf field numbers"))
    };
    original.into_iter().map(assign_number).collect()
}

/// Returns the Protobuf scalar type for a schema.
fn scalar(schema: &Schema) -> Option<Scalar> {
    let original = schema.parameters().get(names::TYPE).and_then(|name| Scalar::from_name(name));
    let is_signed_32 = |scalar: &Scalar| matches!(scalar, Scalar::Int32 | Scalar::Sint32 | Scalar::Sfixed32);
    Some(match schema.schema_type() {
        SchemaType::Int8 | SchemaType::Int16 | SchemaType::Int32 => {
            original.filter(is_signed_32).unwrap_or(Scalar::Int32)
        }
        SchemaType::Int64 => {
            original.filter(|scalar| scalar.is_integer() && !is_signed_32(scalar)).unwrap_or(Scalar::Int64)
        }
        SchemaType::Float32 => Scalar::Float,
        SchemaType::Float64 => Scalar::Double,
        SchemaType::Boolean => Scalar::Bool,
        SchemaType::String => Scalar::String,
        SchemaType::Bytes => Scalar::Bytes,
        SchemaType::Array(_) | SchemaType::Map(..) | SchemaType::Struct(_) => return None,
    })
}

/// Returns the Google wrapper message for a schema.
fn wrapper(schema: &Schema) -> Option<&'static str> {
    match schema.schema_type() {
        _ if schema.logical().is_some() => None,
        SchemaType::Int8 | SchemaType::Int16 | SchemaType::Int32 => Some("google.protobuf.Int32Value"),
        SchemaType::Int64 => match scalar(schema) {
            Some(Scalar::Uint32 | Scalar::Fixed32) => Some("google.protobuf.UInt32Value"),
            Some(Scalar::Uint64 | Scalar::Fixed64) => Some("google.protobuf.UInt64Value"),
            _ => Some("google.protobuf.Int64Value"),
        },
        SchemaType::Float32 => Some("google.protobuf.FloatValue"),
        SchemaType::Float64 => Some("google.protobuf.DoubleValue"),
        SchemaType::Boolean => Some("google.protobuf.BoolValue"),
        SchemaType::String => Some("google.protobuf.StringValue"),
        SchemaType::Bytes => Some("google.protobuf.BytesValue"),
        SchemaType::Array(_) | SchemaType::Map(..) | SchemaType::Struct(_) => None,
    }
}

fn indented(text: &str) -> String {
    text.lines().map(|line| if line.is_empty() { "\n".to_owned() } else { format!("  {line}\n") }).collect()
}
