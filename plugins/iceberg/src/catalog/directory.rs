//! Keeps tables in a local directory, with the layout of Java's `HadoopCatalog`.

mod escape;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use connect_object_store::store::Store;
use connect_object_store::store::local::LocalStore;
use connect_positions::TargetName;
use iceberg::spec::{FormatVersion, PartitionSpec, Schema, SortOrder, TableMetadata, TableMetadataBuilder};
use iceberg::{TableRequirement, TableUpdate};

use self::escape::{escape, unescape};
use self::versions::{Guard, IfFull, METADATA, Version};
use super::{Catalog, Table};
use crate::error::{Error, ErrorKind, Result};
use crate::settings::WAREHOUSE;
use crate::storage::{Location, TableStorage};

const DELETE_AFTER_COMMIT: &str = "write.metadata.delete-after-commit.enabled";

pub(super) struct DirectoryCatalog {
    root: PathBuf,
    store: Arc<LocalStore>,
    deletes_old_versions: bool,
}

/// Returns the directory of a table, relative to the root.
fn directory_of(name: &TargetName) -> String {
    format!("{}/{}", escape(name.schema.as_deref().unwrap_or_default()), escape(&name.name))
}

fn conflict(name: &TargetName) -> Error {
    Error::new(ErrorKind::Conflict, format!("another writer has changed the table {name}"))
}

impl DirectoryCatalog {
    pub fn new(root: &Path, deletes_old_versions: bool) -> DirectoryCatalog {
        let root: PathBuf = root.components().collect();

        DirectoryCatalog { store: Arc::new(LocalStore::new(root.clone())), root, deletes_old_versions }
    }

    /// Locations are plain paths, because readers disagree on how to decode a `file:` URL.
    fn location_of(&self, name: &TargetName) -> String {
        self.root.join(directory_of(name)).display().to_string()
    }

    fn storage(&self, root: &Path, name: &TargetName) -> Result<TableStorage> {
        Ok(TableStorage::new(self.store.clone(), Location::parse(&root.to_string_lossy())?, directory_of(name)))
    }

    /// Runs blocking work on the directory of a table, after checking that no link leads to its metadata.
    async fn run<T: Send + 'static>(
        &self,
        action: &'static str,
        name: &TargetName,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let directory = directory_of(name);
        let path = self.root.join(&directory);

