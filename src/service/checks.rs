//! Checks a running cluster for `GET /cluster/checks`. `connect-node doctor` also uses the submodules to check a worker
//! before it starts.

pub(crate) mod differences;
pub(crate) mod kafka;
mod notices;
pub(crate) mod ordering;
pub(super) mod overlaps;
pub(crate) mod plugins;
pub(crate) mod rollback;
pub(crate) mod teams;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use connect_config::jvm_options::OPEN_JMX_PORT;
use connect_config::providers::hide;
use connect_health::checks::{self, WorkerReport};
use connect_rest_model::{Check, CheckOutcome, ClusterChecks};
use connect_storage::records::non_null_settings;
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use self::kafka::{BROKERS, HISTORY, INTERNAL_TOPICS, MissingTopic, TRANSACTIONS};
use self::plugins::PLUGINS;
use super::herder_query::query_herder;
use super::observe::Observation;
use super::{HerderResult, RequestContext};
use crate::actors::queries::GetHealth;
use crate::runtime::wall_clock::wall_clock_ms;

/// How long the brokers may take. It exceeds the timeout of a connection attempt, whose error names the cause.
const BROKER_TIMEOUT: Duration = Duration::from_secs(6);

/// This finding names a way into the worker, so only administrators may see it.
const JMX: &str = "JMX";

/// Asks a worker to check itself.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SelfCheck {}

impl Observation for SelfCheck {
    const KIND: &'static str = "self-check";
    const TIMEOUT: Duration = Duration::from_secs(8);
    type Answer = WorkerReport;

    async fn answer(self, context: RequestContext) -> HerderResult<WorkerReport> {
        context.check_self().boxed().await
    }
}

/// Asks a worker for the time, in milliseconds since the Unix epoch.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ClockReading {}

impl Observation for ClockReading {
    const KIND: &'static str = "clock";
    const CACHED: bool = false;
    type Answer = i64;

    async fn answer(self, _context: RequestContext) -> HerderResult<i64> {
        Ok(wall_clock_ms())
    }
}

impl RequestContext {
    pub(super) async fn cluster_checks(&self) -> ClusterChecks {
        let (gathered, topics, clocks, notices) = tokio::join!(
            self.gather(SelfCheck {}).boxed(),
            self.check_topics().boxed(),
            self.check_clocks().boxed(),
            notices::check(self).boxed()
        );
        let reports: Vec<_> = gathered.answers.iter().map(|(worker, report)| (worker.as_str(), &**report)).collect();
        let addresses = self.state.members().map(|(id, member)| (id.to_owned(), member.record.gossip_address.clone()));
        let mut checks = checks::combine(&reports, &gathered.missing, &addresses.collect());
        checks.extend(topics.into_iter().chain(clocks).chain(self.check_connectors()).chain(notices));
        checks.extend(differences::check(self));
        checks.iter_mut().for_each(|check| check.message = hide(&check.message).into_owned());

        if !self.author.caller.is_admin() {
            checks.retain(|check| check.name != teams::EDITORS && check.name != JMX);
        }

        ClusterChecks { checks }
    }

    fn is_standalone(&self) -> bool {
        self.deps.offset_file.is_some()
    }

    async fn check_topics(&self) -> Vec<Check> {
        if self.is_standalone() {
            return Vec::new();
        }
        let (admin, config) = (self.deps.internal_backend.admin(), &self.deps.config);
        let topics = kafka::internal_topics(&*admin, config, MissingTopic::Wrong).boxed();
        let (topics, history) = tokio::join!(
            kafka::within(BROKER_TIMEOUT, INTERNAL_TOPICS, topics),
            kafka::within(BROKER_TIMEOUT, HISTORY, kafka::history(&*admin, config).boxed())
        );
        [topics, history].concat()
    }

    fn check_connectors(&self) -> Vec<Check> {
        if self.is_standalone() {
            return Vec::new();
        }

        let registry = self.deps.registry();
        let configs = || self.state.connectors().map(|(_, connector)| non_null_settings(&connector.config.to_raw()));
        let ordering = ordering::check(&registry, &self.deps.config, configs());
        ordering.into_iter().chain(rollback::check(&registry, configs())).collect()
    }

    async fn check_clocks(&self) -> Vec<Check> {
        if self.state.members().len() < 2 {
            return Vec::new();
        }
        let asked_ms = wall_clock_ms();
        let gathered = self.gather(ClockReading {}).await;
        let readings: Vec<_> = gathered.answers.iter().map(|(worker, now_ms)| (worker.as_str(), **now_ms)).collect();
        checks::clocks(&readings, &self.stores.worker_id, asked_ms, wall_clock_ms())
    }

