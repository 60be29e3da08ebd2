//! Converts a JSON schema to a Connect schema, and builds the [`MappedType`] that reads its values.
//!
//! Several schemas may apply to one value: a schema with a `$ref`, its target, and all members of `allOf`. They are
//! evaluated together. If several of them have the same keyword, the schema with the shortest path from the value wins.
//!
//! A Connect schema is a finite tree whose fields all have a type. A value is therefore kept as JSON text where a type
//! occurs inside itself, where a property has no type, and below the depth at which the tree would become too large.
//!
//! Replacing part of the tree with JSON text is called cutting it off. A branch is a subschema that applies only to
//! some records, such as `then` or an alternative of `oneOf`.

use std::collections::{HashMap, HashSet};

use connect_api::{ByteString, ConnectError, Logical, Result, SchemaBuilder, SchemaType};
use connect_json::Json;

use super::documents::{Documents, SchemaNode, type_of};
use super::mapped_type::{Fields, MappedKind, MappedType, Origin, TextReason};
use super::merge::Merger;
use super::names::*;
use super::options::Options;
use super::references::{Resolver, is_meta_schema};

/// The maximum nesting depth of schemas, including through references. The limit keeps recursive traversals from
/// overflowing the stack.
pub const MAX_DEPTH: usize = 100;
/// The maximum number of subschemas in a schema. A subschema counts again each time it is referenced.
pub const MAX_SUBSCHEMAS: usize = 50_000;
/// Limits the expansion of a recursive schema or a branch. It may have this many subschemas, plus two for each JSON
/// object in the documents. Mutually recursive types would otherwise expand exponentially.
const MAX_EXPANSION: usize = 2_000;
/// The maximum total number of subschemas for all properties in branches.
const MAX_BRANCH_SCHEMAS: usize = 200_000;
/// The depths at which a schema is cut off if it is too large, in the order they are tried.
const CUT_DEPTHS: [usize; 7] = [32, 12, 8, 5, 3, 2, 1];
/// Like [`CUT_DEPTHS`], but for a property in a branch. These depths are relative to that property.
const BRANCH_CUT_DEPTHS: [usize; 3] = [24, 4, 1];

/// The keywords that make a schema more than a wrapper around others.
const STRUCTURAL_KEYWORDS: [&str; 7] =
    ["type", "properties", "additionalProperties", "patternProperties", "items", "prefixItems", CONNECT_TYPE];

/// Maps a JSON schema to Connect.
pub fn mapped_type(documents: &Documents, options: &Options) -> Result<MappedType> {
    let resolver = Resolver::new(documents);
    let mut cut_depths = CUT_DEPTHS.into_iter();
    let mut limits = Limits { cut_depth: usize::MAX, schema_count: 0, has_cut: false, is_exceeded: false };
    loop {
        let mut mapper = SchemaMapper {
            resolver: &resolver,
            options,
            merger: Merger::new(options),
            enclosing: Vec::new(),
            limits,
            in_branch: false,
            branch_schema_count: 0,
            union_count: 0,
        };
        match (mapper.mapped_type(vec![documents.root()], false), cut_depths.next()) {
            (Ok(mapped_type), _) => return Ok(mapped_type),
            (Err(_), Some(depth)) if mapper.limits.is_exceeded => limits.cut_depth = depth,
            (Err(error), _) => return Err(ConnectError::data(format!("the JSON schema cannot be used: {error}"))),
        }
    }
}

/// One attempt to map a schema.
pub(super) struct SchemaMapper<'a> {
    pub(super) resolver: &'a Resolver<'a>,
    pub(super) options: &'a Options,
    pub(super) merger: Merger<'a>,
    /// The [`ResolvedSchemas::type_key`] of each type that encloses the current value, outermost first.
    enclosing: Vec<Vec<usize>>,
    limits: Limits,
    /// Whether the current value belongs to a property that the `branches` module adds.
    in_branch: bool,
    branch_schema_count: usize,
    union_count: usize,
}

