//! Prepares the connection test of a sink: checks its topics and recent records, and finds out what its task would get.

use std::collections::BTreeSet;
use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::{ConnectionTest, HealthReporter, Props};
use connect_pipeline::{Failure, Phase, TopicSubscription};
use connect_storage::expected_topics;
use connect_tap::Trace;
use tokio::time::{Instant, timeout_at};

use super::calls::Interruption;
use super::records::{RECORDS, check_records};
use super::routing::routed_names;
use super::topics::{TOPICS, check_topics, list, setting_of};
use super::{TestRun, ValidConfig};
use crate::runtime::limits::{TopicLimits, TopicUse};
use crate::runtime::sink_groups::consumer_group;
use crate::runtime::trial::{self, TrialRecords};
use crate::service::{HerderError, HerderResult};

/// The time limit for the topics and records. It leaves the plugin enough time if Kafka or a schema registry hangs.
const INPUT_TIMEOUT: Duration = Duration::from_secs(8);

/// The number of recent records that are tried, in addition to the samples of each topic.
const RECORDS_MAX: usize = 20;

/// The maximum number of topic names that a plugin is asked to check.
const TOPIC_NAMES_MAX: usize = 200;

impl TestRun<'_> {
    /// Returns the input for the plugin's own test.
    pub(super) async fn sink_input(&self, config: &ValidConfig) -> HerderResult<ConnectionTest> {
        let (settings, deadline) = (&config.settings, self.deadline.min(Instant::now() + INPUT_TIMEOUT));
        let subscription = TopicSubscription::from_props(settings);
        let subscription = subscription.map_err(|error| HerderError::BadRequest(error.to_string()))?;

        let mut topics = self.find_topics(&subscription, settings, deadline).await;

        let traces = self.try_recent_records(setting_of(&subscription), settings, deadline).await?;
        if !traces.is_empty() {
            check_records(&traces, settings, &self.committed_offsets(settings, deadline).await, &self.findings);
        }

        if config.plugin.java.is_some() {
            return Ok(ConnectionTest::default());
        }

        let samples: Vec<_> = traces.iter().filter_map(trial::sink_output).collect();
        let mut names: BTreeSet<String> = samples.iter().map(|sample| sample.topic.to_string()).collect();

        topics.retain(|topic| !samples.iter().any(|sample| *sample.original.topic == **topic));
        names.extend(self.derive_names(settings, topics).await?);

        if names.len() > TOPIC_NAMES_MAX {
            let message = format!("the plugin checked only {TOPIC_NAMES_MAX} of {} topics", names.len());
            self.findings.skipped(TOPICS, message);
        }
        Ok(config.new_test(names.into_iter().take(TOPIC_NAMES_MAX).collect(), samples))
    }

    /// Checks the topics, and returns the names of those that the sink would read.
    async fn find_topics(&self, subscription: &TopicSubscription, settings: &Props, deadline: Instant) -> Vec<String> {
        let limits = TopicLimits::of(&self.context.deps.config, self.name);
        let is_listed =
            |topic: &str| matches!(subscription, TopicSubscription::Listed(_)) && subscription.includes(topic);

        let list = async {
            let backend = self.context.consumer_backend(settings).map_err(|error| error.to_string())?;
            backend.admin().list_topics().await.map_err(|error| error.to_string())
        };

        let cause = match timeout_at(deadline, list).await {
            Ok(Ok(mut existing)) => {
                existing.retain(|topic, _| is_listed(topic) || limits.allows(topic, TopicUse::Read));

                let mut expected = expected_topics::all(&*self.context.stores.offsets);
                expected.retain(|topic| limits.allows(topic, TopicUse::Read));

                return check_topics(subscription, settings, &existing, &expected, &self.findings);
            }
            Ok(Err(error)) => error,
            Err(_) => "Kafka did not respond in time".to_owned(),
        };
        self.findings.skipped(TOPICS, format!("the topics were not checked: {cause}"));

        match subscription {
            TopicSubscription::Listed(topics) => topics.clone(),
            TopicSubscription::Matching(_) => Vec::new(),
        }
    }

    /// Passes the newest records through the converters and transformations. Without traces, a finding says why.
    async fn try_recent_records(&self, topics: &str, settings: &Props, deadline: Instant) -> HerderResult<Vec<Trace>> {
        let not_checked = |cause: &str| {
            self.findings.skipped(RECORDS, format!("records were not checked: {cause}"));
            Ok(Vec::new())
        };

        if !self.context.author.caller.can_see_records(self.name) {
            return not_checked("that needs the grant records");
        }

        let sampling = self.context.sample_records(self.name, settings, RECORDS_MAX, TOPIC_NAMES_MAX);
        let records = match timeout_at(deadline, sampling).await {
            Ok(Ok(records)) if records.is_empty() => return not_checked("the topics have none"),
            Ok(Ok(records)) => records,
            Ok(Err(HerderError::BadRequest(message))) => {
                let remedy = "Check the consumer's settings, and that its principal may read the topics.";
                self.findings.failed(RECORDS, topics, message, remedy);
                return Ok(Vec::new());
            }
            Ok(Err(error)) => return not_checked(&error.to_string()),
            Err(_) => return not_checked("Kafka did not respond in time"),
        };

        let (connector, input) = (settings.clone(), TrialRecords { records, are_raw: true });
        let health = HealthReporter::default();
        let chain_health = health.clone();
        let traced = self.call("processing the records", deadline, move |deps| {
            let traces = trial::run(deps, &connector, input, &chain_health, deadline);
            traces.map_err(|error| HerderError::BadRequest(Failure::new(Phase::Configure, &error).message))
        });
        let traced = traced.await?;

        for warning in self.context.masked_report(self.name, None, &health.report()).conditions {
            let setting = warning.setting.unwrap_or_default();
            self.findings.warning(RECORDS, &setting, warning.message, "Check the transformations and predicates.");
        }

        match traced {
            Ok(traces) => match self.record_view_of(&traces, deadline).await {
                Ok(()) => Ok(traces),
                Err(cause) => not_checked(&cause),
            },
            Err(Interruption::TimedOut) => not_checked("the converters and transformations did not finish in time"),
            Err(Interruption::Failed(message)) => {
                self.findings.failed(RECORDS, "", message, "Correct the converters and transformations.");
                Ok(Vec::new())
            }
        }
    }

    /// Adds an entry to the history if a record was rejected, because its error may quote it. Fails with the reason if
    /// the errors must not be shown.
    async fn record_view_of(&self, traces: &[Trace], deadline: Instant) -> Result<(), String> {
        if !traces.iter().any(Trace::is_rejected) {
            return Ok(());
        }

        let recording = self.context.record_view_under_name(self.name.to_owned(), "a connection test");
        match timeout_at(deadline, recording).await {
            Ok(recorded) => recorded.map_err(|error| error.to_string()),
            Err(_) => Err("the history did not store the view of the records in time".to_owned()),
        }
    }

    /// Returns the offsets at which the sink would resume. If they cannot be read, it is assumed to start over.
    async fn committed_offsets(&self, settings: &Props, deadline: Instant) -> Offsets {
        let group = consumer_group(&self.context.deps.config, self.name, settings);
        let Ok(clients) = self.context.group_clients(settings) else { return Offsets::new() };
        let read = timeout_at(deadline, self.context.resume_offsets(&clients, self.name, &group)).await;

        read.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// Returns what the transformations would make of the names of topics that have no samples.
    async fn derive_names(&self, settings: &Props, topics: Vec<String>) -> HerderResult<Vec<String>> {
        if topics.is_empty() {
            return Ok(topics);
        }

        let (listed, connector) = (list(&topics), settings.clone());
        let derived = self.call("routing the topics", self.deadline, move |deps| {
            Ok(routed_names(&deps.registry(), &connector, &topics).ok().flatten())
        });

        let names = derived.await?.ok().flatten();
        if names.is_none() {
            let message = format!("without records, it is not known where the transformations route {listed}");
            self.findings.skipped(TOPICS, message);
        }
        Ok(names.unwrap_or_default())
    }
}
