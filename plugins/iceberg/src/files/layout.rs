//! Names new files, and recognizes the sink's own.

use iceberg::spec::TableMetadata;
use uuid::Uuid;

use crate::error::Result;

/// Starts the name of each file that the sink writes.
pub(crate) const FILE_PREFIX: &str = "cn-";

#[derive(Clone)]
pub(crate) struct Layout {
    pub data_directory: String,
    pub metadata_directory: String,
    /// Starts each name. It has the table's UUID, because tables can share a directory.
    prefix: String,
}

impl Layout {
    pub fn new(metadata: &TableMetadata) -> Result<Layout> {
        let data_directory = metadata.table_properties().write_data_location()?;

        Ok(Layout {
            data_directory: data_directory.unwrap_or_else(|| format!("{}/data", metadata.location())),
            metadata_directory: metadata.metadata_location()?,
            prefix: format!("{FILE_PREFIX}{}-", metadata.uuid().simple()),
        })
    }

    pub fn new_parquet_path(&self, kind: &str) -> String {
        format!("{}/{}{}-{kind}.parquet", self.data_directory, self.prefix, Uuid::now_v7().simple())
    }

    pub fn new_avro_path(&self, kind: &str) -> String {
        format!("{}/{}{}-{kind}.avro", self.metadata_directory, self.prefix, Uuid::now_v7().simple())
    }

    /// Returns whether the sink wrote this file for this table.
    pub fn is_own(&self, path: &str) -> bool {
        file_name(path).starts_with(&self.prefix)
    }
}

pub(crate) fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}
