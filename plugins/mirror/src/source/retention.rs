//! Finds the settings because of which remote topics keep less than their source topics, and reports those that remain.

use std::time::Duration;

use connect_api::{Condition, HealthReporter, Result};
use connect_backend::TopicSettings;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, timeout};

use super::sync::{TOPICS_PER_ROUND, describe_pairs};
use super::topics::Replication;
use crate::background::{Job, summarize};
use crate::settings::Settings;

/// The settings without which a remote topic could lose records.
pub const SETTINGS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

const CONDITION: &str = "retention";
const ACCEPTED_CONDITION: &str = "retention-accepted";
const UNCHECKED_CONDITION: &str = "retention-unchecked";
const UNCHECKED_MESSAGE: &str = "the retention of some remote topics cannot be compared with their source topics; \
    check that they exist, and that the logins of both clusters have the ACL DescribeConfigs on the topics";

/// How long checks may be incomplete before the health says so.
const UNCHECKED_GRACE: Duration = Duration::from_secs(60);

/// The longest time between two checks, normally and while there is a warning.
const INTERVAL: Duration = Duration::from_secs(600);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The delay if the first check of new partitions warns or is incomplete. It doubles from there.
const FIRST_RECHECK_DELAY: Duration = Duration::from_secs(1);

/// Describes the first setting because of which a remote topic deletes records that its source keeps.
pub fn shortfall(source: &TopicSettings, remote: &TopicSettings) -> Option<String> {
    shorter_setting(source, remote).map(|name| difference(name, source, remote))
}

/// Returns the settings whose values a remote topic must take from its source, to keep at least as much.
pub fn shorter_settings(source: &TopicSettings, mut remote: TopicSettings) -> Vec<&'static str> {
    let mut names = Vec::new();

    // Another cleanup policy can make a limit take effect.
    while let Some(name) = shorter_setting(source, &remote).filter(|name| !names.contains(name)) {
        let Some(setting) = source.get(name) else { break };

        remote.insert(name.to_owned(), setting.clone());
        names.push(name);
    }
    names
}

fn shorter_setting(source: &TopicSettings, remote: &TopicSettings) -> Option<&'static str> {
    let has_policy = |settings, policy| value(settings, "cleanup.policy").unwrap_or("delete").contains(policy);
    let limit = |settings, name| {
        let limit = value(settings, name).and_then(|text| text.parse::<u64>().ok());
        limit.filter(|_| has_policy(settings, "delete")).unwrap_or(u64::MAX)
    };

    let shorter =
        ["retention.ms", "retention.bytes"].into_iter().find(|name| limit(remote, name) < limit(source, name));
    match shorter {
        Some(name) if has_policy(source, "delete") => Some(name),
        Some(_) => Some("cleanup.policy"),
        None => (has_policy(remote, "compact") && !has_policy(source, "compact")).then_some("cleanup.policy"),
    }
}

fn difference(name: &str, source: &TopicSettings, remote: &TopicSettings) -> String {
    let [remote, source] = [remote, source].map(|settings| value(settings, name).unwrap_or("unknown"));
    format!("{name} is {remote} instead of {source}")
}

fn value<'a>(settings: &'a TopicSettings, name: &str) -> Option<&'a str> {
    settings.get(name).map(|setting| setting.value.trim())
}

/// Starts checking the remote topics, at an interval and whenever the connector's partitions change.
pub fn watch(
    settings: &Settings,
    mut partitions: Receiver<Option<Vec<String>>>,
    health: HealthReporter,
) -> Result<Job> {
    let replication = Replication::new(settings)?;
    let interval = settings.interval("refresh.topics").map_or(INTERVAL, |refresh| refresh.min(INTERVAL));

    Ok(Job::spawn(async move {
        let mut delay = interval;
        let mut incomplete_since = None;

        loop {
            match timeout(delay, partitions.changed()).await {
                Ok(Ok(())) => delay = Duration::ZERO,
                // The discovery ends after its first round if topics are not refreshed.
                Ok(Err(_)) => tokio::time::sleep(delay).await,
                Err(_) => {}
            }

            let topics = topic_names(partitions.borrow().as_deref().unwrap_or_default());
            let outcome = check(&replication, &topics, &health).await;

            let is_incomplete = matches!(outcome, Outcome::Incomplete);
            incomplete_since = is_incomplete.then(|| incomplete_since.unwrap_or_else(Instant::now));

            if incomplete_since.is_some_and(|since| since.elapsed() >= UNCHECKED_GRACE) {
                health.set(UNCHECKED_CONDITION, Condition::info(UNCHECKED_MESSAGE));
            } else {
                health.clear(UNCHECKED_CONDITION);
            }

            let backoff = match delay {
                Duration::ZERO => FIRST_RECHECK_DELAY.min(interval),
                _ => connect_backoff::exponential(delay, 1, interval),
            };
            delay = match outcome {
                Outcome::Fine => interval,
                Outcome::Shortfall => backoff.min(WARNING_INTERVAL),
                Outcome::Incomplete => backoff,
            };
        }
    }))
}

/// Returns the topics of partitions such as `orders-0`, which are sorted by topic.
fn topic_names(partitions: &[String]) -> Vec<String> {
    let mut topics: Vec<&str> = partitions.iter().filter_map(|name| Some(name.rsplit_once('-')?.0)).collect();
    topics.dedup();

    topics.into_iter().map(str::to_owned).collect()
}

enum Outcome {
    Fine,
    Shortfall,
    /// Some topics could not be compared. A new remote topic takes a moment to reach all brokers.
    Incomplete,
}

