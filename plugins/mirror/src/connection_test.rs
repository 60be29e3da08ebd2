//! Implements the connection test of the three connectors. It changes nothing: the brokers report the operations that
//! they authorize, and only validate the creation of topics.

mod groups;
#[cfg(test)]
mod tests;
mod topics;

use std::time::Duration;

use connect_api::{ConfigDef, ConnectionTest, Props, Result};
use connect_backend::{BackendError, TopicRights};
use connect_config::ClientKind;
use connect_config::client_settings::is_security;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{StreamExt, stream};

use crate::background::{CONCURRENT_REQUESTS, summarize};
use crate::clients::{BOOTSTRAP_SERVERS, Cluster};
use crate::connector::{DISABLED, Kind};
use crate::creation::InternalTopic;
use crate::heartbeat::heartbeats_topic;
use crate::link::Link;
use crate::settings::Settings;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// The maximum number of topics or groups whose permissions are checked.
const CHECKED_ITEMS_MAX: usize = 200;

/// The setting that holds a client's login.
const LOGIN: &str = "sasl.jaas.config";

/// Runs the checks. Those that need an unusable cluster are skipped. An error means that the settings are invalid.
pub async fn run(kind: Kind, definition: &ConfigDef, props: &Props, test: &ConnectionTest) -> Result<()> {
    // The name is part of the client ID, so a running connector does not share its clients with the test.
    let mut props = props.clone();
    props.entry("name".to_owned()).or_default().push_str("|connection-test");

    let settings = Settings::parse(definition, props)?;
    if !kind.is_active(&settings) {
        test.skipped("clusters", DISABLED);
        return Ok(());
    }

    let checks = Checks::connect(kind, &settings, test).await?;
    match kind {
        Kind::Source => topics::check(&checks).await?,
        Kind::Checkpoint => groups::check(&checks).await?,
        Kind::Heartbeat => checks.check_internal_topic(Cluster::Target, &heartbeats_topic(&settings)?).await,
    }

    test.skipped("write", "the worker's producer writes to the target cluster; its login needs Write on the topics");
    Ok(())
}

/// Returns the clients that a connector and its tasks open.
fn clients(kind: Kind, settings: &Settings) -> Vec<(Cluster, ClientKind)> {
    let mut clients: Vec<_> = kind.clusters().iter().map(|cluster| (*cluster, ClientKind::Admin)).collect();

    match kind {
        Kind::Source => {
            let emits_syncs = settings.parsed.bool("emit.offset-syncs.enabled");
            clients.push((Cluster::Source, ClientKind::Consumer));
            clients.extend(emits_syncs.then(|| (settings.offset_syncs_topic().0, ClientKind::Producer)));
        }
        Kind::Checkpoint => {
            let clusters = [settings.offset_syncs_topic().0, Cluster::Target];
            clients.extend(clusters.map(|cluster| (cluster, ClientKind::Consumer)));
        }
        Kind::Heartbeat => {}
    }

    clients
}

/// Returns the settings that decide where a client connects, and as whom.
fn identity(link: &Link) -> impl Iterator<Item = (&String, &String)> {
    link.client.props.iter().filter(|(name, _)| *name == BOOTSTRAP_SERVERS || is_security(name))
}

/// What all checks need.
struct Checks<'a> {
    settings: &'a Settings,
    test: &'a ConnectionTest,
    /// The clients that have logged in.
    links: Vec<((Cluster, ClientKind), Link)>,
}

impl<'a> Checks<'a> {
    /// Logs in with each client. Clients with the same brokers and login share a finding.
    async fn connect(kind: Kind, settings: &'a Settings, test: &'a ConnectionTest) -> Result<Checks<'a>> {
        let mut links = Vec::new();
        for (cluster, kind) in clients(kind, settings) {
            links.push(((cluster, kind), Link::new(settings, cluster, kind)?));
        }

        test.begin("connecting to the brokers", &links[0].1.client.full_name(BOOTSTRAP_SERVERS));
        let probes: Vec<_> = links.iter().map(|(_, link)| link.probe()).collect();
        let results = join_all(probes).await;

        for (index, (((cluster, _), link), result)) in links.iter().zip(&results).enumerate() {
            let is_repeated = links[..index].iter().zip(&results).any(|((_, earlier), earlier_result)| {
                earlier.name == link.name
                    && identity(earlier).eq(identity(link))
                    && earlier_result.is_ok() == result.is_ok()
            });

            if !is_repeated {
                report_login(*cluster, link, result.as_ref().err(), test);
            }
        }

