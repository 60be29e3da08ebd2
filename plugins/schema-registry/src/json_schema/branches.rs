//! Adds fields for the properties that a schema declares in its branches. A branch is a subschema that applies only to
//! some records: one under `if`, `then`, `else`, `dependentSchemas` and `dependencies`, or in `oneOf` or `anyOf` at any
//! depth.
//!
//! This is a second pass over a completed [`MappedType`]. It only adds fields and widens types, and a branch that
//! cannot be mapped becomes JSON text, so a branch never makes a schema unusable.

use std::collections::{HashMap, HashSet};

use connect_api::{ByteString, Result, SchemaBuilder};

use super::documents::SchemaNode;
use super::mapped_type::{Fields, MappedKind, MappedType, Origin};
use super::to_connect::SchemaMapper;

/// The maximum number of subschemas and fields that this pass visits per schema. Properties beyond the limit are
/// treated as undeclared.
const MAX_WORK: usize = 2_000_000;

impl<'a> SchemaMapper<'a> {
    /// Returns the subschemas that apply to a value only under a condition, and the target of its dynamic reference, if
    /// any. That reference is resolved like a plain `$ref`.
    pub(super) fn conditional_subschemas(
        &self,
        schema: SchemaNode<'a>,
    ) -> impl Iterator<Item = SchemaNode<'a>> + use<'a> {
        let branches = ["then", "else", "if"].into_iter().filter_map(move |keyword| schema.get(keyword));
        let dependencies = schema.fields_of("dependentSchemas").chain(schema.fields_of("dependencies"));
        let dynamic = schema.get_str("$dynamicRef").or_else(|| schema.get_str("$recursiveRef"));
        let dynamic = dynamic.and_then(|reference| self.resolver.follow(schema, reference).ok());
        let all = branches.chain(dependencies.map(|(_, schema)| schema)).chain(dynamic);
        all.filter(|schema| schema.json.as_object().is_some())
    }

    /// Adds the properties that any of these schemas declares to the structs in `mapped`.
    pub(super) fn extend(&mut self, mapped: &mut MappedType, branches: Vec<SchemaNode<'a>>) -> Result<()> {
        if branches.is_empty() || matches!(mapped.kind, MappedKind::Scalar | MappedKind::JsonText(..)) {
            return Ok(());
        }
        let schemas = self.flatten(branches);
        self.one_level_deeper(|mapper| mapper.extend_with_flattened(mapped, &schemas))
    }

    /// Builds a struct with the properties of all these schemas, for values that match several union members.
    pub(super) fn combined(&mut self, branches: Vec<SchemaNode<'a>>) -> Result<MappedType> {
        let (is_closed, optional) = (false, true);
        let kind = MappedKind::Struct(Box::new(Fields::new(Vec::new(), is_closed)));
        let mut mapped = MappedType::new(SchemaBuilder::new_struct(), kind, optional, self.options)?;
        mapped.origin = Origin::Combined;
        self.extend(&mut mapped, branches)?;
        Ok(mapped)
    }

    /// Counts `work` against [`MAX_WORK`], and returns whether the total is still within the limit.
    fn charge_work(&mut self, work: usize) -> bool {
        self.merger.work += work;
        self.merger.work <= MAX_WORK
    }

