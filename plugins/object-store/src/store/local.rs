//! Stores files in a local directory. A file becomes visible through an atomic rename.

use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use super::{
    Fault, FileInfo, Progress, Rehearsal, StagedFile, Store, StoreError, StoreErrorKind, StoreResult, Upload,
    check_path, join, may_follow, sorted, temporary_name, temporary_path,
};

/// How many directories are remembered as durable.
const MAX_KNOWN_DIRECTORIES: usize = 8192;
const VISIT_QUEUE_FILES: usize = 1024;
/// The most memory that a read reserves before it has checked its range, which may come from a damaged file.
const RESERVED_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone)]
pub struct LocalStore(Arc<Tree>);

/// The blocking operations of the store.
pub struct Tree {
    root: PathBuf,
    /// Directories whose own entries are known to be on disk. That a directory exists does not prove this, because the
    /// process that created it may have crashed, or may still be syncing it.
    durable: Mutex<HashSet<PathBuf>>,
}

impl LocalStore {
    pub fn new(root: PathBuf) -> Self {
        LocalStore(Arc::new(Tree { root, durable: Mutex::default() }))
    }

    /// Runs `work` on the blocking pool, with the absolute form of `path`.
    pub async fn run<T: Send + 'static>(
        &self,
        action: &'static str,
        path: &str,
        work: impl FnOnce(&Tree, &Path) -> io::Result<T> + Send + 'static,
    ) -> StoreResult<T> {
        let (tree, path) = (self.0.clone(), self.0.resolve(path)?);
        blocking(move || {
            let result = tree.reject_links(&path).and_then(|()| work(&tree, &path));
            result.map_err(|error| describe(action, &path, &error))
        })
        .await
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> StoreResult<T> + Send + 'static) -> StoreResult<T> {
    tokio::task::spawn_blocking(connect_cpu::inherit_blocking(work)).await.unwrap_or_else(|error| {
        Err(StoreError::new(StoreErrorKind::Transient, format!("a file operation was interrupted: {error}")))
    })
}

fn describe(action: &str, path: &Path, error: &io::Error) -> StoreError {
    use StoreErrorKind::{NotFound, Permanent, Transient};
    let (kind, remedy) = match error.kind() {
        ErrorKind::NotFound => (NotFound, ""),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => (Transient, "free some space on this file system"),
        ErrorKind::PermissionDenied => (Permanent, "give the worker's user access to this path and its directories"),
        ErrorKind::ReadOnlyFilesystem => (Permanent, "choose a directory on a writable file system"),
        ErrorKind::CrossesDevices => (Permanent, "keep all of the store's directories on one file system"),
        ErrorKind::InvalidFilename => (Permanent, "shorten the file name, or the values that are part of it"),
        ErrorKind::FileTooLarge => (Permanent, "configure smaller files"),
        ErrorKind::UnexpectedEof => (Permanent, "check that no other program changes the file"),
        ErrorKind::NotADirectory | ErrorKind::IsADirectory | ErrorKind::AlreadyExists => {
            (Permanent, "check that the store is a directory, and move any file that is in the way")
        }
        _ => (Transient, ""),
    };
    let is_denied = matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem);
    let fault = if is_denied { Fault::Permission } else { Fault::Other };
    StoreError::with_remedy(kind, fault, error.to_string(), remedy).at(action, path.display())
}