    async fn check_self(&self) -> HerderResult<WorkerReport> {
        let mut checks = kafka::within(BROKER_TIMEOUT, BROKERS, self.check_brokers().boxed()).await;
        let reaches_brokers = checks.iter().all(|check| check.outcome == CheckOutcome::Ok);
        if let Err(reason) = query_herder(&self.stores.herder, GetHealth).await? {
            let remedy = "If this lasts, look for the cause in the worker's log";
            checks.push(Check::failure("workers", format!("the worker runs no tasks: {reason}"), remedy));
        }
        // Without the brokers, the outcome of earlier writes says nothing about the next one.
        if reaches_brokers {
            checks.extend(self.check_transactions());
        }
        checks.extend(self.check_plugins());
        checks.extend(self.check_access());
        checks.extend(self.check_jmx());
        checks.extend(teams::check(&self.deps.access));
        checks.extend(self.check_history_writes());
        let members = self.cluster(None).await?.members;
        let unheard = members.iter().filter(|member| member.heard == Some(false)).map(|it| it.worker_id.clone());
        let unheard = members.iter().any(|member| member.heard.is_some()).then(|| unheard.collect());
        let registry = self.deps.registry();
        let plugins = registry.installed().filter(|plugin| plugin.can_run());
        let plugins = plugins.map(|plugin| format!("{} {}", plugin.class, plugin.version)).collect();
        let access_hash = self.deps.access.rules_hash();
        Ok(WorkerReport { checks, unheard, plugins, settings: self.group_wide_settings(), access_hash })
    }

    fn check_access(&self) -> Vec<Check> {
        let remedy = "Correct what the worker's log reports; the worker then recovers without a restart";
        let problems = self.deps.access.problems();
        if problems.is_empty() {
            return vec![Check::ok("access files")];
        }
        problems.into_iter().map(|problem| Check::failure("access files", problem, remedy)).collect()
    }

    fn check_jmx(&self) -> Option<Check> {
        let is_open = self.deps.config.warnings.iter().any(|warning| warning == OPEN_JMX_PORT);

        is_open.then(|| Check::warning(JMX, OPEN_JMX_PORT, "Then restart the worker"))
    }

    /// Reports what the worker has found out by writing entries, which the rights on the topic need not show.
    fn check_history_writes(&self) -> Option<Check> {
        let remedy = "The worker keeps trying, so it needs no restart";
        self.deps.history.write_problem().map(|problem| kafka::no_history(&self.deps.config, &problem, remedy))
    }

    async fn check_brokers(&self) -> Vec<Check> {
        let error = self.deps.backend.admin().cluster_id().await.err();
        let failure = |error| kafka::connection_failure(BROKERS, &self.deps.config.bootstrap_servers, &error, "");
        Check::or_ok(BROKERS, error.map(failure))
    }

    /// Reports what the worker has found out by writing to the config topic, which it did when it joined.
    fn check_transactions(&self) -> Vec<Check> {
        if self.is_standalone() {
            return Vec::new();
        }
        let remedy = "Remove the cause, after which the worker returns to transactions by itself";
        let cause = self.stores.config.no_transactions();
        let finding = cause.map(|cause| kafka::no_transactions(&self.deps.config, &cause.reason, remedy));
        Check::or_ok(TRANSACTIONS, finding)
    }

    /// Names classes but no connectors, which the caller may not be allowed to see.
    fn check_plugins(&self) -> Vec<Check> {
        let registry = &self.deps.registry();
        let mut absent = BTreeSet::new();
        for (_, connector) in self.state.connectors() {
            let settings = non_null_settings(&connector.config.to_raw());
            let named = plugins::referenced(&settings).filter(|plugin| !plugin.name.contains("${"));
            absent.extend(named.filter(|plugin| plugins::usable(registry, plugin).is_none()).map(|it| it.name));
        }
        let message = format!("connectors use plugins that are missing: {}", checks::list(&Vec::from_iter(&absent)));
        let remedy = match self.deps.plugins.is_reloading() {
            true => "Install them in plugin.path",
            false => "Put their JARs in plugin.path, and restart the worker",
        };
        let failure = (!absent.is_empty()).then(|| Check::failure(PLUGINS, message, remedy));
        let warnings = plugins::unusable(registry).into_iter().chain(plugins::broken_programs(registry));
        Check::or_ok(PLUGINS, failure.into_iter().chain(warnings).chain(plugins::java_problems(registry)))
    }

    /// Returns the settings whose difference would make a connector behave differently after a move.
    fn group_wide_settings(&self) -> BTreeMap<String, String> {
        let config = &self.deps.config;
        let class = |name: &str| name.rsplit('.').next().unwrap_or(name).trim_end_matches("Converter").to_owned();
        let settings = [
            ("the version", env!("CARGO_PKG_VERSION").to_owned()),
            ("key.converter", class(&config.key_converter.class)),
            ("value.converter", class(&config.value_converter.class)),
            ("header.converter", class(&config.header_converter.class)),
            ("offset.storage.topic", config.offset_storage.name.clone()),
            ("exactly.once.source.support", format!("{:?}", config.exactly_once_source).to_lowercase()),
            ("scheduled.rebalance.max.delay.ms", config.scheduled_rebalance_max_delay.as_millis().to_string()),
            ("history.enable", config.history.is_enabled.to_string()),
            ("history.topic", config.history.topic.clone()),
        ];

        settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
