//! Parses the settings that the connectors and their tasks share.

use std::time::Duration;

use connect_api::{ConfigDef, ConnectError, ParsedConfig, Props, Result};

use crate::clients::{Clients, Cluster};
use crate::definition::{IDENTITY_POLICY, TOPICS};
use crate::filter::{Filter, Patterns};
use crate::policy::ReplicationPolicy;
use crate::removed_settings::removed_setting_error;

/// The names by which a worker finds this converter.
const BYTE_ARRAY_CONVERTER: [&str; 3] =
    ["org.apache.kafka.connect.converters.ByteArrayConverter", "ByteArrayConverter", "ByteArray"];

/// The range of intervals. The minimum prevents a busy loop, and the maximum an overflow of the clock.
pub const INTERVAL_SECONDS: (u64, u64) = (1, 10 * 365 * 86_400);
/// The range of `consumer.poll.timeout.ms`. A task can be paused only between polls.
const POLL_TIMEOUT_MS: (i64, i64) = (10, 1000);

/// The validated configuration of a connector or task.
pub struct Settings {
    /// The settings in the connector's definition.
    pub parsed: ParsedConfig,
    pub props: Props,
    pub policy: ReplicationPolicy,
}

impl Settings {
    pub fn parse(definition: &ConfigDef, props: Props) -> Result<Settings> {
        let parsed = definition.parse(&props)?;
        // A configuration that a Java worker has stored is not validated again.
        if let Some((_, message)) = removed_settings(&props).next() {
            return Err(ConnectError::config(message));
        }
        let separator = parsed.string("replication.policy.separator");
        let has_one_separator = parsed.bool("replication.policy.internal.topic.separator.enabled");
        let policy = ReplicationPolicy {
            source_alias: parsed.string("source.cluster.alias").to_owned(),
            target_alias: parsed.string("target.cluster.alias").to_owned(),
            is_identity: parsed.class("replication.policy.class") == IDENTITY_POLICY,
            separator: separator.to_owned(),
            internal_separator: if has_one_separator { separator } else { "." }.to_owned(),
        };
        Ok(Settings { parsed, props, policy })
    }

    pub fn clients(&self) -> Clients<'_> {
        Clients::new(&self.props, &self.policy)
    }

    pub fn alias(&self, cluster: Cluster) -> &str {
        match cluster {
            Cluster::Source => &self.policy.source_alias,
            Cluster::Target => &self.policy.target_alias,
        }
    }

    /// Returns the interval of a periodic activity such as `refresh.topics`, or `None` if it is disabled.
    pub fn interval(&self, activity: &str) -> Option<Duration> {
        let seconds = u64::try_from(self.parsed.long(&format!("{activity}.interval.seconds"))).ok()?;
        let interval = Duration::from_secs(seconds.clamp(INTERVAL_SECONDS.0, INTERVAL_SECONDS.1));
        self.parsed.bool(&format!("{activity}.enabled")).then_some(interval)
    }

    pub fn poll_timeout(&self) -> Duration {
        let millis = self.parsed.long("consumer.poll.timeout.ms").clamp(POLL_TIMEOUT_MS.0, POLL_TIMEOUT_MS.1);
        Duration::from_millis(millis.unsigned_abs())
    }

    pub fn topic_filter(&self) -> Result<Filter> {
        topic_filter(&self.props)
    }

    pub fn group_filter(&self) -> Result<Filter> {
        filter(&self.parsed, "groups")
    }

    /// Returns the cluster and the name of the offset syncs topic.
    pub fn offset_syncs_topic(&self) -> (Cluster, String) {
        match self.parsed.string("offset-syncs.topic.location") {
            "target" => (Cluster::Target, self.policy.offset_syncs_topic(&self.policy.source_alias)),
            _ => (Cluster::Source, self.policy.offset_syncs_topic(&self.policy.target_alias)),
        }
    }

    /// Returns the elements of a list that the connector has put into a task's configuration.
    pub fn assigned(&self, name: &str) -> Result<impl Iterator<Item = &str>> {
        let list = self.props.get(name).ok_or_else(|| {
            ConnectError::config(format!("{name} is missing from the task's configuration; restart the connector"))
        })?;
        Ok(list.split(',').map(str::trim).filter(|element| !element.is_empty()))
    }

    /// Returns whether the records reach the producer without a transformation or a change of format.
    pub fn passes_bytes_through(&self) -> bool {
        passes_bytes_through(&self.props)
    }

    /// Returns whether the connector has transformations, which may drop records or send them elsewhere.
    pub fn has_transformations(&self) -> bool {
        has_transformations(&self.props)
    }
}

pub fn passes_bytes_through(props: &Props) -> bool {
    let keeps_bytes =
        |setting: &str| props.get(setting).is_none_or(|class| BYTE_ARRAY_CONVERTER.contains(&class.trim()));

    !has_transformations(props) && ["key.converter", "value.converter", "header.converter"].into_iter().all(keeps_bytes)
}

pub fn has_transformations(props: &Props) -> bool {
    props.get("transforms").is_some_and(|aliases| !aliases.trim().is_empty())
}

pub fn tolerates_errors(props: &Props) -> bool {
    props.get("errors.tolerance").is_some_and(|it| it.trim().eq_ignore_ascii_case("all"))
}

/// Returns the name of each setting that Kafka 3 and Kafka 4 treat differently, and an error message for it.
pub fn removed_settings(props: &Props) -> impl Iterator<Item = (String, String)> {
    let error = |(name, value): (&String, &String)| {
        Some((name.clone(), format!("{name}: {}", removed_setting_error(name, value)?)))
    };

    props.iter().filter_map(error)
}

/// Returns the filter that `topics` and `topics.exclude` describe.
pub fn topic_filter(props: &Props) -> Result<Filter> {
    filter(&TOPICS.parse(props)?, "topics")
}

pub fn patterns(parsed: &ParsedConfig, name: &str) -> Result<Patterns> {
    Patterns::new(parsed.list(name)).map_err(|reason| ConnectError::config(format!("{name}: {reason}")))
}

fn filter(parsed: &ParsedConfig, name: &str) -> Result<Filter> {
    Ok(Filter { include: patterns(parsed, name)?, exclude: patterns(parsed, &format!("{name}.exclude"))? })
}
