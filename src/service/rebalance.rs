//! Proposes the moves that even out the CPU load. `connect_rebalance` makes the plan; this module supplies it with the
//! placement and with fresh measurements from all workers. Nothing moves until a client submits the moves.

use std::sync::Arc;
use std::time::Duration;

use connect_access::Caller;
use connect_rebalance::{Measurement, Measurements};
use connect_rest_model::RebalancePlan;
use connect_storage::status_records::{UnitId, UnitState};
use serde::{Deserialize, Serialize};

use super::health::{CpuReport, answer_of, unit_id};
use super::observe::Observation;
use super::{HerderError, HerderResult, RequestContext};

/// Asks for the CPU load of a worker's units. A cached report could lack a task that has just arrived.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ReadFreshCpu {}

impl Observation for ReadFreshCpu {
    const KIND: &'static str = "fresh-cpu";
    const CACHED: bool = false;
    /// The workers that most need a rebalance are the slowest to respond.
    const TIMEOUT: Duration = Duration::from_secs(5);

    type Answer = CpuReport;

    async fn answer(self, context: RequestContext) -> HerderResult<CpuReport> {
        Ok(context.deps.metrics.cpu().into())
    }
}

struct GatheredLoads {
    context: RequestContext,
    reports: Vec<(String, Arc<CpuReport>)>,
}

impl GatheredLoads {
    /// A worker holds a unit before it starts it, and only then begins to measure it.
    fn has_started(&self, worker_id: &str, unit: &UnitId) -> bool {
        let status = self.context.statuses.unit(unit).map(|status| &status.reported);
        status.is_some_and(|it| {
            it.worker_id == worker_id && !matches!(it.state, UnitState::Unassigned | UnitState::Restarting)
        })
    }
}

impl Measurements for GatheredLoads {
    fn has_worker(&self, worker_id: &str) -> bool {
        answer_of(&self.reports, worker_id).is_some()
    }

    fn unit(&self, worker_id: &str, connector: &str, task: Option<u32>) -> Measurement {
        let load = answer_of(&self.reports, worker_id).map(|report| report.unit(connector, task)).unwrap_or_default();
        let is_starting = load.is_starting || !self.has_started(worker_id, &unit_id(connector, task));

        Measurement { cores: load.cores, is_starting }
    }
}

impl RequestContext {
    pub(super) async fn rebalance_plan(&self, caller: &Caller) -> HerderResult<RebalancePlan> {
        let view = self.placement(caller);
        let (cluster, gathered) = tokio::join!(self.cluster(None), self.gather(ReadFreshCpu {}));
        let joining = cluster?.members.into_iter().filter(|member| member.state == "joined" && !member.settled);
        let joining = joining.map(|member| format!("{} is still taking its share of the tasks", member.worker_id));
        let missing = gathered.missing.iter().map(|it| format!("{} is left out: {}", it.worker_id, it.reason));
        let warnings: Vec<String> = joining.chain(missing).collect();

        // With thousands of busy tasks, the search takes long enough to delay other requests.
        let loads = GatheredLoads { context: self.clone(), reports: gathered.answers };
        let planned = tokio::task::spawn_blocking(move || connect_rebalance::plan(&view, &loads)).await;
        let mut plan = planned.map_err(|_| HerderError::Lost)?;

        plan.warnings.extend(warnings);
        Ok(plan)
    }
}