/// The size limits of a mapping attempt, and the size reached so far. Each property in a branch has its own limits.
#[derive(Clone, Copy)]
struct Limits {
    /// Objects, arrays and unions at this depth become JSON text.
    cut_depth: usize,
    schema_count: usize,
    /// Whether the schema is cut off anywhere, which makes [`MAX_EXPANSION`] apply.
    has_cut: bool,
    /// Whether the attempt failed because the schema was too large.
    is_exceeded: bool,
}

/// The schemas that apply to a value.
struct ResolvedSchemas<'a> {
    /// The schemas that the value must match, nearest first.
    all: Vec<SchemaNode<'a>>,
    /// The alternatives, of which the value must match one.
    alternatives: Vec<SchemaNode<'a>>,
    /// Whether null is one of the alternatives.
    nullable: bool,
    /// Whether the value may match several alternatives.
    alternatives_overlap: bool,
    /// Further schemas that apply only under a condition.
    conditions: Vec<SchemaNode<'a>>,
}

/// A property of an object.
struct Property<'a> {
    name: &'a ByteString,
    schemas: Vec<SchemaNode<'a>>,
    /// Whether the property applies to every object rather than to only one of the alternatives.
    is_common: bool,
}

impl<'a> ResolvedSchemas<'a> {
    fn first(&self, keyword: &str) -> Option<SchemaNode<'a>> {
        self.all.iter().find_map(|schema| schema.get(keyword))
    }

    fn get_str(&self, keyword: &str) -> Option<&'a str> {
        self.first(keyword)?.json.as_str()
    }

    /// Returns a key that is equal for values of the same type, regardless of the references that lead to it.
    fn type_key(&self) -> Vec<usize> {
        let is_structural =
            |schema: &&SchemaNode<'a>| STRUCTURAL_KEYWORDS.iter().any(|keyword| schema.get(keyword).is_some());
        self.all.iter().filter(is_structural).chain(&self.alternatives).map(|schema| schema.id()).collect()
    }

    /// Returns whether the Connect schema would have nested schemas.
    fn has_children(&self) -> bool {
        match self.types().0.as_slice() {
            [] => !self.alternatives.is_empty(),
            types => types.contains(&"object") || types.contains(&"array"),
        }
    }

    /// Returns the values allowed by `const` or `enum`, if any.
    fn allowed(&self) -> &'a [Json] {
        match (self.first("const"), self.first("enum")) {
            (Some(only), _) => std::slice::from_ref(only.json),
            (None, Some(values)) => values.json.as_array().unwrap_or_default(),
            (None, None) => &[],
        }
    }

    /// Returns the non-null types that a value may have, and whether it may be null.
    fn types(&self) -> (Vec<&'a str>, bool) {
        let mut types = match self.first("type").map(|declared| declared.json) {
            Some(Json::String(type_name)) => vec![&**type_name],
            Some(Json::Array(type_names)) => type_names.iter().filter_map(Json::as_str).collect(),
            _ => self.implied_types(),
        };
        let has_null = types.contains(&"null");
        let has_numbers = types.contains(&"number");
        types.retain(|type_name| *type_name != "null" && !(has_numbers && *type_name == "integer"));
        (types, has_null)
    }

    /// Infers the types from keywords other than `type`.
    fn implied_types(&self) -> Vec<&'a str> {
        let mut types: Vec<&str> = Vec::new();
        for json in self.allowed() {
            if !types.contains(&type_of(json)) {
                types.push(type_of(json));
            }
        }
        let has = |keywords: &[&str]| keywords.iter().any(|keyword| self.first(keyword).is_some());
        if !types.is_empty() {
            types
        } else if has(&["properties", "additionalProperties", "patternProperties"]) {
            vec!["object"]
        } else if has(&["items", "prefixItems"]) {
            vec!["array"]
        } else {
            types
        }
    }
}

