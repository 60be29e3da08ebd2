//! Builds the [`TableShape`] of a table's records. See `docs/internals/shapes.md`.
//!
//! The records may be older than the catalog. They therefore decide the names and types, and the catalog adds the rest.

mod query;
mod sql_text;

use std::collections::{HashMap, HashSet};

use connect_change_events::TableShape;
use connect_change_events::shape::{
    Collation, ColumnShape, Constraint, CustomType, Generation, Partition, QualifiedName, TypeDefinition,
};
use serde::Deserialize;

pub(super) use self::sql_text::bounds_condition;
use self::sql_text::rename_columns;
use crate::records::TableRecordBuilder;

/// The lowest OID of an object that is not built in.
pub(super) const FIRST_USER_OID: u32 = 16384;

/// What the catalog has about a relation.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Structure {
    /// In the order of their numbers. Empty if the table has been dropped.
    pub attributes: Vec<Attribute>,
    /// The numbers of the key's columns.
    pub key: Vec<i32>,
    /// Whether it was read before the transaction that altered the table became visible.
    pub is_outdated: bool,
    /// The type of each column of the relation, unless that type has been dropped.
    sql_types: Vec<Option<String>>,
    types: HashMap<u32, CatalogType>,
    constraints: Vec<Constraint>,
    /// By the OID of the table, or of a partition that is partitioned itself.
    partition_keys: HashMap<u64, Expression>,
    partitions: Vec<Partition>,
}

