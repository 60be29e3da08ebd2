//! Copies the settings of the source topics to their remote topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use connect_api::{ConnectError, Result};
use connect_backend::{BackendError, SettingSource, TopicSetting, TopicSettings};

use super::acls::sync_acls;
use super::retention;
use super::topics::Replication;
use crate::background::{Job, summarize};
use crate::clients::in_cluster;
use crate::filter::Patterns;
use crate::settings::{Settings, patterns};

/// How many topics have their settings compared at a time.
pub(super) const TOPICS_PER_ROUND: usize = 200;

/// The limits on a record's timestamp, each with its default in Kafka 4. A stricter limit is not copied, because it
/// could reject records that the source topic accepted earlier.
const TIMESTAMP_LIMITS: [(&str, i64); 2] =
    [("message.timestamp.before.max.ms", i64::MAX), ("message.timestamp.after.max.ms", 3_600_000)];

/// The limit on the size of a batch.
const SIZE_LIMIT: &str = "max.message.bytes";

/// Starts the jobs that are enabled.
pub fn start_sync_jobs(settings: &Settings) -> Result<Vec<Job>> {
    let replication = Arc::new(Replication::new(settings)?);
    let for_settings = settings.interval("sync.topic.configs").map(|interval| {
        let replication = replication.clone();
        Job::repeat(interval, "cannot copy topic settings", move || sync_settings(replication.clone()))
    });
    let for_acls = settings
        .interval("sync.topic.acls")
        .map(|interval| Job::repeat(interval, "cannot copy topic ACLs", move || sync_acls(replication.clone())));
    Ok(for_settings.into_iter().chain(for_acls).collect())
}

/// Decides which settings a remote topic takes from its source topic.
pub struct SettingsFilter {
    excluded: Patterns,
    defaults: Defaults,
}

/// What a remote topic gets for a setting that its source topic inherits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Defaults {
    Source,
    Target,
    /// The target's default, but never a retention or a size limit below the source's.
    LargerLimits,
}

impl SettingsFilter {
    pub fn new(settings: &Settings) -> Result<Self> {
        Ok(SettingsFilter {
            excluded: patterns(&settings.parsed, "config.properties.exclude")?,
            defaults: match settings.parsed.opt_string("use.defaults.from") {
                Some("source") => Defaults::Source,
                Some(_) => Defaults::Target,
                None => Defaults::LargerLimits,
            },
        })
    }

    /// Returns whether the user has asked for the target's value of this setting.
    pub fn leaves_to_target(&self, name: &str, source: &TopicSettings) -> bool {
        let is_inherited = source.get(name).is_some_and(is_inherited);

        self.excluded.matches(name) || self.defaults == Defaults::Target && is_inherited
    }

