//! Logs in to S3 with temporary keys that another service hands out, such as a table catalog.

use std::sync::Arc;

use async_trait::async_trait;
use connect_api::Props;
use connect_login::TokenError;
use connect_login::aws::Keys;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

use super::credentials::{client_error, login_error, to_credential};
use crate::store::settings::{Location, Opener, Settings, environment};
use crate::store::{SettingError, Store, StoreFamily};

/// A source of temporary keys, which caches and renews them.
#[async_trait]
pub trait VendedKeys: Send + Sync {
    /// Is called for every request.
    async fn keys(&self) -> Result<Keys, TokenError>;

    /// Is called when S3 has rejected the keys, or has denied a request.
    fn reject(&self);
}

/// Creates a client for the S3 bucket in `store.url`. The keys replace any login in the settings.
pub fn open_with_vended_keys(props: &Props, keys: Arc<dyn VendedKeys>) -> Result<Arc<dyn Store>, SettingError> {
    let settings = Settings { family: StoreFamily::Native, props };
    let parsed = super::parse(settings, &Location::find(settings)?, Some(keys))?;

    Ok(Arc::new(parsed).open(environment()))
}

pub(super) struct VendedCredentials(pub Arc<dyn VendedKeys>);

impl std::fmt::Debug for VendedCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("VendedCredentials").finish_non_exhaustive()
    }
}

#[async_trait]
impl CredentialProvider for VendedCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.0.keys().await.map(to_credential).map_err(|error| client_error(login_error(error)))
    }
}
