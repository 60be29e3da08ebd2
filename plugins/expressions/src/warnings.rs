//! Warns about expressions that succeed but probably lose data. A warning lasts as long as the plugin instance, because
//! later records do not bring that data back.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use connect_api::{Condition, ConfigKey, HealthReporter, Importance, ParsedConfig, Record, Schema, Type};

use crate::infer::mismatch;
use crate::node::Node;

/// How many pairs of key and value schemas an expression remembers.
const CHECKED_SCHEMAS_MAX: usize = 1024;

const AFFECT_HEALTH: &str = "health.warnings.enable";

pub fn health_warnings_key() -> ConfigKey {
    let documentation = "Whether a warning about an expression, such as a tombstone that keeps its key, makes the \
                         connector at_risk. With false, the warning is only shown.";

    ConfigKey::new(AFFECT_HEALTH, Type::Boolean, Importance::Low, documentation).default_value(true)
}

/// The warnings of one expression. Each kind is reported once.
#[derive(Default)]
pub struct Warnings {
    /// The schemas by their addresses, so that a record never costs a comparison of schemas. The weak references keep
    /// the addresses from being reused.
    checked_schemas: BTreeMap<(usize, usize), [Option<Weak<Schema>>; 2]>,
    has_mismatch: bool,
    has_skipped_tombstone: bool,
    has_implicit_tombstone: bool,
    affect_health: bool,
}

impl Warnings {
    pub fn new(config: &ParsedConfig) -> Self {
        Warnings { affect_health: config.bool(AFFECT_HEALTH), ..Warnings::default() }
    }

    /// Warns if the schemas of the record show that the sides of a comparison can never be equal.
    #[inline]
    pub fn check_types(&mut self, setting: &str, node: &Node, record: &Record, health: &HealthReporter) {
        if !self.has_mismatch && !self.checked_schemas.contains_key(&schema_addresses(record)) {
            self.check_new_schemas(setting, node, record, health);
        }
    }

    #[cold]
    fn check_new_schemas(&mut self, setting: &str, node: &Node, record: &Record, health: &HealthReporter) {
        if self.checked_schemas.len() == CHECKED_SCHEMAS_MAX {
            self.checked_schemas.clear();
        }

        let schemas = [&record.key, &record.value].map(|data| data.schema.as_ref().map(Arc::downgrade));
        self.checked_schemas.insert(schema_addresses(record), schemas);

        if let Some(mismatch) = mismatch::find(node, record) {
            self.has_mismatch = true;
            self.warn(health, setting, &format!("the setting {setting} {mismatch}"));
        }
    }

    /// Warns that a tombstone has kept its `part`, which is its topic, key or partition.
    pub fn report_skipped_tombstone(&mut self, setting: &str, part: &str, health: &HealthReporter) {
        if std::mem::replace(&mut self.has_skipped_tombstone, true) {
            return;
        }

        let message = format!(
            "a tombstone kept its {part}, because the setting {setting} takes the {part} from the value, so the delete \
             may miss its record; use the key or a header instead, or handle value == null in the expression"
        );
        self.warn(health, setting, &message);
    }

    /// Warns that a missing field has turned a record into a tombstone. That may be intended, so it never affects the
    /// health.
    pub fn report_implicit_tombstone(&mut self, setting: &str, health: &HealthReporter) {
        if std::mem::replace(&mut self.has_implicit_tombstone, true) {
            return;
        }

        let message = format!(
            "the setting {setting} turned a record into a tombstone, which deletes its key, after .? found no value; \
             write . instead to get an error, or test with has() if the delete is intended"
        );
        notify(health, setting, &message);
    }

    fn warn(&self, health: &HealthReporter, setting: &str, message: &str) {
        if self.affect_health {
            health.set(message, Condition::warning(message).with_setting(setting));
        } else {
            notify(health, setting, message);
        }
    }
}

#[inline]
fn schema_addresses(record: &Record) -> (usize, usize) {
    let address = |schema: &Arc<Schema>| Arc::as_ptr(schema).addr();
    (record.key.schema.as_ref().map_or(0, address), record.value.schema.as_ref().map_or(0, address))
}

fn notify(health: &HealthReporter, setting: &str, message: &str) {
    tracing::warn!("{message}");
    health.set(message, Condition::info(message).with_setting(setting));
}
