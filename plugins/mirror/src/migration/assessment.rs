//! Decides from a survey whether a move is safe, and which offsets it has to commit.

mod groups;
mod leftovers;

use std::collections::BTreeMap;

use connect_api::{ConnectError, TopicPartition};
use connect_backend::GroupActivity;
use connect_rest_model::{CutOverRequest, MigrationStatus, TopicMigration};

use super::findings::{Findings, Kind, Subject, checklist, list};
use super::flow::Offsets;
use super::history::{History, Replica};
use super::survey::{PartitionFacts, Survey};
use crate::now_ms;
use crate::policy::ReplicationPolicy;
use crate::translation::Unknown;

pub struct Assessment {
    pub status: MigrationStatus,
    /// The offsets that each group still needs in the target cluster.
    pub commits: BTreeMap<String, Offsets>,
}

/// Returns the status of a flow whose clusters could not be surveyed.
pub fn unavailable(policy: &ReplicationPolicy, error: &ConnectError) -> MigrationStatus {
    let mut problem = Kind::Unavailable.problem(Subject::Flow, error.to_string());
    problem.temporary = error.is_retriable();

    MigrationStatus { problems: vec![problem], ..empty_status(policy) }
}

fn empty_status(policy: &ReplicationPolicy) -> MigrationStatus {
    MigrationStatus {
        source: policy.source_alias.clone(),
        target: policy.target_alias.clone(),
        time_ms: now_ms(),
        ..MigrationStatus::default()
    }
}

/// Assesses a survey outside a cut-over. What only the user can know about the groups is reported as warnings.
pub fn status(survey: &Survey, policy: &ReplicationPolicy) -> MigrationStatus {
    let ahead = survey.groups.iter().filter(|(_, group)| group.offsets.iter().any(|facts| facts.lead() > 0));
    let moved_groups = ahead.map(|(name, _)| name.clone()).collect();

    let request =
        CutOverRequest { moved_groups, allow_other_topics: true, allow_skipped_records: true, ..Default::default() };

    let mut status = assess(survey, policy, &request).status;
    status.warnings.extend(reason_for_skips(survey));
    status
}

/// Returns why the copies may lack records in the middle of a partition, where no other check looks.
fn reason_for_skips(survey: &Survey) -> Option<String> {
    let has_skips = |facts: &PartitionFacts| matches!(facts, PartitionFacts::Copied(it, _) if it.progress.has_skips);
    let topics = survey.topics.iter().filter(|(_, partitions)| partitions.iter().any(has_skips));
    let topics: Vec<&String> = topics.map(|(topic, _)| topic).collect();

    if !topics.is_empty() {
        return Some(format!("the connector has skipped records of {}", list(topics)));
    }

    (survey.tolerates_errors && !survey.topics.is_empty()).then(|| {
        format!("with errors.tolerance=all, the connector may have skipped records of {}", list(survey.topics.keys()))
    })
}

pub fn assess(survey: &Survey, policy: &ReplicationPolicy, request: &CutOverRequest) -> Assessment {
    let mut assessor = Assessor { survey, policy, request, findings: Findings::default(), commits: BTreeMap::new() };

    assessor.check_flow();
    let topics = survey.topics.iter().map(|(topic, partitions)| assessor.topic(topic, partitions)).collect();
    let groups = survey.groups.iter().map(|(name, group)| assessor.group(name, group)).collect();

    let problems = assessor.findings.problems();
    let warnings = assessor.findings.warnings;
    let status = MigrationStatus { topics, groups, problems, warnings, ..empty_status(policy) };
    Assessment { status, commits: assessor.commits }
}

struct Assessor<'a> {
    survey: &'a Survey,
    policy: &'a ReplicationPolicy,
    request: &'a CutOverRequest,
    findings: Findings<'a>,
    commits: BTreeMap<String, Offsets>,
}

