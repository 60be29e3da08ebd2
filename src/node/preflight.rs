//! Tries the steps of a worker's start that involve only its own machine, for `connect-node doctor`.

use std::io;

use connect_client::ServerKind;
use connect_config::WorkerConfig;
use connect_rest_model::Check;

use super::access::AccessFiles;
use super::certificates::ListenerCertificates;
use super::{check_converters, listeners};
use crate::plugins::Registry;
use crate::service::checks::plugins::PLUGINS;
use crate::service::checks::teams;

const LISTENERS: &str = "listeners";
const ACCESS_FILES: &str = "access files";

pub(crate) fn check_default_converters(config: &WorkerConfig, registry: &Registry) -> Option<Check> {
    let error = check_converters(config, registry).err()?;
    Some(Check::failure(PLUGINS, format!("{error:#}"), "Put the converter's JAR in plugin.path, or choose another one"))
}

/// Reads the access file and the users files, and loads the login modules. Neither their servers nor the OIDC issuer
/// are contacted.
pub(crate) fn check_access_files(config: &WorkerConfig) -> Vec<Check> {
    match AccessFiles::load(&config.rest, &config.teams, &config.java) {
        Ok(files) => [Check::ok(ACCESS_FILES)].into_iter().chain(teams::check(&files.control)).collect(),
        Err(error) => {
            vec![Check::failure(ACCESS_FILES, format!("{error:#}"), "The worker will not start until this is fixed")]
        }
    }
}

/// Reads the certificates, and binds the REST ports for a moment. `replaced` is the kind of worker that is about to be
/// replaced, which may still have the ports.
pub(crate) fn check_listeners(config: &WorkerConfig, replaced: Option<ServerKind>) -> Vec<Check> {
    let certificates = ListenerCertificates::read(&config.rest).err();
    let certificates = certificates
        .map(|error| Check::failure(LISTENERS, format!("{error:#}"), "Correct the listeners.https.ssl.* settings"));
    let ports = listeners::listen_all(config).err().and_then(|error| {
        let cause = error.chain().find_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind);
        let message = format!("{error:#}");
        match cause {
            Some(io::ErrorKind::AddrInUse) if replaced.is_some() => None,
            Some(io::ErrorKind::AddrInUse) => {
                Some(Check::warning(LISTENERS, message, "Stop the process that uses the port, or change `listeners`"))
            }
            _ => Some(Check::failure(LISTENERS, message, "Set `listeners` to an address and port of this machine")),
        }
    });
    let reach = (replaced == Some(ServerKind::Java) && config.rest.is_local_only).then(|| {
        let message = "the worker has no login and no `listeners`, so unlike Java's, it serves only its own machine";
        Check::warning(LISTENERS, message, "If other machines use the API, set up a login, or listeners=http://:8083")
    });
    Check::or_ok(LISTENERS, certificates.into_iter().chain(ports).chain(reach))
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn closed_api_is_a_warning_only_if_it_replaces_a_java_worker() {
        let settings = [("bootstrap.servers", "a:1"), ("key.converter", "a.B"), ("value.converter", "a.B")];
        let mut config = WorkerConfig::from_props(props(settings)).unwrap();
        config.listeners.clear();

        assert_eq!(check_listeners(&config, None), [Check::ok(LISTENERS)]);
        assert_ne!(check_listeners(&config, Some(ServerKind::Java)), [Check::ok(LISTENERS)]);
    }
}
