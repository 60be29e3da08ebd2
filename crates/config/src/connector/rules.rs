//! Implements the validation rules that involve several connector settings. An "override" is a connector setting such
//! as `producer.override.linger.ms`, which replaces the worker's setting for one Kafka client.

use std::collections::HashSet;

use connect_api::config_def::{HIDDEN, parse_type};
use connect_api::java_text::whole_pattern;
use connect_api::{ConfigDef, ConfigKey, ConfigValue, ExactlyOnceSupport, ParsedValue, Props, Type};
use fancy_regex::Regex;

use super::{ConfigInfo, ConnectorKind, ValidationResults, WorkerDefaults, enables_exactly_once};
use crate::client_settings::{
    ClientKind, SettingProblem, client_settings, definition, is_secret, is_security, translate,
};
use crate::worker::with_prefix;

const TOPICS: &str = "topics";
const TOPICS_REGEX: &str = "topics.regex";
pub(super) const DEAD_LETTER_QUEUE: &str = "errors.deadletterqueue.topic.name";

/// The broker's limit on the length of a topic name.
const MAX_TOPIC_NAME_BYTES: usize = 249;

/// Returns the error message for a null value.
pub fn null_error(name: &str) -> String {
    format!("{name} is null; remove the setting or give it a string value")
}

/// Adds an error for each null value, even if the setting is unknown or has other errors. For the plugin's own
/// settings, [`adjust_for_nulls`] later replaces this result (Java: `AbstractHerder.addNullValuedErrors`).
pub fn reject_nulls(results: &mut ValidationResults, nulls: &[String]) {
    for name in nulls {
        let existing = results.infos.get(name).cloned();
        let definition = existing.as_ref().and_then(|info| info.definition.clone());
        let mut value = null_value(name, definition.as_ref());
        value.errors.push(null_error(name));
        if let Some(ConfigInfo { value: existing, .. }) = existing {
            (value.recommended_values, value.visible) = (existing.recommended_values, existing.visible);
        }
        results.put(ConfigInfo { definition, value });
    }
}

/// Runs a setting's validator on null. Unlike a missing setting, a null one does not get the default value.
fn null_value(name: &str, definition: Option<&ConfigKey>) -> ConfigValue {
    let rejection = definition.and_then(|key| key.validator.as_ref()?.ensure_valid(name, None).err());
    let errors = rejection.map(|reason| format!("{name}: {reason}"));
    ConfigValue { errors: errors.into_iter().collect(), ..ConfigValue::new(name) }
}

/// Corrects a plugin's validation results for null settings, which the plugin saw as missing. Errors that only arise
/// because the setting is missing are removed, and errors from the plugin's custom validation are kept.
pub fn adjust_for_nulls(
    definition: &ConfigDef,
    mut values: Vec<ConfigValue>,
    props: &Props,
    nulls: &[String],
) -> Vec<ConfigValue> {
    if nulls.is_empty() {
        return values;
    }
    let results_if_missing = definition.validate(props);
    let nulls: HashSet<&String> = nulls.iter().collect();
    for value in values.iter_mut().filter(|value| nulls.contains(&value.name)) {
        let if_missing = results_if_missing.iter().find(|result| result.name == value.name);
        let custom_errors = std::mem::take(&mut value.errors);
        let custom_errors =
            custom_errors.into_iter().filter(|error| !if_missing.is_some_and(|result| result.errors.contains(error)));
        let null = null_value(&value.name, definition.key(&value.name));
        (value.value, value.errors) = (null.value, null.errors.into_iter().chain(custom_errors).collect());
    }
    values
}

/// Checks that a sink sets exactly one of `topics` and `topics.regex` and does not consume its own dead letter queue.
pub fn check_sink_topics(results: &mut ValidationResults, props: &Props) {
    let text = |name: &str| props.get(name).map_or("", |text| text.trim());
    let (topics, pattern, dead_letter_topic) = (text(TOPICS), text(TOPICS_REGEX), text(DEAD_LETTER_QUEUE));
    if topics.is_empty() == pattern.is_empty() {
        let reason = if topics.is_empty() {
            "either topics or topics.regex is required"
        } else {
            "only one of topics and topics.regex may be set"
        };
        results.error(TOPICS, reason);
        results.error(TOPICS_REGEX, reason);
    }
    if !dead_letter_topic.is_empty() {
        let reason = || format!("the sink would consume its own dead letter queue {dead_letter_topic}");
        let is_listed = matches!(
            parse_type(Type::List, topics),
            Ok(ParsedValue::List(names)) if names.iter().any(|name| name == dead_letter_topic)
        );
        if is_listed {
            results.error(TOPICS, reason());
        }
        if !pattern.is_empty() && matches_whole(pattern, dead_letter_topic) {
            results.error(TOPICS_REGEX, reason());
        }
    }
}

