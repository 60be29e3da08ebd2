//! Signs requests to other AWS services than S3, with the same kinds of login.

use connect_api::Props;
use object_store::aws::AwsAuthorizer;
use object_store::client::HttpRequest;
use tokio::sync::OnceCell;

use super::credentials::{Identity, KeyCache, find_region, worker_chain};
use crate::store::cloud::OpenSsl;
use crate::store::settings::{Settings, Value, environment};
use crate::store::{SettingError, StoreError, StoreErrorKind, StoreFamily, StoreResult};

/// Creates AWS Signature Version 4 headers.
pub struct Signer {
    identity: Identity,
    service: String,
    /// `None` stands for the worker's region.
    region: Option<String>,
    /// The keys and the actual region.
    login: OnceCell<(KeyCache, String)>,
}

fn cannot_sign(error: impl std::fmt::Display) -> StoreError {
    StoreError::new(StoreErrorKind::Permanent, format!("cannot sign the request: {error}"))
}

impl Signer {
    /// Takes the login from the `aws.*` settings, and the default region from `s3.region`. It does no I/O.
    pub fn new(props: &Props, service: &str, region: Option<&str>) -> Result<Signer, SettingError> {
        let settings = Settings { family: StoreFamily::Native, props };
        let region = region.or(settings.get("s3.region").map(|region| region.text));

        Ok(Signer {
            identity: Identity::parse(settings)?,
            service: service.to_owned(),
            region: region.map(check_region).transpose()?,
            login: OnceCell::new(),
        })
    }

    /// Returns the headers to add to a request.
    pub async fn sign(&self, method: &str, url: &str, body: &[u8]) -> StoreResult<Vec<(String, String)>> {
        let (keys, region) = self.login.get_or_try_init(|| self.find_login()).await?;
        let credential = keys.credential().await?;

        let mut request = HttpRequest::new(body.to_vec().into());
        *request.method_mut() = method.parse().map_err(cannot_sign)?;
        *request.uri_mut() = url.parse().map_err(cannot_sign)?;

        let authorizer = AwsAuthorizer::new(&credential, &self.service, region).with_crypto(&OpenSsl);
        authorizer.try_authorize(&mut request, None).map_err(cannot_sign)?;

        let headers = request.headers().iter();
        headers.map(|(name, value)| Ok((name.to_string(), value.to_str().map_err(cannot_sign)?.to_owned()))).collect()
    }

    async fn find_login(&self) -> StoreResult<(KeyCache, String)> {
        let (identity, region) = (self.identity.clone(), self.region.clone());
        let find = move || {
            let chain = worker_chain(&environment());
            let region = find_region(region, &chain)?;

            Ok((KeyCache::new(identity, chain, region.clone()), region))
        };

        tokio::task::spawn_blocking(find).await.map_err(cannot_sign)?
    }
}

/// A region becomes part of the host name of STS.
fn check_region(text: &str) -> Result<String, SettingError> {
    Value { name: "s3.region", text }.identifier("signing region")
}
