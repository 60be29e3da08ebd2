//! File system helpers.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

/// The most files and directories in one plugin. A worker does not scan more than this either.
pub(crate) const ENTRIES_MAX: usize = 100_000;

/// The permissions of installed files. They do not depend on the umask, because the worker often runs as another user.
pub(crate) const FILE_MODE: u32 = 0o644;
const EXECUTABLE_MODE: u32 = 0o755;
const OWNER_MASK: u32 = 0o700;

/// A file, directory or link below a root directory.
pub(crate) struct Entry {
    /// The path relative to the root.
    pub name: String,
    pub path: PathBuf,
    pub metadata: Metadata,
}

/// Returns whether a file or directory is a by-product of Git, Python or macOS, and not part of a plugin.
pub(crate) fn is_ignored(file: &str) -> bool {
    matches!(file, ".git" | "__pycache__" | "__MACOSX" | ".DS_Store") || file.starts_with("._")
}

pub(crate) fn is_executable(mode: u32) -> bool {
    mode & 0o111 != 0
}

/// Returns whether a mode keeps other users from reading.
pub(crate) fn is_private(mode: u32) -> bool {
    mode & 0o004 == 0
}

/// Returns the permissions for the copy of something with this mode. A private copy is only for its owner, because its
/// group may differ from the original's.
fn permissions_of_copy(mode: u32) -> Permissions {
    let public = if is_executable(mode) { EXECUTABLE_MODE } else { FILE_MODE };

    Permissions::from_mode(if is_private(mode) { public & OWNER_MASK } else { public })
}

pub(crate) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Lists everything below `root` that is not ignored, sorted by name. Does not follow links.
pub(crate) fn walk(root: &Path) -> Result<Vec<Entry>> {
    walk_except(root, &|_| false)
}

/// Like [`walk`], but also skips the paths for which `skip` is true, with everything below them.
pub(crate) fn walk_except(root: &Path, skip: &dyn Fn(&Path) -> bool) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut pending = vec![root.to_owned()];
    while let Some(dir) = pending.pop() {
        let cannot_read = || format!("cannot read {}", dir.display());
        for child in fs::read_dir(&dir).with_context(cannot_read)? {
            let path = child.with_context(cannot_read)?.path();
            if is_ignored(&file_name(&path)) || skip(&path) {
                continue;
            }
            ensure!(entries.len() < ENTRIES_MAX, "{} has more than {ENTRIES_MAX} files", root.display());

            let metadata = path.symlink_metadata().with_context(cannot_read)?;
            if metadata.is_dir() {
                pending.push(path.clone());
            }

            let name = path.strip_prefix(root)?.to_str().with_context(|| format!("{path:?} is not valid UTF-8"))?;
            entries.push(Entry { name: name.to_owned(), path, metadata });
        }
    }

    entries.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(entries)
}

/// Creates a directory and its missing parents, readable by everyone.
pub(crate) fn create_dirs(dir: &Path) -> io::Result<()> {
    let is_missing = |dir: &&Path| !dir.as_os_str().is_empty() && !dir.is_dir();
    let missing: Vec<&Path> = dir.ancestors().take_while(is_missing).collect();

    for dir in missing.into_iter().rev() {
        match fs::create_dir(dir) {
            Ok(()) => fs::set_permissions(dir, Permissions::from_mode(EXECUTABLE_MODE))?,
            // Another installer has just created it.
            Err(_) if dir.is_dir() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Makes a directory private if `mode` is, and otherwise readable by everyone.
pub(crate) fn set_dir_mode(dir: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(dir, permissions_of_copy(mode | OWNER_MASK))
}

/// Creates a file that is executable or private if `mode` is. Fails if the path exists.
pub(crate) fn create_file(path: &Path, mode: u32) -> io::Result<File> {
    let file = File::create_new(path)?;
    file.set_permissions(permissions_of_copy(mode))?;
    Ok(file)
}

/// Makes a file or a directory's list of entries durable.
pub(crate) fn sync(path: &Path) -> Result<()> {
    File::open(path).and_then(|file| file.sync_all()).with_context(|| format!("cannot write {}", path.display()))
}
