//! Rejects the records whose schemas show that the sides of a comparison can never be equal.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use connect_api::{ConnectError, Record, Result, Schema};

use crate::infer::mismatch;
use crate::node::Node;

/// How many pairs of key and value schemas an expression remembers.
const CHECKED_SCHEMAS_MAX: usize = 1024;

/// The type check of one expression.
#[derive(Default)]
pub struct TypeCheck {
    /// The schemas that have passed, by their addresses, so that a record never costs a comparison of schemas. The weak
    /// references keep the addresses from being reused.
    passed: BTreeMap<(usize, usize), [Option<Weak<Schema>>; 2]>,
}

impl TypeCheck {
    #[inline]
    pub fn check(&mut self, setting: &str, node: &Node, record: &Record) -> Result<()> {
        if self.passed.contains_key(&schema_addresses(record)) {
            return Ok(());
        }
        self.check_new_schemas(setting, node, record)
    }

    #[cold]
    fn check_new_schemas(&mut self, setting: &str, node: &Node, record: &Record) -> Result<()> {
        if let Some(mismatch) = mismatch::find(node, record) {
            return Err(ConnectError::data(format!("{setting}: {mismatch}")));
        }

        if self.passed.len() == CHECKED_SCHEMAS_MAX {
            self.passed.clear();
        }

        let schemas = [&record.key, &record.value].map(|data| data.schema.as_ref().map(Arc::downgrade));
        self.passed.insert(schema_addresses(record), schemas);
        Ok(())
    }
}

#[inline]
fn schema_addresses(record: &Record) -> (usize, usize) {
    let address = |schema: &Arc<Schema>| Arc::as_ptr(schema).addr();
    (record.key.schema.as_ref().map_or(0, address), record.value.schema.as_ref().map_or(0, address))
}
