//! Validates connector configurations, before a write or on request, and lists the settings of plugins. All of this
//! runs plugin code through `plugin_calls`.
//!
//! A *chain* is a connector's transformations, predicates and converters.

mod java_chain;
mod redaction;

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConfigDef, ConfigKey, ConfigValue, ConnectError, ExactlyOnceSupport, Props};
use connect_java_host::{DiscoveredPlugin, JavaRuntime, KillHandle, Objection};

use self::redaction::{redact_errors, redact_failure, redact_messages, restore_references};
use super::errors::reference_error;
use super::plugin_calls::{PluginCall, call_plugin, plugin_failure};
use crate::plugins::{Availability, InstalledPlugin, LookupError, PluginCategory, PluginFactory, Registry};
use crate::runtime::block_sinks;
use crate::runtime::chain_plugins::{self, not_in_jar_message};
use crate::runtime::client_hooks::missing_classes;
use crate::runtime::clients;
use crate::runtime::connector_plugin::{self, jar_implementation};
use crate::runtime::connector_runner;
use crate::runtime::deps::Deps;
use crate::runtime::jar_policy::{JarPolicy, Occasion};
use crate::runtime::mirror;
use crate::runtime::plugin_runtime::{ChainReason, PluginSelection, select};
use crate::runtime::references;
use crate::runtime::sink_groups::may_be_sink;
use crate::runtime::unsupported::unsupported_setting;
use crate::service::{HerderError, HerderResult};
use connect_config::WorkerConfig;
use connect_config::client_settings::hooks::PARTITIONER_CLASS;
use connect_config::connector::{
    CONNECTOR_VERSION, ConfigInfos, ConfigWarning, ConnectorKind, ConnectorPlugin, NestedKind, NestedPlugin,
    PluginLookup, TopicCreationGroups, WorkerDefaults, invalid_topic_errors, java_definition, reject_missing_version,
    shared_definition, suspicious_values, unused_settings, used_clients, validate_connector, with_choices, with_labels,
};
use connect_config::providers::ResolvedConfig;
use connect_config::runtime::{PLUGIN_RUNTIME, PluginRuntime};
use connect_config::warnings;
use connect_pipeline::{Failure, Phase, TopicSubscription};
use connect_storage::records::{RawConfig, non_null_settings};
use connect_storage::status_records::UnitId;

const CONNECTOR_CLASS: &str = "connector.class";

/// The plugin call for validating a configuration or listing settings.
const VALIDATE: PluginCall = PluginCall { activity: "validating its configuration", timeout: Duration::from_secs(60) };

/// The worker that a configuration is validated for.
pub(crate) struct ValidatingWorker<'a> {
    pub config: &'a WorkerConfig,
    pub registry: &'a Registry,
    pub is_distributed: bool,
    pub jar_validation: JarValidation,
    pub jar_policy: Option<&'a JarPolicy>,
}

/// Whether a connector from a JAR and its chain are asked to validate their own settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JarValidation {
    Run,
    /// Assumes that they accept them. Their code could create something in another system.
    Skip,
}

impl<'a> ValidatingWorker<'a> {
    fn running(deps: &'a Deps, registry: &'a Registry) -> Self {
        // Only a standalone worker keeps offsets in a file.
        let is_distributed = deps.offset_file.is_none();

        ValidatingWorker {
            config: &deps.config,
            registry,
            is_distributed,
            jar_validation: JarValidation::Run,
            jar_policy: deps.jar_policy.as_deref(),
        }
    }
}

