//! Translates a catalog's properties for S3 into our store settings and keys.

use connect_api::Props;
use connect_login::aws::Keys;
use serde::Deserialize;
use serde_json::Value;

/// Apache's names and ours. A later entry wins.
const NAMES: [(&str, &str); 6] = [
    ("s3.endpoint", "store.endpoint"),
    ("s3.region", "s3.region"),
    ("client.region", "s3.region"),
    ("s3.path-style-access", "s3.path.style.access.enabled"),
    ("s3.acl", "s3.acl.canned"),
    ("s3.write.storage-class", "s3.storage.class"),
];

/// What accompanies a table's metadata in a response.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct TableConfig {
    config: Value,
    storage_credentials: Option<Vec<StorageCredential>>,
}

#[derive(Deserialize)]
struct StorageCredential {
    prefix: String,
    config: Value,
}

/// The sets of properties that apply to a table, most specific first.
pub(super) struct StoreConfig([Props; 3]);

/// Returns the entries of a JSON object, without nulls.
pub(super) fn properties(object: &Value) -> impl Iterator<Item = (String, String)> {
    let entries = object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());

    entries.map(|(name, value)| (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
}

impl StoreConfig {
    pub fn new(catalog: &Props, table: &TableConfig, location: &str) -> StoreConfig {
        let directory = format!("{location}/");
        let credentials = table.storage_credentials.iter().flatten().filter(|it| directory.starts_with(&it.prefix));
        let credential = credentials.max_by_key(|it| it.prefix.len()).map(|it| properties(&it.config).collect());

        StoreConfig([credential.unwrap_or_default(), properties(&table.config).collect(), catalog.clone()])
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find_map(|properties| crate::settings::value(properties, name))
    }

    pub fn settings(&self) -> Props {
        let (algorithm, key_setting) = match self.get("s3.sse.type").map(str::to_lowercase).as_deref() {
            Some("s3") => (Some("AES256"), None),
            Some("kms") => (Some("aws:kms"), Some("s3.sse.kms.key.id")),
            Some("dsse-kms") => (Some("aws:kms:dsse"), Some("s3.sse.kms.key.id")),
            Some("custom") => (None, Some("s3.sse.customer.key")),
            _ => (None, None),
        };

        let mut settings: Vec<_> = NAMES.iter().filter_map(|(theirs, ours)| Some((*ours, self.get(theirs)?))).collect();
        settings.extend(algorithm.map(|algorithm| ("s3.ssea.name", algorithm)));
        settings.extend(key_setting.zip(self.get("s3.sse.key")));

        settings.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// All parts of a key come from the same set of properties.
    pub fn keys(&self) -> Option<Keys> {
        self.0.iter().find_map(|properties| {
            let get = |name| crate::settings::value(properties, name).map(str::to_owned);

            Some(Keys {
                id: get("s3.access-key-id")?,
                secret: get("s3.secret-access-key")?,
                session: get("s3.session-token"),
                expires_at_ms: get("s3.session-token-expires-at-ms").and_then(|time| time.parse().ok()),
            })
        })
    }
}
