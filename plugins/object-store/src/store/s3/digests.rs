//! Adds `Content-MD5` to uploads, which a bucket with Object Lock requires if they have no other checksum.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use openssl::hash::{DigestBytes, Hasher, MessageDigest};
use reqwest::Method;

use crate::store::cloud::{OpenSsl, Transport, asks_for_digest, chunks_of, http_error};

/// A transport that adds the header. Amazon rejects it unless it is signed, so such a request is signed again.
#[derive(Debug, Clone)]
pub(super) struct DigestTransport {
    pub transport: Transport,
    pub credentials: AwsCredentialProvider,
    pub region: String,
    /// The header costs CPU time, so it is normally sent only once the bucket has asked for it.
    pub is_enabled: Arc<AtomicBool>,
}

impl DigestTransport {
    async fn add_digest(&self, request: &mut HttpRequest) -> Result<(), HttpError> {
        let chunks = chunks_of(request.body().clone()).await?;
        let hash = |algorithm| -> Result<DigestBytes, openssl::error::ErrorStack> {
            let mut hasher = Hasher::new(algorithm)?;
            chunks.iter().try_for_each(|chunk| hasher.update(chunk))?;
            hasher.finish()
        };

        let md5 = openssl::base64::encode_block(&hash(MessageDigest::md5()).map_err(http_error)?);
        request.headers_mut().insert("content-md5", md5.parse().map_err(http_error)?);

        let sha256 = hash(MessageDigest::sha256()).map_err(http_error)?;
        let credential = self.credentials.get_credential().await.map_err(http_error)?;
        let authorizer = AwsAuthorizer::new(&credential, "s3", &self.region).with_crypto(&OpenSsl);
        authorizer.try_authorize(request, Some(&sha256)).map_err(http_error)
    }
}

#[async_trait]
impl HttpService for DigestTransport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() != Method::PUT {
            return self.transport.call(request).await;
        }

        if !self.is_enabled.load(Relaxed) {
            match self.transport.call(request.clone()).await {
                Err(error) if asks_for_digest(&error) => self.is_enabled.store(true, Relaxed),
                result => return result,
            }
        }

        self.add_digest(&mut request).await?;
        self.transport.call(request).await
    }
}

impl HttpConnector for DigestTransport {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