        let links = links.into_iter().zip(results).filter_map(|(link, result)| result.ok().map(|()| link)).collect();
        Ok(Checks { settings, test, links })
    }

    /// Returns a client if it has logged in.
    fn link(&self, cluster: Cluster, kind: ClientKind) -> Option<&Link> {
        self.links.iter().find(|(client, _)| *client == (cluster, kind)).map(|(_, link)| link)
    }

    /// Sends a request that the connector cannot do without, and reports it if it fails.
    async fn require<T>(
        &self,
        subject: &str,
        link: &Link,
        request: impl Future<Output = connect_backend::Result<T>>,
    ) -> Option<T> {
        self.test.begin(format!("waiting for {}", link.name), &link.client.full_name(BOOTSTRAP_SERVERS));

        match with_timeout(request).await {
            Ok(response) => Some(response),
            Err(error) => {
                self.report_errors(subject, link, &[error], "grant the login the permission for this request");
                None
            }
        }
    }

    /// Reports failed requests as one finding. `remedy` applies if the brokers have rejected the first.
    fn report_errors(&self, subject: &str, link: &Link, errors: &[BackendError], remedy: &str) {
        let messages: Vec<String> = errors.iter().map(BackendError::to_string).collect();
        let Some(summary) = summarize(&messages) else { return };

        let (setting, remedy) = match errors[0].is_retriable() {
            true => (BOOTSTRAP_SERVERS, "check that all brokers are running and reachable"),
            false => (LOGIN, remedy),
        };
        self.test.failed(subject, &link.client.full_name(setting), format!("{}: {summary}", link.name), remedy);
    }

    /// Reports topics that cannot be created. `setting` is the one for their replication factor.
    fn report_creation_errors(&self, subject: &str, link: &Link, errors: Vec<BackendError>, setting: &str) {
        let (too_few_brokers, others): (Vec<_>, Vec<_>) =
            errors.into_iter().partition(|error| matches!(error, BackendError::TooFewBrokers(_)));

        if let Some(error) = too_few_brokers.first() {
            let remedy = "lower it to the number of brokers, or set it to -1 for the brokers' default";
            self.test.failed(subject, setting, format!("{}: {error}", link.name), remedy);
        }

        self.report_errors(subject, link, &others, "grant the login Create on the topics, or create them yourself");
    }

    /// Checks that one of MirrorMaker's own topics exists or can be created.
    async fn check_internal_topic(&self, cluster: Cluster, topic: &InternalTopic) {
        let Some(link) = self.link(cluster, ClientKind::Admin) else { return };
        let (subject, name) = ("internal topics", &topic.wanted.topic.name);

        let lookup = link.admin.find_topics(std::slice::from_ref(name));
        let Some(found) = self.require(subject, link, lookup).await else { return };
        if !found.is_empty() {
            return self.test.passed(subject, format!("topic {name} exists in {}", link.name));
        }

        let is_dry_run = true;
        match with_timeout(topic.wanted.clone().create(&*link.admin, is_dry_run)).await {
            Ok(()) => self.test.passed(subject, format!("topic {name} can be created in {}", link.name)),
            Err(error) => self.report_creation_errors(subject, link, vec![error], topic.setting),
        }
    }

    /// Checks that a client may use those of the topics that exist.
    async fn check_permission(&self, link: &Link, topics: &[String], permission: Permission) {
        let (subject, operation) = ("permissions", format!("{permission:?}"));
        let requests = topics.iter().map(|topic| link.admin.topic_rights(topic)).collect();

        let (mut errors, mut granted) = (Vec::new(), 0);
        for (topic, rights) in topics.iter().zip(send_all(requests).await) {
            match rights {
                Ok(Some(rights)) if permission.is_in(rights) => granted += 1,
                Ok(Some(_)) => errors.push(BackendError::Rejected(format!("{operation} is denied on topic {topic}"))),
                Ok(None) => {}
                Err(error) => errors.push(error),
            }
        }

        self.report_errors(subject, link, &errors, &format!("grant the login {operation} on the topics"));

        if let Some(checked) = summarize(topics).filter(|_| granted == topics.len()) {
            self.test.passed(subject, format!("{} grants {operation} on topic {checked}", link.name));
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Permission {
    Read,
    Write,
}

impl Permission {
    fn is_in(self, rights: TopicRights) -> bool {
        match self {
            Permission::Read => rights.read,
            Permission::Write => rights.write,
        }
    }
}

fn report_login(cluster: Cluster, link: &Link, error: Option<&BackendError>, test: &ConnectionTest) {
    let subject = match cluster {
        Cluster::Source => "source cluster",
        Cluster::Target => "target cluster",
    };
    let Some(error) = error else { return test.passed(subject, format!("connected to {}", link.name)) };

    let (message, setting) = link.diagnose(error);
    let remedy = match setting.ends_with(BOOTSTRAP_SERVERS) {
        true => "check that the brokers are running, and that the workers can reach them at this address",
        false => "correct the setting; the connector's clients inherit no settings from the worker",
    };
    test.failed(subject, &setting, message, remedy);
}

async fn with_timeout<T>(request: impl Future<Output = connect_backend::Result<T>>) -> connect_backend::Result<T> {
    let response = tokio::time::timeout(REQUEST_TIMEOUT, request).await;

    response.unwrap_or_else(|_| Err(BackendError::Retriable("a request timed out".into())))
}

/// Sends a few requests at a time, and returns their results in order.
async fn send_all<T: Send>(
    requests: Vec<BoxFuture<'_, connect_backend::Result<T>>>,
) -> Vec<connect_backend::Result<T>> {
    let requests: Vec<_> = requests.into_iter().map(with_timeout).collect();

    stream::iter(requests).buffered(CONCURRENT_REQUESTS).collect().await
}
