//! Parses the settings that choose a store and log in to it.

use std::path::PathBuf;
use std::sync::Arc;

use connect_api::{ConfigDef, ConfigKey, ConnectError, Importance, Props, Type};

use super::Store;
use super::local::LocalStore;

/// The connector classes that share the names of their store settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFamily {
    /// Our own classes, whose `store.url` can name any store.
    Native,
    ConfluentS3,
    ConfluentGcs,
    ConfluentAzure,
    /// Confluent's HDFS 2 and HDFS 3 sinks.
    ConfluentHdfs,
    AivenS3,
}

impl StoreFamily {
    /// Adds the settings that choose a store and log in to it.
    pub fn define(self, definition: ConfigDef) -> ConfigDef {
        definition.define(ConfigKey::new("store.url", Type::String, Importance::High, "The store.").optional())
    }
}

/// An invalid setting. The reason contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {reason}")]
pub struct SettingError {
    pub setting: String,
    pub reason: String,
}

impl From<SettingError> for ConnectError {
    fn from(error: SettingError) -> Self {
        ConnectError::config(error.to_string())
    }
}

/// Which store to open, and how to log in to it.
#[derive(Clone)]
pub struct StoreSettings {
    root: PathBuf,
}

impl StoreSettings {
    /// Parses the settings that [`StoreFamily::define`] adds, without any I/O.
    pub fn parse(_family: StoreFamily, props: &Props) -> Result<Self, SettingError> {
        let url = props.get("store.url").map_or("", |url| url.trim_start_matches("file://"));
        if !url.starts_with('/') {
            return Err(SettingError { setting: "store.url".into(), reason: "expected an absolute path".into() });
        }
        Ok(Self::local(url))
    }

    /// Returns the settings for a local directory.
    pub fn local(root: impl Into<PathBuf>) -> Self {
        StoreSettings { root: root.into() }
    }

    /// Returns whether files are published by a rename, so that their names can be chosen at the end.
    pub fn is_file_system(&self) -> bool {
        true
    }

    /// Creates a client. It sends no request.
    pub fn open(&self) -> connect_api::Result<Arc<dyn Store>> {
        Ok(Arc::new(LocalStore::new(self.root.clone())))
    }
}
