//! Connects to Azure Blob Storage, with or without a hierarchical namespace.

mod blobs;

use std::sync::Arc;

use connect_api::Props;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder, split_sas};
use url::Url;

use self::blobs::Blobs;
use super::cloud::{Action, Clients, CloudSettings, OpenSsl, Provider, Service, Transport, retry_config};
use super::settings::{Location, Parsed, Settings, Value, invalid};
use super::{Fault, StoreError, StoreErrorKind, StoreFamily, StoreResult};

const SERVICE: Service = Service {
    // Azure has no minimum. This one lets a blob reach 12 GiB.
    min_part_size: 256 << 10,
    max_parts: 50_000,
    has_upload_ids: false,
    has_preconditions: false,
    transcodes: false,
    bucket: "container",
    credential_settings: "azblob.account.key, azblob.sas.token, azblob.connection.string or the worker's Azure \
        identity",
    permission: |action| match action {
        Action::Read => "the role Storage Blob Data Reader, or the SAS permission r,",
        Action::List => "the role Storage Blob Data Reader, or the SAS permission l,",
        Action::Delete | Action::BulkDelete => "the role Storage Blob Data Contributor, or the SAS permission d,",
        _ => "the role Storage Blob Data Contributor, or the SAS permission w,",
    },
};

/// The variables that describe the worker's identity. Without any, it is the managed identity of the machine.
const IDENTITY_VARIABLES: [(&str, AzureConfigKey); 6] = [
    ("AZURE_CLIENT_ID", AzureConfigKey::ClientId),
    ("AZURE_TENANT_ID", AzureConfigKey::AuthorityId),
    ("AZURE_CLIENT_SECRET", AzureConfigKey::ClientSecret),
    ("AZURE_FEDERATED_TOKEN_FILE", AzureConfigKey::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", AzureConfigKey::AuthorityHost),
    ("IDENTITY_ENDPOINT", AzureConfigKey::MsiEndpoint),
];

enum Credential {
    Key(String),
    Sas(Vec<(String, String)>),
    WorkerIdentity,
}

struct Azure {
    account: String,
    container: String,
    endpoint: Url,
    credential: Credential,
}

/// Returns a field of a connection string.
fn field<'a>(connection: Option<Value<'a>>, name: &str) -> Option<Value<'a>> {
    let connection = connection?;
    let mut fields = connection.text.split(';').filter_map(|field| field.split_once('='));
    let (_, text) = fields.find(|(other, _)| other.trim().eq_ignore_ascii_case(name))?;
    Some(Value { text: text.trim(), ..connection })
}

fn parse_credential(settings: Settings<'_>) -> Parsed<Credential> {
    let given = ["azblob.account.key", "azblob.sas.token", "azblob.connection.string"].map(|name| settings.get(name));
    if let [first, second, ..] = given.iter().flatten().collect::<Vec<_>>()[..] {
        return Err(second.invalid(format!("cannot be combined with {}; remove one of them", first.name)));
    }
    let [key, sas, connection] = given;
    if let Some(key) = key.or(field(connection, "AccountKey")) {
        let is_valid = openssl::base64::decode_block(key.text).is_ok_and(|key| !key.is_empty());
        return is_valid
            .then(|| Credential::Key(key.text.to_owned()))
            .ok_or_else(|| key.invalid("the account key must be Base64"));
    }
    if let Some(sas) = sas.or(field(connection, "SharedAccessSignature")) {
        let pairs = split_sas(sas.text).ok().filter(|pairs| pairs.iter().any(|(name, _)| name == "sig"));
        return pairs
            .map(Credential::Sas)
            .ok_or_else(|| sas.invalid("the SAS token must be a query with a sig parameter"));
    }
    connection.map_or(Ok(Credential::WorkerIdentity), |text| {
        Err(text.invalid("needs an AccountKey or a SharedAccessSignature"))
    })
}

