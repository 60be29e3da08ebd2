//! Resolves the config provider references in the settings of a unit before it starts, watches the values that expire,
//! and redacts the resolved values from its error messages.
//!
//! Providers block, so they are called on blocking threads, with a timeout and a limit on concurrent calls.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConnectError, Props, Result};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tracing::Span;

use crate::runtime::unit_spec::UnitSpec;
use connect_config::providers::{Providers, ResolveErrors, ResolvedConfig, SecretScope, hide_for};
use connect_pipeline::{Failure, Phase, Stall, StallCause};
use connect_storage::warn_or_debug;

/// Timeout for one attempt to resolve all settings of a unit.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The first and the longest delay between attempts.
const RETRY_DELAY_INITIAL: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// The shortest interval between checks of expired values. A provider may report a TTL of zero.
const TTL_MIN: Duration = Duration::from_secs(1);

const RELOAD_ACTION: &str = "config.action.reload";

/// The connector configuration and the task configuration of a unit. The second is empty for a connector.
type UnitConfigs = [Props; 2];

/// The settings that a unit was started with, if some of their values come from config providers.
pub struct ProvidedValues {
    unresolved: UnitConfigs,
    resolved: UnitConfigs,
    ttl: Option<Duration>,
}

/// Returns whether the unit's settings contain config provider references.
pub fn has_references(spec: &UnitSpec, providers: &Providers) -> bool {
    let is_in_task = matches!(spec, UnitSpec::Task { props, .. } if providers.are_referenced_by(props));
    is_in_task || providers.are_referenced_by(spec.connector_settings())
}

/// Returns the unit with its references resolved, and the values to watch if it must be restarted when they change.
/// Temporary failures are retried until the future is dropped, and are passed to `report_stall` in the meantime.
pub async fn resolve_unit(
    mut spec: UnitSpec,
    providers: Providers,
    report_stall: impl Fn(Option<Stall>),
) -> std::result::Result<(UnitSpec, Option<ProvidedValues>), Failure> {
    let unresolved = match &spec {
        UnitSpec::Connector { config, .. } => [config.settings().clone(), Props::new()],
        UnitSpec::Task { connector_props, props, .. } => [connector_props.clone(), props.clone()],
    };
    let resolved = resolve_with_retries(&unresolved, &providers, &report_stall).await;
    let resolved = resolved.map_err(|error| Failure::new(Phase::Configure, &error))?;
    let provided = ProvidedValues::new(unresolved, &resolved);
    let [connector, task] = resolved;
    match &mut spec {
        UnitSpec::Connector { config, .. } => *config = connector,
        UnitSpec::Task { connector_props, props, .. } => {
            (*connector_props, *props) = (connector.into_settings(), task.into_settings());
        }
    }
    Ok((spec, provided))
}

async fn resolve_with_retries(
    unresolved: &UnitConfigs,
    providers: &Providers,
    report_stall: &dyn Fn(Option<Stall>),
) -> Result<[ResolvedConfig; 2]> {
    let (since, mut failures, mut reported) = (Instant::now(), 0, None);
    loop {
        let error = match resolve_both(unresolved, providers).await {
            Err(error) if error.is_retriable() => error,
            result => {
                if reported.is_some() {
                    report_stall(None);
                }
                return result;
            }
        };
        let detail = error.message().lines().next().map(str::to_owned);
        let is_new = detail != reported;
        warn_or_debug!(is_new, %error, "a config provider failed; retrying until it succeeds");
        if is_new {
            reported.clone_from(&detail);
            report_stall(Some(Stall::new(StallCause::MissingInput, since, detail.as_deref())));
        }
        sleep(retry_delay(failures)).await;
        failures = failures.saturating_add(1);
    }
}

/// Returns the delay after this many earlier failures. The jitter spreads the retries of a worker's units.
fn retry_delay(failures: u32) -> Duration {
    connect_backoff::exponential(RETRY_DELAY_INITIAL, failures, RETRY_DELAY_MAX).mul_f64(1.0 - fastrand::f64() / 2.0)
}

