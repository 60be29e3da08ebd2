//! Opens the stores in which a REST catalog keeps its tables.
//!
//! Any editor can run a catalog. Its responses must therefore neither reach the worker's files, nor send its
//! credentials to another server.

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::Props;
use connect_object_store::store::{Store, StoreFamily, StoreSettings, VendedKeys, open_with_vended_keys};
use parking_lot::Mutex;

use super::TableStorage;
use super::location::{Location, StoreKind};
use crate::error::{Error, Result};
use crate::settings::{Settings, WAREHOUSE};

const ENDPOINT: &str = "store.endpoint";
const REGION: &str = "s3.region";

/// The S3 settings that a catalog may supply. It supplies none of a group if the connector has one of them.
const CATALOG_SETTINGS: [&[&str]; 6] = [
    &[ENDPOINT],
    &[REGION],
    &["s3.path.style.access.enabled"],
    &["s3.ssea.name", "s3.sse.kms.key.id", "s3.sse.customer.key"],
    &["s3.acl.canned"],
    &["s3.storage.class"],
];

const AZURE_DOMAINS: [&str; 2] = [".blob.core.windows.net", ".dfs.core.windows.net"];

/// Some catalogs give each table a bucket.
const MAX_SHARED_CLIENTS: usize = 1024;

pub(crate) struct Stores {
    /// The connector's store settings, without empty ones.
    own: Props,
    /// The only directory of a file system in which tables may be.
    warehouse: Option<Location>,
    clients: Mutex<HashMap<Props, Arc<dyn Store>>>,
}

/// The stores trim in the same way.
fn is_blank(value: &str) -> bool {
    value.chars().all(|character| character <= ' ')
}

impl Stores {
    pub fn new(settings: &Settings) -> Stores {
        let mut own = settings.store.clone();
        own.retain(|_, value| !is_blank(value));

        let warehouse = match settings.local_root() {
            Some(root) => Location::parse(&root.to_string_lossy()).ok(),
            None => {
                let warehouse = settings.props.get(WAREHOUSE).and_then(|url| Location::parse(url.trim()).ok());
                warehouse.filter(|warehouse| warehouse.kind == StoreKind::Hdfs)
            }
        };

        Stores { own, warehouse, clients: Mutex::default() }
    }

    /// Opens the storage of a table without any I/O. `defaults` are the catalog's settings for it, under our names.
    pub fn table(&self, url: &str, defaults: &Props, keys: Option<Arc<dyn VendedKeys>>) -> Result<TableStorage> {
        let location = Location::parse(url)?;
        let outside = || {
            let message = format!(
                "the catalog keeps the table in {url:?}; to allow that, set {WAREHOUSE} to a directory that contains it"
            );
            Error::other(message).with_setting(WAREHOUSE)
        };

        let root = if location.kind.is_file_system() { self.warehouse.clone() } else { Some(location.bucket()) };
        let root = root.ok_or_else(outside)?;
        let directory = location.relative_to(&root).ok_or_else(outside)?;

        let props = self.settings_for(&root, defaults)?;
        let store = match keys.filter(|_| root.kind == StoreKind::S3) {
            Some(keys) => open_with_vended_keys(&props, keys)?,
            None => {
                self.check_login_destination(&root, &props)?;
                self.shared_client(props)?
            }
        };

        Ok(TableStorage::new(store, root, directory))
    }

    pub(super) fn settings_for(&self, root: &Location, defaults: &Props) -> Result<Props> {
        let prefixes: &[&str] = match root.kind {
            StoreKind::Local => &[],
            StoreKind::Hdfs => &["hdfs.", "hadoop.", "connect.hdfs."],
            StoreKind::S3 => &["store.", "s3.", "aws."],
            StoreKind::Gcs => &["store.", "gcs."],
            StoreKind::Azure => &["store.", "azblob."],
        };

        let mut props = self.own.clone();
        props.retain(|name, _| prefixes.iter().any(|prefix| name.starts_with(prefix)));
        props.insert("store.url".to_owned(), root.url());

        for (name, value) in defaults.iter().filter(|(_, value)| root.kind == StoreKind::S3 && !is_blank(value)) {
            if CATALOG_SETTINGS.iter().any(|group| group.contains(&name.as_str()) && !self.has_any(group)) {
                props.insert(name.clone(), value.clone());
            }
        }

        // The region becomes part of a host name, and anyone can rent a host below `amazonaws.com`.
        if !self.has_any(&[REGION]) && props.get(REGION).is_some_and(|region| region.contains('.')) {
            return Err(Error::other(format!("the catalog names an invalid region; set {REGION}")).with_setting(REGION));
        }

        Ok(props)
    }

    /// Keeps the worker's own login from a server that the limits for editors could not check.
    fn check_login_destination(&self, root: &Location, props: &Props) -> Result<()> {
        let has_endpoint = props.contains_key(ENDPOINT);
        let is_foreign = |(_, host): (&str, &str)| !AZURE_DOMAINS.iter().any(|domain| host.ends_with(domain));

        let remedies: &[&'static str] = match root.kind {
            // A request to S3 has only a signature, so the connector may choose where it goes.
            StoreKind::S3 if has_endpoint => &[ENDPOINT, "aws.access.key.id"],
            StoreKind::Gcs if has_endpoint => &["gcs.credentials.json"],
            StoreKind::Azure if has_endpoint || root.authority.split_once('@').is_some_and(is_foreign) => {
                &["azblob.account.key", "azblob.sas.token", "azblob.connection.string"]
            }
            _ => return Ok(()),
        };
        if self.has_any(remedies) {
            return Ok(());
        }

        let message = format!(
            "{} has a custom endpoint, which must not receive the worker's own credentials; set {}",
            root.url(),
            remedies.join(" or ")
        );
        Err(Error::other(message).with_setting(remedies[0]))
    }

    fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.own.contains_key(*name))
    }

    fn shared_client(&self, props: Props) -> Result<Arc<dyn Store>> {
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&props) {
            return Ok(client.clone());
        }

        let settings = StoreSettings::parse(StoreFamily::Native, &props)?;
        let client = settings.open().map_err(|error| Error::other(error.to_string()))?;

        if clients.len() >= MAX_SHARED_CLIENTS {
            clients.clear();
        }
        clients.insert(props, client.clone());

        Ok(client)
    }
}
