//! Serves [verifications](connect_copy). One runs on the worker of the sink's first task, which has the sink's files
//! and secrets. The worker that gets a request checks the caller's roles, and reaches the job with a peer query.

mod marks;
mod pipeline;
mod round;
mod sent;
mod setup;

use std::time::Duration;

use connect_access::Role;
use connect_copy::Repair;
use connect_rest_model::Verification;
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use crate::service::copies::CopyContext;
use crate::service::errors::connector_not_found;
use crate::service::observe::Observation;
use crate::service::{HerderError, HerderResult, RequestContext};
pub(in crate::service) use marks::{WantedChecks, is_from_verification};
pub(in crate::service) use pipeline::CommitQuery;
pub(in crate::service) use round::{Purpose, Round, require_compared};
pub(in crate::service) use setup::SinkTopics;

/// What to do with the verification of a sink.
#[derive(Debug)]
pub enum VerificationAction {
    Start { tables: Vec<String> },
    Read,
    Cancel,
    Repair { id: String },
}

/// Asks a worker about its latest job for a sink.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::service) struct JobQuery {
    sink: String,
    command: JobCommand,
}

/// The IDs make the commands safe to repeat.
#[derive(Clone, Serialize, Deserialize)]
enum JobCommand {
    Start { id: String, source: String, tables: Vec<String> },
    Read,
    ReadRepairs,
    Cancel { id: String },
    Forget,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(in crate::service) struct JobAnswer {
    status: Option<Verification>,
    repairs: Vec<Repair>,
    /// Why the job was not started.
    conflict: Option<String>,
}

impl Observation for JobQuery {
    const KIND: &'static str = "verification";
    const CACHED: bool = false;
    const TIMEOUT: Duration = Duration::from_secs(5);
    type Answer = JobAnswer;

    async fn answer(self, context: RequestContext) -> HerderResult<JobAnswer> {
        let context = CopyContext::new(context);
        let jobs = &context.deps.verifications;
        let with_id = |id: &str| jobs.get(&self.sink).filter(|job| job.status().id == id);
        let mut answer = JobAnswer::default();

        match self.command {
            JobCommand::Start { id, source, tables } if with_id(&id).is_none() => {
                answer.conflict = context.spawn_verification(id, source, self.sink.clone(), tables).err();
            }
            JobCommand::Cancel { id } => with_id(&id).iter().for_each(|job| job.cancel()),
            JobCommand::Forget => jobs.remove(&self.sink),
            JobCommand::ReadRepairs => {
                answer.repairs = jobs.get(&self.sink).map(|job| job.repairs()).unwrap_or_default()
            }
            JobCommand::Start { .. } | JobCommand::Read => {}
        }

        answer.status = jobs.get(&self.sink).map(|job| job.status());
        Ok(answer)
    }
}

impl CopyContext {
    pub(in crate::service) async fn verification(
        &self,
        sink: &str,
        action: VerificationAction,
    ) -> HerderResult<Verification> {
        self.state.connector(sink).ok_or_else(|| connector_not_found(sink))?;

        match action {
            VerificationAction::Start { tables } => self.start_verification(sink, tables).boxed().await,
            VerificationAction::Repair { id } => self.repair(sink, &id).boxed().await,
            VerificationAction::Read => Ok(self.query_job(sink, None, JobCommand::Read, Role::View).await?.0),
            VerificationAction::Cancel => {
                let (Verification { id, .. }, _) = self.query_job(sink, None, JobCommand::Read, Role::Operate).await?;
                Ok(self.query_job(sink, None, JobCommand::Cancel { id }, Role::Operate).await?.0)
            }
        }
    }

    async fn start_verification(&self, sink: &str, tables: Vec<String>) -> HerderResult<Verification> {
        let source = self.find_verified_source(sink).await?;
        self.require_on_source(Role::Operate, &source)?;

        let worker = self.statuses.tasks(sink).next().map(|(_, status)| &*status.reported.worker_id);
        let not_running = || HerderError::Conflict(format!("{sink} has no task on any worker; resume it first"));
        let worker = worker.filter(|worker| self.state.member(worker).is_some()).ok_or_else(not_running)?;

        let start = JobCommand::Start { id: format!("{:016x}", fastrand::u64(..)), source, tables };
        Ok(self.query_job(sink, Some(worker), start, Role::Operate).await?.0)
    }

    async fn repair(&self, sink: &str, id: &str) -> HerderResult<Verification> {
        let (status, repairs) = self.query_job(sink, None, JobCommand::ReadRepairs, Role::Edit).await?;
        if status.id != id || status.is_running() {
            let message = "only the latest verification can be repaired, once it has ended";
            return Err(HerderError::Conflict(message.to_owned()));
        }

        for repair in repairs {
            for keys in repair.selections() {
                self.request_repair(&status.source, &repair.table, keys).await?;
            }
        }

        Ok(status)
    }

    /// Makes all reachable workers cancel and forget their jobs for a sink.
    pub(super) async fn forget_verification(&self, sink: &str) {
        self.gather_from(|_| Some(JobQuery { sink: sink.to_owned(), command: JobCommand::Forget })).await;
    }

    /// Sends a command to one worker or to all, and returns the newest job if the caller has `role` on its source.
    async fn query_job(
        &self,
        sink: &str,
        worker: Option<&str>,
        command: JobCommand,
        role: Role,
    ) -> HerderResult<(Verification, Vec<Repair>)> {
        let query = JobQuery { sink: sink.to_owned(), command };
        let gathered = self.gather_from(|id| worker.is_none_or(|worker| worker == id).then(|| query.clone())).await;

        let answers = gathered.answers.iter().map(|(_, answer)| &**answer);
        let newest = answers.max_by_key(|answer| answer.status.as_ref().map(|status| status.started_ms));

        match (newest.cloned().unwrap_or_default(), gathered.missing.first()) {
            (JobAnswer { conflict: Some(conflict), .. }, _) => Err(HerderError::Conflict(conflict)),
            (JobAnswer { status: Some(status), repairs, .. }, _) => {
                self.require_on_source(role, &status.source)?;
                Ok((status, repairs))
            }
            (_, Some(missing)) => Err(HerderError::Unavailable(format!(
                "cannot reach the worker {} for the verification: {}",
                missing.worker_id, missing.reason
            ))),
            (_, None) => Err(HerderError::NotFound(format!(
                "no worker has a verification of {sink}; if its worker has restarted, start a new one"
            ))),
        }
    }

    /// The error does not name the source, which the caller may not be allowed to see.
    fn require_on_source(&self, role: Role, source: &str) -> HerderResult<()> {
        if self.author.caller.can(role, source) {
            return Ok(());
        }

        Err(HerderError::Forbidden(format!("this request also needs the role {role} on the sink's source connector")))
    }
}
