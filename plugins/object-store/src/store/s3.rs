//! Connects to Amazon S3 and compatible services.

mod credentials;
mod digests;
mod signer;
mod vended;

use std::sync::Arc;

use connect_api::Props;
use object_store::aws::{AmazonS3Builder, AwsCredentialProvider, Checksum};
use object_store::{Attribute, ClientOptions, HeaderMap, HeaderValue};
use url::Url;

use self::credentials::{Identity, KeyCache, login_error, worker_chain};
use self::digests::DigestTransport;
pub use self::signer::Signer;
use self::vended::VendedCredentials;
pub use self::vended::{VendedKeys, open_with_vended_keys};
use super::cloud::{Action, Bucket, Clients, CloudSettings, OpenSsl, Provider, Service, Transport, retry_config};
use super::settings::{Location, Parsed, Settings, Value};
use super::{StoreError, StoreErrorKind, StoreFamily, StoreResult};

const SERVICE: Service = Service {
    min_part_size: 5 << 20,
    max_parts: 10_000,
    has_upload_ids: true,
    has_preconditions: true,
    transcodes: false,
    bucket: "bucket",
    credential_settings: "aws.access.key.id and aws.secret.access.key, or the worker's AWS credentials",
    permission: |action| match action {
        Action::Read => "s3:GetObject (and kms:Decrypt, with a KMS key)",
        Action::List => "s3:ListBucket",
        Action::Write | Action::Upload | Action::Publish => {
            "s3:PutObject (and s3:PutObjectAcl with an ACL, kms:GenerateDataKey and kms:Decrypt with a KMS key)"
        }
        Action::Abort => "s3:AbortMultipartUpload",
        Action::Delete | Action::BulkDelete => "s3:DeleteObject",
    },
};

const VENDED_SERVICE: Service = Service { credential_settings: "the credentials that the catalog vends", ..SERVICE };

const ACLS: [&str; 8] = [
    "private",
    "public-read",
    "public-read-write",
    "authenticated-read",
    "aws-exec-read",
    "bucket-owner-read",
    "bucket-owner-full-control",
    "log-delivery-write",
];

const CUSTOMER_KEY: &str = "aws_sse_customer_key_base64";

