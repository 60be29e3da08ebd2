//! Resolves the config provider references in the settings of a unit (a connector or a task) before it starts, and
//! redacts the resolved values from its error messages.

use std::time::Duration;

use connect_api::{ConnectError, Props, Result};
use tokio::time::timeout;

use crate::runtime::unit_spec::UnitSpec;
use connect_config::providers::{Providers, hide};
use connect_pipeline::{Failure, Phase};

/// Timeout for resolving all settings of one unit.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns whether the unit's settings contain config provider references.
pub fn has_references(spec: &UnitSpec, providers: &Providers) -> bool {
    let is_in_task = matches!(spec, UnitSpec::Task { props, .. } if providers.are_referenced_by(props));
    is_in_task || providers.are_referenced_by(spec.connector_settings())
}

/// Returns the unit with its references resolved.
pub async fn resolve_unit(spec: UnitSpec, providers: Providers) -> std::result::Result<UnitSpec, Failure> {
    run_with_timeout(move || resolve_spec(spec, &providers))
        .await
        .map_err(|error| Failure::new(Phase::Configure, &error))
}

/// Resolves a connector's settings to their current values, for a plugin call outside of a running connector or task.
pub async fn resolve_settings(settings: Props, providers: Providers) -> Result<Props> {
    run_with_timeout(move || Ok(providers.resolve(&settings)?.into_settings())).await
}

/// Runs `resolve` on a blocking thread with a timeout, because the disk that holds the values may hang.
async fn run_with_timeout<T: Send + 'static>(resolve: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    match timeout(TIMEOUT, tokio::task::spawn_blocking(resolve)).await {
        Ok(Ok(found)) => found,
        Ok(Err(error)) => Err(ConnectError::fatal(format!("a config provider crashed: {error}"))),
        Err(_) => {
            let seconds = TIMEOUT.as_secs();
            Err(ConnectError::retriable(format!("the config providers did not respond within {seconds} s")))
        }
    }
}

fn resolve_spec(spec: UnitSpec, providers: &Providers) -> Result<UnitSpec> {
    Ok(match spec {
        UnitSpec::Connector { name, config } => {
            UnitSpec::Connector { name, config: providers.resolve(config.settings())? }
        }
        UnitSpec::Task { id, props, connector_props, task_count, topics, sharing, task_set } => UnitSpec::Task {
            connector_props: providers.resolve(&connector_props)?.into_settings(),
            props: providers.resolve(&props)?.into_settings(),
            id,
            task_count,
            topics,
            sharing,
            task_set,
        },
    })
}

/// Returns the failure with all secrets redacted.
pub fn redact_failure(failure: &Failure) -> Failure {
    let hide = |text: &String| hide(text).into_owned();
    Failure {
        message: hide(&failure.message),
        restartable_cause: failure.restartable_cause.as_ref().map(hide),
        ..failure.clone()
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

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
        let Ok(UnitSpec::Connector { config, .. }) = resolve_unit(spec("${env:PASSWORD}"), providers.clone()).await
        else {
            panic!("the reference is resolved")
        };
        assert_eq!(config.settings()["connection.password"], "hunter2-of-a-unit");
        let failure = resolve_unit(spec("${env:NOPE}"), providers).await.unwrap_err();
        assert!(failure.message.starts_with("connection.password: the config provider env "), "{}", failure.message);
    }

    #[test]
    fn secrets_in_plugin_errors_are_redacted() {
        let written = props([("connection.password", "${env:PASSWORD}")]);
        providers("PASSWORD", "hunter2-in-a-trace").resolve(&written).unwrap();
        let failure = Failure::from_message(Phase::Start, "no login with password=hunter2-in-a-trace");
        assert_eq!(redact_failure(&failure).message, "no login with password=${env:PASSWORD}");
    }
}