    /// Returns the settings that follow the source topic, each with its value, or `None` for the target's default.
    fn wanted<'a>(&'a self, source: &'a TopicSettings) -> impl Iterator<Item = (&'a String, Option<&'a String>)> {
        source.iter().filter(|(name, _)| !self.excluded.matches(name)).filter_map(|(name, setting)| {
            let value = match (self.defaults, setting.source) {
                (Defaults::Source, _) | (_, SettingSource::Topic | SettingSource::DynamicBroker) => {
                    Some(&setting.value)
                }
                (Defaults::LargerLimits, _) if name == SIZE_LIMIT || retention::SETTINGS.contains(&name.as_str()) => {
                    return None;
                }
                (_, SettingSource::StaticBroker) => return None,
                (_, SettingSource::Default) => None,
            };

            // A user may have raised a timestamp limit on the remote topic, so it is not reset either.
            let is_timestamp_limit = TIMESTAMP_LIMITS.iter().any(|(limit, _)| limit == name);
            let is_skipped = is_timestamp_limit && value.is_none_or(|value| is_strict_timestamp_limit(name, value));
            (!is_skipped).then_some((name, value))
        })
    }

    pub fn for_new_topic(&self, source: &TopicSettings) -> BTreeMap<String, String> {
        self.wanted(source).filter_map(|(name, value)| Some((name.clone(), value?.clone()))).collect()
    }

    /// Returns the changes that bring a remote topic up to date.
    fn changes(&self, source: &TopicSettings, remote: &TopicSettings) -> BTreeMap<String, Option<String>> {
        let is_on_topic = |setting: &&TopicSetting| setting.source == SettingSource::Topic;
        let current = |name: &str| remote.get(name).filter(is_on_topic).map(|setting| &setting.value);
        // Brokers of another version may not know a setting, and would reject all changes because of it.
        let changed = self.wanted(source).filter(|(name, value)| remote.contains_key(*name) && current(name) != *value);
        let mut changes: BTreeMap<_, _> = changed.map(|(name, value)| (name.clone(), value.cloned())).collect();

        // Kafka's MirrorMaker may have copied a strict limit.
        for (name, TopicSetting { value, .. }) in source {
            if is_strict_timestamp_limit(name, value) && current(name) == Some(value) && !self.excluded.matches(name) {
                changes.insert(name.clone(), None);
            }
        }

        if self.defaults == Defaults::LargerLimits {
            let mut changed = remote.clone();
            changed.extend(source.clone().into_iter().filter(|(name, _)| changes.contains_key(name)));

            let size_limit = accepts_less(source, &changed).then_some(SIZE_LIMIT);
            let raised = retention::shorter_settings(source, changed).into_iter().chain(size_limit);
            let raised = raised.filter(|name| !self.excluded.matches(name));
            changes.extend(raised.map(|name| (name.to_owned(), Some(source[name].value.clone()))));
        }

        changes
    }
}

/// Returns whether a remote topic rejects batches of a size that its source accepts.
fn accepts_less(source: &TopicSettings, remote: &TopicSettings) -> bool {
    let limit = |settings: &TopicSettings| settings.get(SIZE_LIMIT)?.value.trim().parse::<u64>().ok();

    limit(remote).zip(limit(source)).is_some_and(|(remote, source)| remote < source)
}

fn is_inherited(setting: &TopicSetting) -> bool {
    matches!(setting.source, SettingSource::StaticBroker | SettingSource::Default)
}

fn is_strict_timestamp_limit(name: &str, value: &str) -> bool {
    let default = TIMESTAMP_LIMITS.iter().find(|(limit, _)| *limit == name);

    default.is_some_and(|(_, default)| value.trim().parse::<i64>().is_ok_and(|value| value < *default))
}

/// Removes the setting that a rejection names, so that the request can be repeated without it. Brokers of another
/// version may not know a setting, or allow a different range. Returns `false` if nothing can be left out.
pub fn leave_out_rejected<V>(topic: &str, settings: &mut BTreeMap<String, V>, error: &BackendError) -> bool {
    let BackendError::Rejected(reason) = error else { return false };

    let words = reason.split(|c: char| !c.is_alphanumeric() && !"._-".contains(c));
    let mut words = words.map(|word| word.trim_end_matches('.'));
    let Some(name) = words.find(|word| settings.contains_key(*word)) else { return false };
    if retention::SETTINGS.contains(&name) {
        return false;
    }

    tracing::warn!(topic, setting = name, reason, "the target cluster rejects a topic setting; leaving it out");
    settings.remove(name);
    true
}

/// Returns the source topics whose remote topics exist.
async fn copied_topics(replication: &Replication) -> Result<Vec<String>> {
    let (topics, existing) = replication.list_topics().await?;

    Ok(topics.into_keys().filter(|topic| existing.contains_key(&replication.policy.remote_topic(topic))).collect())
}

/// The settings of a source topic and of its remote topic.
type SettingsPair = (TopicSettings, TopicSettings);

