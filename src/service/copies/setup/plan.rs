//! Derives the two connectors of a copy from a request and the worker's settings. It does no I/O.

use connect_api::Props;
use connect_config::WorkerConfig;
use connect_config::override_policy::OverridePolicy;
use connect_config::worker::brokers;
use connect_copy::settings::set;
use connect_copy::spec::CopyConfigs;
use connect_copy::table_list::ListKind;
use connect_copy::{CopyConnector, CopySource, CopyTarget, Endpoint, NewCopy, TopicStorage, URL_CHECK, check};
use connect_rest_model::{CheckOutcome, PlannedConnector, ReplicationPlan, ReplicationRequest};
use twox_hash::XxHash3_64;

use super::connectors::target_for;
use super::options::{LISTS, OptionMapper, TABLE_LIST};
use super::private_topics;
use crate::plugins::Registry;

const TOPIC_PREFIX: &str = "topic.prefix";
const TOPICS_REGEX: &str = "topics.regex";

/// Leaves room for a suffix within the 63 bytes of a slot's name.
const NAME_BYTES_MAX: usize = 40;

/// The number of copies of one database that get a name by default.
const DEFAULT_NAMES_MAX: usize = 100;

/// librdkafka sends a request for each table's batch. With the default of 5 ms, a backlog of small transactions over
/// 100 tables costs the broker more than twice the CPU time.
pub(super) const EVENTS_LINGER: (&str, &str) = ("producer.override.linger.ms", "50");

/// A valid request.
pub(super) struct Planner<'a> {
    pub request: &'a ReplicationRequest,
    worker: &'a WorkerConfig,
    pub source: &'static dyn CopySource,
    pub target: &'static dyn CopyTarget,
    pub source_endpoint: Endpoint,
    pub target_endpoint: Endpoint,
    /// The settings that the request's options stand for.
    chosen: CopyConfigs,
}

impl<'a> Planner<'a> {
    /// Its plans only identify a copy until [`Planner::with_options`] is called.
    pub(super) fn new(
        request: &'a ReplicationRequest,
        source: &'static dyn CopySource,
        registry: &Registry,
        worker: &'a WorkerConfig,
    ) -> Result<Self, String> {
        let source_endpoint = source.endpoint(&request.source).map_err(|error| format!("the source URL {error}"))?;

        let target = target_for(registry, &request.target.url)?;
        let target_endpoint =
            target.endpoint(&request.target, source).map_err(|error| format!("the target URL {error}"))?;

        // This compares only text. The connection test also recognizes other addresses of one server.
        if source_endpoint.identities.iter().any(|identity| target_endpoint.identities.contains(identity)) {
            return Err("the target is the source database itself; choose another database".into());
        }

        let is_valid = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_name_character);
        if !request.name.as_deref().is_none_or(is_valid) {
            return Err(format!("the name must have 1 to {NAME_BYTES_MAX} letters, digits, hyphens and underscores"));
        }

