//! Validates configurations and offset changes with plugins that are not running. Requests go to a dedicated JVM, which
//! starts with the first request and exits a minute after the last.
//!
//! If all requests were for one connector and that connector then starts, it takes over this JVM. That saves a JVM
//! startup, which accounts for most of the time to the first record. Later requests get a new JVM, so they cannot harm
//! a running connector.
//!
//! Requests run concurrently, because a plugin may connect to its database or hang. If a request hangs, the JVM is
//! killed, and the other requests in flight are retried once in a new JVM.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConfigValue, ConnectError, ErrorKind, ExactlyOnceSupport, Props, Result};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};

use super::chain::PluginSpec;
use super::error::JvmError;
use super::jvm::Jvm;
use super::jvm_pool::{JvmKey, JvmOwner};
use super::unit::{connector_name, jvm_options, with_settings};
use super::wire::{FrameBuilder, Payload, ToHost};
use super::{DiscoveredPlugin, JavaPluginKind, JavaRuntime, PluginLocation};

/// Timeout for a request, including JVM startup. The worker allows one minute for a validation.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(50);

/// How long the JVM is kept after the last request. This is longer than the request timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of validating a configuration with a plugin.
#[derive(Debug, Clone, PartialEq)]
pub struct ValidationResult {
    /// Each setting and its errors.
    pub values: Vec<ConfigValue>,
    /// Whether the source supports exactly-once delivery with this configuration.
    pub exactly_once_support: ExactlyOnceSupport,
    /// Whether the source's tasks can define transaction boundaries.
    pub can_define_transaction_boundaries: bool,
}

#[derive(Default)]
pub struct Validator(Arc<Mutex<ValidatorState>>);

#[derive(Default)]
struct ValidatorState {
    last: Option<LastJvm>,
    /// Number of requests so far. An idle timer compares it to detect that a later request has arrived.
    request_count: u64,
}

/// The JVM that served the last request.
struct LastJvm {
    jvm: Arc<Jvm>,
    /// The key of the connector that may take over this JVM. `None` if the JVM has served several connectors.
    reusable_for: Option<JvmKey>,
}

impl Validator {
    /// Validates a configuration with `plugin`.
    pub async fn validate(
        &self,
        java: &JavaRuntime,
        plugin: &DiscoveredPlugin,
        props: &Props,
    ) -> Result<ValidationResult> {
        let host_props = [("class", plugin.class.to_string()), ("at", plugin.location.to_string())];
        let host_props = host_props.map(|(name, value)| (name.to_owned(), value)).into();
        let mut request = FrameBuilder::request(ToHost::Validate);
        request.props(&with_settings(host_props, props));
        let response = self.send_request(java, &plugin.class, props, &request).await?.required_text()?;
        parse_validation(&response)
    }

    /// Validates each converter, transformation and predicate against its own settings. `connector` is the location of
    /// their connector, and `props` is its configuration.
    pub async fn validate_chain_plugins(
        &self,
        java: &JavaRuntime,
        connector: Option<&PluginLocation>,
        plugins: &[(JavaPluginKind, &PluginSpec)],
        props: &Props,
    ) -> Result<Vec<Result<Vec<ConfigValue>>>> {
        let mut host_props: Props = [("config.name".to_owned(), connector_name(props).to_owned())].into();
        for (index, (kind, plugin)) in plugins.iter().enumerate() {
            host_props.extend(plugin.to_props(&format!("links.{index}"), *kind, &java.catalog, connector)?);
        }
        let mut request = FrameBuilder::request(ToHost::Validate);
        request.props(&host_props);
        let classes: Vec<&str> = plugins.iter().map(|(_, plugin)| plugin.class.as_str()).collect();
        let response = self.send_request(java, &classes.join(", "), props, &request).await?.required_text()?;
        let ChainResponse { links } = parse(&response)?;
        Ok(links.into_iter().map(|response| Ok(response.into_result()?.values)).collect())
    }

