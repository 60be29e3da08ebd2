//! Limits the settings of the object store connectors, which can name the worker's files and use its cloud identity.

use super::catalogs::{ICEBERG_SINK, chooses_signature};
use super::{Config, Submission, needs_admin, strip_prefix_ignoring_case};
use crate::Forbidden;

const STORE_URL: &str = "store.url";
const HDFS_URL: &str = "hdfs.url";
const ENDPOINT: &str = "store.endpoint";

const LOGIN_FILES: [&str; 4] = ["gcs.credentials.path", "connect.hdfs.keytab", "hadoop.conf.dir", "hadoop.home"];

const GCS_CREDENTIALS: &[&str] = &["gcs.credentials.json"];
const AZURE_CREDENTIALS: &[&str] = &["azblob.account.key", "azblob.sas.token", "azblob.connection.string"];
const AZURE_DOMAINS: [&str; 2] = [".blob.core.windows.net", ".dfs.core.windows.net"];

/// The settings that choose files below the root.
const FILE_SELECTORS: [&str; 10] = [
    "commit.log.dir",
    "directory.delim",
    "file.delim",
    "file.name.regex",
    "file.name.template",
    "file.path.regex",
    "format",
    "logs.dir",
    "path.format",
    "topics.dir",
];

/// The connector classes whose store can be local, or can receive a bearer token. S3 requests carry only a signature.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Family {
    /// `store.url` names any store.
    Own,
    /// `store.url` or `hdfs.url` names a file system.
    Hdfs,
    /// `store.url` is the endpoint, and these settings are the credentials.
    Cloud(&'static [&'static str]),
    /// A catalog names the stores. The sink itself keeps the worker's tokens from other endpoints.
    Catalog,
}

/// Splits a URL after its scheme. A path has the scheme `file`.
fn split_scheme(url: &str) -> (String, &str) {
    let (scheme, rest) = url.split_once(':').filter(|_| !url.starts_with('/')).unwrap_or(("file", url));
    (scheme.to_ascii_lowercase(), rest)
}

fn local_path(url: &str) -> Option<&str> {
    let (scheme, rest) = split_scheme(url);
    let without_host = ["file://localhost", "file://"].iter().find_map(|start| strip_prefix_ignoring_case(url, start));
    (scheme == "file").then(|| without_host.unwrap_or(rest))
}

/// Returns whether a URL of the form `abfss://container@host/path` has a host outside Azure's public cloud.
fn has_foreign_host(url: &str) -> bool {
    let host = url.split('/').nth(2).and_then(|authority| authority.split_once('@'));
    host.is_some_and(|(_, host)| host.contains('.') && !AZURE_DOMAINS.iter().any(|domain| host.ends_with(domain)))
}

/// Returns a value as the connectors see it: trimmed, and absent if it is empty.
pub(super) fn value<'a>(config: &'a Config, name: &str) -> Option<&'a str> {
    Some(config.get(name)?.trim_matches(|c| c <= ' ')).filter(|value| !value.is_empty())
}

impl Submission<'_> {
    fn store_family(&self) -> Option<Family> {
        match self.class {
            "connect.node.ObjectStoreSinkConnector" | "connect.node.ObjectStoreSourceConnector" => Some(Family::Own),
            "io.confluent.connect.hdfs.HdfsSinkConnector" | "io.confluent.connect.hdfs3.Hdfs3SinkConnector" => {
                Some(Family::Hdfs)
            }
            "io.confluent.connect.gcs.GcsSinkConnector" => Some(Family::Cloud(GCS_CREDENTIALS)),
            "io.confluent.connect.azure.blob.AzureBlobStorageSinkConnector" => Some(Family::Cloud(AZURE_CREDENTIALS)),
            ICEBERG_SINK => Some(Family::Catalog),
            _ => None,
        }
    }

    /// Returns whether a setting decides if the worker's token is sent, or where to.
    pub(super) fn chooses_store_login(&self, name: &str) -> bool {
        match self.store_family() {
            None => false,
            Some(Family::Catalog) => chooses_signature(name),
            Some(_) => name == ENDPOINT || GCS_CREDENTIALS.contains(&name) || AZURE_CREDENTIALS.contains(&name),
        }
    }

    pub(super) fn check_store(&self, resolved: &Config) -> Result<(), Forbidden> {
        let Some(family) = self.store_family() else { return Ok(()) };
        if let Some(name) =
            LOGIN_FILES.iter().find(|name| value(self.config, name).is_some() && !self.is_unchanged(name))
        {
            return Err(needs_admin(name, "it selects a login from the worker's files"));
        }
        if family == Family::Catalog {
            self.check_warehouse(resolved)?;
            return self.check_signature(resolved);
        }
        if matches!(family, Family::Own | Family::Hdfs) {
            self.check_local_store(resolved)?;
        }
        self.check_token_destination(family, resolved)
    }

    fn check_local_store(&self, resolved: &Config) -> Result<(), Forbidden> {
        for name in [STORE_URL, HDFS_URL] {
            let Some(path) = value(resolved, name).and_then(local_path) else { continue };
            let is_kept = [STORE_URL, HDFS_URL].iter().chain(&FILE_SELECTORS).all(|name| self.keeps_path(name));
            if !is_kept && !self.allowed_paths.contains(path) {
                return Err(self.outside_allowed_paths(name));
            }
        }
        Ok(())
    }

    /// Without credentials of its own, a connector sends a token of the worker, which the recipient can use anywhere.
    fn check_token_destination(&self, family: Family, resolved: &Config) -> Result<(), Forbidden> {
        let Some(url) = value(resolved, STORE_URL) else { return Ok(()) };
        let has_endpoint = value(resolved, ENDPOINT).is_some();
        let (name, credentials) = match (family, &*split_scheme(url).0) {
            (Family::Cloud(credentials), _) => (STORE_URL, credentials),
            (Family::Own, "gs") if has_endpoint => (ENDPOINT, GCS_CREDENTIALS),
            (Family::Own, "az" | "abfs" | "abfss" | "wasbs") if has_endpoint || has_foreign_host(url) => {
                (if has_endpoint { ENDPOINT } else { STORE_URL }, AZURE_CREDENTIALS)
            }
            _ => return Ok(()),
        };
        let route = [STORE_URL, ENDPOINT, "store.proxy.url", "gcs.proxy.url", "azblob.proxy.url"];
        let is_kept = route.iter().chain(credentials).all(|name| self.is_unchanged(name));
        if is_kept || credentials.iter().any(|name| value(resolved, name).is_some()) {
            return Ok(());
        }
        let reason = format!("that server would receive the worker's access token unless {} is set", credentials[0]);
        Err(needs_admin(name, &reason))
    }
}
