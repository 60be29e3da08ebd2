//! Finds out whether a cluster responds to one of the plugin's clients, and reports it if not.
//!
//! A Kafka client retries in silence, and most requests fail only after half a minute and without a cause.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{Condition, HealthReporter, Result};
use connect_backend::{BackendError, TopicAdmin};
use connect_config::ClientKind;
use tokio::time::{Instant, sleep, timeout};

use crate::background::Job;
use crate::clients::{BOOTSTRAP_SERVERS, ClientProps, Cluster};
use crate::settings::Settings;

pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before a failed probe is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long requests may fail or take before that is reported. Leader elections are shorter.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// The timeout of a probe. The Kafka client gives up sooner, and then knows the cause.
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);

const NO_RESPONSE: &str = "the brokers do not respond";

/// Parts of connection errors, each with the client setting that it points to. The first match applies.
const SETTING_HINTS: [(&str, &str); 6] = [
    ("Unsupported SASL mechanism", "sasl.mechanism"),
    ("SASL authentication", "sasl.jaas.config"),
    ("certificate could not be verified", "ssl.truststore.location"),
    (connect_backend::NOT_KAFKA_PROTOCOL, "security.protocol"),
    (DISCONNECTED, "security.protocol"),
    ("SSL handshake", "security.protocol"),
];

/// What librdkafka says both when a broker stops, and when it expects another security protocol.
const DISCONNECTED: &str = "Disconnected";

/// One kind of client in one cluster.
pub struct Link {
    pub admin: Arc<dyn TopicAdmin>,
    pub client: ClientProps,
    /// The cluster's alias and brokers, for messages.
    pub name: String,
}

impl Link {
    pub fn new(settings: &Settings, cluster: Cluster, kind: ClientKind) -> Result<Link> {
        let admin = settings.clients().open(cluster, kind)?.backend.admin();

        Ok(Link::with_admin(settings, cluster, kind, admin))
    }

    /// Like [`Link::new`], for a client that is already open.
    pub fn with_admin(settings: &Settings, cluster: Cluster, kind: ClientKind, admin: Arc<dyn TopicAdmin>) -> Link {
        let client = ClientProps::new(&settings.props, cluster, kind);
        let servers = client.props.get(BOOTSTRAP_SERVERS).map_or("", |servers| servers.trim());
        let name = format!("cluster {} at {servers}", settings.alias(cluster));

        Link { admin, client, name }
    }

    /// Sends a cheap request, whose error says why the brokers are unreachable.
    pub async fn probe(&self) -> connect_backend::Result<()> {
        match timeout(PROBE_TIMEOUT, self.admin.cluster_id()).await {
            Ok(Err(BackendError::Retriable(error))) => Err(BackendError::Retriable(cause_of_timeout(&error).into())),
            Ok(response) => response.map(drop),
            Err(_) => Err(BackendError::Retriable(NO_RESPONSE.into())),
        }
    }

    /// Describes a failed request, and returns the full name of the setting that is most likely wrong.
    pub fn diagnose(&self, error: &BackendError) -> (String, String) {
        let cause = error.to_string();
        let hint = SETTING_HINTS.iter().find(|(part, _)| cause.contains(part));
        let setting = hint.map_or(BOOTSTRAP_SERVERS, |(_, setting)| setting);

        (format!("cannot use {}: {cause}", self.name), self.client.full_name(setting))
    }
}

/// Reduces a timeout to the connection error in its parentheses, because a status holds only a short message.
fn cause_of_timeout(error: &str) -> &str {
    let Some((_, rest)) = error.split_once("Local: Timed out") else { return error };

    rest.strip_prefix(" (").and_then(|rest| rest.strip_suffix(')')).unwrap_or(NO_RESPONSE)
}

/// Keeps a `Blocked` condition while the requests over a link fail, and until the first one has succeeded.
pub struct WatchedLink {
    link: Link,
    health: HealthReporter,
    /// The time from which a failed request is reported, or `None` if the last request succeeded.
    report_from: Option<Instant>,
}

impl WatchedLink {
    pub fn new(link: Link, health: &HealthReporter) -> WatchedLink {
        health.set(&link.name, Condition::blocked(format!("connecting to {}", link.name)));

        WatchedLink { link, health: health.clone(), report_from: Some(Instant::now()) }
    }

    /// Probes the cluster at an interval, for an owner whose own requests are too rare to notice an outage.
    pub fn keep_probing(mut self) -> Job {
        Job::spawn(async move {
            loop {
                let started_at = Instant::now();
                let result = self.link.probe().await;
                self.record(started_at, result.as_ref().err());

                sleep(if result.is_ok() { CHECK_INTERVAL } else { RETRY_DELAY }).await;
            }
        })
    }

