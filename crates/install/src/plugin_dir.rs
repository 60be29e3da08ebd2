//! Changes a plugin directory, so that a worker or another installer never sees part of a plugin.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use connect_process::STAGING_PREFIX;

use crate::files::{FILE_MODE, create_dirs, create_file, file_name, sync, walk};
use crate::lock_file::{LOCK_FILE, LockFile};
use crate::plugin_id::PluginId;
use crate::stage::Staged;

/// Installers hold an advisory lock on this file. The system releases it when a process dies.
const MUTEX_FILE: &str = ".install-mutex";

/// Exclusive access to a plugin directory. Dropping it removes the staging directories.
pub(crate) struct PluginDir {
    path: PathBuf,
    _mutex: File,
}

impl PluginDir {
    /// Creates the directory if necessary, waits for other installers, and cleans up after any that was killed.
    pub fn open(path: &Path, progress: &dyn Fn(&str)) -> Result<PluginDir> {
        create_dirs(path).with_context(|| cannot_write(path))?;
        let mutex = open_mutex(&path.join(MUTEX_FILE)).with_context(|| cannot_write(path))?;

        let locked = match mutex.try_lock() {
            Ok(()) => Ok(()),
            Err(TryLockError::Error(error)) => Err(error),
            Err(TryLockError::WouldBlock) => {
                progress(&format!("Waiting for another installation in {}", path.display()));
                mutex.lock()
            }
        };
        locked.with_context(|| format!("cannot lock {}", path.join(MUTEX_FILE).display()))?;

        let dir = PluginDir { path: path.to_owned(), _mutex: mutex };
        dir.remove_staging_dirs();
        Ok(dir)
    }

    pub fn path_of(&self, id: &PluginId) -> PathBuf {
        self.path.join(id.directory())
    }

    pub fn contains(&self, id: &PluginId) -> bool {
        self.path_of(id).symlink_metadata().is_ok()
    }

    pub fn read_lock_file(&self) -> Result<LockFile> {
        let path = self.path.join(LOCK_FILE);
        if path.exists() { LockFile::read(&path) } else { Ok(LockFile::empty()) }
    }

    /// Creates a private directory on the same file system. Its name is new, because the Maven of a killed installer
    /// may still be writing to an old one.
    pub fn create_staging_dir(&self) -> Result<PathBuf> {
        let dir = self.path.join(format!("{STAGING_PREFIX}{:016x}", fastrand::u64(..)));
        DirBuilder::new().mode(0o700).create(&dir).with_context(|| cannot_write(&self.path))?;
        Ok(dir)
    }

    /// Replaces the lock file, and then moves the plugins into place in their order. If this is interrupted, the lock
    /// file lists plugins that are absent, which the next installation corrects.
    pub fn commit(&self, lock: &LockFile, plugins: &[Staged]) -> Result<()> {
        // Write everything first, so that a full disk changes nothing.
        for staged in plugins {
            sync_tree(&staged.dir)?;
        }
        let new_lock = self.create_staging_dir()?.join(LOCK_FILE);
        let json = lock.to_json()?;
        let written = create_file(&new_lock, FILE_MODE).and_then(|mut file| file.write_all(json.as_bytes()));
        written.with_context(|| format!("cannot write {}", new_lock.display()))?;
        sync(&new_lock)?;

        self.rename(&new_lock, &self.path.join(LOCK_FILE))?;
        for staged in plugins {
            self.rename(&staged.dir, &self.path_of(&staged.plugin.id))?;
        }
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        fs::rename(from, to).with_context(|| format!("cannot create {}", to.display()))?;
        sync(&self.path)
    }

    /// Ignores errors, because the directories are hidden and the next installation tries again.
    fn remove_staging_dirs(&self) {
        let children = fs::read_dir(&self.path).into_iter().flatten().flatten().map(|child| child.path());
        for dir in children.filter(|child| file_name(child).starts_with(STAGING_PREFIX)) {
            drop(fs::remove_dir_all(dir));
        }
    }
}

impl Drop for PluginDir {
    fn drop(&mut self) {
        self.remove_staging_dirs();
    }
}

/// Opens the file for writing, which a lock needs on NFS. Falls back to reading, which is enough elsewhere, if the file
/// belongs to another user or the file system is read-only.
fn open_mutex(path: &Path) -> std::io::Result<File> {
    let opened = match create_file(path, FILE_MODE) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => File::options().write(true).open(path),
        created => created,
    };
    opened.or_else(|error| File::open(path).map_err(|_| error))
}

fn sync_tree(dir: &Path) -> Result<()> {
    for entry in walk(dir)?.iter().filter(|entry| !entry.metadata.is_symlink()) {
        sync(&entry.path)?;
    }
    sync(dir)
}

fn cannot_write(dir: &Path) -> String {
    format!("cannot write to {}; run this command as its owner, or choose another --plugin-dir", dir.display())
}
