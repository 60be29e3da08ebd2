//! Looks up the [`TopicLimits`] of a delivery in the background, and gives it a writer that fits them.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use connect_api::Condition;
use connect_backend::{BackendError, RecordWriter, Result, SettingSource, TopicAdmin, TopicSettings, divert_topics};
use futures_util::FutureExt;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument;

use super::topic_limits::TopicLimits;
use super::{Delivery, Inner};
use crate::failure::Failure;
use crate::outgoing::OutgoingRecord;
use crate::phase::Phase;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The bounds of the delay before pending topics are looked up again.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(10);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// How long failing lookups may slow down a task. An outage, in which no record is stored either, does not count.
const SLOWDOWN_MAX: Duration = LOOKUP_TIMEOUT;
/// How often a task that has records reads the limits again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
const REFRESHED_TOPICS_PER_REQUEST: usize = 200;

/// The topic settings that limit the size of a batch.
const LIMIT_SETTINGS: [&str; 2] = ["max.message.bytes", "segment.bytes"];

/// The key of the condition.
const REPEATED_RECORDS: &str = "worker.repeated-records";

/// Opens a writer whose batches have at most this many bytes.
type SizedWriterFactory = Box<dyn Fn(usize) -> Result<Arc<dyn RecordWriter>> + Send + Sync>;

type Response = Result<BTreeMap<String, Result<TopicSettings>>>;

pub(super) struct BatchSizing {
    pub(super) limits: TopicLimits,
    admin: Arc<dyn TopicAdmin>,
    make_writer: SizedWriterFactory,
    delivery: Weak<Delivery>,
    /// The batch size since the last rejection. It is all that is known about a limit that cannot be read.
    reduced_batch_bytes: Option<usize>,
    is_looking_up: bool,
    refresh_at: Instant,
}

impl Inner {
    /// Notes the topics of a batch that is about to be queued.
    pub(super) fn note_topics(&mut self, batch: &[Option<OutgoingRecord>]) {
        let Some(sizing) = &mut self.sizing else { return };

        let now = Instant::now();
        if now >= sizing.refresh_at {
            sizing.refresh_at = now + REFRESH_INTERVAL;
            sizing.limits.mark_all_stale();
        }

        sizing.limits.add(batch.iter().flatten().map(|outgoing| &*outgoing.record.topic));
    }

    /// Treats the topics of the unacknowledged records as new, because a limit has turned out to be wrong.
    pub(super) fn recheck_limits(&mut self) {
        let Some(sizing) = &mut self.sizing else { return };

        sizing.reduced_batch_bytes = self.writer.batch_bytes();

        self.outbox.topics().for_each(|topic| sizing.limits.forget(topic));
        sizing.limits.add(self.outbox.topics());
    }
}

impl Delivery {
    /// Keeps the batches within the limits of their topics, if the backend has batches. Must be called before the
    /// first record is submitted.
    pub fn fit_batches_to_topics(self: &Arc<Self>, admin: Arc<dyn TopicAdmin>, make_writer: SizedWriterFactory) {
        let mut inner = self.lock();
        let Some(batch_bytes) = inner.writer.batch_bytes() else { return };

        inner.sizing = Some(Box::new(BatchSizing {
            limits: TopicLimits::new(batch_bytes),
            admin,
            make_writer,
            delivery: Arc::downgrade(self),
            reduced_batch_bytes: None,
            is_looking_up: false,
            refresh_at: Instant::now() + REFRESH_INTERVAL,
        }));
    }

    /// Starts the lookups that are due, and replaces a writer that no longer fits once it has nothing in flight.
    pub(super) fn apply_limits(&self, inner: &mut Inner) -> std::result::Result<(), Failure> {
        let Some(sizing) = &mut inner.sizing else { return Ok(()) };

        if sizing.limits.needs_lookup() && !sizing.is_looking_up {
            sizing.is_looking_up = true;
            tokio::spawn(look_up_limits(sizing.delivery.clone(), sizing.admin.clone()).in_current_span().boxed());
        }

        if !sizing.limits.needs_new_writer || inner.outbox.is_draining() {
            return Ok(());
        }

        if inner.outbox.in_flight_count() > 0 {
            inner.outbox.pause_until_drained();
            return Ok(());
        }

        let writer = self.open_writer(inner).map_err(|error| {
            Failure::from_message(Phase::Send, format!("cannot create a producer that fits the topics: {error}"))
                .with_diagnosis_of(&error)
        })?;
        inner.switch_writer(writer);

        Ok(())
    }

