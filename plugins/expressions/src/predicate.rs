//! Implements the predicate.

use connect_api::{ConfigDef, ConnectError, HealthReporter, Predicate, Props, Record, Result};

use crate::budget::Budget;
use crate::compile;
use crate::error::unless_tombstone;
use crate::evaluate::Evaluator;
use crate::node::Node;
use crate::settings::{Setting, hmac_secret_key};
use crate::warnings::{Warnings, health_warnings_key};

const CONDITION: Setting<Node> = Setting {
    name: "condition",
    compile: compile::condition,
    documentation: "The CEL expression that is true for matching records, such as value.amount > 100. It can use key, \
                    value, headers, topic, partition, offset, timestamp, keySchema and valueSchema. A tombstone does \
                    not match if the result depends on the contents of its value.",
};

/// Matches the records for which an expression is true.
#[derive(Default)]
pub struct ExpressionPredicate {
    condition: Option<Node>,
    warnings: Warnings,
    health: HealthReporter,
}

impl Predicate for ExpressionPredicate {
    fn config(&self) -> ConfigDef {
        ConfigDef::new().define(CONDITION.key()).define(hmac_secret_key()).define(health_warnings_key())
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = self.config().parse(props)?;

        self.condition = CONDITION.read(&config)?;
        self.warnings = Warnings::new(&config);
        Ok(())
    }

    fn set_health(&mut self, health: HealthReporter) {
        self.health = health;
    }

    fn test(&mut self, record: &Record) -> Result<bool> {
        let condition =
            self.condition.as_ref().ok_or_else(|| ConnectError::fatal("the predicate is not configured"))?;

        self.warnings.check_types(CONDITION.name, condition, record, &self.health);

        let skips_tombstones = true;
        let matches = Evaluator::new(record, &Budget::default(), skips_tombstones).test(condition);
        Ok(unless_tombstone(CONDITION.name, matches)?.unwrap_or(false))
    }
}