/// Compares these source topics with their remote topics, and updates the condition.
async fn check(replication: &Replication, topics: &[String], health: &HealthReporter) -> Outcome {
    let mut compared_count = 0;
    let mut shortfalls = Vec::new();
    let mut accepted = Vec::new();

    for topics in topics.chunks(TOPICS_PER_ROUND) {
        let Ok(pairs) = describe_pairs(replication, topics).await else { return Outcome::Incomplete };

        for (topic, described) in pairs {
            let Ok((source, remote)) = described else { continue };
            compared_count += 1;

            let Some(name) = shorter_setting(&source, &remote) else { continue };
            let is_accepted = replication.settings_filter.leaves_to_target(name, &source);
            let found =
                format!("remote topic {topic} keeps less than its source: {}", difference(name, &source, &remote));
            if is_accepted { accepted.push(found) } else { shortfalls.push(found) }
        }
    }

    match summarize(&accepted) {
        Some(summary) => health.set(ACCEPTED_CONDITION, Condition::info(summary)),
        None => health.clear(ACCEPTED_CONDITION),
    }

    let Some(summary) = summarize(&shortfalls) else {
        health.clear(CONDITION);
        return if compared_count == topics.len() { Outcome::Fine } else { Outcome::Incomplete };
    };

    let message = format!(
        "{summary}; change it on the remote topic, or let the connector do that with sync.topic.configs.enabled and \
         the ACL AlterConfigs, or accept it by adding the setting to config.properties.exclude"
    );
    health.set(CONDITION, Condition::warning(message).with_setting("config.properties.exclude"));
    Outcome::Shortfall
}

#[cfg(test)]
mod tests {
    use connect_api::Severity;
    use connect_backend::{SettingSource, TopicSetting};

    use super::*;
    use crate::definition::SOURCE;
    use crate::testing::{TestCluster, conditions, config};

    /// Parses the values of `cleanup.policy`, `retention.ms` and `retention.bytes`.
    fn topic(values: &str) -> TopicSettings {
        let setting = |value: &str| TopicSetting { value: value.into(), source: SettingSource::Default };
        let names = ["cleanup.policy", "retention.ms", "retention.bytes"].map(str::to_owned);

        names.into_iter().zip(values.split(' ').map(setting)).collect()
    }

    #[test]
    fn only_settings_that_delete_more_are_a_shortfall() {
        for (source, remote, expected) in [
            ("delete -1 -1", "delete 7 -1", Some("retention.ms is 7 instead of -1")),
            ("delete 9 -1", "delete 7 -1", Some("retention.ms is 7 instead of 9")),
            ("delete 7 -1", "delete 7 100", Some("retention.bytes is 100 instead of -1")),
            ("compact 7 -1", "compact,delete 7 -1", Some("cleanup.policy is compact,delete instead of compact")),
            ("delete 7 -1", "compact 7 -1", Some("cleanup.policy is compact instead of delete")),
            ("delete 7 100", "delete -1 100", None),
            ("compact -1 -1", "compact 7 100", None),
        ] {
            assert_eq!(shortfall(&topic(source), &topic(remote)).as_deref(), expected, "{source} to {remote}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn remote_topic_that_appears_late_is_checked_soon() {
        let source = TestCluster::new();
        let target = TestCluster::new();
        source.create("t-1", 2).await;

        let settings = Settings::parse(&SOURCE, config(&source, &target, [])).unwrap();
        let health = HealthReporter::default();
        let (sender, partitions) = tokio::sync::watch::channel(None);
        let _job = watch(&settings, partitions, health.clone()).unwrap();
        sender.send_replace(Some(vec!["t-1-0".into(), "t-1-1".into()]));
        tokio::time::sleep(Duration::from_millis(100)).await;

        target.create("a.t-1", 2).await;
        target.backend.admin().set_topic_setting("a.t-1", "retention.bytes", "100").await.unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        let found = conditions(&health);
        assert!(matches!(&found[..], [only] if only.starts_with("remote topic a.t-1 keeps less")), "{found:?}");

        target.backend.admin().set_topic_setting("a.t-1", "retention.bytes", "-1").await.unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(conditions(&health), [""; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn shorter_retention_that_the_user_asked_for_is_only_a_note() {
        let (source, target) = (TestCluster::new(), TestCluster::new());
        source.create("t", 1).await;
        target.create("a.t", 1).await;
        target.backend.admin().set_topic_setting("a.t", "retention.ms", "100").await.unwrap();

        for (setting, expected) in [
            (("use.defaults.from", "target"), Severity::Info),
            (("config.properties.exclude", "retention.ms"), Severity::Info),
            (("sync.topic.configs.enabled", "false"), Severity::Warning),
        ] {
            let settings = Settings::parse(&SOURCE, config(&source, &target, [setting])).unwrap();
            let health = HealthReporter::default();
            check(&Replication::new(&settings).unwrap(), &["t".to_owned()], &health).await;

            assert_eq!(health.report().conditions[0].0.severity, expected, "{setting:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn health_says_if_topics_cannot_be_compared() {
        let source = TestCluster::new();
        let target = TestCluster::new();
        source.create("t", 1).await;

        let settings = Settings::parse(&SOURCE, config(&source, &target, [])).unwrap();
        let health = HealthReporter::default();
        let (sender, partitions) = tokio::sync::watch::channel(None);
        let _job = watch(&settings, partitions, health.clone()).unwrap();
        sender.send_replace(Some(vec!["t-0".into()]));

        tokio::time::sleep(UNCHECKED_GRACE / 2).await;
        assert_eq!(conditions(&health), [""; 0]);

        tokio::time::sleep(UNCHECKED_GRACE * 2).await;
        assert_eq!(conditions(&health), [UNCHECKED_MESSAGE]);

        target.create("a.t", 1).await;
        tokio::time::sleep(INTERVAL).await;
        assert_eq!(conditions(&health), [""; 0]);
    }
}
