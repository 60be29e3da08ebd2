//! Decides whether a path lies in `access.allowed.paths`.

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

/// The files and directories that callers below `admin` may use. The default allows none.
#[derive(Debug, Clone, Default)]
pub struct AllowedPaths(pub Vec<PathBuf>);

impl AllowedPaths {
    /// Returns whether a path, with its symbolic links followed, is an allowed path or lies inside one. The file need
    /// not exist yet. This reads the file system, and may block.
    pub fn contains(&self, path: &str) -> bool {
        // A plugin might trim or cut such a path, and then open another file than the one that was checked.
        let is_plain = path.trim() == path && !path.contains(char::is_control);
        is_plain && self.contains_path(Path::new(path))
    }

    pub fn contains_path(&self, path: &Path) -> bool {
        let mut allowed = self.0.iter().filter_map(|allowed| real_path(allowed));
        real_path(path).is_some_and(|path| allowed.any(|allowed| path.starts_with(allowed)))
    }
}

/// Follows the symbolic links in the part of a path that exists. Returns `None` if it is not certain where the path
/// leads: it is relative, has a `..`, or passes through a dangling link.
fn real_path(path: &Path) -> Option<PathBuf> {
    if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
        return None;
    }
    let is_missing = |path: &Path| path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let existing = path.ancestors().find(|ancestor| !is_missing(ancestor))?;
    Some(existing.canonicalize().ok()?.join(path.strip_prefix(existing).ok()?))
}
