//! Protects the workers' config, offset and status topics. A command that could destroy their data requires
//! `--internal`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use tokio::time::timeout;

use super::read_topic;
use connect_backend::{Backend, BackendError, StartOffset};
use connect_storage::topic_classifier::TopicClassifier;
use connect_storage::topics::TopicPurpose;

/// Time limit for reading a topic to find out whether it is internal.
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of connector names in the error message.
const NAMES_MAX: usize = 5;

/// The internal topics named in a worker's settings, with their purposes.
pub type InternalTopics = BTreeMap<String, TopicPurpose>;

/// Returns the internal topics named in `settings`, if they are worker settings.
pub fn internal_topics_in(settings: &BTreeMap<String, String>) -> InternalTopics {
    let purposes = [TopicPurpose::Config, TopicPurpose::Offset, TopicPurpose::Status];
    let internal_topics = purposes.into_iter().filter_map(|purpose| Some((settings.get(purpose.setting())?, purpose)));
    internal_topics.map(|(topic, purpose)| (topic.trim().to_owned(), purpose)).collect()
}

/// Fails if `topic` is an internal topic, judging by the worker settings or by its records. `verb` names the operation
/// in the error message, such as `delete`.
pub(super) async fn ensure_not_internal(
    backend: &Arc<dyn Backend>,
    topic: &str,
    internal_topics: &InternalTopics,
    verb: &str,
) -> Result<()> {
    let Some(description) = backend.admin().describe_topic(topic).await? else { return Ok(()) };
    let is_compacted = description.setting("cleanup.policy").is_none_or(|policy| policy.contains("compact"));
    let configured_purpose = internal_topics.get(topic).copied();
    if configured_purpose.is_none() && !is_compacted {
        return Ok(());
    }
    let mut classifier = TopicClassifier::default();
    let stop_at_end = true;
    let scan = read_topic(backend, topic, StartOffset::Beginning, stop_at_end, |batch| {
        for record in &batch.records {
            if let Some(key) = &record.key {
                classifier.add(key, record.value.as_ref());
            }
        }
        // Read a known internal topic to its end, so that the error can list its connectors.
        Ok(configured_purpose.is_some() || !classifier.is_foreign())
    });
    let timed_out = |_| Err(anyhow!("reading it timed out after {} s", SCAN_TIMEOUT.as_secs()));
    let scan_result = timeout(SCAN_TIMEOUT, scan).await.unwrap_or_else(timed_out);
    if let Some(purpose) = configured_purpose.or_else(|| classifier.purpose()) {
        bail!("{}. Add --internal to {verb} it anyway", describe_loss(topic, purpose, &classifier.connectors()));
    }
    match scan_result {
        // Ignore a rejected read, because a user can have permission to delete a topic without permission to read it.
        Err(error) if !matches!(error.downcast_ref(), Some(BackendError::Rejected(_))) => {
            let message = || {
                format!(
                    "cannot read topic {topic} to check whether it is a worker's internal topic; add --internal to \
                     skip this check"
                )
            };
            Err(error).with_context(message)
        }
        _ => Ok(()),
    }
}

/// Describes what an internal topic stores and what would be lost with it.
fn describe_loss(topic: &str, purpose: TopicPurpose, connectors: &BTreeSet<&str>) -> String {
    let (content, consequence) = match purpose {
        TopicPurpose::Config => ("connector configurations", "the connectors are lost"),
        TopicPurpose::Offset | TopicPurpose::ConnectorOffset => ("connector offsets", "the connectors start over"),
        TopicPurpose::Status => ("connector and task statuses", "it is unknown which worker runs them"),
    };
    let more = connectors.len().saturating_sub(NAMES_MAX);
    let more = (more > 0).then(|| format!("{more} more"));
    let names: Vec<&str> = connectors.iter().copied().take(NAMES_MAX).chain(more.as_deref()).collect();
    let names = if names.is_empty() { "currently none".to_owned() } else { names.join(", ") };
    format!("topic {topic} stores {content} ({names}), and without it {consequence}")
}
