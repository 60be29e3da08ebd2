//! Keeps two source tables from sharing a target. Each claim is the memo of its target, so it outlasts the task.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use connect_api::SinkTaskContext;
use connect_api::tables::Difference;
use connect_change_events::SourceTable;
use connect_copy::memo_keys::is_claim;
use connect_sql::hash::stable_hash;
use connect_sql::target_settings::TOPICS_TO_TABLES;
use connect_sql::{ErrorReason, Product, Result, Settings, SqlError, TableName};

use super::generated::GeneratedColumns;
use super::memos::store_error;
use super::settings::DELETE_STALE_ROWS;
use super::tables::comparable_name;

/// How long after a new claim the task looks for a claim that another task made at the same time.
const RELOAD_DELAY: Duration = Duration::from_secs(10);

/// The source table that each target belongs to.
pub(super) struct Claims {
    context: SinkTaskContext,
    product: Product,
    /// The claims, by the name that the database compares.
    claims: BTreeMap<String, Claim>,
    reload_at: Option<Instant>,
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
        Claims { context, product, claims: BTreeMap::new(), reload_at: None }
    }

    /// Reads the claims of earlier runs and of other tasks. Marks a target that two tasks have claimed at once.
    pub async fn load(&mut self) -> connect_api::Result<()> {
        let tables = self.context.health().tables();

        for (target, memo) in tables.memos().await? {
            let Some((topic, source)) = memo.split_once(' ').filter(|_| is_claim(&target)) else { continue };

            if let Some(own) = self.claims.get(&self.key(&target)).filter(|own| own.is_new && own.source != source) {
                let message = format!("both {source} and {} were copied to it. Set {TOPICS_TO_TABLES}", own.source);
                tables.mark(&target, Difference::ExtraRows, message);
            }
            self.insert(Claim { target, topic: topic.to_owned(), source: source.to_owned(), is_new: false });
        }
        Ok(())
    }

    /// Reads the claims and the generated columns of the other tasks.
    pub async fn reload_if_due(&mut self, generated: &mut GeneratedColumns) {
        let is_due = self.reload_at.is_some_and(|time| time <= Instant::now());

        if is_due && self.load().await.is_ok() && generated.load().await.is_ok() {
            self.reload_at = None;
        }
    }

    /// Returns each target with its topic.
    pub fn topics(&self) -> impl Iterator<Item = (&str, &str)> {
        self.claims.values().map(|claim| (&*claim.target, &*claim.topic))
    }

    /// Claims a target. Fails if the connector still reads the topic of another table that has claimed it.
    pub fn claim(&mut self, target: &TableName, topic: &str, source: SourceTable<'_>) -> Result<()> {
        let new =
            Claim { target: target.to_string(), topic: topic.to_owned(), source: source.to_string(), is_new: true };

        match self.claims.get(&self.key(&new.target)) {
            Some(old) if old.topic == new.topic && old.source == new.source => Ok(()),
            Some(old) if self.is_in_force(old, topic) => {
                let message = format!(
                    "it is the copy of {} from the topic {}, so {source} from the topic {topic} needs another name",
                    old.source, old.topic
                );
                Err(SqlError::new(ErrorReason::Rejected, message).with_setting(TOPICS_TO_TABLES))
            }
            _ => {
                self.context.health().tables().set_memo(&new.target, Some(format!("{topic} {source}")));
                self.insert(new);
                self.reload_at = Some(Instant::now() + RELOAD_DELAY);
                Ok(())
            }
        }
    }

    /// Returns whether a claim would fail only because the database truncates another name to the same.
    pub fn has_truncated_twin(&self, target: &TableName, topic: &str, source: SourceTable<'_>) -> bool {
        let target = target.to_string();
        let Some(old) = self.claims.get(&self.key(&target)) else { return false };

        old.target != target && old.source != source.to_string() && self.is_in_force(old, topic)
    }

    /// Returns whether a claim keeps another table from this topic out of its target.
    fn is_in_force(&self, claim: &Claim, topic: &str) -> bool {
        claim.topic == topic || self.context.partition_count(&claim.topic).is_some()
    }

    pub fn contains(&self, target: &str) -> bool {
        self.claims.contains_key(&self.key(target))
    }

    pub fn release(&mut self, target: &TableName) {
        if let Some(claim) = self.claims.remove(&self.key(&target.to_string())) {
            self.context.health().tables().set_memo(&claim.target, None);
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

/// Announces the sink's database to the cluster. Returns the tables that other connectors have claimed in it.
pub(super) async fn share_destination(database: &Settings) -> connect_api::Result<Vec<String>> {
    let destination = stable_hash(&database.url.to_string().replace("localhost", "127.0.0.1"));

    database.health.tables().share_destination(&destination).await
}

/// Fails if another connector of the cluster has claimed a table.
pub(super) async fn check_sole_writer(database: &Settings, table: &TableName) -> Result<()> {
    let name = table.to_string();
    let others = share_destination(database).await.map_err(store_error)?;

    if others.iter().any(|other| may_be_same_table(other, &name)) {
        return Err(SqlError::data("another connector writes to the table too").with_setting(DELETE_STALE_ROWS));
    }
    Ok(())
}

/// Compares the names that two connectors use, of which one may omit the schema.
fn may_be_same_table(one: &str, other: &str) -> bool {
    let qualifies = |long: &str, short: &str| long.split_once('.').is_some_and(|(_, name)| name == short);

    one.eq_ignore_ascii_case(other) || qualifies(one, other) || qualifies(other, one)
}
