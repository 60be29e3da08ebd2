//! Compares a partition with its copy, record by record.
//!
//! One pass reads both logs side by side, and a record and its copy cancel each other in the `ledger`. If records are
//! left over, a second pass looks for what explains them. If they do not fit into memory, the passes are repeated for
//! one share of the records at a time. `differences` counts what has no explanation.

mod differences;
mod ledger;

use std::ops::Range;
use std::time::Duration;

use connect_api::{ConnectError, Result, TopicPartition};
use connect_backend::ConsumerRecord;
use connect_rest_model::{ComparisonProgress, ComparisonRequest, PartitionComparison};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::Migration;
use super::digest::Digest;
use super::flow::remote_partition;
use super::history::History;
use super::reading::Scan;
use crate::clients::Cluster;
use differences::Differences;
use ledger::{Allowances, Ledger};

/// The most records without a counterpart that are kept in memory. With their keys, they take about 100 MB.
const UNMATCHED_RECORDS_MAX: usize = 400_000;
/// How long to search for the copy of the oldest record. Without it, more of the remote partition is read.
const SEARCH_TIME: Duration = Duration::from_secs(10);
/// How long one call of [`Comparison::advance`] works.
const STEP_TIME: Duration = Duration::from_secs(1);

/// The comparison of one partition. It works only while it is advanced, and ends when it is dropped.
pub struct Comparison {
    work: BoxFuture<'static, Result<PartitionComparison>>,
    progress: watch::Receiver<ComparisonProgress>,
}

impl Comparison {
    /// Works for about a second. It must not be called again after a result or an error.
    pub async fn advance(&mut self) -> Result<ComparisonProgress> {
        let result = tokio::time::timeout(STEP_TIME, &mut self.work).await.ok().transpose()?;

        Ok(ComparisonProgress { result, ..self.progress.borrow().clone() })
    }
}

impl Migration {
    /// Prepares the comparison of a partition, as far as it is copied now.
    pub async fn compare(&mut self, request: &ComparisonRequest) -> Result<Comparison> {
        self.compare_within(request, UNMATCHED_RECORDS_MAX).await
    }

    pub(super) async fn compare_within(&mut self, request: &ComparisonRequest, capacity: usize) -> Result<Comparison> {
        let id = TopicPartition::new(&*request.topic, request.partition);
        if !self.flow.moves(&id.topic) || id.partition < 0 {
            return Err(ConnectError::config(format!("the flow does not copy {id}")));
        }
        if !self.flow.keeps_content {
            return Err(ConnectError::config(
                "the records cannot be compared, because the connector's transformations or converters change them",
            ));
        }

        let (replicas, unknown) = self.replicas(std::slice::from_ref(&id), SEARCH_TIME).await?;
        if let Some(reason) = unknown.get(&id) {
            return Err(ConnectError::retriable(format!("cannot find the copy of {id}: {reason}")));
        }
        let replica = &replicas[&id];

        let history = self.check_histories(&replicas, SEARCH_TIME).await?[&id];
        let source_start = match history {
            History::KeptFrom(offset) | History::LostFrom(offset) => offset,
            History::Unchecked => replica.progress.source.start,
        };

        // The copies of what the source has deleted need not be read.
        let remote = &replica.progress.remote;
        let translations = self.translator.translate(&[(id.clone(), source_start)], SEARCH_TIME).await?;
        let first_copy = translations.first().and_then(|it| it.offset()).filter(|_| source_start > 0);

        let (sender, progress) = watch::channel(ComparisonProgress::default());
        let passes = Passes {
            source: Scan::new(&self.flow.source, id.clone())?,
            target: Scan::new(&self.flow.target, remote_partition(&self.flow.policy, &id))?,
            source_range: source_start..replica.copied_to(),
            target_range: first_copy.unwrap_or(remote.start)..remote.end,
            ignores_timestamps: replica.rules.replaces_timestamps,
            lacks_timestamps: false,
            progress: sender,
        };
        let allowances = Allowances {
            source_compacts: replica.rules.source_compacts,
            remote_compacts: replica.rules.remote_compacts,
            source_lacks_oldest: source_start > 0,
            remote_lacks_oldest: request.accept_less_history,
            source_end: replica.copied_to(),
        };

        Ok(Comparison { work: passes.run(id, Ledger::new(allowances, capacity)).boxed(), progress })
    }
}

