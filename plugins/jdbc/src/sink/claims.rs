//! Keeps two source tables from sharing a target. Each claim is the memo of its target, so it outlasts the task.

use std::collections::BTreeMap;

use connect_api::SinkTaskContext;
use connect_api::tables::Difference;
use connect_change_events::SourceTable;

use super::settings::TOPICS_TO_TABLES;
use super::tables::comparable_name;
use super::{generated, recopy};
use crate::error::{ErrorReason, Result, SqlError};
use crate::{Product, TableName};

/// The source table that each target belongs to.
pub(super) struct Claims {
    context: SinkTaskContext,
    product: Product,
    /// The claims, by the name that the database compares.
    claims: BTreeMap<String, Claim>,
}

struct Claim {
    target: String,
    topic: String,
    source: String,
    /// Whether this task has made the claim since it last read the others.
    is_new: bool,
}

impl Claims {
    pub fn new(context: SinkTaskContext, product: Product) -> Self {
        Claims { context, product, claims: BTreeMap::new() }
    }

    /// Reads the claims of earlier runs and of other tasks. Marks a target that two tasks have claimed at once.
    pub async fn load(&mut self) -> connect_api::Result<()> {
        let tables = self.context.health().tables();

        for (target, memo) in tables.memos().await? {
            let is_claim = !target.starts_with(generated::MEMO_PREFIX) && !target.starts_with(recopy::MEMO_PREFIX);
            let Some((topic, source)) = memo.split_once(' ').filter(|_| is_claim) else { continue };

            if let Some(own) = self.claims.get(&self.key(&target)).filter(|own| own.is_new && own.source != source) {
                let message = format!("both {source} and {} were copied to it. Set {TOPICS_TO_TABLES}", own.source);
                tables.mark(&target, Difference::ExtraRows, message);
            }
            self.insert(Claim { target, topic: topic.to_owned(), source: source.to_owned(), is_new: false });
        }
        Ok(())
    }

    /// Returns each target with its topic.
    pub fn topics(&self) -> impl Iterator<Item = (&str, &str)> {
        self.claims.values().map(|claim| (&*claim.target, &*claim.topic))
    }

    /// Claims a target, and returns whether the claim is new. Fails if the connector still reads the topic of another
    /// table that has claimed it.
    pub fn claim(&mut self, target: &TableName, topic: &str, source: SourceTable<'_>) -> Result<bool> {
        let new =
            Claim { target: target.to_string(), topic: topic.to_owned(), source: source.to_string(), is_new: true };

        match self.claims.get(&self.key(&new.target)) {
            Some(old) if old.topic == new.topic && old.source == new.source => Ok(false),
            Some(old) if old.topic == new.topic || self.context.partition_count(&old.topic).is_some() => {
                let message = format!(
                    "it is the copy of {} from the topic {}, so {source} from the topic {topic} needs another name",
                    old.source, old.topic
                );
                Err(SqlError::new(ErrorReason::Rejected, message).with_setting(TOPICS_TO_TABLES))
            }
            _ => {
                self.context.health().tables().set_memo(&new.target, Some(format!("{topic} {source}")));
                self.insert(new);
                Ok(true)
            }
        }
    }

    fn insert(&mut self, claim: Claim) {
        self.claims.insert(self.key(&claim.target), claim);
    }

    fn key(&self, target: &str) -> String {
        match (self.product, target.split_once('.')) {
            (Product::MySql, _) => target.to_owned(),
            (Product::Postgres, Some((schema, name))) => format!("{schema}.{}", comparable_name(self.product, name)),
            _ => comparable_name(self.product, target),
        }
    }
}
