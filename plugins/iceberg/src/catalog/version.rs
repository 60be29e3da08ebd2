//! Identifies a version of a table, so that a check need not load its metadata.

use uuid::Uuid;

use super::Table;

#[derive(Debug, Clone)]
pub(crate) struct TableVersion {
    /// A table that is created again may repeat the locations of its predecessor.
    pub uuid: Uuid,
    pub metadata_location: String,
    /// What the catalog has sent with the last check. It need not be valid for any other request.
    pub etag: Option<String>,
}

impl TableVersion {
    pub fn of(table: &Table) -> TableVersion {
        TableVersion { uuid: table.metadata.uuid(), metadata_location: table.metadata_location.clone(), etag: None }
    }

    pub fn is_same(&self, other: &TableVersion) -> bool {
        self.uuid == other.uuid && self.metadata_location == other.metadata_location
    }
}
