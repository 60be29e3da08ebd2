//! Checks the brokers and the internal topics. Every request here only describes or validates: none creates a topic,
//! looks up a coordinator or uses a transactional id.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_backend::{BackendError, NewTopic, TopicAdmin, TopicDescription};
use connect_config::WorkerConfig;
use connect_rest_model::{Check, CheckOutcome};
use connect_storage::topics::{self, COMPACTION_LAG_MS, InternalTopic, TopicError, TopicPurpose};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};

use crate::runtime::connector_offsets::internal_topic_spec;

pub const BROKERS: &str = "brokers";
pub const TRANSACTIONS: &str = "transactions";
pub const INTERNAL_TOPICS: &str = "internal topics";
pub const HISTORY: &str = "history";

const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";

/// The lowest transaction timeout that a worker asks for.
const TRANSACTION_TIMEOUT_MS_MIN: usize = 1000;

const NO_ANSWER_REMEDY: &str = "Check that the brokers are running and not overloaded, and try again";

/// What a missing internal topic means.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MissingTopic {
    /// The first worker will create it.
    Expected,
    /// Workers are supposed to be using it.
    Wrong,
}

/// Runs the checks of one subject, and reports a failure if they take too long.
pub async fn within(limit: Duration, name: &str, checks: BoxFuture<'_, Vec<Check>>) -> Vec<Check> {
    tokio::time::timeout(limit, checks).await.unwrap_or_else(|_| {
        let message = format!("the brokers did not respond to the check of the {name} within {} s", limit.as_secs());
        vec![Check::failure(name, message, NO_ANSWER_REMEDY)]
    })
}

/// Describes why a client could not connect. `settings` names the settings of that client.
pub fn connection_failure(name: &str, brokers: &str, error: &BackendError, settings: &str) -> Check {
    let error = error.to_string();
    // The request itself only times out. The client's last connection error follows in parentheses.
    let cause = error.split_once("Timed out (").and_then(|(_, rest)| rest.strip_suffix(')')).unwrap_or(&error);
    // That error starts with the broker's address, whose scheme says nothing about the cause.
    let text = cause.split_once("://").map_or(cause, |(_, rest)| rest).to_lowercase();
    let remedy = if ["sasl", "authenticat", "token", "kerberos"].iter().any(|word| text.contains(word)) {
        format!("Check the credentials in {settings}sasl.*, and that the brokers offer this mechanism")
    } else if ["ssl", "certificate"].iter().any(|word| text.contains(word)) {
        format!("Check {settings}security.protocol and {settings}ssl.*")
    } else {
        format!("Check {settings}bootstrap.servers, and that the brokers are running and reachable from this machine")
    };
    Check::failure(name, format!("cannot connect to {brokers}: {cause}"), remedy)
}

/// Reports that workers have to do without transactions, which only exactly-once sources cannot.
pub fn no_transactions(config: &WorkerConfig, cause: &str, remedy: &str) -> Check {
    let (outcome, effect) = match config.has_exactly_once_sources() {
        true => (CheckOutcome::Failure, "exactly-once sources cannot run"),
        false => (CheckOutcome::Warning, "the config topic is written with weaker guarantees"),
    };
    Check::new(TRANSACTIONS, outcome, format!("{effect}, because {cause}"), remedy)
}

/// Predicts from the brokers' settings whether transactions will work. Trying one would fence the worker that holds the
/// transactional id, and make the brokers create their transaction state topic.
pub async fn predict_transactions(admin: &dyn TopicAdmin, config: &WorkerConfig) -> Vec<Check> {
    let brokers = match admin.describe_brokers().await {
        Ok(brokers) => brokers,
        Err(error) => return vec![Check::failure(TRANSACTIONS, error, NO_ANSWER_REMEDY)],
    };
    let acl = format!("Write and Describe on TransactionalId connect-cluster-{}", config.group_id);
    let Some((count, settings)) = brokers.and_then(|brokers| Some((brokers.count, brokers.settings?))) else {
        let message = "support for transactions is unknown, because the brokers do not reveal their settings";
        let remedy = format!("Make sure that the worker has {acl}, and run doctor again once it has started");
        return vec![Check::skipped(TRANSACTIONS, message, remedy)];
    };
    let number = |name: &str| settings.get(name).and_then(|text| text.trim().parse::<usize>().ok());
    let mut findings = Vec::new();
    if let Some(replicas) = number("transaction.state.log.replication.factor").filter(|replicas| *replicas > count)
        && !admin.find_topics(&[TRANSACTION_STATE_TOPIC.to_owned()]).await.is_ok_and(|found| !found.is_empty())
    {
        let cause = format!("transaction.state.log.replication.factor is {replicas} with only {count} of the brokers");
        let remedy = format!("Set it and transaction.state.log.min.isr to at most {count} on the brokers");
        findings.push(no_transactions(config, &cause, &remedy));
    }
    if number("transaction.max.timeout.ms").is_some_and(|timeout| timeout < TRANSACTION_TIMEOUT_MS_MIN) {
        let cause = format!("transaction.max.timeout.ms is below {TRANSACTION_TIMEOUT_MS_MIN}");
        findings.push(no_transactions(config, &cause, "Raise it on the brokers"));
    }
    if settings.get("authorizer.class.name").is_some_and(|class| !class.trim().is_empty()) {
        let message = "the right to use transactions cannot be tested without interrupting running workers";
        findings.push(Check::skipped(TRANSACTIONS, message, format!("Make sure that the worker has {acl}")));
    }
    Check::or_ok(TRANSACTIONS, findings)
}