/// Validates a configuration that is about to be written, and returns it with its warnings if it has no errors.
pub async fn check(deps: &Arc<Deps>, config: RawConfig) -> HerderResult<(RawConfig, Vec<ConfigWarning>)> {
    // Resolve outside the plugin call, so that a slow provider does not delay the validation of other connectors.
    let values = references::resolve_config(non_null_settings(&config), &deps.config.providers).await;
    let checked = call_plugin(deps, responsible_unit(&config, ""), VALIDATE, move |deps| {
        deps.registry().redact_secrets_of(&non_null_settings(&config));
        let values = values.map_err(|error| reference_error(&error));
        let mut warnings = warnings::for_settings(&config);
        let error_message = match values.and_then(|values| errors_and_unused_settings(deps, &config, &values)) {
            Ok((errors, mut unused)) if errors.is_empty() => {
                let connector = config.get("name").and_then(Option::as_deref);
                unused.iter().for_each(|warning| tracing::warn!(connector, "{}", warning.message));
                unused.extend(suspicious_values(&config));
                return Ok((config, unused));
            }
            Ok((errors, unused)) => {
                warnings.extend(unused.into_iter().map(|warning| warning.message));
                format_errors(&errors)
            }
            Err(HerderError::BadRequest(message)) => message,
            Err(other) => return Err(other),
        };
        Err(HerderError::BadRequest(with_warnings(error_message, &warnings)))
    });
    checked.await
}

/// Returns every setting with its errors, for `PUT /connector-plugins/{p}/config/validate`. Settings that connect-node
/// does not support yet are not reported as errors here, so that the response matches Java's.
pub async fn validate(deps: &Arc<Deps>, plugin: &str, config: RawConfig) -> HerderResult<ConfigInfos> {
    // As in Java, the class only has to end with the plugin name from the path, ignoring a `Connector` suffix.
    let strip_connector_suffix =
        |name: &str| name.strip_suffix("Connector").filter(|rest| !rest.is_empty()).unwrap_or(name).to_owned();
    if let Some(Some(class)) = config.get(CONNECTOR_CLASS)
        && !strip_connector_suffix(class).ends_with(&strip_connector_suffix(plugin))
    {
        return Err(HerderError::BadRequest(format!(
            "the setting {CONNECTOR_CLASS} is {class:?}, which does not match the plugin {plugin:?} in the path"
        )));
    }
    let resolved = references::resolve_partially(non_null_settings(&config), &deps.config.providers).await;
    let (values, problems) = resolved.map_err(|error| reference_error(&error))?;
    call_plugin(deps, responsible_unit(&config, plugin), VALIDATE, move |deps| {
        deps.registry().redact_secrets_of(&non_null_settings(&config));
        if let Some(reasons) = problems.get(CONNECTOR_CLASS) {
            return Err(HerderError::BadRequest(reasons.join("; ")));
        }
        let resolved = with_resolved(&config, &values);
        let mut checked = validate_resolved(&ValidatingWorker::running(deps, &deps.registry()), &resolved, &values)?;

        checked.warnings = unused_settings(&resolved, checked.configs.iter().map(|info| info.value.name.as_str()));
        checked.warnings.extend(suspicious_values(&config));

        checked.configs.iter_mut().for_each(|info| restore_references(&mut info.value, &values));
        checked.replace_errors_in_bulk(problems);
        Ok(checked)
    })
    .await
}

/// Validates a configuration whose references are resolved. No error contains a value from a config provider.
fn validate_resolved(
    worker: &ValidatingWorker,
    resolved: &RawConfig,
    values: &ResolvedConfig,
) -> HerderResult<ConfigInfos> {
    let defaults = WorkerDefaults::new(worker.config, worker.is_distributed);
    let checked = validate_settings(worker.registry, &defaults, resolved, worker.jar_validation);
    let mut checked = checked.map_err(|error| redact_failure(error, values))?;

    checked.remove_follow_up_errors();
    check_logins(worker, values.settings(), &mut checked);
    check_jar_policy(worker, values.settings(), &mut checked).map_err(|error| redact_failure(error, values))?;
    redact_errors(&mut checked, values);

    Ok(checked)
}

/// Returns the configuration with its references resolved, as plugins see it.
fn with_resolved(config: &RawConfig, values: &ResolvedConfig) -> RawConfig {
    let mut config = config.clone();
    config.extend(values.settings().iter().map(|(name, value)| (name.clone(), Some(value.clone()))));
    config
}

