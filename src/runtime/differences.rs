//! Describes the ways in which a connector that starts without an error behaves differently than on a Java worker.

use connect_api::Props;
use connect_config::connector::used_clients;
use connect_config::{ClientKind, ConnectorKind};

use super::{clients, error_handling};

/// A setting that has another effect than in Java.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    /// Starts with the name of the setting.
    pub message: String,
    pub remedy: &'static str,
}

/// Returns the differences in a connector's settings. `client_props` supplies the settings of one of its clients.
pub fn of_settings(
    kind: ConnectorKind,
    connector: &Props,
    client_props: impl Fn(ClientKind) -> Props,
) -> Vec<Difference> {
    let mut differences = Vec::new();

    for client in used_clients(kind, connector) {
        let ignored = clients::ignored_overrides(*client, &client_props(*client), connector);
        let remedy = "Remove the setting once the connector no longer relies on it";
        differences.extend(ignored.into_iter().map(|message| Difference { message, remedy }));
    }

    if error_handling::outlasts_retry_timeout(connector) {
        let message = "errors.retry.timeout does not end the retries without a dead letter queue, so a record that \
                       keeps failing with a retriable error stalls its task, whereas Java drops it";
        let remedy = "Set errors.deadletterqueue.topic.name to keep such records, errors.retriable.tolerance=all to \
                      drop them, or errors.retriable.tolerance=none to keep waiting for them";
        differences.push(Difference { message: message.to_owned(), remedy });
    }

    differences
}