    /// Runs requests to their end. If they take long, a probe looks for the cause in the meantime.
    pub async fn run<T>(&mut self, requests: impl Future<Output = connect_backend::Result<T>>) -> Option<T> {
        let started_at = Instant::now();
        let _waiting = self.health.waiting_for(format!("a response from {}", self.link.name));

        let mut cause = None;
        let explain = async {
            sleep(GRACE_PERIOD).await;

            cause = self.link.probe().await.err();
            if let Some(cause) = &cause {
                self.report(cause);
            }

            std::future::pending().await
        };
        let result = tokio::select! {
            result = requests => result,
            never = explain => never,
        };

        self.record(started_at, result.as_ref().err().map(|error| cause.as_ref().unwrap_or(error)));
        result.ok()
    }

    fn record(&mut self, started_at: Instant, error: Option<&BackendError>) {
        let Some(error) = error else {
            self.report_from = None;

            return match self.moved_address(Condition::warning) {
                Some(warning) => self.health.set(&self.link.name, warning),
                None => self.health.clear(&self.link.name),
            };
        };

        if Instant::now() >= *self.report_from.get_or_insert(started_at + GRACE_PERIOD) {
            self.report(error);
        }
    }

    /// Describes an address that one of the cluster's clients has rejected, because it leads to another cluster.
    fn moved_address(&self, severity: fn(String) -> Condition) -> Option<Condition> {
        let rejection = self.link.client.pin().rejection()?;
        let message = format!("{rejection}, so it is not used; point it back at {}", self.link.name);
        let setting = self.link.client.full_name(BOOTSTRAP_SERVERS);

        Some(severity(message).with_setting(setting).with_remedy(connect_api::Remedy::EditConfig))
    }

    fn report(&self, error: &BackendError) {
        if let Some(condition) = self.moved_address(Condition::blocked) {
            return self.health.set(&self.link.name, condition);
        }

        let (message, setting) = self.link.diagnose(error);

        // A cluster that is down is rarely a matter of configuration, but a rejected login is.
        let condition = match setting.ends_with(BOOTSTRAP_SERVERS) {
            true => Condition::blocked(message),
            false if message.contains(DISCONNECTED) => {
                Condition::blocked(message).with_setting(setting).with_remedy(connect_api::Remedy::Wait)
            }
            false => Condition::blocked(message).with_setting(setting),
        };
        self.health.set(&self.link.name, condition);
    }
}

/// Watches the admin clients of these clusters.
pub fn watch_admins(settings: &Settings, clusters: &[Cluster], health: &HealthReporter) -> Result<Vec<Job>> {
    let watch = |cluster: &Cluster| {
        let link = Link::new(settings, *cluster, ClientKind::Admin)?;
        Ok(WatchedLink::new(link, health).keep_probing())
    };

    clusters.iter().map(watch).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::SOURCE;
    use crate::testing::{TestCluster, config};

    #[test]
    fn timeout_is_reduced_to_its_cause() {
        let timeout = "fetching the cluster ID: Failed while waiting for controller: Local: Timed out";

        assert_eq!(cause_of_timeout(timeout), NO_RESPONSE);
        assert_eq!(cause_of_timeout(&format!("{timeout} (a:1: refused (after 0ms))")), "a:1: refused (after 0ms)");
        assert_eq!(cause_of_timeout("out of memory"), "out of memory");
    }

    #[test]
    fn connection_errors_point_to_the_setting_that_the_client_uses() {
        let own_login = [("source.consumer.sasl.jaas.config", "own")];
        let settings = Settings::parse(&SOURCE, config(&TestCluster::new(), &TestCluster::new(), own_login)).unwrap();
        let admin = TestCluster::new().backend.admin();
        let link = Link::with_admin(&settings, Cluster::Source, ClientKind::Consumer, admin);

        for (cause, expected) in [
            ("sasl_ssl://a:1/1: Connect to ipv4#127.0.0.1:1 failed", "source.cluster.bootstrap.servers"),
            ("a:1/1: SASL authentication error: Invalid password", "source.consumer.sasl.jaas.config"),
            (
                "SSL handshake failed: broker certificate could not be verified",
                "source.cluster.ssl.truststore.location",
            ),
            ("Disconnected; check that security.protocol matches this listener", "source.cluster.security.protocol"),
        ] {
            assert_eq!(link.diagnose(&BackendError::Retriable(cause.into())).1, expected);
        }
    }
}