struct S3 {
    bucket: String,
    /// `None` stands for the worker's region.
    region: Option<String>,
    /// `None` stands for the worker's endpoint, or else Amazon's.
    endpoint: Option<Url>,
    /// `None` stands for the path with a custom endpoint, and for the host with Amazon's.
    prefers_path: Option<bool>,
    identity: Identity,
    /// They take the place of `identity`.
    vended_keys: Option<Arc<dyn VendedKeys>>,
    /// The encryption options of `object_store`.
    encryption: Vec<(&'static str, String)>,
    acl: Option<HeaderValue>,
    storage_class: Option<String>,
    sends_digests: bool,
}

pub(super) fn parse(
    settings: Settings<'_>,
    location: &Location<'_>,
    vended_keys: Option<Arc<dyn VendedKeys>>,
) -> Parsed<CloudSettings> {
    let bucket = location.authority.identifier("bucket name")?;
    if bucket.ends_with("--x-s3") {
        return Err(location.authority.invalid("directory buckets are not supported; use a general purpose bucket"));
    }
    let (default_region, endpoint) = match settings.family {
        StoreFamily::ConfluentS3 => (Some("us-west-2"), settings.get("store.url")),
        StoreFamily::AivenS3 => (Some("us-east-1"), settings.first(&["aws.s3.endpoint", "aws_s3_endpoint"])),
        _ => (None, settings.get("store.endpoint")),
    };
    let endpoint = endpoint.map(|endpoint| endpoint.endpoint()).transpose()?;
    let region = settings.first(&["s3.region", "aws.s3.region", "aws_s3_region"]);
    let region = region.map(|region| region.identifier("region")).transpose()?;
    let is_confluent = settings.family == StoreFamily::ConfluentS3;
    let acl = settings.get("s3.acl.canned").map(|acl| acl.one_of(&ACLS)).transpose()?;
    let s3 = S3 {
        region: region.or(default_region.map(str::to_owned)),
        prefers_path: settings.flag("s3.path.style.access.enabled")?.or(is_confluent.then_some(true)),
        identity: Identity::parse(settings)?,
        encryption: parse_encryption(settings)?,
        acl: acl.and_then(|acl| acl.parse().ok()),
        storage_class: settings.get("s3.storage.class").map(|class| class.identifier("storage class")).transpose()?,
        sends_digests: settings.flag("s3.send.digest")?.unwrap_or(false),
        bucket,
        endpoint,
        vended_keys,
    };
    CloudSettings::new(settings, location, s3)
}

fn parse_encryption(settings: Settings<'_>) -> Parsed<Vec<(&'static str, String)>> {
    const ALGORITHM: &str = "aws_server_side_encryption";
    let algorithm = settings.first(&["s3.ssea.name", "aws.s3.sse.algorithm"]);
    let algorithm = algorithm.map(|name| name.one_of(&["AES256", "aws:kms", "aws:kms:dsse"])).transpose()?;
    let is_256_bits = |key: Value<'_>| openssl::base64::decode_block(key.text).is_ok_and(|key| key.len() == 32);
    match (algorithm.as_deref(), settings.get("s3.sse.kms.key.id"), settings.get("s3.sse.customer.key")) {
        (None, None, None) => Ok(Vec::new()),
        (Some(algorithm), None, None) => Ok(vec![(ALGORITHM, algorithm.to_owned())]),
        (Some("AES256"), Some(key), None) => Err(key.invalid("a KMS key needs s3.ssea.name=aws:kms")),
        (algorithm, Some(key), None) => Ok(vec![
            (ALGORITHM, algorithm.unwrap_or("aws:kms").to_owned()),
            ("aws_sse_kms_key_id", key.text.to_owned()),
        ]),
        (None | Some("AES256"), None, Some(key)) if is_256_bits(key) => {
            Ok(vec![(ALGORITHM, "sse-c".to_owned()), (CUSTOMER_KEY, key.text.to_owned())])
        }
        (None | Some("AES256"), None, Some(key)) => Err(key.invalid("must be 32 bytes in Base64")),
        (_, _, Some(key)) => Err(key.invalid("a customer key cannot be combined with KMS; remove one of them")),
    }
}

/// Returns the headers of SSE-C. S3 requires them to complete an upload with checksums, but `object_store` omits them.
fn customer_key_headers(key: &str) -> Option<HeaderMap> {
    let hash =
        openssl::hash::hash(openssl::hash::MessageDigest::md5(), &openssl::base64::decode_block(key).ok()?).ok()?;
    let mut headers = HeaderMap::new();

    for (name, value) in [
        ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        ("x-amz-server-side-encryption-customer-key", key),
        ("x-amz-server-side-encryption-customer-key-md5", &openssl::base64::encode_block(&hash)),
    ] {
        let mut value: HeaderValue = value.parse().ok()?;
        value.set_sensitive(true);
        headers.insert(name, value);
    }

    Some(headers)
}

impl S3 {
    fn is_path_style(&self, endpoint: Option<&Url>) -> bool {
        // Neither an IP address nor a wildcard certificate allows every bucket name as a subdomain.
        let fits_host = self.bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
            && endpoint.is_none_or(|endpoint| endpoint.domain().is_some());

        self.prefers_path.unwrap_or(endpoint.is_some()) || !fits_host
    }

