//! Connects to Google Cloud Storage, through its XML API.

use std::sync::Arc;

use connect_api::Props;
use object_store::gcp::GoogleCloudStorageBuilder;
use url::Url;

use super::cloud::{Action, Bucket, Clients, CloudSettings, OpenSsl, Provider, Service, Transport, retry_config};
use super::settings::{Location, Parsed, Settings, Value};
use super::{Fault, StoreError, StoreErrorKind, StoreFamily, StoreResult};

const SERVICE: Service = Service {
    min_part_size: 5 << 20,
    max_parts: 10_000,
    has_upload_ids: true,
    has_preconditions: false,
    transcodes: true,
    bucket: "bucket",
    credential_settings: "gcs.credentials.json, gcs.credentials.path or the worker's application default credentials",
    permission: |action| match action {
        Action::Read => "storage.objects.get",
        Action::List => "storage.objects.list",
        Action::Write => "storage.objects.create and storage.objects.delete",
        Action::Upload | Action::Publish => "storage.multipartUploads.create and storage.objects.create",
        Action::Abort => "storage.multipartUploads.abort",
        Action::Delete | Action::BulkDelete => "storage.objects.delete",
    },
};

const MAX_CREDENTIALS_BYTES: u64 = 1 << 20;

struct Gcs {
    bucket: String,
    endpoint: Url,
    key: Option<String>,
    credentials_file: Option<String>,
}

/// Returns the `type` of a credentials document.
fn credentials_type(json: &[u8]) -> Option<String> {
    Some(serde_json::from_slice::<serde_json::Value>(json).ok()?["type"].as_str()?.to_owned())
}

pub(super) fn parse(settings: Settings<'_>, location: &Location<'_>) -> Parsed<CloudSettings> {
    let name = if settings.family == StoreFamily::Native { "store.endpoint" } else { "store.url" };
    let endpoint = settings.get(name).unwrap_or(Value { name, text: "https://storage.googleapis.com" }).endpoint()?;
    let credentials_file = settings.text("gcs.credentials.path");
    if let Some(key) = settings.get("gcs.credentials.json") {
        if credentials_file.is_some() {
            return Err(key.invalid("cannot be combined with gcs.credentials.path; remove one of them"));
        }
        if credentials_type(key.text.as_bytes()).as_deref() != Some("service_account") {
            return Err(key.invalid("must be the JSON key of a service account"));
        }
    }
    let (bucket, key) = (location.authority.identifier("bucket name")?, settings.text("gcs.credentials.json"));
    CloudSettings::new(settings, location, Gcs { bucket, endpoint, key, credentials_file })
}

/// Explains what is wrong with a credentials file. The errors of `object_store` could quote its contents.
fn check_file(path: &str) -> Result<(), String> {
    let json = connect_files::read(path, MAX_CREDENTIALS_BYTES);
    let json = json.map_err(|error| format!("cannot read {path}: {error}"))?;
    match credentials_type(&json).as_deref() {
        Some("service_account" | "authorized_user") => Ok(()),
        _ => Err(format!("{path} must hold credentials of the type service_account or authorized_user")),
    }
}

impl Provider for Gcs {
    fn service(&self) -> &'static Service {
        &SERVICE
    }

    fn endpoint(&self, _variables: &Props) -> StoreResult<Option<Url>> {
        Ok(Some(self.endpoint.clone()))
    }

    fn connect(&self, transport: Transport, variables: &Props) -> StoreResult<Clients> {
        let unusable = |reason: &str| {
            let remedy = format!("check {}", SERVICE.credential_settings);
            StoreError::with_remedy(StoreErrorKind::Permanent, Fault::Credentials, reason, &remedy)
        };
        let mut builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(&self.bucket)
            .with_base_url(self.endpoint.as_str().trim_end_matches('/'))
            .with_crypto_provider(Arc::new(OpenSsl))
            .with_http_connector(transport)
            .with_retry(retry_config());
        let default_file = variables.get("GOOGLE_APPLICATION_CREDENTIALS").filter(|path| !path.is_empty());
        if let Some(key) = &self.key {
            builder = builder.with_service_account_key(key);
        } else if let Some(path) = self.credentials_file.as_ref().or(default_file) {
            check_file(path).map_err(|reason| unusable(&reason))?;
            builder = builder.with_application_credentials(path);
        }
        let invalid = |_| unusable("the Google credentials are incomplete, unsupported or have an invalid private key");
        let main = Arc::new(builder.clone().build().map_err(invalid)?);
        let single = builder.with_credentials(main.credentials().clone()).with_disable_bulk_delete(true);
        let single: Box<dyn Bucket> = Box::new(single.build().map_err(invalid)?);
        let (single, attributes) = (Box::new(single), Default::default());
        Ok(Clients { creator: main.clone(), completer: main.clone(), main, single, blocks: None, attributes })
    }
}
