//! Rewrites a schema and its references as one self-contained draft 2020-12 schema for the `jsonschema` crate.
//!
//! That crate rejects a whole schema for one malformed keyword, id or reference, even an unused one, but registries
//! accept such schemas. The rewrite therefore copies only well-formed keywords, and resolves references with the same
//! [`Resolver`] as the Connect mapping. It also measures how deeply validation can recurse.
//!
//! A chain is a sequence of nested schemas that all apply to the same value, through `$ref`, `allOf` and similar
//! keywords.

use std::collections::{HashMap, HashSet};

use connect_api::{ConnectError, Result};
use connect_json::Json;
use serde_json::{Map, Number, Value, json};

use super::documents::SchemaNode;
use super::names::{BYTES, CONNECT_TYPE};
use super::read::exact_integer;
use super::references::{Dialect, Resolver, is_meta_schema};

/// A custom keyword that rejects every value. Its argument is the error message.
pub const REJECT: &str = "x-connect-reject";
/// The prefix of a [`REJECT`] message when the schema, rather than the value, is at fault.
pub const UNUSABLE: &str = "the schema cannot be evaluated here";

/// The maximum number of schemas in a chain.
const MAX_CHAIN: usize = 300;
/// The maximum number of subschemas in the rewritten schema. Dynamic references can make it larger than the input.
const MAX_SCHEMAS: usize = 500_000;
/// The depth at which the schemas of properties and items are moved to `$defs`, to keep the result shallow.
const MAX_INLINE_DEPTH: usize = 8;
/// The maximum number of distinct dynamic anchor names that are tracked. Further ones act as plain anchors.
const MAX_DYNAMIC_ANCHORS: usize = 64;
/// An upper bound of the longest chain within the standard meta-schemas.
const META_SCHEMA_CHAIN: usize = 10;

/// The keywords that apply other schemas to the same value.
const IN_PLACE_KEYWORDS: [&str; 11] = [
    "$ref",
    "$dynamicRef",
    "$recursiveRef",
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "dependencies",
    "dependentRequired",
    "dependentSchemas",
];

/// The rewritten schema.
pub struct Normalized {
    /// The schema to pass to the `jsonschema` crate.
    pub schema: Value,
    /// The maximum number of nested schemas that validation applies to one level of a record.
    pub longest_chain: usize,
    /// The first part of the schema that cannot be evaluated. Values that reach such a part are rejected.
    pub defect: Option<String>,
    /// All names under `properties`.
    pub property_names: HashSet<String>,
}

/// The outermost schema for each dynamic anchor on the path to a schema.
type Scope<'a> = Vec<(&'a str, SchemaNode<'a>)>;

enum Definition<'a> {
    Queued(SchemaNode<'a>, Scope<'a>),
    InProgress,
    /// The rewritten schema and the length of its longest chain.
    Done(Value, usize),
}

/// A rewritten schema under construction.
struct Output<'a> {
    source: SchemaNode<'a>,
    scope: Scope<'a>,
    dialect: Dialect,
    /// The number of [`Normalizer::rewrite`] calls on the stack.
    depth: usize,
    keywords: Map<String, Value>,
    all_of: Vec<Value>,
    /// The longest chain of schemas that this one applies to the same value.
    chain: usize,
}

struct Normalizer<'r, 'a> {
    resolver: &'r Resolver<'a>,
    is_supported: &'r mut dyn FnMut(&str, &str) -> bool,
    indexes: HashMap<(SchemaNode<'a>, Scope<'a>), usize>,
    definitions: Vec<Definition<'a>>,
    schema_count: usize,
    defect: Option<String>,
    property_names: HashSet<String>,
}

