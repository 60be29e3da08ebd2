//! The temporary directory of one JVM. Its worker holds a lock in it, so other workers can tell when it is abandoned.
//! Unlike a process ID, a lock also works between containers.

use std::fs::{self, DirBuilder, DirEntry, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

const PREFIX: &str = "connect-node-";

/// A directory without this file is never abandoned. It may belong to a running worker of version 0.3.0.
/// `Host.java` also uses this name.
const LOCK_FILE: &str = "jvm.lock";

/// A directory that only this user can access. It is removed on drop.
pub struct PrivateDir {
    path: PathBuf,
    /// `None` if the file system has no locks.
    _lock: Option<File>,
}

impl PrivateDir {
    /// Removes the abandoned directories in `parent`, and creates a new one.
    pub fn create_in(parent: &Path) -> io::Result<Self> {
        remove_abandoned(parent, rustix::process::geteuid().as_raw());

        // Keep the name short, because socket paths are limited to about 100 bytes.
        let path = parent.join(format!("{PREFIX}{:08x}", fastrand::u32(..)));
        DirBuilder::new().mode(0o700).create(&path)?;

        Ok(PrivateDir { _lock: create_lock(&path).ok(), path })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for PrivateDir {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.path);
    }
}

/// Locks the file before it gets its name, so that no other worker finds it unlocked.
fn create_lock(dir: &Path) -> io::Result<File> {
    let pending = dir.join("pending.lock");
    let file = File::create_new(&pending)?;
    file.try_lock()?;

    fs::rename(pending, dir.join(LOCK_FILE))?;
    Ok(file)
}

fn remove_abandoned(parent: &Path, user: u32) {
    let Ok(entries) = fs::read_dir(parent) else { return };

    for entry in entries.map_while(Result::ok) {
        if is_private_dir(&entry, user) && is_unlocked(&entry.path()) {
            _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// Does not follow symbolic links.
fn is_private_dir(entry: &DirEntry, user: u32) -> bool {
    entry.file_name().to_string_lossy().starts_with(PREFIX)
        && entry.metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == user)
}

fn is_unlocked(dir: &Path) -> bool {
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;

    rustix::fs::open(dir.join(LOCK_FILE), flags, Mode::empty()).is_ok_and(|file| File::from(file).try_lock().is_ok())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn dir_with_file(parent: &Path, name: &str, file: &str) -> PathBuf {
        let dir = parent.join(name);
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join(file), "").unwrap();
        dir
    }

    #[test]
    fn only_abandoned_directories_of_this_user_are_removed() {
        let temp = tempfile::tempdir().unwrap();
        let live = PrivateDir::create_in(temp.path()).unwrap();
        let abandoned = dir_with_file(temp.path(), "connect-node-00000001", LOCK_FILE);
        let older_version = dir_with_file(temp.path(), "connect-node-00000002", "s");

        remove_abandoned(temp.path(), rustix::process::geteuid().as_raw() + 1);
        assert!(abandoned.exists());

        PrivateDir::create_in(temp.path()).unwrap();
        assert!(!abandoned.exists());
        assert!(live.path().join(LOCK_FILE).exists() && older_version.exists());
    }

    #[test]
    fn symbolic_links_are_not_followed() {
        let temp = tempfile::tempdir().unwrap();
        let unrelated = dir_with_file(temp.path(), "state", LOCK_FILE);
        let abandoned = dir_with_file(temp.path(), "connect-node-00000001", LOCK_FILE);
        let with_linked_lock = dir_with_file(temp.path(), "connect-node-00000002", "s");
        let link = temp.path().join("connect-node-00000003");
        symlink(&unrelated, abandoned.join("link")).unwrap();
        symlink(unrelated.join(LOCK_FILE), with_linked_lock.join(LOCK_FILE)).unwrap();
        symlink(&unrelated, &link).unwrap();

        PrivateDir::create_in(temp.path()).unwrap();

        assert!(!abandoned.exists());
        assert!(link.join(LOCK_FILE).exists() && with_linked_lock.exists());
    }
}
