//! Ends a copy, and removes the data that would make a new copy of the same name skip or mix up rows.

use std::time::Duration;

use connect_access::Role;
use connect_api::Props;
use connect_rest_model::EndedCopy;
use connect_storage::config_records::TargetState;
use connect_storage::offset_fences::ChangeScope;
use connect_storage::offset_store::{OffsetError, OffsetStore};
use connect_storage::table_notes;
use futures_util::FutureExt;
use tokio::time::{Instant, sleep, timeout};

use super::own_topics::{CopyTopics, login_of};
use super::stored::StoredCopy;
use crate::actors::queries::AreTasksStopped;
use crate::runtime::connector_plugin;
use crate::runtime::sink_groups::consumer_group;
use crate::service::context::WRITE_TIMEOUT;
use crate::service::copies::CopyContext;
use crate::service::errors::{broker_error, offset_read_error, offset_write_error};
use crate::service::herder_query::query_herder;
use crate::service::{HerderError, HerderResult, Precondition};

/// How long to wait for a sink to publish, for old tasks to stop, and for deleted topics to disappear.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const HIDING_PENDING: &str =
    "The last change of the copy has not reached the target, which may still have the values that it hides.";

impl CopyContext {
    /// The connectors are deleted last, so that a request that fails can be repeated.
    pub(in crate::service) async fn end_copy(
        &self,
        name: &str,
        drops_resources: bool,
        is_dry_run: bool,
    ) -> HerderResult<EndedCopy> {
        let copy = self.whole_or_partial_copy(name, Role::Edit)?;
        let source_config = self.stored_settings(&copy.source);
        let resources = if source_config.is_some() { self.external_resources(&copy.source)? } else { Vec::new() };

        let existing = copy.connectors().into_iter().filter(|it| self.state.connector(it).is_some());
        let connectors: Vec<String> = existing.cloned().collect();
        let mut warnings = Vec::from_iter(self.is_hiding_pending(&copy).then(|| HIDING_PENDING.to_owned()));
        if source_config.is_none() {
            warnings.extend(self.left_by_deleted_source(&copy.source).boxed().await);
        }

        if is_dry_run {
            let topics = self.topics_of_copy(&copy).boxed().await?;
            return Ok(response(&copy, connectors, resources, topics, warnings));
        }

        // This needs the source's memos.
        if drops_resources && source_config.is_some() {
            self.drop_resources(&copy.source).boxed().await.map_err(with_way_out)?;
        }

        for connector in &connectors {
            // A copy whose target is gone must still be able to end.
            if timeout(WAIT_TIMEOUT, self.await_published(connector).boxed()).await.is_err() {
                warnings
                    .push(format!("The target may lack the last changes: {connector} did not publish them in time."));
            }

            self.set_target_state(connector.clone(), TargetState::Stopped).boxed().await?;
        }

        let last_stopped = connectors.last().ok_or(HerderError::Lost)?;
        let topics = self.remove_data(&copy, last_stopped, &source_config.unwrap_or_default()).boxed().await?;

        for connector in &connectors {
            self.delete(connector.clone(), Precondition::default()).boxed().await?;
        }

        Ok(response(&copy, connectors, resources, topics, warnings))
    }

    /// Nothing can be dropped without the connector's login.
    async fn left_by_deleted_source(&self, source: &str) -> Option<String> {
        let config = self.deleted_settings(source).await?;
        let registry = self.deps.registry();
        let statements =
            registry.copy_source(connector_plugin::find(&registry, &config).ok()?)?.drop_statements(&config);
        if statements.is_empty() {
            return None;
        }

        let has_changed_tables = table_notes::has_any(&*self.stores.offsets, source, |key| self.is_undo_memo(key));
        let identities = if has_changed_tables { " Its tables keep the replica identities that it set." } else { "" };

        Some(format!(
            "{source} was deleted before. Unless that was done with --drop-resources, run in its database: {};{identities}",
            statements.join("; ")
        ))
    }

    /// Deletes a copy's topics and stored state. Its other connector must have been stopped or deleted before
    /// `last_stopped`. While a topic remains, so does the state, which shows whose topic it is.
    pub(super) async fn remove_data(
        &self,
        copy: &StoredCopy,
        last_stopped: &str,
        source_config: &Props,
    ) -> HerderResult<CopyTopics> {
        self.await_copy_stopped(copy, last_stopped).boxed().await?;
        self.forget_verification(&copy.sink).boxed().await;

        let mut topics = self.topics_of_copy(copy).boxed().await?;
        if !topics.deletable.is_empty() {
            self.delete_group_offsets(&copy.sink, &topics.deletable).boxed().await?;
            self.delete_topics(copy, &mut topics).boxed().await?;
            self.await_topics_deleted(copy, &topics.deletable).boxed().await?;

            tracing::info!(copy = copy.name, topics = topics.deletable.len(), "deleted the topics of an ended copy");
        }

        if topics.obstacles.is_empty() {
            let source_store = self.resolve_store(&copy.source, source_config).boxed().await?;
            self.clear_state(copy, &*source_store).boxed().await.map_err(|error| offset_write_error(&error))?;
        }
        Ok(topics)
    }

