//! Implements the three connectors. Each finds its work in the background and divides it among its tasks.

use std::time::Duration;

use connect_api::{
    Condition, ConfigDef, ConfigValue, ConnectionTest, Connector, ConnectorContext, ExactlyOnceSupport, Props, Result,
    SourceConnector, SourceOffsetChange, async_trait,
};
use connect_backend::Isolation;
use connect_config::ClientKind;
use tokio::sync::watch;

use crate::background::{Job, watch_work};
use crate::clients::{ClientProps, Cluster};
use crate::link::watch_admins;
use crate::removed_settings::removed_setting_warning;
use crate::settings::{Settings, removed_settings};
use crate::{checkpoint, connection_test, definition, heartbeat, offsets, source};

/// The upper limit for `admin.timeout.ms`, which keeps `task_configs` within the worker's timeout for callbacks.
const DISCOVERY_WAIT_MAX_MS: i64 = 120_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Source,
    Checkpoint,
    Heartbeat,
}

impl Kind {
    /// Returns the clusters in which the connector has an admin client.
    pub fn clusters(self) -> &'static [Cluster] {
        match self {
            Kind::Source | Kind::Checkpoint => &[Cluster::Source, Cluster::Target],
            Kind::Heartbeat => &[Cluster::Target],
        }
    }

    /// Returns whether the settings give the connector anything to do.
    pub fn is_active(self, settings: &Settings) -> bool {
        match self {
            Kind::Source => settings.parsed.bool("enabled"),
            Kind::Checkpoint => settings.parsed.bool("enabled") && settings.interval("emit.checkpoints").is_some(),
            // As in Kafka, heartbeats are also written for a direction that is not enabled.
            Kind::Heartbeat => settings.interval("emit.heartbeats").is_some(),
        }
    }
}

/// The message for a connector that is not active.
pub const DISABLED: &str = "the connector is disabled in its configuration";

pub struct MirrorConnector {
    kind: Kind,
    /// `None` unless the connector is started and enabled.
    running: Option<Running>,
}

struct Running {
    settings: Settings,
    items: watch::Receiver<Option<Vec<String>>>,
    _jobs: Vec<Job>,
}

impl MirrorConnector {
    pub fn new(kind: Kind) -> Self {
        MirrorConnector { kind, running: None }
    }

    /// Returns the errors that the definition does not find, each after the name of its setting.
    fn other_errors(&self, props: &Props) -> Vec<(String, String)> {
        let is = |name: &str, value: &str| props.get(name).is_some_and(|text| text.trim().eq_ignore_ascii_case(value));
        let error = |name: &str, reason: &str| (name.to_owned(), format!("{name}: {reason}"));
        let mut errors: Vec<_> = ClientProps::all(props).filter_map(|client| client.translate().err()).collect();
        errors.extend(removed_settings(props));
        if self.kind == Kind::Source && is("exactly.once.support", "required") && !reads_committed(props) {
            let reason = "remove isolation.level=read_uncommitted, with which aborted records would be copied too";
            errors.push(error("exactly.once.support", reason));
        }
        if self.kind == Kind::Checkpoint && !is("enabled", "false") {
            let needed = ["emit.checkpoints.enabled", "emit.offset-syncs.enabled"];
            let reason = "the checkpoint connector cannot work if this is false; enable it or delete the connector";
            errors.extend(needed.into_iter().filter(|name| is(name, "false")).map(|name| error(name, reason)));
            for value in definition::TOPICS.validate(props) {
                errors.extend(value.errors.into_iter().map(|message| (value.name.clone(), message)));
            }
        }
        errors
    }
}

fn reads_committed(props: &Props) -> bool {
    ClientProps::new(props, Cluster::Source, ClientKind::Consumer).isolation() == Isolation::ReadCommitted
}

