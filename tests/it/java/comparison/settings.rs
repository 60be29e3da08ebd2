//! Generates random connector settings for the comparison with Kafka's Java classes: converters and up to four
//! transformations, some with a predicate.

use std::sync::LazyLock;

use connect_api::{Logical, Props, Schema, SchemaAndValue, SchemaRef, SchemaType, Value, schema};

use super::random::{NAMES, Random};

/// Maximum number of transformations per connector.
const TRANSFORMS_MAX: usize = 4;

/// Transformations that apply to either the key or the value.
const KEY_VALUE_TRANSFORMS: [&str; 10] = [
    "Cast",
    "ExtractField",
    "Flatten",
    "HeaderFrom",
    "HoistField",
    "InsertField",
    "MaskField",
    "ReplaceField",
    "SetSchemaMetadata",
    "TimestampConverter",
];
/// Transformations that apply to the whole record.
const RECORD_TRANSFORMS: [&str; 6] =
    ["DropHeaders", "Filter", "InsertHeader", "RegexRouter", "TimestampRouter", "ValueToKey"];
/// These transformations change field names, so they are usually placed last.
const RENAMING_TRANSFORMS: [&str; 4] = ["ExtractField", "Flatten", "HoistField", "ReplaceField"];
/// These transformations have no `replace.null.with.default` setting in Java.
const WITHOUT_NULL_REPLACEMENT: [&str; 7] =
    ["DropHeaders", "Filter", "Flatten", "HoistField", "InsertHeader", "RegexRouter", "TimestampRouter"];
/// With `strict=false`, Java's class runs unwrapped, so that it is compared as Kafka ships it.
const WITH_STRICT: [&str; 3] = ["Cast", "InsertHeader", "TimestampConverter"];

const DATE_FORMATS: [&str; 10] = [
    "yyyy-MM-dd",
    "yyyy-MM-dd'T'HH:mm:ss.SSS'Z'",
    "yyyy-MM-dd'T'HH:mm:ss.SSSXXX",
    "HH:mm:ss",
    "yyyyMMdd",
    "EEE, d MMM yyyy",
    "D k:K a G",
    "yy-M-d",
    "w W F u E",
    "SSS",
];

const JSON: &str = "json.JsonConverter";
const STRING: &str = "storage.StringConverter";
/// The converter that supports only headers and infers their types.
pub const SIMPLE: &str = "storage.SimpleHeaderConverter";

/// Converters that support a single type, with that type's schema.
static SINGLE_TYPE_CONVERTERS: [(&str, &LazyLock<SchemaRef>); 7] = [
    ("converters.BooleanConverter", &schema::BOOLEAN),
    ("converters.ShortConverter", &schema::INT16),
    ("converters.IntegerConverter", &schema::INT32),
    ("converters.LongConverter", &schema::INT64),
    ("converters.FloatConverter", &schema::FLOAT32),
    ("converters.DoubleConverter", &schema::FLOAT64),
    ("converters.ByteArrayConverter", &schema::BYTES),
];

fn class(name: &str) -> String {
    format!("org.apache.kafka.connect.{name}")
}

/// Returns converter settings, and the key schema if the key converter supports only one type.
pub fn converters(random: &mut Random) -> (Props, Option<SchemaRef>) {
    let (mut settings, mut key_schema) = (Props::new(), None);
    for (part, names) in
        [("key", [JSON, JSON, STRING]), ("value", [JSON, JSON, JSON]), ("header", [SIMPLE, JSON, STRING])]
    {
        let mut name = random.one_of(&names);
        if part == "key" && random.chance(25) {
            let (converter, schema) = random.one_of(&SINGLE_TYPE_CONVERTERS);
            (name, key_schema) = (converter, Some(LazyLock::force(schema).clone()));
        } else if random.chance(15) {
            name = STRING;
        }
        let setting = format!("{part}.converter");
        let choices: &[(&str, &[&str])] = match name {
            JSON => &[
                ("schemas.enable", &["true", "false"]),
                ("decimal.format", &["BASE64", "NUMERIC", "numeric"]),
                ("replace.null.with.default", &["true", "false"]),
                ("schemas.cache.size", &["0", "1", "2"]),
                ("strict", &["false"]),
            ],
            SIMPLE => &[("strict", &["false"])],
            STRING => {
                &[("converter.encoding", &["UTF-8", "ISO-8859-1", "US-ASCII", "UTF-16", "windows-1252", "ISO-8859-15"])]
            }
            _ => &[],
        };
        for (choice, values) in choices {
            if random.chance(40) {
                settings.insert(format!("{setting}.{choice}"), random.one_of(values).to_owned());
            }
        }
        settings.insert(setting, class(name));
    }
    (settings, key_schema)
}

