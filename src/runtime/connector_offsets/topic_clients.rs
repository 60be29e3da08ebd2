//! Chooses the clients that create, read and write a connector's own offset topic.

use std::sync::Arc;

use connect_api::Props;

use crate::runtime::clients::{self, TargetCluster};
use crate::runtime::connector_logins::{backend_of, own_login};
use crate::runtime::deps::Deps;
use connect_backend::{Backend, TopicAdmin};
use connect_config::client_settings::ClientKind;
use connect_storage::topics::{InternalTopic, TopicError, create_or_check};

/// One login in one cluster.
#[derive(Clone)]
pub(super) struct Login {
    pub backend: Arc<dyn Backend>,
    /// The client settings, under their Java names.
    pub client: Props,
}

/// The logins of a topic's reader and writer.
#[derive(Clone)]
pub(super) struct ReaderAndWriter {
    pub reader: Login,
    pub writer: Login,
}

impl ReaderAndWriter {
    pub fn same(login: Login) -> Self {
        ReaderAndWriter { reader: login.clone(), writer: login }
    }
}

/// The clients of a connector for its offset topic.
pub(super) struct TopicClients {
    admin: Arc<dyn TopicAdmin>,
    pub own: ReaderAndWriter,
    /// Whether the worker's transactions can include the topic.
    pub is_written_by_worker: bool,
}

impl TopicClients {
    /// As in Java, the connector's admin client, consumer and producer each do their part. In another cluster, the
    /// producer's login does everything.
    pub fn new(deps: &Deps, connector: &Props) -> connect_api::Result<Self> {
        let Deps { backend, config, .. } = deps;

        if clients::writes_to_other_cluster(config, connector) {
            let TargetCluster { backend, client } = clients::target_cluster(deps, connector)?;
            let admin = backend.admin();
            let own = ReaderAndWriter::same(Login { backend, client });

            return Ok(TopicClients { admin, own, is_written_by_worker: false });
        }

        let login = |kind| -> connect_api::Result<Login> {
            let client = own_login(config, kind, connector)?.unwrap_or_else(|| config.client.clone());
            Ok(Login { backend: backend_of(backend, config, kind, connector)?, client })
        };
        let admin = login(ClientKind::Admin)?;
        let own = ReaderAndWriter { reader: login(ClientKind::Consumer)?, writer: login(ClientKind::Producer)? };

        let is_written_by_worker = own.writer.client == config.client;
        Ok(TopicClients { admin: admin.backend.admin(), own, is_written_by_worker })
    }

    /// Returns settings that are equal only for connectors that may share an open topic.
    pub fn key(&self) -> Props {
        let mut key = Props::new();

        for (role, login) in [("reader", &self.own.reader), ("writer", &self.own.writer)] {
            key.extend(login.client.iter().map(|(name, value)| (format!("{role}.{name}"), value.clone())));
        }

        key
    }

    /// Creates the topic if it is missing, and checks its settings.
    pub async fn create_or_check(&self, topic: &InternalTopic) -> Result<(), TopicError> {
        create_or_check(&*self.admin, topic).await.map(drop)
    }
}