/// Describes these source topics and their remote topics. Each result follows the name of the remote topic.
pub(super) async fn describe_pairs(
    replication: &Replication,
    topics: &[String],
) -> Result<Vec<(String, Result<SettingsPair>)>> {
    let Replication { source, target, policy, .. } = replication;
    let (in_source, in_target) = (in_cluster(&policy.source_alias), in_cluster(&policy.target_alias));

    let remote_topics: BTreeSet<String> = topics.iter().map(|topic| policy.remote_topic(topic)).collect();
    let mut remote_settings = target.topic_settings(&Vec::from_iter(remote_topics)).await.map_err(&in_target)?;

    let mut pairs = Vec::new();
    for (topic, settings) in source.topic_settings(topics).await.map_err(&in_source)? {
        let remote = policy.remote_topic(&topic);
        let Some(current) = remote_settings.remove(&remote) else { continue };

        let pair = settings.map_err(&in_source).and_then(|settings| Ok((settings, current.map_err(&in_target)?)));
        pairs.push((remote, pair));
    }

    Ok(pairs)
}

async fn sync_settings(replication: Arc<Replication>) -> Result<()> {
    sync_topics(&replication, &copied_topics(&replication).await?).await
}

/// Updates the remote topics of these source topics. The error is retriable if that of any topic is.
pub(super) async fn sync_topics(replication: &Replication, topics: &[String]) -> Result<()> {
    let mut errors = Vec::new();

    for topics in topics.chunks(TOPICS_PER_ROUND) {
        for (remote, described) in describe_pairs(replication, topics).await? {
            let updated = match described {
                Ok(pair) => update_settings(replication, &remote, &pair).await,
                Err(error) => Err(error),
            };
            errors.extend(updated.err());
        }
    }

    let problems: Vec<String> = errors.iter().map(ToString::to_string).collect();
    match summarize(&problems) {
        Some(problem) if errors.iter().any(ConnectError::is_retriable) => Err(ConnectError::retriable(problem)),
        Some(problem) => Err(ConnectError::fatal(problem)),
        None => Ok(()),
    }
}

