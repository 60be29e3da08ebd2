//! Names new files, and recognizes the sink's own.
//!
//! Some table buckets accept a manifest or a manifest list only under the name that Java would give it. The UUID in such
//! a name therefore has to show who wrote the file: its first half is the table's tag, and its second half is random.

use iceberg::spec::TableMetadata;
use uuid::Uuid;

use crate::error::Result;

/// Starts the names of data and delete files. Up to release 0.5.0, manifests and their lists had it too.
const FILE_PREFIX: &str = "cn-";

/// The UUID version for custom layouts. Other engines name their files with random UUIDs, which have version 4.
const TAGGED_VERSION: u64 = 8;
/// The position of the version in the first half of a UUID.
const VERSION_SHIFT: u32 = 12;

#[derive(Clone)]
pub(crate) struct Layout {
    pub data_directory: String,
    pub metadata_directory: String,
    /// Like the tag, it derives from the table's UUID, because tables can share a directory.
    prefix: String,
    tag: u64,
}

impl Layout {
    pub fn new(metadata: &TableMetadata) -> Result<Layout> {
        let data_directory = metadata.table_properties().write_data_location()?;

        Ok(Layout {
            data_directory: data_directory.unwrap_or_else(|| format!("{}/data", metadata.location())),
            metadata_directory: metadata.metadata_location()?,
            prefix: format!("{FILE_PREFIX}{}-", metadata.uuid().simple()),
            tag: table_tag(metadata.uuid()),
        })
    }

    pub fn new_parquet_path(&self, kind: &str) -> String {
        format!("{}/{}{}-{kind}.parquet", self.data_directory, self.prefix, Uuid::now_v7().simple())
    }

    pub fn new_manifest_path(&self) -> String {
        format!("{}/{}-m0.avro", self.metadata_directory, self.new_tagged_uuid())
    }

    pub fn new_manifest_list_path(&self, snapshot_id: i64) -> String {
        format!("{}/snap-{snapshot_id}-0-{}.avro", self.metadata_directory, self.new_tagged_uuid())
    }

    fn new_tagged_uuid(&self) -> Uuid {
        let (_, random) = Uuid::new_v4().as_u64_pair();

        Uuid::from_u64_pair(self.tag, random)
    }

    /// Returns whether the sink wrote this file for this table.
    pub fn is_own(&self, path: &str) -> bool {
        let name = file_name(path);

        name.starts_with(&self.prefix) || tag_in(name) == Some(self.tag)
    }
}

/// Returns whether a sink wrote this file for any table.
pub(crate) fn is_sink_file(path: &str) -> bool {
    let name = file_name(path);

    name.starts_with(FILE_PREFIX) || tag_in(name).is_some()
}

pub(crate) fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

fn table_tag(table: Uuid) -> u64 {
    let (high, low) = table.as_u64_pair();
    let without_version = (high ^ low) & !(0xf << VERSION_SHIFT);

    without_version | (TAGGED_VERSION << VERSION_SHIFT)
}

/// Returns the tag in the name of a manifest or a manifest list.
fn tag_in(name: &str) -> Option<u64> {
    let stem = name.strip_suffix(".avro")?;
    let uuid = match stem.strip_prefix("snap-") {
        Some(rest) => rest.split_once("-0-")?.1,
        None => stem.strip_suffix("-m0")?,
    };

    let (tag, _) = Uuid::try_parse(uuid).ok()?.as_u64_pair();
    ((tag >> VERSION_SHIFT) & 0xf == TAGGED_VERSION).then_some(tag)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "0195e3a47b2c4d118f00aabbccddeeff";
    const TAG: &str = "8e95491f-b7f1-83ee";

    fn layout() -> Layout {
        Layout {
            data_directory: "data".to_owned(),
            metadata_directory: "metadata".to_owned(),
            prefix: format!("cn-{TABLE}-"),
            tag: table_tag(TABLE.parse().unwrap()),
        }
    }

    #[test]
    fn manifests_have_the_names_that_java_gives_them() {
        let (manifest, list) = (layout().new_manifest_path(), layout().new_manifest_list_path(7));

        let manifest_uuid = manifest.strip_prefix("metadata/").unwrap().strip_suffix("-m0.avro").unwrap();
        let list_uuid = list.strip_prefix("metadata/snap-7-0-").unwrap().strip_suffix(".avro").unwrap();

        for uuid in [manifest_uuid, list_uuid] {
            assert_eq!(Uuid::try_parse(uuid).unwrap().hyphenated().to_string(), uuid);
            assert!(uuid.starts_with(TAG), "{uuid}");
        }
        assert_ne!(manifest_uuid, list_uuid);
    }

    #[test]
    fn own_files_are_told_from_those_of_other_tables_and_engines() {
        for (name, is_own, is_from_sink) in [
            (format!("{TAG}-9000-000000000001-m0.avro"), true, true),
            (format!("snap-10-0-{TAG}-9000-000000000001.avro"), true, true),
            (format!("cn-{TABLE}-01-manifest.avro"), true, true),
            (format!("cn-{TABLE}-01-list.avro"), true, true),
            (format!("cn-{TABLE}-01-data.parquet.upload"), true, true),
            ("cn-0195-01-list.avro".to_owned(), false, true),
            ("8e95491f-b7f1-83ef-9000-000000000001-m0.avro".to_owned(), false, true),
            ("8e95491f-b7f1-43ee-9000-000000000001-m0.avro".to_owned(), false, false),
            ("snap-10-0-8e95491f-b7f1-43ee-9000-000000000001.avro".to_owned(), false, false),
            (format!("{TAG}-9000-000000000001.metadata.json"), false, false),
        ] {
            let path = format!("s3://lake/metadata/{name}");

            assert_eq!((layout().is_own(&path), is_sink_file(&path)), (is_own, is_from_sink), "{name}");
        }
    }
}
