//! Watches the source cluster for signs of life, and commits the translated offsets if the move is safe.
//!
//! Offsets only ever move forwards, so repeating a cut-over does no harm, even after consumers have started.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use connect_api::{ConnectError, Result, TopicPartition};
use connect_backend::{GroupActivity, Isolation};
use connect_rest_model::{CutOverRequest, CutOverResponse};
use futures_util::future::{join_all, try_join_all};

use super::Migration;
use super::assessment::{self, Assessment};
use super::findings::{Kind, Subject};
use super::flow::{Flow, Offsets, remote_partition};
use super::history::Replica;
use super::reading::FirstRecords;
use super::selection::{Selection, partitions_of};
use super::survey::{Activity, Survey};
use crate::background::CONCURRENT_REQUESTS;
use crate::clients::in_cluster;
use crate::translation::Translation;

/// How long a cut-over may search the logs in one step. The next attempt continues the search.
const SEARCH_TIME: Duration = Duration::from_secs(10);
/// How long to wait for the end of a transaction that has offsets of a group.
const STABLE_OFFSETS_WAIT: Duration = Duration::from_secs(5);
/// The topic whose leaders coordinate the groups.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

impl Migration {
    /// Checks the move, and commits the offsets of all selected groups or of none. Only a failed commit leaves a part
    /// of them moved.
    pub async fn cut_over(&mut self, request: &CutOverRequest, is_dry_run: bool) -> CutOverResponse {
        let survey = match self.watch(request).await {
            Ok(survey) => survey,
            Err(error) => {
                let status = assessment::unavailable(&self.flow.policy, &error);
                return CutOverResponse { safe: false, changed_groups: Vec::new(), status };
            }
        };

        let Assessment { status, commits } = assessment::assess(&survey, &self.flow.policy, request);
        if is_dry_run || !status.problems.is_empty() {
            return CutOverResponse { safe: status.problems.is_empty(), changed_groups: Vec::new(), status };
        }

        self.flow.commit_all(survey, commits, request).await
    }

    /// Surveys the flow between two looks at the source cluster.
    async fn watch(&mut self, request: &CutOverRequest) -> Result<Survey> {
        // A topic may have been recreated since the records were read.
        self.first_in_source = FirstRecords::default();
        self.first_in_target = FirstRecords::default();

        let selection = self.flow.select(&request.groups).await?;
        let first_ends = self.flow.source_ends(&selection, Isolation::ReadUncommitted).await?;

        let quiet_ms = request.quiet_ms.unwrap_or(CutOverRequest::DEFAULT_QUIET_MS).min(CutOverRequest::QUIET_MS_MAX);
        let quiet_period = tokio::time::sleep(Duration::from_millis(quiet_ms));
        let (unstable_groups, ()) = tokio::join!(self.flow.unstable_groups(&selection), quiet_period);
        let unstable_groups = unstable_groups?;

        let mut survey = self.survey(&selection, SEARCH_TIME).await?;
        survey.topics_with_schema_ids = self.flow.topics_with_schema_ids(&survey).await;

        let followed = match request.allow_writes {
            true => self.followed_partitions(&survey, &first_ends).await?,
            false => BTreeSet::new(),
        };

        if request.groups.is_empty() {
            self.flow.check_coordinators().await?;
        }
        let later = self.flow.select(&request.groups).await?;
        let stable_ends = self.flow.source_ends(&later, Isolation::ReadCommitted).await?;
        let ends = self.flow.source_ends(&later, Isolation::ReadUncommitted).await?;

        let differing_from = |other: &BTreeMap<TopicPartition, i64>| {
            ends.iter().filter(|(id, end)| other.get(*id) != Some(*end)).map(|(id, _)| id.clone()).collect()
        };
        let changed_groups = later.groups.iter().filter(|(name, group)| selection.groups.get(*name) != Some(*group));
        survey.activity = Activity {
            written: differing_from(&first_ends),
            open_transactions: differing_from(&stable_ends),
            followed,
            changed_groups: changed_groups.map(|(name, _)| name.clone()).collect(),
            unstable_groups,
        };
        survey.omissions = later.omissions;
        Ok(survey)
    }

