//! Checks the logins of the Kafka clients that the built-in MirrorMaker connectors open themselves.

use connect_api::Props;
use connect_config::WorkerConfig;
use connect_login::ConfigError;

use super::is_built_in;
use crate::plugins::InstalledPlugin;

/// The entry in [`WorkerConfig::props`] that lists the brokers from [`trust_brokers`]. It is not a setting for users.
const TRUSTED_BROKERS: &str = "(brokers of the mirror flow)";

/// Exempts the clients of these brokers from [`check_logins`]. The file of `connect-node mirror` comes from the
/// operator, so the logins in it are as trusted as a worker's own.
pub fn trust_brokers<'a>(worker: &mut WorkerConfig, brokers: impl IntoIterator<Item = &'a str>) {
    let trusted = worker.props.entry(TRUSTED_BROKERS.to_owned()).or_default();
    trusted.extend(brokers.into_iter().flat_map(|broker| [broker, ","]));
}

/// Applies the rules for connectors' logins to the clients of a built-in MirrorMaker connector or task.
pub fn check_logins(worker: &WorkerConfig, plugin: &InstalledPlugin, props: &Props) -> Result<(), ConfigError> {
    if !is_built_in(plugin) {
        return Ok(());
    }

    check_client_logins(worker, props)
}

/// Applies the rules for connectors' logins to the clients that the built-in code would open for these settings.
pub fn check_client_logins(worker: &WorkerConfig, props: &Props) -> Result<(), ConfigError> {
    let logins = crate::logins::WorkerLogins::new(worker);
    let trusted = worker.props.get(TRUSTED_BROKERS).map(|brokers| brokers.split(',').collect());
    connect_mirror::clients::ClientProps::all(props).try_for_each(|client| {
        if trusted.as_ref().is_some_and(|trusted| connect_config::worker::brokers(&client.props).is_subset(trusted)) {
            return Ok(());
        }
        // These clients inherit nothing, so the connector has chosen all of their settings.
        let checked = logins.check(&worker.client, &client.props, &client.props);
        checked.map_err(|error| ConfigError { setting: client.full_name(&error.setting), ..error })
    })
}
