//! Selects the tables of a verification, and compares one after the other.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use connect_api::{ConnectError, Result};
use connect_backoff::{RateLimit, RateLimiter};
use connect_rest_model::VerifiedTable;

use crate::chain::Chain;
use crate::findings::Findings;
use crate::interfaces::{Pipeline, RowStream, Source, Target};
use crate::jobs::Job;
use crate::plan::TablePlan;
use crate::rows::RowBatch;
use crate::sieve::Side;

type Plans = BTreeMap<String, Result<TablePlan>>;

/// How often the comparison of a table starts if its definition keeps changing.
const ATTEMPTS_MAX: usize = 3;

/// Compares the tables of one source and one sink.
pub struct Verifier {
    pub(crate) job: Arc<Job>,
    pub(crate) source: Box<dyn Source>,
    pub(crate) source_chain: Chain,
    pub(crate) target: Box<dyn Target>,
    pub(crate) sink_chain: Chain,
    pub(crate) pipeline: Box<dyn Pipeline>,
    pub(crate) rate_limit: RateLimit,
    /// Whether a plan may have seen a schema change that the source connector has yet to notice.
    pub(crate) has_new_plans: bool,
    /// One for each side.
    limiters: [RateLimiter; 2],
}

impl Verifier {
    pub fn new(
        job: Arc<Job>,
        (source, source_chain): (Box<dyn Source>, Chain),
        (target, sink_chain): (Box<dyn Target>, Chain),
        pipeline: Box<dyn Pipeline>,
        rate_limit: RateLimit,
    ) -> Verifier {
        let limiters = [rate_limit; 2].map(RateLimiter::new);

        Verifier { job, source, source_chain, target, sink_chain, pipeline, rate_limit, has_new_plans: true, limiters }
    }

    /// Compares the named tables, or all if there are none, and reports the results to the job.
    pub async fn run(mut self, names: &[String]) -> Result<()> {
        if self.source.has_further_tables().await? {
            self.pipeline.await_schema_changes().await;
            self.pipeline.reload_tables().await?;
        }

        let plans = self.plan_tables().await?;
        let tables = select(self.list_tables(&plans), names)?;

        self.compare_all(plans, tables).await
    }

    /// Compares the tables that are due, with little load.
    pub async fn run_in_background(mut self) -> Result<()> {
        self.source.set_background();
        self.target.set_background();

        let plans = self.plan_tables().await?;
        let mut tables = self.list_tables(&plans);
        tables.retain(|table| self.pipeline.is_due(table));

        self.compare_all(plans, tables).await
    }

    async fn compare_all(&mut self, mut plans: Plans, tables: Vec<VerifiedTable>) -> Result<()> {
        self.job.set_tables(tables.clone());

        for (index, table) in tables.into_iter().enumerate() {
            let mut findings = match plans.remove(&table.name).filter(|_| table.reason.is_none()) {
                Some(Ok(plan)) => self.compare_until_stable(plan, table).await,
                _ => Findings::new(table),
            };

            let faults = findings.faults();
            let are_all_faults = findings.kinds().count() == faults.len();
            let may_repair = are_all_faults && !findings.is_only_miscomputed();
            let cleared_columns = std::mem::take(&mut findings.cleared_columns);
            let (table, repair) = findings.conclude();

            if table.outcome == VerifiedTable::EQUAL && !cleared_columns.is_empty() {
                self.pipeline.unmark_columns(&table, &cleared_columns).await?;
            }

            self.pipeline.finish(&table, &faults, repair.as_ref().filter(|_| may_repair)).await?;
            self.job.set_result(index, table, repair);
        }

        Ok(())
    }

