//! Checks what the source connector needs: its topics, their remote topics and the offset syncs topic.

use connect_api::Result;
use connect_config::ClientKind;
use futures_util::FutureExt;

use super::{CHECKED_ITEMS_MAX, Checks, Permission, send_all};
use crate::background::summarize;
use crate::clients::{BOOTSTRAP_SERVERS, Cluster};
use crate::creation::WantedTopic;
use crate::link::Link;
use crate::source::{Replication, Topics, offset_syncs_topic};

const TOPICS: &str = "topics";
const REMOTE_TOPICS: &str = "remote topics";

pub(super) async fn check(checks: &Checks<'_>) -> Result<()> {
    let replication = Replication::new(checks.settings)?;

    if let Some(source) = checks.link(Cluster::Source, ClientKind::Admin) {
        let topics = matching_topics(checks, &replication, source).await;

        if let Some(consumer) = checks.link(Cluster::Source, ClientKind::Consumer) {
            let names: Vec<String> = topics.keys().take(CHECKED_ITEMS_MAX).cloned().collect();
            checks.check_permission(consumer, &names, Permission::Read).await;
        }

        if let Some(target) = checks.link(Cluster::Target, ClientKind::Admin) {
            check_remote_topics(checks, &replication, &topics, source, target).await;
        }
    }

    if let Some(topic) = offset_syncs_topic(checks.settings)? {
        let (cluster, name) = checks.settings.offset_syncs_topic();
        checks.check_internal_topic(cluster, &topic).await;

        if let Some(producer) = checks.link(cluster, ClientKind::Producer) {
            checks.check_permission(producer, &[name], Permission::Write).await;
        }
    }

    Ok(())
}

async fn matching_topics(checks: &Checks<'_>, replication: &Replication, source: &Link) -> Topics {
    let Some(mut topics) = checks.require(TOPICS, source, source.admin.list_topics()).await else {
        return Topics::new();
    };
    topics.retain(|topic, _| replication.copies(topic));

    let names: Vec<String> = topics.keys().filter(|topic| !replication.policy.is_heartbeats(topic)).cloned().collect();
    match summarize(&names) {
        Some(names) => checks.test.passed(TOPICS, format!("topic {names} would be copied")),
        None => {
            let remedy = "check topics and topics.exclude, and that the login has Describe on the topics";
            checks.test.warning(TOPICS, "topics", format!("no topic in {} matches", source.name), remedy);
        }
    }

    topics
}

async fn check_remote_topics(
    checks: &Checks<'_>,
    replication: &Replication,
    topics: &Topics,
    source: &Link,
    target: &Link,
) {
    let Some(existing) = checks.require(REMOTE_TOPICS, target, target.admin.list_topics()).await else { return };

    // A failed request would only repeat what the other checks report.
    let mut loops = replication.own_copies(topics, &existing).await.unwrap_or_default();
    loops.retain(|topic| replication.policy.remote_topic(topic) == *topic);
    if let Some(loops) = summarize(&loops) {
        let (setting, remedy) = (target.client.full_name(BOOTSTRAP_SERVERS), "use two different clusters");
        checks.test.failed(REMOTE_TOPICS, &setting, format!("topic {loops} would be copied into itself"), remedy);
    }

    let is_new = |topic: &&String| !existing.contains_key(&replication.policy.remote_topic(topic));
    let names: Vec<String> = topics.keys().filter(is_new).take(CHECKED_ITEMS_MAX).cloned().collect();
    if names.is_empty() {
        return;
    }

    let request = source.admin.topic_settings(&names);
    let Some(described) = checks.require(TOPICS, source, request).await else { return };

    let request = replication.replication_factors(&names);
    let Some(factors) = checks.require(TOPICS, source, request).await else { return };

    let (mut remote_topics, mut errors) = (Vec::new(), Vec::new());
    for (topic, settings) in described {
        let partitions = topics.get(&topic).copied().unwrap_or(1);
        let remote_settings = settings.unwrap_or_else(|error| {
            errors.push(error);
            Default::default()
        });
        remote_topics.push(replication.new_remote_topic(&topic, partitions, factors[&topic], &remote_settings));
    }
    checks.report_errors(TOPICS, source, &errors, "grant the login DescribeConfigs on the topics");

    check_creation(checks, replication, &remote_topics, target).await;
}

async fn check_creation(checks: &Checks<'_>, replication: &Replication, topics: &[WantedTopic], target: &Link) {
    let is_dry_run = true;
    let requests = topics.iter().map(|topic| topic.clone().create(&*replication.target, is_dry_run).boxed()).collect();

    let (mut errors, mut doubts) = (Vec::new(), Vec::new());
    for (wanted, result) in topics.iter().zip(send_all(requests).await) {
        let Err(error) = result else { continue };

        match replication.is_creation_optional(wanted.topic.name.clone(), &error).await {
            true => doubts.push(error.to_string()),
            false => errors.push(error),
        }
    }

    if errors.is_empty() && doubts.is_empty() {
        return checks.test.passed(REMOTE_TOPICS, format!("the remote topics can be created in {}", target.name));
    }

    if let Some(doubts) = summarize(&doubts) {
        let remedy = "make sure that the topics exist, or grant the login Create on them";
        let setting = target.client.full_name(super::LOGIN);
        checks.test.warning(REMOTE_TOPICS, &setting, format!("{}: {doubts}", target.name), remedy);
    }

    checks.report_creation_errors(REMOTE_TOPICS, target, errors, "replication.factor");
}