/// Rewrites the schema at `root`. `is_supported` checks whether the `jsonschema` crate accepts a keyword with a string
/// argument.
pub fn normalize<'a>(
    resolver: &Resolver<'a>,
    root: SchemaNode<'a>,
    is_supported: &mut dyn FnMut(&str, &str) -> bool,
) -> Result<Normalized> {
    let mut normalizer = Normalizer {
        resolver,
        is_supported,
        indexes: HashMap::new(),
        definitions: Vec::new(),
        schema_count: 0,
        defect: None,
        property_names: HashSet::new(),
    };
    let mut next = normalizer.enqueue(root, &Scope::new());
    while next < normalizer.definitions.len() {
        normalizer.define(next, 0)?;
        next += 1;
    }
    let (mut definitions, mut longest_chain) = (Map::new(), 0);
    for (index, definition) in normalizer.definitions.into_iter().enumerate() {
        if let Definition::Done(schema, chain) = definition {
            definitions.insert(index.to_string(), schema);
            // Add one for the reference to the definition.
            longest_chain = longest_chain.max(chain + 1);
        }
    }
    let mut schema = reference_to(0);
    schema["$defs"] = Value::Object(definitions);
    Ok(Normalized { schema, longest_chain, defect: normalizer.defect, property_names: normalizer.property_names })
}