impl ProvidedValues {
    /// Returns `None` if no value is provided, or if the connector has opted out of restarts.
    fn new(unresolved: UnitConfigs, resolved: &[ResolvedConfig; 2]) -> Option<Self> {
        let action = resolved[0].settings().get(RELOAD_ACTION);
        if action.is_some_and(|action| action.trim().eq_ignore_ascii_case("none")) {
            return None;
        }
        if resolved.each_ref().map(ResolvedConfig::settings) == unresolved.each_ref() {
            return None;
        }

        let ttl = shortest_ttl(resolved);
        Some(ProvidedValues { unresolved, resolved: resolved.each_ref().map(|config| config.settings().clone()), ttl })
    }

    /// Resolves the settings again. A failure counts as no change, because a secret's file may be half written.
    pub async fn have_changed(&self, providers: &Providers) -> bool {
        let current = resolve_both(&self.unresolved, providers).await;
        let current = current.inspect_err(|error| tracing::debug!(%error, "cannot reload config provider values"));

        let Some(current) = current.ok().filter(|current| self.differ_from(current)) else { return false };

        // A provider that has a new token for every call would otherwise restart a failed unit without end.
        let again = resolve_both(&self.unresolved, providers).await;
        again.is_ok_and(|again| {
            again.iter().zip(&current).all(|(again, current)| again.settings() == current.settings())
        })
    }

    fn differ_from(&self, current: &[ResolvedConfig; 2]) -> bool {
        current.each_ref().map(ResolvedConfig::settings) != self.resolved.each_ref()
    }

    /// Resolves the settings again whenever they expire, and returns once they have changed. Any failure is retried,
    /// because the unit is better off with its old values than with a restart that cannot succeed.
    pub async fn wait_for_change(&self, providers: Providers) {
        let Some(mut delay) = self.ttl else { return std::future::pending().await };
        let mut failures = 0;

        loop {
            sleep(delay).await;
            match resolve_both(&self.unresolved, &providers).await {
                Ok(current) if self.differ_from(&current) => return,
                Ok(current) => {
                    if failures > 0 {
                        tracing::info!("the expired config provider values are available again");
                    }
                    // Values that no longer have a TTL stay valid.
                    let Some(ttl) = shortest_ttl(&current) else { return std::future::pending().await };
                    (delay, failures) = (ttl, 0);
                }
                Err(error) => {
                    warn_or_debug!(
                        failures == 0,
                        %error,
                        "cannot reload expired config provider values; keeping the old values and retrying"
                    );
                    (delay, failures) = (retry_delay(failures), failures.saturating_add(1));
                }
            }
        }
    }
}

fn shortest_ttl(configs: &[ResolvedConfig; 2]) -> Option<Duration> {
    configs.iter().filter_map(ResolvedConfig::ttl).min().map(|ttl| ttl.max(TTL_MIN))
}

async fn resolve_both(unresolved: &UnitConfigs, providers: &Providers) -> Result<[ResolvedConfig; 2]> {
    let slots = providers.call_slots(unresolved);
    let (unresolved, providers) = (unresolved.clone(), providers.clone());
    call_providers(slots, move || providers.resolve_both(&unresolved)).await?
}

/// Resolves a connector's settings to their current values, for a plugin call outside of a running connector or task.
pub async fn resolve_settings(settings: Props, providers: Providers) -> Result<Props> {
    resolve_config(settings, &providers).await.map(ResolvedConfig::into_settings)
}

/// Like [`resolve_settings`], but keeps the references too.
pub async fn resolve_config(settings: Props, providers: &Providers) -> Result<ResolvedConfig> {
    let (slots, providers) = (providers.call_slots(std::slice::from_ref(&settings)), providers.clone());
    call_providers(slots, move || providers.resolve(&settings)).await?
}

/// Like [`resolve_config`], but returns the errors of unresolved references by setting.
pub async fn resolve_partially(settings: Props, providers: &Providers) -> Result<(ResolvedConfig, ResolveErrors)> {
    let (slots, providers) = (providers.call_slots(std::slice::from_ref(&settings)), providers.clone());
    call_providers(slots, move || providers.resolve_partially(&settings)).await
}

