//! Reads and writes the manifests of snapshots.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures_util::future::try_join_all;
use iceberg::spec::{
    DataContentType, DataFile, Manifest, ManifestContentType, ManifestFile, ManifestList, ManifestListWriter,
    ManifestWriter, ManifestWriterBuilder, PartitionSpec, SchemaRef, Snapshot, UNASSIGNED_SEQUENCE_NUMBER,
};

use super::LiveFile;
use crate::catalog::Table;
use crate::error::{Error, Result};
use crate::files::{Deletes, Layout, REBUILD, read_error, sole_target};

/// The size of a full manifest. Smaller ones are merged whenever a manifest of their kind is written.
const MANIFEST_ENTRIES: usize = 100;

pub(crate) const CONCURRENT_READS: usize = 8;

/// A live entry of a manifest.
pub(crate) struct Entry {
    pub file: Arc<DataFile>,
    snapshot_id: i64,
    sequence_number: i64,
    file_sequence_number: i64,
}

/// The manifests of a snapshot that have live entries.
pub(super) struct Manifests(Vec<(ManifestFile, Vec<Entry>)>);

/// The data and delete files of a new snapshot, compared with its parent.
pub(super) struct Difference<'a> {
    pub all: Vec<&'a DataFile>,
    pub added: Vec<&'a DataFile>,
    pub removed: HashMap<&'a str, &'a DataFile>,
}