/// Checks that a sink's consumer group differs from the worker group. Call this after [`check_client_overrides`], which
/// adds `consumer.override.group.id` to the results. Otherwise an error on that setting would be lost.
pub fn check_consumer_group(results: &mut ValidationResults, props: &Props, worker: &WorkerDefaults) {
    const GROUP: &str = "consumer.override.group.id";
    let text = |name: &str| props.get(name).map(|text| text.trim());
    let (setting, group) = match text(GROUP) {
        Some(group) => (GROUP, group.to_owned()),
        None => ("name", format!("connect-{}", text("name").unwrap_or_default())),
    };
    if worker.is_distributed && group == worker.group_id {
        results.error(setting, format!("the consumer group {group} conflicts with the worker's group.id"));
    }
}

/// Returns an error for each invalid name in `topics`, such as one with a trailing comment. In Java, the task fails
/// when the brokers reject such a name. Without this check, a sink here would wait forever for the topic to appear.
pub fn invalid_topic_errors(props: &Props) -> Vec<String> {
    let is_topic_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let is_valid = |name: &&str| {
        name.len() <= MAX_TOPIC_NAME_BYTES && name.chars().all(is_topic_char) && !matches!(*name, "." | "..")
    };
    let names = props.get(TOPICS).map_or("", String::as_str).split(',').map(str::trim);
    let invalid = names.filter(|name| !is_valid(name));
    let error = |name: &str| {
        format!(
            "{TOPICS}: {name:?} is not a valid topic name; use 1 to {MAX_TOPIC_NAME_BYTES} characters from a-z A-Z \
             0-9 . _ -"
        )
    };
    invalid.map(error).collect()
}

/// Equivalent to Java's `Pattern.matches`. A pattern that is invalid or too slow matches nothing. Invalid patterns are
/// reported elsewhere.
fn matches_whole(pattern: &str, text: &str) -> bool {
    whole_pattern(pattern, Regex::new).is_ok_and(|regex| regex.is_match(text).unwrap_or(false))
}

/// Checks that the worker and the plugin meet a source's exactly-once requirements. As in Java,
/// `transaction.boundary=connector` requires plugin support even if the worker does not use transactions yet.
pub fn check_exactly_once(
    results: &mut ValidationResults,
    props: &Props,
    worker: &WorkerDefaults,
    support: ExactlyOnceSupport,
    can_define_boundaries: bool,
) {
    if !worker.is_distributed {
        return;
    }
    let has_value = |name: &str, word: &str| props.get(name).is_some_and(|text| text.trim().eq_ignore_ascii_case(word));
    if has_value("exactly.once.support", "required") {
        if !worker.exactly_once_enabled && !enables_exactly_once(props) {
            results.error(
                "exactly.once.support",
                "cannot be set to required, because exactly.once.source.support is not enabled on the worker; \
                 set exactly.once.enable=true to use transactions for this connector alone",
            );
        }
        match support {
            ExactlyOnceSupport::Supported => {}
            ExactlyOnceSupport::Unsupported => {
                results.error(
                    "exactly.once.support",
                    "the connector does not support exactly-once delivery with this configuration",
                );
            }
            ExactlyOnceSupport::Unknown => {
                results.error(
                    "exactly.once.support",
                    "the connector does not declare whether it supports exactly-once delivery",
                );
            }
        }
    }
    if has_value("transaction.boundary", "connector") && !can_define_boundaries {
        results.error("transaction.boundary", "the connector cannot define its own transaction boundaries");
    }
}

/// Validates the overrides for the clients that the connector uses.
///
/// * A source uses a producer, plus an admin client if it has `topic.creation.*` settings or a dead letter queue.
/// * A sink uses a consumer, or all three clients if it has a dead letter queue.
///
/// In Java, a source with exactly-once delivery or its own offsets topic also creates a consumer and an admin client.
/// connect-node does not create them, so it checks their overrides only for their type and against the override policy.
/// Overrides for any other client have no effect and are omitted from the results.
pub fn check_client_overrides(
    results: &mut ValidationResults,
    kind: ConnectorKind,
    props: &Props,
    worker: &WorkerDefaults,
) {
    let clients = used_clients(kind, props);
    for client in worker.clients_in_java(kind, props) {
        let has_effect = clients.contains(&client);
        let prefix = format!("{}override.", client.prefix());
        let overrides = with_prefix(props, &prefix);
        for (name, text) in &overrides {
            let full_name = format!("{prefix}{name}");
            let mut info = validate_override(client, &full_name, name, text);
            if !worker.client_override_policy.allows(name) {
                let policy = worker.client_override_policy.name();
                info.value
                    .errors
                    .push(format!("{full_name}: the worker's override policy {policy} does not allow this override"));
            }
            // Translate each setting alone so that errors are reported on the right setting. Security settings depend
            // on each other and are checked below.
            let single_override = Props::from([(name.clone(), text.clone())]);
            if has_effect
                && !is_security(name)
                && info.value.errors.is_empty()
                && let Err(error) = client_settings(client, &single_override)
            {
                info.value.errors.push(format!("{prefix}{error}"));
            }
            results.put(info);
        }
        if has_effect {
            check_security(results, client, &prefix, &overrides, worker);
        }
    }
}