/// Makes the entries of a directory durable.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    match File::open(directory)?.sync_all() {
        // Some network file systems cannot sync directories, because their servers apply every change at once.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        result => result,
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Turns a missing file into `None`.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Tree {
    fn resolve(&self, path: &str) -> StoreResult<PathBuf> {
        check_path(path).map(|()| self.root.join(path))
    }

    /// Fails if a path below the root passes through a symbolic link, which could lead out of `access.allowed.paths`.
    fn reject_links(&self, path: &Path) -> io::Result<()> {
        let link = path.ancestors().take_while(|path| *path != self.root).find(|path| path.is_symlink());
        link.map_or(Ok(()), |link| {
            Err(io::Error::new(ErrorKind::AlreadyExists, format!("{} is a symbolic link", link.display())))
        })
    }

    /// Creates a directory and its parents, durably.
    pub fn create_directory(&self, directory: &Path) -> io::Result<()> {
        let exists = directory.is_dir();
        if exists && self.durable.lock().contains(directory) {
            return Ok(());
        }
        let Some(parent) = directory.parent() else { return Ok(()) };
        if !exists || parent.starts_with(&self.root) {
            self.create_directory(parent)?;
        }
        fs::create_dir_all(directory)?;
        match sync_directory(parent) {
            // The worker need not be able to read the directory that contains the root.
            Err(error) if error.kind() == ErrorKind::PermissionDenied && !parent.starts_with(&self.root) => {}
            result => result?,
        }
        let mut durable = self.durable.lock();
        if durable.len() >= MAX_KNOWN_DIRECTORIES {
            durable.clear();
        }
        durable.insert(directory.to_owned());
        Ok(())
    }

    fn put(&self, path: &Path, temporary: &Path, contents: &[u8]) -> io::Result<()> {
        self.create_directory(parent(path))?;
        let mut file = File::create_new(temporary)?;
        let result =
            file.write_all(contents).and_then(|()| file.sync_data()).and_then(|()| fs::rename(temporary, path));
        if result.is_err() {
            let _ = fs::remove_file(temporary);
        }
        // Another worker may take the temporary file for a leftover and delete it.
        if_exists(result)?.ok_or_else(|| io::Error::other("its temporary file was deleted"))?;
        sync_directory(parent(path))
    }

    /// Calls `each` with the path of every file, and with its metadata unless it has been deleted in the meantime.
    fn walk(
        &self,
        directory: String,
        after: Option<&str>,
        mut each: impl FnMut(String, Option<fs::Metadata>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut pending = vec![directory];
        while let Some(directory) = pending.pop() {
            for entry in if_exists(fs::read_dir(self.root.join(&directory)))?.into_iter().flatten() {
                let entry = entry?;
                let Some(path) = entry.file_name().to_str().map(|name| join(&directory, name)) else {
                    tracing::warn!("Skipping {:?}, because its name is not valid UTF-8", entry.path());
                    continue;
                };
                let file_type = if_exists(entry.file_type())?;
                if file_type.is_some_and(|file_type| file_type.is_dir()) {
                    pending.extend(may_follow(&path, after).then_some(path));
                } else if file_type.is_some_and(|file_type| !file_type.is_file()) {
                    // A symbolic link could lead out of the root, and reading a pipe could block forever.
                    tracing::warn!("Skipping {:?}, because it is not a regular file or a directory", entry.path());
                } else if after.is_none_or(|after| path.as_str() > after) {
                    each(path, if_exists(entry.metadata())?)?;
                }
            }
        }
        Ok(())
    }

    /// Returns `false` if the file is `exclusive` and another is in its place.
    fn publish(&self, staging: &Path, path: &Path, exclusive: bool) -> io::Result<bool> {
        self.reject_links(staging)?;
        if staging.try_exists()? {
            self.create_directory(parent(path))?;
            let renamed =
                if exclusive { rename_if_free(staging, path) } else { fs::rename(staging, path).map(|()| true) };
            match if_exists(renamed)? {
                Some(false) if staging.try_exists()? => return Ok(false),
                None if staging.try_exists()? => return Err(io::Error::other("its directory was deleted")),
                _ => {}
            }
        }
        // If the file has been renamed before, that attempt may have stopped short of syncing.
        if_exists(sync_directory(parent(path)))?;
        if_exists(sync_directory(parent(staging))).map(|_| true)
    }
}

/// Renames a file, unless the new name is taken.
fn rename_if_free(from: &Path, to: &Path) -> io::Result<bool> {
    match rename_exclusively(from, to)? {
        Some(is_renamed) => Ok(is_renamed),
        None if to.try_exists()? => Ok(false),
        None => fs::rename(from, to).map(|()| true),
    }
}

/// Renames a file if the new name is free. Returns `None` on network file systems that cannot check this atomically.
pub fn rename_exclusively(from: &Path, to: &Path) -> io::Result<Option<bool>> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        Ok(()) => Ok(Some(true)),
        Err(Errno::EXIST) => Ok(Some(false)),
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn file_info(path: String, metadata: &fs::Metadata) -> FileInfo {
    let modified = metadata.mtime().saturating_mul(1000) + metadata.mtime_nsec() / 1_000_000;
    FileInfo { path, size: metadata.len(), modified }
}

/// Keeps a file that was deleted after its directory was read. The owner of a commit log replaces each entry with the
/// next, so a former owner that paused in between would otherwise see neither, and would not know that it is fenced.
fn listed_file(path: String, metadata: Option<fs::Metadata>) -> FileInfo {
    match metadata {
        Some(metadata) => file_info(path, &metadata),
        None => FileInfo { path, size: 0, modified: 0 },
    }
}

fn read(path: &Path, range: Option<Range<u64>>, mut contents: Vec<u8>) -> io::Result<Bytes> {
    let Some(range) = range else { return fs::read(path).map(Bytes::from) };
    let file = File::open(path)?;
    if range.end > file.metadata()?.len() {
        return Err(io::Error::new(ErrorKind::UnexpectedEof, format!("it has fewer than {} bytes", range.end)));
    }
    contents.resize(range.end.saturating_sub(range.start) as usize, 0);
    file.read_exact_at(&mut contents, range.start)?;
    Ok(contents.into())
}

/// Writes a hidden file in the deepest directory above `path` that exists, and removes it.
fn rehearse_write(path: &Path) -> io::Result<Rehearsal> {
    let directory = path.ancestors().skip(1).find(|directory| directory.exists()).unwrap_or(path);
    let temporary = directory.join(temporary_name());

    let mut file = File::create_new(&temporary)?;
    let write = file.write_all(b"\n").and_then(|()| file.sync_data());
    let undo = if_exists(fs::remove_file(&temporary)).map(drop);

    Ok(Rehearsal::ended(
        write.map_err(|error| describe("write", &temporary, &error)),
        undo.map_err(|error| describe("delete", &temporary, &error)),
    ))
}

#[async_trait]
impl Store for LocalStore {
    fn url(&self, path: &str) -> String {
        format!("file://{}", self.0.root.join(path).display())
    }

    async fn put(&self, path: &str, contents: Bytes) -> StoreResult<()> {
        let temporary = self.0.resolve(&temporary_path(path))?;
        self.run("write", path, move |tree, path| tree.put(path, &temporary, &contents)).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
        // mimalloc reuses a buffer that another thread has freed only after a hundred more allocations of its owner.
        // A blocking thread allocates little else, so it would keep hundreds of megabytes.
        let length = range.as_ref().map_or(0, |range| range.end.saturating_sub(range.start));
        let buffer = Vec::with_capacity(length.min(RESERVED_BYTES_MAX) as usize);

        self.run("read", path, |_, path| read(path, range, buffer)).await
    }

    async fn list(&self, directory: &str, after: Option<&str>) -> StoreResult<Vec<FileInfo>> {
        let (relative, after) = (directory.to_owned(), after.map(str::to_owned));
        let progress = Progress::current();
        let list = move |tree: &Tree, _: &Path| {
            let mut files = Vec::new();
            tree.walk(relative, after.as_deref(), |path, metadata| {
                files.push(listed_file(path, metadata));
                progress.advance();
                Ok(())
            })?;
            Ok(sorted(files))
        };
        self.run("list", directory, list).await
    }

    async fn visit(&self, directory: &str, each: &mut (dyn FnMut(FileInfo) + Send)) -> StoreResult<()> {
        let (relative, (sender, mut receiver)) = (directory.to_owned(), tokio::sync::mpsc::channel(VISIT_QUEUE_FILES));
        let send = move |path, metadata: Option<fs::Metadata>| match metadata {
            Some(metadata) => {
                sender.blocking_send(file_info(path, &metadata)).map_err(|_| ErrorKind::Interrupted.into())
            }
            None => Ok(()),
        };
        let progress = Progress::current();
        let receive = async {
            while let Some(file) = receiver.recv().await {
                progress.advance();
                each(file);
            }
        };
        tokio::join!(self.run("list", directory, move |tree, _| tree.walk(relative, None, send)), receive).0
    }

    async fn stat(&self, path: &str) -> StoreResult<FileInfo> {
        let relative = path.to_owned();
        let stat = |_: &Tree, path: &Path| match fs::symlink_metadata(path)? {
            metadata if metadata.is_file() => Ok(file_info(relative, &metadata)),
            _ => Err(io::Error::new(ErrorKind::NotFound, "it is not a regular file")),
        };
        self.run("read", path, stat).await
    }

    async fn delete(&self, paths: &[String]) -> StoreResult<()> {
        let paths = paths.iter().map(|path| self.0.resolve(path)).collect::<StoreResult<Vec<_>>>()?;
        let tree = self.0.clone();
        blocking(move || {
            for path in &paths {
                let result = tree.reject_links(path).and_then(|()| if_exists(fs::remove_file(path)));
                result.map_err(|error| describe("delete", path, &error))?;
            }
            for directory in paths.iter().map(|path| parent(path)).collect::<HashSet<_>>() {
                if_exists(sync_directory(directory)).map_err(|error| describe("sync", directory, &error))?;
            }
            Ok(())
        })
        .await
    }

    fn min_part_size(&self) -> usize {
        0
    }

    async fn start_upload(&self, _path: &str, staging: &str) -> StoreResult<Box<dyn Upload>> {
        self.run("create", staging, |tree, path| {
            tree.create_directory(parent(path))?;
            File::create(path).map(drop)
        })
        .await?;
        Ok(Box::new(LocalUpload { store: self.clone(), staging: staging.to_owned(), written: Mutex::default() }))
    }

    async fn publish(&self, file: &StagedFile) -> StoreResult<()> {
        let (staging, exclusive) = (self.0.resolve(&file.staging)?, file.exclusive);
        let is_published =
            self.run("publish", &file.path, move |tree, path| tree.publish(&staging, path, exclusive)).await?;
        is_published.then_some(()).ok_or_else(|| StoreError::occupied(&self.url(&file.path)))
    }

    async fn discard(&self, staging: &str) -> StoreResult<()> {
        self.delete(&[staging.to_owned()]).await
    }

    async fn rehearse_write(&self, _path: &str, staging: &str) -> Rehearsal {
        self.run("write", staging, |_, path| rehearse_write(path)).await.unwrap_or_else(Rehearsal::failed)
    }
}

/// A staging file. It is open only while a part is written, because there may be thousands of uploads.
struct LocalUpload {
    store: LocalStore,
    staging: String,
    /// The number of parts that have been written, and their total size.
    written: Mutex<(usize, u64)>,
}

#[async_trait]
impl Upload for LocalUpload {
    fn max_concurrency(&self) -> usize {
        1
    }

    async fn write_part(&self, number: usize, contents: Bytes) -> StoreResult<()> {
        let (parts, position) = *self.written.lock();
        if number < parts {
            return Ok(());
        }
        if number > parts {
            let message = format!("part {number} of {} was written out of order", self.store.url(&self.staging));
            return Err(StoreError::new(StoreErrorKind::Permanent, message));
        }
        let end = position + contents.len() as u64;
        let write = move |_: &Tree, path: &Path| {
            // The file is never created here, so an upload that another worker has discarded stays discarded.
            let file = OpenOptions::new().write(true).open(path)?;
            file.write_all_at(&contents, position)?;
            // After a failed sync the kernel may drop the data, so sync while the part can still be written again.
            file.sync_data()
        };
        self.store.run("write", &self.staging, write).await?;
        *self.written.lock() = (number + 1, end);
        Ok(())
    }

    async fn finish(&self) -> StoreResult<Vec<String>> {
        let is_empty = self.written.lock().1 == 0;
        let sync = move |_: &Tree, path: &Path| {
            let file = File::open(path)?;
            if is_empty {
                file.sync_all()?;
            }
            sync_directory(parent(path))
        };
        self.store.run("sync", &self.staging, sync).await.map(|()| Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_keeps_files_that_are_deleted_while_it_runs() {
        let root = tempfile::tempdir().unwrap();
        let paths = ["a", "b"].map(|name| root.path().join(name));
        paths.iter().for_each(|path| fs::write(path, "x").unwrap());
        let mut listed = Vec::new();
        let delete_all = |path, metadata| {
            listed.push(listed_file(path, metadata).path);
            paths.iter().try_for_each(|path| if_exists(fs::remove_file(path)).map(drop))
        };
        LocalStore::new(root.path().to_owned()).0.walk(String::new(), None, delete_all).unwrap();
        listed.sort();
        assert_eq!(listed, ["a", "b"]);
    }
}