impl<'a> Normalizer<'_, 'a> {
    fn scope_for(&self, schema: SchemaNode<'a>, outer: &Scope<'a>) -> Scope<'a> {
        let mut scope = outer.clone();
        for &(name, anchor) in self.resolver.dynamic_anchors(schema).iter().take(MAX_DYNAMIC_ANCHORS) {
            if scope.len() < MAX_DYNAMIC_ANCHORS && scope.iter().all(|(bound, _)| *bound != name) {
                scope.push((name, anchor));
            }
        }
        scope
    }

    /// Queues a schema for rewriting if it is new, and returns its index in `$defs`.
    fn enqueue(&mut self, schema: SchemaNode<'a>, outer: &Scope<'a>) -> usize {
        let scope = self.scope_for(schema, outer);
        *self.indexes.entry((schema, scope.clone())).or_insert_with(|| {
            self.definitions.push(Definition::Queued(schema, scope));
            self.definitions.len() - 1
        })
    }

    /// Rewrites a definition, and returns its chain length. Returns `None` if the definition is already in progress,
    /// which means that it refers to itself in an infinite loop.
    fn define(&mut self, index: usize, depth: usize) -> Result<Option<usize>> {
        let (schema, chain) = match std::mem::replace(&mut self.definitions[index], Definition::InProgress) {
            Definition::Queued(schema, scope) => self.rewrite(schema, &scope, depth)?,
            Definition::InProgress => return Ok(None),
            Definition::Done(schema, chain) => (schema, chain),
        };
        self.definitions[index] = Definition::Done(schema, chain);
        Ok(Some(chain))
    }

    /// Returns the rewritten schema and its chain length.
    fn rewrite(&mut self, source: SchemaNode<'a>, outer: &Scope<'a>, depth: usize) -> Result<(Value, usize)> {
        self.schema_count += 1;
        if self.schema_count > MAX_SCHEMAS {
            return Err(ConnectError::data(format!("it has more than {MAX_SCHEMAS} subschemas")));
        }
        if source.json.as_object().is_none() {
            return Ok((Value::Bool(!source.is_false()), 1));
        }
        if depth > MAX_CHAIN {
            return Ok((
                self.record_defect(format!("references and combinators are nested more than {MAX_CHAIN} levels deep")),
                1,
            ));
        }
        let (scope, dialect) = (self.scope_for(source, outer), self.resolver.dialect(source));
        let mut out =
            Output { source, scope, dialect, depth: depth + 1, keywords: Map::new(), all_of: Vec::new(), chain: 0 };
        self.rewrite_references(&mut out)?;
        if dialect.is_modern() || source.get_str("$ref").is_none() {
            out.copy_assertions();
            out.copy_bounds();
            self.rewrite_pattern(&mut out);
            self.rewrite_arrays(&mut out)?;
            self.rewrite_objects(&mut out)?;
            self.rewrite_dependencies(&mut out)?;
            self.rewrite_combinations(&mut out)?;
        }
        if !out.all_of.is_empty() {
            out.keywords.insert("allOf".to_owned(), out.all_of.into());
        }
        Ok((Value::Object(out.keywords), out.chain + 1))
    }

    /// Rewrites a subschema that applies to the same value. `wrappers` is the number of schemas that the rewrite adds
    /// around it.
    fn rewrite_in_place(&mut self, out: &mut Output<'a>, schema: SchemaNode<'a>, wrappers: usize) -> Result<Value> {
        let (schema, chain) = self.rewrite(schema, &out.scope, out.depth)?;
        out.chain = out.chain.max(chain + wrappers);
        Ok(schema)
    }

    /// Rewrites a subschema for properties or items. If it uses any of the [`IN_PLACE_KEYWORDS`], it is queued as a
    /// separate definition. References are thus followed immediately only within a chain, where reaching a definition
    /// that is still in progress means an infinite loop.
    fn rewrite_child(&mut self, out: &Output<'a>, schema: SchemaNode<'a>) -> Result<Value> {
        if out.depth >= MAX_INLINE_DEPTH || schema.fields().any(|(keyword, _)| IN_PLACE_KEYWORDS.contains(&&**keyword))
        {
            return Ok(reference_to(self.enqueue(schema, &out.scope)));
        }
        Ok(self.rewrite(schema, &out.scope, out.depth)?.0)
    }

    fn copy_child(&mut self, out: &mut Output<'a>, keyword: &str, schema: Option<SchemaNode<'a>>) -> Result<()> {
        if let Some(schema) = schema {
            let schema = self.rewrite_child(out, schema)?;
            out.set(keyword, schema);
        }
        Ok(())
    }

    fn record_defect(&mut self, reason: String) -> Value {
        let schema = reject(&format!("{UNUSABLE}: {reason}"));
        self.defect.get_or_insert(reason);
        schema
    }

    fn rewrite_references(&mut self, out: &mut Output<'a>) -> Result<()> {
        let keywords: &[&str] =
            if out.dialect.is_modern() { &["$ref", "$dynamicRef", "$recursiveRef"] } else { &["$ref"] };
        for keyword in keywords {
            let Some(reference) = out.source.get_str(keyword) else { continue };
            let (schema, chain) = match self.resolver.follow(out.source, reference) {
                Ok(target) => {
                    let index = self.enqueue(dynamic_target(keyword, reference, target, &out.scope), &out.scope);
                    match self.define(index, out.depth)? {
                        Some(chain) => (reference_to(index), chain),
                        None => (self.record_defect(format!("the reference '{reference}' causes an infinite loop")), 0),
                    }
                }
                // The `jsonschema` crate has built-in copies of the meta-schemas.
                Err(_) if is_meta_schema(reference) && (self.is_supported)("$ref", reference) => {
                    (json!({ "$ref": reference }), META_SCHEMA_CHAIN)
                }
                Err(error) => (self.record_defect(error.to_string()), 0),
            };
            out.chain = out.chain.max(chain + 1);
            out.all_of.push(schema);
        }
        Ok(())
    }

    fn rewrite_pattern(&mut self, out: &mut Output<'a>) {
        if let Some(pattern) = out.source.get_str("pattern")
            && self.check_pattern(out, pattern, json!({ "type": "string" }))
        {
            out.set("pattern", pattern);
        }
    }

    /// Returns whether a pattern compiles. If it does not, adds a rule that rejects the values matching the schema
    /// `affected`.
    fn check_pattern(&mut self, out: &mut Output<'a>, pattern: &str, affected: Value) -> bool {
        let is_supported = (self.is_supported)("pattern", pattern);
        if !is_supported {
            let rejection =
                self.record_defect(format!("the pattern '{pattern}' is not a supported regular expression"));
            out.all_of.push(json!({ "if": affected, "then": rejection }));
        }
        is_supported
    }

    fn rewrite_arrays(&mut self, out: &mut Output<'a>) -> Result<()> {
        let source = out.source;
        // Before 2020-12, a tuple was an array in `items`.
        let (tuple_keyword, rest) = match source.get("items") {
            Some(items) if items.json.as_array().is_some() => ("items", source.get("additionalItems")),
            items => ("prefixItems", items),
        };
        let tuple =
            source.items_of(tuple_keyword).map(|item| self.rewrite_child(out, item)).collect::<Result<Vec<_>>>()?;
        if !tuple.is_empty() {
            out.set("prefixItems", tuple);
        }
        self.copy_child(out, "items", rest)?;
        self.copy_child(out, "contains", source.get("contains"))?;
        if out.dialect.is_modern() {
            out.copy_sizes("minContains", "maxContains");
            self.copy_child(out, "unevaluatedItems", source.get("unevaluatedItems"))?;
        }
        Ok(())
    }

    fn rewrite_objects(&mut self, out: &mut Output<'a>) -> Result<()> {
        let source = out.source;
        let (mut properties, mut patterns) = (Map::new(), Map::new());
        for (name, schema) in source.fields_of("properties") {
            self.property_names.insert(name.to_string());
            properties.insert(name.to_string(), self.rewrite_child(out, schema)?);
        }
        for (pattern, schema) in source.fields_of("patternProperties") {
            if self.check_pattern(out, pattern, json!({ "type": "object", "minProperties": 1 })) {
                patterns.insert(pattern.to_string(), self.rewrite_child(out, schema)?);
            }
        }
        for (keyword, schemas) in [("properties", properties), ("patternProperties", patterns)] {
            if !schemas.is_empty() {
                out.set(keyword, schemas);
            }
        }
        for keyword in ["additionalProperties", "propertyNames"] {
            self.copy_child(out, keyword, source.get(keyword))?;
        }
        let unevaluated = source.get("unevaluatedProperties").filter(|_| out.dialect.is_modern());
        self.copy_child(out, "unevaluatedProperties", unevaluated)
    }

    fn rewrite_dependencies(&mut self, out: &mut Output<'a>) -> Result<()> {
        let keywords: &[&str] = match out.dialect {
            Dialect::Draft7 => &["dependencies"],
            _ => &["dependencies", "dependentRequired", "dependentSchemas"],
        };
        for keyword in keywords {
            for (name, dependency) in out.source.fields_of(keyword) {
                let schema = match dependency.json {
                    Json::Array(_) => json!({ "required": distinct_strings(dependency) }),
                    _ => self.rewrite_in_place(out, dependency, 1)?,
                };
                let schemas = Map::from_iter([(name.to_string(), schema)]);
                out.all_of.push(single_keyword("dependentSchemas", schemas));
            }
        }
        Ok(())
    }

    fn rewrite_combinations(&mut self, out: &mut Output<'a>) -> Result<()> {
        let source = out.source;
        for schema in source.items_of("allOf") {
            let schema = self.rewrite_in_place(out, schema, 0)?;
            out.all_of.push(schema);
        }
        for keyword in ["anyOf", "oneOf"] {
            let Some(branches) = source.get(keyword) else { continue };
            let branches =
                branches.items().map(|branch| self.rewrite_in_place(out, branch, 2)).collect::<Result<Vec<_>>>()?;
            // The `jsonschema` crate reports a failed `anyOf` or `oneOf` with the errors of all branches, which takes
            // exponential time for recursive schemas. Under `if` it only computes whether the value is valid.
            let mut wrapper = single_keyword(
                "if",
                if branches.is_empty() { false.into() } else { single_keyword(keyword, branches) },
            );
            wrapper["else"] = reject(&format!("the value violates {keyword}"));
            out.all_of.push(wrapper);
        }
        let keywords: &[&str] = if source.get("if").is_some() { &["not", "if", "then", "else"] } else { &["not"] };
        for keyword in keywords {
            if let Some(schema) = source.get(keyword) {
                let schema = self.rewrite_in_place(out, schema, 0)?;
                out.set(keyword, schema);
            }
        }
        Ok(())
    }
}

