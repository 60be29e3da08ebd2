//! Describes how a converter gets bearer tokens from an identity provider, and checks what connectors may configure.

use connect_api::{ConnectError, Props, Result};
use connect_config::client_settings::login::jaas_options;
use connect_config::jvm_options::system_properties;
use connect_login::{Inputs, Login, Policy, Usage};

use super::settings::{SASL_JAAS, TOKEN_SOURCE, without_prefix};

/// Returns the options in `sasl.jaas.config` if the token source inherits them.
pub(super) fn inherited_options(props: &Props) -> Result<Option<Props>> {
    if props.get(TOKEN_SOURCE).is_none_or(|source| source.trim() != "SASL_OAUTHBEARER_INHERIT") {
        return Ok(None);
    }
    let options = props.get(SASL_JAAS).map(|text| jaas_options(text)).transpose();
    Ok(Some(options.map_err(|reason| ConnectError::config(format!("{SASL_JAAS}: {reason}")))?.unwrap_or_default()))
}

/// Returns whether this is the full class name of a converter that uses a registry.
pub fn is_registry_converter(class: &str) -> bool {
    crate::PLUGINS.iter().any(|plugin| plugin.class == class)
}

/// Returns whether a converter's settings get tokens from an identity provider.
pub fn uses_identity_provider(props: &Props) -> bool {
    let is_provider = |source: &String| matches!(source.trim(), "OAUTHBEARER" | "SASL_OAUTHBEARER_INHERIT");
    without_prefix(props).get(TOKEN_SOURCE).is_some_and(is_provider)
}

/// Returns the login that a converter's settings describe, unless they need no identity provider.
pub(super) fn login(props: &Props) -> Result<Option<Login>> {
    if !uses_identity_provider(props) {
        return Ok(None);
    }
    let settings = &without_prefix(props);
    let options = inherited_options(settings)?;
    let inherit = options.is_some();
    let variables =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let (variables, jaas) = (&variables.collect(), &options.unwrap_or_default());
    let inputs = Inputs { handler: None, settings, jaas, properties: &system_properties(variables), variables };
    Login::for_registry(&inputs, inherit).map(Some).map_err(|error| ConnectError::config(error.to_string()))
}

/// Checks the login in a connector's converter settings. `policy` is only called if there is one.
pub fn check_connector(props: &Props, worker_converters: &[&Props], policy: impl FnOnce() -> Policy) -> Result<()> {
    let Some(own) = login(props)? else { return Ok(()) };
    // A connector that repeats the settings of one of the worker's converters gains nothing.
    if worker_converters.contains(&props) {
        return Ok(());
    }
    let worker_logins = worker_converters.iter().filter_map(|worker| login(worker).ok().flatten()).collect();
    // A connector's converter inherits no settings from the worker.
    let settings = without_prefix(props);
    let chosen: Vec<&str> = settings.keys().map(String::as_str).collect();
    let usage = Usage { chosen: &chosen, to_worker_destination: false };
    policy().with_logins(worker_logins).check(&own, &usage).map_err(|error| ConnectError::config(error.to_string()))
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn connectors_use_only_the_workers_issuer_and_not_its_files() {
        let at = |url: &str, secret: &str| {
            props([
                (TOKEN_SOURCE, "OAUTHBEARER"),
                ("schema.registry.bearer.auth.issuer.endpoint.url", url),
                ("bearer.auth.client.id", "a"),
                ("bearer.auth.client.secret", secret),
            ])
        };
        let workers = [&at("https://own.invalid/t", "s"), &at("file:/token", "s")];
        let check = |url| check_connector(&at(url, "mine"), &workers, Policy::default);
        check("https://own.invalid/t").unwrap();
        assert!(check("https://other.invalid/t").unwrap_err().message().contains("allowed.urls"));
        assert!(check("file:/token").unwrap_err().message().contains("worker's credentials"));
    }
}