    /// Sends a request on the control connection of the validation JVM for a connector with these settings.
    /// `plugin_name` is used in error messages.
    pub async fn send_request(
        &self,
        java: &JavaRuntime,
        plugin_name: &str,
        settings: &Props,
        request: &FrameBuilder,
    ) -> Result<Payload> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let timeout_message = || format!("{plugin_name} did not respond within {} s", REQUEST_TIMEOUT.as_secs());
        let mut is_retry = false;
        loop {
            let jvm = timeout_at(deadline, self.jvm(java, settings)).await;
            let jvm =
                jvm.map_err(|_| ConnectError::fatal(format!("{}: Java did not start in time", timeout_message())))??;
            match timeout_at(deadline, jvm.control.request(request)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(reason)) if is_retry => return Err(reason.to_connect_error()),
                // The JVM exited, possibly because of another request. Retry once.
                Ok(Err(_)) => is_retry = true,
                Err(_) => {
                    jvm.process.kill(&timeout_message());
                    return Err(ConnectError::fatal(format!("{}, so its Java process was killed", timeout_message())));
                }
            }
        }
    }

    async fn jvm(&self, java: &JavaRuntime, settings: &Props) -> std::result::Result<Arc<Jvm>, JvmError> {
        let team = java.team_of(connector_name(settings));
        let [with_options, without_options] = candidate_jvm_keys(settings, team.as_deref());
        let (jvm, options) = match java.jvm(with_options.clone()).await {
            Err(_) if with_options != without_options => (java.jvm(without_options).await?, Vec::new()),
            started => (started?, with_options.options),
        };
        self.keep_alive(
            jvm.clone(),
            JvmKey { owner: JvmOwner::Connector(connector_name(settings).to_owned()), options, team },
        );
        Ok(jvm)
    }

    /// Hands over the validation JVM if it has served only the connector with this key and has no request in flight.
    pub fn hand_over(&self, key: &JvmKey) -> Option<Jvm> {
        let reusable =
            |last: &mut LastJvm| last.reusable_for.as_ref() == Some(key) && !last.jvm.process.is_terminated();
        let last = self.0.lock().last.take_if(reusable)?;
        // A request in flight holds another reference to the JVM and could still kill it.
        Some(Arc::into_inner(last.jvm)?.transfer_to(&key.owner.name()))
    }

    /// Keeps the JVM for further requests, until the idle timeout or until the validator is dropped. `connector_key` is
    /// the key of the connector that the current request is for.
    fn keep_alive(&self, jvm: Arc<Jvm>, connector_key: JvmKey) {
        let mut state = self.0.lock();
        state.request_count += 1;
        let reusable = match state.last.take() {
            Some(last) if Arc::ptr_eq(&last.jvm, &jvm) => {
                last.reusable_for.filter(|previous| *previous == connector_key)
            }
            _ => Some(connector_key),
        };
        state.last = Some(LastJvm { jvm, reusable_for: reusable });
        let (request_count, weak_state) = (state.request_count, Arc::downgrade(&self.0));
        tokio::spawn(async move {
            sleep(IDLE_TIMEOUT).await;
            if let Some(shared_state) = weak_state.upgrade() {
                let mut state = shared_state.lock();
                if state.request_count == request_count {
                    state.last = None;
                }
            }
        });
    }
}

/// Returns the keys of the JVMs to try for a connector with these settings. The first key has the connector's own
/// options, which may include its database's trust store. The second key has no options. It is the fallback for options
/// that only one JVM can use at a time, such as a debugger port.
fn candidate_jvm_keys(settings: &Props, team: Option<&str>) -> [JvmKey; 2] {
    // Invalid options are reported by the validation itself.
    let with_options = jvm_options(settings).unwrap_or_default();
    [with_options, Vec::new()].map(|options| JvmKey {
        owner: JvmOwner::Validator,
        options,
        team: team.map(str::to_owned),
    })
}

/// The JVM's validation response for the plugins of a chain.
#[derive(Deserialize)]
struct ChainResponse {
    /// One response per plugin, in request order.
    links: Vec<PluginResponse>,
}

/// The JVM's validation response for one plugin.
#[derive(Deserialize)]
struct PluginResponse {
    #[serde(default)]
    values: Vec<ReportedSetting>,
    exactly_once_support: Option<String>,
    can_define_transaction_boundaries: Option<String>,
    error: Option<Exception>,
}