    /// Returns the endpoint in the form that `object_store` expects: with the bucket if that is part of the host.
    fn base_url(&self, endpoint: Option<&Url>, region: &str) -> String {
        let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
        let amazon = || format!("https://s3.{region}.amazonaws.com{suffix}");
        let url = endpoint.map_or_else(amazon, |url| url.as_str().trim_end_matches('/').to_owned());
        if self.is_path_style(endpoint) { url } else { url.replacen("://", &format!("://{}.", self.bucket), 1) }
    }
}

impl Provider for S3 {
    fn service(&self) -> &'static Service {
        if self.vended_keys.is_some() { &VENDED_SERVICE } else { &SERVICE }
    }

    fn endpoint(&self, variables: &Props) -> StoreResult<Option<Url>> {
        if self.endpoint.is_some() {
            return Ok(self.endpoint.clone());
        }

        let url = worker_chain(variables).endpoint("S3").map_err(login_error)?;
        let name = "the worker's S3 endpoint, as in AWS_ENDPOINT_URL_S3 or -Daws.endpointUrlS3";
        let parsed = url.map(|text| Value { name, text: &text }.endpoint()).transpose();
        parsed.map_err(|error| StoreError::new(StoreErrorKind::Permanent, error.to_string()))
    }

    fn on_denial(&self) {
        if let Some(keys) = &self.vended_keys {
            keys.reject();
        }
    }

    fn connect(&self, transport: Transport, variables: &Props) -> StoreResult<Clients> {
        let endpoint = self.endpoint(variables)?;
        let chain = worker_chain(variables);
        let region = credentials::find_region(self.region.clone(), &chain)?;
        let credentials: AwsCredentialProvider = match &self.vended_keys {
            Some(keys) => Arc::new(VendedCredentials(keys.clone())),
            None => Arc::new(KeyCache::new(self.identity.clone(), chain, region.clone())),
        };
        let transport = DigestTransport {
            transport,
            credentials: credentials.clone(),
            region: region.clone(),
            is_enabled: Arc::new((self.sends_digests && endpoint.is_some()).into()),
        };
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&self.bucket)
            .with_endpoint(self.base_url(endpoint.as_ref(), &region))
            .with_virtual_hosted_style_request(!self.is_path_style(endpoint.as_ref()))
            .with_region(&region)
            .with_credentials(credentials)
            .with_crypto_provider(Arc::new(OpenSsl))
            .with_http_connector(transport)
            .with_retry(retry_config());
        // Each byte is hashed once. Amazon verifies a cheap CRC, which buckets with Object Lock also require. Other
        // services may not know it or may lack TLS, so their requests have a signed SHA-256 hash instead.
        if endpoint.is_none() {
            builder = builder.with_unsigned_payload(true).with_checksum_algorithm(Checksum::CRC64NVME);
        }
        let invalid = |error: object_store::Error| StoreError::new(StoreErrorKind::Permanent, error.to_string());
        for (option, value) in &self.encryption {
            builder = builder.with_config(option.parse().map_err(invalid)?, value);
        }
        let mut headers = HeaderMap::new();
        if let Some(acl) = &self.acl {
            headers.insert("x-amz-acl", acl.clone());
        }
        let creator = builder.clone().with_client_options(ClientOptions::new().with_default_headers(headers));
        let key = self.encryption.iter().find(|(option, _)| *option == CUSTOMER_KEY);
        let headers = key.and_then(|(_, key)| customer_key_headers(key)).unwrap_or_default();
        let completer = builder.clone().with_client_options(ClientOptions::new().with_default_headers(headers));
        let single: Box<dyn Bucket> =
            Box::new(builder.clone().with_disable_bulk_delete(true).build().map_err(invalid)?);
        Ok(Clients {
            main: Arc::new(builder.build().map_err(invalid)?),
            creator: Arc::new(creator.build().map_err(invalid)?),
            completer: Arc::new(completer.build().map_err(invalid)?),
            single: Box::new(single),
            blocks: None,
            attributes: self.storage_class.iter().map(|class| (Attribute::StorageClass, class.clone())).collect(),
        })
    }
}
