//! Implements the checkpoint connector's task.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    ConnectError, HealthReporter, PluginMetrics, Props, Result, SourceRecord, SourceTask, SourceTaskContext,
    async_trait,
};
use tokio::time::{Instant, timeout_at};

use super::ASSIGNED_GROUPS;
use super::checkpointer::Checkpointer;
use crate::background::Job;
use crate::clients::Cluster;
use crate::definition;
use crate::link::watch_admins;
use crate::settings::Settings;

/// The limit on a task's last round. The worker ends it sooner, after half of the shutdown timeout.
const LAST_ROUND_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit on the last round of a connector without tasks, which is half of the default shutdown timeout.
const CONNECTOR_ROUND_TIMEOUT: Duration = Duration::from_millis(2500);
/// A task that has not been polled for this long is paused, and must not change any offsets when it stops.
const PAUSED_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct MirrorCheckpointTask {
    checkpointer: Option<Box<Checkpointer>>,
    health: HealthReporter,
    /// When the last poll returned, unless another one has begun.
    idle_since: Option<Instant>,
    last_round_deadline: Option<Instant>,
    probes: Vec<Job>,
}

/// Commits the offsets of the groups that have appeared since a connector without tasks last looked for some.
pub async fn sync_new_groups(settings: &Settings) -> Result<()> {
    if settings.interval("sync.group.offsets").is_none() {
        return Ok(());
    }

    let mut checkpointer = Box::new(Checkpointer::new(settings, std::iter::empty(), &HealthReporter::default())?);
    let deadline = Instant::now() + CONNECTOR_ROUND_TIMEOUT;

    // Only a task can write checkpoints.
    while !continue_last_round(&mut checkpointer, deadline).await.is_empty() {}

    Ok(())
}

/// Returns the next checkpoints of the last round, or none if it has ended.
async fn continue_last_round(checkpointer: &mut Checkpointer, deadline: Instant) -> Vec<SourceRecord> {
    let result = timeout_at(deadline, checkpointer.run_last_round()).await;
    let result = result.unwrap_or_else(|_| Err(ConnectError::retriable("timed out")));

    if let Err(error) = result {
        tracing::warn!(%error, "cannot translate the last offsets of all groups; they may repeat more records");
    }

    checkpointer.take_checkpoints()
}

#[async_trait]
impl SourceTask for MirrorCheckpointTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.health = context.health().clone();
        self.health.set_input_setting(Some("offset-syncs.topic.location"));
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let settings = Settings::parse(&definition::CHECKPOINT, props)?;
        let checkpointer = Checkpointer::new(&settings, settings.assigned(ASSIGNED_GROUPS)?, &self.health)?;

        self.probes = watch_admins(&settings, &[Cluster::Source, Cluster::Target], &self.health)?;
        self.checkpointer = Some(Box::new(checkpointer));
        Ok(())
    }

    fn plugin_metrics(&self) -> Option<Arc<dyn PluginMetrics>> {
        Some(self.checkpointer.as_ref()?.metrics.clone())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let checkpointer = self.checkpointer.as_mut().ok_or_else(|| ConnectError::fatal("the task was not started"))?;

        self.idle_since = None;
        let result = checkpointer.poll().await;
        self.idle_since = Some(Instant::now());

        result.map(|()| checkpointer.take_checkpoints())
    }

    fn poll_interval(&self) -> Duration {
        Duration::ZERO
    }

    fn missing_input(&self) -> Option<String> {
        self.checkpointer.as_ref()?.missing_input.clone()
    }

    /// Runs the last round. It does not wait for the source task, because it can read the tail of a partition itself.
    async fn drain(&mut self) -> Result<Vec<SourceRecord>> {
        let is_paused = self.idle_since.take().is_some_and(|since| since.elapsed() > PAUSED_AFTER);
        let Some(checkpointer) = self.checkpointer.as_mut().filter(|_| !is_paused) else { return Ok(Vec::new()) };

        let deadline = *self.last_round_deadline.get_or_insert_with(|| Instant::now() + LAST_ROUND_TIMEOUT);
        Ok(continue_last_round(checkpointer, deadline).await)
    }

    async fn stop(&mut self) -> Result<()> {
        self.checkpointer = None;
        self.probes.clear();
        Ok(())
    }
}