    /// Returns these schemas and all others that may apply to the same value, in depth-first order.
    fn flatten(&mut self, mut pending: Vec<SchemaNode<'a>>) -> Vec<SchemaNode<'a>> {
        let (mut schemas, mut seen) = (Vec::new(), HashSet::new());
        pending.reverse();
        while let Some(schema) = pending.pop().filter(|_| self.charge_work(1)) {
            if !seen.insert(schema) {
                continue;
            }
            schemas.push(schema);
            let first_added = pending.len();
            pending.extend(schema.get_str("$ref").and_then(|reference| self.resolver.follow(schema, reference).ok()));
            pending.extend(["allOf", "oneOf", "anyOf"].into_iter().flat_map(|keyword| schema.items_of(keyword)));
            pending.extend(self.conditional_subschemas(schema));
            pending[first_added..].reverse();
        }
        schemas
    }

    fn extend_with_flattened(&mut self, mapped: &mut MappedType, schemas: &[SchemaNode<'a>]) -> Result<()> {
        if !self.charge_work(schemas.len()) {
            return Ok(());
        }
        match &mut mapped.kind {
            MappedKind::Struct(fields) => self.extend_fields(fields, schemas)?,
            MappedKind::Array(items) => {
                self.extend(items, schemas.iter().flat_map(|schema| item_schemas(*schema)).collect())?
            }
            MappedKind::Map(values) => {
                self.extend(values, schemas.iter().flat_map(|schema| value_schemas(*schema)).collect())?
            }
            MappedKind::OneOf(members) => {
                members.iter_mut().try_for_each(|member| self.extend_with_flattened(member, schemas))?
            }
            MappedKind::Scalar | MappedKind::JsonText(..) | MappedKind::Entries(_) => return Ok(()),
        }
        mapped.rebuild(mapped.is_optional(), self.options)
    }

    fn extend_fields(&mut self, fields: &mut Fields, schemas: &[SchemaNode<'a>]) -> Result<()> {
        let properties = properties_by_name(schemas);
        self.charge_work(fields.entries.len() + properties.iter().map(|(_, schemas)| schemas.len()).sum::<usize>());
        for (name, declarations) in properties {
            match fields.position(name).map(|position| &mut fields.entries[position].1) {
                // The field's own type applies to every record, so a branch can only add nested properties.
                Some(field) if field.origin == Origin::Common => self.extend(field, declarations)?,
                Some(field) => {
                    let old = std::mem::replace(field, MappedType::untyped());
                    *field = self.widen(Some(old), declarations)?.unwrap_or_else(MappedType::untyped);
                }
                None => {
                    if let Some(field) = self.widen(None, declarations)? {
                        fields.push(name.clone(), field);
                    }
                }
            }
        }
        Ok(())
    }

    /// Merges the declarations of a property into `field`, or into a new field if `field` is `None`.
    fn widen(
        &mut self,
        mut field: Option<MappedType>,
        declarations: Vec<SchemaNode<'a>>,
    ) -> Result<Option<MappedType>> {
        let mut seen = HashSet::new();
        for declaration in declarations {
            let is_already_merged =
                field.as_ref().is_some_and(|field| field.origin == Origin::Branch(declaration.id()));
            // Many branches may refer to the same definition, which needs to be merged only once.
            let is_repeated = !seen.insert(self.target(declaration));
            if is_already_merged || is_repeated || (field.is_some() && !self.charge_work(1)) {
                continue;
            }
            let mapped = self.branch_field(declaration)?;
            let keep_shape = true;
            field = Some(match field {
                Some(field) => self.merger.merge_field(field, mapped, keep_shape)?,
                None => self.merger.make_conditional(mapped)?,
            });
        }
        Ok(field)
    }

    /// Returns the target of a schema that contains only a `$ref`, or else the schema itself.
    fn target(&self, schema: SchemaNode<'a>) -> SchemaNode<'a> {
        let reference = schema.get_str("$ref").filter(|_| schema.fields().count() == 1);
        reference.and_then(|reference| self.resolver.follow(schema, reference).ok()).unwrap_or(schema)
    }
}

fn item_schemas(schema: SchemaNode<'_>) -> impl Iterator<Item = SchemaNode<'_>> {
    let single = ["items", "additionalItems", "contains"].into_iter().filter_map(move |keyword| schema.get(keyword));
    single.chain(schema.items_of("items")).chain(schema.items_of("prefixItems"))
}

fn value_schemas(schema: SchemaNode<'_>) -> impl Iterator<Item = SchemaNode<'_>> {
    let named = schema.fields_of("patternProperties").chain(schema.fields_of("properties"));
    schema.get("additionalProperties").into_iter().chain(named.map(|(_, schema)| schema))
}

/// Returns the declarations of each property, in order of first appearance.
fn properties_by_name<'a>(schemas: &[SchemaNode<'a>]) -> Vec<(&'a ByteString, Vec<SchemaNode<'a>>)> {
    let mut properties: Vec<(&ByteString, Vec<SchemaNode<'a>>)> = Vec::new();
    let mut positions = HashMap::new();
    for (name, declaration) in schemas.iter().flat_map(|schema| schema.fields_of("properties")) {
        // A Connect field needs a name.
        if name.is_empty() || declaration.is_false() {
            continue;
        }
        let position = *positions.entry(name).or_insert(properties.len());
        if position == properties.len() {
            properties.push((name, Vec::new()));
        }
        properties[position].1.push(declaration);
    }
    properties
}