/// Returns the kinds of Kafka client that a connector's tasks use.
pub fn used_clients(kind: ConnectorKind, props: &Props) -> &'static [ClientKind] {
    let has_dead_letter_queue = props.get(DEAD_LETTER_QUEUE).is_some_and(|text| !text.trim().is_empty());
    let creates_topics = props.keys().any(|name| name.starts_with("topic.creation."));
    match kind {
        ConnectorKind::Source if creates_topics || has_dead_letter_queue => &[ClientKind::Producer, ClientKind::Admin],
        ConnectorKind::Source => &[ClientKind::Producer],
        ConnectorKind::Sink if has_dead_letter_queue => {
            &[ClientKind::Consumer, ClientKind::Producer, ClientKind::Admin]
        }
        ConnectorKind::Sink => &[ClientKind::Consumer],
    }
}

impl WorkerDefaults {
    /// Returns the [`used_clients`] of a connector, followed by those that only a Java worker would create.
    pub fn clients_in_java(&self, kind: ConnectorKind, props: &Props) -> Vec<ClientKind> {
        let used = used_clients(kind, props);
        let for_offsets: &[ClientKind] = match kind {
            ConnectorKind::Source if has_own_offset_clients(props, self) => &[ClientKind::Consumer, ClientKind::Admin],
            _ => &[],
        };

        used.iter().chain(for_offsets.iter().filter(|client| !used.contains(client))).copied().collect()
    }
}

/// Returns whether Java would give the source separate offset clients (`connectorUsesSeparateOffsetsTopicClients`).
fn has_own_offset_clients(props: &Props, worker: &WorkerDefaults) -> bool {
    let has_offsets_topic = || props.get("offsets.storage.topic").is_some_and(|topic| !topic.trim().is_empty());
    worker.is_distributed && (worker.exactly_once_enabled || has_offsets_topic())
}

/// Validates the type of an override. The result has no definition if the Java client does not define the setting. Java
/// responds with HTTP 500 to a value of the wrong type; here it is a validation error.
fn validate_override(client: ClientKind, full_name: &str, name: &str, text: &str) -> ConfigInfo {
    let mut value = ConfigValue::new(full_name);
    let Some(key) = definition(client, name) else {
        let shown = if is_secret(name) { HIDDEN } else { text };
        return ConfigInfo { definition: None, value: ConfigValue { value: Some(shown.to_owned()), ..value } };
    };
    match parse_type(key.setting_type, text) {
        Ok(parsed) => value.value = Some(if is_secret(name) { HIDDEN.to_owned() } else { parsed.to_string() }),
        Err(error) => value.errors.push(format!("{full_name}: {error}")),
    }
    let definition = Some(ConfigKey { name: full_name.to_owned(), ..key });
    ConfigInfo { definition, value }
}

/// Validates a client's security overrides together, if they include `security.protocol`. All errors are reported on
/// that setting.
fn check_security(
    results: &mut ValidationResults,
    client: ClientKind,
    prefix: &str,
    overrides: &Props,
    worker: &WorkerDefaults,
) {
    let security: Props = overrides
        .iter()
        .filter(|(name, _)| is_security(name))
        .map(|(name, text)| (name.clone(), text.clone()))
        .collect();
    if !security.contains_key("security.protocol") {
        return;
    }
    let (_, mut problems) = translate(client, &security);
    // The worker config may supply the missing settings, unless the client connects to different brokers.
    let uses_other_brokers = worker.overrides_brokers(client, overrides);
    problems.retain(|problem| uses_other_brokers || security.contains_key(&problem.name));
    if !problems.is_empty() {
        let problems: Vec<String> = problems.iter().map(SettingProblem::to_string).collect();
        results.error(&format!("{prefix}security.protocol"), problems.join("; "));
    }
}