impl Output<'_> {
    fn set(&mut self, keyword: &str, value: impl Into<Value>) {
        self.keywords.insert(keyword.to_owned(), value.into());
    }

    fn number(&self, keyword: &str) -> Option<Value> {
        self.source.get(keyword).filter(|limit| limit.json.is_number()).map(|limit| to_serde(limit.json))
    }

    /// Copies `type`, `enum`, `const`, `required` and `uniqueItems`. `format` and the `content` keywords are only
    /// annotations, so they are not copied.
    fn copy_assertions(&mut self) {
        let source = self.source;
        if let Some(declared) = source.get("type") {
            let mut types = distinct_strings(declared);
            types.extend(declared.json.as_str());
            types.retain(|name| ["null", "boolean", "integer", "number", "string", "array", "object"].contains(name));
            // Confluent's converter registers decimals as numbers, and writes them as base64 strings.
            if source.get_str(CONNECT_TYPE) == Some(BYTES) && !types.contains(&"string") {
                types.push("string");
            }
            match types.is_empty() {
                true => self.all_of.push(reject("the value violates type")),
                false => self.set("type", types),
            }
        }
        // Generators for the older drafts emit an empty `enum` to mean no restriction.
        if let Some(values) = source.get("enum")
            && values.json.as_array().is_some_and(|values| !values.is_empty() || self.dialect.is_modern())
        {
            self.set("enum", to_serde(values.json));
        }
        if let Some(value) = source.get("const") {
            self.set("const", to_serde(value.json));
        }
        if let Some(required) = source.get("required").map(distinct_strings).filter(|names| !names.is_empty()) {
            self.set("required", required);
        }
        if source.is_true("uniqueItems") {
            self.set("uniqueItems", true);
        }
    }

    fn copy_bounds(&mut self) {
        for (inclusive, exclusive) in [("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")] {
            if let Some(limit) = self.number(inclusive) {
                // In draft 4, the exclusive keyword is a flag on the inclusive one.
                self.set(if self.source.is_true(exclusive) { exclusive } else { inclusive }, limit);
            }
            if let Some(limit) = self.number(exclusive) {
                self.set(exclusive, limit);
            }
        }
        if let Some(step) = self.number("multipleOf").filter(|step| step.as_f64() > Some(0.0)) {
            self.set("multipleOf", step);
        }
        self.copy_sizes("minLength", "maxLength");
        self.copy_sizes("minItems", "maxItems");
        self.copy_sizes("minProperties", "maxProperties");
    }

    fn copy_sizes(&mut self, min: &str, max: &str) {
        for (keyword, round) in [(min, f64::ceil as fn(f64) -> f64), (max, f64::floor)] {
            if let Some(size) = self.number(keyword).and_then(|size| size.as_f64()) {
                self.set(keyword, round(size) as u32);
            }
        }
    }
}

