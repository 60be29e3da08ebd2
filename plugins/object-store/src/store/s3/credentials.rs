//! Finds the AWS keys that a connector's settings describe, and renews them before they expire.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::Props;
use connect_config::jvm_options::system_properties;
use connect_login::TokenError;
use connect_login::aws::{Chain, KeySource, Keys, Role};
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use tokio::time::Instant;

use crate::store::settings::{Parsed, Settings, Value, invalid};
use crate::store::{Fault, StoreError, StoreErrorKind, StoreResult};

/// How long before their expiry keys are renewed, and how often keys without an expiry are looked up again.
const RENEWAL_MARGIN: Duration = Duration::from_secs(300);
/// The shortest time between two renewals.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

const CONFLUENT_ROLE_PROVIDER: &str = "io.confluent.connect.s3.auth.AwsAssumeRoleCredentialsProvider";
const CONFLUENT_ROLE_ARN: &str = "s3.credentials.provider.sts.role.arn";

#[derive(Clone)]
pub(super) struct Identity {
    /// The connector's own keys. If there are any, the worker's credentials are never used.
    keys: Option<Keys>,
    /// `None` stands for the whole chain.
    source: Option<KeySource>,
    role: Option<Role>,
}

/// Maps a provider class of version 1 or 2 of the AWS SDK to its source.
fn parse_provider(class: Value<'_>) -> Parsed<Option<KeySource>> {
    let packages = ["com.amazonaws.auth.profile.", "com.amazonaws.auth.", "software.amazon.awssdk.auth.credentials."];
    Ok(match packages.iter().find_map(|package| class.text.strip_prefix(package)) {
        _ if class.text == CONFLUENT_ROLE_PROVIDER => None,
        Some("DefaultCredentialsProvider") => None,
        Some("DefaultAWSCredentialsProviderChain") => Some(KeySource::VariablesFirst),
        Some("SystemPropertiesCredentialsProvider" | "SystemPropertyCredentialsProvider") => {
            Some(KeySource::Properties)
        }
        Some("EnvironmentVariableCredentialsProvider") => Some(KeySource::Variables),
        Some("WebIdentityTokenCredentialsProvider" | "WebIdentityTokenFileCredentialsProvider") => {
            Some(KeySource::WebIdentity)
        }
        Some("ProfileCredentialsProvider") => Some(KeySource::Profile),
        Some("ContainerCredentialsProvider" | "EC2ContainerCredentialsProviderWrapper") => Some(KeySource::Container),
        Some("InstanceProfileCredentialsProvider") => Some(KeySource::Instance),
        _ => {
            return Err(class.invalid(
                "this class is not built in; remove the setting to use the default credential chain, or set \
                 aws.access.key.id or aws.sts.role.arn",
            ));
        }
    })
}

fn parse_role(settings: Settings<'_>) -> Parsed<Option<Role>> {
    let get = |name: &str| {
        let value =
            settings.first(&[&format!("s3.credentials.provider.sts.role.{name}"), &format!("aws.sts.role.{name}")]);
        value.map(|value| value.text.to_owned())
    };
    let Some(arn) = get("arn") else { return Ok(None) };
    let duration = settings.get("aws.sts.role.session.duration").map(|value| {
        let seconds = value.text.parse().ok().filter(|seconds| (900..=43_200).contains(seconds));
        seconds.ok_or_else(|| value.invalid("must be between 900 and 43200 seconds"))
    });
    let endpoint = settings.get("aws.sts.config.endpoint").map(|value| value.endpoint()).transpose()?;
    let is_global = endpoint.as_ref().is_some_and(|url| url.host_str() == Some("sts.amazonaws.com"));
    Ok(Some(Role {
        arn,
        session: get("session.name"),
        external_id: get("external.id"),
        // The global endpoint accepts only signatures for this region.
        region: is_global.then(|| "us-east-1".to_owned()),
        endpoint: endpoint.map(String::from),
        duration_seconds: duration.transpose()?,
    }))
}

impl Identity {
    pub fn parse(settings: Settings<'_>) -> Parsed<Self> {
        let id = settings.first(&["aws.access.key.id", "aws_access_key_id"]);
        let secret = settings.first(&["aws.secret.access.key", "aws_secret_access_key"]);
        let keys = match (id, secret, settings.text("aws.session.token")) {
            (Some(id), Some(secret), session) => {
                Some(Keys { id: id.text.to_owned(), secret: secret.text.to_owned(), session, expires_at_ms: None })
            }
            (None, None, None) => None,
            (None, ..) => return Err(invalid("aws.access.key.id", "is required with a secret key or session token")),
            (_, None, _) => return Err(invalid("aws.secret.access.key", "is required with aws.access.key.id")),
        };
        let class = settings.first(&["s3.credentials.provider.class", "aws.credentials.provider"]);
        let role = parse_role(settings)?;
        match (class.is_some_and(|class| class.text == CONFLUENT_ROLE_PROVIDER), settings.get(CONFLUENT_ROLE_ARN)) {
            (true, _) if role.is_none() => {
                Err(invalid(CONFLUENT_ROLE_ARN, "is required with this credentials provider"))
            }
            (false, Some(arn)) => {
                Err(arn.invalid(format!("needs s3.credentials.provider.class={CONFLUENT_ROLE_PROVIDER}")))
            }
            _ => Ok(Identity { keys, source: class.map(parse_provider).transpose()?.flatten(), role }),
        }
    }