async fn update_settings(replication: &Replication, topic: &str, (source, remote): &SettingsPair) -> Result<()> {
    let mut changes = replication.settings_filter.changes(source, remote);

    while !changes.is_empty() {
        let Err(error) = replication.target.change_topic_settings(topic, &changes).await else {
            tracing::info!(topic, ?changes, "updated the settings of a remote topic");
            break;
        };

        if !leave_out_rejected(topic, &mut changes, &error) {
            return Err(in_cluster(&replication.policy.target_alias)(error));
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::definition::SOURCE;

    fn settings(use_defaults_from: &str) -> Settings {
        Settings::parse(&SOURCE, props([("source.cluster.alias", "a"), ("use.defaults.from", use_defaults_from)]))
            .unwrap()
    }

    fn topic(settings: &[(&str, &str, SettingSource)]) -> TopicSettings {
        let setting =
            |&(name, value, source): &(&str, &str, _)| (name.into(), TopicSetting { value: value.into(), source });
        settings.iter().map(setting).collect()
    }

    #[test]
    fn only_differing_settings_are_changed() {
        use SettingSource::{Default, DynamicBroker, StaticBroker, Topic};
        let source = topic(&[
            ("same", "1", Topic),
            ("changed", "1", Topic),
            ("dynamic", "1", DynamicBroker),
            ("static", "1", StaticBroker),
            ("removed", "1", Default),
            ("default", "1", Default),
            ("min.insync.replicas", "1", Topic),
            ("unknown", "1", Default),
        ]);
        let remote = topic(&[
            ("same", "1", Topic),
            ("changed", "2", Topic),
            ("dynamic", "2", Default),
            ("static", "2", Topic),
            ("removed", "2", Topic),
            ("default", "2", StaticBroker),
            ("min.insync.replicas", "2", Topic),
        ]);
        let changes = |from| {
            let changes = SettingsFilter::new(&settings(from)).unwrap().changes(&source, &remote);
            changes
                .iter()
                .map(|(name, value)| format!("{name}={}", value.as_deref().unwrap_or("-")))
                .collect::<Vec<_>>()
        };
        assert_eq!(changes("target"), ["changed=1", "dynamic=1", "removed=-"]);
        assert_eq!(changes("source"), ["changed=1", "default=1", "dynamic=1", "removed=1", "static=1"]);
        let created = SettingsFilter::new(&settings("target")).unwrap().for_new_topic(&source);
        assert_eq!(created, props([("same", "1"), ("changed", "1"), ("dynamic", "1")]));
    }

    #[test]
    fn inherited_retention_is_raised_but_never_lowered() {
        use SettingSource::{Default, StaticBroker, Topic};
        let retention = |values: &'static str, origin| {
            let settings = retention::SETTINGS.into_iter().zip(values.split(' ')).map(|(name, it)| (name, it, origin));
            topic(&settings.collect::<Vec<_>>())
        };
        let unset = Settings::parse(&SOURCE, props([("source.cluster.alias", "a")])).unwrap();
        let [by_default, explicit] = [unset, settings("target")].map(|it| SettingsFilter::new(&it).unwrap());

        for (source, remote, origin, expected) in [
            ("delete -1 -1", "delete 7 100", Default, "retention.bytes=-1 retention.ms=-1"),
            ("delete 9 100", "delete 7 -1", Topic, "retention.ms=9"),
            ("delete 7 -1", "delete 9 -1", Topic, ""),
            ("compact 7 -1", "delete 7 -1", Default, "cleanup.policy=compact"),
            ("delete 9 -1", "compact 7 -1", Default, "cleanup.policy=delete retention.ms=9"),
        ] {
            let remote = retention(remote, origin);

            for source in [retention(source, StaticBroker), retention(source, Default)] {
                let changes = by_default.changes(&source, &remote).into_iter();
                let changes: Vec<_> = changes.map(|(name, value)| format!("{name}={}", value.unwrap())).collect();

                assert_eq!(changes.join(" "), expected);
                assert!(explicit.changes(&source, &remote).values().all(Option::is_none));
            }
        }
    }

    #[test]
    fn inherited_size_limit_is_raised_but_never_lowered() {
        use SettingSource::{Default, StaticBroker, Topic};
        let unset = Settings::parse(&SOURCE, props([("source.cluster.alias", "a")])).unwrap();
        let [by_default, explicit] = [unset, settings("target")].map(|it| SettingsFilter::new(&it).unwrap());
        let source = topic(&[(SIZE_LIMIT, "5000", StaticBroker)]);

        for (remote, origin, expected) in
            [("1000", Default, Some("5000")), ("5000", Topic, None), ("9000", Topic, None)]
        {
            let remote = topic(&[(SIZE_LIMIT, remote, origin)]);

            assert_eq!(by_default.changes(&source, &remote).remove(SIZE_LIMIT), expected.map(|it| Some(it.into())));
            assert!(explicit.changes(&source, &remote).is_empty());
        }
    }

    #[test]
    fn timestamp_limits_are_only_copied_if_they_are_lenient() {
        use SettingSource::{Default, Topic};
        let [(before, _), (after, _)] = TIMESTAMP_LIMITS;
        let filter = SettingsFilter::new(&settings("target")).unwrap();

        let source = topic(&[(before, "20000", Topic), (after, "7200000", Topic)]);
        assert_eq!(filter.for_new_topic(&source), props([(after, "7200000")]));
        assert_eq!(filter.changes(&source, &source), BTreeMap::from([(before.to_owned(), None)]));

        let source = topic(&[(before, "20000", Topic), (after, "3600000", Default)]);
        let raised = topic(&[(before, "90000", Topic), (after, "7200000", Topic)]);
        assert!(filter.changes(&source, &raised).is_empty());
    }

    #[test]
    fn rejected_setting_is_left_out_unless_records_depend_on_it() {
        let mut settings =
            props([("message.format.version", "2.8"), ("segment.bytes", "500000"), ("retention.ms", "-1")]);

        for (reason, is_left_out) in [
            ("Unknown topic config name: message.format.version", true),
            ("Invalid value 500000 for configuration segment.bytes: Value must be at least 1048576", true),
            ("Policy violation: retention.ms must be positive", false),
            ("Authorization failed.", false),
        ] {
            let error = BackendError::Rejected(format!("creating topic t: {reason}"));
            assert_eq!(leave_out_rejected("t", &mut settings, &error), is_left_out, "{reason}");
        }

        assert_eq!(settings, props([("retention.ms", "-1")]));
    }
}