impl<'a> SchemaMapper<'a> {
    /// Maps a value that must match all of these schemas. With `force_optional`, the result is optional regardless of
    /// the schemas.
    fn mapped_type(&mut self, schemas: Vec<SchemaNode<'a>>, force_optional: bool) -> Result<MappedType> {
        let resolved = self.resolve(schemas)?;
        // A type is recursive only if an enclosing type consists of exactly the same schemas. For example, an employee
        // that extends `Person` and has a `Person` as its manager is not recursive.
        let type_key = resolved.type_key();
        let is_recursive = self.enclosing.contains(&type_key);
        if (is_recursive || self.enclosing.len() >= self.limits.cut_depth) && resolved.has_children() {
            self.limits.has_cut = true;
            let reason = if is_recursive { TextReason::Recursive } else { TextReason::Unmapped };
            return self.json_text(reason, &resolved, force_optional);
        }
        if self.enclosing.len() >= MAX_DEPTH {
            self.limits.is_exceeded = true;
            return Err(ConnectError::data(format!("it has more than {MAX_DEPTH} levels")));
        }
        self.enclosing.push(type_key);
        let mapped_type = self.map_resolved(&resolved, force_optional);
        self.enclosing.pop();
        mapped_type
    }

    /// Runs `work` with the depth increased by one, so that the depth limits also apply when an already mapped type is
    /// extended.
    pub(super) fn one_level_deeper<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        // Push a placeholder key that matches no schema.
        self.enclosing.push(vec![0]);
        let result = work(self);
        self.enclosing.pop();
        result
    }

    /// Maps a struct field, which unlike other values must have a schema.
    fn field(&mut self, schemas: Vec<SchemaNode<'a>>, force_optional: bool, is_required: bool) -> Result<MappedType> {
        let mut mapped_type = self.mapped_type(schemas.clone(), force_optional)?;
        if mapped_type.schema.is_none() {
            let resolved = self.resolve(schemas)?;
            mapped_type = self.json_text(TextReason::Untyped, &resolved, true)?;
            mapped_type.nullable |= is_required || resolved.alternatives.is_empty();
        }
        // A recursive property must be optional, or no record could be finite.
        if matches!(mapped_type.kind, MappedKind::JsonText(..)) && !is_required {
            mapped_type.rebuild(true, self.options)?;
        }
        mapped_type.required = is_required;
        Ok(mapped_type)
    }

    /// Maps a property in a branch to an optional field. The field has its own limits, and becomes JSON text if it
    /// cannot be mapped.
    pub(super) fn branch_field(&mut self, schema: SchemaNode<'a>) -> Result<MappedType> {
        let (force_optional, is_required) = (true, false);
        if self.in_branch {
            return self.field(vec![schema], force_optional, is_required);
        }
        let outer = self.limits;
        for depth in BRANCH_CUT_DEPTHS {
            let depth = if self.branch_schema_count < MAX_BRANCH_SCHEMAS { depth } else { 0 };
            self.limits =
                Limits { cut_depth: self.enclosing.len() + depth, schema_count: 0, has_cut: true, is_exceeded: false };
            self.in_branch = true;
            let mapped_type = self.field(vec![schema], force_optional, is_required);
            self.in_branch = false;
            self.branch_schema_count += std::mem::replace(&mut self.limits, outer).schema_count;
            if mapped_type.is_ok() {
                return mapped_type;
            }
        }
        let builder = SchemaBuilder::new(SchemaType::String).name(JSON_TEXT);
        MappedType::new(builder, MappedKind::JsonText(TextReason::Unmapped, Vec::new()), force_optional, self.options)
    }

    fn json_text(
        &self,
        reason: TextReason,
        resolved: &ResolvedSchemas<'a>,
        force_optional: bool,
    ) -> Result<MappedType> {
        let mut builder = SchemaBuilder::new(SchemaType::String).name(JSON_TEXT);
        if let Some(doc) = resolved.get_str("description") {
            builder = builder.doc(doc);
        }
        let (types, has_null) = resolved.types();
        let nullable = resolved.nullable || has_null;
        let kind = MappedKind::JsonText(reason, types.into_iter().map(str::to_owned).collect());
        Ok(MappedType { nullable, ..MappedType::new(builder, kind, nullable || force_optional, self.options)? })
    }

    fn count_schema(&mut self) -> Result<()> {
        self.limits.schema_count += 1;
        let limit = match self.limits.has_cut {
            true => MAX_SUBSCHEMAS.min(MAX_EXPANSION + 2 * self.resolver.object_count()),
            false => MAX_SUBSCHEMAS,
        };
        if self.limits.schema_count > limit {
            self.limits.is_exceeded = true;
            return Err(ConnectError::data(format!("it has more than {limit} subschemas")));
        }
        Ok(())
    }

    /// Collects these schemas and all others that apply together with them.
    fn resolve(&mut self, all: Vec<SchemaNode<'a>>) -> Result<ResolvedSchemas<'a>> {
        let mut seen: HashSet<SchemaNode<'a>> = all.iter().copied().collect();
        let mut resolved = ResolvedSchemas {
            all,
            alternatives: Vec::new(),
            nullable: false,
            alternatives_overlap: false,
            conditions: Vec::new(),
        };
        let mut next = 0;
        while let Some(schema) = resolved.all.get(next).copied() {
            next += 1;
            self.count_schema()?;
            let mut additional_schemas = Vec::new();
            match schema.get_str("$ref").map(|reference| (reference, self.resolver.follow(schema, reference))) {
                // The value is itself a schema, so treat it as untyped.
                Some((reference, Err(_))) if is_meta_schema(reference) => {}
                Some((_, target)) => additional_schemas.push(target?),
                None => {}
            }
            additional_schemas.extend(schema.items_of("allOf"));
            let has_one_of = schema.get("oneOf").is_some();
            let branches = schema.items_of(if has_one_of { "oneOf" } else { "anyOf" });
            let (nulls, others): (Vec<SchemaNode<'a>>, Vec<SchemaNode<'a>>) =
                branches.partition(|schema| is_null(*schema));
            resolved.nullable |= !nulls.is_empty();
            match others.as_slice() {
                [] => {}
                // There is only one non-null alternative.
                [only] if self.options.flatten_singleton_unions || !nulls.is_empty() => additional_schemas.push(*only),
                _ => {
                    resolved.alternatives_overlap |= !has_one_of || !resolved.alternatives.is_empty();
                    resolved.alternatives.extend(others);
                }
            }
            // If a schema has both keywords, `oneOf` provides the alternatives and `anyOf` counts as a condition.
            resolved
                .conditions
                .extend(schema.items_of("anyOf").filter(|_| has_one_of).chain(self.conditional_subschemas(schema)));
            resolved.all.extend(additional_schemas.into_iter().filter(|schema| seen.insert(*schema)));
        }
        Ok(resolved)
    }

    fn map_resolved(&mut self, resolved: &ResolvedSchemas<'a>, force_optional: bool) -> Result<MappedType> {
        let (types, has_null) = resolved.types();
        let nullable = resolved.nullable || has_null;
        // If the value has a type of its own, the alternatives are only additional constraints.
        let has_own_type = !types.is_empty() && (types != ["object"] || resolved.first("properties").is_some());
        let maps_alternatives = !has_own_type && !resolved.alternatives.is_empty();
        let mut members = Vec::new();
        if maps_alternatives {
            for schema in &resolved.alternatives {
                members.push(self.mapped_type(vec![*schema], true)?);
            }
        } else if types.len() > 1 {
            let (nullable, force_optional) = (false, true);
            for type_name in &types {
                members.push(self.map_single_type(type_name, resolved, nullable, force_optional)?);
            }
        }
        let is_union = !members.is_empty() && members.iter().all(|member| member.schema.is_some());
        let mut mapped_type = match types.first() {
            _ if is_union => self.union(members, resolved, nullable, force_optional)?,
            Some(type_name) => self.map_single_type(type_name, resolved, nullable, force_optional)?,
            // Connect has no null type.
            None if has_null => self.map_single_type("string", resolved, true, force_optional)?,
            None => MappedType::untyped(),
        };
        // Alternatives that did not become union members can still add properties.
        let alternatives = resolved.alternatives.iter().filter(|_| !(maps_alternatives && is_union));
        self.extend(&mut mapped_type, alternatives.chain(&resolved.conditions).copied().collect())?;
        Ok(mapped_type)
    }

    /// Builds a struct with one field per member. Each value sets only one of the fields.
    fn union(
        &mut self,
        mut members: Vec<MappedType>,
        resolved: &ResolvedSchemas<'a>,
        nullable: bool,
        force_optional: bool,
    ) -> Result<MappedType> {
        if resolved.alternatives_overlap && can_match_several(&members) {
            members.push(self.combined(resolved.alternatives.clone())?);
        }
        let name = if self.in_branch {
            self.merger.union_name()
        } else {
            self.union_count += 1;
            format!("{UNION_PREFIX}{}", self.union_count - 1)
        };
        Ok(MappedType { nullable, ..MappedType::union(members, name, nullable || force_optional, self.options)? })
    }

    /// Maps a value with a single JSON type.
    fn map_single_type(
        &mut self,
        type_name: &str,
        resolved: &ResolvedSchemas<'a>,
        nullable: bool,
        force_optional: bool,
    ) -> Result<MappedType> {
        let (builder, kind) = match type_name {
            "array" => self.array(resolved)?,
            "object" => self.object(resolved)?,
            type_name => (self.scalar(type_name, resolved)?, MappedKind::Scalar),
        };
        self.finish(builder, kind, resolved, nullable, force_optional)
    }

    fn scalar(&self, type_name: &str, resolved: &ResolvedSchemas<'a>) -> Result<SchemaBuilder> {
        let logical = resolved.get_str("title").and_then(Logical::of_name);
        let schema_type = match (type_name, logical, resolved.get_str(CONNECT_TYPE)) {
            ("number" | "string", Some(Logical::Decimal), _) => SchemaType::Bytes,
            ("integer", Some(Logical::Date | Logical::Time), _) => SchemaType::Int32,
            ("integer", Some(Logical::Timestamp), _) => SchemaType::Int64,
            (_, Some(logical), _) => {
                return Err(ConnectError::data(format!(
                    "the title names the logical type {logical:?}, which cannot have the JSON type {type_name}"
                )));
            }
            ("boolean", ..) => SchemaType::Boolean,
            ("string", _, Some(BYTES)) => SchemaType::Bytes,
            ("string", ..) => return Ok(self.string(resolved)),
            ("integer", _, None) => SchemaType::Int64,
            ("number", _, None) => SchemaType::Float64,
            ("integer" | "number", _, Some(name)) => numeric_type(name)?,
            _ => return Err(ConnectError::data(format!("'{type_name}' is not a JSON Schema type"))),
        };
        Ok(SchemaBuilder::new(schema_type))
    }

    /// Maps a string, which may be an enum.
    fn string(&self, resolved: &ResolvedSchemas<'a>) -> SchemaBuilder {
        let parameter = if self.options.generalized_sum_types { GENERAL_ENUM } else { ENUM };
        let mut builder = SchemaBuilder::new(SchemaType::String);
        // JSON Schema enums have no name, but other formats need one.
        let name = resolved.get_str("title").filter(|_| self.options.generalized_sum_types).unwrap_or_default();
        let symbols =
            resolved.first("enum").into_iter().flat_map(SchemaNode::items).filter_map(|symbol| symbol.json.as_str());
        for (index, symbol) in symbols.enumerate() {
            let value = if self.options.generalized_sum_types { index.to_string() } else { symbol.to_owned() };
            builder = builder.parameter(parameter, name).parameter(format!("{parameter}.{symbol}"), value);
        }
        builder
    }

    /// Maps array elements or map values, which may be untyped.
    fn element(&mut self, schema: Option<SchemaNode<'a>>) -> Result<MappedType> {
        self.mapped_type(schema.into_iter().collect(), false)
    }

    /// Like [`Self::element`], but also adds the properties that the value's other schemas declare under these
    /// keywords.
    fn merged_element(
        &mut self,
        schema: Option<SchemaNode<'a>>,
        resolved: &ResolvedSchemas<'a>,
        keywords: &[&str],
    ) -> Result<MappedType> {
        let mut mapped_type = self.element(schema)?;
        let others = resolved.all.iter().flat_map(|outer| keywords.iter().filter_map(|keyword| outer.get(keyword)));
        self.extend(&mut mapped_type, others.filter(|other| Some(*other) != schema).collect())?;
        Ok(mapped_type)
    }

    fn array(&mut self, resolved: &ResolvedSchemas<'a>) -> Result<(SchemaBuilder, MappedKind)> {
        // A tuple has one schema per position, but Connect has one schema for all elements.
        let items = resolved.first("items").filter(|items| items.json.as_array().is_none());
        let items = items.filter(|_| resolved.first("prefixItems").is_none());
        if resolved.get_str(CONNECT_TYPE) != Some(MAP) {
            let items = self.merged_element(items, resolved, &["items", "contains"])?;
            return Ok((SchemaBuilder::array(None), MappedKind::Array(Box::new(items))));
        }
        let entry = self.resolve(items.into_iter().collect())?;
        let field = |name: &str| entry.all.iter().find_map(|schema| schema.get("properties")?.get(name));
        let entry_types = [self.element(field(KEY))?, self.element(field(VALUE))?];
        Ok((SchemaBuilder::map(None, None), MappedKind::Entries(Box::new(entry_types))))
    }

    fn object(&mut self, resolved: &ResolvedSchemas<'a>) -> Result<(SchemaBuilder, MappedKind)> {
        let mut schemas: Vec<(SchemaNode<'a>, bool)> = resolved.all.iter().map(|schema| (*schema, true)).collect();
        for alternative in &resolved.alternatives {
            let branch = self.resolve(vec![*alternative])?;
            schemas.extend(branch.all.into_iter().map(|schema| (schema, false)));
        }
        let mut properties = properties(&schemas);
        let additional = resolved.first("additionalProperties");
        let is_closed = additional.is_some_and(|schema| *schema.json == Json::Boolean(false));
        let patterns: Vec<_> = resolved.first("patternProperties").into_iter().flat_map(SchemaNode::fields).collect();
        let forbids_other_names = is_closed && patterns.is_empty();
        if resolved.get_str(CONNECT_TYPE) == Some(MAP) || (properties.is_empty() && !forbids_other_names) {
            let values = match (patterns.as_slice(), additional.filter(|schema| schema.json.as_object().is_some())) {
                ([], additional) => additional,
                // All property names match this pattern.
                ([(pattern, values)], None) if is_closed || &***pattern == ".*" => Some(*values),
                _ => None,
            };
            let values = self.merged_element(values, resolved, &["additionalProperties"])?;
            return Ok((SchemaBuilder::map(None, None), MappedKind::Map(Box::new(values))));
        }

        let required = resolved.all.iter().filter_map(|schema| schema.get("required")).flat_map(SchemaNode::items);
        let required: HashSet<&str> = required.filter_map(|name| name.json.as_str()).collect();
        properties.sort_by_key(Property::index);
        let mut entries = Vec::with_capacity(properties.len());
        for Property { name, schemas, is_common } in properties {
            let is_required = is_common && required.contains(&**name);
            let force_optional = !is_common || (self.options.optional_for_nonrequired && !is_required);
            let origin = if is_common { Origin::Common } else { Origin::Branch(schemas[0].id()) };
            let mapped_type = self.field(schemas, force_optional, is_required);
            let mapped_type = mapped_type.map_err(|error| ConnectError::data(format!("field '{name}': {error}")))?;
            entries.push((name.clone(), MappedType { origin, ..mapped_type }));
        }
        let fields = Fields::new(entries, forbids_other_names);
        Ok((SchemaBuilder::new_struct(), MappedKind::Struct(Box::new(fields))))
    }

    /// Completes a mapping with the remaining keywords of the schemas.
    fn finish(
        &self,
        mut builder: SchemaBuilder,
        kind: MappedKind,
        resolved: &ResolvedSchemas<'a>,
        nullable: bool,
        force_optional: bool,
    ) -> Result<MappedType> {
        if let Some(title) = resolved.get_str("title").filter(|title| !title.is_empty()) {
            builder = builder.name(title);
        }
        if let Some(doc) = resolved.get_str("description") {
            builder = builder.doc(doc);
        }
        if let Some(version) = resolved.first(CONNECT_VERSION) {
            let number = if let Json::Integer(number) = version.json { i32::try_from(*number).ok() } else { None };
            let number =
                number.ok_or_else(|| ConnectError::data(format!("{CONNECT_VERSION} is not a valid version")))?;
            builder = builder.version(number);
        }
        for (name, value) in resolved.first(CONNECT_PARAMETERS).into_iter().flat_map(SchemaNode::fields) {
            let text = match value.json {
                Json::String(text) => text.to_string(),
                other => String::from_utf8_lossy(&other.to_bytes().unwrap_or_default()).into_owned(),
            };
            builder = builder.parameter(&**name, text);
        }
        let default = resolved.first("default").map(|default| default.json).filter(|default| **default != Json::Null);
        let mut mapped_type = MappedType {
            schema: Some(builder.try_build()?),
            kind,
            allowed: resolved.allowed().to_vec(),
            default: default.cloned(),
            nullable,
            ..MappedType::untyped()
        };
        mapped_type.rebuild(nullable || force_optional, self.options)?;
        Ok(mapped_type)
    }
}

impl Property<'_> {
    /// Returns the field position that Confluent's converter recorded. Properties without one follow in schema order.
    fn index(&self) -> i64 {
        let index = self.schemas.iter().find_map(|schema| match schema.get(CONNECT_INDEX)?.json {
            Json::Integer(index) => Some(*index),
            _ => None,
        });
        index.unwrap_or(i64::MAX)
    }
}