/// Returns the setting definitions of any kind of plugin. For a connector, its own settings come before the common
/// ones.
pub async fn plugin_definition(deps: &Arc<Deps>, name: &str, version: Option<&str>) -> HerderResult<Vec<ConfigKey>> {
    let is_known = find_any(&deps.registry(), name).is_ok();
    deps.plugins.refresh(if is_known { Availability::Installed } else { Availability::Missing }).await;

    let registry = deps.registry();
    let plugin = find_any(&registry, name)?;
    let plugin = version.map_or(Ok(plugin), |version| registry.select_version(plugin, version));
    let plugin = plugin.map_err(|error| HerderError::BadRequest(error.to_string()))?.clone();
    let has_jar = jar_implementation(&registry, &plugin).is_some();
    call_plugin(deps, UnitId::Connector(plugin.class.to_string()), VALIDATE, move |_| {
        let definition = definition(&plugin)?;
        let shared = match plugin.factory {
            PluginFactory::Source(..) => shared_definition(ConnectorKind::Source, None),
            PluginFactory::Sink(..) => shared_definition(ConnectorKind::Sink, None),
            _ => return Ok(definition.keys().to_vec()),
        };
        let java_settings = if has_jar { java_definition() } else { ConfigDef::new() };
        let others = shared.keys().iter().chain(java_settings.keys()).filter(|key| definition.key(&key.name).is_none());
        Ok(definition.keys().iter().chain(others).cloned().collect())
    })
    .await
}

fn find_any<'a>(registry: &'a Registry, name: &str) -> HerderResult<&'a InstalledPlugin> {
    if registry.find_task(name, None).is_ok() {
        return Err(HerderError::BadRequest(format!("{name} is a task class, which has no settings of its own")));
    }
    let found = [
        registry.find_installed(PluginCategory::Connector, name),
        registry.find_installed(PluginCategory::Converter, name),
        registry.find_installed(PluginCategory::HeaderConverter, name),
        registry.find_installed(PluginCategory::Transformation, name),
        registry.find_installed(PluginCategory::Predicate, name),
    ];
    for found in found {
        match found {
            Ok(plugin) => return Ok(plugin),
            Err(LookupError::Unknown { .. }) => {}
            Err(error @ LookupError::Ambiguous { .. }) => return Err(HerderError::BadRequest(error.to_string())),
        }
    }
    Err(HerderError::NotFound(format!("unknown plugin {name:?}; GET /connector-plugins lists the installed plugins")))
}

/// Returns what to blame if validation hangs: the connector, or the plugin if the connector has no name yet.
fn responsible_unit(config: &RawConfig, plugin: &str) -> UnitId {
    let name = config.get("name").and_then(Option::as_deref).unwrap_or(plugin);
    UnitId::Connector(name.to_owned())
}

/// A reason why a configuration cannot be written.
pub(crate) struct SettingError {
    /// The setting, if the validation has attached the error to one.
    pub(crate) setting: Option<String>,
    pub(crate) message: String,
}

/// Returns the errors in a configuration that is about to be written, one sentence each, and warnings about the
/// settings that nothing reads. Runs plugin code on the current thread.
pub(super) fn errors_and_unused_settings(
    deps: &Deps,
    config: &RawConfig,
    values: &ResolvedConfig,
) -> HerderResult<(Vec<SettingError>, Vec<ConfigWarning>)> {
    check_write(&ValidatingWorker::running(deps, &deps.registry()), &with_resolved(config, values), values)
}