/// Runs `resolve` on a blocking thread, once it has a slot of each provider that it calls. A call that times out keeps
/// its slots until it returns, so that retries cannot pile up threads.
async fn call_providers<T: Send + 'static>(
    slots: Vec<Arc<Semaphore>>,
    resolve: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    if slots.is_empty() {
        return Ok(resolve());
    }
    let call = async {
        let mut permits = Vec::new();
        for slot in slots {
            // This cannot fail, because the semaphores are never closed.
            permits.extend(slot.acquire_owned().await.ok());
        }
        let span = Span::current();
        let scope = SecretScope::current();
        let resolve = move || {
            let _permits = permits;
            span.in_scope(|| SecretScope::resume(scope, resolve))
        };
        tokio::task::spawn_blocking(resolve).await
    };
    match timeout(TIMEOUT, call).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) => Err(ConnectError::fatal(format!("a config provider crashed: {error}"))),
        Err(_) => {
            let seconds = TIMEOUT.as_secs();
            Err(ConnectError::retriable(format!("the config providers did not respond within {seconds} s")))
        }
    }
}

/// Returns the failure of a connector or one of its tasks, with its secrets redacted.
pub fn redact_failure(connector: &str, failure: &Failure) -> Failure {
    let hide = |text: &String| hide_for(connector, text).into_owned();

    let location = failure.message.get(..failure.details.error_start).unwrap_or_default();
    let mut details = failure.details.clone();
    details.error_start = hide_for(connector, location).len();

    // A name that is a secret is of no use once it is hidden.
    let is_secret = |name: &str| hide_for(connector, name) != name;
    details.record.take_if(|(partition, _)| is_secret(&partition.topic));
    details.step.take_if(|step| is_secret(step));
    details.diagnosis.setting.take_if(|setting| is_secret(setting));

    Failure {
        details,
        message: hide(&failure.message),
        restartable_cause: failure.restartable_cause.as_ref().map(hide),
        ..failure.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, VecDeque};

    use connect_api::testing::props;
    use connect_config::providers::{ConfigData, RemoteProvider};
    use futures_util::future::join_all;
    use parking_lot::Mutex;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    /// Gives one prepared response per call.
    struct Scripted(Mutex<VecDeque<Result<ConfigData>>>);

    impl RemoteProvider for Scripted {
        fn get(&self, _: &str, _: &BTreeSet<&str>) -> Result<ConfigData> {
            self.0.lock().pop_front().expect("the provider was called too often")
        }
    }

    fn scripted(responses: impl IntoIterator<Item = Result<ConfigData>>) -> Providers {
        Providers::from_remote("vault", Box::new(Scripted(Mutex::new(responses.into_iter().collect()))))
    }

    fn password(value: &str, ttl: Option<Duration>) -> Result<ConfigData> {
        Ok(ConfigData { values: props([("password", value)]), ttl })
    }

    fn connector(action: &str) -> UnitSpec {
        let config = props([("password", "${vault:db:password}"), (RELOAD_ACTION, action)]).into();
        UnitSpec::Connector { name: "orders".to_owned(), config }
    }

    /// Returns the time until a restart is requested, or `None` if there is none within a day.
    async fn time_until_restart(action: &str, providers: Providers) -> Option<Duration> {
        let (_, provided) = resolve_unit(connector(action), providers.clone(), drop).await.unwrap();
        let started_at = Instant::now();
        timeout(24 * HOUR, provided?.wait_for_change(providers)).await.ok().map(|()| started_at.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn unit_restarts_only_when_an_expired_value_has_changed() {
        let (old, new) = (|ttl| password("old-hunter2", ttl), || password("new-hunter2", None));
        for (action, responses, expected) in [
            ("restart", vec![old(Some(HOUR)), new()], Some(HOUR)),
            ("restart", vec![old(Some(HOUR)), old(Some(2 * HOUR)), new()], Some(3 * HOUR)),
            ("restart", vec![old(Some(Duration::ZERO)), new()], Some(TTL_MIN)),
            ("restart", vec![old(Some(Duration::from_millis(i64::MAX as u64))), new()], None),
            ("restart", vec![old(Some(HOUR)), old(None), new()], None),
            ("restart", vec![old(None), new()], None),
            ("none", vec![old(Some(HOUR)), new()], None),
        ] {
            assert_eq!(time_until_restart(action, scripted(responses)).await, expected, "{action}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_another_value_counts_as_a_change() {
        let old = || password("old-hunter2", None);
        let new = || password("new-hunter2", None);
        let missing = Err(ConnectError::config("no file"));
        let providers =
            scripted([old(), old(), missing, password("token-1", None), password("token-2", None), new(), new()]);
        let provided = resolve_unit(connector("restart"), providers.clone(), drop).await.unwrap().1.unwrap();

        for expected in [false, false, false, true] {
            assert_eq!(provided.have_changed(&providers).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failed_reload_keeps_the_old_value_and_is_retried() {
        let (old, denied) = (|| password("old-hunter2", Some(HOUR)), || Err(ConnectError::config("denied")));
        let providers = scripted([old(), denied(), denied(), old(), password("new-hunter2", None)]);
        let elapsed = time_until_restart("restart", providers).await.unwrap();
        assert!(elapsed > 2 * HOUR && elapsed < 2 * HOUR + RETRY_DELAY_MAX, "{elapsed:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn outage_at_start_is_reported_as_a_stall_and_retried() {
        let outage = (0..3).map(|_| Err(ConnectError::retriable("the vault is sealed")));
        let (providers, stalls) = (scripted(outage.chain([password("late-hunter2", None)])), Mutex::new(Vec::new()));
        let report = |stall: Option<Stall>| stalls.lock().push(stall.and_then(|stall| stall.detail));
        let (spec, _) = resolve_unit(connector("restart"), providers, report).await.unwrap();
        assert_eq!(spec.connector_settings()["password"], "late-hunter2");
        let stalls = stalls.into_inner();
        assert!(matches!(&stalls[..], [Some(detail), None] if detail.ends_with("the vault is sealed")), "{stalls:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn callers_time_out_while_all_slots_of_a_provider_are_taken() {
        let (providers, settings) = (scripted([password("hunter2", None)]), [props([("a", "${vault:db:password}")])]);
        let slots = providers.call_slots(&settings).remove(0);
        let hung_calls = join_all((0..slots.available_permits()).map(|_| slots.acquire())).await;
        assert!(resolve_config(settings[0].clone(), &providers).await.unwrap_err().is_retriable());
        assert!(resolve_config(props([("a", "${other:b}")]), &providers).await.is_ok());
        drop(hung_calls);
        assert!(resolve_config(settings[0].clone(), &providers).await.is_ok());
    }

    /// Returns an environment provider with one variable.
    fn providers(variable: &str, value: &str) -> Providers {
        let class = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        let worker = props([("config.providers", "env"), ("config.providers.env.class", class)]);
        Providers::new(&worker, &props([(variable, value)])).unwrap()
    }

    #[tokio::test]
    async fn references_are_resolved_and_missing_value_fails() {
        let providers = providers("PASSWORD", "hunter2-of-a-unit");
        let spec = |reference: &str| {
            let config = props([("connection.password", reference)]).into();
            UnitSpec::Connector { name: "orders".to_owned(), config }
        };
        assert!(!has_references(&spec("${file:/f:k}"), &providers));
        assert!(has_references(&spec("${env:PASSWORD}"), &providers));
        let Ok((UnitSpec::Connector { config, .. }, Some(ProvidedValues { ttl: None, .. }))) =
            resolve_unit(spec("${env:PASSWORD}"), providers.clone(), drop).await
        else {
            panic!("the reference is resolved")
        };
        assert_eq!(config.settings()["connection.password"], "hunter2-of-a-unit");
        let failure = resolve_unit(spec("${env:NOPE}"), providers, drop).await.err().unwrap();
        assert!(failure.message.starts_with("connection.password: the config provider env "), "{}", failure.message);
    }

    #[tokio::test]
    async fn secrets_in_plugin_errors_are_redacted() {
        let written = props([("connection.password", "${env:PASSWORD}")]);
        let providers = providers("PASSWORD", "quoted-in-a-trace");
        let scope = SecretScope::for_connector("orders");
        scope.clone().wrap(resolve_config(written, &providers)).await.unwrap();

        let failure = Failure::from_message(Phase::Start, "no login with password=quoted-in-a-trace");
        assert_eq!(redact_failure("orders", &failure).message, "no login with password=${env:PASSWORD}");
        assert_eq!(redact_failure("payments", &failure).message, failure.message);
    }
}
