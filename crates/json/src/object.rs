//! Defines JSON objects. Fields keep their insertion order, and large objects get an index for constant-time lookup.

use std::collections::HashMap;
use std::fmt;

use bytestring::ByteString;

use super::Json;

/// The maximum number of fields in an object without a hash index. Ordinary records stay below this, so no index is
/// built for them.
const UNINDEXED_FIELDS_MAX: usize = 256;

/// The position of each field by name.
#[derive(Clone)]
struct Index(HashMap<ByteString, usize>);

/// Fields of a JSON object in the order of their first appearance; names are unique.
#[derive(Clone, Default)]
pub struct Object {
    fields: Vec<(ByteString, Json)>,
    /// The index of a large object. It is boxed so that it does not make every [`Json`] larger.
    index: Option<Box<Index>>,
}

impl Object {
    /// Creates an empty object.
    pub const fn new() -> Self {
        Object { fields: Vec::new(), index: None }
    }

    /// Creates an object from its fields. The caller guarantees that the names are unique.
    #[inline]
    pub(super) fn from_unique(fields: Vec<(ByteString, Json)>) -> Self {
        let index = (fields.len() > UNINDEXED_FIELDS_MAX).then(|| build_index(&fields));
        Object { fields, index }
    }

    /// Returns the value of a field.
    pub fn get(&self, name: &str) -> Option<&Json> {
        self.position(name).map(|position| &self.fields[position].1)
    }

    /// Returns the value of a field, checking position `hint` first. The hint is usually right, because structs tend to
    /// be written in schema order.
    pub fn get_with_hint(&self, hint: usize, name: &str) -> Option<&Json> {
        self.position_with_hint(hint, name).map(|position| &self.fields[position].1)
    }

    /// Like [`Object::get_with_hint`], but takes the value out and leaves null.
    pub fn take_with_hint(&mut self, hint: usize, name: &str) -> Option<Json> {
        self.position_with_hint(hint, name).map(|position| std::mem::take(&mut self.fields[position].1))
    }

    fn position_with_hint(&self, hint: usize, name: &str) -> Option<usize> {
        let hint_matches = self.fields.get(hint).is_some_and(|(existing, _)| &**existing == name);
        if hint_matches { Some(hint) } else { self.position(name) }
    }

    fn position(&self, name: &str) -> Option<usize> {
        match &self.index {
            Some(index) => index.0.get(name).copied(),
            None => self.fields.iter().position(|(existing, _)| &**existing == name),
        }
    }

    /// Sets a field; an existing one keeps its position.
    pub fn insert(&mut self, name: impl Into<ByteString>, value: impl Into<Json>) {
        self.set(name.into(), value.into());
    }

    fn set(&mut self, name: ByteString, value: Json) {
        if let Some(position) = self.position(&name) {
            self.fields[position].1 = value;
            return;
        }
        if let Some(index) = &mut self.index {
            index.0.insert(name.clone(), self.fields.len());
        }
        self.fields.push((name, value));
        if self.index.is_none() && self.fields.len() > UNINDEXED_FIELDS_MAX {
            self.index = Some(build_index(&self.fields));
        }
    }

    /// Adds a field, or replaces the value of an existing field.
    pub fn with(mut self, name: impl Into<ByteString>, value: impl Into<Json>) -> Self {
        self.insert(name, value);
        self
    }

    /// Iterates over the fields in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&ByteString, &Json)> {
        self.fields.iter().map(|(name, value)| (name, value))
    }

    pub fn len(&self) -> usize {
        self.fields.len()
    }

    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }
}

#[cold]
fn build_index(fields: &[(ByteString, Json)]) -> Box<Index> {
    Box::new(Index(fields.iter().enumerate().map(|(position, (name, _))| (name.clone(), position)).collect()))
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.fields == other.fields
    }
}

impl Eq for Object {}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Object").field(&self.fields).finish()
    }
}

impl IntoIterator for Object {
    type Item = (ByteString, Json);
    type IntoIter = std::vec::IntoIter<(ByteString, Json)>;

    fn into_iter(self) -> Self::IntoIter {
        self.fields.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(count: usize) -> Object {
        (0..count).fold(Object::new(), |object, number| object.with(format!("k{number}"), number as i64))
    }

    #[test]
    fn large_objects_are_indexed_whether_built_or_parsed() {
        for count in [UNINDEXED_FIELDS_MAX, UNINDEXED_FIELDS_MAX + 1, 1000] {
            let built = numbered(count);
            let parsed = Json::read(&Json::from(built.clone()).to_bytes().unwrap()).unwrap().unwrap();
            assert_eq!(parsed.as_object(), Some(&built));
            for object in [&built, parsed.as_object().unwrap()] {
                assert_eq!(object.index.is_some(), count > UNINDEXED_FIELDS_MAX);
                for number in 0..count {
                    assert_eq!(object.get_with_hint(7, &format!("k{number}")), Some(&Json::Integer(number as i64)));
                }
                assert_eq!(object.get("missing"), None);
            }
        }
    }

    #[test]
    fn replacing_a_field_of_a_large_object_keeps_its_position() {
        let mut object = numbered(1000).with("k3", "early").with("k900", "late");
        assert_eq!(object.len(), 1000);
        assert_eq!(object.iter().nth(900).map(|(_, value)| value.as_str()), Some(Some("late")));
        assert_eq!(object.take_with_hint(0, "k3"), Some("early".into()));
        assert_eq!(object.get("k3"), Some(&Json::Null));
    }
}