/// Like [`errors_and_unused_settings`], for any worker. The references in `config` are already resolved to `values`.
pub(crate) fn check_write(
    worker: &ValidatingWorker,
    config: &RawConfig,
    values: &ResolvedConfig,
) -> HerderResult<(Vec<SettingError>, Vec<ConfigWarning>)> {
    let checked = validate_resolved(worker, config, values)?;
    let unused = unused_settings(config, checked.configs.iter().map(|info| info.value.name.as_str()));

    let mut errors = Vec::new();
    for ConfigValue { name, errors: messages, .. } in checked.configs.iter().map(|info| &info.value) {
        errors.extend(messages.iter().cloned().map(|message| SettingError { setting: Some(name.clone()), message }));
    }

    // A plugin's validation may accept a null setting, but a connector cannot be started with one.
    let unattached = |message| SettingError { setting: None, message };
    errors.extend(checked.missing_null_errors(&null_setting_names(config)).into_iter().map(unattached));

    let more_errors = errors_for_write(worker, &non_null_settings(config), errors.is_empty());
    errors.extend(redact_messages(more_errors, values).into_iter().map(unattached));

    Ok((errors, unused))
}

/// Returns the errors that reject a write, but that Java's validation endpoint does not report.
fn errors_for_write(worker: &ValidatingWorker, props: &Props, is_valid_so_far: bool) -> Vec<String> {
    let registry = worker.registry;
    let mut errors = Vec::from_iter(unsupported_setting(worker.config, props, may_be_sink(registry, props)));

    let plugin =
        props.get(CONNECTOR_CLASS).and_then(|class| registry.find_installed(PluginCategory::Connector, class).ok());

    // As in Java, a missing partitioner rejects the write, and a missing interceptor only fails the tasks.
    let kind = if may_be_sink(registry, props) { ConnectorKind::Sink } else { ConnectorKind::Source };
    let missing = missing_classes(worker.config, registry, plugin, kind, props).into_iter();
    errors.extend(missing.filter(|(name, _)| *name == PARTITIONER_CLASS).map(|(_, error)| error.message().to_owned()));

    match plugin.map(|plugin| &plugin.factory) {
        Some(PluginFactory::Sink(..)) => {
            errors.extend(invalid_topic_errors(props));

            // A `topics.regex` that is valid in Java may use unsupported syntax.
            if is_valid_so_far
                && errors.is_empty()
                && let Err(error) = TopicSubscription::from_props(props)
            {
                errors.push(error.to_string());
            }
        }
        Some(PluginFactory::Source(..)) if worker.config.topic_creation_enable => {
            if let Err(error) = TopicCreationGroups::from_props(props) {
                errors.push(error.to_string());
            }
        }
        _ => {}
    }

    errors
}

/// Adds an error for each of a connector's clients whose login is invalid or not allowed.
fn check_logins(worker: &ValidatingWorker, props: &Props, checked: &mut ConfigInfos) {
    let kind = if may_be_sink(worker.registry, props) { ConnectorKind::Sink } else { ConnectorKind::Source };
    for client in used_clients(kind, props) {
        if let Err(error) = clients::check_login(worker.config, *client, props) {
            checked.replace_errors(&error.setting, vec![error.to_string()]);
        }
    }
    if let Ok(plugin) = connector_plugin::find(worker.registry, props)
        && let Err(error) = mirror::check_logins(worker.config, plugin, props)
    {
        checked.replace_errors(&error.setting, vec![error.to_string()]);
    }
}

/// Adds the objections of an override policy from a JAR to the errors of their settings.
fn check_jar_policy(worker: &ValidatingWorker, props: &Props, checked: &mut ConfigInfos) -> HerderResult<()> {
    let Some(policy) = worker.jar_policy else { return Ok(()) };
    let objections = policy.objections(worker.registry, props, Occasion::Validation);

    for Objection { setting, reason } in objections.map_err(|error| HerderError::Internal(error.to_string()))? {
        let info = checked.configs.iter().find(|info| info.value.name == setting);
        let mut errors = info.map(|info| info.value.errors.clone()).unwrap_or_default();

        errors.push(reason);
        checked.replace_errors(&setting, errors);
    }

    Ok(())
}

/// Validates a configuration. Runs plugin code on the current thread.
pub fn validate_blocking(
    registry: &Registry,
    worker: &WorkerDefaults,
    config: &RawConfig,
) -> HerderResult<ConfigInfos> {
    validate_settings(registry, worker, config, JarValidation::Run)
}

