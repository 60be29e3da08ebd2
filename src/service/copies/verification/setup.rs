//! Finds the source of a sink, and builds a verification from the configurations of both.

use std::sync::Arc;

use connect_api::{ConnectError, Props, Result};
use connect_backoff::RateLimit;
use connect_config::providers::{SecretScope, hide};
use connect_copy::{Chain, ChainStep, Job, OpenSource, OpenTarget, Verifier};
use connect_pipeline::{StepSettings, TopicSubscription};
use connect_rest_model::{ConnectorType, TableView, Verification};
use connect_storage::table_notes;
use futures_util::FutureExt;
use tracing::Instrument;

use super::Round;
use super::pipeline::{RunningPipeline, to_connect_error};
use crate::runtime::limits::{TopicLimits, TopicUse};
use crate::runtime::wall_clock::wall_clock_ms;
use crate::runtime::{connector_plugin, rate_limit, task_runner};
use crate::service::connection_test::routing::routed_names;
use crate::service::copies::CopyContext;
use crate::service::copies::setup::connectors::titles;
use crate::service::errors::{connector_not_found, redact_secrets};
use crate::service::reads::connector_type;
use crate::service::{HerderError, HerderResult};

/// The topics that a sink subscribes to and may read.
pub(in crate::service) struct SinkTopics {
    subscription: TopicSubscription,
    limits: TopicLimits,
}

impl SinkTopics {
    pub(in crate::service) fn includes(&self, topic: &str) -> bool {
        self.subscription.includes(topic) && self.limits.allows(topic, TopicUse::Read)
    }
}

impl CopyContext {
    /// Returns the only source that writes to the sink's topics. Fails unless both can be verified.
    pub(in crate::service::copies) async fn find_verified_source(&self, sink: &str) -> HerderResult<String> {
        let reject = |reason: &str| Err(HerderError::BadRequest(format!("{sink} cannot be verified: {reason}")));
        if self.target_reader(sink).is_none() {
            let able = titles(&self.deps.registry().copy_targets, |target| target.reader().is_some());
            return reject(&format!("it is not {able}"));
        }

        let topics = self.sink_topics(sink).await?;
        let names: Vec<String> = self.state.connectors().map(|(name, _)| name.to_owned()).collect();

        let mut sources = Vec::new();
        for name in names {
            if self.writes_to(&name, &topics).await {
                sources.push(name);
            }
        }

        match &sources[..] {
            [] => reject("no source connector of this cluster writes to its topics"),
            [source] if self.source_reader(source).is_some() => Ok(source.clone()),
            [_] => {
                let able = titles(&self.deps.registry().copy_sources, |source| source.reader().is_some());
                reject(&format!("its source is not {able}"))
            }
            _ => reject("several source connectors write to its topics; use one sink for each"),
        }
    }

    pub(in crate::service::copies) async fn writes_to(&self, connector: &str, topics: &SinkTopics) -> bool {
        let used = self.active_topics(connector).unwrap_or_default();
        if used.iter().any(|topic| topics.includes(topic)) {
            let config = self.stored_settings(connector).unwrap_or_default();
            return connector_type(&self.deps.registry(), &config) == ConnectorType::Source;
        }
        if !used.is_empty() || self.source_reader(connector).is_none() {
            return false;
        }

        // Its tables are empty, or the workers do not track topics.
        let tables = self.tables(connector).await.unwrap_or_default().tables;
        self.has_routed_table(connector, &tables, topics)
    }

    /// Returns whether the source's transformations are known to send one of these tables to the topics.
    pub(super) fn has_routed_table(&self, source: &str, tables: &[TableView], topics: &SinkTopics) -> bool {
        let config = self.stored_settings(source).unwrap_or_default();
        let names: Vec<String> = tables.iter().filter_map(|table| table.topic.clone()).collect();

        let routed = routed_names(&self.deps.registry(), &config, &names).ok().flatten();
        routed.unwrap_or(names).iter().any(|topic| topics.includes(topic))
    }

    pub(in crate::service::copies) async fn sink_topics(&self, sink: &str) -> HerderResult<SinkTopics> {
        let config = self.resolve_part(sink, self.sink_config(sink)?, |setting| setting.starts_with("topics")).await?;
        let invalid = |error: ConnectError| redact_secrets(HerderError::BadRequest(error.to_string()));

        let subscription = TopicSubscription::from_props(&config).map_err(invalid)?;
        Ok(SinkTopics { subscription, limits: TopicLimits::of(&self.deps.config, sink) })
    }

