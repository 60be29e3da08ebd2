//! Gives the embedded store access to its file and to the amount of free disk space. [`Disk`] is a trait so that tests
//! can simulate power loss, torn writes and a full disk.

use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use redb::{BackendError, StorageBackend};

/// The unit of the block count reported by `stat`.
const STAT_BLOCK_BYTES: u64 = 512;

/// Opens the store's file. It may be opened repeatedly, because the store reopens it after an I/O error.
pub(super) trait Disk: Debug + Send + Sync {
    fn open(&self) -> io::Result<Box<dyn StorageBackend>>;

    /// Returns the number of bytes by which the file can still grow.
    fn free_bytes(&self) -> io::Result<u64>;

    /// Returns the number of bytes the file occupies on disk.
    fn file_bytes(&self) -> io::Result<u64>;

    /// Returns the path shown in messages.
    fn path(&self) -> &Path;
}

/// A regular file. It is not locked, because the directory lock already excludes other processes.
#[derive(Debug)]
pub(super) struct FileDisk {
    path: PathBuf,
}

impl FileDisk {
    pub(super) fn new(path: PathBuf) -> FileDisk {
        FileDisk { path }
    }
}

impl Disk for FileDisk {
    fn open(&self) -> io::Result<Box<dyn StorageBackend>> {
        let file = super::directory::open_private(&self.path)?;
        if let Some(directory) = self.path.parent() {
            // The directory entry must survive a power loss too, even if the process that created the file crashed
            // before syncing it.
            File::open(directory)?.sync_all()?;
        }
        Ok(Box::new(OpenFile { file }))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stats = rustix::fs::statvfs(&self.path)?;
        Ok(stats.f_bavail.saturating_mul(stats.f_frsize))
    }

    fn file_bytes(&self) -> io::Result<u64> {
        Ok(self.path.metadata()?.blocks() * STAT_BLOCK_BYTES)
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

#[derive(Debug)]
struct OpenFile {
    file: File,
}

impl StorageBackend for OpenFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file.write_all_at(data, offset)?)
    }
}

/// Wraps a boxed storage backend in a concrete type that redb accepts.
#[derive(Debug)]
pub(super) struct BoxedStorage(pub Box<dyn StorageBackend>);

impl StorageBackend for BoxedStorage {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.close()
    }
}