fn validate_settings(
    registry: &Registry,
    worker: &WorkerDefaults,
    config: &RawConfig,
    jar_validation: JarValidation,
) -> HerderResult<ConfigInfos> {
    let props = non_null_settings(config);
    let Some(class) = props.get(CONNECTOR_CLASS) else {
        let message = "connector.class is missing: set it to the connector's class, for example FileStreamSource";
        return Err(HerderError::BadRequest(message.into()));
    };
    let plugin = registry.find_installed(PluginCategory::Connector, class);
    let plugin = plugin.map_err(|error| HerderError::BadRequest(format!("{CONNECTOR_CLASS}: {error}")))?;
    let plugin = registry.apply_jar_first(plugin, connector_plugin::runtime(registry, &props));
    let versions: Vec<String> = registry.versions(plugin).into_iter().map(str::to_owned).collect();
    // Only validation rejects a version that is not installed. A stored connector that requests such a version, for
    // example after a migration, still runs.
    if let Some(Err(reason)) = props.get(CONNECTOR_VERSION).map(|wanted| registry.select_version(plugin, wanted)) {
        return Ok(reject_missing_version(&props, &null_setting_names(config), &reason.to_string(), &versions));
    }
    let worker_converters = [&worker.key_converter, &worker.value_converter, &worker.header_converter];
    let selected = select(registry, plugin, &props, worker_converters.map(|class| Some((class.as_deref()?, None))));
    let plugin = selected.plugin;
    let skips_jars = jar_validation == JarValidation::Skip && plugin.java.is_some();
    let (definition, values, exactly_once_support, can_define_transaction_boundaries) =
        if skips_jars { assume_valid(plugin, &props)? } else { run_connector_validation(plugin, &props)? };
    let available = AvailablePlugins::new(registry, &selected, &props);
    let described = ConnectorPlugin {
        kind: if matches!(plugin.factory, PluginFactory::Source(..)) {
            ConnectorKind::Source
        } else {
            ConnectorKind::Sink
        },
        versions,
        has_jar: available.java.is_some() || jar_implementation(registry, plugin).is_some(),
        definition,
        values,
        exactly_once_support,
        can_define_transaction_boundaries,
    };
    let is_sink = described.kind == ConnectorKind::Sink;
    let mut infos = validate_connector(described, &props, &null_setting_names(config), &available, worker);
    mirror::clear_inherited_values(plugin, &props, &mut infos);
    if is_sink && let Err(error) = block_sinks::reads_blocks(registry, worker.value_converter.as_deref(), &props) {
        infos.replace_errors(block_sinks::TRANSFORMS, vec![error.message().to_owned()]);
    }
    available.reject_broken_plugins(&props, &mut infos);
    if !skips_jars {
        available.validate_java_chain(&props, &mut infos)?;
    }
    // Report a `plugin.runtime` that this worker cannot honour. A malformed value has already been reported by the
    // setting's definition.
    if let (Ok(_), Err(error)) = (PluginRuntime::from_connector_props(&props), selected.check_runtime(&props)) {
        infos.replace_errors(PLUGIN_RUNTIME, vec![error.to_string()]);
    }
    Ok(infos)
}

fn null_setting_names(config: &RawConfig) -> Vec<String> {
    config.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| name.clone()).collect()
}

/// A connector's setting definitions, its validated values, its exactly-once support, and whether it can define
/// transaction boundaries.
type ConnectorValidation = (ConfigDef, Vec<ConfigValue>, ExactlyOnceSupport, bool);