/// A present or dropped column.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Attribute {
    pub number: i32,
    pub name: String,
    pub dropped_by: Option<u32>,
    pub is_excluded: bool,
    pub generation: Option<Expression>,
    pub is_stored: bool,
    pub is_nullable: bool,
    pub type_oid: u32,
    pub sql_type: String,
    /// `None` if it is the type's own collation.
    pub collation: Option<Collation>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Expression {
    /// `None` if the table was dropped during the query.
    sql: Option<String>,
    /// The names of the columns that it reads.
    inputs: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct CatalogType {
    name: QualifiedName,
    /// Whether the server creates it with another type, as it does an array or a multirange.
    is_implicit: bool,
    /// `None` for a type that no statement of a sink can create, such as a table's row type.
    definition: Option<TypeDefinition>,
    depends_on: Vec<u32>,
}

/// Maps the catalog's name of each column whose values are sent unchanged to its name in the records.
type IntactColumns<'a> = HashMap<&'a str, &'a str>;

impl Expression {
    /// Returns `None` if a sink could not evaluate it.
    fn translate(&self, intact: &IntactColumns<'_>) -> Option<String> {
        let inputs = self.inputs.iter().map(|input| Some((input.as_str(), *intact.get(input.as_str())?)));

        Some(rename_columns(self.sql.as_ref()?, &inputs.collect::<Option<_>>()?))
    }
}

impl Structure {
    pub fn exists(&self) -> bool {
        !self.attributes.is_empty()
    }

    fn present_attributes(&self) -> impl Iterator<Item = &Attribute> {
        self.attributes.iter().filter(|attribute| attribute.dropped_by.is_none())
    }

    /// `numbers` has the number of each column that is not excluded, if those are known.
    pub fn to_shape(&self, records: &TableRecordBuilder, numbers: Option<&HashMap<&str, i32>>) -> TableShape {
        let relation = records.relation();
        let rules = records.value_rules();
        let sent: HashSet<&str> = records.column_names().collect();

        let mut shape = TableShape {
            id: relation.id.to_string(),
            key: records.key_positions().iter().map(|position| relation.columns[*position].name.clone()).collect(),
            constraints: self.exists().then(|| self.constraints.clone()),
            ..TableShape::default()
        };
        let mut intact = IntactColumns::new();
        let mut attributes = vec![];

        for (column, sql_type) in relation.columns.iter().zip(&self.sql_types) {
            let name = column.name.as_str();
            if !sent.contains(name) && !shape.key.contains(&column.name) {
                continue;
            }

            let number = numbers.and_then(|numbers| numbers.get(name)).copied();
            let attribute = self.present_attributes().find(|it| number.map_or(it.name == name, |n| it.number == n));
            let has_type = !rules.changes_column(name) && self.add_type(column.type_oid, &mut shape.types);

            if let Some(attribute) = attribute.filter(|it| has_type && it.type_oid == column.type_oid) {
                intact.insert(&attribute.name, name);
                attribute.state_collation(name, &mut shape);
            }

            attributes.push(attribute);
            shape.columns.push(ColumnShape {
                number: number.or(numbers.and(attribute).map(|it| it.number)),
                name: name.to_owned(),
                sql_type: sql_type.clone().filter(|_| has_type),
                is_nullable: attribute.is_none_or(|attribute| attribute.is_nullable),
                generation: None,
            });
        }

        for (column, attribute) in shape.columns.iter_mut().zip(&attributes) {
            let attribute = attribute.filter(|it| intact.contains_key(it.name.as_str()));
            column.generation = attribute.and_then(|it| it.generation(&intact));
        }

        let sent_numbers = attributes.iter().flatten().map(|it| it.number).collect();
        self.add_unsent_columns(&mut shape, &sent_numbers, &intact, numbers.is_some());
        shape.columns.sort_by_key(|column| column.number);

        if let Some((key, partitions)) = self.partitioning(relation.id.into(), &intact) {
            shape.partition_key = Some(key);
            shape.partitions = partitions;
        }
        shape
    }

    /// Adds the generated columns that the server does not publish.
    fn add_unsent_columns(
        &self,
        shape: &mut TableShape,
        sent: &HashSet<i32>,
        intact: &IntactColumns<'_>,
        is_numbered: bool,
    ) {
        for attribute in self.present_attributes().filter(|it| !it.is_excluded && !sent.contains(&it.number)) {
            let Some(generation) = attribute.generation(intact) else { continue };
            let is_name_free = shape.columns.iter().all(|column| column.name != attribute.name);

            if is_name_free && self.add_type(attribute.type_oid, &mut shape.types) {
                attribute.state_collation(&attribute.name, shape);
                shape.columns.push(ColumnShape {
                    number: is_numbered.then_some(attribute.number),
                    name: attribute.name.clone(),
                    sql_type: Some(attribute.sql_type.clone()),
                    is_nullable: attribute.is_nullable,
                    generation: Some(generation),
                });
            }
        }
    }

    fn partitioning(&self, table: u64, intact: &IntactColumns<'_>) -> Option<(String, Vec<Partition>)> {
        let keys = self.partition_keys.iter().map(|(oid, key)| Some((*oid, key.translate(intact)?)));
        let mut keys: HashMap<u64, String> = keys.collect::<Option<_>>()?;

        let table_key = keys.remove(&table)?;
        let with_key = |it: &Partition| Partition { partition_key: keys.remove(&it.id), ..it.clone() };
        Some((table_key, self.partitions.iter().map(with_key).collect()))
    }

    /// Lists a type after those on which it depends. Returns false if a sink cannot have it.
    fn add_type(&self, oid: u32, types: &mut Vec<CustomType>) -> bool {
        let Some(found) = self.types.get(&oid) else { return oid < FIRST_USER_OID };
        if types.iter().any(|listed| listed.name == found.name) {
            return true;
        }

        let has_dependencies = match found.definition {
            Some(TypeDefinition::Extension { .. }) if !found.is_implicit => true,
            None if !found.is_implicit => false,
            _ => found.depends_on.iter().all(|oid| self.add_type(*oid, types)),
        };

        if let Some(definition) = found.definition.clone().filter(|_| has_dependencies && !found.is_implicit) {
            types.push(CustomType { name: found.name.clone(), definition });
        }
        has_dependencies
    }
}

impl Attribute {
    fn state_collation(&self, column: &str, shape: &mut TableShape) {
        if let Some(collation) = &self.collation {
            shape.collations.insert(column.to_owned(), collation.clone());
        }
    }

    fn generation(&self, intact: &IntactColumns<'_>) -> Option<Generation> {
        Some(Generation { expression: self.generation.as_ref()?.translate(intact)?, is_stored: self.is_stored })
    }
}