        let chosen = CopyConfigs::default();
        Ok(Planner { request, worker, source, target, source_endpoint, target_endpoint, chosen })
    }

    pub(super) fn with_options(self) -> Result<Self, String> {
        let request = self.request;
        let mapper = self.mapper();
        let options = request.options();

        if request.update && request.prepare_schema {
            return Err("only a new copy can prepare the target's schema".to_owned());
        }

        if request.private_topics {
            private_topics::check_requested(self.source, &request.source.settings)?;
            private_topics::check_requested(self.target, &request.target.settings)?;
        }

        // An empty list, as from an unset variable, must not make a new copy take all tables.
        if let Some(list) = request.tables.as_ref().filter(|_| !request.update) {
            ListKind::Tables.to_expressions(list, &mapper.default_schema)?;
        }

        let mut chosen = CopyConfigs { source: Props::new(), sink: self.target_endpoint.settings.clone() };
        chosen.sink.extend(request.target.settings.clone());
        mapper.complete(&options, &mut chosen, true);
        mapper.apply(&options, &mut chosen)?;

        let is_chosen = |setting: &str| setting != TABLE_LIST && chosen.source.contains_key(setting);
        if let Some(list) =
            LISTS.iter().find(|it| is_chosen(it.setting) && request.source.settings.contains_key(it.setting))
        {
            return Err(format!("the source setting {} would replace the {}; give only one", list.setting, list.title));
        }

        // The user's own settings are added last, where the override policy does not remove them.
        chosen.sink.retain(|setting, _| !request.target.settings.contains_key(setting));
        Ok(Planner { chosen, ..self })
    }

    pub(super) fn mapper(&self) -> OptionMapper {
        let Planner { request, source, target, .. } = *self;

        OptionMapper {
            source,
            target,
            default_schema: source.default_schema().unwrap_or(&self.source_endpoint.database).to_owned(),
            is_same_product: source.product_of(&request.source.url) == target.product_of(&request.target.url),
            topics: topic_storage(self.worker),
        }
    }

    /// Returns the names that the copy may have, the preferred one first.
    pub(super) fn names(&self) -> Vec<String> {
        if let Some(name) = &self.request.name {
            return vec![name.clone()];
        }

        let mut base = self.source_endpoint.database.replace(|character| !is_name_character(character), "_");
        base.truncate(NAME_BYTES_MAX - format!("_{DEFAULT_NAMES_MAX}").len());

        let numbered = (2..=DEFAULT_NAMES_MAX).map(|number| format!("{base}_{number}"));
        std::iter::once(base.clone()).chain(numbered).collect()
    }

    /// Returns the plan. Its configurations still have their secrets.
    pub(super) fn plan(&self, name: &str) -> ReplicationPlan {
        let source = self.finish(self.plan_source(name), &self.request.source.settings);
        let mut sink = self.finish(self.plan_sink(name, &source.config), &self.request.target.settings);
        self.check_brokers(&mut sink);

        ReplicationPlan { name: name.to_owned(), source, sink, ..ReplicationPlan::default() }
    }

    fn plan_source(&self, name: &str) -> PlannedConnector {
        let mut source = connector(format!("{name}-source"), self.source, &self.source_endpoint);

        set(&mut source.config, &[(TOPIC_PREFIX, name)]);
        set(&mut source.config, self.source.settings_for(self.target));
        source.config.extend(self.chosen.source.clone());

        if self.request.private_topics {
            private_topics::apply_preset(self.source, self.source.preset_for(self.target), &mut source.config);
        } else {
            set(&mut source.config, &[EVENTS_LINGER]);
        }

        let identity = [&self.worker.group_id, name, &self.source_endpoint.location, &self.target_endpoint.location];
        let copy = NewCopy {
            name,
            id: XxHash3_64::oneshot(identity.join(" ").as_bytes()) as u32,
            source: &self.source_endpoint,
            target: &self.target_endpoint,
            requested: &self.request.source.settings,
        };
        self.source.plan(&copy, &mut source);

        source.creates.push(format!("a topic {name}.* for each table"));
        if !self.worker.topic_creation_enable {
            let message = "the worker has topic.creation.enable=false, so topics get the brokers' defaults";
            let remedy = "Create each topic with one partition, and with room for the largest row.";
            source.checks.push(check(CheckOutcome::Warning, "topics", message, remedy));
        }
        source
    }

    fn plan_sink(&self, name: &str, source_config: &Props) -> PlannedConnector {
        let mut sink = connector(format!("{name}-sink"), self.target, &self.target_endpoint);

        set(&mut sink.config, &[(TOPICS_REGEX, &format!(r"{name}\..+"))]);
        sink.config.extend(self.chosen.sink.clone());
        if self.request.private_topics {
            private_topics::apply_preset(self.target, self.target.preset(), &mut sink.config);
        }

        let when = if self.source.states_definitions(source_config) { "" } else { ", when its first row arrives" };
        sink.creates.push(format!("{}{when}", self.target.new_tables()));
        sink.creates.extend(self.target.own_tables(&sink.config));
        sink
    }

    /// Fails the plan if the worker's settings would make the sink read other brokers than the source writes to.
    fn check_brokers(&self, sink: &mut PlannedConnector) {
        let worker = self.worker;
        let is_split =
            worker.consumes_from_other_brokers(&Props::new()) && brokers(&worker.consumer) != brokers(&worker.producer);

        if is_split && !sink.config.contains_key("consumer.override.bootstrap.servers") {
            let message = "the worker's consumer.bootstrap.servers names other brokers than the source writes to";
            let remedy =
                "Give the sink consumer.override.bootstrap.servers with the source's brokers, and their login.";
            sink.checks.push(check(CheckOutcome::Failure, "client settings", message, remedy));
        }
    }

    /// Removes the client overrides that the worker forbids, and applies the user's settings.
    fn finish(&self, mut connector: PlannedConnector, settings: &Props) -> PlannedConnector {
        connector.config.retain(|setting, _| suits_brokers(&self.worker.bootstrap_servers, setting));
        connector.config.retain(|setting, value| match forbidden_override(self.worker, setting) {
            Some((client, name)) => {
                let (verb, remedy) = match self.worker.client_override_policy {
                    OverridePolicy::Jar(_) => ("may not", "Add it to the connector's settings"),
                    _ => ("does not", "Allow it"),
                };
                let message = format!("the worker's override policy {verb} allow {setting}");
                let remedy = format!("{remedy}, or set {client}.{name}={value} in the worker.");
                connector.checks.push(check(CheckOutcome::Warning, "client settings", &message, &remedy));
                false
            }
            None => true,
        });

        connector.config.extend(settings.clone());
        connector.config.insert("name".to_owned(), connector.name.clone());
        connector
    }
}