/// Collects the properties of these schemas. Each schema is paired with a flag that is `true` if the schema applies to
/// every object.
fn properties<'a>(schemas: &[(SchemaNode<'a>, bool)]) -> Vec<Property<'a>> {
    let mut properties: Vec<Property<'a>> = Vec::new();
    let mut indexes: HashMap<&str, usize> = HashMap::new();
    for (schema, is_common) in schemas {
        for (name, property) in schema.fields_of("properties").filter(|(_, property)| !property.is_false()) {
            match indexes.get(&**name) {
                // The `branches` module later merges the declarations from the other alternatives.
                Some(_) if !is_common => {}
                Some(index) => properties[*index].schemas.push(property),
                None => {
                    indexes.insert(&**name, properties.len());
                    properties.push(Property { name, schemas: vec![property], is_common: *is_common });
                }
            }
        }
    }
    properties
}

/// Returns whether an object can match several of these union members. This requires at least two structs that allow
/// additional properties, and no discriminator property that tells them apart.
fn can_match_several(members: &[MappedType]) -> bool {
    let (mut pending, mut structs) = (members.iter().collect::<Vec<_>>(), Vec::new());
    while let Some(member) = pending.pop() {
        match &member.kind {
            MappedKind::Struct(fields) if !fields.is_closed => structs.push(fields),
            MappedKind::OneOf(members) => pending.extend(members),
            _ => {}
        }
    }
    let [first, _, ..] = structs.as_slice() else { return false };
    // A discriminator is a property for which no two members allow the same value.
    let is_discriminator = |name: &ByteString| {
        let mut seen = HashSet::new();
        structs.iter().all(|fields| {
            let allowed = fields.position(name).map_or(&[][..], |position| &fields.entries[position].1.allowed);
            !allowed.is_empty() && allowed.iter().all(|value| seen.insert(value.to_bytes().ok()))
        })
    };
    !first.names().any(is_discriminator)
}

/// Returns whether the schema allows only null.
fn is_null(schema: SchemaNode<'_>) -> bool {
    let type_name = Json::from("null");
    let has_value = |keyword: &str, null: &Json| schema.get(keyword).is_some_and(|declared| declared.json == null);
    has_value("type", &type_name)
        || has_value("type", &Json::Array(vec![type_name.clone()]))
        || has_value("const", &Json::Null)
        || has_value("enum", &Json::Array(vec![Json::Null]))
}

/// Returns the numeric type for a `connect.type` value written by Confluent's converter.
fn numeric_type(name: &str) -> Result<SchemaType> {
    Ok(match name {
        "int8" => SchemaType::Int8,
        "int16" => SchemaType::Int16,
        "int32" => SchemaType::Int32,
        "int64" => SchemaType::Int64,
        "float32" => SchemaType::Float32,
        "float64" => SchemaType::Float64,
        _ => return Err(ConnectError::data(format!("unsupported {CONNECT_TYPE} '{name}' for a number"))),
    })
}