#[derive(Deserialize)]
struct ReportedSetting {
    name: String,
    value: Option<String>,
    recommended_values: Vec<Option<String>>,
    errors: Vec<Option<String>>,
    visible: bool,
}

#[derive(Deserialize)]
struct Exception {
    class: String,
    message: Option<String>,
    trace: Option<String>,
}

pub fn parse_validation(response: &str) -> Result<ValidationResult> {
    parse::<PluginResponse>(response)?.into_result()
}

fn parse<T: DeserializeOwned>(response: &str) -> Result<T> {
    serde_json::from_str(response)
        .map_err(|error| ConnectError::fatal("the Java process sent an invalid validation response").caused_by(error))
}

impl PluginResponse {
    fn into_result(self) -> Result<ValidationResult> {
        if let Some(Exception { class, message, trace }) = self.error {
            let (message, trace) = (message.unwrap_or_default(), trace.unwrap_or_default());
            return Err(JvmError::exception(ErrorKind::Fatal, &class, &message, &trace).to_connect_error());
        }
        Ok(ValidationResult {
            values: self.values.into_iter().map(ConfigValue::from).collect(),
            exactly_once_support: match self.exactly_once_support.as_deref() {
                Some("SUPPORTED") => ExactlyOnceSupport::Supported,
                Some("UNSUPPORTED") => ExactlyOnceSupport::Unsupported,
                _ => ExactlyOnceSupport::Unknown,
            },
            can_define_transaction_boundaries: self.can_define_transaction_boundaries.as_deref() == Some("SUPPORTED"),
        })
    }
}

