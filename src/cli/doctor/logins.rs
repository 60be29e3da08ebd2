//! Tries the Kafka logins of the worker's and the connectors' clients, and looks up their rights on the connectors'
//! topics. It uses admin clients with the same connection settings, which neither read nor write records.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::Props;
use connect_backend::{Backend, BackendError, TopicAdmin};
use connect_config::WorkerConfig;
use connect_config::client_settings::{ClientKind, client_settings};
use connect_config::connector::{ConnectorKind, used_clients};
use connect_rest_model::Check;

use super::BROKER_TIMEOUT;
use crate::service::checks::kafka::connection_failure;

pub const LOGINS: &str = "logins";

/// The prefixes of the client settings that decide where a client connects, and as whom.
const CONNECTION_PREFIXES: [&str; 5] = ["bootstrap.servers", "client.dns.", "security.", "sasl.", "ssl."];

/// Connects. After a mere timeout it tries once more, because the time may have been spent on fetching a token.
pub async fn cluster_id(admin: &dyn TopicAdmin) -> Result<String, BackendError> {
    let is_explained =
        |error: &str| ["Connection refused", "SASL authentication error"].iter().any(|it| error.contains(it));
    match admin.cluster_id().await {
        Err(error) if error.is_retriable() && !is_explained(&error.to_string()) => admin.cluster_id().await,
        result => result,
    }
}

/// Checks the logins in `producer.*`, `consumer.*` and `admin.*` that differ from the worker's own.
pub async fn check_worker(backend: &dyn Backend, config: &WorkerConfig) -> Vec<Check> {
    let (mut logins, mut findings) = (Logins::new(backend, config), Vec::new());
    for kind in [ClientKind::Producer, ClientKind::Consumer, ClientKind::Admin] {
        findings.extend(logins.log_in(kind, &Props::new(), kind.prefix()).await.err().map(|failure| *failure));
    }
    Check::or_ok(LOGINS, findings)
}

/// The logins tried so far. Most connectors share theirs.
pub struct Logins<'a> {
    backend: &'a dyn Backend,
    config: &'a WorkerConfig,
    results: BTreeMap<Props, Result<Arc<dyn TopicAdmin>, BackendError>>,
}

impl<'a> Logins<'a> {
    pub fn new(backend: &'a dyn Backend, config: &'a WorkerConfig) -> Self {
        Logins { backend, config, results: BTreeMap::from([(connection(&config.client), Ok(backend.admin()))]) }
    }

    /// Logs in as each of a connector's clients, and checks its right to read or write `topics`. The overrides of the
    /// connector must have passed the worker's policy.
    pub async fn check_connector(&mut self, kind: ConnectorKind, settings: &Props, topics: &[String]) -> Option<Check> {
        for client in used_clients(kind, settings) {
            let admin = match self.log_in(*client, settings, &format!("{}override.", client.prefix())).await {
                Ok(admin) => admin,
                Err(failure) => return Some(*failure),
            };
            let right = match (kind, client) {
                (ConnectorKind::Sink, ClientKind::Consumer) => "Read",
                (ConnectorKind::Source, ClientKind::Producer) => "Write",
                _ => continue,
            };
            for topic in topics {
                let is_denied = match tokio::time::timeout(BROKER_TIMEOUT, admin.topic_rights(topic)).await {
                    Ok(Ok(Some(rights))) => !if right == "Read" { rights.read } else { rights.write },
                    Ok(Ok(None)) => false,
                    Ok(Err(BackendError::Rejected(_))) => true,
                    Ok(Err(_)) | Err(_) => {
                        let message = format!("the brokers did not describe topic {topic}");
                        return Some(Check::failure(LOGINS, message, "Check the brokers, and try again"));
                    }
                };
                if is_denied {
                    let message = format!("its principal lacks {right} on topic {topic}");
                    return Some(Check::failure(LOGINS, message, format!("Grant {right} on it with kafka-acls.sh")));
                }
            }
        }
        None
    }

    /// Returns an admin client with the credentials of a connector's client. `prefix` identifies the settings to blame.
    async fn log_in(
        &mut self,
        kind: ClientKind,
        connector: &Props,
        prefix: &str,
    ) -> Result<Arc<dyn TopicAdmin>, Box<Check>> {
        let props = connection(&self.config.client_props_of(kind, connector));
        let brokers = props.get("bootstrap.servers").unwrap_or(&self.config.bootstrap_servers);
        let brokers = format!("{brokers} as the {}", kind.prefix().trim_end_matches('.'));
        let result = match self.results.get(&props) {
            Some(result) => result.clone(),
            None => {
                let result = connect(self.backend, &props).await;
                self.results.insert(props, result.clone());
                result
            }
        };
        result.map_err(|error| Box::new(connection_failure(LOGINS, &brokers, &error, prefix)))
    }
}

async fn connect(backend: &dyn Backend, props: &Props) -> Result<Arc<dyn TopicAdmin>, BackendError> {
    let resolved = client_settings(ClientKind::Admin, props);
    let settings = resolved.map_err(|error| BackendError::Rejected(error.to_string()))?.settings;
    // Unlike `admin_with`, this adds none of the worker's own credentials to the settings.
    let admin = backend.other_cluster(&settings).map_or_else(|| backend.admin(), |other| other.admin());
    cluster_id(&*admin).await?;
    Ok(admin)
}

fn connection(client: &Props) -> Props {
    let mut props = client.clone();
    props.retain(|name, _| CONNECTION_PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
    props
}