impl<'a> Assessor<'a> {
    fn check_flow(&mut self) {
        let survey = self.survey;
        let source = &self.policy.source_alias;

        if survey.topics.is_empty() && survey.groups.is_empty() {
            let message = format!("the flow copies no topic of cluster {source}; check the setting topics");
            self.findings.add(Subject::Flow, Kind::Selection, message);
        }

        for name in survey.activity.changed_groups.iter().filter(|name| !survey.groups.contains_key(*name)) {
            let message = format!("group {name} has just appeared in cluster {source}; stop its consumers");
            self.findings.add(Subject::Group(name), Kind::Active, message);
        }
        if !self.request.allow_writes {
            self.check_writes();
        }

        if !self.request.allow_skipped_records {
            self.check_skips();
        }

        self.check_omissions();
        self.warn_of_leftovers();

        if survey.groups.is_empty() && !survey.topics.is_empty() {
            self.warn(format!(
                "no group is selected; check the setting groups, and that the login may describe the groups in \
                 cluster {source}"
            ));
        }
        if !survey.widened_topics.is_empty() {
            self.warn(format!(
                "the copies of {} have more partitions, so producers will send a key to another partition than its \
                 older records, and the groups get no offsets in the further partitions",
                list(&survey.widened_topics)
            ));
        }
        if !survey.has_offset_syncs {
            self.warn(
                "with emit.offset-syncs.enabled=false, only --compare finds copies that the target has lost".to_owned(),
            );
        }
        if !survey.held_back.is_empty() {
            self.warn(format!(
                "an open transaction in cluster {source} holds back the last records of {}",
                list(&survey.held_back)
            ));
        }
        if survey.copies_aborted_records {
            self.warn(
                "the records of aborted transactions are copied as ordinary records; if producers use transactions, \
                 remove isolation.level=read_uncommitted and copy the topics again"
                    .to_owned(),
            );
        }
    }

    fn check_skips(&mut self) {
        let Some(reason) = reason_for_skips(self.survey) else { return };

        let (kind, remedy) = match self.survey.keeps_content {
            true => (Kind::Uncompared, "compare the records first, as `connect-node cutover` does"),
            false => (
                Kind::Unverified,
                "its transformations or converters prevent a comparison, so check its log and its dead letters, and \
                 pass --allow-skipped-records",
            ),
        };
        self.findings.add(Subject::Flow, kind, format!("{reason}; {remedy}"));
    }

    fn check_omissions(&mut self) {
        let omissions = &self.survey.omissions;
        let source = &self.policy.source_alias;

        for topic in &omissions.circular_topics {
            let message = format!(
                "{topic} is not copied, because other flows would copy it back; select it in only one direction"
            );
            self.findings.add(Subject::Topic(topic), Kind::Selection, message);
        }

        for (name, activity) in &omissions.groups_without_offsets {
            let remedy = "or add it to groups.exclude if it reads other topics";

            if *activity == GroupActivity::Active {
                let message = format!(
                    "group {name} is still active in cluster {source}: it has members, but no offsets yet; stop its \
                     consumers, {remedy}"
                );
                self.findings.add(Subject::Group(name), Kind::Active, message);
            } else if !self.request.stopped_groups.contains(name) {
                let message = format!(
                    "group {name} in cluster {source} has no offsets that can be moved, and may be a share group; let \
                     it finish its records and pass --assume-stopped for it, {remedy}"
                );
                self.findings.add(Subject::Group(name), Kind::Unverified, message);
            }
        }

        if !omissions.other_groups.is_empty() {
            let groups = checklist(&omissions.other_groups);
            self.warn(format!("these groups also have offsets in the topics, but are not selected: {groups}"));
        }
    }

    fn check_writes(&mut self) {
        let activity = &self.survey.activity;
        let source = &self.policy.source_alias;

        for id in activity.written.union(&activity.open_transactions) {
            let message = match activity.written.contains(id) {
                true => format!(
                    "producers still write to {id} in cluster {source}; stop them, or move only the consumers with \
                     --allow-writes"
                ),
                false => format!("{id} has an open transaction in cluster {source}; wait until it ends, or abort it"),
            };
            self.findings.add(Subject::Topic(&id.topic), Kind::Writing, message);
        }
    }

    fn warn(&mut self, message: String) {
        self.findings.warnings.push(message);
    }

    /// Reports that the target keeps less than the source, as a problem unless the user has accepted that.
    fn report_less_history(&mut self, topic: &'a str, kind: Kind, message: String, remedy: &str) {
        match self.request.accept_less_history {
            true => self.warn(message),
            false => {
                let message = format!("{message}; {remedy}, or pass --accept-less-history");
                self.findings.add(Subject::Topic(topic), kind, message);
            }
        }
    }