/// Redirects `$dynamicRef` and `$recursiveRef` to the outermost schema with the same dynamic anchor.
fn dynamic_target<'a>(keyword: &str, reference: &str, target: SchemaNode<'a>, scope: &Scope<'a>) -> SchemaNode<'a> {
    let name = match keyword {
        "$dynamicRef" => {
            target.get_str("$dynamicAnchor").filter(|name| reference.split_once('#').is_some_and(|(_, to)| to == *name))
        }
        "$recursiveRef" => target.is_true("$recursiveAnchor").then_some(""),
        _ => None,
    };
    scope.iter().find(|(bound, _)| Some(*bound) == name).map_or(target, |(_, outermost)| *outermost)
}

fn distinct_strings(array: SchemaNode<'_>) -> Vec<&str> {
    let mut seen = HashSet::new();
    array.items().filter_map(|item| item.json.as_str()).filter(|item| seen.insert(*item)).collect()
}

/// Builds a schema with one keyword. Unlike `json!`, this does not copy the argument.
fn single_keyword(keyword: &str, value: impl Into<Value>) -> Value {
    Value::Object(Map::from_iter([(keyword.to_owned(), value.into())]))
}

fn reference_to(index: usize) -> Value {
    single_keyword("$ref", format!("#/$defs/{index}"))
}

fn reject(message: &str) -> Value {
    single_keyword(REJECT, message)
}

/// Converts a value for the `jsonschema` crate. Integers of up to 64 bits stay exact, and other numbers become the
/// nearest double.
pub fn to_serde(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Boolean(flag) => Value::Bool(*flag),
        Json::Integer(number) => Value::from(*number),
        Json::BigInteger(_) | Json::Fraction(_) => {
            let number = exact_integer(json).and_then(Number::from_i128);
            number.or_else(|| Number::from_f64(json.to_f64().clamp(f64::MIN, f64::MAX))).into()
        }
        Json::String(string) => Value::from(&**string),
        Json::Array(items) => items.iter().map(to_serde).collect(),
        Json::Object(object) => object.iter().map(|(name, value)| (name.to_string(), to_serde(value))).collect(),
    }
}
