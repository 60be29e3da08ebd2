//! Connects a MirrorMaker task that copies whole batches to its runner's offsets, lease, metrics and tap. Such a task
//! returns no records, so the runner cannot do any of that itself.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{Record, SourceOffset, SourcePartition};
use connect_backend::ClientSettings;
use connect_config::connector::TopicCreationGroups;
use connect_config::{ClientKind, WorkerConfig};
use connect_metrics::TaskMetrics;
use connect_mirror::{BatchHost, BatchSetup, Controls, Permission};
use connect_pipeline::{Delivery, Directive, PhaseCell, TopicFilter, TopicTracker};
use connect_tap::{Snapshot, Step, Trace};
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::TaskParts;
use crate::runtime::client_hooks;
use crate::runtime::limits::{TopicLimits, TopicUse};

/// Returns what a task needs in order to copy batches, or why the worker must get its records.
pub fn setup(parts: TaskParts<'_>, producer: ClientSettings) -> Result<BatchSetup, String> {
    let TaskParts { config, name, connector, delivery, metrics, topics, control, permit, is_rate_limited } = parts;
    if let Some(reason) = need_for_records(config, connector, is_rate_limited) {
        return Err(reason.to_owned());
    }

    let directives = control.directives();
    let changes = stream::unfold(directives.clone(), |mut directives| async move {
        directives.changed().await.ok().map(|()| ((), directives))
    });
    let current_permission = {
        let delivery = delivery.clone();
        move || match delivery.is_revoked() || permit.has_expired() {
            true => Permission::Abort,
            false => permission(*directives.borrow(), permit.is_valid(), Instant::now()),
        }
    };

    let host = Host {
        writable_topics: TopicLimits::of(config, name).into_filter(TopicUse::Write),
        delivery: delivery.clone(),
        metrics: metrics.clone(),
        topics: Mutex::new(topics.clone()),
        phase: control.phase.clone(),
    };
    let controls = Controls { permission: Box::new(current_permission), changes: changes.boxed() };
    Ok(BatchSetup { connector: connector.clone(), producer, controls, host: Arc::new(host) })
}

fn need_for_records(
    config: &WorkerConfig,
    connector: &connect_api::Props,
    is_rate_limited: bool,
) -> Option<&'static str> {
    let creates_topics =
        config.topic_creation_enable && !matches!(TopicCreationGroups::from_props(connector), Ok(None));
    // A partitioner has no effect, because every copied record names its partition.
    let has_interceptors = !client_hooks::of_client(config, ClientKind::Producer, connector).interceptors.is_empty();

    [
        (connect_backend::is_single_process(&config.bootstrap_servers), "the worker does not write to Kafka"),
        (config.is_exactly_once(connector), "the connector has exactly-once delivery"),
        (creates_topics, "the connector has topic.creation settings"),
        (is_rate_limited, "the connector has a rate limit"),
        (has_interceptors, "the producer has interceptors"),
    ]
    .into_iter()
    .find_map(|(applies, reason)| applies.then_some(reason))
}

/// Returns what the batch client may do, while the grace period after the lease has not ended.
fn permission(directive: Directive, has_lease: bool, now: Instant) -> Permission {
    match directive {
        Directive::Stop { deadline, commit } if !commit || now >= deadline => Permission::Abort,
        _ if !has_lease => Permission::Hold,
        Directive::Suspend => Permission::Hold,
        Directive::Pause | Directive::TargetStopped | Directive::Stop { .. } => Permission::Finish,
        Directive::Run => Permission::Copy,
    }
}

struct Host {
    writable_topics: TopicFilter,
    delivery: Arc<Delivery>,
    metrics: Arc<TaskMetrics>,
    topics: Mutex<TopicTracker>,
    phase: Arc<PhaseCell>,
}

impl BatchHost for Host {
    fn allows_topic(&self, topic: &str) -> bool {
        self.writable_topics.allows(topic)
    }

    fn count_read(&self, topic: &str, records: u64) {
        self.metrics.count_read(records, 0);
        self.metrics.count_finished(records);
        self.topics.lock().record_usage(std::iter::once(topic));
    }

    fn count_stored(&self, records: u64, bytes: u64) {
        self.metrics.count_written(records, bytes);
    }

    fn set_active_records(&self, records: u64) {
        self.metrics.set_active_records(records);
    }

    fn count_poll(&self, duration: Duration) {
        self.metrics.record_batch_duration(duration);
    }

    fn advance_offset(&self, partition: &SourcePartition, offset: SourceOffset) {
        self.delivery.advance_offset(partition, offset);
    }

    fn set_stall(&self, stall: Option<(std::time::Instant, &str)>) {
        self.phase.stall_reasons.set_unacknowledged(stall.map(|(since, detail)| (since.into(), detail)));
    }

    fn samples_wanted(&self) -> usize {
        self.phase.tap().filter(|tap| tap.wants_sample()).map_or(0, |tap| tap.rate() as usize)
    }

    fn add_sample(&self, record: &Record) {
        if let Some(tap) = self.phase.tap().filter(|tap| tap.begin_sample()) {
            let mut trace = Trace::new(Snapshot::of_data(record));
            trace.pass(Step::Converter, Snapshot::of_raw(record));
            tap.add_sample(trace);
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::runtime::limits::tests::worker;

    #[test]
    fn batches_are_not_copied_past_interceptors() {
        let connector = props([("producer.override.interceptor.classes", "a.Mask")]);
        let reason = |connector| need_for_records(&worker(&[]), connector, false);

        assert_eq!([reason(&props([])), reason(&connector)], [None, Some("the producer has interceptors")]);
    }

    #[test]
    fn only_a_running_task_with_a_lease_sends_new_batches() {
        let now = Instant::now();
        let stop = |seconds, commit| Directive::Stop { deadline: now + Duration::from_secs(seconds), commit };

        for (directive, has_lease, expected) in [
            (Directive::Run, true, Permission::Copy),
            (Directive::Run, false, Permission::Hold),
            (Directive::Suspend, true, Permission::Hold),
            (Directive::Pause, true, Permission::Finish),
            (stop(1, true), true, Permission::Finish),
            (stop(1, true), false, Permission::Hold),
            (stop(0, true), true, Permission::Abort),
            (stop(1, false), true, Permission::Abort),
        ] {
            assert_eq!(permission(directive, has_lease, now), expected, "{directive:?} {has_lease}");
        }
    }
}
