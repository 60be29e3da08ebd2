//! Implements the predicate.

use connect_api::{ConfigDef, ConnectError, Predicate, Props, Record, Result};

use crate::budget::Budget;
use crate::compile;
use crate::error::unless_tombstone;
use crate::evaluate::Evaluator;
use crate::node::Node;
use crate::settings::{Setting, hmac_secret_key};
use crate::type_check::TypeCheck;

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
    types: TypeCheck,
}

impl Predicate for ExpressionPredicate {
    fn config(&self) -> ConfigDef {
        ConfigDef::new().define(CONDITION.key()).define(hmac_secret_key())
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let config = self.config().parse(props)?;

        self.condition = CONDITION.read(&config)?;
        self.types = TypeCheck::default();
        Ok(())
    }

    fn test(&mut self, record: &Record) -> Result<bool> {
        let condition =
            self.condition.as_ref().ok_or_else(|| ConnectError::fatal("the predicate is not configured"))?;

        self.types.check(CONDITION.name, condition, record)?;

        let skips_tombstones = true;
        let matches = Evaluator::new(record, &Budget::default(), skips_tombstones).test(condition);
        Ok(unless_tombstone(CONDITION.name, matches)?.unwrap_or(false))
    }
}
