//! Keeps a symbolic link in a directory that editors may use from leading to a file that they may not.

use std::io;
use std::path::{Path, PathBuf};

use connect_api::Props;

use super::versions::{is_version, uncompressed_name};

/// The setting in which the worker passes the comma-separated paths that editors may use. It is not for users.
pub const ALLOWED_PATHS: &str = "worker.allowed.paths";

pub fn allowed_paths(props: &Props) -> Vec<PathBuf> {
    let paths = props.get(ALLOWED_PATHS).into_iter().flat_map(|paths| paths.split(','));

    paths.filter(|path| !path.is_empty()).map(PathBuf::from).collect()
}

/// Returns the path to open, and fails if it leads from one of the `allowed` paths to a file outside all of them. A
/// path that starts outside is an administrator's choice, and may lead anywhere.
pub fn resolve(path: &Path, allowed: &[PathBuf]) -> io::Result<PathBuf> {
    if !starts_inside(path, allowed) {
        return Ok(path.to_owned());
    }

    let real = path.canonicalize()?;
    if is_inside(&real, allowed) { Ok(real) } else { Err(leads_out()) }
}

/// Like [`resolve`], for a file that is created if it is missing.
pub fn resolve_output(path: &Path, allowed: &[PathBuf]) -> io::Result<PathBuf> {
    match (resolve(path, allowed), path.parent().zip(path.file_name())) {
        // Nothing shows where a dangling link would create the file.
        (Err(error), _) if error.kind() == io::ErrorKind::NotFound && path.is_symlink() => Err(leads_out()),
        (Err(error), Some((directory, name))) if error.kind() == io::ErrorKind::NotFound => {
            Ok(resolve(directory, allowed)?.join(name))
        }
        (result, _) => result,
    }
}

/// Returns whether the follower of `path` may read `found` as an earlier version of it. An offset can select any file
/// beside the one that `path` leads to, and editors can set offsets.
pub(super) fn may_be_version(path: &Path, found: &Path, is_beside: bool, allowed: &[PathBuf]) -> bool {
    let is_listed = || allowed.iter().any(|it| it == path);
    if is_inside(found, allowed) || !(is_listed() || starts_inside(path, allowed)) {
        return true;
    }

    // Allowing a single file includes the rotated versions in its directory.
    let [name, found_name] = [path, found].map(|it| it.file_name().unwrap_or_default().to_string_lossy());
    is_beside && is_listed() && is_version(uncompressed_name(&found_name), &name)
}

fn starts_inside(path: &Path, allowed: &[PathBuf]) -> bool {
    let mut directories = path.ancestors().skip(1).flat_map(Path::canonicalize);

    !allowed.is_empty() && directories.any(|directory| is_inside(&directory, allowed))
}

fn is_inside(real: &Path, allowed: &[PathBuf]) -> bool {
    allowed.iter().flat_map(|it| it.canonicalize()).any(|it| real.starts_with(it))
}

fn leads_out() -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, "a symbolic link leads out of the paths that the connector may use")
}

#[cfg(test)]
mod tests {
    use super::super::connection_test::read_start;
    use std::fs;
    use std::os::unix::fs::{MetadataExt, symlink};
    use std::time::Instant;

    use super::super::checkpoint::{Checkpoint, file_fingerprint};
    use super::super::follow::{FileFollower, FollowOptions};

    #[test]
    fn a_link_is_followed_unless_it_leaves_the_allowed_paths() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);

        for directory in ["open", "shut"] {
            fs::create_dir(path(directory)).unwrap();
            fs::write(path(directory).join("file"), "a line\n").unwrap();
        }
        for (link, target) in [("open/in", "open/file"), ("open/out", "shut/file"), ("shut/own", "shut/file")] {
            symlink(path(target), path(link)).unwrap();
        }
        symlink(path("shut"), path("open/directory")).unwrap();

        let options = FollowOptions { allowed_paths: vec![path("open")].into(), ..FollowOptions::default() };
        let read = |name| read_start(&path(name), options.clone());

        assert!(read("open/file").is_ok() && read("open/in").is_ok() && read("shut/own").is_ok());
        assert!(read("open/out").unwrap_err().message().contains("symbolic link"));
        assert!(read("open/directory/file").is_err());
        assert!(read_start(&path("open/out"), FollowOptions::default()).is_ok());
    }

    #[test]
    fn an_offset_cannot_select_a_file_beside_an_allowed_one() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let options = FollowOptions { allowed_paths: vec![path("a.log")].into(), ..FollowOptions::default() };

        for (name, is_read) in [("a.log.1", true), ("b.log", false)] {
            fs::write(path(name), "a line\n").unwrap();
            let fingerprint = Some(file_fingerprint(fs::metadata(path(name)).unwrap().ino(), &[]));
            let offset = Checkpoint { fingerprint, ..Checkpoint::default() }.to_offset("");

            let mut follower =
                FileFollower::new(path("a.log"), Some(&offset), options.clone(), Instant::now()).unwrap();
            let lines = follower.read(Instant::now()).ok().unwrap();

            assert_eq!(!lines.is_empty(), is_read, "{name}");
        }
    }
}