    fn source_reader(&self, connector: &str) -> Option<OpenSource> {
        self.copy_source(connector)?.reader()
    }

    fn target_reader(&self, connector: &str) -> Option<OpenTarget> {
        self.copy_target(connector)?.reader()
    }

    /// Starts a job on this worker, or returns why it has to wait.
    pub(super) fn spawn_verification(
        &self,
        id: String,
        source: String,
        sink: String,
        tables: Vec<String>,
    ) -> std::result::Result<(), String> {
        let worker_id = self.stores.worker_id.to_string();
        let started_ms = wall_clock_ms();

        let status = Verification { id, source, sink, worker_id, started_ms, ..Default::default() };
        let job = self.deps.verifications.add(status, Box::new(|text| hide(text).into_owned()))?;

        let context = self.clone();
        let work = async move { job.run(context.run_verification(job.clone(), &tables).boxed()).await };
        self.deps.executor.spawn(SecretScope::for_request().wrap(work).in_current_span().boxed());
        Ok(())
    }

    async fn run_verification(&self, job: Arc<Job>, tables: &[String]) -> Result<()> {
        self.verifier(job, None).await?.run(tables).await
    }

    pub(super) async fn verifier(&self, job: Arc<Job>, round: Option<Arc<Round>>) -> Result<Verifier> {
        let Verification { source, sink, .. } = job.status();
        let source_config = self.resolved_settings(&source).await.map_err(to_connect_error)?;
        let sink_config = self.resolved_settings(&sink).await.map_err(to_connect_error)?;

        let readers = self.source_reader(&source).zip(self.target_reader(&sink));
        let (open_source, open_target) =
            readers.ok_or_else(|| ConnectError::config("a connector class has changed"))?;

        let memos = table_notes::cached_memos(&*self.stores.offsets, &source);
        let memos = memos.into_iter().map(|(key, memo)| (key.table, memo.text)).collect();

        let source_side = (open_source(&source_config, &memos)?, self.verified_chain(&source, &source_config)?);

        let mut target = open_target(&sink_config)?;
        let sink_memos = table_notes::cached_memos(&*self.stores.offsets, &sink);
        target.set_memo_keys(sink_memos.into_keys().map(|key| key.table).collect());
        let target_side = (target, self.verified_chain(&sink, &sink_config)?);

        let rate_limit = self.resolved_rate_limit(&source_config)?.min(self.resolved_rate_limit(&sink_config)?);
        let pipeline = RunningPipeline::new(self.clone(), (source, &source_config), (sink, &sink_config)).await;
        let mut pipeline = Box::new(pipeline.map_err(to_connect_error)?);
        pipeline.round = round;

        Ok(Verifier::new(job, source_side, target_side, pipeline, rate_limit))
    }

    /// Also applies the limits of the connector's team.
    pub(super) async fn resolved_settings(&self, name: &str) -> HerderResult<Props> {
        self.resolve_references(name, self.stored_settings(name).ok_or_else(|| connector_not_found(name))?).await
    }

    fn resolved_rate_limit(&self, config: &Props) -> Result<RateLimit> {
        let registry = self.deps.registry();

        rate_limit::of_connector(connector_plugin::find(&registry, config).map_err(to_connect_error)?, config)
    }

    fn verified_chain(&self, connector: &str, config: &Props) -> Result<Chain> {
        let chain = task_runner::transformations(&self.deps.registry(), config).ok();
        let mut chain = chain.filter(|chain| !chain.takes_batches()).ok_or_else(|| {
            let reason = "has a transformation from a JAR or a program";
            ConnectError::config(format!("the copy cannot be compared, because {connector} {reason}"))
        })?;

        let settings = StepSettings::parse_all(config)?;
        let plugins = settings.iter().flat_map(|step| step.predicate.iter().chain([&step.transformation]));
        let steps: Vec<ChainStep<'_>> =
            plugins.map(|it| ChainStep { alias: it.alias(), class: &it.class, settings: &it.settings }).collect();

        // The cause of the error may quote the record.
        let apply = move |record| chain.apply(record).map_err(|error| ConnectError::data(format!("{error} on a row")));
        Chain::new(connector, &steps, Box::new(apply))
    }
}
