//! Implements `skipped.operations`, which suppresses the records for some kinds of change.

use connect_api::{ParsedConfig, Props, Record, Value};
use connect_change_events::Operation;

use crate::definition::SKIPPED_OPERATIONS;
use crate::envelope::{CREATE, DELETE, TRUNCATE, UPDATE};

/// The operations to skip, as the `op` codes used in records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedOperations(Vec<String>);

const NONE: &str = "none";

impl SkippedOperations {
    /// Takes the setting's values, which its validator has already checked.
    pub fn new(operations: &[String]) -> SkippedOperations {
        SkippedOperations(operations.iter().filter(|operation| *operation != NONE).cloned().collect())
    }

    /// Reads the setting. An outbox router fails on a truncation, so it gets none by default.
    pub fn from_config(config: &ParsedConfig, props: &Props) -> SkippedOperations {
        let is_router = |alias: &str| {
            props.get(&format!("transforms.{}.type", alias.trim())).is_some_and(|class| class.contains("EventRouter"))
        };
        let has_router = props.get("transforms").is_some_and(|aliases| aliases.split(',').any(is_router));

        match has_router && !props.contains_key(SKIPPED_OPERATIONS) {
            true => SkippedOperations(vec![TRUNCATE.to_owned()]),
            false => SkippedOperations::new(config.list(SKIPPED_OPERATIONS)),
        }
    }

    pub fn has(&self, code: &str) -> bool {
        self.0.iter().any(|operation| operation == code)
    }

    /// Reads and definitions are never skipped.
    #[inline]
    pub fn has_operation(&self, operation: Operation) -> bool {
        match operation {
            Operation::Create => self.has(CREATE),
            Operation::Update => self.has(UPDATE),
            Operation::Delete => self.has(DELETE),
            Operation::Truncate => self.has(TRUNCATE),
            Operation::Read | Operation::Define => false,
        }
    }

    pub fn has_truncate(&self) -> bool {
        self.has(TRUNCATE)
    }

    pub fn has_row_change(&self) -> bool {
        ["c", "u", "d"].iter().any(|code| self.has(code))
    }

    pub fn has_delete(&self) -> bool {
        self.has(DELETE)
    }

    /// Removes the records of skipped operations, along with their tombstones, and returns the number of events
    /// removed. An update that changes the key produces a delete and a create, which are filtered separately.
    pub fn remove_from(&self, records: &mut Vec<Record>) -> usize {
        // Truncations are skipped before their records are built.
        if self.0.iter().all(|operation| operation == TRUNCATE) {
            return 0;
        }
        let (mut is_skipped, mut events) = (false, 0);
        records.retain(|record| {
            // A tombstone has no value, so it keeps `is_skipped` from the delete before it.
            if let Value::Struct(event) = &record.value.value {
                let operation = event.get("op").and_then(Value::as_str).unwrap_or_default();
                is_skipped = self.0.iter().any(|skipped| skipped == operation);
                events += usize::from(is_skipped);
            }
            !is_skipped
        });
        events
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{SchemaAndValue, SchemaBuilder, Struct, schema};

    use super::*;

    /// Builds records with these operations. `-` is a tombstone.
    fn records(operations: &[&str]) -> Vec<Record> {
        let schema = SchemaBuilder::new_struct().field("op", schema::STRING.clone()).build();
        let record = |operation: &&str| match *operation {
            "-" => Record::new("orders", SchemaAndValue::NULL),
            operation => {
                let event = Struct::from_values(schema.clone(), vec![Value::text(operation)]).unwrap();
                Record::new("orders", SchemaAndValue::new(schema.clone(), event))
            }
        };
        operations.iter().map(record).collect()
    }

    #[test]
    fn tombstone_is_skipped_with_its_delete() {
        for (skipped, remaining) in [("none", 4), ("t", 4), ("d", 2), ("u", 3), ("c,u,d", 0)] {
            let skipped = SkippedOperations::new(&skipped.split(',').map(str::to_owned).collect::<Vec<_>>());
            let mut records = records(&["d", "-", "c", "u"]);
            skipped.remove_from(&mut records);
            assert_eq!(records.len(), remaining, "{skipped:?}");
        }
    }

    #[test]
    fn truncate_can_be_skipped() {
        assert!(SkippedOperations::new(&["t".to_owned()]).has_truncate());
        assert!(!SkippedOperations::new(&["none".to_owned()]).has_truncate());
    }
}