    /// Starts again if a schema change may have caused the differences or the error.
    async fn compare_until_stable(&mut self, mut plan: TablePlan, table: VerifiedTable) -> Findings {
        let skipped = |reason: String| Findings::new(VerifiedTable { reason: Some(reason), ..table.clone() });

        for _ in 0..ATTEMPTS_MAX {
            let version = plan.source.shape().version.clone();
            let mut findings = Findings::new(table.clone());

            match self.compare(plan, &mut findings).await {
                Ok(()) if findings.table.differences() == 0 => return findings,
                Ok(()) => {}
                Err(error) => {
                    findings.table.reason = Some(error.to_string());
                    findings.table.partial = findings.table.differences() > 0;
                }
            }

            plan = match self.plan_if_changed(&table.name, version).await {
                Ok(Some(plan)) => plan,
                Ok(None) => return findings,
                Err(error) => return skipped(findings.table.reason.unwrap_or_else(|| error.to_string())),
            };
        }

        skipped("it was altered during each attempt; try again later".to_owned())
    }

    async fn plan_if_changed(&mut self, name: &str, version: Option<String>) -> Result<Option<TablePlan>> {
        self.source.tables().await?;
        if self.source.open(name).await?.shape().version == version {
            return Ok(None);
        }

        self.has_new_plans = true;
        self.plan(name).await
    }

    /// Plans all tables whose rows are meant for the sink, because any of them may share its target with another.
    async fn plan_tables(&mut self) -> Result<Plans> {
        let mut plans = Plans::new();

        for name in self.source.tables().await? {
            self.job.set_activity(format!("{name}: reading its definition"));
            let plan = self.plan(&name).await.transpose();
            plans.extend(plan.map(|plan| (name, plan)));
        }
        for (name, problem) in self.pipeline.uncaptured_tables() {
            plans.insert(name, Err(ConnectError::data(format!("the source does not capture it: {problem}"))));
        }

        Ok(plans)
    }

    /// The tables that cannot be compared get a reason.
    fn list_tables(&self, plans: &Plans) -> Vec<VerifiedTable> {
        let mut source_counts: HashMap<&String, usize> = HashMap::new();
        for plan in plans.values().flatten() {
            *source_counts.entry(&plan.layout.table).or_default() += 1;
        }

        let mut tables = Vec::new();
        for (name, plan) in plans {
            let target = plan.as_ref().map(|plan| &plan.layout.table);
            let reason = match target {
                Ok(target) if source_counts[target] > 1 => Some(format!("{target} also gets another table's rows")),
                Ok(target) if self.pipeline.is_shared(target) => Some(format!("another sink also writes to {target}")),
                Ok(_) => None,
                Err(error) => Some(error.to_string()),
            };

            let outcome = VerifiedTable::PENDING.to_owned();
            let target = target.ok().cloned();
            tables.push(VerifiedTable { name: name.clone(), target, outcome, reason, ..VerifiedTable::default() });
        }

        tables
    }

    /// Reads a batch within the rate limit.
    pub(crate) async fn next_batch(&mut self, side: Side, stream: &mut dyn RowStream) -> Result<Option<RowBatch>> {
        let limiter = &mut self.limiters[side as usize];
        match limiter.delay(Instant::now()) {
            delay if delay.is_zero() => tokio::task::yield_now().await,
            delay => tokio::time::sleep(delay).await,
        }

        let batch = stream.next().await?;
        if let Some(batch) = &batch {
            limiter.consume(batch.rows().len(), batch.bytes(), Instant::now());
        }

        Ok(batch)
    }
}

fn select(mut tables: Vec<VerifiedTable>, names: &[String]) -> Result<Vec<VerifiedTable>> {
    let has_name = |table: &VerifiedTable, name: &String| {
        table.name == *name || table.target.as_ref() == Some(name) || table.name.strip_prefix("public.") == Some(name)
    };

    if let Some(name) = names.iter().find(|name| !tables.iter().any(|table| has_name(table, name))) {
        return Err(ConnectError::config(format!(
            "the sink gets no table named {name}; use a name from the table list"
        )));
    }
    if tables.is_empty() {
        return Err(ConnectError::config("the source captures no table whose topic the sink reads"));
    }

    tables.retain(|table| names.is_empty() || names.iter().any(|name| has_name(table, name)));
    Ok(tables)
}
