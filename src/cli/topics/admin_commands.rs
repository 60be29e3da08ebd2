//! Creates, alters, describes and deletes topics, with the same options as kafka-topics.sh.

use std::collections::BTreeMap;
use std::io::Write;

use anyhow::{Context, Result, ensure};
use connect_backend::{NewTopic, TopicAdmin, TopicDescription};

/// The options of `create`.
#[derive(Debug, clap::Args)]
pub(super) struct Create {
    /// Topic name. Required, either here or as --topic TOPIC.
    pub topic: Option<String>,
    /// Number of partitions. Defaults to the broker setting, or to 1 in an embedded store.
    #[arg(long)]
    pub partitions: Option<i32>,
    /// Number of replicas in Kafka. Defaults to the broker setting.
    #[arg(long)]
    pub replication_factor: Option<i16>,
    /// A topic setting, such as retention.ms=86400000. Can be repeated.
    #[arg(long, value_name = "SETTING=VALUE", value_parser = parse_setting)]
    pub config: Vec<(String, String)>,
    /// Succeed without changes if the topic already exists.
    #[arg(long)]
    pub if_not_exists: bool,
}

/// The options of `alter`.
#[derive(Debug, clap::Args)]
pub(super) struct Alter {
    /// Topic name. Required, either here or as --topic TOPIC.
    pub topic: Option<String>,
    /// New number of partitions (embedded store only). It can only be increased, and keys may then map to different
    /// partitions.
    #[arg(long)]
    pub partitions: Option<i32>,
    /// A topic setting to change, such as retention.ms=86400000. Can be repeated.
    #[arg(long, alias = "add-config", value_name = "SETTING=VALUE", value_parser = parse_setting)]
    pub config: Vec<(String, String)>,
    /// Succeed without changes if the topic does not exist.
    #[arg(long)]
    pub if_exists: bool,
    /// Allow changing a worker's config, offset or status topic, even though this can lose data. It has no effect with
    /// --url.
    #[arg(long)]
    pub internal: bool,
}

impl Alter {
    /// Returns the settings to change. Fails if the command would change nothing.
    pub fn settings(&self) -> Result<BTreeMap<String, String>> {
        let is_empty = self.partitions.is_none() && self.config.is_empty();
        ensure!(!is_empty, "nothing to change; specify --config or --partitions");
        Ok(self.config.iter().cloned().collect())
    }

    /// Returns whether the change could make an internal topic lose records, or reorder the records of a key.
    pub fn may_lose_data(&self) -> bool {
        let enables_deletion = |(setting, value): &(String, String)| setting == "cleanup.policy" && value != "compact";
        self.partitions.is_some() || self.config.iter().any(enables_deletion)
    }
}

/// The options of `delete`.
#[derive(Debug, clap::Args)]
pub(super) struct Delete {
    /// Topic name. Required, either here or as --topic TOPIC.
    pub topic: Option<String>,
    /// Succeed without changes if the topic does not exist.
    #[arg(long)]
    pub if_exists: bool,
    /// Allow deleting a worker's config, offset or status topic. It has no effect with --url.
    #[arg(long)]
    pub internal: bool,
}

/// Parses a `SETTING=VALUE` argument.
fn parse_setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.trim().to_owned())),
        _ => Err("expected SETTING=VALUE, such as retention.ms=86400000".to_owned()),
    }
}

async fn exists(admin: &dyn TopicAdmin, name: &str) -> Result<bool> {
    Ok(admin.find_topics(&[name.to_owned()]).await?.contains_key(name))
}

pub(super) async fn create(admin: &dyn TopicAdmin, name: &str, options: &Create) -> Result<()> {
    // -1 selects the broker's default.
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: options.partitions.unwrap_or(-1),
        replication_factor: options.replication_factor.unwrap_or(-1),
        config: options.config.iter().cloned().collect(),
    };
    admin.check_new_topic(&topic)?;
    if exists(admin, name).await? {
        ensure!(options.if_not_exists, "topic {name} already exists; use `alter` to change it");
        return Ok(());
    }
    Ok(admin.create_topic(&topic).await?)
}

pub(super) async fn alter(admin: &dyn TopicAdmin, name: &str, change: &Alter) -> Result<()> {
    let config = change.settings()?;
    if !exists(admin, name).await? {
        ensure!(change.if_exists, "topic {name} does not exist");
        return Ok(());
    }
    Ok(admin.alter_topic(name, change.partitions, &config).await?)
}

/// Prints one line for the named topic, or one for each topic.
pub(super) async fn describe(admin: &dyn TopicAdmin, name: Option<&str>, out: &mut impl Write) -> Result<()> {
    let names = match name {
        Some(name) => vec![name.to_owned()],
        None => admin.list_topics().await?.into_keys().collect(),
    };
    for name in names {
        let topic = admin.describe_topic(&name).await?.with_context(|| format!("topic {name} does not exist"))?;
        writeln!(out, "{}", format_topic(&topic))?;
    }
    Ok(())
}

/// Formats a topic with the same labels as kafka-topics.sh, for scripts that search for them.
pub(super) fn format_topic(topic: &TopicDescription) -> String {
    let TopicDescription { name, partitions, settings } = topic;
    let settings = settings.as_ref().map_or_else(
        || "they may not be read".to_owned(),
        |settings| settings.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(","),
    );
    format!("Topic: {name}\tPartitionCount: {partitions}\tConfigs: {settings}")
}

pub(super) async fn delete(admin: &dyn TopicAdmin, name: &str, options: &Delete) -> Result<()> {
    if !exists(admin, name).await? {
        ensure!(options.if_exists, "topic {name} does not exist");
        return Ok(());
    }
    Ok(admin.delete_topic(name).await?)
}