impl From<ReportedSetting> for ConfigValue {
    fn from(reported: ReportedSetting) -> Self {
        let ReportedSetting { name, value, recommended_values, errors, visible } = reported;
        let [recommended_values, errors] =
            [recommended_values, errors].map(|strings| strings.into_iter().flatten().collect());
        ConfigValue { name, value, recommended_values, errors, visible }
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use connect_api::testing::props;

    use super::*;
    use crate::jvm::tests::start_idle_jvm;
    use crate::jvm_pool::JvmPool;

    fn key(owner: JvmOwner) -> JvmKey {
        JvmKey { owner, options: vec!["-Da=1".to_owned()], team: None }
    }

    fn connector_key(connector: &str) -> JvmKey {
        key(JvmOwner::Connector(connector.to_owned()))
    }

    #[test]
    fn validation_uses_connector_jvm_options() {
        let options_to_try =
            |text: &str| candidate_jvm_keys(&props([("java.options", text)]), None).map(|key| key.options);
        assert_eq!(options_to_try("-Da=1 -Db=2"), [vec!["-Da=1".to_owned(), "-Db=2".to_owned()], vec![]]);
        assert!(
            options_to_try("-Da='1").iter().all(Vec::is_empty),
            "invalid options should be left for validation to report"
        );
    }

    #[tokio::test]
    async fn idle_jvm_is_dropped_with_validator() {
        let (validator, jvm) = (Validator::default(), Arc::new(start_idle_jvm().await.unwrap()));
        let idle = Arc::downgrade(&jvm);
        validator.keep_alive(jvm, connector_key("jdbc"));
        assert!(idle.upgrade().is_some());
        drop(validator);
        assert!(idle.upgrade().is_none());
    }

    #[tokio::test]
    #[ignore = "slow: runs in .ci/full"]
    async fn jvm_exits_after_idle_timeout() {
        let (validator, jvm) = (Validator::default(), Arc::new(start_idle_jvm().await.unwrap()));
        let process = jvm.process.clone();
        tokio::time::pause();
        validator.keep_alive(jvm.clone(), connector_key("jdbc"));
        sleep(IDLE_TIMEOUT / 2).await;
        validator.keep_alive(jvm, connector_key("jdbc"));
        sleep(IDLE_TIMEOUT * 3 / 4).await;
        assert!(validator.0.lock().last.is_some() && !process.is_terminated());
        sleep(IDLE_TIMEOUT / 2).await;
        tokio::time::resume();
        let exited = tokio::task::spawn_blocking(move || process.wait_for_exit_blocking(IDLE_TIMEOUT / 2));
        assert!(exited.await.unwrap());
    }

    #[tokio::test]
    async fn connector_takes_over_validation_jvm() {
        let (jvms, validator) = (JvmPool::default(), Validator::default());
        let validation_jvm = jvms.get_or_start(key(JvmOwner::Validator), start_idle_jvm()).await.unwrap();
        let process = validation_jvm.process.clone();
        validator.keep_alive(validation_jvm, connector_key("jdbc"));
        let jvm = jvms
            .get_or_start(connector_key("jdbc"), async { Ok(validator.hand_over(&connector_key("jdbc")).unwrap()) })
            .await
            .unwrap();
        assert!(Arc::ptr_eq(&jvm.process, &process) && !process.is_terminated());
        assert_eq!(jvm.name, "jdbc", "metrics and logs should use the connector's name");
        let validation_jvm = jvms.get_or_start(key(JvmOwner::Validator), start_idle_jvm()).await.unwrap();
        assert!(!Arc::ptr_eq(&validation_jvm, &jvm));
    }

    #[tokio::test]
    async fn validation_jvm_is_handed_only_to_validated_connector() {
        let without_options = JvmKey { options: Vec::new(), ..connector_key("jdbc") };
        for (validated, is_in_flight, starting, is_handed_over) in [
            (&["jdbc", "jdbc"][..], false, connector_key("jdbc"), true),
            (&["jdbc"], true, connector_key("jdbc"), false),
            (&["jdbc", "orders"], false, connector_key("jdbc"), false),
            (&["orders", "jdbc"], false, connector_key("jdbc"), false),
            (&["jdbc"], false, without_options, false),
            (&["jdbc"], false, key(JvmOwner::Plugin("jdbc".to_owned())), false),
        ] {
            let (validator, jvm) = (Validator::default(), Arc::new(start_idle_jvm().await.unwrap()));
            validated.iter().for_each(|connector| validator.keep_alive(jvm.clone(), connector_key(connector)));
            let _in_flight = is_in_flight.then_some(jvm);
            assert_eq!(
                validator.hand_over(&starting).is_some(),
                is_handed_over,
                "{validated:?}, {is_in_flight}, {starting:?}"
            );
        }
    }

    #[test]
    fn parses_validation_response() {
        let response = r#"{"values": [
            {"name": "table", "value": null, "recommended_values": ["a", null], "errors": ["none"], "visible": true},
            {"name": "password", "value": "[hidden]", "recommended_values": [], "errors": [], "visible": false}
        ], "exactly_once_support": "SUPPORTED", "can_define_transaction_boundaries": "UNSUPPORTED"}"#;
        let table = ConfigValue {
            recommended_values: vec!["a".to_owned()],
            errors: vec!["none".to_owned()],
            ..ConfigValue::new("table")
        };
        let password =
            ConfigValue { value: Some("[hidden]".to_owned()), visible: false, ..ConfigValue::new("password") };
        let expected = ValidationResult {
            values: vec![table, password],
            exactly_once_support: ExactlyOnceSupport::Supported,
            can_define_transaction_boundaries: false,
        };
        assert_eq!(parse_validation(response).unwrap(), expected);
        assert_eq!(parse_validation(r#"{"values": []}"#).unwrap().exactly_once_support, ExactlyOnceSupport::Unknown);
    }

    #[test]
    fn each_chain_plugin_has_its_own_result() {
        let response = r#"{"links": [{"values": []}, {"error": {"class": "a.Oops", "message": "no", "trace": ""}}]}"#;
        let ChainResponse { links } = parse(response).unwrap();
        let results: Vec<_> = links.into_iter().map(PluginResponse::into_result).collect();
        assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false]);
    }

    #[test]
    fn plugin_exception_becomes_error() {
        let error = parse_validation(r#"{"error": {"class": "a.Oops", "message": null, "trace": "a.Oops\n\tat a.B"}}"#)
            .unwrap_err();
        assert_eq!((error.message(), &*error.source().unwrap().to_string()), ("a.Oops", "a.Oops\n\tat a.B"));
        assert!(parse_validation("nonsense").unwrap_err().message().contains("invalid validation response"));
    }
}