/// Runs the connector plugin's own validation.
fn run_connector_validation(plugin: &InstalledPlugin, props: &Props) -> HerderResult<ConnectorValidation> {
    if let Some(java) = &plugin.java {
        let response = java
            .runtime
            .validate(&java.discovered, props)
            .map_err(|error| validation_failure(&plugin.class, &error))?;
        return Ok((
            definition(plugin)?,
            response.values,
            response.exactly_once_support,
            response.can_define_transaction_boundaries,
        ));
    }
    let connector = connector_runner::make(plugin, &KillHandle::default())
        .map_err(|failure| plugin_failure(&failure, VALIDATE.activity))?;
    let (exactly_once_support, can_define_transaction_boundaries) = match &plugin.factory {
        PluginFactory::Source(make, _) => {
            let source = make().map_err(|error| unusable(&error))?;
            (source.exactly_once_support(props), source.can_define_transaction_boundaries(props))
        }
        _ => (ExactlyOnceSupport::Unknown, false),
    };
    let (definition, mut values) = (with_form_hints(plugin, connector.config()), connector.validate(props));
    // The connector validated with its own definition, which lacks the recommenders that were just added.
    let recommended = definition.validate(props).into_iter().filter(|value| !value.recommended_values.is_empty());
    for ConfigValue { name, recommended_values, .. } in recommended {
        if let Some(value) = values.iter_mut().find(|value| value.name == name && value.recommended_values.is_empty()) {
            value.recommended_values = recommended_values;
        }
    }
    Ok((definition, values, exactly_once_support, can_define_transaction_boundaries))
}

/// Returns what the plugin's own validation would if it accepted everything.
fn assume_valid(plugin: &InstalledPlugin, props: &Props) -> HerderResult<ConnectorValidation> {
    let definition = definition(plugin)?;

    let mut values = definition.validate(props);
    for value in &mut values {
        value.errors.clear();
    }

    Ok((definition, values, ExactlyOnceSupport::Supported, true))
}

/// Adds labels and recommended values to the settings of a Rust plugin. Kafka's own plugins recommend what they do in
/// Java.
fn with_form_hints(plugin: &InstalledPlugin, definition: ConfigDef) -> ConfigDef {
    match plugin.java {
        Some(_) => definition,
        None if plugin.class.starts_with("org.apache.kafka.") => with_labels(&definition),
        None => with_choices(&with_labels(&definition)),
    }
}

/// Logs the JVM stack trace and returns an error with only the message.
fn validation_failure(subject: &str, error: &ConnectError) -> HerderError {
    tracing::error!(
        trace = Failure::new(Phase::Validate, error).trace(),
        "{subject} failed to validate a configuration"
    );
    HerderError::Internal(format!("{subject} failed to validate the configuration: {error}"))
}

/// Returns the settings that the plugin itself defines.
fn definition(plugin: &InstalledPlugin) -> HerderResult<ConfigDef> {
    plugin.config().map(|definition| with_form_hints(plugin, definition)).map_err(|error| unusable(&error))
}

fn unusable(error: &ConnectError) -> HerderError {
    plugin_failure(&Failure::new(Phase::Configure, error), VALIDATE.activity)
}

/// The converters, transformations and predicates available to a connector.
struct AvailablePlugins<'a> {
    registry: &'a Registry,
    /// The connector's configuration.
    props: &'a Props,
    /// Set if the chain runs in a JVM.
    java: Option<&'a JavaRuntime>,
    /// Why the chain runs in a JVM although the connector itself does not.
    reason: Option<&'a ChainReason>,
    /// The connector, if it is in a jar. Plugins from the same location take precedence.
    connector: Option<&'a DiscoveredPlugin>,
}

impl<'a> AvailablePlugins<'a> {
    fn new(registry: &'a Registry, selected: &'a PluginSelection<'a>, props: &'a Props) -> Self {
        match (&selected.plugin.java, &selected.java_chain) {
            (Some(java), _) => AvailablePlugins {
                registry,
                props,
                java: Some(&*java.runtime),
                reason: None,
                connector: Some(&java.discovered),
            },
            (None, Some((reason, java))) => {
                AvailablePlugins { registry, props, java: Some(java), reason: Some(reason), connector: None }
            }
            (None, None) => AvailablePlugins { registry, props, java: None, reason: None, connector: None },
        }
    }