        Ok(self.store.run(action, &format!("{directory}/{METADATA}"), move |_, _| work(&path)).await?)
    }

    async fn read_newest(&self, name: &TargetName) -> Result<Option<(Version, TableMetadata)>> {
        let storage = self.storage(&self.root, name)?;
        let Some(version) = self.run("list", name, versions::newest).await? else { return Ok(None) };
        let path = version.path_in(&self.location_of(name));

        match TableMetadata::read_from(storage.io(), &path).await {
            Ok(metadata) => Ok(Some((version, metadata))),
            Err(error) if error.kind() == iceberg::ErrorKind::DataInvalid => Err(Error::other(format!(
                "{path} is not valid Iceberg metadata; restore it, or delete the table's directory: {error}"
            ))),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the root as a table's metadata spells it. If that is another directory, the files are not the table's.
    async fn recorded_root(&self, name: &TargetName, metadata: &TableMetadata) -> Result<PathBuf> {
        let moved = || {
            Error::other(format!(
                "the table in {} was created in {}, and Iceberg tables cannot be moved or copied; move it back, or \
                 delete its directory",
                self.location_of(name),
                metadata.location()
            ))
        };

        let location = Location::parse(metadata.location())?.local_path();
        let location = location.filter(|path| path.ends_with(directory_of(name))).ok_or_else(moved)?;
        let recorded = location.ancestors().nth(2).ok_or_else(moved)?.to_owned();
        if recorded == self.root {
            return Ok(recorded);
        }

        let alias = self.store.run("resolve", "", |_, root| {
            let is_same = recorded.canonicalize().ok() == Some(root.canonicalize()?);
            Ok(is_same.then_some(recorded))
        });
        alias.await?.ok_or_else(moved)
    }

    async fn table(&self, name: &TargetName, version: &Version, metadata: Arc<TableMetadata>) -> Result<Table> {
        let root = self.recorded_root(name, &metadata).await?;

        Ok(Table {
            name: name.clone(),
            metadata_location: version.path_in(metadata.location()),
            metadata,
            storage: self.storage(&root, name)?,
        })
    }

    /// Returns a guard for the next version, or `None` if the table is gone. It fails if the table has changed.
    async fn guard_next(&self, table: &Table, if_full: IfFull) -> Result<Option<Guard>> {
        let name = &table.name;
        let base = table.metadata_location.rsplit('/').next().and_then(Version::parse).ok_or_else(|| conflict(name))?;

        let next = base.number.saturating_add(1);
        let guard = self.run("write", name, move |directory| Guard::new(directory, next, if_full)).await?;

        match self.read_newest(name).await? {
            Some((newest, metadata)) if newest == base && metadata.uuid() == table.metadata.uuid() => Ok(guard),
            Some(_) => Err(conflict(name)),
            None => Ok(None),
        }
    }

    fn may_delete_versions(&self, metadata: &TableMetadata) -> bool {
        let keeps_all = metadata.properties().get(DELETE_AFTER_COMMIT).is_some_and(|v| v.eq_ignore_ascii_case("false"));

        self.deletes_old_versions && !keeps_all
    }

    /// Returns what a write that helps to free space does on a full disk.
    fn to_free_space(&self, metadata: &TableMetadata) -> IfFull {
        if self.may_delete_versions(metadata) { IfFull::DeleteOldVersions } else { IfFull::Fail }
    }

    async fn publish(&self, name: &TargetName, guard: Guard, metadata: TableMetadata) -> Result<Table> {
        // The library has cut the log to `write.metadata.previous-versions-max`.
        let kept_versions = self.may_delete_versions(&metadata).then(|| metadata.metadata_log().len() as u64);

        let table = self.table(name, &guard.version(), Arc::new(metadata)).await?;
        let metadata = table.metadata.clone();
        let commit = move |_: &Path| guard.commit(&serde_json::to_vec(&*metadata)?, kept_versions);

        let is_newest = self.run("write", name, commit).await?;
        is_newest.then_some(table).ok_or_else(|| conflict(name))
    }
}

#[async_trait]
impl Catalog for DirectoryCatalog {
    async fn load(&self, name: &TargetName) -> Result<Option<Table>> {
        let Some((version, metadata)) = self.read_newest(name).await? else {
            self.run("finish dropping", name, versions::delete_dropped).await?;
            return Ok(None);
        };

        let table = self.table(name, &version, Arc::new(metadata)).await?;

        // An expiry starts by loading its table.
        let if_full = self.to_free_space(&table.metadata);
        let repair = move |directory: &Path| versions::repair_hint(directory, version.number, if_full);
        self.run("update the hint in", name, repair).await?;

        Ok(Some(table))
    }

    async fn create(&self, name: &TargetName, schema: Schema, properties: HashMap<String, String>) -> Result<Table> {
        let (spec, order) = (PartitionSpec::unpartition_spec(), SortOrder::unsorted_order());
        let builder =
            TableMetadataBuilder::new(schema, spec, order, self.location_of(name), FormatVersion::V2, properties)?;
        let metadata = builder.build()?.metadata;

        if let Some(file) = self.run("list", name, versions::find_foreign_file).await? {
            return Err(Error::other(format!(
                "cannot create the table {name}, because {} has other files, such as {file:?}; move them, or choose \
                 another name with table.name.format",
                metadata.location()
            )));
        }

        let path = format!("{}/{METADATA}", directory_of(name));
        self.store.run("create", &path, |tree, path| tree.create_directory(path)).await?;

        let guard = self.run("write", name, |directory| Guard::new(directory, 1, IfFull::Fail)).await?;
        match (guard, self.run("list", name, versions::newest).await?) {
            (Some(guard), None) => self.publish(name, guard, metadata).await,
            _ => Err(conflict(name)),
        }
    }

    async fn commit(
        &self,
        table: &Table,
        requirements: Vec<TableRequirement>,
        updates: Vec<TableUpdate>,
    ) -> Result<Table> {
        for requirement in requirements {
            requirement.check(Some(&table.metadata)).map_err(|_| conflict(&table.name))?;
        }

        let is_expiry = updates.iter().any(|update| matches!(update, TableUpdate::RemoveSnapshots { .. }));
        let if_full = if is_expiry { self.to_free_space(&table.metadata) } else { IfFull::Fail };

        let builder = TableMetadata::clone(&table.metadata).into_builder(Some(table.metadata_location.clone()));
        let builder = updates.into_iter().try_fold(builder, |builder, update| update.apply(builder))?;
        let metadata = builder.build()?.metadata;

        let guard = self.guard_next(table, if_full).await?.ok_or_else(|| conflict(&table.name))?;
        self.publish(&table.name, guard, metadata).await
    }

    async fn drop_table(&self, table: &Table) -> Result<()> {
        let name = &table.name;

        if let Some(guard) = self.guard_next(table, self.to_free_space(&table.metadata)).await?
            && !self.run("drop", name, move |_| guard.drop_table()).await?
        {
            return Err(conflict(name));
        }

        self.run("drop", name, versions::delete_dropped).await
    }

    async fn list_tables(&self) -> Result<Vec<TargetName>> {
        Ok(self.store.run("list", "", |_, root| find_tables(root)).await?)
    }

    async fn check(&self) -> Result<()> {
        let rehearsal = self.store.rehearse_write(".test", ".test").await;

        rehearsal.write.and(rehearsal.undo).map_err(|error| Error::from(error).with_setting(WAREHOUSE))
    }
}

fn find_tables(root: &Path) -> io::Result<Vec<TargetName>> {
    let mut tables = Vec::new();

    for (namespace, directory) in subdirectories(root)? {
        let candidates = match subdirectories(&directory) {
            // The root of a volume has `lost+found`.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => continue,
            result => result?,
        };

        for (name, directory) in candidates {
            if is_real_directory(&directory.join(METADATA)) && versions::newest(&directory)?.is_some() {
                tables.push(TargetName { schema: Some(namespace.clone()), name });
            }
        }
    }

    Ok(tables)
}

/// Returns the unescaped names and the paths, in order.
fn subdirectories(directory: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let mut found = versions::list(directory, |name| Some((unescape(name)?, directory.join(name))))?;

    found.retain(|(_, path)| is_real_directory(path));
    found.sort();
    Ok(found)
}

fn is_real_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir())
}