/// Classifies fields by the transformations that can be applied to them.
#[derive(Debug, Clone, Copy, PartialEq)]
enum FieldKind {
    /// A date or time, or a value that can represent one.
    Temporal,
    /// Any other scalar.
    Scalar,
    Other,
}

/// The known fields of a round's data.
pub struct Fields(Vec<(String, FieldKind)>);

impl Fields {
    pub fn from_data(data: &SchemaAndValue) -> Fields {
        let schema_fields = data.schema.iter().flat_map(|schema| schema.fields());
        let mut fields: Vec<_> = schema_fields.map(|field| (field.name.to_string(), kind(&field.schema))).collect();
        if let Value::Map(entries) = &data.value {
            let names = entries.iter().filter_map(|(key, _)| key.as_str());
            fields.extend(names.map(|name| (name.to_owned(), FieldKind::Scalar)));
        }
        Fields(fields)
    }
}

fn kind(schema: &Schema) -> FieldKind {
    match (schema.logical(), schema.schema_type()) {
        (Some(Logical::Decimal), _) => FieldKind::Scalar,
        (Some(_), _) | (None, SchemaType::Int64) => FieldKind::Temporal,
        (None, SchemaType::Bytes | SchemaType::Array(_) | SchemaType::Map(..) | SchemaType::Struct(_)) => {
            FieldKind::Other
        }
        _ => FieldKind::Scalar,
    }
}

/// Returns transformation settings for records with these key and value fields.
pub fn transformations(random: &mut Random, keys: &Fields, values: &Fields) -> Props {
    let all = [&KEY_VALUE_TRANSFORMS[..], &KEY_VALUE_TRANSFORMS, &RECORD_TRANSFORMS].concat();
    // Favor short chains, because few records pass a long one.
    let extra = random.below(TRANSFORMS_MAX).min(random.below(TRANSFORMS_MAX));
    let mut classes: Vec<&str> = (0..=extra).map(|_| random.one_of(&all)).collect();
    if random.chance(85) {
        classes.sort_by_key(|class| RENAMING_TRANSFORMS.contains(class));
    }
    let (mut settings, mut aliases, mut predicates) = (Props::new(), Vec::new(), Vec::new());
    for (index, name) in classes.into_iter().enumerate() {
        let alias = format!("t{index}");
        let mut put = |setting: &str, text: String| settings.insert(format!("transforms.{alias}.{setting}"), text);
        let applies_to_key = random.chance(25);
        let part = match applies_to_key {
            _ if RECORD_TRANSFORMS.contains(&name) => "",
            true => "$Key",
            false => "$Value",
        };
        put("type", class(&format!("transforms.{name}{part}")));
        let fields = if applies_to_key { keys } else { values };
        let chosen = TransformGenerator::new(random, fields).settings(name, index);
        chosen.into_iter().for_each(|(setting, text)| _ = put(setting, text));
        if !WITHOUT_NULL_REPLACEMENT.contains(&name) && random.chance(30) {
            put("replace.null.with.default", random.one_of(&["true", "false"]).to_owned());
        }
        if WITH_STRICT.contains(&name) && random.chance(50) {
            put("strict", "false".to_owned());
        }
        if random.chance(if name == "Filter" { 90 } else { 20 }) {
            put("predicate", format!("p{index}"));
            put("negate", random.one_of(&["true", "false"]).to_owned());
            predicates.push(format!("p{index}"));
        }
        aliases.push(alias);
    }
    for predicate in &predicates {
        let (name, setting, candidates): (_, _, &[&str]) = match random.below(3) {
            0 => ("HasHeaderKey", "name", &NAMES),
            1 => ("TopicNameMatches", "pattern", &["t", "o.*", "(?!t).*", "(a|orders)"]),
            _ => ("RecordIsTombstone", "any", &["any"]),
        };
        settings.insert(format!("predicates.{predicate}.type"), class(&format!("transforms.predicates.{name}")));
        settings.insert(format!("predicates.{predicate}.{setting}"), random.one_of(candidates).to_owned());
    }
    settings.insert("transforms".to_owned(), aliases.join(","));
    settings.insert("predicates".to_owned(), predicates.join(","));
    settings
}