    fn is_usable(&self, plugin: &InstalledPlugin, name: &str) -> bool {
        self.java.is_none_or(|java| chain_plugins::fits_jvm_chain(java, plugin, name, self.props))
    }

    /// Returns the plugin that the connector would use, whose definition applies to its settings.
    fn choose(&self, kind: NestedKind, name: &str, version: Option<&String>) -> Result<&InstalledPlugin, String> {
        let found: Result<&InstalledPlugin, LookupError> = match kind {
            NestedKind::Converter => self.registry.find_installed(PluginCategory::Converter, name),
            NestedKind::HeaderConverter => self.registry.find_installed(PluginCategory::HeaderConverter, name),
            NestedKind::Transformation => self.registry.find_installed(PluginCategory::Transformation, name),
            NestedKind::Predicate => self.registry.find_installed(PluginCategory::Predicate, name),
        };
        let plugin = found.map_err(|error| error.to_string())?;
        if !self.is_usable(plugin, name) {
            return Err(match self.reason {
                Some(reason) => not_in_jar_message(&plugin.class, reason),
                None => format!("{} is not available as a Java plugin, but the connector runs in Java", plugin.class),
            });
        }
        // If the JVM was requested, or chosen because a built-in plugin rejects its settings, use the jar's definition.
        let is_jar_wanted = matches!(
            self.reason,
            Some(ChainReason::Requested | ChainReason::Rejected(..) | ChainReason::IdentityProvider(_))
        );
        Ok(match self.java {
            // Kafka's plugins have the same settings in both implementations. Confluent's have more in the jar.
            Some(_) if is_jar_wanted || !plugin.class.starts_with("org.apache.kafka.") => self
                .registry
                .select_version_or_keep(jar_implementation(self.registry, plugin).unwrap_or(plugin), version),
            Some(_) => self.registry.select_version_or_keep(plugin, version),
            None => connector_plugin::choose_chain_plugin(self.registry, plugin, version),
        })
    }
}

impl PluginLookup for AvailablePlugins<'_> {
    fn find(&self, kind: NestedKind, name: &str, version: Option<&String>) -> Result<NestedPlugin, String> {
        let plugin = self.choose(kind, name, version)?;
        let definition = definition(plugin).map_err(|error| error.to_string())?;
        Ok(NestedPlugin { class: plugin.class.to_string(), definition })
    }

    fn classes(&self, kind: NestedKind) -> Vec<String> {
        let is_of_kind = |plugin: &&InstalledPlugin| match kind {
            NestedKind::Converter => matches!(plugin.factory, PluginFactory::Converter(_)),
            NestedKind::HeaderConverter => matches!(plugin.factory, PluginFactory::HeaderConverter(_)),
            NestedKind::Transformation => matches!(plugin.factory, PluginFactory::Transformation(_)),
            NestedKind::Predicate => matches!(plugin.factory, PluginFactory::Predicate(_)),
        };
        let usable =
            self.registry.installed().filter(is_of_kind).filter(|plugin| self.is_usable(plugin, &plugin.class));
        let mut classes: Vec<String> = usable.map(|plugin| plugin.class.to_string()).collect();
        // Sorted, as in Java.
        classes.sort();
        classes.dedup();
        classes
    }
}

fn format_errors(errors: &[SettingError]) -> String {
    let mut text = format!("Connector configuration is invalid and contains the following {} error(s):", errors.len());
    for error in errors {
        text.push('\n');
        text.push_str(&error.message);
    }
    text
}

