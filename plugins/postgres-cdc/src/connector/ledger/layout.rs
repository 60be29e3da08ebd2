//! Remembers the columns that a table's last shape had, and finds their numbers in a later Relation message.

use connect_change_events::shape::{QualifiedName, Rename};
use serde::{Deserialize, Serialize};

use super::shape::Shape;
use crate::connector::incremental::is_before;
use crate::connector::structure::Attribute;

/// The commit and the index of a [position](connect_change_events::Position).
pub(in crate::connector) type StreamPosition = (u64, u64);

/// A column's number, name, type and modifier.
pub(super) type LayoutColumn = (i32, String, u32, i32);

/// A table as the stream has it, which may be ahead of the last catalog check. This is stored, so fields may only be
/// added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Layout {
    pub oid: u32,
    pub name: QualifiedName,
    /// The columns that are published and not excluded.
    pub columns: Vec<LayoutColumn>,
    /// Every later column has a higher number.
    pub last_column: i32,
    /// The columns apply to the changes after this position.
    pub since: StreamPosition,
    /// Counts the changes of the name, the columns and the key. Each restarts a running copy.
    pub version: u32,
    /// Whether sinks know the columns by their numbers.
    pub is_stated: bool,
    /// The numbers of the key's columns, in ascending order.
    pub key: Vec<i32>,
    pub partition_key: Option<String>,
    /// The last rename, until an offset after the next shape is committed.
    pub renamed: Option<Rename>,
    /// Whether no shape has followed that rename yet.
    pub is_parked: bool,
    /// Whether it may have a mark for extra rows, which has to follow a rename.
    pub has_extra_rows: bool,
}

/// A column that a Relation message may have.
struct Candidate<'a> {
    number: i32,
    /// Its names in the layout and in the catalog.
    names: [Option<&'a str>; 2],
    /// Whether all messages since its creation have it.
    is_always_sent: bool,
    dropped_by: Option<u32>,
}

impl Layout {
    pub fn of(shape: &Shape) -> Layout {
        Layout {
            oid: shape.oid,
            name: QualifiedName { schema: shape.schema.clone(), name: shape.name.clone() },
            columns: shape.columns.iter().map(|it| (it.number, it.name.clone(), it.type_oid, it.modifier)).collect(),
            last_column: shape.last_column,
            ..Layout::default()
        }
    }

    pub fn column_name(&self, number: i32) -> Option<&str> {
        self.columns.iter().find(|column| column.0 == number).map(|column| column.1.as_str())
    }

    /// Returns the numbers of the columns in a Relation message of `transaction`, if they are certain. The message
    /// must be newer than the layout and older than the catalog's `attributes`.
    pub fn find_numbers(&self, names: &[&str], attributes: &[Attribute], transaction: u32) -> Option<Vec<i32>> {
        // The table has been dropped since, so a mistake would not last.
        if attributes.is_empty() {
            return names.iter().map(|name| Some(self.columns.iter().find(|it| it.1 == *name)?.0)).collect();
        }

        let candidates = self.candidates(names, attributes);
        let found = self.match_by_order(&candidates, names.len()).or_else(|| match_by_name(&candidates, names))?;

        let last = found.last().map_or(self.last_column, |number| self.last_column.max(*number));
        let is_plausible = |candidate: &Candidate<'_>| match (found.contains(&candidate.number), candidate.dropped_by) {
            (true, Some(dropped_by)) => !is_before(dropped_by, transaction),
            (false, Some(dropped_by)) => candidate.names[0].is_none() || !is_before(transaction, dropped_by),
            (is_found, None) => is_found || !candidate.is_always_sent || candidate.number > last,
        };

        (found.is_sorted_by(|a, b| a < b) && candidates.iter().all(is_plausible)).then_some(found)
    }

    fn candidates<'a>(&'a self, names: &[&str], attributes: &'a [Attribute]) -> Vec<Candidate<'a>> {
        let candidate = |attribute: &'a Attribute| {
            let former = self.column_name(attribute.number);
            let current = attribute.dropped_by.is_none().then_some(attribute.name.as_str());

            let is_new = attribute.number > self.last_column;
            let is_published = former.is_some() || (is_new && attribute.generation.is_none());
            let is_possible = former.is_some() || is_new || current.is_some_and(|name| names.contains(&name));

            is_possible.then_some(Candidate {
                number: attribute.number,
                names: [former, current],
                is_always_sent: current.is_some() && is_published && !attribute.is_excluded,
                dropped_by: attribute.dropped_by,
            })
        };
        attributes.iter().filter_map(candidate).collect()
    }

    /// The server sends columns in the order of their numbers, so their count often leaves only one choice.
    fn match_by_order(&self, candidates: &[Candidate<'_>], count: usize) -> Option<Vec<i32>> {
        let first = candidates.get(..count)?;
        if count == candidates.len() || first.iter().all(|it| it.is_always_sent) {
            return Some(first.iter().map(|it| it.number).collect());
        }

        let required = candidates.iter().filter(|it| it.is_always_sent && it.number <= self.last_column);
        let required: Vec<i32> = required.map(|it| it.number).collect();
        (required.len() == count).then_some(required)
    }
}

fn match_by_name(candidates: &[Candidate<'_>], names: &[&str]) -> Option<Vec<i32>> {
    let number = |name: &&str| {
        let mut named = candidates.iter().filter(|candidate| candidate.names.contains(&Some(*name)));
        named.next().filter(|_| named.next().is_none()).map(|candidate| candidate.number)
    };

    names.iter().map(number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSACTION: u32 = 5;

    #[test]
    fn numbers_are_found_only_if_they_are_unambiguous() {
        let columns = vec![(1, "id".to_owned(), 0, 0), (2, "a".to_owned(), 0, 0), (3, "b".to_owned(), 0, 0)];
        let layout = Layout { columns, last_column: 3, ..Layout::default() };

        // In the catalog, a digit is the transaction that has dropped the column.
        for (message, catalog, expected) in [
            ("id b a", "id b a", Some(vec![1, 2, 3])),
            ("id brief b", "key c b new", Some(vec![1, 2, 3])),
            ("id a", "id 5 a", Some(vec![1, 3])),
            ("id a b temp", "id 5 b a", Some(vec![1, 2, 3, 4])),
            ("id a b", "id a 6 c", Some(vec![1, 2, 3])),
            ("id a c", "id a 4 c", Some(vec![1, 2, 4])),
            ("id a c", "id a 6 c", None),
            ("id a b", "id a 4 c", None),
            ("id a b", "id a 5 b", None),
            ("id a brief", "id a 5 c", None),
            ("id a", "id a b", None),
        ] {
            let attribute = |(number, name): (i32, &str)| Attribute {
                number,
                name: name.to_owned(),
                dropped_by: name.parse().ok(),
                ..Attribute::default()
            };
            let attributes: Vec<Attribute> = (1..).zip(catalog.split(' ')).map(attribute).collect();
            let names: Vec<&str> = message.split(' ').collect();

            assert_eq!(layout.find_numbers(&names, &attributes, TRANSACTION), expected, "{message}: {catalog}");
        }
    }
}
