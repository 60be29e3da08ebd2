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
    pub fn read(config: &RestConfig) -> Result<Self> {
        let read =
            |tls: &Option<TlsConfig>| tls.clone().map(Certificates::read).transpose().map_err(anyhow::Error::msg);

        Ok(ListenerCertificates {
            main_api: read(&config.tls)?,
            admin: read(&config.admin_tls).context("admin.listeners")?,
        })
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