/// Appends the config warnings, which may explain why the configuration was rejected.
fn with_warnings(mut message: String, warnings: &[String]) -> String {
    if !warnings.is_empty() {
        message.push_str("\nPossible causes:\n");
        message.push_str(&warnings.join("\n"));
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugins::java_tests::{config, plugin_dir};

    #[test]
    fn converters_cannot_mix_jar_only_and_native_only_plugins() {
        let dir = tempfile::tempdir().unwrap();
        let row = |class: &str, kind: &str| format!(r#""class": "{class}", "type": "{kind}", "version": "1""#);
        let rows = [
            row("a.ThriftConverter", "converter"),
            row("io.confluent.connect.avro.AvroConverter", "converter"),
            row("org.apache.kafka.connect.json.JsonConverter", "converter"),
            row("org.apache.kafka.connect.storage.SimpleHeaderConverter", "header_converter"),
        ];
        plugin_dir(dir.path(), "one", &rows.each_ref().map(String::as_str));
        let own =
            InstalledPlugin::converter("my.OwnConverter", || Err(ConnectError::fatal("not instantiated in this test")));
        let own = own.settings(ConfigDef::new());
        let registry = Registry::built_in().with_installed([own]).with_java(&config(dir.path())).unwrap();
        let worker = WorkerDefaults {
            key_converter: Some("JsonConverter".to_owned()),
            value_converter: Some("JsonConverter".to_owned()),
            header_converter: Some("SimpleHeaderConverter".to_owned()),
            ..WorkerDefaults::default()
        };
        let errors = |settings: &[(&str, &str)]| {
            let source = [("name", "a"), ("connector.class", "FileStreamSource"), ("topic", "t"), ("file", "/f")];
            let config = source.iter().chain(settings);
            let config = config.map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
            let infos = validate_blocking(&registry, &worker, &config).map_err(|error| error.to_string()).unwrap();
            infos.errors().map(str::to_owned).collect::<Vec<_>>()
        };
        let no_errors = Vec::<String>::new();
        assert_eq!(errors(&[("value.converter", "Own")]), no_errors);
        assert_eq!(errors(&[("value.converter", "Thrift"), ("java.options", "-Xmx1g")]), no_errors);
        assert_eq!(errors(&[("java.options", "-Xmx1g")]).len(), 1, "no part of the connector runs in Java");
        let avro = [("key.converter", "Avro"), ("key.converter.rule.executors", "mask")];
        assert_eq!(
            errors(&[&avro[..], &[("value.converter", "Thrift")]].concat()),
            no_errors,
            "the converter in the jar supports rules"
        );
        assert_eq!(errors(&avro), no_errors, "the jar runs, because the built-in converter rejects rules");
        let native = errors(&[&avro[..], &[("plugin.runtime", "native")]].concat());
        assert!(native.iter().any(|error| error.contains("data contract rules")), "{native:?}");
        let contradiction = errors(&[("value.converter", "Thrift"), ("plugin.runtime", "native")]);
        assert!(contradiction.iter().any(|error| error.contains("exists only in a jar")), "{contradiction:?}");
        let both = errors(&[("value.converter", "Thrift"), ("key.converter", "Own")]);
        assert_eq!(both.len(), 1, "{both:?}");
        assert!(
            both[0].starts_with("key.converter: my.OwnConverter") && both[0].contains("value.converter"),
            "{both:?}"
        );
    }

    #[test]
    fn chain_plugin_that_cannot_be_instantiated_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let rows = [
            r#""class": "a.Broken", "type": "converter", "version": "1", "error": "no default constructor""#,
            r#""class": "org.apache.kafka.connect.json.JsonConverter", "type": "converter", "version": "1""#,
        ];
        plugin_dir(dir.path(), "one", &rows);
        let registry = Registry::built_in().with_java(&config(dir.path())).unwrap();

        let settings = [
            ("name", "a"),
            ("connector.class", "FileStreamSource"),
            ("topic", "t"),
            ("file", "/f"),
            ("key.converter", "a.Broken"),
            ("value.converter", "JsonConverter"),
        ];
        let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
        let infos = validate_settings(&registry, &WorkerDefaults::default(), &settings, JarValidation::Run).unwrap();

        let errors: Vec<_> = infos.errors().collect();
        assert_eq!(errors, ["key.converter: a.Broken cannot be instantiated: no default constructor"]);
    }
}
