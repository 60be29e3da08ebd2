//! Defines what the sink needs from a catalog, which knows the current version of each table.

mod directory;
pub(crate) mod rest;
mod version;

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use connect_positions::TargetName;
use iceberg::spec::{FormatVersion, Schema, TableMetadataRef};
use iceberg::{TableRequirement, TableUpdate};

use self::directory::DirectoryCatalog;
use self::rest::RestCatalog;
pub(crate) use self::version::TableVersion;
use crate::error::{Error, Result};
use crate::settings::{CatalogSettings, Settings};
use crate::storage::TableStorage;

/// One version of a table.
#[derive(Clone)]
pub(crate) struct Table {
    pub name: TargetName,
    pub metadata: TableMetadataRef,
    pub metadata_location: String,
    pub storage: TableStorage,
}

impl Table {
    pub fn check_writable(&self) -> Result<()> {
        let metadata = &self.metadata;

        let obstacle = if metadata.format_version() != FormatVersion::V2 {
            format!("has format {}", metadata.format_version() as u8)
        } else if !metadata.default_partition_spec().fields().is_empty() {
            "is partitioned".to_owned()
        } else if metadata.properties().contains_key("encryption.key-id") {
            "is encrypted".to_owned()
        } else {
            return Ok(());
        };

        Err(Error::other(format!(
            "the table {} {obstacle}, but the sink writes only unpartitioned, unencrypted tables of format 2; drop the \
             table, or choose another name with table.name.format",
            self.name
        )))
    }
}

#[async_trait]
pub(crate) trait Catalog: Send + Sync {
    async fn load(&self, name: &TargetName) -> Result<Option<Table>>;

    /// Returns the current version of a table as cheaply as possible, or `None` if only a load can tell.
    async fn version(&self, _name: &TargetName, _known: &TableVersion) -> Result<Option<TableVersion>> {
        Ok(None)
    }

    /// Creates a table and its namespace, or fails with a conflict if the table exists. Field IDs may be renumbered.
    async fn create(&self, name: &TargetName, schema: Schema, properties: HashMap<String, String>) -> Result<Table>;

    /// Makes one attempt to commit. It may have succeeded despite an error.
    async fn commit(
        &self,
        table: &Table,
        requirements: Vec<TableRequirement>,
        updates: Vec<TableUpdate>,
    ) -> Result<Table>;

    /// Drops a table with its files. It is safe to repeat.
    async fn drop_table(&self, table: &Table) -> Result<()>;

    /// Returns whether [`Catalog::rename_table`] is worth an attempt.
    fn can_rename(&self) -> bool {
        false
    }

    /// Renames a table without moving its files. Returns `false` if the catalog rejects that.
    async fn rename_table(&self, _table: &Table, _to: &TargetName) -> Result<bool> {
        Ok(false)
    }

    async fn list_tables(&self) -> Result<Vec<TargetName>>;

    /// Tests the connection, without creating anything.
    async fn check(&self) -> Result<()>;
}

/// Creates a client without any I/O.
pub(crate) fn open(settings: &Settings) -> Result<Arc<dyn Catalog>> {
    Ok(match &settings.catalog {
        CatalogSettings::Directory(root) => Arc::new(DirectoryCatalog::new(root, settings.does_upkeep)),
        CatalogSettings::Rest(_) => Arc::new(RestCatalog::new(settings)?),
    })
}