/// Generates the settings of one transformation.
struct TransformGenerator<'a> {
    random: &'a mut Random,
    fields: &'a Fields,
}

impl<'a> TransformGenerator<'a> {
    fn new(random: &'a mut Random, fields: &'a Fields) -> Self {
        TransformGenerator { random, fields }
    }

    /// Returns the settings for the transformation at `index` in the chain.
    fn settings(&mut self, class: &str, index: usize) -> Vec<(&'static str, String)> {
        match class {
            "Cast" => vec![("spec", self.casts())],
            "DropHeaders" => vec![("headers", self.names(2, FieldKind::Other))],
            "ExtractField" => self.extract_field_settings(),
            "Flatten" => vec![("delimiter", self.pick(&[".", "_", "", " "]))],
            "HeaderFrom" => {
                let (field, header) = (self.name(FieldKind::Other), self.pick(&NAMES));
                let (fields, headers) = match self.random.chance(50) {
                    true => (field, header),
                    false => (format!("{field},{}", self.name(FieldKind::Other)), format!("{header},h")),
                };
                vec![("fields", fields), ("headers", headers), ("operation", self.pick(&["move", "copy"]))]
            }
            "HoistField" => vec![("field", self.pick(&NAMES))],
            "InsertField" => self.insert_field_settings(index),
            "InsertHeader" => {
                let literal = self.random.literal(0);
                let literal = if literal.trim().is_empty() { "1".to_owned() } else { literal };
                vec![("header", self.pick(&NAMES)), ("value.literal", literal)]
            }
            "MaskField" => {
                let mut settings = vec![("fields", self.names(2, FieldKind::Scalar))];
                if self.random.chance(40) {
                    settings.push(("replacement", self.pick(&["7", "300", "-1.9", "1e3", "***", "NaN"])));
                }
                settings
            }
            "RegexRouter" => {
                let regex = self.pick(&["(.*)", "(o)(.*)", "t", "or|orders", "[a-z]+", "(?:o(r)?)+.*"]);
                vec![("regex", regex), ("replacement", self.pick(&["$1-x", "x", "$1", "\\$1", "$0$0"]))]
            }
            "ReplaceField" => self.replace_field_settings(index),
            "SetSchemaMetadata" => {
                vec![("schema.name", self.pick(&["n", "m", ""])), ("schema.version", self.pick(&["1", "7"]))]
            }
            "TimestampConverter" => self.timestamp_settings(),
            "TimestampRouter" => {
                let topic = self.pick(&["${topic}-${timestamp}", "${timestamp}"]);
                vec![("topic.format", topic), ("timestamp.format", self.pick(&DATE_FORMATS))]
            }
            "ValueToKey" => vec![("fields", self.names(2, FieldKind::Other))],
            _ => Vec::new(),
        }
    }

    fn pick(&mut self, all: &[&str]) -> String {
        self.random.one_of(all).to_owned()
    }

