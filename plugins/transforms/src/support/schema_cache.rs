//! Caches values derived from schemas, so that they are computed once per schema instead of once per record.

use std::sync::Arc;

use connect_api::{Result, SchemaRef};

/// The cache capacity. Java caches only 16 schemas, which is too few for a connector that reads several hundred tables.
const MAX_SCHEMAS: usize = 512;

/// A least-recently-used cache keyed by schema.
pub struct SchemaCache<T> {
    /// Ordered from most to least recently used.
    entries: Vec<(SchemaRef, T)>,
}

impl<T> Default for SchemaCache<T> {
    fn default() -> Self {
        SchemaCache { entries: Vec::new() }
    }
}

impl<T: Clone> SchemaCache<T> {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the cached value for this schema or an equal one, computing it with `make` on a miss. Errors are not
    /// cached.
    pub fn get_or_try_insert(&mut self, schema: &SchemaRef, make: impl FnOnce() -> Result<T>) -> Result<T> {
        // The records of a topic share one schema, so comparing pointers is usually enough.
        let pointer_match = self.entries.iter().position(|(cached_schema, _)| Arc::ptr_eq(cached_schema, schema));
        match pointer_match.or_else(|| self.entries.iter().position(|(cached_schema, _)| cached_schema == schema)) {
            Some(index) => self.entries[..=index].rotate_right(1),
            None => {
                let value = make()?;
                self.entries.truncate(MAX_SCHEMAS - 1);
                self.entries.insert(0, (schema.clone(), value));
            }
        }
        let (cached_schema, value) = &mut self.entries[0];
        // Remember this copy of the schema, so that the next lookup matches by pointer.
        if pointer_match.is_none() {
            *cached_schema = schema.clone();
        }
        Ok(value.clone())
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{ConnectError, SchemaBuilder, SchemaType};

    use super::*;

    fn schema(version: usize) -> SchemaRef {
        SchemaBuilder::new(SchemaType::Int8).version(version as i32).build()
    }

    #[test]
    fn equal_schemas_have_one_result() {
        let mut cache = SchemaCache::new();
        let (first, equal, other) = (schema(1), schema(1), schema(2));
        assert!(cache.get_or_try_insert(&first, || Err(ConnectError::data("refused"))).is_err());
        assert_eq!(cache.get_or_try_insert(&first, || Ok("first")).unwrap(), "first");
        assert_eq!(cache.get_or_try_insert(&other, || Ok("other")).unwrap(), "other");
        for known in [&first, &equal, &equal] {
            assert_eq!(cache.get_or_try_insert(known, || Ok("made again")).unwrap(), "first");
        }
        assert_eq!(cache.entries.len(), 2);
    }

    #[test]
    fn least_recently_used_entry_is_evicted() {
        let mut cache = SchemaCache::new();
        let hot = schema(0);
        for version in 0..MAX_SCHEMAS + 2 {
            cache.get_or_try_insert(&schema(version), || Ok(version)).unwrap();
            assert_eq!(cache.get_or_try_insert(&hot, || Ok(usize::MAX)).unwrap(), 0);
        }
        assert_eq!(cache.entries.len(), MAX_SCHEMAS);
        assert_eq!(cache.get_or_try_insert(&schema(1), || Ok(usize::MAX)).unwrap(), usize::MAX);
    }
}