/// An entry of a new manifest.
enum NewEntry<'a> {
    Existing(&'a Entry),
    Added(&'a DataFile),
    Removed(&'a Entry),
}

pub(crate) async fn read_list(table: &Table, snapshot: &Snapshot) -> Result<Vec<ManifestFile>> {
    let path = snapshot.manifest_list();
    let bytes = table.storage.io().new_input(path)?.read().await;
    let list = bytes.and_then(|bytes| ManifestList::parse_with_version(&bytes, table.metadata.format_version()));

    Ok(Vec::from_iter(list.map_err(|error| read_error(path, error))?.consume_entries()))
}

pub(crate) async fn read_entries(table: &Table, manifest: &ManifestFile) -> Result<Vec<Entry>> {
    let path = &manifest.manifest_path;
    let bytes = table.storage.io().new_input(path)?.read().await;
    let parsed = bytes.and_then(|bytes| Manifest::parse_avro(&bytes)).map_err(|error| read_error(path, error))?;

    // An entry inherits the numbers that it lacks from its manifest.
    let (entries, _) = parsed.into_parts();
    let entries = entries.into_iter().filter(|entry| entry.is_alive()).map(|entry| Entry {
        snapshot_id: entry.snapshot_id.unwrap_or(manifest.added_snapshot_id),
        sequence_number: entry.sequence_number.unwrap_or(manifest.sequence_number),
        file_sequence_number: entry.file_sequence_number.unwrap_or(manifest.sequence_number),
        file: Arc::new(Arc::unwrap_or_clone(entry).data_file),
    });

    Ok(entries.collect())
}

impl Manifests {
    pub async fn load(table: &Table) -> Result<Manifests> {
        let metadata = &table.metadata;
        let mut list = match metadata.current_snapshot() {
            Some(snapshot) => read_list(table, snapshot).await?,
            None => Vec::new(),
        };
        list.retain(|manifest| manifest.has_added_files() || manifest.has_existing_files());

        // A delete file applies only to data files of its own partition spec.
        if list.iter().any(|manifest| manifest.partition_spec_id != metadata.default_partition_spec_id()) {
            return Err(Error::other(format!(
                "table {} has partitioned files, which are not supported; {REBUILD}",
                table.name
            )));
        }

        let mut entries = Vec::new();
        for chunk in list.chunks(CONCURRENT_READS) {
            entries.extend(try_join_all(chunk.iter().map(|manifest| read_entries(table, manifest))).await?);
        }

        Ok(Manifests(list.into_iter().zip(entries).collect()))
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.iter().flat_map(|(_, entries)| entries)
    }

    /// Returns the data files from oldest to newest, each with the delete files that may apply to it.
    pub fn live_files(&self) -> Vec<LiveFile> {
        let mut data = Vec::new();
        let mut deletes: HashMap<Option<String>, Vec<&Entry>> = HashMap::new();
        for entry in self.entries() {
            match content_of(&entry.file) {
                ManifestContentType::Data => data.push(entry),
                ManifestContentType::Deletes => deletes.entry(sole_target(&entry.file)).or_default().push(entry),
            }
        }
        data.sort_by_key(|entry| entry.sequence_number);

        let live_file = |entry: &Entry| {
            let targets = [Some(entry.file.file_path().to_owned()), None];
            let candidates = targets.iter().filter_map(|target| deletes.get(target)).flatten();
            let applicable = candidates.filter(|delete| match delete.file.content_type() {
                DataContentType::EqualityDeletes => delete.sequence_number > entry.sequence_number,
                _ => delete.sequence_number >= entry.sequence_number,
            });
            let deletes = Deletes::new(applicable.map(|delete| delete.file.clone()).collect());

            LiveFile { deletes, is_new: false, ..LiveFile::new(DataFile::clone(&entry.file)) }
        };

        data.into_iter().map(live_file).collect()
    }

    pub fn difference<'a>(&'a self, files: &'a [LiveFile]) -> Difference<'a> {
        let delete_files = files.iter().flat_map(|file| &file.deletes.files).map(Arc::as_ref);
        let all: Vec<&DataFile> = files.iter().map(|file| &file.data).chain(delete_files).collect();
        let paths: HashSet<&str> = all.iter().map(|file| file.file_path()).collect();

        let mut old: HashMap<_, _> = self.entries().map(|entry| (entry.file.file_path(), &*entry.file)).collect();
        let added = all.iter().copied().filter(|file| !old.contains_key(file.file_path())).collect();
        old.retain(|path, _| !paths.contains(path));

        Difference { all, added, removed: old }
    }

    /// Writes the manifests that change and the manifest list. Returns the list's path.
    pub async fn write(
        &self,
        table: &Table,
        schema: &SchemaRef,
        snapshot_id: i64,
        difference: &Difference<'_>,
    ) -> Result<String> {
        let (metadata, io) = (&table.metadata, table.storage.io());
        let layout = Layout::new(metadata)?;
        let mut list = Vec::new();

        for content in [ManifestContentType::Data, ManifestContentType::Deletes] {
            let (kept, entries) = self.plan(content, difference);
            list.extend(kept);

            for chunk in entries.chunks(MANIFEST_ENTRIES) {
                let output = io.new_output(layout.new_manifest_path())?;
                let spec = PartitionSpec::clone(metadata.default_partition_spec());
                let builder = ManifestWriterBuilder::new(output, Some(snapshot_id), schema.clone(), spec);
                let mut writer = match content {
                    ManifestContentType::Data => builder.build_v2_data(),
                    ManifestContentType::Deletes => builder.build_v2_deletes(),
                };

                chunk.iter().try_for_each(|entry| entry.add_to(&mut writer))?;
                list.push(writer.write_manifest_file().await?);
            }
        }

        let path = layout.new_manifest_list_path(snapshot_id);
        let output = io.new_output(&path)?.writer().await?;
        let parent_id = metadata.current_snapshot_id();
        let mut writer = ManifestListWriter::v2(output, snapshot_id, parent_id, metadata.next_sequence_number());
        writer.add_manifests(list.into_iter())?;
        writer.close().await?;

        Ok(path)
    }

    /// Returns the manifests of one kind that stay, and the entries of the new ones.
    fn plan<'a>(
        &'a self,
        content: ManifestContentType,
        difference: &Difference<'a>,
    ) -> (Vec<ManifestFile>, Vec<NewEntry<'a>>) {
        let has_content = |file: &&DataFile| content_of(file) == content;
        let is_removed = |entry: &Entry| difference.removed.contains_key(entry.file.file_path());
        let has_changes = difference.added.iter().chain(difference.removed.values()).any(has_content);

        let mut kept = Vec::new();
        let mut moved = Vec::new();
        for (manifest, entries) in self.0.iter().filter(|(manifest, _)| manifest.content == content) {
            if has_changes && (entries.len() < MANIFEST_ENTRIES || entries.iter().any(is_removed)) {
                moved.extend(entries);
            } else {
                kept.push(manifest.clone());
            }
        }

        let (removed, existing): (Vec<_>, Vec<_>) = moved.into_iter().partition(|entry| is_removed(entry));
        let mut entries: Vec<_> = existing.into_iter().map(NewEntry::Existing).collect();
        entries.extend(difference.added.iter().copied().filter(has_content).map(NewEntry::Added));
        entries.extend(removed.into_iter().map(NewEntry::Removed));

        (kept, entries)
    }
}

impl NewEntry<'_> {
    fn add_to(&self, writer: &mut ManifestWriter) -> Result<()> {
        match *self {
            NewEntry::Added(file) => writer.add_file(file.clone(), UNASSIGNED_SEQUENCE_NUMBER)?,
            NewEntry::Existing(&Entry { ref file, snapshot_id, sequence_number, file_sequence_number }) => {
                let file = DataFile::clone(file);
                writer.add_existing_file(file, snapshot_id, sequence_number, Some(file_sequence_number))?;
            }
            // Despite its name, `add_delete_file` records the removal of any kind of file.
            NewEntry::Removed(&Entry { ref file, sequence_number, file_sequence_number, .. }) => {
                writer.add_delete_file(DataFile::clone(file), sequence_number, Some(file_sequence_number))?;
            }
        }

        Ok(())
    }
}

fn content_of(file: &DataFile) -> ManifestContentType {
    match file.content_type() {
        DataContentType::Data => ManifestContentType::Data,
        DataContentType::PositionDeletes | DataContentType::EqualityDeletes => ManifestContentType::Deletes,
    }
}