pub(super) fn parse(settings: Settings<'_>, location: &Location<'_>) -> Parsed<CloudSettings> {
    let url = location.authority;
    let (container, host) = url.text.split_once('@').map_or((url.text, None), |(name, host)| (name, Some(host)));
    let container = Value { text: container, ..url }.identifier("container name")?;
    // Data Lake Storage accounts serve the same files through their blob endpoint.
    let host = host.map(|text| Value { text, ..url }.identifier("host")).transpose()?;
    let host = host.map(|host| host.replacen(".dfs.", ".blob.", 1));
    let connection = settings.get("azblob.connection.string");
    let name = if settings.family == StoreFamily::Native { "store.endpoint" } else { "store.url" };
    let endpoint = settings.get(name).or(field(connection, "BlobEndpoint")).map(|url| url.endpoint()).transpose()?;

    let in_url = host.as_deref().and_then(|host| host.split('.').next()).map(|text| Value { text, ..url });
    let accounts = [in_url, settings.get("azblob.account.name"), field(connection, "AccountName")];
    let mut accounts = accounts.into_iter().flatten();
    // A connection string with a SAS token names its account only in the endpoint.
    let in_endpoint = endpoint.as_ref().and_then(Url::domain).and_then(|host| host.split_once(".blob."));
    let account = accounts.next().or(in_endpoint.map(|(text, _)| Value { text, name }));
    let account = account.ok_or_else(|| invalid("azblob.account.name", "this setting is required"))?;
    if let Some(other) = accounts.find(|other| other.text != account.text) {
        return Err(other.invalid(format!("names another storage account than {}", account.name)));
    }
    let account = account.identifier("account name")?;

    let suffix = field(connection, "EndpointSuffix").map(|suffix| suffix.identifier("endpoint suffix")).transpose()?;
    let default_host = format!("{account}.blob.{}", suffix.as_deref().unwrap_or("core.windows.net"));
    let host = host.as_deref().filter(|host| host.contains('.')).unwrap_or(&default_host);
    let endpoint = endpoint.map_or_else(|| Value { text: host, ..url }.endpoint(), Ok)?;
    CloudSettings::new(
        settings,
        location,
        Azure { account, container, endpoint, credential: parse_credential(settings)? },
    )
}

impl Provider for Azure {
    fn service(&self) -> &'static Service {
        &SERVICE
    }

    fn endpoint(&self, _variables: &Props) -> StoreResult<Option<Url>> {
        Ok(Some(self.endpoint.clone()))
    }

    fn secrets(&self) -> Vec<String> {
        match &self.credential {
            Credential::Key(key) => vec![key.clone()],
            Credential::Sas(pairs) => {
                let signatures = pairs.iter().filter(|(name, value)| name == "sig" && !value.is_empty());
                let encode = |text: &str| url::form_urlencoded::byte_serialize(text.as_bytes()).collect();
                signatures.flat_map(|(_, signature)| [signature.clone(), encode(signature)]).collect()
            }
            Credential::WorkerIdentity => Vec::new(),
        }
    }

    fn connect(&self, transport: Transport, variables: &Props) -> StoreResult<Clients> {
        let endpoint = self.endpoint.as_str().trim_end_matches('/');
        let builder = MicrosoftAzureBuilder::new()
            .with_account(&self.account)
            .with_container_name(&self.container)
            .with_endpoint(endpoint.to_owned())
            .with_crypto_provider(Arc::new(OpenSsl))
            .with_http_connector(transport.clone())
            .with_retry(retry_config());
        let builder = match &self.credential {
            Credential::Key(key) => builder.with_access_key(key),
            Credential::Sas(pairs) => builder.with_sas_authorization(pairs.clone()),
            Credential::WorkerIdentity => IDENTITY_VARIABLES.iter().fold(builder, |builder, (name, key)| {
                match variables.get(*name).filter(|value| !value.is_empty()) {
                    // Azure's own webhook ends the authority with a slash, and the client adds another.
                    Some(value) if *key == AzureConfigKey::AuthorityHost => {
                        builder.with_config(*key, value.trim_end_matches('/'))
                    }
                    Some(value) => builder.with_config(*key, value),
                    None => builder,
                }
            }),
        };
        let main = Arc::new(builder.build().map_err(|_| {
            let (cause, remedy) =
                ("the Azure credentials are invalid", format!("check {}", SERVICE.credential_settings));
            StoreError::with_remedy(StoreErrorKind::Permanent, Fault::Credentials, cause, &remedy)
        })?);
        let container_url = format!("{endpoint}/{}", self.container);
        let blobs = Box::new(Blobs { client: main.clone(), transport, account: self.account.clone(), container_url });
        let (creator, completer, attributes) = (main.clone(), main.clone(), Default::default());
        Ok(Clients { creator, completer, main, single: blobs.clone(), blocks: Some(blobs), attributes })
    }
}
