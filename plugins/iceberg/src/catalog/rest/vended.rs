//! Keeps the S3 keys that a catalog has vended for one table valid.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_login::TokenError;
use connect_login::aws::Keys;
use connect_object_store::store::VendedKeys;

use super::WITHOUT_HISTORY;
use super::client::Client;
use super::renewable::{Expiring, Renewable};
use super::store_config::StoreConfig;
use crate::error::{Error, ErrorKind, Result};

pub(super) struct TableKeys {
    client: Arc<Client>,
    /// The table's path in the API.
    path: String,
    location: String,
    keys: Renewable<Keys>,
}

impl TableKeys {
    pub fn new(client: Arc<Client>, path: &str, location: &str) -> TableKeys {
        TableKeys { client, path: path.to_owned(), location: location.to_owned(), keys: Renewable::empty() }
    }

    pub fn set(&self, keys: Keys) {
        self.keys.set(expiring(keys));
    }

    /// Loads the table, because not every catalog has the endpoint that returns only credentials.
    async fn fetch(&self) -> Result<Expiring<Keys>> {
        let catalog_config = self.client.config().await?;
        let table_config = self.client.get(&self.path, &[WITHOUT_HISTORY]).await?.json()?;

        let keys = StoreConfig::new(&catalog_config.properties, &table_config, &self.location).keys();
        keys.map(expiring).ok_or_else(|| Error::other("the catalog has sent none; check the login's privileges"))
    }
}

fn expiring(keys: Keys) -> Expiring<Keys> {
    let remaining_ms = keys.expires_at_ms.map(|time| time.saturating_sub(jiff::Timestamp::now().as_millisecond()));

    Expiring::new(keys, remaining_ms.map(|millis| Duration::from_millis(millis.try_into().unwrap_or(0))))
}

#[async_trait]
impl VendedKeys for TableKeys {
    async fn keys(&self) -> Result<Keys, TokenError> {
        self.keys.get(self.fetch()).await.map_err(|error| TokenError {
            message: format!("cannot renew the vended credentials: {error}"),
            retriable: error.kind == ErrorKind::Unreachable,
        })
    }

    fn reject(&self) {
        self.keys.discard_if(|_| true);
    }
}