/// Checks the settings of the three internal topics, and the worker's rights on them.
pub async fn internal_topics(admin: &dyn TopicAdmin, config: &WorkerConfig, missing: MissingTopic) -> Vec<Check> {
    let topics = [
        (TopicPurpose::Config, &config.config_storage),
        (TopicPurpose::Offset, &config.offset_storage),
        (TopicPurpose::Status, &config.status_storage),
    ];
    let topics = topics.map(|(purpose, topic)| internal_topic_spec(purpose, &topic.name, config));
    let findings = join_all(topics.iter().map(|topic| internal_topic(admin, topic, missing).boxed())).await;
    Check::or_ok(INTERNAL_TOPICS, findings.into_iter().flatten())
}

async fn internal_topic(admin: &dyn TopicAdmin, topic: &InternalTopic, missing: MissingTopic) -> Vec<Check> {
    let (name, setting) = (&topic.name, topic.purpose.setting());
    let failure = |(message, remedy): Problem| Check::failure(INTERNAL_TOPICS, message, remedy);
    let found = match admin.describe_topic(name).await {
        Ok(Some(found)) => found,
        Ok(None) if missing == MissingTopic::Wrong => {
            let remedy = format!("Set {setting} and bootstrap.servers to the values that the cluster's workers use");
            return vec![failure((format!("topic {name} does not exist"), remedy))];
        }
        Ok(None) if !topic.may_create => return vec![failure(topic_problem(&topics::creation_disabled(topic)))],
        Ok(None) => {
            let replication_setting = setting.replace(".topic", ".replication.factor");
            let problem = creation_problem(admin, &topics::new_topic(topic), &replication_setting).await;
            return problem.map(failure).into_iter().collect();
        }
        Err(error) => return vec![failure(request_problem(name, &error))],
    };
    let mut findings = Vec::new();
    if let Err(error) = topics::check(topic, found.clone()) {
        findings.push(failure(topic_problem(&error)));
    }
    let (problem, may_alter) = rights(admin, name).await;
    findings.extend(problem.map(failure));
    findings.extend(risky_settings(topic, &found, may_alter));
    findings
}

fn risky_settings(topic: &InternalTopic, found: &TopicDescription, may_alter: bool) -> Vec<Check> {
    let name = &topic.name;
    if found.settings.is_none() {
        let remedy = "Grant DescribeConfigs on it, or make sure that its cleanup.policy is compact";
        return vec![Check::skipped(INTERNAL_TOPICS, format!("the settings of topic {name} cannot be read"), remedy)];
    }
    let mut findings = Vec::new();
    if found.setting("unclean.leader.election.enable") == Some("true") {
        let message = format!("topic {name} can lose records, so that a task runs twice or from an old offset");
        findings.push(Check::warning(INTERNAL_TOPICS, message, "Set unclean.leader.election.enable=false on it"));
    }
    let lag = found.setting("min.compaction.lag.ms").and_then(|lag| lag.parse::<u64>().ok());
    if topic.purpose != TopicPurpose::Offset && !may_alter && lag.is_some_and(|lag| lag < COMPACTION_LAG_MS) {
        let message =
            format!("compaction may remove recent records of topic {name}, and the worker may not change that");
        let remedy = format!("Set min.compaction.lag.ms={COMPACTION_LAG_MS} on it, or grant AlterConfigs on it");
        findings.push(Check::warning(INTERNAL_TOPICS, message, remedy));
    }
    findings
}

