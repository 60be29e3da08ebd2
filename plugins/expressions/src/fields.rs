//! Sets and removes nested fields, in schemas and in values. Everything outside of the path is left as it is.

use std::sync::{Arc, LazyLock};

use connect_api::{ByteString, Schema, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Struct, Value};
use connect_transforms::support::{SchemaCache, copy_without_fields, map_position};

use crate::budget::{Budget, descend};
use crate::error::{Result, fail};
use crate::source::is_name_character;
use crate::val::{data_ref, lookup};

const SCHEMA_TYPES_MAX: usize = 100_000;

/// What a parent that does not exist yet starts as.
static EMPTY_STRUCT: LazyLock<SchemaRef> = LazyLock::new(|| SchemaBuilder::new_struct().optional().build());

fn child<'a>(schema: &'a SchemaRef, name: &str) -> Option<&'a SchemaRef> {
    match schema.schema_type() {
        SchemaType::Map(_, values) => values.as_ref(),
        _ => schema.field(name).map(|(_, field)| &field.schema),
    }
}

fn children(schema: &Schema) -> impl Iterator<Item = &SchemaRef> {
    schema.fields().iter().map(|field| &field.schema).chain(schema.key_schema()).chain(schema.value_schema())
}

/// Rejects a schema that is too large. A schema can double with each assignment even if the values stay null.
pub fn check_size(schema: &Schema) -> Result<()> {
    let mut pending = vec![(schema, 0)];
    for _ in 0..=SCHEMA_TYPES_MAX {
        let Some((schema, depth)) = pending.pop() else { return Ok(()) };
        let depth = descend(depth)?;
        pending.extend(children(schema).map(|child| (&**child, depth)));
    }
    fail!("the new schema has more than {SCHEMA_TYPES_MAX} fields")
}

pub fn schema_at<'a>(root: &'a SchemaRef, path: &[ByteString]) -> Option<&'a SchemaRef> {
    path.iter().try_fold(root, |parent, name| child(parent, name))
}

/// Returns the schema in which the field at `path` has the schema `field`, or is removed if that is `None`.
pub fn with_field(schema: &SchemaRef, path: &[ByteString], field: Option<&SchemaRef>) -> Result<SchemaRef> {
    let Some((name, rest)) = path.split_first() else { return Ok(field.unwrap_or(schema).clone()) };

    let old = child(schema, name);
    let new = match (old, field) {
        (None, None) => None,
        (_, None) if rest.is_empty() => None,
        _ => Some(with_field(old.unwrap_or(&EMPTY_STRUCT), rest, field)?),
    };

    match schema.schema_type() {
        _ if new.as_ref() == old => Ok(schema.clone()),
        SchemaType::Struct(fields) => {
            let mut builder = copy_without_fields(schema);
            for field in fields {
                if let Some(kept) = if field.name == *name { new.as_ref() } else { Some(&field.schema) } {
                    builder = builder.field(field.name.clone(), kept.clone());
                }
            }
            if let (None, Some(added)) = (old, new) {
                builder = builder.field(name.clone(), added);
            }
            Ok(builder.try_build()?)
        }
        SchemaType::Map(..) if new.is_none() => Ok(schema.clone()),
        SchemaType::Map(..) => fail!("cannot change the type of {name}, because all entries of a map have one type"),
        other => not_a_container(name, other.name()),
    }
}

/// Sets or removes a field. `schema` is the result of [`with_field`] for the same change.
pub fn edit(
    data: &mut SchemaAndValue,
    schema: Option<SchemaRef>,
    path: &[ByteString],
    new: Option<Value>,
) -> Result<()> {
    edit_value(&mut data.value, schema.as_ref(), path, new)?;
    data.schema = schema;
    Ok(())
}

fn edit_value(value: &mut Value, schema: Option<&SchemaRef>, path: &[ByteString], new: Option<Value>) -> Result<()> {
    let Some((name, rest)) = path.split_first() else {
        *value = new.unwrap_or_default();
        return Ok(());
    };
    let child_schema = schema.and_then(|schema| child(schema, name));
    let new_parent = || match child_schema.map(|schema| schema.schema_type()) {
        _ if rest.is_empty() => Value::Null,
        Some(SchemaType::Struct(_)) => Struct::new(EMPTY_STRUCT.clone()).into(),
        _ => Value::Map(Arc::default()),
    };

    *value = match (std::mem::take(value), schema) {
        (Value::Null, _) => Value::Null,
        (Value::Map(mut shared), _) => {
            let entries = Arc::make_mut(&mut shared);
            let position = map_position(entries, name);
            let new_entry = || (Value::String(name.clone()), new_parent());
            if let Some((_, child)) = find_slot(entries, position, rest, new.is_some(), new_entry) {
                edit_value(child, child_schema, rest, new)?;
            }
            Value::Map(shared)
        }
        (Value::Struct(data), Some(schema)) => {
            let (old_schema, mut values) = Arc::unwrap_or_clone(data).into_parts();
            let position = old_schema.field(name).map(|(position, _)| position);
            if let Some(child) = find_slot(&mut values, position, rest, new.is_some(), new_parent) {
                edit_value(child, child_schema, rest, new)?;
            }
            Struct::from_values(schema.clone(), values)?.into()
        }
        (other, _) => return not_a_container(name, other.type_name()),
    };
    Ok(())
}

