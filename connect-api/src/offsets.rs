//! Defines source partitions and source offsets, which identify what a source task reads and how far it has progressed.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytestring::ByteString;

use crate::errors::Result;
use crate::value::Value;

/// The name prefix of private fields. See [`SourceOffset`].
const PRIVATE_PREFIX: &str = "private.";

/// A map of named values that preserves insertion order.
///
/// The order matters in the offsets topic, because Java workers look up a source partition by its serialized bytes.
/// When porting a Java connector, insert the fields in the same order as the original.
#[derive(Clone)]
pub struct FieldMap(Fields);

#[derive(Clone)]
enum Fields {
    Owned(Vec<(ByteString, Value)>),
    /// Fields shared through a [`FieldMapTemplate`].
    Shared {
        template: FieldMapTemplate,
        /// The value of the template's varying field.
        value: Value,
    },
}

/// A template for maps that differ in only one field, such as the offsets of the records in a batch. Creating a map
/// from a template is cheaper than copying all fields.
#[derive(Clone)]
pub struct FieldMapTemplate {
    fields: Arc<[(ByteString, Value)]>,
    /// Index of the field whose value differs.
    varying_index: usize,
}

impl FieldMapTemplate {
    /// Creates a map with `value` as the value of the varying field.
    pub fn with(&self, value: impl Into<Value>) -> FieldMap {
        FieldMap(Fields::Shared { template: self.clone(), value: value.into() })
    }
}

impl fmt::Debug for FieldMapTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FieldMapTemplate")
            .field("fields", &self.fields)
            .field("varying_index", &self.varying_index)
            .finish()
    }
}

impl FieldMap {
    /// Creates an empty map.
    pub const fn new() -> Self {
        FieldMap(Fields::Owned(Vec::new()))
    }

    /// Adds a field, or replaces the value of an existing field.
    pub fn with(mut self, name: impl Into<ByteString>, value: impl Into<Value>) -> Self {
        self.insert(name.into(), value.into());
        self
    }

    /// Creates a template for maps that differ from this one only in the field `name`. The field is appended if it does
    /// not exist.
    pub fn template(&self, name: impl Into<ByteString>) -> FieldMapTemplate {
        let (name, mut fields) = (name.into(), self.to_fields());
        let varying_index = fields.iter().position(|(existing, _)| *existing == name).unwrap_or_else(|| {
            fields.push((name, Value::Null));
            fields.len() - 1
        });
        FieldMapTemplate { fields: fields.into(), varying_index }
    }

    /// Sets a field. An existing field keeps its position.
    pub fn insert(&mut self, name: ByteString, value: Value) {
        if let Fields::Shared { .. } = &self.0 {
            self.0 = Fields::Owned(self.to_fields());
        }
        let Fields::Owned(fields) = &mut self.0 else { return };
        match fields.iter_mut().find(|(existing, _)| *existing == name) {
            Some((_, old)) => *old = value,
            None => {
                // There is a map per record and most have a single field, so avoid the capacity of four that `push`
                // would allocate.
                if fields.is_empty() {
                    fields.reserve_exact(1);
                }
                fields.push((name, value));
            }
        }
    }

    /// Returns the value of a field.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.iter().find(|(existing, _)| *existing == name).map(|(_, value)| value)
    }

    /// Iterates over the fields in insertion order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Value)> {
        let (fields, varying) = match &self.0 {
            Fields::Owned(fields) => (&**fields, None),
            Fields::Shared { template, value } => (&*template.fields, Some((template.varying_index, value))),
        };
        fields.iter().enumerate().map(move |(index, (name, value))| match varying {
            Some((varying_index, varying_value)) if varying_index == index => (&**name, varying_value),
            _ => (&**name, value),
        })
    }

    fn to_fields(&self) -> Vec<(ByteString, Value)> {
        match &self.0 {
            Fields::Owned(fields) => fields.clone(),
            Fields::Shared { template, value } => {
                let mut fields = template.fields.to_vec();
                fields[template.varying_index].1 = value.clone();
                fields
            }
        }
    }

    /// Returns a copy without the private fields. See [`SourceOffset`].
    pub fn without_private(&self) -> FieldMap {
        let mut fields = self.to_fields();
        fields.retain(|(name, _)| !name.starts_with(PRIVATE_PREFIX));
        FieldMap(Fields::Owned(fields))
    }

    /// Returns the number of fields.
    pub fn len(&self) -> usize {
        self.iter().len()
    }

    /// Returns whether the map has no fields.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Default for FieldMap {
    fn default() -> Self {
        FieldMap::new()
    }
}

impl fmt::Debug for FieldMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// Compares the fields regardless of their order.
impl PartialEq for FieldMap {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().all(|(name, value)| other.get(name) == Some(value))
    }
}

impl<N: Into<ByteString>, V: Into<Value>> FromIterator<(N, V)> for FieldMap {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(fields: I) -> Self {
        let fields = fields.into_iter();
        let mut map = FieldMap(Fields::Owned(Vec::with_capacity(fields.size_hint().0)));

        fields.for_each(|(name, value)| map.insert(name.into(), value.into()));
        map
    }
}

/// Identifies what a source task reads, such as a file, table or shard. Shared by all records from that source.
pub type SourcePartition = Arc<FieldMap>;

/// The position in a source partition from which to resume after a record.
///
/// Fields whose names start with `private.` are internal to the task. The offsets API omits them from its responses, so
/// they are lost if a user reads an offset and writes it back. The task must be able to resume without them.
pub type SourceOffset = Arc<FieldMap>;

/// Reads committed source offsets (Java: `OffsetStorageReader`).
#[async_trait]
pub trait OffsetStorageReader: Send + Sync {
    /// Returns the committed offset of each partition, in the order of `partitions`, or `None` if a partition has no
    /// offset. All partitions are read in one operation.
    async fn offsets(&self, partitions: &[SourcePartition]) -> Result<Vec<Option<SourceOffset>>>;

    /// Returns the committed offset of one partition.
    async fn offset(&self, partition: &SourcePartition) -> Result<Option<SourceOffset>> {
        let mut found = self.offsets(std::slice::from_ref(partition)).await?;
        Ok(found.pop().flatten())
    }

    /// Returns all committed offsets of the connector, including those of other tasks. Java has no equivalent. A reader
    /// that cannot list them, such as that of a plugin program, returns none.
    async fn all_offsets(&self) -> Result<Vec<(SourcePartition, SourceOffset)>> {
        Ok(Vec::new())
    }
}