    /// Returns the name of a field of this kind, or occasionally a name that may not exist. `Scalar` also accepts
    /// temporal fields, and `Other` accepts any field.
    fn name(&mut self, required_kind: FieldKind) -> String {
        let is_compatible = |kind: FieldKind| match required_kind {
            FieldKind::Temporal => kind == FieldKind::Temporal,
            FieldKind::Scalar => kind != FieldKind::Other,
            FieldKind::Other => true,
        };
        let Fields(fields) = self.fields;
        let names: Vec<&String> =
            fields.iter().filter(|(_, kind)| is_compatible(*kind)).map(|(name, _)| name).collect();
        if names.is_empty() || self.random.chance(8) {
            return self.pick(&NAMES);
        }
        self.random.one_of(&names).clone()
    }

    /// Returns between one and `max` comma-separated field names.
    fn names(&mut self, max: usize, required_kind: FieldKind) -> String {
        let names: Vec<String> = (0..=self.random.below(max)).map(|_| self.name(required_kind)).collect();
        names.join(",")
    }

    fn casts(&mut self) -> String {
        const TYPES: [&str; 8] = ["int8", "int16", "int32", "int64", "float32", "float64", "boolean", "string"];
        if self.fields.0.is_empty() {
            return self.pick(&TYPES);
        }
        let cast =
            |_| format!("{}:{}", self.name(FieldKind::Scalar), self.pick(&["string", "string", "int64", "float64"]));
        let mut casts: Vec<String> = (0..2).map(cast).collect();
        casts.push(format!("{}:{}", self.name(FieldKind::Scalar), self.pick(&TYPES)));
        casts[self.random.below(3)..].join(",")
    }

    fn extract_field_settings(&mut self) -> Vec<(&'static str, String)> {
        let field = self.name(FieldKind::Other);
        if self.random.chance(50) {
            return vec![("field", field)];
        }
        let inner = self.pick(&NAMES);
        let path = if field.contains('.') { format!("`{field}`") } else { field };
        let path = if self.random.chance(50) { path } else { format!("{path}.{inner}") };
        vec![("field", path), ("field.syntax.version", "V2".to_owned())]
    }

    fn insert_field_settings(&mut self, index: usize) -> Vec<(&'static str, String)> {
        let mut settings = vec![("static.value", self.pick(&["s", "é"]))];
        let fields = ["topic.field", "partition.field", "timestamp.field", "static.field", "offset.field"];
        for (number, setting) in fields.into_iter().enumerate() {
            if self.random.chance(if setting == "offset.field" { 5 } else { 40 }) {
                let suffix = self.pick(&["", "", "?", "!"]);
                let name = if self.random.chance(5) { self.pick(&NAMES) } else { format!("new{index}{number}") };
                settings.push((setting, format!("{name}{suffix}")));
            }
        }
        if settings.len() == 1 {
            settings.push(("topic.field", format!("new{index}")));
        }
        settings
    }

    fn replace_field_settings(&mut self, index: usize) -> Vec<(&'static str, String)> {
        let mut settings = Vec::new();
        if self.random.chance(50) {
            settings.push(("exclude", self.names(2, FieldKind::Other)));
        }
        if self.random.chance(30) {
            settings.push(("include", self.names(4, FieldKind::Other)));
        }
        if self.random.chance(50) {
            let new = if self.random.chance(5) { self.pick(&NAMES) } else { format!("other{index}") };
            settings.push(("renames", format!("{}:{new}", self.name(FieldKind::Other))));
        }
        settings
    }

    fn timestamp_settings(&mut self) -> Vec<(&'static str, String)> {
        let target = self.pick(&["string", "unix", "Date", "Time", "Timestamp"]);
        let mut settings = Vec::new();
        if !self.fields.0.is_empty() {
            settings.push(("field", self.name(FieldKind::Temporal)));
        }
        if target == "string" || self.random.chance(40) {
            settings.push(("format", self.pick(&DATE_FORMATS)));
        }
        if self.random.chance(50) {
            let unit = self.pick(&["seconds", "milliseconds", "microseconds", "nanoseconds"]);
            settings.push(("unix.precision", unit));
        }
        settings.push(("target.type", target));
        settings
    }
}