/// Returns whether two configurations connect the same database to the same topics.
pub(super) fn is_same_connector(plugin: &dyn CopyConnector, planned: &Props, stored: &Props) -> bool {
    plugin.identity_settings().iter().chain(&[TOPIC_PREFIX, TOPICS_REGEX]).all(|setting| {
        let [planned, stored] = [planned, stored].map(|config| config.get(*setting).map(|it| identity(it)));
        planned == stored
    })
}

/// Removes the parameters of a URL, which may have been tuned. A pattern such as `(?-i)shop` stays whole.
fn identity(value: &str) -> &str {
    value.split('?').next().filter(|start| start.contains(':')).unwrap_or(value)
}

/// Returns the client and its setting, if this is an override that the worker does not allow. A policy from a JAR
/// might reject any override, and with it the whole copy.
pub(super) fn forbidden_override<'a>(worker: &WorkerConfig, setting: &'a str) -> Option<(&'a str, &'a str)> {
    let policy = &worker.client_override_policy;

    setting
        .split_once(".override.")
        .filter(|(_, name)| matches!(policy, OverridePolicy::Jar(_)) || !policy.allows(name))
}

/// Returns false for a recommended setting that these brokers cannot serve. Event Hubs has no lz4, and small messages.
pub(super) fn suits_brokers(bootstrap_servers: &str, setting: &str) -> bool {
    let is_event_hubs = bootstrap_servers.to_ascii_lowercase().contains(".servicebus.");

    !(is_event_hubs && matches!(setting, "producer.override.compression.type" | "producer.override.max.request.size"))
}

pub(super) fn topic_storage(worker: &WorkerConfig) -> TopicStorage {
    match &worker.bootstrap_servers {
        servers if servers.starts_with("embedded:") => TopicStorage::Directory,
        servers if connect_backend::is_single_process(servers) => TopicStorage::Memory,
        _ => TopicStorage::Kafka,
    }
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '_')
}

fn connector(name: String, plugin: &dyn CopyConnector, endpoint: &Endpoint) -> PlannedConnector {
    let mut connector = PlannedConnector { name, database: endpoint.location.clone(), ..PlannedConnector::default() };

    let class = plugin.classes().first().copied().unwrap_or_default();
    set(&mut connector.config, &[("connector.class", class), ("tasks.max", "1")]);

    let recommended = plugin.recommended();
    connector.config.extend(recommended.general);
    connector.config.extend(recommended.copy_only);
    connector.config.extend(endpoint.settings.clone());

    for problem in &endpoint.problems {
        let outcome = if problem.is_fatal { CheckOutcome::Failure } else { CheckOutcome::Warning };
        connector.checks.push(check(outcome, URL_CHECK, &problem.message, problem.remedy));
    }
    connector
}
