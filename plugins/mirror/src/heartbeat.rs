//! Implements the heartbeat connector's task, which writes one record to the target cluster at a fixed interval.

use std::time::Duration;

use connect_api::{HealthReporter, Props, Result, SourceRecord, SourceTask, SourceTaskContext, async_trait};
use tokio::time::Instant;

use crate::background::{Discovery, Work};
use crate::clients::Cluster;
use crate::creation::InternalTopic;
use crate::policy::{HEARTBEATS_TOPIC, ReplicationPolicy};
use crate::settings::Settings;
use crate::{definition, formats, now_ms, offsets};

/// How long an idle task waits between polls. [`SourceTask::changed`] ends the wait when a heartbeat is due.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Creates the heartbeats topic.
pub struct HeartbeatSetup(InternalTopic);

impl HeartbeatSetup {
    pub fn new(settings: &Settings) -> Result<Self> {
        heartbeats_topic(settings).map(HeartbeatSetup)
    }
}

pub fn heartbeats_topic(settings: &Settings) -> Result<InternalTopic> {
    InternalTopic::new(settings, Cluster::Target, HEARTBEATS_TOPIC.to_owned(), "heartbeats.topic.replication.factor")
}

#[async_trait]
impl Discovery for HeartbeatSetup {
    async fn discover(&mut self) -> Result<Work> {
        Ok(Work { problems: self.0.ensure().await.into_iter().collect(), ..Work::default() })
    }
}

#[derive(Default)]
pub struct MirrorHeartbeatTask {
    schedule: Option<Schedule>,
    health: HealthReporter,
}

struct Schedule {
    policy: ReplicationPolicy,
    interval: Duration,
    due_at: Instant,
}

#[async_trait]
impl SourceTask for MirrorHeartbeatTask {
    fn allows_poll_ahead(&self) -> bool {
        true
    }

    async fn initialize(&mut self, context: SourceTaskContext) -> Result<()> {
        self.health = context.health().clone();
        Ok(())
    }

    async fn start(&mut self, props: Props) -> Result<()> {
        let settings = Settings::parse(&definition::HEARTBEAT, props)?;
        let interval = settings.interval("emit.heartbeats");
        self.schedule = interval.map(|interval| Schedule { policy: settings.policy, interval, due_at: Instant::now() });
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let Some(schedule) = self.schedule.as_mut().filter(|schedule| schedule.due_at <= Instant::now()) else {
            return Ok(Vec::new());
        };
        schedule.due_at = Instant::now() + schedule.interval;
        self.health.confirm_caught_up(schedule.interval);

        let (source, target, now) = (&schedule.policy.source_alias, &schedule.policy.target_alias, now_ms());
        let heartbeat = formats::encode_heartbeat(source, target, now);
        Ok(vec![offsets::internal_record(
            offsets::heartbeat_partition(source, target),
            HEARTBEATS_TOPIC,
            heartbeat,
            now,
        )])
    }

    fn poll_interval(&self) -> Duration {
        POLL_INTERVAL
    }

    async fn changed(&mut self) {
        match &self.schedule {
            Some(schedule) => tokio::time::sleep_until(schedule.due_at).await,
            None => std::future::pending().await,
        }
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}