/// Returns the slot in which an edit continues, after adding it if necessary. Removes the slot at the end of a removal.
fn find_slot<'a, T>(
    slots: &'a mut Vec<T>,
    position: Option<usize>,
    rest: &[ByteString],
    is_assignment: bool,
    new_slot: impl FnOnce() -> T,
) -> Option<&'a mut T> {
    match position {
        Some(position) if is_assignment || !rest.is_empty() => slots.get_mut(position),
        Some(position) => {
            slots.remove(position);
            None
        }
        None if is_assignment => {
            slots.push(new_slot());
            slots.last_mut()
        }
        None => None,
    }
}

fn not_a_container<T>(name: &str, type_name: &str) -> Result<T> {
    fail!(
        "the parent of {name} is of type {type_name}, and not a struct or a map; for JSON text, use parseJson() first"
    )
}

/// An edit whose effect on a schema depends on nothing else.
pub struct FieldEdit {
    path: Vec<ByteString>,
    schemas: SchemaCache<SchemaRef>,
}

impl FieldEdit {
    pub fn new(path: &[ByteString]) -> Self {
        FieldEdit { path: path.to_vec(), schemas: SchemaCache::new() }
    }

    /// Fails if the schema lacks one of the first `required` fields of the path. `root` is `key` or `value`.
    pub fn check_exists(&self, root: &str, data: &SchemaAndValue, required: usize) -> Result<()> {
        let Some(mut schema) = data.schema.as_ref().filter(|_| !data.value.is_null()) else { return Ok(()) };

        for (position, name) in self.path[..required].iter().enumerate() {
            match child(schema, name) {
                Some(found) => schema = found,
                None if matches!(schema.schema_type(), SchemaType::Struct(_)) => {
                    let parent = self.path[..position].iter().fold(root.to_owned(), |text, field| text + "." + field);
                    return fail!("{parent} has no field {name}; write .?{name} if only some records have it");
                }
                None => break,
            }
        }
        Ok(())
    }

    pub fn remove(&mut self, data: &mut SchemaAndValue) -> Result<()> {
        if data.value.is_null() {
            return Ok(());
        }

        let remove = |old: &SchemaRef| self.schemas.get_or_try_insert(old, || Ok(with_field(old, &self.path, None)?));
        let schema = data.schema.as_ref().map(remove).transpose()?;
        edit(data, schema, &self.path, None)
    }

    /// Renames the struct at the path if a different one has the same name, which Avro and Protobuf do not allow. This
    /// happens if only one of the `before` and `after` of a change event is edited.
    pub fn make_name_unique(&mut self, data: &mut SchemaAndValue, budget: &Budget) -> Result<()> {
        let Some(old) = data.schema.as_ref().filter(|_| !data.value.is_null()) else { return Ok(()) };
        let schema = self.schemas.get_or_try_insert(old, || Ok(with_unique_name(old, &self.path)?))?;
        if schema == *old {
            return Ok(());
        }

        let renamed = match (lookup(data_ref(data), &self.path, budget)?, schema_at(&schema, &self.path)) {
            (Some((Value::Struct(found), _)), Some(renamed)) => {
                Struct::from_values(renamed.clone(), found.values().to_vec())?.into()
            }
            _ => Value::Null,
        };
        edit(data, Some(schema), &self.path, Some(renamed))
    }
}

fn with_unique_name(root: &SchemaRef, path: &[ByteString]) -> Result<SchemaRef> {
    let edited = schema_at(root, path).filter(|schema| matches!(schema.schema_type(), SchemaType::Struct(_)));
    let Some(edited) = edited.filter(|edited| edited.name().is_some() && has_namesake(root, edited)) else {
        return Ok(root.clone());
    };

    let suffix = path.iter().flat_map(|field| ["_", field]).collect::<String>();
    let name = edited.name().unwrap_or_default().to_owned() + &suffix.replace(|it| !is_name_character(it), "_");
    let builder = SchemaBuilder::like(edited).name(name);
    let builder = if edited.is_optional() { builder.optional() } else { builder };

    with_field(root, path, Some(&builder.try_build()?))
}

/// Returns whether `schema` contains a struct with the name of `edited` but with other fields.
fn has_namesake(schema: &Schema, edited: &Schema) -> bool {
    let is_namesake = schema.name() == edited.name() && schema.fields() != edited.fields();
    is_namesake || children(schema).any(|child| has_namesake(child, edited))
}