    /// Opens a writer that fits the known limits.
    pub(super) fn open_writer(&self, inner: &mut Inner) -> Result<Arc<dyn RecordWriter>> {
        let Some(sizing) = &mut inner.sizing else { return (self.make_writer)() };

        let mut writer = match sizing.reduced_batch_bytes {
            Some(batch_bytes) if sizing.limits.has_unknown => (sizing.make_writer)(batch_bytes)?,
            _ => (self.make_writer)()?,
        };

        if let Some((topics, batch_bytes)) = sizing.limits.small_topics() {
            writer = divert_topics(writer, topics, (sizing.make_writer)(batch_bytes)?);
        }

        sizing.limits.needs_new_writer = false;
        Ok(writer)
    }

    /// Notes in the health that records have overtaken a rejected batch. No data is missing, so it is not a warning.
    pub(super) fn report_repeated_records(&self, error: &BackendError) {
        let Some(metrics) = &self.metrics else { return };

        let message = format!(
            "some records were written twice, the first time too early, because a batch before them was rejected; \
             batches are smaller until the next restart. Unless the topic's limit has just changed, allow \
             DescribeConfigs on the topic, or set producer.override.batch.size below its limit: {error}"
        );
        metrics.health().set(REPEATED_RECORDS, Condition::info(message));
    }

    /// Returns the topics to look up, or ends the lookups.
    fn next_lookup(&self) -> Option<Vec<String>> {
        let mut inner = self.lock();
        let Inner { sizing: Some(sizing), revoked: false, .. } = &mut *inner else { return None };

        sizing.is_looking_up = sizing.limits.needs_lookup();
        sizing.is_looking_up.then(|| sizing.limits.next_lookup(REFRESHED_TOPICS_PER_REQUEST))
    }

    /// Applies a response, and returns whether it has settled any topic.
    fn finish_lookup(&self, topics: &[String], response: &Response, is_last_attempt: bool) -> bool {
        let mut inner = self.lock();
        let Inner { sizing: Some(sizing), outbox, revoked: false, .. } = &mut *inner else { return false };
        let limits = &mut sizing.limits;

        let waiting: HashSet<&str> = outbox.topics().collect();
        let mut errors = Vec::new();
        for topic in topics {
            match limit_of(topic, response) {
                Ok((limit, SettingSource::Topic)) => limits.set_limit(topic, limit),
                Ok((limit, _)) => {
                    limits.default_limit = Some(limit);
                    limits.set_limit(topic, limit);
                }
                Err(BackendError::UnknownPartition(_)) if !waiting.contains(topic.as_str()) => limits.forget(topic),
                Err(BackendError::UnknownPartition(_)) if limits.assume_default(topic) => {}
                Err(error @ (BackendError::UnknownPartition(_) | BackendError::Retriable(_))) => errors.push(error),
                Err(error) => limits.set_unknown(topic, &error.to_string()),
            }
        }

        let has_settled = errors.len() < topics.len();
        if let Some(error) = errors.first().filter(|_| is_last_attempt && !has_settled) {
            limits.give_up(&error.to_string());
        }

        outbox.make_barriers(|record| limits.may_reject(record));

        if has_settled || is_last_attempt {
            self.lookup_signal.notify_one();
        }

        has_settled
    }
}

/// Runs until no lookup is due, or the delivery is gone.
async fn look_up_limits(delivery: Weak<Delivery>, admin: Arc<dyn TopicAdmin>) -> Option<()> {
    let oldest_record = || delivery.upgrade()?.lock().outbox.front().map(|(id, _)| id);
    let mut delay = Duration::ZERO;
    let mut slowdown = Duration::ZERO;

    loop {
        let started_at = Instant::now();
        let oldest = oldest_record();
        sleep(delay).await;

        let topics = delivery.upgrade()?.next_lookup()?;
        let response = timeout(LOOKUP_TIMEOUT, admin.topic_settings(&topics)).await;
        let response = response.unwrap_or_else(|_| Err(BackendError::Retriable("the brokers did not respond".into())));

        if oldest.is_none() || oldest != oldest_record() {
            slowdown += started_at.elapsed();
        }

        if delivery.upgrade()?.finish_lookup(&topics, &response, slowdown >= SLOWDOWN_MAX) {
            delay = Duration::ZERO;
            slowdown = Duration::ZERO;
        } else {
            delay = (delay * 3 / 2).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        }
    }
}

fn limit_of(topic: &str, response: &Response) -> Result<(usize, SettingSource)> {
    let not_reported = || BackendError::Rejected("the brokers do not report it".into());

    let described = response.as_ref().map_err(BackendError::clone)?;
    let settings = described.get(topic).ok_or_else(not_reported)?.as_ref().map_err(BackendError::clone)?;

    let reported = LIMIT_SETTINGS.iter().filter_map(|name| settings.get(*name));
    let limits = reported.filter_map(|setting| Some((setting.value.trim().parse::<usize>().ok()?, setting.source)));

    limits.min_by_key(|(limit, _)| *limit).ok_or_else(not_reported)
}
