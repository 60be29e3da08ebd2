//! Drives a cut-over: repeats the attempts, has the topics refreshed, and compares the partitions before it commits.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use connect_rest_model::{
    ComparisonRequest, CutOverRequest, CutOverResponse, MigrationProblem, MigrationStatus, PartitionComparison,
};
use serde::Serialize;

use super::{Arguments, MirrorFlow, OpenFile, TemporaryError, output};
use crate::format::parse_duration;
use crate::{Console, ProblemsFound, Progress};

/// The pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 1000 });
/// How often the comparison of a partition may fail for a temporary reason.
const COMPARISON_FAILURES_MAX: usize = 3;

/// Options of `connect-node cutover`.
#[derive(clap::Args)]
#[group(skip)]
pub struct CutOverArguments {
    #[command(flatten)]
    common: Arguments,
    /// Run the checks and show the offsets, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Keep trying while waiting may help, for example until the groups have stopped. Without a duration, for 10m.
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "10m", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// First compare every record with its copy. This reads the selected topics in both clusters. It is implied if the
    /// connector may have skipped records.
    #[arg(long)]
    compare: bool,
    /// Move without a comparison although the connector may have skipped records, as with errors.tolerance=all.
    #[arg(long, conflicts_with = "compare")]
    allow_skipped_records: bool,
    /// Move the consumers although producers still write to the source cluster. The mirror must then keep running.
    #[arg(long)]
    allow_writes: bool,
    /// Accept a shorter retention in the target cluster, and missing old records that no moving group has yet to read.
    #[arg(long)]
    accept_less_history: bool,
    /// Accept groups that also have offsets in topics which this flow does not copy.
    #[arg(long)]
    allow_other_topics: bool,
    /// This group has already moved and run in the target cluster, so keep its offsets there. May be repeated.
    #[arg(long = "moved", value_name = "GROUP")]
    moved_groups: Vec<String>,
    /// Regard this Streams or share group, whose members cannot be listed, as stopped. May be repeated.
    #[arg(long = "assume-stopped", value_name = "GROUP")]
    stopped_groups: Vec<String>,
    /// How long to watch the source cluster for writes and commits, up to 30s. Defaults to 6s.
    #[arg(long, value_name = "DURATION", value_parser = parse_quiet_period)]
    quiet_period: Option<u64>,
}

fn parse_quiet_period(text: &str) -> Result<u64, String> {
    let ms = u64::try_from(parse_duration(text)?.as_millis()).ok();

    ms.filter(|ms| *ms <= CutOverRequest::QUIET_MS_MAX).ok_or_else(|| "expected at most 30s".to_owned())
}

/// The result of the command.
#[derive(Serialize)]
pub(super) struct Report {
    pub dry_run: bool,
    #[serde(flatten)]
    pub outcome: CutOverResponse,
    /// `None` if no comparison was made.
    pub comparison: Option<Vec<PartitionComparison>>,
}

pub fn run_cut_over(arguments: &CutOverArguments, open_file: OpenFile, console: &Console) -> Result<()> {
    let mut driver = Driver {
        flow: arguments.common.open("cutover", open_file)?,
        arguments,
        console,
        progress: console.progress("checking both clusters"),
        allows_skipped_records: arguments.allow_skipped_records,
        refreshed_topics: BTreeSet::new(),
        changed_groups: BTreeSet::new(),
    };
    let report = driver.run()?;
    drop(driver);

    match arguments.common.json {
        true => console.json(&report)?,
        false => console.lines(&output::report(&report, arguments.allow_writes))?,
    }
    if report.outcome.safe { Ok(()) } else { Err(ProblemsFound.into()) }
}

struct Driver<'a> {
    flow: Box<dyn MirrorFlow>,
    arguments: &'a CutOverArguments,
    console: &'a Console,
    progress: Progress,
    /// Whether the user has accepted skipped records, or a comparison precedes the commit.
    allows_skipped_records: bool,
    /// The topics for which the source connector has been asked to look.
    refreshed_topics: BTreeSet<String>,
    /// The groups that any of the attempts has changed.
    changed_groups: BTreeSet<String>,
}