    /// This blocks.
    fn fetch(&self, chain: &Chain, region: &str) -> Result<Keys, TokenError> {
        let keys = match (&self.keys, self.source) {
            (Some(keys), _) => keys.clone(),
            (None, Some(source)) => chain.keys_from(source, region)?,
            (None, None) => chain.keys(region)?,
        };
        let Some(role) = &self.role else { return Ok(keys) };
        chain.assume(role, &keys, region).map_err(|error| {
            let remedy = "check the role's trust policy, and that the connector's identity has sts:AssumeRole";
            TokenError { message: format!("cannot assume the role {}: {error}; {remedy}", role.arn), ..error }
        })
    }
}

/// Returns the chain of a Java worker with these variables, whose JVM options may have `aws.*` system properties.
pub(super) fn worker_chain(variables: &Props) -> Chain {
    let mut properties = system_properties(variables);
    properties.retain(|name, _| name.starts_with("aws."));

    Chain::new(variables, &properties)
}

pub(super) fn login_error(error: TokenError) -> StoreError {
    let kind = if error.retriable { StoreErrorKind::Transient } else { StoreErrorKind::Permanent };
    StoreError::with_remedy(kind, Fault::Credentials, error.message, "")
}

pub(super) fn client_error(error: StoreError) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source: error.into() }
}

pub(super) fn to_credential(keys: Keys) -> Arc<AwsCredential> {
    Arc::new(AwsCredential { key_id: keys.id, secret_key: keys.secret, token: keys.session })
}

/// Returns the configured region, or else the worker's. This blocks.
pub(super) fn find_region(configured: Option<String>, chain: &Chain) -> StoreResult<String> {
    match configured {
        Some(region) => Ok(region),
        None => Ok(chain.region(None).map_err(login_error)?.unwrap_or_else(|| "us-east-1".to_owned())),
    }
}

/// The outcome of the last renewal. A failure is kept too, so that waiting requests do not each repeat it.
struct Cached {
    credential: Result<Arc<AwsCredential>, StoreError>,
    renew_at: Instant,
    expires_at: Option<Instant>,
}

pub(super) struct KeyCache {
    source: Arc<(Identity, Chain, String)>,
    cached: tokio::sync::Mutex<Option<Cached>>,
}

impl std::fmt::Debug for KeyCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyCache").finish_non_exhaustive()
    }
}

/// Returns how long to use keys that are valid for `lifetime`.
fn renewal_delay(lifetime: Option<Duration>) -> Duration {
    let delay = lifetime.map_or(RENEWAL_MARGIN, |lifetime| lifetime - RENEWAL_MARGIN.min(lifetime / 2));
    delay.max(MIN_RENEWAL_INTERVAL)
}

impl KeyCache {
    pub fn new(identity: Identity, chain: Chain, region: String) -> Self {
        KeyCache { source: Arc::new((identity, chain, region)), cached: None.into() }
    }

    async fn renew(&self, previous: Option<&Cached>) -> Cached {
        let source = self.source.clone();
        let fetched = tokio::task::spawn_blocking(move || source.0.fetch(&source.1, &source.2)).await;
        let fetched = fetched.unwrap_or_else(|error| Err(TokenError::retriable(error.to_string())));
        let now = Instant::now();
        match (fetched, previous) {
            (Ok(keys), _) => {
                let remaining = keys.expires_at_ms.map(|time| time - jiff::Timestamp::now().as_millisecond());
                let lifetime = remaining.map(|millis| Duration::from_millis(millis.max(0) as u64));
                let expires_at = lifetime.map(|lifetime| now + lifetime);
                Cached { credential: Ok(to_credential(keys)), renew_at: now + renewal_delay(lifetime), expires_at }
            }
            (Err(error), Some(Cached { credential: Ok(credential), expires_at, .. }))
                if expires_at.is_none_or(|time| time > now) =>
            {
                tracing::warn!("Cannot renew the AWS credentials, so the current ones stay in use: {error}");
                let renew_at = now + renewal_delay(expires_at.map(|time| time - now));
                Cached { credential: Ok(credential.clone()), renew_at, expires_at: *expires_at }
            }
            (Err(error), _) => {
                Cached { credential: Err(login_error(error)), renew_at: now + MIN_RENEWAL_INTERVAL, expires_at: None }
            }
        }
    }

    pub async fn credential(&self) -> StoreResult<Arc<AwsCredential>> {
        let mut guard = self.cached.lock().await;
        let cached = match &*guard {
            Some(cached) if Instant::now() < cached.renew_at => cached,
            previous => {
                let renewed = self.renew(previous.as_ref()).await;
                guard.insert(renewed)
            }
        };
        cached.credential.clone()
    }
}

#[async_trait]
impl CredentialProvider for KeyCache {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.credential().await.map_err(client_error)
    }
}
