//! Loads and reloads the TLS certificates for the `https` listeners.

use anyhow::{Context, Result};
use futures_util::FutureExt;
use tokio::runtime::Runtime;

use crate::rest::Endpoints;
use connect_config::worker::rest::{RestConfig, TlsConfig};
use connect_tls::{Certificates, TlsClient, TlsServer};

/// The certificates for `listeners` and for `admin.listeners`, if they use `https`.
pub struct ListenerCertificates {
    main_api: Option<Certificates>,
    admin: Option<Certificates>,
}

impl ListenerCertificates {
    /// Loads the certificates. If those for `admin.listeners` are unusable, the worker still starts, with `/admin`
    /// disabled. Version 0.1.0 ignored these settings, and a configuration that worked then must still start.
    pub fn read(config: &mut RestConfig) -> Result<Self> {
        let read = |tls: &Option<TlsConfig>| tls.clone().map(Certificates::read).transpose();
        let main_api = read(&config.tls).map_err(anyhow::Error::msg)?;
        let admin = read(&config.admin_tls).unwrap_or_else(|reason| {
            tracing::warn!("admin.listeners: {reason}. The /admin endpoints are disabled");
            config.admin_listeners = Some(vec![]);
            None
        });
        Ok(ListenerCertificates { main_api, admin })
    }

    /// Returns the TLS server configuration for a listener with these endpoints.
    pub fn server(&self, endpoints: Endpoints) -> Result<TlsServer> {
        let certificates = if endpoints == Endpoints::AdminOnly { &self.admin } else { &self.main_api };
        certificates.as_ref().map(Certificates::server).context("an https listener has no certificate")
    }

    /// Returns the client for requests to other workers, which may require this worker's certificate.
    pub fn client(&self) -> TlsClient {
        self.main_api.as_ref().map(Certificates::client).unwrap_or_default()
    }

    /// Reloads the certificates whenever they change, until the runtime stops.
    pub fn reload_on_change(self, runtime: &Runtime) {
        for certificates in [self.main_api, self.admin].into_iter().flatten() {
            runtime.spawn(certificates.watch_files().boxed());
        }
    }
}