#[async_trait]
impl Connector for MirrorConnector {
    fn config(&self) -> ConfigDef {
        match self.kind {
            Kind::Source => definition::SOURCE.clone(),
            Kind::Checkpoint => definition::CHECKPOINT.clone(),
            Kind::Heartbeat => definition::HEARTBEAT.clone(),
        }
    }

    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        let mut values = self.config().validate(props);
        for (name, message) in self.other_errors(props) {
            match values.iter_mut().find(|value| value.name == name) {
                Some(value) if value.errors.contains(&message) => {}
                Some(value) => value.errors.push(message),
                None => values.push(ConfigValue { errors: vec![message], ..ConfigValue::new(name) }),
            }
        }
        values
    }

    async fn test_connection(&mut self, props: &Props, test: &ConnectionTest) {
        if let Err(error) = connection_test::run(self.kind, &self.config(), props, test).await {
            test.skipped("clusters", error.message());
        }
    }

    async fn start(&mut self, context: ConnectorContext, props: Props) -> Result<()> {
        let mut settings = Settings::parse(&self.config(), props)?;
        for name in settings.props.keys() {
            removed_setting_warning(name).iter().for_each(|reason| tracing::warn!("{name} has no effect: {reason}"));
        }

        if !self.kind.is_active(&settings) {
            context.health().set("disabled", Condition::info(DISABLED));
            return Ok(());
        }

        let mut jobs = watch_admins(&settings, self.kind.clusters(), &context.health())?;
        let (job, items) = match self.kind {
            Kind::Source => {
                jobs.extend(source::start_sync_jobs(&settings)?);

                let health = context.health();
                let discovery = source::TopicDiscovery::new(&settings, context.offset_storage_reader())?;
                let discovery = discovery.with_health(health.clone());
                let (job, items) = watch_work(discovery, settings.interval("refresh.topics"), context);

                jobs.extend(source::lost_copies::watch(&settings, health.clone())?);
                jobs.push(source::retention::watch(&settings, items.clone(), health)?);
                (job, items)
            }
            Kind::Checkpoint => {
                watch_work(checkpoint::GroupDiscovery::new(&settings)?, settings.interval("refresh.groups"), context)
            }
            Kind::Heartbeat => watch_work(heartbeat::HeartbeatSetup::new(&settings)?, None, context),
        };
        jobs.push(job);

        settings.props.remove(source::WORKER_TOPICS);
        self.running = Some(Running { settings, items, _jobs: jobs });
        Ok(())
    }

    async fn task_configs(&mut self, tasks_max: usize) -> Result<Vec<Props>> {
        let Some(Running { settings, items, .. }) = &mut self.running else { return Ok(Vec::new()) };
        // An empty result would stop the running tasks, so wait for the first discovery. If that takes longer, it
        // requests a reconfiguration when it ends.
        let wait_ms = settings.parsed.long("admin.timeout.ms").clamp(0, DISCOVERY_WAIT_MAX_MS).unsigned_abs();
        _ = tokio::time::timeout(Duration::from_millis(wait_ms), items.wait_for(Option::is_some)).await;
        let items = items.borrow().clone().unwrap_or_default();
        Ok(match self.kind {
            Kind::Source => divide(&settings.props, source::ASSIGNED_PARTITIONS, &items, tasks_max),
            Kind::Checkpoint => divide(&settings.props, checkpoint::ASSIGNED_GROUPS, &items, tasks_max),
            Kind::Heartbeat => vec![settings.props.clone()],
        })
    }

    async fn stop(&mut self) -> Result<()> {
        let Some(Running { settings, items, .. }) = self.running.take() else { return Ok(()) };

        // Otherwise, a task looks for new groups when it stops.
        let has_no_tasks = items.borrow().as_ref().is_some_and(Vec::is_empty);
        if self.kind == Kind::Checkpoint && has_no_tasks {
            checkpoint::sync_new_groups(&settings).await?;
        }

        Ok(())
    }
}

/// Assigns the items to the tasks in turn, which spreads the partitions of a busy topic over all of them.
fn divide(connector: &Props, setting: &str, items: &[String], tasks_max: usize) -> Vec<Props> {
    let task_count = tasks_max.min(items.len());
    let task_config = |index: usize| {
        let assigned: Vec<&str> = items.iter().skip(index).step_by(task_count).map(String::as_str).collect();
        let mut config = connector.clone();
        config.extend([(setting.to_owned(), assigned.join(",")), ("task.index".to_owned(), index.to_string())]);
        config
    };
    (0..task_count).map(task_config).collect()
}

#[async_trait]
impl SourceConnector for MirrorConnector {
    fn exactly_once_support(&self, props: &Props) -> ExactlyOnceSupport {
        match self.kind {
            Kind::Source if reads_committed(props) => ExactlyOnceSupport::Supported,
            Kind::Source => ExactlyOnceSupport::Unsupported,
            Kind::Checkpoint | Kind::Heartbeat => ExactlyOnceSupport::Unknown,
        }
    }

    async fn alter_offsets(&mut self, _props: &Props, changes: &[SourceOffsetChange]) -> Result<bool> {
        changes.iter().try_for_each(|change| offsets::check_change(self.kind, change))?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