    fn topic(&mut self, topic: &'a str, partitions: &[PartitionFacts]) -> TopicMigration {
        let subject = Subject::Topic(topic);
        let remote_topic = self.policy.remote_topic(topic);
        let (source, target) = (&self.policy.source_alias, &self.policy.target_alias);

        let mut uncopied = Some(0);
        let mut lost = Vec::new();
        let mut foreign = Vec::new();
        let mut holes = Vec::new();
        let mut rules = None;
        for (number, facts) in (0..).zip(partitions) {
            let id = TopicPartition::new(topic, number);
            match facts {
                PartitionFacts::NoRemotePartition => {
                    let message = format!(
                        "{id} has no remote partition in cluster {target} yet; check the health of the source connector"
                    );
                    self.findings.add(subject, Kind::Undiscovered, message);
                    uncopied = None;
                }
                PartitionFacts::Unknown(reason) => {
                    self.findings.add(subject, kind_of(reason), format!("cannot find the copy of {id}: {reason}"));
                    uncopied = None;
                }
                PartitionFacts::Copied(replica, history) => {
                    self.check_progress(subject, &id, replica, *history);
                    uncopied = uncopied.map(|sum| sum + replica.progress.uncopied);
                    rules = Some(&replica.rules);
                    holes.extend(replica.progress.lost_before.map(|end| format!("{id} before source offset {end}")));
                    foreign.extend(replica.progress.foreign.map(|offset| format!("{offset} of partition {number}")));
                    if let History::LostFrom(offset) = history {
                        lost.push(format!("{id} from offset {offset}"));
                    }
                }
            }
        }

        if !holes.is_empty() {
            let message =
                format!("cluster {target} has lost copies of {}, as after an unclean leader election", list(&holes));
            self.report_less_history(topic, Kind::Lost, message, "copy the topic again");
        }
        if !lost.is_empty() {
            let message = format!(
                "the oldest records in cluster {source} were deleted from {remote_topic} or never copied to it: {}",
                list(&lost)
            );
            let remedy = match rules.is_some_and(|rules| rules.has_size_limit) {
                true => "raise retention.bytes or set the producer's compression.type, and copy the topic again",
                false => "copy the topic again",
            };
            self.report_less_history(topic, Kind::Lost, message, remedy);
        }
        if let Some(shortfall) = rules.and_then(|rules| rules.shortfall.as_ref()) {
            let message = format!("{remote_topic} in cluster {target} keeps less than {topic}: {shortfall}");
            self.report_less_history(topic, Kind::Retention, message, "change the remote topic's settings");
        }
        if !foreign.is_empty() {
            self.warn(format!("another producer has written to {remote_topic}, at offset {}", list(&foreign)));
        }

        let kinds = self.findings.kinds(subject);
        let state = match uncopied {
            _ if !lost.is_empty() || !holes.is_empty() => "incomplete",
            _ if kinds.contains(&Kind::Suspended) => "suspended",
            _ if kinds.contains(&Kind::Unavailable) || kinds.contains(&Kind::Untranslatable) => "unknown",
            Some(0) if kinds.contains(&Kind::Searching) => "unknown",
            Some(0) => "complete",
            _ => "copying",
        };
        let partitions = partitions.len() as i32;
        TopicMigration {
            topic: topic.to_owned(),
            remote_topic,
            partitions,
            state: state.to_owned(),
            uncopied,
            mirror_state: None,
        }
    }

    fn check_progress(&mut self, subject: Subject<'a>, id: &TopicPartition, replica: &Replica, history: History) {
        let log = &replica.progress.source;
        let uncopied = replica.progress.uncopied;

        if uncopied > 0 && replica.progress.is_suspended {
            let message = format!(
                "{id} is suspended, so its last {uncopied} offsets are not copied; the health of the source connector \
                 has the cause and the remedy, such as behavior.on.data.loss=warn if records expired before their copy"
            );
            self.findings.add(subject, Kind::Suspended, message);
        } else if uncopied > 0 && !self.survey.activity.followed.contains(id) {
            let kind = if replica.copied_to() <= log.start { Kind::Undiscovered } else { Kind::Copying };
            let message = format!(
                "the last {uncopied} offsets of {id} are not copied yet; if that does not change, check the health of \
                 the source connector"
            );
            self.findings.add(subject, kind, message);
        }

        if history == History::Unchecked {
            let message = format!("the search for the oldest copy of {id} has not finished; try again, or use --wait");
            self.findings.add(subject, Kind::Searching, message);
        }
    }
}

fn kind_of(reason: &Unknown) -> Kind {
    if matches!(reason, Unknown::Unavailable(_)) { Kind::Unavailable } else { Kind::Untranslatable }
}
