//! `connect-node mirror-status` and `connect-node cutover`, for moving to another Kafka cluster.
//!
//! Both work on a [`MirrorFlow`]. For a connector, that is a worker, because only workers have its secrets. For the file
//! of `connect-node mirror`, the program supplies one that uses the brokers directly.

mod cut_over;
mod output;
mod remote;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use connect_rest_model::{
    ComparisonProgress, ComparisonRequest, CutOverRequest, CutOverResponse, MigrationProblem, MigrationStatus,
};

use crate::{Connection, Console, ProblemsFound, UsageError};
pub use cut_over::{CutOverArguments, run_cut_over};

/// One direction of replication between two Kafka clusters.
pub trait MirrorFlow {
    /// Returns the status of these groups and their topics, or of the whole flow if there are none.
    fn status(&mut self, groups: &[String]) -> Result<MigrationStatus>;

    /// Makes one attempt.
    fn cut_over(&mut self, request: &CutOverRequest, is_dry_run: bool) -> Result<CutOverResponse>;

    /// Marks the topics that no task is copying, if that takes too long to be part of each attempt.
    fn check_liveness(&mut self, _status: &mut MigrationStatus) {}

    /// Starts or continues a comparison, and works on it for a moment.
    fn compare(&mut self, request: &ComparisonRequest) -> Result<ComparisonProgress>;

    /// Makes the source connector look for new topics and partitions now.
    fn refresh_topics(&mut self) -> Result<()>;
}

/// A failure of a [`MirrorFlow`] after which the same call may succeed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TemporaryError(pub String);

/// Opens the flow with the given name, or the only one, in a MirrorMaker file.
pub type OpenFile<'a> = &'a dyn Fn(&Path, Option<&str>) -> Result<Box<dyn MirrorFlow>>;

// The options that both commands have. A doc comment would become their help text.
#[derive(clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// The flow's MirrorSourceConnector. Defaults to the only one in the cluster.
    #[arg(conflicts_with = "file")]
    connector: Option<String>,
    /// Take the flow from this file of `connect-node mirror`, and connect to its brokers instead of a worker.
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The flow in the file, such as 'A->B'. Defaults to the only enabled one.
    #[arg(long, value_name = "SOURCE->TARGET", requires = "file")]
    flow: Option<String>,
    /// Select only this consumer group and its topics. Repeat the option for several groups.
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// Print JSON instead of text.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Arguments {
    fn open(&self, command: &'static str, open_file: OpenFile) -> Result<Box<dyn MirrorFlow>> {
        match &self.file {
            Some(_) if self.connection.has_url_option() => {
                bail!(UsageError("--file uses no worker, so it cannot be combined with --url or --context".into()))
            }
            Some(file) => open_file(file, self.flow.as_deref()),
            None => {
                let client = self.connection.client()?;
                Ok(Box::new(remote::RemoteFlow::new(client, self.connector.as_deref(), command)?))
            }
        }
    }
}

pub fn run_status(arguments: &Arguments, open_file: OpenFile, console: &Console) -> Result<()> {
    let mut flow = arguments.open("mirror-status", open_file)?;

    let progress = console.progress("reading both clusters");
    let status = flow.status(&arguments.groups)?;
    drop(progress);

    // Active groups and a lag are normal before a cut-over, and the tables show them.
    let mut faults: Vec<&MigrationProblem> = status.problems.iter().collect();
    faults.retain(|problem| !problem.temporary || problem.kind == MigrationProblem::UNAVAILABLE);

    match arguments.json {
        true => console.json(&status)?,
        false => console.lines(&output::status(&status, &faults))?,
    }
    if faults.is_empty() { Ok(()) } else { Err(ProblemsFound.into()) }
}