impl Driver<'_> {
    fn run(&mut self) -> Result<Report> {
        let CutOverArguments { dry_run, mut compare, .. } = *self.arguments;

        let mut outcome = self.attempt_until_safe(dry_run || compare)?;
        if outcome.status.problems.iter().any(|problem| problem.kind == MigrationProblem::UNCOMPARED) {
            self.allows_skipped_records = true;
            outcome = self.attempt_until_safe(true)?;
            // A comparison that the user did not ask for would only delay the report of other problems.
            compare |= outcome.safe;
        }

        let mut comparison = None;
        if compare && can_compare(&outcome.status) {
            let partitions = self.compare_all(&outcome.status)?;
            outcome.status.problems.extend(partitions.iter().filter_map(difference));
            outcome.safe &= outcome.status.problems.is_empty();
            comparison = Some(partitions);

            // The comparison may have taken hours, so everything is checked again.
            if outcome.safe && !dry_run {
                self.progress.set("checking both clusters again");
                outcome = self.attempt_until_safe(false)?;
            }
        }

        self.flow.check_liveness(&mut outcome.status);

        outcome.changed_groups = self.changed_groups.iter().cloned().collect();
        Ok(Report { dry_run, outcome, comparison })
    }

    /// Makes attempts until one is safe, waiting cannot help, or the time is up.
    fn attempt_until_safe(&mut self, is_dry_run: bool) -> Result<CutOverResponse> {
        let arguments = self.arguments;
        let deadline = Instant::now() + arguments.wait.unwrap_or_default();
        let request = CutOverRequest {
            groups: arguments.common.groups.clone(),
            moved_groups: arguments.moved_groups.clone(),
            stopped_groups: arguments.stopped_groups.clone(),
            allow_other_topics: arguments.allow_other_topics,
            allow_writes: arguments.allow_writes,
            accept_less_history: arguments.accept_less_history,
            allow_skipped_records: self.allows_skipped_records,
            quiet_ms: arguments.quiet_period,
        };

        let mut is_first = true;
        loop {
            let reason = match self.flow.cut_over(&request, is_dry_run) {
                Ok(outcome) => {
                    self.changed_groups.extend(outcome.changed_groups.iter().cloned());
                    let problems = &outcome.status.problems;
                    if outcome.safe || problems.iter().any(|problem| !problem.temporary) {
                        return Ok(outcome);
                    }

                    // Even without --wait, the first refresh gets a chance to take effect.
                    let has_extra_attempt = self.refresh_topics(problems) && is_first;
                    if !has_extra_attempt && Instant::now() >= deadline {
                        return Ok(outcome);
                    }
                    problems.first().map(|problem| problem.message.clone()).unwrap_or_default()
                }
                Err(error) if error.is::<TemporaryError>() && Instant::now() < deadline => error.to_string(),
                Err(error) => return Err(error),
            };

            self.progress.set(format!("waiting: {reason}"));
            is_first = false;
            thread::sleep(RETRY_DELAY);
        }
    }

    /// Has the connector look for the topics that it may not know, once for each. Returns whether it was asked.
    fn refresh_topics(&mut self, problems: &[MigrationProblem]) -> bool {
        let undiscovered = problems.iter().filter(|problem| problem.kind == MigrationProblem::UNDISCOVERED);

        let known = self.refreshed_topics.len();
        self.refreshed_topics.extend(undiscovered.filter_map(|problem| problem.topic.clone()));
        if self.arguments.dry_run || self.refreshed_topics.len() == known {
            return false;
        }

        let refreshed = self.flow.refresh_topics();
        if let Err(error) = &refreshed {
            self.console.warn(format!("cannot make the source connector look for new topics: {error:#}"));
        }
        refreshed.is_ok()
    }

    fn compare_all(&mut self, status: &MigrationStatus) -> Result<Vec<PartitionComparison>> {
        let id = RandomState::new().hash_one(status.time_ms);
        let total: i32 = status.topics.iter().map(|topic| topic.partitions).sum();

        let mut results = Vec::new();
        for topic in &status.topics {
            for partition in 0..topic.partitions {
                let accept_less_history = self.arguments.accept_less_history;
                let request = ComparisonRequest { id, topic: topic.topic.clone(), partition, accept_less_history };
                let name = format!("{}-{partition}", topic.topic);

                let activity = format!("comparing {name} ({} of {total})", results.len() + 1);
                results.push(self.compare(&request, &activity).with_context(|| format!("cannot compare {name}"))?);
            }
        }
        Ok(results)
    }

    fn compare(&mut self, request: &ComparisonRequest, activity: &str) -> Result<PartitionComparison> {
        self.progress.set(activity);

        let mut failures = 0;
        loop {
            match self.flow.compare(request) {
                Ok(progress) => match progress.result {
                    Some(result) => return Ok(result),
                    None => self.progress.set(format!("{activity}: pass {}, {} %", progress.pass, progress.percent)),
                },
                Err(error) if error.is::<TemporaryError>() && failures < COMPARISON_FAILURES_MAX => {
                    self.console.warn(format!("{activity}: {error}; trying again"));
                    failures += 1;
                    thread::sleep(RETRY_DELAY);
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Returns whether the copy of every partition has been found.
fn can_compare(status: &MigrationStatus) -> bool {
    !status.topics.is_empty() && status.topics.iter().all(|topic| topic.uncopied.is_some())
}

fn difference(comparison: &PartitionComparison) -> Option<MigrationProblem> {
    let PartitionComparison { topic, partition, missing, extra, changed, partial, .. } = comparison;

    let kinds = [
        (missing, "missing", "source", comparison.first_missing),
        (extra, "extra", "target", comparison.first_extra),
        (changed, "changed", "source", comparison.first_changed),
    ];
    let found = kinds.into_iter().filter(|(count, ..)| **count > 0).map(|(count, kind, side, first)| {
        let position = first.map(|offset| format!(", the first at {side} offset {offset}")).unwrap_or_default();
        format!("{count}{} {kind}{position}", if *partial { " or more" } else { "" })
    });

    (comparison.differences() > 0).then(|| MigrationProblem {
        kind: MigrationProblem::DIFFERENT.to_owned(),
        temporary: false,
        topic: Some(topic.clone()),
        group: None,
        message: format!(
            "the copy of {topic}-{partition} has other records ({}); copy the topic again",
            found.collect::<Vec<_>>().join("; ")
        ),
    })
}
