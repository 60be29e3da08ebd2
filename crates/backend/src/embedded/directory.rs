//! Creates the directory of an embedded store, and locks it so that only one process uses the store at a time.

use std::fs::{DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::{BackendError, Result};

/// The file that is locked while a process has the store open. It contains the ID of that process.
const LOCK_FILE_NAME: &str = "lock";
/// The database file.
const STORE_FILE_NAME: &str = "store.redb";
/// Maximum number of bytes read from the lock file.
const MAX_LOCK_FILE_BYTES: u64 = 64;

/// A store has passwords and records, so only its owner may read it.
const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// Opens or creates a file of the store. An existing one that everyone can read becomes private.
pub(super) fn open_private(path: &Path) -> std::io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(FILE_MODE).open(path)?;

    if file.metadata()?.permissions().mode() & 0o004 != 0
        && let Err(error) = file.set_permissions(Permissions::from_mode(FILE_MODE))
    {
        tracing::warn!(file = %path.display(), %error, "other users can read the embedded store; run chmod 600 on it");
    }

    Ok(file)
}

/// A store directory locked by this process. The lock is released on drop, or when the process exits for any reason.
#[derive(Debug)]
pub(super) struct LockedDirectory {
    path: PathBuf,
    lock: File,
}

fn directory_error(path: &Path, problem: &str, error: &std::io::Error) -> BackendError {
    BackendError::Rejected(format!("embedded backend directory {} {problem}: {error}", path.display()))
}

/// Returns whether `path` contains a store.
pub(super) fn contains_store(path: &Path) -> bool {
    path.join(STORE_FILE_NAME).is_file()
}

/// Creates the directory if necessary and returns its canonical path, so that different spellings map to the same
/// store.
pub(super) fn create_and_canonicalize(path: &Path) -> Result<PathBuf> {
    if path.as_os_str().is_empty() {
        return Err(BackendError::Rejected("`embedded:` is missing a directory; use embedded:DIR".into()));
    }
    let missing: Vec<&Path> = path.ancestors().take_while(|path| !path.exists()).collect();
    DirBuilder::new()
        .recursive(true)
        .mode(DIRECTORY_MODE)
        .create(path)
        .map_err(|error| directory_error(path, "cannot be created", &error))?;
    for created in missing {
        // A new directory entry is only durable once its parent directory is synced.
        let parent = created.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let synced = File::open(parent).and_then(|parent| parent.sync_all());
        synced.map_err(|error| directory_error(path, "cannot be synced to disk", &error))?;
    }
    path.canonicalize().map_err(|error| directory_error(path, "cannot be resolved", &error))
}

impl LockedDirectory {
    /// Locks the directory. If it is already locked, the error names the process that holds the lock.
    pub(super) fn lock(path: PathBuf) -> Result<LockedDirectory> {
        let lock_path = path.join(LOCK_FILE_NAME);
        let mut lock = open_private(&lock_path).map_err(|error| directory_error(&path, "cannot be locked", &error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(already_locked_error(&path, &mut lock)),
            Err(TryLockError::Error(error)) => return Err(directory_error(&path, "cannot be locked", &error)),
        }
        let pid_written = lock
            .set_len(0)
            .and_then(|()| lock.seek(SeekFrom::Start(0)))
            .and_then(|_| writeln!(lock, "{}", std::process::id()));
        pid_written.map_err(|error| directory_error(&path, "cannot be written", &error))?;
        Ok(LockedDirectory { path, lock })
    }

    pub(super) fn store_file_path(&self) -> PathBuf {
        self.path.join(STORE_FILE_NAME)
    }
}

impl Drop for LockedDirectory {
    fn drop(&mut self) {
        // Unlock explicitly. If another thread is spawning a child process, the child briefly holds a copy of the file
        // descriptor, so closing this copy would not release the lock.
        _ = self.lock.unlock();
    }
}

fn already_locked_error(path: &Path, lock: &mut File) -> BackendError {
    let mut content = String::new();
    let read = lock.take(MAX_LOCK_FILE_BYTES).read_to_string(&mut content);
    let holder = match (read, content.trim()) {
        (Ok(_), pid) if !pid.is_empty() => format!("process {pid}"),
        _ => "another process".into(),
    };
    BackendError::DirectoryLocked(format!(
        "embedded backend directory {} is held by {holder}; only one process can use it at a time, so stop that \
         process or choose another directory",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locked_directory_is_rejected_until_dropped() {
        let root = tempfile::tempdir().unwrap();
        let path = create_and_canonicalize(&root.path().join("new/below")).unwrap();
        let locked = LockedDirectory::lock(path.clone()).unwrap();
        let error = LockedDirectory::lock(path.clone()).unwrap_err().to_string();
        let pid = format!("process {}", std::process::id());
        assert!(error.contains(&pid) && error.contains(&path.display().to_string()), "{error}");
        let _child_handle = locked.lock.try_clone().unwrap();
        drop(locked);
        LockedDirectory::lock(path).unwrap();
        assert!(matches!(create_and_canonicalize(Path::new("")), Err(BackendError::Rejected(_))));
    }

    #[test]
    fn other_users_cannot_read_a_new_or_existing_store() {
        let root = tempfile::tempdir().unwrap();
        let directory = create_and_canonicalize(&root.path().join("new")).unwrap();
        let (new, old) = (directory.join("new"), directory.join("old"));
        File::create(&old).unwrap().set_permissions(Permissions::from_mode(0o644)).unwrap();

        open_private(&new).unwrap();
        open_private(&old).unwrap();

        let mode = |path: PathBuf| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!([directory, new, old].map(mode), [0o700, 0o600, 0o600]);
    }

    #[test]
    fn regular_file_is_rejected_as_directory() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = create_and_canonicalize(file.path()).unwrap_err().to_string();
        assert!(error.contains("cannot be created") && error.contains(&file.path().display().to_string()), "{error}");
    }
}