    /// Returns whether a connector, which may have been deleted, has offsets or notes on tables.
    pub(super) async fn has_stored_state(&self, connector: &str) -> HerderResult<bool> {
        let store = &*self.stores.offsets;
        let offsets = store.all(connector).await.map_err(|error| offset_read_error(&error))?;

        Ok(!offsets.is_empty() || table_notes::has_any(store, connector, |key| !self.is_undo_memo(key)))
    }

    async fn await_copy_stopped(&self, copy: &StoredCopy, last_stopped: &str) -> HerderResult<()> {
        let stop_offset = self.await_tasks_stopped(last_stopped).await?;
        let deadline = Instant::now() + WAIT_TIMEOUT;

        for connector in copy.connectors() {
            let query = || AreTasksStopped { connector: connector.clone(), stop_offset };

            while !query_herder(&self.stores.herder, query()).await? {
                pause_until_retry(deadline, &format!("the tasks of {connector} have not stopped yet")).await?;
            }
        }

        self.stores.offsets.await_open_transactions(WAIT_TIMEOUT).await.map_err(|error| offset_read_error(&error))
    }

    /// The brokers drop the offsets of a deleted topic themselves, but not at once. So a missing right is no error.
    async fn delete_group_offsets(&self, sink: &str, topics: &[String]) -> HerderResult<()> {
        let settings = login_of(sink);
        let group = consumer_group(&self.deps.config, sink, &settings);
        let offsets = self.group_clients(&settings)?.offsets;

        let deletion = async {
            let mut partitions: Vec<_> = offsets.all(&group).await?.into_iter().map(|(it, _)| it).collect();
            partitions.retain(|partition| topics.iter().any(|topic| **topic == *partition.topic));

            if partitions.is_empty() { Ok(()) } else { offsets.delete(&group, &partitions).await }
        };

        match deletion.await {
            Err(error) if error.is_retriable() => Err(broker_error(&error, "cannot delete the sink's offsets")),
            _ => Ok(()),
        }
    }

    /// A new source would not create a topic that the brokers still list.
    async fn await_topics_deleted(&self, copy: &StoredCopy, topics: &[String]) -> HerderResult<()> {
        let admin = self.admin_of(copy)?;
        let deadline = Instant::now() + WAIT_TIMEOUT;

        loop {
            let listed = self.read_topic("the list of topics", admin.list_topics()).await?;
            let Some(topic) = topics.iter().find(|topic| listed.contains_key(*topic)) else { return Ok(()) };

            pause_until_retry(deadline, &format!("the brokers still list the deleted topic {topic}")).await?;
        }
    }

    async fn clear_state(&self, copy: &StoredCopy, source_store: &dyn OffsetStore) -> Result<(), OffsetError> {
        let store = &*self.stores.offsets;
        reset_offsets(source_store, &copy.source).await?;

        for connector in copy.connectors() {
            reset_offsets(store, connector).await?;
            self.clear_copy_progress(connector).await?;
            table_notes::clear(store, connector, &|key| !self.is_undo_memo(key)).await?;
        }

        store.await_open_transactions(WAIT_TIMEOUT).await
    }
}

fn with_way_out(error: HerderError) -> HerderError {
    let extend = |message: String| {
        format!(
            "{}. To end the copy and leave its source as it is, pass --keep-resources",
            message.trim_end_matches('.')
        )
    };

    match error {
        HerderError::BadRequest(message) => HerderError::BadRequest(extend(message)),
        HerderError::Conflict(message) => HerderError::Conflict(extend(message)),
        HerderError::Unavailable(message) => HerderError::Unavailable(extend(message)),
        HerderError::Internal(message) => HerderError::Internal(extend(message)),
        error => error,
    }
}

/// Also fences the commits of old tasks that are still in flight.
async fn reset_offsets(store: &dyn OffsetStore, connector: &str) -> Result<(), OffsetError> {
    let removals: Vec<_> = store.all(connector).await?.into_iter().map(|(partition, _)| (partition, None)).collect();

    store.change(connector, &removals, ChangeScope::All, WRITE_TIMEOUT).await
}

async fn pause_until_retry(deadline: Instant, problem: &str) -> HerderResult<()> {
    if Instant::now() >= deadline {
        return Err(HerderError::Unavailable(format!("{problem}; repeat the request")));
    }

    sleep(POLL_INTERVAL).await;
    Ok(())
}

fn response(
    copy: &StoredCopy,
    connectors: Vec<String>,
    resources: Vec<String>,
    topics: CopyTopics,
    mut warnings: Vec<String>,
) -> EndedCopy {
    let warning = |cause: &String| format!("Topics remain and keep the name {} taken: {cause}.", copy.name);
    warnings.extend(topics.obstacles.iter().map(warning));

    EndedCopy { connectors, topics: topics.deletable, resources, warnings }
}