struct Passes {
    source: Scan,
    target: Scan,
    source_range: Range<i64>,
    target_range: Range<i64>,
    ignores_timestamps: bool,
    /// Whether a source record without a timestamp has been read.
    lacks_timestamps: bool,
    progress: watch::Sender<ComparisonProgress>,
}

impl Passes {
    async fn run(mut self, id: TopicPartition, mut ledger: Ledger) -> Result<PartitionComparison> {
        let mut differences = Differences::new(&id);
        loop {
            differences.counts.records = self.match_records(&mut ledger).await?;

            // A producer gives the current time to a record that has no timestamp.
            if !ledger.is_balanced() && self.lacks_timestamps && !self.ignores_timestamps {
                self.ignores_timestamps = true;
                differences = Differences::new(&id);
                ledger = ledger.start_over();
                continue;
            }

            if !ledger.is_balanced() {
                self.look_for_explanations(&mut ledger).await?;
            }

            ledger.settle(&mut differences);
            if !ledger.next_share() {
                return Ok(differences.finish(false));
            }
            if differences.has_overflowed() {
                return Ok(differences.finish(true));
            }
        }
    }

    /// Enters both ranges into the ledger, and returns the number of source records.
    async fn match_records(&mut self, ledger: &mut Ledger) -> Result<u64> {
        let total = self.start_pass(self.source_range.clone(), self.target_range.clone())?;

        let mut source_records = 0;
        let mut side = Cluster::Source;
        while self.remaining() > 0 {
            if self.scan(side).remaining() == 0 {
                side = other(side);
            }

            let digests = self.read(side, total).await?;
            source_records += if side == Cluster::Source { digests.len() as u64 } else { 0 };

            // A side whose records still cancel others is behind. Staying with it keeps the ledger small.
            let mut is_behind = false;
            for digest in digests {
                is_behind = ledger.enter(side, digest).unwrap_or(is_behind);
            }
            side = if is_behind { side } else { other(side) };
        }
        Ok(source_records)
    }

    /// Shows the ledger both logs as they are now, because a record can be compacted in favour of a very new one.
    async fn look_for_explanations(&mut self, ledger: &mut Ledger) -> Result<()> {
        let source_log = self.source.log().await?;
        let target_log = if ledger.needs_last_copies() { self.target.log().await? } else { 0..0 };
        let total = self.start_pass(source_log, target_log)?;

        ledger.watch_keys();
        for side in [Cluster::Source, Cluster::Target] {
            while self.scan(side).remaining() > 0 {
                for digest in self.read(side, total).await? {
                    ledger.observe(side, digest);
                }
            }
        }
        Ok(())
    }

    /// Returns the number of offsets in the pass.
    fn start_pass(&mut self, source: Range<i64>, target: Range<i64>) -> Result<u64> {
        self.source.start(source)?;
        self.target.start(target)?;
        self.progress.send_modify(|progress| {
            *progress = ComparisonProgress { pass: progress.pass + 1, percent: 0, result: None }
        });

        Ok(self.remaining())
    }

    async fn read(&mut self, side: Cluster, total: u64) -> Result<Vec<Digest>> {
        let ignores_timestamps = self.ignores_timestamps;
        let digest = |record: &ConsumerRecord| match ignores_timestamps {
            true => Digest { timestamp: 0, ..Digest::of(record) },
            false => Digest::of(record),
        };
        let digests: Vec<Digest> = self.scan(side).next().await?.iter().map(digest).collect();
        self.lacks_timestamps |= side == Cluster::Source && digests.iter().any(|digest| digest.timestamp < 0);

        let percent = 100 - (u128::from(self.remaining()) * 100).div_ceil(u128::from(total)) as u32;
        self.progress.send_modify(|progress| progress.percent = percent);
        Ok(digests)
    }

    fn scan(&mut self, side: Cluster) -> &mut Scan {
        match side {
            Cluster::Source => &mut self.source,
            Cluster::Target => &mut self.target,
        }
    }

    fn remaining(&self) -> u64 {
        self.source.remaining() + self.target.remaining()
    }
}

fn other(side: Cluster) -> Cluster {
    match side {
        Cluster::Source => Cluster::Target,
        Cluster::Target => Cluster::Source,
    }
}