    /// Returns the partitions that are copied at least up to these offsets.
    async fn followed_partitions(
        &mut self,
        survey: &Survey,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeSet<TopicPartition>> {
        let mut followed = BTreeSet::new();
        let mut doubtful = Vec::new();
        for (id, offset) in offsets {
            match survey.replica(id).map(Replica::copied_to) {
                Some(copied_to) if copied_to >= *offset => {
                    followed.insert(id.clone());
                }
                Some(_) => doubtful.push((id.clone(), *offset)),
                None => {}
            }
        }

        // The progress of a growing partition is known only up to its last offset sync.
        let translations = self.translator.translate(&doubtful, SEARCH_TIME).await?;
        let copied = doubtful.into_iter().zip(translations).filter(|(_, it)| matches!(it, Translation::Exact { .. }));

        followed.extend(copied.map(|((id, _), _)| id));
        Ok(followed)
    }
}

impl Flow {
    async fn source_ends(&self, selection: &Selection, isolation: Isolation) -> Result<BTreeMap<TopicPartition, i64>> {
        let ids = selection.partitions();
        let ends = self.source.end_offsets(&ids, isolation).await?;

        Ok(ids.into_iter().zip(ends).collect())
    }

    /// Fails if some groups have no coordinator. The other brokers would list the remaining groups without an error.
    async fn check_coordinators(&self) -> Result<()> {
        let topics = self.replication.source.list_topics().await.map_err(in_cluster(&self.source.alias))?;
        let Some(count) = topics.get(OFFSETS_TOPIC) else { return Ok(()) };

        let ids: Vec<TopicPartition> = partitions_of(OFFSETS_TOPIC, *count).collect();
        match self.source.end_offsets(&ids, Isolation::ReadUncommitted).await {
            Err(error) if error.is_retriable() => Err(ConnectError::retriable(format!(
                "some groups may be invisible, because a broker with a partition of {OFFSETS_TOPIC} is down: {error}"
            ))),
            // The login needs no access to that topic.
            _ => Ok(()),
        }
    }

    async fn unstable_groups(&self, selection: &Selection) -> Result<BTreeSet<String>> {
        // A group with members is refused anyway, and may always have an open transaction.
        let stopped = selection.groups.iter().filter(|(_, group)| group.activity != GroupActivity::Active);
        let names: Vec<&String> = stopped.map(|(name, _)| name).collect();

        let mut unstable = BTreeSet::new();
        for names in names.chunks(CONCURRENT_REQUESTS) {
            let checks: Vec<_> =
                names.iter().map(|name| self.source.has_stable_offsets(name, STABLE_OFFSETS_WAIT)).collect();
            let results = names.iter().zip(try_join_all(checks).await?);

            unstable.extend(results.filter(|(_, is_stable)| !is_stable).map(|(name, _)| (*name).clone()));
        }
        Ok(unstable)
    }

    async fn commit_all(
        &self,
        mut survey: Survey,
        commits: BTreeMap<String, Offsets>,
        request: &CutOverRequest,
    ) -> CutOverResponse {
        let commits: Vec<(String, Offsets)> = commits.into_iter().collect();

        let mut changed_groups = Vec::new();
        let mut failures = Vec::new();
        for commits in commits.chunks(CONCURRENT_REQUESTS) {
            let requests: Vec<_> = commits.iter().map(|(name, offsets)| self.commit(name, offsets)).collect();

            for ((name, _), result) in commits.iter().zip(join_all(requests).await) {
                match result {
                    Ok(stored) => {
                        self.note_offsets(&mut survey, name, &stored);
                        changed_groups.push(name.clone());
                    }
                    Err(error) => {
                        let message = format!("cannot commit the offsets of group {name}: {error}");
                        let mut problem = Kind::Unavailable.problem(Subject::Group(name), message);
                        problem.temporary = error.is_retriable();
                        failures.push(problem);
                    }
                }
            }
        }

        let mut status = assessment::assess(&survey, &self.policy, request).status;
        status.problems.extend(failures);
        CutOverResponse { safe: status.problems.is_empty(), changed_groups, status }
    }

    /// Commits the offsets that move a group forwards, and returns what the target cluster has afterwards.
    async fn commit(&self, group: &str, wanted: &Offsets) -> Result<Offsets> {
        let lacking = |stored: &Offsets| -> Vec<_> {
            let lacking = wanted.iter().filter(|(id, new)| stored.get(*id).is_none_or(|old| old.offset < new.offset));
            lacking.map(|(id, offset)| (id.clone(), offset.clone())).collect()
        };

        // The survey may be many seconds old.
        let before = self.target.offsets(group).await?;
        self.target.commit(group, &lacking(&before)).await?;

        let after = self.target.offsets(group).await?;
        match lacking(&after).first() {
            Some((id, _)) => Err(ConnectError::retriable(format!("another client has just changed the one for {id}"))),
            None => Ok(after),
        }
    }

    fn note_offsets(&self, survey: &mut Survey, group: &str, stored: &Offsets) {
        for facts in survey.groups.get_mut(group).into_iter().flat_map(|group| &mut group.offsets) {
            facts.committed = stored.get(&remote_partition(&self.policy, &facts.id)).map(|stored| stored.offset);
        }
    }
}