/// Checks that the history topic can be read and written, or else created.
pub async fn history(admin: &dyn TopicAdmin, config: &WorkerConfig) -> Vec<Check> {
    if !config.history.is_enabled {
        return Vec::new();
    }
    let name = &config.history.topic;
    let problem = match admin.describe_topic(name).await {
        Ok(Some(_)) => rights(admin, name).await.0,
        Ok(None) if !config.may_create_internal_topics => {
            let message =
                format!("topic {name} does not exist, and internal.topics.automatic.creation.enable is false");
            Some((message, "Create it with one partition and a long retention.ms, or set history.enable=false".into()))
        }
        Ok(None) => {
            // The worker falls back on the brokers' default if there are too few for the config topic's replicas.
            let topic = NewTopic { name: name.clone(), partitions: 1, replication_factor: -1, config: BTreeMap::new() };
            creation_problem(admin, &topic, "default.replication.factor on the brokers").await
        }
        Err(error) => Some(request_problem(name, &error)),
    };
    Check::or_ok(HISTORY, problem.map(|(message, remedy)| no_history(config, &message, &remedy)))
}

/// Reports that the history cannot be kept, which stops changes only under `history.required`.
pub fn no_history(config: &WorkerConfig, cause: &str, remedy: &str) -> Check {
    let (outcome, effect) = match config.history.is_required {
        true => (CheckOutcome::Failure, "changes are rejected, because history.required is set and"),
        false => (CheckOutcome::Warning, "changes are not recorded in the history, because"),
    };
    Check::new(HISTORY, outcome, format!("{effect} {cause}"), remedy)
}

/// A message and its remedy.
type Problem = (String, String);

/// Returns which of Read and Write the worker lacks on a topic, and whether it may change the topic's settings.
async fn rights(admin: &dyn TopicAdmin, topic: &str) -> (Option<Problem>, bool) {
    let rights = match admin.topic_rights(topic).await {
        Ok(Some(rights)) => rights,
        Ok(None) => return (None, true),
        Err(error) => return (Some(request_problem(topic, &error)), true),
    };
    let lacking = match (rights.read, rights.write) {
        (true, true) => return (None, rights.alter_configs),
        (true, false) => "Write",
        (false, true) => "Read",
        (false, false) => "Read and Write",
    };
    let message = format!("the worker's principal lacks {lacking} on topic {topic}");
    (Some((message, format!("Grant {lacking} on it with kafka-acls.sh"))), rights.alter_configs)
}

async fn creation_problem(admin: &dyn TopicAdmin, topic: &NewTopic, replication_setting: &str) -> Option<Problem> {
    let error = admin.dry_run_create_topic(topic).await.err()?;
    let remedy = match error {
        BackendError::TooFewBrokers(_) => format!("Lower {replication_setting}, or start more brokers"),
        BackendError::Rejected(_) => {
            "Grant Create on it, correct the rejected setting, or create the topic yourself".into()
        }
        _ => NO_ANSWER_REMEDY.into(),
    };
    Some((format!("topic {} does not exist and cannot be created: {error}", topic.name), remedy))
}

fn topic_problem(error: &TopicError) -> Problem {
    let text = error.to_string();
    let (message, remedy) = text.split_once("; ").unwrap_or((&text, "use a different topic"));

    (message.to_owned(), remedy.to_owned())
}

fn request_problem(topic: &str, error: &BackendError) -> Problem {
    let remedy = match error {
        BackendError::Rejected(_) => format!("Grant the worker's principal Read and Write on topic {topic}"),
        _ => NO_ANSWER_REMEDY.into(),
    };
    (format!("topic {topic} cannot be used: {error}"), remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_depends_on_the_cause_and_not_on_the_protocol() {
        for (cause, remedy) in [
            ("Connect to ipv4#10.0.0.1:9 failed: Connection refused", "Check consumer.bootstrap.servers"),
            ("SASL authentication error: Invalid username or password", "Check the credentials in consumer.sasl."),
            ("SSL handshake failed: certificate verify failed", "Check consumer.security.protocol"),
        ] {
            let error = BackendError::Retriable(format!("Local: Timed out (sasl_ssl://b:9/bootstrap: {cause})"));
            let check = connection_failure(BROKERS, "b:9", &error, "consumer.");
            assert!(check.remedy.starts_with(remedy) && check.message.ends_with(cause), "{check:?}");
        }
    }
}
