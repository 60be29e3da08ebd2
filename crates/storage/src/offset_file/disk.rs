//! Locks the offset file exclusively, and replaces its contents atomically.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::OffsetFileError;

/// Maximum length of the process id read from a lock file.
const PROCESS_ID_MAX_BYTES: u64 = 20;

/// An offset file that is locked for this process until the value is dropped.
pub struct LockedFile {
    /// The canonical path, so that a write replaces the target of a symbolic link and not the link itself.
    path: PathBuf,
    /// The open lock file. The operating system releases the lock even if the process is killed.
    lock: File,
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // Closing the file is not enough: the lock lasts until every handle is closed, and a child process that another
        // thread is spawning may have inherited one.
        _ = self.lock.unlock();
    }
}

impl LockedFile {
    /// Locks the file for this process. The file need not exist, but its directory must.
    pub fn acquire(path: &Path) -> Result<LockedFile, OffsetFileError> {
        let failed = |operation| move |error: io::Error| OffsetFileError::io(operation, path, &error);
        let path = match path.canonicalize() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                canonicalize_parent(path).map_err(failed("find the directory (create it first) for"))?
            }
            result => result.map_err(failed("find"))?,
        };
        let lock_path = with_suffix(&path, ".lock");
        let mut lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&lock_path)
            .map_err(|error| OffsetFileError::io("create the lock file for", &path, &error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(OffsetFileError::InUse { path, process: read_process_id(&lock) });
            }
            Err(TryLockError::Error(error)) => return Err(OffsetFileError::io("lock", &path, &error)),
        }
        // The process id is used only in another process's error message, so a failed write (such as on a full disk) is
        // harmless.
        drop(lock.set_len(0).and_then(|()| lock.write_all(std::process::id().to_string().as_bytes())));
        Ok(LockedFile { path, lock })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the file, which is treated as empty if it does not exist. Fails if it is larger than `max_bytes`.
    pub fn read(&self, max_bytes: usize) -> Result<Bytes, OffsetFileError> {
        let failed = |error: io::Error| OffsetFileError::io("read", &self.path, &error);
        let file = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Bytes::new()),
            file => file.map_err(failed)?,
        };
        let metadata = file.metadata().map_err(failed)?;
        if !metadata.is_file() {
            return Err(failed(io::Error::other("not a regular file")));
        }
        let mut content = Vec::new();
        file.take(max_bytes as u64 + 1).read_to_end(&mut content).map_err(failed)?;
        if content.len() > max_bytes {
            return Err(failed(io::Error::other(format!("the file is larger than {max_bytes} bytes"))));
        }
        Ok(Bytes::from(content))
    }

    /// Atomically replaces the contents. After a process or machine crash, the file holds either the complete old or
    /// the complete new contents. The new contents are durable when this returns.
    pub fn replace(&self, content: &[u8]) -> io::Result<()> {
        let temp_path = with_suffix(&self.path, ".new");
        let mut file = File::create(&temp_path)?;
        if let Ok(metadata) = fs::metadata(&self.path) {
            file.set_permissions(metadata.permissions())?;
        }
        file.write_all(content)?;
        file.sync_all()?;
        drop(file);
        fs::rename(&temp_path, &self.path)?;
        File::open(directory(&self.path))?.sync_all()
    }
}

fn canonicalize_parent(path: &Path) -> io::Result<PathBuf> {
    let name = path.file_name().ok_or_else(|| io::Error::other("the path has no file name"))?;
    Ok(directory(path).canonicalize()?.join(name))
}

fn directory(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

fn read_process_id(lock: &File) -> String {
    let mut text = String::new();
    match lock.take(PROCESS_ID_MAX_BYTES).read_to_string(&mut text) {
        Ok(_) if text.parse::<u32>().is_ok() => text,
        _ => "unknown".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_releases_lock_even_if_child_process_inherited_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("offsets");
        let locked = LockedFile::acquire(&path).unwrap();
        let _inherited_handle = locked.lock.try_clone().unwrap();
        assert!(matches!(LockedFile::acquire(&path), Err(OffsetFileError::InUse { .. })));
        drop(locked);
        assert!(LockedFile::acquire(&path).is_ok());
    }
}
